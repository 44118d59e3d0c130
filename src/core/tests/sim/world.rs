//! The whole world of one schedule: API server, etcd, calls in flight, the operator, the clock and the random generator.
//! Decides whether a call is delivered, delayed or lost.

use std::{
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use etcd_operator_core::{
    certificates::TlsView,
    etcd::{MemberList, Probe, Refusal},
    former::Ownership,
    guard::{Call, Change},
    ids::Uid,
    observed::Endpoint,
    time::{Time, timeouts},
    version::EtcdVersion,
    view::{JoinInstruction, PodFailure},
};

use super::{
    actors::Operator,
    calls::ApiCall,
    coverage::Coverage,
    defrags::Defrags,
    disasters::Disasters,
    etcd::{Boot, Etcd, Landed, Process},
    faults::ENDED,
    fences::Fences,
    kube::{CRASHES, M, PodObj, Server, former_member},
    load::Load,
    maintenance::Calendar,
    mutants::Mutant,
    nodes::Pool,
    observer::{Event, Observer},
    properties::Ledger,
    restores::Restores,
    rotations::Rotations,
    story::{self, Story},
};

/// splitmix64: small, fast without optimisation of its crate, and the same on every machine.
#[derive(Clone, Debug)]
pub(crate) struct Chance(u64);

impl Chance {
    pub(crate) fn new(seed: u64) -> Self {
        Chance(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x5851_f42d_4c95_7f2d)
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A number below `n`.
    pub(crate) fn below(&mut self, n: u64) -> u64 {
        self.next() % n.max(1)
    }

    /// True `n` times in a hundred.
    pub(crate) fn percent(&mut self, n: u64) -> bool {
        self.below(100) < n
    }

    pub(crate) fn pick<T: Clone>(&mut self, of: &[T]) -> Option<T> {
        if of.is_empty() { None } else { of.get(self.below(of.len() as u64) as usize).cloned() }
    }
}

/// A membership call whose outcome its caller does not know.
#[derive(Clone, Debug)]
pub(crate) struct Flight {
    pub(crate) change: Change,
    pub(crate) call: Call,
    pub(crate) instance: usize,
    /// Until when nobody can exclude that it is applied.
    pub(crate) until: Time,
    /// When it reaches etcd. None if it never does or already has.
    pub(crate) lands: Option<Time>,
    /// It is in the leader's log without a quorum, and is committed when the quorum returns.
    pub(crate) in_log: bool,
}

/// What the caller of a membership call learns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    Done(MemberList),
    Refused(Refusal),
    Ambiguous,
    Unreachable,
}

/// What happens to a call on its way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Prompt,
    ReplyLost,
    Late,
    Dropped,
    NotSent,
}

/// What the scheduler says when no node has the volume.
pub(crate) const NOWHERE: &str =
    "0/2 nodes are available: 2 node(s) didn't match PersistentVolume's node affinity";

/// Whose Pods the operator alone cannot reach. The API server, the kubelets and the members among themselves can.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CutOff {
    Nobody,
    One(M),
    Everybody,
}

