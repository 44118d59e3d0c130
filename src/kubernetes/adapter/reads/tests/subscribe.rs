//! Only `subscribe` starts requests. Reading from the cache starts none.

use std::time::Duration;

use etcd_operator_core::certificates::Source;
use serde_json::json;

use super::{
    uncached::{object, over},
    *,
};
use crate::{convert::tls::tests::secret, fake_api::FakeApi};

const GROUP: &str = "/apis/etcd-operator.cozystack.io/v1alpha2/namespaces/ns";
const SECRET: &str = "/api/v1/namespaces/ns/secrets/s";

/// The paths that are requested from the last call until one second from now.
async fn requests(api: &FakeApi) -> Vec<String> {
    tokio::time::sleep(Duration::from_secs(1)).await;
    api.take_log().into_iter().map(|request| request.path).collect()
}

#[tokio::test(start_paused = true)]
async fn a_read_alone_makes_no_request_and_a_subscription_fetches_what_the_cache_lacks() {
    let api = FakeApi::default();
    let spec = json!({"version": "3.6.16", "deletionProtection": true, "tls": {"peer": {"secretRef": {"name": "s"}}}});
    api.put(&format!("{GROUP}/etcdclusters/c"), object("EtcdCluster", "c", ["", ""], &spec));
    let spec = json!({"clusterName": "c", "version": "3.6.16", "storage": {"medium": "Memory"},
        "initialCluster": "m=x", "clusterToken": "t"});
    let mut member = object("EtcdMember", "m", ["EtcdCluster", "c"], &spec);
    member["status"] = json!({"memberID": "1", "podUID": "m-uid"});
    api.put(&format!("{GROUP}/etcdmembers/m"), member);
    api.put(SECRET, secret("c", "ns"));
    let (kubernetes, key) = over(&api).await;
    let read = || {
        let observed = kubernetes.cluster(&key);
        (
            observed.cluster.present().unwrap().tls.peer.clone().unwrap().source,
            observed.members[0].pod.clone(),
        )
    };
    requests(&api).await;

    read();
    assert_eq!(requests(&api).await, [""; 0]);
    assert!(matches!(read(), (Source::Unknown, Presence::Unknown)));

    kubernetes.subscribe(&key);
    assert!(matches!(kubernetes.cluster(&key).cluster, Presence::Unknown), "its Secrets are being read");
    let made = requests(&api).await;
    for path in [SECRET, "/api/v1/secrets", "/pods/m", "/validatingadmissionpolicies"] {
        assert!(made.iter().any(|made| made.ends_with(path)), "{path} is not in {made:?}");
    }
    assert!(matches!(read(), (Source::Usable(_), Presence::Absent)));
}

#[tokio::test(start_paused = true)]
async fn one_endpoint_takes_two_secrets_and_the_first_reconcile_waits_for_the_others() {
    let api = FakeApi::default();
    let client = json!({"serverSecretRef": {"name": "server"}, "operatorClientSecretRef": {"name": "own"}});
    let spec = json!({"version": "3.6.16", "tls": {"client": client, "peer": {"secretRef": {"name": "s"}}}});
    api.put(&format!("{GROUP}/etcdclusters/c"), object("EtcdCluster", "c", ["", ""], &spec));
    let spec = json!({"clusterName": "c", "version": "3.6.16", "storage": {}, "initialCluster": "m=x", "clusterToken": "t",
        "tls": {"clientServerSecretRef": {"name": "copy"}, "peerSecretRef": {"name": "s"}}});
    api.put(&format!("{GROUP}/etcdmembers/m"), object("EtcdMember", "m", ["EtcdCluster", "c"], &spec));
    api.put(SECRET, secret("c", "ns"));
    let (kubernetes, key) = over(&api).await;
    let secrets = async || -> std::collections::BTreeSet<String> {
        requests(&api)
            .await
            .iter()
            .filter_map(|path| Some(path.split_once("/secrets/")?.1.to_owned()))
            .collect()
    };

    assert_eq!(kubernetes.one_endpoint(&key), Presence::Unknown);
    assert_eq!(Vec::from_iter(secrets().await), ["copy", "own"]);
    assert_eq!(kubernetes.one_endpoint(&key), Presence::Absent, "the member has no Pod");

    kubernetes.subscribe(&key);
    assert!(matches!(kubernetes.cluster(&key).cluster, Presence::Unknown));
    let rest = secrets().await;
    assert!(rest.contains("s") && !rest.contains("own"), "{rest:?}");

    // As after a crash of the supervisor.
    kubernetes.one_endpoint(&key);
    assert!(kubernetes.0.secrets.get("ns", "s").present().is_some());
}
