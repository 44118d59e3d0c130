//! A plain StatefulSet and the Bitnami chart, on an API server in memory.

use std::path::Path;

use etcd_operator_api::labels;
use etcd_operator_kubectl::Failure;
use serde_json::{Value, json};

use crate::{
    Overrides, Plan,
    api_client::Api,
    certificates::CertificateInfo,
    etcd::EtcdClient,
    executor::{
        Executor,
        tests::{collect, interrupted_in, same, state},
    },
    fake_api::{FakeApi, Fault},
    fixtures::{items, live, of, server},
    observed::{EtcdState, Observed, RootAuth},
};

/// The manifests of a source, and what follows a member's name in its peer URL.
#[derive(Clone, Copy)]
struct Source(&'static str, &'static str);

const BITNAMI: Source =
    Source(include_str!("../fixtures/bitnami.yaml"), "db-headless.tenant.svc.cluster.local");
const PLAIN: Source = Source(include_str!("../fixtures/statefulset.yaml"), "db");

impl EtcdClient for Source {
    async fn probe(&self, _: &Observed, _: &str) -> Result<EtcdState, Failure> {
        let mut live = live();
        for member in &mut live.list.members {
            member.peer_urls = vec![format!("http://{}.{}:2380", member.name, self.1).into()];
        }
        Ok(live)
    }

    async fn renew_root(&self, _: &Observed, _: &str) -> Result<(), Failure> {
        panic!("authentication was changed")
    }

    async fn save(&self, _: &Observed, _: &Path) -> Result<u64, Failure> {
        Ok(0)
    }
}

impl Source {
    /// The manifests, with what Kubernetes makes of them.
    fn objects(self) -> Vec<Value> {
        let mut all = items(self.0);
        for (n, object) in all.iter_mut().enumerate() {
            object["metadata"]["uid"] = json!(format!("object-{n}"));
        }
        set(&mut all)["metadata"]["uid"] = json!("set-db");
        let spec = set(&mut all)["spec"].clone();
        for n in 0..3 {
            let mut two = items(&include_str!("../fixtures/member.yaml").replace('@', &n.to_string()));
            two[0]["metadata"]["labels"] = spec["template"]["metadata"]["labels"].clone();
            two[0]["spec"]["containers"] = spec["template"]["spec"]["containers"].clone();
            two[0]["spec"]["subdomain"] = spec["serviceName"].clone();
            two[1]["metadata"]["labels"] = spec["selector"]["matchLabels"].clone();
            all.extend(two);
        }
        all
    }

    async fn plan(self, api: &FakeApi, overrides: &Overrides) -> Plan {
        let executor = Executor { api: Api(api.client()), etcd: &self, operators: None, overrides };
        let cluster = executor.api.statefulset("tenant", "db").await.unwrap();
        executor.plan(&cluster, false).await.unwrap().2
    }

    async fn migrate(self, api: &FakeApi, rollback: bool) -> Result<(), Failure> {
        let overrides = Overrides::default();
        let executor =
            Executor { api: Api(api.client()), etcd: &self, operators: None, overrides: &overrides };
        // A run without --statefulset finds a migration that has begun, and must finish it in the same way.
        let cluster = match executor.api.clusters(None).await?.pop() {
            Some(begun) => begun,
            None => executor.api.statefulset("tenant", "db").await?,
        };
        executor.execute(&cluster, rollback, &mut Vec::new()).await
    }
}

fn set(all: &mut [Value]) -> &mut Value {
    of(all, "StatefulSet", "db")
}

fn container(all: &mut [Value]) -> &mut Value {
    &mut set(all)["spec"]["template"]["spec"]["containers"][0]
}

fn env(all: &mut [Value], name: &str, value: &str) {
    container(all)["env"].as_array_mut().unwrap().push(json!({"name": name, "value": value}));
}

