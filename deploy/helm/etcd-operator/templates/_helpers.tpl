{{- define "etcd-operator.name" -}}
{{- .Values.nameOverride | default .Chart.Name | trunc 63 | trimSuffix "-" }}
{{- end }}

{{- define "etcd-operator.fullname" -}}
{{- $name := include "etcd-operator.name" . }}
{{- $full := ternary .Release.Name (printf "%s-%s" .Release.Name $name) (contains $name .Release.Name) }}
{{- .Values.fullnameOverride | default $full | trunc 63 | trimSuffix "-" }}
{{- end }}

{{- define "etcd-operator.selectorLabels" -}}
app.kubernetes.io/name: {{ include "etcd-operator.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "etcd-operator.labels" -}}
{{ include "etcd-operator.selectorLabels" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}

{{- define "etcd-operator.serviceAccountName" -}}
{{- if .Values.serviceAccount.create }}
{{- include "etcd-operator.fullname" . }}
{{- else }}
{{- required "serviceAccount.name is missing: with create=false, name an account that exists" .Values.serviceAccount.name }}
{{- end }}
{{- end }}

{{- define "etcd-operator.image" -}}
{{- $missing := "image.repository is missing: there is no published image yet. Build one with make image, push it, and name it here" }}
{{- required $missing .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- /* The object of this kind in the plain manifest. RBAC rules, probes and security contexts are defined only there. */ -}}
{{- define "etcd-operator.plain" -}}
{{- $kind := last . }}
{{- range splitList "\n---\n" ((first .).Files.Get "files/operator.yaml") }}
{{- $object := fromYaml . }}
{{- if eq $object.kind $kind }}
{{- toYaml $object }}
{{- end }}
{{- end }}
{{- end }}

{{- /*
Why the proxy runs: "asked" by the values, or "inherited". Empty if it does not.

The Go operator's chart has the proxy by default, and Helm does not carry defaults over to another chart. So without a
value, the Deployment that is there decides: the Go chart's with a proxy, or ours with the mark that it inherited one.
*/ -}}
{{- define "etcd-operator.proxy" -}}
{{- $enabled := .Values.kubeRbacProxy.enabled }}
{{- if or $enabled (not (kindIs "bool" $enabled)) }}
{{- $live := dict }}
{{- if .Release.IsUpgrade }}
{{- $live = lookup "apps/v1" "Deployment" .Release.Namespace (include "etcd-operator.fullname" .) }}
{{- end }}
{{- $names := list }}
{{- range dig "spec" "template" "spec" "containers" list $live }}
{{- $names = append $names .name }}
{{- end }}
{{- $marked := eq (dig "metadata" "annotations" "etcd-operator.cozystack.io/metrics-proxy" "" $live) "inherited" }}
{{- if or $marked (and (has "manager" $names) (has "kube-rbac-proxy" $names)) }}inherited
{{- else if $enabled }}asked
{{- end }}
{{- end }}
{{- end }}

{{- /*
Not empty if the operator itself asks for a token at /metrics. A flag in extraArgs decides, and else kubeRbacProxy.enabled:
false means no protection, as in the Go operator's chart.
*/ -}}
{{- define "etcd-operator.metricsSecure" -}}
{{- $secure := not (or (kindIs "bool" .Values.kubeRbacProxy.enabled) (include "etcd-operator.proxy" .)) }}
{{- range .Values.manager.extraArgs }}
{{- if regexMatch "^--?metrics-secure(=|$)" . }}
{{- $secure = not (regexMatch "(?i)=(0|f|false|n|no|off)?$" .) }}
{{- end }}
{{- end }}
{{- if $secure }}true{{ end }}
{{- end }}

{{- /*
The namespaces that the operator's RBAC permissions are limited to, separated by commas. Empty if they are cluster-wide.
A flag in extraArgs overrides watchNamespaces, so the list is not known then.
*/ -}}
{{- define "etcd-operator.namespaces" -}}
{{- $overridden := regexMatch "(^| )--?watch-namespace(=| |$)" (join " " (.Values.manager.extraArgs | default list)) }}
{{- if not (or .Values.manager.clusterWideRights $overridden) }}
{{- .Values.manager.watchNamespaces | default list | join "," | nospace | splitList "," | compact | uniq | join "," }}
{{- end }}
{{- end }}

{{- /* The watched namespaces in which no Role can be created now. Empty if Helm does not see the cluster, as in helm template. */ -}}
{{- define "etcd-operator.missingNamespaces" -}}
{{- $missing := list }}
{{- range without (include "etcd-operator.namespaces" . | splitList "," | compact) .Release.Namespace }}
{{- if and (ne (dig "status" "phase" "" (lookup "v1" "Namespace" "" .)) "Active") (lookup "v1" "Namespace" "" "kube-system") }}
{{- $missing = append $missing . }}
{{- end }}
{{- end }}
{{- join "," $missing }}
{{- end }}

{{/* files/alerts.yaml with the values of metrics.rules applied. A published chart has the home of the manual. */}}
{{- define "etcd-operator.rules" -}}
{{- $values := .Values.metrics.rules }}
{{- $page := "docs/alerts.md" }}
{{- $url := $values.runbookUrl | default (ternary $page (printf "%s/blob/v%s/%s" .Chart.Home .Chart.AppVersion $page) (empty .Chart.Home)) }}
{{- $disabled := $values.disabled | default list }}
{{- $unknown := $disabled }}
{{- $groups := list }}
{{- range $group := (.Files.Get "files/alerts.yaml" | fromYaml).groups }}
{{- $rules := list }}
{{- range $rule := $group.rules }}
{{- $unknown = without $unknown $rule.alert }}
{{- if not (has $rule.alert $disabled) }}
{{- $_ := set $rule.annotations "runbook_url" (replace $page $url $rule.annotations.runbook_url) }}
{{- $_ := set $rule "labels" (mergeOverwrite $rule.labels ($values.alertLabels | default dict)) }}
{{- $rules = append $rules $rule }}
{{- end }}
{{- end }}
{{- if $rules }}
{{- $groups = append $groups (set $group "rules" $rules) }}
{{- end }}
{{- end }}
{{- with $unknown }}
{{- fail (printf "metrics.rules.disabled names no alert of this chart: %s. See docs/alerts.md" (join ", " .)) }}
{{- end }}
{{- toYaml (dict "groups" $groups) }}
{{- end }}
