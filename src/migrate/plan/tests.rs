//! Ways to lose a cluster by migrating it, each refused or planned around.

use std::collections::BTreeSet;

use etcd_operator_core::{etcd::ListedMember, ids::MemberId};
use serde_json::json;

use super::*;
use crate::fixtures::{live, objects, observed, of};
use crate::plan_rollback;

type Edit = fn(&mut Vec<Value>);

fn planned(objects: &[Value]) -> Plan {
    plan(&observed(objects), Ok(&live()), &Overrides::default())
}

/// Every object that a plan writes, as `Kind name`.
fn written(plan: &Plan) -> BTreeSet<String> {
    let name = |action: &Action| match action {
        Action::Create { kind, object } => {
            format!("{kind:?} {}", object["metadata"]["name"].as_str().unwrap())
        }
        Action::Patch { kind, name, .. } | Action::Delete { kind, name, .. } => format!("{kind:?} {name}"),
        Action::CreatePassword { secret } => format!("Secret {secret}"),
        Action::RenewRoot { .. } | Action::Wait { .. } => String::new(),
    };
    plan.steps.iter().flat_map(|step| &step.actions).map(name).collect()
}

fn names(plan: &Plan) -> Vec<&str> {
    plan.steps.iter().map(|step| step.name.as_str()).collect()
}

#[test]
fn a_healthy_cluster_is_migrated_in_an_order_that_takes_nothing_from_its_members() {
    let plan = planned(&objects());
    assert_eq!(plan.refusals, [""; 0]);
    assert_eq!(
        names(&plan),
        [
            "create EtcdCluster db with reconciliation paused",
            "record the cluster ID in EtcdCluster db",
            "create an EtcdMember for each Pod",
            "record the member IDs in the EtcdMembers",
            "keep ConfigMap db-cluster-state for as long as a Pod reads it",
            "keep the Services and the PodDisruptionBudget",
            "give each volume to its EtcdMember",
            "give each Pod to its EtcdMember",
            "delete StatefulSet db and keep its Pods",
            "leave storage.whenDeleted to the operator's default",
            "move the cluster IP of Service db to Service db-client, and make db headless",
            "resume reconciliation of EtcdCluster db",
            "delete the EtcdCluster db of the old API",
        ]
    );
    let deletes = |kind| {
        let is = |action: &Action| matches!(action, Action::Delete { kind: k, .. } if *k == kind);
        plan.steps.iter().position(|step| step.actions.iter().any(is))
    };
    assert_eq!(deletes(Kind::StatefulSet), plan.steps.iter().position(|step| step.point_of_no_return));
    assert_eq!(deletes(Kind::LegacyCluster), Some(plan.steps.len() - 1));
    assert!(
        [Kind::Pod, Kind::PersistentVolumeClaim, Kind::ConfigMap].iter().all(|kind| deletes(*kind).is_none())
    );
}

#[test]
fn what_members_run_with_becomes_the_spec_also_what_nobody_has_written() {
    let plan = planned(&objects());
    assert_eq!(
        plan.manifest["spec"],
        json!({
            "replicas": 3, "version": "3.5.12", "progressDeadlineSeconds": 600,
            "storage": {"size": "4Gi", "medium": "", "storageClassName": "ssd"},
            "resources": {"requests": {"cpu": "500m"}},
            "nodeSelector": {"disk": "fast"},
            "additionalMetadata": {"labels": {"team": "storage"}},
            "options": {"quotaBackendBytes": 4_080_218_931_i64, "autoCompactionRetention": "5m", "snapshotCount": 10_000},
        })
    );
    assert_eq!(plan.manifest["metadata"]["annotations"], json!({labels::PEER_AUTO_TLS: "true"}));
    assert!(plan.security[0].contains("--peer-auto-tls"));
    assert!(plan.warnings[0].contains("db-0.db-headless stops working"), "{:?}", plan.warnings);
    assert!(plan.warnings[1].contains("New Pods run as user 65532"), "{:?}", plan.warnings);
    assert_eq!(
        plan.warnings[2..],
        [
            "the new API has no field for --enable-v2, podTemplate.spec.terminationGracePeriodSeconds. A member keeps these settings until its Pod is replaced"
        ]
    );
}

