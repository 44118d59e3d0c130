//! How long members keep trusting a client CA that is no longer in the Secrets.
//!
//! A CA that was swapped for another in one step still has clients, whose certificates are renewed one by one. That CA stays
//! trusted until the last of its certificates that the operator has observed expires. A user who drops a CA from a bundle
//! and adds none has moved the clients already.

use std::collections::BTreeSet;

use crate::{
    certificates::{Ca, Certificates, ClientCa, Issuer, Port, Source},
    condition::ReasonMessage,
    reason::Reason,
    running::is_up_to_date,
    situation::ClusterSituation,
};

/// The client CAs that members trust or are to trust, for the status.
pub(crate) fn record(s: &ClusterSituation) -> Vec<ClientCa> {
    let (tls, recorded) = (&s.cluster.tls, &s.cluster.recorded.client_cas);
    let Some(view) = &tls.client else { return Vec::new() };
    let target = s.cluster.recorded.target.as_ref().map(|target| &target.blueprint.tls);
    let current = target.and_then(|mounts| view.copy(mounts.port(Port::Client)?));
    let (Source::Usable(source), Some(mounts), Some(current)) = (&view.source, target, current) else {
        return recorded.clone();
    };
    // Without mTLS no client was admitted by its certificate.
    if !mounts.mutual {
        return Vec::new();
    }
    let own = tls
        .operator
        .iter()
        .filter_map(|(_, own)| if let Source::Usable(own) = own { Some(own) } else { None });
    let observed: Vec<&Certificates> = view.copies.values().flatten().chain([source]).chain(own).collect();
    let moving = s.members.iter().any(|m| {
        m.member.blueprint.tls.client != mounts.client || (m.pod.present().is_some() && !is_up_to_date(m))
    });
    let in_use = view.copies.values().flatten().filter(|copy| moving || *copy == current);
    let trusted: BTreeSet<&Ca> = in_use.flat_map(|copy| &copy.trusts).chain(&source.trusts).collect();
    // Without a record, as after an adoption, all former CAs stay until the former server certificate expires.
    let former_servers =
        view.copies.values().flatten().filter(|copy| copy.signed_by.is_disjoint(&source.trusts));
    let unrecorded = former_servers.map(|copy| copy.until).max().filter(|_| recorded.is_empty());
    let entry = |ca: &Ca| {
        let before = recorded.iter().find(|known| known.id == ca.id);
        let signed = || observed.iter().filter(|one| one.signed_by.contains(ca));
        let known = before.map(|known| known.until).or(unrecorded.filter(|_| !source.trusts.contains(ca)));
        let until = signed().map(|one| one.until).chain(known).max()?.min(ca.until);
        let entry =
            |until, former| ClientCa { id: ca.id.clone(), subject: ca.subject.clone(), until, former };
        if source.trusts.contains(ca) {
            return Some(entry(until, false));
        }
        let until = before.filter(|known| known.former).map_or(until, |known| known.until);
        let dropped = view.issuer == Issuer::User
            && before.is_some_and(|known| !known.former)
            && source.trusts.is_subset(&current.trusts);
        // A CA that was reissued for the same key has the same clients.
        let renewed = signed().any(|one| !one.signed_by.is_disjoint(&source.trusts));
        let ends = dropped || renewed || tls.distrusted.contains(&ca.id) || !current.trusts.contains(ca);
        Some(entry(if ends { until.min(s.now) } else { until }, true))
    };
    trusted.into_iter().filter_map(entry).collect()
}

/// The former CAs that are still to be trusted.
pub(crate) fn in_grace(s: &ClusterSituation) -> Vec<ClientCa> {
    record(s).into_iter().filter(|ca| ca.former && ca.until > s.now).collect()
}

/// Warnings about trusted CAs that the user may not expect.
pub(crate) fn warnings(s: &ClusterSituation) -> Vec<ReasonMessage> {
    let named = record(s).into_iter().filter(|ca| s.cluster.tls.distrusted.contains(&ca.id));
    let still = |ca: ClientCa| {
        let until = if ca.former { "all members have restarted" } else { "the Secrets no longer have it" };
        (
            Reason::FormerCATrusted,
            format!("members trust the CA {}, which distrust-ca names, until {until}", ca.subject),
        )
    };
    named.map(still).chain(swapped(s)).collect()
}

/// Warns that members trust more than the user's own `ca.crt`. When cert-manager or the operator rotates a CA, that is
/// routine.
fn swapped(s: &ClusterSituation) -> Option<ReasonMessage> {
    let secret = &s.cluster.tls.client.as_ref().filter(|view| view.issuer == Issuer::User)?.secret;
    let former = in_grace(s);
    let subjects: Vec<&str> = former.iter().map(|ca| ca.subject.as_str()).collect();
    let ids: Vec<&str> = former.iter().map(|ca| ca.id.as_str()).collect();
    let message = format!(
        "members still accept clients of the CA {}, which ca.crt in Secret {secret} no longer has. status.clientCAs says until when. To lock them out now, set the annotation etcd-operator.cozystack.io/distrust-ca={}",
        subjects.join(" and "),
        ids.join(",")
    );
    (!former.is_empty()).then_some((Reason::FormerCATrusted, message))
}
