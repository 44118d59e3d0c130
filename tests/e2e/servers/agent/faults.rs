//! A fault at each step of a snapshot and of a restore. The attempt fails and leaves nothing that looks finished, and the
//! next attempt succeeds.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, process::Stdio};

use etcd_operator_core::etcd::Probe;
use etcd_operator_task::Task;
use etcd_operator_testbed::ObjectStore;
use sha2::{Digest, Sha256};
use tokio::{
    net::TcpListener,
    process::{Child, Command},
};

use super::{
    bucket::signed,
    proxy::{Held, Proxy, Step},
    server::{Server, version},
    support::{Folder, Place, check, files, fill, in_image, member, restore, save, volume},
};

/// Keys of 1 kB each.
const KEYS: usize = 300;
const MIDWAY: Step = Step::Bytes(200_000);
const LOOK: Step = Step::Request("HEAD /");
/// A part has its number first, so this is the request that makes the object.
const FINISH: Step = Step::Request("?uploadId=");
/// The object exists, and the agent does not know it.
const STORED: Step = Step::Answer("?uploadId=");

const UPLOAD: [Step; 5] = [LOOK, Step::Request("?uploads"), MIDWAY, FINISH, STORED];
const DOWNLOAD: [Step; 3] = [LOOK, Step::Request("GET /"), MIDWAY];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    AgentKilled,
    MemberKilled,
    StoreKilled,
    StoreFull,
    NetworkCut,
}

/// An etcd with data and an object store, each behind a proxy.
struct Rig {
    server: Server,
    written: (i64, i64),
    to_etcd: Proxy,
    store: ObjectStore,
    endpoint: String,
    to_store: Proxy,
    folder: Folder,
}

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    (listener, url)
}

impl Rig {
    async fn start() -> Self {
        let (listener, url) = listen().await;
        // The agent reads from the URL in the member list.
        let advertised = format!("--advertise-client-urls={url}");
        let server = Server::seed(version("3.6"), &[advertised.as_str()]).await;
        let (to_etcd, written) = (Proxy::start(listener, server.client), fill(&server, KEYS).await);
        let folder = Folder::new();
        let store = ObjectStore::start([127, 0, 0, 1].into(), &folder.0, None).await.unwrap();
        let (listener, endpoint) = listen().await;
        let to_store = Proxy::start(listener, store.address());
        Self { server, written, to_etcd, store, endpoint, to_store, folder }
    }

    fn bucket(&self, key: &str) -> Place {
        signed(&self.endpoint).at(key)
    }

    fn saving(&self, place: &Place, name: &str) -> Command {
        program(place, &Task::Snapshot(place.snapshot(self.server.client, name, "uid-1")))
    }

    /// Runs the agent into `fault` at `step` of the traffic through `proxy`, and repairs the fault when the agent has failed.
    async fn fail(&mut self, command: Command, proxy: Proxy, step: Step, fault: Fault) {
        println!("{fault:?} at {step:?}");
        let (mut agent, held) = run_to(command, &proxy, step).await;
        match fault {
            Fault::AgentKilled => agent.kill().await.unwrap(),
            Fault::MemberKilled => self.server.kill(),
            Fault::StoreKilled => self.store.kill().await.unwrap(),
            Fault::StoreFull => self.store.fill_up().unwrap(),
            Fault::NetworkCut => proxy.cut(true),
        }
        if fault == Fault::StoreFull {
            held.send(()).unwrap();
        } else {
            drop(held);
        }
        let output = agent.wait_with_output().await.unwrap();
        assert_eq!(output.status.code(), (fault != Fault::AgentKilled).then_some(1), "{output:?}");
        assert!(output.stdout.is_empty(), "it reports a success: {output:?}");
        match fault {
            Fault::AgentKilled => {}
            Fault::MemberKilled => {
                self.server.restart_as(version("3.6"));
                self.server.until("serves", Probe::serves).await;
            }
            Fault::StoreKilled | Fault::StoreFull => self.store.restart().await.unwrap(),
            Fault::NetworkCut => proxy.cut(false),
        }
    }

