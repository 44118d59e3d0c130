//! Builds the objects of a migrated cluster.

use std::collections::BTreeMap;

use etcd_operator_api::{
    EtcdCluster, EtcdClusterStatus, EtcdMember, EtcdMemberSpec, EtcdMemberStatus, EtcdMemberTls,
    ObservedClusterSpec, labels, names,
};
use etcd_operator_core::etcd::ListedMember;
use etcd_operator_kubernetes::resources::{
    owned::OwnedKind as _,
    service::{client_service, headless_service},
};
use k8s_openapi::{
    api::core::v1::{Pod, Service},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::observed::{CLIENT_SERVICE, EtcdState, MIGRATED_FROM, Observed, STANDALONE, etcd};
use crate::{etcd_flags::flags, sources::selectors, steps::controller, translate::Translated};

/// Stands for the UID of an object that does not exist yet, in a plan that is only shown.
pub(crate) const PENDING_UID: &str = "(known when it exists)";

/// The new EtcdCluster. It is paused until the migration has finished.
pub(crate) fn cluster(observed: &Observed, translated: &Translated) -> EtcdCluster {
    let mut cluster = EtcdCluster::new(observed.name(), translated.spec.clone());
    // Until the point of no return, so that a rollback leaves no Secret behind.
    cluster.spec.storage.when_deleted = Some(etcd_operator_api::WhenDeleted::Delete);
    let from = observed.legacy.metadata.uid.clone().unwrap_or_default();
    let mut annotations = BTreeMap::from([
        (MIGRATED_FROM.to_owned(), from),
        (labels::RECONCILE_PAUSED.to_owned(), "true".to_owned()),
    ]);
    if observed.legacy.standalone {
        annotations.insert(STANDALONE.to_owned(), "true".to_owned());
    }
    if translated.peer_auto_tls {
        annotations.insert(labels::PEER_AUTO_TLS.to_owned(), "true".to_owned());
    }
    cluster.metadata.namespace = Some(observed.namespace().to_owned());
    cluster.metadata.uid = Some(PENDING_UID.to_owned());
    if let Some(client) = client(observed, &cluster) {
        annotations.insert(CLIENT_SERVICE.to_owned(), client.to_string());
    }
    cluster.metadata.annotations = Some(annotations);
    cluster
}

/// The new client Service, with the cluster IP, ports, labels and annotations of the old one. It has no owner yet.
fn client(observed: &Observed, cluster: &EtcdCluster) -> Option<Value> {
    let old = selectors::with_numeric_ports(observed, observed.conflicting_service()?);
    let wanted = client_service(cluster, cluster.spec.additional_metadata.as_ref()).ok()?;
    let annotations = labels::merged(BTreeMap::new(), old.annotations());
    let metadata = ObjectMeta {
        labels: old.metadata.labels.clone(),
        annotations: (!annotations.is_empty()).then_some(annotations),
        ..ObjectMeta::default()
    };
    let copy = Service { metadata, spec: old.spec.clone(), status: None };
    let mut copy_now = json!(copy);
    if let Some(repair) = Service::repair(&copy, &wanted) {
        json_patch::merge(&mut copy_now, &repair);
    }
    copy_now["metadata"]["name"] = json!(wanted.name_any());
    copy_now["metadata"]["namespace"] = json!(observed.namespace());
    Some(copy_now)
}

/// The client Service that was saved in the annotation, owned by the cluster.
pub(crate) fn saved_client_service(cluster: &EtcdCluster) -> Option<Value> {
    let mut service: Value = serde_json::from_str(cluster.annotations().get(CLIENT_SERVICE)?).ok()?;
    service["metadata"]["ownerReferences"] = json!([controller(cluster)]);
    Some(service)
}

/// The headless Service of the new operator.
pub(crate) fn headless(cluster: &EtcdCluster) -> Option<Service> {
    headless_service(cluster, cluster.spec.additional_metadata.as_ref()).ok()
}

/// The members' TLS settings: they keep the Secrets that they mount now.
fn member_tls(cluster: &EtcdCluster) -> Option<EtcdMemberTls> {
    let tls = cluster.spec.tls.clone().unwrap_or_default();
    let client = tls.client.unwrap_or_default();
    let peer_secret_ref = tls.peer.and_then(|peer| peer.secret_ref);
    let auto = cluster.annotations().get(labels::PEER_AUTO_TLS).is_some_and(|value| value == "true");
    let tls = EtcdMemberTls {
        client_mtls: client.operator_client_secret_ref.is_some(),
        client_server_secret_ref: client.server_secret_ref,
        peer_auto_tls: auto && peer_secret_ref.is_none(),
        peer_secret_ref,
        ..EtcdMemberTls::default()
    };
    (tls != EtcdMemberTls::default()).then_some(tls)
}

/// The template of every member.
fn target(cluster: &EtcdCluster) -> ObservedClusterSpec {
    ObservedClusterSpec { tls: member_tls(cluster), ..ObservedClusterSpec::from(&cluster.spec) }
}

/// The status that tells the new operator that the cluster exists, so that it never bootstraps another.
pub(crate) fn cluster_status(
    observed: &Observed,
    cluster: &EtcdCluster,
    live: &EtcdState,
) -> EtcdClusterStatus {
    EtcdClusterStatus {
        cluster_id: Some(live.list.cluster_id.to_string()),
        cluster_token: Some(token(observed)),
        ready_members: cluster.spec.replicas,
        selector: Some(labels::as_text(&labels::cluster_selector(observed.name()))),
        auth_enabled: cluster.spec.auth.as_ref().is_some_and(|auth| auth.enabled),
        observed: Some(target(cluster)),
        ..EtcdClusterStatus::default()
    }
}

/// The token that the old operator has given to each member.
fn token(observed: &Observed) -> String {
    let data = observed.state.as_ref().and_then(|state| state.data.as_ref());
    let noted = data.and_then(|data| data.get("ETCD_INITIAL_CLUSTER_TOKEN")).cloned();
    noted.unwrap_or_else(|| format!("{}-{}", observed.name(), observed.namespace()))
}

/// The EtcdMember of a running Pod. The member keeps its name, its address and its data directory.
pub(crate) fn member(
    observed: &Observed,
    cluster: &EtcdCluster,
    live: &EtcdState,
    pod: &Pod,
    subpath: Option<&str>,
) -> EtcdMember {
    let name = pod.name_any();
    let mut spec = EtcdMemberSpec::from_target(observed.name(), token(observed), &target(cluster));
    let entries = live
        .list
        .members
        .iter()
        .flat_map(|member| member.peer_urls.iter().map(|url| url.entries(&member.name)));
    spec.initial_cluster = entries.collect::<Vec<_>>().join(",");
    let extra = cluster.spec.additional_metadata.clone().unwrap_or_default();
    let mut annotations = labels::merged(BTreeMap::new(), &extra.annotations);
    let service = pod.spec.as_ref().and_then(|spec| spec.subdomain.clone()).unwrap_or_default();
    let listed = live.list.members.iter().find(|listed| listed.name == name);
    if let Some(url) = listed.and_then(|listed| listed.peer_urls.first())
        && url.host() != names::host(&name, &service, observed.namespace())
    {
        annotations.insert(labels::PEER_HOST.to_owned(), url.host().to_owned());
    }
    // A later run recognises migrated members by this annotation. Those of a StatefulSet may have no other.
    if observed.legacy.standalone || service != names::headless_service(observed.name()) {
        annotations.insert(labels::HEADLESS_SERVICE_NAME.to_owned(), service);
    }
    if let Some(subpath) = subpath {
        annotations.insert(labels::DATA_DIR_SUBPATH.to_owned(), subpath.to_owned());
    }
    let mut member = EtcdMember::new(&name, spec);
    member.metadata = ObjectMeta {
        namespace: Some(observed.namespace().to_owned()),
        uid: Some(PENDING_UID.to_owned()),
        labels: Some(labels::merged(labels::for_member(observed.name(), &name), &extra.labels)),
        annotations: Some(annotations),
        owner_references: Some(vec![controller(cluster)]),
        finalizers: Some(vec![labels::MEMBER_FINALIZER.to_owned()]),
        ..member.metadata
    };
    member
}

/// The status that ties a member to its Pod and its PVC.
pub(crate) fn member_status(observed: &Observed, name: &str, listed: &ListedMember) -> EtcdMemberStatus {
    // The operator can read the data directory from a Pod only in the old operator's format, and annotations can get lost.
    let data_dir =
        observed.pod(name).filter(|_| observed.legacy.standalone).and_then(|pod| subpath(pod).ok()?);
    EtcdMemberStatus {
        data_dir,
        member_id: Some(listed.id.to_string()),
        pod_name: Some(name.to_owned()),
        pod_uid: observed.pod(name).and_then(|pod| pod.uid()),
        is_voter: true,
        replicas: 1,
        selector: Some(labels::as_text(&labels::member_selector(observed.name(), name))),
        pvc_name: Some(names::pvc(name)),
        pvc_uid: observed.claim(name).and_then(|claim| claim.uid()),
        ..EtcdMemberStatus::default()
    }
}

/// The directory of the volume that has the data. None if it is the volume's root.
///
/// # Errors
/// Why the new operator would not find the data.
pub(crate) fn subpath(pod: &Pod) -> Result<Option<String>, String> {
    let name = pod.name_any();
    let spec = pod.spec.as_ref().ok_or_else(|| format!("Pod {name} has no spec"))?;
    let claim = names::pvc(&name);
    let is_data = |volume: &&k8s_openapi::api::core::v1::Volume| {
        volume.persistent_volume_claim.as_ref().is_some_and(|source| source.claim_name == claim)
    };
    let volume = spec.volumes.iter().flatten().find(is_data).ok_or_else(|| {
        format!(
            "Pod {name} does not use a PVC {claim}, where the new operator looks for its data. Restore a snapshot into a new cluster instead"
        )
    })?;
    let container = etcd(&spec.containers).ok_or_else(|| format!("Pod {name} has no container etcd"))?;
    let mount = container.volume_mounts.iter().flatten().find(|mount| mount.name == volume.name);
    let data = flags(container).remove("data-dir").unwrap_or_default();
    let mount = mount.filter(|mount| mount.sub_path_expr.is_none());
    let below = mount.filter(|mount| mount.sub_path.as_deref().is_none_or(str::is_empty)).and_then(|mount| {
        let rest = data.strip_prefix(mount.mount_path.trim_end_matches('/'))?;
        (rest.is_empty() || rest.starts_with('/')).then(|| rest.trim_matches('/').to_owned())
    });
    match below {
        Some(below) if below.is_empty() => Ok(None),
        Some(below) if labels::data_dir_subpath(&below).is_some() => Ok(Some(below)),
        _ => Err(format!(
            "etcd in Pod {name} has its data in {data:?}, which is not a directory at the top of its volume. Restore a snapshot into a new cluster instead"
        )),
    }
}
