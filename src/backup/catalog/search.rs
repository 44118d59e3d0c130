//! Reads single segments, and searches a chain in which any may be missing, damaged or archived.

use std::ops::Range;

use bytes::Bytes;
use etcd_operator_core::{kinds::windows::Point, time::Time};

use super::numbers;
use crate::{
    failure::Failure,
    location::Folder,
    segment::{self, HEAD, Header, Segment},
};

pub(super) const MISSING: &str = "it is missing";

/// Bytes that are read of a file without asking its header. A segment is sealed at 4 MiB, after a whole revision.
const ORDINARY: usize = 8 << 20;

pub(crate) fn unusable(folder: &dyn Folder, chain: &str, number: u64, why: &str) -> Failure {
    Failure::Permanent(format!("{}{} cannot be restored: {why}", folder.uri(), segment::path(chain, number)))
}

fn in_place(header: &Header, chain: &str, number: u64) -> Result<(), &'static str> {
    let stayed = header.chain == chain && header.number == number;
    if stayed { Ok(()) } else { Err("it is another segment under this name") }
}

/// A failure is permanent if the segment is missing, damaged or archived.
pub(crate) async fn header(folder: &dyn Folder, chain: &str, number: u64) -> Result<Header, Failure> {
    let head = folder.get(&segment::path(chain, number), HEAD).await?;
    let header = head.ok_or(MISSING).and_then(|head| Header::parse(&head));
    let header = header.and_then(|(header, _)| in_place(&header, chain, number).map(|()| header));
    header.map_err(|why| unusable(folder, chain, number, why))
}

/// The file of a segment, unless it is missing or larger than its header allows.
async fn read(folder: &dyn Folder, path: &str) -> Result<Result<Bytes, &'static str>, Failure> {
    let mut limit = ORDINARY;
    loop {
        let Some(file) = folder.get(path, limit + 1).await? else { return Ok(Err(MISSING)) };
        if file.len() <= limit {
            return Ok(Ok(file));
        }
        limit = match Header::parse(&file).map(|(header, _)| header.largest_file()) {
            Ok(largest) if file.len() <= largest => largest,
            Ok(_) => return Ok(Err("it is far larger than its header says, so it was damaged")),
            Err(why) => return Ok(Err(why)),
        };
    }
}

/// Like [`header`], for the whole file.
pub(crate) async fn segment(folder: &dyn Folder, chain: &str, number: u64) -> Result<Segment, Failure> {
    let found = read(folder, &segment::path(chain, number)).await?.and_then(|file| Segment::parse(&file));
    let found = found.and_then(|found| in_place(&found.header, chain, number).map(|()| found));
    match found {
        Ok(found) => Ok(found),
        Err(why) => {
            let before = header(folder, chain, number.saturating_sub(1)).await.ok().filter(|_| number > 0);
            let remedy = before.map(|before| format!(". Revisions up to {} do not need it", before.last));
            Err(unusable(folder, chain, number, &format!("{why}{}", remedy.unwrap_or_default())))
        }
    }
}

/// The header that ends the unreadable segments at `from`, in the direction of `to`. Also what is wrong with the last of them, or
/// with `from` if none can be read.
pub(crate) async fn nearest(
    folder: &dyn Folder,
    chain: &str,
    from: u64,
    to: u64,
) -> Result<(Option<Header>, Option<Failure>), Failure> {
    let (mut low, mut high, mut found, mut damage) = (0, from.abs_diff(to) + 1, None, Vec::new());
    while low < high {
        let distance = if found.is_some() { u64::midpoint(low, high) } else { (low + low / 2).min(high - 1) };
        match header(folder, chain, if from < to { from + distance } else { from - distance }).await {
            Err(failure @ Failure::Permanent(_)) => {
                low = distance + 1;
                damage.push(failure);
            }
            header => (high, found) = (distance, Some(header?)),
        }
    }
    let damage = if found.is_some() { damage.pop() } else { damage.into_iter().next() };
    Ok((found, damage))
}

/// The number of the first segment whose end `reaches` a point, or the end of `numbers`. An unreadable segment that might be
/// the answer is the answer, unless it was stored before `earliest`.
pub(super) async fn find(
    folder: &dyn Folder,
    chain: &str,
    numbers: Range<u64>,
    earliest: Time,
    reaches: impl Fn(Point) -> bool,
) -> Result<u64, Failure> {
    let (mut low, mut high) = (numbers.start, numbers.end);
    while low < high {
        // Most targets are in the last segment.
        let probe = if high == numbers.end { high - 1 } else { low.midpoint(high) };
        let found = match header(folder, chain, probe).await {
            Err(Failure::Permanent(_)) => {
                let page = numbers::page(folder, chain, probe).await?;
                if let Some((early, _)) = page.iter().take_while(|(_, stored)| *stored < earliest).last() {
                    low = high.min(early + 1);
                    continue;
                }
                match page.iter().find(|(number, _)| (probe + 1..high).contains(number)) {
                    Some((next, _)) => nearest(folder, chain, *next, high - 1).await?.0,
                    None => None,
                }
            }
            header => Some(header?),
        };
        match found {
            Some(header) if !reaches(header.span().to) => low = header.number + 1,
            Some(header) if !reaches(header.span().from) => return Ok(header.number),
            Some(header) => high = header.number,
            None => high = probe,
        }
    }
    Ok(low)
}
