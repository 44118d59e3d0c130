use super::*;
use crate::kinds::windows::tests::{base, span};

fn at(seconds: u64) -> Time {
    Time(seconds * 1_000)
}

fn running() -> RecorderPod {
    RecorderPod {
        begun: at(0),
        current: true,
        agent: AgentView { running: true, ..Default::default() },
        ..Default::default()
    }
}

fn reporting(recorded: Span, behind: bool) -> RecorderPod {
    let report = RecorderReport { recorded: vec![recorded], behind, ..Default::default() };
    RecorderPod { report: Some(report), ..running() }
}

fn view(recorded: &[Span], bases: &[i64], lag: u64) -> ContinuousView {
    let report =
        RecorderReport { recorded: recorded.to_vec(), lag: Duration::from_secs(lag), ..Default::default() };
    ContinuousView {
        pod: Some(running()),
        report: Some(Ok(report)),
        bases: bases.iter().copied().map(base).collect(),
        former: 0,
        auth_revision: 0,
        lacks_spec: false,
        record: Some(ContinuousRecord {
            windows: vec![span(100, 1_000)],
            lag: Duration::from_secs(3),
            observed: at(1_003),
        }),
    }
}

fn reason(view: &ContinuousView, now: u64) -> Option<Reason> {
    view.trouble(at(now)).map(|(reason, _)| reason)
}

#[test]
fn a_pod_is_replaced_after_its_last_segment_and_a_lost_one_is_not_awaited() {
    assert_eq!(step(true, &[], at(5)), Some(RecorderStep::Create));
    assert_eq!(step(false, &[], at(5)), None);
    assert_eq!(step(true, &[running()], at(5)), None);
    assert_eq!(step(true, &[running(), running()], at(5)), Some(RecorderStep::Delete(1)));
    let mut old = RecorderPod { current: false, ..reporting(span(1, 4), false) };
    assert_eq!(step(true, &[old.clone()], at(5)), Some(RecorderStep::Delete(0)));
    old.agent.deleting = Some(at(15));
    assert_eq!(step(true, &[old.clone()], at(14)), None);
    assert_eq!(step(true, &[old.clone()], at(15)), Some(RecorderStep::Create));
    assert_eq!(step(true, &[old, running()], at(400)), Some(RecorderStep::Delete(0)));
}

#[test]
fn a_healthy_status_is_written_every_five_minutes() {
    let healthy = view(&[span(90, 1_100)], &[100], 4);
    assert_eq!(Some(healthy.status(at(1_104))), healthy.record);
    assert_eq!((reason(&healthy, 1_104), healthy.needs_snapshot(at(1_301))), (None, None));
    let later = healthy.status(at(1_304));
    assert_eq!((&later.windows[..], later.lag.as_secs()), (&[span(100, 1_100)][..], 4));
    assert_eq!([1_600, 1_700].map(|now| later.lag_at(at(now)).as_secs()), [4, 40]);
}

#[test]
fn a_gap_is_reported_and_counts_as_lag_until_a_snapshot_follows() {
    let recorded = [span(90, 1_000), span(1_200, 1_300)];
    let gap = view(&recorded, &[100], 1);
    assert_eq!(
        (reason(&gap, 1_301), gap.needs_snapshot(at(1_301))),
        (Some(Reason::BackupGap), Some(FOR_GAPS))
    );
    assert_eq!(gap.status(at(1_301)).lag.as_secs(), 301);
    assert_eq!(reason(&ContinuousView { former: 1, ..gap }, 1_301), Some(Reason::RecorderStarting));
    let closed = view(&recorded, &[100, 1_250], 1);
    assert_eq!((reason(&closed, 1_301), closed.needs_snapshot(at(1_301))), (None, None));
    assert_eq!(closed.status(at(1_301)).windows, [span(100, 1_000), span(1_250, 1_300)]);
    assert_eq!(ContinuousView { former: 2, ..closed }.needs_snapshot(at(1_301)), Some(FOR_GAPS));
}

#[test]
fn changed_users_need_a_snapshot() {
    let mut changed = view(&[span(90, 1_100)], &[100], 4);
    changed.report.iter_mut().flatten().for_each(|report| report.auth_revision = 7);
    assert_eq!(changed.needs_snapshot(at(1_301)), Some(FOR_USERS));
    assert_eq!(reason(&changed, 1_104), Some(Reason::BackupLagging));
    changed.auth_revision = 8;
    assert_eq!(changed.needs_snapshot(at(1_301)), None);
}

#[test]
fn a_changed_spec_needs_a_snapshot() {
    let changed = ContinuousView { lacks_spec: true, ..view(&[span(90, 1_100)], &[100], 4) };
    assert_eq!((changed.needs_snapshot(at(1_104)), reason(&changed, 1_104)), (Some(FOR_USERS), None));
}

