//! A continuous backup beside rough clients, an archive tier, and changes of users.

use std::{
    fs,
    time::{Duration, Instant},
};

use etcd_client::{DeleteOptions, Txn, TxnOp};
use etcd_operator_api::{EtcdSnapshot, conditions, labels};
use etcd_operator_testbed::{ObjectStore, eventually};
use k8s_openapi::api::{core::v1::Pod, events::v1::Event};
use kube::{
    ResourceExt as _,
    api::{DeleteParams, ListParams, Patch, PatchParams},
};
use serde_json::json;
use tokio::time::sleep;

use super::kube_apiserver;
use crate::{
    auth::{wish, with_root},
    continuous::{back_up, back_up_through, moment, put, restored, run, source, status, windows},
    support::{
        LIMIT, Scene, bulk,
        converged::converged,
        etcd,
        front::{ARCHIVED, Front},
        snapshots, spec, tls,
    },
};

async fn begin(name: &str) -> (Scene, ObjectStore) {
    let mut scene = Scene::without_operator(name).await;
    let store = snapshots::prepare(&scene).await;
    scene.start(&[snapshots::IMAGE]).await;
    (scene, store)
}

async fn is_ready(scene: &Scene, windows: usize) {
    status(scene, "the backup is ready", |status| {
        status.continuous.as_ref().is_some_and(|own| own.windows.len() == windows)
            && conditions::is_true(&status.conditions, conditions::READY)
    })
    .await;
}

