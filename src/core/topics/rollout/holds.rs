//! What says "not yet" to a member's update. A hold never chooses a member or a revision.
//!
//! The guard judges each restart of a working member once more, on a fresh member list.

use std::fmt;

use self::Urgency::{Down, NoRestart, NoSpace, Permitted, Routine};
use super::{downgrade, drift, log_padding, upgrade};
use crate::{
    action::Part,
    etcd::Alarm,
    evidence::{canary, lost_copy, placement},
    health::awaits_growth,
    ids::MemberName,
    reason::Reason,
    running::{has_settings, must_run, stalled_for, up_with},
    situation::{ClusterSituation, MemberFacts},
    spec::Permit,
    state::MemberState::BackOff,
    view::{PodFailure, Presence},
};

/// What an update costs the cluster, least first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    /// No Pod is replaced: the member is dormant, or the user deletes its Pod.
    NoRestart,
    /// The member's restart is permitted and has not begun.
    Permitted,
    /// The member does not work.
    Down,
    /// The member works, but etcd refuses writes.
    NoSpace,
    /// The member works.
    Routine,
}

/// An update of one member's Pod settings, or a restart.
#[derive(Debug, Clone, Copy)]
pub(super) struct Update<'a> {
    pub member: &'a MemberFacts,
    pub reason: Reason,
    pub urgency: Urgency,
    /// All that the member gets, if the rest of the target waits for the maintenance window.
    pub only: Option<Part>,
}

impl Update<'_> {
    /// Whether the member keeps its spec, even one that differs from the target.
    pub(super) fn only_restarts(&self) -> bool {
        matches!(
            self.reason,
            Reason::RestartRequested | Reason::ClientRemoved | Reason::PermissionRevoked | Reason::VoterMoves
        )
    }

    /// Whether the member keeps its version and its `--snapshot-count`.
    fn keeps_etcd(&self) -> bool {
        self.only_restarts() || self.only.is_some()
    }

    /// Whether the member's Pod gets other settings.
    pub(super) fn changes_spec(&self) -> bool {
        drift::changes_spec(self.reason)
    }
}

/// Why an update waits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Hold {
    Leaving,
    PodNotReplaceable,
    OutsideWindow,
    DowngradeNotEnabled,
    LogNotPadded,
    Corrupt,
    SnapshotInTransfer,
    DataInMemory,
    CertificatesMissing,
    JwtKeyMissing,
    ContainerRefused(MemberName),
    NodeUnschedulable { node: String, cluster: String },
    Replacement(MemberName),
    Canary(MemberName),
    MayComeBack,
    RestorePending,
    GrowsFirst { cluster: String },
}

impl Hold {
    /// Whether the update is not due, so that the rollout does not count as waiting for it.
    pub(super) fn defers(&self) -> bool {
        matches!(self, Hold::Leaving | Hold::PodNotReplaceable | Hold::OutsideWindow)
    }
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Hold::Leaving => write!(f, "it is leaving"),
            Hold::PodNotReplaceable => write!(f, "its Pod is terminating, unknown, or not this member's Pod"),
            Hold::OutsideWindow => write!(f, "the maintenance window is closed"),
            Hold::DowngradeNotEnabled => write!(f, "etcd has not prepared the downgrade yet"),
            Hold::LogNotPadded => write!(f, "etcd's raft log is not padded yet"),
            Hold::Corrupt => write!(f, "etcd has raised the CORRUPT alarm"),
            Hold::SnapshotInTransfer => write!(f, "it is receiving a raft snapshot from the leader"),
            Hold::DataInMemory => {
                write!(f, "a new Pod would lose its data in memory, which may still be needed")
            }
            Hold::CertificatesMissing => write!(f, "the Secret with its certificates is missing"),
            Hold::JwtKeyMissing => write!(f, "the Secret with the JWT key is missing or unusable"),
            Hold::ContainerRefused(name) => write!(f, "no kubelet would start the new Pod of member {name}"),
            Hold::NodeUnschedulable { node, cluster } => write!(
                f,
                "its node {node} is cordoned or tainted, so its next Pod may not start. Uncordon the node, or run `kubectl etcd restart {cluster}` if its volume can move"
            ),
            Hold::Replacement(name) => write!(f, "member {name} is being restarted"),
            Hold::Canary(name) => {
                write!(
                    f,
                    "member {name} has a new certificate. The others get it when its handshakes succeed"
                )
            }
            Hold::MayComeBack => write!(f, "the quorum needs it, and it may come back with its current spec"),
            Hold::RestorePending => write!(f, "a restore in place is about to replace it"),
            Hold::GrowsFirst { cluster } => write!(
                f,
                "its restart would stop writes, so a new member joins first. If that member cannot join, `kubectl etcd restart {cluster}` restarts the voters anyway"
            ),
        }
    }
}

