{{- include "warren.restoreEmptyMaps" . }}
{{- /* Pairs a new cluster with its primary. The role is stored in the cluster, so a promotion changes no value. */}}
{{- $standby := .Values.standby }}
{{- if and $standby.enabled (gt (int .Values.replicaCount) 0) }}
{{- $name := include "warren.fullname" . }}
{{- $secret := required "standby.primary.existingSecret: the name of a Secret with the primary's URL" $standby.primary.existingSecret }}
{{- /* The default addresses are the pods' DNS names, which do not resolve in another Kubernetes cluster. */}}
{{- if not (and $standby.primary.addresses $standby.addresses) }}
{{- fail "standby.enabled needs standby.primary.addresses and standby.addresses: the HOST:PORT at which each cluster reaches the other's cluster port" }}
{{- end }}
{{- if .Values.loadDefinition.enabled }}
{{- fail "standby.enabled conflicts with loadDefinition.enabled: a standby must start empty, and receives its definitions from the primary" }}
{{- end }}
{{- $listener := include "warren.jobListener" (list . "standby.enabled") | fromYaml }}
{{- $hasTls := .Values.auth.tls.enabled }}
{{- $options := list }}
{{- range $standby.primary.addresses }}{{ $options = append $options (print "--primary-address=" .) }}{{ end }}
{{- range $standby.addresses }}{{ $options = append $options (print "--standby-address=" .) }}{{ end }}
{{- with $standby.maxLag }}{{ $options = append $options (print "--max-lag=" .) }}{{ end }}
{{- if $standby.primary.caKey }}
{{- $options = append $options "--primary-ca=/run/secrets/warren-primary/ca.crt" }}
{{- else if $hasTls }}
{{- /* Otherwise WARREN_CA would apply to the primary too. */}}
{{- $options = append $options "--primary-ca=public" }}
{{- end }}
{{- /* Without the selector's labels: the Services and the disruption budget must not count this pod. */}}
{{- $labels := merge (dict "app.kubernetes.io/instance" .Release.Name "app.kubernetes.io/component" "standby") (omit .Values.commonLabels "app.kubernetes.io/name") }}
{{- $hook := dict "helm.sh/hook" "post-install,post-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-standby
  labels:
    {{- toYaml $labels | nindent 4 }}
  annotations:
    {{- merge $hook .Values.commonAnnotations | toYaml | nindent 4 }}
spec:
  activeDeadlineSeconds: {{ int $standby.timeoutSeconds }}
  template:
    metadata:
      labels:
        {{- /* A service mesh's sidecar would keep the Job from completing. */}}
        {{- merge (dict "sidecar.istio.io/inject" "false") $labels | toYaml | nindent 8 }}
      annotations:
        linkerd.io/inject: disabled
    spec:
      serviceAccountName: {{ include "warren.account" . }}
      automountServiceAccountToken: false
      {{- /* Failed pods are kept, so that their logs show why the pairing was refused. */}}
      restartPolicy: Never
      {{- include "warren.podSpec" . | nindent 6 }}
      containers:
        - name: warren
          image: {{ include "warren.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- /*
          The readiness check needs no login, which matters because pairing replaces this cluster's users. A standby
          without a cut pairs again, so that a retry cannot hide a failure and an upgrade can correct an address.
          */}}
          command:
            - sh
            - -euc
            - |
              until health=$(warren check ready --output json); do sleep 2; done
              export WARREN_USER="$ADMIN_NAME:$ADMIN_PASSWORD"
              skip() { echo "This cluster has been paired before; nothing to do."; exit 0; }
              status_has() { warren standby status --output json 2>/dev/null | grep -q "$1"; }
              case $health in
                *'"role": "standby"'*) [ -n "${PRIMARY_URL:-}" ] && status_has '"last_cut": null' || skip ;;
                *'"role": "held"'*) if status_has '"epoch": [1-9]'; then skip; fi ;;
                *'"role":'*) skip ;;
              esac
              exec warren standby start "${PRIMARY_URL:?is not set: check standby.primary.existingSecret}" "$@"
            - standby
          args: {{ toJson $options }}
          env:
            - name: WARREN_NODE
              value: {{ $listener.name }}://{{ $name }}:{{ int $listener.servicePort }}{{ with trimAll "/" (.Values.config.http_path_prefix | default "") }}/{{ . }}{{ end }}
            {{- if $hasTls }}
            - name: WARREN_CA
              value: /run/secrets/warren-tls/tls.crt
            {{- end }}
            - name: ADMIN_NAME
              valueFrom:
                secretKeyRef: { name: {{ include "warren.secret" . | quote }}, key: username }
            - name: ADMIN_PASSWORD
              valueFrom:
                secretKeyRef: { name: {{ include "warren.secret" . | quote }}, key: password }
            {{- /* Optional, so that the Secret can be deleted once the clusters are paired. */}}
            - name: PRIMARY_URL
              valueFrom:
                secretKeyRef: { name: {{ quote $secret }}, key: {{ quote $standby.primary.urlKey }}, optional: true }
          resources:
            requests: { cpu: 10m, memory: 64Mi }
            limits: { cpu: 500m, memory: 256Mi }
          securityContext:
            {{- include "warren.containerSecurityContext" . | nindent 12 }}
      {{- if or $standby.primary.caKey $hasTls }}
          volumeMounts:
            {{- if $standby.primary.caKey }}
            - name: primary
              mountPath: /run/secrets/warren-primary
              readOnly: true
            {{- end }}
            {{- if $hasTls }}
            - name: tls
              mountPath: /run/secrets/warren-tls
              readOnly: true
            {{- end }}
      volumes:
        {{- with $standby.primary.caKey }}
        - name: primary
          secret:
            secretName: {{ quote $secret }}
            optional: true
            items:
              - { key: {{ quote . }}, path: ca.crt }
        {{- end }}
        {{- if $hasTls }}
        {{- include "warren.certificateVolume" . | nindent 8 }}
        {{- end }}
      {{- end }}
{{- end }}
