# A pod with the volume and the settings of kv-a-0, for a restore or a recovery while the StatefulSets have no pods.
# See member/docs/deployment.md.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-kv-a-0
  # The claims of the StatefulSets have the same labels.
  labels: {app: kv, zone: a}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 10Gi}
---
apiVersion: v1
kind: Pod
metadata:
  name: kv-maintenance
spec:
  # A new volume must be in the zone of kv-a-0.
  nodeSelector: {topology.kubernetes.io/zone: zone-a}
  automountServiceAccountToken: false
  enableServiceLinks: false
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    runAsUser: 10001
    runAsGroup: 10001
    fsGroup: 10001
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: kv
      image: kv-server:1
      command: [sleep, infinity]
      env:
        - name: NAMESPACE
          valueFrom:
            fieldRef: {fieldPath: metadata.namespace}
        - {name: PEERS, value: "kv-peers.$(NAMESPACE).svc.cluster.local:2380"}
        - {name: KV_CLUSTER, value: kv}
        - {name: KV_DIR, value: /data/kv}
        - {name: KV_URL, value: "https://kv-a-0.$(PEERS)"}
        - {name: KV_MEMBERS, value: "https://kv-a-0.$(PEERS),https://kv-b-0.$(PEERS),https://kv-c-0.$(PEERS)"}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
      volumeMounts:
        - {name: data, mountPath: /data}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-kv-a-0}
