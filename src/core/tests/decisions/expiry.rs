//! A restore in place or a recovery acts now, or expires.

use std::time::Duration;

use etcd_operator_core::{
    reason::Reason,
    record::{LastGood, Phase, RestoreStage, Rollback},
    situation::{ClusterSituation, ObservedList, RecoveryRole},
    version::EtcdVersion,
    view::{PodFailure, PodView, Presence, Restore, SnapshotState},
};

use crate::{
    fixtures::*,
    restore_in_place::{Change, asked, at, next, request, staged, terminating},
};

/// The operator writes the status twice a minute.
fn pass(s: &mut ClusterSituation, minutes: u32) {
    for _ in 0..2 * minutes {
        s.cluster.recorded = report(s).record;
        s.now = s.now + Duration::from_secs(30);
    }
}

fn has_expired(s: &ClusterSituation) -> bool {
    report(s).spec_warnings.is_some_and(|warning| warning.reason == Reason::RequestExpired)
}

fn restores(s: &mut ClusterSituation, restore: Restore, trouble: Option<PodFailure>) {
    let ended = matches!(restore, Restore::Done(_));
    staged(s).member.restores = true;
    staged(s).pod = Presence::Present(PodView { restore: Some(restore), trouble, ended, ..idle_pod(8) });
}

#[test]
fn a_blocked_restore_expires_and_only_another_request_acts() {
    let cases: [(RestoreStage, Change); 9] = [
        (RestoreStage::Preparing, |s| s.staged = None),
        (RestoreStage::Preparing, |s| {
            restores(s, Restore::Waiting, Some(PodFailure::Unschedulable("".into())))
        }),
        (RestoreStage::Preparing, |s| s.members[2] = terminating(2)),
        (RestoreStage::Preparing, |s| s.cluster.paused = true),
        (RestoreStage::Preparing, |s| s.cluster.replicas = 0),
        (RestoreStage::Saving, |s| request(s).snapshot = Some(SnapshotState::Running(None))),
        (RestoreStage::Saving, |s| request(s).snapshot = Some(SnapshotState::Failed("full".into()))),
        (RestoreStage::Fencing, |s| s.members[1].pod = Presence::Present(idle_pod(1))),
        (RestoreStage::Starting, |s| staged(s).pod = Presence::Present(idle_pod(8))),
    ];
    for (n, (stage, block)) in cases.into_iter().enumerate() {
        let mut s = at(stage);
        block(&mut s);
        pass(&mut s, 9);
        assert!(!has_expired(&s), "case {n}");
        pass(&mut s, 4);
        let (recorded, now) = (s.cluster.recorded, s.now);
        s = ClusterSituation { now, ..asked() };
        s.cluster.recorded = recorded;
        pass(&mut s, 2);
        assert_eq!(next(&s), Some(RestoreStage::Cancelled), "case {n}");
        assert_eq!(report(&s).progressing.reason, Reason::RequestExpired, "case {n}");
        pass(&mut s, 20);
        (request(&mut s).id, request(&mut s).made) = ("without a field".into(), Some(NOW));
        assert_eq!((next(&s), has_expired(&s)), (Some(RestoreStage::Preparing), false), "case {n}");
    }
}

#[test]
fn a_restore_that_runs_never_expires_and_one_that_keeps_failing_does() {
    let failed = || Some(PodFailure::Restore("no such file".into()));
    let mut s = at(RestoreStage::Preparing);
    restores(&mut s, Restore::Waiting, failed());
    pass(&mut s, 1);
    restores(&mut s, Restore::Running, failed());
    pass(&mut s, 24 * 60);
    let mut fails = s.clone();
    restores(&mut fails, Restore::Waiting, failed());
    assert!(has_expired(&fails) && !has_expired(&s));

    restores(&mut s, Restore::Done(None), None);
    pass(&mut s, 1);
    (staged(&mut s).member.restores, staged(&mut s).pod) = (false, Presence::Absent);
    request(&mut s).snapshot = Some(SnapshotState::Running(Some((Reason::PodUnschedulable, String::new()))));
    pass(&mut s, 2);
    request(&mut s).is_saving = true;
    pass(&mut s, 24 * 60);
    (request(&mut s).snapshot, request(&mut s).is_saving) = (Some(SnapshotState::Stored), false);
    assert_eq!(next(&s), Some(RestoreStage::Fencing));
}

