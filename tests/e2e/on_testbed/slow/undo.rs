//! Deleted keys come back while etcd serves, and a cluster comes back from its bucket alone.

mod namespaces;

use std::{
    cell::{Cell, RefCell},
    fs,
    time::Duration,
};

use etcd_operator_api::{EtcdCluster, EtcdSnapshot, conditions};
use etcd_operator_testbed::{ObjectStore, eventually};
use futures::StreamExt as _;
use k8s_openapi::{
    api::core::v1::{ConfigMap, Namespace, Secret},
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
};
use kube::{
    Api, ResourceExt as _,
    api::{
        ApiResource, DeleteParams, DynamicObject, GroupVersionKind, ListParams, PostParams, WatchEvent,
        WatchParams,
    },
};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::kube_apiserver;
use crate::{
    backup::{complete, create},
    continuous::{KEY, back_up, put, run, windows},
    manual::run_script,
    plugin::plugin,
    support::{LIMIT, SETTLE, Scene, VERSION, etcd, snapshots, tls},
};

async fn add<K>(api: &Api<K>, object: Value) -> Result<K, String>
where
    K: Clone + std::fmt::Debug + serde::Serialize + serde::de::DeserializeOwned,
{
    let object = serde_json::from_value(object).unwrap();
    api.create(&PostParams::default(), &object).await.map_err(|error| error.to_string())
}

/// The name, UID and content of each object, once there are so many.
async fn list(api: &Api<DynamicObject>, count: usize) -> Vec<(String, Option<String>, Value)> {
    let listed = eventually("the objects are listed", SETTLE, async || {
        let all = api.list(&ListParams::default()).await.map_err(|error| error.to_string())?.items;
        if all.len() == count { Ok(all) } else { Err(format!("{} objects", all.len())) }
    });
    listed.await.unwrap().into_iter().map(|it| (it.name_any(), it.uid(), it.data)).collect()
}

/// The names of the objects that are added after `version` and before the object `last`. Like an informer whose watch ends after each
/// event, it resumes from that event's resourceVersion.
async fn watch_additions(api: &Api<DynamicObject>, mut version: String, last: &str) -> Vec<String> {
    let mut names = Vec::new();
    loop {
        let events = api.watch(&WatchParams::default().disable_bookmarks(), &version).await.unwrap();
        let event = std::pin::pin!(events).next().await.unwrap().unwrap();
        let WatchEvent::Added(object) = event else { panic!("after version {version}: {event:?}") };
        if object.name_any() == last {
            names.sort();
            return names;
        }
        version = object.resource_version().unwrap();
        names.push(object.name_any());
    }
}

/// Deletes three of twenty ConfigMaps and a CRD with forty objects, and brings them back with what `history` prints.
async fn delete_and_undo(scene: &Scene, client: kube::Client, delay: Duration) {
    let resource = |group, kind| ApiResource::from_gvk(&GroupVersionKind::gvk(group, "v1", kind));
    let [maps, orders] = [resource("", "ConfigMap"), resource("shop.test", "Order")]
        .map(|resource| Api::<DynamicObject>::namespaced_with(client.clone(), "shop", &resource));
    let crds = Api::<CustomResourceDefinition>::all(client.clone());
    add(&Api::<Namespace>::all(client), json!({"metadata": {"name": "shop"}})).await.unwrap();
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let spec = json!({"group": "shop.test", "scope": "Namespaced", "names": {"kind": "Order", "plural": "orders"},
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]});
    add(&crds, json!({"metadata": {"name": "orders.shop.test"}, "spec": spec})).await.unwrap();
    list(&orders, 0).await;
    for (api, version, kind, count) in
        [(&maps, "v1", "ConfigMap", 20), (&orders, "shop.test/v1", "Order", 40)]
    {
        for n in 0..count {
            let object = json!({"apiVersion": version, "kind": kind, "metadata": {"name": format!("n{n:02}")}, "data": {"n": n.to_string()}});
            add(api, object).await.unwrap();
        }
    }
    let before = (list(&maps, 20).await, list(&orders, 40).await);

    sleep(delay).await;
    for name in ["n03", "n07", "n11"] {
        maps.delete(name, &DeleteParams::default()).await.unwrap();
    }
    crds.delete("orders.shop.test", &DeleteParams::default()).await.unwrap();
    let shown = eventually("the history has the CRD's deletion", LIMIT, async || {
        let shown = run(scene, "history db --deletes --identity-secret age").await;
        if shown.contains("customresourcedefinitions") { Ok(shown) } else { Err(shown) }
    });
    let shown = shown.await.unwrap();
    let commands = Vec::from_iter(shown.lines().filter_map(|line| line.strip_prefix("  undo: ")));
    // The fourth is for the CRD's APIService, which the API server creates again by itself.
    assert!(commands.len() <= 4, "{shown}");
    let version = maps.list(&ListParams::default()).await.unwrap().metadata.resource_version.unwrap();
    for command in commands {
        println!("$ {command}\n{}", run_script(scene, &format!("{command} --yes")).await);
    }
    assert_eq!((list(&maps, 20).await, list(&orders, 40).await), before);
    assert_eq!(crds.get("orders.shop.test").await.unwrap().metadata.deletion_timestamp, None);
    add(&maps, json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "last"}})).await.unwrap();
    assert_eq!(watch_additions(&maps, version, "last").await, ["n03", "n07", "n11"]);
}

