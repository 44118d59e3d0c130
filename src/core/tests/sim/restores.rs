//! Schedules in which a cluster begins with a snapshot, or a user restores one in place, changes the request or withdraws it,
//! among other faults.
//!
//! Properties:
//! - Clients get the data of the snapshot that was asked for, never an empty cluster.
//! - Acknowledged writes are given up only for a request that names their cluster.
//! - The old members stop only when the snapshot is restored and their data is saved, unless the request waives that.
//! - The restored etcd never runs beside the old one, and the old volumes stay until the restored data has its copies.
//! - A withdrawn restore leaves the old cluster whole, and a restore brings back a cluster that is lost.

use std::{collections::BTreeSet, ops::Range};

use etcd_operator_core::{
    ids::ClusterId,
    record::{InPlace, RestoreStage},
    spec::Blueprint,
    topics::recovery::fencing,
    view::{ClusterView, InPlaceRequest, PodFailure, Restore, SnapshotState},
};

use super::{
    calls::ApiCall,
    etcd::{NEIGHBOUR, Process},
    kube::{ClusterObj, M, PodObj, member_of, name_of},
    schedule::round,
    tls_transitions::url_for,
    world::World,
};

/// The seeds of these schedules.
pub(crate) const RESTORES: Range<u64> = 600_000_000_000..600_100_000_000;

/// The source in `bootstrap.restore`.
pub(crate) const FIRST_SOURCE: &str = "first.db";

/// A source that no attempt can restore.
const DAMAGED: &str = "damaged.db";

#[derive(Clone, Default)]
pub(crate) struct Restores {
    /// No node has room for a restore Pod while another member has a Pod.
    crowded: bool,
    /// Each cluster that a user has asked to replace, with the source.
    asked: BTreeSet<(ClusterId, String)>,
    /// Members whose volume a snapshot was restored into.
    filled: BTreeSet<M>,
    /// Replaced members, once the restored cluster has had as many voters as were wanted.
    spare: BTreeSet<M>,
    /// Whether the faults may have destroyed the cluster. If not, no restore may hide that the operator did.
    may_be_lost: bool,
}

impl Restores {
    pub(crate) fn new(crowded: bool) -> Self {
        Restores { crowded, ..Restores::default() }
    }
}

pub(crate) fn is_staged(cluster: &ClusterView, m: M) -> bool {
    cluster.recorded.in_place.as_ref().is_some_and(|r| r.staged() == Some(&name_of(m)))
}

pub(crate) fn is_replaced(cluster: &ClusterView, m: M) -> bool {
    cluster.recorded.in_place.as_ref().is_some_and(|r| r.replaced.contains(&name_of(m)))
}

fn stage_name(stage: RestoreStage) -> &'static str {
    match stage {
        RestoreStage::Preparing => "Preparing",
        RestoreStage::Saving => "Saving",
        RestoreStage::Fencing => "Fencing",
        RestoreStage::Starting => "Starting",
        RestoreStage::Growing => "Growing",
        RestoreStage::Restored => "Restored",
        RestoreStage::Withdrawing => "Withdrawing",
        RestoreStage::Cancelled => "Cancelled",
    }
}

impl ClusterObj {
    /// The view, with the parts of the request that the adapter derives from the status.
    pub(crate) fn observed(&self) -> ClusterView {
        let mut view = self.view.clone();
        if let Some(request) = &mut view.in_place {
            let last = view.recorded.in_place.as_deref();
            // Each restore has another revision, so each gets another name.
            request.names = vec![name_of(100 + last.map_or(0, |r| r.revision / 1_000) as M)];
            if last.is_some_and(|r| r.stage == RestoreStage::Saving && r.snapshot == self.saved) {
                request.snapshot = request.snapshot.take().map(|_| SnapshotState::Stored);
            }
        }
        view
    }

