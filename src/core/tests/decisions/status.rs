//! `report`: what the status says is true, and stays the same text while nothing changes.

use etcd_operator_core::{
    condition::{Condition, ConditionStatus},
    etcd::{MemberStatus, Probe},
    ids::ClusterId,
    reason::Reason,
    situation::*,
    spec::*,
    time::Time,
    view::*,
};

use crate::fixtures::*;

fn says(c: &Condition) -> (ConditionStatus, Reason) {
    (c.status, c.reason)
}

#[test]
fn a_cluster_as_the_spec_says_is_available_reconciled_and_not_degraded() {
    let r = report(&cluster(3, vec![voter(0), voter(1), voter(2)]));
    assert_eq!(says(&r.available), (ConditionStatus::True, Reason::QuorumHealthy));
    assert_eq!(says(&r.progressing), (ConditionStatus::False, Reason::Reconciled));
    assert_eq!(says(&r.degraded), (ConditionStatus::False, Reason::Reconciled));
    assert_eq!((r.ready_members, r.broken_members), (Some(3), 0));
}

#[test]
fn nothing_is_available_before_somebody_has_looked() {
    let unseen = |n| MemberFacts { probe: unknown(), ..voter(n) };
    let r = report(&cluster(3, vec![unseen(0), unseen(1), unseen(2)]));
    assert_eq!(says(&r.available), (ConditionStatus::Unknown, Reason::NotKnownYet));
    assert_eq!(r.ready_members, None, "not zero: nobody knows");
    let r = report(&unformed(vec![newcomer(0)]));
    assert_eq!(says(&r.available), (ConditionStatus::False, Reason::WaitingForSeed));
}

#[test]
fn one_voter_down_leaves_a_quorum_and_is_named() {
    let r = report(&cluster(3, vec![voter(0), voter(1), dead(2)]));
    assert_eq!(says(&r.available), (ConditionStatus::True, Reason::QuorumAvailable));
    assert_eq!(says(&r.degraded), (ConditionStatus::True, Reason::MembersUnhealthy));
    assert!(r.degraded.message.contains("m2"), "{}", r.degraded.message);
    assert_eq!((r.ready_members, r.broken_members), (Some(2), 1));
}

#[test]
fn lost_quorum_is_told_apart_from_silence() {
    let minority = MemberFacts { probe: answers(0), ..voter(0) };
    let r = report(&cluster(3, vec![minority, dead(1), dead(2)]));
    assert_eq!(says(&r.available), (ConditionStatus::False, Reason::QuorumLost));
    assert_eq!(says(&r.degraded), (ConditionStatus::True, Reason::QuorumLost));
    let r = report(&cluster(3, vec![dead(0), dead(1), dead(2)]));
    assert_eq!(says(&r.available), (ConditionStatus::False, Reason::ClusterUnreachable));
}

/// What is said of voters of which so many are cut off from the operator, for so long.
fn said_of(members: Vec<MemberFacts>, seconds: u64) -> etcd_operator_core::status::Report {
    let mut s = cluster(3, members);
    s.now = Time(NOW.0 + seconds * 1_000);
    report(&s)
}

#[test]
fn no_condition_rests_on_the_silence_of_members_whose_pods_are_ready() {
    let all = || (0..3).map(cut_off).collect::<Vec<_>>();
    // A node that is down has Ready Pods for up to 50 s.
    let early = said_of(all(), 59);
    for condition in [&early.available, &early.progressing, &early.degraded] {
        assert!(condition.keeps_previous(), "{condition:?}");
    }
    assert_eq!((early.ready_members, early.broken_members), (None, 0));
    let late = said_of(all(), 60);
    for condition in [&late.available, &late.degraded] {
        assert_eq!(says(condition), (ConditionStatus::Unknown, Reason::OperatorCutOff));
        assert!(!condition.keeps_previous());
        assert!(condition.message.contains("m0 m1 m2") && condition.message.contains("NetworkPolicies"));
    }
    assert!(late.progressing.keeps_previous(), "{:?}", late.progressing);
    let one = said_of(vec![voter(0), voter(1), cut_off(2)], 60);
    assert_eq!(says(&one.available), (ConditionStatus::True, Reason::QuorumAvailable));
    assert_eq!(says(&one.degraded), (ConditionStatus::Unknown, Reason::OperatorCutOff));
    let other = said_of(vec![voter(0), dead(1), cut_off(2)], 60);
    assert_eq!(says(&other.degraded), (ConditionStatus::True, Reason::MembersUnhealthy));
}