#[tokio::test]
async fn config_maps_and_a_crd_come_back_under_a_running_api_server_and_no_other_write_is_lost() {
    let tls = tls::on();
    let mut scene = Scene::without_operator("undo").await;
    let store = snapshots::prepare(&scene).await;
    scene.start(&[snapshots::IMAGE]).await;
    scene.aged_cluster("db", 1).await;
    back_up(&scene, &store).await;
    let folder = scene.testbed.folder(scene.namespace.name()).unwrap();
    kube_apiserver::certify(&folder, &tls.old);
    fs::write(folder.join("ca.pem"), tls.old.pem()).unwrap();
    let (_process, api) = kube_apiserver::start(&scene, &folder, "db-client");
    eventually("a write", LIMIT, async || kube_apiserver::create(&api).await).await.unwrap();

    let seed: u64 = std::env::var("SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    println!("SEED={seed}");
    let written = RefCell::new(Vec::new());
    let write = async {
        loop {
            let (_, name) = kube_apiserver::create(&api).await.expect("no request fails");
            written.borrow_mut().push(name);
            sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        () = Box::pin(delete_and_undo(&scene, api.clone().into_client(), Duration::from_millis(seed % 10_000))) => {}
        () = write => {}
    }
    let stored =
        Vec::from_iter(api.list(&ListParams::default()).await.unwrap().iter().map(ConfigMap::name_any));
    assert_eq!(written.into_inner().into_iter().find(|name| !stored.contains(name)), None, "a write is lost");
    scene.finish().await;
}

#[tokio::test]
async fn a_restore_from_a_plain_snapshot_loses_no_write_that_its_undo_cannot_bring_back() {
    let mut scene = Scene::without_operator("undo-plain").await;
    let store = snapshots::prepare(&scene).await;
    scene.start(&[snapshots::IMAGE]).await;
    scene.aged_cluster("db", 1).await;
    put(&scene, "/p/old").await;
    snapshots::snapshot(&scene, &store, "db", "old").await;
    complete(&scene, "old").await;
    etcd::ask(&scene, "db", &["del", "/p/old"]).await.unwrap();

    let written = Cell::new(0);
    let (is_restored, count) = (Cell::new(false), async || {
        etcd::ask(&scene, "db", &["get", "--prefix", "/p/"]).await.unwrap()["count"].clone()
    });
    let write = async {
        while !is_restored.get() {
            put(&scene, &format!("/p/{}", written.replace(written.get() + 1))).await;
        }
    };
    let restore = async {
        let said = run(&scene, "restore db --prefix /p/ --yes").await;
        is_restored.set(true);
        said
    };
    let (said, ()) = tokio::join!(Box::pin(restore), write);
    assert!(said.contains("1 key returned"), "{said}");
    run_script(&scene, &format!("{} --only-missing --yes", said.lines().last().unwrap())).await;
    assert_eq!(count().await, written.get() + 1);
    scene.finish().await;
}

#[tokio::test]
async fn writes_after_mtls_is_turned_on_come_back_under_mtls_with_or_without_a_new_snapshot() {
    let mut scene = Scene::without_operator("undo-tls").await;
    let store = snapshots::prepare(&scene).await;
    scene.start(&[snapshots::IMAGE]).await;
    create::<EtcdCluster>(
        &scene,
        json!({"metadata": {"name": "db"}, "spec": {"version": VERSION, "replicas": 1}}),
    )
    .await;
    run(&scene, "wait db --timeout 8m").await;
    back_up(&scene, &store).await;
    let first = scene.api::<EtcdSnapshot>().list(&ListParams::default()).await.unwrap().items[0].name_any();
    assert!(run(&scene, "history db --deletes --identity-secret age").await.starts_with("No deletions."));

    scene.edit("db", json!({"spec": {"tls": {"client": {"selfSigned": {}}}}})).await;
    run(&scene, "wait db --timeout 8m").await;
    let has_tls = |snapshot: &EtcdSnapshot| {
        let status = snapshot.status.clone().unwrap_or_default();
        status.artifact.is_some() && status.cluster_spec.is_some_and(|spec| spec["tls"].is_object())
    };
    scene.wait_all("a snapshot has the new spec", |all| all.iter().any(has_tls)).await;
    let last: Value = serde_json::from_str(&etcdctl(&scene, "db", "put /secret 1 -w json").await).unwrap();
    windows(&scene, &store, &last["header"]["revision"]).await;

    // As if the cluster had been lost before that snapshot.
    let (own, early) = (store.file("prod"), store.file("early"));
    let copy = format!(
        "cp -r {} {1}; find {1} -maxdepth 1 -name '*.db*' ! -name '{first}.db*' -delete",
        own.display(),
        early.display()
    );
    run_script(&scene, &copy).await;
    for folder in ["prod", "early"] {
        let flags = format!("--endpoint {} --secret s3 --identity-secret age --dry-run", store.endpoint());
        let manifest = run(&scene, &format!("restore s3://backups/{folder} --into on {flags}")).await;
        let script = format!("kubectl apply --dry-run=server -o json -f - <<'END'\n{manifest}\nEND");
        let applied: Value = serde_json::from_str(&run_script(&scene, &script).await).unwrap();
        assert_eq!(applied["metadata"]["name"], "on");
        assert_eq!(applied["spec"]["tls"]["client"], json!({"selfSigned": {}}), "{folder}");
    }
    scene.finish().await;
}

/// Runs etcdctl as root.
async fn etcdctl(scene: &Scene, cluster: &str, arguments: &str) -> String {
    let etcdctl = scene.testbed.etcd_tool("etcdctl", VERSION).unwrap();
    run_script(scene, &format!("kubectl etcd run {cluster} -- {} {arguments}", etcdctl.display())).await
}

async fn create_password(scene: &Scene) {
    let labels = json!({"etcd-operator.cozystack.io/password-for": "db"});
    let secret =
        json!({"metadata": {"name": "app", "labels": labels}, "stringData": {"password": "of-the-app"}});
    create::<Secret>(scene, secret).await;
}

async fn refusal(scene: &Scene, line: &str) -> String {
    let (result, _) = plugin(scene, &Vec::from_iter(line.split(' ').map(str::to_owned))).await;
    assert_eq!(scene.api::<EtcdCluster>().list(&ListParams::default()).await.unwrap().items, []);
    result.unwrap_err().to_string()
}

#[tokio::test]
async fn a_cluster_with_tls_users_and_encryption_is_rebuilt_from_its_bucket_and_cloned() {
    let mut scene = Scene::without_operator("bucket").await;
    let mut staging = Scene::without_operator("bucket-clone").await;
    let lease = etcd_operator_testbed::Namespace::fresh(&scene.testbed, "lease").await.unwrap();
    scene.lease_in(&lease);
    // The operator cannot create objects in a namespace that is being deleted.
    scene.expect_refusals();
    let store = snapshots::prepare(&scene).await;
    scene.start(&[snapshots::IMAGE]).await;
    staging.start(&[snapshots::IMAGE]).await;
    create_password(&scene).await;
    let auth = json!({"enabled": true, "users": [{"name": "app", "passwordSecretRef": {"name": "app"}, "roles": ["app"]}],
        "roles": [{"name": "app", "permissions": [{"prefix": "/app/", "access": "readwrite"}]}]});
    let spec =
        json!({"version": VERSION, "replicas": 3, "tls": {"client": {"selfSigned": {}}}, "auth": auth});
    create::<EtcdCluster>(&scene, json!({"metadata": {"name": "db"}, "spec": spec})).await;
    run(&scene, "wait db --timeout 8m").await;
    back_up(&scene, &store).await;
    etcdctl(&scene, "db", "put /app/order 1").await;
    etcdctl(&scene, "db", "del /app/order").await;
    let undone = run(&scene, "restore db --prefix /app/ --at 2 --identity-secret age --yes").await;
    assert!(undone.contains("1 key returned"), "{undone}");
    // From Git, and after a compaction from the backup.
    for is_compacted in [false, true] {
        let deleted: Value =
            serde_json::from_str(&etcdctl(&scene, "db", "del /app/order -w json").await).unwrap();
        let revision = &deleted["header"]["revision"];
        let undo = format!("kubectl etcd undo db {revision} --identity-secret age");
        if is_compacted {
            windows(&scene, &store, revision).await;
            etcdctl(&scene, "db", &format!("compact {revision}")).await;
            assert_eq!(run(&scene, "get db /app/order --at 2 --identity-secret age").await, "1");
            assert!(run_script(&scene, &format!("{undo} --dry-run")).await.contains("/app/order"));
            assert!(run_script(&scene, &format!("{undo} --yes")).await.contains("1 key returned"));
        } else {
            let wait = "kubectl wait --for=condition=Ready --timeout=3m etcdprefixrestore --all";
            run_script(&scene, &format!("{undo} --dry-run | kubectl apply -f - && {wait}")).await;
        }
        assert_eq!(etcdctl(&scene, "db", "get --from-key '' --keys-only").await.trim(), "/app/order");
    }
    let last: Value = serde_json::from_str(&etcdctl(&scene, "db", "put /app/last 2 -w json").await).unwrap();
    windows(&scene, &store, &last["header"]["revision"]).await;
    let original = scene.get("db").await.spec;
    run_script(
        &scene,
        &format!("kubectl delete namespace {0}; kubectl create namespace {0}", scene.namespace.name()),
    )
    .await;

    for scene in [&scene, &staging] {
        let keys =
            json!({"AWS_ACCESS_KEY_ID": ObjectStore::KEY, "AWS_SECRET_ACCESS_KEY": ObjectStore::SECRET});
        create::<Secret>(scene, json!({"metadata": {"name": "s3"}, "stringData": keys})).await;
        create::<Secret>(scene, json!({"metadata": {"name": "age"}, "stringData": {"key.txt": KEY}})).await;
    }
    let restore = format!("restore s3://backups/prod --endpoint {} --secret s3 --yes", store.endpoint());
    assert!(refusal(&scene, &format!("{restore} --into db")).await.contains("--identity-secret"));
    let restore = format!("{restore} --identity-secret age");
    assert!(refusal(&scene, &format!("{restore} --into db")).await.contains("Secret app"));
    create_password(&scene).await;
    run(&scene, &format!("{restore} --into db")).await;
    let rebuilt = scene.get("db").await.spec;
    assert_eq!((rebuilt.replicas, &rebuilt.tls, &rebuilt.auth), (3, &original.tls, &original.auth));

    let root =
        json!({"metadata": {"name": "own"}, "stringData": {"username": "root", "password": "of-staging"}});
    create::<Secret>(&staging, root).await;
    run(
        &scene,
        &format!("{restore} --into {}/stage --replicas 1 --root-secret own", staging.namespace.name()),
    )
    .await;
    let clone = staging.get("stage").await;
    assert_eq!(clone.status_or_default().ready_members, 1);
    assert_eq!(conditions::find(&clone.status_or_default().conditions, conditions::USERS_READY), None);
    for (scene, name) in [(scene, "db"), (staging, "stage")] {
        assert_eq!(etcdctl(&scene, name, "get --prefix /app/ --print-value-only").await, "2\n1\n");
        assert!(etcdctl(&scene, name, "user get app").await.contains("app"));
        scene.finish().await;
    }
    lease.finish().await.unwrap();
}
