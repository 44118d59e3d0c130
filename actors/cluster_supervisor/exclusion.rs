//! Writes the [`Exclusion`] of a member to the client Service. Like the status, it does not wait for other actions, so the
//! member comes back also while the cluster is halted.

use std::time::Duration;

use etcd_operator_core::{
    cluster::RESYNC_INTERVAL, ids::MemberName, kinds::defrag_exclusion::Exclusion,
    situation::ClusterSituation,
};
use etcd_operator_kubernetes::{client::error::ApiFailure, ports::Outcome};
use ractor::ActorRef;

use super::SupervisorState;
use crate::{
    messages::SupervisorMsg,
    requeue::{LastSuccess, REQUEUE_WHILE_FAILING, RequeueTimer},
};

#[derive(Debug, Default)]
pub(super) struct ExclusionState {
    pub(super) wanted: Exclusion,
    requeue: RequeueTimer,
    /// What the failures in `requeue` are about.
    change: Option<Option<MemberName>>,
    last: LastSuccess<Option<MemberName>>,
    writing: bool,
}

impl ExclusionState {
    /// Why a member cannot be put back. One that cannot be left out does not degrade the cluster.
    pub(super) fn refusal(&self) -> Option<&str> {
        self.requeue.message().filter(|_| self.change == Some(None))
    }
}

impl SupervisorState {
    /// Returns the requeue delay.
    pub(super) fn reconcile_exclusion(
        &mut self,
        myself: &ActorRef<SupervisorMsg>,
        s: &ClusterSituation,
    ) -> Duration {
        let state = &mut self.exclusion;
        let change = state.wanted.change(s);
        if std::mem::replace(&mut state.change, change.clone()) != change {
            state.requeue.start_over();
        }
        let Some(member) = change else { return RESYNC_INTERVAL };
        let delay = state.requeue.delay(s.now).or(state.last.delay(&member, s.now));
        if delay.is_none() && !state.writing {
            state.writing = true;
            state.last.record(Some(member.clone()), s.now);
            let effect = self.context.writes.exclude_from_service(&self.key, member);
            self.spawn(myself, effect, SupervisorMsg::Excluded);
        }
        delay.unwrap_or(RESYNC_INTERVAL).min(REQUEUE_WHILE_FAILING)
    }

    pub(super) fn on_excluded(&mut self, result: Result<Outcome, ApiFailure>) {
        self.exclusion.writing = false;
        if let Err(failure) = result {
            tracing::warn!(%failure, "cannot change the selector of the client Service for a defragmentation");
            self.exclusion.requeue.failed(self.context.clock.now(), &failure);
        }
    }
}
