//! Schedules in which a user edits every field that reaches a member, well or badly, and takes edits back.
//!
//! Properties:
//! - **No harm.** While every fault leaves the cluster its writes, so does every step of the operator, and every eviction that
//!   its PDB allows.
//!   No step costs a quorum for good because the namespace admits no new Pod.
//! - **Cure.** After any outage, writes return without a person once the spec would work, also while one member stays away.
//! - **No spread.** Settings with which etcd never starts are given to one voter at a time.
//! - **No trace.** After edits that were refused or taken back, the target is what it was.

use std::ops::Range;

use etcd_operator_core::{
    disk::{DEFAULT_QUOTA, MIB},
    spec::Blueprint,
    version::EtcdVersion,
};

use super::{
    calls::ApiCall,
    defrags::Defrags,
    kube::{CRASHES, M, Server},
    load::{
        AGENT, Breakdown, CROWDS, Flaw, LARGEST_VOLUME, Load, MEMORY, MISTYPED, NO_IMAGE, NO_NODE,
        NO_SANDBOX, NOT_ADMITTED, NOTICED, REFUSES_PEERS, USUAL_MEMORY,
    },
    schedule::round,
    world::World,
};

/// The seeds of these schedules.
pub(crate) const EDITS: Range<u64> = 400_000_000_000..400_100_000_000;

/// Rounds of 1.5 s within which writes must be back, also if volumes must grow or databases be defragmented first.
const CURE_ROUNDS: u64 = 600;

impl Server {
    /// A cluster with the defaults of the real API.
    pub(crate) fn with_real_sizes(&mut self) {
        self.edit_cluster(|c| {
            let (size, wal, max_request) = (Some(1_024 * MIB), None, 3 * MIB / 2);
            let spec = c.view.blueprint.clone();
            c.view.blueprint =
                Blueprint { size, wal, max_request, quota: DEFAULT_QUOTA, snapshot_count: None, ..spec };
            c.view.has_quota = false;
        });
    }
}

impl World {
    pub(crate) fn begin_edits(&mut self, outages: bool, bursts: bool) {
        let original = self.server.target().map(|target| (self.spec(), target));
        let (memory, links) = (USUAL_MEMORY, Default::default());
        self.load = Some(Load {
            memory,
            links,
            cloud: None,
            broken: None,
            closed: None,
            retired: None,
            away: Vec::new(),
            refused: Vec::new(),
            has_no_nodes: false,
            no_room: None,
            nodes_apart: 3,
            injects: false,
            listed: self.now,
            yardstick: Default::default(),
            demands_label: false,
            registry_is_down: false,
            probes_are_late: false,
            bursts,
            outages,
            original,
            padded: 0,
            cluster_version: 6,
            is_minor_unseen: false,
        });
        self.defrags = Some(Defrags::default());
        self.set_data(20 * MIB);
        self.run_for(2);
    }

    pub(crate) fn spec(&self) -> Blueprint {
        self.server.cluster.as_ref().unwrap().view.blueprint.clone()
    }

    pub(crate) fn load(&mut self) -> &mut Load {
        self.load.as_mut().unwrap()
    }

    pub(crate) fn run_for(&mut self, rounds: u64) {
        for _ in 0..rounds {
            round(self);
            self.pass(1_500);
            self.check_harm();
        }
    }

    /// The part of users, clients and the platform in a step.
    pub(crate) fn edit(&mut self) {
        let Some(outages) = self.load.as_ref().map(|load| load.outages) else { return };
        self.check_harm();
        match self.chance.below(100) {
            0..5 => self.edit_spec(),
            5 => self.take_back(),
            6..9 => self.change_data(outages),
            9 => self.write_large_values(),
            10..13 => self.drain(),
            13 if outages || self.is_at_rest() => self.break_something(),
            14 if self.chance.percent(40) => self.mend(),
            15 if outages && self.chance.percent(40) => {
                self.exceed_usual_memory();
            }
            16 if self.is_at_rest() && self.chance.percent(30) => {
                let m = self.some_voter();
                self.log(|| format!("user: deletes EtcdMember m{m}"));
                self.server.delete_member(m, self.now);
            }
            17..21 if self.calendar.is_some() => {
                let m = self.some_voter();
                self.plan_maintenance(m, outages || self.is_at_rest());
            }
            21..26 if self.load().bursts && self.is_at_rest() => self.lower_quota_after_burst(),
            26 if self.is_at_rest() && self.chance.percent(50) => self.scale(),
            27 if outages && self.chance.percent(30) => {
                let pod = self.server.pods.first().map(|p| p.made_from.pod.clone());
                pod.into_iter().for_each(|pod| self.retire(pod));
            }
            17..30 => {}
            _ => self.run_for(2),
        }
    }

