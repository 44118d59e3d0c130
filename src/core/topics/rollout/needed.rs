//! The restarts that do not wait for the maintenance window. The member keeps its revision.

use super::{drift, pod_budget, volume_expansion};
use crate::{
    action::Part,
    evidence::revoked,
    reason::Reason,
    running::{has_outdated_pod, is_out},
    situation::{ClusterSituation, MemberFacts},
    spec::Blueprint,
};

/// Why the member's restart cannot wait for the window, and the only part of the target that the member gets with it.
pub(crate) fn restart(s: &ClusterSituation, m: &MemberFacts) -> Option<(Reason, Part)> {
    let has = &m.member.blueprint;
    // None if the next Pod comes anyway.
    let pod = m.pod.present().filter(|_| !m.awaits_restart());
    let lacks_quota = |target: &Blueprint| match pod {
        Some(_) => pod_budget::awaits_higher_quota(s, m) && s.urgent_needs.space,
        None => has.quota < target.quota,
    };
    // Clients may have moved to a new CA already. Another stage of TLS is an edit, unless the old certificates stop working.
    let lacks_certificates = |target: &Blueprint| {
        let (recorded, is_due) = (&s.cluster.recorded, s.urgent_needs.certificates);
        match drift::certificates_differ(s, &has.tls, &target.tls) {
            true => has.tls.stages() == target.tls.stages() || is_due,
            // A Pod that is older than its spec keeps newer certificates from all members.
            false => {
                has_outdated_pod(m)
                    && (is_due
                        || (recorded.tls_pass.is_none() && pod.is_some_and(|pod| pod.lacks_certificates)))
            }
        }
    };
    match (s.followed().is_some_and(lacks_quota), s.followed().is_some_and(lacks_certificates)) {
        (true, true) => Some((Reason::QuotaChanged, Part::Irreversible)),
        (true, false) => Some((Reason::QuotaChanged, Part::Quota)),
        (false, true) => Some((Reason::CertificatesChanged, Part::Certificates)),
        _ if pod.is_none() => None,
        _ => {
            // A member in memory that is down would lose its data for nothing: it serves no client.
            let revoked = revoked::restart_reason(s, m).filter(|_| !(m.member.memory && is_out(m)));
            let grows = volume_expansion::wants_restart(s, m).then_some(Reason::VolumeGrows);
            revoked.or(grows).map(|reason| (reason, Part::Restart))
        }
    }
}
