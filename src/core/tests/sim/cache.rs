//! The operator's cache. Each kind lags behind the API server by a random amount.

use std::{collections::BTreeSet, sync::Arc};

use etcd_operator_core::{
    former::{AdoptionBlocker, FormerMember, Ownership},
    ids::Uid,
    observed::{ObservedCluster, ObservedMember},
    view::{MetadataDrift, ObjectState, Owned, PdbState, PodView, Presence, PvcView},
};

use super::{
    calls::ApiCall,
    kube::{
        CLIENT, ClusterObj, Kind, M, MemberObj, Objects, PdbObj, PodObj, PvcObj, Server, former_member,
        is_left_behind, name_of,
    },
};

/// The watch stores: one kind each, filled from the truth at different moments.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cache {
    pub(crate) cluster: Option<Option<Arc<ClusterObj>>>,
    pub(crate) objects: Option<Objects>,
    pub(crate) metadata_drift: bool,
    pub(crate) pdb: Option<Option<PdbObj>>,
    pub(crate) pdb_refuses: bool,
    pub(crate) members: Option<Kind<MemberObj>>,
    pub(crate) former: Vec<FormerMember>,
    pub(crate) pods: Option<Kind<PodObj>>,
    pub(crate) pvcs: Option<Kind<PvcObj>>,
    /// Whether this is a live read, which also finds the PVCs that no watch reports.
    pub(crate) has_unlabelled: bool,
}

impl Cache {
    /// The budget as the store shows it.
    pub(crate) fn pdb_state(&self) -> PdbState {
        match &self.pdb {
            None => PdbState::Unknown,
            Some(None) => PdbState::Absent,
            Some(Some(pdb)) => pdb.state,
        }
    }

    pub(crate) fn pod(&self, m: M) -> Presence<Arc<PodObj>> {
        find(self.pods.as_ref(), |o| o.m == m)
    }

    pub(crate) fn pvc(&self, m: M) -> Presence<Arc<PvcObj>> {
        find(self.pvcs.as_ref(), |o| o.m == m)
    }

    pub(crate) fn member(&self, m: M) -> Option<&Arc<MemberObj>> {
        self.members.as_ref()?.iter().find(|o| o.m == m)
    }
}

fn find<T>(kind: Option<&Kind<T>>, is: impl Fn(&T) -> bool) -> Presence<Arc<T>> {
    match kind {
        None => Presence::Unknown,
        Some(all) => all.iter().find(|o| is(o)).map_or(Presence::Absent, |o| Presence::Present(o.clone())),
    }
}

/// Fills a store; true if that brought anything new. Objects are shared, so the same ones are equal.
pub(super) fn catch_up<T>(store: &mut Option<Kind<T>>, truth: &Kind<T>) -> bool {
    let same = store
        .as_ref()
        .is_some_and(|old| old.len() == truth.len() && old.iter().zip(truth).all(|(a, b)| Arc::ptr_eq(a, b)));
    if !same {
        *store = Some(truth.clone());
    }
    !same
}

fn view<T, V>(object: Presence<Arc<T>>, of: impl Fn(&T) -> V) -> Presence<V> {
    match object {
        Presence::Unknown => Presence::Unknown,
        Presence::Absent => Presence::Absent,
        Presence::Present(o) => Presence::Present(of(&o)),
    }
}

/// Shows this object as it is, wherever the store stands with all others.
fn show<T>(store: &mut Option<Kind<T>>, truth: &Kind<T>, m: M, of: impl Fn(&T) -> M) {
    let Some(store) = store else { return };
    store.retain(|o| of(o) != m);
    if let Some(object) = truth.iter().find(|o| of(o) == m) {
        let at = store.partition_point(|o| of(o) < m);
        store.insert(at, object.clone());
    }
}

fn rewritten(object: Owned) -> MetadataDrift {
    MetadataDrift { object, entry: "label team=blue".into() }
}

