{{- /* This template only rejects invalid combinations of values. */}}
{{- if and .Release.IsInstall (lt (int .Values.replicas) (int .Values.founders)) }}
{{- fail (printf "founders (%d) must not exceed replicas (%d): lower founders or raise replicas" (int .Values.founders) (int .Values.replicas)) }}
{{- end }}
{{- if and .Values.zones .Values.zoneLabels }}
{{- fail "zoneLabels and zones cannot be combined: set only one of them" }}
{{- end }}
{{- if and .Values.tls.enabled (not .Values.tls.secret) (not (dig "enabled" true (default dict .Values.controller))) }}
{{- fail "tls.enabled requires the controller, which issues the certificates: enable it, or set tls.secret" }}
{{- end }}
{{- if and .Values.tls.hosts (or .Values.tls.secret (not .Values.tls.enabled)) }}
{{- fail "tls.hosts requires tls.enabled and cannot be combined with tls.secret" }}
{{- end }}
{{- if and .Values.tls.adminSecret (not .Values.tls.secret) }}
{{- fail "tls.adminSecret requires tls.secret" }}
{{- end }}
{{- $account := default dict .Values.serviceAccount }}
{{- if and $account.annotations (not $account.create) }}
{{- fail "serviceAccount.annotations requires serviceAccount.create" }}
{{- end }}
{{- if and (default dict .Values.backup).serviceAccount (or $account.name $account.create) }}
{{- fail "backup.serviceAccount cannot be combined with serviceAccount: set only one of them" }}
{{- end }}

{{- /* A node that requires TLS and a node without TLS cannot connect, so each change needs a step between. */}}
{{- $mode := (include "starling.settings" . | fromJson).STARLING_TLS | default (ternary "require" "off" (ne (include "starling.nodeSecret" .) "")) }}
{{- range $name, $_ := include "starling.sets" . | fromYaml }}
{{- $live := lookup "apps/v1" "StatefulSet" $.Release.Namespace $name }}
{{- if dig "status" "readyReplicas" 0 $live }}
{{- $env := dict }}
{{- range (first $live.spec.template.spec.containers).env }}
{{- $_ := set $env .name .value }}
{{- end }}
{{- $liveMode := $env.STARLING_TLS | default (ternary "require" "off" (not (empty $env.STARLING_CERTS))) }}
{{- if has (print $liveMode " " $mode) (list "off require" "require off") }}
{{- fail (printf "changing TLS from %s to %s in one upgrade would split the running cluster: first upgrade with TLS enabled and settings.tls=accept (see docs/operate/kubernetes.md)" $liveMode $mode) }}
{{- end }}
{{- end }}
{{- end }}
