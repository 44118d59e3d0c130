//! Raises the revision and the raft index of a recovery's survivor before it serves again. Repairs its WAL if
//! necessary, and runs etcd twice.
//!
//! Clients may have seen revisions that the survivor never got, and etcd would reuse those numbers for other writes. No API
//! call raises the revision, so it is written into the database. That is safe only after two steps:
//!
//! 1. The survivor applies its whole log. An entry that is applied later would get another revision, and an acknowledged
//!    transaction that compares with that revision would fail this time.
//! 2. The survivor takes a raft snapshot. A member that joins then receives the database. Without a snapshot it would replay
//!    the log from the first entry, and count other revisions than the survivor.

use std::{
    io::{self, Write as _},
    path::PathBuf,
    pin::pin,
    process::Stdio,
    time::Duration,
};

use etcd_operator_core::version::EtcdVersion;
use etcd_operator_task::{Cause, Error, Outcome, RaiseRevision};
use futures::FutureExt as _;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::Command,
    sync::Notify,
    time::{sleep, timeout},
};

use crate::{
    failure::Failure,
    local_etcd::{POLL_INTERVAL, QUICK_ELECTION, describe_log_line, get, is_ok},
    raft_index, revision,
};

/// How long an etcd that is ready may take for its snapshot, and to shut down. It needs milliseconds for each.
const TIMEOUT: Duration = Duration::from_secs(60);

/// `command` is etcd with `--force-new-cluster`, listening on loopback only.
pub(crate) async fn raise(
    RaiseRevision { cluster_id }: RaiseRevision,
    command: &[String],
) -> Result<Outcome, Error> {
    let flag = |name: &str| command.iter().rev().find_map(|word| word.strip_prefix(name));
    let port = flag("--listen-metrics-urls=").and_then(|url| url.rsplit(':').next()?.parse::<u16>().ok());
    let (Some(data), Some(port)) = (flag("--data-dir="), port) else {
        return Err(Failure::Permanent(
            "etcd's command lacks --data-dir or --listen-metrics-urls".to_owned(),
        )
        .into());
    };
    let member = PathBuf::from(data).join("member");
    let database = member.join("snap/db");
    let cluster_id = cluster_id.and_then(|id| id.parse().ok());
    let identity = raft_index::Identity { name: flag("--name=").unwrap_or_default(), cluster_id };
    let describe = |what: String| match raft_index::was_repaired(&member) {
        true => (format!("after a repair of the WAL, {what}"), true),
        false => (what, false),
    };
    let raised = async {
        if let Some(repair) = raft_index::repair(&member, &identity)? {
            let _ = writeln!(io::stderr(), "{repair}");
        }
        let (applied, version) = run(command, port, applied_index_and_version(port), |_| {}).await?;
        // A start adds two entries, so the snapshot comes right after the replay. One in the middle of a replay can record
        // the wrong voters.
        let count = applied.saturating_sub(raft_index::last_snapshot(&member)?).max(1);
        let flags = [format!("--snapshot-count={count}"), "--log-level=info".to_owned()];
        let saved = Notify::new();
        // Only this message shows that the log has recorded the snapshot too. The file is written before that.
        let listen = |line: &str| {
            let entry: Value = serde_json::from_str(line).unwrap_or_default();
            let is_saved = entry["msg"].as_str().is_some_and(|msg| msg.starts_with("saved snapshot"));
            if is_saved && entry["snapshot-index"].as_u64() > Some(applied) {
                saved.notify_one();
            }
        };
        run(&[command, &flags[..]].concat(), port, saved.notified().map(Ok), listen).await?;
        let revision = revision::raise(&database, version)?;
        raft_index::raise(&member, applied, raft_index::next(raft_index::applied(&database)?, revision))?;
        let (message, has_repaired_wal) = describe(format!("the revision is raised to {revision}"));
        raft_index::end_repair(&member).map(|()| Outcome::Raised { message, has_repaired_wal })
    };
    raised.await.map_err(|error: io::Error| {
        let (message, has_repaired_wal) = describe(error.to_string());
        Error { cause: if has_repaired_wal { Cause::AfterWalRepair } else { Cause::Transient }, message }
    })
}

/// Starts etcd, does `work` once it has applied its log, and shuts it down. `listen` gets each line that it logs.
async fn run<T>(
    command: &[String],
    port: u16,
    work: impl Future<Output = io::Result<T>>,
    listen: impl Fn(&str),
) -> io::Result<T> {
    let (program, flags) = command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let mut etcd = Command::new(program)
        .args(flags)
        .args(QUICK_ELECTION)
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let pid = etcd.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
    let (pid, log) = pid.zip(etcd.stderr.take()).ok_or(io::ErrorKind::NotFound)?;
    let mut ended = pin!(async {
        let (mut lines, mut last) = (BufReader::new(log).lines(), None);
        while let Some(line) = lines.next_line().await? {
            let _ = writeln!(io::stderr(), "{line}");
            listen(&line);
            last = describe_log_line(&line).or(last);
        }
        io::Result::Ok(format!("{} ({})", last.as_deref().unwrap_or("no reason given"), etcd.wait().await?))
    });
    let late = |what: &str| io::Error::other(format!("etcd did not {what} within {} s", TIMEOUT.as_secs()));
    let worked = async {
        // The user disarms a CORRUPT alarm, in the member's next Pod.
        while !get(port, "/readyz?exclude=data_corruption").await.is_ok_and(|answer| is_ok(&answer)) {
            sleep(POLL_INTERVAL).await;
        }
        timeout(TIMEOUT, work).await.map_err(|_| late("report its index or take a raft snapshot"))?
    };
    let worked = tokio::select! {
        why = &mut ended => return Err(io::Error::other(format!("etcd exited before it was ready: {}", why?))),
        worked = worked => worked,
    };
    kill_process(pid, Signal::TERM)?;
    timeout(TIMEOUT, ended).await.map_err(|_| late("shut down"))??;
    worked
}

async fn applied_index_and_version(port: u16) -> io::Result<(u64, EtcdVersion)> {
    loop {
        let metrics = get(port, "/metrics").await?;
        let after = |prefix: &str| metrics.lines().find_map(|line| line.strip_prefix(prefix));
        let index = after("etcd_server_proposals_applied_total ").and_then(|value| value.parse::<f64>().ok());
        // Only its numbers count: a vendor may add a suffix.
        let version = after("etcd_server_version{server_version=\"")
            .and_then(|rest| rest.split(['"', '-', '+']).next()?.parse::<EtcdVersion>().ok());
        match index.zip(version) {
            Some((index, version)) if index > 0.0 => return Ok((index as u64, version)),
            _ => sleep(POLL_INTERVAL).await,
        }
    }
}
