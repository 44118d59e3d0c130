//! When the operator compacts, and how far, on a model of one database.

use std::{collections::VecDeque, time::Duration};

use etcd_operator_core::{
    disk::{MIB, ROOMY_VOLUME},
    etcd::{Compacted, MemberStatus, Probe},
    history::{Compaction, HeapUsage},
    ids::ClusterId,
    memory::idle::to_monitor,
    reason::Reason,
    reconcile::{CompactionStep, Compactor, Recorded},
    situation::ClusterSituation,
    time::Time,
    topics::maintenance::{
        compaction::{Limits, limits},
        nospace::{NospaceStep, remedy},
    },
    window::MaintenanceWindow,
};

use crate::{fixtures::*, steps::*};

const QUOTA: u64 = 204 * MIB;
const LIMITS: Limits = Limits {
    cluster: CLUSTER,
    quota: QUOTA,
    heap: None,
    curable: QUOTA / 10 * 9,
    compacted: 0,
    has_snapshot: false,
};

/// The heap that a memory limit of 256Mi leaves.
const HEAP: u64 = 224 * MIB;
/// Bytes of heap for 100 bytes of small keys that are created and deleted.
const CHURN: u64 = 530;
const WRITES_PER_COLLECTION: u64 = 100;

struct Database {
    compactor: Compactor,
    limits: Limits,
    /// The heap without history.
    live: HeapUsage,
    /// The heap for 100 bytes of history. None if the metrics cannot be read.
    heap_percent: Option<u64>,
    /// The heap at the last garbage collection.
    collected: u64,
    /// The bytes in use of the member whose snapshot is read.
    pinned: Option<u64>,
    interruptions: u64,
    now: Time,
    next_sample: Time,
    in_use: u64,
    file: u64,
    /// The free bytes that no write can use.
    scattered: u64,
    /// The bytes that compacting each revision frees, from the oldest that is left.
    history: VecDeque<u64>,
    compacted: u64,
    is_full: bool,
    recorded: Recorded,
    /// Percent of the quota in use at each compaction.
    compactions: Vec<u64>,
}

impl Database {
    fn with_live(percent: u64) -> Self {
        let mut compactor = Compactor::default();
        compactor.reconciled(Some(LIMITS), None, NOW);
        Self {
            compactor,
            limits: LIMITS,
            live: HeapUsage { bytes: 10 * MIB, live_keys: 0 },
            heap_percent: Some(0),
            collected: 0,
            pinned: None,
            interruptions: 0,
            now: NOW,
            next_sample: NOW,
            in_use: QUOTA / 100 * percent,
            file: 0,
            scattered: 0,
            history: VecDeque::new(),
            compacted: 0,
            is_full: false,
            recorded: Recorded::NotNeeded,
            compactions: Vec::new(),
        }
    }

    fn limit(&mut self, limits: Limits) {
        self.limits = limits;
        self.compactor.reconciled(Some(limits), None, self.now);
    }

    fn heap(&self) -> u64 {
        self.live.bytes + self.history.iter().sum::<u64>() * self.heap_percent.unwrap_or(CHURN) / 100
    }

    fn revision(&self) -> u64 {
        self.compacted + self.history.len() as u64
    }

    fn percent(&self) -> u64 {
        self.in_use * 100 / QUOTA
    }

    fn status(&self) -> MemberStatus {
        let errors = Vec::from_iter(self.is_full.then(|| "alarm:NOSPACE".to_owned()));
        MemberStatus {
            revision: self.revision(),
            db_size: self.file.max(self.in_use),
            db_size_in_use: self.in_use,
            errors,
            ..status(0)
        }
    }

    fn compact(&mut self, revision: u64) {
        let revisions = usize::try_from(revision.saturating_sub(self.compacted)).unwrap();
        self.in_use -= self.history.drain(..revisions).sum::<u64>();
        self.compacted = self.compacted.max(revision);
    }

