//! Makes the clusters that are migrated, from the manifests that the tool's own tests use.

use std::fs;

use etcd_operator_testbed::eventually;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use crate::auth;
use crate::support::shell::sh;
use crate::support::{LIMIT, Scene, VERSION, etcd, tls};
use crate::takeover::ready;

/// Root's password, where it has one before the migration.
pub(super) const PASSWORD: &str = "s3cret-passw0rd";

/// What has made a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    OldApi,
    StatefulSet,
    Bitnami,
}

/// Makes the cluster `db`. `secure`: with mutual TLS on both ports, and authentication.
pub(super) async fn make(scene: &Scene, source: Source, secure: bool) {
    let namespace = scene.namespace.name();
    let text = match source {
        Source::OldApi => include_str!("../../../../src/migrate/fixtures/cluster.yaml"),
        Source::StatefulSet => include_str!("../../../../src/migrate/fixtures/statefulset.yaml"),
        Source::Bitnami => include_str!("../../../../src/migrate/fixtures/bitnami.yaml"),
    };
    let mut text = runnable(scene, text);
    if secure {
        text = text.replace("http://", "https://").replace("metrics-urls=https", "metrics-urls=http");
        text = text.replace("              - --peer-auto-tls\n", "");
        certificates(scene).await;
    }
    let list: Value = serde_saphyr::from_str(&text).unwrap();
    let mut objects = list["items"].as_array().unwrap().clone();
    objects.iter_mut().filter(|_| secure).for_each(|object| with_tls(object, ["server", "peer"]));
    match source {
        Source::OldApi => as_the_old_operator(scene, objects).await,
        Source::StatefulSet => scene.testbed.apply(&documents(&objects)).await.unwrap(),
        Source::Bitnami => {
            with_chart_defaults(scene, &mut objects).await;
            let chart = scene.testbed.folder(&format!("{namespace}-chart")).unwrap();
            fs::create_dir_all(chart.join("templates")).unwrap();
            fs::write(chart.join("Chart.yaml"), "{apiVersion: v2, name: etcd, version: 11.0.0}").unwrap();
            fs::write(chart.join("templates/all.yaml"), documents(&objects)).unwrap();
            sh(scene, &format!("helm -n {namespace} install store {}", chart.display())).await;
        }
    }
    let mut endpoint = String::new();
    for pod in ["db-0", "db-1", "db-2"] {
        ready(scene, pod).await;
        let address = scene.api::<Pod>().get(pod).await.unwrap().status.unwrap().pod_ip.unwrap();
        endpoint = format!("{}://{address}:2379", tls::scheme().as_str());
        let serves = async || etcd::etcdctl(scene, &endpoint, &["get", "key"]).await;
        eventually("the member serves", LIMIT, serves).await.unwrap();
    }
    if secure || source == Source::Bitnami {
        lock(scene, source, &endpoint).await;
    }
    if !secure && source == Source::Bitnami {
        tls::PASSWORD.set(PASSWORD).unwrap();
    }
}

fn statefulset(objects: &mut [Value]) -> &mut Value {
    &mut objects.iter_mut().find(|object| object["kind"] == "StatefulSet").unwrap()["spec"]
}

fn push(list: &mut Value, entry: Value) {
    *list = list.as_array().into_iter().flatten().cloned().chain([entry]).collect();
}

fn secret(name: &str, key: &str, value: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": {key: value}})
}

/// Adds JWT, as the Bitnami chart has it even without a password.
pub(super) async fn with_jwt(scene: &Scene, objects: &mut Vec<Value>) {
    const KEYS: &str = "/opt/bitnami/etcd/certs/token/";
    let pod = &mut statefulset(objects)["template"]["spec"];
    push(
        &mut pod["volumes"],
        json!({"name": "jwt", "secret": {"secretName": "db-jwt-token", "defaultMode": 256}}),
    );
    let etcd = &mut pod["containers"][0];
    push(&mut etcd["volumeMounts"], json!({"name": "jwt", "mountPath": KEYS}));
    let token = format!("jwt,priv-key={KEYS}jwt-token.pem,sign-method=RS256,ttl=1h");
    push(&mut etcd["env"], json!({"name": "ETCD_AUTH_TOKEN", "value": token}));
    let key = sh(scene, "openssl genrsa -traditional 2048").await;
    objects.push(secret("db-jwt-token", "jwt-token.pem", &key));
}

/// Adds what the Bitnami chart has by default: root's password, JWT and a NetworkPolicy.
async fn with_chart_defaults(scene: &Scene, objects: &mut Vec<Value>) {
    with_jwt(scene, objects).await;
    let set = statefulset(objects);
    let password = json!({"secretKeyRef": {"name": "db", "key": "etcd-root-password"}});
    let etcd = &mut set["template"]["spec"]["containers"][0];
    push(&mut etcd["env"], json!({"name": "ETCD_ROOT_PASSWORD", "valueFrom": password}));
    let policy = json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "db"},
        "spec": {"podSelector": set["selector"], "ingress": [{"ports": [{"port": 2379}, {"port": 2380}]}]}});
    objects.extend([policy, secret("db", "etcd-root-password", PASSWORD)]);
}

