//! When the operator issues a certificate from its own CA, and when it rotates that CA.
//!
//! A certificate is renewed after two thirds of its validity. A CA is valid twenty times as long. Near its end, the next CA
//! is created and takes three steps: it is trusted, one [reload period](Signing::reload_period) later it signs, and after
//! another it alone is trusted. So a process that reloads its files once in that time never refuses another. Members load the
//! bundle only at start. So the next CA does not sign before all members trust it, and the previous CA stays trusted while
//! any member presents its certificate.
//!
//! A CA is never replaced for not being valid yet: a clock that was set back would have everything reissued.

use std::collections::BTreeSet;

use crate::{
    action::{ClusterAction, ClusterDecision, unless_held},
    certificates::{
        BACKDATED, Ca, CaValidity, CertificateKind, Certificates, IssuanceStep, Issuer, Port, PortView,
        Signed, Signer, Signing,
    },
    condition::ReasonMessage,
    reason::Reason,
    running::has_outdated_pod,
    situation::{ClusterSituation, MemberFacts},
    time::Time,
};

/// The validity of a CA, as a multiple of the validity of a certificate.
pub const CA_VALIDITY_FACTOR: u32 = 20;

/// The next certificate or CA to issue. This restarts no member. While reconciliation is paused, only certificates are renewed.
pub(crate) fn decide(s: &ClusterSituation) -> Option<ClusterDecision> {
    Port::ALL.iter().find_map(|port| {
        let view = s.cluster.tls.port(*port)?;
        let Issuer::Operator(signing) = &view.issuer else { return None };
        let sign = |signature| {
            let is_due = !s.cluster.paused || matches!(signature, IssuanceStep::Certificate(_));
            unless_held(s, ClusterAction::Sign(*port, signature)).filter(|_| is_due)
        };
        let may = |signature| may(s, *port, view, signing, signature) && sign(signature).is_some();
        next(signing, s.now, may).and_then(sign)
    })
}

/// Whether members are ready for this step. All must have started with the next CA in their bundle before that CA signs. All
/// must present its certificates before the previous CA is dropped.
fn may(
    s: &ClusterSituation,
    port: Port,
    view: &PortView,
    signing: &Signing,
    signature: IssuanceStep,
) -> bool {
    type Known = fn(&Certificates) -> &BTreeSet<Ca>;
    let Signed::Present(signer) = &signing.ca else { return true };
    let (known, needed): (Known, &CaValidity) = match (signature, &signer.next) {
        // Once the previous CA has expired, there is nothing to wait for.
        (IssuanceStep::Succession, Some(next)) if s.now < signer.now.until => (|copy| &copy.trusts, next),
        (IssuanceStep::Retirement, _) => (|copy| &copy.signed_by, &signer.now),
        (IssuanceStep::Certificate(CertificateKind::OperatorClient), _)
            if clients_keep(signing, s.now)
                .is_some_and(|certificate| certificate.trusts == signer.trusts) =>
        {
            (|copy| &copy.trusts, &signer.now)
        }
        _ => return true,
    };
    let ready = |m: &MemberFacts| {
        let copy = m.member.blueprint.tls.port(port).and_then(|name| view.copies.get(name)?.as_ref());
        let knows = copy.is_some_and(|copy| known(copy).iter().any(|ca| ca.id == needed.id));
        knows && m.member.permit.is_none() && !has_outdated_pod(m)
    };
    s.staying().all(ready)
}

/// The client certificate, if it is valid and from a former CA. Members may not accept another yet.
fn clients_keep(signing: &Signing, now: Time) -> Option<&Certificates> {
    let Signed::Present(signer) = &signing.ca else { return None };
    let Signed::Present(certificate) = signing.certificates.get(&CertificateKind::OperatorClient)? else {
        return None;
    };
    let former = certificate.signed_by.iter().all(|ca| ca.id != signer.now.id);
    (former && certificate.is_valid(now)).then_some(certificate)
}

/// Whether this certificate stays for now, and only its `ca.crt` is rewritten. That happens when a CA was lost: clients must
/// trust the next CA before they present its certificate.
pub fn only_bundle(signing: &Signing, of: CertificateKind, now: Time) -> bool {
    let Signed::Present(signer) = &signing.ca else { return false };
    let keep = clients_keep(signing, now).filter(|_| of == CertificateKind::OperatorClient);
    keep.is_some_and(|certificate| certificate.trusts != signer.trusts)
}

