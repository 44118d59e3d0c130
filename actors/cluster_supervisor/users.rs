//! How a supervisor looks after etcd's users and roles: one step at a time, in a slot of its own. Core decides.

use std::time::Duration;

use etcd_operator_core::{situation::ClusterSituation, time::timeouts, users::Step};
use ractor::ActorRef;

use super::SupervisorState;
use crate::messages::SupervisorMsg;

impl SupervisorState {
    /// Starts the step that is due. After a pause, the steady look is soon enough.
    pub(super) fn keep_users(&mut self, myself: &ActorRef<SupervisorMsg>, s: &ClusterSituation) {
        let longest = timeouts::MEMBERSHIP_CALL + Duration::from_millis(500);
        if s.cluster.root.is_none() || !(self.context.owns_for)(longest) {
            return;
        }
        let Some(step) = self.users.begin(s) else { return };
        let etcd = self.context.etcd.users(&self.key);
        let task = async move {
            let result = match step {
                Step::Read(spec, unless) => etcd.read(&spec, unless).await,
                Step::Change(change) => {
                    tracing::info!(%change, "changing etcd's users and roles");
                    etcd.change(&change).await.map(|()| None)
                }
            };
            if let Err(failure) = &result {
                tracing::warn!(%failure, "cannot read or change etcd's users and roles. Trying again");
            }
            result
        };
        self.tasks.run(myself, task, SupervisorMsg::Users, SupervisorMsg::Panicked);
    }
}
