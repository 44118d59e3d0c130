//! Replays the catalogue of ordinary mistakes and faults. `tests/e2e/on_testbed/slow/catalogue.rs` makes each on a real
//! Kubernetes, and records it in `recorded/`.

#[allow(dead_code, reason = "the testbed records")]
mod recording;

use std::{fmt::Write as _, fs, path::Path};

use etcd_operator_kubectl::doctor::{OperatorState, findings};
use etcd_operator_kubernetes::convert::diagnosis::problem;
use recording::Recording;

#[test]
fn the_first_finding_names_the_true_cause_once_and_an_action() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/catalogue/recorded");
    let mut files: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    assert!(files.len() >= 30, "{}", files.len());
    let mut page = String::new();
    for file in files {
        let name = file.file_stem().unwrap().display().to_string();
        let recording: Recording = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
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
                .all(|it| !it.advice.contains('<') && !it.advice.starts_with("See kubectl etcd events")),
            "{name}: {all:#?}"
        );
        let others = Vec::from_iter(all[1..].iter().map(|other| other.reason.as_str())).join(" ");
        let _ = writeln!(
            page,
            "# {name}\n{:?}: {}\nwhy: {}\ndo: {}\nthen: {others}\n",
            first.severity, first.what, first.why, first.advice
        );

        let conditions = &mut observed.cluster.status.as_mut().unwrap().conditions;
        assert!(
            !expected.by_operator || problem(conditions) == Some(first.reason),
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
