apiVersion: etcd-operator.cozystack.io/v1alpha2
kind: EtcdPrefixRestore
metadata:
  name: golden
spec:
  clusterRef: {name: db}
  prefix: /a/
  match: [/a/*]
  clusterID: 00000000000000ab
  allowOldEncryptionKey: true
  existingKeys: Replace
  keepWritesAfter: 4000
  dryRun: true
  source:
    allowMissingHash: true
    allowPlaintext: true
    target: {revision: 3000, cluster: ns/db}
    s3:
      endpoint: https://s3.example.com
      bucket: backups
      key: db/golden.db
      credentialsSecretRef: {name: s3}
      region: eu-1
      forcePathStyle: true
      caSecretRef: {name: s3-ca, key: ca.crt}
status:
  observedGeneration: 1
  phase: Complete
  artifact:
    uri: s3://backups/db/golden.db
    sizeBytes: 8589934592
    unpackedBytes: 9589934592
    authRevision: 7
    checksum: sha256:00
    revision: 5000
    keys: 40
    etcdVersion: 3.6.16
    clusterID: 00000000000000ab
    corruptAlarm: true
    changes: {returned: 1, changed: 2, deleted: 3, unchanged: 4, writtenMeanwhile: 5, leaseEnded: 6, terminating: 7, revisionBefore: 8,
      keys: [/a/1], leftAlone: [/a/2], revisions: 9-12, match: [/a/*]}
    verifiedAt: "2026-01-01T00:02:00Z"
    checkedAt: "2026-01-01T01:01:00Z"
    missingSince: "2026-01-01T02:01:00Z"
    sparedSince: "2026-01-02T00:00:00Z"
    deletionFailedAt: "2026-02-01T00:00:00Z"
  clusterSpec: {version: 3.6.16}
  startedAt: "2026-01-01T00:00:00Z"
  completedAt: "2026-01-01T00:01:00Z"
  conditions:
    - type: Ready
      status: "True"
      reason: Reconciled
      message: restored
      observedGeneration: 1
      lastTransitionTime: "2026-01-01T00:00:00Z"
