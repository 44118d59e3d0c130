//! Takeover of the Go operator's clusters: no Pod restarts, and scaling and replacement work afterwards.

#[path = "../../fixtures/go-operator/load.rs"]
pub(crate) mod go_operator;

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_operator_api::{EtcdCluster, EtcdMember, conditions, labels};
use etcd_operator_testbed::{eventually, object};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::{DeleteParams, Patch, PatchParams};
use serde_json::{Value, json};

use crate::support::converged::{message, wait_condition};
use crate::support::identity::identities;
use crate::support::writer::Writer;
use crate::support::{LIMIT, SETTLE, Scene, etcd, tls};
use crate::takeover_in_progress::{changes, objects, promised};

/// Longer than the pause between two looks at a settled cluster.
const QUIET: Duration = Duration::from_secs(40);

/// Does what the Go operator did, one object after the other, and leaves its records behind.
pub(crate) async fn play(scene: &Scene, objects: &[Value]) {
    let namespace = scene.namespace.name();
    let text = serde_json::to_string(objects).unwrap().replace("tenant", namespace);
    let objects: Vec<Value> = serde_json::from_str(&text).unwrap();
    let cluster = objects[0]["metadata"]["name"].as_str().unwrap();
    // The API server gives each object another UID than the one on record.
    let mut uids: BTreeMap<String, String> = BTreeMap::new();
    for object in &objects {
        let (kind, name) = (object["kind"].as_str().unwrap(), object["metadata"]["name"].as_str().unwrap());
        let mut made = object.clone();
        made.as_object_mut().unwrap().remove("status");
        let metadata = made["metadata"].as_object_mut().unwrap();
        let uid = metadata.remove("uid");
        for field in ["creationTimestamp", "generation"] {
            metadata.remove(field);
        }
        for owner in metadata.get_mut("ownerReferences").and_then(Value::as_array_mut).into_iter().flatten() {
            owner["uid"] = json!(uids[owner["uid"].as_str().unwrap()]);
        }
        if kind == "Pod" {
            run(scene, cluster, &made).await;
            continue;
        }
        scene.testbed.apply(&made.to_string()).await.unwrap();
        let now = match kind {
            "EtcdCluster" => scene.get(name).await.uid(),
            "EtcdMember" => scene.api::<EtcdMember>().get(name).await.unwrap().uid(),
            _ => None,
        };
        uids.extend(uid.as_ref().and_then(Value::as_str).map(str::to_owned).zip(now));
    }
    let sleeps = !objects.iter().any(|o| o["kind"] == "Pod");
    if sleeps {
        once(scene, &objects).await;
    }
    record(scene, &objects).await;
}

/// Starts a Pod as a member of its cluster: the first one forms it, the others join as learners. One without the label of a
/// voter stays a learner.
async fn run(scene: &Scene, cluster: &str, pod: &Value) {
    let name = pod["metadata"]["name"].as_str().unwrap();
    let url = format!("{}://{name}.{cluster}.{}.svc:2380", tls::scheme().as_str(), scene.namespace.name());
    let joins = pod.to_string().contains("--initial-cluster-state=existing");
    if joins {
        eventually("a learner added", LIMIT, async || {
            let args = ["member", "add", name, "--learner", &format!("--peer-urls={url}")];
            etcd::ask(scene, cluster, &args).await
        })
        .await
        .unwrap();
    }
    scene.testbed.apply(&pod.to_string()).await.unwrap();
    if pod["metadata"]["labels"][labels::ROLE].is_null() {
        let answers = async || {
            etcd::status(etcd::endpoints(scene, cluster, false).await.get(name).ok_or("no address")?).await
        };
        eventually("the learner answers", LIMIT, answers).await.unwrap();
        return;
    }
    if joins {
        eventually("the learner promoted", LIMIT, async || {
            let list = etcd::list(scene, cluster).await?;
            let member =
                list.members.iter().find(|m| m.peer_urls.contains(&url)).ok_or("it is not listed")?;
            if member.learner {
                etcd::ask(scene, cluster, &["member", "promote", &member.id]).await?;
            }
            Ok(())
        })
        .await
        .unwrap();
    }
    ready(scene, name).await;
}

pub(crate) async fn ready(scene: &Scene, pod: &str) {
    object(scene.api::<Pod>(), pod, &format!("Pod {pod} is ready"), LIMIT, |pod: Option<&Pod>| {
        let status = pod.and_then(|p| p.status.clone()).unwrap_or_default();
        let ready = status.conditions.iter().flatten().any(|c| c.type_ == "Ready" && c.status == "True");
        if ready { Ok(()) } else { Err(format!("{status:?}")) }
    })
    .await
    .unwrap();
}

