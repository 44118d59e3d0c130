//! Time for day-2 operations on a real Kubernetes: scaling up, scaling down with the leader removed, resuming from zero, a
//! rollout while a client writes, member replacement, reporting an outage, and idling.
//!
//! Run as `make bench-life`. `BENCH_REST_MINUTES` sets how long the clusters are left alone (10), `BENCH_RUNS`
//! how often one grows and shrinks (3). `BENCH_ONLY=outages` measures only how soon the status reports an outage, and
//! `BENCH_ONLY=recoveries` only [`crate::recoveries`].

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::support::client::Writer;
use crate::support::members::{SETTLE, leader, replaced};
use crate::support::process::load;
use crate::support::report::{Table, Unit, list, median};
use crate::support::{Clusters, Stage, VERSION, number, say};
use etcd_operator_api::{EtcdCluster, EtcdClusterSpec, EtcdMember, StorageMedium, StorageSpec, labels};
use etcd_operator_testbed::{Context as _, Error, Result};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt as _;
use kube::api::{DeleteParams, ListParams};
use serde_json::json;

/// Clusters that are left alone.
const FLEET: u32 = 12;

pub(crate) async fn bench() -> Result<Table> {
    let mut table = Table::default();
    let stage = Stage::open().await?;
    let before = load();
    let only = std::env::var("BENCH_ONLY").unwrap_or_default();
    if !["outages", "recoveries"].contains(&only.as_str()) {
        grow_and_shrink(&stage, &mut table).await?;
        through_life(&stage, &mut table).await?;
        rest(&stage, &mut table).await?;
    }
    if only != "outages" {
        crate::recoveries::measure(&stage, &mut table).await?;
    }
    if only != "recoveries" {
        crate::support::outages::measure(&stage, &mut table).await?;
    }
    table.note(format!("the machine's load was {before} at the start, {} at the end", load()));
    stage.close().await?;
    Ok(table)
}

async fn grow_and_shrink(stage: &Stage, table: &mut Table) -> Result<()> {
    let runs = number("BENCH_RUNS", 3).max(1);
    let (mut up, mut down, mut led) = (Vec::new(), Vec::new(), Vec::new());
    for run in 1..=runs {
        let clusters = Clusters::none(stage, "life").await?;
        clusters.ready("db", 3, clusters.apply("db", 3).await?).await?;
        tokio::time::sleep(SETTLE).await;
        up.push(clusters.ready("db", 5, clusters.scale("db", 5).await?).await?);
        tokio::time::sleep(SETTLE).await;
        down.push(clusters.ready("db", 3, clusters.scale("db", 3).await?).await?);
        tokio::time::sleep(SETTLE).await;
        clusters.ready("db", 5, clusters.scale("db", 5).await?).await?;
        tokio::time::sleep(SETTLE).await;
        led.push(without_leader(stage, &clusters).await?);
        clusters.clear().await?;
        let shown = [&up, &down, &led].map(|times| list(&times[times.len() - 1..]));
        say(&format!(
            "run {run} of {runs}: grown in {} s, shrunk in {} s, without the leader in {} s",
            shown[0], shown[1], shown[2]
        ));
    }
    table.time(format!("grow from three to five, median of {runs}"), 15.0, median(&up));
    table.time(format!("shrink from five to three, median of {runs}"), 4.0, median(&down));
    table.time(format!("shrink, the leader deleted, median of {runs}"), 4.0, median(&led));
    let (up, down, led) = (list(&up), list(&down), list(&led));
    table.note(format!("\ntimes in seconds: grow {up}; shrink {down}; shrink without the leader {led}"));
    Ok(())
}

/// A pause and its end, a changed spec on its way to three members, and a member in memory that loses its Pod.
async fn through_life(stage: &Stage, table: &mut Table) -> Result<()> {
    let runs = number("BENCH_RUNS", 3).max(1);
    let (mut resumed, mut rolled, mut lost) = (Vec::new(), Vec::new(), Vec::new());
    let mut writes = Vec::new();
    for run in 1..=runs {
        let clusters = Clusters::none(stage, "life").await?;
        clusters.ready("db", 3, clusters.apply("db", 3).await?).await?;
        tokio::time::sleep(SETTLE).await;
        clusters.scale("db", 0).await?;
        clusters.paused("db").await?;
        resumed.push(clusters.ready("db", 3, clusters.scale("db", 3).await?).await?);
        tokio::time::sleep(SETTLE).await;
        let resources = json!({"resources": {"requests": {"cpu": "60m", "memory": "96Mi"}}});
        let writer = Writer::start(&clusters, "db").await?;
        rolled.push(clusters.ready("db", 3, clusters.edit("db", resources).await?).await?);
        writes.push(writer.done());
        drop(writer);
        lost.push(lose_memory(&clusters).await?);
        clusters.clear().await?;
        let shown = [&resumed, &rolled, &lost].map(|times| list(&times[times.len() - 1..]));
        say(&format!(
            "run {run} of {runs}: resumed in {} s, rolled in {} s, a member in memory replaced in {} s",
            shown[0], shown[1], shown[2]
        ));
    }
    table.time(format!("resume from a pause to three, median of {runs}"), 18.0, median(&resumed));
    table.time(format!("roll three members, median of {runs}"), 30.0, median(&rolled));
    let failed = writes.iter().map(|w| w.failed).sum::<u32>();
    table.add(format!("writes in {runs} rolls that failed twice"), 0.0, f64::from(failed), Unit::Count);
    table.time(format!("replace a member in memory, median of {runs}"), 8.0, median(&lost));
    let (resumed, rolled, lost) = (list(&resumed), list(&rolled), list(&lost));
    table.note(format!("\ntimes in seconds: resume {resumed}; roll {rolled}; memory {lost}"));
    table.note(format!("writes in each roll: {writes:?}"));
    Ok(())
}

