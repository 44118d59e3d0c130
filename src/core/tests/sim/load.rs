//! What clients do to members in the schedules with edits, and what a spec does to them: the database and the WAL grow, quotas
//! raise the NOSPACE alarm, and memory limits kill etcd.

use std::time::Duration;

use etcd_operator_core::{
    disk::{self, MIB},
    etcd::quorum,
    spec::Blueprint,
    time::Time,
    version::EtcdVersion,
    view::PodFailure,
};

use super::{
    etcd::Process,
    kube::{CRASHES, M, MemberObj, PodObj},
    links::Links,
    observer::Event,
    slow::Cloud,
    world::World,
    yardstick::Yardstick,
};

/// A Pod setting with which etcd does not work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flaw {
    Crashes,
    NoImage,
    NoNode,
    /// Admission refuses the Pod, as for an exceeded ResourceQuota.
    NotAdmitted,
    /// The kubelet cannot set up the Pod, and says so only in Events.
    NoSandbox,
    /// It rejects every peer that dials it, as when DNS does not know their SANs.
    RefusesPeers,
    /// The limit suffices for a start, but not for the clients.
    TooLittleMemory,
    /// The limit suffices, except when a client lists all keys.
    Tight,
    /// An annotation injects an init container that does not start.
    BrokenAgent,
}

/// A fault of one member, whatever its spec.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Breakdown {
    VolumeDoesNotAttach,
    DamagedData,
    ReadOnlyVolume,
    /// The namespace has no room for its Pod.
    NotAdmitted,
}

pub(crate) const NO_IMAGE: &str = "no image";
pub(crate) const NO_NODE: &str = "no node";
pub(crate) const NOT_ADMITTED: &str = "not admitted";
pub(crate) const NO_SANDBOX: &str = "no sandbox";
pub(crate) const REFUSES_PEERS: &str = "refuses peers";
pub(crate) const TIGHT: &str = "tight";
/// While a voter has this setting, no member beyond [`Load::nodes_apart`] gets a node, as with a required anti-affinity.
pub(crate) const CROWDS: &str = "crowds";
/// In the metadata, for [`Flaw::BrokenAgent`].
pub(crate) const AGENT: char = 'a';
/// A patch release that has no image.
pub(crate) const MISTYPED: u32 = 400;
/// Admission refuses to expand a PVC beyond this size.
pub(crate) const LARGEST_VOLUME: u64 = 20_480 * MIB;
/// Followed by the limit. Any other setting has the limit [`USUAL_MEMORY`].
pub(crate) const MEMORY: &str = "memory ";
pub(crate) const USUAL_MEMORY: u64 = 2;

/// How long etcd lasts with too little memory.
const UNTIL_KILLED: Duration = Duration::from_secs(6);
/// How often a client lists all keys.
const LISTS_EVERY: Duration = Duration::from_secs(45);
/// Longer than a dry run and the restart that follows it.
pub(crate) const NOTICED: Duration = Duration::from_secs(21);

/// The kubelet's backoff after this many crashes.
pub(crate) fn backoff(crashes: u32) -> Duration {
    Duration::from_secs((5 << crashes.clamp(1, 6)).min(300))
}

