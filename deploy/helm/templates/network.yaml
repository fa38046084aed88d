{{- $labels := include "starling.nodeLabels" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes # gives each node a DNS name for discovery
  labels: {{ $labels }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # nodes must discover each other before they can become ready
  selector: {{ $labels }}
  ports:
    - {name: gossip, port: 7402}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }} # for clients
  labels: {{ $labels }}
  {{- with .Values.serviceAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  selector: {{ $labels }}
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
    matchLabels: {{ $labels }}
{{- if .Values.networkPolicy }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
spec:
  podSelector:
    matchLabels: {{ $labels }}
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
            matchLabels: {{ $labels }}
        {{- range (default dict .Values.region).networks }}
        - ipBlock: {cidr: {{ quote . }}}
        {{- end }}
      ports:
        - {port: 7401}
        - {port: 7402}
        - {port: 7402, protocol: UDP}
{{- end }}
