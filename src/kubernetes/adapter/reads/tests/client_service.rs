//! The client Service that waits for authentication, against an API server in memory.

use etcd_operator_api::labels;
use etcd_operator_core::{
    action::ClusterAction,
    api::Outcome,
    view::{ObjectState, ServiceKind},
};
use serde_json::json;

use super::{
    uncached::{object, over},
    *,
};
use crate::{fake_api::FakeApi, ports::KubeWrites as _, resources::service::client_service};

const SERVICE: &str = "/api/v1/namespaces/ns/services/c-client";

async fn world() -> (FakeApi, Kubernetes, ClusterKey) {
    let api = FakeApi::default();
    let cluster = object("EtcdCluster", "c", ["", ""], &json!({"version": "3.6.16"}));
    api.put("/apis/etcd-operator.cozystack.io/v1alpha2/namespaces/ns/etcdclusters/c", cluster);
    let (kubernetes, key) = over(&api).await;
    // The stores ignore the answer to a write that was sent in the instant of their list.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    (api, kubernetes, key)
}

async fn after(kubernetes: &Kubernetes, key: &ClusterKey, action: ClusterAction) -> (Outcome, ObjectState) {
    let outcome = kubernetes.act(key, action, "m".into(), None).await.unwrap();
    (outcome, observe(kubernetes, key).objects[&Owned::Service(ServiceKind::Client)])
}

fn selects_voters(api: &FakeApi) -> bool {
    api.get(SERVICE).unwrap()["spec"]["selector"] == json!(labels::voter_selector("c"))
}

#[tokio::test(start_paused = true)]
async fn a_closed_service_selects_a_label_that_no_pod_has_until_it_is_opened() {
    let (api, kubernetes, key) = world().await;
    for exists in [false, true] {
        let closed = after(&kubernetes, &key, ClusterAction::CloseService { exists }).await;
        assert_eq!(closed, (Outcome::Done, ObjectState::Closed));
        assert_eq!(api.get(SERVICE).unwrap()["spec"]["selector"][labels::AWAITS_AUTH], "true");
        let open = after(&kubernetes, &key, ClusterAction::OpenService).await;
        assert_eq!(open, (Outcome::Done, ObjectState::UpToDate));
        assert!(selects_voters(&api));
    }
    assert!(labels::is_reserved(labels::AWAITS_AUTH), "additionalMetadata could put it on a Pod");
}

#[tokio::test(start_paused = true)]
async fn a_refused_traffic_distribution_is_reported_and_holds_no_other_setting_back() {
    let api = FakeApi::default();
    let spec = json!({"version": "3.6.18", "clientService": {"annotations": {"a": "b"}}});
    let mut cluster = object("EtcdCluster", "c", ["", ""], &spec);
    cluster["metadata"]["annotations"] = json!({labels::TRAFFIC_DISTRIBUTION: "PreferSameNode"});
    api.put("/apis/etcd-operator.cozystack.io/v1alpha2/namespaces/ns/etcdclusters/c", cluster);
    api.admit_with(Box::new(|_, _, object| match object["spec"]["trafficDistribution"].as_str() {
        Some(value) => Err(format!("spec.trafficDistribution: Unsupported value: {value:?}")),
        None => Ok(()),
    }));
    let (kubernetes, key) = over(&api).await;
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    for action in
        [ClusterAction::Create(Owned::Service(ServiceKind::Client)), ClusterAction::ConfigureService]
    {
        assert_eq!(after(&kubernetes, &key, action).await.0, Outcome::Done);
    }
    assert_eq!(api.get(SERVICE).unwrap()["metadata"]["annotations"]["a"], "b");
    let observed = observe(&kubernetes, &key);
    let view = observed.cluster.present().unwrap();
    assert!(!view.client_service_differs);
    assert!(view.warnings.iter().any(|warning| warning.message.contains("trafficDistribution")));
}

