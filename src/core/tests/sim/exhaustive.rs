//! Every order of a few [events](super::outages::Event), against the shipped code and the [`super::yardstick`].

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Instant,
};

use super::{
    outages::{EVENTS, Event},
    run,
    slow::Delay,
    story::Story,
    world::World,
};

/// The events of one run, each with the seconds after it.
type Script = Vec<(Event, u64)>;

struct Search {
    /// The numbers of voters, each with the seconds that a new Pod shows no progress.
    clusters: &'static [(usize, u64)],
    events: &'static [Event],
    depth: usize,
    /// The seconds between two events.
    gaps: &'static [u64],
}

impl Search {
    fn begin((voters, seconds): (usize, u64)) -> World {
        let mut w = World::new(1, None, false);
        w.begin_outages(voters, Delay::Image, seconds);
        w
    }

    /// The first script that begins like this one, and breaks a property. `w` is the world at its last event.
    fn visit(&self, w: World, script: &mut Script, runs: &AtomicU64) -> Option<Script> {
        let (mut later, mut waited) = (w.clone(), 0);
        let mut ended = w;
        ended.end_outages();
        runs.fetch_add(1, Ordering::Relaxed);
        if ended.violation.is_some() {
            return Some(script.clone());
        }
        for gap in self.gaps.iter().filter(|_| script.len() < self.depth).collect::<Vec<_>>() {
            later.wait(gap - std::mem::replace(&mut waited, *gap));
            script.last_mut()?.1 = *gap;
            for event in self.events {
                let mut next = later.clone();
                next.happen(*event);
                script.push((*event, 0));
                if let Some(found) = self.visit(next, script, runs) {
                    return Some(found);
                }
                script.pop();
            }
        }
        None
    }

    #[expect(clippy::print_stdout, reason = "the figures are part of the test's output")]
    fn passes(&self) {
        for cluster in self.clusters {
            let (runs, started) = (AtomicU64::new(0), Instant::now());
            let found = run::find(0..self.events.len() as u64, |n| {
                let (mut w, event) = (Self::begin(*cluster), self.events[n as usize]);
                w.happen(event);
                self.visit(w, &mut vec![(event, 0)], &runs)
            });
            if let Some((_, script)) = found {
                self.tell(*cluster, &script);
            }
            println!("{cluster:?}: {runs:?} runs of up to {} events, {:?}", self.depth, started.elapsed());
        }
    }

    /// Fails with the story of this script.
    fn tell(&self, cluster: (usize, u64), script: &Script) -> ! {
        let mut w = Self::begin(cluster);
        w.story = Some(Story::default());
        for (event, seconds) in script {
            w.happen(*event);
            let mut waited = 0;
            for gap in self.gaps.iter().filter(|gap| *gap <= seconds) {
                w.wait(gap - std::mem::replace(&mut waited, *gap));
            }
        }
        w.end_outages();
        panic!("{}\n{cluster:?}, {script:?}: {:?}", w.story.unwrap().text(), w.violation);
    }
}

mod slow {
    use super::*;

    #[test]
    fn the_yardstick_holds_after_any_two_events() {
        Search { clusters: &[(1, 0), (2, 0), (3, 0)], events: &EVENTS, depth: 2, gaps: &[5, 100] }.passes();
    }

    #[test]
    fn the_yardstick_holds_after_three_events() {
        Search { clusters: &[(1, 0), (3, 0)], events: &EVENTS[..10], depth: 3, gaps: &[5, 100] }.passes();
    }

    #[test]
    #[ignore = "takes many minutes"]
    fn the_yardstick_holds_after_any_two_events_in_larger_and_slower_clusters() {
        let clusters = &[(1, 75), (2, 75), (3, 75), (4, 0), (5, 0)];
        Search { clusters, events: &EVENTS, depth: 2, gaps: &[5, 30, 100] }.passes();
    }

    #[test]
    #[ignore = "takes many minutes"]
    fn the_yardstick_holds_after_four_events() {
        Search { clusters: &[(1, 0), (3, 0)], events: &EVENTS[..10], depth: 4, gaps: &[100] }.passes();
    }
}
