//! The message for etcd's CORRUPT alarm.

use etcd_operator_core::{
    etcd::{KvHash, MemberStatus, Probe},
    situation::*,
    topics::maintenance::corruption,
};

use crate::fixtures::*;

/// A cluster under the alarm whose voters have these hashes.
fn alarmed(hashes: &[u32]) -> ClusterSituation {
    let raised = |n| MemberStatus { errors: vec!["memberID:0 alarm:CORRUPT ".into()], ..status(n) };
    let probe = |n| Probe::Answered { at: NOW, status: raised(n), linearizable: true };
    let voters = (0..hashes.len() as u64).map(|n| MemberFacts { probe: probe(n), ..voter(n) });
    let mut s = cluster(hashes.len(), voters.collect());
    let hashed = |(n, hash): (usize, &u32)| KvHash {
        member: format!("m{n}").into(),
        hash: *hash,
        compacted: 3,
        latest: 9,
    };
    s.hashes = hashes.iter().enumerate().map(hashed).collect();
    s
}

fn told(s: &ClusterSituation) -> String {
    corruption::message(s).unwrap()
}

#[test]
fn the_member_that_differs_from_the_majority_is_named_with_the_one_step_that_replaces_it() {
    let message = told(&alarmed(&[1, 1, 2]));
    assert!(message.contains("m2 differs from the majority. To keep a copy of its data, run `kubectl etcd snapshot save m2.db --pod m2`. Delete EtcdMember m2: that destroys its data"), "{message}");
    assert!(message.contains("kubectl etcd alarm disarm c --corrupt"), "{message}");
    let message = told(&alarmed(&[1, 1, 1, 2, 3]));
    assert!(
        message.contains("m3 and m4 differ from the majority") && message.contains("Delete EtcdMember m3"),
        "{message}"
    );
}

// A new member copies the data of the leader.
#[test]
fn a_leader_that_differs_hands_over_before_it_is_replaced() {
    let message = told(&alarmed(&[2, 1, 1]));
    assert!(
        message.contains("kubectl etcd move-leader c --to m1") && !message.contains("Delete"),
        "{message}"
    );
}

#[test]
fn nobody_is_named_where_no_majority_is_known_to_agree() {
    for (hashes, expected) in
        [(&[1, 2][..], "No majority"), (&[1, 2, 3], "No majority"), (&[1, 1], "same data")]
    {
        assert!(told(&alarmed(hashes)).contains(expected), "{hashes:?}");
    }
    let by_hand = |s: &ClusterSituation| assert!(told(s).contains("endpoint hashkv"), "{}", told(s));
    let mut s = alarmed(&[1, 1, 2]);
    s.hashes[2].compacted = 4;
    by_hand(&s);
    let mut s = alarmed(&[1, 2, 2]);
    s.hashes.pop();
    by_hand(&s);
    let mut s = alarmed(&[1, 1, 1]);
    s.hashes[2].latest = 8;
    by_hand(&s);
    s.hashes.clear();
    by_hand(&s);
}

#[test]
fn the_alarm_is_to_be_ended_when_the_member_is_on_its_way_out_or_gone() {
    let mut s = alarmed(&[1, 1, 2]);
    s.members[2] = leaving(s.members[2].clone());
    assert!(
        told(&s).contains("is being replaced. When the replacement is done, disarm the alarm"),
        "{}",
        told(&s)
    );
    assert!(told(&alarmed(&[1, 1, 1])).contains("Disarm the alarm"));
    assert_eq!(corruption::message(&cluster(3, (0..3).map(voter).collect())), None);
}
