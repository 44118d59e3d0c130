//! Labels and annotations that a member may fail with.

use std::time::Duration;

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, Part},
    situation::*,
    spec::Blueprint,
    view::*,
};

use crate::{fixtures::*, steps::*};

fn bad(b: &mut Blueprint) {
    b.pod = "bad".into();
}

fn injected() -> Option<PodFailure> {
    Some(PodFailure::CannotStart("injected container agent exited with code 1. See its log".into()))
}

/// Carries out the patches of metadata that are due.
fn patch(s: &mut ClusterSituation) {
    while let ClusterDecision::Act(ClusterAction::UpdateMember { part: Part::Metadata, .. }) = decide(s) {
        let (n, wants) = (next(s).unwrap(), s.target().unwrap().metadata.clone());
        let m = &mut s.members[n].member;
        m.generation += 1;
        (m.blueprint.metadata, m.metadata_generation) = (wants, m.generation);
    }
    record(s);
}

/// A label was added a month ago, and no Pod has been replaced since.
fn labelled(voters: u64) -> ClusterSituation {
    let mut s = healthy(voters);
    edit(&mut s, |b| b.metadata = "new".into());
    patch(&mut s);
    pass(&mut s, 30 * 86_400);
    assert_eq!(decide(&s), ClusterDecision::Settled);
    s
}

fn evict(s: &mut ClusterSituation, n: usize, trouble: Option<PodFailure>) {
    stop(s, n, trouble);
    let generation = s.members[n].member.generation;
    let pod = pod_of(&mut s.members[n]);
    (pod.uid, pod.made_from) = (format!("evicted{n}").into(), generation);
}

fn await_sidecar(s: &mut ClusterSituation, n: usize) {
    let pod = pod_of(&mut s.members[n]);
    (pod.ready, pod.awaits_injected) = (false, Some(("agent".into(), s.now)));
}

fn seconds_until_rollback(mut s: ClusterSituation) -> Option<u64> {
    (0..2_000).find(|second| {
        pass(&mut s, u64::from(*second > 0));
        s.rollback().is_some()
    })
}

fn is_restart(s: &ClusterSituation) -> bool {
    matches!(decide(s), ClusterDecision::Act(ClusterAction::UpdateMember { part: Part::Pod, .. }))
}

#[test]
fn an_outage_does_not_give_untried_metadata_to_all_members() {
    let mut s = labelled(3);
    for n in 0..3 {
        stop(&mut s, n, None);
        s.members[n].probe = answers(n as u64);
    }
    let mut restarted = vec![];
    pass(&mut s, 130);
    while is_restart(&s) && restarted.len() < 5 {
        let n = restart(&mut s);
        stop(&mut s, n, injected());
        restarted.push(n);
        record(&mut s);
    }
    assert_eq!(restarted.len(), 1);
}

#[test]
fn metadata_goes_back_within_seconds_if_the_quorum_needs_the_member() {
    let mut s = labelled(3);
    evict(&mut s, 1, injected());
    stop(&mut s, 2, None);
    s.members[2].pod = Presence::Absent;
    assert_eq!(seconds_until_rollback(s), Some(23));
}

#[test]
fn metadata_is_not_blamed_for_an_absent_node_or_a_crash_and_stays_when_other_settings_go_back() {
    for trouble in [PodFailure::Unschedulable("no node".into()), PodFailure::OutOfMemory] {
        let mut s = labelled(3);
        (0..3).for_each(|n| evict(&mut s, n, Some(trouble.clone())));
        assert_eq!(seconds_until_rollback(s), None);
        let mut s = labelled(3);
        edit(&mut s, bad);
        let n = restart(&mut s);
        stop(&mut s, n, Some(trouble));
        pass(&mut s, 900);
        assert_eq!(restart(&mut s), n);
        let has = &s.members[n].member.blueprint;
        assert_eq!((has.pod.as_str(), has.metadata.as_str()), ("p", "new"));
    }
}