    pub(crate) fn exceed_usual_memory(&mut self) {
        self.log(|| "clients: need more memory".into());
        self.load().memory = USUAL_MEMORY + 1;
    }

    /// From three members to five, or back.
    fn scale(&mut self) {
        let replicas = self.server.cluster.as_ref().unwrap().view.replicas;
        if replicas > 2 {
            self.log(|| format!("user: {} replicas", 8 - replicas));
            self.server.edit_cluster(|c| c.view.replicas = 8 - replicas);
        }
    }

    fn edit_spec(&mut self) {
        let (mut spec, mut has_quota) = (self.spec(), self.server.cluster.as_ref().unwrap().view.has_quota);
        let mut pick = |of: &[u64]| self.chance.pick(of).unwrap();
        for _ in 0..pick(&[1, 1, 1, 2]) {
            match pick(&[0, 0, 0, 1, 1, 2, 2, 3, 3, 4, 5, 5, 6, 7, 8, 9]) {
                0 => {
                    let flaws = [CRASHES, NO_IMAGE, NO_NODE, NOT_ADMITTED, NO_SANDBOX, REFUSES_PEERS];
                    spec.pod = flaws[pick(&[0, 1, 2, 3, 4, 5, 5]) as usize].into();
                }
                1 => spec.pod = format!("{MEMORY}{}", pick(&[1, 1, 4])),
                // A member in memory gets other settings only through a successor, for which there would be no node.
                2 if pick(&[0, 1]) == 0 && !self.server.memory => spec.pod = CROWDS.into(),
                2 => spec.pod = "u".into(),
                3 => (spec.quota, has_quota) = (pick(&[16, 60, 120, 300]) * MIB, true),
                4 => (spec.quota, has_quota) = (DEFAULT_QUOTA, false),
                5 => spec.size = Some(pick(&[700, 700, 850, 1_024, 2_048, 102_400]) * MIB),
                6 => (spec.pod, spec.max_request) = ("large requests".into(), 10 * MIB),
                7 => {
                    spec.version = Some(EtcdVersion::new(
                        3,
                        pick(&[5, 6, 7, 7]) as u32,
                        pick(&[40, 40, MISTYPED.into()]) as u32,
                    ))
                }
                9 if spec.metadata.contains(AGENT) => spec.metadata.clear(),
                9 => spec.metadata.push(AGENT),
                _ if pick(&[0, 1]) == 0 => spec.metadata.push('m'),
                _ => spec.class = Some("other".into()).filter(|_| !self.server.memory),
            }
        }
        if spec.pod != "large requests" {
            spec.max_request = 3 * MIB / 2;
        }
        self.set_spec(spec, has_quota);
    }

    pub(crate) fn set_spec(&mut self, spec: Blueprint, has_quota: bool) {
        self.log(|| format!("user: {}", super::story::spec(&spec)));
        if spec.differs_reversibly(&self.spec()) || spec.metadata != self.spec().metadata {
            self.start_yardstick_over();
            self.load().yardstick.attempts = Default::default();
        }
        if spec.pod != self.spec().pod {
            self.load().yardstick.replaced = (self.spec().pod, self.now);
        }
        self.server.edit_cluster(|c| {
            c.view.edit_may_block_setup = !spec.pod.starts_with(MEMORY);
            (c.view.blueprint, c.view.has_quota) = (spec, has_quota);
        });
    }

    fn take_back(&mut self) {
        if let Some((spec, _)) = self.load().original.clone() {
            self.coverage.hit("edit", "taken back");
            self.set_spec(spec, false);
        }
    }

