//! The catalogue of ordinary mistakes and faults. Each is made on the testbed, and the doctor's first finding must name it.
//! Then the test does what the doctor has printed. The finding must end, and an earlier key must still be there.
//!
//! With `RECORD_CATALOGUE=<directory>`, each test also writes what the plugin has gathered. `tests/catalogue` replays that.

#[allow(dead_code, reason = "the plain test replays")]
#[path = "../../../catalogue/recording.rs"]
mod recording;

use std::{
    fs,
    path::{Path, PathBuf},
};

use clap::Parser as _;
use etcd_operator_api::{EtcdCluster, EtcdSnapshot, EtcdSnapshotSchedule, Reason, conditions, labels};
use etcd_operator_kubectl::{
    Arguments, Screen,
    connect::{GlobalFlags, Kubernetes},
    doctor::{Severity, findings, gather},
};
use etcd_operator_testbed::{ObjectStore, Partition, eventually};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::{ResourceExt as _, api::ListParams};
use recording::{Expected, Recording};
use serde_json::{Value, json};

use crate::plugin::plugin;
use crate::support::cert_manager::{CertManager, issuer};
use crate::support::certificates::Ca;
use crate::support::converged::{converged, current_status, rolled_back, wait_condition};
use crate::support::shell::sh;
use crate::support::{LIMIT, QUOTA, Scene, VERSION, bulk, data_dir, etcd, quota, snapshots, spec};
use crate::{auth, backup};

/// Whether the operator finds the cause, and whether the plugin does without it.
type Finders = (bool, bool);
const BOTH: Finders = (true, true);
const OPERATOR: Finders = (true, false);
const PLUGIN: Finders = (false, true);
const NEITHER: Finders = (false, false);

fn expect(reason: Reason, words: &str, (by_operator, by_plugin): Finders, source: &str) -> Expected {
    Expected {
        source: source.to_owned(),
        reason: reason.to_string(),
        words: words.to_owned(),
        by_operator,
        by_plugin,
    }
}

/// On a cluster that got the key `kept` before its fault.
const HAS_KEY: &str = "example.com/has-key";

/// The findings, as `kubectl etcd doctor` has printed them.
struct Printed(Value);

impl Printed {
    fn why(&self) -> &str {
        self.0[0]["why"].as_str().unwrap()
    }

    /// The first command of a remedy that has these words.
    fn command(&self, words: &str) -> &str {
        let remedies = self.0.as_array().unwrap().iter().map(|finding| finding["do"].as_str().unwrap());
        let mut commands = remedies.flat_map(|remedy| remedy.split('`').skip(1).step_by(2));
        commands.find(|command| command.contains(words)).unwrap_or_else(|| panic!("{words}: {:#}", self.0))
    }

    async fn run(&self, scene: &Scene, words: &str) {
        paste(scene, self.command(words)).await;
    }

    /// Runs a command that asks before it acts.
    async fn confirm(&self, scene: &Scene, words: &str) {
        paste(scene, &format!("{} --yes", self.command(words))).await;
    }

    /// Makes this change to the spec of the object that the printed `kubectl edit` opens.
    async fn edit(&self, scene: &Scene, spec: Value) {
        let patch = self.command("kubectl edit ").replacen(" edit ", " patch ", 1);
        sh(scene, &format!("{patch} --type=merge -p '{}'", json!({"spec": spec}))).await;
    }
}

/// Runs a command line, which must succeed.
async fn paste(scene: &Scene, line: &str) {
    println!("$ {line}");
    let Some(words) = line.strip_prefix("kubectl ").filter(|rest| rest.starts_with("etcd ")) else {
        sh(scene, line).await;
        return;
    };
    let words = words.split(' ').map(|word| if word == "etcdctl" { etcdctl(scene) } else { word.to_owned() });
    let (arguments, mut out) = (Arguments::try_parse_from(words).unwrap(), Vec::new());
    let result = Box::pin(etcd_operator_kubectl::run(arguments, &mut Screen::plain(&mut out))).await;
    assert!(matches!(result, Ok(0)), "{line}: {result:?}\n{}", String::from_utf8_lossy(&out));
}

fn etcdctl(scene: &Scene) -> String {
    scene.testbed.etcd_tool("etcdctl", VERSION).unwrap().display().to_string()
}

