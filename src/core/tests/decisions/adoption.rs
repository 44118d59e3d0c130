//! What a cluster does about members, Pods and volumes of its name that it does not own.

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, MemberAction, MemberDecision},
    condition::ConditionStatus,
    former::{
        AdoptionBlocker, FormerMember,
        Ownership::{self, Absent, Orphan, Taken},
    },
    ids::{ClusterId, PeerUrl},
    member,
    reason::Reason,
    record::*,
    situation::*,
    time::Time,
    version::EtcdVersion,
    view::*,
};

use crate::fixtures::*;

fn former(n: u64, [member, pod, pvc]: [Ownership; 3]) -> FormerMember {
    FormerMember {
        name: format!("m{n}").into(),
        member,
        pod,
        pvc,
        memory: false,
        voter_label: pod != Absent,
        cluster_id: (pvc != Absent).then_some(CLUSTER),
        version: blueprint().version,
        recovered: None,
        same_token: false,
        obstacle: None,
    }
}

pub(crate) fn volume(n: u64) -> FormerMember {
    former(n, [Absent, Absent, Orphan])
}

fn beside(former: Vec<FormerMember>) -> ClusterSituation {
    ClusterSituation { former, ..unformed(vec![]) }
}

/// Just adopted: etcd has not answered from its volume.
fn adopted(n: u64) -> MemberFacts {
    let mut m = MemberFacts { pvc: Presence::Present(PvcView { claimed: false, ..pvc(n) }), ..newcomer(n) };
    (m.member.adopted, m.member.recorded.pvc_uid) = (true, Some(pvc(n).uid));
    m
}

fn adopts_as(n: u64, dormant: bool) -> ClusterDecision {
    ClusterDecision::Act(ClusterAction::Adopt { name: format!("m{n}").into(), like: None, dormant })
}

fn adopts(n: u64) -> ClusterDecision {
    adopts_as(n, true)
}

/// The message with which everything stops.
fn stopped(s: &ClusterSituation) -> String {
    let ClusterDecision::Halt { reason: Reason::FormerCluster, facts } = decide(s) else {
        panic!("{:?}", decide(s))
    };
    let told = report(s);
    assert_eq!(
        (told.available.status, told.degraded.status),
        (ConditionStatus::False, ConditionStatus::True)
    );
    assert_eq!((&told.available.message, told.record.cluster_id), (&facts, None));
    facts
}

#[test]
fn no_seed_is_created_while_anything_of_a_former_member_exists_whoever_owns_it() {
    let all = [Absent, Orphan, Taken];
    for left in
        all.into_iter().flat_map(|a| all.into_iter().flat_map(move |b| all.map(|c| [a, b, c]))).skip(1)
    {
        let s = beside(vec![former(0, left)]);
        if left[2] == Orphan && left[0] != Taken {
            assert_eq!(decide(&s), adopts_as(0, left[1] != Orphan), "{left:?}");
        } else {
            assert!(stopped(&s).contains("m0"), "{left:?}");
        }
    }
}

#[test]
fn ambiguous_evidence_stops_with_the_step_that_keeps_the_data_first() {
    let with = |obstacle| FormerMember { obstacle: Some(obstacle), ..volume(1) };
    for (other, keeps) in [
        (FormerMember { cluster_id: Some(ClusterId(8)), ..volume(1) }, "left-behind=true"),
        (with(AdoptionBlocker::RestoreSource), "create it without bootstrap"),
        (with(AdoptionBlocker::Namespace("prod".into())), "Put them back into prod"),
        (with(AdoptionBlocker::NoRecord), "Put their EtcdMembers back"),
    ] {
        let message = stopped(&beside(vec![volume(0), other]));
        assert!(message.find(keeps).unwrap() < message.find("destroys").unwrap(), "{message}");
    }
    let newer = FormerMember { version: Some(EtcdVersion::new(3, 7, 3)), ..volume(1) };
    assert_eq!(decide(&beside(vec![volume(0), newer.clone()])), adopts(0), "an upgrade that is taken back");
    assert!(stopped(&beside(vec![newer])).contains("Set spec.version to 3.7.3"));
    assert!(stopped(&beside(vec![with(AdoptionBlocker::LeftBehind)])).contains("had continued without them"));
    let marked = FormerMember { cluster_id: Some(ClusterId(8)), ..with(AdoptionBlocker::LeftBehind) };
    assert_eq!(decide(&beside(vec![volume(0), marked])), adopts(0));
}

