//! Turns TLS on and off in a running cluster.
//!
//! Each port's stage is part of a member's spec, so a pass from one stage to the next is an ordinary rollout.
//!
//! Invariant: on each port, all members are on two neighbouring stages: the target's, and the one that the recorded pass
//! comes from. So a pass can be reversed at any time, and the next pass begins only when it is over.
//!
//! Stages protect connected clients and running members. A stopped cluster has neither, so it turns TLS on at once, as far as
//! the peer URLs in its data allow.

use std::time::Duration;

use crate::{
    action::{ClusterDecision, MemberDecision, Wait, delete},
    certificates::{MemberTls, Port},
    condition::ReasonMessage,
    guard::Change,
    health,
    ids::MemberName,
    reason::Reason,
    record::Pass,
    situation::{ClusterSituation, MemberFacts, MemberSituation},
    stage::Stage,
    time::timeouts,
    topics::{membership::pause, rollout::drift},
};

/// Minimum length of a pass. A reversed pass may look finished while a write to an EtcdMember is still in flight: one call
/// for the status write that reverses it, and one for that write.
fn shortest_pass(s: &ClusterSituation) -> Duration {
    2 * timeouts::write(s.slow_writes)
}

fn target(s: &ClusterSituation) -> Option<&MemberTls> {
    s.cluster.recorded.target.as_ref().map(|target| &target.blueprint.tls)
}

/// The stage that the recorded pass comes from.
fn former(s: &ClusterSituation, port: Port) -> Option<Stage> {
    s.cluster.recorded.tls_pass.as_ref().map(|pass| pass.from.stage(port))
}

/// The stage that members were to be on until now. None if the cluster has no member yet.
fn present(s: &ClusterSituation, port: Port) -> Option<Stage> {
    let of = |m: &MemberFacts| m.member.blueprint.tls.stage(port);
    if !s.is_formed() {
        // The cluster ID follows from the seed's URL, so the seed bootstraps on the stage that it was created with.
        return s.staying().next().or(s.members.first()).map(of);
    }
    let recorded = target(s).map_or(Stage::Plain, |tls| tls.stage(port));
    if recorded.has_certificates() || former(s, port).is_some() {
        return Some(recorded);
    }
    // The Go operator records nothing about TLS. If members differ, those that agree with the spec count.
    let asked = s.cluster.tls.port(port).is_some();
    Some(s.members.iter().map(of).min_by_key(|stage| stage.has_certificates() != asked).unwrap_or(recorded))
}

/// The stage that the spec asks for. Members that have not finished leaving `--peer-auto-tls` fall back to that, not to
/// plain. After a rollback, the peer port stays on the last stage that worked.
fn asked(s: &ClusterSituation, port: Port) -> Stage {
    if let Some((good, _)) = s.rollback().filter(|_| port == Port::Peer) {
        return good.tls.stage(port);
    }
    if s.cluster.tls.port(port).is_some() {
        return Stage::Tls;
    }
    let auto = match present(s, port) {
        None => port == Port::Peer && s.cluster.tls.peer_auto,
        Some(Stage::Auto | Stage::Unverified) => true,
        Some(_) => former(s, port) == Some(Stage::Unverified),
    };
    if auto { Stage::Auto } else { Stage::Plain }
}

/// The stage that members are to be on from now on. `usable` is whether the spec's certificates are ready.
pub(crate) fn next(s: &ClusterSituation, port: Port, usable: bool) -> Stage {
    let asked = asked(s, port);
    let Some(now) = present(s, port) else { return asked };
    if let Some(stage) = at_once(s, port).filter(|stage| usable || *stage == now) {
        return stage;
    }
    let former = former(s, port);
    let disagree = s.cluster.tls.clients_use.is_some_and(|used| used != asked);
    let step = match port {
        Port::Client if disagree && (now == Stage::Both || former == Some(Stage::Both)) => Stage::Both,
        Port::Client => now.towards(asked, Stage::CLIENT),
        Port::Peer => now.towards(asked, Stage::PEER),
    };
    let begins = || (usable || asked != Stage::Tls) && held(s, port).is_none() && is_over(s);
    if step != now && (former == Some(step) || begins()) { step } else { now }
}

