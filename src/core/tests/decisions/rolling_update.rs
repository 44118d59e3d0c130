//! A changed spec on its way to the members: in place, one volume and one Pod at a time, and never past a member
//! that does not come back. Versions that etcd cannot step to are not taken up.

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, MemberAction, MemberDecision, Part, Wait},
    condition::ConditionStatus,
    etcd::Probe,
    guard::Change,
    member::decide as decide_member,
    reason::Reason,
    situation::*,
    spec::*,
    time::Time,
    topics::rollout::upgrade,
    version::EtcdVersion,
    view::*,
};

use crate::fixtures::*;

pub(crate) fn edited(mut s: ClusterSituation, edit: impl Fn(&mut Blueprint)) -> ClusterSituation {
    let mut wanted = blueprint();
    edit(&mut wanted);
    s.cluster.blueprint = wanted.clone();
    let replicas = s.cluster.replicas;
    s.cluster.recorded.target = Some(Target { replicas, blueprint: wanted });
    s
}

fn resources(b: &mut Blueprint) {
    b.pod = "other resources".into();
}

pub(crate) fn updated(s: &ClusterSituation) -> Option<(String, Part, Option<Permit>)> {
    match decide(s) {
        ClusterDecision::Act(ClusterAction::UpdateMember { name, part, permit, .. }) => {
            Some((name.0, part, permit))
        }
        _ => None,
    }
}

pub(crate) fn permit(n: u64) -> Permit {
    Permit { reason: Reason::SpecChanged, pod_uid: Some(format!("pod{n}").into()), generation: 2 }
}

/// The permit of a member that was down.
fn of_down() -> Permit {
    Permit { pod_uid: None, ..permit(0) }
}

fn permitted(mut m: MemberFacts, n: u64) -> MemberFacts {
    m.member.permit = Some(permit(n));
    m
}

fn renewed(mut m: MemberFacts) -> MemberFacts {
    resources(&mut m.member.blueprint);
    m
}

pub(crate) fn three() -> Vec<MemberFacts> {
    (0..3).map(voter).collect()
}

#[test]
fn followers_are_restarted_first_and_the_leader_last() {
    let s = edited(cluster(3, three()), resources);
    assert_eq!(updated(&s), Some(("m1".into(), Part::Pod, Some(permit(1)))));
    let s = edited(cluster(3, vec![voter(0), renewed(voter(1)), renewed(voter(2))]), resources);
    assert_eq!(updated(&s), Some(("m0".into(), Part::Pod, Some(permit(0)))), "m0 leads");
}

#[test]
fn nobody_follows_while_a_permit_is_open_or_a_voter_does_not_serve() {
    let s = edited(cluster(3, vec![voter(0), renewed(permitted(voter(1), 1)), voter(2)]), resources);
    assert_eq!(decide(&s), ClusterDecision::Wait(Wait::RollingUpdate));
    let s = edited(cluster(3, vec![voter(0), renewed(dead(1)), voter(2)]), resources);
    assert_eq!(decide(&s), ClusterDecision::Wait(Wait::MembersUnhealthy));
}

#[test]
fn a_member_that_does_not_come_back_stops_the_roll_and_is_named() {
    let trouble = Some(PodFailure::ImagePull("image etcd:v9 cannot be pulled".into()));
    let stuck = MemberFacts {
        pod: Presence::Present(PodView { uid: "new".into(), trouble, ..idle_pod(1) }),
        ..dead(1)
    };
    let s = edited(cluster(3, vec![voter(0), renewed(permitted(stuck, 1)), voter(2)]), resources);
    assert_eq!(decide(&s), ClusterDecision::Wait(Wait::RollingUpdate));
    let r = report(&s);
    assert_eq!((r.progressing.status, r.progressing.reason), (ConditionStatus::True, Reason::RollingUpdate));
    assert!(r.progressing.message.contains("cannot be pulled"), "{}", r.progressing.message);
    assert_eq!((r.degraded.status, r.degraded.reason), (ConditionStatus::True, Reason::ImagePullFailed));
    // The correction reaches the broken one first, and nobody else.
    let corrected = edited(s, |b| b.pod = "corrected".into());
    let again = Permit { reason: Reason::SpecChanged, pod_uid: Some("new".into()), generation: 2 };
    assert_eq!(updated(&corrected), Some(("m1".into(), Part::Pod, Some(again))));
}

