//! Carries out an EtcdPrefixRestore, once.

use etcd_operator_core::{
    etcd::{EtcdFailure, Refusal},
    kinds::prefix_restore::{self, unfinished},
};
use etcd_operator_etcd::Keys;
use etcd_operator_task::{Artifact, Cause, Error, ExistingKeys, Limits, RestorePrefix};

use super::{
    check_prefix, etcd_failure,
    extract::Source,
    file, merge,
    record::{Record, Stage, Start},
    request::Request,
};
use crate::{
    connection::Connection, environment::Environment, export::target_of, failure::Failure, location,
    settings::Settings,
};

/// Restores the prefix, unless the record says that it is done.
pub(crate) async fn restore(task: RestorePrefix, environment: &Environment) -> Result<Artifact, Error> {
    let RestorePrefix {
        etcd,
        recovery,
        limits,
        keeps_history,
        data_replaced,
        source,
        scratch,
        name,
        uid,
        created,
        expires,
        prefix,
        existing_keys,
        keep_writes_after,
        is_dry_run,
    } = task;
    let Limits { database, request, operations } = limits;
    let request = Request {
        settings: Settings::of_source(&source, environment, etcd.cluster_id.clone()),
        point: source.target.map(|target| target.point),
        connection: Connection::new(etcd, environment),
        limits: prefix_restore::Limits { database, request, operations },
        recovery,
        keeps_history,
        scratch,
        uid,
        prefix,
        existing_keys,
        keep_writes_after,
        is_dry_run,
    };
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() as i64;
    let is_late = expires.is_some_and(|expires| now >= expires);
    let is_overtaken = created < data_replaced && data_replaced <= now;
    let etcd = request.connect().await?;
    let mut record = Record::read(&etcd, &request.uid, name, &request.prefix, created).await?;
    let expired = |message: String| Err(Error { cause: Cause::Expired, message });
    let restored = match &record.stage {
        Stage::Done(artifact) => record.delete_lanes(&etcd).await.map(|()| Artifact::clone(artifact)),
        Stage::Superseded => Err(Failure::Permanent(format!(
            "another EtcdPrefixRestore has taken over keys under {}, so this one was left unfinished",
            request.prefix
        ))),
        // The kubelet starts a Pod whenever it can, also while no operator runs.
        Stage::New | Stage::Begun(_) if is_late => return expired(
            "the restore has expired and never acts, because it could not begin in time. Nothing was changed. If you still want it, create another EtcdPrefixRestore".to_owned(),
        ),
        Stage::Clearing if is_late => return expired(unfinished("the restore has expired and never acts")),
        // An earlier attempt's record may have gone with the former data, and with it the revision after which writes are kept.
        Stage::New if is_overtaken && request.acts_on_live_keys() => Err(Failure::Permanent(
            "the cluster was restored in place or recovered after this restore was requested. The restore has not changed the new data. If you still want it, create another EtcdPrefixRestore".to_owned(),
        )),
        _ => run(&request, &etcd, &mut record).await.map_err(|failure| match failure {
            Failure::Transient(_) => failure,
            _ if record.is_unclaimed() => Failure::Permanent(format!("{failure}. Nothing was changed")),
            _ => Failure::Permanent(unfinished(&failure.to_string())),
        }),
    };
    Ok(restored?)
}

async fn run(request: &Request, etcd: &Keys, record: &mut Record) -> Result<Artifact, Failure> {
    let start = match &record.stage {
        Stage::Begun(start) => *start,
        Stage::Merging(progress) => progress.start,
        // That release wrote the record with each key, and nothing else was under the prefix.
        Stage::Written(written) => Start { begun: record.revision, existing: Some(*written) },
        Stage::Clearing => Start { begun: record.revision, existing: None },
        Stage::New | Stage::Done(_) | Stage::Superseded => begin(request, etcd, record).await?,
    };
    merge::run(request, choose_source(request).await?, start, record).await
}

/// Records the start before the store is touched, so that no later Pod takes a client's write for an old key.
async fn begin(request: &Request, etcd: &Keys, record: &mut Record) -> Result<Start, Failure> {
    let now = etcd.revision().await.map_err(etcd_failure)?;
    let begun = request.keep_writes_after.map_or(now, |begun| now.min(begun));
    let existing = match etcd.scan_at(&request.prefix, begun).await {
        Err(EtcdFailure::Refused(Refusal::Compacted)) => None,
        scan => Some(scan.map_err(etcd_failure)?.count),
    };
    let start = Start { begun, existing };
    if request.acts_on_live_keys() {
        record.reach(etcd, Stage::Begun(start)).await?;
    }
    Ok(start)
}

async fn choose_source(request: &Request) -> Result<Source, Failure> {
    if let Some(point) = request.point {
        return Ok(Source::Folder(target_of(point)));
    }
    let location = location::source(&request.settings)?;
    if file::is_database(&location, &request.settings).await? {
        return Ok(Source::Snapshot);
    }
    check_prefix(&request.prefix)?;
    let is_like_snapshot = request.is_dry_run
        || request.existing_keys == ExistingKeys::Keep
        || request.keep_writes_after.is_some();
    Ok(if is_like_snapshot {
        Source::PrefixFile(location)
    } else {
        Source::ExactFile(location, request.uid.clone())
    })
}