/// The stage that a stopped cluster takes without a pass. None if the cluster runs, or if its port follows the usual order.
///
/// Members dial each other at the URLs in their data, and only a quorum can change those. So several members first start with a
/// plain peer port.
fn at_once(s: &ClusterSituation, port: Port) -> Option<Stage> {
    let is_held = matches!(held(s, port), Some(TlsHold::ReplaceMember(_)));
    if !s.is_formed() || !pause::is_stopped(s) || asked(s, port) != Stage::Tls || is_held {
        return None;
    }
    // More volumes of an adopted cluster may still come.
    let is_alone = matches!(s.members.as_slice(), [m] if s.cluster.replicas == 1 || !m.is_unconfirmed());
    match (port, present(s, port)?) {
        (Port::Client, _) => Some(Stage::Tls),
        (Port::Peer, Stage::Plain) => Some(Stage::ListensPlain),
        // The pass then comes from a stage at which late members can reach it.
        (Port::Peer, Stage::ListensPlain) if is_alone => Some(Stage::ListensTls),
        (Port::Peer, _) => None,
    }
}

/// Why a stopped cluster cannot get its client TLS before it starts.
pub(super) fn blocks_start(s: &ClusterSituation) -> Option<ReasonMessage> {
    let Some(TlsHold::ReplaceMember(name)) = held(s, Port::Client) else { return None };
    let message = format!(
        "member {name} has a DNS name from before its migration, which certificates may not cover. The operator starts no member without the TLS of the spec. To start without TLS, remove tls. Then delete such EtcdMembers one at a time, and add tls again"
    );
    (s.is_formed() && pause::is_stopped(s)).then_some((Reason::TlsChangeHeldBack, message))
}

/// Whether a stopped cluster has yet to get TLS or mTLS.
pub(crate) fn lacks_protection(s: &ClusterSituation) -> bool {
    if blocks_start(s).is_some() {
        return true;
    }
    let lacks_mtls = s.cluster.tls.mutual && !s.members.iter().all(|m| m.member.blueprint.tls.mutual);
    Port::ALL.into_iter().any(|port| {
        at_once(s, port)
            .is_some_and(|stage| present(s, port) != Some(stage) || (port == Port::Client && lacks_mtls))
    })
}

/// Whether this target closes the client port of a stopped cluster. No pass records that.
pub(crate) fn closes_at_once(s: &ClusterSituation, to: &MemberTls) -> bool {
    let port = Port::Client;
    at_once(s, port) == Some(to.stage(port)) && present(s, port) != Some(to.stage(port))
}

/// Deletes the seed of an unformed cluster if it is down, and TLS was turned on or off since it was created. No pass begins
/// before the cluster has formed, so only another seed can follow the edit.
pub(crate) fn replace_seed(s: &ClusterSituation) -> Option<ClusterDecision> {
    let seed = s.staying().next().filter(|m| m.is_down() && !m.member.had_data())?;
    let differs = |port: Port| present(s, port) != Some(asked(s, port)) && held(s, port).is_none();
    Port::ALL.into_iter().any(differs).then(|| delete(seed, Reason::SpecChanged))
}

/// Whether the cluster has all its members, and each serves on the current stages and is listed with their URLs.
fn is_over(s: &ClusterSituation) -> bool {
    let there = |m: &MemberFacts| {
        let url = &m.member.peer_url;
        m.member.stays()
            && m.member.permit.is_none()
            && Port::ALL.iter().all(|port| present(s, *port) == Some(m.member.blueprint.tls.stage(*port)))
            && m.pod.present().is_some_and(|pod| !pod.deleting)
            && m.probe.serves()
            && s.list.at(url).is_some_and(|listed| !listed.is_learner && listed.has_schemes_of(url))
    };
    // A clock that was set back must not block the pass for as long as it is behind.
    let recent = |pass: &Pass| pass.since <= s.now && s.now.since(pass.since) < shortest_pass(s);
    let listed = s.list.list().map(|list| list.members.len());
    s.is_formed()
        && !s.cluster.recorded.tls_pass.as_ref().is_some_and(recent)
        && [s.wanted(), listed] == [Some(s.members.len()); 2]
        && s.members.iter().all(there)
        && drift::is_over(s)
        && !health::is_on_trial(s)
}

