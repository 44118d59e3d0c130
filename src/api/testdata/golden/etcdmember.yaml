apiVersion: etcd-operator.cozystack.io/v1alpha2
kind: EtcdMember
metadata:
  name: golden-x7k2p
spec:
  clusterName: golden
  version: 3.6.16
  storage: {size: 10Gi, medium: "", storageClassName: "", whenDeleted: Delete}
  resources:
    requests: {cpu: 100m, memory: 128Mi}
  additionalMetadata:
    labels: {team: a}
    annotations: {example.com/note: b}
  affinity:
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          namespaces: [a]
  topologySpreadConstraints:
    - {maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: DoNotSchedule}
  options: {quotaBackendBytes: 8589934592, autoCompactionMode: revision, autoCompactionRetention: "1000", snapshotCount: 1, heartbeatIntervalMs: 100, electionTimeoutMs: 1000, maxRequestBytes: 1572864, maxTxnOps: 128, maxSnapshots: 5, maxWals: 5, logLevel: info, metrics: basic, watchProgressNotifyInterval: 5s, verifyPeersByName: true, tlsMinVersion: TLS1.2, cipherSuites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256], backendBboltFreelistType: array, jwt: {secretRef: {name: tokens}, signMethod: RS256, ttlSeconds: 600}}
  imageRepository: registry.example.com/etcd
  imageTagSuffix: -fips
  imagePullSecrets: [{name: registry}]
  priorityClassName: tenant-critical
  tolerations:
    - {key: etcd, operator: Equal, value: only, effect: NoExecute, tolerationSeconds: 30}
  nodeSelector: {disk: nvme}
  podSecurityContext: {runAsUser: 1000600000, fsGroup: 1000600000}
  bootstrap: true
  initialCluster: golden-x7k2p=http://golden-x7k2p.golden.ns.svc:2380
  clusterToken: ns-golden-1
  replicas: 1
  dormant: true
  tls:
    clientServerSecretRef: {name: server}
    clientMTLS: true
    peerSecretRef: {name: peer}
    peerAutoTLS: true
    clientAlsoPlain: true
    peerStage: Unverified
    defaultPeer: ByName
  restore:
    source:
      s3:
        endpoint: https://s3.example.com
        bucket: backups
        key: db/1.db
        credentialsSecretRef: {name: s3}
        region: eu-1
        forcePathStyle: true
        caSecretRef: {name: s3-ca, key: ca.crt}
      allowMissingHash: true
      allowPlaintext: true
status:
  observedGeneration: 1
  memberID: fffffffffffffffe
  podName: golden-x7k2p
  podUID: 6a8f0f3e-0000-4000-8000-000000000001
  nodeName: node1
  isVoter: true
  replicas: 1
  selector: etcd-operator.cozystack.io/cluster=golden,app.kubernetes.io/component=golden-x7k2p
  pvcName: data-golden-x7k2p
  pvcUID: 6a8f0f3e-0000-4000-8000-000000000002
  dataDir: default.etcd
  version: 3.6.16
  conditions:
    - type: Ready
      status: "True"
      reason: MemberServing
      message: a voter that answers linearizable reads
      observedGeneration: 1
      lastTransitionTime: "2026-01-01T00:00:00Z"
