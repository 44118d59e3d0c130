//! What may depend on what. Reads `cargo metadata` and `deny.toml`, and runs `hack/sbom`; no network.
//!
//! The tables here are the arrows of `ARCHITECTURE.md`. A new arrow is a decision: change both.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use serde_json::Value;

/// Our crates, and which of our crates each may use. What is left out may not be used.
const ARROWS: &[(&str, &[&str])] = &[
    ("core", &[]),
    ("decisions", &["core"]),
    ("failpoints", &[]),
    ("task", &[]),
    ("api", &["core", "task"]),
    ("pki", &[]),
    ("etcd", &["core", "pki", "failpoints"]),
    ("kubernetes", &["core", "task", "api", "pki", "failpoints"]),
    ("backup", &["core", "task", "etcd", "pki"]),
    ("actors", &["core", "etcd", "kubernetes"]),
    ("kubectl", &["backup", "core", "task", "api", "etcd", "kubernetes"]),
    ("migrate", &["core", "task", "api", "pki", "etcd", "kubernetes", "kubectl"]),
    ("testbed", &[]),
    ("test-support", &["task"]),
    ("workspace-hack", &[]),
    (
        "e2e",
        &[
            "actors",
            "api",
            "backup",
            "core",
            "etcd",
            "failpoints",
            "kubectl",
            "kubernetes",
            "migrate",
            "pki",
            "task",
            "test-support",
            "testbed",
        ],
    ),
    ("demo", &["api"]),
    ("fleet", &["api", "testbed"]),
    ("reconciles", &["core", "pki", "etcd", "kubernetes", "actors"]),
    // The root package: the operator, and the tests of the whole checkout.
    ("", &["core", "task", "api", "pki", "etcd", "kubernetes", "actors", "failpoints", "kubectl", "migrate"]),
];

/// Crates that only one layer may use, so that there is one place to look when they change. Tests may use
/// them to check that layer's words against the real thing.
const ONLY: &[(&str, &[&str], &str)] = &[
    ("ractor", &["actors"], "who restarts whom is decided in one crate"),
    // The bench of fleets answers as etcd, and asks none.
    ("etcd-client", &["etcd", "fleet"], "its pitfalls are known in one crate"),
    ("tonic", &["etcd", "fleet"], "etcd's errors are classified where they arrive"),
    ("jiff", &["backup", "task"], "the others use k8s_openapi::jiff"),
    ("object_store", &["backup"], "the operator itself needs no HTTP client for object stores"),
    (
        "kube",
        &["api", "kubernetes", "kubectl", "migrate", "testbed", "demo", "fleet", "reconciles", ""],
        "core, etcd and the actors know no Kubernetes",
    ),
];

/// Everything that core's normal build contains: an error derive and what that needs to compile.
const CORE: &[&str] = &["thiserror", "thiserror-impl", "proc-macro2", "quote", "syn", "unicode-ident"];

/// Crates that others bring in but that ours must not name.
const NEVER_OURS: &[(&str, &str)] = &[
    ("anyhow", "an error is a value that callers match on"),
    ("chrono", "jiff is our library for time"),
    ("lazy_static", "std::sync::LazyLock does it"),
];

struct Metadata {
    /// Package ID to its name.
    names: BTreeMap<String, String>,
    /// Our packages: short name ("" for the root) to package ID.
    ours: BTreeMap<String, String>,
    /// Package ID to what it depends on: the ID, and the kinds ("normal", "dev", "build").
    edges: BTreeMap<String, Vec<(String, BTreeSet<String>)>>,
}

impl Metadata {
    fn read() -> Self {
        let host = stdout(Command::new("rustc").arg("-vV"));
        let host = host.lines().find_map(|l| l.strip_prefix("host: ")).expect("rustc names its host");
        let text = stdout(
            Command::new(env!("CARGO"))
                .args(["metadata", "--locked", "--format-version", "1", "--filter-platform", host])
                .current_dir(env!("CARGO_MANIFEST_DIR")),
        );
        let json: Value = serde_json::from_str(&text).expect("cargo metadata is JSON");
        let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
        let word = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let mut names = BTreeMap::new();
        let mut ours = BTreeMap::new();
        for package in list(&json["packages"]) {
            let (id, name) = (word(&package["id"]), word(&package["name"]));
            if package["source"].is_null() {
                let short = name.strip_prefix("etcd-operator").expect("our packages share a prefix");
                ours.insert(short.trim_start_matches('-').to_owned(), id.clone());
            }
            names.insert(id, name);
        }
        let mut edges = BTreeMap::new();
        for node in list(&json["resolve"]["nodes"]) {
            let deps = list(&node["deps"]).into_iter().map(|dep| {
                let kinds = list(&dep["dep_kinds"]);
                let kind = |k: &Value| k["kind"].as_str().unwrap_or("normal").to_owned();
                (word(&dep["pkg"]), kinds.iter().map(kind).collect())
            });
            edges.insert(word(&node["id"]), deps.collect());
        }
        Metadata { names, ours, edges }
    }