type Check = fn(&ClusterSituation, &Update<'_>) -> Option<Hold>;

/// The checks in their order, each with the updates that it applies to.
const CHECKS: &[(Check, &[Urgency])] = &[
    (leaving, &[Routine]),
    (pod_not_replaceable, &[Permitted, Down, NoSpace, Routine]),
    (outside_window, &[Permitted, Down, NoSpace, Routine]),
    (downgrade_not_enabled, &[NoRestart, Permitted, Down, NoSpace, Routine]),
    (log_not_padded, &[NoRestart, Permitted, Down, NoSpace, Routine]),
    (corrupt, &[NoSpace, Routine]),
    (snapshot_in_transfer, &[Down]),
    (data_in_memory, &[Down]),
    (certificates_missing, &[NoSpace, Routine]),
    (jwt_key_missing, &[Down, NoSpace, Routine]),
    (container_refused, &[NoSpace]),
    (node_unschedulable, &[NoSpace, Routine]),
    (replacement, &[Routine]),
    (canary, &[Permitted, Down, NoSpace, Routine]),
    (may_come_back, &[Down]),
    (restore_pending, &[Routine]),
    (grows_first, &[Routine]),
];

/// The first hold of this update.
pub(super) fn first(s: &ClusterSituation, update: &Update<'_>) -> Option<Hold> {
    let mut checks = CHECKS.iter().filter(|(_, applies)| applies.contains(&update.urgency));
    checks.find_map(|(check, _)| check(s, update))
}

fn others<'a>(s: &'a ClusterSituation, update: &'a Update<'_>) -> impl Iterator<Item = &'a MemberFacts> {
    s.members.iter().filter(|other| other.member.name != update.member.member.name && must_run(s, other))
}

/// Without its Pod it would be removed at once, before its successor votes.
fn leaving(_: &ClusterSituation, update: &Update<'_>) -> Option<Hold> {
    (!update.member.member.stays()).then_some(Hold::Leaving)
}

fn pod_not_replaceable(_: &ClusterSituation, update: &Update<'_>) -> Option<Hold> {
    let holds = match &update.member.pod {
        Presence::Present(pod) => pod.deleting || !pod.ours,
        Presence::Unknown => true,
        Presence::Absent => false,
    };
    holds.then_some(Hold::PodNotReplaceable)
}

/// A member does not wait if it has failed, or is being restarted for an edit already. Nor does one that is down and has stalled, if
/// the edit works elsewhere.
pub(super) fn outside_window(s: &ClusterSituation, update: &Update<'_>) -> Option<Hold> {
    let m = update.member;
    let is_rolled = |permit: &Permit| permit.is_for_edit() || s.cluster.recorded.pause().is_some();
    let may_be_cured = match update.urgency {
        Permitted => m.member.permit.as_ref().is_none_or(is_rolled),
        Down => m.member.permit.as_ref().map_or_else(|| m.is_stalled() && is_proved(s, m), is_rolled),
        NoRestart | NoSpace | Routine => false,
    };
    let is_edit = drift::needs_window(update.reason) && update.only.is_none();
    (s.is_outside_window() && is_edit && !may_be_cured && !m.has_failed()).then_some(Hold::OutsideWindow)
}

fn downgrade_not_enabled(s: &ClusterSituation, update: &Update<'_>) -> Option<Hold> {
    (!update.keeps_etcd() && downgrade::holds(s, update.member)).then_some(Hold::DowngradeNotEnabled)
}

/// Padding needs all members to serve. If a member has the target's count or has run its minor, the log was padded for that change.
fn log_not_padded(s: &ClusterSituation, update: &Update<'_>) -> Option<Hold> {
    let target = s.target().filter(|_| s.padding > 0 && !update.keeps_etcd())?;
    let for_count = s.members.iter().all(|m| log_padding::count_falls(&m.member.blueprint, target));
    let for_minor =
        !upgrade::has_run(s, target.version) && s.members.iter().all(|m| log_padding::minor_rises(m, target));
    (for_count || for_minor).then_some(Hold::LogNotPadded)
}

fn corrupt(s: &ClusterSituation, _: &Update<'_>) -> Option<Hold> {
    s.has_alarm(Alarm::Corrupt).then_some(Hold::Corrupt)
}

/// A restart would make the transfer start over.
fn snapshot_in_transfer(_: &ClusterSituation, update: &Update<'_>) -> Option<Hold> {
    update.member.receiving.then_some(Hold::SnapshotInTransfer)
}

/// Data in memory outlives a container, but not the replacement of its member.
fn data_in_memory(s: &ClusterSituation, update: &Update<'_>) -> Option<Hold> {
    let m = update.member;
    let loses_data = m.member.memory && s.is_voter(m) && m.pod.present().is_some();
    let can_spare = || s.has_quorum() && (m.state >= BackOff || is_proved(s, m));
    (loses_data && !can_spare()).then_some(Hold::DataInMemory)
}

