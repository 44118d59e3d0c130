//! The table of metrics. Each row generates the series on /metrics, the help text, the entry in `docs/metrics.md` and an
//! accessor function.

use std::fmt;

use etcd_operator_kubernetes::ports::ClusterKey;
use prometheus_client::{
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{
        MetricType, TypedMetric, counter::Counter, family::Family, gauge::Gauge, histogram::Histogram,
    },
};

/// One row, for documentation.
#[derive(Debug, Clone, Copy)]
pub struct Metric {
    /// The name in queries.
    pub name: &'static str,
    /// `counter`, `gauge` or `histogram`.
    pub kind: &'static str,
    pub labels: &'static [&'static str],
    /// Maximum number of series for each cluster. 0 if the number does not depend on clusters.
    pub each: usize,
    pub help: &'static str,
}

impl Metric {
    /// Every metric of the operator.
    pub fn all() -> impl Iterator<Item = &'static Self> {
        ProcessMetrics::ROWS.iter().chain(FleetMetrics::ROWS).chain(ClusterGauge::ROWS)
    }
}

type Labels = Vec<(&'static str, String)>;

/// A metric type, with the constructor of a new series.
trait Kind: Clone + EncodeMetric + TypedMetric {
    fn begin() -> Self;
}

impl Kind for Counter {
    fn begin() -> Self {
        Self::default()
    }
}

impl Kind for Gauge {
    fn begin() -> Self {
        Self::default()
    }
}

impl Kind for Histogram {
    /// A healthy call takes milliseconds and times out after ten seconds. A request to the guard may take longer.
    fn begin() -> Self {
        Self::new([0.005, 0.025, 0.1, 0.5, 1.0, 3.0, 10.0, 45.0])
    }
}

macro_rules! full_name {
    (Counter $name:ident) => {
        concat!("etcd_operator_", stringify!($name), "_total")
    };
    ($kind:ident $name:ident) => {
        concat!("etcd_operator_", stringify!($name))
    };
}

macro_rules! kind_name {
    (Counter) => {
        "counter"
    };
    (Gauge) => {
        "gauge"
    };
    (Histogram) => {
        "histogram"
    };
}

macro_rules! metrics {
    ($(#[doc = $about:literal])+ $table:ident { $(
        $(#[doc = $help:literal])+
        $kind:ident $name:ident($($label:ident),*) $each:literal;
    )+ }) => {
        $(#[doc = $about])+
        #[derive(Debug)]
        pub(super) struct $table {
            $($name: Family<Labels, $kind>,)+
        }

        impl $table {
            pub(super) fn new() -> Self {
                Self { $($name: Family::new_with_constructor(<$kind as Kind>::begin as fn() -> $kind),)+ }
            }

            const ROWS: &'static [Metric] = &[$(Metric {
                name: full_name!($kind $name),
                kind: kind_name!($kind),
                labels: &[$(stringify!($label)),*],
                each: $each,
                help: concat!($($help),+).trim_ascii(),
            },)+];

            $(
                /// The series with these labels.
                pub(super) fn $name(&self, $($label: &str),*) -> $kind {
                    let labels = vec![$((stringify!($label), $label.to_owned())),*];
                    self.$name.get_or_create_owned(&labels)
                }
            )+

            pub(super) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
                $(if !self.$name.is_empty() {
                    let help = concat!($($help),+).trim_ascii();
                    self.$name.encode(encoder.encode_descriptor(stringify!($name), help, None, <$kind as TypedMetric>::TYPE)?)?;
                })+
                Ok(())
            }
        }
    };
}

metrics! {
    /// Metrics that live as long as the process.
    ProcessMetrics {
        /// 1, with the operator's version
        Gauge build_info(version) 0;
        /// 1 while this process holds the Lease, 0 while it is on standby
        Gauge leader() 0;
        /// 1 while this process reconciles the clusters of this shard
        Gauge shard_owned(shard) 0;
        /// 1 while this operator is idle because another operator manages the same clusters
        Gauge another_operator_running() 0;
        /// Clusters that this process manages
        Gauge clusters() 0;
        /// Requests to the guard for membership changes and restarts, by answer: done, wait or refuse
        Counter guard_decisions(change, decision, reason) 0;
        /// Time from a request to the guard until its answer
        Histogram guard_decision_duration_seconds() 0;
        /// Writes to Kubernetes that were started, with the reason if there is one
        Counter actions(action, reason) 0;
        /// Members replaced because the member or its data was lost
        Counter replacements(reason) 0;
        /// Specs found with a risky or unsupported setting
        Counter spec_warnings(reason) 0;
        /// Actors, controller tasks and cache watches restarted after a crash. Each is a bug worth reporting
        Counter actor_restarts(actor) 0;
        /// Time that a reconcile waited in an actor's queue. It grows when the operator lacks CPU
        Histogram queue_duration_seconds(actor) 0;
        /// Latency of API server requests, including watches and the Lease. Code is none if there was no response
        Histogram api_call_duration_seconds(verb, code) 0;
        /// Calls to the API server delayed by --max-api-calls
        Counter api_calls_delayed() 0;
        /// Clusters whose first reconcile was delayed by --max-starts-per-second
        Counter starts_delayed() 0;
        /// Connections to members that were closed by --max-idle-connections
        Counter idle_connections_closed() 0;
        /// Attempts to replace a member that were delayed by --max-concurrent-replacements
        Counter replacements_delayed() 0;
        /// Kubernetes Events that were dropped because the queue was full or the write failed
        Counter events_dropped() 0;
        /// Latency of calls to a member's etcd. Code is none if there was no response
        Histogram etcd_call_duration_seconds(call, code) 0;
        /// When the API server last accepted this watch. Watches are renewed every minute, so an older value means a broken
        /// watch
        Gauge watch_accepted_timestamp_seconds(resource, namespace) 0;
    }
}

