//! Generates the reference pages (`make docs`), and checks the manual: links, paths and commands.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Once;

use clap::{CommandFactory as _, Parser as _};
use etcd_operator_actors::Metric;
use etcd_operator_api::{EtcdOptions, Reason};
use etcd_operator_kubectl::Arguments;
use serde_json::Value;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn read(path: impl AsRef<Path>) -> String {
    let path = root().join(path);
    fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}

/// Every page, below the root and below `docs`.
fn pages() -> Vec<PathBuf> {
    update_on_request();
    let mut pages = Vec::new();
    for directory in ["", "docs", "docs/adr", "docs/contributing", "docs/stories"] {
        for entry in fs::read_dir(root().join(directory)).expect("the directory can be listed") {
            let path = entry.expect("the directory can be listed").path();
            if path.extension().is_some_and(|e| e == "md") {
                pages.push(path);
            }
        }
    }
    pages
}

/// A text as one table cell. Outside of code spans, Markdown would take `<name>` for HTML.
fn cell(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ").replace('|', "\\|");
    let escape =
        |(n, part): (usize, &str)| if n % 2 == 0 { part.replace('<', "&lt;") } else { part.to_owned() };
    line.split('`').enumerate().map(escape).collect::<Vec<_>>().join("`")
}

fn reason_tables() -> String {
    let mut text = String::new();
    for (title, warning) in [("Needs attention", true), ("Informational", false)] {
        let _ = write!(text, "\n## {title}\n\n| reason | what it means and what to do |\n| --- | --- |\n");
        for reason in Reason::ALL.iter().filter(|r| !r.is_reserved() && r.is_warning() == warning) {
            let _ = writeln!(text, "| `{reason}` | {} |", cell(reason.help()));
        }
    }
    text + "\n"
}

fn patches_table() -> String {
    let mut text = "| etcd can | from |\n| --- | --- |\n".to_owned();
    for capability in etcd_operator_core::patches::DOCUMENTED {
        let _ = writeln!(text, "| {} | {capability} |", capability.what);
    }
    text
}

fn options_table() -> String {
    let mut text =
        "| field of `spec.options` | flag | values | etcd's default |\n| --- | --- | --- | --- |\n"
            .to_owned();
    for option in EtcdOptions::ALL {
        let flags: Vec<String> = option.flags.iter().map(|flag| format!("`--{}`", flag.name)).collect();
        let (field, values, default) = (option.field, option.values, option.default);
        let _ = writeln!(text, "| `{field}` | {} | {values} | {default} |", flags.join(", "));
    }
    text
}

fn metrics_table() -> String {
    let mut text = "| metric | type | labels | series | what |\n| --- | --- | --- | --- | --- |\n".to_owned();
    for Metric { name, kind, labels, each, help } in Metric::all() {
        let labels = labels.join(", ");
        let series = match each {
            0 => String::new(),
            1 => "1 for each cluster".to_owned(),
            each => format!("up to {each} for each cluster"),
        };
        let _ = writeln!(text, "| `{name}` | {kind} | {labels} | {series} | {help} |");
    }
    text
}

/// Fields whose subfields are not listed: Kubernetes' own types, and the copy of the spec in the status.
const OPAQUE: [&str; 9] = [
    "affinity",
    "clusterSelector",
    "conditions",
    "imagePullSecrets",
    "observed",
    "podSecurityContext",
    "resources",
    "tolerations",
    "topologySpreadConstraints",
];

fn type_name(schema: &Value) -> String {
    if let Some(values) = schema["enum"].as_array() {
        let values = values.iter().filter(|value| !value.is_null()).map(|value| format!("`{value}`"));
        return values.collect::<Vec<_>>().join(", ");
    }
    match schema["type"].as_str() {
        Some("array") => format!("list of {}", type_name(&schema["items"])),
        Some("object") if schema["additionalProperties"].is_object() => "map".to_owned(),
        Some(name) => name.to_owned(),
        None if schema["properties"].is_object() => "string or object".to_owned(),
        None => "integer or string".to_owned(),
    }
}

