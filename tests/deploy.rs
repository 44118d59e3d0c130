//! The shipped manifests: what the operator may do, as whom it runs, and that nothing is left out.
//!
//! RBAC rules are defined in one place and none is unused, and removing the operator removes no cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Namespace, Service, ServiceAccount};
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, PolicyRule, Role, RoleBinding};
use k8s_openapi::serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

mod built;
use etcd_operator_test_support::manifest;
mod network;
mod user_roles;
use manifest::typed;

const GROUP: &str = "etcd-operator.cozystack.io";
const ADMISSION: &str = "admissionregistration.k8s.io";
const LEASES: &str = "coordination.k8s.io";
/// The Lease that the Go operator of the same group takes too; src/kubernetes/leader/shards.rs names it.
const LEASE: &str = "aa20b3a9.etcd-operator.cozystack.io";

/// API group, resource, and each verb with the reason why the operator needs it.
type Rights = &'static [(&'static str, &'static str, &'static [(&'static str, &'static str)])];

const WATCH: (&str, &str) = ("watch", "one watch for the whole process");
const LIST: (&str, &str) = ("list", "a watch begins with a list");
const OWN: (&str, &str) =
    ("delete", "OwnerReferencesPermissionEnforcement asks for it when an owner is set or removed");

/// In every namespace.
const EVERYWHERE: Rights = &[
    (
        GROUP,
        "etcdclusters",
        &[("get", "whether the owner is gone is asked live, never taken from a store"), LIST, WATCH],
    ),
    (GROUP, "etcdclusters/status", &[("patch", "conditions, cluster ID, target")]),
    (GROUP, "etcdclusters/finalizers", &[("update", "members block their owner's deletion")]),
    (
        GROUP,
        "etcdmembers",
        &[
            ("get", "before an effect that rests on what a store says"),
            LIST,
            WATCH,
            ("create", "one for each member"),
            ("patch", "initialCluster, annotations, and our finalizer on the way out"),
            ("delete", "shrinking and replacing"),
        ],
    ),
    (GROUP, "etcdmembers/status", &[("patch", "member ID, role, volume, conditions")]),
    (GROUP, "etcdmembers/finalizers", &[("update", "Pod and PVC block their owner's deletion")]),
    (
        GROUP,
        "etcdsnapshots",
        &[
            LIST,
            WATCH,
            ("create", "those that are due by a schedule, and the one before an upgrade"),
            ("delete", "those that their schedule no longer keeps"),
        ],
    ),
    (GROUP, "etcdsnapshots/status", &[("patch", "how far each is, and what was stored")]),
    (GROUP, "etcdprefixrestores", &[LIST, WATCH]),
    (GROUP, "etcdprefixrestores/status", &[("patch", "how far each is, and which file was restored")]),
    (GROUP, "etcdsnapshotschedules", &[LIST, WATCH]),
    (GROUP, "etcdsnapshotschedules/status", &[("patch", "when the next one is due, and how they get on")]),
    (
        GROUP,
        "etcddefrags",
        &[
            LIST,
            WATCH,
            ("create", "those that are due by a policy"),
            ("delete", "ttlSecondsAfterFinished, and those that have not begun within their policy's window"),
        ],
    ),
    (GROUP, "etcddefrags/status", &[("patch", "how far each is, and what came of each member")]),
    (GROUP, "etcddefragpolicies", &[LIST, WATCH]),
    (
        GROUP,
        "etcddefragpolicies/status",
        &[("patch", "what became of the last window, and when the next one is")],
    ),
    (
        "",
        "services",
        &[
            ("get", "absence is decided live"),
            LIST,
            WATCH,
            ("create", "the headless and the client Service"),
            ("patch", "putting an edited one right"),
            OWN,
        ],
    ),
    (
        "",
        "pods",
        &[
            ("get", "absence is decided live"),
            LIST,
            WATCH,
            ("create", "one for each member"),
            ("patch", "role label and join instruction"),
            ("delete", "a member on its way out, and a Pod that ended for good"),
        ],
    ),
    (
        "",
        "secrets",
        &[
            ("get", "the certificates and passwords that a cluster names, one by one"),
            ("list", "a watch begins with a list; both ask for metadata alone"),
            ("watch", "a renewed certificate is noticed without polling"),
            ("create", "the copies of certificates that members read, and of the password of root"),
            ("patch", "a renewed certificate or password goes into the copy"),
            ("delete", "the Secret of a removed client; a change of owner needs it too"),
        ],
    ),
    ("", "pods/eviction", &[("create", "a restart stands in one queue with drains")]),
    ("", "nodes", &[LIST, ("watch", "which members to evacuate, and which nodes could take them")]),
    (
        "",
        "persistentvolumes",
        &[("get", "which nodes can mount the volume of a voter on a shared or deleted node")],
    ),
    ("", "resourcequotas", &[("list", "whether a Pod that the quorum needs makes room for its successor")]),
    ("", "limitranges", &[("list", "what that successor will request")]),
    (
        "",
        "persistentvolumeclaims",
        &[
            ("get", "the recorded UID is compared live before a Pod is made"),
            LIST,
            WATCH,
            ("create", "one for each member"),
            ("patch", "its record, its owners, and labels that were stripped"),
            ("delete", "after etcd no longer lists the member"),
        ],
    ),
    (
        "policy",
        "poddisruptionbudgets",
        &[
            ("get", "absence is decided live"),
            LIST,
            WATCH,
            ("create", "one for each cluster"),
            ("patch", "its floor follows the voters, and putting an edited one right"),
            ("delete", "when it would guard nobody"),
        ],
    ),
    (
        "cert-manager.io",
        "certificates",
        &[
            ("get", "absence is decided live"),
            LIST,
            WATCH,
            ("create", "for clusters with certManager in their spec"),
            ("patch", "another issuer in the spec, and putting an edited one right"),
            OWN,
        ],
    ),
    ("events.k8s.io", "events", &[("create", "each step"), ("patch", "an Event that repeats is counted")]),
    (ADMISSION, "validatingadmissionpolicies", &[LIST, ("watch", "whether deletionProtection is enforced")]),
    (ADMISSION, "validatingadmissionpolicybindings", &[LIST, ("watch", "a policy needs its binding")]),
    (LEASES, "leases", &[("list", "two operators in two namespaces must not both act")]),
    (
        "authorization.k8s.io",
        "subjectaccessreviews",
        &[(
            "create",
            "only what has an operator's rights is taken for another operator, and who may read the metrics",
        )],
    ),
    ("authentication.k8s.io", "tokenreviews", &[("create", "which account asks for the metrics")]),
];

