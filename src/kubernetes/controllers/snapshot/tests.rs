use etcd_operator_task::Cause;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::*;
use crate::{
    access::{reader::Reader, writer::Writer},
    client::{events::Events, limit::CallLimiter},
    controllers::runtime::tests::system_clock,
    fake_api::FakeApi,
    leader::ownership::Ownership,
};

const SNAPSHOT: &str = "/apis/etcd-operator.cozystack.io/v1alpha2/namespaces/ns/etcdsnapshots/s";

async fn context(api: &FakeApi) -> ControllerContext {
    let (stores, calls) = (crate::cache::Stores::start(api.client(), &[]), CallLimiter::new(1, || {}));
    stores.ready().await;
    ControllerContext {
        stores,
        reader: Reader::new(api.client(), calls.clone()),
        writer: Writer::new(api.client(), Ownership::without_lease(), calls),
        events: Events::start(api.client(), "test".into()),
        image: Some("operator:1".into()),
        clock: system_clock(),
    }
}

/// What is left to do for an EtcdSnapshot and what its status says, if its Pod runs and was to be gone so many seconds ago.
async fn settled(overdue: i64) -> (Requeue, Value) {
    let api = FakeApi::default();
    let version = "etcd-operator.cozystack.io/v1alpha2";
    api.put(
        SNAPSHOT,
        json!({"apiVersion": version, "kind": "EtcdSnapshot",
            "metadata": {"namespace": "ns", "name": "s", "uid": "u"},
            "spec": {"clusterRef": {"name": "db"}, "destination": {"pvc": {"claimName": "backup"}}}}),
    );
    let due = Timestamp::now() - SignedDuration::from_secs(overdue);
    api.put(
        "/api/v1/namespaces/ns/pods/s-u",
        json!({"apiVersion": "v1", "kind": "Pod", "spec": {"containers": []},
            "metadata": {"namespace": "ns", "name": "s-u", "uid": "p", "deletionTimestamp": due.to_string(),
                "labels": {"app.kubernetes.io/managed-by": "etcd-operator"},
                "ownerReferences": [{"apiVersion": version, "kind": "EtcdSnapshot", "name": "s", "uid": "u",
                    "controller": true}]},
            "status": {"phase": "Running", "containerStatuses": [{"name": "snapshot-agent", "image": "",
                "imageID": "", "ready": true, "restartCount": 0, "state": {"running": {}}}]}}),
    );
    let reconciler = SnapshotReconciler(context(&api).await);
    loop {
        let now = api.get(SNAPSHOT).unwrap();
        let after = reconciler.reconcile(&serde_json::from_value(now.clone()).unwrap()).await.unwrap();
        if after != Requeue::Now {
            return (after, now["status"].clone());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_on_a_node_that_is_gone_fails_although_no_event_comes() {
    let (after, status) = settled(60).await;
    assert_eq!(status["phase"], "Started", "the node may be back soon");
    let Requeue::After(rest) = after else { panic!("{after:?}: nothing would ever wake it") };
    assert!((200..=240).contains(&rest.as_secs()), "{rest:?}");
    let (after, status) = settled(301).await;
    assert_eq!(
        (after, &status["phase"]),
        (Requeue::Backoff, &json!("Failed")),
        "its Pod is deleted by force"
    );
    assert_eq!(status["conditions"][0]["reason"], "SnapshotFailed");
}

#[tokio::test]
async fn velero_s_label_marks_a_prefix_restore_as_coming_from_a_backup() {
    let context = context(&FakeApi::default()).await;
    for (labels, from_backup) in [(json!({}), false), (json!({"velero.io/restore-name": "r"}), true)] {
        let spec =
            json!({"clusterRef": {"name": "db"}, "source": {"pvc": {"claimName": "c"}}, "prefix": "/a/"});
        let restore: etcd_operator_api::EtcdPrefixRestore =
            serde_json::from_value(json!({"metadata": {"labels": labels}, "spec": spec})).unwrap();
        let view = context.view(&restore, None);
        assert_eq!((view.writes_keys, view.from_backup), (true, from_backup));
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_cannot_reach_etcd_tries_the_label_of_the_go_operators_pod() {
    const POD: &str = "/api/v1/namespaces/ns/pods/s-u";
    let label = async |restarts: u32, cause: Cause, affinity: Value| {
        let (api, version) = (FakeApi::default(), etcd_operator_api::API_VERSION);
        api.put(
            &format!("/apis/{version}/namespaces/ns/etcdclusters/db"),
            json!({"apiVersion": version, "kind": "EtcdCluster", "metadata": {"namespace": "ns", "name": "db", "uid": "c"},
                "spec": {"version": "3.6.16", "affinity": affinity}, "status": {"clusterID": "1", "readyMembers": 3}}),
        );
        let snapshot = json!({"apiVersion": version, "kind": "EtcdSnapshot", "metadata": {"namespace": "ns", "name": "s", "uid": "u"},
            "spec": {"clusterRef": {"name": "db"}, "destination": {"pvc": {"claimName": "backup"}}}});
        api.put(SNAPSHOT, snapshot);
        let last = json!({"terminated": {"exitCode": 1, "message": json!({"failed": {"cause": cause, "message": "why"}}).to_string()}});
        let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "spec": {"containers": []},
            "metadata": {"namespace": "ns", "name": "s-u", "uid": "p", "labels": {labels::MANAGED_BY: "etcd-operator"},
                "ownerReferences": [{"apiVersion": version, "kind": "EtcdSnapshot", "name": "s", "uid": "u", "controller": true}]},
            "status": {"phase": "Running", "containerStatuses": [{"name": "snapshot-agent", "image": "", "imageID": "",
                "ready": true, "restartCount": restarts, "state": {"running": {}}, "lastState": last}]}});
        if restarts == 2 {
            pod["metadata"]["labels"][labels::CLUSTER] = json!("db");
        }
        api.put(POD, pod);
        let snapshot = serde_json::from_value(api.get(SNAPSHOT).unwrap()).unwrap();
        SnapshotReconciler(context(&api).await).reconcile(&snapshot).await.unwrap();
        api.get(POD).unwrap()["metadata"]["labels"][labels::CLUSTER] == "db"
    };
    let cut_off = Cause::EtcdUnreadable;
    assert!(label(1, cut_off, Value::Null).await && !label(2, cut_off, Value::Null).await);
    assert!(!label(1, Cause::Transient, Value::Null).await);
    let term = json!({"topologyKey": "a", "labelSelector": {"matchLabels": {labels::CLUSTER: "db"}}});
    assert!(
        !label(
            1,
            cut_off,
            json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}})
        )
        .await
    );
}
