//! From a member to its PVC, and from that PVC alone back to the member.

use serde_json::{Value, json};

use etcd_operator_api::WhenDeleted::{Delete, Retain};

use super::*;
use crate::resources::NewMember;

fn cluster(uid: &str, change: Value) -> EtcdCluster {
    let mut cluster =
        json!({"metadata": {"namespace": "ns", "name": "db", "uid": uid}, "spec": {"version": "3.6.16"}});
    json_patch::merge(&mut cluster, &change);
    serde_json::from_value(cluster).unwrap()
}

fn formed(uid: &str, spec: Value) -> EtcdCluster {
    cluster(uid, json!({"spec": spec, "status": {"clusterID": "00000000000000c1"}}))
}

fn member(
    left: &Leftovers,
    like: Option<&EtcdMember>,
    cluster: &EtcdCluster,
) -> Result<EtcdMember, BuildError> {
    super::member(left, like, cluster, &PodSettings::default())
}

fn deletes() -> Value {
    json!({"storage": {"whenDeleted": "Delete"}})
}

fn member_of(cluster: &EtcdCluster, seed: bool) -> EtcdMember {
    let mut member = resources::member(
        cluster,
        &ObservedClusterSpec::from(&cluster.spec),
        NewMember { name: "db-x7k2p", seed },
    )
    .unwrap();
    member.metadata.uid = Some("member".into());
    member
}

fn pvc_of(member: &EtcdMember, cluster: &EtcdCluster) -> ObjectMeta {
    let meta =
        volume_record::wanted(&resources::pvc(member).unwrap().metadata, member, cluster, Retain, false);
    ObjectMeta { uid: Some("pvc".into()), ..meta }
}

fn owners_of(meta: &ObjectMeta) -> Vec<&str> {
    meta.owner_references.iter().flatten().map(|owner| owner.uid.as_str()).collect()
}

/// The PVC as a backup tool puts it back, and nothing else.
fn restored(meta: &ObjectMeta) -> Leftovers {
    let metadata = ObjectMeta { uid: Some("restored".into()), owner_references: None, ..meta.clone() };
    let pvc = CacheEntry::decoded(Arc::new(PersistentVolumeClaim { metadata, ..Default::default() }));
    Leftovers { name: "db-x7k2p".into(), member: None, pod: None, pvc: Some(pvc) }
}

#[test]
fn the_stored_record_of_a_seed_has_the_cluster_id_that_it_will_form() {
    let options = json!({"quotaBackendBytes": 204 << 20, "snapshotCount": 170});
    let new = cluster("old", json!({"spec": {"options": options}}));
    let seed = member_of(&new, true);
    let text = &pvc_of(&seed, &new).annotations.unwrap()[labels::MEMBER];
    let record = json!({"clusterID": format!("{:016x}", resources::seed_cluster_id(&seed)), "namespace": "ns", "version": "3.6.16",
        "memberUID": "member", "quotaBackendBytes": 204 << 20, "snapshotCount": 170,
        "podSettings": {"resources": {"requests": {"cpu": "1e-1", "memory": "134217728e0"}}}});
    assert_eq!(serde_json::from_str::<Value>(text).unwrap(), record);
}

#[test]
fn a_member_is_built_again_from_its_pvc_with_its_address_its_data_and_its_quota() {
    let old = formed("old", json!({"version": "3.6.4", "options": {"quotaBackendBytes": 8_000_000_000_i64}}));
    let mut before = member_of(&old, false);
    before.spec.tls = serde_json::from_value(json!({"peerSecretRef": {"name": "db-peer-copy-b"}})).unwrap();
    let migrated =
        [(labels::HEADLESS_SERVICE_NAME, "db-headless"), (labels::DATA_DIR_SUBPATH, "default.etcd")];
    before.annotations_mut().extend(migrated.map(|(key, value)| (key.to_owned(), value.to_owned())));
    let (left, new) = (restored(&pvc_of(&before, &old)), cluster("new", json!({})));
    let seen = view(&left, &new).unwrap();
    assert_eq!((seen.pvc, seen.obstacle, seen.cluster_id.unwrap().0), (Ownership::Orphan, None, 0xc1));
    let again = member(&left, None, &new).unwrap();
    assert_eq!(resources::peer_url(&again), "https://db-x7k2p.db-headless.ns.svc:2380");
    assert_eq!(
        resources::flags::args(&again)
            .unwrap()
            .iter()
            .filter(|arg| !arg.contains("token"))
            .collect::<Vec<_>>(),
        resources::flags::args(&before)
            .unwrap()
            .iter()
            .filter(|arg| !arg.contains("token"))
            .collect::<Vec<_>>()
    );
    assert_eq!((again.spec.version.as_str(), owners_of(&again.metadata)), ("3.6.4", vec!["new"]));
    assert_eq!(again.spec.options.unwrap().quota_backend_bytes, Some(8_000_000_000));
}

