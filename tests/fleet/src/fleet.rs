//! Creates and changes the EtcdClusters of a run, as their users would.

use std::sync::Arc;
use std::time::{Duration, Instant};

use etcd_operator_api::{EtcdCluster, EtcdClusterSpec, crds};
use etcd_operator_testbed::{Context as _, Result, Testbed, eventually, object};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{Namespace, Secret, ServiceAccount};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use kube::core::ObjectMeta;
use kube::{Api, Client, ResourceExt as _};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::pki::{self, Pki, Place};

/// The etcd that the clusters run.
const VERSION: &str = "3.6.18";
/// Members of each cluster.
pub(crate) const SIZE: usize = 3;
/// What its user asks for at once.
const CALLS: usize = 20;

/// What a fleet consists of.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, clap::Args)]
pub(crate) struct Shape {
    /// EtcdClusters, with three members each
    #[arg(long)]
    pub(crate) clusters: usize,
    /// Namespaces that the clusters are spread over
    #[arg(long, default_value = "1")]
    namespaces: std::num::NonZeroUsize,
    /// No TLS
    #[arg(long)]
    pub(crate) plain: bool,
}

/// See the module.
pub(crate) struct Fleet {
    client: Client,
    pki: Option<Arc<Pki>>,
    pub(crate) shape: Shape,
}

impl Fleet {
    /// Installs the CRDs and makes the namespaces. No cluster is there yet.
    pub(crate) async fn new(testbed: &Testbed, shape: Shape, pki: Option<Arc<Pki>>) -> Result<Self> {
        for crd in crds().context("making the CRDs")? {
            testbed.apply(&serde_json::to_string(&crd).context("writing a CRD")?).await?;
        }
        let fleet = Fleet { client: testbed.client(), pki, shape };
        let names: Vec<String> = fleet.places().take(shape.namespaces.get()).map(|place| place.1).collect();
        for_each(&names, |name| make_namespace(&fleet.client, name)).await?;
        Ok(fleet)
    }

    /// Each cluster.
    pub(crate) fn places(&self) -> impl DoubleEndedIterator<Item = Place> + '_ {
        (1..=self.shape.clusters)
            .map(|n| (format!("db-{n:04}"), format!("fleet-{}", n % self.shape.namespaces)))
    }

    /// Objects of a kind beside this cluster.
    pub(crate) fn api<K>(&self, place: &Place) -> Api<K>
    where
        K: kube::Resource<DynamicType = (), Scope = NamespaceResourceScope>,
    {
        Api::namespaced(self.client.clone(), &place.1)
    }

    /// Creates all EtcdClusters. Returns their UIDs.
    pub(crate) async fn create(&self) -> Result<Vec<(Place, String)>> {
        let places: Vec<Place> = self.places().collect();
        let uids = for_each(&places, |place| self.create_one(place)).await?;
        Ok(places.into_iter().zip(uids).collect())
    }

    /// Creates one EtcdCluster, after its Secrets. Returns its UID.
    pub(crate) async fn create_one(&self, place: &Place) -> Result<String> {
        let mut spec = EtcdClusterSpec::new(VERSION);
        spec.replicas = i32::try_from(SIZE).unwrap_or_default();
        if let Some(issuer) = self.pki.clone() {
            let own = place.clone();
            for secret in
                tokio::task::spawn_blocking(move || issuer.issue(&own)).await.context("signing")??
            {
                let made = self.api::<Secret>(place).create(&PostParams::default(), &secret).await;
                made.context(format_args!("creating Secret {}", secret.name_any()))?;
            }
            spec.tls = serde_json::from_value(pki::spec(&place.0)).context("reading spec.tls")?;
        }
        let cluster = EtcdCluster::new(&place.0, spec);
        let made = self.api::<EtcdCluster>(place).create(&PostParams::default(), &cluster).await;
        made.context(format_args!("creating EtcdCluster {}", place.0)).map(|c| c.uid().unwrap_or_default())
    }

    /// Applies a merge patch to each of these clusters.
    pub(crate) async fn edit(&self, places: &[Place], patch: Value) -> Result<()> {
        let patch = Patch::Merge(patch);
        for_each(places, |place| async {
            let done = self.api::<EtcdCluster>(place).patch(&place.0, &PatchParams::default(), &patch).await;
            done.map(drop).context(format_args!("editing EtcdCluster {}", place.0))
        })
        .await
        .map(drop)
    }

    /// Deletes the PodDisruptionBudgets of these clusters: harmless, and every operator has to make them anew.
    pub(crate) async fn take_budgets(&self, places: &[Place]) -> Result<()> {
        for_each(places, |place| async {
            let budgets = self.api::<PodDisruptionBudget>(place);
            let done = budgets.delete(&place.0, &DeleteParams::default()).await;
            done.map(drop).context(format_args!("deleting the PodDisruptionBudget of {}", place.0))
        })
        .await
        .map(drop)
    }

    /// Waits until each of them has one again; returns how long after `since` the last had.
    pub(crate) async fn budgets_back(
        &self,
        places: &[Place],
        since: Instant,
        limit: Duration,
    ) -> Result<Duration> {
        let waits = places.iter().map(|place| async move {
            let there = |budget: Option<&PodDisruptionBudget>| {
                budget.map(|_| since.elapsed()).ok_or_else(|| "none".to_owned())
            };
            let what = format!("a new PodDisruptionBudget of {}", place.0);
            object(self.api::<PodDisruptionBudget>(place), &place.0, &what, limit, there).await
        });
        let times = futures::future::try_join_all(waits).await?;
        Ok(times.into_iter().max().unwrap_or_default())
    }
}

/// Makes a namespace in which Pods can be made.
pub(crate) async fn make_namespace(client: &Client, name: &str) -> Result<()> {
    let metadata = ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() };
    let namespace = Namespace { metadata, ..Namespace::default() };
    let made = Api::<Namespace>::all(client.clone()).create(&PostParams::default(), &namespace).await;
    made.context(format_args!("creating namespace {name}"))?;
    let accounts = Api::<ServiceAccount>::namespaced(client.clone(), name);
    eventually("the default service account", Duration::from_secs(120), async || {
        let found = accounts.get_opt("default").await.map_err(|e| e.to_string())?;
        found.map(drop).ok_or_else(|| format!("none in {name}"))
    })
    .await
}

/// Does something for each, several at once; the answers are in the same order.
async fn for_each<'a, A, T, F>(all: &'a [A], act: impl Fn(&'a A) -> F) -> Result<Vec<T>>
where
    F: Future<Output = Result<T>>,
{
    stream::iter(all.iter().map(act)).buffered(CALLS).try_collect().await
}
