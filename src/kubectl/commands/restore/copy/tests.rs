use super::*;
use crate::{backups::Backups, commands::restore::original};

/// A snapshot of this hour, from the cluster with this ID.
fn snapshot(hour: u8, id: &str, record: &Value) -> Value {
    json!({"metadata": {"name": format!("s{hour}"), "creationTimestamp": format!("2026-01-01T0{hour}:00:00Z")},
        "spec": {"clusterRef": {"name": "db"}, "destination": {}},
        "status": {"phase": "Complete", "clusterSpec": record, "artifact": {"uri": "", "clusterID": id, "etcdVersion": "3.5.35"}}})
}

/// A plaintext cluster that was created at this hour.
fn live(hour: u8, id: &str) -> Value {
    json!({"metadata": {"name": "db", "creationTimestamp": format!("2026-01-01T0{hour}:00:00Z")},
        "spec": {"version": "3.6.16", "replicas": 1}, "status": {"clusterID": id}})
}

/// The spec and its line of the plan, for a restore of `s1` of the cluster `db`.
fn restored(into: &str, live: Value, snapshots: &[Value], plaintext: bool) -> (Value, String) {
    let backups: Backups = serde_json::from_value(json!({"schedules": [], "snapshots": snapshots})).unwrap();
    let live: Option<EtcdCluster> = serde_json::from_value(live).unwrap();
    let mut original = original::find(live.as_ref(), &backups.stored(), Some("s1"));
    original.protect(plaintext);
    let (copy, mut plan) = cluster(&format!("a/{into}"), "a/db", original, RestoreSource::default());
    (json!(copy.spec), plan.remove(1).1)
}

fn mutual() -> Value {
    json!({"client": {"selfSigned": {}}})
}

fn protected() -> Value {
    json!({"version": "3.6.16", "replicas": 5, "tls": mutual(), "clients": [{"name": "app"}],
        "options": {"autoCompactionRetention": "1h"}, "clientService": {"type": "NodePort"}, "deletionProtection": true,
        "auth": {"enabled": true, "prune": true, "users": [{"name": "app", "passwordSecretRef": {"name": "app"}}]}})
}

#[test]
fn a_deleted_cluster_comes_back_with_its_recorded_spec_and_the_version_of_its_data() {
    let (spec, how) = restored("db", Value::Null, &[snapshot(1, "a", &protected())], false);
    for field in ["replicas", "tls", "auth", "clients", "options", "clientService", "deletionProtection"] {
        assert_eq!(spec[field], protected()[field], "{field}");
    }
    assert_eq!(how, "the one that snapshot s1 has recorded, with etcd 3.5.35");
    let unusual = json!({"version": "3.6.16", "replicas": 0, "storage": {"medium": "Memory"}});
    let (spec, _) = restored("db", Value::Null, &[snapshot(1, "a", &unusual)], false);
    assert_eq!(
        (&spec["replicas"], &spec["storage"]["medium"], &spec["tls"]),
        (&json!(1), &json!(""), &Value::Null)
    );
}

#[test]
fn writes_that_had_more_protection_than_the_recorded_spec_get_it_too() {
    let covered = |tls: &str, has_auth: bool, plaintext: bool| {
        let snapshots = [snapshot(1, "a", &json!({"version": "3.6.16"}))];
        let backups: Backups =
            serde_json::from_value(json!({"schedules": [], "snapshots": snapshots})).unwrap();
        let mut writes = etcd_operator_backup::Protection::default();
        (writes.client_tls, writes.has_auth) = (Some(serde_json::from_value(json!(tls)).unwrap()), has_auth);
        let mut original = original::find(None, &backups.stored(), Some("s1"));
        original.cover(&writes, plaintext);
        original.protect(plaintext);
        assert_eq!(original.spec.invalid(), []);
        (json!(original.spec)["tls"].clone(), original.spec.auth.is_some_and(|auth| auth.enabled))
    };
    assert_eq!(covered("None", false, false), (Value::Null, false));
    assert_eq!(covered("Mutual", false, false), (mutual(), false));
    assert_eq!(covered("None", true, false), (Value::Null, true));
    assert_eq!(covered("Server", true, true), (Value::Null, true));
}