#[derive(Clone)]
pub(crate) struct World {
    pub(crate) now: Time,
    pub(crate) chance: Chance,
    /// Decides which messages between the actors lag.
    pub(crate) lag: Chance,
    pub(crate) server: Server,
    pub(crate) etcd: Etcd,
    pub(crate) flights: Vec<Flight>,
    /// After how long a member whose node seems to be gone is replaced.
    pub(crate) lost_node_after: Option<Duration>,
    /// Writes to the API server of a previous operator process that may still land, and when.
    pub(crate) late_writes: Vec<(Time, ApiCall)>,
    pub(crate) cut_off: CutOff,
    /// The write that is being carried out is one of those.
    pub(crate) landing_late: bool,
    pub(crate) operator: Option<Operator>,
    /// The kinds of write in which the operator is yet to crash, the next time that a round comes to one.
    pub(crate) dies_in: Vec<&'static str>,
    pub(crate) mutant: Option<Mutant>,
    /// The planted fault whose rare moments come more often. The shipped code meets them too, in some schedules.
    pub(crate) tempts: Option<Mutant>,
    pub(crate) coverage: Coverage,
    pub(crate) ledger: Ledger,
    /// Somebody else keeps rewriting labels and annotations that the spec asks for.
    pub(crate) rewriter: bool,
    /// In schedules that turn TLS on and off: the Secrets that the spec does not name at present.
    pub(crate) tls_transitions: Option<TlsView>,
    /// In schedules that lose objects and put them back.
    pub(crate) disasters: Option<Disasters>,
    /// In schedules in which certificates are wrong or expire.
    pub(crate) rotations: Option<Rotations>,
    /// In schedules that restore snapshots.
    pub(crate) restores: Option<Restores>,
    /// In schedules in which Pods are created beside a fence.
    pub(crate) fences: Option<Fences>,
    /// In schedules that defragment.
    pub(crate) defrags: Option<Defrags>,
    pub(crate) clients: Option<super::history::Clients>,
    /// In schedules with edits of every field.
    pub(crate) load: Option<Load>,
    /// In those of them that have maintenance windows and evacuation.
    pub(crate) calendar: Option<Calendar>,
    /// In schedules in which nodes come and go.
    pub(crate) pool: Option<Pool>,
    /// Faults have stopped: every call is prompt and every store is filled at once.
    pub(crate) fair: bool,
    /// What happens, for a person, if one asked.
    pub(crate) story: Option<Story>,
    /// Whether deleted Pods stay after their process has ended. Only scripts set this.
    pub(crate) pods_linger: bool,
    /// In scripts.
    pub(crate) observer: Option<Box<Observer>>,
    pub(crate) violation: Option<String>,
}

impl World {
    pub(crate) fn new(seed: u64, mutant: Option<Mutant>, traced: bool) -> Self {
        let mut chance = Chance::new(seed);
        let replicas = [1, 1, 2, 3, 3, 3, 3, 4, 5, 0][chance.below(10) as usize];
        // A cluster in memory cannot be paused.
        let memory = replicas > 0 && chance.percent(20);
        let mut server = Server::new(replicas, memory);
        if chance.percent(8) {
            // Deleted with or without --cascade=orphan, and made again.
            let member = if chance.percent(50) { Ownership::Taken } else { Ownership::Orphan };
            server.former = (0..3).map(|n| former_member(format!("old{n}").into(), member)).collect();
        }
        // By the seed and not by chance, so that all other schedules stay what they were.
        if seed % 7 == 3 {
            server.with_certificates();
        }
        World {
            now: Time(1_000_000),
            rewriter: chance.percent(15),
            tls_transitions: super::tls_transitions::begin(seed, &mut server),
            chance,
            lag: Chance::new(0),
            server,
            etcd: Etcd::default(),
            flights: vec![],
            // Long enough that the clock of another life is no match, short enough that a schedule sees it.
            lost_node_after: seed.is_multiple_of(3).then_some(Duration::from_secs(15)),
            late_writes: vec![],
            cut_off: CutOff::Nobody,
            landing_late: false,
            operator: None,
            dies_in: vec![],
            mutant,
            tempts: mutant.or(match seed % 50 {
                47 => Some(Mutant::ReadSkipped),
                48 => Some(Mutant::FrozenJoinList),
                49 => Some(Mutant::GrantLost),
                _ => None,
            }),
            coverage: Coverage::default(),
            ledger: Ledger::default(),
            disasters: None,
            rotations: None,
            restores: None,
            fences: None,
            defrags: None,
            clients: None,
            load: None,
            calendar: None,
            pool: None,
            fair: false,
            story: traced.then(Story::default),
            pods_linger: false,
            observer: None,
            violation: None,
        }
    }

    /// Tells who does what, in the form `who: what`.
    pub(crate) fn log(&mut self, line: impl FnOnce() -> String) {
        if let Some(story) = &mut self.story {
            story.record(self.now, &line());
        }
    }

    /// Notes the first broken property; the schedule ends there.
    pub(crate) fn violated(&mut self, what: impl FnOnce() -> String) {
        if self.violation.is_none() {
            let what = what();
            self.log(|| format!("VIOLATION: {what}"));
            self.violation = Some(what);
        }
    }

