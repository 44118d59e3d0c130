//! Reads the writes of a continuous backup in order, with their times.

use std::{collections::HashMap, sync::Arc};

use etcd_operator_core::{
    ids::ClusterId,
    kinds::windows::{Point, Span, Target},
    time::Time,
};
use futures::{StreamExt as _, stream};
use prost::Message as _;
use tokio::task::{JoinError, spawn_blocking};

use super::{
    item::{Gap, GapKind, Item, Query, Write},
    retained::{Retained, fill},
};
use crate::{
    catalog::{
        chains::{self, Chains, Run},
        is_named,
        plan::PRECISION,
        search,
    },
    failure::Failure,
    keys::Identities,
    location::{self, Folder, PARALLEL},
    object::Pair,
    segment::{Change, Header, Segment},
    settings::Settings,
};

/// The part of a continuous backup that a query may need.
pub struct Recording {
    folder: Arc<dyn Folder>,
    identities: Arc<Identities>,
    chains: Chains,
    query: Query,
}

fn has_passed(point: Point, target: Target) -> bool {
    match target {
        Target::Latest => false,
        Target::Time(time) => point.time > time,
        Target::Revision(revision) => point.revision > revision,
    }
}

/// Whether writes up to `point` may be wanted from `since` on.
fn reaches(point: Point, since: Target) -> bool {
    match since {
        Target::Latest => false,
        Target::Time(time) => point.time >= time,
        Target::Revision(revision) => point.revision >= revision,
    }
}

impl Recording {
    /// Finds the chains in the folder that `settings` name.
    ///
    /// # Errors
    /// If the folder cannot be read, has no continuous backup, or has those of several clusters.
    pub async fn open(settings: &Settings, query: Query) -> Result<Self, Failure> {
        let folder = location::folder(settings).await?;
        let mut names = chains::names(&*folder).await?;
        if let Target::Time(since) = query.since {
            // A chain has ended when the next of its timeline begins.
            let earlier = names.iter().filter(|chain| chains::start(chain) <= Some(since));
            let last: HashMap<String, String> =
                earlier.map(|chain| (chains::timeline(chain).to_owned(), chain.clone())).collect();
            names.retain(|chain| last.get(chains::timeline(chain)).is_none_or(|last| chain >= last));
        }
        let mut chains = Chains::read(&*folder, &names, 0).await?;
        if let Some(wanted) = settings.wanted_cluster() {
            let id = wanted.rsplit('/').next().and_then(|last| last.parse().ok());
            chains.retain(|run| is_named(&run.cluster, &wanted) || Some(run.span.cluster) == id);
        }
        let refuse = |why: String| Err(Failure::Permanent(format!("{} {why}", folder.uri())));
        let Some(first) = chains.runs.first() else {
            let broken = chains.breaks.last().map(|(_, why)| format!(". {why}")).unwrap_or_default();
            return refuse(format!(
                "has no continuous backup of the cluster, so no writes are recorded{broken}"
            ));
        };
        if let Some(other) = chains.runs.iter().find(|run| run.cluster != first.cluster) {
            return refuse(format!(
                "has backups of several clusters, such as {} and {}. Choose one with --of",
                first.cluster, other.cluster
            ));
        }
        Ok(Self { folder, identities: Arc::new(Identities::read(settings)), chains, query })
    }

    /// The first and the last point that it has.
    pub fn ends(&self) -> (Point, Point) {
        let spans = || self.chains.runs.iter().map(|run| run.span);
        let first = spans().map(|span| span.from).min_by_key(|point| point.time);
        (
            first.unwrap_or_default(),
            spans().map(|span| span.to).max_by_key(|point| point.time).unwrap_or_default(),
        )
    }

    /// The ID of the cluster that was recorded last.
    pub(super) fn find_last_cluster(&self) -> Option<ClusterId> {
        self.chains.runs.iter().map(|run| run.span).max_by_key(|span| span.to.time).map(|span| span.cluster)
    }