#[test]
fn a_schedule_of_backups_does_not_end_unnoticed() {
    let mut observed = observed(&objects());
    observed.schedules.push("nightly".to_owned());
    let plan = plan(&observed, Ok(&live()), &Overrides::default());
    assert!(
        plan.warnings.iter().any(|message| message.contains("EtcdBackupSchedule nightly")),
        "{:?}",
        plan.warnings
    );
}

#[test]
fn clients_keep_the_address_that_they_use() {
    let plan = planned(&objects());
    let actions = &plan.steps[10].actions;
    let Action::Create { object: client, .. } = &actions[1] else { panic!("{actions:?}") };
    assert_eq!(client["spec"]["clusterIP"], "10.98.7.6");
    assert_eq!(client["spec"]["selector"], json!(labels::voter_selector("db")));
    assert_eq!(client["spec"]["ports"].as_array().unwrap().len(), 2, "the user's own port stays");
    assert_eq!(client["metadata"]["annotations"]["example.com/dns"], "db.example.com");
}

#[test]
fn nothing_of_another_cluster_is_touched_whatever_its_labels_say() {
    let mut all = objects();
    let mut pod = of(&mut all, "Pod", "db-1").clone();
    // The labels of db, and an owner of its own.
    pod["metadata"]["name"] = json!("db-backup-0");
    pod["metadata"]["uid"] = json!("other");
    pod["metadata"]["ownerReferences"][0]["uid"] = json!("set-db-backup");
    all.push(pod);
    let mut service = of(&mut all, "Service", "db-headless").clone();
    service["metadata"]["name"] = json!("db-backup-headless");
    service["metadata"]["ownerReferences"][0]["uid"] = json!("legacy-db-backup");
    all.push(service);
    let plan = planned(&all);
    assert_eq!(plan.refusals, [""; 0]);
    assert!(written(&plan).iter().all(|object| !object.contains("backup")), "{:?}", written(&plan));
    assert_eq!(written(&plan), written(&planned(&objects())));
}

#[test]
fn whatever_is_not_at_rest_or_not_the_clusters_own_is_refused_before_any_write() {
    const DELETED: &str = "2026-09-01T08:00:00Z";
    let cases: [(&str, Edit); 21] = [
        ("the old EtcdCluster db is being deleted", |all| {
            of(all, "LegacyCluster", "db")["metadata"]["deletionTimestamp"] = json!(DELETED);
        }),
        ("StatefulSet db does not exist", |all| all.retain(|o| o["kind"] != "StatefulSet")),
        ("StatefulSet db is being deleted", |all| {
            of(all, "StatefulSet", "db")["metadata"]["deletionTimestamp"] = json!(DELETED);
        }),
        ("StatefulSet db does not belong to the old EtcdCluster", |all| {
            of(all, "StatefulSet", "db")["metadata"]["ownerReferences"][0]["uid"] = json!("former");
        }),
        ("is scaled to 0", |all| of(all, "StatefulSet", "db")["spec"]["replicas"] = json!(0)),
        ("is being rolled out", |all| {
            of(all, "StatefulSet", "db")["status"]["updateRevision"] = json!("db-2");
        }),
        ("deletes its volumes when it is deleted", |all| {
            of(all, "StatefulSet", "db")["spec"]["persistentVolumeClaimRetentionPolicy"] =
                json!({"whenDeleted": "Delete"});
        }),
        ("Pod db-2 exceeds the StatefulSet's replicas", |all| {
            of(all, "StatefulSet", "db")["spec"]["replicas"] = json!(2);
        }),
        ("Pod db-3 does not exist", |all| of(all, "StatefulSet", "db")["spec"]["replicas"] = json!(4)),
        ("Pod db-1 does not belong to the StatefulSet", |all| {
            of(all, "Pod", "db-1")["metadata"]["ownerReferences"][0]["uid"] = json!("other");
        }),
        ("Pod db-1 is terminating", |all| {
            of(all, "Pod", "db-1")["metadata"]["deletionTimestamp"] = json!(DELETED);
        }),
        ("Pod db-1 is not ready", |all| of(all, "Pod", "db-1")["status"]["conditions"] = json!([])),
        ("Pod db-1 does not use a PVC data-db-1", |all| {
            of(all, "Pod", "db-1")["spec"]["volumes"] = json!([{"name": "data", "emptyDir": {}}]);
        }),
        ("has its data in \"/elsewhere\"", |all| {
            of(all, "Pod", "db-1")["spec"]["containers"][0]["args"] = json!(["--data-dir=/elsewhere"]);
        }),
        ("PVC data-db-1 is being deleted", |all| {
            of(all, "PersistentVolumeClaim", "data-db-1")["metadata"]["deletionTimestamp"] = json!(DELETED);
        }),
        ("PVC data-db-1 belongs to Backup nightly", |all| {
            of(all, "PersistentVolumeClaim", "data-db-1")["metadata"]["ownerReferences"] = json!([{"apiVersion": "a/v1", "kind": "Backup", "name": "nightly", "uid": "x", "controller": true}]);
        }),
        ("Service db has type LoadBalancer", |all| {
            of(all, "Service", "db")["spec"]["type"] = json!("LoadBalancer");
        }),
        // As the headless Service of a cluster db-client would be called.
        ("Service db-client belongs to something else", |all| {
            let mut other = of(all, "Service", "db").clone();
            other["metadata"] = json!({"name": "db-client", "uid": "x"});
            all.push(other);
        }),
        ("the new API has an EtcdCluster db already", |all| {
            all.push(json!({"apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdCluster",
                "metadata": {"name": "db", "uid": "x"}, "spec": {"version": "3.6.16"}}));
        }),
        ("EtcdMember db-x7k2p belongs to another cluster", |all| {
            all.push(json!({"apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdMember",
                "metadata": {"name": "db-x7k2p", "uid": "x"},
                "spec": {"clusterName": "db", "version": "3.6.16", "storage": {}, "initialCluster": "", "clusterToken": ""}}));
        }),
        ("at most 56 are allowed", |all| {
            of(all, "LegacyCluster", "db")["metadata"]["name"] = json!("d".repeat(57));
        }),
    ];
    for (message, edit) in cases {
        let mut all = objects();
        edit(&mut all);
        let plan = planned(&all);
        assert!(plan.refusals.iter().any(|why| why.contains(message)), "{message}: {:?}", plan.refusals);
        assert!(
            plan.refusals.iter().all(|why| why.contains(". ") && !why.contains(PENDING_UID)),
            "{:?}",
            plan.refusals
        );
    }
}

