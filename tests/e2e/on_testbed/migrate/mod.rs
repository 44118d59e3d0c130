//! Clusters of each source are migrated by the commands of their guide, while a client writes to them.

mod charts;
mod session;
pub(crate) mod sources;

use std::io::{self, Write};

use clap::Parser as _;
use etcd_operator_api::{EtcdMember, labels};
use etcd_operator_migrate::{Arguments, run};
use etcd_operator_testbed::eventually;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Service};
use kube::ResourceExt as _;
use kube::api::{ApiResource, DeleteParams, DynamicObject, GroupVersionKind};
use serde_json::{Value, json};
pub(crate) use sources::Source;

use crate::plugin::plugin;
use crate::support::identity::identities;
use crate::support::shell::{commands, sh};
use crate::support::writer::Writer;
use crate::support::{LIMIT, Scene, etcd, tls};
use crate::takeover::{pods, ready, settled};

fn old_clusters(scene: &Scene) -> kube::Api<DynamicObject> {
    let kind = GroupVersionKind::gvk("etcd.aenix.io", "v1alpha1", "EtcdCluster");
    let resource = ApiResource::from_gvk_with_plural(&kind, "etcdclusters");
    kube::Api::namespaced_with(scene.testbed.client(), scene.namespace.name(), &resource)
}

/// What the tool prints. If it `breaks`, that ends the run right before the point of no return.
struct Terminal {
    text: String,
    breaks: bool,
}

impl Write for Terminal {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.text += &String::from_utf8_lossy(bytes);
        let broken = self.breaks && self.text.contains("\n  delete StatefulSet");
        if broken { Err(io::ErrorKind::BrokenPipe.into()) } else { Ok(bytes.len()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Runs a command line of the tool in the scene's namespace. Either way, the result is what it printed.
pub(crate) async fn tool(scene: &Scene, line: &str, breaks: bool) -> Result<String, String> {
    let (namespace, kubeconfig) = (scene.namespace.name(), scene.testbed.kubeconfig());
    // Two backups within a second would have the same name.
    let backups = scene.testbed.folder(&format!("{namespace}-{breaks}")).unwrap();
    let mut line =
        format!("{} -n {namespace} --yes -k {}", line.replace("-n shop", ""), kubeconfig.display());
    if !line.contains("--statefulset") {
        line += " --skip-controller-check";
    }
    let is_local = !line.contains("--backup-");
    if is_local {
        line += &format!(" --backup-dir {}", backups.display());
    }
    let mut out = Terminal { text: String::new(), breaks };
    // On the heap: a debug build copies the future into the frame of each caller, which overflows the stack.
    let result = Box::pin(run(Arguments::try_parse_from(line.split_whitespace()).unwrap(), &mut out)).await;
    println!("$ {line}\n{}{result:?}", out.text);
    assert!(!out.text.contains(sources::PASSWORD));
    if is_local && !breaks && out.text.contains("saved the data") {
        assert_eq!(std::fs::read_dir(&backups).unwrap().count(), 1, "one backup");
    }
    if result.is_ok() { Ok(out.text) } else { Err(out.text) }
}

/// Migrates up to the point of no return, takes that back, and migrates to the end.
async fn there_back_and_there(scene: &Scene, apply: &str, back: &str) {
    let metadata = |pods: &[Pod]| {
        Vec::from_iter(pods.iter().map(|pod| (pod.labels().clone(), pod.owner_references().to_vec())))
    };
    let before = metadata(&scene.pods().await);
    // No operator runs, and the tool returns only after its writes.
    tool(scene, apply, true).await.unwrap_err();
    scene.already_all::<EtcdMember>("three EtcdMembers", |all| all.len() == 3).await;
    tool(scene, back, false).await.unwrap();
    scene.already_all::<Pod>("the Pods are as they were", |pods| metadata(pods) == before).await;
    scene.already_all::<EtcdMember>("no EtcdMember is left", <[_]>::is_empty).await;
    let said = tool(scene, apply, false).await.unwrap();
    assert!(
        said.contains("saved the data") && said.contains("checked: same cluster ID, members and data"),
        "{said}"
    );
    scene.already_all::<StatefulSet>("the StatefulSet is gone", <[_]>::is_empty).await;
}

/// Makes a cluster and follows its guide. The operator then runs, and the client still writes to the address that it had.
/// Also returns the most writes in a row that failed before any restart. A busy machine adds to them, so only slow tests judge that.
async fn migrated(source: Source, secure: bool) -> (Scene, Writer, u64) {
    let mut scene = Scene::without_operator("migrate").await;
    let namespace = scene.namespace.name().to_owned();
    sources::make(&scene, source, secure).await;
    let (section, service, heir) = match source {
        Source::OldApi => ("From etcd.aenix.io", "db", "db-client"),
        Source::StatefulSet => ("From a StatefulSet", "store", "store"),
        Source::Bitnami => ("From a StatefulSet", "db", "db-client"),
    };
    let mut sections = include_str!("../../../../docs/migration.md").split("\n## ");
    let section = sections.find(|it| it.starts_with(section)).unwrap();
    // The chart's own steps come right before the common ones.
    let steps =
        if source == Source::StatefulSet { section.split_once("### Steps").unwrap().1 } else { section };
    let mut lines = commands(steps);
    for line in lines.iter_mut().filter(|line| line.contains("--statefulset")) {
        line.push_str(match (secure, source) {
            (true, _) => " --auth-secret db-root",
            (false, Source::Bitnami) => " --auth-secret db-root --allow-plaintext-auth",
            _ => "",
        });
    }
    let back = lines.pop().unwrap();
    let restart = lines.pop_if(|line| line.starts_with("kubectl etcd"));
    // For `kubectl scale`. They make no Pod: the operator is a process here.
    for name in ["etcd-operator", "etcd-operator-controller-manager"] {
        let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name, "namespace": namespace},
            "spec": {"paused": true, "selector": {"matchLabels": {"is": name}}, "template": {
                "metadata": {"labels": {"is": name}}, "spec": {"containers": [{"name": "none", "image": "none"}]}}}});
        scene.testbed.apply(&deployment.to_string()).await.unwrap();
    }
    if source == Source::Bitnami {
        let refused = tool(&scene, "etcd-migrate --statefulset db", false).await.unwrap_err();
        assert!(refused.contains("Helm release store"), "{refused}");
    }

