//! Admission webhooks that hang and fail open.

use std::net::TcpListener;

use etcd_operator_api::{EtcdCluster, EtcdSnapshot, conditions::PROGRESSING};
use etcd_operator_testbed::{eventually, object};
use k8s_openapi::api::core::v1::Pod;
use kube::{ResourceExt as _, api::DeleteParams};
use serde_json::json;

use crate::{
    recovery::{lose, members, recover, recovered},
    support::{
        LIMIT, Scene,
        converged::{converged, message, wait_condition},
        data_dir, etcd,
        shell::sh,
        snapshots,
    },
};

/// Webhooks for new Pods and evictions in one namespace. The API server waits for each for its default timeout of 10 s.
struct Hanging {
    /// It accepts no connection, so the TLS handshake hangs.
    _listener: TcpListener,
}

impl Hanging {
    async fn start(scene: &Scene, count: usize) -> Self {
        let (listener, namespace) = (TcpListener::bind("127.0.0.1:0").unwrap(), scene.namespace.name());
        let webhook = |n| {
            json!({"name": format!("hangs-{n}.example.com"), "admissionReviewVersions": ["v1"], "sideEffects": "None",
                "failurePolicy": "Ignore", "clientConfig": {"url": format!("https://{}", listener.local_addr().unwrap())},
                "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}},
                "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"],
                    "resources": ["pods", "pods/eviction"]}]})
        };
        // Mutating webhooks are called one after the other.
        let all = json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration",
            "metadata": {"name": namespace}, "webhooks": Vec::from_iter((0..count).map(webhook))});
        scene.testbed.apply(&all.to_string()).await.unwrap();
        let probe = format!(
            "kubectl -n {namespace} run probe --image=none --dry-run=server --request-timeout=3s >/dev/null 2>&1 || echo hangs"
        );
        let hangs = async || {
            let said = sh(scene, &probe).await;
            if said.contains("hangs") { Ok(()) } else { Err(said) }
        };
        eventually("the webhook is in force", LIMIT, hangs).await.unwrap();
        Self { _listener: listener }
    }

    async fn remove(self, scene: &Scene) {
        sh(scene, &format!("kubectl delete mutatingwebhookconfiguration {}", scene.namespace.name())).await;
    }
}

#[tokio::test]
async fn a_deleted_pod_comes_back_and_a_snapshot_is_taken_behind_a_webhook_that_hangs() {
    let mut scene = Scene::without_operator("webhook").await;
    let store = snapshots::prepare(&scene).await;
    scene.start(&[snapshots::IMAGE]).await;
    scene.cluster("db", 3).await;
    converged(&scene, "db", 3, LIMIT).await;
    let webhook = Hanging::start(&scene, 1).await;

    let follower = members(&scene, "db").await.remove(0);
    scene.api::<Pod>().delete(&follower, &DeleteParams::default()).await.unwrap();
    wait_condition(&scene, "db", [PROGRESSING, "False", "Reconciled", "has no Pod"]).await;
    converged(&scene, "db", 3, LIMIT).await;

    snapshots::snapshot(&scene, &store, "db", "now").await;
    let is_stored = |it: Option<&EtcdSnapshot>| {
        let status = it.and_then(|it| it.status.as_ref());
        status.and_then(|status| status.artifact.as_ref()).map(drop).ok_or(format!("{status:?}"))
    };
    object(scene.api::<EtcdSnapshot>(), "now", "stored", LIMIT, is_stored).await.unwrap();
    webhook.remove(&scene).await;
    scene.finish().await;
}

#[tokio::test]
async fn the_last_copy_is_recovered_without_its_wal_behind_a_webhook_that_hangs() {
    let mut scene = Scene::without_operator("webhook-recovery").await;
    scene.load_operator_image().await;
    scene.start(&[snapshots::IMAGE]).await;
    scene.cluster("db", 3).await;
    let id = converged(&scene, "db", 3, LIMIT).await.status_or_default().cluster_id;
    etcd::ask(&scene, "db", &["put", "kept", "1"]).await.unwrap();
    let all = members(&scene, "db").await;
    lose(&scene, "db", &all[..2]).await;
    data_dir::remove_wal(&all[2]);
    let advice = format!("--from {} --force", all[2]);
    let advises = |cluster: &EtcdCluster| message(cluster).contains(&advice);
    scene.wait_within("db", "the advice", LIMIT, advises).await;

    let webhook = Hanging::start(&scene, 1).await;
    recover(&scene, "db", &format!("{} force", all[2])).await;
    assert_eq!(recovered(&scene, "db").await.revision_not_raised, None);
    assert_eq!(converged(&scene, "db", 3, LIMIT).await.status_or_default().cluster_id, id);
    assert_eq!(etcd::ask(&scene, "db", &["get", "kept"]).await.unwrap()["count"], 1);
    webhook.remove(&scene).await;
    scene.finish().await;
}

#[tokio::test]
async fn the_only_member_gets_an_edit_although_its_dry_run_its_eviction_and_its_pod_each_take_30_seconds() {
    let scene = Scene::new("webhook-edit").await;
    scene.cluster("db", 1).await;
    converged(&scene, "db", 1, LIMIT).await;
    let before = scene.pods().await[0].uid();
    let webhook = Hanging::start(&scene, 3).await;
    scene.edit("db", json!({"spec": {"resources": {"requests": {"cpu": "70m"}}}})).await;
    converged(&scene, "db", 1, LIMIT).await;
    let pod = scene.pods().await.remove(0);
    assert!(pod.uid() != before && json!(pod.spec).to_string().contains("70m"));
    webhook.remove(&scene).await;
    scene.finish().await;
}
