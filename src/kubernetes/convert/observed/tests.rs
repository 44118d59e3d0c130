//! Core's views of cached objects, with the messages that real kubelets and schedulers use.

use etcd_operator_core::{
    ids::{ClusterId, MemberId},
    time::Time,
    view::{JoinInstruction, PodFailure},
};
use etcd_operator_task::{Outcome, Restored};
use serde_json::{Value, json};

use super::*;

mod injected;

fn cluster_object(extra: Value) -> EtcdCluster {
    let mut object = json!({"apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdCluster",
        "metadata": {"namespace": "ns", "name": "db", "uid": "u"}, "spec": {"version": "3.6.16"}});
    json_patch::merge(&mut object, &extra);
    serde_json::from_value(object).unwrap()
}

fn member_object(extra: Value) -> EtcdMember {
    let mut object = json!({"apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdMember",
        "metadata": {"namespace": "ns", "name": "db-x7k2p", "uid": "member-uid"},
        "spec": {"clusterName": "db", "version": "3.6.16", "storage": {}, "initialCluster": "",
            "clusterToken": "t"}});
    json_patch::merge(&mut object, &extra);
    serde_json::from_value(object).unwrap()
}

fn pod_object(extra: Value) -> Pod {
    let mut object = json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"namespace": "ns", "name": "db-x7k2p", "uid": "pod-uid",
            "labels": labels::for_member("db", "db-x7k2p"),
            "ownerReferences": [{"apiVersion": "x", "kind": "EtcdMember", "name": "db-x7k2p",
                "uid": "member-uid", "controller": true}]},
        "spec": {"containers": [{"name": "etcd", "image": "registry/etcd:v3.6.16"}]}});
    json_patch::merge(&mut object, &extra);
    serde_json::from_value(object).unwrap()
}

fn seen(extra: Value) -> PodView {
    pod(&pod_object(extra), &member_object(json!({})))
}

fn container(state: Value, last: Value, started: bool) -> Value {
    json!({"status": {"phase": "Running", "containerStatuses": [{"name": "etcd", "image": "i", "imageID": "i",
        "ready": false, "started": started, "restartCount": 3, "state": state, "lastState": last}]}})
}

#[test]
fn a_cluster_must_begin_with_a_snapshot_unless_it_may_start_empty() {
    assert!(!cluster(&cluster_object(json!({}))).from_snapshot);
    for (target, must) in [
        (Value::Null, true),
        (json!({"latest": true}), true),
        (json!({"latest": true, "allowEmpty": true}), false),
    ] {
        let source = json!({"pvc": {"claimName": "snapshots", "subPath": "db"}, "target": target});
        let object = cluster_object(json!({"spec": {"bootstrap": {"restore": {"source": source}}}}));
        assert_eq!(cluster(&object).from_snapshot, must, "{source}");
    }
}

#[test]
fn a_new_cluster_has_recorded_nothing() {
    let view = cluster(&cluster_object(json!({})));
    assert_eq!(view.recorded, ClusterRecord::default());
    assert_eq!((view.replicas, view.progress_deadline_seconds), (3, 600));
    assert_eq!(view.refused, []);
    assert!(!view.paused && !view.deleting);
}

/// A spec with so many labels and annotations, each with 60 letters.
fn decorated(count: usize) -> EtcdCluster {
    let entries: Value =
        (0..count).map(|n| (format!("team.example.com/{n:05}"), json!("x".repeat(38)))).collect();
    let toleration =
        json!({"key": "dedicated", "operator": "Equal", "value": "etcd", "effect": "NoSchedule"});
    cluster_object(json!({"spec": {
        "additionalMetadata": {"labels": entries, "annotations": entries}, "tolerations": vec![toleration; 50]}}))
}

#[test]
fn a_spec_that_is_larger_than_anyone_needs_is_refused_and_kept_once() {
    let generous = cluster(&decorated(200));
    assert_eq!(generous.refused, []);
    assert!(generous.blueprint.pod.len() + generous.blueprint.metadata.len() > 10_000);
    let view = cluster(&decorated(2_000));
    assert_eq!(view.refused.iter().map(|r| r.field.as_str()).collect::<Vec<_>>(), ["spec"]);
    assert!(view.refused[0].why.contains("64 KiB"), "{}", view.refused[0].why);
    assert_eq!(view.blueprint, Blueprint::default());
}

