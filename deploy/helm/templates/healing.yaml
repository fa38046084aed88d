{{- $healing := default dict .Values.selfHealing }}
{{- if kindIs "bool" $healing.enabled }}
{{- $args := list "cluster" "self-healing" (ternary "on" "off" $healing.enabled) }}
{{- if and $healing.enabled $healing.delay }}
{{- $args = append $args (print "--delay=" $healing.delay) }}
{{- end }}
{{- if and $healing.enabled $healing.maxPerDay }}
{{- $args = append $args (print "--max-per-day=" (int $healing.maxPerDay)) }}
{{- end }}
{{- if and $healing.enabled $healing.disks }}
{{- $args = append $args (print "--disks=" $healing.disks) }}
{{- end }}
{{- $pod := include "starling.commandPod" (dict "root" . "name" "heal" "args" $args "restart" "OnFailure" "image" (default dict .Values.controller).image "usesCluster" true) }}
# This Job stores the settings of self-healing in the cluster. It fails, and is retried, until the
# cluster has formed and all members support self-healing. It is not a hook, so that a cluster that is
# down cannot block the upgrade that repairs it. Jobs are immutable, so each revision uses a new name.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-heal-{{ .Release.Revision }}-{{ sha256sum $pod | trunc 8 }}
  labels: {app.kubernetes.io/name: {{ .Release.Name }}-heal}
spec:
  backoffLimit: 300 # retries are five minutes apart at most, so they outlast a rollout of a day
  template: {{- $pod | nindent 4 }}
{{- end }}
