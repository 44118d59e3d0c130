//! The roles for users: what they never allow, and that the plugin's page describes them.

use std::collections::BTreeSet;

use k8s_openapi::api::rbac::v1::ClusterRole;

use super::{GROUP, granted};

/// The verbs and resources that the role `etcd-operator-LEVEL` allows.
fn allowed(level: &str) -> BTreeSet<(String, String)> {
    let documents = include_str!("../../deploy/kustomize/base/user-roles.yaml").split("\n---\n");
    let mut roles = documents.map(|text| serde_saphyr::from_str::<ClusterRole>(text).unwrap());
    let role = roles.find(|role| role.metadata.name == Some(format!("etcd-operator-{level}"))).unwrap();
    let mut all = BTreeSet::new();
    for ((group, resource), verbs) in granted(&role.rules.unwrap()) {
        assert_eq!(group, if resource.starts_with("etcd") { GROUP } else { "" });
        all.extend(verbs.into_iter().map(|verb| (verb, resource.clone())));
    }
    all
}

#[test]
fn users_read_every_kind_and_write_no_member_or_status_and_reach_no_data() {
    let times = |verbs: &[&str], resources: &[&str]| -> BTreeSet<(String, String)> {
        verbs
            .iter()
            .flat_map(|verb| resources.iter().map(|it| ((*verb).to_owned(), (*it).to_owned())))
            .collect()
    };
    let crds = etcd_operator_api::crds().unwrap();
    let mut kinds = Vec::from_iter(crds.iter().map(|crd| crd.spec.names.plural.as_str()));
    let others = ["etcdclusters/scale", "pods", "persistentvolumeclaims", "services", "events"];
    let mut wanted = times(&["get", "list", "watch"], &[&kinds[..], &others].concat());
    assert_eq!(allowed("view"), wanted);
    kinds.retain(|kind| *kind != "etcdmembers");
    wanted.extend(times(&["create", "update", "patch", "delete", "deletecollection"], &kinds));
    wanted.extend(times(&["update", "patch"], &["etcdclusters/scale"]));
    wanted.extend(times(&["delete"], &["etcdmembers"]));
    assert_eq!(allowed("edit"), wanted);
}

#[test]
fn the_plugins_page_names_the_first_of_our_roles_that_allows_each_task() {
    let section = include_str!("../../docs/plugin.md").split("\n## RBAC\n").nth(1).unwrap();
    let rows = Vec::from_iter(
        section.lines().skip_while(|line| !line.starts_with('|')).take_while(|line| !line.is_empty()),
    );
    assert!(rows.len() > 6, "{rows:?}");
    for row in &rows[2..] {
        let cells = Vec::from_iter(row.split('|').map(str::trim));
        let mut needed = BTreeSet::new();
        for (verbs, resources) in cells[2].split("; ").map(|part| part.split_once(" on ").unwrap()) {
            for verb in verbs.split(", ").map(|verb| verb.trim_matches('`')) {
                needed.extend(resources.split(", ").map(|resource| (verb.to_owned(), resource.to_owned())));
            }
        }
        let first = ["view", "edit"].into_iter().find(|level| needed.is_subset(&allowed(level)));
        assert_eq!(cells[3].trim_matches('`'), first.unwrap_or("neither"), "{row}");
    }
}
