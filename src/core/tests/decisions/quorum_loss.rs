//! Recovery from quorum loss: which requests are accepted or refused, and the order of the steps.

use std::time::Duration;

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, MemberAction, MemberDecision, Wait},
    condition::ConditionStatus,
    diagnosis,
    etcd::{MemberStatus, Probe},
    former::{AdoptionBlocker, FormerMember},
    login::Login,
    member::decide as decide_member,
    reason::Reason,
    record::*,
    situation::*,
    status::stuck_in,
    time::Time,
    topics::{
        membership::removal_check::departure,
        recovery::quorum_loss::{LONGEST_REQUEST, role, step},
    },
    version::EtcdVersion,
    view::*,
};

use crate::fixtures::*;

/// It answers without a quorum, and has got so far.
fn has(n: u64, term: u64, index: u64) -> MemberFacts {
    let status = MemberStatus { leader: None, term, raft_index: index, ..status(n) };
    MemberFacts {
        probe: Probe::Answered { at: NOW, status, linearizable: false },
        pod: Presence::Present(PodView { ready: false, ..pod(n) }),
        ..voter(n)
    }
}

/// Its volume is gone, and no Pod is made.
fn lost(n: u64) -> MemberFacts {
    MemberFacts { probe: unknown(), pod: Presence::Absent, pvc: Presence::Absent, ..voter(n) }
}

/// Two of three are lost for good, and a person names the one that is left.
fn asked(request: &str) -> ClusterSituation {
    let mut s = cluster(3, vec![has(0, 2, 5_000), lost(1), lost(2)]);
    s.list = ObservedList::Unknown { since: NOW };
    s.cluster.recover_from = Some(request.into());
    s
}

pub(crate) fn under_way(phase: Phase) -> ClusterSituation {
    let mut s = asked("m0");
    s.cluster.recorded.recovery = Some(Recovery {
        request: "m0".into(),
        survivor: "m0".into(),
        phase,
        reached: Some((2, 5_000)),
        others: vec!["m1".into(), "m2".into()],
        left_behind: vec![],
        revision_not_raised: None,
        has_damaged_wal: false,
        begun: Time(NOW.0 - 60_000),
        ended: None,
    });
    s.members[1..].iter_mut().for_each(|m| m.role = Some(RecoveryRole::Fenced));
    s
}

fn recorded(s: &ClusterSituation) -> Option<Phase> {
    report(s).record.recovery.map(|r| r.phase)
}

fn refusal(s: &ClusterSituation) -> String {
    let said = report(s);
    assert_eq!(said.record.recovery, s.cluster.recorded.recovery, "it is not taken up");
    let warning = said.spec_warnings.expect("a refusal is told");
    assert_eq!((warning.status, warning.reason), (ConditionStatus::True, Reason::RecoveryRefused));
    let refused = said.record.refused_recovery.clone().expect("a refusal is recorded");
    assert_eq!(Some(&refused.request), s.cluster.recover_from.as_ref());
    assert_eq!(warning.message, refused.why);
    refused.why
}

fn fenced(n: u64) -> MemberFacts {
    MemberFacts { role: Some(RecoveryRole::Fenced), ..leaving(lost(n)) }
}

fn recovery_pod(n: u64) -> PodView {
    PodView {
        uid: "flag".into(),
        is_recovery: true,
        voter_label: false,
        ready: false,
        started: false,
        ..pod(n)
    }
}

/// A recovery Pod whose agent has succeeded.
fn rewritten(n: u64) -> PodView {
    PodView { has_rewritten: true, ended: true, running: false, ..recovery_pod(n) }
}

#[test]
fn a_named_voter_that_answers_is_taken_up_and_told() {
    let s = asked("m0");
    let said = report(&s);
    let r = said.record.recovery.clone().expect("it is taken up");
    assert_eq!((r.phase, r.reached, r.survivor.as_str()), (Phase::Fencing, Some((2, 5_000)), "m0"));
    assert_eq!(r.others, vec!["m1".into(), "m2".into()]);
    assert_eq!(said.record.refused_recovery, None);
    assert!(step(&s, &said.record).is_some_and(|(reason, _)| reason == Reason::Recovering));
    let mut later = s;
    later.cluster.recorded = said.record;
    assert_eq!(step(&later, &report(&later).record), None, "told once");
}

#[test]
fn a_request_while_a_quorum_stands_is_refused_and_does_not_act_when_it_is_lost_later() {
    let mut s = cluster(3, vec![voter(0), voter(1), dead(2)]);
    s.cluster.recover_from = Some("m0".into());
    assert!(refusal(&s).contains("hold a quorum"));
    let record = report(&s).record;
    let mut later = asked("m0");
    later.cluster.recorded = record;
    assert!(refusal(&later).contains("hold a quorum"));
    later.cluster.recover_from = Some("m0 now".into());
    assert_eq!(recorded(&later), Some(Phase::Fencing), "in other words it is another request");
}

#[test]
fn where_nobody_can_log_in_without_a_quorum_a_forced_request_is_taken_up() {
    let unseen = |n: u64| {
        let pod = PodView { ready: false, ..pod(n) };
        MemberFacts { probe: unknown(), pod: Presence::Present(pod), ..voter(n) }
    };
    let mut s = cluster(3, vec![unseen(0), lost(1), lost(2)]);
    s.cluster.recover_from = Some("m0".into());
    assert_eq!(recorded(&s), None, "it may not have been looked at yet");
    s.login = Login::Unanswered;
    assert!(refusal(&s).contains("no login without a quorum") && refusal(&s).contains("add force"));
    let mut later = s.clone();
    later.now = s.now + std::time::Duration::from_secs(120);
    assert!(!report(&later).progressing.message.contains("NetworkPolicies"));
    s.cluster.recover_from = Some("m0 force".into());
    assert_eq!(recorded(&s), Some(Phase::Fencing));
    // The survivor may have a password that was changed while it was down.
    (s.cluster.recorded, s.login) = (report(&s).record, Login::Refused);
    let told = report(&s).degraded;
    assert_eq!(told.reason, Reason::AuthRequiredNotConfigured);
    assert!(told.message.contains("recovery from member m0"), "{}", told.message);
}

