//! Builds the input of every decision, from the cached objects and what the actors of one cluster have recorded.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{
    guard::GuardPart,
    idle,
    member::MemberMemory,
    member_timers::{MemberTimers, Observations},
    sizes::Sizes,
    supervisor::SupervisorPart,
};
use crate::{
    etcd::{Alarm, Heartbeat, MemberStatus},
    evidence::{placement, state::set_member_states, volume_drift::size_for},
    ids::{MemberId, Uid},
    kinds::defrag,
    observed::{ObservedCluster, ObservedMember},
    reason::Reason,
    situation::{
        ClusterSituation, MemberFacts, MemberSituation, ObservedList, Owner, RemovalCheck, RestartMethod,
        Shutdown,
    },
    time::{Time, timeouts},
    topics::{
        halt::halts,
        leadership,
        membership::{
            pause::stops_members,
            removal_check::{departure, lingers},
        },
        recovery::{quorum_loss::role, restore_in_place},
        resources::{
            dry_run,
            pdb::{self, covers_label},
            pod, restart, shutdown,
        },
        rollout::{budget, log_padding::Padding, pod_budget, rollback},
        tls::repair,
        window,
    },
    view::Presence,
    window::{MaintenanceWindow, UrgentNeeds},
};

/// The delay before a refused PVC expansion is retried. A user may have edited the StorageClass meanwhile.
const GROW_AGAIN: Duration = Duration::from_secs(60);

/// The supervisor's memory of one cluster: what it has recorded, and what the guard and the members have reported. The other
/// fields follow from those and the cached objects, and are brought up to date when a situation is built.
#[derive(Debug, Clone, Default)]
pub struct ClusterMemory {
    pub(super) supervisor: SupervisorPart,
    pub(super) guard: GuardPart,
    /// Boxed, because a B-tree allocates eleven values at once.
    members: BTreeMap<Uid, Box<MemberMemory>>,
    /// The last time at which a previous supervisor, or the actor of a member that is gone, may have sent the create of a Pod.
    pods_in_doubt_since: Option<Time>,
    /// See [`ClusterSituation::lost_node_after`].
    lost_node_after: Option<Duration>,
    timers: BTreeMap<Uid, Box<MemberTimers>>,
    /// Whether the cluster took no writes in the last situation.
    is_outage: bool,
    pdb_awaited_since: Option<Time>,
    /// The leader that is to hand over for a link or a disk, and when that last happened.
    hands_over: Option<MemberId>,
    leader_transferred: Option<Time>,
    sizes: Sizes,
    /// The padding that is left after so many batches.
    padding: Padding,
    padded: u64,
    /// The last observed state.
    observed: Option<Arc<ObservedCluster>>,
    /// The situation built from `observed`, until any of its inputs changes.
    last: Option<Arc<ClusterSituation>>,
}

impl ClusterMemory {
    /// An empty memory.
    pub fn new(now: Time, lost_node_after: Option<Duration>) -> Self {
        let guard = GuardPart { list: ObservedList::Unknown { since: now }, ..GuardPart::default() };
        Self { lost_node_after, guard, pods_in_doubt_since: Some(now), ..Self::default() }
    }

    /// The input of a cluster decision. None if the cache has no EtcdCluster.
    pub fn situation(&mut self, observed: &Arc<ObservedCluster>, now: Time) -> Option<Arc<ClusterSituation>> {
        if !self.observed.as_ref().is_some_and(|last| Arc::ptr_eq(last, observed)) {
            (self.observed, self.last) = (Some(observed.clone()), None);
        }
        let mut situation = match self.last.take() {
            Some(situation) => situation,
            None => Arc::new(self.build_situation(observed, now)?),
        };
        if situation.now != now {
            let situation = Arc::make_mut(&mut situation);
            (situation.now, situation.in_backoff) =
                (now, self.supervisor.in_backoff(situation.cluster.generation, now).collect());
            set_member_states(situation);
        }
        if !observed.metadata_drift.is_empty() {
            let due = observed
                .metadata_drift
                .iter()
                .filter(|entry| self.supervisor.drift_repairs.is_due(entry, now));
            Arc::make_mut(&mut situation).metadata_drift = due.cloned().collect();
        }
        self.last = Some(situation.clone());
        Some(situation)
    }

