//! The benchmarks that need the testbed or its programs. `hack/bench` prepares those, and passes the name of one benchmark.

mod bringup;
mod continuous;
mod data;
mod disruption;
mod joins;
mod life;
mod plugin;
mod recoveries;
mod support;
mod tools;
mod undo;

use std::process::ExitCode;

fn main() -> ExitCode {
    // `cargo test --benches` only wants to see that it builds.
    if !std::env::args().any(|arg| arg == "--bench") {
        return ExitCode::SUCCESS;
    }
    support::run(async {
        match std::env::args().nth(1).unwrap_or_default().as_str() {
            "bringup" => bringup::bench().await,
            "continuous" => continuous::bench().await,
            "data" => data::bench().await,
            "disruption" => disruption::bench().await,
            "life" => life::bench().await,
            "plugin" => plugin::bench().await,
            "tools" => tools::bench().await,
            "undo" => undo::bench().await,
            other => Err(etcd_operator_testbed::Error::new(format!(
                "there is no benchmark {other}: run hack/bench"
            ))),
        }
    })
}