#[test]
fn a_refusal_is_forgotten_with_its_request() {
    let mut s = asked("m7");
    assert!(refusal(&s).contains("no member m7. Name one of the voters: m0 m1 m2"));
    s.cluster.recorded = report(&s).record;
    s.cluster.recover_from = None;
    assert_eq!(report(&s).record.refused_recovery, None);
    assert_eq!(report(&s).spec_warnings, None);
}

#[test]
fn a_member_behind_another_that_answers_is_refused_unless_it_is_forced() {
    // A later term is not more data.
    for (mine, theirs) in [((2, 5_000), (2, 5_001)), ((3, 4_000), (2, 5_000))] {
        let mut s = asked("m0");
        s.members[0] = has(0, mine.0, mine.1);
        s.members[1] = has(1, theirs.0, theirs.1);
        let why = refusal(&s);
        assert!(why.contains(&format!("m1 up to index {}", theirs.1)), "{why}");
        assert!(why.contains("Name m1"), "{why}");
        s.cluster.recover_from = Some("m0 force".into());
        assert_eq!(recorded(&s), Some(Phase::Fencing));
        s.cluster.recover_from = Some("m1".into());
        assert_eq!(recorded(&s), Some(Phase::Fencing));
    }
    let mut even = asked("m0");
    even.members[1] = has(1, 2, 5_000);
    assert_eq!(recorded(&even), Some(Phase::Fencing), "as much is enough");
}

#[test]
fn a_member_that_does_not_answer_is_refused_unless_it_is_forced() {
    let mut s = asked("m0");
    s.members[0] = dead(0);
    assert!(refusal(&s).contains("m0 does not answer"));
    s.cluster.recover_from = Some("m0 force".into());
    assert_eq!(recorded(&s), Some(Phase::Fencing));
}

// The operator may be cut off from members that serve. Who is told so writes `force` at once.
#[test]
fn a_recovery_is_refused_while_a_kubelet_sees_a_quorum_even_if_it_is_forced() {
    for request in ["m0", "m0 force"] {
        for ready in 0..3 {
            let mut s = asked(request);
            s.members = (0..3).map(dead).collect();
            s.members[ready] = cut_off(ready as u64);
            let why = refusal(&s);
            assert!(why.contains(&format!("Pod m{ready} is Ready")) && !why.contains("add force"), "{why}");
        }
    }
    let mut s = under_way(Phase::Fencing);
    s.members[1] = cut_off(1);
    assert_eq!(recorded(&s), Some(Phase::Cancelled), "the quorum has come back, unseen by the operator");
}

// The kubelet probes less often than the operator.
#[test]
fn the_ready_pod_of_a_member_without_a_leader_holds_a_recovery_back_only_beside_a_quorum_of_ready_pods() {
    let still_ready = |n| MemberFacts { pod: Presence::Present(pod(n)), ..has(n, 2, 5_000) };
    let mut s = asked("m0");
    s.members[0] = still_ready(0);
    assert_eq!(recorded(&s), Some(Phase::Fencing));
    s.members[1] = still_ready(1);
    let said = report(&s);
    assert_eq!((said.record.recovery, said.record.refused_recovery), (None, None), "they may be electing");
}

#[test]
fn pods_that_are_still_ready_from_before_the_loss_do_not_cancel_a_recovery_when_they_fall_silent() {
    let mut s = under_way(Phase::Fencing);
    let stopping = Presence::Present(PodView { deleting: true, ..pod(1) });
    s.members = vec![cut_off(0), MemberFacts { pod: stopping, ..cut_off(1) }, lost(2), lost(3), lost(4)];
    assert_eq!(recorded(&s), Some(Phase::Fencing));
    s.members[2] = MemberFacts { pod: Presence::Present(PodView { deleting: true, ..pod(2) }), ..cut_off(2) };
    assert_eq!(recorded(&s), Some(Phase::Cancelled), "a quorum of Pods is Ready");
}

#[test]
fn a_version_whose_flag_keeps_learners_is_refused_even_if_it_is_forced() {
    for (version, safe) in [
        ((3, 5, 24), false),
        ((3, 5, 25), true),
        ((3, 6, 5), false),
        ((3, 6, 6), true),
        ((3, 7, 0), true),
        ((3, 4, 40), false),
    ] {
        let mut s = asked("m0 force");
        s.members[0].member.blueprint.version = Some(EtcdVersion::new(version.0, version.1, version.2));
        assert_eq!(recorded(&s).is_some(), safe, "{version:?}");
        if !safe {
            assert!(refusal(&s).contains("3.5.25 or 3.6.6"));
        }
    }
    let mut s = asked("m0 force");
    s.members[0].member.blueprint.version = None;
    refusal(&s);
}

// A promotion may be the last thing that the quorum did, and nobody had the time to record it.
#[test]
fn the_only_data_that_is_left_can_be_gone_on_from_by_force_although_its_member_is_on_record_as_a_learner() {
    let left = |request: &str, others_have_data: bool| {
        let mut s = asked(request);
        s.members[0].member.recorded.is_voter = false;
        s.members[0].probe = silent();
        s.list = ObservedList::Unknown { since: Time(0) };
        if others_have_data {
            s.members[1] = has(1, 2, 5_000);
        }
        s
    };
    assert!(refusal(&left("m0 force", true)).contains("Name a voter"));
    assert!(refusal(&left("m0", false)).contains("recorded as a learner"));
    assert_eq!(recorded(&left("m0 force", false)), Some(Phase::Fencing));
}

