//! An edit that can end an outage gets through, whatever else is wrong. One that makes the outage worse is taken back.

use etcd_operator_core::{
    action::{MemberAction, MemberDecision},
    disk::MIB,
    member::decide as decide_member,
    memory::ClusterMemory,
    situation::*,
    spec::Blueprint,
    view::*,
};

use crate::{fixtures::*, steps::*};

fn crash(message: &str) -> Option<PodFailure> {
    Some(PodFailure::CrashLooping(message.into()))
}

fn refuse(s: &mut ClusterSituation, n: usize) {
    let m = &mut s.members[n];
    (m.pod, m.probe, m.refused) = (Presence::Absent, unknown(), Some("forbidden".into()));
}

fn more_memory(b: &mut Blueprint) {
    b.pod = "more memory".into();
}

#[test]
fn a_larger_quota_does_not_wait_for_a_member_that_could_not_start_before() {
    let of_its_node =
        [PodFailure::ImagePull("timeout".into()), PodFailure::CannotStart("no space left".into())];
    for trouble in of_its_node.map(Some).into_iter().chain([crash("read-only file system")]) {
        for also in [(|_| {}) as fn(&mut Blueprint), more_memory] {
            let mut s = healthy(3);
            stop(&mut s, 2, trouble.clone());
            pass(&mut s, 60);
            raise(&mut s, "NOSPACE");
            also(&mut s.cluster.blueprint);
            edit(&mut s, |b| b.quota = 3 * GIB);
            assert_eq!(restart(&mut s), 2);
            pass(&mut s, 60);
            assert_eq!((next(&s), s.rollback()), (Some(1), None), "{trouble:?}");
        }
    }
}

#[test]
fn a_larger_quota_stops_at_a_member_that_its_restart_has_left_unable_to_start() {
    let mut s = healthy(3);
    raise(&mut s, "NOSPACE");
    edit(&mut s, |b| b.quota = 3 * GIB);
    assert_eq!(restart(&mut s), 1);
    stop(&mut s, 1, Some(PodFailure::ImagePull("timeout".into())));
    pass(&mut s, 600);
    assert_eq!(next(&s), None);
    stop(&mut s, 1, crash("open db: read-only file system"));
    assert_eq!(next(&s), Some(2), "that fault is its own");
    refuse(&mut s, 1);
    assert_eq!(next(&s), None);
}

#[test]
fn a_larger_quota_waits_if_no_kubelet_would_start_the_next_pod() {
    // A refusal holds nothing back here: the next member's own dry run decides.
    for is_refused in [false, true] {
        let mut s = healthy(3);
        stop(&mut s, 2, Some(PodFailure::Misconfigured("secret \"x\" not found".into())));
        raise(&mut s, "NOSPACE");
        edit(&mut s, |b| b.quota = 3 * GIB);
        assert_eq!(restart(&mut s), 2);
        if is_refused {
            refuse(&mut s, 2);
        }
        pass(&mut s, 60);
        assert_eq!(next(&s), is_refused.then_some(1));
    }
}

#[test]
fn a_size_that_only_one_pvc_got_can_be_lowered_on_full_disks() {
    let mut s = healthy(3);
    (0..3).for_each(|n| stop(&mut s, n, crash("no space left")));
    edit(&mut s, |b| b.size = Some(5 * SIZE));
    let wants = target(&s);
    s.members.iter_mut().for_each(|m| m.member.blueprint = wants.clone());
    create_with(&mut s.members[0], &wants);
    edit(&mut s, |b| b.size = Some(2 * SIZE));
    assert_eq!(target(&s).size, Some(2 * SIZE));
}

#[test]
fn volumes_grow_one_at_a_time_while_the_operator_reaches_no_member() {
    let mut s = healthy(3);
    edit(&mut s, |b| b.size = Some(2 * SIZE));
    s.members[0].member.blueprint.size = Some(2 * SIZE);
    for probe in [unknown(), silent()] {
        s.members.iter_mut().for_each(|m| m.probe = probe.clone());
        assert_eq!(next(&s), None);
    }
}

#[test]
fn any_edit_under_nospace_goes_without_an_absent_member() {
    let mut s = healthy(3);
    stop(&mut s, 2, Some(PodFailure::Unschedulable("no node".into())));
    raise(&mut s, "NOSPACE");
    fill(&mut s, 2_048);
    edit(&mut s, |b| b.pod = "compaction".into());
    assert_eq!(restart(&mut s), 2);
    pass(&mut s, 3_600);
    assert_eq!(s.rollback(), None);
    assert_eq!(restart(&mut s), 1);
    let mut paused = s.clone();
    stop(&mut paused, 1, None);
    record(&mut paused);
    assert_eq!(
        paused.rollback(),
        None,
        "the restart pauses the quorum, which is no news about the absent member"
    );
    serve(&mut s, 1);
    s.members[1].serving_since = Some(s.now);
    assert_eq!(next(&s), None);
    pass(&mut s, 10);
    assert_eq!(next(&s), Some(0));
}

