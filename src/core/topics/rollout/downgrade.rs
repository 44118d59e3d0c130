//! Downgrade to the previous minor version, with etcd's downgrade API.
//!
//! Once a downgrade is enabled, etcd lowers its cluster version and each member migrates its storage. Only then can the
//! older minor start, and the rest is an ordinary rollout. Nothing is recorded: each step follows from what the members
//! report.
//!
//! No new member can join while a downgrade is enabled, so the downgrade is cancelled for a learner that has not started.
//! The cluster version stays low: etcd raises it only when all listed members report the newer minor. If that happens after
//! all, the downgrade is enabled again. `tests/e2e/servers/etcd/downgrade.rs` shows all this with real servers.

use crate::{
    action::{ClusterAction, ClusterDecision, Wait, act},
    etcd::Downgrade,
    running::is_up_to_date,
    situation::{ClusterSituation, MemberFacts},
    state::MemberState::BackOff,
    termination_message::is_incompatible,
    version::EtcdVersion,
    view::{ClusterView, PodFailure, PodView},
};

/// The minor that members are to run.
fn target(cluster: &ClusterView) -> Option<EtcdVersion> {
    Some(cluster.recorded.followed()?.version?.minor_release())
}

/// The minor that a member's process last reported.
fn ran(m: &MemberFacts) -> Option<EtcdVersion> {
    let reported = m.probe.status().and_then(|status| status.version);
    reported.or(m.member.recorded.version).map(EtcdVersion::minor_release)
}

/// The newest minor that a member may have run. Unless it fails, a new Pod starts the version of its spec at any moment.
pub(super) fn may_run(m: &MemberFacts) -> Option<EtcdVersion> {
    let starts = match m.pod.present().filter(|pod| !pod.deleting) {
        Some(pod) => is_up_to_date(m) && (pod.ready || m.state < BackOff),
        None => !m.member.dormant && m.state < BackOff,
    };
    ran(m).max(m.member.blueprint.version.map(EtcdVersion::minor_release).filter(|_| starts))
}

fn storage(m: &MemberFacts) -> Option<EtcdVersion> {
    m.probe.status()?.storage_version
}

fn enabled(m: &MemberFacts) -> Option<EtcdVersion> {
    m.probe.status()?.downgrade_to
}

fn listed(s: &ClusterSituation) -> impl Iterator<Item = &MemberFacts> {
    s.members.iter().filter(|m| s.is_listed(m))
}

/// The target's minor, while that minor cannot start in this cluster yet.
fn pending(s: &ClusterSituation) -> Option<EtcdVersion> {
    let to = target(&s.cluster)?;
    if !listed(s).any(|m| may_run(m) > Some(to)) {
        return None;
    }
    // A member on the older minor keeps the cluster version low, as in the middle of an upgrade.
    let is_older = |m: &MemberFacts| ran(m).is_some() && may_run(m) <= Some(to);
    let mixed = listed(s).any(is_older) && listed(s).all(|m| storage(m) <= Some(to));
    let migrated = listed(s).all(|m| enabled(m) == Some(to) && storage(m) == Some(to));
    (!mixed && !migrated).then_some(to)
}

/// Whether this member must keep its spec, because the version of the target could not start on its data.
pub fn holds(s: &ClusterSituation, m: &MemberFacts) -> bool {
    pending(s).is_some_and(|to| m.member.blueprint.version.map(EtcdVersion::minor_release) > Some(to))
}

/// Whether a downgrade depends on this member's next probe. No watch event reports a migrated storage.
pub fn awaits_status(cluster: &ClusterView, m: &MemberFacts) -> bool {
    enabled(m).is_some() || target(cluster).is_some_and(|to| ran(m) > Some(to))
}

/// A downgrade to a minor that the annotation does not name.
#[derive(Debug, thiserror::Error)]
#[error(
    "etcd {has} cannot be downgraded to {wanted} without confirmation. A downgrade migrates the data of all members and restarts each one, and clients lose the features of 3.{newer}. If it fails, you may need a snapshot from before the downgrade. Take a snapshot, then confirm with the annotation etcd-operator.cozystack.io/allow-downgrade-to=3.{older}. Or set version to a 3.{newer} release",
    newer = .has.minor,
    older = .wanted.minor
)]
pub(crate) struct Unconfirmed {
    has: EtcdVersion,
    wanted: EtcdVersion,
}

pub(crate) fn unconfirmed(
    cluster: &ClusterView,
    has: EtcdVersion,
    wanted: EtcdVersion,
) -> Option<Unconfirmed> {
    (cluster.allowed_downgrade != Some(wanted.minor_release())).then_some(Unconfirmed { has, wanted })
}