// A survivor of an earlier recovery may be a cluster by itself, and would serve beside the one that went on.
#[test]
fn a_survivor_that_was_left_behind_before_has_no_pod_until_the_others_are_fenced() {
    let mut s = under_way(Phase::Fencing);
    assert_eq!(role(&s, &"m0".into()), None);
    s.cluster.recorded.recovery.as_mut().unwrap().left_behind = vec!["m0".into()];
    assert_eq!(role(&s, &"m0".into()), Some(RecoveryRole::Fenced));
}

#[test]
fn a_request_for_a_dormant_member_waits_for_its_start_unless_the_cluster_is_scaled_to_zero() {
    let mut s = asked("m0 force");
    s.members[0].member.dormant = true;
    assert_eq!((recorded(&s), report(&s).record.refused_recovery), (None, None));
    s.cluster.replicas = 0;
    assert!(refusal(&s).contains("scaled to zero"));
}

#[test]
fn nobody_goes_on_with_data_that_is_lost_or_was_never_whole() {
    type Change = fn(&mut MemberFacts);
    let change: [(&str, Change); 4] = [
        ("is lost", |m| m.pvc = Presence::Absent),
        ("is lost", |m| m.pvc = Presence::Present(PvcView { uid: "another".into(), ..pvc(0) })),
        ("memory", |m| m.member.memory = true),
        ("is not a voter", |m| {
            m.member.recorded.is_voter = false;
            m.probe = learns(0);
        }),
    ];
    for (message, change) in change {
        let mut s = asked("m0 force");
        change(&mut s.members[0]);
        let why = refusal(&s);
        assert!(why.contains(message), "{why}");
    }
}

#[test]
fn the_last_copy_can_be_recovered_with_force_although_etcd_cannot_read_its_wal() {
    for message in ["can't read the WAL: crc mismatch", "cannot fetch cluster info from peer urls"] {
        let trouble = Some(PodFailure::CrashLooping(message.into()));
        let pod = Presence::Present(PodView { trouble, ready: false, ..pod(0) });
        let mut s = asked("m0");
        (s.members[0].probe, s.members[0].pod) = (silent(), pod);
        assert!(refusal(&s).contains("only if its database file is whole"));
        s.cluster.recover_from = Some("m0 force".into());
        assert_eq!(recorded(&s), Some(Phase::Fencing));

        let mut alone = s.clone();
        alone.members.truncate(1);
        assert_eq!(recorded(&alone), Some(Phase::Fencing));
        s.members[1] = has(1, 2, 4_000);
        assert!(refusal(&s).contains("is lost. Name another voter"));
    }
}

#[test]
fn the_only_member_and_a_cluster_that_never_formed_have_nothing_to_recover_from() {
    let mut s = cluster(1, vec![dead(0)]);
    s.cluster.recover_from = Some("m0 force".into());
    assert!(refusal(&s).contains("only member"));
    let mut s = unformed(vec![voter(0)]);
    s.cluster.recover_from = Some("m0".into());
    assert!(refusal(&s).contains("has not formed"));
}

#[test]
fn what_is_no_request_is_refused() {
    for text in ["", "  ", "force", &"m0 ".repeat(LONGEST_REQUEST)] {
        let why = refusal(&asked(text));
        assert!(why.contains("recover-from"), "{why}");
        assert!(why.len() < 400, "{why}");
    }
}

#[test]
fn nothing_is_judged_before_every_voter_has_been_looked_at() {
    let mut s = asked("m0");
    s.members[1] = MemberFacts { probe: unknown(), ..has(1, 2, 5_000) };
    let said = report(&s);
    assert_eq!((said.record.recovery, said.record.refused_recovery), (None, None));
}

#[test]
fn a_pause_by_annotation_stops_a_recovery_too() {
    let mut s = under_way(Phase::Rewriting);
    s.cluster.paused = true;
    assert!(matches!(decide(&s), ClusterDecision::Halt { reason: Reason::ReconcilePaused, .. }));
    assert_eq!(report(&s).record, s.cluster.recorded);
}

#[test]
fn the_others_lose_their_pods_and_keep_their_volumes() {
    let s = under_way(Phase::Fencing);
    assert_eq!(decide(&s), ClusterDecision::Wait(Wait::Other(Reason::Recovering)));
    assert_eq!((role(&s, &"m0".into()), role(&s, &"m1".into())), (None, Some(RecoveryRole::Fenced)));
    let mut m =
        situation(MemberFacts { pod: Presence::Present(pod(1)), probe: silent(), ..leaving(voter(1)) });
    m.recovery = Some(RecoveryRole::Fenced);
    m.facts.member.recorded.ready = false;
    let delete = MemberAction::DeletePod {
        pod_uid: "pod1".into(),
        ready: true,
        grace: Some(1),
        why: Reason::Recovering,
    };
    assert_eq!(decide_member(&m), MemberDecision::Act(delete));
    for pod in [Presence::Absent, Presence::Present(PodView { deleting: true, ..pod(1) }), Presence::Unknown]
    {
        m.facts.pod = pod;
        assert!(matches!(decide_member(&m), MemberDecision::Wait { .. }), "{:?}", m.facts.pod);
    }
}

