{{- /* Helm removes a key that a values file leaves empty. This restores the maps that the templates rely on. */ -}}
{{- define "warren.restoreEmptyMaps" -}}
{{- $values := .Values -}}
{{- range list "config" "commonLabels" "commonAnnotations" "podLabels" "podAnnotations" "podSecurityContext" "containerSecurityContext" -}}
{{- $_ := set $values . (get $values . | default dict) -}}
{{- end -}}
{{- range list $values.service $values.serviceAccount $values.ingress -}}
{{- $_ := set . "annotations" (.annotations | default dict) -}}
{{- end -}}
{{- /* `helm upgrade --reuse-values` omits the values that the installed chart did not have. */ -}}
{{- $primary := dict "urlKey" "url" -}}
{{- $service := dict "type" "LoadBalancer" "port" 25672 -}}
{{- $_ := set $values "standby" (merge ($values.standby | default dict) (dict "primary" $primary "service" $service "timeoutSeconds" 3600)) -}}
{{- $_ := set $values.metrics.serviceMonitor "labels" ($values.metrics.serviceMonitor.labels | default dict) -}}
{{- $_ := set $values.image "pullSecrets" ($values.image.pullSecrets | default list) -}}
{{- end -}}

{{- define "warren.name" -}}
{{- default (lower .Chart.Name) .Values.nameOverride | trunc 63 | trimSuffix "-" -}}
{{- end -}}

{{- /* At most 52 characters, because Kubernetes appends to it for pods and their labels. */ -}}
{{- define "warren.fullname" -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride | trunc 52 | trimSuffix "-" -}}
{{- else if contains (include "warren.name" .) .Release.Name -}}
{{- .Release.Name | trunc 52 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name (include "warren.name" .) | trunc 52 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{- define "warren.selector" -}}
app.kubernetes.io/name: {{ include "warren.name" . }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- /* RabbitMQ's own monitors select by the component label. No value can override the selector's labels. */ -}}
{{- define "warren.labels" -}}
{{- $defaults := dict "app.kubernetes.io/component" "rabbitmq" "app.kubernetes.io/part-of" "rabbitmq" -}}
{{- merge (include "warren.selector" . | fromYaml) .Values.commonLabels $defaults | toYaml -}}
{{- end -}}

{{- define "warren.metadata" -}}
labels:
  {{- include "warren.labels" . | nindent 2 }}
{{- with .Values.commonAnnotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{- define "warren.image" -}}
{{- $image := .Values.image -}}
{{- $global := ternary "" (.Values.global | default dict).imageRegistry (regexMatch "^[^/]*[.:][^/]*/" $image.repository) -}}
{{- with $image.registry | default $global }}{{ . }}/{{ end -}}
{{ $image.repository }}{{ if $image.digest }}@{{ $image.digest }}{{ else }}:{{ $image.tag | default .Chart.AppVersion }}{{ end }}
{{- end -}}

{{- define "warren.secret" -}}
{{- .Values.auth.existingSecret | default (printf "%s-admin" (include "warren.fullname" .)) -}}
{{- end -}}

{{- define "warren.account" -}}
{{- if .Values.serviceAccount.create -}}
{{- .Values.serviceAccount.name | default (include "warren.fullname" .) -}}
{{- else -}}
{{- .Values.serviceAccount.name | default "default" -}}
{{- end -}}
{{- end -}}

{{- /* The port of an address such as 0.0.0.0:5672 or [::]:5672. */ -}}
{{- define "warren.port" -}}
{{- toString . | trim | splitList ":" | last -}}
{{- end -}}

{{- define "warren.clusterPort" -}}
{{- include "warren.port" (.Values.config.cluster_listen | default "25672") -}}
{{- end -}}

{{- /* The settings that the chart's user chose, without those that depend on replicaCount. */ -}}
{{- define "warren.settings" -}}
{{- $settings := dict -}}
{{- if .Values.loadDefinition.enabled -}}
{{- $_ := set $settings "definitions" (printf "/run/secrets/warren-definitions/%s" .Values.loadDefinition.file) -}}
{{- end -}}
{{- range $key, $value := .Values.config -}}
{{- /* The server reads fractions from strings. */ -}}
{{- if and (kindIs "float64" $value) (contains "." (toJson $value)) -}}
{{- $_ := set $settings $key (toJson $value) -}}
{{- else if not (kindIs "invalid" $value) -}}
{{- $_ := set $settings $key $value -}}
{{- end -}}
{{- end -}}
{{- range $key, $value := $settings }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end -}}

{{- /*
Pods discover their seeds through the Kubernetes API, and fall back on these. A new cluster forms only if all seeds are
running and blank, so every pod is a seed. The fallback has at least three, because `kubectl scale` may have added pods.
Without access to the API, fewer than three pods must form the cluster by themselves. A blank pod then waits for longer
than cluster DNS caches its address, so that an existing cluster contacts it first.
*/ -}}
{{- define "warren.seeds" -}}
{{- $name := include "warren.fullname" . -}}
{{- $count := max (ternary 3 1 .Values.rbac.create) (int .Values.replicaCount | default 3) | int -}}
{{- $seeds := list -}}
{{- range $ordinal := until $count -}}
{{- $seeds = append $seeds (printf "%s-%d.%s-nodes:%s" $name $ordinal $name (include "warren.clusterPort" $)) -}}
{{- end -}}
{{- $defaults := dict "seeds" $seeds "expect" $count -}}
{{- if not .Values.rbac.create -}}
{{- $_ := set $defaults "bootstrap_wait_ms" 40000 -}}
{{- end -}}
{{- range $key, $value := $defaults }}
{{- if kindIs "invalid" (index $.Values.config $key) }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end -}}

