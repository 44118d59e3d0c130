//! A real kube-apiserver that keeps its data in a managed cluster, through mutual TLS and the client Service.

use std::cell::RefCell;
use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use etcd_operator_api::names::{CLIENT_PORT, PEER_PORT};
use etcd_operator_testbed::{eventually, layout};
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{ListParams, PostParams, WatchEvent, WatchParams};
use kube::{Api, ResourceExt as _};
use serde_json::json;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use crate::support::converged::converged;
use crate::support::identity::gone;
use crate::support::rotation::{only_trusted, reaches};
use crate::support::{
    LIMIT, SETTLE, Scene, VERSION, certificates::Ca, data_dir, membership_log, rollout::Rollout, spec, tls,
};

const TOKEN: &str = "of-the-test";
const PAUSE: Duration = Duration::from_millis(500);

/// Objects by resource version and name.
type Book = RefCell<Vec<(u64, String)>>;

fn entry(object: &ConfigMap) -> (u64, String) {
    (object.resource_version().unwrap().parse().unwrap(), object.name_any())
}

/// Gives the API server a new certificate for etcd. It reads the file at each handshake.
pub(super) fn certify(folder: &Path, ca: &Ca) {
    let pair = ca.sign(&[]);
    fs::write(folder.join("next.pem"), pair.certificate + &pair.key).unwrap();
    fs::rename(folder.join("next.pem"), folder.join("client.pem")).unwrap();
}

/// Starts an API server on the etcd behind this Service, with `ca.pem` and `client.pem` from the folder.
pub(super) fn start(scene: &Scene, folder: &Path, service: &str) -> (Child, Api<ConfigMap>) {
    start_on(scene, folder, &format!("https://{service}.{}.svc:{CLIENT_PORT}", scene.namespace.name()))
}

/// Starts kube-controller-manager for the API server that was started with this folder.
pub(super) fn start_controllers(scene: &Scene, folder: &Path) -> Child {
    Command::new(layout::running().unwrap().binaries.join("bin/kube-controller-manager"))
        .args([
            "--kubeconfig=kubeconfig",
            "--secure-port=0",
            "--service-account-private-key-file=accounts.key",
        ])
        .current_dir(folder)
        .stdout(Stdio::null())
        .stderr(File::create(scene.testbed.logs().join("tenant-controllers.log")).unwrap())
        .kill_on_drop(true)
        .spawn()
        .unwrap()
}

