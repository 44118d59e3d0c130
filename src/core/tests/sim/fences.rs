//! Schedules in which members lose their Pods just as a recovery or a restore in place fences them. The creates of their next Pods
//! are slow, or end without an answer and land later. The operator crashes in each phase, or loses its Lease to a second one.
//!
//! In the schedules of [`WEBHOOKS`], a webhook hangs from time to time, and a write then takes up to 34 s.
//!
//! Property, in all schedules: no Pod appears behind the fence.

use std::{ops::Range, time::Duration};

use etcd_operator_core::{
    api::{ActionResult, ApiFailure},
    record::{Phase, RestoreStage},
    time::{Time, timeouts},
    view::JoinInstruction,
};

use super::{
    calls::ApiCall,
    kube::{M, name_of},
    schedule::{crash, round},
    world::World,
};

/// The seeds of these schedules.
pub(crate) const FENCES: Range<u64> = 650_000_000_000..650_100_000_000;

/// Those of them with a webhook.
pub(crate) const WEBHOOKS: Range<u64> = FENCES.start + 50_000_000..FENCES.end;

#[derive(Clone, Default)]
pub(crate) struct Fences {
    has_webhook: bool,
    /// Until when writes get the long timeout, and until when one that has got it may land.
    slow_until: Time,
    in_doubt_until: Time,
    /// The phase after the last step.
    phase: &'static str,
}

impl Fences {
    pub(crate) fn new(seed: u64) -> Self {
        Self { has_webhook: WEBHOOKS.contains(&seed), ..Self::default() }
    }
}

/// The phases in which a fence holds, or is about to.
pub(crate) const PHASES: [&str; 6] =
    ["Fencing", "Rewriting", "Returning", "Fencing a restore", "Starting", "Withdrawing"];

