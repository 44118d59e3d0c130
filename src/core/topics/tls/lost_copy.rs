//! What members trust after the Secret with their certificates has been deleted.

use crate::{
    certificates::{BACKDATED, Ca, Certificates, Issuer, PortView},
    lost::lost_volume,
    running::{has_ended, is_stuck},
    situation::{ClusterSituation, MemberFacts},
    view::PodView,
};

/// Whether the Secret is a copy that does not exist.
pub(super) fn is_lost(view: &PortView, secret: Option<&String>) -> bool {
    secret.and_then(|name| view.copies.get(name)).is_some_and(Option::is_none)
}

/// Whether this member mounts a copy, and not the spec's Secret directly.
pub(super) fn reads_copy(m: &MemberFacts, view: &PortView) -> bool {
    m.member.blueprint.tls.peer.as_ref().is_some_and(|name| view.copies.contains_key(name))
}

/// Whether a running member cannot trust this CA, because the CA is newer than its Pod. The kubelet keeps the mounted files
/// while their Secret is missing.
///
/// A foreign CA that is backdated to before the Pods is not noticed. Distrusting CAs from shortly before the Pods would be worse:
/// most clusters have such a CA, and a copy that was deleted by mistake would never be written again.
pub(super) fn postdates_a_pod(s: &ClusterSituation, view: &PortView, ca: &Ca) -> bool {
    let created = if matches!(view.issuer, Issuer::Operator(_)) { ca.from + BACKDATED } else { ca.from };
    let older = |pod: &PodView| !has_ended(pod) && pod.created < created;
    s.members.iter().any(|m| reads_copy(m, view) && m.pod.present().is_some_and(older))
}

/// Whether the quorum needs a member that cannot start without its copy, and running members would reject it with `source`.
pub(super) fn costs_quorum(s: &ClusterSituation, view: &PortView, source: &Certificates) -> bool {
    // A Pod that has an IP has its files too, so it may be back at any moment.
    let has_no_sandbox =
        |m: &MemberFacts| m.pod.present().is_some_and(|pod| pod.ip.is_none()) && is_stuck(s, m);
    let is_out = |m: &MemberFacts| has_no_sandbox(m) || m.stranded.is_some() || lost_volume(m).is_some();
    let cannot_mount = |m: &MemberFacts| {
        let has_node = m.pod.present().is_some_and(|pod| pod.node.is_some());
        is_lost(view, m.member.blueprint.tls.peer.as_ref()) && has_node && has_no_sandbox(m)
    };
    s.voters().any(cannot_mount)
        && !s.is_quorum(|m| !is_out(m))
        && source.signed_by.iter().all(|ca| postdates_a_pod(s, view, ca))
}
