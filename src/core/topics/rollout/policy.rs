//! The rules of a rollout: which member gets a new Pod next, and when the rollout pauses and resumes.
//!
//! An updated member gets the target, or during a pause the last good revision. No rule guesses which of the two is right. A
//! member keeps its revision until it has [failed](State::Failed) with it, which takes seconds in an outage and minutes otherwise
//! (see `evidence/patience.rs`). Then it tries the other one. So in an outage the rollout pauses and resumes in turn, until a quorum
//! runs. Otherwise a working member restarts for a target that has failed only if [`Rollout::may_retry`].

use self::{Phase::*, Revision::*, State::*, Symptom::*};

/// Which settings a member's spec has, of those that can be taken back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Revision {
    /// What the EtcdCluster asks for.
    Target,
    /// What all members had before.
    LastGood,
    /// An earlier edit.
    Abandoned,
}

/// What is known about a member with its revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// It has served for `minReadySeconds`, is linked to its peers, and has not crashed lately with new settings.
    Healthy,
    /// etcd runs, and the member is not healthy yet. A learner stays in this state.
    Starting,
    /// It serves, but a link or an injected container has stayed broken since it got new settings. That counts as a failure.
    Impaired(Symptom),
    /// Its restart is permitted, and it still works in its previous Pod.
    Permitted {
        /// Whether that Pod has another revision.
        changes_revision: bool,
    },
    /// Likewise, but the API server would refuse its next Pod. That counts as a failure.
    Refused,
    /// It was to go back, but serves in its previous Pod after all, and its restart would stop writes or be refused.
    CameBack,
    /// It may still be serving: its Pod is terminating, or has not been probed.
    Unknown,
    /// It does not serve, and may yet do so.
    Down(Symptom),
    /// It does not serve, and its time with this revision is up.
    Failed(Symptom),
    /// It does not serve, and no revision would help: its data is gone, or its Pod does not terminate.
    Lost,
}

/// How a member's trouble shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Symptom {
    /// etcd exits.
    Crashes,
    /// etcd runs, and lacks a leader or a link.
    Runs,
    /// The API server refuses the Pod, or an injected container fails. Only this may come from labels and annotations.
    Admission,
    /// The anti-affinity of other Pods keeps the Pod from every node.
    KeptOut,
    /// The Pod waits for anything else.
    Pending,
}

/// One member.
#[derive(Debug, Clone, Copy)]
pub(super) struct Member {
    pub revision: Revision,
    pub state: State,
    /// Whether it is to become a further voter. All other members are called voters here.
    pub joining: bool,
    /// Whether it needs a new Pod whatever its revision: for a requested restart, a quota or certificates.
    pub stale: bool,
    /// Whether its restart cannot wait for the maintenance window, and another revision must.
    pub keeps_revision: bool,
    /// Whether it works under the NOSPACE alarm, which its restart may end.
    pub full: bool,
    /// Whether the operator has restarted it while it worked, and it is not back yet.
    pub restarted: bool,
    /// Whether etcd has crashed in it in the last ten minutes, with new settings.
    pub crashed: bool,
    /// Whether it was adopted, and etcd has not answered in it since.
    pub unconfirmed: bool,
    /// Whether it keeps a Pod that is older than its spec, without a permit.
    pub withdrawn: bool,
    /// Whether a check in `holds.rs` says "not yet".
    pub held: bool,
}

/// How far the rollout is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// The target is the last good revision.
    Proved,
    /// The target is new, and no last good revision is known.
    NoWayBack,
    /// The target is new, and no member has failed with it.
    FirstAttempt,
    /// A member has failed with the target.
    Paused(Pause),
    /// The target is tried again.
    Retry,
    /// During a pause, the user has changed the revision or requested a restart, or nothing is left to take back.
    Superseded,
}