    /// The process that answers the operator at this address.
    pub(crate) fn answers_at(&self, ip: IpAddr) -> Option<&Process> {
        let process = self.etcd.processes.iter().find(|p| p.ip == ip && !p.hidden)?;
        let reached = self.cut_off != CutOff::Everybody && self.cut_off != CutOff::One(process.m);
        (reached && !self.refuses_clients(process) && !process.defragmenting && !process.starting)
            .then_some(process)
    }

    /// What a probe of this process finds.
    pub(crate) fn probe(&self, p: &Process) -> Probe {
        let mut probe = self.etcd.probe(p, self.now);
        if let Probe::Answered { status, .. } = &mut probe {
            status.version = self.version_of(p.m);
            status.storage_version =
                self.load.as_ref().map(|load| EtcdVersion::new(3, load.cluster_version, 0));
        }
        probe
    }

    /// What a probe of this address finds.
    pub(crate) fn probe_at(&self, target: &Endpoint) -> Probe {
        self.answers_at(target.address.ip()).map_or(Probe::Silent { at: self.now }, |p| self.probe(p))
    }

    /// A write reaches the API server now.
    pub(crate) fn write(&mut self, call: &ApiCall) -> bool {
        self.observe(Event::Other);
        self.check_adoption(call);
        self.before_write(call);
        if let ApiCall::Update { m, .. } = call {
            self.note_update(*m);
        }
        let (recovery, cluster) = (self.recovery_now(), self.server.cluster.clone());
        let now = self.now;
        let volumes = &mut self.etcd.volumes;
        let done = self.server.apply(call, now, &mut || {
            volumes.push(None);
            volumes.len() - 1
        });
        let late = self.landing_late;
        match (done, late) {
            (true, true) => {
                self.log(|| format!("apiserver: carries out what was sent long ago: {}", call.name()))
            }
            (false, _) => self.log(|| format!("apiserver: refuses {}: the object has changed", call.name())),
            (true, false) => {}
        }
        if done {
            self.after_write(call);
            self.check_fence(call);
            self.note_recovery(recovery);
            self.check_restore(call, cluster.as_deref());
            self.note_failure(cluster.as_deref());
            self.tell_rollout(call, cluster.as_deref());
            self.observe(Event::Wrote(call));
        }
        done
    }

    pub(crate) fn fate(&mut self) -> Fate {
        if self.fair {
            Fate::Prompt
        } else {
            match self.chance.below(100) {
                0..70 => Fate::Prompt,
                70..78 => Fate::ReplyLost,
                78..90 => Fate::Late,
                90..96 => Fate::Dropped,
                _ => Fate::NotSent,
            }
        }
    }

    /// Sends a membership call and returns what its caller learns.
    pub(crate) fn send_with(&mut self, change: &Change, call: &Call, instance: usize, fate: Fate) -> Reply {
        let serves = |p: &Process| p.instance == instance && self.etcd.serves(p);
        let reached = self.etcd.processes.iter().any(|p| serves(p) && self.answers_at(p.ip).is_some());
        let fate = if reached || self.cut_off == CutOff::Nobody { fate } else { Fate::NotSent };
        let learns = match fate {
            Fate::Prompt => None,
            Fate::ReplyLost => Some("the answer is lost"),
            Fate::Late => Some("no answer comes, and it is carried out later"),
            Fate::Dropped => Some("it is lost, and nobody knows that"),
            Fate::NotSent => Some("there is no connection"),
        };
        let message = self.message(instance, call);
        if let (Some(learns), Some(message)) = (learns, message) {
            self.log(|| format!("guard: tells etcd to {message}: {learns}"));
        }
        self.coverage.hit("fate", fate_name(fate));
        if fate == Fate::NotSent {
            return Reply::Unreachable;
        }
        self.before_send(change, call);
        let mut flight = Flight {
            change: change.clone(),
            call: call.clone(),
            instance,
            until: self.now + timeouts::MEMBERSHIP_CALL,
            lands: None,
            in_log: false,
        };
        let reply = match fate {
            Fate::Late => {
                // Often at the last moment: what a doubt is for.
                let earliest = if self.chance.percent(40) { 7_000 } else { 0 };
                let delay = Duration::from_millis(earliest + self.chance.below(8_000 - earliest));
                flight.lands = Some(self.now + delay);
                Reply::Ambiguous
            }
            Fate::Dropped | Fate::NotSent => Reply::Ambiguous,
            Fate::Prompt | Fate::ReplyLost => match self.land(&mut flight) {
                Landed::NoQuorum => Reply::Ambiguous,
                _ if fate == Fate::ReplyLost => Reply::Ambiguous,
                Landed::Done => Reply::Done(self.etcd.instances[instance].list()),
                Landed::Refused(refusal) => Reply::Refused(refusal),
            },
        };
        if reply == Reply::Ambiguous && !matches!(call, Call::MoveLeader { .. }) {
            self.flights.push(flight);
        }
        reply
    }