#[test]
fn an_undone_edit_reaches_a_voter_that_runs_and_does_not_serve() {
    let cut_off = MemberFacts { probe: answers(4), no_progress_since: Some(Time(0)), ..renewed(dead(4)) };
    let mut s = cluster(5, vec![renewed(permitted(voter(0), 0)), voter(1), voter(2), voter(3), cut_off]);
    assert_eq!(updated(&s), Some(("m0".into(), Part::Pod, None)), "its restart has not begun");
    s.members[0].member.blueprint = blueprint();
    assert_eq!(updated(&s), Some(("m4".into(), Part::Pod, Some(of_down()))));
    let waits = |why: &str, change: fn(&mut ClusterSituation)| {
        let mut s = s.clone();
        change(&mut s);
        assert!(matches!(decide(&s), ClusterDecision::Wait(_)), "{why}: {:?}", decide(&s));
    };
    waits("up to date", |s| s.members[4].member.blueprint = blueprint());
    waits("not for long", |s| s.members[4].no_progress_since = Some(NOW));
    waits("its kubelet is served", |s| s.members[4].pod = voter(4).pod);
    waits("an unpadded log", |s| {
        s.padding = 1;
        s.members.iter_mut().for_each(|m| m.member.blueprint.version = "3.5.35".parse().ok());
    });
    waits("catching up", |s| {
        s.members[4].probe = Probe::Answered { at: NOW, status: status(4), linearizable: false };
        s.members[4].no_progress_since = Some(NOW);
    });
    s.members[3].probe = answers(3);
    assert_eq!(updated(&s).unwrap().0, "m4", "the quorum does not count on it");
}

#[test]
fn an_undone_edit_withdraws_a_restart_that_has_not_begun() {
    let with_pod = |mut m: MemberFacts, change: fn(&mut PodView)| {
        let Presence::Present(pod) = &mut m.pod else { panic!("no Pod") };
        change(pod);
        m
    };
    let mut waiting = with_pod(renewed(permitted(voter(0), 0)), |pod| pod.made_from = 1);
    (waiting.member.generation, waiting.member.pod_generation) = (2, 2);
    let mut s = cluster(3, vec![waiting, renewed(voter(1)), renewed(voter(2))]);
    let is_withdrawn = |s: &ClusterSituation| member_in(s, 0).restart == RestartMethod::Withdraw;
    assert!(!is_withdrawn(&edited(s.clone(), resources)), "still wanted");
    assert_eq!(updated(&s), Some(("m0".into(), Part::Pod, None)), "its spec is taken back first");
    let member = &mut s.members[0].member;
    (member.blueprint, member.generation, member.pod_generation) = (blueprint(), 3, 3);
    s.members[2] = renewed(dead(2));
    assert_eq!(decide_member(&member_in(&s, 0)), MemberDecision::Act(MemberAction::ClearPermit));
    let waiting = s.members[0].clone();
    for (why, m) in [
        ("evicted", with_pod(waiting.clone(), |pod| pod.deleting = true)),
        ("no generation", with_pod(waiting.clone(), |pod| pod.made_from = 0)),
        ("not serving", MemberFacts { probe: answers(0), ..waiting }),
    ] {
        assert!(!is_withdrawn(&cluster(3, vec![m, voter(1), voter(2)])), "{why}");
    }
    s.members[0].member.permit = None;
    assert_eq!(updated(&s), Some(("m2".into(), Part::Pod, Some(of_down()))));
    s.members[2] = renewed(voter(2));
    assert_eq!(updated(&edited(s, resources)).unwrap().0, "m0", "the edit is made again");
}

#[test]
fn a_voter_that_stays_down_does_not_wait_for_a_restart_that_it_blocks() {
    let down = |since| MemberFacts { no_progress_since: Some(since), ..dead(0) };
    let next = |m0, m1, m2| {
        updated(&edited(cluster(5, vec![m0, renewed(permitted(m1, 1)), m2, voter(3), voter(4)]), resources))
    };
    let goes = Some(("m0".into(), Part::Pod, Some(of_down())));
    assert_eq!(next(down(Time(0)), voter(1), voter(2)), goes);
    assert_eq!(next(down(NOW), voter(1), voter(2)), None, "a grant may be in flight");
    assert_eq!(next(down(NOW), dead(1), voter(2)), None, "the restart has begun");
    assert_eq!(next(down(Time(0)), dead(1), voter(2)), None, "the restart has begun");
    assert_eq!(next(down(NOW), dead(1), renewed(voter(2))), goes, "the spec works on another member");
}

