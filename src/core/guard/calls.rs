//! Which voters carry a membership call, and what its failure means to the requester.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use super::{Answer, Call, judge::SOON, request::wait};
use crate::{
    etcd::{EtcdFailure, MemberList, MemberStatus, Probe, Refusal},
    ids::MemberId,
    observed::Endpoint,
    reason::Reason,
    time::Time,
};

/// etcd refuses a change until every voter has been connected for this long (its `HealthInterval`).
const CONNECTED: Duration = Duration::from_secs(5);

/// How many refusals of an add one voter may give before the next is asked. They outlast [`CONNECTED`].
const REFUSALS_PER_VOTER: usize = 16;

/// What earlier calls have shown about etcd's own rules.
#[derive(Debug, Clone, Default)]
pub(super) struct Calls {
    /// When the most recently promoted voter was first seen running. etcd counts [`CONNECTED`] from then.
    last_promoted_up_at: Option<Time>,
    /// Adds that failed in a row.
    failed_adds: usize,
}

impl Calls {
    /// The members to send the call to, best first.
    pub(super) fn recipients(
        &self,
        call: &Call,
        probes: &BTreeMap<MemberId, Probe>,
        endpoint: impl Fn(MemberId) -> Option<Endpoint>,
    ) -> Vec<Endpoint> {
        let serving = probes.iter().filter(|(_, probe)| probe.serves());
        let mut voters: Vec<&MemberStatus> = serving.filter_map(|(_, probe)| probe.status()).collect();
        voters.sort_by_key(|voter| (Reverse(voter.applied_index), voter.member_id));
        match call {
            // A follower forwards a promotion to the leader, and older releases of etcd 3.5 and 3.6 drop the token on the way.
            // A voter that has just joined refuses an add until its own connections are 5 s old.
            Call::Promote(_) | Call::Add(_) => {
                voters.sort_by_key(|voter| voter.leader != Some(voter.member_id))
            }
            // The member exits as soon as it has applied its own removal, so its response would prove nothing.
            Call::Remove(id) => voters.retain(|voter| voter.member_id != *id),
            Call::MoveLeader { from: id, .. } | Call::Defragment(id) => return Vec::from_iter(endpoint(*id)),
            Call::Update(..) | Call::Restart(_) => {}
        }
        let mut voters: Vec<Endpoint> = voters.iter().filter_map(|voter| endpoint(voter.member_id)).collect();
        if matches!(call, Call::Add(_)) {
            // A voter can go on counting a restarted peer as inactive, although it answers our probes.
            let turn = (self.failed_adds / REFUSALS_PER_VOTER).checked_rem(voters.len());
            voters.rotate_left(turn.unwrap_or(0));
        }
        voters
    }

    /// Records the result of a call, and returns the answer to its requester.
    pub(super) fn ended(
        &mut self,
        call: &Call,
        result: &Result<Option<MemberList>, EtcdFailure>,
        probes: &BTreeMap<MemberId, Probe>,
        now: Time,
    ) -> Answer {
        match (call, result) {
            (Call::Add(_), Ok(_)) => self.failed_adds = 0,
            (Call::Add(_), Err(_)) => self.failed_adds += 1,
            (Call::Promote(id), Ok(_)) => {
                if let Some(Probe::Answered { at, .. }) = probes.get(id) {
                    self.last_promoted_up_at = Some(*at);
                }
            }
            _ => {}
        }
        match result {
            Ok(Some(_)) => Answer::Done,
            // Leadership has moved. The change itself is judged again on a fresh list.
            Ok(None) => wait(Reason::InProgress, Duration::ZERO),
            Err(EtcdFailure::Refused(refusal)) => self.refused(refusal, now),
            Err(EtcdFailure::Ambiguous(_)) => wait(Reason::MembershipInDoubt, SOON),
            Err(
                EtcdFailure::Unreachable(_)
                | EtcdFailure::Tls(_)
                | EtcdFailure::Auth(..)
                | EtcdFailure::WrongPeer(_),
            ) => wait(Reason::AwaitingQuorum, Duration::from_secs(1)),
        }
    }

    /// After a refusal etcd has changed nothing. If the change was applied earlier, the next member list shows that.
    fn refused(&self, refusal: &Refusal, now: Time) -> Answer {
        match refusal {
            // A retry before etcd can accept would waste a member list, a probe of each member and a connection.
            Refusal::UnhealthyCluster => {
                let left = self.last_promoted_up_at.map(|at| (at + CONNECTED).since(now));
                wait(Reason::UnhealthyCluster, left.unwrap_or_default().max(SOON))
            }
            Refusal::NotEnoughStarted => wait(Reason::UnhealthyCluster, SOON),
            Refusal::LearnerNotReady => wait(Reason::AwaitingLearnerSync, SOON),
            Refusal::TooManyLearners => wait(Reason::LearnerPresent, Duration::from_secs(1)),
            Refusal::NotLearner
            | Refusal::PeerUrlExists
            | Refusal::MemberIdExists
            | Refusal::MemberNotFound => wait(Reason::InProgress, SOON),
            Refusal::LearnerAsked | Refusal::BadLeaderTransferee | Refusal::NotLeader => {
                wait(Reason::AwaitingQuorum, Duration::from_secs(1))
            }
            Refusal::NoSpace
            | Refusal::Corrupt
            | Refusal::Compacted
            | Refusal::UserExists
            | Refusal::RoleExists
            | Refusal::NoDowngrade
            | Refusal::Other(_) => wait(Reason::UnhealthyCluster, Duration::from_secs(5)),
        }
    }
}
