//! When a cluster gets its first reconcile.
//!
//! Most of a fleet's start is TLS handshakes and GETs of Secrets. So while clusters queue, one that looks settled only opens its
//! standing connection, and queues again for the rest. A signal ends that wait, and so does no longer looking settled.

use std::{ops::ControlFlow, time::Duration};

use etcd_operator_core::{
    etcd::Probe,
    ids::Uid,
    observed::{Endpoint, ObservedCluster},
    situation::ClusterSituation,
    time::Time,
    view::Presence,
};
use tokio::sync::OwnedSemaphorePermit;

use super::{monitor::Monitor, scope::Scope};
use crate::{messages::SupervisorMsg, start_limit::Admission};

/// How long a cluster counts as starting at most. Silent members must not hold up other clusters.
const LONGEST_START: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Start {
    phase: Phase,
    /// Held until the first probes are in, with the time at which it was granted.
    permit: Option<(OwnedSemaphorePermit, Time)>,
}

#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum Phase {
    #[default]
    Queued,
    ReadingSecrets,
    ProbingOne,
    Monitoring,
    Reconciling,
}

impl Start {
    /// Frees the permit once every voter is probed. Returns the time until it runs out.
    pub(super) fn observe(
        &mut self,
        s: Option<&ClusterSituation>,
        observed: &ObservedCluster,
    ) -> Option<Duration> {
        let unprobed = s.is_some_and(|s| s.voters().any(|m| matches!(m.probe, Probe::Unknown { .. })));
        self.permit.take_if(|_| !unprobed && !matches!(observed.cluster, Presence::Unknown));
        self.permit.as_ref().map(|_| LONGEST_START)
    }

    /// Queues for a permit. In a task, because an actor cannot be stopped while it awaits.
    pub(super) fn queue(&self, scope: &mut Scope) {
        let starts = scope.context.starts.clone();
        scope.spawn(async move { starts.admit().await }, SupervisorMsg::Admitted);
    }

    pub(super) fn on_admitted(&mut self, scope: &Scope, Admission { permit, has_queued }: Admission) {
        self.permit = permit.map(|permit| (permit, scope.now()));
        let can_wait =
            self.phase == Phase::Queued && has_queued && scope.context.reads.looks_settled(&scope.key);
        self.phase = if can_wait { Phase::ReadingSecrets } else { Phase::Reconciling };
    }

    /// Ends the wait.
    pub(super) fn finish(&mut self) {
        self.phase = Phase::Reconciling;
    }

    /// Takes the next step of the start. Breaks, with the requeue delay, while the cluster may not be reconciled.
    pub(super) fn step(&mut self, scope: &mut Scope) -> ControlFlow<Option<Duration>> {
        self.permit.take_if(|(_, since)| scope.now().since(*since) >= LONGEST_START);
        match self.phase {
            Phase::ReadingSecrets => self.probe_one(scope),
            Phase::Monitoring if !scope.context.reads.looks_settled(&scope.key) => self.finish(),
            _ => {}
        }
        match self.phase {
            Phase::Queued | Phase::Monitoring => ControlFlow::Break(None),
            Phase::ReadingSecrets | Phase::ProbingOne => ControlFlow::Break(Some(LONGEST_START)),
            Phase::Reconciling => ControlFlow::Continue(()),
        }
    }

    fn probe_one(&mut self, scope: &mut Scope) {
        let (member, target) = match scope.context.reads.one_endpoint(&scope.key) {
            Presence::Unknown => return,
            Presence::Present(one) => one,
            Presence::Absent => return self.finish(),
        };
        let reader = scope.reader.clone();
        scope.spawn(
            async move { Box::new((member, reader.probe(&target).await, target)) },
            SupervisorMsg::ProbedOne,
        );
        self.phase = Phase::ProbingOne;
    }

    pub(super) fn on_probed_one(
        &mut self,
        scope: &mut Scope,
        monitor: &mut Monitor,
        (member, probe, target): (Uid, Probe, Endpoint),
    ) {
        if !probe.serves() || probe.status().is_some_and(|status| !status.errors.is_empty()) {
            return self.finish();
        }
        monitor.connect(scope, member, target, probe.status().cloned().map(Box::new));
        scope.context.reads.release(&scope.key);
        *self = Start { phase: Phase::Monitoring, permit: None };
        let starts = scope.context.starts.clone();
        scope.spawn(async move { starts.admit_again().await }, SupervisorMsg::Admitted);
    }
}
