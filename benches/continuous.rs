//! What a continuous backup risks and costs, and how fast it is restored. One etcd without fsync, the agent and an object
//! store run as processes of this machine.
//!
//! Part of `make bench-data`. `SCALE=10` makes the snapshot and the number of revisions ten times as large. Any `SCALE`, also
//! 1, leaves out the comparisons.

use std::{
    collections::VecDeque,
    fs,
    time::{Duration, Instant},
};

use crate::support::{
    number,
    process::Process,
    report::{Table, Unit, median},
    rig::{Rig, VALUE, pin},
    say,
};
use etcd_client::{Client, CompactionOptions, Txn, TxnOp};
use etcd_operator_testbed::{Context as _, Result};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use rand::Rng as _;
use tokio::{
    process::{Child, Command},
    time::sleep_until,
};

/// They make a snapshot of 350 MB.
const KEYS: u64 = 170_000;
const REVISIONS: u64 = 130_000;
/// Writes in flight when etcd is to take as many as it can.
const CLIENTS: usize = 32;
/// The median counts.
const RESTORES: usize = 3;

fn pair(n: u64) -> (String, Vec<u8>) {
    let mut value = vec![b'x'; VALUE];
    rand::rng().fill(&mut value[..VALUE / 4]);
    (format!("/registry/pods/{n:09}"), value)
}

/// Like [`Rig::load`], for a few writes.
async fn write(client: &Client, count: u64, keys: u64) -> Result<i64> {
    let puts = stream::iter(0..count).map(|_| {
        let (mut kv, (key, value)) = (client.kv_client(), pair(rand::random_range(0..keys)));
        async move { kv.put(key, value, None).await }
    });
    let highest = async |highest: i64, put: etcd_client::PutResponse| {
        Ok(highest.max(put.header().map_or(0, |h| h.revision())))
    };
    puts.buffer_unordered(CLIENTS).try_fold(0, highest).await.context("writing")
}

/// The longest time for which an acknowledged write was not in the store, in 30 s of 1,000 writes a second.
async fn at_risk(rig: &Rig, client: &Client, keys: u64) -> Result<Duration> {
    let (start, mut unstored, mut longest) = (Instant::now(), VecDeque::new(), Duration::ZERO);
    for n in 0..1_500 {
        sleep_until((start + n * Duration::from_millis(20)).into()).await;
        unstored.push_back((Instant::now(), write(client, 20, keys).await?));
        let stored = rig.stored().await.unwrap_or_default();
        longest = longest.max(unstored.front().map_or(Duration::ZERO, |(since, _)| since.elapsed()));
        unstored.retain(|(_, revision)| *revision > stored);
    }
    Ok(longest)
}

/// Writes as fast as etcd takes it, in turns with a recorder and without one. etcd has a core of its own, as on its own node.
async fn throughput(rig: &Rig, client: &mut Client, etcd: &Child, table: &mut Table) -> Result<()> {
    const ROUNDS: usize = 32;
    const WRITES: u64 = 15_000;
    pin(etcd, 0).await?;
    let mut times = [Vec::new(), Vec::new()];
    for (round, recorded) in [false, true, true, false].into_iter().cycle().take(ROUNDS).enumerate() {
        // Each round begins with a database of the same size.
        let physical = Some(CompactionOptions::new().with_physical());
        let last = write(client, 1, KEYS).await?;
        client.compact(last, physical).await.context("compacting")?;
        let recorder = if recorded { Some(rig.recorder(&round.to_string()).await?) } else { None };
        if let Some(recorder) = &recorder {
            pin(recorder, 1).await?;
        }
        let since = Instant::now();
        rig.load(WRITES, KEYS, CLIENTS, Some(1)).await?;
        times[usize::from(recorded)].push(since.elapsed());
        if let Some(mut recorder) = recorder {
            recorder.kill().await.context("ending the recorder")?;
        }
    }
    let [without, with] = times.map(|times| WRITES as f64 / median(&times).as_secs_f64());
    table.note(format!(
        "writes a second, in the median round: {without:.0} without the recorder, {with:.0} with it"
    ));
    Ok(())
}

