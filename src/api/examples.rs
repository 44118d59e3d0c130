//! Example manifests. The binary `crdgen` writes them to `deploy/examples`.

use k8s_openapi::api::core::v1::{
    Affinity, LocalObjectReference, PodAffinityTerm, PodAntiAffinity, ResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

use crate::{
    AutoCompactionMode, ClientSpec, ClientTls, DefragRule, DefragSchedule, EtcdCluster, EtcdClusterSpec,
    EtcdClusterTls, EtcdDefrag, EtcdDefragPolicy, EtcdDefragPolicySpec, EtcdDefragSpec, EtcdOptions,
    EtcdSnapshot, EtcdSnapshotSchedule, EtcdSnapshotScheduleSpec, EtcdSnapshotSpec, PvcSnapshotLocation,
    SelfSigned, SnapshotLocation, SnapshotRetention, labels,
};

/// The version that the tests run most.
const VERSION: &str = "3.6.18";

/// One file of `deploy/examples`.
#[derive(Clone, Debug, PartialEq)]
pub struct Example {
    /// Its file name.
    pub file: &'static str,
    /// What it shows, for the file's head.
    pub about: &'static str,
    /// The manifest.
    pub manifest: serde_json::Value,
}

/// All examples.
///
/// # Errors
/// If a manifest cannot be written as JSON, which the tests rule out.
pub fn all() -> Result<Vec<Example>, serde_json::Error> {
    Ok(vec![
        Example {
            file: "etcdcluster.yaml",
            about: "Three members with mTLS, on 4Gi volumes of the default StorageClass. The Secret `example-client-app` has a certificate for your application.",
            manifest: serde_json::to_value(starter_cluster("example"))?,
        },
        Example {
            file: "etcdcluster-tuned.yaml",
            about: "Five members with mTLS, one per node, with resources, a larger quota and compaction every hour.",
            manifest: serde_json::to_value(tuned_cluster("example-tuned"))?,
        },
        Example {
            file: "etcdsnapshot.yaml",
            about: "A snapshot of the cluster `example` onto the PVC `etcd-snapshots`. Create that first.",
            manifest: serde_json::to_value(snapshot("example"))?,
        },
        Example {
            file: "etcdsnapshotschedule.yaml",
            about: "A snapshot of the cluster `example` at three each night, kept for 14 days. Create the PVC `etcd-snapshots` first.",
            manifest: serde_json::to_value(schedule("example"))?,
        },
        Example {
            file: "etcddefrag.yaml",
            about: "Defragment the members of the cluster `example` that can give back more than 200Mi.",
            manifest: serde_json::to_value(defrag("example"))?,
        },
        Example {
            file: "etcddefragpolicy.yaml",
            about: "Defragment every cluster in the namespace that needs it, each Sunday between two and four at night.",
            manifest: serde_json::to_value(defrag_policy("weekly"))?,
        },
    ])
}

/// A three-member cluster with every default, on volumes of 4Gi.
#[must_use]
pub fn cluster(name: &str) -> EtcdCluster {
    let mut spec = EtcdClusterSpec::new(VERSION);
    spec.storage.size = Quantity("4Gi".to_owned());
    EtcdCluster::new(name, spec)
}

fn starter_cluster(name: &str) -> EtcdCluster {
    let mut cluster = cluster(name);
    protect(&mut cluster.spec);
    cluster
}

/// Turns on mTLS with the operator's own CA, and lists one application.
fn protect(spec: &mut EtcdClusterSpec) {
    let client = ClientTls { self_signed: Some(SelfSigned {}), ..Default::default() };
    spec.tls = Some(EtcdClusterTls { client: Some(client), peer: None });
    let name = "app".to_owned();
    spec.clients =
        vec![ClientSpec { name, http_gateway: false, common_name: None, additional_metadata: None }];
}

fn tuned_cluster(name: &str) -> EtcdCluster {
    let quantity = |text: &str| Quantity(text.to_owned());
    let mut spec = EtcdClusterSpec::new(VERSION);
    protect(&mut spec);
    spec.replicas = 5;
    spec.storage.size = quantity("20Gi");
    spec.resources = Some(ResourceRequirements {
        requests: Some(
            [("cpu".to_owned(), quantity("500m")), ("memory".to_owned(), quantity("12Gi"))].into(),
        ),
        limits: Some([("memory".to_owned(), quantity("12Gi"))].into()),
        ..Default::default()
    });
    spec.options = Some(EtcdOptions {
        quota_backend_bytes: Some(8 << 30),
        auto_compaction_mode: Some(AutoCompactionMode::Periodic),
        auto_compaction_retention: Some("1h".to_owned()),
        ..Default::default()
    });
    spec.affinity = Some(Affinity {
        pod_anti_affinity: Some(PodAntiAffinity {
            required_during_scheduling_ignored_during_execution: Some(vec![PodAffinityTerm {
                label_selector: Some(LabelSelector {
                    match_labels: Some(labels::cluster_selector(name)),
                    ..Default::default()
                }),
                topology_key: "kubernetes.io/hostname".to_owned(),
                ..Default::default()
            }]),
            ..Default::default()
        }),
        ..Default::default()
    });
    EtcdCluster::new(name, spec)
}

fn on_volume(cluster: &str) -> SnapshotLocation {
    let (claim_name, sub_path) = ("etcd-snapshots".to_owned(), Some(cluster.to_owned()));
    SnapshotLocation { pvc: Some(PvcSnapshotLocation { claim_name, sub_path }), ..Default::default() }
}

fn snapshot(cluster: &str) -> EtcdSnapshot {
    EtcdSnapshot::new(
        &format!("{cluster}-1"),
        EtcdSnapshotSpec {
            cluster_ref: LocalObjectReference { name: cluster.to_owned() },
            prefix: None,
            destination: on_volume(cluster),
        },
    )
}

fn schedule(cluster: &str) -> EtcdSnapshotSchedule {
    EtcdSnapshotSchedule::new(
        &format!("{cluster}-nightly"),
        EtcdSnapshotScheduleSpec {
            cluster_ref: LocalObjectReference { name: cluster.to_owned() },
            schedule: Some("0 3 * * *".to_owned()),
            time_zone: None,
            suspend: false,
            destination: on_volume(cluster),
            retention: Some(SnapshotRetention { keep_last: None, keep_days: Some(14) }),
            verify: None,
            continuous: None,
        },
    )
}

fn defrag(cluster: &str) -> EtcdDefrag {
    EtcdDefrag::new(
        &format!("{cluster}-1"),
        EtcdDefragSpec {
            cluster_ref: LocalObjectReference { name: cluster.to_owned() },
            rule: Some(DefragRule {
                free_space_above: Some(Quantity("200Mi".to_owned())),
                ..Default::default()
            }),
            ttl_seconds_after_finished: Some(3600),
        },
    )
}

fn defrag_policy(name: &str) -> EtcdDefragPolicy {
    EtcdDefragPolicy::new(
        name,
        EtcdDefragPolicySpec {
            cluster_ref: None,
            cluster_selector: Some(LabelSelector::default()),
            schedule: DefragSchedule::Cron("0 2 * * SUN".to_owned()),
            time_zone: None,
            window_minutes: Some(120),
            concurrency_policy: None,
            starting_deadline_seconds: None,
            history_limit: None,
            ttl_seconds_after_finished: None,
            rule: Some(DefragRule {
                free_space_above: Some(Quantity("200Mi".to_owned())),
                ..Default::default()
            }),
            suspend: false,
        },
    )
}
