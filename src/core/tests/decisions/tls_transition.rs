//! Turning TLS on and off in a running cluster: the order of the passes, what each waits for, and the rollback.

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, MemberDecision, Part, Wait},
    certificates::{Ca, Certificates, MemberTls, Port, PortView, Source},
    etcd::ListedMember,
    guard::Change,
    ids::PeerUrl,
    reason::Reason,
    situation::{ClusterSituation, ObservedList},
    stage::Stage::{self, Auto, Both, ListensPlain, ListensTls, Plain, Tls, Unverified},
    time::Time,
    topics::rollout::log_padding::Padding,
    view::{PdbState, Presence},
};

use crate::{fixtures::*, links, steps};

fn by(authority: &str) -> Certificates {
    let (from, until) = (Time(0), Time(1 << 50));
    let all = [Ca { id: authority.into(), subject: String::new(), from, until }];
    Certificates {
        id: authority.into(),
        from,
        until,
        signed_by: all.clone().into(),
        trusts: all.into(),
        ..Certificates::default()
    }
}

/// The spec names certificates for this port, or none, and the annotation agrees.
fn ask(s: &mut ClusterSituation, port: Port, on: bool) {
    s.cluster.tls.may_turn_off = if on { vec![] } else { vec![port] };
    let copies = ["a", "b"].map(|name| (name.to_owned(), Some(by("o")))).into();
    let view =
        PortView { secret: "s".into(), source: Source::Usable(by("o")), copies, ..PortView::default() };
    match port {
        Port::Client => s.cluster.tls.client = on.then_some(view),
        Port::Peer => s.cluster.tls.peer = on.then_some(view),
    }
}

/// Three members on this stage, whose spec has just been changed. They read copy `b`, if any.
fn edited(port: Port, stage: Stage, on: bool) -> ClusterSituation {
    let mut s = cluster(3, (0..3).map(voter).collect());
    s.cluster.recorded.target.as_mut().unwrap().blueprint.tls.set(port, stage, Some("b".into()));
    (0..3).for_each(|n| restart(&mut s, n));
    relist(&mut s);
    ask(&mut s, port, on);
    s
}

fn restart(s: &mut ClusterSituation, n: u64) {
    let member = &mut s.members[n as usize].member;
    member.blueprint = s.cluster.recorded.target.clone().unwrap().blueprint;
    member.peer_url = match member.blueprint.tls.stage(Port::Peer) {
        Plain => url(n),
        ListensPlain | ListensTls => both_urls(n),
        _ => secure_url(n),
    };
}

fn relist(s: &mut ClusterSituation) {
    let ObservedList::Known { list, .. } = &mut s.list else { panic!() };
    for (line, m) in list.members.iter_mut().zip(&s.members) {
        line.peer_urls = m.member.peer_url.each().map(PeerUrl::from).collect();
    }
}

/// The status is written, a minute later. Returns the stage of its target.
fn record(s: &mut ClusterSituation, port: Port) -> Stage {
    s.now = Time(s.now.0 + 60_000);
    s.cluster.recorded = report(s).record;
    s.cluster.recorded.target.as_ref().unwrap().blueprint.tls.stage(port)
}

/// The member that is given a permit next.
fn due(s: &ClusterSituation) -> Option<u64> {
    let ClusterDecision::Act(ClusterAction::UpdateMember { name, permit, .. }) = decide(s) else {
        return None;
    };
    assert_eq!(permit.unwrap().reason, Reason::TlsChanging);
    name.as_str()[1..].parse().ok()
}

/// The stages that the cluster goes through until it rests.
fn passes(s: &mut ClusterSituation, port: Port) -> Vec<Stage> {
    let mut all = vec![];
    for _ in 0..20 {
        all.push(record(s, port));
        match due(s) {
            Some(n) => restart(s, n),
            None => relist(s),
        }
    }
    assert_eq!(s.cluster.recorded.tls_pass, None);
    all.dedup();
    all
}

#[test]
fn peer_tls_is_turned_on_and_off_in_three_passes() {
    let mut s = edited(Port::Peer, Plain, true);
    assert_eq!(report(&s).progressing.reason, Reason::TlsChanging);
    assert_eq!(passes(&mut s, Port::Peer), [ListensPlain, ListensTls, Tls]);
    ask(&mut s, Port::Peer, false);
    assert_eq!(passes(&mut s, Port::Peer), [ListensTls, ListensPlain, Plain]);
    assert_eq!(report(&s).progressing.reason, Reason::Reconciled);
}

