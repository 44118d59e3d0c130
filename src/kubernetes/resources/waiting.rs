//! Makes the kubelet prepare the Pod of a waiting member without starting etcd.
//!
//! The kubelet mounts the volumes, creates the sandbox and pulls the image. It creates no container while a variable in a
//! `subPathExpr` is empty, and tries again as soon as the Pod's annotations change. So this needs no other image, and causes no
//! crash backoff.

use etcd_operator_core::view::JoinInstruction;
use k8s_openapi::api::core::v1::{
    DownwardAPIVolumeFile, DownwardAPIVolumeSource, ObjectFieldSelector, Pod, Volume, VolumeMount,
};

use super::{flags::JOIN_STATE, volumes};

const VOLUME: &str = "join";

/// The Pod with such a mount, if its member waits. Nothing reads the file. An emptyDir would block `kubectl drain`.
pub(super) fn hold(mut pod: Pod, instruction: &JoinInstruction) -> Pod {
    let Some(spec) = pod.spec.as_mut().filter(|_| *instruction == JoinInstruction::Wait) else { return pod };
    let file = DownwardAPIVolumeFile {
        path: "existing".to_owned(),
        field_ref: Some(ObjectFieldSelector { api_version: None, field_path: "metadata.name".to_owned() }),
        ..Default::default()
    };
    spec.volumes.get_or_insert_default().push(Volume {
        name: VOLUME.to_owned(),
        downward_api: Some(DownwardAPIVolumeSource { items: Some(vec![file]), default_mode: None }),
        ..Default::default()
    });
    for etcd in &mut spec.containers {
        etcd.volume_mounts.get_or_insert_default().push(VolumeMount {
            sub_path_expr: Some(format!("$({JOIN_STATE})")),
            ..volumes::mount(VOLUME, "/etc/etcd/join", true)
        });
    }
    pod
}

/// Whether this error of the kubelet is about that mount.
pub(crate) fn is_held(message: &str) -> bool {
    message.contains(JOIN_STATE)
}
