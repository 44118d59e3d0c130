//! What docs/security.md promises about tenants, on a real kube-apiserver: the operator's RBAC with
//! `manager.watchNamespaces`, and the policies for Secrets and issuers.

use std::{collections::BTreeSet, fs, path::PathBuf, process::Stdio};

use etcd_operator_test_support::program;
use k8s_openapi::api::{
    apps::v1::Deployment,
    authorization::v1::SelfSubjectRulesReview,
    core::v1::{Pod, Secret},
    events::v1::Event,
};
use kube::{
    Api, Client,
    api::{ApiResource, DynamicObject, PostParams},
    config::Kubeconfig,
    core::GroupVersionKind,
};
use serde_json::{Value, json};
use tokio::process::{Child, Command};

use super::{
    CHART,
    protection::{apply_policies, crds, until},
    queries::read,
    run,
    server::Server,
    tool,
};

struct Bench {
    server: Server,
    helm: PathBuf,
}

impl Bench {
    async fn start(namespaces: &[&str]) -> Self {
        let (helm, server) = (tool("helm"), Server::start(None));
        server.ready().await;
        crds(&server).await;
        for name in namespaces {
            server.namespace(name).await;
        }
        Self { server, helm }
    }

    /// Installs or upgrades a release in a namespace of the same name, and returns what Helm prints.
    fn helm(&self, release: &str, chart: &str, manager: &Value) -> String {
        let kubeconfig = format!("--kubeconfig={}", self.server.kubeconfig(None).display());
        let args = ["upgrade", "-i", release, chart, "--create-namespace", "-n", release, "-f-", &kubeconfig];
        let values = json!({"image": {"repository": "x"}, "crds": {"enabled": false}, "manager": manager,
            "kubeRbacProxy": {"enabled": false}});
        let output = run(&self.helm, &args, &values.to_string());
        assert!(output.status.success(), "{manager}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    fn account(&self, release: &str) -> PathBuf {
        self.server.kubeconfig(Some(&format!("system:serviceaccount:{release}:{release}")))
    }

    /// What the account of a release may do in a namespace, as `resource: verb`, except what every account may.
    async fn rights(&self, release: &str, namespace: &str) -> BTreeSet<String> {
        let client = Client::try_from(Kubeconfig::read_from(self.account(release)).unwrap()).unwrap();
        let review: SelfSubjectRulesReview =
            serde_json::from_value(json!({"metadata": {}, "spec": {"namespace": namespace}})).unwrap();
        let review = Api::all(client).create(&PostParams::default(), &review).await.unwrap();
        let mut rights = BTreeSet::new();
        for rule in review.status.unwrap().resource_rules {
            for resource in rule.resources.iter().flatten().filter(|name| !name.starts_with("selfsubject")) {
                rights.extend(rule.verbs.iter().map(|verb| format!("{resource}: {verb}")));
            }
        }
        rights
    }

    /// Runs the operator with the account and the variables of the release's Deployment. Returns its log too.
    async fn operator(&self, release: &str) -> (Child, impl Fn() -> String + use<>) {
        let deployment = Api::<Deployment>::namespaced(self.server.client(), release).get(release).await;
        let container = deployment.unwrap().spec.unwrap().template.spec.unwrap().containers.remove(0);
        let variables = container.env.unwrap().into_iter();
        let log = self.account(release).with_extension("log");
        let child = Command::new(program("etcd-operator"))
            .args([
                "--metrics-bind-address=0",
                "--health-probe-bind-address=0",
                "--leader-elect-namespace",
                release,
            ])
            .env_clear()
            // The name does for the Pod's name, namespace and UID.
            .envs(variables.map(|variable| (variable.name, variable.value.unwrap_or(release.to_owned()))))
            .env("KUBECONFIG", self.account(release))
            .stdout(Stdio::null())
            .stderr(fs::File::create(&log).unwrap())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        (child, move || fs::read_to_string(&log).unwrap())
    }

    fn api(&self, kind: &str, namespace: &str) -> Api<DynamicObject> {
        let kind = GroupVersionKind::gvk("etcd-operator.cozystack.io", "v1alpha2", kind);
        Api::namespaced_with(self.server.client(), namespace, &ApiResource::from_gvk(&kind))
    }

    /// Creates the object `db`. Returns "accepted" or the refusal.
    async fn create(&self, kind: &str, namespace: &str, mut spec: Value, dry_run: bool) -> String {
        match kind {
            "EtcdCluster" => spec["version"] = json!("3.6.18"),
            _ => spec["clusterRef"] = json!({"name": "db"}),
        }
        let object = json!({"apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": kind,
            "metadata": {"name": "db"}, "spec": spec});
        let (object, params) =
            (serde_json::from_value(object).unwrap(), PostParams { dry_run, ..Default::default() });
        let answer = self.api(kind, namespace).create(&params, &object).await;
        answer.map_or_else(|refusal| refusal.to_string(), |_| "accepted".to_owned())
    }

    /// The condition reasons of the cluster `db` and its number of Pods.
    async fn cluster(&self, namespace: &str) -> String {
        let cluster = self.api("EtcdCluster", namespace).get("db").await.unwrap();
        let pods = Api::<Pod>::namespaced(self.server.client(), namespace).list(&Default::default()).await;
        format!("{} pods={}", cluster.data["status"]["conditions"], pods.unwrap().items.len())
    }
}

/// The rights in the rows of docs/security.md that begin with this place.
fn documented(place: &str) -> BTreeSet<String> {
    let page = read("docs/security.md");
    let rows = page.lines().filter_map(|line| line.strip_prefix(&format!("| {place} | ")));
    let mut rights = BTreeSet::new();
    for row in rows {
        let cells: Vec<Vec<&str>> =
            row.split(" | ").map(|cell| cell.split('`').skip(1).step_by(2).collect()).collect();
        rights.extend(
            cells[1]
                .iter()
                .flat_map(|resource| cells[0].iter().map(move |verb| format!("{resource}: {verb}"))),
        );
    }
    rights
}

#[tokio::test]
async fn after_an_upgrade_with_watch_namespaces_only_the_documented_rights_hold_elsewhere() {
    let bench = Bench::start(&["a", "7", "other"]).await;
    let watches = json!({"watchNamespaces": "a, 7,a,"});
    // The released chart had the roles that this value gives.
    let wide = json!({"watchNamespaces": ["a", "7"], "clusterWideRights": true});
    let flag = json!({"watchNamespaces": ["a"], "extraArgs": ["--watch-namespace=other"]});
    for (release, chart, before) in [
        ("etcd-operator-go", "tests/fixtures/go-chart", &watches),
        ("etcd-operator-wide", CHART, &wide),
        ("etcd-operator-flag", CHART, &flag),
    ] {
        let rights = async |namespace| bench.rights(release, namespace).await;
        // RBAC is read through a cache.
        let becomes = async |namespace, wanted: &BTreeSet<String>| {
            until(&format!("{wanted:?}"), async || format!("{:?}", rights(namespace).await)).await;
        };
        bench.helm(release, chart, before);
        until("secrets: get", async || format!("{:?}", rights("other").await)).await;
        let mut had = rights("other").await;
        assert!(chart != CHART || had.contains("nodes: watch"));
        // A Role cannot grant these.
        had.retain(|right| !right.starts_with("nodes: ") && !right.starts_with("persistentvolumes: "));
        assert!(!bench.helm(release, CHART, &watches).contains("WARNING"));
        let everywhere = documented("all namespaces");
        becomes("other", &everywhere).await;
        becomes(release, &(&everywhere | &documented("its own namespace"))).await;
        if chart == CHART {
            becomes("a", &(&had | &everywhere)).await;
            becomes("7", &(&had | &everywhere)).await;
        }
        bench.helm(release, CHART, &json!({"watchNamespaces": ["7"]}));
        becomes("a", &everywhere).await;
        assert!(rights("7").await.contains("secrets: create"));
    }
}

#[tokio::test]
async fn the_operator_works_with_rights_in_its_namespaces_alone_and_a_second_one_waits_for_it() {
    let bench = Bench::start(&["a", "b", "c"]).await;
    let (first, second) = ("etcd-operator-1", "etcd-operator-2");
    let watches = json!({"watchNamespaces": ["a", "b", "late"]});
    assert!(bench.helm(first, CHART, &watches).contains("has no RBAC permissions in them: late"));
    bench.helm(second, CHART, &json!({"watchNamespaces": ["b", "c"]}));
    let signed = json!({"tls": {"client": {"selfSigned": {}}, "peer": {"selfSigned": {}}}, "deletionProtection": true,
        "storage": {"size": "4Gi", "storageClassName": "fast"}, "additionalMetadata": {"labels": {"team": "a"}}});
    let issued = json!({"tls": {"peer": {"certManager": {"issuerRef": {"name": "ca"}}}}});
    for (namespace, spec) in [("a", &signed), ("b", &issued), ("c", &signed)] {
        assert_eq!(bench.create("EtcdCluster", namespace, spec.clone(), false).await, "accepted");
    }
    let (_operator, log) = bench.operator(first).await;
    until("pods=3", async || bench.cluster("a").await + &log()).await;
    until("CertManagerNotInstalled", async || bench.cluster("b").await + &log()).await;
    let secrets =
        Api::<Secret>::namespaced(bench.server.client(), "a").list(&Default::default()).await.unwrap();
    let labelled = |secret: &Secret| json!(secret.metadata.labels)["team"] == "a";
    assert!(
        !secrets.items.is_empty() && secrets.iter().all(labelled),
        "additionalMetadata is on every Secret"
    );

    bench.server.namespace("late").await;
    bench.create("EtcdCluster", "late", json!({}), false).await;
    let (_other, other_log) = bench.operator(second).await;
    bench.helm(first, CHART, &watches);
    let events = Api::<Event>::namespaced(bench.server.client(), second);
    until("An operator in namespace etcd-operator-1 works on the same clusters", async || {
        json!(events.list(&Default::default()).await.unwrap().items).to_string()
    })
    .await;
    until("pods=3", async || bench.cluster("late").await + &log()).await;
    assert_eq!(bench.cluster("c").await, "null pods=0");
    assert!(!bench.cluster("a").await.contains("DeletionNotProtected"));

    let log = log() + &other_log();
    let about_rights =
        |line: &&str| ["forbidden", "lacks"].iter().any(|word| line.to_lowercase().contains(word));
    for line in log.lines().filter(about_rights) {
        let lacking =
            line.split_once("lacks these RBAC permissions: ").and_then(|(_, rest)| rest.split_once(". The"));
        let only_late =
            lacking.map(|(rights, _)| rights.split(", ").all(|right| right.ends_with(" in late")));
        assert!(only_late.unwrap_or_else(|| line.contains("\"late")), "{line}");
    }
}

/// The path of each field in a schema whose name has this part.
fn fields(schema: &Value, path: &str, part: &str, found: &mut BTreeSet<String>) {
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        let path = format!("{path}.?{name}");
        if name.to_lowercase().contains(part) {
            found.insert(path.clone());
        }
        fields(field, &path, part, found);
    }
}

