//! Signals instead of polls: the standing connection to one voter, and the links of an idle cluster.
//!
//! A signal only makes the members probe and the guard read the member list. It is never evidence itself.

use std::time::Duration;

use etcd_operator_core::{
    backoff::Backoff,
    cluster::RESYNC_INTERVAL,
    endpoint::endpoint,
    etcd::{EtcdFailure, Heartbeat, MemberStatus},
    ids::Uid,
    links,
    memory::idle,
    observed::{Endpoint, ObservedCluster},
    situation::{ClusterSituation, MemberFacts},
    time::Time,
    topics::maintenance::compaction::Budget,
};
use etcd_operator_etcd::Growth;
use ractor::ActorId;
use tokio::sync::watch;

use super::scope::Scope;
use crate::{
    children::Children,
    messages::{MemberMsg, SupervisorMsg},
    tasks::Tasks,
};

#[derive(Debug)]
pub(super) struct Monitor {
    /// The monitored member, and the task with the connection.
    running: Option<(Endpoint, Tasks)>,
    /// That member's status when the connection was opened, if its actor had not probed it yet.
    first: Option<Box<MemberStatus>>,
    /// The followers whose links are read while the cluster is idle, and the task that reads them.
    links: Option<(Vec<(ActorId, Endpoint)>, Tasks)>,
    /// See [`Growth::budget`].
    budget: watch::Sender<Option<Budget>>,
    backoff: Backoff,
    not_before: Time,
}

impl Default for Monitor {
    fn default() -> Self {
        let backoff = Backoff::new(Duration::from_millis(500), RESYNC_INTERVAL);
        Self {
            running: None,
            first: None,
            links: None,
            budget: watch::Sender::new(None),
            backoff,
            not_before: Time(0),
        }
    }
}

impl Monitor {
    /// Keeps the standing connection on the member that core chooses. Without one the cluster is not idle, so it is polled.
    pub(super) fn step(
        &mut self,
        scope: &Scope,
        s: &ClusterSituation,
        observed: &ObservedCluster,
    ) -> Option<Duration> {
        let member = idle::to_monitor(s).map(|m| m.member.uid.clone());
        let member = observed.members.iter().find(|m| Some(&m.member.uid) == member.as_ref());
        let target = member.and_then(|m| endpoint(m, s.cluster.recorded.cluster_id));
        self.running.take_if(|(monitored, _)| Some(&*monitored) != target.as_ref());
        match member.zip(target) {
            None => return Some(RESYNC_INTERVAL),
            Some(_) if self.running.is_some() => {}
            Some(_) if s.now < self.not_before => return Some(self.not_before.since(s.now)),
            Some((member, target)) => self.connect(scope, member.member.uid.clone(), target, None),
        }
        None
    }

    /// `first` is the member's status, if its actor has not probed it yet.
    pub(super) fn connect(
        &mut self,
        scope: &Scope,
        uid: Uid,
        target: Endpoint,
        first: Option<Box<MemberStatus>>,
    ) {
        self.first = first;
        let me = scope.me.actor().clone();
        let on_heartbeat =
            move |heartbeat| drop(me.cast(SupervisorMsg::Heartbeat(uid.clone(), Box::new(heartbeat))));
        let (reader, monitored, mut task) = (scope.reader.clone(), target.clone(), Tasks::default());
        let (me, budget) = (scope.me.actor().clone(), self.budget.subscribe());
        let on_sample = move |status| drop(me.cast(SupervisorMsg::Sampled(Box::new(status))));
        let monitor = async move {
            reader.monitor(&monitored, &on_heartbeat, Some(Growth { budget, on_sample: &on_sample })).await
        };
        task.run(scope.me.actor(), monitor, SupervisorMsg::MonitorEnded, SupervisorMsg::Panicked);
        self.running = Some((target, task));
    }

    /// Has the database measured while clients write, often enough to keep it below `budget`.
    pub(super) fn sample_below(&self, budget: Option<Budget>) {
        self.budget.send_if_modified(|known| std::mem::replace(known, budget) != budget);
    }

    /// Whether this member's heartbeat shows a change in etcd.
    pub(super) fn shows_change(&self, scope: &Scope, member: &Uid, heartbeat: &Heartbeat) -> bool {
        scope.memory.is_outdated_by(member, self.first.as_deref(), heartbeat)
    }

    /// Reads the links of an idle cluster, and passes them to the members' actors. etcd sends no event for a link between followers.
    pub(super) fn watch_links(
        &mut self,
        scope: &Scope,
        children: &Children,
        s: &ClusterSituation,
        observed: &ObservedCluster,
    ) {
        let target = |m: &MemberFacts| {
            let member = observed.members.iter().find(|member| member.member.uid == m.member.uid)?;
            Some((children.member(&m.member.uid)?.clone(), endpoint(member, s.cluster.recorded.cluster_id)?))
        };
        let members = Vec::from_iter(idle::to_read_links(s).filter_map(target));
        let targets = Vec::from_iter(members.iter().map(|(actor, target)| (actor.get_id(), target.clone())));
        if self.links.as_ref().is_some_and(|(known, _)| *known == targets) {
            return;
        }
        let (reader, clock, mut task) = (scope.reader.clone(), scope.context.clock.clone(), Tasks::default());
        let read = async move {
            loop {
                // Ends on a full second, so that many clusters share one wake of the process.
                tokio::time::sleep(links::IDLE_INTERVAL - Duration::from_millis(clock.now().0 % 1_000)).await;
                for (actor, target) in &members {
                    // A member that cannot be read for long turns unready, and the hourly probe reports other causes.
                    if let Ok(metrics) = reader.peers(target).await {
                        let _ = actor.cast(MemberMsg::Peers(target.pod_uid.clone(), Box::new(metrics)));
                    }
                }
            }
        };
        if !targets.is_empty() {
            task.run(scope.me.actor(), read, |()| SupervisorMsg::LinkChanged, SupervisorMsg::Panicked);
        }
        self.links = Some((targets, task));
    }

    pub(super) fn stop_links(&mut self) {
        self.links = None;
    }

    pub(super) fn stop(&mut self) {
        (self.running, self.links) = (None, None);
    }

    pub(super) fn on_ended(&mut self, failure: &EtcdFailure, now: Time) {
        tracing::debug!(%failure, "the standing connection has ended");
        self.stop();
        self.not_before = now + self.backoff.failed(now);
    }
}
