//! A certificate that lacks a SAN of the previous one is rolled out to one member first.

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, Wait},
    certificates::*,
    reason::Reason,
    record::{LastGood, Rollback},
    time::Time,
    view::{PdbState, Presence},
};

use crate::{
    fixtures::*,
    steps,
    tls_rotation::{DAY, OWN_NAMES, RIGHT_DOMAIN, World, by, renewed},
};

/// A renewal by this CA whose SANs are for another cluster domain.
fn wrong(ca: &str) -> Certificates {
    let names = [OWN_NAMES, "*.c.ns.svc.cluster.local"].map(str::to_owned).into();
    Certificates { id: "wrong".into(), names, ..renewed(by(ca, ca)) }
}

fn warning(world: &World) -> String {
    let said = report(&world.s).spec_warnings.unwrap();
    assert_eq!(said.reason, Reason::CertificatesHeldBack);
    said.message
}

/// Runs until the first member has restarted, and returns which.
fn until_the_canary(world: &mut World) -> usize {
    while world.restarts == 0 {
        assert!(world.step());
    }
    world.presented().iter().position(|id| id != "by o").unwrap()
}

#[test]
fn a_certificate_that_peers_refuse_reaches_one_member_and_is_taken_back() {
    // A new CA is trusted first.
    for (ca, restarts) in [("o", 2), ("n", 5)] {
        let mut world = World::running(Port::Peer, by("o", "o"));
        world.take(wrong(ca));
        while world.step() {
            assert!(world.presented().iter().filter(|id| *id == "wrong").count() <= 1);
        }
        assert_eq!((world.restarts, world.presented()), (restarts, vec!["by o".to_owned(); 3]));
        let said = warning(&world);
        assert!(
            said.contains("could not connect to its peers") && said.contains("*.c.ns.svc.cozy.local"),
            "{said}"
        );

        world.take(renewed(by("o", "o")));
        world.settle();
        assert_eq!(world.presented(), ["by o, renewed"; 3]);
        assert!(world.s.cluster.recorded.rejected.is_empty());
    }
}

#[test]
fn a_rejected_certificate_is_tried_again_after_a_day_or_forced() {
    let mut world = World::running(Port::Peer, by("o", "o"));
    world.take(wrong("o"));
    world.settle();
    world.s.now = Time(NOW.0 + DAY);
    world.settle();
    assert_eq!(world.restarts, 4);
    assert!(warning(&world).contains("force-certificate=wrong"));
    world.s.cluster.tls.forced = vec!["wrong".into()];
    world.settle();
    assert_eq!((world.restarts, world.presented()), (4, vec!["wrong".to_owned(); 3]));
}

#[test]
fn the_others_wait_until_the_canarys_own_connections_have_stood_for_ten_seconds() {
    let mut world = World::running(
        Port::Peer,
        Certificates { names: ["a", OWN_NAMES, RIGHT_DOMAIN].map(str::to_owned).into(), ..by("o", "o") },
    );
    world.take(renewed(by("o", "o")));
    let canary = until_the_canary(&mut world);
    let peers = |active: &[u64], seconds: u64| connected(active, NOW, Time(NOW.0 + seconds * 1000));
    for unproved in [None, peers(&[0, 1, 2], 9), peers(&[0], 59)] {
        let mut s = world.s.clone();
        (s.members[canary].peers, s.members[canary].serving_since) = (unproved, Some(NOW));
        if let ClusterDecision::Act(ClusterAction::PutPdb { min_available, .. }) = decide(&s) {
            s.pdb = PdbState::Present { min_available, right: true };
        }
        assert_eq!(decide(&s), ClusterDecision::Wait(Wait::RollingUpdate));
        let said = report(&s);
        assert!(
            said.record.rejected.is_empty() && said.progressing.message.contains("has a new certificate")
        );
        // A Pod that is lost meanwhile comes back with the old one.
        (s.members[0].pod, s.members[0].probe) = (Presence::Absent, unknown());
        assert!(!matches!(decide(&s), ClusterDecision::Act(ClusterAction::UpdateMember { .. })));
    }
    world.settle();
    assert_eq!((world.restarts, world.presented()), (3, vec!["by o, renewed".to_owned(); 3]));
}

