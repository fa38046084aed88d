apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes # gives each node a DNS name for discovery
  labels: {app.kubernetes.io/name: {{ .Release.Name }}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # nodes must discover each other before they can become ready
  selector: {app.kubernetes.io/name: {{ .Release.Name }}}
  ports:
    - {name: gossip, port: 7402}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }} # for clients
  labels: {app.kubernetes.io/name: {{ .Release.Name }}}
  {{- with .Values.serviceAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  selector: {app.kubernetes.io/name: {{ .Release.Name }}}
  ports:
    - {name: client, port: 7400}
    - {name: http, port: 7403}
    {{- if (default dict $.Values.api).enabled }}
    - {name: api, port: 7404}
    {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
spec:
  maxUnavailable: 1 # evict one node at a time across all zones
  selector:
    matchLabels: {app.kubernetes.io/name: {{ .Release.Name }}}
{{- if .Values.networkPolicy }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: {{ .Release.Name }}}
  policyTypes: [Ingress]
  ingress:
    - ports: # clients and monitoring
        - {port: 7400}
        - {port: 7403}
        {{- if (default dict $.Values.api).enabled }}
        - {port: 7404}
        {{- end }}
    - from: # other nodes
        - podSelector:
            matchLabels: {app.kubernetes.io/name: {{ .Release.Name }}}
      ports:
        - {port: 7401}
        - {port: 7402}
        - {port: 7402, protocol: UDP}
{{- end }}
