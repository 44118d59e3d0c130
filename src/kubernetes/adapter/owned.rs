//! The Services, PDB and Certificates of a cluster: their state, and how they are created and repaired. To add an object,
//! add a variant to [`Owned`], and an arm to each `match` here.

use std::sync::Arc;

use etcd_operator_api::{AdditionalMetadata, EtcdCluster, names};
use etcd_operator_core::{
    api::{ActionResult, Outcome},
    certificates::CertificateKind,
    reason::Reason,
    view::{MetadataDrift, ObjectState, Owned, PdbState, ServiceKind},
};
use etcd_operator_failpoints::Failpoint;
use k8s_openapi::api::{core::v1::Service, policy::v1::PodDisruptionBudget};
use kube::ResourceExt as _;

use super::{Kubernetes, build_failure, metadata_drift::Repair, uncached::ExpectedOwner};
use crate::{
    access::{
        secret_state::SecretState,
        writer::{Created, Target},
    },
    cache::{CacheEntry, Stored},
    client::error::ApiFailure,
    ports::{ClusterKey, KubeWrites as _},
    resources::{
        BuildError,
        certificate::{self as certificates, Certificate, certificate},
        client_service,
        metadata::matters,
        owned::{self, Built, OwnedKind},
        owners,
        pdb::{self, disruption_budget},
        service::{client_service, closed, service},
    },
};

/// The Services and Certificates that this cluster needs.
pub(super) fn needed(cluster: &EtcdCluster) -> impl Iterator<Item = Owned> {
    let tls = cluster.spec.tls.as_ref();
    let issued = move |object: &Owned| match object {
        Owned::Certificate(of) => tls.is_some_and(|tls| tls.issuer(*of).is_some()),
        _ => true,
    };
    Owned::OF_CLUSTER.iter().chain(Owned::CERTIFICATES).copied().filter(issued)
}

fn extra(cluster: &EtcdCluster) -> Option<&AdditionalMetadata> {
    cluster.spec.additional_metadata.as_ref()
}

/// The desired PDB, except for `minAvailable`, which core decides.
fn pdb_template(cluster: &EtcdCluster) -> Result<PodDisruptionBudget, BuildError> {
    disruption_budget(cluster, usize::MAX, extra(cluster))
}

/// The cached state of an object that a cluster owns.
#[derive(Clone, PartialEq)]
pub(super) enum OwnedObject {
    /// The object exists.
    Object(CacheEntry),
    /// The kind has not been listed yet or is not installed, or the object must not be created.
    Unavailable(ObjectState),
}

impl OwnedObject {
    pub(super) fn get<K: Stored>(&self) -> Option<Arc<K>> {
        match self {
            OwnedObject::Object(object) => object.open(),
            OwnedObject::Unavailable(_) => None,
        }
    }
}

type StateAndDrift = (ObjectState, Vec<MetadataDrift>);

/// An object's state, and the drift in its metadata that nothing relies on.
pub(super) fn state(
    object: Owned,
    live: Option<&OwnedObject>,
    cluster: &EtcdCluster,
    domain: &str,
) -> StateAndDrift {
    match object {
        Owned::Service(kind) => {
            compare(object, live, service(cluster, kind, extra(cluster)).map(Some), cluster)
        }
        Owned::Pdb => compare(object, live, pdb_template(cluster).map(Some), cluster),
        Owned::Certificate(of) => compare(object, live, certificate(cluster, of, domain), cluster),
        Owned::Pod | Owned::Pvc | Owned::Secrets => (ObjectState::Unknown, Vec::new()),
    }
}

fn compare<K: OwnedKind + Stored>(
    object: Owned,
    live: Option<&OwnedObject>,
    wanted: Built<K>,
    cluster: &EtcdCluster,
) -> StateAndDrift {
    // A cluster from the API server has all that the builder needs.
    let (Ok(wanted), Some(owner)) = (wanted, &cluster.metadata.uid) else {
        return (ObjectState::Unknown, Vec::new());
    };
    match (wanted, live) {
        (None, _) => (ObjectState::UpToDate, Vec::new()),
        (Some(_), Some(OwnedObject::Unavailable(state))) => (*state, Vec::new()),
        (Some(wanted), live) => {
            let live = live.and_then(OwnedObject::get::<K>);
            let live = live.as_deref();
            (owned::state(live, &wanted, owner), metadata_drift(object, live, &wanted, cluster))
        }
    }
}

