//! Owns the operator's own metrics. Of a cluster it keeps what its last report said, and shows that when it is asked.

mod deprecated;
mod schedules;
mod table;

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use etcd_operator_core::{
    certificates::Port,
    condition::Verdict,
    guard::Change,
    reason::Reason,
    status::{Figures, Report},
    time::Time,
};
use etcd_operator_kubernetes::{ports::ClusterKey, requests::Request, schedules::ScheduleReads};
use prometheus_client::{collector::Collector, encoding::DescriptorEncoder, registry::Registry};

use crate::messages::Answer;
pub use table::Metric;
use table::{OfClusters, OfProcess};

/// The metrics. Clones share them.
#[derive(Debug, Clone)]
pub struct Metrics(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    process: OfProcess,
    clusters: Mutex<BTreeMap<ClusterKey, Standing>>,
    /// Of each shard that is worked on.
    schedules: Mutex<BTreeMap<u32, Arc<dyn ScheduleReads>>>,
    series: Series,
}

/// Which series are served.
#[derive(Debug, Clone, Copy)]
pub struct Series {
    /// Whether each cluster has series of its own.
    pub per_cluster: bool,
    /// Whether the deprecated metrics and labels are served too.
    pub deprecated: bool,
}

/// What a cluster's last report said.
#[derive(Debug)]
struct Standing {
    conditions: Vec<(&'static str, Verdict, Reason)>,
    ready: Option<usize>,
    db_size: Option<u64>,
    certificates: BTreeMap<Port, Time>,
    figures: Figures,
    /// Since when it has waited for what it waits for.
    waits_since: Time,
}

impl Collector for Metrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.0.process.encode(&mut encoder)?;
        let shown = OfClusters::new(self.0.series.deprecated);
        for (key, standing) in self.standings().iter() {
            standing.add_to_sums(&shown);
            if self.0.series.per_cluster {
                standing.show(&shown, key);
            }
        }
        self.show_schedules(&shown);
        shown.encode(&mut encoder)
    }
}

impl Metrics {
    /// Metrics that are part of `registry`.
    pub fn register(registry: &mut Registry, series: Series) -> Self {
        let inner = Inner {
            process: OfProcess::new(series.deprecated),
            clusters: Mutex::default(),
            schedules: Mutex::default(),
            series,
        };
        inner.process.build_info(env!("CARGO_PKG_VERSION")).set(1);
        // They are there from the start, so that their absence means that there is no operator.
        inner.process.leader();
        inner.process.another_operator_running();
        // Prometheus does not see the first step of a counter that appears with it.
        inner.process.api_calls_delayed();
        inner.process.starts_delayed();
        inner.process.idle_connections_closed();
        inner.process.replacements_delayed();
        inner.process.events_dropped();
        for actor in ["supervisor", "guard", "member"] {
            inner.process.actor_restarts(actor);
        }
        let metrics = Self(Arc::new(inner));
        registry.sub_registry_with_prefix("etcd_operator").register_collector(Box::new(metrics.clone()));
        metrics
    }

    /// This process works from now on, until it ends.
    pub fn leads(&self) {
        self.0.process.leader().set(1);
    }

    /// Whether another operator keeps this one from working.
    pub fn yields(&self, yields: bool) {
        self.0.process.another_operator_running().set(yields.into());
    }

    /// Whether this process works on a shard.
    pub fn owns(&self, shard: u32, owns: bool) {
        self.0.process.shard_owned(&shard.to_string()).set(owns.into());
        if !owns {
            self.sources().remove(&shard);
        }
    }

    /// One more cluster is managed.
    pub(crate) fn supervised(&self) {
        self.0.process.clusters().inc();
    }

    /// This cluster is no longer managed here.
    pub(crate) fn unsupervised(&self, key: &ClusterKey) {
        self.0.process.clusters().dec();
        self.cluster_gone(key);
    }

