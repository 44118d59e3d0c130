//! Implements [`KubeWrites`]: the actions on an EtcdCluster and its set of EtcdMembers, statuses, and Events. A write fails
//! if the object differs from the cached version.

use std::{borrow::Cow, sync::Arc};

use etcd_operator_api::{EtcdCluster, EtcdDefrag, EtcdMember, labels, names};
use etcd_operator_core::{
    action::{ClusterAction, MemberAction, Part},
    api::{ActionResult, Outcome},
    ids::{MemberName, Uid},
    kinds::defrag::{Phase, Progress},
    login::{Password, StoredPasswords},
    reason::Reason,
    record::MemberRecord,
    situation::MemberFacts,
    spec::{self, Permit},
    status::Report,
    time::Time,
    view::{ClusterView, Owned},
};
use etcd_operator_failpoints::Failpoint;
use futures::FutureExt as _;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::{Resource as _, ResourceExt as _};
use serde_json::{Value, json};

use super::{Kubernetes, build_failure, has_uid};
use crate::resources::revision;
use crate::{
    access::writer::{Created, Deleted, Target},
    cache::Stored,
    client::{error::ApiFailure, patch},
    convert::{self, defrag, observed, status, time::to_api},
    ports::{ActionFuture, ClusterKey, KubeWrites, MemberKey},
    resources::{self, NewMember, owners, spec_diff::mounts},
};

impl KubeWrites for Kubernetes {
    fn has_slow_writes(&self) -> bool {
        self.0.writer.ownership().has_slow_writes()
    }

    fn act(
        &self,
        key: &ClusterKey,
        action: ClusterAction,
        member_name: MemberName,
        target: Option<spec::Target>,
    ) -> ActionFuture {
        let (this, key) = (self.clone(), key.clone());
        async move {
            match action {
                ClusterAction::Create(object) | ClusterAction::Repair(object) => {
                    this.put_owned(&key, object).await
                }
                ClusterAction::CloseService { exists } => this.close_service(&key, exists).await,
                ClusterAction::OpenService => this.open_service(&key).await,
                ClusterAction::ConfigureService => this.configure_service(&key).await,
                ClusterAction::PutPdb { min_available, blocks } => {
                    this.put_pdb(&key, min_available, blocks).await
                }
                ClusterAction::DeletePdb => this.delete_pdb(&key).await,
                ClusterAction::AdmitMember { name, uid } => match this.with_target(&key, target.as_ref()) {
                    Some(_) => this.admit_member(&member(key, name, uid)).await,
                    None => Ok(Outcome::Outdated),
                },
                ClusterAction::CreateMember { .. }
                | ClusterAction::PrepareMember
                | ClusterAction::CreateTrial { .. } => {
                    let Some(cluster) = this.with_target(&key, target.as_ref()) else {
                        return Ok(Outcome::Outdated);
                    };
                    this.create_member(&key, &cluster, &action, &member_name).await
                }
                ClusterAction::Adopt { name, like, dormant } => {
                    this.adopt(&key, &name, like.as_ref(), dormant).await
                }
                ClusterAction::RemoveVoterLabel { name } => this.remove_voter_label(&key, &name).await,
                ClusterAction::StageMember => this.stage_member(&key).await,
                ClusterAction::DeleteMember { name, uid, why, .. } => {
                    this.delete_member(&member(key, name, uid), why).await
                }
                ClusterAction::ParkMember { name, uid } => {
                    this.set_dormant(&member(key, name, uid), true).await
                }
                ClusterAction::WakeMember { name, uid } => {
                    this.set_dormant(&member(key, name, uid), false).await
                }
                ClusterAction::UpdateMember { name, uid, part, permit } => {
                    let Some(cluster) = this.with_target(&key, target.as_ref()) else {
                        return Ok(Outcome::Outdated);
                    };
                    this.update_member(&member(key, name, uid), &cluster, part, permit).await
                }
                ClusterAction::PutCertificates(copy) => this.put_certificates(&key, &copy).await,
                ClusterAction::Sign(port, signature) => this.sign(&key, port, signature).await,
                ClusterAction::PutClientSecret(content) => this.put_client_secret(&key, &content).await,
                ClusterAction::PutClientCertificate(client) => {
                    this.put_client_certificate(&key, &client).await
                }
                ClusterAction::PutCrl(all) => this.put_crl(&key, &all).await,
                ClusterAction::PutJwtKey(id) => this.put_jwt_key(&key, id).await,
                ClusterAction::GenerateRootSecret(kept) => this.generate_root_secret(&key, kept).await,
                ClusterAction::DeleteClient(client) => this.delete_client(&key, &client).await,
                // These need the etcd session, so the supervisor carries them out itself.
                ClusterAction::KeepPasswords(_)
                | ClusterAction::SetPassword(_)
                | ClusterAction::Downgrade(_)
                | ClusterAction::PadLog { .. } => Ok(Outcome::Outdated),
                ClusterAction::RepairMetadata(Owned::Secrets) => this.repair_secret_metadata(&key).await,
                ClusterAction::RepairMetadata(object) => this.repair_metadata(&key, object).await,
            }
        }
        .boxed()
    }

