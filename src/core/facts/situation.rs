//! The input of one decision: the observed objects, the results of probing etcd, and what this process remembers.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    backoff::BackoffKey,
    disk::PodBudget,
    etcd::{Alarm, KvHash, ListedMember, MemberList, Probe, quorum},
    former::FormerMember,
    history::Compaction,
    ids::{ClusterId, MemberId, MemberName, PeerUrl, Uid},
    links::Peers,
    login::Login,
    nodes::{NodesView, Successor},
    reason::Reason,
    record::Rollback,
    spec::Blueprint,
    starts::Starts,
    state::MemberState,
    time::Time,
    view::{
        ClusterView, MemberView, MetadataDrift, ObjectState, Owned, PdbState, PodFailure, PodView, Presence,
        PvcView,
    },
    window::{MaintenanceWindow, UrgentNeeds},
};

/// Everything that is known about one member.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct MemberFacts {
    /// The EtcdMember.
    pub member: MemberView,
    /// Its Pod.
    pub pod: Presence<PodView>,
    /// Its PVC.
    pub pvc: Presence<PvcView>,
    /// What follows from the other facts.
    pub state: MemberState,
    /// The last probe of the member.
    pub probe: Probe,
    /// The member's links to its peers. None until its metrics have been read.
    pub peers: Option<Peers>,
    /// Since when this process has seen the member serve without a break.
    pub serving_since: Option<Time>,
    /// Whether the leader is sending the member a raft snapshot. It may not answer meanwhile.
    pub receiving: bool,
    /// The API server's last error, while it keeps refusing an object of this member.
    pub refused: Option<String>,
    /// The API server's error, if it refused to expand the PVC.
    pub cannot_grow: Option<String>,
    /// The last dry run of its next Pod, if its Pod and spec are still the same.
    pub dry_run: Option<DryRun>,
    /// The Pods that were created for this member and in which etcd never answered.
    pub failed_pods: FailedPods,
    /// Since when the member's Pod or Node has suggested, without a break, that its node is gone.
    pub stranded: Option<Time>,
    /// Since when [`crate::lost_node`] has had the evidence for a replacement, without a break. A restart of the operator resets
    /// the timer, which is the safe side.
    pub node_lost: Option<Time>,
    /// Likewise, since when its Node has been deleted with its volume.
    pub node_deleted: Option<Time>,
    /// The restart count at which the member last served.
    pub last_up: Option<LastUp>,
    /// From when a crash counts as a loop: it is the third in ten minutes, or the kubelet's backoff is long.
    pub crash_loop_at: Option<Time>,
    /// Since when this process has seen the member come no closer to serving. None if the member serves, or has no Pod and none
    /// is refused.
    pub no_progress_since: Option<Time>,
    /// How its Pods have started and crashed.
    pub starts: Starts,
    /// The role in a recovery or a restore by which the member's actor decides, as it has reported. It has no call in flight that it
    /// began with another role, and it reports a new role before it acts on that.
    pub role: Option<RecoveryRole>,
    /// Whether the member is being defragmented. It does not answer meanwhile, so its silence proves nothing.
    pub defragmenting: bool,
    /// Where the Pod and the PVC differ from `additionalMetadata`, if a repair is due.
    pub metadata_drift: Vec<MetadataDrift>,
}

impl MemberFacts {
    /// Whether etcd has yet to answer from this adopted volume as a member of this cluster.
    pub(crate) fn is_unconfirmed(&self) -> bool {
        self.member.adopted && self.pvc.present().is_some_and(|pvc| !pvc.claimed)
    }

    /// The quota that the member runs with. It may differ from that of its spec.
    pub fn quota(&self) -> u64 {
        self.member.quota_in(&self.pod)
    }

    /// Why the member's Pod does not run.
    pub fn trouble(&self) -> Option<&PodFailure> {
        self.pod.present()?.trouble.as_ref()
    }

    /// Whether its state is [`MemberState::Failed`].
    pub(crate) fn has_failed(&self) -> bool {
        matches!(self.state, MemberState::Failed(_))
    }

    /// Whether it does not serve, and is [`MemberState::Stalled`] or worse.
    pub(crate) fn is_stalled(&self) -> bool {
        self.state >= MemberState::Stalled && !self.probe.serves()
    }

