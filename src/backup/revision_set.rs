//! Revisions as a user writes them: `8125`, `8125-8127`, or several with commas between.

use std::{fmt, ops::RangeInclusive, str::FromStr};

/// From this many digits on, the end of a range may leave out the digits that it shares with the start. A restore or a recovery
/// leaves revisions of 16 digits.
const LONG: usize = 10;

/// Ranges of revisions, in order and apart.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RevisionSet(Vec<RangeInclusive<i64>>);

impl RevisionSet {
    /// 0 if it is empty.
    pub fn first(&self) -> i64 {
        self.0.first().map_or(0, |range| *range.start())
    }

    /// 0 if it is empty.
    pub fn last(&self) -> i64 {
        self.0.last().map_or(0, |range| *range.end())
    }

    pub(crate) fn join(self, other: &Self) -> Self {
        self.0.into_iter().chain(other.0.iter().cloned()).collect()
    }

    pub(crate) fn count_ranges(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn contains(&self, revision: i64) -> bool {
        let at = self.0.partition_point(|range| *range.end() < revision);
        self.0.get(at).is_some_and(|range| range.contains(&revision))
    }
}

impl FromIterator<RangeInclusive<i64>> for RevisionSet {
    fn from_iter<I: IntoIterator<Item = RangeInclusive<i64>>>(ranges: I) -> Self {
        let mut ranges = Vec::from_iter(ranges);
        ranges.sort_by_key(|range| *range.start());
        ranges.dedup_by(|later, earlier| {
            let touches = *later.start() - 1 <= *earlier.end();
            if touches {
                *earlier = *earlier.start()..=*earlier.end().max(later.end());
            }
            touches
        });
        Self(ranges)
    }
}

fn parse_range(text: &str) -> Result<RangeInclusive<i64>, String> {
    let (start, end) = text.split_once('-').unwrap_or((text, text));
    let shared =
        start.get(..start.len().saturating_sub(end.len())).filter(|_| start.len() >= LONG && !end.is_empty());
    match (start.parse::<i64>(), format!("{}{end}", shared.unwrap_or_default()).parse::<i64>()) {
        (Ok(start), Ok(end)) if start > end => Err(format!("{text} ends before it begins")),
        (Ok(start), Ok(end)) if start > 0 => Ok(start..=end),
        _ => {
            Err("write a revision such as 8125, or a range such as 8125-8127. The history shows them"
                .to_owned())
        }
    }
}

impl FromStr for RevisionSet {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        text.split(',').map(str::trim).map(parse_range).collect()
    }
}

impl fmt::Display for RevisionSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, range) in self.0.iter().enumerate() {
            write!(f, "{}{}", if n == 0 { "" } else { "," }, range.start())?;
            if range.start() < range.end() {
                let (start, end) = (range.start().to_string(), range.end().to_string());
                let shared = start.bytes().zip(end.bytes()).take_while(|(a, b)| a == b).count();
                let is_long = start.len() >= LONG && start.len() == end.len();
                write!(f, "-{}", &end[if is_long { shared.min(end.len() - 4) } else { 0 }..])?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_printed_is_read_again() {
        for (typed, printed, last) in [
            ("8125", "8125", 8_125),
            ("9, 3-5,6,4", "3-6,9", 9),
            ("1797586860008125-1797586860008127", "1797586860008125-8127", 1_797_586_860_008_127),
            ("1797586860099999-100001", "1797586860099999-100001", 1_797_586_860_100_001),
        ] {
            let set: RevisionSet = typed.parse().unwrap();
            assert_eq!(
                (set.to_string(), set.last(), printed.parse()),
                (printed.to_owned(), last, Ok(set.clone()))
            );
            assert!(set.contains(last) && !set.contains(7));
        }
        for bad in ["", "0", "-5", "5-", "100-99", "10m", "db", "1797586860008125-", "ééééééééééé-1"]
        {
            assert!(bad.parse::<RevisionSet>().is_err(), "{bad}");
        }
    }
}