    fn keep_passwords(
        &self,
        key: &ClusterKey,
        keep: StoredPasswords,
        accepted: Option<Password>,
    ) -> ActionFuture {
        let (this, key) = (self.clone(), key.clone());
        async move { this.put_passwords(&key, keep, accepted).await }.boxed()
    }

    fn write_status(
        &self,
        key: &ClusterKey,
        seen: &ClusterView,
        report: &Report,
        now: Time,
    ) -> Option<ActionFuture> {
        let object = self.stored_cluster(key)?;
        let wanted = status::cluster(&object, report, now);
        let change = self.status_change(key, &*object, object.status.as_ref(), &wanted)?;
        // The watch may have delivered an edit since, whose generation the status would claim. Or a status write that timed
        // out, which this one would undo.
        if convert::generation(&*object) != seen.generation
            || observed::cluster_record(&object) != seen.recorded
        {
            let conflict = ApiFailure::Conflict("the EtcdCluster has changed since it was read".into());
            return Some(std::future::ready(Err(conflict)).boxed());
        }
        Some(self.clone().patch_status(Failpoint::ClusterStatus, key.clone(), object, change).boxed())
    }

    fn act_member(&self, key: &MemberKey, action: MemberAction) -> ActionFuture {
        let (this, key) = (self.clone(), key.clone());
        async move { this.act_on_member(&key, action).await }.boxed()
    }

    fn write_member_status(
        &self,
        key: &MemberKey,
        facts: &MemberFacts,
        trouble: Option<(Reason, String)>,
        now: Time,
    ) -> Option<ActionFuture> {
        let object = self.stored_member(key)?;
        let record = &facts.member.recorded;
        let data = if facts.member.memory { &record.pod_uid } else { &record.pvc_uid };
        let data = data.as_ref().map(Uid::as_str);
        if owners::is_adopted(&object) && resources::data_uid(&object) != data {
            let change =
                json!({ "metadata": { "annotations": { labels::ADOPTED: data.unwrap_or_default() } } });
            let this = self.clone();
            return Some(async move { this.patch_member(&object, change).await }.boxed());
        }
        // A member with nothing to report yet is not worth a write.
        let is_new = object.status.as_ref().is_none_or(|status| status.conditions.is_empty());
        if is_new && facts.member.recorded == MemberRecord::default() && trouble.is_none() {
            return None;
        }
        let wanted = status::member(&object, facts, trouble, now);
        let change = self.status_change(&key.cluster, &*object, object.status.as_ref(), &wanted)?;
        Some(self.clone().patch_status(Failpoint::MemberStatus, key.cluster.clone(), object, change).boxed())
    }

    fn write_defrag_status(
        &self,
        key: &ClusterKey,
        defrag: &Uid,
        progress: &Progress,
        now: Time,
    ) -> Option<ActionFuture> {
        let all = self.0.stores.of_cluster::<EtcdDefrag>(&key.namespace, &key.name);
        let object = all.into_iter().find(|object| has_uid(&**object, defrag))?;
        let wanted = defrag::status(&object, progress, &to_api(now));
        let change = self.status_change(key, &*object, object.status.as_ref(), &wanted)?;
        let (this, key, progress) = (self.clone(), key.clone(), progress.clone());
        let write = async move {
            this.clone().patch_status(Failpoint::OtherStatus, key, object.clone(), change).await?;
            if let (Phase::Complete | Phase::Failed, Some(reason)) = (progress.phase, progress.reason) {
                this.0.events.publish(&*object, reason, progress.message);
            }
            Ok(Outcome::Done)
        };
        Some(write.boxed())
    }

    fn exclude_from_service(&self, key: &ClusterKey, member: Option<MemberName>) -> ActionFuture {
        self.clone().select_all_but(key.clone(), member).boxed()
    }

    fn interrupt_snapshot(&self, key: &ClusterKey, snapshot: &str) -> ActionFuture {
        self.clone().delete_snapshot_pod(key.clone(), snapshot.to_owned()).boxed()
    }

