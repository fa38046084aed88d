{{/*
The labels of the nodes' pods and the selector for them, as JSON with the keys labels and selector.

Other applications may have the release's name in app.kubernetes.io/name, so nodes also get a role
label. Charts up to 0.4 did not set it, and a Service that required it would lose their pods. A release
therefore moves in two steps:

1. The pod template gets the label. That restarts the nodes, so an existing release waits for its next
   image, or for strictSelectors.
2. The selector gets the label in the first revision that finds it on all pods and pod templates. Without
   access to the cluster, as in helm template, lookup returns nothing, and strictSelectors decides.

A StatefulSet's own selector is immutable and never gets the label. It needs none, because a StatefulSet
manages only the pods that are named after it.
*/}}
{{- define "starling.nodeLabels" -}}
{{- $role := "starling-db.github.io/role" }}
{{- $pods := lookup "v1" "Pod" .Release.Namespace "" }}
{{- $addLabel := true }}
{{- $selectByLabel := or (not (empty $pods)) .Values.strictSelectors }}
{{- range $name, $_ := include "starling.sets" . | fromYaml }}
{{- with lookup "apps/v1" "StatefulSet" $.Release.Namespace $name }}
{{- if not (hasKey .spec.template.metadata.labels $role) }}
{{- $selectByLabel = false }}
{{- if and (eq (first .spec.template.spec.containers).image $.Values.image) (not $.Values.strictSelectors) }}
{{- $addLabel = false }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- range $pods.items }}
{{- $isNode := eq (dig "spec" "subdomain" "" .) (print $.Release.Name "-nodes") }}
{{- if and $isNode (not (dig "metadata" "labels" $role "" .)) }}
{{- $selectByLabel = false }}
{{- end }}
{{- end }}
{{- $byName := dict "app.kubernetes.io/name" .Release.Name }}
{{- $byRole := merge (dict $role "node") $byName }}
{{- dict "labels" (ternary $byRole $byName $addLabel) "selector" (ternary $byRole $byName (not (empty $selectByLabel))) | toJson }}
{{- end }}

{{/* The labels of the Services, by which the ServiceMonitor selects them. */}}
{{- define "starling.serviceLabels" -}}
{app.kubernetes.io/name: {{ .Release.Name }}, starling-db.github.io/role: node}
{{- end }}
