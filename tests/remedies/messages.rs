//! Extracts the messages of the operator and its agent from their source.

use std::{fs, path::Path};

/// Sources that are not scanned, by the end of their path.
const SKIPPED: &[&str] = &[
    // Not part of the operator or its agent.
    "/tests",
    "/tests.rs",
    "/testdata",
    "/fake_api.rs",
    "src/api/examples.rs",
    "src/bin",
    "src/failpoints",
    "src/kubectl",
    "src/migrate",
    // Patterns for the messages of other programs.
    "src/core/evidence/termination_message.rs",
    "src/core/facts/scheduler.rs",
    // Metrics are in `docs/metrics.md`.
    "actors/metrics/table.rs",
];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Length of the string literal that `rest` begins with, up to its closing quote.
fn literal_length(rest: &str) -> usize {
    let mut escaped = false;
    let end = rest.find(|c: char| {
        let closes = c == '"' && !escaped;
        escaped = c == '\\' && !escaped;
        closes
    });
    end.expect("a literal ends")
}

/// The string literals before the module of tests, each with the code before it. Raw strings hold patterns and are left out.
fn literals(source: &str) -> Vec<(String, String)> {
    const IGNORED: [(&str, &str); 5] =
        [("//", "\n"), ("'\"", "'"), ("'\\\"", "'"), ("r#\"", "\"#"), ("r\"", "\"")];
    let mut rest = source.split("mod tests {").next().unwrap_or_default();
    let (mut found, mut before) = (Vec::new(), String::new());
    while let Some(next) = rest.chars().next() {
        if let Some(&(open, close)) = IGNORED.iter().find(|pair| rest.starts_with(pair.0)) {
            rest = rest[open.len()..].split_once(close).map_or("", |(_, after)| after);
        } else if let Some(inside) = rest.strip_prefix('"') {
            let (text, after) = inside.split_at(literal_length(inside));
            let text: String = text.split("\\\n").map(str::trim_start).collect();
            found.push((std::mem::take(&mut before), text.replace("\\\"", "\"")));
            rest = &after[1..];
        } else {
            before.push(next);
            rest = &rest[next.len_utf8()..];
        }
    }
    found
}

/// The literals that read like a sentence, without CEL rules and the reasons of lints.
fn messages(source: &str) -> Vec<String> {
    let is_message = |(before, text): &(String, String)| {
        let is_lint = before.ends_with("reason = ") && !before.ends_with("let reason = ");
        let is_rule = before.trim_end().ends_with("Rule::new(")
            || ["(self.", "oldSelf"].iter().any(|cel| text.contains(*cel));
        text.split_whitespace().count() > 2 && text.contains(char::is_alphabetic) && !is_lint && !is_rule
    };
    literals(source).into_iter().filter(is_message).map(|(_, text)| text).collect()
}

/// The production sources at or below a path, in order.
fn files(path: &str) -> Vec<String> {
    if SKIPPED.iter().any(|end| path.ends_with(*end)) {
        return Vec::new();
    }
    if path.ends_with(".rs") {
        return vec![path.to_owned()];
    }
    let Ok(entries) = fs::read_dir(root().join(path)) else { return Vec::new() };
    let name = |entry: fs::DirEntry| format!("{path}/{}", entry.file_name().to_string_lossy());
    let mut found: Vec<String> =
        entries.flat_map(|entry| files(&name(entry.expect("a directory can be read")))).collect();
    found.sort();
    found
}

/// Every message, with its placeholders in braces.
pub(super) fn extract_all() -> Vec<String> {
    let read = |file: String| fs::read_to_string(root().join(file)).expect("a source can be read");
    ["src", "actors"].into_iter().flat_map(files).flat_map(|file| messages(&read(file))).collect()
}

#[test]
fn quotes_outside_of_messages_and_an_early_test_attribute_hide_no_message() {
    let source = r##"
        #[cfg(test)]
        mod fake; // a " in a comment
        f('"', r#"a " raw string"#, r"\", "\\", Rule::new("a == b"), "a \"real\" message");
        mod tests { "only in tests" }
    "##;
    assert_eq!(messages(source), ["a \"real\" message"]);
}
