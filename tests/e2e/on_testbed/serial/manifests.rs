//! The operator as users run it: the image, the CRDs and the manifests of `deploy/`, with only the RBAC permissions that they
//! grant.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd_operator_api::{
    EtcdCluster, EtcdDefrag, EtcdDefragPolicy, EtcdSnapshot, EtcdSnapshotSchedule, examples,
};
use etcd_operator_testbed::{Testbed, eventually, object};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::authentication::v1::TokenRequest;
use k8s_openapi::api::core::v1::{Namespace, Pod, Service, ServiceAccount};
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, PolicyRule, Role};
use kube::api::{DeleteParams, ListParams, LogParams, Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt as _};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::support::converged::converged;
use crate::support::{LIMIT, Scene, tls};

pub(super) const HOME: &str = "etcd-operator-system";
/// An operator in a Pod does not inherit this variable from the test.
pub(super) const SLOW_WRITES: &str = "ETCD_OPERATOR_SLOW_WRITES";
const NAME: &str = "etcd-operator";
const ACCOUNT: &str = "system:serviceaccount:etcd-operator-system:etcd-operator";

/// Rights that this test does not use, and why they are granted all the same.
const IN_RESERVE: &[(&str, &str)] = &[
    ("update etcdclusters/finalizers", "never asked for: an admission plugin looks whether it is granted"),
    ("update etcdmembers/finalizers", "the same"),
    ("create pods/eviction", "only when a changed spec restarts a member of three or more"),
    ("list resourcequotas", "only before a restart that the quorum depends on, under a full ResourceQuota"),
    ("list limitranges", "the same"),
    ("get persistentvolumes", "only when voters share a node while another is free, or a Node is deleted"),
    ("patch events", "only when an Event repeats"),
    ("get poddisruptionbudgets", "only when a create says that there is one already, or before a delete"),
    ("delete poddisruptionbudgets", "only when a cluster has no voter left that is wanted"),
    ("get etcdmembers", "only for one whose label was stripped, so that a list by label lacks it"),
    ("get pods", "only when a create says that there is one already, in a recovery, or for data in memory"),
    ("get services", "only when a create says that there is one already, or before a repair"),
    ("create etcdsnapshots", "only when a schedule's time has come, or before an upgrade"),
    ("create etcddefrags", "only when a policy's time has come"),
    ("delete etcdsnapshots", "only when a schedule no longer keeps one"),
    ("patch etcdprefixrestores/status", "only when a prefix is restored"),
    ("list validatingadmissionpolicies", "only when a cluster has deletionProtection"),
    ("watch validatingadmissionpolicies", "the same"),
    ("list validatingadmissionpolicybindings", "the same"),
    ("watch validatingadmissionpolicybindings", "the same"),
    ("watch certificates", "only where cert-manager is installed, and the testbed has none"),
    ("create certificates", "the same"),
    ("get certificates", "the same"),
    ("patch certificates", "the same"),
    ("delete certificates", "only when a client leaves the spec"),
    ("delete secrets", "the same"),
    (
        "delete services",
        "never asked for: an admission plugin wants it of one who changes an object's owners",
    ),
];

pub(super) fn gone<K>(found: Option<&K>) -> Result<(), String> {
    found.map_or(Ok(()), |_| Err("it is still there".to_owned()))
}

/// A fresh namespace on nodes that have the operator's image.
pub(super) async fn scene_with_image(prefix: &str) -> Scene {
    let scene = Scene::without_operator(prefix).await;
    scene.load_operator_image().await;
    scene
}

/// Deletes the operator's namespace, and waits until it is gone.
pub(super) async fn remove_home(client: Client) {
    let namespaces: Api<Namespace> = Api::all(client);
    namespaces.delete(HOME, &DeleteParams::default()).await.unwrap();
    object(namespaces, HOME, "the operator's namespace gone", LIMIT, gone).await.unwrap();
}

