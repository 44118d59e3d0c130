//! The safety checks for one membership change.
//!
//! The judge gets a linearizable member list and the probes from the same reconcile of the guard, and any earlier call whose
//! result is ambiguous. Each change has an ordered list of checks, each named after the problem that it finds. The first
//! check that finds something gives the verdict. etcd's own checks (strict reconfiguration, one learner) stay enabled as a
//! second line of defence.

use std::{collections::BTreeMap, time::Duration};

use super::transferee::{Follower, MAX_LEARNER_LAG, rank_transferees};
use crate::{
    etcd::{Alarm, ListedMember, MemberList, MemberStatus, Probe, quorum},
    ids::{ClusterId, MemberId, PeerUrl, Uid},
    reason::Reason,
    time::{Time, timeouts},
    view::Stability,
};

/// A requested membership change. Its `Debug` output is logged, so the names of variants and fields are released.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Change {
    /// Add a learner at this peer URL.
    Add {
        /// The new member's peer URL.
        peer_url: PeerUrl,
    },
    /// Make the learner at this peer URL a voter.
    Promote {
        /// The member's peer URL.
        peer_url: PeerUrl,
    },
    /// Set the peer URLs of the voter at this address to exactly these schemes.
    Update {
        /// The member's peer URL.
        peer_url: PeerUrl,
    },
    /// Remove the member at this peer URL.
    Remove {
        /// The member's peer URL.
        peer_url: PeerUrl,
        /// The recorded member ID, if there ever was one. Another ID at this URL is another member.
        id: Option<MemberId>,
    },
    /// Restart the member at this peer URL by deleting its Pod. That is as dangerous as a membership change, so it goes
    /// through the same queue.
    Restart {
        /// The member's peer URL.
        peer_url: PeerUrl,
        /// The Pod to delete.
        pod_uid: Uid,
    },
    /// Transfer the leadership from the member at this peer URL to another voter.
    MoveLeader {
        /// The member's peer URL.
        peer_url: PeerUrl,
        /// The other voter's. None for any that will run for longer.
        to: Option<PeerUrl>,
    },
    /// Defragment the member at this peer URL. It does not answer meanwhile, which is as dangerous as a restart.
    Defragment {
        /// The member's peer URL.
        peer_url: PeerUrl,
        /// The member is skipped below this threshold.
        threshold: DefragThreshold,
    },
}

/// When a database is defragmented. Its free space is its size minus the bytes in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct DefragThreshold {
    /// Any database with this many free bytes or more is defragmented.
    pub min_free_space: u64,
    /// A database that is larger than this needs only `min_reclaim` free bytes.
    pub size: u64,
    /// See `size`.
    pub min_reclaim: u64,
}

impl DefragThreshold {
    pub(crate) fn is_met(&self, status: &MemberStatus) -> bool {
        let free = status.db_size.saturating_sub(status.db_size_in_use);
        free >= self.min_free_space || (status.db_size > self.size && free >= self.min_reclaim)
    }
}

impl Change {
    /// The peer URL of the affected member.
    pub fn peer_url(&self) -> &PeerUrl {
        match self {
            Change::Add { peer_url }
            | Change::Promote { peer_url }
            | Change::Update { peer_url }
            | Change::MoveLeader { peer_url, .. }
            | Change::Remove { peer_url, .. }
            | Change::Restart { peer_url, .. }
            | Change::Defragment { peer_url, .. } => peer_url,
        }
    }
}

/// A call whose result is not known. etcd may still propose it until [`timeouts::AMBIGUOUS_CALL`] has passed.
///
/// Only that timeout ends the ambiguity. A successful retry does not: the first request may arrive later still, and bring
/// back a member that was added and removed in the meantime.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct AmbiguousCall {
    /// The change, if this process sent it. None for whatever a previous operator process may have sent.
    pub change: Option<Change>,
    /// When it can no longer be proposed.
    pub until: Time,
}

impl AmbiguousCall {
    /// A call of this process that got no clear answer at `now`.
    pub fn about(change: Change, now: Time) -> Self {
        Self { change: Some(change), until: now + timeouts::AMBIGUOUS_CALL }
    }

    /// What a previous operator process may have sent right before `now`.
    pub fn of_previous_process(now: Time) -> Self {
        Self { change: None, until: now + timeouts::AMBIGUOUS_CALL }
    }
}

