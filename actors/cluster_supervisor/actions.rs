//! Carries out the commands of core's [`ClusterReconciler`]: the cluster's Services, PDB and Secrets, and its set of
//! EtcdMembers.

use std::{sync::Arc, time::Duration};

use etcd_operator_core::{
    action::{Basis, ClusterAction, ClusterDecision},
    api::{ActionResult, ApiFailure, Call},
    cluster::{RESYNC_INTERVAL, decide},
    observed::ObservedCluster,
    reason::Reason,
    reconcile::{ClusterReconciler, Command},
    situation::ClusterSituation,
};
use futures::TryFutureExt as _;

use super::{etcd_actions, replacement::Replacement, scope::Scope};
use crate::{messages::SupervisorMsg, tasks::bounded};

#[derive(Default)]
pub(super) struct Actions {
    reconciler: ClusterReconciler,
    replacement: Replacement,
}

impl Actions {
    pub(super) fn reconciler(&mut self) -> &mut ClusterReconciler {
        &mut self.reconciler
    }

    /// Decides, and starts one call.
    pub(super) fn step(
        &mut self,
        scope: &mut Scope,
        s: &ClusterSituation,
        cached: &ObservedCluster,
    ) -> Option<Duration> {
        let Scope { context, memory, .. } = scope;
        let counts_for = self.replacement.observe(&context.replacements, s);
        let may_replace = || {
            let is_admitted = self.replacement.enter(&context.replacements, s.now);
            if !is_admitted {
                context.metrics.replacement_delayed();
            }
            is_admitted
        };
        let step = self.reconciler.step(s, memory, traced_decide, may_replace);
        match step.command {
            Some(Command::Write(action)) => self.run(scope, action, s),
            Some(Command::Read(basis)) => read(scope, basis),
            None => {}
        }
        // A repair of metadata is retried without an event.
        let drifts = (!cached.metadata_drift.is_empty()).then_some(RESYNC_INTERVAL);
        let repairs = scope.memory.drift_repairs().due_in(&cached.metadata_drift, s.now);
        [step.requeue, drifts, repairs, counts_for].into_iter().flatten().min()
    }

    /// The step for an EtcdCluster that is missing from the cache.
    pub(super) fn check_deletion(&mut self, scope: &mut Scope) -> Option<Duration> {
        self.replacement = Replacement::default();
        let now = scope.now();
        let step = self.reconciler.check_deletion(&scope.memory, now);
        if let Some(Command::Read(basis)) = step.command {
            read(scope, basis);
        }
        step.requeue
    }

    pub(super) fn on_read(&mut self, scope: &mut Scope, result: &Result<Arc<ObservedCluster>, ApiFailure>) {
        let now = scope.now();
        if let Some((action, live)) = self.reconciler.on_read(result, &mut scope.memory, traced_decide, now) {
            self.run(scope, action, &live);
        }
    }

    fn run(&mut self, scope: &mut Scope, action: ClusterAction, s: &ClusterSituation) {
        let Scope { key, context, root, .. } = &*scope;
        context.metrics.acted(action.name(), action.why());
        if let ClusterAction::DeleteMember { why, lost: true, .. } = action {
            context.metrics.replaced(why);
        }
        let name = self.reconciler.member_name(&action, s, || (context.names)(&key.name));
        let effect = match action.clone() {
            ClusterAction::SetPassword(password) => etcd_actions::set_password(scope, password, s),
            ClusterAction::PadLog { .. } => etcd_actions::pad_log(scope),
            ClusterAction::Downgrade(call) => etcd_actions::downgrade(scope, call, s),
            ClusterAction::KeepPasswords(keep) => context.writes.keep_passwords(key, keep, root.accepted()),
            other => context.writes.act(key, other, name, s.cluster.recorded.target.clone()),
        };
        let logged =
            effect.inspect_err(move |failure| tracing::debug!(?action, %failure, "an action failed"));
        scope.write(Box::pin(logged), SupervisorMsg::Written);
    }

    pub(super) fn on_written(&mut self, scope: &mut Scope, result: &ActionResult) {
        let (cached, now) = (scope.context.reads.cluster(&scope.key), scope.now());
        if let Some(drift) = self.reconciler.on_written(result, &cached, &mut scope.memory, now) {
            let message = drift.contested(&scope.key.name);
            tracing::warn!(words = message, "another controller or a webhook keeps changing metadata");
            scope.publish(Reason::DriftRepaired, None, message);
        }
    }
}

fn read(scope: &mut Scope, basis: Basis) {
    let read = bounded(Call::Read, scope.context.reads.live(&scope.key, basis));
    scope.spawn(read, SupervisorMsg::Read);
}

fn traced_decide(s: &ClusterSituation) -> ClusterDecision {
    let decision = decide(s);
    tracing::trace!(?decision, "decided");
    decision
}
