//! Streams a snapshot from a voter to its location, so that memory use does not depend on its size.

use std::{future::Future, time::Duration};

use etcd_operator_core::etcd::EtcdFailure;
use etcd_operator_etcd::{ClusterAccess, Database};
use etcd_operator_task::{Artifact, Cause, Content, Error, Origin, Snapshot};
use futures::{StreamExt, pin_mut};
use tokio::time::sleep;

use crate::{
    catalog::entry::HashKv,
    connection::Connection,
    environment::Environment,
    failure::Failure,
    integrity::IntegrityCheck,
    prefix,
    settings::Settings,
    upload::{Destination, Earlier, Upload},
};

/// Maximum time for reading from etcd. Until the read ends, etcd keeps every page that was in use at the start. So its file
/// grows with each write, and at its quota etcd refuses writes.
const TIMEOUT: Duration = Duration::from_secs(25 * 60);

/// Stores the file of an EtcdSnapshot. Aborts the upload when `terminated` completes.
pub(crate) async fn save(
    task: Snapshot,
    environment: &Environment,
    terminated: impl Future<Output = ()>,
) -> Result<Artifact, Error> {
    let Snapshot { etcd, origin, content, store, packing, name, uid } = task;
    let (settings, is_base) =
        (Settings::new(store, environment.clone()), matches!(content, Content::Base { .. }));
    let destination = Destination::open(settings, &name, uid, packing, is_base)?;
    let connection = Connection::new(etcd, environment);
    if let Content::Prefix(prefix) = content {
        return Ok(prefix::save(&connection, prefix, origin, &destination, terminated).await?);
    }
    match destination.earlier().await? {
        Some(Earlier::Stored(artifact)) => return Ok(*artifact),
        Some(Earlier::File(checksum)) => return Ok(read_back(&destination, &connection, checksum).await?),
        None => {}
    }
    let failed = |failure| Error {
        cause: Cause::EtcdUnreadable,
        message: format!("cannot read the cluster's database: {failure}"),
    };
    let access = connection.open()?;
    let (auth_revision, hash_kv) = for_continuous(&access, &content).await.map_err(failed)?;
    let mut database = access.database().await.map_err(failed)?;
    let database_size = database.size;
    // A database says itself whether it has authentication.
    let origin = origin.map(|origin| Origin { has_auth: false, ..origin });
    let mut upload = destination.begin(origin, database_size).await?;
    upload.entry.hash_kv = hash_kv;
    pin_mut!(terminated);
    let copied = tokio::select! {
        copied = copy(&mut database, &mut upload) => copied,
        () = sleep(TIMEOUT) => Err(Failure::Transient(format!(
            "{} did not take {} MiB within {} minutes. The copy was aborted, because etcd's own file grows while it is \
             read. Use a faster store",
            destination.location.uri(), database_size >> 20, TIMEOUT.as_secs() / 60
        ))),
        () = terminated => Err(Failure::Transient("the Pod was deleted before the snapshot was stored".to_owned())),
    };
    let artifact = copied.map(|(size_bytes, checksum)| Artifact {
        size_bytes,
        checksum,
        revision: Some(database.revision),
        etcd_version: Some(database.version.map(|version| version.to_string()).unwrap_or_default()),
        cluster_id: Some(database.cluster_id.to_string()),
        auth_revision,
        corrupt_alarm: database.corrupt,
        ..Default::default()
    });
    Ok(upload.finish(artifact).await?)
}

/// What a continuous backup needs to know of its snapshots: the revision of the users, and etcd's hash for a sample restore.
async fn for_continuous(
    access: &ClusterAccess,
    content: &Content,
) -> Result<(Option<u64>, Option<HashKv>), EtcdFailure> {
    let Content::Base { has_hash } = content else { return Ok((None, None)) };
    let history = access.history().await?;
    // The snapshot matters more than either. Under an alarm, etcd may refuse them.
    let auth_revision = history.auth_revision().await.ok().filter(|revision| *revision > 0);
    if !has_hash {
        return Ok((auth_revision, None));
    }
    let revision = history.revision().await?;
    let hash = history.hash(revision).await.ok();
    Ok((auth_revision, hash.map(|(hash, compact_revision)| HashKv { revision, compact_revision, hash })))
}

async fn copy(database: &mut Database, upload: &mut Upload<'_>) -> Result<(u64, String), Failure> {
    let mut check = IntegrityCheck::default();
    let broken = |failure| Failure::Transient(format!("etcd did not send its whole database: {failure}"));
    while let Some(chunk) = database.next().await.map_err(broken)? {
        check.update(chunk.as_ref());
        upload.write(chunk.as_ref()).await?;
    }
    check
        .finish()
        .map_err(|damage| Failure::Transient(format!("the snapshot that etcd sent is not usable: {damage}")))
}

/// Verifies a file that an earlier attempt stored before its result was lost.
async fn read_back(
    destination: &Destination,
    connection: &Connection,
    expected: Option<String>,
) -> Result<Artifact, Failure> {
    let (mut check, mut chunks) = (IntegrityCheck::default(), destination.location.read(0).await?);
    while let Some(chunk) = chunks.next().await {
        check.update(&chunk?);
    }
    let uri = destination.location.uri();
    let damaged = |damage| {
        Failure::Permanent(format!(
            "{uri} was stored before, but {damage}. Take another snapshot under a new name. This file cannot be restored"
        ))
    };
    let (size_bytes, checksum) = check.finish().map_err(damaged)?;
    // A foreign file took the name before ours was published.
    if expected.is_some_and(|expected| expected != checksum) {
        return Err(destination.foreign_file());
    }
    // The earlier attempt was moments ago, and only a user disarms that alarm.
    let corrupt_alarm = connection.open()?.has_corrupt_alarm().await.unwrap_or_default();
    Ok(Artifact { uri, size_bytes, checksum, corrupt_alarm, ..Default::default() })
}
