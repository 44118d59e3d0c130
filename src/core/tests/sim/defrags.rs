//! Schedules in which databases fragment up to the NOSPACE alarm and users create EtcdDefrags, among other faults. A member
//! neither answers nor counts for the quorum while it is defragmented, and goes on if the operator gives up or crashes.
//!
//! Properties:
//! - A defragmentation begins only if all voters served when the guard probed them or etcd takes no writes, and never on a leader with followers.
//! - Defragmentations and granted restarts together stop one voter at most, while etcd takes writes.
//! - Every EtcdDefrag ends, and so does the alarm.

use std::{ops::Range, time::Duration};

use etcd_operator_core::{
    endpoint::endpoints,
    etcd::{EtcdFailure, MemberList},
    guard::{Answer, Defragmentation, GRANT_TTL, GuardReport, MemberOutcome, Request},
    ids::{MemberId, Uid},
    kinds::defrag::{DefragAction, DefragQueue, DefragView, Phase, Progress, Rule},
    reconcile::DefragReconciler,
    time::{Time, timeouts},
};

use super::{
    actors::Operator,
    etcd::Process,
    guard::{Guard, SUPERVISOR},
    kube::{M, member_of},
    messages::Report,
    properties::Truth,
    schedule::round,
    world::{Fate, World},
};

/// The seeds of these schedules.
pub(crate) const DEFRAGS: Range<u64> = 500_000_000_000..500_100_000_000;

/// `--quota-backend-bytes` of every member.
pub(crate) const QUOTA: u64 = 1_000;

#[derive(Clone, Default)]
pub(crate) struct Defrags {
    /// The unfinished EtcdDefrags, oldest first.
    queue: Vec<DefragView>,
    runs: Vec<Run>,
    /// Pods that the operator has deleted with a grant.
    restarted: Vec<Uid>,
}

/// One Defragment call. It ends with the process that it was sent to.
#[derive(Clone)]
struct Run {
    pod: Uid,
    process_since: Time,
    arrives: Time,
    ends: Time,
    begun: bool,
}

impl Run {
    fn is_of(&self, p: &Process) -> bool {
        (&p.pod, p.since) == (&self.pod, self.process_since)
    }
}

/// What one operator process has for defragmentation.
#[derive(Clone, Debug, Default)]
pub(crate) struct Maintenance {
    /// The cache of the EtcdDefrags.
    queue: Vec<DefragView>,
    reconciler: DefragReconciler,
    compaction: super::history::Compaction,
    /// The EtcdDefrag of the supervisor's last request to the guard.
    asked_for: Option<Uid>,
    /// When the operator's own last defragmentation has failed, and how long the remaining voters then wait for their turn.
    pub(crate) backoff: Option<(Time, Duration)>,
    /// What the guard awaits the end of, and whether the connection breaks first.
    awaited: Option<(Defragmentation<M>, bool)>,
}

impl Maintenance {
    pub(crate) fn sync(&mut self, w: &World) {
        w.defrags.iter().for_each(|defrags| self.queue.clone_from(&defrags.queue));
    }

    pub(crate) fn on_answer(&mut self, request: Request<M>, answer: Answer, now: Time) {
        if let (Answer::Defragmented(outcome), None) = (&answer, &self.asked_for) {
            let backoff = self.backoff.map_or(Duration::from_secs(600), |(_, last)| last * 2);
            self.backoff = matches!(outcome, MemberOutcome::Failed { .. }).then_some((now, backoff));
        }
        self.reconciler.on_answer((request.name, self.asked_for.clone()), &request.change, answer, now);
    }
}

