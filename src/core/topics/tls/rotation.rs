//! Certificate renewal and CA rotation: which certificates members have, and in which order new ones reach them.
//!
//! etcd reads its certificate at each handshake, but its trusted CAs only at start. Members that mount the spec's Secret
//! directly lose contact when both change at once. So members mount one of two copies that the operator keeps, and the CAs
//! in a copy never change while a running member uses it.
//!
//! A renewed certificate that is valid wherever the old one is goes into the current copy, and no member restarts. Any other
//! change goes into the other copy, and a rolling update moves the members to it. If the first member fails, it moves back
//! (`evidence/canary.rs`). After each move all members can still verify each other. So a rotation of the peer CA takes three
//! rollouts: trust both CAs, present the new certificate, trust only the new CA. Certificates that no longer work protect
//! nothing, and are overwritten (`repair.rs`).

use std::{collections::BTreeSet, time::Duration};

use crate::{
    action::{ClusterAction, ClusterDecision, Wait, unless_held},
    certificates::{Ca, Certificates, Copy, Issuer, MemberTls, PeerCheck, Port, PortView, Rejection, Source},
    condition::ReasonMessage,
    evidence::{
        canary::lost_host,
        lost_copy::{postdates_a_pod, reads_copy},
    },
    reason::Reason,
    running::has_outdated_pod,
    situation::{ClusterSituation, MemberFacts},
    time::Time,
    topics::{
        membership::pause,
        rollout::drift,
        tls::{cert_manager, client_ca_grace, client_trust, mtls_removal, repair, self_signed, transition},
    },
    view::Presence,
};

/// The next step for one port.
enum RotationStep {
    /// Members mount this copy, or are to.
    Read(String),
    /// This copy is written first.
    Write(Copy),
    /// Nothing can be done, for this reason.
    Wait(ReasonMessage),
}

/// The next copy to write. A write that the API server refuses is retried with backoff, and blocks nothing else.
pub(crate) fn decide(s: &ClusterSituation) -> Option<ClusterDecision> {
    Port::ALL.iter().find_map(|port| match next(s, *port)? {
        RotationStep::Write(copy) => unless_held(s, ClusterAction::PutCertificates(copy)),
        RotationStep::Read(_) | RotationStep::Wait(_) => None,
    })
}

/// Writes a renewed certificate into a copy. This restarts no member and changes no trusted CA.
pub(crate) fn renew(s: &ClusterSituation) -> Option<ClusterDecision> {
    Port::ALL.iter().find_map(|port| unless_held(s, ClusterAction::PutCertificates(renewal(s, *port)?)))
}

/// The Secrets that members are to mount. None while there are no usable certificates at all. If new certificates are
/// unusable, members keep those that they have.
pub(crate) fn mounts(s: &ClusterSituation) -> Option<MemberTls> {
    let mut mounts = MemberTls::default();
    for port in Port::ALL {
        // The copy to mount from now on. None if members keep what they have.
        let new = next(s, port)
            .and_then(|next| if let RotationStep::Read(copy) = next { Some(copy) } else { None });
        let new = new.filter(|_| !waits_for_other_port(s, port));
        let (stage, had) = (transition::next(s, port, new.is_some()), before(s, port));
        let new = new.filter(|_| port == Port::Peer || !mtls_removal::is_held(s));
        if port == Port::Client && stage.has_certificates() {
            // The current certificates may not work for mTLS: etcd presents them to itself as a client.
            mounts.mutual = had.filter(|_| new.is_none()).map_or(s.cluster.tls.mutual, |had| had.mutual);
        }
        let secret = new.or_else(|| had?.port(port).cloned());
        if stage.has_certificates() && secret.is_none() {
            return None;
        }
        mounts.set(port, stage, secret);
    }
    // The check by name stays if the user sets tls.peer later: the cluster's DNS may never have passed etcd's own check.
    let is_default =
        s.cluster.tls.peer_is_default || before(s, Port::Peer).is_some_and(|had| had.default_peer.is_some());
    let check = if s.cluster.tls.peers_by_address { PeerCheck::ByAddress } else { PeerCheck::ByName };
    let is_chosen = s.cluster.tls.peer_is_default && mounts.client.is_some();
    mounts.default_peer = (is_chosen || (is_default && mounts.peer.is_some())).then_some(check);
    Some(mounts)
}

