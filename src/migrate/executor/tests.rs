//! Whole migrations against a fake API server: interrupted after each write, then run again.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::{Arc, Mutex},
};

use etcd_operator_api::labels;
use http::Method;
use serde_json::json;
use tokio::sync::Notify;

use super::*;
use crate::{
    fake_api::{FakeApi, Fault},
    fixtures::{live, objects, of, server},
    observed::RootAuth,
};

struct FakeEtcd(Mutex<RootAuth>);

impl FakeEtcd {
    fn new(root: RootAuth) -> Self {
        Self(Mutex::new(root))
    }
}

impl EtcdClient for FakeEtcd {
    async fn probe(&self, _: &Observed, _: &str) -> Result<EtcdState, Failure> {
        Ok(EtcdState { root: *self.0.lock().unwrap(), ..live() })
    }

    async fn renew_root(&self, _: &Observed, _: &str) -> Result<(), Failure> {
        *self.0.lock().unwrap() = RootAuth::Accepted;
        Ok(())
    }

    async fn save(&self, _: &Observed, _: &Path) -> Result<u64, Failure> {
        Ok(0)
    }
}

async fn migrate(api: &FakeApi, rollback: bool) -> Result<(), Failure> {
    let operators = Operators::of(&options()).unwrap();
    let (members, overrides) = (FakeEtcd::new(RootAuth::AuthDisabled), Overrides::default());
    let executor = Executor {
        api: Api(api.client()),
        etcd: &members,
        operators: operators.as_ref(),
        overrides: &overrides,
    };
    match executor.api.clusters(None).await?.first() {
        Some(legacy) => executor.execute(legacy, rollback, &mut Vec::new()).await,
        None => Ok(()),
    }
}

fn options() -> crate::Options {
    use clap::Parser as _;
    crate::Arguments::parse_from(["etcd-migrate"]).options
}

/// Runs until the write with this number, and ends there. Whether that one is carried out is the caller's choice. Returns
/// whether there was such a write.
async fn interrupted_at(api: &FakeApi, write: usize, fault: Fault, rollback: bool) -> bool {
    interrupted_in(api, write, fault, migrate(api, rollback)).await
}

/// The same for any run.
pub(crate) async fn interrupted_in(
    api: &FakeApi,
    write: usize,
    fault: Fault,
    run: impl Future<Output = Result<(), Failure>>,
) -> bool {
    let (end, mut writes) = (Arc::new(Notify::new()), 0);
    let notify = end.clone();
    api.faults(move |seen| {
        writes += usize::from(seen.method != Method::GET);
        if seen.method == Method::GET || writes != write {
            return Fault::None;
        }
        notify.notify_one();
        fault
    });
    let ended = tokio::select! {
        biased;
        () = end.notified() => true,
        result = run => { result.unwrap(); false }
    };
    api.faults(|_| Fault::None);
    ended
}

/// What the garbage collector does when nothing is ever orphaned: whatever has only owners that are gone goes too.
pub(crate) fn collect(api: &FakeApi) {
    api.with(|objects| {
        loop {
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            let uids: BTreeSet<String> = objects.values().map(|o| text(&o["metadata"]["uid"])).collect();
            let before = objects.len();
            objects.retain(|_, object| {
                let Some(owners) =
                    object.pointer_mut("/metadata/ownerReferences").and_then(Value::as_array_mut)
                else {
                    return true;
                };
                let had = owners.len();
                owners.retain(|owner| uids.contains(&text(&owner["uid"])));
                let orphaned = had > 0 && owners.is_empty();
                let waits = object["metadata"].to_string().contains(labels::MEMBER_FINALIZER);
                // It waits for its finalizer. That of a volume only waits for its Pod.
                if orphaned && waits {
                    object["metadata"]["deletionTimestamp"] = json!("2026-09-01T08:00:00Z");
                    return true;
                }
                !orphaned
            });
            if objects.len() == before {
                return;
            }
        }
    });
}

