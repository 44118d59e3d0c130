apiVersion: etcd-operator.cozystack.io/v1alpha2
kind: EtcdCluster
metadata:
  name: golden
spec:
  replicas: 5
  version: 3.6.16
  storage:
    size: 10Gi
    medium: ""
    storageClassName: fast
    whenDeleted: Retain
  progressDeadlineSeconds: 300
  tls:
    client:
      serverSecretRef: {name: server}
      operatorClientSecretRef: {name: operator}
    peer:
      secretRef: {name: peer}
  auth:
    enabled: true
    rootCredentialsSecretRef: {name: root}
    users: [{name: app, passwordSecretRef: {name: app}, roles: [app]}]
    roles: [{name: app, permissions: [{key: a, rangeEnd: b, access: readwrite}]}]
    prune: true
    allowPlaintext: true
  clients: [{name: app, httpGateway: true, commonName: false, additionalMetadata: {labels: {team: a}, annotations: {example.com/copy-to: shop}}}]
  clientService:
    type: LoadBalancer
    allowUnauthenticated: true
    annotations: {example.com/internal: "true"}
    loadBalancerClass: example.com/lb
    loadBalancerSourceRanges: [10.0.0.0/8]
    trafficDistribution: PreferClose
    ipFamilyPolicy: PreferDualStack
    ipFamilies: [IPv6, IPv4]
  restoreInPlace:
    clusterID: 00000000000000aa
    source:
      s3: {endpoint: "https://s3.example.com", bucket: backups, key: db/2.db, credentialsSecretRef: {name: s3}, region: eu-1, forcePathStyle: true, caSecretRef: {name: s3-ca, key: ca.crt}}
      allowMissingHash: true
      allowPlaintext: true
    snapshotBefore:
      destination:
        s3: {endpoint: "https://s3.example.com", bucket: backups, key: db, credentialsSecretRef: {name: s3}, region: eu-1, forcePathStyle: true, caSecretRef: {name: s3-ca, key: ca.crt}}
    stopFirst: true
  bootstrap:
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
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 1Gi}
    claims: [{name: gpu, request: one}]
  additionalMetadata:
    labels: {team: a}
    annotations: {example.com/note: b}
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms:
          - matchExpressions: [{key: disk, operator: In, values: [ssd]}]
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector: {matchLabels: {etcd-operator.cozystack.io/cluster: golden}}
  topologySpreadConstraints:
    - maxSkew: 1
      topologyKey: topology.kubernetes.io/zone
      whenUnsatisfiable: DoNotSchedule
      minDomains: 3
      matchLabelKeys: [a]
      labelSelector: {matchExpressions: [{key: a, operator: Exists}]}
  options:
    quotaBackendBytes: 8589934592
    autoCompactionMode: periodic
    autoCompactionRetention: 1h30m
    snapshotCount: 10000
    heartbeatIntervalMs: 100
    electionTimeoutMs: 1000
    maxRequestBytes: 1572864
    maxTxnOps: 128
    maxSnapshots: 5
    maxWals: 5
    watchProgressNotifyInterval: 5s
    verifyPeersByName: true
    tlsMinVersion: TLS1.2
    cipherSuites: [TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256]
    backendBboltFreelistType: array
    jwt: {secretRef: {name: tokens}, signMethod: RS256, ttlSeconds: 600}
    logLevel: info
    metrics: extensive
  imageRepository: registry.example.com/etcd
  imageTagSuffix: -fips
  imagePullSecrets: [{name: registry}]
  priorityClassName: tenant-critical
  tolerations:
    - {key: etcd, operator: Equal, value: only, effect: NoExecute, tolerationSeconds: 30}
  nodeSelector: {disk: nvme}
  podSecurityContext: {runAsUser: 1000600000, fsGroup: 1000600000}
  deletionProtection: true
  helperPods:
    resources: {limits: {memory: 256Mi}}
    nodeSelector: {pool: backup}
    proxy: {httpsProxy: "http://proxy:3128", httpProxy: "http://proxy:3128", noProxy: .svc}
  evacuation: {afterSeconds: 600}
  autoLeaderTransfer: false
  updateStrategy:
    type: OnDelete
    minReadySeconds: 30
    pendingTimeoutSeconds: 1800
    maintenanceWindow: {schedule: "0 3 * * 6", timeZone: Europe/Berlin, durationMinutes: 120}
    snapshotBefore:
      destination:
        s3:
          endpoint: https://s3.example.com
          bucket: backups
          key: db
          credentialsSecretRef: {name: s3}
          region: eu-1
          forcePathStyle: true
          caSecretRef: {name: s3-ca, key: ca.crt}