/// Whether members stay on their copy until the other port's copy is written. One rollout then serves both ports.
fn waits_for_other_port(s: &ClusterSituation, port: Port) -> bool {
    let other = if port == Port::Client { Port::Peer } else { Port::Client };
    let Some(RotationStep::Write(copy)) = next(s, other) else { return false };
    let runs = s.is_formed() || before(s, port).is_some();
    runs && unless_held(s, ClusterAction::PutCertificates(copy)).is_some()
}

/// Waits while no member can be created for lack of certificates.
pub(crate) fn wait(s: &ClusterSituation) -> Option<ClusterDecision> {
    mounts(s).is_none().then_some(ClusterDecision::Wait(Wait::CertificatesUnusable))
}

/// Why certificates that the spec names are not used.
pub(crate) fn problem(s: &ClusterSituation) -> Option<ReasonMessage> {
    let of_port = |port: &Port| match next(s, *port)? {
        RotationStep::Wait(notice) => Some(notice),
        RotationStep::Read(_) | RotationStep::Write(_) => None,
    };
    transition::blocks_start(s).or_else(|| Port::ALL.iter().find_map(of_port))
}

/// When the first of the members' certificates for this port expires.
pub fn expires(s: &ClusterSituation, port: Port) -> Option<Time> {
    first_to_expire(s, port).map(|(until, _)| until)
}

fn first_to_expire(s: &ClusterSituation, port: Port) -> Option<(Time, &Certificates)> {
    let view = s.cluster.tls.port(port)?;
    let current = current(s, port, view);
    // A Pod that is older than its member's spec may mount either copy.
    let reads =
        |m: &MemberFacts, name| has_outdated_pod(m) || m.member.blueprint.tls.port(port) == Some(name);
    let in_use = |name| current == Some(name) || s.members.iter().any(|m| reads(m, name));
    let copies = view.copies.iter().filter(|(name, _)| in_use(name)).filter_map(|(_, copy)| copy.as_ref());
    copies.map(|copy| (copy.expires(), copy)).min_by_key(|(until, _)| *until)
}

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Warnings about certificates that expire soon and are past the time at which they should have been renewed.
pub(crate) fn expiring(s: &ClusterSituation) -> Vec<ReasonMessage> {
    let when = |certificates: &Certificates| {
        let (left, validity) =
            (certificates.expires().since(s.now), certificates.expires().since(certificates.from));
        Some(match left {
            left if left.is_zero() => "has expired",
            left if left < (7 * DAY).min(validity / 10) => "expires in less than 7 days",
            left if left < (30 * DAY).min(validity / 5) => "expires in less than 30 days",
            _ => return None,
        })
    };
    let of_clients = || {
        let (secret, own) = repair::client_ca_expires_first(s)?;
        let view = s.cluster.tls.client.as_ref()?;
        let step = match view.issuer {
            Issuer::User => format!("Put a valid client CA into ca.crt of Secret {}", view.secret),
            _ => "Renew the issuer's CA, then run cmctl renew for its Certificates".to_owned(),
        };
        let message = format!(
            "the CA of Secret {secret} {}, and members refuse all its clients from then on. {step}",
            when(own)?
        );
        Some((Reason::CertificateExpires, message))
    };
    let message = |port: &Port| {
        let view = s.cluster.tls.port(*port)?;
        let (until, copy) = first_to_expire(s, *port)?;
        let when = when(copy)?;
        let secret = &view.secret;
        let message = match (&view.issuer, until < copy.until) {
            _ if usable(view, s.now).is_ok_and(|source| source.expires() > until) => format!(
                "the members' certificate for the {} port, or its CA, {when}. Secret {secret} has a newer certificate, which has not reached all members",
                port.name()
            ),
            (Issuer::User, true) => format!(
                "the CA in ca.crt of Secret {secret} {when}. Put a new CA and a certificate signed by it into the Secret. Members then restart one at a time"
            ),
            (Issuer::CertManager { certificate, .. }, true) => format!(
                "the CA in ca.crt of Secret {secret} {when}, and an expiring CA does not make cert-manager renew a certificate. Renew the issuer's CA, then run cmctl renew for Certificate {certificate} and the others of that issuer"
            ),
            (issuer, _) => {
                let renew = if *issuer == Issuer::User {
                    "Renew it in that Secret".into()
                } else {
                    remedy(issuer, s.now)
                };
                format!(
                    "the certificate of Secret {secret}, or an intermediate CA in its tls.crt, {when}. {renew}. No member has to restart"
                )
            }
        };
        Some((Reason::CertificateExpires, message))
    };
    Port::ALL.iter().filter_map(message).chain(of_clients()).collect()
}

