//! The API server client, and the lookup of the clusters that a command acts on.

use std::{
    fmt::Debug,
    io::{IsTerminal as _, Write as _},
    sync::OnceLock,
    time::Duration,
};

use etcd_operator_api::{EtcdCluster, EtcdMember, GROUP, VERSION, labels, printable};
use etcd_operator_kubernetes::client::{connect::ApiServer, error::ConfigError};
use k8s_openapi::NamespaceResourceScope;
use kube::{Api, Client, Resource, ResourceExt as _, api::ListParams, core::DeserializeGuard};
use serde::de::DeserializeOwned;

use super::{GlobalFlags, request};
use crate::{failure::Failure, progress};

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
    /// The namespace of the cluster that the command line names.
    located: OnceLock<String>,
}

impl Kubernetes {
    /// Reads the kubeconfig and gets the credentials. Connects on the first request.
    ///
    /// # Errors
    /// [`Failure::Config`] if there is no usable kubeconfig.
    pub async fn open(flags: &GlobalFlags) -> Result<Self, Failure> {
        let unusable = |error: ConfigError| Failure::Config(error.to_string());
        let mut server =
            ApiServer::load(flags.kubeconfig.as_deref(), flags.context.as_deref()).map_err(unusable)?;
        flags.impersonation.apply(&mut server.config.auth_info);
        // No read or write timeout: a port-forward may be idle for long.
        server.config.connect_timeout = Some(Duration::from_secs(10));
        server.config.read_timeout = None;
        server.config.write_timeout = None;
        // An exec plugin may prompt on the terminal.
        if server.config.auth_info.exec.is_none() || !std::io::stderr().is_terminal() {
            progress::show("logging in to the API server");
        }
        let client = server.log_in().await.map_err(unusable)?.build();
        progress::show("waiting for the API server");
        let namespace = flags.namespace.clone().filter(|name| !name.is_empty());
        let namespace = namespace.unwrap_or_else(|| server.namespace());
        let context = server.context.unwrap_or_else(|| "in-cluster".to_owned());
        Ok(Self { client, context, namespace, flags: flags.clone(), located: OnceLock::new() })
    }

    #[cfg(test)]
    pub(crate) fn with_client(client: Client) -> Self {
        let namespace = client.default_namespace().to_owned();
        Self {
            client,
            context: String::new(),
            namespace,
            flags: GlobalFlags::default(),
            located: OnceLock::new(),
        }
    }

    /// Makes the commands in the text ready to paste, for the cluster that the command acts on.
    pub(crate) fn qualify(&self, text: &str) -> String {
        self.flags.qualify(self.located.get().unwrap_or(&self.namespace), text)
    }

    /// The same client, for a command that goes on with a cluster in this namespace.
    pub(crate) fn moved_to(&self, namespace: &str) -> Self {
        Self { located: namespace.to_owned().into(), ..self.clone() }
    }

