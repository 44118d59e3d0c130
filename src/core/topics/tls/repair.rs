//! Replaces certificates that no longer work, such as expired ones.
//!
//! Open connections last, but no new one succeeds. So the guard may not reach etcd, and with a new peer CA no order of
//! restarts keeps the quorum. The spec's certificates are written to both copies, and the older Pods are deleted one at a
//! time, going by their readiness. The status records each step first, because the next step erases its cause.

use std::time::Duration;

use crate::{
    action::{MemberDecision, delete_pod},
    certificates::{Certificates, Issuer, Port, PortView, Repair, Source, StalePod},
    condition::ReasonMessage,
    etcd::quorum,
    evidence::{canary::lost_host, lost_copy},
    lost::lost_volume,
    reason::Reason,
    running::{STUCK, has_outdated_pod, is_up_to_date},
    situation::{ClusterSituation, MemberFacts, MemberSituation, RemovalCheck},
    topics::{membership::removal_check::departure, resources::dry_run},
    view::Presence,
};

/// How long a restarted member may run without being Ready before the next member restarts. With a new peer CA, it may need
/// the next member for a quorum.
const READY_TIMEOUT: Duration = Duration::from_secs(10);

/// The copies for this port that the target or a member's spec names. Both copies if a Pod that waits for its restart
/// refuses the operator, or may be what refuses a voter.
fn in_use<'a>(
    s: &'a ClusterSituation,
    port: Port,
    view: &'a PortView,
) -> impl Iterator<Item = &'a Certificates> {
    let refuses = |m: &MemberFacts| {
        let waits = !is_up_to_date(m) && m.pod.present().is_some_and(|pod| pod.ready);
        port == Port::Client && waits && m.probe.status().is_none() && m.is_stalled()
    };
    let is_named = move |name: &String| {
        let target = s.cluster.recorded.target.iter().map(|target| &target.blueprint);
        let is_parked = |m: &MemberFacts| m.member.dormant && m.pod == Presence::Absent;
        let runs = |m: &&MemberFacts| !is_parked(m) && !s.is_left_behind(&m.member.name) && s.is_listed(m);
        let members = s.members.iter().filter(runs).map(|m| &m.member.blueprint);
        target.chain(members).any(|blueprint| blueprint.tls.port(port) == Some(name))
    };
    let mounts_other = |m: &MemberFacts| {
        has_outdated_pod(m) && m.pod.present().is_some_and(|pod| pod.lacks_peer_certificate)
    };
    let may_refuse_peer =
        port == Port::Peer && s.members.iter().any(mounts_other) && s.voters().any(fails_to_serve);
    let both = may_refuse_peer || s.members.iter().any(refuses);
    view.copies.iter().filter(move |(name, _)| both || is_named(name)).filter_map(|(_, copy)| copy.as_ref())
}

fn recorded(s: &ClusterSituation) -> Option<&Repair> {
    s.cluster.recorded.tls_repair.as_ref()
}

/// Whether members have a certificate or a CA for this port that has expired.
pub(crate) fn has_expired(s: &ClusterSituation, port: Port) -> bool {
    s.cluster.tls.port(port).is_some_and(|view| in_use(s, port, view).any(|copy| copy.has_expired(s.now)))
}

fn source(s: &ClusterSituation, port: Port) -> Option<&Certificates> {
    let Source::Usable(source) = &s.cluster.tls.port(port)?.source else { return None };
    source.accepts(source, s.now).then_some(source)
}

/// Whether the members' certificates for this port do not work, and the spec's would after a restart.
fn is_broken(s: &ClusterSituation, port: Port) -> bool {
    let (Some(view), Some(source)) = (s.cluster.tls.port(port), source(s, port)) else { return false };
    if port == Port::Peer && lost_copy::costs_quorum(s) {
        return true;
    }
    let useless = port == Port::Peer && lacks_sans(s, source) && !fixes_in_place(s, port);
    in_use(s, port, view).any(|copy| {
        (useless && copy.id != source.id) || (copy.has_expired(s.now) && !copy.accepts(source, s.now))
    })
}

fn is_ready(m: &MemberFacts) -> bool {
    m.pod.present().is_some_and(|pod| pod.ready && !pod.deleting)
}

/// Whether the spec's peer certificate has the SAN that members lack, and all members trust its CA already.
pub(crate) fn fixes_in_place(s: &ClusterSituation, port: Port) -> bool {
    trusted_peer_source(s, port).is_some_and(|source| lacks_sans(s, source))
}

/// Likewise for one copy, with which a new member cannot join. No rollout could correct it, because rollouts wait for the join.
pub(crate) fn fixes_join(s: &ClusterSituation, port: Port, name: &String, copy: &Certificates) -> bool {
    let cannot_join = |m: &MemberFacts| {
        !m.member.had_data() && m.member.blueprint.tls.peer.as_ref() == Some(name) && fails_to_serve(m)
    };
    !is_in_dns(s, copy)
        && s.members.iter().any(cannot_join)
        && trusted_peer_source(s, port).is_some_and(|source| has_right_sans(s, source))
}

