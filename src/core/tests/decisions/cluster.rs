//! `cluster::decide`: the order of what a cluster needs, and what is never done.

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, Wait},
    condition::ConditionStatus,
    etcd::ListedMember,
    ids::ClusterId,
    reason::Reason,
    record::*,
    situation::*,
    spec::*,
    time::Time,
    view::*,
};

use crate::fixtures::*;

fn creates(s: &ClusterSituation) -> bool {
    decide(s) == ClusterDecision::Act(ClusterAction::CreateMember { seed: false })
}

fn victim(s: &ClusterSituation) -> (String, Reason) {
    match decide(s) {
        ClusterDecision::Act(ClusterAction::DeleteMember { name, why, .. }) => (name.0, why),
        other => panic!("{other:?}"),
    }
}

fn waits(s: &ClusterSituation) -> Reason {
    match decide(s) {
        ClusterDecision::Wait(wait) => wait.reason(),
        other => panic!("{other:?}"),
    }
}

fn halt_reason(s: &ClusterSituation) -> Reason {
    match decide(s) {
        ClusterDecision::Halt { reason, .. } => reason,
        other => panic!("{other:?}"),
    }
}

fn voters(n: u64) -> Vec<MemberFacts> {
    (0..n).map(voter).collect()
}

#[test]
fn a_cluster_as_the_spec_says_needs_nothing() {
    for n in [1, 3, 5] {
        assert_eq!(decide(&cluster(n as usize, voters(n))), ClusterDecision::Settled);
    }
}

#[test]
fn services_come_first_and_are_put_right() {
    let mut s = unformed(vec![]);
    for object in Owned::OF_CLUSTER.iter().copied() {
        s.objects.insert(object, ObjectState::Absent);
        assert_eq!(decide(&s), ClusterDecision::Act(ClusterAction::Create(object)));
        s.objects.insert(object, ObjectState::Drifted);
        assert_eq!(decide(&s), ClusterDecision::Act(ClusterAction::Repair(object)));
        s.objects.insert(object, ObjectState::Unknown);
        assert_eq!(waits(&s), Reason::NotKnownYet);
        s.objects.insert(object, ObjectState::UpToDate);
    }
}

#[test]
fn a_client_service_is_not_narrowed_to_labelled_pods_while_a_voter_that_serves_has_no_label() {
    let mut s = cluster(3, voters(3));
    s.objects.insert(Owned::Service(ServiceKind::Client), ObjectState::Drifted);
    let repair = ClusterDecision::Act(ClusterAction::Repair(Owned::Service(ServiceKind::Client)));
    assert_eq!(decide(&s), repair);
    let unlabelled = |ready| Presence::Present(PodView { voter_label: false, ready, ..pod(1) });
    s.members[1].pod = unlabelled(true);
    assert_ne!(decide(&s), repair);
    s.members[1].pod = unlabelled(false);
    assert_eq!(decide(&s), repair, "it has no clients");
}

#[test]
fn a_foreign_headless_service_stops_the_first_member_and_a_foreign_client_service_nobody() {
    let mut s = unformed(vec![]);
    s.objects.insert(Owned::Service(ServiceKind::Headless), ObjectState::Foreign);
    assert_eq!(waits(&s), Reason::ForeignObject);
    let mut s = cluster(3, voters(3));
    s.objects.insert(Owned::Service(ServiceKind::Client), ObjectState::Foreign);
    assert_eq!(decide(&s), ClusterDecision::Settled);
}

#[test]
fn an_object_whose_kind_is_not_installed_is_told_and_holds_nothing_up() {
    let mut s = cluster(3, voters(2));
    let next = decide(&s);
    s.objects.insert(Owned::Service(ServiceKind::Client), ObjectState::NotInstalled);
    assert_eq!(decide(&s), next);
    let degraded = report(&s).degraded;
    assert_eq!((degraded.status, degraded.reason), (ConditionStatus::True, Reason::ObjectRefused));
    assert!(degraded.message.starts_with("Service c-client cannot be created"), "{}", degraded.message);
}

