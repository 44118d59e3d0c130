//! Whether a member's process runs, judged by its Pod's status and by its probe.
//!
//! A failed probe alone is no evidence. The operator may be the one that is cut off, by a NetworkPolicy or on a node without
//! a Pod network, while it reaches the API server and every member serves its clients. A Pod is Ready only while its
//! readiness probe gets a linearizable read, so a Ready Pod contradicts the failed probe. If the process is really gone, the
//! contradiction ends by itself: the kubelet notices within seconds, and Kubernetes notices a dead node within a minute.

use std::time::Duration;

use crate::{
    certificates::MemberTls,
    disk::COPY_RATE,
    etcd::Probe,
    record::LastGood,
    situation::{ClusterSituation, MemberFacts},
    spec::{Blueprint, Permit},
    state::MemberState::{BackOff, Stalled},
    view::{PodFailure, PodView, Presence},
};

/// Whether a process runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Running {
    /// The member answers.
    Yes,
    /// The member has no Pod, its Pod has terminated or has no IP, or it answers neither the operator nor the kubelet.
    No,
    /// Not probed yet, or unreachable only for the operator. Never a reason for an action.
    Unknown,
}

/// Whether there is no Pod in which a process could run.
pub fn is_idle(pod: &Presence<PodView>) -> bool {
    match pod {
        Presence::Unknown => false,
        Presence::Absent => true,
        Presence::Present(pod) => has_ended(pod),
    }
}

/// Whether no process runs in this Pod, or none yet.
pub fn has_ended(pod: &PodView) -> bool {
    pod.ended || pod.ip.is_none()
}

/// Whether the process in this Pod runs.
pub fn running(pod: &PodView, probe: &Probe) -> Running {
    match probe {
        _ if has_ended(pod) => Running::No,
        Probe::Answered { .. } => Running::Yes,
        // A lost node leaves the gate as it was, until its Pods are evicted.
        Probe::Silent { .. } if !pod.ready && (!pod.gated || pod.deleting) => Running::No,
        Probe::Silent { .. } | Probe::Unknown { .. } => Running::Unknown,
    }
}

/// The probe as the guard may use it. An answer from a terminating Pod counts as unknown, and so does silence from a Ready
/// Pod.
pub fn weighed(probe: Probe, pod: &PodView) -> Probe {
    let unknown = running(pod, &probe) == Running::Unknown;
    match probe {
        Probe::Answered { at, .. } if pod.deleting => Probe::Unknown { since: at },
        Probe::Silent { at } if unknown => Probe::Unknown { since: at },
        probe => probe,
    }
}

impl MemberFacts {
    /// Whether the member's process runs.
    pub fn running(&self) -> Running {
        match &self.pod {
            Presence::Unknown => Running::Unknown,
            Presence::Absent => Running::No,
            Presence::Present(pod) => running(pod, &self.probe),
        }
    }

    /// Whether the member is known not to run.
    pub fn is_down(&self) -> bool {
        self.running() == Running::No
    }
}

/// Whether the Pod predates the last spec change that needs a new Pod. That happens with OnDelete, or if the Pod was created
/// during the change. A Pod without a recorded generation comes from another operator or an older build. It counts only with
/// TLS, because it may mount other Secrets than its EtcdMember names.
pub(crate) fn predates_spec(m: &MemberFacts, pod: &PodView) -> bool {
    let first = u64::from(m.member.blueprint.tls == MemberTls::default());
    // Capped at the current generation, or no Pod would ever be new enough.
    let newest = m.member.pod_generation.min(m.member.generation);
    pod.ours && !pod.matches_spec && (pod.outdated || (first..newest).contains(&pod.made_from))
}

/// Whether the member's labels or annotations were edited after its Pod was created. Admission has not seen them, so it may
/// treat the next Pod differently.
pub(crate) fn predates_metadata(m: &MemberFacts) -> bool {
    m.pod.present().is_some_and(|pod| pod.made_from < m.member.metadata_generation.min(m.member.generation))
}

/// Whether the Pod predates the member's spec, and no permit replaces it yet.
pub(crate) fn has_outdated_pod(m: &MemberFacts) -> bool {
    m.pod.present().is_some_and(|pod| predates_spec(m, pod)) && !m.awaits_restart()
}

/// Whether the Pod was created from the member's current spec.
pub(crate) fn is_up_to_date(m: &MemberFacts) -> bool {
    m.pod.present().is_some_and(|pod| !predates_spec(m, pod)) && !m.awaits_restart()
}

/// Whether the member's spec has the version and the Pod settings of `blueprint`.
pub(crate) fn has_settings(m: &MemberFacts, blueprint: &Blueprint) -> bool {
    m.member.blueprint.version == blueprint.version && !m.member.blueprint.settings_differ(blueprint)
}

/// Whether etcd has started in the member's Pod and has not exited.
pub(crate) fn is_up(m: &MemberFacts) -> bool {
    // An injected container may fail beside it.
    let runs = |pod: &PodView| {
        pod.started
            && matches!(pod.trouble, None | Some(PodFailure::CannotStart(_) | PodFailure::Misconfigured(_)))
    };
    m.pod.present().is_some_and(runs) && m.stranded.is_none()
}

/// The other members in whose Pods etcd is up with the settings of `blueprint`.
pub(crate) fn up_with<'a>(
    s: &'a ClusterSituation,
    m: &'a MemberFacts,
    blueprint: &'a Blueprint,
) -> impl Iterator<Item = &'a MemberFacts> {
    let others = s.members.iter().filter(|other| other.member.name != m.member.name);
    others.filter(move |other| has_settings(other, blueprint) && is_up(other) && is_up_to_date(other))
}

