//! Schedules with edits in a slow cloud: nodes, volumes, images, Secrets and DNS names arrive after seconds or after ten
//! minutes, and passing faults strike during the last rollout.
//!
//! Beside the properties of [`super::edits`]:
//! - **Convergence.** After the last fault, with no further edit, a spec that works reaches every member. With one that does not,
//!   every voter serves again. The user requests a retry only where the [`super::yardstick`] allows the operator no other.
//! - **Outages end.** Meanwhile, none lasts longer than two pending timeouts and eight new Pods take.
//! - **A healthy member never goes back**.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use etcd_operator_core::{
    action::{ClusterAction, Part},
    disk::MIB,
    health,
    ids::Uid,
    situation::{ClusterSituation, MemberFacts},
    spec::Blueprint,
    time::Time,
    version::EtcdVersion,
    view::PodFailure,
};

use super::{
    etcd::Process,
    kube::{M, PodObj, member_of},
    load::{AGENT, CROWDS, Flaw, MEMORY, USUAL_MEMORY},
    schedule::round,
    world::World,
};

/// The seeds of these schedules.
pub(crate) const SLOW: Range<u64> = 300_000_000_000..300_100_000_000;

/// Enough for five members that take 40 minutes each, and for the retries after two hours of faults.
const CONVERGES_WITHIN: Duration = Duration::from_secs(12 * 3_600);

/// The default, in seconds.
const PENDING_TIMEOUT: u64 = 900;

/// What a new Pod waits for, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Delay {
    Node,
    Volume,
    Image,
    Secret,
    /// etcd runs, and its peers cannot dial it.
    Dns,
}

#[derive(Clone, Default)]
pub(crate) struct Cloud {
    /// Seconds.
    pub(crate) delays: BTreeMap<Delay, u64>,
    /// Whether each delay hits only half of the Pods.
    pub(crate) varies: bool,
    /// Whether each Pod gets a node of its own, which goes with that Pod.
    pub(crate) has_node_for_each_pod: bool,
    until: BTreeMap<(Uid, Delay), Time>,
    /// When the node or the Secret comes that a member has asked for with these Pod settings. Unless each Pod gets its own node, it comes also if that Pod is deleted. It
    /// counts until etcd starts with them on that member. A Secret serves the other members too meanwhile.
    ordered: BTreeMap<(M, String, Delay), Time>,
}

/// The revision that a Pod asks for a node or a Secret with.
fn order_of(pod: &PodObj) -> String {
    format!("{} {:?}", pod.made_from.pod, pod.made_from.version)
}

impl Cloud {
    pub(crate) fn with(delay: Delay, seconds: u64) -> Self {
        Self { delays: [(delay, seconds)].into(), ..Self::default() }
    }
}

impl World {
    pub(crate) fn slow_down(&mut self) {
        let mut cloud = Cloud { varies: self.chance.percent(50), ..Cloud::default() };
        for delay in [Delay::Node, Delay::Volume, Delay::Image, Delay::Secret, Delay::Dns] {
            cloud.delays.insert(delay, self.chance.pick(&[0, 0, 0, 0, 0, 5, 30, 75, 200, 600]).unwrap());
        }
        self.set_cloud(cloud);
        self.choose_platform();
    }

    pub(crate) fn choose_platform(&mut self) {
        let for_each = self.chance.clone().percent(50);
        self.log(|| format!("world: each Pod gets its own node: {for_each}"));
        self.load().cloud.iter_mut().for_each(|cloud| cloud.has_node_for_each_pod = for_each);
    }

    pub(crate) fn set_cloud(&mut self, cloud: Cloud) {
        self.log(|| format!("world: new Pods wait for {:?}", cloud.delays));
        self.load().yardstick.pod_delay = Duration::from_secs(cloud.delays.values().sum());
        self.load().cloud = Some(cloud);
        self.server.edit_cluster(|c| c.view.pending_timeout = Duration::from_secs(PENDING_TIMEOUT));
    }

    pub(crate) fn check_rollback(&mut self, s: &ClusterSituation, action: &ClusterAction) {
        let ClusterAction::UpdateMember { name, part: Part::Pod, permit: Some(_), .. } = action else {
            return;
        };
        if let Some(revision) = s.revision() {
            self.check_spread(member_of(name.as_str()).unwrap(), &revision);
            if s.member(name).is_some_and(|m| m.probe.serves()) {
                self.check_suspect(member_of(name.as_str()).unwrap(), &revision.pod);
            }
        }
        let is_healthy = |m: &MemberFacts| {
            let pod = self.server.pod(member_of(name.as_str()).unwrap());
            m.probe.serves()
                && pod.is_some_and(|pod| pod.has_settings(&m.member.blueprint))
                && s.revision().is_some_and(|target| target.differs_reversibly(&m.member.blueprint))
                && health::broken_links(s).is_empty()
        };
        if self.load.is_some() && s.rollback().is_some() && s.member(name).is_some_and(is_healthy) {
            self.violated(|| format!("{name} is healthy, and goes back"));
        }
    }

