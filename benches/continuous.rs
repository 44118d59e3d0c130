//! What a continuous backup risks and costs, and how fast it is restored. One etcd without fsync, the agent and an object
//! store run as processes of this machine.
//!
//! Part of `make bench-data`. `SCALE=10` makes the snapshot and the number of revisions ten times as large, and leaves out
//! the comparisons.

mod support;

use std::{
    collections::VecDeque,
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{ExitCode, Stdio},
    time::{Duration, Instant},
};

use etcd_client::{Client, CompactionOptions, Txn, TxnOp};
use etcd_operator_testbed::{Context as _, Error, ObjectStore, Result, eventually, layout, reserve_port};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use rand::Rng as _;
use serde_json::Value;
use support::{
    LIMIT, VERSION, number,
    process::Process,
    report::{Table, Unit, median},
    say,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    process::{Child, Command},
    time::{sleep_until, timeout},
};

/// Bytes of a value. A quarter is random, so it compresses about as well as Kubernetes objects.
const VALUE: usize = 1_700;
/// They make a snapshot of 350 MB.
const KEYS: u64 = 170_000;
const REVISIONS: u64 = 130_000;
/// Writes in flight when etcd is to take as many as it can.
const CLIENTS: usize = 32;
const KEY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/age/old.txt");

fn main() -> ExitCode {
    // `cargo test --benches` only wants to see that it builds.
    if !std::env::args().any(|arg| arg == "--bench") {
        return ExitCode::SUCCESS;
    }
    support::run(bench())
}

/// The processes of a run, and their folder.
struct Rig {
    folder: tempfile::TempDir,
    store: ObjectStore,
    /// Of the client URL and the peer URL of each etcd, and of the recorder.
    ports: [SocketAddr; 3],
}

fn tool(name: &str) -> PathBuf {
    layout::cache_dir().join(format!("etcd-{VERSION}/{name}"))
}

impl Rig {
    fn agent(&self, command: &str) -> Result<Command> {
        let built = || {
            Path::new(env!("CARGO_MANIFEST_DIR"))
                .join("target/image/etcd-operator.rootfs/etcd-operator-agent")
        };
        let mut agent = Command::new(std::env::var_os("AGENT").map_or_else(built, PathBuf::from));
        let key = fs::read_to_string(KEY).context("reading the key")?;
        let [client, peer, status] = self.ports;
        agent.arg(command).stdout(Stdio::null()).kill_on_drop(true).envs([
            ("SNAPSHOT_DEST_KIND", "s3+age"),
            ("COMPRESSION", "zstd"),
            (
                "AGE_RECIPIENTS",
                key.split_whitespace().find(|word| word.starts_with("age1")).unwrap_or_default(),
            ),
            ("AGE_IDENTITIES", KEY),
            ("S3_ENDPOINT", &self.store.endpoint()),
            ("S3_BUCKET", ObjectStore::BUCKET),
            ("AWS_ACCESS_KEY_ID", ObjectStore::KEY),
            ("AWS_SECRET_ACCESS_KEY", ObjectStore::SECRET),
            ("ETCD_ENDPOINTS", &format!("http://{client}")),
            ("CLUSTER_NAME", "bench/db"),
            ("STATUS_IP", "127.0.0.1"),
            ("STATUS_PORT", &status.port().to_string()),
            ("ETCD_MEMBER_NAME", "default"),
            ("ETCD_INITIAL_CLUSTER", &format!("default=http://{peer}")),
            ("ETCD_INITIAL_CLUSTER_TOKEN", "restored"),
            ("ETCD_PEER_URLS", &format!("http://{peer}")),
        ]);
        agent.env("SPOOL_DIR", self.folder.path().join("spool")).env("ETCDUTL_PATH", tool("etcdutl"));
        Ok(agent)
    }

    /// Starts an etcd on the folder `name`, and waits until it serves.
    #[expect(clippy::disallowed_methods, reason = "one address, so that nothing is balanced")]
    async fn etcd(&self, name: &str) -> Result<(Child, Client)> {
        let [client, peer, _] = self.ports.map(|address| format!("http://{address}"));
        let mut etcd = Command::new(tool("etcd"));
        etcd.arg("--data-dir").arg(self.folder.path().join(name)).stderr(Stdio::null()).kill_on_drop(true);
        etcd.args([
            "--listen-client-urls",
            &client,
            "--advertise-client-urls",
            &client,
            "--listen-peer-urls",
            &peer,
        ]);
        etcd.args(["--initial-advertise-peer-urls", &peer, "--initial-cluster", &format!("default={peer}")]);
        let process = etcd
            .args(["--unsafe-no-fsync", "--quota-backend-bytes=20000000000"])
            .spawn()
            .context("starting etcd")?;
        let serves = async || {
            let mut etcd = Client::connect([&client], None).await.map_err(|error| error.to_string())?;
            etcd.get("none", None).await.map(|_| etcd).map_err(|error| error.to_string())
        };
        Ok((process, eventually("etcd serves", LIMIT, serves).await?))
    }