#[test]
fn what_was_there_when_the_cluster_was_taken_over_is_told_and_waits_for_an_edit() {
    let mut s = edited(cluster(3, three()), resources);
    s.cluster.recorded.drift = None;
    assert_eq!(report(&s).record.drift, Some(Drift::Accepted));
    s.cluster.recorded.drift = Some(Drift::Accepted);
    assert_eq!(decide(&s), ClusterDecision::Settled);
    assert!(report(&s).progressing.message.contains("m0 m1 m2"), "{}", report(&s).progressing.message);
    s.cluster.blueprint.pod = "edited".into();
    assert_eq!(report(&s).record.drift, Some(Drift::Rolled));
    let mut fresh = unformed(vec![]);
    fresh.cluster.recorded.drift = None;
    fresh.cluster.recorded.target = None;
    assert_eq!(report(&fresh).record.drift, Some(Drift::Rolled));
}

#[test]
fn at_first_sight_an_edit_that_nobody_has_taken_up_waits_like_those_before_it() {
    let first_sight = |edit: fn(&mut Blueprint)| {
        let mut s = cluster(3, three());
        s.cluster.recorded.drift = None;
        edit(&mut s.cluster.blueprint);
        let record = report(&s).record;
        assert_eq!(record.target.as_ref().map(|target| &target.blueprint), Some(&s.cluster.blueprint));
        record.drift
    };
    assert_eq!(first_sight(resources), Some(Drift::Accepted));
    assert_eq!(
        first_sight(|b| b.size = Some(2 * SIZE)),
        Some(Drift::Accepted),
        "a volume may need another Pod to grow"
    );
    assert_eq!(first_sight(|b| b.metadata = "labels".into()), Some(Drift::Rolled), "they restart nothing");
}

#[test]
fn a_cluster_that_was_taken_over_grows_and_restarts_nobody() {
    let mut s = edited(cluster(3, three()), resources);
    s.cluster.recorded.drift = Some(Drift::Accepted);
    s.cluster.replicas = 5;
    let record = report(&s).record;
    assert_eq!(record.drift, Some(Drift::Accepted));
    s.cluster.recorded = record;
    s.pdb = PdbState::Present { min_available: 3, right: true };
    assert_eq!(decide(&s), ClusterDecision::Act(ClusterAction::CreateMember { seed: false }));
}

#[test]
fn with_on_delete_the_spec_waits_for_the_next_pod() {
    let mut s = edited(cluster(3, three()), resources);
    s.cluster.is_rolling_update = false;
    assert_eq!(updated(&s), Some(("m0".into(), Part::Pod, None)));
}

#[test]
fn with_on_delete_and_no_quorum_the_conditions_name_the_pods_to_delete() {
    for trouble in [Some(PodFailure::Unschedulable("no node".into())), None] {
        let mut s = cluster(3, vec![behind(0, 4), behind(1, 1), behind(2, 1)]);
        (s.cluster.is_rolling_update, s.cluster.recorded.progress_deadline) = (false, Some(NOW));
        (0..3).for_each(|n| crate::steps::stop(&mut s, n, trouble.clone()));
        let r = report(&s);
        for condition in [r.degraded, r.progressing] {
            let advice = "With OnDelete, delete these Pods to give them the spec: m1 m2";
            assert!(condition.message.ends_with(advice), "{condition:?}");
        }
    }
}

/// Its spec was brought up to generation 4 with OnDelete, and nobody has deleted the Pod, made from generation `from`.
fn behind(n: u64, from: u64) -> MemberFacts {
    let mut m = voter(n);
    (m.member.generation, m.member.pod_generation) = (5, 4);
    MemberFacts { pod: Presence::Present(PodView { made_from: from, ..pod(n) }), ..m }
}

#[test]
fn when_restarts_are_allowed_again_the_pods_that_waited_are_restarted_one_by_one_and_no_others() {
    let mut s = cluster(3, vec![behind(0, 3), behind(1, 4), behind(2, 1)]);
    s.cluster.is_rolling_update = false;
    assert_eq!(decide(&s), ClusterDecision::Settled);
    s.cluster.is_rolling_update = true;
    let permit = Permit { generation: 6, ..permit(2) };
    assert_eq!(updated(&s), Some(("m2".into(), Part::Pod, Some(permit))));
    s.members[2] = behind(2, 5);
    assert_eq!(updated(&s).map(|u| u.0), Some("m0".into()), "it leads");
    s.members[0] = behind(0, 4);
    assert_eq!(decide(&s), ClusterDecision::Settled);
}

