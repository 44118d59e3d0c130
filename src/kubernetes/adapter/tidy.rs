//! The labels and annotations that nothing relies on, such as those of `additionalMetadata`: how they are seen, and how they
//! are put right. Each effect passes the one gate.

use etcd_operator_api::{EtcdMember, names};
use etcd_operator_core::{
    ids::Uid,
    view::{Owned, Untidy},
};
use etcd_operator_failpoints::Effect;
use k8s_openapi::{
    api::core::v1::{PersistentVolumeClaim, Pod},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use serde_json::json;

use super::Kubernetes;
use crate::{
    certificates::with_versions,
    failure::ApiFailure,
    gate::Target,
    objects::{self, is_controlled_by},
    owned::metadata,
    ports::{MemberKey, Outcome},
    stores::Stored,
};

/// What is not as `wanted` on an object that `owner` controls and that stays.
pub(super) fn untidy(
    object: Owned,
    live: Option<&ObjectMeta>,
    wanted: &ObjectMeta,
    owner: &str,
) -> Vec<Untidy> {
    let ours = |live: &&ObjectMeta| live.deletion_timestamp.is_none() && is_controlled_by(live, owner);
    let entries = live.filter(ours).map(|live| metadata::untidy(live, wanted)).unwrap_or_default();
    entries.into_iter().map(|entry| Untidy { object, entry }).collect()
}

impl Kubernetes {
    /// Puts the metadata of a member's Pod or PVC right.
    pub(super) async fn tidy_member(
        &self,
        key: &MemberKey,
        member: &EtcdMember,
        object: Owned,
    ) -> Result<Outcome, ApiFailure> {
        let (namespace, name) = (&key.cluster.namespace, key.name.as_str());
        match object {
            Owned::Pod => {
                let pod = self.find::<Pod>(namespace, name);
                let wanted = pod.as_deref().and_then(|pod| objects::pod_metadata_of(member, pod));
                let Some(wanted) = wanted else { return Ok(Outcome::Outdated) };
                let wanted = with_versions(wanted, member, |secret| self.0.secrets.get(namespace, secret));
                self.tidy_one(Effect::PatchPod, &key.uid, pod.as_deref(), &wanted).await
            }
            Owned::Pvc => {
                let pvc = self.find::<PersistentVolumeClaim>(namespace, &names::pvc(name));
                self.tidy_one(Effect::PatchPvc, &key.uid, pvc.as_deref(), &objects::metadata_of(member)).await
            }
            _ => Ok(Outcome::Outdated),
        }
    }

    /// Puts the metadata of this object right, if `owner` controls it.
    pub(super) async fn tidy_one<K: Stored>(
        &self,
        effect: Effect,
        owner: &Uid,
        live: Option<&K>,
        wanted: &ObjectMeta,
    ) -> Result<Outcome, ApiFailure> {
        let ours = live.filter(|live| is_controlled_by(live.meta(), owner.as_str()));
        let change = ours.and_then(|live| Some((live, metadata::metadata(live.meta(), wanted)?)));
        let Some((live, change)) = change else { return Ok(Outcome::Outdated) };
        self.0.writer.patch::<K>(effect, &Target::of(live)?, json!({ "metadata": change })).await?;
        Ok(Outcome::Done)
    }
}
