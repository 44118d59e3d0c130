//! A namespace is deleted in a real kube-apiserver, and its etcd is restored in place to the second before.

use std::fs;

use etcd_operator_api::RestoreInPlacePhase;
use etcd_operator_testbed::eventually;
use futures::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
use kube::api::{DeleteParams, ListParams, PostParams};
use kube::runtime::{WatchStreamExt as _, reflector, watcher};
use kube::{Api, ResourceExt as _};
use serde_json::json;

use super::{kube_apiserver, restore_in_place::reaches};
use crate::continuous::{back_up, moment, source};
use crate::support::converged::{converged, message};
use crate::support::{LIMIT, Scene, snapshots, tls};

#[tokio::test]
async fn a_deleted_namespace_is_back_with_its_objects_and_watchers_recover() {
    let tls = tls::on();
    let mut scene = Scene::without_operator("point-in-time").await;
    let store = snapshots::prepare(&scene).await;
    scene.start(&[snapshots::IMAGE]).await;
    scene.cluster("db", 1).await;
    let id = converged(&scene, "db", 1, LIMIT).await.status_or_default().cluster_id;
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
    assert_eq!(namespaces.get_opt("shop").await.unwrap(), None);
    informed(0).await;

    // A missing key stops no member.
    let member = scene.members().await[0].name_any();
    let pod =
        async || scene.pods().await.iter().find(|pod| pod.name_any() == member).and_then(|pod| pod.uid());
    let (running, mut wrong) = (pod().await, source(&store, "prod", json!({"time": time})));
    wrong["encryption"]["secretRef"]["name"] = json!("missing");
    scene
        .edit(
            "db",
            json!({"spec": {"restoreInPlace": {"clusterID": id, "skipSnapshot": true, "source": wrong}}}),
        )
        .await;
    eventually("the key is named", LIMIT, async || {
        let said = message(&scene.get("db").await);
        if said.contains("Secret missing is missing") { Ok(()) } else { Err(said) }
    })
    .await
    .unwrap();
    assert_eq!(pod().await, running);

    let right = json!({"source": {"encryption": {"secretRef": {"name": "age"}}}});
    scene.edit("db", json!({"spec": {"restoreInPlace": right}})).await;
    reaches(&scene, RestoreInPlacePhase::Restored).await;
    informed(5).await;
    assert_eq!(api.list(&ListParams::default()).await.unwrap().items, before);
    assert_eq!(namespaces.get("shop").await.unwrap().metadata.deletion_timestamp, None);
    kube_apiserver::create(&api).await.unwrap();
    informed(6).await;
    informer.abort();
    scene.finish().await;
}
