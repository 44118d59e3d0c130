//! Runs a kubeconfig's exec plugin.
//!
//! kube's runner is private, and its client cannot be corrected from outside. It runs a plugin that returns a certificate twice,
//! so the user is asked twice for a password, and it never renews that certificate. It also hides a plugin's login instructions
//! unless it gives the plugin the standard input, which may be a pipe with the user's data.

use std::{
    env,
    io::{self, IsTerminal as _},
    path::PathBuf,
    process::Stdio,
};

use kube::config::{ExecConfig, ExecInteractiveMode};
use serde_json::json;
use tokio::process::Command;

use super::{Credentials, bearer};
use crate::client::{connect::kubeconfig::parse_documents, error::ConfigError};

pub(super) async fn run(plugin: &ExecConfig) -> Result<Credentials, ConfigError> {
    let name = plugin.command.as_deref().unwrap_or_default();
    let failed = |why: String| ConfigError(format!("exec plugin {name} {why}"));
    let interactive =
        io::stdin().is_terminal() && plugin.interactive_mode != Some(ExecInteractiveMode::Never);
    if !interactive && plugin.interactive_mode == Some(ExecInteractiveMode::Always) {
        return Err(failed("has interactiveMode Always, and standard input is not a terminal".into()));
    }
    let mut info = json!({"kind": "ExecCredential", "apiVersion": plugin.api_version, "spec": {"interactive": interactive}});
    if let Some(cluster) = &plugin.cluster {
        info["spec"]["cluster"] = json!(cluster);
    }
    let variables = plugin.env.iter().flatten();
    let child = Command::new(find_program(name))
        .args(plugin.args.iter().flatten())
        .envs(variables.filter_map(|v| Some((v.get("name")?, v.get("value").map_or("", String::as_str)))))
        .env("KUBERNETES_EXEC_INFO", info.to_string())
        .stdin(if interactive { Stdio::inherit() } else { Stdio::null() })
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn();
    let hint = plugin.install_hint.as_ref().map(|hint| format!(". {}", hint.trim())).unwrap_or_default();
    let child = child.map_err(|error| failed(format!("cannot be started: {error}{hint}")))?;
    let output =
        child.wait_with_output().await.map_err(|error| failed(format!("cannot be read: {error}")))?;
    if !output.status.success() {
        return Err(failed(format!("failed with {}", output.status)));
    }
    let documents =
        parse_documents(&output.stdout).map_err(|_| failed("printed no ExecCredential".into()))?;
    let field = |key: &str| documents.first()?["status"][key].as_str().filter(|text| !text.is_empty());
    let certificate = match (field("clientCertificateData"), field("clientKeyData"), field("token")) {
        (Some(certificate), Some(key), _) => Some((certificate.into(), key.into())),
        (None, None, Some(_)) => None,
        _ => return Err(failed("returned neither a token nor a certificate with its key".into())),
    };
    let expires = field("expirationTimestamp").map(str::parse).transpose();
    let expires = expires.map_err(|error| failed(format!("returned a bad expirationTimestamp: {error}")))?;
    Ok(Credentials { header: field("token").map(bearer).transpose()?, certificate, expires })
}

/// On Windows, Go tries each extension in PATHEXT, such as `.cmd`. Rust tries only `.exe`.
fn find_program(name: &str) -> PathBuf {
    let extensions = env::var("PATHEXT").ok().filter(|_| cfg!(windows)).unwrap_or_default();
    let path = env::var_os("PATH").unwrap_or_default();
    let directories = env::split_paths(&path).filter(|directory| directory.is_absolute());
    let mut candidates = directories.flat_map(|directory| {
        extensions.split_terminator(';').map(move |extension| directory.join(format!("{name}{extension}")))
    });
    candidates.find(|file| file.is_file()).unwrap_or_else(|| name.into())
}
