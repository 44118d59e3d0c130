//! Recognises the Bitnami chart, and what its start script would do to a migrated cluster.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Container;

/// Variables that look like flags of etcd. Only the image's scripts read them.
pub(super) const SCRIPT_VARIABLES: [&str; 10] = [
    "cluster-domain",
    "disable-prestop",
    "disable-store-member-id",
    "disaster-recovery",
    "init-snapshot-filename",
    "init-snapshots-dir",
    "on-k8s",
    "root-password",
    "root-password-file",
    "start-from-snapshot",
];

/// The user of the image.
pub(crate) const USER: i64 = 1001;

/// Whether the container is from the chart. Images are mirrored under any name, so a variable decides.
pub(crate) fn made(container: &Container) -> bool {
    container.env.iter().flatten().any(|variable| variable.name == "ETCD_ON_K8S")
}

/// Whether the script turns authentication on at each start.
pub(super) fn has_password(flags: &BTreeMap<String, String>) -> bool {
    flags.keys().any(|flag| flag.starts_with("root-password"))
}

/// Whether the script gives etcd a configuration file.
pub(super) fn has_file(container: &Container, flags: &BTreeMap<String, String>) -> bool {
    let mut mounts = container.volume_mounts.iter().flatten();
    mounts.any(|mount| mount.mount_path.starts_with("/opt/bitnami/etcd/conf") && mount.name != "empty-dir")
        || flags.keys().any(|flag| flag.starts_with("cfg-"))
}

/// Values of the chart under which a container that restarts may replace the data.
pub(super) fn refusals(flags: &BTreeMap<String, String>) -> Vec<String> {
    let values = [("disaster-recovery", "disasterRecovery"), ("start-from-snapshot", "startFromSnapshot")];
    let is_on =
        |flag: &str| flags.get(flag).is_some_and(|value| ["yes", "true", "1"].contains(&value.as_str()));
    let refusal = |(_, value)| {
        format!(
            "a container that restarts may restore an old snapshot, unknown to the operator. Upgrade the release with {value}.enabled=false first"
        )
    };
    values.into_iter().filter(|(flag, _)| is_on(flag)).map(refusal).collect()
}
