//! The snapshot before a change of version: what waits for it, and what does not.

use std::time::Duration;

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, Wait},
    condition::ConditionStatus,
    reason::Reason,
    record::LastGood,
    situation::*,
    spec::*,
    time::Time,
    version::EtcdVersion,
    view::*,
    window::MaintenanceWindow,
};

use crate::fixtures::*;

const OLD: EtcdVersion = EtcdVersion::new(3, 5, 32);
const SINCE: Time = Time(90_000);

fn of(version: EtcdVersion) -> Blueprint {
    Blueprint { version: Some(version), ..blueprint() }
}

/// A voter that was made from this version and runs it.
fn runs(n: u64, version: EtcdVersion) -> MemberFacts {
    let mut m = voter(n);
    m.member.blueprint = of(version);
    m.member.recorded.version = Some(version);
    m
}

/// A cluster of members with the old version whose spec asks for 3.6.16, a fourth member, and a snapshot first.
fn upgraded(state: SnapshotState) -> ClusterSituation {
    upgraded_from(state, (0..3).map(|n| runs(n, OLD)).collect())
}

fn upgraded_from(state: SnapshotState, members: Vec<MemberFacts>) -> ClusterSituation {
    let mut s = cluster(4, members);
    let old = Target { replicas: 3, blueprint: of(OLD) };
    s.cluster.pre_upgrade_snapshot =
        Some(PreUpgradeSnapshot { name: Some("snapshot".into()), state, stored_at: None });
    s.cluster.recorded.target = Some(old);
    s.cluster.recorded.upgrade_waits_since = Some(SINCE);
    s
}

#[test]
fn a_change_of_version_waits_for_its_snapshot_and_all_else_in_the_spec_does_not() {
    let s = upgraded(SnapshotState::Running(None));
    let r = report(&s);
    let target = r.record.target.unwrap();
    assert_eq!((target.replicas, target.blueprint.version), (4, Some(OLD)));
    assert_eq!(r.record.upgrade_waits_since, Some(SINCE), "the snapshot keeps its name");
    assert_eq!(
        (r.progressing.status, r.progressing.reason),
        (ConditionStatus::True, Reason::SnapshotBeforeUpgrade)
    );

    let r = report(&upgraded(SnapshotState::Stored));
    assert_eq!(r.record.target.unwrap().blueprint.version, blueprint().version);
}

#[test]
fn a_stored_snapshot_counts_until_a_member_has_the_version_or_the_deadline_has_passed() {
    for probe in [voter(2).probe, unknown(), dead(2).probe] {
        let mut s = upgraded(SnapshotState::Stored);
        crate::steps::pod_of(&mut s.members[2]).ready = !probe.is_silent();
        s.members[2].probe = probe;
        assert_eq!(report(&s).record.upgrade_waits_since, Some(SINCE));
        let late = SINCE + Duration::from_secs(s.cluster.progress_deadline_seconds);
        assert_eq!(report(&ClusterSituation { now: late, ..s.clone() }).record.upgrade_waits_since, None);
        s.members[1].member.blueprint = blueprint();
        assert_eq!(report(&s).record.upgrade_waits_since, None);
    }
}

#[test]
fn a_minor_upgrade_waits_until_members_have_a_snapshot_count_that_padding_covers() {
    let version = |count| {
        let mut s = upgraded(SnapshotState::Stored);
        s.members[1].member.blueprint.snapshot_count = Some(count);
        report(&s).record.target.unwrap().blueprint.version
    };
    assert_eq!((version(100_001), version(100_000)), (Some(OLD), blueprint().version));
}

#[test]
fn an_upgrade_that_is_new_waits_from_now_on_whatever_snapshot_there_was() {
    let mut s = upgraded(SnapshotState::Stored);
    s.cluster.recorded.upgrade_waits_since = None;
    s.cluster.pre_upgrade_snapshot.as_mut().unwrap().name = None;
    let r = report(&s);
    assert_eq!(r.record.upgrade_waits_since, Some(NOW));
    assert_eq!(r.record.target.unwrap().blueprint.version, Some(OLD));
    // The person has changed their mind.
    s.cluster.blueprint = of(OLD);
    assert_eq!(report(&s).record.upgrade_waits_since, None);
}