#[test]
fn whatever_is_made_of_the_largest_spec_can_be_read() {
    let accepted = |n: &usize| cluster(&decorated(*n)).refused.is_empty();
    let count = (0..1_000).step_by(10).rev().find(accepted).unwrap();
    let mut object = decorated(count);
    let target = ObservedClusterSpec::from(&object.spec);
    let new = resources::NewMember { name: "db-x7k2p", seed: true };
    let mut member = resources::member(&object, &target, new).unwrap();
    member.metadata.uid = Some("member-uid".into());
    let instruction = JoinInstruction::New { initial_cluster: String::new() };
    let settings = resources::PodSettings { image_repository: "registry/etcd".into(), ..Default::default() };
    let pod = resources::pod(&member, &settings, &instruction).unwrap();
    let service = crate::resources::service::service(
        &object,
        etcd_operator_core::view::ServiceKind::Headless,
        object.spec.additional_metadata.as_ref(),
    );
    let mut status = object.status_or_default();
    status.observed = Some(target);
    object.status = Some(status);
    for object in [json!(object), json!(member), json!(pod), json!(service.unwrap())] {
        // The rest is for what others write on it.
        assert!(weight(&object) < 3 * LARGEST_SPEC, "{}: {}", object["kind"], weight(&object));
        let read: crate::client::decode::Decoded<Value> = serde_json::from_value(object).unwrap();
        assert!(read.0.is_ok());
    }
}

#[test]
fn a_request_for_a_recovery_is_kept_by_its_beginning() {
    let long = json!({"metadata": {"annotations": {labels::RECOVER_FROM: "db-x7k2p ".repeat(1_000)}}});
    let request = cluster(&cluster_object(long)).recover_from.unwrap();
    assert!(request.len() > LONGEST_REQUEST && request.len() < 2 * LONGEST_REQUEST, "{}", request.len());
}

#[test]
fn a_member_is_made_with_the_request_for_a_restart_that_stands() {
    let asks =
        |request: &str| cluster_object(json!({"metadata": {"annotations": {labels::RESTARTED_AT: request}}}));
    assert_eq!(cluster(&asks("")).restart, None, "it asks for nothing");
    let long = asks(&"noon".repeat(1_000));
    assert_eq!(cluster(&long).restart.as_ref().map(String::len), Some(64));
    let new = resources::NewMember { name: "db-x7k2p", seed: false };
    let made = resources::member(&long, &ObservedClusterSpec::from(&long.spec), new).unwrap();
    assert_eq!(member(&made).restart, cluster(&long).restart);
}

#[test]
fn a_downgrade_is_confirmed_by_its_minor_or_by_one_of_its_releases() {
    let allowed = |text: &str| {
        let object = cluster_object(json!({"metadata": {"annotations": {labels::ALLOW_DOWNGRADE_TO: text}}}));
        cluster(&object).allowed_downgrade
    };
    for text in ["3.5", "v3.5", "3.5.35", "v3.5.35", " 3.5\n"] {
        assert_eq!(allowed(text), "3.5.0".parse().ok(), "{text:?}");
    }
    for text in ["", "true", "3", "3.x"] {
        assert_eq!(allowed(text), None, "{text:?}");
    }
}

#[test]
fn the_recorded_target_equals_the_spec_that_it_was_taken_from() {
    let spec = json!({"spec": {"replicas": 5, "storage": {"size": "10Gi"},
        "affinity": {"podAntiAffinity": {}}, "options": {"snapshotCount": 5}, "additionalMetadata": {}}});
    let mut object = cluster_object(spec);
    let mut status = object.status_or_default();
    status.observed = Some(ObservedClusterSpec::from(&object.spec));
    // Through the wire, as the next look gets it.
    object.status = serde_json::from_value(serde_json::to_value(status).unwrap()).unwrap();
    let view = cluster(&object);
    let target = view.recorded.target.unwrap();
    assert_eq!((target.replicas, target.blueprint), (view.replicas, view.blueprint));
}

