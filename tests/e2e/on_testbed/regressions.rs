//! Minimal reproductions of bugs that `make chaos` found.

use etcd_operator_api::{EtcdMember, labels, names};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;
use kube::api::{DeleteParams, Patch, PatchParams};
use serde_json::json;

use crate::support::converged::converged;
use crate::support::identity::gone;
use crate::support::writer::Writer;
use crate::support::{LIMIT, Scene, membership_log};

// The one moment at which the member cannot be done without: its deletion was asked for, and it serves alone until its
// replacement votes.
#[tokio::test]
async fn a_member_that_serves_until_its_replacement_does_is_not_lost_with_its_labels() {
    let mut scene = Scene::new("bare").await;
    scene.cluster("db", 1).await;
    converged(&scene, "db", 1, LIMIT).await;
    let writer = Writer::start(&scene, "db").await;
    let member = scene.members().await.remove(0).name_any();
    // Both are done while nobody looks, so that the operator comes back to a member that it cannot see.
    scene.stop().await;
    scene.api::<EtcdMember>().delete(&member, &DeleteParams::default()).await.unwrap();
    let bare = json!({"metadata": {"labels": {labels::MANAGED_BY: null, labels::CLUSTER: null, labels::ROLE: null}}});
    let (bare, default) = (Patch::Merge(bare), PatchParams::default());
    scene.api::<Pod>().patch(&member, &default, &bare).await.unwrap();
    scene.api::<PersistentVolumeClaim>().patch(&names::pvc(&member), &default, &bare).await.unwrap();
    scene.start(&[]).await;
    gone(&scene, &member).await;
    converged(&scene, "db", 1, LIMIT).await;
    // Without its labels, `converged` would overlook the old PVC.
    scene.wait_count([1, 1, 1, 2]).await;
    writer.finish(&scene).await;
    let counts = membership_log::check(&scene, &[]);
    assert_eq!((counts["member-add"], counts["member-remove"]), (1, 1), "{counts:?}");
    scene.finish().await;
}
