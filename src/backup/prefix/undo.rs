//! Finds what takes back some writes, from the history since the first of them.
//!
//! That history has the present state of each key that they have touched, so no other key is read. And it shows every later write,
//! so a second undo changes nothing, and an interrupted one needs no record.

use std::collections::HashMap;

use etcd_operator_core::{
    etcd::{EtcdFailure, Refusal},
    kinds::windows::Target,
};
use etcd_operator_etcd::Keys;
use futures::{StreamExt as _, stream};

use super::{
    cluster::{Cluster, Known},
    extract::{Extract, Slot, Source, walk_state},
    request::Request,
};
use crate::{
    failure::{Failure, etcd_failure},
    history::{Gap, GapKind, History, Item, Query, Recording, Retained, Write},
    object::{Pair, is_terminating},
    revision_set::RevisionSet,
    settings::Settings,
};

/// Reads of earlier values that are in flight at once.
const READS: usize = 8;

/// The writes to take back.
#[derive(Debug, Clone)]
pub struct Undo {
    /// Their revisions.
    pub revisions: RevisionSet,
    /// Whether the puts in those revisions stay.
    pub only_deletes: bool,
}

/// An earlier state of a key.
#[derive(Clone, Copy)]
enum Earlier {
    /// Whatever it was before the first revision.
    Unread,
    Absent,
    Stashed(Slot),
}

/// A key that was written since the first revision.
struct Trace {
    /// Its state after the last write that stays.
    staying: Earlier,
    /// None until a write of it is taken back.
    wanted: Option<Earlier>,
    /// Whether the last write that is taken back is a deletion.
    was_deleted: bool,
    /// Whether a write that stays came after that one.
    is_overtaken: bool,
    /// None if it is absent now.
    live: Option<Known>,
}

struct Tracer<'a> {
    undo: &'a Undo,
    traces: HashMap<Vec<u8>, Trace>,
    extract: Extract,
    cluster: Cluster,
}

impl Undo {
    /// The earliest revision whose state it needs. Revision 1 is the empty database.
    pub fn find_revision_before(&self) -> i64 {
        (self.revisions.first() - 1).max(1)
    }

    /// The wanted values, and the present state of their keys.
    pub(super) async fn read(
        &self,
        request: &Request,
        etcd: &Keys,
        retained: &Retained<'_>,
        backup: Option<&Settings>,
    ) -> Result<(Extract, Cluster), Failure> {
        let before = self.find_revision_before();
        let backup = self.choose_backup(etcd, retained, backup, before)?;
        let query = Query {
            selection: request.selection.clone(),
            since: Target::Revision(before + 1),
            until: Target::Latest,
        };
        let recording = match &backup {
            Some(settings) => Some(Recording::open(settings, query.clone()).await?),
            None => None,
        };
        let file = request.scratch.join("keys");
        let (extract, cluster) = (Extract::new(&file)?, Cluster::new(request, true)?);
        let mut tracer = Tracer { undo: self, traces: HashMap::new(), extract, cluster };
        let history = History { recording: recording.as_ref(), retained: Some(retained), query: &query };
        let read = history.read(|item| match item {
            Item::Write(write) if request.selection.allows(&write.key) => tracer.add(write),
            Item::Gap(gap) if gap.kind != GapKind::Untimed => Err(refuse_gap(&gap, before)),
            _ => Ok(()),
        });
        read.await?;
        let Tracer { traces, mut extract, mut cluster, .. } = tracer;
        if traces.values().all(|trace| trace.wanted.is_none()) {
            let writes = if self.only_deletes { "deletion" } else { "write" };
            return Err(Failure::Permanent(format!(
                "no {writes} in {} matches. A pattern must match the whole key, so write /app/** for the prefix /app/",
                self.revisions
            )));
        }
        let mut unread = HashMap::new();
        for (key, Trace { wanted, was_deleted, is_overtaken, live, .. }) in traces {
            match wanted {
                None => continue,
                Some(Earlier::Unread) => _ = unread.insert(key.clone(), was_deleted),
                Some(Earlier::Stashed(slot)) => extract.select(slot),
                Some(Earlier::Absent) => {}
            }
            match live {
                Some(mut known) => {
                    known.is_newer = is_overtaken;
                    cluster.insert(key.into(), known)?;
                }
                None if is_overtaken => cluster.mark_deleted(&key),
                None => {}
            }
        }
        match &backup {
            Some(settings) if !unread.is_empty() => {
                let source = Source::Folder(settings, Target::Revision(before));
                extract
                    .add_source(source, &request.selection, &|key| unread.contains_key(key), &file)
                    .await?;
            }
            _ => add_retained(&mut extract, (etcd, retained), &unread, before).await?,
        }
        extract.flush()?;
        cluster.flush()?;
        Ok((extract, cluster))
    }

