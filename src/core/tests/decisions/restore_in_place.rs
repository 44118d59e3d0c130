//! A restore in place: what each stage waits for, and what ends it.

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, MemberAction, MemberDecision},
    condition::ConditionStatus,
    ids::ClusterId,
    member,
    nodes::NodeView,
    reason::Reason,
    record::{LastGood, Phase, Recovery, RestoreStage, Rollback},
    revision,
    situation::{ClusterSituation, MemberFacts, MemberSituation, ObservedList, RecoveryRole, RemovalCheck},
    spec::Blueprint,
    time::Time,
    topics::{
        membership::removal_check::departure,
        recovery::{quorum_loss, restore_in_place::role},
        rollout::upgrade,
    },
    version::EtcdVersion,
    view::{InPlaceRequest, JoinInstruction, PodFailure, PodView, Presence, Restore, SnapshotState},
};

use crate::{fixtures::*, steps};

const RESTORED: ClusterId = ClusterId(8);

pub(crate) fn asked() -> ClusterSituation {
    let mut s = cluster(3, vec![voter(0), voter(1), voter(2)]);
    s.cluster.in_place = Some(Box::new(InPlaceRequest {
        id: "a".into(),
        made: None,
        is_saving: false,
        replaces: Some(CLUSTER),
        source: "a.db".into(),
        names: vec!["m0".into(), "m8".into(), "m9".into()],
        snapshot: Some(SnapshotState::Stored),
        stop_first: false,
        from_member: false,
    }));
    s
}

pub(crate) fn request(s: &mut ClusterSituation) -> &mut InPlaceRequest {
    s.cluster.in_place.as_mut().unwrap()
}

pub(crate) fn staged(s: &mut ClusterSituation) -> &mut MemberFacts {
    s.staged.as_mut().unwrap()
}

pub(crate) fn next(s: &ClusterSituation) -> Option<RestoreStage> {
    report(s).record.in_place.map(|r| r.stage)
}

/// The new member, with the snapshot on its volume.
fn filled() -> MemberFacts {
    let mut m = MemberFacts { pvc: Presence::Present(pvc(8)), ..newcomer(8) };
    (m.member.seed, m.member.seed_cluster_id, m.member.recorded.pvc_uid) = (true, RESTORED, Some(pvc(8).uid));
    m
}

/// A restore that has done all that this stage waits for.
pub(crate) fn at(wanted: RestoreStage) -> ClusterSituation {
    let mut s = asked();
    for stage in [
        RestoreStage::Preparing,
        RestoreStage::Saving,
        RestoreStage::Fencing,
        RestoreStage::Starting,
        RestoreStage::Growing,
    ] {
        assert_eq!(next(&s), Some(stage));
        s.cluster.recorded = report(&s).record;
        match stage {
            RestoreStage::Preparing => s.staged = Some(Box::new(filled())),
            RestoreStage::Fencing => {
                for m in &mut s.members {
                    (m.pod, m.probe, m.role) = (Presence::Absent, unknown(), Some(RecoveryRole::Fenced));
                }
                s.list = ObservedList::Unknown { since: NOW };
            }
            RestoreStage::Starting => staged(&mut s).pod = Presence::Present(pod(8)),
            RestoreStage::Growing => s.members.push(*s.staged.take().unwrap()),
            _ => {}
        }
        if stage == wanted {
            break;
        }
    }
    s
}

pub(crate) type Change = fn(&mut ClusterSituation);

#[test]
fn members_that_a_restore_is_about_to_give_up_are_not_restarted_for_a_changed_spec() {
    let restarts = |mut s: ClusterSituation| {
        s.members[1].member.blueprint.pod = "more memory".into();
        matches!(decide(&s), ClusterDecision::Act(ClusterAction::UpdateMember { .. }))
    };
    assert!(restarts(cluster(3, vec![voter(0), voter(1), voter(2)])));
    assert!(!restarts(at(RestoreStage::Preparing)) && !restarts(at(RestoreStage::Saving)));
    assert_eq!(
        report(&asked()).record.target,
        asked().cluster.recorded.target,
        "a request changes no setting"
    );
}