#[test]
fn a_snapshot_that_fails_holds_the_upgrade_back_and_the_words_say_how_to_go_on() {
    let trouble = (Reason::PodCannotStart, "no bucket".to_owned());
    for state in [SnapshotState::Failed("no bucket".into()), SnapshotState::Running(Some(trouble))] {
        let mut s = upgraded(state);
        let r = report(&s);
        assert_eq!(
            (r.progressing.status, r.progressing.reason),
            (ConditionStatus::False, Reason::UpgradeHeldBack)
        );
        for message in ["3.5.32", "EtcdSnapshot snapshot: no bucket", "remove updateStrategy.snapshotBefore"]
        {
            assert!(r.progressing.message.contains(message), "{}", r.progressing.message);
        }
        assert_eq!((r.available.status, r.degraded.status), (ConditionStatus::True, ConditionStatus::False));
        assert_eq!(r.record.target.unwrap().blueprint.version, Some(OLD));
        // A lost member is still replaced.
        s.cluster.recorded.target.as_mut().unwrap().replicas = 4;
        assert!(matches!(decide(&s), ClusterDecision::Act(_)), "{:?}", decide(&s));
        s.cluster.pre_upgrade_snapshot = None;
        assert_eq!(report(&s).record.target.unwrap().blueprint.version, blueprint().version);
    }
}

#[test]
fn the_correction_of_a_version_that_has_broken_a_member_waits_for_no_snapshot() {
    let bad = EtcdVersion::new(3, 6, 99);
    let taken_up = |members: Vec<MemberFacts>| {
        let mut s = upgraded_from(SnapshotState::Running(None), members);
        s.cluster.recorded.target.as_mut().unwrap().blueprint = of(bad);
        report(&s).record.target.unwrap().blueprint.version == blueprint().version
    };
    // Made from the new version, and it last ran the old one.
    let mut broken = runs(0, OLD);
    broken.member.blueprint = of(bad);
    broken.probe = silent();
    assert!(taken_up(vec![broken.clone()]));
    assert!(taken_up(vec![broken, runs(1, OLD), runs(2, OLD)]));
    assert!(!taken_up((0..3).map(|n| runs(n, bad)).collect()), "all have it, so this is another upgrade");
    let down = MemberFacts { probe: silent(), ..runs(0, bad) };
    assert!(!taken_up(vec![down, runs(1, bad), runs(2, bad)]), "a member is down for another reason");
}

#[test]
fn members_that_another_operator_has_left_on_other_versions_do_not_count_as_an_upgrade_under_way() {
    let mut s = upgraded(SnapshotState::Running(None));
    s.cluster.recorded.drift = Some(Drift::Accepted);
    s.members[2] = runs(2, EtcdVersion::new(3, 5, 33));
    assert_eq!(report(&s).record.target.unwrap().blueprint.version, Some(OLD));
}

const PATCH: EtcdVersion = EtcdVersion::new(3, 6, 15);
const WEEK: Duration = Duration::from_secs(7 * 86_400);

/// Writes the status. The name of the snapshot follows the record, and a new name has no stored snapshot.
fn write_status(s: &mut ClusterSituation) {
    let before = s.cluster.recorded.upgrade_waits_since;
    s.cluster.recorded = report(s).record;
    let since = s.cluster.recorded.upgrade_waits_since;
    if since != before {
        let (name, state) = (since.map(|since| format!("{since:?}")), SnapshotState::Running(None));
        s.cluster.pre_upgrade_snapshot = Some(PreUpgradeSnapshot { name, state, stored_at: None });
    }
}

fn snapshot(s: &mut ClusterSituation) -> &mut PreUpgradeSnapshot {
    s.cluster.pre_upgrade_snapshot.as_mut().unwrap()
}

fn target_version(s: &ClusterSituation) -> Option<EtcdVersion> {
    s.cluster.recorded.target.as_ref().unwrap().blueprint.version
}

fn updates(s: &ClusterSituation) -> bool {
    matches!(decide(s), ClusterDecision::Act(ClusterAction::UpdateMember { .. }))
}

