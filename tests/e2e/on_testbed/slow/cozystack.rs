//! Cozystack's etcd, with certificates from the real cert-manager and a kube-apiserver as its client. The cluster is created, taken
//! over from the Go operator, or migrated from v1alpha1. Then each loses a member, is saved to a store with a private CA, and is restored by
//! Cozystack's steps.
//!
//! The tests print a transcript. `ETCD_OPERATOR_TESTBED_DOMAIN=cozy.local make testbed` gives them Cozystack's cluster domain.

use std::collections::BTreeMap;
use std::fs;

use etcd_operator_api::{EtcdCluster, EtcdMember, WhenDeleted};
use etcd_operator_testbed::{ObjectStore, eventually};
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim};
use kube::api::ListParams;
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};
use tokio::process::Child;

use super::kube_apiserver;
use crate::backup::complete;
use crate::migrate::{sources, tool};
use crate::support::cert_manager::CertManager;
use crate::support::converged::converged;
use crate::support::shell::sh;
use crate::support::{LIMIT, Scene, VERSION, etcd, snapshots, tls};
use crate::takeover::{go_operator, play, pods, ready, settled};

const CERTIFICATES: &str = include_str!("../../../fixtures/cozystack/certificates.yaml");
const CLUSTER: &str = include_str!("../../../fixtures/cozystack/cluster.yaml");

/// What `values-cozystack.yaml` gives the operator.
const SETTINGS: [(&str, &str); 2] = [snapshots::IMAGE, ("ETCD_OPERATOR_DEFAULT_WHEN_DELETED", "Delete")];

struct Tenant {
    scene: Scene,
    store: ObjectStore,
    _cert_manager: CertManager,
}

fn items(text: &str) -> Vec<Value> {
    let mut list: Value = serde_saphyr::from_str(text).unwrap();
    serde_json::from_value(list["items"].take()).unwrap()
}

impl Tenant {
    async fn new(certificates: &str) -> Self {
        let mut scene = Scene::without_operator("cozy").await;
        scene.when_deleted = WhenDeleted::Delete;
        let mut cert_manager = CertManager::absent(&scene);
        cert_manager.install(&scene).await;
        let tenant = Self {
            store: snapshots::prepare_with_private_ca(&scene).await,
            scene,
            _cert_manager: cert_manager,
        };
        println!("{}", sh(&tenant.scene, "grep search /etc/resolv.conf").await);
        tenant.apply(&items(certificates)).await;
        tenant.kubectl("wait certificate --all --for=condition=Ready --timeout=5m").await;
        tls::from_secret(&tenant.scene, "etcd", "etcd-client-tls", "").await;
        tenant
    }

    async fn kubectl(&self, line: &str) -> String {
        let out = sh(&self.scene, &format!("kubectl -n {} {line}", self.scene.namespace.name())).await;
        println!("$ kubectl {line}\n{out}");
        out
    }

    async fn apply(&self, objects: &[Value]) {
        let namespace = self.scene.namespace.name();
        let file = self.scene.testbed.folder(namespace).unwrap().join("manifest.json");
        let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
        fs::write(&file, list.to_string().replace("tenant", namespace)).unwrap();
        self.kubectl(&format!("apply -f {}", file.display())).await;
    }

    /// Starts a kube-apiserver as Kamaji does: it dials the headless Service. Returns when it has stored an object.
    async fn api_server(&self) -> (Child, Api<ConfigMap>, String) {
        let folder = self.scene.testbed.folder(self.scene.namespace.name()).unwrap();
        let (client, ca) = tls::read(&self.scene, "etcd-client-tls").await;
        fs::write(folder.join("ca.pem"), ca).unwrap();
        fs::write(folder.join("client.pem"), client.certificate + &client.key).unwrap();
        let (process, api) = kube_apiserver::start(&self.scene, &folder, "etcd");
        let stored =
            eventually("a write", LIMIT, async || kube_apiserver::create(&api).await).await.unwrap().1;
        println!("the tenant's kube-apiserver stored ConfigMap {stored}\n");
        (process, api, stored)
    }

