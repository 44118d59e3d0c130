//! Converts the objects that former members have left behind into core's values, and builds the EtcdMember that adopts them.

use std::sync::Arc;

use etcd_operator_api::{
    EtcdCluster, EtcdMember, ObservedClusterSpec, StorageMedium, VolumeRecord, labels, names,
};
use etcd_operator_core::{
    former::{AdoptionBlocker, FormerMember, Ownership},
    ids::PeerUrl,
    spec::Permit,
};
use k8s_openapi::{
    api::core::v1::{PersistentVolumeClaim, Pod},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kube::ResourceExt as _;
use serde_json::json;

use crate::resources::revision;
use crate::{
    cache::CacheEntry,
    client::owner_refs::{controller_uid, is_controlled_by},
    convert::{generation, recorded_settings, time::from_api, volume_record},
    resources::{self, BuildError, PodSettings, owners, spec_diff},
};

/// The objects of one former member.
#[derive(Clone)]
pub(crate) struct Leftovers {
    pub(crate) name: String,
    pub(crate) member: Option<Arc<EtcdMember>>,
    pub(crate) pod: Option<CacheEntry>,
    pub(crate) pvc: Option<CacheEntry>,
}

impl Leftovers {
    /// Whether the object has the label of this member, or needs none.
    fn is_of(&self, meta: &ObjectMeta) -> bool {
        let component = meta.labels.as_ref().and_then(|all| all.get(labels::COMPONENT));
        self.member.is_some() || component == Some(&self.name)
    }

    /// Whether the PVC has all labels that an adoption needs.
    fn is_labelled(&self, pvc: &ObjectMeta, cluster: &EtcdCluster) -> bool {
        self.is_of(pvc) && owners::is_labelled(pvc, &cluster.name_any())
    }

    /// The Pod and the PVC. Objects that only share a member's name and the cluster's label are foreign, unless they may hold data.
    fn open(&self, cluster: &EtcdCluster) -> (Option<Arc<Pod>>, Option<Arc<PersistentVolumeClaim>>) {
        let pod = self.pod.as_ref().and_then(CacheEntry::open::<Pod>).filter(|pod| self.is_of(&pod.metadata));
        let pvc = self.pvc.as_ref().and_then(CacheEntry::open::<PersistentVolumeClaim>);
        let counts =
            |meta: &ObjectMeta| self.is_labelled(meta, cluster) || may_hold_data(meta, &cluster.name_any());
        (pod, pvc.filter(|pvc| counts(&pvc.metadata)))
    }

    fn is_in_memory(&self, pod: Option<&Pod>) -> bool {
        let mounts_none = |pod: &Pod| {
            let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
            self.pvc.is_none() && !volumes.any(|volume| volume.persistent_volume_claim.is_some())
        };
        match &self.member {
            Some(member) => member.spec.storage.medium == StorageMedium::Memory,
            None => pod.is_some_and(mounts_none),
        }
    }
}

/// Whether a PVC may hold the data of this cluster, whichever labels it lacks: it has the name of a member's PVC, and nothing says
/// that it is another's.
pub(crate) fn may_hold_data(pvc: &ObjectMeta, cluster: &str) -> bool {
    let member = pvc.name.as_deref().and_then(names::member_of_pvc);
    let Some(suffix) = member.and_then(|member| member.strip_prefix(cluster)?.strip_prefix('-')) else {
        return false;
    };
    let label = |key: &str| pvc.labels.as_ref().and_then(|all| all.get(key));
    // Migrated members have the ordinals of a StatefulSet. The PVCs of a StatefulSet that exists have its labels.
    let is_migrated = suffix.parse::<u8>().is_ok()
        && (pvc.labels.iter().flatten().next().is_none() || VolumeRecord::of(pvc).is_some());
    let is_free = controller_uid(pvc).is_none() && label(labels::CLUSTER).is_none_or(|name| name == cluster);
    let is_wanted = pvc.deletion_timestamp.is_none() && !owners::is_left_behind(pvc);
    (names::member(cluster, suffix).is_ok() || is_migrated) && is_free && is_wanted
}

/// Core's view of the leftovers. None if they do not concern this cluster.
pub(crate) fn view(left: &Leftovers, cluster: &EtcdCluster) -> Option<FormerMember> {
    let ((pod, pvc), member) = (left.open(cluster), left.member.as_deref());
    // The operator has removed its finalizer, and only another one holds the EtcdMember.
    let released = |member: &EtcdMember| {
        member.metadata.deletion_timestamp.is_some()
            && !member.finalizers().iter().any(|f| f == labels::MEMBER_FINALIZER)
    };
    // Such as that of a first member that was replaced before it ran. It cannot be adopted, and no former cluster left it.
    let is_discarded = |pvc: &PersistentVolumeClaim| {
        pvc.metadata.deletion_timestamp.is_some()
            && pvc.metadata.creation_timestamp >= cluster.metadata.creation_timestamp
    };
    if pod.is_none() && pvc.as_deref().is_none_or(is_discarded) && member.is_none_or(released) {
        return None;
    }
    let of = |meta: &ObjectMeta, owner: Option<&str>| {
        let free = owners::is_orphan(meta, cluster.metadata.uid.as_deref())
            || owner.is_some_and(|uid| is_controlled_by(meta, uid));
        if free && meta.deletion_timestamp.is_none() { Ownership::Orphan } else { Ownership::Taken }
    };
    let of_member = member.map_or(Ownership::Absent, |member| of(&member.metadata, None));
    let owner =
        member.filter(|_| of_member == Ownership::Orphan).and_then(|member| member.metadata.uid.as_deref());
    let record = pvc.as_ref().and_then(|pvc| VolumeRecord::of(&pvc.metadata));
    let suffix = left.name.strip_prefix(&format!("{}-", cluster.name_any()));
    let obstacle = match &record {
        _ if pvc.as_ref().is_some_and(|pvc| owners::is_left_behind(&pvc.metadata)) => {
            Some(AdoptionBlocker::LeftBehind)
        }
        _ if pvc.as_ref().is_some_and(|pvc| !left.is_labelled(&pvc.metadata, cluster)) => {
            Some(AdoptionBlocker::NoLabels)
        }
        Some(record) if cluster.namespace().as_ref() != Some(&record.namespace) => {
            Some(AdoptionBlocker::Namespace(record.namespace.chars().take(63).collect()))
        }
        None if member.is_none()
            && suffix.is_none_or(|suffix| names::member(&cluster.name_any(), suffix).is_err()) =>
        {
            Some(AdoptionBlocker::NoRecord)
        }
        _ if volume_record::asks_for_other_data(cluster, record.as_ref()) => {
            Some(AdoptionBlocker::RestoreSource)
        }
        _ if pvc.is_some() && cluster.spec.storage.medium == StorageMedium::Memory => {
            Some(AdoptionBlocker::Medium)
        }
        _ => None,
    };
    let version = record.as_ref().map(|record| &record.version).or(member.map(|member| &member.spec.version));
    let token = cluster.status.as_ref().and_then(|status| status.cluster_token.as_ref());
    Some(FormerMember {
        name: left.name.clone().into(),
        member: of_member,
        pod: pod.as_ref().map_or(Ownership::Absent, |pod| of(&pod.metadata, owner)),
        pvc: pvc.as_ref().map_or(Ownership::Absent, |pvc| of(&pvc.metadata, owner)),
        memory: left.is_in_memory(pod.as_deref()),
        voter_label: pod.as_ref().is_some_and(|pod| pod.labels().contains_key(labels::ROLE)),
        cluster_id: record.as_ref().and_then(|record| record.cluster_id.parse().ok()),
        recovered: record.as_ref().and_then(|record| record.recovery.as_ref()).map(from_api),
        version: version.and_then(|version| version.parse().ok()),
        // Two migrated clusters of one name have the same token, but a member of the first is older than the second.
        same_token: member.is_some_and(|member| {
            token == Some(&member.spec.cluster_token)
                && member.metadata.creation_timestamp >= cluster.metadata.creation_timestamp
        }),
        obstacle,
    })
}

/// The metadata that makes an existing EtcdMember belong to the cluster.
pub(crate) fn owned(left: &Leftovers, member: &EtcdMember, cluster: &EtcdCluster) -> ObjectMeta {
    let (pod, pvc) = left.open(cluster);
    let data = match member.spec.storage.medium {
        StorageMedium::Memory => pod.map(|pod| pod.metadata.clone()),
        StorageMedium::Volume => pvc.map(|pvc| pvc.metadata.clone()),
    };
    // The member has lost only its owner, so its record is still valid.
    let same = data.is_some_and(|data| owners::is_claimed(&data, member));
    let mut meta = member.metadata.clone();
    owners::set(&mut meta, owners::of_cluster_object(cluster));
    let finalizers = meta.finalizers.get_or_insert_default();
    if !finalizers.iter().any(|finalizer| finalizer == labels::MEMBER_FINALIZER) {
        finalizers.push(labels::MEMBER_FINALIZER.to_owned());
    }
    let annotations = meta.annotations.get_or_insert_default();
    let bound = resources::data_uid(member).filter(|_| same).unwrap_or_default();
    annotations.insert(labels::ADOPTED.to_owned(), bound.to_owned());
    // A restored object counts its generations from 1 again. No Pod could ever be new enough for these.
    let now = generation(member);
    annotations.retain(|key, value| match key.as_str() {
        labels::POD_GENERATION | labels::METADATA_GENERATION => {
            value.parse::<u64>().is_ok_and(|generation| generation <= now)
        }
        labels::PERMIT => Permit::from_text(value).is_some_and(|permit| permit.generation <= now),
        _ => true,
    });
    meta
}

/// The EtcdMember for a member that has none. What its data depends on comes from the record of its PVC, or from the member `like`.
/// Until the cluster has a target, so do its Pod settings: the spec then reaches the member as an edit.
///
/// # Errors
/// If the cluster was not read from the API server.
pub(crate) fn member(
    left: &Leftovers,
    like: Option<&EtcdMember>,
    cluster: &EtcdCluster,
    settings: &PodSettings,
) -> Result<EtcdMember, BuildError> {
    let (pod, pvc) = left.open(cluster);
    let mut target = revision::unless_paused(cluster, &ObservedClusterSpec::from(&cluster.spec)).into_owned();
    let (status, observed) = (cluster.status.as_ref(), revision::of(cluster));
    let observed = observed.as_deref();
    target.tls = observed.and_then(|observed| observed.tls.clone());
    let followed = observed.filter(|_| status.is_some_and(|status| status.cluster_id.is_some()));
    if let Some(observed) = followed {
        target.options.clone_from(&observed.options);
    }
    let memory = like.map_or_else(
        || left.is_in_memory(pod.as_deref()),
        |like| like.spec.storage.medium == StorageMedium::Memory,
    );
    target.storage.medium = if memory { StorageMedium::Memory } else { StorageMedium::Volume };
    if let Some(has) = pvc.as_ref().and_then(|pvc| pvc.spec.as_ref()).filter(|_| like.is_none()) {
        let size =
            has.resources.as_ref().and_then(|resources| resources.requests.as_ref()?.get("storage").cloned());
        target.storage.size = size.unwrap_or(target.storage.size);
        // The API server has written the name of the default class into the PVC.
        target.storage.storage_class_name =
            target.storage.storage_class_name.and(has.storage_class_name.clone());
    }
    let mut address = Vec::new();
    if let Some(like) = like {
        target.tls.clone_from(&like.spec.tls);
        address.push((
            labels::HEADLESS_SERVICE_NAME,
            like.annotations().get(labels::HEADLESS_SERVICE_NAME).cloned(),
        ));
    } else if let Some(record) = pvc.and_then(|pvc| VolumeRecord::of(&pvc.metadata)) {
        (target.version, target.tls) = (record.version, record.tls);
        if let Some(recorded) = record.pod_settings.filter(|_| followed.is_none()) {
            target = recorded_settings::within(&target, &recorded, settings).unwrap_or(target);
        }
        if record.quota_backend_bytes.is_some() || target.options.is_some() {
            target.options.get_or_insert_default().quota_backend_bytes = record.quota_backend_bytes;
        }
        if let Some(count) = record.snapshot_count {
            target.options.get_or_insert_default().snapshot_count = Some(count);
        }
        address.extend([
            (labels::DATA_DIR_SUBPATH, record.data_dir),
            (labels::HEADLESS_SERVICE_NAME, record.headless_service),
            (labels::PEER_HOST, record.peer_host),
        ]);
    }
    let mut member = resources::named_member(cluster, &target, left.name.clone())?;
    let annotations = address.into_iter().chain([(labels::ADOPTED, Some(String::new()))]);
    member.annotations_mut().extend(annotations.filter_map(|(key, value)| Some((key.to_owned(), value?))));
    member.spec.initial_cluster = PeerUrl(resources::peer_url(&member)).entries(&left.name);
    member.spec.dormant = cluster.spec.replicas == 0;
    Ok(member)
}

/// Whether the spec has had its TLS since before any member started under this EtcdCluster. No client was promised a plain port
/// then, whatever the adopted volumes record.
pub(crate) fn predates_clients(cluster: &EtcdCluster, members: &[Arc<EtcdMember>]) -> bool {
    let is_newer =
        |member: &Arc<EtcdMember>| member.metadata.creation_timestamp >= cluster.metadata.creation_timestamp;
    cluster.metadata.generation == Some(1)
        && cluster.spec.tls.as_ref().is_some_and(|tls| tls.client.is_some())
        && members.iter().any(|member| owners::is_adopted(member))
        && members.iter().all(is_newer)
}

/// The value of [`labels::MEMBER_SPEC`] for a Pod of this member.
pub(crate) fn member_spec(member: &EtcdMember) -> String {
    let pod = spec_diff::pod_settings(&ObservedClusterSpec::from(&member.spec));
    let hash = resources::digest(&json!([member.spec.version, pod, member.spec.tls]).to_string());
    format!("{}/{hash}", member.uid().unwrap_or_default())
}

/// Whether a Pod that a former EtcdMember created matches this member's spec. None for any other Pod.
pub(crate) fn is_as_specified(pod: &Pod, member: &EtcdMember) -> Option<bool> {
    let (uid, hash) = pod.annotations().get(labels::MEMBER_SPEC)?.split_once('/')?;
    (member.metadata.uid.as_deref() != Some(uid)).then(|| member_spec(member).ends_with(&format!("/{hash}")))
}

/// Whether this member has created the Pod, from the settings that its spec has now.
pub(crate) fn matches_spec(pod: &Pod, member: &EtcdMember) -> bool {
    // Only a member that was ever updated is worth the hash.
    member.annotations().contains_key(labels::POD_GENERATION)
        && pod.annotations().get(labels::MEMBER_SPEC).is_some_and(|value| *value == member_spec(member))
}

/// The value of [`labels::CERTIFICATES`] for a Pod of this member.
pub(crate) fn certificates(member: &EtcdMember) -> String {
    Vec::from_iter(super::tls::mounted([member])).join(",")
}

/// Whether the Pod is known to mount other Secrets with certificates than the member's spec names.
pub(crate) fn lacks_certificates(pod: &Pod, member: &EtcdMember) -> bool {
    pod.annotations().get(labels::CERTIFICATES).is_some_and(|has| *has != certificates(member))
}

/// Likewise, for the peer port alone.
pub(crate) fn lacks_peer_certificate(pod: &Pod, member: &EtcdMember) -> bool {
    let wanted = member.spec.tls.as_ref().and_then(|tls| tls.peer_secret_ref.as_ref());
    let mounted = pod.annotations().get(labels::CERTIFICATES);
    mounted.zip(wanted).is_some_and(|(mounted, wanted)| !mounted.split(',').any(|name| name == wanted.name))
}

#[cfg(test)]
mod tests;