/// The next step for a port, among those that `may` allows.
pub fn next(signing: &Signing, now: Time, may: impl Fn(IssuanceStep) -> bool) -> Option<IssuanceStep> {
    let signer = match &signing.ca {
        Signed::Unknown | Signed::Foreign(_) => return None,
        Signed::Absent => return Some(IssuanceStep::FirstCa).filter(|signature| may(*signature)),
        // Certificates from a CA that is not valid yet would be useless.
        Signed::Present(signer) if signer.now.from > now => return None,
        Signed::Present(signer) => signer,
    };
    let certificate = || {
        signing.certificates.iter().find_map(|(of, certificate)| {
            let due = match certificate {
                Signed::Unknown | Signed::Foreign(_) => false,
                Signed::Absent => true,
                Signed::Present(certificate) => {
                    needs_renewal(certificate, signer, now) || certificate.trusts != signer.trusts
                }
            };
            due.then_some(IssuanceStep::Certificate(*of)).filter(|signature| may(*signature))
        })
    };
    succession(signer, signing, now).filter(|signature| may(*signature)).or_else(certificate)
}

fn succession(signer: &Signer, signing: &Signing, now: Time) -> Option<IssuanceStep> {
    let period = signing.reload_period();
    let needs_successor =
        |from: Time, until: Time, at: Time| is_old(from, until, at) || until <= at + 2 * period;
    // A CA that was replaced before its time was lost, or has leaked.
    let had_its_time =
        |ca: &Ca| ca.id == signer.now.id || needs_successor(ca.from, ca.until, signer.now.from + BACKDATED);
    let overlap = 2 * if signer.trusts.iter().all(had_its_time) { period } else { signing.lifetime };
    // The CA expires before a new certificate would, as after months without an operator.
    let ends = signer.now.until <= now + signing.lifetime;
    match &signer.next {
        None if needs_successor(signer.now.from, signer.now.until, now) => Some(IssuanceStep::NextCa),
        None if signer.trusts.len() > 1
            && (signer.distrusts_previous || now.since(signer.now.from) >= overlap) =>
        {
            Some(IssuanceStep::Retirement)
        }
        Some(next) if next.from <= now && (ends || now.since(next.from) >= period) => {
            Some(IssuanceStep::Succession)
        }
        _ => None,
    }
}

/// Whether two thirds of the validity have passed.
fn is_old(from: Time, until: Time, now: Time) -> bool {
    now.since(from) >= until.since(from) * 2 / 3
}

/// Whether the certificate is old, not valid yet, or from another CA.
fn needs_renewal(certificate: &Certificates, signer: &Signer, now: Time) -> bool {
    // A certificate that expires with its CA would not last longer if it were reissued.
    (certificate.until < signer.now.until && is_old(certificate.from, certificate.until, now))
        || certificate.from > now
        || certificate.signed_by.iter().all(|ca| ca.id != signer.now.id)
}

/// Whether a client's certificate needs a renewal, or would not last an application that reads it now for a reload period.
pub fn needs_client_renewal(
    certificate: &Certificates,
    signing: &Signing,
    signer: &Signer,
    now: Time,
) -> bool {
    let ends_early = certificate.until < signer.now.until.min(now + signing.reload_period());
    ends_early || needs_renewal(certificate, signer, now)
}

/// The Secret of a CA that is not valid yet: the clock was ahead when the CA was created.
pub(crate) fn not_yet_valid_ca(signing: &Signing, now: Time) -> Option<&String> {
    let Signed::Present(signer) = &signing.ca else { return None };
    (signer.now.from > now).then_some(&signing.secret)
}

/// The message about a foreign Secret with a name that the operator needs.
pub(crate) fn foreign_secret(view: &PortView) -> Option<ReasonMessage> {
    let Issuer::Operator(signing) = &view.issuer else { return None };
    let name = match &signing.ca {
        Signed::Foreign(name) => Some(name),
        _ => signing.certificates.values().find_map(|kept| match kept {
            Signed::Foreign(name) => Some(name),
            _ => None,
        }),
    }?;
    let message = format!(
        "Secret {name} exists and does not belong to this cluster. The operator does not overwrite it, so it signs no certificate there. Copy it to another name, then delete it. Deleting it destroys the keys in it"
    );
    Some((Reason::ForeignObject, message))
}
