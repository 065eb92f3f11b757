{{- include "warren.restoreEmptyMaps" . }}
{{- $name := include "warren.fullname" . }}
{{- /* `kubectl cp` needs a writable directory, unless the values already mount one. */}}
{{- $needsTmp := true }}
{{- range .Values.extraVolumeMounts }}
{{- if eq (clean .mountPath) "/tmp" }}{{ $needsTmp = false }}{{ end }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "warren.metadata" . | nindent 2 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ .Values.replicaCount }}
  {{- /* A node is ready only with a majority, so pods that start one at a time would never become ready. */}}
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  minReadySeconds: 10
  revisionHistoryLimit: 5
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      {{- include "warren.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (include "warren.selector" . | fromYaml) .Values.podLabels (include "warren.labels" . | fromYaml) | toYaml | nindent 8 }}
      annotations:
        {{- /* Restarts the pods when the configuration changes. The seeds are left out: scaling restarts no pod. */}}
        {{- merge (dict "checksum/config" (include "warren.settings" . | sha256sum)) .Values.podAnnotations | toYaml | nindent 8 }}
    spec:
      serviceAccountName: {{ include "warren.account" . }}
      automountServiceAccountToken: {{ .Values.rbac.create }}
      terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
      {{- include "warren.podSpec" . | nindent 6 }}
      {{- if .Values.affinity }}
      affinity:
        {{- toYaml .Values.affinity | nindent 8 }}
      {{- else }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "warren.selector" . | nindent 20 }}
      {{- end }}
      {{- $zones := dict "maxSkew" 1 "topologyKey" "topology.kubernetes.io/zone" "whenUnsatisfiable" "ScheduleAnyway" }}
      {{- $selector := dict "labelSelector" (dict "matchLabels" (include "warren.selector" . | fromYaml)) }}
      topologySpreadConstraints:
        {{- range .Values.topologySpreadConstraints | default (list $zones) }}
        {{- list (ternary . (merge (dict) . $selector) (hasKey . "labelSelector")) | toYaml | nindent 8 }}
        {{- end }}
      {{- with .Values.initContainers }}
      initContainers:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: warren
          image: {{ include "warren.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [server, --config, /etc/warren/warren.toml]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: WARREN_NODE_NAME
              value: warren@$(POD_NAME)
            - name: WARREN_CLUSTER_ADVERTISE
              value: $(POD_NAME).{{ $name }}-nodes:{{ include "warren.clusterPort" . }}
            {{- if .Values.rbac.create }}
            - name: WARREN_KUBERNETES_STATEFULSET
              value: {{ $name }}
            {{- end }}
            - name: WARREN_DATA_DIR
              value: /var/lib/warren
            {{- /* The node rereads these files every few seconds, so a change needs no restart. */}}
            - name: WARREN_CLUSTER_SECRET_FILE
              value: /run/secrets/warren/cluster-secret
            - name: WARREN_DEFAULT_USER_FILE
              value: /run/secrets/warren/username
            - name: WARREN_DEFAULT_PASSWORD_FILE
              value: /run/secrets/warren/password
            {{- if not (hasKey .Values.config "default_user_sync") }}
            - name: WARREN_DEFAULT_USER_SYNC
              value: "true"
            {{- end }}
            {{- if .Values.standby.enabled }}
            - name: WARREN_STANDBY
              value: "true"
            {{- end }}
            {{- if .Values.auth.tls.enabled }}
            {{- if kindIs "invalid" .Values.config.amqps_listen }}
            - name: WARREN_AMQPS_LISTEN
              value: "[::]:5671"
            {{- end }}
            {{- if kindIs "invalid" .Values.config.https_listen }}
            - name: WARREN_HTTPS_LISTEN
              value: "[::]:15671"
            {{- end }}
            - name: WARREN_TLS_CERT
              value: /run/secrets/warren-tls/tls.crt
            - name: WARREN_TLS_KEY
              value: /run/secrets/warren-tls/tls.key
            {{- end }}
            {{- with .Values.extraEnvVars }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            {{- range (include "warren.clientPorts" . | fromYaml).ports }}
            - name: {{ .name }}
              containerPort: {{ .port }}
            {{- end }}
            - name: prometheus
              containerPort: {{ include "warren.metricsPort" . }}
            - name: cluster
              containerPort: {{ include "warren.clusterPort" . }}
          {{- /* Replaying a long log takes time. The liveness probe starts only after this one has passed. */}}
          startupProbe:
            httpGet:
              path: /health/startup
              port: prometheus
            periodSeconds: 5
            failureThreshold: 120
          {{- /* Depends only on the process: no peer, alarm or lost quorum may cause a restart. */}}
          livenessProbe:
            httpGet:
              path: /health/live
              port: prometheus
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /health/ready
              port: prometheus
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 3
          {{- with .Values.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          securityContext:
            {{- include "warren.containerSecurityContext" . | nindent 12 }}
          volumeMounts:
            - name: data
              mountPath: /var/lib/warren
            - name: config
              mountPath: /etc/warren
              readOnly: true
            - name: admin
              mountPath: /run/secrets/warren
              readOnly: true
            {{- if $needsTmp }}
            - name: warren-tmp
              mountPath: /tmp
            {{- end }}
            {{- if .Values.auth.tls.enabled }}
            - name: tls
              mountPath: /run/secrets/warren-tls
              readOnly: true
            {{- end }}
            {{- if .Values.auth.backendSecret }}
            - name: warren-auth
              mountPath: /run/secrets/warren-auth
              readOnly: true
            {{- end }}
            {{- if .Values.loadDefinition.enabled }}
            - name: definitions
              mountPath: /run/secrets/warren-definitions
              readOnly: true
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
        {{- with .Values.sidecars }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ $name }}-config
        - name: admin
          secret:
            secretName: {{ include "warren.secret" . }}
            defaultMode: 0440
            {{- if not .Values.auth.existingSecret }}
            {{- /* The pod waits until all keys exist; a Job may still be generating them. */}}
            items:
              - { key: username, path: username }
              - { key: password, path: password }
              - { key: cluster-secret, path: cluster-secret }
            {{- end }}
        {{- if $needsTmp }}
        - name: warren-tmp
          emptyDir: {}
        {{- end }}
        {{- if .Values.auth.tls.enabled }}
        - name: tls
          secret:
            secretName: {{ required "auth.tls.existingSecret: the name of a Secret of type kubernetes.io/tls" .Values.auth.tls.existingSecret }}
            defaultMode: 0440
        {{- end }}
        {{- with .Values.auth.backendSecret }}
        - name: warren-auth
          secret:
            secretName: {{ . }}
            defaultMode: 0440
        {{- end }}
        {{- if .Values.loadDefinition.enabled }}
        - name: definitions
          secret:
            secretName: {{ required "loadDefinition.existingSecret: the name of the secret with the definitions" .Values.loadDefinition.existingSecret }}
            defaultMode: 0440
        {{- end }}
        {{- if not .Values.persistence.enabled }}
        - name: data
          emptyDir: {}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  {{- if .Values.persistence.enabled }}
  volumeClaimTemplates:
    - metadata:
        name: data
        labels:
          {{- include "warren.selector" . | nindent 10 }}
        {{- with .Values.persistence.annotations }}
        annotations:
          {{- toYaml . | nindent 10 }}
        {{- end }}
      spec:
        accessModes:
          {{- toYaml .Values.persistence.accessModes | nindent 10 }}
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ ternary "" . (eq . "-") | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
  {{- end }}
