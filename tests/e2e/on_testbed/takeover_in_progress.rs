//! Takeover of work that the Go operator left unfinished: a learner, members without an owner, a snapshot Job, a restored
//! seed. Its Job and init containers run this operator's image with the Go operator's paths.

use std::collections::{BTreeMap, BTreeSet};

use etcd_operator_api::{API_VERSION, DriftMode, EtcdCluster, labels};
use etcd_operator_testbed::eventually;
use serde_json::{Value, json};

use crate::backup::complete;
use crate::support::shell::sh;
use crate::support::{SETTLE, Scene, etcd};
use crate::takeover::{go_operator, play, pods, ready, settled};

const IMAGE: &str = "etcd-operator:dev";

/// The objects of the namespace by kind and name, without their status.
pub(crate) async fn objects(scene: &Scene) -> BTreeMap<(String, String), Value> {
    let kinds =
        "etcdclusters.etcd-operator.cozystack.io,etcdmembers,etcdsnapshots,pods,pvc,services,pdb,jobs";
    let list = sh(scene, &format!("kubectl -n {} get {kinds} -o json", scene.namespace.name())).await;
    let list: Value = serde_json::from_str(&list).unwrap();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let entry = |object: &Value| {
        let mut kept = json!({"metadata": object["metadata"], "spec": object["spec"]});
        kept["metadata"]["resourceVersion"].take();
        ((text(&object["kind"]), text(&object["metadata"]["name"])), kept)
    };
    list["items"].as_array().unwrap().iter().map(entry).collect()
}

/// Kind and path of each field that differs now.
pub(crate) async fn changes(scene: &Scene, before: &BTreeMap<(String, String), Value>) -> BTreeSet<String> {
    fn compare(path: &str, old: &Value, new: &Value, all: &mut BTreeSet<String>) {
        for key in [old, new].into_iter().filter_map(Value::as_object).flat_map(|fields| fields.keys()) {
            if old[key].is_object() || new[key].is_object() {
                compare(&format!("{path}{key}."), &old[key], &new[key], all);
            } else if old[key] != new[key] {
                all.insert(format!("{path}{key}"));
            }
        }
    }
    let (now, mut all) = (objects(scene).await, BTreeSet::new());
    for (key, old) in before {
        compare(&format!("{} ", key.0), old, &now[key], &mut all);
    }
    all
}

/// The same from the page's table.
pub(crate) fn promised() -> BTreeSet<String> {
    let rows = include_str!("../../../docs/go-operator.md").lines();
    let cells = rows.filter_map(|row| row.strip_prefix("| ")?.split_once("` |")?.0.split_once(" | `"));
    cells.map(|(kind, field)| format!("{kind} {field}")).collect()
}

fn env(all: &[(&str, &str)]) -> Value {
    let place = [("SNAPSHOT_DEST_KIND", "pvc"), ("PVC_MOUNT_PATH", "/snapshot/data")];
    all.iter().chain(&place).map(|(name, value)| json!({"name": name, "value": value})).collect()
}

fn backups() -> (Value, Value) {
    let volume = json!({"name": "backups", "persistentVolumeClaim": {"claimName": "backups"}});
    (volume, json!({"name": "backups", "mountPath": "/snapshot/data"}))
}

/// Two voters and a learner, and a client Service with a traffic distribution.
fn growing() -> Vec<Value> {
    let mut all = go_operator::running();
    all[0]["metadata"]["annotations"][labels::TRAFFIC_DISTRIBUTION] = json!("PreferClose");
    let service = all.iter_mut().find(|o| o["metadata"]["name"] == "running-client").unwrap();
    service["spec"]["trafficDistribution"] = json!("PreferClose");
    let pod = all.iter_mut().rfind(|o| o["kind"] == "Pod").unwrap();
    pod["metadata"]["labels"].as_object_mut().unwrap().remove(labels::ROLE);
    all.iter_mut().rfind(|o| o["kind"] == "EtcdMember").unwrap()["status"] = json!({"isVoter": false});
    all
}

/// A member as the Go operator's migration tool makes them, which also differs from its cluster's spec.
fn without_owner() -> Vec<Value> {
    let mut all = go_operator::edited();
    let member = all.iter_mut().find(|o| o["kind"] == "EtcdMember").unwrap();
    member["metadata"]
        .as_object_mut()
        .unwrap()
        .retain(|key, _| key != "ownerReferences" && key != "finalizers");
    member["spec"]["bootstrap"] = json!(false);
    all
}

