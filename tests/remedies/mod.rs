//! Advice can be followed: each printed command parses, and `followed.txt` names the test that follows each remedy.

use std::{collections::BTreeMap, fs, path::Path, sync::LazyLock};

use clap::Parser as _;
use etcd_operator_api::{Reason, conditions::qualify};
use etcd_operator_kubectl::Arguments;
use regex::Regex;

/// Every remedy, and every message of the operator and its agent, with `a1` for each name that is filled in later.
fn advice() -> Vec<String> {
    let hole = Regex::new(r"\{[a-z_]*\}|<(cluster|member|node|schedule|ID)>").unwrap();
    let (remedies, page) = (Reason::ALL.iter().filter_map(|reason| reason.remedy()), crate::texts::page());
    let all = remedies.chain(page.lines().map(str::to_owned));
    all.map(|text| hole.replace_all(&text, "a1").into_owned()).collect()
}

/// Why a command in this text would not work when it is pasted.
fn fault(text: &str) -> Option<String> {
    static COMMAND: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"kubectl (etcd [a-z]|[^e]|e[^t])|etcdctl (member|auth|alarm|endpoint)").unwrap()
    });
    if text.split('`').step_by(2).any(|prose| COMMAND.is_match(prose)) {
        return Some("a command is not between backticks".to_owned());
    }
    text.split('`').skip(1).step_by(2).find_map(|command| {
        let qualified = qualify(command, "a1", "");
        let words = Vec::from_iter(qualified.split(' '));
        match words.as_slice() {
            ["etcdctl", ..] => Some("etcdctl has no endpoint and no login. Use kubectl etcd run".to_owned()),
            ["kubectl", ..] if command.contains('<') => Some("a placeholder is never filled in".to_owned()),
            ["kubectl", "exec", ..] => Some("etcdctl in a Pod has no certificate and no login".to_owned()),
            // The agent and the etcd client do not know the cluster's name.
            ["kubectl", "etcd", "-n", "a1", rest @ ..] => match Arguments::try_parse_from(&words[1..]) {
                Err(error) => Some(error.to_string()),
                Ok(_) if rest.starts_with(&["backup", "list"]) || rest.contains(&"CLUSTER") => None,
                Ok(_) if rest.contains(&"a1") || rest.contains(&"--pod") => None,
                Ok(_) => Some("it names no cluster, and a namespace may have several".to_owned()),
            },
            ["kubectl", _, "-n", "a1", ..] => None,
            ["kubectl", ..] => Some("it gets no namespace".to_owned()),
            _ => None,
        }
    })
}

#[test]
fn every_printed_command_parses_and_gets_its_namespace() {
    let all = advice();
    let faults = Vec::from_iter(all.iter().filter_map(|text| Some(format!("{text}\n  {}", fault(text)?))));
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    assert!(all.iter().filter(|text| text.contains("`kubectl etcd ")).count() > 50);
}

#[test]
fn a_command_that_cannot_be_pasted_is_found() {
    for wrong in [
        "Run kubectl etcd restart a1 now",
        "Run `kubectl etcd restart`",
        "Run `kubectl etcd snapshot save --pod a1`",
        "Run `kubectl logs <pod>`",
        "Run `etcdctl auth disable`",
    ] {
        assert!(fault(wrong).is_some(), "{wrong}");
    }
}

#[test]
fn every_remedy_names_the_test_that_follows_it_or_says_why_none_does() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let lines =
        include_str!("followed.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let mut entries = BTreeMap::new();
    for (reason, entry) in lines.map(|line| line.split_once(": ").unwrap()) {
        assert_eq!(entries.insert(reason.parse::<Reason>().unwrap(), entry), None, "{reason} is there twice");
    }
    let wrong =
        Reason::ALL.iter().filter(|reason| reason.remedy().is_some() != entries.contains_key(*reason));
    let wrong = Vec::from_iter(wrong);
    assert!(
        wrong.is_empty(),
        "tests/remedies/followed.txt must have each reason with a remedy, and no other: {wrong:?}"
    );
    let followed = Vec::from_iter(entries.values().filter(|entry| !entry.starts_with("none, ")));
    for (file, test) in followed.iter().map(|entry| entry.split_once(' ').unwrap()) {
        let source = fs::read_to_string(root.join(file)).unwrap_or_default();
        assert!(source.contains(&format!("fn {test}() {{")), "{file} has no test {test}");
    }
    println!("{} remedies, {} followed", entries.len(), followed.len());
}
