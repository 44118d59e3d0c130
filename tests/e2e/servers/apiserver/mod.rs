//! The Kubernetes adapter against a real kube-apiserver, for the defaulting and validation that the fake does not have.

mod admission;
pub(crate) mod server;

use std::time::Duration;

use etcd_operator_api::{EtcdCluster, EtcdMember, ObservedClusterSpec, Reason, labels};
use etcd_operator_core::{
    ids::Uid,
    time::Time,
    view::{JoinInstruction, ObjectState, PdbState, ServiceKind},
};
use etcd_operator_failpoints::Failpoint;
use etcd_operator_kubernetes::{
    access::{
        reader::Reader,
        writer::{Created, Deleted, Target, Writer},
    },
    cache::{Kind, Stores, WatchEvent},
    client::{error::ApiFailure, events::Events, limit::CallLimiter, patch},
    convert::observed,
    leader::{
        lease::{LeaseLoop, Ownership},
        other_operators::acquire_exclusive,
        settings::LeaseSettings,
    },
    resources::{
        self, NewMember, PodSettings,
        owned::{self, OwnedKind as _},
        pdb,
        service::service,
    },
};
use etcd_operator_test_support::ROOT;
use k8s_openapi::api::{
    admissionregistration::v1::ValidatingAdmissionPolicy,
    coordination::v1::Lease,
    core::v1::{Pod, Service},
    events::v1::Event,
    policy::v1::PodDisruptionBudget,
    rbac::v1::{ClusterRole, ClusterRoleBinding},
};
use kube::{
    Api, Client, ResourceExt,
    api::{Patch, PatchParams, PostParams},
};
use serde_json::{Value, json};
use server::Server;
use tokio::time::timeout;

const SOON: Duration = Duration::from_secs(20);

fn calls() -> CallLimiter {
    CallLimiter::new(50, || {})
}

struct Bench {
    server: std::sync::Arc<Server>,
    client: Client,
    writer: Writer,
    namespace: String,
}

impl Bench {
    async fn new(namespace: &str) -> Self {
        let server = Server::shared();
        let client = server.client();
        let writer = Writer::new(client.clone(), Ownership::without_lease(), calls());
        let namespace = server.namespace(namespace).await;
        Self { server, client, writer, namespace }
    }

    async fn cluster(&self, spec: Value) -> EtcdCluster {
        let cluster = serde_json::from_value(json!({
            "apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdCluster",
            "metadata": {"name": "db", "namespace": self.namespace}, "spec": spec}))
        .unwrap();
        self.api().create(&PostParams::default(), &cluster).await.unwrap()
    }

    fn api<K>(&self) -> Api<K>
    where
        K: kube::Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    async fn member(&self, cluster: &EtcdCluster) -> EtcdMember {
        let target = ObservedClusterSpec::from(&cluster.spec);
        let new = NewMember { name: "db-x7k2p", seed: true };
        let member = resources::member(cluster, &target, new).unwrap();
        match self.writer.create(Failpoint::CreateMember, &member).await.unwrap() {
            Created::New(member) => member,
            Created::Exists => panic!("it exists"),
        }
    }

    async fn pod(&self, member: &EtcdMember) -> Pod {
        let instruction = JoinInstruction::New { initial_cluster: member.spec.initial_cluster.clone() };
        let pod = resources::pod(member, &PodSettings::default(), &instruction).unwrap();
        match self.writer.create(Failpoint::CreatePod, &pod).await.unwrap() {
            Created::New(pod) => pod,
            Created::Exists => panic!("it exists"),
        }
    }
}

fn full() -> Value {
    json!({
        "version": "3.6.18",
        "storage": {"size": "20Gi", "storageClassName": ""},
        "resources": {"requests": {"cpu": "2"}, "limits": {"memory": "4Gi"}},
        "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
            {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {labels::CLUSTER: "db"}}}]}},
        "topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "topology.kubernetes.io/zone",
            "whenUnsatisfiable": "DoNotSchedule"}],
        "imagePullSecrets": [{"name": "registry"}],
        "options": {"quotaBackendBytes": 8589934592_i64, "autoCompactionRetention": "1h", "snapshotCount": 5000},
        "tolerations": [{"key": "etcd", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 30}],
        "nodeSelector": {"disk": "nvme"}, "priorityClassName": "system-cluster-critical",
        "additionalMetadata": {"labels": {"team": "a"}, "annotations": {"note": "b"}},
    })
}