/// All objects, with names in place of the UIDs that the server has given them.
pub(crate) fn state(api: &FakeApi) -> Vec<Value> {
    fn rename(value: &mut Value, uids: &BTreeMap<String, String>) {
        match value {
            Value::String(text) => {
                if let Some(name) = uids.get(text) {
                    text.clone_from(name);
                }
            }
            Value::Array(all) => all.iter_mut().for_each(|value| rename(value, uids)),
            Value::Object(fields) => fields.values_mut().for_each(|value| rename(value, uids)),
            _ => {}
        }
    }
    let mut all: Vec<Value> = api.with(|objects| objects.values().cloned().collect());
    let uid = |o: &Value| {
        let (uid, kind) = (o["metadata"]["uid"].as_str().unwrap(), o["kind"].as_str().unwrap());
        (uid.to_owned(), format!("{}-{}", kind.to_lowercase(), o["metadata"]["name"].as_str().unwrap()))
    };
    let uids: BTreeMap<String, String> = all.iter().map(uid).collect();
    for object in &mut all {
        object["metadata"].as_object_mut().unwrap().remove("resourceVersion");
        rename(object, &uids);
        // As the API server shows it.
        let metadata = object["metadata"].as_object_mut().unwrap();
        metadata.retain(|_, value| *value != json!({}) && *value != json!([]));
    }
    all
}

/// Compares object by object, so that a difference can be read.
pub(crate) fn same(now: &[Value], wanted: &[Value], when: &str) {
    for (now, wanted) in now.iter().zip(wanted) {
        assert!(now == wanted, "{when}:\n{now}\ninstead of\n{wanted}");
    }
    assert_eq!(now.len(), wanted.len(), "{when}");
}

/// What each member needs to run, and to start again.
fn members_are_safe(api: &FakeApi, when: &str) {
    collect(api);
    let core = "/api/v1/namespaces/tenant";
    let of_members =
        (0..3).flat_map(|n| [format!("pods/db-{n}"), format!("persistentvolumeclaims/data-db-{n}")]);
    let shared = ["services/db-headless", "configmaps/db-cluster-state"].map(str::to_owned);
    for object in of_members.chain(shared) {
        assert!(api.get(&format!("{core}/{object}")).is_some(), "{object} is gone {when}");
    }
    let new = api.get("/apis/etcd-operator.cozystack.io/v1alpha2/namespaces/tenant/etcdclusters/db");
    let set = api.get("/apis/apps/v1/namespaces/tenant/statefulsets/db");
    if let (Some(new), Some(_)) = (new, set) {
        let paused = &new["metadata"]["annotations"][labels::RECONCILE_PAUSED];
        assert_eq!(paused, "true", "two owners at once {when}");
    }
}

const NEW: &str = "/apis/etcd-operator.cozystack.io/v1alpha2/namespaces/tenant";
const SET: &str = "/apis/apps/v1/namespaces/tenant/statefulsets/db";

/// Right before the StatefulSet is deleted: all has been given away.
async fn given_away() -> FakeApi {
    let api = server(&objects());
    api.faults(|seen| {
        let last = seen.path == SET && seen.method == Method::DELETE;
        if last { Fault::Refuse(403) } else { Fault::None }
    });
    migrate(&api, false).await.unwrap_err();
    api.faults(|_| Fault::None);
    api
}

/// What the garbage collector does for the two objects that are deleted with the order to keep what belongs to them.
fn orphan(api: &FakeApi) {
    let old = "/apis/etcd.aenix.io/v1alpha1/namespaces/tenant/etcdclusters/db";
    for (path, uid) in [(SET, "set-db"), (old, "legacy-db")] {
        if api.get(path).is_some() {
            continue;
        }
        api.with(|objects| {
            let owners = objects.values_mut().filter_map(|o| o.pointer_mut("/metadata/ownerReferences"));
            for owners in owners.filter_map(Value::as_array_mut) {
                owners.retain(|owner| owner["uid"] != uid);
            }
        });
    }
}

fn change(api: &FakeApi, path: &str, change: impl FnOnce(&mut Value)) {
    let mut object = api.get(path).unwrap();
    change(&mut object);
    api.put(path, object);
}

/// Where the cluster is that other tests take over.
const MIGRATED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/migrated.yaml");

