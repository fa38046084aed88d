{{- /* This template only rejects invalid combinations of values. */}}
{{- include "starling.checkRegion" . }}
{{- if and .Release.IsInstall (not (default dict .Values.region).peers) (lt (int .Values.replicas) (int .Values.founders)) }}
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
{{- $api := default dict .Values.api }}
{{- if and $api.hosts (not $api.enabled) }}
{{- fail "api.hosts requires api.enabled" }}
{{- end }}
{{- if and $api.enabled (pick (include "starling.settings" . | fromJson) "STARLING_API_ADDR" "STARLING_API_HOSTS") }}
{{- fail "api.enabled cannot be combined with settings.api-addr or settings.api-hosts: remove them, and list host names in api.hosts" }}
{{- end }}
{{- $account := default dict .Values.serviceAccount }}
{{- if and $account.annotations (not $account.create) }}
{{- fail "serviceAccount.annotations requires serviceAccount.create" }}
{{- end }}
{{- /* The schema allows this key, because helm upgrade --reuse-values passes its empty default from release 0.8. */}}
{{- if (default dict .Values.backup).serviceAccount }}
{{- fail "backup.serviceAccount is not supported: move its value to serviceAccount.name" }}
{{- end }}
{{- /* The chart or Kubernetes selects pods by these labels, or reads a node's zone from them. */}}
{{- $reserved := list "app.kubernetes.io/name" "apps.kubernetes.io/pod-index" "controller-revision-hash" "controller-uid" "job-name" "pod-template-hash" }}
{{- if .Values.zones }}
{{- $reserved = append $reserved "app.kubernetes.io/component" }}
{{- end }}
{{- range $label, $_ := .Values.podLabels }}
{{- if or (has $label $reserved) (regexMatch `^(starling-db\.github\.io|(batch|statefulset|topology)\.kubernetes\.io)/` $label) }}
{{- fail (printf "podLabels cannot set %s, which the chart or Kubernetes depends on: remove it" $label) }}
{{- end }}
{{- end }}
{{- $healing := default dict .Values.selfHealing }}
{{- if and (or $healing.delay $healing.maxPerDay $healing.disks) (not (kindIs "bool" $healing.enabled)) }}
{{- fail "selfHealing.delay, selfHealing.maxPerDay and selfHealing.disks require selfHealing.enabled" }}
{{- end }}
{{- $env := include "starling.settings" . | fromJson }}
{{- range .Values.extraEnv }}
{{- $_ := set $env .name .value }}
{{- end }}
{{- $encryption := default dict .Values.encryption }}
{{- if and $encryption.previousSecret (not $encryption.secret) }}
{{- fail "encryption.previousSecret requires encryption.secret, the key that replaces it: a node cannot decrypt its volume" }}
{{- end }}
{{- with $encryption.secret }}
{{- if eq . (default "" $encryption.previousSecret) }}
{{- fail "encryption.secret and encryption.previousSecret must differ: create a new Secret for the new key" }}
{{- end }}
{{- if has . (values (pick (default dict $.Values.backup) "secret" "maintenanceSecret")) }}
{{- fail "encryption.secret must not be a Secret with the archive's key: create a key with starling data-key" }}
{{- end }}
{{- if pick $env "STARLING_DATA_KEY" "STARLING_PREVIOUS_DATA_KEY" }}
{{- fail "encryption.secret cannot be combined with data-key or previous-data-key in settings or extraEnv: remove them" }}
{{- end }}
{{- end }}
{{- $emptyKey := and (hasKey $env "STARLING_DATA_KEY") (not $env.STARLING_DATA_KEY) }}
{{- range .Values.extraEnv }}
{{- if and (eq .name "STARLING_DATA_KEY") .valueFrom }}
{{- $emptyKey = false }}
{{- end }}
{{- end }}
{{- if $emptyKey }}
{{- fail "data-key in settings or extraEnv must not be empty: set encryption.secret instead, or remove it to store plaintext" }}
{{- end }}
{{- $certs := include "starling.nodeSecret" . }}
{{- $mode := $env.STARLING_TLS | default (ternary "off" "require" (empty (or $certs $env.STARLING_CERTS))) }}
{{- $identity := default dict .Values.identity }}
{{- if or $identity.kubernetes $identity.namespaces }}
{{- if not $certs }}
{{- fail "identity requires TLS: set tls.enabled or tls.secret" }}
{{- end }}
{{- if not (dig "enabled" true (default dict .Values.controller)) }}
{{- fail "identity requires the controller, which publishes the issuer's keys and ca.crt: enable it" }}
{{- end }}
{{- end }}
{{- if or $identity.kubernetes (pick $env "STARLING_OIDC_ISSUERS" "STARLING_OIDC_KEYS") }}
{{- if or (ne $mode "require") (eq (toString $env.STARLING_CLIENT_TLS) "off") }}
{{- fail "identity.kubernetes and the oidc settings require TLS: enable it, and remove settings.tls and settings.client-tls=off" }}
{{- end }}
{{- end }}
{{- if and $identity.kubernetes (pick $env "STARLING_OIDC_ISSUERS" "STARLING_OIDC_KEYS") }}
{{- fail "identity.kubernetes cannot be combined with oidc-issuers or oidc-keys in settings or extraEnv: remove them" }}
{{- end }}
{{- range .Values.provision }}
{{- if and (regexMatch `^\s*user\s` .) (ne $mode "require") }}
{{- fail (printf "provision cannot run %q, because permissions and quotas require TLS: enable it, and remove settings.tls" .) }}
{{- end }}
{{- end }}
{{- $insecure := include "starling.insecure" . }}
{{- if and (not $insecure) (or (ne $mode "require") (ne ($env.STARLING_CLIENT_TLS | default $mode) "require")) }}
{{- fail "the nodes would serve all data without authentication: require TLS with tls.enabled=true, or set insecure=private if you trust every pod; to keep a running release without TLS, or while you enable TLS on it, set insecure=private (see docs/operate/kubernetes.md)" }}
{{- end }}
{{- /* Images of release 0.8 and earlier reject "private", and mean the same by "off". */}}
{{- if and $insecure (not (has ($env.STARLING_INSECURE | default "off") (list "off" $insecure))) }}
{{- fail "insecure differs from the same setting in settings or extraEnv: remove it there" }}
{{- end }}