/// The pass to record beside a target with these certificates.
pub(crate) fn pass(s: &ClusterSituation, to: &MemberTls) -> Option<Pass> {
    s.cluster.recorded.cluster_id?;
    let open = s.cluster.recorded.tls_pass.as_ref().filter(|_| !is_over(s));
    let mut pass = open.cloned();
    for port in Port::ALL {
        let Some(now) = present(s, port).filter(|now| *now != to.stage(port)) else { continue };
        // The pass keeps the name of the Secret for a rollback.
        let had = [target(s), Some(to)]
            .into_iter()
            .flatten()
            .chain(s.members.iter().map(|m| &m.member.blueprint.tls))
            .find(|tls| tls.port(port).is_some());
        let pass = pass.get_or_insert_with(|| Pass { from: to.clone(), since: s.now });
        pass.since = s.now;
        pass.from.set(port, now, had.and_then(|tls| tls.port(port).cloned()));
        if port == Port::Client {
            pass.from.mutual = now.has_certificates() && had.is_some_and(|tls| tls.mutual);
        }
    }
    // No Pod is on an earlier stage, so there is none to go back to.
    if at_once(s, Port::Client) == Some(to.stage(Port::Client)) {
        let pass = pass.filter(|pass| pass.from.stage(Port::Peer) != to.stage(Port::Peer))?;
        let from = MemberTls { client: to.client.clone(), also_plain: false, mutual: to.mutual, ..pass.from };
        return Some(Pass { from, ..pass });
    }
    pass
}

/// What the user must do before the next pass of a port.
enum TlsHold<'a> {
    ConfirmTurnOff(Port),
    /// Confirm that all clients use this stage.
    ConfirmClients(Stage),
    /// Replace this member, whose DNS name certificates may not cover.
    ReplaceMember(&'a MemberName),
}

impl TlsHold<'_> {
    fn notice(self) -> ReasonMessage {
        match self {
            Self::ConfirmTurnOff(port) => {
                let name = port.name();
                let message = format!(
                    "tls.{name} was removed from the spec. Members keep TLS, but their certificates are not renewed. Put the field back, or confirm with the annotation etcd-operator.cozystack.io/turn-off-tls={name} (client,peer for both ports)"
                );
                (Reason::TlsChangeHeldBack, message)
            }
            Self::ConfirmClients(asked) => {
                let (value, kept, closed) =
                    if asked == Stage::Tls { ("tls", "TLS", "plain") } else { ("plain", "plain", "TLS") };
                let message = format!(
                    "the client port accepts plain and TLS connections. When all clients use {kept} connections, annotate the EtcdCluster with etcd-operator.cozystack.io/clients-use={value}. The operator then closes the port to {closed} connections"
                );
                (Reason::AwaitingClients, message)
            }
            Self::ReplaceMember(name) => {
                let message = format!(
                    "member {name} has a DNS name from before its migration, which certificates may not cover. The operator does not turn TLS on yet. Replace the member with `kubectl delete etcdmember {name}`. Its volume is deleted when the replacement has the data"
                );
                (Reason::TlsChangeHeldBack, message)
            }
        }
    }
}

fn held(s: &ClusterSituation, port: Port) -> Option<TlsHold<'_>> {
    let (now, asked) = (present(s, port)?, asked(s, port));
    // A field is easily lost from a manifest, and a plain port lets every client in.
    if now == Stage::Tls && asked == Stage::Plain && !s.cluster.tls.may_turn_off.contains(&port) {
        return Some(TlsHold::ConfirmTurnOff(port));
    }
    if now == Stage::Both && s.cluster.tls.clients_use != Some(asked) {
        return Some(TlsHold::ConfirmClients(asked));
    }
    if now.has_certificates() || asked != Stage::Tls {
        return None;
    }
    // Certificates are issued and checked for `*.<cluster>.<namespace>.svc`.
    let covered = |m: &MemberFacts| {
        let labels: Vec<&str> = m.member.peer_url.host().split('.').collect();
        labels.len() == 4 && labels.get(1) == Some(&s.cluster.name.as_str())
    };
    s.members.iter().find(|m| !covered(m)).map(|m| TlsHold::ReplaceMember(&m.member.name))
}

