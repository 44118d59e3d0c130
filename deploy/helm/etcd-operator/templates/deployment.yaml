{{- /* The Deployment of the plain manifest, with the values applied. */ -}}
{{- $plain := include "etcd-operator.plain" (list . "Deployment") | fromYaml }}
{{- $pod := $plain.spec.template.spec }}
{{- $operator := first $pod.containers }}
{{- $proxy := include "etcd-operator.proxy" . }}
{{- $args := .Values.manager.extraArgs | default list }}
{{- if include "etcd-operator.metricsSecure" . }}
{{- $args = prepend $args "--metrics-secure=true" }}
{{- end }}
{{- /* The flag shows other operators that this one uses leader election. */}}
{{- if not (regexMatch "(^| )--?leader-elect(=| |$)" (join " " $args)) }}
{{- $args = prepend $args "--leader-elect=true" }}
{{- end }}
{{- $env := concat $operator.env (list
  (dict "name" "OPERATOR_IMAGE" "value" (include "etcd-operator.image" .))
  (dict "name" "ETCD_IMAGE_REPOSITORY" "value" .Values.etcdImage.repository)) }}
{{- with .Values.etcdImage.allowedRepositories }}
{{- $env = append $env (dict "name" "ALLOWED_ETCD_IMAGE_REPOSITORIES" "value" (join "," .)) }}
{{- end }}
{{- with .Values.manager.watchNamespaces }}
{{- $env = append $env (dict "name" "WATCH_NAMESPACE" "value" (join "," .)) }}
{{- end }}
{{- with .Values.manager.watchSelector }}
{{- $env = append $env (dict "name" "ETCD_OPERATOR_WATCH_SELECTOR" "value" .) }}
{{- end }}
{{- if gt (int .Values.manager.shards) 1 }}
{{- $env = append $env (dict "name" "ETCD_OPERATOR_SHARDS" "value" (toString .Values.manager.shards)) }}
{{- end }}
{{- /* helm upgrade --reuse-values does not add the defaults of new values. */}}
{{- $rollouts := int (.Values.manager.maxConcurrentRollouts | default 20) }}
{{- if ne $rollouts 20 }}
{{- $env = append $env (dict "name" "ETCD_OPERATOR_MAX_CONCURRENT_ROLLOUTS" "value" (toString $rollouts)) }}
{{- end }}
{{- if eq (toString .Values.manager.defaultWhenDeleted) "Delete" }}
{{- $env = append $env (dict "name" "ETCD_OPERATOR_DEFAULT_WHEN_DELETED" "value" "Delete") }}
{{- end }}
{{- $containers := list $operator }}
{{- with .Values.kubeRbacProxy }}
{{- if $proxy }}
{{- $args = prepend $args "--metrics-bind-address=127.0.0.1:8080" }}
{{- $containers = append $containers (dict
  "name" "kube-rbac-proxy"
  "image" (printf "%s:%s" .image.repository .image.tag)
  "imagePullPolicy" .image.pullPolicy
  "args" (list "--secure-listen-address=0.0.0.0:8443" "--upstream=http://127.0.0.1:8080/")
  "ports" (list (dict "name" "https" "containerPort" 8443))
  "resources" .resources
  "securityContext" $operator.securityContext) }}
{{- end }}
{{- end }}
{{- $_ := set $operator "image" (include "etcd-operator.image" .) }}
{{- $_ := set $operator "imagePullPolicy" .Values.image.pullPolicy }}
{{- $_ := set $operator "env" $env }}
{{- with $args }}
{{- $_ := set $operator "args" . }}
{{- end }}
{{- with .Values.manager.resources }}
{{- $_ := set $operator "resources" . }}
{{- end }}
{{- $_ := set $pod "containers" $containers }}
{{- $_ := set $pod "serviceAccountName" (include "etcd-operator.serviceAccountName" .) }}
{{- range $field, $value := .Values.podSecurityContext }}
{{- $_ := set $pod.securityContext $field $value }}
{{- end }}
{{- range $field := list "imagePullSecrets" "nodeSelector" "tolerations" "affinity" "priorityClassName" }}
{{- with index $.Values $field }}
{{- $_ := set $pod $field . }}
{{- end }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "etcd-operator.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "etcd-operator.labels" . | nindent 4 }}
    control-plane: controller-manager
  {{- if eq $proxy "inherited" }}
  annotations:
    etcd-operator.cozystack.io/metrics-proxy: inherited
  {{- end }}
spec:
  replicas: {{ .Values.replicaCount }}
  strategy:
    {{- toYaml $plain.spec.strategy | nindent 4 }}
  selector:
    matchLabels:
      {{- include "etcd-operator.selectorLabels" . | nindent 6 }}
  template:
    metadata:
      annotations:
        kubectl.kubernetes.io/default-container: {{ $operator.name }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      labels:
        {{- include "etcd-operator.selectorLabels" . | nindent 8 }}
        control-plane: controller-manager
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- toYaml $pod | nindent 6 }}
