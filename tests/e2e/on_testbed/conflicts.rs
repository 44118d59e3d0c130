//! Conflicts with a second operator, and with a tool that rewrites metadata.

use etcd_operator_api::GROUP;
use etcd_operator_testbed::{Namespace, eventually, object};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use crate::support::converged::converged;
use crate::support::{LIMIT, Scene};

#[tokio::test]
async fn an_operator_from_another_namespace_waits_until_the_first_has_stopped() {
    let mut scene = Scene::new("rival").await;
    scene.cluster("db", 1).await;
    converged(&scene, "db", 1, LIMIT).await;
    // An operator is recognised by the rights of a Pod beside its Lease. The member's Pod plays that part.
    let (namespace, rbac) = (scene.namespace.name(), "rbac.authorization.k8s.io");
    let metadata = json!({"name": "operator", "namespace": namespace});
    let role = json!({"apiVersion": format!("{rbac}/v1"), "kind": "Role", "metadata": metadata,
        "rules": [{"apiGroups": [GROUP], "resources": ["etcdmembers/status"], "verbs": ["patch"]}]});
    let binding = json!({"apiVersion": format!("{rbac}/v1"), "kind": "RoleBinding", "metadata": metadata,
        "roleRef": {"apiGroup": rbac, "kind": "Role", "name": "operator"},
        "subjects": [{"kind": "ServiceAccount", "name": "default", "namespace": namespace}]});
    for right in [role, binding] {
        scene.testbed.apply(&right.to_string()).await.unwrap();
    }

    let elsewhere = Namespace::fresh(&scene.testbed, "lease").await.unwrap();
    scene.lease_in(&elsewhere);
    let second = scene.another(&[]);
    eventually("the second operator finds the first", LIMIT, async || {
        let log = second.log().unwrap();
        if log.contains("AnotherOperatorRunning") { Ok(()) } else { Err(log) }
    })
    .await
    .unwrap();
    scene.scale("db", 2).await;
    converged(&scene, "db", 2, LIMIT).await;
    let works = || second.log().unwrap().contains("The operator starts its work");
    assert!(!works(), "two operators worked on one cluster");

    scene.stop().await;
    scene.scale("db", 1).await;
    converged(&scene, "db", 1, LIMIT).await;
    assert!(works());
    scene.operator = Some(second);
    scene.finish().await;
    elsewhere.finish().await.unwrap();
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn a_cluster_grows_while_another_tool_undoes_each_repair_of_a_label() {
        let scene = Scene::new("contested").await;
        scene.cluster("db", 1).await;
        converged(&scene, "db", 1, LIMIT).await;
        let name = scene.members().await.remove(0).name_any();
        let undo = async || {
            let repaired = |pod: Option<&Pod>| match pod.and_then(|pod| pod.labels().get("team")) {
                Some(team) if team == "blue" => Ok(()),
                other => Err(format!("{other:?}")),
            };
            object(scene.api(), &name, "the label is repaired", LIMIT, repaired).await.unwrap();
            let red = Patch::Merge(json!({"metadata": {"labels": {"team": "red"}}}));
            scene.api::<Pod>().patch(&name, &PatchParams::default(), &red).await.unwrap();
        };
        scene.edit("db", json!({"spec": {"additionalMetadata": {"labels": {"team": "blue"}}}})).await;
        undo().await;
        scene.scale("db", 2).await;
        // The pause between repairs doubles from ten seconds, so this many take longer than any limit here.
        let fight = async {
            for _ in 0..8 {
                undo().await;
            }
        };
        tokio::select! {
            () = fight => panic!("the operator repairs the label without a pause"),
            _ = converged(&scene, "db", 2, LIMIT) => {}
        }
        scene.finish().await;
    }
}
