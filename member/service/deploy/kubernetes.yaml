# Three members of the reference service. See docs/operations.md.
apiVersion: v1
kind: Service
metadata:
  name: kv-peers
spec:
  clusterIP: None
  # Members become ready only after they have found each other by these names.
  publishNotReadyAddresses: true
  selector: {app: kv}
  ports:
    - {name: peer, port: 2380}
    - {name: admin, port: 9090}
---
apiVersion: v1
kind: Service
metadata:
  name: kv
spec:
  selector: {app: kv}
  ports:
    - {name: client, port: 8080}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kv
spec:
  serviceName: kv-peers
  replicas: 3
  # No member is ready alone, so by default the second pod would never be created.
  podManagementPolicy: Parallel
  # Only a margin: some releases of Kubernetes ignore it with `Parallel`, and a ready pod has caught up already.
  minReadySeconds: 5
  selector:
    matchLabels: {app: kv}
  template:
    metadata:
      labels: {app: kv}
    spec:
      automountServiceAccountToken: false
      # The links of the Service `kv` would be variables that begin with KV_.
      enableServiceLinks: false
      # Longer than KV_DRAIN_MS, 20 s for requests, and 5 s for the member.
      terminationGracePeriodSeconds: 45
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: kv}
      containers:
        - name: kv
          image: raftring-service:0.4.0
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - {name: PEERS, value: "kv-peers.$(NAMESPACE).svc.cluster.local:2380"}
            - {name: KV_CLUSTER, value: kv}
            - {name: KV_DIR, value: /data/kv}
            - {name: KV_URL, value: "http://$(POD).$(PEERS)"}
            - {name: KV_MEMBERS, value: "http://kv-0.$(PEERS),http://kv-1.$(PEERS),http://kv-2.$(PEERS)"}
            - {name: KV_CLIENT_LISTEN, value: "0.0.0.0:8080"}
            - {name: KV_ADMIN_LISTEN, value: "0.0.0.0:9090"}
            # The time in which all nodes learn that this pod is leaving the Service.
            - {name: KV_DRAIN_MS, value: "5000"}
            # Leave it out until no pod runs 0.3.0: see "The history" in the service's README.
            - {name: KV_HISTORY_BYTES, value: "67108864"}
            - name: KV_ADMIN_TOKEN
              valueFrom:
                secretKeyRef: {name: kv-admin, key: token}
            - name: RAFTRING_TOKEN
              valueFrom:
                secretKeyRef: {name: kv-admin, key: ctl-token, optional: true}
          ports:
            - {name: peer, containerPort: 2380}
            - {name: client, containerPort: 8080}
            - {name: admin, containerPort: 9090}
          # /livez answers while the member starts, so there is no startup probe.
          livenessProbe:
            httpGet: {path: /livez, port: admin}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # An election is shorter than three failures.
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 3
            timeoutSeconds: 3
            failureThreshold: 3
          # A pod cannot set its limit on file descriptors. The service warns if that of the container runtime is below 9216.
          resources:
            requests: {cpu: 500m, memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kv
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: kv}
---
# Without TLS, any program that reaches the peer port can join. Clients are not authenticated.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: kv
spec:
  podSelector:
    matchLabels: {app: kv}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 2380}]
      from:
        - podSelector:
            matchLabels: {app: kv}
    # All pods of this namespace. Add those of your clients and of your monitoring.
    - ports: [{port: 8080}, {port: 9090}]
      from:
        - podSelector: {}