/// Updates a voter's peer URLs in etcd to those of its spec. Its Pod may be one stage behind, but listens on one of these
/// URLs too.
pub(crate) fn update_urls(s: &MemberSituation) -> Option<MemberDecision> {
    let url = &s.facts.member.peer_url;
    // The only member leaves after its successor has joined, which [`await_listed_url`] holds back.
    let is_needed = s.facts.member.stays() || s.list.list()?.members.len() == 1;
    let due = is_needed && !s.list.at(url)?.has_schemes_of(url);
    due.then(|| MemberDecision::Ask(Change::Update { peer_url: url.clone() }))
}

/// Waits until etcd lists the URL on which the only voter listens. A learner could not reach that voter, and would block the update.
pub(crate) fn await_listed_url(s: &ClusterSituation) -> Option<ClusterDecision> {
    let [only] = s.members.as_slice() else { return None };
    let url = &only.member.peer_url;
    let is_unlisted = only.member.blueprint.tls.stage(Port::Peer) == Stage::ListensTls
        && only.probe.serves()
        && s.list.at(url).is_none_or(|listed| !listed.has_schemes_of(url));
    is_unlisted.then_some(ClusterDecision::Wait(Wait::InProgress))
}

/// Why a port stays on another stage than the spec asks for. `problem` gives what is wrong with the certificates.
pub(crate) fn waits(
    s: &ClusterSituation,
    problem: impl FnOnce() -> Option<ReasonMessage>,
) -> Option<ReasonMessage> {
    if Port::ALL.iter().all(|port| present(s, *port).is_none_or(|now| now == asked(s, *port))) {
        return None;
    }
    let message = "TLS does not match the spec yet. The next rollout begins when all members serve in Pods with the current spec";
    let notice = problem().or_else(|| Port::ALL.iter().find_map(|port| held(s, *port)).map(TlsHold::notice));
    Some(notice.unwrap_or_else(|| (Reason::TlsChangeHeldBack, message.to_owned())))
}

/// Describes a pass for the status.
pub(crate) fn message(from: &MemberTls, to: &MemberTls) -> String {
    let stage = |stage: Stage| match stage {
        Stage::Plain => "plain",
        Stage::Both => "both plain and TLS",
        Stage::ListensPlain => "plain with both URLs",
        Stage::ListensTls => "TLS with both URLs",
        Stage::Tls => "TLS",
        Stage::Unverified => "unverified certificates",
        Stage::Auto => "--peer-auto-tls",
    };
    let moves = Port::ALL.into_iter().filter_map(|port| {
        let name = port.name();
        let (from, to) = (stage(from.stage(port)), stage(to.stage(port)));
        (from != to).then(|| format!("the {name} port goes from {from} to {to}"))
    });
    moves.collect::<Vec<_>>().join(", and ")
}

/// The warning about a TLS port that only one of the spec and the annotation turns off.
pub(crate) fn half_turned_off(s: &ClusterSituation) -> Option<ReasonMessage> {
    Port::ALL.into_iter().filter(|port| present(s, *port) == Some(Stage::Tls)).find_map(|port| {
        if asked(s, port) != Stage::Tls || !s.cluster.tls.may_turn_off.contains(&port) {
            return held(s, port).map(TlsHold::notice);
        }
        let name = port.name();
        let message = format!(
            "the annotation turn-off-tls names the {name} port, but the spec has tls.{name}. If tls.{name} is removed, even by mistake, TLS is turned off. Remove the annotation if TLS is to stay"
        );
        Some((Reason::TlsChangeHeldBack, message))
    })
}

/// The warning about members that accept any peer.
pub(crate) fn warning(s: &ClusterSituation) -> Option<ReasonMessage> {
    let message = "members run with --peer-auto-tls, so they accept any peer that reaches port 2380. Set tls.peer, and the operator restarts them with certificates, one at a time";
    (asked(s, Port::Peer) == Stage::Auto).then(|| (Reason::PeersUnverified, message.to_owned()))
}