/// Waits until etcdctl succeeds with these arguments, through the plugin, which knows the cluster's TLS and login.
async fn ask(scene: &Scene, cluster: &str, arguments: &str) {
    let line = format!("{} {arguments}", etcdctl(scene));
    let words = ["run", cluster, "--", "sh", "-c", &line].map(str::to_owned);
    eventually(arguments, LIMIT / 3, async || match plugin(scene, &words).await.0 {
        Ok(0) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await
    .unwrap();
}

/// Makes the fault, and waits for the expected diagnosis. `follow` then gets what `make` has returned, and follows the remedy.
async fn check<T>(
    name: &str,
    expected: Expected,
    make: impl AsyncFnOnce(&mut Scene) -> T,
    follow: impl AsyncFnOnce(&mut Scene, &Printed, &mut T),
) {
    let mut scene = Scene::without_operator("fault").await;
    scene.load_operator_image().await;
    scene.start(&[snapshots::IMAGE]).await;
    scene.expect_refusals();
    let mut kept = Box::pin(make(&mut scene)).await;
    let flags = GlobalFlags { kubeconfig: Some(scene.testbed.kubeconfig()), ..GlobalFlags::default() };
    let kubernetes = Kubernetes::open(&flags).await.unwrap();
    let diagnosed = async || {
        // The doctor costs more than a look at the status.
        let cluster = scene.get("db").await;
        let status = cluster.status_or_default();
        if expected.by_operator && status.problem.as_ref() != Some(&expected.reason) {
            return Err(format!("{:?}: {}", status.problem, json!(status.conditions)));
        }
        let (observed, environment) =
            Box::pin(gather(&kubernetes, cluster)).await.map_err(|e| e.to_string())?;
        let all = findings(&observed, &environment);
        let is_right = all
            .first()
            .is_some_and(|it| it.reason.as_str() == expected.reason && it.why.contains(&expected.words));
        if !is_right {
            return Err(format!("{all:?}"));
        }
        let (_, text) = plugin(&scene, &["doctor", "db", "-o", "json"].map(str::to_owned)).await;
        let printed =
            Printed(serde_json::from_str::<Value>(&text).map_err(|e| e.to_string())?["findings"].take());
        if printed.0[0]["reason"] == *expected.reason {
            Ok((observed, environment, printed))
        } else {
            Err(text)
        }
    };
    let (observed, environment, printed) = eventually(name, LIMIT / 3, diagnosed).await.unwrap();
    for condition in &observed.cluster.status_or_default().conditions {
        assert_eq!(condition.message, conditions::qualify(&condition.message, scene.namespace.name(), ""));
    }
    let reason = expected.reason.clone();
    if let Some(directory) = std::env::var_os("RECORD_CATALOGUE") {
        let mut recording = json!(Recording::new(expected, observed, environment));
        prune(&mut recording);
        fs::write(Path::new(&directory).join(name).with_extension("json"), format!("{recording}\n")).unwrap();
    }
    println!("{:#}", printed.0);
    Box::pin(follow(&mut scene, &printed, &mut kept)).await;
    eventually("the finding ends", LIMIT, async || {
        let cluster = scene.get("db").await;
        let status = current_status(&cluster).unwrap_or_default();
        if !conditions::is_true(&status.conditions, conditions::READY) {
            return Err(json!(status.conditions).to_string());
        }
        let (observed, environment) =
            Box::pin(gather(&kubernetes, cluster)).await.map_err(|e| e.to_string())?;
        let all = findings(&observed, &environment);
        let stays = all.iter().any(|it| it.reason.as_str() == reason || it.severity == Severity::Outage);
        if stays { Err(format!("{all:?}")) } else { Ok(()) }
    })
    .await
    .unwrap();
    ask(&scene, "db", "put later yes").await;
    if scene.get("db").await.annotations().contains_key(HAS_KEY) {
        ask(&scene, "db", "get kept --print-value-only | grep -x yes").await;
    }
    drop(kept);
    scene.finish().await;
}

/// Drops the large fields that no rule reads, and those that describe the machine.
fn prune(value: &mut Value) {
    const DROPPED: [&str; 12] = [
        "fieldsV1",
        "env",
        "volumeMounts",
        "volumes",
        "startupProbe",
        "readinessProbe",
        "livenessProbe",
        "securityContext",
        "images",
        "nodeInfo",
        "allocatable",
        "runtimeHandlers",
    ];
    match value {
        Value::Array(items) => items.iter_mut().for_each(prune),
        Value::Object(fields) => {
            let is_spec = fields.contains_key("containers");
            let keeps = |key: &str| !DROPPED.contains(&key) || (key == "volumes" && !is_spec);
            fields.retain(|key, _| keeps(key));
            fields.values_mut().for_each(prune);
        }
        _ => {}
    }
}

/// Creates the cluster `db`, with one member unless the spec says otherwise.
async fn create(scene: &Scene, mut spec: Value) {
    for (field, default) in [("version", json!(VERSION)), ("replicas", json!(1))] {
        spec.as_object_mut().unwrap().entry(field).or_insert(default);
    }
    scene
        .create_alone(&serde_json::from_value(json!({"metadata": {"name": "db"}, "spec": spec})).unwrap())
        .await;
}

/// The same, and writes a key once it is Ready. Returns the names of its members.
async fn running(scene: &Scene, spec: Value) -> Vec<String> {
    create(scene, spec).await;
    wait_condition(scene, "db", [conditions::READY, "True", "QuorumHealthy", ""]).await;
    ask(scene, "db", "put kept yes").await;
    scene.annotate("db", HAS_KEY, Some("true")).await;
    scene.members().await.iter().map(|member| member.name_any()).collect()
}

async fn pause(scene: &Scene) {
    scene.annotate("db", labels::RECONCILE_PAUSED, Some("true")).await;
    wait_condition(scene, "db", [conditions::PROGRESSING, "False", "ReconcilePaused", ""]).await;
}

async fn secret(scene: &Scene, name: &str, data: Value) {
    let metadata = json!({"name": name, "namespace": scene.namespace.name()});
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data});
    scene.testbed.apply(&secret.to_string()).await.unwrap();
}

/// Writes the Secret `server`, with a certificate for these names.
async fn certificate(scene: &Scene, ca: &Ca, names: &[&str]) {
    let pair = ca.sign(names);
    secret(scene, "server", json!({"tls.crt": pair.certificate, "tls.key": pair.key, "ca.crt": ca.pem()}))
        .await;
}

