//! Schedules in which nodes are drained, fail, are deleted and are added. The scheduler prefers a node without a member, and a
//! node may have no room, which the operator cannot see.
//!
//! Beside the general properties: a voter is replaced only after its Node has been deleted with its volume for five minutes, no
//! restart is in vain for a local volume, moves do not repeat, and voters end on distinct nodes if that is possible.
//! Then all nodes are replaced one by one without a spare: every drain ends, and a quorum runs all the time.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use etcd_operator_core::{
    action::ClusterAction,
    etcd::quorum,
    ids::Uid,
    lost_node::GRACE,
    nodes::{NodeView, NodesView, Reach},
    observed::{ObservedCluster, ObservedMember},
    reason::Reason,
    situation::ClusterSituation,
    time::Time,
    view::PodFailure,
};

use super::{
    kube::{M, PodObj, member_of},
    schedule::round,
    world::{Chance, NOWHERE, World},
};

pub(crate) const NODES: Range<u64> = 200_000_000_000..200_100_000_000;

const ONLY_TAINTED: &str = "0/3 nodes are available: 1 node(s) had untolerated taint(s), 2 node(s) didn't match PersistentVolume's node affinity";
const NO_ROOM: &str = "0/3 nodes are available: 3 Insufficient cpu";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Ready,
    Cordoned,
    NotReady,
    Deleted(Time),
}

#[derive(Clone, Debug, Default)]
struct Node {
    state: State,
    full: bool,
    /// Whether it may have refused a voter for a cause that ended unseen by the operator.
    excused: bool,
}

impl Node {
    fn is_deleted(&self) -> bool {
        matches!(self.state, State::Deleted(_))
    }
}

#[derive(Clone)]
pub(crate) struct Pool {
    nodes: BTreeMap<String, Node>,
    /// Whether a volume is tied to the node of its first Pod.
    local: bool,
    /// Whether the operator may get PersistentVolumes.
    reads_volumes: bool,
    /// The node of each local volume.
    homes: BTreeMap<M, String>,
    /// The Pods that were to move since the last change of a node, by the nodes that had members then.
    moves: BTreeMap<Vec<String>, BTreeSet<Uid>>,
}

impl Pool {
    pub(crate) fn new(chance: &mut Chance) -> Self {
        Self {
            nodes: (0..=chance.below(4)).map(|n| (format!("n{n}"), Node::default())).collect(),
            local: chance.percent(50),
            reads_volumes: chance.percent(90),
            homes: BTreeMap::new(),
            moves: BTreeMap::new(),
        }
    }

    fn names(&self, holds: impl Fn(&str, &Node) -> bool) -> Vec<String> {
        self.nodes.iter().filter(|(name, node)| holds(name, node)).map(|(name, _)| name.clone()).collect()
    }

    /// What the cache of Nodes answers.
    pub(crate) fn view(&self, seen: &ObservedCluster) -> NodesView {
        let node_of = |m: &ObservedMember| {
            m.pod.present().and_then(|pod| pod.node.clone()).or_else(|| m.member.recorded.node.clone())
        };
        let staying = seen.members.iter().filter(|m| m.member.stays() && !m.member.waiting);
        let taken: Vec<String> = staying.filter_map(node_of).collect();
        let shares = |name: &String| taken.iter().filter(|other| *other == name).count() > 1;
        let usable = self.names(|_, node| node.state == State::Ready);
        let mut view = NodesView { usable_nodes: usable.len(), ..NodesView::default() };
        if taken.iter().any(shares) {
            view.free = usable.into_iter().filter(|name| !taken.contains(name)).collect();
        }
        for (m, name) in seen.members.iter().filter_map(|m| Some((m, node_of(m)?))) {
            let (state, deleted) = (self.nodes[&name].state, self.nodes[&name].is_deleted());
            if self.reads_volumes && !m.member.memory && (deleted || (shares(&name) && !view.free.is_empty()))
            {
                let reach = match (self.local, deleted) {
                    (true, true) => Reach::Nowhere,
                    (true, false) => Reach::Somewhere { free: Vec::new() },
                    (false, _) => Reach::Somewhere { free: view.free.clone() },
                };
                view.volumes.insert(m.member.uid.clone(), reach);
            }
            let (unschedulable, down) =
                (deleted || state == State::Cordoned, deleted || state == State::NotReady);
            view.of_members
                .insert(m.member.uid.clone(), NodeView { name, zone: None, unschedulable, down, deleted });
        }
        view
    }
}