#[tokio::test]
async fn a_range_delete_is_recorded_and_a_gap_closes_although_a_segment_is_archived() {
    let (scene, store) = begin("rough").await;
    let options = serde_json::from_value(json!({"maxTxnOps": 5_000})).unwrap();
    scene.create(&spec::cluster_with("db", 1, |spec| spec.options = options)).await;
    converged(&scene, "db", 1, LIMIT).await;
    let mut client = bulk::client(&scene, "db").await.unwrap();
    for batch in 0..20 {
        let puts = (0..5_000).map(|n| TxnOp::put(format!("k{batch:010}/{n:010}"), "", None));
        client.txn(Txn::new().and_then(Vec::from_iter(puts))).await.unwrap();
    }
    let archives = |head: &str| {
        (head.starts_with("GET") && head.contains("/000000000000 ")).then(|| (403, ARCHIVED.to_vec()))
    };
    let front = Front::start(store.address(), archives).await;
    back_up_through(&scene, &front.url).await;
    let since = Instant::now();
    client.delete("k", Some(DeleteOptions::new().with_prefix())).await.unwrap();
    assert_eq!(windows(&scene, &store, &put(&scene, "a").await).await.len(), 1);
    println!("the range delete is stored after {:?}", since.elapsed());
    let time = moment().await.strftime("%a\t%b\t%d\t%T\tUTC\t%Y");
    moment().await;

    let records = |pod: &Pod| pod.annotations().contains_key(labels::RECORDS);
    let pods = scene.wait_all("a recorder Pod", |pods| pods.iter().any(records)).await;
    let recorder = pods.into_iter().find(records).unwrap();
    assert_eq!(recorder.annotations()[labels::SAFE_TO_EVICT], "true");
    assert_eq!(json!(recorder)["spec"]["containers"][0]["resources"]["requests"]["cpu"], "10m");
    let since = Instant::now();
    scene.api::<Pod>().delete(&recorder.name_any(), &DeleteParams::default()).await.unwrap();
    let compacts = async {
        loop {
            let revision = client.put("b", "1", None).await.unwrap().header().unwrap().revision();
            client.compact(revision, None).await.unwrap();
            sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::select! { () = is_ready(&scene, 2) => {}, () = compacts => {} }
    println!("a new window after {:?}", since.elapsed());

    windows(&scene, &store, &put(&scene, "c").await).await;
    let mut latest = source(&store, "prod", json!({"latest": true}));
    latest["s3"]["endpoint"] = json!(front.url);
    scene.create(&restored("copy", latest)).await;
    converged(&scene, "copy", 1, LIMIT).await;
    assert_eq!(etcd::ask(&scene, "copy", &["get", "--prefix", ""]).await.unwrap()["count"], 3);
    let (folder, key) = (
        store.file("prod").display().to_string(),
        concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/age/old.txt"),
    );
    assert!(
        run(&scene, &format!("backup export {folder} {folder}.db --at {time} -i {key}"))
            .await
            .contains("revision 23 ")
    );
    scene.finish().await;
}

#[tokio::test]
async fn changed_users_reach_the_backup_and_a_restore_from_before_that_warns() {
    tls::on();
    let (scene, store) = begin("users").await;
    wish(&scene, "first").await;
    scene.create(&spec::cluster_with("db", 1, |spec| spec.auth = Some(with_root()))).await;
    let ask = async |cluster: &str, line: &str| {
        eventually(line, LIMIT, async || etcd::ask(&scene, cluster, &Vec::from_iter(line.split(' '))).await)
            .await
            .unwrap()
    };
    let saved = async |password: &str| {
        let (revision, since) = (
            ask("db", &format!("auth status --user=root:{password}")).await["authRevision"].as_i64(),
            Instant::now(),
        );
        eventually("a snapshot has the users", LIMIT, async || {
            let all = scene.api::<EtcdSnapshot>().list(&ListParams::default()).await.unwrap();
            let newest = all.into_iter().filter_map(|one| one.status?.artifact?.auth_revision).max();
            if newest == revision { Ok(()) } else { Err(format!("{newest:?}")) }
        })
        .await
        .unwrap();
        println!("the users are saved after {:?}", since.elapsed());
        is_ready(&scene, 1).await;
    };
    back_up(&scene, &store).await;
    // The backup does not wait for authentication, and enabling it raises the auth revision.
    converged(&scene, "db", 1, LIMIT).await;
    ask("db", "user add app:secret --user=root:first").await;
    let between = ask("db", "put a 1 --user=root:first").await["header"]["revision"].clone();
    ask("db", "put b 1 --user=root:first").await;
    saved("first").await;
    let restore = async |name, target| {
        let mut cluster = restored(name, source(&store, "prod", target));
        cluster.spec.auth = Some(with_root());
        scene.create(&cluster).await;
    };
    restore("older", json!({"revision": between})).await;
    eventually("the warning", LIMIT, async || {
        let events = scene.api::<Event>().list(&ListParams::default()).await.unwrap();
        events
            .into_iter()
            .find(|event| event.reason.as_deref() == Some("OlderUsersRestored"))
            .ok_or("none".to_owned())
    })
    .await
    .unwrap();

    wish(&scene, "second").await;
    saved("second").await;
    restore("latest", json!({"latest": true})).await;
    ask("latest", "user get app --user=root:second").await;
    scene.finish().await;
}

/// `MINUTES` sets its length. The API server compacts every five, for the first time after ten.
#[tokio::test]
async fn an_api_server_under_churn_leaves_no_gap() {
    let (tls, minutes) = (tls::on(), std::env::var("MINUTES").map_or(11, |minutes| minutes.parse().unwrap()));
    let (scene, store) = begin("churn").await;
    scene.cluster("db", 1).await;
    converged(&scene, "db", 1, LIMIT).await;
    back_up(&scene, &store).await;
    let folder = scene.testbed.folder(scene.namespace.name()).unwrap();
    kube_apiserver::certify(&folder, &tls.old);
    fs::write(folder.join("ca.pem"), tls.old.pem()).unwrap();
    let (mut process, api) = kube_apiserver::start(&scene, &folder, "db-client");
    eventually("a write", LIMIT, async || kube_apiserver::create(&api).await).await.unwrap();
    let (since, data) = (Instant::now(), Patch::Merge(json!({"data": {"a": "x".repeat(10_000)}})));
    while since.elapsed().as_secs() < 60 * minutes {
        if let Ok((revision, name)) = kube_apiserver::create(&api).await
            && api.patch(&name, &PatchParams::default(), &data).await.is_ok()
            && revision % 100 > 0
        {
            let _ = api.delete(&name, &DeleteParams::default()).await;
        }
        sleep(Duration::from_millis(200)).await;
    }
    process.kill().await.unwrap();
    assert!(etcd::ask(&scene, "db", &["get", "a", "--rev=2"]).await.unwrap_err().contains("compacted"));
    // The API server's own lease ends.
    sleep(Duration::from_secs(30)).await;
    let last = put(&scene, "last").await;
    assert_eq!(
        (
            windows(&scene, &store, &last).await.len(),
            fs::read_dir(store.file("prod/segments")).unwrap().count()
        ),
        (1, 1)
    );
    scene.create(&restored("copy", source(&store, "prod", json!({"latest": true})))).await;
    converged(&scene, "copy", 1, LIMIT).await;
    let objects = async |cluster| {
        etcd::ask(&scene, cluster, &["get", "--prefix", "/registry/configmaps"]).await.unwrap()["kvs"].clone()
    };
    assert!(objects("copy").await == objects("db").await);
    println!("{last} revisions in {minutes} minutes");
    scene.finish().await;
}
