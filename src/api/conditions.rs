//! The condition types, and the one way to update a condition.
//!
//! An unchanged condition is left untouched, so that the caller can compare the whole status and skip the write. That works
//! only with stable messages: addresses, ports, counters and times belong in the log.

pub use etcd_operator_core::condition::ConditionStatus as Status;
use etcd_operator_core::condition::punctuate;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta, Time};

use crate::Reason;

/// EtcdCluster: the cluster serves reads and writes.
pub const AVAILABLE: &str = "Available";
/// EtcdCluster: the operator is applying a change.
pub const PROGRESSING: &str = "Progressing";
/// EtcdCluster: less is delivered than intended.
pub const DEGRADED: &str = "Degraded";
/// EtcdCluster: the spec has a risky setting. Present only while it does, and blocks nothing.
pub const SPEC_WARNINGS: &str = "SpecWarnings";
/// EtcdCluster: one of its EtcdSnapshotSchedules reports a problem. Present only while one does.
pub const BACKUPS_FAILING: &str = "BackupsFailing";
/// EtcdCluster: Pods of voters can be evicted, as a drain does.
pub const DISRUPTIONS_ALLOWED: &str = "DisruptionsAllowed";
/// EtcdCluster: etcd has the users and roles of the spec. Only there once the operator has compared them.
pub const USERS_READY: &str = "UsersReady";
/// EtcdCluster: each client of the spec has a Secret with all that it needs. Only there if the spec has clients.
pub const CLIENTS_READY: &str = "ClientsReady";
/// EtcdMember: etcd has accepted the member.
pub const JOINED: &str = "Joined";
/// EtcdMember: a started voter that answers a linearizable read. EtcdSnapshot, EtcdDefrag: done. EtcdSnapshotSchedule and
/// EtcdDefragPolicy: what is due is done. EtcdCluster: it matches its spec, is healthy and has a Ready Pod behind its client
/// Service, or it is scaled to zero.
pub const READY: &str = "Ready";
/// Every kind: the operator is working towards Ready. See [`crate::readiness`].
pub const RECONCILING: &str = "Reconciling";
/// Every kind: the object has failed, or does not become Ready until a user intervenes.
pub const STALLED: &str = "Stalled";
/// EtcdDefragPolicy: it creates runs on its schedule. The Go operator's only condition of this kind.
pub const ACTIVE: &str = "Active";
/// EtcdMember: etcd reports another version than the spec asks for.
pub const VERSION_DRIFTED: &str = "VersionDrifted";

/// The longest message in bytes. The API server accepts 32 KiB. A long error from elsewhere must not block the status write.
const LONGEST_MESSAGE: usize = 4_096;

/// The text, or its beginning with `...` if it has more than `most` bytes. Never cut within a character.
#[must_use]
pub fn cut(mut text: String, most: usize) -> String {
    if text.len() > most {
        text.truncate(text.floor_char_boundary(most.saturating_sub(3)));
        text.push_str("...");
    }
    text
}

/// Adds the namespace to each kubectl command in the text, so that it can be pasted. `flags` follow the namespace, each after
/// a space. A command that has been qualified before gets nothing twice.
#[must_use]
pub fn qualify(text: &str, namespace: &str, flags: &str) -> String {
    let mut parts = text.split("kubectl ");
    let mut qualified = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        qualified += "kubectl ";
        let is_verb = |word: &str| word.bytes().all(|letter| letter.is_ascii_lowercase());
        let Some((verb, rest)) = part.split_once(' ').filter(|(verb, _)| is_verb(verb)) else {
            qualified += part;
            continue;
        };
        let (all, least) = (format!("-n {namespace}{flags} "), format!("-n {namespace} "));
        let rest = rest.strip_prefix(&all).or(rest.strip_prefix(&least)).unwrap_or(rest);
        // kubectl accepts no flag before the name of a plugin.
        qualified.extend([verb, " ", &all, rest]);
    }
    qualified
}

/// The message for a condition of this object. See [`qualify`].
#[must_use]
pub fn qualify_for(object: &ObjectMeta, message: &str) -> String {
    object.namespace.as_ref().map_or_else(|| message.to_owned(), |namespace| qualify(message, namespace, ""))
}

/// Sets the condition `kind`, and returns whether anything changed.
///
/// `lastTransitionTime` moves to `now` only when the status changes. If status, reason, message and
/// generation are all as they were, nothing is touched and the answer is `false`: there is nothing to write.
/// A message that is too long for a status is cut.
///
/// ```
/// # use etcd_operator_api::{Reason, conditions::{AVAILABLE, Status, upsert}};
/// # use k8s_openapi::{apimachinery::pkg::apis::meta::v1::Time, jiff::Timestamp};
/// let mut conditions = Vec::new();
/// let now = Time(Timestamp::UNIX_EPOCH);
/// assert!(upsert(&mut conditions, AVAILABLE, Status::True, Reason::QuorumHealthy, "3 of 3 voters serve", Some(1), &now));
/// assert!(!upsert(&mut conditions, AVAILABLE, Status::True, Reason::QuorumHealthy, "3 of 3 voters serve", Some(1), &now));
/// ```
pub fn upsert(
    conditions: &mut Vec<Condition>,
    kind: &str,
    status: Status,
    reason: Reason,
    message: impl Into<String>,
    generation: Option<i64>,
    now: &Time,
) -> bool {
    let mut wanted = Condition {
        type_: kind.to_owned(),
        status: status.as_str().to_owned(),
        reason: reason.as_str().to_owned(),
        message: cut(punctuate(&message.into()), LONGEST_MESSAGE),
        observed_generation: generation,
        last_transition_time: now.clone(),
    };
    let Some(present) = conditions.iter_mut().find(|c| c.type_ == kind) else {
        conditions.push(wanted);
        return true;
    };
    if present.status == wanted.status {
        wanted.last_transition_time = present.last_transition_time.clone();
    }
    if *present == wanted {
        return false;
    }
    *present = wanted;
    true
}

