//! The plugin as a process on a pseudo-terminal, with a real etcd behind a fake API server that has stored objects.
//!
//! `screens/` has what a terminal shows after each command. `UPDATE_DOCS=1` records it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    fs,
    os::unix::process::ExitStatusExt as _,
    path::Path,
    process::Stdio,
    sync::atomic::Ordering,
    time::Duration,
};

use etcd_operator_core::etcd::Probe;
use etcd_operator_test_support::{ROOT, program};
use etcd_operator_testbed::eventually;
use k8s_openapi::jiff::Timestamp;
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::Command,
};

use super::{
    api_server::{self, Cuts},
    server::{Server, version},
};

const MEMBER: &str = "db-4s684";
const GROUP: &str = "/apis/etcd-operator.cozystack.io/v1alpha2";
const PATIENCE: Duration = Duration::from_secs(60);

/// Every command, on a cluster that is healthy.
const HEALTHY: &[&str] = &[
    "--help",
    "backup --help",
    "status",
    "members",
    "health",
    "doctor",
    "doctor --save db.tar.gz",
    "usage",
    "events",
    "volumes",
    "wait",
    "alarm list",
    "alarm disarm",
    "compact --yes",
    "defrag",
    "defrag --pod db-4s684",
    "top",
    "move-leader",
    "snapshot save copy.db",
    "snapshot status copy.db",
    "backup list db",
    "backup list backups",
    "backup verify backups",
    "backup export backups old.db",
    "backup now --timeout 0",
    "backup schedule --name nightly --to pvc://backups/db --keep-days 7 --timeout 0",
    "restore --in-place --yes --timeout 0",
    "restore --into copy --dry-run",
    "recover",
    "restart",
    "pause",
    "resume",
    "replace-member db-4s684",
    "remove-member 1 --pod db-4s684",
    "leave --pod db-4s684 --timeout 0",
    "forfeit-leadership --pod db-4s684",
    "add-member http://a:2380",
    "run -- echo the program has the terminal",
];
/// After an edit that the operator has refused.
const STOPPED: &[&str] = &["status", "wait", "restart", "replace-member db-4s684"];
/// After etcd has crashed.
const DOWN: &[&str] = &[
    "status",
    "health",
    "members",
    "doctor",
    "defrag --pod db-4s684",
    "restart",
    "recover --from db-4s684 --force --yes --timeout 0",
];

struct World {
    server: Server,
    objects: Vec<Value>,
    home: TempDir,
    cuts: Cuts,
}

/// The objects of a sample, three days after they were stored.
fn load(sample: &str) -> Vec<Value> {
    let text = fs::read_to_string(format!("{ROOT}/tests/fixtures/stored/{sample}.yaml")).unwrap();
    let day = (Timestamp::now() - Duration::from_secs(3 * 86_400)).strftime("%FT").to_string();
    let text = text.replace("2027-01-05T", &day).replace("tenant", "ns");
    let mut list: Value =
        serde_saphyr::from_str(&text.replace("3.6.16", etcd_operator_e2e::VERSION)).unwrap();
    serde_json::from_value(list["items"].take()).unwrap()
}

fn condition(kind: &str, status: &str, reason: &str, message: &str) -> Value {
    json!({"type": kind, "status": status, "reason": reason, "message": message, "observedGeneration": 1,
        "lastTransitionTime": "2027-01-01T00:00:00Z"})
}