/// The operator, installed from the shipped manifests.
struct Installed(Client);

impl Installed {
    async fn new(testbed: &Testbed) -> Self {
        let mut manifests = include_str!("../../../../deploy/kustomize/base/operator.yaml").to_owned();
        if let Ok(seed) = std::env::var(SLOW_WRITES) {
            let env = format!(" env:\n            - {{name: {SLOW_WRITES}, value: '{seed}'}}\n");
            manifests = manifests.replace(" env:\n", &env);
        }
        testbed.apply(&manifests).await.unwrap();
        let deployments: Api<Deployment> = Api::namespaced(testbed.client(), HOME);
        let available = |deployment: Option<&Deployment>| {
            let status = deployment.and_then(|d| d.status.clone()).unwrap_or_default();
            if status.available_replicas == Some(1) { Ok(()) } else { Err(format!("{status:?}")) }
        };
        object(deployments, NAME, "the operator's Deployment available", LIMIT, available).await.unwrap();
        Self(testbed.client())
    }

    /// Deletes everything that was applied, the operator before its rights, and waits until it is gone.
    async fn remove(self) {
        let (client, delete) = (self.0, DeleteParams::default());
        let deployments: Api<Deployment> = Api::namespaced(client.clone(), HOME);
        deployments.delete(NAME, &DeleteParams::foreground()).await.unwrap();
        object(deployments, NAME, "the operator gone", LIMIT, gone).await.unwrap();
        Api::<ClusterRoleBinding>::all(client.clone()).delete(NAME, &delete).await.unwrap();
        Api::<ClusterRole>::all(client.clone()).delete(NAME, &delete).await.unwrap();
        remove_home(client).await;
    }

    async fn pod(&self) -> Pod {
        let pods: Api<Pod> = Api::namespaced(self.0.clone(), HOME);
        pods.list(&ListParams::default()).await.unwrap().items.remove(0)
    }

    /// "verb resource" of everything that its account may do.
    async fn granted(&self) -> BTreeSet<String> {
        let role = Api::<ClusterRole>::all(self.0.clone()).get(NAME).await.unwrap();
        let home = Api::<Role>::namespaced(self.0.clone(), HOME).get("etcd-operator-lease").await.unwrap();
        let rules: Vec<PolicyRule> = role.rules.into_iter().chain(home.rules).flatten().collect();
        let words = |rule: &PolicyRule| -> Vec<String> {
            let resources = rule.resources.iter().flatten();
            resources.flat_map(|r| rule.verbs.iter().map(move |verb| format!("{verb} {r}"))).collect()
        };
        rules.iter().flat_map(words).collect()
    }
}

/// GET over plain HTTP: the status line and the body.
async fn get(address: &str, path: &str) -> Result<(String, String), String> {
    let request = format!("GET {path} HTTP/1.0\r\nHost: operator\r\n\r\n");
    let answer = async {
        let mut stream = tokio::net::TcpStream::connect(address).await?;
        stream.write_all(request.as_bytes()).await?;
        let mut text = String::new();
        stream.read_to_string(&mut text).await?;
        Ok::<_, std::io::Error>(text)
    };
    let text = answer.await.map_err(|e| e.to_string())?;
    let (head, body) = text.split_once("\r\n\r\n").ok_or_else(|| format!("no answer: {text:?}"))?;
    Ok((head.lines().next().unwrap_or_default().to_owned(), body.to_owned()))
}

/// GET /metrics as Prometheus does with the chart's ServiceMonitor: the body, and then the status code.
async fn scrape(address: &str, token: &str) -> String {
    let mut curl = tokio::process::Command::new("curl");
    curl.args(["--silent", "--insecure", "--noproxy", "*", "--write-out", "%{http_code}"]);
    curl.args(["--oauth2-bearer", token, &format!("https://{address}:8080/metrics")]);
    String::from_utf8(curl.output().await.unwrap().stdout).unwrap()
}

