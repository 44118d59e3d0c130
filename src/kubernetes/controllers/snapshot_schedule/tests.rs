use serde_json::{Value, json};
use tokio::time::Instant;

use super::*;
use crate::{
    access::{reader::Reader, writer::Writer},
    cache::Stored,
    client::{events::Events, limit::CallLimiter},
    controllers::runtime::tests::system_clock,
    fake_api::{FakeApi, Fault},
    leader::lease::Ownership,
};

const GROUP: &str = "/apis/etcd-operator.cozystack.io/v1alpha2/namespaces/ns";

fn object(kind: &str, name: &str, spec: Value, status: Value) -> Value {
    json!({"apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": kind,
        "metadata": {"namespace": "ns", "name": name, "uid": format!("{name}-123456789"),
            "creationTimestamp": "2026-01-01T00:00:00Z"},
        "spec": spec, "status": status})
}

struct Scene {
    api: FakeApi,
    reconciler: ScheduleReconciler,
}

impl Scene {
    /// A cluster that serves, its schedule `nightly`, and these snapshots of that, by number and phase.
    async fn new(mut spec: Value, status: Value, snapshots: &[(u64, &str)]) -> Self {
        let api = FakeApi::default();
        let cluster =
            object("EtcdCluster", "db", json!({"version": "3.6.16"}), says("True", "QuorumHealthy"));
        api.put(&format!("{GROUP}/etcdclusters/db"), cluster);
        spec["clusterRef"] = json!({"name": "db"});
        spec["destination"] = json!({"pvc": {"claimName": "backup"}});
        for (number, phase) in snapshots {
            let name = format!("nightly-{number}");
            let (part, status) = (
                json!({"clusterRef": spec["clusterRef"], "destination": spec["destination"]}),
                json!({"phase": phase, "completedAt": "2026-01-01T00:00:09Z",
                    "artifact": {"uri": format!("file:///{number}"), "sizeBytes": 7}}),
            );
            let mut snapshot = object("EtcdSnapshot", &name, part, status);
            snapshot["metadata"]["labels"] = json!({labels::SCHEDULE: "nightly"});
            snapshot["metadata"]["annotations"] = json!({labels::SCHEDULED_NUMBER: number.to_string()});
            api.put(&format!("{GROUP}/etcdsnapshots/{name}"), snapshot);
        }
        api.put(
            &format!("{GROUP}/etcdsnapshotschedules/nightly"),
            object("EtcdSnapshotSchedule", "nightly", spec, status),
        );
        let stores = crate::cache::Stores::start(api.client(), &[]);
        stores.ready().await;
        while stores.is_served::<EtcdSnapshot>().is_none()
            || stores.is_served::<EtcdSnapshotSchedule>().is_none()
        {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        // What is answered counts only if it was asked after the first list.
        tokio::time::sleep(Duration::from_millis(1)).await;
        let calls = CallLimiter::new(1, || {});
        let writer = Writer::new(api.client(), Ownership::without_lease(), calls.clone());
        let context = ControllerContext {
            reader: Reader::new(api.client(), calls),
            writer: writer.with_cache(stores.clone()),
            stores,
            events: Events::start(api.client(), "test".into()),
            image: Some("operator:1".into()),
            clock: system_clock(),
        };
        api.take_log();
        let settings = resources::PodSettings { operator_image: context.image.clone(), ..Default::default() };
        Self { api, reconciler: ScheduleReconciler(context, settings) }
    }

    fn schedule(&self) -> Arc<EtcdSnapshotSchedule> {
        self.reconciler.stores().get("ns", "nightly").unwrap()
    }

    async fn reconcile(&self) -> Requeue {
        self.reconciler.reconcile(&self.schedule()).await.unwrap()
    }

    /// The names of the EtcdSnapshots.
    fn snapshots(&self) -> Vec<String> {
        self.api.with(|objects| {
            let names =
                objects.keys().filter_map(|path| path.strip_prefix(&format!("{GROUP}/etcdsnapshots/")));
            names.map(str::to_owned).collect()
        })
    }

    fn ready(&self) -> (String, String) {
        let status = self.schedule().status.clone().unwrap_or_default();
        let ready = conditions::find(&status.conditions, conditions::READY).cloned().unwrap();
        (ready.reason, ready.message)
    }

    /// What a watch would show.
    fn show<K: Stored>(&self, path: &str, change: impl FnOnce(&mut Value)) {
        let mut object = self.api.get(path).unwrap();
        change(&mut object);
        self.api.put(path, object);
        let object: K = serde_json::from_value(self.api.get(path).unwrap()).unwrap();
        self.reconciler.stores().record_write(object, Instant::now());
    }
}

/// The status of a Pod whose own container has succeeded, and whose injected sidecar runs on.
fn beside_a_sidecar(own: &str) -> Value {
    let container = |name: &str, state: Value| json!({"name": name, "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": state});
    json!({"phase": "Running", "containerStatuses": [container("istio-proxy", json!({"running": {}})),
        container(own, json!({"terminated": {"exitCode": 0}}))]})
}

/// The status of a cluster whose condition Available says this.
fn says(available: &str, reason: &str) -> Value {
    json!({"clusterID": "ab", "conditions": [{"type": "Available", "status": available, "reason": reason,
        "message": "", "lastTransitionTime": "2026-01-02T00:00:00Z"}]})
}

#[tokio::test(start_paused = true)]
async fn a_time_that_was_missed_becomes_one_snapshot_and_then_nothing_is_written() {
    let missed = json!({"nextScheduleTime": "2026-01-02T03:00:00Z"});
    let scene = Scene::new(json!({"schedule": "0 3 * * *"}), missed, &[(4, "Complete")]).await;
    assert_eq!(scene.reconcile().await, Requeue::Now);
    let [new, _] = &scene.snapshots()[..] else { panic!("{:?}", scene.snapshots()) };
    assert!(new.starts_with("nightly-2") && new.ends_with("-0300"), "{new}");
    let new = scene.api.get(&format!("{GROUP}/etcdsnapshots/{new}")).unwrap();
    assert_eq!(new["spec"]["destination"], json!({"pvc": {"claimName": "backup"}}));
    assert_eq!(new["metadata"]["annotations"][labels::SCHEDULED_NUMBER], "5");
    assert!(matches!(scene.reconcile().await, Requeue::After(_)));
    let status = scene.schedule().status.clone().unwrap();
    assert!(status.next_schedule_time.unwrap().0 > Timestamp::now());
    assert_eq!(status.last_schedule_time.unwrap().0.strftime("%H:%M").to_string(), "03:00");
    let success = status.last_success.unwrap();
    assert_eq!((&*success.name, success.size_bytes), ("nightly-4", Some(7)));
    scene.api.take_log();
    assert!(matches!(scene.reconcile().await, Requeue::After(_)));
    let writes = scene.api.take_log().into_iter().filter(|seen| !seen.path.ends_with("/events")).count();
    assert_eq!((writes, scene.snapshots().len()), (0, 2));
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_is_not_kept_goes_after_its_file_and_leaves_no_pod() {
    let spec = json!({"schedule": "0 3 * * *", "retention": {"keepLast": 2}});
    // By number, not by name or time.
    let scene = Scene::new(spec, json!({}), &[(9, "Complete"), (10, "Complete"), (11, "Complete")]).await;
    assert_eq!(scene.reconcile().await, Requeue::Now);
    let pods = "/api/v1/namespaces/ns/pods";
    let path = format!("{pods}/nightly-9-nightly-");
    let pod = scene.api.get(&path).unwrap();
    assert_eq!(pod["spec"]["containers"][0]["command"], json!(["/etcd-operator-agent", "run"]));
    let task = &resources::task_of(&pod)["Delete"];
    assert_eq!(task["uid"], "nightly-9-123456789");
    assert_eq!(task["newest"], json!({"file": "nightly-11.db", "uid": "nightly-11-123456789", "bytes": 7}));
    assert!(matches!(scene.reconcile().await, Requeue::After(_)));
    assert_eq!(scene.snapshots().len(), 3, "its file may still be there");

    let report = json!({"failed": "access denied"}).to_string();
    scene.show::<Pod>(&path, |pod| {
        pod["metadata"]["creationTimestamp"] = json!("2026-02-01T00:00:00Z");
        pod["status"] = json!({"phase": "Running", "containerStatuses": [{"name": "snapshot-agent", "image": "",
            "imageID": "", "ready": false, "restartCount": 1, "state": {},
            "lastState": {"terminated": {"exitCode": 1, "message": report}}}]});
    });
    assert_eq!(scene.reconcile().await, Requeue::Now);
    let expired = scene.api.get(&format!("{GROUP}/etcdsnapshots/nightly-9")).unwrap();
    assert_eq!(expired["status"]["artifact"]["deletionFailedAt"], "2026-02-01T00:00:00Z");
    assert!(matches!(scene.reconcile().await, Requeue::After(_)));
    let (reason, message) = scene.ready();
    assert_eq!(reason, "SnapshotNotDeleted", "{message}");
    scene.show::<Pod>(&path, |pod| pod["status"] = beside_a_sidecar("snapshot-agent"));
    assert_eq!(scene.reconcile().await, Requeue::Now);
    assert_eq!(scene.snapshots(), ["nightly-10", "nightly-11"]);
    scene.reconciler.stores().record_delete::<EtcdSnapshot>("ns", "nightly-9", "nightly-9-123456789");
    assert_eq!(scene.reconcile().await, Requeue::Backoff);
    assert_eq!(scene.api.get(&path), None);
    scene.reconciler.stores().record_delete::<Pod>(
        "ns",
        "nightly-9-nightly-",
        pod["metadata"]["uid"].as_str().unwrap(),
    );
    assert!(matches!(scene.reconcile().await, Requeue::After(_)));
}

#[tokio::test(start_paused = true)]
async fn the_snapshot_that_a_pause_has_missed_waits_for_a_member_and_raises_no_alarm() {
    let paused = json!({"nextScheduleTime": "2026-01-02T03:00:00Z", "conditions": [{"type": "Ready", "status": "False",
        "reason": "Paused", "message": "", "lastTransitionTime": "2026-01-02T00:00:00Z"}]});
    let scene = Scene::new(json!({"schedule": "0 3 * * *"}), paused, &[(4, "Complete")]).await;
    let cluster = format!("{GROUP}/etcdclusters/db");
    scene.show::<EtcdCluster>(&cluster, |cluster| cluster["status"] = says("False", "Paused"));
    scene.reconcile().await;
    assert_eq!((scene.ready().0.as_str(), scene.snapshots().len()), ("NotFormed", 1));
    scene.show::<EtcdCluster>(&cluster, |cluster| cluster["status"] = says("True", "QuorumHealthy"));
    scene.reconcile().await;
    let name = scene.snapshots().into_iter().find(|name| name != "nightly-4").unwrap();
    scene.show::<EtcdSnapshot>(&format!("{GROUP}/etcdsnapshots/{name}"), |snapshot| {
        snapshot["metadata"]["creationTimestamp"] = json!(Timestamp::now().to_string());
    });
    scene.reconcile().await;
    assert_eq!(scene.ready().0, "ScheduleActive");
}

const SAMPLE: &str = "/api/v1/namespaces/ns/pods/verify-nightly-1-nightly-";

#[tokio::test(start_paused = true)]
async fn a_sample_restore_runs_in_a_bounded_pod_that_is_no_member_and_its_result_outlives_it() {
    let then = "2026-01-01T00:00:00Z";
    let before = json!({"failedVerification": {"name": "older", "startedAt": then, "finishedAt": then, "message": ""}});
    let scene = Scene::new(json!({"schedule": "@daily", "verify": {}}), before, &[(1, "Complete")]).await;
    assert_eq!(scene.reconcile().await, Requeue::Now);
    let pod = scene.api.get(SAMPLE).unwrap();
    let own = json!(labels::for_helper("db"));
    assert_eq!(pod["metadata"]["labels"], own, "a Service or a budget may select it");
    let (spec, container) = (&pod["spec"], &pod["spec"]["containers"][0]);
    assert_eq!(spec["initContainers"][0]["image"], "operator:1");
    assert_eq!(container["image"], "quay.io/coreos/etcd:v3.6.16");
    assert_eq!(container["command"], json!(["/tools/agent", "run"]));
    assert!(resources::task_of(&pod)["Verify"].is_object());
    assert_eq!(
        container["volumeMounts"][0],
        json!({"name": "snapshots", "mountPath": "/snapshot/data", "readOnly": true})
    );
    assert_eq!(spec["volumes"][2], json!({"name": "scratch", "emptyDir": {"sizeLimit": "258Mi"}}));
    assert!(container["ports"].is_null() && !pod.to_string().contains("secret"), "{pod}");

    scene.show::<Pod>(SAMPLE, |pod| {
        pod["metadata"]["creationTimestamp"] = json!(then);
        pod["status"] = beside_a_sidecar("restore");
    });
    assert_eq!(scene.reconcile().await, Requeue::Now);
    assert_eq!(scene.reconcile().await, Requeue::Now);
    let snapshot = scene.api.get(&format!("{GROUP}/etcdsnapshots/nightly-1")).unwrap();
    assert!(snapshot["status"]["artifact"]["verifiedAt"].is_string(), "{snapshot}");
    assert_eq!(scene.reconcile().await, Requeue::Backoff);
    assert_eq!(scene.api.get(SAMPLE), None);
    let uid = pod["metadata"]["uid"].as_str().unwrap();
    scene.reconciler.stores().record_delete::<Pod>("ns", "verify-nightly-1-nightly-", uid);
    assert!(matches!(scene.reconcile().await, Requeue::After(_)));
    let status = scene.schedule().status.clone().unwrap();
    assert_eq!(status.last_verified.unwrap().name, "nightly-1");
    assert_eq!((status.failed_verification, scene.snapshots().len()), (None, 1));
}

#[tokio::test(start_paused = true)]
async fn a_sample_restore_whose_pod_is_refused_is_recorded_and_the_schedule_goes_on() {
    let scene = Scene::new(json!({"schedule": "@daily", "verify": {}}), json!({}), &[(1, "Complete")]).await;
    scene.api.faults(|seen| if seen.path.ends_with("ns/pods") { Fault::Refuse(403) } else { Fault::None });
    assert_eq!(scene.reconcile().await, Requeue::Now);
    assert!(matches!(scene.reconcile().await, Requeue::After(_)));
    let status = scene.schedule().status.clone().unwrap();
    assert!(status.next_schedule_time.is_some());
    assert!(status.failed_verification.unwrap().message.contains("refused by the test"));
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_whose_pod_is_refused_says_so_and_so_does_its_schedule() {
    let scene = Scene::new(json!({"schedule": "@yearly"}), json!({}), &[(1, "Pending")]).await;
    scene.api.faults(|seen| if seen.path.ends_with("ns/pods") { Fault::Refuse(403) } else { Fault::None });
    let snapshot = || scene.reconciler.stores().get::<EtcdSnapshot>("ns", "nightly-1").unwrap();
    let reconciler = crate::controllers::snapshot::SnapshotReconciler(scene.reconciler.0.clone());
    assert_eq!(reconciler.reconcile(&snapshot()).await.unwrap(), Requeue::Now, "the spec is recorded");
    assert_eq!(reconciler.reconcile(&snapshot()).await.unwrap(), Requeue::Backoff);
    scene.reconcile().await;
    let (_, message) = scene.ready();
    assert!(message.contains("nightly-1: the API server refuses the Pod"), "{message}");
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_whose_pod_does_not_start_says_why_and_gets_a_pod_from_the_edited_spec() {
    let scene = Scene::new(json!({"schedule": "@yearly"}), json!({}), &[(1, "Pending")]).await;
    let reconciler = crate::controllers::snapshot::SnapshotReconciler(scene.reconciler.0.clone());
    let step = async || {
        reconciler
            .reconcile(&reconciler.stores().get::<EtcdSnapshot>("ns", "nightly-1").unwrap())
            .await
            .unwrap()
    };
    let path = "/api/v1/namespaces/ns/pods/nightly-1-nightly-";
    // The status and the agent get the same record of the cluster's spec.
    let record = || {
        let env = scene.api.get(path).unwrap()["spec"]["containers"][0]["env"].take();
        let given = env.as_array().unwrap().iter().find(|it| it["name"] == "CLUSTER_SPEC").unwrap();
        let given: Value = serde_json::from_str(given["value"].as_str().unwrap()).unwrap();
        assert_eq!(
            scene.api.get(&format!("{GROUP}/etcdsnapshots/nightly-1")).unwrap()["status"]["clusterSpec"],
            given
        );
        given
    };
    step().await;
    step().await;
    assert_eq!(record()["version"], "3.6.16");
    scene.show::<Pod>(path, |pod| {
        pod["metadata"]["creationTimestamp"] =
            json!((Timestamp::now() - Duration::from_secs(150)).to_string());
        pod["spec"]["nodeName"] = json!("n1");
        pod["status"] = json!({"conditions": [{"type": "PodReadyToStartContainers", "status": "False"}]});
    });
    step().await;
    assert!(
        matches!(step().await, Requeue::After(rest) if rest.as_secs() <= 450),
        "nothing would end the wait"
    );
    scene.reconcile().await;
    let (_, message) = scene.ready();
    assert!(message.contains("waits for its volumes or its network on node n1"), "{message}");

    scene.show::<EtcdCluster>(&format!("{GROUP}/etcdclusters/db"), |cluster| {
        cluster["metadata"]["generation"] = json!(2);
        cluster["spec"]["nodeSelector"] = json!({"zone": "a"});
    });
    let old = scene.api.get(path).unwrap();
    step().await;
    reconciler.stores().record_delete::<Pod>(
        "ns",
        "nightly-1-nightly-",
        old["metadata"]["uid"].as_str().unwrap(),
    );
    step().await;
    step().await;
    assert_eq!(scene.api.get(path).unwrap()["spec"]["nodeSelector"], json!({"zone": "a"}));
    assert_eq!(record()["nodeSelector"], json!({"zone": "a"}));
}

#[tokio::test(start_paused = true)]
async fn nothing_is_deleted_while_a_restore_is_asked_for_nor_what_is_from_before_it() {
    let asked = |id: &str| json!({"spec": {"restoreInPlace": {"clusterID": id, "source": {}}}});
    let done = |at: &str| {
        json!({"status": {"restoreInPlace": {"clusterID": "aa", "sourceHash": "1", "member": "m",
            "phase": "Restored", "since": at, "revision": 1, "replacedAt": at}}})
    };
    for (change, goes) in [
        (asked("ab"), false),
        (asked("aa"), true),
        (done("2026-01-02T00:00:00Z"), false),
        (done("2025-12-31T00:00:00Z"), true),
    ] {
        let spec = json!({"schedule": "0 3 * * *", "retention": {"keepLast": 1}});
        let scene = Scene::new(spec, json!({}), &[(1, "Complete"), (2, "Complete")]).await;
        scene.show::<EtcdCluster>(&format!("{GROUP}/etcdclusters/db"), |cluster| {
            json_patch::merge(cluster, &change);
        });
        scene.reconcile().await;
        let pod = scene.api.get("/api/v1/namespaces/ns/pods/nightly-1-nightly-");
        assert_eq!(pod.is_some(), goes, "{change}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_status_counts_the_snapshots_from_before_a_restore_or_an_expired_request_and_later_ones_expire() {
    let then = "2026-01-02T00:00:00Z";
    let request = json!({"clusterID": "ab", "source": {}});
    let expired =
        json!({"id": resources::digest(&request.to_string()), "seenAt": then, "expired": "it was blocked"});
    for change in [
        json!({"spec": {"restoreInPlace": request}, "status": {"restoreRequest": expired}}),
        json!({"metadata": {"creationTimestamp": then}}),
        json!({"status": {"restoreInPlace": {"clusterID": "aa", "sourceHash": "1", "member": "m",
            "phase": "Restored", "since": then, "revision": 1, "replacedAt": then}}}),
    ] {
        let spec = json!({"schedule": "0 3 * * *", "retention": {"keepLast": 1}});
        let scene = Scene::new(spec, json!({}), &[1, 2, 3, 4].map(|number| (number, "Complete"))).await;
        scene.show::<EtcdCluster>(&format!("{GROUP}/etcdclusters/db"), |cluster| {
            json_patch::merge(cluster, &change);
        });
        for number in [3, 4] {
            scene.show::<EtcdSnapshot>(&format!("{GROUP}/etcdsnapshots/nightly-{number}"), |snapshot| {
                snapshot["metadata"]["creationTimestamp"] = json!("2026-06-01T00:00:00Z");
            });
        }
        while scene.reconcile().await == Requeue::Now {}
        let goes = |n| scene.api.get(&format!("/api/v1/namespaces/ns/pods/nightly-{n}-nightly-")).is_some();
        assert_eq!([1, 2, 3].map(goes), [false, false, true], "{change}");
        let spared = scene.schedule().status.clone().unwrap().spared.unwrap();
        assert_eq!(spared.count, 2);
        assert!(spared.until.unwrap().0 > Timestamp::now() + Duration::from_secs(29 * 24 * 3_600));
    }
}

// The snapshots from before may be the only good ones, and those that come now may be of the member that is wrong.
#[tokio::test(start_paused = true)]
async fn nothing_is_deleted_under_the_alarm_corrupt_nor_what_is_from_before_a_recovery() {
    let recovery = |phase: &str, ended: Option<&str>| {
        json!({"recovery": {"request": "m", "survivor": "m", "phase": phase, "begun": "2025-12-31T00:00:00Z",
            "ended": ended}})
    };
    // The snapshots were made at the beginning of 2026.
    for (status, goes) in [
        (says("False", "CorruptAlarm"), false),
        // Nobody can say then whether that alarm stands.
        (says("False", "QuorumLost"), false),
        (says("True", "QuorumAvailable"), true),
        (recovery("Fencing", None), false),
        (recovery("Recovered", Some("2026-01-02T00:00:00Z")), false),
        (recovery("Recovered", Some("2025-12-31T01:00:00Z")), true),
    ] {
        let spec = json!({"schedule": "0 3 * * *", "retention": {"keepLast": 1}});
        let scene = Scene::new(spec, json!({}), &[(1, "Complete"), (2, "Complete")]).await;
        scene.show::<EtcdCluster>(&format!("{GROUP}/etcdclusters/db"), |cluster| {
            json_patch::merge(&mut cluster["status"], &status);
        });
        scene.reconcile().await;
        let pod = scene.api.get("/api/v1/namespaces/ns/pods/nightly-1-nightly-");
        assert_eq!(pod.is_some(), goes, "{status}");
    }
}

#[tokio::test(start_paused = true)]
async fn what_keeps_a_schedule_from_working_is_reported_in_the_status() {
    for (spec, reason, message) in [
        (json!({"schedule": "0 25 * * *"}), "InvalidSpec", "found 25"),
        (json!({"schedule": "@daily", "timeZone": "Mars/Base"}), "InvalidSpec", "no time zone \"Mars/Base\""),
        (json!({"schedule": "0 0 30 2 *"}), "InvalidSpec", "no time within four years"),
        (json!({"schedule": "@daily", "suspend": true}), "ScheduleSuspended", "suspended"),
    ] {
        let scene = Scene::new(spec, json!({}), &[]).await;
        assert!(matches!(scene.reconcile().await, Requeue::After(_)));
        let report = scene.ready();
        assert!(report.0 == reason && report.1.contains(message), "{report:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_secret_that_is_missing_is_named_by_the_schedule_too() {
    let mut scene = Scene::new(json!({"schedule": "@yearly"}), json!({}), &[(1, "Started")]).await;
    let ready = json!([{"type": "Ready", "status": "False", "reason": "PodCannotStart",
        "message": "secret \"s3\" not found", "lastTransitionTime": "2026-01-01T00:00:00Z"}]);
    scene.show::<EtcdSnapshot>(&format!("{GROUP}/etcdsnapshots/nightly-1"), |snapshot| {
        snapshot["status"]["conditions"] = ready;
    });
    scene.reconcile().await;
    let (reason, message) = scene.ready();
    assert!(message.contains("nightly-1: secret \"s3\" not found"), "{reason}: {message}");
    // An operator that was just started has not seen all snapshots.
    scene.reconciler.0.stores = crate::cache::Stores::start(FakeApi::default().client(), &[]);
    let schedule: EtcdSnapshotSchedule =
        serde_json::from_value(scene.api.get(&format!("{GROUP}/etcdsnapshotschedules/nightly")).unwrap())
            .unwrap();
    assert_eq!(scene.reconciler.reconcile(&schedule).await.unwrap(), Requeue::Backoff);
}

#[tokio::test(start_paused = true)]
async fn retention_goes_by_what_the_snapshots_record_and_where_they_are() {
    let (deletion, finding) = (
        "/api/v1/namespaces/ns/pods/nightly-1-nightly-",
        "/api/v1/namespaces/ns/pods/find-nightly-2-nightly-",
    );
    for (number, change, finds) in [
        (1, json!({"status": {"artifact": {"verifiedAt": "2026-01-01T00:00:00Z"}}}), false),
        (2, json!({"status": {"artifact": {"corruptAlarm": true}}}), false),
        (1, json!({"spec": {"destination": {"pvc": {"claimName": "before"}}}}), true),
    ] {
        let spec = json!({"schedule": "0 3 * * *", "retention": {"keepLast": 1}, "verify": {}});
        let scene = Scene::new(spec, json!({}), &[(1, "Complete"), (2, "Complete")]).await;
        let path = format!("{GROUP}/etcdsnapshots/nightly-{number}");
        scene.show::<EtcdSnapshot>(&path, |snapshot| json_patch::merge(snapshot, &change));
        scene.reconcile().await;
        scene.reconcile().await;
        assert_eq!((scene.api.get(deletion), scene.api.get(finding).is_some()), (None, finds), "{change}");
        if finds {
            let claim = &scene.api.get(finding).unwrap()["spec"]["volumes"][0]["persistentVolumeClaim"];
            assert_eq!(*claim, json!({"claimName": "backup", "readOnly": true}));
            scene.show::<Pod>(finding, |pod| pod["status"] = beside_a_sidecar("snapshot-agent"));
            scene.reconcile().await;
            assert!(scene.api.get(deletion).is_some());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_snapshots_of_an_earlier_cluster_of_the_name_do_not_stand_in_for_a_first_one() {
    let scene =
        Scene::new(json!({"schedule": "@daily", "continuous": {}}), json!({}), &[(1, "Complete")]).await;
    let mut snapshot = scene.api.get(&format!("{GROUP}/etcdsnapshots/nightly-1")).unwrap();
    snapshot["metadata"]["annotations"][labels::CONTINUOUS] = json!("true");
    snapshot["status"]["artifact"] =
        json!({"uri": "", "sizeBytes": 7, "revision": 1, "clusterID": "00000000000000ab"});
    for (created, former) in [("2025-12-31T00:00:00Z", 1), ("2026-01-02T00:00:00Z", 0)] {
        snapshot["metadata"]["creationTimestamp"] = json!(created);
        let snapshots = [Arc::new(serde_json::from_value(snapshot.clone()).unwrap())];
        let view = scene.reconciler.record(&scene.schedule(), &snapshots, Default::default()).await.unwrap();
        assert_eq!((view.bases.len(), view.former), (1, former));
    }
}

#[tokio::test(start_paused = true)]
async fn a_schedule_whose_only_file_is_gone_says_so_and_takes_a_new_snapshot() {
    let scene = Scene::new(json!({"schedule": "@yearly"}), json!({}), &[(1, "Complete")]).await;
    scene.reconcile().await;
    assert!(scene.schedule().status.clone().unwrap().last_success.is_some());
    let path = "/api/v1/namespaces/ns/pods/check-nightly-1-nightly-";
    assert_eq!(resources::task_of(&scene.api.get(path).unwrap())["Find"]["is_loss_final"], true);
    scene.show::<Pod>(path, |pod| {
        let end = json!({"exitCode": 1, "message": json!({"refused": "it is missing"}).to_string()});
        pod["status"] = json!({"phase": "Running", "containerStatuses": [{"name": "snapshot-agent", "image": "",
            "imageID": "", "ready": false, "restartCount": 0, "state": {"terminated": end}}]});
    });
    assert_eq!(scene.reconcile().await, Requeue::Now);
    let lost = scene.api.get(&format!("{GROUP}/etcdsnapshots/nightly-1")).unwrap();
    assert!(lost["status"]["artifact"]["missingSince"].is_string(), "{lost}");
    assert_eq!(scene.reconcile().await, Requeue::Now);
    assert_eq!((scene.snapshots().len(), scene.api.get(path)), (2, None));
    let name = scene.snapshots().into_iter().find(|name| name != "nightly-1").unwrap();
    scene.show::<EtcdSnapshot>(&format!("{GROUP}/etcdsnapshots/{name}"), |snapshot| {
        snapshot["metadata"]["creationTimestamp"] = json!(Timestamp::now().to_string());
    });
    scene.reconcile().await;
    assert_eq!(scene.ready().0, "BackupFileMissing");
    assert_eq!(scene.schedule().status.clone().unwrap().last_success, None);
}

#[tokio::test(start_paused = true)]
async fn a_suspended_schedule_keeps_its_windows() {
    let then = "2026-01-01T00:00:00Z";
    let window = json!({"clusterID": "00000000000000ab", "from": then, "to": then, "fromRevision": 1, "toRevision": 9});
    let status = json!({"continuous": {"windows": [window], "lagSeconds": 1, "observedAt": then}});
    let scene =
        Scene::new(json!({"schedule": "@daily", "continuous": {}, "suspend": true}), status, &[]).await;
    scene.reconcile().await;
    assert_eq!(scene.ready().0, "ScheduleSuspended");
    assert_eq!(json!(scene.schedule().status.clone().unwrap().continuous.unwrap().windows), json!([window]));
}
