//! The steps of docs/security.md, under a writer and a continuous backup.

use std::{
    cell::{Cell, RefCell},
    time::Duration,
};

use etcd_operator_api::{
    EtcdSnapshot, SnapshotPhase,
    conditions::{self, READY, SPEC_WARNINGS},
    labels,
};
use etcd_operator_testbed::eventually;
use k8s_openapi::api::core::v1::{Secret, Service};
use kube::ResourceExt as _;
use serde_json::{Value, from_value, json};

use crate::auth;
use crate::backup::complete;
use crate::continuous::{back_up, restored, run, source, status, windows};
use crate::support::converged::wait_condition_within;
use crate::support::shell::sh;
use crate::support::{LIMIT, Scene, VERSION, snapshots, spec, tls};

const NEW_AGE_KEY: &str = include_str!("../../../fixtures/age/new.txt");
/// For several rollouts in a row.
const ROLLOUTS: Duration = Duration::from_secs(600);

async fn secret(scene: &Scene, name: &str) -> Secret {
    scene.api::<Secret>().get(name).await.unwrap()
}

/// etcdctl with the files and the login in a client's Secret.
async fn ask(scene: &Scene, secret: &Secret, address: &str, words: &[&str]) -> Result<Value, String> {
    let (data, folder) = (secret.data.as_ref().unwrap(), tempfile::tempdir().unwrap());
    let mut flags =
        Vec::from([("cacert", "ca.crt"), ("cert", "tls.crt"), ("key", "tls.key")].map(|(flag, file)| {
            std::fs::write(folder.path().join(file), &data[file].0).unwrap();
            format!("--{flag}={}", folder.path().join(file).display())
        }));
    flags.extend(
        data.get("password").map(|password| format!("--user=app:{}", String::from_utf8_lossy(&password.0))),
    );
    let words =
        Vec::from_iter(flags.iter().map(String::as_str).chain(["-w=json"]).chain(words.iter().copied()));
    let answer = scene.testbed.etcdctl(VERSION, &[&format!("https://{address}:2379")], &words).await;
    Ok(serde_json::from_str(&answer.map_err(|error| error.to_string())?).unwrap())
}

async fn ready(scene: &Scene, name: &str) {
    wait_condition_within(scene, name, [READY, "True", "QuorumHealthy", ""], ROLLOUTS).await;
}

async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    eventually(what, ROLLOUTS, async || holds().await.then_some(()).ok_or_else(String::new)).await.unwrap();
}

/// The Secrets that the members' Pods mount in this volume, once no rollout is under way.
async fn mounted(scene: &Scene, volume: &str) -> Option<Vec<String>> {
    let is_ready = conditions::is_true(&scene.get("db").await.status_or_default().conditions, READY);
    let volumes = scene.pods().await.into_iter().flat_map(|pod| pod.spec.unwrap().volumes.unwrap());
    is_ready.then(|| {
        volumes.filter(|one| one.name == volume).map(|one| one.secret.unwrap().secret_name.unwrap()).collect()
    })
}

async fn all_trust(scene: &Scene, volume: &str, test: impl Fn(&str) -> bool) -> bool {
    let Some(secrets) = mounted(scene, volume).await else { return false };
    secrets.len() == 3
        && secrets.iter().all(|one| *one == secrets[0])
        && test(&tls::read(scene, &secrets[0]).await.1)
}

