//! Taking over clusters of the Go operator, and migrated ones.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a helper of a test ends it at its first surprise"
)]

#[path = "../../../../../tests/fixtures/go-operator/load.rs"]
mod go_operator;

use etcd_operator_api::{DriftMode, conditions, labels};
use etcd_operator_core::{
    disk::SNAPSHOT_COUNT, memory::ClusterMemory, topics::rollout::log_padding::BATCH, view::JoinInstruction,
};
use serde_json::{Value, json};

use super::{world::World, *};
use crate::resources;

const NOW: Time = Time(1_790_000_000_000);

#[test]
fn members_that_run_get_notes_and_keep_their_pods() {
    let mut world = World::new(go_operator::running(), NOW);
    let specs = |world: &World| world.all("Pod").map(|pod| pod["spec"].clone()).collect::<Vec<_>>();
    let before = specs(&world);
    // Right after the operator's start no member has been asked.
    assert_eq!(
        world.run(),
        [
            "PatchPod",
            "PatchPod",
            "PatchPod",
            "Record",
            "Record",
            "Record",
            "RepairObject",
            "TidyMetadata",
            "TidyMetadata",
            "TidyMetadata"
        ]
    );
    world.observe();
    assert_eq!(world.run(), [""; 0]);
    assert_eq!(specs(&world), before);
    let status = world.status();
    assert_eq!(status.drift, Some(DriftMode::Rolled));
    assert!(conditions::is_true(&status.conditions, conditions::AVAILABLE), "{:?}", status.conditions);
    let progressing = conditions::find(&status.conditions, conditions::PROGRESSING).unwrap();
    assert_eq!(progressing.reason, "Reconciled");
}

/// As etcd-migrate leaves a cluster of the API before this one.
fn migrated() -> World {
    let list = include_str!("../../../../../tests/fixtures/migrated.yaml");
    let mut list: Value = serde_saphyr::from_str(list).unwrap();
    let mut objects: Vec<Value> = serde_json::from_value(list["items"].take()).unwrap();
    objects.sort_by_key(|object| object["kind"] != "EtcdCluster");
    for object in &mut objects {
        // It reaches Pods and volumes in place, as in any cluster.
        for part in ["spec", "status"] {
            let part = &mut object[part];
            let holder = if part["observed"].is_object() { &mut part["observed"] } else { part };
            if let Some(fields) = holder.as_object_mut() {
                fields.remove("additionalMetadata");
            }
        }
        if let Some(notes) = object["metadata"]["annotations"].as_object_mut() {
            notes.remove(labels::ADDITIONAL_METADATA);
        }
    }
    World::new(objects, NOW)
}

#[test]
fn only_a_migrated_cluster_may_have_members_that_do_not_check_each_other() {
    let mut cluster = migrated().get::<EtcdCluster>("EtcdCluster", "db");
    assert_eq!(crate::convert::observed::cluster(&cluster).refused, []);
    cluster.status = None;
    assert!(
        crate::convert::observed::cluster(&cluster).refused[0].why.contains("only for migrated clusters")
    );
}

#[test]
fn an_adopted_member_keeps_any_form_of_its_own_name_in_its_peer_url_and_takes_no_other() {
    let mut member = migrated().get::<EtcdMember>("EtcdMember", "db-0");
    let mut url = |host: &str| {
        member.annotations_mut().insert(labels::PEER_HOST.to_owned(), host.to_owned());
        resources::peer_url(&member)
    };
    for own in ["db-0.db-headless", "db-0.db-headless.tenant", "db-0.db-headless.tenant.svc.cluster.local"] {
        assert_eq!(url(own), format!("https://{own}:2380"));
    }
    for other in
        ["", "db-0", "db-1.db-headless", "db-0.db-headless.other.svc", "db-0.db-headless.tenant.svc.a,b"]
    {
        assert_eq!(url(other), "https://db-0.db-headless.tenant.svc:2380");
    }
}

// A tool that applies an older copy of the object removes it as well.
#[test]
fn an_adopted_member_starts_on_its_data_after_somebody_has_removed_the_annotation_that_told_where_it_is() {
    let mut world = migrated();
    let remove = |world: &mut World| {
        let names: Vec<String> =
            world.all("EtcdMember").map(|m| m["metadata"]["name"].as_str().unwrap().to_owned()).collect();
        for name in &names {
            let change = json!({"metadata": {"annotations": {labels::DATA_DIR_SUBPATH: null}}});
            world.patch("EtcdMember", name, &change);
        }
    };
    // Even before this operator has seen it: the Pods that run tell.
    remove(&mut world);
    world.run();
    world.observe();
    world.run();
    for object in world.all("EtcdMember") {
        let member: EtcdMember = serde_json::from_value(object).unwrap();
        let instruction = JoinInstruction::Existing { initial_cluster: String::new() };
        let pod = json!(resources::pod(&member, &PodSettings::default(), &instruction).unwrap());
        let args = pod["spec"]["containers"][0]["args"].to_string();
        assert!(args.contains("--data-dir=/var/lib/etcd/default.etcd"), "{args}");
    }
}

#[test]
fn a_migrated_cluster_is_taken_over_with_the_pods_that_it_has() {
    let mut world = migrated();
    let specs = |world: &World| world.all("Pod").map(|pod| pod["spec"].clone()).collect::<Vec<_>>();
    let before = specs(&world);
    let mut done = world.run();
    world.observe();
    done.extend(world.run());
    done.retain(|name| !["PatchPod", "PutBudget", "Record", "RepairObject", "TidyMetadata"].contains(name));
    assert_eq!(done, [""; 0]);
    assert_eq!(specs(&world), before);
    let status = world.status();
    assert_eq!(status.drift, Some(DriftMode::Rolled));
    assert!(conditions::is_true(&status.conditions, conditions::AVAILABLE), "{:?}", status.conditions);
}

