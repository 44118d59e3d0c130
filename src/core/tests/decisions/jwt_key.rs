//! When a new JWT key comes into force.

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision},
    certificates::Signed,
    jwt::{JwtKey, JwtView},
    login::{PasswordId, SpecPassword},
    reason::Reason,
    situation::ClusterSituation,
    spec::Permit,
    view::{PodView, Presence},
};

use crate::fixtures::{cluster, dead, decide, joined, pod, report, voter};

fn with_key(mut s: ClusterSituation, in_copy: u64) -> ClusterSituation {
    let copy = Signed::Present(JwtKey { id: PasswordId(in_copy), tag: in_copy.to_string() });
    s.cluster.jwt = Some(JwtView { secret: "jwt".into(), wanted: SpecPassword::Usable(PasswordId(2)), copy });
    s.cluster.restart = Some("now".into());
    s
}

#[test]
fn a_new_key_waits_until_the_first_voter_stops_and_the_others_serve() {
    let is_taken =
        |s: &ClusterSituation| decide(s) == ClusterDecision::Act(ClusterAction::PutJwtKey(PasswordId(2)));
    let mut s = with_key(cluster(3, vec![voter(1), voter(2), voter(3)]), 1);
    for (m, n) in s.members.iter_mut().zip(1..) {
        m.pod = Presence::Present(PodView { running: true, ..pod(n) });
    }
    assert!(!is_taken(&s), "the restart may never begin");
    s.members[2].member.permit =
        Some(Permit { reason: Reason::RestartRequested, pod_uid: Some(pod(3).uid), generation: 0 });
    s.members[2].member.restart = s.cluster.restart.clone();
    assert!(!is_taken(&s), "the guard may refuse");
    s.members[2].pod = Presence::Present(PodView { deleting: true, ..pod(3) });
    assert!(is_taken(&s));
    s.members[1] = dead(2);
    assert!(!is_taken(&s));
}

#[test]
fn a_learner_with_a_key_that_no_voter_has_is_named_with_the_way_out() {
    let mut s = with_key(cluster(3, vec![voter(1), voter(2), joined(3)]), 2);
    for (m, tag) in s.members.iter_mut().zip(["1", "1", "2"]) {
        m.pod = Presence::Present(PodView { jwt_key: Some(tag.into()), ..pod(1) });
    }
    s.list = etcd_operator_core::situation::ObservedList::Unknown { since: s.now };
    let said = report(&s).spec_warnings.unwrap();
    assert!(said.message.contains("cannot join, because no voter has its JWT key. Delete Pod"), "{said:?}");
}