    /// Checks that the next try leaves a whole snapshot in `file`, and reports that one.
    fn saves(&self, place: &Place, name: &str, file: &Path) {
        let said = save(&self.server, place, name, "uid-1").unwrap();
        let content = fs::read(file).unwrap();
        let (database, hash) = content.split_at(content.len() - 32);
        assert_eq!(&Sha256::digest(database)[..], hash);
        let stored = format!("size={} sha256={:x}", content.len(), Sha256::digest(&content));
        assert!(said.contains(&stored), "{said}, not {stored}");
    }
}

fn program(place: &Place, task: &Task) -> Command {
    let mut command = Command::from(place.command(task));
    command.stdout(Stdio::piped()).kill_on_drop(true);
    command
}

async fn run_to(mut command: Command, proxy: &Proxy, step: Step) -> (Child, Held) {
    let reached = proxy.hold_at(step);
    let mut agent = command.spawn().unwrap();
    let held = tokio::select! {
        held = reached => held.unwrap(),
        status = agent.wait() => panic!("the agent ended before {step:?}: {status:?}"),
    };
    (agent, held)
}

async fn uploads(fault: Fault, steps: &[Step]) {
    let mut rig = Rig::start().await;
    for (n, step) in steps.iter().copied().enumerate() {
        let (place, name) = (rig.bucket(""), format!("try-{n}"));
        let (command, proxy) = (rig.saving(&place, &name), rig.to_store.clone());
        rig.fail(command, proxy, step, fault).await;
        let file = rig.store.file(&format!("{name}.db"));
        assert_eq!(file.exists(), step == STORED);
        rig.saves(&place, &name, &file);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_that_is_killed_at_any_step_of_an_upload_leaves_a_whole_object_or_none() {
    uploads(Fault::AgentKilled, &UPLOAD).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_is_killed_at_any_step_of_an_upload_costs_one_try() {
    uploads(Fault::StoreKilled, &UPLOAD).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_fills_up_during_an_upload_costs_one_try() {
    uploads(Fault::StoreFull, &[LOOK, MIDWAY, FINISH]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_network_that_is_cut_at_any_step_of_an_upload_costs_one_try() {
    uploads(Fault::NetworkCut, &UPLOAD).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_that_was_not_read_to_its_end_is_stored_nowhere() {
    let mut rig = Rig::start().await;
    for fault in [Fault::AgentKilled, Fault::NetworkCut, Fault::MemberKilled] {
        let (folder, name) = (Folder::new(), format!("{fault:?}"));
        let stored = format!("{name}.db");
        for (place, file, step) in [
            (rig.bucket("early"), rig.store.file(&format!("early/{stored}")), Step::Bytes(0)),
            (rig.bucket(""), rig.store.file(&stored), MIDWAY),
            (volume(&folder.0, ""), folder.0.join(&stored), MIDWAY),
        ] {
            let (command, proxy) = (rig.saving(&place, &name), rig.to_etcd.clone());
            rig.fail(command, proxy, step, fault).await;
            assert!(!file.exists());
            rig.saves(&place, &name, &file);
        }
        assert_eq!(files(&folder.0), [stored, format!("{name}.db.uid"), "catalog".to_owned()]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_that_appears_during_an_upload_is_not_replaced() {
    let rig = Rig::start().await;
    let place = rig.bucket("");
    let (mut agent, held) = run_to(rig.saving(&place, "one"), &rig.to_store, FINISH).await;
    let other = save(&rig.server, &place, "one", "uid-2").unwrap();
    held.send(()).unwrap();
    assert!(!agent.wait().await.unwrap().success());
    assert!(save(&rig.server, &place, "one", "uid-1").unwrap_err().contains("does not belong"));
    assert_eq!(save(&rig.server, &place, "one", "uid-2").unwrap(), other);
}

// Many S3-compatible stores refuse them. Every upload is one in parts, whatever its size.
#[tokio::test(flavor = "multi_thread")]
async fn an_upload_has_no_checksum_header_and_no_trailer() {
    let rig = Rig::start().await;
    save(&rig.server, &rig.bucket(""), "one", "uid-1").unwrap();
    let heads = rig.to_store.heads();
    let methods: Vec<&str> = heads.iter().filter_map(|head| head.split(' ').next()).collect();
    assert_eq!(
        methods,
        ["HEAD", "POST", "HEAD", "PUT", "PUT", "POST"],
        "the first PUT is the entry in the catalog"
    );
    let all = heads.join("\n").to_lowercase();
    assert!(["checksum", "trailer", "chunked"].into_iter().all(|word| !all.contains(word)), "{all}");
}

// All tries use one directory, so each must get past what the one before has left.
#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_is_interrupted_at_any_step_leaves_no_data_to_start_on_and_the_next_has_all() {
    let mut rig = Rig::start().await;
    save(&rig.server, &rig.bucket(""), "one", "uid-1").unwrap();
    let (place, restored) = (rig.bucket("one.db"), Server::new(version("3.6"), "b", &[]));
    let (data, etcdutl) = (restored.data(), restored.beside("etcdutl"));
    let task = Task::Restore(place.restore(member(&restored)));
    for fault in [Fault::AgentKilled, Fault::StoreKilled, Fault::NetworkCut] {
        for step in DOWNLOAD {
            let (command, proxy) = (program(&in_image(&place, version("3.6")), &task), rig.to_store.clone());
            rig.fail(command, proxy, step, fault).await;
            assert!(!data.join("member").exists());
        }
    }

    // The volume is full during the download, and then when etcdutl makes the log of 64 MB.
    for (kib, why) in [("100", "cannot write"), ("8192", "etcdutl failed")] {
        let failed = restore(&restored, version("3.6"), &place.with("LIMIT", kib)).unwrap_err();
        assert!(failed.contains(why) && files(&data).is_empty(), "{failed}: {:?}", files(&data));
    }

    // The agent is killed when the data is rebuilt and not yet in place.
    let killer = rig.folder.0.join("etcdutl");
    let script =
        "#!/bin/sh\n\"$REAL\" \"$@\" || exit\ncase \"$*\" in *--data-dir*) kill -KILL $PPID ;; esac\n";
    fs::write(&killer, script).unwrap();
    fs::set_permissions(&killer, fs::Permissions::from_mode(0o755)).unwrap();
    let killed = place.with("ETCDUTL_PATH", killer.to_str().unwrap());
    restore(&restored, version("3.6"), &killed.with("REAL", etcdutl.to_str().unwrap())).unwrap_err();
    assert_eq!(files(&data), [".restore", ".snapshot.db"]);
    restore(&restored, version("3.6"), &place).unwrap();

    // As if it was killed with the data in place and the download still there.
    fs::write(data.join(".snapshot.db"), "as large as the database").unwrap();
    assert!(restore(&restored, version("3.6"), &place).unwrap().contains("nothing is restored"));
    assert_eq!(files(&data), ["member"]);
    check(restored, KEYS, rig.written).await;
}

#[test]
fn a_restore_without_room_or_without_etcdutl_fails_before_it_copies() {
    let (folder, restored) = (Folder::new(), Server::new(version("3.6"), "b", &[]));
    // A sparse file of 4 TiB. The limit protects the disk if the check is lost.
    fs::File::create(folder.0.join("one.db")).unwrap().set_len(1 << 42).unwrap();
    let place = volume(&folder.0, "one.db").with("LIMIT", "100");
    let failed = restore(&restored, version("3.6"), &place).unwrap_err();
    assert!(failed.contains("MiB free, but 8388608 MiB are needed"), "{failed}");
    let failed = restore(&restored, version("3.6"), &place.with("ETCDUTL_PATH", "/dev/null")).unwrap_err();
    assert!(failed.contains("The etcd image must contain etcdutl"), "{failed}");
}