/// Lets the member of a paused cluster run once, so that there is data on its volume.
async fn once(scene: &Scene, objects: &[Value]) {
    let member = objects.iter().find(|o| o["kind"] == "EtcdMember").unwrap();
    let name = member["metadata"]["name"].as_str().unwrap();
    let cluster = member["spec"]["clusterName"].as_str().unwrap();
    let edited = go_operator::edited();
    let pod = edited.iter().find(|o| o["kind"] == "Pod").unwrap();
    let like = pod["metadata"]["name"].as_str().unwrap();
    let token = member["spec"]["clusterToken"].as_str().unwrap();
    let mut pod = pod.clone();
    for field in ["uid", "creationTimestamp", "ownerReferences"] {
        pod["metadata"].as_object_mut().unwrap().remove(field);
    }
    pod.as_object_mut().unwrap().remove("status");
    let text = pod.to_string().replace(like, name).replace("edited", cluster);
    let text = text.replace("tenant", scene.namespace.name());
    let mut pod: Value = serde_json::from_str(&text).unwrap();
    for word in pod["spec"]["containers"][0]["command"].as_array_mut().unwrap() {
        if word.as_str().is_some_and(|w| w.starts_with("--initial-cluster-token=")) {
            *word = json!(format!("--initial-cluster-token={token}"));
        }
    }
    run(scene, cluster, &pod).await;
    etcd::ask(scene, cluster, &["put", "kept", "1"]).await.unwrap();
    // The status wants the IDs, and nobody answers afterwards.
    record(scene, objects).await;
    scene.api::<Pod>().delete(name, &DeleteParams::default()).await.unwrap();
    eventually("its Pod gone", LIMIT, async || {
        if scene.api::<Pod>().get_opt(name).await.unwrap().is_none() { Ok(()) } else { Err(name.to_owned()) }
    })
    .await
    .unwrap();
}

/// Writes the recorded statuses, with the IDs and UIDs that there are now.
async fn record(scene: &Scene, objects: &[Value]) {
    let cluster = objects[0]["metadata"]["name"].as_str().unwrap();
    let Ok(list) = etcd::list(scene, cluster).await else { return };
    for object in objects {
        let name = object["metadata"]["name"].as_str().unwrap();
        let mut status = object["status"].clone();
        let default = PatchParams::default();
        match object["kind"].as_str().unwrap() {
            "EtcdCluster" => {
                if status["clusterID"].is_string() {
                    status["clusterID"] = json!(list.cluster_id);
                }
                let patch = Patch::Merge(json!({ "status": status }));
                scene.api::<EtcdCluster>().patch_status(name, &default, &patch).await.unwrap();
            }
            "EtcdMember" => {
                if status["memberID"].is_string() {
                    status["memberID"] = json!(list.members.iter().find(|m| m.name == name).unwrap().id);
                }
                if status["podUID"].is_string() {
                    status["podUID"] = json!(scene.api::<Pod>().get(name).await.unwrap().uid());
                }
                let patch = Patch::Merge(json!({ "status": status }));
                scene.api::<EtcdMember>().patch_status(name, &default, &patch).await.unwrap();
            }
            _ => {}
        }
    }
}

/// UID and restarts of each Pod.
pub(crate) async fn pods(scene: &Scene) -> BTreeMap<String, (Option<String>, i32)> {
    let restarts = |pod: &Pod| {
        let status = pod.status.as_ref().and_then(|s| s.container_statuses.as_ref()?.first());
        status.map_or(-1, |s| s.restart_count)
    };
    scene.pods().await.iter().map(|pod| (pod.name_any(), (pod.uid(), restarts(pod)))).collect()
}

/// Waits until the status says that so many members serve and nothing is left to do.
pub(crate) async fn settled(scene: &Scene, name: &str, n: i32) {
    object(scene.api::<EtcdCluster>(), name, &format!("{n} of {name} serve"), LIMIT, |cluster| {
        let cluster: &EtcdCluster = cluster.ok_or("it is gone")?;
        let status = cluster.status_or_default();
        let progressing = conditions::find(&status.conditions, conditions::PROGRESSING);
        let done = progressing.is_some_and(|c| {
            c.reason == "Reconciled" && c.observed_generation == cluster.metadata.generation
        });
        // The Go operator's status says Reconciled too, but has no observedGeneration of its own.
        let ours = status.observed_generation.is_some();
        if ours && done && status.ready_members == n { Ok(()) } else { Err(message(cluster)) }
    })
    .await
    .unwrap();
}

