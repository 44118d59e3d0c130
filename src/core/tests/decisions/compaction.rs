//! When the operator compacts, and how far, on a model of one database.

use std::{collections::VecDeque, time::Duration};

use etcd_operator_core::{
    disk::{MIB, ROOMY_VOLUME},
    etcd::{Compacted, MemberStatus},
    history::Compaction,
    reason::Reason,
    reconcile::{CompactionStep, Compactor, Recorded},
    situation::ClusterSituation,
    time::Time,
    topics::maintenance::{
        compaction::{Limits, limits, sample_interval},
        nospace::{NospaceStep, remedy},
    },
};

use crate::{fixtures::*, steps::*};

const QUOTA: u64 = 204 * MIB;
const LIMITS: Limits = Limits { quota: QUOTA, curable: QUOTA / 10 * 9, compacted: 0, has_snapshot: false };

struct Database {
    compactor: Compactor,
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
                CompactionStep::Compact(revision) => {
                    let is_new = revision > self.compacted;
                    self.compactions.extend(is_new.then(|| self.percent()));
                    self.compact(revision);
                    self.compactor.on_compacted(Some(&Compacted { is_new, status: self.status() }), self.now);
                }
            }
        }
        self.next_sample = self.now + sample_interval(QUOTA, self.in_use);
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
fn only_a_retention_or_a_reason_to_leave_the_data_alone_stops_the_compaction() {
    let compacts = |change: fn(&mut ClusterSituation)| {
        let mut s = healthy(3);
        change(&mut s);
        limits(&s).is_some()
    };
    assert!(compacts(|_| {}) && compacts(|s| stop(s, 2, None)) && compacts(|s| raise(s, "NOSPACE")));
    assert!(!compacts(|s| s.cluster.has_retention = true) && !compacts(|s| s.cluster.paused = true));
    assert!(!compacts(|s| raise(s, "CORRUPT")));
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
