//! Carries out an EtcdPrefixRestore, once: by a [`merge`], or by a [`Replay`] of a prefix file.

use etcd_operator_core::kinds::prefix_restore::{EXPIRED, unfinished};
use serde_json::Value;

use super::{
    check_prefix,
    extract::Source,
    file, merge,
    record::{Record, Stage},
    replay::Replay,
    request::{ExistingKeys, Request, connect},
};
use crate::{
    export::read_target,
    failure::Failure,
    location,
    settings::{env, number, optional},
};

/// Restores the prefix, unless the record says that it is done. Returns a `SnapshotArtifact`.
pub(crate) async fn restore(is_dry_run: bool) -> Result<Value, Failure> {
    let request = Request::read(is_dry_run)?;
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let is_late = optional("RESTORE_EXPIRES").is_some() && now >= number::<u64>("RESTORE_EXPIRES")?;
    let (name, created) = (optional("RESTORE_NAME"), number("RESTORE_CREATED")?);
    let mut record = Record::read(&connect().await?, &request.uid, name, &request.prefix, created).await?;
    match record.stage {
        Stage::Done(artifact) => Ok(artifact),
        Stage::Superseded => Err(Failure::Permanent(format!(
            "another EtcdPrefixRestore has taken over keys under {}, so this one was left unfinished",
            request.prefix
        ))),
        // The kubelet starts a Pod whenever it can, also while no operator runs.
        Stage::New if is_late => Err(Failure::Permanent(format!(
            "{EXPIRED}, because it could not begin in time. Nothing was changed. If you still want it, create another EtcdPrefixRestore"
        ))),
        Stage::Clearing if is_late => Err(Failure::Permanent(unfinished(EXPIRED))),
        _ => run(&request, &mut record).await.map_err(|failure| match failure {
            Failure::Transient(_) => failure,
            _ if record.stage == Stage::New => Failure::Permanent(format!("{failure}. Nothing was changed")),
            _ => Failure::Permanent(unfinished(&failure.to_string())),
        }),
    }
}

async fn run(request: &Request, record: &mut Record) -> Result<Value, Failure> {
    if let Some(target) = optional("RESTORE_TARGET") {
        return merge::run(request, Source::Folder(read_target(&target)?), record).await;
    }
    let location = location::source(env())?;
    if file::is_database(&location).await? {
        return merge::run(request, Source::Snapshot, record).await;
    }
    check_prefix(&request.prefix)?;
    if request.is_dry_run
        || request.existing_keys == ExistingKeys::Keep
        || request.keep_writes_after.is_some()
    {
        return merge::run(request, Source::PrefixFile(location), record).await;
    }
    Replay { request, location }.run(record).await
}
