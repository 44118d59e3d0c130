//! What every kind of helper Pod gets from its cluster, and the settings that it shares with the Pods of members.

use etcd_operator_core::view::JoinInstruction;
use etcd_operator_task::variables;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::*;
use crate::resources::{self, NewMember, PodSettings};

fn object<K: DeserializeOwned>(spec: Value) -> K {
    let metadata = json!({"namespace": "ns", "name": "db", "uid": "u"});
    serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
}

fn cluster(mut spec: Value) -> EtcdCluster {
    spec["version"] = json!("3.6.16");
    object(spec)
}

fn member(cluster: &EtcdCluster) -> EtcdMember {
    let new = NewMember { name: "db-x7k2p", seed: true };
    let mut member = resources::member(cluster, &ObservedClusterSpec::from(&cluster.spec), new).unwrap();
    member.metadata.uid = Some("m".into());
    member
}

fn settings() -> PodSettings {
    PodSettings { operator_image: Some("operator".into()), ..PodSettings::default() }
}

fn pod_of(cluster: &EtcdCluster, member: &EtcdMember) -> Pod {
    let new = JoinInstruction::New { initial_cluster: member.spec.initial_cluster.clone() };
    with_helper_settings(resources::pod(member, &settings(), &new).unwrap(), Some(cluster))
}

fn member_pod(spec: Value) -> Value {
    let cluster = cluster(spec);
    json!(pod_of(&cluster, &member(&cluster)))
}

/// The Pods of a snapshot, a deletion, a prefix restore, a sample restore and a restore.
fn helpers_at(spec: Value, location: &Value) -> [Value; 5] {
    let cluster = cluster(spec);
    let task = json!({"clusterRef": {"name": "db"}, "schedule": "@daily", "prefix": "/a/", "source": location, "destination": location});
    let (snapshot, schedule) = (object(task.clone()), object(task.clone()));
    let mut seed = member(&cluster);
    seed.spec.restore = serde_json::from_value(json!({"source": location})).unwrap();
    [
        snapshot_pod(&snapshot, &cluster, &[], "operator").unwrap(),
        resources::deletion_pod(&schedule, &snapshot, None, &snapshot, &cluster, "operator").unwrap(),
        prefix_restore_pod(&object(task), &cluster, &[], "operator").unwrap(),
        sample::verification_pod(&schedule, &snapshot, None, &cluster, &settings()).unwrap(),
        pod_of(&cluster, &seed),
    ]
    .map(|pod| json!(pod))
}

fn helpers(spec: Value) -> [Value; 5] {
    helpers_at(spec, &json!({"pvc": {"claimName": "snapshots"}}))
}

fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    ["initContainers", "containers"]
        .into_iter()
        .flat_map(|list| pod["spec"][list].as_array().into_iter().flatten())
}

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

#[test]
fn helper_pods_get_metadata_placement_priority_pull_secrets_and_security_context() {
    let nodes = json!({REQUIRED: {"nodeSelectorTerms": [{"matchExpressions": [{"key": "ssd", "operator": "Exists"}]}]}});
    let spec = json!({"additionalMetadata": {"labels": {"team": "a"}, "annotations": {"note": "b",
            "container.apparmor.security.beta.kubernetes.io/etcd": "runtime/default"}},
        "affinity": {"nodeAffinity": nodes}, "nodeSelector": {"pool": "etcd"}, "tolerations": [{"operator": "Exists"}],
        "priorityClassName": "high", "imagePullSecrets": [{"name": "registry"}], "podSecurityContext": {"runAsUser": 7}});
    let member = member_pod(spec.clone());
    for pod in helpers(spec) {
        for field in
            ["nodeSelector", "tolerations", "priorityClassName", "imagePullSecrets", "securityContext"]
        {
            assert!(
                !pod["spec"][field].is_null() && pod["spec"][field] == member["spec"][field],
                "{field}: {pod}"
            );
        }
        assert_eq!(pod["spec"]["affinity"]["nodeAffinity"], nodes);
        assert_eq!([&pod["metadata"]["labels"]["team"], &pod["metadata"]["annotations"]["note"]], ["a", "b"]);
        assert!(
            !pod["metadata"]["annotations"].to_string().contains("runtime/default"),
            "it has no container etcd"
        );
    }
}

