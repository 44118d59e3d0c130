//! When a cluster gets its first reconcile.
//!
//! Most of a fleet's start is TLS handshakes and GETs of Secrets. So while clusters queue, one that looks settled only opens its
//! standing connection, and queues again for the rest. A signal ends that wait, and so does no longer looking settled.

use std::time::Duration;

use etcd_operator_core::{
    etcd::Probe,
    ids::Uid,
    observed::{Endpoint, ObservedCluster},
    situation::ClusterSituation,
    status::PROVISIONAL_FOR,
    time::Time,
    view::Presence,
};
use ractor::ActorRef;
use tokio::sync::OwnedSemaphorePermit;

use super::SupervisorState;
use crate::{limits::Admission, messages::SupervisorMsg};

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
}

impl SupervisorState {
    pub(super) fn on_admitted(&mut self, Admission { permit, has_queued }: Admission) {
        self.start.permit = permit.map(|permit| (permit, self.context.clock.now()));
        match self.start.phase {
            Phase::Queued if has_queued && self.context.reads.looks_settled(&self.key) => {
                self.start.phase = Phase::ReadingSecrets
            }
            _ => self.start_reconciling(),
        }
    }

    pub(super) fn start_reconciling(&mut self) {
        if std::mem::replace(&mut self.start.phase, Phase::Reconciling) != Phase::Reconciling {
            self.provisional_until = Some(self.context.clock.now() + PROVISIONAL_FOR);
        }
    }

    /// Takes the next step of the start. Returns whether the cluster may be reconciled.
    pub(super) fn reconcile_start(&mut self, myself: &ActorRef<SupervisorMsg>, now: Time) -> bool {
        self.start.permit.take_if(|(_, since)| now.since(*since) >= LONGEST_START);
        match self.start.phase {
            Phase::ReadingSecrets => self.probe_one(myself),
            Phase::Monitoring if !self.context.reads.looks_settled(&self.key) => self.start_reconciling(),
            _ => {}
        }
        if matches!(self.start.phase, Phase::ReadingSecrets | Phase::ProbingOne) {
            self.requeue.after(myself, LONGEST_START, SupervisorMsg::Tick);
        }
        self.start.phase == Phase::Reconciling
    }

    fn probe_one(&mut self, myself: &ActorRef<SupervisorMsg>) {
        let (member, target) = match self.context.reads.one_endpoint(&self.key) {
            Presence::Unknown => return,
            Presence::Present(one) => one,
            Presence::Absent => return self.start_reconciling(),
        };
        let reader = self.reader.clone();
        let probe = async move { Box::new((member, reader.probe(&target).await, target)) };
        self.tasks.run(myself, probe, SupervisorMsg::ProbedOne, SupervisorMsg::Panicked);
        self.start.phase = Phase::ProbingOne;
    }

    pub(super) fn on_probed_one(
        &mut self,
        myself: &ActorRef<SupervisorMsg>,
        (member, probe, target): (Uid, Probe, Endpoint),
    ) {
        if !probe.serves() || probe.status().is_some_and(|status| !status.errors.is_empty()) {
            return self.start_reconciling();
        }
        self.shared.with(|memory| memory.probed(&member, target.pod_uid.clone(), probe));
        self.start_monitor(myself, member, target);
        self.context.reads.release(&self.key);
        self.requeue.cancel();
        self.start = Start { phase: Phase::Monitoring, permit: None };
        let starts = self.context.starts.clone();
        self.tasks.run(
            myself,
            async move { starts.admit_again().await },
            SupervisorMsg::Admitted,
            SupervisorMsg::Panicked,
        );
    }
}
