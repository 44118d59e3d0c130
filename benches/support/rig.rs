//! One etcd without fsync, the agent and an object store, as processes of this machine.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use etcd_client::Client;
use etcd_operator_task::{Content, Member, Packing, RUN, Record, RecorderReport, Snapshot, Task, variables};
use etcd_operator_test_support::{
    ROOT,
    agent::{Place, TERMINATION_LOG, bucket, origin},
};
use etcd_operator_testbed::{Context as _, Error, ObjectStore, Result, eventually, layout, reserve_port};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    process::{Child, Command},
    time::timeout,
};

use super::{LIMIT, VERSION, certificates::Ca, process::Process};

/// Bytes of a value. A quarter is random, so it compresses about as well as Kubernetes objects.
pub const VALUE: usize = 1_700;
pub const KEY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/age/old.txt");

/// The processes of a run, and their folder.
pub struct Rig {
    pub folder: tempfile::TempDir,
    pub store: ObjectStore,
    store_ca: String,
    /// The bucket, compressed and encrypted.
    pub place: Place,
    /// Of the client URL and the peer URL of each etcd, and of the recorder.
    pub ports: [SocketAddr; 3],
}

pub fn tool(name: &str) -> PathBuf {
    layout::cache_dir().join(format!("etcd-{VERSION}/{name}"))
}

impl Rig {
    pub async fn open(has_tls: bool) -> Result<Self> {
        let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).context("creating a folder")?;
        fs::create_dir(folder.path().join("spool")).context("creating the spool")?;
        let ca = Ca::new("store");
        let (pair, [certificate, key]) =
            (ca.sign(&["127.0.0.1"]), ["crt", "key"].map(|it| folder.path().join(it)));
        fs::write(&certificate, pair.certificate).context("writing a certificate")?;
        fs::write(&key, pair.key).context("writing a key")?;
        let tls = has_tls.then_some((&*certificate, &*key));
        let store = ObjectStore::start([127, 0, 0, 1].into(), folder.path(), tls).await?;
        let port = || reserve_port([127, 0, 0, 1]);
        let key = fs::read_to_string(KEY).context("reading the key")?;
        let recipient = key.split_whitespace().find(|word| word.starts_with("age1"));
        let packing =
            Packing { compressed: true, recipients: Some(Vec::from_iter(recipient.map(str::to_owned))) };
        let plain = bucket(&store.endpoint(), ObjectStore::BUCKET).with_origin(origin("bench/db"));
        let place = Place { packing, ..plain.with_keys(KEY) };
        Ok(Self { folder, store, store_ca: ca.pem(), place, ports: [port()?, port()?, port()?] })
    }

    pub fn agent(&self, task: &Task) -> Command {
        let built = || Path::new(ROOT).join("target/image/etcd-operator.rootfs/etcd-operator-agent");
        let mut agent = Command::new(std::env::var_os("AGENT").map_or_else(built, PathBuf::from));
        agent.arg(RUN).stdout(Stdio::null()).kill_on_drop(true).env("ETCDUTL_PATH", tool("etcdutl")).envs([
            (variables::TASK, task.encode().as_str()),
            (variables::STORE_CA, &self.store_ca),
            (variables::AWS_KEY_ID, ObjectStore::KEY),
            (variables::AWS_SECRET_KEY, ObjectStore::SECRET),
            (variables::POD_IP, "127.0.0.1"),
            (TERMINATION_LOG, "/dev/null"),
        ]);
        agent
    }

    /// The member whose data is in the folder `name`.
    pub fn member(&self, name: &str) -> Member {
        let peer_urls = format!("http://{}", self.ports[1]);
        let (data_dir, initial_cluster) = (self.folder.path().join(name), format!("default={peer_urls}"));
        Member { data_dir, name: "default".into(), initial_cluster, token: "restored".into(), peer_urls }
    }

    /// Takes the snapshot that the segments continue.
    pub async fn save_base(&self) -> Result<()> {
        let content = Content::Base { has_hash: false };
        let snapshot = Snapshot { content, ..self.place.snapshot(self.ports[0], "base", "1") };
        run_for_peak(&mut self.agent(&Task::Snapshot(snapshot))).await.map(drop)
    }

    /// Starts an etcd on the folder `name`, and waits until it serves.
    #[expect(clippy::disallowed_methods, reason = "one address, so that nothing is balanced")]
    pub async fn etcd(&self, name: &str) -> Result<(Child, Client)> {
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
    pub async fn recorder(&self, timeline: &str) -> Result<Child> {
        let usual =
            self.place.recording(&self.ports[..1], &self.folder.path().join("spool"), self.ports[2].port());
        let task = Task::Record(Record { timeline: timeline.into(), interval_seconds: 5, ..usual });
        let recorder = self.agent(&task).spawn().context("starting the recorder")?;
        self.until_stored(1).await?;
        Ok(recorder)
    }

    /// The last revision in the store.
    pub async fn stored(&self) -> Option<i64> {
        let (mut stream, mut answer) = (TcpStream::connect(self.ports[2]).await.ok()?, String::new());
        stream.write_all(b"GET /status HTTP/1.1\r\n\r\n").await.ok()?;
        stream.read_to_string(&mut answer).await.ok()?;
        let report: RecorderReport = serde_json::from_str(answer.split_once("\r\n\r\n")?.1).ok()?;
        Some(report.recorded.last()?.to_revision)
    }

    pub async fn until_stored(&self, revision: i64) -> Result<()> {
        let stored = async || {
            self.stored().await.filter(|stored| *stored >= revision).ok_or_else(|| "not yet".to_owned())
        };
        eventually("the revision is stored", LIMIT, stored).await.map(drop)
    }

    /// Overwrites `count` of `keys` keys, one in each revision, with an optimized client. Returns the last revision.
    pub async fn load(&self, count: u64, keys: u64, clients: usize, core: Option<u32>) -> Result<i64> {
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
    pub async fn restore(&self, name: &str, revision: i64) -> Result<f64> {
        let restore = self.place.to(&revision.to_string()).restore(self.member(name));
        fs::create_dir(&restore.member.data_dir).context("creating a folder")?;
        run_for_peak(&mut self.agent(&Task::Restore(restore))).await
    }
}

/// Runs a command, and returns its peak memory.
pub async fn run_for_peak(command: &mut Command) -> Result<f64> {
    let (mut child, mut peak) = (command.spawn().context("starting a program")?, 0.0);
    loop {
        peak = Process::of(child.id()).and_then(|process| process.memory("VmHWM")).unwrap_or(peak);
        if let Ok(status) = timeout(Duration::from_millis(20), child.wait()).await {
            let failed = || Error::new(format!("{:?} failed", command.as_std().get_args()));
            return status.is_ok_and(|status| status.success()).then_some(peak).ok_or_else(failed);
        }
    }
}

pub async fn pin(process: &Child, core: u32) -> Result<()> {
    let ids = [core, process.id().unwrap_or_default()].map(|id| id.to_string());
    let pinned = Command::new("taskset").arg("-apc").args(ids).output().await.context("starting taskset")?;
    pinned.status.success().then_some(()).ok_or_else(|| Error::new(String::from_utf8_lossy(&pinned.stderr)))
}
