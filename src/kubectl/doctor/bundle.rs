//! `doctor --save`: an archive of what the doctor has gathered, with Events and logs. It has no Secret, and no value of an
//! environment variable.

use std::{io::Write, path::Path};

use etcd_operator_api::{API_VERSION, labels};
use flate2::{Compression, write::GzEncoder};
use k8s_openapi::api::core::v1::{Event, Pod};
use kube::{
    Api, ResourceExt as _,
    api::{ListParams, LogParams},
};
use serde_json::{Value, json};

use super::{Environment, Finding, render};
use crate::interrupt::Scratch;
use crate::{
    connect::{Kubernetes, Observation, list, qualified_name, request},
    failure::Failure,
    output::Style,
    report::ClusterReport,
};

const REMOVED: &str = "REMOVED";
/// Lines from the end of each log.
const LINES: i64 = 10_000;
/// What precedes a credential in a log or a URL. etcd logs the tokens that it refuses, and those of slow logins.
const MARKERS: [&str; 8] = [
    "simple_token:",
    "token\":\"",
    "password\":\"",
    "sig=",
    "X-Amz-Signature=",
    "X-Amz-Credential=",
    "X-Amz-Security-Token=",
    "Bearer ",
];

/// Writes the archive, which only its owner can read. Returns what is missing from it.
pub(crate) async fn save(
    kubernetes: &Kubernetes,
    (observed, environment, findings): (&Observation, &Environment, &[Finding]),
    path: &Path,
) -> Result<Vec<String>, Failure> {
    let (namespace, name) = (observed.cluster.namespace().unwrap_or_default(), observed.cluster.name_any());
    let mut missing = Vec::new();
    let mut note = |failure: Failure| missing.push(failure.to_string());
    let by_label = |key: &str, value: &str| ListParams::default().labels(&format!("{key}={value}"));
    let pods = kubernetes.api::<Pod>(&namespace);
    let helpers =
        list(&pods, &by_label(labels::HELPER_OF, &name)).await.map_err(&mut note).unwrap_or_default();
    let everywhere = Api::<Pod>::all(kubernetes.client.clone());
    let operators = list(&everywhere, &by_label(labels::NAME, "etcd-operator"))
        .await
        .map_err(&mut note)
        .unwrap_or_default();
    let events = list::<Event>(&kubernetes.api(&namespace), &ListParams::default()).await;
    let mut events = events.map_err(&mut note).ok();
    // Other workloads' Events can have their commands and output.
    let volumes = environment.volumes.iter().flatten().map(|it| it.uid());
    let own = Vec::from_iter(observed.pods.iter().chain(&helpers).map(|it| it.uid()).chain(volumes));
    let is_own = |Event { involved_object: it, .. }: &Event| {
        let has_name = it.name.as_ref().is_some_and(|it| it.starts_with(&name));
        own.contains(&it.uid) || (has_name && it.api_version.as_deref() == Some(API_VERSION))
    };
    events.iter_mut().for_each(|events| events.retain(is_own));

    let objects = [
        ("status", json!(ClusterReport::of(observed))),
        ("etcdcluster", json!(observed.cluster)),
        ("etcdmembers", json!(observed.members)),
        ("pods", json!([&observed.pods[..], &helpers].concat())),
        ("persistentvolumeclaims", json!(environment.volumes)),
        ("services", json!(environment.services)),
        ("nodes", json!(environment.nodes)),
        ("backups", json!(environment.backups)),
        ("events", json!(events)),
    ];
    let mut files = vec![(
        "doctor.txt".to_owned(),
        render(&qualified_name(&observed.cluster), findings, environment, Style::default()).to_string(),
    )];
    for (kind, mut objects) in objects {
        strip(&mut objects);
        files.push((format!("{kind}.json"), format!("{objects:#}\n")));
    }
    for pod in observed.pods.iter().chain(&helpers) {
        files.extend(logs(kubernetes, pod, |line| !is_debug(line), &mut note).await);
    }
    for pod in &operators {
        files.extend(logs(kubernetes, pod, |line| is_about(&namespace, line), &mut note).await);
    }
    files.push(("missing.txt".to_owned(), missing.iter().map(|line| format!("{line}\n")).collect()));

    let scratch = Scratch::beside(path)?;
    let mut file = scratch.file()?;
    pack(&mut file, &name, environment.now, &files).map_err(Failure::file(path))?;
    file.persist_noclobber(path).map_err(|failed| Failure::file(path)(failed.error))?;
    Ok(missing)
}