    /// Whether it keeps its Pod, because the next one would be refused.
    pub(crate) fn keeps_its_pod(&self) -> bool {
        self.dry_run.as_ref().is_some_and(|last| last.refusal.is_some())
    }

    /// Whether the API server refuses one of its objects, or would refuse its next Pod.
    pub(crate) fn is_refused(&self) -> bool {
        self.refused.is_some() || self.keeps_its_pod()
    }

    /// Whether the anti-affinity of other Pods keeps its Pod from a node that would suit it.
    pub(crate) fn is_kept_out(&self) -> bool {
        matches!(self.trouble(), Some(PodFailure::Unschedulable(why)) if why.kept_out)
    }

    /// Whether it is dormant, and its Pod is gone, terminating, or left to the garbage collector by a former member.
    pub(crate) fn is_stopped(&self) -> bool {
        let ends = self.pod.present().is_some_and(|pod| pod.deleting || !pod.ours);
        self.member.dormant && (self.pod == Presence::Absent || ends)
    }

    /// Whether its restart is permitted, and its previous Pod is still there.
    pub(crate) fn awaits_restart(&self) -> bool {
        self.pod.present().zip(self.member.permit.as_ref()).is_some_and(|(pod, permit)| !pod.fulfils(permit))
    }

    /// Whether it has served in its present Pod.
    pub(crate) fn has_served(&self) -> bool {
        self.pod
            .present()
            .zip(self.last_up.as_ref())
            .is_some_and(|(pod, up)| up.served && up.pod_uid == pod.uid)
    }

    /// See [`PodView::crashes`].
    pub(crate) fn crashes(&self) -> bool {
        self.pod.present().is_some_and(PodView::crashes)
    }
}

/// A container's restart count when its Pod was last Ready. The kubelet never resets the count, so only the difference gives
/// the number of consecutive crashes.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct LastUp {
    /// The Pod.
    pub pod_uid: Uid,
    /// The kubelet's count at that time.
    pub restarts: u32,
    /// Whether the member may have served: it was observed Ready, or it had crashed before this operator process first
    /// observed it.
    pub served: bool,
}

impl LastUp {
    /// The value after observing `pod`. For a Pod that is observed for the first time, as after a restart of the operator,
    /// earlier restarts do not count.
    pub fn after(before: Option<&LastUp>, pod: &PodView) -> LastUp {
        let crashed_unobserved = before.is_none() && (pod.restarts > 0 || pod.trouble.is_some());
        let served = pod.ready || crashed_unobserved;
        match before {
            Some(before) if before.pod_uid == pod.uid && !pod.ready => before.clone(),
            _ => LastUp { pod_uid: pod.uid.clone(), restarts: pod.restarts, served },
        }
    }
}

/// Consecutive Pods of a member in which etcd never answered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct FailedPods {
    /// Their number. Includes the current Pod until etcd answers in it.
    pub pods: u32,
    /// End of the backoff. No other Pod is created before.
    pub until: Time,
}

/// The last linearizable member list, if there is one.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ObservedList {
    /// No list has been read since `since`, or the last attempts failed.
    Unknown {
        /// Since when.
        since: Time,
    },
    /// Read, and not contradicted since.
    Known {
        /// When the first request that returned exactly this list was *sent*. So the list is never older than this time.
        at: Time,
        /// The list.
        list: MemberList,
    },
}

impl Default for ObservedList {
    fn default() -> Self {
        Self::Unknown { since: Time::default() }
    }
}

impl ObservedList {
    /// The list, if there is one.
    pub fn list(&self) -> Option<&MemberList> {
        match self {
            ObservedList::Known { list, .. } => Some(list),
            ObservedList::Unknown { .. } => None,
        }
    }

    /// The entry for the member at `url`.
    pub fn at(&self, url: &PeerUrl) -> Option<&ListedMember> {
        self.list().and_then(|l| l.at(url))
    }
}

