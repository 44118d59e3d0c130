//! The three clusters with their clients and operators, and the invariants that must hold between faults.

use std::time::Duration;

use etcd_operator_api::EtcdMember;
use etcd_operator_testbed::eventually;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::ListParams;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::authorities;
use crate::client::Client;
use crate::histories::Histories;
use crate::maintenance::{Maintenance, is_agent};
use crate::operators::Operators;
use crate::plan::CLUSTERS;
use crate::progress::{Pods, Progress};
use crate::spec::Spec;
use crate::support::converged::check;
use crate::support::{Scene, etcd, membership_log, propagation, spec};

/// For so long everything must be right: it takes a moment until what was done shows.
const STEADY: Duration = Duration::from_secs(6);
/// Between two looks.
const LOOK: Duration = Duration::from_millis(700);
/// Until the members hold the same data, when all of them serve.
const SAME_DATA: Duration = Duration::from_secs(30);

/// All of it.
pub(crate) struct World {
    pub(crate) scene: Scene,
    pub(crate) operators: Operators,
    pub(crate) clients: Vec<Client>,
    pub(crate) histories: Histories,
    pub(crate) maintenance: Maintenance,
    /// What the spec of each cluster should say when what has begun is over.
    pub(crate) wanted: [Spec; 3],
    cluster_ids: Vec<Option<String>>,
    /// How much of the operators' log was looked through.
    read: usize,
}

impl World {
    /// Three clusters of these specs, with a client each.
    ///
    /// # Errors
    /// They do not form.
    pub(crate) async fn form(wanted: [Spec; 3]) -> Result<Self, String> {
        let mut scene = Scene::without_operator("chaos").await;
        let maintenance = Maintenance::start(&scene).await;
        let operators = Operators::start(&mut scene).await;
        for (cluster, wanted) in CLUSTERS.into_iter().zip(&wanted) {
            let version = wanted.version().to_owned();
            let cluster = spec::cluster_with(cluster, wanted.replicas, |spec| spec.version = version);
            scene.create(&cluster).await;
        }
        let mut world = Self {
            scene,
            operators,
            clients: Vec::new(),
            histories: Histories::default(),
            maintenance,
            wanted,
            cluster_ids: Vec::new(),
            read: 0,
        };
        world.heal().await?;
        for cluster in CLUSTERS {
            world.cluster_ids.push(world.scene.get(cluster).await.status_or_default().cluster_id);
            world.clients.push(Client::start(&world.scene, cluster));
        }
        world.histories.resume(&world.scene);
        Ok(world)
    }

    /// Lets this much time pass, while whoever ends is started again.
    ///
    /// # Errors
    /// An operator ended for no reason that is known here.
    pub(crate) async fn pass(&mut self, time: Duration) -> Result<(), String> {
        tokio::select! {
            error = self.operators.tend() => Err(error),
            () = sleep(time) => Ok(()),
        }
    }

    /// Waits until all clusters are as they should be and everything is right, and returns how long that took.
    ///
    /// # Errors
    /// What is not right.
    pub(crate) async fn heal(&mut self) -> Result<Duration, String> {
        let Self { scene, operators, wanted, .. } = self;
        tokio::select! {
            error = operators.tend() => Err(error),
            healed = healed(scene, wanted) => healed,
        }
    }

    /// After [`World::heal`]: waits for the snapshots and defragmentations, checks them, and lets the clusters come to rest.
    ///
    /// # Errors
    /// What is not right.
    pub(crate) async fn settle(&mut self) -> Result<(), String> {
        let Self { scene, operators, clients, maintenance, .. } = self;
        let settled = tokio::select! {
            error = operators.tend() => Err(error),
            settled = maintenance.settle(scene, clients) => settled,
        };
        settled?;
        self.heal().await.map(drop)
    }

    /// Checks what must be true whenever nothing is broken, beyond what [`World::heal`] has waited for.
    ///
    /// # Errors
    /// The first thing that is not.
    pub(crate) async fn check(&mut self) -> Result<(), String> {
        for (cluster, id) in CLUSTERS.into_iter().zip(&self.cluster_ids) {
            let now = self.scene.get(cluster).await.status_or_default().cluster_id;
            if now != *id {
                return Err(format!("{cluster} had the cluster ID {id:?} and has {now:?}"));
            }
        }
        self.histories.check().await?;
        for client in &self.clients {
            client.check(&self.scene).await?;
        }
        self.same_data().await?;
        let log = self.scene.operator_log();
        let fresh = log.get(self.read..).unwrap_or(&log);
        let fault = fresh.lines().find(|l| l.contains("OperatorFault") || l.contains("panicked"));
        if let Some(fault) = fault {
            return Err(format!("a part of the operator failed: {fault}"));
        }
        self.read = log.len();
        Ok(())
    }