/// The input of [`judge`], from one reconcile of the guard.
#[derive(Debug, Clone)]
pub struct Evidence<'a> {
    /// When the reconcile began, before the list was requested. Not the time of the verdict: an ambiguous call may expire
    /// during the probes, and the list would be older than that expiry.
    pub now: Time,
    /// The recorded cluster ID.
    pub cluster_id: Option<ClusterId>,
    /// The member list, read linearizably in this reconcile.
    pub list: &'a MemberList,
    /// The probes of this reconcile, by member ID. A member that is missing here was not probed.
    pub probes: &'a BTreeMap<MemberId, Probe>,
    /// For a promotion that raises the quorum: a second probe of the learner, at least [`MIN_PROBE_GAP`] after the first.
    pub second_probe: Option<&'a Probe>,
    /// Whether the affected member's data is lost or about to be: its volume is gone or being deleted (see
    /// [`crate::volume::is_volume_doomed`]), or the Pod that had the data in memory is.
    pub loses_data: bool,
    /// Whether the database of every serving member has room, so that a NOSPACE alarm is about to be disarmed.
    pub has_room: bool,
    /// The links that the status records as broken, from the member that dials to its peer.
    pub broken_links: Vec<(MemberId, MemberId)>,
    /// The voter whose restart was granted and whose Pod still exists. It may stop at any moment, so it counts as not
    /// serving.
    pub restarting: Option<MemberId>,
    /// An earlier call that may still be applied.
    pub ambiguous_call: Option<&'a AmbiguousCall>,
    /// The earliest time for a leadership transfer. A transferee that cannot win the election still deposes the leader.
    pub transfer_not_before: Time,
    /// Whether leadership has just been transferred for a change of another member. That change goes first, or the two would
    /// pass leadership back and forth.
    pub transferred_for_other: bool,
    /// How long each member is likely to keep running.
    pub stability: BTreeMap<MemberId, Stability>,
}

/// The minimum time between the two probes of a learner. A process that is about to crash may still answer once, and etcd
/// itself would promote a dead learner. The value is chosen, not measured.
pub const MIN_PROBE_GAP: Duration = Duration::from_secs(1);

/// The retry delay while waiting for etcd's own 5 s rule or for a probe.
pub(super) const SOON: Duration = Duration::from_millis(500);

/// The result of [`judge`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Verdict {
    /// Make this call now, and no other.
    Allow(Call),
    /// The list shows the change as done, and no call in flight could undo it.
    AlreadyDone,
    /// Not now. The change may become safe by itself.
    Wait {
        /// What the change waits for.
        reason: Reason,
        /// The delay before the next request.
        again: Duration,
    },
    /// Not unless something else changes first.
    Refuse(Reason),
}

/// One call to etcd.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Call {
    /// MemberAdd, as learner.
    Add(PeerUrl),
    /// MemberPromote.
    Promote(MemberId),
    /// MemberUpdate.
    Update(MemberId, PeerUrl),
    /// MemberRemove.
    Remove(MemberId),
    /// MoveLeader, which must be sent to `from`.
    MoveLeader {
        /// The present leader.
        from: MemberId,
        /// A voter that serves.
        to: MemberId,
    },
    /// No call to etcd: the requester may delete its member's Pod now.
    Restart(MemberId),
    /// Defragment, which must be sent to the member itself. No other change is made until it has finished.
    Defragment(MemberId),
}

fn wait(reason: Reason) -> Option<Verdict> {
    Some(Verdict::Wait { reason, again: SOON })
}

fn refuse(reason: Reason) -> Option<Verdict> {
    Some(Verdict::Refuse(reason))
}

impl Evidence<'_> {
    /// Whether the member itself serves. Pod IPs are reused, so an answer from another process at its address does not
    /// count.
    fn serves(&self, member: &ListedMember) -> bool {
        let itself = |probe: &&Probe| {
            probe.status().is_some_and(|s| s.member_id == member.id && s.cluster_id == self.list.cluster_id)
        };
        self.restarting != Some(member.id) && self.probe(member.id).filter(itself).is_some_and(Probe::serves)
    }

    fn probe(&self, id: MemberId) -> Option<&Probe> {
        self.probes.get(&id)
    }

    /// The number of serving voters, except `without`.
    fn serving(&self, without: Option<MemberId>) -> usize {
        self.list.voters().filter(|m| Some(m.id) != without && self.serves(m)).count()
    }

    /// Whether etcd refuses all writes for lack of space, and a quorum serves. Then absent members protect no write, and no step
    /// waits for them.
    fn is_full(&self) -> bool {
        let serving = || self.list.voters().filter(|m| self.serves(m));
        let alarm = serving().filter_map(|m| self.probe(m.id)?.status()).any(|s| s.has_alarm(Alarm::NoSpace));
        alarm && self.restarting.is_none() && serving().count() >= quorum(self.list.voters().count())
    }

    /// The leader according to the voter with the highest term, if that leader is a listed voter.
    fn leader(&self) -> Option<MemberId> {
        let by_term = self
            .list
            .voters()
            .filter_map(|m| self.probe(m.id)?.status())
            .max_by_key(|s| (s.term, s.leader))?;
        by_term.leader.filter(|id| self.list.by_id(*id).is_some_and(|m| !m.is_learner))
    }
}