    /// The create of the staged member. None if it is not due.
    pub(crate) fn stage_member(&self) -> Option<ApiCall> {
        let (request, recorded) = (self.view.in_place.as_ref()?, &self.view.recorded);
        let due = |r: &&InPlace| r.stage == RestoreStage::Preparing && r.source == request.source;
        let m = member_of(recorded.in_place.as_deref().filter(due)?.member.as_str())?;
        let tls = recorded.target.as_ref()?.blueprint.tls.clone();
        let blueprint = Blueprint { tls, ..recorded.unless_paused(&self.view.blueprint).into_owned() };
        Some(ApiCall::Stage { m, blueprint, source: request.source.clone() })
    }
}

impl World {
    pub(crate) fn in_place(&self) -> Option<&InPlace> {
        self.server.cluster.as_ref()?.view.recorded.in_place.as_deref()
    }

    fn is_at(&self, stage: RestoreStage) -> bool {
        self.in_place().is_some_and(|r| r.stage == stage)
    }

    pub(crate) fn staged(&self) -> Option<M> {
        member_of(self.in_place()?.staged()?.as_str())
    }

    pub(crate) fn cluster_id(&self) -> Option<ClusterId> {
        self.server.cluster.as_ref()?.view.recorded.cluster_id
    }

    /// The request, if it names the present cluster and that is not paused.
    fn request(&self) -> Option<&InPlaceRequest> {
        let view = &self.server.cluster.as_ref()?.view;
        view.in_place.as_deref().filter(|request| request.replaces == self.cluster_id() && view.replicas > 0)
    }

    /// The part of users in a step. A restore needs more calm than other schedules have, or no fault would meet its later stages.
    pub(crate) fn restore(&mut self) {
        if self.restores.is_none() || self.fences.is_some() {
            return;
        }
        match self.chance.below(200) {
            0 => self.ask_restore(None),
            1 => self.withdraw(),
            2..8 if self.request().is_none() => self.ask_restore(None),
            8..24 if self.is_at(RestoreStage::Starting) && self.chance.percent(20) => self.withdraw(),
            24..28 => self.empty_restored_volume(),
            n if n < 100 => {}
            _ => {
                round(self);
                self.pass(2_000);
            }
        }
    }

    /// `replaces` is None for a user who may mistype the ID or name a damaged file.
    pub(crate) fn ask_restore(&mut self, replaces: Option<ClusterId>) {
        let mut errs = |percent| replaces.is_none() && self.chance.percent(percent);
        let (mistyped, damaged) = (errs(10), errs(15));
        let Some(id) = self.cluster_id().map(|id| if mistyped { ClusterId(1) } else { id }) else { return };
        let source = if damaged { DAMAGED.into() } else { format!("{}.db", self.server.new_version()) };
        let request = InPlaceRequest {
            id: format!("{source} at {:?}", self.now),
            made: None,
            is_saving: false,
            replaces: Some(id),
            source: source.clone(),
            names: vec![],
            snapshot: self.chance.percent(60).then_some(SnapshotState::Running(None)),
            stop_first: self.chance.percent(25),
            from_member: false,
        };
        self.log(|| format!("user: restoreInPlace {request:?}"));
        self.restores.iter_mut().for_each(|restores| restores.asked.extend([(id, source.clone())]));
        self.server.edit_cluster(|c| c.view.in_place = Some(Box::new(request)));
    }

    pub(crate) fn withdraw(&mut self) {
        self.log(|| "user: removes restoreInPlace".into());
        self.server.edit_cluster(|c| c.view.in_place = None);
    }

    /// The next Pod finds nothing of what the restore Pod wrote, as with a hostPath volume on another node.
    fn empty_restored_volume(&mut self) {
        let unused = |m: &M| {
            !self.ledger.first_volume.contains_key(m)
                && self.restores.as_ref().is_some_and(|restores| restores.filled.contains(m))
        };
        let Some(pvc) = self.server.pvcs.iter().find(|v| unused(&v.m)).cloned() else { return };
        self.coverage.hit("restore", "a volume is emptied");
        self.log(|| format!("fault: the volume of m{} is emptied", pvc.m));
        self.etcd.volumes[pvc.volume] = None;
    }

