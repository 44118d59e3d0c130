//! The status of an EtcdPrefixRestore, and the limits on the load that it puts on a shared cluster.

use crate::{
    kinds::snapshot::{self, Cause},
    reason::Reason,
};

/// Bytes that etcd adds to a put before it compares it with its limit: request ID, user, lease and lengths.
const PUT: usize = 64;
/// Bytes of a transaction that are reserved for the fence and the progress of the restore.
const PROGRESS: usize = 512;
/// Bytes by which the progress that goes with each write makes the database grow, until a compaction.
pub const PROGRESS_GROWTH: u64 = 192;
/// Bytes by which a deleted key makes the database grow, until a compaction.
pub const TOMBSTONE: u64 = 256;

/// The reason and message for the status. The Pod has the same lifecycle as a snapshot's, so [`snapshot::next`] decides and
/// only the messages differ.
pub fn explain(cause: &Cause) -> (Reason, String) {
    let report = |reason, message: &str| (reason, message.to_owned());
    let same_message = || snapshot::explain(cause).1;
    match cause {
        Cause::Succeeded => report(Reason::PrefixRestored, "the keys are restored"),
        Cause::Starting => report(
            Reason::PrefixRestoring,
            "the Pod that restores the keys is starting. If this lasts, see the Pod's events",
        ),
        Cause::Running => report(Reason::PrefixRestoring, "the keys are being restored"),
        Cause::Retried(_) => (Reason::PrefixRestoreRetried, same_message()),
        Cause::VolumeOfMember => report(
            Reason::PrefixRestoreFailed,
            "the PersistentVolumeClaim in source.pvc holds the data of a member. Create the EtcdPrefixRestore again with another PVC",
        ),
        Cause::ExpiredInAgent(why) => report(Reason::RequestExpired, why),
        Cause::Refused(why) => report(Reason::PrefixRestoreFailed, why),
        Cause::NodeLost | Cause::OutOfAttempts { node_lost: true, .. } => (
            Reason::PrefixRestoreFailed,
            unfinished("the node of the Pod that restores the keys does not answer"),
        ),
        Cause::OutOfAttempts { .. } => (Reason::PrefixRestoreFailed, unfinished(&same_message())),
        Cause::NoCluster => report(
            Reason::ClusterNotFound,
            "there is no EtcdCluster of the name in clusterRef. Create the EtcdPrefixRestore again with the right name",
        ),
        Cause::Forming => {
            report(Reason::NotFormed, "the cluster has not formed. The keys are restored once it has formed")
        }
        Cause::Paused => report(
            Reason::Paused,
            "the cluster is scaled to zero. The keys are restored after you raise replicas",
        ),
        Cause::Expired(cause) => {
            let why = match &**cause {
                Cause::Trouble(trouble) => trouble.message().trim_end_matches('.'),
                Cause::PodRefused(why) => why,
                Cause::Paused => "the cluster is scaled to zero",
                Cause::Forming => "the cluster has not formed",
                _ => "the operator does not know its own image",
            };
            let message = format!(
                "the restore has expired and never acts: {why}. If you still want it, correct that and create another EtcdPrefixRestore. If an attempt had begun, only a part of the keys may be restored"
            );
            (Reason::RequestExpired, message)
        }
        Cause::Trouble(_) | Cause::ImageUnknown | Cause::FromBackup | Cause::PodRefused(_) => {
            snapshot::explain(cause)
        }
    }
}

/// The same for a dry run.
pub fn explain_dry_run(cause: &Cause) -> (Reason, String) {
    let failed = |why: &str| (Reason::PrefixRestoreFailed, format!("{why}. Nothing was changed"));
    match cause {
        Cause::Succeeded => (Reason::PrefixCompared, "this was a dry run, so nothing was changed".to_owned()),
        Cause::Starting | Cause::Running => (
            Reason::PrefixRestoring,
            "a Pod compares the keys with the backup. If this lasts, see its events".to_owned(),
        ),
        Cause::NodeLost => failed("the node of the Pod that compares the keys does not answer"),
        Cause::OutOfAttempts { .. } => failed(&snapshot::explain(cause).1),
        _ => explain(cause),
    }
}

/// The message for a failed restore that may have written keys.
pub fn unfinished(why: &str) -> String {
    format!(
        "{why}. The prefix may hold only a part of the keys. To finish, create another EtcdPrefixRestore with \
         existingKeys: Keep or Replace"
    )
}

/// Whether this prefix may be saved to a file, or restored from one. Without the slash `/a` would include `/ab`, and the slash
/// alone is every tenant.
pub fn is_valid(prefix: &str) -> bool {
    prefix.len() > 1 && prefix.ends_with('/')
}

/// A key in the backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Saved {
    /// A hash of its value and its lease.
    pub content: u64,
    /// Whether it had a lease that no longer exists.
    pub lease_has_ended: bool,
}

/// A key in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Live {
    /// As in [`Saved`].
    pub content: u64,
    /// Whether a client has written it since the restore began.
    pub is_newer: bool,
}

