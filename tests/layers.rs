//! The import graph of every crate: no cycle, and in the layered crates no import from a higher layer.
//!
//! The children of a module, each with its submodules, must not use each other in a cycle. The crate root counts as one
//! of its own children. Any other module may use its submodules and be used by them. Test code is left out.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// The top-level modules of the layered crates, lowest layer first.
const LAYERS: [(&str, &[&str]); 2] = [
    (
        "src/core",
        &[
            "facts",
            "evidence",
            "guard",
            "action",
            "topics",
            "cluster member kinds status diagnosis",
            "memory",
            "reconcile",
        ],
    ),
    (
        "src/kubernetes",
        &[
            "util",
            "client",
            "leader",
            "resources",
            "cache",
            "access",
            "convert",
            "controllers",
            "ports adapter",
        ],
    ),
];

type ModulePath = Vec<String>;

#[derive(Default)]
struct Module {
    /// What `use` brings into scope, by name.
    imports: BTreeMap<String, ModulePath>,
    globs: Vec<ModulePath>,
    /// Every path in the code, except re-exports.
    paths: Vec<ModulePath>,
}

/// Identifiers, `::` and punctuation. Comments and literals are dropped.
fn tokens(mut source: &str) -> Vec<&str> {
    let is_name = |c: char| c.is_alphanumeric() || c == '_';
    let mut tokens = Vec::new();
    while let Some(first) = source.chars().next() {
        let through = |from: usize, end: &str| {
            source[from..].find(end).map_or(source.len(), |at| from + at + end.len())
        };
        let (length, keep) = match first {
            _ if source.starts_with("//") => (through(0, "\n"), false),
            _ if source.starts_with("r#\"") => (through(3, "\"#"), false),
            _ if source.starts_with("r\"") => (through(2, "\""), false),
            _ if source.starts_with("'\\") => (through(3, "'"), false),
            '\'' if source.chars().nth(2) == Some('\'') => (through(1, "'"), false),
            '"' => {
                let mut escaped = true;
                let end = source.find(|c| {
                    let is_end = c == '"' && !escaped;
                    escaped = c == '\\' && !escaped;
                    is_end
                });
                (end.expect("a string ends") + 1, false)
            }
            _ if source.starts_with("::") => (2, true),
            _ if is_name(first) => (source.find(|c| !is_name(c)).unwrap_or(source.len()), true),
            _ => (first.len_utf8(), !first.is_whitespace()),
        };
        tokens.extend(keep.then(|| &source[..length]));
        source = &source[length..];
    }
    tokens
}

/// The tokens after the item that `rest` begins with.
fn after_item<'a, 'b>(rest: &'a [&'b str]) -> &'a [&'b str] {
    let mut depth = 0;
    let end = rest.iter().position(|token| {
        depth += i32::from(["{", "(", "["].contains(token)) - i32::from(["}", ")", "]"].contains(token));
        depth < 0 || depth == 0 && [";", "}", ","].contains(token)
    });
    &rest[end.map_or(rest.len(), |at| at + 1)..]
}

/// Takes one path or use tree from `rest`. Each of its paths comes with the name that it would be imported as.
fn use_tree(rest: &mut &[&str], mut path: ModulePath, found: &mut Vec<(String, ModulePath)>) {
    let first = rest[0];
    *rest = &rest[1..];
    if first == "{" {
        while rest[0] != "}" {
            use_tree(rest, path.clone(), found);
            *rest = rest.strip_prefix(&[","]).unwrap_or(rest);
        }
        *rest = &rest[1..];
        return;
    }
    if first != "*" && (first != "self" || path.is_empty()) {
        path.push(first.to_owned());
    }
    let name = match **rest {
        ["::", next, ..] if next != "<" => {
            *rest = &rest[1..];
            return use_tree(rest, path, found);
        }
        ["as", alias, ..] => {
            *rest = &rest[2..];
            alias.to_owned()
        }
        _ if first == "*" => first.to_owned(),
        _ => path.last().cloned().unwrap_or_default(),
    };
    found.push((name, path));
}

struct Crate(BTreeMap<ModulePath, Module>);

impl Crate {
    fn read(root: &Path) -> Self {
        let mut modules = Self(BTreeMap::new());
        modules.add(Vec::new(), root, root.parent().expect("a file is in a directory"));
        modules
    }