    /// Does what the webhook of a VerticalPodAutoscaler in mode Initial does: new Pods that match the selector of the scale
    /// subresource get other requests.
    async fn autoscale(&self) {
        let selector =
            self.kubectl("get etcdcluster etcd --subresource=scale -o jsonpath={.status.selector}").await;
        let labels: BTreeMap<_, _> = selector.split(',').filter_map(|pair| pair.split_once('=')).collect();
        let patch = "Object{spec: Object.spec{containers: [Object.spec.containers{name: 'etcd', \
            resources: Object.spec.containers.resources{requests: {'cpu': '150m'}}}]}}";
        let (version, metadata) = ("admissionregistration.k8s.io/v1beta1", json!({"name": "tenant"}));
        self.apply(&[
            json!({"apiVersion": version, "kind": "MutatingAdmissionPolicy", "metadata": metadata, "spec": {
                "reinvocationPolicy": "Never",
                "mutations": [{"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": patch}}],
                "matchConstraints": {
                    "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "tenant"}},
                    "objectSelector": {"matchLabels": labels},
                    "resourceRules": [{"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["CREATE"]}]}}}),
            json!({"apiVersion": version, "kind": "MutatingAdmissionPolicyBinding", "metadata": metadata,
                "spec": {"policyName": "tenant"}}),
        ])
        .await;
    }

    async fn replace_a_member(&self) {
        let before = pods(&self.scene).await;
        let old = before.keys().next().unwrap();
        self.kubectl(&format!("delete etcdmember {old} --timeout=5m")).await;
        settled(&self.scene, "etcd", 3).await;
        assert_eq!(etcd::list(&self.scene, "etcd").await.unwrap().counts(), (3, 0));
        self.kubectl("get etcdcluster,etcdmember,pod,pvc,service").await;
        let now = pods(&self.scene).await;
        assert!(
            before.iter().skip(1).all(|(name, pod)| now.get(name) == Some(pod)),
            "{before:?}, then {now:?}"
        );
        let new = now.keys().find(|name| !before.contains_key(*name)).unwrap();
        let cpu = self
            .kubectl(&format!("get pod {new} -o jsonpath={{..containers[0].resources.requests.cpu}}"))
            .await;
        assert_eq!(cpu, "150m", "the autoscaler did not match the new Pod");
    }

    /// As Cozystack's hourly job: every member under the name that it advertises, with a verified certificate.
    async fn defragment(&self) {
        let namespace = self.scene.namespace.name();
        let folder = self.scene.testbed.folder(namespace).unwrap().display().to_string();
        let line = format!(
            "defrag --cluster --cacert={folder}/ca.pem --cert={folder}/client.pem --key={folder}/client.pem"
        );
        let (endpoint, message) =
            (format!("https://etcd.{namespace}.svc:2379"), line.split(' ').collect::<Vec<_>>());
        let said = self.scene.testbed.etcdctl(VERSION, &[&endpoint], &message).await.unwrap();
        println!("$ etcdctl defrag --cluster\n{said}");
        assert_eq!(said.matches("Finished defragmenting").count(), 3);
    }

    fn location(&self, key: &str) -> Value {
        let mut location = snapshots::location(&self.store, key);
        location["s3"]["caSecretRef"] = json!({"name": "s3-ca", "key": "ca.crt"});
        location
    }

    async fn save_and_restore(&self) {
        self.apply(&[json!({"apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdSnapshot",
            "metadata": {"name": "nightly"},
            "spec": {"clusterRef": {"name": "etcd"}, "destination": self.location("tenant/etcd/")}})])
            .await;
        let uri = complete(&self.scene, "nightly").await.artifact.unwrap().uri;
        println!("the snapshot is at {uri}\n");
        self.kubectl("delete etcdcluster etcd").await;
        // Cozystack waits for the volumes to go.
        let volumes = ListParams::default().labels("app.kubernetes.io/instance=etcd");
        eventually("no volume of the cluster", LIMIT, async || {
            let left = self.scene.api::<PersistentVolumeClaim>().list(&volumes).await.unwrap().items.len();
            if left == 0 { Ok(()) } else { Err(format!("{left} are left")) }
        })
        .await
        .unwrap();
        let key = uri.strip_prefix(&format!("s3://{}/", ObjectStore::BUCKET)).unwrap();
        let mut objects = items(CLUSTER);
        objects[0]["spec"]["bootstrap"] = json!({"restore": {"source": self.location(key)}});
        self.apply(&objects).await;
        self.kubectl("wait etcdcluster etcd --for=condition=Available --timeout=5m").await;
    }

    async fn restart_the_seed_without_the_secrets_of_the_restore(&self) {
        self.kubectl("delete secret s3 s3-ca").await;
        let members = self.scene.api::<EtcdMember>().list(&ListParams::default()).await.unwrap();
        let seed = members.iter().find(|member| member.spec.bootstrap).unwrap().name_any();
        self.kubectl(&format!("delete pod {seed}")).await;
        ready(&self.scene, &seed).await;
        converged(&self.scene, "etcd", 3, LIMIT).await;
    }

    /// A tenant of the same name, created before Kubernetes has collected the old one's objects.
    async fn recreate(&self) {
        let old = self.scene.get("etcd").await.status_or_default().cluster_id.clone();
        self.kubectl("delete etcdcluster etcd").await;
        self.apply(&items(CLUSTER)).await;
        converged(&self.scene, "etcd", 3, LIMIT).await;
        assert_ne!(self.scene.get("etcd").await.status_or_default().cluster_id, old);
        let keys = etcd::ask(&self.scene, "etcd", &["get", "--prefix", "", "--limit=1"]).await.unwrap();
        assert_eq!(keys["kvs"], Value::Null, "it has the data of the deleted tenant");
    }

    /// What every cluster goes through, however it came to this operator.
    async fn lives_on(self) {
        self.autoscale().await;
        let (mut process, api, first) = self.api_server().await;
        self.replace_a_member().await;
        self.defragment().await;
        let second =
            eventually("a write", LIMIT, async || kube_apiserver::create(&api).await).await.unwrap().1;
        process.kill().await.unwrap();

        self.save_and_restore().await;
        converged(&self.scene, "etcd", 3, LIMIT).await;
        self.restart_the_seed_without_the_secrets_of_the_restore().await;
        let (mut process, api, _) = self.api_server().await;
        for name in [first, second] {
            println!("after the restore it reads ConfigMap {}", api.get(&name).await.unwrap().name_any());
        }
        process.kill().await.unwrap();
        self.kubectl("get etcdcluster,etcdsnapshot,pod").await;
        self.recreate().await;
        let name = self.scene.namespace.name();
        self.kubectl(&format!("delete mutatingadmissionpolicybinding,mutatingadmissionpolicy {name}")).await;
        self.scene.finish().await;
    }

    /// Starts the operator beside three Pods that it did not create. None of them restarts.
    async fn take_over(&mut self) {
        let before = pods(&self.scene).await;
        self.scene.start(&SETTINGS).await;
        // The Go operator's status looks settled too, but has no such field.
        let is_ours = |cluster: &EtcdCluster| cluster.status_or_default().drift.is_some();
        self.scene.wait_within("etcd", "a status of this operator", LIMIT, is_ours).await;
        settled(&self.scene, "etcd", 3).await;
        self.kubectl("get etcdcluster,etcdmember,pod").await;
        assert_eq!(pods(&self.scene).await, before, "a Pod was restarted, ended or made");
    }
}

#[tokio::test]
async fn cozystacks_cluster_is_created_healed_saved_and_restored() {
    let mut tenant = Tenant::new(CERTIFICATES).await;
    tenant.scene.start(&SETTINGS).await;
    tenant.apply(&items(CLUSTER)).await;
    converged(&tenant.scene, "etcd", 3, LIMIT).await;
    Box::pin(tenant.lives_on()).await;
}

/// Gives an object of the Go operator what that makes of Cozystack's spec.
fn as_in_cozystack(object: &mut Value, spec: &Value) {
    let copy = |to: &mut Value| {
        for field in
            ["storage", "options", "resources", "additionalMetadata", "affinity", "topologySpreadConstraints"]
        {
            to[field] = spec[field].clone();
        }
    };
    match object["kind"].as_str().unwrap() {
        "EtcdCluster" => {
            object["spec"] = spec.clone();
            copy(&mut object["status"]["observed"]);
        }
        "EtcdMember" => {
            copy(&mut object["spec"]);
            object["spec"]["tls"] = json!({"clientServerSecretRef": {"name": "etcd-server-tls"}, "clientMTLS": true,
                "peerSecretRef": {"name": "etcd-peer-tls"}});
        }
        "PersistentVolumeClaim" => object["spec"]["resources"]["requests"]["storage"] = json!("4Gi"),
        "Pod" => {
            let push = |list: &mut Value, entry: Value| list.as_array_mut().unwrap().push(entry);
            let pod = &mut object["spec"];
            pod["containers"][0]["resources"] = spec["resources"].clone();
            for (port, secret, prefix) in
                [("client", "etcd-server-tls", ""), ("peer", "etcd-peer-tls", "peer-")]
            {
                let (name, path) = (format!("tls-{port}"), format!("/etc/etcd/tls/{port}"));
                push(&mut pod["volumes"], json!({"name": name, "secret": {"secretName": secret}}));
                let etcd = &mut pod["containers"][0];
                push(&mut etcd["volumeMounts"], json!({"name": name, "mountPath": path}));
                push(&mut etcd["command"], json!(format!("--{prefix}client-cert-auth=true")));
                for (flag, file) in [("cert", "tls.crt"), ("key", "tls.key"), ("trusted-ca", "ca.crt")] {
                    push(&mut etcd["command"], json!(format!("--{prefix}{flag}-file={path}/{file}")));
                }
            }
        }
        _ => {}
    }
}

fn over_tls(text: &str) -> String {
    text.replace("http://", "https://").replace("metrics-urls=https", "metrics-urls=http")
}

#[tokio::test]
async fn cozystacks_cluster_is_taken_over_from_the_go_operator() {
    let mut tenant = Tenant::new(CERTIFICATES).await;
    let text = over_tls(&json!(go_operator::running()).to_string()).replace("running", "etcd");
    let (mut objects, declared): (Vec<Value>, _) = (serde_json::from_str(&text).unwrap(), items(CLUSTER));
    objects.iter_mut().for_each(|object| as_in_cozystack(object, &declared[0]["spec"]));
    tenant.apply(&declared[1..]).await;
    play(&tenant.scene, &objects).await;
    tenant.take_over().await;
    Box::pin(tenant.lives_on()).await;
}

#[tokio::test]
async fn cozystacks_cluster_is_migrated_from_v1alpha1() {
    // Under the old operator, the certificates name each Pod.
    let each = (0..3).map(|n| format!("etcd-{n}.etcd-headless.tenant.svc")).collect::<Vec<_>>().join(", ");
    let mut tenant = Tenant::new(&CERTIFICATES.replace("\"*.etcd-headless.tenant.svc\"", &each)).await;
    let text =
        sources::runnable(&tenant.scene, include_str!("../../../../src/migrate/fixtures/cluster.yaml"));
    let text = text.replace("              - --peer-auto-tls\n", "").replace("db", "etcd");
    let mut objects = items(&over_tls(&text));
    objects.iter_mut().for_each(|object| sources::with_tls(object, ["etcd-server-tls", "etcd-peer-tls"]));
    objects[0]["spec"]["security"] = json!({"tls": {"serverSecret": "etcd-server-tls", "clientSecret": "etcd-client-tls",
        "clientTrustedCASecret": "etcd-ca-tls", "peerSecret": "etcd-peer-tls", "peerTrustedCASecret": "etcd-peer-ca-tls"}});
    sources::as_the_old_operator(&tenant.scene, objects).await;
    for pod in ["etcd-0", "etcd-1", "etcd-2"] {
        ready(&tenant.scene, pod).await;
    }
    tool(&tenant.scene, "etcd-migrate --apply", false).await.unwrap();
    tenant.take_over().await;

    // The next release of the chart: wildcards with new keys, and the Service selects by the cluster's label.
    let before = pods(&tenant.scene).await;
    tenant.apply(&items(CERTIFICATES)).await;
    tenant.apply(&items(CLUSTER)[1..]).await;
    for name in ["etcd-server", "etcd-peer"] {
        tenant
            .kubectl(&format!("wait certificate {name} --for=jsonpath={{.status.revision}}=2 --timeout=5m"))
            .await;
    }
    // The peer certificate has lost the SANs of single Pods, so it is checked on one member and then rolled out.
    eventually("a new Pod for each member", LIMIT, async || {
        let now = pods(&tenant.scene).await;
        let rolled = before.iter().all(|(name, pod)| now.get(name).is_some_and(|new| new.0 != pod.0));
        if rolled { Ok(()) } else { Err(format!("{now:?}")) }
    })
    .await
    .unwrap();
    settled(&tenant.scene, "etcd", 3).await;
    Box::pin(tenant.lives_on()).await;
}
