//! The five rules of a rollout. They see only the types of this file, so `tests/policy` can try them in every situation.

use self::{Revision::*, RolloutPhase::*, State::*};

/// Which settings a member has, of those that can be taken back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Revision {
    /// What the spec asks for.
    Target,
    /// What all members had before.
    LastGood,
    /// An earlier edit.
    Abandoned,
}

/// In the order of updates. A member that has a node shows at once whether the target works.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum State {
    /// It still works in its previous Pod, and its restart is permitted.
    Permitted,
    /// etcd exits, finds no leader, or has failed to serve.
    Failing,
    /// No quorum counts on it: etcd does not run, or does not answer.
    Down,
    /// It is down, and no revision would help.
    Lost,
    /// It may be serving, and has not been healthy for long enough.
    Starting,
    /// It serves, and has done so for long enough.
    Ready,
}

/// One member.
#[derive(Debug, Clone, Copy)]
pub struct Member {
    /// Its revision.
    pub revision: Revision,
    /// Its state.
    pub state: State,
    /// Whether waiting has gone on for long enough to try another revision. A member that serves can fail by a broken link.
    pub failed: bool,
    /// Whether etcd runs with this revision.
    pub started: bool,
    /// Whether it needs a new Pod whatever its revision: for a requested restart, a quota or certificates.
    pub stale: bool,
    /// Whether it is to become a further voter.
    pub joining: bool,
    /// Whether it serves under the NOSPACE alarm, which its restart may end.
    pub full: bool,
    /// Whether it worked until the operator restarted it, and is not back yet.
    pub restarted: bool,
    /// Whether a hold says "not yet".
    pub held: bool,
}

/// How far the rollout is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RolloutPhase {
    /// There is nothing to go back to.
    Proved,
    /// No member has failed with the target yet.
    FirstAttempt,
    /// A member has failed with the target, and the backoff runs.
    Paused,
    /// The backoff is over, and the pause is not.
    RetryDue,
    /// The target is tried again.
    Retry,
}

/// All that the rules see.
#[derive(Debug, Clone, Copy)]
pub struct Rollout<'a> {
    /// Among equals, the first goes first.
    pub members: &'a [Member],
    /// The phase.
    pub phase: RolloutPhase,
    /// Whether a majority of the voters serve.
    pub has_quorum: bool,
    /// Whether there are more voters than a quorum.
    pub has_spare: bool,
    /// Whether a voter may restart now at no cost: there is a spare one, and the maintenance window is open.
    pub can_spare: bool,
}

/// What happens next. Numbers are indices of members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// The member gets a new Pod: with the last good revision during a pause, and otherwise with the target.
    Update(usize),
    /// The stale member gets a new Pod, and keeps its revision.
    Restart(usize),
    /// The member's failure pauses the rollout.
    Pause(usize),
    /// The pause ends.
    Resume,
}

/// The next step. None if there is nothing to do, or the rollout waits.
pub fn decide(rollout: Rollout<'_>) -> Option<Step> {
    let Rollout { members, phase, has_quorum, has_spare, can_spare } = rollout;
    let any = |test: &dyn Fn(&Member) -> bool| members.iter().any(test);
    let unready = members.iter().filter(|m| !m.joining && m.state != Ready).count();
    let (paused, is_new) = (matches!(phase, Paused | RetryDue), matches!(phase, FirstAttempt | Retry));
    let has_started = any(&|m| m.revision == Target && m.started);
    let is_down = |m: &Member| matches!(m.state, Failing | Down | Lost);

    // 1. A member that fails with a new target pauses the rollout. If the others' revision may be its trouble, they try first.
    let may_cure = |m: &Member, other: &Member| other.full || (m.started && other.started && !has_quorum);
    let waits = |m: &Member| any(&|other| other.revision != Target && may_cure(m, other));
    let is_excused = |m: &Member| (m.joining && can_spare) || (!m.restarted && waits(m));
    let pauses = |m: &Member| is_new && m.failed && m.revision == Target && !is_excused(m);

    // 2. During a pause, failed members go back. The others keep what they have, if they have anything to keep.
    let is_idle = |m: &Member| m.state == Permitted && !m.started;
    let leaves = |m: &Member| m.failed || is_idle(m) || (is_down(m) && m.revision == Abandoned);
    let wanted = if paused { LastGood } else { Target };
    let is_outdated = |m: &Member| m.revision != wanted && (!paused || leaves(m));

    // 3. A pause ends when an attempt costs no write: a voter can be spared, or going back has not helped.
    let is_full = any(&|m| m.full) && !any(&|m| !matches!(m.state, Ready | Lost));
    let is_in_vain = any(&|m| m.failed && m.revision == LastGood && (!m.joining || has_started));
    let is_free = (can_spare && unready == 0) || is_full || is_in_vain;
    let is_over = phase == RetryDue || (paused && !has_quorum);
    let resumes = is_over && is_free && !any(&|m| m.failed && m.revision != LastGood && m.state != Ready);

    // 4. A member is updated if it has failed, if it is down anyway, or if it can be spared. Going back gets its time.
    let has_failed = any(&|m| m.failed && !m.joining);
    let may_stop = |m: &Member| match m.state {
        Permitted => true,
        Starting | Ready if m.full => !any(&|other| other.restarted && !other.failed),
        Ready if m.failed => unready == 0 && (has_spare || !paused || m.stale),
        Ready => unready == 0 && !has_failed,
        Starting => unready == usize::from(!m.joining) && !has_failed,
        Failing | Down | Lost => leaves(m) || m.stale || phase != Retry,
    };

    // 5. Until etcd has started with a new target, only one voter has it. A permit is not used beside a voter that is down.
    let tries = |m: &Member| m.revision == Target && !m.joining && !matches!(m.state, Lost | Permitted);
    let may_get = |m: &Member| !is_new || has_started || !any(&tries) || m.revision == Target || m.full;

    // An abandoned Pod that has not started is the least loss. Retries take turns, because the fault may be one member's.
    let is_dead_end = |m: &Member| m.revision == Abandoned && m.state == Down;
    let rank = |m: &Member| if phase == Retry { Down } else { m.state };
    let is_due = |m: &Member| (m.stale || is_outdated(m)) && may_stop(m) && may_get(m) && !m.held;
    let due = members.iter().enumerate().filter(|(_, m)| is_due(m));
    let step = |(n, m)| if is_outdated(m) { Step::Update(n) } else { Step::Restart(n) };
    let next = due.min_by_key(|(_, m)| (!is_dead_end(m), m.revision != Abandoned, rank(m))).map(step);
    members.iter().position(pauses).map(Step::Pause).or(next).or(resumes.then_some(Step::Resume))
}