/// Appends a row for each field at any depth below `parent`. `listed` says where a set of fields already has its rows.
fn field_rows(
    kind: &str,
    prefix: &str,
    parent: &Value,
    listed: &mut BTreeMap<String, String>,
    text: &mut String,
) {
    for (name, schema) in parent["properties"].as_object().into_iter().flatten() {
        let required = parent["required"].as_array().is_some_and(|all| all.iter().any(|field| field == name));
        let default = match schema.get("default") {
            Some(value) => format!("`{value}`"),
            None if required => "required".to_owned(),
            None => String::new(),
        };
        let description = cell(schema["description"].as_str().unwrap_or_default());
        let fields = schema["properties"]
            .as_object()
            .filter(|fields| fields.len() > 2 && !OPAQUE.contains(&name.as_str()));
        let place = format!("{kind}'s `{prefix}{name}`");
        let first = fields.map(|_| listed.entry(schema["properties"].to_string()).or_insert(place.clone()));
        let first = first.filter(|first| **first != place).cloned();
        // The reader is sent straight to the stores, not from one reference to the next.
        let stores = listed.get(&schema["properties"]["s3"]["properties"].to_string());
        let stores = stores.map(|s3| format!(", with the stores listed beside {s3}")).unwrap_or_default();
        let same = first.map(|first| format!(" It has the fields of {first}{stores}.")).unwrap_or_default();
        let _ =
            writeln!(text, "| `{prefix}{name}` | {} | {default} | {description}{same} |", type_name(schema));
        if !OPAQUE.contains(&name.as_str()) && same.is_empty() {
            field_rows(kind, &format!("{prefix}{name}."), schema, listed, text);
            field_rows(kind, &format!("{prefix}{name}[]."), &schema["items"], listed, text);
        }
    }
}

fn field_tables() -> String {
    let entries = fs::read_dir(root().join("deploy/crds")).expect("the CRDs can be listed");
    let files: BTreeSet<PathBuf> =
        entries.map(|entry| entry.expect("the CRDs can be listed").path()).collect();
    let (mut text, mut listed) = (String::new(), BTreeMap::new());
    for file in files {
        let crd: Value = serde_saphyr::from_str(&read(file)).expect("a CRD is YAML");
        let kind = crd["spec"]["names"]["kind"].as_str().expect("a CRD has a kind");
        let _ = write!(
            text,
            "\n## {kind}\n\n| field | type | default | description |\n| --- | --- | --- | --- |\n"
        );
        field_rows(
            kind,
            "",
            &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"],
            &mut listed,
            &mut text,
        );
    }
    text + "\n"
}

fn help_block(name: &str, help: &str) -> String {
    let level = if name.contains(' ') { "###" } else { "##" };
    let lines: Vec<&str> = help.lines().map(str::trim_end).collect();
    format!("\n{level} {name}\n\n```text\n{}\n```\n", lines.join("\n"))
}

/// The long help of a command and its subcommands. Global flags appear once.
fn long_help(name: &str, command: clap::Command) -> String {
    // Not wrapped for the terminal of this test.
    let mut command = command.term_width(0);
    command.build();
    let mut help = help_block(name, &command.render_long_help().to_string());
    for verb in command.get_subcommands().filter(|verb| !verb.is_hide_set() && verb.get_name() != "help") {
        let own = verb.clone().mut_args(|arg| if arg.is_global_set() { arg.hide(true) } else { arg });
        help += &long_help(&format!("{name} {}", verb.get_name()), own);
    }
    help
}

fn help_texts() -> String {
    let help = Command::new(env!("CARGO_BIN_EXE_etcd-operator")).arg("--help").env_clear().output();
    let help = String::from_utf8(help.expect("the operator starts").stdout).expect("its help is text");
    let programs = [
        help_block("etcd-operator", &help),
        long_help("kubectl-etcd", Arguments::command()),
        long_help("etcd-migrate", etcd_operator_migrate::Arguments::command()),
    ];
    programs.concat() + "\n"
}

/// A generated part of a page: the page, the name in its marks, and its generator.
type Generated = (&'static str, &'static str, fn() -> String);

const GENERATED: [Generated; 6] = [
    ("docs/cli.md", "help", help_texts),
    ("docs/fields.md", "fields", field_tables),
    ("docs/fields.md", "options", options_table),
    ("docs/maintenance.md", "patches", patches_table),
    ("docs/metrics.md", "metrics", metrics_table),
    ("docs/reasons.md", "reasons", reason_tables),
];

/// A page's text with `content` between the marks of that name.
fn with_part(text: &str, name: &str, content: &str) -> String {
    let (begin, end) = (format!("<!-- {name}: begin -->\n"), format!("<!-- {name}: end -->"));
    let (before, rest) = text.split_once(&begin).expect("the page has the begin mark");
    let (_, after) = rest.split_once(&end).expect("the page has the end mark");
    format!("{before}{begin}{content}{end}{after}")
}

