//! `spec.deletionProtection` and retained volumes on the newest real kube-apiserver. No controller runs there, so a namespace whose
//! deletion is accepted stays.

use std::{
    process::Stdio,
    time::{Duration, Instant},
};

use clap::Parser as _;
use etcd_operator_api::{EtcdCluster, EtcdMember, VolumeRecord, labels};
use etcd_operator_kubectl::{Arguments, Screen};
use etcd_operator_test_support::program;
use k8s_openapi::{
    api::{
        admissionregistration::v1::{ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding},
        core::v1::{Namespace, PersistentVolumeClaim},
    },
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
};
use kube::{
    Api, Resource,
    api::{DeleteParams, Patch, PatchParams},
};
use serde_json::{Value, json};

use super::{CHART, documents, queries::read, run, server::Server, tool};

const PLAIN: &str = "deploy/kustomize/deletion-protection/deletion-protection.yaml";
const CRD: &str = "etcdclusters.etcd-operator.cozystack.io";

trait Object:
    Resource<DynamicType = ()> + Clone + std::fmt::Debug + k8s_openapi::serde::de::DeserializeOwned
{
}
impl<K: Resource<DynamicType = ()> + Clone + std::fmt::Debug + k8s_openapi::serde::de::DeserializeOwned>
    Object for K
{
}

async fn apply<K: Object>(api: &Api<K>, mut object: Value) {
    (object["apiVersion"], object["kind"]) = (json!(K::api_version(&())), json!(K::kind(&())));
    let (name, params) = (object["metadata"]["name"].as_str().unwrap(), PatchParams::apply("test"));
    api.patch(name, &params.validation_strict(), &Patch::Apply(&object)).await.unwrap();
}

pub(super) async fn apply_policies(server: &Server, file: &str) {
    for ((kind, _), object) in documents(&read(file)) {
        if kind.ends_with("Binding") {
            apply(&Api::<ValidatingAdmissionPolicyBinding>::all(server.client()), object).await;
        } else {
            apply(&Api::<ValidatingAdmissionPolicy>::all(server.client()), object).await;
        }
    }
}

async fn cluster(server: &Server, namespace: &str, name: &str, protected: Option<bool>) -> Api<EtcdCluster> {
    let mut spec = json!({"version": "3.6.18"});
    if let Some(protected) = protected {
        spec["deletionProtection"] = json!(protected);
    }
    let api = Api::namespaced(server.client(), namespace);
    apply(&api, json!({"metadata": {"name": name}, "spec": spec})).await;
    api
}

/// The answer to a dry run of the deletion: the refusal, or "accepted".
async fn deletion<K: Object>(api: &Api<K>, name: &str) -> String {
    match api.delete(name, &DeleteParams::default().dry_run()).await {
        Ok(_) => "accepted".to_owned(),
        Err(kube::Error::Api(status)) => format!("{} {}", status.code, status.message),
        Err(other) => panic!("the API server did not answer: {other}"),
    }
}

