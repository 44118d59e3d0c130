//! A cluster's turns in the limits that it shares with other clusters: its creation and its rollouts.

use std::{sync::Arc, time::Duration};

use etcd_operator_core::{
    observed::ObservedCluster,
    situation::ClusterSituation,
    time::Time,
    topics::{creation_limit::creation, rollout_limit::rollout},
    view::Presence,
};

use super::SupervisorState;
use crate::queues::Turn;

#[derive(Default)]
pub(super) struct Turns {
    creation_in_namespace: Turn,
    creation: Turn,
    rollout: Turn,
}

impl Turns {
    /// The time until a turn runs out. No watch event marks that moment.
    pub(super) fn expire_in(&self, now: Time) -> Option<Duration> {
        let queued = [&self.creation_in_namespace, &self.creation, &self.rollout]
            .into_iter()
            .filter_map(|turn| turn.expires_in(now));
        queued.map(|time| time.max(Duration::from_secs(1))).min()
    }
}

impl SupervisorState {
    /// Takes and frees the cluster's turns. Returns the situation that results.
    pub(super) fn with_turns(
        &mut self,
        s: Option<Arc<ClusterSituation>>,
        observed: &Arc<ObservedCluster>,
        now: Time,
    ) -> Option<Arc<ClusterSituation>> {
        let Self { turns, context, key, me, .. } = self;
        // A Secret that is being read must not cost the cluster its place.
        if matches!(observed.cluster, Presence::Unknown) {
            return s;
        }
        let waker = || {
            let me = me.clone();
            move || me.wake()
        };
        let phase = s.as_deref().and_then(|s| creation(s, turns.creation.is_admitted()));
        // Waiting for the process's limit uses up none of the time, or a namespace could fill that queue.
        if !turns.creation.is_admitted() {
            turns.creation_in_namespace.renew(now);
        }
        let join = || context.creations_in_namespace.join(&key.namespace, waker());
        let creation = turns.creation_in_namespace.is_held(phase, now, join)
            || turns.creation.is_held(phase, now, || context.creations.join("", waker()));
        let phase = s.as_deref().and_then(rollout);
        let rollout = turns.rollout.is_held(phase, now, || context.rollouts.join(&key.namespace, waker()));
        s?;
        self.shared.with(|memory| {
            memory.hold_in_queues(creation, rollout);
            memory.situation(observed, now)
        })
    }
}
