//! The alarms of one namespace: the operator's Warning Events, the conditions Degraded and Stalled, and what `doctor` finds. A
//! test fails on each alarm that `tests/e2e/alarms.yaml` does not declare for it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_operator_api::{EtcdCluster, crds};
use etcd_operator_test_support::{ROOT, program};
use etcd_operator_testbed::Testbed;
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::Event;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, ResourceExt as _};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::task::JoinSet;

/// By reason and source, the first message.
type Seen = Arc<Mutex<BTreeMap<(String, String), String>>>;

/// The alarms so far. Recording ends when this is dropped.
pub struct Alarms {
    doctor: Doctor,
    tasks: JoinSet<()>,
}

#[derive(Clone)]
struct Doctor {
    testbed: Testbed,
    namespace: String,
    seen: Seen,
}

/// The content of `alarms.yaml`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Declarations {
    /// What one cause raises: reasons, and other causes.
    pub causes: BTreeMap<String, Vec<String>>,
    /// Causes and reasons, by the beginning of a test's name.
    pub tests: BTreeMap<String, Vec<String>>,
}

impl Declarations {
    /// Reads the file.
    pub fn read() -> Self {
        serde_saphyr::from_str(&std::fs::read_to_string(format!("{ROOT}/tests/e2e/alarms.yaml")).unwrap())
            .unwrap()
    }

    /// The reasons that this test may raise.
    pub fn of(&self, test: &str) -> BTreeSet<&str> {
        let test = test.replace("::smoke::", "::");
        let own = self.tests.iter().filter(|(prefix, _)| test.starts_with(*prefix));
        let (mut open, mut reasons) = (Vec::from_iter(own.flat_map(|(_, words)| words)), BTreeSet::new());
        while let Some(word) = open.pop() {
            match self.causes.get(word) {
                Some(words) => open.extend(words),
                None => reasons.extend([word.as_str()]),
            }
        }
        reasons
    }
}

/// None in a benchmark or a chaos run. On a single processor, a test runs in the main thread.
fn test_name() -> Option<String> {
    let thread = std::thread::current().name().map(str::to_owned);
    thread.into_iter().chain(std::env::args().skip(1)).find(|name| name.contains("::"))
}

fn note(seen: &Seen, reason: &Value, source: String, message: &Value) {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    seen.lock().unwrap().entry((text(reason), source)).or_insert_with(|| text(message));
}

impl Alarms {
    pub(crate) fn start(testbed: &Testbed, namespace: &str) -> Self {
        let (seen, mut tasks) = (Seen::default(), JoinSet::new());
        let ours = crds().unwrap().into_iter().map(|crd| {
            let kind =
                GroupVersionKind::gvk(&crd.spec.group, &crd.spec.versions[0].name, &crd.spec.names.kind);
            (ApiResource::from_gvk_with_plural(&kind, &crd.spec.names.plural), "")
        });
        let events = (ApiResource::erase::<Event>(&()), "type=Warning,reportingComponent=etcd-operator");
        for (kind, selector) in ours.chain([events]).filter(|_| test_name().is_some()) {
            let api = Api::<DynamicObject>::namespaced_with(testbed.client(), namespace, &kind);
            let states = watcher(api, watcher::Config::default().fields(selector)).default_backoff();
            let seen = seen.clone();
            tasks.spawn(states.applied_objects().for_each(move |object| {
                let data = object.map(|object| object.data).unwrap_or_default();
                if data["type"] == "Warning" {
                    note(&seen, &data["reason"], "Warning".to_owned(), &data["message"]);
                }
                for c in data["status"]["conditions"].as_array().into_iter().flatten() {
                    if let (Some(name @ ("Degraded" | "Stalled")), true) =
                        (c["type"].as_str(), c["status"] == "True")
                    {
                        note(&seen, &c["reason"], format!("{} {name}", kind.kind), &c["message"]);
                    }
                }
                async {}
            }));
        }
        Self { doctor: Doctor { testbed: testbed.clone(), namespace: namespace.to_owned(), seen }, tasks }
    }

    /// Runs `doctor` again and again from now on. Otherwise it runs once, at the end of the test.
    pub fn keep_asking_doctor(&mut self) {
        let doctor = self.doctor.clone();
        self.tasks.spawn(async move {
            loop {
                doctor.ask().await;
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        });
    }

    /// Fails on the alarms that are not declared. With `ALARMS_REPORT=file`, appends all alarms to that file instead.
    pub(crate) async fn check(&self, has_operator: bool) {
        let Some(test) = test_name() else { return };
        self.doctor.ask().await;
        if !has_operator {
            // Whether `doctor` notices that depends on the Leases of other tests.
            let is_about_operator =
                |reason: &str| ["OperatorNotRunning", "SpecNotObserved"].contains(&reason);
            self.doctor.seen.lock().unwrap().retain(|(reason, _), _| !is_about_operator(reason));
        }
        let declarations = Declarations::read();
        let (declared, seen) = (declarations.of(&test), self.doctor.seen.lock().unwrap().clone());
        if let Some(path) = std::env::var_os("ALARMS_REPORT") {
            let mut file = std::fs::File::options().create(true).append(true).open(path).unwrap();
            let line = json!({"test": test, "alarms": Vec::from_iter(&seen)});
            return file.write_all(format!("{line}\n").as_bytes()).unwrap();
        }
        let undeclared = seen.iter().filter(|((reason, _), _)| !declared.contains(&**reason));
        let lines = undeclared.map(|((reason, source), message)| format!("{reason} ({source}): {message}"));
        let lines = Vec::from_iter(lines).join("\n");
        assert!(lines.is_empty(), "not declared in tests/e2e/alarms.yaml: {lines}");
    }
}

impl Doctor {
    async fn ask(&self) {
        let clusters = Api::<EtcdCluster>::namespaced(self.testbed.client(), &self.namespace);
        // A test may have stored a cluster that does not decode.
        for cluster in clusters.list_metadata(&ListParams::default()).await.unwrap() {
            let mut doctor = tokio::process::Command::new(program("kubectl-etcd"));
            doctor.args(["doctor", &cluster.name_any(), "-n", &self.namespace, "-o", "json"]);
            let output =
                doctor.env("KUBECONFIG", self.testbed.kubeconfig()).kill_on_drop(true).output().await;
            let report: Value = serde_json::from_slice(&output.unwrap().stdout).unwrap_or_default();
            for finding in
                report["findings"].as_array().into_iter().flatten().filter(|f| f["severity"] != "Hint")
            {
                note(&self.seen, &finding["reason"], "doctor".to_owned(), &finding["why"]);
            }
        }
    }
}
