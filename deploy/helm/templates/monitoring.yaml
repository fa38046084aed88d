{{- $monitor := default dict .Values.serviceMonitor }}
{{- if $monitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}
  {{- with $monitor.labels }}
  labels: {{ toJson . }}
  {{- end }}
spec:
  selector:
    matchLabels: {{ include "starling.nodeLabels" . }}
  endpoints:
    - port: http # only the Service for clients has this port
      relabelings: # the alert rules select jobs by this prefix, and treat each job as one cluster
        - {action: replace, targetLabel: job, replacement: starling/{{ .Release.Namespace }}/{{ .Release.Name }}}
      {{- if ne (include "starling.clientTLS" .) "off" }}
      scheme: https
      tlsConfig:
        serverName: {{ $.Release.Name }}.{{ $.Release.Namespace }}.svc
        ca:
          secret: {name: {{ include "starling.nodeSecret" . | quote }}, key: ca.crt}
      {{- end }}
      {{- with $monitor.tokenSecret }}
      authorization:
        credentials: {name: {{ . | quote }}, key: token}
      {{- end }}
{{- end }}
{{- $rule := default dict .Values.prometheusRule }}
{{- if $rule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name }}
  {{- with $rule.labels }}
  labels: {{ toJson . }}
  {{- end }}
spec: {{- .Files.Get "files/alerts.yaml" | nindent 2 }}
{{- end }}