impl Operator {
    /// The supervisor's maintenance step. Returns whether it wrote anything.
    pub(crate) fn maintain(&mut self, w: &mut World) -> bool {
        if w.defrags.is_none() {
            return false;
        }
        let seen = self.seen();
        let (Some(s), Some(guard)) = (self.memory.situation(&seen, w.now), &mut self.guard) else {
            return false;
        };
        let mut moved = self.maintenance.compaction.step(w, &s, &seen);
        self.memory.set_compaction(self.maintenance.compaction.compactor.state());
        let queue = DefragQueue { defrags: self.maintenance.queue.clone(), ..DefragQueue::default() };
        let next = self.maintenance.reconciler.step(&queue, &s);
        // The PDB is about to close, or to open again.
        moved |= self.memory.set_defrag_due(next.is_due);
        let cached = |uid: &Uid| queue.defrags.iter().find(|defrag| defrag.uid == *uid);
        let written = next
            .status
            .is_some_and(|(uid, status)| cached(&uid).is_some_and(|was| w.write_defrag(was, status)));
        if written && (w.fair || w.chance.percent(70)) {
            self.maintenance.sync(w);
        }
        match next.action {
            Some(DefragAction::Defragment { member, change, of }) => {
                let about = member_of(member.as_str()).expect("it is one of ours");
                guard.ask(SUPERVISOR, s.cluster.uid.clone(), about, change, w.now);
                // Nothing in the world shows that this work is left.
                let prevents_alarm = of.is_none() && !w.has_alarm();
                self.maintenance.asked_for = of;
                return prevents_alarm || written || moved;
            }
            Some(DefragAction::EndAlarm) => {
                let serves = |p: &&Process| w.etcd.serves(p) && Some(p.instance) == w.main_instance();
                let reached =
                    endpoints(&seen).iter().find_map(|e| w.answers_at(e.address.ip()).filter(serves));
                self.maintenance.reconciler.on_alarm_disarmed(reached.is_some(), w.now);
                let Some(instance) = reached.map(|p| p.instance) else { return written };
                w.log(|| "supervisor: disarms the NOSPACE alarm".into());
                w.coverage.hit("defrag", "the alarm is disarmed");
                w.etcd.instances[instance].nospace = false;
                return true;
            }
            // Sizes are always up to date here.
            Some(DefragAction::Recount | DefragAction::InterruptSnapshot(_)) | None => {}
        }
        written || moved
    }

    /// The guard sends the call. Returns whether it was sent.
    pub(crate) fn begin_defrag(
        &mut self,
        w: &mut World,
        guard: &mut Guard,
        defrag: Defragmentation<M>,
    ) -> bool {
        let (fate, expected) = (w.fate(), defrag.target.expected);
        let is_expected = |p: &&Process| {
            (Some(p.id), Some(w.etcd.instances[p.instance].cluster_id))
                == (expected.member_id, expected.cluster_id)
        };
        let process = w.answers_at(defrag.target.address.ip()).filter(is_expected).cloned();
        let Some(p) = process.filter(|_| fate != Fate::NotSent) else {
            self.defragmented(w, guard, defrag, Err(EtcdFailure::Unreachable(String::new())));
            return false;
        };
        self.maintenance.awaited = Some((defrag, fate != Fate::Prompt));
        w.send_defrag(&p, fate);
        true
    }

    /// The guard gets the answer, or its connection breaks. Returns whether that happened now.
    pub(crate) fn end_defrag(&mut self, w: &mut World, guard: &mut Guard) -> bool {
        let runs = |pod: &Uid| w.defrags.iter().flat_map(|defrags| &defrags.runs).any(|run| run.pod == *pod);
        let ended =
            self.maintenance.awaited.take_if(|(defrag, breaks)| *breaks || !runs(&defrag.target.pod_uid));
        let Some((defrag, breaks)) = ended else { return false };
        let process = w.etcd.processes.iter().find(|p| p.pod == defrag.target.pod_uid);
        let free = process.and_then(|p| Some(w.etcd.volumes[p.volume].as_ref()?.free));
        let broken = || EtcdFailure::Ambiguous("the connection broke".into());
        self.defragmented(w, guard, defrag, (free == Some(0) && !breaks).then_some(()).ok_or_else(broken));
        true
    }

