//! What delivery tools see: the real helm waits for a cluster, and kstatus and Argo CD judge what the operator has written.

use std::fs;

use etcd_operator_api::{API_VERSION, EtcdCluster, EtcdMember, conditions};
use serde_json::{Value, json};

use crate::support::{
    LIMIT, Scene, VERSION,
    converged::{current_status, has, settled, wait_condition_within},
    health::health,
    shell::sh,
};

/// Installs or upgrades a release of the cluster `db`, and waits for it. Returns what helm printed.
async fn release(scene: &Scene, spec: Value, with_schedule: bool) -> String {
    let namespace = scene.namespace.name();
    let chart = format!("{}/{namespace}", env!("CARGO_TARGET_TMPDIR"));
    fs::create_dir_all(format!("{chart}/templates")).unwrap();
    fs::write(format!("{chart}/Chart.yaml"), "{apiVersion: v2, name: db, version: 0.0.1}").unwrap();
    let schedule = json!({"clusterRef": {"name": "db"}, "schedule": "@yearly", "destination": {"pvc": {"claimName": "c"}}});
    let schedule = with_schedule.then_some(("EtcdSnapshotSchedule", schedule));
    for (kind, spec) in [("EtcdCluster", spec)].into_iter().chain(schedule) {
        let object =
            json!({"apiVersion": API_VERSION, "kind": kind, "metadata": {"name": "db"}, "spec": spec});
        fs::write(format!("{chart}/templates/{kind}.yaml"), object.to_string()).unwrap();
    }
    let wait = format!("--wait --timeout={}s", LIMIT.as_secs());
    sh(scene, &format!("helm upgrade --install db {chart} -n {namespace} {wait} 2>&1 || true")).await
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn helm_waits_for_a_cluster_and_fails_on_one_that_is_stuck() {
        let mut scene = Scene::without_operator("gitops").await;
        // 64Mi take etcd's first log file and nothing else.
        let small = json!({"metadata": {"name": "small"},
        "spec": {"version": VERSION, "replicas": 1, "storage": {"medium": "Memory", "size": "64Mi"}}});
        let unseen = scene.create(&serde_json::from_value(small).unwrap()).await;
        assert_eq!(health(&json!(unseen)), "InProgress Progressing");
        scene.start(&[]).await;

        let mut spec = json!({"version": VERSION, "replicas": 1, "progressDeadlineSeconds": 10, "nodeSelector": {"no": "such"}});
        // A schedule would wait for its cluster to form, and helm for the schedule.
        let said = release(&scene, spec.clone(), false).await;
        assert!(said.contains("status: Failed"), "{said}");
        let failed = [conditions::STALLED, "True", "BootstrapFailed", "didn't match"];
        let has_failed =
            |cluster: &EtcdCluster| current_status(cluster).is_some_and(|status| has(&status, failed));
        let cluster = scene.wait_within("db", "the bootstrap has failed", LIMIT, has_failed).await;
        assert_eq!(health(&json!(cluster)), "Failed Degraded");

        // The failure of the former spec must not fail its correction.
        spec = json!({"version": VERSION, "replicas": 1});
        let said = release(&scene, spec.clone(), true).await;
        assert!(said.contains("STATUS: deployed"), "{said}");
        let cluster = scene.already("db", "helm has waited", |cluster| settled(cluster, 1).is_ok()).await;
        assert_eq!(health(&json!(cluster)), "Current Healthy");
        scene
            .wait_all::<EtcdMember>("the member is healthy", |all| {
                let members = all.iter().filter(|member| member.spec.cluster_name == "db");
                members.map(|member| health(&json!(member))).eq(["Current Healthy"])
            })
            .await;

        spec["progressDeadlineSeconds"] = json!(10);
        spec["nodeSelector"] = json!({"no": "such"});
        let said = release(&scene, spec, true).await;
        assert!(said.contains("status: Failed"), "{said}");
        wait_condition_within(&scene, "db", [conditions::STALLED, "True", "DeadlineExceeded", ""], LIMIT)
            .await;

        // The reason depends on whether etcd crashes again or runs without a leader.
        let cause = etcd_operator_testbed::object(scene.api(), "small", "the full volume", LIMIT, |small| {
            let small: &EtcdCluster = small.ok_or("it is gone")?;
            let all = small.status_or_default().conditions;
            let degraded = conditions::find(&all, conditions::DEGRADED).ok_or("no conditions")?;
            let named = degraded.status == "True" && degraded.message.contains("no space left on device");
            named.then(|| degraded.clone()).ok_or_else(|| format!("{degraded:?}"))
        });
        println!("{:?}", cause.await.unwrap());
        scene.finish().await;
    }
}
