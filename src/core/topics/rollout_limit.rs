//! Which rollouts wait for the limits on rollouts, and which count against them.
//!
//! One limit is for the process: one chart may render every tenant's cluster, and each restart mounts a volume and may pull an
//! image. The other is for a namespace.
//! For each change of a Pod, Kubernetes' disruption controller tests every PDB of the namespace, with one worker. Too many
//! rollouts at once make it fall behind, and then it delays them all, and node drains too.
//!
//! Only the first restart of a healthy cluster waits. So no rollout stops halfway, also not after an operator restart.

use std::time::Duration;

use crate::{
    action::{ClusterDecision, Wait},
    health::unready_sidecar,
    reason::Reason,
    situation::{ClusterSituation, MemberFacts},
    topics::{
        halt::is_halted,
        maintenance::nospace,
        rollout::{drift::due, needed, plan},
        tls::rotation,
        window,
    },
};

/// The number of clusters of a namespace that roll out at once.
pub const MAX_ROLLOUTS_IN_NAMESPACE: usize = 20;

/// A rollout that takes longer stops counting, and continues. It may never finish. A member usually restarts within a minute.
pub const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(300);

/// How far a rollout or a creation is, as far as its limit is concerned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueuePhase {
    /// It has not begun, and can wait.
    Due,
    /// It has begun. It counts, and never waits.
    Running,
}

/// None if the cluster neither waits nor counts: nothing is due, the rollout is stuck, or its first restart is urgent.
pub fn rollout(s: &ClusterSituation) -> Option<QueuePhase> {
    if s.restarting().is_none() && (window::holds_all_restarts(s) || s.staying().all(|m| due(s, m).is_none()))
    {
        return None;
    }
    let fails = |m: &MemberFacts| m.is_refused() || m.trouble().is_some();
    if s.cluster.deleting || s.members.iter().any(fails) || is_halted(s) {
        return None;
    }
    // A move restarts only one member.
    let moves = s.members.iter().any(|m| due(s, m) == Some(Reason::VoterMoves));
    // A member in memory is deleted instead of restarted.
    let is_done = |m: &MemberFacts| match s.is_outside_window() {
        true => needed::restart(s, m).is_none(),
        false => due(s, m).is_none() && !moves,
    };
    let has_begun = |m: &MemberFacts| s.is_restarting(m) || !m.member.stays() || is_done(m);
    if s.members.iter().any(has_begun) {
        return Some(QueuePhase::Running);
    }
    let ClusterDecision::Act(first) = plan::routine(s)? else { return None };
    (!is_urgent(s, first.why())).then_some(QueuePhase::Due)
}

/// Whether the restart may end or prevent an outage.
fn is_urgent(s: &ClusterSituation, why: Option<Reason>) -> bool {
    let healthy = |m: &MemberFacts| m.probe.serves() && m.probe.status().is_some_and(|s| s.errors.is_empty());
    let target = s.cluster.recorded.target.as_ref().map(|target| &target.blueprint.tls);
    // Clients may have moved to a new CA already, and members refuse them until they restart.
    let for_clients = |m: &MemberFacts| {
        why == Some(Reason::CertificatesChanged)
            && target.is_some_and(|tls| tls.client != m.member.blueprint.tls.client)
    };
    s.wanted() != Some(s.members.len())
        || s.members.iter().any(|m| !healthy(m) || for_clients(m) || unready_sidecar(m).is_some())
        || nospace::near_quota(s).is_some()
        || s.cluster.recorded.tls_repair.is_some()
        || !rotation::expiring(s).is_empty()
}

/// Holds back the first restart while the namespace or the process has too many rollouts.
pub(crate) fn wait(s: &ClusterSituation) -> Option<ClusterDecision> {
    (s.rollout_held && rollout(s) == Some(QueuePhase::Due))
        .then_some(ClusterDecision::Wait(Wait::RolloutQueued))
}

/// The message for a cluster that waits.
pub(crate) fn message() -> String {
    format!(
        "other clusters are restarting their members. The operator rolls out at most --max-concurrent-rollouts clusters at once, and at most {MAX_ROLLOUTS_IN_NAMESPACE} in one namespace. This rollout starts when its turn comes"
    )
}