status:
  observedGeneration: 1
  readyMembers: 5
  selector: etcd-operator.cozystack.io/cluster=golden
  brokenMembers: 1
  clusterID: 00000000000000ab
  clusterToken: ns-golden-1
  volumeReplacement: {sizeBytes: 10737418240, storageClassName: fast, smaller: true}
  authEnabled: true
  mtlsRemoval: Acknowledged
  mtlsAcknowledgement: "2026-01-01"
  revokedPods: [5d7e]
  clients: [orders]
  passwordOnlyClients: [orders]
  clientCertificates: [{client: orders, serial: 0a1b, until: "2026-04-01T00:00:00Z", revokedAt: "2026-01-02T00:00:00Z"}]
  voterMove: {member: example-a1b2c, podUID: 5d7e, freeNodes: [n2], triedNodes: [n1], revision: 9c1e, failures: 1, retryAfter: "2026-01-02T00:00:00Z"}
  upgradeWaitsSince: "2026-01-01T00:00:00Z"
  observed: &observed
    replicas: 5
    version: 3.6.16
    storage: {size: 10Gi, medium: "", storageClassName: fast, whenDeleted: Delete}
    resources:
      requests: {cpu: 100m, memory: 128Mi}
    affinity:
      podAffinity:
        preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 1
            podAffinityTerm: {topologyKey: kubernetes.io/hostname}
    topologySpreadConstraints:
      - {maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: ScheduleAnyway}
    additionalMetadata:
      labels: {team: a}
      annotations: {example.com/note: b}
    options: {quotaBackendBytes: 8589934592, autoCompactionMode: revision, autoCompactionRetention: "1000", snapshotCount: 1, heartbeatIntervalMs: 100, electionTimeoutMs: 1000, maxRequestBytes: 1572864, maxTxnOps: 128, maxSnapshots: 5, maxWals: 5, logLevel: info, metrics: basic, watchProgressNotifyInterval: 5s, verifyPeersByName: true, tlsMinVersion: TLS1.2, cipherSuites: [TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256], backendBboltFreelistType: array, jwt: {secretRef: {name: tokens}, signMethod: RS256, ttlSeconds: 600}}
    imageRepository: registry.example.com/etcd
    imageTagSuffix: -fips
    imagePullSecrets: [{name: registry}]
    priorityClassName: tenant-critical
    tolerations:
      - {key: etcd, operator: Equal, value: only, effect: NoExecute, tolerationSeconds: 30}
    nodeSelector: {disk: nvme}
    podSecurityContext: {runAsUser: 1000600000, fsGroup: 1000600000}
    tls: {clientServerSecretRef: {name: golden-server-copy-a}, clientMTLS: true, peerSecretRef: {name: golden-peer-copy-a}, peerAutoTLS: true, clientAlsoPlain: true, peerStage: ListensTLS, defaultPeer: ByName}
  tlsPass:
    from: {clientServerSecretRef: {name: golden-server-copy-a}, clientMTLS: true, peerSecretRef: {name: golden-peer-copy-a}, peerAutoTLS: true, clientAlsoPlain: true, peerStage: ListensPlain, defaultPeer: ByAddress}
    since: "2026-01-01T00:00:00Z"
  derivedQuotaBytes: 213909504
  derivedSnapshotCount: 170
  lastGood:
    spec: *observed
    brokenLinks: [{from: example-b9d4q, to: example-x7k2p}]
    retry: {generation: 7, attempts: 2, after: "2026-01-01T00:20:00Z", crashed: false, awaits: TrialPod, nodeWaitSeconds: 95}
    rollback: &rollback {generation: 7, revision: e0fbbb11fcaa8890, keepsMetadata: true, restartedAt: "2026-01-01T00:00:00Z", member: example-x7k2p, message: etcd ran out of memory}
    resumed: *rollback
  brokenLinks: [{from: example-x7k2p, to: example-b9d4q}]
  recoveredAt: "2026-01-01T00:00:00Z"
  drift: Rolled
  leader: example-x7k2p
  runningVersion: 3.6.16
  problem: RolledBack
  dbSizeBytes: 25600
  recovery:
    request: example-x7k2p force
    survivor: example-x7k2p
    phase: Recovered
    term: 7
    index: 5000
    others: [example-a1b2c]
    leftBehind: [example-a1b2c]
    revisionNotRaised: image etcd-operator:1 cannot be pulled
    damagedWal: true
    begun: "2026-01-01T00:00:00Z"
    ended: "2026-01-01T00:01:00Z"
  restoreInPlace:
    clusterID: 00000000000000aa
    sourceHash: d14dce45312474ca
    member: example-x7k2p
    phase: Restored
    since: "2026-01-01T00:01:00Z"
    revision: 1767225600000000
    snapshot: example-x7k2p-before-restore
    replaced: [example-a1b2c]
    replacedAt: "2026-01-01T00:00:00Z"
    requestedAt: "2025-12-31T23:59:00Z"
    restored: db/2.db
  refusedRecovery:
    request: example-a1b2c
    why: "recover-from: the data of example-a1b2c is lost; name another voter"
  restoreRequest: {id: "5f1c0e7a", seenAt: "2026-01-01T00:10:00Z", blockedSince: "2026-01-01T00:00:00Z", expired: it was blocked}
  recoveryRequest: {id: example-a1b2c, seenAt: "2026-01-01T00:10:00Z", blockedSince: "2026-01-01T00:00:00Z", expired: it was blocked}
  authPending: true
  certificates: {clientExpires: "2026-04-01T00:00:00Z", peerExpires: "2026-04-01T00:00:00Z"}
  clientCAs: [{fingerprint: 0f3a, subject: CN=old, former: true, until: "2026-04-01T00:00:00Z"}]
  rejectedCertificates: [{port: peer, fingerprint: 9c1e, member: example-a1b2c, refusedByPeers: true, retryAt: "2026-01-02T00:00:00Z"}]
  tlsRepair: {ports: [peer], outage: true, pods: [{name: example-a1b2c, uid: 5d7e, ready: true, restarts: 1}]}
  progressDeadline: "2026-01-01T00:00:00Z"
  conditions:
    - type: Available
      status: "True"
      reason: QuorumHealthy
      message: 5 of 5 voters serve
      observedGeneration: 1
      lastTransitionTime: "2026-01-01T00:00:00Z"
