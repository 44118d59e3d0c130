//! Containers beside etcd: one that a webhook has injected, and the init container of a waiting member.

use std::time::Duration;

use etcd_operator_core::{action::ClusterDecision, reason::Reason, state::MemberState, view::*};

use crate::{fixtures::*, steps::healthy};

const HOUR: Duration = Duration::from_secs(3_600);
const FAILS: &str = "injected container agent exited with code 1. See its log";

#[test]
fn a_member_that_serves_beside_a_failing_sidecar_is_reported_and_has_not_failed() {
    let mut s = healthy(3);
    let trouble = Some(PodFailure::CannotStart(FAILS.into()));
    s.members[1].pod = Presence::Present(PodView { trouble, ready: false, ..pod(1) });
    assert_eq!(assessed(&s).members[1].state, MemberState::Ready);
    assert!(!matches!(decide(&s), ClusterDecision::Act(_)), "{:?}", decide(&s));
    let degraded = report(&s).degraded;
    assert!(degraded.reason == Reason::PodCannotStart && degraded.message.contains(FAILS), "{degraded:?}");
}

#[test]
fn the_refusal_of_a_waiting_pod_is_forgotten_at_admission() {
    let mut s = healthy(3);
    let mut memory = remembered(&s);
    s.members.push(newcomer(3));
    s.members[3].member.waiting = true;
    memory.member_mut(&s.members[3].member.uid).observe(&s.members[3].member, None);
    memory
        .member_mut(&s.members[3].member.uid)
        .set_refusals(Some("the operator's image is not allowed"), None);
    assert!(memory.situation(&observed(&s), NOW).unwrap().waiting[0].refused.is_some());
    s.members[3].member.waiting = false;
    let admitted = memory.situation(&observed(&s), NOW + HOUR).unwrap();
    assert_eq!(
        (&admitted.members[3].refused, &admitted.members[3].state),
        (&None, &MemberState::Progressing)
    );
}
