//! etcd's rules for quorums, elections and membership changes, with `--strict-reconfig-check` and one learner. The simulation
//! and the actors' fake etcd both follow them. Like etcd, they accept the promotion of a dead learner.

use std::time::Duration;

use etcd_operator_core::{
    etcd::{Refusal, quorum},
    guard::Call,
    ids::{MemberId, PeerUrl},
    time::Time,
};

/// A voter counts as active once it has been connected for this long.
const HEALTH_INTERVAL: Duration = Duration::from_secs(5);

/// An entry of the member list, and the state of its process.
#[derive(Clone, Copy)]
pub(crate) struct Peer {
    pub(crate) id: MemberId,
    pub(crate) is_learner: bool,
    /// It has published its name.
    pub(crate) is_started: bool,
    /// None without a process.
    pub(crate) connected_since: Option<Time>,
    /// It acknowledges entries and votes.
    pub(crate) responds: bool,
}

/// One etcd cluster.
pub(crate) trait Raft {
    fn peers(&self) -> impl Iterator<Item = Peer>;

    fn has_peer_url(&self, url: &PeerUrl) -> bool;

    /// As the leader remembers it, whether or not the learner still runs.
    fn has_caught_up(&self, learner: MemberId, now: Time) -> bool;

    fn voters(&self) -> impl Iterator<Item = Peer> {
        self.peers().filter(|peer| !peer.is_learner)
    }

    fn has_quorum(&self) -> bool {
        let (all, up) = self.voters().fold((0, 0), |(all, up), v| (all + 1, up + usize::from(v.responds)));
        up >= quorum(all)
    }

    /// The leader after this one, in a cluster with a quorum. A leader that responds stays.
    fn elect(&self, leader: Option<MemberId>) -> Option<MemberId> {
        let candidates = self.voters().filter(|voter| voter.responds).map(|voter| voter.id);
        candidates.min_by_key(|id| (Some(*id) != leader, *id))
    }

    /// Whether a cluster with a quorum accepts this call.
    fn check(&self, call: &Call, now: Time) -> Result<(), Refusal> {
        let require = |holds: bool, refusal: Refusal| if holds { Ok(()) } else { Err(refusal) };
        let find = |id: &MemberId| self.peers().find(|peer| peer.id == *id).ok_or(Refusal::MemberNotFound);
        let is_active = |peer: &Peer| peer.connected_since.is_some_and(|at| now.since(at) >= HEALTH_INTERVAL);
        let (voters, active) = (self.voters().count(), self.voters().filter(is_active).count());
        let started = self.voters().filter(|voter| voter.is_started).count();
        match call {
            Call::Add(url) => {
                require(voters == 1 || active == voters, Refusal::UnhealthyCluster)?;
                require(!self.has_peer_url(url), Refusal::PeerUrlExists)?;
                require(self.peers().all(|peer| !peer.is_learner), Refusal::TooManyLearners)
            }
            Call::Promote(id) => {
                require(find(id)?.is_learner, Refusal::NotLearner)?;
                require(self.has_caught_up(*id, now), Refusal::LearnerNotReady)?;
                // etcd counts the learner itself as started.
                require(started + 1 >= quorum(voters + 1), Refusal::NotEnoughStarted)
            }
            Call::Remove(id) => {
                let peer = find(id)?;
                if peer.is_learner {
                    return Ok(());
                }
                let needed = quorum(voters - 1);
                require(started - usize::from(peer.is_started) >= needed, Refusal::NotEnoughStarted)?;
                require(peer.connected_since.is_none() || active > needed, Refusal::UnhealthyCluster)
            }
            Call::Update(id, _) => find(id).map(drop),
            Call::MoveLeader { to, .. } => {
                let is_fit = find(to).is_ok_and(|peer| !peer.is_learner && peer.connected_since.is_some());
                require(is_fit, Refusal::BadLeaderTransferee)
            }
            Call::Restart(_) | Call::Defragment(_) => Ok(()),
        }
    }
}
