//! Observes a rollout: which members restarted, in which order, and how many stayed up.

use std::collections::{BTreeMap, BTreeSet};

use etcd_operator_api::{EtcdMember, labels};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::Scene;
use super::history::{History, Observed};

/// Watches until it is dropped.
pub struct Rollout {
    pods: History<Pod>,
    members: History<EtcdMember>,
    before: BTreeMap<String, Option<String>>,
    /// What the names of the cluster's members begin with.
    prefix: String,
}

/// Whether the Pod says that it is ready, and is to stay.
fn is_up(pod: &Pod) -> bool {
    let conditions = pod.status.iter().flat_map(|s| s.conditions.iter().flatten());
    let ready = conditions.into_iter().any(|c| c.type_ == "Ready" && c.status == "True");
    ready && pod.metadata.deletion_timestamp.is_none()
}

/// Whether the member only has a trial Pod.
pub fn is_trial(member: &EtcdMember) -> bool {
    member.annotations().get(labels::WAITING).is_some_and(|value| value.starts_with(labels::TRIAL_OF))
}

impl Rollout {
    /// Starts to watch the only cluster of the namespace.
    pub async fn watch(scene: &Scene) -> Self {
        Self::watch_one(scene, "").await
    }

    /// Starts to watch one cluster of several.
    pub async fn watch_cluster(scene: &Scene, cluster: &str) -> Self {
        Self::watch_one(scene, &format!("{cluster}-")).await
    }

    async fn watch_one(scene: &Scene, prefix: &str) -> Self {
        let pods = History::start(scene.api()).await;
        let members = History::start(scene.api()).await;
        let there = scene.pods().await.into_iter().map(|p| (p.name_any(), p.uid()));
        let before = there.filter(|(name, _)| name.starts_with(prefix)).collect();
        Self { pods, members, before, prefix: prefix.to_owned() }
    }

    /// What was seen of the cluster's Pods, without trial Pods.
    fn pods(&self) -> impl Iterator<Item = Observed<Pod>> {
        let members = self.members.all().into_iter().map(|seen| seen.object);
        let trials: BTreeSet<String> = members.filter(is_trial).map(|m| m.name_any()).collect();
        let counts = move |name: &String| name.starts_with(&self.prefix) && !trials.contains(name);
        self.pods.all().into_iter().filter(move |seen| counts(&seen.object.name_any()))
    }

    /// The members whose Pod was replaced so far, in the order in which the old ones began to leave.
    pub fn restarted(&self) -> Vec<String> {
        let mut order: Vec<String> = Vec::new();
        for seen in self.pods() {
            let name = seen.object.name_any();
            let old = self.before.get(&name).is_some_and(|uid| *uid == seen.object.uid());
            let leaves = seen.gone || seen.object.metadata.deletion_timestamp.is_some();
            if old && leaves && !order.contains(&name) {
                order.push(name);
            }
        }
        order
    }

    /// How many Pods were made since. A kubelet may reject one because it has not seen its Node's new label yet, which does not count.
    pub fn made(&self) -> usize {
        let mut uids: BTreeSet<_> = self.pods().map(|seen| seen.object.uid()).collect();
        for seen in self.pods() {
            if seen.object.status.as_ref().and_then(|status| status.reason.as_deref()) == Some("NodeAffinity")
            {
                uids.remove(&seen.object.uid());
            }
        }
        uids.iter().filter(|uid| !self.before.values().any(|old| old == *uid)).count()
    }

    /// The smallest number of Pods that were ready at the same time, from the first state that was seen on.
    pub fn fewest_up(&self) -> usize {
        let mut up: BTreeSet<String> = BTreeSet::new();
        let mut fewest = usize::MAX;
        for (at, seen) in self.pods().enumerate() {
            let name = seen.object.name_any();
            if !seen.gone && is_up(&seen.object) {
                up.insert(name);
            } else {
                up.remove(&name);
            }
            if at + 1 >= self.before.len() {
                fewest = fewest.min(up.len());
            }
        }
        fewest
    }

    /// Fails if two members ever had the leave to restart at the same time, or one still has it.
    pub fn one_permit_at_a_time(&self) {
        let mut holders: BTreeSet<String> = BTreeSet::new();
        for seen in self.members.all().iter().filter(|m| m.object.name_any().starts_with(&self.prefix)) {
            let name = seen.object.name_any();
            if !seen.gone && seen.object.annotations().contains_key(labels::PERMIT) {
                holders.insert(name);
            } else {
                holders.remove(&name);
            }
            assert!(holders.len() <= 1, "more than one may restart: {holders:?}");
        }
        assert!(holders.is_empty(), "the leave to restart was never given back: {holders:?}");
    }

    /// Checks a finished rollout: every member was restarted, and the others served meanwhile.
    pub fn check_one_by_one(&self) {
        let order = self.restarted();
        assert_eq!(order.len(), self.before.len(), "{order:?} of {:?}", self.before);
        assert!(self.fewest_up() + 1 >= self.before.len(), "only {} were up", self.fewest_up());
        self.one_permit_at_a_time();
    }

    /// Also checks what holds if all members served at the start: each was restarted once, and the leader last.
    pub fn check(&self, leader: &str) {
        self.check_one_by_one();
        let order = self.restarted();
        assert_eq!(order.last().map(String::as_str), Some(leader), "{order:?}");
        assert_eq!(self.made(), self.before.len(), "each was restarted once");
    }
}