#[test]
fn under_an_alarm_a_cluster_is_not_available_for_the_alarms_reason() {
    for (alarm, reason) in [("CORRUPT", Reason::CorruptAlarm), ("NOSPACE", Reason::NoSpaceAlarm)] {
        let alarmed = |n| {
            let status = MemberStatus { errors: vec![format!("memberID:0 alarm:{alarm} ")], ..status(n) };
            MemberFacts { probe: Probe::Answered { at: NOW, status, linearizable: true }, ..voter(n) }
        };
        let r = report(&cluster(3, (0..3).map(alarmed).collect()));
        assert_eq!(says(&r.available), (ConditionStatus::False, reason));
        assert_eq!(says(&r.degraded), (ConditionStatus::True, reason));
    }
}

// A replacement that never comes to vote leaves no voter to spare.
#[test]
fn fewer_voters_than_wanted_are_told_unless_a_deadline_runs() {
    let stuck = MemberFacts {
        probe: silent(),
        pod: Presence::Present(PodView { deleting: true, voter_label: false, ..idle_pod(2) }),
        ..joined(2)
    };
    let mut s = cluster(3, vec![voter(0), voter(1), stuck]);
    let told = report(&s).degraded;
    assert_eq!(says(&told), (ConditionStatus::True, Reason::MembersUnhealthy));
    assert!(told.message.contains("2 voters serve, 3 wanted") && told.message.contains("m2"), "{told:?}");
    s.cluster.recorded.progress_deadline = Some(Time(NOW.0 + 1));
    assert_eq!(report(&s).degraded.status, ConditionStatus::False);
    s.now = Time(NOW.0 + 1);
    assert_eq!(report(&s).degraded.status, ConditionStatus::True);
}

#[test]
fn a_formed_cluster_without_members_says_that_all_is_lost() {
    let r = report(&cluster(3, vec![]));
    for c in [&r.available, &r.progressing] {
        assert_eq!(says(c), (ConditionStatus::False, Reason::AllMembersLost));
    }
    assert_eq!(says(&r.degraded), (ConditionStatus::True, Reason::AllMembersLost));
}

#[test]
fn the_cluster_id_is_recorded_once_and_only_from_the_seed_itself() {
    let mut seed = voter(0);
    seed.member.recorded.member_id = None;
    assert_eq!(report(&unformed(vec![seed.clone()])).record.cluster_id, Some(CLUSTER));
    let not_yet = [
        ("it is on its way out", leaving(seed.clone())),
        ("its Pod is gone", MemberFacts { pod: Presence::Absent, ..seed.clone() }),
        ("it does not lead", MemberFacts { probe: answers(0), ..seed.clone() }),
        ("it is silent", MemberFacts { probe: silent(), ..seed.clone() }),
    ];
    for (why, m) in not_yet {
        assert_eq!(report(&unformed(vec![m])).record.cluster_id, None, "{why}");
    }
    let mut unrecorded = seed.clone();
    unrecorded.member.recorded.pvc_uid = None;
    assert_eq!(report(&unformed(vec![unrecorded])).record.cluster_id, None, "its volume is not on record");
    let r = report(&cluster(1, vec![MemberFacts { probe: silent(), ..voter(0) }]));
    assert_eq!(r.record.cluster_id, Some(CLUSTER), "it never changes again");
}

