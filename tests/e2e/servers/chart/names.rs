//! Names that no object can have, on the oldest Kubernetes, which has no ratcheting, and with the real operator.

use std::{
    fs,
    time::{Duration, Instant},
};

use etcd_operator_api::{EtcdCluster, crds};
use etcd_operator_test_support::program;
use k8s_openapi::{
    api::core::v1::Secret, apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
};
use kube::{
    Api,
    api::{Patch, PatchParams, PostParams},
};
use serde_json::{Value, json};

use super::{server::Server, tool};

async fn until(what: &str, mut done: impl AsyncFnMut() -> Result<(), String>) {
    let began = Instant::now();
    while let Err(state) = done().await {
        assert!(began.elapsed() < Duration::from_secs(120), "{what}: {state}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

fn peers(secret: &str) -> Value {
    json!({"version": "3.6.18", "tls": {"peer": {"secretRef": {"name": secret}}}})
}

#[tokio::test]
async fn a_stored_bad_name_is_reported_and_locks_nothing_and_a_new_one_is_refused() {
    let server = Server::start(Some(&tool("kube-apiserver-1.29")));
    server.ready().await;
    let install = async |with_rules: bool| {
        for crd in crds().unwrap() {
            let (name, mut crd) = (crd.metadata.name.clone().unwrap(), json!(crd));
            if !with_rules {
                crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["x-kubernetes-validations"] =
                    json!([]);
            }
            let api: Api<CustomResourceDefinition> = Api::all(server.client());
            api.patch(&name, &PatchParams::apply("test"), &Patch::Apply(crd)).await.unwrap();
        }
    };
    let clusters: Api<EtcdCluster> = Api::namespaced(server.client(), "default");
    let create = async |name: &str, spec: Value, dry_run| {
        let cluster = EtcdCluster::new(name, serde_json::from_value(spec).unwrap());
        let created = clusters.create(&PostParams { dry_run, ..Default::default() }, &cluster).await;
        created.map(drop).map_err(|error| error.to_string())
    };
    let edit = async |patch: Value| {
        let edited = clusters.patch("query", &PatchParams::default(), &Patch::Merge(patch)).await;
        edited.map(drop).map_err(|error| error.to_string())
    };

    install(false).await;
    until("the CRD is served", async || create("query", peers("?"), false).await).await;
    create("empty", peers(""), false).await.unwrap();
    create("late", peers("z"), false).await.unwrap();
    install(true).await;
    until("the rules apply", async || match create("new", peers("?"), true).await {
        Err(refusal) if refusal.contains("tls.peer.secretRef.name must be a valid name") => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    edit(json!({"metadata": {"labels": {"a": "b"}}, "spec": {"replicas": 5}})).await.unwrap();
    assert!(edit(json!({"spec": peers("a b")})).await.unwrap_err().contains("must be a valid name"));

    // The watch of Secrets gets to `z` only through pages that are too large at first.
    let secrets: Api<Secret> = Api::namespaced(server.client(), "default");
    let put = async |name: &str, bytes| {
        let secret = json!({"metadata": {"name": name, "annotations": {"a": "x".repeat(bytes)}}});
        secrets.create(&PostParams::default(), &serde_json::from_value(secret).unwrap()).await.unwrap();
    };
    for n in 0..20 {
        put(&format!("large-{n}"), 250_000).await;
    }
    let kubeconfig = server.kubeconfig(None);
    let log = kubeconfig.with_file_name("operator.log");
    let _operator = tokio::process::Command::new(program("etcd-operator"))
        .args([
            "--metrics-bind-address=0",
            "--health-probe-bind-address=0",
            "--leader-elect-namespace=default",
        ])
        .env_clear()
        .env("KUBECONFIG", kubeconfig)
        .stderr(fs::File::create(&log).unwrap())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let says = async |name: &str, message: &str| {
        until(message, async || {
            let status = json!(clusters.get(name).await.unwrap().status).to_string();
            status.contains(message).then_some(()).ok_or_else(|| status + &fs::read_to_string(&log).unwrap())
        })
        .await;
    };
    says("query", "Secret ? cannot be read: its name is not valid").await;
    says("empty", "its name is empty").await;
    says("late", "Secret z does not exist").await;
    put("z", 1).await;
    says("late", "tls.crt").await;
    edit(json!({"spec": peers("mended")})).await.unwrap();
    says("query", "Secret mended does not exist").await;
    let log = fs::read_to_string(log).unwrap();
    assert_eq!(log.matches("cannot read a Secret").count(), 2, "{log}");
}