/// What a restore does with a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// It is absent, and is written.
    Returns,
    /// It is overwritten.
    Changes,
    /// It is deleted.
    Goes,
    /// It needs no write.
    Stays,
    /// It is left alone, because a client has written it since the restore began.
    WrittenMeanwhile,
    /// It is left alone, because its lease has ended. It would have expired anyway, and a lock must not return without its holder.
    LeaseEnded,
}

/// The fate of a key that is `saved` in the backup, and `live` in the cluster. Only with `replaces` does an existing key change.
pub fn fate(saved: Option<Saved>, live: Option<Live>, replaces: bool) -> Fate {
    match (saved, live) {
        (_, Some(_)) if !replaces => Fate::Stays,
        (Some(saved), Some(live)) if saved.content == live.content => Fate::Stays,
        (_, Some(live)) if live.is_newer => Fate::WrittenMeanwhile,
        (Some(saved), _) if saved.lease_has_ended => Fate::LeaseEnded,
        (Some(_), Some(_)) => Fate::Changes,
        (Some(_), None) => Fate::Returns,
        (None, Some(_)) => Fate::Goes,
        (None, None) => Fate::Stays,
    }
}

/// Whether a key can be under both.
pub fn overlap(one: &str, other: &str) -> bool {
    one.starts_with(other) || other.starts_with(one)
}

/// Bytes that a key and a value of these lengths take in the database. 64 bytes cover the revisions and the lease. The larger an
/// entry, the more of its last page stays empty, up to half a page for each entry.
pub fn footprint(key: usize, value: usize) -> u64 {
    let size = (key + value + 64) as u64;
    size + (size / 8 + size * size / 2_048).min(2_048)
}

/// What every member of a cluster allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Bytes of a database: its quota, or what its volume holds if that is less.
    pub database: u64,
    /// Bytes of a request.
    pub request: usize,
    /// Operations of a transaction.
    pub operations: usize,
}

impl Limits {
    /// Whether etcd takes a key and a value of these lengths in a put with a condition, which names the key once more.
    pub fn fits_swap(self, key: usize, value: usize) -> bool {
        2 * key + value + PUT <= self.request
    }

    /// Whether the same transaction can also record the progress.
    pub fn fits_progress(self, key: usize, value: usize) -> bool {
        self.operations >= 2 && self.fits_swap(key, value + PROGRESS)
    }

    /// Bytes up to which a restore fills the database. A tenth stays free for other clients.
    pub fn room(self) -> u64 {
        self.database / 10 * 9
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::snapshot::Phase;

    const LIMITS: Limits = Limits { database: 100 << 20, request: 3 << 19, operations: 128 };

    #[test]
    fn a_restore_is_complete_only_on_the_agents_word_and_one_that_is_given_up_warns_of_a_part() {
        let out_of_attempts = Cause::OutOfAttempts { why: "no route".into(), node_lost: false };
        for (cause, expected) in [
            (Cause::Starting, (Phase::Started, Reason::PrefixRestoring, false)),
            (Cause::Retried("no route".into()), (Phase::Started, Reason::PrefixRestoreRetried, false)),
            (out_of_attempts, (Phase::Failed, Reason::PrefixRestoreFailed, true)),
            (Cause::NodeLost, (Phase::Failed, Reason::PrefixRestoreFailed, true)),
            (Cause::Refused("in use".into()), (Phase::Failed, Reason::PrefixRestoreFailed, false)),
            (Cause::Succeeded, (Phase::Complete, Reason::PrefixRestored, false)),
        ] {
            let (reason, message) = explain(&cause);
            assert_eq!((cause.phase(), reason, message.contains("only a part")), expected);
            assert!(!message.contains("snapshot"), "{message}");
        }
    }

    #[test]
    fn a_prefix_never_reaches_into_that_of_a_neighbour() {
        assert_eq!(["/a/", "a/", "/a", "/", ""].map(is_valid), [true, true, false, false, false]);
        assert!(overlap("/a/", "/a/b/") && overlap("/a/b/", "/a/") && !overlap("/a/", "/ab/"));
    }

    #[test]
    fn a_transaction_keeps_room_for_the_progress_and_the_largest_value_goes_without_it() {
        assert!(
            LIMITS.fits_progress(10, 1_200_000) && !Limits { operations: 1, ..LIMITS }.fits_progress(10, 1)
        );
        let largest = LIMITS.request - 84;
        assert!(LIMITS.fits_swap(10, largest) && !LIMITS.fits_progress(10, largest));
        assert!(!LIMITS.fits_swap(10, largest + 1));
    }

    #[test]
    fn a_value_of_half_a_page_takes_a_whole_page_and_a_large_value_little_more_than_its_size() {
        assert!((4_096..4_200).contains(&footprint(10, 2_050)));
        assert!(footprint(10, 1_000_000) < 1_003_000 && footprint(10, 10) < 100);
    }
}