    let address = |service: &Service| service.spec.as_ref().and_then(|spec| spec.cluster_ip.clone());
    let (before, old) = (pods(&scene).await, address(&scene.api::<Service>().get(service).await.unwrap()));
    let writer = Writer::through(&scene, "db", service).await;
    let post = async |scene: &Scene, path: &str, token: &str, body: Value| {
        let url = format!("http://db.{namespace}.svc:2379/v3/{path}");
        let answer = sh(
            scene,
            &format!("curl -sS --noproxy '*' --fail-with-body -H 'Authorization: {token}' -d '{body}' {url}"),
        )
        .await;
        serde_json::from_str::<Value>(&answer).unwrap()
    };
    let mut login = Value::Null;
    if let Some(password) = tls::PASSWORD.get() {
        login = post(&scene, "auth/authenticate", "", json!({"name": "root", "password": password})).await;
    }
    for line in lines {
        if line.contains("--apply") {
            there_back_and_there(&scene, &line, &back).await;
        } else if line.starts_with("etcd-migrate") {
            tool(&scene, &line, false).await.unwrap();
        } else {
            sh(&scene, &line.replace("shop", &namespace).replace("etcd-operator-system", &namespace)).await;
        }
    }
    scene.already::<Service>(heir, "clients keep their address", |heir| address(heir) == old).await;
    scene.already::<Service>("db", "it is headless", |db| address(db).as_deref() == Some("None")).await;
    let written = writer.count();
    scene.start(&[]).await;
    settled(&scene, "db", 3).await;
    assert_eq!(pods(&scene).await, before, "a Pod was restarted, ended or made");
    assert!(writer.count() > written, "clients lost the cluster");
    let failures = writer.failures_in_a_row();
    if secure {
        assert!(etcd::ask(&scene, "db", &["get", "key", "--user=root:wrong"]).await.is_err(), "etcd is open");
    }

    // A Pod in the operator's shape finds the data that the old one has left.
    let members = identities(&scene).await;
    if let Some(line) = &restart {
        let words: Vec<String> =
            line.replace("-n shop", "").split_whitespace().skip(2).map(str::to_owned).collect();
        plugin(&scene, &words).await.0.unwrap();
    } else {
        scene.api::<Pod>().delete("db-1", &DeleteParams::default()).await.unwrap();
    }
    for name in before.keys().filter(|name| restart.is_some() || *name == "db-1") {
        let is_new = |pod: &&Pod| pod.annotations().contains_key(labels::MEMBER_GENERATION);
        let new = |pod: Option<&Pod>| pod.filter(is_new).map(drop).ok_or_else(|| "the old one".to_owned());
        etcd_operator_testbed::object(scene.api::<Pod>(), name, "a new Pod", LIMIT, new).await.unwrap();
        ready(&scene, name).await;
    }
    settled(&scene, "db", 3).await;
    assert_eq!(identities(&scene).await, members);
    if let Some(token) = login["token"].as_str() {
        post(&scene, "kv/put", token, json!({"key": "a2V5"})).await;
    }
    (scene, writer, failures)
}

