//! When the survivor of a recovery may run alone, and which volumes are marked as left behind.

use etcd_operator_core::{
    ids::ClusterId,
    record::{ClusterRecord, InPlace, Phase, Recovery, RestoreStage},
    time::Time,
    topics::recovery::fencing::{is_left_behind, must_have_no_pod},
    view::MemberView,
};

use crate::fixtures::{leaving, voter};

/// A recovery from m0 that has fenced m1.
fn recovery(phase: Phase) -> ClusterRecord {
    let recovery = Recovery {
        request: "m0".into(),
        survivor: "m0".into(),
        phase,
        reached: None,
        others: vec!["m1".into()],
        left_behind: vec![],
        revision_not_raised: None,
        has_damaged_wal: false,
        begun: Time(0),
        ended: None,
    };
    ClusterRecord { recovery: Some(recovery), ..ClusterRecord::default() }
}

/// The record with a restore in place into m8, after one that has replaced m7.
fn with_restore(record: ClusterRecord, stage: RestoreStage) -> ClusterRecord {
    let restore = InPlace {
        replaces: ClusterId(1),
        source: String::new(),
        member: "m8".into(),
        stage,
        since: Time(0),
        requested: None,
        restored: None,
        revision: 1,
        snapshot: None,
        replaced: vec!["m7".into()],
        replaced_at: None,
    };
    ClusterRecord { in_place: Some(Box::new(restore)), ..record }
}

/// The members that must have no Pod before m0 runs alone.
fn podless(record: &ClusterRecord, others: Vec<MemberView>) -> Option<String> {
    let survivor = voter(0).member;
    let members: Vec<MemberView> = others.into_iter().chain([survivor.clone()]).collect();
    let names = must_have_no_pod(record, &survivor.name, &survivor.uid, &members)?;
    Some(names.into_iter().map(|name| name.0).collect::<Vec<_>>().join(" "))
}

#[test]
fn only_the_survivor_of_a_recovery_that_is_rewriting_may_run_alone() {
    assert_eq!(podless(&ClusterRecord::default(), vec![]), None);
    for phase in [Phase::Fencing, Phase::Returning, Phase::Recovered, Phase::Cancelled] {
        assert_eq!(podless(&recovery(phase), vec![]), None, "{phase:?}");
    }
    let mut of_another = recovery(Phase::Rewriting);
    of_another.recovery.as_mut().unwrap().survivor = "m2".into();
    assert_eq!(podless(&of_another, vec![]), None);
}

#[test]
fn a_member_that_is_not_being_deleted_blocks_the_survivor_unless_it_is_staged() {
    let record = recovery(Phase::Rewriting);
    assert_eq!(podless(&record, vec![voter(8).member]), None);
    let namesake = MemberView { uid: "another".into(), ..voter(0).member };
    assert_eq!(podless(&record, vec![namesake]), None);
    let staged = with_restore(record.clone(), RestoreStage::Preparing);
    assert_eq!(podless(&staged, vec![voter(8).member]).as_deref(), Some("m1"));
    assert_eq!(podless(&with_restore(record, RestoreStage::Restored), vec![voter(8).member]), None);
}

#[test]
fn the_pod_of_a_fenced_or_deleted_member_blocks_the_survivor_unless_it_can_never_start() {
    let record = recovery(Phase::Rewriting);
    assert_eq!(podless(&record, vec![]).as_deref(), Some("m1"), "its EtcdMember is gone");
    let waiting = MemberView { waiting: true, ..leaving(voter(3)).member };
    assert_eq!(podless(&record, vec![leaving(voter(2)).member, waiting]).as_deref(), Some("m1 m2"));
}

#[test]
fn a_volume_is_left_behind_from_the_fencing_on_unless_its_member_is_the_survivor() {
    let marked = |record: &ClusterRecord| {
        let all = ["m0", "m1", "m2", "m7", "m8"].into_iter();
        all.filter(|&name| is_left_behind(record, &name.into())).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(marked(&recovery(Phase::Fencing)), "m1");
    let mut cancelled = recovery(Phase::Cancelled);
    assert_eq!(marked(&cancelled), "");
    cancelled.recovery.as_mut().unwrap().left_behind = vec!["m0".into(), "m2".into()];
    assert_eq!(marked(&cancelled), "m2");
    assert_eq!(marked(&with_restore(ClusterRecord::default(), RestoreStage::Preparing)), "m7 m8");
    assert_eq!(marked(&with_restore(ClusterRecord::default(), RestoreStage::Restored)), "m7");
}