#[test]
fn an_answer_of_another_cluster_at_the_seeds_address_is_told_and_never_recorded() {
    let mut seed = voter(0);
    seed.member.recorded.member_id = None;
    seed.member.seed_cluster_id = ClusterId(CLUSTER.0 + 1);
    let r = report(&unformed(vec![seed]));
    assert_eq!(r.record.cluster_id, None);
    for condition in [&r.available, &r.progressing] {
        assert_eq!(says(condition), (ConditionStatus::False, Reason::ForeignClusterID));
    }
    assert_eq!(says(&r.degraded), (ConditionStatus::True, Reason::ForeignClusterID));
    assert!(r.degraded.message.contains(&CLUSTER.to_string()), "{}", r.degraded.message);
}

#[test]
fn the_target_follows_the_spec_and_starts_a_new_deadline() {
    let mut s = cluster(3, vec![voter(0), voter(1), voter(2)]);
    s.cluster.replicas = 5;
    let r = report(&s);
    assert_eq!(r.record.target.map(|t| t.replicas), Some(5));
    assert_eq!(r.record.progress_deadline, Some(Time(NOW.0 + 600_000)));
    assert_eq!(r.progressing.status, ConditionStatus::True);
}

#[test]
fn past_the_deadline_progress_is_no_longer_claimed_and_a_settled_cluster_has_none() {
    let mut s = cluster(3, vec![voter(0), voter(1), joined(2)]);
    s.cluster.recorded.progress_deadline = Some(Time(NOW.0 + 1));
    assert_eq!(report(&s).progressing.status, ConditionStatus::True);
    s.now = Time(NOW.0 + 1);
    assert_eq!(says(&report(&s).progressing), (ConditionStatus::False, Reason::DeadlineExceeded));
    let mut done = cluster(3, vec![voter(0), voter(1), voter(2)]);
    done.cluster.recorded.progress_deadline = Some(Time(NOW.0 - 1));
    let r = report(&done);
    assert_eq!(says(&r.progressing), (ConditionStatus::False, Reason::Reconciled));
    assert_eq!(r.record.progress_deadline, None);
}

#[test]
fn a_seed_that_is_late_has_failed_to_form_the_cluster_in_its_pods_own_words() {
    let mut seed = newcomer(0);
    seed.pod = Presence::Present(PodView {
        ip: None,
        trouble: Some(PodFailure::Unschedulable("0/3 nodes are available".into())),
        ..pod(0)
    });
    let mut s = unformed(vec![seed]);
    s.cluster.recorded.progress_deadline = Some(NOW);
    let r = report(&s);
    for c in [&r.available, &r.progressing] {
        assert_eq!(says(c), (ConditionStatus::False, Reason::BootstrapFailed));
        assert!(c.message.contains("0/3 nodes"), "{}", c.message);
    }
    assert_eq!(says(&r.degraded), (ConditionStatus::True, Reason::PodUnschedulable));
}

#[test]
fn a_lost_or_replaced_volume_is_named_with_what_to_do() {
    for (pvc, reason) in [
        (Presence::Absent, Reason::VolumeMissing),
        (Presence::Present(PvcView { uid: "x".into(), ..pvc(2) }), Reason::VolumeReplaced),
        (Presence::Present(PvcView { ours: false, uid: "x".into(), ..pvc(2) }), Reason::ForeignObject),
        (Presence::Present(PvcView { deleting: true, ..pvc(2) }), Reason::VolumeTerminating),
    ] {
        let lost = MemberFacts { pvc, ..dead(2) };
        let r = report(&cluster(3, vec![voter(0), voter(1), lost]));
        assert_eq!(says(&r.degraded), (ConditionStatus::True, reason));
        assert!(r.degraded.message.contains("data-m2"), "{}", r.degraded.message);
        let told =
            if reason == Reason::ForeignObject { "destroys its data" } else { "The member is replaced" };
        assert!(r.degraded.message.contains(told), "{}", r.degraded.message);
    }
}

