//! Certificates that no longer work. The simulation has the orders of events.

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, MemberAction, MemberDecision},
    backoff::BackoffKey,
    certificates::*,
    condition::ConditionStatus,
    etcd::Probe,
    member,
    memory::ClusterMemory,
    reason::Reason,
    situation::{ClusterSituation, MemberFacts, MemberSituation},
    time::Time,
    view::{PodFailure, PodView, Presence},
};

use crate::{
    fixtures::*,
    steps,
    tls_both_ports::secured,
    tls_rotation::{DAY, by, renewed},
};

/// Certificates that live for 90 days, of a CA that lives for 40.
fn short_lived_ca() -> Certificates {
    let mut all = by("o", "o");
    all.trusts = all.trusts.into_iter().map(|ca| Ca { until: Time(40 * DAY), ..ca }).collect();
    Certificates { signed_by: all.trusts.clone(), ..all }
}

fn on_day(day: u64, source: Certificates) -> ClusterSituation {
    let mut s = secured(source);
    for view in [&mut s.cluster.tls.client, &mut s.cluster.tls.peer] {
        view.as_mut().unwrap().copies.insert("a".into(), Some(short_lived_ca()));
    }
    s.now = Time(day * DAY);
    s
}

/// Statuses and copies are written until nothing is left to write.
fn settle(s: &mut ClusterSituation) {
    for _ in 0..8 {
        s.cluster.recorded = report(s).record;
        let ClusterDecision::Act(ClusterAction::PutCertificates(copy)) = decide(s) else { continue };
        let tls = &mut s.cluster.tls;
        let view = if copy.port == Port::Peer { &mut tls.peer } else { &mut tls.client }.as_mut().unwrap();
        let Source::Usable(source) = view.source.clone() else { panic!() };
        view.copies.insert(copy.secret, Some(Certificates { trusts: copy.trusts, ..source }));
    }
}

/// The members that delete their Pods, for an operator that has just started and reaches none of them.
fn restarting(s: &ClusterSituation) -> Vec<String> {
    let seen = observed(s);
    let mut memory = ClusterMemory::new(s.now, None);
    let restarts = |m: &&MemberFacts| {
        let own = memory.member(&seen, &m.member.uid, s.now).unwrap();
        let decision = member::decide(&MemberSituation { needs_dry_run: false, ..own });
        matches!(
            decision,
            MemberDecision::Act(MemberAction::DeletePod { why: Reason::CertificatesReplaced, .. })
        )
    };
    s.members.iter().filter(restarts).map(|m| m.member.name.to_string()).collect()
}

#[test]
fn the_warning_names_the_ca_and_clients_that_it_locks_out_make_the_cluster_unavailable() {
    let said = report(&on_day(37, short_lived_ca()));
    assert_eq!(said.available.status, ConditionStatus::True);
    assert!(
        said.spec_warnings
            .unwrap()
            .message
            .starts_with("the CA in ca.crt of Secret s expires in less than 7 days")
    );

    // The operator's connections still work.
    let mut s = on_day(40, short_lived_ca());
    settle(&mut s);
    let said = report(&s);
    assert_eq!(
        (said.available.status, said.available.reason),
        (ConditionStatus::False, Reason::CertificateExpired)
    );
    assert!(said.spec_warnings.unwrap().message.starts_with("the CA in ca.crt of Secret s has expired"));
    assert!(restarting(&s).is_empty());
}

#[test]
fn after_the_ca_or_the_leaf_has_expired_a_new_ca_reaches_the_members_one_at_a_time() {
    let mut leaf = secured(renewed(by("n", "n")));
    leaf.now = Time(91 * DAY);
    for mut s in [on_day(41, by("n", "n")), leaf] {
        settle(&mut s);
        for n in 0..3 {
            assert_eq!(report(&s).available.status, ConditionStatus::False);
            assert_eq!(restarting(&s), [format!("m{n}")]);
            let new = PodView { uid: "new".into(), ..pod(n as u64) };
            for waiting in [Presence::Absent, Presence::Present(PodView { ready: false, ..new.clone() })] {
                s.members[n].pod = waiting;
                assert!(restarting(&s).is_empty());
            }
            s.members[n].pod = Presence::Present(new);
            settle(&mut s);
        }
        let said = report(&s);
        assert_eq!(
            (said.available.status, said.record.tls_repair, said.spec_warnings),
            (ConditionStatus::True, None, None)
        );
    }
}

