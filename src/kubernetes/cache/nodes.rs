//! The optional watch of Nodes, one for each process. Nothing waits for it.
//!
//! A cluster's usable nodes are counted once, and then adjusted for each changed Node. A cluster is woken only if its view
//! changes.

mod matching;

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    mem,
    time::Duration,
};

use etcd_operator_api::{EtcdCluster, ObservedClusterSpec};
use etcd_operator_core::{ids::Uid, nodes::NodesView};
use futures::{Stream, StreamExt as _};
use k8s_openapi::api::{core::v1::Node, rbac::v1::PolicyRule};
use kube::{Api, Client, ResourceExt as _, runtime::watcher};
use matching::{NodeFacts, Placement};
use tokio::time::sleep;

use super::{Stores, WATCH_BACKOFF, jittered_delay, retry_delay};
use crate::{
    client::{WATCH_SECONDS, decode::LARGEST_PAGE, keys::ClusterKey, rbac},
    util::lock,
};

/// How often a missing permission is checked again.
const RECHECK: Duration = Duration::from_secs(600);

/// Deleted clusters are forgotten after this many new ones.
const SWEEP_AFTER: usize = 64;

/// The number of usable nodes, by zone.
type Usable = BTreeMap<Option<String>, usize>;

/// The Nodes, and the clusters that have asked about them.
#[derive(Debug, Default)]
pub(super) struct Nodes {
    synced: bool,
    all: HashMap<String, NodeFacts>,
    clusters: HashMap<ClusterKey, Interest>,
}

/// What one cluster has asked last.
#[derive(Debug)]
struct Interest {
    placement: Placement,
    members: Vec<(Uid, String)>,
    /// Where counts stop.
    enough: usize,
    usable: Usable,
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
        before != self.counts()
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
        let last = self.clusters.remove(key).filter(|last| last.placement == placement);
        let usable = last.map_or_else(|| self.count(&placement), |last| last.usable);
        let enough = usize::try_from(target.replicas).unwrap_or_default() + 1;
        let of_members = members
            .iter()
            .map(|(uid, name)| (uid.clone(), placement.view(name, self.all.get(name))))
            .collect();
        let interest = Interest { placement, members, enough, usable };
        let [usable_nodes, usable_zones] = interest.counts();
        self.clusters.insert(key.clone(), interest);
        self.synced.then_some(NodesView { of_members, usable_nodes, usable_zones })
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
        members: Vec<(Uid, String)>,
    ) -> Option<NodesView> {
        let mut nodes = lock(&self.shared.nodes);
        if nodes.clusters.len() % SWEEP_AFTER == SWEEP_AFTER - 1 && !nodes.clusters.contains_key(key) {
            nodes.clusters.retain(|key, _| {
                self.head::<EtcdCluster>(&key.namespace, &key.name)
                    .is_some_and(|head| head.uid() == key.uid.as_str())
            });
        }
        nodes.view(key, target, members)
    }

    pub(crate) fn is_tainted(&self, node: &str) -> bool {
        lock(&self.shared.nodes).all.get(node).is_some_and(|node| !node.taints.is_empty())
    }

    /// Watches Nodes whenever RBAC allows it. It asks first, so that no refusal shows in metrics and audit logs.
    pub(super) async fn watch_nodes(self, client: Client) {
        let needed = [PolicyRule {
            api_groups: Some(vec![String::new()]),
            resources: Some(vec!["nodes".to_owned()]),
            verbs: vec!["list".to_owned(), "watch".to_owned()],
            ..PolicyRule::default()
        }];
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
                            "the operator may not list and watch Nodes, so it evacuates no member"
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

#[cfg(test)]
mod tests;
