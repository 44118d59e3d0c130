//! What the actors of one cluster know beyond the cached objects.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{idle, member::MemberMemory, sizes::Sizes};
use crate::{
    etcd::{Heartbeat, KvHash, Probe},
    evidence::{placement, state::assess, volume_drift::size_for},
    guard::Change,
    ids::{MemberId, Uid},
    kinds::defrag::{self, DefragQueue, DefragView},
    links::PeerMetrics,
    login::Login,
    nodes::NodesView,
    observed::{ObservedCluster, ObservedMember},
    reason::Reason,
    situation::{
        ClusterSituation, DryRun, MemberFacts, MemberSituation, ObservedList, Owner, RemovalCheck,
        RestartMethod, Shutdown,
    },
    time::Time,
    topics::{
        halt::halt_reason,
        leadership,
        membership::{
            pause::scales_to_zero,
            removal_check::{departure, lingers},
        },
        recovery::{quorum_loss::role, restore_in_place},
        resources::{
            dry_run,
            metadata_drift::DriftRepairs,
            pdb::{self, covers_label},
            pod, restart, shutdown,
        },
        rollout::{budget, log_padding::Padding, rollback},
        tls::repair,
        window,
    },
    view::Presence,
    window::MaintenanceWindow,
};

/// The memory of one cluster. Each field has one writer: the guard writes the list, a member's actor writes that member's
/// entry, and the supervisor writes the rest.
#[derive(Debug, Clone, Default)]
pub struct ClusterMemory {
    /// How long a node may be gone before its member is replaced. None means never.
    lost_node_after: Option<Duration>,
    list: ObservedList,
    /// Why etcd's member list cannot be read until a user intervenes.
    list_failure: Option<String>,
    /// Boxed, because a node of the tree has room for eleven.
    members: BTreeMap<Uid, Box<MemberMemory>>,
    /// The member that is being defragmented.
    defragmenting: Option<Uid>,
    /// The backoff of metadata repairs on the cluster's own objects.
    drift_repairs: DriftRepairs,
    members_confirmed: Option<Time>,
    gone: bool,
    refused: Option<String>,
    /// Non-blocking actions in backoff, with the time of their next attempt.
    held: BTreeMap<String, Time>,
    fault: Option<String>,
    replacement_held: bool,
    creation_held: bool,
    rollout_held: bool,
    pdb_awaited_since: Option<Time>,
    login: Login,
    hashes: Vec<KvHash>,
    snapshot: Option<String>,
    nodes: NodesView,
    unschedulable_since: BTreeMap<Uid, Time>,
    /// The leader that is to hand over for a link or a disk, and when that last happened.
    hands_over: Option<MemberId>,
    leader_transferred: Option<Time>,
    window: MaintenanceWindow,
    /// The oldest unfinished EtcdDefrag.
    defrag: Option<Box<DefragView>>,
    padding: Padding,
    sizes: Sizes,
    /// The last observed state.
    observed: Option<Arc<ObservedCluster>>,
    /// The situation built from `observed`. Cleared when any of its inputs changes.
    last: Option<Arc<ClusterSituation>>,
    version: u64,
    signals: u64,
    idle: bool,
}

impl ClusterMemory {
    /// An empty memory.
    pub fn new(now: Time, lost_node_after: Option<Duration>) -> Self {
        Self { lost_node_after, list: ObservedList::Unknown { since: now }, ..Self::default() }
    }