    /// The operator takes a sample, and does all that follows from it.
    fn sample(&mut self) {
        self.compactor.sampled(&self.status(), self.now);
        while let Some(step) = self.compactor.next(self.now) {
            match step {
                CompactionStep::AskRecorders => self.compactor.on_recorded(self.recorded, self.now),
                CompactionStep::MeasureHeap => {
                    let usage = self.heap_percent.map(|_| HeapUsage { bytes: self.collected, ..self.live });
                    self.compactor.on_heap(usage);
                }
                CompactionStep::MeasureVoters => self.compactor.on_voters(self.pinned),
                CompactionStep::InterruptSnapshot => {
                    (self.pinned, self.interruptions) = (Some(self.in_use), self.interruptions + 1);
                }
                CompactionStep::Compact(revision) => {
                    let is_new = revision > self.compacted;
                    self.compactions.extend(is_new.then(|| self.percent()));
                    self.compact(revision);
                    self.compactor.on_compacted(Some(&Compacted { is_new, status: self.status() }), self.now);
                }
            }
        }
        self.next_sample = self.now + self.limits.budget().sample_interval(self.in_use);
    }

    /// Writes that the operator does not see.
    fn unseen(&mut self, writes: u64, bytes: u64) {
        self.history.extend((0..writes).map(|_| bytes));
        self.in_use += writes * bytes;
    }

    /// Writes `bytes` so many times, at `rate` bytes a second. A rewrite makes as many bytes obsolete.
    #[track_caller]
    fn write(&mut self, writes: u64, bytes: u64, rate: u64, rewrites: bool) {
        let start = self.now;
        for n in 1..=writes {
            self.file = self.file.max(self.in_use + self.scattered + bytes);
            assert!(self.file < QUOTA, "write {n} is refused");
            self.history.push_back(if rewrites { bytes } else { 0 });
            self.in_use += bytes;
            self.pinned.iter_mut().for_each(|pinned| *pinned += bytes);
            assert!(self.pinned < Some(QUOTA), "write {n} is refused because of the snapshot");
            if let Some(limit) = self.limits.heap.filter(|_| n % WRITES_PER_COLLECTION == 0) {
                self.collected = self.heap();
                assert!(self.collected < limit, "etcd is killed at write {n}");
            }
            self.now = start + Duration::from_millis(n * bytes * 1_000 / rate);
            if self.now >= self.next_sample {
                self.sample();
            }
        }
    }
}

#[test]
fn ten_quotas_of_rewrites_are_taken_at_any_speed_and_size() {
    for (bytes, rate) in
        [(250_000, 100_000_000), (250_000, 30_000), (1_500_000, 50_000_000), (2_000, 5_000_000)]
    {
        let mut db = Database::with_live(1);
        db.write(10 * QUOTA / bytes, bytes, rate, true);
        assert!(db.compactions.iter().all(|percent| *percent >= 66), "{bytes}: {:?}", db.compactions);
        assert!(db.compactions.len() < 60 && db.percent() > 45, "{bytes}: {:?}", db.compactions);
    }
}

#[test]
fn free_pages_that_are_too_scattered_for_a_value_ask_for_a_defragmentation_and_cost_no_history() {
    let mut database = Database::with_live(15);
    database.scattered = QUOTA / 100 * 30;
    database.write(225, 400_000, 2_000_000, true);
    assert_eq!((database.percent(), database.compacted), (57, 0));
    assert_eq!(database.compactor.state(), Compaction::Scattered);
    (database.file, database.scattered) = (database.in_use, 0);
    database.compactor.reconciled(Some(LIMITS), Some(&database.status()), database.now);
    assert_eq!(database.compactor.state(), Compaction::Idle, "after a defragmentation");
}

#[test]
fn no_history_is_deleted_while_there_is_room() {
    for (percent, rate) in [(79, 1_000_000), (66, 100_000_000)] {
        let mut db = Database::with_live(0);
        db.write(QUOTA / 100 * percent / 250_000, 250_000, rate, true);
        db.sample();
        assert_eq!(db.compacted, 0);
    }
}

#[test]
fn the_database_of_another_cluster_causes_no_compaction() {
    let mut db = Database::with_live(0);
    db.unseen(95, QUOTA / 100);
    db.compactor.sampled(&MemberStatus { cluster_id: ClusterId(99), ..db.status() }, db.now);
    assert_eq!(db.compactor.next(db.now), None);
}