/// The SANs that docs/tls.md asks of a server certificate: for the members, and for the client Service.
fn sans(scene: &Scene) -> [String; 2] {
    ["*.db", "db-client"].map(|name| format!("{name}.{}.svc", scene.namespace.name()))
}

/// A running cluster with a backup. Returns its only member too.
async fn backed_up(scene: &Scene) -> (ObjectStore, String) {
    let store = schedule(scene, |_| {}).await;
    stored(scene).await;
    (store, scene.members().await[0].name_any())
}

async fn stored(scene: &Scene) {
    eventually("a snapshot is stored", LIMIT, async || {
        let all =
            scene.api::<EtcdSnapshot>().list(&ListParams::default()).await.map_err(|e| e.to_string())?;
        let phases = Vec::from_iter(all.into_iter().map(|snapshot| json!(snapshot.status)["phase"].take()));
        if phases.contains(&json!("Complete")) { Ok(()) } else { Err(format!("{phases:?}")) }
    })
    .await
    .unwrap();
}

/// Gives the schedule the destination that works, and tests it.
async fn correct_destination(scene: &Scene, printed: &Printed, store: &ObjectStore) {
    printed.edit(scene, json!({"destination": snapshots::location(store, "prod")})).await;
    printed.run(scene, "backup now").await;
}

async fn lift_quota(scene: &Scene, printed: &Printed) {
    printed.run(scene, "resourcequota").await;
    sh(scene, &format!("kubectl -n {} delete resourcequota {QUOTA}", scene.namespace.name())).await;
}

async fn correct_class(scene: &Scene, printed: &Printed) {
    printed.run(scene, "storageclass").await;
    printed.run(scene, "pvc data-").await;
    printed.edit(scene, json!({"storage": {"storageClassName": "testbed-net"}})).await;
}

/// A running cluster, and a schedule with one mistake.
async fn schedule(scene: &Scene, mistake: impl FnOnce(&mut Value)) -> ObjectStore {
    let store = snapshots::prepare(scene).await;
    running(scene, json!({})).await;
    let mut spec = json!({"clusterRef": {"name": "db"}, "destination": snapshots::location(&store, "prod")});
    mistake(&mut spec);
    backup::create::<EtcdSnapshotSchedule>(scene, json!({"metadata": {"name": "nightly"}, "spec": spec}))
        .await;
    store
}

async fn restore_from(scene: &Scene, store: &ObjectStore, folder: &str) {
    let mut source = snapshots::location(store, folder);
    source["target"] = json!({"latest": true});
    create(scene, json!({"bootstrap": {"restore": {"source": source}}})).await;
    scene.annotate("db", HAS_KEY, Some("true")).await;
}

/// Gives the sandbox of a member that still waits a resolver that does not listen. Returns the file and its former content.
async fn without_dns(scene: &Scene) -> (PathBuf, Vec<u8>) {
    eventually("a waiting member has a sandbox", LIMIT, async || {
        let members = scene.members().await;
        let waiting = members
            .iter()
            .rfind(|m| m.annotations().contains_key(labels::WAITING))
            .ok_or("no member waits")?;
        let state = scene.testbed.logs().with_file_name("");
        let find = format!(
            "find {} -path '*/sandboxes/*' -name hostname -exec grep -lx {} {{}} + || true",
            state.display(),
            waiting.name_any()
        );
        let found = sh(scene, &find).await;
        let hostname = found.lines().next().ok_or("no sandbox")?;
        let file = Path::new(hostname).with_file_name("resolv.conf");
        let before = fs::read(&file).map_err(|e| e.to_string())?;
        fs::write(&file, "nameserver 127.0.0.1\n").map_err(|e| e.to_string())?;
        Ok::<_, String>((file, before))
    })
    .await
    .unwrap()
}

#[tokio::test]
async fn storage_class_misspelt() {
    let expected = expect(Reason::VolumeNotBound, "\"fats\" not found", BOTH, "kubernetes/kubernetes#81714");
    check(
        "storage_class_misspelt",
        expected,
        async |scene| {
            create(scene, json!({"storage": {"storageClassName": "fats"}})).await;
        },
        async |scene, printed, _| correct_class(scene, printed).await,
    )
    .await;
}

#[tokio::test]
async fn storage_class_edited() {
    let expected = expect(Reason::VolumeNotBound, "StorageClass fats", BOTH, "rabbitmq/cluster-operator#992");
    check(
        "storage_class_edited",
        expected,
        async |scene| {
            running(scene, json!({})).await;
            scene.edit("db", json!({"spec": {"storage": {"storageClassName": "fats"}}})).await;
        },
        async |scene, printed, _| correct_class(scene, printed).await,
    )
    .await;
}

#[tokio::test]
async fn provisioner_missing() {
    let expected = expect(Reason::VolumeNotBound, "StorageClass no-driver", BOTH, "patroni/patroni#803");
    check("provisioner_missing", expected, async |scene| {
        let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "no-driver"},
            "provisioner": "example.com/absent", "volumeBindingMode": "WaitForFirstConsumer"});
        scene.testbed.apply(&class.to_string()).await.unwrap();
        create(scene, json!({"storage": {"storageClassName": "no-driver"}})).await;
    }, async |scene, printed, _| correct_class(scene, printed).await)
    .await;
}