    fn build_situation(&mut self, observed: &ObservedCluster, now: Time) -> Option<ClusterSituation> {
        let cluster = observed.cluster.present()?.clone();
        let is_gone = |uid: &Uid| observed.members.iter().all(|m| m.member.uid != *uid);
        for (_, mut gone) in self.members.extract_if(.., |uid, _| is_gone(uid)) {
            gone.actor_ended(now);
            self.pods_in_doubt_since = self.pods_in_doubt_since.max(gone.pod_in_doubt_since);
        }
        for (_, gone) in Vec::from_iter(self.timers.extract_if(.., |uid, _| is_gone(uid))) {
            self.timers.values_mut().for_each(|timers| timers.starts.inherit(&gone.starts));
        }
        let mut members: Vec<MemberFacts> =
            observed.members.iter().map(|m| self.facts(observed, m, now)).collect();
        let name = cluster.recorded.in_place.as_ref().and_then(|r| r.staged());
        let at = members.iter().position(|m| Some(&m.member.name) == name);
        let staged = at.map(|at| Box::new(members.remove(at)));
        if let Some(target) = &cluster.recorded.target {
            members.iter_mut().for_each(|m| m.member.blueprint.size = size_for(m, &target.blueprint));
        }
        let trials = members.extract_if(.., |m| m.member.trial.is_some()).collect();
        let waiting = members.extract_if(.., |m| m.member.waiting).collect();
        let own = &self.supervisor;
        let mut s = ClusterSituation {
            in_backoff: own.in_backoff(cluster.generation, now).collect(),
            now,
            cluster,
            objects: observed.objects.clone(),
            pdb: observed.pdb,
            pdb_refuses: observed.pdb_refuses,
            pdb_awaited_since: None,
            sizes_outdated: false,
            metadata_drift: observed.metadata_drift.clone(),
            to_defragment: Vec::new(),
            defrag_is_due: own.defrag_is_due,
            members,
            staged,
            waiting,
            trials,
            removed: Vec::new(),
            nodes: own.nodes.clone(),
            unschedulable_since: own.unschedulable_since.clone(),
            crowded_since: own.crowded_since,
            leader_transferred: self.leader_transferred,
            window: own.window.clone(),
            urgent_needs: UrgentNeeds::default(),
            compacted: self.members.values().map(|m| m.compacted).max().unwrap_or(0),
            former: observed.former.clone(),
            list: self.guard.list.clone(),
            pods_in_doubt_until: self
                .members
                .values()
                .map(|m| m.pod_in_doubt_since)
                .fold(self.pods_in_doubt_since, Ord::max)
                .map_or(Time(0), |since| since + timeouts::write(own.slow_writes)),
            slow_writes: own.slow_writes,
            members_confirmed: own.members_confirmed,
            refused: own
                .refused
                .clone()
                .or_else(|| self.members.values().find_map(|m| m.failing_write.clone())),
            replacement_held: own.replacement_held,
            creation_held: own.creation_held,
            rollout_held: own.rollout_held,
            login: own.login,
            hashes: own.hashes.clone(),
            compaction: own.compaction,
            largest_file: None,
            snapshot: own.snapshot.clone(),
            fault: own.fault.as_ref().or(self.guard.list_failure.as_ref()).cloned(),
            lost_node_after: self.lost_node_after,
            padding: 0,
        };
        let present = s.members.iter().filter(|m| !s.is_left_behind(&m.member.name));
        s.largest_file = present.filter_map(|m| self.members.get(&m.member.uid)?.file).max();
        set_member_states(&mut s);
        while let Some(at) = s.members.iter().position(|m| lingers(&s, m)) {
            s.removed.push(s.members.remove(at));
        }
        if s.is_outside_window() && window::is_lifted(&s) {
            s.window = MaintenanceWindow::Open;
            set_member_states(&mut s);
        } else if s.is_outside_window() {
            s.urgent_needs = window::urgent_needs(&s);
        }
        if self.hands_over.take_if(|from| s.leader().is_some_and(|leader| leader != *from)).is_some() {
            (self.leader_transferred, s.leader_transferred) = (Some(now), Some(now));
        }
        self.hands_over = leadership::transferee(&s).and(s.leader()).or(self.hands_over);
        self.pdb_awaited_since = pdb::awaited_by(&s).map(|_| self.pdb_awaited_since.unwrap_or(now));
        (std::mem::replace(&mut self.padded, own.padded)..own.padded).for_each(|_| self.padding.written());
        self.is_outage = !s.takes_writes();
        self.sizes.expire(&s, self.signals());
        Some(ClusterSituation {
            sizes_outdated: self
                .sizes
                .are_outdated(&s, observed, |uid| self.members.get(uid).map_or(0, |m| m.signals_at_probe)),
            padding: self.padding.left(&s),
            to_defragment: defrag::pending(own.defrag.as_deref(), &s),
            pdb_awaited_since: self.pdb_awaited_since,
            ..s
        })
    }

