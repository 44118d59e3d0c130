//! The actions on an EtcdMember's Pod, PVC and spec. A write fails if the object differs from the observed version.

use std::sync::Arc;

use etcd_operator_api::{EtcdCluster, EtcdMember, StorageMedium, bytes, labels, names};
use etcd_operator_core::{
    action::MemberAction,
    api::{ActionResult, Outcome},
    ids::Uid,
    reason::Reason,
    topics::recovery::fencing,
    topics::recovery::quorum_loss,
    topics::resources::restart::shorten_grace,
    view::JoinInstruction,
};
use etcd_operator_failpoints::Failpoint;
use etcd_operator_task::Restored;
use k8s_openapi::{
    api::core::v1::{PersistentVolumeClaim, Pod},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kube::ResourceExt as _;
use serde_json::{Map, Value, json};

use super::{Kubernetes, build_failure, has_uid, uncached::ExpectedOwner};
use crate::{
    access::writer::{Created, Deleted, Target},
    cache::Stored,
    client::{error::ApiFailure, owner_refs},
    convert::{adoption, crl, helper_pod, jwt, observed, root_password, tls::with_versions, volume_record},
    ports::{KubeWrites as _, MemberKey},
    resources::{self, metadata::changed, owners, pre_stop},
};

/// The labels and annotations to patch on a member's Pod or PVC: those of the spec, and null for those removed from the
/// spec.
fn metadata(live: &ObjectMeta, member: &EtcdMember) -> (Map<String, Value>, Map<String, Value>) {
    let (labels, annotations) = (resources::labels_of(member), resources::annotations_of(member));
    let [mut no_labels, mut no_annotations] =
        resources::additional_metadata::stale(live, &labels, &annotations);
    no_labels.extend(labels.into_iter().map(|(key, value)| (key, json!(value))));
    no_annotations.extend(annotations.into_iter().map(|(key, value)| (key, json!(value))));
    (no_labels, no_annotations)
}

/// The merge patch that updates a Pod's join instruction, role and other metadata.
pub(super) fn pod_change(
    live: &ObjectMeta,
    member: &EtcdMember,
    instruction: &JoinInstruction,
    voter: bool,
) -> Value {
    let (mut labels, mut annotations) = metadata(live, member);
    let instruction = resources::instruction_annotations(instruction);
    annotations.extend(instruction.into_iter().map(|(key, value)| (key, json!(value))));
    annotations.extend(resources::safe_to_evict(member, live).map(|(key, value)| (key, json!(value))));
    // A merge patch removes what it sets to null.
    labels.insert(labels::ROLE.to_owned(), if voter { json!(labels::ROLE_VOTER) } else { Value::Null });
    json!({ "metadata": { "labels": labels, "annotations": annotations } })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Removal {
    Evict,
    Delete { grace: Option<u32> },
}

impl Kubernetes {
    pub(super) async fn act_on_member(&self, key: &MemberKey, action: MemberAction) -> ActionResult {
        let Some(member) = self.stored_member(key) else { return Ok(Outcome::Outdated) };
        match action {
            MemberAction::CreatePvc => self.create_pvc(key, &member).await,
            MemberAction::RecordJoin { initial_cluster } => {
                self.patch_member(&member, json!({ "spec": { "initialCluster": initial_cluster } })).await
            }
            MemberAction::RecordRestore { quota } => {
                // The Pod and its log are deleted next.
                let pod = self.0.stores.get::<Pod>(&key.cluster.namespace, key.name.as_str());
                let restored = pod.as_deref().and_then(helper_pod::restored);
                let mut change = json!({ "spec": { "restore": null } });
                if let Some(quota) = quota {
                    change["spec"]["options"] = json!({ "quotaBackendBytes": quota });
                }
                if let Some(Restored { message, .. }) = &restored {
                    change["metadata"]["annotations"][labels::RESTORED] = json!(message);
                }
                let outcome = self.patch_member(&member, change).await?;
                if let Some(Restored { message, has_older_users, .. }) = restored {
                    if has_older_users {
                        self.publish_event(
                            &key.cluster,
                            Reason::OlderUsersRestored,
                            Some(&key.name),
                            message.clone(),
                        );
                    }
                    self.publish_event(&key.cluster, Reason::SnapshotRestored, Some(&key.name), message);
                }
                Ok(outcome)
            }
            MemberAction::CreatePod { instruction, successor, voter_label, budget, .. } => {
                if self.risks_split_brain(key, &member).await? {
                    return Ok(Outcome::Outdated);
                }
                let mut pod = self.next_pod(key, &member, &instruction)?;
                resources::flags::apply_budget(&mut pod, budget);
                if voter_label {
                    pod.labels_mut().insert(labels::ROLE.to_owned(), labels::ROLE_VOTER.to_owned());
                }
                if let Some(successor) = &successor {
                    resources::place_successor(&mut pod, &member.spec.cluster_name, successor);
                }
                self.create_pod(key, &pod).await
            }
            MemberAction::DryRunPod { pod_uid, instruction, leaving, .. } => {
                self.dry_run_pod(key, pod_uid, &self.next_pod(key, &member, &instruction)?, &leaving).await
            }
            MemberAction::CreateRecoveryPod { instruction, pvc_uid } => {
                if !self.others_are_fenced(key, &pvc_uid).await? {
                    return Ok(Outcome::Outdated);
                }
                let status = self.stored_cluster(&key.cluster).and_then(|c| c.status.clone());
                let status = status.unwrap_or_default();
                let keeps_revision = status.recovery.is_some_and(|recovery| {
                    let cannot_raise =
                        recovery.revision_not_raised.is_some() || self.0.settings.operator_image.is_none();
                    cannot_raise && quorum_loss::allows_old_revision(&recovery.request)
                });
                let mut pod =
                    resources::recovery_pod(&member, &self.0.settings, &instruction, keeps_revision)
                        .map_err(build_failure)?;
                resources::set_cluster_id(&mut pod, status.cluster_id.as_deref());
                self.create_pod(key, &self.with_own_secrets(key, &member, pod)).await
            }
            MemberAction::PatchPod { pod_uid, instruction, voter_label } => {
                let Some(pod) = self.pod(key, &pod_uid) else { return Ok(Outcome::Outdated) };
                let change = pod_change(&pod.metadata, &member, &instruction, voter_label);
                self.patch(Failpoint::PatchPod, &*pod, change).await
            }
            MemberAction::RemindKubelet { pod_uid, count } => {
                let Some(pod) = self.pod(key, &pod_uid) else { return Ok(Outcome::Outdated) };
                let change =
                    json!({ "metadata": { "annotations": { labels::JOIN_REMINDERS: count.to_string() } } });
                self.patch(Failpoint::PatchPod, &*pod, change).await
            }
            MemberAction::DeletePod { pod_uid, ready, grace, why } => {
                let unchanged = |pod: &Arc<Pod>| ready || !observed::pod(pod, &member).ready;
                let pod = self.pod(key, &pod_uid).filter(unchanged);
                self.delete_or_evict_pod(key, pod, why, Removal::Delete { grace }).await
            }
            MemberAction::EvictPod { pod_uid, why } => {
                self.delete_or_evict_pod(key, self.pod(key, &pod_uid), why, Removal::Evict).await
            }
            MemberAction::ClearPermit => {
                let change = json!({ "metadata": { "annotations": { labels::PERMIT: null } } });
                self.patch_member(&member, change).await
            }
            MemberAction::PatchPvc { pvc_uid } => {
                let Some(pvc) = self.pvc(key, &pvc_uid) else { return Ok(Outcome::Outdated) };
                let (labels, annotations) = metadata(&pvc.metadata, &member);
                let change = json!({ "metadata": { "labels": labels, "annotations": annotations } });
                self.patch_pvc(&pvc, change).await
            }
            MemberAction::ClaimPvc { pvc_uid } => {
                let Some(pvc) = self.pvc(key, &pvc_uid) else { return Ok(Outcome::Outdated) };
                let Some(cluster) = self.stored_cluster(&key.cluster) else { return Ok(Outcome::Outdated) };
                let wanted = volume_record::wanted(
                    &pvc.metadata,
                    &member,
                    &cluster,
                    self.0.settings.when_deleted,
                    true,
                );
                let Some(change) = changed(&pvc.metadata, &wanted) else { return Ok(Outcome::Outdated) };
                self.patch_pvc(&pvc, json!({ "metadata": change })).await
            }
            MemberAction::LeavePvcBehind { pvc_uid } => {
                let Some(pvc) = self.pvc(key, &pvc_uid) else { return Ok(Outcome::Outdated) };
                let change = json!({ "metadata": { "annotations": { labels::LEFT_BEHIND: "true" } } });
                self.patch_pvc(&pvc, change).await
            }
            MemberAction::GrowPvc { size, pvc_uid } => {
                let Some(pvc) = self.pvc(key, &pvc_uid) else { return Ok(Outcome::Outdated) };
                let own = &member.spec.storage.size;
                let size = if bytes(own) == Some(size.into()) {
                    own.clone()
                } else {
                    crate::convert::target::quantity(size)
                };
                let change = json!({ "spec": { "resources": { "requests": { "storage": size } } } });
                self.patch_pvc(&pvc, change).await?;
                let message = format!("requested {} for PVC {}", size.0, pvc.name_any());
                self.publish_event(&key.cluster, Reason::VolumeGrows, Some(&key.name), message);
                Ok(Outcome::Done)
            }
            MemberAction::DeletePvc { pvc_uid } => {
                let Some(pvc) = self.pvc(key, &pvc_uid) else { return Ok(Outcome::Outdated) };
                let target = Target::of(&*pvc)?;
                self.0.writer.delete::<PersistentVolumeClaim>(Failpoint::DeletePvc, &target).await?;
                Ok(Outcome::Done)
            }
            MemberAction::RepairMetadata(object) => self.repair_member_metadata(key, &member, object).await,
            MemberAction::Release => {
                self.orphan_pvc(key, &member).await?;
                // A conflict means that something else edited the finalizers. The next reconcile retries.
                self.0.writer.release_member(&member).await?;
                Ok(Outcome::Done)
            }
        }
    }

    fn next_pod(
        &self,
        key: &MemberKey,
        member: &EtcdMember,
        instruction: &JoinInstruction,
    ) -> Result<Pod, ApiFailure> {
        let pod = resources::pod(member, &self.0.settings, instruction).map_err(build_failure)?;
        let cluster = self.stored_cluster(&key.cluster);
        let mut pod = resources::with_helper_settings(pod, cluster.as_deref());
        let get = |secret: &str| self.0.secrets.get(&key.cluster.namespace, secret);
        if let Some(cluster) = cluster {
            let references = owners::of_pod(&pod.metadata, member, &cluster);
            owners::set(&mut pod.metadata, references);
            root_password::remove_unusable_variable(&mut pod, &cluster, get);
        }
        pod.metadata = with_versions(pod.metadata, member, get);
        pod.annotations_mut().insert(labels::MEMBER_SPEC.to_owned(), adoption::member_spec(member));
        pod.annotations_mut().insert(labels::CERTIFICATES.to_owned(), adoption::certificates(member));
        Ok(self.with_own_secrets(key, member, pod))
    }

    /// Mounts the JWT key and the CRL, as far as they are usable now.
    fn with_own_secrets(&self, key: &MemberKey, member: &EtcdMember, mut pod: Pod) -> Pod {
        if let Some(cluster) = self.stored_cluster(&key.cluster) {
            let get = |secret: &str| self.0.secrets.get(&key.cluster.namespace, secret);
            jwt::mount_copy(&mut pod, &cluster, get);
            crl::mount(&mut pod, member, &cluster, get);
        }
        pod
    }

    /// An EtcdMember without an owner leaves its PVC behind. Its cluster was deleted with `--cascade=orphan` to keep the
    /// data.
    async fn orphan_pvc(&self, key: &MemberKey, member: &EtcdMember) -> Result<(), ApiFailure> {
        if owners::has_owner(&member.metadata) || member.spec.storage.medium == StorageMedium::Memory {
            return Ok(());
        }
        let pvc = self.live_pvc(key).await?;
        let Some(pvc) = pvc.filter(|pvc| owner_refs::is_controlled_by(&pvc.metadata, key.uid.as_str()))
        else {
            return Ok(());
        };
        let mut wanted = pvc.metadata.clone();
        owners::set_or_retain(&mut wanted, Vec::new());
        self.patch_pvc(&pvc, json!({ "metadata": changed(&pvc.metadata, &wanted) })).await.map(drop)
    }

    /// The member's Pod of that UID.
    fn pod(&self, key: &MemberKey, uid: &Uid) -> Option<Arc<Pod>> {
        self.find::<Pod>(&key.cluster.namespace, key.name.as_str()).filter(|pod| has_uid(&**pod, uid))
    }

    /// The member's PVC of that UID.
    fn pvc(&self, key: &MemberKey, uid: &Uid) -> Option<Arc<PersistentVolumeClaim>> {
        let found = self.find(&key.cluster.namespace, &names::pvc(key.name.as_str()))?;
        has_uid(&*found, uid).then_some(found)
    }

    pub(super) async fn live_pvc(
        &self,
        key: &MemberKey,
    ) -> Result<Option<PersistentVolumeClaim>, ApiFailure> {
        self.0.reader.get(&key.cluster.namespace, &names::pvc(key.name.as_str())).await
    }

    async fn patch_pvc(&self, pvc: &PersistentVolumeClaim, change: Value) -> ActionResult {
        self.patch(Failpoint::PatchPvc, pvc, change).await
    }

    async fn create_pvc(&self, key: &MemberKey, member: &EtcdMember) -> ActionResult {
        let Some(cluster) = self.stored_cluster(&key.cluster) else { return Ok(Outcome::Outdated) };
        let mut wanted = resources::pvc(member).map_err(build_failure)?;
        wanted.metadata =
            volume_record::wanted(&wanted.metadata, member, &cluster, self.0.settings.when_deleted, false);
        let name = wanted.name_any();
        self.check_room_for_restore(key, &cluster, &wanted).await?;
        match self.0.writer.create(Failpoint::CreatePvc, &wanted).await? {
            Created::New(_) => {
                let message = format!("created PVC {name}");
                self.publish_event(&key.cluster, Reason::VolumeCreated, Some(&key.name), message);
                Ok(Outcome::Done)
            }
            Created::Exists => self.track_existing::<PersistentVolumeClaim>(key, "PVC", &name).await,
        }
    }

    async fn create_pod(&self, key: &MemberKey, wanted: &Pod) -> ActionResult {
        let create = |pod: Pod| async move { self.0.writer.create(Failpoint::CreatePod, &pod).await };
        match pre_stop::or_without(wanted, create).await? {
            Created::New(_) => {
                let message = format!("created Pod {}", key.name);
                self.publish_event(&key.cluster, Reason::PodCreated, Some(&key.name), message);
                Ok(Outcome::Done)
            }
            Created::Exists => self.track_existing::<Pod>(key, "Pod", key.name.as_str()).await,
        }
    }

    /// Whether the recovery Pod may be created, and the recorded volume exists. Uses only live reads.
    async fn others_are_fenced(&self, key: &MemberKey, pvc_uid: &Uid) -> Result<bool, ApiFailure> {
        let (reader, namespace) = (&self.0.reader, &key.cluster.namespace);
        let cluster = reader.get::<EtcdCluster>(namespace, &key.cluster.name).await?;
        let cluster = cluster.filter(|c| has_uid(c, &key.cluster.uid));
        let record = cluster.as_ref().map(observed::cluster_record).unwrap_or_default();
        if fencing::rewriting(&record, &key.name).is_none() {
            return Ok(false);
        }
        let cached = self.0.stores.members_of(&key.cluster.namespace, &key.cluster.uid);
        let members = reader.list_members(namespace, &key.cluster.name, &key.cluster.uid, &cached).await?;
        let members: Vec<_> = members.iter().map(observed::member).collect();
        let Some(names) = fencing::must_have_no_pod(&record, &key.name, &key.uid, &members) else {
            return Ok(false);
        };
        for name in names {
            if reader.get::<Pod>(namespace, name.as_str()).await?.is_some() {
                return Ok(false);
            }
        }
        let pvc = self.live_pvc(key).await?;
        Ok(pvc.is_some_and(|pvc| has_uid(&pvc, pvc_uid) && pvc.metadata.deletion_timestamp.is_none()))
    }

    /// The Pod goes with the first call, because the guard counts a member whose restart it has granted as down for the duration
    /// of one call.
    async fn delete_or_evict_pod(
        &self,
        key: &MemberKey,
        pod: Option<Arc<Pod>>,
        why: Reason,
        how: Removal,
    ) -> ActionResult {
        let Some(pod) = pod else { return Ok(Outcome::Outdated) };
        let target = Target::of(&*pod)?;
        let deleted = match how {
            Removal::Evict => self.0.writer.evict_pod(&target, shorten_grace(why)).await?,
            Removal::Delete { grace } => {
                let grace = grace.or(shorten_grace(why));
                self.0.writer.delete_within::<Pod>(Failpoint::DeletePod, &target, grace).await?
            }
        };
        if deleted == Deleted::Requested {
            let message = format!("deleted Pod {}: {why}", key.name);
            self.publish_event(&key.cluster, Reason::PodDeleted, Some(&key.name), message);
            if how == Removal::Evict {
                self.resync_pdb(&key.cluster, &target).await;
            }
        }
        Ok(Outcome::Done)
    }

    /// Handles a create that found an existing object. Either the watch lags or the object lacks the operator's labels. The
    /// next decision uses the live object.
    async fn track_existing<K: Stored>(&self, key: &MemberKey, kind: &str, name: &str) -> ActionResult {
        if let Some(live) = self.0.reader.get::<K>(&key.cluster.namespace, name).await? {
            let live = self.track(ExpectedOwner::Member(key.name.to_string()), live);
            if self.stored_member(key).is_some_and(|member| !owners::is_of_member(live.meta(), &member)) {
                let message = format!(
                    "{kind} {name} exists and does not belong to this member. The operator leaves the {kind} alone. Save its data, then delete the {kind} to free the name. Deleting destroys that data"
                );
                self.publish_event(&key.cluster, Reason::ForeignObject, Some(&key.name), message);
            }
        }
        Ok(Outcome::Outdated)
    }
}