/// [`state`] for the PDB, and whether it refuses evictions.
pub(super) fn pdb_state(
    live: Option<&OwnedObject>,
    cluster: &EtcdCluster,
) -> (PdbState, bool, Vec<MetadataDrift>) {
    let (Ok(wanted), Some(owner)) = (pdb_template(cluster), &cluster.metadata.uid) else {
        return (PdbState::Unknown, false, Vec::new());
    };
    let live = live.and_then(OwnedObject::get::<PodDisruptionBudget>);
    let live = live.as_deref();
    let refuses = live.is_some_and(pdb::refuses_evictions);
    (pdb::state(live, &wanted, owner), refuses, metadata_drift(Owned::Pdb, live, &wanted, cluster))
}

fn metadata_drift<K: OwnedKind + Stored>(
    object: Owned,
    live: Option<&K>,
    wanted: &K,
    cluster: &EtcdCluster,
) -> Vec<MetadataDrift> {
    live.map(|live| Repair::of_cluster_object(live.meta(), wanted.meta(), cluster))
        .unwrap_or_default()
        .metadata_drift(object)
}

/// The result of a put.
#[derive(PartialEq, Eq)]
enum Put {
    Created,
    Patched { edited: bool },
    Nothing,
}

impl Put {
    fn outcome(self) -> Outcome {
        if self == Put::Nothing { Outcome::Outdated } else { Outcome::Done }
    }
}

impl Kubernetes {
    /// The cluster's object, from the cache or from a live read.
    pub(super) fn own(&self, key: &ClusterKey, object: Owned) -> Option<OwnedObject> {
        match object {
            Owned::Service(ServiceKind::Headless) => self.cached::<Service>(key, names::headless_service),
            Owned::Service(ServiceKind::Client) => self.cached::<Service>(key, names::client_service),
            Owned::Pdb => self.cached::<PodDisruptionBudget>(key, names::disruption_budget),
            Owned::Certificate(of) => self
                .cached::<Certificate>(key, |cluster| certificates::name(of, cluster))
                .or_else(|| self.blocked_by_secret(key, of).map(OwnedObject::Unavailable)),
            Owned::Pod | Owned::Pvc | Owned::Secrets => None,
        }
    }

    /// None if the object does not exist. `name` makes the object's name from the cluster's.
    fn cached<K: Stored>(&self, key: &ClusterKey, name: impl Fn(&str) -> String) -> Option<OwnedObject> {
        match self.0.stores.is_served::<K>() {
            Some(true) => self.entry::<K>(&key.namespace, &name(&key.name)).map(OwnedObject::Object),
            Some(false) => Some(OwnedObject::Unavailable(ObjectState::NotInstalled)),
            None => Some(OwnedObject::Unavailable(ObjectState::Unknown)),
        }
    }

    /// The state of a Certificate that is not in the cache, if its Secret forbids creating it.
    fn blocked_by_secret(&self, key: &ClusterKey, of: CertificateKind) -> Option<ObjectState> {
        let name = certificates::name(of, &key.name);
        match self.0.secrets.get(&key.namespace, &names::certificate_secret(&name)) {
            SecretState::Absent => None,
            SecretState::Present(secret) if secret.is_issuable => None,
            SecretState::Present(_) => {
                let absent = self.is_absent::<Certificate>(&key.namespace, name);
                Some(if absent { ObjectState::SecretTaken } else { ObjectState::Unknown })
            }
            SecretState::Unknown | SecretState::Refused(_) => Some(ObjectState::Unknown),
        }
    }