#[test]
fn with_adopt_only_a_cluster_that_comes_back_first_waits_for_its_volumes() {
    let mut s = beside(vec![]);
    s.cluster.adopt_only = true;
    assert!(stopped(&s).contains("remove the annotation etcd-operator.cozystack.io/adopt-only"));
    s.former = vec![volume(0)];
    assert_eq!(decide(&s), adopts(0));
}

/// A volume that records a recovery.
fn recovered(n: u64) -> FormerMember {
    FormerMember { recovered: Some(Time(7_000)), ..volume(n) }
}

#[test]
fn volumes_from_both_sides_of_a_recovery_are_not_adopted_together_although_the_status_is_lost() {
    let mut s = beside(vec![recovered(0), volume(1), volume(2), recovered(3)]);
    let message = stopped(&s);
    assert!(message.contains("data-m1 data-m2 are from before a quorum recovery"), "{message}");
    assert!(message.contains("continued in data-m0 data-m3"), "{message}");
    s.former[1..3].iter_mut().for_each(|f| f.obstacle = Some(AdoptionBlocker::LeftBehind));
    assert_eq!(decide(&s), adopts(0));

    s.former.retain(|f| f.obstacle.is_some());
    s.members = vec![adopted(0)];
    s.members[0].pvc = Presence::Present(PvcView { claimed: false, recovered: Some(Time(7_000)), ..pvc(0) });
    assert_eq!(report(&s).record.recovered, Some(Time(7_000)));
}

#[test]
fn a_formed_cluster_adopts_no_volume_from_the_other_side_of_a_recovery() {
    for (own, same, other) in [(Some(Time(7_000)), recovered(7), volume(7)), (None, volume(7), recovered(7))]
    {
        let mut s = cluster(3, vec![voter(0), voter(1), voter(2)]);
        (s.cluster.recorded.recovered, s.former) = (own, vec![same]);
        assert_eq!(decide(&s), adopts(7));
        s.former = vec![other];
        assert_eq!(
            (decide(&s), report(&s).degraded.reason),
            (ClusterDecision::Settled, Reason::FormerCluster)
        );
        assert_eq!(report(&s).record.recovered, own);
    }
}

#[test]
fn a_seed_that_has_not_formed_gives_way_to_volumes_that_come_late() {
    let mut s = beside(vec![volume(1)]);
    s.members = vec![voter(0)];
    assert!(
        matches!(decide(&s), ClusterDecision::Act(ClusterAction::DeleteMember { name, .. }) if name.0 == "m0")
    );
    assert_eq!(report(&s).record.cluster_id, None);
}

#[test]
fn the_cluster_id_comes_from_the_volumes_or_else_from_etcd_and_an_old_request_for_a_recovery_is_refused() {
    let mut s = unformed(vec![adopted(0), adopted(1)]);
    s.cluster.recover_from = Some("m0 force".into());
    let record = report(&s).record;
    assert_eq!((record.cluster_id, record.target, record.recovery), (Some(CLUSTER), None, None));
    assert_eq!(record.refused_recovery.unwrap().request, "m0 force");

    s.cluster.recover_from = None;
    for (m, n) in s.members.iter_mut().zip(0..) {
        (m.pvc, m.pod) =
            (Presence::Present(PvcView { cluster_id: None, ..pvc(n) }), Presence::Present(pod(n)));
    }
    s.members[0].probe = serves(0);
    assert_eq!(report(&s).record.cluster_id, None, "the other has not been asked");
    s.members[1].probe = serves(1);
    assert_eq!(report(&s).record.cluster_id, Some(CLUSTER));
    if let etcd_operator_core::etcd::Probe::Answered { status, .. } = &mut s.members[1].probe {
        status.cluster_id = ClusterId(8);
    }
    assert!(stopped(&s).contains("hold different clusters"));
}

#[test]
fn a_cluster_takes_the_largest_quota_and_snapshot_count_of_its_adopted_members_unless_its_spec_has_them() {
    let taken = |quotas: [u64; 2], count: Option<u64>, explicit: bool| {
        let mut s = unformed(vec![adopted(0), adopted(1)]);
        for (m, quota) in s.members.iter_mut().zip(quotas) {
            (m.member.blueprint.quota, m.member.blueprint.snapshot_count) = (quota, count);
        }
        (s.cluster.has_quota, s.cluster.blueprint.snapshot_count) = (explicit, explicit.then_some(500));
        let derived = report(&s).record.derived;
        s.cluster.recorded = report(&s).record;
        let target = report(&s).record.target.unwrap().blueprint;
        assert!(explicit || (target.quota, target.snapshot_count) == (quotas[1], count), "{target:?}");
        (derived.quota, derived.snapshot_count)
    };
    assert_eq!(taken([GIB, 8 * GIB], Some(170), false), (Some(8 * GIB), Some(170)));
    assert_eq!(taken([GIB, 2 * GIB], None, false), (None, None), "etcd's defaults stay");
    assert_eq!(taken([GIB, GIB], Some(170), true), (None, None));
}