    /// The scheduler finds no node for this Pod. Returns whether that is news, or None if there is room.
    pub(crate) fn lacks_room(&mut self, pod: &PodObj) -> Option<bool> {
        let beside = self.staged() == Some(pod.m) && self.server.pods.len() > 1;
        self.restores.as_ref().filter(|restores| restores.crowded && beside && pod.source.is_some())?;
        let trouble = Some(PodFailure::Unschedulable("Insufficient memory".into()));
        let news = pod.view.trouble != trouble;
        if news {
            self.server.edit_pod(pod.m, |p| p.view.trouble = trouble);
        }
        Some(news)
    }

    /// The kubelet starts the agent in a restore Pod, or the agent ends. Returns whether anything changed.
    pub(crate) fn run_restore(&mut self, pod: &PodObj) -> bool {
        let m = pod.m;
        let mounted = self.server.pvcs.iter().find(|v| pod.mounted.as_ref() == Some(&v.view.uid));
        let (Some(volume), Some(source)) = (mounted.map(|v| v.volume), &pod.source) else { return false };
        // The kubelet's backoff.
        if pod.view.restarts > 0 && self.chance.percent(50) {
            return true;
        }
        if pod.view.restore == Some(Restore::Waiting) {
            self.server.edit_pod(m, |p| (p.view.restore, p.view.trouble) = (Some(Restore::Running), None));
        } else if source == DAMAGED || (!self.fair && self.chance.percent(20)) {
            self.log(|| format!("kubelet: m{m} fails to restore {source}"));
            self.server.edit_pod(m, |p| {
                p.view.trouble = Some(PodFailure::Restore("the snapshot cannot be read".into()));
                (p.view.restore, p.view.restarts) = (Some(Restore::Waiting), p.view.restarts + 1);
            });
        } else {
            self.log(|| format!("kubelet: m{m} has restored {source}"));
            // The agent leaves a member's data alone.
            if self.etcd.volumes[volume].is_none() {
                let data = self.etcd.found(m, url_for(m, &pod.made_from.tls), Some(source.clone()));
                self.etcd.volumes[volume] = Some(data);
            }
            self.restores.iter_mut().for_each(|restores| restores.filled.extend([m]));
            self.server
                .edit_pod(m, |p| (p.view.restore, p.view.ended) = (Some(Restore::Done(Some(1))), true));
        }
        true
    }

    /// The EtcdSnapshot before a restore is stored, which takes a quorum. Returns whether that happened now.
    pub(crate) fn save_before_restore(&mut self) -> bool {
        let Some(name) = self.in_place().and_then(|r| r.snapshot.clone()) else { return false };
        let saves = self.is_at(RestoreStage::Saving)
            && self.server.cluster.as_ref().is_some_and(|c| c.saved.as_ref() != Some(&name))
            && self.main_instance().is_some_and(|n| self.etcd.has_quorum(n))
            && (self.fair || self.chance.percent(30));
        if saves {
            self.log(|| format!("world: EtcdSnapshot {name} is stored"));
            self.server.edit_cluster(|c| c.saved = Some(name));
        }
        saves
    }

    /// The adapter's live reads before the staged member's etcd gets a Pod: it is due, and no other member has a Pod.
    pub(crate) fn may_start(&self, m: M) -> bool {
        let Some(cluster) = &self.server.cluster else { return false };
        let owned = self.server.members.iter().filter(|o| self.server.owns(o.m));
        let members: Vec<_> = owned.map(|o| o.view.clone()).collect();
        fencing::before_restored_start(&cluster.view.recorded, &name_of(m), &members)
            .is_some_and(|others| self.server.pods.iter().all(|p| !others.contains(&name_of(p.m))))
    }

