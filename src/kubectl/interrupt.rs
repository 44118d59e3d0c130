//! Cleans up when a signal ends the process: temporary folders, which hold unencrypted data, and the program of `run`.
//!
//! A thread does that, because the command may be blocked. It then lets the signal end the process, so that a shell stops its
//! loop too. Until there is something to clean up, signals keep their default action.

#![allow(clippy::disallowed_methods, reason = "the thread is outside the runtime, and may sleep")]

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, Once, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use signal_hook::{consts::signal::*, flag, low_level};
use tempfile::TempDir;

use crate::failure::Failure;

#[cfg(unix)]
const SIGNALS: [i32; 4] = [SIGINT, SIGTERM, SIGHUP, SIGQUIT];
#[cfg(not(unix))]
const SIGNALS: [i32; 2] = [SIGINT, SIGTERM];

const KILL: i32 = 9;

/// Windows has no way to wait for a signal, so the thread polls.
const POLL: Duration = Duration::from_millis(20);
/// How long the program may take to end after a signal, before it is killed.
const GRACE: Duration = Duration::from_secs(3);

static LEFTOVERS: Mutex<Leftovers> = Mutex::new(Leftovers { folders: Vec::new(), child: None, farewell: "" });

struct Leftovers {
    folders: Vec<PathBuf>,
    /// The process ID of the program that `run` waits for.
    child: Option<u32>,
    farewell: &'static str,
}

fn lock() -> MutexGuard<'static, Leftovers> {
    static CATCH: Once = Once::new();
    CATCH.call_once(catch_signals);
    LEFTOVERS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn catch_signals() {
    let caught = Arc::new(AtomicUsize::new(0));
    for (index, signal) in SIGNALS.into_iter().enumerate().filter(|(_, signal)| !is_ignored(*signal)) {
        // It fails only for signals that cannot be caught.
        let _ = flag::register_usize(signal, caught.clone(), index + 1);
    }
    thread::spawn(move || {
        loop {
            match caught.swap(0, Ordering::SeqCst) {
                0 => thread::sleep(POLL),
                number => end_with(SIGNALS[number - 1]),
            }
        }
    });
}

/// `nohup` makes a process ignore SIGHUP, and a handler would undo that. Only Linux tells without unsafe code. Elsewhere a
/// process without a terminal has no hangup to fear.
fn is_ignored(signal: i32) -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask =
        status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    mask.map_or_else(
        || low_level::signal_name(signal) == Some("SIGHUP") && !io::IsTerminal::is_terminal(&io::stderr()),
        |mask| mask >> (signal - 1) & 1 == 1,
    )
}

fn end_with(signal: i32) {
    let child = lock().child;
    if let Some(child) = child {
        // The terminal sends its keys to the program too, and a shell or an editor goes on after them.
        if matches!(low_level::signal_name(signal), Some("SIGINT" | "SIGQUIT")) {
            return;
        }
        end_child(child, signal);
    }
    // The lock stays held, so that no new folder follows.
    let leftovers = lock();
    for folder in &leftovers.folders {
        // The command may add a file while the folder is being removed.
        while fs::remove_dir_all(folder).is_err_and(|error| error.kind() == io::ErrorKind::DirectoryNotEmpty)
        {
        }
    }
    let _ = io::Write::write_all(&mut io::stderr(), leftovers.farewell.as_bytes());
    let _ = low_level::emulate_default_handler(signal);
}

/// Passes the signal on. An interactive shell ignores SIGTERM, so SIGKILL follows.
fn end_child(child: u32, signal: i32) {
    let send = |signal: i32| {
        #[cfg(unix)]
        if let (Some(pid), Some(signal)) = (
            rustix::process::Pid::from_raw(child.cast_signed()),
            rustix::process::Signal::from_named_raw(signal),
        ) {
            let _ = rustix::process::kill_process(pid, signal);
        }
    };
    for signal in [signal, KILL] {
        send(signal);
        let deadline = Instant::now() + GRACE;
        while Instant::now() < deadline {
            if lock().child != Some(child) {
                return;
            }
            thread::sleep(POLL);
        }
    }
}

/// Has a signal print this text on stderr before it ends the process.
pub fn set_farewell(text: &'static str) {
    lock().farewell = text;
}

/// Starts a program and waits for it. No signal leaves it running.
pub(crate) async fn run_child(command: &mut tokio::process::Command) -> io::Result<std::process::ExitStatus> {
    let mut child = {
        let mut leftovers = lock();
        let child = command.spawn()?;
        leftovers.child = child.id();
        child
    };
    let status = child.wait().await;
    lock().child = None;
    status
}

/// A temporary folder that only this user can open. It is removed when it is dropped, and by a signal.
pub(crate) struct Scratch(TempDir);

impl Scratch {
    /// In the system's temporary folder. On Windows a folder inherits its permissions, and TEMP may be shared among users.
    pub(crate) fn new() -> Result<Self, Failure> {
        let private = std::env::var_os("LOCALAPPDATA").filter(|_| cfg!(windows));
        Self::create("kubectl-etcd-", &private.map_or_else(std::env::temp_dir, PathBuf::from))
    }

    /// Beside a file that is to be written, so that a rename puts the finished file into place.
    pub(crate) fn beside(file: &Path) -> Result<Self, Failure> {
        let parent = file.parent().filter(|parent| !parent.as_os_str().is_empty());
        Self::create(".kubectl-etcd-", parent.unwrap_or(Path::new(".")))
    }

    fn create(prefix: &str, parent: &Path) -> Result<Self, Failure> {
        let mut builder = tempfile::Builder::new();
        #[cfg(unix)]
        builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700));
        let mut leftovers = lock();
        let folder = builder.prefix(prefix).tempdir_in(parent).map_err(Failure::file(parent))?;
        leftovers.folders.push(folder.path().to_owned());
        Ok(Self(folder))
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    /// A new file in the folder, which only this user can read.
    pub(crate) fn file(&self) -> Result<tempfile::NamedTempFile, Failure> {
        tempfile::NamedTempFile::new_in(self.path()).map_err(Failure::file(self.path()))
    }
}