#[test]
fn during_a_pause_a_snapshot_is_taken_with_the_last_good_revision() {
    let of = |revision: &str| json!({"nodeSelector": {"pool": revision}, "additionalMetadata": {"annotations": {"agent": revision}}});
    let snapshot =
        object(json!({"clusterRef": {"name": "db"}, "destination": {"pvc": {"claimName": "snapshots"}}}));
    for (keeps, agent) in [(false, "good"), (true, "bad")] {
        let (mut paused, good) = (cluster(of("bad")), ObservedClusterSpec::from(&cluster(of("good")).spec));
        let rollback = json!({"generation": 2, "member": "db-a", "message": "", "keepsMetadata": keeps});
        paused.status =
            serde_json::from_value(json!({"lastGood": {"spec": good, "rollback": rollback}})).unwrap();
        let pod = json!(snapshot_pod(&snapshot, &paused, &[], "operator").unwrap());
        assert_eq!(
            [&pod["spec"]["nodeSelector"]["pool"], &pod["metadata"]["annotations"]["agent"]],
            ["good", agent]
        );
    }
}

#[test]
fn no_helper_pod_has_a_label_of_a_member_or_becomes_ready_whatever_the_metadata_says() {
    let mut forged = labels::for_member("db", "db-x7k2p");
    forged.extend(labels::voter_selector("db"));
    for pod in helpers(json!({"additionalMetadata": {"labels": forged}})) {
        let has = &pod["metadata"]["labels"];
        let shared: Vec<_> =
            forged.iter().filter(|(key, value)| has[*key] == **value).map(|(key, _)| key).collect();
        assert_eq!(shared, [labels::MANAGED_BY]);
        assert_eq!(has[labels::HELPER_OF], "db");
        assert_eq!(pod["spec"]["readinessGates"].as_array().unwrap().len(), 1);
    }
}

#[test]
fn a_node_selector_for_helper_pods_replaces_the_members_placement_except_in_a_restore() {
    let nodes = json!({REQUIRED: {"nodeSelectorTerms": []}});
    let [others @ .., restore] =
        helpers(json!({"nodeSelector": {"pool": "etcd"}, "affinity": {"nodeAffinity": nodes},
        "helperPods": {"nodeSelector": {"pool": "backup"}}}));
    let placement =
        |pod: &Value| json!([pod["spec"]["nodeSelector"]["pool"], pod["spec"]["affinity"]["nodeAffinity"]]);
    assert_eq!(placement(&restore), json!(["etcd", nodes]));
    for pod in others {
        assert_eq!(placement(&pod), json!(["backup", null]));
    }
}

#[test]
fn the_members_keep_no_helper_pod_off_their_nodes() {
    let term =
        |labels: Value| json!({"topologyKey": labels::HOSTNAME, "labelSelector": {"matchLabels": labels}});
    let (own, by_app) = (term(json!({labels::CLUSTER: "db"})), term(json!({"app": "etcd", "team": "a"})));
    let [others @ .., restore] = helpers(
        json!({"additionalMetadata": {"labels": {"app": "etcd", "team": "a"}},
        "affinity": {"podAntiAffinity": {REQUIRED: [own, by_app]}, "podAffinity": {REQUIRED: [own]}},
        "topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"}]}),
    );
    for pod in &others {
        assert!(
            !pod["spec"].to_string().contains(REQUIRED) && pod["spec"]["topologySpreadConstraints"].is_null()
        );
    }
    for pod in others.iter().chain([&restore]) {
        let has = &pod["metadata"]["labels"];
        assert!(has["app"].is_null() && has["team"] == "a", "{has}");
    }
    // That rule may be about the Pods of others, which the restored member will have to avoid.
    assert_eq!(restore["spec"]["affinity"]["podAntiAffinity"][REQUIRED], json!([by_app]));
    assert!(restore["spec"]["affinity"]["podAffinity"][REQUIRED].is_null());
}

