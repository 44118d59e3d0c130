apiVersion: etcd-operator.cozystack.io/v1alpha2
kind: EtcdDefragPolicy
metadata:
  name: golden
spec:
  clusterSelector:
    matchLabels: {team: blue}
    matchExpressions:
      - {key: tier, operator: In, values: [prod]}
  schedule: {cron: 0 2 * * SUN, timezone: Europe/Berlin}
  timeZone: Europe/Berlin
  windowMinutes: 120
  concurrencyPolicy: Allow
  startingDeadlineSeconds: 600
  historyLimit: 3
  ttlSecondsAfterFinished: 86400
  rule:
    freeSpaceAbove: 200Mi
    quotaUsageAbove: 80%
    minReclaim: 32Mi
  suspend: true
status:
  observedGeneration: 1
  lastScheduleTime: "2026-01-04T01:00:00Z"
  lastSuccessfulTime: "2026-01-04T02:00:00Z"
  active: [{name: golden-1767488400}]
  nextScheduleTime: "2026-01-11T01:00:00Z"
  lastRun:
    scheduledAt: "2026-01-04T01:00:00Z"
    completedAt: "2026-01-04T03:00:00Z"
    defragmented: 7
    failed: [db]
    missed: [other]
  conditions:
    - type: Ready
      status: "False"
      reason: DefragFailed
      message: "not defragmented in the last window: db"
      observedGeneration: 1
      lastTransitionTime: "2026-01-01T00:00:00Z"