    /// The backup of this very cluster. None if etcd has the revision `before`.
    fn choose_backup(
        &self,
        etcd: &Keys,
        retained: &Retained<'_>,
        backup: Option<&Settings>,
        before: i64,
    ) -> Result<Option<Settings>, Failure> {
        match backup {
            _ if self.revisions.last() > retained.newest => Err(Failure::Permanent(format!(
                "revision {} does not exist: etcd is at revision {}",
                self.revisions.last(),
                retained.newest
            ))),
            _ if retained.has(before) => Ok(None),
            Some(settings) => {
                Ok(Some(Settings { cluster: Some(etcd.status.cluster_id.to_string()), ..settings.clone() }))
            }
            None => Err(Failure::Permanent(format!(
                "etcd has compacted its history up to revision {}, so only later writes can be taken back. To bring keys back \
                 from a snapshot, restore them with --match and --only-missing",
                retained.oldest
            ))),
        }
    }
}

fn refuse_gap(gap: &Gap, before: i64) -> Failure {
    Failure::Permanent(format!(
        "{}, so it is not known which keys were written since. To bring back absent keys anyway, restore them \
         with --at {before}, --match and --only-missing",
        gap.why
    ))
}

/// Adds the `keys` as they were at the revision `before`. Each says whether its deletion is taken back.
async fn add_retained(
    extract: &mut Extract,
    (etcd, retained): (&Keys, &Retained<'_>),
    keys: &HashMap<Vec<u8>, bool>,
    before: i64,
) -> Result<(), Failure> {
    let mut marked = Vec::new();
    let mut add = |pair: Pair| match is_terminating(&pair.value) && keys.get(&*pair.key) == Some(&true) {
        true => {
            marked.push(pair);
            Ok(())
        }
        false => extract.add(&pair),
    };
    // etcd may have compacted that revision during the download.
    if let Some(snapshot) = retained.snapshot() {
        walk_state(&snapshot.path, before, &|key| keys.contains_key(key), |pair, _| add(pair))?;
    } else {
        let mut entries =
            stream::iter(keys.keys()).map(|key| etcd.get_at(key, before)).buffer_unordered(READS);
        while let Some(entry) = entries.next().await {
            entry.map_err(etcd_failure)?.map(Pair::from).into_iter().try_for_each(&mut add)?;
        }
    }
    for pair in marked {
        extract.add(&read_unmarked(etcd, pair).await?)?;
    }
    Ok(())
}

/// A Kubernetes object from before its mark, or Kubernetes would delete it again. If that is compacted, the earliest version.
async fn read_unmarked(etcd: &Keys, mut pair: Pair) -> Result<Pair, Failure> {
    while is_terminating(&pair.value) && pair.revision > pair.created {
        match etcd.get_at(&pair.key, pair.revision - 1).await {
            Ok(Some(earlier)) => pair = earlier.into(),
            Ok(None) | Err(EtcdFailure::Refused(Refusal::Compacted)) => break,
            Err(failure) => return Err(etcd_failure(failure)),
        }
    }
    Ok(pair)
}

impl Tracer<'_> {
    fn add(&mut self, write: Write) -> Result<(), Failure> {
        let (revision, revisions) = (write.at.revision, &self.undo.revisions);
        if revision <= revisions.last() && !self.traces.contains_key(&*write.key) {
            let staying = if write.is_creation() { Earlier::Absent } else { Earlier::Unread };
            let trace = Trace { staying, wanted: None, was_deleted: false, is_overtaken: false, live: None };
            self.traces.insert(write.key.to_vec(), trace);
        }
        let Some(trace) = self.traces.get_mut(&*write.key) else { return Ok(()) };
        let Write { key, value, lease, created, is_terminating, .. } = write;
        let pair = value.map(|value| Pair { key, created, revision, value, lease });
        trace.live = pair.as_ref().map(|pair| self.cluster.summarize(pair));
        if revisions.contains(revision) && (pair.is_none() || !self.undo.only_deletes) {
            if trace.wanted.is_none() || trace.is_overtaken {
                trace.wanted = Some(trace.staying);
            }
            (trace.was_deleted, trace.is_overtaken) = (pair.is_none(), false);
            return Ok(());
        }
        trace.is_overtaken = true;
        if revision < revisions.last() && !is_terminating {
            trace.staying = pair
                .map(|pair| self.extract.stash(&pair))
                .transpose()?
                .map_or(Earlier::Absent, Earlier::Stashed);
        }
        Ok(())
    }
}