/// In the operator's own namespace.
const AT_HOME: Rights = &[(
    LEASES,
    "leases",
    &[
        ("create", "the first start"),
        ("get", "each write carries the version that was read"),
        ("update", "taking, renewing and handing it back"),
    ],
)];

/// Every document of `deploy/kustomize/base/operator.yaml`, by kind and name.
fn manifests() -> BTreeMap<(String, String), Value> {
    let text = include_str!("../deploy/kustomize/base/operator.yaml");
    serde_saphyr::from_multiple::<Value>(text)
        .expect("each document is YAML")
        .into_iter()
        .map(|object| {
            let word = |value: &Value| value.as_str().expect("kind and name are there").to_owned();
            ((word(&object["kind"]), word(&object["metadata"]["name"])), object)
        })
        .collect()
}

/// The object of this kind.
fn object<T: DeserializeOwned + Serialize>(kind: &str, name: &str) -> T {
    let raw =
        manifests().remove(&(kind.to_owned(), name.to_owned())).unwrap_or_else(|| panic!("no {kind} {name}"));
    typed(&format!("{kind} {name}"), &raw)
}

/// Rules as (group, resource) to verbs.
fn granted(rules: &[PolicyRule]) -> BTreeMap<(String, String), BTreeSet<String>> {
    let mut granted: BTreeMap<_, BTreeSet<String>> = BTreeMap::new();
    for rule in rules {
        assert!(rule.non_resource_urls.is_none(), "the operator asks for no URL");
        for group in rule.api_groups.iter().flatten() {
            for resource in rule.resources.iter().flatten() {
                let verbs = granted.entry((group.clone(), resource.clone())).or_default();
                verbs.extend(rule.verbs.iter().cloned());
            }
        }
    }
    granted
}

fn wanted(rights: Rights) -> BTreeMap<(String, String), BTreeSet<String>> {
    rights
        .iter()
        .map(|(group, resource, verbs)| {
            let verbs = verbs.iter().map(|(verb, why)| {
                assert!(!why.is_empty(), "{resource} {verb} has no reason");
                (*verb).to_owned()
            });
            (((*group).to_owned(), (*resource).to_owned()), verbs.collect())
        })
        .collect()
}

#[test]
fn the_operator_may_do_what_the_table_says_and_nothing_else() {
    let role: ClusterRole = object("ClusterRole", "etcd-operator");
    assert_eq!(granted(&role.rules.expect("the role has rules")), wanted(EVERYWHERE));
    let role: Role = object("Role", "etcd-operator-lease");
    assert_eq!(granted(&role.rules.expect("the role has rules")), wanted(AT_HOME));
}

#[test]
fn no_right_is_a_wildcard() {
    for ((kind, name), manifest) in manifests() {
        assert!(!manifest["rules"].to_string().contains('*'), "{kind} {name} grants by wildcard");
    }
}

