//! Keeps a stopped cluster from resuming until its members have the TLS of the spec. Like a new cluster, it starts with that
//! protection or not at all.

use crate::{
    action::{ClusterDecision, Wait},
    certificates::MemberTls,
    situation::ClusterSituation,
    topics::{
        membership::pause,
        rollout::drift,
        tls::{rotation, transition},
    },
};

/// Waits for the certificates, and for the status that records them.
pub(crate) fn wait(s: &ClusterSituation) -> Option<ClusterDecision> {
    let recorded = &s.target().filter(|_| pause::is_stopped(s))?.tls;
    // For a target without TLS, `lacks_protection` alone decides.
    let is_outdated = s.followed().is_some()
        && *recorded != MemberTls::default()
        && rotation::mounts(s).is_some_and(|next| drift::certificates_differ(s, recorded, &next));
    if transition::lacks_protection(s) && rotation::problem(s).is_some() {
        return Some(ClusterDecision::Wait(Wait::CertificatesUnusable));
    }
    (is_outdated || transition::lacks_protection(s)).then_some(ClusterDecision::Wait(Wait::InProgress))
}