#[test]
fn every_container_states_each_request_and_limit_that_members_state_and_no_more_cpu_than_they() {
    for (cpu, limits) in [("4", ["500m", "4"]), ("20m", ["20m", "20m"])] {
        let all = helpers(json!({"resources": {"limits": {"cpu": cpu, "memory": "1Gi"}}}));
        for (n, pod) in all.iter().enumerate() {
            for resources in containers(pod).map(|container| &container["resources"]) {
                let amount = |part: &str, name: &str| {
                    etcd_operator_api::thousandths(
                        &serde_json::from_value(resources[part][name].clone()).unwrap(),
                    )
                };
                assert!(
                    ["cpu", "memory"].iter().all(|name| amount("requests", name) <= amount("limits", name))
                );
                assert_eq!(resources["limits"]["cpu"], limits[usize::from(n == 4)]);
            }
        }
    }
    assert!(
        helpers(json!({})).iter().flat_map(containers).all(|c| c["resources"]["limits"]["cpu"].is_null())
    );
}

#[test]
fn a_sample_restore_leaves_no_limit_on_its_scratch_space_to_a_limit_range() {
    let resources = &helpers(json!({}))[3]["spec"]["containers"][0]["resources"];
    assert_eq!(
        ["requests", "limits"].map(|part| &resources[part]["ephemeral-storage"]),
        ["4352Mi", "4608Mi"]
    );
}

#[test]
fn given_resources_replace_single_defaults_and_a_restore_keeps_at_least_those_of_a_member() {
    let [snapshot, .., restore] = helpers(json!({"resources": {"limits": {"cpu": "2", "memory": "1Gi"}},
        "helperPods": {"resources": {"requests": {"memory": "2Gi"}, "limits": {"cpu": "30m"}}}}));
    for (pod, cpu) in [(snapshot, "30m"), (restore, "2")] {
        let both = json!({"cpu": cpu, "memory": "2Gi"});
        assert!(
            containers(&pod).all(|c| c["resources"] == json!({"requests": both, "limits": both})),
            "{pod}"
        );
    }
}

#[test]
fn the_proxy_reaches_every_helper_pod_and_never_sees_the_token_of_a_workload_identity() {
    let spec =
        json!({"helperPods": {"proxy": {"httpsProxy": "http://a", "httpProxy": "http://b", "noProxy": "c"}}});
    for (secret, plain) in [("s3", json!("http://b")), ("", Value::Null)] {
        let location = json!({"s3": {"endpoint": "https://s3", "bucket": "b", "credentialsSecretRef": {"name": secret}}});
        for pod in helpers_at(spec.clone(), &location) {
            let env = pod["spec"]["containers"][0]["env"].as_array().unwrap();
            let of = |name: &str| {
                env.iter().find(|v| v["name"] == name).map_or(Value::Null, |v| v["value"].clone())
            };
            assert_eq!(
                ["HTTPS_PROXY", "HTTP_PROXY", "NO_PROXY"].map(of),
                [json!("http://a"), plain.clone(), json!("c")]
            );
        }
    }
    assert_eq!(member_pod(spec), member_pod(json!({})));
}

#[test]
fn a_claim_that_is_only_read_is_read_only_so_that_the_kubelet_changes_no_file_on_it() {
    let read_only = helpers(json!({})).map(|pod| {
        let volumes = pod["spec"]["volumes"].as_array().unwrap();
        volumes.iter().find(|v| v["name"] == "snapshots").unwrap()["persistentVolumeClaim"]["readOnly"]
            == true
    });
    assert_eq!(read_only, [false, false, true, true, true]);
}

