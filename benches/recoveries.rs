//! Time until a lost member is replaced, a quorum is recovered, and a restore in place serves.
//!
//! Run as `BENCH_ONLY=recoveries make bench-life`. The cluster has three members and one key, and each member serves a watch.

use std::time::{Duration, Instant};

use etcd_client::{Client, WatchStream};
use etcd_operator_api::{EtcdCluster, EtcdClusterStatus, EtcdMember, conditions, labels};
use etcd_operator_testbed::{Context as _, Result, object};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;
use kube::api::{ListParams, Patch, PatchParams};
use serde_json::json;

use crate::data::{create, save};
use crate::support::client::Heartbeat;
use crate::support::members::{SETTLE, leader, replaced};
use crate::support::report::{Table, list, median};
use crate::support::{Clusters, LIMIT, Stage, data_dir, number};

const FIGURES: [(&str, f64); 6] = [
    ("replace a wiped member", 30.0),
    ("recover a quorum, until a write", 13.0),
    ("recover a quorum, until three voters", 26.0),
    ("restore in place, without writes", 7.0),
    ("restore in place, until a write", 13.0),
    ("restore in place, until three voters", 24.0),
];

pub(crate) async fn measure(stage: &Stage, table: &mut Table) -> Result<()> {
    let mut runs = Vec::new();
    for _ in 0..number("BENCH_RUNS", 5).max(1) {
        let clusters = Clusters::none(stage, "recoveries").await?;
        clusters.ready("db", 3, clusters.apply("db", 3).await?).await?;
        let (followers, _) = roles(stage, &clusters).await?;
        data_dir::wipe(&followers[0]);
        let member = replaced(&clusters, "db", &followers[0], Instant::now()).await?;
        let (quorum, restore) = (recover(stage, &clusters).await?, restore(&clusters).await?);
        runs.push([&[member], &quorum[..], &restore[..]].concat());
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

/// Opens a watch on each member. etcd waits for open watches when it shuts down.
#[expect(clippy::disallowed_methods, reason = "one address, so that nothing is balanced")]
async fn watch_members(clusters: &Clusters) -> Result<Vec<WatchStream>> {
    let voters = ListParams::default().labels(&format!("{}={}", labels::ROLE, labels::ROLE_VOTER));
    let pods = clusters.api::<Pod>().list(&voters).await.context("listing the voters' Pods")?;
    let mut watches = Vec::new();
    for ip in pods.into_iter().filter_map(|pod| pod.status?.pod_ip) {
        let mut client = Client::connect([format!("http://{ip}:2379")], None).await.context("connecting")?;
        watches.push(client.watch("none", None).await.context("opening a watch")?);
    }
    Ok(watches)
}

/// From the request until a write, and until the cluster has three voters.
async fn recover(stage: &Stage, clusters: &Clusters) -> Result<[Duration; 2]> {
    let heartbeat = Heartbeat::start(clusters, "db").await?;
    let (followers, survivor) = roles(stage, clusters).await?;
    let _watches = watch_members(clusters).await?;
    data_dir::wipe_all(&followers);
    status(clusters, "the quorum is lost", |status| !is_available(status)).await?;
    let request = Patch::Merge(json!({"metadata": {"annotations": {labels::RECOVER_FROM: survivor}}}));
    let since = Instant::now();
    let api = clusters.api::<EtcdCluster>();
    api.patch("db", &PatchParams::default(), &request).await.context("asking for a recovery")?;
    status(clusters, "the quorum is back", is_available).await?;
    let grown = clusters.ready("db", 3, since).await?;
    Ok([heartbeat.find_outage()?.1 - since, grown])
}

/// The time without writes, and then the same. The snapshot is on a volume, and the current data is saved first.
async fn restore(clusters: &Clusters) -> Result<[Duration; 3]> {
    let (heartbeat, _watches) = (Heartbeat::start(clusters, "db").await?, watch_members(clusters).await?);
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
    let grown = clusters.ready("db", 3, since).await?;
    let (stopped, written) = heartbeat.find_outage()?;
    Ok([written - stopped, written - since, grown])
}
