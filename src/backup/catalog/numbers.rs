//! Which segments a chain has, without listing all of them.
//!
//! Stores list in ascending order only. So the recorder leaves an empty marker for every 500th segment, numbered downwards, and the
//! first marker is near the chain's end. A marker is only a hint: without one, the end is found by bisection.

use std::ops::RangeInclusive;

use bytes::Bytes;
use etcd_operator_core::time::Time;

use crate::{
    failure::Failure,
    location::{Folder, PAGE, numbered},
    segment::FOLDER,
};

/// Segments from one marker to the next. Half a page, so that one page has all after the last marker.
pub(crate) const MARKED: u64 = PAGE as u64 / 2;
/// The highest number of twelve digits.
const HIGHEST: u64 = 999_999_999_999;

fn markers(chain: &str) -> String {
    format!("catalog/markers-v1/{chain}")
}

/// The path of the last marker up to this segment. None if that is in the first page.
pub(crate) fn marker(chain: &str, number: u64) -> Option<String> {
    let name = numbered(HIGHEST.saturating_sub(number / MARKED * MARKED));
    (number >= PAGE as u64).then(|| format!("{}/{name}", markers(chain)))
}

/// Notes that the chain has reached this segment.
pub(crate) async fn mark(folder: &dyn Folder, chain: &str, number: u64) {
    if let Some(path) = marker(chain, number) {
        let _ = folder.create(&path, Bytes::new()).await;
    }
}

/// The next segments from the number `from` on, and when each was stored.
pub(crate) async fn page(folder: &dyn Folder, chain: &str, from: u64) -> Result<Vec<(u64, Time)>, Failure> {
    folder.page(&format!("{FOLDER}/{chain}"), from).await
}

/// The numbers of a chain's segments.
#[derive(Default)]
pub(super) struct Numbers {
    /// Ascending. Segments that were not listed count as present.
    pub(super) ranges: Vec<RangeInclusive<u64>>,
    /// When the last was stored.
    pub(super) stored: Time,
}

impl Numbers {
    /// Lists the first page, the last page, and at least the last `checked` segments.
    pub(super) async fn read(folder: &dyn Folder, chain: &str, checked: u64) -> Result<Self, Failure> {
        let (mut numbers, mut listed) = (Self::default(), page(folder, chain, 0).await?);
        numbers.add(&listed, false);
        if listed.len() < PAGE {
            return Ok(numbers);
        }
        listed = last_page(folder, chain, numbers.next()).await?;
        let Some(((first, _), (last, _))) = listed.first().zip(listed.last()) else { return Ok(numbers) };
        let from = last.saturating_sub(checked).max(numbers.next());
        if from < *first {
            listed = page(folder, chain, from).await?;
        }
        numbers.add(&listed, from > numbers.next());
        while listed.len() == PAGE {
            listed = page(folder, chain, numbers.next()).await?;
            numbers.add(&listed, false);
        }
        Ok(numbers)
    }

    /// The number after the last.
    pub(super) fn next(&self) -> u64 {
        self.ranges.last().map_or(0, |range| range.end() + 1)
    }

    /// `skipped` is whether the segments before this page were not listed.
    fn add(&mut self, page: &[(u64, Time)], mut skipped: bool) {
        for &(number, stored) in page {
            match self.ranges.last_mut() {
                Some(range) if skipped || range.end() + 1 == number => *range = *range.start()..=number,
                _ => self.ranges.push(number..=number),
            }
            (self.stored, skipped) = (self.stored.max(stored), false);
        }
    }
}

/// The last segments. Empty if there are none from `low` on.
async fn last_page(folder: &dyn Folder, chain: &str, mut low: u64) -> Result<Vec<(u64, Time)>, Failure> {
    let markers = folder.page(&markers(chain), 0).await.unwrap_or_default();
    let mut probe = markers.first().map_or(low, |(inverse, _)| low.max(HIGHEST - inverse));
    let (mut found, mut high, mut step) = (Vec::new(), HIGHEST + 1, PAGE as u64);
    while low < high {
        let listed = page(folder, chain, probe).await?;
        match listed.last() {
            None => high = probe,
            Some(_) if listed.len() < PAGE => return Ok(listed),
            Some(&(last, _)) => (low, found) = (last + 1, listed),
        }
        step = step.saturating_mul(4);
        probe = if high < low + PAGE as u64 { low } else { low.midpoint(high).min(low.saturating_add(step)) };
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{catalog::chains, location, settings::Settings};

    #[tokio::test]
    async fn the_stored_marker_of_format_1_is_found() {
        let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/stored/e0040595/backups");
        let settings = Settings::of_directory(sample);
        let folder = location::folder(&settings).await.unwrap();
        let chain = chains::names(&*folder).await.unwrap().remove(0);
        let found = folder.page(&markers(&chain), 0).await.unwrap();
        assert_eq!(Vec::from_iter(found.iter().map(|(inverse, _)| HIGHEST - inverse)), [1_000]);
    }
}
