//! The alerts and dashboards that the chart ships, and every query in them.

use std::{fs, path::Path};

use serde_json::Value;

pub const ALERTS: &str = "deploy/helm/etcd-operator/files/alerts.yaml";
pub const DASHBOARDS: &str = "deploy/helm/etcd-operator/files/dashboards";

/// What the queries ask of others than the operator.
pub const OF_OTHERS: &[&str] = &[
    "etcd_disk_backend_commit_duration_seconds_bucket",
    "etcd_disk_wal_fsync_duration_seconds_bucket",
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    "etcd_network_client_grpc_received_bytes_total",
    "etcd_network_client_grpc_sent_bytes_total",
    "etcd_network_peer_round_trip_time_seconds_bucket",
    "etcd_server_has_leader",
    "etcd_server_leader_changes_seen_total",
    "etcd_server_proposals_failed_total",
    "etcd_server_proposals_pending",
    "etcd_server_quota_backend_bytes",
    "grpc_server_handled_total",
    "kubelet_volume_stats_available_bytes",
    "kubelet_volume_stats_capacity_bytes",
    "process_resident_memory_bytes",
];

pub fn read(path: impl AsRef<Path>) -> String {
    let path = Path::new(crate::ROOT).join(path);
    fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}

/// Every alert.
pub fn alerts() -> Vec<Value> {
    let file: Value = serde_saphyr::from_str(&read(ALERTS)).unwrap();
    let groups = file["groups"].as_array().unwrap().iter();
    groups.flat_map(|group| group["rules"].as_array().unwrap().clone()).collect()
}

/// Every dashboard, with the name of its file.
pub fn dashboards() -> Vec<(String, Value)> {
    let files = fs::read_dir(Path::new(crate::ROOT).join(DASHBOARDS)).unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    names
        .map(|name| (name.clone(), serde_json::from_str(&read(format!("{DASHBOARDS}/{name}"))).unwrap()))
        .collect()
}

/// Every query, and where it stands.
pub fn shipped() -> Vec<(String, String)> {
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let mut all: Vec<_> =
        alerts().iter().map(|alert| (text(&alert["alert"]), text(&alert["expr"]))).collect();
    for (file, board) in dashboards() {
        for panel in board["panels"].as_array().unwrap() {
            let place = format!("{file}: {}", panel["title"]);
            let targets = panel["targets"].as_array().unwrap();
            all.extend(targets.iter().map(|target| (place.clone(), text(&target["expr"]))));
        }
        let lists = board["templating"]["list"].as_array().unwrap().iter();
        let lists = lists
            .filter_map(|list| Some((format!("{file}: {}", list["name"]), list["definition"].as_str()?)));
        all.extend(lists.map(|(place, query)| (place, query.to_owned())));
    }
    all
}
