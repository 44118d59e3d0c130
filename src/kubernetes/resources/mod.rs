//! Builds the Kubernetes objects that the operator creates. No I/O, no clock, no randomness.
//!
//! A builder takes the owner of the new object, so that an owner reference is never forgotten. An EtcdMember owns its Pod
//! and PVC. An EtcdCluster owns its EtcdMembers, Services and PDB. The operator owns nothing, so uninstalling it deletes
//! nothing. [`owners`] has the exceptions for objects that hold data.

pub mod additional_metadata;
mod address;
mod agent;
pub mod certificate;
pub(crate) mod client_service;
mod digest;
pub mod flags;
mod member;
pub mod metadata;
pub mod owned;
pub(crate) mod owners;
pub mod pdb;
mod pod;
mod pod_defaults;
pub(crate) mod pre_stop;
mod publish_ip;
mod pvc;
pub(crate) mod revision;
mod scheduling;
pub(crate) mod secret;
pub mod service;
mod snapshot_and_defrag;
pub mod spec_diff;
mod spreading;
mod volumes;
pub(crate) mod waiting;

use std::collections::BTreeMap;

use etcd_operator_api::{AdditionalMetadata, EtcdMember, labels};
use k8s_openapi::{
    api::core::v1::Pod,
    apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference},
};
use kube::Resource;

pub(crate) use address::{
    DATA_DIR_FLAG, connects_with_tls, data_dir, data_dir_subpath, data_uid, withholds_password,
};
pub use address::{client_url, dns_name, peer_url, seed_cluster_id};
pub(crate) use agent::recovery::set_cluster_id;
#[cfg(test)]
pub(crate) use agent::tests::task_of;
pub use agent::{
    AGENT, edit_task, find_limits, prefix_restore_pod,
    retention::{deletion_pod, finding_pod, location_key},
    sample::verification_pod,
    snapshot_pod,
};
pub(crate) use agent::{fit_prefix_restore_pod, prefix_restore_expires};
pub(crate) use agent::{
    inherited::would_repel_members,
    is_restore,
    recorder::{is_as_good, recorder_pod},
    retention::checking_pod,
    sizing::sized_as_member,
    with_helper_settings,
};
pub(crate) use digest::digest;
pub(crate) use member::named_member;
pub use member::{NewMember, member, with_part};
pub(crate) use pod::{JWT_VOLUME, mount_crl, safe_to_evict};
pub use pod::{instruction_annotations, pod, read_instruction, recovery_pod};
pub use pod_defaults::PodSettings;
pub(crate) use pod_defaults::{resources, security_context};
pub use pvc::pvc;
pub(crate) use scheduling::place_successor;
pub use snapshot_and_defrag::{scheduled_defrag, scheduled_snapshot, upgrade_snapshot};
pub(crate) use spreading::Spreading;

/// Why an object cannot be built.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BuildError {
    /// The owner was not read from the API server.
    #[error("{kind} {name:?} has no {field}, so it was not read from the API server and cannot own objects")]
    NotStored { kind: String, name: String, field: &'static str },
    #[error(transparent)]
    Name(#[from] etcd_operator_api::names::NameError),
    /// A snapshot cannot be restored without the agent.
    #[error(
        "the operator does not know its own image, which it needs for a restore or a recovery. Start the operator with --operator-image"
    )]
    NoOperatorImage,
    /// The annotation of a restore in place was edited.
    #[error("the annotation with the revision of the restore is {0:?}, which is no number")]
    NoRevision(String),
    /// A certificate that cannot be signed.
    #[error("{0}")]
    Certificate(String),
    /// A version that this build has no flags for.
    #[error(transparent)]
    Flags(#[from] flags::FlagError),
}

/// The owner's name, namespace and reference, for an object that it controls.
pub(crate) struct Owner<'a> {
    pub(crate) name: &'a str,
    pub(crate) namespace: &'a str,
    pub(crate) uid: &'a str,
    pub(crate) reference: OwnerReference,
}

impl<'a> Owner<'a> {
    pub(crate) fn of<K: Resource<DynamicType = ()>>(object: &'a K) -> Result<Self, BuildError> {
        let meta = object.meta();
        let missing = |field| BuildError::NotStored {
            kind: K::kind(&()).into_owned(),
            name: meta.name.clone().unwrap_or_default(),
            field,
        };
        let name = meta.name.as_deref().ok_or_else(|| missing("metadata.name"))?;
        let namespace = meta.namespace.as_deref().ok_or_else(|| missing("metadata.namespace"))?;
        let uid = meta.uid.as_deref().ok_or_else(|| missing("metadata.uid"))?;
        let reference = OwnerReference {
            api_version: K::api_version(&()).into_owned(),
            kind: K::kind(&()).into_owned(),
            name: name.to_owned(),
            uid: uid.to_owned(),
            controller: Some(true),
            // A foreground deletion of the owner waits for this object.
            block_owner_deletion: Some(true),
        };
        Ok(Self { name, namespace, uid, reference })
    }

    /// Metadata of an object that this owner controls. Our labels and annotations override the user's, and the user's keys
    /// under our prefix are dropped.
    pub(crate) fn meta(
        &self,
        name: String,
        own_labels: BTreeMap<String, String>,
        own_annotations: BTreeMap<String, String>,
        extra: Option<&AdditionalMetadata>,
    ) -> ObjectMeta {
        let none = AdditionalMetadata::default();
        let extra = extra.unwrap_or(&none);
        let mut annotations = additional_metadata::annotations(extra);
        annotations.extend(own_annotations);
        ObjectMeta {
            name: Some(name),
            namespace: Some(self.namespace.to_owned()),
            labels: Some(labels::merged(own_labels, &extra.labels)),
            annotations: (!annotations.is_empty()).then_some(annotations),
            owner_references: Some(vec![self.reference.clone()]),
            ..Default::default()
        }
    }
}

/// Escapes text for a container's argument or variable. The kubelet expands `$(NAME)` and `$$` there, so a spec could
/// otherwise put root's password into a URL or a status.
fn literal(text: &str) -> String {
    text.replace('$', "$$")
}

/// The labels that a member's Pod and PVC must have: the operator's own, and the user's.
pub fn labels_of(member: &EtcdMember) -> BTreeMap<String, String> {
    let own =
        labels::for_member(&member.spec.cluster_name, member.metadata.name.as_deref().unwrap_or_default());
    let extra = member.spec.additional_metadata.as_ref();
    extra.map_or_else(|| own.clone(), |extra| labels::merged(own.clone(), &extra.labels))
}

/// The user's annotations that a member's Pod and PVC must have, and the annotation that lists the user's keys.
pub fn annotations_of(member: &EtcdMember) -> BTreeMap<String, String> {
    let extra = member.spec.additional_metadata.as_ref();
    extra.map(additional_metadata::annotations).unwrap_or_default()
}

/// The labels and annotations that a member's Pod and PVC must have.
pub fn metadata_of(member: &EtcdMember) -> ObjectMeta {
    let (labels, annotations) = (Some(labels_of(member)), Some(annotations_of(member)));
    ObjectMeta { labels, annotations, ..Default::default() }
}

/// [`metadata_of`] for the member's existing Pod. `None` for the helper Pod of a restore, which must not get a member's
/// labels.
pub(crate) fn pod_metadata_of(member: &EtcdMember, pod: &Pod) -> Option<ObjectMeta> {
    let mut wanted = metadata_of(member);
    wanted.annotations.get_or_insert_default().extend(safe_to_evict(member, &pod.metadata));
    (!is_restore(pod)).then_some(wanted)
}

#[cfg(test)]
mod tests;
