//! How fast `kubectl etcd history` reads a backup or etcd, and how soon deleted keys are back in a large database.
//!
//! Run as `make bench-undo`. `WRITES` (1,000,000) is the length of the history, and `GIB` (1) the size of the database. 0 leaves
//! that part out. `BENCH_RUNS` (3) is the number of runs. `BENCH_ONLY` is `backup`, `cluster` or `any-etcd`.

mod any_etcd;

use std::{
    fs,
    path::PathBuf,
    process::Stdio,
    time::{Duration, Instant},
};

use etcd_client::{Client, DeleteOptions, GetOptions, Txn, TxnOp};
use etcd_operator_testbed::{Context as _, Error, ObjectStore, Result};
use futures::FutureExt as _;
use k8s_openapi::api::core::v1::Secret;
use rand::Rng as _;
use serde_json::json;
use tokio::process::Command;

use crate::{
    data::{connect, create, form, measure},
    support::{
        Clusters, Stage, VERSION,
        client::Writer,
        number,
        report::{Table, Unit, list, median},
        rig::{KEY, Rig, VALUE, run_for_peak},
        say,
    },
};

/// Its Pods' memory is measured by the beginning of this name.
const CLUSTER: &str = "large-db";

fn plugin(line: &str) -> Result<Command> {
    let mut plugin =
        Command::new(std::env::var_os("PLUGIN").ok_or_else(|| Error::new("use make bench-undo"))?);
    plugin.args(line.split(' ')).stdout(Stdio::null()).kill_on_drop(true);
    plugin.envs([("AWS_ACCESS_KEY_ID", ObjectStore::KEY), ("AWS_SECRET_ACCESS_KEY", ObjectStore::SECRET)]);
    Ok(plugin)
}

/// Puts a hundred keys in one transaction, and returns its revision. A quarter of each value is random.
async fn put_hundred(client: &mut Client, bytes: usize, key: impl Fn(u64) -> String) -> Result<i64> {
    let mut value = vec![b'x'; bytes];
    let puts = Vec::from_iter((0..100).map(|n| {
        rand::rng().fill(&mut value[..bytes / 4]);
        TxnOp::put(key(n), value.clone(), None)
    }));
    let written = client.txn(Txn::new().and_then(puts)).await.context("writing")?;
    Ok(written.header().map_or(0, etcd_client::ResponseHeader::revision))
}

