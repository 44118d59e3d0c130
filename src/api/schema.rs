//! Schemas that the derive cannot generate, and the post-processing of a generated schema.
//!
//! The result should match what controller-gen generates for the same fields, because a user may apply either operator's
//! CRDs over the other's. Nothing is nullable (an explicit null is pruned, and the default applies). Quantities are
//! int-or-string with a pattern. References and conditions merge as they do for Kubernetes' own types.

use schemars::{Schema, SchemaGenerator, json_schema};
use serde_json::{Map, Value, json};

use crate::patterns::{self, QUANTITY, SCHEDULE, SUBDOMAIN};

/// Properties that hold Kubernetes' own types. Their descriptions are dropped below the first level: they
/// are 9/10 of the text, and client-side apply keeps a second copy of all of it in an annotation.
const EMBEDDED: [&str; 7] = [
    "affinity",
    "podSecurityContext",
    "resources",
    "topologySpreadConstraints",
    "imagePullSecrets",
    "tolerations",
    "clusterSelector",
];

/// A quantity: integer or text.
pub(crate) fn quantity(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "x-kubernetes-int-or-string": true })
}

/// A reference by name within the namespace. The name defaults to "", as in Kubernetes' own types.
pub(crate) fn local_object_reference(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "properties": { "name": { "type": "string", "default": "" } },
        "x-kubernetes-map-type": "atomic"
    })
}

/// A reference that must have a valid name. Secrets and PriorityClasses have the same rules for that.
pub(crate) fn named_reference(generator: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "required": ["name"],
        "properties": { "name": priority_class(generator) },
        "x-kubernetes-map-type": "atomic"
    })
}

/// Labels or annotations. More would not fit into a spec that the operator accepts, and far more would keep it from reading the object.
/// Kubernetes 1.29 refuses a rule on the sum as too costly.
pub(crate) fn metadata_entries(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object", "additionalProperties": { "type": "string" }, "maxProperties": 2048,
        "x-kubernetes-validations": [{
            "rule": "self.all(key, size(self[key]) <= 65536)",
            "message": "a value has more than 64 KiB, which is the limit of the whole spec",
        }]
    })
}

/// The repository of an image, without a tag or a digest.
pub(crate) fn image_repository(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "string", "maxLength": 255,
        "x-kubernetes-validations": [{
            "rule": "self == '' || self.matches('^([a-zA-Z0-9][-a-zA-Z0-9.]*(:[0-9]+)?/)?[a-z0-9][-a-z0-9._]*(/[a-z0-9][-a-z0-9._]*)*$')",
            "message": "write a repository without a tag, such as registry.example.com/etcd. The tag comes from version and imageTagSuffix",
        }]
    })
}

/// The end of a tag. A digit at its start would make it the tag of another version.
pub(crate) fn image_tag_suffix(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "string", "maxLength": 100,
        "x-kubernetes-validations": [{
            "rule": "self.matches('^([-_.a-zA-Z][-_.a-zA-Z0-9]*)?$')",
            "message": "write the end of a tag, such as -fips. It cannot begin with a digit, or be a digest",
        }]
    })
}

/// A list of references by name.
pub(crate) fn local_object_references(generator: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "array", "items": local_object_reference(generator) })
}

/// Name of a PriorityClass: a DNS subdomain. A Pod with any other name could never be created.
pub(crate) fn priority_class(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "string", "minLength": 1, "maxLength": 253,
        "pattern": SUBDOMAIN
    })
}

/// A cron schedule as in a CronJob.
pub(crate) fn schedule(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "string", "maxLength": 1024, "pattern": SCHEDULE })
}

/// A cron schedule, or an object with one. Only a schema without a type accepts both. Each constraint applies only to its
/// own form.
pub(crate) fn defrag_schedule(_: &mut SchemaGenerator) -> Schema {
    let pattern = patterns::explained_schedule();
    json_schema!({
        "x-kubernetes-preserve-unknown-fields": true, "maxLength": 1024, "pattern": pattern,
        "required": ["cron"],
        "properties": {
            "cron": { "type": "string", "maxLength": 1024, "pattern": pattern },
            "timezone": { "type": "string", "maxLength": 64 }
        }
    })
}

