# What the schemas cannot say about the generated edits. In patterns, `*` stands for any text.
# The run of all fields fails if a pattern under `refused`, `intended` or `ignored` matches nothing.

# The documents that edits start from. The seed selects one for each field. The Secrets `a` and `b` exist.
starts:
  plain:
    EtcdCluster: {version: 3.6.18, replicas: 3}
    EtcdSnapshotSchedule: &continuous
      clusterRef: {name: db}
      # No snapshot or defragmentation should be due during a test.
      schedule: &rarely 0 0 29 2 *
      destination: {gcs: {bucket: a}}
      continuous: {}
    EtcdDefragPolicy: &policy {clusterRef: {name: db}, schedule: *rarely}
  single:
    EtcdCluster: {version: 3.6.18, replicas: 1}
    EtcdSnapshotSchedule: &periodic {clusterRef: {name: db}, schedule: *rarely, destination: {pvc: {claimName: a}}}
    EtcdDefragPolicy: *policy
  memory:
    EtcdCluster: {version: 3.6.18, replicas: 3, storage: {medium: Memory, size: 1Gi}}
    EtcdSnapshotSchedule: *periodic
    EtcdDefragPolicy: *policy
  secured:
    EtcdCluster:
      version: 3.6.18
      replicas: 3
      tls: {client: {selfSigned: {}}, peer: {selfSigned: {}}}
      auth: {enabled: true, rootCredentialsSecretRef: {name: a}}
    EtcdSnapshotSchedule: *continuous
    EtcdDefragPolicy: *policy

# The fields whose effect depends on the start.
fromEveryStart: [EtcdCluster.storage.size, EtcdCluster.additionalMetadata.labels, EtcdCluster.replicas]

# Values instead of the generated ones, by the end of a field's name. The first is used where another field needs this one.
values:
  .version: [3.6.12, 9.9.9, 3.5.37, 3.7.5]
  .replicas: [5, 2, 1, 3]
  .storage.size: [8Gi, 2Gi, 1Mi]
  .storage: [{medium: "", size: 2Gi}, {medium: Memory, size: 2Gi}]
  .limits: &amounts [{memory: 2Gi}, {memory: 3Gi}, {cpu: 1}]
  .requests: *amounts
  .autoCompactionRetention: [1h, "0", 9999999999h]
  .watchProgressNotifyInterval: [5s, 10m]
  .heartbeatIntervalMs: [1, 200]
  .electionTimeoutMs: [500, 50000]
  .quotaBackendBytes: [100000000, 0]
  .minReadySeconds: [30, 0]
  .pendingTimeoutSeconds: [1800, 600]
  .signMethod: [RS256]
  .cipherSuites: [[TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256], []]
  .cipherSuites[]: [TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256]
  .imageRepository: [mirror/etcd, mirrored/etcd]
  .imageTagSuffix: [-fips, ""]
  .passwordSecretRef.name: &secrets [a, b, missing]
  .serverSecretRef.name: *secrets
  .operatorClientSecretRef.name: *secrets
  .peer.secretRef.name: *secrets
  IssuerRef.kind: &issuers [Issuer, ClusterIssuer]
  .issuerRef.kind: *issuers
  .ipFamilies[]: [IPv4]
  .clientService: [{type: LoadBalancer, allowUnauthenticated: true}]
  .loadBalancerClass: [a]
  .loadBalancerSourceRanges[]: [192.0.2.0/24, 10.0.0.0/8]
  .ipAddresses[]: [192.0.2.1, "2001:db8::1"]
  .permissions[]: [{access: read, key: a}]
  .rangeEnd: [b, c]
  .users[].roles[]: [root, missing]
  .recipients: [[age1a], [age1a, age1b]]
  .recipients[]: [age1a, age1b]
  .continuous: [{intervalSeconds: 10}]
  .destination.pvc: [{claimName: b}]
  EtcdDefragPolicy.clusterRef: [{name: missing}]
  .encryption: [{recipients: [age1a], secretRef: {name: a}}]
  .source.s3: [{bucket: a, key: a, endpoint: a, credentialsSecretRef: {name: a}}]
  .source.gcs: [{bucket: a, key: a}]
  .source.azure: [{account: a, container: a, key: a}]
  .source.pvc: [{claimName: a, subPath: a}]
  .clusterRef.name: [db, missing]
  EtcdSnapshotSchedule.schedule: [0 12 29 2 *, 0 0 32 1 *]
  EtcdDefragPolicy.schedule: [{cron: 0 12 29 2 *}, 0 12 29 2 *, 0 0 32 1 *]
  .maintenanceWindow.schedule: ["* * * * *", 0 12 29 2 *, 0 0 32 1 *]
  .cron: [0 12 29 2 *, 0 0 32 1 *]
  .timeZone: &zones [Europe/Berlin, missing]
  .timezone: *zones
  .quotaUsageAbove: [50%, 80%]
  .rule: [{quotaUsageAbove: 50%}, {all: true}]
  # Kubernetes' own enums are strings in the schema.
  .matchExpressions[]: [{key: a, operator: NotIn, values: [a]}]
  .matchFields[]: [{key: metadata.name, operator: NotIn, values: [a]}]
  .operator: [NotIn, In]
  .tolerations[]: [{operator: Exists, key: a, effect: NoExecute}]
  .tolerations[].operator: [Exists, Equal]
  .effect: [NoSchedule, NoExecute]
  .whenUnsatisfiable: [ScheduleAnyway, DoNotSchedule]
  .topologyKey: [kubernetes.io/hostname, a]
  .nodeAffinityPolicy: &honor [Honor, Ignore]
  .nodeTaintsPolicy: *honor
  .fsGroupChangePolicy: [Always, OnRootMismatch]
  Profile.type: [RuntimeDefault, Unconfined]