#[test]
fn another_namespace_and_another_snapshot_are_obstacles_and_the_same_snapshot_is_none() {
    let from = |file: &str| json!({"bootstrap": {"restore": {"source": {"pvc": {"claimName": "c", "subPath": file}}}}});
    let old = formed("old", from("a.db"));
    let left = restored(&pvc_of(&member_of(&old, false), &old));
    let obstacle = |change| view(&left, &cluster("new", change)).unwrap().obstacle;
    assert_eq!((obstacle(json!({"spec": from("a.db")})), obstacle(json!({}))), (None, None));
    assert_eq!(obstacle(json!({"spec": from("b.db")})), Some(AdoptionBlocker::RestoreSource));
    assert_eq!(
        obstacle(json!({"metadata": {"namespace": "copy"}})),
        Some(AdoptionBlocker::Namespace("ns".into()))
    );
}

#[test]
fn a_pvc_that_is_being_deleted_is_of_a_former_cluster_only_if_it_is_older_than_this_one() {
    let at = |second: u8| json!(format!("2026-01-01T00:00:0{second}Z"));
    let time = |second| serde_json::from_value(at(second)).unwrap();
    let new = cluster("new", json!({"metadata": {"creationTimestamp": at(5)}}));
    let seen = |creation_timestamp, deletion_timestamp| {
        let meta = pvc_of(&member_of(&new, true), &new);
        view(&restored(&ObjectMeta { creation_timestamp, deletion_timestamp, ..meta }), &new).map(|f| f.pvc)
    };
    assert_eq!(seen(time(5), time(9)), None);
    assert_eq!(seen(time(4), time(9)), Some(Ownership::Taken));
    assert_eq!(seen(time(5), None), Some(Ownership::Orphan));
}

#[test]
fn the_owners_of_a_pvc_follow_the_spec_unless_a_person_has_removed_them() {
    let specs = [deletes(), json!({})];
    let [deletes, retaining] = specs.clone().map(|spec| formed("c", spec));
    let member = member_of(&deletes, false);
    let follow = |pvc: &ObjectMeta, cluster| volume_record::wanted(pvc, &member, cluster, Retain, false);
    let owned = pvc_of(&member, &deletes);
    assert_eq!((owners_of(&owned), &follow(&owned, &deletes)), (vec!["member", "c"], &owned));
    let retained = follow(&owned, &retaining);
    assert!(owners_of(&retained).is_empty() && owners::is_of_member(&retained, &member));
    assert!(
        retained.annotations.as_ref().unwrap()["argocd.argoproj.io/sync-options"].contains("Prune=false")
    );
    assert_eq!(owners_of(&follow(&retained, &deletes)), ["member", "c"]);
    for unformed in specs.map(|spec| cluster("c", json!({ "spec": spec }))) {
        let seed = member_of(&unformed, true);
        let empty = pvc_of(&seed, &unformed);
        assert_eq!(owners_of(&empty), ["member"], "it has no data yet");
        let used = volume_record::wanted(&empty, &seed, &deletes, Retain, false);
        assert_eq!(owners_of(&used), ["member", "c"]);
        assert_eq!(
            owners_of(&volume_record::wanted(&used, &seed, &unformed, Retain, false)),
            ["member", "c"]
        );
    }
    assert_eq!(
        ObservedClusterSpec::from(&retaining.spec),
        ObservedClusterSpec::from(&deletes.spec),
        "no member follows it"
    );

    let kept = ObjectMeta { owner_references: None, ..owned };
    assert!(!owners::is_of_member(&kept, &member));
    assert_eq!(follow(&follow(&kept, &retaining), &deletes), kept);
}