#[tokio::test]
async fn node_selector_matches_nothing() {
    let expected =
        expect(Reason::PodUnschedulable, "node affinity/selector", BOTH, "rackerlabs/genestack#439");
    check(
        "node_selector_matches_nothing",
        expected,
        async |scene| {
            create(scene, json!({"nodeSelector": {"pool": "etcd"}})).await;
        },
        async |scene, printed, _| {
            printed.edit(scene, json!({"nodeSelector": null})).await;
        },
    )
    .await;
}

#[tokio::test]
async fn requests_too_large() {
    let expected =
        expect(Reason::PodUnschedulable, "Insufficient cpu", BOTH, "cloud-bulldozer/benchmark-operator#619");
    check(
        "requests_too_large",
        expected,
        async |scene| {
            create(scene, json!({"resources": {"requests": {"cpu": "500"}}})).await;
        },
        async |scene, printed, _| {
            printed.edit(scene, json!({"resources": {"requests": {"cpu": "50m"}}})).await;
        },
    )
    .await;
}

#[tokio::test]
async fn more_members_than_nodes() {
    let expected = expect(Reason::PodUnschedulable, "anti-affinity", BOTH, "knix-microfunctions/knix#41");
    check(
        "more_members_than_nodes",
        expected,
        async |scene| {
            create(scene, json!({"replicas": 4, "affinity": spec::one_on_a_node("db")})).await;
        },
        async |scene, printed, _| {
            printed.edit(scene, json!({"replicas": 3})).await;
        },
    )
    .await;
}

#[tokio::test]
async fn version_does_not_exist() {
    let expected = expect(Reason::ImagePullFailed, "v3.6.61", BOTH, "ai-dynamo/dynamo#4322");
    check(
        "version_does_not_exist",
        expected,
        async |scene| {
            create(scene, json!({"version": "3.6.61"})).await;
        },
        async |scene, printed, _| {
            printed.edit(scene, json!({"version": VERSION})).await;
        },
    )
    .await;
}

#[tokio::test]
async fn edit_rolled_back() {
    let expected = expect(Reason::RolledBack, "memory", OPERATOR, "kubernetes-retired/service-catalog#2770");
    check(
        "edit_rolled_back",
        expected,
        async |scene| {
            running(scene, json!({"replicas": 3})).await;
            scene.edit("db", json!({"spec": {"resources": {"limits": {"memory": "6Mi"}}}})).await;
            rolled_back(scene, "", 3).await;
        },
        async |scene, printed, _| {
            printed.edit(scene, json!({"resources": null})).await;
        },
    )
    .await;
}

#[tokio::test]
async fn memory_limit_too_low() {
    let expected = expect(Reason::PodOutOfMemory, "memory", BOTH, "kubernetes-retired/service-catalog#2770");
    check(
        "memory_limit_too_low",
        expected,
        async |scene| {
            create(scene, json!({"resources": {"limits": {"memory": "6Mi"}}})).await;
        },
        async |scene, printed, _| {
            printed.edit(scene, json!({"resources": {"limits": {"memory": "512Mi"}}})).await;
        },
    )
    .await;
}

#[tokio::test]
async fn memory_limit_in_millibytes() {
    let expected = expect(Reason::InvalidSpec, "512Mi", OPERATOR, "hail-is/hail#8165");
    check(
        "memory_limit_in_millibytes",
        expected,
        async |scene| {
            running(scene, json!({})).await;
            scene.edit("db", json!({"spec": {"resources": {"limits": {"memory": "512m"}}}})).await;
        },
        async |scene, printed, _| {
            printed.edit(scene, json!({"resources": {"limits": {"memory": "512Mi"}}})).await;
        },
    )
    .await;
}

#[tokio::test]
async fn memory_request_in_millibytes() {
    let expected = expect(Reason::InvalidSpec, "512Mi", OPERATOR, "hail-is/hail#8165");
    check(
        "memory_request_in_millibytes",
        expected,
        async |scene| {
            create(scene, json!({"resources": {"requests": {"memory": "512m"}}})).await;
        },
        async |scene, printed, _| {
            printed.edit(scene, json!({"resources": {"requests": {"memory": "512Mi"}}})).await;
        },
    )
    .await;
}

#[tokio::test]
async fn storage_without_a_unit() {
    let expected = expect(Reason::InvalidSpec, "10Gi", OPERATOR, "kubernetes/kubernetes#43319");
    check(
        "storage_without_a_unit",
        expected,
        async |scene| {
            create(scene, json!({"storage": {"size": 10}})).await;
        },
        async |scene, printed, _| {
            printed.edit(scene, json!({"storage": {"size": "10Gi"}})).await;
        },
    )
    .await;
}

#[tokio::test]
async fn resource_quota_used_up() {
    let expected = expect(Reason::ObjectRefused, "exceeded quota", OPERATOR, "coreos/etcd-operator#1182");
    check(
        "resource_quota_used_up",
        expected,
        async |scene| {
            quota(scene, 0).await;
            create(scene, json!({})).await;
        },
        async |scene, printed, _| lift_quota(scene, printed).await,
    )
    .await;
}