/// Removes the condition `kind`, and returns whether it existed.
pub fn remove(conditions: &mut Vec<Condition>, kind: &str) -> bool {
    let before = conditions.len();
    conditions.retain(|c| c.type_ != kind);
    conditions.len() != before
}

/// The condition `kind`, if it is there.
#[must_use]
pub fn find<'a>(conditions: &'a [Condition], kind: &str) -> Option<&'a Condition> {
    conditions.iter().find(|c| c.type_ == kind)
}

/// Whether the condition `kind` is there and true.
#[must_use]
pub fn is_true(conditions: &[Condition], kind: &str) -> bool {
    find(conditions, kind).is_some_and(|c| c.status == Status::True.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::jiff::Timestamp;

    fn at(second: i64) -> Time {
        Time(Timestamp::from_second(second).unwrap())
    }

    #[test]
    fn a_condition_that_says_the_same_again_changes_nothing() {
        let mut conditions = Vec::new();
        let said = |conditions: &mut Vec<Condition>, second| {
            upsert(
                conditions,
                AVAILABLE,
                Status::False,
                Reason::ClusterUnreachable,
                "no voter answers",
                Some(4),
                &at(second),
            )
        };
        assert!(said(&mut conditions, 1));
        let first = conditions.clone();
        for second in 2..300 {
            assert!(!said(&mut conditions, second), "second {second}");
        }
        assert_eq!(conditions, first);
    }

    #[test]
    fn the_transition_time_moves_only_with_the_status() {
        let mut conditions = Vec::new();
        upsert(&mut conditions, AVAILABLE, Status::False, Reason::WaitingForSeed, "a", Some(1), &at(1));
        assert!(upsert(&mut conditions, AVAILABLE, Status::False, Reason::QuorumLost, "b", Some(1), &at(2)));
        assert_eq!(conditions[0].last_transition_time, at(1), "another reason, same status");
        assert!(upsert(&mut conditions, AVAILABLE, Status::False, Reason::QuorumLost, "b", Some(2), &at(3)));
        assert_eq!(conditions[0].last_transition_time, at(1), "another generation, same status");
        assert_eq!(conditions[0].observed_generation, Some(2));
        assert!(upsert(
            &mut conditions,
            AVAILABLE,
            Status::True,
            Reason::QuorumHealthy,
            "c",
            Some(2),
            &at(4)
        ));
        assert_eq!(conditions[0].last_transition_time, at(4));
        assert_eq!(conditions.len(), 1);
    }

    #[test]
    fn a_message_of_any_length_fits_into_a_status_and_says_the_same_again() {
        let mut conditions = Vec::new();
        let long = "ä".repeat(100_000);
        let mut said = |second| {
            upsert(
                &mut conditions,
                DEGRADED,
                Status::True,
                Reason::UnexplainedMember,
                &*long,
                None,
                &at(second),
            )
        };
        assert!(said(1));
        assert!(!said(2));
        let message = &conditions[0].message;
        assert!(message.len() <= LONGEST_MESSAGE && message.ends_with("ä..."), "{}", message.len());
        assert_eq!(cut("short".into(), 5), "short");
    }

    #[test]
    fn a_command_gets_its_namespace_once_and_prose_gets_none() {
        let text = "Run `kubectl etcd resume db`, or set --of for kubectl etcd. See `kubectl logs db-0`";
        let once = qualify(text, "shop", "");
        assert_eq!(
            once,
            "Run `kubectl etcd -n shop resume db`, or set --of for kubectl etcd. See `kubectl logs -n shop db-0`"
        );
        assert_eq!(qualify(&once, "shop", ""), once);
        let in_context = qualify(text, "shop", " --context a");
        assert_eq!(qualify(&once, "shop", " --context a"), in_context);
        assert_eq!(qualify(&in_context, "shop", " --context a"), in_context);
    }

    #[test]
    fn no_full_stop_follows_a_question_in_a_message() {
        let (mut conditions, message) = (Vec::new(), "Did you mean 400Mi?. spec.resources");
        upsert(&mut conditions, DEGRADED, Status::True, Reason::InvalidSpec, message, None, &at(1));
        assert_eq!(conditions[0].message, "Did you mean 400Mi? spec.resources");
    }

    #[test]
    fn conditions_of_others_are_left_alone() {
        let mut conditions = Vec::new();
        upsert(&mut conditions, "example.com/Blessed", Status::True, Reason::Reconciled, "", None, &at(1));
        upsert(&mut conditions, DEGRADED, Status::Unknown, Reason::ClusterUnreachable, "", None, &at(1));
        assert!(is_true(&conditions, "example.com/Blessed"));
        assert!(!is_true(&conditions, DEGRADED), "unknown is not true");
        assert!(remove(&mut conditions, DEGRADED));
        assert!(!remove(&mut conditions, DEGRADED));
        assert!(find(&conditions, "example.com/Blessed").is_some());
    }
}
