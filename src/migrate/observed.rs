//! The observed state of one cluster: its objects in both APIs, and what its etcd reports.

use std::collections::{BTreeMap, BTreeSet};

use etcd_operator_api::{API_VERSION, EtcdCluster, EtcdMember, labels, names};
use etcd_operator_core::etcd::{MemberList, MemberStatus};
use k8s_openapi::{
    api::{
        apps::v1::StatefulSet,
        core::v1::{ConfigMap, Container, PersistentVolumeClaim, Pod, Service},
        networking::v1::NetworkPolicy,
        policy::v1::PodDisruptionBudget,
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kube::{Resource, ResourceExt as _};

use crate::{args::Overrides, certificates::CertificateInfo, legacy::LegacyCluster};

/// On an EtcdCluster: UID of the cluster of the old API that it continues.
pub const MIGRATED_FROM: &str = "etcd-operator.cozystack.io/migrated-from";
/// On an EtcdCluster: it continues a standalone StatefulSet, whose UID is in [`MIGRATED_FROM`].
pub const STANDALONE: &str = "etcd-operator.cozystack.io/migrated-statefulset";
/// On an EtcdCluster during its migration: the saved client Service, whose cluster IP is released for a moment.
pub const CLIENT_SERVICE: &str = "etcd-operator.cozystack.io/migrated-client-service";

/// The current objects of one cluster. The lists cover the whole namespace.
#[derive(Debug, Clone, Default)]
pub struct Observed {
    /// The cluster of the old API. If it is gone, only its name, namespace and UID.
    pub legacy: LegacyCluster,
    /// Whether the cluster of the old API still exists.
    pub legacy_exists: bool,
    /// The cluster of the same name in the new API.
    pub cluster: Option<EtcdCluster>,
    /// EtcdMembers.
    pub members: Vec<EtcdMember>,
    /// The StatefulSet of the cluster's name.
    pub statefulset: Option<StatefulSet>,
    /// Pods.
    pub pods: Vec<Pod>,
    /// PersistentVolumeClaims.
    pub claims: Vec<PersistentVolumeClaim>,
    /// Services.
    pub services: Vec<Service>,
    /// The PodDisruptionBudget of the cluster's name.
    pub pdb: Option<PodDisruptionBudget>,
    /// PodDisruptionBudgets. Read for a standalone StatefulSet only.
    pub pdbs: Vec<PodDisruptionBudget>,
    /// NetworkPolicies. Read for a standalone StatefulSet only.
    pub policies: Vec<NetworkPolicy>,
    /// The Helm release of the StatefulSet, if Helm still has a record of it.
    pub release: Option<String>,
    /// The ConfigMap that containers of the old operator read at each start.
    pub state: Option<ConfigMap>,
    /// Names of the old API's EtcdBackupSchedules for this cluster.
    pub schedules: Vec<String>,
    /// The public parts of the TLS Secrets. None for a Secret that does not exist.
    pub secrets: BTreeMap<String, Option<CertificateInfo>>,
    /// Whether the Secret for root has a password. None if there is no such Secret.
    pub root_password: Option<bool>,
    /// Why the operator would refuse that password.
    pub root_password_refusal: Option<String>,
}

/// What the cluster's etcd reports.
#[derive(Debug, Clone)]
pub struct EtcdState {
    /// Its members, by a linearizable read.
    pub list: MemberList,
    /// Each member's status, by Pod name.
    pub statuses: BTreeMap<String, Result<MemberStatus, String>>,
    /// A revision that a linearizable read has reached.
    pub revision: i64,
    /// The result of logging in as root.
    pub root: RootAuth,
}

/// The result of logging in to etcd as root, with the password from the Secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RootAuth {
    /// Authentication is disabled.
    AuthDisabled,
    /// Root has no password and authenticates only by certificate.
    NoPassword,
    /// Root has a different password, which clients may be using.
    WrongPassword,
    /// The login succeeded.
    Accepted,
}

impl Observed {
    /// Name of the cluster in both APIs.
    pub fn name(&self) -> &str {
        self.legacy.metadata.name.as_deref().unwrap_or_default()
    }

    /// Namespace of the cluster.
    pub fn namespace(&self) -> &str {
        self.legacy.metadata.namespace.as_deref().unwrap_or_default()
    }

    /// The new EtcdCluster, if a migration of this cluster has created it.
    pub(crate) fn successor(&self) -> Option<&EtcdCluster> {
        let of_this = |cluster: &&EtcdCluster| {
            let from = cluster.annotations().get(MIGRATED_FROM);
            from.is_some() && from == self.legacy.metadata.uid.as_ref()
        };
        self.cluster.as_ref().filter(of_this)
    }

    /// Whether the new EtcdCluster is still paused, which means that the migration is unfinished.
    pub(crate) fn is_in_progress(&self) -> bool {
        self.successor().is_some_and(EtcdCluster::is_reconcile_paused)
    }

    /// The EtcdMembers with this cluster's name.
    pub(crate) fn own_members(&self) -> impl Iterator<Item = &EtcdMember> {
        self.members.iter().filter(|m| m.spec.cluster_name == self.name())
    }

    /// The EtcdMembers that a migration has created.
    pub(crate) fn adopted(&self) -> impl Iterator<Item = &EtcdMember> {
        let marks = [labels::DATA_DIR_SUBPATH, labels::HEADLESS_SERVICE_NAME];
        self.own_members().filter(move |m| marks.iter().any(|mark| m.annotations().contains_key(*mark)))
    }

    /// Whether the StatefulSet is deleted or terminating.
    pub(crate) fn is_past_point_of_no_return(&self) -> bool {
        self.statefulset.as_ref().is_none_or(|set| set.metadata.deletion_timestamp.is_some())
    }

    /// Whether a Service belongs to this cluster.
    pub(crate) fn has(&self, service: &Service) -> bool {
        if self.legacy.standalone {
            return self.selects_all_members(service);
        }
        is_owned_by(&service.metadata, &self.own_uids())
    }

    pub(crate) fn is_member(&self, pod: &Pod) -> bool {
        self.ordinals().contains(&pod.name_any())
            || self.adopted().any(|m| m.metadata.name == pod.metadata.name)
    }

    pub(crate) fn member_pods(&self) -> impl Iterator<Item = &Pod> {
        self.pods.iter().filter(|pod| self.is_member(pod))
    }

    /// Whether the Service selects the cluster as a whole, rather than single members.
    pub(crate) fn selects_all_members(&self, service: &Service) -> bool {
        self.member_pods().next().is_some()
            && self.member_pods().all(|pod| selects(service, pod))
            && !PER_POD_LABELS.iter().any(|key| selector(service).contains_key(*key))
    }

    /// The old client Service, if it has the name that the new operator needs for its headless Service.
    pub(crate) fn conflicting_service(&self) -> Option<&Service> {
        self.service(&names::headless_service(self.name())).filter(|service| !is_headless(service))
    }

    /// The Secret with root's password. Once the new EtcdCluster exists, the Secret of its spec.
    pub(crate) fn root_secret(&self, overrides: &Overrides) -> String {
        let auth = self.successor().and_then(|cluster| cluster.spec.auth.as_ref());
        let in_spec = auth.and_then(|auth| auth.root_secret(self.name()));
        let named = in_spec.or_else(|| overrides.auth_secret.clone());
        named.unwrap_or_else(|| format!("{}-root-credentials", self.name()))
    }

    pub(crate) fn service(&self, name: &str) -> Option<&Service> {
        by_name(&self.services, name)
    }

    pub(crate) fn pod(&self, name: &str) -> Option<&Pod> {
        by_name(&self.pods, name)
    }

    pub(crate) fn claim(&self, member: &str) -> Option<&PersistentVolumeClaim> {
        by_name(&self.claims, &names::pvc(member))
    }

    pub(crate) fn member(&self, name: &str) -> Option<&EtcdMember> {
        by_name(&self.members, name)
    }

    /// Names of the Pods that the StatefulSet wants.
    pub(crate) fn ordinals(&self) -> Vec<String> {
        let replicas = self.statefulset.as_ref().and_then(|set| set.spec.as_ref()?.replicas);
        (0..replicas.unwrap_or_default()).map(|n| format!("{}-{n}", self.name())).collect()
    }

    /// The UIDs of this cluster's own objects that can be owners. Any other owner reference is kept.
    pub(crate) fn own_uids(&self) -> BTreeSet<String> {
        let ordinals = self.ordinals();
        let pod = |p: &&Pod| ordinals.contains(&p.name_any());
        let uids = [self.legacy.metadata.uid.clone(), self.successor().and_then(|c| c.uid())];
        let set = self.statefulset.as_ref().and_then(|set| set.uid());
        let members = self.own_members().filter_map(|m| m.uid());
        let pods = self.pods.iter().filter(pod).filter_map(|p| p.uid());
        // The operator adds the EtcdCluster as a second owner. Deleting the EtcdCluster would delete an object with no other
        // owner.
        let claims = self.claims.iter().flat_map(|claim| claim.owner_references());
        let clusters = claims
            .chain(self.pods.iter().flat_map(|pod| pod.owner_references()))
            .filter(|o| o.api_version == API_VERSION && o.kind == "EtcdCluster" && o.name == self.name())
            .map(|owner| owner.uid.clone());
        uids.into_iter().flatten().chain(set).chain(members).chain(pods).chain(clusters).collect()
    }
}

/// Labels by which a StatefulSet tells its Pods apart.
const PER_POD_LABELS: [&str; 2] = ["statefulset.kubernetes.io/pod-name", "apps.kubernetes.io/pod-index"];

fn selector(service: &Service) -> BTreeMap<String, String> {
    service.spec.as_ref().and_then(|spec| spec.selector.clone()).unwrap_or_default()
}

pub(crate) fn selects(service: &Service, pod: &Pod) -> bool {
    let selector = selector(service);
    !selector.is_empty() && selector.iter().all(|(key, value)| pod.labels().get(key) == Some(value))
}

fn by_name<'a, K: Resource>(all: &'a [K], name: &str) -> Option<&'a K> {
    all.iter().find(|object| object.meta().name.as_deref() == Some(name))
}

/// Whether one of these UIDs owns the object.
pub(crate) fn is_owned_by(meta: &ObjectMeta, uids: &BTreeSet<String>) -> bool {
    meta.owner_references.iter().flatten().any(|owner| uids.contains(&owner.uid))
}

/// The container that runs etcd.
pub(crate) fn etcd(containers: &[Container]) -> Option<&Container> {
    containers.iter().find(|container| container.name == names::CONTAINER)
}

pub(crate) fn is_headless(service: &Service) -> bool {
    service.spec.as_ref().and_then(|spec| spec.cluster_ip.as_deref()) == Some("None")
}