    fn facts(&mut self, cluster: &ObservedCluster, observed: &ObservedMember, now: Time) -> MemberFacts {
        let (uid, unprobed) = (&observed.member.uid, MemberMemory::default());
        let own = self.members.get(uid).map_or(&unprobed, |own| own);
        let id = self.guard.list.at(&observed.member.peer_url).map(|listed| listed.id);
        let sends =
            |other: &ObservedMember| Some(self.members.get(&other.member.uid)?.sends_snapshot_to(id?, other));
        let observations = Observations {
            own,
            node: self.supervisor.nodes.of_members.get(uid),
            reach: self.supervisor.nodes.volumes.get(uid),
            defragmenting: self.guard.defragmenting.as_ref() == Some(uid),
            defragmented: self
                .guard
                .last_defragmented
                .as_deref()
                .filter(|it| it.member == *uid && own.signals_at_probe < it.signal),
            receiving: cluster.members.iter().any(|other| sends(other) == Some(true)),
            is_outage: self.is_outage,
        };
        self.timers.entry(uid.clone()).or_default().facts(observed, &observations, now)
    }

    /// The input of a decision about the EtcdMember with this UID. None if the cache does not have it.
    pub fn member(
        &mut self,
        observed: &Arc<ObservedCluster>,
        uid: &Uid,
        now: Time,
    ) -> Option<MemberSituation> {
        let situation = self.situation(observed, now);
        let known =
            situation.as_ref().and_then(|situation| situation.members.iter().find(|m| m.member.uid == *uid));
        let facts = match known {
            Some(facts) => facts.clone(),
            None => self.facts(observed, observed.members.iter().find(|m| m.member.uid == *uid)?, now),
        };
        let owner = match (&observed.cluster, &situation) {
            _ if self.supervisor.is_gone => Owner::Gone,
            (Presence::Present(cluster), _) if cluster.deleting => Owner::Gone,
            (Presence::Present(cluster), Some(situation)) => Owner::Present {
                cluster_id: cluster.recorded.cluster_id,
                halt_reason: halts(situation).next().map(|halt| halt.reason()),
            },
            _ => Owner::Unknown,
        };
        let (situation, name) = (situation.as_deref(), &facts.member.name);
        let mut s = MemberSituation {
            now,
            owner,
            list: self.guard.list.clone(),
            departure: situation
                .map_or(RemovalCheck::Hold(Reason::NotKnownYet), |situation| departure(situation, name)),
            shutdown: situation.map_or(Shutdown::Skip, |s| shutdown::method(s, &facts)),
            leader_transfer: situation.and_then(|s| leadership::transfer(s, &facts)),
            successor: situation.and_then(|s| placement::successor(s, &facts)),
            is_released: situation.and_then(pdb::released).is_some_and(|m| m.member.uid == *uid),
            records_node: situation.is_some_and(|s| s.cluster.evacuate_after.is_some()),
            scales_to_zero: situation.is_some_and(stops_members),
            recovery: situation.filter(|_| !facts.member.waiting).and_then(|situation| {
                restore_in_place::role(situation, name).or_else(|| role(situation, name))
            }),
            pdb_covers_label: situation.is_some_and(|situation| covers_label(situation, name)),
            starts_labelled: situation.is_some_and(|s| pod::starts_labelled(s, &facts)),
            restart: situation.map_or(RestartMethod::Later, |situation| restart::method(situation, &facts)),
            has_stale_certificates: situation.is_some_and(|situation| repair::is_next(situation, &facts)),
            awaited: situation.is_some_and(|situation| idle::is_awaited(situation, &facts)),
            from_snapshot: situation.is_some_and(|situation| situation.cluster.from_snapshot),
            restore_quota: situation.and_then(|situation| budget::for_restore(situation, &facts)),
            budget: situation.map(|s| pod_budget::of(s, &facts)).unwrap_or_default(),
            spec_unproved: situation.is_some_and(|s| rollback::proving(s).next().is_some()),
            removed: facts.member.waiting && facts.member.deleting.is_some(),
            granted: false,
            needs_dry_run: situation.is_some_and(|situation| dry_run::is_needed(situation, &facts)),
            failing_pods_to_go: situation.map(|s| dry_run::failing_pods_to_go(s, &facts)).unwrap_or_default(),
            facts,
        };
        // This triggers a retry. The status keeps reporting the error until the API server answers differently.
        let refused = self.members.get(uid).and_then(|m| m.cannot_grow.as_ref());
        s.facts.cannot_grow.take_if(|_| refused.is_some_and(|(_, at)| now.since(*at) >= GROW_AGAIN));
        Some(s)
    }

