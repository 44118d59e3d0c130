//! The agent's process: reads its task, carries it out, and writes the outcome as the container's termination message.

use std::{io::Write, mem::ManuallyDrop, path::PathBuf, process::ExitCode};

use etcd_operator_core::termination_message::UNRESTORABLE;
use etcd_operator_task::{Artifact, Cause, Error, Outcome, RUN, Snapshot, Store, Task, variables};
use tokio::{
    runtime::{Builder, Runtime},
    signal::unix::{SignalKind, signal},
};

use crate::{
    environment::Environment, expire, failure::Failure, go_operator, prefix, raise_revision, recorder,
    restore, save, verify,
};

/// Maximum length of a reported message, in characters. The kubelet keeps 4096 bytes of a termination message, and truncated
/// JSON does not parse.
const MAX_MESSAGE: usize = 1_000;

/// Runs the command that the first argument names.
pub fn main() -> ExitCode {
    let environment = Environment::of_process();
    let log = PathBuf::from(environment.get("TERMINATION_LOG").as_deref().unwrap_or("/dev/termination-log"));
    report_panics(log.clone());
    // Keeps memory, with its keys and passwords, out of core dumps. Some sandboxes have no such file, and a backup matters more.
    let _ = std::fs::write("/proc/self/coredump_filter", "0");
    let mut words = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
    let (command, arguments) = (words.next().unwrap_or_default(), Vec::from_iter(words));
    let task = match command.as_str() {
        RUN => read_task(&environment),
        go_operator::SNAPSHOT | go_operator::RESTORE => go_operator::read_task(&command, &environment),
        "install-tools" => {
            return exit_code(report(
                &log,
                restore::install(&environment).map(Outcome::Done).map_err(Error::from),
            ));
        }
        "wait-to-join" => return exit_code(report(&log, wait_to_join(arguments.concat().into()))),
        other => Err(Failure::Transient(format!(
            "the command {other:?} is not one of run, wait-to-join, install-tools, snapshot-agent and restore-agent. Perhaps {}",
            go_operator::OTHER_VERSION
        ))),
    };
    let final_code = match task {
        // After any other exit code the kubelet starts another attempt, which might write while the status says Failed.
        Ok(Task::RestorePrefix(_)) => ExitCode::SUCCESS,
        Ok(Task::Restore(_)) => UNRESTORABLE.into(),
        _ => ExitCode::FAILURE,
    };
    let outcome = task.map_err(Error::from).and_then(|task| {
        // S3's signature hashes each part of a snapshot once more. Workers do that while this thread computes the checksum.
        let has_parts = matches!(task, Task::Snapshot(Snapshot { store: Store::S3(_), .. }));
        start_runtime(has_parts)?.block_on(run(task, &arguments, &environment))
    });
    match report(&log, outcome) {
        Some(cause) if cause.is_final() => final_code,
        cause => exit_code(cause),
    }
}

fn read_task(environment: &Environment) -> Result<Task, Failure> {
    serde_json::from_str(&environment.get(variables::TASK).unwrap_or_default()).map_err(|error| {
        Failure::Transient(format!(
            "the agent cannot read its task: {error}. --operator-image must name the operator's own version"
        ))
    })
}

/// It is never shut down, because the thread that unpacks may still use it.
fn start_runtime(has_workers: bool) -> Result<ManuallyDrop<Runtime>, Failure> {
    let mut builder = if has_workers { Builder::new_multi_thread() } else { Builder::new_current_thread() };
    let runtime = builder.worker_threads(2).enable_all().build().map(ManuallyDrop::new);
    runtime.map_err(|error| Failure::Transient(format!("cannot start the async runtime: {error}")))
}

async fn run(task: Task, arguments: &[String], environment: &Environment) -> Result<Outcome, Error> {
    match task {
        Task::Snapshot(task) => {
            save::save(task, environment, terminated()).await.inspect(print_stored).map(Outcome::Stored)
        }
        Task::Record(task) => Ok(Outcome::Done(recorder::record(task, environment, terminated()).await?)),
        Task::Restore(task) => {
            let restore = restore::restore(task, environment);
            until_terminated(restore, "the data was restored").await.map(Outcome::Restored)
        }
        Task::RestorePrefix(task) => {
            let restore = prefix::restore(task, environment);
            until_terminated(restore, "the keys were restored").await.inspect(print_json).map(Outcome::Stored)
        }
        Task::Verify(task) => {
            let verify = verify::verify(task, environment);
            until_terminated(verify, "the snapshot was verified").await.map(Outcome::Done)
        }
        Task::Delete(task) => Ok(Outcome::Done(expire::delete(task, environment).await?)),
        Task::Find(task) => Ok(Outcome::Done(expire::find(task, environment).await?)),
        Task::RaiseRevision(task) => {
            until_terminated(raise_revision::raise(task, arguments), "the revision was raised").await
        }
    }
}

