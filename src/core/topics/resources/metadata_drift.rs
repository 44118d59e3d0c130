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

/// After this many repairs of one entry, another controller is assumed to keep changing it.
const CONTESTED_AFTER: u32 = 3;

/// The entries that were repaired, how often, and when each may be repaired again. Not a map, because every member has
/// one entry, and a map has room for eleven.
#[derive(Debug, Clone, Default)]
pub struct DriftRepairs(Vec<(MetadataDrift, Backoff, Time)>);

impl DriftRepairs {
    /// Whether this entry may be repaired now.
    pub fn is_due(&self, entry: &MetadataDrift, now: Time) -> bool {
        self.0.iter().all(|(known, _, not_before)| known != entry || now >= *not_before)
    }

    /// Records the repair of these entries of `object`. Returns an entry that another controller keeps changing, but only
    /// the first time.
    pub fn repaired<'a>(
        &mut self,
        object: Owned,
        due: &'a [MetadataDrift],
        now: Time,
    ) -> Option<&'a MetadataDrift> {
        self.0.retain(|(_, _, not_before)| now.since(*not_before) < MAX_DELAY);
        let mut contested = None;
        for entry in due.iter().filter(|entry| entry.object == object) {
            let known = self.0.extract_if(.., |(known, ..)| known == entry).next();
            let mut backoff = known.map_or(Backoff::new(FIRST_DELAY, MAX_DELAY), |(_, backoff, _)| backoff);
            let not_before = now + backoff.next_delay();
            contested = contested.or((backoff.failures() == CONTESTED_AFTER).then_some(entry));
            self.0.push((entry.clone(), backoff, not_before));
        }
        contested
    }

    /// Takes back the count of the last repair of `object`, which an unrelated write or overload has kept from being applied.
    pub fn missed(&mut self, object: Owned) {
        for (entry, backoff, _) in &mut self.0 {
            if entry.object == object && backoff.failures() < CONTESTED_AFTER {
                backoff.take_back();
            }
        }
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
                reported += usize::from(drift_repairs.repaired(Owned::Pod, &all, now).is_some());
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
        assert_eq!(drift_repairs.repaired(Owned::Pod, std::slice::from_ref(&team), Time(0)), None);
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
    fn repairs_that_lose_a_conflict_blame_nobody_and_do_not_lengthen_the_delay() {
        let (mut drift_repairs, all) = (DriftRepairs::default(), [entry(Owned::Pvc, "another record")]);
        for now in (0..9).map(|n| Time(n * 10_000)) {
            assert!(drift_repairs.is_due(&all[0], now));
            assert_eq!(drift_repairs.repaired(Owned::Pvc, &all, now), None);
            drift_repairs.missed(Owned::Pvc);
        }
    }

    #[test]
    fn an_occasional_edit_is_not_reported_as_contested() {
        let (mut drift_repairs, all) = (DriftRepairs::default(), [entry(Owned::Pdb, "no annotation note")]);
        for edit in 0..9 {
            let now = Time(edit * 4_000_000);
            assert!(drift_repairs.is_due(&all[0], now));
            assert_eq!(drift_repairs.repaired(Owned::Pdb, &all, now), None);
        }
        assert_eq!(drift_repairs.0.len(), 1);
    }
}