    /// Whether its first writes are of this cluster.
    pub(super) fn begins_with(&self, cluster: Option<ClusterId>) -> bool {
        self.chains.runs.first().map(|run| run.span.cluster) == cluster
    }

    /// Drops all but the run that reaches furthest, and returns its span.
    pub(crate) fn keep_last_run(&mut self) -> Option<Span> {
        let runs = std::mem::take(&mut self.chains.runs);
        self.chains.runs.extend(runs.into_iter().max_by_key(|run| (run.span.recovery, run.span.to.revision)));
        self.chains.runs.first().map(|run| run.span)
    }

    /// What cannot be read at its end, so that later writes may be hidden.
    pub fn damaged_end(&self) -> Option<String> {
        self.chains.damaged_since(self.ends().1.time)
    }

    /// Visits the items in order. It reads only the segments between the query's points. Revisions that it lacks come from
    /// `retained`, or are a [`Gap`].
    pub(crate) async fn read<E: From<Failure>>(
        &self,
        retained: Option<&Retained<'_>>,
        visit: &mut impl FnMut(Item) -> Result<(), E>,
    ) -> Result<(), E> {
        let (since, until, mut shown) = (self.query.since, self.query.until, None::<Span>);
        for (n, run) in self.chains.runs.iter().enumerate() {
            let (span, mut skipped) = (run.span, 0);
            let own = retained.filter(|retained| retained.cluster == Some(span.cluster));
            let is_same_history =
                |other: &Span| (other.cluster, other.recovery) == (span.cluster, span.recovery);
            match shown {
                // Two recorders have run side by side, or one has continued where the other ended.
                Some(last)
                    if is_same_history(&last)
                        && span.from.revision <= last.to.revision
                        && (span.from.time <= last.to.time || span.from.revision == last.to.revision) =>
                {
                    skipped = last.to.revision
                }
                Some(last) if reaches(span.from, since) && !has_passed(last.to, until) => {
                    if is_same_history(&last) && span.from.revision > last.to.revision {
                        fill(own, Gap::unrecorded(last.to, span.from), &self.query, visit).await?;
                    } else {
                        visit(Item::Gap(Gap::replaced(last.to.into(), span.from.into())))?;
                    }
                }
                _ => {}
            }
            if span.to.revision >= skipped {
                shown = Some(span);
            }
            if span.to.revision > skipped && reaches(span.to, since) && !has_passed(span.from, until) {
                let reuses = |later: &Run| {
                    later.span.from.time > span.to.time && later.span.from.revision < span.to.revision
                };
                let is_former =
                    self.chains.runs[n + 1..].iter().any(reuses) || (retained.is_some() && own.is_none());
                visit(Item::Begin { cluster: run.cluster.clone(), is_former })?;
                self.read_run(run, skipped, own, visit).await?;
            }
        }
        Ok(())
    }

    /// The last revision before the query's beginning, and the segment that has the next.
    async fn find_start(&self, run: &Run) -> Result<(i64, u64), Failure> {
        let folder = &*self.folder;
        let (revision, latest) = match self.query.since {
            Target::Time(since) if since > run.span.from.time => {
                let number = run.find(folder, since, |end| end.time >= since).await?;
                let marks = match search::header(folder, &run.chain, number).await {
                    Err(Failure::Permanent(_)) => return Ok((0, number)),
                    header => header?.marks,
                };
                let before = marks.iter().rfind(|(time, _)| *time <= since.0);
                (before.map_or(0, |(_, revision)| *revision), number)
            }
            Target::Revision(since) => (since - 1, u64::MAX),
            _ => return Ok((0, *run.numbers.start())),
        };
        // After a recorder was away, the writes are in segments before the one with the next time.
        Ok((revision, run.find(folder, Time(0), |end| end.revision > revision).await?.min(latest)))
    }

