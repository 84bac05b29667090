# A cluster in three zones, with one member in each at first. See member/docs/deployment.md.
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
---
apiVersion: v1
kind: Service
metadata:
  name: kv
spec:
  selector: {app: kv}
  ports:
    - {name: client, port: 6379}
---
# Each zone has one StatefulSet. They are one list, so that the second and the third can repeat the anchors of the first.
apiVersion: v1
kind: List
items:
  - apiVersion: apps/v1
    kind: StatefulSet
    metadata:
      name: kv-a
    spec:
      # `replicas` is 1 by default. If it were here, a later `kubectl apply` would scale down without a drain.
      <<: &set
        serviceName: kv-peers
        # A member is not ready without a majority, so no pod may wait for the readiness of another.
        podManagementPolicy: Parallel
        # Rolling updates of three sets would stop a member in each zone at once.
        updateStrategy: {type: OnDelete}
        volumeClaimTemplates:
          - metadata:
              name: data
            spec:
              accessModes: [ReadWriteOnce]
              resources:
                requests: {storage: 10Gi}
      selector:
        matchLabels: {app: kv, zone: a}
      template:
        metadata:
          labels: {app: kv, zone: a}
        spec:
          nodeSelector: {topology.kubernetes.io/zone: zone-a}
          <<: &pod
            automountServiceAccountToken: false
            # The links of the Service `kv` would be variables that begin with KV_.
            enableServiceLinks: false
            # This is longer than KV_DRAIN_MS, 20 s for requests, and 5 s for the member.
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
                image: kv-server:1
                env:
                  - name: POD
                    valueFrom:
                      fieldRef: {fieldPath: metadata.name}
                  - name: NAMESPACE
                    valueFrom:
                      fieldRef: {fieldPath: metadata.namespace}
                  - name: RAFTRING_ZONE
                    valueFrom:
                      fieldRef: {fieldPath: "metadata.labels['zone']"}
                  - {name: RAFTRING_SECRET_FILE, value: /secret/cluster.secret}
                  - {name: PEERS, value: "kv-peers.$(NAMESPACE).svc.cluster.local:2380"}
                  - {name: KV_CLUSTER, value: kv}
                  - {name: KV_DIR, value: /data/kv}
                  - {name: KV_URL, value: "https://$(POD).$(PEERS)"}
                  - {name: KV_MEMBERS, value: "https://kv-a-0.$(PEERS),https://kv-b-0.$(PEERS),https://kv-c-0.$(PEERS)"}
                  - {name: KV_CLIENT_LISTEN, value: "0.0.0.0:6379"}
                  # In this time all nodes learn that the pod is leaving the Service.
                  - {name: KV_DRAIN_MS, value: "5000"}
                  # Only raftring-ctl reads this.
                  - {name: RAFTRING_ENDPOINTS, value: "$(KV_MEMBERS)"}
                ports:
                  - {name: peer, containerPort: 2380}
                  - {name: client, containerPort: 6379}
                # The peer port is closed while a restart replays the log. This probe allows 30 minutes for that.
                startupProbe:
                  tcpSocket: {port: peer}
                  periodSeconds: 2
                  timeoutSeconds: 2
                  failureThreshold: 900
                livenessProbe:
                  tcpSocket: {port: peer}
                  periodSeconds: 10
                  timeoutSeconds: 5
                  failureThreshold: 6
                # The kubelet lacks the secret, so it cannot ask for /readyz itself.
                readinessProbe:
                  exec:
                    command: [raftring-ctl, --endpoints, "127.0.0.1:2380", wait, --ready, --timeout, 1s]
                  periodSeconds: 3
                  timeoutSeconds: 5
                  failureThreshold: 3
                # member/docs/sizing.md has the rules. A pod cannot set its limit on file descriptors.
                resources:
                  requests: {cpu: 500m, memory: 1Gi}
                securityContext:
                  allowPrivilegeEscalation: false
                  readOnlyRootFilesystem: true
                  capabilities:
                    drop: [ALL]
                volumeMounts:
                  - {name: data, mountPath: /data}
                  - {name: secret, mountPath: /secret, readOnly: true}
            volumes:
              - name: secret
                # The mode is 0440, for the group in `fsGroup`.
                secret: {secretName: kv-secret, defaultMode: 288}
  - apiVersion: apps/v1
    kind: StatefulSet
    metadata:
      name: kv-b
    spec:
      <<: *set
      selector:
        matchLabels: {app: kv, zone: b}
      template:
        metadata:
          labels: {app: kv, zone: b}
        spec:
          nodeSelector: {topology.kubernetes.io/zone: zone-b}
          <<: *pod
  - apiVersion: apps/v1
    kind: StatefulSet
    metadata:
      name: kv-c
    spec:
      <<: *set
      selector:
        matchLabels: {app: kv, zone: c}
      template:
        metadata:
          labels: {app: kv, zone: c}
        spec:
          nodeSelector: {topology.kubernetes.io/zone: zone-c}
          <<: *pod
---
# One budget covers all zones, because two members of different zones are the majority of some shards.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kv
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: kv}
---
# Clients are not authenticated, so this policy is their only guard.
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
        # With certificates, Prometheus scrapes /metrics at this port. Put in the namespace and the label of yours.
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: monitoring}
          podSelector:
            matchLabels: {app.kubernetes.io/name: prometheus}
    # All pods of this namespace may be clients. Add those of other namespaces.
    - ports: [{port: 6379}]
      from:
        - podSelector: {}
