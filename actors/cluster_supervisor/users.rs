//! Reconciles etcd's users and roles as core decides. One step runs at a time, independent of the actions.

use std::time::Duration;

use etcd_operator_core::{
    accounts::EtcdAccounts,
    cluster::RESYNC_INTERVAL,
    etcd::EtcdFailure,
    situation::ClusterSituation,
    status::Report,
    time::Time,
    topics::auth::users::{UsersMemory, UsersStep},
};

use super::scope::Scope;
use crate::messages::SupervisorMsg;

#[derive(Default)]
pub(super) struct Users(UsersMemory);

impl Users {
    /// Starts the next read or change, if one is due.
    pub(super) fn step(&mut self, scope: &mut Scope, s: &ClusterSituation) -> Option<Duration> {
        s.cluster.root.as_ref()?;
        if !scope.context.may_change_etcd() {
            return Some(RESYNC_INTERVAL);
        }
        let (step, etcd) = (self.0.begin(s)?, scope.context.etcd.users(&scope.key));
        let task = async move {
            let result = match step {
                UsersStep::Read(spec, unless) => etcd.read(&spec, unless).await,
                UsersStep::Change(change) => {
                    tracing::info!(%change, "changing etcd's users and roles");
                    etcd.change(&change).await.map(|()| None)
                }
            };
            if let Err(failure) = &result {
                tracing::warn!(%failure, "cannot read or change etcd's users and roles. Trying again");
            }
            result
        };
        scope.spawn(task, SupervisorMsg::Users);
        None
    }

    pub(super) fn on_ended(&mut self, result: Result<Option<EtcdAccounts>, EtcdFailure>, now: Time) {
        self.0.ended(result, now);
    }

    /// The report with the condition UsersReady, and with the Pods that must restart for a revoked permission.
    pub(super) fn complete(&self, s: &ClusterSituation, report: &Report) -> Report {
        let mut report = report.clone();
        (report.users, report.record.revoked_pods) = (self.0.condition(s), self.0.revoked_pods(s));
        report
    }

    /// When the next read or retry is due.
    pub(super) fn next_step(&self) -> Option<Time> {
        self.0.next_step()
    }
}