    /// Checks that every membership change was sent by an operator, once, and that none crossed another. Returns how
    /// many there were, by cluster and kind.
    ///
    /// # Errors
    /// The change that does not match.
    pub(crate) fn trace(&self) -> Result<Vec<(&'static str, membership_log::Counts)>, String> {
        let check = |cluster| match membership_log::check_cluster(&self.scene, cluster, &[]) {
            Ok(counts) => Ok((cluster, counts)),
            Err(error) => Err(format!("{cluster}: {error}")),
        };
        CLUSTERS.into_iter().map(check).collect()
    }

    /// Stops the clients, and checks that nothing acknowledged is missing.
    ///
    /// # Errors
    /// What is missing.
    pub(crate) async fn finish(&mut self) -> Result<(), String> {
        for client in &mut self.clients {
            client.finish(&self.scene).await?;
        }
        self.same_data().await
    }

    async fn same_data(&self) -> Result<(), String> {
        for cluster in CLUSTERS {
            let what = format!("the same data on every member of {cluster}");
            eventually(&what, SAME_DATA, async || etcd::same_data_everywhere(&self.scene, cluster).await)
                .await
                .map_err(|e| e.to_string())?;
        }
        Ok(())
    }
}

/// The time from now to the first of several looks in a row that find everything right.
async fn healed(scene: &Scene, wanted: &[Spec; 3]) -> Result<Duration, String> {
    let (begin, mut right_since) = (Instant::now(), None);
    let mut progress = Progress::new(member_pods(scene).await, wanted.each_ref().map(size));
    loop {
        let looked = Instant::now();
        progress.record(member_pods(scene).await, looked - begin);
        let clusters = look_at_clusters(scene, wanted).await;
        progress.check_clusters(&clusters, begin.elapsed())?;
        let mut is_right = clusters.iter().all(Result::is_ok);
        if is_right && let Err(error) = look_at_namespace(scene, wanted).await {
            progress.check_namespace(&error, begin.elapsed())?;
            is_right = false;
        }
        right_since = is_right.then(|| right_since.unwrap_or(looked));
        if let Some(since) = right_since.filter(|since| since.elapsed() >= STEADY) {
            return Ok(since - begin);
        }
        sleep(LOOK).await;
    }
}

async fn member_pods(scene: &Scene) -> Pods {
    let pods = scene.pods().await;
    CLUSTERS.map(|cluster| {
        let own = pods.iter().filter(|pod| !is_agent(pod) && pod.name_any().starts_with(cluster));
        own.filter_map(Pod::uid).collect()
    })
}

fn size(wanted: &Spec) -> usize {
    usize::try_from(wanted.replicas).unwrap_or_default()
}

/// Whether the spec is what the edits have made of it: nobody else writes it.
async fn check_spec(scene: &Scene, cluster: &str, wanted: &Spec) -> Result<(), String> {
    let spec = serde_json::to_value(scene.get(cluster).await.spec).map_err(|e| e.to_string())?;
    for (key, value) in wanted.wanted().as_object().into_iter().flatten() {
        if !is_part(value, &spec[key]) {
            return Err(format!("spec.{key} should say {value}, and says {}", spec[key]));
        }
    }
    Ok(())
}

/// Whether everything in `part` is in `whole`; what is null in one is not there in the other.
fn is_part(part: &Value, whole: &Value) -> bool {
    match part.as_object() {
        Some(part) => part.iter().all(|(key, value)| is_part(value, &whole[key])),
        None => part == whole,
    }
}

/// What is wrong with each cluster, now.
async fn look_at_clusters(scene: &Scene, wanted: &[Spec; 3]) -> Vec<Result<(), String>> {
    let looks = CLUSTERS.into_iter().zip(wanted).map(async |(cluster, wanted)| {
        check_spec(scene, cluster, wanted).await?;
        check(scene, cluster, size(wanted)).await?;
        authorities::check(scene, cluster, wanted.new_ca).await?;
        propagation::check(scene, cluster, !wanted.waits).await
    });
    futures::future::join_all(looks).await
}

/// Checks that no object is being deleted, and that none lacks an owner.
async fn look_at_namespace(scene: &Scene, wanted: &[Spec; 3]) -> Result<(), String> {
    let all = ListParams::default();
    let members = scene.api::<EtcdMember>().list(&all).await.map_err(|e| e.to_string())?;
    let mut pods = scene.api::<Pod>().list(&all).await.map_err(|e| e.to_string())?.items;
    // `Maintenance::settle` checks that these go.
    pods.retain(|pod| !is_agent(pod));
    let leaving = members.iter().filter(|m| m.metadata.deletion_timestamp.is_some()).map(|m| m.name_any());
    let ending = pods.iter().filter(|p| p.metadata.deletion_timestamp.is_some()).map(|p| p.name_any());
    let going: Vec<String> = leaving.chain(ending).collect();
    if !going.is_empty() {
        return Err(format!("on the way out: {going:?}"));
    }
    let total: usize = wanted.iter().map(size).sum();
    let mut count = scene.count().await;
    count[1] = pods.len();
    let right = [total, total, total, 2 * CLUSTERS.len()];
    if count == right {
        Ok(())
    } else {
        Err(format!("members, Pods, PVCs, Services: {count:?}, not {right:?}"))
    }
}
