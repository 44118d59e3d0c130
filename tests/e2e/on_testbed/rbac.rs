//! The operator with the Go operator's RBAC role, and with an admission webhook that is down.

use std::fs;

use etcd_operator_api::{GROUP, conditions::DEGRADED};
use serde_json::{Value, json};

use crate::support::{
    LIMIT, Scene,
    converged::{converged, wait_condition_within},
    shell::sh,
};

/// A kubeconfig for a user that has what Cozystack grants the Go operator, in this namespace.
async fn go_role(scene: &Scene) -> String {
    let namespace = scene.namespace.name();
    let role = format!(
        "
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{name: go, namespace: {namespace}}}
rules:
  - {{apiGroups: [''], resources: [secrets], verbs: [get, list, watch]}}
  - apiGroups: ['', policy, coordination.k8s.io, cert-manager.io, {GROUP}]
    resources: [pods, services, persistentvolumeclaims, poddisruptionbudgets, leases, certificates, etcdmembers, etcdsnapshots]
    verbs: [get, list, watch, create, update, patch, delete]
  - {{apiGroups: [{GROUP}], resources: [etcdclusters], verbs: [get, list, watch]}}
  - {{apiGroups: [{GROUP}], resources: [etcdclusters/finalizers, etcdmembers/finalizers], verbs: [update]}}
  - {{apiGroups: [{GROUP}], resources: [etcdclusters/status, etcdmembers/status, etcdsnapshots/status], verbs: [patch]}}
"
    );
    scene.testbed.apply(&role).await.unwrap();
    sh(scene, &format!("kubectl -n {namespace} create rolebinding go --role=go --user=go")).await;
    let mut config: Value =
        serde_json::from_str(&sh(scene, "kubectl config view --raw --minify -o json").await).unwrap();
    config["users"][0]["user"]["as"] = json!("go");
    let path = format!("{}/{namespace}.kubeconfig", env!("CARGO_TARGET_TMPDIR"));
    fs::write(&path, config.to_string()).unwrap();
    path
}

#[tokio::test]
async fn a_missing_right_and_a_webhook_that_is_down_are_named_and_all_else_works() {
    let mut scene = Scene::without_operator("rights").await;
    scene.expect_refusals();
    let kubeconfig = go_role(&scene).await;
    scene.start(&[("KUBECONFIG", &kubeconfig)]).await;
    let namespace = scene.namespace.name().to_owned();
    scene.cluster("db", 3).await;
    converged(&scene, "db", 3, LIMIT).await;

    let log = scene.operator_log();
    let messages: Vec<&str> =
        log.lines().filter(|line| line.contains("lacks these RBAC permissions")).collect();
    let [message] = messages[..] else { panic!("{messages:?}") };
    println!("{message}");
    for right in ["create secrets", "patch secrets", "create pods/eviction", "create events.events.k8s.io"] {
        assert!(message.contains(&format!("{right} in {namespace}")), "{right}: {message}");
    }
    assert!(!message.contains("get secrets") && !message.contains("create pods in"), "{message}");

    scene.edit("db", json!({"spec": {"resources": {"requests": {"cpu": "70m"}}}})).await;
    wait_condition_within(
        &scene,
        "db",
        [DEGRADED, "True", "ObjectRefused", "cannot create resource \"pods/eviction\""],
        LIMIT,
    )
    .await;

    let webhook = format!(
        "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {{name: {namespace}}}
webhooks:
  - name: down.example.com
    admissionReviewVersions: [v1]
    sideEffects: None
    clientConfig: {{service: {{namespace: {namespace}, name: down}}}}
    namespaceSelector: {{matchLabels: {{kubernetes.io/metadata.name: {namespace}}}}}
    rules: [{{apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [pods/eviction]}}]
"
    );
    scene.testbed.apply(&webhook).await.unwrap();
    sh(&scene, &format!("kubectl -n {namespace} create role evict --verb=create --resource=pods/eviction"))
        .await;
    sh(&scene, &format!("kubectl -n {namespace} create rolebinding evict --role=evict --user=go")).await;
    wait_condition_within(
        &scene,
        "db",
        [DEGRADED, "True", "ObjectRefused", "failed calling webhook \"down.example.com\""],
        LIMIT,
    )
    .await;
    sh(&scene, &format!("kubectl delete validatingwebhookconfiguration {namespace}")).await;
    scene.finish().await;
}
