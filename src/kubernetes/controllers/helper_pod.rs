//! Creates and deletes helper Pods, which run the agent.

use etcd_operator_api::EtcdCluster;
use etcd_operator_failpoints::Failpoint;
use k8s_openapi::api::core::v1::Pod;

use crate::{
    access::writer::{Created, Target},
    client::error::ApiFailure,
    controllers::runtime::{ControllerContext, Requeue},
    convert::helper_pod::agent,
    resources,
};

/// Whether this refusal comes from the LimitRanger admission plugin.
fn is_limit_range(refusal: &str) -> bool {
    refusal.contains(" usage per ") || refusal.contains(" ratio per ")
}

impl ControllerContext {
    /// Creates a helper Pod. If a LimitRange refuses the default resources, the Pod gets the resources of a member.
    pub(crate) async fn create_helper(
        &self,
        pod: Pod,
        cluster: &EtcdCluster,
    ) -> Result<Created<Pod>, ApiFailure> {
        let by_default = cluster.spec.helper_pods.as_ref().is_none_or(|own| own.resources.is_none());
        match self.writer.create(Failpoint::CreatePod, &pod).await {
            Err(ApiFailure::Forbidden(why)) if by_default && is_limit_range(&why) => {
                let pod = resources::sized_as_member(pod, cluster, &why);
                self.writer.create(Failpoint::CreatePod, &pod).await
            }
            other => other,
        }
    }

    /// Deletes a helper Pod. A Pod that is stuck terminating on a lost node is force-deleted, because it holds its name, its
    /// share of a quota and its volume. An agent that still runs does no harm: each attempt writes its own file.
    pub(crate) async fn delete_helper(&self, pod: &Pod) -> Result<Requeue, ApiFailure> {
        let (view, now) = (agent(pod, None), self.now());
        let grace = match view.deleting {
            None => None,
            Some(_) if view.needs_force(now) => Some(0),
            Some(_) => return Ok(Requeue::at(view.given_up(), now)),
        };
        self.writer.delete_within::<Pod>(Failpoint::DeletePod, &Target::of(pod)?, grace).await?;
        Ok(Requeue::Backoff)
    }
}