/// The current and the previous log of each container that has run. Those of injected containers are left out.
async fn logs(
    kubernetes: &Kubernetes,
    pod: &Pod,
    keep: impl Fn(&str) -> bool,
    note: &mut impl FnMut(Failure),
) -> Vec<(String, String)> {
    let (api, name) = (kubernetes.api::<Pod>(&pod.namespace().unwrap_or_default()), pod.name_any());
    let mut files = Vec::new();
    let all = pod
        .status
        .iter()
        .flat_map(|s| s.init_container_statuses.iter().chain(&s.container_statuses).flatten());
    for container in all.filter(|container| is_ours(&container.name)) {
        let has_run = container.state.as_ref().is_some_and(|state| state.waiting.is_none());
        let has_ended = container.last_state.as_ref().is_some_and(|state| state.terminated.is_some());
        for (previous, suffix) in
            [has_run.then_some((false, "")), has_ended.then_some((true, ".previous"))].into_iter().flatten()
        {
            let params = LogParams {
                container: Some(container.name.clone()),
                previous,
                tail_lines: Some(LINES),
                ..Default::default()
            };
            let file = format!("logs/{name}.{}{suffix}.log", container.name);
            match request(file.clone(), api.logs(&name, &params)).await {
                Ok(log) => {
                    let lines = log.lines().filter(|line| keep(line)).map(|line| format!("{line}\n"));
                    files.push((file, lines.collect()));
                }
                Err(failure) => note(failure),
            }
        }
    }
    files
}

/// Whether a line of the operator's log, as JSON or as text, is about this namespace. Other lines are about other tenants.
fn is_about(namespace: &str, line: &str) -> bool {
    let mut words = line.split([' ', '{', '}', ',']).map(|word| word.replace('"', ""));
    words.any(|word| [':', '='].iter().any(|is| word == format!("namespace{is}{namespace}")))
}

/// At this level etcd logs whole requests, with values and password hashes.
fn is_debug(line: &str) -> bool {
    line.contains(r#""level":"debug""#) || line.contains("\tdebug\t")
}

fn is_ours(container: &str) -> bool {
    etcd_operator_api::names::is_own_container(container) || OPERATOR_CONTAINERS.contains(&container)
}

/// The names of the operator's container, here and in the Go operator's chart.
const OPERATOR_CONTAINERS: [&str; 2] = ["etcd-operator", "manager"];

fn pack(file: impl Write, folder: &str, now: i64, files: &[(String, String)]) -> std::io::Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    for (name, text) in files {
        let (text, mut header) = (without_credentials(text), tar::Header::new_gnu());
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(now.unsigned_abs());
        archive.append_data(&mut header, format!("{folder}/{name}"), text.as_bytes())?;
    }
    archive.into_inner()?.finish().map(drop)
}

