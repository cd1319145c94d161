{{- /* Fails an upgrade or rollback that would remove a broker with replicas, before anything changes. */}}
{{- $name := include "kuorum.name" . }}
{{- $installed := lookup "v1" "ConfigMap" .Release.Namespace (print $name "-broker") | dig "data" dict | len }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-brokers-must-be-empty
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "kuorum.labels" . | nindent 4 }}
    app.kubernetes.io/component: scale-check
  annotations:
    # A rollback uses what was rendered back then, so it cannot know whether it removes brokers.
    helm.sh/hook: pre-rollback{{ if gt $installed (int .Values.broker.replicas) }},pre-upgrade{{ end }}
    {{- include "kuorum.hookAnnotations" $ | nindent 4 }}
spec:
  restartPolicy: Never
  {{- include "kuorum.pod" (list . .Values.controller) | nindent 2 }}
  containers:
    - name: check
      {{- include "kuorum.container" (list . .Values.controller.imageTag) | nindent 6 }}
      resources: {{ toJson .Values.controller.resources }}
      command:
        - kuorum-server
        - kubernetes
        - check-scale
        - {{ quote .Values.broker.replicas }}
        {{- range include "kuorum.ids" (list . "controller") | splitList " " }}
        - {{ $name }}-controller-{{ . }}.{{ $name }}-nodes.{{ include "kuorum.domain" $ }}:9132
        {{- end }}
