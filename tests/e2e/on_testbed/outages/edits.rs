//! Edits that fail late, and edits that are the cure.

use etcd_operator_api::labels;
use etcd_operator_testbed::eventually;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::{DeleteParams, PostParams};
use serde_json::{Value, json};

use super::{AT_ONCE, followers, writable};
use crate::rollouts::Mutation;
use crate::slow::cloud::Watch;
use crate::support::converged::{converged, rolled_back, wait_condition};
use crate::support::rollout::Rollout;
use crate::support::writer::Writer;
use crate::support::{LIMIT, QUOTA, Scene, resource_quota};

/// Which Pods get the agent, by their annotation `agent`.
#[derive(PartialEq)]
pub(super) enum Inject {
    IfAnnotated,
    UnlessAnnotated,
}

/// Gives new Pods such a container, in the list `containers` or `initContainers`.
pub(super) async fn inject_agent(scene: &Scene, when: Inject, list: &str, fields: &str) -> Mutation {
    let annotated = when == Inject::IfAnnotated;
    let kind = format!("Object.spec.{list}");
    let agent = format!(
        "{kind}{{name: 'agent', image: 'busybox:1', {fields}, securityContext: {kind}.securityContext{{\
         allowPrivilegeEscalation: false, capabilities: {kind}.securityContext.capabilities{{drop: ['ALL']}}}}}}"
    );
    let expression = format!(
        "(has(object.metadata.annotations) && 'agent' in object.metadata.annotations) != {annotated} ? [] : \
         (has(object.spec.{list}) ? [] : [JSONPatch{{op: 'add', path: '/spec/{list}', value: []}}]) \
         + [JSONPatch{{op: 'add', path: '/spec/{list}/-', value: {agent}}}]"
    );
    let policy = Mutation::set(&scene.testbed, scene.namespace.name(), &expression).await;
    let mut probe = scene.pods().await.remove(0);
    let annotations = annotated.then(|| json!({"agent": "on"}));
    probe.metadata = serde_json::from_value(json!({"name": "probe", "annotations": annotations})).unwrap();
    eventually("the policy is in force", LIMIT, async || {
        let dry_run = PostParams { dry_run: true, ..PostParams::default() };
        let pod = scene.api::<Pod>().create(&dry_run, &probe).await.map_err(|e| e.to_string())?;
        json!(pod.spec).to_string().contains(r#"["false"]"#).then_some(()).ok_or("no agent".to_owned())
    })
    .await
    .unwrap();
    policy
}

/// Annotates the Pods, which restarts none of them. Then a member loses its Pod.
async fn evicted_with_an_agent(scene: &Scene, pending_timeout: u32) -> Mutation {
    Watch::form(scene, 3, json!({"updateStrategy": {"pendingTimeoutSeconds": pending_timeout}})).await;
    let (policy, roll) = (
        inject_agent(scene, Inject::IfAnnotated, "initContainers", "command: ['false']").await,
        Rollout::watch(scene).await,
    );
    scene.edit("db", json!({"spec": {"additionalMetadata": {"annotations": {"agent": "on"}}}})).await;
    for pod in scene.pods().await {
        let is_annotated = |pod: &Pod| pod.annotations().contains_key("agent");
        scene.wait_within(&pod.name_any(), "the annotation", LIMIT, is_annotated).await;
    }
    converged(scene, "db", 3, LIMIT).await;
    assert_eq!(roll.made(), 0);
    let evicted = followers(scene).await[0].name_any();
    scene.api::<Pod>().delete(&evicted, &DeleteParams::default()).await.unwrap();
    wait_condition(scene, "db", ["Degraded", "True", "PodCannotStart", "injected container agent"]).await;
    policy
}

fn without_agent() -> Value {
    json!({"spec": {"additionalMetadata": null}})
}

#[tokio::test]
async fn a_member_whose_injected_agent_fails_goes_back() {
    let scene = Scene::new("agent-fails").await;
    let _policy = evicted_with_an_agent(&scene, 30).await;
    rolled_back(&scene, "injected container agent", 3).await;
    scene.edit("db", without_agent()).await;
    converged(&scene, "db", 3, LIMIT).await;
    scene.finish().await;
}

#[tokio::test]
async fn an_annotation_that_is_taken_back_frees_the_member_that_it_keeps_down() {
    let scene = Scene::new("agent-reverted").await;
    let _policy = evicted_with_an_agent(&scene, 900).await;
    scene.edit("db", without_agent()).await;
    converged(&scene, "db", 3, LIMIT).await;
    scene.finish().await;
}

#[tokio::test]
async fn the_only_member_goes_back_from_a_sidecar_that_is_never_ready() {
    let scene = Scene::new("sidecar").await;
    Watch::form(&scene, 1, json!({})).await;
    let fields = "command: ['sh', '-c', 'trap exit TERM; sleep 9999 & wait'], readinessProbe: \
        Object.spec.containers.readinessProbe{exec: Object.spec.containers.readinessProbe.exec{command: ['false']}}";
    let _policy = inject_agent(&scene, Inject::IfAnnotated, "containers", fields).await;
    let edit = json!({"additionalMetadata": {"annotations": {"agent": "on"}}, "resources": {"requests": {"cpu": "20m"}}});
    scene.edit("db", json!({ "spec": edit })).await;
    rolled_back(&scene, "injected container agent is not Ready", 1).await;
    writable(&scene).await;
    scene.edit("db", without_agent()).await;
    converged(&scene, "db", 1, LIMIT).await;
    scene.finish().await;
}

/// Scales three members to five, for which there is no room until the edit has reached the three.
async fn grows_after(scene: Scene, watch: Watch, obstacle: &str, edit: Value) {
    let writer = Writer::start(&scene, "db").await;
    scene.scale("db", 5).await;
    wait_condition(&scene, "db", ["Degraded", "True", obstacle, ""]).await;
    scene.edit("db", json!({ "spec": edit })).await;
    converged(&scene, "db", 5, 3 * LIMIT).await;
    writer.finish(&scene).await;
    watch.finish(scene).await;
}

#[tokio::test]
async fn a_relaxed_anti_affinity_reaches_the_members_that_keep_a_new_one_out() {
    let scene = Scene::new("relaxed").await;
    let apart =
        json!([{"topologyKey": labels::HOSTNAME, "labelSelector": {"matchLabels": {labels::CLUSTER: "db"}}}]);
    let affinity = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": apart}});
    let watch = Watch::form(&scene, 3, json!({ "affinity": affinity })).await;
    grows_after(scene, watch, "PodUnschedulable", json!({"affinity": null})).await;
}

#[tokio::test]
async fn smaller_requests_are_not_blamed_for_the_resource_quota_that_they_make_room_in() {
    let mut scene = Scene::new("halved").await;
    scene.expect_refusals();
    let requests = |memory: &str| json!({"resources": {"requests": {"memory": memory}}});
    let watch = Watch::form(&scene, 3, requests("128Mi")).await;
    resource_quota(&scene, QUOTA, json!({"requests.memory": "384Mi"})).await;
    grows_after(scene, watch, "ObjectRefused", requests("64Mi")).await;
}

#[tokio::test]
async fn a_label_does_not_repeat_the_outage_of_a_single_member() {
    let scene = Scene::new("label-once").await;
    Watch::form(&scene, 1, json!({"updateStrategy": {"pendingTimeoutSeconds": 20}})).await;
    scene.edit("db", json!({"spec": {"nodeSelector": {"pool": "none"}}})).await;
    rolled_back(&scene, "Pending", 1).await;
    let (roll, member) = (Rollout::watch(&scene).await, scene.members().await[0].name_any());
    scene.edit("db", json!({"spec": {"additionalMetadata": {"labels": {"team": "blue"}}}})).await;
    scene.wait_within(&member, "the label", LIMIT, |pod: &Pod| pod.labels().contains_key("team")).await;
    tokio::time::sleep(AT_ONCE).await;
    rolled_back(&scene, "Pending", 1).await;
    assert_eq!(roll.made(), 0);
    writable(&scene).await;
    scene.finish().await;
}
