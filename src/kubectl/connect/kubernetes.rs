//! The API server client, and the lookup of the clusters that a command acts on.

use std::{fmt::Debug, time::Duration};

use etcd_operator_access::{Access, by_name};
use etcd_operator_api::{EtcdCluster, EtcdMember, GROUP, labels, printable};
use k8s_openapi::NamespaceResourceScope;
use kube::{Api, Client, Resource, ResourceExt as _, api::ListParams, core::DeserializeGuard};
use serde::de::DeserializeOwned;

use super::flags::GlobalFlags;
use crate::failure::Failure;

/// For one request to the API server.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The API server client, with the context and namespace of a command.
#[derive(Clone)]
pub struct Kubernetes {
    /// Connects on the first request.
    pub client: Client,
    /// Name of the kubeconfig's context.
    pub context: String,
    /// From the command line, else from the context.
    pub namespace: String,
    /// The global flags of the command line.
    pub flags: GlobalFlags,
}

impl Kubernetes {
    /// Reads the kubeconfig and gets the credentials. Connects on the first request.
    ///
    /// # Errors
    /// [`Failure::Config`] if there is no usable kubeconfig.
    pub async fn open(flags: &GlobalFlags) -> Result<Self, Failure> {
        let unusable = |error: etcd_operator_access::Error| Failure::Config(error.to_string());
        let access = Access::open(flags.kubeconfig.as_deref(), flags.context.as_deref()).await;
        let mut access = access.map_err(unusable)?;
        // No read or write timeout: a port-forward may be idle for long.
        access.config.connect_timeout = Some(Duration::from_secs(10));
        access.config.read_timeout = None;
        access.config.write_timeout = None;
        let client = access.builder().map_err(unusable)?.build();
        let namespace = flags.namespace.clone().filter(|name| !name.is_empty());
        let namespace = namespace.unwrap_or_else(|| access.namespace());
        let context = access.context.unwrap_or_else(|| "in-cluster".to_owned());
        Ok(Self { client, context, namespace, flags: flags.clone() })
    }

    pub(crate) fn api<K>(&self, namespace: &str) -> Api<K>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
    {
        Api::namespaced(self.client.clone(), namespace)
    }

    /// The objects with these names. One that has lost the cluster's label is included, or it would be reported as missing.
    pub(crate) async fn named<K>(
        &self,
        namespace: &str,
        cluster: &str,
        names: Vec<String>,
    ) -> Result<Vec<K>, Failure>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + DeserializeOwned + Debug,
    {
        let labelled = ListParams::default().labels(&labels::as_text(&labels::cluster_selector(cluster)));
        let mut found = list(&self.api::<K>(namespace), &labelled).await?;
        found.retain(|object| names.contains(&object.name_any()));
        for name in names {
            if found.iter().all(|object| object.name_any() != name) {
                let named = ListParams::default().fields(&format!("metadata.name={name}"));
                found.extend(list(&self.api::<K>(namespace), &named).await?);
            }
        }
        Ok(found)
    }

    /// The EtcdMembers of a cluster, oldest first. Selected by `spec.clusterName`, because adopted members may lack the
    /// label.
    pub(crate) async fn members(&self, cluster: &EtcdCluster) -> Result<Vec<EtcdMember>, Failure> {
        let namespace = cluster.namespace().unwrap_or_default();
        let mut members = list(&self.api::<EtcdMember>(&namespace), &ListParams::default()).await?;
        members.retain(|m| m.spec.cluster_name == cluster.name_any());
        members.sort_by_key(|m| (m.creation_timestamp().map(|t| t.0), m.name_any()));
        Ok(members)
    }

    /// The named cluster, or all clusters of the namespace, or those of all namespaces.
    pub(crate) async fn clusters(
        &self,
        name: Option<&str>,
        everywhere: bool,
    ) -> Result<Vec<EtcdCluster>, Failure> {
        if everywhere {
            return list(&Api::all(self.client.clone()), &ListParams::default()).await;
        }
        let Some(name) = name else {
            return list(&self.api(&self.namespace), &ListParams::default()).await;
        };
        let (namespace, name) = name.split_once('/').unwrap_or((&self.namespace, name));
        // Without the CRD the answer is a 404 that `get_opt` takes for an error.
        let read = async {
            match by_name::get(&self.api::<EtcdCluster>(namespace), name).await {
                Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
                read => read.map(Some),
            }
        };
        let found = request(format!("reading EtcdCluster {namespace}/{name}"), read).await?;
        match found {
            Some(cluster) => Ok(vec![cluster]),
            None => {
                let others: Vec<EtcdCluster> = list(&self.api(namespace), &ListParams::default()).await?;
                Err(Failure::refused(not_found(name, namespace, &others)))
            }
        }
    }

    /// The one cluster that a command acts on.
    pub(crate) async fn cluster(&self, name: Option<&str>) -> Result<EtcdCluster, Failure> {
        only_cluster(self.clusters(name, false).await?, &self.namespace).map_err(Failure::Refused)
    }

