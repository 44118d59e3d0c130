//! The operator's binary: parses the command line, starts logging, runs the operator and sets the exit code.

mod operator;

use std::{
    os::unix::process::CommandExt as _,
    process::{Command, ExitCode},
};

use operator::{
    command_line,
    run::{Exit, run},
    telemetry,
};

/// Fixed, whatever the node's size: the operator mostly waits, and each thread costs a stack and a heap. Two, so that a long
/// decode does not delay a Lease renewal.
const WORKERS: usize = 2;

/// glibc's allocator keeps the memory of a peak. `.cargo/config.toml` has the settings.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// In the Go operator's image, `/manager` is the agent too.
const AGENT_COMMANDS: [&str; 3] = ["snapshot-agent", "install-tools", "restore-agent"];

fn main() -> ExitCode {
    if let Some(verb) =
        std::env::args_os().nth(1).filter(|word| AGENT_COMMANDS.iter().any(|verb| word == verb))
    {
        let agent = std::env::current_exe().unwrap_or_default().with_file_name("etcd-operator-agent");
        let error = Command::new(&agent).arg(verb).exec();
        return fail(&format!("cannot start {}: {error}", agent.display()));
    }
    let (args, ignored) = match command_line::parse(std::env::args_os()) {
        Ok(parsed) => parsed,
        Err(error) => error.exit(),
    };
    if let Err(error) = etcd_operator_failpoints::check_environment() {
        return fail(&error);
    }
    if let Err(error) = telemetry::start(&args.log, args.log_text) {
        return fail(&error);
    }
    ignored.iter().for_each(command_line::Ignored::warn);
    tracing::debug!(?args, "settings");
    raise_file_limit();
    // Keeps memory, with its keys and passwords, out of core dumps. A size limit would not: Linux ignores it for piped dumps.
    if let Err(error) = std::fs::write("/proc/self/coredump_filter", "0") {
        tracing::warn!(%error, "cannot keep memory out of core dumps. A dump may contain keys and passwords");
    }
    let runtime =
        match tokio::runtime::Builder::new_multi_thread().worker_threads(WORKERS).enable_all().build() {
            Ok(runtime) => runtime,
            Err(error) => return fail(&format!("cannot start the async runtime: {error}")),
        };
    // On a worker, so that no watch event has to wake the main thread.
    let ended = runtime.block_on(runtime.spawn(run(args)));
    let code = match ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic())) {
        Ok(Exit::Signal) => ExitCode::SUCCESS,
        Ok(Exit::LeaseLost) => {
            tracing::error!(
                reason = "NotOwner",
                "the Lease is lost. Exiting, so that Kubernetes restarts the operator"
            );
            ExitCode::FAILURE
        }
        Err(error) => fail(&error.to_string()),
    };
    // Remaining tasks must not keep the process from exiting.
    runtime.shutdown_background();
    code
}

/// The operator may hold a connection to each member, and many container runtimes set a soft limit of 1024 files.
fn raise_file_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }) {
        tracing::warn!(%error, files = limit.current, "cannot raise the limit on open files");
    }
}

/// Prints a fatal error to stderr.
fn fail(message: &str) -> ExitCode {
    use std::io::Write;
    // Logging may not have started yet. If stderr is closed too, nothing can be done.
    let _ = writeln!(std::io::stderr(), "etcd-operator: {message}");
    ExitCode::FAILURE
}
