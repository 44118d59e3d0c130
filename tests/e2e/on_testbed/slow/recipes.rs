//! The manifests in `deploy/recipes`, by the commands of their page. The testbed has no registry, so the consumers' Pods mount
//! this machine's programs.

use std::fs;
use std::time::{Duration, Instant};

use etcd_operator_api::labels;
use etcd_operator_testbed::{eventually, layout};
use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::{Value, json};

use super::kube_apiserver::create;
use crate::plugin::plugin;
use crate::support::cert_manager::CertManager;
use crate::support::shell::{commands, sh};
use crate::support::tools::tool;
use crate::support::{LIMIT, SETTLE, Scene, VERSION, tls};
use crate::takeover::settled;

/// Writes the recipe for the scene's namespace, and returns the commands of its section.
async fn prepare(scene: &Scene, recipe: &str) -> Vec<String> {
    let (namespace, path) = (scene.namespace.name(), format!("deploy/recipes/{recipe}.yaml"));
    let read = |path: &str| {
        let text = fs::read_to_string(format!("{}/{path}", etcd_operator_test_support::ROOT)).unwrap();
        text.replace("kamaji-system", namespace).replace("shop", namespace)
    };
    let postgres = sh(scene, "ls -d /usr/lib/postgresql/*/bin | tail -n 1").await;
    let documents = Vec::from_iter(read(&path).split("\n---\n").map(|document| {
        let mut object: Value = serde_saphyr::from_str(document).unwrap();
        if let Some(pod) = object.pointer_mut("/spec/template/spec") {
            mount_programs(pod, postgres.trim());
        }
        object.to_string()
    }));
    let file = scene.testbed.folder(namespace).unwrap().join("recipe.json");
    fs::write(&file, documents.join("\n")).unwrap();
    let page = read("docs/recipes.md");
    let section = page.split("\n## ").find(|section| section.contains(&path)).unwrap();
    commands(&section.replace(&path, file.to_str().unwrap()))
}

fn mount_programs(pod: &mut Value, postgres: &str) {
    let patroni = tool("patroni");
    let system = ["/usr", "/lib", "/lib64", "/etc/passwd"].map(|path| (path, path.into()));
    let own = [("/patroni", patroni), ("/kubernetes", layout::running().unwrap().binaries.join("bin"))];
    let push = |list: &mut Value, entry: Value| list.as_array_mut().unwrap().push(entry);
    for (n, (inside, outside)) in own.into_iter().chain(system).enumerate() {
        push(&mut pod["volumes"], json!({"name": n.to_string(), "hostPath": {"path": outside}}));
        push(
            &mut pod["containers"][0]["volumeMounts"],
            json!({"name": n.to_string(), "mountPath": inside, "readOnly": true}),
        );
    }
    // initdb needs a user that /etc/passwd has.
    pod["securityContext"]["runAsUser"] = json!(65534);
    let container = &mut pod["containers"][0];
    container["image"] = json!("busybox:1");
    push(
        &mut container["env"],
        json!({"name": "PATH", "value": format!("/kubernetes:/patroni/bin:{postgres}:/usr/bin:/bin")}),
    );
    push(&mut container["env"], json!({"name": "PYTHONPATH", "value": "/patroni"}));
}

async fn kubectl(scene: &Scene, words: &str) -> String {
    sh(scene, &format!("kubectl -n {} {words}", scene.namespace.name())).await
}

async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let check = async || {
        tokio::time::sleep(Duration::from_secs(2)).await;
        if holds().await { Ok(()) } else { Err("not yet".to_owned()) }
    };
    eventually(what, LIMIT, check).await.unwrap();
}

/// Changes an option, replaces the client CA, and distrusts the old one. `on_new_ca` runs when the client's Secret has it.
async fn rollout_and_rotation(scene: &Scene, secret: &str, consumers: &[&str], on_new_ca: &str) {
    scene.edit("db", json!({"spec": {"options": {"maxTxnOps": 200}}})).await;
    settled(scene, "db", 3).await;
    let trusted =
        async || kubectl(scene, "get etcdcluster db -o 'jsonpath={.status.clientCAs[*].fingerprint}'").await;
    let ((pair, trusts), old) = (tls::read(scene, secret).await, trusted().await);
    kubectl(scene, "delete secret db-server-ca").await;
    until("a new CA", async || tls::read(scene, secret).await.1 != trusts).await;
    sh(scene, on_new_ca).await;
    until("a new certificate", async || tls::read(scene, secret).await.0.certificate != pair.certificate)
        .await;
    for pod in consumers {
        let mounted = async || kubectl(scene, &format!("exec {pod} -- cat /etcd/tls.crt")).await;
        until("the new certificate in the Pod", async || mounted().await != pair.certificate).await;
    }
    scene.annotate("db", labels::DISTRUST_CA, Some(&old)).await;
    until("the end of the old CA", async || !trusted().await.contains(&old)).await;
    // The condition must not be one from before the last rollout.
    scene.edit("db", json!({"spec": {"progressDeadlineSeconds": 900}})).await;
    settled(scene, "db", 3).await;
}

