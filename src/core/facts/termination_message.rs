//! Classifies etcd's termination message.
//!
//! Only unambiguous messages count as data loss, because the member is replaced for them. All others are first left to the
//! user.

/// Why etcd exited, according to its termination message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Cause {
    /// etcd found an empty data directory and could not join its peers. With data, it never attempts that.
    EmptyDataDirectory,
    /// etcd cannot read its data.
    Damaged,
    /// etcd found that its data differs from that of its peers. It cannot know which side is right.
    Inconsistent,
    /// etcd's flags or environment (ports, certificates, permissions) are wrong. A replacement would fail the same way.
    Configuration,
    /// No pattern matches.
    Unknown,
}

/// The exit code of a restore that every further attempt would end with too. It is `EX_DATAERR` of sysexits.h.
pub const UNRESTORABLE: u8 = 65;

/// Errors of the operating system. They come first, because etcd prefixes them with the operation that failed.
const SYSTEM_ERRORS: &[(&str, Cause)] = &[
    // The volume failed, not its data, and it may come back. If it does not, the crashes are counted.
    ("input/output error", Cause::Unknown),
    ("stale file handle", Cause::Unknown),
    ("transport endpoint is not connected", Cause::Unknown),
    ("no such device", Cause::Unknown),
    ("permission denied", Cause::Configuration),
    ("operation not permitted", Cause::Configuration),
    ("disk quota exceeded", Cause::Configuration),
    ("no space left", Cause::Configuration),
    ("read-only file system", Cause::Configuration),
    ("address already in use", Cause::Configuration),
    ("too many open files", Cause::Configuration),
    ("cannot allocate memory", Cause::Configuration),
];

/// Messages of etcd 3.5 to 3.7 and of its WAL and database libraries, in lower case. The first pattern that matches wins.
const PATTERNS: &[(&str, Cause)] = &[
    // pkg/pbutil, of a record whose checksum is right: another version of etcd wrote it, and no member on this one reads it.
    ("unmarshal should never fail", Cause::Configuration),
    // embed/etcd.go and server/etcdserver/corrupt.go: the check before a member serves.
    ("found data inconsistency with peers", Cause::Inconsistent),
    ("checkinitialhashkv", Cause::Inconsistent),
    ("corrupt cluster", Cause::Inconsistent),
    // server/etcdserver/bootstrap.go, only without a write-ahead log.
    ("cannot fetch cluster info from peer urls", Cause::EmptyDataDirectory),
    ("error validating peerurls", Cause::EmptyDataDirectory),
    ("member count is unequal", Cause::EmptyDataDirectory),
    // storage/wal, walpb, snap and bbolt.
    ("crc mismatch", Cause::Damaged),
    ("proto: cannot parse", Cause::Damaged),
    ("proto: wrong wiretype", Cause::Damaged),
    ("proto: illegal", Cause::Damaged),
    ("walpb:", Cause::Damaged),
    ("wal: ", Cause::Damaged),
    ("failed to open wal", Cause::Damaged),
    ("failed to read wal", Cause::Damaged),
    ("failed to recover v3 backend from snapshot", Cause::Damaged),
    ("failed to find database snapshot file", Cause::Damaged),
    ("database file", Cause::Damaged),
    ("invalid database", Cause::Damaged),
    ("file size too small", Cause::Damaged),
    ("checksum error", Cause::Damaged),
    ("freepages:", Cause::Damaged),
    ("page type", Cause::Damaged),
    ("page expected to be", Cause::Damaged),
    ("unexpected eof", Cause::Damaged),
    // raft: the log has lost its member ID, or ends before an index that the member has acknowledged.
    ("tocommit", Cause::Damaged),
    ("cannot use none as id", Cause::Damaged),
    // Settings of the user.
    ("flag", Cause::Configuration),
    ("certificate", Cause::Configuration),
    ("tls", Cause::Configuration),
    ("x509", Cause::Configuration),
    ("no such host", Cause::Configuration),
    ("invalid value", Cause::Configuration),
    ("should be at least", Cause::Configuration),
    ("no such file or directory", Cause::Configuration),
];

/// The cause that this termination message shows.
pub fn cause(message: &str) -> Cause {
    let message = message.to_lowercase();
    let mut patterns = SYSTEM_ERRORS.iter().chain(PATTERNS);
    patterns.find(|(pattern, _)| message.contains(pattern)).map_or(Cause::Unknown, |(_, cause)| *cause)
}

