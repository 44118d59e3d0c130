//! A first member or a learner that does not come to serve, although its Pod shows no trouble.

use std::time::Duration;

use etcd_operator_core::{
    condition::ConditionStatus,
    etcd::{MemberStatus, Probe},
    reason::Reason,
    record::MemberRecord,
    situation::{ClusterSituation, MemberFacts, ObservedList},
    time::Time,
    view::{PodView, Presence},
};

use crate::fixtures::*;

const MINUTE_AGO: Time = Time(NOW.0 - 60_000);

fn growing(probe: Probe, pod: PodView, announced: bool) -> ClusterSituation {
    let m =
        MemberFacts { probe, pod: Presence::Present(pod), no_progress_since: Some(MINUTE_AGO), ..joined(1) };
    let mut s = cluster(3, vec![voter(0), m]);
    s.list = ObservedList::Known {
        at: NOW,
        list: list(vec![listed(0), if announced { learner(1) } else { nameless(1) }]),
    };
    s.cluster.recorded.progress_deadline = Some(NOW + Duration::from_secs(500));
    s
}

fn forming(pod: PodView) -> ClusterSituation {
    let mut seed =
        MemberFacts { pod: Presence::Present(pod), no_progress_since: Some(MINUTE_AGO), ..dead(0) };
    seed.member.recorded = MemberRecord { pvc_uid: seed.member.recorded.pvc_uid, ..MemberRecord::default() };
    unformed(vec![seed])
}

#[track_caller]
fn assert_degraded(s: &ClusterSituation, reason: Reason, parts: &[&str]) {
    let report = report(s);
    assert_eq!((report.degraded.status, report.degraded.reason), (ConditionStatus::True, reason));
    assert!(parts.iter().all(|part| report.degraded.message.contains(part)), "{:?}", report.degraded);
    assert_eq!(report.progressing.message, report.degraded.message);
}

#[test]
fn a_learner_without_progress_for_a_minute_is_named_with_the_likely_cause() {
    let leaderless = MemberStatus { is_learner: true, leader: None, ..status(1) };
    for (probe, announced, cause) in [
        (silent(), false, "resolves m1.c.ns.svc"),
        (Probe::Answered { at: NOW, status: leaderless, linearizable: false }, true, "port 2380"),
        (silent(), true, "port 2379"),
        (learns_at(1, NOW, 10), true, "its disk"),
        (learns(1), true, "promotion"),
    ] {
        let mut s = growing(probe, idle_pod(1), announced);
        assert_degraded(&s, Reason::MemberStuck, &["learner m1", cause]);
        s.now = Time(NOW.0 - 1);
        assert_eq!(report(&s).degraded.status, ConditionStatus::False, "{cause}");
    }
}

#[test]
fn a_slow_pod_and_a_large_database_are_named_but_do_not_degrade_the_cluster() {
    let pulling = growing(unknown(), PodView { started: false, ..idle_pod(1) }, false);
    let mut copying = growing(silent(), idle_pod(1), false);
    copying.members[0].probe =
        Probe::Answered { at: NOW, status: MemberStatus { db_size: GIB, ..status(0) }, linearizable: true };
    for (s, cause) in [(&pulling, "Pod's events"), (&copying, "copying")] {
        let report = report(s);
        assert_eq!(report.degraded.status, ConditionStatus::False);
        assert!(
            ["learner m1", cause].iter().all(|part| report.progressing.message.contains(part)),
            "{report:?}"
        );
    }
    copying.now = NOW + Duration::from_secs(400);
    assert_degraded(&copying, Reason::MemberStuck, &["port 2380"]);
}

#[test]
fn a_first_member_without_a_leader_is_not_called_starting() {
    let crashed = PodView { last_exit: Some("failed to save".into()), ..idle_pod(0) };
    assert_degraded(&forming(crashed), Reason::MemberStuck, &["m0", "no leader", "failed to save"]);
    assert_degraded(&forming(pod(0)), Reason::MemberStuck, &["m0", "cannot reach"]);
}

#[test]
fn a_full_volume_is_named_at_once_and_only_until_the_member_has_served_again() {
    let full =
        |n| PodView { last_exit: Some("write: no space left on device".into()), restarts: 1, ..idle_pod(n) };
    let mut s = forming(full(0));
    s.members[0].no_progress_since = Some(NOW);
    assert_degraded(&s, Reason::VolumeFull, &["m0", "no space left on device", "storage.size"]);

    let mut s =
        cluster(3, vec![voter(0), voter(1), MemberFacts { pod: Presence::Present(full(2)), ..dead(2) }]);
    assert_eq!(report(&s).degraded.reason, Reason::VolumeFull);
    s.members[2].last_up = Some(last_up("pod2", 1));
    assert_eq!(report(&s).degraded.reason, Reason::MembersUnhealthy);
}