/// Makes a panic in any thread exit the process, with its message in `log`.
fn report_panics(log: PathBuf) {
    std::panic::set_hook(Box::new(move |panic| {
        let why = format!("the agent crashed, which is a bug. It {}", panic.to_string().replace('\n', " "));
        report(&log, Err(Failure::Transient(why).into()));
        // Rust's own code for a panic.
        std::process::exit(101);
    }));
}

/// Returns on SIGTERM. As PID 1 of its container, the process would otherwise ignore the signal.
async fn terminated() {
    if let Ok(mut sigterm) = signal(SignalKind::terminate()) {
        sigterm.recv().await;
    }
}

/// Returns once the file has content. It polls, because inotify instances are scarce on a node, and the kubelet swaps a symlink.
fn wait_to_join(file: PathBuf) -> Result<Outcome, Error> {
    let _ = writeln!(std::io::stdout(), "waiting until the members before this one have joined");
    let filled = async {
        while std::fs::metadata(&file).is_ok_and(|file| file.len() == 0) {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    start_runtime(false)?.block_on(async {
        // Success after SIGTERM too: etcd's container has a guard of its own, and a deleted Pod should show no error.
        tokio::select! {
            () = filled => {}
            () = terminated() => {}
        }
    });
    Ok(Outcome::Done("the wait is over".to_owned()))
}

/// Runs `work` until SIGTERM. `goal` completes the sentence "the Pod was deleted before".
async fn until_terminated<T>(
    work: impl Future<Output = Result<T, impl Into<Error>>>,
    goal: &str,
) -> Result<T, Error> {
    tokio::select! {
        outcome = work => outcome.map_err(Into::into),
        () = terminated() => Err(Failure::Transient(format!("the Pod was deleted before {goal}")).into()),
    }
}

fn print_stored(stored: &Artifact) {
    if stored.keys.is_some() {
        return print_json(stored);
    }
    // The same line as the Go operator's agent prints. Tools parse it.
    let (uri, size, sum) = (&stored.uri, stored.size_bytes, stored.checksum.trim_start_matches("sha256:"));
    let _ = writeln!(std::io::stdout(), "snapshot uploaded: uri={uri:?} size={size} sha256={sum}");
    if stored.corrupt_alarm {
        let _ = writeln!(std::io::stdout(), "it was taken under the alarm CORRUPT");
    }
}

fn print_json(artifact: &Artifact) {
    let _ = writeln!(std::io::stdout(), "{}", serde_json::json!(artifact));
}

/// Prints the outcome's message, and writes the outcome to `log`. Returns the cause of a failure.
fn report(log: &std::path::Path, outcome: Result<Outcome, Error>) -> Option<Cause> {
    let cause = outcome.as_ref().err().map(|error| error.cause);
    let mut outcome = outcome.unwrap_or_else(Outcome::Failed);
    if let Some(message) = outcome.message_mut() {
        let _ = match cause {
            Some(_) => writeln!(std::io::stderr(), "{message}"),
            None => writeln!(std::io::stdout(), "{message}"),
        };
        *message = message.chars().take(MAX_MESSAGE).collect();
    }
    // The file does not exist outside a container.
    let _ = std::fs::write(log, serde_json::json!(outcome).to_string());
    cause
}

fn exit_code(failure: Option<Cause>) -> ExitCode {
    if failure.is_some() { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

#[cfg(test)]
mod tests {
    use std::{env, fs, process::Command};

    use super::*;

    #[test]
    fn a_panic_of_any_thread_becomes_the_termination_message() {
        // The hook ends its process, so the test starts itself as a child.
        if let Some(file) = env::var_os("PANIC_INTO") {
            report_panics(file.into());
            let _ = std::thread::spawn(|| panic!("a \"library\" gave up")).join();
            return;
        }
        let file = env::temp_dir().join(format!("etcd-operator-panic-{}", std::process::id()));
        let mut child = Command::new(env::current_exe().unwrap());
        let ended = child.arg("a_panic_of_any_thread").env("PANIC_INTO", &file).output().unwrap();
        assert_eq!(ended.status.code(), Some(101));
        let outcome = Outcome::read(&fs::read_to_string(&file).unwrap());
        fs::remove_file(file).unwrap();
        let Some(Outcome::Failed(Error { cause: Cause::Transient, message })) = outcome else {
            panic!("{outcome:?}")
        };
        assert!(message.contains("agent.rs") && message.ends_with("a \"library\" gave up"), "{message}");
    }
}