#[test]
fn without_a_word_in_the_spec_a_pvc_of_the_go_operator_or_an_earlier_release_loses_its_owners() {
    let cluster = formed("c", json!({}));
    let member = member_of(&cluster, false);
    let of_go = ObjectMeta { uid: Some("pvc".into()), ..resources::pvc(&member).unwrap().metadata };
    for owned in [of_go, pvc_of(&member, &formed("c", deletes()))] {
        assert!(owners::has_owner(&owned));
        let kept = volume_record::wanted(&owned, &member, &cluster, Retain, false);
        assert!(owners_of(&kept).is_empty() && owners::is_of_member(&kept, &member));
        let seen = view(&restored(&kept), &self::cluster("new", json!({}))).unwrap();
        assert_eq!((seen.pvc, seen.obstacle, seen.cluster_id.unwrap().0), (Ownership::Orphan, None, 0xc1));
    }
}

#[test]
fn secrets_stay_with_the_volumes_unless_the_spec_says_otherwise() {
    let stay = |storage| owners::of_secret(&formed("c", json!({ "storage": storage })), Retain).is_empty();
    assert!(stay(json!({})) && stay(json!({"medium": "Memory", "whenDeleted": "Retain"})));
    assert!(!stay(json!({"whenDeleted": "Delete"})) && !stay(json!({"medium": "Memory"})));
}

#[test]
fn volumes_are_not_adopted_into_memory_nor_served_without_their_mtls_unasked() {
    let old = formed("old", json!({}));
    let mut before = member_of(&old, false);
    let mutual = json!({"clientServerSecretRef": {"name": "db-server-copy-a"}, "clientMTLS": true});
    before.spec.tls = serde_json::from_value(mutual).unwrap();
    let left = restored(&pvc_of(&before, &old));
    let obstacle = |change| view(&left, &cluster("new", change)).unwrap().obstacle;
    assert_eq!(obstacle(json!({"spec": {"storage": {"medium": "Memory"}}})), Some(AdoptionBlocker::Medium));
    let server_only = json!({"tls": {"client": {"serverSecretRef": {"name": "s"}}}});
    for change in [json!({ "spec": server_only }), json!({})] {
        assert_eq!(obstacle(change.clone()), None);
        assert_eq!(member(&left, None, &cluster("new", change)).unwrap().spec.tls, before.spec.tls);
    }
}

#[test]
fn a_cluster_that_is_applied_again_with_zero_replicas_starts_no_member() {
    let old = formed("old", json!({}));
    let left = restored(&pvc_of(&member_of(&old, false), &old));
    let is_dormant = |replicas: i32| {
        member(&left, None, &cluster("new", json!({"spec": {"replicas": replicas}}))).unwrap().spec.dormant
    };
    assert!(is_dormant(0) && !is_dormant(1));
}

#[test]
fn an_existing_pvc_gets_the_record_and_a_fenced_one_its_mark() {
    let cluster = formed("c", json!({}));
    let member = member_of(&cluster, true);
    let released = resources::pvc(&member).unwrap().metadata;
    let recorded = volume_record::wanted(&released, &member, &cluster, Retain, false);
    assert_eq!(VolumeRecord::of(&recorded).unwrap().cluster_id, "00000000000000c1");
    for (phase, marked) in [("Fencing", true), ("Recovered", true), ("Cancelled", false)] {
        let mut recovering = json!(cluster);
        recovering["status"]["recovery"] = json!({"request": "r", "survivor": "other", "phase": phase,
            "others": ["db-x7k2p"], "begun": "2026-01-01T00:00:00Z"});
        let wanted = volume_record::wanted(
            &recorded,
            &member,
            &serde_json::from_value(recovering).unwrap(),
            Retain,
            false,
        );
        assert_eq!(owners::is_left_behind(&wanted), marked, "{phase}");
    }
}

#[test]
fn a_restored_etcdmember_forgets_the_uids_and_generations_of_its_former_life() {
    let (old, new) = (formed("old", deletes()), formed("new", deletes()));
    let mut member = member_of(&old, true);
    let pvc = pvc_of(&member, &old);
    member.metadata.owner_references = None;
    member.metadata.generation = Some(1);
    member.annotations_mut().insert(labels::POD_GENERATION.into(), "5".into());
    member.status = serde_json::from_value(json!({"pvcUID": "pvc", "memberID": "00000000000000a1"})).unwrap();
    let adopt =
        |member: &EtcdMember| EtcdMember { metadata: owned(&restored(&pvc), member, &new), ..member.clone() };
    assert_eq!(resources::data_uid(&adopt(&member)), Some("pvc"), "only its owner was lost");

    member.metadata.uid = Some("restored".into());
    let adopted = adopt(&member);
    let seen = crate::convert::observed::member(&adopted);
    assert_eq!((seen.adopted, seen.seed, seen.pod_generation, seen.recorded.pvc_uid), (true, false, 0, None));
    let found = restored(&pvc).open(&new).1.unwrap().metadata.clone();
    assert_eq!(
        volume_record::wanted(&found, &adopted, &new, Retain, false),
        found,
        "etcd has not answered from it"
    );
    assert_eq!(owners_of(&volume_record::wanted(&found, &adopted, &new, Retain, true)), ["restored", "new"]);
}

