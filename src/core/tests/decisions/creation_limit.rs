//! The limit on clusters that are created at once.

use std::time::Duration;

use etcd_operator_core::{
    action::{ClusterDecision, Wait},
    certificates::{PortView, Source},
    condition::ConditionStatus,
    reason::Reason,
    situation::ClusterSituation,
    time::Time,
    topics::{creation_limit::creation, rollout_limit::QueuePhase},
};

use crate::fixtures::*;

const QUEUED: ClusterDecision = ClusterDecision::Wait(Wait::CreationQueued);

#[test]
fn a_new_cluster_waits_says_so_and_gets_its_deadline_with_its_turn() {
    let mut s = ClusterSituation { creation_held: true, ..unformed(vec![]) };
    s.cluster.recorded.progress_deadline = Some(Time(1));
    let r = report(&s);
    assert_eq!((decide(&s), r.progressing.reason), (QUEUED, Reason::CreationQueued));
    assert_eq!((r.available.reason, r.record.progress_deadline), (Reason::WaitingForSeed, None));
    (s.cluster.recorded, s.creation_held) = (r.record, false);
    assert!(matches!(decide(&s), ClusterDecision::Act(_)));
    assert_eq!(report(&s).record.progress_deadline, Some(NOW + Duration::from_secs(600)));
}

#[test]
fn a_cluster_with_members_never_waits_and_counts_only_while_it_is_created() {
    let growing = ClusterSituation { creation_held: true, ..cluster(3, vec![voter(0)]) };
    assert_ne!(decide(&growing), QUEUED);
    assert_eq!((creation(&growing, false), creation(&growing, true)), (None, Some(QueuePhase::Running)));
    assert_eq!(creation(&cluster(3, (0..3).map(voter).collect()), true), None);
    assert_eq!(creation(&cluster(3, vec![]), false), None, "it has lost its members");
    let mut empty = unformed(vec![]);
    empty.cluster.replicas = 0;
    assert_eq!(creation(&empty, false), None);
}

#[test]
fn certificates_that_are_not_issued_yet_are_no_fault_of_a_cluster_that_waits() {
    let mut s = unformed(vec![]);
    let source = Source::Unusable("Secret s does not exist".into());
    s.cluster.tls.client = Some(PortView { secret: "s".into(), source, ..PortView::default() });
    s.cluster.recorded.target = None;
    assert_eq!(report(&s).degraded.status, ConditionStatus::True);
    let r = report(&ClusterSituation { creation_held: true, ..s });
    assert_eq!((r.progressing.reason, r.degraded.status), (Reason::CreationQueued, ConditionStatus::False));
}