#[tokio::test(start_paused = true)]
async fn a_service_that_the_watch_does_not_show_is_not_closed() {
    let (api, kubernetes, key) = world().await;
    let mut live = json!(client_service(&kubernetes.stored_cluster(&key).unwrap(), None).unwrap());
    (live["metadata"]["labels"], live["metadata"]["uid"]) = (json!({}), json!("u"));
    api.put(SERVICE, live);
    let found = after(&kubernetes, &key, ClusterAction::CloseService { exists: false }).await;
    assert_eq!(found, (Outcome::Outdated, ObjectState::Drifted));
    assert!(selects_voters(&api));
}

#[tokio::test(start_paused = true)]
async fn the_service_leaves_out_one_member_at_a_time_and_that_is_no_drift() {
    let (api, ..) = world().await;
    let path = |name: &str| format!("/api/v1/namespaces/ns/pods/{name}");
    let all = ["a", "b", "d"];
    for name in all {
        let mut pod = object("Pod", name, ["EtcdMember", name], &json!({"containers": []}));
        pod["metadata"]["labels"] = json!(labels::for_member("c", name));
        pod["metadata"]["labels"][labels::ROLE] = json!(labels::ROLE_VOTER);
        api.put(&path(name), pod);
    }
    let service = Owned::Service(ServiceKind::Client);
    let (kubernetes, key) = over(&api).await;
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    after(&kubernetes, &key, ClusterAction::Create(service)).await;
    for member in [Some("a"), None, Some("b"), None, Some("a"), None] {
        kubernetes.exclude_from_service(&key, member.map(Into::into)).await.unwrap();
        let selector = api.get(SERVICE).unwrap()["spec"]["selector"].take();
        for name in all {
            let has = api.get(&path(name)).unwrap()["metadata"]["labels"].take();
            let is_selected = selector.as_object().unwrap().iter().all(|(key, value)| has[key] == *value);
            assert_eq!(is_selected, member != Some(name), "{name} without {member:?}");
        }
        let seen = observe(&kubernetes, &key);
        assert_eq!(seen.objects[&service], ObjectState::UpToDate);
        assert_eq!(seen.cluster.present().unwrap().client_service_excludes, member.map(Into::into));
    }
    assert!(selects_voters(&api));
}

#[tokio::test(start_paused = true)]
async fn a_local_traffic_policy_is_observed() {
    for policy in ["internalTrafficPolicy", "externalTrafficPolicy"] {
        let (api, kubernetes, key) = world().await;
        after(&kubernetes, &key, ClusterAction::Create(Owned::Service(ServiceKind::Client))).await;
        let mut live = api.get(SERVICE).unwrap();
        live["spec"][policy] = json!("Local");
        api.put(SERVICE, live);
        let (kubernetes, key) = over(&api).await;
        assert!(observe(&kubernetes, &key).cluster.present().unwrap().client_service_keeps_selector);
    }
}

#[tokio::test(start_paused = true)]
async fn a_service_that_becomes_a_load_balancer_gets_the_class_of_a_new_one() {
    const CLUSTER: &str = "/apis/etcd-operator.cozystack.io/v1alpha2/namespaces/ns/etcdclusters/c";
    for (own, class) in [(None, "service.k8s.aws/nlb"), (Some("example.com/own"), "example.com/own")] {
        let (api, kubernetes, key) = world().await;
        after(&kubernetes, &key, ClusterAction::Create(Owned::Service(ServiceKind::Client))).await;
        let mut cluster = api.get(CLUSTER).unwrap();
        cluster["spec"]["clientService"] =
            json!({"type": "LoadBalancer", "allowUnauthenticated": true, "loadBalancerClass": own});
        api.put(CLUSTER, cluster);
        let (kubernetes, key) = over(&api).await;
        after(&kubernetes, &key, ClusterAction::ConfigureService).await;
        assert_eq!(api.get(SERVICE).unwrap()["spec"]["loadBalancerClass"], class);
    }
}