    fn defragmented(
        &mut self,
        w: &mut World,
        guard: &mut Guard,
        defrag: Defragmentation<M>,
        result: Result<(), EtcdFailure>,
    ) {
        let (pod, probe) = (defrag.target.pod_uid.clone(), w.probe_at(&defrag.target));
        let (request, answer) = guard.machine.defragmented(defrag, result, &probe, w.now);
        w.log(|| format!("guard: the defragmentation ends: {answer:?}"));
        self.send(w, Report::Guard(GuardReport::Defragmented(pod, Box::new(probe))));
        self.answer(w, request, answer);
    }
}

impl World {
    /// The part of users and clients in a step. A defragmentation needs all members to serve, so there is more calm here.
    pub(crate) fn fragment(&mut self) {
        let Some(defrags) = self.defrags.as_mut().filter(|_| self.load.is_none()) else { return };
        if self.operator.is_none() && !defrags.runs.is_empty() {
            self.coverage.hit("defrag", "outlives the operator");
        }
        match self.chance.below(100) {
            0..3 if defrags.queue.len() < 2 => {
                let uid = self.server.new_uid("defrag");
                let rule = Ok(Rule { min_free_space: Some(QUOTA / 10), percent: 80, min_reclaim: Some(1) });
                defrags.queue.push(DefragView {
                    name: uid.0.clone(),
                    uid,
                    rule,
                    is_forced: false,
                    status: Progress::default(),
                });
                self.log(|| "user: creates an EtcdDefrag".into());
            }
            3..8 if self.clients.is_none() => self.free_pages(),
            8 => {
                let request = self.server.new_version().to_string();
                self.log(|| format!("user: restarted-at {request}"));
                self.server.edit_cluster(|c| c.view.restart = Some(request));
            }
            n if n < 50 => {}
            _ => {
                round(self);
                self.pass(1_500);
            }
        }
    }

    /// Clients write and compact, which leaves free pages in every database.
    fn free_pages(&mut self) {
        let Some(index) = self.main_instance().filter(|n| self.etcd.has_quorum(*n) && !self.has_alarm())
        else {
            return;
        };
        let bytes = self.chance.below(QUOTA / 2);
        for data in self.etcd.volumes.iter_mut().flatten().filter(|data| data.instance == index) {
            data.free += bytes;
        }
        let full = |p: &Process| self.etcd.volumes[p.volume].as_ref().is_some_and(|data| data.free >= QUOTA);
        let alarm = self.etcd.processes.iter().any(|p| p.instance == index && full(p));
        self.etcd.instances[index].nospace = alarm;
        self.log(|| format!("world: {bytes} more bytes are free pages, NOSPACE: {alarm}"));
    }

    pub(crate) fn defrags_running(&self) -> usize {
        self.defrags.as_ref().map_or(0, |defrags| defrags.runs.len())
    }

    /// Whether a Defragment call is still on its way.
    pub(crate) fn awaits_defrag(&self) -> bool {
        self.defrags.iter().flat_map(|defrags| &defrags.runs).any(|run| !run.begun)
    }

    pub(crate) fn has_alarm(&self) -> bool {
        self.main_instance().is_some_and(|n| self.etcd.instances[n].nospace)
    }

    /// Writes the status of an EtcdDefrag. False if the object has changed.
    fn write_defrag(&mut self, was: &DefragView, status: Progress) -> bool {
        self.log(|| format!("supervisor: EtcdDefrag {} is {:?}: {}", was.name, status.phase, status.message));
        let Some(queue) = self.defrags.as_mut().map(|defrags| &mut defrags.queue) else { return false };
        let Some(at) = queue.iter().position(|defrag| defrag == was) else { return false };
        match status.phase {
            Phase::Pending | Phase::Running => queue[at].status = status,
            Phase::Complete | Phase::Failed => {
                self.coverage
                    .hit("defrag", if status.phase == Phase::Failed { "Failed" } else { "Complete" });
                queue.remove(at);
            }
        }
        true
    }

