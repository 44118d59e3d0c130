//! The chart on a real kube-apiserver of the oldest Kubernetes that it names. There are no nodes, so no Pod runs.

#[path = "../../../../src/api/testdata/cases.rs"]
#[allow(dead_code, reason = "the golden objects have fields of newer Kubernetes")]
mod cases;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Stdio,
    time::{Duration, Instant},
};

use etcd_operator_test_support::{ROOT, program};
use kube::{
    Api,
    api::{ApiResource, DynamicObject, Patch, PatchParams},
    core::GroupVersionKind,
};
use serde_json::{Value, json};

use super::{CHART, Objects, built, documents, queries::read, run, server::Server, tool};

const HOME: &str = "etcd-operator-system";

struct Oldest {
    server: Server,
    helm: PathBuf,
}

impl Oldest {
    async fn start() -> Self {
        let chart: Value = serde_saphyr::from_str(&read(format!("{CHART}/Chart.yaml"))).unwrap();
        let version =
            chart["kubeVersion"].as_str().unwrap().trim_start_matches(">=").trim_end_matches(".0-0");
        let (helm, apiserver) = (tool("helm"), tool(&format!("kube-apiserver-{version}")));
        let server = Server::start(Some(&apiserver));
        server.ready().await;
        let real = server.client().apiserver_version().await.unwrap();
        assert_eq!(format!("{}.{}", real.major, real.minor), version);
        Self { server, helm }
    }

    /// Installs or upgrades a release.
    fn helm(&self, release: &str, chart: &str, flags: &[&str]) {
        let kubeconfig = format!("--kubeconfig={}", self.server.kubeconfig(None).display());
        let args = ["upgrade", "--install", release, chart, "--create-namespace", "-n", HOME, &kubeconfig];
        let output = run(&self.helm, &[&args, flags, &["--set=image.repository=x"]].concat(), "");
        assert!(output.status.success(), "{release} {flags:?}: {}", String::from_utf8_lossy(&output.stderr));
    }

    fn api(&self, version: &str, kind: &str, namespace: Option<&str>) -> Api<DynamicObject> {
        let (group, version) = version.split_once('/').unwrap_or(("", version));
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
        match namespace {
            Some(namespace) => Api::namespaced_with(self.server.client(), namespace, &resource),
            None => Api::all_with(self.server.client(), &resource),
        }
    }

    /// The stored object, or the refusal. An unknown field is refused.
    async fn apply(&self, object: &Value, dry_run: bool) -> Result<Value, String> {
        let word = |pointer| object.pointer(pointer).and_then(Value::as_str).unwrap();
        let global = ["CustomResourceDefinition", "FlowSchema"].contains(&word("/kind"));
        let api = self.api(word("/apiVersion"), word("/kind"), (!global).then_some("default"));
        let params = PatchParams { dry_run, ..PatchParams::apply("test").force().validation_strict() };
        match api.patch(word("/metadata/name"), &params, &Patch::Apply(object)).await {
            Ok(stored) => Ok(json!(stored)),
            Err(kube::Error::Api(status)) => Err(status.message.clone()),
            Err(other) => panic!("the API server did not answer: {other}"),
        }
    }

    /// The answer to a case of the CRDs.
    async fn send(&self, number: usize, case: &cases::Case) -> Result<Value, String> {
        let api = self.api("etcd-operator.cozystack.io/v1alpha2", case.kind, Some("default"));
        let name = if case.name == "db" { format!("case-{number}") } else { case.name.clone() };
        let object = |spec| {
            let mut object: DynamicObject = serde_json::from_value(case.object(spec)).unwrap();
            object.metadata.name = Some(name.clone());
            object
        };
        let dry_run = kube::api::PostParams { dry_run: true, ..Default::default() };
        let answer = match &case.was {
            None => api.create(&dry_run, &object(&case.spec)).await,
            Some(was) => {
                let stored = api.create(&Default::default(), &object(was)).await.unwrap();
                let update = DynamicObject { metadata: stored.metadata, ..object(&case.spec) };
                let answer = api.replace(&name, &dry_run, &update).await;
                api.delete(&name, &Default::default()).await.unwrap();
                answer
            }
        };
        answer.map(|stored| json!(stored)).map_err(|error| match error {
            kube::Error::Api(status) => status.message.clone(),
            other => panic!("the API server did not answer: {other}"),
        })
    }

