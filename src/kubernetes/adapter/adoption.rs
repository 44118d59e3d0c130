//! Finds the objects that former members have left behind, and adopts them.

use std::{collections::BTreeMap, sync::Arc};

use etcd_operator_api::{EtcdCluster, EtcdMember, StorageMedium, labels, names};
use etcd_operator_core::{
    api::{ActionResult, Outcome},
    ids::MemberName,
    reason::Reason,
};
use etcd_operator_failpoints::Failpoint;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt as _;
use serde_json::json;

use super::{Kubernetes, build_failure, subscribe::is_unformed, uncached::ExpectedOwner};
use crate::{
    access::writer::Created,
    cache::{CacheEntry, Stored},
    client::{error::ApiFailure, owner_refs::controller_uid},
    convert::adoption::{self, Leftovers},
    ports::{ClusterKey, KubeWrites as _},
    resources::{metadata::changed, owners},
};

/// Objects of one kind, with their names.
type ByName = Vec<(String, CacheEntry)>;

fn entry<K: Stored>(object: K) -> (String, CacheEntry) {
    (object.name_any(), CacheEntry::decoded(Arc::new(object)))
}

/// The EtcdMembers, Pods and PVCs that carry a cluster's name, whatever their owner.
pub(super) struct LabelledObjects {
    members: Vec<Arc<EtcdMember>>,
    pods: ByName,
    pub(super) pvcs: ByName,
}

impl LabelledObjects {
    /// Whether there is nothing that a member could have left behind.
    pub(super) fn is_empty(&self) -> bool {
        let no_pvc = self.pvcs.iter().all(|(name, _)| names::member_of_pvc(name).is_none());
        self.members.is_empty() && self.pods.is_empty() && no_pvc
    }

    /// Those that belong to none of these members. Decodes no object. Empty in the steady state.
    pub(super) fn without(self, own: &[Arc<EtcdMember>]) -> Vec<Leftovers> {
        let mut all = BTreeMap::<String, Leftovers>::new();
        let mut note = |name: &str, put: &mut dyn FnMut(&mut Leftovers)| {
            if own.iter().all(|member| member.metadata.name.as_deref() != Some(name)) {
                let new = || Leftovers { name: name.to_owned(), member: None, pod: None, pvc: None };
                put(all.entry(name.to_owned()).or_insert_with(new));
            }
        };
        for member in &self.members {
            note(&member.name_any(), &mut |left| left.member = Some(member.clone()));
        }
        for (name, pod) in &self.pods {
            note(name, &mut |left| left.pod = Some(pod.clone()));
        }
        for (name, pvc) in self.pvcs.iter().filter_map(|(name, pvc)| Some((names::member_of_pvc(name)?, pvc)))
        {
            note(name, &mut |left| left.pvc = Some(pvc.clone()));
        }
        all.into_values().collect()
    }
}

impl Kubernetes {
    /// From the cache. Read these before the cluster's own members, or a member that gets its owner in between is in
    /// neither.
    pub(super) fn labelled(&self, key: &ClusterKey) -> LabelledObjects {
        let (stores, namespace) = (&self.0.stores, &key.namespace);
        let mut pvcs =
            self.polled::<PersistentVolumeClaim>(namespace, &names::pvc(&format!("{}-", key.name)));
        pvcs.retain(|(_, pvc)| {
            pvc.open::<PersistentVolumeClaim>()
                .is_some_and(|pvc| adoption::may_hold_data(&pvc.metadata, &key.name))
        });
        pvcs.extend(stores.entries_of_cluster::<PersistentVolumeClaim>(namespace, &key.name));
        LabelledObjects {
            members: stores.of_cluster(namespace, &key.name),
            pods: stores.entries_of_cluster::<Pod>(namespace, &key.name),
            pvcs,
        }
    }

    /// Lists everything that may hold data from the API server, and takes the remainder from the cache.
    pub(super) async fn live_labelled(
        &self,
        key: &ClusterKey,
        cluster: &EtcdCluster,
    ) -> Result<LabelledObjects, ApiFailure> {
        let mut pvcs = self.listed::<PersistentVolumeClaim>(key).await?;
        if is_unformed(cluster) && self.0.stores.members_of(&key.namespace, &key.uid).is_empty() {
            self.find_unlabelled(key, &mut pvcs).await?;
        }
        let memory = cluster.spec.storage.medium == StorageMedium::Memory;
        let pods = if memory { Some(self.listed::<Pod>(key).await?) } else { None };
        let stored = self.labelled(key);
        Ok(LabelledObjects { pvcs, pods: pods.unwrap_or(stored.pods), members: stored.members })
    }