    /// The input of a cluster decision. None if the cache has no EtcdCluster.
    pub fn situation(&mut self, observed: &Arc<ObservedCluster>, now: Time) -> Option<Arc<ClusterSituation>> {
        if !self.observed.as_ref().is_some_and(|last| Arc::ptr_eq(last, observed)) {
            // An edit may correct what was refused.
            let generation = |of: &ObservedCluster| of.cluster.present().map(|cluster| cluster.generation);
            if self.observed.as_deref().is_some_and(|before| generation(before) != generation(observed)) {
                self.held.clear();
            }
            self.version += 1;
            (self.observed, self.last) = (Some(observed.clone()), None);
        }
        let mut situation = match self.last.take() {
            Some(situation) => situation,
            None => Arc::new(self.build_situation(observed, now)?),
        };
        if situation.now != now {
            let situation = Arc::make_mut(&mut situation);
            self.held.retain(|_, until| now < *until);
            (situation.now, situation.held) = (now, self.held.keys().cloned().collect());
            assess(situation);
        }
        if !observed.metadata_drift.is_empty() {
            let due = observed.metadata_drift.iter().filter(|entry| self.drift_repairs.is_due(entry, now));
            Arc::make_mut(&mut situation).metadata_drift = due.cloned().collect();
        }
        self.last = Some(situation.clone());
        Some(situation)
    }

    fn build_situation(&mut self, observed: &ObservedCluster, now: Time) -> Option<ClusterSituation> {
        let cluster = observed.cluster.present()?.clone();
        self.members.retain(|uid, _| observed.members.iter().any(|m| m.member.uid == *uid));
        self.held.retain(|_, until| now < *until);
        let mut members: Vec<MemberFacts> = observed.members.iter().map(|m| self.facts(m, now)).collect();
        let name = cluster.recorded.in_place.as_ref().and_then(|r| r.staged());
        let at = members.iter().position(|m| Some(&m.member.name) == name);
        let staged = at.map(|at| Box::new(members.remove(at)));
        if let Some(target) = &cluster.recorded.target {
            members.iter_mut().for_each(|m| m.member.blueprint.size = size_for(m, &target.blueprint));
        }
        let waiting = members.extract_if(.., |m| m.member.waiting).collect();
        let mut s = ClusterSituation {
            now,
            cluster,
            objects: observed.objects.clone(),
            pdb: observed.pdb,
            pdb_refuses: observed.pdb_refuses,
            pdb_awaited_since: None,
            sizes_outdated: false,
            metadata_drift: observed.metadata_drift.clone(),
            to_defragment: Vec::new(),
            members,
            staged,
            waiting,
            removed: Vec::new(),
            nodes: self.nodes.clone(),
            unschedulable_since: self.unschedulable_since.clone(),
            leader_transferred: self.leader_transferred,
            window: self.window.clone(),
            compacted: self.members.values().filter_map(|m| Some(m.history?.compacted())).max().unwrap_or(0),
            former: observed.former.clone(),
            list: self.list.clone(),
            members_confirmed: self.members_confirmed,
            refused: self
                .refused
                .clone()
                .or_else(|| self.members.values().find_map(|m| m.failing_write.clone())),
            held: self.held.keys().cloned().collect(),
            replacement_held: self.replacement_held,
            creation_held: self.creation_held,
            rollout_held: self.rollout_held,
            login: self.login,
            hashes: self.hashes.clone(),
            history_growth: self.members.values().filter_map(|m| m.history?.growth()).max(),
            snapshot: self.snapshot.clone(),
            fault: self.fault.as_ref().or(self.list_failure.as_ref()).cloned(),
            lost_node_after: self.lost_node_after,
            padding: 0,
        };
        assess(&mut s);
        while let Some(at) = s.members.iter().position(|m| lingers(&s, m)) {
            s.removed.push(s.members.remove(at));
        }
        if s.is_outside_window() && window::is_lifted(&s) {
            s.window = MaintenanceWindow::Open;
        }
        if self.hands_over.take_if(|from| s.leader().is_some_and(|leader| leader != *from)).is_some() {
            (self.leader_transferred, s.leader_transferred) = (Some(now), Some(now));
        }
        self.hands_over = leadership::transferee(&s).and(s.leader()).or(self.hands_over);
        self.pdb_awaited_since = pdb::awaited_by(&s).map(|_| self.pdb_awaited_since.unwrap_or(now));
        if self.sizes.expire(&s, self.signals + 1) {
            self.signal();
        }
        Some(ClusterSituation {
            sizes_outdated: self.sizes.are_outdated(&s, observed),
            padding: self.padding.left(&s),
            to_defragment: defrag::pending(self.defrag.as_deref(), &s),
            pdb_awaited_since: self.pdb_awaited_since,
            ..s
        })
    }