#[test]
fn no_member_restarts_while_one_port_would_stay_broken() {
    let mut s = on_day(41, by("n", "n"));
    s.cluster.tls.peer.as_mut().unwrap().source = Source::Usable(short_lived_ca());
    settle(&mut s);
    assert!(s.cluster.recorded.tls_repair.is_none() && restarting(&s).is_empty());
}

#[test]
fn a_person_restarts_members_in_memory_and_with_on_delete() {
    let (mut in_memory, mut on_delete) = (on_day(41, by("n", "n")), on_day(41, by("n", "n")));
    in_memory.members.iter_mut().for_each(|m| m.member.memory = true);
    on_delete.cluster.is_rolling_update = false;
    for (s, message) in [(&mut in_memory, "Kill the etcd process"), (&mut on_delete, "delete their Pods")] {
        settle(s);
        assert!(restarting(s).is_empty());
        assert!(report(s).available.message.contains(message), "{message}");
    }
    for (n, m) in (0..).zip(&mut in_memory.members) {
        m.pod = Presence::Present(PodView { restarts: 1, ..pod(n) });
    }
    assert_eq!(report(&in_memory).record.tls_repair, None);
}

#[test]
fn a_swap_of_the_ca_that_locks_the_operator_out_is_finished_without_it_and_old_clients_keep_their_grace() {
    let server_only = |ca| Certificates { client_auth: false, ..by(ca, ca) };
    let mut s = secured(by("o", "o"));
    let client = s.cluster.tls.client.as_mut().unwrap();
    (client.source, client.copies) = (
        Source::Usable(server_only("n")),
        [("a".to_owned(), Some(server_only("o"))), ("b".to_owned(), None)].into(),
    );
    s.cluster.tls.operator = Some(("own".into(), Source::Usable(by("n", "on"))));
    settle(&mut s);
    assert_eq!((restarting(&s), report(&s).available.status), (vec!["m0".to_owned()], ConditionStatus::True));
    // Clients are served, so no other member may be down.
    s.members[2].pod = Presence::Present(idle_pod(2));
    assert!(restarting(&s).is_empty());
    assert_eq!(s.cluster.tls.client.unwrap().copy("a").unwrap().trusts, by("n", "on").trusts);
}

#[test]
fn a_member_whose_new_pod_cannot_start_is_named_and_no_other_pod_goes() {
    let mut s = on_day(41, by("n", "n"));
    settle(&mut s);
    s.members[0].pod = Presence::Present(PodView { uid: "new".into(), started: false, ..idle_pod(0) });
    (s.members[0].probe, s.members[0].no_progress_since) = (silent(), Some(NOW));
    assert!(restarting(&s).is_empty());
    assert!(report(&s).available.message.contains("waits for member m0"));
}

#[test]
fn a_leaving_voter_holds_up_the_next_restart_until_its_new_pod_has_run() {
    let mut s = on_day(41, by("n", "n"));
    settle(&mut s);
    let m = &mut s.members[0];
    (m.member.deleting, m.probe, m.no_progress_since) = (Some(NOW), silent(), Some(NOW));
    s.members[1..].iter_mut().for_each(|m| m.probe = silent());
    let pending = PodView { uid: "new".into(), started: false, ..idle_pod(0) };
    for pod in [Presence::Absent, Presence::Present(pending.clone())] {
        s.members[0].pod = pod;
        assert!(restarting(&s).is_empty());
    }
    s.members[0].pod = Presence::Present(PodView { restarts: 1, ..pending });
    assert_eq!(restarting(&s), ["m1"], "etcd may have removed it");
}