#[test]
fn a_pod_of_a_former_etcdmember_is_outdated_only_if_its_member_cannot_get_its_settings() {
    let old = formed("old", json!({"priorityClassName": "high"}));
    let before = member_of(&old, false);
    let mut pod = Pod::default();
    pod.annotations_mut().insert(labels::MEMBER_SPEC.into(), member_spec(&before));
    let left = restored(&pvc_of(&before, &old));
    let outdated = |change| {
        crate::convert::observed::pod(&pod, &member(&left, None, &cluster("new", change)).unwrap()).outdated
    };
    assert!(!outdated(
        json!({"spec": {"replicas": 5, "storage": {"size": "2Gi"}, "priorityClassName": "high"}})
    ));
    assert!(outdated(json!({})));
}

#[test]
fn a_cached_pod_lacks_certificates_only_if_it_was_created_with_others() {
    use crate::cache::Watched as _;
    let mut member = member_of(&formed("c", json!({})), false);
    let with = |name| serde_json::from_value(json!({"peerSecretRef": {"name": name}})).unwrap();
    member.spec.tls = with("old");
    let mut pod = Pod::default();
    assert!(!lacks_certificates(&pod, &member), "an earlier release has created it");
    pod.annotations_mut().insert(labels::CERTIFICATES.into(), certificates(&member));
    pod.prune();
    assert!(!lacks_certificates(&pod, &member));
    member.spec.tls = with("new");
    assert!(lacks_certificates(&pod, &member) && lacks_peer_certificate(&pod, &member));
    pod.annotations_mut().insert(labels::CERTIFICATES.into(), "client,new".into());
    assert!(lacks_certificates(&pod, &member) && !lacks_peer_certificate(&pod, &member));
}

#[test]
fn a_volume_records_the_last_recovery_also_after_the_status_has_forgotten_its_details() {
    let recovery = |phase: &str| json!({"request": "r", "survivor": "other", "phase": phase, "begun": "1970-01-01T00:00:07Z"});
    let recorded = |mut status: serde_json::Value| {
        status["clusterID"] = json!("00000000000000c1");
        let then = cluster("c", json!({"status": status}));
        view(&restored(&pvc_of(&member_of(&then, false), &then)), &then).unwrap().recovered.map(|at| at.0)
    };
    assert_eq!(recorded(json!({})), None);
    assert_eq!(recorded(json!({"recovery": recovery("Recovered")})), Some(7_000));
    assert_eq!(
        recorded(json!({"recovery": recovery("Cancelled"), "recoveredAt": "1970-01-01T00:00:03Z"})),
        Some(3_000)
    );
}

#[test]
fn an_adopted_member_keeps_the_size_quota_and_snapshot_count_of_its_volume() {
    let options = json!({"quotaBackendBytes": 3_000_000_000_i64, "snapshotCount": 170});
    let old = formed("old", json!({"storage": {"size": "8Gi"}, "options": options}));
    let before = member_of(&old, false);
    let pvc = PersistentVolumeClaim { metadata: pvc_of(&before, &old), ..resources::pvc(&before).unwrap() };
    let left =
        Leftovers { pvc: Some(CacheEntry::decoded(Arc::new(pvc))), ..restored(&ObjectMeta::default()) };
    let adopted = member(&left, None, &formed("new", json!({}))).unwrap().spec;
    assert_eq!((adopted.storage.size.0.as_str(), json!(adopted.options)), ("8Gi", options));
}

/// The Pod settings of a member that is built from the PVC of `old`, and those of `expected`.
fn settings_after(old: &EtcdCluster, spec: Value, expected: Value) -> [String; 2] {
    let left = restored(&pvc_of(&member_of(old, false), old));
    let adopted = member(&left, None, &cluster("new", json!({ "spec": spec }))).unwrap();
    [ObservedClusterSpec::from(&adopted.spec), ObservedClusterSpec::from(&formed("c", expected).spec)]
        .map(|spec| spec_diff::blueprint(&spec).pod)
}