/// What is wrong with the operator's client certificate. Members do not need it, so nothing waits for it.
fn operator_refused(s: &ClusterSituation) -> Option<ReasonMessage> {
    let (secret, source) = s.cluster.tls.operator.as_ref()?;
    let server = &s.cluster.tls.client.as_ref().filter(|view| view.issuer == Issuer::User)?.secret;
    let message = match source {
        Source::Unusable(message) => message.clone(),
        Source::Usable(own) if !own.is_valid(s.now) => {
            format!("tls.crt in Secret {secret} has expired or is not valid yet")
        }
        // `expiring` reports a CA that has expired.
        Source::Usable(own) if own.signed_by.is_disjoint(&own.trusts) => {
            format!("ca.crt in Secret {server} does not verify tls.crt in Secret {secret}")
        }
        Source::Unknown | Source::Usable(_) => return None,
    };
    let effect = "The operator and its helper Pods present the members' own certificate instead, if that allows client auth. The plugin needs the operator's certificate. Correct the Secret";
    Some((Reason::CertificatesUnusable, format!("{message}. {effect}")))
}

/// The warning about a server certificate that clients of the client Service reject. It refuses nothing: the clients of a
/// cluster that was taken over may dial another name.
pub(crate) fn lacks_client_service(s: &ClusterSituation) -> Option<ReasonMessage> {
    let view = s.cluster.tls.client.as_ref().filter(|view| view.issuer == Issuer::User)?;
    let Source::Usable(source) = &view.source else { return None };
    let service = format!("{}-client.", s.cluster.name);
    let host = view.hosts.iter().find(|host| host.starts_with(&service) && host.ends_with(".svc"))?;
    let message = || format!("tls.crt in Secret {} is not valid for {host}. Add that SAN", view.secret);
    (!source.covers(host)).then(|| (Reason::CertificateLacksName, message()))
}

fn next_server_ca(s: &ClusterSituation) -> Option<ReasonMessage> {
    let view = s.cluster.tls.client.as_ref()?;
    client_trust::announcement(
        s,
        view,
        view.copy(current(s, Port::Client, view)?)?,
        usable(view, s.now).ok()?,
    )
}

/// All TLS warnings of a formed cluster.
pub(crate) fn warnings(s: &ClusterSituation) -> Vec<ReasonMessage> {
    let problem = problem(s).filter(|(reason, _)| s.is_formed() && *reason != Reason::NotKnownYet);
    // The operator is about to write what is missing.
    let problem = problem
        .filter(|(reason, _)| *reason != Reason::CertificatesUnusable || self_signed::decide(s).is_none());
    let taken = Port::ALL.iter().filter_map(|port| self_signed::foreign_secret(s.cluster.tls.port(*port)?));
    let taken: Vec<_> = taken.filter(|notice| s.is_formed() && problem.as_ref() != Some(notice)).collect();
    problem
        .into_iter()
        .chain(taken)
        .chain(repair::warning(s))
        .chain(expiring(s))
        .chain(operator_refused(s).filter(|_| s.is_formed()))
        .chain(client_ca_grace::warnings(s))
        .chain(next_server_ca(s))
        .chain(transition::warning(s))
        .chain(transition::half_turned_off(s))
        .chain(mtls_removal::notice(s))
        .collect()
}

