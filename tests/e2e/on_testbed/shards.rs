//! Sharding: several active replicas, each with its own clusters.

use std::{collections::BTreeSet, num::NonZeroU32};

use etcd_operator_api::{EtcdCluster, EtcdMember, labels};
use etcd_operator_kubernetes::leader::shards::Shards;
use etcd_operator_testbed::{OperatorProcess, eventually};
use k8s_openapi::api::{
    core::v1::{PersistentVolumeClaim, Pod, Service},
    policy::v1::PodDisruptionBudget,
};
use kube::{
    ResourceExt as _,
    api::{ListParams, Patch, PatchParams},
};
use serde_json::{Value, json};

use crate::support::{LIMIT, Scene, converged::converged, membership_log, wait::Kind, writer::Writer};

const SHARDS: (&str, &str) = ("ETCD_OPERATOR_SHARDS", "3");
const SELECTOR: (&str, &str) = ("ETCD_OPERATOR_WATCH_SELECTOR", "team=a");

/// The clusters whose membership this replica has changed or tried to.
fn changed_by(replica: &OperatorProcess) -> BTreeSet<String> {
    let log = replica.log().unwrap();
    let changes = log.lines().filter(|line| line.contains("\"etcd_operator::membership\""));
    let cluster = |line: Value| line["member"].as_str().unwrap().split('-').next().unwrap().to_owned();
    changes.map(|line| cluster(serde_json::from_str(line).unwrap())).collect()
}

/// Sets the shard label of a cluster's objects of one kind, and waits until the same objects have the right one again.
async fn label_is_corrected<K: Kind>(scene: &Scene, cluster: &str, wrong: Option<&str>, right: &str) {
    let labelled = |all: &[K]| {
        let own =
            all.iter().filter(|found| found.labels().get(labels::CLUSTER).is_some_and(|of| of == cluster));
        Vec::from_iter(
            own.map(|found| (found.name_any(), found.uid(), found.labels().get(labels::SHARD).cloned())),
        )
    };
    let are_right = |all: &[K]| {
        let own = labelled(all);
        !own.is_empty() && own.iter().all(|found| found.2.as_deref() == Some(right))
    };
    let before = labelled(&scene.already_all("objects are created with the shard label", are_right).await);
    let api = scene.api::<K>();
    let patch = Patch::Merge(json!({"metadata": {"labels": {labels::SHARD: wrong}}}));
    for (name, ..) in &before {
        api.patch(name, &PatchParams::default(), &patch).await.unwrap();
    }
    let is_back = async || {
        let now = labelled(&api.list(&ListParams::default()).await.unwrap().items);
        if now == before { Ok(()) } else { Err(format!("{now:?}")) }
    };
    eventually("the shard label is corrected", LIMIT, is_back).await.unwrap();
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn two_of_three_replicas_die_in_the_middle_of_changes_and_the_third_finishes_each_once() {
        let mut scene = Scene::without_operator("shards").await;
        scene.start(&[SHARDS, SELECTOR]).await;
        // The first replica keeps shard 0.
        let shards = Shards::new(NonZeroU32::new(3).unwrap());
        let names = [1, 2].map(|shard| {
            (0..1_000)
                .map(|n| format!("db{n}"))
                .find(|name| shards.of(scene.namespace.name(), name) == shard)
                .unwrap()
        });
        scene.cluster("unlabelled", 1).await;
        for name in &names {
            scene.cluster(name, 1).await;
            scene.edit(name, json!({"metadata": {"labels": {"team": "a"}}})).await;
        }
        for name in &names {
            converged(&scene, name, 1, LIMIT).await;
        }
        let writer = Writer::start(&scene, &names[0]).await;

        let mut doomed = ["member-add:after", "member-promote:after"]
            .map(|point| scene.another(&[SHARDS, SELECTOR, ("ETCD_OPERATOR_FAILPOINTS", point)]));
        for replica in &doomed {
            let works = async || {
                let log = replica.log().unwrap();
                if log.contains("The operator starts its work") { Ok(()) } else { Err(log) }
            };
            eventually("a new replica gets a shard", LIMIT, works).await.unwrap();
        }
        for (name, wrong, right) in [(&names[0], None, "1-of-3"), (&names[1], Some("0-of-3"), "2-of-3")] {
            label_is_corrected::<EtcdMember>(&scene, name, wrong, right).await;
            label_is_corrected::<Pod>(&scene, name, wrong, right).await;
            label_is_corrected::<PersistentVolumeClaim>(&scene, name, wrong, right).await;
            label_is_corrected::<Service>(&scene, name, wrong, right).await;
            label_is_corrected::<PodDisruptionBudget>(&scene, name, wrong, right).await;
        }
        for name in &names {
            scene.scale(name, 2).await;
        }
        for replica in &mut doomed {
            assert!(!replica.wait(LIMIT).await.unwrap().success());
        }
        let changed: BTreeSet<String> = doomed.iter().flat_map(changed_by).collect();
        assert_eq!(changed, names.iter().cloned().collect());

        for name in &names {
            converged(&scene, name, 2, LIMIT).await;
            let counts = membership_log::check_cluster(&scene, name, &[]).unwrap();
            assert_eq!((counts["member-add"], counts["member-promote"]), (1, 1), "{name}");
        }
        writer.finish(&scene).await;
        scene.already_count([4; 4]).await;
        let is_ignored = |cluster: &EtcdCluster| cluster.status_or_default().conditions.is_empty();
        scene.already("unlabelled", "a cluster outside the selector has no status", is_ignored).await;
        scene.stop().await;
        scene.finish().await;
    }
}
