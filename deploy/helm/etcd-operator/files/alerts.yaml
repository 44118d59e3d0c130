# Alerts on etcd clusters and their operator, as a Prometheus rules file. Each is explained in docs/alerts.md.
# The chart replaces that path in each runbook_url with the address of the page.
#
# The operator's metrics are aggregated by cluster, so that an alert keeps firing when another replica takes over.
groups:
  - name: etcd-clusters
    rules:
      - alert: EtcdQuorumLost
        expr: |
          max by (namespace, etcd_cluster) (
            etcd_operator_cluster_condition{condition="Available", reason=~"QuorumLost|ClusterUnreachable|AllMembersLost"} == 0
          )
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: etcd {{ $labels.namespace }}/{{ $labels.etcd_cluster }} has lost quorum and rejects writes
          cause: >-
            {{ with printf "etcd_operator_cluster_problem{namespace='%s', etcd_cluster='%s'}" $labels.namespace $labels.etcd_cluster | query }}{{ . | first | label "reason" }}{{ end }}
          runbook_url: docs/alerts.md#etcdquorumlost

      - alert: EtcdDatabaseFull
        expr: |
          max by (namespace, etcd_cluster) (
            etcd_operator_cluster_condition{condition="Available", reason="NoSpaceAlarm"} == 0
          )
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: etcd {{ $labels.namespace }}/{{ $labels.etcd_cluster }} rejects writes, because a database has reached its quota (NOSPACE alarm)
          runbook_url: docs/alerts.md#etcddatabasefull

      - alert: EtcdNoVoterToSpare
        expr: |
          max by (namespace, etcd_cluster) (etcd_operator_cluster_quorum_margin) == 0
          and on (namespace, etcd_cluster)
          sum by (namespace, etcd_cluster) (etcd_operator_cluster_members{role="voter"}) > 2
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: etcd {{ $labels.namespace }}/{{ $labels.etcd_cluster }} will lose quorum if one more voter fails
          cause: >-
            {{ with printf "etcd_operator_cluster_problem{namespace='%s', etcd_cluster='%s'}" $labels.namespace $labels.etcd_cluster | query }}{{ . | first | label "reason" }}{{ end }}
          runbook_url: docs/alerts.md#etcdnovotertospare

      - alert: EtcdClusterNeedsAttention
        expr: |
          max by (namespace, etcd_cluster) (etcd_operator_cluster_condition{condition="Degraded"}) != 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: etcd {{ $labels.namespace }}/{{ $labels.etcd_cluster }} has been Degraded for 15 minutes
          reason: >-
            {{ with printf "etcd_operator_cluster_condition{condition='Degraded', namespace='%s', etcd_cluster='%s'} != 0" $labels.namespace $labels.etcd_cluster | query }}{{ . | first | label "reason" }}{{ end }}
          cause: >-
            {{ with printf "etcd_operator_cluster_problem{namespace='%s', etcd_cluster='%s'}" $labels.namespace $labels.etcd_cluster | query }}{{ . | first | label "reason" }}{{ end }}
          runbook_url: docs/alerts.md#etcdclusterneedsattention

      - alert: EtcdChangeStuck
        expr: |
          count by (namespace, etcd_cluster) (
            etcd_operator_cluster_condition{condition="Progressing", reason=~"DeadlineExceeded|BootstrapFailed"}
          ) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A change of etcd {{ $labels.namespace }}/{{ $labels.etcd_cluster }} has not finished within progressDeadlineSeconds
          cause: >-
            {{ with printf "etcd_operator_cluster_problem{namespace='%s', etcd_cluster='%s'}" $labels.namespace $labels.etcd_cluster | query }}{{ . | first | label "reason" }}{{ end }}
          runbook_url: docs/alerts.md#etcdchangestuck

      # Each retry replaces the reason RolledBack, for about pendingTimeoutSeconds at most. The end of the rollout resolves the alert.
      - alert: EtcdRolloutFailing
        expr: |
          count by (namespace, etcd_cluster) (
            count_over_time(etcd_operator_cluster_condition{condition="Progressing", reason="RolledBack"}[30m])
          )
          and on (namespace, etcd_cluster)
          (
            etcd_operator_cluster_condition{condition="Progressing", reason=~"RolledBack|DeadlineExceeded"}
            or etcd_operator_cluster_condition{condition="Progressing"} == 1
          )
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: A member of etcd {{ $labels.namespace }}/{{ $labels.etcd_cluster }} was rolled back, and the rollout has not finished
          runbook_url: docs/alerts.md#etcdrolloutfailing

      # A change that is under way, waits by design or has an alert of its own is left out.
      - alert: EtcdEditNotApplied
        expr: |
          max by (namespace, etcd_cluster) (etcd_operator_cluster_edit_pending) == 1
          unless on (namespace, etcd_cluster)
          (
            etcd_operator_cluster_condition{condition="Progressing", reason=~"OutsideMaintenanceWindow|AwaitingClients|Paused|RolledBack|DeadlineExceeded|BootstrapFailed"}
            or etcd_operator_cluster_condition{condition="Progressing"} == 1
          )
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: An edit of etcd {{ $labels.namespace }}/{{ $labels.etcd_cluster }} has not reached its members
          cause: >-
            {{ with printf "etcd_operator_cluster_problem{namespace='%s', etcd_cluster='%s'}" $labels.namespace $labels.etcd_cluster | query }}{{ . | first | label "reason" }}{{ end }}
          runbook_url: docs/alerts.md#etcdeditnotapplied

      - alert: EtcdLearnerStuck
        expr: |
          time() - max by (namespace, etcd_cluster) (
            etcd_operator_cluster_waiting_since_timestamp_seconds{reason="MemberJoining"}
          ) > 1800
        labels:
          severity: warning
        annotations:
          summary: A learner of etcd {{ $labels.namespace }}/{{ $labels.etcd_cluster }} has not been promoted to voter for {{ $value | humanizeDuration }}
          runbook_url: docs/alerts.md#etcdlearnerstuck

      # The attempts of one snapshot take a quarter of an hour. The other alerts on backups are more precise.
      - alert: EtcdBackupFailing
        expr: |
          max by (namespace, etcd_cluster) (etcd_operator_cluster_condition{condition="BackupsFailing"}) == 1
          unless on (namespace, etcd_cluster)
          (etcd_operator_schedule_stale == 1 or etcd_operator_schedule_lag_seconds > 120 or etcd_operator_schedule_verification_failed == 1)
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: Backups of etcd {{ $labels.namespace }}/{{ $labels.etcd_cluster }} have been failing for 30 minutes
          runbook_url: docs/alerts.md#etcdbackupfailing

      # The deadline follows from the last stored snapshot and the schedule's own times, also while the schedule is suspended.
      # The snapshot that is due at the deadline may take 25 minutes.
      - alert: EtcdBackupStale
        expr: time() - max by (namespace, etcd_cluster, schedule) (etcd_operator_schedule_deadline_timestamp_seconds) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: The backup of etcd {{ $labels.namespace }}/{{ $labels.etcd_cluster }} has been stale for {{ $value | humanizeDuration }} (schedule {{ $labels.schedule }})
          runbook_url: docs/alerts.md#etcdbackupstale

      # A recorder on a lost node is replaced within two minutes.
      - alert: EtcdBackupLagging
        expr: max by (namespace, etcd_cluster, schedule) (etcd_operator_schedule_lag_seconds) > 120
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: The continuous backup of etcd {{ $labels.namespace }}/{{ $labels.etcd_cluster }} is {{ $value | humanizeDuration }} behind
          runbook_url: docs/alerts.md#etcdbackuplagging

      - alert: EtcdBackupGap
        expr: |
          max by (namespace, etcd_cluster, schedule) (etcd_operator_schedule_windows)
            > (max by (namespace, etcd_cluster, schedule) (etcd_operator_schedule_windows offset 30m) > 0)
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: The continuous backup of etcd {{ $labels.namespace }}/{{ $labels.etcd_cluster }} has a new gap
          runbook_url: docs/alerts.md#etcdbackupgap

      # The operator retries after an hour, so a transient fault raises no alert.
      - alert: EtcdBackupNotVerified
        expr: max by (namespace, etcd_cluster, schedule) (etcd_operator_schedule_verification_failed) == 1
        for: 90m
        labels:
          severity: warning
        annotations:
          summary: Sample restores of etcd {{ $labels.namespace }}/{{ $labels.etcd_cluster }} fail (schedule {{ $labels.schedule }})
          runbook_url: docs/alerts.md#etcdbackupnotverified

      # The operator warns once most of a certificate's lifetime is over, so short-lived certificates raise no alert.
      # The other reasons say why it cannot be renewed, and replace CertificateExpires in the condition.
      - alert: EtcdCertificateExpiresSoon
        expr: |
          min by (namespace, etcd_cluster, port) (etcd_operator_cluster_certificate_expiry_timestamp_seconds) - time() < 14 * 86400
          and on (namespace, etcd_cluster)
          max by (namespace, etcd_cluster) (etcd_operator_cluster_condition{condition="SpecWarnings", reason=~"CertificateExpires|CertificatesUnusable|CertificatesHeldBack|CertManagerNotInstalled|ForeignObject"}) == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The {{ $labels.port }} certificate of etcd {{ $labels.namespace }}/{{ $labels.etcd_cluster }} expires in {{ $value | humanizeDuration }}
          runbook_url: docs/alerts.md#etcdcertificateexpiressoon

  # These need the metrics of the members. EtcdVolumeNearlyFull also needs those of the kubelets.
  # The chart's PodMonitor sets etcd_cluster. Selecting by it keeps other etcds out, such as that of the control plane.
  - name: etcd-members
    rules:
      # The operator compacts at 80%. The file keeps its size, and its free pages are used again.
      - alert: EtcdDatabaseNearQuota
        expr: |
          max by (namespace, etcd_cluster, pod) (etcd_mvcc_db_total_size_in_use_in_bytes{etcd_cluster!=""} / (etcd_server_quota_backend_bytes > 0)) > 0.85
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The database of etcd member {{ $labels.namespace }}/{{ $labels.pod }} has reached {{ $value | humanizePercentage }} of its quota
          runbook_url: docs/alerts.md#etcddatabasenearquota

      # The window is shorter than `for`, so a single import raises no alert.
      - alert: EtcdDatabaseGrowsFast
        expr: |
          max by (namespace, etcd_cluster) (
            predict_linear(etcd_mvcc_db_total_size_in_bytes{etcd_cluster!=""}[15m], 4 * 3600) / (etcd_server_quota_backend_bytes > 0)
          ) > 1
          unless
          max by (namespace, etcd_cluster) (delta(etcd_mvcc_db_total_size_in_bytes{etcd_cluster!=""}[15m])) <= 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: The database of etcd {{ $labels.namespace }}/{{ $labels.etcd_cluster }} will reach its quota within 4 hours at this rate
          runbook_url: docs/alerts.md#etcddatabasegrowsfast

      - alert: EtcdVolumeNearlyFull
        expr: |
          label_replace(
            min by (namespace, persistentvolumeclaim) (kubelet_volume_stats_available_bytes / kubelet_volume_stats_capacity_bytes),
            "pod", "$1", "persistentvolumeclaim", "data-(.+)"
          ) < 0.15
          and on (namespace, pod)
          etcd_server_has_leader{etcd_cluster!=""}
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The volume of etcd member {{ $labels.namespace }}/{{ $labels.pod }} has {{ $value | humanizePercentage }} free space left
          runbook_url: docs/alerts.md#etcdvolumenearlyfull

      # 0.5 s is half of etcd's default election timeout.
      - alert: EtcdDiskSlow
        expr: |
          histogram_quantile(0.99, sum by (namespace, etcd_cluster, pod, le) (
            rate(etcd_disk_wal_fsync_duration_seconds_bucket{etcd_cluster!=""}[5m])
          )) > 0.5
          or
          histogram_quantile(0.99, sum by (namespace, etcd_cluster, pod, le) (
            rate(etcd_disk_backend_commit_duration_seconds_bucket{etcd_cluster!=""}[5m])
          )) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The disk of etcd member {{ $labels.namespace }}/{{ $labels.pod }} is slow. The p99 write latency is {{ $value | humanizeDuration }}
          runbook_url: docs/alerts.md#etcddiskslow

      # 0.1 s is etcd's default heartbeat interval. etcd takes only a few samples a minute, too few for a 99th percentile.
      - alert: EtcdPeerNetworkSlow
        expr: |
          max by (namespace, etcd_cluster) (
            histogram_quantile(0.5, rate(etcd_network_peer_round_trip_time_seconds_bucket{etcd_cluster!=""}[5m]))
          ) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A round trip between two members of etcd {{ $labels.namespace }}/{{ $labels.etcd_cluster }} takes about {{ $value | humanizeDuration }}
          runbook_url: docs/alerts.md#etcdpeernetworkslow

      # A member also counts a change when it finds the same leader again. The median ignores one such member.
      # The limit leaves room for a few rollouts, each of which moves the leader.
      - alert: EtcdLeaderUnstable
        expr: |
          quantile by (namespace, etcd_cluster) (0.5, increase(etcd_server_leader_changes_seen_total{etcd_cluster!=""}[15m])) > 5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The leader of etcd {{ $labels.namespace }}/{{ $labels.etcd_cluster }} has changed about {{ $value | printf "%.0f" }} times in 15 minutes
          runbook_url: docs/alerts.md#etcdleaderunstable

      # The window is shorter than `for`, so one election raises no alert. Other alerts cover members without a leader.
      - alert: EtcdWritesFail
        expr: |
          60 * sum by (namespace, etcd_cluster) (
            rate(etcd_server_proposals_failed_total{etcd_cluster!=""}[5m]) and etcd_server_has_leader == 1
          ) > 3
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: etcd {{ $labels.namespace }}/{{ $labels.etcd_cluster }} has a leader, but {{ $value | printf "%.0f" }} writes a minute fail
          runbook_url: docs/alerts.md#etcdwritesfail

  - name: etcd-operator
    rules:
      - alert: EtcdOperatorNotWorking
        expr: sum(etcd_operator_leader) == 0 or absent(etcd_operator_leader)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: No etcd operator replica is the leader, so no member is repaired or replaced
          runbook_url: docs/alerts.md#etcdoperatornotworking

      - alert: EtcdShardWithoutOwner
        expr: max by (shard) (etcd_operator_shard_owned) == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: No etcd operator replica owns shard {{ $labels.shard }}, so its clusters are not repaired
          runbook_url: docs/alerts.md#etcdshardwithoutowner

      - alert: EtcdOperatorFails
        expr: sum by (actor) (increase(etcd_operator_actor_restarts_total[15m])) > 0
        labels:
          severity: warning
        annotations:
          summary: An actor or controller of the etcd operator ({{ $labels.actor }}) crashed and was restarted
          runbook_url: docs/alerts.md#etcdoperatorfails