#[test]
fn a_pass_is_over_only_when_every_member_has_restarted_serves_and_is_listed_so() {
    let mut s = edited(Port::Peer, Plain, true);
    for n in 0..3 {
        assert_eq!(record(&mut s, Port::Peer), ListensPlain);
        restart(&mut s, n);
    }
    assert_eq!(record(&mut s, Port::Peer), ListensPlain, "etcd lists no https URL yet");
    relist(&mut s);
    let (mut ill, mut behind) = (s.clone(), s.clone());
    ill.members[1].probe = answers(1);
    (behind.members[1].member.generation, behind.members[1].member.pod_generation) = (2, 2);
    let stages = [ill, behind, s].map(|mut s| record(&mut s, Port::Peer));
    assert_eq!(stages, [ListensPlain, ListensPlain, ListensTls]);
}

/// The member runs, and neither it nor its kubelet has seen a leader for a minute.
fn isolate(s: &mut ClusterSituation, n: usize) {
    steps::stop(s, n, None);
    s.members[n].probe = answers(n as u64);
    s.now = Time(s.now.0 + 60_000);
}

#[test]
fn a_member_that_a_pass_has_cut_off_does_not_get_the_next_minor_on_an_unpadded_log() {
    for accepted_before in [false, true] {
        let mut s = edited(Port::Peer, ListensPlain, true);
        assert_eq!(record(&mut s, Port::Peer), ListensTls);
        (1..3).for_each(|n| restart(&mut s, n));
        s.members.iter_mut().for_each(|m| m.member.recorded.version = blueprint().version);
        s.cluster.blueprint.version = "3.7.3".parse().ok();
        ask(&mut s, Port::Peer, false);
        let mut padding = Padding::default();
        if accepted_before {
            steps::record(&mut s);
            s.padding = padding.left(&s);
            assert!(s.padding > 0 && steps::target(&s).version == s.cluster.blueprint.version);
        }
        isolate(&mut s, 2);
        assert_eq!(steps::next(&s), None);
        steps::record(&mut s);
        s.padding = padding.left(&s);
        assert_eq!(steps::restart(&mut s), 2);
        let has = &s.members[2].member.blueprint;
        assert_eq!((has.version, has.tls.stage(Port::Peer)), (blueprint().version, ListensPlain));
    }
}

#[test]
fn a_pass_that_breaks_a_link_reaches_one_member_and_is_taken_back_without_an_edit() {
    for stage in [Plain, ListensPlain, Auto, Unverified] {
        let mut s = edited(Port::Peer, stage, true);
        assert_ne!(record(&mut s, Port::Peer), stage);
        restart(&mut s, 1);
        relist(&mut s);
        let since = s.now;
        (s.members[1].serving_since, s.now) = (Some(since), Time(since.0 + 60_000));
        links::read(&mut s, &[(1, 2)], since);
        s.pdb = etcd_operator_core::view::PdbState::Present { min_available: 3, right: true };
        assert_eq!(due(&s), None);
        steps::record(&mut s);
        assert_eq!((record(&mut s, Port::Peer), due(&s)), (stage, Some(1)));
        assert_eq!(report(&s).progressing.reason, Reason::RolledBack);
    }
}

#[test]
fn a_pass_that_an_earlier_release_has_begun_continues_with_its_target() {
    let mut s = edited(Port::Peer, ListensPlain, true);
    assert_eq!(record(&mut s, Port::Peer), ListensTls);
    restart(&mut s, 1);
    s.cluster.recorded.last_good = None;
    assert_eq!((&report(&s).record, due(&s)), (&s.cluster.recorded, Some(2)));
    assert_eq!(passes(&mut s, Port::Peer), [ListensTls, Tls]);
}

#[test]
fn a_pass_that_has_cut_a_member_off_is_taken_back_beginning_with_that_member() {
    let mut s = edited(Port::Peer, ListensPlain, true);
    assert_eq!(record(&mut s, Port::Peer), ListensTls);
    (1..3).for_each(|n| restart(&mut s, n));
    isolate(&mut s, 2);
    assert_eq!(due(&s), None);
    ask(&mut s, Port::Peer, false);
    assert_eq!((record(&mut s, Port::Peer), due(&s)), (ListensPlain, Some(2)));
}

#[test]
fn the_last_pass_to_plain_is_taken_back_to_the_copy_that_members_had() {
    let mut s = edited(Port::Peer, ListensPlain, false);
    assert_eq!(record(&mut s, Port::Peer), Plain);
    (0..3).for_each(|n| restart(&mut s, n));
    ask(&mut s, Port::Peer, true);
    assert_eq!(passes(&mut s, Port::Peer), [ListensPlain, ListensTls, Tls]);
    assert_eq!(s.members[0].member.blueprint.tls.peer.as_deref(), Some("b"));
}

