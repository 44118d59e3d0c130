//! The optional watch of Nodes, one for each process. Nothing waits for it.
//!
//! A cluster's usable nodes are counted once, and then adjusted for each changed Node. A cluster is woken only if its view
//! changes.

mod matching;
mod volumes;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap, HashSet},
    mem,
    sync::Arc,
    time::Duration,
};

use etcd_operator_api::{EtcdCluster, ObservedClusterSpec};
use etcd_operator_core::{
    ids::Uid,
    nodes::{NodesView, Reach},
};
use futures::{Stream, StreamExt as _};
use k8s_openapi::api::{core::v1::Node, rbac::v1::PolicyRule};
use kube::{Api, Client, ResourceExt as _, runtime::watcher};
use matching::{NodeFacts, Placement};
use tokio::{sync::Notify, time::sleep};
use volumes::Volume;

use super::{Stores, WATCH_BACKOFF, jittered_delay, retry_delay};
use crate::{
    client::{WATCH_SECONDS, decode::LARGEST_PAGE, keys::ClusterKey, rbac},
    util::lock,
};

/// How often a missing permission is checked again.
const RECHECK: Duration = Duration::from_secs(600);

/// Deleted clusters are forgotten after this many new ones.
const SWEEP_AFTER: usize = 64;

/// How many free nodes a view names. The status keeps those that did not take a voter.
const FREE_NAMED: usize = 8;

/// The number of usable nodes, by zone.
type Usable = BTreeMap<Option<String>, usize>;

/// The Nodes, and the clusters that have asked about them.
#[derive(Debug, Default)]
pub(super) struct Nodes {
    synced: bool,
    all: HashMap<String, NodeFacts>,
    clusters: HashMap<ClusterKey, Interest>,
    /// Signals that a volume is to be read.
    asked: Arc<Notify>,
}

/// What a cluster asks beyond the state of its members' nodes. Usually nothing.
#[derive(Debug, Default)]
pub(crate) struct Search {
    /// The members that share a node, if they are to be spread.
    pub(crate) crowded: Vec<Uid>,
    /// Then the nodes that are not free.
    pub(crate) taken: Vec<String>,
    /// The members that the scheduler cannot place, and whose last node is unknown.
    pub(crate) unplaced: Vec<Uid>,
}

/// What one cluster has asked last.
#[derive(Debug)]
struct Interest {
    placement: Placement,
    /// The target's placement, while a rollout is paused.
    paused: Option<Box<Placement>>,
    members: Vec<(Uid, String)>,
    /// Where counts stop.
    enough: usize,
    usable: Usable,
    /// Whether it looks for a free node.
    searches: bool,
    /// By the name of the PersistentVolume.
    volumes: BTreeMap<String, Volume>,
}

impl Interest {
    /// Usable nodes and zones.
    fn counts(&self) -> [usize; 2] {
        [self.usable.values().sum::<usize>(), self.usable.keys().flatten().count()]
            .map(|n| n.min(self.enough))
    }

    /// Follows the change of one Node. Returns whether the cluster's view has changed.
    fn adjust(&mut self, name: &str, old: Option<&NodeFacts>, new: Option<&NodeFacts>) -> bool {
        let before = self.counts();
        for (node, step) in [(old, -1), (new, 1)] {
            if let Some(node) = node.filter(|node| self.placement.can_use(name, node)) {
                let count = self.usable.entry(node.zone.clone()).or_default();
                *count = count.saturating_add_signed(step);
            }
        }
        self.usable.retain(|_, count| *count > 0);
        let has_member = self.members.iter().any(|(_, node)| node == name);
        let differs = |holds: &dyn Fn(&NodeFacts) -> bool| old.is_some_and(holds) != new.is_some_and(holds);
        before != self.counts()
            || self.paused.as_ref().is_some_and(|target| differs(&|node| target.can_use(name, node)))
            || (self.searches && differs(&|node| self.placement.can_use(name, node)))
            || self.volumes.values().any(|volume| differs(&|node| volume.reaches(name, node)))
            || (has_member && self.placement.view(name, old) != self.placement.view(name, new))
    }
}

impl Nodes {
    fn view(
        &mut self,
        key: &ClusterKey,
        target: &ObservedClusterSpec,
        members: Vec<(Uid, String)>,
    ) -> Option<NodesView> {
        let placement = Placement::of(target);
        let mut last = self.clusters.remove(key);
        let volumes = last.as_mut().map(|last| mem::take(&mut last.volumes)).unwrap_or_default();
        let last = last.filter(|last| last.placement == placement);
        let usable = last.map_or_else(|| self.count(&placement), |last| last.usable);
        let enough = usize::try_from(target.replicas).unwrap_or_default() + 1;
        let of_members = members
            .iter()
            .map(|(uid, name)| (uid.clone(), placement.view(name, self.all.get(name))))
            .collect();
        let interest =
            Interest { placement, paused: None, members, enough, usable, searches: false, volumes };
        let [usable_nodes, usable_zones] = interest.counts();
        self.clusters.insert(key.clone(), interest);
        let none_for_target = usable_nodes == 0;
        self.synced.then_some(NodesView {
            of_members,
            usable_nodes,
            none_for_target,
            usable_zones,
            ..NodesView::default()
        })
    }

