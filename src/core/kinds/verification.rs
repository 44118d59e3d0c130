//! Snapshot verification: the sample restores of an EtcdSnapshotSchedule.
//!
//! A Pod restores the newest snapshot and starts etcd on it. The result is written to the schedule's status before the Pod
//! is deleted, so a restart of the operator loses no result.

use std::time::Duration;

use crate::{
    kinds::snapshot::{AgentView, TerminationMessage},
    time::Time,
};

/// Attempts of one Pod. They are few, because each may read the whole snapshot.
const MAX_ATTEMPTS: u32 = 3;
/// How long a Pod may take to start: enough for a new node and two images.
const START_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// How long a Pod may take in all. A snapshot is stored within 25 minutes, and its restore passes over the data four times.
const TIMEOUT: Duration = Duration::from_secs(2 * 3_600);
/// The delay before a snapshot that failed verification is tried again. The cause may have been the store or a node.
const RETRY_DELAY: Duration = Duration::from_secs(3_600);

/// The sample restores of a schedule.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VerificationView {
    /// The least time between two snapshots that pass. None if the schedule asks for no sample restores.
    pub interval: Option<Duration>,
    /// The last one that passed.
    pub passed: Option<SampleResult>,
    /// The last one, if it failed.
    pub failed: Option<SampleResult>,
    /// Their Pods.
    pub pods: Vec<SamplePod>,
}

/// A sample restore as the status records it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SampleResult {
    /// The snapshot.
    pub snapshot: String,
    /// When its Pod was created. It tells two Pods of the same snapshot apart.
    pub begun: Time,
    /// When the result was recorded.
    pub at: Time,
    /// The message for the result.
    pub message: String,
}

/// The Pod of a sample restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SamplePod {
    /// The snapshot.
    pub snapshot: String,
    /// When the Pod was created.
    pub begun: Time,
    /// Whether it mounts the volume that snapshots are stored on.
    pub on_volume: bool,
    /// Whether its container has exited with code 0.
    pub passed: bool,
    /// Its container.
    pub agent: AgentView,
}

/// What happens next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VerificationStep {
    /// Create the Pod for this snapshot.
    Begin(String),
    /// Record a success.
    Passed(SampleResult),
    /// Record a failure.
    Failed(SampleResult),
    /// Delete the Pod of this snapshot.
    DeletePod(String),
}

impl SamplePod {
    fn has_started(&self) -> bool {
        self.agent.running || self.agent.attempts > 0
    }

    fn deadline(&self) -> Time {
        self.begun + if self.has_started() { TIMEOUT } else { START_TIMEOUT }
    }

    /// Why the sample restore has failed. None if it may still pass.
    fn failure(&self, saving: bool, now: Time) -> Option<String> {
        let agent = &self.agent;
        let given_up = agent.ended || (agent.attempts >= MAX_ATTEMPTS && !agent.running);
        Some(match &agent.last_failure {
            Some(TerminationMessage::Refused(why)) => why.clone(),
            Some(TerminationMessage::Failed(why)) if given_up => why.clone(),
            _ if agent.ended => "its Pod exited without a result".to_owned(),
            // The volume may be ReadWriteOnce.
            _ if saving && self.on_volume => {
                "it was stopped, because the next snapshot needs the volume. If this repeats, take snapshots less often"
                    .to_owned()
            }
            _ if now < self.deadline() => return None,
            _ if self.has_started() => format!("it did not finish within {} hours", TIMEOUT.as_secs() / 3_600),
            _ => {
                let why = match (&agent.trouble, &agent.pending) {
                    (Some(trouble), _) => trouble.message().to_owned(),
                    (None, Some(pending)) => format!("it waits for {}", pending.waits_for),
                    (None, None) => "see the events of the namespace".to_owned(),
                };
                format!("its Pod did not start within {} minutes: {why}", START_TIMEOUT.as_secs() / 60)
            }
        })
    }
}

impl VerificationView {
    /// A Pod that is being deleted does not count: on a dead node it stays for ever.
    fn pod(&self) -> Option<&SamplePod> {
        self.pods.iter().find(|pod| pod.agent.deleting.is_none())
    }

    /// The step that follows from the Pod. None if there is no Pod, or while it is working. `saving` is whether a snapshot
    /// is being taken.
    pub(crate) fn finish(&self, saving: bool, now: Time) -> Option<VerificationStep> {
        if let Some(lost) = self.pods.iter().find(|pod| pod.agent.needs_force(now)) {
            return Some(VerificationStep::DeletePod(lost.snapshot.clone()));
        }
        let pod = self.pod()?;
        let mut recorded = self.passed.iter().chain(&self.failed);
        if self.interval.is_none()
            || recorded.any(|end| end.snapshot == pod.snapshot && end.begun == pod.begun)
        {
            return Some(VerificationStep::DeletePod(pod.snapshot.clone()));
        }
        let ended =
            |message| SampleResult { snapshot: pod.snapshot.clone(), begun: pod.begun, at: now, message };
        if pod.passed {
            return Some(VerificationStep::Passed(ended(
                "etcd started on its data and served a read".to_owned(),
            )));
        }
        let again =
            || pod.agent.misses_correction(now).then(|| VerificationStep::DeletePod(pod.snapshot.clone()));
        pod.failure(saving, now).map(ended).map(VerificationStep::Failed).or_else(again)
    }

    /// The sample restore that is due. `stored` has each snapshot of the last window with the time that it was due, oldest first.
    pub(crate) fn begin(&self, stored: &[(&str, Time)], now: Time) -> Option<VerificationStep> {
        let (interval, &(newest, due)) = (self.interval?, stored.last()?);
        if self.pod().is_some() || self.pods.iter().any(|pod| pod.snapshot == newest) {
            return None;
        }
        // Ranges, so that a time from a clock that was ahead delays nothing.
        let waits = match &self.failed {
            Some(failed) => failed.snapshot == newest && (failed.at..failed.at + RETRY_DELAY).contains(&now),
            None => stored.iter().any(|&(name, then)| {
                self.has_passed(name) && (name == newest || (then..then + interval).contains(&due))
            }),
        };
        (!waits).then(|| VerificationStep::Begin(newest.to_owned()))
    }

    fn has_passed(&self, snapshot: &str) -> bool {
        self.passed.as_ref().is_some_and(|passed| passed.snapshot == snapshot)
    }

    /// Whether retention must leave this snapshot alone.
    pub(crate) fn keeps(&self, snapshot: &str) -> bool {
        self.pod().is_some_and(|pod| pod.snapshot == snapshot)
            || (self.interval.is_some() && self.has_passed(snapshot))
    }

    /// The message about a failed sample restore. None if there is none.
    pub(crate) fn problem(&self) -> Option<String> {
        let failed = self.failed.as_ref().filter(|_| self.interval.is_some())?;
        Some(format!(
            "the sample restore of EtcdSnapshot {} failed: {}. The operator tries again after an hour or with the next snapshot",
            failed.snapshot, failed.message
        ))
    }

    /// When to reconcile again without a watch event. None if no deadline lies ahead.
    pub fn due(&self, now: Time) -> Option<Time> {
        let again = self.failed.as_ref().map(|failed| failed.at + RETRY_DELAY);
        self.pod().map(SamplePod::deadline).or(again).filter(|due| *due > now)
    }
}