#[test]
fn what_can_never_work_is_refused_and_no_field_waits_for_a_later_build() {
    let refused = |extra: Value| cluster(&cluster_object(extra)).refused;
    let issued = json!({"spec": {"tls": {"peer": {"certManager": {"issuerRef": {"name": "a"}}}}}});
    assert_eq!(refused(issued), []);
    let never = refused(json!({"spec": {"version": "9.9.9"}}));
    assert!(!never.is_empty(), "{never:?}");
}

#[test]
fn a_damaged_cluster_id_stops_everything_instead_of_looking_like_a_new_cluster() {
    for damaged in ["", "xyz", "12345678901234567"] {
        let view = cluster(&cluster_object(json!({"status": {"clusterID": damaged}})));
        assert_eq!(view.recorded.cluster_id, None);
        assert_eq!(view.refused.first().map(|r| r.field.as_str()), Some("status.clusterID"), "{damaged:?}");
    }
    let view = cluster(&cluster_object(json!({"status": {"clusterID": "fffffffffffffffe"}})));
    assert_eq!(view.recorded.cluster_id, Some(ClusterId(0xffff_ffff_ffff_fffe)));
    assert_eq!(view.refused, []);
}

#[test]
fn only_false_lets_a_cluster_with_adopt_only_form() {
    for (value, waits) in [("true", true), ("True", true), ("yes", true), ("False", false)] {
        let annotations = json!({ labels::ADOPT_ONLY: value });
        let view = cluster(&cluster_object(json!({"metadata": {"annotations": annotations}})));
        assert_eq!(view.adopt_only, waits, "{value:?}");
    }
}

#[test]
fn only_true_pauses() {
    for (value, paused) in [("true", true), ("false", false), ("", false), ("True", false)] {
        let annotations = json!({ labels::RECONCILE_PAUSED: value });
        let view = cluster(&cluster_object(json!({"metadata": {"annotations": annotations}})));
        assert_eq!(view.paused, paused, "{value:?}");
    }
}

#[test]
fn a_member_is_seen_with_its_record_and_its_address() {
    let view = member(&member_object(json!({
        "metadata": {"finalizers": [labels::MEMBER_FINALIZER], "creationTimestamp": "2026-01-01T00:00:01Z"},
        "spec": {"bootstrap": true, "initialCluster": "a=b"},
        "status": {"memberID": "fffffffffffffffe", "isVoter": true, "pvcUID": "p", "podUID": "q",
            "conditions": [{"type": "Ready", "status": "True", "reason": "r", "message": "",
                "lastTransitionTime": "2026-01-01T00:00:00Z"}]},
    })));
    assert_eq!(view.peer_url.as_str(), "http://db-x7k2p.db.ns.svc:2380");
    assert_eq!(view.recorded.member_id, Some(MemberId(0xffff_ffff_ffff_fffe)));
    assert!(view.recorded.is_voter && view.recorded.ready && view.seed && view.finalizer);
    assert_eq!(view.created, Time(1_767_225_601_000));
    assert_eq!((view.stays(), view.recorded.pvc_uid), (true, Some("p".into())));
}

#[test]
fn a_pod_is_ours_by_the_uid_of_its_controller_and_by_nothing_else() {
    assert!(seen(json!({})).ours);
    let other = json!([{"apiVersion": "x", "kind": "EtcdMember", "name": "db-x7k2p", "uid": "former",
        "controller": true}]);
    assert!(!seen(json!({"metadata": {"ownerReferences": other}})).ours);
    assert!(!seen(json!({"metadata": {"ownerReferences": null}})).ours);
    let not_controller = json!([{"apiVersion": "x", "kind": "EtcdMember", "name": "db-x7k2p",
        "uid": "member-uid"}]);
    assert!(!seen(json!({"metadata": {"ownerReferences": not_controller}})).ours);
}

#[test]
fn a_stripped_label_is_seen_and_a_foreign_one_is_no_matter() {
    assert!(seen(json!({"metadata": {"labels": {"team": "a"}}})).labels_correct);
    for key in [labels::MANAGED_BY, labels::CLUSTER, labels::COMPONENT] {
        assert!(!seen(json!({"metadata": {"labels": {key: null}}})).labels_correct, "{key}");
        assert!(!seen(json!({"metadata": {"labels": {key: "junk"}}})).labels_correct, "{key}");
    }
    assert!(seen(json!({"metadata": {"labels": {labels::ROLE: "voter"}}})).voter_label);
    assert!(!seen(json!({"metadata": {"labels": {labels::ROLE: "learner"}}})).voter_label);
}

