{{- /*
Fails an upgrade or rollback whose image refuses its settings, before anything changes. Every pod that
restarts reads the new ConfigMap, so such settings would stop more pods than the first of the update.
*/}}
{{- $name := include "kuorum.name" . }}
{{- if ne (toString .Values.checkSettings) "false" }}
{{- range $role := list "controller" "broker" }}
{{- $values := get $.Values $role }}
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-check-{{ $role }}-settings
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "kuorum.labels" $ | nindent 4 }}
    app.kubernetes.io/component: settings-check
  annotations:
    # A rollback may name a revision that this check has refused.
    helm.sh/hook: pre-upgrade,pre-rollback
    {{- include "kuorum.hookAnnotations" $ | nindent 4 }}
    kuorum/settings: |
      {{- include "kuorum.settings" (list $ $role (include "kuorum.firstId" $role)) | trim | nindent 6 }}
spec:
  restartPolicy: Never
  {{- include "kuorum.pod" (list $ $values) | nindent 2 }}
  {{- with ($values.affinity).nodeAffinity }}
  affinity: { nodeAffinity: {{ toJson . }} }
  {{- end }}
  {{- /* An account that the chart creates may not exist yet. */}}
  {{- if and ($.Values.serviceAccount).name (not ($.Values.serviceAccount).create) }}
  serviceAccountName: {{ quote $.Values.serviceAccount.name }}
  {{- end }}
  containers:
    - name: check
      {{- include "kuorum.container" (list $ $values.imageTag) | nindent 6 }}
      resources: {{ include "kuorum.toolResources" $ }}
      command:
        - kuorum-server
        - settings
        - /etc/kuorum/new.properties
        {{- /* A role has a tag of its own to stay on an older release, which may lack this option. */}}
        {{- if not (or $values.imageTag (include "kuorum.isOldTag" $.Values.image.tag)) }}
        - --certificates
        {{- end }}
        {{- if and ($.Values.racks).label (eq $role "broker") }}
        - --set=broker.rack=unknown
        {{- end }}
      env: {{- include "kuorum.env" (list $ $role) | nindent 8 }}
      volumeMounts: {{- include "kuorum.mounts" (list $ $role) | nindent 8 }}
  volumes:
    - { name: data, emptyDir: {} }
    - name: settings
      downwardAPI:
        items: [{ path: new.properties, fieldRef: { fieldPath: "metadata.annotations['kuorum/settings']" } }]
    {{- include "kuorum.volumes" (list $ $role) | nindent 4 }}
{{- end }}
{{- end }}