/// Waits for these words. The API server takes up policies and their parameters through caches.
pub(super) async fn until(message: &str, said: impl AsyncFn() -> String) {
    let began = Instant::now();
    loop {
        let said = said().await;
        if said.contains(message) {
            return;
        }
        assert!(began.elapsed() < Duration::from_secs(120), "no {message:?} in {said:?}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

pub(super) async fn crds(server: &Server) {
    for crd in etcd_operator_api::crds().unwrap() {
        apply(&Api::<CustomResourceDefinition>::all(server.client()), json!(crd)).await;
    }
    served(server, "true true").await;
}

async fn served(server: &Server, clusters_and_members: &str) {
    until(clusters_and_members, async || {
        let clusters = Api::<EtcdCluster>::all(server.client()).list(&Default::default()).await;
        let members = Api::<EtcdMember>::all(server.client()).list(&Default::default()).await;
        format!("{} {}", clusters.is_ok(), members.is_ok())
    })
    .await;
}

#[tokio::test]
async fn a_protected_cluster_and_its_namespace_cannot_be_deleted_and_all_else_can() {
    let server = Server::start(None);
    server.ready().await;
    let namespaces = Api::<Namespace>::all(server.client());
    for name in ["kept", "other", "empty", "going"] {
        server.namespace(name).await;
    }
    // Before the CRDs, which the policy for namespaces needs.
    apply_policies(&server, PLAIN).await;
    crds(&server).await;
    let kept = cluster(&server, "kept", "db", Some(true)).await;
    cluster(&server, "kept", "plain", None).await;
    let other = cluster(&server, "other", "db", Some(false)).await;

    until("403 ", async || deletion(&kept, "db").await).await;
    assert_eq!(deletion(&namespaces, "empty").await, "accepted");
    until("EtcdCluster db in this namespace has", async || deletion(&namespaces, "kept").await).await;
    for params in [DeleteParams::default(), DeleteParams::foreground(), DeleteParams::orphan()] {
        let refused = kept.delete("db", &params).await.unwrap_err().to_string();
        assert!(refused.contains("EtcdCluster db has spec.deletionProtection. To delete it"), "{refused}");
    }
    assert_eq!(deletion(&kept, "plain").await, "accepted");
    assert_eq!(deletion(&other, "db").await, "accepted");
    assert_eq!(deletion(&namespaces, "other").await, "accepted");
    assert_eq!(deletion(&namespaces, "empty").await, "accepted");
    let refused = kept.delete_collection(&Default::default(), &Default::default()).await.unwrap_err();
    assert!(refused.to_string().contains("EtcdCluster db has"), "{refused}");
    namespaces.delete("kept", &Default::default()).await.unwrap_err();
    assert_eq!(kept.get("db").await.unwrap().metadata.deletion_timestamp, None);

    // Set too late, the field does not leave the namespace Terminating.
    let going = cluster(&server, "going", "db", None).await;
    namespaces.delete("going", &Default::default()).await.unwrap();
    cluster(&server, "going", "db", Some(true)).await;
    until("accepted", async || deletion(&going, "db").await).await;

    cluster(&server, "kept", "db", Some(false)).await;
    assert_eq!(deletion(&kept, "db").await, "accepted");
    until("accepted", async || deletion(&namespaces, "kept").await).await;

    // The CRD takes protected clusters with it, unless the policy to copy is in force.
    cluster(&server, "kept", "db", Some(true)).await;
    let definitions = Api::<CustomResourceDefinition>::all(server.client());
    assert_eq!(deletion(&definitions, CRD).await, "accepted");
    apply_policies(&server, "deploy/policies/crds.yaml").await;
    until("deleting this CRD", async || deletion(&definitions, CRD).await).await;
    let refused =
        definitions.delete_collection(&DeleteParams::default().dry_run(), &Default::default()).await;
    assert!(refused.is_err(), "all CRDs at once");
    assert_eq!(deletion(&definitions, "etcddefrags.etcd-operator.cozystack.io").await, "accepted");
}

/// What the plugin prints, or its error.
async fn plugin(server: &Server, line: &str) -> String {
    let kubeconfig = format!("--kubeconfig={}", server.kubeconfig(None).display());
    let arguments = Arguments::parse_from(["etcd", &kubeconfig].into_iter().chain(line.split(' ')));
    let mut out = Vec::new();
    let ended = Box::pin(etcd_operator_kubectl::run(arguments, &mut Screen::plain(&mut out))).await;
    ended.map_or_else(|failure| format!("error: {failure}"), |_| String::from_utf8(out).unwrap())
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn each_release_protects_by_itself_and_the_operator_warns_while_none_does() {
        let (helm, server) = (tool("helm"), Server::start(None));
        server.ready().await;
        let kubeconfig = format!("--kubeconfig={}", server.kubeconfig(None).display());
        let helm = |args: &[&str]| {
            let output = run(&helm, &[args, &[kubeconfig.as_str(), "--namespace=default"]].concat(), "");
            assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        };
        let install = |release, values| {
            helm(&[
                "upgrade",
                "--install",
                release,
                CHART,
                "--set=image.repository=x,crds.enabled=false",
                values,
            ]);
        };
        let (on, off) = ("--set=replicaCount=1", "--set=deletionProtection.enabled=false");
        crds(&server).await;
        install("a", off);
        let account = server.kubeconfig(Some("system:serviceaccount:default:a-etcd-operator"));
        let _operator = tokio::process::Command::new(program("etcd-operator"))
            .args(["--metrics-bind-address=0", "--health-probe-bind-address=0", "--leader-elect=false"])
            .env_clear()
            .env("KUBECONFIG", account)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let namespace = server.namespace("kept").await;
        let api = cluster(&server, &namespace, "db", Some(true)).await;
        let warning = async || {
            let conditions = api.get("db").await.unwrap().status_or_default().conditions;
            let found = conditions.into_iter().find(|c| c.type_ == "SpecWarnings" && c.status == "True");
            found.map_or_else(|| "no warning".to_owned(), |c| c.reason)
        };
        until("DeletionNotProtected", &warning).await;
        assert_eq!(deletion(&api, "db").await, "accepted");

        install("a", on);
        install("b", on);
        until("no warning", &warning).await;
        install("a", off);
        until("b-etcd-operator-protect-clusters", async || deletion(&api, "db").await).await;
        let namespaces = Api::<Namespace>::all(server.client());
        until("b-etcd-operator-protect-namespaces", async || deletion(&namespaces, "kept").await).await;

        let policies = Api::<ValidatingAdmissionPolicy>::all(server.client());
        policies.delete("b-etcd-operator-protect-namespaces", &Default::default()).await.unwrap();
        until("DeletionNotProtected", &warning).await;
        apply_policies(&server, PLAIN).await;
        until("no warning", &warning).await;
    }

    #[tokio::test]
    async fn the_plugin_lists_retained_volumes_also_without_the_cluster_and_the_crds() {
        let server = Server::start(None);
        server.ready().await;
        crds(&server).await;
        let record = VolumeRecord {
            cluster_id: "00000000000000ab".into(),
            version: "3.6.18".into(),
            ..Default::default()
        };
        let (recorded, left) =
            (json!({labels::MEMBER: json!(record).to_string()}), json!({labels::LEFT_BEHIND: "true"}));
        for name in ["a", "b"] {
            server.namespace(name).await;
        }
        for (namespace, member, labels, annotations) in [
            ("a", "db-used", labels::for_member("db", "db-used"), &recorded),
            ("a", "db-left", labels::for_member("db", "db-left"), &left),
            ("a", "foreign", labels::cluster_selector("db"), &json!({})),
            ("b", "db-used", labels::for_member("db", "db-used"), &recorded),
        ] {
            let metadata =
                json!({"name": format!("data-{member}"), "labels": labels, "annotations": annotations});
            let spec =
                json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
            let claims = Api::<PersistentVolumeClaim>::namespaced(server.client(), namespace);
            apply(&claims, json!({"metadata": metadata, "spec": spec})).await;
        }
        let clusters = cluster(&server, "a", "db", None).await;
        let spec = json!({"clusterName": "db", "version": "3.6.18", "storage": {}, "initialCluster": "x", "clusterToken": "t"});
        let members = Api::<EtcdMember>::namespaced(server.client(), "a");
        apply(&members, json!({"metadata": {"name": "db-used"}, "spec": spec})).await;
        let listed = async |line: &str| {
            let text = plugin(&server, &format!("volumes {line} -o json")).await;
            let volumes: Vec<Value> = serde_json::from_str(&text).unwrap_or_else(|_| panic!("{text}"));
            json!(
                volumes
                    .iter()
                    .map(|v| [&v["namespace"], &v["name"], &v["state"], &v["clusterId"]])
                    .collect::<Vec<_>>()
            )
        };
        let left = json!(["a", "data-db-left", "LeftBehind", null]);
        let retained = |namespace| json!([namespace, "data-db-used", "Retained", "00000000000000ab"]);
        assert_eq!(listed("-A").await, json!([left, retained("b")]));
        assert_eq!(listed("b/db").await, json!([retained("b")]));
        assert_eq!(listed("other -n a").await, json!([]));
        let doctor = plugin(&server, "doctor db -n a").await;
        assert!(doctor.contains("(VolumesRetained)\n  why PVC data-db-left\n"), "{doctor}");

        // A namespace that has the name of the kind keeps its meaning, and neither cluster is taken for the other.
        server.namespace("etcdc").await;
        cluster(&server, "etcdc", "db", None).await;
        assert!(plugin(&server, "pause etcdc/db -n b").await.starts_with("etcdc/db: "));
        assert!(plugin(&server, "pause etcdc/db -n a").await.starts_with("error: etcdc/db can mean"));
        assert_eq!(plugin(&server, "doctor -n misspelt").await, "error: namespace misspelt does not exist");
        assert!(plugin(&server, "doctor -n b").await.starts_with("There is no EtcdCluster"));

        clusters.delete("db", &Default::default()).await.unwrap();
        assert_eq!(listed("db -n a").await, json!([left, retained("a")]));
        for gone in [false, true] {
            if gone {
                let definitions = Api::<CustomResourceDefinition>::all(server.client());
                definitions.delete_collection(&Default::default(), &Default::default()).await.unwrap();
                served(&server, "false false").await;
            }
            assert_eq!(listed("-A").await, json!([left, retained("a"), retained("b")]));
            for line in ["status -n a", "status db -n a", "doctor a/db"] {
                let said = plugin(&server, line).await;
                let advice =
                    said.split_once("Retained volumes: 2. List them with kubectl etcd ").expect(&said).1;
                assert!(advice.contains("-n a ") && advice.contains("volumes"), "{said}");
                assert_eq!(said.contains("CRDs of the operator are not installed"), gone, "{said}");
            }
        }
        let table = plugin(&server, "volumes etcdcluster/db -n a").await;
        assert!(table.contains("data-db-used  Retained    00000000000000ab  3.6.18"), "{table}");
    }
}