#[test]
fn addresses_of_both_families_are_read() {
    for ip in ["10.1.2.3", "fd00::7"] {
        assert_eq!(seen(json!({"status": {"podIP": ip}})).ip, Some(ip.parse().unwrap()));
    }
    assert_eq!(seen(json!({"status": {"podIP": ""}})).ip, None);
}

#[test]
fn a_pod_that_ended_never_runs_again() {
    assert!(seen(json!({"status": {"phase": "Failed", "reason": "Evicted"}})).ended);
    assert!(seen(json!({"status": {"phase": "Succeeded"}})).ended);
    for phase in ["Pending", "Running", "Unknown"] {
        assert!(!seen(json!({"status": {"phase": phase}})).ended, "{phase}");
    }
}

#[test]
fn the_schedulers_words_reach_the_person() {
    let message = "0/3 nodes are available: 3 Insufficient cpu. preemption: 0/3 nodes are available.";
    let condition = json!({"type": "PodScheduled", "status": "False", "reason": "Unschedulable",
        "message": message});
    assert_eq!(
        seen(json!({"status": {"phase": "Pending", "conditions": [condition]}})).trouble,
        Some(PodFailure::Unschedulable("0/3 nodes are available: 3 Insufficient cpu".into()))
    );
}

#[test]
fn a_pull_that_fails_reads_the_same_at_each_try() {
    let image = "registry/etcd:v3.6.16";
    let troubles = ["ErrImagePull", "ImagePullBackOff", "InvalidImageName"].map(|reason| {
        let message = format!("try number {reason} failed");
        seen(container(json!({"waiting": {"reason": reason, "message": message}}), json!({}), false)).trouble
    });
    for trouble in &troubles {
        assert_eq!(trouble, &troubles[0]);
        assert!(matches!(trouble, Some(PodFailure::ImagePull(said)) if said.contains(image)), "{trouble:?}");
    }
}

#[test]
fn a_container_that_is_being_created_is_no_trouble() {
    let creating = json!({"waiting": {"reason": "ContainerCreating"}});
    assert_eq!(seen(container(creating, json!({}), false)).trouble, None);
    assert_eq!(seen(container(json!({"running": {}}), json!({}), false)).trouble, None);
    assert_eq!(seen(json!({"status": {"phase": "Pending"}})).trouble, None);
}

#[test]
fn a_crash_loop_is_one_trouble_from_its_first_end_to_its_first_start() {
    let line = r#"{"level":"info","ts":"2026-01-01T00:00:00Z","msg":"starting"}
{"level":"fatal","ts":"2026-01-01T00:00:01Z","msg":"discovery failed","error":"member count is unequal"}"#;
    let terminated = json!({"terminated": {"exitCode": 1, "reason": "Error", "message": line}});
    let back_off = json!({"waiting": {"reason": "CrashLoopBackOff", "message": "back-off 40s restarting"}});
    let running = json!({"running": {"startedAt": "2026-01-01T00:00:02Z"}});
    let expected = Some(PodFailure::CrashLooping("discovery failed: member count is unequal".into()));
    assert_eq!(seen(container(terminated.clone(), json!({}), false)).trouble, expected);
    assert_eq!(seen(container(back_off, terminated.clone(), false)).trouble, expected);
    assert_eq!(seen(container(running.clone(), terminated.clone(), false)).trouble, expected);
    assert_eq!(seen(container(running, terminated, true)).trouble, None, "it is up");
}

#[test]
fn words_of_a_former_process_are_known_as_such_while_the_next_one_runs() {
    let ended = json!({"terminated": {"exitCode": 1, "message": "wal: crc mismatch"}});
    let (running, back_off) = (json!({"running": {}}), json!({"waiting": {"reason": "CrashLoopBackOff"}}));
    let again = |state: &Value, last: &Value| seen(container(state.clone(), last.clone(), false)).running;
    assert!(again(&running, &ended) && again(&running, &json!({})));
    assert!(!again(&back_off, &ended) && !again(&ended, &json!({})));
}

