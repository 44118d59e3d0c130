//! `kubectl etcd snapshot`: saves a snapshot to a local file. The file gets its name only when it is
//! complete, verified and synced to disk.

mod status;

use std::{
    fs::File,
    io::{Seek as _, Write as _},
    path::Path,
    time::Duration,
};

use etcd_operator_core::{etcd::Alarm, observed::Endpoint};
use etcd_operator_etcd::{Checksum, Etcd, EtcdReads as _, Snapshot};

use super::{ClusterArg, Failure, Screen, Selection};
use crate::args::{SnapshotAction, SnapshotArgs};
use crate::{connect::Session, interrupt::Scratch, output::units::size, progress};

pub(super) async fn run(
    session: &Session,
    arguments: SnapshotArgs,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    match (arguments.action, arguments.file) {
        (Some(SnapshotAction::Status { file, keys }), _) => status::run(&file, &keys, screen).await,
        (Some(SnapshotAction::Save { file, arg }), _) => {
            let summary = save(session, &arg, &file).await?;
            screen.say(format!("{}: {summary}", file.display()))
        }
        // Silent, like the Go plugin.
        (None, Some(file)) => save(session, &ClusterArg::default(), &file).await.map(drop),
        (None, None) => {
            Err(Failure::refused("missing subcommand. Use snapshot save FILE or snapshot status FILE"))
        }
    }
}

/// Returns a summary for the user.
pub(super) async fn save(session: &Session, arg: &ClusterArg, path: &Path) -> Result<String, Failure> {
    let kubernetes = session.open().await?;
    let selection = Selection::of(kubernetes, arg.cluster.as_deref()).await?;
    let (member, target) = match &session.flags.pod {
        Some(pod) => (pod.clone(), selection.pod_endpoint()?.clone()),
        // A follower, to keep the load off the leader.
        None => selection.serving_voter().await.map(|voter| (voter.name, voter.target))?,
    };
    let status = selection.connection.etcd.status(&target).await?;
    if status.is_learner {
        return Err(Failure::refused(format!(
            "{member} is a learner, whose data may be stale. Nothing was saved. Choose a voter, or leave out --pod"
        )));
    }
    let database = save_snapshot(&selection.connection.etcd, &target, path).await?;
    let mut summary =
        format!("{} of {}, read from {member}. The checksum is valid", size(database), selection.name());
    if status.has_alarm(Alarm::Corrupt) {
        summary += ". Members hold different data, and this may be the wrong copy. Save a snapshot of each member with --pod";
    }
    Ok(summary)
}

/// Retries of an interrupted transfer. Some proxies in front of API servers close every connection after minutes.
const MAX_RETRIES: u32 = 4;

/// Saves a snapshot of this member to a file, which appears only when it is complete. Returns the size of the database.
///
/// # Errors
/// If the file cannot be written, or the snapshot is incomplete.
pub async fn save_snapshot(etcd: &Etcd, target: &Endpoint, path: &Path) -> Result<u64, Failure> {
    // Create the file first, to fail before a large transfer.
    let scratch = Scratch::beside(path)?;
    let mut part = scratch.file()?;
    progress::show(format!("reading a snapshot from {}", target.member));
    let (mut began, mut left) = (false, MAX_RETRIES);
    let database = loop {
        let received = async {
            let mut stream = etcd.snapshot(target).await?;
            began = true;
            receive(&mut stream, part.as_file_mut(), path).await
        };
        match received.await {
            Err(Failure::Etcd(_)) if began && left > 0 => left -= 1,
            received => break received?,
        }
        // Start over: each snapshot is of a different revision, so etcd cannot resume one.
        let file = part.as_file_mut();
        file.set_len(0).and_then(|()| file.rewind()).map_err(Failure::file(path))?;
        tokio::time::sleep(Duration::from_secs(1)).await;
    };
    part.as_file().sync_all().map_err(Failure::file(path))?;
    part.persist(path).map_err(|e| Failure::file(path)(e.error))?;
    // The rename is durable only after the directory is synced. Windows cannot open a directory.
    if let Some(directory) = scratch.path().parent().filter(|_| cfg!(unix)) {
        File::open(directory).and_then(|d| d.sync_all()).map_err(Failure::file(directory))?;
    }
    Ok(database)
}

/// Writes the stream into the file. Returns the size of the database.
async fn receive(stream: &mut Snapshot, file: &mut File, path: &Path) -> Result<u64, Failure> {
    let (mut checksum, mut done) = (Checksum::default(), 0);
    while let Some(chunk) = stream.next().await? {
        file.write_all(&chunk.bytes).map_err(Failure::file(path))?;
        checksum.update(&chunk.bytes);
        done += chunk.bytes.len() as u64;
        progress::advance(done, done + chunk.remaining);
    }
    checksum.verify().ok_or_else(|| {
        Failure::refused(
            "the snapshot was corrupted in transit: its checksum is wrong. Nothing was saved. Try again",
        )
    })
}
