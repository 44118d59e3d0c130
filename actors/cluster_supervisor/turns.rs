//! A cluster's turns in the limits that it shares with other clusters: its creation and its rollouts.

use std::{sync::Arc, time::Duration};

use etcd_operator_core::{
    observed::ObservedCluster,
    situation::ClusterSituation,
    time::Time,
    topics::{
        creation_limit::creation,
        rollout_limit::{QueuePhase, rollout},
    },
    view::Presence,
};

use super::scope::Scope;
use crate::queues::{Place, Turn};

/// A cluster passes the queue of its namespace, and then that of the process.
#[derive(Default)]
struct TurnInBoth {
    namespace: Turn,
    process: Turn,
}

impl TurnInBoth {
    /// See [`Turn::must_wait`].
    fn must_wait(
        &mut self,
        phase: Option<QueuePhase>,
        now: Time,
        join_namespace: impl FnOnce() -> Place,
        join_process: impl FnOnce() -> Place,
    ) -> bool {
        // Waiting for the process's limit uses up none of the time, or a namespace could fill that queue.
        if !self.process.is_admitted() {
            self.namespace.renew(now);
        }
        self.namespace.must_wait(phase, now, join_namespace)
            || self.process.must_wait(phase, now, join_process)
    }
}

#[derive(Default)]
pub(super) struct Turns {
    creation: TurnInBoth,
    rollout: TurnInBoth,
}

impl Turns {
    /// The time until a turn runs out. No watch event marks that moment.
    pub(super) fn expire_in(&self, now: Time) -> Option<Duration> {
        let queued = [&self.creation, &self.rollout]
            .into_iter()
            .flat_map(|both| [&both.namespace, &both.process])
            .filter_map(|turn| turn.expires_in(now));
        queued.map(|time| time.max(Duration::from_secs(1))).min()
    }

    /// Takes and frees the cluster's turns. Returns the situation that results.
    pub(super) fn step(
        &mut self,
        Scope { context, key, me, memory, .. }: &mut Scope,
        s: Option<Arc<ClusterSituation>>,
        observed: &Arc<ObservedCluster>,
        now: Time,
    ) -> Option<Arc<ClusterSituation>> {
        // A Secret that is being read must not cost the cluster its place.
        if matches!(observed.cluster, Presence::Unknown) {
            return s;
        }
        let waker = || {
            let me = me.clone();
            move || me.wake()
        };
        let phase = s.as_deref().and_then(|s| creation(s, self.creation.process.is_admitted()));
        let join = || context.creations_in_namespace.join(&key.namespace, waker());
        let creation = self.creation.must_wait(phase, now, join, || context.creations.join("", waker()));
        let phase = s.as_deref().and_then(rollout);
        let join = || context.rollouts_in_namespace.join(&key.namespace, waker());
        let rollout = self.rollout.must_wait(phase, now, join, || context.rollouts.join("", waker()));
        s?;
        memory.hold_in_queues(creation, rollout);
        memory.situation(observed, now)
    }
}
