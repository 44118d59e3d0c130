//! Shows what a command is about to change.

use etcd_operator_kubernetes::client::yaml;
use serde::Serialize;
use serde_json::{Value, json};

use crate::{args::Format, failure::Failure, output::Screen};

/// The lines of a plan, each with its label.
pub(super) type Plan = Vec<(&'static str, String)>;

pub(super) fn lay_out(title: &str, plan: &Plan, screen: &Screen<'_>) -> String {
    // Further lines are keys, which must not be wrapped.
    let lay_out = |text: &str| {
        let mut lines = text.split('\n');
        let first = screen.style(false).wrap(lines.next().unwrap_or_default(), 9);
        lines.fold(first, |all, key| format!("{all}\n{:9}{key}", ""))
    };
    let lines = plan.iter().map(|(label, text)| format!("  {label:7}{}\n", lay_out(text)));
    format!("{title}\n{}", String::from_iter(lines))
}

/// The end of a dry run.
pub(super) fn print_manifest(
    plan: &str,
    object: &impl Serialize,
    format: Format,
    outcome: &mut Value,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    if format.is_data() {
        *outcome = json!(object);
        return screen.write(plan);
    }
    let manifest = yaml::to_string(object).map_err(Failure::refused)?;
    screen.write(&(String::from_iter(plan.lines().map(|line| format!("# {line}\n"))) + &manifest))
}
