//! Which new clusters wait for the limit on clusters that are created at once, and which count against it.
//!
//! Kubernetes starts only so many Pods a second. If a thousand clusters shared that rate, all would be finished last, and each
//! would hold connections and be probed until then.

use std::time::Duration;

use crate::{
    action::{ClusterDecision, Wait},
    situation::ClusterSituation,
    topics::{halt::is_halted, rollout_limit::QueuePhase},
};

/// The number of clusters that one process creates at once.
pub const MAX_CREATIONS: usize = 100;

/// How many of them may be in one namespace, so that no tenant holds up the others.
pub const MAX_CREATIONS_IN_NAMESPACE: usize = 50;

/// A creation that takes longer stops counting, and continues. It may never finish.
pub const CREATION_TIMEOUT: Duration = Duration::from_secs(180);

/// None if the cluster neither waits nor counts. One that has had its turn (`admitted`) counts until it has all its voters.
pub fn creation(s: &ClusterSituation, admitted: bool) -> Option<QueuePhase> {
    let wanted = Some(s.cluster.replicas).filter(|wanted| *wanted > 0)?;
    let is_new = !s.is_formed() && s.members.is_empty() && s.former.is_empty();
    let phase = if is_new { QueuePhase::Due } else { QueuePhase::Running };
    let counts = is_new || (admitted && s.voters().count() < wanted);
    (counts && !s.cluster.deleting && !is_halted(s)).then_some(phase)
}

/// Holds back the first object of a new cluster.
pub(crate) fn wait(s: &ClusterSituation) -> Option<ClusterDecision> {
    (s.creation_held && creation(s, false).is_some()).then_some(ClusterDecision::Wait(Wait::CreationQueued))
}
