//! Reads etcd's configuration from a Pod of any operator: flags, `ETCD_*` variables, and variable references in either.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, EnvVar, Pod};
use kube::ResourceExt as _;

use crate::etcd::Start;

/// What the etcd in this Pod is told. None if it runs none.
pub(crate) fn start(pod: &Pod, ip: &str) -> Option<Start> {
    let containers = &pod.spec.as_ref()?.containers;
    containers.iter().find_map(|container| of_container(pod, container, ip))
}

fn of_container(pod: &Pod, container: &Container, ip: &str) -> Option<Start> {
    let mut variables = BTreeMap::new();
    for variable in container.env.iter().flatten() {
        let value = expand(&value_of(pod, variable, ip), &variables);
        variables.insert(variable.name.clone(), value);
    }
    // A shell's script counts as its words.
    let words = container.command.iter().chain(&container.args).flatten();
    let text = words.map(|word| expand(word, &variables)).collect::<Vec<_>>().join(" ");
    let words: Vec<&str> = text.split_whitespace().map(|word| word.trim_matches(['"', '\''])).collect();
    let flag = |name: &str| {
        let given = words.iter().enumerate().find_map(|(n, word)| {
            let rest = word.trim_start_matches('-').strip_prefix(name).filter(|_| word.starts_with('-'))?;
            rest.strip_prefix('=').or_else(|| rest.is_empty().then(|| words.get(n + 1).copied())?)
        });
        let variable = format!("ETCD_{}", name.replace('-', "_").to_uppercase());
        given.map(str::to_owned).or_else(|| variables.get(&variable).cloned())
    };
    let initial = flag("initial-cluster")?;
    let first = |urls: Option<String>| urls.unwrap_or_default().split(',').next().unwrap_or("").to_owned();
    let image = container.image.as_deref().unwrap_or_default();
    Some(Start {
        name: flag("name").unwrap_or_else(|| "default".to_owned()),
        version: image.rsplit_once(":v").map_or("3.6.18", |(_, version)| version).to_owned(),
        token: flag("initial-cluster-token").unwrap_or_else(|| "etcd-cluster".to_owned()),
        peer_url: first(flag("initial-advertise-peer-urls")),
        client_url: first(flag("advertise-client-urls")),
        initial: initial.split(',').filter_map(|e| Some(e.split_once('=')?.1.to_owned())).collect(),
        new: flag("initial-cluster-state").is_none_or(|state| state == "new"),
    })
}

fn value_of(pod: &Pod, variable: &EnvVar, ip: &str) -> String {
    if let Some(value) = &variable.value {
        return value.clone();
    }
    let source = variable.value_from.as_ref().and_then(|source| source.field_ref.as_ref());
    let path = source.map_or("", |field| field.field_path.as_str());
    let keyed = |map: &BTreeMap<String, String>, start: &str| {
        map.get(path.strip_prefix(start)?.strip_suffix("']")?).cloned()
    };
    match path {
        "metadata.name" => pod.name_any(),
        "metadata.namespace" => pod.namespace().unwrap_or_default(),
        "metadata.uid" => pod.uid().unwrap_or_default(),
        "status.podIP" | "status.podIPs" => ip.to_owned(),
        _ => keyed(pod.annotations(), "metadata.annotations['")
            .or_else(|| keyed(pod.labels(), "metadata.labels['"))
            .unwrap_or_default(),
    }
}

/// As the kubelet, and a shell after it, put variables in.
fn expand(text: &str, variables: &BTreeMap<String, String>) -> String {
    let mut text = text.to_owned();
    // The longest name first, so that `$POD` does not eat a part of `$POD_NAME`.
    let mut names: Vec<&String> = variables.keys().collect();
    names.sort_by_key(|name| std::cmp::Reverse(name.len()));
    for name in names {
        for form in [format!("$({name})"), format!("${{{name}}}"), format!("${name}")] {
            text = text.replace(&form, &variables[name]);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn flags_whose_values_are_annotations_are_read_as_the_kubelet_fills_them_in() {
        let pod = serde_json::from_value(json!({
            "metadata": {"name": "db-x", "namespace": "ns", "annotations": {
                "e/list": "db-a=http://db-a.db.ns.svc:2380,db-x=http://db-x.db.ns.svc:2380", "e/state": "existing"}},
            "spec": {"containers": [{
                "name": "etcd", "image": "quay.io/coreos/etcd:v3.6.18", "command": ["etcd"],
                "args": ["--name=db-x", "--initial-cluster=$(LIST)", "--initial-cluster-token=t",
                    "--initial-cluster-state=$(STATE)", "--listen-peer-urls=http://0.0.0.0:2380",
                    "--initial-advertise-peer-urls=http://db-x.db.ns.svc:2380",
                    "--advertise-client-urls=http://db-x.db.ns.svc:2379"],
                "env": [
                    {"name": "LIST", "valueFrom": {"fieldRef": {"fieldPath": "metadata.annotations['e/list']"}}},
                    {"name": "STATE", "valueFrom": {"fieldRef": {"fieldPath": "metadata.annotations['e/state']"}}}],
            }]},
        }))
        .unwrap();
        let wanted = Start {
            name: "db-x".into(),
            version: "3.6.18".into(),
            token: "t".into(),
            peer_url: "http://db-x.db.ns.svc:2380".into(),
            client_url: "http://db-x.db.ns.svc:2379".into(),
            initial: vec!["http://db-a.db.ns.svc:2380".into(), "http://db-x.db.ns.svc:2380".into()],
            new: false,
        };
        assert_eq!(start(&pod, "10.0.0.1"), Some(wanted));
    }

    #[test]
    fn a_script_and_variables_of_etcds_own_are_read_too() {
        let pod = serde_json::from_value(json!({
            "metadata": {"name": "db-0", "namespace": "ns"},
            "spec": {"containers": [
                {"name": "proxy", "args": ["--name", "x"]},
                {"name": "etcd", "command": ["sh", "-c", "exec etcd --name ${POD_NAME} \\\n --initial-advertise-peer-urls http://$POD_NAME.db:2380"],
                 "env": [
                    {"name": "POD_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
                    {"name": "ETCD_INITIAL_CLUSTER", "value": "$(POD_NAME)=http://$(POD_NAME).db:2380"}]},
            ]},
        }))
        .unwrap();
        let start = start(&pod, "10.0.0.1").unwrap();
        assert_eq!((start.name.as_str(), start.new), ("db-0", true));
        assert_eq!(
            (start.peer_url, start.initial),
            ("http://db-0.db:2380".into(), vec!["http://db-0.db:2380".into()])
        );
    }
}
