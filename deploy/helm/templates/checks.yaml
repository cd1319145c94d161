{{- /* Refuses values that would install a cluster that is broken or open to the outside. It creates nothing. */}}
{{- $name := include "kuorum.name" . }}
{{- $external := .Values.external }}

{{- /* A label of a pod holds the StatefulSet's name and 11 more characters, and has room for 63. */}}
{{- if or (gt (len $name) 41) (not (regexMatch "^[a-z][a-z0-9-]*$" $name)) }}
  {{- fail (printf "%s is not a name of at most 41 letters, digits and dashes that starts with a letter: rename the release" $name) }}
{{- end }}

{{- $config := merge (dict) .Values.controller.config .Values.config }}
{{- range list "default.replication.factor" "offsets.topic.replication.factor" "transaction.state.log.replication.factor" }}
  {{- if gt (get $config . | int) (int $.Values.broker.replicas) }}
    {{- fail (printf "%s is %v, but broker.replicas is %v: lower it in config, or add brokers" . (get $config .) $.Values.broker.replicas) }}
  {{- end }}
{{- end }}

{{- $racks := .Values.racks | default dict }}
{{- if not $racks.label }}
  {{- if or $racks.controllers (eq (toString $racks.spread) "required") }}
    {{- fail "racks.controllers and racks.spread need racks.label, such as topology.kubernetes.io/zone" }}
  {{- end }}
  {{- $all := merge (dict) .Values.broker.config $config }}
  {{- if and (gt (get $all "min.insync.racks" | int) 1) (not (hasKey $all "broker.rack")) }}
    {{- fail "min.insync.racks would stop all acks=all writes, because the brokers have no racks: set racks.label" }}
  {{- end }}
{{- end }}

{{- $account := .Values.serviceAccount | default dict }}
{{- $usesIdentity := list .Values.config .Values.broker.config .Values.controller.config | toJson | regexMatch "\"(az|gs)://" }}
{{- range list "azure.workload.identity/client-id" "iam.gke.io/gcp-service-account" }}
  {{- if and $usesIdentity (hasKey ($account.annotations | default dict) .) (not (include "kuorum.serviceAccount" $)) }}
    {{- fail (printf "the pods would not get the identity in %s: set serviceAccount.create=true" .) }}
  {{- end }}
{{- end }}

{{- with lookup "v1" "ConfigMap" .Release.Namespace (print $name "-controller") }}
  {{- if ne (len .data) (int $.Values.controller.replicas) }}
    {{- fail (printf "controller.replicas must stay %d: the chart cannot change the quorum's members" (len .data)) }}
  {{- end }}
{{- end }}

{{- range $role := list "controller" "broker" }}
  {{- $existing := lookup "apps/v1" "StatefulSet" $.Release.Namespace (print $name "-" $role) }}
  {{- $policy := $existing.spec | default dict | dig "podManagementPolicy" "" }}
  {{- if and $policy (ne $policy ($.Values.podManagementPolicy | default "OrderedReady")) }}
    {{- $sets := printf "-n %s %[2]s-controller %[2]s-broker" $.Release.Namespace $name }}
    {{- $command := printf "kubectl delete statefulset %s --cascade=orphan" $sets }}
    {{- $cause := printf "Kubernetes cannot change podManagementPolicy from %s in place" $policy }}
    {{- fail (printf "%s. Run `%s`, which leaves the pods running, and upgrade again" $cause $command) }}
  {{- end }}

  {{- /* Once pods are ready with the installed id, it is the id of their volumes. */}}
  {{- $status := $existing.status | default dict }}
  {{- if and $status.readyReplicas (eq $status.currentRevision $status.updateRevision) }}
    {{- $variable := first (first $existing.spec.template.spec.containers).env }}
    {{- if and (eq $variable.name "CLUSTER_ID") (ne $variable.value (include "kuorum.clusterId" $)) }}
      {{- fail (printf "clusterId must stay %s: the nodes would refuse their volumes" $variable.value) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- range list .Values.commonLabels .Values.controller.podLabels .Values.broker.podLabels }}
  {{- range $key, $_ := . }}
    {{- if regexMatch `^app\.kubernetes\.io/(name|instance|component|version|managed-by)$` $key }}
      {{- fail (printf "the chart sets the label %s itself" $key) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- if and .Values.auth.secret (not .Values.tls.secret) }}
  {{- fail "auth.secret needs tls.secret, because nodes know each other by their certificate" }}
{{- end }}
{{- if and $external.type (not .Values.auth.secret) (not $external.allowUnauthenticated) }}
  {{- fail "external.type would open the cluster to anyone who reaches it: set auth.secret, or external.allowUnauthenticated=true" }}
{{- end }}
{{- if and (eq $external.type "LoadBalancer") (not (contains "{id}" $external.host)) }}
  {{- fail "each load balancer needs its own name: set external.host, for example to kafka-{id}.example.com" }}
{{- end }}
{{- if ($external.bootstrap).enabled }}
  {{- if not $external.type }}{{ fail "external.bootstrap needs external.type" }}{{ end }}
  {{- $offset := sub ($external.bootstrap.nodePort | default 31090) $external.firstNodePort }}
  {{- if and (eq $external.type "NodePort") (ge $offset 0) (lt $offset (int64 .Values.broker.replicas)) }}
    {{- fail "external.bootstrap.nodePort is a broker's node port: choose one below external.firstNodePort" }}
  {{- end }}
{{- end }}
