//! Builds an EtcdMember. The caller supplies the name's random suffix.

use std::collections::BTreeMap;

use etcd_operator_api::{EtcdCluster, EtcdMember, EtcdMemberSpec, ObservedClusterSpec, labels, names};

use etcd_operator_core::{action::Part, ids::PeerUrl};
use kube::ResourceExt as _;

use super::{BuildError, Owner, additional_metadata, address};
use crate::resources::spec_diff::mounts;

/// What makes one new member different from its siblings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NewMember<'a> {
    /// `<cluster>-<suffix>`. Chosen before any write and never reused, so that a repeated create fails with AlreadyExists.
    pub name: &'a str,
    /// Whether this member bootstraps the cluster.
    pub seed: bool,
}

/// The EtcdMember with one part of its spec updated to the target. A volume's medium and class cannot change, and its size
/// is a separate part.
pub fn with_part(member: &EtcdMember, target: &ObservedClusterSpec, part: Part) -> EtcdMember {
    let (member_before, mut member) = (member, member.clone());
    let had = member.spec.clone();
    let spec = &mut member.spec;
    match part {
        Part::Size => spec.storage.size = target.storage.size.clone(),
        Part::Restart => {}
        Part::Metadata => {
            spec.additional_metadata = target.additional_metadata.clone();
            let now = target.additional_metadata.clone().unwrap_or_default();
            let own =
                labels::for_member(&had.cluster_name, member.metadata.name.as_deref().unwrap_or_default());
            let (ours, theirs) =
                (labels::merged(own, &now.labels), labels::merged(BTreeMap::new(), &now.annotations));
            let had = had.additional_metadata.unwrap_or_default();
            let has = member.metadata.labels.get_or_insert_default();
            additional_metadata::remove_stale(has, &had.labels, &ours);
            has.extend(ours);
            let has = member.metadata.annotations.get_or_insert_default();
            additional_metadata::remove_stale(has, &had.annotations, &theirs);
            has.extend(theirs);
        }
        Part::Irreversible => {
            return with_part(&with_part(member_before, target, Part::Quota), target, Part::Certificates);
        }
        Part::Quota => {
            let quota = target.options.as_ref().and_then(|options| options.quota_backend_bytes);
            spec.options.get_or_insert_default().quota_backend_bytes = quota;
        }
        Part::Certificates => spec.tls = with_part(member_before, target, Part::Pod).spec.tls,
        Part::Pod => {
            *spec = EtcdMemberSpec::from_target(had.cluster_name, had.cluster_token, target);
            spec.storage = had.storage;
            spec.additional_metadata = had.additional_metadata;
            spec.bootstrap = had.bootstrap;
            spec.initial_cluster = had.initial_cluster;
            spec.replicas = had.replicas;
            spec.dormant = had.dormant;
            // A member loses TLS only through the transition stages. Otherwise a target without TLS comes from the Go
            // operator.
            if !mounts(had.tls.as_ref()).is_transitioning() {
                let auto = had.tls.as_ref().is_some_and(|tls| tls.peer_auto_tls);
                spec.tls = target.tls.clone().or(had.tls);
                if let Some(tls) = &mut spec.tls {
                    // This decides the scheme of the peer URL in etcd's member list.
                    tls.peer_auto_tls = auto && tls.peer_secret_ref.is_none();
                }
            }
            spec.restore = had.restore;
        }
    }
    member
}

/// An EtcdMember of `cluster`, copied from the current target. It has our finalizer from its creation.
///
/// Only a seed knows its initial cluster, which is itself. Any other member's stays empty until etcd has added the member,
/// and until then etcd does not start.
///
/// # Errors
/// If the cluster was not read from the API server, or the name is not valid.
pub fn member(
    cluster: &EtcdCluster,
    target: &ObservedClusterSpec,
    new: NewMember<'_>,
) -> Result<EtcdMember, BuildError> {
    let owner = Owner::of(cluster)?;
    // Validates both halves of the name, so that a name from elsewhere is refused.
    let suffix = new.name.strip_prefix(owner.name).and_then(|rest| rest.strip_prefix('-'));
    let name = names::member(owner.name, suffix.unwrap_or(new.name))?;
    let mut member = named_member(cluster, target, name.clone())?;
    if new.seed {
        member.spec.bootstrap = true;
        member.spec.restore = cluster.spec.bootstrap.as_ref().and_then(|bootstrap| bootstrap.restore.clone());
        member.spec.initial_cluster = PeerUrl(address::peer_url(&member)).entries(&name);
    }
    Ok(member)
}

/// Like [`member`], but with any name, and never a seed.
pub(crate) fn named_member(
    cluster: &EtcdCluster,
    target: &ObservedClusterSpec,
    name: String,
) -> Result<EtcdMember, BuildError> {
    let owner = Owner::of(cluster)?;
    let recorded = cluster.status.as_ref().and_then(|status| status.cluster_token.clone());
    let token = recorded.unwrap_or_else(|| names::cluster_token(owner.namespace, owner.name, owner.uid));
    let spec = EtcdMemberSpec::from_target(owner.name, token, target);
    let mut metadata = owner.meta(
        name.clone(),
        labels::for_member(owner.name, &name),
        Default::default(),
        target.additional_metadata.as_ref(),
    );
    // The member's own spec records which keys are the user's.
    if let Some(annotations) = &mut metadata.annotations {
        annotations.remove(labels::ADDITIONAL_METADATA);
    }
    if let Some(request) = labels::restart(cluster.annotations()) {
        // The member is created after the restart request, so its first Pod needs no restart.
        metadata.annotations.get_or_insert_default().insert(labels::RESTARTED_AT.to_owned(), request);
    }
    metadata.annotations = metadata.annotations.filter(|annotations| !annotations.is_empty());
    metadata.finalizers = Some(vec![labels::MEMBER_FINALIZER.to_owned()]);
    Ok(EtcdMember { metadata, spec, status: None })
}