/// How long three members in memory are not three after one Pod was deleted.
async fn lose_memory(clusters: &Clusters) -> Result<Duration> {
    let mut spec = EtcdClusterSpec::new(VERSION);
    spec.storage = StorageSpec {
        size: Quantity("256Mi".into()),
        medium: StorageMedium::Memory,
        ..StorageSpec::default()
    };
    clusters.ready("mem", 3, clusters.apply_spec("mem", spec).await?).await?;
    tokio::time::sleep(SETTLE).await;
    let of_mem = ListParams::default().labels(&format!("{}=mem", labels::CLUSTER));
    let all = clusters.api::<EtcdMember>().list(&of_mem).await.context("listing EtcdMembers")?.items;
    // The youngest follows.
    let youngest = all.iter().max_by_key(|m| (m.creation_timestamp(), !m.spec.bootstrap, m.name_any()));
    let victim = youngest.map(|m| m.name_any()).ok_or_else(|| Error::new("there is no member"))?;
    let since = Instant::now();
    clusters.api::<Pod>().delete(&victim, &DeleteParams::default()).await.context("deleting a Pod")?;
    replaced(clusters, "mem", &victim, since).await
}

/// Shrinks from five to three, and the leader is the one whose deletion was asked for.
async fn without_leader(stage: &Stage, clusters: &Clusters) -> Result<Duration> {
    let leader = leader(stage, clusters, "db").await?;
    let since = clusters.scale("db", 3).await?;
    let members = clusters.api::<EtcdMember>();
    members.delete(&leader, &DeleteParams::default()).await.context("deleting the leader's EtcdMember")?;
    let took = clusters.ready("db", 3, since).await?;
    if self::leader(stage, clusters, "db").await? == leader {
        return Err(Error::new(format!("{leader} still leads, and was to leave")));
    }
    Ok(took)
}

async fn rest(stage: &Stage, table: &mut Table) -> Result<()> {
    let minutes = number("BENCH_REST_MINUTES", 10).max(1);
    let mut clusters = Clusters::none(stage, "rest").await?;
    let names: Vec<String> = (1..=FLEET).map(|n| format!("db{n}")).collect();
    let since = Instant::now();
    for name in &names {
        clusters.apply(name, 3).await?;
    }
    futures::future::try_join_all(names.iter().map(|name| clusters.ready(name, 3, since))).await?;
    // The last Pods become Ready, and the last labels are seen.
    tokio::time::sleep(SETTLE).await;
    let versions = versions(&clusters).await?;
    clusters.count_anew()?;
    let used = stage.process.cpu()?;
    say(&format!("{FLEET} clusters are left alone for {minutes} min"));
    tokio::time::sleep(Duration::from_secs(60) * minutes).await;
    let cpu = stage.process.cpu()?.saturating_sub(used);
    let requests = clusters.requests()?;
    #[expect(clippy::cast_precision_loss, reason = "none, or a few")]
    let (writes, all) = (requests.writes() as f64, requests.total() as f64);
    table.add(format!("writes for {FLEET} clusters in {minutes} min at rest"), 0.0, writes, Unit::Count);
    table.add(format!("requests for {FLEET} clusters in {minutes} min at rest"), 0.0, all, Unit::Count);
    table.time("CPU of the operator for a minute of that", 0.2, cpu / minutes);
    let memory = stage.process.memory("VmRSS")?;
    table.add(format!("memory of the operator with {FLEET} clusters (RSS)"), 20.0, memory, Unit::Megabytes);
    for (what, n) in requests.counts() {
        table.note(format!("  {n:>3} {what}"));
    }
    let after = self::versions(&clusters).await?;
    if versions != after {
        return Err(Error::new(format!(
            "objects changed while nobody did anything: {versions:?}, then {after:?}"
        )));
    }
    clusters.clear().await
}

/// The resourceVersion of each EtcdCluster and EtcdMember: whoever writes one changes it.
async fn versions(clusters: &Clusters) -> Result<BTreeMap<String, Option<String>>> {
    let all = ListParams::default();
    let ours = clusters.api::<EtcdCluster>().list(&all).await.context("listing EtcdClusters")?;
    let members = clusters.api::<EtcdMember>().list(&all).await.context("listing EtcdMembers")?;
    let ours = ours.items.iter().map(|c| (c.name_any(), c.resource_version()));
    Ok(ours.chain(members.items.iter().map(|m| (m.name_any(), m.resource_version()))).collect())
}
