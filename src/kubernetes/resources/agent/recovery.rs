//! Builds the init containers of a recovery's Pod.

use etcd_operator_api::names;
use k8s_openapi::api::core::v1::{Container, EnvVar, PodSpec};

use super::{TOOLS, install_container, tools, volumes};

/// Whether the Pod of a recovery raises the revision before etcd starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RaiseRevision {
    /// etcd does not start otherwise.
    Required,
    /// etcd starts even if the agent fails.
    IfPossible,
    /// The Pod has no agent.
    No,
}

/// Adds an init container in which the agent runs etcd's command line and raises the revision.
pub(in crate::resources) fn raise_revision(spec: &mut PodSpec, image: &str, wanted: RaiseRevision) {
    let Some(mut etcd) = spec.containers.first().cloned() else { return };
    if wanted == RaiseRevision::IfPossible {
        let allowed = EnvVar {
            name: "ALLOW_OLD_REVISION".to_owned(),
            value: Some("true".to_owned()),
            value_from: None,
        };
        etcd.env.get_or_insert_default().push(allowed);
    }
    let agent = [format!("{TOOLS}/agent"), names::REVISION_CONTAINER.to_owned()];
    let mount = volumes::mount(&tools().name, TOOLS, true);
    // A ResourceQuota wants resources on every container.
    let install = Container { resources: etcd.resources.clone(), ..install_container(image) };
    let raise = Container {
        name: names::REVISION_CONTAINER.to_owned(),
        image: etcd.image,
        command: Some(agent.into_iter().chain(etcd.command.into_iter().flatten()).collect()),
        args: etcd.args,
        env: etcd.env,
        resources: etcd.resources,
        security_context: etcd.security_context,
        volume_mounts: Some(etcd.volume_mounts.into_iter().flatten().chain([mount]).collect()),
        ..Default::default()
    };
    spec.init_containers = Some(vec![install, raise]);
    spec.volumes.get_or_insert_default().push(tools());
}
