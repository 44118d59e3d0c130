//! Carries out an EtcdPrefixRestore, once.

use etcd_operator_core::kinds::prefix_restore::{self, unfinished};
use etcd_operator_etcd::Keys;
use etcd_operator_task::{self as task, Artifact, Cause, Error, Limits, Point, RestorePrefix};
use serde_json::json;

use super::{
    attempt::{Restore, describe},
    merge::Merge,
    receipt::{Holder, Receipt, refuse_copy},
    record::{LIFETIME, Record, Stage},
    request::Request,
    undo::Undo,
};
use crate::{
    connection::Connection, environment::Environment, failure::Failure, history::Retained,
    selection::Selection, settings::Settings,
};

const EXPIRED: &str = "the restore has expired and never acts";
const OVERTAKEN: &str = "the cluster was restored in place or recovered after this restore was requested. The restore has not changed the new data. If you still want it, create another EtcdPrefixRestore";

/// Restores the keys, unless the record or the receipt says that this is done.
pub(crate) async fn restore(task: RestorePrefix, environment: &Environment) -> Result<Artifact, Error> {
    let RestorePrefix {
        etcd,
        recovery,
        limits: Limits { database, request, operations },
        keeps_history,
        data_replaced,
        keeps_record,
        source,
        cluster_id,
        revision,
        undo,
        scratch,
        name,
        uid,
        created,
        expires,
        prefix,
        patterns,
        allows_old_encryption_key,
        existing_keys,
        keep_writes_after,
        is_dry_run,
    } = task;
    let (selection, limits) =
        (Selection::new(&*prefix, &patterns)?, prefix_restore::Limits { database, request, operations });
    let point = source
        .as_ref()
        .and_then(|source| Some(source.target.as_ref()?.point))
        .or(revision.map(Point::Revision));
    let path = source.clone().map(|mut source| std::mem::take(source.store.path_mut()));
    let identity = json!([name, prefix, patterns, path, point.map(|point| point.to_string())]);
    let receipt = Receipt::new(&identity.to_string(), &uid);
    let restore = Restore {
        request: Request { selection, limits, keeps_history, allows_old_encryption_key, scratch },
        settings: source.map(|source| Settings::of_source(&source, environment, etcd.cluster_id.clone())),
        connection: Connection::new(etcd, environment),
        has_patterns: !patterns.is_empty(),
        point,
        recovery,
        uid,
        prefix,
        existing_keys,
        keep_writes_after,
        is_dry_run,
    };
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() as i64;
    let patience = expires.map(|expires| expires - now);
    // The kubelet starts a Pod whenever it can, also while no operator runs.
    let is_late = patience.is_some_and(|seconds| seconds <= 0);
    let expired = |message: String| Err(Error { cause: Cause::Expired, message });
    let etcd = restore.connect().await?;
    let own = etcd.status.cluster_id;
    if let Some(other) = cluster_id.filter(|id| id.parse().ok() != Some(own)) {
        let why = format!(
            "the request is for the revisions of cluster {other}, and this is cluster {own}. Nothing was changed"
        );
        return Err(Failure::Permanent(why).into());
    }
    let is_overtaken = created < data_replaced && data_replaced <= now;
    match undo {
        Some(_) if is_overtaken => return Err(Failure::Permanent(OVERTAKEN.to_owned()).into()),
        Some(_) if is_late => {
            return expired(format!("{EXPIRED}. If you still want it, create another EtcdPrefixRestore"));
        }
        Some(undo) => return Ok(take_back(&restore, &etcd, undo).await?),
        None => {}
    }
    let (stem, times) =
        (restore.request.selection.find_stem(), (created, patience.unwrap_or_default().max(0)));
    let mut record = Record::read(&etcd, &restore.uid, name.clone(), stem.clone(), times).await?;
    let unchanged = |failure: Failure| Failure::Permanent(format!("{failure}. Nothing was changed"));
    if record.stage == Stage::New && !is_dry_run {
        match receipt.find_holder(&etcd).await? {
            // The counts have gone with the Pod that finished.
            Holder::Own => return Ok(Artifact::default()),
            Holder::Other => return Err(unchanged(refuse_copy(&name)).into()),
            Holder::None => {}
        }
    }
    let artifact = match &record.stage {
        Stage::Done(artifact) => Ok(Artifact::clone(artifact)),
        Stage::Superseded => Err(Failure::Permanent(format!(
            "another EtcdPrefixRestore has taken over keys under {stem}, so this one was left unfinished"
        ))),
        // The record of an earlier attempt may have expired.
        Stage::New if patience.is_some_and(|seconds| seconds <= -LIFETIME) => {
            return expired(unfinished(EXPIRED));
        }
        Stage::New | Stage::Begun(_) if is_late => {
            return expired(format!(
                "{EXPIRED}, because it could not begin in time. Nothing was changed. If you still want it, create another EtcdPrefixRestore"
            ));
        }
        Stage::Clearing if is_late => return expired(unfinished(EXPIRED)),
        // An earlier attempt's record may have gone with the former data, and with it the revision after which writes are kept.
        Stage::New if is_overtaken && restore.acts_on_live_keys() => {
            Err(Failure::Permanent(OVERTAKEN.to_owned()))
        }
        _ => restore.run(&etcd, &mut record).await.map_err(|failure| match failure {
            Failure::Transient(_) => failure,
            _ if record.is_unclaimed() => unchanged(failure),
            _ => Failure::Permanent(unfinished(&failure.to_string())),
        }),
    }?;
    if !is_dry_run {
        // A member may have gone meanwhile.
        let etcd = restore.connect().await?;
        receipt.store(&etcd).await?;
        if keeps_record { record.delete_lanes(&etcd).await? } else { record.delete(&etcd).await? }
    }
    Ok(artifact)
}

async fn take_back(restore: &Restore, etcd: &Keys, undo: task::Undo) -> Result<Artifact, Failure> {
    let task::Undo { revisions, only_deletes } = undo;
    let undo = Undo { revisions: revisions.parse().map_err(Failure::Permanent)?, only_deletes };
    let retained = Retained::of_etcd(etcd, &restore.request.scratch, |_, _| {}).await?;
    let mut merge =
        Merge::of_undo(&restore.request, (etcd, &retained), restore.settings.as_ref(), &undo).await?;
    let preview = merge.preview(etcd).await?;
    Ok(describe(&merge, if restore.is_dry_run { preview } else { merge.write(etcd).await? }))
}
