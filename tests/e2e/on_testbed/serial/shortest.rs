//! The shortest manifest, with every default of the operator and no help from a person.

use std::collections::BTreeSet;
use std::time::Instant;

use etcd_client::{Client, WatchOptions};
use etcd_operator_api::conditions;
use etcd_operator_testbed::{ObjectStore, eventually};
use k8s_openapi::api::core::v1::{Node as KubeNode, Pod, Service};
use kube::api::DeleteParams;
use kube::{Api, ResourceExt as _};
use rand::{RngCore as _, SeedableRng as _, rngs::StdRng};
use serde_json::json;

use super::drain::drain;
use super::node_failure::{Down, all_ready};
use crate::continuous::{run, status, windows};
use crate::support::converged::converged;
use crate::support::identity::{Identity, gone_within, identities};
use crate::support::shell::sh;
use crate::support::writer::Writer;
use crate::support::{LIMIT, Scene, VERSION, etcd, snapshots};

/// The quota that the operator derives from the default volume of 1Gi, rounded up.
const QUOTA: usize = 205 << 20;
const VALUE: usize = 250_000;
const WRITES: usize = 10 * QUOTA / VALUE + 1;

/// Runs kubectl on the manifest, which has these further fields in its spec.
async fn kubectl(scene: &Scene, verb: &str, more: &str) {
    let manifest = format!(
        "{{apiVersion: etcd-operator.cozystack.io/v1alpha2, kind: EtcdCluster, metadata: {{name: db}},
          spec: {{version: {VERSION}, replicas: 3, {more}}}}}"
    );
    sh(scene, &format!("kubectl -n {} {verb} -f - <<'END'\n---\n{manifest}\nEND", scene.namespace.name()))
        .await;
}

async fn client(scene: &Scene) -> Client {
    let service = scene.wait::<Service>("db-client", "the Service exists", |_| true).await;
    etcd::client(&etcd::url(&service.spec.unwrap().cluster_ip.unwrap())).await.unwrap()
}

/// Rewrites four keys as fast as one client can, with no retry. A watcher must see every write. Returns the last revision.
async fn rewrite_under_a_watcher(scene: &Scene) -> i64 {
    let (mut writer, watcher) = (client(scene).await, client(scene).await);
    let first = writer.get("hot/", None).await.unwrap().header().unwrap().revision() + 1;
    let last = first + i64::try_from(WRITES).unwrap() - 1;
    let options = WatchOptions::new().with_prefix().with_start_revision(first).with_fragment();
    let mut watches = watcher.watch_client().max_decoding_message_size(usize::MAX);
    let mut stream = watches.watch("hot/", Some(options)).await.unwrap();
    let watched = tokio::spawn(async move {
        let mut next = first;
        while next <= last {
            let response = stream.message().await.unwrap().unwrap();
            assert!(!response.canceled(), "the watch was cancelled at {next}: {response:?}");
            for event in response.events() {
                assert_eq!(event.kv().unwrap().mod_revision(), next);
                next += 1;
            }
        }
    });
    let (mut value, began) = (vec![0; VALUE], Instant::now());
    StdRng::seed_from_u64(0).fill_bytes(&mut value);
    for number in 0..WRITES {
        let put = writer.put(format!("hot/{}", number % 4), value.clone(), None).await;
        put.unwrap_or_else(|error| panic!("write {number} of {WRITES}: {error}"));
    }
    println!("{WRITES} writes of {VALUE} bytes took {:.0?}", began.elapsed());
    tokio::time::timeout(LIMIT, watched).await.unwrap().unwrap();
    last
}

/// Each member's ID in etcd and its volume, which outlive its EtcdMember.
async fn ids_and_volumes(scene: &Scene) -> BTreeSet<[Option<String>; 2]> {
    identities(scene).await.into_values().map(|[_, id, volume]: Identity| [id, volume]).collect()
}

/// Waits for three voters, and checks that the last large write is there.
async fn serves(scene: &Scene, revision: i64) {
    converged(scene, "db", 3, LIMIT).await;
    let key = format!("hot/{}", (WRITES - 1) % 4);
    let found = etcd::ask(scene, "db", &["get", &key, "--keys-only"]).await.unwrap();
    assert_eq!(found["kvs"][0]["mod_revision"], revision);
}