#[test]
fn a_pod_tells_in_which_directory_of_the_volume_its_data_is() {
    use crate::cache::Watched as _;
    let told = |args: Value, mount: Value| {
        let mut object = pod_object(json!({"spec": {
            "volumes": [{"name": "tls", "secret": {"secretName": "s"}},
                {"name": "data", "persistentVolumeClaim": {"claimName": "data-db-x7k2p"}}],
            "containers": [{"name": "etcd", "args": args, "volumeMounts": [mount]}]}}));
        // As the store keeps it.
        object.prune();
        pod(&object, &member_object(json!({}))).data_dir
    };
    let mount = |path: &str| json!({"name": "data", "mountPath": path});
    let ours = |path: &str| told(json!(["--name=a", format!("--data-dir={path}")]), mount("/var/lib/etcd"));
    assert_eq!(ours("/var/lib/etcd").as_deref(), Some("."));
    assert_eq!(ours("/var/lib/etcd/default.etcd").as_deref(), Some("default.etcd"));
    for elsewhere in ["/tmp", "/var/lib/etcd2", "/var/lib/etcd/a/b", "/var/lib/etcd/..", ""] {
        assert_eq!(ours(elsewhere), None, "{elsewhere}");
    }
    let old = told(json!(["--data-dir=/var/run/etcd/default.etcd"]), mount("/var/run/etcd/"));
    assert_eq!(old.as_deref(), Some("default.etcd"));
    assert_eq!(told(json!(["--name=a"]), mount("/var/lib/etcd")), None);
    let part = json!({"name": "data", "mountPath": "/var/lib/etcd", "subPath": "a"});
    assert_eq!(told(json!(["--data-dir=/var/lib/etcd"]), part), None);
}

fn trouble_from(message: &str) -> Option<PodFailure> {
    let terminated = json!({"terminated": {"exitCode": 2, "reason": "Error", "message": message}});
    let back_off = json!({"waiting": {"reason": "CrashLoopBackOff"}});
    seen(container(back_off, terminated, false)).trouble
}

// As the kubelet keeps them, the last 2048 bytes, of etcd 3.6.16.
#[test]
fn a_panic_is_heard_also_where_its_stack_has_pushed_out_the_log_line() {
    let cut = "t/v3.(*raft).Step\\n\\tgo.etcd.io/raft/v3@v3.6.0/raft.go:1257\"}
panic: tocommit(160) is out of range [lastIndex(158)]. Was the raft log corrupted, truncated, or lost?

goroutine 112 [running]:
go.uber.org/zap/zapcore.CheckWriteAction.OnWrite(0x0?, 0x2a28cf6721e0?, {0x0?, 0x0?, 0x2a28cf8b7420?})
\tgo.uber.org/zap@v1.27.0/zapcore/entry.go:196 +0x54
";
    let message =
        "tocommit(160) is out of range [lastIndex(158)]. Was the raft log corrupted, truncated, or lost?";
    assert_eq!(trouble_from(cut), Some(PodFailure::CrashLooping(message.into())));
    let whole = r#"{"level":"panic","msg":"failed to open database","path":"/var/lib/etcd/member/snap/db","error":"invalid database"}
panic: failed to open database"#;
    let message = "failed to open database: invalid database";
    assert_eq!(trouble_from(whole), Some(PodFailure::CrashLooping(message.into())));
    let unlogged = r#"{"level":"info","msg":"bootstrap successfully"}
panic: cannot use none as id"#;
    assert_eq!(trouble_from(unlogged), Some(PodFailure::CrashLooping("cannot use none as id".into())));
}

#[test]
fn an_error_that_did_not_end_the_process_is_no_last_word() {
    let killed = r#"{"level":"error","msg":"failed to receive database snapshot from remote raft message","error":"unexpected EOF"}
{"level":"info","msg":"received signal; shutting down"}"#;
    let message = "etcd exited. See its log";
    assert_eq!(trouble_from(killed), Some(PodFailure::CrashLooping(message.into())));
}

#[test]
fn an_end_that_was_asked_for_is_no_trouble() {
    let done = json!({"terminated": {"exitCode": 0, "reason": "Completed"}});
    assert_eq!(seen(container(json!({"running": {}}), done, false)).trouble, None);
}

