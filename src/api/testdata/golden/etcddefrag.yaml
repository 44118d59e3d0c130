apiVersion: etcd-operator.cozystack.io/v1alpha2
kind: EtcdDefrag
metadata:
  name: golden
spec:
  clusterRef: {name: db}
  rule:
    freeSpaceAbove: 200Mi
    quotaUsageAbove: 80%
    minReclaim: 32Mi
  ttlSecondsAfterFinished: 3600
status:
  observedGeneration: 1
  phase: Complete
  startedAt: "2026-01-01T00:00:00Z"
  completedAt: "2026-01-01T00:01:00Z"
  defragmented: 1
  members:
    - name: db-x7k2p
      role: leader
      outcome: Defragmented
      reason: FreeSpace
      dbSizeBefore: 8589934592
      dbSizeAfter: 4294967296
      reclaimedBytes: 4294967296
      finishedAt: "2026-01-01T00:01:00Z"
  conditions:
    - type: Ready
      status: "True"
      reason: Reconciled
      message: every member was looked at
      observedGeneration: 1
      lastTransitionTime: "2026-01-01T00:00:00Z"