/// A fixture without what only its own Kubernetes and version have.
pub(crate) fn runnable(scene: &Scene, text: &str) -> String {
    text.replace("tenant", scene.namespace.name())
        .replace("docker.io/bitnami/etcd:", "quay.io/coreos/etcd:v")
        .replace("3.5.12", VERSION)
        .replace("              - --enable-v2=false\n", "")
        .replace("storageClassName: ssd, ", "")
        .replace("nodeSelector: {disk: fast}", "nodeSelector: {}")
        .replace("500m", "50m")
}

/// As JSON: our YAML would have `yes` without quotes, which Helm takes for a boolean.
pub(super) fn documents(objects: &[Value]) -> String {
    objects.iter().map(Value::to_string).collect::<Vec<_>>().join("\n---\n")
}

pub(crate) async fn as_the_old_operator(scene: &Scene, objects: Vec<Value>) {
    let anything = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let crd = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "etcdclusters.etcd.aenix.io"},
        "spec": {"group": "etcd.aenix.io", "scope": "Namespaced",
            "names": {"kind": "EtcdCluster", "plural": "etcdclusters", "singular": "etcdcluster"},
            "versions": [{"name": "v1alpha1", "served": true, "storage": true,
                "schema": {"openAPIV3Schema": anything}}]}});
    scene.testbed.apply(&crd.to_string()).await.unwrap();
    let mut owner = None;
    for mut object in objects {
        object.as_object_mut().unwrap().remove("status");
        object["metadata"].as_object_mut().unwrap().remove("uid");
        // The API server chooses the address.
        if object["kind"] == "Service" && object["spec"]["clusterIP"] != "None" {
            object["spec"].as_object_mut().unwrap().retain(|field, _| !field.starts_with("clusterIP"));
        }
        for reference in object["metadata"]["ownerReferences"].as_array_mut().into_iter().flatten() {
            reference["uid"] = json!(owner);
        }
        scene.testbed.apply(&object.to_string()).await.unwrap();
        if owner.is_none() {
            owner = super::old_clusters(scene)
                .get(object["metadata"]["name"].as_str().unwrap())
                .await
                .unwrap()
                .metadata
                .uid;
        }
    }
}

async fn certificates(scene: &Scene) {
    let (ca, namespace) = (&tls::on().old, scene.namespace.name());
    let forms = |service| ["", ".cluster.local"].map(|domain| format!("*.{service}.{namespace}.svc{domain}"));
    let names = ["db", "db-headless"].map(forms).concat();
    let names: Vec<&str> = names.iter().map(String::as_str).chain(["*.db.ns.svc"]).collect();
    for (name, user) in [("server", "server"), ("peer", "peer"), ("client", "root")] {
        let pair = ca.sign_for(user, &names);
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "namespace": namespace},
            "stringData": {"tls.crt": pair.certificate, "tls.key": pair.key, "ca.crt": ca.pem()}});
        scene.testbed.apply(&secret.to_string()).await.unwrap();
    }
}

pub(crate) fn with_tls(object: &mut Value, [server, peer]: [&str; 2]) {
    if object["kind"] == "EtcdCluster" {
        object["spec"]["security"] = json!({"enableAuth": true, "tls": {"serverSecret": server, "clientSecret": "client",
            "clientTrustedCASecret": server, "peerSecret": peer, "peerTrustedCASecret": peer}});
    }
    let Some(pod) = object.pointer_mut("/spec/template/spec") else { return };
    pod["volumes"] = json!([server, peer].map(|name| json!({"name": name, "secret": {"secretName": name}})));
    let container = &mut pod["containers"][0];
    for (secret, prefix) in [(server, ""), (peer, "peer-")] {
        let mount = json!({"name": secret, "mountPath": format!("/{secret}")});
        container["volumeMounts"].as_array_mut().unwrap().push(mount);
        let files = [("cert-file", "tls.crt"), ("key-file", "tls.key"), ("trusted-ca-file", "ca.crt")];
        let files = files.map(|(flag, file)| (flag, format!("/{secret}/{file}")));
        for (flag, value) in files.into_iter().chain([("client-cert-auth", "true".to_owned())]) {
            let variable = format!("ETCD_{prefix}{flag}").to_uppercase().replace('-', "_");
            let (list, entry) = match container.get("args") {
                Some(_) => ("args", json!(format!("--{prefix}{flag}={value}"))),
                None => ("env", json!({"name": variable, "value": value})),
            };
            container[list].as_array_mut().unwrap().push(entry);
        }
    }
}

/// Turns authentication on. With TLS, the test's own clients come in by their certificate.
async fn lock(scene: &Scene, source: Source, endpoint: &str) {
    if source != Source::Bitnami {
        auth::wish(scene, PASSWORD).await;
    }
    let root =
        if source == Source::OldApi { "root --no-password".to_owned() } else { format!("root:{PASSWORD}") };
    let steps = format!(
        "role add root,user add {root},user grant-role root root,user add anyone --no-password,user grant-role anyone root,auth enable"
    );
    let tls = tls::etcdctl();
    for step in steps.split(',') {
        let words: Vec<&str> = tls.iter().map(String::as_str).chain(step.split(' ')).collect();
        scene.testbed.etcdctl(VERSION, &[endpoint], &words).await.unwrap();
    }
}
