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

{{- /* The remaining checks compare the values with the running release. */}}
{{- $env := include "starling.settings" . | fromJson }}
{{- range .Values.extraEnv }}
{{- $_ := set $env .name .value }}
{{- end }}
{{- $certs := include "starling.nodeSecret" . }}
{{- $mode := $env.STARLING_TLS | default (ternary "off" "require" (empty (or $certs $env.STARLING_CERTS))) }}
{{- range $name, $_ := include "starling.sets" . | fromYaml }}
{{- $live := lookup "apps/v1" "StatefulSet" $.Release.Namespace $name }}
{{- if dig "status" "readyReplicas" 0 $live }}
{{- $liveEnv := dict }}
{{- range (first $live.spec.template.spec.containers).env }}
{{- $_ := set $liveEnv .name .value }}
{{- end }}
{{- $liveMode := $liveEnv.STARLING_TLS | default (ternary "off" "require" (empty $liveEnv.STARLING_CERTS)) }}
{{- if has (print $liveMode " " $mode) (list "off require" "require off") }}
{{- fail (printf "changing TLS from %s to %s in one upgrade would split the running cluster: first upgrade with TLS enabled and settings.tls=accept (see docs/operate/kubernetes.md)" $liveMode $mode) }}
{{- end }}
{{- if and (eq $liveMode "off") (ne $mode "off") (ne (int $live.spec.replicas) (int $.Values.replicas)) }}
{{- fail "replicas cannot change in the upgrade that enables TLS, because the scaling Jobs could not connect: use two upgrades" }}
{{- end }}
{{- if and (ne $liveMode "off") $.Values.tls.enabled (not $.Values.tls.secret) (not (lookup "v1" "Secret" $.Release.Namespace (print $.Release.Name "-ca"))) (not (lookup "v1" "Secret" $.Release.Namespace $certs)) }}
{{- fail (printf "a new CA would split the running cluster: first copy ca.crt and ca.key into the Secret %s-ca (see docs/operate/kubernetes.md)" $.Release.Name) }}
{{- end }}
{{- end }}
{{- end }}
