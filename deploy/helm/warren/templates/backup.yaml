{{- include "warren.restoreEmptyMaps" . }}
{{- /* `helm upgrade --reuse-values` omits the values that the installed chart did not have. */}}
{{- $backup := .Values.backup | default dict }}
{{- if $backup.enabled }}
{{- $name := include "warren.fullname" . }}
{{- /* A claim of the chart's own could stay unbound until the first backup, and `helm install --wait` would hang. */}}
{{- $claim := required "backup.existingClaim: the name of a PersistentVolumeClaim for the backups" $backup.existingClaim }}
{{- $listener := include "warren.jobListener" (list . "backup.enabled") | fromYaml }}
{{- $prefix := trimAll "/" (.Values.config.http_path_prefix | default "") }}
{{- $urls := list }}
{{- range until (int .Values.replicaCount) }}
{{- $urls = append $urls (printf "%s://%s-%d.%s-nodes:%d/%s" $listener.name $name . $name (int $listener.port) $prefix | trimSuffix "/") }}
{{- end }}
{{- /* Without the selector's labels: the Services and the disruption budget must not count this pod. */}}
{{- $labels := merge (dict "app.kubernetes.io/instance" .Release.Name "app.kubernetes.io/component" "backup") (omit .Values.commonLabels "app.kubernetes.io/name") }}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- /* A CronJob's name has at most 52 characters. */}}
  name: {{ trunc 45 $name | trimSuffix "-" }}-backup
  labels:
    {{- toYaml $labels | nindent 4 }}
  {{- with .Values.commonAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  schedule: {{ $backup.schedule | default "0 2 * * *" | quote }}
  concurrencyPolicy: Forbid
  suspend: {{ empty $urls }}
  jobTemplate:
    spec:
      backoffLimit: 3
      {{- /* A pod that stays pending would otherwise prevent all later backups. */}}
      activeDeadlineSeconds: 82800
      template:
        metadata:
          labels:
            {{- /* A service mesh's sidecar would keep the Job from completing. */}}
            {{- merge (dict "sidecar.istio.io/inject" "false") $labels | toYaml | nindent 12 }}
          annotations:
            linkerd.io/inject: disabled
        spec:
          serviceAccountName: {{ include "warren.account" . }}
          automountServiceAccountToken: false
          {{- /* Failed pods are kept, so that their logs show the cause. */}}
          restartPolicy: Never
          {{- include "warren.podSpec" . | nindent 10 }}
          containers:
            - name: warren
              image: {{ include "warren.image" . }}
              imagePullPolicy: {{ .Values.image.pullPolicy }}
              {{- /* All requests of a backup must reach one node, so this uses a pod and not the Service. */}}
              command:
                - sh
                - -euc
                - |
                  export WARREN_USER="$ADMIN_NAME:$ADMIN_PASSWORD"
                  for node in "$@"; do
                    if warren check ready --node "$node" >/dev/null; then
                      exec warren backup /backups --keep {{ $backup.keep | default 7 | int }} --node "$node"
                    fi
                  done
                  echo "error: no node is ready" >&2
                  exit 1
                - backup
              args: {{ toJson $urls }}
              env:
                - name: ADMIN_NAME
                  valueFrom:
                    secretKeyRef: { name: {{ include "warren.secret" . | quote }}, key: username }
                - name: ADMIN_PASSWORD
                  valueFrom:
                    secretKeyRef: { name: {{ include "warren.secret" . | quote }}, key: password }
                {{- if .Values.auth.tls.enabled }}
                - name: WARREN_CA
                  value: /run/secrets/warren-tls/tls.crt
                {{- end }}
              {{- with $backup.resources }}
              resources:
                {{- toYaml . | nindent 16 }}
              {{- end }}
              securityContext:
                {{- include "warren.containerSecurityContext" . | nindent 16 }}
              volumeMounts:
                - name: backups
                  mountPath: /backups
                {{- if .Values.auth.tls.enabled }}
                - name: tls
                  mountPath: /run/secrets/warren-tls
                  readOnly: true
                {{- end }}
          volumes:
            - name: backups
              persistentVolumeClaim:
                claimName: {{ quote $claim }}
            {{- if .Values.auth.tls.enabled }}
            {{- include "warren.certificateVolume" . | nindent 12 }}
            {{- end }}
{{- end }}