/// No Pod or volume is gone, and each Service, budget and StatefulSet selects every member.
fn all_is_selected(api: &FakeApi, when: &str) {
    collect(api);
    let mut all = state(api);
    for n in 0..3 {
        of(&mut all, "PersistentVolumeClaim", &format!("data-db-{n}"));
        let has = of(&mut all, "Pod", &format!("db-{n}"))["metadata"]["labels"].clone();
        for selector in all.iter().filter_map(|object| object["spec"].get("selector")) {
            let wants = selector.get("matchLabels").unwrap_or(selector).as_object().unwrap();
            assert!(wants.iter().all(|(key, value)| has[key] == *value), "{when}: {selector} misses {has}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn members_that_lose_their_pods_beyond_the_point_of_no_return_keep_their_names_and_their_data() {
    for (source, service, directory) in [(BITNAMI, "db-headless", Some("data")), (PLAIN, "db", None)] {
        let api = server(&source.objects());
        api.faults(|seen| if seen.path.contains("/services/") { Fault::Refuse(403) } else { Fault::None });
        source.migrate(&api, false).await.unwrap_err();
        api.faults(|_| Fault::None);
        api.with(|objects| objects.retain(|_, object| object["kind"] != "Pod"));
        source.migrate(&api, false).await.unwrap();
        let mut all = state(&api);
        assert_eq!(
            of(&mut all, "Service", service)["spec"]["selector"],
            json!(labels::cluster_selector("db"))
        );
        assert_eq!(of(&mut all, "EtcdMember", "db-0")["status"]["dataDir"].as_str(), directory);
    }
}

#[test]
fn a_peer_certificate_that_restarted_members_could_not_use_is_refused() {
    for (name, count) in [("*.db-headless.tenant.svc", 0), ("db-0.db-headless.tenant.svc", 1)] {
        let mut observed = Observed::default();
        observed.legacy.spec.security.get_or_insert_default().tls.peer_secret = "peer".to_owned();
        let names = vec![name.to_owned()];
        let peer =
            CertificateInfo { names, trusts: Ok(Default::default()), verifies_leaf: true, wrong: vec![] };
        observed.secrets.insert("peer".to_owned(), Some(peer));
        let refusals = super::statefulset::refusals_of_etcd(&observed, &live(), &Overrides::default());
        assert_eq!(refusals.len(), count, "{refusals:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_rollback_leaves_every_object_as_it_was() {
    for source in [BITNAMI, PLAIN] {
        for write in 1.. {
            let api = server(&source.objects());
            let before = state(&api);
            assert!(interrupted_in(&api, write, Fault::LoseReply, source.migrate(&api, false)).await);
            if let Err(refused) = source.migrate(&api, true).await {
                assert!(
                    write > 14 && refused.to_string().contains("cannot be rolled back"),
                    "{write}: {refused}"
                );
                break;
            }
            collect(&api);
            same(&state(&api), &before, &format!("taken back after write {write}"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn settings_in_variables_are_carried_over_and_members_stay_apart() {
    let spec = async |source: Source| {
        let plan = source.plan(&server(&source.objects()), &Overrides::default()).await;
        assert_eq!(plan.refusals, [""; 0]);
        assert_eq!(plan.manifest["spec"]["options"], json!({"quotaBackendBytes": 500_000_000}));
        assert!(!plan.warnings.concat().contains("--on-k8s"), "{:?}", plan.warnings);
        assert_eq!(plan.manifest["spec"]["storage"]["whenDeleted"], Value::Null);
        plan.manifest["spec"].clone()
    };
    assert_eq!(spec(PLAIN).await["additionalMetadata"]["labels"], json!({"app": "store"}));
    let affinity = spec(BITNAMI).await["affinity"].to_string();
    assert!(affinity.contains(labels::CLUSTER) && !affinity.contains("store"), "{affinity}");
}

#[tokio::test(start_paused = true)]
async fn what_would_harm_the_cluster_later_is_refused_before_any_write() {
    type Edit = fn(&mut Vec<Value>);
    let cases: [(&str, Edit); 21] = [
        ("removeMemberOnContainerTermination=false", |all| {
            container(all)["lifecycle"] = json!({"preStop": {}})
        }),
        ("disasterRecovery.enabled=false", |all| env(all, "ETCD_DISASTER_RECOVERY", "yes")),
        ("--auth-secret", |all| env(all, "ETCD_ROOT_PASSWORD", "s3cret")),
        ("--auth-secret", |all| env(all, "ETCD_ROOT_PASSWORD_FILE", "/password")),
        ("--wal-dir", |all| env(all, "ETCD_WAL_DIR", "/bitnami/etcd/wal")),
        ("--peer-client-cert-file", |all| env(all, "ETCD_PEER_CLIENT_CERT_FILE", "/client.crt")),
        ("skip-client-san", |all| env(all, "ETCD_EXPERIMENTAL_PEER_SKIP_CLIENT_SAN_VERIFICATION", "true")),
        ("--client-crl-file", |all| env(all, "ETCD_CLIENT_CRL_FILE", "/revoked")),
        ("--snapshot-count", |all| env(all, "ETCD_SNAPSHOT_COUNT", "$(ELSEWHERE)")),
        ("configuration file", |all| env(all, "ETCD_CFG_MAX_WALS", "9")),
        ("not in a volume of one Secret", |all| env(all, "ETCD_CERT_FILE", "/tls.crt")),
        ("a script starts etcd", |all| container(all)["command"] = json!(["sh", "-c", "exec etcd"])),
        ("envFrom", |all| container(all)["envFrom"] = json!([{"configMapRef": {"name": "more"}}])),
        ("whenDeleted to Retain", |all| {
            set(all)["spec"]["persistentVolumeClaimRetentionPolicy"] = json!({"whenDeleted": "Delete"});
        }),
        ("belongs to Store x", |all| {
            set(all)["metadata"]["ownerReferences"] =
                json!([{"apiVersion": "a/v1", "kind": "Store", "name": "x", "uid": "x"}]);
        }),
        ("Helm release store", |all| {
            set(all)["metadata"]["annotations"] = json!({super::statefulset::RELEASE: "store"});
            all.push(json!({"apiVersion": "v1", "kind": "Secret",
                "metadata": {"name": "record", "uid": "r", "labels": {"owner": "helm", "name": "store"}}}));
        }),
        ("labels that stay: app.kubernetes.io/name=etcd", |all| {
            all.push(json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "n", "uid": "n"},
                "spec": {"podSelector": {}, "egress": [{"to": [{"podSelector": {"matchLabels": {labels::INSTANCE: "store"}}}]}]}}));
        }),
        ("a Pod with two", |all| of(all, "PodDisruptionBudget", "db")["metadata"]["name"] = json!("other")),
        ("Service db belongs to something else", |all| {
            of(all, "Service", "db")["spec"]["selector"] = json!({"a": "b"})
        }),
        ("another port than 2379", |all| of(all, "Service", "db")["spec"]["ports"][0]["port"] = json!(80)),
        ("also selects Pod proxy", |all| {
            let mut pod = of(all, "Pod", "db-0").clone();
            pod["metadata"] = json!({"name": "proxy", "uid": "p", "labels": pod["metadata"]["labels"]});
            all.push(pod);
        }),
    ];
    for (message, edit) in cases {
        let mut all = BITNAMI.objects();
        edit(&mut all);
        let api = server(&all);
        let refused = BITNAMI.migrate(&api, false).await.expect_err(message).to_string();
        assert!(refused.contains(message), "{message}: {refused}");
        same(&state(&api), &state(&server(&all)), message);
        assert!(!json!(BITNAMI.plan(&api, &Overrides::default()).await).to_string().contains("s3cret"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_url_outside_the_pods_service_and_a_password_that_etcd_does_not_want_are_refused() {
    let overrides = Overrides { auth_secret: Some("root".to_owned()), ..Overrides::default() };
    let refused =
        Source(PLAIN.0, "db.example.com").plan(&server(&PLAIN.objects()), &overrides).await.refusals.concat();
    assert!(
        refused.contains("etcdctl member update") && refused.contains("has authentication disabled"),
        "{refused}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_password_without_tls_is_migrated_only_on_request() {
    for allow_plaintext_auth in [false, true] {
        let overrides =
            Overrides { auth_secret: Some("root".to_owned()), allow_plaintext_auth, version: None };
        let refused = BITNAMI.plan(&server(&BITNAMI.objects()), &overrides).await.refusals.concat();
        assert_eq!(refused.to_lowercase().contains("tls"), !allow_plaintext_auth, "{refused}");
    }
}

#[tokio::test(start_paused = true)]
async fn tokens_that_new_pods_would_not_accept_are_refused() {
    let overrides = Overrides { auth_secret: Some("root".to_owned()), ..Overrides::default() };
    for (mut variable, is_refused) in [
        (json!({"value": "simple"}), false),
        (json!({"value": "jwt,priv-key=/key,sign-method=RS256"}), true),
        (json!({"valueFrom": {"configMapKeyRef": {"name": "c", "key": "token"}}}), true),
    ] {
        let mut all = BITNAMI.objects();
        variable["name"] = json!("ETCD_AUTH_TOKEN");
        container(&mut all)["env"].as_array_mut().unwrap().push(variable);
        let refused = BITNAMI.plan(&server(&all), &overrides).await.refusals.concat();
        assert_eq!(refused.contains("--auth-token"), is_refused, "{refused}");
    }
}

#[tokio::test(start_paused = true)]
async fn members_keep_their_user_and_root_is_never_kept_silently() {
    let ids =
        |user: i64, group: i64, files: i64| json!({"runAsUser": user, "runAsGroup": group, "fsGroup": files});
    let restricted =
        json!({"runAsUser": 7, "runAsGroup": 8, "runAsNonRoot": true, "capabilities": {"drop": ["ALL"]}});
    for (source, of_pod, of_container, wanted) in [
        (BITNAMI, ids(1, 2, 3), restricted, ids(7, 8, 3)),
        (BITNAMI, json!({"fsGroup": 1001}), json!({}), json!({"runAsUser": 1001, "fsGroup": 1001})),
        (
            PLAIN,
            json!({"runAsUser": 5, "supplementalGroups": [6]}),
            json!({}),
            json!({"runAsUser": 5, "fsGroup": 5, "supplementalGroups": [6]}),
        ),
        (PLAIN, json!({"fsGroup": 3}), json!({}), ids(65532, 65532, 3)),
        (PLAIN, json!({}), json!({}), Value::Null),
        (BITNAMI, ids(1, 2, 3), json!({"runAsUser": 0}), ids(0, 2, 3)),
    ] {
        let mut all = source.objects();
        set(&mut all)["spec"]["template"]["spec"]["securityContext"] = of_pod;
        container(&mut all)["securityContext"] = of_container;
        let plan = source.plan(&server(&all), &Overrides::default()).await;
        assert_eq!(plan.manifest["spec"]["podSecurityContext"], wanted);
        let (warnings, user) = (plan.warnings.concat(), wanted["runAsUser"].as_i64().unwrap_or(65532));
        assert!(!warnings.contains("securityContext"), "{warnings}");
        assert_eq!(warnings.contains("hostPath"), user == 65532, "{warnings}");
        assert_eq!(plan.security.concat().contains("run as root"), user == 0);
    }
    let added = json!({"runAsUser": 1, "capabilities": {"add": ["SYS_NICE"]}});
    assert_eq!(crate::pod_user::lost(&added), ["securityContext.capabilities"]);
}

#[tokio::test(start_paused = true)]
async fn ids_that_the_platform_assigns_stay_unset() {
    let (user, files) = (json!({"runAsUser": 1_000_650_000}), json!({"fsGroup": 1_000_650_000}));
    let (none, own) = (json!({}), json!({"runAsUser": 1_000_650_007}));
    let groups = json!({"supplementalGroups": [6]});
    for source in [BITNAMI, PLAIN] {
        for (in_template, of_pod, of_container, wanted) in [
            (&none, &files, &user, &none),
            (&none, &user, &none, &none),
            (&groups, &files, &user, &groups),
            (&own, &files, &own, &own),
            (&none, &none, &json!({"runAsUser": 0}), &json!({"runAsUser": 0, "fsGroup": 0})),
        ] {
            let mut all = source.objects();
            set(&mut all)["spec"]["template"]["spec"]["securityContext"] = in_template.clone();
            container(&mut all)["securityContext"] = json!({});
            for pod in all.iter_mut().filter(|object| object["kind"] == "Pod") {
                pod["spec"]["securityContext"] = of_pod.clone();
                pod["spec"]["containers"][0]["securityContext"] = of_container.clone();
            }
            let plan = source.plan(&server(&all), &Overrides::default()).await;
            assert_eq!(plan.manifest["spec"]["podSecurityContext"], *wanted);
            assert_eq!(plan.warnings.concat().contains("OpenShift"), wanted["runAsUser"].is_null());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_root_password_that_the_operator_would_refuse_stops_the_migration() {
    let mut all = PLAIN.objects();
    let password = k8s_openapi::ByteString(b"p\0w\0".to_vec());
    all.push(
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "root", "namespace": "tenant"},
        "data": {"password": password}}),
    );
    let overrides = Overrides { auth_secret: Some("root".to_owned()), ..Overrides::default() };
    let refusals = PLAIN.plan(&server(&all), &overrides).await.refusals.concat();
    assert!(refusals.contains("the key password of Secret root looks like UTF-16"), "{refusals}");
}

#[tokio::test(start_paused = true)]
async fn the_plan_names_an_address_that_outlives_the_members_and_that_the_certificate_covers() {
    let warnings = BITNAMI.plan(&server(&BITNAMI.objects()), &Overrides::default()).await.warnings;
    assert!(
        warnings[0].contains("db-0.db-headless stops") && warnings[0].ends_with("db-client.tenant.svc:2379"),
        "{warnings:?}"
    );
    for (san, host, count) in [
        ("db-client.tenant.svc", "db-client.tenant.svc", 1),
        ("db-client.tenant.svc.cluster.local", "db-client.tenant.svc.cluster.local", 1),
        ("*.tenant.svc.example", "db-client.tenant.svc.example", 1),
        ("*.db.tenant.svc.cluster.local", "db-client.tenant.svc", 2),
    ] {
        let mut observed = crate::fixtures::observed(&crate::fixtures::objects());
        observed.legacy.spec.security.get_or_insert_default().tls.server_secret = "server".to_owned();
        let names = vec![san.to_owned()];
        let certificate =
            CertificateInfo { names, trusts: Ok(Default::default()), verifies_leaf: true, wrong: vec![] };
        observed.secrets.insert("server".to_owned(), Some(certificate));
        let warnings = crate::addresses::warnings(&observed);
        assert!(warnings[0].ends_with(&format!("{host}:2379")) && warnings.len() == count, "{warnings:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_statefulset_keeps_its_volumes_if_the_new_cluster_is_deleted_beside_an_operator() {
    let api = server(&BITNAMI.objects());
    api.faults(|seen| {
        let last = seen.path.contains("/statefulsets/") && seen.method == http::Method::DELETE;
        if last { Fault::Refuse(403) } else { Fault::None }
    });
    BITNAMI.migrate(&api, false).await.unwrap_err();
    // The operator removes the finalizers of EtcdMembers without a cluster.
    api.with(|objects| objects.retain(|_, object| object["apiVersion"] != etcd_operator_api::API_VERSION));
    collect(&api);
    assert_eq!(state(&api).iter().filter(|object| object["kind"] == "PersistentVolumeClaim").count(), 3);
}

#[tokio::test(start_paused = true)]
async fn the_refusals_of_kamaji_etcd_name_their_cause() {
    let kamaji = Source(include_str!("../fixtures/kamaji-etcd.yaml"), "");
    let (api, overrides) = (Api(server(&kamaji.objects()).client()), Overrides::default());
    let observed = api.observe(&api.statefulset("tenant", "db").await.unwrap(), &overrides).await.unwrap();
    let refusals = crate::plan(&observed, Err("connection reset"), &overrides).refusals;
    assert!(refusals.len() == 1 && refusals[0].contains("projected volume"), "{refusals:?}");
    let refusal = super::statefulset::check_root(&observed, RootAuth::NoPassword, &overrides).unwrap();
    assert!(refusal.contains("create root again with a password"), "{refusal}");
}

mod slow {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn wherever_it_is_ended_no_service_loses_a_member_and_the_next_run_comes_to_the_same_objects() {
        for source in [BITNAMI, PLAIN] {
            let uninterrupted = server(&source.objects());
            source.migrate(&uninterrupted, false).await.unwrap();
            let mut wanted = state(&uninterrupted);
            for (kind, name) in [("Pod", "db-2"), ("PersistentVolumeClaim", "data-db-2"), ("Service", "db")] {
                assert_eq!(
                    of(&mut wanted, kind, name)["metadata"]["labels"][labels::MANAGED_BY],
                    "etcd-operator"
                );
            }
            for write in 1.. {
                let (api, when) = (server(&source.objects()), format!("after write {write}"));
                if !interrupted_in(&api, write, Fault::LoseReply, source.migrate(&api, false)).await {
                    assert!(write > 20, "only {write} writes");
                    break;
                }
                all_is_selected(&api, &when);
                source.migrate(&api, false).await.unwrap();
                same(&state(&api), &wanted, &when);
            }
        }
    }
}