#[test]
fn a_lease_may_be_listed_and_changed_only_by_its_name() {
    let everywhere: ClusterRole = object("ClusterRole", "etcd-operator");
    let at_home: Role = object("Role", "etcd-operator-lease");
    let rules = [everywhere.rules, at_home.rules].into_iter().flatten().flatten();
    for rule in rules.filter(|rule| rule.api_groups.iter().flatten().any(|group| group == LEASES)) {
        let names = rule.resource_names.unwrap_or_default();
        let unnamed = if rule.verbs == ["create"] { vec![] } else { vec![LEASE.to_owned()] };
        assert_eq!(names, unnamed, "verbs {:?}", rule.verbs);
    }
}

#[test]
fn every_kind_that_owns_others_lets_the_operator_update_its_finalizers() {
    let role: ClusterRole = object("ClusterRole", "etcd-operator");
    let granted = granted(&role.rules.expect("the role has rules"));
    for owner in ["etcdclusters", "etcdmembers"] {
        let verbs = &granted[&(GROUP.to_owned(), format!("{owner}/finalizers"))];
        assert!(verbs.contains("update"), "{owner}");
    }
}

#[test]
fn the_rights_go_to_the_account_that_the_pod_runs_as() {
    let account: ServiceAccount = object("ServiceAccount", "etcd-operator");
    let home = account.metadata.namespace.expect("an account has a namespace");
    assert_eq!(account.automount_service_account_token, Some(false));
    let binding: ClusterRoleBinding = object("ClusterRoleBinding", "etcd-operator");
    assert_eq!(binding.role_ref.name, "etcd-operator");
    let lease: RoleBinding = object("RoleBinding", "etcd-operator-lease");
    assert_eq!(lease.role_ref.name, "etcd-operator-lease");
    assert_eq!(lease.metadata.namespace.as_ref(), Some(&home));
    for subject in binding.subjects.iter().chain(&lease.subjects).flatten() {
        assert_eq!((subject.kind.as_str(), subject.name.as_str()), ("ServiceAccount", "etcd-operator"));
        assert_eq!(subject.namespace.as_ref(), Some(&home));
    }
    let deployment: Deployment = object("Deployment", "etcd-operator");
    assert_eq!(deployment.metadata.namespace.as_ref(), Some(&home));
    let pod = deployment.spec.and_then(|s| s.template.spec).expect("the Deployment has a Pod");
    assert_eq!(pod.service_account_name.as_deref(), Some("etcd-operator"));
    let namespace: Namespace = object("Namespace", &home);
    let labels = namespace.metadata.labels.unwrap_or_default();
    assert_eq!(labels.get("pod-security.kubernetes.io/enforce").map(String::as_str), Some("restricted"));
}

#[test]
fn the_pod_meets_the_restricted_standard() {
    let deployment: Deployment = object("Deployment", "etcd-operator");
    let pod = deployment.spec.and_then(|s| s.template.spec).expect("the Deployment has a Pod");
    let security = pod.security_context.expect("the Pod has a security context");
    assert_eq!(security.run_as_non_root, Some(true));
    // OpenShift refuses any ID outside the range of the namespace.
    assert_eq!((security.run_as_user, security.run_as_group, security.fs_group), (None, None, None));
    assert_eq!(security.seccomp_profile.expect("a seccomp profile").type_, "RuntimeDefault");
    assert_eq!(pod.enable_service_links, Some(false));
    assert!(pod.volumes.is_none() && pod.host_network.is_none() && pod.host_pid.is_none());
    for container in &pod.containers {
        let security = container.security_context.as_ref().expect("the container has a security context");
        assert_eq!((security.run_as_user, security.run_as_group), (None, None));
        assert_eq!(security.allow_privilege_escalation, Some(false));
        assert_eq!(security.read_only_root_filesystem, Some(true));
        let capabilities = security.capabilities.as_ref().expect("capabilities are named");
        assert_eq!(capabilities.drop.as_deref(), Some(&["ALL".to_owned()][..]));
        assert!(capabilities.add.is_none());
    }
    // The kubelet checks runAsNonRoot against the user of the image, which must be a number.
    assert!(include_str!("../deploy/docker/Dockerfile").contains("\nUSER 65532:65532\n"));
}

