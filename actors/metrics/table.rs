//! The table of metrics. A row is all that there is to say about one: /metrics, its help text, `docs/metrics.md` and the
//! function that gives a series come from it.

use std::fmt;

use prometheus_client::{
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{TypedMetric, counter::Counter, family::Family, gauge::Gauge, histogram::Histogram},
};

/// One row, for documentation.
#[derive(Debug, Clone, Copy)]
pub struct Metric {
    /// Its name as it is queried.
    pub name: &'static str,
    /// `counter`, `gauge` or `histogram`.
    pub kind: &'static str,
    /// Its labels.
    pub labels: &'static [&'static str],
    /// Most series that one cluster has of it. 0 if their number does not depend on clusters.
    pub each: usize,
    /// What it says.
    pub help: &'static str,
}

/// Labels that only exist beside their successor: the deprecated name, and the one to use.
const DEPRECATED_LABELS: [(&str, &str); 2] = [("cluster", "etcd_cluster"), ("name", "action")];

impl Metric {
    /// The label that it has beside `labels`, unless deprecated series are turned off. Every metric of a cluster has
    /// `cluster`, so that two of them still match in a query without `on`.
    pub fn deprecated_label(&self) -> Option<&'static str> {
        DEPRECATED_LABELS.iter().find(|(_, new)| self.labels.contains(new)).map(|(old, _)| *old)
    }

    /// Every metric of the operator.
    pub fn all() -> impl Iterator<Item = &'static Self> {
        OfProcess::ROWS.iter().chain(OfClusters::ROWS)
    }
}