#[test]
fn a_pod_that_does_not_tell_what_it_was_made_from_is_never_restarted_for_it() {
    assert_eq!(decide(&cluster(3, vec![voter(0), voter(1), behind(2, 0)])), ClusterDecision::Settled);
    let mut taken_over = cluster(3, vec![voter(0), voter(1), behind(2, 1)]);
    taken_over.cluster.recorded.drift = Some(Drift::Accepted);
    assert_eq!(decide(&taken_over), ClusterDecision::Settled);
    // Notes that are damaged: no Pod could ever be new enough.
    let mut beyond = behind(2, 5);
    beyond.member.pod_generation = 99;
    assert_eq!(decide(&cluster(3, vec![voter(0), voter(1), beyond])), ClusterDecision::Settled);
}

#[test]
fn a_member_that_does_not_run_takes_up_what_waited_for_its_next_pod_before_all_else() {
    let mut stuck = behind(2, 1);
    stuck.probe = silent();
    stuck.pod = Presence::Present(PodView { made_from: 1, ..idle_pod(2) });
    let mut s = cluster(3, vec![voter(0), voter(1), stuck]);
    assert_eq!(updated(&s).map(|u| u.0), Some("m2".into()));
    s.members[2].member.permit = Some(Permit { generation: 5, ..permit(2) });
    assert_eq!(updated(&s), None, "its restart is on its way already");
    s.members[2].member.permit = None;
    s.cluster.is_rolling_update = false;
    assert_eq!(updated(&s), None);
}

// Found by the simulation: the Pod was on its way, made from the old spec, and the restart cost the quorum.
#[test]
fn a_member_in_memory_whose_pod_is_on_its_way_gets_no_permit_that_would_take_its_data() {
    let in_memory = |mut m: MemberFacts| {
        m.member.memory = true;
        m.pvc = Presence::Absent;
        m
    };
    let mut coming = in_memory(newcomer(2));
    coming.member.initial_cluster = alone(2);
    let s = edited(
        cluster(3, vec![renewed(in_memory(voter(0))), renewed(in_memory(voter(1))), coming]),
        resources,
    );
    assert_eq!(updated(&s), Some(("m2".into(), Part::Pod, None)));
    let came = renewed(in_memory(behind(2, 1)));
    let s =
        edited(cluster(3, vec![renewed(in_memory(voter(0))), renewed(in_memory(voter(1))), came]), resources);
    assert!(
        matches!(decide(&s), ClusterDecision::Act(ClusterAction::DeleteMember { .. })),
        "replaced, its successor first: {:?}",
        decide(&s)
    );
}

#[test]
fn labels_reach_everybody_in_place() {
    let s = edited(cluster(3, vec![voter(0), dead(1), voter(2)]), |b| b.metadata = "labels".into());
    assert_eq!(updated(&s), Some(("m0".into(), Part::Metadata, None)));
}

// A Pod that goes takes memory with it.
#[test]
fn a_member_in_memory_is_replaced_and_not_restarted() {
    let members = three().into_iter().map(|mut m| {
        m.member.memory = true;
        m.pvc = Presence::Absent;
        m
    });
    let s = edited(cluster(3, members.collect()), resources);
    assert!(
        matches!(decide(&s), ClusterDecision::Act(ClusterAction::DeleteMember { .. })),
        "{:?}",
        decide(&s)
    );
}

#[test]
fn no_new_member_waits_for_a_rollout() {
    let s = edited(cluster(5, (0..4).map(voter).collect()), resources);
    assert_eq!(decide(&s), ClusterDecision::Act(ClusterAction::CreateMember { seed: false }));
    let s = edited(cluster(3, vec![voter(0), voter(1), leaving(voter(2))]), resources);
    assert_eq!(decide(&s), ClusterDecision::Act(ClusterAction::CreateMember { seed: false }));
}

fn restart(m: MemberFacts, granted: bool) -> MemberDecision {
    let mut s = member_in(&cluster(3, vec![voter(0), m, voter(2)]), 1);
    s.facts.member.recorded.ready = s.facts.probe.serves();
    s.granted = granted;
    decide_member(&s)
}