/// Whether the quorum may need the member's present Pod. A Pod that has served will probably serve again, and the next may not start.
pub(crate) fn is_needed_for_quorum(s: &ClusterSituation, m: &MemberFacts) -> bool {
    m.has_served() && s.is_voter(m) && !s.has_quorum() && m.state < BackOff && !runs_elsewhere(s, m)
}

/// Whether etcd is up with this member's settings in another member's Pod.
pub(crate) fn runs_elsewhere(s: &ClusterSituation, m: &MemberFacts) -> bool {
    up_with(s, m, &m.member.blueprint).next().is_some()
}

/// How long a member must make no progress before its spec or its certificates are suspected.
pub(crate) const STUCK: Duration = Duration::from_secs(60);

/// How long the member has come no closer to serving.
pub(crate) fn stalled_for(s: &ClusterSituation, m: &MemberFacts) -> Duration {
    m.no_progress_since.map_or(Duration::ZERO, |since| s.now.since(since))
}

/// How long a member may take to load the database. etcd reports no progress meanwhile.
pub(crate) fn time_to_load(s: &ClusterSituation) -> Duration {
    Duration::from_secs(largest_database(s).map_or(0, |(_, bytes)| bytes) / COPY_RATE)
}

/// The answering member with the largest database file, and its bytes.
pub(crate) fn largest_database(s: &ClusterSituation) -> Option<(&MemberFacts, u64)> {
    s.members.iter().filter_map(|m| Some((m, m.probe.status()?.db_size))).max_by_key(|(_, bytes)| *bytes)
}

/// Whether no quorum counts on the member now: it is down, or has stayed without a leader.
pub(crate) fn is_out(m: &MemberFacts) -> bool {
    m.is_down() || (is_leaderless(m) && (m.is_stalled() || m.member.permit.is_some()))
}

/// Whether both the member and its kubelet say that it has no leader.
pub(crate) fn is_leaderless(m: &MemberFacts) -> bool {
    m.probe.status().is_some_and(|status| status.leader.is_none())
        && m.pod.present().is_some_and(|pod| !pod.ready)
}

/// Whether a majority of the voters serve, or have Ready Pods that the observer cannot reach.
pub(crate) fn may_have_quorum(s: &ClusterSituation) -> bool {
    let is_unreached =
        |m: &MemberFacts| m.running() == Running::Unknown && m.pod.present().is_some_and(|pod| pod.ready);
    s.is_quorum(|m| m.probe.serves() || is_unreached(m))
}

/// Whether every voter serves. None while none is known not to, and the state of some is unknown.
pub(crate) fn all_serve(s: &ClusterSituation) -> Option<bool> {
    if s.voters().any(|m| known(s, m) && !m.probe.serves()) {
        return Some(false);
    }
    ready(s).map(|serving| serving > 0)
}

/// Whether the member's state is known. A probe from before its promotion is outdated.
pub(crate) fn known(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let outdated = || s.is_voter(m) && m.probe.status().is_some_and(|status| status.is_learner);
    match m.running() {
        Running::No => true,
        Running::Yes => !outdated(),
        Running::Unknown => false,
    }
}

/// The number of serving voters. None unless the state of every voter is known.
pub(crate) fn ready(s: &ClusterSituation) -> Option<usize> {
    s.voters().all(|m| known(s, m)).then(|| s.serving())
}

/// A leaving member must run until etcd has removed it, which may need its own vote.
pub(crate) fn must_run(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let listed = || s.list.list().is_none() || s.is_listed(m);
    m.member.stays() || (listed() && !s.is_left_behind(&m.member.name) && !m.member.memory)
}

/// Whether the member was to go back because it was down, serves in its previous Pod after all, and cannot be spared or gets no other Pod.
pub(crate) fn has_come_back(s: &ClusterSituation, m: &MemberFacts) -> bool {
    // An older permit was given for another spec, and is withdrawn.
    let goes_back = |permit: &Permit| {
        permit.was_down() && permit.changes_revision() && permit.generation >= m.member.pod_generation
    };
    let has_last_good = |good: &LastGood| {
        // The pause ends one write before the member gets the target again.
        let is_retried = good.retry.is_some()
            && !s.has_spare_voter()
            && s.target().is_some_and(|it| it.differs_reversibly(&good.blueprint));
        (good.rollback.is_some() || is_retried) && !good.blueprint.differs_reversibly(&m.member.blueprint)
    };
    s.cluster.recorded.last_good.as_deref().is_some_and(has_last_good)
        && m.member.permit.as_ref().is_some_and(goes_back)
        && m.awaits_restart()
        && m.probe.serves()
        && (!s.has_spare_voter() || m.keeps_its_pod())
}

/// Whether a voter that the operator has restarted is about to be back.
pub(crate) fn awaits_restarted(s: &ClusterSituation) -> bool {
    let is_expected =
        |m: &MemberFacts| m.state < if m.member.worked_before_restart() { Stalled } else { BackOff };
    s.voters().any(|m| s.is_restarting(m) && !m.probe.serves() && is_expected(m))
}

/// Whether too few voters run. That is not so during an election, or if only the operator is cut off.
pub(crate) fn lacks_quorum(s: &ClusterSituation) -> bool {
    let is_out = |m: &MemberFacts| {
        m.is_down() || (is_leaderless(m) && (stalled_for(s, m) >= STUCK || m.member.permit.is_some()))
    };
    !s.is_quorum(|m| !is_out(m))
}
