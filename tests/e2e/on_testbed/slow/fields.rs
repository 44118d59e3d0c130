//! A seeded sample of the edits of `tests/fields` on a real Kubernetes, which also decides what a bad value is.

#[path = "../../../fields/edits.rs"]
#[allow(dead_code, reason = "shared with tests/fields")]
mod edits;
#[path = "../../../fields/outcome.rs"]
mod outcome;

use etcd_operator_api::{EtcdCluster, EtcdMember};
use etcd_operator_testbed::eventually;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{ApiResource, DynamicObject, ListParams, Patch, PatchParams};
use kube::{Api, Resource};
use rand::{SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _, seq::SliceRandom as _};
use serde_json::{Value, json};

use crate::support::{LIMIT, SETTLE, Scene};
use edits::{CASES, NAME, any_matches, fields, manifest, matches, seed};
use outcome::Outcome;

const SAMPLE: usize = 6;

/// These need images or Secrets that the testbed lacks, and have tests of their own.
const SKIPPED: [&str; 4] = ["*.version", "*.tls*", "*.auth*", "*.restoreInPlace*"];

fn api<K: Resource<DynamicType = (), Scope = NamespaceResourceScope>>(scene: &Scene) -> Api<DynamicObject> {
    Api::namespaced_with(scene.testbed.client(), scene.namespace.name(), &ApiResource::erase::<K>(&()))
}

/// Whether the API server has accepted the spec.
async fn apply(scene: &Scene, specs: &Value) -> bool {
    let (params, cluster) =
        (PatchParams::apply("test").force(), Patch::Apply(manifest(specs, "EtcdCluster")));
    match api::<EtcdCluster>(scene).patch(NAME, &params, &cluster).await {
        Err(kube::Error::Api(status)) if status.code == 422 => false,
        other => other.map(|_| true).unwrap(),
    }
}

async fn outcome(scene: &Scene) -> Outcome {
    let kinds = [
        ("EtcdCluster", api::<EtcdCluster>(scene)),
        ("EtcdMember", api::<EtcdMember>(scene)),
        ("Pod", api::<Pod>(scene)),
        ("PersistentVolumeClaim", api::<PersistentVolumeClaim>(scene)),
        ("Service", api::<Service>(scene)),
        ("PodDisruptionBudget", api::<PodDisruptionBudget>(scene)),
        ("Secret", api::<Secret>(scene)),
    ];
    let mut objects = Vec::new();
    for (kind, api) in kinds {
        for object in api.list(&ListParams::default()).await.unwrap() {
            // The items of a built-in list have no kind.
            let mut object = json!(object);
            object["kind"] = json!(kind);
            objects.push(object);
        }
    }
    Outcome::of(&objects.iter().collect::<Vec<_>>())
}

/// Waits until the cluster is Ready. If `may_refuse`, a reason why it is not will do.
async fn wait(scene: &Scene, what: &str, may_refuse: bool) -> Outcome {
    let ends = async || {
        let now = outcome(scene).await;
        // A member that is restarting makes the cluster Degraded too.
        let is_refused = may_refuse && now.refusal().is_some_and(|reason| reason != "MembersUnhealthy");
        if now.is_ready() || is_refused { Ok(now) } else { Err(now.conditions()) }
    };
    eventually(what, LIMIT, ends).await.unwrap()
}

/// Labels and the PDB may follow a moment after Ready.
async fn assert_same(edited: &Scene, created: &Scene, edit: &str) {
    let same = async || {
        let differences = outcome(edited).await.differences(&outcome(created).await, edit);
        if differences.is_empty() { Ok(()) } else { Err(differences.join("\n")) }
    };
    eventually(&format!("the same objects after {edit}"), SETTLE, same).await.unwrap();
}

#[tokio::test]
async fn an_edited_cluster_equals_a_new_one_or_gives_a_reason_and_heals() {
    let mut rng = StdRng::seed_from_u64(seed());
    let mut all = fields();
    all.retain(|field| field.name.starts_with("EtcdCluster.") && !any_matches(&CASES.immutable, &field.name));
    all.retain(|field| !SKIPPED.iter().any(|pattern| matches(pattern, &field.name)));
    all.shuffle(&mut rng);
    // One field for each property of the spec, or the sample would be little but `affinity`.
    let mut seen = std::collections::BTreeSet::new();
    all.retain(|field| seen.insert(field.name.split(['.', '[']).nth(1).map(str::to_owned)));
    all.shuffle(&mut rng);

    let start = &CASES.starts["plain"];
    let unedited = Scene::new("fields").await;
    assert!(apply(&unedited, start).await);
    let mut compared = 0;
    for field in all.iter().take(SAMPLE) {
        let value = field.values.choose(&mut rng).unwrap();
        let (what, specs) = (format!("{}={value}", field.name), field.set(start, value));
        let mut edited = Scene::new("fields-edited").await;
        edited.expect_refusals();
        assert!(apply(&edited, start).await);
        wait(&edited, "the start is Ready", false).await;
        if apply(&edited, &specs).await {
            let outcome = wait(&edited, &format!("{what} is reached or refused"), true).await;
            println!("{what}: {}", outcome.refusal().unwrap_or("reached"));
            if outcome.is_ready() {
                let created = Scene::new("fields-created").await;
                assert!(apply(&created, &specs).await);
                wait(&created, &format!("a cluster with {what} is Ready"), false).await;
                assert_same(&edited, &created, &what).await;
                compared += 1;
                created.finish().await;
            }
            assert!(apply(&edited, start).await);
            wait(&edited, &format!("{what} is taken back"), false).await;
            assert_same(&edited, &unedited, &format!("{}=start", field.name)).await;
        } else {
            println!("{what}: refused by the CRD");
        }
        edited.finish().await;
    }
    assert!(compared > 0, "every edit of the sample was refused");
    unedited.finish().await;
}