#[test]
fn the_operator_learns_who_it_is_and_probes_ask_the_ports_that_it_opens() {
    let deployment: Deployment = object("Deployment", "etcd-operator");
    let pod = deployment.spec.and_then(|s| s.template.spec).expect("the Deployment has a Pod");
    let [container] = &pod.containers[..] else { panic!("one container") };
    let field = |name: &str| {
        let variable = container.env.iter().flatten().find(|v| v.name == name)?;
        Some(variable.value_from.as_ref()?.field_ref.as_ref()?.field_path.clone())
    };
    assert_eq!(field("POD_NAME").as_deref(), Some("metadata.name"));
    assert_eq!(field("POD_NAMESPACE").as_deref(), Some("metadata.namespace"));
    assert_eq!(field("POD_UID").as_deref(), Some("metadata.uid"));
    let ports: BTreeMap<_, _> = container
        .ports
        .iter()
        .flatten()
        .map(|p| (p.name.clone().unwrap_or_default(), p.container_port))
        .collect();
    assert_eq!(ports, BTreeMap::from([("health".into(), 8081), ("metrics".into(), 8080)]));
    let path = |probe: &Option<k8s_openapi::api::core::v1::Probe>| {
        probe.as_ref().and_then(|p| p.http_get.clone()).and_then(|get| get.path)
    };
    assert_eq!(path(&container.liveness_probe).as_deref(), Some("/healthz"));
    assert_eq!(path(&container.readiness_probe).as_deref(), Some("/readyz"));
    let metrics: Service = object("Service", "etcd-operator-metrics");
    let selector = metrics.spec.and_then(|s| s.selector).expect("the Service selects");
    let labels = deployment.metadata.labels.expect("the Deployment has labels");
    assert!(selector.iter().all(|(k, v)| labels.get(k) == Some(v)));
}

#[test]
fn deleting_what_was_applied_with_the_operator_deletes_no_cluster() {
    for (kind, name) in manifests().keys() {
        assert_ne!(kind, "CustomResourceDefinition", "{name} would take every EtcdCluster with it");
    }
}

#[test]
#[cfg(unix)]
fn the_manifest_of_a_release_has_no_crd_and_the_crds_have_a_file_of_their_own() {
    let kinds = |function: &str| -> Vec<String> {
        let script = format!("eval \"$(sed -n '/^{function}() {{/,/^}}/p' .ci/release)\"; {function}");
        let mut bash = std::process::Command::new("bash");
        let out = bash.args(["-ec", &script]).current_dir(env!("CARGO_MANIFEST_DIR")).output().unwrap();
        let text = String::from_utf8(out.stdout).unwrap();
        text.lines().filter_map(|line| Some(line.strip_prefix("kind: ")?.to_owned())).collect()
    };
    let (operator, crd) = (kinds("manifest"), "CustomResourceDefinition".to_owned());
    assert!(operator.contains(&"Deployment".to_owned()) && !operator.contains(&crd), "{operator:?}");
    assert_eq!(kinds("crds"), vec![crd; files_in("deploy/crds").len()]);
}

/// The files below a directory of this repository, by their path in it. Fails on a symbolic link.
fn files_in(directory: &str) -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in
        std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(directory)).expect("a directory")
    {
        let entry = entry.expect("it can be listed");
        let (name, kind) =
            (entry.file_name().display().to_string(), entry.file_type().expect("it has a type"));
        assert!(!kind.is_symlink(), "{directory}/{name} is a symbolic link, which Flux drops");
        if kind.is_dir() {
            let inner = files_in(&format!("{directory}/{name}"));
            files.extend(inner.into_iter().map(|(path, bytes)| (format!("{name}/{path}"), bytes)));
        } else {
            files.insert(name, std::fs::read(entry.path()).expect("it can be read"));
        }
    }
    files
}

#[test]
fn nothing_is_a_symbolic_link_and_the_copies_in_the_chart_equal_their_sources() {
    let all = files_in("deploy");
    let manifest = all["helm/etcd-operator/files/operator.yaml"] == all["kustomize/base/operator.yaml"]
        && all["helm/etcd-operator/files/user-roles.yaml"] == all["kustomize/base/user-roles.yaml"];
    let crds = files_in("deploy/helm/etcd-operator/files/crds") == files_in("deploy/crds");
    let policies = all["helm/etcd-operator/files/deletion-protection.yaml"]
        == all["kustomize/deletion-protection/deletion-protection.yaml"];
    assert!(
        manifest && policies && crds,
        "the copies in deploy/helm/etcd-operator/files are stale: run make crds"
    );
}

#[test]
fn every_role_names_kinds_that_the_crds_define() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/crds");
    let files: BTreeSet<String> = std::fs::read_dir(directory)
        .expect("deploy/crds is there")
        .map(|entry| entry.expect("it can be listed").file_name().to_string_lossy().into_owned())
        .collect();
    let kinds: BTreeSet<&str> = EVERYWHERE
        .iter()
        .filter(|(group, _, _)| *group == GROUP)
        .map(|(_, resource, _)| resource.split('/').next().unwrap_or(resource))
        .collect();
    let defined = kinds.iter().map(|kind| format!("{GROUP}_{kind}.yaml")).collect();
    assert_eq!(files, defined);
}
