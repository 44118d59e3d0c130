//! The CRDs on a real API server: it takes them, it accepts and refuses what the cases in `src/api/testdata` say, and
//! it gives back every field. The client-side test of the API crate proves the same list without a server.

#[path = "../../../src/api/testdata/cases.rs"]
mod cases;

use std::time::Duration;

use cases::{Case, cases, golden};
use etcd_operator_api::{GROUP, crds, labels};
use etcd_operator_testbed::Testbed;
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{ApiResource, DeleteParams, DynamicObject, Patch, PatchParams, PostParams};
use kube::core::GroupVersionKind;
use kube::{Api, Client, ResourceExt as _};
use serde_json::{Value, json};

use crate::support::apply_crds;

/// A client of the testbed, which has our CRDs.
async fn kubernetes() -> Client {
    // The first test to get here sets the provider; the others find it set.
    let testbed = Testbed::current().await.unwrap();
    apply_crds(&testbed).await;
    testbed.client()
}

/// A namespace of its own, deleted by [`Scratch::done`].
struct Scratch {
    client: Client,
    namespace: String,
}

impl Scratch {
    async fn new(client: Client, purpose: &str) -> Self {
        let object = json!({ "metadata": { "generateName": format!("crds-{purpose}-") } });
        let namespaces: Api<Namespace> = Api::all(client.clone());
        let namespace = namespaces
            .create(&PostParams::default(), &serde_json::from_value(object).unwrap())
            .await
            .unwrap()
            .name_any();
        Self { client, namespace }
    }

    fn api(&self, kind: &str) -> Api<DynamicObject> {
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(GROUP, "v1alpha2", kind));
        Api::namespaced_with(self.client.clone(), &self.namespace, &resource)
    }

    async fn done(self) {
        let namespaces: Api<Namespace> = Api::all(self.client);
        namespaces.delete(&self.namespace, &DeleteParams::default()).await.unwrap();
    }
}

fn dynamic(object: Value) -> DynamicObject {
    serde_json::from_value(object).unwrap()
}

fn dry_run() -> PostParams {
    PostParams { dry_run: true, ..PostParams::default() }
}

fn answer(result: Result<DynamicObject, kube::Error>) -> Result<Value, String> {
    match result {
        Ok(object) => Ok(serde_json::to_value(object).unwrap()),
        Err(kube::Error::Api(status)) => Err(status.message.clone()),
        Err(other) => panic!("the API server did not answer: {other}"),
    }
}

/// Sends a case. A stored object carries the annotation that keeps an operator from acting on it.
async fn send(scratch: &Scratch, number: usize, case: &Case) -> Result<Value, String> {
    let api = scratch.api(case.kind);
    let name = if case.name == "db" { format!("case-{number}") } else { case.name.clone() };
    let object = |spec: &Value| {
        let mut object = case.object(spec);
        object["metadata"]["name"] = json!(name);
        object["metadata"]["annotations"] = json!({ labels::RECONCILE_PAUSED: "true" });
        object
    };
    let Some(was) = &case.was else {
        return answer(api.create(&dry_run(), &dynamic(object(&case.spec))).await);
    };
    let stored = api
        .create(&PostParams::default(), &dynamic(object(was)))
        .await
        .unwrap_or_else(|e| panic!("{}: its start is refused: {e}", case.case));
    let mut update = object(&case.spec);
    update["metadata"]["resourceVersion"] = json!(stored.resource_version());
    let answered = answer(api.replace(&name, &dry_run(), &dynamic(update)).await);
    api.delete(&name, &DeleteParams::default()).await.unwrap();
    answered
}

#[tokio::test]
async fn the_api_server_finds_nothing_to_complain_about_in_the_crds() {
    let client = kubernetes().await;
    let api: Api<CustomResourceDefinition> = Api::all(client);
    for crd in crds().unwrap() {
        let stored = api.get(&crd.name_any()).await.unwrap();
        let found = stored.status.and_then(|s| s.conditions).unwrap_or_default();
        let is = |kind: &str| found.iter().any(|c| c.type_ == kind && c.status == "True");
        assert!(is("Established") && is("NamesAccepted"), "{}: {found:?}", crd.name_any());
        assert!(!is("NonStructuralSchema"), "{}: {found:?}", crd.name_any());
    }
}