    fn add(&mut self, name: ModulePath, file: &Path, directory: &Path) {
        let source = fs::read_to_string(file).unwrap_or_else(|e| panic!("{}: {e}", file.display()));
        let (tokens, mut module, mut public) = (tokens(&source), Module::default(), false);
        let mut rest = &tokens[..];
        while !rest.is_empty() {
            let mut found = Vec::new();
            match *rest {
                ["#", "[", "cfg", "(", "test", ..] => rest = after_item(rest),
                // A file that is borrowed from another crate counts as part of that crate.
                ["#", "[", "path", ..] => {
                    let borrowed = rest.iter().skip_while(|token| **token != "mod").nth(1);
                    module.imports.extend(borrowed.map(|name| ((*name).to_owned(), vec!["std".to_owned()])));
                    rest = after_item(rest);
                }
                ["mod", child, ";", ..] => {
                    let inner = directory.join(child);
                    let file = Some(inner.join("mod.rs")).filter(|file| file.exists());
                    let file = file.unwrap_or_else(|| inner.with_extension("rs"));
                    self.add([&name[..], &[child.to_owned()]].concat(), &file, &inner);
                    rest = &rest[2..];
                }
                ["use", next, ..] if next != "<" => {
                    rest = &rest[1..];
                    use_tree(&mut rest, Vec::new(), &mut found);
                    for (name, path) in found {
                        if name == "*" {
                            module.globs.push(path);
                            continue;
                        }
                        module.paths.extend((!public).then(|| path.clone()));
                        module.imports.insert(name, path);
                    }
                }
                [first, "::", ..] if first.starts_with(char::is_alphabetic) => {
                    use_tree(&mut rest, Vec::new(), &mut found);
                    module.paths.extend(found.into_iter().map(|(_, path)| path));
                }
                _ => {
                    public = rest[0] == "pub" || public && ![";", "{", "}"].contains(&rest[0]);
                    // A type may have come through a glob import.
                    module
                        .paths
                        .extend(rest[0].starts_with(char::is_uppercase).then(|| vec![rest[0].to_owned()]));
                    rest = &rest[1..];
                }
            }
        }
        self.0.insert(name, module);
    }

    /// The module that defines what `path` names in module `from`. None for other crates and local names.
    fn resolve(&self, from: &[String], path: &[String], depth: u8) -> Option<ModulePath> {
        let ((first, rest), depth) = (path.split_first()?, depth.checked_sub(1)?);
        let (module, child) = (self.0.get(from)?, [from, &path[..1]].concat());
        let next = match first.as_str() {
            "crate" => Vec::new(),
            "self" => from.to_vec(),
            "super" => from.split_last()?.1.to_vec(),
            _ if self.0.contains_key(&child) => child,
            _ => match module.imports.get(first) {
                Some(import) => return self.resolve(from, &[import, rest].concat(), depth),
                None => {
                    // The variants of an enum are no modules.
                    let is_module =
                        |glob: &&ModulePath| !glob[glob.len() - 1].starts_with(char::is_uppercase);
                    let globs = module.globs.iter().filter(is_module).filter(|glob| glob[0] != *first);
                    let mut sources = globs.filter_map(|glob| self.resolve(from, glob, depth));
                    return sources.find_map(|source| self.resolve(&source, path, depth));
                }
            },
        };
        let foreign = rest.first().is_some_and(|name| self.0[&next].imports.contains_key(name));
        self.resolve(&next, rest, depth).or((!foreign).then_some(next))
    }

    /// Each pair of siblings of which the first uses the second, with one import that shows it.
    fn edges(&self) -> BTreeMap<(String, String), String> {
        let mut edges = BTreeMap::new();
        for (from, module) in &self.0 {
            for path in &module.paths {
                let Some(to) = self.resolve(from, path, 12) else { continue };
                let shared = from.iter().zip(&to).take_while(|(a, b)| a == b).count();
                if *from != to && (shared == 0 || shared < from.len().min(to.len())) {
                    let sibling =
                        |path: &[String]| path.get(..=shared).map_or("crate".to_owned(), |p| p.join("::"));
                    let example = format!("{} uses {}", from.join("::"), path.join("::"));
                    edges.entry((sibling(from), sibling(&to))).or_insert(example);
                }
            }
        }
        edges
    }

    /// The imports that are part of a cycle.
    fn cycles(&self) -> Vec<String> {
        let edges = self.edges();
        let reaches = |from: &String, goal: &String| {
            let (mut reached, mut next) = (BTreeSet::new(), vec![from]);
            while let Some(node) = next.pop() {
                next.extend(edges.keys().filter(|(a, b)| a == node && reached.insert(b)).map(|(_, b)| b));
            }
            reached.contains(goal)
        };
        let cyclic = edges.iter().filter(|((from, to), _)| reaches(to, from));
        cyclic.map(|((from, to), example)| format!("{from} -> {to}: {example}")).collect()
    }
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The lib.rs and main.rs of every member of the workspace.
fn crate_roots() -> Vec<PathBuf> {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).expect("the manifest can be read");
    let members = manifest.split_once("members = [").and_then(|(_, rest)| rest.split_once(']'));
    let members = members.expect("the workspace has members").0.split('"').skip(1).step_by(2);
    let files = ["lib.rs", "main.rs", "src/lib.rs", "src/main.rs"];
    let roots = members.chain(["src"]).flat_map(|member| files.map(|file| root().join(member).join(file)));
    roots.filter(|file| file.exists()).collect()
}

