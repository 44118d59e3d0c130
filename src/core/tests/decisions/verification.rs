//! Sample restores of a schedule: when one begins and ends, and what it means for new snapshots and for retention.

use std::time::Duration;

use etcd_operator_core::{
    kinds::{
        snapshot::{AgentView, ClusterState, TerminationMessage},
        snapshot_schedule::{ScheduleDecision, ScheduleView, ScheduledSnapshot, next},
        verification::{SamplePod, SampleResult, VerificationStep, VerificationView},
    },
    reason::Reason,
    time::Time,
    view::{PodFailure, SnapshotState},
};

const DAY: u64 = 86_400_000;

fn at(day: u64, minute: u64) -> Time {
    Time(day * DAY + minute * 60_000)
}

fn decide(schedule: &ScheduleView, now: Time) -> ScheduleDecision {
    next(schedule, now, &|time| Some(at(time.0 / DAY + 1, 0)))
}

fn taken(day: u64, state: SnapshotState) -> ScheduledSnapshot {
    ScheduledSnapshot {
        name: format!("s{day}"),
        due: at(day, 0),
        created: at(day, 0),
        former: false,
        spared_since: None,
        elsewhere: false,
        location: String::new(),
        on_volume: true,
        corrupt: false,
        extra: false,
        verified: false,
        deletion_failed: None,
        file: Default::default(),
        state,
    }
}

/// A daily schedule that verifies each snapshot, and has those of these days.
fn daily(days: &[u64]) -> ScheduleView {
    ScheduleView {
        suspended: false,
        cluster: ClusterState::Formed,
        members_differ: false,
        serves: true,
        restores: false,
        starts: false,
        promised: days.last().map(|day| at(day + 1, 0)),
        snapshots: days.iter().map(|day| taken(*day, SnapshotState::Stored)).collect(),
        since: Time(0),
        keep_last: None,
        keep_for: None,
        removal: None,
        lookup: None,
        needs_extra: None,
        records: false,
        recorded_from: None,
        continuous: None,
        verification: VerificationView { interval: Some(Duration::ZERO), ..VerificationView::default() },
    }
}

fn waiting() -> AgentView {
    AgentView::default()
}

fn running(day: u64) -> SamplePod {
    let agent = AgentView { running: true, ..waiting() };
    SamplePod { snapshot: format!("s{day}"), begun: at(day, 0), on_volume: false, passed: false, agent }
}

fn ended(day: u64) -> SampleResult {
    SampleResult {
        snapshot: format!("s{day}"),
        begun: at(day, 0),
        at: at(day, 5),
        message: "its cause".into(),
    }
}

fn begin(day: u64) -> ScheduleDecision {
    ScheduleDecision::Verify(VerificationStep::Begin(format!("s{day}")))
}

fn delete_pod(day: u64) -> ScheduleDecision {
    ScheduleDecision::Verify(VerificationStep::DeletePod(format!("s{day}")))
}