/// The snapshot is stored and the target has the version, but no member has been updated.
fn accepted() -> ClusterSituation {
    let mut s = cluster(3, (0..3).map(|n| runs(n, PATCH)).collect());
    s.cluster.recorded.target = Some(Target { replicas: 3, blueprint: of(PATCH) });
    s.cluster.recorded.upgrade_waits_since = Some(SINCE);
    s.cluster.pre_upgrade_snapshot = upgraded(SnapshotState::Stored).cluster.pre_upgrade_snapshot;
    write_status(&mut s);
    assert!(target_version(&s) == blueprint().version && updates(&s), "{:?}", decide(&s));
    s
}

#[test]
fn a_held_upgrade_takes_one_more_snapshot_when_it_can_begin_and_none_before() {
    let holds: [fn(&mut ClusterSituation, bool); 3] = [
        |s, holds| s.rollout_held = holds,
        |s, holds| {
            s.members[1] =
                MemberFacts { probe: if holds { silent() } else { voter(1).probe }, ..runs(1, PATCH) }
        },
        |s, holds| {
            s.window =
                if holds { MaintenanceWindow::Invalid("never".into()) } else { MaintenanceWindow::Open }
        },
    ];
    for (n, hold) in holds.into_iter().enumerate() {
        let mut s = accepted();
        hold(&mut s, true);
        for _ in 0..3 {
            s.now = s.now + WEEK;
            write_status(&mut s);
            assert_eq!(s.cluster.recorded.upgrade_waits_since, None, "hold {n}");
        }
        hold(&mut s, false);
        assert!(!updates(&s), "hold {n}");
        write_status(&mut s);
        assert_eq!(report(&s).progressing.reason, Reason::SnapshotBeforeUpgrade, "hold {n}");
        write_status(&mut s);
        assert_eq!((s.cluster.recorded.upgrade_waits_since, updates(&s)), (Some(s.now), false), "hold {n}");
        assert_eq!(target_version(&s), blueprint().version, "the rollout keeps its turn");

        // However long the snapshot has taken.
        s.now = s.now + WEEK;
        (snapshot(&mut s).state, snapshot(&mut s).stored_at) = (SnapshotState::Stored, Some(s.now));
        write_status(&mut s);
        assert!(updates(&s), "hold {n}: {:?}", decide(&s));
    }
}

#[test]
fn an_old_snapshot_keeps_the_version_from_a_new_member_too_and_holds_no_upgrade_that_has_begun() {
    let mut s = accepted();
    s.now = s.now + WEEK;
    let mut begun = s.clone();
    begun.members[1] = runs(1, blueprint().version.unwrap());
    assert!(updates(&begun));
    (s.cluster.replicas, s.cluster.recorded.target.as_mut().unwrap().replicas) = (4, 4);
    s.pdb = upgraded(SnapshotState::Stored).pdb;
    assert_eq!(decide(&s), ClusterDecision::Wait(Wait::Other(Reason::SnapshotBeforeUpgrade)));
    s.now = NOW;
    assert_eq!(decide(&s), ClusterDecision::Act(ClusterAction::CreateMember { seed: false }));
}

#[test]
fn repairs_get_the_old_version_while_the_second_snapshot_fails_or_a_voter_is_down() {
    let troubles: [fn(&mut ClusterSituation); 2] = [
        |s| snapshot(s).state = SnapshotState::Failed("no bucket".into()),
        |s| s.members[1] = MemberFacts { probe: silent(), pod: dead(1).pod, ..runs(1, PATCH) },
    ];
    for trouble in troubles {
        let mut s = accepted();
        s.now = s.now + WEEK;
        write_status(&mut s);
        trouble(&mut s);
        for _ in 0..2 {
            write_status(&mut s);
            assert_eq!(
                (target_version(&s), s.cluster.recorded.upgrade_waits_since),
                (Some(PATCH), Some(s.now))
            );
        }
    }
}

#[test]
fn the_way_back_to_the_last_good_version_waits_for_no_snapshot() {
    let mut s = accepted();
    s.now = s.now + WEEK;
    s.cluster.recorded.last_good = Some(Box::new(LastGood::of(blueprint(), 3)));
    assert!(updates(&s), "{:?}", decide(&s));
}