#[tokio::test]
async fn every_credential_is_rotated_under_load_and_the_backup_stays_exact() {
    let mut scene = Scene::without_operator("rotation").await;
    let mut store = snapshots::prepare(&scene).await;
    scene.start(&[snapshots::IMAGE]).await;
    let scene = scene;
    let kubectl =
        async |words: &str| sh(&scene, &format!("kubectl -n {} {words}", scene.namespace.name())).await;
    let set = async |name: &str, data: Value| {
        kubectl(&format!("patch secret {name} -p '{}'", json!({"stringData": data}))).await;
    };
    kubectl("create secret generic jwt --from-file=jwt-token.pem=<(openssl genrsa 2048)").await;
    kubectl("create secret generic app --from-literal=password=first").await;
    kubectl(&format!("label secret app {}=db", labels::PASSWORD_FOR)).await;
    auth::wish(&scene, "r00t-first").await;
    let cluster = spec::cluster_with("db", 3, |spec| {
        spec.tls = from_value(json!({"client": {"selfSigned": {}}, "peer": {"selfSigned": {}}})).unwrap();
        spec.options = from_value(json!({"autoCompactionRetention": "1h", "tlsMinVersion": "TLS1.3",
            "backendBboltFreelistType": "array", "jwt": {"secretRef": {"name": "jwt"}, "signMethod": "RS256"}}))
        .unwrap();
        spec.clients = from_value(json!([{"name": "app"}])).unwrap();
        spec.auth = from_value(json!({"enabled": true, "rootCredentialsSecretRef": {"name": "db-root"},
            "roles": [{"name": "all", "permissions": [{"prefix": "/", "access": "readwrite"}]}],
            "users": [{"name": "app", "roles": ["all"], "passwordSecretRef": {"name": "app"}}]}))
        .unwrap();
    });
    scene.create(&cluster).await;
    ready(&scene, "db").await;
    let address = &scene.api::<Service>().get("db-client").await.unwrap().spec.unwrap().cluster_ip.unwrap();
    scene.edit("db", json!({"spec": {"clientService": {"ipAddresses": [address]}}})).await;
    let client = async || secret(&scene, "db-client-app").await;
    let works = async |secret: &Secret| ask(&scene, secret, address, &["get", "/"]).await.is_ok();
    // The Service leads to any member.
    let refuses = async |secret: &Secret| !works(secret).await && works(&client().await).await;
    back_up(&scene, &store).await;
    until("the address in the certificate", async || works(&client().await).await).await;

    let (written, failed, is_over) = (RefCell::new(Vec::new()), Cell::new(0), Cell::new(false));
    let writer = async {
        while !is_over.get() {
            let key = format!("/{}", written.borrow().len() + failed.get());
            match ask(&scene, &client().await, address, &["put", &key, "v"]).await {
                Ok(answer) => written.borrow_mut().push(answer["header"]["revision"].clone()),
                Err(_) => failed.set(failed.get() + 1),
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    };
    let rotations = async {
        let leaked = client().await;
        set("app", json!({"password": "second"})).await;
        until("the end of the client's password", async || refuses(&leaked).await).await;

        set("db-root", json!({"password": "r00t-second"})).await;
        let mut root = client().await;
        root.data.as_mut().unwrap().remove("password");
        let is_root = async |password: &str| {
            ask(&scene, &root, address, &[&format!("--user=root:{password}"), "get", "/"]).await.is_ok()
        };
        until("root's new password", async || is_root("r00t-second").await && !is_root("r00t-first").await)
            .await;

        let keys = async || {
            Vec::from_iter(
                scene.pods().await.iter().filter_map(|pod| pod.annotations().get(labels::JWT_KEY).cloned()),
            )
        };
        let former = keys().await;
        set("jwt", json!({"jwt-token.pem": sh(&scene, "openssl genrsa 2048").await})).await;
        wait_condition_within(&scene, "db", [SPEC_WARNINGS, "True", "JwtKeyNotInForce", ""], LIMIT).await;
        run(&scene, "restart db").await;
        until("the new JWT key", async || {
            keys().await.iter().filter(|key| !former.contains(key)).count() == 3
        })
        .await;
        ready(&scene, "db").await;

        let (leaked, mut fingerprints, mut old) = (client().await, Vec::new(), Vec::new());
        for ca in ["db-server-ca", "db-peer-ca"] {
            let line = format!(
                "get secret {ca} -o jsonpath='{{.data.tls\\.crt}}' | base64 -d | openssl x509 -noout -fingerprint -sha256"
            );
            fingerprints.push(kubectl(&line).await.trim().to_owned());
            old.push(tls::read(&scene, ca).await.0.certificate.lines().nth(4).unwrap().to_owned());
        }
        kubectl("delete secret db-server-ca db-peer-ca").await;
        wait_condition_within(&scene, "db", [SPEC_WARNINGS, "True", "ServerCAChanges", ""], LIMIT).await;
        until("both CAs", async || {
            all_trust(&scene, "tls-client", |cas| cas.matches("BEGIN").count() == 2).await
        })
        .await;
        assert!(works(&leaked).await, "a client that has not reloaded ca.crt");
        scene.annotate("db", labels::DISTRUST_CA, Some(&fingerprints.join(","))).await;
        snapshots::snapshot(&scene, &store, "db", "during").await;
        for (volume, old) in ["tls-client", "tls-peer"].into_iter().zip(&old) {
            until("the end of the old CA", async || {
                all_trust(&scene, volume, |cas| !cas.contains(old)).await
            })
            .await;
        }
        assert!(refuses(&leaked).await);
        let is_complete = |one: &EtcdSnapshot| {
            one.status.as_ref().and_then(|status| status.phase) == Some(SnapshotPhase::Complete)
        };
        scene.wait("during", "the snapshot is complete", is_complete).await;

        // As after a leak: the old keys are revoked first.
        store.change_secret("second").await.unwrap();
        let (began, count) = (std::time::Instant::now(), written.borrow().len());
        set("s3", json!({"AWS_SECRET_ACCESS_KEY": "second"})).await;
        let list = format!("backup list {} -o json", store.file("prod").display());
        until("segments with the new keys", async || {
            let listed: Value = serde_json::from_str(
                &crate::plugin::plugin(&scene, &Vec::from_iter(list.split(' ').map(str::to_owned))).await.1,
            )
            .unwrap();
            written
                .borrow()
                .get(count)
                .is_some_and(|next| listed["windows"][0]["toRevision"].as_i64() >= next.as_i64())
        })
        .await;
        println!("the new keys of the bucket were in use after {:?}", began.elapsed());

        set("age", json!({"new.txt": NEW_AGE_KEY})).await;
        let recipient = NEW_AGE_KEY.split_whitespace().find(|word| word.starts_with("age1")).unwrap();
        let edit = json!({"spec": {"destination": {"encryption": {"recipients": [recipient]}}}});
        kubectl(&format!("patch etcdsnapshotschedule db --type merge -p '{edit}'")).await;
        tokio::time::sleep(Duration::from_secs(15)).await;
        is_over.set(true);
    };
    tokio::join!(writer, rotations);

    let written = written.into_inner();
    println!("{} writes, {} failed", written.len(), failed.get());
    assert_eq!(windows(&scene, &store, written.last().unwrap()).await.len(), 1, "no gap");
    status(&scene, "the backup is current", |status| conditions::is_true(&status.conditions, READY)).await;
    let mut copy = restored("copy", source(&store, "prod", json!({"latest": true})));
    copy.spec.auth.insert(auth::with_root()).allow_plaintext = true;
    copy.spec.bootstrap.as_mut().unwrap().restore.as_mut().unwrap().source.allow_plaintext = true;
    scene.create(&copy).await;
    ready(&scene, "copy").await;
    let kept = ask(&scene, &client().await, address, &["get", "--prefix", "/"]).await.unwrap()["kvs"].clone();
    assert!(
        written.iter().all(|revision| kept
            .as_array()
            .unwrap()
            .iter()
            .any(|pair| pair["mod_revision"] == *revision))
    );
    let of_copy = scene.api::<Service>().get("copy-client").await.unwrap().spec.unwrap().cluster_ip.unwrap();
    let words = ["--user=root:r00t-second", "-w=json", "get", "--prefix", "/"];
    let found = scene.testbed.etcdctl(VERSION, &[&format!("http://{of_copy}:2379")], &words).await.unwrap();
    assert_eq!(serde_json::from_str::<Value>(&found).unwrap()["kvs"], kept);
    scene.finish().await;
}

#[tokio::test]
async fn a_snapshot_connects_while_the_members_do_not_trust_the_new_client_ca() {
    let ours = tls::on();
    let mut scene = Scene::without_operator("swapped").await;
    let store = snapshots::prepare(&scene).await;
    scene.start(&[snapshots::IMAGE]).await;
    scene
        .create(&spec::cluster_with("db", 1, |spec| {
            spec.update_strategy = from_value(json!({"type": "OnDelete"})).unwrap()
        }))
        .await;
    ready(&scene, "db").await;
    tls::issue(&scene, "db", &ours.new).await;
    snapshots::snapshot(&scene, &store, "db", "one").await;
    complete(&scene, "one").await;
    scene.finish().await;
}
