//! The operator's Prometheus metrics. A cluster's gauges are built at each scrape from its last status report.

mod clusters;
mod schedules;
mod table;

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use etcd_operator_core::{
    guard::{Answer, Change},
    reason::Reason,
    status::{ClusterGauges, Report},
    time::Time,
};
use etcd_operator_kubernetes::{
    client::metrics::Request, client::supervisor::TaskSupervisor, ports::ClusterKey,
};
use prometheus_client::{collector::Collector, encoding::DescriptorEncoder, registry::Registry};

use clusters::{ClusterState, Clusters};
use schedules::ScheduleSource;
pub use table::Metric;
use table::{FleetMetrics, ProcessMetrics};

/// The operator's metrics. Clones share them.
#[derive(Debug, Clone)]
pub struct Metrics(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    process: ProcessMetrics,
    clusters: Mutex<Clusters>,
    /// By owned shard.
    schedules: Mutex<BTreeMap<u32, ScheduleSource>>,
    /// Whether each cluster has series of its own.
    per_cluster: bool,
}

impl Collector for Metrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.0.process.encode(&mut encoder)?;
        let gauges = FleetMetrics::new();
        self.set_schedule_gauges(&gauges);
        let clusters = self.clusters();
        clusters::set_sums(&clusters, &gauges);
        gauges.encode(&mut encoder)?;
        if self.0.per_cluster { clusters::encode(&clusters, &mut encoder) } else { Ok(()) }
    }
}

impl Metrics {
    /// Creates the metrics in `registry`. Without `per_cluster`, only sums over the clusters are served.
    pub fn register(registry: &mut Registry, per_cluster: bool) -> Self {
        let inner = Inner {
            process: ProcessMetrics::new(),
            clusters: Mutex::default(),
            schedules: Mutex::default(),
            per_cluster,
        };
        inner.process.build_info(env!("CARGO_PKG_VERSION")).set(1);
        // Present from the start, so that their absence means that no operator is running.
        inner.process.leader();
        inner.process.another_operator_running();
        // Prometheus misses the first increment of a counter that did not exist before.
        inner.process.api_calls_delayed();
        inner.process.starts_delayed();
        inner.process.idle_connections_closed();
        inner.process.replacements_delayed();
        inner.process.events_dropped();
        for actor in ["supervisor", "guard", "member", TaskSupervisor::CONTROLLER, TaskSupervisor::CACHE] {
            inner.process.actor_restarts(actor);
        }
        let metrics = Self(Arc::new(inner));
        registry.sub_registry_with_prefix("etcd_operator").register_collector(Box::new(metrics.clone()));
        metrics
    }

    /// This process is the leader from now until it exits.
    pub fn set_leader(&self) {
        self.0.process.leader().set(1);
    }

    /// Whether another operator blocks this one.
    pub fn set_another_operator_running(&self, running: bool) {
        self.0.process.another_operator_running().set(running.into());
    }

    /// Whether this process owns a shard.
    pub fn set_shard_owned(&self, shard: u32, owned: bool) {
        self.0.process.shard_owned(&shard.to_string()).set(owned.into());
        if !owned {
            self.sources().remove(&shard);
        }
    }

    pub(crate) fn cluster_added(&self) {
        self.0.process.clusters().inc();
    }

    pub(crate) fn cluster_removed(&self, key: &ClusterKey) {
        self.0.process.clusters().dec();
        self.cluster_gone(key);
    }

    /// Stores a cluster's status report.
    pub(crate) fn reported(&self, key: &ClusterKey, report: &Report, values: ClusterGauges, now: Time) {
        let mut clusters = self.clusters();
        match clusters.get_mut(key) {
            Some(state) => **state = ClusterState::new(Some(&**state), report, values, now),
            None => _ = clusters.insert(key.clone(), Box::new(ClusterState::new(None, report, values, now))),
        }
    }

    /// Removes the cluster's series.
    pub(crate) fn cluster_gone(&self, key: &ClusterKey) {
        self.clusters().remove(key);
    }

    /// The guard answered a request after this time.
    pub(crate) fn answered(&self, change: &Change, answer: &Answer, took: Duration) {
        let (decision, reason) = match answer {
            Answer::Done | Answer::Defragmented(_) => ("done", None),
            Answer::Wait { reason, .. } => ("wait", Some(*reason)),
            Answer::Refused(reason) => ("refuse", Some(*reason)),
        };
        self.0.process.guard_decisions(change_label(change), decision, reason_label(reason)).inc();
        self.0.process.guard_decision_duration_seconds().observe(took.as_secs_f64());
    }

