//! The commands of a page, and a shell in which kubectl and helm talk to the testbed.

use etcd_operator_test_support::{ROOT, build_dir};
use tokio::process::Command;

use super::Scene;

/// The commands in a page's blocks of shell code, without comments.
pub fn commands(page: &str) -> Vec<String> {
    let page = page.replace("\\\n", " ");
    let blocks = page.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    let lines = blocks.flat_map(str::lines).filter_map(|line| line.split(" #").next()).map(str::trim);
    lines.filter(|line| !line.is_empty()).map(str::to_owned).collect()
}

/// Runs a command line at the top of the repository. It must succeed. Returns what it printed.
pub async fn sh(scene: &Scene, line: &str) -> String {
    let path = "PATH=$(hack/tools --print-dir):$PATH";
    let home = build_dir().with_file_name("tmp");
    let output = Command::new("bash")
        .args(["-euo", "pipefail", "-c", &format!("{path}; HOME={}; {line}", home.display())])
        .current_dir(ROOT)
        .env("KUBECONFIG", scene.testbed.kubeconfig())
        .output()
        .await
        .unwrap();
    let [out, errors] =
        [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    assert!(output.status.success(), "{line}: {out}{errors}");
    out
}
