apiVersion: etcd-operator.cozystack.io/v1alpha2
kind: EtcdSnapshotSchedule
metadata:
  name: golden
spec:
  clusterRef: {name: db}
  schedule: 0 3 * * *
  timeZone: Europe/Berlin
  suspend: true
  destination:
    s3:
      endpoint: https://s3.example.com
      bucket: backups
      key: db
      credentialsSecretRef: {name: s3}
      region: eu-1
      forcePathStyle: true
      caSecretRef: {name: s3-ca, key: ca.crt}
    compression: Zstd
    encryption: {recipients: [age1abc], secretRef: {name: age}}
  continuous:
    intervalSeconds: 1
  retention:
    keepLast: 3
    keepDays: 14
  verify:
    intervalHours: 24
status:
  observedGeneration: 1
  lastScheduleTime: "2026-01-01T02:00:00Z"
  nextScheduleTime: "2026-01-02T02:00:00Z"
  lastSuccess:
    name: golden-20260101-0200
    storedAt: "2026-01-01T02:00:09Z"
    uri: s3://backups/db/golden-20260101-0200.db
    sizeBytes: 8589934592
  spared: {count: 2, until: "2026-01-14T00:00:00Z"}
  lastVerified:
    name: golden-20251231-0200
    startedAt: "2025-12-31T02:00:10Z"
    finishedAt: "2025-12-31T02:04:00Z"
    message: etcd started on its data and served a read
  failedVerification:
    name: golden-20260101-0200
    startedAt: "2026-01-01T02:00:10Z"
    finishedAt: "2026-01-01T02:01:00Z"
    message: it is empty
  continuous:
    lagSeconds: 4
    observedAt: "2026-01-01T03:00:04Z"
    windows:
      - {clusterID: 00000000000000ab, from: "2026-01-01T02:00:09Z", to: "2026-01-01T03:00:00Z", fromRevision: 5000, toRevision: 9000}
  conditions:
    - type: Ready
      status: "True"
      reason: ScheduleActive
      message: snapshots are taken as the schedule says
      observedGeneration: 1
      lastTransitionTime: "2026-01-01T00:00:00Z"