#[test]
fn a_replacement_that_waits_for_other_clusters_says_so_and_how_to_go_on() {
    let mut s = cluster(3, vec![voter(0), voter(1), MemberFacts { pvc: Presence::Absent, ..dead(2) }]);
    s.replacement_held = true;
    let told = report(&s).degraded.message;
    assert!(
        told.contains("--max-concurrent-replacements") && told.contains("delete this EtcdMember"),
        "{told}"
    );
}

// Else each restart of the operator would write the status of every cluster twice.
#[test]
fn that_a_voter_has_not_been_looked_at_yet_is_no_news_and_that_it_is_silent_is() {
    let with =
        |probe| report(&cluster(3, vec![voter(0), voter(1), MemberFacts { probe, ..voter(2) }])).available;
    assert_eq!(says(&with(unknown())), (ConditionStatus::Unknown, Reason::NotKnownYet));
    assert_eq!(says(&with(silent())), (ConditionStatus::True, Reason::QuorumAvailable));
}

// A deleted PVC stays while its Pod runs: now is the time to say it, not when the data is gone.
#[test]
fn a_deleted_volume_is_told_while_its_member_still_serves() {
    let doomed = MemberFacts { pvc: Presence::Present(PvcView { deleting: true, ..pvc(2) }), ..voter(2) };
    let r = report(&cluster(3, vec![voter(0), voter(1), doomed.clone()]));
    assert_eq!(says(&r.degraded), (ConditionStatus::True, Reason::VolumeTerminating));
    assert_eq!(says(&r.available), (ConditionStatus::True, Reason::QuorumHealthy));
    let r = report(&cluster(2, vec![voter(0), voter(1), leaving(doomed)]));
    assert_ne!(
        r.degraded.reason,
        Reason::VolumeTerminating,
        "of a member on its way out it is as it should be"
    );
}

#[test]
fn a_paused_cluster_that_runs_on_a_deleted_volume_tells_how_to_save_its_data() {
    let doomed = MemberFacts { pvc: Presence::Present(PvcView { deleting: true, ..pvc(2) }), ..voter(2) };
    let r = report(&cluster(0, vec![doomed]));
    assert_eq!(says(&r.degraded), (ConditionStatus::True, Reason::VolumeTerminating));
    assert!(r.degraded.message.contains("Raise replicas"), "{}", r.degraded.message);
}

// Scaled up and down again within a moment, while the addition is still on its way to etcd.
#[test]
fn a_cluster_is_not_called_reconciled_while_a_member_that_is_not_listed_yet_is_on_its_way_out() {
    let mut s = cluster(3, vec![voter(0), voter(1), voter(2), leaving(newcomer(3))]);
    s.list = ObservedList::Known { at: NOW, list: list(vec![listed(0), listed(1), listed(2)]) };
    assert_eq!(says(&report(&s).progressing), (ConditionStatus::True, Reason::MemberLeaving));
    s.members[3].member.finalizer = false;
    assert_eq!(
        says(&report(&s).progressing),
        (ConditionStatus::False, Reason::Reconciled),
        "somebody else holds it"
    );
}