/// The input of a cluster decision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterSituation {
    /// The time.
    pub now: Time,
    /// The EtcdCluster.
    pub cluster: ClusterView,
    /// The cluster's owned objects, except its members and its PDB.
    pub objects: BTreeMap<Owned, ObjectState>,
    /// The PDB.
    pub pdb: PdbState,
    /// See [`crate::observed::ObservedCluster::pdb_refuses`].
    pub pdb_refuses: bool,
    /// Since when a restart has waited for nothing but the PDB's status.
    pub pdb_awaited_since: Option<Time>,
    /// Whether a database's size is from before the last edit, or from before a lower quota became due. The next probe renews the size.
    pub sizes_outdated: bool,
    /// Where the Services and the PDB differ from `additionalMetadata`, if a repair is due.
    pub metadata_drift: Vec<MetadataDrift>,
    /// The EtcdMembers with the cluster's UID as their owner, except those of the next four fields, sorted by name.
    pub members: Vec<MemberFacts>,
    /// The first member of a restore in place, until it has become the cluster.
    pub staged: Option<Box<MemberFacts>>,
    /// The members whose volumes and Pods are prepared before their turn to join.
    pub waiting: Vec<MemberFacts>,
    /// The waiting members that never join. See [`MemberView::trial`].
    pub trials: Vec<MemberFacts>,
    /// The members that etcd has removed, and whose objects linger, as on a lost node.
    pub removed: Vec<MemberFacts>,
    /// The nodes. Empty if the operator may not read them.
    pub nodes: NodesView,
    /// Since when this process has seen each member's node unschedulable, by the member's UID.
    pub unschedulable_since: BTreeMap<Uid, Time>,
    /// Since when this process has seen members share a node while another is free.
    pub crowded_since: Option<Time>,
    /// When this process last moved the leadership for a link or a disk.
    pub leader_transferred: Option<Time>,
    /// The maintenance window. Open too while a rollout must not wait for it.
    pub window: MaintenanceWindow,
    /// Empty while the window is open.
    pub urgent_needs: UrgentNeeds,
    /// Objects with the cluster's name that belong to none of its members, sorted by name.
    pub former: Vec<FormerMember>,
    /// The last member list.
    pub list: ObservedList,
    /// Until when the create of a Pod may still land: one with an unknown outcome, or one of an actor that has ended.
    pub pods_in_doubt_until: Time,
    /// Whether writes to the API server get its longest timeout, or one that has got it may still land.
    pub slow_writes: bool,
    /// When the EtcdMembers were last read live from the API server.
    pub members_confirmed: Option<Time>,
    /// The API server's last error, while it keeps refusing an object of the cluster itself.
    pub refused: Option<String>,
    /// The non-blocking actions that are in backoff after a failure.
    pub in_backoff: BTreeSet<BackoffKey>,
    /// Whether a replacement must wait because of `--max-concurrent-replacements`.
    pub replacement_held: bool,
    /// Whether a new cluster must wait, because too many others are being created.
    pub creation_held: bool,
    /// Whether a rollout that can wait must wait, because too many run in the namespace.
    pub rollout_held: bool,
    /// The result of the operator's last login to etcd.
    pub login: Login,
    /// The members' hashes from the last comparison under a CORRUPT alarm.
    pub hashes: Vec<KvHash>,
    /// The EtcdSnapshot that is being read from a member. No member is defragmented meanwhile.
    pub snapshot: Option<String>,
    /// See [`crate::kinds::defrag::pending`].
    pub to_defragment: Vec<MemberName>,
    /// Whether a defragmentation is about to begin, and waits for the PDB to allow no eviction.
    pub defrag_is_due: bool,
    /// The state of the operator's compaction.
    pub compaction: Compaction,
    /// Bytes of the largest database file, by each member's last answer to this process.
    pub largest_file: Option<u64>,
    /// The revision of the last compaction, or 0.
    pub compacted: u64,
    /// Entries with which etcd's log is still to be padded.
    pub padding: u64,
    /// The message of a fault of the operator itself, while the fault lasts.
    pub fault: Option<String>,
    /// `--replace-lost-node-after`. None if it is not set, and zero means never.
    pub lost_node_after: Option<Duration>,
}

impl ClusterSituation {
    /// Whether the member is a voter. The last member list decides. Without a list, the member's status or its last probe
    /// does. An adopted member counts as a voter until more is known.
    pub fn is_voter(&self, facts: &MemberFacts) -> bool {
        match self.list.list() {
            Some(list) => list.at(&facts.member.peer_url).is_some_and(|m| !m.is_learner),
            None if self.is_replaced(&facts.member.name) => false,
            None => {
                let presumed = facts.member.adopted && facts.member.recorded.member_id.is_none();
                facts.member.recorded.is_voter
                    || facts.probe.status().map_or(presumed, |status| !status.is_learner)
            }
        }
    }

