//! The commands of the README's first screen, as written and in their order, on the README's EtcdCluster. `UPDATE_DOCS=1`
//! records their output.

use etcd_operator_test_support::ROOT;
use etcd_operator_testbed::eventually;

use crate::manual::run_script;
use crate::support::converged::converged;
use crate::support::{LIMIT, Scene, VERSION, etcd, tls};

/// A command of the README, and the output that the README shows for it.
struct Step<'a> {
    command: &'a str,
    shown: &'a str,
}

/// The manifest and the steps above the first section. `make demo` is left out: it applies that manifest and writes three keys,
/// as the test does.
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

/// Runs a command until it prints these texts, which the README must show too. Names and times differ in each run.
async fn follow(scene: &Scene, step: &Step<'_>, texts: &[&str]) -> String {
    let etcdctl = scene.testbed.etcd_tool("etcdctl", VERSION).unwrap();
    // 2 is the exit code for a warning.
    let script =
        format!("PATH={}:$PATH; {} || [ $? = 2 ]", etcdctl.parent().unwrap().display(), step.command);
    let has_all = |output: &str| texts.iter().all(|text| output.contains(text));
    assert!(has_all(step.shown), "the README lacks one of {texts:?}");
    let printed = eventually(step.command, LIMIT, async || {
        let output = run_script(scene, &script).await.replace(scene.namespace.name(), "default");
        assert!(
            has_all(&output) || !step.command.contains("--prefix") && !step.command.contains("--yes"),
            "a change must work at once: {output}"
        );
        if has_all(&output) { Ok(output) } else { Err(output) }
    });
    printed.await.unwrap()
}

#[tokio::test]
async fn its_commands_undo_a_delete_and_explain_a_bad_edit() {
    let path = format!("{ROOT}/README.md");
    let readme = std::fs::read_to_string(&path).unwrap();
    let (manifest, steps) = parse_first_screen(&readme);
    let scene = Scene::new("readme").await;
    run_script(&scene, &format!("kubectl apply -f - <<'END'\n{manifest}END")).await;
    tls::from_secret(&scene, "example", "example-client-app", "").await;
    converged(&scene, "example", 3, LIMIT).await;
    for key in ["/orders/1", "/orders/2", "/orders/3"] {
        etcd::ask(&scene, "example", &["put", key, "paid"]).await.unwrap();
    }

    let mut recorded = readme.clone();
    for step in &steps {
        let texts: &[&str] = match step.command.split(' ').nth(2).unwrap_or_default() {
            "history" => &["3 deleted", "undo example 5"],
            "undo" => &["3 keys returned", "To undo this"],
            "doctor" => &["No node fits", "Insufficient cpu"],
            _ => &[step.shown],
        };
        let output = follow(&scene, step, texts).await;
        if !step.shown.is_empty() {
            let block = |output: &str| format!("{}\n{output}", step.command);
            recorded = recorded.replace(&block(step.shown), &block(&output));
        }
    }
    assert_eq!(etcd::ask(&scene, "example", &["get", "--prefix", "/orders/"]).await.unwrap()["count"], 3);
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, recorded).unwrap();
    }
    scene.finish().await;
}