#[test]
fn while_a_rollout_is_paused_a_restore_uses_the_last_good_spec_and_the_pause_outlasts_it() {
    let paused = |stage| {
        let mut s = at(stage);
        s.cluster.blueprint.pod = "fits no node".into();
        assert_ne!(next(&s), Some(RestoreStage::Fencing), "the staged member lacks the spec");
        let (generation, member) = (s.cluster.generation, "m1".into());
        let rollback = Some(Rollback {
            generation,
            revision: String::new(),
            keeps_metadata: false,
            restart: None,
            member,
            why: "no node".into(),
        });
        s.cluster.recorded.last_good = Some(Box::new(LastGood { rollback, ..LastGood::of(blueprint(), 3) }));
        s
    };
    assert_eq!(next(&paused(RestoreStage::Saving)), Some(RestoreStage::Fencing));
    let record = report(&paused(RestoreStage::Starting)).record;
    assert_eq!((record.cluster_id, record.revision().unwrap().pod.as_str()), (Some(RESTORED), "p"));
}

#[test]
fn the_cluster_keeps_a_derived_quota_that_the_restored_data_fits_into() {
    let (size, derived) = (Some(GIB), 204 << 20);
    let spec = Blueprint { size, ..blueprint() };
    for (quota, recorded) in [(derived, Some(derived)), (spec.quota, None)] {
        let mut s = at(RestoreStage::Starting);
        (s.cluster.blueprint, s.cluster.recorded.derived.quota) = (spec.clone(), Some(derived));
        staged(&mut s).member.blueprint = Blueprint { quota, ..spec.clone() };
        let record = report(&s).record;
        assert_eq!((record.cluster_id, record.derived.quota), (Some(RESTORED), recorded));
        assert_eq!(record.target.unwrap().blueprint.quota, quota);
    }
}

#[test]
fn a_request_for_another_cluster_a_paused_one_or_from_a_members_volume_only_warns() {
    let changes: [Change; 4] = [
        |s| request(s).from_member = true,
        |s| s.cluster.recorded.cluster_id = Some(ClusterId(99)),
        |s| s.cluster.recorded.cluster_id = None,
        |s| s.cluster.replicas = 0,
    ];
    for change in changes {
        let mut s = asked();
        change(&mut s);
        s.list = ObservedList::Unknown { since: NOW };
        s.members.clear();
        assert_eq!((next(&s), report(&s).spec_warnings.unwrap().reason), (None, Reason::RestoreRefused));
    }
}

#[test]
fn no_stage_ends_before_all_that_it_waits_for() {
    let cases: [(RestoreStage, Change); 10] = [
        (RestoreStage::Preparing, |s| s.staged = None),
        (RestoreStage::Preparing, |s| staged(s).member.restores = true),
        (RestoreStage::Saving, |s| request(s).snapshot = Some(SnapshotState::Running(None))),
        (RestoreStage::Saving, |s| request(s).snapshot = Some(SnapshotState::Failed("full".into()))),
        (RestoreStage::Fencing, |s| s.pods_in_doubt_until = LATER),
        (RestoreStage::Fencing, |s| s.members[1].role = None),
        (RestoreStage::Fencing, |s| s.members[1].pod = Presence::Present(idle_pod(1))),
        (RestoreStage::Fencing, |s| s.members[1].pod = Presence::Unknown),
        (RestoreStage::Fencing, |s| s.list = asked().list),
        (RestoreStage::Starting, |s| staged(s).pod = Presence::Present(idle_pod(8))),
    ];
    for (n, (stage, change)) in cases.into_iter().enumerate() {
        let mut s = at(stage);
        change(&mut s);
        let said = report(&s);
        assert_eq!((next(&s), said.record.cluster_id), (Some(stage), Some(CLUSTER)), "case {n}");
        assert_eq!(said.available.status == ConditionStatus::False, stage.stops_members(), "case {n}");
    }
}