    /// Whether etcd lists this member, as far as the operator knows.
    pub fn is_listed(&self, facts: &MemberFacts) -> bool {
        match self.list.list() {
            Some(list) => list.at(&facts.member.peer_url).is_some(),
            None if self.is_replaced(&facts.member.name) => false,
            None => facts.member.had_data() || !facts.member.initial_cluster.is_empty(),
        }
    }

    /// The number of voters that serve linearizable reads.
    pub fn serving(&self) -> usize {
        self.voters().filter(|m| m.probe.serves()).count()
    }

    /// Whether a majority of the voters serve.
    pub fn has_quorum(&self) -> bool {
        self.serving() >= quorum(self.voters().count())
    }

    /// Whether the voters that count are a majority.
    pub(crate) fn is_quorum(&self, counts: impl Fn(&MemberFacts) -> bool) -> bool {
        self.voters().filter(|m| counts(m)).count() >= quorum(self.voters().count())
    }

    /// Whether a majority serves, and no database is full.
    pub(crate) fn takes_writes(&self) -> bool {
        self.has_quorum() && !self.has_alarm(Alarm::NoSpace)
    }

    /// The leader according to the member with the highest term.
    pub fn leader(&self) -> Option<MemberId> {
        let answered = self.members.iter().filter_map(|m| m.probe.status());
        answered.max_by_key(|status| (status.term, status.leader)).and_then(|status| status.leader)
    }

    /// Whether this member is known to be the leader.
    pub(crate) fn is_leader(&self, m: &MemberFacts) -> bool {
        self.leader().is_some() && self.leader() == m.member.recorded.member_id
    }

    /// The members that are voters.
    pub fn voters(&self) -> impl Iterator<Item = &MemberFacts> {
        self.members.iter().filter(|m| self.is_voter(m))
    }

    /// The member with this name.
    pub fn member(&self, name: &MemberName) -> Option<&MemberFacts> {
        self.members.iter().find(|m| m.member.name == *name)
    }

    /// Whether the cluster ID is recorded.
    pub fn is_formed(&self) -> bool {
        self.cluster.recorded.cluster_id.is_some()
    }

    /// Whether some member reports this alarm. Every member reports the alarms of all members.
    pub fn has_alarm(&self, alarm: Alarm) -> bool {
        self.members.iter().filter_map(|m| m.probe.status()).any(|status| status.has_alarm(alarm))
    }

    /// The members that are not being deleted.
    pub fn staying(&self) -> impl Iterator<Item = &MemberFacts> {
        self.members.iter().filter(|m| m.member.stays())
    }

    /// Whether a recovery or a restore has continued without this member. Its data has the old membership: together with
    /// other such members it would form a second cluster with the same ID.
    pub fn is_left_behind(&self, name: &MemberName) -> bool {
        self.cluster.recorded.recovery.as_ref().is_some_and(|r| r.left_behind().contains(name))
            || self.is_replaced(name)
    }

    /// Whether this member has the data from before a restore in place.
    pub fn is_replaced(&self, name: &MemberName) -> bool {
        self.cluster.recorded.in_place.as_ref().is_some_and(|r| r.replaced.contains(name))
    }

    /// Whether the volume of a left-behind member is still kept. It is kept until the desired number of voters serve, and as
    /// long as the cluster is paused.
    pub fn is_kept(&self, name: &MemberName) -> bool {
        self.is_left_behind(name) && self.wanted().is_none_or(|wanted| wanted == 0 || self.serving() < wanted)
    }

    /// Whether a member that etcd lists is being deleted.
    pub fn is_leaving(&self) -> bool {
        self.members.iter().any(|m| !m.member.stays() && self.is_listed(m))
    }

    /// Whether a new member comes no closer to its vote.
    pub(crate) fn has_stalled_joiner(&self) -> bool {
        self.staying().any(|m| !self.is_voter(m) && m.is_stalled())
    }

    /// The member that is being restarted by permit.
    pub fn restarting(&self) -> Option<&MemberFacts> {
        self.members.iter().find(|m| self.is_restarting(m))
    }

    /// Whether this member is being restarted by permit. False for a deleted member that etcd no longer lists, so that
    /// nothing waits for its Pod.
    pub fn is_restarting(&self, facts: &MemberFacts) -> bool {
        facts.member.permit.is_some() && (facts.member.stays() || self.is_listed(facts))
    }

