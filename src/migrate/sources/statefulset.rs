//! Derives etcd's settings from a StatefulSet, and refuses what cannot be read or migrated.

use etcd_operator_api::{AdditionalMetadata, labels, names};
use etcd_operator_kubectl::connect::secret_with;
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
use kube::ResourceExt as _;
use serde_json::{Map, Value, json};

use super::{bitnami, selectors};
use crate::legacy::{LegacySpec, PodTemplate, Security, Tls};
use crate::observed::{EtcdState, Observed, RootAuth, etcd};
use crate::{args::Overrides, etcd_flags::flags};

/// On an object that Helm has installed: the name of its release.
pub(crate) const RELEASE: &str = "meta.helm.sh/release-name";

/// The recipes for the charts that ship an etcd.
const CHARTS: &str = "docs/migration.md";

fn template(observed: &Observed) -> Pod {
    let spec = observed.statefulset.as_ref().and_then(|set| set.spec.as_ref());
    let template = spec.map(|spec| spec.template.clone()).unwrap_or_default();
    Pod { metadata: template.metadata.unwrap_or_default(), spec: template.spec, status: None }
}

fn container(pod: &Pod) -> Container {
    pod.spec.as_ref().and_then(|spec| etcd(&spec.containers)).cloned().unwrap_or_default()
}

/// Whether a variable that looks like this flag is not meant for etcd.
pub(crate) fn is_for_scripts(container: &Container, flag: &str) -> bool {
    bitnami::made(container) && bitnami::SCRIPT_VARIABLES.contains(&flag)
}

/// The spec that this cluster would have in the old API.
pub(crate) fn describe(observed: &Observed, overrides: &Overrides) -> LegacySpec {
    let pod = template(observed);
    let secret = |flag| secret_with(&pod, flag).unwrap_or_default();
    let (server_secret, client_trusted_ca) = (secret("--cert-file"), secret("--trusted-ca-file"));
    let tls = Tls {
        // With a trusted CA, etcd requires a client certificate. The server's own is the only known one.
        client_secret: if client_trusted_ca.is_empty() { String::new() } else { server_secret.clone() },
        server_secret,
        client_trusted_ca,
        peer_secret: secret("--peer-cert-file"),
        peer_trusted_ca: secret("--peer-trusted-ca-file"),
        ..Tls::default()
    };
    let enable_auth =
        observed.successor().map_or(overrides.auth_secret.is_some(), |cluster| cluster.spec.auth.is_some());
    LegacySpec {
        replicas: i64::try_from(observed.ordinals().len()).ok(),
        pod_template: PodTemplate { metadata: metadata(&pod), spec: non_default_fields(pod.spec.as_ref()) },
        security: Some(Security { tls, enable_auth }),
        rest: Map::new(),
    }
}

/// The labels and annotations that remain valid under the operator.
fn metadata(pod: &Pod) -> AdditionalMetadata {
    let own = labels::for_member("", "");
    let stale = ["helm.sh/", "checksum/", "kubectl.kubernetes.io/", "app.kubernetes.io/version"];
    let mut kept =
        AdditionalMetadata { labels: pod.labels().clone(), annotations: pod.annotations().clone() };
    for all in [&mut kept.labels, &mut kept.annotations] {
        all.retain(|key, _| !own.contains_key(key) && !stale.iter().any(|stale| key.starts_with(stale)));
    }
    kept
}

/// A PodSpec without the API server's defaults, and without what is translated by other means.
fn non_default_fields(spec: Option<&PodSpec>) -> Map<String, Value> {
    let defaults = json!({"dnsPolicy": "ClusterFirst", "restartPolicy": "Always", "schedulerName": "default-scheduler",
        "securityContext": {}, "terminationGracePeriodSeconds": 30});
    let Value::Object(mut fields) = json!(spec) else { return Map::new() };
    fields.retain(|field, value| defaults[field] != *value);
    let usual =
        ["imagePullPolicy", "ports", "terminationMessagePath", "terminationMessagePolicy", "volumeMounts"];
    let containers = fields.get_mut("containers").and_then(Value::as_array_mut).into_iter().flatten();
    for container in containers.filter_map(Value::as_object_mut) {
        container.retain(|field, _| !usual.contains(&field.as_str()));
    }
    fields
}

