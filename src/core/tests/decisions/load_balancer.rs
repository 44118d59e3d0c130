//! Rollouts behind a load balancer that gives new Pods a readiness gate.

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision},
    topics::resources::pod::starts_labelled,
    view::{PodView, Presence},
};

use crate::fixtures::{cluster, dead, decide, newcomer, pod, report, voter};

#[test]
fn a_voter_matches_the_service_from_its_creation_only_while_another_serves() {
    let is_labelled = |members, n: usize, is_balanced| {
        let mut s = cluster(3, members);
        s.cluster.client_service_keeps_selector = is_balanced;
        starts_labelled(&s, &s.members[n])
    };
    assert!(is_labelled(vec![voter(1), voter(2), dead(3)], 2, true));
    assert!(!is_labelled(vec![voter(1), voter(2), dead(3)], 2, false));
    assert!(!is_labelled(vec![dead(1), dead(2), dead(3)], 2, true));
    assert!(!is_labelled(vec![voter(1), voter(2), newcomer(3)], 2, true));
}

#[test]
fn no_member_restarts_while_another_waits_for_its_gate() {
    let mut s = cluster(3, vec![voter(1), voter(2), voter(3)]);
    s.cluster.restart = Some("now".into());
    s.members[2].member.restart = s.cluster.restart.clone();
    assert!(matches!(decide(&s), ClusterDecision::Act(ClusterAction::UpdateMember { .. })));
    s.members[2].pod = Presence::Present(PodView { ready: false, gated: true, ..pod(3) });
    assert!(matches!(decide(&s), ClusterDecision::Wait(_)), "{:?}", decide(&s));
    assert!(report(&s).progressing.message.contains("readiness gate"), "{:?}", report(&s).progressing);
}
