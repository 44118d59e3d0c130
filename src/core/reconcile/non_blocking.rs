//! Backoff for the actions that members can run without: those on certificates and passwords. Each has its own backoff, so a
//! failing action blocks neither the other actions nor the members.

use std::{collections::BTreeMap, time::Duration};

use super::WriteBackoff;
use crate::{
    action::ClusterAction,
    api::{ActionResult, Outcome},
    backoff::BackoffKey,
    time::Time,
};

/// The backoff and the last successful action, by the key of each non-blocking action.
#[derive(Debug, Clone, Default)]
pub(super) struct NonBlockingActions(BTreeMap<BackoffKey, (WriteBackoff, Option<ClusterAction>)>);

impl NonBlockingActions {
    /// Records an action's result. Returns the action's key and the end of its backoff, if it has to back off.
    pub(super) fn record(
        &mut self,
        cluster: &str,
        action: &ClusterAction,
        result: &ActionResult,
        now: Time,
    ) -> Option<(BackoffKey, Time)> {
        let key = action.non_blocking_key()?;
        let (backoff, done) = self.0.entry(key.clone()).or_default();
        match result {
            // Each of these creates another member. The short backoff bounds a loop with a policy that changes them.
            Ok(Outcome::Done) if done.is_some() && action.creates_waiting_member() => backoff.outdated(now),
            // The same action twice in a row: something reverted the first write.
            Ok(Outcome::Done) if done.as_ref() == Some(action) => {
                let what = match action {
                    ClusterAction::Create(object) | ClusterAction::Repair(object) => object.of(cluster),
                    _ => key.to_string(),
                };
                let message = format!(
                    "{what} was changed right after the operator wrote it. Check for an admission policy or a controller that changes the object"
                );
                backoff.undone(now, message);
            }
            Ok(Outcome::Done) => {
                backoff.succeeded();
                *done = Some(action.clone());
            }
            Ok(Outcome::Outdated) => backoff.outdated(now),
            Err(failure) => backoff.failed(now, failure),
        }
        backoff.delay(now).map(|delay| (key, now + delay))
    }

    /// Call when none of these actions is due. An action that is neither due nor backing off is no longer needed.
    pub(super) fn drop_expired(&mut self, now: Time) {
        self.0.retain(|_, (backoff, _)| backoff.delay(now).is_some());
        if self.0.is_empty() {
            // An emptied tree keeps its node.
            self.0 = BTreeMap::new();
        }
    }

    /// Time until the next retry.
    pub(super) fn delay(&self, now: Time) -> Option<Duration> {
        self.0.values().filter_map(|(backoff, _)| backoff.delay(now)).min()
    }

    /// The error of an action that keeps failing.
    pub(super) fn fault(&self, now: Time) -> Option<&str> {
        self.first(|backoff| backoff.fault(now))
    }

    /// The message for an action that keeps being refused or reverted.
    pub(super) fn refused(&self, now: Time) -> Option<&str> {
        self.first(|backoff| backoff.message(now))
    }

    /// The first of these messages, in the alphabetical order of what the actions write.
    fn first(&self, message: impl Fn(&WriteBackoff) -> Option<&str>) -> Option<&str> {
        let all = self.0.iter().filter_map(|(key, (backoff, _))| Some((key, message(backoff)?)));
        all.min_by_key(|(key, _)| key.to_string()).map(|(_, message)| message)
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        api::ApiFailure,
        certificates::{IssuanceStep, Port},
        view::Owned,
    };

    use super::*;

    const NOW: Time = Time(1_000_000);

    #[test]
    fn a_failing_action_backs_off_alone() {
        let mut non_blocking = NonBlockingActions::default();
        let [client, peer] =
            [Port::Client, Port::Peer].map(|port| ClusterAction::Sign(port, IssuanceStep::FirstCa));
        let quota = Err(ApiFailure::Forbidden("exceeded quota".into()));
        for _ in 0..3 {
            let (held, until) = non_blocking.record("c", &client, &quota, NOW).unwrap();
            assert_eq!((Some(held), until > NOW), (client.non_blocking_key(), true));
            assert_eq!(non_blocking.record("c", &peer, &Ok(Outcome::Done), NOW), None);
            non_blocking.drop_expired(NOW);
            assert!(non_blocking.delay(NOW).is_some());
        }
        assert!(non_blocking.refused(NOW).unwrap().contains("exceeded quota"));
        non_blocking.drop_expired(NOW + Duration::from_secs(90));
        assert_eq!((non_blocking.refused(NOW), non_blocking.delay(NOW)), (None, None));
    }

    #[test]
    fn several_waiting_members_in_a_row_are_no_refusal() {
        let mut non_blocking = NonBlockingActions::default();
        for _ in 0..6 {
            non_blocking.record("c", &ClusterAction::PrepareMember, &Ok(Outcome::Done), NOW);
        }
        assert_eq!(non_blocking.refused(NOW), None);
    }

    #[test]
    fn an_action_that_is_reverted_at_once_backs_off_and_is_reported() {
        let mut non_blocking = NonBlockingActions::default();
        let repair = ClusterAction::Repair(Owned::CERTIFICATES[0]);
        assert_eq!(non_blocking.record("c", &repair, &Ok(Outcome::Done), NOW), None);
        let mut now = NOW;
        for _ in 0..12 {
            (_, now) = non_blocking.record("c", &repair, &Ok(Outcome::Done), now).unwrap();
        }
        assert!(now.since(NOW) > Duration::from_secs(120), "{now:?}");
        assert!(non_blocking.refused(NOW).unwrap().contains("Certificate c-"));
        non_blocking.drop_expired(now);
        assert_eq!(non_blocking.record("c", &repair, &Ok(Outcome::Done), now), None, "it held for a while");
    }
}
