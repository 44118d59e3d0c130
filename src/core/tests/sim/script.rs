//! Schedules that a test writes out step by step, for situations that few random schedules reach.

use etcd_operator_core::spec::Blueprint;

use super::{
    kube::{M, Server},
    load::MEMORY,
    observer::{Observer, Situation},
    schedule::{fair, round},
    story::Story,
    world::World,
};

/// Ten minutes, as for the cure in the schedules with edits.
const PATIENCE: u64 = 400;

/// Runs the script on a formed cluster. It must reach the situation and break no property, and then the cluster must converge.
#[track_caller]
pub(crate) fn run(replicas: usize, script: impl FnOnce(&mut World), situation: Situation) {
    run_prepared(replicas, |_| (), script, situation);
}

/// As [`run`], but `prepare` changes the world before the cluster forms.
#[track_caller]
pub(crate) fn run_prepared(
    replicas: usize,
    prepare: impl FnOnce(&mut World),
    script: impl FnOnce(&mut World),
    situation: Situation,
) {
    let mut w = World::new(1, None, false);
    (w.server, w.rewriter) = (Server::new(replicas, false), false);
    w.server.with_real_sizes();
    prepare(&mut w);
    fair(&mut w);
    (w.observer, w.story) = (Some(Observer::new(situation, &w)), Some(Story::default()));
    script(&mut w);
    let met = w.observer.take().map_or(0, |observer| observer.met());
    w.require(
        met == situation.len(),
        &format!("the script meets {met} of the situation's {} conditions", situation.len()),
    );
    let converged = fair(&mut w).is_some();
    w.require(converged, "the cluster does not converge");
}

impl World {
    /// Fails with the story unless the condition and all properties hold.
    #[track_caller]
    pub(crate) fn require(&mut self, holds: bool, otherwise: &str) {
        if let Some(why) = self.violation.as_deref().or((!holds).then_some(otherwise)) {
            panic!("{}\n{why}", self.story.take().map(Story::text).unwrap_or_default());
        }
    }

    /// Runs fair rounds until `find` returns something. No time passes after the last round.
    #[track_caller]
    pub(crate) fn wait_for<T>(&mut self, mut find: impl FnMut(&mut World) -> Option<T>) -> T {
        let found = (0..PATIENCE).find_map(|_| {
            self.pass(1_500);
            self.check_harm();
            round(self);
            find(self)
        });
        self.require(found.is_some(), "the script's wait timed out");
        found.unwrap()
    }

    #[track_caller]
    pub(crate) fn wait_until(&mut self, holds: impl Fn(&World) -> bool) {
        self.wait_for(|w| holds(w).then_some(()));
    }

    /// Waits until writes succeed for longer than a member with too little memory lasts.
    #[track_caller]
    pub(crate) fn wait_for_writes(&mut self) {
        let mut taken = 0;
        self.wait_for(|w| {
            taken = if w.try_write() { taken + 1 } else { 0 };
            (taken > 15).then_some(())
        });
    }

    pub(crate) fn set_memory_limit(&mut self, limit: u64) {
        self.set_spec(Blueprint { pod: format!("{MEMORY}{limit}"), ..self.spec() }, false);
    }

    /// The member's Pod ends at once.
    pub(crate) fn remove_pod(&mut self, m: M) {
        self.log(|| format!("fault: Pod m{m} is removed"));
        self.kill(&self.server.pod(m).unwrap().view.uid.clone());
        self.server.pods.retain(|p| p.m != m);
    }
}
