//! Sample restores of a schedule, in real Pods.

use std::{fs, time::Instant};

use etcd_operator_api::{EtcdSnapshotSchedule, EtcdSnapshotScheduleStatus as Status};
use etcd_operator_test_support::program;
use etcd_operator_testbed::{OperatorProcess, eventually, object};
use k8s_openapi::api::core::v1::{Namespace, Pod};
use kube::{
    Api,
    api::{ListParams, Patch, PatchParams, PostParams},
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use crate::support::{LIMIT, SETTLE, Scene, converged::converged, etcd, snapshots};

async fn until<T>(scene: &Scene, what: &str, found: impl Fn(Status) -> Option<T>) -> T {
    let begun = Instant::now();
    let judge = |schedule: Option<&EtcdSnapshotSchedule>| {
        let status = schedule.and_then(|schedule| schedule.status.clone()).unwrap_or_default();
        found(status.clone()).ok_or_else(|| format!("{status:?}"))
    };
    let value = object(scene.api::<EtcdSnapshotSchedule>(), "yearly", what, LIMIT, judge).await.unwrap();
    println!("{what}: after {:?}", begun.elapsed());
    value
}

async fn edit(scene: &Scene, spec: Value) {
    let patch = Patch::Merge(json!({ "spec": spec }));
    scene.api::<EtcdSnapshotSchedule>().patch("yearly", &PatchParams::default(), &patch).await.unwrap();
}

/// Lets the operator find that it has missed this minute of the new year. Returns the name of the snapshot when it is stored.
async fn take(scene: &Scene, minute: u32) -> String {
    edit(scene, json!({"schedule": format!("{minute} 0 1 1 *")})).await;
    let past = Patch::Merge(json!({"status": {"nextScheduleTime": "2020-01-01T00:00:00Z"}}));
    scene.api::<EtcdSnapshotSchedule>().patch_status("yearly", &PatchParams::default(), &past).await.unwrap();
    let end = format!("0101-00{minute:02}");
    until(scene, "a snapshot is stored", |s| s.last_success.filter(|stored| stored.name.ends_with(&end)))
        .await
        .name
}

async fn shows_failed(address: &str, value: &str) {
    let shown = async || {
        let (mut stream, mut page) = (TcpStream::connect(address).await.unwrap(), String::new());
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await.unwrap();
        stream.read_to_string(&mut page).await.unwrap();
        let line = page.lines().find(|line| line.starts_with("etcd_operator_schedule_verification_failed{"));
        if line.is_some_and(|line| line.ends_with(value)) { Ok(()) } else { Err(format!("{line:?}")) }
    };
    eventually("the metric agrees with the status", SETTLE, shown).await.unwrap();
}

#[tokio::test]
async fn a_damaged_snapshot_fails_its_sample_restore_and_the_last_good_one_stays_until_another_passes() {
    let mut scene = Scene::without_operator("verify").await;
    let store = snapshots::prepare(&scene).await;
    let metrics = etcd_operator_testbed::reserve_port([127, 0, 0, 1]).unwrap().to_string();
    let namespace = scene.namespace.name();
    let args = ["--health-probe-bind-address=0", "--metrics-bind-address", &metrics];
    let env = [("WATCH_NAMESPACE", namespace), ("POD_NAMESPACE", namespace), snapshots::IMAGE];
    let operator = OperatorProcess::start(&scene.testbed, program("etcd-operator"), &args, &env);
    scene.operator = Some(operator.unwrap());
    let strict = json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "restricted"}}});
    let namespaces: Api<Namespace> = Api::all(scene.testbed.client());
    namespaces.patch(namespace, &PatchParams::default(), &Patch::Merge(strict)).await.unwrap();
    let file = |snapshot: &str| store.file(&format!("prod/{snapshot}.db"));
    scene.aged_cluster("db", 1).await;
    etcd::ask(&scene, "db", &["put", "key", "value"]).await.unwrap();

    // The interval keeps the second snapshot from being verified before it is damaged.
    let schedule = json!({"metadata": {"name": "yearly"},
        "spec": {"clusterRef": {"name": "db"}, "schedule": "0 0 1 1 *", "retention": {"keepLast": 1},
            "verify": {"intervalHours": 1},
            "destination": snapshots::location(&store, "prod")}});
    scene
        .api::<EtcdSnapshotSchedule>()
        .create(&PostParams::default(), &serde_json::from_value(schedule).unwrap())
        .await
        .unwrap();
    let first = take(&scene, 1).await;
    let passed = until(&scene, "the first one passes", |s| {
        assert_eq!(s.failed_verification, None);
        s.last_verified
    });
    assert_eq!(passed.await.name, first);

    let second = take(&scene, 2).await;
    let mut content = fs::read(file(&second)).unwrap();
    content[5_000] ^= 1;
    fs::write(file(&second), content).unwrap();
    edit(&scene, json!({"verify": {"intervalHours": null}})).await;
    let said = until(&scene, "the second one fails", |s| {
        s.conditions.into_iter().find(|c| c.reason == "VerificationFailed")
    });
    let said = said.await.message;
    assert!(said.contains(&second) && said.contains("does not match the hash"), "{said}");
    shows_failed(&metrics, " 1").await;
    assert!(file(&first).exists(), "the only good snapshot was deleted");

    let third = take(&scene, 3).await;
    until(&scene, "the third one passes", |s| s.last_verified.filter(|passed| passed.name == third)).await;
    shows_failed(&metrics, " 0").await;
    eventually("only the third snapshot and the member's Pod are left", LIMIT, async || {
        let pods = scene.api::<Pod>().list(&ListParams::default()).await.unwrap().items.len();
        let files = [&first, &second, &third].map(|name| file(name.as_str()).exists());
        if pods == 1 && files == [false, false, true] {
            Ok(())
        } else {
            Err(format!("{pods} Pods, {files:?}"))
        }
    })
    .await
    .unwrap();
    converged(&scene, "db", 1, LIMIT).await;
    scene.finish().await;
}