#[test]
fn it_is_taken_back_with_its_request_or_when_the_quorum_returns_but_only_before_the_flag() {
    let mut s = under_way(Phase::Fencing);
    s.members[1] = has(1, 2, 5_000);
    s.cluster.recover_from = None;
    assert_eq!(recorded(&s), Some(Phase::Cancelled));
    let mut s = under_way(Phase::Fencing);
    s.members = vec![voter(0), voter(1), lost(2)];
    assert_eq!(recorded(&s), Some(Phase::Cancelled));
    for phase in [Phase::Rewriting, Phase::Returning] {
        let mut s = under_way(phase);
        s.cluster.recover_from = None;
        assert_eq!(recorded(&s), Some(phase));
    }
    let mut s = under_way(Phase::Cancelled);
    assert_eq!(recorded(&s), Some(Phase::Cancelled), "the same words never act again");
    assert_eq!(role(&s, &"m1".into()), None);
    s.cluster.recover_from = Some("m0 again".into());
    assert_eq!(recorded(&s), Some(Phase::Fencing));
}

#[test]
fn the_request_is_used_up_once_the_pods_are_gone_and_nothing_sent_before_can_land() {
    let mut s = under_way(Phase::Fencing);
    assert_eq!(recorded(&s), Some(Phase::Rewriting));
    s.members[1] =
        MemberFacts { pod: Presence::Present(PodView { deleting: true, ..idle_pod(1) }), ..dead(1) };
    assert_eq!(recorded(&s), Some(Phase::Fencing));
    let said = report(&s);
    for condition in [&said.available, &said.progressing, &said.degraded] {
        assert_eq!(condition.reason, Reason::Recovering);
        assert!(condition.message.contains("until these Pods are gone: m1."), "{}", condition.message);
    }
    s.members[1] = MemberFacts { pod: Presence::Unknown, ..dead(1) };
    assert_eq!(recorded(&s), Some(Phase::Fencing));
    let mut unaware = under_way(Phase::Fencing);
    unaware.members[1].role = None;
    assert_eq!(recorded(&unaware), Some(Phase::Fencing), "its actor may be creating a Pod");
    let mut in_doubt = under_way(Phase::Fencing);
    in_doubt.pods_in_doubt_until = NOW + Duration::from_secs(3);
    assert_eq!(recorded(&in_doubt), Some(Phase::Fencing));
    assert_eq!(stuck_in(&in_doubt), Some(Duration::from_secs(3)));
}

#[test]
fn the_others_are_on_their_way_out_before_the_flag_is_given() {
    let mut s = under_way(Phase::Rewriting);
    // No limit on replacements holds a recovery back.
    let delete = |n: u64| ClusterAction::DeleteMember {
        name: format!("m{n}").into(),
        uid: format!("uid{n}").into(),
        why: Reason::Recovering,
        lost: false,
    };
    assert_eq!(decide(&s), ClusterDecision::Act(delete(1)));
    assert_eq!(role(&s, &"m0".into()), Some(RecoveryRole::Fenced));
    s.members[1] = fenced(1);
    assert_eq!(decide(&s), ClusterDecision::Act(delete(2)));
    s.members[2] = fenced(2);
    assert_eq!(decide(&s), ClusterDecision::Wait(Wait::Other(Reason::Recovering)));
    assert_eq!(role(&s, &"m0".into()), Some(RecoveryRole::ForcesNewCluster));
    s.members[2].pod = Presence::Present(pod(2));
    assert_eq!(role(&s, &"m0".into()), Some(RecoveryRole::Fenced), "a Pod that came late goes first");
}

// Found by the simulation: the status was lost next, and the unmarked volumes were adopted and made a quorum of their own.
#[test]
fn the_flag_waits_until_the_volumes_of_the_others_are_marked() {
    let mut s = under_way(Phase::Rewriting);
    (s.members[1], s.members[2]) = (fenced(1), fenced(2));
    s.members[1].member.recorded.ready = false;
    s.members[1].pvc = Presence::Present(pvc(1));
    assert_eq!(role(&s, &"m0".into()), Some(RecoveryRole::Fenced));
    assert!(report(&s).progressing.message.contains("data-m1"), "{}", report(&s).progressing.message);
    let m1 = MemberSituation { recovery: role(&s, &"m1".into()), ..situation(s.members[1].clone()) };
    assert_eq!(decide_member(&m1), MemberDecision::Act(MemberAction::LeavePvcBehind { pvc_uid: pvc(1).uid }));
    for never_adopted in [
        PvcView { left_behind: true, ..pvc(1) },
        PvcView { deleting: true, ..pvc(1) },
        PvcView { uid: "foreign".into(), ours: false, ..pvc(1) },
    ] {
        s.members[1].pvc = Presence::Present(never_adopted);
        assert_eq!(role(&s, &"m0".into()), Some(RecoveryRole::ForcesNewCluster));
        assert_eq!(role(&s, &"m1".into()), Some(RecoveryRole::Fenced));
    }
}

#[test]
fn a_member_that_was_adopted_after_the_request_is_left_behind_like_the_others() {
    let mut s = under_way(Phase::Rewriting);
    (s.members[1], s.members[2]) = (fenced(1), fenced(2));
    s.cluster.recorded.recovery.as_mut().unwrap().others = vec!["m1".into()];
    assert_eq!(
        role(&s, &"m0".into()),
        Some(RecoveryRole::Fenced),
        "nothing would keep m2 from starting later"
    );
    s.cluster.recorded = report(&s).record;
    assert_eq!(s.cluster.recorded.recovery.as_ref().unwrap().others, vec!["m1".into(), "m2".into()]);
    assert_eq!(role(&s, &"m0".into()), Some(RecoveryRole::ForcesNewCluster));
}

#[test]
fn only_the_survivor_is_adopted_from_a_volume_that_predates_the_recovery_and_only_until_that_ends() {
    let is_adopted = |n, phase| {
        let mut s = under_way(phase);
        (s.members, s.former) = (vec![], vec![crate::adoption::volume(n)]);
        matches!(decide(&s), ClusterDecision::Act(ClusterAction::Adopt { .. }))
    };
    assert!(is_adopted(0, Phase::Rewriting));
    assert!(!is_adopted(7, Phase::Rewriting) && !is_adopted(0, Phase::Recovered));
}

