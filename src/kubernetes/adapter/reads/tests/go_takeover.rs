//! Taking over clusters of the Go operator: from stored objects through views to decisions, each carried out on the objects,
//! until there is nothing left to do.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a helper of a test ends it at its first surprise"
)]

#[path = "../../../../../tests/fixtures/go-operator/load.rs"]
mod go_operator;

use etcd_operator_api::{DriftMode, EtcdClusterStatus, conditions, labels};
use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, MemberAction, MemberDecision},
    cluster::decide,
    disk::SNAPSHOT_COUNT,
    etcd::{ListedMember, MemberList, MemberStatus, Probe},
    guard::GuardReport,
    member,
    memory::ClusterMemory,
    observed::ObservedMember,
    situation::{MemberSituation, ObservedList},
    status::report,
    time::Time,
    topics::rollout::log_padding::BATCH,
    view::{JoinInstruction, ServiceKind},
};
use k8s_openapi::api::{
    core::v1::{Secret, Service},
    policy::v1::PodDisruptionBudget,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::*;
use crate::{
    access::secret_state::{SecretData, SecretState},
    adapter::{member::pod_change, owned::OwnedObject},
    convert::{status, volume_record},
    resources::{self, metadata::changed, owned::OwnedKind as _, pdb::disruption_budget, service::service},
};

const NOW: Time = Time(1_790_000_000_000);

/// Effects that are carried out here. At any other one the test ends.
const KNOWN: [&str; 7] =
    ["PatchPod", "PutBudget", "PutCertificates", "Record", "RecordVolume", "RepairObject", "WakeMember"];

struct World {
    key: ClusterKey,
    objects: Vec<Value>,
    memory: ClusterMemory,
}

impl World {
    fn new(objects: Vec<Value>) -> Self {
        let text = |field: &str| objects[0]["metadata"][field].as_str().unwrap().to_owned();
        let key = ClusterKey { namespace: text("namespace"), name: text("name"), uid: text("uid").into() };
        Self { key, objects, memory: ClusterMemory::new(NOW, None) }
    }

    fn all(&self, kind: &str) -> impl Iterator<Item = &Value> {
        self.objects.iter().filter(move |o| o["kind"] == kind)
    }

    fn get<K: DeserializeOwned>(&self, kind: &str, name: &str) -> Option<Arc<K>> {
        let found = self.all(kind).find(|o| o["metadata"]["name"] == name)?;
        Some(Arc::new(serde_json::from_value(found.clone()).unwrap()))
    }

    fn patch(&mut self, kind: &str, name: &str, change: &Value) {
        let is = |o: &&mut Value| o["kind"] == kind && o["metadata"]["name"] == name;
        json_patch::merge(self.objects.iter_mut().find(is).unwrap(), change);
        // Whoever was served by a Pod before is served by it now.
        let selector: Vec<(String, Value)> = self
            .get::<Service>("Service", &names::client_service(&self.key.name))
            .map_or_else(Vec::new, |s| {
                let selector = s.spec.as_ref().and_then(|s| s.selector.clone()).unwrap_or_default();
                selector.into_iter().map(|(key, value)| (key, json!(value))).collect()
            });
        let is_selected =
            |pod: &Value| selector.iter().all(|(key, value)| pod["metadata"]["labels"][key] == *value);
        assert!(self.all("Pod").all(is_selected), "{change} takes a Pod from its clients");
    }

    fn edit(&mut self, spec: &Value) {
        let name = self.key.name.clone();
        self.patch("EtcdCluster", &name, &json!({ "spec": spec }));
    }

    fn status(&self) -> EtcdClusterStatus {
        self.get::<EtcdCluster>("EtcdCluster", &self.key.name).unwrap().status_or_default()
    }

    fn secrets(&self) -> BTreeMap<String, SecretState> {
        let cluster = self.get::<EtcdCluster>("EtcdCluster", &self.key.name);
        let members: Vec<EtcdMember> =
            self.all("EtcdMember").map(|o| serde_json::from_value(o.clone()).unwrap()).collect();
        let mut names = cluster.as_deref().map(secret_names::referenced).unwrap_or_default();
        names.extend(tls::mounted(members.iter()));
        let read =
            |name: &String| self.get("Secret", name).map(|s| Arc::new(SecretData::of(Secret::clone(&s))));
        let all = names
            .into_iter()
            .map(|name| (read(&name).map_or(SecretState::Absent, SecretState::Present), name));
        all.map(|(secret, name)| (name, secret)).collect()
    }

    fn cached_objects(&self) -> CachedObjects {
        let name = self.key.name.as_str();
        let members = self.all("EtcdMember").map(|o| {
            let object: Arc<EtcdMember> = Arc::new(serde_json::from_value(o.clone()).unwrap());
            let name = object.name_any();
            let pvc = self
                .get::<PersistentVolumeClaim>("PersistentVolumeClaim", &names::pvc(&name))
                .map(CacheEntry::decoded);
            CachedMember {
                pod: self.get::<Pod>("Pod", &name).map(CacheEntry::decoded),
                pvc,
                data_unknown: false,
                object,
            }
        });
        CachedObjects {
            cluster: self.get("EtcdCluster", name),
            snapshot: None,
            client_certificates: Vec::new(),
            schedules: Vec::new(),
            unprotected: None,
            from_member: false,
            is_saving: false,
            own: BTreeMap::from_iter(
                [
                    self.get::<Service>("Service", &names::headless_service(name)).map(|live| {
                        (
                            Owned::Service(ServiceKind::Headless),
                            OwnedObject::Object(CacheEntry::decoded(live)),
                        )
                    }),
                    self.get::<Service>("Service", &names::client_service(name)).map(|live| {
                        (Owned::Service(ServiceKind::Client), OwnedObject::Object(CacheEntry::decoded(live)))
                    }),
                    self.get::<PodDisruptionBudget>("PodDisruptionBudget", &names::disruption_budget(name))
                        .map(|live| (Owned::Pdb, OwnedObject::Object(CacheEntry::decoded(live)))),
                ]
                .into_iter()
                .flatten(),
            ),
            members: members.collect(),
            secrets: self.secrets(),
            former: vec![],
        }
    }

    /// Every member was looked at: it is a voter that serves.
    fn observe(&mut self) {
        let cached = self.cached_objects();
        let observed = view_of(&cached, &Parts::new(&cached, None), &PodSettings::default());
        let cluster_id = observed.cluster.present().unwrap().recorded.cluster_id.unwrap();
        let id = |m: &ObservedMember| m.member.recorded.member_id.unwrap();
        let listed = |m: &ObservedMember| ListedMember {
            id: id(m),
            name: m.member.name.to_string(),
            peer_urls: vec![m.member.peer_url.clone()],
            client_urls: vec![],
            is_learner: false,
        };
        let list = MemberList { cluster_id, members: observed.members.iter().map(listed).collect() };
        self.memory.on_guard_report(GuardReport::List(ObservedList::Known { at: NOW, list }));
        for m in &observed.members {
            let status = MemberStatus {
                cluster_id,
                member_id: id(m),
                is_learner: false,
                leader: Some(id(&observed.members[0])),
                term: 2,
                raft_index: 9,
                applied_index: 9,
                revision: 1,
                db_size: 1,
                db_size_in_use: 1,
                version: None,
                storage_version: None,
                downgrade_to: None,
                errors: vec![],
            };
            let observe = Probe::Answered { at: NOW, status, linearizable: true };
            self.memory.member_mut(&m.member.uid).probed(m.pod.present().unwrap().uid.clone(), observe);
        }
    }

    /// Lets every actor act until there is nothing left to do. Returns what they did, sorted.
    fn run(&mut self) -> Vec<&'static str> {
        let mut all = Vec::new();
        for _ in 0..50 {
            let before = self.objects.clone();
            let did = self.turn();
            let ends =
                did.iter().any(|name| !KNOWN.contains(name)) || (did.is_empty() && self.objects == before);
            all.extend(did);
            if ends {
                all.sort_unstable();
                return all;
            }
        }
        panic!("it never comes to rest: {all:?}");
    }

    fn turn(&mut self) -> Vec<&'static str> {
        let cached = self.cached_objects();
        let observed = Arc::new(view_of(&cached, &Parts::new(&cached, None), &PodSettings::default()));
        self.memory.situation(&observed, NOW);
        for m in &observed.members {
            let signals = self.memory.signals();
            self.memory.member_mut(&m.member.uid).probed_after(signals);
        }
        let s = self.memory.situation(&observed, NOW).unwrap();
        let cluster = cached.cluster.clone().unwrap();
        let mut did = Vec::new();
        let written = json!({ "status": status::cluster(&cluster, &report(&s), NOW) });
        self.patch("EtcdCluster", &cluster.name_any(), &written);
        if let ClusterDecision::Act(action) = decide(&s) {
            did.push(action.name());
            self.act(&cached, action);
        }
        for (cached, seen_member) in cached.members.iter().zip(&observed.members) {
            let s = self.memory.member(&observed, &seen_member.member.uid, NOW).unwrap();
            did.extend(self.act_member(cached, s));
        }
        did
    }

    fn act(&mut self, cached: &CachedObjects, action: ClusterAction) {
        let cluster = cached.cluster.as_deref().unwrap();
        match action {
            ClusterAction::Repair(object @ Owned::Service(kind)) => {
                let live = cached.own[&object].get::<Service>().unwrap();
                let wanted = service(cluster, kind, None).unwrap();
                let change = Service::repair(&live, &wanted).unwrap();
                self.patch("Service", &wanted.name_any(), &change);
            }
            ClusterAction::PutPdb { min_available, .. } => {
                let wanted = disruption_budget(cluster, min_available, None).unwrap();
                match cached.own.get(&Owned::Pdb).and_then(OwnedObject::get::<PodDisruptionBudget>) {
                    Some(live) => {
                        let change = PodDisruptionBudget::repair(&live, &wanted).unwrap();
                        self.patch("PodDisruptionBudget", &wanted.name_any(), &change);
                    }
                    None => self.objects.push(json!(wanted)),
                }
            }
            ClusterAction::PutCertificates(copy) => {
                let get = |name: &str| cached.secrets.get(name).cloned().unwrap_or_default();
                let mut secret = tls::copy(cluster, &copy, get).unwrap().unwrap();
                resources::owners::set_or_retain(&mut secret.metadata, resources::owners::of_secret(cluster));
                let mut secret = json!(secret);
                secret["kind"] = json!("Secret");
                self.objects.push(secret);
            }
            ClusterAction::WakeMember { name, .. } => {
                self.patch("EtcdMember", name.as_str(), &json!({"spec": {"dormant": false}}));
            }
            _ => {}
        }
    }

    fn act_member(&mut self, cached: &CachedMember, mut s: MemberSituation) -> Option<&'static str> {
        let name = cached.object.name_any();
        match member::decide(&s) {
            MemberDecision::Record(record) => {
                s.facts.member.recorded = record;
                let written = json!({ "status": status::member(&cached.object, &s.facts, None, NOW) });
                self.patch("EtcdMember", &name, &written);
                Some("Record")
            }
            MemberDecision::Act(action) => {
                let done = action.name();
                if let MemberAction::PatchPod { instruction, voter_label, .. } = action.clone() {
                    let live = &cached.pod.as_ref().and_then(CacheEntry::open::<Pod>).unwrap().metadata;
                    self.patch("Pod", &name, &pod_change(live, &cached.object, &instruction, voter_label));
                }
                if action == MemberAction::RepairMetadata(Owned::Pvc) {
                    let live = &cached
                        .pvc
                        .as_ref()
                        .and_then(CacheEntry::open::<PersistentVolumeClaim>)
                        .unwrap()
                        .metadata;
                    let cluster = self.cached_objects().cluster.unwrap();
                    let change = changed(live, &volume_record::wanted(live, &cached.object, &cluster, false));
                    self.patch(
                        "PersistentVolumeClaim",
                        &names::pvc(&name),
                        &json!({ "metadata": change.unwrap() }),
                    );
                    return Some("RecordVolume");
                }
                Some(done)
            }
            _ => None,
        }
    }
}

