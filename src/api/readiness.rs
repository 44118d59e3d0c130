//! The kstatus fields that GitOps tools read: `status.observedGeneration` and the conditions Ready, Reconciling and Stalled.
//! They are derived from the rest of the status, so they cause no extra write.
//!
//! Helm fails a release as soon as it sees Stalled. So nothing that may resolve itself during an installation is Stalled,
//! such as a Secret that is not issued yet or a Pod that waits for its node.

use etcd_operator_core::reason::Class;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

use crate::{
    EtcdClusterStatus, Reason,
    conditions::{
        AVAILABLE, CLIENTS_READY, DEGRADED, PROGRESSING, READY, RECONCILING, STALLED, USERS_READY, find,
        is_true, upsert,
    },
};

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// The operator has nothing to do.
    Idle,
    Reconciling,
    Stalled,
}

/// The fields that the status of every kind has.
#[derive(Debug)]
pub struct Readiness<'a> {
    /// `status.conditions`.
    pub conditions: &'a mut Vec<Condition>,
    /// `status.observedGeneration`.
    pub observed_generation: &'a mut Option<i64>,
    /// `metadata.generation` of the object that the status was made for.
    pub generation: Option<i64>,
    /// The time of a transition.
    pub now: &'a Time,
}

impl Readiness<'_> {
    /// Derives the rest from the condition Ready. `failed` is whether the object has the phase Failed.
    pub fn follow_ready(self, failed: bool) {
        let (reason, message) = reason_and_message(find(self.conditions, READY));
        let state = match reason {
            _ if is_true(self.conditions, READY) => State::Idle,
            _ if failed || reason.is(Class::Failure) => State::Stalled,
            Reason::Paused | Reason::ScheduleSuspended => State::Idle,
            _ => State::Reconciling,
        };
        self.set(state, reason, &message);
    }

    /// Reports a refused write for an object whose result is final. Ready keeps that result.
    pub fn still_trying(self, message: &str) {
        upsert(
            self.conditions,
            RECONCILING,
            true.into(),
            Reason::ObjectRefused,
            message,
            self.generation,
            self.now,
        );
    }

    fn set(self, state: State, reason: Reason, message: &str) {
        for (kind, holds) in [(RECONCILING, state == State::Reconciling), (STALLED, state == State::Stalled)]
        {
            let message = if holds { message } else { "" };
            upsert(self.conditions, kind, holds.into(), reason, message, self.generation, self.now);
        }
        *self.observed_generation = self.generation;
    }
}

/// Derives all kstatus fields of an EtcdCluster. `accepted` is whether the other conditions describe the spec of this
/// generation. `lasting` is a reason that may pass by itself at other times, but does not now. `has_endpoint` is whether the
/// client Service selects a Ready Pod.
pub fn of_cluster(
    status: &mut EtcdClusterStatus,
    accepted: bool,
    lasting: Option<Reason>,
    has_endpoint: bool,
    generation: Option<i64>,
    now: &Time,
) {
    let (state, (reason, message)) = match judge(status, accepted, lasting, generation) {
        (State::Idle, (reason, _)) if !has_endpoint && reason != Reason::Paused => {
            (State::Reconciling, (Reason::InProgress, "the client Service has no Ready Pod yet".to_owned()))
        }
        judged => judged,
    };
    let ready = (state == State::Idle).into();
    upsert(&mut status.conditions, READY, ready, reason, message.as_str(), generation, now);
    let (conditions, observed_generation) = (&mut status.conditions, &mut status.observed_generation);
    Readiness { conditions, observed_generation, generation, now }.set(state, reason, &message);
}

fn judge(
    status: &EtcdClusterStatus,
    accepted: bool,
    lasting: Option<Reason>,
    generation: Option<i64>,
) -> (State, (Reason, String)) {
    // A condition keeps its previous value while its state is unknown, even after an edit of the spec.
    let current = |kind| find(&status.conditions, kind).filter(|c| c.observed_generation == generation);
    let [available, progressing, degraded] = [AVAILABLE, PROGRESSING, DEGRADED].map(current);
    let is = |condition: Option<&Condition>, value: &str| condition.is_some_and(|c| c.status == value);
    let progress = reason(progressing);

    let stalls = |condition: &Option<&Condition>| {
        reason(*condition).is(Class::Stalls) || lasting == Some(reason(*condition))
    };
    // The deadline of an earlier spec says nothing about the spec that corrects it.
    let overdue = accepted && matches!(progress, Reason::BootstrapFailed | Reason::DeadlineExceeded);
    let unfinished = !accepted || status.progress_deadline.is_some();
    let migrates = is(available, "Unknown") && reason(available) == Reason::ReconcilePaused;
    let held = progress == Reason::ReconcilePaused && unfinished && !migrates;
    if let Some(cause) = [progressing, degraded].into_iter().find(stalls) {
        return (State::Stalled, reason_and_message(cause));
    }
    if overdue || held {
        return (State::Stalled, reason_and_message(progressing));
    }

    let paused = reason(available) == Reason::Paused;
    let users = find(&status.conditions, USERS_READY)
        .filter(|c| c.status == "False" && !paused && reason(Some(c)) != Reason::UsersLeftBehind);
    let unmet = [
        (is(degraded, "True") || reason(degraded) == Reason::OperatorCutOff, degraded),
        (!is(progressing, "False") || !progress.is(Class::Settled), progressing),
        (!is(available, "True") && !paused, available),
        (!is(degraded, "False"), degraded),
        (users.is_some(), users),
        (is(current(CLIENTS_READY), "False"), current(CLIENTS_READY)),
        (!accepted, None),
    ];
    match unmet.into_iter().find(|(unmet, _)| *unmet) {
        Some((_, cause)) => (State::Reconciling, reason_and_message(cause)),
        None => (State::Idle, reason_and_message(available)),
    }
}

fn reason(condition: Option<&Condition>) -> Reason {
    condition.and_then(|c| c.reason.parse().ok()).unwrap_or(Reason::NotKnownYet)
}

fn reason_and_message(condition: Option<&Condition>) -> (Reason, String) {
    let unknown = "the operator has not checked this generation yet";
    (reason(condition), condition.map_or(unknown, |c| &c.message).to_owned())
}
