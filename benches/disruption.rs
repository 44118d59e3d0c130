//! What etcd's own Go client suffers during maintenance, through the Service and through per-member endpoints.
//!
//! Run as `make bench-disruption`. `BENCH_ONLY=rollout,leader` selects the rows whose names begin so, `BENCH_TLS=0` or `1`
//! one kind of cluster, `BENCH_RUNS` the runs of each row (5), and `BENCH_DEFRAG_MB` the data to defragment (100).
//! `CLIENTS` is the program of `tests/testbed/go/etcd-3.6/clients`.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::{Duration, Instant};

use crate::support::process::load;
use crate::support::report::{Table, Unit};
use crate::support::{Clusters, LIMIT, Stage, VERSION, number, say};
use etcd_operator_api::names::{self, Scheme};
use etcd_operator_api::{DefragPhase, EtcdClusterSpec, EtcdDefrag, EtcdMember, labels};
use etcd_operator_testbed::{Context as _, Error, Result, Testbed, eventually, object};
use k8s_openapi::api::core::v1::{Pod, Secret};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt as _;
use kube::api::{DeleteParams, EvictParams, ListParams, PostParams};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;
use tokio::time::{sleep, timeout};

/// The clients run for so long before and after a change. Both together exceed the 5 s that etcd wants between two changes.
const MARGIN: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, PartialEq)]
enum Role {
    Follower,
    Leader,
}

#[derive(Clone, Copy, PartialEq)]
enum Change {
    Nothing,
    Evict,
    Replace,
    /// From five members to three.
    Remove,
    Rollout,
    Drain,
    Defragment,
    /// By etcdctl, without the operator.
    BareMoveLeader,
    /// Likewise.
    BareDefragment,
}

/// The defragmentations come last, because their data stays.
const ROWS: [(&str, Role, Change); 11] = [
    ("nothing", Role::Follower, Change::Nothing),
    ("follower-evicted", Role::Follower, Change::Evict),
    ("follower-replaced", Role::Follower, Change::Replace),
    ("follower-removed", Role::Follower, Change::Remove),
    ("rollout", Role::Leader, Change::Rollout),
    ("leader-evicted", Role::Leader, Change::Evict),
    ("leader-replaced", Role::Leader, Change::Replace),
    ("leader-drained", Role::Leader, Change::Drain),
    ("etcd-move-leader", Role::Leader, Change::BareMoveLeader),
    ("follower-defragmented", Role::Follower, Change::Defragment),
    ("etcd-defragment", Role::Follower, Change::BareDefragment),
];

/// What one kind of clients saw in one run.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Seen {
    requests: u32,
    failed: BTreeMap<String, u32>,
    slowest_ms: u32,
    /// Requests of over 250 ms.
    slow: u32,
    lost_leases: u32,
    lost_watches: u32,
}

struct Run {
    /// By the kind of clients.
    seen: BTreeMap<String, Seen>,
    /// New Raft terms. Sampling the leader would miss one that leads only briefly.
    elections: u32,
}

pub(crate) async fn bench() -> Result<Table> {
    let only = std::env::var("BENCH_ONLY").unwrap_or_default();
    let known = ROWS.map(|row| row.0);
    if let Some(word) = only.split(',').find(|word| !known.iter().any(|name| name.starts_with(*word))) {
        return Err(Error::new(format!("BENCH_ONLY has {word:?}, but the rows are {}", known.join(", "))));
    }
    let schemes = match std::env::var("BENCH_TLS").unwrap_or_default().as_str() {
        "" => vec![Scheme::Http, Scheme::Https],
        "0" => vec![Scheme::Http],
        "1" => vec![Scheme::Https],
        other => return Err(Error::new(format!("BENCH_TLS is {other:?}, not 0 or 1"))),
    };
    let program = std::env::var("CLIENTS").context("reading CLIENTS, which make bench-disruption sets")?;
    let mut table = Table::default();
    let stage = Stage::open().await?;
    let before = load();
    for scheme in schemes {
        let db = Db::create(&stage, scheme, &program).await?;
        for (name, role, change) in ROWS {
            if !only.split(',').any(|word| name.starts_with(word)) {
                continue;
            }
            let name = format!("{name}, {}", scheme.as_str());
            let mut runs = Vec::new();
            for n in 1..=number("BENCH_RUNS", 5).max(1) {
                let run = timeout(LIMIT * 2, Box::pin(db.measure(role, change, n))).await;
                let run = run.context(&name)?.context(&name)?;
                say(&format!("{name}, run {n}: {} leadership changes, {:?}", run.elections, run.seen));
                runs.push(run);
            }
            report(&mut table, &name, role, change, &runs);
        }
        db.clusters.clear().await?;
    }
    table.note(format!("\nthe machine's load was {before} at the start, {} at the end", load()));
    stage.close().await?;
    Ok(table)
}

