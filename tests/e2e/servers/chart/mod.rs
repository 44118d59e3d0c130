//! The chart as the real helm renders it, and its alerts and queries as the real promtool reads them. Needs what
//! `hack/tools` builds.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    fs,
    io::Write as _,
    path::Path,
    process::{Command, Output, Stdio},
};

use etcd_operator_actors::Metric;
use etcd_operator_api::{labels, names::METRICS_PORT};
use etcd_operator_test_support::ROOT;
use k8s_openapi::api::{
    apps::v1::Deployment,
    core::v1::{ConfigMap, Namespace, PodSpec, Secret, Service, ServiceAccount},
    rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding},
};
use serde_json::{Value, json};

#[path = "../../../deploy/built.rs"]
mod built;
mod installed;
mod names;
mod protection;
mod tenants;

use crate::apiserver::server;
use etcd_operator_e2e::tools;
use etcd_operator_test_support::manifest;
use etcd_operator_test_support::queries;
use manifest::typed;
use tools::tool;

const CHART: &str = "deploy/helm/etcd-operator";

type Objects = BTreeMap<(String, String), Value>;

fn documents(text: &str) -> Objects {
    let documents = serde_saphyr::from_multiple::<Value>(text).unwrap().into_iter();
    let word =
        |value: &Value| value.as_str().unwrap_or_else(|| panic!("no kind or name: {value}")).to_owned();
    let named = documents.filter(|object| !object.is_null());
    named.map(|object| ((word(&object["kind"]), word(&object["metadata"]["name"])), object)).collect()
}

/// Runs a tool in this repository with this input.
fn run(tool: &Path, args: &[&str], input: &str) -> Output {
    let mut child = Command::new(tool)
        .args(args)
        .current_dir(ROOT)
        // Nothing of the user's own settings or plugins.
        .env("HOME", env!("CARGO_TARGET_TMPDIR"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    child.wait_with_output().unwrap()
}

/// What helm renders with these values, or its error.
fn render(helm: &Path, values: &Value) -> Result<Objects, String> {
    let args = ["template", "etcd-operator", CHART, "--namespace=etcd-operator-system", "--values=-"];
    let output = run(helm, &args, &values.to_string());
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(documents(&text(output.stdout))) } else { Err(text(output.stderr)) }
}

fn plain() -> Objects {
    documents(&queries::read("deploy/kustomize/base/operator.yaml"))
}

fn get<'a>(objects: &'a Objects, kind: &str, name: &str) -> &'a Value {
    let found = objects.get(&(kind.to_owned(), name.to_owned()));
    found.unwrap_or_else(|| panic!("no {kind} {name} among {:?}", objects.keys()))
}

fn pod(objects: &Objects) -> PodSpec {
    let deployment: Deployment = typed("the Deployment", get(objects, "Deployment", "etcd-operator"));
    deployment.spec.unwrap().template.spec.unwrap()
}

#[test]
fn the_chart_grants_the_rights_of_the_plain_manifest_and_runs_the_same_pod() {
    let helm = tool("helm");
    let rendered = render(&helm, &json!({"image": {"repository": "example/operator", "tag": "7"}})).unwrap();
    let plain = plain();
    for (kind, ours, theirs) in [
        ("ClusterRole", "etcd-operator-manager-role", "etcd-operator"),
        ("Role", "etcd-operator-leader-election-role", "etcd-operator-lease"),
    ] {
        assert_eq!(get(&rendered, kind, ours)["rules"], get(&plain, kind, theirs)["rules"], "{kind}");
    }
    let roles = rendered.keys().filter(|(kind, _)| kind.ends_with("Role")).count();
    assert_eq!(roles, 5, "another role grants something");
    get(&rendered, "ClusterRole", "etcd-operator-metrics-reader");

    let (mut ours, theirs) = (pod(&rendered), pod(&plain));
    let container = &mut ours.containers[0];
    assert_eq!(container.image.take().as_deref(), Some("example/operator:7"));
    container.image.clone_from(&theirs.containers[0].image);
    let added: Vec<_> =
        container.env.as_mut().unwrap().drain(3..).map(|v| (v.name, v.value.unwrap())).collect();
    let expected =
        [("OPERATOR_IMAGE", "example/operator:7"), ("ETCD_IMAGE_REPOSITORY", "quay.io/coreos/etcd")];
    assert_eq!(added, expected.map(|(name, value)| (name.to_owned(), value.to_owned())));
    assert_eq!(ours, theirs);
    let strategy = |objects| get(objects, "Deployment", "etcd-operator")["spec"]["strategy"].clone();
    assert_eq!(strategy(&rendered), strategy(&plain));
}

