//! Certificates on their way to the members. The decisions drive a small cluster in which a member reads what it trusts when it
//! starts and its certificate at each handshake, as etcd does. At every step all members must accept each other.

use std::collections::{BTreeMap, BTreeSet};

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, Part},
    certificates::*,
    condition::ConditionStatus,
    reason::Reason,
    situation::*,
    spec::RefusedField,
    time::Time,
    view::{PdbState, PodView, Presence},
};

use crate::fixtures::*;

pub(crate) const DAY: u64 = 24 * 3_600_000;
pub(crate) const OWN_NAMES: &str = "*.c.ns.svc";
/// The SAN that etcd's lookup of a caller finds.
pub(crate) const RIGHT_DOMAIN: &str = "*.c.ns.svc.cozy.local";

/// Of these, `o` is older than all Pods, and the others are younger.
fn authorities(names: &str) -> BTreeSet<Ca> {
    let from = |name| Time(u64::from(name != 'o'));
    let authority = |name: char| Ca {
        id: name.into(),
        subject: format!("CN={name}"),
        from: from(name),
        until: Time(9_000 * DAY),
    };
    names.chars().map(authority).collect()
}

/// A certificate by one authority, beside a bundle of these.
pub(crate) fn by(signer: &str, trusts: &str) -> Certificates {
    Certificates {
        id: format!("by {signer}"),
        names: [OWN_NAMES, RIGHT_DOMAIN].map(str::to_owned).into(),
        client_auth: true,
        from: Time(0),
        until: Time(90 * DAY),
        signed_by: authorities(signer),
        trusts: authorities(trusts),
    }
}

pub(crate) fn renewed(certificates: Certificates) -> Certificates {
    let (id, until) = (format!("{}, renewed", certificates.id), Time(150 * DAY));
    Certificates { id, until, ..certificates }
}

/// What one member was started with.
pub(crate) struct Process {
    reads: Option<String>,
    trusts: BTreeSet<Ca>,
}

pub(crate) struct World {
    port: Port,
    pub(crate) s: ClusterSituation,
    processes: Vec<Process>,
    pub(crate) restarts: usize,
    pub(crate) writes: usize,
}

impl World {
    fn new(port: Port, source: Certificates, members: Vec<MemberFacts>) -> Self {
        let mut s = cluster(members.len(), members);
        let copies = ["a", "b"].map(|name| (name.to_owned(), None)).into();
        let source = Source::Usable(source);
        let view = Some(PortView { secret: "s".into(), source, copies, ..PortView::default() });
        match port {
            Port::Client => s.cluster.tls = TlsView { client: view, mutual: true, ..TlsView::default() },
            Port::Peer => s.cluster.tls = TlsView { peer: view, ..TlsView::default() },
        }
        Self { port, s, processes: vec![], restarts: 0, writes: 0 }
    }

    /// Three members that have taken these up.
    pub(crate) fn running(port: Port, source: Certificates) -> Self {
        let mut world = Self::new(port, source.clone(), (0..3).map(voter).collect());
        let copy = || Some("a".to_owned());
        let tls = match port {
            Port::Client => MemberTls { client: copy(), mutual: true, ..MemberTls::default() },
            Port::Peer => MemberTls { peer: copy(), ..MemberTls::default() },
        };
        world.view().copies.insert("a".into(), Some(source));
        world.s.cluster.recorded.target.as_mut().unwrap().blueprint.tls = tls.clone();
        world.s.members.iter_mut().for_each(|m| m.member.blueprint.tls = tls.clone());
        world.start_all();
        world.settle();
        assert_eq!((world.restarts, world.writes), (0, 0));
        world
    }

    pub(crate) fn view(&mut self) -> &mut PortView {
        let tls = &mut self.s.cluster.tls;
        match self.port {
            Port::Client => tls.client.as_mut().unwrap(),
            Port::Peer => tls.peer.as_mut().unwrap(),
        }
    }

    fn copies(&self) -> &BTreeMap<String, Option<Certificates>> {
        &self.s.cluster.tls.port(self.port).unwrap().copies
    }

    fn start(&mut self, n: usize) {
        let reads = self.s.members[n].member.blueprint.tls.port(self.port).cloned();
        let trusts = self.now(&reads).trusts;
        // Its peers look its address up, and find it only under the right domain.
        let found = self.now(&reads).names.contains(RIGHT_DOMAIN);
        let active: &[u64] = if found { &[0, 1, 2] } else { &[] };
        self.s.members[n].peers = connected(active, NOW, Time(NOW.0 + 60_000));
        self.processes[n] = Process { reads, trusts };
    }

