//! What a member shows about the settings in its spec. The plan and the rollback act on this one verdict.

use std::time::Duration;

use crate::{
    disk::COPY_RATE,
    health::has_left_good,
    lost::lost_volume,
    record::LastGood,
    running::{
        STUCK, is_stuck, is_up_to_date, largest_database, quorum_is_up_with, runs_elsewhere, stalled_for,
        time_to_load,
    },
    situation::{ClusterSituation, MemberFacts},
    termination_message::{Cause, READ_ONLY, cause},
    view::{PodFailure, PodView},
};

/// How long a Pod may wait for a node or a sandbox. An autoscaler needs minutes to add a node.
pub(crate) const SCHEDULING_TIMEOUT: Duration = Duration::from_secs(300);

/// The Pod of a member that is down terminates faster than this, unless its node is down too.
const TERMINATION: Duration = Duration::from_secs(10);

/// A ResourceQuota counts a deleted Pod until kube-controller-manager has seen it go. A failover of that takes 15 s.
const QUOTA_LAG: Duration = Duration::from_secs(20);

/// How long a container may fail to start while there is no quorum. The kubelet tries a second time after 10 s.
pub(crate) const SECOND_ATTEMPT: Duration = Duration::from_secs(20);

/// In the kubelet's errors about a container's configuration. Its other errors come from the runtime of one node.
const CONFIG_ERRORS: [&str; 4] = ["secret \"", "configmap \"", "couldn't find key", "runAsNonRoot"];

/// The verdict on one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Trial {
    /// It serves, is starting, or has yet to get a Pod with these settings.
    Open,
    /// It is down for a cause that says nothing about them, such as a lost node.
    Away,
    /// It does not work with them, for this reason.
    Failed(String),
}

impl Trial {
    pub(crate) fn of(s: &ClusterSituation, m: &MemberFacts) -> Self {
        if lost_volume(m).is_some() || m.trouble().is_some_and(follows_from_data) {
            return Self::Away;
        }
        let Some(pod) = m.pod.present() else {
            let rejected = || "its node rejects the Pod, as the Pod's Events explain".to_owned();
            let is_final = |why: &String| !why.contains("exceeded quota") || stalled_for(s, m) >= QUOTA_LAG;
            let why = m.refused.clone().filter(is_final).or_else(|| (m.failed_pods.pods > 3).then(rejected));
            return why.map_or(Self::Open, Self::Failed);
        };
        let tries = !pod.deleting && is_up_to_date(m);
        if let Some(why) = failure(s, m, pod).filter(|_| tries) {
            return Self::Failed(why);
        }
        let is_away = if pod.deleting {
            is_stuck(s, m) || m.stranded.is_some_and(|since| s.now.since(since) >= TERMINATION)
        } else {
            m.receiving || (tries && pod.trouble.is_none() && hangs(s, m))
        };
        if is_away && !m.probe.serves() { Self::Away } else { Self::Open }
    }

    /// The verdict on the target. A member that failed before it got the target is away, unless any Pod would fail as its own does.
    pub(crate) fn of_target(s: &ClusterSituation, m: &MemberFacts) -> Self {
        let good = s.cluster.recorded.last_good.as_deref();
        let failed_before = good.is_none_or(|good| good.failing.contains(&m.member.name));
        let trial = Self::of(s, m);
        let is_own = m.trouble().map_or(trial.is_failed(), |trouble| !follows_from_spec(trouble));
        if failed_before && is_own && is_up_to_date(m) && !m.probe.serves() { Self::Away } else { trial }
    }

    pub(crate) fn is_failed(&self) -> bool {
        matches!(self, Self::Failed(_))
    }
}

/// Whether the member has failed with the Pod that it has, even if its spec has changed since. A restart costs it nothing.
pub(crate) fn has_failed(s: &ClusterSituation, m: &MemberFacts) -> bool {
    match m.pod.present() {
        Some(pod) if !pod.deleting && !is_up_to_date(m) => failure(s, m, pod).is_some(),
        _ => Trial::of(s, m).is_failed(),
    }
}

