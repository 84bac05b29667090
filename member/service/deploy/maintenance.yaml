# A pod with the volume and the settings of kv-0, for a restore or a recovery while the StatefulSet has no pods.
# See docs/operations.md.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-kv-0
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
      image: raftring-service:0.4.0
      command: [sleep, infinity]
      env:
        - name: NAMESPACE
          valueFrom:
            fieldRef: {fieldPath: metadata.namespace}
        - {name: PEERS, value: "kv-peers.$(NAMESPACE).svc.cluster.local:2380"}
        - {name: KV_CLUSTER, value: kv}
        - {name: KV_DIR, value: /data/kv}
        - {name: KV_URL, value: "http://kv-0.$(PEERS)"}
        - {name: KV_MEMBERS, value: "http://kv-0.$(PEERS),http://kv-1.$(PEERS),http://kv-2.$(PEERS)"}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
      volumeMounts:
        - {name: data, mountPath: /data}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-kv-0}