#[test]
fn there_is_one_seed_and_nobody_else_until_it_has_formed_the_cluster() {
    assert_eq!(decide(&unformed(vec![])), ClusterDecision::Act(ClusterAction::CreateMember { seed: true }));
    assert_eq!(waits(&unformed(vec![newcomer(0)])), Reason::WaitingForSeed);
    assert_eq!(waits(&unformed(vec![leaving(newcomer(0))])), Reason::WaitingForSeed);
}

#[test]
fn a_seed_that_lost_its_volume_before_the_cluster_formed_is_replaced() {
    let mut seed = MemberFacts { pod: Presence::Absent, probe: unknown(), ..voter(0) };
    seed.member.recorded = MemberRecord { pvc_uid: Some("pvc0".into()), ..MemberRecord::default() };
    let with = |pvc| unformed(vec![MemberFacts { pvc, ..seed.clone() }]);
    assert_eq!(waits(&with(Presence::Present(pvc(0)))), Reason::WaitingForSeed);
    assert_eq!(waits(&with(Presence::Unknown)), Reason::WaitingForSeed);
    let another = PvcView { uid: "another".into(), ..pvc(0) };
    assert_eq!(victim(&with(Presence::Present(another))), ("m0".into(), Reason::VolumeReplaced));
    let lost = with(Presence::Absent);
    assert_eq!(victim(&lost), ("m0".into(), Reason::VolumeMissing));
    let told = report(&lost).degraded.message;
    assert!(told.contains("no data yet") && !told.contains("snapshot"), "{told}");
    let serves = PvcView { deleting: true, ..pvc(0) };
    let forms =
        MemberFacts { pvc: Presence::Present(serves), pod: Presence::Present(pod(0)), ..seed.clone() };
    let forms = unformed(vec![MemberFacts { probe: answers(0), ..forms }]);
    assert_eq!(
        decide(&forms),
        ClusterDecision::Act(ClusterAction::PrepareMember),
        "it may form the cluster in this moment"
    );
}

// Somebody else may rewrite it for ever.
#[test]
fn metadata_that_nothing_relies_on_is_repaired_when_there_is_nothing_else_to_do() {
    let object = Owned::Service(ServiceKind::Client);
    let metadata_drift = |mut s: ClusterSituation| {
        s.metadata_drift = vec![MetadataDrift { object, entry: "label team=blue".into() }];
        s
    };
    let tidies =
        |s| decide(&metadata_drift(s)) == ClusterDecision::Act(ClusterAction::RepairMetadata(object));
    let whole = cluster(3, voters(3));
    assert!(tidies(whole.clone()));
    assert_eq!(report(&metadata_drift(whole.clone())), report(&whole), "nothing is told of it");
    assert!(tidies(cluster(3, vec![voter(0), voter(1), dead(2)])), "a dead voter is waited for");
    let lost = MemberFacts { pvc: Presence::Absent, ..dead(2) };
    assert_eq!(victim(&metadata_drift(cluster(3, vec![voter(0), voter(1), lost]))).0, "m2");
    assert!(creates(&metadata_drift(cluster(3, voters(2)))));
    assert_eq!(victim(&metadata_drift(cluster(3, voters(4)))).1, Reason::ScalingDown);
    let mut paused = whole.clone();
    paused.cluster.paused = true;
    assert_eq!(halt_reason(&metadata_drift(paused)), Reason::ReconcilePaused);
    let mut going = whole;
    going.cluster.deleting = true;
    assert_eq!(waits(&metadata_drift(going)), Reason::ClusterGone);
}

#[test]
fn of_two_seeds_the_one_that_has_not_got_as_far_goes_and_meanwhile_neither_does_anything() {
    let seed = |n| {
        let mut m = newcomer(n);
        m.member.seed = true;
        m
    };
    let mut started = seed(2);
    started.member.recorded.pvc_uid = Some("pvc2".into());
    let s = unformed(vec![seed(1), started]);
    assert_eq!(victim(&s), ("m1".into(), Reason::AnotherMemberFirst));
    assert!(etcd_operator_core::topics::halt::halt_reason(&s).is_some());
    let s = unformed(vec![seed(1), seed(2)]);
    assert_eq!(victim(&s).0, "m2", "the younger one");
    let s = unformed(vec![seed(1), leaving(seed(2))]);
    assert_eq!(waits(&s), Reason::WaitingForSeed);
}

