//! Makes a prefix what it is in a backup while its clients go on, by writing only the keys that differ.
//!
//! The cluster's keys are read once, at the revision at which the restore began. Each write requires that its key is still as it
//! was read, so no client's write is lost. A first pass only counts. It is the dry run, and refuses what could not finish.

use etcd_operator_core::kinds::{
    prefix_restore::{Fate, PROGRESS_GROWTH, TOMBSTONE, footprint},
    windows::Target,
};
use etcd_operator_etcd::Keys;
use etcd_operator_task::{Artifact, Changes};
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::{
    cluster::Cluster,
    deletions, etcd_failure,
    extract::{Extract, Source},
    file::{Sum, encode},
    record::{Lane, Progress, Record, Stage, Start, Tally as _},
    request::Request,
    room::{self, Growth},
    writer::{Attempt, Writer},
};
use crate::{failure::Failure, object::is_terminating};

/// Returns the source with the changes.
pub(super) async fn run(
    request: &Request,
    mut source: Source,
    start: Start,
    record: &mut Record,
) -> Result<Artifact, Failure> {
    // Before the backup, which may take longer than etcd keeps that revision.
    let mut cluster = Cluster::read(request, &request.connect().await?, start).await?;
    if record.is_unclaimed() {
        request.check_existing(cluster.count_keys())?;
    }
    if let (
        Source::Folder(target @ Target::Latest),
        Stage::Merging(Progress { target: Some(revision), .. }),
    ) = (&mut source, &record.stage)
    {
        *target = Target::Revision(*revision);
    }
    let is_folder = matches!(source, Source::Folder(_));
    let extract = Extract::take(source, &request.settings, &request.prefix, &request.scratch).await?;
    // A member may have gone meanwhile.
    let etcd = request.connect().await?;
    if extract.exact.is_none() {
        cluster.leases = Some(etcd.leases().await.map_err(etcd_failure)?);
    }
    let progress = resume(request, &etcd, &extract, start, record).await?;
    let lanes = record.read_lanes(&etcd).await?;
    let is_done = |index: u64| index < progress.done.max(lanes[Lane::number(index)].done);
    let (mut counted, mut growth) = count(request, &extract, &mut cluster, is_done)?;
    // Only an absent key can be one that a client has deleted.
    if let Some(until) = cluster.hidden_until.filter(|_| counted.returned > 0) {
        let (id, revisions) = (etcd.status.cluster_id, (start.begun, until));
        let is_proven =
            is_folder && deletions::find(request, id, revisions, |key| cluster.mark_deleted(key)).await?;
        if !is_proven && progress.needs_proof {
            return Err(hidden_deletions(start));
        }
        (counted, growth) = count(request, &extract, &mut cluster, is_done)?;
    }
    if let Some(why) = room::find_lack(request, &etcd, growth).await? {
        return Err(if record.is_unclaimed() { Failure::Permanent(why) } else { Failure::Transient(why) });
    }
    if request.is_dry_run {
        counted.revision_before = start.begun;
        return Ok(describe(&extract, counted));
    }
    record.claim(&etcd, &progress).await?;
    let attempt = Attempt { request, etcd: &etcd, record, extract: &extract };
    let artifact = describe(&extract, Writer::run(attempt, &cluster, &progress).await?);
    if let Some(exact) = &extract.exact
        && read_back(&etcd, &request.prefix).await? != exact.lasting
    {
        return Err(Failure::Permanent(format!(
            "a client changed keys under {} during the restore",
            request.prefix
        )));
    }
    record.reach(&etcd, Stage::Done(Box::new(artifact.clone()))).await?;
    record.delete_lanes(&etcd).await?;
    Ok(artifact)
}

fn hidden_deletions(Start { begun, .. }: Start) -> Failure {
    Failure::Permanent(format!(
        "etcd has compacted revision {begun}, at which the restore began, and no continuous backup in the source has all later \
         writes. So the restore could bring back keys that clients have deleted since. To restore from now on, run the command \
         again, or create an EtcdPrefixRestore without keepWritesAfter"
    ))
}

/// The progress of the earlier attempts, or that of a first attempt. Fails if they have read another backup.
async fn resume(
    request: &Request,
    etcd: &Keys,
    extract: &Extract,
    start: Start,
    record: &mut Record,
) -> Result<Progress, Failure> {
    let checksum = extract.exact.as_ref().map(|exact| json!(exact.artifact.checksum));
    let mut first =
        Progress { start, target: extract.revision, content: extract.content.clone(), ..Progress::default() };
    first.needs_proof = record.is_unclaimed();
    first.changes.revision_before = etcd.revision().await.map_err(etcd_failure)?;
    let progress = match &record.stage {
        Stage::Merging(progress) => progress.clone(),
        Stage::Written(written) => {
            first.changes.returned = *written;
            Progress { done: *written, ..first }
        }
        _ => first,
    };
    if record.is_unclaimed() {
        let address =
            format!("{} {}", extract.uri, request.point.map(|point| point.to_string()).unwrap_or_default());
        record.checksum = checksum.unwrap_or_else(|| json!(format!("{:x}", Sha256::digest(address))));
    } else if progress.content != extract.content || checksum.is_some_and(|own| own != record.checksum) {
        return Err(Failure::Permanent(format!("{} has changed since the restore began", extract.uri)));
    }
    Ok(progress)
}

/// What the restore would still change, and by how much the database would grow. `is_done` takes the index of a key in the backup.
fn count(
    request: &Request,
    extract: &Extract,
    cluster: &mut Cluster,
    is_done: impl Fn(u64) -> bool,
) -> Result<(Changes, Growth), Failure> {
    let (mut changes, mut growth) = (Changes::default(), Growth::default());
    for (index, pair) in (0_u64..).zip(extract.read()?) {
        let pair = pair?;
        cluster.mark_in_backup(&pair.key);
        if is_done(index) {
            continue;
        }
        let ((fate, known), key, value) = (cluster.judge(&pair), pair.key.len(), pair.value.len());
        changes.count(fate);
        if matches!(fate, Fate::Returns | Fate::Changes) {
            if !request.limits.fits_swap(key, value) {
                return Err(request.too_large(key + value));
            }
            growth.live += footprint(key, value).saturating_sub(known.map_or(0, |known| known.bytes.into()));
            growth.total += footprint(key, value) + PROGRESS_GROWTH;
            changes.terminating += u64::from(is_terminating(&pair.value));
        }
    }
    for fate in cluster.judge_the_rest() {
        changes.count(fate);
        growth.total += u64::from(fate == Fate::Goes) * (TOMBSTONE + PROGRESS_GROWTH);
    }
    Ok((changes, growth))
}

fn describe(extract: &Extract, changes: Changes) -> Artifact {
    let source = match &extract.exact {
        Some(exact) => exact.artifact.clone(),
        None => Artifact {
            uri: extract.uri.clone(),
            revision: extract.revision,
            keys: Some(extract.count),
            ..Artifact::default()
        },
    };
    Artifact { changes: Some(changes), ..source }
}

/// Hash of the keys under the prefix that have no lease.
async fn read_back(etcd: &Keys, prefix: &str) -> Result<Vec<u8>, Failure> {
    let (mut sum, mut scan) = (Sum::default(), etcd.scan(prefix).await.map_err(etcd_failure)?);
    while let Some(mut page) = etcd.page_across_compactions(&mut scan).await.map_err(etcd_failure)? {
        page.retain(|entry| entry.lease == 0);
        sum.add(encode(&page));
    }
    Ok(sum.hash())
}
