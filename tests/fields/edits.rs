//! Generates edits from the CRD schemas, so that a new field is covered without a new test.
//!
//! The specs of all editable kinds form one document with a key for each kind, as under `starts` in `cases.yaml`.

use std::{
    collections::BTreeMap,
    sync::{
        LazyLock,
        atomic::{AtomicBool, Ordering},
    },
};

use etcd_operator_api::{API_VERSION, crds, labels};
use serde::Deserialize;
use serde_json::{Value, json};

/// The name of every generated object.
pub(crate) const NAME: &str = "db";
pub(crate) const DEFAULT_SEED: u64 = 1;
/// The step from a list to its first item.
const ITEM: &str = "[]";

/// `cases.yaml`, which explains its parts.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct Cases {
    pub(crate) starts: BTreeMap<String, Value>,
    pub(crate) from_every_start: Vec<String>,
    values: BTreeMap<String, Vec<Value>>,
    pub(crate) immutable: Vec<String>,
    pub(crate) refused: BTreeMap<String, Vec<Allowance>>,
    pub(crate) intended: Vec<Intended>,
    pub(crate) ignored: Vec<Allowance>,
    pub(crate) ignored_on_testbed: Vec<String>,
}

impl Cases {
    /// The allowances that have matched nothing in this process, each with its place in `cases.yaml`.
    pub(crate) fn unmatched(&self) -> Vec<String> {
        let refused = self.refused.iter().map(|(reason, edits)| (reason.as_str(), edits));
        let intended = self.intended.iter().flat_map(|it| [(&*it.says, &it.edits), (&*it.says, &it.lines)]);
        let mut unmatched = Vec::new();
        for (place, all) in refused.chain(intended).chain([("ignored", &self.ignored)]) {
            let all = all.iter().filter(|it| !it.has_matched.load(Ordering::Relaxed));
            unmatched.extend(all.map(|it| format!("{} (under: {place})", it.pattern)));
        }
        unmatched
    }
}

/// A pattern for what would otherwise fail a test.
#[derive(Deserialize)]
#[serde(transparent)]
pub(crate) struct Allowance {
    pub(crate) pattern: String,
    #[serde(skip)]
    has_matched: AtomicBool,
}

/// Whether an allowance matches the text. Each one that does is marked.
pub(crate) fn allows(allowances: &[Allowance], text: &str) -> bool {
    let matching = allowances.iter().filter(|it| matches(&it.pattern, text));
    matching.inspect(|it| it.has_matched.store(true, Ordering::Relaxed)).count() > 0
}

/// A difference that an edit may leave.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Intended {
    pub(crate) edits: Vec<Allowance>,
    lines: Vec<Allowance>,
    pub(crate) page: String,
    pub(crate) says: String,
}

impl Intended {
    /// Whether this edit may leave this line. A pattern is marked only if both match.
    pub(crate) fn allows(&self, edit: &str, line: &str) -> bool {
        self.edits.iter().any(|it| matches(&it.pattern, edit))
            && allows(&self.lines, line)
            && allows(&self.edits, edit)
    }
}

pub(crate) static CASES: LazyLock<Cases> =
    LazyLock::new(|| serde_saphyr::from_str(include_str!("cases.yaml")).unwrap());

/// The schema of the document.
static SCHEMA: LazyLock<Value> = LazyLock::new(|| {
    let mut kinds = json!({});
    for crd in crds().unwrap() {
        let root = json!(crd.spec.versions[0].schema);
        kinds[&crd.spec.names.kind] = root["openAPIV3Schema"]["properties"]["spec"].clone();
    }
    json!({ "properties": kinds })
});

/// Whether a pattern matches the whole text. `*` stands for any text.
pub(crate) fn matches(pattern: &str, text: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else { return pattern == text };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = text.strip_prefix(first).and_then(|text| text.strip_suffix(last));
    inner
        .and_then(|text| middle.split('*').try_fold(text, |text, part| Some(text.split_once(part)?.1)))
        .is_some()
}

pub(crate) fn any_matches(patterns: &[String], text: &str) -> bool {
    patterns.iter().any(|pattern| matches(pattern, text))
}

/// The seed in `SEED`, or the default. It selects the samples, starts and failures.
pub(crate) fn seed() -> u64 {
    let seed = std::env::var("SEED").map_or(DEFAULT_SEED, |text| text.parse().unwrap());
    println!("SEED={seed}");
    seed
}

/// One node of a schema: a scalar, a list, an item, a map or an object.
pub(crate) struct Field {
    /// Such as `EtcdCluster.tolerations[].key`.
    pub(crate) name: String,
    path: Vec<String>,
    pub(crate) values: Vec<Value>,
}

impl Field {
    /// The document with this value, and with what the schema then requires around it.
    pub(crate) fn set(&self, specs: &Value, value: &Value) -> Value {
        let mut specs = specs.clone();
        let (mut at, mut schema, mut name) = (&mut specs, &*SCHEMA, String::new());
        for step in &self.path {
            if !at.is_object() && !at.is_array() {
                *at = smallest(schema, &name);
            }
            if step == ITEM {
                at.as_array_mut().unwrap().resize(1, Value::Null);
                at = &mut at[0];
            } else {
                let rivals = one_of(schema);
                if rivals.contains(&step.as_str()) {
                    at.as_object_mut()
                        .unwrap()
                        .retain(|key, _| key == step || !rivals.contains(&key.as_str()));
                }
                at = &mut at[step];
            }
            (schema, name) = child(schema, &name, step);
        }
        *at = value.clone();
        specs
    }
}

