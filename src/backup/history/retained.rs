//! Reads the revisions that etcd, or a snapshot of it, has not compacted.
//!
//! For a watch from an old revision, a member copies all later revisions into memory while its writes wait. It does that again for
//! every thousand revisions that it sends. So only a short backlog is watched. For a longer one the member streams its snapshot,
//! which takes no lock.

use std::{ops::RangeInclusive, path::Path, time::Duration};

use etcd_operator_core::{ids::ClusterId, kinds::windows::Target};
use etcd_operator_etcd::{Changes, Keys};
use prost::Message as _;
use tokio::{sync::OnceCell, time::timeout};

use super::item::{Gap, Item, Query, Write};
use crate::{
    database::{Advance, Database},
    failure::{Failure, etcd_failure},
    object::Pair,
    selection::Selection,
};

/// The most revisions that are watched.
pub const RECENT: i64 = 10_000;
/// The most bytes that are watched, as far as a sample tells.
const WATCHED_BYTES: u64 = 16 << 20;
/// The revisions of the first sample, and how many times more each next one has.
const SAMPLES: (i64, i64) = (16, 4);
/// How long a watch that is behind may stay silent.
const SILENCE: Duration = Duration::from_secs(30);

/// The uncompacted revisions of etcd or of a file.
pub struct Retained<'a> {
    origin: Origin<'a>,
    /// None for a file.
    pub(super) cluster: Option<ClusterId>,
    /// The first revision whose state is known. The writes are known after it.
    pub oldest: i64,
    /// The last revision.
    pub newest: i64,
}

enum Origin<'a> {
    File(&'a Database),
    Etcd { etcd: &'a Keys, scratch: &'a Path, advance: Advance, snapshot: OnceCell<Database> },
}

impl<'a> Retained<'a> {
    /// The revisions of a snapshot.
    pub fn of_file(file: &'a Database) -> Self {
        Self { origin: Origin::File(file), cluster: None, oldest: file.oldest, newest: file.newest }
    }

    /// The revisions of etcd up to this moment. A snapshot of it may be saved in the folder `scratch`.
    ///
    /// # Errors
    /// If the member does not answer.
    pub async fn of_etcd(etcd: &'a Keys, scratch: &'a Path, advance: Advance) -> Result<Self, Failure> {
        let oldest = etcd.oldest_revision().await.map_err(etcd_failure)?;
        let newest = etcd.revision().await.map_err(etcd_failure)?;
        let origin = Origin::Etcd { etcd, scratch, advance, snapshot: OnceCell::new() };
        Ok(Self { origin, cluster: Some(etcd.status.cluster_id), oldest, newest })
    }

    /// Whether the state at this revision is known.
    pub fn has(&self, revision: i64) -> bool {
        (self.oldest..=self.newest).contains(&revision)
    }

    /// The snapshot that a read has downloaded, if one has.
    pub(crate) fn snapshot(&self) -> Option<&Database> {
        if let Origin::Etcd { snapshot, .. } = &self.origin { snapshot.get() } else { None }
    }

    /// Visits the writes of these revisions in order.
    async fn read<E: From<Failure>>(
        &self,
        revisions: RangeInclusive<i64>,
        selection: &Selection,
        visit: &mut impl FnMut(Item) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut visit = |pair: Pair, is_deletion: bool| match selection.contains(&pair.key) {
            true => visit(Item::Write(Write::new(pair, is_deletion, None))),
            false => Ok(()),
        };
        let file = match &self.origin {
            Origin::File(file) => *file,
            Origin::Etcd { etcd, scratch, advance, snapshot } => {
                if !snapshot.initialized() && is_cheap_to_watch(etcd, *revisions.start()).await? {
                    return watch(etcd, revisions, &mut visit).await;
                }
                snapshot.get_or_try_init(|| Database::download(etcd, scratch, *advance)).await?
            }
        };
        if *revisions.start() <= file.oldest {
            return Err(compacted(file.oldest).into());
        }
        file.walk(revisions, &mut visit)
    }
}

