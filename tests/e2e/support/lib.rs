//! Helpers for the end-to-end tests. A [`Scene`] is one test's namespace and the operator that watches it. The modules
//! inspect a cluster through Kubernetes, etcd, a client and the logs.
//!
//! Each test has a namespace and a Lease of its own, so that several run at the same time.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a helper of a test fails the test"
)]
#![allow(clippy::print_stdout, reason = "seeds, counts and times are part of a test's output")]

pub mod alarms;
pub mod api_relay;
pub mod bulk;
pub mod cert_manager;
pub mod checker;
pub mod converged;
pub mod data_dir;
pub mod etcd;
pub mod failpoint_chain;
pub mod front;
pub mod frozen;
pub mod health;
pub mod history;
pub mod identity;
pub mod invalid_objects;
pub mod learners;
pub mod membership_log;
pub mod pod_logs;
pub mod propagation;
pub mod rollout;
pub mod rotation;
pub mod shell;
pub mod snapshots;
pub mod spec;
pub mod tls;
pub mod tls_client;
pub mod tools;
pub mod velero;
pub mod wait;
pub mod writer;

use std::path::{Path, PathBuf};
use std::time::Duration;

use etcd_operator_api::{EtcdCluster, EtcdMember, WhenDeleted, crds};
use etcd_operator_test_support::{ROOT, program};
use etcd_operator_testbed::{Mark, Namespace, OperatorProcess, Requests, Testbed, object};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, ResourceQuota, Service};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::runtime::{conditions::is_crd_established, wait::Condition as _};
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};

pub use etcd_operator_test_support::certificates;
use history::History;
use pod_logs::PodLogs;

/// The version that the tests run unless they are about another.
pub const VERSION: &str = "3.6.18";

/// For whatever an idle machine does within seconds or a minute. Many tests at once take several times that; a limit
/// is there for what never happens.
pub const LIMIT: Duration = Duration::from_secs(450);

/// For what follows from the last change by itself: labels, endpoints, readiness.
pub const SETTLE: Duration = Duration::from_secs(60);

/// One test's part of the testbed.
pub struct Scene {
    pub testbed: Testbed,
    pub namespace: Namespace,
    /// The operator that watches the namespace, if one was started.
    pub operator: Option<OperatorProcess>,
    /// Logs of every Pod that has run in the namespace.
    pub logs: PodLogs,
    /// What has raised an alarm in the namespace.
    pub alarms: alarms::Alarms,
    /// Where the operators' Lease is: in the namespace itself, unless a test is about the end of that.
    lease_namespace: Option<String>,
    mark: Mark,
    operator_logs: OperatorLogs,
    /// Whether the API server is to refuse something that the operator asks for, by the test's own doing.
    refusals: bool,
    /// The operator's default, as the test has set it.
    pub when_deleted: WhenDeleted,
}

impl Scene {
    /// A fresh namespace, and an operator that watches it.
    pub async fn new(prefix: &str) -> Self {
        let mut scene = Self::without_operator(prefix).await;
        scene.start(&[]).await;
        scene
    }

    /// A fresh namespace that nobody watches.
    pub async fn without_operator(prefix: &str) -> Self {
        let testbed = Testbed::current().await.unwrap();
        let mark = testbed.audit_log().mark().unwrap();
        apply_crds(&testbed).await;
        let namespace = Namespace::fresh(&testbed, prefix).await.unwrap();
        let logs = PodLogs::start(namespace.api());
        let operator_logs = OperatorLogs {
            testbed: testbed.clone(),
            namespace: namespace.name().to_owned(),
            paths: Vec::new(),
        };
        let (operator, lease_namespace, refusals) = (None, None, false);
        let alarms = alarms::Alarms::start(&testbed, namespace.name());
        Self {
            testbed,
            namespace,
            operator,
            logs,
            alarms,
            lease_namespace,
            mark,
            operator_logs,
            refusals,
            when_deleted: WhenDeleted::Retain,
        }
    }

