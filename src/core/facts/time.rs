//! The time type of all decisions, and the operator's timeouts. Decisions never read a clock: the time is passed in.

use std::{ops::Add, time::Duration};

/// Milliseconds since the Unix epoch, by the caller's clock.
///
/// It is compared only with other readings of the *same* process's clock, or, for deadlines in a status, with a tolerance of
/// seconds. A clock that jumps may delay or hasten a reconcile, but never allows an action that was not allowed before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct Time(pub u64);

impl Time {
    /// The time since `earlier`. Zero if `earlier` is in the future.
    pub fn since(self, earlier: Time) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }

    /// The day in UTC, such as 2027-03-31.
    pub fn date(self) -> String {
        // Counted from March of the year 0, so that a leap day ends its year. The calendar repeats after 146,097 days.
        let days = self.0 / 86_400_000 + 719_468;
        let day_of_era = days % 146_097;
        let year = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
        let day = day_of_era - (365 * year + year / 4 - year / 100);
        let month = (5 * day + 2) / 153;
        let year = days / 146_097 * 400 + year + month / 10;
        format!("{year}-{:02}-{:02}", (month + 2) % 12 + 1, day - (153 * month + 2) / 5 + 1)
    }
}

impl Add<Duration> for Time {
    type Output = Time;
    fn add(self, d: Duration) -> Time {
        Time(self.0.saturating_add(u64::try_from(d.as_millis()).unwrap_or(u64::MAX)))
    }
}

/// The timeouts of the whole operator, in one place because each must be shorter than the next.
pub mod timeouts {
    use std::time::Duration;

    /// One read of etcd (Status, MemberList, Range).
    pub const ETCD_READ: Duration = Duration::from_secs(3);
    /// One membership call. etcd has no timeout for it, so the call carries that of etcd's other requests: 5 s + 2 ×
    /// election timeout (1 s by default). One more second is for the network.
    pub const MEMBERSHIP_CALL: Duration = Duration::from_secs(8);
    /// One reconcile of the guard: the member list, the probes, a leader transfer and the call.
    pub const GUARD_RECONCILE: Duration = Duration::from_secs(20);
    /// How long an actor waits for the guard's answer before it repeats its request.
    pub const GUARD_REQUEST: Duration = Duration::from_secs(45);
    /// How long a stopping supervisor waits for its guard to finish a reconcile.
    pub const GUARD_STOP: Duration = Duration::from_secs(21);
    /// How long the process waits for a shard's actors to stop. It then exits without releasing the Lease. The Pod's
    /// `terminationGracePeriodSeconds` must leave time for this and for the release.
    pub const ACTORS_STOP: Duration = Duration::from_secs(25);
    /// How long a Pod may wait for a new volume before the status warns.
    pub const PROVISIONING: Duration = Duration::from_secs(30);
    /// How long a helper Pod may take to start before the status warns. The kubelet waits as long for a volume.
    pub const HELPER_SLOW: Duration = Duration::from_secs(120);
    /// How long a helper Pod may take to start before it is created again: enough for a new node and two images.
    pub const HELPER_START: Duration = Duration::from_secs(600);
    /// One call to the API server.
    pub const API_CALL: Duration = Duration::from_secs(10);
    /// One write while writes are slow. The API server allows no more: enough for a webhook of 30 s to fail open.
    pub const SLOW_WRITE: Duration = Duration::from_secs(34);
    /// One defragmentation. No shorter timeout may cut it off, because etcd continues even if the client has given up. 8 GB,
    /// etcd's recommended maximum, takes less than half an hour at 5 MB/s. A broken connection ends the call much sooner.
    pub const DEFRAGMENT: Duration = Duration::from_secs(30 * 60);
    /// How long an ambiguous call may still be proposed. Without a quorum, Raft may commit the proposal much later.
    pub const AMBIGUOUS_CALL: Duration = MEMBERSHIP_CALL;

    /// How long a write to the API server may take to land. See [`crate::situation::ClusterSituation::slow_writes`].
    pub const fn write(slow_writes: bool) -> Duration {
        if slow_writes { SLOW_WRITE } else { API_CALL }
    }
}

#[cfg(test)]
mod tests {
    use super::{timeouts::*, *};

    #[test]
    fn each_timeout_is_shorter_than_the_one_that_contains_it() {
        assert!(ETCD_READ < MEMBERSHIP_CALL);
        assert!(MEMBERSHIP_CALL < GUARD_RECONCILE);
        assert!(GUARD_RECONCILE < GUARD_REQUEST);
        assert!(GUARD_RECONCILE < GUARD_STOP);
        assert!(GUARD_STOP < ACTORS_STOP);
    }

    #[test]
    fn a_clock_that_jumps_back_yields_no_time_passed() {
        assert_eq!(Time(5).since(Time(9)), Duration::ZERO);
    }

    #[test]
    fn dates_follow_the_calendar() {
        let dates = [0, 1_709_164_800, 1_798_761_599, 4_107_542_400]
            .map(|seconds| super::Time(seconds * 1_000).date());
        assert_eq!(dates, ["1970-01-01", "2024-02-29", "2026-12-31", "2100-03-01"]);
    }
}