{{- /* The remaining checks compare the values with the running release. */}}
{{- /* Count the ready nodes by TLS mode. During a rollout, pods differ from their StatefulSet's template. */}}
{{- $ready := dict "off" 0 "accept" 0 "require" 0 }}
{{- range $pod := (lookup "v1" "Pod" .Release.Namespace "").items }}
{{- $isNode := eq (dig "spec" "subdomain" "" $pod) (print $.Release.Name "-nodes") }}
{{- if and $isNode (not (dig "metadata" "labels" "starling-db.github.io/role" "" $pod)) }}
{{- fail (printf "the Services would lose the pod %s, which lacks the label starling-db.github.io/role: first upgrade to the chart and image of release 0.8, or stop all nodes" $pod.metadata.name) }}
{{- end }}
{{- if eq (dig "metadata" "labels" "app.kubernetes.io/name" "" $pod) $.Release.Name }}
{{- $podEnv := dict }}
{{- range $pod.spec.containers }}
{{- if eq .name "starling" }}
{{- range .env }}
{{- $_ := set $podEnv .name .value }}
{{- end }}
{{- end }}
{{- end }}
{{- $podMode := $podEnv.STARLING_TLS | default (ternary "off" "require" (empty $podEnv.STARLING_CERTS)) }}
{{- range $pod.status.containerStatuses }}
{{- if and (eq .name "starling") .ready }}
{{- $_ := set $ready $podMode (add1 (get $ready $podMode)) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- /* If a rollback has already split the cluster, the mode of the larger side repairs it. */}}
{{- $incompatible := get (dict "off" "require" "require" "off") $mode }}
{{- with get $ready $incompatible }}
{{- if ge . (get $ready $mode) }}
{{- fail (printf "changing TLS from %s to %s in one upgrade would split the running cluster: first complete an upgrade with TLS enabled, insecure=private and settings.tls=accept (see docs/operate/kubernetes.md)" $incompatible $mode) }}
{{- end }}
{{- end }}
{{- if and $ready.off (ne $mode "off") }}
{{- range $name, $_ := include "starling.sets" . | fromYaml }}
{{- $live := lookup "apps/v1" "StatefulSet" $.Release.Namespace $name }}
{{- if and $live (ne (int $live.spec.replicas) (int $.Values.replicas)) }}
{{- fail "replicas cannot change in the upgrade that enables TLS, because the scaling Jobs could not connect: use two upgrades" }}
{{- end }}
{{- end }}
{{- end }}
{{- if and (or $ready.accept $ready.require) .Values.tls.enabled (not .Values.tls.secret) }}
{{- $ca := print .Release.Name "-ca" }}
{{- if not (or (lookup "v1" "Secret" .Release.Namespace $ca) (lookup "v1" "Secret" .Release.Namespace $certs)) }}
{{- fail (printf "a new CA would split the running cluster: first copy ca.crt and ca.key into the Secret %s (see docs/reference/upgrade-notes.md)" $ca) }}
{{- end }}
{{- end }}