    fn start_all(&mut self) {
        self.processes =
            (0..self.s.members.len()).map(|_| Process { reads: None, trusts: BTreeSet::new() }).collect();
        (0..self.s.members.len()).for_each(|n| self.start(n));
    }

    /// What is in the Secret that a process reads.
    fn now(&self, reads: &Option<String>) -> Certificates {
        match reads.as_ref().and_then(|name| self.copies().get(name)) {
            Some(copy) => copy.clone().unwrap(),
            None => match &self.s.cluster.tls.port(self.port).unwrap().source {
                Source::Usable(source) => source.clone(),
                other => panic!("{other:?}"),
            },
        }
    }

    /// One status and one action. Returns whether anything was done.
    pub(crate) fn step(&mut self) -> bool {
        let record = report(&self.s).record;
        let recorded = std::mem::replace(&mut self.s.cluster.recorded, record);
        let changed = recorded != self.s.cluster.recorded;
        match decide(&self.s) {
            ClusterDecision::Act(ClusterAction::PutCertificates(copy)) => {
                let from = match self.copies().get(&copy.certificate_of) {
                    Some(there) => there.clone().unwrap(),
                    None => self.now(&None),
                };
                self.writes += 1;
                self.view().copies.insert(copy.secret, Some(Certificates { trusts: copy.trusts, ..from }));
            }
            ClusterDecision::Act(ClusterAction::UpdateMember { name, part: Part::Pod, .. }) => {
                let target = self.s.cluster.recorded.target.clone().unwrap();
                let n = self.s.members.iter().position(|m| m.member.name == name).unwrap();
                self.s.members[n].member.blueprint = target.blueprint;
                self.start(n);
                self.restarts += 1;
            }
            ClusterDecision::Act(ClusterAction::UpdateMember { name, part: Part::Certificates, .. }) => {
                let n = self.s.members.iter().position(|m| m.member.name == name).unwrap();
                self.s.members[n].member.blueprint.tls = self.s.target().unwrap().tls.clone();
                self.start(n);
                self.restarts += 1;
            }
            ClusterDecision::Act(ClusterAction::PutPdb { min_available, .. }) => {
                self.s.pdb = PdbState::Present { min_available, right: true };
            }
            ClusterDecision::Act(other) => panic!("{other:?}"),
            _ => return changed,
        }
        true
    }

    pub(crate) fn settle(&mut self) {
        for _ in 0..60 {
            if !self.step() {
                return;
            }
            self.check();
        }
        panic!("it does not come to rest: {:?}", self.copies());
    }

    /// Whether this process accepts the certificate that the other presents now.
    fn accepts(&self, one: &Process, other: &Process) -> bool {
        let bearer = Certificates { trusts: one.trusts.clone(), ..self.now(&one.reads) };
        bearer.accepts(&self.now(&other.reads), self.s.now)
    }

    fn check(&self) {
        if self.port == Port::Peer {
            for (n, one) in self.processes.iter().enumerate() {
                for (k, other) in self.processes.iter().enumerate() {
                    assert!(self.accepts(one, other), "m{n} refuses m{k} after {} restarts", self.restarts);
                }
            }
        }
    }

    pub(crate) fn take(&mut self, source: Certificates) {
        self.view().source = Source::Usable(source);
    }

    /// The certificate that each member presents.
    pub(crate) fn presented(&self) -> Vec<String> {
        self.processes.iter().map(|p| self.now(&p.reads).id).collect()
    }

    pub(crate) fn trusted(&self) -> Vec<String> {
        let all = self.processes.iter().flat_map(|p| p.trusts.iter().map(|a| a.id.clone()));
        all.collect::<BTreeSet<_>>().into_iter().collect()
    }
}

#[test]
fn a_renewed_certificate_of_the_same_authority_restarts_no_member() {
    for port in Port::ALL {
        let mut world = World::running(port, by("o", "o"));
        world.take(renewed(by("o", "o")));
        world.settle();
        assert_eq!((world.restarts, world.writes), (0, 1));
        assert_eq!(world.now(&world.processes[0].reads).id, "by o, renewed");
    }
}

