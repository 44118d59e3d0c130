# When each alert fires and when it does not. Run by tests/e2e/servers/chart/mod.rs; by hand: promtool test rules tests/alerts.yaml
rule_files: [../deploy/helm/etcd-operator/files/alerts.yaml]
evaluation_interval: 1m
tests:
  - name: a lost quorum raises an alert after a minute. A pause and a new cluster are no outage
    interval: 1m
    input_series:
      - series: etcd_operator_cluster_condition{namespace="a", etcd_cluster="lost", condition="Available", reason="QuorumLost"}
        values: 0x10
      - series: etcd_operator_cluster_condition{namespace="a", etcd_cluster="paused", condition="Available", reason="Paused"}
        values: 0x10
      - series: etcd_operator_cluster_condition{namespace="a", etcd_cluster="new", condition="Available", reason="WaitingForSeed"}
        values: 0x10
      - series: etcd_operator_cluster_condition{namespace="a", etcd_cluster="fine", condition="Available", reason="QuorumHealthy"}
        values: 1x10
    promql_expr_test:
      - expr: count by (namespace, etcd_cluster) (ALERTS{alertname="EtcdQuorumLost", alertstate="firing"})
        eval_time: 0m
      - expr: count by (namespace, etcd_cluster) (ALERTS{alertname="EtcdQuorumLost", alertstate="firing"})
        eval_time: 2m
        exp_samples: [{labels: '{namespace="a", etcd_cluster="lost"}', value: 1}]

  - name: a rollback raises an alert that lasts through a retry, and ends with the rollout
    interval: 1m
    input_series:
      - series: etcd_operator_cluster_condition{namespace="a", etcd_cluster="bad", condition="Progressing", reason="RolledBack"}
        values: 0x4 stale _x14 0x9 stale
      - series: etcd_operator_cluster_condition{namespace="a", etcd_cluster="bad", condition="Progressing", reason="RollingUpdate"}
        values: _x5 1x9 stale
      - series: etcd_operator_cluster_condition{namespace="a", etcd_cluster="bad", condition="Progressing", reason="DeadlineExceeded"}
        values: _x15 0x4 stale
      - series: etcd_operator_cluster_condition{namespace="a", etcd_cluster="bad", condition="Progressing", reason="Reconciled"}
        values: _x30 0x10
      - series: etcd_operator_cluster_condition{namespace="a", etcd_cluster="once", condition="Progressing", reason="RolledBack"}
        values: 0x4 stale
      - series: etcd_operator_cluster_condition{namespace="a", etcd_cluster="once", condition="Progressing", reason="Reconciled"}
        values: _x5 0x35
      - series: etcd_operator_cluster_condition{namespace="a", etcd_cluster="slow", condition="Progressing", reason="RollingUpdate"}
        values: 1x40
    promql_expr_test:
      - expr: count by (etcd_cluster) (ALERTS{alertname="EtcdRolloutFailing", alertstate="firing"})
        eval_time: 14m
      - expr: count by (etcd_cluster) (ALERTS{alertname="EtcdRolloutFailing", alertstate="firing"})
        eval_time: 17m
        exp_samples: [{labels: '{etcd_cluster="bad"}', value: 1}]
      - expr: count by (etcd_cluster) (ALERTS{alertname="EtcdRolloutFailing", alertstate="firing"})
        eval_time: 25m
        exp_samples: [{labels: '{etcd_cluster="bad"}', value: 1}]
      - expr: count by (etcd_cluster) (ALERTS{alertname="EtcdRolloutFailing", alertstate="firing"})
        eval_time: 32m

  - name: a full database raises an alert
    interval: 1m
    input_series:
      - series: etcd_operator_cluster_condition{namespace="a", etcd_cluster="full", condition="Available", reason="NoSpaceAlarm"}
        values: 0x10
      - series: etcd_operator_cluster_condition{namespace="a", etcd_cluster="fine", condition="Available", reason="QuorumHealthy"}
        values: 1x10
    promql_expr_test:
      - expr: count by (etcd_cluster) (ALERTS{alertname="EtcdDatabaseFull", alertstate="firing"})
        eval_time: 4m
      - expr: count by (etcd_cluster) (ALERTS{alertname="EtcdDatabaseFull", alertstate="firing"})
        eval_time: 6m
        exp_samples: [{labels: '{etcd_cluster="full"}', value: 1}]

  - name: an alert keeps firing when another replica of the operator takes over
    interval: 1m
    input_series:
      - series: etcd_operator_cluster_condition{pod="x", namespace="a", etcd_cluster="lost", condition="Available", reason="QuorumLost"}
        values: 0x3 stale
      - series: etcd_operator_cluster_condition{pod="y", namespace="a", etcd_cluster="lost", condition="Available", reason="ClusterUnreachable"}
        values: _x4 0x5
    promql_expr_test:
      - expr: count by (etcd_cluster) (ALERTS{alertname="EtcdQuorumLost", alertstate="firing"})
        eval_time: 4m
        exp_samples: [{labels: '{etcd_cluster="lost"}', value: 1}]

  - name: three voters with none to spare raise an alert, one or two are as wanted
    interval: 1m
    input_series:
      - series: etcd_operator_cluster_quorum_margin{namespace="a", etcd_cluster="three"}
        values: 0x10
      - series: etcd_operator_cluster_members{namespace="a", etcd_cluster="three", role="voter", state="serving"}
        values: 2x10
      - series: etcd_operator_cluster_members{namespace="a", etcd_cluster="three", role="voter", state="down"}
        values: 1x10
      - series: etcd_operator_cluster_quorum_margin{namespace="a", etcd_cluster="one"}
        values: 0x10
      - series: etcd_operator_cluster_members{namespace="a", etcd_cluster="one", role="voter", state="serving"}
        values: 1x10
      - series: etcd_operator_cluster_quorum_margin{namespace="a", etcd_cluster="five"}
        values: 1x10
      - series: etcd_operator_cluster_members{namespace="a", etcd_cluster="five", role="voter", state="serving"}
        values: 4x10
    promql_expr_test:
      - expr: count by (etcd_cluster) (ALERTS{alertname="EtcdNoVoterToSpare", alertstate="firing"})
        eval_time: 4m
      - expr: count by (etcd_cluster) (ALERTS{alertname="EtcdNoVoterToSpare", alertstate="firing"})
        eval_time: 6m
        exp_samples: [{labels: '{etcd_cluster="three"}', value: 1}]

  - name: a problem that lasts raises an alert with its present reason, also if the reason changes
    interval: 1m
    input_series:
      - series: etcd_operator_cluster_problem{namespace="a", etcd_cluster="ill", reason="ObjectRefused"}
        values: 1x20
      - series: etcd_operator_cluster_condition{namespace="a", etcd_cluster="ill", condition="Degraded", reason="MembersUnhealthy"}
        values: 1x9 stale
      - series: etcd_operator_cluster_condition{namespace="a", etcd_cluster="ill", condition="Degraded", reason="ObjectRefused"}
        values: _x10 1x20
      - series: etcd_operator_cluster_condition{namespace="a", etcd_cluster="healed", condition="Degraded", reason="MembersUnhealthy"}
        values: 1x9 stale
      - series: etcd_operator_cluster_condition{namespace="a", etcd_cluster="healed", condition="Degraded", reason="Reconciled"}
        values: _x10 0x20
    alert_rule_test:
      - alertname: EtcdClusterNeedsAttention
        eval_time: 14m
      - alertname: EtcdClusterNeedsAttention
        eval_time: 16m
        exp_alerts:
          - exp_labels: {namespace: a, etcd_cluster: ill, severity: warning}
            exp_annotations:
              summary: etcd a/ill has been Degraded for 15 minutes
              reason: ObjectRefused
              cause: ObjectRefused
              runbook_url: docs/alerts.md#etcdclusterneedsattention

  - name: an edit that is refused or paused raises an alert. One that rolls out or waits for its window does not
    interval: 1m
    input_series:
      - series: etcd_operator_cluster_condition{namespace="a", etcd_cluster="refused", condition="Progressing", reason="StorageChangeRefused"}
        values: 0x20
      - series: etcd_operator_cluster_edit_pending{namespace="a", etcd_cluster="refused"}
        values: 1x20
      - series: etcd_operator_cluster_condition{namespace="a", etcd_cluster="paused", condition="Progressing", reason="ReconcilePaused"}
        values: 0x20
      - series: etcd_operator_cluster_edit_pending{namespace="a", etcd_cluster="paused"}
        values: 1x20
      - series: etcd_operator_cluster_condition{namespace="a", etcd_cluster="idle", condition="Progressing", reason="ReconcilePaused"}
        values: 0x20
      - series: etcd_operator_cluster_edit_pending{namespace="a", etcd_cluster="idle"}
        values: 0x20
      - series: etcd_operator_cluster_condition{namespace="a", etcd_cluster="rolls", condition="Progressing", reason="RollingUpdate"}
        values: 1x20
      - series: etcd_operator_cluster_edit_pending{namespace="a", etcd_cluster="rolls"}
        values: 1x20
      - series: etcd_operator_cluster_condition{namespace="a", etcd_cluster="night", condition="Progressing", reason="OutsideMaintenanceWindow"}
        values: 0x20
      - series: etcd_operator_cluster_edit_pending{namespace="a", etcd_cluster="night"}
        values: 1x20
    promql_expr_test:
      - expr: count by (etcd_cluster) (ALERTS{alertname="EtcdEditNotApplied", alertstate="firing"})
        eval_time: 16m
        exp_samples: [{labels: '{etcd_cluster="refused"}', value: 1}, {labels: '{etcd_cluster="paused"}', value: 1}]

  - name: failing backups raise an alert before they are stale, and not beside that alert
    interval: 1m
    input_series:
      - series: etcd_operator_cluster_condition{namespace="a", etcd_cluster="fails", condition="BackupsFailing", reason="BackupFailing"}
        values: 1x40
      - series: etcd_operator_cluster_condition{namespace="a", etcd_cluster="stale", condition="BackupsFailing", reason="BackupFailing"}
        values: 1x40
      - series: etcd_operator_schedule_stale{namespace="a", etcd_cluster="stale", schedule="s"}
        values: 1x40
    promql_expr_test:
      - expr: count by (etcd_cluster) (ALERTS{alertname="EtcdBackupFailing", alertstate="firing"})
        eval_time: 31m
        exp_samples: [{labels: '{etcd_cluster="fails"}', value: 1}]

  - name: a change past its deadline raises an alert, one under way does not
    interval: 1m
    input_series:
      - series: etcd_operator_cluster_condition{namespace="a", etcd_cluster="late", condition="Progressing", reason="DeadlineExceeded"}
        values: 0x10
      - series: etcd_operator_cluster_condition{namespace="a", etcd_cluster="busy", condition="Progressing", reason="SpecChanged"}
        values: 1x10
    promql_expr_test:
      - expr: count by (etcd_cluster) (ALERTS{alertname="EtcdChangeStuck", alertstate="firing"})
        eval_time: 6m
        exp_samples: [{labels: '{etcd_cluster="late"}', value: 1}]

  - name: a member that has been joining for half an hour raises an alert, other waits do not
    interval: 1m
    input_series:
      - series: etcd_operator_cluster_waiting_since_timestamp_seconds{namespace="a", etcd_cluster="joins", reason="MemberJoining"}
        values: 60x40
      - series: etcd_operator_cluster_waiting_since_timestamp_seconds{namespace="a", etcd_cluster="rolls", reason="RollingUpdate"}
        values: 60x40
    promql_expr_test:
      - expr: count by (etcd_cluster) (ALERTS{alertname="EtcdLearnerStuck", alertstate="firing"})
        eval_time: 31m
      - expr: count by (etcd_cluster) (ALERTS{alertname="EtcdLearnerStuck", alertstate="firing"})
        eval_time: 32m
        exp_samples: [{labels: '{etcd_cluster="joins"}', value: 1}]

  - name: a stale backup raises an alert, one that a slow snapshot ends does not
    interval: 1m
    input_series:
      - series: etcd_operator_schedule_deadline_timestamp_seconds{namespace="a", etcd_cluster="c", schedule="broken"}
        values: 0x100
      - series: etcd_operator_schedule_deadline_timestamp_seconds{namespace="a", etcd_cluster="c", schedule="healed"}
        values: 0x25 7200x30
    promql_expr_test:
      - expr: count by (schedule) (ALERTS{alertname="EtcdBackupStale", alertstate="firing"})
        eval_time: 25m
      - expr: count by (schedule) (ALERTS{alertname="EtcdBackupStale", alertstate="firing"})
        eval_time: 31m
        exp_samples: [{labels: '{schedule="broken"}', value: 1}]

  # The deadlines are two intervals after the last snapshot, or after the creation of a schedule that has stored none.
  # The test starts three days after that moment.
  - name: a backup that is three days old raises an alert if its schedule is daily, and none if it is weekly
    interval: 1m
    input_series:
      - series: etcd_operator_schedule_deadline_timestamp_seconds{namespace="a", etcd_cluster="c", schedule="suspended"}
        values: -86400x31
      - series: etcd_operator_schedule_last_success_timestamp_seconds{namespace="a", etcd_cluster="c", schedule="suspended"}
        values: -259200x31
      - series: etcd_operator_schedule_deadline_timestamp_seconds{namespace="a", etcd_cluster="c", schedule="never-stored"}
        values: -86400x31
      - series: etcd_operator_schedule_deadline_timestamp_seconds{namespace="a", etcd_cluster="c", schedule="weekly"}
        values: 950400x31
    alert_rule_test:
      - alertname: EtcdBackupStale
        eval_time: 31m
        exp_alerts:
          - exp_labels: {namespace: a, etcd_cluster: c, schedule: suspended, severity: warning}
            exp_annotations:
              summary: The backup of etcd a/c has been stale for 1d 0h 31m 0s (schedule suspended)
              runbook_url: docs/alerts.md#etcdbackupstale
          - exp_labels: {namespace: a, etcd_cluster: c, schedule: never-stored, severity: warning}
            exp_annotations:
              summary: The backup of etcd a/c has been stale for 1d 0h 31m 0s (schedule never-stored)
              runbook_url: docs/alerts.md#etcdbackupstale

  - name: a continuous backup that lags or has a new gap raises an alert, one that begins or catches up does not
    interval: 1m
    input_series:
      - series: etcd_operator_schedule_lag_seconds{namespace="a", etcd_cluster="c", schedule="broken"}
        values: 5+60x60
      - series: etcd_operator_schedule_lag_seconds{namespace="a", etcd_cluster="c", schedule="healed"}
        values: 5x8 130 190 5x50
      - series: etcd_operator_schedule_windows{namespace="a", etcd_cluster="c", schedule="broken"}
        values: 1x35 2x25
      - series: etcd_operator_schedule_windows{namespace="a", etcd_cluster="c", schedule="healed"}
        values: 0x20 1x40
    promql_expr_test:
      - expr: count by (schedule) (ALERTS{alertname="EtcdBackupLagging", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{schedule="broken"}', value: 1}]
      - expr: count by (schedule) (ALERTS{alertname="EtcdBackupGap", alertstate="firing"})
        eval_time: 40m
        exp_samples: [{labels: '{schedule="broken"}', value: 1}]

  - name: sample restores that keep failing raise an alert, one that passes at the second attempt does not
    interval: 1m
    input_series:
      - series: etcd_operator_schedule_verification_failed{namespace="a", etcd_cluster="c", schedule="broken"}
        values: 1x100
      - series: etcd_operator_schedule_verification_failed{namespace="a", etcd_cluster="c", schedule="healed"}
        values: 1x70 0x30
    promql_expr_test:
      - expr: count by (schedule) (ALERTS{alertname="EtcdBackupNotVerified", alertstate="firing"})
        eval_time: 70m
      - expr: count by (schedule) (ALERTS{alertname="EtcdBackupNotVerified", alertstate="firing"})
        eval_time: 91m
        exp_samples: [{labels: '{schedule="broken"}', value: 1}]

  - name: a certificate that should have been renewed raises an alert, a short one in the middle of its lifetime does not
    interval: 1m
    input_series:
      - series: etcd_operator_cluster_certificate_expiry_timestamp_seconds{namespace="a", etcd_cluster="old", port="client"}
        values: 864000x20
      - series: etcd_operator_cluster_condition{namespace="a", etcd_cluster="old", condition="SpecWarnings", reason="CertificateExpires"}
        values: 1x20
      - series: etcd_operator_cluster_certificate_expiry_timestamp_seconds{namespace="a", etcd_cluster="short", port="client"}
        values: 86400x20
    promql_expr_test:
      - expr: count by (etcd_cluster, port) (ALERTS{alertname="EtcdCertificateExpiresSoon", alertstate="firing"})
        eval_time: 16m
        exp_samples: [{labels: '{etcd_cluster="old", port="client"}', value: 1}]

  - name: a damaged Secret does not hide that the certificate expires
    interval: 1m
    input_series:
      - series: etcd_operator_cluster_certificate_expiry_timestamp_seconds{namespace="a", etcd_cluster="c", port="peer"}
        values: 864000x20
      - series: etcd_operator_cluster_condition{namespace="a", etcd_cluster="c", condition="SpecWarnings", reason="CertificatesUnusable"}
        values: 1x20
    promql_expr_test:
      - expr: count by (port) (ALERTS{alertname="EtcdCertificateExpiresSoon", alertstate="firing"})
        eval_time: 16m
        exp_samples: [{labels: '{port="peer"}', value: 1}]

  - name: a database at nine tenths of its quota raises an alert, one at half or of another etcd does not
    interval: 1m
    input_series:
      - series: etcd_mvcc_db_total_size_in_use_in_bytes{namespace="a", etcd_cluster="c", pod="c-full"}
        values: 90x20
      - series: etcd_server_quota_backend_bytes{namespace="a", etcd_cluster="c", pod="c-full"}
        values: 100x20
      - series: etcd_mvcc_db_total_size_in_use_in_bytes{namespace="a", etcd_cluster="c", pod="c-half"}
        values: 50x20
      - series: etcd_server_quota_backend_bytes{namespace="a", etcd_cluster="c", pod="c-half"}
        values: 100x20
      - series: etcd_mvcc_db_total_size_in_use_in_bytes{namespace="kube-system", pod="etcd"}
        values: 90x20
      - series: etcd_server_quota_backend_bytes{namespace="kube-system", pod="etcd"}
        values: 100x20
    promql_expr_test:
      - expr: count by (pod) (ALERTS{alertname="EtcdDatabaseNearQuota", alertstate="firing"})
        eval_time: 11m
        exp_samples: [{labels: '{pod="c-full"}', value: 1}]

  - name: fast growth raises an alert. Slow growth, one import, a database that rests over its quota and another etcd do not
    interval: 1m
    input_series:
      - series: etcd_mvcc_db_total_size_in_bytes{namespace="a", etcd_cluster="fast", pod="fast-x"}
        values: 100+5x60
      - series: etcd_server_quota_backend_bytes{namespace="a", etcd_cluster="fast", pod="fast-x"}
        values: 1000x60
      - series: etcd_mvcc_db_total_size_in_bytes{namespace="a", etcd_cluster="slow", pod="slow-x"}
        values: 100+1x60
      - series: etcd_server_quota_backend_bytes{namespace="a", etcd_cluster="slow", pod="slow-x"}
        values: 1000x60
      - series: etcd_mvcc_db_total_size_in_bytes{namespace="a", etcd_cluster="import", pod="import-x"}
        values: 100+1x10 600+1x50
      - series: etcd_server_quota_backend_bytes{namespace="a", etcd_cluster="import", pod="import-x"}
        values: 1000x60
      - series: etcd_mvcc_db_total_size_in_bytes{namespace="a", etcd_cluster="over", pod="over-x"}
        values: 1100x60
      - series: etcd_server_quota_backend_bytes{namespace="a", etcd_cluster="over", pod="over-x"}
        values: 1000x60
      - series: etcd_mvcc_db_total_size_in_bytes{namespace="kube-system", pod="etcd"}
        values: 100+5x60
      - series: etcd_server_quota_backend_bytes{namespace="kube-system", pod="etcd"}
        values: 1000x60
    alert_rule_test:
      - alertname: EtcdDatabaseGrowsFast
        eval_time: 29m
      - alertname: EtcdDatabaseGrowsFast
        eval_time: 45m
        exp_alerts:
          - exp_labels: {namespace: a, etcd_cluster: fast, severity: warning}
            exp_annotations:
              summary: The database of etcd a/fast will reach its quota within 4 hours at this rate
              runbook_url: docs/alerts.md#etcddatabasegrowsfast

  - name: a nearly full volume of a member raises an alert, one of another program or another etcd does not
    interval: 1m
    input_series:
      - series: kubelet_volume_stats_available_bytes{namespace="a", persistentvolumeclaim="data-c-x"}
        values: 10x20
      - series: kubelet_volume_stats_capacity_bytes{namespace="a", persistentvolumeclaim="data-c-x"}
        values: 100x20
      - series: etcd_server_has_leader{namespace="a", etcd_cluster="c", pod="c-x"}
        values: 1x20
      - series: kubelet_volume_stats_available_bytes{namespace="a", persistentvolumeclaim="data-postgres-0"}
        values: 10x20
      - series: kubelet_volume_stats_capacity_bytes{namespace="a", persistentvolumeclaim="data-postgres-0"}
        values: 100x20
      - series: kubelet_volume_stats_available_bytes{namespace="kube-system", persistentvolumeclaim="data-etcd"}
        values: 10x20
      - series: kubelet_volume_stats_capacity_bytes{namespace="kube-system", persistentvolumeclaim="data-etcd"}
        values: 100x20
      - series: etcd_server_has_leader{namespace="kube-system", pod="etcd"}
        values: 1x20
    promql_expr_test:
      - expr: count by (pod) (ALERTS{alertname="EtcdVolumeNearlyFull", alertstate="firing"})
        eval_time: 11m
        exp_samples: [{labels: '{pod="c-x"}', value: 1}]

  - name: slow syncs or commits raise an alert. A short stall and another etcd do not
    interval: 1m
    input_series:
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{namespace="a", etcd_cluster="c", pod="c-log", le="0.512"}
        values: 0+98x20
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{namespace="a", etcd_cluster="c", pod="c-log", le="1.024"}
        values: 0+100x20
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{namespace="a", etcd_cluster="c", pod="c-log", le="+Inf"}
        values: 0+100x20
      - series: etcd_disk_backend_commit_duration_seconds_bucket{namespace="a", etcd_cluster="c", pod="c-db", le="0.512"}
        values: 0+98x20
      - series: etcd_disk_backend_commit_duration_seconds_bucket{namespace="a", etcd_cluster="c", pod="c-db", le="1.024"}
        values: 0+100x20
      - series: etcd_disk_backend_commit_duration_seconds_bucket{namespace="a", etcd_cluster="c", pod="c-db", le="+Inf"}
        values: 0+100x20
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{namespace="a", etcd_cluster="c", pod="c-stall", le="0.256"}
        values: 0+100x7 750+100x12
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{namespace="a", etcd_cluster="c", pod="c-stall", le="0.512"}
        values: 0+100x7 750+100x12
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{namespace="a", etcd_cluster="c", pod="c-stall", le="1.024"}
        values: 0+100x20
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{namespace="a", etcd_cluster="c", pod="c-stall", le="+Inf"}
        values: 0+100x20
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{namespace="kube-system", pod="etcd", le="0.512"}
        values: 0+98x20
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{namespace="kube-system", pod="etcd", le="1.024"}
        values: 0+100x20
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{namespace="kube-system", pod="etcd", le="+Inf"}
        values: 0+100x20
      - series: etcd_disk_backend_commit_duration_seconds_bucket{namespace="kube-system", pod="etcd", le="0.512"}
        values: 0+98x20
      - series: etcd_disk_backend_commit_duration_seconds_bucket{namespace="kube-system", pod="etcd", le="1.024"}
        values: 0+100x20
      - series: etcd_disk_backend_commit_duration_seconds_bucket{namespace="kube-system", pod="etcd", le="+Inf"}
        values: 0+100x20
    alert_rule_test:
      - alertname: EtcdDiskSlow
        eval_time: 9m
      - alertname: EtcdDiskSlow
        eval_time: 12m
        exp_alerts:
          - exp_labels: {namespace: a, etcd_cluster: c, pod: c-log, severity: warning}
            exp_annotations:
              summary: The disk of etcd member a/c-log is slow. The p99 write latency is 768ms
              runbook_url: docs/alerts.md#etcddiskslow
          - exp_labels: {namespace: a, etcd_cluster: c, pod: c-db, severity: warning}
            exp_annotations:
              summary: The disk of etcd member a/c-db is slow. The p99 write latency is 768ms
              runbook_url: docs/alerts.md#etcddiskslow

  - name: one slow link raises an alert. A few slow round trips and another etcd do not
    interval: 1m
    input_series:
      - series: etcd_network_peer_round_trip_time_seconds_bucket{namespace="a", etcd_cluster="far", pod="far-x", To="1", le="0.1024"}
        values: 0x20
      - series: etcd_network_peer_round_trip_time_seconds_bucket{namespace="a", etcd_cluster="far", pod="far-x", To="1", le="0.2048"}
        values: 0+4x20
      - series: etcd_network_peer_round_trip_time_seconds_bucket{namespace="a", etcd_cluster="far", pod="far-x", To="1", le="+Inf"}
        values: 0+4x20
      - series: etcd_network_peer_round_trip_time_seconds_bucket{namespace="a", etcd_cluster="far", pod="far-x", To="2", le="0.1024"}
        values: 0+3x20
      - series: etcd_network_peer_round_trip_time_seconds_bucket{namespace="a", etcd_cluster="far", pod="far-x", To="2", le="0.2048"}
        values: 0+4x20
      - series: etcd_network_peer_round_trip_time_seconds_bucket{namespace="a", etcd_cluster="far", pod="far-x", To="2", le="+Inf"}
        values: 0+4x20
      - series: etcd_network_peer_round_trip_time_seconds_bucket{namespace="a", etcd_cluster="near", pod="near-x", To="1", le="0.1024"}
        values: 0+3x20
      - series: etcd_network_peer_round_trip_time_seconds_bucket{namespace="a", etcd_cluster="near", pod="near-x", To="1", le="0.2048"}
        values: 0+4x20
      - series: etcd_network_peer_round_trip_time_seconds_bucket{namespace="a", etcd_cluster="near", pod="near-x", To="1", le="+Inf"}
        values: 0+4x20
      - series: etcd_network_peer_round_trip_time_seconds_bucket{namespace="kube-system", pod="etcd", To="1", le="0.1024"}
        values: 0x20
      - series: etcd_network_peer_round_trip_time_seconds_bucket{namespace="kube-system", pod="etcd", To="1", le="0.2048"}
        values: 0+4x20
      - series: etcd_network_peer_round_trip_time_seconds_bucket{namespace="kube-system", pod="etcd", To="1", le="+Inf"}
        values: 0+4x20
    alert_rule_test:
      - alertname: EtcdPeerNetworkSlow
        eval_time: 9m
      - alertname: EtcdPeerNetworkSlow
        eval_time: 12m
        exp_alerts:
          - exp_labels: {namespace: a, etcd_cluster: far, severity: warning}
            exp_annotations:
              summary: A round trip between two members of etcd a/far takes about 153.6ms
              runbook_url: docs/alerts.md#etcdpeernetworkslow

  - name: frequent elections raise an alert. A rollout, one member that keeps losing the leader and another etcd do not
    interval: 1m
    input_series:
      - series: etcd_server_leader_changes_seen_total{namespace="a", etcd_cluster="unstable", pod="unstable-x"}
        values: 1+1x20
      - series: etcd_server_leader_changes_seen_total{namespace="a", etcd_cluster="unstable", pod="unstable-y"}
        values: 1+1x20
      - series: etcd_server_leader_changes_seen_total{namespace="a", etcd_cluster="unstable", pod="unstable-z"}
        values: 1+1x20
      - series: etcd_server_leader_changes_seen_total{namespace="a", etcd_cluster="rolls", pod="rolls-x"}
        values: 9x5 1x3 2x10
      - series: etcd_server_leader_changes_seen_total{namespace="a", etcd_cluster="rolls", pod="rolls-y"}
        values: 9x7 1x1 2x10
      - series: etcd_server_leader_changes_seen_total{namespace="a", etcd_cluster="rolls", pod="rolls-z"}
        values: 9x9 10 1x9
      - series: etcd_server_leader_changes_seen_total{namespace="a", etcd_cluster="one", pod="one-x"}
        values: 1+1x20
      - series: etcd_server_leader_changes_seen_total{namespace="a", etcd_cluster="one", pod="one-y"}
        values: 1x20
      - series: etcd_server_leader_changes_seen_total{namespace="a", etcd_cluster="one", pod="one-z"}
        values: 1x20
      - series: etcd_server_leader_changes_seen_total{namespace="kube-system", pod="etcd"}
        values: 1+1x20
    alert_rule_test:
      - alertname: EtcdLeaderUnstable
        eval_time: 9m
      - alertname: EtcdLeaderUnstable
        eval_time: 20m
        exp_alerts:
          - exp_labels: {namespace: a, etcd_cluster: unstable, severity: warning}
            exp_annotations:
              summary: The leader of etcd a/unstable has changed about 15 times in 15 minutes
              runbook_url: docs/alerts.md#etcdleaderunstable

  - name: writes that keep failing raise an alert. Rare failures, one election, a lost quorum and another etcd do not
    interval: 1m
    input_series:
      - series: etcd_server_proposals_failed_total{namespace="a", etcd_cluster="fails", pod="fails-x"}
        values: 0+10x20
      - series: etcd_server_has_leader{namespace="a", etcd_cluster="fails", pod="fails-x"}
        values: 1x20
      - series: etcd_server_proposals_failed_total{namespace="a", etcd_cluster="rare", pod="rare-x"}
        values: 0+1x20
      - series: etcd_server_has_leader{namespace="a", etcd_cluster="rare", pod="rare-x"}
        values: 1x20
      - series: etcd_server_proposals_failed_total{namespace="a", etcd_cluster="election", pod="election-x"}
        values: 0x14 500x5
      - series: etcd_server_has_leader{namespace="a", etcd_cluster="election", pod="election-x"}
        values: 1x20
      - series: etcd_server_proposals_failed_total{namespace="a", etcd_cluster="lost", pod="lost-x"}
        values: 0+10x20
      - series: etcd_server_has_leader{namespace="a", etcd_cluster="lost", pod="lost-x"}
        values: 0x20
      - series: etcd_server_proposals_failed_total{namespace="kube-system", pod="etcd"}
        values: 0+10x20
      - series: etcd_server_has_leader{namespace="kube-system", pod="etcd"}
        values: 1x20
    alert_rule_test:
      - alertname: EtcdWritesFail
        eval_time: 14m
      - alertname: EtcdWritesFail
        eval_time: 18m
        exp_alerts:
          - exp_labels: {namespace: a, etcd_cluster: fails, severity: warning}
            exp_annotations:
              summary: etcd a/fails has a leader, but 10 writes a minute fail
              runbook_url: docs/alerts.md#etcdwritesfail

  - name: an operator that is gone, or only stands by, raises an alert
    interval: 1m
    input_series:
      - series: etcd_operator_leader{pod="x"}
        values: 1x9 stale
      - series: etcd_operator_leader{pod="y"}
        values: 0x19 stale
    promql_expr_test:
      - expr: count(ALERTS{alertname="EtcdOperatorNotWorking", alertstate="firing"})
        eval_time: 9m
      - expr: count(ALERTS{alertname="EtcdOperatorNotWorking", alertstate="firing"})
        eval_time: 16m
        exp_samples: [{labels: '{}', value: 1}]
      - expr: count(ALERTS{alertname="EtcdOperatorNotWorking", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{}', value: 1}]

  - name: a shard without an owner raises an alert, and one that is handed over does not
    interval: 1m
    input_series:
      - series: etcd_operator_shard_owned{pod="x", shard="0"}
        values: 1x4 0x15
      - series: etcd_operator_shard_owned{pod="y", shard="0"}
        values: 0x5 1x14
      - series: etcd_operator_shard_owned{pod="x", shard="1"}
        values: 1x4 0x15
    promql_expr_test:
      - expr: count by (shard) (ALERTS{alertname="EtcdShardWithoutOwner", alertstate="firing"})
        eval_time: 5m
      - expr: count by (shard) (ALERTS{alertname="EtcdShardWithoutOwner", alertstate="firing"})
        eval_time: 12m
        exp_samples: [{labels: '{shard="1"}', value: 1}]

  - name: a failed part of the operator raises an alert once it was restarted
    interval: 1m
    input_series:
      - series: etcd_operator_actor_restarts_total{actor="member"}
        values: 0x9 1x30
      - series: etcd_operator_actor_restarts_total{actor="guard"}
        values: 3x40
    promql_expr_test:
      - expr: count by (actor) (ALERTS{alertname="EtcdOperatorFails", alertstate="firing"})
        eval_time: 9m
      - expr: count by (actor) (ALERTS{alertname="EtcdOperatorFails", alertstate="firing"})
        eval_time: 12m
        exp_samples: [{labels: '{actor="member"}', value: 1}]
      - expr: count by (actor) (ALERTS{alertname="EtcdOperatorFails", alertstate="firing"})
        eval_time: 30m
