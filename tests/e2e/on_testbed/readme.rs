//! The screens of the README, from a run with its EtcdCluster. `UPDATE_DOCS=1` writes them.

use etcd_operator_api::EtcdSnapshotSchedule;
use etcd_operator_test_support::{ROOT, program};
use etcd_operator_testbed::eventually;
use serde_json::json;

use crate::continuous::{moment, run};
use crate::support::converged::converged;
use crate::support::shell::sh;
use crate::support::{LIMIT, Scene, etcd, snapshots, tls};

/// Shows `output` under `command` in the README. Without `UPDATE_DOCS`, checks that the README's screen has these texts, as
/// the output does.
fn screen(scene: &Scene, command: &str, output: &str, texts: &[&str]) {
    let path = format!("{ROOT}/README.md");
    let readme = std::fs::read_to_string(&path).unwrap();
    let begin = readme.find(&format!("$ kubectl etcd {}", command.split(' ').next().unwrap())).unwrap();
    let end = begin + readme[begin..].find("```").unwrap();
    let output = output.replace(scene.namespace.name(), "shop");
    assert!(texts.iter().all(|text| output.contains(text)), "{output}");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        let (before, after) = (&readme[..begin], &readme[end..]);
        std::fs::write(path, format!("{before}$ kubectl etcd {command}\n{output}{after}")).unwrap();
    } else {
        assert!(
            texts.iter().all(|text| readme[begin..end].contains(text)),
            "the README lacks one of {texts:?}"
        );
    }
}

#[tokio::test]
async fn its_cluster_is_restored_to_a_second_and_the_doctor_explains_a_bad_edit() {
    let mut scene = Scene::without_operator("readme").await;
    let store = snapshots::prepare(&scene).await;
    scene.start(&[snapshots::IMAGE]).await;
    // As a program, so that its advice names no kubeconfig.
    let plugin = format!("{} -n {}", program("kubectl-etcd").display(), scene.namespace.name());
    let kubectl = format!("kubectl -n {}", scene.namespace.name());
    sh(&scene, &format!("sed -n '/^apiVersion:/,/^```/{{/^```/q;p}}' README.md | {kubectl} apply -f -"))
        .await;
    tls::from_secret(&scene, "example", "example-client-app", "").await;
    converged(&scene, "example", 3, LIMIT).await;
    let to = format!("--to s3://backups/prod --endpoint {} --secret s3", store.endpoint());
    run(&scene, &format!("backup schedule example {to} --keep-days 7 --continuous")).await;
    let has_window = |schedule: &EtcdSnapshotSchedule| {
        let continuous = schedule.status.as_ref().and_then(|status| status.continuous.as_ref());
        continuous.is_some_and(|continuous| !continuous.windows.is_empty())
    };
    scene.wait_within("example", "there is a window", LIMIT, has_window).await;

    etcd::ask(&scene, "example", &["put", "order", "1"]).await.unwrap();
    let restore = format!("restore example --in-place --at {} --yes", moment().await);
    etcd::ask(&scene, "example", &["del", "order"]).await.unwrap();
    let texts = ["Restore shop/example in place", "every write after that", "The data from before is in"];
    let output = sh(&scene, &format!("{plugin} {restore}")).await;
    // Without the progress between the plan and the result.
    let plan = &output[..output.find("Requested.").unwrap()];
    let result = &output[output.rfind(&format!("\n{}/example: ", scene.namespace.name())).unwrap()..];
    screen(&scene, &restore, &format!("{plan}…{result}"), &texts);
    converged(&scene, "example", 3, LIMIT).await;
    assert_eq!(etcd::ask(&scene, "example", &["get", "order"]).await.unwrap()["count"], 1);

    // 500 cores instead of 500m.
    scene.edit("example", json!({"spec": {"resources": {"requests": {"cpu": "500"}}}})).await;
    let explained = eventually("the doctor names the cause", LIMIT, async || {
        let output = sh(&scene, &format!("{plugin} doctor example || [ $? = 2 ]")).await;
        if output.contains("(PodUnschedulable)") { Ok(output) } else { Err(output) }
    });
    screen(&scene, "doctor example", &explained.await.unwrap(), &["No node fits", "Insufficient cpu"]);
    scene.finish().await;
}
