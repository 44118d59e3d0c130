//! The next defragmentation in a cluster: for an EtcdDefrag, or against the NOSPACE alarm.
//!
//! An EtcdDefrag goes from member to member, followers first. Each member's outcome is written to the status before the next
//! member begins, so a restarted operator continues where the previous process stopped.

use std::time::Duration;

pub use crate::guard::MemberOutcome;
use crate::{
    action::{ClusterDecision, Wait},
    cluster,
    disk::{MIB, NoRoom},
    etcd::{Alarm, Probe},
    guard::{Change, DefragThreshold},
    health,
    history::Compaction,
    ids::{MemberId, MemberName, Uid},
    reason::Reason,
    running::awaits_restarted,
    situation::{ClusterSituation, MemberFacts},
    time::Time,
    topics::{
        halt::{Halt, halts, is_halted},
        maintenance::{
            compaction,
            nospace::{self, NospaceStep},
        },
        membership::pause,
        recovery::quorum_loss,
    },
};

/// The first delay after a defragmentation that did not make room.
const FIRST_BACKOFF: Duration = Duration::from_secs(600);
/// The time until every member has been probed again. During the alarm that happens every 2 s.
const MAX_PROBE_AGE: Duration = Duration::from_secs(5);
/// The longest delay after failed defragmentations. See [`DefragBackoff`].
const MAX_BACKOFF: Duration = Duration::from_secs(24 * 3_600);
/// After this many failed attempts, a member on etcd 3.7 is left alone. Each kill leaves a copy of the database that etcd
/// never deletes.
const MAX_LEAKING_ATTEMPTS: u32 = 2;

/// The EtcdDefrags of one cluster, and what blocks them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DefragQueue {
    /// The unfinished EtcdDefrags, oldest first.
    pub defrags: Vec<DefragView>,
    /// The EtcdSnapshot that is being taken. A defragmentation would block the member until the snapshot has been read.
    pub snapshot: Option<String>,
    /// The API server's error, if it keeps refusing a write of another controller that works for this cluster.
    pub refused: Option<String>,
}

/// The members that the `first` EtcdDefrag has yet to defragment. Under NOSPACE only the next member, once its container has
/// restarted: the defragmentation may have exceeded its memory limit, so that only a Pod with the new spec can end the alarm.
pub fn pending(first: Option<&DefragView>, s: &ClusterSituation) -> Vec<MemberName> {
    if s.has_alarm(Alarm::NoSpace) {
        let Some(NospaceStep::Defragment(m)) = nospace::remedy(s) else { return Vec::new() };
        return Vec::from_iter(m.pod.present().filter(|pod| pod.restarts > 0).map(|_| m.member.name.clone()));
    }
    let Some(defrag) = first else { return Vec::new() };
    let is_pending = |m: &&MemberFacts| {
        defrag.selects(m) && defrag.find_lack_of_room(m).is_none() && !is_done(&defrag.status.members, m)
    };
    s.voters().filter(is_pending).map(|m| m.member.name.clone()).collect()
}

fn is_done(entries: &[MemberDefrag], m: &MemberFacts) -> bool {
    entries.iter().any(|entry| entry.name == m.member.name && entry.outcome.is_some())
}

/// An EtcdDefrag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DefragView {
    /// Its name.
    pub name: String,
    /// Its UID.
    pub uid: Uid,
    /// Which members to defragment, or what is wrong with the rule.
    pub rule: Result<Rule, String>,
    /// Whether a user takes the risk that a volume fills up.
    pub is_forced: bool,
    /// Its current status.
    pub status: Progress,
}

impl DefragView {
    fn find_lack_of_room(&self, m: &MemberFacts) -> Option<NoRoom> {
        nospace::no_room_to_defragment(m).filter(|_| !self.is_forced)
    }

    fn selects(&self, m: &MemberFacts) -> bool {
        let threshold = self.rule.as_ref().map(|rule| rule.threshold(m.quota()));
        m.probe.status().is_some_and(|status| threshold.is_ok_and(|threshold| threshold.is_met(status)))
    }
}

/// Which members are defragmented.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rule {
    /// A member with at least this many free bytes in its database is defragmented. None for the default.
    pub min_free_space: Option<u64>,
    /// Above this percentage of the quota, `min_reclaim` is enough.
    pub percent: u64,
    /// The free bytes that such a large database needs. None for the default.
    pub min_reclaim: Option<u64>,
}