impl Cache {
    /// What the API server answered to a write of ours: the object as it is now. An eviction is answered without it.
    pub(super) fn show(&mut self, call: &ApiCall, server: &Server) {
        match call {
            ApiCall::Status { .. } | ApiCall::PutCertificates { .. } => {
                self.cluster = Some(server.cluster.clone())
            }
            ApiCall::PutObject(_) => self.objects = Some(server.objects),
            ApiCall::PutPdb { .. } | ApiCall::DeletePdb { .. } => {
                (self.pdb, self.pdb_refuses) = (Some(server.pdb), server.pdb_refuses)
            }
            ApiCall::CreateMember { .. } => {
                show(&mut self.members, &server.members, server.names.saturating_sub(1), |o| o.m);
            }
            ApiCall::DeleteMember { m, .. }
            | ApiCall::Stage { m, .. }
            | ApiCall::RecordRestore { m, .. }
            | ApiCall::Adopt { m, .. }
            | ApiCall::Update { m, .. }
            | ApiCall::Admit { m, .. }
            | ApiCall::ClearPermit { m, .. }
            | ApiCall::Dormant { m, .. }
            | ApiCall::RecordJoin { m, .. }
            | ApiCall::Record { m, .. }
            | ApiCall::Release { m, .. } => show(&mut self.members, &server.members, *m, |o| o.m),
            ApiCall::CreatePvc { m }
            | ApiCall::ClaimPvc { m, .. }
            | ApiCall::LeavePvcBehind { m, .. }
            | ApiCall::GrowPvc { m, .. }
            | ApiCall::PatchPvc { m, .. }
            | ApiCall::DeletePvc { m, .. }
            | ApiCall::RepairMetadata { object: Owned::Pvc, m } => {
                show(&mut self.pvcs, &server.pvcs, *m, |o| o.m);
            }
            ApiCall::CreatePod { m, .. }
            | ApiCall::CreateRecoveryPod { m, .. }
            | ApiCall::DeletePod { m, .. }
            | ApiCall::RemoveVoterLabel { m, .. }
            | ApiCall::PatchPod { m, .. }
            | ApiCall::RepairMetadata { object: Owned::Pod, m } => {
                show(&mut self.pods, &server.pods, *m, |o| o.m)
            }
            ApiCall::RepairMetadata { .. } => self.metadata_drift = server.metadata_drift,
            ApiCall::EvictPod { .. } => {}
        }
    }

    /// What they show of the cluster; nothing before both of our own kinds were listed.
    pub(super) fn seen(&self) -> ObservedCluster {
        let objects = self.objects.unwrap_or([ObjectState::Unknown; _]);
        let metadata_drift = self.metadata_drift && objects[CLIENT] == ObjectState::UpToDate;
        let cluster = match (&self.cluster, &self.members) {
            (Some(Some(cluster)), Some(_)) => Presence::Present(cluster.observed()),
            (Some(None), Some(_)) => Presence::Absent,
            _ => Presence::Unknown,
        };
        ObservedCluster {
            cluster,
            objects: Owned::OF_CLUSTER.iter().copied().zip(objects).collect(),
            pdb: self.pdb_state(),
            pdb_refuses: self.pdb_refuses,
            metadata_drift: metadata_drift
                .then(|| rewritten(Owned::OF_CLUSTER[CLIENT]))
                .into_iter()
                .collect(),
            members: self
                .members
                .iter()
                .flatten()
                .filter(|o| o.owned)
                .map(|o| self.observed_member(o))
                .collect(),
            former: self
                .former
                .iter()
                .cloned()
                .chain(self.unowned().into_iter().map(|m| self.observed_former(m)))
                .collect(),
        }
    }

    fn shows(&self, pvc: &PvcObj) -> bool {
        pvc.view.ours && (self.has_unlabelled || !pvc.unlabelled)
    }

    fn unowned(&self) -> BTreeSet<M> {
        let members = self.members.iter().flatten().map(|o| o.m);
        let pvcs = self.pvcs.iter().flatten().filter(|v| self.shows(v)).map(|v| v.m);
        let all = members.chain(self.pods.iter().flatten().map(|p| p.m)).chain(pvcs);
        all.filter(|m| self.member(*m).is_none_or(|o| !o.owned)).collect()
    }

