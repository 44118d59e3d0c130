//! The alerts and dashboards that are shipped: they ask for metrics, labels and reasons that exist, and each alert is
//! explained and tested.

use std::{collections::BTreeSet, fs, path::Path};

use etcd_operator_actors::Metric;
use etcd_operator_api::Reason;
use serde_json::Value;

use etcd_operator_test_support::queries;
use queries::{OF_OTHERS, alerts, dashboards, read, shipped};

/// Every word of a query that names a metric, with the labels that it is selected by: name, operator and value.
fn selected(query: &str) -> Vec<(String, Vec<(String, String)>)> {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let mut found = Vec::new();
    let mut rest = query;
    while let Some(start) = rest.find(is_word) {
        let end = rest[start..].find(|c| !is_word(c)).map_or(rest.len(), |n| start + n);
        let (word, after) = (&rest[start..end], &rest[end..]);
        rest = after;
        let mut labels = Vec::new();
        if let Some((inside, after)) = after.strip_prefix('{').and_then(|after| after.split_once('}')) {
            rest = after;
            for label in inside.split(", ") {
                let (name, value) = label.split_once('=').unwrap_or_else(|| panic!("{label:?} in {query}"));
                let value = value.trim_start_matches('~').trim_matches(['"', '\'']);
                labels.push((name.trim_end_matches('!').to_owned(), value.to_owned()));
            }
        }
        let prefixes = ["etcd_", "grpc_server_", "kubelet_", "process_"];
        if prefixes.iter().any(|prefix| word.starts_with(prefix)) && word != "etcd_cluster" {
            found.push((word.to_owned(), labels));
        }
    }
    found
}

/// The row of the operator's table that gives a series of this name.
fn row(name: &str) -> Option<&'static Metric> {
    Metric::all().find(|metric| {
        let of_histogram =
            ["_bucket", "_sum", "_count"].iter().any(|end| name.strip_suffix(end) == Some(metric.name));
        if metric.kind == "histogram" { of_histogram } else { metric.name == name }
    })
}

#[test]
fn every_query_asks_for_metrics_labels_and_reasons_that_exist() {
    let known: BTreeSet<&str> = Reason::ALL.iter().filter(|r| !r.is_reserved()).map(|r| r.as_str()).collect();
    let (mut asked, mut wrong) = (BTreeSet::new(), Vec::new());
    for (place, query) in shipped() {
        for (name, labels) in selected(&query) {
            if OF_OTHERS.contains(&&*name) {
                asked.insert(name);
                continue;
            }
            let Some(row) = row(&name) else {
                wrong.push(format!("{place}: there is no metric {name}"));
                continue;
            };
            for (label, value) in labels {
                if !row.labels.contains(&&*label) {
                    wrong.push(format!("{place}: {name} has no label {label}"));
                }
                if label == "reason" {
                    let unknown = value.split('|').filter(|reason| !known.contains(reason));
                    wrong.extend(unknown.map(|reason| format!("{place}: there is no reason {reason}")));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    let unused: Vec<_> = OF_OTHERS.iter().filter(|name| !asked.contains(**name)).collect();
    assert!(unused.is_empty(), "nothing asks for {unused:?} any more");
}

#[test]
fn the_reader_of_queries_finds_names_and_labels() {
    let found = selected(r#"max by (etcd_cluster) (etcd_operator_a{reason=~"B|C", x!="y"}) / process_b > 1"#);
    let labels = vec![("reason".to_owned(), "B|C".to_owned()), ("x".to_owned(), "y".to_owned())];
    assert_eq!(found, [("etcd_operator_a".to_owned(), labels), ("process_b".to_owned(), vec![])]);
}

#[test]
fn every_alert_is_explained_and_has_a_test_in_which_it_fires() {
    let page = read("docs/alerts.md");
    let tests: Value = serde_saphyr::from_str(&read("tests/alerts.yaml")).unwrap();
    let mut firing = String::new();
    for test in tests["tests"].as_array().unwrap() {
        let cases = ["promql_expr_test", "alert_rule_test"].iter().filter_map(|kind| test[*kind].as_array());
        let fires = |case: &&Value| !case["exp_samples"].is_null() || !case["exp_alerts"].is_null();
        firing.extend(
            cases.flatten().filter(fires).map(|case| format!("{} {}\n", case["expr"], case["alertname"])),
        );
    }
    for alert in alerts() {
        let name = alert["alert"].as_str().unwrap();
        assert!(page.contains(&format!("\n## {name}\n")), "docs/alerts.md does not explain {name}");
        let link = format!("docs/alerts.md#{}", name.to_lowercase());
        assert_eq!(alert["annotations"]["runbook_url"], link, "{name}");
        assert!(
            firing.contains(&format!("\"{name}\"")) || firing.contains(&format!("\\\"{name}\\\"")),
            "{name}"
        );
    }
}

#[test]
fn every_panel_says_what_it_shows_and_has_a_place_of_its_own() {
    let files =
        fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(queries::DASHBOARDS)).unwrap().count();
    assert_eq!(dashboards().len(), files);
    for (file, board) in dashboards() {
        let panels = board["panels"].as_array().unwrap();
        let mut taken = BTreeSet::new();
        for panel in panels {
            let title = &panel["title"];
            assert!(panel["description"].as_str().is_some_and(|text| !text.is_empty()), "{file}: {title}");
            let at = |key: &str| panel["gridPos"][key].as_u64().unwrap();
            for x in at("x")..at("x") + at("w") {
                for y in at("y")..at("y") + at("h") {
                    assert!(x < 24 && taken.insert((x, y)), "{file}: {title} lies over another panel");
                }
            }
        }
        let ids: BTreeSet<u64> = panels.iter().map(|panel| panel["id"].as_u64().unwrap()).collect();
        assert_eq!(ids.len(), panels.len(), "{file}: two panels have one id");
    }
}
