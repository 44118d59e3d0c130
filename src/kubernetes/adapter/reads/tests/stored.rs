//! The objects in `tests/fixtures/stored`, as earlier releases left them.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a helper of a test ends it at its first surprise"
)]

use std::{fs, path::Path, time::Duration};

use etcd_operator_api::{
    EtcdDefrag, EtcdDefragPolicy, EtcdPrefixRestore, EtcdSnapshot, VolumeRecord, conditions, labels,
};
use etcd_operator_core::{
    certificates::Signed,
    former::Ownership,
    login::SpecPassword,
    record::{ClusterRecord, Request},
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use super::{
    world::{HARMLESS, World},
    *,
};
use crate::convert::{
    adoption::{self, Leftovers},
    time::from_api,
};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/stored");

/// The objects of a sample, and when they were read.
fn load(sample: &str) -> (Vec<Value>, Time) {
    let text = fs::read_to_string(Path::new(FOLDER).join(sample).with_extension("yaml")).unwrap();
    let mut list: Value = serde_saphyr::from_str(&text).unwrap();
    let taken = from_api(&serde_json::from_value(list["takenAt"].take()).unwrap());
    (serde_json::from_value(list["items"].take()).unwrap(), taken)
}

fn open(sample: &str) -> World {
    let (objects, taken) = load(sample);
    World::new(objects, taken)
}

fn cluster(sample: &str) -> ClusterView {
    open(sample).view().cluster.present().unwrap().clone()
}

fn recorded(sample: &str) -> ClusterRecord {
    cluster(sample).recorded
}

/// The actions that may stop a container, before and after the members are probed.
fn disruptions(world: &mut World) -> Vec<&'static str> {
    let mut done = world.run();
    // A rollout begins only when all members have been healthy for a while.
    for _ in 0..6 {
        world.observe();
        done.extend(world.run());
        world.now = world.now + Duration::from_secs(5);
    }
    done.retain(|name| !HARMLESS.contains(name));
    done.dedup();
    done
}

fn progressing(world: &World) -> String {
    conditions::find(&world.status().conditions, conditions::PROGRESSING).unwrap().reason.clone()
}

#[test]
fn every_stored_field_is_still_read() {
    fn lost<K: DeserializeOwned + Serialize>(object: &Value) -> Vec<String> {
        let read = json!(serde_json::from_value::<K>(object.clone()).unwrap());
        let changes = json_patch::diff(object, &read).0.into_iter();
        let changes = changes.filter(|change| !matches!(change, json_patch::PatchOperation::Add(_)));
        changes.map(|change| change.path().to_string()).collect()
    }
    let mut all = Vec::new();
    for release in fs::read_dir(FOLDER).unwrap().map(|entry| entry.unwrap().path()).filter(|it| it.is_dir()) {
        let files = fs::read_dir(release).unwrap().map(|entry| entry.unwrap().path());
        for object in files
            .filter(|file| file.extension() == Some("yaml".as_ref()))
            .flat_map(|file| load(file.to_str().unwrap()).0)
        {
            match object["kind"].as_str().unwrap() {
                "EtcdCluster" => all.extend(lost::<EtcdCluster>(&object)),
                "EtcdMember" => all.extend(lost::<EtcdMember>(&object)),
                "EtcdSnapshot" => all.extend(lost::<EtcdSnapshot>(&object)),
                "EtcdSnapshotSchedule" => all.extend(lost::<EtcdSnapshotSchedule>(&object)),
                "EtcdPrefixRestore" => all.extend(lost::<EtcdPrefixRestore>(&object)),
                "EtcdDefrag" => all.extend(lost::<EtcdDefrag>(&object)),
                "EtcdDefragPolicy" => all.extend(lost::<EtcdDefragPolicy>(&object)),
                other => assert!(!other.starts_with("Etcd"), "{other}"),
            }
        }
    }
    // A guess of that release's rollout policy, and no fact about the cluster.
    assert_eq!(all, ["/status/lastGood/rollback/mayCure"]);
}

#[test]
fn no_member_of_a_settled_cluster_restarts_before_an_edit() {
    for sample in [
        "54000c1/defaults",
        "54000c1/memory",
        "54000c1/running",
        "809b855/recovered",
        "809b855/secret-copies",
        "6b6a3867/member-record",
        "e0040595/clients",
        "732be9be/jwt",
        "732be9be/restored",
        "ff226816/revoked",
    ] {
        let mut world = open(sample);
        assert_eq!((disruptions(&mut world), progressing(&world)), (vec![], "Reconciled".into()), "{sample}");
        world.edit(&json!({"options": {"logLevel": "warn"}}));
        assert_ne!(disruptions(&mut world), [""; 0], "{sample}: {:?}", world.status().conditions);
    }
}

#[test]
fn a_paused_cluster_wakes_on_its_volume() {
    let mut world = open("54000c1/paused");
    assert!(world.run().iter().all(|name| HARMLESS.contains(name)));
    world.edit(&json!({"replicas": 1}));
    let done = world.run();
    assert!(done.contains(&"WakeMember") && done.contains(&"CreatePod"), "{done:?}");
}