impl Rule {
    /// The defaults are 200 MiB and 32 MiB at etcd's default quota, and the same shares of a smaller quota.
    pub fn threshold(self, quota: u64) -> DefragThreshold {
        let size = u128::from(quota) * u128::from(self.percent) / 100;
        let size = u64::try_from(size).unwrap_or(u64::MAX);
        let min_free_space = self.min_free_space.unwrap_or((200 * MIB).min(quota / 10) + 1);
        let min_reclaim = self.min_reclaim.unwrap_or((32 * MIB).min(quota / 64).min(min_free_space));
        DefragThreshold { min_free_space, size, min_reclaim }
    }
}

/// The status of an EtcdDefrag.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    /// The phase.
    pub phase: Phase,
    /// None if the status is still empty.
    pub reason: Option<Reason>,
    /// The message for the reason.
    pub message: String,
    /// Every member, once the first has begun.
    pub members: Vec<MemberDefrag>,
}

/// The phase of an EtcdDefrag.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Phase {
    /// Not begun.
    #[default]
    Pending,
    /// Going from member to member.
    Running,
    /// Every member was defragmented or skipped. Final.
    Complete,
    /// Stopped. Final.
    Failed,
}

/// One member's entry in the status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberDefrag {
    /// The member.
    pub name: MemberName,
    /// Whether the member was the leader when its defragmentation was requested.
    pub was_leader: bool,
    /// None while the member is pending.
    pub outcome: Option<MemberOutcome>,
}

/// What one operator process remembers.
#[derive(Debug, Clone, Default)]
pub struct DefragMemory {
    /// Why the guard says to wait.
    waits: Option<Reason>,
    /// The member that the guard was asked about, and whether it was the leader then.
    current: Option<(MemberName, bool)>,
    /// The last outcome, and its EtcdDefrag. The status may not have it yet.
    ended: Option<(Uid, MemberDefrag)>,
    /// Nothing is done about the alarm before this time.
    not_before: Time,
    /// Bytes in use in the database that the guard was asked about last.
    in_use: u64,
    /// That member's Pod.
    pod: Option<Uid>,
    /// That member, if a killed defragmentation leaves a file on its volume.
    leaks: Option<Attempt>,
    /// The failures since the last defragmentation that helped against the alarm.
    backoff: Option<DefragBackoff>,
    /// The followers that have had their turn since the free pages became scattered.
    had_turn: Vec<MemberName>,
    /// The compacted revision when a snapshot was last interrupted during this alarm.
    interrupted_at: Option<u64>,
}

/// Backoff after defragmentations that failed or made no room. During the alarm a member serves reads, but during an attempt it
/// serves nothing. So the delay doubles. It ends early once less data is in use, or the Pod has been replaced, as after
/// an edit that gives it more memory.
#[derive(Debug, Clone)]
struct DefragBackoff {
    times: u32,
    until: Time,
    /// The bytes in use with which another attempt is worthwhile at once.
    retry_at: u64,
    /// The Pod in which it failed.
    pod: Option<Uid>,
    /// The member for which the delay does not expire until an edit reaches its Pod.
    given_up: Option<Attempt>,
}

/// A member, and the generation of the spec in its Pod.
type Attempt = (MemberId, u64);

fn attempt(m: &MemberFacts) -> Option<Attempt> {
    Some((m.member.recorded.member_id?, m.pod.present()?.made_from))
}

impl DefragBackoff {
    fn holds(&self, s: &ClusterSituation, m: &MemberFacts) -> bool {
        let in_use = m.probe.status().map_or(u64::MAX, |status| status.db_size_in_use);
        let given_up = self.given_up.is_some() && self.given_up == attempt(m);
        let same_pod = s.members.iter().any(|m| m.pod.present().map(|pod| &pod.uid) == self.pod.as_ref());
        (given_up || (s.now < self.until && same_pod)) && in_use > self.retry_at
    }
}

/// What happens next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DefragDecision {
    /// The status to write to this EtcdDefrag.
    pub status: Option<(Uid, Progress)>,
    /// The call to make.
    pub action: Option<DefragAction>,
}

