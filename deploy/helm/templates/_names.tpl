{{- define "kuorum.name" -}}
{{ ternary .Release.Name (printf "%s-kuorum" .Release.Name) (contains "kuorum" .Release.Name) }}
{{- end }}

{{/* The domain of the namespace's Services. */}}
{{- define "kuorum.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "kuorum.clusterId" -}}
{{ .Values.clusterId | default (printf "%s-%s" .Release.Namespace .Release.Name | trunc 64) }}
{{- end }}

{{- define "kuorum.selector" -}}
app.kubernetes.io/name: kuorum
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "kuorum.labels" -}}
{{ include "kuorum.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* The pods' service account, or nothing for the namespace's default one. */}}
{{- define "kuorum.serviceAccount" -}}
{{- if (.Values.serviceAccount).name }}{{ .Values.serviceAccount.name }}
{{- else if or (.Values.serviceAccount).create (.Values.racks).label }}{{ include "kuorum.name" . }}
{{- end }}
{{- end }}

{{/* The first node id of a role. A pod's name ends in its node id. */}}
{{- define "kuorum.firstId" -}}
{{ ternary 1 1001 (eq . "broker") }}
{{- end }}

{{/* The node ids of a role, separated by spaces. Takes (list $ role). */}}
{{- define "kuorum.ids" -}}
{{- $first := include "kuorum.firstId" (last .) | int -}}
{{ seq $first (add $first (get (first .).Values (last .)).replicas -1 | int) }}
{{- end }}