    /// Revisions up to `skipped` are left out.
    async fn read_run<E: From<Failure>>(
        &self,
        run: &Run,
        skipped: i64,
        retained: Option<&Retained<'_>>,
        visit: &mut impl FnMut(Item) -> Result<(), E>,
    ) -> Result<(), E> {
        let (start, first) = self.find_start(run).await?;
        // Tasks, so that downloads go on while a segment is visited.
        let download = |number: u64| {
            let (folder, chain) = (self.folder.clone(), run.chain.clone());
            tokio::spawn(async move { search::segment(&*folder, &chain, number).await })
        };
        let open = |downloaded: Result<Result<Segment, Failure>, JoinError>| {
            let identities = self.identities.clone();
            spawn_blocking(move || {
                let segment = downloaded.map_err(|error| Failure::Transient(error.to_string()))??;
                Ok::<_, Failure>((segment.open(&identities), segment.header))
            })
        };
        let mut segments =
            stream::iter(first..=*run.numbers.end()).map(download).buffered(PARALLEL).map(open).buffered(2);
        let reader = Reader { query: &self.query, start: start.max(skipped) };
        let (mut reached, mut damage) = (None::<Point>, None);
        while let Some(segment) = segments.next().await {
            let (opened, header) = match segment.map_err(|error| Failure::Transient(error.to_string()))? {
                Err(Failure::Permanent(why)) => {
                    damage.get_or_insert(why);
                    continue;
                }
                segment => segment?,
            };
            let (span, from) = (header.span(), reached.unwrap_or(run.span.from));
            // An idle cluster's segments have no writes, and are not missed.
            if let Some(why) = damage.take().filter(|_| from.revision < header.after) {
                fill(retained, Gap { why, ..Gap::unrecorded(from, span.from) }, &self.query, visit).await?;
            }
            if has_passed(Point { revision: header.after + 1, ..span.from }, self.query.until) {
                return Ok(());
            }
            let refused = |why: String| search::unusable(&*self.folder, &run.chain, header.number, &why);
            reader.visit(&header, opened.map_err(refused)?.0, visit)?;
            reached = Some(span.to);
        }
        let from = reached.unwrap_or(run.span.from);
        let Some(why) = damage else { return Ok(()) };
        fill(retained, Gap { why, ..Gap::unrecorded(from, run.span.to) }, &self.query, visit).await
    }
}

/// Turns the changes of one segment after the other into items.
struct Reader<'a> {
    query: &'a Query,
    /// Revisions up to this one are left out.
    start: i64,
}

impl Reader<'_> {
    fn visit<E>(
        &self,
        header: &Header,
        changes: Vec<Change>,
        visit: &mut impl FnMut(Item) -> Result<(), E>,
    ) -> Result<(), E> {
        let marks =
            Vec::from_iter(header.marks.iter().map(|&(time, revision)| Point { revision, time: Time(time) }));
        for (from, to) in marks.iter().zip(marks.iter().skip(1)) {
            let has_writes = to.revision > from.revision.max(self.start);
            if has_writes && to.time.since(from.time) > PRECISION && !has_passed(*from, self.query.until) {
                let why = format!(
                    "the recorder was away, so revisions {} to {} show the earliest time that they can have",
                    from.revision + 1,
                    to.revision
                );
                visit(Item::Gap(Gap {
                    from: (*from).into(),
                    to: (*to).into(),
                    kind: GapKind::Untimed,
                    why,
                }))?;
            }
        }
        for Change { event, pair, .. } in changes {
            let revision = pair.mod_revision;
            if revision <= self.start || !self.query.selection.contains(&pair.key) {
                continue;
            }
            let time = marks[marks.partition_point(|mark| mark.revision < revision).saturating_sub(1)].time;
            if !has_passed(Point { revision, time }, self.query.until) {
                visit(Item::Write(Write::new(
                    Pair::decode(event.pair).unwrap_or_default(),
                    event.deleted,
                    Some(time),
                )))?;
            }
        }
        Ok(())
    }
}