#[test]
fn the_present_data_goes_unsaved_only_while_the_request_says_so() {
    let mut s = at(RestoreStage::Saving);
    request(&mut s).snapshot = Some(SnapshotState::Failed("no quorum".into()));
    let said = report(&s).progressing;
    assert!(said.reason == Reason::RestoreHeldBack && said.message.contains("skipSnapshot"), "{said:?}");
    request(&mut s).snapshot = None;
    assert_eq!(next(&s), Some(RestoreStage::Fencing));
    s.cluster.recorded = report(&s).record;
    request(&mut s).snapshot = Some(SnapshotState::Running(None));
    assert_eq!(next(&s), Some(RestoreStage::Cancelled));
}

#[test]
fn a_changed_source_or_spec_or_a_lost_volume_begins_again_once_the_new_member_is_gone() {
    let changes: [Change; 3] = [
        |s| request(s).source = "b.db".into(),
        |s| staged(s).member.blueprint.size = Some(1),
        |s| staged(s).pvc = Presence::Absent,
    ];
    for change in changes {
        let mut s = at(RestoreStage::Saving);
        change(&mut s);
        s.cluster.recorded = report(&s).record;
        assert_eq!(next(&s), Some(RestoreStage::Cancelled));
        assert!(
            matches!(decide(&s), ClusterDecision::Act(ClusterAction::DeleteMember { name, .. }) if name.as_str() == "m8")
        );
        s.staged = None;
        assert_eq!(next(&s), Some(RestoreStage::Preparing));
    }
}

#[test]
fn the_new_member_starts_only_alone_and_never_as_a_new_cluster() {
    let does = |s: &ClusterSituation| {
        member::decide(&MemberSituation { recovery: role(s, &"m8".into()), ..situation(filled()) })
    };
    let mut s = at(RestoreStage::Starting);
    let instruction = JoinInstruction::Existing { initial_cluster: alone(8) };
    assert_eq!(
        does(&s),
        MemberDecision::Act(MemberAction::CreatePod {
            voter_label: false,
            instruction,
            pvc_uid: Some(pvc(8).uid),
            successor: None,
            budget: Default::default(),
        })
    );
    s.members[0].pod = Presence::Present(idle_pod(0));
    for s in [s, at(RestoreStage::Preparing), at(RestoreStage::Saving), at(RestoreStage::Fencing)] {
        assert!(matches!(does(&s), MemberDecision::Wait { .. }));
    }
}

#[test]
fn the_way_back_is_open_until_the_new_pod_is_ready_and_waits_for_its_end() {
    let mut s = at(RestoreStage::Starting);
    s.cluster.in_place = None;
    assert_eq!(report(&s).record.cluster_id, Some(RESTORED));
    staged(&mut s).pod = Presence::Present(idle_pod(8));
    s.cluster.recorded = report(&s).record;
    assert_eq!(
        (next(&s), role(&s, &"m0".into())),
        (Some(RestoreStage::Withdrawing), Some(RecoveryRole::Fenced))
    );
    (s.staged, s.pods_in_doubt_until) = (None, LATER);
    assert_eq!(next(&s), Some(RestoreStage::Withdrawing), "the new member's Pod may still appear");
    s.now = LATER;
    s.cluster.recorded = report(&s).record;
    assert_eq!((s.cluster.recorded.cluster_id, role(&s, &"m0".into())), (Some(CLUSTER), None));
}