impl World {
    fn pool(&mut self) -> &mut Pool {
        self.pool.as_mut().unwrap()
    }

    fn pods_on(&self, node: &str) -> Vec<M> {
        self.server
            .pods
            .iter()
            .filter(|pod| pod.view.node.as_deref() == Some(node))
            .map(|pod| pod.m)
            .collect()
    }

    /// The scheduler's choice for this Pod, or whether it is news that no node fits.
    pub(crate) fn place(&mut self, pod: &PodObj) -> Result<String, bool> {
        let Some(pool) = &self.pool else { return Ok("node".into()) };
        let home = pool.homes.get(&pod.m);
        let mut fitting = pool.names(|name, node| {
            node.state == State::Ready && !node.full && home.is_none_or(|home| home == name)
        });
        let fewest = fitting.iter().map(|name| self.pods_on(name).len()).min();
        fitting.retain(|name| Some(self.pods_on(name).len()) == fewest);
        let why = match home.map(|home| &pool.nodes[home]) {
            Some(node) if node.is_deleted() => NOWHERE,
            Some(_) => ONLY_TAINTED,
            None => NO_ROOM,
        };
        let Some(node) = self.chance.pick(&fitting) else {
            let trouble = Some(PodFailure::Unschedulable(why.into()));
            let is_news = pod.view.trouble != trouble;
            if is_news {
                self.server.edit_pod(pod.m, |pod| pod.view.trouble = trouble);
            }
            return Err(is_news);
        };
        self.log(|| format!("scheduler: m{} goes to {node}", pod.m));
        if self.pool().local && pod.memory.is_none() {
            self.pool().homes.insert(pod.m, node.clone());
        }
        Ok(node)
    }

    /// Whether all voters run, and the others hold a quorum without this node.
    fn can_lose(&self, node: &str) -> bool {
        let Some(index) = self.main_instance() else { return false };
        let (instance, there) = (&self.etcd.instances[index], self.pods_on(node));
        let voters = instance.voters().count();
        let is_steady = self.server.members.iter().all(|o| o.view.stays())
            && self.server.pods.iter().all(|pod| !pod.view.deleting)
            && self.server.cluster.as_ref().is_some_and(|c| c.view.replicas == voters)
            && (instance.members.len(), self.etcd.alive_voters(index)) == (voters, voters);
        is_steady && instance.voters().filter(|l| !there.contains(&l.m)).count() >= quorum(voters)
    }

    fn set_node(&mut self, name: &str, state: State) {
        self.log(|| format!("world: node {name} is {state:?}"));
        let recorded = self.server.cluster.as_ref().and_then(|c| c.view.recorded.voter_move.as_ref());
        // Only a running operator sees that a node stops being free, and none looks during an attempt.
        let is_offered = recorded.is_some_and(|last| last.offered.iter().any(|node| node == name));
        let was_deleted = self.pool().nodes[name].is_deleted();
        let node = self.pool().nodes.get_mut(name).unwrap();
        (node.state, node.excused) = (state, node.excused || is_offered);
        let is_down = !matches!(state, State::Ready | State::Cordoned);
        for m in self.pods_on(name) {
            if is_down {
                let uid = self.server.pod(m).unwrap().view.uid.clone();
                self.kill(&uid);
            }
            self.server
                .edit_pod(m, |pod| (pod.node_lost, pod.view.ready) = (is_down, pod.view.ready && !is_down));
        }
        if was_deleted {
            self.coverage.hit("nodes", "a Node registers again");
        }
        self.show_nodes();
    }

    /// A change of a Node wakes the supervisor.
    fn show_nodes(&mut self) {
        self.pool().moves.clear();
        if let Some(mut op) = self.operator.take() {
            let seen = op.seen();
            self.show_maintenance(&mut op.memory, &seen);
            op.memory.situation(&seen, self.now);
            self.operator = Some(op);
        }
    }

    /// The garbage collector deletes the Pods of deleted Nodes.
    fn collect_orphans(&mut self) {
        let deleted = self.pool().names(|_, node| node.is_deleted());
        self.server.pods.retain(|pod| pod.view.node.as_ref().is_none_or(|node| !deleted.contains(node)));
    }

