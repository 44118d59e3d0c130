use etcd_operator_core::{reason::Reason, time::Time};
use serde_json::{Value, json};

use super::*;

const NAME: &str = "db-before-upgrade-20260102-030405";

/// A cluster that runs 3.5.26 and is to run 3.6.16 after a snapshot.
fn cluster(more: Value) -> EtcdCluster {
    let mut object = json!({"apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdCluster",
        "metadata": {"namespace": "ns", "name": "db", "uid": "u", "resourceVersion": "1"},
        "spec": {"version": "3.6.16", "replicas": 5,
            "updateStrategy": {"snapshotBefore": {"destination": {"pvc": {"claimName": "backup"}}}}},
        "status": {"clusterID": "ab", "upgradeWaitsSince": "2026-01-02T03:04:05Z",
            "observed": {"version": "3.5.26", "replicas": 3, "storage": {}}}});
    json_patch::merge(&mut object, &more);
    serde_json::from_value(object).unwrap()
}

fn snapshot(status: Value) -> EtcdSnapshot {
    let object = json!({"apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdSnapshot",
        "metadata": {"namespace": "ns", "name": NAME},
        "spec": {"clusterRef": {"name": "db"}, "destination": {}}, "status": status});
    serde_json::from_value(object).unwrap()
}

#[test]
fn the_state_of_the_snapshot_is_that_of_its_object() {
    let state = |snapshot: Option<&EtcdSnapshot>| view(&cluster(json!({})), snapshot).unwrap().state;
    assert_eq!(state(None), SnapshotState::Running(None));
    assert_eq!(state(Some(&snapshot(json!({"phase": "Complete"})))), SnapshotState::Stored);
    let ready = |reason: &str| {
        json!([{"type": "Ready", "status": "False", "reason": reason, "message": "why",
        "lastTransitionTime": "2026-01-01T00:00:00Z"}])
    };
    let failed = snapshot(json!({"phase": "Failed", "conditions": ready("SnapshotFailed")}));
    assert_eq!(state(Some(&failed)), SnapshotState::Failed("why".into()));
    let retried = snapshot(json!({"phase": "Started", "conditions": ready("SnapshotRetried")}));
    assert_eq!(state(Some(&retried)), SnapshotState::Running(Some((Reason::SnapshotRetried, "why".into()))));
    assert_eq!(view(&cluster(json!({"spec": {"updateStrategy": null}})), None), None);
}

#[test]
fn the_age_of_the_snapshot_is_known_after_the_target_has_the_version() {
    let accepted = cluster(json!({"status": {"observed": {"version": "3.6.16"}}}));
    let stored = snapshot(json!({"phase": "Complete", "completedAt": "1970-01-01T00:00:07Z"}));
    assert_eq!(view(&accepted, Some(&stored)).unwrap().stored_at, Some(Time(7_000)));
}
