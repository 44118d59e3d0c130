//! An object's health according to the real kstatus, and to `deploy/argocd/health.lua` in Argo CD's Lua.

use std::{
    io::Write as _,
    process::{Command, Stdio},
};

use serde_json::Value;

use super::tools::tool;

/// The verdicts of kstatus and of Argo CD, such as `Current Healthy`.
pub fn health(object: &Value) -> String {
    let mut child = Command::new(tool("health"))
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/argocd/health.lua"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(object.to_string().as_bytes()).unwrap();
    let verdict: Value = serde_json::from_slice(&child.wait_with_output().unwrap().stdout).unwrap();
    assert_ne!(verdict["message"], "", "{object}");
    format!("{} {}", verdict["kstatus"].as_str().unwrap(), verdict["argocd"].as_str().unwrap())
}
