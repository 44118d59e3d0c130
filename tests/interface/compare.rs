//! When the attributes of a fact promise less than they did.

use serde_json::{Value, json};

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Each way in which `new` may refuse or change what `old` took. A pattern or a CEL rule cannot be compared, so every
/// new one counts.
pub(crate) fn narrowings(old: &Value, new: &Value) -> Vec<String> {
    let mut names: Vec<&String> = [old, new].iter().flat_map(|all| all.as_object().unwrap().keys()).collect();
    names.sort();
    names.dedup();
    let mut found = Vec::new();
    for name in names.into_iter().filter(|name| old[*name] != new[*name]) {
        let (was, is) = (&old[name], &new[name]);
        let lacks = list(was).iter().filter(|item| !list(is).contains(item));
        let lacks = lacks.filter(|item| **item != "integer" || !list(is).contains(&json!("number")));
        let lacks = lacks.map(|item| format!("{name} lacks {item}"));
        let changed = format!("{name} is {is}, was {was}");
        match name.as_str() {
            // What is offered.
            "labels" | "shortNames" | "subresources" | "columns" => found.extend(lacks),
            "default"
            | "env"
            | "short"
            | "value"
            | "kind"
            | "plural"
            | "scope"
            | "namespace"
            | "nullable"
            | "x-kubernetes-preserve-unknown-fields" => found.extend((!was.is_null()).then_some(changed)),
            // All others are limits, and none is wider than any.
            _ if is.is_null() => {}
            "required" | "rules" => {
                let added = list(is).iter().filter(|item| !list(was).contains(item));
                found.extend(added.map(|item| format!("{name} has {item}")));
            }
            _ if was.is_null() => found.push(changed),
            "type" | "enum" => found.extend(lacks),
            _ if name.starts_with("min") && is.as_f64() <= was.as_f64() => {}
            _ if name.starts_with("max") && is.as_f64() >= was.as_f64() => {}
            _ => found.push(changed),
        }
    }
    found
}
