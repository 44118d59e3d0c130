//! Checks that a cluster's spec has reached every owned object: EtcdMembers, Pods, PVCs, Services and the PDB.

use std::collections::BTreeMap;
use std::fmt::Debug;

use etcd_operator_api::{EtcdCluster, EtcdClusterSpec, EtcdMember, EtcdOptions, labels};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{Container, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::serde::de::DeserializeOwned;
use kube::ResourceExt as _;
use kube::api::ListParams;

use super::Scene;

/// Compares every object of the cluster with its spec as it is now. With `pods` also what only another Pod brings about:
/// under OnDelete a Pod may be older than the spec by right.
///
/// # Errors
/// The first thing that is not right.
pub async fn check(scene: &Scene, name: &str, pods: bool) -> Result<(), String> {
    let cluster = scene.get(name).await;
    let spec = &cluster.spec;
    for member in all::<EtcdMember>(scene, name).await? {
        let (name, has) = (member.name_any(), &member.spec);
        same(&name, "version", &has.version, &spec.version)?;
        same(&name, "resources", &has.resources, &spec.resources)?;
        same(&name, "options", &has.options, &options(&cluster, has.options.as_ref()))?;
        same(&name, "additionalMetadata", &has.additional_metadata, &spec.additional_metadata)?;
        marked(&member, &cluster)?;
    }
    for pod in all::<Pod>(scene, name).await? {
        marked(&pod, &cluster)?;
        let containers = pod.spec.as_ref().map(|s| &*s.containers).unwrap_or_default();
        for container in containers.iter().filter(|_| pods) {
            made_to(&pod.name_any(), container, spec)?;
        }
    }
    for volume in all::<PersistentVolumeClaim>(scene, name).await? {
        marked(&volume, &cluster)?;
    }
    for service in all::<Service>(scene, name).await? {
        marked(&service, &cluster)?;
    }
    for budget in all::<PodDisruptionBudget>(scene, name).await? {
        marked(&budget, &cluster)?;
    }
    Ok(())
}

/// The options of the spec, and what the operator derives. The snapshot count may be lower than the derived one.
fn options(cluster: &EtcdCluster, has: Option<&EtcdOptions>) -> Option<EtcdOptions> {
    let (mut options, status) =
        (cluster.spec.options.clone().unwrap_or_default(), cluster.status_or_default());
    let fitted = has.and_then(|has| has.snapshot_count).min(status.derived_snapshot_count);
    options.quota_backend_bytes = options.quota_backend_bytes.or(status.derived_quota_bytes);
    options.snapshot_count = options.snapshot_count.or(fitted);
    (cluster.spec.options.is_some() || options != EtcdOptions::default()).then_some(options)
}

async fn all<K>(scene: &Scene, cluster: &str) -> Result<Vec<K>, String>
where
    K: kube::Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
{
    let selected = ListParams::default().labels(&labels::as_text(&labels::cluster_selector(cluster)));
    let kind = K::kind(&());
    let found = scene.api::<K>().list(&selected).await.map_err(|e| e.to_string())?.items;
    if found.is_empty() { Err(format!("no {kind} of {cluster}")) } else { Ok(found) }
}

/// The labels and annotations that the spec asks for. What it no longer asks for may stay.
fn marked<K: kube::Resource<DynamicType = ()>>(object: &K, cluster: &EtcdCluster) -> Result<(), String> {
    let name = format!("{} {}", K::kind(&()), object.name_any());
    let Some(wanted) = &cluster.spec.additional_metadata else { return Ok(()) };
    let missing = |has: &BTreeMap<String, String>, wanted: &BTreeMap<String, String>| {
        let missing = wanted.iter().find(|(key, value)| has.get(*key) != Some(value));
        missing.map(|(key, value)| format!("{name}: {key} should be {value}, and is {:?}", has.get(key)))
    };
    let missing = missing(object.labels(), &wanted.labels)
        .or_else(|| missing(object.annotations(), &wanted.annotations));
    missing.map_or(Ok(()), Err)
}

fn made_to(pod: &str, container: &Container, spec: &EtcdClusterSpec) -> Result<(), String> {
    let image = container.image.as_deref().unwrap_or_default();
    if !image.ends_with(&format!(":v{}", spec.version)) {
        return Err(format!("Pod {pod} runs {image}, not {}", spec.version));
    }
    let requests = |of: &Option<_>| {
        of.clone().and_then(|r: k8s_openapi::api::core::v1::ResourceRequirements| r.requests)
    };
    if spec.resources.is_some() {
        same(pod, "requests", &requests(&container.resources), &requests(&spec.resources))?;
    }
    let args = container.args.as_deref().unwrap_or_default();
    for (option, value) in spec.options.iter().flat_map(EtcdOptions::set) {
        let is_set =
            |arg: &String| option.flags.iter().any(|flag| *arg == format!("--{}={value}", flag.name));
        if !args.iter().any(is_set) {
            return Err(format!("Pod {pod} was not started with {}: {value}: {args:?}", option.field));
        }
    }
    Ok(())
}

fn same<T: PartialEq + Debug>(object: &str, what: &str, is: &T, wanted: &T) -> Result<(), String> {
    if is == wanted { Ok(()) } else { Err(format!("{what} of {object}: {is:?}, not {wanted:?}")) }
}