type Labels = Vec<(&'static str, String)>;

/// Adds the deprecated label, with the value of its successor unless `value` is given.
fn with_deprecated(mut labels: Labels, value: Option<&str>) -> Labels {
    for (old, new) in DEPRECATED_LABELS {
        if let Some((_, same)) = labels.iter().find(|(name, _)| *name == new) {
            labels.push((old, value.unwrap_or(same).to_owned()));
        }
    }
    labels
}

/// How a series begins, and how its name ends.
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
    /// A healthy call takes milliseconds, and none may take longer than ten seconds. A question to the guard may.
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
            /// Whether series have the deprecated labels.
            deprecated: bool,
            $($name: Family<Labels, $kind>,)+
        }

        impl $table {
            pub(super) fn new(deprecated: bool) -> Self {
                Self { deprecated, $($name: Family::new_with_constructor(<$kind as Kind>::begin as fn() -> $kind),)+ }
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
                    self.$name.get_or_create_owned(&if self.deprecated { with_deprecated(labels, None) } else { labels })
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
    /// What concerns the process. It lives as long.
    OfProcess {
        /// 1, with the operator's version
        Gauge build_info(version) 0;
        /// 1 while this process holds the Lease and works, 0 while it stands by
        Gauge leader() 0;
        /// 1 while this process works on the clusters of this shard
        Gauge shard_owned(shard) 0;
        /// 1 while this operator does nothing because another one manages the same clusters
        Gauge another_operator_running() 0;
        /// Clusters that this process manages
        Gauge clusters() 0;
        /// Membership changes and restarts that members asked for, by answer: done, wait or refuse
        Counter guard_decisions(change, decision, reason) 0;
        /// Time from a member's question to the guard's answer
        Histogram guard_decision_duration_seconds() 0;
        /// Writes to Kubernetes that were started. Some say why
        Counter actions(action, reason) 0;
        /// Members given up and replaced because they or their data were lost
        Counter replacements(reason) 0;
        /// Specs found with a risky or unsupported setting
        Counter spec_warnings(reason) 0;
        /// Actors restarted after a failure. Each is a bug worth reporting
        Counter actor_restarts(actor) 0;
        /// Time that news waited for an actor. It grows when the operator lacks CPU
        Histogram queue_duration_seconds(actor) 0;
        /// Time until the API server answered, watches and the Lease included. Code is none if it did not
        Histogram api_call_duration_seconds(verb, code) 0;
        /// Calls to the API server delayed by --max-api-calls
        Counter api_calls_delayed() 0;
        /// Clusters whose first look was delayed by --max-starts-per-second
        Counter starts_delayed() 0;
        /// Connections to members that were closed by --max-idle-connections
        Counter idle_connections_closed() 0;
        /// Tries to replace a member that were put off by --max-concurrent-replacements
        Counter replacements_delayed() 0;
        /// Kubernetes Events that were dropped because the queue was full or the write failed
        Counter events_dropped() 0;
        /// Time until a member's etcd answered. Code is none if it did not
        Histogram etcd_call_duration_seconds(call, code) 0;
        /// When the API server last accepted this watch. It ends each within a minute, so an older one is broken
        Gauge watch_accepted_timestamp_seconds(resource, namespace) 0;
        /// Deprecated, use guard_decisions_total. Verdicts of the guard: allow, already-done, wait or refuse
        Counter guard_verdicts(change, verdict, reason) 0;
        /// Deprecated, use etcd_call_duration_seconds_count. Membership calls made to etcd
        Counter membership_calls(name) 0;
    }
}

impl OfProcess {
    /// The series of an action that has another value in the deprecated label `name`.
    pub(super) fn renamed_actions(&self, action: &str, reason: &str, name: &str) -> Counter {
        let labels = vec![("action", action.to_owned()), ("reason", reason.to_owned())];
        self.actions.get_or_create_owned(&with_deprecated(labels, Some(name)))
    }
}

metrics! {
    /// What concerns clusters. Made again for each scrape, so that nothing is left of a cluster that is gone.
    OfClusters {
        /// Clusters by condition
        Gauge clusters_by_condition(condition, status, reason) 0;
        /// Members by role (voter, learner, unlisted) and health
        Gauge members(role, state) 0;
        /// Members that are joining, leaving or restarting
        Gauge changes_in_flight(change) 0;
        /// Snapshot schedules that are stale, or whose last sample restore failed
        Gauge schedules_in_trouble(reason) 0;
        /// 1 if a schedule has stored no snapshot for two of its times. 0 while it is suspended or its cluster is paused
        Gauge schedule_stale(namespace, etcd_cluster, schedule) 1;
        /// When a schedule last stored a snapshot
        Gauge schedule_last_success_timestamp_seconds(namespace, etcd_cluster, schedule) 1;
        /// 1 if the last sample restore of a schedule failed
        Gauge schedule_verification_failed(namespace, etcd_cluster, schedule) 1;
        /// When a snapshot of a schedule last passed a sample restore
        Gauge schedule_last_verified_timestamp_seconds(namespace, etcd_cluster, schedule) 1;
        /// A cluster's condition: 1 true, 0 false, -1 unknown
        Gauge cluster_condition(namespace, etcd_cluster, condition, reason) 6;
        /// Members by role (voter, learner, unlisted) and health
        Gauge cluster_members(namespace, etcd_cluster, role, state) 12;
        /// Voters that serve linearizable reads
        Gauge cluster_ready_members(namespace, etcd_cluster) 1;
        /// Voters that may still be lost before the quorum is. -1 if it is lost
        Gauge cluster_quorum_margin(namespace, etcd_cluster) 1;
        /// Members that are joining, leaving or restarting
        Gauge cluster_changes_in_flight(namespace, etcd_cluster, change) 3;
        /// Since when the cluster has waited for the same thing
        Gauge cluster_waiting_since_timestamp_seconds(namespace, etcd_cluster, reason) 1;
        /// Size of the leader's database file
        Gauge cluster_db_size_bytes(namespace, etcd_cluster) 1;
        /// Size of a database file at which etcd stops taking writes
        Gauge cluster_db_quota_bytes(namespace, etcd_cluster) 1;
        /// When the certificate that a cluster's members have expires
        Gauge cluster_certificate_expiry_timestamp_seconds(namespace, etcd_cluster, port) 2;
    }
}
