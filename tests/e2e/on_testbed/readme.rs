//! The screens of the README, from a run with its EtcdCluster. `UPDATE_DOCS=1` writes them.

use etcd_operator_api::{EtcdSnapshotSchedule, conditions::AVAILABLE};
use etcd_operator_test_support::ROOT;
use kube::ResourceExt as _;

use crate::continuous::{moment, run};
use crate::plugin::plugin;
use crate::support::converged::{converged, wait_condition};
use crate::support::shell::sh;
use crate::support::{LIMIT, Scene, etcd, snapshots};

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
async fn its_cluster_is_restored_to_a_second_and_the_doctor_explains_its_outage() {
    let mut scene = Scene::without_operator("readme").await;
    let store = snapshots::prepare(&scene).await;
    scene.start(&[snapshots::IMAGE]).await;
    let kubectl = format!("kubectl -n {}", scene.namespace.name());
    sh(&scene, &format!("sed -n '/^apiVersion:/,/^```/{{/^```/q;p}}' README.md | {kubectl} apply -f -"))
        .await;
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
    screen(&scene, &restore, &run(&scene, &restore).await, &texts);
    converged(&scene, "example", 3, LIMIT).await;
    assert_eq!(etcd::ask(&scene, "example", &["get", "order"]).await.unwrap()["count"], 1);

    // Without an operator, which would replace the first member while the second still serves.
    scene.stop().await;
    let members = scene.members().await;
    let lost = members[1..].iter().map(|member| format!("pod/{0} pvc/data-{0} ", member.name_any()));
    sh(&scene, &format!("{kubectl} delete {}", String::from_iter(lost))).await;
    scene.start(&[snapshots::IMAGE]).await;
    wait_condition(&scene, "example", [AVAILABLE, "False", "QuorumLost", ""]).await;
    let output = etcd_operator_testbed::eventually("both volumes in one finding", LIMIT, async || {
        let (_, output) = plugin(&scene, &["doctor", "example"].map(str::to_owned)).await;
        let names_both = |line: &str| members[1..].iter().all(|member| line.contains(&member.name_any()));
        let is_explained = output.lines().any(|line| line.contains("PVC is gone") && names_both(line));
        if is_explained { Ok(output) } else { Err(output) }
    });
    screen(&scene, "doctor example", &output.await.unwrap(), &["OUTAGE", "(VolumeMissing)", "recover"]);
    scene.finish().await;
}