#[test]
fn the_client_port_takes_both_until_a_person_says_that_clients_have_moved() {
    for (from, to) in [(Plain, Tls), (Tls, Plain)] {
        // The annotation may be left from the change before.
        for said in [None, Some(from)] {
            let mut s = edited(Port::Client, from, to == Tls);
            s.cluster.tls.clients_use = said;
            assert_eq!(passes(&mut s, Port::Client), [Both]);
            assert_eq!(report(&s).progressing.reason, Reason::AwaitingClients);
            s.cluster.tls.clients_use = Some(to);
            assert_eq!(record(&mut s, Port::Client), to);
            restart(&mut s, 1);
            s.cluster.tls.clients_use = Some(from);
            assert_eq!(passes(&mut s, Port::Client), [Both], "a client was forgotten");
            s.cluster.tls.clients_use = Some(to);
            assert_eq!(passes(&mut s, Port::Client), [to]);
        }
    }
}

#[test]
fn tls_that_is_removed_from_the_spec_stays_on_until_the_annotation_names_its_port() {
    for (port, other) in [(Port::Client, Port::Peer), (Port::Peer, Port::Client)] {
        let mut s = edited(port, Tls, false);
        (s.cluster.tls.may_turn_off, s.cluster.tls.clients_use) = (vec![other], Some(Plain));
        let target = s.cluster.recorded.target.clone();
        assert_eq!(passes(&mut s, port), [Tls]);
        assert_eq!(s.cluster.recorded.target, target);
        let said = report(&s).spec_warnings.unwrap().message;
        assert!(said.contains(&format!("turn-off-tls={}", port.name())), "{said}");
    }
}

#[test]
fn an_annotation_that_is_left_from_turning_tls_off_is_warned_of() {
    let mut s = edited(Port::Client, Tls, true);
    s.cluster.tls.may_turn_off = vec![Port::Client];
    assert_eq!(passes(&mut s, Port::Client), [Tls]);
    assert!(report(&s).spec_warnings.unwrap().message.contains("Remove the annotation"));
}

#[test]
fn members_leave_auto_tls_and_return_to_it_without_a_plain_connection() {
    let mut s = edited(Port::Peer, Auto, false);
    assert_eq!(passes(&mut s, Port::Peer), [Auto]);
    assert_eq!(report(&s).spec_warnings.unwrap().reason, Reason::PeersUnverified);
    ask(&mut s, Port::Peer, true);
    assert_eq!(passes(&mut s, Port::Peer), [Unverified, Tls]);
    assert_eq!(report(&s).spec_warnings, None);
    let mut s = edited(Port::Peer, Unverified, true);
    assert_eq!(record(&mut s, Port::Peer), Tls);
    restart(&mut s, 1);
    ask(&mut s, Port::Peer, false);
    assert_eq!(passes(&mut s, Port::Peer), [Unverified, Auto]);
}

#[test]
fn nothing_begins_with_certificates_that_may_not_work() {
    let mut missing = edited(Port::Peer, Plain, true);
    let mut migrated = missing.clone();
    missing.cluster.tls.peer.as_mut().unwrap().source = Source::Unusable("Secret s does not exist".into());
    migrated.members[1].member.peer_url = "http://m1.c-headless.ns.svc:2380".into();
    relist(&mut migrated);
    for (mut s, message) in [(missing, "Secret s does not exist"), (migrated, "delete etcdmember m1")] {
        assert_eq!(passes(&mut s, Port::Peer), [Plain]);
        let said = report(&s).progressing.message;
        assert!(said.contains(message), "{said}");
    }
}

#[test]
fn copies_from_before_tls_was_turned_off_are_overwritten_first() {
    let mut s = edited(Port::Peer, Plain, true);
    s.cluster.tls.peer.as_mut().unwrap().source = Source::Usable(by("n"));
    assert_eq!(record(&mut s, Port::Peer), Plain);
    let ClusterDecision::Act(ClusterAction::PutCertificates(copy)) = decide(&s) else { panic!() };
    assert_eq!((copy.secret.as_str(), &copy.trusts), ("a", &by("n").trusts));
}

#[test]
fn ports_that_are_turned_on_together_share_the_first_pass() {
    let mut s = edited(Port::Client, Plain, true);
    ask(&mut s, Port::Peer, true);
    s.cluster.tls.peer.as_mut().unwrap().copies.insert("a".into(), None);
    assert_eq!(record(&mut s, Port::Client), Plain);
    ask(&mut s, Port::Peer, true);
    assert_eq!(report(&s).record.target.unwrap().blueprint.tls.stages(), [Both, ListensPlain]);
}

