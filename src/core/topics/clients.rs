//! When the Secrets of `spec.clients` are written and deleted, and the condition ClientsReady.
//!
//! A Secret trusts a CA before any member presents its certificate, and gets a certificate of that CA only after all members
//! trust it. The status records a client before it gets a Secret, so none is left behind.

use std::collections::BTreeSet;

use crate::{
    action::{ClusterAction, ClusterDecision, unless_held},
    certificates::{Ca, Certificates, Issuer, MemberTls, PortView, Signed, Source},
    clients::{ClientContent, ClientSecret, ClientView, Issuance, NewCertificate},
    condition::{Condition, ConditionStatus, ReasonMessage},
    login::SpecPassword,
    reason::Reason,
    running::is_up_to_date,
    situation::{ClusterSituation, MemberFacts},
    topics::tls::{revocation, self_signed},
};

/// The next write. While reconciliation is paused, Secrets are only kept up to date.
pub(crate) fn decide(s: &ClusterSituation) -> Option<ClusterDecision> {
    let may_write = |client: &&ClientView| {
        s.cluster.recorded.clients.contains(&client.name)
            && (!s.cluster.paused || (client.is_listed && client.written().is_some()))
    };
    s.cluster.clients.iter().filter(may_write).find_map(|client| unless_held(s, action(s, client)?))
}

/// The clients for the next status.
pub(crate) fn record(s: &ClusterSituation) -> Vec<String> {
    let stays = |client: &&ClientView| match client.secret {
        Signed::Unknown => s.cluster.recorded.clients.contains(&client.name),
        Signed::Present(_) => true,
        Signed::Absent | Signed::Foreign(_) => client.is_listed,
    };
    s.cluster.clients.iter().filter(stays).map(|client| client.name.clone()).collect()
}

/// The clients that get no CN unless the spec asks for it: those that have had a password from the start. A CN would be a second
/// login, which no change of the password ends. Any other client may rely on its CN, so it keeps it even if its Secret is deleted.
pub(crate) fn password_only(s: &ClusterSituation) -> Vec<String> {
    let recorded = &s.cluster.recorded;
    let is_one = |client: &&ClientView| {
        let is_new = !recorded.clients.contains(&client.name)
            && client.secret != Signed::Unknown
            && !client.has_common_name;
        client.is_listed && client.has_password && (is_new || recorded.password_only.contains(&client.name))
    };
    s.cluster.clients.iter().filter(is_one).map(|client| client.name.clone()).collect()
}

/// The warning about a CN that a client has kept without asking for it.
pub(crate) fn warning(s: &ClusterSituation) -> Option<ReasonMessage> {
    s.cluster.tls.client.as_ref().filter(|port| port.issuer != Issuer::User && s.cluster.root.is_some())?;
    let has_both = |client: &&ClientView| {
        let recorded = &s.cluster.recorded;
        let has_kept =
            recorded.clients.contains(&client.name) && !recorded.password_only.contains(&client.name);
        client.is_listed && client.has_password && has_kept && !client.chooses_login && s.cluster.tls.mutual
    };
    let names: Vec<&str> =
        s.cluster.clients.iter().filter(has_both).map(|client| client.name.as_str()).collect();
    let message = format!(
        "the certificates of these clients log in without their password, so a new password does not lock out a leaked certificate: {}. In spec.clients, set commonName: false on clients that send their password, and true on the others",
        names.join(" ")
    );
    (!names.is_empty()).then_some((Reason::CertificateBypassesPassword, message))
}

fn usable(source: &Source) -> Option<&Certificates> {
    if let Source::Usable(certificates) = source { Some(certificates) } else { None }
}

/// The Secret is the first object of a client and the last, so it stands for the others.
fn action(s: &ClusterSituation, client: &ClientView) -> Option<ClusterAction> {
    let name = client.name.clone();
    match &client.secret {
        Signed::Present(_) if !client.is_listed => {
            revocation::is_recorded(s, &name).then_some(ClusterAction::DeleteClient(name))
        }
        Signed::Present(_) | Signed::Absent if client.is_listed => {
            let requests =
                client.issuance == Some(Issuance::Due) && client.written().is_some() && may_issue(s, client);
            let request = requests.then_some(ClusterAction::PutClientCertificate(name));
            content(s, client).map(ClusterAction::PutClientSecret).or(request)
        }
        _ => None,
    }
}

/// Whether every member runs with such settings, or will start with them.
fn all_members(s: &ClusterSituation, have: impl Fn(&MemberTls) -> bool) -> bool {
    let runs_so =
        |m: &MemberFacts| have(&m.member.blueprint.tls) && (m.pod.present().is_none() || is_up_to_date(m));
    s.staying().all(runs_so)
}

