//! The EtcdCluster for a restore into a new cluster. It must take nothing away from the cluster that was backed up.

use etcd_operator_api::{
    BootstrapSpec, ClientTls, EtcdCluster, EtcdClusterSpec, PeerTls, RestoreSource, RestoreSpec, SelfSigned,
    labels::{CLUSTER, INSTANCE},
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::Plan;
use crate::backups::Backups;

pub(super) fn cluster(
    name: &str,
    original: Option<&EtcdCluster>,
    backups: &Backups,
    source: RestoreSource,
) -> (EtcdCluster, Plan) {
    let (mut spec, how) = match original {
        Some(original) => copy(original, name),
        None => minimal(backups),
    };
    spec.bootstrap = Some(BootstrapSpec { restore: Some(RestoreSpec { source }) });
    let lacks = "the new cluster lacks every write after that, and has no schedule unless one names it. No existing data changes";
    (EtcdCluster::new(name, spec), vec![("lost", lacks.to_owned()), ("spec", how)])
}

fn copy(original: &EtcdCluster, name: &str) -> (EtcdClusterSpec, String) {
    let mut spec = original.spec.clone();
    (spec.restore_in_place, spec.replicas) = (None, spec.replicas.max(1));
    // Addresses and Secrets would clash, Services may select by the labels, and users' passwords are labelled for one cluster.
    let users =
        spec.auth.as_mut().is_some_and(|auth| auth.users.take().is_some() | auth.roles.take().is_some());
    let left_out = [
        ("clientService", spec.client_service.take().is_some()),
        ("clients", !std::mem::take(&mut spec.clients).is_empty()),
        (
            "additionalMetadata.labels",
            spec.additional_metadata.as_mut().is_some_and(|it| !std::mem::take(&mut it.labels).is_empty()),
        ),
        ("auth.users and roles, which the data has", users),
        ("deletionProtection", spec.deletion_protection.take().is_some()),
    ];
    let left_out: Vec<&str> =
        left_out.into_iter().filter(|(_, was_set)| *was_set).map(|(field, _)| field).collect();
    // An edit of the version may be what is wrong with the original. During an upgrade, the newer one reads both.
    let running = original.status.as_ref().and_then(|it| it.running_version.as_ref()?.rsplit(',').next());
    spec.version = running.map_or(spec.version, str::to_owned);
    let mut how = format!("that of {}, with etcd {}", original.name_any(), spec.version);
    if !left_out.is_empty() {
        how += &format!(", without {}", left_out.join(", "));
    }
    if let Some(tls) = &mut spec.tls {
        let self_signed = Some(SelfSigned {});
        let client = tls
            .client
            .take_if(|it| it.server_secret_ref.is_some())
            .map(|_| ClientTls { self_signed: self_signed.clone(), ..Default::default() });
        let peer = tls
            .peer
            .take_if(|it| it.secret_ref.is_some())
            .map(|_| PeerTls { self_signed, ..Default::default() });
        if client.is_some() || peer.is_some() {
            how += ". selfSigned replaces the TLS Secrets, whose certificates lack the new names";
        }
        (tls.client, tls.peer) = (client.or(tls.client.take()), peer.or(tls.peer.take()));
    }
    // Selectors that spread the original's members must spread the new ones.
    let mut placement = json!([spec.affinity, spec.topology_spread_constraints]);
    rename(&mut placement, &original.name_any(), name);
    if let Ok(renamed) = serde_json::from_value(placement) {
        (spec.affinity, spec.topology_spread_constraints) = renamed;
    }
    (spec, how)
}

/// Replaces the cluster's name in every label selector.
fn rename(value: &mut Value, old: &str, new: &str) {
    match value {
        Value::String(text) if text == old => *text = new.to_owned(),
        Value::Array(items) => items.iter_mut().for_each(|item| rename(item, old, new)),
        Value::Object(fields) => {
            let is_own = |key: &str| [CLUSTER, INSTANCE].contains(&key);
            let selects = fields.get("key").and_then(Value::as_str).is_some_and(is_own);
            for (key, field) in fields {
                let is_leaf = field.is_string() || key == "values";
                if !is_leaf || is_own(key) || (selects && key == "values") {
                    rename(field, old, new);
                }
            }
        }
        _ => {}
    }
}

/// For a cluster that was deleted.
fn minimal(backups: &Backups) -> (EtcdClusterSpec, String) {
    let stored = backups.stored();
    let version = stored.iter().rev().find_map(|it| it.artifact.etcd_version.clone());
    let bytes = stored
        .iter()
        .filter_map(|it| it.artifact.unpacked_bytes.or(it.artifact.size_bytes))
        .max()
        .unwrap_or(0);
    let mut spec = EtcdClusterSpec::new(version.unwrap_or_default());
    // Room for growth, for the copy of a defragmentation, and for the WAL.
    spec.storage.size = Quantity(format!("{}Gi", 2 + (bytes.saturating_mul(4) >> 30)));
    // etcd's default quota is 2 GiB.
    if bytes > 1 << 30 {
        spec.options.get_or_insert_default().quota_backend_bytes = Some(bytes.saturating_mul(3) / 2);
    }
    let how = format!(
        "the EtcdCluster is deleted, so: {} members of {} with {} each, WITHOUT TLS and auth. A backup with auth needs spec.auth and root's old password. For another spec, edit and apply the output of --dry-run",
        spec.replicas, spec.version, spec.storage.size.0
    );
    (spec, how)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_takes_no_address_secret_or_traffic_of_the_original_and_spreads_its_own_members() {
        let spread = |name| {
            json!([{"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {
            "matchLabels": {CLUSTER: name, "tier": "db"}, "matchExpressions": [{"key": INSTANCE, "operator": "In", "values": [name]}]}}])
        };
        let original = json!({"metadata": {"name": "db"}, "status": {"runningVersion": "3.6.16"}, "spec": {
            "version": "3.6.61", "clients": [{"name": "app"}], "clientService": {"type": "LoadBalancer"},
            "additionalMetadata": {"labels": {"app": "db"}}, "topologySpreadConstraints": spread("db"),
            "tls": {"client": {"serverSecretRef": {"name": "s"}}, "peer": {"certManager": {"issuerRef": {"name": "i"}}}}}});
        let (spec, how) = copy(&serde_json::from_value(original).unwrap(), "db2");
        assert!(
            how.contains("3.6.16, without clientService, clients, additionalMetadata.labels. selfSigned"),
            "{how}"
        );
        let spec = json!(spec);
        assert_eq!(spec["topologySpreadConstraints"], spread("db2"));
        assert_eq!(spec["tls"]["client"], json!({"selfSigned": {}}));
        assert_eq!(spec["tls"]["peer"]["certManager"]["issuerRef"]["name"], "i");
        assert!(!spec.to_string().contains("app\"") && !spec.to_string().contains("LoadBalancer"), "{spec}");
    }
}
