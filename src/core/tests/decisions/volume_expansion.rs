//! Volumes grow one at a time, and the status says which one it waits for.

use etcd_operator_core::{
    action::{MemberAction, MemberDecision, Part},
    condition::ConditionStatus,
    member::decide as decide_member,
    reason::Reason,
    situation::*,
    spec::*,
    time::Time,
    view::*,
};

use crate::{
    fixtures::*,
    rolling_update::{edited, permit, three, updated},
};

#[test]
fn volumes_grow_one_after_the_other_whatever_their_members_health() {
    let larger = |b: &mut Blueprint| b.size = Some(2 * SIZE);
    let s = edited(cluster(3, vec![dead(0), voter(1), voter(2)]), larger);
    assert_eq!(updated(&s), Some(("m0".into(), Part::Size, None)));
    let mut growing = voter(0);
    growing.member.blueprint.size = Some(2 * SIZE);
    let grow = MemberAction::GrowPvc { size: 2 * SIZE, pvc_uid: "pvc0".into() };
    assert_eq!(decide_member(&situation(growing.clone())), MemberDecision::Act(grow));
    growing.pvc = Presence::Present(PvcView { requested: Some(2 * SIZE), ..pvc(0) });
    let s = edited(cluster(3, vec![growing.clone(), voter(1), voter(2)]), larger);
    assert_eq!(updated(&s), None, "the first has not grown yet");
    growing.pvc =
        Presence::Present(PvcView { requested: Some(2 * SIZE), capacity: Some(2 * SIZE), ..pvc(0) });
    let s = edited(cluster(3, vec![growing, voter(1), voter(2)]), larger);
    assert_eq!(updated(&s), Some(("m1".into(), Part::Size, None)));
}

#[test]
fn an_edit_is_in_progress_until_the_last_volume_has_grown_or_one_is_refused() {
    let mut s = edited(cluster(3, three()), |b| b.size = Some(2 * SIZE));
    s.cluster.recorded.progress_deadline = Some(s.now + std::time::Duration::from_secs(1));
    s.members[0].member.blueprint.size = Some(2 * SIZE);
    let told = |s: &ClusterSituation| {
        let r = report(s);
        assert!(r.progressing.message.contains("PVC data-m0 has not grown"), "{}", r.progressing.message);
        (r.progressing.status, r.progressing.reason, r.record.progress_deadline.is_some())
    };
    assert_eq!(told(&s), (ConditionStatus::True, Reason::SpecChanged, true));

    let late = ClusterSituation { now: s.cluster.recorded.progress_deadline.unwrap(), ..s.clone() };
    assert_eq!(told(&late), (ConditionStatus::False, Reason::Reconciled, false));
    let mut restarted = late.clone();
    restarted.members[0].member.permit = Some(Permit { reason: Reason::VolumeGrows, ..permit(0) });
    let progressing = report(&restarted).progressing;
    assert_eq!((progressing.status, progressing.reason), (ConditionStatus::True, Reason::RollingUpdate));
    let mut refused = s.clone();
    refused.members[0].cannot_grow = Some("its class cannot".into());
    assert_eq!(told(&refused), (ConditionStatus::False, Reason::Reconciled, false));
    let mut taken_over = s.clone();
    taken_over.cluster.recorded.progress_deadline = None;
    assert_eq!(told(&taken_over), (ConditionStatus::False, Reason::Reconciled, false));

    for (n, m) in (0..).zip(&mut s.members) {
        m.member.blueprint.size = Some(2 * SIZE);
        m.pvc = Presence::Present(PvcView { requested: Some(2 * SIZE), capacity: Some(2 * SIZE), ..pvc(n) });
    }
    assert_eq!(report(&s).progressing.message, "the cluster matches its spec");
}

#[test]
fn an_expansion_is_not_overdue_between_two_volumes_but_another_part_of_the_edit_is() {
    let is_overdue = |mut s: ClusterSituation| {
        s.cluster.recorded.progress_deadline = Some(s.now);
        report(&s).progressing.reason == Reason::DeadlineExceeded
    };
    let larger = |b: &mut Blueprint| b.size = Some(2 * SIZE);
    assert!(!is_overdue(edited(cluster(3, three()), larger)));
    let mut members = three();
    members[0].member.blueprint.size = Some(2 * SIZE);
    members[0].member.permit = Some(Permit { reason: Reason::VolumeGrows, ..permit(0) });
    assert!(!is_overdue(edited(cluster(3, members.clone()), larger)));
    assert!(is_overdue(edited(cluster(5, members.clone()), larger)));
    assert!(is_overdue(edited(cluster(3, members), |b| (b.size, b.pod) = (Some(2 * SIZE), "other".into()))));
}

#[test]
fn a_volume_that_may_not_grow_is_told_until_it_is_large_enough_whoever_made_it_so() {
    let mut m = voter(1);
    m.member.blueprint.size = Some(2 * SIZE);
    m.cannot_grow = Some("its class cannot".into());
    let told = |m: &MemberFacts| report(&cluster(2, vec![voter(0), m.clone()])).degraded;
    assert_eq!((told(&m).status, told(&m).reason), (ConditionStatus::True, Reason::VolumeCannotGrow));
    m.pvc = Presence::Present(PvcView { requested: Some(2 * SIZE), ..pvc(1) });
    assert_eq!(told(&m).status, ConditionStatus::False);
}

#[test]
fn a_volume_whose_file_system_waits_for_a_pod_gets_one() {
    let since = |ms| {
        let waits = PvcView { resize_pending: Some(Time(ms)), ..pvc(2) };
        let mut s =
            cluster(3, vec![voter(0), voter(1), MemberFacts { pvc: Presence::Present(waits), ..voter(2) }]);
        s.now = Time(500_000);
        s
    };
    assert_eq!(updated(&since(400_000)), None, "it may grow under the running Pod");
    let mut restarted = since(300_000);
    restarted.members[2].pod = Presence::Present(PodView { created: Time(300_001), ..pod(2) });
    assert_eq!(updated(&restarted), None, "its Pod is another one by now");
    let s = since(300_000);
    let permit = Permit { reason: Reason::VolumeGrows, pod_uid: Some("pod2".into()), generation: 0 };
    assert_eq!(updated(&s), Some(("m2".into(), Part::Pod, Some(permit))));
}
