//! The plugin on an etcd without Kubernetes, beside etcd's own tools.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::io::{AsyncBufReadExt as _, BufReader};

use super::*;
use crate::support::rig::tool;

/// How long etcdctl may take. Its time grows with the square of the revisions.
const PATIENCE: Duration = Duration::from_secs(60);

/// Adds the time, the memory and the client's latency of a command. `before` prepares each run.
async fn time_plugin(
    table: &mut Table,
    client: &Client,
    (name, line, wanted): (&str, &str, (Duration, f64)),
    before: impl AsyncFn() -> Result<()>,
) -> Result<()> {
    let (idle, mut times, mut latencies, mut peak) =
        (measure_idle(client).await?, Vec::new(), Vec::new(), 0.0_f64);
    for _ in 0..number("BENCH_RUNS", 3) {
        before().await?;
        let since = Instant::now();
        let (memory, latency) = beside_client(client, run_for_peak(&mut plugin(line)?)).await?;
        times.push(since.elapsed());
        latencies.push(latency);
        peak = peak.max(memory);
    }
    table.time(name, wanted.0.as_secs_f64(), median(&times));
    table.add("  its peak", wanted.1, peak, Unit::Megabytes);
    note_latency(table, name, &latencies, idle);
    Ok(())
}

pub(super) async fn time_history(revisions: u64, table: &mut Table) -> Result<()> {
    let rig = Rig::open(false).await?;
    let ((_etcd, client), endpoints) = (rig.etcd("source").await?, format!("--endpoints={}", rig.ports[0]));
    say("writing the revisions …");
    let put = |n: u64| {
        let mut client = client.kv_client();
        async move {
            client.put(format!("/registry/kind-{}/space/{}", n % 20, n % 2_000), vec![b'x'; 400], None).await
        }
    };
    stream::iter(0..revisions)
        .map(put)
        .buffer_unordered(256)
        .try_for_each(async |_| Ok(()))
        .await
        .context("writing")?;
    say("measuring …");
    let (name, line) =
        (format!("history of {revisions} revisions"), format!("history {endpoints} --since 1"));
    // The member stays busy after etcdctl has gone, so that comes last.
    time_plugin(table, &client, (&name, &line, (PATIENCE, 100.0)), async || Ok(())).await?;
    let mut watch = Command::new(tool("etcdctl"));
    watch
        .args([&endpoints, "watch", "--prefix", "/registry/", "--rev=1"])
        .stdout(Stdio::piped())
        .kill_on_drop(true);
    let (mut watch, since) = (watch.spawn().context("starting etcdctl")?, Instant::now());
    let mut lines =
        BufReader::new(watch.stdout.take().ok_or_else(|| Error::new("etcdctl has no output"))?).lines();
    let mut count = 0;
    let read = async {
        while count < 3 * revisions && lines.next_line().await.is_ok_and(|line| line.is_some()) {
            count += 1;
        }
    };
    let _ = tokio::time::timeout(PATIENCE, read).await;
    table.note(format!(
        "etcdctl watch --rev has shown {} revisions after {:.0?}",
        count / 3,
        since.elapsed()
    ));
    Ok(())
}

async fn run_tool(name: &str, arguments: &[&str]) -> Result<()> {
    let status =
        Command::new(tool(name)).args(arguments).stdout(Stdio::null()).stderr(Stdio::null()).status().await;
    status.context(name)?.success().then_some(()).ok_or_else(|| Error::new(format!("{name} has failed")))
}

pub(super) async fn time_file(gib: i64, table: &mut Table) -> Result<()> {
    const PREFIX: &str = "/registry/pods/1/";
    let (rig, other) = (Rig::open(false).await?, Rig::open(false).await?);
    let ((_etcd, mut client), endpoints) =
        (rig.etcd("source").await?, format!("--endpoints={}", rig.ports[0]));
    say("filling …");
    let mut batches = 0;
    while client.status().await.context("asking for the size")?.db_size() < gib << 30 {
        put_hundred(&mut client, VALUE, |n| format!("/registry/pods/{}/{batches}-{n}", batches / 10)).await?;
        batches += 1;
    }
    let (file, scratch) =
        (rig.folder.path().join("nightly.db").display().to_string(), other.folder.path().join("scratch"));
    run_tool("etcdctl", &[&endpoints, "snapshot", "save", &file]).await?;
    say("measuring …");
    let delete = async || {
        client
            .kv_client()
            .delete(PREFIX, Some(DeleteOptions::new().with_prefix()))
            .await
            .map(drop)
            .context("deleting")
    };
    let mut by_hand = Vec::new();
    for _ in 0..number("BENCH_RUNS", 3) {
        delete().await?;
        let since = Instant::now();
        run_tool("etcdutl", &["snapshot", "restore", &file, "--data-dir", &scratch.display().to_string()])
            .await?;
        let (mut process, source) = other.etcd("scratch").await?;
        let mut source = source.kv_client().max_decoding_message_size(1 << 30);
        for pair in source.get(PREFIX, Some(GetOptions::new().with_prefix())).await.context("reading")?.kvs()
        {
            client.kv_client().put(pair.key(), pair.value(), None).await.context("copying")?;
        }
        by_hand.push(since.elapsed());
        process.kill().await.context("ending etcd")?;
        fs::remove_dir_all(&scratch).context("deleting the scratch etcd")?;
    }
    table.note(format!("etcdutl snapshot restore, a scratch etcd and a copy: {} s", list(&by_hand)));
    let line = format!("restore {endpoints} --from {file} --match {PREFIX}* --only-missing --yes");
    let name = format!("1,000 keys back from a file of {gib} GiB");
    time_plugin(table, &client, (&name, &line, (median(&by_hand) / 2, 200.0)), delete).await
}
