//! What members trust, and whether they can start, after a Secret that they mount has been deleted.

use crate::{
    certificates::{BACKDATED, Ca, Issuer, PortView, Signed, Source},
    login::SpecPassword,
    lost::lost_volume,
    running::has_ended,
    situation::{ClusterSituation, MemberFacts},
    view::PodView,
};

/// Whether the Secret is a copy that does not exist.
pub(crate) fn is_lost(view: &PortView, secret: Option<&String>) -> bool {
    secret.and_then(|name| view.copies.get(name)).is_some_and(Option::is_none)
}

/// Whether this member mounts a copy, and not the spec's Secret directly.
pub(crate) fn reads_copy(m: &MemberFacts, view: &PortView) -> bool {
    m.member.blueprint.tls.peer.as_ref().is_some_and(|name| view.copies.contains_key(name))
}

/// Whether a running member cannot trust this CA, because the CA is newer than its Pod. The kubelet keeps the mounted files
/// while their Secret is missing.
///
/// A foreign CA that is backdated to before the Pods is not noticed. Distrusting CAs from shortly before the Pods would be worse:
/// most clusters have such a CA, and a copy that was deleted by mistake would never be written again.
pub(crate) fn postdates_a_pod(s: &ClusterSituation, view: &PortView, ca: &Ca) -> bool {
    let created = if matches!(view.issuer, Issuer::Operator(_)) { ca.from + BACKDATED } else { ca.from };
    let older = |pod: &PodView| !has_ended(pod) && pod.created < created;
    s.members.iter().any(|m| reads_copy(m, view) && m.pod.present().is_some_and(older))
}

/// Whether the member's peer copy is missing, and running members would reject the certificates that could replace it.
pub(crate) fn blocks_start(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let Some(view @ PortView { source: Source::Usable(source), .. }) = &s.cluster.tls.peer else {
        return false;
    };
    is_lost(view, m.member.blueprint.tls.peer.as_ref())
        && source.signed_by.iter().all(|ca| postdates_a_pod(s, view, ca))
}

/// Whether there can be no quorum until such a member starts.
pub(crate) fn costs_quorum(s: &ClusterSituation) -> bool {
    // A Pod that has an IP has its files too, so it may be back at any moment.
    let has_no_sandbox =
        |m: &MemberFacts| m.pod.present().is_some_and(|pod| pod.ip.is_none()) && m.is_stalled();
    let has_node = |m: &MemberFacts| m.pod.present().is_some_and(|pod| pod.node.is_some());
    let is_out = |m: &MemberFacts| has_no_sandbox(m) || m.stranded.is_some() || lost_volume(m).is_some();
    s.voters().any(|m| has_node(m) && has_no_sandbox(m) && blocks_start(s, m)) && !s.is_quorum(|m| !is_out(m))
}

/// Whether neither the spec's Secret nor the copy has a JWT key that etcd would start with.
pub(crate) fn lacks_jwt_key(s: &ClusterSituation) -> bool {
    s.cluster.jwt.as_ref().is_some_and(|jwt| {
        matches!((&jwt.wanted, &jwt.copy), (SpecPassword::Unusable(_), Signed::Absent | Signed::Foreign(_)))
    })
}
