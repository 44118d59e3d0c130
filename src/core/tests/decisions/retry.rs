//! When a paused rollout goes on.

use etcd_operator_core::{nodes::NodesView, situation::*, version::EtcdVersion, view::*};

use crate::{
    fixtures::*,
    rollback::{bad, failed, rolled_back, takes, tried},
    steps::*,
};

/// The seconds until the rollback ends.
fn lasts(s: &mut ClusterSituation, every: u64) -> Option<u64> {
    let found = (1..=3_000).find(|_| {
        pass(s, every);
        s.rollback().is_none()
    });
    found.map(|times| times * every)
}

#[test]
fn the_spec_is_tried_again_at_doubling_intervals_and_gets_more_time() {
    let mut s = rolled_back();
    for (interval, patience) in [(60, 120), (120, 240), (240, 480), (480, 900), (960, 900)] {
        assert_eq!(lasts(&mut s, 60), Some(interval));
        record(&mut s);
        assert_eq!(restart(&mut s), 1);
        stop(&mut s, 1, None);
        assert_eq!(takes(s.clone()), Some(patience));
        crash_loop(&mut s, 1);
        assert_eq!(settle(&mut s), 1);
    }
    edit(&mut s, |b| b.pod = "corrected".into());
    assert_eq!(s.cluster.recorded.last_good.unwrap().retry, None);
}

#[test]
fn no_attempt_after_a_crash_costs_a_write_and_none_follows_the_rollback_of_an_earlier_release() {
    for voters in [1, 2] {
        let mut s = healthy(voters);
        edit(&mut s, bad);
        let n = restart(&mut s);
        crash_loop(&mut s, n);
        assert_eq!((settle(&mut s), lasts(&mut s, 60)), (1, None));
        stop(&mut s, n, Some(PodFailure::Unschedulable("its node reboots".into())));
        pass(&mut s, 20);
        assert!(s.rollback().is_some());
        crash_loop(&mut s, n);
        assert_eq!(lasts(&mut s, 1), Some(1), "no write is taken anyway");
    }
    let mut one_away = rolled_back();
    stop(&mut one_away, 2, None);
    pod_of(&mut one_away.members[2]).deleting = true;
    let mut earlier = rolled_back();
    earlier.cluster.recorded.last_good.as_mut().unwrap().retry = None;
    assert_eq!([lasts(&mut one_away, 60), lasts(&mut earlier, 60)], [None; 2]);
}

/// The only member has gone back, because its Pod had no node.
fn only_member_had_no_node(nodes: NodesView) -> ClusterSituation {
    let mut s = ClusterSituation { nodes, ..healthy(1) };
    edit(&mut s, bad);
    restart(&mut s);
    stop(&mut s, 0, Some(PodFailure::Unschedulable("no node".into())));
    assert_eq!(takes(s.clone()), Some(45));
    pass(&mut s, 45);
    assert_eq!(settle(&mut s), 1);
    s
}

#[test]
fn the_only_member_tries_again_when_a_node_matches_or_else_after_ten_minutes() {
    let mut unknown = only_member_had_no_node(NodesView::default());
    assert_has(&report(&unknown).progressing.message, &["tries again later, which stops writes"]);
    assert_eq!(lasts(&mut unknown, 60), Some(600));
    let mut s = only_member_had_no_node(NodesView { none_for_target: true, ..NodesView::default() });
    assert_has(&report(&s).progressing.message, &["tries again when a node matches"]);
    assert_eq!(lasts(&mut s.clone(), 60), None);
    pass(&mut s, 10);
    s.nodes.none_for_target = false;
    assert_eq!(lasts(&mut s, 1), Some(1));
}

#[test]
fn the_only_member_that_serves_again_awaits_the_backoff_that_an_outage_has_cut_short() {
    let mut s = only_member_had_no_node(NodesView::default());
    stop(&mut s, 0, Some(PodFailure::Unschedulable("no node".into())));
    pass(&mut s, 45);
    serve(&mut s, 0);
    assert_eq!((s.rollback(), next(&s)), (None, None));
    pass(&mut s, 600);
    assert_eq!(next(&s), Some(0));
}

#[test]
fn a_pause_that_15dba874_has_recorded_never_stops_the_only_member() {
    let mut s = only_member_had_no_node(NodesView::default());
    s.cluster.recorded.last_good.as_mut().unwrap().retry.as_mut().unwrap().crashed = None;
    assert_eq!((lasts(&mut s, 600), next(&s)), (None, None));
}