/// Notes every run, and holds the worst against the targets. etcd alone has none.
fn report(table: &mut Table, name: &str, role: Role, change: Change, runs: &[Run]) {
    let worst = |numbers: &[u32]| f64::from(numbers.iter().copied().max().unwrap_or_default());
    let has_targets = !matches!(change, Change::BareMoveLeader | Change::BareDefragment);
    let elections: Vec<u32> = runs.iter().map(|run| run.elections).collect();
    table.note(format!("\n{name}: leadership changes {elections:?}"));
    let mut lost = 0_u32;
    for kind in runs.iter().take(1).flat_map(|run| run.seen.keys()) {
        let seen: Vec<&Seen> = runs.iter().filter_map(|run| run.seen.get(kind)).collect();
        let failed: Vec<u32> = seen.iter().map(|s| s.failed.values().sum::<u32>()).collect();
        let slowest: Vec<u32> = seen.iter().map(|s| s.slowest_ms).collect();
        let slow: Vec<u32> = seen.iter().map(|s| s.slow).collect();
        let requests: u32 = seen.iter().map(|s| s.requests).sum();
        let leases: u32 = seen.iter().map(|s| s.lost_leases).sum();
        let watches: u32 = seen.iter().map(|s| s.lost_watches).sum();
        lost += leases + watches;
        table.note(format!(
            "  {kind}: failed {failed:?} of {requests}, slowest {slowest:?} ms, over 250 ms {slow:?}, lost {leases} leases and {watches} watches"
        ));
        let mut errors = BTreeMap::<&str, u32>::new();
        for (error, n) in seen.iter().flat_map(|s| &s.failed) {
            *errors.entry(error.as_str()).or_default() += *n;
        }
        for (error, n) in errors {
            table.note(format!("    {n:>3} {error}"));
        }
        if has_targets && role == Role::Follower {
            table.add(format!("{name}, {kind}: failed"), 0.0, worst(&failed), Unit::Count);
            table.add(format!("{name}, {kind}: slowest"), 0.25, worst(&slowest) / 1000.0, Unit::Seconds);
        }
    }
    if has_targets {
        let allowed = if role == Role::Leader { 1.0 } else { 0.0 };
        table.add(format!("{name}: leadership changes"), allowed, worst(&elections), Unit::Count);
        table.add(format!("{name}: lost leases, watches"), 0.0, f64::from(lost), Unit::Count);
    }
}

struct Member {
    pod: Pod,
    url: String,
    id: u64,
    role: Role,
    term: u64,
}

/// The cluster `db`, which all rows share.
struct Db {
    testbed: Testbed,
    clusters: Clusters,
    scheme: Scheme,
    program: String,
    /// For etcdctl and the clients alike.
    tls_flags: Vec<String>,
}

impl Db {
    async fn create(stage: &Stage, scheme: Scheme, program: &str) -> Result<Self> {
        let clusters = Clusters::none(stage, "disruption").await?;
        let mut spec = EtcdClusterSpec::new(VERSION);
        let mut tls_flags = Vec::new();
        if matches!(scheme, Scheme::Https) {
            spec = clusters.spec_with_tls("db").await?;
            let secret = clusters.api::<Secret>().get("operator").await.context("reading a Secret")?;
            let mut data = secret.data.unwrap_or_default();
            for (flag, key) in [("cacert", "ca.crt"), ("cert", "tls.crt"), ("key", "tls.key")] {
                let path = stage.testbed.folder(clusters.namespace())?.join(key);
                std::fs::write(&path, data.remove(key).unwrap_or_default().0).context(path.display())?;
                tls_flags.push(format!("--{flag}={}", path.display()));
            }
        }
        spec.replicas = 3;
        spec.storage.size = Quantity("8Gi".into());
        clusters.ready("db", 3, clusters.apply_spec("db", spec).await?).await?;
        sleep(MARGIN).await;
        Ok(Self { testbed: stage.testbed.clone(), clusters, scheme, program: program.to_owned(), tls_flags })
    }