/// What members were to mount for this port until now: by the status, or by their own specs if the status has nothing.
fn before(s: &ClusterSituation, port: Port) -> Option<&MemberTls> {
    let target = s.cluster.recorded.target.iter().map(|target| &target.blueprint.tls);
    let pass = s.cluster.recorded.tls_pass.iter().map(|pass| &pass.from);
    let members = s.members.iter().map(|m| &m.member.blueprint.tls);
    target.chain(pass).chain(members).find(|tls| tls.port(port).is_some())
}

/// The copy that members are to mount. The first copy if none has been chosen yet.
fn current<'a>(s: &'a ClusterSituation, port: Port, view: &'a PortView) -> Option<&'a String> {
    let copy = before(s, port).and_then(|had| had.port(port)).filter(|name| view.copies.contains_key(*name));
    copy.or(view.copies.keys().next())
}

fn next(s: &ClusterSituation, port: Port) -> Option<RotationStep> {
    let view = s.cluster.tls.port(port)?;
    if let Some(former) = rollback_copy(s, port, view) {
        return Some(RotationStep::Read(former.clone()));
    }
    let source = match usable(view, s.now) {
        Ok(source) => source,
        Err(notice) => {
            let why = match &view.issuer {
                _ if notice.0 != Reason::CertificatesUnusable => None,
                Issuer::User => None,
                Issuer::CertManager { .. } => cert_manager::obstacle(s),
                Issuer::Operator(_) => self_signed::foreign_secret(view),
            };
            return Some(RotationStep::Wait(why.unwrap_or(notice)));
        }
    };
    if let Some(copy) = renewal(s, port) {
        return Some(RotationStep::Write(copy));
    }
    let write = |secret: &String, certificate_of: &String, certificate: &Certificates, trusts| {
        let (secret, certificate_of) = (secret.clone(), certificate_of.clone());
        RotationStep::Write(Copy { port, secret, certificate_of, id: certificate.id.clone(), trusts })
    };
    let wanted = |copy: &Certificates| -> BTreeSet<Ca> {
        let former = if port == Port::Client { client_ca_grace::in_grace(s) } else { Vec::new() };
        let kept = copy.trusts.iter().filter(|trusted| former.iter().any(|ca| ca.id == trusted.id));
        unexpired(&source.trusts, s.now).chain(kept).cloned().collect()
    };
    if let Some(name) = repair::unwritten(s, port) {
        return Some(write(name, &view.secret, source, wanted(view.copy(name)?)));
    }
    // These copies date from before TLS was turned off. No member mounts them, and their CAs must not come back.
    if s.is_formed() && before(s, port).is_none() {
        let stale = |copy: &Certificates| !is_like(copy, source, s.now);
        if let Some((name, _)) = view.copies.iter().find(|(_, copy)| copy.as_ref().is_some_and(stale)) {
            let trusts = unexpired(&source.trusts, s.now).cloned().collect();
            return Some(write(name, &view.secret, source, trusts));
        }
    }
    let is_kept = |copy: &Certificates| {
        port == Port::Client && client_trust::kept_until(s, view, copy, source).is_some()
    };
    let name = current(s, port, view)?;
    let Some(copy) = view.copies.get(name)?.as_ref() else {
        // The copy is missing. Its members trust the CAs that it had when they started. Newer CAs reach them through the
        // other copy.
        let known =
            |ca: &&Ca| port == Port::Client || repair::writes(s, port) || !postdates_a_pod(s, view, ca);
        let trusts = unexpired(&source.trusts, s.now).filter(known).cloned().collect();
        let first = Certificates { trusts, ..source.clone() };
        if let Some((other, Some(kept))) = view.other(name).filter(|(_, copy)| copy.is_some_and(is_kept)) {
            return Some(write(name, other, kept, first.trusts));
        }
        if !first.accepts(source, s.now) {
            return Some(RotationStep::Wait(orphaned(name)));
        }
        return Some(write(name, &view.secret, source, first.trusts));
    };
    // Until a repair is over, running processes trust other CAs than their copies contain.
    let is_broken = Port::ALL.iter().any(|port| repair::has_expired(s, *port));
    if is_broken || s.cluster.recorded.tls_repair.is_some() {
        return Some(RotationStep::Read(name.clone()));
    }
    let awaits_clients =
        || client_trust::await_ca(s, copy, source).filter(|_| port == Port::Client && !is_kept(copy));
    if let Some(notice) = held_back(s, view, copy, source).or_else(awaits_clients) {
        return Some(RotationStep::Wait(notice));
    }
    // Without mTLS etcd does not read the client port's CAs.
    let verifies =
        port == Port::Peer || s.cluster.tls.mutual || before(s, port).is_some_and(|had| had.mutual);
    let wanted = if verifies || copy.id != source.id { wanted(copy) } else { copy.trusts.clone() };
    let next_step = || {
        let both = copy.trusts.union(&source.trusts).cloned().collect();
        let steps = [(&view.secret, source, &wanted), (&view.secret, source, &both), (name, copy, &both)];
        steps.into_iter().find_map(|(from, certificates, trusts)| {
            let step =
                Certificates { trusts: unexpired(trusts, s.now).cloned().collect(), ..certificates.clone() };
            let safe = match port {
                // The operator presents the old certificate to members that do not accept its own.
                Port::Client => step.accepts(copy, s.now) || !before(s, port).is_some_and(|had| had.mutual),
                Port::Peer => keeps_peers(s, view, copy, &step),
            };
            (safe && (!is_kept(copy) || step.id == copy.id)).then_some((from, step))
        })
    };
    let is_done = copy.id == source.id && copy.trusts == source.trusts && copy.trusts == wanted;
    let step = if is_done { None } else { next_step() };
    let (other, there) = view.other(name)?;
    // No Pod may be suspected of mounting an expired copy. And the operator trusts the CAs of both copies.
    let is_harmful = |unused: &Certificates| {
        let is_distrusted = |ca: &Ca| s.cluster.tls.distrusted.contains(&ca.id);
        unused.has_expired(s.now)
            || (port == Port::Client && unused.trusts.difference(&copy.trusts).any(is_distrusted))
    };
    Some(match step.filter(|(_, step)| !is_like(copy, step, s.now) && drift::may_change_certificates(s)) {
        // Do not compare the dates: those of a chain depend on which of its CAs a Secret trusts.
        Some((_, step)) if there.is_some_and(|has| has.id == step.id && has.trusts == step.trusts) => {
            RotationStep::Read(other.clone())
        }
        Some((from, step)) => write(other, from, &step, step.trusts.clone()),
        // A kept certificate is in no other Secret.
        None if there.map_or(is_kept(copy), is_harmful) && drift::may_change_certificates(s) => {
            write(other, name, copy, copy.trusts.clone())
        }
        None => RotationStep::Read(name.clone()),
    })
}