const PENDING_UID: &str = resources::PENDING_UID;

#[test]
fn a_cluster_that_etcd_itself_does_not_call_healthy_is_refused() {
    fn status(live: &mut EtcdState, pod: &str) -> etcd_operator_core::etcd::MemberStatus {
        live.statuses.remove(pod).unwrap().unwrap()
    }
    type Fault = fn(&mut EtcdState);
    let cases: [(&str, Fault); 9] = [
        ("member db-1 is a learner", |live| live.list.members[1].is_learner = true),
        ("named \"\", which no Pod runs", |live| {
            let member =
                ListedMember { id: MemberId(9), name: String::new(), ..live.list.members[0].clone() };
            live.list.members.push(member);
        }),
        ("Pod db-2 is not a member", |live| drop(live.list.members.pop())),
        ("expects https://db-1.db-headless.tenant.svc:2380", |live| {
            live.list.members[1].peer_urls = vec!["https://10.0.0.1:2380".into()];
        }),
        ("One of them has lost its data", |live| {
            let mut other = status(live, "db-1");
            other.cluster_id.0 += 1;
            live.statuses.insert("db-1".to_owned(), Ok(other));
        }),
        ("has no leader", |live| {
            let mut lost = status(live, "db-1");
            lost.leader = None;
            live.statuses.insert("db-1".to_owned(), Ok(lost));
        }),
        ("alarm CORRUPT", |live| {
            let mut corrupt = status(live, "db-1");
            corrupt.errors = vec!["memberID:1 alarm:CORRUPT".to_owned()];
            live.statuses.insert("db-1".to_owned(), Ok(corrupt));
        }),
        ("does not respond: no route", |live| {
            drop(live.statuses.insert("db-1".to_owned(), Err("no route".to_owned())))
        }),
        ("etcd has authentication enabled", |live| live.root = RootAuth::WrongPassword),
    ];
    for (message, edit) in cases {
        let mut live = live();
        edit(&mut live);
        let plan = plan(&observed(&objects()), Ok(&live), &Overrides::default());
        assert!(plan.refusals.iter().any(|why| why.contains(message)), "{message}: {:?}", plan.refusals);
    }
    let silent = plan(&observed(&objects()), Err("no Pod is running"), &Overrides::default());
    assert_eq!(silent.refusals, ["cannot query etcd: no Pod is running"]);
    assert!(silent.steps.is_empty());
}