/// What matters for the end of a pause.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Pause {
    /// The member that has failed, unless it is leaving or gone.
    pub by: Option<usize>,
    /// Whether the last good revision has yet to be tried with the other labels and annotations, the old or the new ones.
    pub has_other_metadata: bool,
    /// Whether the new labels and annotations were blamed, and a Pod that has them works.
    pub clears_metadata: bool,
    /// Whether a restore in place is pending. Its first member gets the last good revision, and a retry would discard that member.
    pub restores: bool,
}

/// What clients get. Anything but `Writes` is an outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Service {
    Writes,
    /// The NOSPACE alarm.
    ReadsOnly,
    /// Injected containers keep all voters out of the Service.
    Unreachable,
    NoQuorum,
}

/// All that the rules see.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rollout<'a> {
    /// Members that are down come first, in the order of their turns. The leader comes last.
    pub members: &'a [Member],
    pub phase: Phase,
    pub service: Service,
    /// Whether there are more voters than a quorum: three or more.
    pub has_spare: bool,
    /// Whether a healthy voter may be restarted for the target. False outside the maintenance window. Also false in the first
    /// attempt of an edit that changes only labels and annotations.
    pub may_restart: bool,
    /// Whether the backoff after the last failure has passed.
    pub backoff_is_over: bool,
    /// Whether a retry may cost a working member: `trial.rs` has found it due, or a user has asked for it.
    pub may_retry: bool,
    pub has_broken_link: bool,
}

/// What happens next. Numbers are indices of members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Decision {
    Step(Step),
    /// The members that need a new Pod, each with what it waits for. Empty if nothing is to do before the next retry.
    Wait(Vec<(usize, Wait)>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// The member gets a new Pod: with the last good revision during a pause, and otherwise with the target.
    Update(usize),
    /// The stale member gets a new Pod, and keeps its revision.
    Restart(usize),
    /// The member's failure pauses the rollout.
    Pause(usize),
    /// An outage has ended the pause, and the last good revision serves after all.
    PauseAgain,
    /// Members that go back get the other labels and annotations.
    SwapMetadata,
    /// The pause ends, and a retry begins.
    Resume,
    /// The pause ends for another spec, or on request.
    StartOver,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    /// See [`Member::held`].
    Held,
    /// This member is not healthy.
    NotHealthy(usize),
    /// This voter has the target, and etcd has yet to start with it anywhere.
    Untried(usize),
    /// The member has not failed with its revision, and may yet serve with it.
    KeepsItsTurn,
    /// The quorum needs the member.
    Needed,
    /// The target has failed, and nothing shows that it would work now.
    NoEvidence,
}

/// The first of these rules that applies decides.
pub(super) fn decide(rollout: Rollout<'_>) -> Decision {
    let step = (rollout.start_over())
        .or_else(|| rollout.pause_for_a_failure())
        .or_else(|| rollout.pause_without_evidence())
        .or_else(|| rollout.resume_after_a_false_alarm())
        .or_else(|| rollout.swap_metadata())
        .or_else(|| rollout.renew_a_pod())
        .or_else(|| rollout.resume_for_a_retry());
    step.map_or_else(|| Decision::Wait(rollout.list_waits()), Decision::Step)
}

impl Member {
    fn has_failed(&self) -> bool {
        matches!(self.state, Failed(_) | Impaired(_) | Refused)
    }

    /// Whether no restart has given it the target.
    fn is_untried(&self) -> bool {
        self.revision == LastGood || self.withdrawn
    }

    /// Whether etcd runs with the member's revision.
    fn has_started(&self) -> bool {
        let keeps_revision = self.state == Permitted { changes_revision: false };
        keeps_revision || matches!(self.state, Healthy | Starting | Impaired(_) | Down(Runs) | Failed(Runs))
    }
}