#[test]
fn the_roles_for_users_are_those_of_the_plain_manifest_and_are_aggregated_only_on_request() {
    let (helm, plain) = (tool("helm"), documents(&queries::read("deploy/kustomize/base/user-roles.yaml")));
    for (values, is_on) in [(json!({}), false), (Value::Null, false), (json!({"aggregate": true}), true)] {
        let rendered = render(&helm, &json!({"image": {"repository": "x"}, "userRoles": values})).unwrap();
        for level in ["view", "edit"] {
            let name = format!("etcd-operator-{level}");
            let role = get(&rendered, "ClusterRole", &name);
            assert_eq!(role["rules"], get(&plain, "ClusterRole", &name)["rules"]);
            let labels = &role["metadata"]["labels"];
            for into in ["view", "edit", "admin"] {
                let is_aggregated =
                    labels[format!("rbac.authorization.k8s.io/aggregate-to-{into}")] == "true";
                assert_eq!(is_aggregated, is_on && [level, "admin"].contains(&into), "{name} into {into}");
            }
        }
    }
}

#[test]
fn the_pod_has_the_ids_of_the_values_and_otherwise_leaves_them_to_the_platform() {
    let helm = tool("helm");
    let context = |given: Value| {
        let values = json!({"image": {"repository": "x"}, "podSecurityContext": given});
        json!(pod(&render(&helm, &values).unwrap()).security_context)
    };
    let restricted = json!({"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}});
    assert_eq!(context(json!({})), restricted);
    let ids = context(json!({"runAsUser": 1000600000, "fsGroup": 0}));
    assert_eq!(
        ids,
        json!({"runAsUser": 1000600000, "fsGroup": 0, "runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}})
    );
    let own =
        json!({"runAsNonRoot": false, "seccompProfile": {"type": "Localhost", "localhostProfile": "p"}});
    assert_eq!(context(own.clone()), own);
}

#[test]
fn the_crds_are_those_of_the_types_and_stay_when_the_chart_goes() {
    let helm = tool("helm");
    let mut rendered = render(&helm, &json!({"image": {"repository": "x"}})).unwrap();
    rendered.retain(|(kind, _), _| kind == "CustomResourceDefinition");
    let mut generated = Objects::new();
    for file in fs::read_dir(Path::new(ROOT).join("deploy/crds")).unwrap() {
        generated.extend(documents(&fs::read_to_string(file.unwrap().path()).unwrap()));
    }
    for crd in generated.values_mut() {
        crd["metadata"]["annotations"] = json!({"helm.sh/resource-policy": "keep"});
    }
    assert!(rendered == generated, "{:?} differ from {:?}", rendered.keys(), generated.keys());
    let without = render(&helm, &json!({"image": {"repository": "x"}, "crds": {"enabled": false}})).unwrap();
    assert!(without.keys().all(|(kind, _)| kind != "CustomResourceDefinition"));
}

#[test]
fn without_keep_the_crds_go_with_the_chart() {
    let helm = tool("helm");
    let mut rendered =
        render(&helm, &json!({"image": {"repository": "x"}, "crds": {"keep": false}})).unwrap();
    rendered.retain(|(kind, _), _| kind == "CustomResourceDefinition");
    assert_eq!(rendered.len(), etcd_operator_api::crds().unwrap().len());
    for ((_, name), crd) in &rendered {
        assert_eq!(crd["metadata"], json!({"name": name}));
    }
}

/// All that can be switched on, with values of the Go operator's chart among them.
fn everything() -> Value {
    json!({
        "image": {"repository": "example/operator", "tag": "7", "pullPolicy": "Always"},
        "replicaCount": 2,
        "manager": {
            "watchNamespaces": ["a", "b"],
            "watchSelector": "team in (a,b)",
            "shards": 6,
            "maxConcurrentRollouts": 50,
            "extraArgs": ["--replace-lost-node-after=2h"],
            "resources": {"requests": {"cpu": "10m", "memory": "64Mi"}, "limits": {"cpu": "500m", "memory": "128Mi"}},
        },
        "etcdImage": {"repository": "mirror/etcd"},
        "kubeRbacProxy": {"enabled": true},
        "metrics": {
            "labels": {"release": "prometheus"},
            "serviceMonitor": {"enabled": true}, "podMonitor": {"enabled": true},
            "rules": {"enabled": true}, "dashboards": {"enabled": true},
        },
        "metricsService": {"port": 8443},
        "serviceAccount": {"create": true, "name": "", "annotations": {"a": "b"}},
        "imagePullSecrets": [{"name": "registry"}],
        "podAnnotations": {"a": "b"},
        "podLabels": {"c": "d"},
        "nodeSelector": {"disk": "ssd"},
        "tolerations": [{"operator": "Exists"}],
        "affinity": {"nodeAffinity": {}},
        "priorityClassName": "system-cluster-critical",
        "namespace": {"create": true},
        "memberDeletionProtection": {"enabled": true},
        "global": {"anything": 1},
    })
}

#[test]
fn values_disable_an_alert_add_labels_and_rebase_the_runbooks() {
    let rendered = |mut rules: Value| {
        rules["enabled"] = json!(true);
        render(
            &tool("helm"),
            &json!({"image": {"repository": "example/operator"}, "metrics": {"rules": rules}}),
        )
    };
    let url = "https://wiki.example/etcd";
    let objects = rendered(
        json!({"disabled": ["EtcdDiskSlow"], "alertLabels": {"team": "storage"}, "runbookUrl": url}),
    )
    .unwrap();
    let groups = get(&objects, "PrometheusRule", "etcd-operator")["spec"]["groups"].as_array().unwrap();
    let alerts = Vec::from_iter(groups.iter().flat_map(|group| group["rules"].as_array().unwrap().clone()));
    let mut expected = queries::alerts();
    expected.retain(|alert| alert["alert"] != "EtcdDiskSlow");
    for alert in &mut expected {
        let anchor = alert["alert"].as_str().unwrap().to_lowercase();
        alert["annotations"]["runbook_url"] = json!(format!("{url}#{anchor}"));
        alert["labels"]["team"] = json!("storage");
    }
    assert_eq!(alerts, expected);
    for (rules, named) in [
        (json!({"disabled": ["EtcdDiskSlo"]}), "EtcdDiskSlo"),
        (json!({"alertLabels": {"my-team": "a"}}), "my-team"),
        (json!({"runbookUrl": "wiki/etcd"}), "runbookUrl"),
    ] {
        assert!(rendered(rules).unwrap_err().contains(named), "{named}");
    }
}

#[test]
fn with_everything_on_each_object_is_one_that_the_api_knows() {
    let helm = tool("helm");
    let rendered = render(&helm, &everything()).unwrap();
    for ((kind, name), object) in &rendered {
        let what = format!("{kind} {name}");
        match kind.as_str() {
            "ClusterRole" => drop(typed::<ClusterRole>(&what, object)),
            "ClusterRoleBinding" => drop(typed::<ClusterRoleBinding>(&what, object)),
            "ConfigMap" => drop(typed::<ConfigMap>(&what, object)),
            "Deployment" => drop(typed::<Deployment>(&what, object)),
            "Namespace" => drop(typed::<Namespace>(&what, object)),
            "Role" => drop(typed::<Role>(&what, object)),
            "RoleBinding" => drop(typed::<RoleBinding>(&what, object)),
            "Secret" => drop(typed::<Secret>(&what, object)),
            "Service" => drop(typed::<Service>(&what, object)),
            "ServiceAccount" => drop(typed::<ServiceAccount>(&what, object)),
            "ServiceMonitor" | "PodMonitor" | "PrometheusRule" => {
                assert_eq!(object["metadata"]["labels"]["release"], "prometheus", "{what}");
            }
            // A real API server takes the policies in chart/protection.rs.
            "CustomResourceDefinition" | "ValidatingAdmissionPolicy" | "ValidatingAdmissionPolicyBinding" => {
            }
            _ => panic!("{what} is not known to this test"),
        }
    }
    let rules = &get(&rendered, "PrometheusRule", "etcd-operator")["spec"];
    assert_eq!(*rules, serde_saphyr::from_str::<Value>(&queries::read(queries::ALERTS)).unwrap());
    for (file, board) in queries::dashboards() {
        let name = format!("etcd-operator-dashboard-{}", file.trim_end_matches(".json"));
        let text = get(&rendered, "ConfigMap", &name)["data"][&file].as_str().unwrap().to_owned();
        assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), board);
    }

    let pod = pod(&rendered);
    let [operator, proxy] = &pod.containers[..] else { panic!("two containers") };
    let env: BTreeMap<_, _> = operator.env.iter().flatten().map(|v| (&*v.name, v.value.as_deref())).collect();
    assert_eq!(env["WATCH_NAMESPACE"], Some("a,b"));
    assert_eq!(env["ETCD_OPERATOR_WATCH_SELECTOR"], Some("team in (a,b)"));
    assert_eq!(env["ETCD_OPERATOR_SHARDS"], Some("6"));
    assert_eq!(env["ETCD_OPERATOR_MAX_CONCURRENT_ROLLOUTS"], Some("50"));
    assert_eq!(env["ETCD_IMAGE_REPOSITORY"], Some("mirror/etcd"));
    let args =
        ["--metrics-bind-address=127.0.0.1:8080", "--leader-elect=true", "--replace-lost-node-after=2h"]
            .map(str::to_owned);
    assert_eq!(operator.args.as_deref(), Some(&args[..]));
    assert_eq!(
        operator.security_context, proxy.security_context,
        "the proxy meets the restricted standard too"
    );
    assert_eq!(pod.priority_class_name.as_deref(), Some("system-cluster-critical"));
}

#[test]
fn objects_have_the_names_and_selectors_of_the_go_chart_so_that_an_upgrade_replaces_them_in_place() {
    let helm = tool("helm");
    let rendered = render(&helm, &everything()).unwrap();
    let names: BTreeSet<_> = rendered.keys().map(|(kind, name)| format!("{kind} {name}")).collect();
    for known in [
        "Deployment etcd-operator",
        "ServiceAccount etcd-operator",
        "Service etcd-operator-metrics",
        "ServiceMonitor etcd-operator-metrics",
        "ClusterRole etcd-operator-manager-role",
        "ClusterRole etcd-operator-proxy-role",
        "ClusterRole etcd-operator-metrics-reader",
        "ClusterRoleBinding etcd-operator-manager-rolebinding",
        "ClusterRoleBinding etcd-operator-proxy-rolebinding",
        "Role etcd-operator-leader-election-role",
        "RoleBinding etcd-operator-leader-election-rolebinding",
    ] {
        assert!(names.contains(known), "no {known} among {names:?}");
    }
    let deployment = get(&rendered, "Deployment", "etcd-operator");
    let selector =
        json!({"app.kubernetes.io/name": "etcd-operator", "app.kubernetes.io/instance": "etcd-operator"});
    assert_eq!(deployment["spec"]["selector"]["matchLabels"], selector);
    assert_eq!(deployment["spec"]["template"]["metadata"]["labels"]["control-plane"], "controller-manager");
}

/// Whether the selector asks for something, and these labels have all of it.
fn selects(selector: &Value, labels: &Value) -> bool {
    let wanted = selector.as_object().unwrap();
    !wanted.is_empty() && wanted.iter().all(|(key, value)| labels.get(key) == Some(value))
}

/// The number of the port with this name in the spec of a Pod.
fn container_port(spec: &Value, name: &Value) -> Option<u64> {
    let containers = spec["containers"].as_array()?;
    let mut ports = containers.iter().filter_map(|container| container["ports"].as_array()).flatten();
    ports.find(|port| port["name"] == *name)?["containerPort"].as_u64()
}

#[test]
fn the_service_monitor_reaches_the_operator_and_keeps_the_namespaces_of_clusters() {
    let helm = tool("helm");
    for (proxy, flag, number, scheme) in [
        (None, None, 8080, Some("https")),
        (Some(false), None, 8080, None),
        (Some(true), None, 8443, Some("https")),
        (None, Some("--metrics-secure=false"), 8080, None),
        (Some(false), Some("-metrics-secure"), 8080, Some("https")),
    ] {
        let mut values = everything();
        values["kubeRbacProxy"]["enabled"] = json!(proxy);
        values["manager"]["extraArgs"] = json!(flag.as_slice());
        let rendered = render(&helm, &values).unwrap();
        let is_secure = scheme.is_some() && proxy != Some(true);
        let args = pod(&rendered).containers[0].args.clone().unwrap();
        let rules = get(&rendered, "ClusterRole", "etcd-operator-manager-role")["rules"].to_string();
        assert_eq!(args.contains(&"--metrics-secure=true".to_owned()), is_secure, "{args:?}");
        assert_eq!(rules.contains("tokenreviews"), is_secure);
        let monitor = &get(&rendered, "ServiceMonitor", "etcd-operator-metrics")["spec"];
        let service = get(&rendered, "Service", "etcd-operator-metrics");
        let template = &get(&rendered, "Deployment", "etcd-operator")["spec"]["template"];
        assert!(selects(&monitor["selector"]["matchLabels"], &service["metadata"]["labels"]), "{monitor}");
        assert!(selects(&service["spec"]["selector"], &template["metadata"]["labels"]), "{service}");
        let (endpoint, port) = (&monitor["endpoints"][0], &service["spec"]["ports"][0]);
        assert_eq!(endpoint["port"], port["name"]);
        assert_eq!(container_port(&template["spec"], &port["targetPort"]), Some(number));
        assert_eq!(endpoint["scheme"].as_str(), scheme);
        assert_eq!(endpoint["bearerTokenFile"], Value::Null);
        let token = endpoint["authorization"]["credentials"]["name"].as_str();
        assert_eq!(token.is_some(), scheme.is_some());
        if let Some(token) = token {
            let annotations = &get(&rendered, "Secret", token)["metadata"]["annotations"];
            let account = annotations["kubernetes.io/service-account.name"].as_str().unwrap();
            let binding = get(&rendered, "ClusterRoleBinding", "etcd-operator-metrics-reader-token");
            assert_eq!(
                binding["subjects"][0]["name"],
                get(&rendered, "ServiceAccount", account)["metadata"]["name"]
            );
            let role = get(&rendered, "ClusterRole", binding["roleRef"]["name"].as_str().unwrap());
            assert_eq!(role["rules"], json!([{"nonResourceURLs": ["/metrics"], "verbs": ["get"]}]));
        }
        assert_eq!(endpoint["honorLabels"].as_bool(), Some(true));
    }
}

#[test]
fn only_the_values_for_cozystack_delete_the_volumes_of_a_deleted_cluster() {
    let helm = tool("helm");
    let image = json!({"repository": "example/operator"});
    let mut cozystack: Value =
        serde_saphyr::from_str(&queries::read(format!("{CHART}/values-cozystack.yaml"))).unwrap();
    cozystack["image"] = image.clone();
    for (values, expected) in [(json!({ "image": image }), None), (cozystack, Some("Delete"))] {
        let rendered = render(&helm, &values).unwrap();
        let deployment = rendered.iter().find(|((kind, _), _)| kind == "Deployment").unwrap().1;
        let env = deployment["spec"]["template"]["spec"]["containers"][0]["env"].as_array().unwrap();
        let setting = env.iter().find(|variable| variable["name"] == "ETCD_OPERATOR_DEFAULT_WHEN_DELETED");
        assert_eq!(setting.and_then(|variable| variable["value"].as_str()), expected);
    }
}

#[test]
fn the_pod_monitor_reaches_the_members_of_all_namespaces_and_names_their_cluster() {
    let helm = tool("helm");
    let rendered = render(&helm, &everything()).unwrap();
    let monitor = &get(&rendered, "PodMonitor", "etcd-operator-members")["spec"];
    assert_eq!(monitor["namespaceSelector"], json!({"any": true}));
    let selector = &monitor["selector"]["matchLabels"];
    assert!(selects(selector, &json!(labels::for_member("db", "db-x7k2p"))), "{selector}");
    let operator = &get(&rendered, "Deployment", "etcd-operator")["spec"]["template"];
    assert!(!selects(selector, &operator["metadata"]["labels"]), "the operator is scraped as a member");

    // Another test keeps this file equal to the Pod that the operator builds.
    let golden = queries::read(
        "src/kubernetes/resources/tests/snapshots/etcd_operator_kubernetes__resources__tests__pod_seed.snap",
    );
    let member: Value = serde_saphyr::from_str(golden.split_once("\n---\n").unwrap().1).unwrap();
    let endpoint = &monitor["podMetricsEndpoints"][0];
    assert_eq!(container_port(&member["spec"], &endpoint["port"]), Some(u64::from(METRICS_PORT)));
    let source = format!("__meta_kubernetes_pod_label_{}", labels::CLUSTER.replace(['.', '/', '-'], "_"));
    let waiting =
        json!({"action": "drop", "regex": "Pending", "sourceLabels": ["__meta_kubernetes_pod_phase"]});
    assert_eq!(
        endpoint["relabelings"],
        json!([{"sourceLabels": [source], "targetLabel": "etcd_cluster"}, waiting])
    );
}

#[test]
fn an_overridden_name_reaches_every_object_and_what_refers_to_it() {
    let helm = tool("helm");
    for (key, full, label) in
        [("nameOverride", "etcd-operator-other", "other"), ("fullnameOverride", "other", "etcd-operator")]
    {
        let mut values = everything();
        values[key] = json!("other");
        let rendered = render(&helm, &values).unwrap();
        for ((kind, name), object) in &rendered {
            if kind == "CustomResourceDefinition" || kind == "Namespace" {
                continue;
            }
            assert!(name.starts_with(full), "{key}: {kind} {name}");
            assert_eq!(object["metadata"]["labels"][labels::NAME], label, "{key}: {kind} {name}");
            if kind == "ValidatingAdmissionPolicyBinding" {
                get(&rendered, "ValidatingAdmissionPolicy", object["spec"]["policyName"].as_str().unwrap());
            } else if let Some(role) = kind.strip_suffix("Binding") {
                get(&rendered, role, object["roleRef"]["name"].as_str().unwrap());
                let account = name.strip_suffix("-token").unwrap_or(full);
                assert_eq!(object["subjects"][0]["name"], account, "{key}: {kind} {name}");
                get(&rendered, "ServiceAccount", account);
            }
        }
        get(&rendered, "ServiceAccount", full);
        let deployment = &get(&rendered, "Deployment", full)["spec"];
        assert_eq!(deployment["template"]["spec"]["serviceAccountName"], full, "{key}");
        assert_eq!(deployment["selector"]["matchLabels"][labels::NAME], label, "{key}");
        assert!(selects(
            &deployment["selector"]["matchLabels"],
            &deployment["template"]["metadata"]["labels"]
        ));
    }
}

#[test]
fn values_that_cannot_work_are_refused_with_their_name() {
    let helm = tool("helm");
    let image = json!({"repository": "x"});
    for (values, message) in [
        (json!({}), "image.repository is missing"),
        (json!({"image": image, "manager": {"resource": {}}}), "resource"),
        (json!({"image": image, "replicaCount": "two"}), "replicaCount"),
        (json!({"image": image, "manager": {"shards": 0}}), "shards"),
        (json!({"image": image, "manager": {"maxConcurrentRollouts": 0}}), "maxConcurrentRollouts"),
        (json!({"image": image, "crds": {"keep": "no"}}), "keep"),
        (json!({"image": image, "serviceAccount": {"create": false}}), "serviceAccount.name is missing"),
    ] {
        let refused = render(&helm, &values).err().unwrap_or_else(|| panic!("{values} was accepted"));
        assert!(refused.contains(message), "{values}: {refused}");
    }
}

#[test]
fn the_chart_has_no_fault_that_helm_knows_and_the_version_of_the_operator() {
    let helm = tool("helm");
    let output = run(&helm, &["lint", "--strict", "--set=image.repository=x", CHART], "");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    let chart: Value = serde_saphyr::from_str(&queries::read(format!("{CHART}/Chart.yaml"))).unwrap();
    assert_eq!(
        (&chart["version"], &chart["appVersion"]),
        (&json!(env!("CARGO_PKG_VERSION")), &chart["version"])
    );
}

/// Runs promtool and shows what it says if it finds a fault.
fn promtool(args: &[&str], input: &str) {
    let promtool = tool("promtool");
    let output = run(&promtool, args, input);
    let said = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap()).concat();
    assert!(output.status.success(), "{said}");
}

#[test]
fn each_alert_fires_when_it_should_and_only_then() {
    promtool(&["check", "rules", "--lint-fatal", queries::ALERTS], "");
    promtool(&["test", "rules", "tests/alerts.yaml"], "");
}

#[test]
fn prometheus_understands_each_query_of_the_dashboards() {
    let mut rules = Vec::new();
    for (n, (_, query)) in queries::shipped().into_iter().enumerate() {
        if !query.starts_with("label_values(") {
            let query = query.replace("$__rate_interval", "5m");
            rules.push(json!({"record": format!("query:{n}"), "expr": query}));
        }
    }
    promtool(
        &["check", "rules", "/dev/stdin"],
        &json!({"groups": [{"name": "queries", "rules": rules}]}).to_string(),
    );
}

#[test]
fn names_and_help_texts_of_metrics_follow_the_conventions_of_prometheus() {
    let mut text = String::new();
    for Metric { name, kind, help, .. } in Metric::all() {
        let _ = writeln!(text, "# HELP {name} {help}.\n# TYPE {name} {kind}");
        let _ = match *kind {
            "histogram" => writeln!(text, "{name}_bucket{{le=\"+Inf\"}} 1\n{name}_sum 1\n{name}_count 1"),
            _ => writeln!(text, "{name} 1"),
        };
    }
    promtool(&["check", "metrics"], &text);
}