    /// Whether no node matches the target of a paused rollout. A node that comes to match it wakes the cluster.
    fn lacks_node_for(&mut self, key: &ClusterKey, target: &ObservedClusterSpec) -> bool {
        let placement = Placement::of(target);
        let lacks_one = !self.all.iter().any(|(name, node)| placement.can_use(name, node));
        if let Some(interest) = self.clusters.get_mut(key) {
            interest.paused = Some(Box::new(placement));
        }
        lacks_one
    }

    /// Adds the free nodes and the volumes to the cluster's last view. `volume_of` names a member's PersistentVolume.
    fn search(
        &mut self,
        key: &ClusterKey,
        view: &mut NodesView,
        search: &Search,
        volume_of: impl Fn(&Uid) -> Option<String>,
    ) {
        let Some(interest) = self.clusters.get_mut(key) else { return };
        interest.searches = !search.crowded.is_empty();
        let mut free = Vec::new();
        if interest.searches {
            free.extend(self.all.iter().filter(|(name, node)| {
                interest.placement.can_use(name, node) && !search.taken.contains(name)
            }));
            // A new node is the most likely to have room.
            free.sort_by_key(|&(name, node)| (Reverse(&node.created), name));
        }
        let named = |holds: &dyn Fn(&str, &NodeFacts) -> bool| {
            free.iter()
                .filter(|(name, node)| holds(name, node))
                .take(FREE_NAMED)
                .map(|&(name, _)| name.clone())
                .collect()
        };
        view.free = named(&|_, _| true);
        let deleted = view.of_members.iter().filter(|(_, node)| node.deleted).map(|(uid, _)| uid);
        let movable = search.crowded.iter().filter(|_| !free.is_empty());
        let known = mem::take(&mut interest.volumes);
        for uid in deleted.chain(movable).chain(&search.unplaced) {
            let Some(name) = volume_of(uid) else { continue };
            let volume = known.get(&name).cloned().unwrap_or(Volume::Unread);
            let reaches = |name: &str, node: &NodeFacts| volume.reaches(name, node);
            let reach = match volume {
                Volume::Unread => {
                    self.asked.notify_one();
                    Some(Reach::Reading)
                }
                Volume::Unreadable(_) => None,
                Volume::On(_) if !self.all.iter().any(|(name, node)| reaches(name, node)) => {
                    Some(Reach::Nowhere)
                }
                Volume::On(_) | Volume::OnUnknownNode => Some(Reach::Somewhere { free: named(&reaches) }),
            };
            view.volumes.extend(reach.map(|reach| (uid.clone(), reach)));
            interest.volumes.insert(name, volume);
        }
    }

    fn count(&self, placement: &Placement) -> Usable {
        if let Some(alike) = self.clusters.values().find(|other| other.placement == *placement) {
            return alike.usable.clone();
        }
        let mut usable = Usable::new();
        for (name, node) in &self.all {
            if placement.can_use(name, node) {
                *usable.entry(node.zone.clone()).or_default() += 1;
            }
        }
        usable
    }

    /// Stores or removes a Node. Returns the clusters to wake.
    fn put(&mut self, name: &str, node: Option<Node>) -> Vec<ClusterKey> {
        let old = match node {
            Some(node) => self.all.insert(name.to_owned(), NodeFacts::of(node)),
            None => self.all.remove(name),
        };
        let (new, mut woken) = (self.all.get(name), Vec::new());
        if old.as_ref() != new {
            for (key, interest) in &mut self.clusters {
                if interest.adjust(name, old.as_ref(), new) && self.synced {
                    woken.push(key.clone());
                }
            }
        }
        woken
    }

    /// Returns the clusters to wake.
    fn set_synced(&mut self, synced: bool) -> Vec<ClusterKey> {
        if mem::replace(&mut self.synced, synced) == synced {
            Vec::new()
        } else {
            self.clusters.keys().cloned().collect()
        }
    }