# The fields of which the CRDs refuse every edit.
immutable:
  - EtcdCluster.bootstrap*
  # No start has it, and it cannot be added.
  - EtcdCluster.options.jwt*
  - EtcdSnapshotSchedule.clusterRef*

# The values that the operator refuses, by the reason of Ready. `start` is the step back to the first spec.
refused:
  ClientSecretIncomplete: ["EtcdCluster.clients*"]
  CertificatesUnusable: ["EtcdCluster.tls.*.name=missing"]
  InvalidSpec: ["*.imageRepository=mirrored/etcd", "*.version=9.9.9", "*.autoCompactionRetention=9999999999h", "*.storage.size=1Mi"]
  StorageChangeRefused: ["*.storage.size=1Mi"]
  UserPasswordUnusable: ["*.passwordSecretRef.name=missing"]
  UserRoleUnknown: ["*.users[].roles[]=*"]
  VersionStepRefused: ["*.version=3.5.37", "*.version=start"]

# The differences that an edit may leave, and where the manual says so. `+` is a line of the edited cluster, and `-` one of
# the new cluster.
intended:
  - edits: ["*"]
    lines:
      - "+Pod MEMBER *.podAntiAffinity.preferred*.matchExpressions[].key=app.kubernetes.io/component"
      - "+Pod MEMBER *.podAntiAffinity.preferred*.matchExpressions[].operator=In"
      - "+Pod MEMBER *.podAntiAffinity.preferred*.matchExpressions[].values[]=MEMBER"
      - "+Pod MEMBER *.podAntiAffinity.preferred*.matchExpressions[].values[]=db-*"
      - "+Pod MEMBER *.podAntiAffinity.preferred*.topologyKey=topology.kubernetes.io/zone"
    page: docs/concepts.md
    says: A successor prefers a node and a zone that no remaining member uses
  - edits: [EtcdCluster.topologySpreadConstraints*, EtcdCluster.affinity.podAntiAffinity*]
    lines:
      - "+Pod MEMBER *.podAntiAffinity.preferred*.matchLabels.etcd-operator.cozystack.io/cluster=db"
      - "+Pod MEMBER *.podAntiAffinity.preferred*.topologyKey=kubernetes.io/hostname"
      - "+Pod MEMBER *.podAntiAffinity.preferred*.topologyKey=a"
      - "+Pod MEMBER *.podAntiAffinity.preferred*.weight=100"
    page: docs/concepts.md
    says: it does the same for each `topologyKey` of your spread constraints and preferred anti-affinity
  - edits: [EtcdCluster.storage*, "*.maxWals=*"]
    lines: ["*uotaB*", "*--quota-backend-bytes=*"]
    page: docs/space.md
    says: a derived quota rises once a database exceeds 80% of it
  # `outcome.rs` checks the count that the members then run with.
  - edits: [EtcdCluster.storage*, "*.maxRequestBytes=*", "*.maxWals=*", "*.quotaBackendBytes=*"]
    lines: ["*napshotCount=*", "*--snapshot-count=*"]
    page: docs/space.md
    says: never rises above `derivedSnapshotCount`
  - edits: [EtcdCluster.storage.whenDeleted=*]
    lines: ["+*.annotations.argocd.argoproj.io/*"]
    page: docs/maintenance.md
    says: annotations stop Argo CD from pruning them, even after a change back
  - edits: [EtcdCluster.options.*, EtcdCluster.image*]
    lines: ["*=TLS1.2", "*=map", "*.imageTagSuffix=", "*=periodic", "*.autoCompactionRetention=0", "*=basic", "*.verifyPeersByName=false", "*san-verification=false", "*nterval=10m"]
    page: docs/maintenance.md
    says: naming a default restarts nothing
  - edits: [EtcdCluster.auth.users*, EtcdCluster.auth.roles*]
    lines: ["+etcd.user *", "+etcd.role *", "+*.conditions[UsersReady].*"]
    page: docs/auth.md
    says: remove both lists, without `prune` | deletes nothing
  - edits: [EtcdCluster.tls*]
    lines: ["+Secret db-*-ca *", "+Secret db-*-signed *", "+Secret db-*-tls *", "+Secret db-*-copy-a *", "+Secret db-server-crl *"]
    page: docs/tls.md
    says: Keep the Secrets and their copies until the last pass is over. Then you can delete them
  - edits: [EtcdCluster.tls*]
    lines: ["+Certificate db-server *", "+Certificate db-operator-client *", "+Certificate db-peer *"]
    page: docs/tls.md
    says: Delete leftover cert-manager Certificates yourself
  - edits: [EtcdCluster.tls*]
    lines: ["+*.mtlsRemoval=Acknowledged"]
    page: docs/tls.md
    says: Members keep mTLS (`MutualTlsRemoved`) until this annotation gets a new value