#[test]
fn a_volume_from_before_an_earlier_recovery_stays_barred_during_the_next() {
    let mut s = asked("m0");
    s.former =
        vec![FormerMember { obstacle: Some(AdoptionBlocker::LeftBehind), ..crate::adoption::volume(7) }];
    s.cluster.recorded = report(&s).record;
    for phase in [Phase::Fencing, Phase::Cancelled] {
        s.cluster.recorded.recovery.as_mut().unwrap().phase = phase;
        assert!(s.is_left_behind(&"m7".into()), "{phase:?}");
    }
}

#[test]
fn a_fenced_member_records_its_adopted_volume_before_that_is_marked() {
    let mut m = MemberFacts { pvc: Presence::Present(PvcView { claimed: false, ..pvc(1) }), ..newcomer(1) };
    m.member.adopted = true;
    let record = MemberRecord { pvc_uid: Some(pvc(1).uid), ..MemberRecord::default() };
    let s = MemberSituation { recovery: Some(RecoveryRole::Fenced), ..situation(m) };
    assert_eq!(decide_member(&s), MemberDecision::Record(record));
}

#[test]
fn the_survivor_gives_up_its_pod_runs_once_with_the_flag_and_then_as_always() {
    let mut m = situation(has(0, 2, 5_000));
    m.facts.member.recorded.ready = false;
    m.recovery = Some(RecoveryRole::ForcesNewCluster);
    let delete = |uid: &str| {
        MemberDecision::Act(MemberAction::DeletePod {
            pod_uid: uid.into(),
            ready: false,
            grace: Some(1),
            why: Reason::Recovering,
        })
    };
    assert_eq!(decide_member(&m), delete("pod0"));
    m.facts.pod = Presence::Absent;
    m.facts.probe = unknown();
    let create = MemberAction::CreateRecoveryPod {
        instruction: JoinInstruction::Existing { initial_cluster: alone(0) },
        pvc_uid: "pvc0".into(),
    };
    assert_eq!(decide_member(&m), MemberDecision::Act(create));
    m.facts.pod = Presence::Present(recovery_pod(0));
    m.facts.probe = silent();
    assert!(matches!(decide_member(&m), MemberDecision::Wait { reason: Reason::Recovering, .. }));
    m.recovery = None;
    assert_eq!(decide_member(&m), delete("flag"), "its work is done");
    m.facts.pod = Presence::Absent;
    m.facts.probe = unknown();
    assert!(matches!(decide_member(&m), MemberDecision::Act(MemberAction::CreatePod { .. })));
}

#[test]
fn a_recovery_pod_that_ended_is_made_again_after_a_pause_and_only_on_the_recorded_volume() {
    let mut m = situation(dead(0));
    m.facts.member.recorded.ready = false;
    m.recovery = Some(RecoveryRole::ForcesNewCluster);
    m.facts.pod = Presence::Present(PodView { ended: true, ..recovery_pod(0) });
    assert!(matches!(decide_member(&m), MemberDecision::Act(MemberAction::DeletePod { .. })));
    m.facts.failed_pods = FailedPods { pods: 1, until: NOW + Duration::from_secs(1) };
    assert!(matches!(decide_member(&m), MemberDecision::Wait { .. }), "it stays during the backoff");
    m.facts.pod = Presence::Absent;
    m.facts.probe = unknown();
    assert!(matches!(decide_member(&m), MemberDecision::Wait { reason: Reason::PodEnded, .. }));
    m.facts.failed_pods = FailedPods::default();
    m.facts.pvc = Presence::Present(PvcView { uid: "another".into(), ..pvc(0) });
    assert!(matches!(decide_member(&m), MemberDecision::Wait { reason: Reason::VolumeReplaced, .. }));
}

#[test]
fn the_flag_has_done_its_work_once_its_pod_has_succeeded_and_no_other_pod_is_taken_for_it() {
    let mut s = under_way(Phase::Rewriting);
    s.members[1] = fenced(1);
    s.members[2] = fenced(2);
    s.members[0].probe = silent();
    s.members[0].pod = Presence::Present(rewritten(0));
    assert_eq!(recorded(&s), Some(Phase::Returning));
    s.members[0].pod = Presence::Present(recovery_pod(0));
    assert_eq!(recorded(&s), Some(Phase::Rewriting));
    assert_eq!(role(&s, &"m0".into()), Some(RecoveryRole::ForcesNewCluster));
    s.members[0].pod = Presence::Present(PodView { ready: true, ..pod(0) });
    assert_eq!(recorded(&s), Some(Phase::Rewriting));
}

#[test]
fn it_is_over_when_etcd_lists_the_survivor_alone_and_the_cluster_then_grows() {
    let mut s = under_way(Phase::Returning);
    s.members = vec![voter(0), fenced(1), fenced(2)];
    assert_eq!(recorded(&s), Some(Phase::Returning), "nobody has listed yet");
    assert_eq!(role(&s, &"m1".into()), Some(RecoveryRole::Fenced));
    s.list = ObservedList::Known { at: NOW, list: list(vec![listed(0), listed(1)]) };
    assert_eq!(recorded(&s), Some(Phase::Returning));
    s.list = ObservedList::Known { at: NOW, list: list(vec![listed(0)]) };
    let (mut in_doubt, mut unaware) = (s.clone(), s.clone());
    in_doubt.pods_in_doubt_until = NOW + Duration::from_secs(1);
    unaware.members[0].role = Some(RecoveryRole::ForcesNewCluster);
    for s in [in_doubt, unaware] {
        assert_eq!(recorded(&s), Some(Phase::Returning), "another recovery Pod would drop a new member");
    }
    let said = report(&s);
    assert_eq!(
        said.record.recovery.as_ref().map(|r| (r.phase, r.ended)),
        Some((Phase::Recovered, Some(NOW)))
    );
    let (reason, message) = step(&s, &said.record).expect("it is told");
    assert_eq!(reason, Reason::Recovered);
    assert!(message.contains("member m0, term 2, index 5000") && message.contains("m1 m2"), "{message}");
    s.cluster.recorded = said.record;
    s.pdb = PdbState::Present { min_available: 2, right: true };
    assert_eq!(decide(&s), ClusterDecision::Act(ClusterAction::CreateMember { seed: false }));
}

