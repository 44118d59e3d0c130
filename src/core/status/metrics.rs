//! The values of a cluster's metrics, computed from the same facts as its conditions.

use std::collections::BTreeMap;

use super::{StatusInput, rollout::is_updated};
use crate::{
    action::ClusterDecision,
    etcd::{MemberList, Probe, quorum},
    reason::Reason,
    running::{Running, ready},
    situation::MemberFacts,
    topics::membership::pause,
};

/// The values of a cluster's metrics that are not in its status.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterGauges {
    /// The number of members by role and health.
    pub members: BTreeMap<(Role, Health), usize>,
    /// Voters that may still be lost before the quorum is. -1 if it is lost. None if the cluster has not formed or is to be paused,
    /// or if some voter has not been checked.
    pub quorum_margin: Option<i64>,
    /// The smallest quota of a member's database, in bytes.
    pub quota: Option<u64>,
    /// The number of members that are joining, leaving or restarting.
    pub moves: BTreeMap<Move, usize>,
    /// Whether a part of the spec has not reached every member.
    pub edit_pending: bool,
    /// What the cluster waits for. None if it acts, or has nothing to do.
    pub waits_for: Option<Reason>,
}

/// A member's role in etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// It counts for the quorum.
    Voter,
    /// It copies data and does not count yet.
    Learner,
    /// etcd does not list it.
    Unlisted,
}

/// A member's health.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// It serves linearizable reads.
    Serving,
    /// It answers but serves no such reads, as every learner.
    Answering,
    /// It is known not to run.
    Down,
    /// The operator does not know.
    Unknown,
}

/// A change that a member is going through.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Move {
    /// The member is not a voter yet.
    Joining,
    /// The member is being deleted.
    Leaving,
    /// It is being restarted with a changed spec.
    Restarting,
}

macro_rules! label_values {
    ($($kind:ident { $($name:ident $word:literal)+ })+) => { $(
        impl $kind {
            /// The label value in metrics.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$name => $word,)+ }
            }
        }
    )+ };
}

label_values! {
    Role { Voter "voter" Learner "learner" Unlisted "unlisted" }
    Health { Serving "serving" Answering "answering" Down "down" Unknown "unknown" }
    Move { Joining "joining" Leaving "leaving" Restarting "restarting" }
}

pub(super) fn metrics(case: &StatusInput<'_>, accepted: bool) -> ClusterGauges {
    let mut metrics = ClusterGauges { quorum_margin: quorum_margin(case), ..ClusterGauges::default() };
    for m in &case.s.members {
        *metrics.members.entry((role(case, m), health(m))).or_default() += 1;
        if let Some(pending_move) = pending_move(case, m) {
            *metrics.moves.entry(pending_move).or_default() += 1;
        }
    }
    metrics.quota = case.s.members.iter().map(|m| m.member.blueprint.quota).min();
    metrics.edit_pending = !accepted
        || case.record.progress_deadline.is_some()
        || case.s.staying().any(|m| !m.member.dormant && !is_updated(case.s, m));
    metrics.waits_for = match case.next {
        ClusterDecision::Wait(wait) => Some(wait.reason()),
        ClusterDecision::Halt { reason, .. } => Some(reason),
        ClusterDecision::Act(_) | ClusterDecision::ReadMembers | ClusterDecision::Settled => None,
    };
    metrics
}

fn role(case: &StatusInput<'_>, m: &MemberFacts) -> Role {
    match (case.s.is_voter(m), case.s.is_listed(m)) {
        (true, _) => Role::Voter,
        (false, true) => Role::Learner,
        (false, false) => Role::Unlisted,
    }
}

fn health(m: &MemberFacts) -> Health {
    match (m.running(), &m.probe) {
        (Running::No, _) => Health::Down,
        (Running::Yes, Probe::Answered { linearizable: true, .. }) => Health::Serving,
        (Running::Yes, _) => Health::Answering,
        (Running::Unknown, _) => Health::Unknown,
    }
}

fn pending_move(case: &StatusInput<'_>, m: &MemberFacts) -> Option<Move> {
    match (m.member.stays(), case.s.is_restarting(m)) {
        (false, _) => Some(Move::Leaving),
        (true, true) => Some(Move::Restarting),
        (true, false) => (!case.s.is_voter(m)).then_some(Move::Joining),
    }
}

fn quorum_margin(case: &StatusInput<'_>) -> Option<i64> {
    case.record.cluster_id.filter(|_| !pause::scales_to_zero(case.s))?;
    // Also voters that no EtcdMember accounts for.
    let listed = case.s.list.list().map(MemberList::voters);
    let voters = listed.map_or_else(|| case.s.voters().count(), Iterator::count);
    let (serving, needed) = (ready(case.s)?, quorum(voters));
    Some(serving.checked_sub(needed).and_then(|spare| i64::try_from(spare).ok()).unwrap_or(-1))
}