#[test]
fn a_larger_quota_ends_the_round() {
    let mut db = Database::with_live(0);
    db.unseen(95, QUOTA / 100);
    db.compactor.sampled(&db.status(), db.now);
    assert!(db.compactor.next(db.now).is_some());
    db.compactor.on_compacted(None, db.now);
    db.compactor.reconciled(
        Some(Limits { quota: 2 * QUOTA, curable: 2 * LIMITS.curable, ..LIMITS }),
        None,
        db.now,
    );
    assert_eq!(db.compactor.next(db.now + Duration::from_secs(60)), None);
}

#[test]
fn a_history_of_uneven_sizes_loses_only_its_oldest_part() {
    let mut db = Database::with_live(0);
    db.write(100_000, 100, 100_000, true);
    db.write(660, 250_000, 1_000_000, true);
    assert_eq!((db.compactions.len(), db.percent() / 10), (1, 6));
    let mut db = Database::with_live(0);
    db.write(600, 250_000, 1_000_000, true);
    db.write(220_000, 100, 100_000, true);
    assert!(db.compacted < 200 && db.compactions.len() == 1, "{}", db.compacted);
}

#[test]
fn an_uneven_history_from_before_the_operators_start_is_compacted_in_time() {
    let mut db = Database::with_live(0);
    db.unseen(1_000_000, 1);
    db.unseen(700, 250_000);
    db.write(2_000, 250_000, 5_000_000, true);
}

#[test]
fn rewrites_go_on_beside_live_keys_that_nearly_fill_the_quota() {
    for live in [70, 80, 90, 95] {
        let mut db = Database::with_live(live);
        db.write(5_000, 100_000, 5_000_000, true);
        assert!(db.compactions.len() < 250, "{live}: {}", db.compactions.len());
        assert_eq!(db.compactor.state() == Compaction::FullOfKeys, live >= 80, "{live}");
    }
}

#[test]
fn live_keys_that_fill_the_quota_cause_no_loop() {
    for rate in [100_000, 50_000_000] {
        let mut db = Database::with_live(0);
        db.write(QUOTA / 100_000 - 1, 100_000, rate, false);
        db.is_full = true;
        db.sample();
        let before = db.compactions.len();
        assert!(before < 16, "{:?}", db.compactions);
        for _ in 0..100 {
            db.now = db.now + Duration::from_secs(60);
            db.sample();
        }
        assert_eq!((db.compactions.len(), db.compactor.state()), (before, Compaction::Idle));
    }
}

#[test]
fn a_client_that_compacts_in_time_is_left_alone_and_one_that_stops_is_helped() {
    let mut db = Database::with_live(20);
    for _ in 0..30 {
        let before = db.revision();
        db.write(500, 100_000, 200_000, true);
        db.compact(before);
    }
    assert_eq!(db.compactions, [0; 0]);
    db.write(3_000, 100_000, 200_000, true);
    assert!(db.percent() > 55);
}

#[test]
fn the_recorder_is_spared_until_writes_are_about_to_stop() {
    for (recorded, spared) in [(Recorded::UpTo(100), 99), (Recorded::Unknown, 0)] {
        let mut db = Database { recorded, ..Database::with_live(0) };
        db.write(spared + QUOTA / 100 * 89 / 250_000, 250_000, 1_000_000, true);
        assert_eq!(db.compacted, spared);
        db.write(2_000, 250_000, 1_000_000, true);
    }
}

#[test]
fn the_alarm_costs_as_much_history_as_it_must() {
    for (live, recorded, left) in
        [(0, Recorded::NotNeeded, 55..71), (95, Recorded::Unknown, 94..96), (0, Recorded::UpTo(100), 87..89)]
    {
        let mut db = Database { recorded, is_full: true, ..Database::with_live(live) };
        db.unseen((QUOTA - db.in_use) / 250_000, 250_000);
        db.sample();
        assert!(left.contains(&db.percent()), "{live} {recorded:?}: {}", db.percent());
        assert_eq!(db.compactor.state(), Compaction::Freed);
    }
}

