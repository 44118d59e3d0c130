//! Snapshot and restore Pods in a namespace with admission policies, a quota and a LimitRange.

use etcd_operator_api::{EtcdCluster, labels};
use etcd_operator_testbed::{eventually, object};
use k8s_openapi::api::core::v1::{LimitRange, Namespace, PersistentVolumeClaim, Pod, ResourceQuota};
use kube::Api;
use kube::api::{DeleteParams, DynamicObject, Patch, PatchParams, PostParams};
use kube::core::{ApiResource, GroupVersionKind};
use serde_json::{Value, json};

use crate::backup::{complete, create};
use crate::support::converged::converged;
use crate::support::history::History;
use crate::support::{LIMIT, Scene, VERSION, etcd, snapshots};

const GROUP: &str = "admissionregistration.k8s.io";
/// The first ID of a range as OpenShift hands them out.
const USER: i64 = 1_000_600_000;

/// Policies for the Pods of the namespace. One injects containers and fills in missing IDs, as a mesh and OpenShift do. The other
/// demands a label and an ID of the range.
fn policies(namespace: &str) -> Vec<Value> {
    let container = |name: &str, command: &str| {
        format!(
            "Object.spec.containers{{name: '{name}', image: 'busybox:1', command: ['sh', '-c', '{command}'],
                resources: Object.spec.containers.resources{{limits: {{'cpu': '100m'}}}},
                securityContext: Object.spec.containers.securityContext{{allowPrivilegeEscalation: false,
                    capabilities: Object.spec.containers.securityContext.capabilities{{drop: ['ALL']}}}}}}"
        )
    };
    let sidecar = container("istio-proxy", "trap exit TERM; sleep 86400 & wait");
    let init = container("istio-init", "true").replace("spec.containers", "spec.initContainers");
    let add =
        |path: &str, value: &str| format!("JSONPatch{{op: 'add', path: '/spec/{path}', value: {value}}}");
    let init = add("initContainers/0", &init);
    let id = |field: &str| add(&format!("securityContext/{field}"), &USER.to_string());
    let mutations = [
        format!("[{}]", add("containers/0", &sidecar)),
        format!("has(object.spec.initContainers) ? [{init}] : [{}, {init}]", add("initContainers", "[]")),
        format!("has(object.spec.securityContext.runAsUser) ? [] : [{}, {}]", id("runAsUser"), id("fsGroup")),
    ]
    .map(|expression| json!({"patchType": "JSONPatch", "jsonPatch": {"expression": expression}}));
    let pods = json!({"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}},
        "resourceRules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}]});
    let validations = json!([
        {"expression": "has(object.metadata.labels) && 'team' in object.metadata.labels", "message": "no team"},
        {"expression": format!("object.spec.securityContext.runAsUser >= {USER} && object.spec.securityContext.fsGroup >= {USER}")},
    ]);
    [
        ("MutatingAdmissionPolicy", json!({"matchConstraints": pods, "reinvocationPolicy": "Never", "mutations": mutations})),
        ("MutatingAdmissionPolicyBinding", json!({"policyName": namespace})),
        ("ValidatingAdmissionPolicy", json!({"matchConstraints": pods, "validations": validations})),
        ("ValidatingAdmissionPolicyBinding", json!({"policyName": namespace, "validationActions": ["Deny"]})),
    ]
    .map(|(kind, spec)| {
        let version = if kind.starts_with("Mutating") { "v1beta1" } else { "v1" };
        json!({"apiVersion": format!("{GROUP}/{version}"), "kind": kind, "metadata": {"name": namespace}, "spec": spec})
    })
    .into()
}

/// Returns when the API server's answer to a small Pod with these labels has this word.
async fn answers(scene: &Scene, labels: Value, word: &str) {
    let pod = json!({"metadata": {"name": "probe", "labels": labels}, "spec": {
        "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
        "containers": [{"name": "c", "image": "busybox:1", "resources": {"limits": {"cpu": "50m"}},
            "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}}}]}});
    let pod: Pod = serde_json::from_value(pod).unwrap();
    let only_ask = PostParams { dry_run: true, ..PostParams::default() };
    eventually(word, LIMIT, async || {
        let answer = format!("{:?}", scene.api::<Pod>().create(&only_ask, &pod).await);
        if answer.contains(word) { Ok(()) } else { Err(answer) }
    })
    .await
    .unwrap();
}

fn cluster(name: &str, mut spec: Value) -> EtcdCluster {
    json_patch::merge(
        &mut spec,
        &json!({"version": VERSION, "replicas": 1,
        "resources": {"requests": {"cpu": "100m"}, "limits": {"cpu": "1"}}, "additionalMetadata": {"labels": {"team": "a"}}}),
    );
    EtcdCluster::new(name, serde_json::from_value(spec).unwrap())
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn a_snapshot_and_a_restore_succeed_under_a_label_policy_a_quota_a_range_of_user_ids_and_a_sidecar()
    {
        let mut scene = Scene::without_operator("helper-pods").await;
        let namespace = scene.namespace.name().to_owned();
        let store = snapshots::prepare(&scene).await;
        let strict = json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "restricted"}}});
        let namespaces: Api<Namespace> = Api::all(scene.testbed.client());
        namespaces.patch(&namespace, &PatchParams::default(), &Patch::Merge(strict)).await.unwrap();
        for policy in policies(&namespace) {
            scene.testbed.apply(&policy.to_string()).await.unwrap();
        }
        create::<ResourceQuota>(
            &scene,
            json!({"metadata": {"name": "cpu"}, "spec": {"hard": {"limits.cpu": "5"}}}),
        )
        .await;
        let counted = |quota: Option<&ResourceQuota>| {
            quota
                .and_then(|q| q.status.as_ref()?.used.as_ref())
                .map(drop)
                .ok_or_else(|| "not counted yet".to_owned())
        };
        object(scene.api::<ResourceQuota>(), "cpu", "the quota is in force", LIMIT, counted).await.unwrap();
        answers(&scene, json!({"team": "a"}), "istio-proxy").await;
        answers(&scene, json!({}), "no team").await;
        let pods = History::start(scene.api::<Pod>()).await;
        scene.start(&[snapshots::IMAGE]).await;

        scene.create(&cluster("db", json!({"podSecurityContext": {}}))).await;
        converged(&scene, "db", 1, LIMIT).await;
        etcd::ask(&scene, "db", &["put", "key", "value"]).await.unwrap();
        snapshots::snapshot(&scene, &store, "db", "in-bucket").await;
        complete(&scene, "in-bucket").await;
        assert_eq!(scene.requests().filter(|r| r.code == 403).total(), 0);

        println!("a LimitRange demands more than the agent's default");
        scene.expect_refusals();
        let range = json!({"metadata": {"name": "least"}, "spec": {"limits": [{"type": "Container", "min": {"cpu": "100m"}}]}});
        create::<LimitRange>(&scene, range).await;
        answers(&scene, json!({"team": "a"}), "minimum cpu").await;
        let claim = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "testbed-net", "resources": {"requests": {"storage": "1Gi"}}});
        create::<PersistentVolumeClaim>(&scene, json!({"metadata": {"name": "snapshots"}, "spec": claim}))
            .await;
        let spec = json!({"clusterRef": {"name": "db"}, "destination": {"pvc": {"claimName": "snapshots"}}});
        create::<etcd_operator_api::EtcdSnapshot>(
            &scene,
            json!({"metadata": {"name": "on-volume"}, "spec": spec}),
        )
        .await;
        complete(&scene, "on-volume").await;

        println!("another user restores it");
        let source = json!({"pvc": {"claimName": "snapshots", "subPath": "on-volume.db"}});
        let context = json!({"runAsUser": USER + 1, "fsGroup": USER + 1});
        scene
            .create(&cluster(
                "copy",
                json!({"podSecurityContext": context, "bootstrap": {"restore": {"source": source}}}),
            ))
            .await;
        converged(&scene, "copy", 1, LIMIT).await;
        assert_eq!(etcd::ask(&scene, "copy", &["get", "key"]).await.unwrap()["count"], 1);

        println!("another user takes over the data of a member");
        scene
            .edit("db", json!({"spec": {"podSecurityContext": {"runAsUser": USER + 2, "fsGroup": USER}}}))
            .await;
        eventually("the member serves as that user", LIMIT, async || {
            let user = json!(scene.pods().await).to_string().contains(&(USER + 2).to_string());
            let read = if user { etcd::ask(&scene, "db", &["get", "key"]).await? } else { Value::Null };
            if read["count"] == 1 { Ok(()) } else { Err(read.to_string()) }
        })
        .await
        .unwrap();
        eventually("no helper Pod is left", LIMIT, async || match scene.pods().await.len() {
            2 => Ok(()),
            more => Err(format!("{more} Pods")),
        })
        .await
        .unwrap();
        for pod in pods.all().iter().map(|seen| json!(seen.object)) {
            let containers = pod["spec"]["containers"].as_array().unwrap();
            let has = |name: &str| containers.iter().any(|container| container["name"] == name);
            assert!(has("istio-proxy"), "{pod}");
            assert_eq!(pod["metadata"]["labels"][labels::CLUSTER].is_string(), has("etcd"), "{pod}");
        }

        for policy in policies(&namespace) {
            let kind = ApiResource::from_gvk(&GroupVersionKind::gvk(
                GROUP,
                &policy["apiVersion"].as_str().unwrap()[GROUP.len() + 1..],
                policy["kind"].as_str().unwrap(),
            ));
            let all = Api::<DynamicObject>::all_with(scene.testbed.client(), &kind);
            all.delete(&namespace, &DeleteParams::default()).await.unwrap();
        }
        scene.finish().await;
    }
}