    /// Looks up each Certificate whose Secret cert-manager must not overwrite. It may exist without being in the cache,
    /// because the Go operator's Certificates lack the label that the watch selects by.
    pub(super) fn look_up_certificates(&self, key: &ClusterKey, cluster: &EtcdCluster) {
        for object in needed(cluster) {
            let Owned::Certificate(of) = object else { continue };
            let name = certificates::name(of, &key.name);
            let secret = self.0.secrets.get(&key.namespace, &names::certificate_secret(&name));
            if matches!(secret, SecretState::Present(secret) if !secret.is_issuable)
                && self.0.stores.is_served::<Certificate>() == Some(true)
            {
                self.look_up::<Certificate>(ExpectedOwner::Cluster(key.name.clone()), &key.namespace, name);
            }
        }
    }

    /// Creates the object, or repairs it if it exists and belongs to the cluster.
    pub(super) async fn put_owned(&self, key: &ClusterKey, object: Owned) -> ActionResult {
        let Some(cluster) = self.stored_cluster(key) else { return Ok(Outcome::Outdated) };
        let domain = &self.0.settings.cluster_domain;
        let put = match object {
            Owned::Service(kind) => {
                let wanted = service(&cluster, kind, extra(&cluster)).map_err(build_failure)?;
                if kind == ServiceKind::Client && self.create_configured(&wanted, &cluster).await? {
                    return Ok(Outcome::Done);
                }
                self.put(key, wanted).await?
            }
            Owned::Pdb => self.put(key, pdb_template(&cluster).map_err(build_failure)?).await?,
            Owned::Certificate(of) => match certificate(&cluster, of, domain).map_err(build_failure)? {
                Some(wanted) => self.put(key, wanted).await?,
                None => Put::Nothing,
            },
            Owned::Pod | Owned::Pvc | Owned::Secrets => Put::Nothing,
        };
        Ok(self.report_repair(key, object, put))
    }

    /// Repairs only the object's metadata: a Service's selector may be waiting for the voters' labels.
    pub(super) async fn repair_metadata(&self, key: &ClusterKey, object: Owned) -> ActionResult {
        let Some(cluster) = self.stored_cluster(key) else { return Ok(Outcome::Outdated) };
        let (domain, extra) = (&self.0.settings.cluster_domain, extra(&cluster));
        match object {
            Owned::Service(kind) => self.repair_owned(key, service(&cluster, kind, extra).map(Some)).await,
            Owned::Pdb => self.repair_owned(key, pdb_template(&cluster).map(Some)).await,
            Owned::Certificate(of) => self.repair_owned(key, certificate(&cluster, of, domain)).await,
            Owned::Pod | Owned::Pvc | Owned::Secrets => Ok(Outcome::Outdated),
        }
    }

    /// Makes the client Service select no Pod. A Service that was not known to exist may have endpoints, so it is only
    /// tracked.
    pub(super) async fn close_service(&self, key: &ClusterKey, exists: bool) -> ActionResult {
        let Some(cluster) = self.stored_cluster(key) else { return Ok(Outcome::Outdated) };
        let wanted = closed(client_service(&cluster, extra(&cluster)).map_err(build_failure)?);
        if exists {
            return self.put(key, wanted).await.map(Put::outcome);
        }
        if self.create_configured(&wanted, &cluster).await?
            || matches!(self.create_owned(&wanted).await?, Created::New(_))
        {
            return Ok(Outcome::Done);
        }
        if let Some(live) = self.0.reader.get::<Service>(&key.namespace, &wanted.name_any()).await? {
            self.track(ExpectedOwner::Cluster(key.name.clone()), live);
        }
        Ok(Outcome::Outdated)
    }

    /// Makes the client Service select the voters. That is no repair of an edit, so no Event reports it.
    pub(super) async fn open_service(&self, key: &ClusterKey) -> ActionResult {
        let Some(cluster) = self.stored_cluster(key) else { return Ok(Outcome::Outdated) };
        let wanted = client_service(&cluster, extra(&cluster)).map_err(build_failure)?;
        self.put(key, wanted).await.map(Put::outcome)
    }