#[test]
fn old_members_stay_stopped_with_their_volumes_and_are_not_recovered_from() {
    let mut s = at(RestoreStage::Growing);
    assert_eq!((next(&s), report(&s).spec_warnings), (Some(RestoreStage::Growing), None));
    let mut restored = list(vec![listed(8)]);
    restored.cluster_id = RESTORED;
    s.list = ObservedList::Known { at: NOW, list: restored };
    s.members[0].member.deleting = Some(NOW);
    assert_ne!(departure(&s, &"m0".into()), RemovalCheck::Go);
    assert_eq!(quorum_loss::role(&s, &"m0".into()), Some(RecoveryRole::Fenced));
    for mut s in [s, at(RestoreStage::Fencing)] {
        s.cluster.recover_from = Some("m1 force".into());
        assert!(report(&s).record.refused_recovery.unwrap().why.contains("restore"));
    }
}

#[test]
fn a_second_restore_begins_at_a_later_revision_even_if_the_clock_went_back() {
    let mut s = at(RestoreStage::Growing);
    let first = s.cluster.recorded.in_place.clone().unwrap();
    request(&mut s).replaces = Some(RESTORED);
    s.now = Time(1);
    let second = report(&s).record.in_place.unwrap();
    assert!(second.revision >= first.revision + 1_000_000_000);
    assert_eq!((second.member.as_str(), &second.replaced), ("m9", &first.replaced));
}

#[test]
fn a_member_that_comes_late_for_a_cancelled_restore_is_deleted_and_never_runs() {
    let (mut s, mut late) = (at(RestoreStage::Preparing), newcomer(7));
    (late.member.seed, late.member.restores, late.member.seed_cluster_id) = (true, true, ClusterId(9));
    s.list = ObservedList::Unknown { since: NOW };
    s.members.push(late.clone());
    // The first member of an earlier operator keeps its source.
    s.members[0].member.restores = true;
    assert!(
        matches!(decide(&s), ClusterDecision::Act(ClusterAction::DeleteMember { name, .. }) if name.as_str() == "m7")
    );
    let does = |m| member::decide(&MemberSituation { recovery: role(&s, &"m7".into()), ..situation(m) });
    assert!(matches!(does(late.clone()), MemberDecision::Wait { .. }));
    assert_eq!(does(leaving(late)), MemberDecision::Act(MemberAction::Release));
}

#[test]
fn the_version_of_the_replaced_members_allows_no_downgrade() {
    let (mut s, older) = (at(RestoreStage::Growing), Some(EtcdVersion::new(3, 5, 35)));
    s.members[0].member.recorded.version = older;
    s.cluster.blueprint.version = older;
    assert_eq!(upgrade::refused(&s).unwrap().0, Reason::VersionStepRefused);
}

#[test]
fn a_restore_ends_a_recovery_that_is_stuck_and_its_annotation_starts_no_other() {
    let stuck = |stage| {
        let mut s = at(stage);
        s.cluster.recover_from = Some("m0 force".into());
        s.cluster.recorded.recovery = Some(Recovery {
            request: "m0 force".into(),
            survivor: "m0".into(),
            phase: Phase::Rewriting,
            reached: None,
            others: vec!["m1".into(), "m2".into()],
            left_behind: vec![],
            revision_not_raised: None,
            has_damaged_wal: false,
            begun: NOW,
            ended: None,
        });
        s
    };
    let s = ClusterSituation { staged: None, ..stuck(RestoreStage::Preparing) };
    assert_eq!(decide(&s), ClusterDecision::Act(ClusterAction::StageMember));
    let s = stuck(RestoreStage::Fencing);
    assert_eq!(
        (role(&s, &"m0".into()), next(&s)),
        (Some(RecoveryRole::Fenced), Some(RestoreStage::Starting))
    );
    let mut s = stuck(RestoreStage::Starting);
    s.cluster.recorded = report(&s).record;
    s.members.push(*s.staged.take().unwrap());
    assert_eq!((s.cluster.recorded.cluster_id, report(&s).record.recovery), (Some(RESTORED), None));
    assert_eq!(
        ["m0", "m8"].map(|name| quorum_loss::role(&s, &name.into())),
        [Some(RecoveryRole::Fenced), None]
    );
}