    /// Loads `etcd-operator:dev` on every node: the test image, or the archive in `ETCD_OPERATOR_IMAGE_ARCHIVE`.
    pub async fn load_operator_image(&self) {
        let built = || PathBuf::from(ROOT).join("target/image/etcd-operator-test.tar");
        let image = std::env::var_os("ETCD_OPERATOR_IMAGE_ARCHIVE").map_or_else(built, PathBuf::from);
        assert!(image.is_file(), "{} is missing: run make testbed", image.display());
        // An import costs each node seconds of processor time, so only the first test of a testbed does it.
        let loaded = self.testbed.logs().join("loaded-image");
        let lock = std::fs::File::create(loaded.with_extension("lock")).unwrap();
        let _held = tokio::task::spawn_blocking(|| lock.lock().map(|()| lock)).await.unwrap().unwrap();
        let wanted = format!("{} {:?}", image.display(), image.metadata().unwrap().modified().unwrap());
        if !std::fs::read_to_string(&loaded).is_ok_and(|before| before == wanted) {
            self.testbed.load_image(&image).await.unwrap();
            std::fs::write(loaded, wanted).unwrap();
        }
    }

    /// Puts the Lease of every operator that is started from now on into this namespace.
    pub fn lease_in(&mut self, namespace: &Namespace) {
        self.lease_namespace = Some(namespace.name().to_owned());
    }

    /// The test sees to it that the API server forbids something; else [`Scene::finish`] takes that for a missing right.
    pub fn expect_refusals(&mut self) {
        self.refusals = true;
    }

    /// Starts the operator of this namespace with these variables.
    pub async fn start(&mut self, env: &[(&str, &str)]) {
        assert!(self.operator.is_none(), "this namespace has an operator");
        self.operator = Some(self.another(env));
    }

    /// One more operator for this namespace, beside the one that there may be.
    pub fn another(&mut self, env: &[(&str, &str)]) -> OperatorProcess {
        // A long run uses a copy, which the next build does not replace.
        let binary = std::env::var_os("ETCD_OPERATOR_BINARY");
        self.another_build(&binary.map_or_else(|| program("etcd-operator"), PathBuf::from), env)
    }

    /// As [`Scene::another`], from this binary.
    pub fn another_build(&mut self, binary: &Path, env: &[(&str, &str)]) -> OperatorProcess {
        let namespace = self.namespace.name();
        let lease_namespace = self.lease_namespace.as_deref().unwrap_or(namespace);
        let args = [
            &*format!("--watch-namespace={namespace}"),
            &*format!("--leader-elect-namespace={lease_namespace}"),
            "--metrics-bind-address=0",
            "--health-probe-bind-address=0",
            "--log=info,etcd_operator=debug",
        ];
        let operator = OperatorProcess::start(&self.testbed, binary, &args, env).unwrap();
        if let Ok(seed) = std::env::var("ETCD_OPERATOR_SLOW_WRITES") {
            println!("this operator is slow: ETCD_OPERATOR_SLOW_WRITES={seed}");
        }
        self.operator_logs.paths.push(operator.log_path().to_owned());
        operator
    }

    /// The operator.
    pub fn operator(&mut self) -> &mut OperatorProcess {
        self.operator.as_mut().expect("no operator was started")
    }

    /// Asks the operator to end, and waits.
    pub async fn stop(&mut self) {
        let status = self.operator.take().expect("no operator was started").stop().await.unwrap();
        assert!(status.success(), "the operator ended with {status} when it was asked to stop");
    }

    /// What every operator of this namespace has logged, oldest operator first.
    pub fn operator_log(&self) -> String {
        self.operator_logs.text()
    }

    /// Objects of a kind in the namespace, as an administrator.
    pub fn api<K>(&self) -> Api<K>
    where
        K: kube::Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>,
    {
        self.namespace.api()
    }

    /// Requests of operators that concern this namespace, since the test began.
    pub fn requests(&self) -> Requests {
        let name = self.namespace.name();
        let all = self.testbed.audit_log().since(self.mark).unwrap().of_operator();
        all.filter(|r| r.namespace == name)
    }

    /// Creates an EtcdCluster, with what it needs for TLS if that is on.
    pub async fn create(&self, cluster: &EtcdCluster) -> EtcdCluster {
        tls::issue_first(self, cluster).await;
        self.create_alone(cluster).await
    }