/// The call to make.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DefragAction {
    /// Ask the guard for this defragmentation.
    Defragment {
        /// The member.
        member: MemberName,
        /// The request for the guard.
        change: Change,
        /// The EtcdDefrag that it is for. None if it is for the alarm, or to prevent it.
        of: Option<Uid>,
    },
    /// Have the members count their free pages again.
    Recount,
    /// Delete the Pod of this EtcdSnapshot, which then starts over.
    InterruptSnapshot(String),
    /// Disarm the NOSPACE alarm.
    EndAlarm,
}

impl DefragMemory {
    /// Records that the guard says to wait.
    pub fn waits(&mut self, reason: Reason) {
        self.waits = (reason != Reason::InProgress).then_some(reason);
    }

    /// Records that the guard is asked to defragment this member.
    pub fn asked(&mut self, member: &MemberName, s: &ClusterSituation) {
        let status = s.member(member).and_then(|m| m.probe.status());
        self.in_use = status.map_or(0, |status| status.db_size_in_use);
        self.pod = s.member(member).and_then(|m| m.pod.present()).map(|pod| pod.uid.clone());
        self.leaks = status
            .filter(|status| status.version.is_some_and(|v| v.minor >= 7))
            .and(s.member(member).and_then(attempt));
        if self.current.as_ref().is_none_or(|(name, _)| name != member) {
            let leads = s.member(member).is_some_and(|m| s.is_leader(m));
            self.current = Some((member.clone(), leads));
        }
    }

    /// Records a member's outcome. Returns the message of an Event, unless the status of an EtcdDefrag reports the outcome.
    pub fn ended(
        &mut self,
        of: Option<Uid>,
        name: MemberName,
        change: &Change,
        outcome: MemberOutcome,
        now: Time,
    ) -> Option<String> {
        self.waits = None;
        let was_leader = self.current.take().is_some_and(|(current, led)| led && current == name);
        self.had_turn.retain(|other| !was_leader && *other != name);
        self.had_turn.extend((of.is_none() && !was_leader).then(|| name.clone()));
        let Some(of) = of else { return self.record_nospace_outcome(&name, change, &outcome, now) };
        self.ended = Some((of, MemberDefrag { name, was_leader, outcome: Some(outcome) }));
        None
    }

    /// Records the outcome of a defragmentation against the alarm. Returns why it failed.
    fn record_nospace_outcome(
        &mut self,
        name: &MemberName,
        change: &Change,
        outcome: &MemberOutcome,
        now: Time,
    ) -> Option<String> {
        let delay = match (outcome, change) {
            (MemberOutcome::Failed { why, .. }, _) => {
                let backoff = self.back_off(self.in_use / 2, self.leaks, now);
                let delay = backoff.until.since(now);
                if backoff.given_up.is_some() {
                    return Some(format!(
                        "member {name} could not be defragmented to make room: {why}. Each attempt can leave a file db.tmp on its \
                         volume, so the next attempt waits until an edit reaches its Pod or the data in use has halved. Raise options.quotaBackendBytes and storage.size, or correct the cause \
                         and create an EtcdDefrag"
                    ));
                }
                return Some(format!(
                    "member {name} could not be defragmented to make room: {why}. The member serves nothing during an attempt, so the next attempt is in {} minutes, in a new Pod, or when the data in use has halved. To make room, raise options.quotaBackendBytes and storage.size, or delete keys and \
                     compact, which destroys the history of all keys",
                    delay.as_secs() / 60
                ));
            }
            (
                MemberOutcome::Defragmented { after: Some(after), .. },
                Change::Defragment { threshold, .. },
            ) if *after <= threshold.size => {
                self.backoff = None;
                Duration::ZERO
            }
            (MemberOutcome::Defragmented { after: Some(_), .. }, _) => {
                self.back_off(self.in_use / 20 * 19, None, now);
                Duration::ZERO
            }
            // The next voter has its turn at once.
            (_, Change::Defragment { threshold, .. })
                if threshold.min_free_space < u64::MAX && !self.had_turn.is_empty() =>
            {
                Duration::ZERO
            }
            _ => MAX_PROBE_AGE,
        };
        self.not_before = now + delay;
        None
    }