#[tokio::test]
async fn every_object_that_is_built_is_accepted_under_the_restricted_standard() {
    for (namespace, spec) in [("plain", json!({"version": "3.6.18"})), ("full", full())] {
        let bench = Bench::new(namespace).await;
        let cluster = bench.cluster(spec).await;
        for kind in [ServiceKind::Headless, ServiceKind::Client] {
            let extra = cluster.spec.additional_metadata.as_ref();
            let wanted = service(&cluster, kind, extra).unwrap();
            assert!(
                matches!(bench.writer.create(Failpoint::CreateObject, &wanted).await, Ok(Created::New(_))),
                "{kind:?}"
            );
        }
        let member = bench.member(&cluster).await;
        let pvc = resources::pvc(&member).unwrap();
        assert!(matches!(bench.writer.create(Failpoint::CreatePvc, &pvc).await, Ok(Created::New(_))));
        let pod = bench.pod(&member).await;
        // What comes back is what a look will see.
        let seen = observed::pod(&pod, &member);
        assert!(seen.ours && seen.labels_correct && !seen.voter_label);
        assert_eq!(seen.instruction.map(|i| i.state()), Some("new"));
        assert_eq!(bench.writer.create(Failpoint::CreatePvc, &pvc).await, Ok(Created::Exists));
    }
}

#[tokio::test]
async fn a_service_as_stored_has_not_drifted_and_every_edit_takes_one_repair() {
    let bench = Bench::new("drift").await;
    let cluster = bench.cluster(json!({"version": "3.6.18"})).await;
    let owner = cluster.uid().unwrap();
    let services: Api<Service> = bench.api();
    let edits = [
        json!({"spec": {"selector": {"extra": "key"}}}),
        json!({"spec": {"selector": null}}),
        json!({"spec": {"ports": [{"name": "client", "port": 2379, "targetPort": 1}]}}),
        json!({"spec": {"publishNotReadyAddresses": null}}),
        json!({"metadata": {"labels": {labels::MANAGED_BY: null, "foreign": "stays"}}}),
    ];
    for kind in [ServiceKind::Headless, ServiceKind::Client] {
        let wanted = service(&cluster, kind, None).unwrap();
        let Ok(Created::New(stored)) = bench.writer.create(Failpoint::CreateObject, &wanted).await else {
            panic!("{kind:?}")
        };
        assert_eq!(owned::state(Some(&stored), &wanted, &owner), ObjectState::UpToDate, "{stored:?}");
        let mut all = edits.to_vec();
        if kind == ServiceKind::Client {
            all.push(json!({"spec": {"type": "NodePort"}}));
        }
        for edit in all {
            let edited = services
                .patch(&wanted.name_any(), &PatchParams::default(), &Patch::Merge(&edit))
                .await
                .unwrap();
            let Some(repair) = Service::repair(&edited, &wanted) else {
                // Absent and false are the same to the API server.
                assert!(edit["spec"]["publishNotReadyAddresses"].is_null(), "{edit}");
                continue;
            };
            let target = Target::of(&edited).unwrap();
            let repaired =
                bench.writer.patch::<Service>(Failpoint::RepairObject, &target, repair).await.unwrap();
            assert_eq!(Service::repair(&repaired, &wanted), None, "{edit}: a second repair would follow");
        }
        let last = services.get(&wanted.name_any()).await.unwrap();
        assert_eq!(last.labels()["foreign"], "stays");
    }
}