fn is_in_dns(s: &ClusterSituation, peer: &Certificates) -> bool {
    s.cluster.tls.peer_in_dns.contains(&peer.id)
}

/// DNS names are only as right as `--cluster-domain` or resolv.conf, so a rejection by peers counts for more.
fn has_right_sans(s: &ClusterSituation, source: &Certificates) -> bool {
    is_in_dns(s, source) && !s.cluster.recorded.rejected.iter().any(|one| one.by_peers && one.id == source.id)
}

fn trusted_peer_source(s: &ClusterSituation, port: Port) -> Option<&Certificates> {
    let (view, source) = (s.cluster.tls.port(port).filter(|_| port == Port::Peer)?, source(s, port)?);
    let behind = s.members.iter().any(|m| m.pod.present().is_some() && !is_up_to_date(m));
    let mut copies = in_use(s, port, view).chain(view.copies.values().flatten().filter(|_| behind));
    copies.all(|copy| copy.accepts(source, s.now)).then_some(source)
}

/// Whether etcd has been started in the member's Pod, and does not become Ready.
fn fails_to_serve(m: &MemberFacts) -> bool {
    m.is_stalled() && m.pod.present().is_some_and(|pod| !pod.ready && (pod.started || pod.restarts > 0))
}

/// Whether a member is stuck or two refuse each other, and the spec's peer certificate has a SAN that members need and lack. Members that refuse each
/// other cannot test a new certificate. So the operator goes by the cluster domain, or by the annotation force-certificate.
fn lacks_sans(s: &ClusterSituation, source: &Certificates) -> bool {
    let tls = &s.cluster.tls;
    let Some(view) = &tls.peer else { return false };
    let lacks = |m: &&MemberFacts| {
        // A Pod that is older than its member's spec may mount either copy.
        let either = m.pod.present().is_some() && !is_up_to_date(m);
        let peer = m.member.blueprint.tls.peer.as_ref();
        let mounted = view.copies.iter().filter(|(name, _)| either || peer == Some(*name));
        mounted.filter_map(|(_, copy)| copy.as_ref()).any(|copy| !is_in_dns(s, copy))
    };
    let quorum = quorum(s.voters().count());
    let fixes = || has_right_sans(s, source) && s.voters().filter(lacks).count() >= quorum;
    let forced = || tls.forced.contains(&source.id) && s.voters().filter(|m| is_ready(m)).count() < quorum;
    let links = &s.cluster.recorded.broken_links;
    let refuse_each_other =
        || links.iter().any(|one| links.iter().any(|back| (&back.from, &back.to) == (&one.to, &one.from)));
    (forced() || fixes()) && (s.members.iter().any(fails_to_serve) || refuse_each_other())
}

/// Whether the operator has no client certificate left that members accept. That is no outage yet, so all members must be
/// Ready.
fn refuses_operator(s: &ClusterSituation) -> bool {
    let tls = &s.cluster.tls;
    let (Some(view), Some(source), Some((_, Source::Usable(own)))) =
        (&tls.client, source(s, Port::Client), &tls.operator)
    else {
        return false;
    };
    let refuses = |copy: &Certificates| {
        let keeps_hosts = || lost_host(s, view, copy, source).is_none() || tls.forced.contains(&source.id);
        !copy.client_auth && !copy.accepts(own, s.now) && keeps_hosts()
    };
    let fit = |m: &MemberFacts| m.member.blueprint.tls.mutual && !m.member.memory && is_ready(m);
    in_use(s, Port::Client, view).any(refuses) && source.accepts(own, s.now) && s.staying().all(fit)
}

/// Whether this port's copies get the spec's certificates, whatever running members trust.
pub(super) fn writes(s: &ClusterSituation, port: Port) -> bool {
    recorded(s).is_some_and(|repair| repair.ports.contains(&port))
}

/// The copy for this port that has yet to get the spec's certificates.
pub(crate) fn unwritten(s: &ClusterSituation, port: Port) -> Option<&String> {
    recorded(s).filter(|repair| repair.pods.is_none() && repair.ports.contains(&port))?;
    let source = source(s, port)?;
    let differs = |copy: &Certificates| {
        copy.id != source.id || source.trusts.iter().any(|ca| ca.until > s.now && !copy.trusts.contains(ca))
    };
    let mut copies = s.cluster.tls.port(port)?.copies.iter();
    copies.find(|(_, copy)| copy.as_ref().is_some_and(differs)).map(|(name, _)| name)
}