    fn publish_event(&self, key: &ClusterKey, reason: Reason, about: Option<&MemberName>, message: String) {
        let Some(cluster) = self.stored_cluster(key) else { return };
        // The EtcdMember may not be in the cache yet. Users search by its name and kind.
        let about = about.map(|name| ObjectReference {
            api_version: Some(EtcdMember::api_version(&()).into_owned()),
            kind: Some(EtcdMember::kind(&()).into_owned()),
            namespace: Some(key.namespace.clone()),
            name: Some(name.to_string()),
            ..ObjectReference::default()
        });
        self.0.events.publish_related(cluster.object_ref(&()), reason, about, message);
    }
}

fn member(cluster: ClusterKey, name: MemberName, uid: Uid) -> MemberKey {
    MemberKey { cluster, name, uid }
}

impl Kubernetes {
    /// The merge patch for the status of an object of this cluster. None if it would change nothing.
    fn status_change<K: Stored, S: serde::Serialize + PartialEq>(
        &self,
        key: &ClusterKey,
        object: &K,
        before: Option<&S>,
        after: &S,
    ) -> Option<Value> {
        change(before, after).filter(|change| !self.0.outdated_crds.drops_all(&key.uid, object, change))
    }

    /// The cached EtcdCluster, unless another target has been recorded since the decision. That one may need a step first,
    /// as a downgrade does.
    fn with_target(&self, key: &ClusterKey, target: Option<&spec::Target>) -> Option<Arc<EtcdCluster>> {
        self.stored_cluster(key).filter(|cluster| observed::cluster_record(cluster).target.as_ref() == target)
    }

    async fn create_member(
        &self,
        key: &ClusterKey,
        cluster: &EtcdCluster,
        action: &ClusterAction,
        name: &MemberName,
    ) -> ActionResult {
        let (target, waiting) = match action {
            ClusterAction::CreateTrial { revision } => (
                revision::for_trial(cluster).map(Cow::Owned),
                Some(format!("{}{revision}", labels::TRIAL_OF)),
            ),
            ClusterAction::PrepareMember => (revision::of(cluster), Some("true".to_owned())),
            _ => (revision::of(cluster), None),
        };
        let Some(target) = target else { return Ok(Outcome::Outdated) };
        // A member must never start without its certificates. The Go operator records no TLS in its target, and the halt for
        // outdated CRDs begins only after the write that has lost the TLS fields.
        let others = self.0.stores.members_of(&key.namespace, &key.uid);
        // If there are members, go by them: the spec is ahead of them while TLS is turned on or off.
        let asked = cluster
            .spec
            .tls
            .as_ref()
            .is_some_and(|tls| tls.client.is_some() || tls.peer_secret(&key.name).is_some());
        let mut given = others.iter().filter_map(|member| member.spec.tls.as_ref());
        let has_tls = (asked && others.is_empty()) || given.any(|tls| !mounts(Some(tls)).is_transitioning());
        if has_tls && target.tls.is_none() {
            return Ok(Outcome::Outdated);
        }
        let seed = *action == ClusterAction::CreateMember { seed: true };
        let new = NewMember { name: name.as_str(), seed };
        let mut member = resources::member(cluster, &target, new).map_err(build_failure)?;
        if let Some(waiting) = waiting {
            member.annotations_mut().insert(labels::WAITING.to_owned(), waiting);
        }
        match self.0.writer.create(Failpoint::CreateMember, &member).await? {
            Created::New(_) => {
                let (reason, message) = if seed {
                    (Reason::SeedCreated, "which forms the cluster")
                } else if matches!(action, ClusterAction::CreateTrial { .. }) {
                    (
                        Reason::MemberCreated,
                        "whose trial Pod shows whether the spec can start. It never joins",
                    )
                } else {
                    (Reason::MemberCreated, "which joins as learner")
                };
                self.publish_event(key, reason, Some(name), format!("created EtcdMember {name}, {message}"));
                Ok(Outcome::Done)
            }
            // An earlier attempt succeeded after all, or the name is taken. The next reconcile finds out which.
            Created::Exists => Ok(Outcome::Outdated),
        }
    }

    async fn admit_member(&self, key: &MemberKey) -> ActionResult {
        let member = self.stored_member(key).filter(|member| member.metadata.deletion_timestamp.is_none());
        let Some(member) = member else { return Ok(Outcome::Outdated) };
        self.patch_member(&member, json!({ "metadata": { "annotations": { labels::WAITING: null } } })).await
    }