#[test]
fn a_permitted_restart_is_asked_for_granted_and_then_an_eviction() {
    let m = permitted(voter(1), 1);
    let ask = Change::Restart { peer_url: url(1), pod_uid: "pod1".into() };
    assert_eq!(restart(m.clone(), false), MemberDecision::Ask(ask));
    let evict = MemberAction::EvictPod { pod_uid: "pod1".into(), why: Reason::SpecChanged };
    assert_eq!(restart(m, true), MemberDecision::Act(evict));
    let delete = MemberAction::DeletePod {
        pod_uid: "pod1".into(),
        ready: false,
        grace: None,
        why: Reason::SpecChanged,
    };
    assert_eq!(restart(permitted(dead(1), 1), false), MemberDecision::Act(delete));
}

#[test]
fn a_crashing_pod_gets_the_shortest_grace_period_that_is_no_forced_deletion() {
    let mut m = permitted(dead(1), 1);
    crate::steps::pod_of(&mut m).trouble = Some(PodFailure::OutOfMemory);
    let decision = restart(m, false);
    assert!(
        matches!(decision, MemberDecision::Act(MemberAction::DeletePod { grace: Some(1), .. })),
        "{decision:?}"
    );
}

#[test]
fn a_permit_is_cleared_when_another_pod_serves_and_not_before() {
    let with_pod = |m: MemberFacts, made_from| {
        let ready = m.probe.serves();
        let pod = PodView { made_from, ready, ..pod(1) };
        MemberFacts { pod: Presence::Present(pod), ..permitted(m, 9) }
    };
    assert_eq!(restart(with_pod(voter(1), 2), false), MemberDecision::Act(MemberAction::ClearPermit));
    assert!(matches!(restart(with_pod(dead(1), 2), false), MemberDecision::Wait { .. }));
}

// A Pod that an eviction took meanwhile is made again from what the store shows, which may be the old spec.
#[test]
fn another_pod_that_was_made_from_the_old_spec_goes_as_well() {
    let old = restart(permitted(voter(1), 9), false);
    assert!(matches!(old, MemberDecision::Ask(Change::Restart { .. })), "{old:?}");
}

#[test]
fn a_member_without_a_pod_takes_up_the_spec_with_a_permit_for_whatever_pod_comes() {
    let gone = MemberFacts { pod: Presence::Absent, probe: unknown(), ..voter(1) };
    let mut s = edited(cluster(3, vec![voter(0), gone, voter(2)]), resources);
    let permit = Permit { reason: Reason::SpecChanged, pod_uid: None, generation: 2 };
    assert_eq!(Permit::from_text(&permit.to_text()), Some(permit.clone()));
    assert_eq!(updated(&s), Some(("m1".into(), Part::Pod, Some(permit))));
    s.members[1].member.dormant = true;
    assert_eq!(updated(&s), Some(("m1".into(), Part::Pod, None)), "none comes while it is paused");
    s.members[1] = leaving(s.members[1].clone());
    assert_eq!(
        updated(&s),
        Some(("m1".into(), Part::Pod, None)),
        "it wakes to leave, beside members of the new spec"
    );
}

#[test]
fn who_is_needed_for_the_quorum_comes_back_with_the_spec_that_it_had_until_the_new_one_has_proved_itself() {
    let node_gone =
        || MemberFacts { pod: Presence::Present(PodView { deleting: true, ..idle_pod(2) }), ..dead(2) };
    let deleted = || MemberFacts { pod: Presence::Absent, probe: unknown(), ..voter(1) };
    for needed in [deleted(), dead(1)] {
        let with = |m0, m2| edited(cluster(3, vec![m0, needed.clone(), m2]), resources);
        assert_eq!(updated(&with(voter(0), node_gone())), None);
        assert_eq!(updated(&with(renewed(voter(0)), node_gone())).unwrap().0, "m1", "m0 runs with it");
        assert_eq!(updated(&with(voter(0), voter(2))).unwrap().0, "m1", "the others are a quorum");
        // What it has does not run either, so the edit may be the correction.
        let mut broken = with(voter(0), node_gone());
        let trouble = Some(PodFailure::Unschedulable("no node".into()));
        broken.members[1] =
            MemberFacts { pod: Presence::Present(PodView { trouble, ..idle_pod(1) }), ..dead(1) };
        assert_eq!(updated(&broken).unwrap().0, "m1");
    }
    // The API server refuses every Pod that is made from what they have.
    let refused =
        |n| MemberFacts { pod: Presence::Absent, probe: unknown(), refused: Some("no".into()), ..voter(n) };
    for all in [1, 3] {
        let s = edited(cluster(all, (0..all as u64).map(refused).collect()), resources);
        assert_eq!(updated(&s).unwrap().0, "m0", "{all} members");
    }
    let starting = |now| {
        let pod = Presence::Present(PodView { ip: None, created: Time(0), ..idle_pod(0) });
        let m = MemberFacts { pod, probe: unknown(), no_progress_since: Some(Time(0)), ..voter(0) };
        let mut s = edited(cluster(1, vec![m]), resources);
        s.now = now;
        updated(&s)
    };
    assert_eq!(starting(Time(59_000)), None);
    assert_eq!(starting(Time(60_000)).unwrap().0, "m0");
}

