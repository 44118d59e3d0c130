//! The log is padded before members get another minor of etcd.

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision},
    situation::{ClusterSituation, MemberFacts},
    topics::rollout::log_padding::{BATCH, Padding},
    view::Presence,
};

use crate::fixtures::*;

fn upgraded(members: Vec<MemberFacts>, to: &str) -> ClusterSituation {
    let mut s = cluster(3, members);
    for m in &mut s.members {
        m.member.recorded.version = blueprint().version;
    }
    s.cluster.blueprint.version = to.parse().ok();
    s.cluster.recorded.target.as_mut().unwrap().blueprint.version = to.parse().ok();
    s
}

fn three() -> Vec<MemberFacts> {
    (0..3).map(voter).collect()
}

/// The entries that are written before anything else happens, and the name of what happens then.
fn padded(padding: &mut Padding, mut s: ClusterSituation) -> (u64, &'static str) {
    let mut entries = 0;
    loop {
        s.padding = padding.left(&s);
        match decide(&s) {
            ClusterDecision::Act(ClusterAction::PadLog { .. }) => padding.written(),
            ClusterDecision::Act(action) => return (entries, action.name()),
            _ => return (entries, "nothing"),
        }
        entries += BATCH;
    }
}

#[test]
fn the_log_is_padded_once_before_another_minor_and_again_after_a_member_was_replaced() {
    let padding = &mut Padding::default();
    assert_eq!(padded(padding, upgraded(three(), "3.6.99")), (0, "RollMember"));
    assert_eq!(padded(padding, upgraded(three(), "3.7.3")), (10_200, "RollMember"));
    assert_eq!(padded(padding, upgraded(three(), "3.7.3")), (0, "RollMember"));
    assert_eq!(
        padded(padding, upgraded(vec![voter(0), voter(1), voter(3)], "3.7.3")),
        (10_200, "RollMember")
    );
}

#[test]
fn a_lost_member_goes_at_once_and_no_pod_gets_the_next_minor_before_the_padding() {
    let padding = &mut Padding::default();
    let lost = MemberFacts { pvc: Presence::Absent, ..voter(2) };
    assert_eq!(padded(padding, upgraded(vec![voter(0), voter(1), lost], "3.7.3")), (0, "DeleteMember"));
    let evicted = MemberFacts { pod: Presence::Absent, probe: unknown(), ..voter(2) };
    assert_eq!(padded(padding, upgraded(vec![voter(0), voter(1), evicted], "3.7.3")), (0, "nothing"));
    assert_eq!(padded(padding, upgraded(vec![voter(0), voter(1)], "3.7.3")), (10_200, "CreateMember"));
}

#[test]
fn the_padding_follows_the_snapshot_count_up_to_a_limit_and_is_due_when_that_falls() {
    let entries = |has, wants, mut s: ClusterSituation| {
        s.members.iter_mut().for_each(|m| m.member.blueprint.snapshot_count = has);
        s.cluster.blueprint.snapshot_count = Some(wants);
        s.cluster.recorded.target.as_mut().unwrap().blueprint.snapshot_count = Some(wants);
        padded(&mut Padding::default(), s).0
    };
    assert_eq!(entries(Some(u64::MAX), u64::MAX, upgraded(three(), "3.7.3")), 100_200);
    assert_eq!(entries(Some(u64::MAX), 700, cluster(3, three())), 100_200);
    assert_eq!(entries(None, 700, cluster(3, three())), 10_200);
    assert_eq!(entries(Some(700), 700, upgraded(three(), "3.7.3")), 800);
    assert_eq!(entries(Some(700), 5_000, cluster(3, three())), 0);
}
