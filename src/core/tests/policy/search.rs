//! Tries every order of a few events, each at every minute, and judges how each run ends.

use std::{
    collections::HashMap,
    fmt::Write,
    hash::{DefaultHasher, Hash, Hasher},
};

use super::world::{Etcd, Event, Flaw, Pod, World};

/// Events with their minutes.
type Script = Vec<(usize, Event)>;

/// Minutes that a quick and a slow Pod take.
const PODS: [u8; 2] = [1, 4];

/// For each number of voters, the minutes after the last of three events by which writes are back, with each of [`PODS`].
pub(crate) const LONGEST: [(usize, [u16; 2]); 5] =
    [(1, [10, 15]), (2, [12, 20]), (3, [17, 38]), (4, [26, 116]), (5, [29, 38])];

#[expect(clippy::print_stdout, reason = "the figures are part of the test's output")]
pub(crate) fn check(events: u8, longest: &[(usize, [u16; 2])]) {
    for (voters, longest) in longest {
        for (pod_takes, longest) in PODS.into_iter().zip(longest) {
            let search = Search::run(World::new(*voters, pod_takes), events);
            let search = search.unwrap_or_else(|story| panic!("{story}"));
            let ((minutes, script), situations) = (&search.slowest, search.seen.len());
            println!(
                "{voters} voters, {events} events, Pods of {pod_takes} min: {situations} situations, writes after {minutes} min"
            );
            assert!(
                minutes <= longest,
                "{}",
                search.story(&format!("writes are back after {minutes} min"), script)
            );
        }
    }
}

struct Search {
    start: World,
    /// For each situation, how many further events were tried, and the minutes until writes are back for good. None if they
    /// need not come back.
    seen: HashMap<u64, (u8, Option<u16>)>,
    /// The longest wait for writes after the last event.
    slowest: (u16, Script),
}

fn key(world: &World) -> u64 {
    let mut hasher = DefaultHasher::new();
    world.hash(&mut hasher);
    hasher.finish()
}

/// The properties of the situations that repeat for ever. Returns whether the operator has a way to writes.
fn judge_end(forever: &[World]) -> Result<bool, &'static str> {
    let w = &forever[0];
    let (forward, back) = (w.with(w.target), w.with(w.last_good));
    let serves = |m: &Etcd| m.pod == Pod::Serving;
    let voters_serve = |w: &World| w.count_voters(serves) == w.voters;
    // A target that the serving members reject cannot arrive without an outage.
    let is_apart = w.count_voters(|m| serves(m) && w.flaw(m) == Flaw::Apart) > 0;
    let is_good = w.flaws[usize::from(w.target)] == Flaw::None && !is_apart && voters_serve(&forward);
    let has_arrived =
        |w: &World| w.members().iter().all(|m| m.runs == w.target && serves(m) && !m.stale && !m.permit);
    // One or two voters make no second attempt that costs writes, and grow before they restart.
    let may_restart = w.voters > 2 || (w.pause.is_none() && w.members().len() == w.voters);
    if is_good && w.window_open && may_restart && !forever.iter().all(has_arrived) {
        return Err("a good edit or a requested restart does not arrive");
    }
    // Nor can the last good revision.
    let can_go_back = voters_serve(&back) && !is_apart;
    if (is_good || can_go_back) && !forever.iter().any(voters_serve) {
        return Err("a voter never serves again");
    }
    let is_stale = |w: &World| w.count_voters(|m| m.stale) > 0;
    if can_go_back && w.window_open && w.voters > 2 && forever.iter().all(is_stale) {
        return Err("a bad edit keeps a requested restart from arriving");
    }
    let all_serve = |w: &World| w.members().iter().all(serves);
    if all_serve(&back) && w.count_voters(|m| m.runs != w.last_good) == 0 && !forever.iter().any(all_serve) {
        return Err("a new member never serves");
    }
    let is_linked = |w: &World| (0..w.voters).all(|i| w.is_healthy(i));
    if can_go_back && w.voters > 2 && !forever.iter().any(is_linked) {
        return Err("a link stays broken");
    }
    // Members fail with such a target, although they would serve if all had it.
    let is_rejected = matches!(w.flaws[usize::from(w.target)], Flaw::Apart | Flaw::BreaksLink) && w.alarm;
    // No quota goes back, so the last good revision ends the alarm only through a restart that the user asks for.
    let helps_back = back.takes_writes() && (!w.alarm || w.requested);
    let has_way = (forward.takes_writes() && !is_rejected) || helps_back;
    if has_way && !forever.iter().all(World::takes_writes) {
        return Err("writes do not return");
    }
    Ok(has_way)
}

impl Search {
    /// Fails with the story of one of the shortest runs that break a property.
    fn run(start: World, events: u8) -> Result<Self, String> {
        let mut search = Self { start, seen: HashMap::new(), slowest: (0, Vec::new()) };
        (0..=events).try_for_each(|events| search.visit(start, &mut Vec::new(), events))?;
        Ok(search)
    }

    fn visit(&mut self, mut world: World, script: &mut Script, events: u8) -> Result<(), String> {
        let (mut run, mut keys): (Vec<World>, Vec<u64>) = (Vec::new(), Vec::new());
        let mut wait = loop {
            let key = key(&world);
            if let Some((_, wait)) = self.seen.get(&key).filter(|(tried, _)| *tried >= events) {
                break *wait;
            }
            if let Some(repeats) = keys.iter().position(|earlier| *earlier == key) {
                break judge_end(&run[repeats..]).map_err(|why| self.story(why, script))?.then_some(0);
            }
            run.push(world);
            keys.push(key);
            world.minute().map_err(|why| self.story(why, script))?;
        };
        for (world, key) in run.iter().zip(keys).rev() {
            wait = wait.map(|wait| wait + u16::from(wait > 0 || !world.takes_writes()));
            self.seen.insert(key, (events, wait));
        }
        if wait > Some(self.slowest.0) {
            self.slowest = (wait.unwrap_or(0), script.clone());
        }
        let first = script.last().map_or(0, |(minute, _)| *minute);
        for (minute, world) in run.iter().enumerate().filter(|_| events > 0) {
            for event in world.events() {
                let mut next = *world;
                next.apply(event);
                script.push((first + minute, event));
                self.visit(next, script, events - 1)?;
                script.pop();
            }
        }
        Ok(())
    }

    /// A run, with each member as the state of its Pod, the Pod's revision, and a star for a permit.
    fn story(&self, title: &str, script: &Script) -> String {
        let (mut w, mut text) = (self.start, format!("{title}\n"));
        for minute in 0..script.last().map_or(0, |(at, _)| *at) + 40 {
            for (_, event) in script.iter().filter(|(at, _)| *at == minute) {
                w.apply(*event);
                writeln!(text, "    {event:?}").unwrap();
            }
            let member = |m: &Etcd| format!("{:?} {}{}", m.pod, m.runs, if m.permit { "*" } else { "" });
            let members = Vec::from_iter(w.members().iter().map(member)).join(", ");
            let (target, good, pause, window) = (w.target, w.last_good, w.pause, w.window_open);
            writeln!(
                text,
                "{minute:3} {members}; target {target}, last good {good}, pause {pause:?}, window {window}"
            )
            .unwrap();
            if w.minute().is_err() {
                break;
            }
        }
        text
    }
}
