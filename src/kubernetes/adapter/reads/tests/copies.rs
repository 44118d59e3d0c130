//! The copies of certificates that members read, against an API server in memory.

use std::time::Duration;

use etcd_operator_core::{
    action::{ClusterAction, MemberAction},
    api::Outcome,
    certificates::{Copy, Source},
    view::JoinInstruction,
};
use serde_json::json;

use super::{
    uncached::{object, over},
    *,
};
use crate::{
    convert::tls::tests::secret,
    fake_api::FakeApi,
    ports::{KubeWrites as _, MemberKey},
};

const GROUP: &str = "/apis/etcd-operator.cozystack.io/v1alpha2/namespaces/ns";
const SECRETS: &str = "/api/v1/namespaces/ns/secrets";
const COPY: &str = "c-peer-copy-a";

/// Adds the cluster `c` with its Secret `s`. Returns when the operator has read the Secrets.
async fn started(api: &FakeApi) -> (Kubernetes, ClusterKey) {
    let spec = json!({"version": "3.6.16", "tls": {"peer": {"secretRef": {"name": "s"}}}});
    api.put(&format!("{GROUP}/etcdclusters/c"), object("EtcdCluster", "c", ["", ""], &spec));
    api.put(&format!("{SECRETS}/s"), secret("c", "ns"));
    let (kubernetes, key) = over(api).await;
    observe(&kubernetes, &key);
    tokio::time::sleep(Duration::from_secs(1)).await;
    (kubernetes, key)
}

fn put_copy(api: &FakeApi, owner: &str) {
    let mut copy = secret("c", "ns");
    copy["metadata"] = object("Secret", COPY, ["EtcdCluster", owner], &json!({}))["metadata"].take();
    api.put(&format!("{SECRETS}/{COPY}"), copy);
}

#[tokio::test(start_paused = true)]
async fn a_pod_is_annotated_once_when_its_copy_changes_and_not_after_its_creation() {
    let api = FakeApi::default();
    let spec = json!({"clusterName": "c", "version": "3.6.16", "storage": {"medium": "Memory"},
        "initialCluster": "m=x", "clusterToken": "t", "tls": {"peerSecretRef": {"name": COPY}}});
    api.put(&format!("{GROUP}/etcdmembers/m"), object("EtcdMember", "m", ["EtcdCluster", "c"], &spec));
    put_copy(&api, "c");
    let (kubernetes, key) = started(&api).await;
    let member = MemberKey { cluster: key.clone(), name: "m".into(), uid: "m-uid".into() };
    let due = || observe(&kubernetes, &key).members[0].metadata_drift.len();
    let instruction = JoinInstruction::Existing { initial_cluster: "m=x".into() };
    kubernetes
        .act_member(
            &member,
            MemberAction::CreatePod {
                instruction,
                pvc_uid: None,
                successor: None,
                voter_label: false,
                budget: Default::default(),
            },
        )
        .await
        .unwrap();
    assert_eq!(due(), 0);

    put_copy(&api, "c");
    let renewed = api.get(&format!("{SECRETS}/{COPY}")).unwrap();
    kubernetes.0.secrets.record_write(serde_json::from_value(renewed).unwrap());
    assert_eq!(due(), 1);
    assert_eq!(
        kubernetes.act_member(&member, MemberAction::RepairMetadata(Owned::Pod)).await,
        Ok(Outcome::Done)
    );
    assert_eq!(due(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_reads_no_copy_until_a_create_is_refused_and_overwrites_none() {
    let api = FakeApi::default();
    let (kubernetes, key) = started(&api).await;
    assert!(api.take_log().iter().all(|request| !request.path.contains("-copy-")));

    // The watch of this API server shows nothing.
    put_copy(&api, "another");
    let foreign = api.get(&format!("{SECRETS}/{COPY}"));
    let peer = observe(&kubernetes, &key).cluster.present().unwrap().tls.peer.clone().unwrap();
    let Source::Usable(source) = peer.source else { panic!("Secret s is not usable") };
    let (id, trusts) = (source.id, source.trusts);
    let copy = Copy { port: Port::Peer, secret: COPY.into(), certificate_of: "s".into(), id, trusts };
    let write = || kubernetes.act(&key, ClusterAction::PutCertificates(copy.clone()), "m".into(), None);
    assert_eq!(write().await, Ok(Outcome::Outdated));
    tokio::time::sleep(Duration::from_secs(1)).await;
    let refused = write().await.unwrap_err().to_string();
    assert!(refused.contains("does not belong to this cluster"), "{refused}");
    assert_eq!(api.get(&format!("{SECRETS}/{COPY}")), foreign);
}
