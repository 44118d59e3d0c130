//! In-memory clusters: a lost Pod loses its member, and nothing else.

use std::time::{Duration, Instant};

use etcd_operator_api::{EtcdCluster, EtcdMember, StorageMedium, StorageSpec, conditions, labels};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::api::DeleteParams;

use crate::healing::back;
use crate::support::converged::{REPLACED, converged, wait_condition};
use crate::support::history::History;
use crate::support::identity::{gone, identities, pod};
use crate::support::writer::Writer;
use crate::support::{LIMIT, Scene, etcd, frozen, membership_log, spec};

fn in_memory(replicas: i32) -> EtcdCluster {
    spec::cluster_with("db", replicas, |spec| {
        spec.storage = StorageSpec {
            size: Quantity("256Mi".to_owned()),
            medium: StorageMedium::Memory,
            ..StorageSpec::default()
        };
    })
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn a_member_in_memory_survives_its_process_and_is_replaced_when_its_pod_is_gone() {
        let scene = Scene::new("mem").await;
        scene.create(&in_memory(3)).await;
        let id = converged(&scene, "db", 3, LIMIT).await.status_or_default().cluster_id;
        scene.already_count([3, 3, 0, 2]).await;
        for pod in scene.pods().await {
            let volumes = pod.spec.unwrap().volumes.unwrap();
            let data = volumes
                .into_iter()
                .find(|v| v.name == "data")
                .and_then(|v| v.empty_dir)
                .expect("an emptyDir");
            assert_eq!(data.medium.as_deref(), Some("Memory"));
            assert_eq!(data.size_limit, Some(Quantity("256Mi".to_owned())));
        }
        let writer = Writer::start(&scene, "db").await;
        let before = identities(&scene).await;
        let (leader, _) = etcd::leader(&scene, "db").await.unwrap();
        let same = pod(&scene, &leader).await;
        frozen::kill(std::slice::from_ref(&leader));
        back(&scene, &leader, 1).await;
        converged(&scene, "db", 3, LIMIT).await;
        assert_eq!((pod(&scene, &leader).await, identities(&scene).await), (same, before.clone()));

        // A follower, and then the one that leads.
        for leads in [false, true] {
            let (leader, _) = etcd::leader(&scene, "db").await.unwrap();
            let victim =
                identities(&scene).await.into_keys().find(|name| (*name == leader) == leads).unwrap();
            let start = Instant::now();
            scene.api::<Pod>().delete(&victim, &DeleteParams::default()).await.unwrap();
            gone(&scene, &victim).await;
            let after = converged(&scene, "db", 3, REPLACED).await;
            println!("a member whose memory is gone was replaced in {:?} (leader: {leads})", start.elapsed());
            assert_eq!(after.status_or_default().cluster_id, id);
        }
        let ids = identities(&scene).await;
        assert_eq!(ids.keys().filter(|name| before.contains_key(*name)).count(), 1, "{before:?}, {ids:?}");
        scene.already_count([3, 3, 0, 2]).await;
        writer.finish(&scene).await;
        let counts = membership_log::check(&scene, &[]);
        assert_eq!((counts["member-add"], counts["member-remove"]), (4, 2), "{counts:?}");
        scene.finish().await;
    }
}

mod slow {
    use super::*;

    // Two of three are one too many, and whoever is left is kept.
    #[tokio::test]
    async fn two_members_in_memory_lost_at_once_are_told_and_nobody_is_removed() {
        let scene = Scene::new("two").await;
        scene.create(&in_memory(3)).await;
        converged(&scene, "db", 3, LIMIT).await;
        let before = identities(&scene).await;
        let pods = History::<Pod>::start(scene.api()).await;
        let victims: Vec<&String> = before.keys().take(2).collect();
        // Between two deletions the operator may see one member lost and the quorum of the others, and begin to replace it.
        scene.annotate("db", labels::RECONCILE_PAUSED, Some("true")).await;
        wait_condition(&scene, "db", [conditions::PROGRESSING, "False", "ReconcilePaused", ""]).await;
        for name in &victims {
            scene.api::<Pod>().delete(name, &DeleteParams::default().grace_period(0)).await.unwrap();
        }
        wait_condition(&scene, "db", [conditions::AVAILABLE, "False", "QuorumLost", ""]).await;
        scene.annotate("db", labels::RECONCILE_PAUSED, None).await;
        wait_condition(&scene, "db", [conditions::AVAILABLE, "False", "QuorumLost", ""]).await;
        wait_condition(&scene, "db", [conditions::DEGRADED, "True", "MemoryLost", "no member is replaced"])
            .await;
        tokio::time::sleep(Duration::from_secs(35)).await;
        wait_condition(&scene, "db", [conditions::DEGRADED, "True", "MemoryLost", "no member is replaced"])
            .await;
        assert_eq!(identities(&scene).await, before, "nobody is removed, and nobody made");
        let stay = |all: &[EtcdMember]| all.iter().all(|m| m.metadata.deletion_timestamp.is_none());
        scene.already_all("no member is being deleted", stay).await;
        assert_eq!(pods.objects(), 3, "a Pod without its data was started again");
        scene.finish().await;
    }
}