impl World {
    async fn new() -> Self {
        let mut server = Server::new(version("3.6"), MEMBER, &[]);
        let url = |port| format!("http://{MEMBER}.db.ns.svc:{port}");
        server.add_flags([
            format!("--initial-advertise-peer-urls={}", url(2380)),
            format!("--advertise-client-urls={}", url(2379)),
            "--initial-cluster-token=fixed".to_owned(),
        ]);
        server.spawn("new", &format!("{MEMBER}={}", url(2380)));
        let ids = server.until("serves", Probe::serves).await.status().cloned().unwrap();
        // What a tenant writes must stay text.
        server.raw().await.put("/shop/\x1b[38;5;10morders/1", "x".repeat(2_000), None).await.unwrap();

        let objects = [load("54000c1/defaults"), load("809b855/operations")].concat();
        let mut world =
            Self { server, objects, home: tempfile::tempdir_in("/tmp").unwrap(), cuts: Cuts::default() };
        world.edit(
            "EtcdCluster",
            json!({"status": {"clusterID": ids.cluster_id.to_string(), "observedGeneration": 1}}),
        );
        world.edit("EtcdMember", json!({"status": {"memberID": ids.member_id.to_string()}}));
        world.report("True", condition("Progressing", "False", "Reconciled", "the cluster matches its spec"));
        let message = "Readiness probe failed: \x1b[2JGet \"http://10.244.1.5:2381/readyz\": dial tcp 10.244.1.5:2381: \
                       connect: connection refused";
        world.objects.push(json!({"apiVersion": "v1", "kind": "Event", "metadata": {"name": "e"}, "type": "Warning",
            "reason": "Unhealthy", "message": message, "count": 3, "involvedObject": {"kind": "Pod", "name": MEMBER},
            "lastTimestamp": Timestamp::now() - Duration::from_secs(600)}));
        let backups = format!("{ROOT}/tests/fixtures/stored/e0040595/backups");
        std::os::unix::fs::symlink(backups, world.home.path().join("backups")).unwrap();
        fs::create_dir(world.home.path().join("tmp")).unwrap();
        world
    }

    fn edit(&mut self, kind: &str, patch: Value) {
        json_patch::merge(self.objects.iter_mut().find(|object| object["kind"] == kind).unwrap(), &patch);
    }

    /// Sets the cluster's conditions. Any other reason than Reconciled stalls it.
    fn report(&mut self, available: &str, progressing: Value) {
        let (reason, message) =
            (progressing["reason"].as_str().unwrap(), progressing["message"].as_str().unwrap());
        let stalled = if reason == "Reconciled" { "False" } else { "True" };
        let quorum = if available == "True" { "QuorumHealthy" } else { "QuorumLost" };
        let ready = if stalled == "False" { available } else { "False" };
        let conditions = [
            condition("Available", available, quorum, ""),
            condition("Ready", ready, quorum, ""),
            condition("Stalled", stalled, reason, message),
            progressing.clone(),
        ];
        self.edit("EtcdCluster", json!({"status": {"conditions": conditions}}));
    }

    /// Starts an API server with the objects as they are now. It answers a write with the object that it has.
    async fn serve(&self) {
        let mut paths = BTreeMap::new();
        for object in &self.objects {
            let root = if object["apiVersion"] == "v1" { "/api/v1" } else { GROUP };
            let list = format!("{root}/namespaces/ns/{}s", object["kind"].as_str().unwrap().to_lowercase());
            paths.insert(format!("{list}/{}", object["metadata"]["name"].as_str().unwrap()), object.clone());
            paths.insert(format!("POST {list}"), object.clone());
            let list = paths.entry(list).or_insert(json!({"metadata": {}, "items": []}));
            list["items"].as_array_mut().unwrap().push(object.clone());
        }
        let node = self.objects.iter().find_map(|object| object["spec"]["nodeName"].as_str()).unwrap();
        paths.insert(format!("/api/v1/nodes/{node}"), json!({"metadata": {"name": node}}));
        let lease = json!({"metadata": {}, "spec": {"holderIdentity": "a", "renewTime": "2999-01-01T00:00:00.000000Z"}});
        paths.insert(
            "/apis/coordination.k8s.io/v1/leases".to_owned(),
            json!({"metadata": {}, "items": [lease]}),
        );
        api_server::serve(paths, self.server.client, &self.home.path().join("kubeconfig"), self.cuts.clone())
            .await;
    }

