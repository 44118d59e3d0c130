//! What members trust after the Secret with their certificates has been deleted.

use crate::{
    certificates::{Ca, Certificates, PortView},
    running::{has_ended, is_stuck},
    situation::{ClusterSituation, MemberFacts},
    view::PodView,
};

/// Whether this member mounts a copy, and not the spec's Secret directly.
pub(super) fn reads_copy(m: &MemberFacts, view: &PortView) -> bool {
    m.member.blueprint.tls.peer.as_ref().is_some_and(|name| view.copies.contains_key(name))
}

/// Whether a running member cannot trust this CA, because the CA is newer than its Pod. The kubelet keeps the mounted files
/// while their Secret is missing.
///
/// A CA that is backdated to before the Pods is not noticed. Distrusting CAs from shortly before the Pods would be worse:
/// most clusters have such a CA, and a copy that was deleted by mistake would never be written again.
pub(super) fn postdates_a_pod(s: &ClusterSituation, view: &PortView, ca: &Ca) -> bool {
    let older = |pod: &PodView| !has_ended(pod) && pod.created < ca.from;
    s.members.iter().any(|m| reads_copy(m, view) && m.pod.present().is_some_and(older))
}

/// Whether the quorum needs a member that cannot start without its copy, and running members would reject it with `source`.
pub(super) fn costs_quorum(s: &ClusterSituation, view: &PortView, source: &Certificates) -> bool {
    let cannot_start = |m: &MemberFacts| {
        let copy = m.member.blueprint.tls.peer.as_ref().and_then(|name| view.copies.get(name));
        let waits = m.pod.present().is_some_and(|pod| pod.ip.is_none() && pod.trouble.is_none());
        copy.is_some_and(Option::is_none) && waits && is_stuck(s, m)
    };
    s.voters().any(cannot_start)
        && !s.is_quorum(|m| m.probe.serves() || m.pod.present().is_some_and(|pod| pod.ready))
        && source.signed_by.iter().all(|ca| postdates_a_pod(s, view, ca))
}