#[test]
fn an_adopted_member_never_gets_an_empty_volume_and_never_forms_or_joins() {
    let unformed = |m| MemberSituation {
        owner: Owner::Present { cluster_id: None, halt_reason: None },
        list: ObservedList::Unknown { since: Time(0) },
        ..situation(m)
    };
    let instruction = JoinInstruction::Existing { initial_cluster: alone(0) };
    let starts = MemberDecision::Act(MemberAction::CreatePod {
        instruction,
        pvc_uid: Some(pvc(0).uid),
        successor: None,
        voter_label: false,
        budget: Default::default(),
    });
    assert_eq!(member::decide(&unformed(adopted(0))), starts);
    let mut waits = MemberFacts { pvc: Presence::Absent, ..adopted(0) };
    waits.member.recorded.pvc_uid = None;
    assert!(matches!(
        member::decide(&unformed(waits)),
        MemberDecision::Wait { reason: Reason::VolumeMissing, .. }
    ));
    assert!(matches!(
        member::decide(&situation(adopted(5))),
        MemberDecision::Wait { reason: Reason::RemovedFromEtcd, .. }
    ));
}

#[test]
fn a_volume_is_claimed_when_etcd_has_answered_from_it_and_is_never_deleted_before() {
    let mut m = MemberFacts { pvc: adopted(1).pvc, ..voter(1) };
    m.member.adopted = true;
    assert_eq!(
        member::decide(&situation(m)),
        MemberDecision::Act(MemberAction::ClaimPvc { pvc_uid: pvc(1).uid })
    );
    let s = MemberSituation { removed: true, ..situation(leaving(adopted(5))) };
    assert_eq!(member::decide(&s), MemberDecision::Act(MemberAction::LeavePvcBehind { pvc_uid: pvc(5).uid }));
}

#[test]
fn too_few_volumes_name_the_steps_and_one_of_them_can_be_recovered_from() {
    let mut s = cluster(3, vec![adopted(0)]);
    s.list = ObservedList::Unknown { since: Time(0) };
    let told = report(&s).degraded;
    assert_eq!((told.status, told.reason), (ConditionStatus::True, Reason::QuorumLost));
    assert!(told.message.find("keeps all data").unwrap() < told.message.find("loses").unwrap());
    s.cluster.recover_from = Some("m0 force".into());
    assert_eq!(report(&s).record.recovery.map(|r| r.phase), Some(Phase::Fencing));
    s.members.push(MemberFacts { pod: Presence::Present(idle_pod(1)), probe: learns(1), ..adopted(1) });
    assert!(report(&s).record.recovery.is_some(), "the volume of a learner is in the way");
}

#[test]
fn a_member_of_which_only_etcd_knows_gets_an_etcdmember_if_its_address_is_like_the_others() {
    let with_third = |host: &str| {
        let mut s = cluster(3, vec![voter(0), voter(1), voter(2)]);
        s.members.pop();
        s.members[0].member.adopted = true;
        if let ObservedList::Known { list, .. } = &mut s.list {
            list.members[2].peer_urls = vec![PeerUrl(format!("http://{host}:2380"))];
        }
        decide(&s)
    };
    let adopt = ClusterAction::Adopt { name: "m2".into(), like: Some("m0".into()), dormant: false };
    assert_eq!(with_third("m2.c.ns.svc"), ClusterDecision::Act(adopt));
    for stranger in ["m2.c.other.svc", "by-hand.c.ns.svc", "10.0.0.1"] {
        assert_eq!(with_third(stranger), ClusterDecision::ReadMembers, "{stranger}");
    }
}

#[test]
fn a_pod_whose_patch_fails_keeps_no_other_in_the_client_service() {
    let mut s = cluster(3, vec![voter(0), voter(1), voter(2)]);
    let foreign = |n| FormerMember { cluster_id: Some(ClusterId(8)), ..former(n, [Absent, Orphan, Orphan]) };
    let hide = |name: &str| ClusterAction::RemoveVoterLabel { name: name.into() };
    s.former = vec![foreign(7), foreign(8)];
    s.in_backoff = hide("m7").non_blocking_key().into_iter().collect();
    assert_eq!(decide(&s), ClusterDecision::Act(hide("m8")));
}

