//! The RBAC check at start-up, which logs every missing permission. It does not block the start.

use std::collections::BTreeSet;

use etcd_operator_kubernetes::client::{error::ApiFailure, rbac::missing, yaml};
use k8s_openapi::api::rbac::v1::PolicyRule;
use kube::Client;

/// The only list of the operator's RBAC rules.
const MANIFEST: &str = include_str!("../../deploy/kustomize/base/operator.yaml");

/// The rules of the manifest's ClusterRole or Role.
fn rules(kind: &str) -> Vec<PolicyRule> {
    let objects = MANIFEST.split("\n---\n").filter_map(|text| yaml::from_str(text).ok());
    let roles = objects.filter(|object: &serde_json::Value| object["kind"] == kind);
    roles
        .filter_map(|mut role| serde_json::from_value::<Vec<PolicyRule>>(role["rules"].take()).ok())
        .flatten()
        .collect()
}

/// Logs the missing permissions. `namespaces` are the watched namespaces; empty means all. `lease` is the namespace of the
/// Lease, if there is one. `reviews_tokens` is `--metrics-secure`.
pub(super) async fn check(
    client: Client,
    namespaces: Vec<String>,
    lease: Option<String>,
    reviews_tokens: bool,
) {
    match lacking_permissions(&client, &namespaces, lease.as_deref(), reviews_tokens).await {
        Ok(permissions) if permissions.is_empty() => {}
        Ok(permissions) => tracing::warn!(
            "the operator lacks these RBAC permissions: {}. The operator does what it can without them. Apply the ClusterRole and Role of this release",
            Vec::from_iter(permissions).join(", ")
        ),
        Err(failure) => {
            tracing::info!(%failure, "cannot check the operator's RBAC permissions")
        }
    }
}

async fn lacking_permissions(
    client: &Client,
    namespaces: &[String],
    lease: Option<&str>,
    reviews_tokens: bool,
) -> Result<BTreeSet<String>, ApiFailure> {
    let of = |rule: &PolicyRule, groups: &[&str]| {
        rule.api_groups.iter().flatten().any(|group| groups.contains(&group.as_str()))
    };
    // Operators in other namespaces are looked for only with leader election.
    let global = [
        ("coordination.k8s.io", lease.is_some()),
        ("authorization.k8s.io", lease.is_some() || reviews_tokens),
        ("authentication.k8s.io", reviews_tokens),
        ("admissionregistration.k8s.io", true),
    ];
    let is_global = |rule: &PolicyRule| of(rule, &global.map(|(group, _)| group));
    // The watch of Nodes does its own checks.
    let is_optional = |resource: &String| ["nodes", "persistentvolumes"].contains(&resource.as_str());
    let is_needed = |rule: &PolicyRule| !rule.resources.iter().flatten().any(is_optional);
    let (mut everywhere, work): (Vec<_>, Vec<_>) =
        rules("ClusterRole").into_iter().filter(is_needed).partition(is_global);
    everywhere.retain(|rule| global.iter().any(|(group, is_used)| *is_used && of(rule, &[group])));
    let mut scopes = Vec::from_iter(lease.map(|namespace| (Some(namespace), rules("Role"))));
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