/// The nodes on which members run.
async fn nodes(scene: &Scene) -> BTreeSet<String> {
    let is_member = |pod: &Pod| pod.owner_references().iter().any(|owner| owner.kind == "EtcdMember");
    scene.pods().await.into_iter().filter(is_member).filter_map(|pod| pod.spec?.node_name).collect()
}

#[tokio::test]
async fn it_survives_ten_quotas_of_writes_a_reboot_a_pause_its_deletion_and_a_deleted_node() {
    let mut scene = Scene::without_operator("shortest").await;
    let store = snapshots::prepare(&scene).await;
    scene.start(&[snapshots::IMAGE]).await;
    kubectl(&scene, "apply", "").await;
    let cluster_id = converged(&scene, "db", 3, LIMIT).await.status_or_default().cluster_id.clone();
    let members = ids_and_volumes(&scene).await;

    let to = format!("--to s3://{}/prod --endpoint {} --secret s3", ObjectStore::BUCKET, store.endpoint());
    run(&scene, &format!("backup schedule db {to} --keep-days 1 --continuous")).await;
    status(&scene, "the recorder runs", |it| conditions::is_true(&it.conditions, conditions::READY)).await;
    windows(&scene, &store, &crate::continuous::put(&scene, "first").await).await;
    let revision = rewrite_under_a_watcher(&scene).await;
    assert_eq!(windows(&scene, &store, &json!(revision)).await.len(), 1, "the recorder has left a gap");
    sh(&scene, &format!("kubectl -n {} delete etcdsnapshotschedule db", scene.namespace.name())).await;

    // The default StorageClass ties a member to its node. On network volumes, a drain puts two voters on one node.
    let network = Scene::new("shortest-network").await;
    kubectl(&network, "apply", "storage: {storageClassName: testbed-net}").await;
    converged(&network, "db", 3, LIMIT).await;
    let writers = (Writer::start(&scene, "db").await, Writer::start(&network, "db").await);
    let node = scene.testbed.nodes().remove(0);
    let drained = drain(&node).await;
    let down = Down::all(vec![node.clone()]).await;
    let is_moved =
        |pods: &[Pod]| pods.iter().filter_map(|pod| pod.spec.as_ref()?.node_name.as_ref()).count() == 3;
    network.wait_all("the evicted member has another node", is_moved).await;
    down.start().await;
    drop(drained);
    all_ready(&scene.testbed).await;
    serves(&scene, revision).await;
    writers.0.finish(&scene).await;
    assert_eq!(nodes(&network).await.len(), 2);

    scene.scale("db", 0).await;
    scene.wait_count([3, 0, 3, 2]).await;
    scene.scale("db", 3).await;
    serves(&scene, revision).await;
    assert_eq!(ids_and_volumes(&scene).await, members, "after the pause");

    kubectl(&scene, "delete", "").await;
    scene.wait_count([0, 0, 3, 0]).await;
    kubectl(&scene, "apply", "").await;
    serves(&scene, revision).await;
    assert_eq!(ids_and_volumes(&scene).await, members, "after the deletion");

    eventually("each voter has its own node again", LIMIT, async || {
        let nodes = nodes(&network).await;
        if nodes.len() == 3 { Ok(()) } else { Err(format!("{nodes:?}")) }
    })
    .await
    .unwrap();
    converged(&network, "db", 3, LIMIT).await;
    writers.1.finish(&network).await;
    network.finish().await;

    let is_on_node = |pod: &&Pod| scene.testbed.node_of(pod).is_ok_and(|of| of == node);
    let lost = scene.pods().await.iter().find(is_on_node).unwrap().name_any();
    let writer = Writer::start(&scene, "db").await;
    let down = Down::all(vec![node.clone()]).await;
    Api::<KubeNode>::all(scene.testbed.client())
        .delete(&node.name(), &DeleteParams::default())
        .await
        .unwrap();
    let deleted = Instant::now();
    gone_within(&scene, &lost, 2 * LIMIT).await;
    serves(&scene, revision).await;
    println!("three voters served {:.0?} after the Node was deleted", deleted.elapsed());
    writer.finish(&scene).await;
    assert_eq!(converged(&scene, "db", 3, LIMIT).await.status_or_default().cluster_id, cluster_id);
    down.start().await;
    all_ready(&scene.testbed).await;
    scene.finish().await;
}