#[test]
fn a_seed_that_etcd_does_not_list_in_a_formed_cluster_is_dropped() {
    let mut late = newcomer(9);
    late.member.seed = true;
    let mut s = cluster(3, voters(3));
    s.members.push(late);
    assert_eq!(victim(&s), ("m9".into(), Reason::RemovedFromEtcd));
}

#[test]
fn a_formed_cluster_without_members_is_never_formed_again() {
    assert_eq!(waits(&cluster(3, vec![])), Reason::AllMembersLost);
}

#[test]
fn when_every_member_is_to_leave_replacements_come_one_at_a_time() {
    let all: Vec<_> = voters(3).into_iter().map(leaving).collect();
    assert!(creates(&cluster(3, all.clone())));
    let mut s = cluster(3, all);
    s.members.push(newcomer(3));
    assert_eq!(waits(&s), Reason::MemberJoining);
}

#[test]
fn a_cluster_that_is_being_deleted_is_left_alone() {
    let mut s = cluster(3, voters(1));
    s.cluster.deleting = true;
    assert_eq!(waits(&s), Reason::ClusterGone);
}

#[test]
fn paused_or_refused_means_hands_off_before_anything_else() {
    let mut s = unformed(vec![]);
    s.objects.insert(Owned::Service(ServiceKind::Headless), ObjectState::Absent);
    s.cluster.refused.push(RefusedField { field: "spec.x".into(), why: "never".into() });
    assert_eq!(halt_reason(&s), Reason::InvalidSpec);
    s.cluster.paused = true;
    assert!(matches!(decide(&s), ClusterDecision::Halt { .. }));
}

#[test]
fn another_cluster_id_or_member_id_stops_everything() {
    let mut s = cluster(3, voters(3));
    let mut foreign = list(vec![listed(0), listed(1), listed(2)]);
    foreign.cluster_id = ClusterId(8);
    s.list = ObservedList::Known { at: NOW, list: foreign };
    assert_eq!(halt_reason(&s), Reason::ForeignClusterID);
    let mut s = cluster(3, voters(3));
    s.members[1].probe = serves(2);
    assert_eq!(halt_reason(&s), Reason::MemberIdMismatch);
}

#[test]
fn a_member_that_nobody_accounts_for_is_confirmed_live_and_then_left_to_a_person() {
    let mut s = cluster(3, voters(3));
    let mut members: Vec<_> = (0..3).map(listed).collect();
    members.push(learner(9));
    s.list = ObservedList::Known { at: NOW, list: list(members) };
    assert_eq!(decide(&s), ClusterDecision::ReadMembers);
    s.members_confirmed = Some(Time(NOW.0 - 1));
    assert_eq!(decide(&s), ClusterDecision::ReadMembers, "read before the list");
    s.members_confirmed = Some(NOW);
    assert_eq!(halt_reason(&s), Reason::UnexplainedMember);
}

#[test]
fn a_member_of_many_words_does_not_push_the_advice_out_of_the_message() {
    let mut s = cluster(3, voters(3));
    let mut members: Vec<_> = (0..3).map(listed).collect();
    let peer_urls = (10..2_000).map(url).collect();
    members.push(ListedMember { name: "ä".repeat(10_000), peer_urls, ..learner(9) });
    s.list = ObservedList::Known { at: NOW, list: list(members) };
    s.members_confirmed = Some(NOW);
    let ClusterDecision::Halt { facts, .. } = decide(&s) else { panic!("it goes on") };
    assert!(facts.len() < 1_500 && facts.ends_with("rejoin with its data"), "{} {facts}", facts.len());
}

#[test]
fn growth_is_one_member_at_a_time_and_only_at_full_strength() {
    assert!(creates(&cluster(3, voters(1))));
    assert!(creates(&cluster(5, voters(3))));
    let mut joining = cluster(3, voters(1));
    joining.members.push(newcomer(1));
    assert_eq!(waits(&joining), Reason::MemberJoining);
    // The counts match, and the last one is a learner.
    assert_eq!(waits(&cluster(3, vec![voter(0), voter(1), joined(2)])), Reason::MemberJoining);
    assert_eq!(waits(&cluster(3, vec![voter(0), dead(1)])), Reason::MembersUnhealthy);
    let mut blind = cluster(3, voters(1));
    blind.list = ObservedList::Unknown { since: Time(0) };
    assert_eq!(waits(&blind), Reason::NotKnownYet);
}