/// The fields to edit. `FIELDS` restricts them to patterns that are separated by commas.
pub(crate) fn fields() -> Vec<Field> {
    let (mut found, wanted) = (all_fields(), std::env::var("FIELDS").unwrap_or_else(|_| "*".to_owned()));
    found.retain(|field| wanted.split(',').any(|pattern| matches(pattern, &field.name)));
    found
}

/// The fields of the kinds that `starts` has.
pub(crate) fn all_fields() -> Vec<Field> {
    fn walk(schema: &Value, name: &str, path: &[String], found: &mut Vec<Field>) {
        let names = schema["properties"].as_object().into_iter().flatten().map(|(key, _)| key.as_str());
        for step in names.chain(schema.get("items").map(|_| ITEM)) {
            let ((schema, name), path) = (child(schema, name, step), [path, &[step.to_owned()]].concat());
            found.push(Field { name: name.clone(), path: path.clone(), values: values(schema, &name) });
            walk(schema, &name, &path, found);
        }
    }
    let mut found = Vec::new();
    for kind in CASES.starts["plain"].as_object().unwrap().keys() {
        walk(&SCHEMA["properties"][kind], kind, std::slice::from_ref(kind), &mut found);
    }
    found
}

fn child<'a>(schema: &'a Value, name: &str, step: &str) -> (&'a Value, String) {
    match step {
        ITEM => (&schema["items"], format!("{name}{ITEM}")),
        _ if name.is_empty() => (&schema["properties"][step], step.to_owned()),
        _ => (&schema["properties"][step], format!("{name}.{step}")),
    }
}

/// The values under the longest key that the name ends with.
fn listed(name: &str) -> Option<&'static Vec<Value>> {
    let all = CASES.values.iter().filter(|(end, _)| name.ends_with(end.as_str()));
    all.max_by_key(|(end, _)| end.len()).map(|(_, values)| values)
}

/// The values that a field gets, one after the other. The step between two of them changes nothing but this field.
fn values(schema: &Value, name: &str) -> Vec<Value> {
    if let Some(values) = listed(name).or(schema["enum"].as_array()) {
        return values.clone();
    }
    let bound = |key: &str| schema[key].as_f64().map(|bound| bound as i64);
    match schema["type"].as_str() {
        None => vec![json!("2Gi"), json!("3Gi")],
        Some("boolean") => vec![json!(true), json!(false)],
        Some("integer") => {
            let least = bound("minimum").unwrap_or(1);
            vec![json!(least), json!(bound("maximum").unwrap_or(least + 1))]
        }
        Some("string") if schema["format"] == "date-time" => {
            vec![json!("2026-01-01T00:00:00Z"), json!("2026-01-02T00:00:00Z")]
        }
        Some("string") => vec![json!("a"), json!("b")],
        Some("array") => vec![json!([])],
        Some("object") if schema["additionalProperties"].is_object() => {
            vec![json!({"a": "a"}), json!({"a": "b"}), json!({"b": ""})]
        }
        Some("object") => vec![smallest(schema, name)],
        Some(other) => panic!("{name}: no values for the type {other}"),
    }
}

/// The smallest value that is of any use.
fn smallest(schema: &Value, name: &str) -> Value {
    let of = |step: &str| {
        let (schema, name) = child(schema, name, step);
        smallest(schema, &name)
    };
    match (listed(name), schema["properties"].as_object()) {
        (Some(values), _) => values[0].clone(),
        (None, _) if schema["type"] == "array" => json!([of(ITEM)]),
        (None, _) if schema["type"] != "object" => values(schema, name).swap_remove(0),
        (None, properties) => {
            let required = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
            // Kubernetes makes the name of a reference optional.
            let named = properties.is_some_and(|all| all.contains_key("name")).then_some("name");
            let keys = required.chain(named).chain(one_of(schema).first().copied());
            Value::Object(keys.map(|key| (key.to_owned(), of(key))).collect())
        }
    }
}

/// The properties of which a CEL rule wants exactly one.
fn one_of(schema: &Value) -> Vec<&str> {
    let rules = schema["x-kubernetes-validations"].as_array().into_iter().flatten();
    let mut rules = rules.filter_map(|rule| rule["rule"].as_str());
    let rule = rules.find(|rule| rule.ends_with(" == 1") || matches("has(self.*) != *has(self.*", rule));
    rule.unwrap_or_default().split("has(self.").skip(1).filter_map(|rest| rest.split(')').next()).collect()
}

/// The manifest of one kind in the document. An EtcdCluster confirms in advance each change of TLS that leads to it.
pub(crate) fn manifest(specs: &Value, kind: &str) -> Value {
    let spec = &specs[kind];
    let mut object =
        json!({"apiVersion": API_VERSION, "kind": kind, "metadata": {"name": NAME}, "spec": spec});
    if kind == "EtcdCluster" {
        let off: Vec<&str> =
            ["client", "peer"].into_iter().filter(|port| spec["tls"][port].is_null()).collect();
        let clients = if off.contains(&"client") { "plain" } else { "tls" };
        let client = spec["tls"]["client"].to_string();
        let has_no_mtls =
            clients == "tls" && !client.contains("selfSigned") && !client.contains("operatorClient");
        object["metadata"]["annotations"] = json!({labels::TURN_OFF_TLS: off.join(","), labels::CLIENTS_USE: clients,
            labels::ACKNOWLEDGE_MTLS_OFF: if has_no_mtls { "yes" } else { "" }});
    }
    object
}
