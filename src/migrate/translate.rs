//! Translates a cluster of the old API into the new spec. The members' actual flags count, not the old spec: the old
//! operator adds flags of its own, and losing the quota flag can stop a cluster.

use std::collections::{BTreeMap, BTreeSet};

use etcd_operator_api::{
    AuthSpec, ClientTls, EtcdClusterSpec, EtcdClusterTls, EtcdOptions, PeerTls, bytes, labels,
};
use etcd_operator_core::version::EtcdVersion;
use etcd_operator_kubernetes::resources::flags::KNOWN;
use k8s_openapi::{
    api::core::v1::{Container, LocalObjectReference, PodSpec, ResourceRequirements},
    apimachinery::pkg::api::resource::Quantity,
};
use serde_json::{Map, Value, json};

use crate::observed::{EtcdState, Observed, etcd};
use crate::sources::{selectors, statefulset::is_for_scripts};
use crate::{args::Overrides, etcd_flags::flags, jwt, legacy::Security, pod_user};

/// The default image of both operators.
const IMAGE: &str = "quay.io/coreos/etcd";
/// Parts of a PodSpec that the new API has too.
const CARRIED: [&str; 7] = [
    "affinity",
    "imagePullSecrets",
    "nodeSelector",
    "priorityClassName",
    "securityContext",
    "tolerations",
    "topologySpreadConstraints",
];

/// Without these flags a member loses its data or its peers, or accepts clients that it rejects now.
const UNSAFE_TO_DROP: [&str; 11] = [
    "auto-tls",
    "client-cert-allowed-hostname",
    "client-crl-file",
    "experimental-peer-skip-client-san-verification",
    "force-new-cluster",
    "peer-cert-allowed-cn",
    "peer-cert-allowed-hostname",
    "peer-client-cert-file",
    "peer-crl-file",
    "peer-skip-client-san-verification",
    "wal-dir",
];

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Translated {
    pub(crate) spec: EtcdClusterSpec,
    /// Members use self-generated peer certificates.
    pub(crate) peer_auto_tls: bool,
    /// Settings that are lost.
    pub(crate) warnings: Vec<String>,
    /// Settings that the new API cannot express, and that must not be lost.
    pub(crate) refusals: Vec<String>,
}

