//! `etcd-migrate`, which runs on a workstation or in a Pod.

#![allow(clippy::print_stderr, reason = "a tool whose output is for people")]

use std::process::ExitCode;

use clap::Parser as _;
use etcd_operator_kubectl::interrupt;
use etcd_operator_migrate::{Arguments, run};

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("error: {error}");
            return ExitCode::FAILURE;
        }
    };
    let mut out = std::io::stdout();
    interrupt::set_farewell(
        "\nerror: interrupted. The members keep running, but no operator repairs them. If root's password was being set, \
         authentication may be disabled. Run this again, or add --rollback\n",
    );
    let result = runtime.block_on(run(arguments, &mut out));
    // A pending DNS lookup would otherwise delay the exit.
    runtime.shutdown_background();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {}", etcd_operator_api::printable(&error.to_string(), &['\n']));
            ExitCode::FAILURE
        }
    }
}