#[test]
fn a_stuck_member_lets_a_certificate_skip_the_check_only_if_the_present_one_is_for_another_domain() {
    // The source, whether the present certificate may work, and then the copy and whether members restart.
    for (source, may_work, copy, restarts) in [
        (renewed(by("o", "o")), false, "by o, renewed", false),
        (by("n", "n"), false, "by n", true),
        (by("n", "n"), true, "by o", false),
    ] {
        let mut s = secured(by("o", "o"));
        s.cluster.tls.forced = may_work.then(|| source.id.clone()).into_iter().collect();
        s.cluster.tls.peer_in_dns =
            may_work.then(|| "by o".to_owned()).into_iter().chain([source.id.clone()]).collect();
        let peer = s.cluster.tls.peer.as_mut().unwrap();
        peer.copies.get_mut("a").unwrap().as_mut().unwrap().names.insert("*.c.ns.svc.other".into());
        peer.source = Source::Usable(source);
        let pod = Presence::Present(PodView { started: true, ..idle_pod(2) });
        let m = &mut s.members[2];
        (m.pod, m.probe, m.no_progress_since, s.now) = (pod, silent(), Some(NOW), Time(DAY));
        settle(&mut s);
        assert_eq!(s.cluster.recorded.tls_repair.is_some(), restarts);
        assert_eq!(s.cluster.tls.peer.unwrap().copy("a").unwrap().id, copy);
    }
}

#[test]
fn a_repair_in_place_leaves_no_broken_copy_to_roll_back_to() {
    let (mut s, source) = (secured(by("o", "o")), renewed(by("o", "o")));
    s.cluster.tls.peer_in_dns = vec![source.id.clone()];
    let peer = s.cluster.tls.peer.as_mut().unwrap();
    let mut wrong = by("o", "o");
    wrong.names.insert("*.c.ns.svc.wrong".into());
    peer.copies = ["a", "b"].map(|name| (name.to_owned(), Some(wrong.clone()))).into();
    peer.source = Source::Usable(source);
    s.members[1].member.blueprint.tls.peer = Some("b".into());
    let pod = Presence::Present(PodView { started: true, ..idle_pod(2) });
    let m = &mut s.members[2];
    (m.pod, m.probe, m.no_progress_since, s.now) = (pod, silent(), Some(NOW), Time(DAY));
    let ClusterDecision::Act(ClusterAction::PutCertificates(first)) = decide(&s) else { panic!() };
    assert_eq!(first.secret, "b");
    let refused = ClusterSituation { in_backoff: [BackoffKey::Secret("b".into())].into(), ..s.clone() };
    let ClusterDecision::Act(ClusterAction::PutCertificates(other)) = decide(&refused) else { panic!() };
    assert_eq!(other.secret, "a");
    settle(&mut s);
    let ids: Vec<_> = s.cluster.tls.peer.unwrap().copies.into_values().map(|copy| copy.unwrap().id).collect();
    assert_eq!(ids, ["by o, renewed"; 2]);
}

#[test]
fn a_dormant_member_must_trust_a_certificate_that_is_written_in_place_until_its_pod_is_gone() {
    let (mut s, source) = (secured(by("o", "o")), by("n", "n"));
    s.cluster.tls.peer_in_dns = vec![source.id.clone()];
    let peer = s.cluster.tls.peer.as_mut().unwrap();
    peer.copies = [("a".into(), Some(by("o", "o"))), ("b".into(), Some(by("o", "on")))].into();
    peer.source = Source::Usable(source);
    s.cluster.recorded.target.as_mut().unwrap().blueprint.tls.peer = Some("b".into());
    s.members[1..].iter_mut().for_each(|m| m.member.blueprint.tls.peer = Some("b".into()));
    s.members[0].member.dormant = true;
    let pod = Presence::Present(PodView { started: true, ..idle_pod(2) });
    let m = &mut s.members[2];
    (m.pod, m.probe, m.no_progress_since, s.now) = (pod, silent(), Some(NOW), Time(DAY));
    let writes =
        |s: &ClusterSituation| matches!(decide(s), ClusterDecision::Act(ClusterAction::PutCertificates(_)));
    assert!(!writes(&s));
    s.members[0].pod = Presence::Unknown;
    assert!(!writes(&s));
    s.members[0].pod = Presence::Absent;
    assert!(writes(&s));
}