#[derive(Clone)]
pub(crate) struct Load {
    /// The memory that etcd needs for its clients.
    pub(crate) memory: u64,
    pub(crate) links: Links,
    /// What new Pods wait for, in the schedules with a slow cloud.
    pub(crate) cloud: Option<Cloud>,
    /// A member that no spec can start.
    pub(crate) broken: Option<(M, Breakdown)>,
    /// Since when the namespace admits no new Pod, as under an exceeded ResourceQuota.
    pub(crate) closed: Option<Time>,
    /// The Pod setting whose node pool is gone.
    pub(crate) retired: Option<String>,
    /// The Pod settings whose node pools are away for now.
    pub(crate) away: Vec<&'static str>,
    /// The Pod settings that admission refuses for now.
    pub(crate) refused: Vec<&'static str>,
    pub(crate) has_no_nodes: bool,
    /// A member whose node has no room for these Pod settings.
    pub(crate) no_room: Option<(M, &'static str)>,
    /// How many members get a node with [`CROWDS`].
    pub(crate) nodes_apart: usize,
    /// Whether a new Pod without the label `m` gets a container that does not start.
    pub(crate) injects: bool,
    /// When a client last listed all keys.
    pub(crate) listed: Time,
    pub(crate) yardstick: Yardstick,
    /// Whether admission refuses Pods without the label `m`.
    pub(crate) demands_label: bool,
    /// Whether no new Pod gets its image, whatever its spec.
    pub(crate) registry_is_down: bool,
    /// Whether the member actors' probes have yet to return.
    pub(crate) probes_are_late: bool,
    /// Whether the data may grow unnoticed just before an edit.
    pub(crate) bursts: bool,
    /// Whether any fault may happen. Otherwise only those do that leave the cluster its writes.
    pub(crate) outages: bool,
    /// The spec and the target before the first edit. None once something has happened that cannot be undone.
    pub(crate) original: Option<(Blueprint, Blueprint)>,
    /// Entries that the operator has padded the log with.
    pub(crate) padded: u64,
    /// The oldest minor that can start.
    pub(crate) cluster_version: u32,
    /// Whether the only voter has run this minor, and neither its Pod's status nor a probe has shown that to the operator. No operator
    /// can tell that from a Pod that never ran.
    pub(crate) is_minor_unseen: bool,
}

impl World {
    pub(crate) fn flaw(&self, blueprint: &Blueprint) -> Option<Flaw> {
        let limit = blueprint.pod.strip_prefix(MEMORY).map_or(USUAL_MEMORY, |limit| limit.parse().unwrap());
        match blueprint.pod.as_str() {
            _ if self.has_no_pool(&blueprint.pod) => Some(Flaw::NoNode),
            NO_IMAGE => Some(Flaw::NoImage),
            NO_NODE => Some(Flaw::NoNode),
            NOT_ADMITTED => Some(Flaw::NotAdmitted),
            NO_SANDBOX => Some(Flaw::NoSandbox),
            _ if blueprint.version.is_some_and(|version| version.patch == MISTYPED) => Some(Flaw::NoImage),
            _ if blueprint.metadata.contains(AGENT) => Some(Flaw::BrokenAgent),
            _ if self.load.as_ref().is_some_and(|load| load.injects) && !blueprint.metadata.contains('m') => {
                Some(Flaw::BrokenAgent)
            }
            CRASHES => Some(Flaw::Crashes),
            REFUSES_PEERS => Some(Flaw::RefusesPeers),
            _ if limit < self.load.as_ref()?.memory => Some(Flaw::TooLittleMemory),
            TIGHT => Some(Flaw::Tight),
            _ => None,
        }
    }

    /// Whether no node matches these Pod settings.
    pub(crate) fn has_no_pool(&self, pod: &str) -> bool {
        let is_gone = |load: &Load| load.retired.as_deref() == Some(pod) || load.away.contains(&pod);
        self.load.as_ref().is_some_and(|load| load.has_no_nodes || is_gone(load))
    }

    pub(crate) fn has_no_room(&self, m: M, blueprint: &Blueprint) -> bool {
        self.load.as_ref().is_some_and(|load| load.no_room == Some((m, &blueprint.pod)))
    }

    /// The Pod has a node, and its status never says why it does not start. Returns whether that is news.
    fn hang(&mut self, pod: &PodObj) -> Option<bool> {
        let news = pod.view.node.is_none();
        if news && self.awaits_own_node(pod) {
            return self.delay_pod(pod);
        }
        if news {
            self.server.edit_pod(pod.m, |p| (p.view.node, p.view.trouble) = (Some("node".into()), None));
        }
        Some(news)
    }

    pub(crate) fn flaw_of(&self, m: M) -> Option<Flaw> {
        self.flaw(&self.server.pod(m)?.made_from)
    }