fn reason(schedule: &ScheduleView, now: Time) -> Reason {
    match decide(schedule, now) {
        ScheduleDecision::SetStatus(report) => report.reason,
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_newest_snapshot_is_restored_once_and_the_result_is_recorded_before_the_pod_goes() {
    let (mut s, now) = (daily(&[1, 2]), at(2, 5));
    assert_eq!(decide(&s, now), begin(2));
    s.verification.pods.push(running(2));
    assert_eq!(reason(&s, now), Reason::ScheduleActive);
    s.verification.pods[0].passed = true;
    let ScheduleDecision::Verify(VerificationStep::Passed(end)) = decide(&s, now) else { panic!() };
    s.verification.passed = Some(end);
    assert_eq!(decide(&s, now), delete_pod(2));
    s.verification.pods.clear();
    assert_eq!(reason(&s, now), Reason::ScheduleActive);
}

#[test]
fn none_begins_within_the_interval_or_while_the_schedule_rests() {
    let weekly = |days: &[u64], passed| {
        let mut s = daily(days);
        s.verification.interval = Some(Duration::from_millis(7 * DAY));
        s.verification.passed = Some(ended(passed));
        s
    };
    assert_eq!(reason(&weekly(&[1, 7], 1), at(7, 1)), Reason::ScheduleActive);
    assert_eq!(decide(&weekly(&[1, 8], 1), at(8, 1)), begin(8));
    assert_eq!(decide(&weekly(&[2], 1), at(2, 1)), begin(2), "the one that passed was deleted");
    assert_eq!(decide(&weekly(&[900, 2], 900), at(2, 1)), begin(2), "the clock was ahead");
    assert_eq!(reason(&ScheduleView { suspended: true, ..daily(&[1]) }, at(1, 1)), Reason::ScheduleSuspended);
    assert_eq!(
        reason(&ScheduleView { cluster: ClusterState::Paused, ..daily(&[1]) }, at(1, 1)),
        Reason::Paused
    );
}

#[test]
fn the_first_snapshot_of_a_new_window_is_tested_within_the_interval() {
    type Change = fn(&mut ScheduleView);
    let changes: [(&str, Change); 5] = [
        ("a restore or a recovery", |s| s.snapshots[0].former = true),
        ("an upgrade", |s| s.snapshots[1].file.etcd_version = Some("3.7.3".into())),
        ("another destination", |s| s.snapshots[1].location = "other".into()),
        ("the tested file is gone", |s| s.snapshots[0].file.missing = true),
        ("a gap", |s| {
            (s.recorded_from, s.snapshots[1].file.revision, s.snapshots[1].extra) =
                (Some(50), Some(50), true);
        }),
    ];
    for (cause, change) in changes {
        let mut s = daily(&[1, 2]);
        (s.verification.interval, s.verification.passed) =
            (Some(Duration::from_millis(7 * DAY)), Some(ended(1)));
        assert_eq!(reason(&s, at(2, 1)), Reason::ScheduleActive);
        change(&mut s);
        assert_eq!(decide(&s, at(2, 1)), begin(2), "{cause}");
        s.verification.passed = Some(ended(2));
        assert_eq!(reason(&s, at(2, 6)), Reason::ScheduleActive, "{cause}");
    }
}

#[test]
fn a_sample_restore_never_holds_up_the_next_snapshot() {
    let (mut s, now) = (daily(&[1]), at(2, 0));
    assert_eq!(decide(&s, now), ScheduleDecision::Take(now));
    s.verification.pods.push(SamplePod { begun: at(1, 1_430), ..running(1) });
    assert_eq!(decide(&s, now), ScheduleDecision::Take(now));
    s.snapshots.push(taken(2, SnapshotState::Running(None)));
    assert_eq!(reason(&s, now), Reason::ScheduleActive, "a bucket serves both");
    s.verification.pods[0].on_volume = true;
    let ScheduleDecision::Verify(VerificationStep::Failed(end)) = decide(&s, now) else { panic!() };
    assert!(end.message.contains("needs the volume"), "{end:?}");
    s.verification.failed = Some(end);
    assert_eq!(decide(&s, now), delete_pod(1));
    s.verification.pods.clear();
    assert_eq!(reason(&s, at(2, 90)), Reason::VerificationFailed, "none begins beside a snapshot");
}

#[test]
fn retention_spares_the_snapshot_that_is_being_restored_and_the_last_one_that_passed() {
    let (mut s, now) = (ScheduleView { keep_last: Some(1), ..daily(&[1, 2, 3, 4]) }, at(4, 1));
    let goes = |name: &str| ScheduleDecision::DeleteFile { expired: name.into(), newest: "s4".into() };
    s.verification.passed = Some(ended(1));
    s.verification.failed = Some(ended(2));
    s.verification.pods.push(SamplePod { begun: at(3, 1_430), ..running(3) });
    assert_eq!(decide(&s, now), goes("s2"));
    s.snapshots.remove(1);
    assert_eq!(reason(&s, now), Reason::VerificationFailed);
    s.verification.passed = Some(ended(3));
    assert_eq!(decide(&s, now), goes("s1"));
}

#[test]
fn a_pod_that_cannot_pass_is_given_up_with_its_cause() {
    let failed = |attempts| AgentView {
        attempts,
        last_failure: Some(TerminationMessage::Failed("no route".into())),
        ..waiting()
    };
    let no_node = AgentView { trouble: Some(PodFailure::Unschedulable("no disk".into())), ..waiting() };
    for (agent, minute, cause) in [
        (failed(2), 1, None),
        (failed(3), 1, Some("no route")),
        (AgentView { running: true, ..failed(3) }, 1, None),
        (AgentView { ended: true, ..failed(1) }, 1, Some("no route")),
        (
            AgentView { last_failure: Some(TerminationMessage::Refused("replaced".into())), ..failed(1) },
            1,
            Some("replaced"),
        ),
        (no_node.clone(), 14, None),
        (no_node, 15, Some("no disk")),
        (running(1).agent, 119, None),
        (running(1).agent, 120, Some("2 hours")),
    ] {
        let (mut s, now) = (daily(&[1]), at(1, minute));
        s.verification.pods.push(SamplePod { agent, ..running(1) });
        match (decide(&s, now), cause) {
            (ScheduleDecision::Verify(VerificationStep::Failed(end)), Some(cause)) => {
                assert!(end.message.contains(cause), "{end:?}")
            }
            (ScheduleDecision::SetStatus(_), None) => {
                assert!(s.verification.due(now).is_some(), "nothing would end it")
            }
            other => panic!("{other:?}: {s:?}"),
        }
    }
}

#[test]
fn a_failure_is_tried_again_after_an_hour_or_with_the_next_snapshot() {
    let mut s = daily(&[1]);
    s.verification.failed = Some(ended(1));
    assert_eq!(reason(&s, at(1, 64)), Reason::VerificationFailed);
    assert_eq!(s.verification.due(at(1, 64)), Some(at(1, 65)));
    assert_eq!(decide(&s, at(1, 65)), begin(1));
    s.verification.pods.push(SamplePod { begun: at(1, 65), ..running(1) });
    assert_eq!(
        reason(&s, at(1, 66)),
        Reason::VerificationFailed,
        "the old result is not that of the new Pod"
    );
    // Its node has died.
    s.verification.pods[0].agent.deleting = Some(at(1, 70));
    assert_eq!(reason(&s, at(1, 74)), Reason::VerificationFailed);
    assert_eq!(decide(&s, at(1, 75)), delete_pod(1), "by force");
    s.verification.pods[0].agent.forced = true;
    assert_eq!(reason(&s, at(1, 80)), Reason::VerificationFailed);
    s.verification.failed = Some(SampleResult { at: at(2, 0), ..ended(1) });
    s.snapshots.push(taken(2, SnapshotState::Stored));
    assert_eq!(decide(&s, at(2, 1)), begin(2));
}

#[test]
fn a_schedule_that_no_longer_verifies_leaves_no_pod_no_warning_and_no_extra_snapshot() {
    let (mut s, now) = (daily(&[1, 2, 3]), at(3, 1));
    s.verification = VerificationView {
        interval: None,
        passed: Some(ended(1)),
        failed: Some(ended(2)),
        pods: vec![running(3)],
    };
    assert_eq!(decide(&s, now), delete_pod(3));
    s.verification.pods.clear();
    assert_eq!(reason(&s, now), Reason::ScheduleActive);
    s.keep_last = Some(2);
    assert_eq!(decide(&s, now), ScheduleDecision::DeleteFile { expired: "s1".into(), newest: "s3".into() });
}

#[test]
fn a_sample_restore_that_finds_no_node_begins_again_when_the_cluster_is_edited() {
    let trouble = Some(PodFailure::Unschedulable("a taint".into()));
    let mut s = daily(&[1]);
    s.verification.pods.push(SamplePod { agent: AgentView { trouble, ..waiting() }, ..running(1) });
    assert_eq!(reason(&s, at(1, 1)), Reason::ScheduleActive);
    s.verification.pods[0].agent.outdated = true;
    assert_eq!(decide(&s, at(1, 1)), delete_pod(1));
    s.verification.pods.clear();
    assert_eq!(decide(&s, at(1, 1)), begin(1));
}

#[test]
fn a_schedule_that_was_created_again_keeps_the_last_verified_snapshot_until_another_is_found() {
    let (mut s, now) = (ScheduleView { keep_last: Some(1), ..daily(&[1, 2]) }, at(2, 1));
    s.snapshots[0].verified = true;
    assert_eq!(decide(&s, now), begin(2));
    s.snapshots[1].verified = true;
    s.snapshots.push(taken(3, SnapshotState::Stored));
    assert_eq!(decide(&s, now), ScheduleDecision::DeleteFile { expired: "s1".into(), newest: "s2".into() });
}