    fn back_off(&mut self, retry_at: u64, leaks: Option<Attempt>, now: Time) -> &DefragBackoff {
        let times = self.backoff.as_ref().map_or(0, |backoff| backoff.times);
        let until = now + FIRST_BACKOFF.saturating_mul(2_u32.saturating_pow(times)).min(MAX_BACKOFF);
        let times = times.saturating_add(1);
        let given_up = leaks.filter(|_| times >= MAX_LEAKING_ATTEMPTS);
        self.backoff.insert(DefragBackoff { times, until, retry_at, pod: self.pod.clone(), given_up })
    }

    /// Records that a recount was requested. The next probe shows the result.
    pub fn recount_asked(&mut self, now: Time) {
        self.not_before = now + MAX_PROBE_AGE;
    }

    /// Records that a snapshot was interrupted after the compaction to this revision.
    pub fn snapshot_interrupted(&mut self, compacted: u64) {
        self.interrupted_at = Some(compacted);
    }

    /// Records that the alarm was disarmed.
    pub fn alarm_ended(&mut self, now: Time) {
        self.not_before = now + MAX_PROBE_AGE;
        self.interrupted_at = None;
        self.had_turn.clear();
        self.backoff.take_if(|backoff| backoff.given_up.is_some());
    }
}

/// The next status write and the next call.
pub fn next(view: &DefragQueue, s: &ClusterSituation, memory: &DefragMemory) -> DefragDecision {
    let (mut status, mut requested) = (None, None);
    for defrag in &view.defrags {
        let older = view.defrags.first().filter(|first| first.uid != defrag.uid);
        let (progress, next) = progress_of(defrag, older, s, memory);
        if progress != defrag.status {
            status = Some((defrag.uid.clone(), progress));
            break;
        }
        if let (Some(m), Ok(rule)) = (next, &defrag.rule) {
            requested = Some(ask(m, rule.threshold(m.quota()), Some(defrag.uid.clone())));
        }
    }
    // The last outcome is written to the status before the next member begins.
    DefragDecision { action: nospace_action(s, memory).or(requested.filter(|_| status.is_none())), status }
}

fn ask(m: &MemberFacts, threshold: DefragThreshold, of: Option<Uid>) -> DefragAction {
    let change = Change::Defragment { peer_url: m.member.peer_url.clone(), threshold };
    DefragAction::Defragment { member: m.member.name.clone(), change, of }
}

/// The next step against the alarm. It comes before every EtcdDefrag, because no client can write.
fn nospace_action(s: &ClusterSituation, memory: &DefragMemory) -> Option<DefragAction> {
    let stopped = is_halted(s) || quorum_loss::active(s).is_some();
    let busy = s.members.iter().any(|m| m.defragmenting);
    if stopped || busy || s.cluster.deleting || s.now < memory.not_before {
        return None;
    }
    let interrupt =
        || s.snapshot.clone().filter(|_| !s.has_alarm(Alarm::Corrupt)).map(DefragAction::InterruptSnapshot);
    let Some(remedy) = nospace::remedy(s) else { return before_alarm(s, memory) };
    match remedy {
        NospaceStep::EndAlarm => Some(DefragAction::EndAlarm),
        // Pages that were freed during a snapshot count as in use until it ends. During the alarm, only a compaction frees any.
        NospaceStep::Recount => {
            interrupt().filter(|_| memory.interrupted_at != Some(s.compacted)).or(Some(DefragAction::Recount))
        }
        NospaceStep::Defragment(_) if awaits_restarted(s) => None,
        // The backoff ends when less data is in use, which only a recount shows.
        NospaceStep::Defragment(m) if memory.backoff.as_ref().is_some_and(|backoff| backoff.holds(s, m)) => {
            Some(DefragAction::Recount)
        }
        NospaceStep::Defragment(_) if s.snapshot.is_some() => interrupt(),
        NospaceStep::Defragment(m) => {
            let size = nospace::room(s, m);
            Some(ask(m, DefragThreshold { min_free_space: u64::MAX, size, min_reclaim: 1 }, None))
        }
    }
}

