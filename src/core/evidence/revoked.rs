//! Which members may still serve access that was revoked. etcd never checks an open connection or a watch again.

use std::time::Duration;

use crate::{
    certificates::{CrlView, last_revocation},
    etcd::quorum,
    reason::Reason,
    running::has_outdated_pod,
    situation::{ClusterSituation, MemberFacts},
    time::Time,
    view::DEFAULT_MIN_READY,
};

/// Whether the member's Pod may have accepted a certificate that was revoked at this time.
pub(crate) fn predates(m: &MemberFacts, revoked: Time) -> bool {
    let is_older =
        m.pod.present().is_some_and(|pod| pod.restore.is_none() && pod.last_revocation < Some(revoked));
    m.member.blueprint.tls.mutual && is_older
}

/// Why the member is to restart. For a removed client, not before the next Pod would get the CRL with that client in it.
pub(crate) fn restart_reason(s: &ClusterSituation, m: &MemberFacts) -> Option<Reason> {
    let last = s.cluster.tls.crl.as_deref().and_then(CrlView::published).and_then(last_revocation);
    let has_watches = m.pod.present().is_some_and(|pod| s.cluster.recorded.revoked_pods.contains(&pod.uid));
    if !s.cluster.is_rolling_update {
        None
    } else if last.is_some_and(|at| predates(m, at)) {
        Some(Reason::ClientRemoved)
    } else {
        has_watches.then_some(Reason::PermissionRevoked)
    }
}

/// Whether the member is to restart for access that was revoked.
pub(crate) fn wants_restart(s: &ClusterSituation, m: &MemberFacts) -> bool {
    restart_reason(s, m).is_some()
}

/// How long a member must be healthy before the next restart. Five restarts with `minReadySeconds` between them would leave watches
/// open for over a minute. So its default does not apply while no edit is being tried, and the quorum can spare two voters.
pub(super) fn min_ready(s: &ClusterSituation) -> Duration {
    let good = s.cluster.recorded.last_good.as_deref();
    let is_alike = |m: &MemberFacts| {
        !has_outdated_pod(m)
            && good.is_none_or(|good| good.blueprint.metadata == m.member.blueprint.metadata)
            && s.members.iter().all(|other| other.member.blueprint == m.member.blueprint)
    };
    let is_skipped = !s.cluster.recorded.revoked_pods.is_empty()
        && s.cluster.min_ready == DEFAULT_MIN_READY
        && s.members.iter().all(is_alike)
        && s.voters().count() >= quorum(s.voters().count()) + 2;
    if is_skipped { Duration::ZERO } else { s.cluster.min_ready }
}

/// The sentence that says how those members get their restart.
pub(crate) fn next_step(s: &ClusterSituation) -> String {
    match s.cluster.is_rolling_update {
        true => "The operator restarts them one at a time".to_owned(),
        false => format!("With OnDelete, run `kubectl etcd restart {}`", s.cluster.name),
    }
}