// Members of the Go operator mount the Secrets that the spec names. The operator makes its copies, and nobody restarts.
#[test]
fn members_with_certificates_keep_their_pods_and_their_secrets() {
    let mut objects = go_operator::running();
    let (name, namespace) = (&objects[0]["metadata"]["name"], &objects[0]["metadata"]["namespace"]);
    let mut secret = tls::tests::secret(name.as_str().unwrap(), namespace.as_str().unwrap());
    let reference = json!({"name": "s"});
    let of_cluster = json!({"client": {"serverSecretRef": reference}, "peer": {"secretRef": reference}});
    let of_member = json!({"clientServerSecretRef": reference, "peerSecretRef": reference});
    for object in &mut objects {
        match object["kind"].as_str() {
            Some("EtcdCluster") => object["spec"]["tls"] = of_cluster.clone(),
            Some("EtcdMember") => object["spec"]["tls"] = of_member.clone(),
            _ => {}
        }
    }
    json_patch::merge(&mut secret, &json!({"apiVersion": "v1", "kind": "Secret"}));
    objects.push(secret);
    let mut world = World::new(objects, NOW);
    let mut done = world.run();
    world.observe();
    done.extend(world.run());
    done.retain(|name| !["PatchPod", "Record", "RepairObject", "TidyMetadata"].contains(name));
    assert_eq!(done, ["PutCertificates", "PutCertificates"]);
    assert_eq!(world.status().drift, Some(DriftMode::Rolled), "the copies hold what they have");
    assert!(world.all("EtcdMember").all(|member| member["spec"]["tls"] == of_member));
    assert!(
        world.status().certificates.is_some_and(|c| c.client_expires.is_some() && c.peer_expires.is_some())
    );
}

// The instruction that their Pods are given is read by nobody: their command line has its own, and no variable.
#[test]
fn the_join_instruction_changes_nothing_at_the_next_start_of_their_containers() {
    for pod in go_operator::running().iter().filter(|o| o["kind"] == "Pod") {
        let spec = pod["spec"].to_string();
        assert!(!spec.contains("fieldRef") && !spec.contains("$("), "{spec}");
    }
}

#[test]
fn clients_keep_every_voter_also_where_no_pod_has_the_label_and_there_is_no_budget() {
    let mut objects = go_operator::running();
    objects.retain(|o| o["kind"] != "PodDisruptionBudget");
    for pod in objects.iter_mut().filter(|o| o["kind"] == "Pod") {
        json_patch::merge(pod, &json!({"metadata": {"labels": {labels::ROLE: null}}}));
    }
    // Each step is checked where it is carried out.
    let mut world = World::new(objects, NOW);
    let mut done = world.run();
    world.observe();
    done.extend(world.run());
    let at = |step| done.iter().rposition(|name| *name == step);
    assert!(at("PatchPod").is_some() && at("PatchPod") < at("RepairObject"), "{done:?}");
}

#[test]
fn a_paused_cluster_stays_paused_and_wakes_on_its_volume() {
    let mut world = World::new(go_operator::paused(), NOW);
    assert_eq!(world.run(), ["Record", "RepairObject", "TidyMetadata"]);
    let paused = world.status();
    assert_eq!(conditions::find(&paused.conditions, conditions::AVAILABLE).unwrap().reason, "Paused");
    world.edit(&json!({"replicas": 3}));
    assert_eq!(world.run(), ["CreatePod", "PutBudget", "PutBudget", "WakeMember"]);
    assert!(
        world.all("EtcdMember").all(|m| m["metadata"]["annotations"].is_null()),
        "no restart is permitted"
    );
}

#[test]
fn an_edit_that_was_never_rolled_waits_for_the_next_edit_that_means_something() {
    let mut world = World::new(go_operator::edited(), NOW);
    let drift = |world: &World| world.status().drift;
    assert_eq!(world.run(), ["PatchPod", "Record", "RepairObject", "TidyMetadata"]);
    world.observe();
    assert_eq!((world.run(), drift(&world)), (vec![], Some(DriftMode::Accepted)));
    let status = world.status();
    let progressing = conditions::find(&status.conditions, conditions::PROGRESSING).unwrap();
    assert!(progressing.message.contains("edited-n6rfk"), "{}", progressing.message);

    // Another operator process, and the same spec in other words.
    world.memory = ClusterMemory::new(NOW, None);
    world.edit(
        &json!({"resources": {"requests": {"cpu": "250m"}}, "storage": {"size": "2Gi"}, "tolerations": [],
        "options": {"logLevel": "info"}}),
    );
    assert_eq!(world.run(), [""; 0]);
    world.observe();
    assert_eq!((world.run(), drift(&world)), (vec![], Some(DriftMode::Accepted)));

    world.edit(&json!({"replicas": 3}));
    assert_eq!(world.run(), ["CreateMember", "PutBudget"]);
    assert_eq!(drift(&world), Some(DriftMode::Accepted));

    world.edit(&json!({"replicas": 1, "options": {"logLevel": "warn"}}));
    assert_eq!((world.run(), drift(&world)), (vec!["PadLog", "PutBudget"], Some(DriftMode::Rolled)));
    // The rollout brings the snapshot count that fits the volume.
    (0..=SNAPSHOT_COUNT / BATCH).for_each(|_| world.memory.padded());
    assert_eq!(world.run(), ["RollMember"]);
}
