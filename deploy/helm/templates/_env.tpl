{{/* The environment that the chart gives a node, as a YAML list. The argument has root and zone. */}}
{{- define "starling.nodeEnv" -}}
{{- $values := .root.Values }}
{{- $backup := default dict $values.backup }}
{{- $region := default dict $values.region }}
- name: STARLING_NAME
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
{{- range list "CLIENT" "PEER" "GOSSIP" }}
- name: STARLING_{{ . }}_ADVERTISE
  valueFrom: {fieldRef: {fieldPath: status.podIP}}
{{- end }}
- name: STARLING_BOOTSTRAP_EXPECT # nodes added later join the existing cluster instead of bootstrapping
  value: {{ mul (ternary $values.founders 0 (empty $region.peers)) (include "starling.sets" .root | fromYaml | len) | quote }}
- name: STARLING_JOIN # the first address is the bootstrap node
  value: {{ include "starling.join" .root }}{{ range $region.peers }},{{ . }}:7402{{ end }}
# Lets a node that left the cluster rejoin as a new node if it gets its old volume back.
- name: STARLING_WIPE_AND_REJOIN
  value: "on"
{{- if $values.waitForOperator }}
- name: WAIT_FOR_OPERATOR # a node that no restart can help stays idle and unready
  value: "on"
{{- end }}
{{- with include "starling.insecure" .root }}
- name: STARLING_INSECURE
  value: {{ quote . }}
{{- end }}
{{- if and $region.name (not $values.zoneLabels) }}
- name: STARLING_ZONE
  value: {{ print $region.name "/" (default "default" .zone) | quote }}
{{- else if .zone }}
- name: STARLING_ZONE
  value: {{ .zone | quote }}
{{- end }}
{{- if $values.zoneLabels }}
- name: NODE_REGION
  valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/region']"}}
- name: NODE_ZONE
  valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
- name: STARLING_ZONE # without both labels, the node fails to start rather than join in the wrong zone
  value: {{ default "$(NODE_REGION)" $region.name }}/$(NODE_ZONE)
{{- end }}
{{- if include "starling.nodeSecret" .root }}
- name: STARLING_CERTS
  value: /certs
{{- end }}
{{- if (default dict $values.identity).kubernetes }}
- name: STARLING_OIDC_KEYS
  value: /issuer/keys.json
{{- end }}
{{- range $setting, $_ := include "starling.dataKeys" .root | fromJson }}
- name: STARLING_{{ $setting | upper | replace "-" "_" }}
  value: /{{ $setting }}/key
{{- end }}
{{- if (default dict $values.api).enabled }}
{{- $service := print .root.Release.Name "." .root.Release.Namespace }}
{{- $hosts := list $service (print $service ".svc") (print $service ".svc.cluster.local") }}
- name: STARLING_API_ADDR
  value: ":7404"
- name: STARLING_API_HOSTS
  value: {{ concat $hosts (default list $values.api.hosts) | join "," | quote }}
{{- end }}
{{- if $backup.archive }}
- name: STARLING_ARCHIVE
  value: {{ $backup.archive | quote }}
- name: STARLING_ARCHIVE_KEY
  value: /backup/key
{{- if eq (default "static" $backup.credentialsSource) "static" }}
- name: STARLING_ARCHIVE_CREDENTIALS
  value: /backup/credentials
{{- else }}
- name: STARLING_ARCHIVE_CREDENTIALS_SOURCE
  value: {{ $backup.credentialsSource | quote }}
{{- end }}
{{- if $backup.privateCA }}
- name: STARLING_ARCHIVE_CA
  value: /backup/ca.crt
{{- end }}
{{- end }}
{{- end }}
