//! What a world adds to the fake kubelet and controllers: its own faults, its checks, and the programs other than etcd.

use std::{net::SocketAddr, sync::Arc};

use etcd_operator_api::labels;
use etcd_operator_core::{ids::Uid, view::JoinInstruction};
use etcd_operator_kubernetes::resources::read_instruction;
use serde_json::Value;

use super::{kubelet::PodState, objects::Fields as _};

/// A Pod, and the objects that it runs with.
pub(crate) struct PodObjects {
    pub(crate) pod: Arc<Value>,
    /// None for a helper Pod.
    pub(crate) member: Option<Arc<Value>>,
    /// None if the Pod mounts no PVC, or its PVC is gone.
    pub(crate) pvc: Option<Arc<Value>>,
}

impl PodObjects {
    pub(crate) fn container(&self) -> &Value {
        &self.pod["spec"]["containers"][0]
    }

    /// The UID that stands for the data. Without a PVC, the data lives as long as the Pod.
    pub(crate) fn volume(&self) -> Uid {
        self.pvc.as_ref().unwrap_or(&self.pod).uid()
    }

    /// Whether the operator has yet to tell the Pod which cluster to join.
    pub(crate) fn awaits_instruction(&self) -> bool {
        self.pod.annotation(labels::INITIAL_CLUSTER_STATE).is_none_or(str::is_empty)
    }

    pub(crate) fn instruction(&self) -> JoinInstruction {
        let annotations = serde_json::from_value(self.pod["metadata"]["annotations"].clone()).unwrap();
        read_instruction(Some(&annotations)).unwrap()
    }
}

/// What keeps a Pod from getting an address.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Obstacle {
    /// With the scheduler's message.
    NoNode(&'static str),
    /// The Pod has a node, and its status names no failure.
    NoSandbox,
}

/// The scheduler's message if it gives no details.
pub(crate) const NO_NODE: Obstacle = Obstacle::NoNode("0/3 nodes are available");

/// What the kubelet does after an attempt to start a container.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Next {
    Nothing,
    /// The container must wait, and is looked at again.
    Retry,
    /// The container has crashed, and is started again after the backoff.
    Restart,
}

/// A hook that gets a [`PodState`] must not write to the API server.
pub(crate) trait Hooks: Send + Sync {
    fn find_obstacle(&self, objects: &PodObjects) -> Option<Obstacle>;

    /// Runs the container in the kubelet's place. None if the kubelet is to start etcd.
    fn intercept(&self, objects: &PodObjects, state: &mut PodState) -> Option<Next>;

    /// The cluster that this member's etcd belongs to.
    fn cluster_of(&self, member: &Value) -> Uid;

    fn before_boot(&self, _objects: &PodObjects) {}

    /// etcd has started at this address.
    fn after_boot(&self, objects: &PodObjects, address: SocketAddr, state: &mut PodState);

    /// Whether a deleted Pod stays after its process has ended.
    fn keeps_deleted_pods(&self) -> bool {
        false
    }

    /// The object was written, and no later write has followed.
    fn after_write(&self, _path: &str, _object: &Value) {}

    /// The deleted PVC goes next, with its data.
    fn before_release(&self, _pvc: &Value) {}
}