/// The spec of the new EtcdCluster.
pub(crate) fn translate(observed: &Observed, live: &EtcdState, overrides: &Overrides) -> Translated {
    let set = observed.statefulset.as_ref().and_then(|set| set.spec.as_ref());
    let none = PodSpec::default();
    let template = set.and_then(|set| set.template.spec.as_ref()).unwrap_or(&none);
    let nothing = Container::default();
    let container = etcd(&template.containers).unwrap_or(&nothing);
    let mut flags = flags(container);
    let (mut warnings, mut refusals) = (Vec::new(), Vec::new());
    flags.retain(|flag, _| !is_for_scripts(container, flag));
    for flag in UNSAFE_TO_DROP {
        if flags.remove(flag).is_some_and(|value| value != "false") {
            refusals.push(format!(
                "etcd runs with --{flag}, which the new API does not have, and it is not safe to drop it. Run the members without it first, or restore a snapshot into a new cluster"
            ));
        }
    }

    let mut spec = EtcdClusterSpec::new(version(live, overrides, &mut refusals));
    spec.replicas = i32::try_from(live.list.members.len()).unwrap_or(i32::MAX);
    let asked = observed.legacy.spec.replicas.unwrap_or(3);
    if asked != i64::from(spec.replicas) {
        warnings.push(format!(
            "spec.replicas is {asked}, and the cluster has {} members. The new EtcdCluster keeps the actual number. Scale it afterwards",
            spec.replicas
        ));
    }
    spec.storage.size = size(observed);
    let claim = set.and_then(|set| set.volume_claim_templates.as_ref()?.first()?.spec.clone());
    spec.storage.storage_class_name = claim.and_then(|claim| claim.storage_class_name);
    spec.resources = container.resources.clone().filter(|r| *r != ResourceRequirements::default());
    spec.affinity = template.affinity.clone();
    spec.topology_spread_constraints = template.topology_spread_constraints.clone().unwrap_or_default();
    spec.image_pull_secrets = template.image_pull_secrets.clone().unwrap_or_default();
    spec.priority_class_name = template.priority_class_name.clone();
    spec.tolerations = template.tolerations.clone().unwrap_or_default();
    spec.node_selector = template.node_selector.clone().unwrap_or_default();
    spec.pod_security_context = pod_user::translate(template, container, observed, &mut warnings);
    let mut extra = observed.legacy.spec.pod_template.metadata.clone();
    extra.labels = labels::merged(BTreeMap::new(), &extra.labels);
    extra.annotations = labels::merged(BTreeMap::new(), &extra.annotations);
    spec.additional_metadata = (!extra.labels.is_empty() || !extra.annotations.is_empty()).then_some(extra);
    let security = observed.legacy.security();
    let token = flags.remove("auth-token").unwrap_or_default();
    let mut options = options(&mut flags, &mut refusals);
    match jwt::translate(&token, template, container) {
        Ok(jwt) => options.jwt = jwt,
        Err(why) if security.enable_auth && observed.legacy.standalone => refusals.push(why),
        Err(why) => warnings.push(format!("new Pods will have simple tokens, because {why}")),
    }
    spec.options = (options != EtcdOptions::default()).then_some(options);

    for (flag, secret) in
        [("cert-file", &security.tls.server_secret), ("peer-cert-file", &security.tls.peer_secret)]
    {
        if !observed.legacy.standalone && flags.contains_key(flag) == secret.is_empty() {
            refusals.push(format!(
                "members run with a different --{flag} than spec.security says. Let the old operator roll the change out first, or revert the change"
            ));
        }
    }
    spec.tls = tls(&security);
    if security.enable_auth {
        let name = observed.root_secret(overrides);
        let reference = Some(LocalObjectReference { name });
        let allow_plaintext = observed.legacy.standalone && security.tls.server_secret.is_empty();
        if allow_plaintext && !overrides.allow_plaintext_auth && observed.successor().is_none() {
            refusals.push("etcd takes passwords without TLS. Add --allow-plaintext-auth to keep that, or turn TLS for clients on first".to_owned());
        }
        spec.auth = Some(AuthSpec {
            enabled: true,
            allow_plaintext,
            root_credentials_secret_ref: reference,
            ..AuthSpec::default()
        });
    }
    let peer_auto_tls = flags.remove("peer-auto-tls").is_some_and(|value| value != "false");

    let known: BTreeSet<&str> = KNOWN.iter().map(|flag| flag.name).collect();
    let lost = flags.keys().filter(|name| !known.contains(name.as_str())).map(|name| format!("--{name}"));
    let lost = lost.chain(untranslated_fields(observed)).collect::<Vec<_>>();
    if !lost.is_empty() {
        warnings.push(format!(
            "the new API has no field for {}. A member keeps these settings until its Pod is replaced",
            lost.join(", ")
        ));
    }
    let image = container.image.clone().unwrap_or_default();
    if !image.starts_with(&format!("{IMAGE}:")) {
        warnings.push(format!(
            "members run image {image}. Pods that the new operator creates get {IMAGE}:v{}, or that of its --etcd-image-repository. To keep this image, set imageRepository and imageTagSuffix",
            spec.version
        ));
    }
    if observed.legacy.standalone {
        spec = selectors::rewrite_label_selectors(observed, spec);
    }
    Translated { spec, peer_auto_tls, warnings, refusals }
}

/// The version that all members run, or that of --version.
fn version(live: &EtcdState, overrides: &Overrides, refusals: &mut Vec<String>) -> String {
    let run: BTreeSet<EtcdVersion> =
        live.statuses.values().flatten().filter_map(|status| status.version).collect();
    let (Some(oldest), Some(newest)) = (run.first(), run.last()) else { return String::new() };
    if oldest != newest {
        refusals.push(format!("members run etcd {oldest} and {newest}. Finish the upgrade first"));
    }
    let Some(wanted) = &overrides.version else { return newest.to_string() };
    let same =
        wanted.parse::<EtcdVersion>().is_ok_and(|v| (v.major, v.minor) == (newest.major, newest.minor));
    if !same {
        refusals.push(format!(
            "--version {wanted} is not a release of {}.{}, which the members run. Migrate first, then set spec.version",
            newest.major, newest.minor
        ));
    }
    wanted.clone()
}