#[test]
fn a_formed_cluster_adopts_its_own_and_hides_the_pods_of_another() {
    let mut s = cluster(3, vec![voter(0), voter(1), voter(2)]);
    s.former = vec![FormerMember { cluster_id: Some(ClusterId(8)), ..former(7, [Absent, Orphan, Orphan]) }];
    assert_eq!(decide(&s), ClusterDecision::Act(ClusterAction::RemoveVoterLabel { name: "m7".into() }));
    s.former[0].voter_label = false;
    assert_eq!((decide(&s), report(&s).degraded.reason), (ClusterDecision::Settled, Reason::FormerCluster));
    for kept in [
        FormerMember { obstacle: Some(AdoptionBlocker::LeftBehind), ..volume(7) },
        FormerMember { cluster_id: None, ..volume(7) },
    ] {
        s.former = vec![kept];
        assert_eq!(
            (decide(&s), report(&s).degraded.status),
            (ClusterDecision::Settled, ConditionStatus::False)
        );
    }
    (s.members, s.list) = (vec![], ObservedList::Unknown { since: Time(0) });
    for own in [volume(2), FormerMember { same_token: true, ..former(2, [Orphan, Absent, Absent]) }] {
        let adopt = adopts_as(2, own.pvc == Orphan);
        s.former = vec![own];
        assert_eq!((decide(&s), report(&s).available.status), (adopt, ConditionStatus::Unknown));
    }
}

#[test]
fn a_cluster_is_not_done_until_retain_is_in_effect() {
    let mut s = cluster(3, vec![voter(0), voter(1), voter(2)]);
    s.cluster.unretained = Some("PVC data-m0".into());
    let told = report(&s).progressing;
    assert!(told.status == ConditionStatus::True && told.message.contains("PVC data-m0"), "{told:?}");
}

#[test]
fn a_pvc_that_a_person_has_put_back_under_a_members_name_is_not_deleted_with_it() {
    let mut m = leaving(MemberFacts { pod: Presence::Absent, ..voter(5) });
    (m.pvc, m.member.recorded.is_voter) =
        (Presence::Present(PvcView { uid: "again".into(), ..pvc(5) }), false);
    let decision = member::decide(&MemberSituation { removed: true, ..situation(m) });
    assert_eq!(decision, MemberDecision::Act(MemberAction::LeavePvcBehind { pvc_uid: "again".into() }));
}

#[test]
fn claims_without_labels_stop_the_cluster_with_the_command_that_labels_them() {
    let bare = |n| FormerMember { obstacle: Some(AdoptionBlocker::NoLabels), cluster_id: None, ..volume(n) };
    let message = stopped(&beside(vec![volume(0), bare(1), bare(2)]));
    assert!(message.contains("for m in m1 m2; do kubectl label --overwrite pvc data-$m"), "{message}");
    assert!(message.contains("left-behind=true") && !message.contains("destroys"), "{message}");
}

/// Three members that were adopted without Pods, and the status that has recorded their cluster ID.
pub(crate) fn recreated() -> ClusterSituation {
    let mut s = unformed((0..3).map(adopted).collect());
    s.members.iter_mut().for_each(|m| m.member.dormant = true);
    assert!(!matches!(decide(&s), ClusterDecision::Act(ClusterAction::WakeMember { .. })));
    s.cluster.recorded = report(&s).record;
    s
}

#[test]
fn the_settings_that_most_volumes_record_are_the_last_good_revision() {
    let mut s = recreated();
    assert_eq!(report(&s).record.last_good, None, "the manifest is the same");
    s.cluster.blueprint.pod = "500 cores".into();
    s.members[2].member.blueprint.pod = "abandoned".into();
    s.cluster.recorded = report(&s).record;
    assert_eq!(s.cluster.recorded.last_good.as_ref().unwrap().blueprint.pod, blueprint().pod);
    assert_eq!(report(&s).record.last_good, s.cluster.recorded.last_good, "no member has run yet");
}

#[test]
fn no_recovery_is_advised_for_members_whose_pods_do_not_start() {
    let mut s = recreated();
    s.cluster.recorded = report(&s).record;
    for (m, n) in s.members.iter_mut().zip(0..) {
        let trouble = Some(PodFailure::ImagePull("no such image".into()));
        (m.member.dormant, m.pod) =
            (false, Presence::Present(PodView { trouble, started: false, running: false, ..idle_pod(n) }));
    }
    s.now = Time(s.now.0 + 3_600_000);
    let told = report(&s);
    assert!(told.available.message.contains("correct it"), "{:?}", told.available);
    for condition in [told.available, told.degraded, told.progressing] {
        assert!(!condition.message.contains("recover"), "{condition:?}");
    }
}
