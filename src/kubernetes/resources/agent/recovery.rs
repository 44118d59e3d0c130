//! Puts the agent into the Pod of a recovery.

use etcd_operator_task::{RUN, RaiseRevision, Task};
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};

use super::{TOOLS, edit_task, install_container, task_variable, tools, volumes};

/// Makes the agent run etcd's command line and raise the revision. Its exit code shows the result, so the container has no probes.
pub(in crate::resources) fn raise_revision(spec: &mut PodSpec, image: &str) {
    let Some(etcd) = spec.containers.first_mut() else { return };
    let agent = [format!("{TOOLS}/agent"), RUN.to_owned()];
    etcd.env
        .get_or_insert_default()
        .push(task_variable(&Task::RaiseRevision(RaiseRevision { cluster_id: None })));
    etcd.command = Some(agent.into_iter().chain(etcd.command.take().into_iter().flatten()).collect());
    etcd.volume_mounts.get_or_insert_default().push(volumes::mount(&tools().name, TOOLS, true));
    (etcd.startup_probe, etcd.readiness_probe, etcd.liveness_probe) = (None, None, None);
    // The agent writes its own termination message.
    etcd.termination_message_policy = None;
    // A ResourceQuota wants resources on every container.
    spec.init_containers =
        Some(vec![Container { resources: etcd.resources.clone(), ..install_container(image) }]);
    spec.volumes.get_or_insert_default().push(tools());
}

/// Gives the agent the cluster ID, which only the EtcdCluster has.
pub(crate) fn set_cluster_id(pod: &mut Pod, id: Option<&str>) {
    edit_task(pod, |task| *task = Task::RaiseRevision(RaiseRevision { cluster_id: id.map(str::to_owned) }));
}
