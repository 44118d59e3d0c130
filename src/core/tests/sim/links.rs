//! The links between members in the schedules with edits: dropped packets, members that refuse their peers, and what etcd's
//! metrics show of both.

use std::collections::BTreeMap;

use etcd_operator_core::{
    etcd::quorum,
    ids::{MemberId, Uid},
    links::PeerMetrics,
    time::Time,
};

use super::{etcd::Process, kube::M, load::Flaw, world::World};

#[derive(Clone, Default)]
pub(crate) struct Links {
    /// Two members between which packets are dropped, and since when.
    pub(crate) dropped: Option<(M, M, Time)>,
    /// For a process and a peer: the number of the prober's checks, and when the next is due.
    checks: BTreeMap<(Uid, Time, MemberId), (u64, Time)>,
}

impl World {
    fn drops_since(&self, from: &Process, to: &Process) -> Option<Time> {
        let (one, other, since) = self.load.as_ref()?.links.dropped?;
        [(one, other), (other, one)].contains(&(from.m, to.m)).then_some(since)
    }

    fn dials(&self, from: &Process, to: &Process) -> bool {
        self.drops_since(from, to).is_none()
            && self.flaw_of(to.m) != Some(Flaw::RefusesPeers)
            && self.is_in_dns(to)
    }

    /// One direction carries raft's messages both ways.
    fn hears(&self, one: &Process, other: &Process) -> bool {
        one.m == other.m || self.dials(one, other) || self.dials(other, one)
    }

    /// Finds the leader that the links allow, and the members that do not hear it.
    pub(crate) fn relink(&mut self) {
        let Some(index) = self.main_instance().filter(|_| self.load.is_some()) else { return };
        let instance = &self.etcd.instances[index];
        let votes = |p: &&Process| !p.defragmenting && instance.by_id(p.id).is_some_and(|l| !l.learner);
        let voters = || self.etcd.processes.iter().filter(votes);
        let can_lead =
            |p: &&Process| voters().filter(|v| self.hears(p, v)).count() >= quorum(instance.voters().count());
        let leader = voters().filter(can_lead).min_by_key(|p| (Some(p.id) != instance.leader, p.id));
        let hears: Vec<bool> =
            self.etcd.processes.iter().map(|p| leader.is_some_and(|l| self.hears(l, p))).collect();
        let leader = leader.map(|p| p.id);
        for (p, hears) in self.etcd.processes.iter_mut().zip(hears) {
            (p.apart, p.starting) = (p.defragmenting || !hears, p.starting && !hears);
        }
        let instance = &mut self.etcd.instances[index];
        instance.term += u64::from(leader.is_some() && leader != instance.leader);
        instance.leader = leader;
        self.etcd.settle();
    }

    /// etcd's probers make the checks that have become due.
    pub(crate) fn probe_links(&mut self) {
        let Some(mut before) = self.load.as_mut().map(|load| std::mem::take(&mut load.links.checks)) else {
            return;
        };
        let mut checks = BTreeMap::new();
        for from in &self.etcd.processes {
            for peer in self.etcd.instances[from.instance].members.iter().filter(|peer| peer.id != from.id) {
                let works =
                    self.etcd.process_of(peer.id, from.instance).is_some_and(|to| self.dials(from, to));
                let (key, period) =
                    ((from.pod.clone(), from.since, peer.id), if works { 30_000 } else { 5_000 });
                let (count, due) = before.remove(&key).unwrap_or((0, Time(self.now.0 + 5_000)));
                let made = self.now.0.checked_sub(due.0).map_or(0, |late| late / period + 1);
                checks.insert(key, (count + made, Time(due.0 + made * period)));
            }
        }
        self.load.iter_mut().for_each(|load| load.links.checks = std::mem::take(&mut checks));
    }

    /// What this process's metrics say about its peers.
    pub(crate) fn metrics(&self, from: &Process) -> PeerMetrics {
        let Some(load) = &self.load else {
            return PeerMetrics { active: self.active_peers(from), ..PeerMetrics::default() };
        };
        // A stream that was open when the packets began to be dropped never fails.
        let is_active = |to: &&Process| {
            self.dials(from, to)
                || self.drops_since(from, to).is_some_and(|since| from.since.max(to.since) < since)
        };
        let own =
            load.links.checks.iter().filter(|((pod, since, _), _)| (pod, *since) == (&from.pod, from.since));
        PeerMetrics {
            active: self.etcd.processes.iter().filter(is_active).map(|to| to.id).collect(),
            checks: own.map(|((_, _, peer), (count, _))| (*peer, *count)).collect(),
            ..PeerMetrics::default()
        }
    }
}