#[test]
fn a_request_expires_while_no_operator_runs() {
    for (minutes, expires) in [(7, false), (24 * 60, true)] {
        let mut unseen = asked();
        request(&mut unseen).made = Some(NOW);
        for mut s in [unseen, at(RestoreStage::Saving)] {
            s.now = NOW + Duration::from_secs(minutes * 60);
            let goes_on = matches!(next(&s), Some(RestoreStage::Preparing | RestoreStage::Fencing));
            assert_eq!((has_expired(&s), goes_on), (expires, !expires));
        }
    }
}

#[test]
fn an_attempt_that_has_run_ever_since_outlasts_the_operators_absence() {
    let day = NOW + Duration::from_secs(86_400);
    for (since, expires) in [(NOW, false), (day, true)] {
        let mut s = at(RestoreStage::Preparing);
        let pod = PodView { restore: Some(Restore::Running), restoring_since: Some(since), ..idle_pod(8) };
        (staged(&mut s).member.restores, staged(&mut s).pod) = (true, Presence::Present(pod));
        assert_eq!(has_expired(&ClusterSituation { now: day, ..s }), expires);
    }
}

#[test]
fn a_recovery_whose_pods_do_not_end_is_cancelled_and_refused() {
    let mut s = cluster(3, vec![voter(0), dead(1), dead(2)]);
    (s.members[0].probe, s.members[0].pod) = (answers(0), Presence::Present(idle_pod(0)));
    (s.list, s.cluster.recover_from) = (ObservedList::Unknown { since: NOW }, Some("m0".into()));
    let phase = |s: &ClusterSituation| s.cluster.recorded.recovery.as_ref().unwrap().phase;
    pass(&mut s, 9);
    assert_eq!(phase(&s), Phase::Fencing);
    pass(&mut s, 3);
    (s.members[1].pod, s.members[2].pod) = (Presence::Absent, Presence::Absent);
    pass(&mut s, 1);
    assert_eq!(phase(&s), Phase::Cancelled);
    assert!(s.cluster.recorded.refused_recovery.as_ref().unwrap().why.contains("has expired"));
    s.cluster.recover_from = Some("m0 again".into());
    let mut without_actors = s.clone();
    pass(&mut without_actors, 13);
    assert_eq!(phase(&without_actors), Phase::Cancelled, "no actor has reported the fence");
    s.members[1..].iter_mut().for_each(|m| m.role = Some(RecoveryRole::Fenced));
    pass(&mut s, 1);
    assert_eq!(phase(&s), Phase::Rewriting);
}

fn expired() -> ClusterSituation {
    let mut s = asked();
    pass(&mut s, 15);
    assert_eq!(report(&s).progressing.reason, Reason::RequestExpired);
    s
}

#[test]
fn an_expired_restore_hides_no_later_refusal_or_rollback() {
    let cases: [(Reason, Change); 3] = [
        (Reason::VersionStepRefused, |s| s.cluster.blueprint.version = Some(EtcdVersion::new(3, 9, 0))),
        (Reason::QuotaChangeRefused, |s| (s.cluster.has_quota, s.cluster.blueprint.quota) = (true, 1)),
        (Reason::RolledBack, |s| {
            s.cluster.blueprint.pod = "fits no node".into();
            let rollback = Some(Rollback {
                generation: s.cluster.generation,
                revision: String::new(),
                keeps_metadata: false,
                restart: None,
                member: "m1".into(),
                why: "no node".into(),
            });
            s.cluster.recorded.last_good =
                Some(Box::new(LastGood { rollback, ..LastGood::of(blueprint(), 3) }));
        }),
    ];
    for (reason, edit) in cases {
        let mut s = expired();
        edit(&mut s);
        assert_eq!((report(&s).progressing.reason, has_expired(&s)), (reason, true));
    }
}

#[test]
fn an_expired_request_of_one_kind_does_not_hide_the_refusal_of_the_other_kind() {
    let mut s = expired();
    s.cluster.recover_from = Some("m0".into());
    let warning = report(&s).spec_warnings.unwrap();
    assert!(
        warning.reason == Reason::RecoveryRefused && warning.message.contains("has expired"),
        "{warning:?}"
    );

    let mut s = asked();
    (s.cluster.recover_from, s.cluster.recover_from_made) = (Some("m0".into()), Some(NOW));
    s.now = NOW + Duration::from_secs(3_600);
    request(&mut s).replaces = None;
    let warning = report(&s).spec_warnings.unwrap();
    assert!(
        warning.reason == Reason::RestoreRefused && warning.message.contains("has expired"),
        "{warning:?}"
    );
}
