//! The objects of a cluster as the operator builds them, without an API server.

use std::{collections::BTreeMap, sync::Arc};

use etcd_operator_api::{EtcdCluster, ObservedClusterSpec};
use etcd_operator_core::view::{JoinInstruction, ServiceKind};
use etcd_operator_kubernetes::resources::{
    self, NewMember, PodSettings, pdb::disruption_budget, service::service,
};
use k8s_openapi::serde::de::DeserializeOwned;
use serde_json::{Value, json};

fn stored<T: DeserializeOwned>(kind: &str, name: &str, spec: Value) -> T {
    let metadata = json!({"name": name, "namespace": "default", "uid": format!("{name}-0000-4000")});
    let object = json!({"apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": kind, "metadata": metadata, "spec": spec});
    serde_json::from_value(object).unwrap()
}

/// One of each, by what it is for. The cluster has TLS and a password.
pub(crate) fn objects() -> BTreeMap<&'static str, Value> {
    let store = json!({"s3": {"endpoint": "https://s3.example.com", "bucket": "b", "key": "k", "credentialsSecretRef": {"name": "s3"}}});
    let db = json!({"name": "db"});
    let spec = json!({
        "version": "3.6.18",
        "tls": {"client": {"serverSecretRef": db, "operatorClientSecretRef": db}, "peer": {"secretRef": db}},
        "auth": {"enabled": true, "rootCredentialsSecretRef": db},
    });
    let cluster: EtcdCluster = stored("EtcdCluster", "db", spec);
    let new = NewMember { name: "db-x7k2p", seed: true };
    let mut member = resources::member(&cluster, &ObservedClusterSpec::from(&cluster.spec), new).unwrap();
    let unstored = json!(member);
    member.metadata.uid = Some("member-0000-4000".to_owned());
    let mut restored = member.clone();
    restored.spec.restore = serde_json::from_value(json!({"source": store})).unwrap();

    let snapshot = stored("EtcdSnapshot", "once", json!({"clusterRef": db, "destination": store}));
    let prefix =
        stored("EtcdPrefixRestore", "keys", json!({"clusterRef": db, "source": store, "prefix": "/a/"}));
    let schedule = json!({"clusterRef": db, "destination": store, "schedule": "0 3 * * *"});
    let schedule = stored("EtcdSnapshotSchedule", "nightly", schedule);
    let image = "etcd-operator:dev";
    let settings = PodSettings { operator_image: Some(image.to_owned()), ..PodSettings::default() };
    let instruction = JoinInstruction::New { initial_cluster: member.spec.initial_cluster.clone() };
    let members = [Arc::new(member.clone())];
    BTreeMap::from([
        ("EtcdMember", unstored),
        ("headless Service", json!(service(&cluster, ServiceKind::Headless, None).unwrap())),
        ("client Service", json!(service(&cluster, ServiceKind::Client, None).unwrap())),
        ("PDB", json!(disruption_budget(&cluster, 2, None).unwrap())),
        ("PVC", json!(resources::pvc(&member).unwrap())),
        ("member", json!(resources::pod(&member, &settings, &instruction).unwrap())),
        ("recovery", json!(resources::recovery_pod(&member, &settings, &instruction, false).unwrap())),
        ("restore", json!(resources::pod(&restored, &settings, &instruction).unwrap())),
        ("snapshot", json!(resources::snapshot_pod(&snapshot, &cluster, &members, image).unwrap())),
        ("prefix", json!(resources::prefix_restore_pod(&prefix, &cluster, &members, image).unwrap())),
        (
            "deletion",
            json!(resources::deletion_pod(&schedule, &snapshot, None, &snapshot, &cluster, image).unwrap()),
        ),
        (
            "verification",
            json!(resources::verification_pod(&schedule, &snapshot, None, &cluster, &settings).unwrap()),
        ),
    ])
}