    /// Whether the client refuses this process for its cluster ID. Other schedules leave that check to the judge.
    pub(crate) fn is_other_side_of_restore(&self, p: &Process, expected: Option<ClusterId>) -> bool {
        self.restores.is_some() && expected.is_some_and(|id| id != self.etcd.instances[p.instance].cluster_id)
    }

    /// A write has been applied. `before` is the EtcdCluster before it.
    pub(crate) fn check_restore(&mut self, call: &ApiCall, before: Option<&ClusterObj>) {
        let (Some(before), Some(_)) = (before, &self.restores) else { return };
        self.condemn_for_restore();
        if let ApiCall::PatchPod { m, voter_label: true, .. } = call
            && self.staged() == Some(*m)
        {
            self.violated(|| format!("clients are led to m{m} while its restore can be withdrawn"));
        }
        if self.cluster_id() != before.view.recorded.cluster_id {
            self.check_data(&before.view);
        }
        let was = before.view.recorded.in_place.as_ref().map(|r| r.stage);
        let Some(r) = self.in_place().filter(|r| Some(r.stage) != was).cloned() else { return };
        self.log(|| format!("apiserver: the restore into {} is {:?}", r.member, r.stage));
        self.coverage.hit("restore", stage_name(r.stage));
        if r.stage.stops_members() && !was.is_some_and(RestoreStage::stops_members) {
            self.check_outage(&r, before);
        }
    }

    /// Pods that a restore may delete from now on, even if it is withdrawn meanwhile.
    fn condemn_for_restore(&mut self) {
        let stops = self.in_place().is_some_and(|r| r.stage.stops_members());
        let goes = |m: M| if self.staged() == Some(m) { !self.may_start(m) } else { stops };
        let pods: Vec<_> =
            self.server.pods.iter().filter(|p| goes(p.m)).map(|p| p.view.uid.clone()).collect();
        self.ledger.condemned.extend(pods);
    }

    /// The old members are stopped from now on.
    fn check_outage(&mut self, r: &InPlace, cluster: &ClusterObj) {
        let Some(request) = self.request().cloned() else {
            return self.violated(|| "the members are stopped without a request".into());
        };
        let filled =
            self.staged().zip(self.restores.as_ref()).is_some_and(|(m, all)| all.filled.contains(&m));
        if !filled && !request.stop_first {
            self.violated(|| "the members are stopped before the snapshot is restored".into());
        } else if !filled {
            self.coverage.hit("restore", "stopped first");
        }
        if request.snapshot.is_some() && (r.snapshot.is_none() || r.snapshot != cluster.saved) {
            self.violated(|| "the members are stopped before their data is saved".into());
        }
    }

    /// Another cluster ID is recorded, so clients get other data from now on.
    fn check_data(&mut self, before: &ClusterView) {
        let source = self.main_instance().and_then(|n| self.etcd.instances[n].source.clone());
        let Some(old) = before.recorded.cluster_id else {
            self.coverage.hit("restore", "a new cluster");
            if source.as_deref() != Some(FIRST_SOURCE) {
                self.violated(|| format!("the cluster begins with {source:?} instead of its snapshot"));
            }
            return;
        };
        let asked = |(source, restores): (String, &Restores)| restores.asked.contains(&(old, source));
        if !source.clone().zip(self.restores.as_ref()).is_some_and(asked) {
            self.violated(|| {
                format!("the writes of cluster {old} are given up for {source:?}, without a request")
            });
        }
        self.etcd.instances.iter_mut().filter(|i| i.cluster_id == old).for_each(|i| i.superseded = true);
    }

    /// This process has started. No other cluster runs beside one that has had clients.
    pub(crate) fn check_alone(&mut self, p: &Process) {
        let of = |p: &Process| &self.etcd.instances[p.instance];
        let rivals = |q: &&Process| {
            q.m != NEIGHBOUR
                && of(q).cluster_id != of(p).cluster_id
                && (of(q).acknowledged || of(p).acknowledged)
        };
        if let Some(other) = self.restores.as_ref().and(self.etcd.processes.iter().find(rivals)).map(|q| q.m)
        {
            self.violated(|| format!("m{} and m{other} run as two clusters", p.m));
        }
    }

