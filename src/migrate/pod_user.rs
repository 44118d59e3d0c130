//! Keeps the user and the groups that own the members' data. NFS and hostPath volumes ignore `fsGroup`, so another user
//! could not read the data there.

use k8s_openapi::api::core::v1::{Container, PodSecurityContext, PodSpec};
use serde_json::{Value, json};

use crate::{
    observed::{Observed, etcd},
    sources::bitnami,
};

/// The user of the operator's Pods, unless the spec names another.
const DEFAULT_USER: i64 = 65532;

/// The security context of a Pod, with the user and the group of its etcd container.
fn effective_context(pod: &PodSpec) -> PodSecurityContext {
    let mut context = pod.security_context.clone().unwrap_or_default();
    let own = etcd(&pod.containers).and_then(|etcd| etcd.security_context.clone()).unwrap_or_default();
    context.run_as_user = own.run_as_user.or(context.run_as_user);
    context.run_as_group = own.run_as_group.or(context.run_as_group);
    context
}

/// `spec.podSecurityContext`. None if the operator's default applies.
///
/// An ID that the running Pods have and the template lacks comes from admission, as on OpenShift. Such a platform refuses a
/// Pod that names another ID, so that ID stays unset.
pub(crate) fn translate(
    template: &PodSpec,
    container: &Container,
    observed: &Observed,
    warnings: &mut Vec<String>,
) -> Option<PodSecurityContext> {
    let mut context = effective_context(template);
    let running =
        Vec::from_iter(observed.member_pods().filter_map(|pod| pod.spec.as_ref()).map(effective_context));
    let running_user = running.iter().find_map(|pod| pod.run_as_user);
    // Without a user in the spec, the operator sets runAsNonRoot.
    if let (None, Some(user @ 1..)) = (context.run_as_user, running_user) {
        warnings.push(format!(
            "members run as user {user}, which the platform assigns, as OpenShift does. spec.podSecurityContext names no user, so that the platform admits new Pods. Keep that field in your manifest, even if it is {{}}"
        ));
        return Some(context);
    }
    let of_image = bitnami::made(container).then_some(bitnami::USER);
    context.run_as_user = context.run_as_user.or(running_user).or(of_image);
    if context.run_as_user == Some(0) {
        // The container may have overridden it.
        context.run_as_non_root = None;
    }
    let has_fs_group = running.iter().any(|pod| pod.fs_group.is_some());
    let has_group = running.iter().any(|pod| pod.run_as_group.is_some());
    if context.run_as_user.is_none() {
        warnings.push(format!(
            "members run as the user of their image. New Pods run as user {DEFAULT_USER} and reach the data through fsGroup, which NFS and hostPath volumes ignore. On such volumes, set spec.podSecurityContext.runAsUser to the owner of the data before any member restarts. For etcd's own image, that is 0"
        ));
        if context == PodSecurityContext::default() && !has_fs_group && !has_group {
            return None;
        }
        context.run_as_user = Some(DEFAULT_USER);
        context.run_as_group = context.run_as_group.or((!has_group).then_some(DEFAULT_USER));
    }
    if !has_fs_group {
        // The volume of a new member belongs to root.
        context.fs_group = context.fs_group.or(context.run_as_group).or(context.run_as_user);
    }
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