#[test]
fn another_version_is_taken_only_within_the_minor_that_runs() {
    let with = |version: &str| {
        let overrides = Overrides { version: Some(version.to_owned()), ..Overrides::default() };
        plan(&observed(&objects()), Ok(&live()), &overrides)
    };
    assert_eq!(with("3.5.21").manifest["spec"]["version"], "3.5.21");
    assert!(with("3.5.21").refusals.is_empty());
    for bad in ["3.6.16", "3.4.1", "latest"] {
        assert!(with(bad).refusals.iter().any(|why| why.contains(bad)), "{bad}");
    }
}

// As etcd.aenix.io/v1alpha1 has them. What is not carried over must be named.
#[test]
fn every_field_of_the_old_spec_is_carried_over_or_named() {
    let mut all = objects();
    let spec = &mut of(&mut all, "LegacyCluster", "db")["spec"];
    spec["podTemplate"]["spec"] = json!({
        "affinity": {}, "tolerations": [], "topologySpreadConstraints": [], "imagePullSecrets": [], "nodeSelector": {},
        "priorityClassName": "", "hostNetwork": true, "initContainers": [{"name": "i"}], "volumes": [],
        "containers": [{"name": "etcd", "image": "i", "env": [], "livenessProbe": {}}, {"name": "exporter"}],
    });
    spec["serviceTemplate"] = json!({});
    spec["headlessServiceTemplate"] = json!({});
    spec["bootstrap"] = json!({});
    spec["somethingNew"] = json!({});
    let warnings = planned(&all).warnings;
    assert_eq!(
        warnings[2..],
        [
            "the new API has no field for --enable-v2, env of container etcd, livenessProbe of container etcd, container exporter, podTemplate.spec.hostNetwork, podTemplate.spec.initContainers, podTemplate.spec.volumes, spec.somethingNew. A member keeps these settings until its Pod is replaced"
        ]
    );
}

#[test]
fn certificates_that_restarted_members_could_not_work_with_are_refused() {
    let credentials = |trusts: &[&str]| crate::certificates::CertificateInfo {
        names: vec![],
        trusts: Ok(trusts.iter().map(|id| (*id).to_owned()).collect()),
        verifies_leaf: true,
        wrong: vec!["tls.crt is not valid for *.db.tenant.svc".to_owned()],
    };
    let mut all = objects();
    of(&mut all, "LegacyCluster", "db")["spec"]["security"] = json!({"tls": {
        "serverSecret": "server", "clientSecret": "client", "clientTrustedCASecret": "clients",
    }});
    let args =
        of(&mut all, "StatefulSet", "db")["spec"]["template"]["spec"]["containers"][0]["args"].as_array_mut();
    args.unwrap().push(json!("--cert-file=/etc/etcd/pki/server/cert/tls.crt"));
    let mut observed = observed(&all);
    let plan = |observed: &Observed| plan(observed, Ok(&live()), &Overrides::default());
    assert!(
        plan(&observed).refusals[0].contains("Secret server does not exist"),
        "{:?}",
        plan(&observed).refusals
    );
    observed.secrets.insert("clients".to_owned(), Some(credentials(&["a", "b"])));
    observed.secrets.insert("server".to_owned(), Some(credentials(&["a"])));
    assert!(
        plan(&observed).refusals[0].contains("Add the CA certificates of clients to that ca.crt"),
        "{:?}",
        plan(&observed).refusals
    );
    observed.secrets.insert("server".to_owned(), Some(credentials(&["a", "b", "c"])));
    assert_eq!(plan(&observed).refusals, [""; 0]);
    assert!(plan(&observed).warnings.iter().any(|message| message.contains("not valid for *.db.tenant.svc")));
    let tls = &plan(&observed).manifest["spec"]["tls"]["client"];
    assert_eq!(
        tls,
        &json!({"serverSecretRef": {"name": "server"}, "operatorClientSecretRef": {"name": "client"}})
    );
    // What members run with and what is asked for must be the same.
    of(&mut all, "LegacyCluster", "db")["spec"]["security"] = Value::Null;
    assert!(planned(&all).refusals.iter().any(|why| why.contains("a different --cert-file")));
}

