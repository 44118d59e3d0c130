//! Settings, default resources and security context that member Pods and helper Pods share.

use std::{collections::BTreeMap, time::Duration};

use etcd_operator_api::WhenDeleted;
use etcd_operator_core::spec::RefusedField;
use k8s_openapi::{
    api::core::v1::{PodSecurityContext, ResourceRequirements, SeccompProfile},
    apimachinery::pkg::api::resource::Quantity,
};

/// The user and group that etcd and the agent run as, unless the spec has a security context.
const USER: i64 = 65532;

/// `spec.podSecurityContext`, completed by what the restricted Pod Security Standard asks of a Pod.
///
/// The spec's own context gets no `fsGroupChangePolicy`. The kubelet then opens all files to the group at each start, so a new
/// user can read what the previous one wrote.
pub(crate) fn security_context(wanted: Option<&PodSecurityContext>) -> PodSecurityContext {
    let mut context = wanted.cloned().unwrap_or_else(|| PodSecurityContext {
        run_as_user: Some(USER),
        run_as_group: Some(USER),
        fs_group: Some(USER),
        // Avoids a recursive chown of a large volume at each start.
        fs_group_change_policy: Some("OnRootMismatch".to_owned()),
        ..Default::default()
    });
    context.run_as_non_root.get_or_insert(context.run_as_user != Some(0));
    context.seccomp_profile.get_or_insert_with(|| SeccompProfile {
        type_: "RuntimeDefault".to_owned(),
        localhost_profile: None,
    });
    context
}
/// The operator's flags that affect Pods, their volumes and their certificates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodSettings {
    /// The image without its tag; the tag is `v<version>`.
    pub image_repository: String,
    /// The other repositories that a spec may name. One that ends with a slash stands for all below it.
    pub allowed_repositories: Vec<String>,
    /// The operator's own image, which restores snapshots.
    pub operator_image: Option<String>,
    /// The DNS domain of the Kubernetes cluster, for SANs: in lower case, without a final dot.
    pub cluster_domain: String,
    /// The cluster domain in the operator's resolv.conf, which `--cluster-domain` may contradict.
    pub resolver_domain: Option<String>,
    /// The lifetime of self-signed certificates.
    pub certificate_lifetime: Duration,
    /// For a spec without `storage.whenDeleted`.
    pub when_deleted: WhenDeleted,
}

impl PodSettings {
    /// The image for a spec's `imageRepository`, version and `imageTagSuffix`.
    pub(crate) fn etcd_image(&self, repository: Option<&str>, version: &str, suffix: Option<&str>) -> String {
        let repository = repository.filter(|own| !own.is_empty()).unwrap_or(&self.image_repository);
        format!("{repository}:v{version}{}", suffix.unwrap_or_default())
    }

    /// The refusal of a repository that the administrator has not allowed. An image can run any code.
    pub(crate) fn refused_repository(&self, repository: &str) -> Option<RefusedField> {
        let allows = |allowed: &String| {
            allowed == repository || (allowed.ends_with('/') && repository.starts_with(allowed))
        };
        let all = || std::iter::once(&self.image_repository).chain(&self.allowed_repositories);
        (!repository.is_empty() && !all().any(allows)).then(|| RefusedField {
            field: "spec.imageRepository".to_owned(),
            why: format!(
                "{repository} is not allowed. Choose among {}, or ask the operator's administrator to add it to --allowed-etcd-image-repositories",
                Vec::from_iter(all().map(String::as_str)).join(" ").trim()
            ),
        })
    }
}

impl Default for PodSettings {
    fn default() -> Self {
        Self {
            image_repository: "quay.io/coreos/etcd".to_owned(),
            allowed_repositories: Vec::new(),
            operator_image: None,
            cluster_domain: "cluster.local".to_owned(),
            resolver_domain: None,
            certificate_lifetime: Duration::from_secs(90 * 24 * 3600),
            when_deleted: WhenDeleted::Retain,
        }
    }
}

/// The user's resources. The default requests stand in only where the user set neither requests
/// nor limits: claims alone say nothing about them, and limits alone are requests too.
pub(crate) fn resources(wanted: Option<ResourceRequirements>) -> ResourceRequirements {
    let mut wanted = wanted.unwrap_or_default();
    let unset = |map: &Option<BTreeMap<String, Quantity>>| map.as_ref().is_none_or(BTreeMap::is_empty);
    if unset(&wanted.requests) && unset(&wanted.limits) {
        wanted.requests = Some(BTreeMap::from([
            ("cpu".to_owned(), Quantity("100m".to_owned())),
            ("memory".to_owned(), Quantity("128Mi".to_owned())),
        ]));
    }
    wanted
}