/// What to write. None if the Secret is up to date, or has to wait.
fn content(s: &ClusterSituation, client: &ClientView) -> Option<ClientContent> {
    let (port, has) = (s.cluster.tls.client.as_ref(), client.written());
    let speaks = |tls: &MemberTls| tls.also_plain || tls.client.is_some() == port.is_some();
    let is_served = match has {
        Some(has) => has.https == port.is_some() || all_members(s, speaks),
        None => s.staying().all(|m| speaks(&m.member.blueprint.tls)),
    };
    let trusts = port.map(|port| bundle(s, port));
    let is_unread = port.is_some_and(|port| port.source == Source::Unknown)
        || password(s, client) == Some(&SpecPassword::Unknown);
    if !is_served || is_unread || trusts.as_ref().is_some_and(BTreeSet::is_empty) {
        return None;
    }
    let certificate =
        port.filter(|_| may_issue(s, client)).and_then(|port| next_certificate(s, port, client));
    let is_right = |has: &ClientSecret| has.is_current && has.https.then_some(&has.trusts) == trusts.as_ref();
    let is_due = certificate.is_some() || !has.is_some_and(is_right);
    is_due.then(|| ClientContent { name: client.name.clone(), trusts, certificate })
}

/// The CAs of the spec's Secret, and those of any certificate that a member may still present.
fn bundle(s: &ClusterSituation, port: &PortView) -> BTreeSet<Ca> {
    let is_mounted =
        |copy: &String| s.members.iter().any(|m| m.member.blueprint.tls.client.as_ref() == Some(copy));
    let presented = port.copies.iter().flat_map(|(name, copy)| {
        // An outdated Pod may mount either copy. But a CA that clients have dropped must not return with each rollout.
        let may_be = |ca: &Ca| {
            !all_members(s, |_| true)
                && s.cluster.clients.iter().filter_map(ClientView::written).any(|has| has.trusts.contains(ca))
        };
        copy.iter().flat_map(|copy| &copy.signed_by).filter(move |ca| is_mounted(name) || may_be(ca))
    });
    usable(&port.source).into_iter().flat_map(|source| &source.trusts).chain(presented).cloned().collect()
}

fn next_certificate(s: &ClusterSituation, port: &PortView, client: &ClientView) -> Option<NewCertificate> {
    let has = client.written().and_then(|has| has.certificate.as_ref());
    let has = has.filter(|_| !revocation::has_revoked_certificate(s, &client.name));
    let (next, cas) = match (&port.issuer, &client.issuance) {
        (Issuer::Operator(signing), _) => {
            let Signed::Present(signer) = &signing.ca else { return None };
            let is_valid = (signer.now.from..signer.now.until).contains(&s.now);
            let is_due = is_valid
                && has.is_none_or(|has| self_signed::needs_client_renewal(has, signing, signer, s.now));
            is_due.then(|| (NewCertificate::SignedBy(signer.now.id.clone()), vec![&signer.now.id]))?
        }
        (_, Some(Issuance::Requested(Source::Usable(issued)))) => {
            let is_due = issued.is_valid(s.now) && has.is_none_or(|has| has.id != issued.id);
            is_due.then(|| {
                (
                    NewCertificate::Issued(issued.id.clone()),
                    issued.signed_by.iter().map(|ca| &ca.id).collect(),
                )
            })?
        }
        _ => return None,
    };
    let has_its_ca = |all: &BTreeSet<Ca>| all.iter().any(|ca| cas.contains(&&ca.id));
    let accepts = |tls: &MemberTls| {
        tls.client.as_ref().and_then(|name| port.copy(name)).is_some_and(|copy| has_its_ca(&copy.trusts))
    };
    let loses_nothing = has.is_none_or(|has| !has.is_valid(s.now) || has_its_ca(&has.signed_by));
    (loses_nothing || all_members(s, accepts)).then_some(next)
}

fn password<'a>(s: &'a ClusterSituation, client: &ClientView) -> Option<&'a SpecPassword> {
    s.cluster.users.as_ref()?.users.get(&client.name)?.password.as_ref()
}

/// Until the peers' CAs are known, a certificate may be a peer's.
fn may_issue(s: &ClusterSituation, client: &ClientView) -> bool {
    let knows_peers = s.cluster.tls.peer.as_ref().is_none_or(|peer| certificates(peer).next().is_some());
    knows_peers && refusal(s, client).is_none()
}

fn certificates(port: &PortView) -> impl Iterator<Item = &Certificates> {
    port.copies.values().flatten().chain(usable(&port.source))
}

