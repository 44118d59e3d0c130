//! Requests to the API server. Reads are retried; writes are not.

use std::{fmt::Debug, time::Duration};

use etcd_operator_api::{EtcdCluster, EtcdMember, labels, names};
use etcd_operator_core::time::timeouts;
use etcd_operator_kubectl::Failure;
use etcd_operator_kubernetes::client::{
    deadline,
    error::{ApiFailure, Call},
};
use k8s_openapi::{
    NamespaceResourceScope,
    api::{
        apps::v1::StatefulSet,
        core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Secret, Service},
        policy::v1::PodDisruptionBudget,
    },
};
use kube::{
    Client, Resource, ResourceExt as _,
    api::{
        ApiResource, DeleteParams, DynamicObject, GroupVersionKind, ListParams, Patch, PatchParams,
        PostParams, Preconditions, PropagationPolicy,
    },
};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::legacy::{self, LegacyCluster};
use crate::observed::{MIGRATED_FROM, Observed, STANDALONE};
use crate::sources::statefulset::{RELEASE, describe};
use crate::{args::Overrides, certificates::CertificateInfo, steps::Kind};

/// Attempts before a read fails. A transient error is never taken for "not found".
const READ_ATTEMPTS: u32 = 8;

/// The API server.
#[derive(Clone)]
pub(crate) struct Api(pub(crate) Client);

impl Kind {
    fn resource(self) -> ApiResource {
        match self {
            Self::EtcdCluster => ApiResource::erase::<EtcdCluster>(&()),
            Self::EtcdMember => ApiResource::erase::<EtcdMember>(&()),
            Self::ConfigMap => ApiResource::erase::<ConfigMap>(&()),
            Self::Service => ApiResource::erase::<Service>(&()),
            Self::PodDisruptionBudget => ApiResource::erase::<PodDisruptionBudget>(&()),
            Self::PersistentVolumeClaim => ApiResource::erase::<PersistentVolumeClaim>(&()),
            Self::Pod => ApiResource::erase::<Pod>(&()),
            Self::StatefulSet => ApiResource::erase::<StatefulSet>(&()),
            Self::LegacyCluster => {
                let kind = GroupVersionKind::gvk(legacy::GROUP, legacy::VERSION, "EtcdCluster");
                ApiResource::from_gvk_with_plural(&kind, "etcdclusters")
            }
        }
    }
}

pub(crate) fn api_error(doing: String) -> impl FnOnce(ApiFailure) -> Failure {
    move |failure| Failure::Api { doing, why: failure.to_string(), status: None }
}

/// One write, with a timeout and without a retry.
pub(crate) async fn write<T>(call: impl Future<Output = kube::Result<T>>) -> Result<T, ApiFailure> {
    deadline(Call::Write, timeouts::SLOW_WRITE, call).await
}