    /// The namespace and name that a command acts on, and the cluster unless it has been deleted.
    pub(crate) async fn cluster_or_name(
        &self,
        name: Option<&str>,
    ) -> Result<(String, String, Option<EtcdCluster>), Failure> {
        match (self.cluster(name).await, name) {
            (Ok(cluster), _) => {
                Ok((cluster.namespace().unwrap_or_default(), cluster.name_any(), Some(cluster)))
            }
            (Err(Failure::Refused(_)), Some(name)) => {
                let (namespace, name) = name.split_once('/').unwrap_or((&self.namespace, name));
                Ok((namespace.to_owned(), name.to_owned(), None))
            }
            (Err(failure), _) => Err(failure),
        }
    }

    /// The cluster of this name in the command's namespace. None if it does not exist.
    pub(crate) async fn find_cluster(&self, name: &str) -> Result<Option<EtcdCluster>, Failure> {
        let api = self.api(&self.namespace);
        request(format!("reading EtcdCluster {}/{name}", self.namespace), by_name::find(&api, name)).await
    }
}

/// Lists objects. An object that cannot be decoded is skipped with a warning.
#[allow(clippy::print_stderr, reason = "beside the answer, which may be piped")]
pub(crate) async fn list<K>(api: &Api<K>, params: &ListParams) -> Result<Vec<K>, Failure>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + DeserializeOwned + Debug,
{
    let (client, namespace) = (api.clone().into_client(), api.namespace());
    let all = Api::<DeserializeGuard<K>>::all_with(client, &());
    let api = match namespace {
        Some(namespace) => all.constrain(namespace),
        None => all,
    };
    let listed = async {
        match api.list(params).await {
            Err(kube::Error::Api(status)) if status.code == 404 && K::group(&()) == GROUP => Ok(None),
            listed => listed.map(Some),
        }
    };
    let found = request(format!("listing {}", K::plural(&())), listed).await?;
    let found = found.ok_or_else(|| Failure::NoCrd(K::plural(&()).into_owned()))?;
    let read = |object: DeserializeGuard<K>| {
        let name =
            format!("{} {}/{}", K::kind(&()), object.namespace().unwrap_or_default(), object.name_any());
        object
            .0
            .inspect_err(|error| {
                eprintln!(
                    "warning: {name} cannot be decoded and is skipped: {}",
                    printable(&error.to_string(), &[])
                )
            })
            .ok()
    };
    Ok(found.items.into_iter().filter_map(read).collect())
}

/// Awaits one request with a timeout. `doing` describes the request in the error.
pub(crate) async fn request<T>(
    doing: impl Into<String>,
    call: impl Future<Output = kube::Result<T>>,
) -> Result<T, Failure> {
    let doing = doing.into();
    match tokio::time::timeout(TIMEOUT, call).await {
        Ok(result) => result.map_err(|e| Failure::api(doing, &e)),
        Err(_) => {
            Err(Failure::Api { doing, why: format!("the API server did not respond within {TIMEOUT:?}") })
        }
    }
}

/// `namespace/name`.
pub(crate) fn qualified_name(cluster: &EtcdCluster) -> String {
    format!("{}/{}", cluster.namespace().unwrap_or_default(), cluster.name_any())
}

fn names(clusters: &[EtcdCluster]) -> String {
    clusters.iter().map(|c| c.name_any()).collect::<Vec<_>>().join(", ")
}

fn not_found(name: &str, namespace: &str, others: &[EtcdCluster]) -> String {
    let there = if others.is_empty() {
        "The namespace has none. Choose another namespace with -n, or list all with kubectl etcd status -A"
            .to_owned()
    } else {
        format!("The namespace has {}", names(others))
    };
    format!("there is no EtcdCluster {name} in namespace {namespace}. {there}")
}

fn only_cluster(mut clusters: Vec<EtcdCluster>, namespace: &str) -> Result<EtcdCluster, String> {
    match clusters.len() {
        1 => Ok(clusters.remove(0)),
        0 => Err(format!(
            "there is no EtcdCluster in namespace {namespace}. Choose another namespace with -n, or list all with kubectl etcd status -A"
        )),
        n => Err(format!("namespace {namespace} has {n} EtcdClusters: {}. Name one", names(&clusters))),
    }
}

#[cfg(test)]
mod tests {
    use etcd_operator_api::EtcdClusterSpec;

    use super::*;

    fn clusters(names: &[&str]) -> Vec<EtcdCluster> {
        names.iter().map(|name| EtcdCluster::new(name, EtcdClusterSpec::new("3.6.16"))).collect()
    }

    #[test]
    fn without_a_name_the_only_cluster_is_meant_and_never_one_of_several() {
        assert_eq!(only_cluster(clusters(&["db"]), "ns").unwrap().name_any(), "db");
        assert_eq!(
            only_cluster(clusters(&["db", "kv"]), "ns").unwrap_err(),
            "namespace ns has 2 EtcdClusters: db, kv. Name one"
        );
        assert!(only_cluster(Vec::new(), "ns").unwrap_err().contains("-n"));
    }

    #[test]
    fn a_name_that_is_not_there_is_answered_with_those_that_are() {
        assert_eq!(
            not_found("bd", "ns", &clusters(&["db"])),
            "there is no EtcdCluster bd in namespace ns. The namespace has db"
        );
    }
}