#[tokio::test]
async fn a_pdb_as_stored_has_not_drifted_and_every_edit_takes_one_repair() {
    let bench = Bench::new("budget").await;
    let cluster = bench.cluster(json!({"version": "3.6.18"})).await;
    let owner = cluster.uid().unwrap();
    let wanted = pdb::disruption_budget(&cluster, 2, None).unwrap();
    let mut old = wanted.clone();
    let spec = old.spec.as_mut().unwrap();
    spec.max_unavailable = spec.min_available.take();
    assert!(matches!(bench.writer.create(Failpoint::CreatePdb, &old).await, Ok(Created::New(_))));
    assert_eq!(bench.writer.create(Failpoint::CreatePdb, &wanted).await, Ok(Created::Exists));
    let right = PdbState::Present { min_available: 2, right: true };
    let pdbs: Api<PodDisruptionBudget> = bench.api();
    for edit in [
        json!({}),
        json!({"spec": {"minAvailable": null, "maxUnavailable": "30%"}}),
        json!({"spec": {"unhealthyPodEvictionPolicy": "AlwaysAllow"}}),
        json!({"spec": {"selector": {"matchLabels": {labels::ROLE: null}}}}),
        json!({"metadata": {"labels": {labels::MANAGED_BY: null, "foreign": "stays"}}}),
    ] {
        let patch = Patch::Merge(&edit);
        let edited = pdbs.patch("db", &PatchParams::default(), &patch).await.unwrap();
        assert_ne!(pdb::state(Some(&edited), &wanted, &owner), right, "{edit}");
        let repair = PodDisruptionBudget::repair(&edited, &wanted).unwrap();
        let repaired = bench
            .writer
            .patch::<PodDisruptionBudget>(Failpoint::PatchPdb, &Target::of(&edited).unwrap(), repair)
            .await
            .unwrap();
        assert_eq!(pdb::state(Some(&repaired), &wanted, &owner), right, "{edit}");
        assert_eq!(
            PodDisruptionBudget::repair(&repaired, &wanted),
            None,
            "{edit}: a second repair would follow"
        );
    }
    let last = pdbs.get("db").await.unwrap();
    assert_eq!(last.labels()["foreign"], "stays");
    let stale = Target { resource_version: "1".into(), ..Target::of(&last).unwrap() };
    assert!(matches!(
        bench.writer.delete::<PodDisruptionBudget>(Failpoint::DeletePdb, &stale).await,
        Err(ApiFailure::Conflict(_))
    ));
    assert_eq!(
        bench.writer.delete::<PodDisruptionBudget>(Failpoint::DeletePdb, &Target::of(&last).unwrap()).await,
        Ok(Deleted::Requested)
    );
}

#[tokio::test]
async fn a_write_hits_only_the_version_that_was_read() {
    let bench = Bench::new("versions").await;
    let cluster = bench.cluster(json!({"version": "3.6.18"})).await;
    let member = bench.member(&cluster).await;
    let pod = bench.pod(&member).await;
    let read = Target::of(&pod).unwrap();
    let change = json!({"metadata": {"labels": {labels::ROLE: "voter"}}});
    let patched = bench.writer.patch::<Pod>(Failpoint::PatchPod, &read, change.clone()).await.unwrap();
    assert_eq!(patched.labels()[labels::ROLE], "voter");
    let stale = bench.writer.patch::<Pod>(Failpoint::PatchPod, &read, change.clone()).await;
    assert!(matches!(stale, Err(ApiFailure::Conflict(_))), "{stale:?}");
    let stale = bench.writer.delete::<Pod>(Failpoint::DeletePod, &read).await;
    assert!(matches!(stale, Err(ApiFailure::Conflict(_))), "{stale:?}");

    let fresh = Target::of(&patched).unwrap();
    let other = Target { uid: "00000000-0000-4000-8000-000000000000".into(), ..fresh.clone() };
    let wrong = bench.writer.delete::<Pod>(Failpoint::DeletePod, &other).await;
    assert!(matches!(wrong, Err(ApiFailure::Conflict(_))), "{wrong:?}");

    assert_eq!(bench.writer.delete::<Pod>(Failpoint::DeletePod, &fresh).await, Ok(Deleted::Requested));
    assert_eq!(bench.writer.delete::<Pod>(Failpoint::DeletePod, &fresh).await, Ok(Deleted::Gone));
    assert_eq!(
        bench.writer.patch::<Pod>(Failpoint::PatchPod, &fresh, change).await,
        Err(ApiFailure::NotFound)
    );
    let missing = Reader::new(bench.client.clone(), calls()).get::<Pod>(&bench.namespace, "db-x7k2p").await;
    assert_eq!(missing, Ok(None));

    // Made anew under the same name: what was read before is another object.
    bench.pod(&member).await;
    let change = json!({"metadata": {"labels": {labels::ROLE: "voter"}}});
    let former = bench.writer.patch::<Pod>(Failpoint::PatchPod, &fresh, change).await;
    assert!(matches!(former, Err(ApiFailure::Conflict(_))), "{former:?}");
    let former = bench.writer.delete::<Pod>(Failpoint::DeletePod, &fresh).await;
    assert!(matches!(former, Err(ApiFailure::Conflict(_))), "{former:?}");
}

