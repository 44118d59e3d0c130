//! Compactions under fast writes.

use etcd_operator_core::{
    disk::MIB,
    etcd::{Compacted, MemberStatus},
    reconcile::{CompactionStep, Compactor},
    topics::maintenance::compaction::Limits,
};

use super::*;

const QUOTA: u64 = 200 * MIB;

fn new_compactor() -> Compactor {
    let limits = Limits {
        cluster: CLUSTER,
        quota: QUOTA,
        heap: None,
        curable: QUOTA,
        compacted: 0,
        has_snapshot: false,
    };
    let mut compactor = Compactor::default();
    compactor.reconciled(Some(limits), None, NOW);
    compactor
}

/// Each revision has added one MiB.
fn sample(mib: u64) -> MemberStatus {
    MemberStatus { revision: mib, db_size: mib * MIB, db_size_in_use: mib * MIB, ..status(0) }
}

/// A compactor that has seen the database grow to 175 MiB, by 5 MiB in each interval, and the time of its last sample.
fn nearly_full(interval_millis: u64) -> (Compactor, Time) {
    let (mut compactor, mut now) = (new_compactor(), NOW);
    for mib in (5..=175).step_by(5) {
        now = now + Duration::from_millis(interval_millis);
        compactor.sampled(&sample(mib), now);
    }
    (compactor, now)
}

#[test]
fn a_sample_between_two_commits_does_not_slow_a_compaction_down() {
    let later = NOW + Duration::from_secs(1);
    for mib in 120..190 {
        let step = |samples| {
            let mut compactor = new_compactor();
            compactor.sampled(&sample(mib - 20), NOW);
            (0..samples).for_each(|_| compactor.sampled(&sample(mib), later));
            compactor.next(later)
        };
        assert_eq!(step(2), step(1), "{mib} MiB");
    }
}

#[test]
fn no_recorder_is_asked_if_the_writes_would_fill_the_quota_within_seconds() {
    let (mut slow, now) = nearly_full(10_000);
    assert_eq!(slow.next(now), Some(CompactionStep::AskRecorders));
    let (mut fast, now) = nearly_full(375);
    assert!(matches!(fast.next(now), Some(CompactionStep::Compact(_))));
}

#[test]
fn after_a_step_that_has_freed_too_little_under_fast_writes_only_the_newest_history_stays() {
    let (mut compactor, now) = nearly_full(375);
    let first = compactor.next(now);
    assert!(matches!(first, Some(CompactionStep::Compact(..100))), "{first:?}");
    compactor.on_compacted(Some(&Compacted { is_new: true, status: sample(175) }), now);
    let second = compactor.next(now);
    assert!(matches!(second, Some(CompactionStep::Compact(160..175))), "{second:?}");
}
