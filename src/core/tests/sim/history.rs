//! The schedules of [`super::defrags`] with clients that rewrite keys, add and delete keys, and sometimes compact. Some clusters
//! have a recorder, and some a retention. The operator's compaction runs in all schedules with defragmentations.
//!
//! Properties:
//! - The operator never compacts a cluster that has a retention, nor one that has room.
//! - It passes the recorder only when writes are about to stop.
//! - It never compacts twice in vain without a write or a restart in between.
//! - History alone never leaves a cluster full: the alarm ends although no client compacts.

use std::ops::Range;

use etcd_operator_core::{
    endpoint::endpoint,
    etcd::Compacted,
    memory::idle,
    observed::{Endpoint, ObservedCluster},
    reconcile::{CompactionStep, Compactor, Recorded},
    situation::ClusterSituation,
    topics::maintenance::compaction::limits,
};

use super::{
    defrags::QUOTA,
    world::{Fate, World},
};

/// The seeds of these schedules.
pub(crate) const HISTORY: Range<u64> = 550_000_000_000..550_100_000_000;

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
                Some(CompactionStep::Compact(revision)) => return self.compact(w, s, &target, revision),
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
        if self.server.cluster.as_ref().is_some_and(|c| c.view.has_retention) {
            self.violated(|| "a cluster with a retention is compacted".into());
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

    fn compact(&mut self, index: usize, revision: u64) {
        let freed = self.etcd.instances[index].revisions.compact(revision);
        self.etcd.instances[index].in_use -= freed;
        let files = self.etcd.volumes.iter_mut().flatten().filter(|data| data.instance == index);
        files.for_each(|data| data.free += freed);
    }

    /// One write, which adds `bytes` and turns `obsolete` bytes into history. Returns whether etcd has taken it.
    fn put(&mut self, index: usize, bytes: u64, obsolete: u64) -> bool {
        let is_full = self.etcd.processes.iter().any(|p| p.instance == index && self.file(p) >= QUOTA);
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
                let taken = (0..writes).take_while(|_| self.put(index, bytes, bytes)).count();
                self.log(|| format!("clients: rewrite {bytes} bytes, {taken} of {writes} times"));
            }
            30..34 => {
                let wanted = self.chance.below(QUOTA * 88 / 100);
                self.log(|| format!("clients: want {wanted} bytes of live keys"));
                self.put(index, wanted.saturating_sub(live), live.saturating_sub(wanted));
            }
            34 => {
                self.log(|| "clients: compact".into());
                self.compact(index, newest);
            }
            35..42 => self.clients.iter_mut().flat_map(|it| &mut it.recorded).for_each(|at| *at = newest),
            _ => {}
        }
    }

    /// Where the spec has a retention, etcd compacts in the end.
    pub(crate) fn end_history(&mut self) {
        let has_retention = self.server.cluster.as_ref().is_some_and(|c| c.view.has_retention);
        if let Some(index) = self.main_instance().filter(|_| has_retention) {
            self.compact(index, self.etcd.instances[index].revisions.newest);
        }
    }
}
