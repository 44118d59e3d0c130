//! Creates the staged member that a restore in place fills with a snapshot, and checks when it may start.

use etcd_operator_api::{
    EtcdCluster, EtcdMember,
    conditions::{self, AVAILABLE},
};
use etcd_operator_core::{
    api::{ActionResult, Outcome},
    topics::recovery::fencing,
};
use etcd_operator_failpoints::Failpoint;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, ResourceQuota};

use super::{Kubernetes, build_failure};
use crate::{
    access::writer::Created,
    client::error::ApiFailure,
    convert::{observed, resource_quota, restore_in_place},
    ports::{ClusterKey, MemberKey},
};

impl Kubernetes {
    pub(super) async fn stage_member(&self, key: &ClusterKey) -> ActionResult {
        let member = self.stored_cluster(key).and_then(|cluster| restore_in_place::member(&cluster));
        let Some(member) = member.transpose().map_err(build_failure)? else { return Ok(Outcome::Outdated) };
        Ok(match self.0.writer.create(Failpoint::CreateMember, &member).await? {
            Created::New(_) => Outcome::Done,
            Created::Exists => Outcome::Outdated,
        })
    }

    /// Refuses the PVC of a staged member while a ResourceQuota lacks room for those of all new members. The old volumes stay
    /// until all new members serve, so the restore would never end. A cluster that does not serve gains from one member too.
    pub(super) async fn check_room_for_restore(
        &self,
        key: &MemberKey,
        cluster: &EtcdCluster,
        pvc: &PersistentVolumeClaim,
    ) -> Result<(), ApiFailure> {
        let serves = cluster.status.as_ref().is_some_and(|it| conditions::is_true(&it.conditions, AVAILABLE));
        if !serves || restore_in_place::staged(cluster).as_ref() != Some(&key.name) {
            return Ok(());
        }
        let quotas = match self.0.reader.list_all::<ResourceQuota>(&key.cluster.namespace).await {
            Err(ApiFailure::Forbidden(_)) => return Ok(()),
            quotas => quotas?,
        };
        // Admission adds the default class, which the old volumes probably have.
        let class_of = |pvc: &PersistentVolumeClaim| pvc.spec.as_ref()?.storage_class_name.clone();
        let old =
            self.0.stores.of_cluster::<PersistentVolumeClaim>(&key.cluster.namespace, &key.cluster.name);
        let class = class_of(pvc).or_else(|| old.iter().find_map(|old| class_of(old)));
        let exceeded = resource_quota::exceeded_by_volumes(&quotas, pvc, class, cluster.spec.replicas);
        // The quota counts a PVC that the cache does not show yet.
        match exceeded {
            Some(why) if self.live_pvc(key).await?.is_none() => Err(ApiFailure::Forbidden(why)),
            _ => Ok(()),
        }
    }

    /// Whether a Pod of this member could run the restored etcd beside the old one. For a staged member this uses only live
    /// reads, which must show that it is due to start and that no other member has a Pod.
    pub(super) async fn risks_split_brain(
        &self,
        key: &MemberKey,
        member: &EtcdMember,
    ) -> Result<bool, ApiFailure> {
        let staged = self.stored_cluster(&key.cluster).and_then(|cluster| restore_in_place::staged(&cluster));
        if staged.as_ref() != Some(&key.name) || member.spec.restore.is_some() {
            return Ok(false);
        }
        let (reader, namespace) = (&self.0.reader, &key.cluster.namespace);
        let cluster = reader.get::<EtcdCluster>(namespace, &key.cluster.name).await?;
        let record = cluster.as_ref().map(observed::cluster_record).unwrap_or_default();
        let cached = self.0.stores.members_of(&key.cluster.namespace, &key.cluster.uid);
        let members = reader.list_members(namespace, &key.cluster.name, &key.cluster.uid, &cached).await?;
        let members: Vec<_> = members.iter().map(observed::member).collect();
        let Some(others) = fencing::before_restored_start(&record, &key.name, &members) else {
            return Ok(true);
        };
        for name in others {
            if reader.get::<Pod>(namespace, name.as_str()).await?.is_some() {
                tracing::warn!(
                    namespace,
                    pod = name.as_str(),
                    "the restore waits until this Pod is gone. If the Pod stays, delete it"
                );
                return Ok(true);
            }
        }
        Ok(false)
    }
}