// Client-side apply stores a second copy of the whole definition in an annotation.
#[tokio::test]
async fn the_crds_fit_into_the_annotation_of_client_side_apply() {
    let client = kubernetes().await;
    let api: Api<CustomResourceDefinition> = Api::all(client);
    for crd in crds().unwrap() {
        let copy = serde_json::to_string(&crd).unwrap();
        let annotation = json!({ "kubectl.kubernetes.io/last-applied-configuration": copy });
        let patch = Patch::Merge(json!({ "metadata": { "annotations": annotation } }));
        let dry_run = PatchParams { dry_run: true, ..PatchParams::default() };
        let name = crd.name_any();
        api.patch(&name, &dry_run, &patch).await.unwrap_or_else(|e| panic!("{name}: {e}"));
    }
}

// What `kubectl explain` reads.
#[tokio::test]
async fn every_kind_is_described_in_the_servers_openapi() {
    let client = kubernetes().await;
    let mut missing = Vec::new();
    // The API server publishes a new CRD's schema a moment after the CRD is established.
    for _ in 0..60 {
        let document = kube::core::Request::new(format!("/openapi/v3/apis/{GROUP}"))
            .get("v1alpha2", &kube::api::GetParams::default())
            .unwrap();
        let text = client.request_text(document).await.unwrap_or_default();
        let kinds = ["EtcdCluster", "EtcdMember", "EtcdSnapshot", "EtcdDefrag", "EtcdSnapshotSchedule"];
        missing = kinds
            .into_iter()
            .chain(["EtcdDefragPolicy", "EtcdPrefixRestore"])
            .filter(|kind| !text.contains(&format!("io.cozystack.etcd-operator.v1alpha2.{kind}")))
            .collect();
        if missing.is_empty() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    panic!("not described within 30 s: {missing:?}");
}

#[tokio::test]
async fn an_object_with_every_field_comes_back_as_it_was_sent() {
    let scratch = Scratch::new(kubernetes().await, "golden").await;
    let mut wrong = Vec::new();
    for object in golden() {
        let kind = object["kind"].as_str().unwrap();
        let api = scratch.api(kind);
        let mut sent = object.clone();
        sent["metadata"]["annotations"] = json!({ labels::RECONCILE_PAUSED: "true" });
        let name = api.create(&PostParams::default(), &dynamic(sent)).await.unwrap().name_any();
        let status = Patch::Merge(json!({ "status": object["status"] }));
        api.patch_status(&name, &PatchParams::default(), &status).await.unwrap();
        let back = serde_json::to_value(api.get(&name).await.unwrap()).unwrap();
        for part in ["spec", "status"] {
            if back[part] != object[part] {
                wrong.push(format!("{kind}.{part}: sent {}, got {}", object[part], back[part]));
            }
        }
        let expected = match kind {
            "EtcdCluster" => Some((5, 5)),
            "EtcdMember" => Some((1, 1)),
            _ => None,
        };
        if let Some((wanted, actual)) = expected {
            let scale = api.get_scale(&name).await.unwrap();
            let status = scale.status.unwrap_or_default();
            let found = (scale.spec.unwrap_or_default().replicas.unwrap_or_default(), status.replicas);
            if found != (wanted, actual)
                || status.selector.as_deref() != object["status"]["selector"].as_str()
            {
                wrong.push(format!("{kind}: /scale says {found:?} and {:?}", status.selector));
            }
        }
        api.delete(&name, &DeleteParams::default()).await.unwrap();
    }
    scratch.done().await;
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn every_case_ends_as_it_says() {
        let scratch = Scratch::new(kubernetes().await, "cases").await;
        let mut wrong = Vec::new();
        for (number, case) in cases().iter().enumerate() {
            wrong.extend(case.check(&send(&scratch, number, case).await));
        }
        scratch.done().await;
        assert!(wrong.is_empty(), "{} cases went wrong:\n{}", wrong.len(), wrong.join("\n"));
    }

    #[tokio::test]
    async fn the_examples_are_accepted() {
        let scratch = Scratch::new(kubernetes().await, "examples").await;
        for example in etcd_operator_api::examples::all().unwrap() {
            let api = scratch.api(example.manifest["kind"].as_str().unwrap());
            let sent = dynamic(example.manifest.clone());
            api.create(&dry_run(), &sent)
                .await
                .unwrap_or_else(|e| panic!("deploy/examples/{}: {e}", example.file));
        }
        scratch.done().await;
    }
}