    fn command(&self, program: impl AsRef<Path>) -> Command {
        let (mut command, home) = (Command::new(program.as_ref()), self.home.path());
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).env("TERM", "xterm-256color");
        command.env("KUBECONFIG", home.join("kubeconfig")).env("TMPDIR", home.join("tmp"));
        command.current_dir(home).stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    /// What the terminal shows after the command, and the words that have a colour. Each digit is a 9.
    async fn screen(&self, line: &str, columns: u16) -> String {
        let on_terminal =
            format!("stty cols {columns} rows 100; {} {line}", program("kubectl-etcd").display());
        let mut script = self.command("script");
        // `script` would pass the end of its input on to the plugin.
        let child = script
            .args(["-qec", &on_terminal, "/dev/null"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn();
        let mut child = child.unwrap();
        let _input = child.stdin.take();
        let output = child.wait_with_output().await.unwrap();
        let home = self.home.path().to_str().unwrap();
        let mut terminal = vt100::Parser::new(100, columns, 0);
        terminal.process(&output.stdout);
        let screen = terminal.screen();
        let mut text = String::new();
        let mut coloured = BTreeSet::new();
        for (row, content) in (0..).zip(screen.rows(0, columns)) {
            let _ =
                writeln!(text, "{}{}", content.trim_end(), if screen.row_wrapped(row) { "↵" } else { "" });
            let cells = Vec::from_iter((0..columns).filter_map(|column| screen.cell(row, column)));
            for run in cells.chunk_by(|a, b| a.fgcolor() == b.fgcolor()) {
                if let vt100::Color::Idx(index) = run[0].fgcolor() {
                    let name = ["black", "red", "green", "yellow", "blue", "magenta", "cyan", "white"]
                        [usize::from(index % 8)];
                    coloured.insert(format!(
                        "{name} {}",
                        String::from_iter(run.iter().map(|cell| cell.contents())).trim()
                    ));
                }
            }
        }
        let colours = String::from_iter(coloured.iter().map(|word| format!(", {word}")));
        // How many pages of the database are free depends on when etcd commits.
        let mask = |text: &str| {
            let nines = text.replace(home, "HOME").replace(|c: char| c.is_ascii_digit(), "9");
            nines.replace("99%  ", "9%   ").replace("99%", "9%")
        };
        let code = output.status.code().unwrap();
        format!("$ kubectl etcd {line}\n{}\n[exit {code}{}]\n\n", mask(text.trim_end()), mask(&colours))
    }
}

async fn compare_screens(columns: u16) {
    let (mut world, mut screens) = (World::new().await, String::new());
    let mut run = async |world: &World, lines: &[&str]| {
        world.serve().await;
        for line in lines {
            screens += &world.screen(line, columns).await;
        }
    };
    run(&world, HEALTHY).await;

    let refusal = "spec.resources.limits.memory: 400m is less than one byte. Did you mean 400Mi?";
    world.report("True", condition("Progressing", "False", "InvalidSpec", refusal));
    run(&world, STOPPED).await;

    world.server.kill();
    world.report("False", condition("Progressing", "False", "Reconciled", ""));
    let crashed = json!({"name": "etcd", "image": "", "imageID": "", "ready": false, "restartCount": 5,
        "state": {"waiting": {"reason": "CrashLoopBackOff"}},
        "lastState": {"terminated": {"exitCode": 1, "message": "failed to open database: input/output error"}}});
    world.edit("Pod", json!({"status": {"podIP": null, "conditions": null, "containerStatuses": [crashed]}}));
    run(&world, DOWN).await;

    let path = format!("{ROOT}/tests/e2e/servers/etcd/screens/{columns}.txt");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        fs::write(&path, &screens).unwrap();
    }
    let recorded = fs::read_to_string(path).unwrap();
    for (now, before) in screens.split("$ kubectl etcd ").zip(recorded.split("$ kubectl etcd ")) {
        assert!(now == before, "the screen is now:\n{now}It was:\n{before}");
    }
    assert_eq!(screens.len(), recorded.len());
}

#[tokio::test]
async fn every_command_shows_its_screen_at_80_columns() {
    compare_screens(80).await;
}

#[tokio::test]
async fn every_command_shows_its_screen_at_160_columns() {
    compare_screens(160).await;
}

fn pid(id: u32) -> Pid {
    Pid::from_raw(id.cast_signed()).unwrap()
}

/// The temporary folders of the plugin.
fn leftovers(home: &Path) -> Vec<String> {
    let all = fs::read_dir(home).unwrap().chain(fs::read_dir(home.join("tmp")).unwrap());
    let names = all.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.contains("kubectl-etcd-")).collect()
}

