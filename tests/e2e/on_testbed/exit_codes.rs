//! Exit code 0 of the plugin means that the work is done, and a failure is never 0.

use etcd_operator_api::{DefragPhase, EtcdDefrag, EtcdMember, conditions, labels};
use kube::{ResourceExt as _, api::ListParams};
use serde_json::json;

use crate::continuous::run;
use crate::on_call::fails;
use crate::recovery::{lose, members};
use crate::support::converged::{converged, wait_condition};
use crate::support::{LIMIT, Scene, etcd, snapshots};

async fn with_three_members(name: &str) -> (Scene, Vec<String>) {
    let scene = Scene::new(name).await;
    scene.cluster("db", 3).await;
    converged(&scene, "db", 3, LIMIT).await;
    let names = members(&scene, "db").await;
    (scene, names)
}

#[tokio::test]
async fn no_work_is_handed_to_an_operator_that_has_stopped() {
    let (scene, names) = with_three_members("stopped").await;
    let defrags = async || scene.api::<EtcdDefrag>().list(&ListParams::default()).await.unwrap().items;
    let refuses = async |cause: &str| {
        let [replace, leave] = ["replace-member", "leave --pod"].map(|verb| format!("{verb} {}", names[0]));
        for line in ["restart", "defrag", &replace, &leave, "recover --yes"] {
            let said = fails(&scene, line).await;
            assert!(said.contains(cause) && said.contains("Nothing was changed"), "{line}: {said}");
        }
        assert!(scene.members().await.iter().all(|member| member.metadata.deletion_timestamp.is_none()));
        assert!(!scene.get("db").await.annotations().contains_key(labels::RESTARTED_AT));
        assert!(defrags().await.is_empty());
    };
    run(&scene, "pause").await;
    refuses("is paused").await;
    assert_eq!(run(&scene, &format!("defrag --pod {}", names[2])).await, "", "--pod needs no operator");
    run(&scene, "resume").await;
    scene.edit("db", json!({"spec": {"resources": {"limits": {"memory": "400m"}}}})).await;
    refuses("InvalidSpec").await;
    scene.edit("db", json!({"spec": {"resources": null}})).await;
    run(&scene, "wait").await;

    let said = run(&scene, "defrag").await;
    assert!(said.lines().count() == 3 && names.iter().all(|name| said.contains(name)), "{said}");
    let status = defrags().await.remove(0).status.unwrap();
    assert_eq!((status.phase, status.defragmented), (Some(DefragPhase::Complete), 3));
    assert!(run(&scene, "restart").await.contains("not done yet"));
    run(&scene, "wait").await;
    scene.finish().await;
}

#[tokio::test]
async fn a_removed_member_is_gone_from_etcd_when_the_command_ends() {
    let (scene, names) = with_three_members("removed").await;
    let listed = async || etcd::ask(&scene, "db", &["member", "list"]).await.unwrap().to_string();
    run(&scene, &format!("leave --pod {}", names[0])).await;
    assert!(!listed().await.contains(&names[0]));
    run(&scene, "wait").await;

    // etcd's own runbook for a damaged member: remove it, and add it again under its peer URL.
    let [follower, .., leader] = &members(&scene, "db").await[..] else { unreachable!() };
    let recorded =
        scene.api::<EtcdMember>().get(follower).await.unwrap().status_or_default().member_id.unwrap();
    let endpoint = etcd::endpoints(&scene, "db", true).await.remove(leader).unwrap();
    let url = format!("--peer-urls=http://{follower}.db.{}.svc:2380", scene.namespace.name());
    run(&scene, "pause").await;
    wait_condition(&scene, "db", [conditions::PROGRESSING, "False", "ReconcilePaused", ""]).await;
    let change = async |arguments: &[&str]| {
        // etcd refuses a change in the first five seconds of a connection between members.
        let changed = async || etcd::etcdctl(&scene, &endpoint, arguments).await;
        etcd_operator_testbed::eventually("etcd takes the change", LIMIT, changed).await.unwrap()
    };
    change(&["member", "remove", &recorded]).await;
    let added = change(&["member", "add", follower, &url]).await["member"]["ID"].as_u64().unwrap();
    run(&scene, "resume").await;
    wait_condition(&scene, "db", [conditions::PROGRESSING, "False", "MemberIdMismatch", ""]).await;

    run(&scene, &format!("remove-member {added:x} --pod {leader} --yes")).await;
    let list = etcd::etcdctl(&scene, &endpoint, &["member", "list"]).await.unwrap();
    assert!(!list.to_string().contains(&added.to_string()), "{list}");
    run(&scene, "wait").await;
    converged(&scene, "db", 3, LIMIT).await;
    scene.finish().await;
}

#[tokio::test]
async fn a_recovery_ends_with_1_if_it_is_refused_and_with_0_when_etcd_serves() {
    let mut scene = Scene::without_operator("exit").await;
    scene.load_operator_image().await;
    scene.start(&[snapshots::IMAGE]).await;
    scene.cluster("db", 3).await;
    converged(&scene, "db", 3, LIMIT).await;
    etcd::ask(&scene, "db", &["put", "kept", "1"]).await.unwrap();
    let names = members(&scene, "db").await;
    lose(&scene, "db", &names[..2]).await;

    let said = fails(&scene, &format!("recover --from {} --force --yes", names[0])).await;
    assert!(said.contains("the operator refuses the recovery") && said.contains("is withdrawn"), "{said}");
    run(&scene, "recover --yes").await;
    let recovered = scene.get("db").await;
    assert_eq!(recovered.status_or_default().ready_members, 3);
    assert!(!recovered.annotations().contains_key(labels::RECOVER_FROM));
    assert_eq!(etcd::ask(&scene, "db", &["get", "kept"]).await.unwrap()["count"], 1);
    converged(&scene, "db", 3, LIMIT).await;
    scene.finish().await;
}

#[tokio::test]
async fn a_schedule_and_a_snapshot_fail_if_the_store_does() {
    let mut scene = Scene::without_operator("store").await;
    let store = snapshots::prepare(&scene).await;
    scene.start(&[snapshots::IMAGE]).await;
    scene.cluster("db", 1).await;
    let said = fails(&scene, "backup schedule --to pvc://typo/db --keep-days 1").await;
    assert!(said.contains("there is no PVC typo"), "{said}");
    let schedule = format!(
        "backup schedule --to s3://absent/db --endpoint {} --secret s3 --keep-days 1",
        store.endpoint()
    );
    assert!(fails(&scene, &schedule).await.contains("No snapshot is stored, and the schedule keeps trying"));
    assert!(fails(&scene, "backup now").await.contains("No snapshot is stored"));
    assert!(run(&scene, &format!("{schedule} --name second --timeout 0")).await.contains("not done yet"));
    scene.finish().await;
}