#[test]
fn memory_is_named_when_it_was_the_cause() {
    let killed = json!({"terminated": {"exitCode": 137, "reason": "OOMKilled"}});
    let back_off = json!({"waiting": {"reason": "CrashLoopBackOff"}});
    assert_eq!(seen(container(back_off, killed, false)).trouble, Some(PodFailure::OutOfMemory));
}

#[test]
fn ids_that_change_at_each_try_stay_out_of_the_words() {
    let trouble_with = |id: &str| {
        let message = format!("failed to create containerd task for {id}: no such file");
        let waiting = json!({"waiting": {"reason": "CreateContainerError", "message": message}});
        seen(container(waiting, json!({}), false)).trouble
    };
    let first = trouble_with("0f3a9c1d22b44e55");
    assert_eq!(first, trouble_with("aa11bb22cc33dd44ee55ff66"));
    let expected = "failed to create containerd task for ...: no such file";
    assert_eq!(first, Some(PodFailure::CannotStart(expected.into())));
}

#[test]
fn a_claim_is_ours_by_uid_and_may_be_on_its_way_out() {
    let claim = |extra: Value| {
        let mut object = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {"namespace": "ns", "name": "data-db-x7k2p", "uid": "claim-uid",
                "ownerReferences": [{"apiVersion": "x", "kind": "EtcdMember", "name": "db-x7k2p",
                    "uid": "member-uid", "controller": true}]}});
        json_patch::merge(&mut object, &extra);
        pvc(&serde_json::from_value(object).unwrap(), &member_object(json!({})))
    };
    let view = claim(json!({}));
    assert_eq!((view.uid.as_str(), view.ours, view.deleting), ("claim-uid", true, false));
    assert!(claim(json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}})).deleting);
    assert!(!claim(json!({"metadata": {"ownerReferences": null}})).ours);
    let labels = etcd_operator_api::labels::for_member("db", "db-x7k2p");
    assert!(!view.labels_correct);
    assert!(claim(json!({"metadata": {"labels": labels}})).labels_correct);
    let is_pending = |kinds: &[&str]| {
        let conditions: Vec<Value> =
            kinds.iter().map(|kind| json!({"type": kind, "status": "True"})).collect();
        claim(json!({"status": {"conditions": conditions}})).resize_pending.is_some()
    };
    assert!(is_pending(&["FileSystemResizePending"]));
    assert!(!is_pending(&["FileSystemResizePending", "NodeResizeError"]));
}

// The IDs that real etcd 3.6.16 servers reported for these peer URLs and tokens.
#[test]
fn the_cluster_that_a_member_founds_is_known_beforehand() {
    let formed = [
        ("grow3-ef62a-29a2-5", "db-hqxdc", "3769e5fd-42d1-447c-bf33-54b3c74749f5", 0x17a6_66b8_8a64_41df),
        ("mind-ef5bb-29a2-1", "db-g2lx9", "d7b8984e-d87f-4ef1-9858-d57763cf139d", 0x7a71_6e1e_6fe7_8950),
    ];
    for (namespace, name, uid, id) in formed {
        let seed = member_object(json!({
            "metadata": {"namespace": namespace, "name": name},
            "spec": {"bootstrap": true, "clusterToken": format!("{namespace}-db-{uid}")},
        }));
        assert_eq!(member(&seed).seed_cluster_id, etcd_operator_core::ids::ClusterId(id), "{name}");
    }
}

#[test]
fn a_pods_zone_is_its_own_label_and_not_known_without_it() {
    assert_eq!(seen(json!({})).zone, None);
    let zone = json!({"metadata": {"labels": {"topology.kubernetes.io/zone": "x"}}});
    assert_eq!(seen(zone).zone.as_deref(), Some("x"));
}

#[test]
fn the_update_strategy_is_seen_and_no_part_of_what_members_are_made_from() {
    let of = |spec: Value| cluster(&cluster_object(json!({ "spec": spec })));
    let (plain, by_hand) = (of(json!({})), of(json!({"updateStrategy": {"type": "OnDelete"}})));
    assert!(plain.is_rolling_update && !by_hand.is_rolling_update);
    assert_eq!(plain.blueprint, by_hand.blueprint);
    let slow = of(json!({"updateStrategy": {"minReadySeconds": 120}}));
    assert_eq!((plain.min_ready.as_secs(), slow.min_ready.as_secs()), (10, 120));
    assert_eq!(plain.blueprint, slow.blueprint);
    let set = of(json!({"updateStrategy": {"pendingTimeoutSeconds": 60}, "autoLeaderTransfer": false}));
    assert_eq!((plain.pending_timeout.as_secs(), set.pending_timeout.as_secs()), (900, 60));
    assert!(plain.auto_leader_transfer && !set.auto_leader_transfer);
    assert_eq!(plain.blueprint, set.blueprint);
}

