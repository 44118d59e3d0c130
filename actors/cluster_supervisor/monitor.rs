//! Signals instead of polls: the standing connection to one voter, and what an idle cluster gives up.
//!
//! A signal only makes the members probe and the guard read the member list. It is never evidence itself.

use std::time::Duration;

use etcd_operator_core::{
    backoff::Backoff,
    cluster::RESYNC_INTERVAL,
    endpoint::{endpoint, endpoints},
    etcd::{EtcdFailure, Heartbeat},
    ids::Uid,
    links,
    memory::{ClusterMemory, idle},
    observed::{Endpoint, ObservedCluster},
    situation::{ClusterSituation, MemberFacts},
    time::Time,
};
use ractor::ActorRef;

use super::SupervisorState;
use crate::{messages::SupervisorMsg, tasks::Tasks};

/// How long an idle cluster keeps its view and its connections, so that the members finish their reconciles and probes.
pub(super) const RELEASE_DELAY: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Monitor {
    /// The monitored member, and the task with the connection.
    running: Option<(Endpoint, Tasks)>,
    /// The followers whose links are read while the cluster is idle, and the task that reads them.
    links: Option<(Vec<(Uid, Endpoint)>, Tasks)>,
    backoff: Backoff,
    not_before: Time,
}

impl Default for Monitor {
    fn default() -> Self {
        let backoff = Backoff::new(Duration::from_millis(500), RESYNC_INTERVAL);
        Self { running: None, links: None, backoff, not_before: Time(0) }
    }
}

impl Monitor {
    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    pub(super) fn stop(&mut self) {
        (self.running, self.links) = (None, None);
    }
}

impl SupervisorState {
    /// Keeps the standing connection on the member that core chooses. Returns the requeue delay.
    pub(super) fn reconcile_monitor(
        &mut self,
        myself: &ActorRef<SupervisorMsg>,
        s: &ClusterSituation,
        observed: &ObservedCluster,
    ) -> Duration {
        let member = idle::to_monitor(s).map(|m| m.member.uid.clone());
        let member = observed.members.iter().find(|m| Some(&m.member.uid) == member.as_ref());
        let target = member.and_then(|m| endpoint(m, s.cluster.recorded.cluster_id));
        self.monitor.running.take_if(|(monitored, _)| Some(&*monitored) != target.as_ref());
        let (Some(member), Some(target), None) = (member, target, &self.monitor.running) else {
            return RESYNC_INTERVAL;
        };
        if s.now < self.monitor.not_before {
            return self.monitor.not_before.since(s.now);
        }
        self.start_monitor(myself, member.member.uid.clone(), target);
        RESYNC_INTERVAL
    }

    pub(super) fn start_monitor(&mut self, myself: &ActorRef<SupervisorMsg>, uid: Uid, target: Endpoint) {
        let (me, shared) = (myself.clone(), self.shared.clone());
        let on_heartbeat = move |heartbeat: Heartbeat| {
            if shared.with(|memory| memory.is_outdated_by(&uid, &heartbeat)) {
                let _ = me.cast(SupervisorMsg::Signal);
            }
        };
        let (reader, monitored, mut task) = (self.reader.clone(), target.clone(), Tasks::default());
        let monitor = async move { reader.monitor(&monitored, &on_heartbeat).await };
        task.run(myself, monitor, SupervisorMsg::MonitorEnded, SupervisorMsg::Panicked);
        self.monitor.running = Some((target, task));
    }

    /// Reads the links of an idle cluster. etcd sends no event for a link between followers.
    pub(super) fn monitor_links(
        &mut self,
        myself: &ActorRef<SupervisorMsg>,
        s: &ClusterSituation,
        observed: &ObservedCluster,
    ) {
        if !self.releases {
            return;
        }
        let target = |m: &MemberFacts| {
            let member = observed.members.iter().find(|member| member.member.uid == m.member.uid)?;
            Some((m.member.uid.clone(), endpoint(member, s.cluster.recorded.cluster_id)?))
        };
        let targets: Vec<(Uid, Endpoint)> = idle::to_read_links(s).filter_map(target).collect();
        if self.monitor.links.as_ref().is_some_and(|(known, _)| *known == targets) {
            return;
        }
        let (reader, shared, clock) = (self.reader.clone(), self.shared.clone(), self.context.clock.clone());
        let (members, mut task) = (targets.clone(), Tasks::default());
        let until_a_change = async move {
            loop {
                // Ends on a full second, so that many clusters share one wake of the process.
                tokio::time::sleep(links::IDLE_INTERVAL - Duration::from_millis(clock.now().0 % 1_000)).await;
                for (member, target) in &members {
                    // A member that cannot be read for long turns unready, and the hourly probe reports other causes.
                    let Ok(metrics) = reader.peers(target).await else { continue };
                    if shared.with(|memory| {
                        memory.read_peers(member, target.pod_uid.clone(), &metrics, clock.now())
                    }) {
                        return;
                    }
                }
            }
        };
        if !targets.is_empty() {
            task.run(myself, until_a_change, |()| SupervisorMsg::Signal, SupervisorMsg::Panicked);
        }
        self.monitor.links = Some((targets, task));
    }

    /// Until there is a new connection the cluster is not idle, so it is polled.
    pub(super) fn on_monitor_ended(&mut self, failure: &EtcdFailure) {
        tracing::debug!(%failure, "the standing connection has ended");
        let now = self.context.clock.now();
        self.monitor.stop();
        self.monitor.not_before = now + self.monitor.backoff.failed(now);
        self.on_signal();
    }

    pub(super) fn on_signal(&mut self) {
        self.start_reconciling();
        self.shared.with(ClusterMemory::signal);
        self.monitor.links = None;
        self.list_requested_at = None;
        self.requeue.changed();
    }

    pub(super) fn set_idle(&mut self, idle: bool) {
        self.releases = idle;
        self.monitor.links.take_if(|_| !idle);
        self.shared.with(|memory| memory.set_idle(idle));
    }

    /// Frees what the next reconcile can get again. Returns the requeue delay.
    pub(super) fn release(&mut self) -> Duration {
        let observed = self.shared.with(ClusterMemory::drop_view);
        observed.iter().flat_map(|observed| endpoints(observed)).for_each(|m| self.reader.disconnect(&m));
        self.context.reads.release(&self.key);
        self.tasks.reap();
        self.last_status = Default::default();
        let cluster = observed.as_ref().and_then(|observed| observed.cluster.present());
        let resync = cluster.map_or(RESYNC_INTERVAL, |cluster| idle::intervals(cluster).0);
        let users = self.users.next_step().filter(|_| cluster.is_some_and(|cluster| cluster.root.is_some()));
        users.map_or(resync, |at| at.since(self.context.clock.now()).clamp(RESYNC_INTERVAL, resync))
    }
}
