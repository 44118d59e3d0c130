//! Evictions with the real disruption controller: what the PDB allows, and the order in which the PDB and the labels change.

use etcd_operator_api::{EtcdMember, conditions, labels};
use etcd_operator_testbed::object;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt as _;
use kube::api::{EvictParams, Patch, PatchParams};
use serde_json::json;

use crate::support::converged::{converged, wait_condition};
use crate::support::history::History;
use crate::support::identity::{identities, pod};
use crate::support::{LIMIT, Scene, membership_log};

/// Tries to evict a Pod, once, and returns the code of the answer.
pub(crate) async fn evict(scene: &Scene, name: &str) -> u16 {
    match scene.api::<Pod>().evict(name, &EvictParams::default()).await {
        Ok(_) => 201,
        Err(kube::Error::Api(status)) => status.code,
        Err(error) => panic!("{error}"),
    }
}

/// Waits until the disruption controller has counted `expected` Pods and lets `allowed` go.
pub(crate) async fn counted(scene: &Scene, floor: i32, expected: i32, allowed: i32) {
    let what = format!("{expected} Pods counted, {floor} kept, {allowed} allowed");
    object(scene.api::<PodDisruptionBudget>(), "db", &what, LIMIT, |budget: Option<&PodDisruptionBudget>| {
        let budget = budget.ok_or("there is no budget")?;
        let kept = budget.spec.as_ref().and_then(|s| s.min_available.clone());
        let status = budget.status.clone().unwrap_or_default();
        let condition = status.conditions.iter().flatten().find(|c| c.type_ == "DisruptionAllowed");
        let right = kept == Some(IntOrString::Int(floor))
            && (status.expected_pods, status.current_healthy) == (expected, expected)
            && (status.desired_healthy, status.disruptions_allowed) == (floor, allowed)
            && condition.is_some_and(|c| c.reason != "SyncFailed" && (c.status == "True") == (allowed > 0));
        if right { Ok(()) } else { Err(format!("{kept:?} {status:?}")) }
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn the_only_member_is_not_evicted_and_the_condition_says_what_to_do() {
    let scene = Scene::new("single").await;
    scene.aged_cluster("db", 1).await;
    counted(&scene, 1, 1, 0).await;
    wait_condition(
        &scene,
        "db",
        [conditions::DISRUPTIONS_ALLOWED, "False", "BudgetBlocksDrain", "--disable-eviction"],
    )
    .await;
    let name = scene.pods().await[0].name_any();
    let before = pod(&scene, &name).await;
    assert_eq!(evict(&scene, &name).await, 429);
    assert_eq!(pod(&scene, &name).await, before, "it stays");
    scene.finish().await;
}

#[tokio::test]
async fn a_second_pdb_is_named_as_the_reason_why_a_restart_waits() {
    let mut scene = Scene::new("two-pdbs").await;
    scene.expect_refusals();
    scene.aged_cluster("db", 3).await;
    counted(&scene, 2, 3, 1).await;
    let second = json!({"metadata": {"name": "all"}, "spec": {"minAvailable": 1, "selector": {}}});
    let budgets = scene.api::<PodDisruptionBudget>();
    budgets.create(&Default::default(), &serde_json::from_value(second).unwrap()).await.unwrap();
    scene.annotate("db", labels::RESTARTED_AT, Some("noon")).await;
    wait_condition(&scene, "db", [conditions::DEGRADED, "True", "ObjectRefused", "exclude the members"])
        .await;
    scene.finish().await;
}

/// The resource version of the first state, at or after `from`, for which `is` holds.
fn first<
    K: kube::Resource
        + Clone
        + std::fmt::Debug
        + Send
        + Sync
        + k8s_openapi::serde::de::DeserializeOwned
        + 'static,
>(
    history: &History<K>,
    name: &str,
    is: impl Fn(&K) -> bool,
) -> u64
where
    K::DynamicType: Default,
{
    let states = history.of(name);
    states.iter().find(|s| is(&s.object)).unwrap_or_else(|| panic!("{name} was never so")).version()
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn the_disruption_controller_counts_three_voters_and_lets_one_go_also_after_an_edit() {
        let scene = Scene::new("budget").await;
        scene.aged_cluster("db", 3).await;
        counted(&scene, 2, 3, 1).await;
        wait_condition(&scene, "db", [conditions::DISRUPTIONS_ALLOWED, "True", "BudgetLeavesQuorum", ""])
            .await;
        let edit = json!({"spec": {"minAvailable": null, "maxUnavailable": 3, "unhealthyPodEvictionPolicy": "AlwaysAllow"}});
        let budgets = scene.api::<PodDisruptionBudget>();
        budgets.patch("db", &PatchParams::default(), &Patch::Merge(edit)).await.unwrap();
        counted(&scene, 2, 3, 1).await;
        let is_repaired = |budget: &PodDisruptionBudget| {
            budget
                .spec
                .as_ref()
                .is_some_and(|s| s.max_unavailable.is_none() && s.unhealthy_pod_eviction_policy.is_none())
        };
        scene.wait("db", "the added fields are removed", is_repaired).await;
        scene.finish().await;
    }
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn a_voter_is_labelled_after_the_floor_rose_and_the_floor_falls_after_one_has_lost_its_label() {
        let scene = Scene::new("order").await;
        scene.aged_cluster("db", 3).await;
        let pods = History::<Pod>::start(scene.api()).await;
        let budgets = History::<PodDisruptionBudget>::start(scene.api()).await;
        let old = identities(&scene).await;
        scene.scale("db", 4).await;
        converged(&scene, "db", 4, LIMIT).await;
        let new =
            scene.members().await.into_iter().map(|m| m.name_any()).find(|m| !old.contains_key(m)).unwrap();
        let floor = |n| {
            move |b: &PodDisruptionBudget| {
                b.spec.as_ref().and_then(|s| s.min_available.clone()) == Some(IntOrString::Int(n))
            }
        };
        let labelled = |p: &Pod| p.labels().get(labels::ROLE).is_some_and(|role| role == labels::ROLE_VOTER);
        assert!(!labelled(&pods.of(&new)[0].object), "a learner has no label");
        assert!(first(&budgets, "db", floor(3)) < first(&pods, &new, labelled), "the floor first");

        let shrinking = History::<PodDisruptionBudget>::start(scene.api()).await;
        scene.scale("db", 3).await;
        converged(&scene, "db", 3, LIMIT).await;
        let left: Vec<String> = scene
            .api::<EtcdMember>()
            .list(&Default::default())
            .await
            .unwrap()
            .items
            .iter()
            .map(|m| m.name_any())
            .collect();
        let victim = old.keys().chain([&new]).find(|m| !left.contains(m)).unwrap();
        let states = pods.of(victim);
        // The PDB counts neither an evicted Pod nor one without the label.
        let counts = |p: &Pod| labelled(p) && p.metadata.deletion_timestamp.is_none();
        let out = states.iter().rev().take_while(|s| !counts(&s.object)).last().expect("it still counts");
        let evicted =
            scene.requests().filter(|r| r.resource.contains("eviction") && r.code < 300).total() > 0;
        let stays = out.object.metadata.deletion_timestamp.is_none();
        assert!(evicted || stays, "it was deleted with its label: {states:#?}");
        assert!(out.version() < first(&shrinking, "db", floor(2)), "the Pod first");
        membership_log::check(&scene, &[]);
        scene.finish().await;
    }
}
