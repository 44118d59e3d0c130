use etcd_operator_core::{kinds::snapshot::ClusterState, view::JoinInstruction};
use serde_json::Value;

use super::*;
use crate::resources::PodSettings;

/// A cluster whose restore is in this phase.
fn cluster(phase: &str) -> EtcdCluster {
    let asked = json!({"clusterID": "ab", "source": {"pvc": {"claimName": "backup", "subPath": "a.db"}},
        "snapshotBefore": {"destination": {"pvc": {"claimName": "backup"}}}});
    let hash = source_hash(&serde_json::from_value(asked.clone()).unwrap());
    let record = json!({"clusterID": "00000000000000ab", "sourceHash": hash, "member": "db-x7k2p", "phase": phase,
        "since": "2026-01-02T03:04:05Z", "revision": 77, "snapshot": "before", "replaced": ["db-bbbbb"],
        "replacedAt": "2026-01-01T00:00:00Z"});
    let object = json!({"apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdCluster",
        "metadata": {"namespace": "ns", "name": "db", "uid": "u"},
        "spec": {"version": "3.6.16", "restoreInPlace": asked},
        "status": {"clusterID": "00000000000000ab", "restoreInPlace": record,
            "observed": {"version": "3.6.16", "replicas": 3, "storage": {}}}});
    serde_json::from_value(object).unwrap()
}

fn edited(cluster: &EtcdCluster, change: Value) -> EtcdCluster {
    let mut object = json!(cluster);
    json_patch::merge(&mut object, &change);
    serde_json::from_value(object).unwrap()
}

#[test]
fn every_phase_reads_back_and_has_only_its_own_effects() {
    for phase in "Preparing Saving Fencing Starting Growing Restored Withdrawing Cancelled".split(' ') {
        let cluster = cluster(phase);
        assert_eq!(Some(&status(&recorded(&cluster).unwrap())), last(&cluster));
        assert_eq!(member(&cluster).is_some(), phase == "Preparing");
        assert_eq!(saves(&cluster).is_some(), phase == "Saving");
        let waits = crate::convert::observed::cluster_state(&cluster) == ClusterState::Forming;
        assert_eq!(waits, ["Fencing", "Starting", "Withdrawing"].contains(&phase), "{phase}");
    }
}

#[test]
fn the_new_member_restores_the_recorded_source_at_the_recorded_revision() {
    let cluster = cluster("Preparing");
    let mut made = member(&cluster).unwrap().unwrap();
    made.metadata.uid = Some("m".to_owned());
    let settings = PodSettings { operator_image: Some("operator".to_owned()), ..PodSettings::default() };
    let new = JoinInstruction::New { initial_cluster: made.spec.initial_cluster.clone() };
    let pod = json!(resources::pod(&made, &settings, &new).unwrap());
    let task = &resources::task_of(&pod)["Restore"];
    assert_eq!(task["source"]["store"]["Volume"]["path"], "a.db");
    assert_eq!(task["in_place"], json!({"revision": 77, "quota": 2_147_483_648_u64}));
    let other = json!({"spec": {"restoreInPlace": {"source": {"pvc": {"subPath": "b.db"}}}}});
    assert!(member(&edited(&cluster, other)).is_none());
}

#[test]
fn a_file_without_a_hash_is_allowed_only_by_the_source_and_that_begins_the_restore_again() {
    let plain = cluster("Preparing");
    let allowed = edited(&plain, json!({"spec": {"restoreInPlace": {"source": {"allowMissingHash": true}}}}));
    assert!(member(&allowed).is_none());
    let hash = source_hash(allowed.spec.restore_in_place.as_ref().unwrap());
    let allowed = edited(&allowed, json!({"status": {"restoreInPlace": {"sourceHash": hash}}}));
    for (cluster, wanted) in [(plain, false), (allowed, true)] {
        let mut made = member(&cluster).unwrap().unwrap();
        made.metadata.uid = Some("m".to_owned());
        let settings = PodSettings { operator_image: Some("operator".to_owned()), ..PodSettings::default() };
        let new = JoinInstruction::New { initial_cluster: made.spec.initial_cluster.clone() };
        let pod = json!(resources::pod(&made, &settings, &new).unwrap());
        assert_eq!(resources::task_of(&pod)["Restore"]["source"]["allow_missing_hash"], wanted);
    }
}

#[test]
fn each_restore_gets_other_names() {
    let first = cluster("Cancelled");
    let second = edited(&first, json!({"status": {"restoreInPlace": {"revision": 78}}}));
    assert_ne!(
        request(&first, None, false, false).unwrap().names,
        request(&second, None, false, false).unwrap().names
    );
}

#[test]
fn the_new_member_is_made_from_the_spec_that_the_old_ones_cannot_follow() {
    let edit = json!({"spec": {"version": "3.5.35", "storage": {"size": "9Gi"}}});
    let made = member(&edited(&cluster("Preparing"), edit)).unwrap().unwrap();
    assert_eq!((made.spec.version.as_str(), made.spec.storage.size.0.as_str()), ("3.5.35", "9Gi"));
}