#[test]
fn a_dead_voter_is_gone_before_its_replacement_comes() {
    let s = cluster(3, vec![voter(0), voter(1), leaving(dead(2))]);
    assert_eq!(waits(&s), Reason::MembersUnhealthy);
    assert!(creates(&cluster(3, voters(2))));
}

#[test]
fn a_healthy_voter_is_replaced_before_it_goes() {
    assert!(creates(&cluster(3, vec![voter(0), voter(1), leaving(voter(2))])));
    let s = cluster(3, vec![voter(0), voter(1), leaving(voter(2)), voter(3)]);
    assert_eq!(waits(&s), Reason::MemberLeaving);
    let s = cluster(3, vec![voter(0), leaving(voter(1)), leaving(voter(2)), voter(3)]);
    assert_eq!(waits(&s), Reason::MemberLeaving, "one voter more than wanted, not two");
}

#[test]
fn who_never_joined_goes_first_then_who_is_dead_then_who_does_not_lead_the_youngest_first() {
    let mut s = cluster(3, voters(3));
    s.members.push(newcomer(3));
    assert_eq!(victim(&s), ("m3".into(), Reason::ScalingDown));
    let s = cluster(3, vec![dead(0), voter(1), voter(2), voter(3)]);
    assert_eq!(victim(&s).0, "m0");
    let s = cluster(1, vec![voter(0), voter(1), voter(2)]);
    assert_eq!(victim(&s).0, "m2", "m0 leads");
    let s = cluster(1, vec![voter(0), voter(1)]);
    assert_eq!(victim(&s).0, "m1");
}

#[test]
fn no_healthy_voter_goes_while_another_one_is_down_or_unknown() {
    let s = cluster(3, vec![voter(0), voter(1), voter(2), voter(3), leaving(dead(4))]);
    assert_eq!(waits(&s), Reason::MemberLeaving);
    let unseen = MemberFacts { probe: unknown(), ..voter(2) };
    let s = cluster(2, vec![voter(0), unseen, voter(3)]);
    assert_eq!(waits(&s), Reason::MembersUnhealthy);
}

#[test]
fn only_one_member_is_on_its_way_out_at_a_time() {
    let s = cluster(1, vec![voter(0), voter(1), leaving(voter(2))]);
    assert_eq!(waits(&s), Reason::MemberLeaving);
}

#[test]
fn without_a_quorum_nobody_is_deleted() {
    let lost = MemberFacts { pvc: Presence::Absent, ..joined(3) };
    let decision = decide(&cluster(4, vec![voter(0), dead(1), dead(2), lost]));
    assert!(!matches!(decision, ClusterDecision::Act(ClusterAction::DeleteMember { .. })), "{decision:?}");
    assert_eq!(waits(&cluster(3, vec![dead(0), dead(1), dead(2)])), Reason::MembersUnhealthy);
}

#[test]
fn a_member_that_etcd_removed_makes_room() {
    let mut s = cluster(3, voters(3));
    s.list = ObservedList::Known { at: NOW, list: list(vec![listed(0), listed(1)]) };
    assert_eq!(victim(&s), ("m2".into(), Reason::RemovedFromEtcd));
}

#[test]
fn before_the_target_is_recorded_nothing_is_created() {
    let mut s = unformed(vec![]);
    s.cluster.recorded.target = None;
    assert_eq!(waits(&s), Reason::InProgress);
}

// A member is deleted and the size lowered while nobody looks; both are seen in the same moment.
#[test]
fn nobody_is_made_for_a_number_that_the_spec_no_longer_asks_for() {
    let mut s = cluster(3, vec![voter(0), voter(1), leaving(voter(2))]);
    s.cluster.replicas = 1;
    assert_eq!(decide(&s), ClusterDecision::Wait(Wait::InProgress));
    s.cluster.replicas = 3;
    assert_eq!(decide(&s), ClusterDecision::Act(ClusterAction::CreateMember { seed: false }));
}