/// When the rollout pauses and resumes.
impl Rollout<'_> {
    /// What has failed with one spec says nothing about another.
    fn start_over(&self) -> Option<Step> {
        (self.phase == Superseded).then_some(Step::StartOver)
    }

    /// A member that fails with a new target may do better with the last good revision. A member that has come back gets the
    /// target first, or it would end that pause at once.
    fn pause_for_a_failure(&self) -> Option<Step> {
        if self.members.iter().any(|m| m.state == CameBack && !m.held) {
            return None;
        }
        let is_new = matches!(self.phase, FirstAttempt | Retry);
        let pauses = |m: &Member| is_new && m.revision == Target && m.has_failed() && !self.is_excused(m);
        self.members.iter().position(pauses).map(Step::Pause)
    }

    /// A retry that began for a member that was down ends when that member is back.
    fn pause_without_evidence(&self) -> Option<Step> {
        let is_back = |m: &Member| m.is_untried() && matches!(m.state, Healthy | Starting);
        (self.lacks_evidence() && self.members.iter().all(is_back)).then_some(Step::PauseAgain)
    }

    /// Whether no voter has the target in a retry, and nothing warrants a restart for it.
    fn lacks_evidence(&self) -> bool {
        let is_untried = self.voters().all(|(_, m)| m.is_untried());
        self.phase == Retry && self.service == Service::Writes && !self.may_retry && is_untried
    }

    /// Whether the target gets another chance before this member's failure counts.
    fn is_excused(&self, m: &Member) -> bool {
        // It serves, and is about to try the target in a new Pod. Going back instead could stop writes for nothing.
        if matches!(m.state, Impaired(_)) && m.stale && !m.held && !self.has_spare {
            return true;
        }
        let lacks_target =
            |other: &&Member| other.revision != Target || other.state == Permitted { changes_revision: true };
        let mut outdated = self.members.iter().filter(lacks_target);
        // The voters' old Pods may take the room that a new member needs. So a voter tries the target, unless the joiner has crashed with it.
        if m.joining
            && !m.crashed
            && !self.lacks_evidence()
            && ((self.has_spare && self.may_restart)
                || (m.state == Failed(KeptOut) && outdated.next().is_some()))
        {
            return true;
        }
        // A member that was down before its update is excused in two cases. Under NOSPACE, the others can end the alarm without it.
        // Without a quorum, running voters may reject each other because their revisions differ.
        let may_reject = |other: &Member| {
            self.service == Service::NoQuorum && m.has_started() && other.has_started() && !other.joining
        };
        !m.restarted && outdated.any(|other| other.full || may_reject(other))
    }

    /// The member that paused the rollout was only slow, and works before it has gone back. Or the blamed labels work.
    fn resume_after_a_false_alarm(&self) -> Option<Step> {
        let pause = self.pause().filter(|pause| !pause.restores)?;
        let by = pause.by.and_then(|n| self.members.get(n));
        let is_healthy =
            by.is_some_and(|m| m.state == Healthy && m.revision == Target) && !self.has_broken_link;
        let has_come_back = self.members.iter().any(|m| m.state == CameBack);
        (is_healthy || has_come_back || pause.clears_metadata).then_some(Step::Resume)
    }

    /// Admission may depend on a label or an annotation, whichever settings the Pod has.
    fn swap_metadata(&self) -> Option<Step> {
        let is_stopped = |m: &Member| matches!(m.state, Failed(Admission) | Impaired(Admission) | Refused);
        let fails = self.members.iter().any(|m| m.revision == LastGood && is_stopped(m));
        (self.pause()?.has_other_metadata && fails).then_some(Step::SwapMetadata)
    }

    /// The target is tried again once all members that are down with it have gone back. An outage waits for no backoff.
    fn resume_for_a_retry(&self) -> Option<Step> {
        self.pause().filter(|pause| !pause.restores)?;
        let is_due = match self.service {
            Service::NoQuorum | Service::Unreachable => self.last_good_fails_too(),
            Service::ReadsOnly if self.members.iter().any(|m| m.full && m.revision != Target) => {
                self.may_restart && self.is_at_rest()
            }
            _ => {
                (self.backoff_is_over && self.last_good_fails_too())
                    || (self.may_retry && self.can_stop_a_voter())
            }
        };
        let is_going_back = |m: &Member| matches!(m.state, Failed(_) | Refused) && m.revision != LastGood;
        (is_due && !self.members.iter().any(is_going_back)).then_some(Step::Resume)
    }

    /// Such a member has nothing to lose by a retry.
    fn last_good_fails_too(&self) -> bool {
        self.members.iter().any(|m| m.revision == LastGood && m.has_failed())
    }

    /// Whether no restart is under way. Under NOSPACE a retry costs no write, and needs no absent member.
    fn is_at_rest(&self) -> bool {
        self.members
            .iter()
            .all(|m| m.has_failed() || (matches!(m.state, Healthy | Down(_) | Lost) && !m.restarted))
    }

    /// With one or two voters, a retry stops writes. So it waits for a member that is joining.
    fn can_stop_a_voter(&self) -> bool {
        let grows = !self.has_spare && self.members.iter().any(|m| m.joining);
        self.may_restart && !grows && self.voters().all(|(_, m)| m.state == Healthy)
    }

    fn pause(&self) -> Option<Pause> {
        if let Paused(pause) = self.phase { Some(pause) } else { None }
    }
}

