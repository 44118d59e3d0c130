//! A healthy cluster of three voters, which each test then breaks. `tests/chaos/diagnosis.rs` includes this file too.

use std::collections::BTreeMap;

use etcd_operator_api::{EtcdCluster, EtcdMember, labels};
use etcd_operator_core::{
    etcd::{EtcdFailure, ListedMember, MemberList, MemberStatus},
    ids::{ClusterId, MemberId},
    view::ServiceKind,
};
use etcd_operator_kubernetes::resources::service::service;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use super::{
    connect::{MemberProbe, Observation},
    doctor::{Environment, OperatorState},
};

/// The members, the leader first.
pub(crate) const MEMBERS: [&str; 3] = ["db-aaaaa", "db-bbbbb", "db-ccccc"];
/// 2026-01-01T01:00:00Z.
pub(crate) const NOW: i64 = 1_767_229_200;

const SINCE: &str = "2026-01-01T00:00:00Z";

fn condition(kind: &str, status: &str, reason: &str, message: &str) -> Value {
    json!({"type": kind, "status": status, "reason": reason, "message": message, "lastTransitionTime": SINCE})
}

fn owner(member: &str) -> Value {
    json!([{"apiVersion": "v", "kind": "EtcdMember", "name": member, "uid": format!("member-{member}"), "controller": true}])
}

pub(crate) fn pod(name: &str, node: &str) -> Pod {
    let mut labels = labels::for_member("db", name);
    labels.extend(labels::voter_selector("db"));
    serde_json::from_value(json!({
        "metadata": {"name": name, "namespace": "demo", "uid": name, "labels": labels, "ownerReferences": owner(name),
            "creationTimestamp": SINCE},
        "spec": {"nodeName": node, "hostname": name, "subdomain": "db", "containers": [{"name": "etcd"}]},
        "status": {
            "phase": "Running", "podIP": "10.0.0.1",
            "conditions": [{"type": "Ready", "status": "True"}],
            "containerStatuses": [
                {"name": "etcd", "image": "", "imageID": "", "ready": true, "started": true, "restartCount": 0, "state": {"running": {}}}
            ]
        }
    }))
    .unwrap()
}

fn member(name: &str, id: u64) -> EtcdMember {
    serde_json::from_value(json!({
        "apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdMember",
        "metadata": {"name": name, "namespace": "demo", "uid": format!("member-{name}")},
        "spec": {"clusterName": "db", "version": "3.6.16", "storage": {"size": "1Gi"}, "initialCluster": "x", "clusterToken": "t"},
        "status": {"memberID": MemberId(id).to_string(), "isVoter": true, "pvcUID": format!("pvc-{name}")}
    }))
    .unwrap()
}

fn probe(id: u64) -> MemberProbe {
    let status = MemberStatus {
        cluster_id: ClusterId(7),
        member_id: MemberId(id),
        is_learner: false,
        leader: Some(MemberId(1)),
        term: 3,
        raft_index: 1200 + id,
        applied_index: 1200 + id,
        revision: 1,
        db_size: 20_480_000,
        db_size_in_use: 15_000_000,
        version: "3.6.16".parse().ok(),
        storage_version: None,
        downgrade_to: None,
        errors: Vec::new(),
    };
    MemberProbe { status: Ok(status), serves: Ok(()) }
}

/// Three voters that serve.
pub(crate) fn healthy() -> Observation {
    let cluster: EtcdCluster = serde_json::from_value(json!({
        "apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdCluster",
        "metadata": {"name": "db", "namespace": "demo", "uid": "cluster"},
        "spec": {"replicas": 3, "version": "3.6.16", "storage": {"size": "1Gi"}},
        "status": {
            "readyMembers": 3, "brokenMembers": 0, "clusterID": ClusterId(7).to_string(), "leader": MEMBERS[0],
            "observed": {"replicas": 3, "version": "3.6.16", "storage": {"size": "1Gi"}}, "drift": "Rolled",
            "conditions": [
                condition("Available", "True", "QuorumHealthy", "all 3 voters serve"),
                condition("Progressing", "False", "Reconciled", "the cluster matches its spec"),
                condition("Degraded", "False", "Reconciled", "no existing member has a problem"),
            ]
        }
    }))
    .unwrap();
    let ids = || MEMBERS.into_iter().zip(1..);
    let listed = |(name, id): (&str, u64)| ListedMember {
        id: MemberId(id),
        name: name.to_owned(),
        peer_urls: vec![format!("http://{name}.db.demo.svc:2380").into()],
        client_urls: vec![format!("http://{name}.db.demo.svc:2379")],
        is_learner: false,
    };
    Observation {
        cluster,
        members: ids().map(|(name, id)| member(name, id)).collect(),
        pods: ids().map(|(name, id)| pod(name, &format!("node-{id}"))).collect(),
        probes: ids().map(|(name, id)| (name.to_owned(), probe(id))).collect::<BTreeMap<_, _>>(),
        list: Ok(MemberList { cluster_id: ClusterId(7), members: ids().map(listed).collect() }),
    }
}

/// Their volumes and nodes, a running operator, no TLS.
pub(crate) fn environment() -> Environment {
    let volume = |name: &str| {
        serde_json::from_value(json!({
            "metadata": {"name": format!("data-{name}"), "uid": format!("pvc-{name}"), "ownerReferences": owner(name)},
            "status": {"phase": "Bound", "capacity": {"storage": "1Gi"}}
        }))
        .unwrap()
    };
    let service = |kind| service(&healthy().cluster, kind, None).unwrap();
    Environment {
        now: NOW,
        services: Some([ServiceKind::Headless, ServiceKind::Client].map(service).into()),
        volumes: Some(MEMBERS.into_iter().map(volume).collect()),
        nodes: Some((1..=3).map(|id| node(&format!("node-{id}"), "True")).collect()),
        operator: OperatorState::Running,
        ..Environment::default()
    }
}

pub(crate) fn node(name: &str, ready: &str) -> k8s_openapi::api::core::v1::Node {
    serde_json::from_value(json!({
        "metadata": {"name": name},
        "status": {"conditions": [{"type": "Ready", "status": ready, "lastTransitionTime": "2026-01-01T00:50:00Z"}]}
    }))
    .unwrap()
}

/// Makes a member unreachable, and gives its Pod this container status.
pub(crate) fn crash(observed: &mut Observation, name: &str, container: Value) {
    let silence = EtcdFailure::Unreachable(format!("member {name}: connection refused"));
    observed
        .probes
        .insert(name.to_owned(), MemberProbe { status: Err(silence.clone()), serves: Err(silence) });
    let pod = observed.pods.iter_mut().find(|pod| pod.metadata.name.as_deref() == Some(name)).unwrap();
    let status = pod.status.as_mut().unwrap();
    status.conditions = serde_json::from_value(json!([{"type": "Ready", "status": "False"}])).unwrap();
    status.container_statuses = Some(vec![serde_json::from_value(container).unwrap()]);
}

/// A container in CrashLoopBackOff.
pub(crate) fn crashing(message: &str) -> Value {
    json!({
        "name": "etcd", "image": "", "imageID": "", "ready": false, "restartCount": 7,
        "state": {"waiting": {"reason": "CrashLoopBackOff"}},
        "lastState": {"terminated": {"exitCode": 2, "reason": "Error", "message": message}}
    })
}