/// The metrics, which only an account with the permission gets.
async fn protected_metrics(scene: &Scene, address: &str) -> String {
    assert!(get(&format!("{address}:8080"), "/metrics").await.is_err(), "plain HTTP is served");
    assert!(scrape(address, "forged").await.ends_with("401"));
    let (accounts, create) = (scene.api::<ServiceAccount>(), PostParams::default());
    let request = TokenRequest::default();
    let token =
        accounts.create_token_request("default", &create, &request).await.unwrap().status.unwrap().token;
    assert!(scrape(address, &token).await.ends_with("403"));
    // Kubernetes' own role for reading metrics.
    let name = scene.namespace.name();
    let binding = json!({"metadata": {"name": name}, "subjects": [{"kind": "ServiceAccount", "name": "default", "namespace": name}],
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "system:monitoring"}});
    let bindings = Api::<ClusterRoleBinding>::all(scene.testbed.client());
    bindings.create(&create, &serde_json::from_value(binding).unwrap()).await.unwrap();
    let allowed = async || {
        let answer = scrape(address, &token).await;
        if answer.ends_with("200") { Ok(answer) } else { Err(answer) }
    };
    let metrics = eventually("the metrics", LIMIT, allowed).await.unwrap();
    bindings.delete(name, &DeleteParams::default()).await.unwrap();
    metrics
}

/// Every line is JSON with time, level and target, and a line about a cluster says which, as one about a member does.
fn every_line_says_whom_it_concerns(log: &str, members: &[String]) {
    let mut about_members = 0;
    for line in log.lines() {
        let value: Value = serde_json::from_str(line).unwrap_or_else(|e| panic!("{e}: {line}"));
        for key in ["timestamp", "level", "target"] {
            assert!(value[key].is_string(), "no {key}: {line}");
        }
        let field = |key: &str| [&value[key], &value["span"][key]].into_iter().find_map(Value::as_str);
        if members.iter().any(|member| line.contains(member.as_str())) {
            about_members += 1;
            assert_eq!(field("cluster"), Some("db"), "{line}");
            assert!(field("namespace").is_some(), "{line}");
        }
        if value["target"] == "etcd_operator_actors::member" {
            assert!(field("member").is_some(), "{line}");
        }
    }
    assert!(about_members > 0, "no line is about a member");
}

fn example<K: k8s_openapi::serde::de::DeserializeOwned>(file: &str) -> K {
    let all = examples::all().unwrap();
    let found = all.into_iter().find(|e| e.file == file).expect("there is such an example");
    serde_json::from_value(found.manifest).unwrap()
}

