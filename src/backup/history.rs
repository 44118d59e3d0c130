//! Reads the writes of a continuous backup in order, with their times.

pub mod groups;

use std::{collections::HashMap, sync::Arc};

use bytes::Bytes;
use etcd_operator_core::{
    kinds::windows::{Point, Span, Target},
    time::Time,
};
use futures::{StreamExt as _, stream};
use prost::Message as _;
use tokio::task::{JoinError, spawn_blocking};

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
    object::{Pair, RECORDS, is_terminating},
    segment::{Change, Header, Segment},
    settings::Settings,
};

/// Kubernetes objects whose deletion has begun, and that are remembered until it ends.
const MOST_TERMINATING: usize = 100_000;

/// Which writes are wanted.
#[derive(Debug, Clone)]
pub struct Query {
    /// Of keys that begin with this.
    pub prefix: Vec<u8>,
    /// From here on.
    pub since: Target,
    /// Up to here.
    pub until: Target,
}

/// A put or a deletion of one key.
#[derive(Debug, Clone)]
pub struct Write {
    /// When the cluster was last known not to have it. That is at most a second before, unless the recorder was away.
    pub time: Time,
    /// etcd's revision.
    pub revision: i64,
    /// The key.
    pub key: Bytes,
    /// None for a deletion.
    pub value: Option<Bytes>,
    /// 0 without a lease.
    pub lease: i64,
    /// Whether it puts a Kubernetes object whose deletion has begun.
    pub is_terminating: bool,
    /// The last point before it. For the deletion of a Kubernetes object, the last before that began.
    pub before: Point,
}

/// What a backup does not tell about the time between two points.
#[derive(Debug, Clone)]
pub struct Gap {
    /// The last point before it.
    pub from: Point,
    /// The first point after it.
    pub to: Point,
    /// What is unknown, as a sentence.
    pub why: String,
}

/// The next part of a history.
#[derive(Debug, Clone)]
pub enum Item {
    /// What follows is of this EtcdCluster, as namespace/name.
    Begin {
        /// The cluster.
        cluster: String,
        /// Whether a later cluster has used the same revisions, so that only times name these points.
        is_reused: bool,
    },
    /// A write that the query wants.
    Write(Write),
    /// A gap.
    Gap(Gap),
}

impl Item {
    /// None for any other item.
    pub fn write(&self) -> Option<&Write> {
        if let Self::Write(write) = self { Some(write) } else { None }
    }

    /// The same without the value. A write keeps its whole segment in memory otherwise.
    #[must_use]
    pub fn detached(self) -> Self {
        let Self::Write(write) = self else { return self };
        Self::Write(Write {
            key: write.key.to_vec().into(),
            value: write.value.map(|_| Bytes::new()),
            ..write
        })
    }
}

/// The part of a continuous backup that a query may need.
pub struct History {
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

impl History {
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

    /// Visits the items in order. It reads only the segments between the query's points.
    ///
    /// # Errors
    /// If the store fails, a segment cannot be decrypted, or `visit` fails. A missing or damaged segment is a [`Gap`].
    pub async fn read<E: From<Failure>>(
        &self,
        mut visit: impl FnMut(Item) -> Result<(), E>,
    ) -> Result<(), E> {
        let (since, until, mut shown) = (self.query.since, self.query.until, None::<Span>);
        for (n, run) in self.chains.runs.iter().enumerate() {
            let (span, mut skipped) = (run.span, 0);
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
                    let why = match is_same_history(&last) && span.from.revision > last.to.revision {
                        true => format!(
                            "revisions {} to {} are not recorded",
                            last.to.revision + 1,
                            span.from.revision
                        ),
                        false => "the cluster was restored, recovered or created again".to_owned(),
                    };
                    visit(Item::Gap(Gap { from: last.to, to: span.from, why }))?;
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
                let is_reused = self.chains.runs[n + 1..].iter().any(reuses);
                visit(Item::Begin { cluster: run.cluster.clone(), is_reused })?;
                self.read_run(run, skipped, &mut visit).await?;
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
        let mut reader =
            Reader { query: &self.query, start: start.max(skipped), terminating: HashMap::new() };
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
                visit(Item::Gap(Gap { from, to: span.from, why }))?;
            }
            if has_passed(Point { revision: header.after + 1, ..span.from }, self.query.until) {
                return Ok(());
            }
            let refused = |why: String| search::unusable(&*self.folder, &run.chain, header.number, &why);
            reader.visit(&header, opened.map_err(refused)?.0, visit)?;
            reached = Some(span.to);
        }
        let from = reached.unwrap_or(run.span.from);
        damage.map_or(Ok(()), |why| visit(Item::Gap(Gap { from, to: run.span.to, why })))
    }
}

/// Turns the changes of one segment after the other into items.
struct Reader<'a> {
    query: &'a Query,
    /// Revisions up to this one are left out.
    start: i64,
    /// For each Kubernetes object whose deletion has begun, the last point before that.
    terminating: HashMap<Vec<u8>, Point>,
}

impl Reader<'_> {
    fn visit<E>(
        &mut self,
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
                visit(Item::Gap(Gap { from: *from, to: *to, why }))?;
            }
        }
        for Change { event, pair, .. } in changes {
            let is_hidden = self.query.prefix.is_empty() && pair.key.starts_with(RECORDS.as_bytes());
            if is_hidden || !pair.key.starts_with(&self.query.prefix) {
                continue;
            }
            let (revision, key) = (pair.mod_revision, pair.key);
            let time = marks[marks.partition_point(|mark| mark.revision < revision).saturating_sub(1)].time;
            let value = (!event.deleted).then(|| Pair::decode(event.pair).unwrap_or_default().value);
            let (mut before, is_terminating) =
                (Point { revision: revision - 1, time }, value.as_deref().is_some_and(is_terminating));
            if is_terminating && self.terminating.len() < MOST_TERMINATING {
                self.terminating.entry(key.to_vec()).or_insert(before);
            } else if !is_terminating && !self.terminating.is_empty() {
                before = self.terminating.remove(&*key).filter(|_| event.deleted).unwrap_or(before);
            }
            if revision > self.start && !has_passed(Point { revision, time }, self.query.until) {
                visit(Item::Write(Write {
                    time,
                    revision,
                    key,
                    value,
                    lease: pair.lease,
                    is_terminating,
                    before,
                }))?;
            }
        }
        Ok(())
    }
}