#[test]
fn a_jwt_key_that_cannot_be_carried_over_is_a_warning() {
    let mut all = objects();
    of(&mut all, "LegacyCluster", "db")["spec"]["security"] = json!({"enableAuth": true});
    let args =
        of(&mut all, "StatefulSet", "db")["spec"]["template"]["spec"]["containers"][0]["args"].as_array_mut();
    args.unwrap().push(json!("--auth-token=jwt,priv-key=/key,sign-method=RS256"));
    let plan = planned(&all);
    assert!(!plan.refusals.concat().contains("--auth-token"), "{:?}", plan.refusals);
    assert!(plan.warnings.concat().contains("simple tokens"), "{:?}", plan.warnings);
}

#[test]
fn root_gets_a_password_before_anything_else_and_no_plan_shows_one() {
    let mut all = objects();
    of(&mut all, "LegacyCluster", "db")["spec"]["security"] =
        json!({"enableAuth": true, "tls": {"serverSecret": "server", "clientSecret": "client"}});
    let args =
        of(&mut all, "StatefulSet", "db")["spec"]["template"]["spec"]["containers"][0]["args"].as_array_mut();
    args.unwrap().push(json!("--cert-file=/etc/etcd/pki/server/cert/tls.crt"));
    let mut live = live();
    live.root = RootAuth::NoPassword;
    let mut observed = observed(&all);
    let trusted = crate::certificates::CertificateInfo {
        names: vec![],
        trusts: Ok(BTreeSet::new()),
        verifies_leaf: true,
        wrong: vec![],
    };
    observed.secrets.insert("server".to_owned(), Some(trusted));
    let first = plan(&observed, Ok(&live), &Overrides::default());
    assert_eq!(first.refusals, [""; 0]);
    assert_eq!(
        names(&first)[..2],
        ["create Secret db-root-credentials with a password for etcd's root user", "give root that password"]
    );
    assert_eq!(first.manifest["spec"]["auth"]["rootCredentialsSecretRef"]["name"], "db-root-credentials");
    assert!(first.security.iter().any(|message| message.contains("has no password")));
    // Ended right after the Secret was made.
    observed.root_password = Some(true);
    assert_eq!(names(&plan(&observed, Ok(&live), &Overrides::default()))[0], "give root that password");
    live.root = RootAuth::Accepted;
    assert!(names(&plan(&observed, Ok(&live), &Overrides::default()))[0].starts_with("create EtcdCluster"));
    // A Secret that a person names must be right.
    observed.root_password = None;
    let overrides = Overrides { auth_secret: Some("mine".to_owned()), ..Overrides::default() };
    assert!(
        plan(&observed, Ok(&live), &overrides)
            .refusals
            .iter()
            .any(|why| why.contains("Secret mine does not exist"))
    );
}

#[test]
fn the_cluster_and_its_members_leave_the_user_to_a_platform_that_assigns_it() {
    let mut all = objects();
    for pod in all.iter_mut().filter(|object| object["kind"] == "Pod") {
        pod["spec"]["containers"][0]["securityContext"] = json!({"runAsUser": 1_000_650_000});
    }
    let plan = planned(&all);
    let created = plan.steps.iter().flat_map(|step| &step.actions).filter_map(|action| match action {
        Action::Create { kind: Kind::EtcdCluster | Kind::EtcdMember, object } => Some(object),
        _ => None,
    });
    assert_eq!(Vec::from_iter(created.map(|object| &object["spec"]["podSecurityContext"])), [&json!({}); 4]);
}

fn with_authentication() -> Vec<Value> {
    let mut all = objects();
    of(&mut all, "LegacyCluster", "db")["spec"]["security"] = json!({ "enableAuth": true });
    all
}

#[test]
fn a_password_of_root_that_clients_may_use_is_never_replaced() {
    let live = EtcdState { root: RootAuth::WrongPassword, ..live() };
    let mut observed = observed(&with_authentication());
    for password in [None, Some(true)] {
        observed.root_password = password;
        let plan = plan(&observed, Ok(&live), &Overrides::default());
        assert!(
            plan.refusals.iter().any(|why| why.contains("name with --auth-secret")),
            "{:?}",
            plan.refusals
        );
        let renews =
            |action: &Action| matches!(action, Action::RenewRoot { .. } | Action::CreatePassword { .. });
        assert!(!plan.steps.iter().flat_map(|step| &step.actions).any(renews));
    }
}

