//! The versions of Kubernetes and etcd that we name are those in `tests/testbed/versions.env`, on which the tests run.

use std::fs;
use std::path::Path;

use etcd_operator_api::EtcdClusterSpec;

fn version(key: &str) -> &'static str {
    let mut lines = include_str!("testbed/versions.env").lines();
    lines.find_map(|line| line.strip_prefix(key)?.strip_prefix('=')).unwrap().trim_matches('"')
}

fn read(path: impl AsRef<Path>) -> String {
    let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).unwrap();
    Vec::from_iter(text.split_whitespace()).join(" ")
}

fn minor(version: &str) -> &str {
    version.rsplit_once('.').unwrap().0
}

#[test]
fn the_oldest_supported_patch_of_each_etcd_minor_is_tested() {
    let supported = |version: &String| {
        let spec = EtcdClusterSpec::new(version);
        spec.invalid().is_empty() && spec.version_has_known_bug().is_none()
    };
    let oldest = |minor| (0..100).map(|patch| format!("3.{minor}.{patch}")).find(supported);
    let oldest = Vec::from_iter((0..20).filter_map(oldest));
    assert_eq!(oldest.join(" "), version("OLDEST_ETCD"));
    assert!(version("ETCD").split(' ').map(minor).eq(oldest.iter().map(|version| minor(version))));
}

#[test]
fn the_manual_and_the_chart_name_the_tested_versions() {
    let (oldest, newest) = (version("OLDEST_KUBERNETES"), version("NEWEST_KUBERNETES"));
    let (mut first, mut last) = (version("OLDEST_ETCD").split(' '), version("ETCD").split(' '));
    let range = format!("etcd {} to {}", first.next().unwrap(), minor(last.next_back().unwrap()));
    let listed = |key| version(key).replace(' ', ", ");
    for (file, text) in [
        ("README.md", format!("Kubernetes {} or newer", minor(oldest))),
        ("README.md", range),
        ("docs/install.md", format!("Kubernetes {} or newer", minor(oldest))),
        ("docs/maintenance.md", format!("| oldest | {oldest} | {} |", listed("OLDEST_ETCD"))),
        ("docs/maintenance.md", format!("| newest | {newest} | {} |", listed("ETCD"))),
        ("docs/maintenance.md", format!("| every change | {} |", version("KUBERNETES"))),
        ("deploy/helm/etcd-operator/Chart.yaml", format!("kubeVersion: \">={}.0-0\"", minor(oldest))),
        ("hack/demo", format!("needs {} or newer", minor(oldest))),
    ] {
        assert!(read(file).contains(&text), "{file} does not say: {text}");
    }
}
