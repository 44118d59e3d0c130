//! The Pod settings that a PVC records, so that a cluster that is created again over its volumes has a last good revision.
//!
//! Admission policies judge an EtcdCluster's spec, and not the annotation of a PVC. So a record can take away what the spec grants
//! a Pod, such as a toleration, a priority or a Secret, and can never add to it.

use etcd_operator_api::{EtcdCluster, EtcdClusterSpec, EtcdMember, ObservedClusterSpec};
use serde_json::{Map, Value};

use crate::resources::{PodSettings, spec_diff};

type Fields = Map<String, Value>;

/// The fields that grant nothing. Quotas and LimitRanges judge the Pod's resources, and the operator's flags its image.
const AS_RECORDED: [&str; 4] = ["resources", "options", "imageRepository", "imageTagSuffix"];

fn fields(spec: &ObservedClusterSpec) -> Fields {
    serde_json::from_str(&spec_diff::blueprint(spec).pod).unwrap_or_default()
}

/// What the member's PVC is to record. A rollout changes it once, when its settings have proved themselves.
pub(super) fn last_good(member: &EtcdMember, cluster: &EtcdCluster) -> Fields {
    match cluster.status.as_ref().and_then(|status| status.last_good.as_deref()) {
        Some(good) => fields(&good.spec),
        None => fields(&ObservedClusterSpec::from(&member.spec)),
    }
}

/// `spec` with the recorded settings, as far as it allows them. None if the operator would refuse them in a spec.
pub(super) fn within(
    spec: &ObservedClusterSpec,
    recorded: &Fields,
    settings: &PodSettings,
) -> Option<ObservedClusterSpec> {
    let granted = fields(spec);
    let allowed = |(field, had): (&String, &Value)| {
        let value = if AS_RECORDED.contains(&field.as_str()) {
            had.clone()
        } else {
            common(field, had, granted.get(field)?)?
        };
        Some((field.clone(), value))
    };
    let pod = Value::Object(recorded.iter().filter_map(allowed).collect());
    let mut had = spec_diff::with_pod_settings(spec, &pod.to_string())?;
    if let Some(options) = &mut had.options {
        // It may name a Secret.
        options
            .jwt
            .take_if(|jwt| spec.options.as_ref().and_then(|options| options.jwt.as_ref()) != Some(jwt));
    }
    let as_spec = EtcdClusterSpec {
        storage: had.storage.clone(),
        resources: had.resources.clone(),
        options: had.options.clone(),
        image_tag_suffix: had.image_tag_suffix.clone(),
        ..EtcdClusterSpec::new(&had.version)
    };
    let is_refused =
        had.image_repository.as_ref().is_some_and(|own| settings.refused_repository(own).is_some());
    (as_spec.invalid().is_empty() && !is_refused).then_some(had)
}

/// The entries of a list or of a node selector that both have. Any other field counts only as a whole.
fn common(field: &str, had: &Value, granted: &Value) -> Option<Value> {
    match (had, granted) {
        (Value::Array(had), Value::Array(granted)) => {
            Some(had.iter().filter(|item| granted.contains(item)).cloned().collect())
        }
        (Value::Object(had), Value::Object(granted)) if field == "nodeSelector" => {
            let both = had.iter().filter(|(key, value)| granted.get(*key) == Some(value));
            Some(Value::Object(both.map(|(key, value)| (key.clone(), value.clone())).collect()))
        }
        _ => (had == granted).then(|| had.clone()),
    }
}
