//! API requests for a new cluster, counted in the audit log. The benchmarks measure the time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd_operator_api::{VolumeRecord, labels};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;

use crate::support::converged::converged;
use crate::support::history::History;
use crate::support::{LIMIT, Scene};

/// Whatever still follows from a bring-up by itself has happened by then.
const AFTER: Duration = Duration::from_secs(5);

mod smoke {
    use super::*;

    #[tokio::test]
    async fn three_members_come_up_with_one_write_for_each_transition() {
        let scene = Scene::new("cost").await;
        let pods = History::<Pod>::start(scene.api()).await;
        let volumes = History::<PersistentVolumeClaim>::start(scene.api()).await;
        scene.cluster("db", 3).await;
        converged(&scene, "db", 3, LIMIT).await;
        tokio::time::sleep(AFTER).await;
        let ours = scene.requests().filter(|r| r.resource != "leases" && r.resource != "events");
        // A write that meets somebody else's (a kubelet's, to a Pod) is refused and made again; how often that happens
        // is not ours to say. What was written is.
        let written = ours.filter(|r| r.code < 300 && !["get", "list", "watch"].contains(&r.verb.as_str()));
        // The two that join are prepared while the seed starts, so the seed may overtake their volumes and Pods.
        let early =
            volumes.all().into_iter().filter(|seen| VolumeRecord::of(&seen.object.metadata).is_none());
        let early = BTreeSet::from_iter(early.map(|seen| seen.object.name_any())).len();
        let waits =
            |pod: &Pod| pod.annotations().get(labels::INITIAL_CLUSTER_STATE).is_some_and(String::is_empty);
        let waited = pods.all().into_iter().filter(|seen| waits(&seen.object));
        let waited = BTreeSet::from_iter(waited.map(|seen| seen.object.name_any())).len();
        assert!(
            early <= 2 && (1..=2).contains(&waited),
            "{early} volumes without a record, {waited} Pods waited"
        );
        let expected = [
            ("create services", 2),
            // Its floor is that of the three that are wanted, so it is not touched again.
            ("create poddisruptionbudgets", 1),
            ("create etcdmembers", 3),
            ("create persistentvolumeclaims", 3),
            ("create pods", 3),
            // Each of the two that join is admitted, and records what etcd said when it took it.
            ("patch etcdmembers", 4),
            // Each volume that is older than the cluster ID gets its record. The first gets its second owner.
            ("patch persistentvolumeclaims", early + 1),
            // Each is told once that it has data. The two that join then get the voter's label. A Pod that waits is released.
            ("patch pods", 5 + waited),
        ];
        let expected: BTreeMap<String, usize> = expected.map(|(what, n)| (what.to_owned(), n)).into();
        let mut counts = written.counts();
        let mut status = |what: &str| counts.remove(what).unwrap_or_default();
        // The target, the cluster ID, two voters, three voters.
        let of_cluster = status("patch etcdclusters/status");
        // The volume of each; that each of the two has waited and learns; that each votes.
        let of_members = status("patch etcdmembers/status");
        assert_eq!(counts, expected, "all requests: {:?}", ours.counts());
        // A busy machine may need more, and actors/tests/rules/api_calls.rs counts without one: a label that takes longer
        // than the half second that the status waits for it, and a scheduler that has no node while a volume is
        // being bound, which is told and taken back.
        assert!((4..=7).contains(&of_cluster), "{of_cluster} writes of the EtcdCluster's status");
        assert!((8..=16).contains(&of_members), "{of_members} writes of the EtcdMembers' status");
        scene.finish().await;
    }
}