#[test]
fn no_crate_has_an_import_cycle() {
    let (roots, mut cycles) = (crate_roots(), Vec::new());
    assert!(roots.len() > 14, "{roots:?}");
    for file in roots {
        cycles.extend(Crate::read(&file).cycles().iter().map(|edge| format!("{}: {edge}", file.display())));
    }
    assert!(cycles.is_empty(), "\n{}", cycles.join("\n"));
}

#[test]
fn no_module_uses_a_higher_layer() {
    let mut wrong = Vec::new();
    for (path, layers) in LAYERS {
        let layer =
            |module: &str| layers.iter().position(|layer| layer.split(' ').any(|name| name == module));
        let edges = Crate::read(&root().join(path).join("lib.rs")).edges();
        assert!(edges.len() > 40, "{path}: only {} imports were found", edges.len());
        for ((from, to), example) in edges.iter().filter(|((from, _), _)| !from.contains("::")) {
            if !matches!((layer(from), layer(to)), (Some(from), Some(to)) if to <= from) {
                wrong.push(format!("{path}: {from} -> {to}: {example}"));
            }
        }
    }
    assert!(wrong.is_empty(), "these imports lead upwards, or out of the layers:\n{}", wrong.join("\n"));
}

/// Whether production code in this source builds the variant. A pattern that ends in `..` or precedes `=>` does not, nor does
/// the definition.
fn builds(source: &str, variant: &str) -> bool {
    let tokens = tokens(source);
    let mut rest = &tokens[..];
    loop {
        rest = match *rest {
            [] => return false,
            ["#", "[", "cfg", "(", "test", ..] => after_item(rest),
            ["::", name, "{", ..] if name == variant => {
                let after = after_item(rest);
                let fields = &rest[..rest.len() - after.len()];
                if !fields.ends_with(&[".", ".", "}"]) && !after.starts_with(&["=", ">"]) {
                    return true;
                }
                after
            }
            _ => &rest[1..],
        };
    }
}

/// The Rust files below this directory, without tests and build output.
fn production_files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("a directory can be read");
    let paths = entries.map(|entry| entry.expect("an entry can be read").path());
    let paths = paths.filter(|path| path.file_stem().is_some_and(|stem| stem != "tests" && stem != "target"));
    let files = paths.flat_map(|path| if path.is_dir() { production_files(&path) } else { vec![path] });
    files.filter(|file| file.extension().is_some_and(|extension| extension == "rs")).collect()
}

#[test]
fn only_the_rollout_plan_updates_a_member() {
    let files = ["src", "actors"].into_iter().flat_map(|directory| production_files(&root().join(directory)));
    let updates = |file: &PathBuf| {
        let source = fs::read_to_string(file).expect("a file can be read");
        source.contains("UpdateMember") && builds(&source, "UpdateMember")
    };
    assert_eq!(files.filter(updates).collect::<Vec<_>>(), [root().join("src/core/topics/rollout/plan.rs")]);
}

#[test]
fn the_rollout_policy_sees_only_its_own_types() {
    let source =
        fs::read_to_string(root().join("src/core/topics/rollout/policy.rs")).expect("a file can be read");
    for outside in ["crate::", "super::", "ClusterSituation", "MemberFacts"] {
        assert!(!source.contains(outside), "the policy names {outside}");
    }
}

#[test]
fn a_cycle_is_found_through_a_re_export_and_not_through_tests_comments_or_strings() {
    let directory = tempfile::tempdir().expect("a directory can be made");
    let cycles = |b: &str| {
        let lib = "mod a; mod b; pub use a::A;";
        for (file, source) in [("lib.rs", lib), ("a.rs", "use super::{b::{self, B}};"), ("b.rs", b)] {
            fs::write(directory.path().join(file), source).expect("a file can be written");
        }
        Crate::read(&directory.path().join("lib.rs")).cycles().len()
    };
    assert_eq!(cycles("fn f() { g('\"', crate::A::new()) }"), 2);
    assert_eq!(cycles("use super::*; struct B(A);"), 2);
    assert_eq!(
        cycles("// crate::A\nconst S: &str = \"\\\" crate::A\"; #[cfg(test)] mod tests { use crate::A; }"),
        0
    );
}
