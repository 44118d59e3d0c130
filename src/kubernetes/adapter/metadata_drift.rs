//! Detects and repairs drift in the metadata that no running member relies on: `additionalMetadata`, owner references, and a
//! PVC's record.

use std::sync::Arc;

use etcd_operator_api::{EtcdCluster, EtcdMember, WhenDeleted, names};
use etcd_operator_core::{
    api::{ActionResult, Outcome},
    view::{MetadataDrift, Owned},
};
use etcd_operator_failpoints::Failpoint;
use k8s_openapi::{
    api::core::v1::{PersistentVolumeClaim, Pod},
    apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference},
};
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::{Kubernetes, build_failure, has_uid};
use crate::{
    access::secret_state::{GetSecret, SecretData},
    cache::Stored,
    client::{error::ApiFailure, patch},
    convert::{crl, secret_names, tls::with_versions, volume_record},
    ports::{ClusterKey, MemberKey},
    resources::{
        self, metadata,
        owned::{Built, OwnedKind},
        owners,
    },
};

/// The changes that one object's metadata needs.
#[derive(Default)]
pub(super) struct Repair {
    /// A description of each change, for Events. Repairs are also counted by it.
    entries: Vec<String>,
    change: Option<Value>,
}

impl Repair {
    /// `labelled` has the labels and annotations from the spec, if the object should have them. `owned` is the object's
    /// whole metadata with the desired owners and record.
    fn new(live: &ObjectMeta, labelled: Option<&ObjectMeta>, owned: &ObjectMeta) -> Self {
        if live.deletion_timestamp.is_some() {
            return Self::default();
        }
        let mut entries = labelled.map(|wanted| metadata::metadata_drift(live, wanted)).unwrap_or_default();
        if let Some(change) = metadata::changed(live, owned) {
            let what = if change.get("ownerReferences").is_some() {
                "other owner references"
            } else {
                "another record"
            };
            entries.push(format!("{what} ({})", resources::digest(&change.to_string())));
        }
        if entries.is_empty() {
            return Self::default();
        }
        let mut whole = json!(owned);
        if let Some(change) = labelled.and_then(|wanted| metadata::metadata(live, wanted)) {
            json_patch::merge(&mut whole, &change);
        }
        Self { change: patch::diff(&json!(live), &whole), entries }
    }

    /// Of a Service, a PDB or a Certificate.
    pub(super) fn of_cluster_object(live: &ObjectMeta, wanted: &ObjectMeta, cluster: &EtcdCluster) -> Self {
        if !owners::is_of_cluster(live, cluster) {
            return Self::default();
        }
        Self::new(live, Some(wanted), &with_owners(live, owners::of_cluster_object(cluster)))
    }

    /// Of a member's Pod.
    pub(super) fn of_pod(pod: &Pod, member: &EtcdMember, cluster: &EtcdCluster, get: impl GetSecret) -> Self {
        let live = &pod.metadata;
        let wanted = resources::pod_metadata_of(member, pod).filter(|_| owners::is_of_member(live, member));
        let Some(wanted) = wanted else { return Self::default() };
        let wanted = crl::with_version(wanted, pod, cluster, &get);
        Self::new(
            live,
            Some(&with_versions(wanted, member, get)),
            &with_owners(live, owners::of_pod(live, member, cluster)),
        )
    }

    /// Of a member's PVC.
    pub(super) fn of_pvc(
        live: &ObjectMeta,
        member: &EtcdMember,
        cluster: &EtcdCluster,
        default: WhenDeleted,
    ) -> Self {
        let labelled = owners::is_of_member(live, member).then(|| resources::metadata_of(member));
        Self::new(live, labelled.as_ref(), &volume_record::wanted(live, member, cluster, default, false))
    }

    /// Of a Secret. Without `labelled`, only its owner.
    fn of_secret(
        live: &ObjectMeta,
        labelled: Option<&ObjectMeta>,
        cluster: &EtcdCluster,
        default: WhenDeleted,
    ) -> Self {
        let mut owned = live.clone();
        owners::set_or_retain(&mut owned, owners::of_secret(cluster, default));
        Self::new(live, labelled, &owned)
    }

    /// The changes as core's values.
    pub(super) fn metadata_drift(self, object: Owned) -> Vec<MetadataDrift> {
        self.entries.into_iter().map(|entry| MetadataDrift { object, entry }).collect()
    }
}

fn with_owners(live: &ObjectMeta, references: Vec<OwnerReference>) -> ObjectMeta {
    let mut wanted = live.clone();
    owners::set(&mut wanted, references);
    wanted
}

/// The Secrets that the operator has written for a cluster of this name.
pub(super) fn written_secrets(cluster: &EtcdCluster, get: impl GetSecret) -> Vec<Arc<SecretData>> {
    secret_names::written(cluster).filter_map(|name| get(&name).owned_by(cluster)).collect()
}

/// The labels and annotations that one of those Secrets should have.
fn secret_labels(cluster: &EtcdCluster, live: &ObjectMeta) -> Option<ObjectMeta> {
    resources::secret::metadata(cluster, live.name.clone()?).ok()
}

