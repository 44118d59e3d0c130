//! The limit on replacements: which clusters count, and for how long.

use std::time::Duration;

use etcd_operator_core::{
    situation::{ClusterSituation, MemberFacts, ObservedList},
    time::Time,
    topics::membership::replacement_limit::ReplacementProgress,
    view::{PodFailure, PodView, Presence},
};

use crate::fixtures::*;

/// A cluster that has begun to replace a member, and whether it counts, so many seconds after that.
struct Counted(ReplacementProgress);

impl Counted {
    fn new() -> Self {
        Self(ReplacementProgress::new(NOW))
    }

    fn after(&mut self, seconds: u64, mut s: ClusterSituation) -> bool {
        s.now = NOW + Duration::from_secs(seconds);
        self.0.observe(&s);
        self.0.counts_for(s.now).is_some()
    }
}

/// Two voters serve, and this one is to take the place of the third, which etcd lists no more.
fn with(successor: MemberFacts) -> ClusterSituation {
    cluster(3, vec![voter(0), voter(1), successor])
}

fn not_running(trouble: PodFailure) -> MemberFacts {
    let pod = PodView { trouble: Some(trouble), ip: None, node: None, started: false, ..pod(2) };
    MemberFacts { pod: Presence::Present(pod), probe: unknown(), ..joined(2) }
}

#[test]
fn a_replacement_counts_from_its_first_step_until_the_new_member_votes() {
    let mut counted = Counted::new();
    let lost = || MemberFacts { pvc: Presence::Absent, ..dead(2) };
    assert!(counted.after(0, with(lost())), "the store does not show the deletion yet");
    assert!(counted.after(1, with(leaving(lost()))));
    assert!(counted.after(5, cluster(3, vec![voter(0), voter(1)])));
    assert!(counted.after(10, with(newcomer(2))));
    assert!(counted.after(20, with(joined(2))));
    assert!(counted.after(500, with(joined(2))), "a copy takes as long as it takes");
    assert!(!counted.after(501, with(voter(2))));
    assert!(counted.0.is_over());
}

#[test]
fn a_new_member_that_finds_no_node_or_no_image_holds_up_no_other_cluster() {
    let full = "0/3 nodes are available: 3 Insufficient memory";
    for trouble in [
        PodFailure::Unschedulable(full.into()),
        PodFailure::ImagePull("image x cannot be pulled".into()),
        PodFailure::Misconfigured("secret \"x\" not found".into()),
        PodFailure::CrashLooping("etcd exited. See its log".into()),
    ] {
        let mut counted = Counted::new();
        assert!(!counted.after(10, with(not_running(trouble.clone()))), "{trouble:?}");
        assert!(!counted.0.is_over(), "{trouble:?}");
        // A node came after hours: now it copies.
        assert!(counted.after(9_000, with(joined(2))), "{trouble:?}");
    }
    let refused = MemberFacts { refused: Some("exceeded quota".into()), ..newcomer(2) };
    assert!(!Counted::new().after(10, with(refused)));
}

#[test]
fn a_replacement_that_does_not_get_to_copy_within_a_minute_gives_its_place_up() {
    let mut counted = Counted::new();
    assert!(counted.after(59, with(newcomer(2))));
    assert!(!counted.after(60, with(newcomer(2))));
}

#[test]
fn what_is_left_of_a_lost_member_does_not_count_once_there_are_enough_voters() {
    // Its node is gone, so its Pod never ends, and its EtcdMember stays for as long.
    let mut s = cluster(3, vec![voter(0), voter(1), voter(3), leaving(dead(2))]);
    s.list = ObservedList::Known { at: NOW, list: list(vec![listed(0), listed(1), listed(3)]) };
    assert!(!Counted::new().after(20, s));
}

#[test]
fn a_copy_that_never_ends_gives_its_place_up_also_if_its_pod_is_made_again_and_again() {
    let mut counted = Counted::new();
    assert!(counted.after(10, with(joined(2))));
    for minute in 1..10 {
        counted.after(60 * minute, with(newcomer(2)));
        assert!(counted.after(60 * minute + 5, with(joined(2))));
    }
    assert!(!counted.after(610, with(joined(2))));
    assert!(!counted.after(620, with(newcomer(2))));
    assert!(!counted.after(700, with(joined(2))));
}

#[test]
fn without_a_list_nothing_is_known_and_nothing_changes() {
    let mut counted = Counted::new();
    assert!(counted.after(10, with(joined(2))));
    let mut s = with(voter(2));
    s.list = ObservedList::Unknown { since: Time(0) };
    assert!(counted.after(11, s));
    assert!(!counted.0.is_over());
}