#[tokio::test]
async fn pod_security_refuses_root() {
    let expected = expect(Reason::ObjectRefused, "PodSecurity", OPERATOR, "gardener/etcd-druid#759");
    check(
        "pod_security_refuses_root",
        expected,
        async |scene| {
            sh(
                scene,
                &format!(
                    "kubectl label namespace {} --overwrite pod-security.kubernetes.io/enforce=restricted",
                    scene.namespace.name()
                ),
            )
            .await;
            create(scene, json!({"podSecurityContext": {"runAsUser": 0}})).await;
        },
        async |scene, printed, _| {
            printed.edit(scene, json!({"podSecurityContext": null})).await;
        },
    )
    .await;
}

#[tokio::test]
async fn priority_class_missing() {
    let expected = expect(Reason::ObjectRefused, "PriorityClass", OPERATOR, "helm/helm#5916");
    check(
        "priority_class_missing",
        expected,
        async |scene| {
            create(scene, json!({"priorityClassName": "high"})).await;
        },
        async |scene, printed, _| {
            printed.edit(scene, json!({"priorityClassName": null})).await;
        },
    )
    .await;
}

#[tokio::test]
async fn security_context_without_a_user() {
    let expected = expect(Reason::PodCannotStart, "runAsUser", BOTH, "apache/apisix-helm-chart#23");
    check(
        "security_context_without_a_user",
        expected,
        async |scene| {
            create(scene, json!({"podSecurityContext": {"fsGroup": 1000}})).await;
        },
        async |scene, printed, _| {
            printed.run(scene, " pod db-").await;
            scene.edit("db", json!({"spec": {"podSecurityContext": {"runAsUser": 1000}}})).await;
        },
    )
    .await;
}

#[tokio::test]
async fn tls_secret_missing() {
    let expected = expect(Reason::CertificatesUnusable, "server", OPERATOR, "jaconi-io/helm-charts#50");
    check(
        "tls_secret_missing",
        expected,
        async |scene| {
            create(scene, json!({"tls": {"client": {"serverSecretRef": {"name": "server"}}}})).await;
        },
        async |scene, _, _| {
            let [members, service] = sans(scene);
            certificate(scene, &Ca::new("ca"), &[&members, &service]).await;
        },
    )
    .await;
}

#[tokio::test]
async fn tls_secret_is_no_pem() {
    let expected = expect(Reason::CertificatesUnusable, "tls.crt", OPERATOR, "etcd-io/etcd#16021");
    check(
        "tls_secret_is_no_pem",
        expected,
        async |scene| {
            secret(scene, "server", json!({"tls.crt": "LS0tLS1CRUdJTg==", "tls.key": "x", "ca.crt": "x"}))
                .await;
            create(scene, json!({"tls": {"client": {"serverSecretRef": {"name": "server"}}}})).await;
        },
        async |scene, _, _| {
            let [members, service] = sans(scene);
            certificate(scene, &Ca::new("ca"), &[&members, &service]).await;
        },
    )
    .await;
}

#[tokio::test]
async fn certificate_lacks_a_name() {
    let expected =
        expect(Reason::CertificatesUnusable, "is not valid for *.db.", OPERATOR, "etcd-io/etcd#19691");
    check(
        "certificate_lacks_a_name",
        expected,
        async |scene| {
            certificate(scene, &Ca::new("ca"), &["localhost"]).await;
            create(scene, json!({"tls": {"client": {"serverSecretRef": {"name": "server"}}}})).await;
        },
        async |scene, printed, _| {
            let named = printed.why().split(' ').map(|word| word.trim_end_matches('.'));
            let named = Vec::from_iter(named.filter(|word| word.ends_with(".svc")));
            assert_eq!(named, sans(scene));
            certificate(scene, &Ca::new("ca"), &named).await;
        },
    )
    .await;
}

#[tokio::test]
async fn cert_manager_missing() {
    let expected =
        expect(Reason::CertManagerNotInstalled, "cert-manager", OPERATOR, "mongodb/helm-charts#115");
    check(
        "cert_manager_missing",
        expected,
        async |scene| {
            let manager = CertManager::absent(scene);
            create(scene, json!({"tls": {"client": {"certManager": {"serverIssuerRef": {"name": "ca"}}}}}))
                .await;
            manager
        },
        async |scene, _, manager| {
            manager.install(scene).await;
            issuer(scene, "ca", &Ca::new("ca")).await;
        },
    )
    .await;
}

#[tokio::test]
async fn root_secret_missing() {
    let expected = expect(Reason::AuthCredentialsUnusable, "db-root", OPERATOR, "cloudnative-pg/charts#451");
    check("root_secret_missing", expected, async |scene| {
        create(scene, json!({"auth": {"enabled": true, "allowPlaintext": true, "rootCredentialsSecretRef": {"name": "db-root"}}})).await;
    }, async |scene, _, _| auth::wish(scene, "first").await)
    .await;
}

#[tokio::test]
async fn root_password_changed_by_hand() {
    let expected =
        expect(Reason::AuthCredentialsRejected, "password", OPERATOR, "CrunchyData/postgres-operator#1495");
    check("root_password_changed_by_hand", expected, async |scene| {
        auth::wish(scene, "first").await;
        running(scene, json!({"auth": {"enabled": true, "allowPlaintext": true, "rootCredentialsSecretRef": {"name": "db-root"}}})).await;
        scene.stop().await;
        let etcdctl = etcdctl(scene);
        let endpoint = etcd::endpoints(scene, "db", true).await.into_values().next().unwrap();
        sh(scene, &format!("echo other | {etcdctl} --endpoints={endpoint} --user=root:first user passwd root --interactive=false")).await;
        scene.start(&[snapshots::IMAGE]).await;
    }, async |scene, _, _| auth::wish(scene, "other").await)
    .await;
}