    /// Whether the Pod still waits for this. The first question starts the wait.
    fn awaits(&mut self, pod: &PodObj, delay: Delay) -> bool {
        let Some(cloud) = self.load.as_mut().and_then(|load| load.cloud.as_mut()) else { return false };
        let until = cloud.until.entry((pod.view.uid.clone(), delay)).or_insert_with(|| {
            let seconds = cloud.delays.get(&delay).filter(|_| !cloud.varies || self.chance.percent(50));
            let until = self.now + Duration::from_secs(seconds.copied().unwrap_or(0));
            if !(delay == Delay::Secret || (delay == Delay::Node && !cloud.has_node_for_each_pod)) {
                return until;
            }
            let settings = &order_of(pod);
            let is_shared =
                |key: &(M, String, Delay)| (&key.1, key.2, delay) == (settings, Delay::Secret, Delay::Secret);
            let until = cloud
                .ordered
                .iter()
                .filter(|(key, _)| is_shared(key))
                .fold(until, |until, (_, at)| until.min(*at));
            *cloud.ordered.entry((pod.m, settings.clone(), delay)).or_insert(until)
        });
        self.now < *until
    }

    /// Whether the Pod waits for a node that only it gets.
    pub(crate) fn awaits_own_node(&mut self, pod: &PodObj) -> bool {
        let cloud = self.load.as_ref().and_then(|load| load.cloud.as_ref());
        cloud.is_some_and(|cloud| cloud.has_node_for_each_pod) && self.awaits(pod, Delay::Node)
    }

    /// Keeps a new Pod from starting. Returns whether that is news, or None if the Pod may go on.
    pub(crate) fn delay_pod(&mut self, pod: &PodObj) -> Option<bool> {
        if pod.view.started || pod.view.restarts > 0 {
            return None;
        }
        let (node, trouble) = match pod.view.ip {
            None if self.awaits(pod, Delay::Node) => {
                (None, Some(PodFailure::Unschedulable("no node".into())))
            }
            None if !self.server.is_trial(pod.m) && self.awaits(pod, Delay::Volume) => {
                (Some("node".into()), None)
            }
            Some(_) if self.awaits(pod, Delay::Image) => (pod.view.node.clone(), None),
            Some(_) if self.awaits(pod, Delay::Secret) => {
                (pod.view.node.clone(), Some(PodFailure::Misconfigured("secret \"late\" not found".into())))
            }
            Some(_) => {
                self.awaits(pod, Delay::Dns);
                let cloud = self.load.as_mut()?.cloud.as_mut()?;
                cloud.ordered.retain(|(m, settings, _), _| (*m, settings) != (pod.m, &order_of(pod)));
                return None;
            }
            None => return None,
        };
        let news = (&pod.view.node, &pod.view.trouble) != (&node, &trouble);
        if news {
            self.server.edit_pod(pod.m, |p| (p.view.node, p.view.trouble) = (node, trouble));
        }
        Some(news)
    }

    pub(crate) fn is_in_dns(&self, process: &Process) -> bool {
        let cloud = self.load.as_ref().and_then(|load| load.cloud.as_ref());
        cloud
            .and_then(|cloud| cloud.until.get(&(process.pod.clone(), Delay::Dns)))
            .is_none_or(|at| self.now >= *at)
    }

    /// Runs until `is_done` or for `limit`, with a fast clock while nothing moves. Returns whether it is done.
    pub(crate) fn run_until(&mut self, limit: Duration, mut is_done: impl FnMut(&mut World) -> bool) -> bool {
        let (end, mut idle) = (self.now + limit, 0);
        while self.now < end && self.violation.is_none() {
            if is_done(self) {
                return true;
            }
            idle = if round(self) || self.owes_writes() { 0 } else { idle + 1 };
            let step = if idle > 3 && idle % 2 == 0 { 15_000 } else { 1_500 };
            self.pass(step.min(end.0 - self.now.0));
            self.check_harm();
        }
        false
    }

    fn run_a_while(&mut self) {
        let seconds = self.chance.pick(&[2, 10, 20, 75, 200, 600]).unwrap();
        self.run_until(Duration::from_secs(seconds), |_| false);
    }

