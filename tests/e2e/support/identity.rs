//! The identity of each member, which must not change when a Pod, a node or the operator fails.

use std::collections::BTreeMap;

use etcd_operator_testbed::eventually;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::{LIMIT, Scene};

/// One member: its EtcdMember's UID, its ID in etcd, and the UID of the PVC with its data.
pub type Identity = [Option<String>; 3];

/// Every member by name.
pub async fn identities(scene: &Scene) -> BTreeMap<String, Identity> {
    let members = scene.members().await.into_iter();
    members
        .map(|m| {
            let status = m.status.clone().unwrap_or_default();
            (m.name_any(), [m.uid(), status.member_id, status.pvc_uid])
        })
        .collect()
}

/// Waits until the member of this name is gone.
pub async fn gone(scene: &Scene, name: &str) {
    eventually(&format!("{name} gone"), LIMIT, async || {
        let now = identities(scene).await;
        if now.contains_key(name) { Err(format!("{now:?}")) } else { Ok(()) }
    })
    .await
    .unwrap();
}

/// The UID of the Pod of this name; none if there is none, or one that is on its way out.
pub async fn pod(scene: &Scene, name: &str) -> Option<String> {
    let pod = scene.api::<Pod>().get_opt(name).await.unwrap()?;
    pod.uid().filter(|_| pod.metadata.deletion_timestamp.is_none())
}
