//! Replays the catalogue of ordinary mistakes and faults. `tests/e2e/on_testbed/slow/catalogue.rs` makes each on a real
//! Kubernetes, and records it in `recorded/`.

#[allow(dead_code, reason = "the testbed records")]
mod recording;
mod status;

use std::{fmt::Write as _, fs, path::Path};

use etcd_operator_kubectl::doctor::{OperatorState, findings};
use etcd_operator_kubernetes::convert::diagnosis::{problem, stored_problem};
use recording::Recording;
use serde_json::json;

/// By name.
fn recordings() -> impl Iterator<Item = (String, Recording)> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/catalogue/recorded");
    let mut files: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    assert!(files.len() >= 30, "{}", files.len());
    files.into_iter().map(|file| {
        let name = file.file_stem().unwrap().display().to_string();
        (name, serde_json::from_slice(&fs::read(&file).unwrap()).unwrap())
    })
}

/// The recorded conditions are left out, so a regression in core's status fails this test.
#[tokio::test(start_paused = true)]
async fn the_status_that_the_operator_computes_now_names_the_true_cause() {
    let mut wrong = Vec::new();
    for (name, recording) in recordings().filter(|(_, it)| it.expected.by_operator) {
        let expected = recording.expected.clone();
        let (mut observed, environment) = recording.replay();
        let status = observed.cluster.status.as_mut().unwrap();
        (status.conditions, status.problem) = (Vec::new(), None);
        // The status is computed a minute after the recording, when a retry would be due.
        status.last_good.iter_mut().for_each(|good| good.retry = None);
        let status = Box::pin(status::compute(&name, &observed, &environment)).await;
        let status = observed.cluster.status.insert(status).clone();
        let first = findings(&observed, &environment).into_iter().next();
        let is_named = first
            .as_ref()
            .is_some_and(|it| it.reason.as_str() == expected.reason && it.why.contains(&expected.words));
        if !is_named || status.problem != Some(expected.reason) {
            wrong.push(format!("{name}: {:?}, {first:?}, {}", status.problem, json!(status.conditions)));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

#[test]
fn the_first_finding_names_the_true_cause_once_and_an_action() {
    let mut page = String::new();
    for (name, recording) in recordings() {
        let expected = recording.expected.clone();
        let (mut observed, mut environment) = recording.replay();
        let all = findings(&observed, &environment);
        let first = &all[0];
        assert!(
            first.reason.as_str() == expected.reason && first.why.contains(&expected.words),
            "{name}: {all:#?}"
        );
        assert_eq!(all.iter().filter(|other| other.reason == first.reason).count(), 1, "{name}: {all:#?}");
        assert!(
            all.iter()
                .all(|it| !it.advice.contains('<') && !it.advice.starts_with("See `kubectl etcd events")),
            "{name}: {all:#?}"
        );
        let text = String::from_iter(all.iter().map(|it| format!("{}. {}. ", it.why, it.advice)));
        assert!(text.matches("recover from").count() <= 1, "{name}: {text}");
        assert!(first.why.split(". ").all(|sentence| !first.advice.contains(sentence)), "{name}: {text}");
        let others = Vec::from_iter(all[1..].iter().map(|other| other.reason.as_str())).join(" ");
        let _ = writeln!(
            page,
            "# {name}\n{:?}: {}\nwhy: {}\ndo: {}\nthen: {others}\n",
            first.severity, first.what, first.why, first.advice
        );

        let status = observed.cluster.status.as_mut().unwrap();
        let (cause, conditions) = (stored_problem(status), &mut status.conditions);
        assert!(
            !expected.by_operator || problem(conditions, cause) == Some(first.reason),
            "{name}: {conditions:#?}"
        );
        conditions.clear();
        environment.operator = OperatorState::Down(None);
        let alone = findings(&observed, &environment);
        assert!(
            !expected.by_plugin || alone.iter().take(2).any(|it| it.reason == first.reason),
            "{name}: {alone:#?}"
        );
    }
    let (path, is_update) = (
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/catalogue/findings.txt"),
        std::env::var_os("UPDATE_DOCS"),
    );
    if is_update.is_some() {
        fs::write(&path, &page).unwrap();
    }
    assert!(fs::read_to_string(path).unwrap() == page, "run make docs, and read the diff of findings.txt");
}