impl Api {
    async fn read<T, F: Future<Output = kube::Result<T>>>(
        &self,
        call: impl Fn() -> F,
    ) -> Result<T, ApiFailure> {
        let mut attempts = 1;
        loop {
            let answer = deadline(Call::Read, timeouts::API_CALL, call()).await;
            let transient = matches!(answer, Err(ApiFailure::Unreachable(_) | ApiFailure::Throttled { .. }));
            if !transient || attempts == READ_ATTEMPTS {
                return answer;
            }
            attempts += 1;
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }

    /// The object of this name.
    pub(crate) async fn get<K>(&self, namespace: &str, name: &str) -> Result<Option<K>, Failure>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + DeserializeOwned + Debug,
    {
        let api = kube::Api::<K>::namespaced(self.0.clone(), namespace);
        let found = self.read(|| api.get_opt(name)).await;
        found.map_err(api_error(format!("reading {} {namespace}/{name}", K::kind(&()))))
    }

    /// All objects of a namespace, or of all.
    pub(crate) async fn list<K>(
        &self,
        namespace: Option<&str>,
        params: &ListParams,
    ) -> Result<Vec<K>, Failure>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + DeserializeOwned + Debug,
    {
        let api = match namespace {
            Some(namespace) => kube::Api::<K>::namespaced(self.0.clone(), namespace),
            None => kube::Api::<K>::all(self.0.clone()),
        };
        match self.read(|| api.list(params)).await {
            Ok(list) => Ok(list.items),
            Err(ApiFailure::NotFound) => Err(Failure::Refused(format!(
                "the API server has no {}. Install the CRDs of the new operator first: kubectl apply --server-side -f deploy/crds",
                K::plural(&())
            ))),
            Err(failure) => Err(api_error(format!("listing {}", K::plural(&())))(failure)),
        }
    }

    /// Lists a kind of the old API. Empty if that API is not installed, or is of a release without this kind.
    async fn list_legacy(
        &self,
        namespace: Option<&str>,
        kind: &ApiResource,
    ) -> Result<Vec<DynamicObject>, Failure> {
        let api = match namespace {
            Some(namespace) => kube::Api::namespaced_with(self.0.clone(), namespace, kind),
            None => kube::Api::<DynamicObject>::all_with(self.0.clone(), kind),
        };
        let all = ListParams::default();
        match self.read(|| api.list(&all)).await {
            Ok(list) => Ok(list.items),
            Err(ApiFailure::NotFound) => Ok(Vec::new()),
            Err(failure) => Err(api_error(format!("listing {}.{}", kind.plural, kind.group))(failure)),
        }
    }

    /// The clusters of the old API, and unfinished migrations whose old object is gone.
    pub(crate) async fn clusters(&self, namespace: Option<&str>) -> Result<Vec<LegacyCluster>, Failure> {
        let old = self.list_legacy(namespace, &Kind::LegacyCluster.resource()).await?;
        let mut all = old.iter().map(parse_legacy).collect::<Result<Vec<_>, _>>()?;
        for cluster in self.list::<EtcdCluster>(namespace, &ListParams::default()).await? {
            let from = cluster.annotations().get(MIGRATED_FROM).cloned();
            let known = all.iter().any(|legacy| legacy.metadata.uid == from);
            let mut legacy = LegacyCluster::default();
            legacy.metadata.name = cluster.metadata.name.clone();
            legacy.metadata.namespace = cluster.metadata.namespace.clone();
            legacy.metadata.uid = from;
            legacy.standalone = cluster.annotations().contains_key(STANDALONE);
            let observed = Observed { legacy, cluster: Some(cluster), ..Observed::default() };
            if !known && observed.is_in_progress() {
                all.push(observed.legacy);
            }
        }
        Ok(all)
    }

    /// The cluster of a StatefulSet, which its migration may have deleted already.
    pub(crate) async fn statefulset(&self, namespace: &str, name: &str) -> Result<LegacyCluster, Failure> {
        let set: Option<StatefulSet> = self.get(namespace, name).await?;
        let clusters: Vec<EtcdCluster> = self.list(Some(namespace), &ListParams::default()).await?;
        let cluster = clusters.into_iter().find(|cluster| cluster.name_any() == name);
        let begun = cluster.filter(|cluster| cluster.annotations().contains_key(STANDALONE));
        let from = begun.and_then(|cluster| cluster.annotations().get(MIGRATED_FROM).cloned());
        let uid = from.or_else(|| set?.uid()).ok_or_else(|| {
            Failure::Refused(format!(
                "there is no StatefulSet {namespace}/{name}. See kubectl -n {namespace} get statefulsets"
            ))
        })?;
        let mut legacy = LegacyCluster { standalone: true, ..LegacyCluster::default() };
        legacy.metadata.name = Some(name.to_owned());
        legacy.metadata.namespace = Some(namespace.to_owned());
        legacy.metadata.uid = Some(uid);
        Ok(legacy)
    }

    /// The Helm release of the StatefulSet. Helm keeps its records in Secrets.
    async fn release(&self, observed: &Observed) -> Result<Option<String>, Failure> {
        let set = observed.statefulset.as_ref().filter(|_| observed.successor().is_none());
        let Some(annotations) = set.map(|set| set.annotations()) else { return Ok(None) };
        let Some(release) = annotations.get(RELEASE) else { return Ok(None) };
        let home =
            annotations.get("meta.helm.sh/release-namespace").map_or(observed.namespace(), String::as_str);
        if !labels::is_value(release) || !names::is_subdomain(home) {
            return Ok(None);
        }
        let named = ListParams::default().labels(&format!("name={release}"));
        let secrets: Vec<Secret> = self.list(Some(home), &named).await?;
        let is_record = |secret: &Secret| secret.labels().get("owner").is_some_and(|owner| owner == "helm");
        Ok(secrets.iter().any(is_record).then(|| release.clone()))
    }

    /// Reads all objects of a cluster.
    pub(crate) async fn observe(
        &self,
        legacy: &LegacyCluster,
        overrides: &Overrides,
    ) -> Result<Observed, Failure> {
        let meta = &legacy.metadata;
        let (name, namespace) =
            (meta.name.clone().unwrap_or_default(), meta.namespace.clone().unwrap_or_default());
        let (all, here) = (ListParams::default(), Some(namespace.as_str()));
        let old = self.dynamic(Kind::LegacyCluster, &namespace);
        let old = if legacy.standalone { Ok(None) } else { self.read(|| old.get_opt(&name)).await };
        let old = old.map_err(api_error(format!("reading the old EtcdCluster {namespace}/{name}")))?;
        let old = old.as_ref().map(parse_legacy).transpose()?.filter(|old| old.metadata.uid == meta.uid);
        let clusters: Vec<EtcdCluster> = self.list(here, &all).await?;
        let mut observed = Observed {
            legacy_exists: old.is_some(),
            legacy: old.unwrap_or_else(|| legacy.clone()),
            cluster: clusters.into_iter().find(|cluster| cluster.name_any() == name),
            members: self.list(here, &all).await?,
            statefulset: self.get(&namespace, &name).await?,
            pods: self.list(here, &all).await?,
            claims: self.list(here, &all).await?,
            services: self.list(here, &all).await?,
            pdb: self.get(&namespace, &names::disruption_budget(&name)).await?,
            ..Observed::default()
        };
        if legacy.standalone {
            observed.legacy.spec = describe(&observed, overrides);
            observed.pdbs = self.list(here, &all).await?;
            observed.policies = self.list(here, &all).await?;
            observed.release = self.release(&observed).await?;
        } else {
            observed.state = self.get(&namespace, &format!("{name}-cluster-state")).await?;
            if observed.successor().is_none() {
                observed.schedules = self.schedules(&namespace, &name).await?;
            }
        }
        let security = observed.legacy.security();
        let tls = security.tls;
        let peer = tls.peer_secret.clone();
        for secret in [tls.server_secret, tls.client_trusted_ca, tls.peer_secret, tls.peer_trusted_ca] {
            if !secret.is_empty() && !observed.secrets.contains_key(&secret) {
                let content: Option<Secret> = self.get(&namespace, &secret).await?;
                let public =
                    content.map(|content| CertificateInfo::of(&content, &name, &namespace, secret == peer));
                observed.secrets.insert(secret, public);
            }
        }
        if security.enable_auth {
            let root = observed.root_secret(overrides);
            let secret: Option<Secret> = self.get(&namespace, &root).await?;
            let value = secret.as_ref().and_then(|secret| secret.data.as_ref()?.get("password"));
            observed.root_password_refusal =
                value.and_then(|value| etcd_operator_kubernetes::check_password(&root, &value.0).err());
            observed.root_password = secret.map(|secret| password(&secret).is_some());
        }
        Ok(observed)
    }

    async fn schedules(&self, namespace: &str, cluster: &str) -> Result<Vec<String>, Failure> {
        let kind = GroupVersionKind::gvk(legacy::GROUP, legacy::VERSION, "EtcdBackupSchedule");
        let resource = ApiResource::from_gvk_with_plural(&kind, "etcdbackupschedules");
        let mut schedules = self.list_legacy(Some(namespace), &resource).await?;
        schedules.retain(|schedule| schedule.data["spec"]["clusterRef"]["name"] == cluster);
        Ok(schedules.iter().map(|schedule| schedule.name_any()).collect())
    }

    fn dynamic(&self, kind: Kind, namespace: &str) -> kube::Api<DynamicObject> {
        kube::Api::namespaced_with(self.0.clone(), namespace, &kind.resource())
    }

    /// Creates an object. An existing object is left unchanged.
    pub(crate) async fn create(&self, kind: Kind, namespace: &str, object: &Value) -> Result<(), ApiFailure> {
        let object = to_dynamic(kind, object)?;
        let (api, params) = (self.dynamic(kind, namespace), PostParams::default());
        match write(api.create(&params, &object)).await {
            Ok(_) | Err(ApiFailure::AlreadyExists) => Ok(()),
            Err(failure) => Err(failure),
        }
    }

    pub(crate) async fn dry_run_create(
        &self,
        kind: Kind,
        namespace: &str,
        object: &Value,
    ) -> Result<(), ApiFailure> {
        let object = to_dynamic(kind, object)?;
        let (api, params) =
            (self.dynamic(kind, namespace), PostParams { dry_run: true, ..PostParams::default() });
        match self.read(|| api.create(&params, &object)).await {
            Ok(_) | Err(ApiFailure::AlreadyExists | ApiFailure::Conflict(_)) => Ok(()),
            // A webhook without dry-run support is no reason to refuse.
            Err(ApiFailure::Invalid(why)) if why.contains("does not support dry run") => Ok(()),
            Err(failure) => Err(failure),
        }
    }

    pub(crate) async fn create_secret(&self, namespace: &str, secret: &Secret) -> Result<(), ApiFailure> {
        let api = kube::Api::<Secret>::namespaced(self.0.clone(), namespace);
        match write(api.create(&PostParams::default(), secret)).await {
            Ok(_) | Err(ApiFailure::AlreadyExists) => Ok(()),
            Err(failure) => Err(failure),
        }
    }

    pub(crate) async fn patch(
        &self,
        kind: Kind,
        namespace: &str,
        name: &str,
        change: &Value,
        status: bool,
    ) -> Result<(), ApiFailure> {
        let (api, params, patch) =
            (self.dynamic(kind, namespace), PatchParams::default(), Patch::Merge(change));
        if status {
            return write(api.patch_status(name, &params, &patch)).await.map(drop);
        }
        write(api.patch(name, &params, &patch)).await.map(drop)
    }

    pub(crate) async fn delete(
        &self,
        kind: Kind,
        namespace: &str,
        name: &str,
        uid: &str,
        orphan: bool,
    ) -> Result<(), ApiFailure> {
        let policy = if orphan { PropagationPolicy::Orphan } else { PropagationPolicy::Background };
        let params = DeleteParams {
            propagation_policy: Some(policy),
            preconditions: Some(Preconditions { uid: Some(uid.to_owned()), resource_version: None }),
            ..DeleteParams::default()
        };
        let api = self.dynamic(kind, namespace);
        match write(api.delete(name, &params)).await {
            Ok(_) | Err(ApiFailure::NotFound) => Ok(()),
            Err(failure) => Err(failure),
        }
    }
}

fn to_dynamic(kind: Kind, object: &Value) -> Result<DynamicObject, ApiFailure> {
    let (mut object, resource) = (object.clone(), kind.resource());
    object["apiVersion"] = Value::from(resource.api_version);
    object["kind"] = Value::from(resource.kind);
    serde_json::from_value(object).map_err(|error| ApiFailure::Other(error.to_string()))
}

/// The password in a Secret.
pub(crate) fn password(secret: &Secret) -> Option<String> {
    let value = secret.data.as_ref()?.get("password")?;
    String::from_utf8(value.0.clone()).ok().filter(|text| !text.is_empty())
}

fn parse_legacy(object: &DynamicObject) -> Result<LegacyCluster, Failure> {
    let value = serde_json::to_value(object).unwrap_or_default();
    serde_json::from_value(value).map_err(|error| {
        let (namespace, name) = (object.namespace().unwrap_or_default(), object.name_any());
        Failure::Refused(format!(
            "the old EtcdCluster {namespace}/{name} cannot be read: {error}. Choose others with --cluster or --namespace"
        ))
    })
}
