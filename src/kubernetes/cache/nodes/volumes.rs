//! Which nodes can mount a member's volume.
//!
//! A PersistentVolume is read only when a decision depends on it, and once, because its node affinity does not change. A watch
//! would cost memory for every volume in Kubernetes.

use std::time::Duration;

use etcd_operator_core::time::timeouts;
use k8s_openapi::api::core::v1::{NodeSelector, PersistentVolume};
use kube::{Api, Client};
use tokio::time::{Instant, timeout, timeout_at};

use super::{
    Nodes, RECHECK, Stores,
    matching::{NodeFacts, selects},
    rule,
};
use crate::{
    client::{keys::ClusterKey, rbac},
    util::lock,
};

/// The delay after a read that failed for another cause than RBAC.
const RETRY: Duration = Duration::from_secs(30);

/// What is known about a PersistentVolume.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Volume {
    Unread,
    /// The read has failed, and is repeated at this time.
    Unreadable(Instant),
    /// The nodes that can mount it. None means all.
    On(Option<NodeSelector>),
    /// A hostPath without a node affinity. The scheduler lets the Pod go to any node, but the data would stay behind.
    OnUnknownNode,
}

impl Volume {
    pub(super) fn of(volume: PersistentVolume) -> Self {
        let spec = volume.spec.unwrap_or_default();
        match spec.node_affinity.and_then(|affinity| affinity.required) {
            None if spec.host_path.is_some() => Self::OnUnknownNode,
            nodes => Self::On(nodes),
        }
    }

    /// Whether the data is known to be within reach of this node.
    pub(super) fn reaches(&self, name: &str, node: &NodeFacts) -> bool {
        matches!(self, Self::On(nodes) if nodes.as_ref().is_none_or(|nodes| selects(nodes, name, node)))
    }

    fn read_at(&self, now: Instant) -> Option<Instant> {
        match self {
            Self::Unread => Some(now),
            Self::Unreadable(at) => Some(*at),
            Self::On(_) | Self::OnUnknownNode => None,
        }
    }
}

impl Nodes {
    /// The volume that is to be read first, and when.
    fn next_read(&self, now: Instant) -> Option<(Instant, ClusterKey, String)> {
        let all = self.clusters.iter().flat_map(|(key, interest)| {
            interest.volumes.iter().filter_map(move |(name, volume)| Some((volume.read_at(now)?, key, name)))
        });
        all.min_by_key(|(at, ..)| *at).map(|(at, key, name)| (at, key.clone(), name.clone()))
    }

    /// Stores the result of a read, if the cluster still needs it. Returns the clusters to wake.
    pub(super) fn put_volume(&mut self, key: &ClusterKey, name: &str, read: Volume) -> Vec<ClusterKey> {
        let Some(known) = self.clusters.get_mut(key).and_then(|interest| interest.volumes.get_mut(name))
        else {
            return Vec::new();
        };
        let fails_again = matches!((&*known, &read), (Volume::Unreadable(_), Volume::Unreadable(_)));
        *known = read;
        if fails_again { Vec::new() } else { vec![key.clone()] }
    }
}

impl Stores {
    /// Reads the volumes that clusters have asked about. It never ends.
    pub(super) async fn read_volumes(&self, client: &Client) {
        let asked = lock(&self.shared.nodes).asked.clone();
        loop {
            let now = Instant::now();
            let next = lock(&self.shared.nodes).next_read(now);
            match next {
                Some((at, key, name)) if at <= now => {
                    let volume = read(client, &name).await;
                    self.change_nodes(|nodes| nodes.put_volume(&key, &name, volume));
                }
                Some((at, ..)) => _ = timeout_at(at, asked.notified()).await,
                None => asked.notified().await,
            }
        }
    }
}

/// It asks RBAC first, like the watch of Nodes.
async fn read(client: &Client, name: &str) -> Volume {
    let needed = [rule("persistentvolumes", &["get"])];
    if rbac::missing(client, &needed, None).await.is_ok_and(|missing| !missing.is_empty()) {
        tracing::info!(volume = name, "the operator may not get PersistentVolumes, so it moves no voter");
        return Volume::Unreadable(Instant::now() + RECHECK);
    }
    let volumes = Api::<PersistentVolume>::all(client.clone());
    let failure = match timeout(timeouts::API_CALL, volumes.get(name)).await {
        Ok(Ok(volume)) => return Volume::of(volume),
        Ok(Err(failure)) => failure.to_string(),
        Err(failure) => failure.to_string(),
    };
    tracing::debug!(volume = name, failure, "cannot read a PersistentVolume");
    Volume::Unreadable(Instant::now() + RETRY)
}
