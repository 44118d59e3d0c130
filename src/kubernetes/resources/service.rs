//! Builds and repairs a cluster's two Services. The builders set every field that we own, including defaults, so that a
//! comparison needs no knowledge of defaulting.
//!
//! We own only what members and clients rely on: the selector, publishNotReadyAddresses, our named ports, and our labels and
//! annotations. Users may add ports, labels and annotations, and choose the type. A repair keeps all that, and what the API
//! server or a cloud adds (clusterIP, node ports, IP families), so one patch is always enough.

use std::collections::BTreeMap;

use etcd_operator_api::{AdditionalMetadata, EtcdCluster, labels, names};
use etcd_operator_core::view::ServiceKind;
use k8s_openapi::{
    api::core::v1::{Service, ServicePort, ServiceSpec},
    apimachinery::pkg::util::intstr::IntOrString,
};
use serde_json::{Map, Value, json};

use super::{
    metadata::{exactly, with_metadata},
    owned::OwnedKind,
};
use crate::resources::{BuildError, Owner};

/// The Service of that kind.
///
/// # Errors
/// If the cluster was not read from the API server.
pub fn service(
    cluster: &EtcdCluster,
    kind: ServiceKind,
    extra: Option<&AdditionalMetadata>,
) -> Result<Service, BuildError> {
    match kind {
        ServiceKind::Headless => headless_service(cluster, extra),
        ServiceKind::Client => client_service(cluster, extra),
    }
}

/// The headless Service `<cluster>`: every member's DNS name is under it, from before it is ready,
/// because a starting member must find itself and its peers.
///
/// # Errors
/// If the cluster was not read from the API server.
pub fn headless_service(
    cluster: &EtcdCluster,
    extra: Option<&AdditionalMetadata>,
) -> Result<Service, BuildError> {
    let owner = Owner::of(cluster)?;
    let spec = ServiceSpec {
        cluster_ip: Some("None".to_owned()),
        type_: Some("ClusterIP".to_owned()),
        publish_not_ready_addresses: Some(true),
        selector: Some(labels::cluster_selector(owner.name)),
        ports: Some(vec![port("client", names::CLIENT_PORT), port("peer", names::PEER_PORT)]),
        ..Default::default()
    };
    Ok(build(&owner, names::headless_service(owner.name), spec, extra))
}

/// The client Service `<cluster>-client`, the stable name for clients. It selects only voters that are Ready.
///
/// # Errors
/// If the cluster was not read from the API server.
pub fn client_service(
    cluster: &EtcdCluster,
    extra: Option<&AdditionalMetadata>,
) -> Result<Service, BuildError> {
    let owner = Owner::of(cluster)?;
    let settings = cluster.spec.client_service.clone().unwrap_or_default();
    // Where both set an annotation, two repairs must not undo each other.
    let mut extra = extra.cloned().unwrap_or_default();
    for (key, value) in settings.annotations {
        extra.annotations.entry(key).and_modify(|shared| *shared = value);
    }
    let spec = ServiceSpec {
        type_: Some("ClusterIP".to_owned()),
        // The first family is immutable. `client_service.rs` applies all other settings.
        ip_families: settings.ip_families.first().map(|first| vec![first.clone()]),
        publish_not_ready_addresses: Some(false),
        selector: Some(labels::voter_selector(owner.name)),
        ports: Some(vec![port("client", names::CLIENT_PORT)]),
        ..Default::default()
    };
    Ok(build(&owner, names::client_service(owner.name), spec, Some(&extra)))
}

/// The member that the client Service leaves out for its defragmentation.
pub(crate) fn excluded(service: &Service) -> Option<&str> {
    service.spec.as_ref()?.selector.as_ref()?.get(labels::SERVES_FOR).map(String::as_str)
}

/// See [`etcd_operator_core::view::ClusterView::client_service_keeps_selector`].
pub(crate) fn keeps_selector(service: &Service) -> bool {
    let Some(spec) = &service.spec else { return false };
    let policies = [&spec.internal_traffic_policy, &spec.external_traffic_policy];
    spec.type_.as_deref() == Some("LoadBalancer")
        || policies.into_iter().flatten().any(|policy| policy == "Local")
}

/// The client Service, changed so that it selects no Pod. It keeps its address and its DNS name.
#[must_use]
pub fn closed(mut service: Service) -> Service {
    let selector = service.spec.get_or_insert_default().selector.get_or_insert_default();
    selector.insert(labels::AWAITS_AUTH.to_owned(), "true".to_owned());
    service
}

