//! Decodes each object of a list or watch separately, so that one bad object does not fail the others.
//!
//! kube's `DeserializeGuard` builds every object three times, including managedFields, which took a tenth of the operator's
//! time. This decoder skips managedFields, often half of an object, while it reads.

use std::{borrow::Cow, cell::Cell, fmt};

use etcd_operator_api::conditions;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::Resource;
use serde::{
    Deserialize, Deserializer,
    de::{DeserializeOwned, DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Visitor},
};
use serde_json::{Map, Value};

/// Page size of lists. [`crate::client::page_size`] lowers it where objects are large.
pub(crate) const PAGE: u32 = 50;

/// Page size of the cache's lists. [`crate::client::page_size`] begins with [`PAGE`] and approaches this where objects are
/// small.
pub(crate) const LARGEST_PAGE: u32 = 250;

/// Largest accepted spec of an EtcdCluster, by [`weight`]. A spec with 200 labels and 50 tolerations is half as large.
pub(crate) const LARGEST_SPEC: usize = 64 << 10;

/// Largest object that is decoded, by [`weight`]. The operator's own largest object holds the largest spec twice, and is
/// half as large.
const MAX_BYTES: usize = 4 * LARGEST_SPEC;

/// The weight of a value in addition to its text.
const VALUE_OVERHEAD: usize = 32;

/// Estimated bytes of a value in memory.
pub(crate) fn weight(value: &Value) -> usize {
    let inside: usize = match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(weight).sum(),
        Value::Object(entries) => entries.iter().map(|(key, value)| key.len() + weight(value)).sum(),
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
    };
    VALUE_OVERHEAD + inside
}

/// An object, or its identity and the error if it does not decode.
#[derive(Debug, Clone)]
pub(crate) struct Decoded<K>(pub(crate) Result<K, Undecodable>);

/// An object that does not match its kind's schema, or is too large.
#[derive(Debug, Clone)]
pub(crate) struct Undecodable {
    /// The metadata must decode, or the object could not be identified.
    pub(crate) metadata: ObjectMeta,
    pub(crate) error: String,
}

impl<'de, K: DeserializeOwned> Deserialize<'de> for Decoded<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let reader = PruningReader { part: Part::Object, weight: &Cell::new(0) };
        let object = reader.deserialize(deserializer)?;
        let metadata = object.get("metadata").cloned().unwrap_or_default();
        if reader.is_full() {
            let metadata = identity(ObjectMeta::deserialize(metadata).map_err(D::Error::custom)?);
            let error = format!("the object is larger than {} KiB", MAX_BYTES >> 10);
            return Ok(Self(Err(Undecodable { metadata, error })));
        }
        match from_value(object) {
            Ok(decoded) => Ok(Self(Ok(decoded))),
            Err(error) => {
                let metadata = ObjectMeta::deserialize(metadata).map_err(D::Error::custom)?;
                // The error stays in memory, and may quote a whole value.
                let error = conditions::cut(error.to_string(), 512).as_str().to_owned();
                Ok(Self(Err(Undecodable { metadata, error })))
            }
        }
    }
}

/// Not inlined, so that other crates share its code, which is over a megabyte for a Pod.
#[inline(never)]
fn from_value<K: DeserializeOwned>(object: Value) -> serde_json::Result<K> {
    K::deserialize(object)
}

/// The part of the metadata that identifies the object and its controller.
pub(crate) fn identity(metadata: ObjectMeta) -> ObjectMeta {
    // The API server does not limit the length of an owner reference's fields.
    let is_short = |owner: &OwnerReference| {
        [&owner.api_version, &owner.kind, &owner.name, &owner.uid].iter().all(|text| text.len() <= 512)
    };
    let owners = metadata.owner_references.into_iter().flatten().filter(is_short);
    ObjectMeta {
        name: metadata.name,
        namespace: metadata.namespace,
        uid: metadata.uid,
        resource_version: metadata.resource_version,
        owner_references: Some(owners.filter(|owner| owner.controller == Some(true)).collect()),
        ..ObjectMeta::default()
    }
}

