//! The messages between a member's actor and its supervisor. The actor reports what it has learned, and the supervisor sends
//! the input of its next reconcile.
//!
//! An actor decides only on an input that includes its last report. That input also shows the actor's last write, as far as the
//! cache does, and the member list that the guard has reported before its last answer.

use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
    time::Duration,
};

use super::earliest;
use crate::{
    endpoint::endpoint,
    etcd::Probe,
    ids::Uid,
    memory::{ClusterMemory, MemberMemory, idle},
    observed::{Endpoint, ObservedCluster},
    situation::MemberSituation,
    time::Time,
};

/// What a member's actor tells the supervisor.
#[derive(Debug, Clone)]
pub struct MemberReport {
    /// How many inputs the actor has asked for. A report with the same number as the last one asks for none.
    pub(super) input_request: u64,
    /// When its last probe ended.
    pub(super) probed_at: Time,
    pub(super) memory: MemberMemory,
    /// Whether the cluster's next decision may depend on it.
    pub(super) is_news: bool,
}

/// What the supervisor tells a member's actor.
#[derive(Debug, Clone)]
pub struct MemberInput {
    /// The input of the next decision.
    pub situation: MemberSituation,
    /// The version of the EtcdMember in that situation.
    pub resource_version: String,
    /// Where the member is probed. None if its etcd cannot run.
    pub endpoint: Option<Endpoint>,
    /// See [`ClusterMemory::signals`].
    pub signals: u64,
    /// A hash of what calls for a new probe when it changes: whether each Pod is up, whether the member's own etcd runs, and
    /// the signals. A Pod that goes may take the quorum with it.
    pub probe_triggers: u64,
    /// The probe interval, if the cluster is idle.
    pub idle_interval: Option<Duration>,
    /// The last [`MemberReport::input_request`] that it answers.
    pub(super) input_request: u64,
}

/// The supervisor's side, for one run of one member's actor.
#[derive(Debug, Clone, Default)]
pub struct MemberFeed {
    /// These two are from the last report.
    input_request: u64,
    probed_at: Time,
    /// A hash of the last input that was sent.
    sent: Option<u64>,
}

impl MemberFeed {
    /// Records a report. Returns whether the cluster is to be reconciled.
    pub fn on_report(&mut self, report: MemberReport, member: &Uid, memory: &mut ClusterMemory) -> bool {
        if report.input_request != self.input_request {
            *self = Self { input_request: report.input_request, probed_at: report.probed_at, sent: None };
        }
        memory.on_member_report(member, report.memory) | report.is_news
    }

    /// Whether the actor waits for an input.
    pub fn awaits_input(&self) -> bool {
        self.sent.is_none()
    }

    /// The input to send. None if it is unchanged, the actor has not asked for it, and no probe of an idle cluster is due. An
    /// actor that waits for any other time has a timer.
    pub fn next(
        &mut self,
        member: &Uid,
        memory: &mut ClusterMemory,
        cached: &Arc<ObservedCluster>,
        now: Time,
    ) -> Option<Box<MemberInput>> {
        let own = cached.members.iter().find(|m| m.member.uid == *member)?;
        let cluster = cached.cluster.present();
        // A repair of metadata is retried without an event.
        let is_idle = memory.is_idle() && own.metadata_drift.is_empty();
        let mut input = Box::new(MemberInput {
            situation: memory.member(cached, member, now)?,
            resource_version: own.resource_version.clone(),
            endpoint: endpoint(own, cluster.and_then(|cluster| cluster.recorded.cluster_id)),
            signals: memory.signals(),
            probe_triggers: probe_triggers(cached, member, memory.signals()),
            idle_interval: cluster.filter(|_| is_idle).map(|cluster| idle::intervals(cluster).1),
            input_request: self.input_request,
        });
        let is_probe_due =
            input.idle_interval.is_some_and(|every| now.since(self.probed_at) >= earliest(every));
        let hash = Some(input.hash_without_time());
        (std::mem::replace(&mut self.sent, hash) != hash || is_probe_due).then_some(input)
    }
}

impl MemberInput {
    /// A hash of the objects and the member list, for which a member may wait.
    pub(super) fn hash_of_objects(&self) -> u64 {
        let (s, mut hasher) = (&self.situation, DefaultHasher::new());
        (&self.resource_version, self.probe_triggers, &s.facts.pod, &s.facts.pvc, &s.list).hash(&mut hasher);
        hasher.finish()
    }

    fn hash_without_time(&mut self) -> u64 {
        let (s, mut hasher) = (&mut self.situation, DefaultHasher::new());
        let now = std::mem::take(&mut s.now);
        // `Probe::Unknown` holds the time at which the situation was built.
        let unknown = matches!(s.facts.probe, Probe::Unknown { .. })
            .then(|| std::mem::replace(&mut s.facts.probe, Probe::Unknown { since: s.now }));
        (&*s, &self.resource_version, self.probe_triggers, self.idle_interval).hash(&mut hasher);
        s.now = now;
        unknown.into_iter().for_each(|probe| s.facts.probe = probe);
        hasher.finish()
    }
}

fn probe_triggers(cached: &ObservedCluster, member: &Uid, signals: u64) -> u64 {
    let mut hasher = DefaultHasher::new();
    signals.hash(&mut hasher);
    for (m, pod) in cached.members.iter().filter_map(|m| Some((m, m.pod.present()?))) {
        if m.member.uid == *member {
            (pod.ip, pod.running, pod.ended).hash(&mut hasher);
        }
        // A new Pod changes nothing for the others until it is Ready.
        if pod.ready || pod.gated || pod.deleting || pod.restarts > 0 {
            (&pod.uid, pod.ready, pod.gated, pod.deleting, pod.restarts).hash(&mut hasher);
        }
    }
    hasher.finish()
}
