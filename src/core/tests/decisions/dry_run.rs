//! No Pod that the quorum needs is deleted before the API server has shown that it admits the next one.

use std::time::Duration;

use etcd_operator_core::{
    action::{MemberAction, MemberDecision},
    member::decide,
    reason::Reason,
    situation::*,
    topics::resources::dry_run::{failing_pods_to_go, is_needed},
    view::PodFailure,
};

use crate::{
    fixtures::*,
    steps::*,
    update_checks::{full_without_one, permit},
};

fn decided(s: &ClusterSituation) -> MemberDecision {
    let needs_dry_run = is_needed(s, &s.members[0]);
    let has_stale_certificates = s.members[0].member.permit.is_none();
    decide(&MemberSituation { needs_dry_run, has_stale_certificates, ..member_in(s, 0) })
}

fn is_dry_run(decision: &MemberDecision) -> bool {
    matches!(decision, MemberDecision::Act(MemberAction::DryRunPod { .. }))
}

fn restarts(decision: &MemberDecision) -> bool {
    matches!(decision, MemberDecision::Ask(_) | MemberDecision::Act(MemberAction::DeletePod { .. }))
}

fn permitted(mut s: ClusterSituation) -> ClusterSituation {
    permit(&mut s, 0);
    s
}

#[test]
fn every_kind_of_restart_follows_a_dry_run_if_the_quorum_may_depend_on_it() {
    let mut full = permitted(full_without_one());
    pod_of(&mut full.members[0]).quota = Some(2 * GIB);
    let mut killed = permitted(healthy(1));
    stop(&mut killed, 0, Some(PodFailure::OutOfMemory));
    killed.members[0].member.recorded.ready = false;
    let with_stale_certificates = healthy(2);
    for mut s in [permitted(healthy(1)), permitted(healthy(2)), full, killed, with_stale_certificates] {
        assert!(is_dry_run(&decided(&s)), "{:?}", decided(&s));
        s.members[0].dry_run = Some(DryRun::new(s.now, Some("forbidden".into())));
        assert!(!restarts(&decided(&s)) && !is_dry_run(&decided(&s)), "{:?}", decided(&s));
        s.members[0].dry_run = Some(DryRun::new(s.now, None));
        assert!(restarts(&decided(&s)), "{:?}", decided(&s));
        s.now = s.now + Duration::from_secs(10);
        assert!(is_dry_run(&decided(&s)), "{:?}", decided(&s));
    }
    assert!(restarts(&decided(&permitted(healthy(3)))));
}

#[test]
fn failing_pods_make_room_for_each_other_but_not_for_a_member_that_serves() {
    let mut s = healthy(3);
    (0..3).for_each(|n| permit(&mut s, n));
    (1..3).for_each(|n| stop(&mut s, n, Some(PodFailure::OutOfMemory)));
    assert!(failing_pods_to_go(&s, &s.members[0]).is_empty());
    assert_eq!(failing_pods_to_go(&s, &s.members[1]), [s.members[2].member.name.clone()]);
}

#[test]
fn the_status_has_the_refusal() {
    let mut s = permitted(healthy(1));
    s.members[0].dry_run = Some(DryRun::new(s.now, Some("exceeded quota".into())));
    let degraded = report(&s).degraded;
    assert_eq!(degraded.reason, Reason::ObjectRefused);
    assert_has(&degraded.message, &["member m0 is not restarted", "exceeded quota"]);
}

#[test]
fn an_edit_that_is_taken_back_before_the_restart_restarts_nothing() {
    let mut s = permitted(healthy(1));
    (s.members[0].member.generation, s.members[0].member.pod_generation) = (3, 3);
    pod_of(&mut s.members[0]).matches_spec = true;
    assert_eq!(decided(&s), MemberDecision::Act(MemberAction::ClearPermit));
    s.members[0].member.permit = None;
    assert_eq!(next(&s), None);
}