    /// Keeps a Pod from starting. Returns whether that is news, or None if the Pod may start.
    pub(crate) fn hold_pod(&mut self, pod: &PodObj) -> Option<bool> {
        if self.is_broken(pod.m, Breakdown::VolumeDoesNotAttach) && !self.has_no_pool(&pod.made_from.pod) {
            return self.hang(pod);
        }
        let pulls = self.load.as_ref()?.registry_is_down && !pod.view.has_run() && pod.view.restarts == 0;
        let is_new = self.server.member(pod.m).is_some_and(|o| !o.view.had_data()) && pod.view.ip.is_none();
        let flaw = pulls.then_some(Flaw::NoImage).or(self.flaw(&pod.made_from));
        let is_injected = flaw == Some(Flaw::BrokenAgent) && pod.view.ip.is_some() && pod.view.restarts == 0;
        let trouble = match flaw {
            _ if is_new && self.is_crowded() && pod.made_from.pod == CROWDS => {
                PodFailure::Unschedulable("didn't match pod anti-affinity rules".into())
            }
            _ if is_new && self.is_crowded() => {
                PodFailure::Unschedulable("didn't satisfy existing pods anti-affinity rules".into())
            }
            _ if self.has_no_room(pod.m, &pod.made_from) && pod.view.ip.is_none() => {
                PodFailure::Unschedulable("Insufficient cpu".into())
            }
            _ if is_injected => PodFailure::CannotStart("injected container agent".into()),
            Some(Flaw::NoNode) => PodFailure::Unschedulable("Insufficient cpu".into()),
            Some(Flaw::NoSandbox) => return self.hang(pod),
            Some(Flaw::NoImage) if pod.view.ip.is_some() => {
                let is_typo =
                    !pulls && pod.made_from.version.is_some_and(|version| version.patch == MISTYPED);
                if is_typo {
                    PodFailure::ImageNotFound("not found".into())
                } else {
                    PodFailure::ImagePull("i/o timeout".into())
                }
            }
            _ if pod.killed.is_some_and(|(at, times)| self.now.since(at) < backoff(times)) => {
                return Some(false);
            }
            _ => return self.delay_pod(pod),
        };
        let news = pod.view.trouble.as_ref() != Some(&trouble);
        if news {
            let awaited = is_injected.then(|| ("agent".into(), self.now));
            self.server
                .edit_pod(pod.m, |p| (p.view.trouble, p.view.awaits_injected) = (Some(trouble), awaited));
        }
        Some(news)
    }

    /// Whether the voters' Pods keep a new member out. One that is leaving blocks only its own node.
    pub(crate) fn is_crowded(&self) -> bool {
        let is_voter =
            |p: &&std::sync::Arc<PodObj>| self.server.member(p.m).is_some_and(|o| o.view.recorded.is_voter);
        let pods = || self.server.pods.iter().filter(is_voter);
        self.load.as_ref().is_some_and(|load| pods().count() >= load.nodes_apart)
            && pods()
                .any(|p| p.made_from.pod == CROWDS && self.server.member(p.m).is_some_and(|o| o.view.stays()))
    }

    /// The node pool of this Pod setting is deleted, with its Pods.
    pub(crate) fn retire(&mut self, pod: String) {
        self.log(|| format!("fault: no node suits {pod:?} any more"));
        self.coverage.hit("edit", "old settings stop working");
        let ended = self.server.pods.iter().filter(|p| p.made_from.pod == pod).map(|p| p.m);
        Vec::from_iter(ended).into_iter().for_each(|m| self.remove_pod(m));
        self.load().retired = Some(pod);
    }

    /// Of the voters that the operator has restarted, at most one has Pod settings with which etcd can never start.
    pub(crate) fn check_spread(&mut self, m: M, blueprint: &Blueprint) {
        let never_starts = [NO_IMAGE, NO_NODE, NO_SANDBOX].contains(&blueprint.pod.as_str());
        let has_it = |o: &&std::sync::Arc<MemberObj>| {
            let is_trying = o.view.permit.is_some() && o.view.recorded.is_voter && o.view.stays();
            let is_new = |p: &PodObj| p.made_from.pod == blueprint.pod && !p.view.deleting;
            o.m != m
                && is_trying
                && o.view.blueprint.pod == blueprint.pod
                && self.server.pod(o.m).is_some_and(|p| is_new(p))
        };
        let gets_it = self
            .server
            .member(m)
            .is_some_and(|o| o.view.recorded.is_voter && o.view.blueprint.pod != blueprint.pod);
        let other = self.server.members.iter().find(has_it).map(|o| o.m);
        if let Some(other) =
            other.filter(|_| never_starts && gets_it && self.load.is_some() && !self.has_alarm())
        {
            self.violated(|| format!("harm: m{m} gets settings with which m{other} does not start"));
        }
    }

    pub(crate) fn is_broken(&self, m: M, how: Breakdown) -> bool {
        self.load.as_ref().is_some_and(|load| load.broken == Some((m, how)))
    }

    /// Why admission refuses this Pod.
    pub(crate) fn refusal(&self, m: M, blueprint: &Blueprint) -> Option<&'static str> {
        let refuses = self.flaw(blueprint) == Some(Flaw::NotAdmitted)
            || self.is_broken(m, Breakdown::NotAdmitted)
            || self.load.as_ref()?.closed.is_some()
            || self.load.as_ref()?.refused.contains(&blueprint.pod.as_str())
            || (self.load.as_ref()?.demands_label && !blueprint.metadata.contains('m'));
        refuses.then_some("exceeded quota")
    }

