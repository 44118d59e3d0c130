//! `kubectl-etcd`, which kubectl finds on the PATH and runs as `kubectl etcd`.

use std::process::ExitCode;

use clap::Parser as _;
use etcd_operator_kubectl::{Arguments, Screen, complete, progress, run};

/// What a shell reports for kubectl, which SIGPIPE ends.
const CLOSED_PIPE: u8 = 141;

fn fail(error: &dyn std::error::Error) -> ExitCode {
    Screen::print_error(error);
    ExitCode::FAILURE
}

fn main() -> ExitCode {
    // Exits the process if a shell is asking for completions.
    complete();
    let arguments = match Arguments::try_parse() {
        Ok(arguments) => arguments,
        // Not clap's exit code 2: for `health` and `doctor`, 2 means a warning.
        Err(error) => {
            let _ = error.print();
            return if error.use_stderr() { ExitCode::FAILURE } else { ExitCode::SUCCESS };
        }
    };
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return fail(&error),
    };
    let mut out = std::io::stdout();
    progress::start();
    let result = runtime.block_on(run(arguments, &mut Screen::standard(&mut out)));
    progress::stop();
    // A pending DNS lookup would otherwise delay the exit.
    runtime.shutdown_background();
    match result {
        Ok(code) => ExitCode::from(code),
        Err(error) if error.is_closed_pipe() => ExitCode::from(CLOSED_PIPE),
        Err(error) => fail(&error),
    }
}
