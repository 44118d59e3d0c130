//! A cluster that starts, stops or migrates on request raises no alarm, unless that takes too long.

use std::time::Duration;

use etcd_operator_core::{
    condition::ConditionStatus,
    diagnosis::{ConditionType, Severity, Surroundings, diagnose, problem_of},
    reason::Reason,
    situation::{ClusterSituation, ObservedList},
    view::{PodView, Presence},
};

use crate::fixtures::*;

/// Whether the cluster is Degraded or has a problem, and whether `doctor` warns of more than a pause.
fn alarms(s: &ClusterSituation) -> [bool; 2] {
    let r = report(s);
    let is_bad = r.degraded.status == ConditionStatus::True || problem_of(&r).is_some_and(Reason::is_warning);
    let conditions = [
        (ConditionType::Available, r.available),
        (ConditionType::Progressing, r.progressing),
        (ConditionType::Degraded, r.degraded),
    ];
    let found = diagnose(&assessed(s), &conditions, &Surroundings::default());
    [is_bad, found.iter().any(|f| f.severity > Severity::Hint && f.reason != Reason::ReconcilePaused)]
}

fn with_one_starting(mut s: ClusterSituation) -> ClusterSituation {
    s.members = vec![dead(0)];
    s.members[0].pod = Presence::Present(PodView { created: NOW, started: false, ..idle_pod(0) });
    ClusterSituation { list: ObservedList::Unknown { since: NOW }, ..s }
}

#[test]
fn a_new_cluster_is_no_outage() {
    assert_eq!(alarms(&unformed(vec![])), [false; 2]);
    assert_eq!(alarms(&with_one_starting(unformed(vec![]))), [false; 2]);
}

#[test]
fn a_member_that_is_paused_or_resumed_is_no_outage_until_it_is_late() {
    let mut s = with_one_starting(cluster(3, vec![]));
    assert_eq!(alarms(&s), [true; 2]);
    s.cluster.was_scaled_to_zero = true;
    assert_eq!(alarms(&s), [false; 2]);
    assert_eq!(alarms(&ClusterSituation { now: NOW + Duration::from_secs(300), ..s }), [true; 2]);

    let mut s = with_one_starting(cluster(0, vec![]));
    s.members[0].member.dormant = true;
    assert_eq!(alarms(&s), [false; 2]);
}

#[test]
fn a_learner_that_was_added_between_two_reads_of_the_plugin_is_no_stranger() {
    let mut s = cluster(3, vec![voter(0)]);
    (s.list, s.members_confirmed) =
        (ObservedList::Known { at: NOW, list: list(vec![listed(0), nameless(1)]) }, Some(NOW));
    let finds = |s: &ClusterSituation| {
        diagnose(s, &[], &Surroundings::default()).iter().any(|f| f.reason == Reason::UnexplainedMember)
    };
    assert!(!finds(&s));
    s.cluster.replicas = 1;
    assert!(finds(&s));
}

#[test]
fn a_member_that_serves_before_its_kubelet_reports_the_start_is_not_down() {
    let mut s = cluster(3, vec![voter(0), voter(1), dead(2)]);
    let pod = PodView { created: NOW, started: false, running: false, ..idle_pod(2) };
    (s.members[2].member.recorded.pod_uid, s.members[2].pod) =
        (Some(pod.uid.clone()), Presence::Present(pod));
    for is_ready in [true, false] {
        s.members[2].member.recorded.ready = is_ready;
        let found = diagnose(&s, &[], &Surroundings::default());
        assert_eq!(found.iter().any(|f| f.reason == Reason::MemberNotServing), !is_ready, "{found:?}");
    }
}

#[test]
fn a_migration_has_lost_no_member_but_a_paused_cluster_may() {
    let mut s = cluster(3, vec![]);
    (s.cluster.paused, s.list) = (true, ObservedList::Unknown { since: NOW });
    assert_eq!(alarms(&s), [true; 2]);
    s.cluster.recorded.drift = None;
    assert_eq!(alarms(&s), [false; 2]);
    (s.cluster.recorded.cluster_id, s.cluster.created) = (None, NOW);
    let available = report(&s).available;
    assert!(available.status == ConditionStatus::Unknown && !available.keeps_previous(), "{available:?}");
}
