//! Exponential backoff: the delay before the next attempt after a failure.

use std::time::Duration;

use crate::{
    certificates::{CertificateKind, Port},
    ids::MemberName,
    time::Time,
};

/// Delays that double from `first` to `longest`, and start over after twice `longest` without a failure. There is no last
/// attempt: a cluster must not depend on a restart of the operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    failures: u32,
    last: Option<Time>,
}

impl Backoff {
    /// For an actor that crashed: 1 s, doubling to 5 min.
    pub const fn for_actors() -> Self {
        Self::new(Duration::from_secs(1), Duration::from_secs(300))
    }

    /// For a member whose Pods keep being evicted or rejected right after creation: 1 s, doubling to 2 min. A node that
    /// rejects them is not flooded with attempts.
    pub const fn for_pods() -> Self {
        Self::new(Duration::from_secs(1), Duration::from_secs(120))
    }

    /// Delays from `first` to `longest`.
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest, failures: 0, last: None }
    }

    /// Records a failure at `now`, and returns the delay before the next attempt.
    pub fn failed(&mut self, now: Time) -> Duration {
        if self.last.is_some_and(|last| now.since(last) >= self.longest.saturating_mul(2)) {
            self.failures = 0;
        }
        self.last = Some(now);
        self.next_delay()
    }

    /// Records a failure and returns the delay before the next attempt. Only a new `Backoff` starts over.
    pub fn next_delay(&mut self) -> Duration {
        // 2^16 × 1 s is far beyond any `longest`; more would only overflow.
        let delay = self.first.saturating_mul(1 << self.failures.min(16)).min(self.longest);
        self.failures = self.failures.saturating_add(1);
        delay
    }

    /// Forgets the last failure.
    pub fn take_back(&mut self) {
        self.failures = self.failures.saturating_sub(1);
    }

    /// The number of failures since the delays last started over.
    pub fn failures(&self) -> u32 {
        self.failures
    }
}

/// What a non-blocking action writes. The actions with one key share a backoff.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum BackoffKey {
    /// The operator's copy of a TLS Secret, by its name.
    Secret(String),
    /// A certificate that the operator signs.
    SelfSigned(Port, CertificateKind),
    /// The self-signed CA of a port.
    Ca(Port),
    /// The settings of the client Service.
    ClientService,
    /// The Secret of this client.
    ClientSecret(String),
    /// The cert-manager Certificate of this client.
    ClientCertificate(String),
    /// An EtcdMember that waits for its turn to join.
    WaitingMember,
    /// The first EtcdMember of a restore in place.
    StagedMember,
    /// The Pod of a former member.
    Pod(MemberName),
    /// The Secret with the JWT key.
    JwtSecret,
    /// The Secret with the CRL.
    Crl,
    /// Root's Secret, if the spec names none.
    GeneratedRootSecret,
    /// The operator's Secret with the passwords of root.
    RootSecret,
    /// The password of root in etcd.
    RootPassword,
    /// A cert-manager Certificate of the cluster.
    Certificate(CertificateKind),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_longest_and_are_never_given_up() {
        let mut backoff = Backoff::for_actors();
        let delays: Vec<u64> = (0..12).map(|i| backoff.failed(Time(i)).as_secs()).collect();
        assert_eq!(delays, [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300, 300]);
        assert_eq!(backoff.failures(), 12);
    }

    #[test]
    fn after_a_quiet_time_the_first_pause_is_short_again() {
        let mut backoff = Backoff::for_actors();
        for i in 0..9 {
            backoff.failed(Time(i));
        }
        assert_eq!(backoff.failed(Time(700_000)).as_secs(), 1);
    }
}
