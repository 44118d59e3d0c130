//! Normalizes specs, so that two specs with the same meaning compare equal. Specs are compared nowhere else.
//!
//! An absent field, an empty field and a field with its default value are equal. Quantities are compared by amount, and the
//! order of lists does not count. Recorded specs are normalized at each comparison too, so it does not matter how an older
//! build or the Go operator wrote them.

use std::collections::BTreeMap;

use etcd_operator_api::{
    EtcdMemberTls, EtcdOptions, ObservedClusterSpec, PeerCheck, PeerStage, bytes, canonical, labels,
};
use etcd_operator_core::{
    certificates::{self, MemberTls},
    spec::{Blueprint, Target},
    stage::Stage,
};
use k8s_openapi::{
    api::core::v1::{LocalObjectReference, ResourceRequirements},
    apimachinery::pkg::api::resource::Quantity,
};
use serde_json::{Map, Value, json};

use crate::resources;

type Fields = Map<String, Value>;

/// Maps with user-defined keys. An empty value counts there.
const MAPS: [&str; 6] = ["annotations", "labels", "limits", "matchLabels", "nodeSelector", "requests"];

/// The fields that are no Pod settings.
const BESIDE_POD: [&str; 5] = ["additionalMetadata", "replicas", "version", "storage", "tls"];

/// The desired state of a cluster with this spec.
pub fn target(spec: &ObservedClusterSpec) -> Target {
    Target { replicas: usize::try_from(spec.replicas).unwrap_or_default(), blueprint: blueprint(spec) }
}

/// The parts of a spec that reach existing members in different ways. What cannot change is left out.
pub fn blueprint(spec: &ObservedClusterSpec) -> Blueprint {
    parts(spec, normalized(spec))
}

/// The Pod settings with the quota and the snapshot count. Pods carry a digest of this text, so it must not change.
pub(crate) fn pod_settings(spec: &ObservedClusterSpec) -> String {
    pod_text(normalized(spec))
}

/// The spec with the Pod settings of [`Blueprint::pod`], and without a quota or a snapshot count.
pub(crate) fn with_pod_settings(spec: &ObservedClusterSpec, pod: &str) -> Option<ObservedClusterSpec> {
    let Ok(Value::Object(mut fields)) = serde_json::to_value(spec) else { return None };
    fields.retain(|field, _| BESIDE_POD.contains(&field.as_str()));
    fields.extend(serde_json::from_str::<Fields>(pod).ok()?);
    serde_json::from_value(Value::Object(fields)).ok()
}

fn pod_text(mut fields: Fields) -> String {
    for field in BESIDE_POD {
        fields.remove(field);
    }
    Value::Object(fields).to_string()
}

fn parts(spec: &ObservedClusterSpec, mut fields: Fields) -> Blueprint {
    let metadata = fields.remove("additionalMetadata").unwrap_or_default();
    if let Some(Value::Object(options)) = fields.get_mut("options") {
        options.remove("quotaBackendBytes");
        options.remove("snapshotCount");
        if options.is_empty() {
            fields.remove("options");
        }
    }
    Blueprint {
        version: spec.version.parse().ok(),
        size: bytes(&spec.storage.size).and_then(|size| u64::try_from(size).ok()),
        class: spec.storage.storage_class_name.clone(),
        wal: EtcdOptions::max_wal_bytes(spec.options.as_ref()),
        max_request: EtcdOptions::max_request(spec.options.as_ref()),
        pod: pod_text(fields),
        metadata: metadata.to_string(),
        tls: mounts(spec.tls.as_ref()),
        quota: EtcdOptions::quota(spec.options.as_ref()),
        snapshot_count: spec.options.as_ref().and_then(|options| options.snapshot_count?.try_into().ok()),
    }
}

/// The Secrets and TLS stages of a member.
pub(crate) fn mounts(tls: Option<&EtcdMemberTls>) -> MemberTls {
    let Some(tls) = tls else { return MemberTls::default() };
    let name = |secret: &Option<LocalObjectReference>| secret.as_ref().map(|secret| secret.name.clone());
    MemberTls {
        client: name(&tls.client_server_secret_ref),
        mutual: tls.client_mtls,
        peer: name(&tls.peer_secret_ref),
        peer_auto: tls.peer_auto_tls,
        also_plain: tls.client_also_plain,
        peer_stage: tls.peer_stage.map(|stage| match stage {
            PeerStage::ListensPlain => Stage::ListensPlain,
            PeerStage::ListensTls => Stage::ListensTls,
            PeerStage::Unverified => Stage::Unverified,
        }),
        default_peer: tls.default_peer.map(|check| match check {
            PeerCheck::ByName => certificates::PeerCheck::ByName,
            PeerCheck::ByAddress => certificates::PeerCheck::ByAddress,
        }),
    }
}

