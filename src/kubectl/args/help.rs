//! The list of commands in `--help`. clap has no groups of subcommands.

use std::fmt::Write as _;

use clap::Subcommand as _;

use super::Command;
use crate::output::Style;

const GROUPS: [(&str, &[&str]); 6] = [
    ("Inspect", &["status", "doctor", "health", "members", "top", "usage", "events", "volumes"]),
    ("Undo an accident", &["history", "diff", "get", "undo"]),
    ("Back up and restore", &["backup", "restore", "snapshot", "recover"]),
    (
        "Change members",
        &["wait", "restart", "replace-member", "remove-member", "move-leader", "pause", "resume"],
    ),
    ("Maintain the database", &["defrag", "compact", "alarm"]),
    ("Use other tools", &["run", "shell", "completion"]),
];

/// Two spaces, the longest name, and two more.
const INDENT: usize = 18;

/// clap's template for the help of the whole program. It has the first sentence about each command.
pub(super) fn template() -> String {
    let (all, style) =
        (Command::augment_subcommands(clap::Command::new("")), Style { width: Some(80), ..Style::default() });
    let mut text = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        let _ = writeln!(text, "\n{heading}:");
        for name in names {
            let about = all.find_subcommand(name).and_then(clap::Command::get_about).map(ToString::to_string);
            let first = about.as_deref().and_then(|about| about.split(". ").next()).unwrap_or_default();
            let _ = writeln!(text, "  {name:16}{}", style.wrap(first, INDENT));
        }
    }
    text + "\nOptions:\n{options}\n\nRun kubectl etcd COMMAND --help for more about a command."
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_command_that_is_not_hidden_is_in_a_group() {
        let all = Command::augment_subcommands(clap::Command::new(""));
        let shown = all.get_subcommands().filter(|it| !it.is_hide_set()).map(clap::Command::get_name);
        let grouped = GROUPS.into_iter().flat_map(|(_, names)| names.iter().copied());
        assert_eq!(BTreeSet::from_iter(shown), BTreeSet::from_iter(grouped));
    }
}