/// One safety check. None means that it finds nothing wrong.
type Check = fn(&Change, &Evidence<'_>) -> Option<Verdict>;

/// The checks that come first for every change.
const ALWAYS: [Check; 3] = [not_formed, foreign_cluster, ambiguous_call_pending];

/// Whether `change` is safe now.
pub fn judge(change: &Change, evidence: &Evidence<'_>) -> Verdict {
    let checks: &[Check] = match change {
        Change::Add { .. } => {
            &[added_already, learner_present, member_not_started, some_voter_not_serving, add]
        }
        Change::Promote { .. } => &[
            promoted_already,
            learner_doomed,
            learner_not_answering,
            learner_behind,
            no_quorum_after_promotion,
            quorum_would_need_learner,
            promote,
        ],
        Change::Update { .. } => &[not_listed, learner_present, update],
        Change::MoveLeader { .. } => &[not_listed, move_leader],
        Change::Remove { .. } => &[
            removed_already,
            id_mismatch,
            last_voter,
            remaining_quorum_not_serving,
            removal_costs_tolerance,
            transfer_leadership,
            remove,
        ],
        Change::Restart { .. } if evidence.is_full() && !evidence.has_room => {
            &[not_listed, transfer_leadership_if_possible, restart]
        }
        Change::Defragment { .. } if evidence.is_full() => &[
            not_listed,
            corrupt_alarm,
            not_serving,
            below_threshold,
            transfer_leadership_if_possible,
            defragment,
        ],
        Change::Restart { .. } => &[not_listed, other_voter_not_serving, transfer_leadership, restart],
        Change::Defragment { .. } => &[
            not_listed,
            corrupt_alarm,
            learner_present,
            member_not_started,
            some_voter_not_serving,
            below_threshold,
            transfer_leadership,
            defragment,
        ],
    };
    // The last check of each list always gives a verdict. Should none do so, waiting is safe.
    let verdict = ALWAYS.iter().chain(checks).find_map(|check| check(change, evidence));
    verdict.unwrap_or(Verdict::Wait { reason: Reason::NotKnownYet, again: SOON })
}

/// Without a recorded cluster ID there is no way to tell whose list this is.
fn not_formed(_: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    if e.cluster_id.is_none() { wait(Reason::NotFormed) } else { None }
}

/// The list is another cluster's.
fn foreign_cluster(_: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    if e.cluster_id != Some(e.list.cluster_id) { refuse(Reason::ForeignClusterID) } else { None }
}

/// An earlier call may still be applied. Only the same change may be repeated, because etcd then answers that it is done.
/// Any other change waits until the call has expired. A defragmentation is never repeated: the second would run after the
/// first.
fn ambiguous_call_pending(change: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    let ambiguous_call = e.ambiguous_call?;
    if e.now >= ambiguous_call.until {
        return None;
    }
    if let Some(Change::Defragment { .. }) = &ambiguous_call.change {
        return Some(Verdict::Wait { reason: Reason::Defragmenting, again: Duration::from_secs(1) });
    }
    if ambiguous_call.change.as_ref() == Some(change) {
        return None;
    }
    Some(Verdict::Wait { reason: Reason::MembershipInDoubt, again: ambiguous_call.until.since(e.now) })
}

fn added_already(change: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    e.list.at(change.peer_url()).map(|_| Verdict::AlreadyDone)
}

/// etcd allows one learner. The limit must not be raised, because etcd checks it again when it replays its log.
fn learner_present(_: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    if e.list.learners().next().is_some() { wait(Reason::LearnerPresent) } else { None }
}

/// A joining member exits if its `--initial-cluster` differs from etcd's member list, so only one member may join at a time.
fn member_not_started(_: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    if e.list.members.iter().any(|m| !m.started()) { wait(Reason::MemberNotStarted) } else { None }
}

fn some_voter_not_serving(_: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    if e.list.voters().any(|m| !e.serves(m)) { wait(Reason::VoterNotServing) } else { None }
}

fn add(change: &Change, _: &Evidence<'_>) -> Option<Verdict> {
    Some(Verdict::Allow(Call::Add(change.peer_url().clone())))
}

fn promoted_already(change: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    match e.list.at(change.peer_url()) {
        None => refuse(Reason::NotListed),
        Some(m) if !m.is_learner => Some(Verdict::AlreadyDone),
        Some(_) => None,
    }
}

/// The learner may still answer, but its data goes with its Pod, so the new voter would be lost at once. The request is from
/// before the requester knew that.
fn learner_doomed(_: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    if e.loses_data { wait(Reason::VolumeMissing) } else { None }
}

/// Whether one more voter raises the quorum. Otherwise a learner that dies right after its promotion costs no tolerance.
pub(super) fn raises_quorum(list: &MemberList) -> bool {
    let voters = list.voters().count();
    quorum(voters + 1) > quorum(voters)
}

/// The learner's last probe that its promotion needs.
fn last_probe<'a>(learner: &ListedMember, e: &'a Evidence<'_>) -> Option<&'a Probe> {
    if raises_quorum(e.list) { e.second_probe } else { e.probe(learner.id) }
}

/// etcd would promote a dead learner, and a cluster of one voter then loses its quorum for good. So the learner itself must
/// have answered, with the expected member ID and cluster ID, and with a leader. If the quorum rises, it must have answered twice.
fn learner_not_answering(change: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    let member = e.list.at(change.peer_url())?;
    let steady = match (e.probe(member.id), last_probe(member, e)) {
        (
            Some(Probe::Answered { at: first_at, status: first, .. }),
            Some(Probe::Answered { at: last_at, status: last, .. }),
        ) => {
            (last_at.since(*first_at) >= MIN_PROBE_GAP || !raises_quorum(e.list))
                && [first, last].iter().all(|s| {
                    s.member_id == member.id && s.cluster_id == e.list.cluster_id && s.leader.is_some()
                })
        }
        _ => false,
    };
    if member.started() && steady { None } else { wait(Reason::LearnerNotAnswering) }
}

fn learner_behind(change: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    let learner = last_probe(target(change, e)?, e).and_then(Probe::status).map(|s| s.applied_index);
    let leader = e.leader().and_then(|id| e.probe(id)?.status()).map(|s| s.applied_index.max(s.raft_index));
    match (learner, leader) {
        (Some(learner), Some(leader)) if learner.saturating_add(MAX_LEARNER_LAG) >= leader => None,
        _ => wait(Reason::AwaitingLearnerSync),
    }
}

/// After the promotion the quorum is computed for one more voter, and the new voter counts as serving.
fn no_quorum_after_promotion(_: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    let voters = e.list.voters().count() + 1;
    if e.serving(None) + 1 < quorum(voters) { wait(Reason::AwaitingQuorum) } else { None }
}

/// With one of three voters down, a fourth adds no tolerance. Writes would only depend on one more member, whose spec may be new.
fn quorum_would_need_learner(change: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    some_voter_not_serving(change, e).filter(|_| e.serving(None) < quorum(e.list.voters().count() + 1))
}

fn promote(change: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    e.list.at(change.peer_url()).map(|m| Verdict::Allow(Call::Promote(m.id)))
}

/// [`learner_present`] comes first: older etcd versions turn an updated learner into a voter, and a joining member exits
/// when the list changes. All voters must serve, so that each learns the new URLs.
fn update(change: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    let (member, url) = (target(change, e)?, change.peer_url());
    if member.has_schemes_of(url) {
        return Some(Verdict::AlreadyDone);
    }
    some_voter_not_serving(change, e).or_else(|| Some(Verdict::Allow(Call::Update(member.id, url.clone()))))
}

/// No ambiguous MemberAdd of this member can still be applied, because [`ambiguous_call_pending`] came first.
fn removed_already(change: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    if e.list.at(change.peer_url()).is_none() { Some(Verdict::AlreadyDone) } else { None }
}

fn id_mismatch(change: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    let Change::Remove { peer_url, id: Some(recorded) } = change else { return None };
    let listed = e.list.at(peer_url)?;
    if listed.id != *recorded { refuse(Reason::MemberIdMismatch) } else { None }
}

fn target<'a>(change: &Change, e: &'a Evidence<'_>) -> Option<&'a ListedMember> {
    e.list.at(change.peer_url())
}

fn last_voter(change: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    let member = target(change, e)?;
    if !member.is_learner && e.list.voters().count() == 1 { refuse(Reason::LastVoter) } else { None }
}

fn remaining_quorum_not_serving(change: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    let member = target(change, e)?;
    let rest = e.list.voters().filter(|m| m.id != member.id).count();
    if e.serving(Some(member.id)) < quorum(rest) { wait(Reason::AwaitingQuorum) } else { None }
}

/// Removing a live voter reduces fault tolerance, so no other voter may be down. A voter without a leader adds no tolerance.
fn removal_costs_tolerance(change: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    let member = target(change, e)?;
    let alive = !member.is_learner && !e.probe(member.id).is_some_and(Probe::is_cut_off);
    if alive { other_voter_not_serving(change, e) } else { None }
}

fn not_listed(change: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    if target(change, e).is_none() { refuse(Reason::NotListed) } else { None }
}

/// All other voters must serve. From three voters on, they are a quorum. One or two voters lose the quorum during a restart,
/// which cannot be avoided.
fn other_voter_not_serving(change: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    let member = target(change, e)?;
    let others_down = e.list.voters().any(|m| m.id != member.id && !e.serves(m));
    if others_down { wait(Reason::VoterNotServing) } else { None }
}

fn not_serving(change: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    if e.serves(target(change, e)?) { None } else { wait(Reason::VoterNotServing) }
}

fn restart(change: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    target(change, e).map(|m| Verdict::Allow(Call::Restart(m.id)))
}

/// Under a CORRUPT alarm, no data is touched until a user has investigated.
fn corrupt_alarm(_: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    let corrupt = e.probes.values().filter_map(Probe::status).any(|status| status.has_alarm(Alarm::Corrupt));
    if corrupt { wait(Reason::CorruptAlarm) } else { None }
}

fn below_threshold(change: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    let Change::Defragment { threshold, .. } = change else { return None };
    let status = e.probe(target(change, e)?.id)?.status()?;
    if threshold.is_met(status) { None } else { Some(Verdict::AlreadyDone) }
}

fn defragment(change: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    target(change, e).map(|m| Verdict::Allow(Call::Defragment(m.id)))
}

/// The leader first transfers leadership.
fn transfer_leadership(change: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    let member = target(change, e)?;
    if e.leader() != Some(member.id) || !e.serves(member) {
        return None;
    }
    transfer(change, member, e)
}

/// A leader whose Pod is terminating does not count as serving, but can still hand over.
fn move_leader(change: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    let member = target(change, e)?;
    if e.leader().is_some_and(|leader| leader != member.id) {
        return Some(Verdict::AlreadyDone);
    }
    let is_named = matches!(change, Change::MoveLeader { to: Some(_), .. });
    match transfer(change, member, e)? {
        Verdict::Allow(Call::MoveLeader { from, to })
            if !is_named && e.stability.get(&to) <= e.stability.get(&from) =>
        {
            wait(Reason::VoterNotServing)
        }
        verdict => Some(verdict),
    }
}

/// Hands over to the best transferee, or to the one that the change names.
fn transfer(change: &Change, member: &ListedMember, e: &Evidence<'_>) -> Option<Verdict> {
    let follower = |m: &ListedMember| Follower {
        id: m.id,
        applied_index: e.probe(m.id).and_then(Probe::status).map_or(0, |s| s.applied_index),
        stability: e.stability.get(&m.id).copied(),
    };
    let followers =
        Vec::from_iter(e.list.voters().filter(|m| m.id != member.id && e.serves(m)).map(follower));
    // The only voter has no member to hand over to, and is never removed.
    if followers.is_empty() && matches!(change, Change::Restart { .. } | Change::Defragment { .. }) {
        return None;
    }
    let is_wanted = |id: &MemberId| match change {
        Change::MoveLeader { to: Some(url), .. } => e.list.by_id(*id).is_some_and(|m| m.is_at(url)),
        _ => true,
    };
    match rank_transferees(&followers, e.list.voters().count(), &e.broken_links).into_iter().find(is_wanted) {
        Some(_) if e.now < e.transfer_not_before => wait(Reason::LeaderTransferFailed),
        Some(_) if e.transferred_for_other => wait(Reason::InProgress),
        Some(to) => Some(Verdict::Allow(Call::MoveLeader { from: member.id, to })),
        None if followers.is_empty() => wait(Reason::AwaitingQuorum),
        None => wait(Reason::PeerUnreachable),
    }
}

/// Like [`transfer_leadership`], but a leader without a successor stays. While no write is taken, broken links must not hold back the cure.
fn transfer_leadership_if_possible(change: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    transfer_leadership(change, e).filter(|verdict| Some(verdict) != wait(Reason::PeerUnreachable).as_ref())
}

fn remove(change: &Change, e: &Evidence<'_>) -> Option<Verdict> {
    target(change, e).map(|m| Verdict::Allow(Call::Remove(m.id)))
}