/// Whether every kubelet would refuse the container of a new Pod, as this member's has. No dry run shows that.
pub(crate) fn fails_for_all(m: &MemberFacts) -> bool {
    matches!(m.trouble(), Some(PodFailure::CannotStart(why)) if CONFIG_ERRORS.iter().any(|error| why.contains(error)))
}

/// Whether the kernel has made the member's volume read-only, as after an I/O error. No other member shares that.
pub(crate) fn has_read_only_volume(m: &MemberFacts) -> bool {
    matches!(m.trouble(), Some(PodFailure::CrashLooping(message)) if message.contains(READ_ONLY))
}

fn hangs(s: &ClusterSituation, m: &MemberFacts) -> bool {
    // If no member tells its size, the database that etcd is loading may fill the quota.
    let may_be_full =
        largest_database(s).is_none() && m.pod.present().is_some_and(|pod| pod.running && !pod.started);
    let loading = if may_be_full { Duration::from_secs(m.quota() / COPY_RATE) } else { time_to_load(s) };
    stalled_for(s, m) >= STUCK + loading
}

fn follows_from_data(trouble: &PodFailure) -> bool {
    let PodFailure::CrashLooping(message) = trouble else { return false };
    matches!(cause(message), Cause::EmptyDataDirectory | Cause::Damaged | Cause::Inconsistent)
}

/// Whether the member's Pod is refused, or fails before etcd gets to its data.
pub(crate) fn cannot_start(m: &MemberFacts) -> bool {
    m.trouble().is_some_and(follows_from_spec) || (m.pod.present().is_none() && m.refused.is_some())
}

/// Whether etcd could start in the member with the last good settings, and starts nowhere with those that the member has now.
pub(crate) fn has_got_worse(s: &ClusterSituation, good: &LastGood, m: &MemberFacts) -> bool {
    cannot_start(m) && !good.not_starting.contains(&m.member.name) && !runs_elsewhere(s, m)
}

/// Whether the member's failure is put down to the member. Any other failure is rolled back.
pub(crate) fn is_excused(s: &ClusterSituation, good: &LastGood, m: &MemberFacts) -> bool {
    good.failing.contains(&m.member.name) && !has_got_worse(s, good, m)
}

/// Whether any Pod with the same spec would probably fail in this way.
fn follows_from_spec(trouble: &PodFailure) -> bool {
    match trouble {
        PodFailure::ImagePull(_) | PodFailure::CannotStart(_) => true,
        PodFailure::CrashLooping(message) => cause(message) == Cause::Configuration,
        _ => false,
    }
}

/// How the Pod has failed, once waiting longer is unlikely to help.
fn failure(s: &ClusterSituation, m: &MemberFacts, pod: &PodView) -> Option<String> {
    let is_overdue = stalled_for(s, m) >= if s.takes_writes() { SCHEDULING_TIMEOUT } else { STUCK };
    let (is_final, why) = match &pod.trouble {
        Some(trouble) => {
            let is_final = match trouble {
                PodFailure::OutOfMemory => true,
                PodFailure::Unschedulable(_) => is_overdue,
                PodFailure::ImagePull(_) | PodFailure::CannotStart(_)
                    if !s.has_quorum() && has_left_good(s, m) =>
                {
                    stalled_for(s, m) >= SECOND_ATTEMPT
                }
                PodFailure::CrashLooping(_) if follows_from_spec(trouble) => true,
                // One crash may be an accident, and an old Pod may have had several.
                PodFailure::CrashLooping(_) if pod.restarts > 1 && has_left_good(s, m) => true,
                _ => is_stuck(s, m),
            };
            (is_final, trouble.message())
        }
        // Without a restart, a silent Pod may be one on a lost node.
        None if m.member.permit.is_none() => return None,
        None if pod.ip.is_none() && !pod.started => {
            (is_overdue, "its node does not set up the Pod, as the Pod's Events explain")
        }
        None => {
            // It cannot serve while the quorum lacks other members too.
            let could_serve = s.is_voter(m)
                && (s.has_quorum() || quorum_is_up_with(s, |other| other.member.name == m.member.name));
            (
                (pod.started || pod.running) && !pod.ready && could_serve && hangs(s, m),
                "etcd runs, but does not serve",
            )
        }
    };
    is_final.then(|| why.to_owned())
}