#[test]
fn a_new_authority_reaches_members_in_three_moves_and_they_accept_each_other_all_the_time() {
    let mut world = World::running(Port::Peer, by("o", "o"));
    world.take(by("n", "n"));
    world.settle();
    assert_eq!((world.restarts, world.writes), (9, 3));
    assert_eq!(world.trusted(), ["n"]);
}

#[test]
fn an_authority_that_is_trusted_beforehand_saves_a_move() {
    let mut world = World::running(Port::Peer, by("o", "o"));
    for (source, restarts) in [(by("o", "on"), 3), (by("n", "on"), 6), (by("n", "n"), 9)] {
        world.take(source);
        world.settle();
        assert_eq!(world.restarts, restarts);
    }
}

#[test]
fn a_secret_that_changes_again_in_the_middle_of_a_move_cuts_nobody_off() {
    // Every step at which the second change can come.
    for steps in 1..15 {
        let mut world = World::running(Port::Peer, by("o", "o"));
        world.take(by("n", "n"));
        for _ in 0..steps {
            world.step();
            world.check();
        }
        world.take(by("m", "m"));
        world.settle();
        assert_eq!(world.trusted(), ["m"], "after {steps}");
    }
}

#[test]
fn no_member_is_made_until_the_secret_is_right_and_then_it_is_made_at_once() {
    for (source, word) in [
        (Source::Unknown, "has not been read"),
        (Source::Unusable("Secret s does not exist".into()), "does not exist"),
        (Source::Usable(by("o", "n")), "ca.crt in Secret s does not verify tls.crt"),
        (Source::Usable(Certificates { until: NOW, ..by("o", "o") }), "has expired"),
        (Source::Usable(Certificates { from: Time(NOW.0 + 1), ..by("o", "o") }), "is not valid yet"),
    ] {
        let mut world = World::new(Port::Peer, by("o", "o"), vec![]);
        (world.s.cluster.recorded, world.s.cluster.replicas) = (Default::default(), 3);
        world.s.pdb = etcd_operator_core::view::PdbState::Absent;
        world.view().source = source;
        for _ in 0..3 {
            assert!(!matches!(decide(&world.s), ClusterDecision::Act(_)), "{word}");
            let said = report(&world.s);
            assert_eq!((said.available.status, &said.record.target), (ConditionStatus::False, &None));
            assert!(said.available.message.contains(word), "{}", said.available.message);
            world.s.cluster.recorded = said.record;
        }
        world.take(by("o", "o"));
        assert!(matches!(decide(&world.s), ClusterDecision::Act(ClusterAction::PutCertificates(_))));
        world.step();
        world.s.cluster.recorded = report(&world.s).record;
        assert_eq!(decide(&world.s), ClusterDecision::Act(ClusterAction::CreateMember { seed: true }));
    }
}

#[test]
fn a_running_cluster_keeps_its_certificates_when_its_secret_is_damaged_and_says_so() {
    let mut world = World::running(Port::Peer, by("o", "o"));
    world.view().source = Source::Unusable("Secret s has no tls.key".into());
    world.settle();
    assert_eq!((world.restarts, world.writes), (0, 0));
    let said = report(&world.s);
    assert_eq!(said.available.status, ConditionStatus::True);
    let warning = said.spec_warnings.unwrap();
    assert_eq!(warning.reason, Reason::CertificatesUnusable);
    assert!(warning.message.contains("Secret s has no tls.key"), "{}", warning.message);
    world.take(renewed(by("o", "o")));
    world.settle();
    assert_eq!(world.writes, 1);
}

#[test]
fn an_expired_certificate_is_renewed_in_place() {
    let mut world = World::running(Port::Peer, by("o", "o"));
    world.s.now = Time(91 * DAY);
    world.take(renewed(by("o", "o")));
    world.settle();
    assert_eq!((world.restarts, world.writes), (0, 1));
    world.take(renewed(by("n", "n")));
    world.settle();
    assert_eq!(world.trusted(), ["n"]);
}