/// Reads a value without most of `metadata.managedFields`, and adds its [`weight`] to `weight`. Once that exceeds [`MAX_BYTES`], all but the
/// object's identity is skipped: many small values take sixty times the memory of their JSON.
#[derive(Clone, Copy)]
struct PruningReader<'a> {
    part: Part,
    weight: &'a Cell<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Object,
    Metadata,
    Other,
}

impl PruningReader<'_> {
    fn add(self, weight: usize) {
        self.weight.set(self.weight.get() + weight);
    }

    fn is_full(self) -> bool {
        self.weight.get() > MAX_BYTES
    }
}

impl<'de> Visitor<'de> for PruningReader<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        self.add(text.len());
        Ok(text.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while !self.is_full() {
            match items.next_element_seed(PruningReader { part: Part::Other, ..self })? {
                Some(item) => list.push(item),
                None => return Ok(list.into()),
            }
        }
        IgnoredAny.visit_seq(items)?;
        Ok(list.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut map = Map::new();
        while let Some(key) = entries.next_key::<String>()? {
            let value = match (self.part, key.as_str()) {
                (Part::Object, "metadata") => {
                    entries.next_value_seed(PruningReader { part: Part::Metadata, ..self })?
                }
                (Part::Metadata, "name" | "namespace" | "uid" | "resourceVersion" | "ownerReferences") => {
                    let weight = &Cell::new(0);
                    let value = entries.next_value_seed(PruningReader { part: Part::Other, weight })?;
                    self.add(weight.get());
                    value
                }
                (Part::Metadata, "managedFields") => {
                    match super::request_times::reduce(entries.next_value()?) {
                        Some(times) => times,
                        None => continue,
                    }
                }
                _ if self.is_full() => {
                    entries.next_value::<IgnoredAny>()?;
                    continue;
                }
                _ => entries.next_value_seed(PruningReader { part: Part::Other, ..self })?,
            };
            self.add(key.len());
            map.insert(key, value);
        }
        Ok(map.into())
    }
}

impl<'de> DeserializeSeed<'de> for PruningReader<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        self.add(VALUE_OVERHEAD);
        match self.part {
            Part::Object | Part::Metadata => deserializer.deserialize_map(self),
            Part::Other => deserializer.deserialize_any(self),
        }
    }
}

impl<K: Resource> Resource for Decoded<K> {
    type DynamicType = K::DynamicType;
    type Scope = K::Scope;

    fn metadata_api() -> bool {
        K::metadata_api()
    }

