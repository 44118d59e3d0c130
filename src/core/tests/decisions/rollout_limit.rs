//! The limit on rollouts in a namespace: which rollouts wait, which count, and what the status says.

use std::time::Duration;

use etcd_operator_core::{
    action::{ClusterDecision, Wait},
    condition::ConditionStatus,
    etcd::{MemberStatus, Probe},
    reason::Reason,
    situation::*,
    spec::Permit,
    time::Time,
    topics::rollout_limit::{QueuePhase, rollout},
    view::*,
};

use crate::{
    fixtures::*,
    tls_both_ports::secured,
    tls_rotation::{DAY, by},
};

const QUEUED: ClusterDecision = ClusterDecision::Wait(Wait::RolloutQueued);

/// The spec is edited, and the namespace has no place for the rollout.
fn held(mut s: ClusterSituation) -> ClusterSituation {
    s.cluster.blueprint.pod = "edited".into();
    s.cluster.recorded.target.as_mut().unwrap().blueprint.pod = "edited".into();
    ClusterSituation { rollout_held: true, ..s }
}

fn three() -> ClusterSituation {
    cluster(3, (0..3).map(voter).collect())
}

fn reports(status: MemberStatus) -> Probe {
    Probe::Answered { at: NOW, status, linearizable: true }
}

#[test]
fn a_healthy_cluster_waits_says_so_and_gets_its_deadline_with_the_first_restart() {
    assert_eq!(rollout(&three()), None);
    let mut s = held(three());
    s.cluster.recorded.progress_deadline = Some(Time(1));
    assert_eq!((rollout(&s), decide(&s)), (Some(QueuePhase::Due), QUEUED));
    let r = report(&s);
    assert_eq!((r.progressing.status, r.progressing.reason), (ConditionStatus::True, Reason::RolloutQueued));
    assert_eq!((r.record.progress_deadline, r.degraded.status), (None, ConditionStatus::False));
    s.cluster.recorded = r.record;
    s.members[1].member.permit =
        Some(Permit { reason: Reason::SpecChanged, pod_uid: Some("pod1".into()), generation: 2 });
    assert_eq!(rollout(&s), Some(QueuePhase::Running));
    assert_eq!(report(&s).record.progress_deadline, Some(NOW + Duration::from_secs(600)));
}

#[test]
fn a_rollout_that_has_begun_goes_on_and_counts_until_a_pod_fails() {
    let mut s = held(three());
    s.members[1].member.blueprint.pod = "edited".into();
    assert_eq!(rollout(&s), Some(QueuePhase::Running));
    assert!(matches!(decide(&s), ClusterDecision::Act(_)));
    let trouble = Some(PodFailure::ImagePull("no such image".into()));
    s.members[1].pod = Presence::Present(PodView { trouble, ..idle_pod(1) });
    assert_eq!(rollout(&s), None);
}

#[test]
fn a_cluster_in_trouble_does_not_wait() {
    let changes: [fn(&mut ClusterSituation); 4] = [
        |s| s.members[1] = dead(1),
        |s| s.members[1].probe = reports(MemberStatus { errors: vec!["alarm:NOSPACE".into()], ..status(1) }),
        |s| {
            s.members[1].probe = reports(MemberStatus { db_size: 2 * GIB - 1, ..status(1) });
            s.compaction = etcd_operator_core::history::Compaction::FullOfKeys;
        },
        |s| *s = held(cluster(5, (0..4).map(voter).collect())),
    ];
    for (n, change) in changes.into_iter().enumerate() {
        let mut s = held(three());
        change(&mut s);
        assert_eq!(rollout(&s), None, "change {n}");
        assert!(matches!(decide(&s), ClusterDecision::Act(_)), "change {n}: {:?}", decide(&s));
    }
}

#[test]
fn certificates_wait_unless_they_expire_soon_or_clients_may_need_them() {
    let mut s = held(secured(by("o", "o")));
    assert_eq!(rollout(&s), Some(QueuePhase::Due));
    s.now = Time(by("o", "o").expires().0 - DAY);
    assert_eq!(rollout(&s), None);

    let mut s = secured(by("o", "o"));
    s.cluster.recorded.target.as_mut().unwrap().blueprint.tls.peer = Some("b".into());
    assert_eq!(rollout(&s), Some(QueuePhase::Due));
    s.cluster.recorded.target.as_mut().unwrap().blueprint.tls.client = Some("b".into());
    assert_eq!(rollout(&s), None);
}