    /// Names of what one of our packages names itself, with or without what only its tests use.
    fn direct(&self, short: &str, with_tests: bool) -> BTreeSet<&str> {
        let edges = self.edges[&self.ours[short]].iter();
        let counts = |kinds: &BTreeSet<String>| with_tests || kinds.iter().any(|kind| kind != "dev");
        edges.filter(|(_, kinds)| counts(kinds)).map(|(dep, _)| self.names[dep].as_str()).collect()
    }

    /// Names of everything in a package's build, without tests.
    fn tree(&self, short: &str) -> BTreeSet<&str> {
        let mut seen = BTreeSet::new();
        let mut open = vec![self.ours[short].as_str()];
        while let Some(id) = open.pop() {
            for (dep, kinds) in &self.edges[id] {
                if (kinds.contains("normal") || kinds.contains("build")) && seen.insert(dep.as_str()) {
                    open.push(dep);
                }
            }
        }
        seen.into_iter().map(|id| self.names[id].as_str()).collect()
    }
}

fn stdout(command: &mut Command) -> String {
    let out = command.output().expect("the command can be run");
    assert!(out.status.success(), "{command:?}: {}", String::from_utf8_lossy(&out.stderr));
    String::from_utf8(out.stdout).expect("the output is text")
}

/// The bans of `deny.toml`: crate and reason. One entry a line, so no parser is needed.
fn bans() -> Vec<(String, String)> {
    let text = include_str!("../deny.toml");
    let quoted = |line: &str, key: &str| {
        let rest = line.split_once(&format!("{key} = \""))?.1;
        Some(rest.split_once('"')?.0.to_owned())
    };
    let section = text.split_once("\ndeny = [").expect("deny.toml has a list of bans").1;
    let section = section.split_once("\n]").expect("the list of bans ends").0;
    section
        .lines()
        .filter(|line| !line.trim().is_empty())
        .map(|line| {
            let name = quoted(line, "crate").unwrap_or_else(|| panic!("no crate in {line:?}"));
            let reason = quoted(line, "reason").unwrap_or_else(|| panic!("no reason in {line:?}"));
            (name, reason)
        })
        .collect()
}

#[test]
fn core_is_built_from_nothing_that_does_input_or_output() {
    let metadata = Metadata::read();
    let allowed: BTreeSet<&str> = CORE.iter().copied().collect();
    let surplus: Vec<_> = metadata.tree("core").into_iter().filter(|name| !allowed.contains(name)).collect();
    assert!(surplus.is_empty(), "core's build contains {surplus:?}, which is not on its list");
}