/// With `UPDATE_DOCS`, writes the generated parts. The other tests wait for that, because pages link to generated headings.
fn update_on_request() {
    static UPDATE: Once = Once::new();
    if std::env::var_os("UPDATE_DOCS").is_some() {
        UPDATE.call_once(|| {
            for (page, name, generate) in GENERATED {
                let text = with_part(&read(page), name, &generate());
                fs::write(root().join(page), text).expect("the page can be written");
            }
        });
    }
}

#[test]
fn the_reference_pages_match_the_code() {
    update_on_request();
    for (page, name, generate) in GENERATED {
        let text = read(page);
        let wanted = with_part(&text, name, &generate());
        let missing: Vec<&str> = wanted.lines().filter(|line| !text.contains(line)).collect();
        assert!(text == wanted, "{page}: run make docs; missing: {missing:#?}");
    }
}

/// The names after `Reason::` in the production code of a directory.
fn reasons_given_in(directory: &Path, given: &mut BTreeSet<String>) {
    for entry in fs::read_dir(directory).expect("the directory can be listed") {
        let path = entry.expect("the directory can be listed").path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if path.is_dir() && name != "tests" {
            reasons_given_in(&path, given);
        } else if name.ends_with(".rs") && !name.ends_with("tests.rs") && name != "reason.rs" {
            let text = fs::read_to_string(&path).expect("a source can be read");
            let code = text.split("#[cfg(test)]").next().unwrap_or_default();
            let names = code
                .split("Reason::")
                .skip(1)
                .filter_map(|rest| rest.split(|c: char| !c.is_alphanumeric()).next());
            given.extend(names.map(str::to_owned));
        }
    }
}

#[test]
fn every_reason_is_given_by_some_code_or_reserved() {
    let mut given = BTreeSet::new();
    for directory in ["src", "actors"] {
        reasons_given_in(&root().join(directory), &mut given);
    }
    for reason in Reason::ALL {
        assert_eq!(given.contains(reason.as_str()), !reason.is_reserved(), "{reason}");
    }
}

/// The files that a page links to.
fn linked(page: &Path) -> Vec<PathBuf> {
    let text = fs::read_to_string(page).expect("a page can be read");
    let directory = page.parent().expect("a page is in a directory");
    text.split("](")
        .skip(1)
        .filter_map(|rest| rest.split_once(')'))
        .filter(|(link, _)| !link.contains("://"))
        .filter_map(|(link, _)| link.split('#').next())
        .filter(|file| !file.is_empty())
        .map(|file| directory.join(file))
        .collect()
}