fn build(owner: &Owner<'_>, name: String, spec: ServiceSpec, extra: Option<&AdditionalMetadata>) -> Service {
    let metadata = owner.meta(name, labels::for_cluster(owner.name), BTreeMap::new(), extra);
    Service { metadata, spec: Some(spec), status: None }
}

fn port(name: &str, port: u16) -> ServicePort {
    let port = i32::from(port);
    ServicePort {
        name: Some(name.to_owned()),
        port,
        target_port: Some(IntOrString::Int(port)),
        protocol: Some("TCP".to_owned()),
        ..Default::default()
    }
}

impl OwnedKind for Service {
    /// clusterIP is immutable, so no patch can make a Service headless.
    fn can_become(live: &Self, wanted: &Self) -> bool {
        is_headless(live) == is_headless(wanted)
    }

    /// An IP family that Kubernetes lacks must not leave the cluster without its Service.
    fn fallback(wanted: &Self) -> Option<Self> {
        let mut plain = wanted.clone();
        plain.spec.as_mut()?.ip_families.take()?;
        Some(plain)
    }

    fn is_closed(live: &Self, wanted: &Self) -> bool {
        let selector = live.spec.as_ref().and_then(|spec| spec.selector.as_ref());
        !is_headless(wanted) && selector.is_some_and(|selector| selector.contains_key(labels::AWAITS_AUTH))
    }

    fn repair(live: &Self, wanted: &Self) -> Option<Value> {
        let (none, empty) = (ServiceSpec::default(), ServiceSpec::default());
        let (has, wants) = (live.spec.as_ref().unwrap_or(&none), wanted.spec.as_ref().unwrap_or(&empty));
        let mut spec = Map::new();
        let mut selector = has.selector.clone();
        // A defragmentation adds and removes this label.
        if let Some(selector) = selector.as_mut().filter(|_| !is_headless(wanted)) {
            selector.remove(labels::SERVES_FOR);
        }
        if selector != wants.selector {
            spec.insert("selector".into(), exactly(has.selector.as_ref(), wants.selector.as_ref()));
        }
        if let Some(ports) = ports(has.ports.as_deref(), wants.ports.as_deref()) {
            spec.insert("ports".into(), json!(ports));
        }
        // ExternalName is the only type that ignores the selector. No other type may have externalName.
        if has.type_.as_deref() == Some("ExternalName") {
            spec.insert("type".into(), json!(wants.type_));
            spec.insert("externalName".into(), Value::Null);
        }
        let (published, publish) = (has.publish_not_ready_addresses, wants.publish_not_ready_addresses);
        if published.unwrap_or(false) != publish.unwrap_or(false) {
            spec.insert("publishNotReadyAddresses".into(), json!(publish.unwrap_or(false)));
        }
        with_metadata(spec, &live.metadata, &wanted.metadata)
    }
}

/// All ports of the Service with ours repaired, because a merge patch replaces the whole list. `None` if ours are correct.
fn ports(has: Option<&[ServicePort]>, wants: Option<&[ServicePort]>) -> Option<Vec<ServicePort>> {
    let (has, wants) = (has.unwrap_or_default(), wants.unwrap_or_default());
    let number = |port: &ServicePort| (port.port, port.protocol.clone().unwrap_or_else(|| "TCP".to_owned()));
    let ours = |port: &ServicePort| (port.name.clone(), number(port), port.target_port.clone());
    if wants.iter().all(|want| has.iter().any(|live| ours(live) == ours(want))) {
        return None;
    }
    // Neither a name nor a number may occur twice, and with more than one port each needs a name.
    let clashes =
        |live: &ServicePort, want: &ServicePort| live.name == want.name || number(live) == number(want);
    let repaired = |want: &ServicePort| {
        let live = has.iter().find(|live| clashes(live, want)).cloned().unwrap_or_default();
        ServicePort { node_port: live.node_port, app_protocol: live.app_protocol, ..want.clone() }
    };
    let added =
        has.iter().filter(|live| live.name.is_some() && !wants.iter().any(|want| clashes(live, want)));
    Some(wants.iter().map(repaired).chain(added.cloned()).collect())
}

fn is_headless(service: &Service) -> bool {
    service.spec.as_ref().and_then(|spec| spec.cluster_ip.as_deref()) == Some("None")
}

#[cfg(test)]
mod tests;
