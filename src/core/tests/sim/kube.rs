//! The simulated API server: objects with UIDs and resource versions, preconditions, finalizers, the garbage collector and
//! the kubelet. It holds the true state of all Kubernetes objects.

use std::{sync::Arc, time::Duration};

use etcd_operator_core::{
    certificates::MemberTls,
    former::{FormerMember, Ownership},
    ids::{ClusterId, MemberName, PeerUrl, Uid},
    spec::Blueprint,
    time::Time,
    topics::recovery::fencing,
    view::{ClusterView, DEFAULT_MIN_READY, MemberView, ObjectState, Owned, PdbState, PodView, PvcView},
};

use super::defrags::QUOTA;

/// A member's number: the n-th EtcdMember that was ever created.
pub(crate) type M = usize;

#[derive(Clone, Debug)]
pub(crate) struct ClusterObj {
    pub(crate) rv: u64,
    pub(crate) view: ClusterView,
    /// A digest of the conditions as last written: a changed text costs a write.
    pub(crate) conditions: u64,
    /// The name of the last EtcdSnapshot that was stored before a restore.
    pub(crate) saved: Option<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct MemberObj {
    pub(crate) m: M,
    pub(crate) rv: u64,
    pub(crate) view: MemberView,
    /// The present EtcdCluster is its owner.
    pub(crate) owned: bool,
    /// `spec.restore`.
    pub(crate) source: Option<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct PodObj {
    pub(crate) m: M,
    pub(crate) rv: u64,
    pub(crate) view: PodView,
    /// The EtcdMember that is its controller.
    pub(crate) of: Option<Uid>,
    /// Whether an EtcdMember that is gone has made it.
    pub(crate) restored: bool,
    /// The PVC that it mounts, once it is scheduled.
    pub(crate) mounted: Option<Uid>,
    /// Its node is lost: nothing happens to it until the node comes back.
    pub(crate) node_lost: bool,
    /// Where its data is if that is in memory.
    pub(crate) memory: Option<usize>,
    /// The spec that its member had when it was made.
    pub(crate) made_from: Blueprint,
    /// A label that nothing relies on is not as the spec says.
    pub(crate) metadata_drift: bool,
    /// How often in a row it was started in vain while this operator was there and had it as a member's Pod.
    pub(crate) ends: u32,
    /// When its process was last killed for its memory, and how often that has happened.
    pub(crate) killed: Option<(Time, u32)>,
    /// The snapshot that it restores.
    pub(crate) source: Option<String>,
}

impl PodObj {
    pub(crate) fn has_settings(&self, of: &Blueprint) -> bool {
        let has = &self.made_from;
        !has.settings_differ(of) && (has.version, &has.tls) == (of.version, &of.tls)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct PvcObj {
    pub(crate) m: M,
    pub(crate) view: PvcView,
    pub(crate) volume: usize,
    /// The EtcdMember that has written its record.
    pub(crate) of: Uid,
    /// That member is its owner.
    pub(crate) by_member: bool,
    /// The EtcdCluster is its owner.
    pub(crate) by_cluster: bool,
    /// The member's TLS settings, as its record has them.
    pub(crate) tls: Option<MemberTls>,
    /// The version and the last good Pod settings, as its record had them when the EtcdCluster was lost.
    pub(crate) revision: Option<Blueprint>,
    /// A user has created it again, without the operator's labels.
    pub(crate) unlabelled: bool,
    /// No node has its volume any more, until the node comes back.
    pub(crate) node_gone: bool,
    /// See [`PodObj::metadata_drift`].
    pub(crate) metadata_drift: bool,
    /// Every process that starts on it ends, and nobody can tell why.
    pub(crate) cursed: bool,
}

impl PvcObj {
    pub(crate) fn new(m: M, view: PvcView, volume: usize, of: Uid) -> Arc<Self> {
        let (by_member, by_cluster) = (view.ours, false);
        Arc::new(PvcObj {
            m,
            view,
            volume,
            of,
            by_member,
            by_cluster,
            tls: None,
            revision: None,
            unlabelled: false,
            node_gone: false,
            metadata_drift: false,
            cursed: false,
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PdbObj {
    pub(crate) rv: u64,
    pub(crate) state: PdbState,
    /// It came, or was edited by hand, when what it guards had gone on without it: until it is put right it
    /// is as little use as none.
    pub(crate) behind: bool,
}

/// One kind's objects. Shared, so that a store is filled by a cheap copy.
pub(crate) type Kind<T> = Vec<Arc<T>>;

/// How each of [`Owned::OF_CLUSTER`] stands.
pub(crate) type Objects = [ObjectState; Owned::OF_CLUSTER.len()];

/// The place of the client Service among them.
pub(crate) const CLIENT: usize = 1;

#[derive(Clone, Debug)]
pub(crate) struct Server {
    pub(crate) cluster: Option<Arc<ClusterObj>>,
    pub(crate) objects: Objects,
    /// See [`PodObj::metadata_drift`]; of the client Service.
    pub(crate) metadata_drift: bool,
    pub(crate) pdb: Option<PdbObj>,
    /// The PDB's status. It lags until [`Server::count_ready_pods`].
    pub(crate) pdb_refuses: bool,
    pub(crate) members: Kind<MemberObj>,
    /// Members of a former EtcdCluster of the same name. They serve its data until they are gone.
    pub(crate) former: Vec<FormerMember>,
    pub(crate) pods: Kind<PodObj>,
    pub(crate) pvcs: Kind<PvcObj>,
    pub(crate) counter: u64,
    pub(crate) names: usize,
    pub(crate) writes: u64,
    /// Members keep their data in memory.
    pub(crate) memory: bool,
    /// False for `whenDeleted: Delete`.
    pub(crate) retains: bool,
}

/// A PVC of the right size.
pub(crate) fn pvc_view(uid: Uid, ours: bool) -> PvcView {
    let size = Some(1);
    PvcView {
        uid,
        ours,
        claimed: ours,
        cluster_id: None,
        recovered: None,
        left_behind: false,
        deleting: false,
        labels_correct: ours,
        requested: size,
        capacity: size,
        class: None,
        resize_pending: None,
    }
}

/// A spec that the API server takes and that etcd does not start with, such as an image for other processors.
pub(crate) const CRASHES: &str = "x";

/// The parts of a spec with this template.
pub(crate) fn blueprint_of(template: &str) -> Blueprint {
    let version = Some(etcd_operator_core::version::EtcdVersion::new(3, 6, 16));
    Blueprint {
        version,
        size: Some(1),
        class: None,
        wal: Some(0),
        max_request: 1,
        snapshot_count: Some(10_000),
        pod: template.into(),
        metadata: String::new(),
        tls: MemberTls::default(),
        quota: QUOTA,
    }
}

/// Whether the PVC of this member is to be marked.
pub(crate) fn is_left_behind(cluster: &ClusterView, m: M) -> bool {
    fencing::is_left_behind(&cluster.recorded, &name_of(m))
}

/// An EtcdMember of a former cluster of which nothing else is known.
pub(crate) fn former_member(name: MemberName, member: Ownership) -> FormerMember {
    FormerMember {
        name,
        member,
        pod: Ownership::Absent,
        pvc: Ownership::Absent,
        memory: false,
        voter_label: false,
        cluster_id: None,
        version: None,
        recovered: None,
        same_token: false,
        obstacle: None,
    }
}

pub(crate) fn url_of(m: M) -> PeerUrl {
    PeerUrl(format!("http://m{m}.c.ns.svc:2380"))
}

/// The ID of the cluster that this member forms alone.
pub(crate) fn founded_by(m: M) -> ClusterId {
    ClusterId(7_000 + m as u64)
}

pub(crate) fn name_of(m: M) -> MemberName {
    MemberName(format!("m{m}"))
}

pub(crate) fn member_of(name: &str) -> Option<M> {
    name.strip_prefix('m')?.parse().ok()
}

impl Server {
    pub(crate) fn new(replicas: usize, memory: bool) -> Self {
        let view = ClusterView {
            name: "c".into(),
            uid: "cluster".into(),
            generation: 1,
            replicas,
            pending_timeout: Duration::from_secs(300),
            min_ready: DEFAULT_MIN_READY,
            auto_leader_transfer: true,
            is_rolling_update: true,
            progress_deadline_seconds: 600,
            blueprint: blueprint_of("t"),
            has_quota: true,
            ..ClusterView::default()
        };
        Server {
            cluster: Some(Arc::new(ClusterObj { rv: 1, view, conditions: 0, saved: None })),
            objects: [ObjectState::Absent; _],
            metadata_drift: false,
            pdb: None,
            pdb_refuses: false,
            members: vec![],
            former: vec![],
            pods: vec![],
            pvcs: vec![],
            counter: 1,
            names: 0,
            writes: 0,
            memory,
            retains: false,
        }
    }

    /// What members are made from now.
    pub(crate) fn target(&self) -> Option<Blueprint> {
        Some(self.cluster.as_ref()?.view.recorded.target.as_ref()?.blueprint.clone())
    }

    pub(crate) fn new_version(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    pub(crate) fn new_uid(&mut self, of: &str) -> Uid {
        Uid(format!("{of}{}", self.new_version()))
    }

    pub(crate) fn member(&self, m: M) -> Option<&Arc<MemberObj>> {
        self.members.iter().find(|o| o.m == m)
    }

    pub(crate) fn pod(&self, m: M) -> Option<&Arc<PodObj>> {
        self.pods.iter().find(|o| o.m == m)
    }

    pub(crate) fn pvc(&self, m: M) -> Option<&Arc<PvcObj>> {
        self.pvcs.iter().find(|o| o.m == m)
    }

    /// Whether the present EtcdCluster has this member.
    pub(crate) fn owns(&self, m: M) -> bool {
        self.member(m).is_some_and(|o| o.owned)
    }

    /// Whether the garbage collector is not about to delete it, and it is no seed's.
    pub(crate) fn is_adoptable(&self, pvc: &PvcObj) -> bool {
        let member = self.member(pvc.m);
        let dangling = pvc.by_member && member.is_none_or(|o| o.view.uid != pvc.of);
        !dangling && member.is_none_or(|o| !o.owned || o.view.adopted)
    }

    pub(crate) fn insert_member(&mut self, member: MemberObj) {
        let at = self.members.partition_point(|o| o.m < member.m);
        self.members.insert(at, Arc::new(member));
    }

    /// Changes the EtcdCluster, as its user or by a status write.
    pub(crate) fn edit_cluster(&mut self, change: impl FnOnce(&mut ClusterObj)) {
        let rv = self.new_version();
        if let Some(cluster) = &mut self.cluster {
            let cluster = Arc::make_mut(cluster);
            let spec = |view: &ClusterView| {
                let tls = (view.tls.client.is_some(), view.tls.peer.is_some());
                (view.blueprint.clone(), view.has_quota, view.replicas, view.is_rolling_update, tls)
            };
            let before = spec(&cluster.view);
            change(cluster);
            cluster.view.generation += u64::from(spec(&cluster.view) != before);
            cluster.rv = rv;
        }
    }

    pub(crate) fn edit_member(&mut self, m: M, change: impl FnOnce(&mut MemberObj)) {
        let rv = self.new_version();
        if let Some(object) = self.members.iter_mut().find(|o| o.m == m) {
            let object = Arc::make_mut(object);
            change(object);
            object.rv = rv;
        }
        self.members.retain(|o| o.view.deleting.is_none() || o.view.finalizer);
    }

    pub(crate) fn edit_pod(&mut self, m: M, change: impl FnOnce(&mut PodObj)) {
        let rv = self.new_version();
        if let Some(object) = self.pods.iter_mut().find(|o| o.m == m) {
            let object = Arc::make_mut(object);
            change(object);
            object.rv = rv;
        }
    }

    pub(crate) fn edit_pvc(&mut self, m: M, change: impl FnOnce(&mut PvcObj)) {
        if let Some(object) = self.pvcs.iter_mut().find(|o| o.m == m) {
            change(Arc::make_mut(object));
        }
    }

    /// A DELETE on an EtcdMember, by whomever.
    pub(crate) fn delete_member(&mut self, m: M, now: Time) {
        self.edit_member(m, |o| {
            o.view.deleting.get_or_insert(now);
        });
    }

    /// Somebody else rewrites labels and annotations wherever they are as the spec says.
    pub(crate) fn rewrite(&mut self) {
        self.metadata_drift = true;
        let tidy: Vec<M> = self.pods.iter().filter(|o| !o.metadata_drift).map(|o| o.m).collect();
        for m in tidy {
            self.edit_pod(m, |o| o.metadata_drift = true);
        }
        let tidy: Vec<M> = self.pvcs.iter().filter(|o| !o.metadata_drift).map(|o| o.m).collect();
        for m in tidy {
            self.edit_pvc(m, |o| o.metadata_drift = true);
        }
    }

    /// The disruption controller writes the PDB's status.
    pub(crate) fn count_ready_pods(&mut self) {
        let ready =
            self.pods.iter().filter(|p| p.view.ready && p.view.voter_label && !p.view.deleting).count();
        let state = self.pdb.map(|b| b.state);
        self.pdb_refuses =
            matches!(state, Some(PdbState::Present { min_available, .. }) if ready <= min_available);
    }

    /// The garbage collector: what belongs to an owner that is gone goes too; a volume stays as long
    /// as a Pod that was scheduled uses it. Returns whether anything changed.
    pub(crate) fn collect_garbage(&mut self, now: Time) -> bool {
        let before = (self.members.len(), self.pods.len(), self.pvcs.len(), self.counter);
        self.former.retain(|m| m.member != Ownership::Taken);
        if self.cluster.as_ref().is_some_and(|c| c.view.deleting) {
            self.cluster = None;
            self.pdb = None;
        }
        if self.cluster.is_none() {
            let all: Vec<M> =
                self.members.iter().filter(|o| o.owned && o.view.deleting.is_none()).map(|o| o.m).collect();
            for m in all {
                self.delete_member(m, now);
            }
        }
        // The operator lets go of one that is being deleted and has no cluster, and leaves its PVC.
        let released: Vec<M> =
            self.members.iter().filter(|o| !o.owned && !o.view.stays()).map(|o| o.m).collect();
        released.into_iter().for_each(|m| self.edit_pvc(m, |v| v.by_member = false));
        self.members.retain(|o| o.owned || o.view.stays());
        let gone = |s: &Self, m: M, uid: &Uid| s.member(m).is_none_or(|o| o.view.uid != *uid);
        let dangling =
            |o: &&Arc<PodObj>| o.of.as_ref().is_some_and(|uid| gone(self, o.m, uid)) && !o.view.deleting;
        let pods: Vec<M> = self.pods.iter().filter(dangling).map(|o| o.m).collect();
        for m in pods {
            self.edit_pod(m, |o| o.view.deleting = true);
        }
        let cluster = self.cluster.is_some();
        let dangling = |v: &&Arc<PvcObj>| {
            let member = v.by_member && gone(self, v.m, &v.of);
            !v.view.deleting && (member || (!v.by_member && v.by_cluster && !cluster))
        };
        let pvcs: Vec<M> = self.pvcs.iter().filter(dangling).map(|o| o.m).collect();
        for m in pvcs {
            // One owner that is left keeps it.
            self.edit_pvc(m, |o| (o.by_member, o.view.deleting) = (false, !(o.by_cluster && cluster)));
        }
        let pods = &self.pods;
        self.pvcs.retain(|v| {
            !v.view.deleting || pods.iter().any(|p| p.mounted.as_ref() == Some(&v.view.uid) && !p.view.ended)
        });
        before != (self.members.len(), self.pods.len(), self.pvcs.len(), self.counter)
    }
}