#[test]
fn members_that_run_get_notes_and_keep_their_pods() {
    let mut world = World::new(go_operator::running());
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
            "RecordVolume",
            "RecordVolume",
            "RecordVolume",
            "RepairObject"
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
    let mut list: Value = serde_yaml_ng::from_str(list).unwrap();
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
    World::new(objects)
}

#[test]
fn only_a_migrated_cluster_may_have_members_that_do_not_check_each_other() {
    let mut cluster = EtcdCluster::clone(&migrated().get("EtcdCluster", "db").unwrap());
    assert_eq!(crate::convert::observed::cluster(&cluster).refused, []);
    cluster.status = None;
    assert!(
        crate::convert::observed::cluster(&cluster).refused[0].why.contains("only for migrated clusters")
    );
}

#[test]
fn an_adopted_member_keeps_any_form_of_its_own_name_in_its_peer_url_and_takes_no_other() {
    let mut member = EtcdMember::clone(&migrated().get("EtcdMember", "db-0").unwrap());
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
        let member: EtcdMember = serde_json::from_value(object.clone()).unwrap();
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
    done.retain(|name| !["PatchPod", "PutBudget", "Record", "RecordVolume", "RepairObject"].contains(name));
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
    let secret = tls::tests::secret(name.as_str().unwrap(), namespace.as_str().unwrap());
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
    objects.push(secret);
    let mut world = World::new(objects);
    let mut done = world.run();
    world.observe();
    done.extend(world.run());
    done.retain(|name| !["PatchPod", "Record", "RecordVolume", "RepairObject"].contains(name));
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
    let mut world = World::new(objects);
    let mut done = world.run();
    world.observe();
    done.extend(world.run());
    let at = |step| done.iter().rposition(|name| *name == step);
    assert!(at("PatchPod").is_some() && at("PatchPod") < at("RepairObject"), "{done:?}");
}

#[test]
fn a_paused_cluster_stays_paused_and_wakes_on_its_volume() {
    let mut world = World::new(go_operator::paused());
    assert_eq!(world.run(), ["Record", "RecordVolume", "RepairObject"]);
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
    let mut world = World::new(go_operator::edited());
    let drift = |world: &World| world.status().drift;
    assert_eq!(world.run(), ["PatchPod", "Record", "RecordVolume", "RepairObject"]);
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