/// Refusals based on the Kubernetes objects.
pub(crate) fn refusals(observed: &Observed) -> Vec<String> {
    let Some(set) = &observed.statefulset else { return Vec::new() };
    let (name, namespace) = (observed.name(), observed.namespace());
    let mut refusals = Vec::new();
    if set.metadata.uid != observed.legacy.metadata.uid {
        refusals.push(format!(
            "StatefulSet {name} was created again during its migration. Stop what applies it, then delete it with --cascade=orphan"
        ));
    }
    if let Some(owner) = set.owner_references().first() {
        refusals.push(format!(
            "StatefulSet {name} belongs to {} {}, which would create it again. For a cluster of the old API, leave out --statefulset. Else delete the owner with --cascade=orphan",
            owner.kind, owner.name
        ));
    }
    if let Some(release) = &observed.release {
        refusals.push(format!(
            "Helm release {release} has StatefulSet {name}. A later helm upgrade or uninstall would break the migrated cluster. If the release is etcd alone, let Helm forget it, which destroys its history and values: kubectl -n {namespace} delete secret -l owner=helm,name={release}. Else see {CHARTS}"
        ));
    }
    let pod = template(observed);
    let wrong = check_startup(&pod).into_iter().chain(check_security(observed, &pod));
    refusals.extend(wrong.map(|why| format!("StatefulSet {name}: {why}")));
    refusals.extend(selectors::refusals(observed));
    refusals
}

fn failed_checks<const N: usize>(checks: [(bool, &str); N]) -> Vec<String> {
    checks.into_iter().filter(|(applies, _)| *applies).map(|(_, why)| why.to_owned()).collect()
}

/// Whether all settings can be read, and nothing but the operator will change the membership.
fn check_startup(pod: &Pod) -> Vec<String> {
    let container = container(pod);
    let (flags, is_bitnami) = (flags(&container), bitnami::made(&container));
    let program = container.command.iter().chain(&container.args).flatten().next();
    let mut containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let mut refusals = failed_checks([
        (
            program.is_some_and(|word| !word.starts_with('-') && word.rsplit('/').next() != Some("etcd")),
            "a script starts etcd, so its flags cannot be read. Start etcd itself, with args or env",
        ),
        (
            flags.contains_key("config-file") || (is_bitnami && bitnami::has_file(&container, &flags)),
            "etcd has a configuration file, which cannot be read from here. Move its settings to env",
        ),
        (
            container.env_from.as_ref().is_some_and(|all| !all.is_empty()),
            "etcd has settings in envFrom, which may have changed since it started. Move them to env",
        ),
        (
            containers.any(|c| c.lifecycle.as_ref().is_some_and(|hooks| hooks.pre_stop.is_some())),
            if is_bitnami {
                "its preStop hook removes a member from etcd at each restart. Upgrade the release with removeMemberOnContainerTermination=false and without lifecycleHooks first"
            } else {
                "its preStop hook may remove a member from etcd at each restart. Remove the hook first"
            },
        ),
        (
            pod.spec.as_ref().is_some_and(|spec| spec.host_network == Some(true)),
            "it uses hostNetwork, and the operator's Pods do not. Move the clients to a Service and turn hostNetwork off first",
        ),
    ]);
    if is_bitnami {
        refusals.extend(bitnami::refusals(&flags));
    }
    refusals
}

fn check_security(observed: &Observed, pod: &Pod) -> Vec<String> {
    let (flags, security) = (flags(&container(pod)), observed.legacy.security());
    let has = |flag: &str| flags.get(flag).is_some_and(|value| value != "false");
    let auth = security.enable_auth || bitnami::has_password(&flags);
    let mut refusals = failed_checks([
        (
            auth && !security.enable_auth,
            "etcd's root user has a password. Put it into a Secret under the key password, and name that Secret with --auth-secret",
        ),
        (
            has("client-cert-auth") && !has("trusted-ca-file"),
            "etcd requires client certificates but has no trusted CA. Set --trusted-ca-file first",
        ),
        (
            has("peer-cert-file") && !has("peer-trusted-ca-file"),
            "members do not use mTLS between peers, but restarted members will. Set --peer-trusted-ca-file first",
        ),
    ]);
    let mut hidden = Vec::new();
    for flag in ["cert-file", "peer-cert-file", "trusted-ca-file", "peer-trusted-ca-file"] {
        let Some(file) = flags.get(flag) else { continue };
        if secret_with(pod, &format!("--{flag}")).is_none() {
            hidden.push(format!("--{flag}"));
        } else if flag.ends_with("ca-file") && !file.ends_with("/ca.crt") {
            refusals.push(format!(
                "--{flag} is {file}, and restarted members will trust ca.crt. Use that key first"
            ));
        }
    }
    if !hidden.is_empty() {
        refusals.push(format!(
            "the file of {} is not in a volume of one Secret. A projected volume does not count. Mount each Secret as a volume of its own first, with the keys tls.crt, tls.key and ca.crt. For kamaji-etcd, see {CHARTS}",
            hidden.join(", ")
        ));
    }
    refusals.extend(check_server_names(observed));
    refusals
}

