//! Puts the agent into the Pod of a recovery.

use k8s_openapi::api::core::v1::{Container, EnvVar, Pod, PodSpec};

use super::{TOOLS, install_container, tools, volumes};

/// Makes the agent run etcd's command line and raise the revision. Its exit code shows the result, so the container has no probes.
pub(in crate::resources) fn raise_revision(spec: &mut PodSpec, image: &str) {
    let Some(etcd) = spec.containers.first_mut() else { return };
    let agent = [format!("{TOOLS}/agent"), "raise-revision".to_owned()];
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

/// Gives the agent the cluster ID, which a member that has lost its WAL has nowhere else.
pub(crate) fn set_cluster_id(pod: &mut Pod, id: String) {
    let Some(etcd) = pod.spec.as_mut().and_then(|spec| spec.containers.first_mut()) else { return };
    let name = "RECOVERY_CLUSTER_ID".to_owned();
    etcd.env.get_or_insert_default().push(EnvVar { name, value: Some(id), value_from: None });
}