/// A Job that has stored its file and has not ended.
async fn job(scene: &Scene) {
    let (namespace, (volume, mount)) = (scene.namespace.name(), backups());
    let apply = async |version: &str, kind: &str, mut metadata: Value, spec: Value| {
        metadata["namespace"] = json!(namespace);
        let object = json!({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec});
        scene.testbed.apply(&object.to_string()).await.unwrap();
    };
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    apply("v1", "PersistentVolumeClaim", json!({"name": "backups"}), claim).await;
    let spec = json!({"clusterRef": {"name": "edited"}, "destination": {"pvc": {"claimName": "backups"}}});
    apply(API_VERSION, "EtcdSnapshot", json!({"name": "s"}), spec).await;
    let started = r#"--subresource=status --type=merge -p '{"status":{"phase":"Started"}}' -o 'jsonpath={.metadata.uid}'"#;
    let uid = sh(scene, &format!("kubectl -n {namespace} patch etcdsnapshot s {started}")).await;
    let endpoint = format!("http://edited-client.{namespace}.svc:2379");
    let owner = json!({"apiVersion": API_VERSION, "kind": "EtcdSnapshot", "name": "s", "uid": uid, "controller": true});
    let spec = json!({"template": {"metadata": {"labels": {labels::CLUSTER: "edited"}}, "spec": {
        "restartPolicy": "OnFailure", "terminationGracePeriodSeconds": 0, "securityContext": {"fsGroup": 65532}, "volumes": [volume],
        "initContainers": [{"name": "snapshot-agent", "image": IMAGE, "command": ["/manager", "snapshot-agent"], "volumeMounts": [mount],
            "env": env(&[("ETCD_ENDPOINTS", &endpoint), ("SNAPSHOT_NAME", "s"), ("SNAPSHOT_UID", &uid)])}],
        "containers": [{"name": "lingers", "image": "busybox:1", "command": ["sleep", "3600"]}]}}});
    apply("batch/v1", "Job", json!({"name": "s-snapshot", "ownerReferences": [owner]}), spec).await;
    let runs = "job/s-snapshot '--for=jsonpath={.status.ready}=1' --timeout=5m";
    sh(scene, &format!("kubectl -n {namespace} wait {runs}")).await;
}

/// A seed that restores that file. The Go operator has not seen it answer.
fn restored() -> Vec<Value> {
    let text = json!(go_operator::running()).to_string().replace("running", "restored");
    let mut all: Vec<Value> = serde_json::from_str(&text).unwrap();
    all.retain(|o| o["kind"] != "PodDisruptionBudget");
    all.truncate(all.iter().position(|o| o["kind"] == "Pod").unwrap() + 1);
    let [cluster, .., member, _, pod] = &mut all[..] else { panic!("the fixture has another order") };
    let restore = json!({"source": {"pvc": {"claimName": "backups", "subPath": "s.db"}}});
    cluster["spec"]["bootstrap"] = json!({"restore": restore});
    cluster["status"] =
        json!({"clusterToken": cluster["status"]["clusterToken"], "observed": cluster["status"]["observed"]});
    (member["spec"]["restore"], member["status"]) = (restore, json!({}));
    let [initial, token] =
        ["initialCluster", "clusterToken"].map(|field| member["spec"][field].as_str().unwrap());
    let (name, url) = initial.split_once('=').unwrap();
    let variables = [
        ("ETCD_DATA_DIR", "/var/lib/etcd"),
        ("ETCD_MEMBER_NAME", name),
        ("ETCD_INITIAL_CLUSTER", initial),
        ("ETCD_INITIAL_CLUSTER_TOKEN", token),
        ("ETCD_PEER_URLS", url),
        ("PVC_SUBPATH", "s.db"),
    ];
    let ((volume, mount), tools) = (backups(), json!({"name": "restore-tools", "mountPath": "/tools"}));
    let etcd = pod["spec"]["containers"][0].clone();
    pod["spec"]["volumes"]
        .as_array_mut()
        .unwrap()
        .extend([volume, json!({"name": "restore-tools", "emptyDir": {}})]);
    pod["spec"]["initContainers"] = json!([
        {"name": "install-tools", "image": IMAGE, "command": ["/manager", "install-tools"], "volumeMounts": [tools]},
        {"name": "restore", "image": etcd["image"], "command": ["/tools/manager", "restore-agent"], "env": env(&variables),
            "volumeMounts": [tools, mount, etcd["volumeMounts"][0]]}]);
    all
}

pub(crate) async fn is_finished() {
    let mut scene = Scene::without_operator("half").await;
    scene.load_operator_image().await;
    let others = async {
        play(&scene, &without_owner()).await;
        etcd::ask(&scene, "edited", &["put", "saved", "1"]).await.unwrap();
        job(&scene).await;
        play(&scene, &restored()).await;
    };
    let growing = growing();
    tokio::join!(play(&scene, &growing), others);
    assert_eq!(etcd::list(&scene, "running").await.unwrap().counts(), (2, 1));
    let (before, had) = (pods(&scene).await, objects(&scene).await);

    scene.start(&[("OPERATOR_IMAGE", IMAGE)]).await;
    for (cluster, members) in [("running", 3), ("edited", 1), ("restored", 3)] {
        settled(&scene, cluster, members).await;
    }
    assert_eq!(complete(&scene, "s").await.artifact.unwrap().uri, "file:///snapshot/data/s.db");
    assert_eq!(etcd::list(&scene, "running").await.unwrap().counts(), (3, 0));
    let is_accepted = |cluster: &EtcdCluster| cluster.status_or_default().drift == Some(DriftMode::Accepted);
    scene.already("edited", "the drift is accepted", is_accepted).await;
    // The status does not wait for owners and annotations.
    let as_promised = async || {
        let changed = changes(&scene, &had).await;
        if changed == promised() { Ok(()) } else { Err(format!("{changed:?}")) }
    };
    eventually(&format!("exactly these changes: {:?}", promised()), SETTLE, as_promised).await.unwrap();
    let now = pods(&scene).await;
    assert!(before.iter().all(|(name, pod)| now.get(name) == Some(pod)), "{before:?}, then {now:?}");

    let seed = "restored-7xk2p";
    sh(&scene, &format!("kubectl -n {} delete pod {seed}", scene.namespace.name())).await;
    ready(&scene, seed).await;
    assert!(objects(&scene).await[&("Pod".to_owned(), seed.to_owned())]["spec"]["initContainers"].is_null());
    assert!(etcd::ask(&scene, "restored", &["get", "saved"]).await.unwrap()["kvs"].is_array());
    scene.finish().await;
}
