//! Which member is updated next, and what it waits for.

use super::*;

#[test]
fn no_voter_restarts_for_an_edit_that_a_stalled_joiner_has_crashed_with() {
    let updated = |crashed| {
        let mut s = with_joiner();
        (s.members[3].no_progress_since, s.members[3].starts.crashed) = (Some(Time(0)), crashed);
        next(&s)
    };
    assert_eq!([None, Some(NOW)].map(updated), [Some(1), None]);
}

#[test]
fn a_working_voter_restarts_in_a_retry_only_with_evidence_or_on_request() {
    let updated = |awaits, request: Option<&str>| {
        let mut s = with_joiner();
        s.members[3].no_progress_since = Some(Time(0));
        begin_retry(&mut s, 0);
        (retry_of(&mut s).awaits, s.cluster.restart) = (awaits, request.map(Into::into));
        s.members[3].member.restart.clone_from(&s.cluster.restart);
        next(&s)
    };
    assert_eq!(updated(Some(Awaits::Request), None), None);
    assert_eq!(updated(Some(Awaits::Nothing), None), Some(1));
    assert_eq!(updated(Some(Awaits::Request), Some("now")), Some(1));
    assert_eq!(updated(None, None), Some(1), "the member that got the request has left");
}

#[test]
fn a_retry_after_a_crash_goes_on_once_every_voter_has_served_for_ten_minutes() {
    let updated = |seconds| {
        let mut s = tried(bad, None);
        serve(&mut s, 1);
        begin_retry(&mut s, 0);
        retry_of(&mut s).crashed = true;
        s.members[2].serving_since = Some(NOW);
        s.now = NOW + Duration::from_secs(seconds);
        next(&s)
    };
    assert_eq!([599, 600].map(updated), [None, Some(2)]);
}

/// A cure is being rolled out under NOSPACE. The new Pod of `m1` has no node.
fn full_with_blocked_pod(was_down: bool) -> ClusterSituation {
    let mut s = healthy(3);
    edit(&mut s, |b| b.pod = "cure".into());
    s.members[1].member.blueprint = target(&s);
    permit_restart(&mut s, 1, was_down);
    stop(&mut s, 1, Some(no_node("Insufficient cpu")));
    let pod = pod_of(&mut s.members[1]);
    (pod.uid, pod.made_from) = ("new".into(), 2);
    fill(&mut s, 2_048);
    raise(&mut s, "NOSPACE");
    s
}

#[test]
fn under_nospace_no_update_waits_for_the_blocked_pod_of_a_member_that_was_down() {
    assert_eq!([false, true].map(|was_down| next(&full_with_blocked_pod(was_down))), [None, Some(2)]);
}

#[test]
fn under_nospace_no_restart_waits_for_the_blocked_pod_of_a_member_that_was_down() {
    let waits = |was_down| {
        let mut s = full_with_blocked_pod(was_down);
        permit_restart(&mut s, 2, false);
        member_in(&s, 2).restart == RestartMethod::Later
    };
    assert_eq!([false, true].map(waits), [true, false]);
}

#[test]
fn under_nospace_the_only_voter_does_not_restart_for_a_retry_that_an_outage_has_begun() {
    let is_withdrawn = |awaits| {
        let mut s = healthy(1);
        edit(&mut s, bad);
        begin_retry(&mut s, 0);
        retry_of(&mut s).awaits = Some(awaits);
        s.members[0].member.blueprint = target(&s);
        permit_restart(&mut s, 0, true);
        raise(&mut s, "NOSPACE");
        member_in(&s, 0).restart == RestartMethod::Withdraw
    };
    assert_eq!([Awaits::Nothing, Awaits::TrialPod].map(is_withdrawn), [false, true]);
}

#[test]
fn in_an_outage_a_restarted_member_that_has_served_since_keeps_its_pod() {
    let updated = |served| {
        let mut s = tried(bad, None);
        stop(&mut s, 0, None);
        let pod_uid = pod_of(&mut s.members[1]).uid.clone();
        s.members[1].last_up = Some(LastUp { pod_uid, restarts: 0, served });
        edit(&mut s, |b| b.pod = "cure".into());
        next(&s)
    };
    assert_eq!([false, true].map(updated), [Some(1), None]);
}

#[test]
fn a_member_that_has_kept_its_pod_gets_no_new_permit_unless_that_pod_crashes() {
    let gets_permit = |trouble| {
        let mut s = tried(bad, Some(trouble));
        permit_restart(&mut s, 1, true);
        refuse_next_pod(&mut s, 1, NOW);
        edit(&mut s, |b| b.pod = "cure".into());
        assert_eq!(next(&s), Some(1));
        matches!(decide(&s), ClusterDecision::Act(ClusterAction::UpdateMember { permit: Some(_), .. }))
    };
    assert_eq!([no_image(), PodFailure::OutOfMemory].map(gets_permit), [false, true]);
}

#[test]
fn in_a_retry_of_labels_a_member_is_updated_only_once() {
    let mut s = labelled();
    begin_retry(&mut s, 0);
    assert_eq!(next(&s), Some(1));
    permit_restart(&mut s, 1, false);
    assert_eq!(next(&s), None);
}

#[test]
fn a_member_that_went_back_to_the_old_labels_keeps_them_until_it_serves() {
    let mut s = labelled();
    begin_retry(&mut s, 0);
    s.members[1].member.blueprint.metadata.clear();
    assert_eq!(next_part(&s), Some(Part::Metadata));
    stop(&mut s, 1, None);
    assert_ne!(next_part(&s), Some(Part::Metadata));
}

/// An edit is retried in an outage. `m1` has been down for longer than `m2`.
fn two_down() -> ClusterSituation {
    let mut s = healthy(3);
    edit(&mut s, bad);
    begin_retry(&mut s, 0);
    (1..3).for_each(|n| crash_loop(&mut s, n));
    s.members[1].no_progress_since = Some(Time(0));
    s
}

#[test]
fn in_a_retry_the_member_that_has_had_its_revision_for_longest_is_next() {
    let mut s = two_down();
    permit_restart(&mut s, 1, true);
    refuse_next_pod(&mut s, 1, Time(0));
    assert_eq!(next(&s), Some(1));
    s.members[1].starts.revised = Some(NOW);
    assert_eq!(next(&s), Some(2));
}

#[test]
fn a_refused_member_gets_its_turn_once_another_has_failed_by_admission() {
    let mut s = two_down();
    for m in &mut s.members[1..] {
        (m.pod, m.refused) = (Presence::Absent, Some("denied".into()));
    }
    s.members[1].starts.revised = Some(NOW);
    assert_eq!(next(&s), Some(2));
}

#[test]
fn without_a_quorum_a_joiner_gets_the_target_of_a_retry_once_etcd_has_started_with_it() {
    let updated = |third| {
        let mut s = leaderless_beside(third);
        begin_retry(&mut s, 0);
        stop(&mut s, 2, Some(no_image()));
        next(&s)
    };
    assert_eq!([voter(2), joined(2)].map(updated), [None, Some(2)]);
}

#[test]
fn the_log_counts_as_padded_if_one_member_has_the_count_and_another_has_the_minor() {
    let mut s = healthy(3);
    edit(&mut s, |b| (b.version, b.snapshot_count) = (Some(EtcdVersion::new(3, 7, 3)), Some(700)));
    s.padding = 1;
    stop(&mut s, 2, Some(no_image()));
    s.members[2].member.blueprint.version = target(&s).version;
    assert_eq!(next(&s), None);
    s.members[1].member.blueprint.snapshot_count = Some(700);
    assert_eq!(next(&s), Some(2));
}
