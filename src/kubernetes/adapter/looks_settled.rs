//! A quick guess, from the cache alone, whether a cluster needs the operator.

use etcd_operator_api::{conditions, names};
use etcd_operator_core::view::Owned;
use k8s_openapi::api::core::v1::{Pod, Service};

use super::{Kubernetes, owned};
use crate::{convert::pod_status::is_ready, ports::ClusterKey, resources::service::excluded};

impl Kubernetes {
    /// See [`crate::ports::KubeReads::looks_settled`].
    pub(super) fn is_ready_and_whole(&self, key: &ClusterKey) -> bool {
        let Some(cluster) = self.stored_cluster(key) else { return false };
        let was_ready = cluster.status.as_ref().is_some_and(|status| {
            status.observed_generation == cluster.metadata.generation
                && conditions::is_true(&status.conditions, conditions::READY)
        });
        let pods = self.0.stores.of_cluster::<Pod>(&key.namespace, &key.name);
        let ready =
            pods.iter().filter(|pod| is_ready(pod) && pod.metadata.deletion_timestamp.is_none()).count();
        let service = self.find::<Service>(&key.namespace, &names::client_service(&key.name));
        was_ready
            && service.as_deref().and_then(excluded).is_none()
            && self
                .0
                .stores
                .members_of(&key.namespace, &key.uid)
                .iter()
                .all(|member| member.metadata.deletion_timestamp.is_none())
            && i32::try_from(ready) == Ok(cluster.spec.replicas)
            && owned::needed(&cluster).chain([Owned::Pdb]).all(|object| self.own(key, object).is_some())
    }
}
