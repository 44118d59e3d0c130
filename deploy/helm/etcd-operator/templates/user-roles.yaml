{{- range splitList "\n---\n" (.Files.Get "files/user-roles.yaml") }}
{{- $role := fromYaml . }}
{{- $level := trimPrefix "etcd-operator-" $role.metadata.name }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "etcd-operator.fullname" $ }}-{{ $level }}
  labels:
    {{- include "etcd-operator.labels" $ | nindent 4 }}
    {{- /* --reuse-values may lack the value. Kubernetes aggregates view into edit, and edit into admin. */}}
    {{- if dig "userRoles" "aggregate" false $.Values.AsMap }}
    rbac.authorization.k8s.io/aggregate-to-{{ $level }}: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
    {{- end }}
rules:
  {{- toYaml $role.rules | nindent 2 }}
{{- end }}
