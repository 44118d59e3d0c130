//! Outages during rollouts, beside an operator that is prompt: node pools come late or go for good, members have faults of their
//! own, and a client kills a member now and then. The [`super::yardstick`] judges each run.
//!
//! A run is a list of [`Event`]s. The lists are random, [written out](scripts), or [enumerated](super::exhaustive).

use std::{ops::Range, time::Duration};

use etcd_operator_core::spec::Blueprint;

use super::{
    kube::{CRASHES, M, Server},
    load::{
        AGENT, Breakdown, CROWDS, NO_IMAGE, NO_NODE, NO_SANDBOX, NOT_ADMITTED, REFUSES_PEERS, TIGHT,
        USUAL_MEMORY,
    },
    maintenance::Calendar,
    schedule::fair,
    slow::{Cloud, Delay},
    world::World,
};

/// The seeds of the random runs.
pub(crate) const OUTAGES: Range<u64> = 450_000_000_000..450_100_000_000;

/// The Pod settings that a cluster begins with.
const OLD: &str = "t";
/// Good settings, with a higher memory limit.
pub(crate) const NEW: &str = "memory 4";
/// Good settings, whose node pool is away at first.
pub(crate) const LATE: &str = "memory 5";

/// Enough for the retries after an hour of faults.
const ARRIVES_WITHIN: Duration = Duration::from_secs(12 * 3_600);

