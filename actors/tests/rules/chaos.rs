//! A tenth of all API calls, membership changes and wakes fail at random. Each seed runs its own world, with its own
//! paused clock. `JOURNALS=directory` saves the writes of each world, to compare two builds with `diff -r`.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::world::{Done, World, secs};

/// An idle cluster makes up for a lost wake at its hourly resync.
const LIMIT: std::time::Duration = secs(5_400);

/// Runs a seed's world to its end. Returns all that was done in it.
fn run(seed: u64) -> Vec<Done> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let mut world = World::new(seed);
        world.create_cluster("c", 3);
        world.start_operator().await;
        // An operator that does not know of a cluster has no timer for it.
        world.until("there is a supervisor", secs(1), |w| w.at(|s| s.journal.sights > 0)).await;
        world.at(|s| {
            s.faults.api_per_mille = 100;
            s.faults.etcd_per_mille = 100;
            s.faults.unheard_per_mille = 100;
        });
        world.until_settled("c", 3, LIMIT).await;
        world.delete_member(&world.members("c")[seed as usize % 3].clone());
        world.run_for(secs(seed % 20)).await;
        if seed.is_multiple_of(3) {
            world.kill_operator().await;
            world.start_operator().await;
        }
        world.until("it is replaced", LIMIT, |w| w.is_settled("c", 3)).await;
        world.scale("c", 1 + seed as usize % 2);
        world.until_settled("c", 1 + seed as usize % 2, LIMIT).await;
        let formed = world.at(|s| s.etcd.instances.len());
        assert_eq!(formed, 1, "seed {seed}");
        world.done()
    })
}

#[test]
fn a_seed_repeats_a_world_to_the_millisecond() {
    assert_eq!(run(11), run(11));
    assert_ne!(run(11), run(12));
}

mod slow {
    use super::*;

    #[test]
    fn a_tenth_of_everything_fails_and_two_hundred_worlds_converge() {
        let seeds = match std::env::var("SEED").ok().and_then(|seed| seed.parse().ok()) {
            Some(seed) => seed..seed + 1,
            None => 0..200,
        };
        let next = AtomicU64::new(seeds.start);
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        std::thread::scope(|scope| {
            for _ in 0..threads {
                scope.spawn(|| {
                    loop {
                        let seed = next.fetch_add(1, Ordering::Relaxed);
                        if !seeds.contains(&seed) {
                            return;
                        }
                        // A world that fails says its seed: repeat it with SEED=n.
                        let journal = run(seed);
                        if let Ok(directory) = std::env::var("JOURNALS") {
                            let lines = Vec::from_iter(journal.iter().map(|done| format!("{done:?}\n")));
                            std::fs::write(format!("{directory}/{seed}"), lines.concat()).unwrap();
                        }
                    }
                });
            }
        });
    }
}
