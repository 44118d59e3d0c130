//! End-to-end tests assert on a Kubernetes object through `tests/e2e/support/wait.rs`, not on a single read.
//!
//! This check reads the text, so it finds the usual forms of the mistake. The shards with a slow operator find the others.

use std::{fs, path::Path};

use regex::Regex;

/// A read through kube's `Api`, or through `Scene`.
const READ: &str = r"\.(?:get|get_opt|get_status|list|members|pods|count)\([^;]*?\)\s*\.await";

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).unwrap()
}

/// The lines of assertions that read an object, or that use what the statement before them has read.
fn asserts_on_a_single_read(source: &str) -> Vec<usize> {
    let closures = regex(&format!(r"let (\w+) =\s*async (?:move )?\|[^;]*{READ}"));
    let calls = closures.captures_iter(source).map(|found| format!(r"|\b{}\([^;]*?\)\s*\.await", &found[1]));
    let read = regex(&format!("{READ}{}", String::from_iter(calls)));
    let (assertion, binding) =
        (regex(r"\bassert(_eq|_ne)?!"), regex(r"\blet (?:mut )?([^=:]+)[^=]* =([^;]*)$"));
    let (waits, variable) = (regex(r"eventually\(|async (move )?\|"), regex(r"(?:^|[^.\w])([a-z]\w*)"));
    let variables = |code| Vec::from_iter(variable.captures_iter(code).map(|found| found[1].to_owned()));

    let (mut lines, mut offset, mut bound) = (Vec::new(), 0, Vec::new());
    for statement in source.split_inclusive(";\n") {
        if let Some(found) = assertion.find(statement) {
            let asserted = &statement[found.start()..];
            if read.is_match(asserted) || variables(asserted).iter().any(|name| bound.contains(name)) {
                lines.push(source[..offset + found.start()].matches('\n').count() + 1);
            }
        }
        let of_a_read = binding.captures(statement.trim_end_matches(";\n")).map(|found| found.extract().1);
        let of_a_read = of_a_read.filter(|[_, value]| read.is_match(value) && !waits.is_match(value));
        bound = of_a_read.map(|[names, _]| variables(names)).unwrap_or_default();
        offset += statement.len();
    }
    lines
}

fn check(folder: &Path, found: &mut Vec<String>) {
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            check(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let lines = asserts_on_a_single_read(&fs::read_to_string(&path).unwrap());
            found.extend(lines.iter().map(|line| format!("{}:{line}", path.display())));
        }
    }
}

#[test]
fn no_end_to_end_test_asserts_on_a_single_read() {
    let mut found = Vec::new();
    check(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/on_testbed"), &mut found);
    assert!(
        found.is_empty(),
        "the operator may not have written these objects yet. Use Scene::wait, or Scene::already for what must not have changed:\n{}",
        found.join("\n")
    );
}

#[test]
fn each_form_of_a_single_read_is_found_and_no_wait() {
    let source = r#"assert_eq!(scene.pods().await.len(), 3);
        let cluster = scene.get("db").await;
        assert!(cluster.status.is_some());
        let service = async || scene.api::<Service>().get("db-client").await.unwrap();
        assert_eq!(service().await.type_, NODE_PORT);
        let pod = scene.wait::<Pod>("db-0", "it runs", runs).await;
        assert_eq!(pod.uid(), uid);
        let count = eventually("Pods", LIMIT, async || Ok(scene.pods().await.len())).await;
        assert_eq!(count, 3);
    "#;
    assert_eq!(asserts_on_a_single_read(source), [1, 3, 5]);
}