#[test]
fn a_pause_for_another_fault_lasts_until_a_member_has_tried_the_old_metadata() {
    let mut s = labelled(3);
    crash_loop(&mut s, 0);
    pass(&mut s, 100);
    evict(&mut s, 1, injected());
    await_sidecar(&mut s, 1);
    pass(&mut s, 30);
    for _ in 0..3 {
        record(&mut s);
        assert!(s.rollback().is_some());
    }
    assert_eq!(target(&s).metadata, "");
}

#[test]
fn a_joiner_that_fails_with_metadata_goes_back() {
    let mut s = labelled(3);
    s.cluster.replicas = 5;
    edit(&mut s, |_| ());
    s.pdb = PdbState::Present { min_available: 3, right: true };
    let mut new = MemberFacts { pod: Presence::Present(idle_pod(3)), ..newcomer(3) };
    new.member.blueprint = target(&s);
    s.members.push(new);
    stop(&mut s, 3, injected());
    pass(&mut s, 86_400);
    record(&mut s);
    assert!(s.rollback().is_some());
    assert_eq!(next(&s), Some(3));
}

#[test]
fn members_whose_sidecars_stay_unready_beside_etcd_go_back_one_at_a_time() {
    for voters in [1, 3] {
        let mut s = labelled(voters);
        for n in 0..s.members.len() {
            evict(&mut s, n, None);
            serve(&mut s, n);
            await_sidecar(&mut s, n);
        }
        pass(&mut s, 60);
        for _ in 0..voters {
            let n = restart(&mut s);
            assert_eq!((next(&s), s.members[n].member.blueprint.metadata.as_str()), (None, ""));
            serve(&mut s, n);
        }
        assert_eq!(next(&s), None);
    }
}

#[test]
fn a_pause_of_an_earlier_release_stands_and_restarts_nothing() {
    for label in ["", "new"] {
        let mut s = healthy(3);
        edit(&mut s, |b| (b.pod, b.metadata) = ("bad".into(), label.into()));
        patch(&mut s);
        step(&mut s);
        let n = restart(&mut s);
        crash_loop(&mut s, n);
        record(&mut s);
        restart(&mut s);
        serve(&mut s, n);
        // As 732be9be leaves it.
        s.cluster.recorded.target.as_mut().unwrap().blueprint.pod = "p".into();
        let good = s.cluster.recorded.last_good.as_mut().unwrap();
        good.rollback.as_mut().unwrap().revision.clear();
        good.retry.as_mut().unwrap().after = s.now + Duration::from_secs(3_600);
        for m in &mut s.members {
            (m.member.blueprint.metadata, m.member.metadata_generation) = (label.into(), 0);
        }
        for _ in 0..5 {
            assert_eq!(next(&s), None);
            pass(&mut s, 60);
            assert!(s.rollback().is_some());
        }
    }
}

#[test]
fn a_sidecar_that_is_unready_beside_etcd_stops_the_rollout() {
    let mut s = healthy(3);
    edit(&mut s, |b| (b.pod, b.metadata) = ("fine".into(), "inject".into()));
    patch(&mut s);
    let n = restart(&mut s);
    serve(&mut s, n);
    await_sidecar(&mut s, n);
    pass(&mut s, 3_600);
    assert!(s.rollback().is_some(), "{:?}", decide(&s));
}

#[test]
fn a_member_that_is_evicted_during_a_pause_keeps_its_starting_pod() {
    let mut s = labelled(3);
    edit(&mut s, bad);
    let n = restart(&mut s);
    crash_loop(&mut s, n);
    record(&mut s);
    restart(&mut s);
    serve(&mut s, n);
    patch(&mut s);
    evict(&mut s, 2, None);
    pod_of(&mut s.members[2]).started = false;
    record(&mut s);
    assert_eq!(next(&s), None, "{:?}", decide(&s));
}