    /// The same without its Secrets.
    pub async fn create_alone(&self, cluster: &EtcdCluster) -> EtcdCluster {
        self.api::<EtcdCluster>().create(&PostParams::default(), &tls::spoken_by(cluster)).await.unwrap()
    }

    /// Creates the cluster `name` with this many replicas and the smallest spec.
    pub async fn cluster(&self, name: &str, replicas: i32) -> EtcdCluster {
        self.create(&spec::cluster(name, replicas)).await
    }

    /// Like [`Scene::cluster`], and returns when the cluster has converged and is [aged](bulk::age).
    pub async fn aged_cluster(&self, name: &str, replicas: u8) -> EtcdCluster {
        self.cluster(name, replicas.into()).await;
        let cluster = converged::converged(self, name, replicas.into(), LIMIT).await;
        bulk::age(self, name).await;
        cluster
    }

    /// Merges `patch` into the EtcdCluster `name`.
    pub async fn edit(&self, name: &str, patch: Value) -> EtcdCluster {
        let patch = Patch::Merge(patch);
        self.api::<EtcdCluster>().patch(name, &PatchParams::default(), &patch).await.unwrap()
    }

    /// Sets `spec.replicas`.
    pub async fn scale(&self, name: &str, replicas: i32) -> EtcdCluster {
        self.edit(name, json!({"spec": {"replicas": replicas}})).await
    }

    /// Sets an annotation of the EtcdCluster `name`, or takes it off.
    pub async fn annotate(&self, name: &str, key: &str, value: Option<&str>) -> EtcdCluster {
        self.edit(name, json!({"metadata": {"annotations": {key: value}}})).await
    }

    /// The EtcdCluster as it is now.
    pub async fn get(&self, name: &str) -> EtcdCluster {
        self.api::<EtcdCluster>().get(name).await.unwrap()
    }

    /// The EtcdMembers of the namespace, oldest first.
    pub async fn members(&self) -> Vec<EtcdMember> {
        let mut members = self.api::<EtcdMember>().list(&ListParams::default()).await.unwrap().items;
        members.retain(|m| !rollout::is_trial(m));
        // Waiting members are created in the same second as the seed.
        members.sort_by_key(|m| (m.creation_timestamp(), !m.spec.bootstrap, m.name_any()));
        members
    }

    /// The Pods of the namespace, by name.
    pub async fn pods(&self) -> Vec<Pod> {
        self.api::<Pod>().list(&ListParams::default()).await.unwrap().items
    }

    /// Waits until a cluster has both Services. Its status may report a problem before they are created.
    pub async fn wait_services(&self, cluster: &str) {
        for name in [cluster.to_owned(), format!("{cluster}-client")] {
            let exists =
                |service: Option<&Service>| service.map(drop).ok_or_else(|| "it is absent".to_owned());
            etcd_operator_testbed::object(self.api(), &name, "the Service exists", LIMIT, exists)
                .await
                .unwrap();
        }
    }

    /// How many EtcdMembers, Pods, PVCs and Services there are in the namespace.
    pub async fn count(&self) -> [usize; 4] {
        let all = ListParams::default();
        [
            self.api::<EtcdMember>().list(&all).await.unwrap().items.len(),
            self.api::<Pod>().list(&all).await.unwrap().items.len(),
            self.api::<PersistentVolumeClaim>().list(&all).await.unwrap().items.len(),
            self.api::<Service>().list(&all).await.unwrap().items.len(),
        ]
    }

    /// Records every state of the EtcdClusters from now on.
    pub async fn history(&self) -> History<EtcdCluster> {
        History::start(self.api()).await
    }

    /// Ends the operator, checks what must be true of every run, and deletes the namespace.
    pub async fn finish(mut self) {
        self.alarms.check(self.operator.is_some()).await;
        if let Some(operator) = &mut self.operator {
            let early = operator.wait(Duration::ZERO).await.ok();
            assert_eq!(early, None, "the operator ended by itself; its log is {:?}", operator.log_path());
            operator.kill().await.unwrap();
        }
        let forbidden = self.requests().filter(|r| r.code == 403);
        assert!(self.refusals || forbidden.total() == 0, "forbidden: {:?}", forbidden.counts());
        let log = self.operator_log();
        let fault = log.lines().find(|l| l.contains("OperatorFault") || l.contains("a task panicked"));
        assert_eq!(fault, None, "a part of the operator failed");
        let Self { namespace, logs, .. } = self;
        drop(logs);
        namespace.finish().await.unwrap();
    }
}