#[test]
fn a_wal_that_never_fits_its_volume_is_a_warning_and_no_refusal() {
    assert_eq!(cluster(&cluster_object(json!({}))).warnings, [], "the smallest manifest");
    let view = cluster(&cluster_object(json!({"spec": {"options": {"maxWals": 0}}})));
    let reasons: Vec<Reason> = view.warnings.iter().map(|warning| warning.reason).collect();
    assert_eq!((reasons, view.refused), (vec![Reason::QuotaExceedsStorage], vec![]));
}

#[test]
fn a_quota_of_zero_is_etcds_default_and_is_not_derived() {
    let of = |options: Value| cluster(&cluster_object(json!({"spec": {"options": options}})));
    let (zero, absent) = (of(json!({"quotaBackendBytes": 0})), of(json!({})));
    assert_eq!((zero.has_quota, absent.has_quota, zero.blueprint.quota), (true, false, 2 << 30));
}

#[test]
fn a_leading_v_changes_neither_the_target_nor_a_member_nor_its_image() {
    let tagged = json!({"spec": {"version": "v3.6.16"}});
    assert_eq!(cluster(&cluster_object(tagged.clone())), cluster(&cluster_object(json!({}))));
    let (tagged, plain) = (member_object(tagged), member_object(json!({})));
    assert_eq!(member(&tagged), member(&plain));
    let settings = resources::PodSettings { image_repository: "registry/etcd".into(), ..Default::default() };
    let made = resources::pod(&tagged, &settings, &JoinInstruction::New { initial_cluster: String::new() });
    assert_eq!(made.unwrap().spec.unwrap().containers[0].image.as_deref(), Some("registry/etcd:v3.6.16"));
}

#[test]
fn a_memory_limit_below_the_data_in_memory_is_a_warning_and_no_refusal_of_its_own() {
    let of = |limit: &str| {
        let spec = json!({"storage": {"medium": "Memory", "size": "512Mi"},
            "options": {"quotaBackendBytes": 64 << 20, "maxWals": 2}, "resources": {"limits": {"memory": limit}}});
        cluster(&cluster_object(json!({ "spec": spec })))
    };
    let (small, large) = (of("128Mi"), of("1Gi"));
    assert_eq!(small.warnings.iter().map(|w| w.reason).collect::<Vec<_>>(), [Reason::MemoryLimitTooSmall]);
    assert_eq!(large.warnings, []);
    assert_eq!(small.refused, large.refused);
}

#[test]
fn a_pod_with_a_label_that_the_spec_has_no_more_is_untidy_and_one_without_a_note_gets_one() {
    let owner = |extra: Value| member_object(json!({"spec": {"additionalMetadata": extra}}));
    let right = |object: Value, extra: Value| {
        let (object, owner) = (pod_object(object), owner(extra));
        assert!(pod(&object, &owner).labels_correct, "nothing selects by it");
        crate::resources::metadata::metadata_drift(&object.metadata, &resources::metadata_of(&owner))
            .is_empty()
    };
    let team = json!({"labels": {"team": "a"}});
    let note = json!({"labels": ["team"], "annotations": []}).to_string();
    let noted =
        json!({"metadata": {"labels": {"team": "a"}, "annotations": {labels::ADDITIONAL_METADATA: note}}});
    assert!(right(noted.clone(), team.clone()));
    assert!(!right(noted, json!({})));
    let unnoted = json!({"metadata": {"labels": {"team": "a"}}});
    assert!(!right(unnoted.clone(), team));
    assert!(right(unnoted, json!({})), "somebody else's");
}