#[test]
fn a_seed_forms_the_cluster_as_it_was_made() {
    for (members, stage) in [(vec![voter(0)], Plain), (vec![], Tls)] {
        let mut s = unformed(members);
        ask(&mut s, Port::Peer, true);
        assert_eq!(record(&mut s, Port::Peer), stage);
    }
}

#[test]
fn no_seed_is_created_from_a_target_without_the_tls_that_was_turned_on() {
    let mut s = edited(Port::Peer, Plain, true);
    (s.members, s.cluster.recorded.cluster_id, s.list) = (vec![], None, unformed(vec![]).list);
    let peer = s.cluster.tls.peer.as_mut().unwrap();
    peer.copies.values_mut().for_each(|copy| *copy = None);
    peer.source = Source::Unusable("it is missing".into());
    s.cluster.recorded = report(&s).record;
    assert_eq!(decide(&s), ClusterDecision::Wait(Wait::CertificatesUnusable));
}

#[test]
fn a_seed_that_does_not_start_is_replaced_when_tls_is_turned_on_or_off() {
    let is_replaced = |stage: Stage, on: bool, confirmed: bool| {
        let mut s = edited(Port::Peer, stage, on);
        let mut seed = dead(0);
        (seed.member.seed, seed.member.recorded.member_id) = (true, None);
        seed.member.blueprint = s.members[0].member.blueprint.clone();
        (s.members, s.cluster.recorded.cluster_id, s.list) = (vec![seed], None, unformed(vec![]).list);
        s.cluster.tls.may_turn_off = confirmed.then_some(Port::Peer).into_iter().collect();
        s.cluster.recorded = report(&s).record;
        matches!(decide(&s), ClusterDecision::Act(ClusterAction::DeleteMember { .. }))
    };
    assert!(is_replaced(Plain, true, false) && is_replaced(Tls, false, true));
    assert!(
        !is_replaced(Tls, true, true) && !is_replaced(Plain, false, true) && !is_replaced(Tls, false, false)
    );
}

#[test]
fn a_voter_has_its_schemes_put_right_and_is_not_updated_for_other_addresses() {
    let update = MemberDecision::Ask(Change::Update { peer_url: url(1) });
    for (more, decision) in
        [(secure_url(1), update), ("http://10.0.0.1:2380".into(), MemberDecision::Settled)]
    {
        let mut s = situation(voter(1));
        let line = ListedMember { peer_urls: vec![url(1), more], ..listed(1) };
        s.list = ObservedList::Known { at: NOW, list: list(vec![listed(0), line]) };
        assert_eq!(etcd_operator_core::member::decide(&s), decision);
    }
}

fn stop(s: &mut ClusterSituation) {
    s.list = unformed(vec![]).list;
    for m in &mut s.members {
        (m.member.dormant, m.pod, m.probe) = (true, Presence::Absent, newcomer(0).probe);
    }
}

/// The TLS of all members when the first resumes. Otherwise what the cluster waits for.
fn resumes_with(s: &mut ClusterSituation) -> Result<MemberTls, ClusterDecision> {
    for _ in 0..20 {
        match decide(s) {
            ClusterDecision::Act(ClusterAction::UpdateMember { name, permit: None, .. }) => {
                restart(s, name.as_str()[1..].parse().unwrap());
            }
            ClusterDecision::Act(ClusterAction::PutPdb { min_available, .. }) => {
                s.pdb = PdbState::Present { min_available, right: true };
            }
            ClusterDecision::Act(ClusterAction::DeletePdb) => s.pdb = PdbState::Absent,
            ClusterDecision::Act(ClusterAction::WakeMember { .. }) => {
                let tls = &s.members[0].member.blueprint.tls;
                assert!(s.members.iter().all(|m| m.member.blueprint.tls == *tls));
                return Ok(tls.clone());
            }
            _ => drop(record(s, Port::Client)),
        }
    }
    Err(decide(s))
}

fn ask_for_mtls(s: &mut ClusterSituation) {
    Port::ALL.into_iter().for_each(|port| ask(s, port, true));
    s.cluster.tls.mutual = true;
}

#[test]
fn a_stopped_cluster_resumes_with_the_mtls_of_its_spec_whatever_its_clients_have_used() {
    let paused = [Plain, Both, Tls].map(|stage| {
        let mut s = edited(Port::Client, stage, true);
        stop(&mut s);
        s
    });
    for mut s in paused.into_iter().chain([crate::adoption::recreated()]) {
        ask_for_mtls(&mut s);
        s.cluster.tls.clients_use = Some(Plain);
        let tls = resumes_with(&mut s).unwrap();
        assert_eq!((tls.stages(), tls.mutual), ([Tls, ListensPlain], true));
        s.members.iter_mut().for_each(|m| m.member.dormant = false);
        assert_eq!(record(&mut s, Port::Client), Tls, "no pass leads back");
    }
}