/// Which member gets a new Pod.
impl Rollout<'_> {
    /// Of the members that need a new Pod and wait for nothing, the one of the lowest rank gets it.
    fn renew_a_pod(&self) -> Option<Step> {
        let due = self.in_need().filter(|(n, m)| self.find_wait(*n, m).is_none());
        let (n, m) = due.min_by_key(|(_, m)| self.rank(m))?;
        Some(if self.must_leave_its_revision(m) { Step::Update(n) } else { Step::Restart(n) })
    }

    fn in_need(&self) -> impl Iterator<Item = (usize, &Member)> {
        self.members.iter().enumerate().filter(|(_, m)| m.stale || self.must_leave_its_revision(m))
    }

    /// Without a pause, every member needs the target. In a pause, a member goes back unless it works, or may yet work, with its revision.
    fn must_leave_its_revision(&self, m: &Member) -> bool {
        if m.keeps_revision || self.pause().is_none() {
            return m.revision != Target && !m.keeps_revision;
        }
        let is_untried = m.state == Permitted { changes_revision: true };
        let is_in_vain = m.revision == Abandoned && matches!(m.state, Down(_) | Lost);
        m.revision != LastGood && (m.has_failed() || is_untried || is_in_vain || self.shares_the_failure(m))
    }

    /// Adopted voters all start with the target. Once a quorum has gone back, the others need not each wait to fail.
    fn shares_the_failure(&self, m: &Member) -> bool {
        let by = self.pause().and_then(|pause| self.members.get(pause.by?));
        let has_gone_back = by.is_some_and(|by| by.revision == LastGood && by.state == Healthy);
        has_gone_back && m.state == Down(Pending) && m.unconfirmed && !self.target_has_started()
    }

    /// Abandoned revisions go first, and among them the Pods that have not started. Then comes the member that is the least loss,
    /// or shows soonest whether the target works. In a retry members take turns instead, because the fault may be one member's.
    fn rank(&self, m: &Member) -> (bool, bool, u8) {
        let by_state = match m.state {
            Permitted { .. } | Refused | CameBack => 0,
            Down(Crashes | Runs) | Failed(Crashes | Runs) => 1,
            Down(_) | Failed(_) => 2,
            Lost => 3,
            Starting | Unknown => 4,
            Healthy | Impaired(_) => 5,
        };
        let is_abandoned = m.revision == Abandoned;
        (!(is_abandoned && by_state == 2), !is_abandoned, if self.phase == Retry { 0 } else { by_state })
    }

    fn list_waits(&self) -> Vec<(usize, Wait)> {
        self.in_need().filter_map(|(n, m)| Some((n, self.find_wait(n, m)?))).collect()
    }

    fn find_wait(&self, n: usize, m: &Member) -> Option<Wait> {
        let for_its_pod = || match m.state {
            Permitted { .. } | Refused | CameBack | Failed(_) | Lost => None,
            Down(_) => self.await_its_turn(m),
            _ if m.full => self.await_restarted_voter(),
            Impaired(_) => self.await_serving_voters(n, m),
            Healthy | Starting | Unknown => self.await_evidence().or_else(|| self.await_healthy_voters(n)),
        };
        m.held.then_some(Wait::Held).or_else(for_its_pod).or_else(|| self.await_first_start(m))
    }

    /// A member that is down takes a fresh edit at once, because the edit may be its cure. In a retry, a member with the last good
    /// revision waits until it has failed. It does not wait if a quorum serves and etcd has started with the target.
    ///
    /// If admission stops the last good revision on two members, the failure of one counts for both. Otherwise the member that fails
    /// sooner would get every turn.
    fn await_its_turn(&self, m: &Member) -> Option<Wait> {
        let has_gone_back = self.phase == Retry && m.revision == LastGood && !m.stale;
        // Without a quorum a joiner never counts as failed, and its promotion may be unrecorded.
        let target_works = (self.service != Service::NoQuorum || m.joining) && self.target_has_started();
        let is_stopped = |other: &Member| other.revision == LastGood && other.state == Failed(Admission);
        let is_in_vain = m.state == Down(Admission) && self.members.iter().any(is_stopped);
        (has_gone_back && !target_works && !is_in_vain).then_some(Wait::KeepsItsTurn)
    }

    /// Under NOSPACE a restart costs no write, so it waits for no absent member. It waits for the restart before it.
    fn await_restarted_voter(&self) -> Option<Wait> {
        self.members.iter().position(|other| other.restarted && !other.has_failed()).map(Wait::NotHealthy)
    }

    /// An impaired member may be what impairs the others. But it serves, so one or two voters do not stop writes only to go back.
    fn await_serving_voters(&self, n: usize, m: &Member) -> Option<Wait> {
        let only_goes_back = self.pause().is_some() && !m.stale;
        let is_needed = only_goes_back && !self.has_spare && self.service != Service::Unreachable;
        self.await_voters(n, |state| matches!(state, Healthy | Impaired(_)))
            .or(is_needed.then_some(Wait::Needed))
    }

    fn await_evidence(&self) -> Option<Wait> {
        self.lacks_evidence().then_some(Wait::NoEvidence)
    }

    /// A member that may be serving restarts only while all other voters are healthy, and no other member has crashed with the target.
    fn await_healthy_voters(&self, n: usize) -> Option<Wait> {
        let warns = |(other, m): &(usize, &Member)| *other != n && m.crashed && m.revision == Target;
        let crashed = self.members.iter().enumerate().find(warns).map(|(other, _)| Wait::NotHealthy(other));
        self.await_voters(n, |state| state == Healthy).or(crashed)
    }

    fn await_voters(&self, n: usize, is_fit: impl Fn(State) -> bool) -> Option<Wait> {
        let unfit = self.voters().filter(|(other, m)| *other != n && !is_fit(m.state));
        unfit.min_by_key(|(_, m)| !m.restarted).map(|(other, _)| Wait::NotHealthy(other))
    }

    /// Until etcd has started with a new target, only one voter has it. So the last good revision stays in play on the others.
    fn await_first_start(&self, m: &Member) -> Option<Wait> {
        let is_new = matches!(self.phase, NoWayBack | FirstAttempt | Retry);
        if !is_new || m.revision == Target || m.full || m.keeps_revision || self.target_has_started() {
            return None;
        }
        let tries = |other: &Member| match other.state {
            Lost | Permitted { .. } | Refused | CameBack => false,
            // Without a last good revision it keeps the target, and would block the other voters for ever.
            Failed(_) if self.phase == NoWayBack => false,
            _ => other.revision == Target,
        };
        self.voters().find(|(_, other)| tries(other)).map(|(other, _)| Wait::Untried(other))
    }

    fn target_has_started(&self) -> bool {
        self.members.iter().any(|m| m.revision == Target && m.has_started())
    }

    fn voters(&self) -> impl Iterator<Item = (usize, &Member)> {
        self.members.iter().enumerate().filter(|(_, m)| !m.joining)
    }
}

#[cfg(test)]
mod tests;