#[test]
fn an_adopted_member_has_the_last_good_settings_also_if_its_cluster_was_deleted_during_a_rollout() {
    let good = json!({"resources": {"limits": {"memory": "1Gi"}}, "options": {"logLevel": "warn"},
        "tolerations": [{"key": "etcd"}], "nodeSelector": {"pool": "etcd"}});
    let bad = json!({"resources": {"requests": {"cpu": "500"}}, "imageTagSuffix": "-typo", "priorityClassName": "typo",
        "tolerations": [{"key": "etcd"}], "nodeSelector": {"pool": "etcd", "disk": "typo"}});
    let settled = formed("old", good.clone());
    let status = json!({"clusterID": "00000000000000c1", "lastGood": {"spec": ObservedClusterSpec::from(&settled.spec)}});
    for old in [cluster("old", json!({"spec": bad, "status": status})), settled] {
        let [has, expected] = settings_after(&old, bad.clone(), good.clone());
        assert_eq!(has, expected);
    }
}

#[test]
fn a_record_gives_a_pod_nothing_that_admission_has_not_allowed_in_the_spec() {
    let granted = json!({"priorityClassName": "system-node-critical", "tolerations": [{"operator": "Exists"}],
        "nodeSelector": {"role": "control-plane"}, "podSecurityContext": {"runAsUser": 0},
        "imagePullSecrets": [{"name": "other"}], "options": {"jwt": {"signMethod": "ES256", "secretRef": {"name": "other"}}},
        "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms":
            [{"matchExpressions": [{"key": "role", "operator": "Exists"}]}]}}}});
    let asked = json!({"priorityClassName": "tenant", "tolerations": [{"key": "dedicated"}]});
    let [has, expected] = settings_after(&formed("old", granted), asked.clone(), json!({}));
    assert_eq!(has, expected);
    for refused in
        [json!({"imageRepository": "example.com/etcd"}), json!({"options": {"autoCompactionRetention": "x"}})]
    {
        let [has, expected] = settings_after(&formed("old", refused), asked.clone(), asked.clone());
        assert_eq!(has, expected);
    }
}

#[test]
fn a_record_without_settings_is_adopted_with_those_of_the_spec_and_gets_them_in_one_write() {
    let old = formed("old", json!({"resources": {"limits": {"cpu": "0.5"}}}));
    let before = member_of(&old, false);
    let mut pvc = pvc_of(&before, &old);
    let record = VolumeRecord { pod_settings: None, ..VolumeRecord::of(&pvc).unwrap() };
    pvc.annotations.as_mut().unwrap().insert(labels::MEMBER.into(), json!(record).to_string());
    let new = cluster("new", json!({"spec": {"priorityClassName": "high"}}));
    assert_eq!(
        member(&restored(&pvc), None, &new).unwrap().spec.priority_class_name.as_deref(),
        Some("high")
    );
    let written = volume_record::wanted(&pvc, &before, &old, Retain, false);
    assert!(written != pvc && volume_record::wanted(&written, &before, &old, Retain, false) == written);
}

#[test]
fn a_restore_of_the_newest_data_of_this_cluster_adopts_its_volumes() {
    let old = formed("old", json!({}));
    let left = restored(&pvc_of(&member_of(&old, false), &old));
    let adopts = |target: Value| {
        let source = json!({"pvc": {"claimName": "backups"}, "target": target});
        let new = cluster("new", json!({"spec": {"bootstrap": {"restore": {"source": source}}}}));
        view(&left, &new).unwrap().obstacle.is_none()
    };
    assert!(adopts(json!({"latest": true, "allowEmpty": true})));
    assert!(!adopts(json!({"latest": true})), "as in a clone of another cluster's folder");
    for (name, is_this) in
        [("db", true), ("ns/db", true), ("00000000000000c1", true), ("prod/db", false), ("c2", false)]
    {
        assert_eq!(adopts(json!({"latest": true, "cluster": name})), is_this, "{name}");
    }
    assert!(!adopts(json!({"revision": 7})) && !adopts(json!({"time": "2026-01-01T00:00:00Z"})));
}

#[test]
fn the_operators_default_decides_only_for_a_spec_without_when_deleted() {
    for (when_deleted, default, is_retained) in [
        (None, Retain, true),
        (None, Delete, false),
        (Some(Retain), Delete, true),
        (Some(Delete), Retain, false),
    ] {
        let cluster = formed("c", json!({"storage": {"whenDeleted": when_deleted}}));
        assert_eq!(cluster.spec.storage.retains(default), is_retained);
        assert_eq!(owners::of_secret(&cluster, default).is_empty(), is_retained);
    }
}