#[test]
fn larger_volumes_raise_a_derived_quota_although_that_of_an_absent_member_cannot_grow() {
    let mut s = healthy(3);
    stop(&mut s, 0, Some(PodFailure::Unschedulable("no node".into())));
    fill(&mut s, 2_048);
    raise(&mut s, "NOSPACE");
    s.cluster.recorded.derived.quota = Some(204 * MIB);
    edit(&mut s, |b| b.size = Some(2 * SIZE));
    s.cluster.recorded.derived.quota = Some(204 * MIB);
    s.members.iter_mut().for_each(|m| pvc_of(m).capacity = Some(GIB));
    for n in 0..3 {
        assert_eq!(next(&s), Some(n));
        s.members[n].member.blueprint.size = Some(2 * SIZE);
        pvc_of(&mut s.members[n]).requested = Some(2 * SIZE);
    }
    record(&mut s);
    assert_eq!(s.cluster.recorded.derived.quota, Some(204 * MIB), "no driver has acted yet");
    pvc_of(&mut s.members[1]).capacity = Some(2 * SIZE);
    pvc_of(&mut s.members[2]).resize_pending = Some(NOW);
    record(&mut s);
    assert_eq!(s.cluster.recorded.derived.quota, Some(2 * GIB));
}

#[test]
fn more_memory_reaches_a_killed_member_whose_first_restart_was_withdrawn() {
    let mut s = healthy(3);
    edit(&mut s, more_memory);
    let first = restart(&mut s);
    stop(&mut s, first, crash("open db: read-only file system"));
    let (wants, m) = (target(&s), &mut s.members[0].member);
    (m.blueprint, m.generation, m.pod_generation) = (wants, m.generation + 1, m.generation + 1);
    s.cluster.recorded.last_good = None;
    stop(&mut s, 0, Some(PodFailure::OutOfMemory));
    assert_eq!(next(&s), Some(0));
}

#[test]
fn a_limit_that_is_refused_costs_no_second_pod_and_is_tried_again_while_the_outage_lasts() {
    for voters in [1, 3] {
        let mut s = healthy(voters);
        (0..s.members.len()).for_each(|n| crash_loop(&mut s, n));
        edit(&mut s, more_memory);
        assert_eq!(restart(&mut s), 0);
        let pod = s.members[0].pod.clone();
        refuse(&mut s, 0);
        assert_eq!(next(&s), None);
        pass(&mut s, 20);
        assert_eq!((target(&s), next(&s)), (blueprint(), Some(0)));

        (s.members[0].pod, s.members[0].refused, s.members[0].probe) = (pod, None, silent());
        crash_loop(&mut s, 0);
        restart(&mut s);
        crash_loop(&mut s, 0);
        record(&mut s);
        record(&mut s);
        assert_eq!(next(&s), Some(usize::from(voters > 1)), "another member tries first");
    }
}

#[test]
fn a_limit_that_has_brought_the_quorum_back_stays_although_the_last_member_fails_with_it() {
    let mut s = healthy(3);
    (1..3).for_each(|n| stop(&mut s, n, Some(PodFailure::OutOfMemory)));
    edit(&mut s, more_memory);
    step(&mut s);
    step(&mut s);
    assert_eq!(restart(&mut s), 0);
    crash_loop(&mut s, 0);
    assert_eq!(settle(&mut s), 1);
    assert!(s.members[1..].iter().all(|m| m.member.blueprint.pod == "more memory"));
}

#[test]
fn a_refused_size_can_be_corrected_on_full_disks_and_replaces_no_member() {
    for (size, grows) in [(2 * SIZE, true), (SIZE, false)] {
        let mut s = healthy(1);
        stop(&mut s, 0, crash("no space left"));
        edit(&mut s, |b| b.size = Some(100 * SIZE));
        s.members[0].member.blueprint = target(&s);
        s.members[0].cannot_grow = Some("exceeded quota".into());
        edit(&mut s, |b| b.size = Some(size));
        assert_eq!((target(&s).size, &s.cluster.recorded.volume_replacement), (Some(size), &None));
        let member = ClusterMemory::new(NOW, None).member(&observed(&s), &"uid0".into(), NOW).unwrap();
        let asked = match decide_member(&situation(member.facts)) {
            MemberDecision::Act(MemberAction::GrowPvc { size, .. }) => Some(size),
            _ => None,
        };
        assert_eq!(asked, grows.then_some(size));
    }
}

#[test]
fn a_member_with_a_full_disk_gets_the_pod_that_its_file_system_waits_for() {
    let mut s = healthy(3);
    (0..3).for_each(|n| stop(&mut s, n, crash("no space left")));
    s.members.iter_mut().for_each(|m| pvc_of(m).resize_pending = Some(NOW));
    pass(&mut s, 120);
    for n in 0..3 {
        assert_eq!(restart(&mut s), n);
        pod_of(&mut s.members[n]).created = s.now;
    }
    assert_eq!(next(&s), None);
}

#[test]
fn a_member_that_runs_in_silence_gets_raft_entries() {
    let due_in =
        |s: &_| etcd_operator_core::topics::maintenance::raft_entry::due_in(s).map(|time| time.as_secs());
    let mut s = healthy(3);
    assert_eq!(due_in(&s), None);
    stop(&mut s, 2, None);
    for (seconds, expected) in [(0, Some(5)), (5, Some(0)), (600, Some(0))] {
        pass(&mut s, seconds);
        assert_eq!(due_in(&s), expected);
    }
}

#[test]
fn a_learner_whose_database_alone_keeps_the_alarm_up_is_replaced() {
    let is_lost = |voters, learner| {
        let mut s = cluster(4, vec![voter(0), voter(1), voter(2), joined(3)]);
        raise(&mut s, "NOSPACE");
        fill(&mut s, learner);
        let full = s.members[3].clone();
        fill(&mut s, voters);
        s.members[3] = full;
        etcd_operator_core::lost::lost(&s, &s.members[3]).is_some()
    };
    assert_eq!([is_lost(100, 2_048), is_lost(2_048, 2_048), is_lost(100, 100)], [true, false, false]);
}
