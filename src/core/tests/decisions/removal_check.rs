//! Which member may be removed, and in which order.

use std::time::Duration;

use etcd_operator_core::{
    etcd::Probe, reason::Reason, record::BrokenLink, situation::*, time::Time,
    topics::membership::removal_check::departure,
};

use crate::fixtures::*;

fn may_leave(s: &ClusterSituation, n: u64) -> RemovalCheck {
    departure(&assessed(s), &format!("m{n}").as_str().into())
}

fn hold(reason: Reason) -> RemovalCheck {
    RemovalCheck::Hold(reason)
}

#[test]
fn who_is_to_stay_or_not_there_is_held() {
    let s = cluster(3, vec![voter(0), voter(1), voter(2)]);
    assert_eq!(may_leave(&s, 1), hold(Reason::NotKnownYet));
    assert_eq!(may_leave(&s, 9), hold(Reason::NotKnownYet));
}

#[test]
fn before_the_cluster_is_formed_anybody_may_leave() {
    assert_eq!(may_leave(&unformed(vec![leaving(voter(0))]), 0), RemovalCheck::Go);
}

#[test]
fn without_a_list_nobody_leaves() {
    for m in [leaving(voter(2)), leaving(dead(2)), leaving(newcomer(2))] {
        let mut s = cluster(3, vec![voter(0), voter(1), m]);
        s.list = ObservedList::Unknown { since: Time(0) };
        assert_eq!(may_leave(&s, 2), hold(Reason::NotKnownYet));
    }
}

#[test]
fn who_is_not_listed_and_who_is_a_learner_may_leave() {
    let mut s = cluster(3, vec![voter(0), voter(1), voter(2)]);
    s.members.push(leaving(newcomer(3)));
    assert_eq!(may_leave(&s, 3), RemovalCheck::Go);
    let s = cluster(3, vec![voter(0), voter(1), leaving(joined(2))]);
    assert_eq!(may_leave(&s, 2), RemovalCheck::Go);
}

#[test]
fn a_healthy_voter_waits_until_there_is_one_more_than_wanted() {
    let s = cluster(3, vec![voter(0), voter(1), leaving(voter(2))]);
    assert_eq!(may_leave(&s, 2), hold(Reason::ReplacementFirst));
    let s = cluster(3, vec![voter(0), voter(1), leaving(voter(2)), voter(3)]);
    assert_eq!(may_leave(&s, 2), RemovalCheck::Go);
    let s = cluster(2, vec![voter(0), voter(1), leaving(voter(2))]);
    assert_eq!(may_leave(&s, 2), RemovalCheck::Go, "a shrink");
}

#[test]
fn a_dead_voter_goes_at_once_if_the_others_hold_a_quorum_and_lives_on_if_not() {
    let s = cluster(3, vec![voter(0), voter(1), leaving(dead(2))]);
    assert_eq!(may_leave(&s, 2), RemovalCheck::Go);
    let s = cluster(3, vec![voter(0), dead(1), leaving(dead(2))]);
    assert_eq!(may_leave(&s, 2), hold(Reason::AwaitingQuorum));
    let s = cluster(1, vec![leaving(dead(0))]);
    assert_eq!(may_leave(&s, 0), hold(Reason::AwaitingQuorum), "the last voter");
}

#[test]
fn a_voter_that_answers_and_has_not_served_for_a_minute_leaves_like_a_dead_one() {
    let hangs = Probe::Answered { at: NOW, status: status(2), linearizable: false };
    for probe in [answers(2), hangs] {
        let stuck = MemberFacts { probe, no_progress_since: Some(NOW), ..dead(2) };
        let mut s = cluster(3, vec![leaving(voter(0)), voter(1), leaving(stuck), voter(3)]);
        assert_eq!(may_leave(&s, 2), hold(Reason::AnotherMemberFirst));
        s.now = NOW + Duration::from_secs(60);
        assert_eq!(
            [may_leave(&s, 2), may_leave(&s, 0)],
            [RemovalCheck::Go, hold(Reason::AnotherMemberFirst)]
        );
        s.members[3] = leaving(dead(3));
        assert_eq!(may_leave(&s, 2), hold(Reason::AnotherMemberFirst), "a member that is down goes first");
    }
}

#[test]
fn a_voter_that_nobody_has_looked_at_is_not_dead() {
    let s = cluster(3, vec![voter(0), voter(1), leaving(MemberFacts { probe: unknown(), ..voter(2) })]);
    assert_eq!(may_leave(&s, 2), hold(Reason::NotKnownYet));
}

#[test]
fn one_leaves_at_a_time_learners_before_the_dead_before_the_living() {
    let s = cluster(1, vec![voter(0), leaving(voter(1)), leaving(dead(2)), leaving(joined(3))]);
    assert_eq!(may_leave(&s, 3), RemovalCheck::Go);
    assert_eq!(may_leave(&s, 2), hold(Reason::AnotherMemberFirst));
    let s = cluster(1, vec![voter(0), voter(4), leaving(voter(1)), leaving(dead(2))]);
    assert_eq!(may_leave(&s, 2), RemovalCheck::Go);
    assert_eq!(may_leave(&s, 1), hold(Reason::AnotherMemberFirst));
}

#[test]
fn when_all_are_to_leave_each_waits_for_a_replacement() {
    let s = cluster(3, (0..3).map(|n| leaving(voter(n))).collect());
    assert_eq!(may_leave(&s, 0), hold(Reason::ReplacementFirst));
    assert_eq!(may_leave(&s, 1), hold(Reason::AnotherMemberFirst));
    assert_eq!(may_leave(&s, 2), hold(Reason::AnotherMemberFirst));
}

#[test]
fn beside_a_broken_link_the_leader_leaves_last() {
    let mut s = cluster(3, vec![leaving(voter(0)), leaving(voter(1)), voter(2), voter(3)]);
    assert_eq!(may_leave(&s, 0), RemovalCheck::Go);
    s.cluster.recorded.broken_links = vec![BrokenLink { from: "m1".into(), to: "m2".into() }];
    assert_eq!([may_leave(&s, 0), may_leave(&s, 1)], [hold(Reason::AnotherMemberFirst), RemovalCheck::Go]);
}
