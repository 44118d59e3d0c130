//! `kubectl etcd doctor`: prints the findings of [`crate::doctor`].

use std::path::Path;

use super::{
    EXIT_OK, EXIT_OUTAGE, EXIT_WARNING, EtcdCluster, Failure, Frame, Kubernetes, Screen, Style, Value, json,
    render,
};
use crate::args::ViewArgs;
use crate::connect::qualified_name;
use crate::doctor::{self, Environment, Finding, Severity, bundle};

pub(super) async fn frame(
    kubernetes: &Kubernetes,
    cluster: EtcdCluster,
    style: Style,
) -> Result<Frame, Failure> {
    let name = qualified_name(&cluster);
    let (observed, environment) = doctor::gather(kubernetes, cluster).await?;
    Ok(frame_of(
        &name,
        &doctor::findings_for(&kubernetes.flags, &observed, &environment),
        &environment,
        style,
    ))
}

fn frame_of(name: &str, findings: &[Finding], environment: &Environment, style: Style) -> Frame {
    let code = match doctor::worst(findings) {
        Some(Severity::Outage) => EXIT_OUTAGE,
        Some(Severity::Warning) => EXIT_WARNING,
        Some(Severity::Hint) | None => EXIT_OK,
    };
    Frame {
        text: doctor::render(name, findings, environment, style),
        data: to_json(name, findings, environment),
        code,
    }
}

/// `doctor --save`.
pub(super) async fn save(
    kubernetes: &Kubernetes,
    args: &ViewArgs,
    path: &Path,
    screen: &mut Screen<'_>,
) -> Result<u8, Failure> {
    if path.exists() {
        return Err(Failure::refused(format!("{} exists. Choose another name", path.display())));
    }
    let cluster = kubernetes.cluster(args.arg.cluster.as_deref()).await?;
    let name = qualified_name(&cluster);
    let (observed, environment) = doctor::gather(kubernetes, cluster).await?;
    let findings = doctor::findings_for(&kubernetes.flags, &observed, &environment);
    let frame = frame_of(&name, &findings, &environment, screen.style(false));
    screen.write(render(&frame, args.output)?)?;
    super::progress::show("collecting objects and logs");
    let missing = bundle::save(kubernetes, (&observed, &environment, &findings), path).await?;
    if !args.output.is_data() {
        missing.iter().try_for_each(|why| screen.say(format!("\nNot saved: {why}")))?;
        screen
            .println(format!("\nSaved {}. It has no Secret, but its logs can name keys", path.display()))?;
    }
    Ok(frame.code)
}

pub(super) fn to_json(cluster: &str, findings: &[Finding], environment: &Environment) -> Value {
    json!({ "cluster": cluster, "findings": findings, "notChecked": environment.not_checked() })
}
