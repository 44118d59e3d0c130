//! A small world around the rollout policy. Times are minutes, and revisions are numbers.

use etcd_operator_core::topics::rollout::policy::{
    self, Member, Revision, Rollout, RolloutPhase, State, Step,
};

/// Stands for `pendingTimeoutSeconds`. It is shorter than the default, to keep the search small.
const PENDING_TIMEOUT: u8 = 6;
const LONGEST_BACKOFF: u8 = 4;
const MEMBERS: usize = 6;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Flaw {
    None,
    /// No node, or no image. It also ends running Pods, as the deletion of a node pool does.
    NoStart,
    Crashes,
    /// etcd runs, and no peer accepts it.
    Rejected,
    /// etcd runs, and only peers with the same revision accept it.
    Apart,
    /// etcd serves, and a link to it is broken.
    BreaksLink,
    /// While a voter has it, no further member gets a Pod, as with an anti-affinity or a ResourceQuota.
    Crowds,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Event {
    Edit(Flaw),
    Revert,
    /// A revision stops or resumes working.
    Flaw(u8, Flaw),
    /// A voter's node leaves or returns.
    Node(usize),
    /// A voter's data is damaged or repaired.
    Data(usize),
    /// A voter begins or ceases to crash, whatever its revision.
    Volume(usize),
    /// The second voter's node has no room for the first revision any more.
    NoRoom,
    /// A hold keeps the first voter from being updated for some minutes.
    Hold,
    Window,
    /// A requested restart, or a larger quota.
    Restart,
    Join,
    /// The alarm lasts until every running voter has had that restart, or has an edit.
    NoSpace,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum Pod {
    Pending,
    Crashing,
    Leaderless,
    Serving,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Etcd {
    pub(crate) spec: u8,
    /// The revision of its Pod.
    pub(crate) runs: u8,
    pub(crate) pod: Pod,
    /// Since its Pod was created or changed its state.
    waited: u8,
    /// What the Pod still needs.
    setup: u8,
    pub(crate) permit: bool,
    /// Whether it served until the operator restarted it, and is not back.
    restarted: bool,
    pub(crate) stale: bool,
    away: bool,
    damaged: bool,
    crashes: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct World {
    all: [Etcd; MEMBERS],
    pub(crate) voters: usize,
    /// One more than `voters` if a member joins. It stays a learner.
    size: usize,
    pub(crate) target: u8,
    pub(crate) last_good: u8,
    /// The backoff that is left.
    pub(crate) pause: Option<u8>,
    attempts: u8,
    pub(crate) window_open: bool,
    pub(crate) requested: bool,
    pub(crate) alarm: bool,
    had_alarm: bool,
    no_room: bool,
    /// The minutes that are left of a hold.
    hold: u8,
    /// For how long no quorum has served.
    outage: Option<u8>,
    revisions: u8,
    pub(crate) flaws: [Flaw; 3],
    /// Whether etcd has ever started with each revision.
    started: [bool; 3],
    pod_takes: u8,
}

type Verdict = Result<(), &'static str>;

fn first_broken<const N: usize>(properties: [(bool, &'static str); N]) -> Verdict {
    properties.into_iter().find(|(is_broken, _)| *is_broken).map_or(Ok(()), |(_, why)| Err(why))
}

impl World {
    pub(crate) fn new(voters: usize, pod_takes: u8) -> Self {
        let member = Etcd {
            spec: 0,
            runs: 0,
            pod: Pod::Serving,
            waited: 1,
            setup: 0,
            permit: false,
            restarted: false,
            stale: false,
            away: false,
            damaged: false,
            crashes: false,
        };
        Self {
            all: [member; MEMBERS],
            voters,
            size: voters,
            target: 0,
            last_good: 0,
            pause: None,
            attempts: 0,
            window_open: true,
            requested: false,
            alarm: false,
            had_alarm: false,
            no_room: false,
            hold: 0,
            outage: None,
            revisions: 1,
            flaws: [Flaw::None; 3],
            started: [true, false, false],
            pod_takes,
        }
    }

    pub(crate) fn members(&self) -> &[Etcd] {
        &self.all[..self.size]
    }

    pub(crate) fn count_voters(&self, test: impl Fn(&Etcd) -> bool) -> usize {
        self.all[..self.voters].iter().filter(|m| test(m)).count()
    }

    fn quorum(&self) -> usize {
        self.voters / 2 + 1
    }

    pub(crate) fn flaw(&self, m: &Etcd) -> Flaw {
        self.flaws[usize::from(m.runs)]
    }

    pub(crate) fn takes_writes(&self) -> bool {
        self.outage.is_none() && !self.alarm
    }

    /// This world as it would be if all members had long had this revision.
    pub(crate) fn with(mut self, revision: u8) -> Self {
        for m in &mut self.all {
            (m.spec, m.runs, m.setup, m.permit, m.stale) = (revision, revision, 0, false, false);
        }
        self.observe();
        self
    }

    fn cannot_start(&self, i: usize) -> bool {
        let is_crowded = i == self.voters && self.count_voters(|m| self.flaw(m) == Flaw::Crowds) > 0;
        let lacks_room = self.no_room && i == 1 && self.all[i].runs == 0;
        self.all[i].away || lacks_room || self.flaw(&self.all[i]) == Flaw::NoStart || is_crowded
    }

    fn pod(&self, i: usize) -> Pod {
        let alone = |i: usize| match &self.all[i] {
            m if m.setup > 0 || self.cannot_start(i) => Pod::Pending,
            m if m.damaged || m.crashes || self.flaw(m) == Flaw::Crashes => Pod::Crashing,
            _ => Pod::Leaderless,
        };
        let accepts = |a: &Etcd, b: &Etcd| match self.flaw(a) {
            Flaw::Rejected => false,
            Flaw::Apart => a.runs == b.runs,
            _ => true,
        };
        let reaches = |other: &usize| {
            let (a, b) = (&self.all[i], &self.all[*other]);
            i == *other || (alone(*other) == Pod::Leaderless && accepts(a, b) && accepts(b, a))
        };
        match alone(i) {
            Pod::Leaderless if (0..self.voters).filter(reaches).count() >= self.quorum() => Pod::Serving,
            pod => pod,
        }
    }

    fn observe(&mut self) {
        for i in 0..self.size {
            let (pod, m) = (self.pod(i), &mut self.all[i]);
            if m.pod != pod {
                (m.pod, m.waited) = (pod, 0);
            }
            m.restarted &= pod != Pod::Serving || m.permit || m.waited == 0;
            self.started[usize::from(m.runs)] |= pod != Pod::Pending;
        }
        let has_quorum = self.count_voters(|m| m.pod == Pod::Serving) > 0;
        self.outage = if has_quorum { None } else { self.outage.or(Some(0)) };
        let is_full =
            |m: &Etcd| m.pod >= Pod::Leaderless && m.runs == 0 && (!self.requested || m.stale || m.permit);
        self.alarm &= !has_quorum || self.count_voters(is_full) > 0;
        if (0..self.voters).all(|i| self.is_healthy(i) && self.all[i].runs == self.target) {
            (self.last_good, self.pause, self.attempts) = (self.target, None, 0);
        }
    }

    pub(crate) fn is_healthy(&self, i: usize) -> bool {
        let m = &self.all[i];
        m.pod == Pod::Serving && m.waited > 0 && !m.permit && !self.has_failed(i)
    }

    /// Follows `evidence/state.rs`.
    fn has_failed(&self, i: usize) -> bool {
        let m = &self.all[i];
        let runs = |other: &Etcd| other.pod >= Pod::Leaderless;
        let is_needed = || {
            let is_tried = !self.members().iter().any(|other| runs(other) && other.runs == m.runs);
            let running = self.count_voters(runs);
            (m.restarted || is_tried)
                && m.runs != self.last_good
                && !self.alarm
                && running < self.quorum()
                && running + 1 < self.voters
        };
        let limit = match m.pod {
            _ if m.damaged || m.permit => return false,
            Pod::Serving if self.flaw(m) != Flaw::BreaksLink || m.runs == self.last_good => return false,
            Pod::Serving if self.voters == 1 => return false,
            Pod::Leaderless if self.count_voters(runs) < self.quorum() => return false,
            Pod::Pending if !is_needed() => PENDING_TIMEOUT,
            Pod::Pending => self.outage.unwrap_or(0).saturating_sub(m.waited).clamp(1, PENDING_TIMEOUT),
            _ => 1,
        };
        m.waited >= limit
    }

    fn phase(&self) -> RolloutPhase {
        match self.pause {
            Some(0) => RolloutPhase::RetryDue,
            Some(_) => RolloutPhase::Paused,
            None if self.target == self.last_good => RolloutPhase::Proved,
            None if self.attempts == 0 => RolloutPhase::FirstAttempt,
            None => RolloutPhase::Retry,
        }
    }

    /// Follows `topics/rollout/input.rs`, with the holds for the window and for a cluster that is to grow.
    fn input(&self, i: usize) -> Member {
        let (m, failed) = (&self.all[i], self.has_failed(i));
        let state = match m.pod {
            _ if m.damaged => State::Lost,
            Pod::Serving if m.permit => State::Permitted,
            Pod::Crashing => State::Failing,
            Pod::Serving if m.waited > 0 => State::Ready,
            Pod::Serving => State::Starting,
            Pod::Leaderless if m.waited == 0 => State::Starting,
            Pod::Leaderless => State::Failing,
            Pod::Pending => State::Down,
        };
        let revision = match m.spec {
            spec if spec == self.target => Revision::Target,
            spec if spec == self.last_good => Revision::LastGood,
            _ => Revision::Abandoned,
        };
        let full = self.alarm && m.pod == Pod::Serving && i < self.voters;
        let may_edit = self.window_open
            || !self.takes_writes()
            || failed
            || m.permit
            || (m.restarted && m.pod != Pod::Serving);
        let grows = self.size > self.voters && self.voters < 3 && self.all[self.voters].pod != Pod::Serving;
        Member {
            revision,
            state,
            failed,
            started: m.pod >= Pod::Leaderless && m.runs == m.spec,
            stale: m.stale,
            joining: i == self.voters,
            full,
            restarted: m.restarted && !m.damaged && i < self.voters,
            held: !may_edit
                || (i == 0 && self.hold > 0)
                || (grows && matches!(state, State::Starting | State::Ready) && !full),
        }
    }

    fn wanted(&self) -> u8 {
        if self.pause.is_some() { self.last_good } else { self.target }
    }

    fn decide(&self) -> Option<Step> {
        let mut order: [usize; MEMBERS] = std::array::from_fn(|i| i);
        order[..self.size].sort_by_key(|i| std::cmp::Reverse(self.all[*i].waited));
        let members = order.map(|i| self.input(i.min(self.size - 1)));
        let rollout = Rollout {
            members: &members[..self.size],
            phase: self.phase(),
            has_quorum: self.outage.is_none(),
            has_spare: self.voters > 2,
            can_spare: self.voters > 2 && self.window_open,
        };
        policy::decide(rollout).map(|step| match step {
            Step::Update(n) => Step::Update(order[n]),
            Step::Restart(n) => Step::Restart(order[n]),
            Step::Pause(n) => Step::Pause(order[n]),
            Step::Resume => step,
        })
    }

    pub(crate) fn events(&self) -> Vec<Event> {
        let flaws = [Flaw::None, Flaw::NoStart, Flaw::Crashes, Flaw::Rejected];
        let mut all = vec![Event::Window];
        if self.revisions < 3 {
            all.extend(flaws.into_iter().chain([Flaw::Apart, Flaw::BreaksLink]).map(Event::Edit));
        }
        for (revision, now) in (0..self.revisions).zip(self.flaws) {
            let others = flaws.into_iter().filter(|flaw| (*flaw == Flaw::None) != (now == Flaw::None));
            all.extend(others.map(|flaw| Event::Flaw(revision, flaw)));
        }
        all.extend((0..self.voters.min(3)).map(Event::Node).chain([Event::Data(0), Event::Volume(0)]));
        let once = [
            (Event::Revert, self.target != 0),
            (Event::NoRoom, self.voters > 1 && !self.no_room),
            (Event::Hold, self.all[0].pod != Pod::Serving),
            (Event::Restart, !self.requested),
            (Event::Join, self.size == self.voters),
            (Event::NoSpace, self.takes_writes()),
            (Event::Flaw(0, Flaw::Crowds), self.size > self.voters && self.flaws[0] == Flaw::None),
        ];
        all.extend(once.into_iter().filter_map(|(event, may)| may.then_some(event)));
        all
    }

    pub(crate) fn apply(&mut self, event: Event) {
        match event {
            Event::Edit(flaw) => {
                self.flaws[usize::from(self.revisions)] = flaw;
                (self.target, self.pause, self.attempts) = (self.revisions, None, 0);
                self.revisions += 1;
            }
            Event::Revert => (self.target, self.pause, self.attempts) = (0, None, 0),
            Event::Flaw(revision, flaw) => {
                for m in self.all.iter_mut().filter(|m| m.runs == revision && flaw == Flaw::NoStart) {
                    m.setup = self.pod_takes;
                }
                self.flaws[usize::from(revision)] = flaw;
            }
            Event::Node(i) => (self.all[i].away, self.all[i].setup) = (!self.all[i].away, self.pod_takes),
            Event::Data(i) => self.all[i].damaged ^= true,
            Event::Volume(i) => self.all[i].crashes ^= true,
            Event::NoRoom => self.no_room = true,
            Event::Hold => self.hold = 3,
            Event::Window => self.window_open ^= true,
            Event::Restart => {
                self.all[..self.size].iter_mut().for_each(|m| m.stale = true);
                self.requested = true;
            }
            Event::Join => {
                self.all[self.size].spec = self.wanted();
                self.replace_pod(self.size);
                self.size += 1;
            }
            Event::NoSpace => (self.alarm, self.had_alarm) = (true, true),
        }
        self.observe();
    }

    fn replace_pod(&mut self, i: usize) {
        let m = &mut self.all[i];
        (m.runs, m.permit, m.pod, m.waited, m.setup) = (m.spec, false, Pod::Pending, 0, self.pod_takes);
    }

    /// The properties of a single update.
    fn judge(&self, i: usize, wanted: u8) -> Verdict {
        let m = &self.all[i];
        let others = || (0..self.voters).filter(|other| *other != i);
        let stops = m.pod == Pod::Serving && !m.permit && i < self.voters;
        let is_healthy = stops && !self.has_failed(i);
        let is_sound = |other: usize| {
            self.is_healthy(other)
                || (!is_healthy && self.all[other].pod == Pod::Serving && !self.all[other].permit)
        };
        let goes_back = self.pause.is_some() && m.spec != wanted;
        let is_slow = m.pod == Pod::Pending && m.waited < PENDING_TIMEOUT && !m.damaged && !m.stale;
        let is_retry = self.phase() == RolloutPhase::Retry && !m.stale;
        let works = self.count_voters(|other| other.runs == wanted && other.pod == Pod::Serving) > 0;
        let is_restarting =
            |other: usize| self.all[other].restarted && !self.has_failed(other) && !self.all[other].damaged;
        let leaves_good = m.spec == self.last_good && wanted != m.spec && !self.alarm;
        let candidates = || {
            let may_try = |other: &usize| {
                self.input(*other).revision == Revision::LastGood
                    && self.has_failed(*other)
                    && !self.input(*other).held
            };
            others().filter(may_try).map(|other| &self.all[other])
        };
        let is_dead_end = |other: usize| {
            let seen = self.input(other);
            seen.revision == Revision::Abandoned && seen.state == State::Down && !seen.held
        };
        first_broken([
            (
                m.pod == Pod::Crashing && m.spec != wanted && others().any(is_dead_end),
                "a Pod with a node goes before an abandoned one without",
            ),
            (
                leaves_good
                    && self.phase() == RolloutPhase::FirstAttempt
                    && m.pod == Pod::Pending
                    && candidates().any(|other| other.pod == Pod::Crashing),
                "a Pod without a node tries the target first",
            ),
            (
                leaves_good
                    && self.phase() == RolloutPhase::Retry
                    && candidates().any(|other| other.waited > m.waited),
                "retries do not take turns",
            ),
            (!m.stale && m.spec == wanted, "a member restarts for nothing"),
            (
                goes_back
                    && m.pod == Pod::Serving
                    && m.spec == m.runs
                    && !self.has_failed(i)
                    && self.flaw(m) != Flaw::BreaksLink,
                "a healthy member goes back",
            ),
            (is_healthy && self.takes_writes() && !self.window_open, "a restart outside the window"),
            (stops && !self.alarm && !others().all(is_sound), "a restart beside a voter that is not healthy"),
            (stops && self.alarm && others().any(is_restarting), "two restarts at once against NOSPACE"),
            (
                stops && !m.stale && self.pause.is_some() && self.voters < 3 && !self.alarm,
                "going back costs writes",
            ),
            (is_healthy && is_retry && self.voters < 3 && !self.alarm && !works, "a retry costs writes"),
            (is_slow && m.spec == self.target && self.takes_writes(), "a slow Pod counts as failed"),
            (
                is_slow && is_retry && m.spec == self.last_good && !self.has_failed(i),
                "going back gets no time",
            ),
        ])
    }

    /// The properties of a situation in which the operator has nothing more to do.
    fn judge_rest(&self) -> Verdict {
        let may_edit = self.window_open || !self.takes_writes();
        let is_down = |m: &Etcd| m.pod <= Pod::Crashing && may_edit;
        let is_untried = self.attempts == 0 && self.count_voters(|m| m.spec == self.target) == 0;
        let runs = |revision: u8| self.count_voters(|m| m.runs == revision && m.pod >= Pod::Leaderless) > 0;
        let may_get = |m: &Etcd| m.spec == self.wanted() || runs(self.wanted());
        let is_full = |m: &Etcd| m.pod == Pod::Serving && m.stale;
        let is_next = |i: usize| {
            let m = &self.all[i];
            m.stale
                && m.pod == Pod::Serving
                && (0..self.voters).all(|other| other == i || self.is_healthy(other))
        };
        let keeps_target =
            self.count_voters(|m| [m.spec, m.runs] == [self.target; 2] && m.pod == Pod::Serving) > 0;
        let is_in_vain = |i: usize| {
            self.has_failed(i) && self.all[i].spec == self.last_good && (i < self.voters || keeps_target)
        };
        let is_unwanted = |m: &Etcd| ![self.wanted(), self.last_good, m.runs].contains(&m.spec);
        first_broken([
            (
                self.count_voters(|m| m.permit && is_unwanted(m)) > 0,
                "a restart brings a revision that is not wanted",
            ),
            (
                self.alarm && self.count_voters(|m| m.restarted) == 0 && self.count_voters(is_full) > 0,
                "NOSPACE waits",
            ),
            (
                self.window_open && !self.alarm && self.size == self.voters && (0..self.voters).any(is_next),
                "a voter waits for itself",
            ),
            (
                self.pause == Some(0) && (0..self.size).any(is_in_vain),
                "going back has not helped, and the pause outlasts its backoff",
            ),
            (is_untried && self.count_voters(is_down) > 0, "no member that is down tries an edit"),
            (
                self.count_voters(|m| is_down(m) && m.stale && may_get(m)) > 0,
                "a member is down, and awaits its restart",
            ),
        ])
    }

    fn take(&mut self, step: Step) -> Verdict {
        match step {
            Step::Pause(_) if self.target == self.last_good => return Err("a pause without a way back"),
            Step::Pause(i) if i == self.voters && self.voters > 2 && self.window_open => {
                return Err("a member that cannot join pauses an edit that no voter has failed with");
            }
            Step::Pause(_) => {
                self.pause = Some((1 << self.attempts).min(LONGEST_BACKOFF));
                self.attempts = (self.attempts + 1).min(2);
            }
            Step::Resume if self.pause.take() != Some(0) && self.outage.is_none() => {
                return Err("a retry comes before its time");
            }
            Step::Resume
                if self.voters < 3
                    && !self.alarm
                    && (0..self.voters).all(|i| self.is_healthy(i) && self.all[i].runs != self.target) =>
            {
                return Err("a retry begins that would cost writes");
            }
            Step::Resume => self.pause = None,
            Step::Update(i) | Step::Restart(i) => {
                let wanted = if step == Step::Update(i) { self.wanted() } else { self.all[i].spec };
                self.judge(i, wanted)?;
                // A second permit withdraws one that has not been used.
                let withdraws = !self.alarm && i < self.voters;
                for (_, m) in self.all.iter_mut().enumerate().filter(|(other, m)| {
                    withdraws && *other != i && m.permit && m.pod == Pod::Serving && m.spec != m.runs
                }) {
                    (m.spec, m.permit, m.restarted) = (m.runs, false, false);
                }
                let keeps = self.all[i].restarted && !self.has_failed(i);
                let m = &mut self.all[i];
                let (serves, is_reverted) =
                    (m.pod == Pod::Serving, m.permit && m.runs == wanted && !self.requested);
                (m.spec, m.stale, m.permit) = (wanted, false, serves && !is_reverted);
                m.restarted = m.permit || (keeps && !serves);
                if !serves {
                    self.replace_pod(i);
                }
            }
        }
        self.observe();
        Ok(())
    }

    /// Follows the guard and `topics/resources/restart.rs`.
    fn carry_out_permits(&mut self, permitted: [bool; MEMBERS]) {
        for i in (0..self.size).filter(|i| permitted[*i]) {
            let all_serve = self.count_voters(|m| m.pod == Pod::Serving) == self.voters;
            let m = &self.all[i];
            if m.permit && (all_serve || self.alarm || m.pod != Pod::Serving) {
                self.replace_pod(i);
                self.observe();
            }
        }
    }

    /// The voters that have a target with which etcd has never started.
    fn untried(&self) -> usize {
        // Under NOSPACE, nothing withdraws a permit.
        let has_it = |m: &Etcd| self.target == if self.alarm { m.spec } else { m.runs };
        let is_new = |m: &Etcd| has_it(m) && !self.started[usize::from(self.target)] && !m.damaged;
        self.count_voters(|m| is_new(m) && (m.restarted || !self.had_alarm))
    }

    /// The operator acts until it has nothing to do, and a minute passes.
    pub(crate) fn minute(&mut self) -> Verdict {
        let untried = self.untried();
        // A Pod that is down is replaced without the guard.
        self.carry_out_permits(self.all.map(|m| m.pod != Pod::Serving));
        let permitted = self.all.map(|m| m.permit);
        for round in 0.. {
            let Some(step) = self.decide() else { break };
            if round > 20 {
                return Err("the operator loops");
            }
            self.take(step)?;
        }
        if self.hold == 0 {
            self.judge_rest()?;
        }
        // A new permit waits a minute, so that an event can come before its restart.
        self.carry_out_permits(permitted);
        if self.untried() > untried.max(1) {
            return Err("a second voter gets a target with which etcd has never started");
        }
        for i in 0..self.size {
            let (waits, m) = (self.cannot_start(i), &mut self.all[i]);
            m.waited = (m.waited + 1).min(if m.pod == Pod::Serving { 1 } else { 3 * PENDING_TIMEOUT });
            m.setup = m.setup.saturating_sub(u8::from(!waits));
        }
        self.outage = self.outage.map(|age| (age + 1).min(4 * PENDING_TIMEOUT));
        self.hold = self.hold.saturating_sub(1);
        self.pause = self.pause.map(|left| left.saturating_sub(1));
        self.observe();
        Ok(())
    }
}
