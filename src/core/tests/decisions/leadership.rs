//! The leadership goes where it serves every member.

use std::time::Duration;

use etcd_operator_core::{
    links::{PeerMetrics, Peers},
    memory::idle::to_read_links,
    situation::*,
    time::Time,
    topics::leadership::transfer,
    wal::WalSyncs,
};

use crate::{fixtures::*, steps::*};

/// Reads all metrics each five seconds. `metrics` gets the member and the seconds since the first reading.
fn watch(s: &mut ClusterSituation, seconds: u64, metrics: impl Fn(u64, u64) -> PeerMetrics) {
    for second in (0..=seconds).step_by(5) {
        s.now = NOW + Duration::from_secs(second);
        for (n, m) in (0..).zip(&mut s.members) {
            m.peers = Some(Peers::read(m.peers.as_ref(), &metrics(n, second), s.now));
        }
    }
}

/// Packets between these members are dropped. The peers stay active, and only the probers check more often.
fn links(dead: &[(u64, u64)], from: u64, second: u64) -> PeerMetrics {
    let checks = |to| (id(to), 2 * (second / if dead.contains(&(from, to)) { 5 } else { 30 }));
    PeerMetrics {
        active: (0..3).map(id).collect(),
        checks: (0..3).map(checks).collect(),
        ..PeerMetrics::default()
    }
}

fn asked(s: &ClusterSituation) -> Option<LeaderTransfer> {
    transfer(s, &s.members[0])
}

fn cut_off(dead: &[(u64, u64)], seconds: u64) -> ClusterSituation {
    let mut s = healthy(3);
    stop(&mut s, 1, None);
    watch(&mut s, seconds, |n, second| links(dead, n, second));
    s
}

#[test]
fn a_leader_with_a_dead_link_hands_over_to_the_voter_that_has_reached_all_since() {
    let mut s = cut_off(&[(0, 1)], 40);
    assert_eq!((asked(&cut_off(&[(0, 1)], 25)), asked(&s)), (None, Some(LeaderTransfer::To(url(2)))));
    for seconds in (0..200).step_by(5) {
        assert_eq!(asked(&cut_off(&[(0, 1), (2, 1)], seconds)), None, "no voter reaches it");
        assert_eq!(asked(&cut_off(&[], seconds)), None, "the link is not the cause");
    }
    s.leader_transferred = Some(NOW);
    assert_eq!(asked(&s), None);
    (s.leader_transferred, s.cluster.auto_leader_transfer) = (None, false);
    assert_eq!(asked(&s), None);
}

/// Each member syncs its WAL so many times in five seconds, and takes these milliseconds for it.
fn disks(millis: [u64; 3], syncs: u64, seconds: u64) -> ClusterSituation {
    let mut s = healthy(3);
    watch(&mut s, seconds, |n, second| {
        let count = second * syncs / 5;
        PeerMetrics {
            wal: Some(WalSyncs { count, micros: count * millis[n as usize] * 1_000 }),
            ..links(&[], n, second)
        }
    });
    s
}

#[test]
fn a_leader_whose_disk_is_lastingly_much_slower_hands_over_once_an_hour_at_most() {
    let mut s = disks([100, 3, 3], 50, 125);
    assert_eq!(asked(&s), Some(LeaderTransfer::To(url(1))));
    for (why, s) in [
        ("not for long", disks([100, 3, 3], 50, 120)),
        ("fast enough", disks([40, 1, 1], 50, 600)),
        ("all are slow", disks([100, 30, 30], 50, 600)),
        ("a write would still wait for a slow disk", disks([100, 100, 3], 50, 600)),
        ("idle", disks([100, 3, 3], 0, 600)),
    ] {
        assert_eq!(asked(&s), None, "{why}");
    }
    s.leader_transferred = Some(Time(0));
    assert_eq!(asked(&s), None);
}

#[test]
fn the_leader_of_an_idle_cluster_is_read_only_under_writes() {
    assert_eq!([0, 50].map(|syncs| to_read_links(&disks([3; 3], syncs, 60)).count()), [1, 2]);
}