#[tokio::test]
async fn the_shipped_operator_is_allowed_all_that_it_does_and_nothing_else_and_can_be_replaced() {
    // With certificates it needs every right that it has.
    let tls = tls::on();
    let scene = scene_with_image("shipped").await;
    let mark = scene.testbed.audit_log().mark().unwrap();
    let installed = Installed::new(&scene.testbed).await;
    let pod = installed.pod().await;
    let address = pod.status.as_ref().and_then(|s| s.pod_ip.clone()).unwrap();
    let health = format!("{address}:8081");
    let (status, body) = get(&health, "/healthz").await.unwrap();
    assert!(status.contains(" 200 "), "/healthz: {status} {body}");
    // While it stood by it was ready; once it has the Lease it is not until its first lists are there.
    eventually("/readyz", LIMIT, async || {
        let (status, body) = get(&health, "/readyz").await.unwrap();
        if status.contains(" 200 ") { Ok(()) } else { Err(format!("{status} {body}")) }
    })
    .await
    .unwrap();

    // Members' Pods pass the strictest standard too.
    let strict = json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "restricted"}}});
    let namespaces: Api<Namespace> = Api::all(scene.testbed.client());
    namespaces.patch(scene.namespace.name(), &PatchParams::default(), &Patch::Merge(strict)).await.unwrap();
    scene.cluster("db", 3).await;
    converged(&scene, "db", 3, LIMIT).await;
    let members: Vec<_> = scene.members().await.iter().map(|m| m.name_any()).collect();
    // Everything else that a right is for: renewed certificates, an edited Service, tasks, members that leave.
    tls::issue(&scene, "db", &tls.old).await;
    let wrong = Patch::Merge(json!({"spec": {"selector": {"app": "mine"}}}));
    scene.api::<Service>().patch("db-client", &PatchParams::default(), &wrong).await.unwrap();
    let create = PostParams::default();
    scene.api::<EtcdSnapshot>().create(&create, &example("etcdsnapshot.yaml")).await.unwrap();
    let mut defrag: EtcdDefrag = example("etcddefrag.yaml");
    defrag.spec.ttl_seconds_after_finished = Some(0);
    scene.api::<EtcdDefrag>().create(&create, &defrag).await.unwrap();
    let schedule = example("etcdsnapshotschedule.yaml");
    scene.api::<EtcdSnapshotSchedule>().create(&create, &schedule).await.unwrap();
    let policy = example("etcddefragpolicy.yaml");
    scene.api::<EtcdDefragPolicy>().create(&create, &policy).await.unwrap();
    scene.scale("db", 1).await;
    converged(&scene, "db", 1, LIMIT).await;

    let metrics = protected_metrics(&scene, &address).await;
    for series in [
        "leader 1",
        r#"shard_owned{shard="0"} 1"#,
        "another_operator_running 0",
        r#"api_call_duration_seconds_count{verb="create",code="201"}"#,
        r#"etcd_call_duration_seconds_count{call="MemberAdd",code="Ok"}"#,
        r#"watch_accepted_timestamp_seconds{resource="pods""#,
        "cluster_quorum_margin{",
    ] {
        assert!(metrics.contains(&format!("\netcd_operator_{series}")), "no {series} in {metrics}");
    }
    let pods: Api<Pod> = Api::namespaced(scene.testbed.client(), HOME);
    let log = pods.logs(&pod.name_any(), &LogParams::default()).await.unwrap();
    every_line_says_whom_it_concerns(&log, &members);

    // Without the operator the cluster goes on, and an operator that comes back restarts nothing.
    let uids = |pods: &[Pod]| BTreeSet::from_iter(pods.iter().map(Pod::uid));
    let before = uids(&scene.pods().await);
    installed.remove().await;
    scene.already_all("the Pods outlive the operator", |all| uids(all) == before).await;
    let installed = Installed::new(&scene.testbed).await;
    scene.scale("db", 3).await;
    converged(&scene, "db", 3, LIMIT).await;
    scene.already_all("no Pod is restarted", |all| before.is_subset(&uids(all))).await;

    scene.api::<EtcdCluster>().delete("db", &DeleteParams::default()).await.unwrap();
    eventually("only the volumes left of the cluster", LIMIT, async || {
        let count = scene.count().await;
        if count == [0, 0, 3, 0] { Ok(()) } else { Err(format!("{count:?}")) }
    })
    .await
    .unwrap();
    let requests = || scene.testbed.audit_log().since(mark).unwrap().of_user(ACCOUNT);
    let forbidden = requests().filter(|r| r.code == 403);
    assert_eq!(forbidden.counts(), BTreeMap::new(), "it was forbidden something");
    eventually("every right used", Duration::from_secs(30), async || {
        let used: BTreeSet<String> = requests().counts().into_keys().collect();
        let reserved = |right: &String| IN_RESERVE.iter().any(|(name, _)| name == right);
        let mut spare = installed.granted().await;
        spare.retain(|right| !used.contains(right) && !reserved(right));
        if spare.is_empty() { Ok(()) } else { Err(format!("granted and not used: {spare:?}")) }
    })
    .await
    .unwrap();
    installed.remove().await;
    scene.finish().await;
}