#[test]
fn every_layer_uses_only_the_layers_below_it() {
    let metadata = Metadata::read();
    let mut wrong = Vec::new();
    for short in metadata.ours.keys() {
        let Some((_, allowed)) = ARROWS.iter().find(|(layer, _)| layer == short) else {
            wrong.push(format!("etcd-operator-{short} has no line in the table of arrows"));
            continue;
        };
        for dep in metadata.direct(short, true) {
            let Some(dep) = dep.strip_prefix("etcd-operator-") else { continue };
            let test_only = ["test-support", "workspace-hack"].contains(&dep)
                && !metadata.tree(short).contains(&*format!("etcd-operator-{dep}"));
            // The actors' tests make the objects that the adapter reads.
            let is_for_objects = (short.as_str(), dep) == ("actors", "api")
                && !metadata.direct(short, false).contains("etcd-operator-api");
            if !allowed.contains(&dep) && !test_only && !is_for_objects && dep != short {
                wrong.push(format!("{short:?} uses {dep}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_crate_that_belongs_to_one_layer_is_used_by_no_other() {
    let metadata = Metadata::read();
    let mut wrong = Vec::new();
    for (name, layers, why) in ONLY {
        for short in metadata.ours.keys().filter(|short| !["e2e", "workspace-hack"].contains(&short.as_str()))
        {
            if metadata.direct(short, false).contains(name) && !layers.contains(&short.as_str()) {
                wrong.push(format!("{short:?} uses {name}: {why}"));
            }
        }
    }
    for (name, why) in NEVER_OURS {
        for short in metadata
            .ours
            .keys()
            .filter(|short| *short != "workspace-hack" && metadata.direct(short, true).contains(name))
        {
            wrong.push(format!("{short:?} uses {name}: {why}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn no_banned_crate_is_anywhere_in_the_build() {
    let bans = bans();
    assert!(bans.len() >= 5, "only {} bans were read from deny.toml", bans.len());
    let metadata = Metadata::read();
    let present: BTreeSet<&str> = metadata.names.values().map(String::as_str).collect();
    let wrong: Vec<_> = bans.iter().filter(|(name, _)| present.contains(name.as_str())).collect();
    assert!(wrong.is_empty(), "banned crates in the build: {wrong:?}");
}

/// The script asks the C compiler for the version of glibc, so it runs only where there is one.
#[cfg(target_env = "gnu")]
#[test]
#[ignore = "needs jq"]
fn the_sbom_names_what_the_image_is_built_from_and_nothing_that_only_tests_use() {
    let text = stdout(Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/hack/sbom")).env_remove("ARCH"));
    let sbom: Value = serde_json::from_str(&text).expect("the SBOM is JSON");
    assert_eq!(sbom["bomFormat"], "CycloneDX");
    assert_eq!(sbom["specVersion"], "1.5");
    let (mut names, mut urls) = (BTreeSet::new(), BTreeSet::new());
    for component in sbom["components"].as_array().expect("the SBOM has components") {
        let word = |key: &str| component[key].as_str().unwrap_or_else(|| panic!("no {key}: {component}"));
        assert_eq!(word("type"), "library");
        assert!(word("version").starts_with(|c: char| c.is_ascii_digit()), "{component}");
        assert!(word("purl").starts_with("pkg:"), "{component}");
        assert!(urls.insert(word("purl")), "listed twice: {component}");
        names.insert(word("name"));
    }
    for name in ["kube", "ractor", "object_store"] {
        assert!(names.contains(name), "no {name} among {names:?}");
    }
    for name in ["etcd-operator", "etcd-operator-backup", "rust-std", "glibc", "jemalloc"] {
        assert!(names.remove(name), "no {name} among {names:?}");
    }
    // Only the image's build enables them.
    assert!(names.remove("tikv-jemallocator") && names.remove("tikv-jemalloc-sys"));
    let metadata = Metadata::read();
    let (operator, agent) = (metadata.tree(""), metadata.tree("backup"));
    names.retain(|name| !operator.contains(name) && !agent.contains(name));
    assert!(names.is_empty(), "no program of the image is built from {names:?}");
}

/// The dependencies that cargo builds for a selection, each with its version and features.
fn built_for(selection: &str) -> BTreeSet<String> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo
        .args(["tree", "--locked", "--color=never", "--prefix=none", "--format={p} [{f}]"])
        .args(selection.split(' '));
    let text = stdout(cargo.current_dir(env!("CARGO_MANIFEST_DIR")));
    let others = text.lines().filter(|line| !line.is_empty() && !line.starts_with("etcd-operator"));
    others.map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

#[test]
#[ignore = "resolves the dependencies twenty times: make test runs it"]
fn every_everyday_command_builds_each_dependency_with_the_same_features() {
    let (metadata, all) = (Metadata::read(), built_for("--workspace"));
    let tests = metadata.ours.values().map(|id| format!("--package={}", metadata.names[id]));
    let image = ["etcd-operator", "etcd-operator-backup", "etcd-operator-kubectl", "etcd-operator-migrate"]
        .map(|name| format!("--edges=no-dev --package={name} --features=etcd-operator-workspace-hack"));
    for selection in tests.chain(image).chain(["--edges=no-dev".to_owned()]) {
        let twice = &built_for(&selection) - &all;
        let is_twice =
            |line: &&String| twice.iter().any(|own| own.split('[').next() == line.split('[').next());
        let wanted = Vec::from_iter(all.iter().filter(is_twice));
        assert!(
            twice.is_empty(),
            "{selection} builds {twice:#?}. Add to hack/workspace-hack/Cargo.toml: {wanted:#?}"
        );
    }
}

#[test]
fn every_ban_says_why() {
    for (name, reason) in bans() {
        assert!(reason.len() >= 15, "{name}: {reason:?}");
    }
}

#[test]
fn only_the_guards_port_sends_a_member_update() {
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
    let clippy = std::fs::read_to_string(root.join("clippy.toml")).expect("clippy.toml is there");
    assert!(clippy.contains("etcd_client::Client::member_update"), "clippy allows MemberUpdate");
    let mut files = vec![root.join("src"), root.join("actors")];
    let mut read = 0;
    while let Some(path) = files.pop() {
        // The fake etcd of the adapter's tests has to answer every call.
        if path.ends_with("tests") {
            continue;
        }
        if path.is_dir() {
            files.extend(std::fs::read_dir(&path).expect("a directory").map(|e| e.expect("an entry").path()));
        } else if path.extension().is_some_and(|e| e == "rs") {
            let text = std::fs::read_to_string(&path).expect("a source file");
            let sends = text.contains("member_update") || text.contains("MemberUpdateRequest");
            assert_eq!(sends, path.ends_with("src/etcd/rpc.rs"), "{}", path.display());
            read += 1;
        }
    }
    assert!(read > 50, "only {read} source files were read");
}
