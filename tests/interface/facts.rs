//! The interface of this checkout, as facts.

use std::{collections::BTreeMap, fs, path::Path, process::Command, sync::LazyLock};

use clap::CommandFactory as _;
use etcd_operator_actors::Metric;
use etcd_operator_api::{Reason, labels};
use etcd_operator_migrate::{
    Plan,
    steps::{Action, Kind, Step},
};
use serde_json::{Map, Value, json};

/// Attributes, by what they are about.
pub(crate) type Facts = BTreeMap<String, Value>;

/// A test of the plugin keeps it equal to what the commands print.
const PLUGIN_JSON: &str = "src/kubectl/commands/snapshots/etcd_operator_kubectl__commands__tests__json.snap";

pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

pub(crate) fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|e| panic!("{path}: {e}"))
}

fn yaml(path: &str) -> Value {
    serde_saphyr::from_str(&read(path)).unwrap()
}

/// The files at or below a path.
pub(crate) fn files(path: &str) -> Vec<String> {
    let Ok(entries) = fs::read_dir(root().join(path)) else { return vec![path.to_owned()] };
    entries.flat_map(|entry| files(&format!("{path}/{}", entry.unwrap().file_name().display()))).collect()
}

fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// What the facts are read from.
static SOURCES: LazyLock<Value> = LazyLock::new(|| {
    let own = Command::new(env!("CARGO_BIN_EXE_etcd-operator")).arg("--help").env_clear().output().unwrap();
    let mut help = json!({"etcd-operator": String::from_utf8(own.stdout).unwrap()});
    helps("kubectl-etcd", etcd_operator_kubectl::Arguments::command(), &mut help);
    helps("etcd-migrate", etcd_operator_migrate::Arguments::command(), &mut help);
    let metrics = Metric::all()
        .map(|metric| (metric.name.to_owned(), json!({"kind": metric.kind, "labels": metric.labels})));
    let crds =
        etcd_operator_api::crds().unwrap().into_iter().map(|crd| (crd.spec.names.kind.clone(), json!(crd)));
    let mut printed: Value =
        serde_json::from_str(read(PLUGIN_JSON).split_once("\n---\n").unwrap().1).unwrap();
    printed["migrate"] = json!([plan()]);
    let chart = |file| yaml(&format!("deploy/helm/etcd-operator/{file}"));
    json!({
        "help": help,
        "metrics": Map::from_iter(metrics),
        "names": names(),
        "crds": Map::from_iter(crds),
        "chart": {"schema": chart("values.schema.json"), "values": chart("values.yaml")},
        "json": printed,
    })
});

/// The help of a command and its subcommands. Global flags appear once.
fn helps(name: &str, mut command: clap::Command, all: &mut Value) {
    command.build();
    all[name] = command.clone().term_width(0).render_long_help().to_string().into();
    for verb in command.get_subcommands().filter(|verb| verb.get_name() != "help") {
        let own = verb.clone().mut_args(|arg| if arg.is_global_set() { arg.hide(true) } else { arg });
        helps(&format!("{name} {}", verb.get_name()), own, all);
    }
}

/// A plan of `etcd-migrate` with every field.
fn plan() -> Plan {
    let (kind, text, object) = (Kind::Pod, String::new, json!({}));
    let actions = vec![
        Action::Create { kind, object: object.clone() },
        Action::Patch { kind, name: text(), change: object.clone(), status: true },
        Action::Delete { kind, name: text(), uid: text(), orphan: true },
        Action::CreatePassword { secret: text() },
        Action::RenewRoot { secret: text() },
        Action::Wait { until: text() },
    ];
    let steps = vec![Step { name: text(), point_of_no_return: true, actions }];
    Plan { manifest: object, steps, ..Plan::default() }
}

/// Reasons, the keys of labels and annotations, and the manifests that users apply by their path.
fn names() -> Value {
    let mut names = json!({});
    for reason in Reason::ALL {
        names[format!("reason {reason}")] = json!({});
    }
    for file in files("src").iter().filter(|file| file.ends_with(".rs") && !file.contains("test")) {
        let source = read(file);
        let code = source.split("mod tests {").next().unwrap();
        for rest in code.split(&format!("\"{}", labels::PREFIX)).skip(1) {
            let name = rest.split('"').next().unwrap();
            if !name.is_empty() && name.chars().all(|c| c.is_ascii_lowercase() || c == '-') {
                names[format!("key {}{name}", labels::PREFIX)] = json!({});
            }
        }
    }
    for file in ["deploy/crds", "deploy/kustomize", "deploy/policies"].into_iter().flat_map(files) {
        let namespace = file.ends_with("kustomization.yaml").then(|| yaml(&file)["namespace"].clone());
        names[format!("file {file}")] = present(json!({"namespace": namespace}));
    }
    names
}

fn present(mut attributes: Value) -> Value {
    attributes.as_object_mut().unwrap().retain(|_, value| !value.is_null() && *value != json!([]));
    attributes
}