async fn taken_over(quiet: Duration) {
    let mut scene = Scene::without_operator("go").await;
    for objects in [go_operator::running(), go_operator::edited(), go_operator::paused()] {
        play(&scene, &objects).await;
    }
    let (before, members) = (pods(&scene).await, identities(&scene).await);
    let had = objects(&scene).await;
    let writer = Writer::start(&scene, "running").await;

    scene.start(&[]).await;
    settled(&scene, "running", 3).await;
    settled(&scene, "edited", 1).await;
    wait_condition(&scene, "paused", [conditions::AVAILABLE, "False", "Paused", ""]).await;
    tokio::time::sleep(quiet).await;
    assert_eq!(pods(&scene).await, before, "a Pod was restarted, ended or made");
    let changed = changes(&scene, &had).await;
    assert!(changed.is_subset(&promised()), "{changed:?}");

    scene.scale("running", 5).await;
    scene.scale("paused", 1).await;
    settled(&scene, "running", 5).await;
    settled(&scene, "paused", 1).await;
    let now = pods(&scene).await;
    assert!(before.iter().all(|(name, pod)| now.get(name) == Some(pod)), "{before:?}, then {now:?}");
    let is_fitted = |pod: &Pod| json!(pod.spec).to_string().contains("--quota-backend-bytes=213909504");
    let mut new = scene.pods().await;
    new.retain(|pod| pod.name_any().starts_with("running") && !before.contains_key(&pod.name_any()));
    assert!(new.len() == 2 && new.iter().all(is_fitted), "new Pods get the quota that 1Gi holds");
    let ids = |all: BTreeMap<String, [Option<String>; 3]>| {
        all.into_iter().map(|(name, [uid, id, _])| (name, (uid, id))).collect::<BTreeMap<_, _>>()
    };
    let (members, now) = (ids(members), ids(identities(&scene).await));
    assert!(members.iter().all(|(name, ids)| now.get(name) == Some(ids)), "{members:?}, then {now:?}");
    let kept = etcd::ask(&scene, "paused", &["get", "kept"]).await.unwrap();
    assert!(kept["kvs"].is_array(), "what was written before the pause is lost: {kept}");
    writer.finish(&scene).await;
    eventually("the same data everywhere", SETTLE, async || {
        etcd::same_data_everywhere(&scene, "running").await
    })
    .await
    .unwrap();
    scene.finish().await;
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn clusters_of_the_go_operator_go_on_without_a_restart_and_then_grow_and_resume() {
        Box::pin(taken_over(QUIET)).await;
    }
}

mod slow {
    use k8s_openapi::api::core::v1::Service;

    use super::*;

    /// Gives an object what v0.6.0 adds for tolerations, the annotation, and a restore from a store with a private CA.
    fn as_of_v0_6(object: &mut Value) {
        let tolerations = json!([{"key": "dedicated", "operator": "Exists", "effect": "NoSchedule"}]);
        let restore = json!({"source": {"s3": {"endpoint": "https://s3.invalid", "bucket": "b", "key": "a.db",
            "credentialsSecretRef": {"name": "gone"}, "caSecretRef": {"name": "gone", "key": "ca.crt"}}}});
        let kind = object["kind"].as_str().unwrap().to_owned();
        if ["EtcdCluster", "EtcdMember", "Pod"].contains(&kind.as_str()) {
            object["spec"]["tolerations"] = tolerations.clone();
        }
        match kind.as_str() {
            "EtcdCluster" => {
                object["metadata"]["annotations"][labels::TRAFFIC_DISTRIBUTION] = json!("PreferClose");
                object["spec"]["bootstrap"] = json!({ "restore": restore });
                object["status"]["observed"]["tolerations"] = tolerations;
            }
            "EtcdMember" if object["spec"]["bootstrap"] == true => object["spec"]["restore"] = restore,
            "Service" if object["metadata"]["name"] == "running-client" => {
                object["spec"]["trafficDistribution"] = json!("PreferClose");
            }
            _ => {}
        }
    }

    #[tokio::test]
    async fn a_restored_cluster_of_v0_6_0_goes_on_without_a_restart_and_follows_the_annotation() {
        let (mut scene, mut all) = (Scene::without_operator("go6").await, go_operator::running());
        all.iter_mut().for_each(as_of_v0_6);
        play(&scene, &all).await;
        let (before, had) = (pods(&scene).await, objects(&scene).await);
        scene.start(&[]).await;
        settled(&scene, "running", 3).await;
        tokio::time::sleep(QUIET).await;
        let changed = changes(&scene, &had).await;
        assert!(changed.is_subset(&promised()), "{changed:?}");

        for wanted in [Some("PreferSameZone"), None] {
            scene
                .edit("running", json!({"metadata": {"annotations": {labels::TRAFFIC_DISTRIBUTION: wanted}}}))
                .await;
            let follows =
                |service: &Service| service.spec.as_ref().unwrap().traffic_distribution.as_deref() == wanted;
            scene.wait_within("running-client", "it follows the annotation", LIMIT, follows).await;
        }
        assert_eq!(pods(&scene).await, before, "a Pod was restarted, ended or made");
        scene.finish().await;
    }

    #[tokio::test]
    async fn clusters_of_the_go_operator_are_not_restarted_in_five_minutes() {
        Box::pin(taken_over(Duration::from_secs(300))).await;
    }
}