#[tokio::test]
async fn backup_secret_misspelt() {
    let expected = expect(Reason::BackupFailing, "\"s4\" not found", BOTH, "vmware-tanzu/helm-charts#294");
    check(
        "backup_secret_misspelt",
        expected,
        async |scene| {
            schedule(scene, |spec| spec["destination"]["s3"]["credentialsSecretRef"]["name"] = json!("s4"))
                .await
        },
        async |scene, printed, store| correct_destination(scene, printed, store).await,
    )
    .await;
}

#[tokio::test]
async fn backup_access_key_wrong() {
    let expected = expect(Reason::BackupFailing, "access key", BOTH, "rancher-archives/rke#2209");
    check(
        "backup_access_key_wrong",
        expected,
        async |scene| {
            secret(scene, "old", json!({"AWS_ACCESS_KEY_ID": "old", "AWS_SECRET_ACCESS_KEY": "old"})).await;
            schedule(scene, |spec| spec["destination"]["s3"]["credentialsSecretRef"]["name"] = json!("old"))
                .await
        },
        async |scene, printed, _| {
            let keys =
                json!({"AWS_ACCESS_KEY_ID": ObjectStore::KEY, "AWS_SECRET_ACCESS_KEY": ObjectStore::SECRET});
            secret(scene, "old", keys).await;
            printed.run(scene, "backup now").await;
        },
    )
    .await;
}

#[tokio::test]
async fn backup_bucket_misspelt() {
    let expected = expect(Reason::BackupFailing, "bakups", BOTH, "vesoft-inc/nebula-operator#448");
    check(
        "backup_bucket_misspelt",
        expected,
        async |scene| schedule(scene, |spec| spec["destination"]["s3"]["bucket"] = json!("bakups")).await,
        async |scene, printed, store| correct_destination(scene, printed, store).await,
    )
    .await;
}

#[tokio::test]
async fn backup_endpoint_misspelt() {
    let expected = expect(Reason::BackupFailing, "mino.storage", BOTH, "velero-io/velero#2105");
    check(
        "backup_endpoint_misspelt",
        expected,
        async |scene| {
            schedule(scene, |spec| {
                spec["destination"]["s3"]["endpoint"] = json!("http://mino.storage.svc:9000")
            })
            .await
        },
        async |scene, printed, store| correct_destination(scene, printed, store).await,
    )
    .await;
}

#[tokio::test]
async fn backup_pvc_missing() {
    let expected = expect(Reason::BackupFailing, "\"dumps\" not found", BOTH, "");
    check(
        "backup_pvc_missing",
        expected,
        async |scene| {
            schedule(scene, |spec| spec["destination"] = json!({"pvc": {"claimName": "dumps"}})).await
        },
        async |scene, printed, _| {
            let spec =
                json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
            let claim = json!({"metadata": {"name": "dumps"}, "spec": spec});
            backup::create::<PersistentVolumeClaim>(scene, claim).await;
            printed.run(scene, "backup now").await;
        },
    )
    .await;
}

#[tokio::test]
async fn backup_schedule_invalid() {
    let expected = expect(Reason::BackupFailing, "schedule", BOTH, "k3s-io/k3s#4902");
    check(
        "backup_schedule_invalid",
        expected,
        async |scene| schedule(scene, |spec| spec["schedule"] = json!("0 25 * * *")).await,
        async |scene, printed, _| {
            printed.edit(scene, json!({"schedule": "0 23 29 2 *"})).await;
            printed.run(scene, "backup now").await;
        },
    )
    .await;
}

#[tokio::test]
async fn restore_folder_wrong() {
    let expected =
        expect(Reason::RestoreFailed, "Check the name of the folder", BOTH, "rancher/rancher#25410");
    check(
        "restore_folder_wrong",
        expected,
        async |scene| {
            let store = snapshots::prepare(scene).await;
            scene.cluster("old", 1).await;
            converged(scene, "old", 1, LIMIT).await;
            ask(scene, "old", "put kept yes").await;
            snapshots::snapshot(scene, &store, "old", "one").await;
            stored(scene).await;
            restore_from(scene, &store, "savd").await;
            store
        },
        async |scene, _, store| {
            sh(scene, &format!("kubectl -n {} delete etcdcluster db", scene.namespace.name())).await;
            scene.wait_gone::<EtcdCluster>("db").await;
            restore_from(scene, store, "saved").await;
        },
    )
    .await;
}

#[tokio::test]
async fn database_full() {
    let expected = expect(Reason::NoSpaceAlarm, "quota", BOTH, "kubernetes/kops#4005");
    check(
        "database_full",
        expected,
        async |scene| {
            running(scene, json!({"options": {"quotaBackendBytes": 16 << 20}})).await;
            bulk::fill_up(scene, "db", 16 << 20).await;
        },
        async |scene, printed, _| {
            printed.edit(scene, json!({"options": {"quotaBackendBytes": 64 << 20}})).await;
        },
    )
    .await;
}