/// Removes the fields in which users and injectors put anything: variables, the arguments of other containers, and the values
/// of annotations that are not the operator's.
fn strip(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(strip),
        Value::Object(fields) => {
            fields.remove("managedFields");
            // The end of a log, at any level.
            if fields.contains_key("exitCode") {
                fields.remove("message");
            }
            if fields.contains_key("image")
                && fields.get("name").and_then(Value::as_str).is_some_and(|name| !is_ours(name))
            {
                fields.retain(|key, _| {
                    ["name", "image", "ready", "restartCount", "resources"].contains(&key.as_str())
                });
            }
            for variable in fields.get_mut("env").and_then(Value::as_array_mut).into_iter().flatten() {
                variable.get_mut("value").into_iter().for_each(|value| *value = REMOVED.into());
            }
            let annotations =
                fields.get_mut("annotations").and_then(Value::as_object_mut).into_iter().flatten();
            annotations
                .filter(|(key, _)| !key.starts_with(labels::PREFIX))
                .for_each(|(_, value)| *value = REMOVED.into());
            fields.values_mut().for_each(strip);
        }
        _ => {}
    }
}

/// The text without what follows one of the [`MARKERS`], and without the `user:password` before a host.
fn without_credentials(text: &str) -> String {
    let ends = |c: char| c.is_whitespace() || "\"\\&".contains(c);
    let mut text = text.to_owned();
    for marker in MARKERS.into_iter().flat_map(|marker| [marker.to_owned(), marker.replace('"', "\\\"")]) {
        let mut parts = text.split(&marker);
        let first = parts.next().unwrap_or_default().to_owned();
        text = parts.fold(first, |all, rest| {
            let (quotes, value) = rest.split_at(rest.find(|c| c != '"' && c != '\\').unwrap_or(0));
            all + &marker + quotes + REMOVED + value.trim_start_matches(|c| !ends(c))
        });
    }
    let word = |word: &str| match word.rsplit_once('@') {
        Some((before, host)) if !host.starts_with("sha256:") => {
            let (scheme, user) = before.split_at(before.find("://").map_or(0, |at| at + 3));
            if scheme.is_empty() && !user.contains(':') {
                word.to_owned()
            } else {
                format!("{scheme}{REMOVED}@{host}")
            }
        }
        _ => word.to_owned(),
    };
    text.split_inclusive(|c: char| c.is_whitespace() || c == '"').map(word).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_operators_lines_about_other_tenants_are_left_out() {
        let line = |namespace| {
            format!(r#"{{"target":"etcd_operator","span":{{"cluster":"etcd","namespace":"{namespace}"}}}}"#)
        };
        assert!(
            is_about("etcd", &line("etcd"))
                && is_about("etcd", "INFO cluster{namespace=etcd cluster=a}: started")
        );
        assert!(!is_about("etcd", &line("etcd-2")));
    }

    #[test]
    fn no_credential_is_saved() {
        let mut pod = json!({
            "metadata": {"annotations": {"vault/token": "s3cret", labels::INITIAL_CLUSTER: "a=http://a:2380"}},
            "spec": {"proxy": ["http://me:s3cret@proxy:3128", "me:s3cret@proxy"], "endpoint": "https://a/?sv=1&sig=s3cret&b=2",
                "containers": [
                    {"name": "etcd", "image": "etcd:v3@sha256:0", "args": ["--name=a"], "env": [{"name": "A", "value": "s3cret"}]},
                    {"name": "injected", "image": "x", "args": ["--key=s3cret"]}]},
            "status": {"message": r#"{"msg":"invalid auth token","token":"s3cret.9"} name:root simple_token:s3cret simple_token:\"s3cret\""#,
                "lastState": {"terminated": {"exitCode": 1, "message": "value:s3cret"}}},
        });
        assert!(is_debug(
            r#"{"level":"debug","msg":"applyEntryNormal","raftReq":"put:<key:\"k\" value:\"s3cret\" > "}"#
        ));
        strip(&mut pod);
        let saved = without_credentials(&format!("{pod:#}\n{}", pod["status"]["message"].as_str().unwrap()));
        assert!(!saved.contains("s3cret"), "{saved}");
        for kept in
            ["a=http://a:2380", "--name=a", "etcd:v3@sha256:0", "@proxy:3128", "&b=2", "invalid auth token"]
        {
            assert!(saved.contains(kept), "{kept}: {saved}");
        }
    }
}