#[test]
fn a_recorder_that_lags_or_is_silent_is_reported_with_its_cause() {
    let mut slow = view(&[span(90, 1_000)], &[100], 200);
    slow.report.iter_mut().flatten().for_each(|report| report.problem = Some("the store is full".into()));
    assert!(slow.trouble(at(1_200)).unwrap().1.ends_with("the store is full"));
    assert_eq!(slow.status(at(1_200)).lag.as_secs(), 200);

    let mut silent = ContinuousView { report: Some(Err("refused".into())), ..slow };
    assert_eq!(reason(&silent, 1_200), Some(Reason::BackupLagging));
    assert_eq!(silent.status(at(1_200)).lag.as_secs(), 200);
    silent.pod = Some(RecorderPod { begun: at(1_190), ..Default::default() });
    assert_eq!(
        (reason(&silent, 1_200), Some(silent.status(at(1_200)))),
        (Some(Reason::RecorderStarting), silent.record.clone())
    );
    let failure = Some(TerminationMessage::Refused("no such key".into()));
    silent.pod.iter_mut().for_each(|pod| pod.agent.last_failure = failure.clone());
    assert!(silent.trouble(at(1_200)).unwrap().1.ends_with("no such key"));
}

#[test]
fn pods_that_end_before_their_first_report_do_not_hide_the_lag() {
    let mut view = ContinuousView { pod: None, report: None, ..view(&[span(90, 1_000)], &[100], 0) };
    for (now, expected) in [(1_310, Some(Reason::RecorderStarting)), (1_620, Some(Reason::BackupLagging))] {
        view.record = Some(view.status(at(now)));
        assert_eq!(reason(&view, now), expected);
    }
}

#[test]
fn a_recorder_that_says_it_is_behind_is_not_ready() {
    let mut behind = view(&[span(90, 1_100)], &[100], 6);
    behind.report.iter_mut().flatten().for_each(|report| report.behind = true);
    assert_eq!(reason(&behind, 1_106), Some(Reason::BackupLagging));
}

#[test]
fn the_first_snapshot_waits_a_minute_at_most_for_the_recorder() {
    let silent = |bases| ContinuousView { report: Some(Err("no answer".into())), ..view(&[], bases, 0) };
    assert_eq!([59, 60].map(|now| silent(&[]).needs_snapshot(at(now))), [None, Some(FOR_GAPS)]);
    assert_eq!(silent(&[100]).needs_snapshot(at(60)), None);
}

#[test]
fn a_recorder_with_unstored_writes_stays_beside_its_successor() {
    let old = || RecorderPod { current: false, ..reporting(span(90, 1_000), true) };
    let (now, delete) = (at(2_010), Some(RecorderStep::Delete(0)));
    assert_eq!(step(true, &[old()], now), Some(RecorderStep::Create));
    assert_eq!(step(true, &[old(), running()], now), None);
    assert_eq!(step(true, &[old(), reporting(span(90, 2_005), false)], now), delete);
    let gap = [old(), reporting(span(2_000, 2_005), false)];
    assert_eq!([now, now + DRAIN].map(|now| step(true, &gap, now)), [None, delete]);
    let unheard = [RecorderPod { report: None, ..old() }, running()];
    assert_eq!([at(5), now].map(|now| step(true, &unheard, now)), [None, delete]);
    assert_eq!(step(false, &[old()], now), delete);
    assert_eq!(step(true, &[RecorderPod { former: true, ..old() }], now), delete);
}

#[test]
fn an_edit_that_does_not_reach_a_restarting_recorder_leaves_it_its_spool() {
    let last_failure = Some(TerminationMessage::Failed("the store is down".into()));
    let agent = AgentView { attempts: 1, outdated: true, last_failure, ..Default::default() };
    assert_eq!(step(true, &[RecorderPod { agent, ..running() }], at(700)), None);
}

#[test]
fn an_old_recorder_gives_way_if_there_is_no_room_for_two() {
    let old =
        RecorderPod { agent: AgentView { running: true, ..AgentView::default() }, ..RecorderPod::default() };
    let agent = AgentView {
        trouble: Some(PodFailure::Unschedulable("Insufficient cpu".into())),
        ..AgentView::default()
    };
    let pods = [old, RecorderPod { current: true, agent, ..RecorderPod::default() }];
    assert_eq!(
        [Time(0), Time(0) + GRACE].map(|now| step(true, &pods, now)),
        [None, Some(RecorderStep::Delete(0))]
    );
    assert_eq!(["exceeded quota: pods", "timeout"].map(|why| gives_way(&pods[..1], why)), [Some(0), None]);
}

#[test]
fn a_window_ends_at_once_where_a_segment_is_gone() {
    let cut = view(&[span(90, 500), span(510, 1_010)], &[100], 1);
    let (old, new) = (cut.record.clone().unwrap(), cut.status(at(1_011)));
    assert_eq!(new.windows, [span(100, 500)]);
    assert!(new.describe_cut(&old).unwrap().ends_with("at revision 500 instead of 1000"));
    assert_eq!(
        (reason(&cut, 1_011), cut.needs_snapshot(at(1_011))),
        (Some(Reason::BackupGap), Some(FOR_GAPS))
    );
    let expired = view(&[span(600, 1_010)], &[600], 1);
    assert_eq!(expired.status(at(1_011)).describe_cut(&old), None);
}