#[test]
fn a_member_that_refuses_the_operator_with_a_new_server_certificate_gets_the_old_one_back() {
    let mut world = World::running(Port::Client, by("o", "o"));
    world.take(by("n", "n"));
    let canary = until_the_canary(&mut world);
    (world.s.members[canary].probe, world.s.members[canary].no_progress_since) = (unknown(), Some(NOW));
    world.s.now = Time(NOW.0 + 180_000);
    while world.restarts == 1 {
        assert!(world.step());
    }
    assert_eq!(world.presented(), ["by o"; 3]);
    assert!(warning(&world).contains("did not serve"));
}

#[test]
fn a_canary_that_fails_rejects_a_certificate_at_once_if_the_secret_is_corrected() {
    let mut world = World::running(Port::Peer, by("o", "o"));
    world.take(wrong("o"));
    let n = until_the_canary(&mut world);
    world.take(renewed(by("o", "o")));
    let s = &mut world.s;
    steps::crash_loop(s, n);
    steps::pod_of(&mut s.members[n]).restarts = 3;
    s.members[n].peers = None;
    assert_eq!(Vec::from_iter(report(s).record.rejected.into_iter().map(|it| it.id)), ["wrong"]);
}

#[test]
fn a_canary_that_fails_with_the_last_good_spec_too_rejects_its_certificate_at_once() {
    let mut world = World::running(Port::Peer, by("o", "o"));
    world.take(wrong("o"));
    let n = until_the_canary(&mut world);
    let s = &mut world.s;
    steps::crash_loop(s, n);
    steps::pod_of(&mut s.members[n]).restarts = 3;
    s.members[n].peers = None;
    assert!(report(s).record.rejected.is_empty(), "its start may only be slow");

    s.cluster.blueprint.pod = "an edit".into();
    let canary = &s.members[n].member;
    let rollback = Rollback {
        generation: s.cluster.generation,
        revision: String::new(),
        keeps_metadata: false,
        restart: None,
        member: canary.name.clone(),
        why: "it crashes".into(),
    };
    let good = LastGood { rollback: Some(rollback), ..LastGood::of(canary.blueprint.clone(), 3) };
    s.cluster.recorded.last_good = Some(Box::new(good));
    assert_eq!(report(s).record.rejected.len(), 1);
}

#[test]
fn a_renewal_with_more_sans_or_for_a_member_without_peers_restarts_nothing() {
    let mut more = renewed(by("o", "o"));
    more.names.insert("etcd.example.org".into());
    for (members, source) in [(3, more), (1, wrong("o"))] {
        let mut world = World::running(Port::Peer, by("o", "o"));
        world.s.members.truncate(members);
        world.take(source.clone());
        let ClusterDecision::Act(ClusterAction::PutCertificates(copy)) = decide(&world.s) else { panic!() };
        assert_eq!((copy.secret.as_str(), copy.id), ("a", source.id));
    }
}

#[test]
fn a_san_in_another_case_needs_a_canary_only_if_a_wildcard_gains_capitals() {
    for (before, after, written) in [
        ("C.ns", "c.ns", "a"),
        ("c.ns", "C.ns", "a"),
        ("*.X.org", "*.x.org", "a"),
        ("*.x.org", "*.X.org", "b"),
    ] {
        let (mut old, mut new) = (by("o", "o"), renewed(by("o", "o")));
        old.names.insert(before.into());
        new.names.insert(after.into());
        let mut world = World::running(Port::Peer, old);
        world.take(new);
        let ClusterDecision::Act(ClusterAction::PutCertificates(copy)) = decide(&world.s) else { panic!() };
        assert_eq!(copy.secret, written, "{before} to {after}");
    }
}

#[test]
fn a_certificate_without_the_name_of_a_migrated_member_or_of_a_service_reaches_no_member() {
    for (port, host, san) in [
        (Port::Peer, "c-0.c-headless.ns.svc", "*.c-headless.ns.svc"),
        (Port::Client, "c-0.c-headless.ns.svc", "*.c-headless.ns.svc"),
        (Port::Client, "c-0.c-headless.ns.svc", "*.C-Headless.ns.svc"),
        (Port::Client, "c-client.ns.svc", "c-client.ns.svc"),
    ] {
        for ca in ["o", "n"] {
            let mut old = by("o", "o");
            old.names.insert(san.into());
            let mut world = World::running(port, old);
            if host == san {
                world.view().hosts = vec![host.into()];
            } else {
                world.s.members[0].member.peer_url = format!("https://{host}:2380").into();
            }
            world.take(renewed(by(ca, ca)));
            assert!(!matches!(decide(&world.s), ClusterDecision::Act(ClusterAction::PutCertificates(_))));
            assert!(warning(&world).contains(&format!("is not valid for {host}")));
        }
    }
}