    /// Adds the PVCs that may hold the cluster's data and lack its label. No watch reports a PVC without the operator's labels, so
    /// each is polled until the cluster has formed.
    async fn find_unlabelled(&self, key: &ClusterKey, pvcs: &mut ByName) -> Result<(), ApiFailure> {
        let counts = |meta: &ObjectMeta| adoption::may_hold_data(meta, &key.name);
        let found = self.0.reader.list_unlabelled::<PersistentVolumeClaim>(&key.namespace, counts).await?;
        pvcs.extend(found.into_iter().map(entry));
        for pvc in pvcs.iter().filter_map(|(_, pvc)| pvc.open::<PersistentVolumeClaim>()) {
            if counts(&pvc.metadata) && !owners::is_labelled(&pvc.metadata, &key.name) {
                self.track(ExpectedOwner::NewCluster(key.name.clone()), Arc::unwrap_or_clone(pvc));
            }
        }
        Ok(())
    }

    async fn listed<K: Stored>(&self, key: &ClusterKey) -> Result<ByName, ApiFailure> {
        let all = self.0.reader.list::<K>(&key.namespace, &key.name).await?;
        Ok(all.into_iter().map(entry).collect())
    }

    /// Makes the cluster the owner of an EtcdMember, or creates the EtcdMember.
    pub(super) async fn adopt(
        &self,
        key: &ClusterKey,
        name: &MemberName,
        like: Option<&MemberName>,
        dormant: bool,
    ) -> ActionResult {
        let (stores, namespace) = (&self.0.stores, &key.namespace);
        let Some(cluster) = self.stored_cluster(key) else { return Ok(Outcome::Outdated) };
        let left = Leftovers {
            name: name.to_string(),
            member: stores.get::<EtcdMember>(namespace, name.as_str()),
            pod: stores.entry::<Pod>(namespace, name.as_str()),
            pvc: stores.entry::<PersistentVolumeClaim>(namespace, &names::pvc(name.as_str())),
        };
        let sibling = like.and_then(|like| stores.get::<EtcdMember>(namespace, like.as_str()));
        match &left.member {
            Some(member) if controller_uid(&member.metadata).is_some() => return Ok(Outcome::Outdated),
            Some(member) => {
                let wanted = adoption::owned(&left, member, &cluster);
                let Some(change) = changed(&member.metadata, &wanted) else { return Ok(Outcome::Outdated) };
                let mut change = json!({ "metadata": change });
                if dormant {
                    json_patch::merge(&mut change, &json!({"spec": {"dormant": true}}));
                }
                self.patch_member(member, change).await?;
            }
            None if sibling.is_none() && (like.is_some() || (left.pod.is_none() && left.pvc.is_none())) => {
                return Ok(Outcome::Outdated);
            }
            None => {
                let mut member = adoption::member(&left, sibling.as_deref(), &cluster, &self.0.settings)
                    .map_err(build_failure)?;
                member.spec.dormant |= dormant;
                if self.0.writer.create(Failpoint::CreateMember, &member).await? == Created::Exists {
                    return Ok(Outcome::Outdated);
                }
            }
        }
        let message = match like {
            Some(_) => format!(
                "etcd lists member {name}, whose volume was not found. The operator replaces the member"
            ),
            None => format!("adopted member {name}"),
        };
        self.publish_event(key, Reason::MemberAdopted, Some(name), message);
        Ok(Outcome::Done)
    }

    /// Takes the Pod of a former member out of the client Service.
    pub(super) async fn remove_voter_label(&self, key: &ClusterKey, name: &MemberName) -> ActionResult {
        let Some(pod) = self.0.stores.get::<Pod>(&key.namespace, name.as_str()) else {
            return Ok(Outcome::Outdated);
        };
        let change = json!({ "metadata": { "labels": { labels::ROLE: null } } });
        self.patch(Failpoint::PatchPod, &*pod, change).await?;
        let message = format!(
            "Pod {name} is not a member of this cluster. The operator took the Pod out of the client Service"
        );
        self.publish_event(key, Reason::FormerCluster, Some(name), message);
        Ok(Outcome::Done)
    }
}
