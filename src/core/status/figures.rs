//! The numbers that metrics show of a cluster, from the same facts as its conditions.

use std::collections::BTreeMap;

use super::Case;
use crate::{
    action::ClusterDecision,
    etcd::{Look, MemberList, quorum},
    pause,
    reason::Reason,
    running::{Running, ready},
    situation::MemberFacts,
};

/// What a cluster's metrics show beside its status.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Figures {
    /// Members by what they are to etcd and how they are.
    pub members: BTreeMap<(Role, Health), usize>,
    /// Voters that may still be lost before the quorum is. -1 if it is lost. None if the cluster has not formed or is to be paused,
    /// or if some voter has not been checked.
    pub quorum_margin: Option<i64>,
    /// The smallest quota of a member's database, in bytes.
    pub quota: Option<u64>,
    /// Members that are on their way.
    pub moves: BTreeMap<Move, usize>,
    /// What the cluster waits for. None if it acts, or has nothing to do.
    pub waits_for: Option<Reason>,
}

/// What a member is to etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// It counts for the quorum.
    Voter,
    /// It copies data and does not count yet.
    Learner,
    /// etcd does not list it.
    Unlisted,
}

/// How a member is.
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

/// Where a member is on its way to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Move {
    /// It is to become a voter.
    Joining,
    /// It is to leave.
    Leaving,
    /// It is being restarted with a changed spec.
    Restarting,
}

macro_rules! words {
    ($($kind:ident { $($name:ident $word:literal)+ })+) => { $(
        impl $kind {
            /// Its name as a label of a metric.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$name => $word,)+ }
            }
        }
    )+ };
}

words! {
    Role { Voter "voter" Learner "learner" Unlisted "unlisted" }
    Health { Serving "serving" Answering "answering" Down "down" Unknown "unknown" }
    Move { Joining "joining" Leaving "leaving" Restarting "restarting" }
}

pub(super) fn figures(case: &Case<'_>) -> Figures {
    let mut figures = Figures { quorum_margin: quorum_margin(case), ..Figures::default() };
    for m in &case.s.members {
        *figures.members.entry((role(case, m), health(m))).or_default() += 1;
        if let Some(way) = way(case, m) {
            *figures.moves.entry(way).or_default() += 1;
        }
    }
    figures.quota = case.s.members.iter().map(|m| m.member.blueprint.quota).min();
    figures.waits_for = match case.next {
        ClusterDecision::Wait(wait) => Some(wait.reason()),
        ClusterDecision::HandsOff { reason, .. } => Some(reason),
        ClusterDecision::Act(_) | ClusterDecision::ReadMembers | ClusterDecision::Settled => None,
    };
    figures
}

fn role(case: &Case<'_>, m: &MemberFacts) -> Role {
    match (case.s.is_voter(m), case.s.is_listed(m)) {
        (true, _) => Role::Voter,
        (false, true) => Role::Learner,
        (false, false) => Role::Unlisted,
    }
}

fn health(m: &MemberFacts) -> Health {
    match (m.running(), &m.look) {
        (Running::No, _) => Health::Down,
        (Running::Yes, Look::Answered { linearizable: true, .. }) => Health::Serving,
        (Running::Yes, _) => Health::Answering,
        (Running::Unknown, _) => Health::Unknown,
    }
}

fn way(case: &Case<'_>, m: &MemberFacts) -> Option<Move> {
    match (m.member.stays(), case.s.is_restarting(m)) {
        (false, _) => Some(Move::Leaving),
        (true, true) => Some(Move::Restarting),
        (true, false) => (!case.s.is_voter(m)).then_some(Move::Joining),
    }
}

fn quorum_margin(case: &Case<'_>) -> Option<i64> {
    case.record.cluster_id.filter(|_| !pause::parks(case.s))?;
    // Also voters that no EtcdMember accounts for.
    let listed = case.s.list.list().map(MemberList::voters);
    let voters = listed.map_or_else(|| case.voters().count(), Iterator::count);
    let (serving, needed) = (ready(case.s)?, quorum(voters));
    Some(serving.checked_sub(needed).and_then(|spare| i64::try_from(spare).ok()).unwrap_or(-1))
}