    pub(crate) fn note_restored_copies(&mut self) {
        let (Some(r), Some(cluster)) = (self.in_place(), &self.server.cluster) else { return };
        let voters = self.main_instance().map_or(0, |n| self.etcd.instances[n].voters().count());
        if cluster.view.recorded.target.as_ref().is_some_and(|target| voters >= target.replicas.max(1)) {
            let replaced: Vec<M> = r.replaced.iter().filter_map(|name| member_of(name.as_str())).collect();
            self.restores.iter_mut().for_each(|restores| restores.spare.extend(&replaced));
        }
    }

    /// Whether this member has the data from before a restore whose result has too few copies yet.
    pub(crate) fn is_needed_by_restore(&self, m: M) -> bool {
        self.server.cluster.as_ref().is_some_and(|c| is_replaced(&c.view, m))
            && self.restores.as_ref().is_some_and(|restores| !restores.spare.contains(&m))
    }

    pub(crate) fn restore_is_open(&self) -> bool {
        let paused = self.server.cluster.as_ref().is_some_and(|c| c.view.replicas == 0);
        let open = |r: &InPlace| match r.stage {
            RestoreStage::Restored | RestoreStage::Cancelled => false,
            RestoreStage::Growing => !paused,
            _ => true,
        };
        self.request().is_some() || self.in_place().is_some_and(open)
    }

    /// Faults have stopped. Returns whether the cluster must converge: with a snapshot at hand, even a lost one must.
    pub(crate) fn restore_if_lost(&mut self, intact: bool) -> bool {
        // The faults may have hit the only volume of a cluster whose ID is about to be recorded.
        let alone = self.cluster_id().is_none() || self.is_at(RestoreStage::Starting);
        let Some(restores) = &mut self.restores else { return intact };
        restores.may_be_lost = !intact || alone;
        !self.ledger.by_hand
    }

    /// What the status asks a person to do about a restore. None if no restore is open or needed.
    pub(crate) fn person_restores(&mut self) -> Option<bool> {
        let (crowded, may_be_lost) = self.restores.as_ref().map(|r| (r.crowded, r.may_be_lost))?;
        let Some(request) = self.request().cloned() else {
            if self.in_place().is_some_and(|r| r.stage.stops_members()) {
                return Some(false);
            }
            let id = self
                .cluster_id()
                .filter(|_| may_be_lost && !self.recoverable() && self.salvageable().is_none())?;
            self.coverage.hit("restore", "the way out");
            self.set_replicas(self.server.cluster.as_ref().map_or(1, |c| c.view.replicas.max(1)));
            self.ask_restore(Some(id));
            return Some(true);
        };
        let trouble = self.staged().and_then(|m| self.server.pod(m)?.view.trouble.as_ref());
        let crashes = matches!(trouble, Some(PodFailure::CrashLooping(_)))
            && self.in_place().is_some_and(|r| r.source == request.source);
        let has_quorum = self.main_instance().is_some_and(|n| self.etcd.has_quorum(n));
        let waived = InPlaceRequest {
            stop_first: request.stop_first || crowded,
            snapshot: request.snapshot.clone().filter(|_| has_quorum || !self.is_at(RestoreStage::Saving)),
            ..request.clone()
        };
        let recorded = self.server.cluster.as_ref().and_then(|c| c.view.recorded.restore_request.as_ref());
        if request.source == DAMAGED || crashes || recorded.is_some_and(|r| r.expired.is_some()) {
            if self.chance.percent(50) { self.withdraw() } else { self.ask_restore(request.replaces) }
        } else if waived != request {
            self.log(|| format!("person: restoreInPlace {waived:?}"));
            self.server.edit_cluster(|c| c.view.in_place = Some(Box::new(waived)));
        } else {
            return Some(false);
        }
        Some(true)
    }
}