    /// The quotas that members have, or are about to get by a decision that has been made.
    fn quotas(&self) -> impl Iterator<Item = u64> {
        let decided = self.operator.as_ref().is_some_and(|op| op.is_acting()) || !self.late_writes.is_empty();
        let late = self.late_writes.iter().map(|(_, call)| call.clone());
        let calls = late.chain(self.operator.iter().flat_map(|op| op.about_to_write()));
        let written = calls.filter_map(|call| match call {
            ApiCall::Update { blueprint, .. } | ApiCall::CreatePod { blueprint, .. } => Some(blueprint.quota),
            _ => None,
        });
        let specs = self.server.members.iter().map(|o| o.view.blueprint.quota);
        let target = self.server.target().filter(|_| decided).map(|target| target.quota);
        specs.chain(self.server.pods.iter().map(|p| p.made_from.quota)).chain(written).chain(target)
    }

    fn change_data(&mut self, outages: bool) {
        let quota = self.quotas().min().unwrap_or(DEFAULT_QUOTA);
        let fills = outages && self.chance.percent(50);
        let percent = if fills { 100 } else { 5 + self.chance.below(90) };
        self.set_data(quota * percent / 100);
        self.try_write();
        // The heartbeat reports a changed size.
        if let Some(mut op) = self.operator.take() {
            op.actors().into_iter().for_each(|m| _ = op.probe_member(self, m));
            self.operator = Some(op);
        }
    }

    /// The data grows between the last probe and an edit.
    fn lower_quota_after_burst(&mut self) {
        let quota = self.quotas().min().unwrap_or(DEFAULT_QUOTA);
        self.coverage.hit("edit", "after a burst");
        self.set_data(quota / 4 * 3);
        self.set_spec(Blueprint { quota: quota / 2, ..self.spec() }, true);
        self.load().probes_are_late = true;
        self.run_for(4);
        self.load().probes_are_late = false;
    }

    pub(crate) fn some_voter(&mut self) -> M {
        let voters: Vec<M> =
            self.etcd.instances[self.main_instance().unwrap()].voters().map(|l| l.m).collect();
        self.chance.pick(&voters).unwrap()
    }

    /// Whether all members work, and no change is under way.
    pub(crate) fn is_at_rest(&self) -> bool {
        let target = self.server.target();
        let rests = |m: M| {
            let pod =
                self.server.pod(m).filter(|p| p.view.ready && !p.view.deleting && self.flaw_of(m).is_none());
            pod.is_some_and(|p| {
                self.etcd.processes.iter().any(|q| q.m == m && self.is_in_dns(q) && !q.defragmenting)
                    && target
                        .as_ref()
                        .is_some_and(|t| !t.settings_differ(&p.made_from) && t.version == p.made_from.version)
            })
        };
        self.server
            .members
            .iter()
            .all(|o| o.view.stays() && o.view.recorded.is_voter && o.view.permit.is_none() && rests(o.m))
            && self.server.members.len() == self.server.cluster.as_ref().unwrap().view.replicas
            && self.load.as_ref().is_some_and(|load| load.links.dropped.is_none())
            && self.operator.as_ref().is_some_and(|op| !op.is_acting())
            && self.late_writes.is_empty()
            && !self.awaits_defrag()
    }

    /// A node drain evicts a Pod if the PDB allows that. No PDB can know of a member that is about to be killed, or of a
    /// defragmentation whose call has failed and arrives after all.
    fn drain(&mut self) {
        let m = self.some_voter();
        let dies = self.server.pods.iter().any(|p| self.flaw_of(p.m) == Some(Flaw::TooLittleMemory));
        // With a broken link, the operator deletes a Pod that it was granted without asking the PDB.
        let granted =
            self.ledger.granted.keys().any(|uid| self.server.pods.iter().any(|p| p.view.uid == *uid));
        self.server.count_ready_pods();
        let is_ready =
            |labelled| self.server.pod(m).is_some_and(|p| p.view.ready && p.view.voter_label == labelled);
        let is_released = is_ready(false) && self.is_cordoned(m);
        let is_allowed = is_released || (is_ready(true) && !self.server.pdb_refuses);
        let stale = self
            .server
            .pods
            .iter()
            .any(|p| p.view.ready && !self.etcd.processes.iter().any(|q| q.m == p.m && !q.apart));
        if is_allowed && !dies && !stale && !granted && !self.awaits_defrag() && !self.server.memory {
            self.log(|| format!("drain: evicts the Pod of m{m}"));
            self.coverage.hit("edit", "a drain");
            self.server.edit_pod(m, |p| p.view.deleting = true);
            self.server.pdb_refuses = true;
        }
    }