    /// The namespace and the name in `db`, `shop/db` or `etcdcluster/db`.
    pub(crate) async fn locate<'a>(&'a self, text: &'a str) -> Result<(&'a str, &'a str), Failure> {
        let own = self.namespace.as_str();
        let (mut namespace, name) = text.split_once('/').unwrap_or((own, text));
        if namespace != own && is_cluster_kind(namespace) {
            // A namespace may have the name of the kind.
            let exists = async |namespace: &str| {
                request("reading", self.api::<EtcdCluster>(namespace).get(name)).await.is_ok()
            };
            match futures::join!(exists(namespace), exists(own)) {
                (false, _) => namespace = own,
                (true, false) => {}
                (true, true) => {
                    return Err(Failure::refused(format!(
                        "{text} can mean EtcdCluster {name} in namespace {namespace} or in namespace {own}. Write only {name}, and choose with -n"
                    )));
                }
            }
        }
        self.located.get_or_init(|| namespace.to_owned());
        Ok((namespace, name))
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
        self.complete(namespace, self.labelled(namespace, cluster).await?, names).await
    }

    /// The objects with the cluster's label.
    pub(crate) async fn labelled<K>(&self, namespace: &str, cluster: &str) -> Result<Vec<K>, Failure>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + DeserializeOwned + Debug,
    {
        let labelled = ListParams::default().labels(&labels::as_text(&labels::cluster_selector(cluster)));
        list(&self.api::<K>(namespace), &labelled).await
    }

    /// Those of `found` that have these names, and the others with these names.
    pub(crate) async fn complete<K>(
        &self,
        namespace: &str,
        mut found: Vec<K>,
        names: Vec<String>,
    ) -> Result<Vec<K>, Failure>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + DeserializeOwned + Debug,
    {
        found.retain(|object| names.contains(&object.name_any()));
        for name in names {
            if found.iter().all(|object| object.name_any() != name) {
                let named = ListParams::default().fields(&format!("metadata.name={name}"));
                found.extend(list(&self.api::<K>(namespace), &named).await?);
            }
        }
        Ok(found)
    }

    /// The EtcdMembers of a cluster, oldest first. Adopted members may lack the label.
    pub(crate) async fn members(&self, cluster: &EtcdCluster) -> Result<Vec<EtcdMember>, Failure> {
        let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
        let (api, unlabelled) =
            (self.api(&namespace), ListParams::default().labels(&format!("!{}", labels::CLUSTER)));
        let (mut members, others) =
            futures::try_join!(self.labelled::<EtcdMember>(&namespace, &name), list(&api, &unlabelled))?;
        members.extend(others);
        members.retain(|m| m.spec.cluster_name == name);
        members.sort_by_key(|m| (m.creation_timestamp().map(|t| t.0), m.name_any()));
        // A member that gets its label meanwhile is in both lists.
        members.dedup_by_key(|m| m.name_any());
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
        let (namespace, name) = self.locate(name).await?;
        // Without the CRD the answer is a 404 that `get_opt` takes for an error.
        let read = async {
            match self.api::<EtcdCluster>(namespace).get(name).await {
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
                let (namespace, name) = self.locate(name).await?;
                Ok((namespace.to_owned(), name.to_owned(), None))
            }
            (Err(failure), _) => Err(failure),
        }
    }

    /// The cluster of this name in the command's namespace. None if it does not exist.
    pub(crate) async fn find_cluster(&self, name: &str) -> Result<Option<EtcdCluster>, Failure> {
        let api = self.api(&self.namespace);
        request(format!("reading EtcdCluster {}/{name}", self.namespace), api.get_opt(name)).await
    }
}

/// Lists objects. An object that cannot be decoded is skipped with a warning.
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
                let why = printable(&error.to_string(), &[]);
                let warn =
                    || writeln!(std::io::stderr(), "warning: {name} cannot be decoded and is skipped: {why}");
                let _ = progress::suspend(warn);
            })
            .ok()
    };
    Ok(found.items.into_iter().filter_map(read).collect())
}

/// Whether kubectl takes this for EtcdClusters before a slash: the singular, the plural or the short name, in any case, and
/// optionally with the version and the start of the group.
pub(crate) fn is_cluster_kind(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    let (resource, group) = text.split_once('.').unwrap_or((&text, ""));
    let group = group.strip_prefix(VERSION).and_then(|rest| rest.strip_prefix('.')).unwrap_or(group);
    ["etcdcluster", "etcdclusters", "etcdc"].contains(&resource) && GROUP.starts_with(group)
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
    fn the_kind_is_known_in_each_spelling_of_kubectl_and_a_namespace_is_not() {
        for kind in ["etcdcluster", "EtcdCluster", "etcdclusters", "etcdc"] {
            for group in
                [String::new(), ".etcd-operator".into(), format!(".{GROUP}"), format!(".{VERSION}.{GROUP}")]
            {
                assert!(is_cluster_kind(&format!("{kind}{group}")), "{kind}{group}");
            }
        }
        assert!(
            !["etcd", "etcdcluster-2", "etcdmember", "etcdclusters.etcd.io"].into_iter().any(is_cluster_kind)
        );
    }

    #[test]
    fn a_name_that_is_not_there_is_answered_with_those_that_are() {
        assert_eq!(
            not_found("bd", "ns", &clusters(&["db"])),
            "there is no EtcdCluster bd in namespace ns. The namespace has db"
        );
    }
}