#[tokio::test(start_paused = true)]
async fn a_migration_can_be_taken_back_until_the_statefulset_is_deleted() {
    let before = state(&server(&objects()));
    let (mut writes, mut taken_back) = (0, 0);
    loop {
        let api = server(&objects());
        if !interrupted_at(&api, writes + 1, Fault::LoseReply, false).await {
            break;
        }
        writes += 1;
        let set = api.get("/apis/apps/v1/namespaces/tenant/statefulsets/db");
        let result = migrate(&api, true).await;
        if set.is_none() {
            // The last write of all leaves nothing that could be asked for.
            let old = api.get("/apis/etcd.aenix.io/v1alpha1/namespaces/tenant/etcdclusters/db");
            assert!(old.is_none() || result.unwrap_err().to_string().contains("cannot be rolled back"));
            continue;
        }
        result.unwrap();
        members_are_safe(&api, &format!("after write {writes} was taken back"));
        let mut now = state(&api);
        // The one thing that stays: no member forms another cluster.
        of(&mut now, "ConfigMap", "db-cluster-state")["data"]["ETCD_INITIAL_CLUSTER_STATE"] = json!("new");
        same(&now, &before, &format!("taken back after write {writes}"));
        taken_back += 1;
    }
    assert!(taken_back > 15, "only {taken_back} of {writes} were taken back");
}

