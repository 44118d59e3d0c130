//! The snapshot before a change of version: what waits for it, and what does not.

use etcd_operator_core::{
    action::ClusterDecision, condition::ConditionStatus, reason::Reason, situation::*, spec::*, time::Time,
    version::EtcdVersion, view::*,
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
    s.cluster.pre_upgrade_snapshot = Some(PreUpgradeSnapshot { name: Some("snapshot".into()), state });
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
        let late = SINCE + std::time::Duration::from_secs(s.cluster.progress_deadline_seconds);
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