/// The same as [`start`] for the etcd at any URL. It leaves the file `kubeconfig` in the folder.
pub(super) fn start_on(scene: &Scene, folder: &Path, etcd: &str) -> (Child, Api<ConfigMap>) {
    let key = rcgen::KeyPair::generate().unwrap();
    for (file, text) in [
        ("tokens", format!("{TOKEN},admin,admin,system:masters\n")),
        ("accounts.key", key.serialize_pem()),
        ("accounts.pub", key.public_key_pem()),
    ] {
        fs::write(folder.join(file), text).unwrap();
    }
    let port = etcd_operator_testbed::reserve_port([127, 0, 0, 1]).unwrap().port();
    let process = Command::new(layout::running().unwrap().binaries.join("bin/kube-apiserver"))
        .arg(format!("--etcd-servers={etcd}"))
        .args(
            ["--etcd-cafile=ca.pem", "--etcd-certfile=client.pem", "--etcd-keyfile=client.pem"]
                .iter()
                .filter(|_| etcd.starts_with("https:")),
        )
        .arg(format!("--secure-port={port}"))
        .args(["--bind-address=127.0.0.1", "--cert-dir=.", "--token-auth-file=tokens"])
        .args(["--advertise-address=192.0.2.1", "--service-cluster-ip-range=10.0.0.0/24"])
        .args(["--service-account-issuer=https://tenant", "--service-account-key-file=accounts.pub"])
        .arg("--service-account-signing-key-file=accounts.key")
        .current_dir(folder)
        .stdout(Stdio::null())
        .stderr(File::create(scene.testbed.logs().join("tenant-apiserver.log")).unwrap())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let kubeconfig = json!({"apiVersion": "v1", "kind": "Config", "current-context": "a",
        "clusters": [{"name": "a", "cluster": {"server": format!("https://127.0.0.1:{port}"), "insecure-skip-tls-verify": true}}],
        "users": [{"name": "a", "user": {"token": TOKEN}}], "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}]});
    fs::write(folder.join("kubeconfig"), kubeconfig.to_string()).unwrap();
    let mut config = kube::Config::new(format!("https://127.0.0.1:{port}").parse().unwrap());
    // It has signed its own.
    config.accept_invalid_certs = true;
    config.auth_info.token = Some(TOKEN.to_owned().into());
    (process, Api::namespaced(kube::Client::try_from(config).unwrap(), "default"))
}

pub(super) async fn create(api: &Api<ConfigMap>) -> Result<(u64, String), String> {
    let object: ConfigMap =
        serde_json::from_value(json!({"metadata": {"generateName": "written-"}})).unwrap();
    let answer = timeout(Duration::from_secs(15), api.create(&PostParams::default(), &object)).await;
    Ok(entry(&answer.map_err(|e| e.to_string())?.map_err(|e| e.to_string())?))
}

async fn write(api: &Api<ConfigMap>, written: &Book) {
    loop {
        match create(api).await {
            Ok(created) => written.borrow_mut().push(created),
            Err(error) => println!("a write failed: {error}"),
        }
        sleep(PAUSE).await;
    }
}

/// Goes on from the last event when a watch ends. It never lists, because a list would hide a missed event.
async fn watch(api: &Api<ConfigMap>, from: u64, seen: &Book) {
    loop {
        let version = seen.borrow().last().map_or(from, |(version, _)| *version).to_string();
        if let Ok(events) = api.watch(&WatchParams::default(), &version).await {
            let mut events = std::pin::pin!(events);
            while let Some(Ok(event)) = events.next().await {
                match event {
                    WatchEvent::Added(object) => seen.borrow_mut().push(entry(&object)),
                    WatchEvent::Bookmark(_) => {}
                    WatchEvent::Error(status) if status.code != 410 => {
                        println!("the watch ended: {status:?}")
                    }
                    other => panic!("after version {version}: {other:?}"),
                }
            }
        }
        sleep(PAUSE).await;
    }
}

async fn changes(scene: &Scene, folder: &Path) {
    let (tls, start) = (tls::on(), Instant::now());
    tls::issue(scene, "db", &tls.old).await;
    certify(folder, &tls.old);
    reaches(scene, "db-server", CLIENT_PORT).await;
    reaches(scene, "db-peer", PEER_PORT).await;
    println!("certificates are renewed after {:?}", start.elapsed());

    let lost = scene.members().await[0].name_any();
    data_dir::wipe(&lost);
    gone(scene, &lost).await;
    converged(scene, "db", 3, LIMIT).await;
    println!("{lost} is replaced after {:?}", start.elapsed());

    let roll = Rollout::watch(scene).await;
    scene.edit("db", json!({"spec": {"version": "3.7.5", "options": {"maxTxnOps": 200}}})).await;
    tls::issue(scene, "db", &tls.new).await;
    reaches(scene, "db-server", CLIENT_PORT).await;
    // Every member accepts it by now. The peers' last rollout is still to come, and makes the API server connect again.
    certify(folder, &tls.new);
    only_trusted(scene, &tls.new).await;
    println!(
        "version, option and authority are new after {:?} and {} restarts",
        start.elapsed(),
        roll.made()
    );
    assert!(roll.fewest_up() >= 2, "only {} members were up", roll.fewest_up());
}

#[tokio::test]
async fn an_api_server_runs_on_and_its_watch_misses_nothing_through_replacement_upgrade_and_new_certificates()
{
    let tls = tls::on();
    let scene = Scene::new("tenant").await;
    scene.create(&spec::to_upgrade("db", 3, VERSION)).await;
    converged(&scene, "db", 3, LIMIT).await;
    let folder = scene.testbed.folder(scene.namespace.name()).unwrap();
    certify(&folder, &tls.old);
    // It reads authorities only when it starts, so it must know the next one.
    fs::write(folder.join("ca.pem"), tls.old.pem() + &tls.new.pem()).unwrap();
    let (mut process, api) = start(&scene, &folder, "db-client");
    let mut serves = async || {
        let wrote = eventually("a write through the API server", LIMIT, async || {
            assert_eq!(
                process.try_wait().unwrap(),
                None,
                "the API server has ended: see tenant-apiserver.log"
            );
            create(&api).await
        });
        wrote.await.unwrap().0
    };
    let first = serves().await;

    let (written, seen) = (Book::default(), Book::default());
    let story = async {
        changes(&scene, &folder).await;
        let last = serves().await;
        let caught_up = async || match seen.borrow().last() {
            Some((version, _)) if *version >= last => Ok(last),
            other => Err(format!("{other:?}")),
        };
        eventually("the last event", SETTLE, caught_up).await.unwrap()
    };
    let last = tokio::select! {
        last = story => last,
        () = write(&api, &written) => unreachable!("it writes for ever"),
        () = watch(&api, first, &seen) => unreachable!("it watches for ever"),
    };

    let mut stored: Vec<_> =
        api.list(&ListParams::default()).await.unwrap().items.iter().map(entry).collect();
    stored.sort();
    let (written, mut seen) = (written.into_inner(), seen.into_inner());
    println!("{} writes were acknowledged, {} events seen", written.len(), seen.len());
    assert!(!written.is_empty());
    assert_eq!(written.iter().find(|write| !stored.contains(write)), None, "an acknowledged write is lost");
    stored.retain(|(version, _)| first < *version && *version <= last);
    seen.retain(|(version, _)| *version <= last);
    assert_eq!(seen, stored, "each event once, and in order");
    process.kill().await.unwrap();
    membership_log::check(&scene, &[]);
    scene.finish().await;
}
