//! The dashboards, on a real Prometheus that scrapes the operator and real members.

use std::fs;

use etcd_operator_test_support::program;
use etcd_operator_testbed::{OperatorProcess, eventually};
use kube::ResourceExt as _;
use serde_json::{Value, json};
use tokio::process::{Child, Command};

use crate::support::{LIMIT, SETTLE, Scene, converged::settled, data_dir, identity::gone, spec, tools::tool};

use etcd_operator_test_support::queries;

/// Starts a Prometheus that finds and labels its targets as the monitors of the chart ask for.
fn prometheus(scene: &Scene, address: &str, operator: &str) -> Child {
    let meta = |what: &str| [format!("__meta_kubernetes_{what}")];
    let keep =
        |what: &str, value: &str| json!({"source_labels": meta(what), "regex": value, "action": "keep"});
    let label = |what: &str, name: &str| json!({"source_labels": meta(what), "target_label": name});
    // A scrape may not take longer than its interval. Members have many series, and the operator's states are short.
    let config = json!({"global": {"scrape_interval": "1s"}, "scrape_configs": [
        {"job_name": "operator", "honor_labels": true, "static_configs": [{"targets": [operator]}]},
        {"job_name": "members", "scrape_interval": "5s",
            "kubernetes_sd_configs": [{"role": "pod", "kubeconfig_file": scene.testbed.kubeconfig(),
                "namespaces": {"names": [scene.namespace.name()]}}],
            "relabel_configs": [
                keep("pod_label_app_kubernetes_io_managed_by", "etcd-operator"),
                keep("pod_container_port_name", "metrics"),
                label("namespace", "namespace"),
                label("pod_name", "pod"),
                label("pod_label_etcd_operator_cozystack_io_cluster", "etcd_cluster"),
            ]},
    ]});
    let folder = scene.testbed.logs().join(format!("prometheus-{}", scene.namespace.name()));
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("prometheus.yml"), config.to_string()).unwrap();
    Command::new(tool("prometheus"))
        .args(["--web.listen-address", address, "--log.level=warn"])
        .current_dir(folder)
        .kill_on_drop(true)
        .spawn()
        .unwrap()
}

/// Fails unless the query had a result at some moment of the test.
async fn has_data(scene: &Scene, address: &str, query: &str) -> Result<(), String> {
    let query = query.replace("$namespace", scene.namespace.name()).replace("$etcd_cluster", "db");
    let query = format!("last_over_time(({})[20m:1s])", query.replace("$__rate_interval", "1m"));
    let output = Command::new(tool("promtool"))
        .args(["query", "instant", "--format=json", &format!("http://{address}"), &query])
        .output()
        .await
        .unwrap();
    if !output.status.success() {
        return Err(format!("{query}: {}", String::from_utf8_lossy(&output.stderr)));
    }
    serde_json::from_slice::<Value>(&output.stdout).unwrap().get(0).map(|_| ()).ok_or(query)
}

#[tokio::test]
async fn every_panel_has_data_after_a_cluster_has_grown_healed_and_rolled() {
    let mut scene = Scene::without_operator("panels").await;
    let [server, metrics] =
        [(); 2].map(|()| etcd_operator_testbed::reserve_port([127, 0, 0, 1]).unwrap().to_string());
    let namespace = scene.namespace.name();
    let args = ["--health-probe-bind-address=0", "--metrics-bind-address", &metrics];
    let env = [("WATCH_NAMESPACE", namespace), ("POD_NAMESPACE", namespace)];
    let operator = OperatorProcess::start(&scene.testbed, program("etcd-operator"), &args, &env);
    scene.operator = Some(operator.unwrap());
    let _prometheus = prometheus(&scene, &server, &metrics);
    // Some series exist only while the cluster changes.
    let scraped = async || has_data(&scene, &server, "etcd_operator_build_info").await;
    eventually("Prometheus scrapes the operator", LIMIT, scraped).await.unwrap();

    let signed = serde_json::from_value(json!({"peer": {"selfSigned": {}}})).unwrap();
    scene.create(&spec::cluster_with("db", 3, |spec| spec.tls = Some(signed))).await;
    reconciled(&scene).await;
    let lost = scene.members().await[2].name_any();
    data_dir::wipe(&lost);
    gone(&scene, &lost).await;
    scene.edit("db", json!({"spec": {"options": {"maxTxnOps": 200}}})).await;
    reconciled(&scene).await;

    let mut panels = queries::shipped();
    // Grafana itself answers label_values.
    panels.retain(|(place, query)| place.contains(".json") && !query.starts_with("label_values"));
    // This cluster has no backups. The tests of `actors/metrics/schedules.rs` show that these series are exported.
    panels.retain(|(_, query)| !query.contains("etcd_operator_schedule"));
    assert!(panels.len() > 40, "{panels:?}");
    for (place, query) in panels {
        let shows = async || has_data(&scene, &server, &query).await;
        eventually(&format!("{place} has data"), SETTLE, shows).await.unwrap();
    }
    scene.finish().await;
}

async fn reconciled(scene: &Scene) {
    scene.wait_within("db", "three members match the spec", LIMIT, |db| settled(db, 3).is_ok()).await;
}
