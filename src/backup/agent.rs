//! The agent's commands. It stores, records, verifies, deletes and restores backups.
//!
//! The settings come from the same environment variables as those of the Go operator's agent. The result goes into the
//! container's termination message.

use std::{io::Write, mem::ManuallyDrop, path::PathBuf, process::ExitCode};

use etcd_operator_core::termination_message::UNRESTORABLE;
use serde_json::{Value, json};
use tokio::{
    runtime::Builder,
    signal::unix::{SignalKind, signal},
};

use crate::{
    catalog::entry::Artifact, expire, failure::Failure, prefix, raise_revision, recorder, restore, save,
    settings::optional, verify,
};

const TERMINATION_LOG: &str = "/dev/termination-log";
/// Maximum length of a reported error, in characters. The kubelet keeps 4096 bytes of a termination message, and truncated
/// JSON does not parse.
const MAX_MESSAGE: usize = 1_000;

/// Runs the command that the first argument names.
pub fn main() -> ExitCode {
    let command = std::env::args_os().nth(1).map(|command| command.to_string_lossy().into_owned());
    // The operator reads the messages of a restore as text, and all others as JSON.
    report_panics(
        TERMINATION_LOG.into(),
        !matches!(command.as_deref(), Some("install-tools" | "restore-agent")),
    );
    // Keeps memory, with its keys and passwords, out of core dumps. Some sandboxes have no such file, and a backup matters more.
    let _ = std::fs::write("/proc/self/coredump_filter", "0");
    // S3's signature hashes each part of a snapshot once more. Workers do that while this thread computes the checksum.
    let has_parts = command.as_deref() == Some("snapshot-agent") && optional("S3_BUCKET").is_some();
    let mut builder = if has_parts { Builder::new_multi_thread() } else { Builder::new_current_thread() };
    let runtime = match builder.worker_threads(2).enable_all().build() {
        // Never shut down: the thread that unpacks may still use it.
        Ok(runtime) => ManuallyDrop::new(runtime),
        Err(error) => return fail(&format!("cannot start the async runtime: {error}")),
    };
    match command.as_deref() {
        Some("snapshot-agent") => {
            runtime.block_on(save::save(terminated())).map_or_else(failed, snapshot_stored)
        }
        Some("save-prefix") => runtime
            .block_on(prefix::save(terminated()))
            .map_or_else(failed, |saved| prefix_done(json!(saved))),
        Some("record") => runtime.block_on(recorder::record(terminated())).map_or_else(failed, succeed),
        Some(command @ ("restore-prefix" | "compare-prefix")) => {
            let restore = prefix::restore(command == "compare-prefix");
            let outcome = runtime.block_on(until_terminated(restore, "the keys were restored"));
            let refused = matches!(outcome, Err(Failure::Permanent(_)));
            let code = outcome.map_or_else(failed, prefix_done);
            // After any other exit code the kubelet starts another attempt, which might write while the status says Failed.
            if refused { ExitCode::SUCCESS } else { code }
        }
        Some("delete-snapshot") => runtime.block_on(expire::delete()).map_or_else(failed, succeed),
        Some("find-snapshot") => {
            runtime.block_on(expire::find_newest()).map_or_else(failed, |()| ExitCode::SUCCESS)
        }
        Some("check-snapshot") => {
            runtime.block_on(expire::check_newest()).map_or_else(failed, |()| ExitCode::SUCCESS)
        }
        Some("raise-revision") => runtime.block_on(async {
            let etcd: Vec<String> = std::env::args().skip(2).collect();
            tokio::select! {
                raised = raise_revision::raise(&etcd) => report_raised_revision(raised),
                () = terminated() => fail("the Pod was deleted before the revision was raised"),
            }
        }),
        Some("verify-snapshot") => {
            let verify = until_terminated(verify::verify(), "the snapshot was verified");
            runtime.block_on(verify).map_or_else(failed, succeed)
        }
        Some("wait-to-join") => runtime.block_on(async {
            // Success after SIGTERM too: etcd's container has a guard of its own, and a deleted Pod should show no error.
            tokio::select! {
                () = filled(std::env::args_os().nth(2).unwrap_or_default().into()) => ExitCode::SUCCESS,
                () = terminated() => ExitCode::SUCCESS,
            }
        }),
        Some("install-tools") => restore::install().map_or_else(failed_as_text, succeed),
        Some("restore-agent") => {
            let restore = until_terminated(restore::restore(), "the data was restored");
            runtime.block_on(restore).map_or_else(restore_failed, restored)
        }
        other => fail(&format!(
            "the command {:?} is not one of snapshot-agent, save-prefix, record, restore-prefix, compare-prefix, delete-snapshot, find-snapshot, check-snapshot, verify-snapshot, raise-revision, wait-to-join, install-tools and restore-agent",
            other.unwrap_or_default()
        )),
    }
}

