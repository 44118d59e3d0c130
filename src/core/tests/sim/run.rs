//! Runs many schedules on all cores, and reports seeds, counts and failures.

use std::{
    ops::Range,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};

use super::{coverage::Coverage, schedule};

/// The number of general schedules unless `SIM_SCHEDULES` sets it.
const SHORT: u64 = 500;

/// With this many general schedules, each family runs enough of its own to hit all that it expects.
const FULL: u64 = 10_000;

/// A number from the environment.
pub(crate) fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// The number of general schedules.
pub(crate) fn schedules() -> u64 {
    setting("SIM_SCHEDULES").unwrap_or(SHORT)
}

/// `count` seeds of the family that begins at `first`, from the offset `SIM_FROM`.
pub(crate) fn seeds(first: u64, count: u64) -> Range<u64> {
    let from = first + setting("SIM_FROM").unwrap_or(u64::from(first == GENERAL));
    from..from + count
}

/// Where the seeds of the general schedules begin. Runs start at seed 1.
pub(crate) const GENERAL: u64 = 0;

/// The lowest seed for which `test` returns something.
pub(crate) fn find<T: Send>(seeds: Range<u64>, test: impl Fn(u64) -> Option<T> + Sync) -> Option<(u64, T)> {
    let next = AtomicU64::new(seeds.start);
    let work = || loop {
        let seed = next.fetch_add(1, Ordering::Relaxed);
        if seed >= seeds.end {
            return None;
        }
        if let Some(found) = test(seed) {
            next.store(seeds.end, Ordering::Relaxed);
            return Some((seed, found));
        }
    };
    let cores = std::thread::available_parallelism().map_or(2, |n| n.get());
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
        threads.into_iter().filter_map(|thread| thread.join().unwrap()).min_by_key(|(seed, _)| *seed)
    })
}

/// Fails the test with the story of a schedule that breaks a property.
pub(crate) fn fail(seed: u64, message: &str) -> ! {
    panic!("{}\nmake simulate SEED={seed} tells this again: {message}", schedule::story(seed, None));
}

/// Schedules of one kind.
pub(crate) struct Family {
    /// Where its seeds begin.
    pub(crate) first: u64,
    /// The number of general schedules for each schedule of the family.
    pub(crate) one_in: u64,
    /// The fewest schedules of a full run. With fewer, only the properties are checked.
    pub(crate) enough: u64,
    /// More than this share of the schedules must converge.
    pub(crate) percent_converging: u64,
}

impl Family {
    /// No schedule may break a property. Of enough schedules, most must converge, and all of `expected` must be hit.
    #[expect(clippy::print_stdout, reason = "the coverage is part of the test's output")]
    pub(crate) fn passes(&self, expected: &[(&'static str, &'static str)]) {
        let count = (schedules() / self.one_in).max(if schedules() >= FULL { self.enough } else { 1 });
        let (seeds, started) = (seeds(self.first, count), Instant::now());
        let total = Mutex::new((0, Coverage::default()));
        let violation = find(seeds.clone(), |seed| {
            let outcome = schedule::run(seed, None);
            let (converged, coverage) = &mut *total.lock().unwrap();
            *converged += u64::from(outcome.converged.is_some());
            coverage.merge(&outcome.coverage);
            outcome.violation
        });
        if let Some((seed, message)) = violation {
            fail(seed, &message);
        }
        let (converged, coverage) = total.into_inner().unwrap();
        println!(
            "seeds from {}: {count} schedules, {converged} converged, {:?}",
            seeds.start,
            started.elapsed()
        );
        println!("{}", coverage.table());
        if count >= self.enough {
            assert!(
                converged * 100 > count * self.percent_converging,
                "too few schedules had to converge to mean anything"
            );
            let missing = coverage.missing(expected);
            assert!(missing.is_empty(), "never hit, so nothing was shown about it: {missing:?}");
        }
    }
}
