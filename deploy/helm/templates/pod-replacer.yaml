{{- /* Creates the lost pods that an OrderedReady StatefulSet skips while a lower one is not ready (ADR 51). */}}
{{- $isOrdered := ne (toString .Values.podManagementPolicy) "Parallel" }}
{{- $hasSeveral := gt (max .Values.controller.replicas .Values.broker.replicas) 1 }}
{{- if and (include "kuorum.replacesPods" .) $isOrdered $hasSeveral }}
{{- $name := include "kuorum.name" . }}
{{- $replacer := print $name "-pod-replacer" }}
{{- /* Another name than the nodes', so that their Services and scrapers do not select it. */}}
{{- $selector := dict "app.kubernetes.io/name" "kuorum-pod-replacer" "app.kubernetes.io/instance" .Release.Name }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $replacer }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "kuorum.labels" . | nindent 4 }}
{{- /* The nodes may get their access to the registry from their account. */}}
{{- $ofNodes := lookup "v1" "ServiceAccount" .Release.Namespace (include "kuorum.serviceAccount" . | default "default") }}
{{- with $ofNodes.imagePullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $replacer }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "kuorum.labels" . | nindent 4 }}
rules:
  - { apiGroups: [apps], resources: [statefulsets, controllerrevisions], verbs: [get] }
  - { apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get, create] }
  - { apiGroups: [""], resources: [pods], verbs: [get, create, delete] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $replacer }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "kuorum.labels" . | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $replacer }} }
subjects: [{ kind: ServiceAccount, name: {{ $replacer }}, namespace: {{ quote .Release.Namespace }} }]
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $replacer }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "kuorum.labels" . | nindent 4 }}
spec:
  # It is needed when a machine has failed, and Kubernetes takes five minutes to move a pod from there.
  replicas: 2
  # One that cannot reach the API server exits within this time, and so never replaces one that can.
  minReadySeconds: 15
  selector: { matchLabels: {{ toJson $selector }} }
  template:
    metadata:
      labels: {{ merge (dict) $selector (.Values.commonLabels | default dict) | toJson }}
    spec:
      serviceAccountName: {{ $replacer }}
      {{- include "kuorum.pod" (list . .Values.controller) | nindent 6 }}
      affinity:
        {{- with (.Values.controller.affinity).nodeAffinity }}
        nodeAffinity: {{ toJson . }}
        {{- end }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
            - weight: 100
              podAffinityTerm: { topologyKey: {{ . }}, labelSelector: { matchLabels: {{ toJson $selector }} } }
            {{- end }}
      containers:
        - name: replacer
          {{- include "kuorum.container" (list . .Values.controller.imageTag) | nindent 10 }}
          command:
            - kuorum-server
            - kubernetes
            - replace-pods
            - {{ quote .Release.Namespace }}
            - {{ $name }}-controller
            - {{ $name }}-broker
          resources: {{ include "kuorum.toolResources" . }}
          volumeMounts: [{{ include "kuorum.tokenMount" . }}]
      volumes: [{{ include "kuorum.tokenVolume" . }}]
{{- end }}