impl World {
    fn phase(&self) -> &'static str {
        let stage = self.in_place().map(|r| r.stage);
        match (self.active_recovery().map(|r| r.phase), stage) {
            (_, Some(RestoreStage::Fencing)) => "Fencing a restore",
            (_, Some(RestoreStage::Starting)) => "Starting",
            (_, Some(RestoreStage::Withdrawing)) => "Withdrawing",
            (Some(Phase::Fencing), _) => "Fencing",
            (Some(Phase::Rewriting), _) => "Rewriting",
            (Some(Phase::Returning), _) => "Returning",
            _ => "",
        }
    }

    /// The part of users and faults in a step. Rounds are quick, so that a call can outlast a whole recovery.
    pub(crate) fn fence(&mut self) {
        let phase = self.phase();
        let Some(fences) = &mut self.fences else { return };
        let is_new = std::mem::replace(&mut fences.phase, phase) != phase && !phase.is_empty();
        if fences.has_webhook && self.chance.percent(5) {
            fences.slow_until = self.now + Duration::from_secs(self.chance.below(60));
        }
        let pods: Vec<M> = self.server.pods.iter().map(|pod| pod.m).collect();
        match self.chance.below(100) {
            0..15 if is_new => {
                self.coverage.hit("crash in a phase", phase);
                crash(self);
            }
            15..30 if is_new => {
                self.coverage.hit("second operator", phase);
                self.lose_lease();
            }
            0..6 => self.chance.pick(&pods).into_iter().for_each(|m| self.remove_pod(m)),
            6..12 if phase.is_empty() => self.request_fence(),
            12..15 if phase == "Starting" => self.withdraw(),
            _ => {
                for _ in 0..3 {
                    round(self);
                    self.pass(50);
                }
            }
        }
    }

    fn request_fence(&mut self) {
        let view = &self.server.cluster.as_ref().unwrap().view;
        if self.restores.is_some() {
            let is_asked =
                view.in_place.as_ref().is_some_and(|request| request.replaces == self.cluster_id());
            if !is_asked {
                self.ask_restore(self.cluster_id());
            }
            return;
        }
        let voters = self.voters();
        let Some(survivor) = self.chance.pick(&voters).filter(|_| voters.len() > 1) else { return };
        self.log(|| format!("fault: every node but that of m{survivor} is deleted"));
        for m in voters.into_iter().filter(|m| *m != survivor) {
            self.server.edit_pvc(m, |pvc| pvc.node_gone = true);
            if self.server.pod(m).is_some() {
                self.remove_pod(m);
            }
        }
        self.recover_from(survivor, true);
    }

    /// A second operator takes over at once. The first starts no further call, but all that it has sent lands.
    fn lose_lease(&mut self) {
        let Some(first) = self.operator.take() else { return };
        self.log(|| "operator: loses its Lease to another".into());
        for call in first.about_to_write() {
            let lands = self.within_timeout();
            self.late_writes.push((lands, call));
        }
    }

    fn within_timeout(&mut self) -> Time {
        let slow = self.fences.as_mut().filter(|fences| self.now < fences.slow_until);
        let timeout = timeouts::write(slow.is_some());
        let takes = Duration::from_millis(self.chance.below(timeout.as_millis() as u64));
        if let Some(fences) = slow {
            fences.in_doubt_until = self.now + timeout;
        }
        if takes > timeouts::API_CALL {
            self.coverage.hit("create", "waits for a webhook");
        }
        self.now + takes
    }

    /// What the operator's writer would say. A new process learns it too, as if it had no Lease to wait for.
    pub(crate) fn has_slow_writes(&self) -> bool {
        self.fences.as_ref().is_some_and(|fences| self.now < fences.slow_until.max(fences.in_doubt_until))
    }

    fn disturbs(&mut self, call: &ApiCall) -> bool {
        let creates = matches!(call, ApiCall::CreatePod { .. } | ApiCall::CreateRecoveryPod { .. });
        self.fences.is_some() && !self.fair && creates && self.chance.percent(25)
    }

    /// When this call of a member's actor reaches the API server.
    pub(crate) fn end_of_create(&mut self, call: &ApiCall) -> Time {
        if !self.disturbs(call) {
            return self.now;
        }
        self.coverage.hit("create", "is slow");
        self.within_timeout()
    }

    /// The result of a call whose connection breaks. None if it is answered.
    pub(crate) fn lose_answer(&mut self, call: &ApiCall) -> Option<ActionResult> {
        self.disturbs(call).then(|| {
            self.coverage.hit("create", "lands late");
            let lands = self.within_timeout();
            self.late_writes.push((lands, call.clone()));
            Err(ApiFailure::Ambiguous("the connection broke".into()))
        })
    }

    /// This write has been applied.
    pub(crate) fn check_fence(&mut self, call: &ApiCall) {
        let (ApiCall::CreatePod { m, .. } | ApiCall::CreateRecoveryPod { m, .. }) = call else { return };
        let (name, is_recovery) = (name_of(*m), matches!(call, ApiCall::CreateRecoveryPod { .. }));
        // Without its EtcdMember, a Pod that waits is never told to start etcd.
        let waits = matches!(call, ApiCall::CreatePod { instruction: JoinInstruction::Wait, .. });
        let is_waiting = self.server.member(*m).map_or(waits, |o| o.view.waiting);
        let by_recovery = self.recovery().is_some_and(|r| match r.phase {
            Phase::Fencing | Phase::Cancelled => false,
            Phase::Rewriting => {
                let is_forced =
                    self.server.pods.iter().any(|p| p.view.is_recovery && name_of(p.m) == r.survivor);
                is_forced && r.others.contains(&name)
            }
            Phase::Returning => r.others.contains(&name),
            Phase::Recovered => r.others.contains(&name) || is_recovery,
        });
        let by_restore = self.in_place().is_some_and(|r| match r.stage {
            RestoreStage::Starting => r.member != name && !is_waiting,
            RestoreStage::Growing => r.replaced.contains(&name),
            RestoreStage::Cancelled => {
                r.member == name && self.server.pod(*m).is_some_and(|p| p.source.is_none())
            }
            _ => false,
        });
        if by_recovery || by_restore {
            self.violated(|| format!("a Pod of m{m} appears behind the fence"));
        }
    }
}