/// The only member has no peer to reject it, so its copy is written once its Pod is gone.
fn certificates_missing(s: &ClusterSituation, update: &Update<'_>) -> Option<Hold> {
    (lost_copy::blocks_start(s, update.member) && others(s, update).next().is_some())
        .then_some(Hold::CertificatesMissing)
}

fn jwt_key_missing(s: &ClusterSituation, _: &Update<'_>) -> Option<Hold> {
    lost_copy::lacks_jwt_key(s).then_some(Hold::JwtKeyMissing)
}

/// Every kubelet would refuse this member's next container too, or its image may be as hard to pull. No dry run shows that.
fn container_refused(s: &ClusterSituation, update: &Update<'_>) -> Option<Hold> {
    let is_refused = |m: &&MemberFacts| match m.trouble() {
        Some(PodFailure::Misconfigured(_)) => true,
        Some(PodFailure::ImagePull(_)) => {
            m.member.worked_before_restart() && stalled_for(s, m) < s.cluster.pending_timeout
        }
        _ => false,
    };
    let refused = others(s, update).filter(|m| s.is_restarting(m)).find(is_refused)?;
    Some(Hold::ContainerRefused(refused.member.name.clone()))
}

/// A local volume would keep the next Pod from getting any node, and the operator cannot tell whether a volume is local. It takes
/// that risk if another node exists and the cluster can spare the member or takes no writes, or if a user asks for the restart.
fn node_unschedulable(s: &ClusterSituation, update: &Update<'_>) -> Option<Hold> {
    let m = update.member;
    let node = placement::node(s, m).filter(|node| node.unschedulable && !m.member.memory)?;
    let moves_anyway = s.cluster.evacuate_after.is_some()
        && s.rollback().is_none()
        && update.reason != Reason::CertificatesChanged;
    let can_wait = update.urgency == Routine
        && (moves_anyway || !s.is_quorum(|other| other.member.name != m.member.name));
    ((s.nodes.usable_nodes == 0 || can_wait) && !drift::is_restart_requested(s, m))
        .then(|| Hold::NodeUnschedulable { node: node.name.clone(), cluster: s.cluster.name.clone() })
}

/// A member in memory is restarted by replacing it. A leader that leaves does not count, because it may have no successor until
/// others have been replaced.
fn replacement(s: &ClusterSituation, _: &Update<'_>) -> Option<Hold> {
    let leaves = |m: &&MemberFacts| m.member.memory && !m.member.stays() && s.is_listed(m) && !s.is_leader(m);
    s.members.iter().find(leaves).map(|m| Hold::Replacement(m.member.name.clone()))
}

/// A member that fails gets new certificates with the rest of the target, which may be its cure.
fn canary(s: &ClusterSituation, update: &Update<'_>) -> Option<Hold> {
    let m = update.member;
    let may_cure = || {
        is_mid_restart(m)
            || (m.state >= BackOff && s.revision().is_some_and(|wanted| !has_settings(m, &wanted)))
    };
    let canary = canary::awaited(s, m).filter(|_| !(update.urgency == Down && may_cure()))?;
    Some(Hold::Canary(canary.member.name.clone()))
}

/// Whether the member has been restarted and has not served since. It will not recover with the spec that it has.
fn is_mid_restart(m: &MemberFacts) -> bool {
    m.member.permit.is_some() && !m.awaits_restart() && !m.has_served()
}

/// Whether etcd runs on another member with what this one would get.
fn is_proved(s: &ClusterSituation, m: &MemberFacts) -> bool {
    s.revision().is_some_and(|wanted| up_with(s, m, &wanted).next().is_some())
}

/// A Pod that is only starting serves sooner than one whose settings run nowhere. The quorum needs it also if another voter may
/// just have been granted its restart.
fn may_come_back(s: &ClusterSituation, update: &Update<'_>) -> Option<Hold> {
    let m = update.member;
    let is_needed = s.is_voter(m) && (!s.has_quorum() || others(s, update).any(MemberFacts::awaits_restart));
    (is_needed && m.state < BackOff && !is_mid_restart(m) && !is_proved(s, m)).then_some(Hold::MayComeBack)
}

fn restore_pending(s: &ClusterSituation, update: &Update<'_>) -> Option<Hold> {
    s.staged.as_ref().filter(|_| update.reason == Reason::SpecChanged).map(|_| Hold::RestorePending)
}

fn grows_first(s: &ClusterSituation, update: &Update<'_>) -> Option<Hold> {
    awaits_growth(s, drift::is_restart_requested(s, update.member))
        .then(|| Hold::GrowsFirst { cluster: s.cluster.name.clone() })
}