const LATER: Time = Time(NOW.0 + 120_000);

/// What Progressing says while the new member has this Pod.
fn said_of(pod: PodView, stranded: Option<Time>) -> String {
    let mut s = at(RestoreStage::Preparing);
    s.now = LATER;
    let m = staged(&mut s);
    (m.member.restores, m.stranded) = (true, stranded);
    m.pod = Presence::Present(PodView { restore: Some(Restore::Waiting), ..pod });
    report(&s).progressing.message
}

#[test]
fn stop_first_is_advised_only_if_the_scheduler_names_no_volume() {
    for (why, advised) in [
        ("0/3 nodes are available: 3 Insufficient memory", true),
        ("0/3 nodes are available: 3 node(s) exceed max volume count", true),
        ("0/4 nodes are available: 1 Insufficient cpu, 3 node(s) had volume node affinity conflict", false),
        ("0/4 nodes are available: 4 node(s) didn't match PersistentVolume's node affinity", false),
        ("0/3 nodes are available: persistentvolumeclaim \"snapshots\" not found", false),
    ] {
        let trouble = Some(PodFailure::Unschedulable(why.into()));
        let message = said_of(PodView { trouble, ..idle_pod(8) }, None);
        assert!(message.contains(why) && message.contains("stopFirst") == advised, "{message}");
    }
}

#[test]
fn a_restore_pod_that_hangs_without_a_word_is_named() {
    assert!(said_of(PodView { created: LATER, ..idle_pod(8) }, None).contains("is being restored"));
    assert!(said_of(PodView { created: NOW, ..idle_pod(8) }, None).contains("m8 has not started"));
    let lost = said_of(PodView { deleting: true, ..idle_pod(8) }, Some(NOW));
    assert!(lost.contains("its node does not answer"), "{lost}");
}

#[test]
fn stop_first_stops_the_members_only_if_they_are_in_the_way() {
    for (why, stops) in [
        (None, false),
        (Some("3 Insufficient memory"), true),
        (Some("1 Insufficient cpu, 3 node(s) had volume node affinity conflict"), true),
        (Some("4 node(s) had volume node affinity conflict"), false),
        (Some("3 node(s) didn't match Pod's node affinity/selector"), false),
        (Some("3 node(s) had untolerated taint(s)"), false),
        (Some("persistentvolumeclaim \"snapshots\" not found"), false),
    ] {
        let mut s = at(RestoreStage::Preparing);
        request(&mut s).stop_first = true;
        let trouble = why.map(|why| PodFailure::Unschedulable(why.into()));
        staged(&mut s).member.restores = true;
        staged(&mut s).pod = Presence::Present(PodView { trouble, ..idle_pod(8) });
        assert_eq!(next(&s) == Some(RestoreStage::Saving), stops, "{why:?}");
        staged(&mut s).refused = Some("exceeded quota".into());
        staged(&mut s).pod = Presence::Absent;
        assert_eq!(next(&s), Some(RestoreStage::Saving));
        (staged(&mut s).pvc, staged(&mut s).member.recorded.pvc_uid) = (Presence::Absent, None);
        assert_eq!(next(&s), Some(RestoreStage::Preparing), "stopping frees no volume");
    }
}

#[test]
fn a_cluster_that_serves_is_not_stopped_while_the_pod_of_a_member_may_never_end() {
    for stage in [RestoreStage::Preparing, RestoreStage::Saving] {
        let mut s = at(stage);
        s.members[2] = dead(2);
        let said = report(&s).progressing;
        assert_eq!((next(&s), said.reason), (Some(stage), Reason::RestoreHeldBack));
        assert!(said.message.contains("member m2 does not answer"), "{said:?}");
        s.members = vec![dead(0), dead(1), dead(2)];
        assert_ne!(next(&s), Some(stage));
    }
}

