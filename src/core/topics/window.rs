//! What waits for the maintenance window: a new version, new volumes, the move of a voter, and each restart of a working member for a changed spec.

use std::time::Duration;

use crate::{
    condition::ReasonMessage,
    etcd::Alarm,
    evidence::{
        crowding::{self, Way},
        revoked,
        volume_drift::is_to_be_replaced,
    },
    reason::Reason,
    situation::{ClusterSituation, MemberFacts},
    topics::{
        maintenance::nospace,
        rollout::{drift, upgrade},
        tls::rotation,
    },
    window::MaintenanceWindow,
};

/// Whether the window does not apply, because a rollout may end or prevent an outage, or a user has asked for it now.
pub fn is_lifted(s: &ClusterSituation) -> bool {
    let (Some(target), recorded) = (s.target(), &s.cluster.recorded) else { return true };
    let needs_space = nospace::near_quota(s).is_some();
    let minor = |m: &MemberFacts| m.member.blueprint.version.map(|version| version.minor);
    let cannot_wait = |m: &MemberFacts| {
        let has = &m.member.blueprint;
        // etcd is not meant to run two minors for long.
        s.staying().any(|other| minor(other) != minor(m))
            || (needs_space && (super::rollout::pod_budget::awaits_higher_quota(s, m) || has.size < target.size))
            // Clients may have moved to a new CA already.
            || (has.tls.stages() == target.tls.stages() && drift::certificates_differ(s, &has.tls, &target.tls))
            || drift::is_restart_requested(s, m)
            || revoked::wants_restart(s, m)
    };
    !s.cluster.is_rolling_update
        || s.staying().any(cannot_wait)
        || s.has_alarm(Alarm::NoSpace)
        || recorded.tls_repair.is_some()
        || !rotation::expiring(s).is_empty()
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
    let pending: Vec<String> = version.into_iter().chain(s.staying().filter_map(of_member)).collect();
    let message = format!(
        "the maintenance window {when}. Pending: {}. To roll out now, remove updateStrategy.maintenanceWindow",
        pending.join(", ")
    );
    (!pending.is_empty()).then_some((Reason::OutsideMaintenanceWindow, message))
}
