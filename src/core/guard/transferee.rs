//! Which voter takes over from the leader. The guard and the plugin both ask here.

use std::cmp::Reverse;

use crate::{etcd::quorum, ids::MemberId, view::Stability};

/// How many entries a learner may be behind when it is promoted, and a voter when it is to lead. etcd asks a learner for 90 % of
/// the leader's index, which in an old cluster is satisfied thousands of entries behind; it keeps 5,000 entries for followers
/// to catch up with.
pub const MAX_LEARNER_LAG: u64 = 1_000;

/// A voter that serves and does not lead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Follower {
    /// Its member ID.
    pub id: MemberId,
    /// The last raft entry that it has applied.
    pub applied_index: u64,
    /// None if it has no EtcdMember.
    pub stability: Option<Stability>,
}

/// The followers that may take over in a cluster of `voters`, the best first.
///
/// A transferee reaches a quorum without the leader. It should have caught up, because etcd drops writes until it has, and
/// should not have to hand over again soon. `broken_links` lead from the member that dials to its peer.
pub fn rank_transferees(
    followers: &[Follower],
    voters: usize,
    broken_links: &[(MemberId, MemberId)],
) -> Vec<MemberId> {
    // One direction carries raft's messages both ways.
    let are_apart = |one, other| broken_links.contains(&(one, other)) && broken_links.contains(&(other, one));
    let needed = quorum(voters).min(followers.len());
    let reaches_quorum =
        |it: &&Follower| followers.iter().filter(|other| !are_apart(it.id, other.id)).count() >= needed;
    let newest = followers.iter().map(|it| it.applied_index).max().unwrap_or(0);
    let caught_up = newest.saturating_sub(MAX_LEARNER_LAG);
    let mut ranked = Vec::from_iter(followers.iter().filter(reaches_quorum));
    ranked.sort_by_key(|it| Reverse((it.applied_index >= caught_up, it.stability, it.applied_index, it.id)));
    ranked.into_iter().map(|it| it.id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn follower(id: u64, applied_index: u64, stability: Stability) -> Follower {
        Follower { id: MemberId(id), applied_index, stability: Some(stability) }
    }

    #[test]
    fn having_caught_up_counts_first_then_staying_then_the_newest_data() {
        let followers = [
            follower(1, 10, Stability::Staying),
            follower(2, 5_000, Stability::Leaving),
            follower(3, 4_999, Stability::Staying),
            follower(4, 4_000, Stability::Staying),
        ];
        assert_eq!(rank_transferees(&followers, 5, &[]), [3, 4, 2, 1].map(MemberId));
    }

    #[test]
    fn a_follower_that_reaches_no_quorum_without_the_leader_never_takes_over() {
        let followers = [1, 2, 3, 4].map(|id| follower(id, id, Stability::Staying));
        let best = |links: &[(u64, u64)]| {
            let links = Vec::from_iter(links.iter().map(|(from, to)| (MemberId(*from), MemberId(*to))));
            rank_transferees(&followers, 5, &links)[0].0
        };
        assert_eq!(best(&[(4, 1), (4, 2)]), 4, "the other direction carries the messages");
        assert_eq!(best(&[(4, 1), (1, 4), (4, 2), (2, 4)]), 3);
    }
}