#[test]
fn a_paused_cluster_whose_certificates_have_expired_resumes_with_new_ones() {
    let mut world = World::running(Port::Peer, by("o", "o"));
    for m in &mut world.s.members {
        (m.member.dormant, m.pod, m.probe) = (true, etcd_operator_core::view::Presence::Absent, unknown());
    }
    world.s.cluster.replicas = 0;
    world.s.cluster.recorded.target.as_mut().unwrap().replicas = 0;
    world.processes.clear();
    world.s.pdb = etcd_operator_core::view::PdbState::Absent;
    world.s.now = Time(91 * DAY);
    world.take(renewed(by("n", "n")));
    world.s.members.truncate(1);
    while world.step() {}
    let record = report(&world.s).record;
    let copy = record.target.unwrap().blueprint.tls.peer.unwrap();
    assert_eq!(world.copies()[&copy], Some(renewed(by("n", "n"))));
}

#[test]
fn members_of_an_earlier_operator_are_not_restarted_until_an_authority_changes() {
    let mut world = World::new(Port::Peer, by("o", "o"), (0..3).map(voter).collect());
    for m in &mut world.s.members {
        m.member.blueprint.tls.peer = Some("s".into());
    }
    world.s.cluster.recorded.drift = None;
    world.start_all();
    world.settle();
    assert_eq!((world.restarts, world.writes), (0, 1), "one copy, for what comes later");
    world.take(renewed(by("o", "o")));
    world.settle();
    assert_eq!(world.restarts, 0);
    // The members present it at once, and no operator can hold that back. It can end it.
    world.take(by("n", "n"));
    while world.restarts < 3 {
        assert!(world.step());
    }
    world.settle();
    assert_eq!(world.trusted(), ["n"]);
}

#[test]
fn a_certificate_that_nothing_renews_is_warned_of_twice() {
    let mut world = World::running(Port::Client, by("o", "o"));
    let warning = |world: &World| {
        let said = report(&world.s).spec_warnings.filter(|said| said.reason != Reason::PeersUnverified);
        said.map(|said| (said.reason, said.message))
    };
    for (day, message) in [
        (60, None),
        (73, Some("less than 30 days")),
        (84, Some("less than 7 days")),
        (91, Some("has expired")),
    ] {
        world.s.now = Time(day * DAY);
        let said = warning(&world);
        assert_eq!(said.is_some(), message.is_some(), "day {day}: {said:?}");
        assert!(message.is_none_or(|message| said.unwrap().1.contains(message)), "day {day}");
    }
    assert_eq!(report(&world.s).certificates, BTreeMap::from([(Port::Client, Time(90 * DAY))]));
}

/// Three members that read the Secret of the spec itself.
fn of_an_earlier_operator(port: Port) -> World {
    let mut world = World::new(port, by("o", "o"), (0..3).map(voter).collect());
    for m in &mut world.s.members {
        m.member.blueprint.tls = match port {
            Port::Client => MemberTls { client: Some("s".into()), mutual: true, ..MemberTls::default() },
            Port::Peer => MemberTls { peer: Some("s".into()), ..MemberTls::default() },
        };
    }
    world.s.cluster.recorded.drift = None;
    world.start_all();
    world
}

#[test]
fn a_cluster_of_an_earlier_operator_is_not_restarted_for_a_label() {
    let mut world = of_an_earlier_operator(Port::Peer);
    world.settle();
    world.s.cluster.blueprint.metadata = "another label".into();
    world.s.members.iter_mut().for_each(|m| m.member.blueprint.metadata = "another label".into());
    world.settle();
    assert_eq!((world.restarts, world.writes), (0, 1));
}

fn grows_like_a_plain_one(s: &ClusterSituation) {
    let mut plain = s.clone();
    plain.cluster.tls = TlsView::default();
    assert_eq!(decide(s), decide(&plain));
    assert_ne!(decide(s), ClusterDecision::Settled);
}

#[test]
fn a_cluster_whose_secret_is_refused_is_cared_for_with_what_its_members_read() {
    let mut world = of_an_earlier_operator(Port::Peer);
    world.view().source = Source::Unusable("Secret s lacks a name".into());
    world.s.cluster.replicas = 5;
    world.s.cluster.recorded = report(&world.s).record;
    assert_eq!(world.s.cluster.recorded.target.as_ref().unwrap().blueprint.tls.peer.as_deref(), Some("s"));
    grows_like_a_plain_one(&world.s);
}

#[test]
fn a_copy_that_cannot_be_written_keeps_nothing_else_waiting() {
    let mut world = World::running(Port::Peer, by("o", "o"));
    world.take(renewed(by("o", "o")));
    world.s.cluster.replicas = 5;
    world.s.cluster.recorded = report(&world.s).record;
    assert!(matches!(decide(&world.s), ClusterDecision::Act(ClusterAction::PutCertificates(_))));
    hold_all(&mut world.s);
    grows_like_a_plain_one(&world.s);
}

