//! The schedules of [`super::defrags`] with clients that rewrite keys, add and delete keys, and sometimes compact. Some clusters
//! have a recorder, some a memory limit, and some a retention of zero. The operator's compaction runs in all schedules with defragmentations.
//!
//! Properties:
//! - While the operator runs and reaches etcd, history fills neither the quota nor the memory, whatever else goes on.
//! - The operator never compacts a cluster with a retention of zero, nor one that has room, nor for the memory of live keys.
//! - It passes the recorder only when writes are about to stop.
//! - It never compacts twice in vain without a write or a restart in between.
//! - History alone never leaves a cluster full: the alarm ends although no client compacts.

use std::ops::Range;

use etcd_operator_core::{
    disk::{self, MIB},
    endpoint::endpoint,
    etcd::Compacted,
    history::HeapUsage,
    memory::idle,
    observed::{Endpoint, ObservedCluster},
    reconcile::{CompactionStep, Compactor, Recorded},
    situation::ClusterSituation,
    topics::maintenance::compaction::limits,
};

use super::{
    defrags::QUOTA,
    schedule::round,
    world::{CutOff, Fate, World},
};

/// The seeds of these schedules.
pub(crate) const HISTORY: Range<u64> = 550_000_000_000..550_100_000_000;

/// The quota of the clusters with a memory limit.
const LARGE_QUOTA: u64 = 512 * MIB;
/// What their limit leaves to the heap and to a database in memory.
const MEMORY: u64 = 224 * MIB;
const EMPTY_HEAP: u64 = 9 * MIB;
/// A small key takes so many bytes in the database, and six times as many in the heap.
const SMALL_KEY: u64 = 60;
const HEAP_PER_BYTE: u64 = 6;

/// The revisions of a database.
#[derive(Clone, Debug, Default)]
pub(crate) struct Revisions {
    pub(crate) newest: u64,
    compacted: u64,
    /// The bytes that a compaction to each of these revisions frees.
    obsolete: Vec<(u64, u64)>,
}

impl Revisions {
    fn bytes(&self) -> u64 {
        self.obsolete.iter().map(|(_, bytes)| bytes).sum()
    }

    /// Returns the bytes that are freed.
    fn compact(&mut self, revision: u64) -> u64 {
        self.compacted = self.compacted.max(revision);
        self.obsolete.extract_if(.., |(at, _)| *at <= revision).map(|(_, bytes)| bytes).sum()
    }
}

#[derive(Clone)]
pub(crate) struct Clients {
    /// The revision that the recorder has stored, if there is one.
    pub(crate) recorded: Option<u64>,
    /// Whether the cluster has a memory limit, and all keys are small.
    pub(crate) fill_memory: bool,
}

/// What one operator process has for compaction.
#[derive(Clone, Debug, Default)]
pub(crate) struct Compaction {
    pub(crate) compactor: Compactor,
    /// The result that is on its way.
    result: Option<Option<Compacted>>,
    /// The newest revision when a compaction last reached it.
    reached: Option<(usize, u64)>,
}

impl Compaction {
    /// The supervisor's compaction step. Returns whether it has compacted.
    pub(crate) fn step(&mut self, w: &mut World, s: &ClusterSituation, seen: &ObservedCluster) -> bool {
        if let Some(result) = self.result.take() {
            self.compactor.on_compacted(result.as_ref(), w.now);
        }
        let monitored = idle::to_monitor(s);
        self.compactor.reconciled(limits(s), monitored.and_then(|m| m.probe.status()), w.now);
        let member = monitored.and_then(|m| seen.members.iter().find(|o| o.member.uid == m.member.uid));
        let Some(target) = member.and_then(|m| endpoint(m, s.cluster.recorded.cluster_id)) else {
            return false;
        };
        let probe = w.probe_at(&target);
        let Some(status) = probe.status() else { return false };
        self.compactor.sampled(status, w.now);
        loop {
            match self.compactor.next(w.now) {
                None => return false,
                Some(CompactionStep::AskRecorders) => self.compactor.on_recorded(w.recorded(), w.now),
                Some(CompactionStep::MeasureHeap) => self.compactor.on_heap(Some(w.heap())),
                Some(step @ (CompactionStep::MeasureVoters | CompactionStep::InterruptSnapshot)) => {
                    panic!("{step:?} without a snapshot")
                }
                Some(CompactionStep::Compact(revision)) => {
                    let has_compacted = self.compact(w, s, &target, revision);
                    // etcd refuses a revision that is gone without reading its database, so no write comes in between.
                    match self.result.take_if(|result| result.as_ref().is_some_and(|it| !it.is_new)) {
                        Some(refused) => self.compactor.on_compacted(refused.as_ref(), w.now),
                        None => return has_compacted,
                    }
                }
            }
        }
    }

