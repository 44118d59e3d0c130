//! The copies of certificates that members read, against an API server in memory.

use std::time::Duration;

use etcd_operator_core::{action::MemberAction, view::JoinInstruction};
use serde_json::json;

use super::{
    unseen_tests::{object, over},
    *,
};
use crate::{
    certificates::tests::secret,
    fake_api::FakeApi,
    ports::{KubeWrites as _, MemberKey, Outcome},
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
    kubernetes.cluster(&key);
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
    let due = || kubernetes.cluster(&key).members[0].untidy.len();
    let instruction = JoinInstruction::Existing { initial_cluster: "m=x".into() };
    kubernetes.act_member(&member, MemberAction::CreatePod { instruction, pvc_uid: None }).await.unwrap();
    assert_eq!(due(), 0);

    put_copy(&api, "c");
    let renewed = api.get(&format!("{SECRETS}/{COPY}")).unwrap();
    kubernetes.0.secrets.answered(serde_json::from_value(renewed).unwrap());
    assert_eq!(due(), 1);
    assert_eq!(kubernetes.act_member(&member, MemberAction::Tidy(Owned::Pod)).await, Ok(Outcome::Done));
    assert_eq!(due(), 0);
}
