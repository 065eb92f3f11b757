{{- /*
A Job that runs `warren kubernetes ARGS`, with a service account of its own that has one RBAC rule.
Takes root, task, args, rule and annotations, and optionally a trigger: a new value creates a new Job.
*/ -}}
{{- define "warren.job" -}}
{{- $root := .root }}
{{- $name := printf "%s-%s" (include "warren.fullname" $root) .task }}
{{- /* Without the selector's labels: the Services and the disruption budget must not count this pod. */}}
{{- $labels := merge (dict "app.kubernetes.io/instance" $root.Release.Name "app.kubernetes.io/component" .task) (omit $root.Values.commonLabels "app.kubernetes.io/name") }}
{{- $metadata := dict "labels" $labels "annotations" (merge (dict) .annotations $root.Values.commonAnnotations) }}
{{- $pod := include "warren.jobPod" (dict "root" $root "name" $name "labels" $labels "args" .args) }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  {{- toYaml $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  {{- toYaml $metadata | nindent 2 }}
rules:
  {{- toYaml (list .rule) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  {{- toYaml $metadata | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* A Job's pod template is immutable, so another template needs another name. */}}
  name: {{ trunc 54 $name | trimSuffix "-" }}-{{ print $pod .trigger | sha256sum | trunc 8 }}
  {{- toYaml $metadata | nindent 2 }}
spec:
  template:
    {{- $pod | nindent 4 }}
{{- end -}}

{{- define "warren.jobPod" -}}
metadata:
  labels:
    {{- /* A service mesh's sidecar would keep the Job from completing. */}}
    {{- merge (dict "sidecar.istio.io/inject" "false") .labels | toYaml | nindent 4 }}
  annotations:
    linkerd.io/inject: disabled
spec:
  serviceAccountName: {{ .name }}
  restartPolicy: OnFailure
  {{- include "warren.podSpec" .root | nindent 2 }}
  containers:
    - name: warren
      image: {{ include "warren.image" .root }}
      imagePullPolicy: {{ .root.Values.image.pullPolicy }}
      args: {{ prepend .args "kubernetes" | toJson }}
      resources:
        requests: { cpu: 10m, memory: 64Mi }
        limits: { cpu: 500m, memory: 256Mi }
      securityContext:
        {{- include "warren.containerSecurityContext" .root | nindent 8 }}
{{- end -}}
