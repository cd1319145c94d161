{{- $account := include "kuorum.serviceAccount" . }}
{{- $values := .Values.serviceAccount | default dict }}
{{- if and $account (or $values.create (not $values.name)) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ quote $account }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "kuorum.labels" . | nindent 4 }}
  annotations: {{ $values.annotations | default dict | toJson }}
{{- end }}
{{- if (.Values.racks).label }}
{{- $role := printf "%s:%s:racks" .Release.Namespace (include "kuorum.name" .) | quote }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $role }}
  labels: {{- include "kuorum.labels" . | nindent 4 }}
rules: [{ apiGroups: [""], resources: [nodes], verbs: [get] }]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $role }}
  labels: {{- include "kuorum.labels" . | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $role }} }
subjects: [{ kind: ServiceAccount, name: {{ quote $account }}, namespace: {{ quote .Release.Namespace }} }]
{{- end }}