/// An object that the operator writes, and whose schema stands elsewhere in the CRD.
pub(crate) fn any_object(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true })
}

/// Name of a time zone.
pub(crate) fn time_zone(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "string", "minLength": 1, "maxLength": 64 })
}

/// Conditions, with the limits that metav1.Condition has, and one entry per type.
pub(crate) fn conditions(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "array",
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["type"],
        "items": {
            "type": "object",
            "required": ["lastTransitionTime", "message", "reason", "status", "type"],
            "properties": {
                "lastTransitionTime": {
                    "description": "When the status of this condition last changed.",
                    "type": "string", "format": "date-time"
                },
                "message": { "description": "Human-readable details.", "type": "string", "maxLength": 32768 },
                "observedGeneration": {
                    "description": "Generation of the spec that this condition describes.",
                    "type": "integer", "format": "int64", "minimum": 0
                },
                "reason": {
                    "description": "Reason for the status, in CamelCase.",
                    "type": "string", "minLength": 1, "maxLength": 1024,
                    "pattern": "^[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?$"
                },
                "status": { "type": "string", "enum": ["True", "False", "Unknown"] },
                "type": {
                    "type": "string", "maxLength": 316,
                    "pattern": r"^([a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*/)?(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])$"
                }
            }
        }
    })
}

/// Post-processes the `openAPIV3Schema` of one version.
pub(crate) fn finish(root: &mut Value) {
    if let Some(root) = root.as_object_mut() {
        root.remove("title");
    }
    visit(root, &mut |node| {
        node.remove("nullable");
        if node.get("default").is_some_and(Value::is_null) {
            node.remove("default");
        }
        if node.get("x-kubernetes-int-or-string") == Some(&json!(true)) {
            node.insert("anyOf".into(), json!([{ "type": "integer" }, { "type": "string" }]));
            node.insert("pattern".into(), json!(QUANTITY));
        }
        if let Some(properties) = node.get_mut("properties").and_then(Value::as_object_mut) {
            for name in EMBEDDED {
                if let Some(embedded) = properties.get_mut(name) {
                    let description = embedded.get("description").cloned();
                    visit(embedded, &mut |inner| {
                        inner.remove("description");
                    });
                    if let (Some(text), Some(embedded)) = (description, embedded.as_object_mut()) {
                        embedded.insert("description".into(), text);
                    }
                }
            }
            // ResourceRequirements.claims is a map by name in Kubernetes' own types.
            if let Some(claims) = properties
                .get_mut("resources")
                .and_then(|r| r.pointer_mut("/properties/claims"))
                .and_then(Value::as_object_mut)
            {
                claims.insert("x-kubernetes-list-type".into(), json!("map"));
                claims.insert("x-kubernetes-list-map-keys".into(), json!(["name"]));
            }
        }
    });
    if let Some(spec) = root.pointer_mut("/properties/spec") {
        visit(spec, &mut |node| {
            patterns::explain(node);
            patterns::explain_quantities(node);
        });
    }
    if let Some(status) = root.pointer_mut("/properties/status") {
        // Only the operator writes the status. A rule or a default there could only get in its way: a
        // status that cannot be written hides the very thing that it should report.
        visit(status, &mut |node| {
            node.remove("default");
            node.remove("x-kubernetes-validations");
        });
        // kstatus takes an object without a status for ready. The field itself has no default, so a status that the Go operator
        // or an earlier build wrote is judged as before.
        status["default"] = json!({ "observedGeneration": -1 });
    }
}

/// Calls `f` for this schema and for every schema below it. Property names are never taken for keywords.
fn visit(schema: &mut Value, f: &mut impl FnMut(&mut Map<String, Value>)) {
    let Some(node) = schema.as_object_mut() else { return };
    f(node);
    if let Some(properties) = node.get_mut("properties").and_then(Value::as_object_mut) {
        properties.values_mut().for_each(|property| visit(property, f));
    }
    for key in ["items", "additionalProperties"] {
        if let Some(inner) = node.get_mut(key) {
            visit(inner, f);
        }
    }
    for key in ["allOf", "anyOf", "oneOf"] {
        if let Some(list) = node.get_mut(key).and_then(Value::as_array_mut) {
            list.iter_mut().for_each(|inner| visit(inner, f));
        }
    }
}
