//! What waits for the maintenance window: a new version, new volumes, the move of a voter, and each restart of a working member for a changed spec.
//!
//! A restart that cannot wait carries none of these along: the member keeps its revision.

use std::time::Duration;

use crate::{
    condition::ReasonMessage,
    etcd::Alarm,
    evidence::{
        crowding::{self, Way},
        volume_drift::is_to_be_replaced,
    },
    reason::Reason,
    situation::{ClusterSituation, MemberFacts},
    spec::Blueprint,
    topics::{
        maintenance::nospace,
        rollout::{drift, needed, upgrade},
        tls::rotation,
    },
    window::{MaintenanceWindow, UrgentNeeds},
};

/// Whether the window does not apply: a user decides when Pods restart, or members run two minors, which etcd is not meant to do
/// for long.
pub fn is_lifted(s: &ClusterSituation) -> bool {
    let minor = |m: &MemberFacts| m.member.blueprint.version.map(|version| version.minor);
    let cannot_wait = |m: &MemberFacts| {
        s.staying().any(|other| minor(other) != minor(m)) || drift::is_restart_requested(s, m)
    };
    s.target().is_none() || !s.cluster.is_rolling_update || s.staying().any(cannot_wait)
}

/// What must not wait for the window.
pub fn urgent_needs(s: &ClusterSituation) -> UrgentNeeds {
    UrgentNeeds {
        space: s.has_alarm(Alarm::NoSpace) || nospace::near_quota(s).is_some(),
        certificates: s.cluster.recorded.tls_repair.is_some() || !rotation::expiring(s).is_empty(),
    }
}

/// Whether the window is closed, and no member has to restart meanwhile.
pub(crate) fn holds_all_restarts(s: &ClusterSituation) -> bool {
    s.is_outside_window() && s.staying().all(|m| needed::restart(s, m).is_none())
}

/// The target, if it keeps its Pod settings until the window opens. A member in memory restarts through a successor, which gets
/// the whole target.
fn kept_for_memory(s: &ClusterSituation) -> Option<&Blueprint> {
    let target =
        s.followed().filter(|target| s.is_outside_window() && target.pod != s.cluster.blueprint.pod)?;
    // More room for data must come with its memory limit.
    let (spec, has_quota) = (&s.cluster.blueprint, s.cluster.has_quota);
    let grows = |has: &Blueprint| has.size < spec.size || (has_quota && has.quota < spec.quota);
    let rests = |m: &MemberFacts| {
        let has = &m.member.blueprint;
        m.member.memory && has.pod == target.pod && !grows(has) && !m.has_failed()
    };
    s.staying().all(rests).then_some(target)
}

/// Takes the Pod settings out of `next` that must not become the target yet.
pub(crate) fn apply(s: &ClusterSituation, next: &mut Blueprint) {
    if let Some(kept) = kept_for_memory(s) {
        (next.pod, next.wal, next.max_request) = (kept.pod.clone(), kept.wal, kept.max_request);
    }
}

/// The time until the window opens.
pub(crate) fn opens_in(s: &ClusterSituation) -> Option<Duration> {
    let MaintenanceWindow::Closed { opens, .. } = s.window else { return None };
    Some(opens.since(s.now))
}

/// What is pending, and until when. None if nothing waits for the window.
pub(crate) fn message(s: &ClusterSituation) -> Option<ReasonMessage> {
    let when = match &s.window {
        MaintenanceWindow::Closed { text, .. } if s.is_outside_window() => format!("opens at {text}"),
        MaintenanceWindow::Invalid(why) => format!("never opens ({why})"),
        _ => return None,
    };
    let of_member =
        |m: &MemberFacts| match is_to_be_replaced(s, m) || crowding::due(s, m) == Some(Way::Replacement) {
            true => Some(format!("a new volume for {}", m.member.name)),
            false => drift::due(s, m).map(|why| format!("a restart of {} ({why})", m.member.name)),
        };
    let version = upgrade::awaits_window(s).map(|version| format!("etcd {version}"));
    let settings = kept_for_memory(s).map(|_| "the new Pod settings".to_owned());
    let pending: Vec<String> =
        version.into_iter().chain(settings).chain(s.staying().filter_map(of_member)).collect();
    let message = format!(
        "the maintenance window {when}. Pending: {}. To roll out now, remove updateStrategy.maintenanceWindow",
        pending.join(", ")
    );
    (!pending.is_empty()).then_some((Reason::OutsideMaintenanceWindow, message))
}
