//! What each patch release of etcd can do. The checks, the warnings and the manual's table all come from here.

use std::fmt;

use crate::version::EtcdVersion;

/// Something that etcd can do from one patch release of each minor on.
#[derive(Debug, Clone, Copy)]
pub struct Capability {
    /// The row of the manual's table.
    pub what: &'static str,
    /// The first patch of 3.5, 3.6 and 3.7 that has it.
    pub since: [u32; 3],
}

/// Without `/livez` and `/readyz`, a Pod cannot be probed safely.
pub const HEALTH_ENDPOINTS: Capability = Capability { what: "run under the operator", since: [11, 0, 0] };

/// Older releases panic on a log entry that promotes a member which was removed later (etcd issues 20009 and 20340).
/// The operator promotes every member that it adds.
pub const STARTS_AFTER_REMOVAL: Capability =
    Capability { what: "start reliably after a scale-down or a replacement", since: [0, 4, 0] };

/// Older releases let a user read keys beyond a permission (GHSA-xg4h-6gfc-h4m8, etcd issues 22867 and 23024).
pub const ENFORCES_ROLES: Capability = Capability { what: "enforce roles", since: [37, 18, 5] };

/// In older releases, `--force-new-cluster` keeps learners.
pub const FORCES_NEW_CLUSTER: Capability = Capability { what: "recover a lost quorum", since: [25, 6, 0] };

/// Watches of older releases can lose or repeat events.
pub const RELIABLE_WATCHES: Capability = Capability { what: "back up continuously", since: [22, 2, 0] };

/// From etcd's upgrade guides.
pub const RUNS_BESIDE_NEXT_MINOR: Capability =
    Capability { what: "upgrade to the next minor, or be the target of a downgrade", since: [32, 11, 0] };

/// The v2 and v3 stores have the same members. 3.6 reads the v3 store, and would otherwise bring removed members back.
pub const SYNCS_MEMBER_STORES: Capability =
    Capability { what: "keep removed members out after an upgrade", since: [26, 0, 0] };

/// The member fails gRPC health checks while it defragments.
pub const STOPS_GRPC_ON_DEFRAG: Capability =
    Capability { what: "turn clients away during a defragmentation", since: [14, 0, 0] };

/// From Go 1.23 on, a chain may have 256 KiB, which is more than a usable Secret can hold.
pub const RECEIVES_LONG_CHAINS: Capability =
    Capability { what: "accept a peer's certificate chain above 64 KiB", since: [19, 0, 0] };

/// At its start, etcd takes the revision of a scheduled compaction for its own.
pub const STARTS_AT_SCHEDULED_COMPACTION: Capability =
    Capability { what: "start at the revision of a scheduled compaction", since: [14, 0, 0] };

/// The rows of the manual's table. The others follow from these, or do not concern users.
pub const DOCUMENTED: [Capability; 8] = [
    HEALTH_ENDPOINTS,
    STARTS_AFTER_REMOVAL,
    ENFORCES_ROLES,
    FORCES_NEW_CLUSTER,
    RELIABLE_WATCHES,
    RUNS_BESIDE_NEXT_MINOR,
    STOPS_GRPC_ON_DEFRAG,
    RECEIVES_LONG_CHAINS,
];

impl Capability {
    /// The first release of each minor that has it.
    pub fn first_releases(self) -> impl Iterator<Item = EtcdVersion> {
        (5..).zip(self.since).map(|(minor, patch)| EtcdVersion::new(3, minor, patch))
    }

    /// The release to update to, if `version` lacks it.
    #[must_use]
    pub fn missing_in(self, version: EtcdVersion) -> Option<EtcdVersion> {
        let first = self.first_releases().find(|first| version.minor_release() <= first.minor_release())?;
        (version < first).then_some(first)
    }
}

/// The patch releases that brought it, such as `3.5.25 or 3.6.6`.
impl fmt::Display for Capability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let releases = self.first_releases().filter(|first| first.patch > 0).map(|first| first.to_string());
        f.write_str(&Vec::from_iter(releases).join(" or "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_is_compared_with_the_first_of_its_own_minor() {
        let missing =
            |text: &str| FORCES_NEW_CLUSTER.missing_in(text.parse().unwrap()).map(|v| v.to_string());
        for (version, first) in [("3.4.40", "3.5.25"), ("3.5.24", "3.5.25"), ("3.6.5", "3.6.6")] {
            assert_eq!(missing(version).as_deref(), Some(first));
        }
        assert_eq!(["3.5.25", "3.6.6", "3.7.0", "3.8.0"].map(missing), [None, None, None, None]);
    }
}