    fn kind(dt: &K::DynamicType) -> Cow<'_, str> {
        K::kind(dt)
    }

    fn group(dt: &K::DynamicType) -> Cow<'_, str> {
        K::group(dt)
    }

    fn version(dt: &K::DynamicType) -> Cow<'_, str> {
        K::version(dt)
    }

    fn plural(dt: &K::DynamicType) -> Cow<'_, str> {
        K::plural(dt)
    }

    fn meta(&self) -> &ObjectMeta {
        self.0.as_ref().map_or_else(|undecodable| &undecodable.metadata, K::meta)
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        self.0.as_mut().map_or_else(|undecodable| &mut undecodable.metadata, K::meta_mut)
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Pod;
    use kube::core::{ObjectList, WatchEvent};
    use serde_json::json;

    use super::*;

    fn pod(name: &str, containers: Value) -> Value {
        json!({
            "kind": "Pod",
            "metadata": {
                "name": name, "labels": {"managedFields": "a label may be called so"},
                "managedFields": [{"manager": "kubelet", "fieldsV1": {"f:status": {}}}],
            },
            "spec": {"containers": containers, "managedFields": "and a field of another part is ignored"},
        })
    }

    #[test]
    fn an_object_decodes_without_its_managed_fields_and_with_everything_else() {
        let text = pod("a", json!([{"name": "etcd"}])).to_string();
        let ours = serde_json::from_str::<Decoded<Pod>>(&text).unwrap().0.unwrap();
        let mut theirs: Pod = serde_json::from_str(&text).unwrap();
        assert_eq!(theirs.metadata.managed_fields.take().map(|f| f.len()), Some(1));
        assert_eq!(ours, theirs);
    }

    #[test]
    fn in_a_list_one_object_that_does_not_decode_is_named_and_the_others_do() {
        let items = [pod("a", json!([])), pod("b", json!("not a list")), pod("c", json!([]))];
        let text = json!({"kind": "PodList", "metadata": {}, "items": items}).to_string();
        let list: ObjectList<Decoded<Pod>> = serde_json::from_str(&text).unwrap();
        let names: Vec<_> = list.items.iter().map(|p| (p.meta().name.as_deref(), p.0.is_ok())).collect();
        assert_eq!(names, [(Some("a"), true), (Some("b"), false), (Some("c"), true)]);
    }

    #[test]
    fn an_object_that_is_too_large_is_named_and_nothing_of_it_is_kept() {
        let mut large = pod("large", json!([]));
        large["metadata"]["uid"] = json!("u");
        for part in ["labels", "annotations"] {
            let mut large = large.clone();
            large["metadata"][part] = json!({"a": "x".repeat(MAX_BYTES)});
            let Decoded(Err(found)) = serde_json::from_value::<Decoded<Pod>>(large).unwrap() else {
                panic!("it was read")
            };
            assert_eq!(found.error, "the object is larger than 256 KiB");
            assert_eq!(
                (found.metadata.name.as_deref(), found.metadata.uid.as_deref()),
                (Some("large"), Some("u"))
            );
            assert!(found.metadata.labels.is_none() && found.metadata.annotations.is_none());
        }
        // Nor is an owner that no real one can be.
        large["metadata"]["ownerReferences"] = json!([{"apiVersion": "v", "kind": "k", "name": "n", "controller": true,
            "uid": "x".repeat(MAX_BYTES)}]);
        let Decoded(Err(found)) = serde_json::from_value::<Decoded<Pod>>(large.clone()).unwrap() else {
            panic!("it was read")
        };
        assert_eq!(found.metadata.owner_references, Some(vec![]));
        // Many small values take more memory than they have letters.
        large["spec"]["containers"] = json!(vec![json!({"name": ""}); MAX_BYTES / 64]);
        assert!(serde_json::from_value::<Decoded<Pod>>(large).unwrap().0.is_err());
    }

    #[test]
    fn no_more_of_an_object_is_built_than_the_limit() {
        let read = |text: &str| {
            let reader = PruningReader { part: Part::Object, weight: &Cell::new(0) };
            (reader.deserialize(&mut serde_json::Deserializer::from_str(text)).unwrap(), reader.weight.get())
        };
        let usual = json!({"metadata": {"name": "a"}, "spec": [null, true, -1, 1, 0.5, "ä\n", {"a": []}]});
        assert_eq!(read(&usual.to_string()), (usual.clone(), weight(&usual)));
        let many = vec![r#"{"a":{}}"#; 100_000].join(",");
        let (built, _) = read(&format!(r#"{{"a":[{many}],"metadata":{{"labels":{{}},"name":"a"}},"z":1}}"#));
        assert!(weight(&built) < MAX_BYTES + 1_000, "{}", weight(&built));
        assert_eq!(built["metadata"], json!({"name": "a"}));
    }

    #[test]
    fn an_event_decodes_in_whichever_order_its_two_fields_come() {
        let object = pod("a", json!([])).to_string();
        for text in [
            format!(r#"{{"type":"ADDED","object":{object}}}"#),
            format!(r#"{{"object":{object},"type":"ADDED"}}"#),
        ] {
            let event: WatchEvent<Decoded<Pod>> = serde_json::from_str(&text).unwrap();
            assert!(
                matches!(event, WatchEvent::Added(Decoded(Ok(pod))) if pod.metadata.managed_fields.is_none())
            );
        }
    }

    #[test]
    fn what_nobody_could_name_is_no_object() {
        for text in [r#"{"metadata": "none"}"#, "[]", r#"{"metadata": {"name": 1}}"#] {
            assert!(serde_json::from_str::<Decoded<Pod>>(text).is_err(), "{text}");
        }
    }
}