    /// The operator is about to end this Pod. The quorum must outlast that, unless a new Pod can follow.
    pub(crate) fn check_successor(&mut self, m: M) {
        let closed = self.load.as_ref().and_then(|load| load.closed);
        let Some(index) =
            self.main_instance().filter(|_| closed.is_some_and(|at| self.now.since(at) >= NOTICED))
        else {
            return;
        };
        let voters = Vec::from_iter(self.etcd.instances[index].voters().map(|voter| voter.m));
        let has_pod =
            |m: M| self.server.pod(m).is_some_and(|p| !p.view.deleting && !p.view.ended && !p.node_lost);
        let others = voters.iter().filter(|other| **other != m && has_pod(**other)).count();
        if self.has_alarm() && voters.contains(&m) && has_pod(m) && others < quorum(voters.len()) {
            self.violated(|| format!("harm: the quorum needs m{m}, whose next Pod would be refused"));
        }
    }

    /// A file system grows only while a kubelet has it mounted.
    pub(crate) fn resize_volumes(&mut self) {
        let is_mounted = |m: &M| self.server.pod(*m).is_some_and(|p| p.view.ip.is_some() && !p.node_lost);
        let due = self.server.pvcs.iter().filter(|v| v.view.capacity < v.view.requested).map(|v| v.m);
        for m in Vec::from_iter(due.filter(is_mounted)) {
            self.server.edit_pvc(m, |v| v.view.capacity = v.view.requested);
        }
    }

    /// The kernel kills the members whose limit is too low.
    pub(crate) fn enforce_limits(&mut self) {
        let Some(load) = &mut self.load else { return };
        let lists = self.now.since(load.listed) >= LISTS_EVERY;
        if lists {
            load.listed = self.now;
        }
        let is_over = |p: &&Process| match self.flaw_of(p.m) {
            Some(Flaw::TooLittleMemory) => self.now.since(p.since) >= UNTIL_KILLED,
            Some(Flaw::Tight) => lists,
            _ => false,
        };
        let over = self.etcd.processes.iter().filter(is_over).map(|p| p.m);
        Vec::from_iter(over).into_iter().for_each(|m| self.kill_for_memory(m));
    }

    pub(crate) fn kill_for_memory(&mut self, m: M) {
        let Some(pod) = self.etcd.processes.iter().find(|p| p.m == m).map(|p| p.pod.clone()) else { return };
        self.log(|| format!("world: m{m} runs out of memory"));
        self.coverage.hit("load", "out of memory");
        self.observe(Event::OutOfMemory(m));
        self.note_crash(m, true);
        self.kill(&pod);
        let now = self.now;
        self.server.edit_pod(m, |pod| {
            let times = pod.killed.map_or(1, |(_, times)| times + 1);
            (pod.view.started, pod.view.ready, pod.killed) = (false, false, Some((now, times)));
            pod.view.restarts += 1;
            pod.view.trouble = Some(PodFailure::OutOfMemory);
        });
    }

    /// Bytes of this process's database file.
    pub(crate) fn file(&self, p: &Process) -> u64 {
        self.etcd.instances[p.instance].in_use
            + self.etcd.volumes[p.volume].as_ref().map_or(0, |data| data.free)
    }

    /// Bytes of the largest database file, also of a member that is restarting.
    pub(crate) fn largest_file(&self) -> u64 {
        let running = self.etcd.processes.iter().map(|p| self.file(p));
        let on_volumes = self.server.pvcs.iter().filter_map(|pvc| self.etcd.volumes[pvc.volume].as_ref());
        let stored = on_volumes.map(|data| self.etcd.instances[data.instance].in_use + data.free);
        running.chain(stored).max().unwrap_or(0)
    }

    fn quota_of(&self, p: &Process) -> u64 {
        self.server.pod(p.m).map_or(u64::MAX, |pod| pod.made_from.quota)
    }

