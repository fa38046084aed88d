# A three-node cluster for Kubernetes 1.28 or later. Its nodes do not start until you make the choice at
# STARLING_INSECURE below.
#
#   kubectl create namespace starling
#   kubectl apply -n starling -f deploy/kubernetes.yaml
#
# First build an image with ./scripts/image, push it to a registry that your cluster can reach, and
# set it below, in both places. To add nodes, see docs/operate/kubernetes.md. Volumes are retained when the
# StatefulSet is deleted or scaled down.
apiVersion: v1
kind: Service
metadata:
  name: starling-nodes # gives each node a DNS name for discovery
  labels: {app.kubernetes.io/name: starling, starling-db.github.io/role: node}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # nodes must discover each other before they can become ready
  selector: {app.kubernetes.io/name: starling, starling-db.github.io/role: node}
  ports:
    - {name: gossip, port: 7402}
---
apiVersion: v1
kind: Service
metadata:
  name: starling # for clients: STARLING_ADDR=starling:7400
  labels: {app.kubernetes.io/name: starling, starling-db.github.io/role: node}
spec:
  selector: {app.kubernetes.io/name: starling, starling-db.github.io/role: node}
  ports:
    - {name: client, port: 7400}
    - {name: http, port: 7403}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: starling
spec:
  maxUnavailable: 1 # evict one node at a time
  selector:
    matchLabels: {app.kubernetes.io/name: starling, starling-db.github.io/role: node}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: starling
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: starling, starling-db.github.io/role: node}
  policyTypes: [Ingress]
  ingress:
    - ports: # clients and monitoring
        - {port: 7400}
        - {port: 7403}
    - from: # other nodes
        - podSelector:
            matchLabels: {app.kubernetes.io/name: starling, starling-db.github.io/role: node}
      ports:
        - {port: 7401}
        - {port: 7402}
        - {port: 7402, protocol: UDP}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: starling
  labels: {app.kubernetes.io/name: starling}
spec:
  replicas: 3
  serviceName: starling-nodes
  podManagementPolicy: Parallel # the initial nodes must start together to bootstrap
  # The controller below replaces the pods. The null removes the default that an existing StatefulSet has.
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {app.kubernetes.io/name: starling}
  template:
    metadata:
      labels: {app.kubernetes.io/name: starling, starling-db.github.io/role: node}
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 45 # covers --drain-timeout and the rest of a graceful shutdown
      affinity:
        podAntiAffinity: # replicas on the same machine would fail together
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: starling, starling-db.github.io/role: node}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway # machines may lack a zone label
          labelSelector:
            matchLabels: {app.kubernetes.io/name: starling, starling-db.github.io/role: node}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: starling
          image: registry.example/starling:dev # replace with your image
          env:
            - name: STARLING_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: STARLING_CLIENT_ADVERTISE
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: STARLING_PEER_ADVERTISE
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: STARLING_GOSSIP_ADVERTISE
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: STARLING_BOOTSTRAP_EXPECT # nodes added later join the existing cluster instead of bootstrapping
              value: "3"
            - name: STARLING_JOIN # the first address is the bootstrap node
              value: starling-0.starling-nodes:7402,starling-1.starling-nodes:7402,starling-2.starling-nodes:7402
            # Lets a node that left the cluster rejoin as a new node if it gets its old volume back.
            - name: STARLING_WIPE_AND_REJOIN
              value: "on"
            - name: WAIT_FOR_OPERATOR # a node that no restart can help stays idle and unready
              value: "on"
            # Choose one. To let every pod read and modify all data without authentication, change the value
            # to "private". To require TLS, render the Helm chart instead of using this file:
            #   helm template starling deploy/helm -n starling --set tls.enabled=true
            - name: STARLING_INSECURE
              value: "off"
          ports:
            - {name: client, containerPort: 7400}
            - {name: peer, containerPort: 7401}
            - {name: gossip, containerPort: 7402}
            - {name: gossip-udp, containerPort: 7402, protocol: UDP}
            - {name: http, containerPort: 7403}
          startupProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 120
          livenessProbe: # fails only if the storage engine has failed
            httpGet: {path: /healthz, port: http}
            timeoutSeconds: 3
          readinessProbe: # holds a rollout until the node has its data and the writes that it missed
            httpGet: {path: "/readyz?settled", port: http}
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            requests: {cpu: "1", memory: 1Gi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 100Gi}}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: starling-controller
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: starling-controller
rules:
  - {apiGroups: [apps], resources: [statefulsets], verbs: [list]}
  - {apiGroups: [""], resources: [pods], verbs: [list, delete]}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: starling-controller
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: starling-controller}
subjects:
  - {kind: ServiceAccount, name: starling-controller}
---
# The controller replaces outdated pods, each only while all other pods are ready. It is ready while
# all pods are up to date and ready.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: starling-controller
spec:
  replicas: 1
  strategy: {type: Recreate}
  progressDeadlineSeconds: 2147483647 # no deadline, because a rollout can take hours
  selector:
    matchLabels: {app.kubernetes.io/name: starling-controller}
  template:
    metadata:
      labels: {app.kubernetes.io/name: starling-controller}
    spec:
      enableServiceLinks: false
      restartPolicy: Always
      automountServiceAccountToken: true
      serviceAccountName: starling-controller
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: controller
          image: registry.example/starling:dev # replace with your image
          args: [kubernetes, controller, starling]
          readinessProbe:
            httpGet: {path: /readyz, port: 7403}
            initialDelaySeconds: 5
            periodSeconds: 2
          resources:
            requests: {cpu: 10m, memory: 64Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