#[tokio::test]
async fn a_signal_leaves_no_data_on_the_disk() {
    let world = World::new().await;
    world.server.raw().await.put("large", vec![7; 1_000_000], None).await.unwrap();
    world.serve().await;
    // The plugin waits in each of these with its temporary folder: a transfer is cut, and a store never answers.
    world.cuts.store(u32::MAX, Ordering::SeqCst);
    let store = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let export =
        format!("backup export s3://bucket/db --endpoint http://{} old.db", store.local_addr().unwrap());
    for line in ["snapshot save copy.db", "usage", &export] {
        for signal in [Signal::INT, Signal::TERM, Signal::HUP] {
            let mut command = world.command("env");
            command.args(["--default-signal", "AWS_ACCESS_KEY_ID=a", "AWS_SECRET_ACCESS_KEY=b"]);
            let mut plugin = command.arg(program("kubectl-etcd")).args(line.split(' ')).spawn().unwrap();
            let has_folder = async || leftovers(world.home.path()).pop().ok_or_else(|| line.to_owned());
            eventually("the plugin has a temporary folder", PATIENCE, has_folder).await.unwrap();
            kill_process(pid(plugin.id().unwrap()), signal).unwrap();
            assert_eq!(plugin.wait().await.unwrap().signal(), Some(signal.as_raw()), "{line}");
            assert_eq!(leftovers(world.home.path()), [""; 0], "{line}");
        }
    }
}

#[tokio::test]
async fn a_signal_ends_the_program_of_run_unless_nohup_has_turned_the_signal_off() {
    let world = World::new().await;
    world.serve().await;
    let file = world.home.path().join("pid");
    for trap in ["", "trap '' TERM;"] {
        let mut command = world.command("nohup");
        command.arg(program("kubectl-etcd")).args(["run", "--", "sh", "-c"]);
        let mut plugin = command.arg(format!("{trap} echo $$ >pid; exec sleep 600")).spawn().unwrap();
        let started = async || {
            fs::read_to_string(&file).unwrap_or_default().trim().parse::<u32>().map_err(|e| e.to_string())
        };
        let child = pid(eventually("the program runs", PATIENCE, started).await.unwrap());
        for signal in [Signal::HUP, Signal::TERM] {
            kill_process(pid(plugin.id().unwrap()), signal).unwrap();
        }
        let status = plugin.wait().await.unwrap();
        assert!(status.signal() == Some(15) || matches!(status.code(), Some(143 | 137)), "{status}");
        assert!(test_kill_process(child).is_err(), "the program still runs");
        assert_eq!(leftovers(world.home.path()), [""; 0]);
        fs::remove_file(&file).unwrap();
    }
}

#[tokio::test]
async fn a_pipe_learns_what_the_plugin_waits_for() {
    let (mut world, silent) = (World::new().await, std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    world.server.client = silent.local_addr().unwrap();
    world.serve().await;
    let mut command = world.command(program("kubectl-etcd"));
    let mut plugin = command.arg("doctor").stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(plugin.stderr.take().unwrap()).lines();
    while !lines.next_line().await.unwrap().expect("no line names the step").ends_with("the members of ns/db")
    {
    }
}
