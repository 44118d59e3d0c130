//! What a cluster that is created again sees of its former volumes and members.

use std::time::Duration;

use etcd_operator_api::labels;
use etcd_operator_core::{former::AdoptionBlocker, stage::Stage};
use serde_json::{Value, json};

use super::{
    uncached::{object, over},
    *,
};
use crate::fake_api::FakeApi;

const GROUP: &str = "/apis/etcd-operator.cozystack.io/v1alpha2/namespaces/ns";

fn put_cluster(api: &FakeApi, change: &Value) {
    let mut cluster = object("EtcdCluster", "c", ["", ""], &json!({"version": "3.6.16"}));
    json_patch::merge(&mut cluster, change);
    api.put(&format!("{GROUP}/etcdclusters/c"), cluster);
}

fn put_claim(api: &FakeApi, name: &str, mut metadata: Value) {
    json_patch::merge(&mut metadata, &json!({"namespace": "ns", "name": name, "uid": name}));
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata});
    api.put(&format!("/api/v1/namespaces/ns/persistentvolumeclaims/{name}"), claim);
}

fn unlabelled(observed: &ObservedCluster) -> Vec<&str> {
    assert!(observed.former.iter().all(|f| f.obstacle == Some(AdoptionBlocker::NoLabels)));
    observed.former.iter().map(|f| f.name.as_str()).collect()
}

#[tokio::test(start_paused = true)]
async fn the_read_before_the_first_member_finds_claims_by_their_names_whichever_labels_they_lack() {
    let api = FakeApi::default();
    put_cluster(&api, &json!({}));
    put_claim(&api, "data-c-bbbbb", json!({}));
    put_claim(&api, "data-c-ccccc", json!({"labels": {labels::CLUSTER: "c"}}));
    put_claim(&api, "data-c-ddddd", json!({"labels": {labels::MANAGED_BY: labels::MANAGED_BY_VALUE}}));
    put_claim(&api, "data-c-fffff", json!({"labels": labels::for_cluster("c")}));
    put_claim(&api, "data-c-0", json!({}));
    for unrelated in ["data-c-2-bbbbb", "data-cc-bbbbb", "data-c-cache", "c-bbbbb"] {
        put_claim(&api, unrelated, json!({}));
    }
    put_claim(&api, "data-c-1", json!({"labels": {"app": "postgres"}}));
    put_claim(&api, "data-c-ggggg", json!({"annotations": {labels::LEFT_BEHIND: "true"}}));
    for n in 0..100 {
        put_claim(
            &api,
            &format!("data-c-{n}-bbbbb"),
            json!({"labels": labels::for_cluster(&format!("c-{n}"))}),
        );
    }
    let (kubernetes, key) = over(&api).await;
    api.take_read();
    let mut found = vec!["c-0", "c-bbbbb", "c-ccccc", "c-ddddd", "c-fffff"];
    assert_eq!(unlabelled(&kubernetes.live(&key, Basis::Former).await.unwrap()), found);
    assert!(api.take_read() < 20, "the claims of other clusters were read");

    put_claim(&api, "data-c-bbbbb", json!({"annotations": {labels::LEFT_BEHIND: "true"}}));
    assert_eq!(unlabelled(&observe(&kubernetes, &key)), found);
    tokio::time::sleep(Duration::from_secs(11)).await;
    found.retain(|name| *name != "c-bbbbb");
    assert_eq!(unlabelled(&observe(&kubernetes, &key)), found);

    put_cluster(&api, &json!({"status": {"clusterID": "00000000000000c1"}}));
    api.take_log();
    kubernetes.live(&key, Basis::Former).await.unwrap();
    assert!(api.take_log().iter().all(|call| !call.query.contains("%21")), "a formed cluster looks for none");
}

/// What the clients of a cluster with client TLS in its spec are taken to use, and whether its peers get the default.
async fn seen(cluster: Value, member: Value) -> (Option<Stage>, bool) {
    let api = FakeApi::default();
    let mut whole = json!({"metadata": {"generation": 1, "creationTimestamp": "2026-01-02T00:00:00Z"},
        "spec": {"tls": {"client": {"selfSigned": {}}}}, "status": {"clusterID": "00000000000000c1"}});
    json_patch::merge(&mut whole, &cluster);
    put_cluster(&api, &whole);
    let spec = json!({"clusterName": "c", "version": "3.6.16", "storage": {}, "initialCluster": "", "clusterToken": "t"});
    let mut whole = object("EtcdMember", "m", ["EtcdCluster", "c"], &spec);
    whole["metadata"]["creationTimestamp"] = json!("2026-01-02T00:00:00Z");
    whole["metadata"]["annotations"] = json!({labels::ADOPTED: ""});
    json_patch::merge(&mut whole, &member);
    api.put(&format!("{GROUP}/etcdmembers/m"), whole);
    let (kubernetes, key) = over(&api).await;
    observe(&kubernetes, &key);
    tokio::time::sleep(Duration::from_secs(1)).await;
    let tls = observe(&kubernetes, &key).cluster.present().unwrap().tls.clone();
    assert_eq!(tls.peer.is_some(), tls.peer_is_default);
    (tls.clients_use, tls.peer_is_default)
}

/// A cluster and its member that have these TLS settings.
fn running(tls: &Value, generation: u64) -> (Value, Value) {
    let observed = json!({"replicas": 1, "version": "3.6.16", "storage": {}, "tls": tls});
    (
        json!({"metadata": {"generation": generation}, "status": {"observed": observed}}),
        json!({"spec": {"tls": tls}}),
    )
}

#[tokio::test(start_paused = true)]
async fn an_open_port_is_closed_unasked_only_if_the_cluster_was_created_with_tls_over_stopped_members() {
    let both = json!({"clientServerSecretRef": {"name": "a"}, "clientAlsoPlain": true});
    let (created, mut member) = running(&both, 1);
    assert_eq!(seen(created.clone(), member.clone()).await, (Some(Stage::Tls), true));
    assert_eq!(
        seen(running(&both, 2).0, member.clone()).await,
        (None, false),
        "TLS may have been added later"
    );
    let mut confirmed = created.clone();
    confirmed["metadata"]["annotations"] = json!({labels::CLIENTS_USE: "plain"});
    assert_eq!(seen(confirmed, member.clone()).await, (Some(Stage::Plain), false));
    member["metadata"] = json!({"creationTimestamp": "2026-01-01T00:00:00Z"});
    assert_eq!(seen(created, member).await, (None, false), "an orphaned member has kept its clients");
}

#[tokio::test(start_paused = true)]
async fn peers_get_the_default_together_with_client_tls_and_never_by_an_upgrade_or_a_takeover() {
    let (added, plain) = running(&Value::Null, 2);
    assert!(seen(added.clone(), plain.clone()).await.1);
    let mut opted_out = added.clone();
    opted_out["spec"] = json!({"tls": {"peer": {"plaintext": {}}}});
    assert!(!seen(opted_out, plain).await.1);

    let (upgraded, mut member) = running(&json!({"clientServerSecretRef": {"name": "a"}}), 1);
    for cluster in [upgraded.clone(), added, json!({})] {
        assert!(!seen(cluster, member.clone()).await.1);
    }
    member["spec"]["dormant"] = json!(true);
    assert!(!seen(upgraded, member.clone()).await.1, "it is only scaled to zero");
    assert!(seen(json!({}), member.clone()).await.1, "it is created again");
    member["spec"]["tls"]["peerSecretRef"] = json!({"name": "own"});
    assert!(!seen(json!({}), member).await.1, "its peers have other certificates");
}