/// A migration, then five members, three again, and the next version.
pub(crate) async fn whole_life(source: Source, secure: bool) {
    let (scene, writer, failures) = Box::pin(migrated(source, secure)).await;
    assert!(failures <= 1, "a write needed {failures} retries");
    let id = etcd::list(&scene, "db").await.unwrap().cluster_id;
    for replicas in [5, 3] {
        scene.scale("db", replicas).await;
        settled(&scene, "db", replicas).await;
    }
    scene.edit("db", json!({"spec": {"version": "3.7.5"}})).await;
    settled(&scene, "db", 3).await;
    for pod in scene.pods().await.into_iter().filter(|pod| pod.metadata.deletion_timestamp.is_none()) {
        assert_eq!(pod.spec.unwrap().containers[0].image.as_deref(), Some("quay.io/coreos/etcd:v3.7.5"));
    }
    assert_eq!(etcd::list(&scene, "db").await.unwrap().cluster_id, id);
    writer.finish(&scene).await;
    scene.finish().await;
}

// The test starts itself again, with what a Pod has and in a mount namespace of its own.
#[tokio::test]
async fn the_tool_needs_only_a_service_account() {
    const INSIDE: &str = "ETCD_OPERATOR_TEST_AS_POD_OF";
    if let Ok(namespace) = std::env::var(INSIDE) {
        let arguments = Arguments::parse_from(["etcd-migrate", "--skip-controller-check", "-n", &namespace]);
        return run(arguments, &mut io::stdout()).await.unwrap();
    }
    let scene = Scene::without_operator("account").await;
    let (namespace, test) = (scene.namespace.name(), std::env::current_exe().unwrap());
    let files = scene.testbed.folder(namespace).unwrap();
    let (test, files) = (test.display(), files.display());
    let script = format!(
        "mkdir -p {files}/secrets/kubernetes.io/serviceaccount; cd $_
        kubectl -n {namespace} create serviceaccount tool
        kubectl -n {namespace} create rolebinding tool --clusterrole=cluster-admin --serviceaccount={namespace}:tool
        kubectl -n {namespace} create token tool >token
        kubectl -n default get configmap kube-root-ca.crt -o 'jsonpath={{.data.ca\\.crt}}' >ca.crt
        printf {namespace} >namespace
        host=$(kubectl -n default get service kubernetes -o 'jsonpath={{.spec.clusterIP}}')
        env -u KUBECONFIG {INSIDE}={namespace} KUBERNETES_SERVICE_HOST=$host KUBERNETES_SERVICE_PORT=443 \
          unshare --mount sh -c 'mount -n --bind {files} /var/run && {test} the_tool_needs_only_a_service_account'"
    );
    let said = sh(&scene, &script).await;
    assert!(said.contains("There is no cluster of the old API"), "{said}");
    scene.finish().await;
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn a_cluster_of_the_old_api_is_migrated_under_load_and_lives_on() {
        let (scene, writer, _) = Box::pin(migrated(Source::OldApi, false)).await;
        // The garbage collector first makes sure that nothing is deleted with it.
        eventually("the old EtcdCluster gone", LIMIT, async || {
            match old_clusters(&scene).get_opt("db").await {
                Ok(None) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await
        .unwrap();
        // New members have names of another kind, and the same peers.
        scene.scale("db", 5).await;
        settled(&scene, "db", 5).await;
        scene.already_all::<EtcdMember>("five EtcdMembers", |all| all.len() == 5).await;
        scene.already::<ConfigMap>("db-cluster-state", "two Pods still read it", |_| true).await;
        writer.finish(&scene).await;
        scene.finish().await;
    }
}

mod slow {
    use etcd_operator_api::conditions::PROGRESSING;

    use super::*;
    use crate::support::converged::wait_condition_within;

    #[tokio::test]
    async fn the_default_of_the_bitnami_chart_is_migrated_under_load_and_turns_tls_on() {
        tls::suspend(true);
        let (scene, writer, failures) = Box::pin(migrated(Source::Bitnami, false)).await;
        // Certificates do not cover the chart's headless Service.
        for member in ["db-0", "db-1", "db-2"] {
            sh(
                &scene,
                &format!("kubectl -n {} delete etcdmember {member} --timeout=7m", scene.namespace.name()),
            )
            .await;
            settled(&scene, "db", 3).await;
        }
        scene.edit("db", json!({"spec": {"tls": {"client": {"selfSigned": {}}}}})).await;
        wait_condition_within(&scene, "db", [PROGRESSING, "False", "AwaitingClients", ""], LIMIT).await;
        println!("{} writes, and {failures} failures in a row during the migration", writer.count());
        writer.finish(&scene).await;
        let moved = json!({"metadata": {"annotations": {labels::CLIENTS_USE: "tls"}}, "spec": {"auth": {"allowPlaintext": null}}});
        scene.edit("db", moved).await;
        settled(&scene, "db", 3).await;
        assert!(etcd::ask(&scene, "db", &["get", "key"]).await.is_err(), "a plain client gets in");
        tls::signed(&scene, "db").await;
        tls::suspend(false);
        assert_eq!(etcd::ask(&scene, "db", &["get", "key"]).await.unwrap()["count"], 1);
        scene.finish().await;
    }
}
