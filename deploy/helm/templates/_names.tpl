{{/* Maps the name of each StatefulSet to its zone. */}}
{{- define "starling.sets" -}}
{{- if .Values.zones }}
{{- range .Values.zones }}
{{ printf "%s-%s" $.Release.Name . }}: {{ . | quote }}
{{- end }}
{{- else }}
{{ .Release.Name }}: ""
{{- end }}
{{- end }}

{{/* The gossip addresses of the nodes that bootstrap the cluster. */}}
{{- define "starling.join" -}}
{{- $addresses := list }}
{{- range $name, $zone := include "starling.sets" . | fromYaml }}
{{- range until (int $.Values.founders) }}
{{- $addresses = append $addresses (printf "%s-%d.%s-nodes:7402" $name . $.Release.Name) }}
{{- end }}
{{- end }}
{{- join "," $addresses }}
{{- end }}

{{/* The Secret with the nodes' certificates, or nothing without TLS. */}}
{{- define "starling.nodeSecret" -}}
{{- .Values.tls.secret | default (ternary (print .Release.Name "-node-tls") "" (not (empty .Values.tls.enabled))) }}
{{- end }}

{{/* Maps the settings data-key and previous-data-key to their Secrets, as JSON. Each is mounted at /SETTING. */}}
{{- define "starling.dataKeys" -}}
{{- $encryption := default dict .Values.encryption }}
{{- $secrets := dict }}
{{- range $setting, $secret := dict "data-key" $encryption.secret "previous-data-key" $encryption.previousSecret }}
{{- if $secret }}
{{- $_ := set $secrets $setting $secret }}
{{- end }}
{{- end }}
{{- toJson $secrets }}
{{- end }}

{{/* The TLS mode of the client and HTTP ports: require, accept or off. */}}
{{- define "starling.clientTLS" -}}
{{- $settings := include "starling.settings" . | fromJson }}
{{- ternary (coalesce $settings.STARLING_CLIENT_TLS $settings.STARLING_TLS "require") "off" (ne (include "starling.nodeSecret" .) "") }}
{{- end }}

{{/* The value insecure as "private" or "on", or nothing if it is off. Helm parses on and off as booleans. */}}
{{- define "starling.insecure" -}}
{{- get (dict "private" "private" "on" "on" "true" "on") (toString .Values.insecure) }}
{{- end }}

{{/* The Secret with the admin user's certificate, or nothing if clients do not use TLS. */}}
{{- define "starling.adminSecret" -}}
{{- if ne (include "starling.clientTLS" .) "off" }}
{{- coalesce .Values.tls.adminSecret .Values.tls.secret (print .Release.Name "-admin-tls") }}
{{- end }}
{{- end }}

{{/* The nodes' ServiceAccount, or nothing for the namespace's default one. */}}
{{- define "starling.serviceAccount" -}}
{{- $account := default dict .Values.serviceAccount }}
{{- coalesce $account.name (ternary .Release.Name "" (not (empty $account.create))) "" | default "" }}
{{- end }}

{{/*
The settings value as a JSON object of environment variables. Helm parses on and off as booleans and
numbers as floats, which the server would reject in their default formats.
*/}}
{{- define "starling.settings" -}}
{{- $variables := dict }}
{{- range $key, $value := .Values.settings }}
{{- $text := toString $value }}
{{- if kindIs "bool" $value }}
{{- $text = ternary "on" "off" $value }}
{{- else if kindIs "slice" $value }}
{{- $text = join "," $value }}
{{- else if kindIs "float64" $value }}
{{- $text = toJson $value }}
{{- end }}
{{- if not (kindIs "invalid" $value) }}
{{- $name := print "STARLING_" ($key | upper | replace "-" "_") }}
{{- if and (hasKey $variables $name) (ne (get $variables $name) $text) }}
{{- fail (printf "settings.%s is also set with another spelling and a different value: remove one of them" $key) }}
{{- end }}
{{- $_ := set $variables $name $text }}
{{- end }}
{{- end }}
{{- toJson $variables }}
{{- end }}

{{/*
The labels of the nodes' pods and of the Services, and the selector for both. Other applications may have the
release's name in app.kubernetes.io/name. A StatefulSet's own selector is immutable and needs no role, because a
StatefulSet manages only the pods that are named after it.
*/}}
{{- define "starling.nodeLabels" -}}
{app.kubernetes.io/name: {{ quote .Release.Name }}, starling-db.github.io/role: node}
{{- end }}
