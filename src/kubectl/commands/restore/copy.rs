//! The EtcdCluster for a restore into a new cluster. It must take nothing away from the cluster that was backed up.

use etcd_operator_api::{
    BootstrapSpec, ClientTls, EtcdCluster, EtcdClusterSpec, PeerTls, RestoreSource, RestoreSpec, SelfSigned,
    StorageMedium,
    labels::{CLUSTER, INSTANCE},
};
use serde_json::{Value, json};

use super::{Plan, original::Original};

/// The cluster `new`, for the backup of the cluster `of`. Both are namespace/name.
pub(super) fn cluster(new: &str, of: &str, original: Original, source: RestoreSource) -> (EtcdCluster, Plan) {
    let Original { mut spec, mut how, .. } = original;
    (spec.restore_in_place, spec.replicas) = (None, spec.replicas.max(1));
    spec.bootstrap = Some(BootstrapSpec { restore: Some(RestoreSpec { source }) });
    if std::mem::take(&mut spec.storage.medium) == StorageMedium::Memory {
        how += ". It gets volumes, because a restore into memory is not possible";
    }
    let (namespace, name) = new.split_once('/').unwrap_or_default();
    if new != of {
        how += &rename_cluster(&mut spec, of.split_once('/').unwrap_or_default().1, name);
    }
    let mut cluster = EtcdCluster::new(name, spec);
    cluster.metadata.namespace = Some(namespace.to_owned());
    let lacks = "the new cluster lacks every write after that. It gets no backup schedule of its own. No existing data changes";
    (cluster, vec![("lost", lacks.to_owned()), ("spec", how)])
}

/// Removes what belongs to the cluster `old` alone. Returns further sentences for the plan.
fn rename_cluster(spec: &mut EtcdClusterSpec, old: &str, new: &str) -> String {
    // Users' passwords are labelled for one cluster, and clients log in as those users.
    let has_passwords = spec.users().iter().any(|user| user.password_secret_ref.is_some());
    if let Some(auth) = spec.auth.as_mut().filter(|_| has_passwords) {
        (auth.users, auth.roles, auth.prune) = (None, None, false);
    }
    // Addresses would clash, Services may select by the labels, and a tool may copy a client's Secret over the original's.
    let annotated = spec.clients.iter_mut().filter_map(|client| client.additional_metadata.take()).count();
    let left_out = [
        ("clientService", spec.client_service.take().is_some()),
        ("clients", has_passwords && !std::mem::take(&mut spec.clients).is_empty()),
        ("the additionalMetadata of clients", annotated > 0 && !has_passwords),
        (
            "additionalMetadata.labels",
            spec.additional_metadata.as_mut().is_some_and(|it| !std::mem::take(&mut it.labels).is_empty()),
        ),
        ("auth.users and roles, which the data has", has_passwords),
        ("deletionProtection", spec.deletion_protection.take().is_some()),
    ];
    let left_out: Vec<&str> =
        left_out.into_iter().filter(|(_, was_set)| *was_set).map(|(field, _)| field).collect();
    let mut how = String::new();
    if !left_out.is_empty() {
        how += &format!(". The copy is without {}", left_out.join(", "));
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
        tls.client = client.or(tls.client.take());
        // Beside client TLS, the default is selfSigned too, and does not depend on DNS.
        tls.peer = peer.filter(|_| tls.client.is_none()).or(tls.peer.take());
    }
    // Selectors that spread the original's members must spread the new ones.
    let mut placement = json!([spec.affinity, spec.topology_spread_constraints]);
    rename(&mut placement, old, new);
    if let Ok(renamed) = serde_json::from_value(placement) {
        (spec.affinity, spec.topology_spread_constraints) = renamed;
    }
    how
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

#[cfg(test)]
mod tests;