#[test]
fn only_a_retention_of_zero_or_a_doubt_about_the_data_stops_the_compaction() {
    let compacts = |change: fn(&mut ClusterSituation)| {
        let mut s = healthy(3);
        change(&mut s);
        limits(&s).is_some()
    };
    assert!(compacts(|_| {}) && compacts(|s| stop(s, 2, None)) && compacts(|s| raise(s, "NOSPACE")));
    assert!(compacts(|s| s.cluster.paused = true) && compacts(|s| s.cluster.deleting = true));
    assert!(compacts(|s| drop(s.members.pop())), "etcd lists a member that nothing accounts for");
    assert!(!compacts(|s| s.cluster.never_compacts = true) && !compacts(|s| raise(s, "CORRUPT")));
}

#[test]
fn a_stranger_at_the_address_of_the_leader_is_not_the_member_that_is_compacted() {
    let mut s = healthy(3);
    let status = MemberStatus { member_id: id(7), ..status(0) };
    s.members[0].probe = Probe::Answered { at: NOW, status, linearizable: true };
    assert!(limits(&s).is_some());
    assert_eq!(to_monitor(&s).unwrap().member.name.as_str(), "m1");
}

/// A database under a memory limit of 256Mi. Small live keys take this percentage of its heap.
fn with_heap(live: u64, heap_percent: Option<u64>) -> Database {
    let bytes = HEAP / 100 * live;
    let live = HeapUsage { bytes: bytes + 10 * MIB, live_keys: bytes / 340 };
    let mut db =
        Database { live, heap_percent, collected: live.bytes, in_use: bytes / 6, ..Database::with_live(0) };
    db.limit(Limits { heap: Some(HEAP), ..LIMITS });
    db
}

#[test]
fn small_keys_that_come_and_go_never_fill_the_heap() {
    for (live, rate) in [(0, 100_000), (0, 20_000_000), (40, 5_000_000), (70, 5_000_000), (80, 1_000_000)] {
        let mut db = with_heap(live, Some(CHURN));
        db.write(20_000, 14_000, rate, true);
        assert!(db.compactions.len() < 200, "{live} {rate}: {}", db.compactions.len());
    }
}

#[test]
fn the_heap_is_kept_without_metrics_and_beside_a_recorder_that_lags() {
    with_heap(0, None).write(20_000, 14_000, 5_000_000, true);
    for recorded in [Recorded::Unknown, Recorded::UpTo(1)] {
        let mut db = Database { recorded, ..with_heap(0, Some(CHURN)) };
        db.write((HEAP / 100 * 79 - 10 * MIB) * 100 / CHURN / 14_000, 14_000, 1_000_000, true);
        assert_eq!(db.compacted, 0, "the recorder is spared while there is room");
        db.write(20_000, 14_000, 1_000_000, true);
    }
}

#[test]
fn a_memory_limit_costs_no_history_that_takes_no_heap() {
    for live in [0, 65] {
        let mut db = with_heap(live, Some(1));
        db.write(500, 250_000, 1_000_000, true);
        assert_eq!(db.compacted, 0, "{live}");
    }
}

#[test]
fn a_heap_that_is_full_of_something_else_costs_history_only_once() {
    let mut db = with_heap(0, Some(0));
    db.live.bytes = HEAP / 10 * 9;
    db.write(10_000, 14_000, 1_000_000, true);
    assert_eq!(db.compactions.len(), 1);
}