#[test]
fn a_cluster_that_waits_for_a_person_has_its_certificates_renewed_and_nothing_else() {
    let refused = || RefusedField { field: "spec.version".into(), why: "no".into() };
    let mut world = World::running(Port::Peer, by("o", "o"));
    world.s.cluster.refused = vec![refused()];
    world.take(renewed(by("o", "o")));
    assert!(matches!(decide(&world.s), ClusterDecision::Act(ClusterAction::PutCertificates(_))));
    world.take(by("n", "n"));
    assert!(matches!(decide(&world.s), ClusterDecision::Halt { .. }), "another authority restarts members");
    world.take(renewed(by("o", "o")));
    world.s.cluster.paused = true;
    assert!(matches!(decide(&world.s), ClusterDecision::Act(ClusterAction::PutCertificates(_))));
}

#[test]
fn running_members_that_lose_their_copy_are_given_no_certificate_of_an_authority_that_is_younger_than_they() {
    // With all others, or alone in the middle of a change.
    for other in [None, Some(by("o", "on"))] {
        let mut world = World::running(Port::Peer, by("o", "o"));
        world.take(by("n", "n"));
        world.view().copies = [("a".to_owned(), None), ("b".to_owned(), other)].into();
        assert!(!matches!(decide(&world.s), ClusterDecision::Act(ClusterAction::PutCertificates(_))));
        let said = report(&world.s);
        let told = said.spec_warnings.unwrap().message;
        assert!(told.contains("Restore Secret a"), "{told}");
        // What has started since, or does not run yet or any more, trusts what there is now.
        let pod = |n: usize| world.s.members[n].pod.present().unwrap().clone();
        let since = |n| Presence::Present(PodView { created: Time(2), ..pod(n) });
        let waits = |n| Presence::Present(PodView { ip: None, ..pod(n) });
        for pods in [[0, 1, 2].map(since), [0, 1, 2].map(waits), [0, 1, 2].map(|_| Presence::Absent)] {
            let mut s = world.s.clone();
            s.members.iter_mut().zip(pods).for_each(|(m, pod)| m.pod = pod);
            assert!(matches!(decide(&s), ClusterDecision::Act(ClusterAction::PutCertificates(_))));
        }
    }
}

#[test]
fn a_lost_copy_comes_back_as_members_have_read_it_and_a_newer_authority_reaches_them_one_at_a_time() {
    let mut world = World::running(Port::Peer, by("o", "o"));
    world.take(by("o", "on"));
    world.view().copies.insert("a".into(), None);
    world.settle();
    assert_eq!((world.restarts, world.writes), (3, 2));
    world.take(by("n", "n"));
    world.settle();
    assert_eq!(world.trusted(), ["n"]);
}

#[test]
fn a_target_without_certificates_takes_none_away() {
    for rolls in [true, false] {
        let mut world = World::running(Port::Peer, by("o", "o"));
        world.s.cluster.is_rolling_update = rolls;
        world.s.cluster.recorded.target.as_mut().unwrap().blueprint.tls = MemberTls::default();
        assert_eq!(decide(&world.s), ClusterDecision::Settled);
        assert_eq!(report(&world.s).record.target.unwrap().blueprint.tls.peer.as_deref(), Some("a"));
    }
}

#[test]
fn clients_need_no_certificate_before_the_servers_have_one_that_does() {
    let mut world = World::running(Port::Client, by("o", "o"));
    world.s.cluster.recorded.target.as_mut().unwrap().blueprint.tls.mutual = false;
    world.s.members.iter_mut().for_each(|m| m.member.blueprint.tls.mutual = false);
    world.view().source = Source::Unusable("Secret s: tls.crt lacks clientAuth".into());
    world.settle();
    assert_eq!(world.restarts, 0);
    world.take(renewed(by("o", "o")));
    world.settle();
    assert_eq!((world.restarts, world.writes), (3, 1));
    assert!(world.s.members.iter().all(|m| m.member.blueprint.tls.mutual));
}