    pub(crate) fn break_something(&mut self) {
        let (one, other) = (self.some_voter(), self.some_voter());
        if one == other || self.chance.percent(30) {
            return self.send_away(one);
        }
        self.log(|| format!("fault: packets between m{one} and m{other} are dropped"));
        self.coverage.hit("edit", "a dead link");
        self.load().links.dropped = Some((one, other, self.now));
        // etcd's prober needs this long to notice. The user and the drains are slower.
        if !self.load().outages {
            self.run_for(50);
        }
    }

    /// The member's node goes down. Its Node may be deleted too.
    pub(crate) fn send_away(&mut self, m: M) {
        let Some(pod) = self.server.pod(m).map(|p| p.view.uid.clone()).filter(|_| !self.server.memory) else {
            return;
        };
        self.log(|| format!("fault: the node of m{m} is lost"));
        self.disturb();
        self.kill(&pod);
        self.server.edit_pod(m, |p| (p.node_lost, p.view.ready) = (true, false));
        if self.chance.percent(50) {
            self.server.pods.retain(|p| p.m != m);
            self.server.edit_pvc(m, |v| v.node_gone = true);
        }
    }

    pub(crate) fn break_down(&mut self, m: M, how: Breakdown) {
        self.log(|| format!("fault: m{m} does not start again: {how:?}"));
        self.disturb();
        self.load().broken = Some((m, how));
        self.server.edit_pod(m, |p| p.view.deleting = true);
    }

    pub(crate) fn mend(&mut self) {
        self.log(|| "world: nodes and links are back".into());
        self.heal_nodes();
        (self.load().links.dropped, self.load().broken) = (None, None);
    }

    /// Without outages, the cluster takes writes at every moment.
    pub(crate) fn check_harm(&mut self) {
        let Some(outages) = self.load.as_ref().map(|load| load.outages) else { return };
        let takes_writes = self.try_write();
        self.check_yardstick(takes_writes);
        if !takes_writes && !outages {
            self.violated(|| "harm: the cluster takes no writes".into());
        }
        // A larger volume, a derived quota for a database that needs it, a finished shrink and a newer minor stay.
        let (target, derived) =
            (self.server.target().unwrap(), self.server.cluster.as_ref().unwrap().view.recorded.derived);
        let stays = |(_, was): &mut (Blueprint, Blueprint)| {
            target.size > was.size
                || derived.quota != Some(was.quota)
                || target.version.map(|v| v.minor) != was.version.map(|v| v.minor)
        };
        self.load().original.take_if(stays);
    }

    /// The user writes a spec that works. Writes must come back, and then everything else.
    pub(crate) fn end_edits(&mut self) {
        let Some(outages) = self.load.as_ref().map(|load| load.outages) else { return };
        self.fair = true;
        self.disturb();
        // A member on a cordoned node can move only if the others leave it a node.
        if outages || self.is_crowded() {
            self.uncordon();
        }
        self.mend();
        self.converge();
        // The operator rightly refuses volumes or a quota that a database file has outgrown.
        let file = self.largest_file();
        match self.load().original.clone().filter(|(_, was)| !outages && file < was.quota / 10 * 8) {
            Some((_, was)) => {
                self.open_window();
                self.take_back();
                self.run_for(10);
                // A quota falls only while every member answers.
                for _ in 0..CURE_ROUNDS {
                    if self.server.target().unwrap().quota > was.quota {
                        self.run_for(1);
                    }
                }
                let mut target = self.server.target().unwrap();
                // After a wrong guess, the count suits the Pods that are created until the retry.
                if self.server.cluster.as_ref().unwrap().view.recorded.pause().is_some() {
                    target.snapshot_count = was.snapshot_count;
                }
                if self.load().original.is_some() && target != was {
                    self.violated(|| format!("trace: the target was {was:?}, and is {target:?}"));
                }
            }
            None => self.cure(outages),
        }
        self.open_window();
        self.mend();
    }