#[tokio::test]
async fn a_late_eviction_spares_the_next_pod_of_that_name() {
    let bench = Bench::new("evictions").await;
    let member = bench.member(&bench.cluster(json!({"version": "3.6.18"})).await).await;
    let first = Target::of(&bench.pod(&member).await).unwrap();
    assert_eq!(bench.writer.evict_pod(&first, None).await, Ok(Deleted::Requested));
    assert_eq!(bench.writer.evict_pod(&first, None).await, Ok(Deleted::Gone));
    let next = bench.pod(&member).await;
    // For a Pod that is Pending, the API server retries the conflict for ten seconds.
    let running = Patch::Merge(json!({"status": {"phase": "Running"}}));
    bench.api::<Pod>().patch_status(&first.name, &PatchParams::default(), &running).await.unwrap();
    let late = bench.writer.evict_pod(&first, None).await;
    assert!(matches!(late, Err(ApiFailure::Conflict(_))), "{late:?}");
    assert_eq!(bench.api::<Pod>().get(&first.name).await.unwrap().uid(), next.uid());
}

#[tokio::test]
async fn a_refused_write_is_not_ambiguous() {
    let bench = Bench::new("refusals").await;
    let cluster = bench.cluster(json!({"version": "3.6.18"})).await;
    let member = bench.member(&cluster).await;
    let target = Target::of(&member).unwrap();
    let invalid = bench
        .writer
        .patch::<EtcdMember>(Failpoint::PatchMember, &target, json!({"spec": {"version": "new"}}))
        .await;
    assert!(matches!(invalid, Err(ApiFailure::Invalid(_))), "{invalid:?}");
    let instruction = JoinInstruction::New { initial_cluster: "a=b".into() };
    let mut privileged = resources::pod(&member, &PodSettings::default(), &instruction).unwrap();
    privileged.spec.as_mut().unwrap().host_network = Some(true);
    let forbidden = bench.writer.create(Failpoint::CreatePod, &privileged).await;
    assert!(matches!(forbidden, Err(ApiFailure::Forbidden(_))), "{forbidden:?}");
    let mut elsewhere = resources::pvc(&member).unwrap();
    elsewhere.metadata.namespace = Some("no-such-namespace".into());
    assert_eq!(bench.writer.create(Failpoint::CreatePvc, &elsewhere).await, Err(ApiFailure::NotFound));
}

#[tokio::test]
async fn our_finalizer_comes_with_the_member_and_goes_without_taking_another_along() {
    let bench = Bench::new("finalizers").await;
    let cluster = bench.cluster(json!({"version": "3.6.18"})).await;
    let member = bench.member(&cluster).await;
    assert_eq!(member.finalizers(), [labels::MEMBER_FINALIZER]);
    let members: Api<EtcdMember> = bench.api();
    let other = json!({"metadata": {"finalizers": [labels::MEMBER_FINALIZER, "example.com/other"]}});
    members.patch("db-x7k2p", &PatchParams::default(), &Patch::Merge(&other)).await.unwrap();
    let raced = bench.writer.release_member(&member).await;
    assert!(matches!(raced, Err(ApiFailure::Conflict(_))), "{raced:?}");

    let read = members.get("db-x7k2p").await.unwrap();
    assert_eq!(
        bench.writer.delete::<EtcdMember>(Failpoint::DeleteMember, &Target::of(&read).unwrap()).await,
        Ok(Deleted::Requested)
    );
    let leaving = members.get("db-x7k2p").await.unwrap();
    assert!(observed::member(&leaving).deleting.is_some());
    bench.writer.release_member(&leaving).await.unwrap();
    let kept = members.get("db-x7k2p").await.unwrap();
    assert_eq!(kept.finalizers(), ["example.com/other"]);
}

#[tokio::test]
async fn a_status_comes_back_as_it_was_written_and_is_not_written_again() {
    let bench = Bench::new("status").await;
    let cluster = bench.cluster(full()).await;
    let mut status = cluster.status_or_default();
    status.observed = Some(ObservedClusterSpec::from(&cluster.spec));
    status.cluster_id = Some("fffffffffffffffe".into());
    status.ready_members = 3;
    etcd_operator_api::conditions::upsert(
        &mut status.conditions,
        etcd_operator_api::conditions::AVAILABLE,
        etcd_operator_api::conditions::Status::True,
        Reason::QuorumHealthy,
        "all 3 voters serve",
        cluster.metadata.generation,
        &k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(
            k8s_openapi::jiff::Timestamp::from_second(1_767_225_600).unwrap(),
        ),
    );
    let change = patch::diff_of(cluster.status.as_ref(), &status).unwrap().unwrap();
    let target = Target::of(&cluster).unwrap();
    let written =
        bench.writer.patch_status::<EtcdCluster>(Failpoint::ClusterStatus, &target, change).await.unwrap();
    assert_eq!(patch::diff_of(written.status.as_ref(), &status).unwrap(), None);
    let seen = observed::cluster(&written);
    let recorded = seen.recorded.target.unwrap();
    assert_eq!((recorded.replicas, recorded.blueprint), (seen.replicas, seen.blueprint));
    // What is gone is taken away, not left behind.
    let mut less = written.status_or_default();
    less.progress_deadline = None;
    less.conditions.clear();
    let change = patch::diff_of(written.status.as_ref(), &less).unwrap().unwrap();
    let target = Target::of(&written).unwrap();
    let written =
        bench.writer.patch_status::<EtcdCluster>(Failpoint::ClusterStatus, &target, change).await.unwrap();
    assert_eq!(written.status_or_default().conditions, []);
}