#[test]
fn a_member_that_is_healthy_after_all_ends_the_rollback() {
    let mut s = healthy(1);
    edit(&mut s, bad);
    restart(&mut s);
    crash_loop(&mut s, 0);
    record(&mut s);
    serve(&mut s, 0);
    assert_eq!((settle(&mut s), target(&s).pod.as_str()), (0, "bad"));
}

#[test]
fn another_revision_or_a_requested_restart_tries_again() {
    let again: [fn(&mut ClusterSituation); 2] = [
        |s| edit(s, |b| b.version = Some(EtcdVersion::new(3, 6, 17))),
        |s| s.cluster.restart = Some("noon".into()),
    ];
    for change in again {
        let mut s = rolled_back();
        change(&mut s);
        assert_eq!((settle(&mut s), target(&s).pod.as_str()), (3, "bad"));
        assert_eq!(s.cluster.recorded.last_good, None);
    }
}

#[test]
fn a_member_that_fails_with_both_specs_alternates() {
    let mut s = failed(bad);
    record(&mut s);
    assert_eq!(restart(&mut s), 1);
    assert_eq!(lasts(&mut s, 1), Some(60));
    record(&mut s);
    assert_eq!((restart(&mut s), target(&s).pod.as_str()), (1, "bad"));
}

#[test]
fn a_spec_is_tried_again_at_once_if_members_fail_without_it_in_an_outage() {
    let stands = |down: &[usize], trouble: Option<PodFailure>| {
        let mut s = rolled_back();
        for n in down {
            stop(&mut s, *n, trouble.clone());
            s.members[*n].crash_loop_at = Some(s.now);
        }
        pass(&mut s, 30);
        s.rollback().is_some()
    };
    let killed = || Some(PodFailure::OutOfMemory);
    assert!(!stands(&[0, 2], killed()) && !stands(&[0, 1, 2], killed()));
    assert!(stands(&[0], killed()), "there is a quorum");
    assert!(stands(&[0, 2], None), "their nodes may be rebooting");
    assert!(!stands(&[0, 2], Some(PodFailure::Unschedulable("no node".into()))));
    assert!(stands(&[0, 2], Some(PodFailure::CrashLooping("walpb: crc mismatch".into()))));
}

#[test]
fn a_pause_of_an_earlier_release_restarts_no_member_and_ends_with_any_edit() {
    let mut s = tried(bad, None);
    serve(&mut s, 1);
    assert_eq!(restart(&mut s), 2);
    crash_loop(&mut s, 2);
    settle(&mut s);
    // It recorded the last good settings as the target, and no digest.
    s.cluster.recorded.target.as_mut().unwrap().blueprint = blueprint();
    s.cluster.recorded.last_good.as_mut().unwrap().rollback.as_mut().unwrap().revision = None;
    assert_eq!((next(&s), settle(&mut s), s.rollback().is_some()), (None, 0, true));
    edit(&mut s, |_| {});
    assert_eq!(settle(&mut s), 2);
}

#[test]
fn a_crash_during_a_pause_counts_against_the_next_retry() {
    let mut s = tried(bad, None);
    serve(&mut s, 1);
    assert_eq!(restart(&mut s), 2);
    stop(&mut s, 2, Some(PodFailure::ImageNotFound("not found".into())));
    pass(&mut s, 60);
    let crashed =
        |s: &ClusterSituation| s.cluster.recorded.last_good.as_ref().unwrap().retry.unwrap().crashed;
    assert_eq!(crashed(&s), Some(false));
    stop(&mut s, 1, Some(PodFailure::CrashLooping("etcd exited with code 255".into())));
    record(&mut s);
    assert_eq!(crashed(&s), Some(false), "its node may have rebooted");
    stop(&mut s, 1, Some(PodFailure::OutOfMemory));
    record(&mut s);
    assert_eq!(crashed(&s), Some(true));
}

#[test]
fn a_pod_that_predates_its_spec_restarts_in_a_pause_only_for_a_quota_or_certificates() {
    let restarts = |change: fn(&mut PodView)| {
        let mut s = rolled_back();
        let pod = pod_of(&mut s.members[2]);
        pod.outdated = true;
        change(pod);
        next(&s)
    };
    assert_eq!(restarts(|_| {}), None);
    assert_eq!(restarts(|pod| pod.lacks_certificates = true), Some(2));
    assert_eq!(restarts(|pod| pod.quota = Some(GIB)), Some(2));
}