#[test]
fn the_policies_know_every_field_that_names_a_secret_or_an_issuer() {
    for (file, part) in [("secrets", "secret"), ("issuers", "issuerref")] {
        let policy = read(format!("deploy/policies/{file}.yaml"));
        for crd in etcd_operator_api::crds().unwrap().iter().filter(|crd| crd.spec.names.kind != "EtcdMember")
        {
            let mut found = BTreeSet::new();
            let schema = json!(crd.spec.versions[0].schema);
            fields(&schema["openAPIV3Schema"]["properties"]["spec"], "object.spec", part, &mut found);
            assert!(
                found.is_empty() || policy.contains(&crd.spec.names.plural),
                "{file}: {}",
                crd.spec.names.plural
            );
            assert!(crd.spec.names.kind != "EtcdCluster" || found.len() >= 3, "{found:?}");
            found.retain(|path| !policy.contains(path));
            assert_eq!(found, BTreeSet::new(), "{file}");
        }
    }
}

#[tokio::test]
async fn the_policies_refuse_secrets_and_issuers_that_are_not_meant_for_tenants() {
    let bench = Bench::start(&[]).await;
    let answer = async |kind: &str, spec: Value| bench.create(kind, "default", spec, true).await;
    for file in ["issuers", "secrets"] {
        apply_policies(&bench.server, &format!("deploy/policies/{file}.yaml")).await;
    }

    let own = json!({"name": "ca"});
    let issuing = |issuer: &Value| {
        [
            json!({"client": {"certManager": {"serverIssuerRef": issuer}}}),
            json!({"client": {"certManager": {"serverIssuerRef": own, "operatorClientIssuerRef": issuer}}}),
            json!({"peer": {"certManager": {"issuerRef": issuer}}}),
        ]
    };
    // Refusals come first: they show that the policy is in force.
    for (issuer, message) in [
        (json!({"name": "corp", "kind": "ClusterIssuer"}), "may not use cert-manager.io/ClusterIssuer/corp."),
        (
            json!({"name": "etcd", "kind": "ClusterIssuer", "group": "example.com"}),
            "may not use example.com/",
        ),
        (json!({"name": "ca", "group": "example.com"}), "may not use example.com/Issuer/ca."),
        (json!({"name": "etcd", "kind": "ClusterIssuer"}), "accepted"),
        (json!({"name": "any", "group": "cert-manager.io"}), "accepted"),
    ] {
        for tls in issuing(&issuer) {
            until(message, async || answer("EtcdCluster", json!({"tls": tls})).await).await;
        }
    }

    for (name, message) in [("postgres", "may not name Secret postgres."), ("etcd-db", "accepted")] {
        let (secret, own) = (json!({"name": name}), json!({"name": "etcd-own"}));
        let place =
            json!({"s3": {"endpoint": "store", "bucket": "b", "key": "k", "credentialsSecretRef": secret}});
        let auth = json!({"enabled": true, "rootCredentialsSecretRef": secret});
        for (kind, spec) in [
            ("EtcdCluster", json!({"auth": auth, "tls": {"client": {"selfSigned": {}}}})),
            (
                "EtcdCluster",
                json!({"tls": {"client": {"serverSecretRef": own, "operatorClientSecretRef": secret}}}),
            ),
            ("EtcdCluster", json!({"imagePullSecrets": [own, secret]})),
            ("EtcdCluster", json!({"bootstrap": {"restore": {"source": place}}})),
            ("EtcdSnapshot", json!({"destination": place})),
            (
                "EtcdSnapshot",
                json!({"destination": {"gcs": {"bucket": "b", "credentialsSecretRef": secret}}}),
            ),
            ("EtcdSnapshotSchedule", json!({"destination": place, "schedule": "@daily"})),
        ] {
            until(message, async || answer(kind, spec.clone()).await).await;
        }
    }
    let identity = json!({"s3": {"endpoint": "store", "bucket": "b", "credentialsSecretRef": {}}});
    assert_eq!(answer("EtcdSnapshot", json!({"destination": identity})).await, "accepted");
    assert_eq!(answer("EtcdCluster", json!({})).await, "accepted");
}