    /// Returns the clusters to wake. `unlisted` has the known Nodes that the running list has not shown yet.
    fn handle(&mut self, event: watcher::Event<Node>, unlisted: &mut HashSet<String>) -> Vec<ClusterKey> {
        match event {
            watcher::Event::Init => {
                *unlisted = self.all.keys().cloned().collect();
                Vec::new()
            }
            watcher::Event::InitApply(node) | watcher::Event::Apply(node) => {
                let name = node.name_any();
                unlisted.remove(&name);
                self.put(&name, Some(node))
            }
            watcher::Event::Delete(node) => self.put(&node.name_any(), None),
            watcher::Event::InitDone => {
                let mut woken: Vec<_> = unlisted.drain().flat_map(|name| self.put(&name, None)).collect();
                woken.extend(self.set_synced(true));
                woken
            }
        }
    }
}

impl Stores {
    /// The view for a cluster whose members are on these nodes. The cluster is woken when that view changes.
    pub(crate) fn nodes(
        &self,
        key: &ClusterKey,
        target: &ObservedClusterSpec,
        paused: Option<&ObservedClusterSpec>,
        members: Vec<(Uid, String)>,
        search: &Search,
        volume_of: impl Fn(&Uid) -> Option<String>,
    ) -> Option<NodesView> {
        let mut nodes = lock(&self.shared.nodes);
        if nodes.clusters.len() % SWEEP_AFTER == SWEEP_AFTER - 1 && !nodes.clusters.contains_key(key) {
            nodes.clusters.retain(|key, _| {
                self.head::<EtcdCluster>(&key.namespace, &key.name)
                    .is_some_and(|head| head.uid() == key.uid.as_str())
            });
        }
        let mut view = nodes.view(key, target, members)?;
        if let Some(paused) = paused {
            view.none_for_target = nodes.lacks_node_for(key, paused);
        }
        nodes.search(key, &mut view, search, volume_of);
        Some(view)
    }

    pub(crate) fn is_tainted(&self, node: &str) -> bool {
        lock(&self.shared.nodes).all.get(node).is_some_and(|node| !node.taints.is_empty())
    }

    pub(super) async fn watch_nodes(self, client: Client) {
        futures::join!(self.watch_if_allowed(client.clone()), self.read_volumes(&client));
    }

    /// Watches Nodes whenever RBAC allows it. It asks first, so that no refusal shows in metrics and audit logs.
    async fn watch_if_allowed(&self, client: Client) {
        let needed = [rule("nodes", &["list", "watch"])];
        let config = watcher::Config::default().timeout(WATCH_SECONDS).page_size(LARGEST_PAGE);
        let (mut backoff, mut logged) = (WATCH_BACKOFF, false);
        loop {
            let allowed = rbac::missing(&client, &needed, None).await.map(|missing| missing.is_empty());
            match allowed {
                Ok(true) => {
                    logged = false;
                    self.follow_nodes(Box::pin(watcher(Api::<Node>::all(client.clone()), config.clone())))
                        .await;
                }
                Ok(false) => {
                    if !mem::replace(&mut logged, true) {
                        tracing::info!(
                            "the operator may not list and watch Nodes, so it evacuates and moves no member"
                        );
                    }
                    sleep(RECHECK).await;
                }
                Err(failure) => tracing::debug!(%failure, "cannot check the permission to watch Nodes"),
            }
            sleep(jittered_delay(&mut backoff)).await;
        }
    }

    /// Returns after two errors in a row, and Nodes are then unknown: a stale cordon must not cost a member its volume.
    async fn follow_nodes(
        &self,
        mut stream: impl Stream<Item = watcher::Result<watcher::Event<Node>>> + Unpin,
    ) {
        let (mut unlisted, mut failed) = (HashSet::new(), false);
        while let Some(event) = stream.next().await {
            match event {
                Ok(event) => {
                    // This event comes before the list request, so it is no sign of success.
                    failed &= matches!(event, watcher::Event::Init);
                    self.change_nodes(|nodes| nodes.handle(event, &mut unlisted));
                }
                Err(error) if failed => {
                    tracing::warn!(%error, "the watch of Nodes failed and is retried");
                    break;
                }
                Err(error) => {
                    failed = true;
                    let mut backoff = WATCH_BACKOFF;
                    sleep(retry_delay(&mut backoff, &error)).await;
                }
            }
        }
        self.change_nodes(|nodes| nodes.set_synced(false));
    }

    fn change_nodes(&self, change: impl FnOnce(&mut Nodes) -> Vec<ClusterKey>) {
        let woken = change(&mut lock(&self.shared.nodes));
        woken.iter().for_each(|key| self.notify(key));
    }
}

fn rule(resource: &str, verbs: &[&str]) -> PolicyRule {
    PolicyRule {
        api_groups: Some(vec![String::new()]),
        resources: Some(vec![resource.to_owned()]),
        verbs: verbs.iter().map(ToString::to_string).collect(),
        ..PolicyRule::default()
    }
}

#[cfg(test)]
mod tests;