// The last 2048 bytes of etcd 3.7.3 on the log of 3.5.35 that 3.6.16 had made no snapshot of.
#[test]
fn an_etcd_that_cannot_read_an_entry_of_another_version_is_known_by_its_stack() {
    let text = "}, {0x331b2d6c6980, 0x2, 0x2})\n\tgo.uber.org/zap@v1.27.1/logger.go:285 +0x4b\npanic({0xf38860?, 0x331b2d5c03b0?})\n\truntime/panic.go:860 +0x13a\ngo.etcd.io/etcd/pkg/v3/pbutil.MustUnmarshalMessage({0x11dab20?, 0x331b2d6e6640?})\n\tgo.etcd.io/etcd/pkg/v3@v3.7.3/pbutil/pbutil.go:63 +0x94\ngo.etcd.io/etcd/server/v3/etcdserver/apply.Apply(0x331b2d844580, 0x0)\n\tgo.etcd.io/etcd/server/v3@v3.7.3/etcdserver/apply/apply.go:29 +0x8c";
    let exit = termination_message(Some(text));
    assert!(exit.message.contains("Set version back"), "{exit:?}");
    assert_eq!(exit.cause, Cause::Configuration);
    let other = text.replace("etcdserver/apply.Apply(", "storage/wal.ReadAll(");
    assert_eq!(termination_message(Some(&other)), "etcd exited. See its log".into());
}

#[test]
fn a_snapshot_is_being_restored_only_while_something_runs() {
    let restoring = |phase: &str, install: Value, restore: Value| {
        let state = |name: &str, state: Value| json!([{"name": name, "image": "i", "imageID": "i", "ready": false, "restartCount": 0, "state": state}]);
        let mut object = pod_object(json!({
            "spec": {"restartPolicy": "OnFailure", "containers": [{"name": "restore", "image": "registry/etcd:v3.6.16"}],
                "initContainers": [{"name": "install-tools", "image": "registry/operator:1"}]},
            "status": {"phase": phase, "initContainerStatuses": state("install-tools", install),
                "containerStatuses": state("restore", restore)}}));
        // As the store keeps it.
        crate::cache::Watched::prune(&mut object);
        pod(&object, &member_object(json!({})))
    };
    let (ended, waits) =
        (json!({"terminated": {"exitCode": 0}}), json!({"waiting": {"reason": "PodInitializing"}}));
    let held_up = restoring("Pending", json!({"waiting": {"reason": "ImagePullBackOff"}}), waits.clone());
    assert_eq!(held_up.restore, Some(Restore::Waiting));
    let message = "image registry/operator:1 cannot be pulled".to_owned();
    assert_eq!(held_up.trouble, Some(PodFailure::ImagePull(message)));
    let starts = restoring("Pending", ended.clone(), waits);
    assert_eq!((starts.restore, starts.trouble), (Some(Restore::Waiting), None));
    let runs = restoring("Running", ended.clone(), json!({"running": {}}));
    assert_eq!((runs.restore, runs.trouble), (Some(Restore::Running), None));
    // An injected sidecar keeps the Pod running.
    let done = restoring("Running", ended.clone(), ended.clone());
    assert_eq!((done.restore, done.ended), (Some(Restore::Done(None)), true));
    let failed = restoring("Running", ended.clone(), json!({"terminated": {"exitCode": 1}}));
    assert_eq!((failed.restore, failed.ended), (Some(Restore::Waiting), false));
    let restored =
        Restored { message: "a.db is restored".into(), database_bytes: Some(4_096), has_older_users: false };
    let message = serde_json::to_string(&Outcome::Restored(restored)).unwrap();
    let sized = json!({"terminated": {"exitCode": 0, "message": message}});
    assert_eq!(restoring("Succeeded", ended, sized).restore, Some(Restore::Done(Some(4_096))));
}

#[test]
fn a_user_with_the_servers_cn_is_reported() {
    let reasons = |tls: serde_json::Value, user: &str| {
        let spec =
            json!({"version": "3.6.16", "tls": tls, "auth": {"enabled": false, "users": [{"name": user}]}});
        let object = EtcdCluster::new("db", serde_json::from_value(spec).unwrap());
        Vec::from_iter(warnings(&object).into_iter().map(|warning| warning.reason))
    };
    let own = json!({"selfSigned": {}});
    assert_eq!(reasons(json!({"client": own, "peer": own}), "app"), []);
    assert_eq!(reasons(json!({"client": own}), "db-server"), [Reason::UserNameReserved]);
}