metrics! {
    /// Sums over all clusters, and the metrics of schedules. Rebuilt at each scrape, so that what is deleted leaves no series.
    FleetMetrics {
        /// Clusters by condition
        Gauge clusters_by_condition(condition, status, reason) 0;
        /// Members by role (voter, learner, unlisted) and health
        Gauge members(role, state) 0;
        /// Members that are joining, leaving or restarting
        Gauge changes_in_flight(change) 0;
        /// Snapshot schedules that are stale, whose last sample restore failed, or whose continuous backup lags
        Gauge schedules_in_trouble(reason) 0;
        /// 1 if a schedule has stored no snapshot for two scheduled runs, even while it is suspended. 0 while its cluster is
        /// scaled to zero
        Gauge schedule_stale(namespace, etcd_cluster, schedule) 1;
        /// When the backup becomes stale: the second scheduled run after the last stored snapshot, or after the schedule's
        /// creation. Absent while the cluster is scaled to zero
        Gauge schedule_deadline_timestamp_seconds(namespace, etcd_cluster, schedule) 1;
        /// When a schedule last stored a snapshot
        Gauge schedule_last_success_timestamp_seconds(namespace, etcd_cluster, schedule) 1;
        /// 1 if the last sample restore of a schedule failed
        Gauge schedule_verification_failed(namespace, etcd_cluster, schedule) 1;
        /// When a snapshot of a schedule last passed a sample restore
        Gauge schedule_last_verified_timestamp_seconds(namespace, etcd_cluster, schedule) 1;
        /// Age of the newest state that a continuous backup can restore
        Gauge schedule_lag_seconds(namespace, etcd_cluster, schedule) 1;
        /// Restorable windows of a continuous backup. Each gap adds one
        Gauge schedule_windows(namespace, etcd_cluster, schedule) 1;
        /// When the newest of these windows begins
        Gauge schedule_window_start_timestamp_seconds(namespace, etcd_cluster, schedule) 1;
    }
}

macro_rules! cluster_gauges {
    ($(
        $(#[doc = $help:literal])+
        $variant:ident $name:ident($($label:ident),*) $each:literal;
    )+) => {
        /// A gauge that each cluster has. These are nearly all series of a fleet, so a scrape writes them without collecting
        /// them first.
        #[derive(Clone, Copy)]
        pub(super) enum ClusterGauge {
            $($variant,)+
        }

        impl ClusterGauge {
            pub(super) const ALL: &'static [Self] = &[$(Self::$variant,)+];

            const ROWS: &'static [Metric] = &[$(Metric {
                name: full_name!(Gauge $name),
                kind: kind_name!(Gauge),
                labels: &["namespace", "etcd_cluster", $(stringify!($label)),*],
                each: $each,
                help: concat!($($help),+).trim_ascii(),
            },)+];
        }
    };
}

cluster_gauges! {
    /// A cluster's condition: 1 true, 0 false, -1 unknown
    Condition cluster_condition(condition, reason) 7;
    /// 1 for the root cause among the cluster's conditions, as in `status.problem`. Absent if nothing needs a user
    Problem cluster_problem(reason) 1;
    /// 1 while a part of the spec has not reached every member
    EditPending cluster_edit_pending() 1;
    /// Members by role (voter, learner, unlisted) and health
    Members cluster_members(role, state) 12;
    /// Voters that serve linearizable reads
    ReadyMembers cluster_ready_members() 1;
    /// Voters that can still fail without losing quorum. -1 if quorum is lost
    QuorumMargin cluster_quorum_margin() 1;
    /// Members that are joining, leaving or restarting
    Changes cluster_changes_in_flight(change) 3;
    /// When the cluster began to wait for the current reason
    WaitingSince cluster_waiting_since_timestamp_seconds(reason) 1;
    /// Size of the leader's database file
    DbSize cluster_db_size_bytes() 1;
    /// Database size at which etcd raises NOSPACE and refuses writes
    DbQuota cluster_db_quota_bytes() 1;
    /// When the certificate that the cluster's members use expires
    CertificateExpiry cluster_certificate_expiry_timestamp_seconds(port) 2;
}

/// Takes one series: its cluster, the values of its other labels, and its value.
type OnSeries<'a> = &'a mut dyn FnMut(&ClusterKey, &[&'static str], i64);

impl ClusterGauge {
    /// Writes the series that `each` yields. Like every metric, a gauge without series is left out.
    pub(super) fn encode(
        self,
        encoder: &mut DescriptorEncoder<'_>,
        each: impl Fn(OnSeries<'_>),
    ) -> fmt::Result {
        let mut is_empty = true;
        each(&mut |_, _, _| is_empty = false);
        let Some(row) = Self::ROWS.get(self as usize).filter(|_| !is_empty) else { return Ok(()) };
        let name = row.name.trim_start_matches("etcd_operator_");
        let mut family = encoder.encode_descriptor(name, row.help, None, MetricType::Gauge)?;
        let mut result = Ok(());
        each(&mut |key, others, value| {
            let values =
                [key.namespace.as_str(), key.name.as_str()].into_iter().chain(others.iter().copied());
            let labels: Vec<(&str, &str)> = row.labels.iter().copied().zip(values).collect();
            result = result.and_then(|()| family.encode_family(&labels)?.encode_gauge(&value));
        });
        result
    }
}