    fn facts(&mut self, observed: &ObservedMember, now: Time) -> MemberFacts {
        let uid = &observed.member.uid;
        let defragmenting = self.defragmenting.as_ref() == Some(uid);
        let id = self.list.at(&observed.member.peer_url).map(|listed| listed.id);
        let receiving = id.is_some_and(|id| self.members.values().any(|m| m.sends_snapshot_to(id)));
        let node = self.nodes.of_members.get(uid);
        self.members.entry(uid.clone()).or_default().facts(observed, node, defragmenting, receiving, now)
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
            None => self.facts(observed.members.iter().find(|m| m.member.uid == *uid)?, now),
        };
        let owner = match (&observed.cluster, &situation) {
            _ if self.gone => Owner::Gone,
            (Presence::Present(cluster), _) if cluster.deleting => Owner::Gone,
            (Presence::Present(cluster), Some(situation)) => Owner::Present {
                cluster_id: cluster.recorded.cluster_id,
                halt_reason: halt_reason(situation).map(|(reason, _)| reason),
            },
            _ => Owner::Unknown,
        };
        let (situation, name) = (situation.as_deref(), &facts.member.name);
        let mut s = MemberSituation {
            now,
            owner,
            list: self.list.clone(),
            departure: situation
                .map_or(RemovalCheck::Hold(Reason::NotKnownYet), |situation| departure(situation, name)),
            shutdown: situation.map_or(Shutdown::Skip, |s| shutdown::method(s, &facts)),
            leader_transfer: situation.and_then(|s| leadership::transfer(s, &facts)),
            successor: situation.and_then(|s| placement::successor(s, &facts)),
            is_released: situation.and_then(pdb::released).is_some_and(|m| m.member.uid == *uid),
            records_node: situation.is_some_and(|s| s.cluster.evacuate_after.is_some()),
            scales_to_zero: situation.is_some_and(scales_to_zero),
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
            spec_unproved: situation.is_some_and(|s| rollback::proving(s).next().is_some()),
            removed: false,
            granted: false,
            needs_dry_run: situation.is_some_and(|situation| dry_run::is_needed(situation, &facts)),
            failing_beside: situation.map(|s| dry_run::failing_beside(s, &facts)).unwrap_or_default(),
            facts,
        };
        self.members.entry(uid.clone()).or_default().complete(&mut s);
        Some(s)
    }

    /// A counter that grows whenever the observed state or etcd's member list changes.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Whether this member's heartbeat differs from its last probe or from the last member list.
    pub fn is_outdated_by(&self, member: &Uid, heartbeat: &Heartbeat) -> bool {
        let before = self.members.get(member).and_then(|m| m.status());
        before.is_some_and(|before| before.differs(&heartbeat.status))
            || self.list.list().zip(heartbeat.list.as_ref()).is_some_and(|(before, now)| before != now)
    }

    /// Records a sign that etcd has changed. Every member is then probed.
    pub fn signal(&mut self) {
        self.signals += 1;
    }

    /// The number of signals so far.
    pub fn signals(&self) -> u64 {
        self.signals
    }

    /// Records whether the cluster is idle and monitored, so that its members are not polled.
    pub fn set_idle(&mut self, idle: bool) {
        self.idle = idle;
    }

    /// See [`Self::set_idle`].
    pub fn is_idle(&self) -> bool {
        self.idle
    }

    /// Drops the cached situation, and gives up the observed state that it was built from.
    pub fn drop_view(&mut self) -> Option<Arc<ObservedCluster>> {
        self.last = None;
        self.observed.take()
    }

    /// Whether no situation was built since [`Self::drop_view`].
    pub fn is_view_dropped(&self) -> bool {
        self.observed.is_none()
    }

    /// A member's memory, for writing. Invalidates the cached situation.
    fn change(&mut self, member: &Uid) -> &mut MemberMemory {
        self.last = None;
        self.members.entry(member.clone()).or_default()
    }

    /// Records the result of the guard's MemberList call, and returns whether it changed. An unchanged list keeps the time
    /// of its first read, so that earlier comparisons with it stay valid.
    pub fn listed(&mut self, list: ObservedList) -> bool {
        let changed = match (&self.list, &list) {
            (ObservedList::Known { list: old, .. }, ObservedList::Known { list: new, .. }) => old != new,
            (ObservedList::Unknown { .. }, ObservedList::Unknown { .. }) => false,
            _ => true,
        };
        if changed {
            (self.list, self.last) = (list, None);
            self.version += 1;
        }
        changed
    }

    /// The last member list.
    pub fn list(&self) -> &ObservedList {
        &self.list
    }

    /// Records why the member list cannot be read until a user intervenes, or None once it was read. Returns whether that
    /// changed.
    pub fn set_list_failure(&mut self, why: Option<String>) -> bool {
        update(&mut self.list_failure, why, &mut self.last)
    }

    /// Records a probe of the member in this Pod. Returns whether it differs in a way that matters for decisions.
    pub fn probed(&mut self, member: &Uid, pod: Uid, probe: Probe) -> bool {
        let knows = self.members.get(member).is_some_and(|m| m.knows(&pod, &probe));
        !knows && self.change(member).probed(pod, probe)
    }

    /// Records that the member's last probe began after so many [signals](Self::signals). Returns whether a decision may have
    /// waited for that.
    pub fn probed_after(&mut self, member: &Uid, signals: u64) -> bool {
        let awaited = self.sizes.measured(member, signals);
        self.last.take_if(|_| awaited);
        awaited
    }

    /// Records the metrics of the member in this Pod. Returns whether a link or a transfer has changed.
    pub fn read_peers(&mut self, member: &Uid, pod: Uid, metrics: &PeerMetrics, now: Time) -> bool {
        self.change(member).read_peers(pod, metrics, now)
    }

    /// Records the guard's answer that a member's change is done.
    pub fn answered(&mut self, member: &Uid, change: &Change, now: Time) {
        self.change(member).answered(change, now);
    }

    /// Records which member is being defragmented, if any.
    pub fn defragments(&mut self, member: Option<Uid>) {
        (self.defragmenting, self.last) = (member, None);
    }

    /// Records that a Pod was created for a member.
    pub fn pod_created(&mut self, member: &Uid, now: Time) {
        self.change(member).pod_created(now);
    }

    /// Records the result of a dry run that was made beside this Pod, with this generation of the member's spec.
    pub fn dry_run_ended(&mut self, member: &Uid, pod: Uid, generation: u64, result: DryRun) {
        let last = &mut self.change(member).dry_run;
        let same = last.take().filter(|(_, _, last)| last.refusal.is_some() == result.refusal.is_some());
        let since = same.map_or(result.since, |(_, _, last)| last.since);
        *last = Some((pod, generation, DryRun { since, ..result }));
    }

    /// Records the API server's error while it keeps refusing an object of a member, or None when that is over. Returns
    /// whether that changed.
    pub fn member_refused(&mut self, member: &Uid, message: Option<&str>) -> bool {
        let before = self.members.get(member).and_then(|m| m.refused.as_deref());
        let changed = before != message;
        if changed {
            self.change(member).refused = message.map(str::to_owned);
        }
        changed
    }

    /// Like [`Self::member_refused`], for a failure that is only reported: a transient one, or one caused by
    /// `additionalMetadata`.
    pub fn write_fails(&mut self, member: &Uid, message: Option<String>) -> bool {
        let changed = self.members.get(member).and_then(|m| m.failing_write.as_ref()) != message.as_ref();
        if changed {
            self.change(member).failing_write = message;
        }
        changed
    }

    /// Records the API server's error for the expansion of a member's PVC, or None if it succeeded.
    pub fn growth_refused(&mut self, member: &Uid, message: Option<String>, now: Time) {
        self.change(member).cannot_grow = message.map(|message| (message, now));
    }

    /// Whether the expansion of a member's PVC was refused, and is therefore retried.
    pub fn retries_growth(&self, member: &Uid) -> bool {
        self.members.get(member).is_some_and(|m| m.cannot_grow.is_some())
    }

    /// The metadata repairs of this member, or of the cluster itself.
    pub fn drift_repairs(&mut self, member: Option<&Uid>) -> &mut DriftRepairs {
        match member {
            Some(member) => &mut self.change(member).drift_repairs,
            None => &mut self.drift_repairs,
        }
    }

    /// Records that the EtcdMembers were read live at `at`.
    pub fn members_read(&mut self, at: Time) {
        (self.members_confirmed, self.last) = (Some(at), None);
    }

    /// Records that a live read found the EtcdCluster gone. Its UID never comes back.
    pub fn cluster_gone(&mut self) {
        self.gone = true;
    }

    /// Whether the cluster is known to be gone.
    pub fn is_gone(&self) -> bool {
        self.gone
    }

    /// Records whether `--max-concurrent-replacements` delays the replacement that is due.
    pub fn hold_replacement(&mut self, held: bool) {
        update(&mut self.replacement_held, held, &mut self.last);
    }

    /// Records whether the cluster's creation, and whether its rollout, waits for those of other clusters.
    pub fn hold_in_queues(&mut self, creation: bool, rollout: bool) {
        update(&mut self.creation_held, creation, &mut self.last);
        update(&mut self.rollout_held, rollout, &mut self.last);
    }

    /// Records the result of the last login to etcd.
    pub fn logged_in(&mut self, login: Login) {
        update(&mut self.login, login, &mut self.last);
    }

    /// Records the EtcdSnapshot that is being taken, and the EtcdDefrag that goes first.
    pub fn set_queue(&mut self, queue: &DefragQueue) {
        update(&mut self.snapshot, queue.snapshot.clone(), &mut self.last);
        // The last probes of an idle cluster may be an hour old.
        if self.defrag.is_none() && !queue.defrags.is_empty() {
            self.signal();
        }
        update(&mut self.defrag, queue.defrags.first().cloned().map(Box::new), &mut self.last);
    }

    /// Records the state of the nodes.
    pub fn set_nodes(&mut self, nodes: NodesView, now: Time) {
        if nodes == self.nodes {
            return;
        }
        let unschedulable = nodes.of_members.iter().filter(|(_, node)| node.unschedulable);
        let since = |uid: &Uid| self.unschedulable_since.get(uid).copied().unwrap_or(now);
        self.unschedulable_since = unschedulable.map(|(uid, _)| (uid.clone(), since(uid))).collect();
        (self.nodes, self.last) = (nodes, None);
    }

    /// The members on unschedulable nodes.
    pub fn unschedulable(&self) -> Vec<Uid> {
        self.unschedulable_since.keys().cloned().collect()
    }

    /// Records the state of the maintenance window.
    pub fn set_window(&mut self, window: MaintenanceWindow) {
        update(&mut self.window, window, &mut self.last);
    }

    /// Records that a batch of padding was written to etcd's log.
    pub fn padded(&mut self) {
        self.padding.written();
        self.last = None;
    }

    /// Records the members' hashes. Empty once they are outdated.
    pub fn compared(&mut self, hashes: Vec<KvHash>) {
        update(&mut self.hashes, hashes, &mut self.last);
    }

    /// Puts the non-blocking action with this key into backoff.
    pub fn hold(&mut self, name: String, until: Time) {
        self.held.insert(name, until);
        self.last = None;
    }

    /// Records a fault of the operator, and the API server's error while it keeps refusing an object of the cluster itself.
    pub fn set_faults(&mut self, fault: Option<String>, refused: Option<String>) {
        update(&mut self.fault, fault, &mut self.last);
        update(&mut self.refused, refused, &mut self.last);
    }
}

/// Sets a field, and returns whether it changed. A change invalidates the cached situation.
fn update<T: PartialEq>(field: &mut T, value: T, situation: &mut Option<Arc<ClusterSituation>>) -> bool {
    let changed = *field != value;
    if changed {
        (*field, *situation) = (value, None);
    }
    changed
}