    fn cure(&mut self, outages: bool) {
        let closes = self.has_alarm() && self.chance.percent(30);
        if closes {
            self.log(|| "fault: the namespace admits no new Pod".into());
            self.load().closed = Some(self.now);
            self.run_for(NOTICED.as_millis() as u64 / 1_500);
        }
        let (target, index) = (self.server.target().unwrap(), self.main_instance().unwrap());
        let newest = self
            .server
            .members
            .iter()
            .map(|o| o.view.blueprint.version)
            .chain([target.version])
            .max()
            .unwrap();
        let frees = self.chance.percent(50);
        // The status advises larger volumes, from which the quota follows.
        let derives =
            !frees && !self.server.memory && self.chance.percent(50) && target.quota < DEFAULT_QUOTA;
        let quota = if frees {
            self.quotas().fold(target.quota, u64::max)
        } else if derives {
            DEFAULT_QUOTA
        } else {
            4 * DEFAULT_QUOTA
        };
        // A member moves to another class only if the data fits there.
        let moves = self.server.members.iter().any(|o| o.view.blueprint.class != target.class);
        let largest =
            self.server.members.iter().map(|o| o.view.blueprint.size).fold(target.size, Option::max);
        let size =
            largest.filter(|largest| frees && !moves && *largest < LARGEST_VOLUME).or(Some(LARGEST_VOLUME));
        let pod = format!("{MEMORY}{}", USUAL_MEMORY + 2);
        self.load().retired.take_if(|retired| *retired == pod);
        self.set_spec(
            Blueprint {
                pod,
                quota,
                size,
                max_request: 3 * MIB / 2,
                version: newest.map(|newest| EtcdVersion::new(3, newest.minor, 40)),
                class: target.class,
                metadata: self.spec().metadata.replace(AGENT, ""),
                ..self.spec()
            },
            !derives,
        );
        // A removal may be on its way, and a majority must be left after it.
        let stays = |m: M| self.server.member(m).is_some_and(|o| o.view.stays());
        let voters = self.etcd.instances[index].voters().filter(|l| stays(l.m)).count();
        if outages && voters > 2 && self.chance.percent(60) {
            let m = self.some_voter();
            match self.chance.below(6) {
                0 => self.break_down(m, Breakdown::VolumeDoesNotAttach),
                1 => self.break_down(m, Breakdown::DamagedData),
                2 => self.break_down(m, Breakdown::ReadOnlyVolume),
                3 => self.break_down(m, Breakdown::NotAdmitted),
                _ => self.send_away(m),
            }
            self.coverage.hit("cure", "while a member is away");
        }
        if closes {
            self.coverage.hit("cure", "while no Pod is admitted");
            self.run_for(60);
            self.load().closed = None;
        } else if outages && self.chance.percent(25) {
            self.log(|| "fault: no image can be pulled for a while".into());
            self.coverage.hit("cure", "while no image is pulled");
            self.load().registry_is_down = true;
            let rounds = 40 + self.chance.below(60);
            self.run_for(rounds);
            self.load().registry_is_down = false;
        }
        let cause = if self.has_alarm() {
            "NOSPACE"
        } else if self.etcd.has_quorum(index) {
            "nothing"
        } else {
            "no quorum"
        };
        // If the last good revision starts nowhere either, a broken member may spend a second attempt on its own fault.
        let attempts = 1 + u64::from(self.load().retired.is_some() && self.load().broken.is_some());
        let mut taken = 0;
        for _ in 0..attempts * CURE_ROUNDS {
            if frees && self.has_alarm() && self.etcd.instances[index].in_use > MIB {
                self.set_data(MIB);
            }
            // Its Pod may have been on its way when admission began to refuse it.
            if let Some((m, Breakdown::NotAdmitted)) = self.load().broken
                && self.server.pod(m).is_some_and(|p| !p.view.deleting)
            {
                self.server.edit_pod(m, |p| p.view.deleting = true);
            }
            self.run_for(1);
            // A member with too little memory serves for a moment.
            taken = if self.try_write() { taken + 1 } else { 0 };
            if taken > 15 || self.violation.is_some() {
                return self.coverage.hit("cure", cause);
            }
        }
        let now = self.now;
        let status = self.operator.as_mut().and_then(|op| op.status(now));
        self.violated(|| format!("cure: writes are not back after {cause}: {status:?}"));
    }
}
