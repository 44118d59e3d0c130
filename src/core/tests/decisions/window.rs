//! What waits for the maintenance window.

use std::time::Duration;

use etcd_operator_core::{
    action::{ClusterDecision, Wait},
    cluster::decide,
    memory::idle::is_idle,
    reason::Reason,
    situation::ClusterSituation,
    spec::Blueprint,
    status::report,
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
        assert_eq!((step(&mut s), is_lifted(&s), is_idle(&s)), (None, false, true), "{pending}");
        pass(&mut s, DAY - 1);
        let progressing = report(&s).progressing;
        assert_eq!((progressing.reason, is_idle(&s)), (Reason::OutsideMaintenanceWindow, false));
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
    back_off(&mut s, 10);
    assert_eq!(settle(&mut s), 1, "only the member that is down");

    s.cluster.replicas = 5;
    assert_eq!((settle(&mut s), s.members.len()), (0, 5));

    s.cluster.restart = Some("now".into());
    assert!(is_lifted(&s));

    let mut s = pending;
    fill(&mut s, 2_000);
    assert!(!is_lifted(&s));
    s.cluster.has_quota = true;
    edit(&mut s, |b| b.quota *= 2);
    assert!(is_lifted(&s));
}

#[test]
fn a_lower_quota_waits_for_probes_that_began_after_the_window_opened() {
    let s = edited(|b| b.quota /= 2);
    let (mut memory, objects) = (remembered(&s), observed(&s));
    memory.set_window(s.window.clone());
    memory.situation(&objects, NOW);
    let before = memory.signals();
    assert!(s.members.iter().all(|m| memory.probed_after(&m.member.uid, before)));
    memory.set_window(MaintenanceWindow::Open);
    for m in &s.members {
        memory.probed_after(&m.member.uid, before);
        assert_eq!(
            decide(&memory.situation(&objects, NOW).unwrap()),
            ClusterDecision::Wait(Wait::InProgress)
        );
        assert!(memory.probed_after(&m.member.uid, memory.signals()));
    }
    assert!(!memory.situation(&objects, NOW).unwrap().sizes_outdated);
}
