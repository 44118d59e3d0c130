//! The slow operator: with `ETCD_OPERATOR_SLOW_WRITES=SEED`, each write starts up to three seconds late. A test that assumes an
//! order between two writes then fails on any machine.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::{LazyLock, Mutex, PoisonError},
    time::Duration,
};

/// The Lease is checked before the delay, so this must stay well below the timeout of a write.
const LONGEST: Duration = Duration::from_secs(3);

static SEED: LazyLock<Result<Option<u64>, String>> =
    LazyLock::new(|| parse(&std::env::var("ETCD_OPERATOR_SLOW_WRITES").unwrap_or_default()));
/// The number of writes so far, by their name.
static WRITES: Mutex<BTreeMap<&str, u64>> = Mutex::new(BTreeMap::new());

fn parse(text: &str) -> Result<Option<u64>, String> {
    let seed = (!text.is_empty()).then(|| text.parse()).transpose();
    seed.map_err(|_| format!("ETCD_OPERATOR_SLOW_WRITES: {text:?} is not a seed. Use a whole number"))
}

pub(crate) fn check() -> Result<(), String> {
    SEED.clone().map(drop)
}

pub(crate) async fn delay(write: &'static str) {
    let Ok(Some(seed)) = *SEED else { return };
    let nth = {
        let mut writes = WRITES.lock().unwrap_or_else(PoisonError::into_inner);
        *writes.entry(write).and_modify(|count| *count += 1).or_default()
    };
    tokio::time::sleep(length(seed, write, nth)).await;
}

/// Independent of other kinds of writes, so that a seed repeats its delays however the actors interleave.
fn length(seed: u64, write: &str, nth: u64) -> Duration {
    let mut hasher = DefaultHasher::new();
    (seed, write, nth).hash(&mut hasher);
    let share = f64::from(hasher.finish() as u32) / f64::from(u32::MAX);
    // Squared: a race needs one late write among quick ones.
    LONGEST.mul_f64(share * share)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_repeats_its_delays_and_they_range_from_none_to_the_longest() {
        let delays = |seed| Vec::from_iter((0..200).map(|nth| length(seed, "create-pod", nth)));
        assert_eq!(delays(1), delays(1));
        assert_ne!(delays(1), delays(2));
        assert!(delays(1).iter().min().unwrap() < &(LONGEST / 100));
        assert!((LONGEST * 9 / 10..=LONGEST).contains(delays(1).iter().max().unwrap()));
    }

    #[test]
    fn only_a_number_is_a_seed() {
        assert_eq!((parse(""), parse("0")), (Ok(None), Ok(Some(0))));
        assert!(parse("true").is_err());
    }
}