/// Runs `work` beside a client that writes every 5 ms. Returns that client's 99th percentile too.
async fn beside_client<T>(client: &Client, work: impl Future<Output = Result<T>>) -> Result<(T, Duration)> {
    let (mut client, mut times) = (client.kv_client(), Vec::new());
    let write = async {
        loop {
            let since = Instant::now();
            client.put("/client", "value", None).await.context("a client's request has failed")?;
            times.push(since.elapsed());
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let done = tokio::select! {
        done = work => done,
        failed = write => failed,
    }?;
    times.sort();
    Ok((done, times.get(times.len() * 99 / 100).copied().unwrap_or_default()))
}

async fn measure_idle(client: &Client) -> Result<Duration> {
    let idle = tokio::time::sleep(Duration::from_secs(5)).map(Ok);
    Ok(beside_client(client, idle).await?.1)
}

fn note_latency(table: &mut Table, name: &str, latencies: &[Duration], idle: Duration) {
    let busy = median(latencies);
    table.note(format!("{name}: a client's 99th percentile is {busy:.1?}, and {idle:.1?} without it"));
}

async fn time_history(writes: u64, table: &mut Table) -> Result<()> {
    let rig = Rig::open(false).await?;
    let (mut etcd, mut client) = rig.etcd("source").await?;
    let mut recorder = rig.recorder("main").await?;
    rig.save_base().await?;
    say("writing the history …");
    let (mut last, mut earlier) = (1, 1);
    for batch in 0..writes / 100 {
        let object = rand::random_range(0..2_000);
        last =
            put_hundred(&mut client, 400, |n| format!("/registry/kind-{}/space-{n}/{object}", object % 20))
                .await?;
        if batch % 500 == 0 {
            rig.until_stored(earlier).await?;
            let _ = client.compact(earlier, None).await;
            earlier = last;
        }
    }
    rig.until_stored(last).await?;
    recorder.kill().await.context("ending the recorder")?;
    etcd.kill().await.context("ending etcd")?;

    say("measuring …");
    let folder = format!("s3://{} --endpoint {} --identity {KEY}", ObjectStore::BUCKET, rig.store.endpoint());
    let exported: PathBuf = rig.folder.path().join("exported.db");
    let mut wanted = None;
    for verb in ["backup export", "history", "history --deletes", "history --each", "history --each -o json"]
    {
        let file = wanted.map_or(format!(" {}", exported.display()), |_| String::new());
        let (mut times, mut peak) = (Vec::new(), 0.0_f64);
        for _ in 0..number("BENCH_RUNS", 3) {
            let _ = fs::remove_file(&exported);
            let since = Instant::now();
            peak = peak.max(run_for_peak(&mut plugin(&format!("{verb} {folder}{file}"))?).await?);
            times.push(since.elapsed());
        }
        let wanted = *wanted.get_or_insert(median(&times).as_secs_f64());
        table.time(format!("{writes} writes: {verb}"), wanted, median(&times));
        table.add("  its peak", 100.0, peak, Unit::Megabytes);
    }
    Ok(())
}

async fn time_undo(gib: i64, table: &mut Table) -> Result<()> {
    let stage = Stage::open().await?;
    let clusters = Clusters::none(&stage, "undo").await?;
    let run = async |line: &str| -> Result<Duration> {
        let (mut plugin, since) = (plugin(&format!("-n {} {line}", clusters.namespace()))?, Instant::now());
        run_for_peak(plugin.env("KUBECONFIG", stage.testbed.kubeconfig())).await.map(|_| since.elapsed())
    };
    let spec = json!({"version": VERSION, "replicas": 1, "storage": {"size": format!("{}Gi", 4 * gib + 4), "whenDeleted": "Delete"},
        "options": {"quotaBackendBytes": (gib + gib / 4 + 1) << 30, "snapshotCount": 100}});
    form(&clusters, CLUSTER, &spec).await?;
    say("filling …");
    let mut client = connect(&clusters, CLUSTER).await?;
    let mut batches = 0;
    while client.status().await.context("asking for the size")?.db_size() < gib << 30 {
        put_hundred(&mut client, VALUE, |n| format!("/registry/pods/{}/{batches}-{n}", batches / 10)).await?;
        batches += 1;
    }
    let folder = stage.testbed.folder("undo-store")?;
    let store = ObjectStore::start([10, 99, 0, 1].into(), &folder, None).await?;
    let keys = json!({"AWS_ACCESS_KEY_ID": ObjectStore::KEY, "AWS_SECRET_ACCESS_KEY": ObjectStore::SECRET});
    create(clusters.api::<Secret>(), json!({"metadata": {"name": "s3"}, "stringData": keys})).await?;
    let to = format!("--to s3://{}/db --endpoint {} --secret s3", ObjectStore::BUCKET, store.endpoint());
    run(&format!("backup schedule {CLUSTER} {to} --keep-days 1 --continuous")).await?;

    say("measuring …");
    let (writer, mut times) = (Writer::start(&clusters, CLUSTER).await?, [Vec::new(), Vec::new()]);
    let (mut idle, mut latencies) = (Vec::new(), Vec::new());
    for n in 0..number("BENCH_RUNS", 3) {
        let prefix = format!("/registry/pods/{n}/");
        let deleted =
            client.delete(&*prefix, Some(DeleteOptions::new().with_prefix())).await.context("deleting")?;
        let point = deleted.header().map_or(0, etcd_client::ResponseHeader::revision) - 1;
        // A person needs longer than this to notice it.
        idle.push(measure_idle(&client).await?);
        let (time, latency) =
            beside_client(&client, run(&format!("undo {CLUSTER} {} --yes", point + 1))).await?;
        times[0].push(time);
        latencies.push(latency);
        let again =
            client.delete(&*prefix, Some(DeleteOptions::new().with_prefix())).await.context("deleting")?;
        let again = again.header().map_or(0, etcd_client::ResponseHeader::revision);
        tokio::time::sleep(Duration::from_secs(6)).await;
        client.compact(again, None).await.context("compacting")?;
        let restore = format!("restore {CLUSTER} --prefix {prefix} --at {point} --only-missing --yes");
        times[1].push(measure(table, "undo", run(&restore)).await?);
        let back = client
            .get(prefix, Some(GetOptions::new().with_prefix().with_count_only()))
            .await
            .context("counting")?;
        table.add("keys that are not back", 0.0, (1_000 - back.count()) as f64, Unit::Count);
    }
    let written = writer.done();
    table.add(format!("failed requests of {}", written.written), 0.0, written.retried.into(), Unit::Count);
    let name = format!("1,000 of {} keys back into {gib} GiB, from etcd", batches * 100);
    note_latency(table, &name, &latencies, median(&idle));
    table.time(name, median(&times[1]).as_secs_f64() / 3.0, median(&times[0]));
    table.note(format!("from etcd: {} s. From the backup: {} s", list(&times[0]), list(&times[1])));
    drop((writer, store));
    fs::remove_dir_all(&folder).context("deleting the bucket")?;
    clusters.clear().await?;
    stage.close().await
}

pub(crate) async fn bench() -> Result<Table> {
    let (mut table, writes, gib) = (Table::default(), number("WRITES", 1_000_000), number("GIB", 1));
    let wants =
        |part: &str| std::env::var("BENCH_ONLY").ok().is_none_or(|only| only.is_empty() || only == part);
    if writes > 0 && wants("backup") {
        time_history(writes.into(), &mut table).await?;
    }
    if writes > 0 && wants("any-etcd") {
        any_etcd::time_history(writes.into(), &mut table).await?;
    }
    if gib > 0 && wants("any-etcd") {
        any_etcd::time_file(gib.into(), &mut table).await?;
    }
    if gib > 0 && wants("cluster") {
        time_undo(gib.into(), &mut table).await?;
    }
    Ok(table)
}