#[test]
fn a_dead_cluster_waits_for_a_terminating_pod_before_fencing() {
    let mut s = at(RestoreStage::Saving);
    s.members = vec![dead(0), dead(1), dead(2)];
    assert_eq!(next(&s), Some(RestoreStage::Fencing));
    s.members[2] = terminating(2);
    assert_eq!(next(&s), Some(RestoreStage::Saving));
}

#[test]
fn no_retry_in_an_outage_discards_the_member_of_a_pending_restore() {
    let stays_paused = |is_requested: bool| {
        let mut s = asked();
        let request = s.cluster.in_place.take();
        steps::edit(&mut s, |b| b.pod = "more memory".into());
        let tries = steps::restart(&mut s);
        (0..3).for_each(|n| steps::crash_loop(&mut s, n));
        s.cluster.in_place = request.filter(|_| is_requested);
        steps::record(&mut s);
        s.members[tries].member.blueprint = blueprint();
        (0..3).for_each(|_| steps::record(&mut s));
        s.rollback().is_some()
    };
    assert_eq!([true, false].map(stays_paused), [true, false]);
}

/// A voter whose Pod has been Terminating since `NOW`. Its etcd has exited.
pub(crate) fn terminating(n: u64) -> MemberFacts {
    let pod = Presence::Present(PodView { deleting: true, ended: true, ..idle_pod(n) });
    MemberFacts { pod, no_progress_since: Some(NOW), ..dead(n) }
}

#[test]
fn a_cluster_that_serves_is_not_stopped_beside_a_terminating_pod_or_a_node_that_is_down() {
    let cases: [(&str, Change); 3] = [
        ("Pod m2 is Terminating", |s| s.members[2] = terminating(2)),
        ("Pod m2 is Terminating", |s| {
            s.members[2].pod = Presence::Present(PodView { deleting: true, ..pod(2) })
        }),
        ("Pod m2 cannot stop", |s| {
            let node = NodeView {
                name: "node".into(),
                zone: None,
                unschedulable: false,
                down: true,
                deleted: false,
            };
            s.nodes.of_members.insert(voter(2).member.uid, node);
        }),
    ];
    for stage in [RestoreStage::Preparing, RestoreStage::Saving] {
        for (cause, change) in cases {
            let mut s = at(stage);
            change(&mut s);
            let said = report(&s).progressing;
            assert_eq!((next(&s), said.reason), (Some(stage), Reason::RestoreHeldBack));
            assert!(said.message.contains(cause) && said.message.contains("delete its Node"), "{said:?}");
        }
    }
}

#[test]
fn a_pod_that_gets_stuck_after_the_others_have_stopped_ends_the_restore_if_they_have_a_quorum() {
    let mut s = at(RestoreStage::Fencing);
    s.members[2] = terminating(2);
    assert_eq!(next(&s), Some(RestoreStage::Fencing), "the Pod is within its grace period");
    s.now = LATER;
    let others_cannot_serve: [Change; 2] =
        [|s| s.members[1] = terminating(1), |s| s.members[1].pvc = Presence::Absent];
    for change in others_cannot_serve {
        let mut s = s.clone();
        change(&mut s);
        assert_eq!(next(&s), Some(RestoreStage::Fencing));
    }

    s.cluster.recorded = report(&s).record;
    assert_eq!((role(&s, &"m0".into()), role(&s, &"m8".into())), (None, Some(RecoveryRole::Discarded)));
    s.staged = None;
    let said = report(&s).progressing;
    assert_eq!((next(&s), said.reason), (Some(RestoreStage::Cancelled), Reason::RequestExpired));
    assert!(said.message.contains("Pod m2 is Terminating"), "{said:?}");
}