    fn compact(&mut self, w: &mut World, s: &ClusterSituation, target: &Endpoint, revision: u64) -> bool {
        let fate = if w.clients.is_some() { w.fate() } else { Fate::Prompt };
        let voter = w.answers_at(target.address.ip()).filter(|p| w.etcd.serves(p));
        let voter = voter.filter(|p| Some(p.id) == target.expected.member_id);
        self.result = Some(None);
        let Some(index) =
            voter.map(|p| p.instance).filter(|_| !matches!(fate, Fate::NotSent | Fate::Dropped))
        else {
            w.coverage.hit("compaction", "fails");
            return false;
        };
        w.log(|| format!("supervisor: compacts to revision {revision}"));
        w.check_compaction(s, index, revision);
        let newest = (index, w.etcd.instances[index].revisions.newest);
        if self.reached == Some(newest) {
            w.violated(|| "the history is compacted again, although none is left".into());
        }
        let is_new = revision > w.etcd.instances[index].revisions.compacted;
        w.compact(index, revision);
        let status = w.probe_at(target).status().cloned().filter(|_| fate == Fate::Prompt);
        self.reached = Some(newest).filter(|_| revision == newest.1 && status.is_some());
        self.result = Some(status.map(|status| Compacted { is_new, status }));
        true
    }
}

impl World {
    /// Gives the cluster a memory limit, which small keys fill long before the quota.
    pub(crate) fn limit_memory(&mut self) {
        let is_in_memory = self.server.memory;
        self.server.edit_cluster(|c| {
            let wal = if is_in_memory { c.view.blueprint.wal_bytes() + disk::UNPURGED } else { 0 };
            (c.view.blueprint.quota, c.view.has_quota) = (LARGE_QUOTA, true);
            c.view.memory_limit = Some(MEMORY + 32 * MIB + wal);
        });
    }

    fn fills_memory(&self) -> bool {
        self.clients.as_ref().is_some_and(|clients| clients.fill_memory)
    }

    fn heap(&self) -> HeapUsage {
        let etcd = &self.etcd.instances[self.main_instance().unwrap_or(0)];
        let live_keys = (etcd.in_use - etcd.revisions.bytes()) / SMALL_KEY;
        HeapUsage { bytes: EMPTY_HEAP + etcd.in_use * HEAP_PER_BYTE, live_keys }
    }

    /// The bytes that the heap may take. Data in memory has its own half.
    fn heap_limit(&self) -> u64 {
        if self.server.memory { MEMORY / 2 } else { MEMORY }
    }

    /// The bytes in use at which etcd refuses writes, or is killed.
    fn capacity(&self) -> u64 {
        if self.fills_memory() { (self.heap_limit() - EMPTY_HEAP) / HEAP_PER_BYTE } else { QUOTA }
    }

    fn recorded(&mut self) -> Recorded {
        match self.clients.as_ref().and_then(|clients| clients.recorded) {
            None => Recorded::NotNeeded,
            Some(_) if self.chance.percent(20) => Recorded::Unknown,
            Some(revision) => Recorded::UpTo(revision),
        }
    }

    fn check_compaction(&mut self, s: &ClusterSituation, index: usize, revision: u64) {
        let etcd = &self.etcd.instances[index];
        let (in_use, is_full, compacted) = (etcd.in_use, etcd.nospace, etcd.revisions.compacted);
        let quota = s.members.iter().map(|m| m.quota()).min().unwrap();
        // With real sizes, a volume may be full before the quota.
        let quota = limits(s).filter(|_| self.load.is_some()).map_or(quota, |it| it.quota.min(it.curable));
        if self.never_compacts() {
            self.violated(|| "a cluster with a retention of zero is compacted".into());
        }
        if self.fills_memory() {
            return self.check_compaction_for_memory(index, revision);
        }
        if in_use * 100 <= quota * 59 {
            self.violated(|| format!("the history is compacted at {in_use} bytes of a quota of {quota}"));
        }
        self.coverage.hit("compaction", if is_full { "under the alarm" } else { "in time" });
        let Some(recorded) = self.clients.as_ref().and_then(|clients| clients.recorded) else { return };
        if (compacted + 1..revision).contains(&recorded) {
            self.coverage.hit("compaction", "passes the recorder");
            if in_use * 100 <= quota * 83 {
                self.violated(|| format!("the recorder is passed at {in_use} bytes of a quota of {quota}"));
            }
        }
    }

    fn check_compaction_for_memory(&mut self, index: usize, revision: u64) {
        let revisions = &self.etcd.instances[index].revisions;
        let percent = self.heap().bytes * 100 / self.heap_limit();
        let of_history = revisions.bytes() * HEAP_PER_BYTE * 100 / self.heap_limit();
        let recorded = self.clients.as_ref().and_then(|clients| clients.recorded);
        let passes = recorded.is_some_and(|recorded| (revisions.compacted + 1..revision).contains(&recorded));
        self.coverage.hit("compaction", "for memory");
        // 80 % and 60 %, by a measurement that is off by an eighth of the room at most.
        if percent < if passes { 77 } else { 55 } || of_history == 0 {
            self.violated(|| format!("{of_history} % of history are compacted at {percent} % of the heap"));
        }
    }