#[test]
fn the_next_members_are_prepared_once_the_pod_of_the_survivor_has_a_node() {
    let prepares = |phase, pod| {
        let mut s = under_way(phase);
        s.members = vec![MemberFacts { pod: Presence::Present(pod), ..dead(0) }, fenced(1), fenced(2)];
        s.pdb = PdbState::Present { min_available: 2, right: true };
        decide(&s) == ClusterDecision::Act(ClusterAction::PrepareMember)
    };
    assert!(prepares(Phase::Returning, PodView { node: Some("a".into()), ..idle_pod(0) }));
    assert!(!prepares(Phase::Returning, PodView { node: None, ..idle_pod(0) }), "they could take its room");
    assert!(!prepares(Phase::Rewriting, PodView { node: Some("a".into()), ..recovery_pod(0) }));
}

/// The survivor serves, and the others' volumes are still there.
fn recovered(members: Vec<MemberFacts>) -> ClusterSituation {
    let mut s = under_way(Phase::Recovered);
    let names = members.iter().map(|m| m.member.name.to_string());
    let numbers = names.map(|name| name.trim_start_matches('m').parse::<u64>().unwrap());
    s.list = ObservedList::Known { at: NOW, list: list(numbers.map(listed).collect()) };
    let left = [1, 2].map(|n| MemberFacts { pvc: Presence::Present(pvc(n)), ..fenced(n) });
    s.members = members.into_iter().chain(left).collect();
    s.pdb = PdbState::Present { min_available: 2, right: true };
    s
}

/// What becomes of m1, which was left behind.
fn fate(s: &ClusterSituation) -> MemberDecision {
    let facts = s.members.iter().find(|m| m.member.name.as_str() == "m1").cloned().unwrap();
    let mut one = situation(facts);
    (one.facts.member.recorded.ready, one.facts.member.recorded.is_voter) = (false, false);
    one.list = s.list.clone();
    one.removed = true;
    one.departure = departure(s, &"m1".into());
    one.recovery = role(s, &"m1".into());
    decide_member(&one)
}

#[test]
fn a_pvc_without_data_is_not_called_a_copy() {
    let mut s = recovered(vec![voter(0)]);
    s.members[2].member.recorded.member_id = None;
    let message = report(&s).degraded.message;
    assert!(message.contains("data-m1") && !message.contains("data-m2"), "{message}");
    s.members[1].member.recorded.member_id = None;
    let message = report(&s).degraded.message;
    assert!(!message.contains("copies"), "{message}");
}

#[test]
fn the_other_volumes_stay_until_as_many_voters_serve_as_are_wanted_and_growth_does_not_wait_for_them() {
    let kept =
        |s: &ClusterSituation| matches!(fate(s), MemberDecision::Wait { reason: Reason::Recovering, .. });
    let delete = MemberDecision::Act(MemberAction::DeletePvc { pvc_uid: "pvc1".into() });
    let s = recovered(vec![voter(0)]);
    assert!(kept(&s), "{:?}", fate(&s));
    assert_eq!(decide(&s), ClusterDecision::Act(ClusterAction::CreateMember { seed: false }));
    let told = report(&s).degraded;
    assert_eq!((told.status, told.reason), (ConditionStatus::True, Reason::MembersUnhealthy));
    assert!(
        told.message.contains("1 voter serves, 3 wanted") && told.message.contains("data-m1 data-m2"),
        "{told:?}"
    );
    assert!(kept(&recovered(vec![voter(0), voter(3)])));
    assert!(kept(&recovered(vec![voter(0), voter(3), dead(4)])));
    assert_eq!(fate(&recovered(vec![voter(0), voter(3), voter(4)])), delete);
    // A smaller target is reached earlier.
    let mut smaller = recovered(vec![voter(0)]);
    smaller.cluster.recorded.target = cluster(1, vec![]).cluster.recorded.target;
    assert_eq!(fate(&smaller), delete);
    smaller.cluster.recorded.target = cluster(0, vec![]).cluster.recorded.target;
    assert!(kept(&smaller), "a pause deletes no data");
    (smaller.pdb, smaller.cluster.replicas) = (PdbState::Present { min_available: 1, right: true }, 0);
    assert!(matches!(decide(&smaller), ClusterDecision::Act(ClusterAction::ParkMember { .. })));
}

// Two of them would make a quorum of the cluster as it was, beside the one that went on.
#[test]
fn who_was_left_behind_never_runs_again_whatever_becomes_of_the_list_or_of_another_recovery() {
    let fenced = |s: &ClusterSituation| role(s, &"m1".into()) == Some(RecoveryRole::Fenced);
    let mut s = recovered(vec![voter(0), voter(3), voter(4)]);
    s.list = ObservedList::Unknown { since: Time(0) };
    assert!(fenced(&s));
    let mut s = recovered(vec![dead(0), dead(3)]);
    s.list = ObservedList::Unknown { since: Time(0) };
    s.cluster.recover_from = Some("m0 force again".into());
    s.cluster.recorded = report(&s).record;
    let r = s.cluster.recorded.recovery.clone().unwrap();
    assert_eq!((r.phase, r.left_behind), (Phase::Fencing, vec!["m1".into(), "m2".into()]));
    assert!(fenced(&s));
    s.cluster.recover_from = None;
    s.cluster.recorded = report(&s).record;
    assert_eq!(recorded(&s), Some(Phase::Cancelled));
    assert!(fenced(&s));
    assert_eq!(role(&s, &"m3".into()), None, "it was a voter until then, and is one again");
}

