//! Revokes the certificates of a client that has left `spec.clients`.
//!
//! etcd reads its CRL at each handshake, and matches only serial numbers. So the operator records each certificate that it signs
//! for a client, in the CRL's Secret and in the status. Either copy restores the other, and a revocation is never taken back.
//!
//! etcd never checks an open connection again. So each Pod that is older than the last revocation is restarted once. That also
//! gives the CRL to Pods that have none.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    action::{ClusterAction, ClusterDecision, unless_held},
    certificates::{ClientCertificate, CrlView, Signed, Source, last_revocation},
    evidence::revoked::{self, predates},
    situation::{ClusterSituation, MemberFacts},
    time::Time,
};

/// Writes the Secret if it is missing or damaged, or lacks a certificate or a revocation. An expiry alone causes no write.
pub(crate) fn decide(s: &ClusterSituation) -> Option<ClusterDecision> {
    let crl = s.cluster.tls.crl.as_deref()?;
    if matches!(crl.stored, Signed::Unknown | Signed::Foreign(_)) {
        return None;
    }
    let wanted = record(s);
    let is_written = crl.published().is_some_and(|has| wanted.iter().all(|one| has.contains(one)));
    unless_held(s, ClusterAction::PutCrl(wanted)).filter(|_| !is_written)
}

/// All certificates that matter, with those of removed clients revoked. While reconciliation is paused, no client is removed.
pub(crate) fn record(s: &ClusterSituation) -> Vec<ClientCertificate> {
    let Some(crl) = s.cluster.tls.crl.as_deref() else { return Vec::new() };
    let mut all = known(s, crl);
    // The next time differs from the last one even if the clock was set back.
    let after_last = last_revocation(&all).unwrap_or_default() + Duration::from_secs(1);
    let now = Time(s.now.0 / 1000 * 1000).max(after_last);
    for one in all.iter_mut().filter(|one| !s.cluster.paused && !is_listed(s, &one.client)) {
        one.revoked.get_or_insert(now);
    }
    all
}

/// The certificates from all three sources, without those that have expired and can have no open connection.
fn known(s: &ClusterSituation, crl: &CrlView) -> Vec<ClientCertificate> {
    let stored = if let Signed::Present(stored) = &crl.stored { stored.as_slice() } else { &[] };
    let mut all = BTreeMap::<&str, ClientCertificate>::new();
    for one in stored.iter().chain(&s.cluster.recorded.client_certificates).chain(&crl.in_use) {
        let first = all.entry(&one.serial).or_insert_with(|| one.clone());
        first.revoked = first.revoked.or(one.revoked);
    }
    // By the clock of the server certificate's issuer too, so that an operator whose clock is ahead forgets nothing.
    let past = match s.cluster.tls.client.as_ref().map(|port| &port.source) {
        Some(Source::Usable(server)) => server.from.min(s.now),
        _ => Time::default(),
    };
    let matters = |one: &ClientCertificate| {
        one.until >= past || one.revoked.is_some_and(|at| s.members.iter().any(|m| predates(m, at)))
    };
    all.into_values().filter(matters).collect()
}

fn is_listed(s: &ClusterSituation, client: &str) -> bool {
    s.cluster.clients.iter().any(|listed| listed.is_listed && listed.name == client)
}

/// Whether the certificate in this client's Secret is revoked, as when its name was removed and added again.
pub(crate) fn has_revoked_certificate(s: &ClusterSituation, client: &str) -> bool {
    let Some(crl) = s.cluster.tls.crl.as_deref() else { return false };
    let Some(has) = crl.in_use.iter().find(|one| one.client == client) else { return false };
    known(s, crl).iter().any(|one| one.serial == has.serial && one.revoked.is_some())
}

/// Whether the Secret of this removed client may be deleted: the CRL has all its certificates.
pub(crate) fn is_recorded(s: &ClusterSituation, client: &str) -> bool {
    let Some(crl) = s.cluster.tls.crl.as_deref() else { return true };
    known(s, crl).iter().filter(|one| one.client == client).all(|one| is_published(crl, one))
}

fn is_published(crl: &CrlView, one: &ClientCertificate) -> bool {
    crl.published().is_some_and(|all| all.iter().any(|has| has.serial == one.serial && has.revoked.is_some()))
}

/// Why a removed client may still have access. None if no member can serve one.
pub(crate) fn pending(s: &ClusterSituation) -> Option<String> {
    let crl = s.cluster.tls.crl.as_deref()?;
    let all = known(s, crl);
    let mut removed = all.iter().filter(|one| one.revoked.is_some() || !is_listed(s, &one.client));
    if let Some(one) = removed.find(|one| !is_published(crl, one)) {
        let (client, secret) = (&one.client, &crl.secret);
        let why = match crl.stored {
            Signed::Foreign(_) => {
                format!("Secret {secret} exists and does not belong to this cluster. Move that Secret away")
            }
            _ if s.cluster.paused && one.revoked.is_none() => "Reconciliation is paused".to_owned(),
            _ => format!("The operator writes Secret {secret}. If this lasts, see the condition Degraded"),
        };
        return Some(format!("client {client} was removed, and the CRL lacks its certificate. {why}"));
    }
    let (at, client) = all.iter().filter_map(|one| Some((one.revoked?, &one.client))).max()?;
    let older: Vec<&MemberFacts> = s.members.iter().filter(|m| predates(m, at)).collect();
    let lacks_crl = |m: &&MemberFacts| m.pod.present().is_some_and(|pod| pod.last_revocation.is_none());
    let effect = if older.iter().any(lacks_crl) {
        "still accept its certificate"
    } else {
        "keep its open connections"
    };
    let step = revoked::next_step(s);
    let names: Vec<&str> = older.iter().map(|m| m.member.name.as_str()).collect();
    (!names.is_empty()).then(|| {
        format!("client {client} was removed, and these members may {effect}: {}. {step}", names.join(" "))
    })
}
