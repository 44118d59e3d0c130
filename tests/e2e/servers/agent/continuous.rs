//! Continuous backups of a real etcd, and restores to a point in them.

mod age;
mod buckets;
mod damage;
mod history;
mod interruptions;
mod load;
mod protection;
mod random;
mod stored;
mod targets;
mod undo;

use std::{net::SocketAddr, process::Stdio, time::Duration};

use etcd_client::{Client, GetOptions};
use etcd_operator_core::etcd::Probe;
use etcd_operator_task::{
    ClientTlsMode, Content, Delete, KeepFrom, Newest, Origin, Record, RecorderReport, Snapshot, Task,
    variables,
};
use etcd_operator_test_support::program;
use etcd_operator_testbed::{eventually, reserve_port};
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    process::{Child, Command},
};

use super::{
    server::{Server, version},
    support::{Folder, PASSWORD, Place, USERNAME, key, origin, restore},
};

const PATIENCE: Duration = Duration::from_secs(120);

/// The agent as a recorder, with a segment each second. Its spool outlasts its process.
pub(crate) struct Recorder {
    command: Command,
    process: Child,
    address: SocketAddr,
    spool: Folder,
}

impl Recorder {
    pub(crate) fn start(servers: &[&Server], place: &Place) -> Self {
        Self::start_with(servers, place, |_| {})
    }

    fn start_with(servers: &[&Server], place: &Place, change: impl FnOnce(&mut Record)) -> Self {
        let (address, spool) = (reserve_port([127, 0, 0, 1]).unwrap(), Folder::new());
        let members = Vec::from_iter(servers.iter().map(|server| server.client));
        let mut task = place.recording(&members, &spool.0, address.port());
        change(&mut task);
        let mut command = Command::from(place.command(&Task::Record(task)));
        command.env(variables::POD_IP, "127.0.0.1").stdout(Stdio::null()).kill_on_drop(true);
        Self { process: command.spawn().unwrap(), command, address, spool }
    }

    async fn kill(&mut self) {
        let _ = self.process.kill().await;
    }

    /// As the kubelet does.
    fn restart_if_ended(&mut self) {
        if self.process.try_wait().unwrap().is_some() {
            self.process = self.command.spawn().unwrap();
        }
    }

    async fn report(&mut self) -> Result<RecorderReport, String> {
        self.restart_if_ended();
        let mut answer = String::new();
        let asked = async {
            let mut stream = TcpStream::connect(self.address).await?;
            stream.write_all(b"GET /status HTTP/1.1\r\n\r\n").await?;
            stream.read_to_string(&mut answer).await
        };
        asked.await.map_err(|error| error.to_string())?;
        serde_json::from_str(answer.split("\r\n\r\n").last().unwrap()).map_err(|error| error.to_string())
    }

    async fn until(&mut self, what: &str, test: impl Fn(&RecorderReport) -> bool) -> RecorderReport {
        let reported =
            async || self.report().await.and_then(|r| if test(&r) { Ok(r) } else { Err(format!("{r:?}")) });
        eventually(what, PATIENCE, reported).await.unwrap()
    }

    /// Waits until the store has this revision.
    pub(crate) async fn reaches(&mut self, revision: i64) -> RecorderReport {
        self.until("the revision is stored", |report| stored(report) >= revision).await
    }
}

/// The last revision in the store, or 0.
fn stored(report: &RecorderReport) -> i64 {
    report.recorded.last().map_or(0, |window| window.to_revision)
}

/// A new etcd, with a recorder and the snapshot `0`.
async fn begin(place: &Place) -> (Server, Recorder) {
    begin_with(place, |_| {}).await
}

async fn begin_with(place: &Place, change: impl FnOnce(&mut Record)) -> (Server, Recorder) {
    let server = Server::seed(version("3.6"), &[]).await;
    let mut recorder = Recorder::start_with(&[&server], place, change);
    recorder.reaches(1).await;
    save_base(&server, place, "0");
    (server, recorder)
}

/// Takes a snapshot as a schedule with a continuous backup and sample restores does.
pub(crate) fn save_base(server: &Server, place: &Place, name: &str) {
    let origin = Some(place.origin.clone().unwrap_or_else(|| origin("ns/db")));
    let base = Snapshot {
        origin,
        content: Content::Base { has_hash: true },
        ..place.snapshot(server.client, name, name)
    };
    place.run(&Task::Snapshot(base)).message().unwrap();
}

/// The snapshot `1` of the timeline `t`, with this revision and time.
fn keep_from(revision: i64, time: &str) -> KeepFrom {
    KeepFrom { timeline: "t".into(), file: "1.db".into(), revision, time: time.parse().unwrap() }
}

/// Deletes the snapshot `0` and the segments before `keep_from`, if the snapshot `newest` is there.
fn expire(place: &Place, newest: Option<&str>, keep_from: KeepFrom) -> Result<String, String> {
    let newest = newest.map(|name| Newest { file: place.file(name), uid: None, bytes: None });
    place
        .run(&Task::Delete(Delete { newest, keep_from: Some(keep_from), ..place.deletion("0", "0", "") }))
        .message()
}

pub(crate) async fn put(server: &Server, key: &str, value: &str) -> i64 {
    server.raw().await.put(key, value, None).await.unwrap().header().unwrap().revision()
}

/// Key, value, creation revision, modification revision, version and lease.
pub(crate) type Pair = (Vec<u8>, Vec<u8>, i64, i64, i64, i64);

/// All keys at `revision`, or now if that is 0.
pub(crate) async fn read(client: &Client, revision: i64) -> Result<Vec<Pair>, etcd_client::Error> {
    let all = GetOptions::new().with_all_keys().with_revision(revision);
    let all = client.kv_client().max_decoding_message_size(usize::MAX).get("", Some(all)).await?;
    let fields = |kv: &etcd_client::KeyValue| {
        (
            kv.key().to_vec(),
            kv.value().to_vec(),
            kv.create_revision(),
            kv.mod_revision(),
            kv.version(),
            kv.lease(),
        )
    };
    Ok(all.kvs().iter().map(fields).collect())
}

/// A running etcd of `version` with the state at `target`.
pub(crate) async fn restored(version: &str, place: &Place, target: &str) -> Result<Server, String> {
    start_restored(version, &place.to(target)).await
}

/// A running etcd of `version` with what is at `place`. The private key is `old`, unless the place has another.
async fn start_restored(version: &str, place: &Place) -> Result<Server, String> {
    let mut server = Server::new(version, "b", &["--heartbeat-interval=20", "--election-timeout=200"]);
    let place = if place.private_keys.is_some() { place.clone() } else { place.with_keys(key("old")) };
    restore(&server, version, &place)?;
    server.spawn("new", &server.itself());
    server.until("serves", Probe::serves).await;
    Ok(server)
}

/// The keys at `target`, as text.
async fn keys_at(place: &Place, target: &str) -> Result<String, String> {
    let server = restored(version("3.6"), place, target).await?;
    let keys = read(&server.raw().await, 0)
        .await
        .unwrap()
        .into_iter()
        .map(|pair| String::from_utf8(pair.0).unwrap());
    Ok(keys.collect::<Vec<_>>().join(" "))
}

fn now() -> String {
    k8s_openapi::jiff::Timestamp::now().to_string()
}