    /// A cluster's report.
    pub(crate) fn reported(&self, key: &ClusterKey, report: &Report, figures: Figures, now: Time) {
        let always = [
            ("Available", Some(&report.available)),
            ("Progressing", Some(&report.progressing)),
            ("Degraded", Some(&report.degraded)),
            ("SpecWarnings", report.spec_warnings.as_ref()),
            ("DisruptionsAllowed", report.disruptions.as_ref()),
            ("UsersReady", report.users.as_ref()),
        ];
        let mut clusters = self.standings();
        let before = clusters.get(key).filter(|before| before.figures.waits_for == figures.waits_for);
        let standing = Standing {
            conditions: always
                .into_iter()
                .filter_map(|(name, c)| Some((name, c?.verdict, c?.reason)))
                .collect(),
            ready: report.ready_members,
            db_size: report.db_size,
            certificates: report.certificates.clone(),
            waits_since: before.map_or(now, |before| before.waits_since),
            figures,
        };
        clusters.insert(key.clone(), standing);
    }

    /// Nothing is reported of this cluster any more.
    pub(crate) fn cluster_gone(&self, key: &ClusterKey) {
        self.standings().remove(key);
    }

    /// The guard answered a member's question after this time.
    pub(crate) fn answered(&self, change: &Change, answer: &Answer, took: Duration) {
        let (decision, reason) = match answer {
            Answer::Done | Answer::Ended(_) => ("done", None),
            Answer::Wait { reason, .. } => ("wait", Some(*reason)),
            Answer::Refused(reason) => ("refuse", Some(*reason)),
        };
        self.0.process.guard_decisions(change_label(change), decision, word(reason)).inc();
        self.0.process.guard_decision_duration_seconds().observe(took.as_secs_f64());
    }

    /// An effect on Kubernetes was started.
    pub(crate) fn acted(&self, name: &str, why: Option<Reason>) {
        self.0.process.actions(name, word(why)).inc();
    }

    /// A lost member is being replaced.
    pub(crate) fn replaced(&self, why: Reason) {
        self.0.process.replacements(why.as_str()).inc();
    }

    /// A spec was found to ask for what may do harm or cannot be had.
    pub(crate) fn warned(&self, reason: Reason) {
        self.0.process.spec_warnings(reason.as_str()).inc();
    }

    /// An actor has got to its news after this time.
    pub(crate) fn woke(&self, actor: &str, after: Duration) {
        self.0.process.queue_duration_seconds(actor).observe(after.as_secs_f64());
    }

    /// An actor failed and will be started again.
    pub(crate) fn restarted(&self, actor: &str) {
        self.0.process.actor_restarts(actor).inc();
    }

    /// A call to the API server has to wait for others.
    pub fn delayed(&self) {
        self.0.process.api_calls_delayed().inc();
    }

    /// The work on a cluster begins later, because that on many others begins.
    pub(crate) fn start_delayed(&self) {
        self.0.process.starts_delayed().inc();
    }

    /// A connection to a member was closed, because many others are idle.
    pub fn idle_connection_closed(&self) {
        self.0.process.idle_connections_closed().inc();
    }

    /// A replacement has to wait for those of other clusters.
    pub(crate) fn replacement_delayed(&self) {
        self.0.process.replacements_delayed().inc();
    }

    /// An Event did not fit into the queue, or could not be written.
    pub fn event_dropped(&self) {
        self.0.process.events_dropped().inc();
    }

    /// A request to the API server is over.
    pub fn asked_api(&self, request: &Request, now: Time) {
        let code = request.code.map_or_else(|| "none".to_owned(), |code| code.to_string());
        let took = request.took.as_secs_f64();
        self.0.process.api_call_duration_seconds(request.verb, &code).observe(took);
        if let Some((resource, namespace)) = request.accepted_watch() {
            self.0.process.watch_accepted_timestamp_seconds(resource, namespace).set(seconds(now));
        }
    }

    /// A call to a member's etcd is over.
    pub fn asked_etcd(&self, call: &str, code: &str, took: Duration) {
        self.0.process.etcd_call_duration_seconds(call, code).observe(took.as_secs_f64());
    }