#[tokio::test]
async fn minor_skipped() {
    let expected = expect(Reason::VersionStepRefused, "3.6", OPERATOR, "k0sproject/k0smotron#1578");
    check(
        "minor_skipped",
        expected,
        async |scene| {
            running(scene, json!({"version": "3.5.37"})).await;
            scene.edit("db", json!({"spec": {"version": "3.7.5"}})).await;
        },
        async |scene, printed, _| {
            printed.edit(scene, json!({"version": VERSION})).await;
        },
    )
    .await;
}

#[tokio::test]
async fn downgrade_not_confirmed() {
    let expected =
        expect(Reason::VersionStepRefused, "allow-downgrade-to", OPERATOR, "kubernetes/kubernetes#54027");
    check(
        "downgrade_not_confirmed",
        expected,
        async |scene| {
            running(scene, json!({})).await;
            scene.edit("db", json!({"spec": {"version": "3.5.37"}})).await;
        },
        async |scene, printed, _| {
            let mut words = printed.why().split(' ').map(|word| word.trim_end_matches('.'));
            let (key, value) = words.find_map(|word| word.split_once('=')).unwrap();
            scene.annotate("db", key, Some(value)).await;
        },
    )
    .await;
}

#[tokio::test]
async fn volume_cannot_grow() {
    let expected = expect(Reason::VolumeCannotGrow, "cannot grow", OPERATOR, "banzaicloud/koperator#469");
    check(
        "volume_cannot_grow",
        expected,
        async |scene| {
            running(scene, json!({})).await;
            scene.edit("db", json!({"spec": {"storage": {"size": "2Gi"}}})).await;
        },
        async |scene, _, _| {
            sh(scene, &format!("kubectl -n {} delete etcdmembers --all", scene.namespace.name())).await;
        },
    )
    .await;
}

#[tokio::test]
async fn data_directory_emptied() {
    let expected = expect(Reason::DataDirectoryEmpty, "is empty", BOTH, "etcd-io/etcd#10254");
    check(
        "data_directory_emptied",
        expected,
        async |scene| {
            let (store, member) = backed_up(scene).await;
            data_dir::wipe(&member);
            store
        },
        async |scene, printed, _| printed.confirm(scene, "restore db").await,
    )
    .await;
}

#[tokio::test]
async fn database_file_corrupt() {
    let expected = expect(Reason::DataDamaged, "cannot read", BOTH, "etcd-io/etcd#15834");
    check(
        "database_file_corrupt",
        expected,
        async |scene| {
            let (store, member) = backed_up(scene).await;
            data_dir::scramble_database(&member);
            store
        },
        async |scene, printed, _| printed.confirm(scene, "restore db").await,
    )
    .await;
}

#[tokio::test]
async fn two_of_three_volumes_deleted() {
    let expected = expect(Reason::VolumeMissing, "There is no quorum", BOTH, "coreos/etcd-operator#1972");
    check(
        "two_of_three_volumes_deleted",
        expected,
        async |scene| {
            let members = running(scene, json!({"replicas": 3})).await;
            scene.stop().await;
            let objects = members[..2].iter().map(|name| format!("pod/{name} pvc/data-{name} "));
            sh(
                scene,
                &format!("kubectl -n {} delete {}", scene.namespace.name(), String::from_iter(objects)),
            )
            .await;
            scene.start(&[snapshots::IMAGE]).await;
        },
        async |scene, printed, _| printed.confirm(scene, "recover db").await,
    )
    .await;
}

#[tokio::test]
async fn member_added_by_hand() {
    let expected = expect(Reason::UnexplainedMember, "stranger", BOTH, "etcd-io/etcd#3505");
    check(
        "member_added_by_hand",
        expected,
        async |scene| {
            running(scene, json!({})).await;
            etcd::ask(scene, "db", &["member", "add", "x", "--learner", "--peer-urls=http://stranger:2380"])
                .await
                .unwrap();
        },
        async |scene, printed, _| printed.confirm(scene, "remove-member").await,
    )
    .await;
}

#[tokio::test]
async fn dns_fails_for_a_new_member() {
    let expected = expect(Reason::CannotJoin, "dial tcp: lookup", BOTH, "coreos/etcd-operator#2001");
    check(
        "dns_fails_for_a_new_member",
        expected,
        async |scene| {
            create(scene, json!({"replicas": 3})).await;
            without_dns(scene).await
        },
        async |_, _, (file, before)| fs::write(file, before).unwrap(),
    )
    .await;
}

#[tokio::test]
async fn peer_port_blocked() {
    let expected = expect(Reason::PeerUnreachable, "db-", BOTH, "etcd-io/etcd#8377");
    check(
        "peer_port_blocked",
        expected,
        async |scene| {
            running(scene, json!({"replicas": 3})).await;
            let ips = Vec::from_iter(scene.pods().await.into_iter().filter_map(|pod| pod.status?.pod_ip));
            Vec::from([1, 2].map(|other| Partition::between(&ips[0], &ips[other]).unwrap()))
        },
        async |_, _, cuts| cuts.drain(..).for_each(|cut| cut.heal().unwrap()),
    )
    .await;
}

