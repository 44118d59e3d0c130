{{- $name := include "etcd-operator.fullname" . }}
{{- $proxy := ne (include "etcd-operator.proxy" .) "" }}
{{- $port := ternary "https" "metrics" $proxy }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-metrics
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "etcd-operator.labels" . | nindent 4 }}
    control-plane: controller-manager
spec:
  selector:
    {{- include "etcd-operator.selectorLabels" . | nindent 4 }}
  ports:
    - name: {{ $port }}
      port: {{ .Values.metricsService.port | default (ternary 8443 8080 $proxy) }}
      targetPort: {{ $port }}
{{- if .Values.metrics.serviceMonitor.enabled }}
{{- $secure := or $proxy (include "etcd-operator.metricsSecure" .) }}
{{- $reader := printf "%s-metrics-reader" $name }}
{{- if $secure }}
---
# Some collectors refuse a ServiceMonitor that reads their own token from a file. This account may only get /metrics.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $reader }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "etcd-operator.labels" . | nindent 4 }}
automountServiceAccountToken: false
---
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata:
  name: {{ $reader }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "etcd-operator.labels" . | nindent 4 }}
  annotations:
    kubernetes.io/service-account.name: {{ $reader }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $reader }}-token
  labels:
    {{- include "etcd-operator.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $reader }}
subjects:
  - kind: ServiceAccount
    name: {{ $reader }}
    namespace: {{ .Release.Namespace }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}-metrics
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "etcd-operator.labels" . | nindent 4 }}
    control-plane: controller-manager
    {{- with .Values.metrics.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "etcd-operator.selectorLabels" . | nindent 6 }}
      control-plane: controller-manager
  endpoints:
    - port: {{ $port }}
      # The label namespace is that of the etcd cluster, not of the operator.
      honorLabels: true
      {{- if $secure }}
      scheme: https
      authorization:
        credentials:
          name: {{ $reader }}
          key: token
      tlsConfig:
        insecureSkipVerify: true
      {{- end }}
{{- end }}
{{- if (.Values.metrics.podMonitor).enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}-members
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "etcd-operator.labels" . | nindent 4 }}
    {{- with .Values.metrics.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  namespaceSelector:
    any: true
  selector:
    matchLabels:
      app.kubernetes.io/managed-by: etcd-operator
  podMetricsEndpoints:
    - port: metrics
      relabelings:
        # The same label name as in the operator's metrics.
        - sourceLabels: [__meta_kubernetes_pod_label_etcd_operator_cozystack_io_cluster]
          targetLabel: etcd_cluster
        # A member that waits to join has an IP, but no etcd yet.
        - sourceLabels: [__meta_kubernetes_pod_phase]
          regex: Pending
          action: drop
{{- end }}
{{- if (.Values.metrics.rules).enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "etcd-operator.labels" . | nindent 4 }}
    {{- with .Values.metrics.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- include "etcd-operator.rules" . | nindent 2 }}
{{- end }}
{{- if (.Values.metrics.dashboards).enabled }}
{{- range $path, $text := .Files.Glob "files/dashboards/*.json" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard-{{ base $path | trimSuffix ".json" }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "etcd-operator.labels" $ | nindent 4 }}
    grafana_dashboard: "1"
data:
  {{ base $path }}: |
    {{- toString $text | nindent 4 }}
{{- end }}
{{- end }}