    /// Now and then, one change of a node, or a quiet time.
    pub(crate) fn change_nodes(&mut self) {
        let Some(pool) = self.pool.as_ref().filter(|_| self.chance.percent(8)) else { return };
        let name = self.chance.pick(&pool.names(|_, _| true)).unwrap();
        let (state, count) = (pool.nodes[&name].state, pool.nodes.len());
        let has_other =
            !pool.names(|other, node| other != name && !node.is_deleted() && !node.full).is_empty();
        match self.chance.below(10) {
            0..3 => {
                let minutes = 1 + self.chance.below(8);
                self.run_minutes(minutes);
            }
            3 if count < 6 => {
                let full = self.chance.percent(40);
                self.log(|| format!("world: node n{count} is added, full: {full}"));
                self.pool()
                    .nodes
                    .insert(format!("n{count}"), Node { full, excused: full, ..Node::default() });
                self.show_nodes();
            }
            4 if self.chance.percent(30) => self.pool().nodes.get_mut(&name).unwrap().full = false,
            _ if state != State::Ready && self.chance.percent(60) => self.set_node(&name, State::Ready),
            _ if state != State::Ready => self.collect_orphans(),
            5 | 6 if self.can_lose(&name) && self.server.members.iter().all(|o| o.view.permit.is_none()) => {
                self.set_node(&name, State::Cordoned);
                for m in self.pods_on(&name) {
                    self.server.edit_pod(m, |pod| pod.view.deleting = true);
                }
            }
            7 => self.set_node(&name, State::NotReady),
            8 | 9 if has_other && self.can_lose(&name) => {
                self.set_node(&name, State::Deleted(self.now));
                if self.chance.percent(50) {
                    self.collect_orphans();
                }
            }
            _ => {}
        }
    }

    fn run_minutes(&mut self, minutes: u64) {
        let (end, mut idle) = (self.now.0 + minutes * 60_000, 0);
        while self.now.0 < end && self.violation.is_none() {
            idle = if round(self) { 0 } else { idle + 1 };
            self.pass(if idle > 7 && idle % 3 == 0 { 60_000 } else { 1_500 });
        }
    }

    /// Nodes stop changing, and all come back that are not deleted. Then the voters must be spread.
    pub(crate) fn rest_nodes(&mut self) {
        if self.pool.is_none() || self.violation.is_some() {
            return;
        }
        self.fair = true;
        self.collect_orphans();
        if !self.pool().names(|_, node| node.state == State::NotReady).is_empty() {
            self.coverage.hit("nodes", "a Node stays not Ready");
            self.run_minutes(12);
        }
        for name in self.pool().names(|_, node| matches!(node.state, State::NotReady | State::Cordoned)) {
            self.set_node(&name, State::Ready);
        }
        let attempts = |w: &World| w.server.cluster.as_ref().and_then(|c| c.view.recorded.voter_move.clone());
        for _ in 0..3 {
            self.run_minutes(12);
            let retry = attempts(self).and_then(|last| last.retry_after).unwrap_or(self.now);
            self.pass(retry.0.saturating_sub(self.now.0));
        }
        self.run_minutes(12);
        if attempts(self).is_some_and(|last| !last.tried.is_empty()) {
            self.coverage.hit("nodes", "a free node has no room");
        }
        let pool = self.pool.as_ref().unwrap();
        let shared = pool.names(|name, _| self.pods_on(name).len() > 1);
        let free = pool
            .names(|name, node| node.state == State::Ready && !node.excused && self.pods_on(name).is_empty());
        let may_move = (pool.reads_volumes || self.server.memory) && self.server.pods.len() >= 3;
        if pool.nodes.len() == 1 {
            self.coverage.hit("nodes", "one node");
        }
        if may_move && !shared.is_empty() && !free.is_empty() {
            self.violated(|| format!("voters share {shared:?}, although {free:?} could take one"));
        }
    }

    /// Runs until `is_done`, for an hour at most. A quorum must run meanwhile.
    fn keep_quorum_until(&mut self, what: &str, mut is_done: impl FnMut(&mut Self) -> bool) {
        let (end, mut idle) = (self.now.0 + 3_600_000, 0);
        while self.violation.is_none() && !is_done(self) {
            idle = if round(self) { 0 } else { idle + 1 };
            self.pass(if idle > 7 && idle % 3 == 0 { 60_000 } else { 1_500 });
            let index = self.main_instance().unwrap();
            if self.etcd.alive_voters(index) < quorum(self.voters().len()) {
                self.violated(|| format!("the quorum is lost before {what}"));
            } else if self.now.0 > end {
                self.violated(|| format!("an hour passes before {what}"));
            }
        }
    }