    /// Run `n` of a row. Its clients are new, because an earlier run has driven the old ones off some members.
    async fn measure(&self, role: Role, change: Change, n: u32) -> Result<Run> {
        if change == Change::Remove {
            self.clusters.ready("db", 5, self.clusters.scale("db", 5).await?).await?;
            sleep(MARGIN).await;
        }
        let members = self.members().await?;
        let victim = with_role(&members, role)?;
        let mut command = self.clients();
        if matches!(change, Change::Defragment | Change::BareDefragment) {
            self.fragment(victim, &members).await?;
            command.arg("--more");
        }
        let urls: Vec<&str> = members.iter().map(|member| member.url.as_str()).collect();
        command.arg("--members").arg(urls.join(",")).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut clients = command.spawn().context("starting the clients")?;
        let ended = || Error::new("the clients ended early");
        let mut lines = BufReader::new(clients.stdout.take().ok_or_else(ended)?).lines();
        lines.next_line().await.context("waiting for the clients")?.ok_or_else(ended)?;
        sleep(MARGIN).await;
        self.make(change, victim, &members, n).await?;
        self.clusters.ready("db", 3, Instant::now()).await?;
        sleep(MARGIN).await;
        drop(clients.stdin.take());
        let line = lines.next_line().await.context("waiting for the report")?.ok_or_else(ended)?;
        let term = with_role(&self.members().await?, Role::Leader)?.term;
        Ok(Run {
            seen: serde_json::from_str(&line).context("reading the report")?,
            elections: u32::try_from(term.saturating_sub(victim.term)).context("counting terms")?,
        })
    }

    /// Makes the change, and waits until the cluster's status cannot be mistaken for that from before.
    async fn make(&self, change: Change, victim: &Member, members: &[Member], n: u32) -> Result<()> {
        let name = victim.pod.name_any();
        match change {
            Change::Nothing => sleep(Duration::from_secs(10)).await,
            Change::Evict => {
                let (pods, params) = (self.clusters.api::<Pod>(), EvictParams::default());
                let evict = async || pods.evict(&name, &params).await.map(drop).map_err(|e| e.to_string());
                eventually("the eviction is allowed", LIMIT, evict).await?;
                self.restarted(victim).await?;
            }
            Change::Replace => {
                let api = self.clusters.api::<EtcdMember>();
                api.delete(&name, &DeleteParams::default()).await.context("deleting an EtcdMember")?;
                let gone = |m: Option<&EtcdMember>| if m.is_none() { Ok(()) } else { Err(name.clone()) };
                object(api, &name, "the member is gone", LIMIT, gone).await?;
            }
            Change::Remove => {
                self.clusters.scale("db", 3).await?;
            }
            Change::Rollout => {
                let requests = json!({"cpu": format!("{}m", 100 + n), "memory": "96Mi"});
                self.clusters.edit("db", json!({"resources": {"requests": requests}})).await?;
                for member in members {
                    self.restarted(member).await?;
                }
            }
            Change::Drain => {
                let node = self.testbed.node_of(&victim.pod)?.name();
                // Only this Pod: with local volumes, a second member on the node would block the drain for ever.
                let selector = labels::as_text(&labels::member_selector("db", &name));
                let mut drain = Command::new("kubectl");
                drain.args(["drain", &node, "--delete-emptydir-data", "--force", "--timeout=120s"]);
                let drained = finish(drain.arg("--pod-selector").arg(selector)).await;
                finish(Command::new("kubectl").args(["uncordon", &node])).await?;
                drained?;
                self.restarted(victim).await?;
            }
            Change::Defragment => self.defragment(&format!("run-{n}")).await?,
            Change::BareMoveLeader => {
                let successor = format!("{:x}", with_role(members, Role::Follower)?.id);
                self.etcdctl(&victim.url, &["move-leader", &successor]).await?;
            }
            Change::BareDefragment => {
                self.etcdctl(&victim.url, &["defrag"]).await?;
            }
        }
        Ok(())
    }