/// Whether etcd, without data, reached none of its peers.
pub(crate) fn reaches_no_peer(message: &str) -> bool {
    message.contains("cannot fetch cluster info")
}

/// Whether etcd could not join because the cluster version, or a downgrade that is enabled, excludes its version.
pub(crate) fn is_incompatible(message: &str) -> bool {
    message.contains("incompatible with current running cluster")
}

/// The operating system's error for a full volume.
pub const NO_SPACE: &str = "no space left on device";

/// Whether etcd found its volume full.
pub fn is_volume_full(message: &str) -> bool {
    message.contains(NO_SPACE)
}

/// The error of the operating system that this output mentions.
pub fn system_error(output: &str) -> Option<&'static str> {
    SYSTEM_ERRORS.iter().map(|(error, _)| *error).find(|error| output.contains(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_person_set_wrong_is_never_taken_for_lost_data() {
        for message in [
            "error verifying flags, --auto-compaction-mode: unknown mode",
            "creating server listener failed: listen tcp 0.0.0.0:2380: bind: address already in use",
            "cannot access data directory: open /var/lib/etcd: permission denied",
            "open /etc/etcd/tls/peer/tls.crt: no such file or directory",
            "discovery failed: write /var/lib/etcd/member/wal/0.tmp: no space left on device",
            "failed to create WAL: mkdir /var/lib/etcd/member/wal.tmp: no space left on device",
            "failed to open WAL: open /var/lib/etcd/member/wal: permission denied",
            "failed to open WAL: open /var/lib/etcd/member/wal/0.wal: too many open files",
        ] {
            assert_eq!(cause(message), Cause::Configuration, "{message}");
        }
    }

    // A network volume that is unreachable for some seconds.
    #[test]
    fn a_volume_that_cannot_be_read_has_not_lost_its_data() {
        for message in [
            "failed to read WAL, cannot be repaired: read /var/lib/etcd/member/wal/0.wal: input/output error",
            "failed to open WAL: open /var/lib/etcd/member/wal: stale file handle",
        ] {
            assert_eq!(cause(message), Cause::Unknown, "{message}");
        }
    }

    // 3.7 after a short time on 3.6. A replacement would get the same log.
    #[test]
    fn a_log_of_another_version_is_not_damaged() {
        let message = "unmarshal should never fail (proto: cannot parse invalid wire-format data)";
        assert_eq!(cause(message), Cause::Configuration);
    }

    #[test]
    fn words_that_nobody_knows_say_nothing() {
        assert_eq!(cause("etcd exited. See its log"), Cause::Unknown);
        assert_eq!(cause(""), Cause::Unknown);
    }

    // What 3.5.35, 3.6.16 and 3.7.3 say of a directory without a write-ahead log.
    #[test]
    fn a_member_that_asks_the_others_has_no_data() {
        let message = "discovery failed: cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs";
        assert_eq!(cause(message), Cause::EmptyDataDirectory);
    }

    #[test]
    fn a_difference_between_members_does_not_say_who_is_wrong() {
        let message = "checkInitialHashKV failed: m1 found data inconsistency with peers";
        assert_eq!(cause(message), Cause::Inconsistent);
    }

    #[test]
    fn a_log_that_cannot_be_read_is_damaged() {
        for message in [
            "failed to open WAL: walpb: crc mismatch",
            "failed to read WAL, cannot be repaired: wal: crc mismatch",
            "failed to open database: invalid database",
            "failed to open database: file size too small",
            "discovery failed: walpb: crc mismatch: expected: f4894ba9 computed: ddd27510: in file '0000000000000000-0000000000000000.wal' at position: 82152",
            "discovery failed: proto: cannot parse invalid wire-format data",
            "discovery failed: proto: wrong wireType = 7 for field Index",
            "failed to recover v3 backend from snapshot",
            "assertion failed: Page expected to be: 58, but self identifies as 18446744073709551615",
            "cannot use none as id",
            "tocommit(8) is out of range [lastIndex(3)]. Was the raft log corrupted, truncated, or lost?",
        ] {
            assert_eq!(cause(message), Cause::Damaged, "{message}");
        }
    }
}