# The lines that are never compared.
ignored:
  # Identities and times.
  - "*.uid=*"
  - "* .metadata.resourceVersion=*"
  - "* .metadata.generation=*"
  - "* .metadata.creationTimestamp=*"
  - "*.env[AGENT_TASK].value.*.origin.created_at=*"
  - "*.observedGeneration=*"
  - "*.lastTransitionTime=*"
  - "*.message=*"
  - "EtcdMember * .status.memberID=*"
  - "EtcdMember * .status.p*UID=*"
  - "EtcdCluster * .status.dbSize*"
  - "EtcdCluster * .status.certificates.*"
  - "EtcdCluster * .status.clientCAs*"
  - "EtcdCluster * .status.clientCertificates*"
  # What Kubernetes assigns.
  - "EtcdMember * .status.nodeName=*"
  - "Pod * .spec.nodeName=*"
  # No recorder runs here. So a schedule takes its first snapshot after a minute, and later fails. Only some runs last that long.
  - "EtcdSnapshot db-2*"
  - "EtcdSnapshotSchedule * .status.lastScheduleTime=*"
  - "EtcdSnapshotSchedule * .status.continuous.*"
  - "EtcdSnapshotSchedule *.reason=RecorderStarting"
  - "EtcdSnapshotSchedule *.reason=BackupLagging"
  - "EtcdCluster * .status.conditions[BackupsFailing].*"
  # A digest of what is compared anyway, and of which copy of a certificate is in turn.
  - "*cozystack.io/member-spec=*"
  - "*cozystack.io/certificates=*"
  # The same as absent.
  - "EtcdCluster * .status.brokenMembers=0"
  - "Service * .spec.ipFamilyPolicy=SingleStack"
  # How a member has joined, and how often it has changed since.
  - "EtcdMember * .spec.bootstrap=*"
  - "EtcdMember * .spec.initialCluster=*"
  - "*cozystack.io/initial-cluster*"
  - "*cozystack.io/*-generation=*"
  - "*cozystack.io/certificate-versions=*"
  - "*cozystack.io/crl-version=*"
  - "*cozystack.io/records=*"
  - "Pod * .spec.initContainers[publish-ip]*"
  - "Pod * .spec.initContainers[wait-to-join]*"
  - "Pod * .spec.*[join].*"
  - "Pod * .spec.containers[etcd].startupProbe.initialDelaySeconds=2"
  - "Pod HELPER *[AGENT_TASK].value.*.etcd.endpoints[]=*"

# The same for what only a real Kubernetes assigns. Only a sample runs there, so a pattern may match nothing.
ignoredOnTestbed:
  - "* .metadata.managedFields*"
  - "PersistentVolumeClaim * .spec.volumeName=*"
  - "PersistentVolumeClaim *volume.kubernetes.io/selected-node=*"
  - "PersistentVolumeClaim *.kubernetes.io/storage-provisioner=*"
  - "Pod * .metadata.labels.topology.kubernetes.io/*"
  - "Service * .spec.clusterIP*=10.*"