#[test]
fn where_nobody_restarts_members_the_copy_that_their_pods_read_is_renewed_and_no_second_move_begins() {
    let mut world = World::running(Port::Peer, by("o", "o"));
    world.s.cluster.is_rolling_update = false;
    world.take(by("n", "n"));
    // Their specs follow at once, their Pods do not: also those of an earlier operator, which have no note.
    for _ in 0..30 {
        let record = report(&world.s).record;
        world.s.cluster.recorded = record;
        match decide(&world.s) {
            ClusterDecision::Act(ClusterAction::UpdateMember { name, .. }) => {
                let tls = world.s.cluster.recorded.target.clone().unwrap().blueprint.tls;
                let m = world.s.members.iter_mut().find(|m| m.member.name == name).unwrap();
                (m.member.blueprint.tls, m.member.generation, m.member.pod_generation) = (tls, 2, 2);
                let etcd_operator_core::view::Presence::Present(pod) = &mut m.pod else { panic!() };
                pod.made_from = 0;
            }
            _ if world.step() => world.check(),
            _ => break,
        }
    }
    assert_eq!((world.restarts, world.writes), (0, 1));
    assert!(world.s.members.iter().all(|m| m.member.blueprint.tls.peer.as_deref() == Some("b")));
    world.take(renewed(by("o", "o")));
    while world.step() {}
    assert_eq!(world.copies()["a"].as_ref().unwrap().id, "by o, renewed");
}

#[test]
fn an_api_server_that_cuts_certificates_off_is_not_told_of_a_new_deadline_each_time() {
    let mut world = World::running(Port::Peer, by("o", "o"));
    world.settle();
    let settled = report(&world.s).record;
    let target = world.s.cluster.recorded.target.as_mut().unwrap();
    target.blueprint.tls = MemberTls::default();
    assert_eq!(report(&world.s).record.progress_deadline, settled.progress_deadline);
    assert_eq!(report(&world.s).record.target, settled.target);
}

#[test]
fn no_copy_gets_another_ca_while_a_member_that_is_no_known_voter_has_its_old_pod() {
    let mut world = World::running(Port::Peer, by("o", "o"));
    world.take(by("n", "n"));
    let s = &mut world.s;
    s.members.truncate(1);
    s.list = ObservedList::Unknown { since: NOW };
    let seed = &mut s.members[0];
    (seed.member.seed, seed.member.recorded.is_voter, seed.probe) = (true, false, unknown());
    let writes =
        |s: &ClusterSituation| matches!(decide(s), ClusterDecision::Act(ClusterAction::PutCertificates(_)));
    assert!(writes(s), "{:?}", decide(s));
    crate::update_checks::permit(s, 0);
    assert!(!writes(s));
}

#[test]
fn a_plain_peer_port_beside_mtls_is_reported_until_the_members_have_peer_tls() {
    let mut world = World::running(Port::Client, by("o", "o"));
    let warns =
        |world: &World, text| report(&world.s).spec_warnings.is_some_and(|said| said.message.contains(text));
    assert!(warns(&world, "Set tls.peer"));
    world.s.cluster.tls.peer = world.s.cluster.tls.client.clone();
    assert!(warns(&world, "That ends when all members have tls.peer"));
    world.s.members.iter_mut().for_each(|m| m.member.blueprint.tls.peer = Some("a".into()));
    assert!(!warns(&world, "peer port has no TLS"));
}

#[test]
fn the_successor_of_a_self_signed_ca_is_announced_with_its_date() {
    use etcd_operator_core::certificates::{CaValidity, Issuer, Signed, Signer, Signing};
    let mut world = World::running(Port::Client, by("o", "on"));
    let ca =
        |id: &str, day: u64| CaValidity { id: id.into(), from: Time(day * DAY), until: Time(1_800 * DAY) };
    let signer = Signer {
        now: ca("o", 0),
        next: Some(ca("n", 10)),
        trusts: by("o", "on").trusts,
        distrusts_previous: false,
    };
    let lifetime = std::time::Duration::from_millis(90 * DAY);
    world.view().issuer =
        Issuer::Operator(Signing { lifetime, ca: Signed::Present(signer), ..Signing::default() });
    assert!(
        !report(&world.s).spec_warnings.unwrap().message.contains("CN=n"),
        "more than a certificate's lifetime before"
    );
    world.s.now = Time(10 * DAY);
    let said = report(&world.s).spec_warnings.unwrap();
    assert!(
        said.reason == Reason::ServerCAChanges && said.message.contains("CN=n on 1970-04-11 at the earliest"),
        "{said:?}"
    );
}