// The guard refuses its restart while another voter is gone. Then its own process ends for a moment.
#[test]
fn a_permit_that_is_still_refused_ends_no_pod_that_the_quorum_needs() {
    let with = |m0: MemberFacts, m1: MemberFacts| {
        member_in(&cluster(3, vec![m0, permitted(renewed(m1), 1), dead(2)]), 1).restart
            == RestartMethod::Unguarded
    };
    assert!(!with(voter(0), dead(1)), "its kubelet starts it again with the spec that it had");
    assert!(with(renewed(voter(0)), dead(1)), "another one runs with the new spec");
    let last_up = Some(LastUp { served: false, ..last_up("pod1", 0) });
    assert!(with(voter(0), MemberFacts { last_up, ..dead(1) }), "it never served with what it has");
    let trouble = Some(PodFailure::ImagePull("no such image".into()));
    let pod = Presence::Present(PodView { trouble, ..idle_pod(1) });
    assert!(with(voter(0), MemberFacts { pod, ..dead(1) }), "its kubelet cannot start it again");
    let mut m = permitted(dead(1), 1);
    m.member.recorded.ready = false;
    let needed = member_in(&cluster(3, vec![voter(0), renewed(m), dead(2)]), 1);
    let ask = Change::Restart { peer_url: url(1), pod_uid: "pod1".into() };
    assert_eq!(decide_member(&needed), MemberDecision::Ask(ask));
}

#[test]
fn a_new_operator_does_not_take_a_pod_that_it_has_not_seen_for_one_that_never_served() {
    let pod = PodView { restarts: 1, ..idle_pod(1) };
    let m1 = MemberFacts { last_up: Some(LastUp::after(None, &pod)), pod: Presence::Present(pod), ..dead(1) };
    let s = cluster(3, vec![voter(0), permitted(renewed(m1), 1), dead(2)]);
    assert_eq!(member_in(&s, 1).restart, RestartMethod::Evict);
}

// The Pods were restored with a spec that etcd does not start with, and crashed for long before they were adopted.
#[test]
fn an_adopted_pod_that_keeps_crashing_gets_the_corrected_spec_although_another_restart_never_ends() {
    let crashing = |n, message: &str, restarts| {
        let trouble = Some(PodFailure::CrashLooping(message.into()));
        PodView { started: false, trouble, restarts, ..idle_pod(n) }
    };
    let restored = |n| {
        let first = PodView { outdated: true, made_from: 0, ..crashing(n, "exec format error", 40) };
        let last_up = Some(LastUp::after(None, &first));
        let pod = Presence::Present(first);
        let mut m = MemberFacts { pod, last_up, ..dead(n) };
        m.member.adopted = true;
        m
    };
    let empty = PodView { made_from: 2, ..crashing(0, "cannot fetch cluster info from peer urls", 1) };
    let emptied = permitted(MemberFacts { pod: Presence::Present(empty), ..dead(0) }, 9);
    let next = |members: Vec<MemberFacts>| {
        let mut s = cluster(members.len(), members);
        s.list = ObservedList::Unknown { since: Time(0) };
        updated(&s).map(|(name, ..)| name)
    };
    assert_eq!(next(vec![restored(2)]).as_deref(), Some("m2"), "alone");
    assert_eq!(next(vec![emptied, dead(1), restored(2)]).as_deref(), Some("m2"));
}

