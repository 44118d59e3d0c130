//! When members present a server certificate from a new CA. The operator cannot see whether a client has reloaded `ca.crt`.
//!
//! A CA that the user has chosen waits until the Secrets of `spec.clients` trust it. One that the operator has created by itself
//! waits as long as is safe, and its date is announced.

use std::time::Duration;

use crate::{
    certificates::{Certificates, Issuer, PortView, Signed, Signer, Signing},
    clients::ClientView,
    condition::ReasonMessage,
    reason::Reason,
    situation::ClusterSituation,
    time::Time,
};

/// The kubelet takes up to 90 s to update a mounted Secret. The rest is for the client to reload it.
const PROPAGATION: Duration = Duration::from_secs(180);

/// Why members keep their certificate for now, although the spec's Secret has one from a CA that is new to the clients.
pub(super) fn await_ca(
    s: &ClusterSituation,
    copy: &Certificates,
    source: &Certificates,
) -> Option<ReasonMessage> {
    let is_urgent = copy.has_expired(s.now + 3 * PROPAGATION)
        || copy.signed_by.iter().any(|ca| s.cluster.tls.distrusted.contains(&ca.id));
    let may_lack = |client: &&ClientView| {
        let has = client.written().filter(|has| client.is_listed && has.https);
        has.is_some_and(|has| {
            has.trusts.is_disjoint(&source.signed_by)
                || (has.ca_added..has.ca_added + PROPAGATION).contains(&s.now)
        })
    };
    let client = s
        .cluster
        .clients
        .iter()
        .find(may_lack)
        .filter(|_| !is_urgent && copy.trusts.is_disjoint(&source.signed_by))?;
    let message = format!(
        "the server's certificate has a new CA. Members get it three minutes after the Secret of client {} has that CA. Restart the clients that read ca.crt only at start",
        client.name
    );
    Some((Reason::CertificatesHeldBack, message))
}

fn self_signed(view: &PortView) -> Option<(&Signing, &Signer)> {
    let Issuer::Operator(signing @ Signing { ca: Signed::Present(signer), .. }) = &view.issuer else {
        return None;
    };
    Some((signing, signer))
}

/// Until when members keep a certificate whose CA the operator has replaced. The last quarter of its validity is for the rollout.
pub(super) fn kept_until(
    s: &ClusterSituation,
    view: &PortView,
    copy: &Certificates,
    source: &Certificates,
) -> Option<Time> {
    let (_, signer) = self_signed(view)?;
    let is_replaced =
        copy.signed_by.is_disjoint(&source.signed_by) && !copy.signed_by.is_disjoint(&signer.trusts);
    let is_requested = s.cluster.tls.forced.contains(&source.id)
        || copy.signed_by.iter().any(|ca| s.cluster.tls.distrusted.contains(&ca.id));
    let until = copy.from + copy.expires().since(copy.from) * 3 / 4;
    (is_replaced && !is_requested && s.now < until).then_some(until)
}

/// Names the next CA, and when clients need it.
pub(super) fn announcement(
    s: &ClusterSituation,
    view: &PortView,
    copy: &Certificates,
    source: &Certificates,
) -> Option<ReasonMessage> {
    let (signing, signer) = self_signed(view)?;
    let (next, when, sooner) = match kept_until(s, view, copy, source) {
        Some(until) => {
            let force = ". New names in clientService wait too. To change now, set the annotation etcd-operator.cozystack.io/force-certificate=";
            (&signer.now, format!("on {}", until.date()), format!("{force}{}", source.id))
        }
        None => {
            let next = signer.next.as_ref()?;
            // The announcement begins one certificate lifetime before.
            let signs =
                Some(next.from + signing.reload_period()).filter(|at| *at <= s.now + signing.lifetime)?;
            (next, format!("on {} at the earliest", signs.date()), String::new())
        }
    };
    let subject = &signer.trusts.iter().find(|ca| ca.id == next.id)?.subject;
    let message = format!(
        "members get a certificate from the new CA {subject} {when}. Before that, each client must load the present ca.crt, which has both CAs. Restart those that read it only at start{sooner}"
    );
    Some((Reason::ServerCAChanges, message))
}