/// The next step while the target cannot start.
enum DowngradeStep<'a> {
    /// etcd changes its cluster version only while every member answers.
    Serve(&'a MemberFacts),
    /// etcd migrates the storage of this member: down after the downgrade was enabled, up after an upgrade or a cancellation.
    Migrate(&'a MemberFacts),
    /// The annotation is missing.
    Confirm(Unconfirmed),
    Enable,
}

fn step(s: &ClusterSituation, to: EtcdVersion) -> DowngradeStep<'_> {
    if let Some(m) = listed(s).find(|m| !m.probe.serves()) {
        return DowngradeStep::Serve(m);
    }
    let is_enabled = listed(s).any(|m| enabled(m).is_some());
    let migrates = |m: &&MemberFacts| {
        if is_enabled { (enabled(m), storage(m)) != (Some(to), Some(to)) } else { storage(m) != ran(m) }
    };
    if let Some(m) = listed(s).find(migrates) {
        return DowngradeStep::Migrate(m);
    }
    let has = listed(s).filter_map(|m| m.probe.status()?.version).max().unwrap_or(to);
    let wanted = s.target().and_then(|target| target.version).unwrap_or(to);
    unconfirmed(&s.cluster, has, wanted).map_or(DowngradeStep::Enable, DowngradeStep::Confirm)
}

/// Whether the spec still asks for this minor. If not, the next status records another target.
fn is_wanted(s: &ClusterSituation, to: EtcdVersion) -> bool {
    s.cluster.blueprint.version.map(EtcdVersion::minor_release) == Some(to)
}

/// Whether etcd has a downgrade enabled that keeps a new member out, or that the target does not ask for.
fn must_cancel(s: &ClusterSituation) -> bool {
    let mut enabled = s.members.iter().filter(|m| m.probe.serves()).filter_map(enabled);
    let is_new = |m: &&MemberFacts| s.list.at(&m.member.peer_url).is_some_and(|listed| !listed.started());
    if let Some(joiner) = s.staying().find(is_new) {
        // 3.5 does not report a downgrade, so the new member's crash may be the only sign.
        let kept_out = |pod: &PodView| match &pod.trouble {
            Some(PodFailure::CrashLooping(exit)) => is_incompatible(&exit.message),
            _ => false,
        };
        return enabled.next().is_some() || (s.serving() > 0 && joiner.pod.present().is_some_and(kept_out));
    }
    // A member that is about to restart with the older minor needs the low cluster version.
    let goes_down = |m: &MemberFacts| m.member.blueprint.version.map(EtcdVersion::minor_release) < ran(m);
    enabled.any(|minor| target(&s.cluster).is_some_and(|to| to != minor)) && !s.staying().any(goes_down)
}

/// Cancels a downgrade that blocks a new member or is no longer wanted.
pub fn cancel(s: &ClusterSituation) -> Option<ClusterDecision> {
    must_cancel(s).then(|| act(ClusterAction::Downgrade(Downgrade::Cancel)))
}

/// Enables the downgrade, and waits until a member may be restarted or created with the older minor.
pub fn prepare(s: &ClusterSituation) -> Option<ClusterDecision> {
    // A joining member comes first: a downgrade would keep it out.
    let to = pending(s).filter(|_| s.staying().all(|m| s.is_voter(m)))?;
    Some(match step(s, to) {
        DowngradeStep::Enable if is_wanted(s, to) => act(ClusterAction::Downgrade(Downgrade::Enable(to))),
        DowngradeStep::Serve(m) if s.is_restarting(m) => ClusterDecision::Wait(Wait::RollingUpdate),
        DowngradeStep::Serve(_) => ClusterDecision::Wait(Wait::MembersUnhealthy),
        DowngradeStep::Enable | DowngradeStep::Migrate(_) | DowngradeStep::Confirm(_) => {
            ClusterDecision::Wait(Wait::InProgress)
        }
    })
}

/// Why an accepted downgrade has stopped: its confirmation was removed.
pub(crate) fn refused(s: &ClusterSituation) -> Option<String> {
    match step(s, pending(s).filter(|to| is_wanted(s, *to))?) {
        DowngradeStep::Confirm(unconfirmed) => Some(unconfirmed.to_string()),
        DowngradeStep::Serve(_) | DowngradeStep::Migrate(_) | DowngradeStep::Enable => None,
    }
}

/// What a downgrade waits for before the rollout.
pub(crate) fn waits_for(s: &ClusterSituation) -> Option<String> {
    let to = pending(s).filter(|to| is_wanted(s, *to))?;
    let minor = to.minor;
    Some(match step(s, to) {
        DowngradeStep::Serve(m) if s.is_restarting(m) => return None,
        DowngradeStep::Serve(m) => format!(
            "the downgrade to 3.{minor} waits until member {} serves. No other change of the spec reaches a Pod meanwhile, unless you set version back",
            m.member.name
        ),
        DowngradeStep::Migrate(m) => format!(
            "etcd migrates the storage of member {} to 3.{minor}. If this takes minutes, see that member's log, or set version back",
            m.member.name
        ),
        DowngradeStep::Confirm(unconfirmed) => unconfirmed.to_string(),
        DowngradeStep::Enable => format!(
            "the operator enables etcd's downgrade to 3.{minor}. If this takes minutes, see the Events of this EtcdCluster"
        ),
    })
}