// Found by the simulation.
#[test]
fn a_survivor_that_is_put_to_sleep_by_hand_is_woken() {
    let mut s = under_way(Phase::Returning);
    s.members = vec![voter(0), fenced(1), fenced(2)];
    s.members[0].member.dormant = true;
    let wake = ClusterAction::WakeMember { name: "m0".into(), uid: "uid0".into() };
    assert_eq!(decide(&s), ClusterDecision::Act(wake));
}

// No Pod is Ready under the alarm CORRUPT.
#[test]
fn a_survivor_that_starts_and_does_not_become_ready_is_told_with_the_remedy_for_an_alarm() {
    let mut s = under_way(Phase::Returning);
    s.members[0].pod = Presence::Present(PodView { started: false, ready: false, ..pod(0) });
    assert!(!report(&s).available.message.contains("alarm"));
    s.members[0].pod = Presence::Present(PodView { started: true, ready: false, ..pod(0) });
    let told = report(&s).available.message;
    assert!(told.contains("kubectl etcd alarm disarm --pod m0"), "{told}");
}

#[test]
fn another_survivor_can_be_named_while_the_first_one_does_not_come_up() {
    let mut s = under_way(Phase::Rewriting);
    s.members[0] = dead(0);
    s.members[1] = MemberFacts { pvc: Presence::Present(pvc(1)), ..fenced(1) };
    s.members[2] = fenced(2);
    s.cluster.recover_from = Some("m1".into());
    assert!(report(&s).record.refused_recovery.is_some(), "it does not answer, so it must be forced");
    s.cluster.recover_from = Some("m1 force".into());
    let r = report(&s).record.recovery.expect("it is taken up");
    assert_eq!((r.survivor.as_str(), r.phase, r.begun), ("m1", Phase::Rewriting, NOW));
    s.cluster.recorded.recovery = Some(r);
    assert_eq!(role(&s, &"m0".into()), Some(RecoveryRole::MarksPvc), "fenced, and its volume is given up");
    // The first one may be a cluster of its own by now: with the others awake there would be two.
    s.cluster.recover_from = None;
    assert_eq!(recorded(&s), Some(Phase::Rewriting));
}

const LENIENT: &str = "m0 force allow-old-revision";

fn requested(request: &str) -> ClusterSituation {
    let mut s = under_way(Phase::Rewriting);
    s.cluster.recover_from = Some(request.into());
    s.cluster.recorded.recovery.as_mut().unwrap().request = request.into();
    s
}

#[test]
fn even_a_forced_recovery_waits_and_says_why_until_the_revision_is_raised_or_the_old_one_is_allowed() {
    let mut s = requested("m0 force");
    (s.members[1], s.members[2], s.members[0].probe) = (fenced(1), fenced(2), silent());
    let why = |s: &ClusterSituation| report(s).record.recovery.unwrap().revision_not_raised;
    let blocked = PodView {
        revision_not_raised: Some(NotRaised::Blocked("no image".into())),
        running: false,
        created: NOW,
        ..recovery_pod(0)
    };
    s.members[0].pod = Presence::Present(blocked.clone());
    s.cluster.recorded = report(&s).record;
    let said = report(&s).progressing.message;
    assert!(said.contains("waits, because the revision cannot be raised: no image"), "{said}");
    assert!(said.contains("--from m0 --force --allow-old-revision"), "{said}");
    assert_eq!(role(&s, &"m0".into()), Some(RecoveryRole::ForcesNewCluster), "the kubelet pulls again");
    s.now = NOW + Duration::from_secs(120);
    assert_eq!(role(&s, &"m0".into()), Some(RecoveryRole::Fenced), "the next Pod may have another image");
    (s.now, s.members[0].pod) = (NOW, Presence::Present(PodView { ended: true, ..blocked }));
    assert_eq!(role(&s, &"m0".into()), Some(RecoveryRole::Fenced), "the agent gets another attempt");
    s.members[0].pod = Presence::Absent;
    assert_eq!(why(&s).as_deref(), Some("no image"));

    let mut insisted = s.clone();
    insisted.cluster.recover_from = Some(LENIENT.into());
    let again = report(&insisted).record.recovery.unwrap();
    assert_eq!((again.request.as_str(), again.phase), (LENIENT, Phase::Rewriting));
    assert_eq!(again.revision_not_raised.as_deref(), Some("no image"), "the next Pod has no agent");
    insisted.cluster.recorded.recovery = Some(again);
    let said = report(&insisted).progressing.message;
    assert!(said.contains("not raised: no image. If etcd exits"), "between two Pods: {said}");
    insisted.members[0].pod = Presence::Present(rewritten(0));
    assert_eq!(why(&insisted), None, "a Pod from before that request has raised it");

    s.members[0].pod = Presence::Present(rewritten(0));
    assert_eq!((why(&s), recorded(&s)), (None, Some(Phase::Returning)), "that attempt has raised it");
}

