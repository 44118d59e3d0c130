//! When the leadership moves although no member restarts: before the leader stops, and to where it serves every member.

use std::time::Duration;

use crate::{
    action::{MemberDecision, wait},
    etcd::quorum,
    guard::Change,
    health,
    links::{Link, LinkState},
    reason::Reason,
    running::is_up,
    situation::{ClusterSituation, LeaderTransfer, MemberFacts, MemberSituation},
    view::Stability,
};

/// The time after a transfer for a link or a disk, before the next one for a link. A cut-off member serves nothing meanwhile.
const LINK_COOLDOWN: Duration = Duration::from_secs(60);
/// The same before one for a disk. Leading may itself be what makes a disk slow.
const DISK_COOLDOWN: Duration = Duration::from_secs(3_600);
/// How long the leader's disk must be slow. A transfer fails a few requests, and a snapshot or a compaction passes sooner.
const SLOW_FOR: Duration = Duration::from_secs(120);
/// How many times slower than the followers' it must be.
const SLOWER: u32 = 4;

fn stability(s: &ClusterSituation, m: &MemberFacts) -> Stability {
    m.member.stability(&m.pod, s.unschedulable_since.contains_key(&m.member.uid))
}

/// The transfer that this member asks for. None unless it leads.
pub fn transfer(s: &ClusterSituation, m: &MemberFacts) -> Option<LeaderTransfer> {
    if !(m.member.stays() && m.probe.serves() && s.is_leader(m)) {
        return None;
    }
    let outlasts = |other: &MemberFacts| is_fit(s, other) && stability(s, other) > stability(s, m);
    let to = transferee(s).map(|to| LeaderTransfer::To(to.member.peer_url.clone()));
    to.or_else(|| s.voters().any(outlasts).then_some(LeaderTransfer::Away))
}

fn is_fit(s: &ClusterSituation, m: &MemberFacts) -> bool {
    m.probe.serves() && !s.is_restarting(m)
}

fn link(from: &MemberFacts, to: &MemberFacts) -> Option<Link> {
    Some(from.peers.as_ref()?.to(to.member.recorded.member_id?))
}

/// Whether the leadership is to move or has just moved, and a link may be the cause. The member that was cut off then serves
/// again some seconds before its link counts as broken.
pub(crate) fn bypasses_link(s: &ClusterSituation) -> bool {
    let is_in_doubt = s.voters().any(|m| is_up(m) && !m.probe.serves())
        || health::directions(s).any(|link| link.state().is_none_or(|state| state == LinkState::Down));
    let has_moved = s.leader_transferred.is_some_and(|at| s.now.since(at) < health::LINK_TIMEOUT);
    is_in_doubt && (has_moved || transferee(s).is_some())
}

/// The voter that would serve better than the leader: it reaches a member that the leader does not, or has a much faster disk.
pub(crate) fn transferee(s: &ClusterSituation) -> Option<&MemberFacts> {
    let leader = s.voters().find(|m| s.cluster.auto_leader_transfer && m.probe.serves() && s.is_leader(m))?;
    let has_cooled = |cooldown| s.leader_transferred.is_none_or(|at| s.now.since(at) >= cooldown);
    let is_cut_off =
        |m: &MemberFacts| is_up(m) && !m.probe.serves() && link(leader, m).is_some_and(|link| link.is_down());
    // A link to a dead member looks well until etcd's prober has checked it again.
    let reaches = |from: &MemberFacts, to: &MemberFacts| match to.no_progress_since {
        _ if from.member.name == to.member.name => true,
        _ if to.probe.serves() => link(from, to).is_some_and(|link| !link.is_down()),
        Some(since) if is_cut_off(to) => from
            .peers
            .as_ref()
            .zip(link(from, to))
            .is_some_and(|(peers, link)| link.has_passed(since, peers.at)),
        _ => true,
    };
    let mut candidates = s.voters().filter(|m| {
        let stays = stability(s, m) == Stability::Staying;
        !s.is_leader(m) && stays && is_fit(s, m) && s.voters().all(|to| reaches(m, to))
    });
    if s.voters().any(is_cut_off) {
        return candidates.next().filter(|_| has_cooled(LINK_COOLDOWN));
    }
    let latency = |m: &MemberFacts| m.peers.as_ref()?.wal;
    let slow = latency(leader).filter(|wal| wal.slow_for() >= Some(SLOW_FOR))?.mean?;
    let is_fast =
        |m: &MemberFacts| latency(m).and_then(|wal| wal.mean).is_some_and(|mean| mean * SLOWER <= slow);
    // A write waits for the disks of a quorum.
    let helps = s.voters().filter(|m| is_fast(m)).count() >= quorum(s.voters().count());
    let is_calm = s.voters().all(|m| is_fit(s, m) && !m.defragmenting);
    candidates.find(|m| is_fast(m)).filter(|_| helps && is_calm && has_cooled(DISK_COOLDOWN))
}

/// Asks for the transfer, if the member has nothing else to do.
pub(crate) fn ask(s: &MemberSituation, next: &MemberDecision) -> Option<MemberDecision> {
    let is_idle = *next == MemberDecision::Settled || *next == wait(Reason::PodTerminating);
    let to = match s.leader_transfer.as_ref().filter(|_| is_idle && s.recovery.is_none())? {
        LeaderTransfer::Away => None,
        LeaderTransfer::To(peer_url) => Some(peer_url.clone()),
    };
    Some(MemberDecision::Ask(Change::MoveLeader { peer_url: s.facts.member.peer_url.clone(), to }))
}
