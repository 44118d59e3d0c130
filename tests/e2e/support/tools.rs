//! The tools that `hack/tools` installs.

use std::{path::PathBuf, process::Command};

/// The path of a tool. The test fails if the tool is missing.
pub fn tool(name: &str) -> PathBuf {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../hack/tools");
    let directory = Command::new(script).arg("--print-dir").output().unwrap().stdout;
    let path = PathBuf::from(String::from_utf8(directory).unwrap().trim()).join(name);
    assert!(path.exists(), "{} is missing: run hack/tools {name}", path.display());
    path
}
