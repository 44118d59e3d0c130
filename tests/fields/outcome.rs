//! What the objects of a namespace say, in a form that two clusters with the same spec have in common.

use std::collections::{BTreeMap, BTreeSet};

use etcd_operator_api::GROUP;
use etcd_operator_core::disk::snapshot_count_for;
use etcd_operator_kubernetes::convert::observed;
use serde_json::Value;

use super::edits::{CASES, allows, any_matches};

const COUNT_FLAG: &str = "--snapshot-count=";

/// The state of a cluster that has come to rest.
pub(crate) struct Outcome {
    /// Lines such as `Pod MEMBER .spec.hostname=MEMBER`, with the number of objects that have each.
    pub(crate) lines: BTreeMap<String, usize>,
    pub(crate) cluster: Value,
}

impl Outcome {
    pub(crate) fn of(objects: &[&Value]) -> Self {
        let cluster = objects.iter().copied().find(|object| object["kind"] == "EtcdCluster").unwrap();
        let each = |kind: &'static str, key: &'static str, instead: &'static str| {
            let all = objects.iter().filter(move |object| object["kind"] == kind);
            all.map(move |object| (&object["metadata"][key], instead))
        };
        let own = [
            (&cluster["metadata"]["uid"], "UID"),
            (&cluster["metadata"]["namespace"], "NAMESPACE"),
            (&cluster["status"]["clusterID"], "ID"),
        ];
        let random = each("EtcdMember", "name", "MEMBER")
            .chain(each("Pod", "name", "HELPER"))
            .chain(each("EtcdMember", "uid", "UID"))
            .chain(own);
        let random = random.filter_map(|(text, instead)| Some((text.as_str()?, instead)));
        // The two copies of a certificate take turns.
        let mut random: Vec<_> = random.chain([("-copy-b", "-copy-a")]).collect();
        // One UID of the fake API server may begin with another.
        random.sort_by_key(|(text, _)| std::cmp::Reverse(text.len()));
        let mut lines = BTreeMap::new();
        for object in objects {
            let [kind, name] = [&object["kind"], &object["metadata"]["name"]].map(|v| v.as_str().unwrap());
            for entry in entries(object) {
                let line = format!("{kind} {name} {entry}");
                let line = random.iter().fold(line, |line, (text, instead)| line.replace(text, instead));
                if !allows(&CASES.ignored, &line) && !any_matches(&CASES.ignored_on_testbed, &line) {
                    *lines.entry(line).or_default() += 1;
                }
            }
        }
        Self { lines, cluster: cluster.clone() }
    }

    /// The reason of this condition, if it has this status for the current spec.
    pub(crate) fn reason(&self, kind: &str, status: &str) -> Option<&str> {
        let generation = &self.cluster["metadata"]["generation"];
        let mut all = self.cluster["status"]["conditions"].as_array()?.iter();
        all.find(|c| c["type"] == kind && c["status"] == status && c["observedGeneration"] == *generation)?["reason"]
            .as_str()
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.reason("Ready", "True").is_some()
    }

    /// Why the cluster does not reach its spec. None while it only says that it is changing.
    pub(crate) fn refusal(&self) -> Option<&str> {
        self.reason("Stalled", "True").or_else(|| self.reason("Degraded", "True"))
    }

    pub(crate) fn conditions(&self) -> String {
        let all = self.cluster["status"]["conditions"].as_array().into_iter().flatten();
        let all =
            all.filter(|c| ["Available", "Progressing", "Degraded", "Ready"].iter().any(|t| c["type"] == *t));
        all.map(|c| format!("\n    {}={} {}: {}", c["type"], c["status"], c["reason"], c["message"]))
            .collect()
    }

    /// The unintended differences after this edit, given as `field=value`. `+` marks a line that more objects have than in `created`.
    pub(crate) fn differences(&self, created: &Outcome, edit: &str) -> Vec<String> {
        let more = |sign: char, one: &Outcome, other: &Outcome| -> Vec<String> {
            let more = one.lines.iter().filter(|(line, count)| other.lines.get(*line) < Some(*count));
            more.map(|(line, _)| format!("{sign}{line}")).collect()
        };
        let mut all = [more('+', self, created), more('-', created, self)].concat();
        // `cases.yaml` ignores failing backups, and `status.problem` has room for only one reason.
        if [self, created].iter().any(|it| it.cluster["status"]["problem"] == "BackupFailing") {
            all.retain(|line| !line.contains(" .status.problem="));
        }
        let has_other_count =
            all.iter().any(|line| line.contains("napshotCount=") || line.contains(COUNT_FLAG));
        // Not `any`, which would leave the later cases unmarked.
        all.retain(|line| CASES.intended.iter().filter(|case| case.allows(edit, line)).count() == 0);
        if has_other_count {
            all.extend(self.wrong_snapshot_count());
        }
        all
    }

    /// The difference unless every member runs with as many entries as its volume holds, and `derivedSnapshotCount` at most.
    fn wrong_snapshot_count(&self) -> Option<String> {
        let view = observed::cluster(&serde_json::from_value(self.cluster.clone()).unwrap());
        let (spec, quota) = (view.blueprint, view.recorded.target.unwrap().blueprint.quota);
        let fits = snapshot_count_for(spec.size.unwrap(), quota, spec.wal_bytes(), spec.max_request);
        let count = spec.snapshot_count.unwrap_or(fits.min(view.recorded.derived.snapshot_count.unwrap()));
        let line = format!("Pod MEMBER .spec.containers[etcd].args[]={COUNT_FLAG}{count}");
        (self.lines.get(&line) != Some(&view.replicas)).then(|| format!("-{line}"))
    }
}

/// Each value of an object as `path=value`. Lists are sets, and their items go by name where they have one.
pub(crate) fn entries(object: &Value) -> BTreeSet<String> {
    fn walk(value: &Value, path: &str, found: &mut BTreeSet<String>) {
        match value {
            // An empty selector selects everything, and an absent one nothing.
            Value::Object(fields)
                if fields.is_empty()
                    && matches!(path.rsplit('.').next(), Some("labelSelector" | "namespaceSelector")) =>
            {
                found.insert(format!("{path}={{}}"));
            }
            Value::Object(fields) => {
                fields.iter().for_each(|(key, v)| walk(v, &format!("{path}.{key}"), found))
            }
            Value::Array(items) => {
                for item in items {
                    let name = item["name"].as_str().or(item["type"].as_str()).unwrap_or_default();
                    walk(item, &format!("{path}[{name}]"), found);
                }
            }
            // Keys and certificates are random.
            _ if path.starts_with(".data.") => drop(found.insert(path.to_owned())),
            // Some annotations hold a document.
            Value::String(text) => match serde_json::from_str(text) {
                Ok(document @ Value::Object(_)) => walk(&document, path, found),
                _ => drop(found.insert(format!("{path}={text}"))),
            },
            other => drop(found.insert(format!("{path}={other}"))),
        }
    }
    let is_ours = object["apiVersion"].as_str().is_some_and(|version| version.starts_with(GROUP));
    let mut found = BTreeSet::new();
    for (key, value) in object.as_object().unwrap().iter().filter(|(key, _)| is_ours || *key != "status") {
        walk(value, &format!(".{key}"), &mut found);
    }
    found
}
