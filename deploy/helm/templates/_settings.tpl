{{/* The settings file of one node. Takes (list $ role id). */}}
{{- define "kuorum.settings" -}}
{{- $ := index . 0 }}{{ $role := index . 1 }}{{ $id := index . 2 }}
{{- $name := include "kuorum.name" $ }}
{{- $domain := include "kuorum.domain" $ }}
{{- $tls := $.Values.tls }}{{ $auth := $.Values.auth }}{{ $external := $.Values.external }}

{{- /* `$fixed` must agree with the pods and Services. The values may override `$defaults`. */}}
{{- $voters := list }}
{{- range include "kuorum.ids" (list $ "controller") | splitList " " }}
  {{- $voters = append $voters (printf "%s@%s-controller-%s.%s-nodes.%s:9122" . $name . $name $domain) }}
{{- end }}
{{- $fixed := dict "process.roles" $role "node.id" $id "log.dirs" "/var/lib/kafka/data" }}
{{- $_ := set $fixed "controller.quorum.voters" (join "," $voters) }}
{{- $defaults := dict }}

{{- $forNodes := ternary "SSL" "PLAINTEXT" (ne $tls.secret "") }}
{{- $forUsers := ternary "SASL_SSL" $forNodes (ne $auth.secret "") }}
{{- $protocols := printf "INTERNAL:%[1]s,CONTROLLER:%[1]s,CLIENT:%[2]s,ADMIN:%[2]s,HTTP:%[2]s" $forNodes $forUsers }}
{{- if $external.type }}{{ $protocols = printf "%s,EXTERNAL:%s" $protocols $forUsers }}{{ end }}
{{- $_ = set $defaults "listener.security.protocol.map" $protocols }}

{{- if eq $role "broker" }}
  {{- $host := printf "%s-broker-%s.%s-nodes.%s" $name $id $name $domain }}
  {{- $listeners := "CLIENT://:9092,INTERNAL://:9102" }}
  {{- $advertised := printf "CLIENT://%[1]s:9092,INTERNAL://%[1]s:9102" $host }}
  {{- if $external.type }}
    {{- $port := ternary (add $external.firstNodePort $id -1) (int64 $external.port) (eq $external.type "NodePort") }}
    {{- $outside := $external.host | replace "{id}" $id | default "${env:HOST_IP}" }}
    {{- $listeners = print $listeners ",EXTERNAL://:9094" }}
    {{- $advertised = printf "%s,EXTERNAL://%s:%d" $advertised $outside $port }}
  {{- end }}
  {{- $_ = set $fixed "listeners" $listeners }}
  {{- $_ = set $fixed "advertised.listeners" $advertised }}
  {{- $_ = set $fixed "http.listener" "[::]:9112" }}
  {{- if ($.Values.racks).label }}{{ $_ = set $fixed "broker.rack" "${directory:/etc/kuorum-rack:rack}" }}{{ end }}
{{- else }}
  {{- $_ = set $fixed "controller.listener" "[::]:9122" }}
  {{- $_ = set $fixed "admin.listener" "[::]:9132" }}
  {{- $_ = set $defaults "admin.allow.unauthenticated" (not $auth.secret) }}
  {{- $hosts := printf "%[1]s,%[1]s.%[2]s,%[1]s.%[2]s.svc,%[1]s.%[3]s" (print $name "-admin") $.Release.Namespace $domain }}
  {{- $_ = set $defaults "admin.allowed.hosts" $hosts }}
{{- end }}

{{- if $tls.secret }}
  {{- if $tls.keyStore }}
    {{- $_ = set $defaults "ssl.keystore.location" (print "/etc/kuorum-tls/" $tls.keyStore) }}
  {{- else }}
    {{- $_ = set $defaults "ssl.keystore.key" "${directory:/etc/kuorum-tls:tls.key}" }}
    {{- $_ = set $defaults "ssl.keystore.certificate.chain" "${directory:/etc/kuorum-tls:tls.crt}" }}
  {{- end }}
  {{- $_ = set $defaults "ssl.keystore.type" "PEM" }}
  {{- $_ = set $defaults "ssl.truststore.type" "PEM" }}
  {{- $_ = set $defaults "ssl.truststore.location" (print "/etc/kuorum-tls/" $tls.trustStore) }}
  {{- $_ = set $defaults "listener.name.internal.ssl.client.auth" "required" }}
  {{- $_ = set $defaults "node.principals" $tls.nodePrincipal }}
{{- end }}
{{- if $auth.secret }}
  {{- $_ = set $defaults "authorizer.class.name" "org.apache.kafka.metadata.authorizer.StandardAuthorizer" }}
  {{- $_ = set $defaults "super.users" $auth.superUsers }}
  {{- $_ = set $defaults "metrics.authentication" true }}
{{- end }}

{{- $settings := dict }}
{{- range list $defaults $.Values.config (get $.Values $role).config }}
  {{- range $key, $value := . }}
    {{- if hasKey $fixed $key }}{{ fail (printf "the chart sets %s itself: remove it from config" $key) }}{{ end }}
    {{- $_ = set $settings $key $value }}
  {{- end }}
{{- end }}
{{- range $key, $value := merge $settings $fixed }}
  {{- /* YAML's numbers arrive as floats, which would be printed as 1e+06. */}}
  {{- if and (kindIs "float64" $value) (eq (floor $value) $value) }}{{ $value = printf "%.0f" $value }}{{ end }}
{{ $key }}={{ toString $value | replace "\\" "\\\\" | replace "\n" "\\n" }}
{{- end }}
{{- end }}