    /// Starts a recorder, and waits until it has stored something.
    async fn recorder(&self, timeline: &str) -> Result<Child> {
        let recorder =
            self.agent("record")?.env("TIMELINE", timeline).spawn().context("starting the recorder")?;
        self.until_stored(1).await?;
        Ok(recorder)
    }

    /// The last revision in the store.
    async fn stored(&self) -> Option<i64> {
        let (mut stream, mut answer) = (TcpStream::connect(self.ports[2]).await.ok()?, String::new());
        stream.write_all(b"GET /status HTTP/1.1\r\n\r\n").await.ok()?;
        stream.read_to_string(&mut answer).await.ok()?;
        let report: Value = serde_json::from_str(answer.split_once("\r\n\r\n")?.1).ok()?;
        report["recorded"].as_array()?.last()?["toRevision"].as_i64()
    }

    async fn until_stored(&self, revision: i64) -> Result<()> {
        let stored = async || {
            self.stored().await.filter(|stored| *stored >= revision).ok_or_else(|| "not yet".to_owned())
        };
        eventually("the revision is stored", LIMIT, stored).await.map(drop)
    }

    /// Overwrites `count` of `keys` keys, one in each revision, with an optimized client. Returns the last revision.
    async fn load(&self, count: u64, keys: u64, clients: usize, core: Option<u32>) -> Result<i64> {
        let mut load =
            Command::new(std::env::var_os("LOAD").ok_or_else(|| Error::new("use make bench-data"))?);
        let flags = format!(
            "-endpoint {} -count {count} -keys {keys} -clients {clients} -size {VALUE}",
            self.ports[0]
        );
        let load = load.args(flags.split(' ')).stdout(Stdio::piped()).spawn().context("starting the load")?;
        if let Some(core) = core {
            pin(&load, core).await?;
        }
        let output = load.wait_with_output().await.context("writing")?;
        String::from_utf8_lossy(&output.stdout).parse().context("reading the last revision")
    }

    /// Restores `revision` into the folder `name`. Returns the agent's peak memory.
    async fn restore(&self, name: &str, revision: i64) -> Result<f64> {
        let data = self.folder.path().join(name);
        fs::create_dir(&data).context("creating a folder")?;
        let mut agent = self.agent("restore-agent")?;
        let agent = agent.env("ETCD_DATA_DIR", data).env("RESTORE_TARGET", revision.to_string()).spawn();
        let (mut agent, mut peak) = (agent.context("starting a restore")?, 0.0);
        loop {
            peak = Process::of(agent.id()).and_then(|process| process.memory("VmHWM")).unwrap_or(peak);
            if let Ok(status) = timeout(Duration::from_millis(20), agent.wait()).await {
                return status
                    .is_ok_and(|status| status.success())
                    .then_some(peak)
                    .ok_or_else(|| Error::new("the restore failed"));
            }
        }
    }
}

async fn pin(process: &Child, core: u32) -> Result<()> {
    let ids = [core, process.id().unwrap_or_default()].map(|id| id.to_string());
    let pinned = Command::new("taskset").arg("-apc").args(ids).output().await.context("starting taskset")?;
    pinned.status.success().then_some(()).ok_or_else(|| Error::new(String::from_utf8_lossy(&pinned.stderr)))
}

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

async fn bench() -> Result<Table> {
    let (mut table, scale) = (Table::default(), u64::from(number("SCALE", 1).max(1)));
    let (keys, revisions) = (KEYS * scale, REVISIONS * scale);
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).context("creating a folder")?;
    fs::create_dir(folder.path().join("spool")).context("creating the spool")?;
    let store = ObjectStore::start([127, 0, 0, 1].into(), folder.path(), None).await?;
    let port = || reserve_port([127, 0, 0, 1]);
    let rig = Rig { folder, store, ports: [port()?, port()?, port()?] };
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
    let mut save = rig.agent("snapshot-agent")?;
    let saved =
        save.envs([("SNAPSHOT_NAME", "base"), ("SNAPSHOT_UID", "1"), ("CONTINUOUS", "true")]).status().await;
    saved.ok().filter(|status| status.success()).ok_or_else(|| Error::new("the snapshot failed"))?;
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

    if scale == 1 {
        say("comparing throughput …");
        throughput(&rig, &mut client, &etcd, &mut table).await?;
    }
    etcd.kill().await.context("ending etcd")?;
    fs::remove_dir_all(rig.folder.path().join("source")).context("deleting the source")?;

    say("restoring …");
    let since = Instant::now();
    let peak = rig.restore("applied", last).await?;
    let applied = since.elapsed();
    let restore = format!("a restore of {} MB and {revisions} revisions", size / 1_000_000);
    table.note(format!("the restore's peak: {peak:.0} MB for {keys} keys"));
    if scale > 1 {
        table.note(format!("{restore}: {applied:.1?}"));
        return Ok(table);
    }
    fs::remove_dir_all(rig.folder.path().join("applied")).context("deleting the copy")?;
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