    /// A client writes a little. Returns whether etcd has taken the write.
    pub(crate) fn try_write(&mut self) -> bool {
        let Some(index) = self.main_instance().filter(|index| self.etcd.has_quorum(*index)) else {
            return false;
        };
        let full =
            self.etcd.processes.iter().find(|p| !p.apart && self.file(p) >= self.quota_of(p)).map(|p| p.m);
        if let Some(m) = full.filter(|_| !self.has_alarm()) {
            self.log(|| format!("etcd: m{m} raises the NOSPACE alarm"));
            self.coverage.hit("load", "NOSPACE");
            self.etcd.instances[index].nospace = true;
        }
        !self.has_alarm()
    }

    /// Clients add keys until this many bytes are in use, or delete keys and compact.
    pub(crate) fn set_data(&mut self, in_use: u64) {
        let Some(index) = self.main_instance().filter(|index| self.etcd.has_quorum(*index)) else { return };
        let before = self.etcd.instances[index].in_use;
        if in_use > before && self.has_alarm() {
            return;
        }
        self.log(|| format!("clients: {} MiB are in use", in_use / MIB));
        self.etcd.instances[index].in_use = in_use;
        self.etcd.instances[index].revisions.newest += 1;
        for data in self.etcd.volumes.iter_mut().flatten() {
            data.free = (data.free + before).saturating_sub(in_use);
        }
    }

    /// Clients rewrite one key with the largest values and compact, so that only the WAL grows.
    pub(crate) fn write_large_values(&mut self) {
        if !self.try_write() {
            return;
        }
        self.coverage.hit("load", "large values");
        let fills = |p: &&Process| {
            let has = &self.server.pod(p.m).unwrap().made_from;
            let volume = self.server.pvc(p.m).map_or(has.size, |pvc| pvc.view.capacity).unwrap();
            // A Pod may get the settings for a larger volume just before that has grown.
            let volume = volume.max(self.server.target().and_then(|target| target.size).unwrap());
            let entries = has.snapshot_count.unwrap_or(disk::SNAPSHOT_COUNT) * has.max_request;
            // The status warns of a quota that the volume does not hold, and of a count that cannot fall while a voter is away.
            let is_held =
                has.max_request > 2 * MIB && has.snapshot_count.is_some_and(|n| (100..=170).contains(&n));
            !is_held
                && self.file(p) <= disk::held(volume, has.wal_bytes())
                && self.file(p) + entries + 3 * 64 * MIB > volume
        };
        if let Some(m) = self.etcd.processes.iter().find(fills).map(|p| p.m) {
            let has = self.server.pod(m).unwrap().made_from.clone();
            self.violated(|| {
                format!("the WAL fills the volume of m{m} while the database is within its quota: {has:?}")
            });
        }
    }

    /// The version in this member's Pod.
    pub(crate) fn version_of(&self, m: M) -> Option<EtcdVersion> {
        self.load.as_ref().and(self.server.pod(m)?.made_from.version)
    }

    /// The operator learns that etcd has run with this version.
    pub(crate) fn show_version(&mut self, version: Option<EtcdVersion>) {
        if let Some((load, version)) = self.load.as_mut().zip(version) {
            load.is_minor_unseen &= version.minor < load.cluster_version;
        }
    }

    /// A process has started. Its log must be ready for its version, and its data must fit into its quota.
    pub(crate) fn check_start(&mut self, m: M) {
        let (Some(load), Some(index)) = (&self.load, self.main_instance()) else { return };
        let (padded, oldest, outages) = (load.padded, load.cluster_version, load.outages);
        let is_unseen = load.is_minor_unseen;
        let (Some(p), Some(version)) = (self.etcd.processes.iter().find(|p| p.m == m), self.version_of(m))
        else {
            return;
        };
        let (file, quota) = (self.file(p), self.quota_of(p));
        if file >= quota && !outages {
            self.violated(|| {
                format!("harm: m{m} gets a quota of {} MiB for {} MiB of data", quota / MIB, file / MIB)
            });
        }
        if (version.minor < oldest && !is_unseen) || (version.minor > oldest && padded == 0) {
            self.violated(|| format!("m{m} starts etcd {version} on data that is not ready for it"));
        }
        let runs_it = |m: M| {
            self.etcd.processes.iter().any(|p| p.m == m)
                && self.version_of(m).is_some_and(|v| v.minor >= version.minor)
        };
        if self.etcd.has_quorum(index) && self.etcd.instances[index].members.iter().all(|l| runs_it(l.m)) {
            let is_alone = self.voters().len() == 1;
            (self.load().cluster_version, self.load().is_minor_unseen) =
                (version.minor, is_alone && (is_unseen || version.minor > oldest));
        }
    }
}
