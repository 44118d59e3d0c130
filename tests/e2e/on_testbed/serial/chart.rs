//! The chart, installed, upgraded and removed with the real helm.

use std::{collections::BTreeSet, fs, path::Path};

use etcd_operator_api::EtcdCluster;
use etcd_operator_test_support::ROOT;
use etcd_operator_testbed::object;
use k8s_openapi::{
    api::{apps::v1::Deployment, core::v1::Pod},
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
};
use kube::{Api, ResourceExt as _};
use serde_json::json;
use tokio::process::Command;

use super::manifests::{HOME, SLOW_WRITES, gone, remove_home, scene_with_image};
use crate::support::{
    LIMIT, SETTLE, Scene,
    converged::converged,
    shell::{commands, sh},
    tools::tool,
};

/// Runs helm against the testbed, in the operator's namespace.
async fn helm(scene: &Scene, args: &[&str]) {
    let output = Command::new(tool("helm"))
        .args(args)
        .args(["--namespace", HOME, "--wait", "--timeout=5m"])
        .current_dir(ROOT)
        .env("HOME", env!("CARGO_TARGET_TMPDIR"))
        .env("KUBECONFIG", scene.testbed.kubeconfig())
        .output()
        .await
        .unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(output.status.success(), "helm {args:?}: {}{}", text(&output.stdout), text(&output.stderr));
}

/// A chart with the Go operator's Deployment, in which only the image is this operator's.
fn former_chart() -> String {
    let chart = Path::new(env!("CARGO_TARGET_TMPDIR")).join("former-chart");
    fs::create_dir_all(chart.join("templates")).unwrap();
    fs::write(chart.join("Chart.yaml"), "{apiVersion: v2, name: etcd-operator, version: 0.0.1}").unwrap();
    let labels =
        json!({"app.kubernetes.io/name": "etcd-operator", "app.kubernetes.io/instance": "etcd-operator"});
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "etcd-operator"},
        "spec": {"replicas": 1, "selector": {"matchLabels": labels}, "template": {
            "metadata": {"labels": labels}, "spec": {"serviceAccountName": "etcd-operator", "containers": [{
                "name": "manager", "image": "etcd-operator:dev", "command": ["/manager"],
                "args": ["--health-probe-bind-address=:8081", "--metrics-bind-address=:8080", "--leader-elect"],
                "env": Vec::from_iter(std::env::var(SLOW_WRITES).map(|seed| json!({"name": SLOW_WRITES, "value": seed}))),
            }]},
        }},
    });
    fs::write(chart.join("templates/deployment.yaml"), deployment.to_string()).unwrap();
    let account = "apiVersion: v1\nkind: ServiceAccount\nmetadata: {name: etcd-operator}";
    fs::write(chart.join("templates/account.yaml"), account).unwrap();
    chart.display().to_string()
}

/// A copy of this chart in which EtcdDefragPolicy lacks the column Schedule. No test needs that column if this one fails.
async fn earlier_chart(scene: &Scene) -> &'static str {
    let chart = concat!(env!("CARGO_TARGET_TMPDIR"), "/earlier-chart");
    sh(scene, &format!("rm -rf {chart}; cp -r deploy/helm/etcd-operator {chart}")).await;
    let file = format!("{chart}/files/crds/etcd-operator.cozystack.io_etcddefragpolicies.yaml");
    let column = "    - jsonPath: .spec.schedule\n      name: Schedule\n      type: string\n";
    let without = fs::read_to_string(&file).unwrap().replace(column, "");
    fs::write(file, without).unwrap();
    chart
}

/// Whether the API server has the column that [`earlier_chart`] lacks.
async fn has_column(scene: &Scene) -> bool {
    let crds: Api<CustomResourceDefinition> = Api::all(scene.testbed.client());
    let crd = crds.get("etcddefragpolicies.etcd-operator.cozystack.io").await.unwrap();
    crd.spec.versions[0].additional_printer_columns.iter().flatten().any(|column| column.name == "Schedule")
}

#[tokio::test]
async fn the_chart_takes_over_upgrades_and_goes_and_the_clusters_stay() {
    let scene = scene_with_image("chart").await;
    let image = ["--set=image.repository=etcd-operator", "--set=image.tag=dev"];
    let chart = ["etcd-operator", "deploy/helm/etcd-operator"];
    helm(&scene, &["install", chart[0], &former_chart(), "--create-namespace"]).await;
    let page =
        commands(include_str!("../../../../docs/go-operator.md").split_once("## On Cozystack").unwrap().0);
    let (to_this_chart, for_the_image_alone) = page.split_first().unwrap();
    sh(&scene, &for_the_image_alone.join("\n")).await;
    scene.cluster("db", 1).await;
    converged(&scene, "db", 1, LIMIT).await;
    let uids = |pods: &[Pod]| BTreeSet::from_iter(pods.iter().map(Pod::uid));
    let before = uids(&scene.pods().await);
    let to_earlier_chart = to_this_chart.replace(chart[1], earlier_chart(&scene).await);
    // The former chart here has neither the CustomResourceDefinitions nor the roles.
    sh(&scene, &format!("{to_earlier_chart} --take-ownership --force-conflicts --wait")).await;
    assert!(!has_column(&scene).await, "the earlier revision has the column already");

    let more = ["--set=replicaCount=2", "--set=manager.extraArgs={--metrics-per-cluster=false}"];
    helm(&scene, &["upgrade", chart[0], chart[1], image[0], image[1], more[0], more[1]]).await;
    assert!(has_column(&scene).await, "the upgrade did not change the CRD");
    let deployments: Api<Deployment> = Api::namespaced(scene.testbed.client(), HOME);
    let has_two = |deployment: Option<&Deployment>| {
        let status = deployment.and_then(|d| d.status.clone()).unwrap_or_default();
        if status.available_replicas == Some(2) { Ok(()) } else { Err(format!("{status:?}")) }
    };
    object(deployments.clone(), chart[0], "one works, the other stands by", SETTLE, has_two).await.unwrap();
    // The chart has no value for variables.
    if let Ok(seed) = std::env::var(SLOW_WRITES) {
        let (kubectl, it) = (format!("kubectl -n {HOME}"), "deployment/etcd-operator");
        sh(
            &scene,
            &format!(
                "{kubectl} set env {it} {SLOW_WRITES}={seed}; {kubectl} rollout status {it} --timeout=5m"
            ),
        )
        .await;
    }
    scene.scale("db", 3).await;
    converged(&scene, "db", 3, LIMIT).await;
    let grown =
        uids(&scene.already_all("no upgrade restarts a Pod", |all| before.is_subset(&uids(all))).await);

    helm(&scene, &["uninstall", chart[0]]).await;
    object(deployments, chart[0], "the operator gone", SETTLE, gone).await.unwrap();
    scene
        .already("db", "the CRDs are kept", |db: &EtcdCluster| db.metadata.deletion_timestamp.is_none())
        .await;
    scene.already_all("the Pods outlive the chart", |all| uids(all) == grown).await;
    remove_home(scene.testbed.client()).await;
    scene.finish().await;
}
