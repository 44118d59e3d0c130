//! Prints plans as text, JSON or YAML.

use std::{fmt::Write as _, io};

use etcd_operator_api::printable;
use etcd_operator_kubectl::Failure;
use etcd_operator_kubernetes::client::yaml;

use crate::args::{Options, Output};
use crate::plan::Plan;

fn text(plan: &Plan) -> String {
    let mut text = format!("EtcdCluster {}/{}", plan.namespace, plan.name);
    if !plan.state.is_empty() {
        let _ = write!(text, ": {}", plan.state);
    }
    text.push('\n');
    let lists = [("REFUSED", &plan.refusals), ("SECURITY", &plan.security), ("WARNING", &plan.warnings)];
    for (kind, all) in lists {
        for message in all {
            let _ = writeln!(text, "  {kind}: {message}");
        }
    }
    if !plan.refusals.is_empty() {
        return text;
    }
    if plan.steps.is_empty() {
        text.push_str("  Nothing is left to do\n");
    }
    for (n, step) in plan.steps.iter().enumerate() {
        let mark = if step.point_of_no_return { " (point of no return)" } else { "" };
        let _ = writeln!(text, "  {}. {}{mark}", n + 1, step.name);
    }
    text
}

/// Prints the plans, and the operators that must be scaled down first.
pub(crate) fn show(
    options: &Options,
    plans: &[Plan],
    running: &[String],
    out: &mut dyn io::Write,
) -> Result<(), Failure> {
    let unwritable = |error: String| Failure::Output(io::Error::other(error));
    match options.output {
        Output::Json => {
            let data = serde_json::to_string_pretty(plans).map_err(|e| unwritable(e.to_string()))?;
            return Ok(writeln!(out, "{data}")?);
        }
        Output::Yaml => {
            let data = yaml::to_string(&plans).map_err(unwritable)?;
            return Ok(write!(out, "{data}")?);
        }
        Output::Text => {}
    }
    if plans.is_empty() {
        writeln!(
            out,
            "There is no cluster of the old API (etcd.aenix.io/v1alpha1) to migrate. For any other etcd, see --statefulset"
        )?;
    }
    for plan in plans {
        writeln!(out, "{}", printable(&text(plan), &['\n']))?;
    }
    for message in running {
        writeln!(out, "NOT YET: {message}")?;
    }
    if !options.apply && !plans.is_empty() {
        writeln!(
            out,
            "Nothing was changed. Run again with --apply to apply the plan, or with -o yaml to see every change"
        )?;
    }
    Ok(())
}