/// What a user, a client or the platform does. A fault that happens a second time ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    Edit(&'static str),
    Revert,
    /// An annotation injects a container that does not start.
    Agent,
    /// An annotation opts the members out of a mesh. Then each new Pod without it gets a container that does not start.
    OptOut,
    /// Another StorageClass.
    Class,
    /// Two more replicas.
    Grow,
    Restart,
    Window,
    /// The database fills, and the user raises the quota.
    Full,
    /// The node pool of these settings goes, with its Pods.
    Pool(&'static str),
    AllNodes,
    /// Admission refuses new Pods with these settings, as without their PriorityClass.
    Refuse(&'static str),
    /// Clients need more memory than the first limit.
    Load,
    /// A client kills the first voter once.
    Kill,
    /// The node of this voter goes, with its local volume.
    Node(usize),
    /// The first voter has this fault with any settings.
    Break(Breakdown),
    /// The last voter's node has no room for the first settings.
    NoRoom,
    /// The last voter's volume is gone for good, and so is its node.
    LoseVolume,
    OperatorRestarts,
}

pub(crate) const EVENTS: [Event; 30] = [
    Event::Edit(NEW),
    Event::Edit(LATE),
    Event::Edit(NO_NODE),
    Event::Edit(CRASHES),
    Event::Edit(TIGHT),
    Event::Pool(OLD),
    Event::Pool(LATE),
    Event::Load,
    Event::Node(0),
    Event::Window,
    Event::Edit(NO_SANDBOX),
    Event::Edit(NOT_ADMITTED),
    Event::Edit(REFUSES_PEERS),
    Event::Edit(NO_IMAGE),
    Event::Revert,
    Event::Agent,
    Event::OptOut,
    Event::Class,
    Event::Grow,
    Event::Restart,
    Event::Full,
    Event::AllNodes,
    Event::Refuse(OLD),
    Event::Kill,
    Event::Node(1),
    Event::Break(Breakdown::VolumeDoesNotAttach),
    Event::Break(Breakdown::ReadOnlyVolume),
    Event::NoRoom,
    Event::LoseVolume,
    Event::OperatorRestarts,
];

fn toggle<T: PartialEq>(all: &mut Vec<T>, one: T) -> bool {
    let position = all.iter().position(|other| *other == one);
    match position {
        Some(at) => drop(all.remove(at)),
        None => all.push(one),
    }
    position.is_none()
}

impl World {
    /// Forms a cluster with the default timeouts. Each new Pod waits so many seconds for this.
    pub(crate) fn begin_outages(&mut self, voters: usize, delay: Delay, seconds: u64) {
        (self.server, self.rewriter) = (Server::new(voters, false), false);
        (self.lost_node_after, self.tempts, self.tls_transitions) = (None, None, None);
        self.server.with_real_sizes();
        self.calendar = Some(Calendar::default());
        fair(self);
        self.begin_edits(true, false);
        self.set_cloud(Cloud::with(delay, seconds));
        self.load().away.push(LATE);
    }

    pub(crate) fn set_pod(&mut self, pod: &str) {
        self.edit_rest(|spec| spec.pod = pod.into());
    }

    fn edit_rest(&mut self, change: impl FnOnce(&mut Blueprint)) {
        let (mut spec, has_quota) = (self.spec(), self.server.cluster.as_ref().unwrap().view.has_quota);
        change(&mut spec);
        self.set_spec(spec, has_quota);
    }

    fn remove_pods(&mut self, goes: impl Fn(M, &str) -> bool) {
        let ended = self.server.pods.iter().filter(|p| goes(p.m, &p.made_from.pod)).map(|p| p.m);
        Vec::from_iter(ended).into_iter().for_each(|m| self.remove_pod(m));
    }

    pub(crate) fn happen(&mut self, event: Event) {
        self.log(|| format!("world: {event:?}"));
        self.disturb();
        let voters = self.voters();
        let (first, last) = (voters[0], voters[voters.len() - 1]);
        match event {
            // Alone, a member would prove these settings.
            Event::Edit(REFUSES_PEERS) if voters.len() == 1 => {}
            Event::Edit(pod) => self.set_pod(pod),
            Event::Revert => self.edit_rest(|spec| {
                (spec.pod, spec.metadata) = (OLD.into(), spec.metadata.replace(AGENT, ""));
            }),
            Event::Agent => self.edit_rest(|spec| spec.metadata.push(AGENT)),
            Event::OptOut => {
                self.edit_rest(|spec| spec.metadata.push('m'));
                self.wait(10);
                self.load().injects = true;
            }
            Event::Class => self.edit_rest(|spec| spec.class = Some("other".into())),
            Event::Grow => self.server.edit_cluster(|c| c.view.replicas = (c.view.replicas + 2).min(7)),
            Event::Restart => self.request_restart(),
            Event::Window => self.toggle_window(),
            Event::Full => {
                let quota = self.server.pods.iter().map(|p| p.made_from.quota).min().unwrap_or(0);
                if !self.server.cluster.as_ref().unwrap().view.has_quota && self.try_write() {
                    self.set_data(quota);
                    self.try_write();
                    let size = Some(super::load::LARGEST_VOLUME);
                    self.set_spec(Blueprint { quota: 4 * quota, size, ..self.spec() }, true);
                }
            }
            Event::Pool(pod) => {
                if toggle(&mut self.load().away, pod) {
                    self.remove_pods(|_, has| has == pod);
                }
            }
            Event::AllNodes => {
                self.load().has_no_nodes ^= true;
                if self.load().has_no_nodes {
                    self.remove_pods(|_, _| true);
                }
            }
            Event::Refuse(pod) => _ = toggle(&mut self.load().refused, pod),
            Event::Load => self.load().memory = 2 * USUAL_MEMORY + 1 - self.load().memory,
            Event::Kill => self.kill_for_memory(first),
            Event::Node(n) => {
                let m = voters[n % voters.len()];
                self.server.edit_pvc(m, |pvc| pvc.node_gone ^= true);
                if self.server.pvc(m).is_some_and(|pvc| pvc.node_gone) {
                    self.remove_pods(|of, _| of == m);
                }
            }
            Event::Break(_) if self.load().broken.is_some() => self.load().broken = None,
            Event::Break(how) => self.break_down(first, how),
            Event::NoRoom => {
                self.load().no_room = self.load().no_room.is_none().then_some((last, OLD));
                self.remove_pods(|m, has| m == last && has == OLD);
            }
            // Without a quorum of volumes, only a person can help.
            Event::LoseVolume if voters.len() < 3 || voters.iter().any(|m| self.server.pvc(*m).is_none()) => {
            }
            Event::LoseVolume => {
                self.remove_pods(|m, _| m == last);
                self.server.pvcs.retain(|pvc| pvc.m != last);
                self.load().nodes_apart = 2;
            }
            Event::OperatorRestarts => {
                self.operator = None;
                self.start_yardstick_over();
            }
        }
    }

    pub(crate) fn wait(&mut self, seconds: u64) {
        self.run_until(Duration::from_secs(seconds), |_| false);
    }

    /// The operator gets its time beside the faults. Then the faults of single members end, and the cluster must converge.
    pub(crate) fn end_outages(&mut self) {
        let pod_delay = self.load().yardstick.pod_delay;
        self.run_until(Duration::from_secs(240) + 6 * pod_delay, |_| false);
        self.disturb();
        self.mend();
        self.open_window();
        (self.load().no_room, self.load().has_no_nodes) = (None, false);
        let spec = self.spec();
        let works =
            |w: &World, revision: &Blueprint| w.flaw(revision).is_none() && w.refusal(0, revision).is_none();
        let is_good = works(self, &spec) && !(spec.pod == CROWDS && self.is_crowded());
        // A spec may prove itself before its fault shows. Then no revision is left to go back to.
        let is_hopeless = |w: &World| !is_good && !w.last_good().is_some_and(|good| works(w, good));
        if is_hopeless(self) {
            return self.coverage.hit("outages", "no revision works");
        }
        let mut since = self.now;
        let has_converged = self.run_until(ARRIVES_WITHIN, |w| {
            w.follow_advice();
            since = if w.has_converged() { since } else { w.now };
            w.now.since(since) > Duration::from_secs(20)
        });
        if has_converged {
            return self
                .coverage
                .hit("outages", if is_good { "the spec arrives" } else { "all serve again" });
        }
        if is_hopeless(self) {
            return self.coverage.hit("outages", "no revision works");
        }
        let now = self.now;
        let status = self.operator.as_mut().and_then(|op| op.status(now));
        self.violated(|| format!("yardstick 3: the cluster is stuck: {status:?}"));
    }

    /// A random run. Without some of its events, the others stay what they are.
    pub(crate) fn play_outages(&mut self, only: Option<&[u64]>) -> Vec<u64> {
        let voters = self.chance.pick(&[1, 1, 2, 3, 3, 3, 4, 5, 7]).unwrap();
        let delay = self.chance.pick(&[Delay::Node, Delay::Volume, Delay::Image, Delay::Secret]).unwrap();
        let seconds = self.chance.pick(&[0, 0, 0, 30, 75, 200]).unwrap();
        let count = 3 + self.chance.below(6);
        let mut draw = |n: u64| {
            let wait =
                self.chance.pick(&[1, 5, 15, 40, 90, 200, 600, 1_800]).unwrap() + self.chance.below(20);
            // The first events of the list make the outages that a rollout matters in.
            let among = if self.chance.percent(50) { 10 } else { EVENTS.len() };
            (n, self.chance.pick(&EVENTS[..among]).unwrap(), wait)
        };
        let mut events = Vec::from_iter((0..count).map(&mut draw));
        events.retain(|(n, ..)| only.is_none_or(|only| only.contains(n)));
        self.log(|| format!("world: {voters} voters, {seconds} s for {delay:?}, {events:?}"));
        self.begin_outages(voters, delay, seconds);
        self.choose_platform();
        for (_, event, wait) in &events {
            self.happen(*event);
            self.wait(*wait);
        }
        self.end_outages();
        events.into_iter().map(|(n, ..)| n).collect()
    }
}

/// Runs that once cost minutes without writes, or needed a person.
mod scripts {
    use super::{Event::*, *};
    use crate::sim::story::Story;

    /// Each event is followed by so many seconds.
    #[track_caller]
    fn run(voters: usize, events: &[(Event, u64)]) -> World {
        run_slowly(voters, (Delay::Node, 0), events)
    }

    /// Likewise, and each Pod waits so many seconds for its own node, volume or image.
    #[track_caller]
    fn run_slowly(voters: usize, (delay, seconds): (Delay, u64), events: &[(Event, u64)]) -> World {
        let mut w = World::new(1, None, false);
        w.begin_outages(voters, delay, seconds);
        w.load().cloud.iter_mut().for_each(|cloud| cloud.has_node_for_each_pod = true);
        w.story = Some(Story::default());
        for (event, seconds) in events {
            w.happen(*event);
            w.wait(*seconds);
        }
        let mut ended = w.clone();
        ended.end_outages();
        ended.require(true, "");
        w
    }

    #[test]
    fn a_new_pool_that_takes_90_s_ends_the_outage_of_the_old_one() {
        for voters in [3, 1, 2, 5, 7] {
            run(voters, &[(Pool(OLD), 5), (Edit(LATE), 90), (Pool(LATE), 0)]);
            run(voters, &[(Edit(LATE), 15), (Pool(OLD), 75), (Pool(LATE), 0)]);
            run(voters, &[(Pool(OLD), 5), (Edit(LATE), 7_200), (Pool(LATE), 0)]);
        }
    }

    #[test]
    fn absent_nodes_take_no_annotation_away() {
        run(3, &[(OptOut, 60), (AllNodes, 80), (AllNodes, 0)]);
    }

    #[test]
    fn a_trial_pod_that_goes_in_an_outage_is_created_again() {
        let breaks = Break(Breakdown::ReadOnlyVolume);
        run(3, &[(Edit(LATE), 3), (Pool(OLD), 8), (breaks, 102), (AllNodes, 100), (Pool(LATE), 12)]);
    }

    #[test]
    fn the_only_member_serves_while_its_successor_waits_for_a_node() {
        run(1, &[(Class, 0), (Edit(LATE), 90), (Pool(LATE), 0)]);
    }

    #[test]
    fn a_limit_that_has_killed_one_member_reaches_no_other() {
        let w = run(3, &[(Edit(TIGHT), 3_600)]);
        assert!(w.server.pods.iter().filter(|pod| pod.made_from.pod == TIGHT).count() <= 1);
    }

    #[test]
    fn a_successor_that_both_revisions_fail_for_is_tried_again() {
        run(3, &[(Refuse(OLD), 0), (Refuse(NEW), 0), (LoseVolume, 60), (Edit(NEW), 40), (Refuse(NEW), 0)]);
    }

    #[test]
    fn a_relaxed_rule_reaches_two_voters_that_keep_a_third_out() {
        run(3, &[(Edit(CROWDS), 200), (LoseVolume, 120), (Edit(NEW), 0)]);
    }

    #[test]
    fn a_refused_edit_holds_back_no_larger_quota() {
        run(1, &[(Edit(NOT_ADMITTED), 5), (Full, 0)]);
    }

    #[test]
    fn a_window_holds_back_no_cure() {
        run(3, &[(Window, 5), (Edit(NEW), 60), (Pool(OLD), 0)]);
    }

    #[test]
    fn a_short_outage_lets_no_bad_edit_through_the_window() {
        for seconds in [15, 120] {
            let mut w = run(3, &[(Window, 5), (Edit(NO_NODE), 60), (Pool(OLD), seconds), (Pool(OLD), 40)]);
            let all_run = w.etcd.processes.len() == 3;
            w.require(all_run, "the edit keeps a member down");
        }
    }

    /// How often the members have got other Pod settings.
    fn updates(w: &World) -> u64 {
        let voters = w.server.members.iter().filter(|o| o.view.recorded.is_voter);
        voters.map(|o| o.view.pod_generation.saturating_sub(1)).sum()
    }

    #[test]
    fn an_edit_whose_pod_never_starts_stops_one_member_once() {
        for voters in [1, 2, 3] {
            for typo in [NO_NODE, NO_IMAGE, NO_SANDBOX] {
                let mut w = run(voters, &[(Edit(typo), 7_200), (OperatorRestarts, 7_200)]);
                let is_once = updates(&w) == 2;
                w.require(is_once, "a member has tried the edit again");
            }
        }
    }

    #[test]
    fn an_edit_with_which_etcd_crashes_is_retried_once_by_a_spare_voter() {
        for (voters, attempts) in [(1, 1), (2, 1), (3, 2)] {
            let mut w = run(voters, &[(Edit(CRASHES), 14_400)]);
            let is_bounded = updates(&w) == 2 * attempts;
            w.require(is_bounded, "the number of attempts is wrong");
        }
    }

    #[test]
    fn a_slow_disk_does_not_fail_a_good_edit() {
        for voters in [1, 2] {
            let mut w = run_slowly(voters, (Delay::Volume, 130), &[(Edit(NEW), 400)]);
            let has_arrived = w.has_converged() && updates(&w) == voters as u64;
            w.require(has_arrived, "the edit has cost more than one restart of each member");
        }
    }

    #[test]
    fn a_pod_starts_in_an_outage_although_each_waits_minutes_for_its_own_node() {
        for voters in [1, 2, 3] {
            run_slowly(voters, (Delay::Node, 200), &[(Edit(NEW), 0)]);
            run_slowly(voters, (Delay::Node, 200), &[(Pool(OLD), 5), (Edit(NEW), 0)]);
            for typo in [NO_NODE, NO_IMAGE] {
                run_slowly(voters, (Delay::Node, 200), &[(Edit(typo), 5), (AllNodes, 5), (AllNodes, 0)]);
            }
        }
    }

    #[test]
    fn a_member_that_is_evicted_outside_the_window_keeps_its_revision_however_slow_its_disk() {
        for voters in [1, 3] {
            let events = [(Window, 5), (Edit(NEW), 60), (Node(0), 5), (Node(0), 600)];
            let mut w = run_slowly(voters, (Delay::Volume, 130), &events);
            let is_kept = updates(&w) == 0 && w.etcd.processes.len() == voters;
            w.require(is_kept, "the edit has passed the window");
        }
    }

    #[test]
    fn a_larger_quota_takes_no_edit_past_the_window() {
        for voters in [1, 3] {
            let mut w = run(voters, &[(Window, 5), (Edit(NEW), 60), (Full, 600)]);
            let is_kept = w.try_write() && w.server.pods.iter().all(|pod| pod.made_from.pod == OLD);
            w.require(is_kept, "the alarm lasts, or the edit has passed the window");
        }
    }

    #[test]
    fn the_only_member_gets_an_edit_soon_after_its_node_has_come() {
        let mut w = run(1, &[(Edit(LATE), 3_600), (Pool(LATE), 60)]);
        let has_arrived = w.server.pods[0].made_from.pod == LATE && w.server.members[0].view.generation < 6;
        w.require(has_arrived, "the edit is not tried, or was tried without a node");
    }
}
