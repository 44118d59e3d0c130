//! Time until a lost member is replaced, a quorum is recovered, and a restore in place serves.
//!
//! Run as `BENCH_ONLY=recoveries make bench-life`. The cluster has three members and no keys.

use std::time::{Duration, Instant};

use etcd_operator_api::{EtcdCluster, EtcdClusterStatus, EtcdMember, conditions, labels};
use etcd_operator_testbed::{Context as _, Result, object};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;
use kube::api::{ListParams, Patch, PatchParams};
use serde_json::json;

use crate::data::{create, save};
use crate::support::members::{SETTLE, leader, replaced};
use crate::support::report::{Table, list, median};
use crate::support::{Clusters, LIMIT, Stage, data_dir, number};

const FIGURES: [(&str, f64); 5] = [
    ("replace a wiped member", 30.0),
    ("recover a quorum, until it serves", 60.0),
    ("recover a quorum, until three voters", 90.0),
    ("restore in place, until it serves", 60.0),
    ("restore in place, until three voters", 90.0),
];

pub(crate) async fn measure(stage: &Stage, table: &mut Table) -> Result<()> {
    let mut runs = Vec::new();
    for _ in 0..number("BENCH_RUNS", 3).max(1) {
        let clusters = Clusters::none(stage, "recoveries").await?;
        clusters.ready("db", 3, clusters.apply("db", 3).await?).await?;
        let (followers, _) = roles(stage, &clusters).await?;
        data_dir::wipe(&followers[0]);
        let member = replaced(&clusters, "db", &followers[0], Instant::now()).await?;
        let (quorum, restore) = (recover(stage, &clusters).await?, restore(&clusters).await?);
        runs.push([member, quorum.0, quorum.1, restore.0, restore.1]);
        clusters.clear().await?;
    }
    for (n, (name, at_most)) in FIGURES.into_iter().enumerate() {
        let times: Vec<Duration> = runs.iter().map(|run| run[n]).collect();
        table.time(format!("{name}, median of {}", times.len()), at_most, median(&times));
        table.note(format!("{name}, in seconds: {}", list(&times)));
    }
    Ok(())
}

/// The followers and the leader of a settled cluster.
async fn roles(stage: &Stage, clusters: &Clusters) -> Result<(Vec<String>, String)> {
    tokio::time::sleep(SETTLE).await;
    let leader = leader(stage, clusters, "db").await?;
    let all =
        clusters.api::<EtcdMember>().list(&ListParams::default()).await.context("listing EtcdMembers")?;
    Ok((all.iter().map(|m| m.name_any()).filter(|name| *name != leader).collect(), leader))
}

async fn status(
    clusters: &Clusters,
    what: &str,
    test: impl Fn(&EtcdClusterStatus) -> bool,
) -> Result<EtcdClusterStatus> {
    object(clusters.api::<EtcdCluster>(), "db", what, LIMIT, |cluster: Option<&EtcdCluster>| {
        let status = cluster.and_then(|cluster| cluster.status.clone()).unwrap_or_default();
        if test(&status) { Ok(status) } else { Err(format!("{:?}", status.conditions)) }
    })
    .await
}

fn is_available(status: &EtcdClusterStatus) -> bool {
    conditions::is_true(&status.conditions, conditions::AVAILABLE)
}

/// From the request until the cluster serves, and until it has three voters.
async fn recover(stage: &Stage, clusters: &Clusters) -> Result<(Duration, Duration)> {
    let (followers, survivor) = roles(stage, clusters).await?;
    data_dir::wipe_all(&followers);
    status(clusters, "the quorum is lost", |status| !is_available(status)).await?;
    let request = Patch::Merge(json!({"metadata": {"annotations": {labels::RECOVER_FROM: survivor}}}));
    let since = Instant::now();
    let api = clusters.api::<EtcdCluster>();
    api.patch("db", &PatchParams::default(), &request).await.context("asking for a recovery")?;
    status(clusters, "the quorum is back", is_available).await?;
    Ok((since.elapsed(), clusters.ready("db", 3, since).await?))
}

/// The same for a snapshot on a volume, with a snapshot of the current data before it.
async fn restore(clusters: &Clusters) -> Result<(Duration, Duration)> {
    let claim = json!({"metadata": {"name": "snapshots"}, "spec": {"accessModes": ["ReadWriteOnce"],
        "storageClassName": "testbed-net", "resources": {"requests": {"storage": "1Gi"}}}});
    create(clusters.api::<PersistentVolumeClaim>(), claim).await?;
    let volume = json!({"pvc": {"claimName": "snapshots"}});
    save(clusters, "db", volume.clone()).await?;
    let old = status(clusters, "it serves", is_available).await?.cluster_id;
    let request = json!({"clusterID": old, "snapshotBefore": {"destination": volume},
        "source": {"pvc": {"claimName": "snapshots", "subPath": "db.db"}}});
    let since = clusters.edit("db", json!({"restoreInPlace": request})).await?;
    status(clusters, "the restored data is served", |now| now.cluster_id != old && is_available(now)).await?;
    Ok((since.elapsed(), clusters.ready("db", 3, since).await?))
}