#[test]
fn an_empty_security_context_has_no_id_and_stays_restricted_and_root_must_be_asked_for() {
    let of =
        |context: Value| member_pod(json!({"podSecurityContext": context}))["spec"]["securityContext"].take();
    assert_eq!(of(json!({})), json!({"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}}));
    assert_eq!(of(json!({"runAsUser": 0}))["runAsNonRoot"], false);
    assert_eq!(of(Value::Null)["runAsUser"], 65532);
}

#[test]
fn members_on_volumes_are_safe_to_evict_unless_the_spec_or_the_pod_says_otherwise() {
    let condition = |pod: &Value| pod["metadata"]["annotations"][labels::SAFE_TO_EVICT].clone();
    assert_eq!(condition(&member_pod(json!({}))), "true");
    assert_eq!(condition(&member_pod(json!({"storage": {"medium": "Memory"}}))), Value::Null);
    let never = json!({"annotations": {labels::SAFE_TO_EVICT: "false"}});
    assert_eq!(condition(&member_pod(json!({"additionalMetadata": never}))), "false");

    // Pods that run already.
    let member = member(&cluster(json!({})));
    let wanted = |live: Value| resources::pod_metadata_of(&member, &serde_json::from_value(live).unwrap());
    assert_eq!(condition(&json!({"metadata": wanted(json!({}))})), "true");
    assert_eq!(condition(&json!({"metadata": wanted(json!({"metadata": never}))})), Value::Null);
    let [.., restore] = helpers(json!({}));
    assert_eq!(wanted(restore), None, "a repair would put it behind the Services");
}

#[test]
fn a_recovery_raises_the_revision_with_etcds_own_command_line_and_its_pod_shows_if_it_cannot() {
    use etcd_operator_core::view::NotRaised;
    use etcd_operator_task::{Cause, Error, Outcome};

    use crate::cache::Watched as _;
    let member = member(&cluster(json!({})));
    let existing = JoinInstruction::Existing { initial_cluster: member.spec.initial_cluster.clone() };
    let built = |settings, keeps_revision| {
        resources::recovery_pod(&member, &settings, &existing, keeps_revision).map(|pod| json!(pod))
    };
    let (pod, plain) = (built(settings(), false).unwrap(), built(settings(), true).unwrap());
    let (agent, etcd) = (&pod["spec"]["containers"][0], &plain["spec"]["containers"][0]);
    assert_eq!(agent["command"], json!(["/tools/agent", "run", "etcd"]));
    assert_eq!(agent["env"].as_array().unwrap().split_last().unwrap().1, etcd["env"].as_array().unwrap());
    let mut identified: Pod = serde_json::from_value(pod.clone()).unwrap();
    resources::set_cluster_id(&mut identified, Some("c1"));
    assert_eq!(task_of(&json!(identified)), json!({"RaiseRevision": {"cluster_id": "c1"}}));
    for field in ["image", "args", "resources", "securityContext"] {
        assert_eq!(agent[field], etcd[field], "{field}");
    }
    assert!(built(PodSettings::default(), false).is_err());

    // Whether the Pod has rewritten the data, whether it is Ready, and why the revision is not raised.
    let seen = |pod: &Value, name: &str, state: Value| {
        let mut pod = pod.clone();
        let (list, ready) = match name {
            "etcd" => ("containerStatuses", state.get("running").is_some()),
            _ => ("initContainerStatuses", false),
        };
        pod["status"] = json!({"conditions": [{"type": "Ready", "status": if ready { "True" } else { "False" }}],
            list: [{"name": name, "image": "", "imageID": "", "ready": ready, "restartCount": 0, "state": state}]});
        let mut pod: Pod = serde_json::from_value(pod).unwrap();
        pod.prune();
        let view = crate::convert::observed::pod(&pod, &member);
        (view.has_rewritten, view.ready, view.revision_not_raised)
    };
    let (no_image, running) = (json!({"waiting": {"reason": "ErrImagePull"}}), json!({"running": {}}));
    let ended = |code: i32, message: &str| json!({"terminated": {"exitCode": code, "message": message}});
    assert_eq!(seen(&pod, "etcd", running.clone()), (false, false, None), "without a probe it looks Ready");
    assert_eq!(seen(&pod, "etcd", ended(0, "")), (true, false, None));
    assert_eq!(seen(&pod, "etcd", no_image.clone()), (false, false, None), "etcd needs that image too");
    let failed = |cause| Outcome::Failed(Error { cause, message: "why".into() });
    for message in ["why".to_owned(), json!(failed(Cause::Transient)).to_string()] {
        assert_eq!(
            seen(&pod, "etcd", ended(1, &message)),
            (false, false, Some(NotRaised::Blocked("why".into())))
        );
    }
    assert!(matches!(seen(&pod, "etcd", ended(101, "")), (false, _, Some(NotRaised::Blocked(_)))));
    assert!(matches!(seen(&pod, "install-tools", no_image), (false, _, Some(NotRaised::Blocked(_)))));
    assert!(matches!(seen(&plain, "etcd", running), (true, _, Some(NotRaised::Skipped(_)))));

    let raised = |has_repaired_wal| Outcome::Raised { message: String::new(), has_repaired_wal };
    for (outcome, has_damaged_wal) in [
        (raised(false), false),
        (raised(true), true),
        (failed(Cause::Transient), false),
        (failed(Cause::AfterWalRepair), true),
    ] {
        let mut pod = pod.clone();
        pod["status"] =
            json!({"containerStatuses": [{"name": "etcd", "state": ended(0, &json!(outcome).to_string())}]});
        let mut pod: Pod = serde_json::from_value(pod).unwrap();
        pod.prune();
        assert_eq!(crate::convert::observed::pod(&pod, &member).has_damaged_wal, has_damaged_wal);
    }
}

/// The task of a helper Pod, as JSON.
pub(crate) fn task_of(pod: &Value) -> Value {
    let mut variables = pod["spec"]["containers"][0]["env"].as_array().unwrap().iter();
    let text = variables.find(|it| it["name"] == variables::TASK).unwrap()["value"].as_str().unwrap();
    assert!(!text.contains('$'), "the kubelet would expand {text}");
    serde_json::from_str(text).unwrap()
}

fn in_bucket(key: &str, secret: &str) -> Value {
    let s3 = json!({"endpoint": "e", "bucket": "b", "key": key, "credentialsSecretRef": {"name": secret}});
    json!({"clusterRef": {"name": "db"}, "schedule": "@daily", "destination": {"s3": s3}})
}

#[test]
fn an_expired_file_is_deleted_with_the_credentials_that_the_schedule_has_for_its_location() {
    let snapshot = object(in_bucket("a", "old"));
    for (folder, secret) in [("a", "new"), ("b", "old")] {
        let schedule = object(in_bucket(folder, "new"));
        let pod =
            resources::deletion_pod(&schedule, &snapshot, None, &snapshot, &cluster(json!({})), "operator");
        let text = json!(pod.unwrap()).to_string();
        assert!(text.contains(&format!(r#""key":"AWS_ACCESS_KEY_ID","name":"{secret}""#)), "{text}");
    }
}

#[test]
fn a_recorder_mounts_the_keys_of_the_store_and_no_other_secret_beside_them() {
    let cluster = cluster(
        json!({"auth": {"enabled": true, "allowPlaintext": true, "rootCredentialsSecretRef": {"name": "r"}}}),
    );
    let pod =
        json!(resources::recorder_pod(&object(in_bucket("a", "keys")), &cluster, &[], "operator").unwrap());
    let secret = &pod["spec"]["volumes"][0]["secret"];
    let files =
        Vec::from_iter(secret["items"].as_array().unwrap().iter().map(|item| item["path"].as_str().unwrap()));
    assert_eq!((&secret["secretName"], &secret["optional"]), (&json!("keys"), &json!(true)));
    assert_eq!(files, ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "STORE_CA"]);
}

#[test]
fn a_restore_into_a_new_cluster_sets_the_password_of_root() {
    for named in [Value::Null, json!({"name": "r"})] {
        let auth = json!({"enabled": true, "allowPlaintext": true, "rootCredentialsSecretRef": named});
        let source = json!({"pvc": {"claimName": "backups", "subPath": "one.db"}});
        let pod = member_pod(json!({"auth": auth, "bootstrap": {"restore": {"source": source}}}));
        assert!(task_of(&pod)["Restore"].is_object(), "{pod}");
        assert!(pod.to_string().contains(variables::RESTORED_PASSWORD), "{pod}");
    }
}

#[test]
fn a_sample_restore_uses_the_current_secrets_of_its_schedule_for_the_same_location() {
    let task = |bucket: &str, secret: &str| {
        let s3 = json!({"endpoint": "https://s3.example", "bucket": bucket,
            "credentialsSecretRef": {"name": secret}, "caSecretRef": {"name": secret, "key": "ca.crt"}});
        json!({"clusterRef": {"name": "db"}, "schedule": "@daily", "destination": {"s3": s3}})
    };
    let (snapshot, cluster) = (object(task("one", "former-access")), cluster(json!({})));
    for (bucket, is_current) in [("one", true), ("other", false)] {
        let schedule = object(task(bucket, "current-access"));
        let pod = sample::verification_pod(&schedule, &snapshot, None, &cluster, &settings()).unwrap();
        let uses = ["current-access", "former-access"].map(|secret| json!(pod).to_string().contains(secret));
        assert_eq!(uses, [is_current, !is_current], "{bucket}");
    }
}
