//! The commands of the README's first screen, as written and in their order, on the README's EtcdCluster. `UPDATE_DOCS=1`
//! records the output of `doctor`.

use etcd_operator_api::{EtcdSnapshot, SnapshotPhase};
use etcd_operator_test_support::ROOT;
use etcd_operator_testbed::eventually;
use kube::api::ListParams;

use crate::manual::run_script;
use crate::support::converged::converged;
use crate::support::{LIMIT, Scene, etcd, snapshots, tls};

/// A command of the README, and the output that the README shows for it.
struct Step<'a> {
    command: &'a str,
    shown: &'a str,
}

/// The manifest and the steps above the first section. `make demo` is left out: it applies that manifest, as the test does.
fn parse_first_screen(readme: &str) -> (&str, Vec<Step<'_>>) {
    let (screen, _) = readme.split_once("\n## ").unwrap();
    let (mut manifest, mut steps) = (None, Vec::new());
    for block in screen.split("```").skip(1).step_by(2) {
        match block.split_once('\n').unwrap() {
            ("yaml", text) => manifest = Some(text),
            ("sh", text) => {
                let commands = text.lines().filter(|command| !command.starts_with("make "));
                steps.extend(commands.map(|command| Step { command, shown: "" }));
            }
            ("console", text) => {
                let (command, shown) = text.strip_prefix("$ ").unwrap().split_once('\n').unwrap();
                steps.push(Step { command, shown });
            }
            (language, _) => panic!("this test cannot run a block of {language}"),
        }
    }
    (manifest.unwrap(), steps)
}

/// Asserts that both the README and the real output have these texts. Names and times differ in each run.
fn assert_shown(scene: &Scene, step: &Step<'_>, output: &str, texts: &[&str]) {
    let output = output.replace(scene.namespace.name(), "shop");
    for text in texts {
        assert!(output.contains(text), "{} does not print {text:?}: {output}", step.command);
        assert!(step.shown.contains(text), "the README lacks {text:?}");
    }
}

/// Deletes a key that all snapshots hold, and runs the restore that must bring it back.
async fn undo_a_delete(scene: &Scene, step: &Step<'_>) {
    // `backup now` waits only for its own snapshot, and the schedule takes one too.
    let stored = eventually("both snapshots are complete", LIMIT, async || {
        let list = scene.api::<EtcdSnapshot>().list(&ListParams::default()).await;
        let snapshots = list.map_err(|error| error.to_string())?.items;
        let phases = Vec::from_iter(snapshots.into_iter().map(|snapshot| snapshot.status?.phase));
        if phases == [Some(SnapshotPhase::Complete); 2] { Ok(()) } else { Err(format!("{phases:?}")) }
    });
    stored.await.unwrap();
    etcd::ask(scene, "example", &["del", "order"]).await.unwrap();
    etcd::ask(scene, "example", &["put", "later", "1"]).await.unwrap();

    let output = run_script(scene, step.command).await;
    let texts = ["Restore shop/example in place", "every write after that", "The data from before is in"];
    assert_shown(scene, step, &output, &texts);
    converged(scene, "example", 3, LIMIT).await;
    let keys = etcd::ask(scene, "example", &["get", "--prefix", ""]).await.unwrap();
    assert_eq!(keys["count"], 1, "the later write is discarded: {keys}");
    assert_eq!(etcd::ask(scene, "example", &["get", "order"]).await.unwrap()["count"], 1);
}

/// Runs `doctor` until the bad edit has reached a member. Returns what it prints then.
async fn explain_the_edit(scene: &Scene, step: &Step<'_>) -> String {
    let explained = eventually("the doctor names the cause", LIMIT, async || {
        // 2 is the exit code for a warning.
        let output = run_script(scene, &format!("{} || [ $? = 2 ]", step.command)).await;
        if output.contains("(PodUnschedulable)") { Ok(output) } else { Err(output) }
    });
    let output = explained.await.unwrap();
    assert_shown(scene, step, &output, &["No node fits", "Insufficient cpu"]);
    output.replace(scene.namespace.name(), "shop")
}

#[tokio::test]
async fn its_commands_undo_a_delete_and_explain_a_bad_edit() {
    let path = format!("{ROOT}/README.md");
    let readme = std::fs::read_to_string(&path).unwrap();
    let (manifest, steps) = parse_first_screen(&readme);
    let mut scene = Scene::without_operator("readme").await;
    scene.load_operator_image().await;
    scene.start(&[snapshots::IMAGE]).await;
    run_script(&scene, &format!("kubectl apply -f - <<'END'\n{manifest}END")).await;
    tls::from_secret(&scene, "example", "example-client-app", "").await;
    converged(&scene, "example", 3, LIMIT).await;
    etcd::ask(&scene, "example", &["put", "order", "1"]).await.unwrap();

    let mut checked = Vec::new();
    for step in &steps {
        if step.command.starts_with("kubectl etcd restore ") {
            undo_a_delete(&scene, step).await;
            checked.push("restore");
        } else if step.command.starts_with("kubectl etcd doctor ") {
            let output = explain_the_edit(&scene, step).await;
            if std::env::var_os("UPDATE_DOCS").is_some() {
                std::fs::write(&path, readme.replace(step.shown, &output)).unwrap();
            }
            checked.push("doctor");
        } else {
            run_script(&scene, step.command).await;
        }
    }
    assert_eq!(checked, ["restore", "doctor"]);
    scene.finish().await;
}