    fn compact(&mut self, index: usize, revision: u64) {
        let freed = self.etcd.instances[index].revisions.compact(revision);
        self.etcd.instances[index].in_use -= freed;
        let files = self.etcd.volumes.iter_mut().flatten().filter(|data| data.instance == index);
        files.for_each(|data| data.free += freed);
    }

    /// One write, which adds `bytes` and turns `obsolete` bytes into history. Returns whether etcd has taken it.
    fn put(&mut self, index: usize, bytes: u64, obsolete: u64) -> bool {
        let quota = if self.fills_memory() { LARGE_QUOTA } else { QUOTA };
        let is_full = self.etcd.processes.iter().any(|p| p.instance == index && self.file(p) >= quota);
        // Memory fills only while the operator is away, and what an OOM kill does is a matter of other schedules.
        if self.fills_memory() && self.etcd.instances[index].in_use + bytes > self.capacity() && bytes > 0 {
            return false;
        }
        let etcd = &mut self.etcd.instances[index];
        etcd.nospace |= is_full;
        if etcd.nospace {
            return false;
        }
        etcd.in_use += bytes;
        etcd.revisions.newest += 1;
        etcd.revisions.obsolete.push((etcd.revisions.newest, obsolete));
        let files = self.etcd.volumes.iter_mut().flatten().filter(|data| data.instance == index);
        files.for_each(|data| data.free = data.free.saturating_sub(bytes));
        true
    }

    /// The part of clients and the recorder in a step.
    pub(crate) fn write_history(&mut self) {
        let serves = |index: &usize| self.clients.is_some() && self.etcd.has_quorum(*index);
        let Some(index) = self.main_instance().filter(serves) else { return };
        let etcd = &self.etcd.instances[index];
        let (live, newest) = (etcd.in_use - etcd.revisions.bytes(), etcd.revisions.newest);
        match self.chance.below(100) {
            0..30 => {
                let (writes, bytes) = self.chance.pick(&[(40, 0), (30, 1), (3, 20), (10, 40)]).unwrap();
                let bytes = bytes * self.capacity() / 1_000;
                let taken = (0..writes).take_while(|_| self.put(index, bytes, bytes)).count();
                self.log(|| format!("clients: rewrite {bytes} bytes, {taken} of {writes} times"));
            }
            30..34 => {
                let wanted =
                    self.chance.below(self.capacity() * if self.fills_memory() { 70 } else { 88 } / 100);
                self.log(|| format!("clients: want {wanted} bytes of live keys"));
                self.put(index, wanted.saturating_sub(live), live.saturating_sub(wanted));
            }
            34 => {
                self.log(|| "clients: compact".into());
                self.compact(index, newest);
            }
            35..42 => self.clients.iter_mut().flat_map(|it| &mut it.recorded).for_each(|at| *at = newest),
            42 if !self.never_compacts() => self.write_beside_the_operator(index),
            _ => {}
        }
    }

    fn never_compacts(&self) -> bool {
        self.server.cluster.as_ref().is_some_and(|c| c.view.never_compacts)
    }

    /// Clients write twice as much history as there is room, and the operator runs meanwhile. No fault is repaired first.
    fn write_beside_the_operator(&mut self, index: usize) {
        let etcd = &self.etcd.instances[index];
        let bytes = self.capacity().saturating_sub(etcd.in_use - etcd.revisions.bytes()) / 16;
        let was_fair = std::mem::replace(&mut self.fair, true);
        let mut has_had_room = false;
        for n in 0..36 {
            round(self);
            self.pass(1_500);
            let is_reached = self.cut_off == CutOff::Nobody && self.main_instance() == Some(index);
            if !is_reached || !self.etcd.has_quorum(index) || self.violation.is_some() {
                break;
            }
            // The operator may have just started, and the database may have filled without it.
            let fits = self.etcd.instances[index].in_use + 4 * bytes < self.capacity();
            let file_fits = self.fills_memory() || self.largest_file() < QUOTA;
            has_had_room |= n >= 4 && fits && file_fits && !self.has_alarm();
            if has_had_room && !self.put(index, bytes, bytes) {
                self.violated(|| "history fills the quota or the memory, although the operator runs".into());
            }
            let states = self.server.cluster.iter().flat_map(|c| {
                [
                    (c.view.paused, "while paused"),
                    (c.view.recorded.pause().is_some(), "beside a rollback"),
                    (self.etcd.alive_voters(index) < self.voters().len(), "with a voter down"),
                ]
            });
            for (_, state) in Vec::from_iter(states.filter(|(holds, _)| *holds && has_had_room)) {
                self.coverage.hit("compaction", state);
            }
        }
        self.fair = was_fair;
    }

    /// With a retention of zero, a client compacts in the end.
    pub(crate) fn end_history(&mut self) {
        if let Some(index) = self.main_instance().filter(|_| self.never_compacts()) {
            self.compact(index, self.etcd.instances[index].revisions.newest);
        }
    }
}