/// The operators' logs of one namespace. Keeps them with the namespace's objects when the test fails.
struct OperatorLogs {
    testbed: Testbed,
    namespace: String,
    paths: Vec<PathBuf>,
}

impl OperatorLogs {
    fn text(&self) -> String {
        self.paths.iter().map(|path| std::fs::read_to_string(path).unwrap_or_default()).collect()
    }
}

impl Drop for OperatorLogs {
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Ok(folder) = self.testbed.keep(&self.namespace)
        {
            // The test has failed already; that is what its output should say.
            let _ = std::fs::write(folder.join("operator.log"), self.text());
        }
    }
}

/// Applies the CRDs, unless a test has done so since the testbed began: the API server takes its time with them.
pub async fn apply_crds(testbed: &Testbed) {
    let crds: Vec<String> = crds().unwrap().iter().map(|crd| serde_json::to_string(crd).unwrap()).collect();
    let (applied, all) = (applied_crds(testbed), crds.join("\n"));
    if std::fs::read_to_string(&applied).is_ok_and(|before| before == all) {
        return;
    }
    install_crds(testbed).await;
    // Whole or not at all, for those that look meanwhile.
    let whole = applied.with_extension(std::process::id().to_string());
    std::fs::write(&whole, all).unwrap();
    std::fs::rename(whole, applied).unwrap();
}

fn applied_crds(testbed: &Testbed) -> PathBuf {
    testbed.logs().join("applied-crds.json")
}

/// Applies the CRDs in this folder instead of ours, until the next [`apply_crds`]. No other test may run in the testbed.
pub async fn replace_crds(testbed: &Testbed, folder: &Path) {
    std::fs::write(applied_crds(testbed), "").unwrap();
    for file in std::fs::read_dir(folder).unwrap() {
        testbed.apply(&std::fs::read_to_string(file.unwrap().path()).unwrap()).await.unwrap();
    }
}

/// Applies the CRDs, and returns when the API server serves their kinds.
pub async fn install_crds(testbed: &Testbed) {
    let crds = crds().unwrap();
    for crd in &crds {
        testbed.apply(&serde_json::to_string(crd).unwrap()).await.unwrap();
    }
    for crd in &crds {
        let served = |crd: Option<&CustomResourceDefinition>| {
            is_crd_established().matches_object(crd).then_some(()).ok_or_else(|| "not served yet".to_owned())
        };
        let api = Api::all(testbed.client());
        object(api, &crd.name_any(), "the kind is served", Duration::from_secs(60), served).await.unwrap();
    }
}

/// Makes a ResourceQuota that lets in so many Pods, and returns when the API server acts on it.
pub async fn quota(scene: &Scene, pods: usize) -> Api<ResourceQuota> {
    resource_quota(scene, QUOTA, json!({"pods": pods.to_string()})).await
}

/// Creates a ResourceQuota, and waits until it is in force.
pub async fn resource_quota(scene: &Scene, name: &str, hard: serde_json::Value) -> Api<ResourceQuota> {
    let quotas = scene.api::<ResourceQuota>();
    let quota = json!({"metadata": {"name": name}, "spec": {"hard": hard}});
    quotas.create(&PostParams::default(), &serde_json::from_value(quota).unwrap()).await.unwrap();
    // It counts from the moment at which its controller has counted what is there.
    let counted = |quota: Option<&ResourceQuota>| {
        let used = quota.and_then(|q| q.status.as_ref()?.used.as_ref());
        used.map(drop).ok_or_else(|| "not counted yet".to_owned())
    };
    object(quotas.clone(), name, "the quota is in force", Duration::from_secs(60), counted).await.unwrap();
    quotas
}

/// The name of [`quota`]'s object.
pub const QUOTA: &str = "full";