    /// Whether this member's heartbeat differs from the last member list, or from its last probe. `first` stands in for that
    /// until the member's actor has probed it.
    pub fn is_outdated_by(&self, member: &Uid, first: Option<&MemberStatus>, heartbeat: &Heartbeat) -> bool {
        let before = self.members.get(member).map_or(first, |m| m.status());
        // The member's own probe may have seen an alarm end, while the older probes of the others still show it.
        let probe = |m: &ObservedMember| self.members.get(&m.member.uid)?.probe(&m.pod.present()?.uid, m);
        let has_ended = |alarm: Alarm| {
            let mut probes = self.observed.iter().flat_map(|cluster| &cluster.members).filter_map(probe);
            !heartbeat.status.has_alarm(alarm)
                && probes.any(|probe| probe.status().is_some_and(|status| status.has_alarm(alarm)))
        };
        before.is_some_and(|before| before.differs(&heartbeat.status))
            || [Alarm::NoSpace, Alarm::Corrupt].into_iter().any(has_ended)
            || self.guard.list.list().zip(heartbeat.list.as_ref()).is_some_and(|(before, now)| before != now)
    }

    /// How many signs there have been that etcd has changed. Every member is probed after each.
    pub fn signals(&self) -> u64 {
        self.supervisor.signals + self.guard.signals + self.sizes.signals
    }

    /// Whether the cluster is idle and monitored, so that its members are not polled.
    pub fn is_idle(&self) -> bool {
        self.supervisor.is_idle
    }

    /// Whether the cluster is known to be gone.
    pub fn is_gone(&self) -> bool {
        self.supervisor.is_gone
    }

    /// The members on unschedulable nodes.
    pub fn unschedulable(&self) -> Vec<Uid> {
        self.supervisor.unschedulable_since.keys().cloned().collect()
    }

    /// Whether no situation was built since [`Self::drop_view`].
    pub fn is_view_dropped(&self) -> bool {
        self.observed.is_none()
    }

    /// Drops the last situation, and gives up the observed state that it was built from.
    pub fn drop_view(&mut self) -> Option<Arc<ObservedCluster>> {
        (self.supervisor.in_backoff, self.last) = Default::default();
        self.observed.take()
    }

    /// Records the memory that a member's actor has reported. Returns whether a decision has waited for its probe.
    pub fn on_member_report(&mut self, member: &Uid, memory: MemberMemory) -> bool {
        let before = self.members.get(member);
        let signals = before.map_or(0, |before| before.signals_at_probe);
        let was_awaited = signals < memory.signals_at_probe && self.awaits_probe(member, signals);
        if before.is_none_or(|before| **before != memory) {
            *self.member_mut(member) = memory;
        }
        was_awaited
    }

    /// What a member's actor has reported last. An actor that is restarted goes on from there.
    pub fn member_memory(&self, member: &Uid) -> MemberMemory {
        self.members.get(member).map(|memory| MemberMemory::clone(memory)).unwrap_or_default()
    }

    /// The supervisor's copy of a member's memory. An observer that has no actors records its probes there.
    pub fn member_mut(&mut self, member: &Uid) -> &mut MemberMemory {
        self.invalidate();
        self.members.entry(member.clone()).or_default()
    }

    /// Sets a field, and returns whether it changed.
    pub(super) fn set<T: PartialEq>(&mut self, field: impl FnOnce(&mut Self) -> &mut T, value: T) -> bool {
        let field = field(self);
        let changed = *field != value;
        if changed {
            *field = value;
            self.invalidate();
        }
        changed
    }

    /// An input has changed, so the next situation is built anew.
    pub(super) fn invalidate(&mut self) {
        self.last = None;
    }

    /// Whether the situation needs a newer probe of this member. `signals` is their number when its last probe began.
    fn awaits_probe(&self, member: &Uid, signals: u64) -> bool {
        let is_defragmented = self
            .guard
            .last_defragmented
            .as_ref()
            .is_some_and(|it| it.member == *member && signals < it.signal);
        is_defragmented || self.sizes.awaits(member, signals)
    }
}
