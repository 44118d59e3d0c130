//! Finds the segments in a folder. A chain is what one recorder after the other has written without a gap. Its segments are
//! numbered, so the listing shows where one is missing, and a few headers show the rest.

use std::{collections::BTreeMap, ops::RangeInclusive, time::Duration};

use etcd_operator_core::{
    kinds::windows::{Point, Span},
    time::Time,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::{
    failure::Failure,
    location::{Folder, Listed, PARALLEL},
    segment::{self, FOLDER, HEAD, Header, Segment},
    time,
};

/// How many damaged segments in a row are skipped in search of a header.
const SKIPPED: usize = 8;

/// The name of a chain that begins now. Names sort by time.
pub(crate) fn name(timeline: &str) -> String {
    format!("{}-{timeline}", time::to_date(time::now()).format("%Y%m%dT%H%M%S%.3fZ"))
}

fn timeline(chain: &str) -> &str {
    chain.split_once('-').map_or("", |(_, timeline)| timeline)
}

/// Consecutive segments of one chain.
#[derive(Debug, Clone)]
pub(crate) struct Run {
    pub(crate) chain: String,
    pub(crate) numbers: RangeInclusive<u64>,
    /// namespace/name of the EtcdCluster.
    pub(crate) cluster: String,
    pub(crate) span: Span,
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
    pub(crate) async fn read(folder: &dyn Folder) -> Result<Self, Failure> {
        let mut chains = BTreeMap::<String, (Vec<u64>, Time)>::new();
        let mut add = |file: Listed| {
            if let Some((chain, number)) = file.path.split_once('/')
                && let Ok(number) = number.parse::<u32>()
            {
                let (numbers, stored) = chains.entry(chain.to_owned()).or_default();
                numbers.push(number.into());
                *stored = file.modified.max(*stored);
            }
        };
        folder.list(Some(FOLDER), &mut add).await?;
        let mut found = Self::default();
        for (chain, (mut numbers, stored)) in chains {
            numbers.sort_unstable();
            let mut expected = None;
            for run in numbers.chunk_by(|a, b| a + 1 == *b) {
                if let Some(missing) = expected {
                    found
                        .breaks
                        .push((chain.clone(), unusable(folder, &chain, missing, MISSING).to_string()));
                }
                expected = run.last().map(|last| last + 1);
                found.add(folder, &chain, run, stored).await?;
            }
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
    pub(crate) fn retain(&mut self, is_wanted: impl Fn(&str) -> bool) {
        for run in self.runs.extract_if(.., |run| !is_wanted(&run.cluster)) {
            self.ends.remove(timeline(&run.chain));
            self.breaks.retain(|(chain, _)| *chain != run.chain);
        }
    }

    async fn add(
        &mut self,
        folder: &dyn Folder,
        chain: &str,
        numbers: &[u64],
        stored: Time,
    ) -> Result<(), Failure> {
        let (last, damage) = first_header(folder, chain, numbers.iter().rev().copied()).await?;
        let damage = damage.map(|damage| damage.to_string());
        self.breaks.extend(damage.clone().map(|damage| (chain.to_owned(), damage)));
        self.ends.insert(timeline(chain).to_owned(), End { stored, damage });
        let Some(last) = last else { return Ok(()) };
        let first =
            first_header(folder, chain, numbers.iter().copied()).await?.0.unwrap_or_else(|| last.clone());
        let span = Span { from: first.span().from, ..last.span() };
        self.runs.push(Run {
            numbers: first.number..=last.number,
            chain: last.chain,
            cluster: last.cluster,
            span,
        });
        Ok(())
    }
}

const MISSING: &str = "it is missing";

pub(crate) fn unusable(folder: &dyn Folder, chain: &str, number: u64, why: &str) -> Failure {
    Failure::Permanent(format!("{}{} cannot be restored: {why}", folder.uri(), segment::path(chain, number)))
}

fn in_place(header: &Header, chain: &str, number: u64) -> Result<(), &'static str> {
    let stayed = header.chain == chain && header.number == number;
    if stayed { Ok(()) } else { Err("it is another segment under this name") }
}

/// A failure is permanent if the segment is missing or damaged.
async fn header(folder: &dyn Folder, chain: &str, number: u64) -> Result<Header, Failure> {
    let head = folder.get(&segment::path(chain, number), HEAD).await?;
    let header = head.ok_or(MISSING).and_then(|head| Header::parse(&head));
    let header = header.and_then(|(header, _)| in_place(&header, chain, number).map(|()| header));
    header.map_err(|why| unusable(folder, chain, number, why))
}

/// The same for the whole file.
pub(crate) async fn segment(folder: &dyn Folder, chain: &str, number: u64) -> Result<Segment, Failure> {
    let file = folder.get(&segment::path(chain, number), usize::MAX).await?;
    let found = file.ok_or(MISSING).and_then(|file| Segment::parse(&file));
    let found = found.and_then(|found| in_place(&found.header, chain, number).map(|()| found));
    found.map_err(|why| unusable(folder, chain, number, why))
}

/// The first header of `numbers` that is whole, and what is wrong with the one before it.
async fn first_header(
    folder: &dyn Folder,
    chain: &str,
    numbers: impl Iterator<Item = u64>,
) -> Result<(Option<Header>, Option<Failure>), Failure> {
    let mut damage = None;
    for number in numbers.take(SKIPPED) {
        match header(folder, chain, number).await {
            Err(failure @ Failure::Permanent(_)) => damage = Some(failure),
            header => return Ok((Some(header?), damage)),
        }
    }
    Ok((None, damage))
}

impl Run {
    pub(crate) fn is_of(&self, wanted: &str) -> bool {
        timeline(&self.chain) == wanted
    }

    /// The number of the first segment whose end `reaches` a point, or one more than the last. A damaged segment that might be
    /// the answer is the answer.
    pub(crate) async fn find(
        &self,
        folder: &dyn Folder,
        reaches: impl Fn(Point) -> bool,
    ) -> Result<u64, Failure> {
        let (mut low, mut high) = (*self.numbers.start(), self.numbers.end() + 1);
        while low < high {
            let middle = low.midpoint(high);
            match first_header(folder, &self.chain, middle..high).await?.0 {
                Some(header) if !reaches(header.span().to) => low = header.number + 1,
                _ => high = middle,
            }
        }
        Ok(low)
    }
}

/// Deletes the segments of `timeline` that end before `keep`, oldest first. Returns how many.
pub(crate) async fn prune(folder: &dyn Folder, timeline: &str, keep: Point) -> Result<u64, Failure> {
    let mut count = 0;
    for run in Chains::read(folder).await?.runs.iter().filter(|run| run.is_of(timeline)) {
        // A cluster that has gone back stores lower revisions at a later time.
        let obsolete =
            *run.numbers.start()..run.find(folder, |end| end >= keep || end.time >= keep.time).await?;
        count += obsolete.end - obsolete.start;
        let remove = async |number| folder.remove(&segment::path(&run.chain, number)).await;
        stream::iter(obsolete).map(&remove).buffered(PARALLEL).try_collect::<()>().await?;
    }
    Ok(count)
}