    /// A write to Kubernetes was started.
    pub(crate) fn acted(&self, name: &str, why: Option<Reason>) {
        self.0.process.actions(name, reason_label(why)).inc();
    }

    /// A lost member is being replaced.
    pub(crate) fn replaced(&self, why: Reason) {
        self.0.process.replacements(why.as_str()).inc();
    }

    /// A spec has a risky or unsupported setting.
    pub(crate) fn spec_warning(&self, reason: Reason) {
        self.0.process.spec_warnings(reason.as_str()).inc();
    }

    /// A wake was queued for this long.
    pub(crate) fn observe_queue_time(&self, actor: &str, after: Duration) {
        self.0.process.queue_duration_seconds(actor).observe(after.as_secs_f64());
    }

    /// An actor, a controller's task or a watch crashed and will be restarted.
    pub fn restarted(&self, actor: &str) {
        self.0.process.actor_restarts(actor).inc();
    }

    /// A call to the API server waits because of --max-api-calls.
    pub fn api_call_delayed(&self) {
        self.0.process.api_calls_delayed().inc();
    }

    /// A supervisor's start waits because of --max-starts-per-second.
    pub(crate) fn start_delayed(&self) {
        self.0.process.starts_delayed().inc();
    }

    /// A connection to a member was closed because of --max-idle-connections.
    pub fn idle_connection_closed(&self) {
        self.0.process.idle_connections_closed().inc();
    }

    /// A replacement waits because of --max-concurrent-replacements.
    pub(crate) fn replacement_delayed(&self) {
        self.0.process.replacements_delayed().inc();
    }

    /// An Event did not fit into the queue, or could not be written.
    pub fn event_dropped(&self) {
        self.0.process.events_dropped().inc();
    }

    /// A request to the API server has finished.
    pub fn observe_api_call(&self, request: &Request, now: Time) {
        let code = request.code.map_or_else(|| "none".to_owned(), |code| code.to_string());
        let took = request.took.as_secs_f64();
        self.0.process.api_call_duration_seconds(request.verb, &code).observe(took);
        if let Some((resource, namespace)) = request.accepted_watch() {
            self.0.process.watch_accepted_timestamp_seconds(resource, namespace).set(seconds(now));
        }
    }

    /// A call to a member's etcd has finished.
    pub fn observe_etcd_call(&self, call: &str, code: &str, took: Duration) {
        self.0.process.etcd_call_duration_seconds(call, code).observe(took.as_secs_f64());
    }

    // Every write replaces whole values, so the map stays valid after a panic under the lock.
    fn clusters(&self) -> MutexGuard<'_, Clusters> {
        self.0.clusters.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn change_label(change: &Change) -> &'static str {
    match change {
        Change::Add { .. } => "add",
        Change::Promote { .. } => "promote",
        Change::Update { .. } => "update",
        Change::Remove { .. } => "remove",
        Change::Restart { .. } => "restart",
        Change::MoveLeader { .. } => "move_leader",
        Change::Defragment { .. } => "defragment",
    }
}

fn reason_label(reason: Option<Reason>) -> &'static str {
    reason.map_or("", Reason::as_str)
}

fn seconds(time: Time) -> i64 {
    i64::try_from(time.0 / 1000).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restarts_of_controllers_are_counted_from_zero() {
        let mut registry = Registry::default();
        let metrics = Metrics::register(&mut registry, true);
        for count in 0..2 {
            let mut text = String::new();
            prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
            assert!(
                text.contains(&format!("actor_restarts_total{{actor=\"controller\"}} {count}\n")),
                "{text}"
            );
            metrics.restarted(TaskSupervisor::CONTROLLER);
        }
    }

    #[test]
    fn dropped_events_are_counted_from_zero() {
        let mut registry = Registry::default();
        let metrics = Metrics::register(&mut registry, true);
        for count in 0..2 {
            let mut text = String::new();
            prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
            let series = format!("\netcd_operator_events_dropped_total {count}\n");
            assert!(text.replace("{}", "").contains(&series), "{text}");
            metrics.event_dropped();
        }
    }
}
