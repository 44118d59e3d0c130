//! A namespace is deleted in a real kube-apiserver, and its etcd is restored in place to the second before.

use std::fs;

use etcd_operator_api::RestoreInPlacePhase;
use etcd_operator_testbed::{eventually, object};
use futures::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::core::v1::{ConfigMap, Namespace, Pod};
use kube::api::{DeleteParams, ListParams, PostParams};
use kube::runtime::{WatchStreamExt as _, reflector, watcher};
use kube::{Api, ResourceExt as _};
use serde_json::json;

use super::{kube_apiserver, restore_in_place::reaches};
use crate::continuous::{back_up, moment, source};
use crate::support::converged::message;
use crate::support::{LIMIT, SETTLE, Scene, snapshots, tls};

#[tokio::test]
async fn a_deleted_namespace_is_back_with_its_objects_and_watchers_recover() {
    let tls = tls::on();
    let mut scene = Scene::without_operator("point-in-time").await;
    let store = snapshots::prepare(&scene).await;
    scene.start(&[snapshots::IMAGE]).await;
    let id = scene.aged_cluster("db", 1).await.status_or_default().cluster_id;
    back_up(&scene, &store).await;
    let folder = scene.testbed.folder(scene.namespace.name()).unwrap();
    kube_apiserver::certify(&folder, &tls.old);
    fs::write(folder.join("ca.pem"), tls.old.pem()).unwrap();
    let (_process, api) = kube_apiserver::start(&scene, &folder, "db-client");
    eventually("a write", LIMIT, async || kube_apiserver::create(&api).await).await.unwrap();

    let namespaces = Api::<Namespace>::all(api.clone().into_client());
    let shop = serde_json::from_value(json!({"metadata": {"name": "shop"}})).unwrap();
    namespaces.create(&PostParams::default(), &shop).await.unwrap();
    let api = Api::<ConfigMap>::namespaced(api.into_client(), "shop");
    for _ in 0..5 {
        kube_apiserver::create(&api).await.unwrap();
    }
    let before = api.list(&ListParams::default()).await.unwrap().items;
    let (cache, writer) = reflector::store();
    let events = reflector(writer, watcher(api.clone(), watcher::Config::default()).default_backoff());
    let informer =
        tokio::spawn(events.inspect_err(|error| println!("the watch ended: {error}")).for_each(async |_| {}));
    let informed = async |wanted: usize| {
        let has = async || {
            Some(cache.len()).filter(|has| *has != wanted).map_or(Ok(()), |has| Err(has.to_string()))
        };
        eventually("the informer is up to date", LIMIT, has).await.unwrap();
    };
    informed(5).await;

    let time = moment().await;
    // The rest is what the namespace controller would do.
    namespaces.delete("shop", &DeleteParams::default()).await.unwrap();
    api.delete_collection(&DeleteParams::default(), &ListParams::default()).await.unwrap();
    let mut finalized = namespaces.get("shop").await.unwrap();
    finalized.spec = None;
    namespaces.replace_subresource("finalize", "shop", &PostParams::default(), &finalized).await.unwrap();
    let is_gone = |shop: Option<&Namespace>| shop.map_or(Ok(()), |shop| Err(format!("{shop:?}")));
    object(namespaces.clone(), "shop", "the namespace is gone", SETTLE, is_gone).await.unwrap();
    informed(0).await;

    // A missing key stops no member.
    let member = scene.members().await[0].name_any();
    let running = scene.api::<Pod>().get(&member).await.unwrap().uid();
    let mut wrong = source(&store, "prod", json!({"time": time}));
    wrong["encryption"]["secretRef"]["name"] = json!("missing");
    scene
        .edit(
            "db",
            json!({"spec": {"restoreInPlace": {"clusterID": id, "skipSnapshot": true, "source": wrong}}}),
        )
        .await;
    scene
        .wait_within("db", "the key is named", LIMIT, |db| message(db).contains("Secret missing is missing"))
        .await;
    scene.already::<Pod>(&member, "the member keeps its Pod", |pod| pod.uid() == running).await;

    let right = json!({"source": {"encryption": {"secretRef": {"name": "age"}}}});
    scene.edit("db", json!({"spec": {"restoreInPlace": right}})).await;
    reaches(&scene, RestoreInPlacePhase::Restored).await;
    informed(5).await;
    let mut restored = Vec::from_iter(cache.state().iter().map(|one| ConfigMap::clone(one)));
    restored.sort_by_key(ConfigMap::name_any);
    assert_eq!(restored, before);
    // The API server has an etcd client for each resource, and each reconnects after its own backoff.
    let is_back = |shop: Option<&Namespace>| shop.cloned().ok_or_else(|| "it is absent".to_owned());
    let shop = object(namespaces, "shop", "the namespace is back", SETTLE, is_back).await.unwrap();
    assert_eq!(shop.metadata.deletion_timestamp, None);
    kube_apiserver::create(&api).await.unwrap();
    informed(6).await;
    informer.abort();
    scene.finish().await;
}