#[test]
fn a_stuck_member_does_not_bring_back_a_certificate_that_peers_have_rejected() {
    let (mut s, mut source) = (secured(by("o", "o")), renewed(by("o", "o")));
    source.names.insert("*.c.ns.svc.wrong".into());
    s.cluster.tls.peer_in_dns = vec![source.id.clone()];
    let (port, id, retry) = (Port::Peer, source.id.clone(), Time(2 * DAY));
    s.cluster.recorded.rejected = vec![Rejection { port, id, member: "m1".into(), by_peers: true, retry }];
    let peer = s.cluster.tls.peer.as_mut().unwrap();
    peer.copies.get_mut("a").unwrap().as_mut().unwrap().names.insert("*.c.ns.svc.right".into());
    peer.source = Source::Usable(source);
    let pod = Presence::Present(PodView { started: true, ..idle_pod(2) });
    let m = &mut s.members[2];
    (m.pod, m.probe, m.no_progress_since, s.now) = (pod, silent(), Some(NOW), Time(DAY));
    let in_use = |mut s: ClusterSituation| {
        settle(&mut s);
        s.cluster.tls.peer.unwrap().copy("a").unwrap().id.clone()
    };
    assert_eq!(in_use(s.clone()), "by o");
    s.cluster.recorded.rejected.clear();
    assert_eq!(in_use(s), "by o, renewed");
}

#[test]
fn the_expiry_of_a_separate_client_ca_is_announced_and_reported() {
    let cert_manager = Issuer::CertManager { certificate: "c-server".into(), trouble: None };
    for (issuer, step) in [(cert_manager, "cmctl renew"), (Issuer::User, "into ca.crt of Secret s")] {
        let mut s = secured(by("s", "s"));
        let client = s.cluster.tls.client.as_mut().unwrap();
        client.issuer = issuer;
        client.copies.insert("a".into(), Some(by("s", "s")));
        s.cluster.tls.operator = Some(("own".into(), Source::Usable(short_lived_ca())));
        s.now = Time(37 * DAY);
        let warning = report(&s).spec_warnings.unwrap().message;
        assert!(
            warning.contains("the CA of Secret own expires in less than 7 days") && warning.contains(step),
            "{warning}"
        );
        s.now = Time(40 * DAY);
        assert_eq!(report(&s).available.reason, Reason::CertificateExpired);
        assert!(!report(&s).spec_warnings.unwrap().message.contains("does not verify"));
    }
}

#[test]
fn after_all_secrets_are_lost_a_new_ca_waits_only_while_there_is_a_quorum() {
    let mut s = secured(by("n", "n"));
    s.cluster.tls.peer.as_mut().unwrap().copies.values_mut().for_each(|copy| *copy = None);
    settle(&mut s);
    assert_eq!(decide(&s), ClusterDecision::Act(ClusterAction::PutPdb { min_available: 3, blocks: false }));
    let mut edited = s.clone();
    steps::edit(&mut edited, |b| b.pod = "new".into());
    assert_eq!(steps::settle(&mut edited), 0, "a restarted member could not start");
    steps::raise(&mut edited, "NOSPACE");
    edited.cluster.has_quota = true;
    steps::edit(&mut edited, |b| b.quota *= 2);
    assert_eq!(steps::settle(&mut edited), 0, "not with a larger quota either");
    edited.members[1].member.permit = etcd_operator_core::spec::Permit::from_text("RestartRequested/0/pod1");
    assert_eq!(member_in(&edited, 1).restart, etcd_operator_core::situation::RestartMethod::Later);

    let lose_sandbox = |s: &mut ClusterSituation, n: usize| {
        steps::stop(s, n, Some(PodFailure::CrashLooping("the node has rebooted".into())));
        let pod = steps::pod_of(&mut s.members[n]);
        (pod.ip, pod.node) = (None, Some("node".into()));
    };
    lose_sandbox(&mut s, 1);
    steps::stop(&mut s, 2, None);
    steps::pass(&mut s, 60);
    assert_eq!(s.cluster.recorded.tls_repair, None, "a container that restarts keeps its files");

    lose_sandbox(&mut s, 2);
    steps::pass(&mut s, 60);
    let mut refused = s.clone();
    refused.members[0].probe = Probe::Unknown { since: Time(s.now.0 - 5_000) };
    refused.cluster.recorded.tls_repair = None;
    refused.members.iter_mut().for_each(|m| m.no_progress_since = Some(s.now));
    let available = report(&refused).available;
    assert_eq!((available.status, available.reason), (ConditionStatus::False, Reason::QuorumLost));
    let mut unwritten = s.clone();
    unwritten.members[2].pod = Presence::Present(pod(2));
    steps::record(&mut unwritten);
    assert!(restarting(&unwritten).is_empty(), "the next Pod could not mount the copy");
    settle(&mut s);
    assert!(s.cluster.tls.peer.as_ref().unwrap().copies["a"].is_some());
    assert_eq!(restarting(&s), ["m0"]);
}