/// The copy to roll back to, if the certificate in the new copy has failed.
fn rollback_copy<'a>(s: &'a ClusterSituation, port: Port, view: &'a PortView) -> Option<&'a String> {
    let name = current(s, port, view)?;
    rejection(s, view.copy(name)?)?;
    let (other, former) = view.other(name)?;
    former.filter(|former| !former.has_expired(s.now) && rejection(s, former).is_none()).map(|_| other)
}

fn rejection<'a>(s: &'a ClusterSituation, certificates: &Certificates) -> Option<&'a Rejection> {
    s.cluster.recorded.rejected.iter().find(|rejected| rejected.id == certificates.id)
}

/// Why the spec's certificate is not rolled out.
fn held_back(
    s: &ClusterSituation,
    view: &PortView,
    copy: &Certificates,
    source: &Certificates,
) -> Option<ReasonMessage> {
    if copy.id == source.id || s.cluster.tls.forced.contains(&source.id) {
        return None;
    }
    let secret = &view.secret;
    let force = || format!("set the annotation etcd-operator.cozystack.io/force-certificate={}", source.id);
    let message = if let Some(host) = lost_host(s, view, copy, source) {
        format!(
            "the new certificate in Secret {secret} is not valid for {host}, so members keep their current certificate. Add the SAN. If nothing connects under that name, {}",
            force()
        )
    } else {
        let Rejection { member, by_peers, .. } = rejection(s, source)?;
        let lacks: Vec<&str> = copy.dropped_by(source).take(5).collect();
        format!(
            "member {member} {} with the new certificate in Secret {secret}, so the operator rolled the certificate back{}. Correct the Secret. The operator tries again within a day. To skip the check, {}",
            if *by_peers { "could not connect to its peers" } else { "did not serve" },
            if lacks.is_empty() {
                String::new()
            } else {
                format!(". It lacks the exact SANs {}", lacks.join(" "))
            },
            force()
        )
    };
    Some((Reason::CertificatesHeldBack, message))
}