/// Whether etcd serves TLS with a certificate that is in no known Secret.
pub(crate) fn hides_certificate(observed: &Observed) -> bool {
    flags(&container(&template(observed))).contains_key("cert-file")
        && observed.legacy.security().tls.server_secret.is_empty()
}

/// This tool and the operator verify a member by its name without the cluster domain.
fn check_server_names(observed: &Observed) -> Option<String> {
    let (secret, namespace) = (observed.legacy.security().tls.server_secret, observed.namespace());
    let certificate = observed.secrets.get(&secret)?.as_ref().filter(|found| !found.names.is_empty())?;
    observed.member_pods().find_map(|pod| {
        let service = pod.spec.as_ref()?.subdomain.as_ref()?;
        let host = names::host(&pod.name_any(), service, namespace);
        (!certificate.is_for(&host)).then(|| {
            format!("tls.crt of Secret {secret} is not valid for {host}, which the operator verifies. Add the SAN *.{service}.{namespace}.svc first")
        })
    })
}

/// Why the operator could not log in as root. A migration never changes the authentication of these clusters.
pub(crate) fn check_root(observed: &Observed, root: RootAuth, overrides: &Overrides) -> Option<String> {
    let secret = observed.root_secret(overrides);
    match (observed.legacy.security().enable_auth, root) {
        (false, RootAuth::AuthDisabled) | (true, RootAuth::Accepted) => None,
        (true, RootAuth::AuthDisabled) => Some(
            "etcd has authentication disabled. If it should be on, run etcdctl auth enable. Else leave out --auth-secret".to_owned(),
        ),
        (_, RootAuth::NoPassword) => Some(format!(
            "etcd's root user was created without a password, and the operator logs in with one. etcdctl user passwd does not change that. Disable authentication, create root again with a password, and enable authentication. Then name a Secret with that password in --auth-secret. {CHARTS} has the commands, under kamaji-etcd"
        )),
        (true, RootAuth::WrongPassword) => Some(format!(
            "etcd rejects the password in Secret {secret}. Put root's password there under the key password"
        )),
        (false, RootAuth::WrongPassword | RootAuth::Accepted) => Some(format!(
            "the operator needs the password of etcd's root user. Put it into Secret {secret} under the key password, and name that Secret with --auth-secret"
        )),
    }
}

/// Refusals based on what etcd reports.
pub(crate) fn refusals_of_etcd(observed: &Observed, live: &EtcdState, overrides: &Overrides) -> Vec<String> {
    let security = observed.legacy.security();
    let mut refusals = Vec::from_iter(check_root(observed, live.root, overrides));
    for secret in [&security.tls.server_secret, &security.tls.peer_secret] {
        let Some(Some(certificate)) = observed.secrets.get(secret) else { continue };
        let mut hosts = live.list.members.iter().flat_map(|m| &m.peer_urls).map(|url| url.host());
        refusals.extend(hosts.find(|host| !certificate.is_for(host)).map(|host| {
            format!("Secret {secret}: tls.crt is not valid for {host}, which the operator and the members verify. Add the host of each peer URL as a SAN")
        }));
    }
    refusals.dedup();
    refusals
}

pub(crate) fn warnings(observed: &Observed) -> Vec<String> {
    let (name, namespace) = (observed.name(), observed.namespace());
    let mut all = vec![
        format!(
            "nothing may apply or prune the manifests of StatefulSet {name} and its Services again. Take them out of Argo CD, Flux or the like first, without deleting the objects"
        ),
        format!(
            "a container that restarts in its old Pod starts as before, and on an empty volume it may form a new cluster. Right after the migration, give the members new Pods: kubectl etcd -n {namespace} restart {name}"
        ),
    ];
    all.extend(selectors::warnings(observed));
    all
}