#[test]
fn the_lowest_memory_limit_counts_that_a_member_has_or_is_about_to_get() {
    let heap = |change: fn(&mut ClusterSituation)| {
        let mut s = healthy(3);
        s.cluster.memory_limit = Some(1_024 * MIB);
        s.members.iter_mut().for_each(|m| pod_of(m).memory_limit = Some(1_024 * MIB));
        change(&mut s);
        limits(&s).map(|limits| (limits.quota / MIB, limits.heap.unwrap() / MIB)).unwrap()
    };
    assert_eq!(heap(|_| ()), (2_048, 992), "the quota stays");
    assert_eq!(heap(|s| pod_of(&mut s.members[2]).memory_limit = Some(256 * MIB)).1, 224);
    assert_eq!(heap(|s| s.cluster.memory_limit = Some(256 * MIB)).1, 224);
    assert_eq!(heap(|s| s.cluster.memory_limit = Some(4 * MIB)).1, 992, "no etcd starts with that");
    assert_eq!(heap(|s| (s.cluster.memory_limit, s.cluster.paused) = (Some(256 * MIB), true)).1, 992);
    fn await_window(s: &mut ClusterSituation) {
        s.window = MaintenanceWindow::Closed { opens: Time(u64::MAX), text: "later".into() };
        (s.cluster.memory_limit, s.cluster.blueprint.pod) = (Some(256 * MIB), "256Mi".into());
    }
    let with_new_member = |s: &mut ClusterSituation| {
        await_window(s);
        s.waiting.push(newcomer(9));
        s.waiting[0].member.blueprint = s.cluster.blueprint.clone();
    };
    assert_eq!((heap(await_window).1, heap(with_new_member).1), (992, 224));
    let rolled_back = |s: &mut ClusterSituation| {
        s.cluster.memory_limit = Some(64 * MIB);
        edit(s, |b| b.pod = "64Mi".into());
        let n = restart(s);
        crash_loop(s, n);
        pod_of(&mut s.members[n]).memory_limit = Some(64 * MIB);
        record(s);
        assert!(s.rollback().is_some());
    };
    assert_eq!(heap(rolled_back).1, 992, "a limit that is rolled back costs no more history");
    let in_memory = |s: &mut ClusterSituation| {
        for m in &mut s.members {
            (m.member.memory, m.member.blueprint.size) = (true, Some(8_192 * MIB));
        }
    };
    assert_eq!(heap(in_memory), (272, 272), "WAL, database and heap share the limit");
}

#[test]
fn a_long_snapshot_starts_over_before_its_member_is_full() {
    for rate in [100_000, 10_000_000] {
        let mut db = Database::with_live(10);
        db.write(1_000, 250_000, rate, true);
        db.pinned = Some(db.in_use);
        db.limit(Limits { has_snapshot: true, ..LIMITS });
        db.write(40, 250_000, rate, true);
        assert_eq!(db.interruptions, 0);
        db.write(400, 250_000, rate, true);
        assert!(db.interruptions > 0);
    }
}

#[test]
fn a_snapshot_of_a_database_that_is_full_of_live_keys_is_not_interrupted() {
    let mut db = Database::with_live(98);
    db.pinned = Some(db.in_use);
    db.limit(Limits { has_snapshot: true, ..LIMITS });
    db.write(100, 1_000, 1_000, true);
    assert_eq!(db.interruptions, 0);
}

#[test]
fn history_does_not_fill_a_volume_that_is_smaller_than_the_quota() {
    let mut s = healthy(3);
    s.cluster.has_quota = true;
    s.members.iter_mut().for_each(|m| pvc_of(m).capacity = Some(ROOMY_VOLUME));
    for (file, quota) in [(100, 473), (500, 473), (1_500, 2_048)] {
        s.largest_file = Some(file * MIB);
        assert_eq!(limits(&s).unwrap().quota / MIB, quota);
    }
}

#[test]
fn a_wal_that_can_fill_the_volume_by_itself_costs_no_history() {
    let mut s = healthy(3);
    (s.cluster.has_quota, s.largest_file) = (true, Some(2 * MIB));
    for m in &mut s.members {
        (pvc_of(m).capacity, m.member.blueprint.wal) = (Some(ROOMY_VOLUME), Some(15 * 64 * MIB));
    }
    assert_eq!(limits(&s).unwrap().quota / MIB, 2_048);
}

#[test]
fn the_alarm_ends_with_less_room_if_history_had_filled_the_database() {
    let mut s = healthy(3);
    fill(&mut s, 1_945);
    raise(&mut s, "NOSPACE");
    for (state, step) in [
        (Compaction::Running, None),
        (Compaction::Idle, Some(NospaceStep::Recount)),
        (Compaction::Freed, Some(NospaceStep::EndAlarm)),
    ] {
        s.compaction = state;
        assert_eq!(remedy(&s), step);
    }
}

#[test]
fn a_large_file_is_a_warning_only_if_compacting_does_not_help() {
    let mut s = healthy(3);
    fill(&mut s, 1_800);
    assert_eq!(report(&s).spec_warnings, None);
    for state in [Compaction::FullOfKeys, Compaction::Failing] {
        s.compaction = state;
        assert_eq!(report(&s).spec_warnings.unwrap().reason, Reason::DatabaseNearQuota);
    }
}
