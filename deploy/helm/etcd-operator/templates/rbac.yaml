{{- $name := include "etcd-operator.fullname" . }}
{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "etcd-operator.labels" . | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
{{- end }}
{{- $everywhere := (include "etcd-operator.plain" (list . "ClusterRole") | fromYaml).rules }}
{{- $atHome := (include "etcd-operator.plain" (list . "Role") | fromYaml).rules }}
{{- $roles := list (list "Cluster" "manager" $everywhere) (list "" "leader-election" $atHome) }}
{{- if include "etcd-operator.proxy" . }}
{{- $asks := list
  (dict "apiGroups" (list "authentication.k8s.io") "resources" (list "tokenreviews") "verbs" (list "create"))
  (dict "apiGroups" (list "authorization.k8s.io") "resources" (list "subjectaccessreviews") "verbs" (list "create")) }}
{{- $roles = append $roles (list "Cluster" "proxy" $asks) }}
{{- end }}
{{- range $roles }}
{{- $scope := index . 0 }}
{{- $role := printf "%s-%s" $name (index . 1) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $scope }}Role
metadata:
  name: {{ $role }}-role
  {{- if not $scope }}
  namespace: {{ $.Release.Namespace }}
  {{- end }}
  labels:
    {{- include "etcd-operator.labels" $ | nindent 4 }}
rules:
  {{- toYaml (index . 2) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $scope }}RoleBinding
metadata:
  name: {{ $role }}-rolebinding
  {{- if not $scope }}
  namespace: {{ $.Release.Namespace }}
  {{- end }}
  labels:
    {{- include "etcd-operator.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ $scope }}Role
  name: {{ $role }}-role
subjects:
  - kind: ServiceAccount
    name: {{ include "etcd-operator.serviceAccountName" $ }}
    namespace: {{ $.Release.Namespace }}
{{- end }}
{{- if include "etcd-operator.proxy" . }}
---
# Bound to nobody. Bind it to the account of your Prometheus.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-metrics-reader
  labels:
    {{- include "etcd-operator.labels" . | nindent 4 }}
rules:
  - nonResourceURLs: [/metrics]
    verbs: [get]
{{- end }}
