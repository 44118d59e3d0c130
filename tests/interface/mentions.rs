//! Whether the user docs show a name, and whether the changelog has an upgrade step for it.

use std::collections::BTreeSet;

use super::facts::{files, read};

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '_').filter(|word| !word.is_empty())
}

/// The words in the code spans and code blocks of a Markdown text.
fn code_words(markdown: &str) -> BTreeSet<&str> {
    markdown.split('`').skip(1).step_by(2).flat_map(words).collect()
}

/// The words by which a text names a fact, the most specific one last.
fn naming_words(key: &str) -> Vec<&str> {
    let all = Vec::from_iter(words(key).skip(1));
    match key.split(' ').next() {
        Some("command") if key.contains(" --") => all[all.len() - 1..].to_vec(),
        Some("command") if all.len() > 1 => all[1..].to_vec(),
        Some("key") => all[all.len() - 1..].to_vec(),
        Some("file") => all.into_iter().filter(|word| !["kustomization", "yaml"].contains(word)).collect(),
        _ if all.is_empty() => vec![key],
        // A field with its parent, because `name` alone could be any field.
        _ => all[all.len().saturating_sub(2)..].iter().copied().filter(|word| *word != "spec").collect(),
    }
}

/// Whether one line under the heading "Upgrade steps" names this fact. `changelog` ends where the last release begins.
pub(super) fn has_upgrade_step(changelog: &str, key: &str) -> bool {
    let section = changelog.lines().skip_while(|line| !line.ends_with("# Upgrade steps")).skip(1);
    let (mut steps, names) = (section.take_while(|line| !line.starts_with('#')), naming_words(key));
    !names.is_empty() && steps.any(|step| names.iter().all(|name| code_words(step).contains(name)))
}

/// The keys that this checkout's user docs show.
pub(super) fn documented<'a>(keys: impl Iterator<Item = &'a String>) -> BTreeSet<&'a String> {
    let is_page = |file: &String| file.ends_with(".md") && file.matches('/').count() == 1;
    let mut pages = Vec::from_iter(files("docs").into_iter().filter(is_page));
    pages.extend(["README.md", "deploy/helm/etcd-operator/README.md"].map(str::to_owned));
    let pages = Vec::from_iter(pages.iter().map(|page| read(page)));
    let shown = BTreeSet::from_iter(pages.iter().flat_map(|page| code_words(page)));
    let fields = fields_in_reference();
    keys.filter(|key| match key.split([' ', '.']).next() {
        // `--help` and values.yaml show all of these.
        Some("command" | "crd" | "values") => true,
        Some("file" | "json" | "key" | "metric" | "reason") => {
            naming_words(key).last().is_some_and(|name| shown.contains(name))
        }
        _ => !key.contains('.') || fields.contains(key.trim_end_matches("[]")),
    })
    .collect()
}

/// The rows of docs/fields.md, each as `Kind.path`.
fn fields_in_reference() -> BTreeSet<String> {
    let (reference, mut kind, mut fields) = (read("docs/fields.md"), "", BTreeSet::new());
    for line in reference.lines() {
        kind = line.strip_prefix("## ").unwrap_or(kind);
        if let Some((path, _)) = line.strip_prefix("| `").and_then(|row| row.split_once('`')) {
            fields.insert(format!("{kind}.{path}"));
        }
    }
    fields
}

#[test]
fn an_upgrade_step_excuses_only_the_names_that_it_has() {
    let changelog = "### Features\n`--shards`\n### Upgrade steps\n\
        | pass `--old` | use `kubectl etcd wait` |\n| read `rollback.mayCure` | the name is gone |\n### Later\n`--later`";
    for (key, is_excused) in [
        ("command etcd-operator --old", true),
        ("command kubectl-etcd wait", true),
        ("EtcdCluster.status.lastGood.rollback.mayCure", true),
        ("command etcd-operator --shards", false),
        ("command etcd-operator --later", false),
        ("command kubectl-etcd wait --output", false),
        ("EtcdCluster.status.recovery.mayCure", false),
        ("EtcdCluster.spec.name", false),
    ] {
        assert_eq!(has_upgrade_step(changelog, key), is_excused, "{key}");
    }
}

#[test]
fn the_docs_show_what_users_set_and_not_what_the_operator_notes_for_itself() {
    let shown =
        ["EtcdCluster.spec.replicas", "key etcd-operator.cozystack.io/recover-from", "reason QuorumLost"];
    let others = ["EtcdCluster.spec.unknown", "key etcd-operator.cozystack.io/metadata-generation"];
    let keys = Vec::from_iter(shown.iter().chain(&others).map(|key| (*key).to_owned()));
    assert_eq!(Vec::from_iter(documented(keys.iter())), shown);
}
