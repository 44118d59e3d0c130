//! A cluster of the old API for tests: its objects, and what its etcd says.

use etcd_operator_core::{
    etcd::{ListedMember, MemberList, MemberStatus},
    ids::{ClusterId, MemberId},
};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::{
    fake_api::FakeApi,
    legacy,
    observed::{EtcdState, Observed, RootAuth},
};

pub(crate) fn items(text: &str) -> Vec<Value> {
    let mut list: Value = serde_saphyr::from_str(text).unwrap();
    serde_json::from_value(list["items"].take()).unwrap()
}

/// Cluster tenant/db of three members.
pub(crate) fn objects() -> Vec<Value> {
    let member = |n: u32| items(&include_str!("fixtures/member.yaml").replace('@', &n.to_string()));
    items(include_str!("fixtures/cluster.yaml")).into_iter().chain((0..3).flat_map(member)).collect()
}

/// The object of this kind and name. The old EtcdCluster is called LegacyCluster.
pub(crate) fn of<'a>(objects: &'a mut [Value], kind: &str, name: &str) -> &'a mut Value {
    let found = objects.iter_mut().find(|o| kind_of(o) == kind && o["metadata"]["name"] == name);
    found.unwrap_or_else(|| panic!("no {kind} {name}"))
}

fn kind_of(object: &Value) -> &str {
    let old = object["apiVersion"].as_str().is_some_and(|version| version.starts_with(legacy::GROUP));
    if old { "LegacyCluster" } else { object["kind"].as_str().unwrap() }
}

/// The objects as they are read.
pub(crate) fn observed(objects: &[Value]) -> Observed {
    fn all<K: DeserializeOwned>(objects: &[Value], kind: &str) -> Vec<K> {
        let of_kind = objects.iter().filter(|o| kind_of(o) == kind);
        of_kind.map(|o| serde_json::from_value(o.clone()).unwrap()).collect()
    }
    Observed {
        legacy: all(objects, "LegacyCluster").remove(0),
        legacy_exists: true,
        cluster: all(objects, "EtcdCluster").pop(),
        members: all(objects, "EtcdMember"),
        statefulset: all(objects, "StatefulSet").pop(),
        pods: all(objects, "Pod"),
        claims: all(objects, "PersistentVolumeClaim"),
        services: all(objects, "Service"),
        pdb: all(objects, "PodDisruptionBudget").pop(),
        state: all(objects, "ConfigMap").pop(),
        ..Observed::default()
    }
}

/// Three healthy members.
pub(crate) fn live() -> EtcdState {
    let (cluster_id, leader) = (ClusterId(0xc1), MemberId(0xa0));
    let id = |n: u32| MemberId(0xa0 + u64::from(n));
    let listed = |n: u32| ListedMember {
        id: id(n),
        name: format!("db-{n}"),
        peer_urls: vec![format!("https://db-{n}.db-headless.tenant.svc:2380").into()],
        client_urls: vec![],
        is_learner: false,
    };
    let status = |n: u32| MemberStatus {
        cluster_id,
        member_id: id(n),
        is_learner: false,
        leader: Some(leader),
        term: 2,
        raft_index: 9,
        applied_index: 9,
        revision: 1,
        db_size: 1,
        db_size_in_use: 1,
        version: "3.5.12".parse().ok(),
        storage_version: None,
        downgrade_to: None,
        errors: vec![],
    };
    EtcdState {
        list: MemberList { cluster_id, members: (0..3).map(listed).collect() },
        statuses: (0..3).map(|n| (format!("db-{n}"), Ok(status(n)))).collect(),
        revision: 7,
        root: RootAuth::AuthDisabled,
    }
}

fn path(object: &Value) -> String {
    let version = object["apiVersion"].as_str().unwrap();
    let root = if version.contains('/') { "apis" } else { "api" };
    let kind = object["kind"].as_str().unwrap().to_lowercase().replace("policy", "policie");
    let name = object["metadata"]["name"].as_str().unwrap();
    format!("/{root}/{version}/namespaces/tenant/{kind}s/{name}")
}

/// An API server that has these objects.
pub(crate) fn server(objects: &[Value]) -> FakeApi {
    let api = FakeApi::default();
    for object in objects {
        api.put(&path(object), object.clone());
    }
    api
}
