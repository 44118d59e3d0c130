//! The halt while the API server drops a field of a status.

use etcd_operator_core::{
    action::{ClusterDecision, MemberAction, MemberDecision},
    condition::ConditionStatus,
    diagnosis::problem_of,
    member,
    reason::Reason,
    situation::{ClusterSituation, Owner},
    topics::halt::halt_reason,
    view::Presence,
};

use crate::{fixtures::*, steps::*};

fn outdated() -> ClusterSituation {
    let mut s = healthy(3);
    s.cluster.dropped_field = Some("EtcdCluster.status.lastGood".into());
    s
}

#[test]
fn no_edit_is_applied_or_recorded_until_the_crds_are_applied() {
    let mut s = outdated();
    let before = s.cluster.recorded.clone();
    edit(&mut s, |b| b.pod = "edited".into());
    assert_eq!(s.cluster.recorded, before);
    assert!(matches!(decide(&s), ClusterDecision::Halt { reason: Reason::CrdsOutdated, .. }));
    s.cluster.dropped_field = None;
    record(&mut s);
    assert_eq!(settle(&mut s), 3);
}

#[test]
fn the_status_names_the_field_and_what_to_apply_and_the_cluster_stays_available() {
    let report = report(&outdated());
    assert_eq!(
        (report.available.status, problem_of(&report)),
        (ConditionStatus::True, Some(Reason::CrdsOutdated))
    );
    assert_has(&report.degraded.message, &["status.lastGood", "deploy/crds"]);
}

#[test]
fn a_lost_pod_is_replaced_unless_another_halt_forbids_that() {
    let replaces = |s: &ClusterSituation| {
        let mut m = dead(1);
        (m.pod, m.probe, m.member.recorded.ready) = (Presence::Absent, unknown(), false);
        let mut lost = situation(m);
        lost.owner =
            Owner::Present { cluster_id: Some(CLUSTER), halt_reason: Some(halt_reason(s).unwrap().0) };
        matches!(member::decide(&lost), MemberDecision::Act(MemberAction::CreatePod { .. }))
    };
    let mut s = outdated();
    assert!(replaces(&s));
    s.members[0].member.recorded.member_id = Some(id(9));
    assert!(!replaces(&s), "etcd lists another member at its URL");
}

#[test]
fn a_new_pod_gets_its_voter_label_although_a_part_of_its_record_is_never_stored() {
    let mut m = healthy(3).members.remove(1);
    let Presence::Present(pod) = &mut m.pod else { unreachable!() };
    (pod.voter_label, pod.data_dir) = (false, Some("/var/lib/etcd/dropped".into()));
    let mut s = situation(m);
    s.owner = Owner::Present { cluster_id: Some(CLUSTER), halt_reason: Some(Reason::CrdsOutdated) };
    let decision = member::decide(&s);
    assert!(
        matches!(decision, MemberDecision::Act(MemberAction::PatchPod { voter_label: true, .. })),
        "{decision:?}"
    );
}