    /// A membership call in words, if there is a story.
    fn message(&self, instance: usize, call: &Call) -> Option<String> {
        let named = |id| {
            let of = self.etcd.instances[instance].members.iter().find(|l| l.id == id);
            of.map_or_else(|| format!("member {id}"), |l| format!("m{}", l.m))
        };
        self.story.is_some().then(|| story::call(call, named))
    }

    fn land(&mut self, flight: &mut Flight) -> Landed {
        flight.lands = None;
        let message = self.message(flight.instance, &flight.call).unwrap_or_default();
        let landed = self.etcd.land(flight.instance, &flight.call, self.now);
        let call = flight.call.clone();
        self.log(|| match &landed {
            Landed::Done => format!("etcd: agrees to {message}"),
            Landed::Refused(refusal) => format!("etcd: refuses to {message}: {refusal}"),
            Landed::NoQuorum => format!("etcd: has no quorum to {message}"),
        });
        if landed == Landed::NoQuorum {
            // A minority leader has it in its log; whether it survives there, chance decides.
            flight.in_log = self.chance.percent(50);
        }
        if landed == Landed::Done {
            self.relink();
            self.after_change(flight.instance, &call);
        }
        landed
    }

    /// Lets land what is due, and commits what a returning quorum finds in its log.
    pub(crate) fn land_due(&mut self) {
        self.etcd.settle();
        let mut flights = std::mem::take(&mut self.flights);
        for flight in &mut flights {
            let due = flight.lands.is_some_and(|t| t <= self.now);
            let committed = flight.in_log && self.etcd.has_quorum(flight.instance);
            if committed {
                flight.in_log = false;
            }
            if due || committed {
                self.land(flight);
            }
        }
        let now = self.now;
        // Kept for a guard's turn longer, for the property that asks whether a call is a repetition.
        flights.retain(|f| f.until + timeouts::GUARD_RECONCILE > now || f.in_log || f.lands.is_some());
        self.flights = flights;
        let due: Vec<ApiCall> =
            self.late_writes.iter().filter(|(t, _)| *t <= now).map(|(_, c)| c.clone()).collect();
        self.late_writes.retain(|(t, _)| *t > now);
        for call in due {
            self.landing_late = true;
            self.write(&call);
            self.landing_late = false;
        }
    }

    pub(crate) fn pass(&mut self, ms: u64) {
        self.now = Time(self.now.0 + ms);
        self.connect(None);
        self.land_due();
        self.note_copies();
        self.run_defrags();
        self.probe_links();
        self.enforce_limits();
        self.resize_volumes();
        self.relink();
        self.observe(Event::Other);
    }