#[test]
fn the_only_member_resumes_with_tls_on_its_peer_port_too() {
    let mut s = cluster(1, vec![voter(0)]);
    stop(&mut s);
    ask_for_mtls(&mut s);
    assert_eq!(resumes_with(&mut s).unwrap().stages(), [Tls, ListensTls]);

    let running = cluster(1, vec![voter(0)]);
    let member = &mut s.members[0];
    (member.member.dormant, member.pod, member.probe) = (false, voter(0).pod, voter(0).probe);
    (s.list, s.cluster.replicas) = (running.list, 3);
    record(&mut s, Port::Peer);
    s.pdb = PdbState::Present { min_available: 2, right: true };
    assert_eq!(decide(&s), ClusterDecision::Wait(Wait::InProgress), "no learner could reach it");
    relist(&mut s);
    assert_eq!(decide(&s), ClusterDecision::Act(ClusterAction::CreateMember { seed: false }));
}

#[test]
fn a_stopped_cluster_does_not_resume_without_the_certificates_that_would_protect_it() {
    for port in Port::ALL {
        let mut s = crate::adoption::recreated();
        ask_for_mtls(&mut s);
        let view = if port == Port::Client { &mut s.cluster.tls.client } else { &mut s.cluster.tls.peer };
        view.as_mut().unwrap().source = Source::Unusable("Secret s does not exist".into());
        assert_eq!(resumes_with(&mut s), Err(ClusterDecision::Wait(Wait::CertificatesUnusable)));
        assert!(report(&s).degraded.message.contains("Secret s does not exist"));
    }
}

#[test]
fn migrated_members_do_not_resume_in_plaintext_under_a_spec_with_tls() {
    let mut s = cluster(3, (0..3).map(voter).collect());
    s.members[1].member.peer_url = "http://m1.c-headless.ns.svc:2380".into();
    stop(&mut s);
    ask_for_mtls(&mut s);
    assert_eq!(resumes_with(&mut s), Err(ClusterDecision::Wait(Wait::CertificatesUnusable)));
    assert!(report(&s).degraded.message.contains("member m1 has a DNS name"), "{:?}", report(&s));
    Port::ALL.into_iter().for_each(|port| ask(&mut s, port, false));
    s.cluster.tls.mutual = false;
    assert_eq!(resumes_with(&mut s).unwrap().stages(), [Plain, Plain]);
}

#[test]
fn a_stopped_member_gets_its_tls_although_the_rest_of_the_edit_waits_for_a_padded_log() {
    let mut s = edited(Port::Client, Plain, true);
    stop(&mut s);
    record(&mut s, Port::Client);
    s.cluster.recorded.target.as_mut().unwrap().blueprint.snapshot_count = Some(10);
    s.padding = 1;
    let decision = decide(&s);
    assert!(
        matches!(
            decision,
            ClusterDecision::Act(ClusterAction::UpdateMember { part: Part::Irreversible, .. })
        ),
        "{decision:?}"
    );
}

#[test]
fn adopted_members_keep_the_tls_that_the_manifest_lacks() {
    let mut s = crate::adoption::recreated();
    let had =
        MemberTls { client: Some("a".into()), mutual: true, peer: Some("a".into()), ..MemberTls::default() };
    s.members.iter_mut().for_each(|m| m.member.blueprint.tls = had.clone());
    assert_eq!(resumes_with(&mut s.clone()), Ok(had.clone()));
    ask(&mut s, Port::Client, true);
    assert_eq!(resumes_with(&mut s.clone()), Ok(had), "the manifest lacks only mTLS");
    s.cluster.mtls_acknowledgement = Some("today".into());
    assert!(!resumes_with(&mut s).unwrap().mutual);
}

#[test]
fn the_default_for_peers_is_recorded_before_their_certificates_exist_and_restarts_nothing_by_itself() {
    let mut s = edited(Port::Client, Tls, true);
    ask(&mut s, Port::Peer, true);
    s.cluster.tls.peer_is_default = true;
    s.cluster.tls.peer.as_mut().unwrap().source = Source::Unusable("it is not signed yet".into());
    assert_eq!((record(&mut s, Port::Peer), due(&s)), (Plain, None));
    assert!(s.cluster.recorded.target.unwrap().blueprint.tls.default_peer.is_some());
}