    /// Waits for an object of this kind that passes the test.
    async fn until(&self, version: &str, kind: &str, test: impl Fn(&Value) -> bool, log: &Path) {
        let (api, began) = (self.api(version, kind, None), Instant::now());
        loop {
            let list = api.list(&Default::default()).await;
            if list.iter().flat_map(|list| &list.items).any(|object| test(&json!(object))) {
                return;
            }
            let log = fs::read_to_string(log).unwrap_or_default();
            assert!(began.elapsed() < Duration::from_secs(120), "no {kind}: {list:?}\n{log}");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// Installs the chart, and waits until its kinds are served.
    async fn install(&self) {
        self.helm("etcd-operator", CHART, &["--set=kubeRbacProxy.enabled=true"]);
        for crd in etcd_operator_api::crds().unwrap() {
            let served = self.api("etcd-operator.cozystack.io/v1alpha2", &crd.spec.names.kind, None);
            let began = Instant::now();
            while let Err(error) = served.list(&Default::default()).await {
                assert!(began.elapsed() < Duration::from_secs(120), "{error}");
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
    }

    /// Whether a release has the proxy, and the port of their Service.
    async fn metrics(&self, release: &str) -> (bool, Value) {
        let get = async |version, kind, namespace, suffix| {
            json!(self.api(version, kind, namespace).get_opt(&format!("{release}{suffix}")).await.unwrap())
        };
        let pod = get("apps/v1", "Deployment", Some(HOME), "").await["spec"]["template"]["spec"].to_string();
        let signs = [
            pod.contains("kube-rbac-proxy"),
            pod.contains("--metrics-bind-address=127.0.0.1:8080"),
            !get("rbac.authorization.k8s.io/v1", "ClusterRole", None, "-proxy-role").await.is_null(),
        ];
        assert!(signs.iter().all(|sign| *sign == signs[0]), "{release}: {signs:?}");
        let ports = get("v1", "Service", Some(HOME), "-metrics").await["spec"]["ports"].clone();
        (signs[0], ports.as_array().unwrap().iter().map(|port| json!([port["name"], port["port"]])).collect())
    }
}

/// Notes each field that was sent and not stored: one behind a feature gate is dropped in silence.
fn dropped(path: &str, sent: &Value, stored: &Value, found: &mut Vec<String>) {
    match sent {
        Value::Object(fields) => {
            for (name, field) in fields {
                dropped(&format!("{path}.{name}"), field, &stored[name], found);
            }
        }
        Value::Array(items) => {
            for (n, item) in items.iter().enumerate() {
                dropped(&format!("{path}[{n}]"), item, &stored[n], found);
            }
        }
        // The API server leaves out empty values.
        _ if sent.is_null() || *sent == "" || *sent == false || !stored.is_null() => {}
        _ => found.push(format!("{path} was dropped")),
    }
}

fn shipped(directory: &str) -> Objects {
    let files = fs::read_dir(Path::new(ROOT).join(directory)).unwrap();
    files.flat_map(|file| documents(&read(file.unwrap().path()))).collect()
}

#[tokio::test]
async fn on_the_oldest_kubernetes_the_operator_begins_a_cluster_with_the_rights_of_the_chart() {
    let oldest = Oldest::start().await;
    oldest.install().await;
    let kubeconfig = oldest.server.kubeconfig(Some(&format!("system:serviceaccount:{HOME}:etcd-operator")));
    let log = kubeconfig.with_file_name("operator.log");
    let _operator = tokio::process::Command::new(program("etcd-operator"))
        .args(["--metrics-bind-address=0", "--health-probe-bind-address=0", "--leader-elect-namespace", HOME])
        .env_clear()
        .env("KUBECONFIG", kubeconfig)
        .stdout(Stdio::null())
        .stderr(fs::File::create(&log).unwrap())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut cluster: Value = serde_saphyr::from_str(&read("deploy/examples/etcdcluster.yaml")).unwrap();
    cluster["spec"]["deletionProtection"] = json!(true);
    oldest.apply(&cluster, false).await.unwrap();
    let ours = |object: &Value| object["metadata"]["labels"][etcd_operator_api::labels::CLUSTER] == "example";
    for kind in ["Secret", "Service", "PersistentVolumeClaim", "Pod"] {
        oldest.until("v1", kind, ours, &log).await;
    }
    oldest.until("events.k8s.io/v1", "Event", |event| event["reason"] == "SeedCreated", &log).await;
    let reported =
        |cluster: &Value| cluster["status"]["conditions"].to_string().contains("need Kubernetes 1.30");
    oldest.until("etcd-operator.cozystack.io/v1alpha2", "EtcdCluster", reported, &log).await;
}

mod slow {
    use super::*;

    /// The API server estimates the cost of every CEL rule before it takes a CRD, and older ones estimate differently.
    #[tokio::test]
    async fn the_oldest_kubernetes_takes_the_chart_and_all_that_we_send_and_judges_every_case_the_same() {
        let oldest = Oldest::start().await;
        oldest.install().await;
        let mut wrong = Vec::new();
        let crds = etcd_operator_api::crds().unwrap().into_iter().map(|crd| json!(crd));
        // ValidatingAdmissionPolicies need 1.30, as docs/security.md says.
        let policies = shipped("deploy/policies")
            .into_values()
            .filter(|policy| !policy["kind"].to_string().contains("Validating"));
        // So does the preStop sleep. The operator then sends the Pod without it, as the next test shows.
        let mut built = built::objects();
        built.get_mut("member").unwrap()["spec"]["containers"][0]
            .as_object_mut()
            .unwrap()
            .remove("lifecycle")
            .unwrap();
        for object in
            crds.chain(policies).chain(shipped("deploy/examples").into_values()).chain(built.into_values())
        {
            let what = format!("{} {}", object["kind"], object["metadata"]["name"]);
            match oldest.apply(&object, true).await {
                Ok(stored) => dropped(&format!("{what} spec"), &object["spec"], &stored["spec"], &mut wrong),
                Err(refusal) => wrong.push(format!("{what}: {refusal}")),
            }
        }
        for (number, case) in cases::cases().iter().enumerate() {
            wrong.extend(case.check(&oldest.send(number, case).await));
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    }

    #[tokio::test]
    async fn an_upgrade_keeps_the_metrics_as_protected_as_the_go_chart_had_them_and_adds_no_proxy_to_ours() {
        let oldest = Oldest::start().await;
        let (protected, open) = ((true, json!([["https", 8443]])), (false, json!([["metrics", 8080]])));
        let (go, no_crds) = ("tests/fixtures/go-chart", "--set=crds.enabled=false");
        let (on, off) = ("--set=kubeRbacProxy.enabled=true", "--set=kubeRbacProxy.enabled=false");
        // Each row is a release. Each step has a chart, a flag, and how the metrics are served afterwards.
        let releases = [
            vec![
                (go, no_crds, None),
                (CHART, no_crds, Some(&protected)),
                (CHART, no_crds, Some(&protected)),
                (CHART, off, Some(&open)),
            ],
            vec![
                (go, no_crds, None),
                (CHART, "--reuse-values", Some(&protected)),
                (CHART, no_crds, Some(&protected)),
            ],
            vec![(go, off, None), (CHART, no_crds, Some(&open))],
            vec![
                (CHART, no_crds, Some(&open)),
                (CHART, no_crds, Some(&open)),
                (CHART, on, Some(&protected)),
                (CHART, no_crds, Some(&open)),
            ],
        ];
        for (number, steps) in releases.iter().enumerate() {
            let release = format!("etcd-operator-{number}");
            for (step, (chart, flag, wanted)) in steps.iter().enumerate() {
                oldest.helm(&release, chart, &[no_crds, flag]);
                if let Some(wanted) = wanted {
                    assert_eq!(oldest.metrics(&release).await, **wanted, "{release}, step {step}");
                }
            }
        }
    }
}