/// The smallest volume: a larger size would make the others grow.
fn size(observed: &Observed) -> Quantity {
    let requested = |member: &String| {
        let claim = observed.claim(member)?.spec.as_ref()?;
        claim.resources.as_ref()?.requests.as_ref()?.get("storage").cloned()
    };
    let sizes = observed.ordinals().iter().filter_map(requested).collect::<Vec<_>>();
    sizes.into_iter().min_by_key(bytes).unwrap_or_else(|| Quantity("1Gi".to_owned()))
}

pub(crate) fn tls(security: &Security) -> Option<EtcdClusterTls> {
    let reference = |name: &String| (!name.is_empty()).then(|| LocalObjectReference { name: name.clone() });
    let client = reference(&security.tls.server_secret).map(|server| ClientTls {
        server_secret_ref: Some(server),
        operator_client_secret_ref: reference(&security.tls.client_secret),
        ..ClientTls::default()
    });
    let peer = reference(&security.tls.peer_secret)
        .map(|secret| PeerTls { secret_ref: Some(secret), ..PeerTls::default() });
    (client.is_some() || peer.is_some()).then_some(EtcdClusterTls { client, peer })
}

/// Removes the flags that have a field in `spec.options`, and returns those fields.
fn options(flags: &mut BTreeMap<String, String>, refusals: &mut Vec<String>) -> EtcdOptions {
    let mut fields = Map::new();
    for option in EtcdOptions::ALL {
        for flag in option.flags.iter().filter(|flag| !UNSAFE_TO_DROP.contains(&flag.name)) {
            let Some(text) = flags.remove(flag.name).filter(|text| !text.is_empty()) else { continue };
            let fits =
                |value: &Value| serde_json::from_value::<EtcdOptions>(json!({ option.field: value })).is_ok();
            let spellings = [
                json!(text),
                text.parse::<i64>().map_or(Value::Null, Value::from),
                json!(Vec::from_iter(text.split(',').filter(|word| !word.is_empty()))),
            ];
            match spellings.into_iter().find(|value| !value.is_null() && !text.contains("$(") && fits(value)) {
                Some(value) => drop(fields.insert(option.field.to_owned(), value)),
                None => refusals.push(format!(
                    "etcd runs with --{}={text}, which {} does not accept. Run the members with another value first",
                    flag.name, option.path
                )),
            }
        }
    }
    // Each field was validated above.
    serde_json::from_value(Value::Object(fields)).unwrap_or_default()
}

/// The paths of the old spec's fields that are not translated.
fn untranslated_fields(observed: &Observed) -> Vec<String> {
    let template = &observed.legacy.spec.pod_template.spec;
    let mut paths = Vec::new();
    for (field, value) in template {
        if field == "containers" {
            for container in value.as_array().into_iter().flatten() {
                let name = container["name"].as_str().unwrap_or_default();
                if name != "etcd" {
                    paths.push(format!("container {name}"));
                    continue;
                }
                let known = ["name", "image", "resources", "args", "command", "securityContext"];
                let fields = container.as_object().into_iter().flatten().map(|(field, _)| field);
                let more = fields.filter(|field| !known.contains(&field.as_str()));
                let more = more.cloned().chain(pod_user::lost(&container["securityContext"]));
                paths.extend(more.map(|field| format!("{field} of container etcd")));
            }
        } else if !CARRIED.contains(&field.as_str()) {
            paths.push(format!("podTemplate.spec.{field}"));
        }
    }
    let handled = ["headlessServiceTemplate", "options", "serviceTemplate", "storage"];
    // The operator's PDB replaces the template, and a bootstrap is long over.
    let replaced = ["bootstrap", "podDisruptionBudgetTemplate"];
    let rest = observed.legacy.spec.rest.keys();
    let rest = rest.filter(|field| !handled.contains(&field.as_str()) && !replaced.contains(&field.as_str()));
    paths.extend(rest.map(|field| format!("spec.{field}")));
    paths
}