/// The repair that the status records.
pub(crate) fn record(s: &ClusterSituation) -> Option<Repair> {
    let recorded = recorded(s);
    let outage = Port::ALL.iter().any(|port| is_broken(s, *port));
    let locks_out = refuses_operator(s);
    let is_due = |port: &Port| {
        is_broken(s, *port)
            || (*port == Port::Client && locks_out)
            || (writes(s, *port) && s.cluster.tls.port(*port).is_some())
    };
    let ports: Vec<Port> = Port::ALL.into_iter().filter(is_due).collect();
    // A restart closes the open connections, so both ports must work afterwards.
    let fixable = Port::ALL.iter().all(|port| !has_expired(s, *port) || source(s, *port).is_some());
    if fixable && (outage || locks_out) {
        let outage = outage || recorded.is_some_and(|repair| repair.outage);
        return Some(Repair { ports, outage, pods: None });
    }
    let repair = recorded?;
    let is_lost = |port: Port| {
        let secret = s.target().and_then(|target| target.tls.port(port));
        s.cluster.tls.port(port).is_some_and(|view| lost_copy::is_lost(view, secret))
    };
    let written = ports
        .iter()
        .all(|port| source(s, *port).is_some() && unwritten(s, *port).is_none() && !is_lost(*port));
    let pods = match &repair.pods {
        None if !written => return Some(repair.clone()),
        None => stale_pods(s, &ports),
        Some(pods) => pods.clone(),
    };
    let unfinished = pods.iter().any(|stale| remains(s, stale).is_some());
    unfinished.then_some(Repair { ports, outage: repair.outage, pods: Some(pods) })
}

fn all(s: &ClusterSituation) -> impl Iterator<Item = &MemberFacts> {
    s.members.iter().chain(s.staged.as_deref())
}

/// The Pods whose process may have loaded the former CAs, and verifies certificates with them.
fn stale_pods(s: &ClusterSituation, ports: &[Port]) -> Vec<StalePod> {
    let stale = |m: &MemberFacts| {
        let ours = m.pod.present().filter(|pod| pod.ours);
        let pod = ours.filter(|pod| pod.ip.is_some() && pod.restore.is_none() && !pod.is_recovery)?;
        let verifies = ports.contains(&Port::Peer) || m.member.blueprint.tls.mutual;
        let (name, uid) = (m.member.name.clone(), pod.uid.clone());
        verifies.then_some(StalePod { name, uid, ready: pod.ready, restarts: pod.restarts })
    };
    all(s).filter_map(stale).collect()
}

/// The member, if its process has not been replaced yet. A member in memory keeps its Pod.
fn remains<'a>(s: &'a ClusterSituation, stale: &StalePod) -> Option<&'a MemberFacts> {
    all(s).find(|m| m.member.name == stale.name).filter(|m| match &m.pod {
        Presence::Unknown => true,
        Presence::Absent => false,
        Presence::Present(pod) => {
            pod.uid == stale.uid && !pod.deleting && !(m.member.memory && pod.restarts > stale.restarts)
        }
    })
}

fn recorded_pods(s: &ClusterSituation) -> &[StalePod] {
    recorded(s).and_then(|repair| repair.pods.as_deref()).unwrap_or_default()
}

/// Whether this member's Pod is to be deleted now. A Pod that was not Ready waits for no other.
pub(crate) fn is_next(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let own =
        recorded_pods(s).iter().find(|stale| stale.name == m.member.name && remains(s, stale).is_some());
    let may_restart = own.is_some_and(|own| !own.ready || awaited(s, own).is_none());
    may_restart
        && s.cluster.is_rolling_update
        && !m.member.memory
        && Port::ALL.iter().all(|port| !has_expired(s, *port))
}

/// The member that this Pod waits for. If one new Pod cannot start, the next may not either, and its open connections would
/// be lost.
fn awaited<'a>(s: &'a ClusterSituation, own: &StalePod) -> Option<&'a MemberFacts> {
    let repair = recorded(s)?;
    let timeout = if repair.ports.contains(&Port::Peer) { READY_TIMEOUT } else { STUCK };
    let is_back = |m: &MemberFacts, stale: &StalePod| match &m.pod {
        _ if m.stranded.is_some() || lost_volume(m).is_some() || !s.is_voter(m) => true,
        Presence::Present(pod) => {
            let overdue = m.no_progress_since.is_some_and(|since| s.now.since(since) >= timeout);
            // etcd may have removed a leaving member already, which then exits at each start.
            let is_removed =
                !m.member.stays() && s.list.list().is_none() && (pod.crashes() || pod.restarts > 0);
            pod.uid != stale.uid && (pod.ready || (pod.started && overdue) || is_removed)
        }
        // A leaving member that must stay for now gets a new Pod.
        Presence::Absent => m.member.dormant || departure(s, &m.member.name) == RemovalCheck::Go,
        Presence::Unknown => false,
    };
    let mut before =
        recorded_pods(s).iter().take_while(|stale| stale.name != own.name).filter(|stale| stale.ready);
    let restarting =
        before.find_map(|stale| all(s).find(|m| m.member.name == stale.name && !is_back(m, stale)));
    let down =
        |m: &&MemberFacts| !repair.outage && m.member.name != own.name && s.is_voter(m) && !is_ready(m);
    restarting.or_else(|| s.members.iter().find(down))
}

