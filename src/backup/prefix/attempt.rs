//! One Pod's attempt at a restore, which continues what the record says about earlier attempts.

use etcd_operator_core::{
    etcd::{EtcdFailure, Refusal},
    kinds::windows::Target,
};
use etcd_operator_etcd::Keys;
use etcd_operator_task::{Artifact, Changes, ExistingKeys, Named, Point};
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::{
    check_prefix,
    cluster::Cluster,
    deletions,
    extract::{Extract, Source},
    file::{self, Sum, encode},
    merge::Merge,
    record::{Lane, Progress, Record, Stage, Start},
    request::Request,
    writer::{Attempt, Writer},
};
use crate::{
    connection::Connection,
    export::target_of,
    failure::{Failure, etcd_failure},
    location,
    settings::Settings,
};

/// The fields are those of [`etcd_operator_task::RestorePrefix`].
pub(super) struct Restore {
    pub(super) request: Request,
    pub(super) connection: Connection,
    pub(super) recovery: u64,
    /// None if etcd has the keys.
    pub(super) settings: Option<Settings>,
    /// None if the source is a file.
    pub(super) point: Option<Point>,
    pub(super) uid: String,
    pub(super) prefix: String,
    pub(super) has_patterns: bool,
    pub(super) existing_keys: ExistingKeys,
    pub(super) keep_writes_after: Option<i64>,
    pub(super) is_dry_run: bool,
}

impl Restore {
    pub(super) async fn connect(&self) -> Result<Keys, Failure> {
        self.connection.open()?.keys().await.map_err(etcd_failure)
    }

    /// Whether it writes where the cluster has keys.
    pub(super) fn acts_on_live_keys(&self) -> bool {
        !self.is_dry_run && self.existing_keys != ExistingKeys::Refuse
    }

    /// Returns the source with the changes.
    pub(super) async fn run(&self, etcd: &Keys, record: &mut Record) -> Result<Artifact, Failure> {
        let request = &self.request;
        let start = match &record.stage {
            Stage::Begun(start) => *start,
            Stage::Merging(progress) => progress.start,
            // That release wrote the record with each key, and nothing else was under the prefix.
            Stage::Written(written) => Start { begun: record.revision, existing: Some(*written) },
            Stage::Clearing => Start { begun: record.revision, existing: None },
            Stage::New | Stage::Done(_) | Stage::Superseded => self.begin(etcd, record).await?,
        };
        let source = self.choose_source(etcd, record).await?;
        // Before the backup, which may take longer than etcd keeps that revision.
        let cluster =
            Cluster::read(request, etcd, start, self.existing_keys == ExistingKeys::Replace).await?;
        if record.is_unclaimed() {
            self.check_existing(cluster.count_keys())?;
        }
        let mut extract = Extract::take(source, &request.selection, &request.scratch.join("keys")).await?;
        // A member may have gone meanwhile.
        let etcd = &self.connect().await?;
        let progress = self.resume(etcd, &extract, start, record).await?;
        if progress.is_by_creation {
            extract.sort_by_creation();
        }
        let mut merge = Merge::new(request, etcd, (extract, cluster), start.begun).await?;
        let lanes = record.read_lanes(etcd).await?;
        let is_done = |index: u64| index < progress.done.max(lanes[Lane::number(index)].done);
        let mut count = merge.count(is_done)?;
        // Only an absent key can be one that a client has deleted.
        if let Some(until) = merge.cluster.hidden_until.filter(|_| count.changes.returned > 0) {
            let history = (etcd.status.cluster_id, self.recovery, start.begun..until);
            let is_proven = match source {
                Source::Folder(settings, _) => {
                    deletions::find(settings, &request.selection, history, |key| {
                        merge.cluster.mark_deleted(key)
                    })
                    .await?
                }
                _ => false,
            };
            if !is_proven && progress.needs_proof {
                return Err(hidden_deletions(start));
            }
            count = merge.count(is_done)?;
        }
        if let Some(why) = merge.find_obstacle(etcd, &count).await? {
            return Err(if record.is_unclaimed() {
                Failure::Permanent(why)
            } else {
                Failure::Transient(why)
            });
        }
        if self.is_dry_run {
            let changes = Changes { revision_before: start.begun, ..count.changes };
            return Ok(describe(&merge, (changes, count.names.finish())));
        }
        record.claim(etcd, &progress).await?;
        let attempt = Attempt { request, etcd, record: Some(record), extract: &merge.extract };
        let artifact = describe(&merge, Writer::run(attempt, &merge.cluster, &progress).await?);
        if let Some(exact) = &merge.extract.exact
            && read_back(etcd, &self.prefix).await? != exact.lasting
        {
            return Err(Failure::Permanent(format!(
                "a client changed keys under {} during the restore",
                self.prefix
            )));
        }
        record.reach(etcd, Stage::Done(Box::new(artifact.clone()))).await?;
        Ok(artifact)
    }