/// The drift of those Secrets.
pub(super) fn secret_drift(
    cluster: &EtcdCluster,
    secrets: &[Arc<SecretData>],
    default: WhenDeleted,
) -> Vec<MetadataDrift> {
    let drift = |secret: &Arc<SecretData>| {
        let live = secret.metadata();
        let mut repair = Repair::of_secret(&live, secret_labels(cluster, &live).as_ref(), cluster, default);
        for entry in &mut repair.entries {
            *entry = format!("{entry} on Secret {}", live.name.as_deref().unwrap_or_default());
        }
        repair.metadata_drift(Owned::Secrets)
    };
    secrets.iter().flat_map(drift).collect()
}

impl Kubernetes {
    /// Repairs the metadata of a member's Pod or PVC.
    pub(super) async fn repair_member_metadata(
        &self,
        key: &MemberKey,
        member: &EtcdMember,
        object: Owned,
    ) -> ActionResult {
        let (namespace, name) = (&key.cluster.namespace, key.name.as_str());
        let Some(cluster) = self.stored_cluster(&key.cluster) else { return Ok(Outcome::Outdated) };
        match object {
            Owned::Pod => {
                let Some(pod) = self.find::<Pod>(namespace, name) else { return Ok(Outcome::Outdated) };
                let repair =
                    Repair::of_pod(&pod, member, &cluster, |secret| self.0.secrets.get(namespace, secret));
                self.repair(Failpoint::PatchPod, &*pod, repair).await
            }
            Owned::Pvc => {
                let pvc = self.find::<PersistentVolumeClaim>(namespace, &names::pvc(name));
                let Some(pvc) = pvc else { return Ok(Outcome::Outdated) };
                let repair = Repair::of_pvc(&pvc.metadata, member, &cluster, self.0.settings.when_deleted);
                self.repair(Failpoint::PatchPvc, &*pvc, repair).await
            }
            _ => Ok(Outcome::Outdated),
        }
    }

    /// Repairs the metadata of a Service, a PDB or a Certificate.
    pub(super) async fn repair_owned<K: OwnedKind + Stored>(
        &self,
        key: &ClusterKey,
        wanted: Built<K>,
    ) -> ActionResult {
        let Some(wanted) = wanted.map_err(build_failure)? else { return Ok(Outcome::Outdated) };
        let Some(live) = self.find::<K>(&key.namespace, &wanted.name_any()) else {
            return Ok(Outcome::Outdated);
        };
        let Some(cluster) = self.stored_cluster(key) else { return Ok(Outcome::Outdated) };
        if !owners::has_owner(live.meta()) && !self.cluster_is_live(key).await? {
            return Ok(Outcome::Outdated);
        }
        self.repair(K::PATCH, &*live, Repair::of_cluster_object(live.meta(), wanted.meta(), &cluster)).await
    }

    /// Repairs the metadata of each Secret that the operator has written.
    pub(super) async fn repair_secret_metadata(&self, key: &ClusterKey) -> ActionResult {
        let Some(cluster) = self.stored_cluster(key) else { return Ok(Outcome::Outdated) };
        let default = self.0.settings.when_deleted;
        if !cluster.spec.storage.retains_secrets(default) && !self.cluster_is_live(key).await? {
            return Ok(Outcome::Outdated);
        }
        // All owners first: a label that the API server refuses must not keep a Secret from being retained.
        let mut refused = None;
        for with_labels in [false, true] {
            for secret in written_secrets(&cluster, |name| self.0.secrets.get(&key.namespace, name)) {
                let live = secret.metadata();
                let labelled = secret_labels(&cluster, &live).filter(|_| with_labels);
                if let Some(change) = Repair::of_secret(&live, labelled.as_ref(), &cluster, default).change {
                    match self.0.writer.patch_secret(&secret.target()?, json!({ "metadata": change })).await {
                        Ok(now) => self.0.secrets.record_write(now),
                        // One client's label must not hold up the other Secrets.
                        Err(refusal @ (ApiFailure::Invalid(_) | ApiFailure::Forbidden(_))) => {
                            refused = refused.or(Some(refusal))
                        }
                        Err(failure) => return Err(failure),
                    }
                }
            }
        }
        refused.map_or(Ok(Outcome::Done), Err)
    }

    /// Whether the EtcdCluster may become an owner. The cache may not show yet that it was deleted with `--cascade=orphan`,
    /// and Kubernetes garbage-collects objects whose owner is gone.
    async fn cluster_is_live(&self, key: &ClusterKey) -> Result<bool, ApiFailure> {
        let live = self.0.reader.get::<EtcdCluster>(&key.namespace, &key.name).await?;
        Ok(live.is_some_and(|live| has_uid(&live, &key.uid) && live.metadata.deletion_timestamp.is_none()))
    }

    async fn repair<K: Stored>(&self, failpoint: Failpoint, live: &K, repair: Repair) -> ActionResult {
        let Some(change) = repair.change else { return Ok(Outcome::Outdated) };
        self.patch(failpoint, live, json!({ "metadata": change })).await
    }
}