    /// Leaves free space in this member only, because an EtcdDefrag cannot name a member.
    async fn fragment(&self, victim: &Member, members: &[Member]) -> Result<()> {
        finish(self.clients().arg(format!("--fragment={}", number("BENCH_DEFRAG_MB", 100).max(1)))).await?;
        // Only one member is known to have finished the compaction.
        sleep(MARGIN).await;
        for other in members.iter().filter(|member| member.id != victim.id) {
            self.etcdctl(&other.url, &["defrag"]).await?;
        }
        Ok(())
    }

    async fn defragment(&self, name: &str) -> Result<()> {
        let api = self.clusters.api::<EtcdDefrag>();
        let spec = json!({"clusterRef": {"name": "db"}, "rule": {"freeSpaceAbove": "16Mi"}});
        let defrag = EtcdDefrag::new(name, serde_json::from_value(spec).context("reading a spec")?);
        api.create(&PostParams::default(), &defrag).await.context("creating an EtcdDefrag")?;
        let ended = |defrag: Option<&EtcdDefrag>| {
            let status = defrag.and_then(|d| d.status.clone()).unwrap_or_default();
            let ended = matches!(status.phase, Some(DefragPhase::Complete | DefragPhase::Failed));
            if ended { Ok(status) } else { Err(format!("{status:?}")) }
        };
        let status = object(api, name, "the defragmentation ends", LIMIT, ended).await?;
        if status.defragmented != 1 {
            return Err(Error::new(format!("not exactly one member was defragmented: {status:?}")));
        }
        Ok(())
    }

    /// Waits until the member has another Pod, which is Ready.
    async fn restarted(&self, member: &Member) -> Result<()> {
        let back = |pod: Option<&Pod>| {
            let new = pod.filter(|pod| pod.metadata.uid != member.pod.metadata.uid);
            let conditions = new.and_then(|pod| pod.status.as_ref()?.conditions.clone()).unwrap_or_default();
            let ready = conditions.iter().any(|c| c.type_ == "Ready" && c.status == "True");
            if ready { Ok(()) } else { Err(format!("{conditions:?}")) }
        };
        object(self.clusters.api::<Pod>(), &member.pod.name_any(), "a new Pod is Ready", LIMIT, back).await
    }

    /// The voters, by their own word.
    async fn members(&self) -> Result<Vec<Member>> {
        let voters = ListParams::default().labels(&labels::as_text(&labels::voter_selector("db")));
        let pods = self.clusters.api::<Pod>().list(&voters).await.context("listing Pods")?;
        let mut members = Vec::new();
        for pod in pods.items {
            let url = names::client_url(self.scheme, &pod.name_any(), "db", self.clusters.namespace());
            let text = self.etcdctl(&url, &["--write-out=json", "endpoint", "status"]).await?;
            let said: Value = serde_json::from_str(&text).context("reading what etcdctl printed")?;
            let status = &said[0]["Status"];
            let found = status["header"]["member_id"].as_u64().zip(status["raftTerm"].as_u64());
            let (id, term) = found.ok_or_else(|| Error::new(format!("no member ID or term in {text}")))?;
            let role = if status["leader"].as_u64() == Some(id) { Role::Leader } else { Role::Follower };
            members.push(Member { pod, url, id, role, term });
        }
        Ok(members)
    }

    async fn etcdctl(&self, url: &str, args: &[&str]) -> Result<String> {
        let mut all: Vec<&str> = self.tls_flags.iter().map(String::as_str).collect();
        all.push("--command-timeout=60s");
        all.extend_from_slice(args);
        self.testbed.etcdctl(VERSION, &[url], &all).await
    }

    fn clients(&self) -> Command {
        let host = format!("{}.{}.svc", names::client_service("db"), self.clusters.namespace());
        let service = format!("--service={}://{host}:{}", self.scheme.as_str(), names::CLIENT_PORT);
        let mut command = Command::new(&self.program);
        command.arg(service).args(&self.tls_flags).kill_on_drop(true);
        command
    }
}

fn with_role(members: &[Member], role: Role) -> Result<&Member> {
    members.iter().find(|member| member.role == role).ok_or_else(|| Error::new("no leader, or no follower"))
}

async fn finish(command: &mut Command) -> Result<()> {
    let doing = format!("running {:?}", command.as_std());
    let output = command.output().await.context(&doing)?;
    if output.status.success() {
        return Ok(());
    }
    Err(Error::new(format!("{doing}: {}", String::from_utf8_lossy(&output.stderr))))
}