#[test]
fn a_recovery_from_a_damaged_wal_says_that_writes_may_be_lost() {
    for has_damaged_wal in [false, true] {
        let mut s = requested(LENIENT);
        (s.members[1], s.members[2], s.members[0].probe) = (fenced(1), fenced(2), silent());
        s.members[0].pod =
            Presence::Present(PodView { has_damaged_wal, has_rewritten: true, ..recovery_pod(0) });
        s.cluster.recorded = report(&s).record;
        s.members[0] = voter(0);
        s.list = ObservedList::Known { at: s.now, list: list(vec![listed(0)]) };
        let (_, message) = step(&s, &report(&s).record).unwrap();
        assert_eq!(message.contains("its last writes may be lost"), has_damaged_wal, "{message}");
    }
}

#[test]
fn a_recovery_that_allows_the_old_revision_goes_on_without_the_agent_and_then_says_to_restart_watchers() {
    let mut s = requested(LENIENT);
    (s.members[1], s.members[2], s.members[0].probe) = (fenced(1), fenced(2), silent());
    let why = |s: &ClusterSituation| report(s).record.recovery.unwrap().revision_not_raised;
    let with = |revision_not_raised, has_rewritten| {
        Presence::Present(PodView { revision_not_raised, has_rewritten, created: NOW, ..recovery_pod(0) })
    };
    s.members[0].pod = with(None, true);
    assert_eq!(why(&s), None);
    s.members[0].pod = with(Some(NotRaised::Skipped("disk full".into())), true);
    assert_eq!(why(&s).as_deref(), Some("disk full"));

    s.members[0].pod = with(Some(NotRaised::Blocked("no image".into())), false);
    assert_eq!((why(&s), role(&s, &"m0".into())), (None, Some(RecoveryRole::ForcesNewCluster)));
    s.now = NOW + Duration::from_secs(120);
    s.cluster.recorded = report(&s).record;
    assert_eq!(role(&s, &"m0".into()), Some(RecoveryRole::Fenced), "its Pod is deleted");
    s.members[0].pod = Presence::Absent;
    assert_eq!(role(&s, &"m0".into()), Some(RecoveryRole::ForcesNewCluster));
    s.members[0].pod = with(Some(NotRaised::Skipped("no agent".into())), true);
    s.cluster.recorded = report(&s).record;
    s.members[0] = voter(0);
    s.list = ObservedList::Known { at: s.now, list: list(vec![listed(0)]) };
    let (_, message) = step(&s, &report(&s).record).unwrap();
    assert!(message.contains("Restart all clients that watch") && message.contains("no image"), "{message}");

    let mut s = requested(LENIENT);
    (s.members[0].pod, s.members[0].refused) = (Presence::Absent, Some("registry not allowed".into()));
    assert_eq!(why(&s), None);
    s.now = NOW + Duration::from_secs(60);
    assert_eq!(why(&s).as_deref(), Some("registry not allowed"));
}

#[test]
fn the_agent_gets_another_attempt_after_etcd_has_exited_without_it() {
    let mut s = requested(LENIENT);
    (s.members[1], s.members[2], s.members[0].probe) = (fenced(1), fenced(2), silent());
    s.cluster.recorded.recovery.as_mut().unwrap().revision_not_raised = Some("no image".into());
    let revision_not_raised = Some(NotRaised::Skipped("no agent".into()));
    s.members[0].pod = Presence::Present(PodView { revision_not_raised, ended: true, ..recovery_pod(0) });
    let said = report(&s);
    assert_eq!(said.record.recovery.unwrap().revision_not_raised, None, "so the next Pod has the agent");
    assert!(
        said.progressing.message.contains("Only the agent repairs a WAL"),
        "{}",
        said.progressing.message
    );
}

// That member stays until the cluster has grown, and a restart before then needs an eviction.
#[test]
fn a_member_that_was_left_behind_before_it_joined_does_not_keep_the_pdb_high() {
    let mut s = cluster(5, vec![voter(0), leaving(newcomer(1)), voter(3), voter(4), voter(5)]);
    s.cluster.recorded.recovery = under_way(Phase::Recovered).cluster.recorded.recovery;
    s.list = ObservedList::Known { at: NOW, list: list([0, 3, 4, 5].map(listed).into()) };
    s.pdb = PdbState::Present { min_available: 5, right: true };
    assert_eq!(decide(&s), ClusterDecision::Act(ClusterAction::PutPdb { min_available: 3, blocks: false }));
}

#[test]
fn no_condition_or_remedy_waits_for_members_whose_data_is_gone() {
    let said = |s: &ClusterSituation| {
        let (report, remedy) = (report(s), |reason| diagnosis::remedy(s, reason).unwrap());
        assert_eq!(remedy(Reason::VolumeMissing), "Take the steps of QuorumLost");
        let advice = remedy(Reason::QuorumLost);
        assert!(report.degraded.message.contains(&advice), "{}", report.degraded.message);
        assert!(!format!("{report:?}").contains("Bring"), "{report:?}");
        advice
    };
    let mut s = asked("");
    s.cluster.recover_from = None;
    assert!(said(&s).contains("Recover from one member"));
    s.members[0].pvc = Presence::Present(PvcView { deleting: true, ..pvc(0) });
    assert!(diagnosis::remedy(&s, Reason::QuorumLost).unwrap().contains("snapshot save m0.db --pod m0"));
    let trouble = Some(PodFailure::CrashLooping("wal: crc mismatch".into()));
    let crashing = Presence::Present(PodView { trouble, ready: false, ..pod(0) });
    s.members[0] = MemberFacts { probe: silent(), pod: crashing, ..voter(0) };
    assert!(said(&s).contains("--from m0 --force"));
    s.members[0] = lost(0);
    assert!(said(&s).contains("No voter has data, so restore"));

    (s.members[0], s.members[1]) = (has(0, 2, 5_000), dead(1));
    assert!(diagnosis::remedy(&s, Reason::QuorumLost).unwrap().starts_with("Bring back"), "m1 may return");
}