/// The facts, after `edit` has changed their sources.
pub(crate) fn current(edit: impl FnOnce(&mut Value)) -> Facts {
    let mut sources = SOURCES.clone();
    edit(&mut sources);
    let mut facts: Facts =
        entries(&sources["names"]).map(|(key, value)| (key.clone(), value.clone())).collect();
    facts.extend(
        entries(&sources["metrics"]).map(|(name, row)| (format!("metric {name}"), present(row.clone()))),
    );
    for (name, help) in entries(&sources["help"]) {
        command(name, help.as_str().unwrap(), &mut facts);
    }
    for (kind, crd) in entries(&sources["crds"]) {
        for version in items(&crd["spec"]["versions"]).filter(|version| version["served"] == true) {
            let names = &crd["spec"]["names"];
            let attributes = json!({
                "plural": names["plural"], "shortNames": names["shortNames"], "scope": crd["spec"]["scope"],
                "subresources": Vec::from_iter(entries(&version["subresources"]).map(|(name, _)| name)),
                "columns": Vec::from_iter(items(&version["additionalPrinterColumns"]).map(|c| &c["name"])),
            });
            facts.insert(format!("crd {kind}/{}", version["name"].as_str().unwrap()), present(attributes));
            schema(kind, &version["schema"]["openAPIV3Schema"], &Value::Null, &mut facts);
        }
    }
    schema("values", &sources["chart"]["schema"], &sources["chart"]["values"], &mut facts);
    for (name, printed) in entries(&sources["json"]) {
        shape(&format!("json {name}"), printed, &mut facts);
    }
    facts
}

/// A command with the number of its arguments, and each flag, from its help.
fn command(name: &str, help: &str, facts: &mut Facts) {
    let usage = help.lines().find(|line| line.starts_with("Usage:")).unwrap().replace("[OPTIONS]", "");
    let count = |sign| usage.matches(sign).count();
    facts.insert(
        format!("command {name}"),
        json!({"minItems": count('<'), "maxItems": count('<') + count('[')}),
    );
    let mut flag = None;
    for line in help.lines().skip_while(|line| *line != "Options:") {
        let text = line.trim();
        if let Some((short, long)) = text.split_once("--").filter(|_| !line.starts_with("       ")) {
            let (long, rest) = long.split_at(long.find([' ', '[']).unwrap_or(long.len()));
            let value =
                [("[=", "optional"), (" <", "required")].into_iter().find(|(sign, _)| rest.starts_with(sign));
            let attributes =
                json!({"short": short.get(1..2), "value": value.map_or("none", |(_, value)| value)});
            flag = Some(facts.entry(format!("command {name} --{long}")).or_insert(present(attributes)));
        }
        let Some(flag) = &mut flag else { continue };
        for (attribute, begin, end) in [("env", "[env: ", '='), ("default", "[default: ", ']')] {
            if let Some((value, _)) = text.split_once(begin).and_then(|(_, rest)| rest.split_once(end)) {
                flag[attribute] = value.into();
            }
        }
        if let Some((value, _)) = text.strip_prefix("- ").and_then(|rest| rest.split_once(':')) {
            flag["enum"] = items(&flag["enum"]).cloned().chain([value.into()]).collect();
        }
    }
}

/// Each field of a JSON schema with its limits. `defaults` are those that the schema does not have itself.
fn schema(path: &str, node: &Value, defaults: &Value, facts: &mut Facts) {
    let mut attributes = json!({});
    for (name, value) in entries(node) {
        match name.as_str() {
            "description" | "title" | "$schema" | "x-kubernetes-map-type" => {}
            // Kubernetes' own type, and half of all lines.
            "properties" if path.ends_with(".affinity") => {}
            "properties" => {
                for (field, inner) in entries(value) {
                    schema(&format!("{path}.{field}"), inner, &defaults[field], facts);
                }
            }
            "items" | "additionalProperties" if value.is_object() => {
                schema(&format!("{path}[]"), value, &Value::Null, facts);
            }
            "type" if value.is_string() => attributes[name] = json!([value]),
            "x-kubernetes-validations" => {
                // A rule that repeats the pattern only adds a sentence.
                let repeat = format!("self.matches({})", node["pattern"]);
                attributes["rules"] =
                    items(value).map(|rule| rule["rule"].clone()).filter(|rule| *rule != repeat).collect()
            }
            // The types of the CRDs have bounds as floats.
            _ if value.as_f64().is_some_and(|n| n.fract() == 0.0) => {
                attributes[name] = json!(value.as_f64().map(|n| n as i64))
            }
            _ => attributes[name] = value.clone(),
        }
    }
    if !defaults.is_null() && !defaults.is_object() {
        attributes["default"] = defaults.clone();
    }
    facts.insert(path.to_owned(), present(attributes));
}

/// Each field of what a command prints, with its type. The words of an enum are the list `<field>Values`.
fn shape(path: &str, value: &Value, facts: &mut Facts) {
    let kind = match value {
        Value::Null => return,
        Value::Array(message) if path.ends_with("Values") => {
            return drop(facts.insert(path.to_owned(), json!({"enum": message})));
        }
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    facts.insert(path.to_owned(), json!({"kind": kind}));
    items(value).for_each(|item| shape(&format!("{path}[]"), item, facts));
    entries(value).for_each(|(name, inner)| shape(&format!("{path}.{name}"), inner, facts));
}