/// Makes a panic in any thread exit the process, with its message in `file`.
fn report_panics(file: PathBuf, as_json: bool) {
    std::panic::set_hook(Box::new(move |panic| {
        let why =
            cut(&format!("the agent crashed, which is a bug. It {}", panic.to_string().replace('\n', " ")));
        let _ =
            std::fs::write(&file, if as_json { json!({ "failed": why }).to_string() } else { why.clone() });
        let _ = writeln!(std::io::stderr(), "{why}");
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
async fn filled(file: PathBuf) {
    let _ = writeln!(std::io::stdout(), "waiting until the members before this one have joined");
    while std::fs::metadata(&file).is_ok_and(|file| file.len() == 0) {
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
}

/// Runs `work` until SIGTERM. `goal` completes the sentence "the Pod was deleted before".
async fn until_terminated<T>(
    work: impl Future<Output = Result<T, Failure>>,
    goal: &str,
) -> Result<T, Failure> {
    tokio::select! {
        outcome = work => outcome,
        () = terminated() => Err(Failure::Transient(format!("the Pod was deleted before {goal}"))),
    }
}

/// `message` has the form of `SnapshotReport` in src/api/snapshot.rs.
fn write_termination_message(message: &Value) {
    // The file does not exist outside a container.
    let _ = std::fs::write(TERMINATION_LOG, message.to_string());
}

fn snapshot_stored(stored: Artifact) -> ExitCode {
    // The same line as the Go operator's agent prints. Tools parse it.
    let sum = stored.checksum.trim_start_matches("sha256:");
    let message = format!("snapshot uploaded: uri={:?} size={} sha256={sum}", stored.uri, stored.size_bytes);
    let _ = writeln!(std::io::stdout(), "{message}");
    if stored.corrupt_alarm {
        let _ = writeln!(std::io::stdout(), "it was taken under the alarm CORRUPT");
    }
    write_termination_message(&json!({ "stored": stored }));
    ExitCode::SUCCESS
}

fn prefix_done(artifact: Value) -> ExitCode {
    write_termination_message(&json!({ "stored": artifact }));
    succeed(artifact.to_string())
}

/// Reports a failure as JSON, which tells the operator whether another attempt can help.
fn failed(failure: Failure) -> ExitCode {
    let (key, why) = match failure {
        Failure::Transient(why) => ("failed", why),
        Failure::Permanent(why) => ("refused", why),
        no_key @ Failure::NoKey { .. } => ("refused", no_key.to_string()),
    };
    write_termination_message(&json!({ key: cut(&why) }));
    fail(&why)
}

/// The operator makes an Event of the message.
fn restored(message: String) -> ExitCode {
    let _ = std::fs::write(TERMINATION_LOG, cut(&message));
    succeed(message)
}

/// The exit code tells the operator whether another attempt can help.
fn restore_failed(failure: Failure) -> ExitCode {
    let is_final = matches!(failure, Failure::Permanent(_));
    let code = failed_as_text(failure);
    if is_final { UNRESTORABLE.into() } else { code }
}

fn failed_as_text(failure: Failure) -> ExitCode {
    let message = failure.to_string();
    let _ = std::fs::write(TERMINATION_LOG, cut(&message));
    fail(&message)
}

fn report_raised_revision(outcome: Result<String, Failure>) -> ExitCode {
    match outcome {
        Ok(message) => {
            let _ = std::fs::write(TERMINATION_LOG, &message);
            succeed(message)
        }
        Err(failure) => {
            let _ = std::fs::write(TERMINATION_LOG, cut(&failure.to_string()));
            fail(&format!("the revision is not raised: {failure}"))
        }
    }
}

fn cut(message: &str) -> String {
    message.chars().take(MAX_MESSAGE).collect()
}

fn succeed(message: String) -> ExitCode {
    let _ = writeln!(std::io::stdout(), "{message}");
    ExitCode::SUCCESS
}

fn fail(message: &str) -> ExitCode {
    let _ = writeln!(std::io::stderr(), "{message}");
    ExitCode::FAILURE
}

#[cfg(test)]
mod tests {
    use std::{env, fs, process::Command};

    use super::*;

    #[test]
    fn a_panic_of_any_thread_becomes_the_termination_message() {
        // The hook ends its process, so the test starts itself as a child.
        if let Some(file) = env::var_os("PANIC_INTO") {
            report_panics(file.into(), true);
            let _ = std::thread::spawn(|| panic!("a \"library\" gave up")).join();
            return;
        }
        let file = env::temp_dir().join(format!("etcd-operator-panic-{}", std::process::id()));
        let mut child = Command::new(env::current_exe().unwrap());
        let ended = child.arg("a_panic_of_any_thread").env("PANIC_INTO", &file).output().unwrap();
        assert_eq!(ended.status.code(), Some(101));
        let output: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
        fs::remove_file(file).unwrap();
        let why = output["failed"].as_str().unwrap();
        assert!(why.contains("agent.rs") && why.ends_with("a \"library\" gave up"), "{why}");
    }
}
