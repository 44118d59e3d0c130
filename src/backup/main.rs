//! The agent: stores a snapshot of a cluster, deletes one, or fills a new member's volume with one. A program of its own, so
//! that the operator is not made larger by an HTTP client. It runs in a Pod that the operator makes.
//!
//! Its settings come from environment variables, those of the Go operator's agent. What it has to say at its end goes into the
//! container's termination message.

mod bolt;
mod bucket;
mod place;
mod prefix;
mod restore;
mod save;
mod seal;
mod settings;
mod verify;
mod volume;

use std::{io::Write, process::ExitCode};

use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};

/// Why the work did not succeed, for a person.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum Failure {
    /// Another try may succeed.
    #[error("{0}")]
    Passing(String),
    /// Every other try would fail too.
    #[error("{0}")]
    Final(String),
}

/// The termination message of the container.
const LAST_WORDS: &str = "/dev/termination-log";
/// Characters of a failure that are reported. The kubelet keeps 4096 bytes of a termination message, and half a JSON text is
/// none.
const LONGEST: usize = 1_000;

fn main() -> ExitCode {
    // Keeps memory, with its keys and passwords, out of core dumps. Some sandboxes have no such file, and a backup matters more.
    let _ = std::fs::write("/proc/self/coredump_filter", "0");
    if rustls::crypto::ring::default_provider().install_default().is_err() {
        return fail("a TLS provider is installed already");
    }
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return fail(&format!("cannot start the async runtime: {error}")),
    };
    match std::env::args().nth(1).as_deref() {
        Some("snapshot-agent") => told(runtime.block_on(save::save(ended()))),
        Some("save-prefix") => runtime.block_on(prefix::save()),
        Some("restore-prefix") => runtime.block_on(prefix::restore()),
        Some("delete-snapshot") => match runtime.block_on(save::delete()) {
            Ok(words) => done(Ok(words)),
            Err(failure) => failed(failure),
        },
        Some("verify-snapshot") => match runtime.block_on(verify::verify(ended())) {
            Ok(words) => done(Ok(words)),
            Err(failure) => failed(failure),
        },
        Some("install-tools") => done(restore::install()),
        Some("restore-agent") => done(runtime.block_on(async {
            tokio::select! {
                restored = restore::restore() => restored,
                () = ended() => Err(Failure::Passing("the Pod was deleted before the data was restored".to_owned())),
            }
        })),
        other => fail(&format!(
            "{other:?} is not one of snapshot-agent, save-prefix, restore-prefix, delete-snapshot, verify-snapshot, install-tools and restore-agent"
        )),
    }
}

/// Returns when the process is asked to end. As the first process of its container it would not end by itself.
async fn ended() {
    if let Ok(mut asked) = signal(SignalKind::terminate()) {
        asked.recv().await;
    }
}

/// Leaves words in the form of `SnapshotReport` in src/api/snapshot.rs.
fn last_words(words: &Value) {
    // Outside of a container there is no such file.
    let _ = std::fs::write(LAST_WORDS, words.to_string());
}

/// Says what came of a snapshot.
fn told(outcome: Result<save::Stored, Failure>) -> ExitCode {
    match outcome {
        Ok(stored) => {
            // The words of the Go operator's agent, which tools read.
            let sum = stored.checksum.trim_start_matches("sha256:");
            let words = format!("snapshot uploaded: uri={:?} size={} sha256={sum}", stored.uri, stored.size);
            let _ = writeln!(std::io::stdout(), "{words}");
            last_words(&json!({ "stored": stored.to_json() }));
            ExitCode::SUCCESS
        }
        Err(failure) => failed(failure),
    }
}

/// Says why a snapshot was not stored or deleted, and whether another try can help.
fn failed(failure: Failure) -> ExitCode {
    match failure {
        Failure::Passing(why) => {
            last_words(&json!({ "failed": cut(&why) }));
            fail(&why)
        }
        Failure::Final(why) => {
            last_words(&json!({ "refused": cut(&why) }));
            fail(&why)
        }
    }
}

fn cut(words: &str) -> String {
    words.chars().take(LONGEST).collect()
}

fn done(outcome: Result<String, Failure>) -> ExitCode {
    match outcome {
        Ok(words) => {
            let _ = writeln!(std::io::stdout(), "{words}");
            ExitCode::SUCCESS
        }
        Err(failure) => {
            let words = failure.to_string();
            let _ = std::fs::write(LAST_WORDS, cut(&words));
            fail(&words)
        }
    }
}

fn fail(words: &str) -> ExitCode {
    let _ = writeln!(std::io::stderr(), "{words}");
    ExitCode::FAILURE
}