/// The certificates of the spec, if etcd would work with them now.
fn usable(view: &PortView, now: Time) -> Result<&Certificates, ReasonMessage> {
    let secret = &view.secret;
    let message = match &view.source {
        Source::Unknown => {
            return Err((Reason::NotKnownYet, format!("Secret {secret} has not been read yet")));
        }
        Source::Unusable(message) => message.clone(),
        Source::Usable(source) if source.from > now => {
            format!("the certificate in Secret {secret} is not valid yet")
        }
        Source::Usable(source) if source.until <= now => {
            format!("the certificate in Secret {secret} has expired")
        }
        Source::Usable(source) if source.has_expired(now) && source.expires() > Time(0) => {
            format!("the CA in ca.crt of Secret {secret} has expired")
        }
        Source::Usable(source) if !source.accepts(source, now) => {
            format!("ca.crt in Secret {secret} does not verify tls.crt")
        }
        Source::Usable(source) => return Ok(source),
    };
    let effect = "Running members keep their certificates, and no member is created without certificates";
    Err((Reason::CertificatesUnusable, format!("{message}. {effect}. {}", remedy(&view.issuer, now))))
}

/// A copy that can take the spec's certificate without a restart. That includes a copy that is no longer current: a Pod that
/// has not restarted still mounts it.
fn renewal(s: &ClusterSituation, port: Port) -> Option<Copy> {
    let view = s.cluster.tls.port(port)?;
    let source = usable(view, s.now).ok()?;
    let forced = s.cluster.tls.forced.contains(&source.id);
    let keeps_names = |copy: &Certificates| match port {
        Port::Client => lost_host(s, view, copy, source).is_none(),
        // etcd checks a peer by DNS lookup, which may depend on any of the SANs.
        Port::Peer => {
            copy.dropped_by(source).next().is_none()
                || s.members.iter().filter(|m| m.member.had_data()).count() < 2
        }
    };
    let renewed = |name: &String, copy: &Certificates| {
        let repairs = || repair::fixes_in_place(s, port) || repair::fixes_join(s, port, name, copy);
        let same = || unexpired(&copy.signed_by, s.now).eq(unexpired(&source.signed_by, s.now));
        // The operator may have no other certificate to present while a removal of mTLS waits.
        let keeps_login = || source.client_auth || port == Port::Peer || !mtls_removal::is_held(s);
        let safe = || same() && (forced || keeps_names(copy)) && keeps_login();
        copy.id != source.id
            && copy.accepts(source, s.now)
            && (copy.has_expired(s.now) || safe() || repairs())
    };
    let copies = view.copies.iter().filter_map(|(name, copy)| Some((name, copy.as_ref()?)));
    // A repair ends as soon as a quorum is fixed. The current copy comes last, so that no rollback leads to a broken one.
    let is_last = |name: &String| current(s, port, view) == Some(name) && repair::fixes_in_place(s, port);
    let is_held = |copy: &Copy| unless_held(s, ClusterAction::PutCertificates(copy.clone())).is_none();
    let due = copies.filter(|(name, copy)| renewed(name, copy)).map(|(name, copy)| {
        let (id, trusts) = (source.id.clone(), copy.trusts.clone());
        Copy { port, secret: name.clone(), certificate_of: view.secret.clone(), id, trusts }
    });
    due.min_by_key(|copy| (is_held(copy), is_last(&copy.secret)))
}