    /// Whether there are more voters than a quorum.
    pub(crate) fn has_spare_voter(&self) -> bool {
        self.voters().count() > quorum(self.voters().count())
    }

    /// Whether there are fewer voters than the target has.
    pub(crate) fn lacks_voters(&self) -> bool {
        self.wanted().is_some_and(|wanted| self.voters().count() < wanted)
    }

    /// Whether a further voter is to come before any member restarts. Without a spare voter a restart stops writes.
    pub(crate) fn grows_first(&self) -> bool {
        !self.has_spare_voter() && (self.lacks_voters() || self.staying().any(|m| !self.is_voter(m)))
    }

    /// Whether rollouts wait for the maintenance window.
    pub(crate) fn is_outside_window(&self) -> bool {
        match self.window {
            MaintenanceWindow::Open => false,
            MaintenanceWindow::Closed { opens, .. } => self.now < opens,
            MaintenanceWindow::Invalid(_) => true,
        }
    }

    /// The settings in the recorded target.
    pub fn target(&self) -> Option<&Blueprint> {
        self.cluster.recorded.target.as_ref().map(|target| &target.blueprint)
    }

    /// See [`crate::record::ClusterRecord::followed`].
    pub(crate) fn followed(&self) -> Option<&Blueprint> {
        self.cluster.recorded.followed()
    }

    /// The settings that a new Pod gets: those of the target, or during a pause the last good ones.
    pub fn revision(&self) -> Option<Cow<'_, Blueprint>> {
        self.cluster.recorded.revision()
    }

    /// The pause that holds for the present spec. Another revision or a requested restart ends it.
    pub fn rollback(&self) -> Option<(&Blueprint, &Rollback)> {
        self.cluster.recorded.pause().filter(|(_, r)| self.is_of_spec(r) && r.restart == self.cluster.restart)
    }

    /// Whether the spec still has the revision that this pause is for.
    pub(crate) fn is_of_spec(&self, pause: &Rollback) -> bool {
        pause.generation == self.cluster.generation
            || [false, true]
                .into_iter()
                .any(|with_metadata| pause.revision == self.cluster.revision(with_metadata))
    }

    /// The number of voters in the recorded target.
    pub fn wanted(&self) -> Option<usize> {
        self.cluster.recorded.target.as_ref().map(|t| t.replicas)
    }
}

/// What a member knows of the cluster that owns it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Owner {
    /// The cache has not synced yet, or the API server could not be reached.
    Unknown,
    /// The EtcdCluster is being deleted, or a live GET found it gone or under another UID. Its members are released without
    /// changing etcd's membership.
    Gone,
    /// The EtcdCluster exists.
    Present {
        /// Its recorded cluster ID.
        cluster_id: Option<ClusterId>,
        /// Why all changes are halted, if they are: the annotation `reconcile-paused`, or a problem that needs a user's
        /// decision.
        halt_reason: Option<Reason>,
    },
}

/// Whether a deleted member may be removed from etcd now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RemovalCheck {
    /// Not now. The member keeps its Pod.
    Hold(Reason),
    /// The member may ask the guard for its removal. The guard still judges whether that is safe.
    Go,
}

/// What comes before a member's removal from etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Shutdown {
    /// Its Pod is evicted after a grant.
    Evict,
    /// The PDB's status lags, or etcd is shutting down.
    Wait,
    /// Nothing, and its Pod keeps the voter label, so that no drain can evict it beside another voter.
    KeepLabel,
    /// Nothing.
    Skip,
}

/// What a member does while its cluster is being recovered or restored in place.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RecoveryRole {
    /// The member's Pod is deleted and not recreated. Its volume stays.
    Fenced,
    /// The member is fenced for good, and has yet to mark its PVC as left behind.
    MarksPvc,
    /// The member is the survivor, and runs with `--force-new-cluster`.
    ForcesNewCluster,
    /// The member is staged: a snapshot is restored into its volume, and etcd does not run.
    Fills,
    /// The member is staged and all others are stopped. etcd starts once the snapshot is restored.
    Starts,
    /// The member was staged for a restore that was cancelled. It is deleted with its volume.
    Discarded,
}

impl RecoveryRole {
    /// Whether a member with this role creates no Pod.
    pub fn is_fenced(self) -> bool {
        matches!(self, Self::Fenced | Self::MarksPvc | Self::Discarded)
    }
}