    fn passing_fault(&mut self) {
        let m = self.some_voter();
        self.disturb();
        match self.chance.below(6) {
            0 => {
                self.log(|| "fault: no image can be pulled for a while".into());
                self.load().registry_is_down = true;
            }
            1 => {
                self.log(|| "fault: the namespace admits no new Pod for a while".into());
                self.load().closed = Some(self.now);
            }
            2 => self.kill_for_memory(m),
            3 => self.exceed_usual_memory(),
            _ => self.break_something(),
        }
        self.run_a_while();
        (self.load().registry_is_down, self.load().closed) = (false, None);
        self.mend();
    }

    /// A last rollout meets passing faults. Then only time passes.
    pub(crate) fn converge(&mut self) {
        if self.load().cloud.is_none() {
            return;
        }
        if self.chance.percent(60) {
            let version = self.spec().version.map(|version| EtcdVersion::new(3, version.minor, 41));
            let (pod, max_request) = (format!("{MEMORY}{}", USUAL_MEMORY + 3), 3 * MIB / 2);
            let has_quota = self.server.cluster.as_ref().unwrap().view.has_quota;
            let metadata = self.spec().metadata.replace(AGENT, "");
            self.set_spec(Blueprint { pod, max_request, version, metadata, ..self.spec() }, has_quota);
        }
        for _ in 0..self.chance.below(4) * u64::from(self.load().outages) {
            self.run_a_while();
            self.passing_fault();
        }
        self.open_window();
        self.uncordon();
        if self.flaw(&self.spec()).is_some() {
            (self.load().memory, self.load().retired) = (USUAL_MEMORY, None);
        }
        let (mut since, mut written) = (self.now, self.now);
        let pod_takes: u64 = self.load().cloud.iter().flat_map(|cloud| cloud.delays.values()).sum();
        let longest_outage = Duration::from_secs(2 * PENDING_TIMEOUT + 8 * pod_takes);
        let converged = self.run_until(CONVERGES_WITHIN, |w| {
            w.follow_advice();
            if w.has_alarm() && w.etcd.instances[w.main_instance().unwrap()].in_use > MIB {
                w.set_data(MIB);
            }
            // The end of the operator's process is a fault too: the next one times a Pending Pod anew.
            written = if w.try_write() || w.operator.is_none() { w.now } else { written };
            if w.now.since(written) > longest_outage {
                w.violated(|| format!("outage: no write for {longest_outage:?}"));
            }
            since = if w.has_converged() { since } else { w.now };
            // A member with too little memory serves for a moment.
            w.now.since(since) > Duration::from_secs(20)
        });
        if converged {
            let works = self.flaw(&self.spec()).is_none();
            self.coverage.hit("convergence", if works { "the spec arrives" } else { "all serve again" });
        } else {
            let now = self.now;
            let status = self.operator.as_mut().and_then(|op| op.status(now));
            self.violated(|| format!("convergence: the cluster is stuck: {status:?}"));
        }
        self.load().cloud = None;
        self.server.edit_cluster(|c| c.view.pending_timeout = Duration::from_secs(300));
    }

    /// The flaw of these settings in a cluster of the wanted size.
    fn lasting_flaw(&self, spec: &Blueprint) -> Option<Flaw> {
        let replicas = self.server.cluster.as_ref().unwrap().view.replicas;
        self.flaw(spec).filter(|flaw| *flaw != Flaw::RefusesPeers || replicas > 1)
    }

    pub(crate) fn must_arrive(&self, spec: &Blueprint) -> bool {
        self.lasting_flaw(spec).is_none() && self.refusal(0, spec).is_none()
    }

    pub(crate) fn has_converged(&mut self) -> bool {
        let (spec, takes_writes) = (self.spec(), self.try_write());
        let (cluster, etcd) = (
            &self.server.cluster.as_ref().unwrap().view,
            &self.etcd.instances[self.main_instance().unwrap()],
        );
        let (flaw, must_arrive) = (self.lasting_flaw(&spec), self.must_arrive(&spec));
        let is_done = |p: &&Process| {
            let has = &self.server.pod(p.m).unwrap().made_from;
            // The operator may refuse another minor.
            let minor = |version: Option<EtcdVersion>| version.map(|version| version.minor);
            let has_version = has.version == spec.version || minor(has.version) != minor(spec.version);
            let awaits_room = self.is_crowded() && self.server.member(p.m).is_some_and(|o| !o.view.stays());
            self.etcd.serves(p) && (!must_arrive || awaits_room || (has.pod == spec.pod && has_version))
        };
        let done = self.etcd.processes.iter().filter(is_done).count();
        let has_no_room = self.is_crowded() && (flaw.is_some() || spec.pod == CROWDS);
        takes_writes && (done >= cluster.replicas || has_no_room) && done == etcd.voters().count()
    }
}
