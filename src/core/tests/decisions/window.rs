//! What waits for the maintenance window.

use std::time::Duration;

use etcd_operator_core::{
    action::{ClusterDecision, Wait},
    memory::idle::is_idle,
    reason::Reason,
    situation::ClusterSituation,
    spec::Blueprint,
    topics::window::is_lifted,
    version::EtcdVersion,
    view::PodFailure,
    window::MaintenanceWindow,
};

use crate::{fixtures::*, steps::*};

const DAY: u64 = 86_400;

fn edited(change: fn(&mut Blueprint)) -> ClusterSituation {
    let window = MaintenanceWindow::Closed { opens: NOW + Duration::from_secs(DAY), text: "noon".into() };
    let mut s = ClusterSituation { window, ..healthy(3) };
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
    let pending = edited(|b| b.pod = "more memory".into());
    let mut s = pending.clone();
    stop(&mut s, 2, Some(PodFailure::OutOfMemory));
    assert_eq!(settle(&mut s), 0, "one crash may be an accident");
    crash_loop(&mut s, 2);
    assert_eq!(settle(&mut s), 1, "only the member that is down");

    s.cluster.replicas = 5;
    assert_eq!((settle(&mut s), s.members.len()), (0, 5));

    s.cluster.restart = Some("now".into());
    assert!(is_lifted(&s));

    let mut s = pending;
    fill(&mut s, 2_000);
    s.compaction = etcd_operator_core::history::Compaction::FullOfKeys;
    assert!(!is_lifted(&s));
    s.cluster.has_quota = true;
    edit(&mut s, |b| b.quota *= 2);
    assert!(is_lifted(&s));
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
fn nospace_lifts_the_window_for_any_edit_and_a_broken_link_does_not() {
    let mut s = edited(|b| b.pod = "compaction".into());
    crate::links::read(&mut s, &[(1, 2), (2, 1)], NOW);
    pass(&mut s, 600);
    assert!(!s.cluster.recorded.broken_links.is_empty() && !is_lifted(&s) && settle(&mut s) == 0);
    raise(&mut s, "NOSPACE");
    assert!(is_lifted(&s));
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