#[test]
fn the_snapshot_with_the_highest_revision_is_the_last_whatever_its_date() {
    let mut snapshots = [snapshot(1, "a", &Value::Null), snapshot(2, "a", &Value::Null)];
    for (snapshot, revision) in snapshots.iter_mut().zip([2, 3]) {
        snapshot["status"]["artifact"]["revision"] = json!(revision);
        snapshot["status"]["artifact"]["clusterID"] = json!("00000000000000aa");
    }
    snapshots[0]["status"]["startedAt"] = json!("2026-06-01T00:00:00Z");
    let backups: Backups = serde_json::from_value(json!({"schedules": [], "snapshots": snapshots})).unwrap();
    assert_eq!(backups.stored().last().unwrap().artifact.revision, Some(3));
}

#[test]
fn data_whose_spec_is_not_known_gets_mtls_unless_the_user_asks_for_plaintext() {
    let plain = json!({"version": "3.6.16"});
    for record in [Value::Null, json!({"version": 7})] {
        // Neither a later cluster of the name nor its snapshot says anything of this data.
        for live in [Value::Null, live(2, "b")] {
            let snapshots = [snapshot(1, "a", &record), snapshot(3, "b", &plain)];
            assert_eq!(restored("db2", live.clone(), &snapshots, false).0["tls"], mutual());
            assert_eq!(restored("db2", live, &snapshots, true).0["tls"], Value::Null);
        }
    }
    for same in [live(0, "b"), live(2, "a")] {
        assert_eq!(restored("db2", same, &[snapshot(1, "a", &Value::Null)], false).0["tls"], Value::Null);
    }
    let (spec, _) = restored("db", Value::Null, &[snapshot(1, "a", &protected())], true);
    assert!(
        spec["tls"].is_null() && spec["clientService"].is_null() && spec["auth"]["allowPlaintext"] == true
    );
}

#[test]
fn protection_that_the_cluster_had_at_the_snapshot_or_at_its_end_is_kept() {
    let (plain, protected) = (json!({"version": "3.6.16"}), protected());
    for (live, first, last) in [
        (Value::Null, &plain, &protected),
        (Value::Null, &Value::Null, &protected),
        (Value::Null, &protected, &plain),
        (live(0, "a"), &protected, &plain),
        (live(3, "b"), &protected, &protected),
    ] {
        let (spec, how) = restored("db2", live, &[snapshot(1, "a", first), snapshot(2, "a", last)], false);
        assert!(spec["tls"] == mutual() && spec["auth"]["enabled"] == true, "{how}");
    }
}

#[test]
fn a_client_that_was_removed_after_the_snapshot_does_not_return() {
    let mut later = protected();
    later["clients"] = json!([{"name": "new"}]);
    let snapshots = [snapshot(1, "a", &protected()), snapshot(2, "a", &later)];
    assert_eq!(restored("db", Value::Null, &snapshots, false).0["clients"], later["clients"]);
}

#[test]
fn a_copy_without_the_users_of_the_original_does_not_prune_them() {
    let (spec, _) = restored("db2", Value::Null, &[snapshot(1, "a", &protected())], false);
    assert_eq!((&spec["auth"], &spec["clients"]), (&json!({"enabled": true}), &Value::Null));
}

#[test]
fn a_copy_takes_no_address_secret_or_traffic_of_the_original_and_spreads_its_own_members() {
    let spread = |name| {
        json!([{"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {
        "matchLabels": {CLUSTER: name, "tier": "db"}, "matchExpressions": [{"key": INSTANCE, "operator": "In", "values": [name]}]}}])
    };
    let original = json!({"metadata": {"name": "db"}, "status": {"runningVersion": "3.6.16"}, "spec": {
        "version": "3.6.61", "clients": [{"name": "web", "additionalMetadata": {"annotations": {"copy-to": "app"}}}],
        "clientService": {"type": "LoadBalancer"},
        "additionalMetadata": {"labels": {"app": "db"}}, "topologySpreadConstraints": spread("db"),
        "tls": {"client": {"serverSecretRef": {"name": "s"}}, "peer": {"certManager": {"issuerRef": {"name": "i"}}}}}});
    let (spec, how) = restored("db2", original, &[], false);
    let without =
        "without clientService, the additionalMetadata of clients, additionalMetadata.labels. selfSigned";
    assert!(how.contains("etcd 3.6.16") && how.contains(without), "{how}");
    assert_eq!(spec["topologySpreadConstraints"], spread("db2"));
    assert_eq!(spec["clients"], json!([{"name": "web"}]));
    assert_eq!(spec["tls"]["client"], json!({"selfSigned": {}}));
    assert_eq!(spec["tls"]["peer"]["certManager"]["issuerRef"]["name"], "i");
    assert!(!spec.to_string().contains("app\"") && !spec.to_string().contains("LoadBalancer"), "{spec}");
}