/// Defragments the members whose scattered pages are about to raise the alarm. Only one member's file is measured, so each
/// voter gets a turn, the leader last. The guard skips a member without free pages.
fn before_alarm(s: &ClusterSituation, memory: &DefragMemory) -> Option<DefragAction> {
    let has_begun = !memory.had_turn.is_empty();
    let is_due = (s.compaction == Compaction::Scattered || has_begun) && !s.has_alarm(Alarm::NoSpace);
    let quota = compaction::limits(s).filter(|_| is_due && obstacle(s).is_none())?.quota;
    let remaining = s.voters().filter(|m| s.is_leader(m) || !memory.had_turn.contains(&m.member.name));
    let m = remaining.min_by_key(|m| (s.is_leader(m), &m.member.name))?;
    let is_held = memory.backoff.as_ref().is_some_and(|backoff| backoff.holds(s, m));
    // An action hides what the cluster waits for.
    let is_at_rest = s.voters().all(|m| m.probe.serves() && !health::has_crashed(s, m))
        && !matches!(cluster::next(s), ClusterDecision::Act(_));
    let is_safe = is_at_rest && nospace::no_room_to_defragment(m).is_none();
    let threshold = DefragThreshold { min_free_space: quota / 20, size: quota, min_reclaim: quota / 20 };
    (is_safe && !is_held).then(|| ask(m, threshold, None))
}

/// The status of an EtcdDefrag, and the next member to defragment.
fn progress_of<'a>(
    defrag: &DefragView,
    older: Option<&DefragView>,
    s: &'a ClusterSituation,
    memory: &DefragMemory,
) -> (Progress, Option<&'a MemberFacts>) {
    let busy = s.members.iter().find(|m| m.defragmenting).filter(|_| older.is_none());
    let members = member_entries(defrag, busy.is_some(), s, memory);
    let has = |outcome: fn(&MemberOutcome) -> bool| {
        members.iter().filter(|entry| entry.outcome.as_ref().is_some_and(outcome)).count()
    };
    let phase = if members.is_empty() { Phase::Pending } else { Phase::Running };
    let report = |phase, reason, message: String| {
        (Progress { phase, reason: Some(reason), message, members: members.clone() }, None)
    };
    if let Err(why) = &defrag.rule {
        let message = format!("{why}. Create the EtcdDefrag again with another rule");
        return report(Phase::Failed, Reason::InvalidSpec, message);
    }
    let failed = members.iter().find_map(|entry| match &entry.outcome {
        Some(MemberOutcome::Failed { why, .. }) => Some((&entry.name, why)),
        _ => None,
    });
    if let Some((name, why)) = failed {
        let message = format!(
            "member {name} was not defragmented: {why}. The remaining members are skipped. Check the member's Pod, then create the EtcdDefrag again"
        );
        return report(Phase::Failed, Reason::DefragFailed, message);
    }
    if let Some(older) = older {
        let message = format!("EtcdDefrag {} of this cluster goes first", older.name);
        return report(phase, Reason::AnotherDefragFirst, message);
    }
    if let Some(m) = busy {
        let message =
            format!("member {} is being defragmented and answers nothing until that is done", m.member.name);
        return report(phase, Reason::Defragmenting, message);
    }
    let mut remaining = s.voters().filter(|m| !is_done(&members, m)).peekable();
    if remaining.peek().is_none() && !members.is_empty() {
        let done = has(|outcome| matches!(outcome, MemberOutcome::Defragmented { .. }));
        let message = format!(
            "{done} of {} members were defragmented: {} MiB reclaimed",
            members.len(),
            reclaimed_mib(&members)
        );
        return report(Phase::Complete, Reason::Defragmented, message);
    }
    if let Some((reason, message)) = obstacle(s).map(|obstacle| obstacle.notice(s)) {
        return report(phase, reason, message);
    }
    let next = remaining.min_by_key(|m| (s.is_leader(m), m.member.created, m.member.name.clone()));
    // After each defragmentation a member needs a moment to serve again. That is not worth a status write.
    let next = next.filter(|_| s.voters().all(|m| m.probe.serves()));
    if let Some(m) = next.filter(|m| defrag.selects(m))
        && let Some(why) = defrag.find_lack_of_room(m)
    {
        let message =
            format!("member {} was not defragmented: {why}, then create the EtcdDefrag again", m.member.name);
        return report(Phase::Failed, Reason::DefragFailed, message);
    }
    let (reason, message) = match memory.waits {
        Some(reason) => (reason, changes(reason)),
        None if defrag.status.members == members => return (defrag.status.clone(), next),
        None => {
            let message = format!("{} of {} members are done", has(|_| true), members.len());
            (Reason::Defragmenting, message)
        }
    };
    (Progress { phase, reason: Some(reason), message, members }, next)
}