#[test]
fn every_link_to_a_file_leads_to_one() {
    let mut broken = Vec::new();
    for page in pages() {
        let missing = linked(&page).into_iter().filter(|file| !file.exists());
        broken.extend(missing.map(|file| format!("{}: {}", page.display(), file.display())));
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

/// The part of a link that leads to a heading, as GitHub and mdBook make it.
fn anchor(heading: &str) -> String {
    let kept = heading.trim().chars().filter(|c| c.is_alphanumeric() || [' ', '-', '_'].contains(c));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

#[test]
fn every_link_to_a_heading_leads_to_one() {
    let mut broken = Vec::new();
    for page in pages() {
        let text = fs::read_to_string(&page).expect("a page can be read");
        let links = text.split("](").skip(1).filter_map(|rest| rest.split_once(')')).map(|(link, _)| link);
        for (file, wanted) in links.filter(|l| !l.contains("://")).filter_map(|link| link.split_once('#')) {
            let target = if file.is_empty() { page.clone() } else { page.with_file_name(file) };
            let there = fs::read_to_string(&target).unwrap_or_default();
            let mut headings =
                there.lines().filter(|l| l.starts_with('#')).map(|l| anchor(l.trim_start_matches('#')));
            if !headings.any(|heading| heading == wanted) {
                broken.push(format!("{}: {file}#{wanted}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

/// mdBook makes the book of the pages that the summary lists. Decision records and stories are read in the repository.
#[test]
fn the_book_has_every_page_and_no_link_that_works_only_on_github() {
    let docs = root().join("docs");
    let listed = linked(&docs.join("SUMMARY.md"));
    let is_left_out = |page: &Path| page.ends_with("SUMMARY.md");
    for page in pages().into_iter().filter(|page| page.parent() == Some(&docs) && !is_left_out(page)) {
        assert!(listed.contains(&page), "docs/SUMMARY.md does not list {}", page.display());
        for file in linked(&page) {
            let is_picture = file.parent() == Some(&docs) && file.extension().is_some_and(|it| it == "svg");
            assert!(listed.contains(&file) || is_picture, "{}: {}", page.display(), file.display());
        }
    }
}

#[test]
fn every_file_that_a_page_names_exists() {
    let mut missing = BTreeSet::new();
    for page in pages().iter().filter(|p| !p.ends_with("CHANGELOG.md")) {
        let text = fs::read_to_string(page).expect("a page can be read");
        for word in text.split('`').skip(1).step_by(2) {
            let named = ["src/", "actors/", "tests/", "deploy/", "docs/", ".ci/", "hack/", "benches/"];
            let path = word.split([' ', '<', '*']).next().unwrap_or_default();
            let whole = path == word && named.iter().any(|n| path.starts_with(n));
            if whole && !root().join(path).exists() {
                missing.insert(format!("{}: {path}", page.display()));
            }
        }
    }
    assert!(missing.is_empty(), "{missing:#?}");
}

/// The command lines of `kubectl etcd` in a page, and whether each is in a block of code, to be copied.
fn commands(page: &str) -> Vec<(String, bool)> {
    let (mut commands, mut block) = (Vec::new(), false);
    for line in page.lines() {
        if line.trim_start().starts_with("```") {
            block = !block;
            continue;
        }
        let code: Vec<&str> = if block {
            vec![line.trim().trim_start_matches("$ ")]
        } else {
            line.split('`').skip(1).step_by(2).collect()
        };
        for code in code.into_iter().filter(|code| code.starts_with("kubectl etcd ")) {
            let ends = [" #", " > "].into_iter();
            let command = ends.fold(code, |code, end| code.split(end).next().unwrap_or(code));
            commands.push((command.to_owned(), block));
        }
    }
    commands
}

#[test]
fn the_plugin_takes_every_command_that_a_page_gives() {
    let mut count = 0;
    // That page has usage lines, which are not commands.
    for page in pages().into_iter().filter(|page| !page.ends_with("cli.md")) {
        for (command, whole) in commands(&fs::read_to_string(&page).expect("a page can be read")) {
            count += 1;
            let Err(error) = Arguments::try_parse_from(command.split_whitespace().skip(1)) else { continue };
            let named = !whole && error.kind() == clap::error::ErrorKind::MissingRequiredArgument;
            assert!(named, "{}: {command}: {error}", page.display());
        }
    }
    assert!(count > 30, "only {count} commands were found");
}

#[test]
#[ignore = "needs git, and a clone"]
fn the_architecture_names_every_top_level_entry() {
    let listed = Command::new("git").args(["ls-files"]).current_dir(root()).output();
    let listed = listed.expect("git starts");
    assert!(listed.status.success(), "{listed:?}");
    let listed = String::from_utf8(listed.stdout).expect("names are text");
    let map = read("ARCHITECTURE.md");
    let entries: BTreeSet<String> = listed
        .lines()
        .map(|path| path.split_once('/').map_or(path.to_owned(), |(top, _)| format!("{top}/")))
        .collect();
    let missing: Vec<_> = entries.iter().filter(|entry| !map.contains(&format!("`{entry}`"))).collect();
    assert!(missing.is_empty(), "ARCHITECTURE.md does not name {missing:?}");
}

#[test]
fn every_decision_is_in_the_list_of_decisions() {
    let list = read("docs/adr/README.md");
    for page in pages() {
        let name = page.file_name().unwrap_or_default().to_string_lossy();
        let decision = page.parent().is_some_and(|p| p.ends_with("docs/adr")) && name != "README.md";
        assert!(!decision || list.contains(&format!("({name})")), "{name} is not listed");
    }
}

#[test]
fn the_makefile_explains_each_of_its_verbs_and_the_readme_names_the_two_that_matter() {
    let makefile = read("Makefile");
    let phony = makefile.lines().find_map(|l| l.strip_prefix(".PHONY: ")).expect("the verbs are listed");
    for verb in phony.split_whitespace() {
        let explained = |l: &str| l.starts_with(&format!("{verb}:")) && l.contains("## ");
        assert!(makefile.lines().any(explained), "make {verb} is not explained");
    }
    let readme = read("README.md");
    assert!(readme.contains("make demo ") && readme.contains("make test "));
}

#[test]
fn every_step_of_ci_is_in_the_table_that_says_how_to_repeat_it() {
    let table = read("docs/contributing/development.md");
    for line in read("hack/test").lines().map(str::trim) {
        let Some(step) = line
            .split("step ")
            .nth(1)
            .or(line.strip_prefix("linter "))
            .and_then(|rest| rest.split_whitespace().next())
        else {
            continue;
        };
        let fixed = step.bytes().all(|b| b.is_ascii_lowercase() || b == b'-');
        assert!(
            !fixed || table.contains(&format!("| {step} |")),
            "docs/contributing/development.md lacks {step}"
        );
    }
}