/// The inverse of [`mounts`]. `None` if both ports are plain.
pub(crate) fn member_tls(mounts: &MemberTls) -> Option<EtcdMemberTls> {
    let reference = |name: &Option<String>| name.clone().map(|name| LocalObjectReference { name });
    (*mounts != MemberTls::default()).then(|| EtcdMemberTls {
        client_server_secret_ref: reference(&mounts.client),
        client_mtls: mounts.mutual,
        peer_secret_ref: reference(&mounts.peer),
        peer_auto_tls: mounts.peer_auto,
        client_also_plain: mounts.also_plain,
        peer_stage: mounts.peer_stage.and_then(|stage| match stage {
            Stage::ListensPlain => Some(PeerStage::ListensPlain),
            Stage::ListensTls => Some(PeerStage::ListensTls),
            Stage::Unverified => Some(PeerStage::Unverified),
            Stage::Plain | Stage::Both | Stage::Tls | Stage::Auto => None,
        }),
        default_peer: mounts.default_peer.map(|check| match check {
            certificates::PeerCheck::ByName => PeerCheck::ByName,
            certificates::PeerCheck::ByAddress => PeerCheck::ByAddress,
        }),
    })
}

/// The fields of a spec in canonical form.
fn normalized(spec: &ObservedClusterSpec) -> Fields {
    let mut spec = spec.clone();
    spec.storage.size = canonical(&spec.storage.size);
    spec.resources = Some(amounts(resources::resources(spec.resources)));
    let security = resources::security_context(spec.pod_security_context.as_ref());
    spec.pod_security_context = (security != resources::security_context(None)).then_some(security);
    if let Some(extra) = &mut spec.additional_metadata {
        // Reserved labels and annotations never reach an object, so they are no difference.
        for entries in [&mut extra.labels, &mut extra.annotations] {
            *entries = labels::merged(BTreeMap::new(), entries);
        }
    }
    // A value that was read from JSON always serializes.
    match serde_json::to_value(spec).map(normalize) {
        Ok(Value::Object(fields)) => fields,
        _ => Fields::new(),
    }
}

/// With the requests that the API server derives from limits.
fn amounts(mut resources: ResourceRequirements) -> ResourceRequirements {
    let canonicalize = |amounts: &mut BTreeMap<String, Quantity>| {
        for quantity in amounts.values_mut() {
            *quantity = canonical(quantity);
        }
    };
    resources.limits.iter_mut().for_each(canonicalize);
    resources.requests.iter_mut().for_each(canonicalize);
    for (name, limit) in resources.limits.iter().flatten() {
        resources.requests.get_or_insert_default().entry(name.clone()).or_insert_with(|| limit.clone());
    }
    resources
}

/// Drops fields with default values, and sorts lists: every list in a member's spec is a set.
fn normalize(value: Value) -> Value {
    match value {
        Value::Object(fields) => Value::Object(
            fields
                .into_iter()
                .map(|(name, value)| {
                    let value = if MAPS.contains(&name.as_str()) { value } else { normalize(value) };
                    (name, value)
                })
                .filter(|(name, value)| !is_default(name, value))
                .collect(),
        ),
        Value::Array(items) => {
            let mut items: Vec<Value> = items.into_iter().map(normalize).collect();
            items.sort_by_cached_key(Value::to_string);
            Value::Array(items)
        }
        other => other,
    }
}

/// Whether a field with this value means the same as none. The defaults are those of Kubernetes for Pods, and etcd's.
fn is_default(field: &str, value: &Value) -> bool {
    match field {
        // An empty selector selects everything and an absent one nothing. An empty class is no class, and an absent one
        // the default class. An empty affinity turns the default spreading off.
        "labelSelector" | "namespaceSelector" | "storageClassName" | "affinity" => return value.is_null(),
        _ => {}
    }
    let empty = match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        Value::Bool(_) | Value::Number(_) => false,
    };
    empty || *value == default(field)
}

/// What an absent field means, where that is not "empty".
fn default(field: &str) -> Value {
    match field {
        // Of a toleration.
        "operator" => json!("Equal"),
        // Of a topology spread constraint.
        "minDomains" => json!(1),
        "nodeAffinityPolicy" => json!("Honor"),
        "nodeTaintsPolicy" => json!("Ignore"),
        "quotaBackendBytes" => json!(0),
        "autoCompactionRetention" => json!("0"),
        // It depends on etcd's version.
        "snapshotCount" => Value::Null,
        _ => EtcdOptions::ALL.iter().find(|option| option.field == field).map_or(Value::Null, |option| {
            serde_json::from_str(option.default).unwrap_or_else(|_| json!(option.default))
        }),
    }
}

#[cfg(test)]
mod tests;