#[test]
fn a_member_whose_sidecar_is_unready_restarts_when_the_annotation_is_taken_back() {
    let mut s = labelled(3);
    evict(&mut s, 1, None);
    serve(&mut s, 1);
    s.members[1].serving_since = Some(s.now);
    await_sidecar(&mut s, 1);
    edit(&mut s, |b| b.metadata = String::new());
    patch(&mut s);
    pass(&mut s, 120);
    assert_eq!(restart(&mut s), 1);
    serve(&mut s, 1);
    assert_eq!(settle(&mut s), 0);
}

#[test]
fn a_member_that_goes_back_gets_its_labels_as_soon_as_etcd_runs() {
    let mut s = labelled(3);
    edit(&mut s, bad);
    let n = restart(&mut s);
    crash_loop(&mut s, n);
    record(&mut s);
    restart(&mut s);
    // A NetworkPolicy admits only peers with the label.
    stop(&mut s, n, None);
    patch(&mut s);
    assert_eq!(s.members[n].member.blueprint.metadata, "new");
}

#[test]
fn a_retry_ends_as_soon_as_one_pod_works_with_the_label() {
    let mut s = labelled(3);
    evict(&mut s, 1, injected());
    pass(&mut s, 900);
    let mut restarted = vec![];
    for _ in 0..60 {
        patch(&mut s);
        if is_restart(&s) {
            let n = restart(&mut s);
            serve(&mut s, n);
            restarted.push(s.members[n].member.blueprint.metadata.clone());
        }
        pass(&mut s, 60);
    }
    assert_eq!(restarted, ["", "new"]);
    assert_eq!(s.cluster.recorded.last_good, None);
}

#[test]
fn taking_back_the_annotation_of_a_failed_container_ends_the_pause_of_the_whole_edit() {
    let mut s = healthy(1);
    edit(&mut s, |b| (b.pod, b.metadata) = ("fine".into(), "inject".into()));
    patch(&mut s);
    restart(&mut s);
    stop(&mut s, 0, None);
    let pod = pod_of(&mut s.members[0]);
    (pod.started, pod.running) = (false, false);
    await_sidecar(&mut s, 0);
    pass(&mut s, 60);
    assert_has(&report(&s).degraded.message, &["injected container agent is not Ready"]);
    pass(&mut s, 840);
    assert_has(&report(&s).progressing.message, &["injected container agent", "goes back"]);
    restart(&mut s);
    serve(&mut s, 0);
    edit(&mut s, |b| b.metadata = String::new());
    assert_eq!((settle(&mut s), s.members[0].member.blueprint.pod.as_str()), (1, "fine"));
}

#[test]
fn a_sidecar_that_is_unready_for_a_moment_restarts_and_pauses_nothing() {
    let mut rolling = healthy(3);
    edit(&mut rolling, |b| b.pod = "fine".into());
    step(&mut rolling);
    let updated = rolling.members.iter().position(|m| m.member.blueprint.pod == "fine").unwrap();
    for (mut s, n) in [(labelled(1), 0), (rolling, updated)] {
        await_sidecar(&mut s, n);
        pass(&mut s, 59);
        assert!(next(&s).is_none() && s.rollback().is_none());
    }
}

#[test]
fn a_member_that_has_gone_back_loses_the_new_metadata_only_if_its_sidecar_stays_unready() {
    let mut s = healthy(1);
    edit(&mut s, |b| (b.pod, b.metadata) = ("bad".into(), "new".into()));
    patch(&mut s);
    restart(&mut s);
    crash_loop(&mut s, 0);
    record(&mut s);
    restart(&mut s);
    serve(&mut s, 0);
    await_sidecar(&mut s, 0);
    patch(&mut s);
    pass(&mut s, 59);
    assert_eq!(next(&s), None);
    pass(&mut s, 3_600);
    assert_eq!((restart(&mut s), s.members[0].member.blueprint.metadata.as_str()), (0, ""));
}
