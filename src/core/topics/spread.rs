//! Moves a voter off a node that it shares with another voter, while a node is free.
//!
//! The status names the voter and its Pod first. A restart then takes the way of every other restart, and a replacement that of an
//! evacuation. Only the scheduler knows whether a free node has room, so an attempt may fail. The status then keeps the nodes that
//! were free, and the next attempt needs another free node or another spec, and the end of a backoff.
//!
//! A voter that a drain has evicted already is replaced like a lost member: see [`crowding::is_drained`].

use std::{cmp::Reverse, time::Duration};

use crate::{
    action::{ClusterDecision, delete_lost},
    evidence::{
        crowding::{self, PATIENCE, Way},
        placement,
    },
    nodes::Reach,
    reason::Reason,
    record::VoterMove,
    situation::{ClusterSituation, MemberFacts},
    time::Time,
};

/// How long a successor may take to get a node and a volume. An autoscaler adds a node within that time.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(600);

/// The longest backoff. Where nodes come and go, there is always one that was not tried.
const MAX_BACKOFF: Duration = Duration::from_secs(86_400);

/// Whether this waiting member's Pod is set up on a node of its own.
fn is_prepared(s: &ClusterSituation, m: &MemberFacts) -> bool {
    crowding::is_set_up(s, m) && crowding::neighbours(s, m) == 0
}

/// Deletes the voter once its successor is prepared, which cannot be undone. The voter stays until that successor votes.
pub(crate) fn replace(s: &ClusterSituation) -> Option<ClusterDecision> {
    let m = s.members.iter().find(|m| crowding::awaits_successor(s, m))?;
    let is_safe = is_at_rest(s) && s.members.iter().all(|m| m.probe.serves());
    (is_safe && s.waiting.iter().any(|m| is_prepared(s, m))).then(|| delete_lost(m, Reason::VoterMoves))
}

/// Whether all wanted members vote, each on a known node, and none is about to change that.
fn is_at_rest(s: &ClusterSituation) -> bool {
    let is_placed = |m: &MemberFacts| {
        let has_node = m.pod.present().is_some_and(|pod| pod.node.is_some() && !pod.deleting);
        has_node
            && placement::node(s, m).is_some()
            && m.member.stays()
            && s.is_voter(m)
            && !s.is_restarting(m)
    };
    s.wanted() == Some(s.members.len())
        && s.staged.is_none()
        && s.members.iter().all(is_placed)
        && !crowding::reads_volumes(s)
}

/// What the next status records. `next` is the cluster's next decision.
pub(crate) fn record(s: &ClusterSituation, next: &ClusterDecision) -> Option<Box<VoterMove>> {
    let last = s.cluster.recorded.voter_move.clone();
    if (last.is_none() && s.nodes.free.is_empty()) || !is_at_rest(s) {
        return last;
    }
    if s.members.iter().all(|m| crowding::neighbours(s, m) == 0) {
        return None;
    }
    match last {
        Some(attempt) if attempt.voter.is_some() => follow(s, *attempt),
        last => {
            let last = last.map(|last| without_outdated(s, *last));
            let may_begin = *next == ClusterDecision::Settled;
            may_begin.then(|| begin(s, last.clone().unwrap_or_default())).flatten().or(last)
        }
    }
    .map(Box::new)
}

/// Forgets the nodes that may have room by now: all after an edit, and each that has stopped being free, as for a drain.
fn without_outdated(s: &ClusterSituation, mut last: VoterMove) -> VoterMove {
    let is_free = |node: &String| {
        let has_it = |reach: &Reach| matches!(reach, Reach::Somewhere { free } if free.contains(node));
        s.nodes.free.contains(node) || s.nodes.volumes.values().any(has_it)
    };
    let is_same_spec = last.revision == s.cluster.revision(false);
    last.tried.retain(|node| is_same_spec && is_free(node));
    last
}

/// Names the voter to move: one on the most crowded node, by a restart if possible, and a follower before the leader.
fn begin(s: &ClusterSituation, last: VoterMove) -> Option<VoterMove> {
    if last.retry_after.is_some_and(|after| s.now < after) {
        return None;
    }
    let movable = s.members.iter().filter_map(|m| Some((m, crowding::way(s, m, &last.tried)?)));
    let (m, (way, offered)) = movable.min_by_key(|(m, (way, _))| {
        (Reverse(crowding::neighbours(s, m)), *way, s.is_leader(m), Reverse(m.member.created))
    })?;
    let voter = Some((m.member.name.clone(), m.pod.present()?.uid.clone()));
    crowding::has_lasted(s, way).then(|| VoterMove {
        voter,
        offered,
        revision: s.cluster.revision(false),
        ..last
    })
}

/// Whether this waiting member is of no use for a move. Its Pod only prefers a free node, because it may yet have to replace a lost
/// voter.
fn is_useless_for_move(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let shares_node = m.pod.present().is_some_and(|pod| pod.node.is_some()) && crowding::neighbours(s, m) > 0;
    let is_late = s.now.since(m.member.created) >= SUCCESSOR_TIMEOUT && !is_prepared(s, m);
    m.member.stays() && (shares_node || is_late)
}

/// Whether this member's new Pod is beside a voter that may have had no Pod when it was scheduled. The scheduler then took that node
/// for a free one, so the attempt says nothing about the others.
fn took_vacated_node(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let Some(own) = m.pod.present().filter(|pod| pod.node.is_some()) else { return false };
    let since = if m.member.waiting { m.member.created } else { own.created };
    let mut pods = s.members.iter().filter_map(|other| other.pod.present());
    pods.any(|pod| pod.uid != own.uid && pod.node == own.node && pod.created >= since)
}

/// The record after this attempt has gone on, failed or lost its purpose. None if it has succeeded.
fn follow(s: &ClusterSituation, mut attempt: VoterMove) -> Option<VoterMove> {
    let (name, pod_uid) = attempt.voter.as_ref()?;
    let m = s.member(name).filter(|m| crowding::neighbours(s, m) > 0)?;
    let new_pod = m.pod.present().filter(|pod| pod.uid != *pod_uid);
    let mut is_back = new_pod.is_some();
    // A voter whose volume cannot follow was restarted for another reason, so no node has been tried.
    if let (Some(pod), Some((Way::Replacement, _))) = (new_pod, crowding::way(s, m, &attempt.tried)) {
        (attempt.voter, is_back) = (Some((m.member.name.clone(), pod.uid.clone())), false);
    }
    if is_back || (crowding::awaits_successor(s, m) && s.waiting.iter().any(|m| is_useless_for_move(s, m))) {
        let backoff = PATIENCE.saturating_mul(2_u32.saturating_pow(attempt.failures)).min(MAX_BACKOFF);
        let placed = if is_back { Some(m) } else { s.waiting.first() };
        let offered = std::mem::take(&mut attempt.offered);
        if !placed.is_some_and(|placed| took_vacated_node(s, placed)) {
            attempt.tried.extend(offered);
        }
        attempt.failures = attempt.failures.saturating_add(1);
        (attempt.voter, attempt.retry_after) = (None, Some(Time((s.now + backoff).0 / 1_000 * 1_000)));
        return Some(attempt);
    }
    Some(match crowding::way(s, m, &attempt.tried) {
        None => VoterMove { voter: None, offered: Vec::new(), ..attempt },
        // The scheduler may have placed the successor already.
        Some(_) if !s.waiting.is_empty() => attempt,
        Some((_, offered)) => VoterMove { offered, ..attempt },
    })
}