#[test]
fn two_voters_get_their_third_before_either_restarts() {
    let s = edited(cluster(3, vec![voter(0), voter(1)]), resources);
    assert_eq!(decide(&s), ClusterDecision::Act(ClusterAction::CreateMember { seed: false }));
    let m1 = MemberSituation {
        granted: true,
        ..member_in(&cluster(3, vec![voter(0), permitted(voter(1), 1)]), 1)
    };
    assert_eq!(decide_member(&m1), MemberDecision::Settled, "its permit is from before the loss");
    assert!(
        updated(&edited(cluster(2, vec![voter(0), voter(1)]), resources)).is_some(),
        "no third is wanted"
    );
}

#[test]
fn a_spec_that_fails_reaches_no_voter_that_waits_for_a_node() {
    let stuck = |n, trouble, made_from| MemberFacts {
        pod: Presence::Present(PodView { trouble: Some(trouble), started: false, made_from, ..idle_pod(n) }),
        ..dead(n)
    };
    let m1 = renewed(permitted(stuck(1, PodFailure::ImagePull("typo".into()), 2), 9));
    let m2 = stuck(2, PodFailure::Unschedulable("no node".into()), 1);
    assert_eq!(updated(&edited(cluster(3, vec![voter(0), m1, m2]), resources)), None);
}

#[test]
fn a_voter_in_memory_is_not_given_up_for_a_spec_that_no_member_runs_with() {
    let mut all = vec![voter(0), voter(1), dead(2)];
    for m in &mut all {
        (m.member.memory, m.pvc) = (true, Presence::Absent);
    }
    assert_eq!(decide(&edited(cluster(3, all), resources)), ClusterDecision::Wait(Wait::MembersUnhealthy));
}

#[test]
fn a_damaged_permit_is_no_permit() {
    let good = permit(1);
    assert_eq!(Permit::from_text(&good.to_text()), Some(good));
    for bad in ["", "/", "SpecChanged", "SpecChanged/2", "SpecChanged/x/uid", "Nonsense/2/uid", "/2/uid"] {
        assert_eq!(Permit::from_text(bad), None, "{bad:?}");
    }
}

fn step(running: &[&str], wanted: &str) -> Option<String> {
    let version = |text: &str| text.parse::<EtcdVersion>().unwrap();
    let members = running.iter().enumerate().map(|(n, text)| {
        let mut m = voter(n as u64);
        (m.member.recorded.version, m.member.blueprint.version) = (Some(version(text)), Some(version(text)));
        m
    });
    let mut s = cluster(3, members.collect());
    s.cluster.blueprint.version = Some(version(wanted));
    let target = s.cluster.recorded.target.as_mut().unwrap();
    target.blueprint.version = Some(version(running[0]));
    let (reason, message) = upgrade::refused(&s)?;
    assert_eq!(reason, Reason::VersionStepRefused);
    let r = report(&s);
    assert_eq!(r.record.target, s.cluster.recorded.target, "it is not taken up");
    assert_eq!((r.progressing.status, r.progressing.reason), (ConditionStatus::False, reason));
    assert!(!matches!(decide(&s), ClusterDecision::Halt { .. }), "the cluster goes on as it is");
    Some(message)
}

#[test]
fn versions_move_between_patches_and_up_one_minor() {
    for (running, wanted) in [
        (["3.6.15"; 3], "3.6.20"),
        (["3.6.15"; 3], "3.6.1"),
        (["3.6.15"; 3], "3.7.0"),
        (["3.5.32"; 3], "3.6.16"),
        (["3.6.11"; 3], "3.7.3"),
        (["3.6.16", "3.5.26", "3.5.26"], "3.5.30"),
    ] {
        assert_eq!(step(&running, wanted), None, "{running:?} to {wanted}");
    }
    for (running, wanted, told) in [
        (["3.5.30"; 3], "3.7.0", "one minor at a time"),
        (["3.6.15"; 3], "3.5.30", "cannot be downgraded"),
        (["3.7.0", "3.7.0", "3.5.30"], "3.7.1", "one minor at a time"),
        (["3.7.1"; 3], "3.6.16", "cannot be downgraded"),
    ] {
        let message = step(&running, wanted).unwrap_or_else(|| panic!("{running:?} to {wanted} is taken up"));
        assert!(message.contains(told), "{message}");
    }
}