#[test]
fn a_restore_undoes_an_upgrade_with_the_rest_of_the_edit_and_no_old_member_gets_the_older_version() {
    let older = Some(EtcdVersion::new(3, 5, 35));
    for stage in
        [RestoreStage::Preparing, RestoreStage::Saving, RestoreStage::Fencing, RestoreStage::Starting]
    {
        let mut s = at(stage);
        let before = s.cluster.recorded.target.clone().unwrap().blueprint;
        (s.cluster.blueprint.version, s.cluster.blueprint.size) = (older, Some(1 << 40));
        if stage != RestoreStage::Starting {
            assert_eq!(next(&s), Some(RestoreStage::Cancelled), "the member has the newer version");
        }
        assert_eq!(report(&s).record.target.unwrap().blueprint.version, before.version);
        let wanted = s.cluster.blueprint.clone();
        staged(&mut s).member.blueprint = wanted.clone();
        let record = report(&s).record;
        assert_ne!(record.in_place.unwrap().stage, RestoreStage::Cancelled);
        let target = record.target.unwrap().blueprint;
        if stage == RestoreStage::Starting {
            assert_eq!((record.cluster_id, target), (Some(RESTORED), wanted));
        } else {
            assert_eq!(target.version, before.version, "{stage:?}");
        }
    }
}

#[test]
fn a_restore_stays_with_the_clock_and_begins_again_above_a_recovery_that_came_in_between() {
    let mut s = at(RestoreStage::Preparing);
    s.cluster.recorded.recovery = Some(Recovery {
        request: "m0".into(),
        survivor: "m0".into(),
        phase: Phase::Recovered,
        reached: None,
        others: vec![],
        left_behind: vec![],
        revision_not_raised: None,
        has_damaged_wal: false,
        begun: NOW,
        ended: Some(LATER),
    });
    s.now = Time(LATER.0 + 20_000);
    assert_eq!(next(&s), Some(RestoreStage::Cancelled));
    (s.cluster.recorded, s.staged) = (report(&s).record, None);
    s.cluster.recorded = report(&s).record;
    assert_eq!(s.cluster.recorded.in_place.as_ref().unwrap().revision, revision::at(s.now));
    assert_eq!(next(&s), Some(RestoreStage::Preparing));
}

#[test]
fn a_restore_ends_the_derived_quota_when_its_member_becomes_the_cluster_and_not_before() {
    let quotas = |mut s: ClusterSituation| {
        s.members.iter_mut().for_each(|m| m.member.blueprint.quota = GIB);
        s.cluster.recorded.target.as_mut().unwrap().blueprint.quota = GIB;
        s.cluster.recorded.derived.quota = Some(GIB);
        let record = report(&s).record;
        (record.derived.quota, record.target.unwrap().blueprint.quota)
    };
    let mut cancelled = at(RestoreStage::Preparing);
    cancelled.cluster.in_place = None;
    for s in [asked(), at(RestoreStage::Preparing), at(RestoreStage::Fencing), cancelled] {
        assert_eq!(quotas(s), (Some(GIB), GIB));
    }
    assert_eq!(quotas(at(RestoreStage::Starting)), (None, 2 * GIB));
}

#[test]
fn the_time_of_the_request_outlasts_a_new_attempt_but_not_a_withdrawal() {
    for (withdraws, requested) in [(false, NOW), (true, LATER)] {
        let mut s = at(RestoreStage::Preparing);
        staged(&mut s).member.blueprint.pod = "older".into();
        let request = s.cluster.in_place.take_if(|_| withdraws);
        s.cluster.recorded = report(&s).record;
        assert_eq!(s.cluster.recorded.in_place.as_ref().unwrap().stage, RestoreStage::Cancelled);
        (s.staged, s.now, s.cluster.in_place) = (None, LATER, s.cluster.in_place.take().or(request));
        let again = report(&s).record.in_place.unwrap();
        assert_eq!((again.stage, again.requested), (RestoreStage::Preparing, Some(requested)));
    }
}
