//! Runs `tests/testbed/go/robustness`: the traffic and the validation of etcd's own robustness tests, against one cluster.

use std::fmt;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use etcd_operator_testbed::eventually;
use serde_json::Value;

/// More than the checker's own limits: a minute for the last answers, and two minutes for each of two pieces.
const ENDS: Duration = Duration::from_secs(360);

/// The checker's verdict on the pieces of the history that it has checked.
#[derive(Debug, Default)]
pub struct Verdict {
    /// `passed`, `violated` or `undecided`.
    pub name: String,
    pub why: String,
    pub pieces: u64,
    pub operations: u64,
    pub writes: u64,
    /// Writes with an unknown outcome.
    pub unknown: u64,
    pub events: u64,
}

impl Verdict {
    pub fn passed(&self) -> bool {
        self.name == "passed"
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, why, pieces, operations, writes, unknown, events } = self;
        write!(
            f,
            "{name}: {operations} operations ({writes} writes, {unknown} with an unknown outcome) and {events} watch events \
             checked in {pieces} pieces"
        )?;
        if why.is_empty() { Ok(()) } else { write!(f, "; {why}") }
    }
}

/// The process. It is killed when this is dropped.
pub struct Checker {
    child: Child,
    verdicts: PathBuf,
    log: PathBuf,
}

impl Checker {
    /// Starts it. Its output, its log and the history of a failed piece go to `folder`.
    pub fn start(program: &Path, folder: &Path, flags: &[String]) -> Self {
        fs::create_dir_all(folder).unwrap();
        let (verdicts, log) = (folder.join("verdicts.jsonl"), folder.join("checker.log"));
        let child = Command::new(program)
            .arg("--keep")
            .arg(folder)
            .args(flags)
            .stdin(Stdio::piped())
            .stdout(File::create(&verdicts).unwrap())
            .stderr(File::create(&log).unwrap())
            .spawn()
            .unwrap();
        Self { child, verdicts, log }
    }

    /// Sets the members' client addresses for new connections.
    pub fn members(&mut self, addresses: &[String]) {
        if let Some(input) = &mut self.child.stdin {
            // If the checker has exited, its verdict says why.
            let _ = writeln!(input, "{}", addresses.join(" "));
        }
    }

    /// The verdict so far. A checker that has crashed is undecided.
    pub fn verdict(&mut self) -> Verdict {
        // Before the read, so that the last line of a checker that has exited is there.
        let failed = self.child.try_wait().unwrap().filter(|status| !status.success());
        let lines = fs::read_to_string(&self.verdicts).unwrap();
        let last: Value = lines.lines().rev().find_map(|line| line.parse().ok()).unwrap_or_default();
        let count = |key: &str| last[key].as_u64().unwrap_or_default();
        let verdict = Verdict {
            name: last["verdict"].as_str().unwrap_or("passed").to_owned(),
            why: last["why"].as_str().unwrap_or_default().to_owned(),
            pieces: count("pieces"),
            operations: count("operations"),
            writes: count("writes"),
            unknown: count("unknown"),
            events: count("events"),
        };
        match failed {
            Some(status) if verdict.passed() => {
                let why = format!("the checker exited with {status}; see {}", self.log.display());
                Verdict { name: "undecided".to_owned(), why, ..verdict }
            }
            _ => verdict,
        }
    }

    /// Ends the traffic, and returns the verdict on the whole history.
    pub async fn finish(&mut self) -> Verdict {
        self.child.stdin = None;
        let exited = async || self.child.try_wait().unwrap().ok_or_else(|| "it runs".to_owned());
        if eventually("the checker's exit", ENDS, exited).await.is_err() {
            self.kill();
        }
        self.verdict()
    }

    fn kill(&mut self) {
        // It may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Checker {
    fn drop(&mut self) {
        self.kill();
    }
}