    fn send_defrag(&mut self, p: &Process, fate: Fate) {
        self.log(|| format!("guard: tells m{} to defragment: {fate:?}", p.m));
        if fate == Fate::Dropped {
            return;
        }
        if fate == Fate::Late {
            self.coverage.hit("defrag", "arrives late");
        }
        let arrives =
            self.now + Duration::from_millis(if fate == Fate::Late { self.chance.below(8_000) } else { 0 });
        // Some last longer than a new guard doubts and a granted restart counts.
        let longest = if self.chance.percent(30) { 60_000 } else { 3_000 };
        let ends = arrives + Duration::from_millis(1 + self.chance.below(longest));
        let run = Run { pod: p.pod.clone(), process_since: p.since, arrives, ends, begun: false };
        self.defrags.as_mut().expect("only these schedules defragment").runs.push(run);
        self.run_defrags();
    }

    /// Defragmentations that are due begin or end.
    pub(crate) fn run_defrags(&mut self) {
        let (Some(defrags), now) = (&mut self.defrags, self.now) else { return };
        let mut begins = false;
        defrags.runs.retain_mut(|run| {
            let Some(p) = self.etcd.processes.iter_mut().find(|p| run.is_of(p)) else {
                self.coverage.hit("defrag", "its process ends");
                return false;
            };
            p.defragmenting = (run.arrives..run.ends).contains(&now);
            p.apart = p.defragmenting;
            begins |= p.apart && !run.begun;
            run.begun = p.apart;
            if let Some(data) = self.etcd.volumes[p.volume].as_mut().filter(|_| now >= run.ends) {
                data.free = 0;
            }
            now < run.ends
        });
        self.etcd.settle();
        if begins {
            self.check_outages();
        }
    }

    /// The judge has allowed the defragmentation of this member.
    pub(crate) fn check_defrag(&mut self, list: &MemberList, truth: &Truth, id: MemberId) {
        if self.is_rolling() {
            self.coverage.hit("defrag", "beside a rollout");
        }
        let down = list.voters().filter(|m| !truth.healthy.contains(&m.id)).count();
        if down > 0 && !truth.nospace {
            self.violated(|| format!("{id} is defragmented while {down} voters do not serve"));
        }
        let mut links = self.server.cluster.iter().flat_map(|c| &c.view.recorded.broken_links);
        let must_stay = truth.nospace && links.next().is_some();
        if truth.leader == Some(id) && list.voters().count() > 1 && !must_stay {
            self.violated(|| format!("{id} is defragmented while it is the leader"));
        }
    }

    /// The operator has deleted this Pod.
    pub(crate) fn note_restart(&mut self, pod: &Uid) {
        let granted = self
            .ledger
            .granted
            .get(pod)
            .is_some_and(|at| self.now.since(*at) < GRANT_TTL + timeouts::API_CALL);
        if let Some(defrags) = self.defrags.as_mut().filter(|_| granted) {
            defrags.restarted.push(pod.clone());
            self.check_outages();
        }
    }

    fn check_outages(&mut self) {
        let (Some(index), Some(defrags)) = (self.main_instance(), &self.defrags) else { return };
        let stopped = |m: &M| {
            self.etcd.processes.iter().any(|p| p.m == *m && p.defragmenting)
                || self.server.pod(*m).is_some_and(|pod| defrags.restarted.contains(&pod.view.uid))
        };
        let stopped: Vec<M> = self.etcd.instances[index].voters().map(|l| l.m).filter(stopped).collect();
        if let ([one, other, ..], false) = (&stopped[..], self.has_alarm()) {
            self.violated(|| format!("the operator has stopped m{one} and m{other} at once"));
        }
    }

    /// What is left to do about EtcdDefrags and the alarm.
    pub(crate) fn open_defrags(&self) -> Option<String> {
        let open = self.defrags.as_ref()?.queue.first().map(|defrag| format!("{defrag:?}"));
        open.or_else(|| self.has_alarm().then(|| "the NOSPACE alarm is raised".into()))
    }
}