    fn observed_former(&self, m: M) -> FormerMember {
        let (member, pod, pvc) = (self.member(m), self.pod(m), self.pvc(m));
        let (pod, pvc) = (pod.present(), pvc.present().filter(|v| self.shows(v)));
        let ownership = |deleting: bool, owner: Option<&Uid>| {
            let free = owner.is_none_or(|uid| member.is_some_and(|o| o.view.uid == *uid && o.view.stays()));
            if free && !deleting { Ownership::Orphan } else { Ownership::Taken }
        };
        FormerMember {
            pod: pod.map_or(Ownership::Absent, |p| ownership(p.view.deleting, p.of.as_ref())),
            pvc: pvc.map_or(Ownership::Absent, |v| ownership(v.view.deleting, v.by_member.then_some(&v.of))),
            memory: pod.is_some_and(|p| p.memory.is_some()),
            voter_label: pod.is_some_and(|p| p.view.voter_label),
            cluster_id: pvc.and_then(|v| v.view.cluster_id),
            recovered: pvc.and_then(|v| v.view.recovered),
            obstacle: pvc.and_then(|v| {
                let unlabelled = v.unlabelled.then_some(AdoptionBlocker::NoLabels);
                v.view.left_behind.then_some(AdoptionBlocker::LeftBehind).or(unlabelled)
            }),
            ..former_member(
                name_of(m),
                member.map_or(Ownership::Absent, |o| ownership(!o.view.stays(), None)),
            )
        }
    }

    fn observed_member(&self, o: &MemberObj) -> ObservedMember {
        let (pod, pvc, member) = (self.pod(o.m), self.pvc(o.m), &o.view);
        let cluster = self.cluster.as_ref().and_then(Option::as_ref);
        let mark = cluster.is_some_and(|c| is_left_behind(&c.view, o.m));
        let outdated = |p: &PodObj| p.restored && p.made_from != member.blueprint;
        let pod_view = |p: &PodObj| PodView {
            outdated: outdated(p),
            matches_spec: !p.restored && member.pod_generation > 0 && p.has_settings(&member.blueprint),
            lacks_certificates: (&p.made_from.tls.client, &p.made_from.tls.peer)
                != (&member.blueprint.tls.client, &member.blueprint.tls.peer),
            lacks_peer_certificate: member.blueprint.tls.peer.is_some()
                && p.made_from.tls.peer != member.blueprint.tls.peer,
            made_from: if !p.restored {
                p.view.made_from
            } else if outdated(p) {
                0
            } else {
                member.generation
            },
            ours: p.of.as_ref().map_or(member.adopted, |uid| *uid == member.uid),
            ..p.view.clone()
        };
        let pvc_view = |v: &PvcObj| {
            let claimed = v.of == member.uid;
            let found = member.adopted && !v.by_member && !v.view.left_behind;
            PvcView { claimed, ours: v.view.ours && (claimed || found), ..v.view.clone() }
        };
        let bound = |v: &PvcObj| pvc_view(v).ours || member.recorded.pvc_uid.as_ref() == Some(&v.view.uid);
        let marked = pvc.present().filter(|v| bound(v) && v.view.left_behind != mark && !v.view.deleting);
        let marked =
            marked.map(|_| MetadataDrift { object: Owned::Pvc, entry: format!("left-behind={mark}") });
        let lacks_record = |v: &PvcObj| {
            !mark
                && v.of == member.uid
                && cluster.map(|c| &c.view.recorded).is_some_and(|r| {
                    r.last_recovered() != v.view.recovered
                        || (r.cluster_id.is_some()
                            && (v.view.cluster_id.is_none() || (v.by_member && !v.by_cluster)))
                })
        };
        let metadata_drift = [
            (
                Owned::Pod,
                pod.present().is_some_and(|p| {
                    (p.metadata_drift || p.of.is_none()) && pod_view(p).ours && !p.view.deleting
                }),
            ),
            (
                Owned::Pvc,
                pvc.present().is_some_and(|v| {
                    (v.metadata_drift || lacks_record(v)) && pvc_view(v).ours && !v.view.deleting
                }),
            ),
        ];
        let metadata_drift =
            metadata_drift.into_iter().filter(|(_, is)| *is).map(|(object, _)| rewritten(object));
        ObservedMember {
            member: member.clone(),
            resource_version: o.rv.to_string(),
            pod: view(pod, pod_view),
            pvc: view(pvc, pvc_view),
            metadata_drift: marked.into_iter().chain(metadata_drift).collect(),
        }
    }
}
