//! What waits for the maintenance window.

use std::time::Duration;

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, Part, Wait},
    certificates::{ClientCertificate, CrlView, Port, Signed},
    memory::idle::is_idle,
    reason::Reason,
    situation::ClusterSituation,
    spec::Blueprint,
    topics::window::is_lifted,
    version::EtcdVersion,
    view::PodFailure,
    window::MaintenanceWindow,
};

use crate::{
    fixtures::*,
    steps::*,
    tls_rotation::{World, by, renewed},
};

const DAY: u64 = 86_400;

fn closed() -> MaintenanceWindow {
    MaintenanceWindow::Closed { opens: NOW + Duration::from_secs(DAY), text: "noon".into() }
}

fn upgrade_and_resize(b: &mut Blueprint) {
    (b.pod, b.version) = ("new".into(), Some(EtcdVersion::new(3, 7, 3)));
}

fn have_no_edit(s: &ClusterSituation) -> bool {
    let had = blueprint();
    s.members.iter().all(|m| (&m.member.blueprint.pod, m.member.blueprint.version) == (&had.pod, had.version))
}

fn edited(change: fn(&mut Blueprint)) -> ClusterSituation {
    let mut s = ClusterSituation { window: closed(), ..healthy(3) };
    edit(&mut s, change);
    s
}

#[test]
fn settings_versions_and_volumes_wait_without_polling_or_a_deadline() {
    for (mut s, pending) in [
        (edited(|b| b.pod = "new".into()), "a restart of m1"),
        (edited(|b| b.version = Some(EtcdVersion::new(3, 6, 40))), "etcd 3.6.40"),
        (edited(|b| b.class = Some("ssd".into())), "a new volume for m1"),
    ] {
        assert_eq!((step(&mut s), is_lifted(&s), is_idle(&s, &report(&s))), (None, false, true), "{pending}");
        pass(&mut s, DAY - 1);
        let progressing = report(&s).progressing;
        assert_eq!((progressing.reason, is_idle(&s, &report(&s))), (Reason::OutsideMaintenanceWindow, false));
        assert_has(&progressing.message, &["opens at noon", pending]);
        pass(&mut s, 1);
        assert!(step(&mut s).is_some());
    }
}

#[test]
fn cures_scaling_and_requested_restarts_do_not_wait() {
    let mut s = edited(|b| b.pod = "more memory".into());
    stop(&mut s, 2, Some(PodFailure::OutOfMemory));
    assert_eq!(settle(&mut s), 0, "one crash may be an accident");
    crash_loop(&mut s, 2);
    assert_eq!(settle(&mut s), 1, "only the member that is down");

    s.cluster.replicas = 5;
    assert_eq!((settle(&mut s), s.members.len()), (0, 5));

    s.cluster.restart = Some("now".into());
    assert!(is_lifted(&s));
}

#[test]
fn a_larger_quota_for_a_full_database_takes_no_edit_along() {
    let mut s = edited(upgrade_and_resize);
    s.cluster.has_quota = true;
    edit(&mut s, |b| b.quota *= 2);
    assert_eq!(settle(&mut s), 0, "the database has room");
    fill(&mut s, 2_000);
    s.compaction = etcd_operator_core::history::Compaction::FullOfKeys;
    assert!(!is_lifted(&s));
    assert_eq!((settle(&mut s), have_no_edit(&s)), (3, true));
}

#[test]
fn a_new_ca_takes_no_edit_along() {
    for port in Port::ALL {
        let [mut waits, mut unedited] = [(); 2].map(|()| World::running(port, by("o", "o")));
        waits.s.window = closed();
        edit(&mut waits.s, upgrade_and_resize);
        for world in [&mut waits, &mut unedited] {
            world.take(renewed(by("n", "n")));
            world.settle();
        }
        assert!(waits.restarts >= 3 && have_no_edit(&waits.s), "{port:?}");
        assert_eq!((waits.restarts, waits.trusted()), (unedited.restarts, unedited.trusted()));
    }
}

/// Three members with mTLS outside their window.
fn with_mtls() -> ClusterSituation {
    ClusterSituation { window: closed(), ..World::running(Port::Client, by("o", "o")).s }
}

fn remove_client(s: &mut ClusterSituation) {
    let until = NOW + Duration::from_secs(DAY);
    let revoked = ClientCertificate { client: "app".into(), serial: "1".into(), until, revoked: Some(NOW) };
    let crl = CrlView { stored: Signed::Present(vec![revoked]), is_intact: true, ..CrlView::default() };
    s.cluster.tls.crl = Some(crl.into());
    record(s);
}

/// Carries out the restarts for a removed client. No member may get another spec at any step of its restart.
fn restart_for_client(s: &mut ClusterSituation) -> usize {
    let mut restarts = 0;
    while let Some(n) = next(s) {
        assert!(!is_lifted(s));
        let ClusterDecision::Act(ClusterAction::UpdateMember { part: Part::Restart, permit, .. }) = decide(s)
        else {
            panic!("{:?}", decide(s))
        };
        s.members[n].member.permit = permit;
        assert_eq!(next(s), None, "before its eviction");
        let pod = pod_of(&mut s.members[n]);
        (pod.uid, pod.last_revocation) = (format!("restarted{n}").into(), Some(NOW));
        stop(s, n, no_node());
        assert_eq!(next(s), None, "while it is down");
        serve(s, n);
        record(s);
        restarts += 1;
    }
    restarts
}