/// What the user can do about a Secret that is missing, wrong or about to expire.
fn remedy(issuer: &Issuer, now: Time) -> String {
    match issuer {
        Issuer::User => "Correct the Secret".to_owned(),
        Issuer::CertManager { certificate, trouble: Some(message) } => {
            format!("cert-manager reports for Certificate {certificate}: {message}")
        }
        Issuer::CertManager { certificate, trouble: None } => {
            format!("cert-manager writes the Secret. If this lasts, see `kubectl describe certificate {certificate}`")
        }
        Issuer::Operator(signing) => match self_signed::not_yet_valid_ca(signing, now) {
            Some(ca) => format!(
                "The operator's clock was ahead when it created the CA. Delete Secret {ca}, and the operator creates a new CA. That destroys the CA's key, and clients need the new CA"
            ),
            None => "The operator writes the Secret. If this lasts, save a copy of the Secret and delete it. The operator replaces the keys in it".to_owned(),
        },
    }
}

fn unexpired(cas: &BTreeSet<Ca>, now: Time) -> impl Iterator<Item = &Ca> {
    cas.iter().filter(move |ca| ca.until > now)
}

/// Whether both have the same certificate and the same unexpired CAs.
fn is_like(a: &Certificates, b: &Certificates, now: Time) -> bool {
    a.id == b.id && unexpired(&a.trusts, now).eq(unexpired(&b.trusts, now))
}

/// Whether a member that has moved to `step` and a member that has not accept each other.
fn keeps_peers(s: &ClusterSituation, view: &PortView, copy: &Certificates, step: &Certificates) -> bool {
    // A member of the Go operator mounts the spec's Secret directly. It presents the new certificate, but trusts the CAs
    // from its start.
    let Source::Usable(source) = &view.source else { return false };
    let direct = Certificates { trusts: copy.trusts.clone(), ..source.clone() };
    let accept = |has: &Certificates| has.accepts(step, s.now) && step.accepts(has, s.now);
    // Members of a paused cluster start with whatever they are given by then.
    let paused = |m: &MemberFacts| m.member.stays() && m.member.dormant && m.pod == Presence::Absent;
    // A member that is resuming may have a Pod in flight that was built from its previous spec.
    let none_runs =
        pause::scales_to_zero(s) && s.is_formed() && !s.members.is_empty() && s.members.iter().all(paused);
    // A member that is not in the cache yet was created with the copy.
    none_runs || (accept(copy) && (s.members.iter().all(|m| reads_copy(m, view)) || accept(&direct)))
}

fn orphaned(copy: &str) -> ReasonMessage {
    let message = format!(
        "the Secret with the members' certificates is missing, and the current CA does not verify those certificates. No stopped member can start. Restore Secret {copy} from a backup. Or delete the Pods of all members at once, which is an outage and destroys data in memory. If the quorum is lost first, the operator replaces the certificates itself"
    );
    (Reason::CertificatesHeldBack, message)
}
