{{- $backup := default dict .Values.backup }}
{{- $sets := include "starling.sets" . | fromYaml }}
{{- $certs := include "starling.nodeSecret" . }}
{{- $issuer := (default dict .Values.identity).kubernetes }}
{{- $dataKeys := include "starling.dataKeys" . | fromJson }}
{{- $settings := include "starling.settings" . | fromJson }}
{{- $labels := include "starling.nodeLabels" . | fromYaml }}
{{- $extraNames := list }}
{{- range .Values.extraEnv }}
{{- $extraNames = append $extraNames .name }}
{{- end }}
{{- if (default dict .Values.serviceAccount).create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "starling.serviceAccount" . | quote }}
  {{- with .Values.serviceAccount.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
{{- end }}
{{- range $name, $zone := $sets }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {app.kubernetes.io/name: {{ $.Release.Name }}}
spec:
  replicas: {{ $.Values.replicas }}
  serviceName: {{ $.Release.Name }}-nodes
  podManagementPolicy: Parallel # the initial nodes must start together to bootstrap
  # The controller replaces the pods. The null removes the default that an existing StatefulSet has.
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ $.Release.Name }}
      {{- if $zone }}
      app.kubernetes.io/component: {{ $name }}
      {{- end }}
  template:
    metadata:
      labels:
        {{- toYaml $labels | nindent 8 }}
        {{- with $.Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- if $zone }}
        app.kubernetes.io/component: {{ $name }}
        {{- end }}
      {{- with $.Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "starling.commonPodSpec" $ | nindent 6 }}
      automountServiceAccountToken: false
      {{- with include "starling.serviceAccount" $ }}
      serviceAccountName: {{ . | quote }}
      {{- end }}
      terminationGracePeriodSeconds: 45 # covers --drain-timeout and the rest of a graceful shutdown
      {{- with merge (ternary (dict "topology.kubernetes.io/zone" $zone) dict (ne $zone "")) (default dict $.Values.nodeSelector) }}
      nodeSelector: {{ toJson . }}
      {{- end }}
      affinity:
        podAntiAffinity: # replicas on the same machine would fail together
          {{- /* Pods without the role label keep this pod away with their own term, which selects by name. */}}
          {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $labels) }}
          {{- if eq (default "required" $.Values.antiAffinity) "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $term }}]
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {{ toJson $term }}}]
          {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway # machines may lack a zone label
          labelSelector:
            matchLabels: {{ toJson $labels }}
      securityContext: {{ include "starling.podSecurityContext" (dict "root" $ "defaults" (dict "fsGroupChangePolicy" "OnRootMismatch")) }}
      containers:
        - name: starling
          image: {{ $.Values.image | quote }}
          env:
            {{- /* Server-side apply rejects duplicates, so omit the variables that the values override. */}}
            {{- range include "starling.nodeEnv" (dict "root" $ "zone" $zone) | fromYamlArray }}
            {{- if not (or (hasKey $settings .name) (has .name $extraNames)) }}
            - {{ toJson . }}
            {{- end }}
            {{- end }}
            {{- range $variable, $value := $settings }}
            {{- if has $variable $extraNames }}
            {{- fail (printf "%s is set by both settings and extraEnv: remove one of them" $variable) }}
            {{- end }}
            - {{ dict "name" $variable "value" $value | toJson }}
            {{- end }}
            {{- range $.Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - {name: client, containerPort: 7400}
            - {name: peer, containerPort: 7401}
            - {name: gossip, containerPort: 7402}
            - {name: gossip-udp, containerPort: 7402, protocol: UDP}
            - {name: http, containerPort: 7403}
            {{- if (default dict $.Values.api).enabled }}
            - {name: api, containerPort: 7404}
            {{- end }}
          {{- $scheme := ternary ", scheme: HTTPS" "" (ne (include "starling.clientTLS" $) "off") }}
          startupProbe:
            httpGet: {path: /healthz, port: http{{ $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 120
          livenessProbe: # fails only if the storage engine has failed
            httpGet: {path: /healthz, port: http{{ $scheme }}}
            timeoutSeconds: 3
          readinessProbe: # holds a rollout until the node has its data and the writes that it missed
            httpGet: {path: "/readyz?settled", port: http{{ $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 3
          resources: {{- toYaml $.Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            {{- if $certs }}
            - {name: certs, mountPath: /certs, readOnly: true}
            {{- end }}
            {{- if $issuer }}
            - {name: issuer, mountPath: /issuer, readOnly: true}
            {{- end }}
            {{- if $backup.archive }}
            - {name: backup, mountPath: /backup, readOnly: true}
            {{- end }}
            {{- range $setting, $_ := $dataKeys }}
            - {name: {{ $setting }}, mountPath: /{{ $setting }}, readOnly: true}
            {{- end }}
            {{- range $.Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      {{- if or $certs $backup.archive $dataKeys $.Values.extraVolumes }}
      volumes:
        {{- if $certs }}
        - name: certs
          secret: {secretName: {{ $certs | quote }}, defaultMode: 0440}
        {{- end }}
        {{- if $issuer }}
        - name: issuer # a node must be able to start without these keys
          configMap: {name: {{ $.Release.Name }}-issuer, optional: true}
        {{- end }}
        {{- if $backup.archive }}
        - name: backup
          secret: {secretName: {{ $backup.secret }}, defaultMode: 0440}
        {{- end }}
        {{- range $setting, $secret := $dataKeys }}
        - name: {{ $setting }}
          secret: {secretName: {{ $secret | quote }}, defaultMode: 0440, items: [{key: key, path: key}]}
        {{- end }}
        {{- range $.Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
      {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- if $.Values.storage.class }}
        storageClassName: {{ $.Values.storage.class }}
        {{- end }}
        resources: {requests: {storage: {{ $.Values.storage.size }}}}
{{- end }}