#[test]
fn parked_members_wake_on_their_volumes() {
    let mut world = open("ff226816/parked");
    assert!(world.run().iter().all(|name| HARMLESS.contains(name)));
    assert_eq!(
        world.view().members.iter().filter(|m| m.member.dormant && m.pvc.present().is_some()).count(),
        3
    );
    world.edit(&json!({"replicas": 3}));
    let done = world.run();
    assert!(done.contains(&"WakeMember") && done.contains(&"CreatePod"), "{done:?}");
    assert!(done.iter().all(|name| *name == "CreatePod" || HARMLESS.contains(name)), "{done:?}");
}

#[test]
fn a_removed_client_stays_revoked() {
    let mut world = open("ff226816/revoked");
    disruptions(&mut world);
    let crl = world.view().cluster.present().unwrap().tls.crl.clone().unwrap();
    let revoked = crl.published().unwrap().iter().filter(|one| one.revoked.is_some());
    assert_eq!(Vec::from_iter(revoked.map(|one| one.client.as_str())), ["gone"]);
}

#[test]
fn a_rollback_stays_in_force() {
    for (sample, has_retry, has_revision) in [
        ("e0040595/rollback", false, false),
        ("732be9be/rollback", true, false),
        ("15dba874/rollback", true, true),
    ] {
        let good = recorded(sample).last_good.unwrap();
        assert_eq!(good.retry.is_some(), has_retry, "{sample}");
        assert_eq!(!good.rollback.unwrap().revision.is_empty(), has_revision, "{sample}");
        let mut world = open(sample);
        assert_eq!((disruptions(&mut world), progressing(&world)), (vec![], "RolledBack".into()), "{sample}");
    }
}

#[test]
fn a_waiting_member_joins_with_the_pod_that_it_has() {
    let mut world = open("e0040595/waiting");
    assert_eq!(
        world.view().members.iter().filter(|m| m.member.waiting && m.pod.present().is_some()).count(),
        1
    );
    assert_eq!(disruptions(&mut world), ["AdmitMember"]);
}

#[test]
fn the_copies_of_secrets_and_the_secrets_of_clients_are_used() {
    for sample in ["809b855/secret-copies", "732be9be/jwt"] {
        let root = cluster(sample).root.unwrap();
        assert_eq!(root.kept.password.map(SpecPassword::Usable), Some(root.wanted), "{sample}");
    }
    let jwt = cluster("732be9be/jwt").jwt.unwrap();
    assert!(matches!(jwt.copy, Signed::Present(key) if jwt.wanted == SpecPassword::Usable(key.id)));
    let clients = cluster("e0040595/clients").clients;
    assert!(matches!(&clients[0].secret, Signed::Present(secret) if secret.is_current), "{clients:?}");
}

#[test]
fn a_new_cluster_adopts_a_volume_by_its_member_record() {
    let pvc: PersistentVolumeClaim = serde_json::from_value(load("6b6a3867/retained").0.remove(0)).unwrap();
    let stored: Value = serde_json::from_str(&pvc.annotations()[labels::MEMBER]).unwrap();
    assert_eq!(json!(VolumeRecord::of(&pvc.metadata)), stored);

    let name = pvc.labels()[labels::COMPONENT].clone();
    let left = Leftovers { name, member: None, pod: None, pvc: Some(CacheEntry::decoded(Arc::new(pvc))) };
    let cluster = json!({"metadata": {"name": "db", "namespace": "tenant", "uid": "new"}, "spec": {"version": "3.6.16"}});
    let former = adoption::view(&left, &serde_json::from_value(cluster).unwrap()).unwrap();
    assert_eq!((former.pvc, former.obstacle), (Ownership::Orphan, None));
    assert_eq!(json!(former.cluster_id.unwrap().to_string()), stored["clusterID"]);
}

#[test]
fn the_volumes_of_a_recovered_cluster_get_the_time_of_that_recovery() {
    let mut world = open("809b855/recovered");
    disruptions(&mut world);
    for pvc in world.all("PersistentVolumeClaim") {
        let pvc: PersistentVolumeClaim = serde_json::from_value(pvc).unwrap();
        assert!(VolumeRecord::of(&pvc.metadata).unwrap().recovery.is_some());
    }
}

#[test]
fn a_restore_keeps_the_time_that_its_target_was_resolved_with() {
    let restore = recorded("732be9be/restored").in_place.unwrap();
    assert!(restore.requested.is_some_and(|time| Some(time) < restore.replaced_at), "{restore:?}");
    assert!(restore.restored.unwrap().contains("one.db"));
}

#[test]
fn requests_keep_their_age_and_an_expired_one_does_nothing() {
    let blocked = recorded("15dba874/requests-blocked");
    for request in [blocked.restore_request, blocked.recovery_request] {
        assert!(
            matches!(request, Some(Request { blocked_since: Some(_), expired: None, .. })),
            "{request:?}"
        );
    }
    let mut world = open("15dba874/requests-expired");
    assert_eq!(disruptions(&mut world), [""; 0]);
    assert!(world.status().restore_request.unwrap().expired.is_some());
}

#[test]
fn a_cluster_that_waits_for_authentication_keeps_waiting() {
    let mut world = open("15dba874/auth-pending");
    assert_eq!(disruptions(&mut world), [""; 0]);
    assert!(world.status().auth_pending);
}
