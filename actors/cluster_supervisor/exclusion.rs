//! Takes a member out of the client Service for a defragmentation, and puts it back. Like the status, this does not wait for
//! other actions, so the member comes back also while the cluster is halted.

use std::time::Duration;

use etcd_operator_core::{
    api::{ActionResult, Outcome},
    ids::MemberName,
    reconcile::{REQUEUE_WHILE_FAILING, WriteLoop},
    time::Time,
};

use super::scope::Scope;
use crate::messages::{MaintenanceMsg, SupervisorMsg};

/// The member to leave out, or none.
type Excluded = Option<MemberName>;

#[derive(Debug, Default)]
pub(super) struct Exclusion {
    writes: WriteLoop<Excluded>,
    /// What the failed writes are about.
    change: Option<Excluded>,
}

impl Exclusion {
    /// Makes this change to the Service, if there is one.
    pub(super) fn step(
        &mut self,
        scope: &mut Scope,
        change: Option<Excluded>,
        now: Time,
    ) -> Option<Duration> {
        if std::mem::replace(&mut self.change, change.clone()) != change {
            self.writes.backoff.start_over();
        }
        let member = change?;
        let delay = self.writes.delay(now).or(self.writes.repeat_delay(&member, now));
        if delay.is_none() {
            self.writes.write(member.clone());
            let effect = scope.context.writes.exclude_from_service(&scope.key, member);
            scope.write(effect, |result| SupervisorMsg::Maintenance(MaintenanceMsg::Excluded(result)));
        }
        delay.into_iter().chain([REQUEUE_WHILE_FAILING]).min()
    }

    pub(super) fn on_written(&mut self, result: ActionResult, now: Time) {
        if let Err(failure) = &result {
            tracing::warn!(%failure, "cannot change the selector of the client Service for a defragmentation");
        }
        self.writes.ended(&result.map(|_| Outcome::Done), now);
    }

    /// Why a member cannot be put back. One that cannot be left out does not degrade the cluster.
    pub(super) fn refusal(&self, now: Time) -> Option<&str> {
        self.writes.backoff.message(now).filter(|_| self.change == Some(None))
    }
}
