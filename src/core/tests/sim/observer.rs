//! Checks whether a schedule reaches a situation. The observer only reads the world, so the schedule is the same without it.

use std::collections::BTreeMap;

use super::{
    calls::ApiCall,
    kube::{M, Server},
    world::World,
};

/// What has just happened.
#[derive(Clone, Copy)]
pub(crate) enum Event<'a> {
    /// The API server has accepted a write of the operator.
    Wrote(&'a ApiCall),
    OperatorStarted,
    /// The member's process is over its limit, and is killed next.
    OutOfMemory(M),
    Other,
}

/// The world right after an event, and the member that a condition is about.
pub(crate) struct Moment<'a> {
    pub(crate) w: &'a World,
    pub(crate) event: Event<'a>,
    /// The objects at the previous moment. For a write, that is right before the write.
    pub(crate) before: &'a Server,
    pub(crate) m: M,
}

/// Conditions that hold for the same member, one after the other.
pub(crate) type Situation = &'static [fn(&Moment<'_>) -> bool];

#[derive(Clone)]
pub(crate) struct Observer {
    situation: Situation,
    before: Server,
    /// How many of the conditions each member has met. Deleted members stay.
    met: BTreeMap<M, usize>,
}

impl Observer {
    pub(crate) fn new(situation: Situation, w: &World) -> Box<Self> {
        Box::new(Observer { situation, before: w.server.clone(), met: BTreeMap::new() })
    }

    /// The most conditions that one member has met.
    pub(crate) fn met(&self) -> usize {
        self.met.values().copied().max().unwrap_or(0)
    }

    fn look(&mut self, w: &World, event: Event<'_>) {
        for member in &w.server.members {
            self.met.entry(member.m).or_default();
        }
        for (m, met) in &mut self.met {
            let moment = Moment { w, event, before: &self.before, m: *m };
            *met += usize::from(self.situation.get(*met).is_some_and(|holds| holds(&moment)));
        }
        self.before = w.server.clone();
    }
}

impl World {
    pub(crate) fn observe(&mut self, event: Event<'_>) {
        if let Some(mut observer) = self.observer.take() {
            observer.look(self, event);
            self.observer = Some(observer);
        }
    }
}
