//! When drifted labels and annotations that nothing relies on are repaired. Another controller may undo every repair, so
//! repairs back off: they must neither fill the log nor block other work.

use std::time::Duration;

use crate::{
    backoff::Backoff,
    time::Time,
    view::{MetadataDrift, Owned},
};

/// The delay after the first repair of an entry. It doubles with each further repair.
const FIRST_DELAY: Duration = Duration::from_secs(10);
/// An entry that stays right for longer than this is forgotten.
const MAX_DELAY: Duration = Duration::from_secs(3_600);

/// After this many applied repairs of one entry, another controller is assumed to keep changing it.
const CONTESTED_AFTER: u32 = 3;

/// The entries whose repair was tried. Not a map, because every member has one entry, and a map has room for eleven.
#[derive(Debug, Clone, Default)]
pub struct DriftRepairs(Vec<Repairs>);

#[derive(Debug, Clone)]
struct Repairs {
    entry: MetadataDrift,
    backoff: Backoff,
    not_before: Time,
    applied: u32,
    /// Whether the entry was part of the last repair that began.
    is_last: bool,
}

impl DriftRepairs {
    /// Whether this entry may be repaired now.
    pub fn is_due(&self, entry: &MetadataDrift, now: Time) -> bool {
        self.0.iter().all(|known| known.entry != *entry || now >= known.not_before)
    }

    /// The time until the first of these entries that is not due may be repaired.
    pub fn due_in(&self, entries: &[MetadataDrift], now: Time) -> Option<Duration> {
        let waiting = self.0.iter().filter(|known| now < known.not_before && entries.contains(&known.entry));
        waiting.map(|known| known.not_before.since(now)).min()
    }

    /// Records that the repair of these entries of `object` begins.
    pub fn begin(&mut self, object: Owned, due: &[MetadataDrift], now: Time) {
        self.0.retain_mut(|known| {
            known.is_last = false;
            now.since(known.not_before) < MAX_DELAY
        });
        for entry in due.iter().filter(|entry| entry.object == object) {
            let known = self.0.extract_if(.., |known| known.entry == *entry).next();
            let (mut backoff, applied) = known
                .map_or((Backoff::new(FIRST_DELAY, MAX_DELAY), 0), |known| (known.backoff, known.applied));
            let not_before = now + backoff.next_delay();
            self.0.push(Repairs { entry: entry.clone(), backoff, not_before, applied, is_last: true });
        }
    }

    /// Records that the last repair was applied. Returns an entry that another controller keeps changing, but only the
    /// first time.
    pub fn applied(&mut self) -> Option<MetadataDrift> {
        self.last().for_each(|known| known.applied = known.applied.saturating_add(1));
        self.last().find(|known| known.applied == CONTESTED_AFTER).map(|known| known.entry.clone())
    }

    /// Keeps the delay from growing after the last repair, which an unrelated write or overload has kept from being applied.
    pub fn missed(&mut self) {
        self.last().for_each(|known| known.backoff.take_back());
    }

    fn last(&mut self) -> impl Iterator<Item = &mut Repairs> {
        self.0.iter_mut().filter(|known| known.is_last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(object: Owned, entry: &str) -> MetadataDrift {
        MetadataDrift { object, entry: entry.into() }
    }

    /// How often an entry is repaired and reported in a day in which every repair is undone at once.
    fn a_day_of_rewriting() -> (usize, usize) {
        let (mut drift_repairs, all) = (DriftRepairs::default(), [entry(Owned::Pod, "label team=a")]);
        let (mut repairs, mut reported) = (0, 0);
        for now in (0..86_400).map(|s| Time(s * 1_000)).filter(|now| now.0 % 5_000 == 0) {
            if drift_repairs.is_due(&all[0], now) {
                repairs += 1;
                drift_repairs.begin(Owned::Pod, &all, now);
                reported += usize::from(drift_repairs.applied().is_some());
            }
        }
        (repairs, reported)
    }

    #[test]
    fn what_another_controller_rewrites_is_repaired_ever_less_often_and_reported_once() {
        let (repairs, reported) = a_day_of_rewriting();
        assert!((24..40).contains(&repairs), "{repairs} repairs in a day");
        assert_eq!(reported, 1);
    }

    #[test]
    fn another_value_another_key_and_another_object_are_repaired_at_once() {
        let mut drift_repairs = DriftRepairs::default();
        let team = entry(Owned::Pod, "label team=a");
        drift_repairs.begin(Owned::Pod, std::slice::from_ref(&team), Time(0));
        assert!(!drift_repairs.is_due(&team, Time(9_999)) && drift_repairs.is_due(&team, Time(10_000)));
        for other in [
            entry(Owned::Pod, "label team=b"),
            entry(Owned::Pod, "label tier=a"),
            entry(Owned::Pvc, "label team=a"),
        ] {
            assert!(drift_repairs.is_due(&other, Time(1)), "{other:?}");
        }
    }

    #[test]
    fn repairs_that_lose_a_conflict_do_not_lengthen_the_delay() {
        let (mut drift_repairs, all) = (DriftRepairs::default(), [entry(Owned::Pvc, "another record")]);
        for now in (0..9).map(|n| Time(n * 10_000)) {
            assert!(drift_repairs.is_due(&all[0], now));
            drift_repairs.begin(Owned::Pvc, &all, now);
            drift_repairs.missed();
        }
    }

    #[test]
    fn an_occasional_edit_is_not_reported_as_contested() {
        let (mut drift_repairs, all) = (DriftRepairs::default(), [entry(Owned::Pdb, "no annotation note")]);
        for edit in 0..9 {
            let now = Time(edit * 4_000_000);
            assert!(drift_repairs.is_due(&all[0], now));
            drift_repairs.begin(Owned::Pdb, &all, now);
            assert_eq!(drift_repairs.applied(), None);
        }
        assert_eq!(drift_repairs.0.len(), 1);
    }
}
