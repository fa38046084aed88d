{{- if .Values.provision }}
{{- $members := mul .Values.replicas (include "starling.sets" . | fromYaml | len) }}
{{- $args := list "kubernetes" "provision" (print "--members=" $members) }}
{{- $commands := list "bucket create" "bucket alter" "bucket defaults" "bucket limit" "index create" "user grant" "user quota" }}
{{- range .Values.provision }}
{{- if not (regexMatch (printf `^\s*(%s)\s` (join "|" $commands | replace " " `\s+`)) .) }}
{{- fail (printf "provision cannot run %q: a line must start with one of %s, followed by its arguments" . (join ", " $commands)) }}
{{- end }}
{{- /* The kubelet would replace $(NAME) in an argument with a variable, and $$ with $. */}}
{{- $args = append $args (replace "$" "$$" .) }}
{{- end }}
{{- $pod := include "starling.commandPod" (dict "root" . "name" "provision" "args" $args "restart" "Never" "image" (default dict .Values.controller).image "usesCluster" true) }}
# This Job creates the declared buckets, indexes and grants, and waits for as long as the cluster is not
# ready for them. It is not a hook, so that a cluster that is down cannot block the upgrade that repairs
# it. It has no deadline, because it also waits for an operator's restore after the loss of all nodes.
# Jobs are immutable, so each revision uses a new name.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ trunc 36 .Release.Name | trimSuffix "." }}-provision-{{ .Release.Revision }}-{{ sha256sum $pod | trunc 8 }}
  labels: {app.kubernetes.io/name: {{ .Release.Name }}-provision}
spec:
  backoffLimit: 20 # for pods that are evicted or killed; the next one starts again at the first line
  podFailurePolicy:
    rules: # a line that is wrong fails the Job at once
      - {action: FailJob, onExitCodes: {operator: In, values: [2, 5, 7]}}
  template: {{- $pod | nindent 4 }}
{{- end }}