/// Why a certificate would give the client more than the spec does.
fn refusal(s: &ClusterSituation, client: &ClientView) -> Option<&'static str> {
    let is_user = s.cluster.users.as_ref().is_some_and(|spec| spec.users.contains_key(&client.name));
    if s.cluster.root.is_some() && !is_user {
        return Some("it is not a user. Add its name to auth.users");
    }
    let issued = match client.issuance.as_ref()? {
        Issuance::Requested(source) => usable(source),
        Issuance::Due | Issuance::Foreign(_) => None,
    };
    // The operator's certificate has the same issuer.
    let issued = issued.or_else(|| usable(&s.cluster.tls.operator.as_ref()?.1))?;
    let peer = s.cluster.tls.peer.as_ref()?;
    let mounted = s.members.iter().filter_map(|m| peer.copy(m.member.blueprint.tls.peer.as_ref()?));
    let is_peer = mounted.chain(usable(&peer.source)).any(|peer| !peer.trusts.is_disjoint(&issued.signed_by));
    is_peer.then_some("its issuer has the CA of the peers, so members would accept the client as a peer. Give tls.peer an issuer with a CA of its own")
}

/// The condition ClientsReady. None if the spec has no clients, and no removed client has access.
pub(crate) fn condition(s: &ClusterSituation) -> Option<Condition> {
    let listed = || s.cluster.clients.iter().filter(|client| client.is_listed);
    let removed = revocation::pending(s).map(|message| (Reason::ClientRemoved, message));
    if listed().next().is_none() && removed.is_none() {
        return None;
    }
    let other_names = listed().filter(|client| !client.secret_name.ends_with(&format!("-{}", client.name)));
    let other_names =
        other_names.map(|client| format!(". That of {} is {}", client.name, client.secret_name));
    let first = |reason: Reason, problem: fn(&ClusterSituation, &ClientView) -> Option<String>| {
        listed().find_map(|client| Some((reason, format!("client {}: {}", client.name, problem(s, client)?))))
    };
    Some(
        match first(Reason::ClientSecretIncomplete, obstacle)
            .or(removed)
            .or_else(|| first(Reason::ClientSecretPending, pending))
        {
            Some((reason, message)) => Condition { status: ConditionStatus::False, reason, message },
            None => Condition {
                status: ConditionStatus::True,
                reason: Reason::ClientSecretsWritten,
                message: format!(
                    "each client has its Secret {}-client-<name>{}",
                    s.cluster.name,
                    other_names.collect::<String>()
                ),
            },
        },
    )
}

fn lacks_certificate(s: &ClusterSituation, client: &ClientView) -> bool {
    let works = |has: &Certificates| s.now < has.until && !has.signed_by.is_empty();
    let lacks = client.written().is_some_and(|has| !has.certificate.as_ref().is_some_and(works));
    s.cluster.tls.mutual && (lacks || revocation::has_revoked_certificate(s, &client.name))
}

/// What a user must correct.
fn obstacle(s: &ClusterSituation, client: &ClientView) -> Option<String> {
    let is_users = s.cluster.tls.client.as_ref().is_some_and(|port| port.issuer == Issuer::User);
    match (&client.secret, &client.issuance, password(s, client)) {
        (Signed::Foreign(object), ..) | (_, Some(Issuance::Foreign(object)), _) => Some(format!(
            "{object} exists and does not belong to this cluster. Rename the client, or move that object away"
        )),
        (.., Some(SpecPassword::Unusable(why))) => Some(format!("it gets no password: {why}")),
        _ if is_users && lacks_certificate(s, client) => Some(format!(
            "the operator cannot sign its certificate, because it has no key of your CA. Add a valid tls.crt and tls.key to Secret {}, or use selfSigned or certManager",
            client.secret_name
        )),
        _ => refusal(s, client).map(str::to_owned),
    }
}

/// What the Secret waits for.
fn pending(s: &ClusterSituation, client: &ClientView) -> Option<String> {
    let (has, wants_https) = (client.written(), s.cluster.tls.client.is_some());
    match &client.issuance {
        _ if has.is_some_and(|has| has.is_current && has.https == wants_https)
            && !lacks_certificate(s, client) =>
        {
            None
        }
        Some(Issuance::Requested(Source::Unusable(why))) => Some(why.clone()),
        _ if action(s, client).is_some() || client.secret == Signed::Unknown => {
            Some("its Secret is being written. If this lasts, see the condition Degraded".into())
        }
        _ => Some("its Secret waits until the members have the TLS settings of the spec".into()),
    }
}