#[tokio::test]
async fn the_lease_passes_from_hand_to_hand() {
    let bench = Bench::new("lease").await;
    let settings = |identity: &str| LeaseSettings {
        namespace: bench.namespace.clone(),
        name: etcd_operator_kubernetes::leader::shards::LEASE.into(),
        identity: identity.into(),
        ..Default::default()
    };
    let first = LeaseLoop::start(bench.server.client(), settings("a"));
    let held = timeout(SOON, first.acquired()).await.unwrap();
    let second = LeaseLoop::start(bench.server.client(), settings("b"));
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert!(held.valid_for(Duration::from_secs(10)) && second.ownership().is_none(), "it was renewed");
    first.release().await.unwrap();
    assert!(!held.valid_for(Duration::ZERO));
    let taken = timeout(SOON, second.acquired()).await.unwrap();
    assert!(taken.valid_for(Duration::from_secs(10)));
}

#[tokio::test]
async fn another_operator_is_known_by_the_permissions_that_the_shipped_role_grants() {
    let bench = Bench::new("rights").await;
    let create = PostParams::default();
    let manifests = include_str!("../../../../deploy/kustomize/base/operator.yaml");
    let manifests = serde_saphyr::from_multiple::<Value>(manifests).unwrap();
    let role = manifests.into_iter().find(|object| object["kind"] == "ClusterRole").unwrap();
    let role: ClusterRole = serde_json::from_value(role).unwrap();
    Api::all(bench.client.clone()).create(&create, &role).await.unwrap();
    let binding: ClusterRoleBinding = serde_json::from_value(json!({"metadata": {"name": "rights"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role.name_any()},
        "subjects": [{"kind": "ServiceAccount", "namespace": "rights-operator", "name": "o"}]}))
    .unwrap();
    Api::all(bench.client.clone()).create(&create, &binding).await.unwrap();
    for (namespace, waits) in [("rights-tenant", false), ("rights-operator", true)] {
        bench.server.namespace(namespace).await;
        let pod: Pod = serde_json::from_value(json!({"metadata": {"name": "o"}, "spec": {
            "serviceAccountName": "o",
            "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
            "containers": [{"name": "o", "image": "o", "securityContext": {
                "allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}}}]}}))
        .unwrap();
        Api::namespaced(bench.client.clone(), namespace).create(&create, &pod).await.unwrap();
        let held: Lease = serde_json::from_value(json!({"metadata": {"name": namespace},
            "spec": {"holderIdentity": "o_1", "leaseDurationSeconds": 15}}))
        .unwrap();
        Api::namespaced(bench.client.clone(), namespace).create(&create, &held).await.unwrap();
        let settings = LeaseSettings {
            namespace: bench.namespace.clone(),
            name: namespace.into(),
            identity: "us".into(),
            watches: vec![],
            ..Default::default()
        };
        let mut lease = None;
        let begun = acquire_exclusive(&bench.client, &settings, &mut lease, |found| println!("{found:?}"));
        assert_eq!(timeout(Duration::from_secs(8), begun).await.is_err(), waits, "{namespace}");
    }
}

#[tokio::test]
async fn the_stores_show_what_happens_and_wake_whom_it_concerns() {
    let bench = Bench::new("stores").await;
    let cluster = bench.cluster(json!({"version": "3.6.18"})).await;
    let uid: Uid = cluster.uid().unwrap().into();
    let stores = Stores::start(bench.client.clone(), std::slice::from_ref(&bench.namespace));
    timeout(SOON, stores.ready()).await.unwrap();
    assert_eq!(
        stores.get::<EtcdCluster>(&bench.namespace, "db").map(|c| c.name_any()).as_deref(),
        Some("db")
    );
    stores.queue().next().await;

    let member = bench.member(&cluster).await;
    let pod = bench.pod(&member).await;
    let mut told = Vec::new();
    while ![Kind::Member, Kind::Pod].iter().all(|kind| told.iter().any(|t: &WatchEvent| t.kind == *kind)) {
        let events = timeout(SOON, stores.queue().next()).await;
        told.extend(events.unwrap_or_else(|_| panic!("the member or its Pod was not told: {told:?}")));
    }
    assert!(told.iter().all(|t| t.cluster.as_deref() == Some("db")), "{told:?}");
    assert!(told.iter().any(|t| t.kind == Kind::Member && t.owner_uid.as_ref() == Some(&uid)));
    assert_eq!(stores.members_of(&bench.namespace, &uid).len(), 1);
    assert!(stores.get::<Pod>(&bench.namespace, "db-x7k2p").is_some());

    // A stripped label makes the watch lose sight of the Pod; the API server still has it.
    let strip = json!({"metadata": {"labels": {labels::MANAGED_BY: null}}});
    bench.writer.patch::<Pod>(Failpoint::PatchPod, &Target::of(&pod).unwrap(), strip).await.unwrap();
    while stores.get::<Pod>(&bench.namespace, "db-x7k2p").is_some() {
        let events = timeout(SOON, stores.queue().next()).await;
        assert!(events.is_ok(), "the loss was not told");
    }
    let reader = Reader::new(bench.client.clone(), calls());
    assert!(reader.get::<Pod>(&bench.namespace, "db-x7k2p").await.unwrap().is_some());
    let shown = stores.members_of(&bench.namespace, &uid);
    assert_eq!(reader.list_members(&bench.namespace, "db", &uid, &[]).await.unwrap().len(), 1);
    assert_eq!(reader.list_members(&bench.namespace, "other", &uid, &[]).await.unwrap().len(), 0);
    assert_eq!(reader.list_members(&bench.namespace, "other", &uid, &shown).await.unwrap().len(), 1);
    assert_eq!(
        reader.list_members(&bench.namespace, "db", &"another".into(), &shown).await.unwrap().len(),
        0
    );
}

// The API server compiles the expressions of a policy before it takes it.
#[tokio::test]
async fn the_policies_to_copy_are_accepted() {
    let bench = Bench::new("policies").await;
    let directory = std::path::Path::new(ROOT).join("deploy/policies");
    let api: Api<ValidatingAdmissionPolicy> = Api::all(bench.client.clone());
    let mut accepted = 0;
    for file in std::fs::read_dir(directory).unwrap() {
        let text = std::fs::read_to_string(file.unwrap().path()).unwrap();
        for document in serde_saphyr::from_multiple::<Value>(&text).unwrap() {
            if document["kind"] == "ValidatingAdmissionPolicy" {
                let policy = serde_json::from_value(document).unwrap();
                // No binding is made, so it is not in force for the other tests.
                api.create(&PostParams::default(), &policy).await.unwrap();
                accepted += 1;
            }
        }
    }
    assert!(accepted >= 3, "{accepted}");
}

#[tokio::test]
async fn an_event_is_accepted_and_found_at_its_object() {
    let bench = Bench::new("events").await;
    let cluster = bench.cluster(json!({"version": "3.6.18"})).await;
    let events = Events::start(bench.client.clone(), "instance".into());
    events.publish(&cluster, Reason::SeedCreated, "created EtcdMember db-x7k2p");
    events.publish(&cluster, Reason::SeedCreated, "created EtcdMember db-x7k2p");
    events.publish(&cluster, Reason::PodUnschedulable, "no node");
    let api: Api<Event> = bench.api();
    let found = timeout(SOON, async {
        loop {
            let found = api.list(&Default::default()).await.unwrap().items;
            if found.len() == 2 && found.iter().any(|e| e.series.is_some()) {
                return found;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    let found = found.await.unwrap();
    assert!(
        found.iter().all(|e| e.regarding.as_ref().and_then(|r| r.uid.as_deref()) == cluster.uid().as_deref())
    );
}

#[tokio::test]
async fn times_are_read_as_the_api_server_writes_them() {
    let bench = Bench::new("times").await;
    let cluster = bench.cluster(json!({"version": "3.6.18"})).await;
    let created = observed::member(&bench.member(&cluster).await).created;
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    let now = Time(u64::try_from(now.as_millis()).unwrap());
    assert!(now.since(created) < Duration::from_secs(60), "{created:?} {now:?}");
}
