//! Makes the kubelet prepare the Pod of a waiting member without starting etcd.
//!
//! The kubelet mounts the volumes, creates the sandbox and pulls the image. It creates no container while a variable in a
//! `subPathExpr` is empty, and tries again as soon as the Pod's annotations change. But it reports that as an error. So if the
//! operator knows its image, the agent waits in an init container first.

use etcd_operator_api::{labels, names};
use etcd_operator_core::view::JoinInstruction;
use k8s_openapi::api::core::v1::{
    Container, DownwardAPIVolumeFile, DownwardAPIVolumeSource, ObjectFieldSelector, Pod, Volume, VolumeMount,
};

use super::{agent::AGENT, flags::JOIN_STATE, publish_ip::print_version, volumes};

const VOLUME: &str = "join";
const DIRECTORY: &str = "/etc/etcd/join";

/// The Pod with that mount and container, if its member waits. An emptyDir would block `kubectl drain`.
pub(super) fn hold(mut pod: Pod, instruction: &JoinInstruction, operator_image: Option<&str>) -> Pod {
    let Some(spec) = pod.spec.as_mut().filter(|_| *instruction == JoinInstruction::Wait) else { return pod };
    // The file is named after the only state that a waiting member gets, so that the subPath finds it. A subPath fails to
    // mount while the kubelet replaces its file. So the content changes only if etcd's container waits for that change.
    let field_path = match operator_image {
        Some(_) => format!("metadata.annotations['{}']", labels::INITIAL_CLUSTER_STATE),
        None => "metadata.name".to_owned(),
    };
    let file = DownwardAPIVolumeFile {
        path: "existing".to_owned(),
        field_ref: Some(ObjectFieldSelector { api_version: None, field_path }),
        ..Default::default()
    };
    spec.volumes.get_or_insert_default().push(Volume {
        name: VOLUME.to_owned(),
        downward_api: Some(DownwardAPIVolumeSource { items: Some(vec![file]), default_mode: None }),
        ..Default::default()
    });
    let Some(etcd) = spec.containers.first_mut() else { return pod };
    let mount = volumes::mount(VOLUME, DIRECTORY, true);
    if let Some(image) = operator_image {
        let wait = Container {
            name: names::WAIT_CONTAINER.to_owned(),
            image: Some(image.to_owned()),
            // It runs again after each reboot of the node. With the tag `latest`, the member would then need the registry.
            image_pull_policy: Some("IfNotPresent".to_owned()),
            command: Some(vec![AGENT.to_owned()]),
            args: Some(vec![names::WAIT_CONTAINER.to_owned(), format!("{DIRECTORY}/existing")]),
            volume_mounts: Some(vec![mount.clone()]),
            ..print_version(etcd)
        };
        // The first makes the kubelet pull etcd's image meanwhile.
        spec.init_containers = Some(vec![print_version(etcd), wait]);
    }
    let sub_path_expr = Some(format!("$({JOIN_STATE})"));
    etcd.volume_mounts.get_or_insert_default().push(VolumeMount { sub_path_expr, ..mount });
    pod
}

/// Whether this error of the kubelet is about that mount.
pub(crate) fn is_held(message: &str) -> bool {
    message.contains(JOIN_STATE)
}
