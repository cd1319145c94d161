{{- $name := include "kuorum.name" . }}
{{- range $role := list "controller" "broker" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-{{ $role }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "kuorum.labels" $ | nindent 4 }}
# Each pod has its own file, because the image has no shell to compute an id or a port.
data:
  {{- range include "kuorum.ids" (list $ $role) | splitList " " }}
  {{ $name }}-{{ $role }}-{{ . }}.properties: |
    {{- include "kuorum.settings" (list $ $role .) | trim | nindent 4 }}
  {{- end }}
{{- end }}