#[test]
fn the_deletion_of_every_voter_is_told_until_a_replacement_votes() {
    let all = |more: Vec<MemberFacts>| {
        let old = (0..3).map(|n| leaving(voter(n)));
        report(&cluster(3, old.chain(more).collect())).degraded
    };
    assert_eq!(says(&all(vec![])), (ConditionStatus::True, Reason::LastMemberKept));
    assert_eq!(says(&all(vec![joined(3)])), (ConditionStatus::True, Reason::LastMemberKept));
    assert_ne!(all(vec![voter(3)]).reason, Reason::LastMemberKept, "one voter is to stay");
    let two = vec![voter(0), leaving(voter(1)), leaving(voter(2))];
    assert_ne!(report(&cluster(3, two)).degraded.reason, Reason::LastMemberKept);
    let down = (0..3).map(|n| leaving(dead(n))).collect();
    assert_eq!(says(&report(&cluster(3, down)).degraded), (ConditionStatus::True, Reason::LastMemberKept));
    // Deleted in the foreground: Kubernetes has taken the volumes along.
    let lost = |pvc| MemberFacts { pvc, ..leaving(dead(1)) };
    let doomed = Presence::Present(PvcView { deleting: true, ..pvc(1) });
    for pvc in [Presence::Absent, doomed] {
        let told = report(&cluster(2, vec![leaving(voter(0)), lost(pvc)])).degraded;
        assert_eq!(says(&told), (ConditionStatus::True, Reason::LastMemberKept));
        assert!(told.message.contains("data-m1") && !told.message.contains("data-m0"), "{}", told.message);
    }
}

#[test]
fn a_refused_object_is_told_in_the_api_servers_words_beside_what_the_members_do() {
    let refused = Some("exceeded quota: pods=3".to_owned());
    let r =
        report(&cluster(3, vec![voter(0), voter(1), MemberFacts { refused: refused.clone(), ..dead(2) }]));
    assert_eq!(says(&r.degraded), (ConditionStatus::True, Reason::ObjectRefused));
    assert!(
        r.degraded.message.contains("m2") && r.degraded.message.contains("quota"),
        "{}",
        r.degraded.message
    );
    assert_eq!(says(&r.available), (ConditionStatus::True, Reason::QuorumAvailable));
    let all = (0..3).map(|n| MemberFacts { refused: refused.clone(), ..dead(n) }).collect();
    let r = report(&cluster(3, all));
    assert_eq!(says(&r.available), (ConditionStatus::False, Reason::ClusterUnreachable));
    assert_eq!((r.ready_members, r.broken_members), (Some(0), 3));
    let mut s = cluster(3, vec![voter(0), voter(1), voter(2)]);
    s.refused = refused;
    assert_eq!(says(&report(&s).degraded), (ConditionStatus::True, Reason::ObjectRefused));
}

#[test]
fn a_pause_is_neither_progress_nor_trouble() {
    let mut s = cluster(3, vec![voter(0), voter(1), voter(2)]);
    s.cluster.paused = true;
    let r = report(&s);
    assert_eq!(r.progressing.status, ConditionStatus::False);
    assert_eq!(r.degraded.status, ConditionStatus::False);
    assert_eq!(says(&r.available), (ConditionStatus::True, Reason::QuorumHealthy));
    assert_eq!(r.record, s.cluster.recorded, "nothing new is taken up");
}

#[test]
fn a_foreign_service_and_a_fault_of_the_operator_are_told() {
    let mut s = cluster(3, vec![voter(0), voter(1), voter(2)]);
    s.objects.insert(Owned::Service(ServiceKind::Client), ObjectState::Foreign);
    let r = report(&s);
    assert_eq!(says(&r.degraded), (ConditionStatus::True, Reason::ForeignObject));
    assert!(r.degraded.message.contains("c-client"), "{}", r.degraded.message);
    s.fault = Some("the guard keeps ending".into());
    assert_eq!(says(&report(&s).degraded), (ConditionStatus::True, Reason::OperatorFault));
}