/// Deletes the Pod when it is next. An eviction could be refused by the PDB.
pub(crate) fn restart(s: &MemberSituation) -> Option<MemberDecision> {
    let pod = s.facts.pod.present().filter(|_| s.has_stale_certificates)?;
    match dry_run::holds(s) {
        // The member's other checks go on, because one of them may be a recovery.
        Some(MemberDecision::Wait { .. }) => None,
        held => held.or_else(|| Some(MemberDecision::Act(delete_pod(pod, Reason::CertificatesReplaced)))),
    }
}

/// Which members have yet to restart, and whether the operator or the user restarts them.
fn describe_pending_restarts(s: &ClusterSituation) -> Option<String> {
    let members: Vec<&MemberFacts> = recorded_pods(s).iter().filter_map(|stale| remains(s, stale)).collect();
    let next = recorded_pods(s).iter().find(|stale| stale.ready && remains(s, stale).is_some());
    let stuck = next.and_then(|own| awaited(s, own)).filter(|m| m.is_stalled() || m.refused.is_some());
    let how = match (members.first()?.member.memory, s.cluster.is_rolling_update, stuck) {
        (true, ..) => "Deleting a Pod destroys its in-memory data. Kill the etcd process in one Pod at a time, and the kubelet restarts etcd".to_owned(),
        (false, false, _) => "With OnDelete, delete their Pods one at a time".to_owned(),
        (false, true, None) => "The operator restarts them one at a time".to_owned(),
        (false, true, Some(m)) => format!(
            "The operator waits for member {} to be Ready. To continue without that member, delete the Pods of the members that still need the new CA, one at a time. That may interrupt the quorum",
            m.member.name
        ),
    };
    let names: Vec<&str> = members.iter().map(|m| m.member.name.as_str()).collect();
    Some(format!("members {} read the new CA only when they start. {how}", names.join(" ")))
}

/// The warning while restarts are pending.
pub(crate) fn warning(s: &ClusterSituation) -> Option<ReasonMessage> {
    let message = format!(
        "the operator has replaced the certificates of all members at once. The {}",
        describe_pending_restarts(s)?
    );
    Some((Reason::CertificatesReplaced, message))
}

/// Reports that members refuse new clients, even if the operator's older connections still work.
pub(crate) fn refuses_clients(s: &ClusterSituation) -> Option<ReasonMessage> {
    let takes_plain =
        |m: &MemberFacts| m.member.blueprint.tls.client.is_none() || m.member.blueprint.tls.also_plain;
    if s.members.iter().all(takes_plain) {
        return None;
    }
    if has_expired(s, Port::Client) {
        let secret = &s.cluster.tls.client.as_ref()?.secret;
        let message = format!(
            "the members' server certificate or its CA has expired, so new client connections fail. The operator replaces the certificates as soon as Secret {secret} and the peers' Secret are valid. See the condition SpecWarnings"
        );
        return Some((Reason::CertificateExpired, message));
    }
    if let Some((secret, _)) = client_ca_expires_first(s).filter(|(_, own)| own.has_expired(s.now)) {
        let message = format!(
            "the CA of Secret {secret} has expired, so new connections of its clients fail. See the condition SpecWarnings"
        );
        return Some((Reason::CertificateExpired, message));
    }
    recorded(s).filter(|repair| repair.outage && repair.ports.contains(&Port::Client))?;
    let message = describe_pending_restarts(s)
        .unwrap_or_else(|| "the members' certificates are being replaced".to_owned());
    Some((Reason::CertificatesReplaced, format!("new client connections fail, because {message}")))
}

/// The operator's Secret and certificate, if a separate client CA has signed it and expires before the certificate.
pub(crate) fn client_ca_expires_first(s: &ClusterSituation) -> Option<(&String, &Certificates)> {
    let view = s.cluster.tls.client.as_ref().filter(|view| !matches!(view.issuer, Issuer::Operator(_)))?;
    let (secret, Source::Usable(own)) = s.cluster.tls.operator.as_ref()? else { return None };
    let apart = in_use(s, Port::Client, view).all(|copy| copy.signed_by.is_disjoint(&own.signed_by));
    let trusted = !own.signed_by.is_disjoint(&own.trusts);
    (apart && trusted && own.expires() < own.until).then_some((secret, own))
}