#[tokio::test]
async fn an_api_server_takes_writes_through_a_rollout_and_a_new_ca() {
    let scene = Scene::new("apiserver").await;
    let mut lines = prepare(&scene, "kube-apiserver").await;
    let restart = lines.pop().unwrap();
    sh(&scene, &lines.join("\n")).await;
    settled(&scene, "db", 3).await;
    let mut config =
        kube::Config::new(format!("https://tenant.{}.svc", scene.namespace.name()).parse().unwrap());
    (config.accept_invalid_certs, config.auth_info.token) = (true, Some("change-me".to_owned().into()));
    let api = kube::Api::<ConfigMap>::namespaced(kube::Client::try_from(config).unwrap(), "default");
    let write = async || eventually("a write", SETTLE, async || create(&api).await).await.unwrap().1;
    let (mut written, mut longest) = (Vec::new(), Duration::ZERO);
    let writer = async {
        loop {
            let start = Instant::now();
            written.push(write().await);
            longest = longest.max(start.elapsed());
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    tokio::select! {
        () = rollout_and_rotation(&scene, "db-client-tenant", &["deployment/tenant"], &restart) => {}
        () = writer => {}
    }
    written.push(write().await);
    for name in &written {
        api.get(name).await.unwrap();
    }
    println!("{} writes, and the longest took {longest:?} with its retries", written.len());
    let log = kubectl(&scene, "logs deployment/tenant").await;
    assert_eq!(log.lines().find(|line| line.contains("x509") || line.contains("permission denied")), None);
    scene.finish().await;
}

#[tokio::test]
async fn patroni_keeps_its_leader_through_a_rollout_and_a_new_ca_and_then_switches_over() {
    let scene = Scene::new("patroni").await;
    sh(&scene, &prepare(&scene, "patroni").await.join("\n")).await;
    settled(&scene, "db", 3).await;
    let patronictl = async |words: &str| {
        kubectl(&scene, &format!("exec postgres-0 -- patronictl -c /config/patroni.yaml {words}")).await
    };
    let leader = async || {
        let members: Vec<Value> = serde_json::from_str(&patronictl("list -f json").await).unwrap();
        members.into_iter().find(|m| m["Role"] == "Leader").map(|m| (m["Member"].clone(), m["TL"].clone()))
    };
    let (first, pods) = (leader().await.unwrap(), ["postgres-0", "postgres-1"]);
    rollout_and_rotation(&scene, "db-client-patroni", &pods, "true").await;
    assert_eq!(leader().await.unwrap(), first);
    for pod in pods {
        let log = kubectl(&scene, &format!("logs {pod}")).await.to_lowercase();
        assert_eq!(log.lines().find(|line| line.contains("demot") || line.contains("certificate")), None);
        println!("{pod} was in failsafe mode {} times", log.matches("failsafe mode").count());
    }
    patronictl("switchover --force").await;
    until("another leader", async || leader().await.is_some_and(|now| now.0 != first.0)).await;
    scene.finish().await;
}

#[tokio::test]
async fn a_datastore_passes_kamajis_crd_and_its_credentials_create_a_tenant() {
    let mut scene = Scene::without_operator("kamaji").await;
    let _manager = CertManager::present(&scene).await;
    scene.start(&[]).await;
    let crd = tool("kamaji-datastore.yaml");
    scene.testbed.apply(&fs::read_to_string(crd).unwrap()).await.unwrap();
    let etcdctl =
        layout::running().unwrap().binaries.join(format!("etcd-{VERSION}/etcdctl")).display().to_string();
    for line in prepare(&scene, "kamaji").await {
        if line.starts_with("kubectl etcd") {
            let words =
                Vec::from_iter(line.split_whitespace().skip(4).map(|word| word.replace("etcdctl", &etcdctl)));
            plugin(&scene, &words).await.0.unwrap();
        } else {
            sh(&scene, &line).await;
        }
    }
    // What Kamaji does for a tenant, with only what the DataStore names.
    let folder = scene.testbed.folder(scene.namespace.name()).unwrap();
    let script = format!(
        r#"cd {}; kubectl get datastore tenants -o json >store; kubectl delete datastore tenants
        file() {{
          read -r namespace name key < <(jq -r ".spec.tlsConfig.$1.secretReference | [.namespace, .name, .keyPath] | @tsv" store)
          kubectl -n $namespace get secret $name -o json | jq -r ".data[\"$key\"] | @base64d" >$2
        }}
        file certificateAuthority.certificate ca.crt; file certificateAuthority.privateKey ca.key
        file clientCertificate.certificate kamaji.crt; file clientCertificate.privateKey kamaji.key
        grep -q 'BEGIN RSA PRIVATE KEY' ca.key
        as() {{ {etcdctl} --endpoints=https://$(jq -r '.spec.endpoints[0]' store) --cacert=ca.crt --cert=$1.crt --key=$1.key "${{@:2}}"; }}
        as kamaji user add a --no-password; as kamaji role add a; as kamaji user grant-role a a
        as kamaji role grant-permission a --prefix readwrite /a/
        openssl req -x509 -CA ca.crt -CAkey ca.key -subj /CN=a -noenc -keyout a.key -out a.crt
        as a put /a/key value; ! as a put /b/key value"#,
        folder.display()
    );
    sh(&scene, &script).await;

    // cert-manager reissues a client's certificate without its CN.
    kubectl(&scene, "label secret tenants-root etcd-operator.cozystack.io/password-for=tenants").await;
    let user = json!({"name": "kamaji", "passwordSecretRef": {"name": "tenants-root"}});
    scene.edit("tenants", json!({"spec": {"auth": {"users": [user]}, "clients": [{"name": "kamaji", "httpGateway": true}]}})).await;
    let subject = r"get secret tenants-client-kamaji -o 'jsonpath={.data.tls\.crt}' | base64 -d | openssl x509 -noout -subject";
    until("a certificate without a CN", async || !kubectl(&scene, subject).await.contains("CN")).await;
    scene.finish().await;
}