/// Adds the growth of a member's heap when a recorder comes back after this many megabytes of writes.
async fn catch_up(megabytes: usize, table: &mut Table) -> Result<()> {
    let rig = Rig::open(false).await?;
    let (etcd, mut client) = rig.etcd("source").await?;
    rig.recorder("main").await?.kill().await.context("ending the recorder")?;
    for _ in 0..megabytes * 20 {
        client.put("key", vec![b'x'; 50_000], None).await.context("writing")?;
    }
    let (last, member) = (write(&client, 1, 1).await?, Process::of(etcd.id())?);
    let before = member.memory("RssAnon")?;
    let _recorder = rig.recorder("main").await?;
    rig.until_stored(last).await?;
    // Go returns freed memory only slowly.
    let peak = member.memory("RssAnon")?;
    let chains = fs::read_dir(rig.store.file("segments")).context("listing the chains")?.count();
    let how = if chains > 1 { "a gap" } else { "read" };
    table.add(
        format!("a member's growth for {megabytes} MB of backlog ({how})"),
        100.0,
        peak - before,
        Unit::Megabytes,
    );
    Ok(())
}

pub(crate) async fn bench() -> Result<Table> {
    let (mut table, scale) = (Table::default(), u64::from(number("SCALE", 1).max(1)));
    let compares = std::env::var_os("SCALE").is_none();
    let (keys, revisions) = (KEYS * scale, REVISIONS * scale);
    for megabytes in [22, 400].into_iter().filter(|_| compares) {
        catch_up(megabytes, &mut table).await?;
    }
    let rig = Rig::open(false).await?;
    let (mut etcd, mut client) = rig.etcd("source").await?;
    say("filling …");
    for first in (0..keys).step_by(100) {
        let puts: Vec<TxnOp> =
            (first..first + 100).map(pair).map(|(key, value)| TxnOp::put(key, value, None)).collect();
        client.txn(Txn::new().and_then(puts)).await.context("filling")?;
    }

    say("recording …");
    let mut recorder = rig.recorder("main").await?;
    let first = rig.stored().await.unwrap_or_default();
    rig.save_base().await?;
    let size = client.status().await.context("asking for the size")?.db_size();
    table.time("writes at risk, at 1,000 a second", 5.0, at_risk(&rig, &client, keys).await?);
    let mut last = write(&client, 1, keys).await?;
    while (last - first).unsigned_abs() < revisions {
        let stored = rig.stored().await.unwrap_or(first);
        let _ = client.compact(stored, Some(CompactionOptions::new())).await;
        last =
            rig.load((revisions - (last - first).unsigned_abs()).min(REVISIONS), keys, CLIENTS, None).await?;
    }
    rig.until_stored(last).await?;
    let process = Process::of(recorder.id())?;
    table.add("the recorder's peak", 64.0, process.memory("VmHWM")?, Unit::Megabytes);
    table.note(format!(
        "the recorder's CPU: {:.0} µs a write",
        process.cpu()?.as_secs_f64() * 1e6 / revisions as f64
    ));
    recorder.kill().await.context("ending the recorder")?;

    if compares {
        say("comparing throughput …");
        throughput(&rig, &mut client, &etcd, &mut table).await?;
    }
    etcd.kill().await.context("ending etcd")?;
    fs::remove_dir_all(rig.folder.path().join("source")).context("deleting the source")?;

    say("restoring …");
    let (mut times, mut peak) = (Vec::new(), 0.0_f64);
    for _ in 0..RESTORES {
        // Otherwise a restore would wait for the dirty pages of the step before it.
        Command::new("sync").status().await.context("starting sync")?;
        let since = Instant::now();
        peak = peak.max(rig.restore("applied", last).await?);
        times.push(since.elapsed());
        fs::remove_dir_all(rig.folder.path().join("applied")).context("deleting the copy")?;
    }
    let applied = median(&times);
    let restore = format!("a restore of {} MB and {revisions} revisions", size / 1_000_000);
    table.note(format!("the restores: {times:.1?}, with a peak of {peak:.0} MB for {keys} keys"));
    if !compares {
        table.note(format!("{restore}: {applied:.1?}"));
        return Ok(table);
    }
    // A replay has to keep the order of revisions, so it sends one at a time.
    let since = Instant::now();
    rig.restore("replayed", first).await?;
    let alone = since.elapsed();
    let _etcd = rig.etcd("replayed").await?;
    rig.load(revisions, keys, 1, None).await?;
    let replayed = since.elapsed();
    table.time(restore, replayed.as_secs_f64() / 5.0, applied);
    table.note(format!("the snapshot alone: {alone:.1?}. With a replay through etcd: {replayed:.1?}"));
    Ok(table)
}
