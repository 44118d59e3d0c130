//! The first member of a cluster that begins with a snapshot. The decision rests on objects alone, so an operator that was
//! killed at any step decides the same.

use etcd_operator_core::{
    action::{MemberAction, MemberDecision},
    member::decide,
    reason::Reason,
    situation::{MemberFacts, ObservedList, Owner},
    time::Time,
    view::{PodFailure, PodView, Presence, Restore},
};

use crate::fixtures::*;

fn next(restores: bool, pod: Option<PodView>, now: Time) -> MemberDecision {
    let pod = pod.map_or(Presence::Absent, Presence::Present);
    let mut seed = MemberFacts { pod, pvc: Presence::Present(pvc(0)), ..newcomer(0) };
    (seed.member.seed, seed.member.restores) = (true, restores);
    seed.member.recorded.pvc_uid = Some(pvc(0).uid);
    let mut s = situation(seed);
    s.owner = Owner::Present { cluster_id: None, halt_reason: None };
    s.list = ObservedList::Unknown { since: Time(0) };
    (s.now, s.from_snapshot, s.restore_quota) = (now, true, Some(1_000));
    decide(&s)
}

#[test]
fn a_restore_is_recorded_only_when_its_pod_has_succeeded_and_before_that_pod_goes() {
    let at = |restore, ended| PodView { restore, ended, voter_label: false, ..idle_pod(0) };
    let running = || at(Some(Restore::Running), false);
    let trouble = Some(PodFailure::Restore("the store does not answer".into()));
    let failing = PodView { trouble, restarts: 99, ..at(Some(Restore::Waiting), false) };
    for (step, restores, pod, expected) in [
        ("no Pod yet, or it was lost", true, None, "create"),
        ("it runs", true, Some(running()), "wait"),
        ("its tries fail", true, Some(failing), "wait"),
        ("it is deleted midway", true, Some(PodView { deleting: true, ..running() }), "wait"),
        ("its node has thrown it out", true, Some(at(None, true)), "delete"),
        ("it has succeeded", true, Some(at(Some(Restore::Done(None)), true)), "record"),
        ("that is recorded", false, Some(at(Some(Restore::Done(None)), true)), "delete"),
        ("it is gone", false, None, "create"),
    ] {
        let decided = match next(restores, pod, NOW) {
            MemberDecision::Act(MemberAction::CreatePod { .. }) => "create",
            MemberDecision::Act(MemberAction::DeletePod { .. }) => "delete",
            MemberDecision::Act(MemberAction::RecordRestore { .. }) => "record",
            MemberDecision::Wait { reason: Reason::Restoring | Reason::PodTerminating, .. } => "wait",
            other => panic!("{step}: {other:?}"),
        };
        assert_eq!(decided, expected, "{step}");
    }
}

#[test]
fn etcd_cannot_form_an_empty_cluster_if_the_restored_data_is_gone() {
    for (restores, state) in [(true, "new"), (false, "existing")] {
        let MemberDecision::Act(MemberAction::CreatePod { instruction, .. }) = next(restores, None, NOW)
        else {
            panic!("no Pod is created");
        };
        assert_eq!(instruction.state(), state);
    }
}

#[test]
fn a_restore_pod_that_does_not_run_is_created_again_after_ten_minutes_and_one_that_runs_never() {
    let failed = Some(PodFailure::Restore("no route".into()));
    for (restore, trouble, restarts, seconds, again) in [
        (Restore::Waiting, None, 0, 599, false),
        (Restore::Waiting, None, 0, 600, true),
        (Restore::Waiting, Some(PodFailure::ImagePull("no secret".into())), 0, 600, true),
        (Restore::Waiting, failed.clone(), 0, 600, false),
        (Restore::Waiting, failed.clone(), 1, 600, true),
        (Restore::Running, failed, 1, 600, false),
    ] {
        let pod = PodView { restore: Some(restore), trouble, restarts, created: NOW, ..idle_pod(0) };
        let decided = next(true, Some(pod.clone()), Time(NOW.0 + seconds * 1_000));
        assert_eq!(matches!(decided, MemberDecision::Act(MemberAction::DeletePod { .. })), again, "{pod:?}");
    }
}

#[test]
fn restored_data_gets_the_derived_quota_only_if_it_is_known_to_fit() {
    for (bytes, quota) in [(Some(950), Some(1_000)), (Some(1_000), None), (None, None)] {
        let pod = PodView { restore: Some(Restore::Done(bytes)), ended: true, ..idle_pod(0) };
        assert_eq!(next(true, Some(pod), NOW), MemberDecision::Act(MemberAction::RecordRestore { quota }));
    }
}

#[test]
fn only_a_restore_that_no_attempt_can_complete_is_reported_as_lasting() {
    use etcd_operator_core::{reason::Reason, view::Presence};

    let reported = |trouble| {
        let mut seed = crate::fixtures::newcomer(0);
        let pod = PodView { restore: Some(Restore::Waiting), trouble: Some(trouble), ..idle_pod(0) };
        (seed.pod, seed.member.restores) = (Presence::Present(pod), true);
        let report = crate::fixtures::report(&crate::fixtures::unformed(vec![seed]));
        (report.degraded.reason, report.lasting)
    };
    let failed = Reason::RestoreFailed;
    assert_eq!(reported(PodFailure::Restore("the store does not answer".into())), (failed, None));
    assert_eq!(reported(PodFailure::Unrestorable("it was cut short".into())), (failed, Some(failed)));
}