#[tokio::test(start_paused = true)]
async fn a_rollback_that_is_ended_is_finished_by_the_next() {
    let mut writes = 0;
    loop {
        let api = given_away().await;
        if !interrupted_at(&api, writes + 1, Fault::LoseReply, true).await {
            break;
        }
        writes += 1;
        members_are_safe(&api, &format!("after write {writes} of the rollback"));
        migrate(&api, true).await.unwrap();
        let left = state(&api);
        assert!(
            !left.iter().any(|o| o["apiVersion"] == etcd_operator_api::API_VERSION),
            "after write {writes}"
        );
    }
    assert!(writes > 10, "only {writes} writes");
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_that_is_deleted_meanwhile_takes_no_volume_with_it() {
    let (api, before) = (given_away().await, state(&server(&objects())));
    // The garbage collector deletes its EtcdMembers, which wait for their finalizers.
    api.with(|objects| objects.remove(&format!("{NEW}/etcdclusters/db"))).unwrap();
    members_are_safe(&api, "when the new cluster was deleted");
    let refused = migrate(&api, false).await.unwrap_err().to_string();
    assert!(refused.contains("Do not touch their finalizers") && refused.contains("--rollback"), "{refused}");
    migrate(&api, true).await.unwrap();
    members_are_safe(&api, "when it was taken back");
    let mut now = state(&api);
    of(&mut now, "ConfigMap", "db-cluster-state")["data"]["ETCD_INITIAL_CLUSTER_STATE"] = json!("new");
    // The old operator makes its budget anew.
    let before: Vec<Value> = before.into_iter().filter(|o| o["kind"] != "PodDisruptionBudget").collect();
    same(&now, &before, "taken back");
}

#[tokio::test(start_paused = true)]
async fn a_rollback_keeps_volumes_that_have_the_new_cluster_as_a_second_owner() {
    for deleted in [false, true] {
        let (api, path) = (given_away().await, format!("{NEW}/etcdclusters/db"));
        let cluster = api.get(&path).unwrap();
        let owner = json!({"apiVersion": cluster["apiVersion"], "kind": "EtcdCluster", "name": "db",
            "uid": cluster["metadata"]["uid"]});
        let claims = (0..3).map(|n| format!("/api/v1/namespaces/tenant/persistentvolumeclaims/data-db-{n}"));
        for claim in claims.clone() {
            change(&api, &claim, |claim| {
                claim["metadata"]["ownerReferences"].as_array_mut().unwrap().push(owner.clone());
            });
        }
        if deleted {
            // The garbage collector has not removed the references yet.
            api.with(|objects| objects.remove(&path)).unwrap();
        }
        migrate(&api, true).await.unwrap();
        collect(&api);
        assert_eq!(claims.filter_map(|claim| api.get(&claim)).count(), 3, "deleted: {deleted}");
        members_are_safe(&api, "when it was taken back");
    }
}

#[tokio::test(start_paused = true)]
async fn two_people_at_once_come_to_the_same_objects() {
    let (alone, shared) = (server(&objects()), server(&objects()));
    migrate(&alone, false).await.unwrap();
    let (one, other) = tokio::join!(migrate(&shared, false), migrate(&shared, false));
    one.unwrap();
    other.unwrap();
    same(&state(&shared), &state(&alone), "two at once");
}

#[tokio::test(start_paused = true)]
async fn no_volume_is_lost_when_one_migrates_and_another_takes_it_back() {
    for (api, when) in [(server(&objects()), "the beginning"), (given_away().await, "the point of no return")]
    {
        let collector = async {
            loop {
                sleep(POLL_INTERVAL / 7).await;
                orphan(&api);
                collect(&api);
            }
        };
        // Either may be refused.
        let both = async { tokio::join!(migrate(&api, false), migrate(&api, true)) };
        let ends = tokio::select! { ends = both => ends, () = collector => unreachable!() };
        orphan(&api);
        members_are_safe(&api, &format!("from {when}, {ends:?}"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_rollback_to_a_statefulset_that_was_scaled_down_is_refused() {
    for replicas in [0, 2] {
        let api = given_away().await;
        change(&api, SET, |set| set["spec"]["replicas"] = json!(replicas));
        let refused = migrate(&api, true).await.unwrap_err().to_string();
        assert!(
            refused.contains("db-2 would be lost") && refused.contains("back to what it was"),
            "{refused}"
        );
        members_are_safe(&api, "when the rollback was refused");
    }
}

#[tokio::test(start_paused = true)]
async fn an_etcdmember_that_is_being_deleted_keeps_its_finalizer_while_anything_belongs_to_it() {
    let api = given_away().await;
    for n in 0..3 {
        change(&api, &format!("{NEW}/etcdmembers/db-{n}"), |member| {
            member["metadata"]["deletionTimestamp"] = json!("2026-09-01T08:00:00Z");
        });
    }
    let (server, overrides) = (Api(api.client()), Overrides::default());
    let legacy = server.clusters(None).await.unwrap().remove(0);
    let plan = plan_rollback(&server.observe(&legacy, &overrides).await.unwrap(), Err(""), &overrides);
    let step = plan.steps.iter().find(|step| step.name == "delete the EtcdMembers").unwrap();
    assert!(step.actions.iter().all(|action| matches!(action, Action::Wait { .. })), "{step:?}");
    // Nothing more is given to them.
    let refused = migrate(&api, false).await.unwrap_err().to_string();
    assert!(refused.contains("EtcdMember db-1 is being deleted"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_lost_its_etcdmembers_is_not_given_to_the_new_operator() {
    let api = given_away().await;
    api.with(|objects| [SET, &format!("{NEW}/etcdmembers/db-1")].map(|path| objects.remove(path).unwrap()));
    let refused = migrate(&api, false).await.unwrap_err().to_string();
    assert!(refused.contains("only 2 EtcdMembers"), "{refused}");
    let cluster = api.get(&format!("{NEW}/etcdclusters/db")).unwrap();
    assert_eq!(cluster["metadata"]["annotations"][labels::RECONCILE_PAUSED], "true");
}

#[tokio::test(start_paused = true)]
async fn nothing_is_changed_if_clients_could_not_get_their_new_service() {
    let api = server(&objects());
    api.faults(|seen| if seen.query.contains("dryRun") { Fault::Refuse(403) } else { Fault::None });
    let refused = migrate(&api, false).await.unwrap_err().to_string();
    assert!(refused.contains("Service db-client, which clients will need, cannot be created"), "{refused}");
    same(&state(&api), &state(&server(&objects())), "refused");
}

#[tokio::test(start_paused = true)]
async fn failed_reads_and_refused_writes_change_nothing_about_the_end() {
    let (calm, rough) = (server(&objects()), server(&objects()));
    migrate(&calm, false).await.unwrap();
    let mut calls = 0_u32;
    rough.faults(move |seen| {
        calls += 1;
        match (seen.method == Method::GET, calls % 4) {
            (true, 0) => Fault::Refuse(500),
            (true, 1) => Fault::Refuse(429),
            (false, 0) => Fault::ApplyThen(500),
            (false, 1) => Fault::Refuse(409),
            _ => Fault::None,
        }
    });
    migrate(&rough, false).await.unwrap();
    same(&state(&rough), &state(&calm), "with faults");
}

#[tokio::test(start_paused = true)]
async fn an_operator_that_is_started_meanwhile_ends_the_run_before_its_next_write() {
    let api = server(&objects());
    assert!(interrupted_at(&api, 9, Fault::LoseReply, false).await);
    let operator = json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "o", "namespace": "anywhere", "uid": "o", "labels": {"control-plane": "controller-manager"}},
        "spec": {"containers": [{"name": "manager", "image": "mirror.example.com/x/etcd-operator:v0.5.4"}]}});
    api.put("/api/v1/namespaces/anywhere/pods/o", operator);
    api.take_log();
    let refused = migrate(&api, false).await.unwrap_err().to_string();
    assert!(
        refused.contains("runs in Pod anywhere/o") && refused.contains("Scale its Deployment to 0"),
        "{refused}"
    );
    assert!(api.take_log().iter().all(|seen| seen.method == Method::GET));
}

#[test]
fn a_statefulset_needs_no_operator_to_stop() {
    use clap::Parser as _;
    for flag in [None, Some("--skip-controller-check")] {
        let words = ["etcd-migrate", "-n", "tenant", "--statefulset", "db"].into_iter().chain(flag);
        assert!(Operators::of(&crate::Arguments::parse_from(words).options).unwrap().is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn a_deployment_that_a_person_names_must_exist() {
    use clap::Parser as _;
    let arguments = ["etcd-migrate", "--legacy-controller", "system/typo"];
    let operators = Operators::of(&crate::Arguments::parse_from(arguments).options).unwrap().unwrap();
    let running = operators.running(&Api(server(&[]).client())).await.unwrap();
    assert!(running.len() == 1 && running[0].contains("there is no Deployment system/typo"), "{running:?}");
}

#[tokio::test(start_paused = true)]
async fn clients_get_a_service_even_if_its_address_was_taken_meanwhile() {
    let api = server(&objects());
    api.faults(|seen| {
        let address = seen.method == Method::POST && seen.body["spec"]["clusterIP"] == "10.98.7.6";
        if address { Fault::Refuse(422) } else { Fault::None }
    });
    migrate(&api, false).await.unwrap();
    let client = api.get("/api/v1/namespaces/tenant/services/db-client").unwrap();
    assert_eq!((&client["spec"]["clusterIP"], &client["spec"]["clusterIPs"]), (&Value::Null, &Value::Null));
}

#[test]
fn what_is_not_as_before_is_named() {
    let observed = crate::fixtures::observed(&objects());
    let before = Fingerprint::of(&observed, &live());
    assert_eq!(before.differences(&before), [""; 0]);
    let mut all = objects();
    of(&mut all, "Pod", "db-1")["metadata"]["uid"] = json!("new");
    of(&mut all, "Pod", "db-2")["status"]["containerStatuses"][0]["restartCount"] = json!(1);
    all.retain(|o| o["metadata"]["name"] != "data-db-0");
    let mut later = live();
    later.revision -= 1;
    later.list.cluster_id.0 += 1;
    later.list.members.pop();
    let after = Fingerprint::of(&crate::fixtures::observed(&all), &later);
    let differences = before.differences(&after).join("; ");
    for message in
        ["cluster ID", "other members", "revision", "PVC data-db-0 is gone", "Pod db-1 was replaced"]
    {
        assert!(differences.contains(message), "{message}: {differences}");
    }
}

mod slow {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn wherever_it_is_ended_the_next_run_comes_to_the_same_objects() {
        let uninterrupted = server(&objects());
        migrate(&uninterrupted, false).await.unwrap();
        members_are_safe(&uninterrupted, "at the end");
        let wanted = state(&uninterrupted);
        let written =
            serde_saphyr::to_string(&json!({"apiVersion": "v1", "kind": "List", "items": wanted})).unwrap();
        let written = format!(
            "# Generated from src/migrate/fixtures by the tests of src/migrate. Set UPDATE_DOCS=1 to renew it.\n{written}"
        );
        if std::env::var_os("UPDATE_DOCS").is_some() {
            std::fs::write(MIGRATED, &written).unwrap();
        }
        assert!(std::fs::read_to_string(MIGRATED).unwrap_or_default() == written, "{MIGRATED} is stale");

        for fault in [Fault::LoseReply, Fault::Hang] {
            let mut writes = 0;
            loop {
                let api = server(&objects());
                if !interrupted_at(&api, writes + 1, fault, false).await {
                    break;
                }
                writes += 1;
                members_are_safe(&api, &format!("after write {writes}, {fault:?}"));
                migrate(&api, false).await.unwrap();
                members_are_safe(&api, "after the second run");
                same(&state(&api), &wanted, &format!("ended at write {writes}, {fault:?}"));
            }
            assert!(writes > 20, "only {writes} writes");
        }
    }
}