/// The entries of every voter, and of former voters that have an outcome. Empty until the first member begins.
fn member_entries(
    defrag: &DefragView,
    begins: bool,
    s: &ClusterSituation,
    memory: &DefragMemory,
) -> Vec<MemberDefrag> {
    let ended = memory.ended.as_ref().filter(|(of, _)| *of == defrag.uid).map(|(_, entry)| entry);
    if !begins && ended.is_none() && defrag.status.members.is_empty() {
        return Vec::new();
    }
    let votes = |name: &MemberName| s.voters().any(|m| m.member.name == *name);
    let mut entries = defrag.status.members.clone();
    entries.retain(|entry| entry.outcome.is_some() || votes(&entry.name));
    for m in s.voters() {
        if entries.iter().all(|entry| entry.name != m.member.name) {
            entries.push(MemberDefrag { name: m.member.name.clone(), was_leader: false, outcome: None });
        }
    }
    for entry in entries.iter_mut().filter(|entry| entry.outcome.is_none()) {
        if let Some(ended) = ended.filter(|ended| ended.name == entry.name) {
            *entry = ended.clone();
        }
    }
    entries
}

fn reclaimed_mib(entries: &[MemberDefrag]) -> u64 {
    let bytes = entries.iter().map(|entry| match entry.outcome {
        Some(MemberOutcome::Defragmented { before, after: Some(after) }) => before.saturating_sub(after),
        _ => 0,
    });
    bytes.fold(0, u64::saturating_add) >> 20
}

fn changes(reason: Reason) -> String {
    format!(
        "the members are defragmented when all of them serve and nothing else changes. Waiting because of {reason}"
    )
}

/// Why no member can be defragmented now.
enum Obstacle<'a> {
    NotFormed,
    Paused,
    Snapshot(&'a str),
    Halt(Halt<'a>),
    Change(Reason),
    VoterDown(&'a MemberName),
}

impl Obstacle<'_> {
    fn notice(self, s: &ClusterSituation) -> (Reason, String) {
        match self {
            Self::NotFormed => {
                (Reason::NotFormed, "the cluster has not formed. Defragmentation waits for it".into())
            }
            Self::Paused => (
                Reason::Paused,
                "the cluster is scaled to zero. Defragmentation starts after you raise replicas".into(),
            ),
            Self::Snapshot(snapshot) => (
                Reason::SnapshotRunning,
                format!("EtcdSnapshot {snapshot} is being taken. Defragmentation starts after the snapshot"),
            ),
            Self::Halt(halt) => halt.notice(s),
            Self::Change(reason) => (reason, changes(reason)),
            Self::VoterDown(name) => (
                Reason::VoterNotServing,
                format!("member {name} does not serve. Defragmentation starts when all members serve"),
            ),
        }
    }
}

fn obstacle(s: &ClusterSituation) -> Option<Obstacle<'_>> {
    if !s.is_formed() {
        return Some(Obstacle::NotFormed);
    }
    if pause::is_paused(s) {
        return Some(Obstacle::Paused);
    }
    if let Some(snapshot) = &s.snapshot {
        return Some(Obstacle::Snapshot(snapshot));
    }
    if let Some(halt) = halts(s).next() {
        return Some(Obstacle::Halt(halt));
    }
    match cluster::next(s) {
        // Reported below, with a name.
        ClusterDecision::Wait(Wait::MembersUnhealthy | Wait::NotKnownYet | Wait::InProgress) => {}
        // Authentication that cannot be enabled yet changes no member.
        ClusterDecision::Wait(Wait::AuthCredentialsUnusable) => {}
        ClusterDecision::Wait(wait) => return Some(Obstacle::Change(wait.reason())),
        _ => {}
    }
    let is_probed = |m: &MemberFacts| !matches!(m.probe, Probe::Unknown { .. });
    let down = |m: &&MemberFacts| s.is_voter(m) && (m.is_down() || (is_probed(m) && !m.probe.serves()));
    // A defragmentation would stop writes now, and will not once a further voter has joined.
    let grows = || s.grows_first().then_some(Obstacle::Change(Reason::MemberJoining));
    let restarts = || s.restarting().map(|_| Obstacle::Change(Reason::RollingUpdate));
    s.members.iter().find(down).map(|m| Obstacle::VoterDown(&m.member.name)).or_else(grows).or_else(restarts)
}