#[test]
fn the_secret_that_the_new_cluster_names_counts_whatever_a_later_run_is_told() {
    let mut all = with_authentication();
    all.push(json!({"apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdCluster",
        "metadata": {"name": "db", "uid": "x", "annotations": {crate::observed::MIGRATED_FROM: "legacy-db"}},
        "spec": {"version": "3.5.12", "auth": {"enabled": true, "rootCredentialsSecretRef": {"name": "mine"}}}}));
    for later in [None, Some("other".to_owned())] {
        assert_eq!(
            observed(&all).root_secret(&Overrides { auth_secret: later, ..Overrides::default() }),
            "mine"
        );
    }
}

#[test]
fn a_rollback_does_not_leave_etcd_open_to_everybody() {
    let mut observed = observed(&with_authentication());
    let back = |observed: &Observed, root| {
        plan_rollback(observed, Ok(&EtcdState { root, ..live() }), &Overrides::default())
    };
    assert_eq!(back(&observed, RootAuth::NoPassword).steps, []);
    // It may be the old operator that has not turned it on yet.
    let open = back(&observed, RootAuth::AuthDisabled);
    assert!(
        open.steps.is_empty() && open.warnings[0].contains("accepts unauthenticated clients"),
        "{open:?}"
    );
    observed.root_password = Some(true);
    let secret = "db-root-credentials".to_owned();
    assert_eq!(back(&observed, RootAuth::AuthDisabled).steps[0].actions, [Action::RenewRoot { secret }]);
    assert_eq!(back(&observed, RootAuth::Accepted).steps, []);
    assert!(
        plan_rollback(&observed, Err("no route"), &Overrides::default()).warnings[0].contains("no route")
    );
}

#[test]
fn a_port_that_ends_with_the_old_service_is_named() {
    let mut all = objects();
    let ports = &mut of(&mut all, "Service", "db")["spec"]["ports"];
    *ports = json!([{"name": "a", "port": 80, "targetPort": 2379}, {"name": "b", "port": 2379, "targetPort": "client"}]);
    for n in 0..3 {
        of(&mut all, "Pod", &format!("db-{n}"))["spec"]["containers"][0]["ports"] =
            json!([{"name": "client", "containerPort": 2379}]);
    }
    let warnings = planned(&all).warnings;
    let moved: Vec<&String> = warnings.iter().filter(|message| message.contains("db-client:")).collect();
    assert!(moved.len() == 1 && moved[0].contains("db-client:80 takes its place"), "{warnings:?}");
}

#[test]
fn an_object_that_several_need_holds_up_the_deletion_of_none() {
    let plan = planned(&objects());
    for action in plan.steps.iter().flat_map(|step| &step.actions) {
        if let Action::Patch { change, .. } | Action::Create { object: change, .. } = action {
            let owners = change["metadata"]["ownerReferences"].as_array().into_iter().flatten();
            // Those that others have set stay as they are.
            let ours = owners.filter(|owner| owner["uid"] != "legacy-db");
            let blocking = ours.filter(|owner| owner["blockOwnerDeletion"] == true).count();
            assert!(
                blocking == 0 || change["kind"] == "Service" || change["spec"]["clusterIP"] == "None",
                "{change}"
            );
        }
    }
}

#[test]
fn the_tls_policy_and_the_freelist_type_are_carried_over() {
    let mut all = objects();
    let suites = ["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305"];
    let flags = [
        format!("--cipher-suites={}", suites.join(",")),
        "--tls-min-version=TLS1.2".into(),
        "--backend-bbolt-freelist-type=array".into(),
    ];
    let etcd = &mut of(&mut all, "StatefulSet", "db")["spec"]["template"]["spec"]["containers"][0];
    etcd["args"].as_array_mut().unwrap().extend(flags.map(Into::into));
    let options = &planned(&all).manifest["spec"]["options"];
    let carried =
        json!([options["cipherSuites"], options["tlsMinVersion"], options["backendBboltFreelistType"]]);
    assert_eq!(carried, json!([suites, "TLS1.2", "array"]));
}