/// Visits the wanted writes of a gap that `retained` has, after what is left of the gap.
pub(super) async fn fill<E: From<Failure>>(
    retained: Option<&Retained<'_>>,
    gap: Gap,
    query: &Query,
    visit: &mut impl FnMut(Item) -> Result<(), E>,
) -> Result<(), E> {
    let revision =
        |target: Target| if let Target::Revision(revision) = target { Some(revision) } else { None };
    let after = gap.from.revision.max(revision(query.since).map_or(0, |since| since - 1));
    let until = gap.to.revision.min(revision(query.until).unwrap_or(i64::MAX));
    if after >= until {
        return Ok(());
    }
    let Some(retained) = retained.filter(|retained| retained.oldest < until && until <= retained.newest)
    else {
        return visit(Item::Gap(gap));
    };
    if retained.oldest > after {
        let why = format!(
            "revisions {} to {} are compacted, and no continuous backup has them",
            after + 1,
            retained.oldest
        );
        visit(Item::Gap(Gap { to: retained.oldest.into(), why, ..gap }))?;
    }
    retained.read(after.max(retained.oldest) + 1..=until, &query.selection, visit).await
}

fn compacted(oldest: i64) -> Failure {
    Failure::Transient(format!("etcd has just compacted its history up to revision {oldest}. Try again"))
}

/// etcd does not tell the size of a backlog, so ever larger samples from its end are measured.
async fn is_cheap_to_watch(etcd: &Keys, first: i64) -> Result<bool, Failure> {
    let newest = etcd.revision().await.map_err(etcd_failure)?;
    let (backlog, mut sample) = (newest - first + 1, SAMPLES.0);
    // The default period is `RECENT`, and clients go on writing meanwhile.
    if backlog > RECENT + RECENT / 5 {
        return Ok(false);
    }
    while sample < backlog && etcd.status.db_size_in_use > WATCHED_BYTES {
        let (mut keys, mut values) = (0, 0);
        let mut measure = |pair: Pair, _| {
            (keys, values) = (keys + pair.key.len() as u64, values + pair.value.len() as u64);
            Ok::<(), Failure>(())
        };
        watch(etcd, newest - sample + 1..=newest, &mut measure).await?;
        let next = backlog.min(sample * SAMPLES.1);
        // One mass deletion says nothing about the revisions before it.
        if keys + values * next.unsigned_abs() / sample.unsigned_abs() > WATCHED_BYTES {
            return Ok(false);
        }
        sample = next;
    }
    Ok(true)
}

/// Every revision has a write, so a watch of all keys shows where it is.
async fn watch<E: From<Failure>>(
    etcd: &Keys,
    revisions: RangeInclusive<i64>,
    visit: &mut impl FnMut(Pair, bool) -> Result<(), E>,
) -> Result<(), E> {
    let (mut watch, mut reached) =
        (etcd.watch(*revisions.start()).await.map_err(etcd_failure)?, revisions.start() - 1);
    while reached < *revisions.end() {
        let lacks = |reached: i64| Failure::Transient(format!("etcd does not send revision {}", reached + 1));
        let events =
            match timeout(SILENCE, watch.next()).await.map_err(|_| lacks(reached))?.map_err(etcd_failure)? {
                Changes::Events(events) => events,
                Changes::Compacted(oldest) => return Err(compacted(oldest).into()),
                Changes::TooLarge => return Err(lacks(reached).into()),
            };
        for event in events {
            let pair =
                Pair::decode(event.pair).ok().filter(|pair| (reached..=reached + 1).contains(&pair.revision));
            let pair = pair.ok_or_else(|| lacks(reached))?;
            reached = pair.revision;
            if reached <= *revisions.end() {
                visit(pair, event.deleted)?;
            }
        }
    }
    Ok(())
}
