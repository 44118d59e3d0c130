//! Keeps the user and the groups that own the members' data. NFS and hostPath volumes ignore `fsGroup`, so another user
//! could not read the data there.

use k8s_openapi::api::core::v1::{Container, PodSecurityContext, PodSpec};
use serde_json::{Value, json};

use crate::sources::bitnami;

/// The user of the operator's Pods, unless the spec names another.
const DEFAULT_USER: i64 = 65532;

/// `spec.podSecurityContext`. None if the operator's default applies.
pub(crate) fn translate(
    template: &PodSpec,
    container: &Container,
    warnings: &mut Vec<String>,
) -> Option<PodSecurityContext> {
    let mut context = template.security_context.clone().unwrap_or_default();
    let own = container.security_context.clone().unwrap_or_default();
    let of_image = bitnami::made(container).then_some(bitnami::USER);
    context.run_as_user = own.run_as_user.or(context.run_as_user).or(of_image);
    context.run_as_group = own.run_as_group.or(context.run_as_group);
    if context.run_as_user == Some(0) {
        // The container may have overridden it.
        context.run_as_non_root = None;
    }
    if context.run_as_user.is_none() {
        warnings.push(format!(
            "members run as the user of their image. New Pods run as user {DEFAULT_USER} and reach the data through fsGroup, which NFS and hostPath volumes ignore. On such volumes, set spec.podSecurityContext.runAsUser to the owner of the data before any member restarts. For etcd's own image, that is 0"
        ));
        if context == PodSecurityContext::default() {
            return None;
        }
        context.run_as_user = Some(DEFAULT_USER);
        context.run_as_group.get_or_insert(DEFAULT_USER);
    }
    // The volume of a new member belongs to root.
    context.fs_group = context.fs_group.or(context.run_as_group).or(context.run_as_user);
    Some(context)
}

/// The paths in a container's security context that new Pods do not have.
pub(crate) fn lost(context: &Value) -> Vec<String> {
    let of_operator = json!({"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}, "privileged": false,
        "readOnlyRootFilesystem": true, "seLinuxOptions": {}, "seccompProfile": {"type": "RuntimeDefault"}});
    let fields = context.as_object().into_iter().flatten();
    fields
        .filter(|(field, value)| !field.starts_with("runAs") && of_operator[field] != **value)
        .map(|(field, _)| format!("securityContext.{field}"))
        .collect()
}