    async fn delete_member(&self, key: &MemberKey, why: Reason) -> ActionResult {
        let Some(member) = self.stored_member(key) else { return Ok(Outcome::Outdated) };
        let deleted =
            self.0.writer.delete::<EtcdMember>(Failpoint::DeleteMember, &Target::of(&*member)?).await?;
        if deleted == Deleted::Requested {
            let message = format!("EtcdMember {} is being removed: {why}", key.name);
            self.publish_event(&key.cluster, Reason::MemberLeaving, Some(&key.name), message);
        }
        Ok(Outcome::Done)
    }

    /// Sets `spec.dormant` of an EtcdMember. A dormant member gets no Pod.
    async fn set_dormant(&self, key: &MemberKey, dormant: bool) -> ActionResult {
        let Some(member) = self.stored_member(key).filter(|m| m.spec.dormant != dormant) else {
            return Ok(Outcome::Outdated);
        };
        self.patch_member(&member, json!({ "spec": { "dormant": dormant } })).await?;
        let name = &key.name;
        let (reason, message) = if dormant {
            let volume = names::pvc(name.as_str());
            (
                Reason::Dormant,
                format!("member {name} is stopped, because replicas is 0. Its data is kept on PVC {volume}"),
            )
        } else {
            (Reason::MemberWoken, format!("member {name} is resumed"))
        };
        self.publish_event(&key.cluster, reason, Some(name), message);
        Ok(Outcome::Done)
    }

    /// Updates a part of an EtcdMember's spec to the target. The permit goes into the same patch, so neither is written
    /// alone.
    async fn update_member(
        &self,
        key: &MemberKey,
        cluster: &EtcdCluster,
        part: Part,
        permit: Option<Permit>,
    ) -> ActionResult {
        let Some(member) = self.stored_member(key) else { return Ok(Outcome::Outdated) };
        let Some(target) = revision::of(cluster) else {
            return Ok(Outcome::Outdated);
        };
        let wanted = match (part, cluster.status.as_ref().and_then(|status| status.observed.as_ref())) {
            (Part::Metadata, Some(recorded)) => resources::with_part(&member, recorded, part),
            (Part::Pod, _) => {
                resources::with_part(&resources::with_part(&member, &target, part), &target, Part::Metadata)
            }
            _ => resources::with_part(&member, &target, part),
        };
        let has_new_metadata = wanted.spec.additional_metadata != member.spec.additional_metadata;
        let spec = change(Some(&member.spec), &wanted.spec);
        let mut change = spec.map_or_else(|| json!({}), |spec| json!({ "spec": spec }));
        if has_new_metadata {
            let entries = |m: &EtcdMember| json!({ "labels": m.metadata.labels, "annotations": m.metadata.annotations });
            // Removed entries become null, which deletes them.
            change["metadata"] =
                patch::diff(&entries(&member), &entries(&wanted)).unwrap_or_else(|| json!({}));
        }
        // This patch increments the generation if it changes the spec.
        let changes = change.get("spec").is_some();
        let generation = convert::generation(&*member) + u64::from(changes);
        if has_new_metadata {
            change["metadata"]["annotations"][labels::METADATA_GENERATION] = json!(generation.to_string());
        }
        if matches!(part, Part::Pod | Part::Irreversible | Part::Quota | Part::Certificates) && changes {
            change["metadata"]["annotations"][labels::POD_GENERATION] = json!(generation.to_string());
        }
        let permit = permit.map(|permit| permit.stored_at(generation));
        if let Some(permit) = &permit {
            change["metadata"]["annotations"][labels::PERMIT] = json!(permit.to_text());
        }
        // Whatever the reason for this restart, it also satisfies a restart that a user has requested.
        let restarts = permit.is_some() || part == Part::Restart;
        if let Some(request) = labels::restart(cluster.annotations()).filter(|_| restarts) {
            change["metadata"]["annotations"][labels::RESTARTED_AT] = json!(request);
        }
        self.patch_member(&member, change).await?;
        if let Some(permit) = permit {
            let message = format!("member {} is being restarted: {}", key.name, permit.reason);
            self.publish_event(&key.cluster, Reason::RollingUpdate, Some(&key.name), message);
        }
        Ok(Outcome::Done)
    }

    /// Patches an EtcdMember's spec or metadata.
    pub(super) async fn patch_member(&self, member: &EtcdMember, change: Value) -> ActionResult {
        self.patch(Failpoint::PatchMember, member, change).await
    }
}

/// The merge patch between two statuses. None when they are equal, so that nothing is written.
fn change<T: serde::Serialize + PartialEq>(before: Option<&T>, after: &T) -> Option<Value> {
    if before == Some(after) {
        return None;
    }
    // Statuses are plain data and always serialize.
    patch::diff_of(before, after).ok().flatten()
}
