//! Finds the segments in a folder. A chain is what one recorder after the other has written without a gap. Its segments are
//! numbered, so a few pages of a listing and a few headers show what it has.

use std::{collections::BTreeMap, ops::RangeInclusive, time::Duration};

use etcd_operator_core::{
    kinds::windows::{Point, Span},
    time::Time,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::{
    numbers::{self, MARKED, Numbers},
    search::{self, MISSING, nearest, unusable},
};
use crate::{
    failure::Failure,
    location::{Folder, PAGE, PARALLEL},
    segment::{self, FOLDER},
    time,
};

/// How a chain's name begins.
const START: &str = "%Y%m%dT%H%M%S%.3fZ";
/// Stores refuse requests from a clock that differs more from theirs.
const SKEW: Duration = Duration::from_secs(900);

/// The name of a chain that begins now. Names sort by time.
pub(crate) fn name(timeline: &str) -> String {
    format!("{}-{timeline}", time::to_date(time::now()).strftime(START))
}

/// When the chain began.
pub(crate) fn start(chain: &str) -> Option<Time> {
    time::parse_utc(START, chain.split('-').next()?)
}

/// The names of all chains, oldest first.
pub(crate) async fn names(folder: &dyn Folder) -> Result<Vec<String>, Failure> {
    let listed = folder.list(FOLDER).await?;
    let mut names: Vec<String> =
        listed.iter().filter_map(|found| found.path.strip_suffix('/')).map(str::to_owned).collect();
    // Users make copies, such as `Copy of <chain>` and `<chain>.bak`.
    names.retain(|name| start(name).is_some());
    names.sort_unstable();
    names.dedup_by(|name, chain| name.starts_with(&*chain) && !timeline(chain).is_empty());
    Ok(names)
}

pub(crate) fn timeline(chain: &str) -> &str {
    chain.split_once('-').map_or("", |(_, timeline)| timeline)
}

/// Segments of one chain with consecutive revisions.
#[derive(Debug, Clone)]
pub(crate) struct Run {
    pub(crate) chain: String,
    pub(crate) numbers: RangeInclusive<u64>,
    /// namespace/name of the EtcdCluster.
    pub(crate) cluster: String,
    pub(crate) span: Span,
    /// Whether its first segments cannot be read. `span` begins after them.
    pub(crate) hides_start: bool,
}

#[derive(Default)]
pub(crate) struct Chains {
    /// Oldest first.
    pub(crate) runs: Vec<Run>,
    /// Each chain that cannot be followed somewhere, and a sentence that says where.
    pub(crate) breaks: Vec<(String, String)>,
    /// Of the newest chain of each timeline.
    ends: BTreeMap<String, End>,
}

/// The last segment of a chain.
struct End {
    stored: Time,
    /// It hides how far the chain went.
    damage: Option<String>,
}

impl Chains {
    /// Reads these chains. A missing segment shows if it is among the last `checked` of its chain.
    pub(crate) async fn read(folder: &dyn Folder, names: &[String], checked: u64) -> Result<Self, Failure> {
        let reads: Vec<_> = names.iter().map(|chain| Self::of_one(folder, chain, checked)).collect();
        let (mut reads, mut all) = (stream::iter(reads).buffered(PARALLEL), Self::default());
        while let Some(one) = reads.try_next().await? {
            all.runs.extend(one.runs);
            all.breaks.extend(one.breaks);
            all.ends.extend(one.ends);
        }
        Ok(all)
    }

    async fn of_one(folder: &dyn Folder, chain: &str, checked: u64) -> Result<Self, Failure> {
        let Numbers { ranges, stored } = Numbers::read(folder, chain, checked).await?;
        let (mut found, mut missing) = (Self::default(), None);
        for (first, last) in ranges.into_iter().map(RangeInclusive::into_inner) {
            let (end, damage) = nearest(folder, chain, last, first).await?;
            let mut hidden = None;
            if let Some(end) = end {
                let start;
                (start, hidden) = nearest(folder, chain, first, end.number).await?;
                let span = Span { from: start.as_ref().unwrap_or(&end).span().from, ..end.span() };
                let (numbers, hides_start) = (first..=end.number, hidden.is_some());
                match found.runs.last_mut().filter(|run| run.span.to.revision == span.from.revision) {
                    // The segments between the two had no writes.
                    Some(run) => {
                        (run.numbers, run.span.to) = (*run.numbers.start()..=end.number, span.to);
                        (missing, hidden) = (None, None);
                    }
                    None => found.runs.push(Run {
                        numbers,
                        chain: end.chain,
                        cluster: end.cluster,
                        span,
                        hides_start,
                    }),
                }
            }
            let breaks = [&missing, &hidden, &damage].into_iter().flatten();
            found.breaks.extend(breaks.map(|why| (chain.to_owned(), why.to_string())));
            found.ends.insert(
                timeline(chain).to_owned(),
                End { stored, damage: damage.map(|why| why.to_string()) },
            );
            missing = Some(unusable(folder, chain, last + 1, MISSING));
        }
        Ok(found)
    }

    /// What is wrong with the last segment of this timeline.
    pub(crate) fn damaged_end(&self, timeline: &str) -> Option<String> {
        self.ends.get(timeline)?.damage.clone()
    }

    /// The same for any timeline that may have writes after `time`.
    pub(crate) fn damaged_since(&self, time: Time) -> Option<String> {
        // A store may know only whole seconds.
        self.ends
            .values()
            .filter(|end| end.stored + Duration::from_secs(1) > time)
            .find_map(|end| end.damage.clone())
    }

    /// Drops the chains of other clusters. One without a whole header may be anyone's, and stays.
    pub(crate) fn retain(&mut self, is_wanted: impl Fn(&Run) -> bool) {
        for run in self.runs.extract_if(.., |run| !is_wanted(run)) {
            self.ends.remove(timeline(&run.chain));
            self.breaks.retain(|(chain, _)| *chain != run.chain);
        }
    }
}

impl Run {
    pub(crate) fn is_of(&self, wanted: &str) -> bool {
        timeline(&self.chain) == wanted
    }

    /// See [`search::find`]. The last segment if none reaches the point.
    pub(crate) async fn find(
        &self,
        folder: &dyn Folder,
        earliest: Time,
        reaches: impl Fn(Point) -> bool,
    ) -> Result<u64, Failure> {
        let (first, last) = self.numbers.clone().into_inner();
        Ok(search::find(folder, &self.chain, first..last + 1, earliest, reaches).await?.min(last))
    }
}

/// Deletes the segments of a timeline that end before `keep`, oldest first. Returns how many. Those that the store
/// keeps hold up no other, and are tried again next time. It fails if the store keeps all, or a whole page of them.
pub(crate) async fn prune(folder: &dyn Folder, of: &str, keep: Point) -> Result<u64, Failure> {
    let (mut count, mut stays, earliest) = (0, None, Time(0) + keep.time.since(Time(0) + SKEW));
    for chain in
        names(folder).await?.iter().filter(|chain| timeline(chain) == of && start(chain) < Some(keep.time))
    {
        let numbers = Numbers::read(folder, chain, 0).await?;
        let mut from = numbers.ranges.first().map_or(0, |range| *range.start());
        // A cluster that has gone back stores lower revisions at a later time.
        let is_needed = |end: Point| end >= keep || end.time >= keep.time;
        let kept = search::find(folder, chain, from..numbers.next(), earliest, is_needed).await?;
        let remove = async |(number, _): (u64, Time)| {
            if let Some(marker) = numbers::marker(chain, number).filter(|_| number.is_multiple_of(MARKED)) {
                let _ = folder.remove(&marker).await;
            }
            folder.remove(&segment::path(chain, number)).await
        };
        while from < kept {
            let mut page = numbers::page(folder, chain, from).await?;
            from = page.last().map_or(kept, |(last, _)| last + 1);
            page.retain(|(number, _)| *number < kept);
            let results: Vec<_> = stream::iter(page).map(&remove).buffered(PARALLEL).collect().await;
            let removed = results.iter().flatten().count() as u64;
            if removed == 0 && results.len() >= PAGE {
                results.into_iter().collect::<Result<(), _>>()?;
            } else {
                stays = stays.or(results.into_iter().find_map(Result::err));
            }
            count += removed;
        }
    }
    stays.filter(|_| count == 0).map_or(Ok(count), Err)
}
