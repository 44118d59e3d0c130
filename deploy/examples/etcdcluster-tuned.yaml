# Five members with mTLS, one per node, with resources, a larger quota and compaction every hour.
apiVersion: etcd-operator.cozystack.io/v1alpha2
kind: EtcdCluster
metadata:
  name: example-tuned
spec:
  affinity:
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
      - labelSelector:
          matchLabels:
            etcd-operator.cozystack.io/cluster: example-tuned
        topologyKey: kubernetes.io/hostname
  clients:
  - name: app
  options:
    autoCompactionMode: periodic
    autoCompactionRetention: 1h
    quotaBackendBytes: 8589934592
  progressDeadlineSeconds: 600
  replicas: 5
  resources:
    limits:
      memory: 12Gi
    requests:
      cpu: 500m
      memory: 12Gi
  storage:
    medium: ""
    size: 20Gi
  tls:
    client:
      selfSigned: {}
  version: "3.6.18"
