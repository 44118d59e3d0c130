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
{{- /* After helm upgrade --reuse-values the value is absent, which means true. */}}
{{- $nodes := and (ne (toString .Values.manager.readNodes) "false") (not (include "etcd-operator.namespaces" .)) }}
{{- $secure := include "etcd-operator.metricsSecure" . }}
{{- $everywhere := list }}
{{- range (include "etcd-operator.plain" (list . "ClusterRole") | fromYaml).rules }}
{{- if and (or $nodes (not (or (has "nodes" .resources) (has "persistentvolumes" .resources)))) (or $secure (not (has "tokenreviews" .resources))) }}
{{- $everywhere = append $everywhere . }}
{{- end }}
{{- end }}
{{- $atHome := (include "etcd-operator.plain" (list . "Role") | fromYaml).rules }}
{{- /* Each role is its namespace, its name and its rules. A ClusterRole has no namespace. */}}
{{- $roles := list }}
{{- with include "etcd-operator.namespaces" . }}
{{- $global := list }}
{{- $work := list }}
{{- range $everywhere }}
{{- if has (first .apiGroups) (list "admissionregistration.k8s.io" "authentication.k8s.io" "authorization.k8s.io" "coordination.k8s.io") }}
{{- $global = append $global . }}
{{- else }}
{{- $work = append $work . }}
{{- end }}
{{- /* For the Event AnotherOperatorRunning at the operator's own Pod. */}}
{{- if has "events" .resources }}
{{- $atHome = append $atHome . }}
{{- end }}
{{- end }}
{{- /* Without the Pods beside the Lease of another operator, the accounts there tell whether it is a real one. */}}
{{- $everywhere = append $global (dict "apiGroups" (list "") "resources" (list "serviceaccounts") "verbs" (list "list")) }}
{{- $missing := include "etcd-operator.missingNamespaces" $ | splitList "," }}
{{- range splitList "," . }}
{{- if not (has . $missing) }}
{{- $roles = append $roles (list . "manager" $work) }}
{{- end }}
{{- end }}
{{- end }}
{{- $roles = concat $roles (list (list "" "manager" $everywhere) (list .Release.Namespace "leader-election" $atHome)) }}
{{- if include "etcd-operator.proxy" . }}
{{- $asks := list
  (dict "apiGroups" (list "authentication.k8s.io") "resources" (list "tokenreviews") "verbs" (list "create"))
  (dict "apiGroups" (list "authorization.k8s.io") "resources" (list "subjectaccessreviews") "verbs" (list "create")) }}
{{- $roles = append $roles (list "" "proxy" $asks) }}
{{- end }}
{{- range $roles }}
{{- $namespace := index . 0 }}
{{- $scope := ternary "Cluster" "" (empty $namespace) }}
{{- $role := printf "%s-%s" $name (index . 1) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $scope }}Role
metadata:
  name: {{ $role }}-role
  {{- with $namespace }}
  namespace: {{ quote . }}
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
  {{- with $namespace }}
  namespace: {{ quote . }}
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
{{- if or $secure (include "etcd-operator.proxy" .) }}
---
# Without the ServiceMonitor, bind this role to the ServiceAccount of your Prometheus, unless that may get /metrics already.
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