{{- /*
The ports for clients, as `ports: [{name, port, servicePort}]`: one for each listener that other pods can reach.
*/ -}}
{{- define "warren.clientPorts" -}}
{{- $listeners := dict "amqp_listen" "[::]:5672" "http_listen" "[::]:15672" -}}
{{- if .Values.auth.tls.enabled -}}
{{- $listeners = merge $listeners (dict "amqps_listen" "[::]:5671" "https_listen" "[::]:15671") -}}
{{- end -}}
{{- range $key, $value := omit .Values.config "cluster_listen" "metrics_listen" "metrics_tls_listen" -}}
{{- if and (hasSuffix "_listen" $key) (not (kindIs "invalid" $value)) -}}
{{- $_ := set $listeners $key $value -}}
{{- end -}}
{{- end -}}
{{- $valueNames := dict "amqps" "amqpTls" "http" "manager" "https" "managerTls" -}}
ports:
{{- range $key, $value := $listeners }}
{{- $protocol := trimSuffix "_listen" $key | replace "_" "-" }}
{{- $ports := list }}
{{- range $address := join "," $value | nospace | splitList "," }}
{{- if and (regexMatch "[0-9]$" $address) (not (regexMatch "^(127\\.|localhost:|\\[::1\\])" $address)) }}
{{- $ports = append $ports (include "warren.port" $address) }}
{{- end }}
{{- end }}
{{- range $index, $port := uniq $ports }}
{{- $name := ternary $protocol (printf "%s-%d" $protocol (add1 $index)) (eq $index 0) }}
  - name: {{ $name }}
    port: {{ $port }}
    servicePort: {{ get $.Values.service.ports (get $valueNames $name | default $name) | default $port | int }}
{{- end }}
{{- end }}
{{- end -}}

{{- /*
The listener through which the chart's Jobs reach the HTTP API, as `{name, port, servicePort}`. Its name is the URL's
scheme. Takes the root, and the name of the value that enables the Job.
*/ -}}
{{- define "warren.jobListener" -}}
{{- $root := first . -}}
{{- $scheme := ternary "http" "https" (empty $root.Values.auth.tls.enabled) -}}
{{- $found := dict -}}
{{- range (include "warren.clientPorts" $root | fromYaml).ports }}{{ if eq .name $scheme }}{{ $found = . }}{{ end }}{{ end -}}
{{- if not $found -}}
{{- fail (printf "%s needs a reachable config.%s_listen" (last .) $scheme) -}}
{{- end -}}
{{- toYaml $found -}}
{{- end -}}

{{- /*
A volume with the nodes' certificate, without its key. A Job trusts exactly that certificate, because it need not name
the pods, and the Secret need not have a CA.
*/ -}}
{{- define "warren.certificateVolume" -}}
- name: tls
  secret:
    secretName: {{ quote .Values.auth.tls.existingSecret }}
    items:
      - { key: tls.crt, path: tls.crt }
{{- end -}}

{{- define "warren.metricsPort" -}}
{{- $address := .Values.config.metrics_listen | default "15692" | toString -}}
{{- if or (not (regexMatch "[0-9]$" $address)) (regexMatch "^(127\\.|localhost:|\\[::1\\])[^,]*$" $address) -}}
{{- fail "config.metrics_listen must be an address that the kubelet can reach: the pods' probes use that port" -}}
{{- end -}}
{{- include "warren.port" $address -}}
{{- end -}}

{{- /* The fields that the broker's pods share with the pods of the chart's Jobs. */ -}}
{{- define "warren.podSpec" -}}
{{- /* Variables for a Service named "warren" would look like settings. */ -}}
enableServiceLinks: false
{{- with concat .Values.image.pullSecrets ((.Values.global | default dict).imagePullSecrets | default list) }}
imagePullSecrets:
  {{- range . }}
  - name: {{ if kindIs "map" . }}{{ .name }}{{ else }}{{ . }}{{ end }}
  {{- end }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ . }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- $context := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- /* OpenShift rejects fixed ids, unless the release was granted them: then its volumes belong to that user. */}}
{{- $assignsIds := .Capabilities.APIVersions.Has "security.openshift.io/v1" }}
{{- if $assignsIds }}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "warren.fullname" .) }}
{{- $assignsIds = not (and (dig "status" "replicas" 0 $live) (dig "spec" "template" "spec" "securityContext" "runAsUser" 0 $live)) }}
{{- end }}
{{- if dig "enabled" (not $assignsIds) .Values.podSecurityContext }}
{{- $context = merge $context (dict "runAsUser" 999 "runAsGroup" 999 "fsGroup" 999) }}
{{- end }}
securityContext:
  {{- include "warren.override" (list $context .Values.podSecurityContext) | nindent 2 }}
{{- end -}}

{{- define "warren.containerSecurityContext" -}}
{{- $context := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) -}}
{{- include "warren.override" (list $context .Values.containerSecurityContext) -}}
{{- end -}}

{{- /* Takes defaults and overrides. Unlike `merge`, it lets false and 0 override, and null removes a field. */ -}}
{{- define "warren.override" -}}
{{- $result := first . -}}
{{- range $key, $value := omit (last .) "enabled" -}}
{{- if kindIs "invalid" $value }}{{ $_ := unset $result $key }}{{ else }}{{ $_ := set $result $key $value }}{{ end -}}
{{- end -}}
{{- toYaml $result -}}
{{- end -}}
