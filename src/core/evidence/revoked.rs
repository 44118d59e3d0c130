//! Which members may still serve a client whose certificate is revoked. etcd never checks an open connection again.

use crate::{
    certificates::{CrlView, last_revocation},
    situation::{ClusterSituation, MemberFacts},
    time::Time,
};

/// Whether the member's Pod may have accepted a certificate that was revoked at this time.
pub(crate) fn predates(m: &MemberFacts, revoked: Time) -> bool {
    let is_older =
        m.pod.present().is_some_and(|pod| pod.restore.is_none() && pod.last_revocation < Some(revoked));
    m.member.blueprint.tls.mutual && is_older
}

/// Whether the member is to restart for a removed client. Not before its next Pod would get the CRL with that client in it.
pub(crate) fn wants_restart(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let last = s.cluster.tls.crl.as_deref().and_then(CrlView::published).and_then(last_revocation);
    s.cluster.is_rolling_update && last.is_some_and(|at| predates(m, at))
}