    /// [`Kubernetes::put_owned`] for the Certificate of a client.
    pub(super) async fn put_client_certificate(&self, key: &ClusterKey, client: &str) -> ActionResult {
        match self.stored_cluster(key).and_then(|cluster| certificates::of_client(&cluster, client)) {
            Some(wanted) => self.put(key, wanted).await.map(Put::outcome),
            None => Ok(Outcome::Outdated),
        }
    }

    /// Applies `spec.clientService`.
    pub(super) async fn configure_service(&self, key: &ClusterKey) -> ActionResult {
        let live = self.find::<Service>(&key.namespace, &names::client_service(&key.name));
        let Some((live, cluster)) = live.zip(self.stored_cluster(key)) else { return Ok(Outcome::Outdated) };
        let Some(mut change) = client_service::patch(&live, &cluster) else { return Ok(Outcome::Outdated) };
        if client_service::lacks_class(&live, &change) {
            change["spec"][client_service::CLASS] = self.default_class(&cluster).await?.into();
        }
        match self.patch(Service::PATCH, &*live, change.clone()).await {
            // Older Kubernetes refuses the newer values. The other settings must not wait, and a warning reports the missing field.
            Err(ApiFailure::Invalid(why)) if why.contains(client_service::TRAFFIC_DISTRIBUTION) => {
                change["spec"][client_service::TRAFFIC_DISTRIBUTION] = serde_json::Value::Null;
                self.patch(Service::PATCH, &*live, change).await
            }
            outcome => outcome,
        }
    }

    /// The class that admission gives a new LoadBalancer. The AWS Load Balancer Controller claims only those, and a Service that
    /// becomes one by a patch would go to the cloud provider, which makes it public.
    async fn default_class(&self, cluster: &EtcdCluster) -> Result<Option<String>, ApiFailure> {
        let plain = client_service(cluster, extra(cluster)).map_err(build_failure)?;
        let Some(mut new) = client_service::configured(&plain, cluster) else { return Ok(None) };
        (new.metadata.name, new.metadata.generate_name) = (None, Some("etcd-client-".to_owned()));
        match self.0.writer.dry_run(&new).await {
            Err(ApiFailure::Forbidden(why)) => Err(ApiFailure::Forbidden(format!(
                "{why}. That was a dry run, to learn the class of a new LoadBalancer. If a quota refuses it, allow one more Service until the type has changed"
            ))),
            // The patch names the Service in its refusal.
            Err(ApiFailure::Invalid(_)) => Ok(None),
            admitted => Ok(admitted?.and_then(|service| service.spec?.load_balancer_class)),
        }
    }

    /// [`Kubernetes::put_owned`] for the PDB.
    pub(super) async fn put_pdb(&self, key: &ClusterKey, min_available: usize, blocks: bool) -> ActionResult {
        let Some(cluster) = self.stored_cluster(key) else { return Ok(Outcome::Outdated) };
        let wanted = disruption_budget(&cluster, min_available, extra(&cluster)).map_err(build_failure)?;
        let put = self.put(key, wanted).await?;
        if put == Put::Created && blocks {
            let message = format!(
                "PodDisruptionBudget {} allows no evictions, because one or two voters cannot lose a Pod without losing quorum. Node drains will block. Set spec.replicas to 3, or spec.evacuation to move members off drained nodes. Deleting the Pod by hand is an outage, and destroys data that is kept in memory",
                names::disruption_budget(&key.name)
            );
            self.publish_event(key, Reason::BudgetBlocksDrain, None, message);
        }
        Ok(self.report_repair(key, Owned::Pdb, put))
    }

    fn report_repair(&self, key: &ClusterKey, object: Owned, put: Put) -> Outcome {
        if put == (Put::Patched { edited: true }) {
            let message = format!("repaired {}, which had been edited", object.of(&key.name));
            self.publish_event(key, Reason::DriftRepaired, None, message);
        }
        put.outcome()
    }

