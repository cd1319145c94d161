{{- $name := include "kuorum.name" . }}
{{- range $role := list "controller" "broker" }}
{{- $values := get $.Values $role }}
{{- $firstId := include "kuorum.firstId" $role }}
{{- $isBroker := eq $role "broker" }}
{{- $hasUsers := and $.Values.auth.secret (not $isBroker) }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}-{{ $role }}
  labels: {{- include "kuorum.labels" $ | nindent 4 }}
  {{- if not $isBroker }}
  annotations:
    kuorum/voters: {{ $values.replicas | quote }}
  {{- end }}
spec:
  replicas: {{ $values.replicas }}
  ordinals: { start: {{ $firstId }} }
  serviceName: {{ $name }}-nodes
  # No node is ready until the quorum has formed, so they must start together. Updates still go one at a time.
  podManagementPolicy: Parallel
  # Gives clients time to find a restarted node before the next one stops.
  minReadySeconds: 5
  selector:
    matchLabels:
      {{- include "kuorum.selector" $ | nindent 6 }}
      app.kubernetes.io/component: {{ $role }}
  template:
    metadata:
      labels:
        {{- include "kuorum.selector" $ | nindent 8 }}
        app.kubernetes.io/component: {{ $role }}
      annotations:
        # Only the first pod's file counts, so that adding a broker restarts no other.
        kuorum/settings: {{ include "kuorum.settings" (list $ $role $firstId) | sha256sum | quote }}
        {{- with $values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      # Leaves time to hand over leadership: controlled.shutdown.timeout.ms is 25 s by default.
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      # The variables of a Service named kuorum would look like settings.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      imagePullSecrets: {{ toJson $.Values.image.pullSecrets }}
      nodeSelector: {{ toJson $values.nodeSelector }}
      tolerations: {{ toJson $values.tolerations }}
      topologySpreadConstraints: {{ toJson $values.topologySpreadConstraints }}
      affinity:
        {{- if $values.affinity }}
        {{- toYaml $values.affinity | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "kuorum.selector" $ | nindent 20 }}
                    app.kubernetes.io/component: {{ $role }}
        {{- end }}
      containers:
        - name: {{ $role }}
          image: "{{ $.Values.image.repository }}:{{ coalesce $values.imageTag $.Values.image.tag $.Chart.AppVersion }}"
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          command: [kuorum-server, run, --config, /etc/kuorum/$(POD_NAME).properties]
          env:
            - name: CLUSTER_ID
              value: {{ $.Values.clusterId | default (printf "%s-%s" $.Release.Namespace $.Release.Name | trunc 64) | quote }}
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: HOST_IP, valueFrom: { fieldRef: { fieldPath: status.hostIP } } }
            {{- if $hasUsers }}
            - { name: KUORUM_ADD_SCRAM_FILE, value: "/etc/kuorum-users/{{ $.Values.auth.usersFile }}" }
            {{- end }}
            {{- with $values.env }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            {{- if $isBroker }}
            - { name: client, containerPort: 9092 }
            - { name: internal, containerPort: 9102 }
            - { name: http, containerPort: 9112 }
            {{- if $.Values.external.type }}
            - { name: external, containerPort: 9094 }
            {{- end }}
            {{- else }}
            - { name: controller, containerPort: 9122 }
            - { name: http, containerPort: 9132 }
            {{- end }}
          # The probes are served in plaintext also on a port with TLS. Checking logs after a crash may take an hour.
          startupProbe:
            httpGet: { port: http, path: /livez }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 1800
          livenessProbe:
            httpGet: { port: http, path: /livez }
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { port: http, path: {{ ternary "/readyz?include=in-sync" "/readyz" $isBroker | quote }} }
            periodSeconds: 2
            timeoutSeconds: 2
          resources: {{ toJson $values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - { name: data, mountPath: /var/lib/kafka/data }
            - { name: settings, mountPath: /etc/kuorum, readOnly: true }
            {{- if $.Values.tls.secret }}
            - { name: tls, mountPath: /etc/kuorum-tls, readOnly: true }
            {{- end }}
            {{- if $hasUsers }}
            - { name: users, mountPath: /etc/kuorum-users, readOnly: true }
            {{- end }}
      volumes:
        - { name: settings, configMap: { name: {{ $name }}-{{ $role }} } }
        {{- with $.Values.tls.secret }}
        - { name: tls, secret: { secretName: {{ quote . }}, defaultMode: 0440 } }
        {{- end }}
        {{- if $hasUsers }}
        - { name: users, secret: { secretName: {{ quote $.Values.auth.secret }}, defaultMode: 0440 } }
        {{- end }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: {{ quote $values.storage.size }} } }
        {{- with $values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}-{{ $role }}
  labels: {{- include "kuorum.labels" $ | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "kuorum.selector" $ | nindent 6 }}
      app.kubernetes.io/component: {{ $role }}
{{- end }}