    pub(crate) fn free_ip(&mut self) -> IpAddr {
        // A small range, so that addresses come back under other Pods.
        let start = self.chance.below(9) as u8;
        let others: Vec<IpAddr> = self.etcd.processes.iter().map(|p| p.ip).collect();
        let used = |ip: IpAddr, server: &Server| {
            others.contains(&ip) || server.pods.iter().any(|p| p.view.ip == Some(ip))
        };
        let all = (0..16u8).map(|i| IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1 + (start + i) % 16)));
        let mut free = all.filter(|ip| !used(*ip, &self.server));
        free.next().unwrap_or(IpAddr::V4(Ipv4Addr::new(10, 0, 1, 1)))
    }

    /// The process of this Pod ends.
    pub(crate) fn kill(&mut self, pod: &Uid) {
        self.etcd.processes.retain(|p| p.pod != *pod);
        self.etcd.settle();
        self.relink();
    }

    /// The kubelet looks after one member's Pod. Returns whether anything changed.
    pub(crate) fn kubelet(&mut self, m: M) -> bool {
        self.observe(Event::Other);
        let Some(pod) = self.server.pod(m).cloned() else { return false };
        if pod.node_lost {
            // Kubernetes notices after a while that nobody reports any more.
            let noticed = pod.view.ready && self.chance.percent(20);
            if noticed {
                self.server.edit_pod(m, |p| p.view.ready = false);
            }
            return noticed;
        }
        if pod.view.deleting {
            self.kill(&pod.view.uid);
            if self.pods_linger || (self.load.is_some() && self.chance.percent(50)) {
                return true;
            }
            self.log(|| format!("kubelet: Pod m{m} is gone"));
            self.server.pods.retain(|p| p.m != m);
            return true;
        }
        // The agent stops etcd and exits. The Pods of other members have no agent, so etcd keeps running in them.
        let runs = self.etcd.processes.iter().any(|p| p.pod == pod.view.uid);
        if pod.view.is_recovery && runs && m.is_multiple_of(2) {
            self.kill(&pod.view.uid);
            self.server.edit_pod(m, |p| (p.view.ended, p.view.has_rewritten) = (true, true));
            return true;
        }
        if self.reports(&pod) {
            return true;
        }
        if pod.view.ended {
            return false;
        }
        let Some(ip) = pod.view.ip else {
            if self.server.pvc(m).is_some_and(|v| v.node_gone || self.is_cordoned(m)) {
                let trouble = PodFailure::Unschedulable(NOWHERE.into());
                let news = pod.view.trouble.as_ref() != Some(&trouble);
                if news {
                    self.server.edit_pod(m, |p| p.view.trouble = Some(trouble));
                }
                return news;
            }
            if let Some(news) = self.lacks_room(&pod).or_else(|| self.hold_pod(&pod)) {
                return news;
            }
            let pvc = self.server.pvc(m).filter(|v| !v.view.deleting).map(|v| v.view.uid.clone());
            let Some(mounted) = pod.memory.map(|_| pod.view.uid.clone()).or(pvc) else { return false };
            let node = match self.place(&pod) {
                Ok(node) => node,
                Err(news) => return news,
            };
            let ip = self.free_ip();
            self.log(|| format!("kubelet: Pod m{m} has a node, the address {ip} and {mounted}"));
            self.server.edit_pod(m, |p| {
                p.mounted = Some(mounted.clone());
                p.view.ip = Some(ip);
                p.view.node = Some(node);
                p.view.trouble = None;
            });
            return true;
        };
        if pod.view.restore.is_some() {
            return self.run_restore(&pod);
        }
        if runs {
            // A fault may have reported a failure of a container that runs.
            let is_misreported =
                self.fair && pod.view.trouble.is_some() && pod.view.awaits_injected.is_none();
            if !pod.view.started || is_misreported {
                self.server.edit_pod(m, |p| {
                    p.view.started = true;
                    p.view.trouble = None;
                    p.ends = 0;
                });
                return true;
            }
            return false;
        }
        // Never started a second time.
        if pod.view.is_recovery && pod.view.started {
            self.server.edit_pod(m, |p| p.view.ended = true);
            return true;
        }
        self.hold_pod(&pod).unwrap_or_else(|| self.start_container(m, ip))
    }

    /// The kubelet reports whether the Pod is Ready: whether it gets a linearizable read from its process. Returns whether
    /// that is news.
    fn reports(&mut self, pod: &PodObj) -> bool {
        let process = self.etcd.processes.iter().find(|p| p.pod == pod.view.uid);
        let served = process.is_some_and(|p| self.etcd.has_quorum(p.instance) && !p.apart);
        let ready = served && pod.view.started && !pod.view.ended;
        if ready != pod.view.ready {
            self.server.edit_pod(pod.m, |p| {
                (p.view.ready, p.view.has_rewritten) = (ready, ready && p.view.is_recovery)
            });
        }
        ready != pod.view.ready
    }

    fn start_container(&mut self, m: M, ip: IpAddr) -> bool {
        let Some(pod) = self.server.pod(m).cloned() else { return false };
        // Without them etcd ends at its flags. The kubelet starts it again, but never the Pod of a recovery.
        if pod.view.instruction.is_none() && pod.view.is_recovery {
            self.server.edit_pod(m, |p| p.view.ended = true);
            return true;
        }
        let (Some(instruction), Some(mounted)) = (&pod.view.instruction, &pod.mounted) else { return false };
        if *instruction == JoinInstruction::Wait {
            // No decision reads this of another Pod.
            let is_news = self.server.is_trial(m) && !pod.view.waits_to_join;
            if is_news {
                self.log(|| format!("kubelet: the trial Pod m{m} has started"));
                self.server.edit_pod(m, |p| (p.view.waits_to_join, p.view.trouble) = (true, None));
            }
            return is_news;
        }
        let of_pvc = || self.server.pvcs.iter().find(|v| v.view.uid == *mounted).map(|v| v.volume);
        let Some(volume) = pod.memory.or_else(of_pvc) else { return false };
        let had_data = self.etcd.volumes[volume].is_some();
        let now = self.now;
        let cursed = self.server.pvcs.iter().any(|v| v.view.uid == *mounted && v.cursed);
        let boot = if cursed || pod.made_from.pod == CRASHES {
            Boot::Exits(ENDED)
        } else if self.is_broken(m, super::load::Breakdown::ReadOnlyVolume) {
            Boot::Exits("read-only file system")
        } else if self.is_broken(m, super::load::Breakdown::DamagedData) {
            Boot::Exits("walpb: crc mismatch")
        } else if !had_data && self.cannot_join(&pod.view.uid) {
            Boot::Exits("cannot fetch cluster info from peer urls")
        } else if pod.view.is_recovery {
            self.before_force(m);
            let boot = self.etcd.force(m, &pod.view.uid, ip, volume, now);
            self.after_force(m);
            boot
        } else {
            self.etcd.boot(m, &pod.view.uid, ip, volume, instruction, now)
        };
        self.log(|| match &boot {
            Boot::Runs { formed: true, .. } => format!("kubelet: starts m{m}, which forms a cluster"),
            Boot::Runs { .. } if had_data => format!("kubelet: starts m{m}, which finds its data"),
            Boot::Runs { .. } => {
                format!("kubelet: starts m{m}, which joins {}", story::names(instruction.initial_cluster()))
            }
            Boot::Exits(message) => format!("kubelet: starts m{m}, which ends at once: {message}"),
        });
        match boot {
            Boot::Runs { formed, .. } => {
                self.etcd
                    .processes
                    .iter_mut()
                    .filter(|p| p.m == m)
                    .for_each(|p| p.starting = self.load.is_some());
                self.etcd.settle();
                self.relink();
                self.check_start(m);
                self.after_boot(m, mounted, formed, had_data);
                self.reads_certificates(m);
                true
            }
            Boot::Exits(_) if pod.view.is_recovery => {
                self.server.edit_pod(m, |p| p.view.ended = true);
                true
            }
            Boot::Exits(message) => {
                self.coverage.hit("boot", message);
                self.note_crash(m, false);
                let trouble = etcd_operator_core::view::PodFailure::CrashLooping(message.into());
                let news = pod.view.trouble.as_ref() != Some(&trouble);
                // In the end everybody has seen it fail often enough, and the world comes to rest.
                if news || pod.ends < 4 * etcd_operator_core::lost::MANY_RESTARTS {
                    self.server.edit_pod(m, |p| {
                        p.view.trouble = Some(trouble);
                        p.view.restarts += 1;
                        p.view.started = false;
                        p.ends += 1;
                    });
                }
                news
            }
        }
    }
}

pub(crate) fn fate_name(fate: Fate) -> &'static str {
    match fate {
        Fate::Prompt => "prompt",
        Fate::ReplyLost => "reply lost",
        Fate::Late => "late",
        Fate::Dropped => "dropped",
        Fate::NotSent => "not sent",
    }
}
