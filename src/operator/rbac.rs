//! The RBAC check at start-up, which logs every missing permission. It does not block the start.

use std::collections::BTreeSet;

use etcd_operator_kubernetes::client::{error::ApiFailure, rbac::missing};
use k8s_openapi::api::rbac::v1::PolicyRule;
use kube::Client;

// Released: users filter by it.
const LOG_TARGET: &str = "etcd_operator::operator::rights";

/// The only list of the operator's RBAC rules.
const MANIFEST: &str = include_str!("../../deploy/kustomize/base/operator.yaml");

/// The rules of the manifest's ClusterRole or Role.
fn rules(kind: &str) -> Vec<PolicyRule> {
    let objects = MANIFEST.split("\n---\n").filter_map(|text| serde_yaml_ng::from_str(text).ok());
    let roles = objects.filter(|object: &serde_json::Value| object["kind"] == kind);
    roles
        .filter_map(|mut role| serde_json::from_value::<Vec<PolicyRule>>(role["rules"].take()).ok())
        .flatten()
        .collect()
}

/// Logs the missing permissions. `namespaces` are the watched namespaces; empty means all. `lease` is the namespace of the
/// Lease, if there is one.
pub(super) async fn check(client: Client, namespaces: Vec<String>, lease: Option<String>) {
    match lacking_permissions(&client, &namespaces, lease.as_deref()).await {
        Ok(permissions) if permissions.is_empty() => {}
        Ok(permissions) => tracing::warn!(
            target: LOG_TARGET,
            "the operator lacks these RBAC permissions: {}. The operator does what it can without them. Apply the ClusterRole and Role of this release",
            Vec::from_iter(permissions).join(", ")
        ),
        Err(failure) => {
            tracing::info!(target: LOG_TARGET, %failure, "cannot check the operator's RBAC permissions")
        }
    }
}

async fn lacking_permissions(
    client: &Client,
    namespaces: &[String],
    lease: Option<&str>,
) -> Result<BTreeSet<String>, ApiFailure> {
    let of = |rule: &PolicyRule, groups: &[&str]| {
        rule.api_groups.iter().flatten().any(|group| groups.contains(&group.as_str()))
    };
    // These rules serve to find operators in other namespaces, which only happens with leader election.
    let finds_others = |rule: &PolicyRule| of(rule, &["coordination.k8s.io", "authorization.k8s.io"]);
    let is_global = |rule: &PolicyRule| finds_others(rule) || of(rule, &["admissionregistration.k8s.io"]);
    // The watch of Nodes does its own checks.
    let is_optional = |resource: &String| ["nodes", "persistentvolumes"].contains(&resource.as_str());
    let is_needed = |rule: &PolicyRule| !rule.resources.iter().flatten().any(is_optional);
    let (mut everywhere, work): (Vec<_>, Vec<_>) =
        rules("ClusterRole").into_iter().filter(is_needed).partition(is_global);
    let mut scopes = Vec::new();
    match lease {
        Some(namespace) => scopes.push((Some(namespace), rules("Role"))),
        None => everywhere.retain(|rule| !finds_others(rule)),
    }
    scopes.extend(namespaces.iter().map(|namespace| (Some(namespace.as_str()), work.clone())));
    if namespaces.is_empty() {
        everywhere.extend(work);
    }
    scopes.push((None, everywhere));
    let mut lacking = BTreeSet::new();
    for (namespace, wanted) in &scopes {
        let suffix = namespace.map(|namespace| format!(" in {namespace}")).unwrap_or_default();
        lacking.extend(
            missing(client, wanted, *namespace)
                .await?
                .iter()
                .map(|permission| format!("{permission}{suffix}")),
        );
    }
    Ok(lacking)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_roles_are_found_in_the_manifest() {
        let has = |kind, resource: &str| {
            rules(kind).iter().any(|r| r.resources.iter().flatten().any(|r| r == resource))
        };
        assert!(has("ClusterRole", "pods/eviction") && has("Role", "leases") && !has("Role", "pods"));
    }
}
