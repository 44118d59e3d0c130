//! Decides when a write that keeps failing is reported, and with which message.

use std::time::Duration;

use crate::{
    api::{ActionResult, ApiFailure, Outcome},
    time::Time,
    topics::resources::metadata_drift::DriftRepairs,
    view::MetadataDrift,
};

/// Longer than the disruption from a rollout of a webhook or the API server, and short enough to reach the status within 30
/// s.
pub const REPORT_AFTER: Duration = Duration::from_secs(15);

/// The failures of one writer since its last success.
#[derive(Debug, Clone, Default)]
pub struct Refusal {
    /// The time of the first failure, that of the last if it was a conflict, and the message of the last.
    streak: Option<(Time, Option<Time>, String)>,
    /// The message that [`Refusal::take_unpublished`] returned last.
    published: Option<String>,
}

impl Refusal {
    /// Records a failed write.
    pub fn failed(&mut self, failure: &ApiFailure, now: Time) {
        let message = match failure {
            // The call did not reach the API server, and the report would not either.
            ApiFailure::TooManyCalls | ApiFailure::NotOwner | ApiFailure::Unreachable(_) => return,
            ApiFailure::NotFound => {
                "the API server answers 404: the object, its namespace or its CustomResourceDefinition does not exist".to_owned()
            }
            ApiFailure::Ambiguous(why) => {
                format!("a write to the API server fails: {why}. Check the API server and its admission webhooks")
            }
            other => other.to_string(),
        };
        let since = self.streak.take().map_or(now, |(since, ..)| since);
        self.streak = Some((since, matches!(failure, ApiFailure::Conflict(_)).then_some(now), message));
    }

    /// Records the result of a repair of `additionalMetadata`. Returns an entry that something else keeps changing, once.
    pub(super) fn repair_ended(
        &mut self,
        result: &ActionResult,
        repairs: &mut DriftRepairs,
        now: Time,
    ) -> Option<MetadataDrift> {
        match result {
            Ok(Outcome::Done) => {
                self.clear();
                return repairs.applied();
            }
            Ok(Outcome::Outdated) => {}
            Err(failure) => {
                self.failed(failure, now);
                if failure.is_transient() {
                    repairs.missed();
                }
            }
        }
        None
    }

    /// Call this when a write has succeeded, or is no longer needed.
    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// The last message, once the failures have lasted for [`REPORT_AFTER`]. A conflict says nothing about the time after it.
    pub fn message(&self, now: Time) -> Option<&str> {
        self.streak
            .as_ref()
            .filter(|(first, last, _)| last.unwrap_or(now).since(*first) >= REPORT_AFTER)
            .map(|(.., message)| message.as_str())
    }

    /// Like [`Refusal::message`], but returns each message only once. For an Event, where no condition can be written.
    pub fn take_unpublished(&mut self, now: Time) -> Option<String> {
        let message =
            self.message(now).filter(|message| self.published.as_deref() != Some(*message))?.to_owned();
        self.published = Some(message.clone());
        Some(message)
    }
}