    /// One attempt of `kubectl drain`. Returns whether the node is empty.
    fn evict_from(&mut self, node: &str) -> bool {
        for m in self.pods_on(node) {
            self.server.count_ready_pods();
            let pod = &self.server.pod(m).unwrap().view;
            if !(pod.deleting || (pod.is_ready_voter() && self.server.pdb_refuses)) {
                self.log(|| format!("drain: evicts m{m}"));
                self.server.edit_pod(m, |pod| pod.view.deleting = true);
                self.server.count_ready_pods();
            }
        }
        self.pods_on(node).is_empty()
    }

    /// Each node is drained and deleted. Its successor comes when all voters run again, and the next drain follows within a minute.
    pub(crate) fn replace_nodes(&mut self) {
        let Some(pool) = self.pool.as_ref().filter(|_| self.violation.is_none()) else { return };
        let (old, voters) = (pool.names(|name, _| self.pods_on(name).len() == 1), self.voters().len());
        let is_whole = move |w: &mut Self| {
            let ready = w.server.pods.iter().filter(|pod| pod.view.is_ready_voter()).count();
            ready >= voters && w.etcd.alive_voters(w.main_instance().unwrap()) >= voters
        };
        if voters < 3 || old.len() != voters || !pool.reads_volumes || !is_whole(self) {
            return;
        }
        for name in self.pool().names(|name, node| !old.iter().any(|it| it == name) && !node.is_deleted()) {
            self.set_node(&name, State::Deleted(self.now));
        }
        self.pool().nodes.values_mut().for_each(|node| node.full = false);
        for name in old {
            self.set_node(&name, State::Cordoned);
            self.keep_quorum_until(&format!("{name} is drained"), |w| w.evict_from(&name));
            self.set_node(&name, State::Deleted(self.now));
            self.keep_quorum_until("all voters run again", is_whole);
            self.log(|| format!("world: node {name}+ is added"));
            self.pool().nodes.insert(format!("{name}+"), Node::default());
            self.show_nodes();
            let mut rounds = 0..self.chance.below(40);
            self.keep_quorum_until("the next drain", |_| rounds.next().is_none());
        }
        self.run_minutes(12);
        self.coverage.hit("nodes", "all nodes are replaced without a spare");
    }

    pub(crate) fn check_nodes(&mut self, s: &ClusterSituation, action: &ClusterAction) {
        let Some(pool) = &self.pool else { return };
        let (ClusterAction::DeleteMember { name, .. } | ClusterAction::UpdateMember { name, .. }) = action
        else {
            return;
        };
        let Some(m) = s.member(name).filter(|m| s.is_voter(m)) else { return };
        let home = pool.homes.get(&member_of(name.as_str()).unwrap()).map(|home| pool.nodes[home].state);
        match action.why() {
            Some(Reason::NodeLost) => {
                self.coverage.hit("nodes", "a voter of a deleted Node is replaced");
                if !matches!(home, Some(State::Deleted(at)) if self.now.since(at) >= GRACE) {
                    self.violated(|| format!("{name} is replaced, and the node of its volume is {home:?}"));
                }
            }
            Some(Reason::VoterMoves) => {
                let restarts = matches!(action, ClusterAction::UpdateMember { .. });
                if !m.probe.serves() {
                    self.coverage.hit("nodes", "a voter that a drain has evicted is replaced");
                }
                let can_follow = !pool.local && !m.member.memory;
                self.coverage.hit(
                    "nodes",
                    if restarts { "a voter moves by a restart" } else { "a voter moves by a replacement" },
                );
                if restarts != can_follow || s.voters().count() < 3 {
                    self.violated(|| format!("{name} moves in the wrong way: {action:?}"));
                }
                let taken = self.pool.as_ref().unwrap().names(|name, _| !self.pods_on(name).is_empty());
                let pods = self.pool().moves.entry(taken).or_default();
                pods.extend(m.pod.present().map(|pod| pod.uid.clone()));
                // The first attempt may have been recorded before the last change.
                if pods.len() > 2 {
                    self.violated(|| format!("{name} moves again, although nothing has changed"));
                }
            }
            _ => {}
        }
    }
}
