//! Advice can be followed: each printed command parses. `tests/fields/remedies.rs` and the end-to-end tests follow the remedies.

mod messages;

use std::sync::LazyLock;

use clap::Parser as _;
use etcd_operator_api::{Reason, conditions::qualify};
use etcd_operator_kubectl::Arguments;
use regex::Regex;

/// Every remedy, and every message of the operator and its agent, with `a1` for each name that is filled in later.
fn advice() -> Vec<String> {
    let hole = Regex::new(r"\{[a-z_]*\}|<(cluster|member|node|schedule|ID)>").unwrap();
    let all = Reason::ALL.iter().filter_map(|reason| reason.remedy()).chain(messages::extract_all());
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