    /// Whether the client Service was created with `spec.clientService`. A refused setting must not leave the cluster without
    /// its Service, so the caller then creates a plain one, and the patch reports the refusal.
    async fn create_configured(&self, plain: &Service, cluster: &EtcdCluster) -> Result<bool, ApiFailure> {
        let exists =
            self.find::<Service>(&plain.namespace().unwrap_or_default(), &plain.name_any()).is_some();
        let Some(wanted) = client_service::configured(plain, cluster).filter(|_| !exists) else {
            return Ok(false);
        };
        match self.0.writer.create(Service::CREATE, &wanted).await {
            Ok(Created::New(_)) => Ok(true),
            Ok(Created::Exists) | Err(ApiFailure::Invalid(_) | ApiFailure::Forbidden(_)) => Ok(false),
            Err(failure) => Err(failure),
        }
    }

    async fn create_owned<K: OwnedKind + Stored>(&self, wanted: &K) -> Result<Created<K>, ApiFailure> {
        match (self.0.writer.create(K::CREATE, wanted).await, K::fallback(wanted)) {
            (Err(ApiFailure::Invalid(_)), Some(plain)) => self.0.writer.create(K::CREATE, &plain).await,
            (created, _) => created,
        }
    }

    /// Creates or repairs the object. It may be missing from the cache because a label was removed, so a refused create is
    /// followed by a GET.
    async fn put<K: OwnedKind + Stored>(&self, key: &ClusterKey, wanted: K) -> Result<Put, ApiFailure> {
        let (namespace, name) = (&key.namespace, wanted.name_any());
        let live = match self.find::<K>(namespace, &name) {
            Some(observed) => observed,
            None => match self.create_owned(&wanted).await? {
                Created::New(_) => return Ok(Put::Created),
                Created::Exists => match self.0.reader.get::<K>(namespace, &name).await? {
                    Some(live) => self.track(ExpectedOwner::Cluster(key.name.clone()), live),
                    None => return Ok(Put::Nothing),
                },
            },
        };
        let repair =
            K::repair(&live, &wanted).filter(|_| owners::is_of(live.meta(), &key.name, key.uid.as_str()));
        let Some(repair) = repair else { return Ok(Put::Nothing) };
        let edited = matters(&repair) && !is_only_min_available(&repair);
        self.patch(K::PATCH, &*live, repair).await?;
        Ok(Put::Patched { edited })
    }

    /// Deletes the PDB, if it exists and belongs to the cluster.
    pub(super) async fn delete_pdb(&self, key: &ClusterKey) -> ActionResult {
        let live = self.find::<PodDisruptionBudget>(&key.namespace, &names::disruption_budget(&key.name));
        let Some(live) = live.filter(|live| owners::is_of(&live.metadata, &key.name, key.uid.as_str()))
        else {
            return Ok(Outcome::Outdated);
        };
        self.0.writer.delete::<PodDisruptionBudget>(Failpoint::DeletePdb, &Target::of(&*live)?).await?;
        Ok(Outcome::Done)
    }
}

/// Whether a patch changes only the PDB's `minAvailable`. That follows the number of voters and is no drift.
fn is_only_min_available(repair: &serde_json::Value) -> bool {
    let spec = repair.get("spec").and_then(serde_json::Value::as_object);
    spec.is_some_and(|spec| spec.len() == 1 && spec.contains_key("minAvailable"))
        && repair.get("metadata").is_none()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::{PodDisruptionBudget, pdb};
    use crate::cache::Watched as _;

    #[test]
    fn a_cached_pdb_refuses_evictions_unless_the_status_of_its_generation_allows_one() {
        let status = |observed: i64, allowed: i32| {
            json!({"observedGeneration": observed, "disruptionsAllowed": allowed,
                "currentHealthy": 3, "desiredHealthy": 2, "expectedPods": 3})
        };
        for (status, refuses) in
            [(Value::Null, true), (status(1, 1), true), (status(2, 0), true), (status(2, 1), false)]
        {
            let live = json!({"metadata": {"generation": 2}, "status": status});
            let mut cached: PodDisruptionBudget = serde_json::from_value(live).unwrap();
            cached.prune();
            assert_eq!(pdb::refuses_evictions(&cached), refuses, "{status}");
        }
    }
}