    /// Records the start before the store is touched, so that no later Pod takes a client's write for an old key.
    async fn begin(&self, etcd: &Keys, record: &mut Record) -> Result<Start, Failure> {
        let now = etcd.revision().await.map_err(etcd_failure)?;
        let mut start =
            Start { begun: self.keep_writes_after.map_or(now, |begun| now.min(begun)), existing: Some(0) };
        for stem in self.request.selection.list_stems() {
            start.existing = match etcd.scan_at(&stem, start.begun).await {
                Err(EtcdFailure::Refused(Refusal::Compacted)) => None,
                scan => {
                    start.existing.zip(Some(scan.map_err(etcd_failure)?.count)).map(|(sum, more)| sum + more)
                }
            };
        }
        if self.acts_on_live_keys() {
            record.reach(etcd, Stage::Begun(start)).await?;
        }
        Ok(start)
    }

    async fn choose_source<'a>(&'a self, etcd: &'a Keys, record: &Record) -> Result<Source<'a>, Failure> {
        let settings = match (&self.settings, self.point, &record.stage) {
            (
                Some(settings),
                Some(Point::Latest),
                Stage::Merging(Progress { target: Some(revision), .. }),
            ) => {
                return Ok(Source::Folder(settings, Target::Revision(*revision)));
            }
            (Some(settings), Some(point), _) => return Ok(Source::Folder(settings, target_of(point))),
            (Some(settings), None, _) => settings,
            (None, Some(Point::Revision(revision)), _) => {
                return check_revision(etcd, revision).await.map(|()| Source::Etcd(etcd, revision));
            }
            (None, ..) => {
                return Err(Failure::Permanent("the restore has no source and no revision".to_owned()));
            }
        };
        if file::is_database(&location::source(settings)?, settings).await? {
            return Ok(Source::Snapshot(settings));
        }
        check_prefix(&self.prefix)?;
        let is_like_snapshot = self.is_dry_run
            || self.has_patterns
            || self.existing_keys == ExistingKeys::Keep
            || self.keep_writes_after.is_some();
        Ok(Source::PrefixFile(settings, &self.prefix, (!is_like_snapshot).then_some(&self.uid)))
    }

    /// Refuses `existing` keys, unless the spec says what happens to them.
    fn check_existing(&self, existing: u64) -> Result<(), Failure> {
        if existing == 0 || self.existing_keys != ExistingKeys::Refuse {
            return Ok(());
        }
        Err(Failure::Permanent(format!(
            "there are {existing} keys under {}. Create the EtcdPrefixRestore again with another prefix, or with \
             existingKeys: Keep or Replace",
            self.request.selection.find_stem()
        )))
    }

    /// The progress of the earlier attempts, or that of a first attempt. Fails if they have read another backup.
    async fn resume(
        &self,
        etcd: &Keys,
        extract: &Extract,
        start: Start,
        record: &mut Record,
    ) -> Result<Progress, Failure> {
        let checksum = extract.exact.as_ref().map(|exact| json!(exact.artifact.checksum));
        let mut first =
            Progress { start, target: extract.revision, content: extract.hash(), ..Progress::default() };
        (first.needs_proof, first.is_by_creation) = (record.is_unclaimed(), record.is_unclaimed());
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
                format!("{} {}", extract.uri, self.point.map(|point| point.to_string()).unwrap_or_default());
            record.checksum = checksum.unwrap_or_else(|| json!(format!("{:x}", Sha256::digest(address))));
        } else if progress.content != extract.hash() || checksum.is_some_and(|own| own != record.checksum) {
            return Err(Failure::Permanent(format!("{} has changed since the restore began", extract.uri)));
        }
        Ok(progress)
    }
}

async fn check_revision(etcd: &Keys, revision: i64) -> Result<(), Failure> {
    let (oldest, newest) =
        futures::try_join!(etcd.oldest_revision(), etcd.revision()).map_err(etcd_failure)?;
    if (oldest..=newest).contains(&revision) {
        return Ok(());
    }
    Err(Failure::Permanent(format!(
        "etcd has the revisions {oldest} to {newest}, and not {revision}. Name a backup in source instead"
    )))
}

fn hidden_deletions(Start { begun, .. }: Start) -> Failure {
    Failure::Permanent(format!(
        "etcd has compacted revision {begun}, at which the restore began, and no continuous backup in the source has all later \
         writes. So the restore could bring back keys that clients have deleted since. To restore from now on, run the command \
         again, or create an EtcdPrefixRestore without keepWritesAfter"
    ))
}

/// The kubelet keeps 4 KiB of a termination message.
const NAMED_BYTES: usize = 2_500;

pub(super) fn describe(
    Merge { extract, .. }: &Merge<'_>,
    (changes, mut named): (Changes, Named),
) -> Artifact {
    while json!(named).to_string().len() > NAMED_BYTES {
        let longer =
            if named.left_alone.len() > named.keys.len() { &mut named.left_alone } else { &mut named.keys };
        if longer.pop().is_none() {
            named = Named::default();
        }
    }
    let source = match &extract.exact {
        Some(exact) => exact.artifact.clone(),
        None => Artifact {
            uri: extract.uri.clone(),
            revision: extract.revision,
            keys: Some(extract.count()),
            ..Artifact::default()
        },
    };
    Artifact { changes: Some(changes), named: Some(Box::new(named)), ..source }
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