#[tokio::test]
async fn service_deleted_while_paused() {
    let expected =
        expect(Reason::ServiceBroken, "db-client does not exist", PLUGIN, "zalando/postgres-operator#1299");
    check(
        "service_deleted_while_paused",
        expected,
        async |scene| {
            running(scene, json!({})).await;
            pause(scene).await;
            sh(scene, &format!("kubectl -n {} delete service db-client", scene.namespace.name())).await;
        },
        async |scene, printed, _| printed.run(scene, "resume").await,
    )
    .await;
}

#[tokio::test]
async fn service_name_taken() {
    let expected = expect(Reason::ForeignObject, "Service db exists", OPERATOR, "coreos/etcd-operator#149");
    check(
        "service_name_taken",
        expected,
        async |scene| {
            sh(
                scene,
                &format!("kubectl -n {} create service clusterip db --tcp=5432", scene.namespace.name()),
            )
            .await;
            create(scene, json!({})).await;
        },
        async |scene, _, _| {
            sh(scene, &format!("kubectl -n {} delete service db", scene.namespace.name())).await;
        },
    )
    .await;
}

#[tokio::test]
async fn left_paused() {
    let expected =
        expect(Reason::ReconcilePaused, "reconcile-paused", BOTH, "stackabletech/opa-operator#521");
    check(
        "left_paused",
        expected,
        async |scene| {
            running(scene, json!({})).await;
            pause(scene).await;
            scene.scale("db", 3).await;
        },
        async |scene, printed, _| printed.run(scene, "resume").await,
    )
    .await;
}

#[tokio::test]
async fn namespace_not_watched() {
    let expected =
        expect(Reason::SpecNotObserved, "observedGeneration", NEITHER, "coreos/tectonic-installer#2263");
    check(
        "namespace_not_watched",
        expected,
        async |scene| {
            // It renews a Lease, and watches another namespace.
            let elsewhere = Scene::new("elsewhere").await;
            scene.stop().await;
            create(scene, json!({})).await;
            elsewhere
        },
        async |scene, _, _| scene.start(&[snapshots::IMAGE]).await,
    )
    .await;
}

#[tokio::test]
async fn certificate_lacks_the_client_service() {
    let expected =
        expect(Reason::CertificateLacksName, "is not valid for db-client.", OPERATOR, "clastix/kamaji#1157");
    check(
        "certificate_lacks_the_client_service",
        expected,
        async |scene| {
            let (ca, [members, _]) = (Ca::new("ca"), sans(scene));
            certificate(scene, &ca, &[&members]).await;
            running(scene, json!({"tls": {"client": {"serverSecretRef": {"name": "server"}}}})).await;
            ca
        },
        async |scene, _, ca| {
            let [members, service] = sans(scene);
            certificate(scene, ca, &[&members, &service]).await;
        },
    )
    .await;
}

#[tokio::test]
async fn auth_enabled_by_hand() {
    let expected =
        expect(Reason::AuthRequiredNotConfigured, "spec.auth is not set", OPERATOR, "etcd-io/etcd#8458");
    check(
        "auth_enabled_by_hand",
        expected,
        async |scene| {
            running(scene, json!({})).await;
            scene.stop().await;
            for line in ["user add root:first", "user grant-role root root", "auth enable"] {
                ask(scene, "db", line).await;
            }
            scene.start(&[snapshots::IMAGE]).await;
        },
        async |scene, printed, _| {
            secret(scene, "mine", json!({"password": "first"})).await;
            paste(scene, &printed.command("auth disable").replace("SECRET", "mine")).await;
        },
    )
    .await;
}

#[tokio::test]
async fn resource_quota_refuses_the_backup() {
    let expected = expect(Reason::BackupFailing, "exceeded quota", BOTH, "coreos/etcd-operator#1371");
    check(
        "resource_quota_refuses_the_backup",
        expected,
        async |scene| {
            quota(scene, 1).await;
            schedule(scene, |_| {}).await
        },
        async |scene, printed, _| {
            lift_quota(scene, printed).await;
            stored(scene).await;
        },
    )
    .await;
}

#[tokio::test]
async fn backup_endpoint_without_a_scheme() {
    let expected = expect(Reason::BackupFailing, "with http://", BOTH, "grafana/tempo-operator#632");
    check(
        "backup_endpoint_without_a_scheme",
        expected,
        async |scene| {
            schedule(scene, |spec| {
                let endpoint = &mut spec["destination"]["s3"]["endpoint"];
                *endpoint = json!(endpoint.as_str().unwrap().trim_start_matches("http://"));
            })
            .await
        },
        async |scene, printed, store| correct_destination(scene, printed, store).await,
    )
    .await;
}

#[tokio::test]
async fn backup_forgotten() {
    let expected = expect(Reason::NoBackup, "no EtcdSnapshotSchedule", PLUGIN, "");
    check(
        "backup_forgotten",
        expected,
        async |scene| {
            running(scene, json!({"replicas": 3})).await;
            snapshots::prepare(scene).await
        },
        async |scene, printed, store| {
            let names =
                [("BUCKET", ObjectStore::BUCKET), ("KEY", "prod"), ("REGION", "us-east-1"), ("SECRET", "s3")];
            let line = printed.command("backup schedule").to_owned();
            let line = names.into_iter().fold(line, |line, (hole, name)| line.replace(hole, name));
            paste(scene, &format!("{line} --endpoint {}", store.endpoint())).await;
            stored(scene).await;
        },
    )
    .await;
}