    // Each change is of whole values, so a panic in between leaves nothing half done.
    fn standings(&self) -> MutexGuard<'_, BTreeMap<ClusterKey, Standing>> {
        self.0.clusters.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Standing {
    /// Adds to the series that have no cluster's name.
    fn add_to_sums(&self, shown: &OfClusters) {
        for (condition, verdict, reason) in &self.conditions {
            let status = match verdict {
                Verdict::True => "True",
                Verdict::False => "False",
                Verdict::Unknown => "Unknown",
            };
            shown.clusters_by_condition(condition, status, reason.as_str()).inc();
        }
        for ((role, health), n) in &self.figures.members {
            shown.members(role.as_str(), health.as_str()).inc_by(whole(*n));
        }
        for (change, n) in &self.figures.moves {
            shown.changes_in_flight(change.as_str()).inc_by(whole(*n));
        }
    }

    /// Sets the series of this cluster.
    fn show(&self, shown: &OfClusters, key: &ClusterKey) {
        let (namespace, name, figures) = (&*key.namespace, &*key.name, &self.figures);
        for (condition, verdict, reason) in &self.conditions {
            let value = match verdict {
                Verdict::True => 1,
                Verdict::False => 0,
                Verdict::Unknown => -1,
            };
            shown.cluster_condition(namespace, name, condition, reason.as_str()).set(value);
        }
        for ((role, health), n) in &figures.members {
            shown.cluster_members(namespace, name, role.as_str(), health.as_str()).set(whole(*n));
        }
        for (change, n) in &figures.moves {
            shown.cluster_changes_in_flight(namespace, name, change.as_str()).set(whole(*n));
        }
        if let Some(ready) = self.ready {
            shown.cluster_ready_members(namespace, name).set(whole(ready));
        }
        if let Some(margin) = figures.quorum_margin {
            shown.cluster_quorum_margin(namespace, name).set(margin);
        }
        if let Some(reason) = figures.waits_for {
            let since = shown.cluster_waiting_since_timestamp_seconds(namespace, name, reason.as_str());
            since.set(seconds(self.waits_since));
        }
        if let Some(bytes) = self.db_size {
            shown.cluster_db_size_bytes(namespace, name).set(i64::try_from(bytes).unwrap_or(i64::MAX));
        }
        if let Some(bytes) = figures.quota {
            shown.cluster_db_quota_bytes(namespace, name).set(i64::try_from(bytes).unwrap_or(i64::MAX));
        }
        for (port, expires) in &self.certificates {
            let port = match port {
                Port::Client => "client",
                Port::Peer => "peer",
            };
            let series = shown.cluster_certificate_expiry_timestamp_seconds(namespace, name, port);
            series.set(seconds(*expires));
        }
    }
}

fn change_label(change: &Change) -> &'static str {
    match change {
        Change::Add { .. } => "add",
        Change::Promote { .. } => "promote",
        Change::Update { .. } => "update",
        Change::Remove { .. } => "remove",
        Change::Restart { .. } => "restart",
        Change::Defragment { .. } => "defragment",
    }
}

fn word(reason: Option<Reason>) -> &'static str {
    reason.map_or("", Reason::as_str)
}

fn whole(n: usize) -> i64 {
    i64::try_from(n).unwrap_or(i64::MAX)
}

fn seconds(time: Time) -> i64 {
    i64::try_from(time.0 / 1000).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_events_are_counted_from_zero() {
        let mut registry = Registry::default();
        let metrics = Metrics::register(&mut registry, Series { per_cluster: true, deprecated: false });
        for count in 0..2 {
            let mut text = String::new();
            prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
            let series = format!("\netcd_operator_events_dropped_total {count}\n");
            assert!(text.replace("{}", "").contains(&series), "{text}");
            metrics.event_dropped();
        }
    }

    #[test]
    fn the_expiry_of_a_certificate_is_shown_in_seconds_with_its_port() {
        let mut registry = Registry::default();
        let metrics = Metrics::register(&mut registry, Series { per_cluster: true, deprecated: false });
        let standing = Standing {
            conditions: Vec::new(),
            ready: None,
            db_size: None,
            certificates: [(Port::Peer, Time(9_000))].into(),
            waits_since: Time(0),
            figures: Figures::default(),
        };
        let key = ClusterKey { namespace: "ns".into(), name: "c".into(), uid: "u".into() };
        metrics.standings().insert(key, standing);
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        let series = r#"expiry_timestamp_seconds{namespace="ns",etcd_cluster="c",port="peer"} 9"#;
        assert!(text.lines().any(|line| line.ends_with(series)), "{text}");
    }
}