#[test]
fn a_removed_client_takes_no_edit_along() {
    let mut s = with_mtls();
    edit(&mut s, upgrade_and_resize);
    remove_client(&mut s);
    assert_eq!(
        (restart_for_client(&mut s), report(&s).progressing.reason),
        (3, Reason::OutsideMaintenanceWindow)
    );
}

#[test]
fn a_removed_client_neither_ends_a_rollback_nor_takes_a_healthy_member_back() {
    let mut s = ClusterSituation { window: MaintenanceWindow::Open, ..with_mtls() };
    edit(&mut s, |b| b.pod = "new".into());
    assert_eq!(step(&mut s), Some("RollMember"));
    let failed = restart(&mut s);
    crash_loop(&mut s, failed);
    s.window = closed();
    assert_eq!(settle(&mut s), 1);
    pass(&mut s, 3_600);
    remove_client(&mut s);
    assert_eq!((restart_for_client(&mut s), s.rollback().is_some()), (3, true));
}

#[test]
fn with_on_delete_a_removed_client_restarts_no_member_whatever_the_window() {
    let mut s = with_mtls();
    s.cluster.is_rolling_update = false;
    remove_client(&mut s);
    assert_eq!(next(&s), None);
    edit(&mut s, |b| b.pod = "new".into());
    assert!(matches!(decide(&s), ClusterDecision::Act(ClusterAction::UpdateMember { permit: None, .. })));
}

#[test]
fn the_successor_of_a_member_in_memory_gets_no_waiting_edit() {
    let mut s = ClusterSituation { window: closed(), ..healthy(3) };
    s.members.iter_mut().for_each(|m| m.member.memory = true);
    edit(&mut s, |b| b.pod = "new".into());
    assert_eq!(target(&s), blueprint());
    assert_has(&report(&s).progressing.message, &["opens at noon", "the new Pod settings"]);
    pass(&mut s, DAY);
    assert_eq!(target(&s).pod, "new");
}

#[test]
fn members_in_memory_get_no_larger_tmpfs_without_the_memory_limit_of_the_same_edit() {
    let mut s = ClusterSituation { window: closed(), ..healthy(3) };
    s.members.iter_mut().for_each(|m| m.member.memory = true);
    edit(&mut s, |b| (b.pod, b.size) = ("more memory".into(), Some(1 << 40)));
    assert_eq!((target(&s).pod.as_str(), target(&s).size), ("more memory", Some(1 << 40)));
}

fn no_node() -> Option<PodFailure> {
    Some(PodFailure::Unschedulable("no node".into()))
}

#[test]
fn a_waiting_edit_reaches_no_member_whose_node_reboots() {
    let rebooted = || Some(PodFailure::CrashLooping("exit 255".into()));
    for down in [&[1][..], &[1, 2], &[0, 1, 2]] {
        for (trouble, seconds) in [(no_node(), 899), (None, 899), (rebooted(), 59)] {
            let seconds = if down.len() > 1 { 20 } else { seconds };
            let mut s = edited(|b| b.pod = "fits no node".into());
            settle(&mut s);
            down.iter().for_each(|n| stop(&mut s, *n, trouble.clone()));
            pass(&mut s, seconds);
            assert!(!is_lifted(&s) && settle(&mut s) == 0, "{down:?} {trouble:?}");
        }
    }
}

#[test]
fn an_edit_does_not_wait_for_the_window_once_the_quorum_has_failed_without_it() {
    let mut s = edited(|b| b.pod = "another node pool".into());
    (0..3).for_each(|n| stop(&mut s, n, no_node()));
    pass(&mut s, 23);
    assert_eq!(settle(&mut s), 2, "the third member may yet come back");
    pass(&mut s, 37);
    assert_eq!(settle(&mut s), 1);
}

#[test]
fn neither_nospace_nor_a_broken_link_lets_an_edit_through() {
    let mut s = edited(|b| b.pod = "compaction".into());
    crate::links::read(&mut s, &[(1, 2), (2, 1)], NOW);
    pass(&mut s, 600);
    assert!(!s.cluster.recorded.broken_links.is_empty() && !is_lifted(&s) && settle(&mut s) == 0);
    raise(&mut s, "NOSPACE");
    assert!(!is_lifted(&s) && next(&s).is_none());
}

#[test]
fn a_lower_quota_waits_for_probes_that_began_after_the_window_opened() {
    let s = edited(|b| b.quota /= 2);
    let (mut memory, objects) = (remembered(&s), observed(&s));
    memory.set_window(s.window.clone());
    memory.situation(&objects, NOW);
    let before = memory.signals();
    let probed_after = |memory: &mut etcd_operator_core::memory::ClusterMemory, member, signals| {
        let mut own = memory.member_memory(member);
        own.probed_after(signals);
        memory.on_member_report(member, own)
    };
    assert!(s.members.iter().all(|m| probed_after(&mut memory, &m.member.uid, before)));
    memory.set_window(MaintenanceWindow::Open);
    for m in &s.members {
        probed_after(&mut memory, &m.member.uid, before);
        assert_eq!(
            decide(&memory.situation(&objects, NOW).unwrap()),
            ClusterDecision::Wait(Wait::InProgress)
        );
        let signals = memory.signals();
        assert!(probed_after(&mut memory, &m.member.uid, signals));
    }
    assert!(!memory.situation(&objects, NOW).unwrap().sizes_outdated);
}