#[test]
fn every_member_must_run_a_patch_of_3_5_that_is_safe_before_3_6() {
    let message = step(&["3.5.26", "3.5.26", "3.5.19"], "3.6.16").expect("it is taken up");
    assert!(message.contains("m2") && message.contains("3.5.19") && message.contains("3.5.26"), "{message}");
}

#[test]
fn an_upgrade_begins_only_from_the_patch_that_etcds_guide_asks_for() {
    for (running, wanted, least) in [
        (["3.5.35", "3.5.31", "3.5.35"], "3.6.16", "3.5.32"),
        (["3.6.16", "3.6.10", "3.6.16"], "3.7.3", "3.6.11"),
    ] {
        let message = step(&running, wanted).expect("it is taken up");
        assert!(message.contains("m1") && message.contains(&format!("Set version to {least}")), "{message}");
    }
}

#[test]
fn an_upgrade_that_began_from_an_older_patch_can_be_corrected_finished_and_taken_back() {
    for (running, wanted) in [
        (["3.7.2", "3.6.4", "3.6.4"], "3.7.3"),
        (["3.6.4", "3.7.2", "3.6.4"], "3.7.2"),
        (["3.7.2", "3.6.4", "3.6.4"], "3.6.4"),
        (["3.6.15", "3.5.26", "3.5.26"], "3.6.16"),
    ] {
        assert_eq!(step(&running, wanted), None, "{running:?} to {wanted}");
    }
}

/// The request for a restart that nobody has had yet.
fn asked(mut s: ClusterSituation) -> ClusterSituation {
    s.cluster.restart = Some("noon".into());
    s
}

fn answered(mut m: MemberFacts) -> MemberFacts {
    m.member.restart = Some("noon".into());
    m
}

fn ends(n: u64) -> Option<Permit> {
    let pod_uid = Some(format!("pod{n}").into());
    Some(Permit { reason: Reason::RestartRequested, pod_uid, generation: 0 })
}

#[test]
fn a_restart_that_a_person_asks_for_reaches_each_member_once_and_the_leader_last() {
    let s = asked(cluster(3, three()));
    assert_eq!(updated(&s), Some(("m1".into(), Part::Restart, ends(1))));
    let s = asked(cluster(3, vec![voter(0), answered(permitted(voter(1), 1)), voter(2)]));
    assert_eq!(decide(&s), ClusterDecision::Wait(Wait::RollingUpdate));
    let s = asked(cluster(3, vec![voter(0), answered(voter(1)), answered(voter(2))]));
    assert_eq!(updated(&s), Some(("m0".into(), Part::Restart, ends(0))), "m0 leads");
    let mut s = asked(cluster(3, three().into_iter().map(answered).collect()));
    assert_eq!(decide(&s), ClusterDecision::Settled);
    s.cluster.restart = None;
    assert_eq!(decide(&s), ClusterDecision::Settled, "the annotation was taken off");
}

#[test]
fn a_restart_is_made_where_a_changed_spec_restarts_nothing() {
    let mut s = asked(cluster(3, three()));
    s.cluster.is_rolling_update = false;
    assert_eq!(updated(&s), Some(("m1".into(), Part::Restart, ends(1))));
    let mut s = asked(edited(cluster(3, three()), resources));
    s.cluster.recorded.drift = Some(Drift::Accepted);
    assert_eq!(updated(&s), Some(("m1".into(), Part::Restart, ends(1))), "with the spec that it has");
}

#[test]
fn a_member_that_hangs_is_restarted_before_those_that_serve() {
    let s = asked(cluster(3, vec![voter(0), voter(1), dead(2)]));
    assert_eq!(updated(&s), Some(("m2".into(), Part::Restart, ends(2))));
    let s = asked(cluster(3, vec![voter(0), voter(1), answered(dead(2))]));
    assert_eq!(decide(&s), ClusterDecision::Wait(Wait::MembersUnhealthy));
    let mut in_memory = dead(2);
    in_memory.member.memory = true;
    let s = asked(cluster(3, vec![voter(0), voter(1), in_memory]));
    assert_eq!(decide(&s), ClusterDecision::Wait(Wait::MembersUnhealthy), "its data would go with the Pod");
}

#[test]
fn a_member_without_a_pod_needs_no_restart() {
    let gone = MemberFacts { pod: Presence::Absent, ..dead(2) };
    let s = asked(cluster(3, vec![answered(voter(0)), answered(voter(1)), gone]));
    assert_eq!(updated(&s), Some(("m2".into(), Part::Restart, None)));
}