/// The result of creating a member's next Pod as a dry run.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct DryRun {
    /// When the API server answered.
    pub at: Time,
    /// Since when it has given this answer for the member's present spec.
    pub since: Time,
    /// None if it would admit the Pod.
    pub refusal: Option<String>,
}

impl DryRun {
    /// How long the result counts. Policies and ResourceQuotas change, and are not watched.
    pub(crate) const TTL: Duration = Duration::from_secs(10);

    /// The answer at this time.
    pub fn new(at: Time, refusal: Option<String>) -> Self {
        Self { at, since: at, refusal }
    }

    /// Whether the member may still be repeating the dry run.
    pub(crate) fn is_repeated(&self, now: Time) -> bool {
        now.since(self.at) < 3 * Self::TTL
    }
}

/// How a member carries out its restart permit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RestartMethod {
    /// The permit is cleared: the restart has not begun, and was for a spec that has changed since.
    Withdraw,
    /// The Pod is deleted without a grant, because no quorum depends on it.
    Unguarded,
    /// The cluster grows first, the member is receiving a raft snapshot, or its certificates are missing.
    Later,
    /// The PDB would refuse the eviction.
    AwaitPdb,
    /// The Pod is evicted after a grant, so that the PDB serializes the restart with node drains.
    Evict,
    /// The Pod is deleted after a grant, because the PDB allows no eviction at all.
    Delete,
}

/// Where the leadership goes.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum LeaderTransfer {
    /// To any voter that will run for longer.
    Away,
    /// To the voter at this peer URL.
    To(PeerUrl),
}

/// The input of a member decision.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct MemberSituation {
    /// The time.
    pub now: Time,
    /// Its owner.
    pub owner: Owner,
    /// The member's facts.
    pub facts: MemberFacts,
    /// The last member list.
    pub list: ObservedList,
    /// Whether the member may be removed, if it is being deleted (see [`crate::topics::membership::removal_check`]).
    pub departure: RemovalCheck,
    /// What comes before that removal.
    pub shutdown: Shutdown,
    /// The transfer of its leadership that is due.
    pub leader_transfer: Option<LeaderTransfer>,
    /// Where its Pod must go, if it replaces another member.
    pub successor: Option<Successor>,
    /// Whether a change of its node alone is recorded, for an evacuation.
    pub records_node: bool,
    /// Whether the guard has just granted the restart of its present Pod.
    pub granted: bool,
    /// Whether a restart must follow a dry run of the next Pod.
    pub needs_dry_run: bool,
    /// See [`crate::topics::resources::dry_run::failing_pods_to_go`].
    pub failing_pods_to_go: Vec<MemberName>,
    /// How its restart permit is carried out.
    pub restart: RestartMethod,
    /// Whether the Pod must be deleted now, because etcd has loaded certificates that no longer work.
    pub has_stale_certificates: bool,
    /// Whether a decision waits for the member's next probe or [`MemberFacts::peers`], which no event reports.
    pub awaited: bool,
    /// See [`ClusterView::from_snapshot`].
    pub from_snapshot: bool,
    /// Whether a voter has yet to be healthy with a new spec, which a learner may have too.
    pub spec_unproved: bool,
    /// The quota that the cluster derives for restored data on this member's volume.
    pub restore_quota: Option<u64>,
    /// What fits its next Pod to its volume.
    pub budget: PodBudget,
    /// Whether the members are to stop for a pause. `spec.dormant` on an EtcdMember counts only then. Set by hand on the
    /// members of a running cluster, it would be an outage.
    pub scales_to_zero: bool,
    /// The member's role in a recovery or a restore in place.
    pub recovery: Option<RecoveryRole>,
    /// Whether the guard has confirmed that etcd does not list this member, and that no call in flight could add it again.
    /// Only an answer to this run of the actor counts, and only one from after the deletion was requested.
    pub removed: bool,
    /// Whether the PodDisruptionBudget covers one more labelled voter (see [`crate::topics::resources::pdb::covers_label`]).
    pub pdb_covers_label: bool,
    /// Whether its next Pod gets the voter label at its creation.
    pub starts_labelled: bool,
    /// See [`crate::topics::resources::pdb::released`].
    pub is_released: bool,
}

impl MemberSituation {
    /// Whether its cluster has formed.
    pub fn is_formed(&self) -> bool {
        matches!(self.owner, Owner::Present { cluster_id: Some(_), .. })
    }
}
