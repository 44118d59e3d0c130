//! The identity of each member, which must not change when a Pod, a node or the operator fails.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_operator_api::EtcdCluster;
use etcd_operator_testbed::eventually;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::ListParams;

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

/// Waits until the member of this name is gone, and no status counts it as ready.
pub async fn gone(scene: &Scene, name: &str) {
    gone_within(scene, name, LIMIT).await;
}

/// As [`gone`], at most for `limit`. The cluster's status is written independently of the removal, and may still be the
/// settled one from before the loss.
pub async fn gone_within(scene: &Scene, name: &str, limit: Duration) {
    eventually(&format!("{name} gone"), limit, async || {
        let now = identities(scene).await;
        let clusters = scene.api::<EtcdCluster>().list(&ListParams::default()).await.unwrap();
        let ready: i32 = clusters.iter().map(|cluster| cluster.status_or_default().ready_members).sum();
        let joined = now.values().filter(|[_, id, _]| id.is_some()).count();
        if now.contains_key(name) || usize::try_from(ready).unwrap() > joined {
            return Err(format!("{ready} ready of {now:?}"));
        }
        Ok(())
    })
    .await
    .unwrap();
}

/// The UID of the Pod of this name; none if there is none, or one that is on its way out.
pub async fn pod(scene: &Scene, name: &str) -> Option<String> {
    let pod = scene.api::<Pod>().get_opt(name).await.unwrap()?;
    pod.uid().filter(|_| pod.metadata.deletion_timestamp.is_none())
}