#[test]
fn an_unchanged_situation_yields_an_unchanged_text() {
    let worlds = [
        cluster(3, vec![voter(0), voter(1), voter(2)]),
        cluster(3, vec![dead(0), dead(1), dead(2)]),
        cluster(3, vec![voter(0), voter(1), joined(2)]),
        unformed(vec![newcomer(0)]),
    ];
    for s in worlds {
        let mut later = s.clone();
        later.now = Time(NOW.0 + 300_000);
        later.cluster.recorded.progress_deadline = report(&s).record.progress_deadline;
        for (n, m) in later.members.iter_mut().enumerate() {
            if let Presence::Present(pod) = &mut m.pod {
                pod.ip = pod.ip.map(|_| [10, 9, 9, n as u8].into());
            }
            m.probe = match m.probe.clone() {
                etcd_operator_core::etcd::Probe::Answered { mut status, linearizable, .. } => {
                    status.applied_index += 77;
                    status.raft_index += 77;
                    status.term += 1;
                    etcd_operator_core::etcd::Probe::Answered { at: later.now, status, linearizable }
                }
                etcd_operator_core::etcd::Probe::Silent { .. } => {
                    etcd_operator_core::etcd::Probe::Silent { at: later.now }
                }
                other => other,
            };
        }
        assert_eq!(report(&s), report(&later));
    }
}

#[test]
fn pods_that_never_ran_etcd_are_told_by_number_once_they_are_no_accident() {
    let with = |pods| {
        let failed_pods = FailedPods { pods, until: NOW };
        let lost = MemberFacts { pod: Presence::Absent, probe: unknown(), failed_pods, ..voter(2) };
        report(&cluster(3, vec![voter(0), voter(1), lost])).degraded
    };
    assert_ne!(with(3).reason, Reason::PodEnded);
    let told = with(4);
    assert_eq!((told.status, told.reason), (ConditionStatus::True, Reason::PodEnded));
    assert!(told.message.contains("created 4 times"), "{}", told.message);
}

// A new life of the operator has nothing to say about a settled cluster before it has looked.
#[test]
fn before_the_first_look_a_settled_cluster_is_neither_reconciled_nor_not() {
    let unlooked = |n| MemberFacts { probe: unknown(), ..voter(n) };
    let mut s = cluster(3, vec![unlooked(0), unlooked(1), unlooked(2)]);
    s.cluster.recorded.progress_deadline = None;
    let r = report(&s);
    assert_eq!(
        (r.available.status, r.progressing.status),
        (ConditionStatus::Unknown, ConditionStatus::Unknown)
    );
    assert_eq!((r.ready_members, r.degraded.status), (None, ConditionStatus::Unknown));
    s.members = vec![voter(0), voter(1), dead(2)];
    assert_eq!(says(&report(&s).progressing), (ConditionStatus::False, Reason::Reconciled));
}

#[test]
fn what_the_spec_asks_for_and_may_do_harm_is_told_and_makes_nothing_degraded() {
    let mut s = cluster(3, vec![voter(0), voter(1), voter(2)]);
    let calm = report(&s);
    assert_eq!(calm.spec_warnings, None);
    let warning =
        |message: &str| SpecWarning { reason: Reason::MemoryLimitTooSmall, message: message.to_owned() };
    s.cluster.warnings = vec![warning("a"), warning("b")];
    let mut warned = report(&s);
    let told = warned.spec_warnings.take().unwrap();
    assert_eq!(
        (says(&told), told.message.as_str()),
        ((ConditionStatus::True, Reason::MemoryLimitTooSmall), "a. b")
    );
    assert_eq!(warned, calm);
    assert_eq!(crate::fixtures::decide(&s), etcd_operator_core::action::ClusterDecision::Settled);
    // Also where nothing is done for another reason.
    s.cluster.refused = vec![RefusedField { field: "spec.x".into(), why: "no".into() }];
    assert!(report(&s).spec_warnings.is_some());
}

#[test]
fn a_member_without_a_pod_does_not_match_the_spec() {
    let mut s = cluster(3, vec![voter(0), voter(1), MemberFacts { pod: Presence::Absent, ..dead(2) }]);
    assert_eq!(report(&s).progressing.message.trim_end_matches('.'), "member m2 has no Pod");
    s.refused = Some("a write to the API server fails".into());
    let progressing = report(&s).progressing;
    assert_eq!(says(&progressing), (ConditionStatus::False, Reason::ObjectRefused));
    assert!(progressing.message.contains("has no Pod. Cause: a write"), "{}", progressing.message);
}
