//! Tracks which labels and annotations came from `additionalMetadata`. A key that leaves the spec is removed from the
//! object, and keys that others have set stay.

use std::collections::BTreeMap;

use etcd_operator_api::{AdditionalMetadata, labels};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

type Entries = BTreeMap<String, String>;

/// The keys that came from the spec, as recorded in [`labels::ADDITIONAL_METADATA`].
#[derive(Serialize, Deserialize, Default)]
#[serde(default)]
struct Keys {
    annotations: Vec<String>,
    labels: Vec<String>,
}

impl Keys {
    fn of(extra: &AdditionalMetadata) -> Self {
        let keys =
            |entries: &Entries| entries.keys().filter(|key| !labels::is_reserved(key)).cloned().collect();
        Self { labels: keys(&extra.labels), annotations: keys(&extra.annotations) }
    }

    /// Empty if the record is missing or damaged.
    fn noted(live: &ObjectMeta) -> Self {
        let note = live.annotations.as_ref().and_then(|all| all.get(labels::ADDITIONAL_METADATA));
        note.and_then(|note| serde_json::from_str(note).ok()).unwrap_or_default()
    }

    /// The keys of `noted` that the object still has and the spec no longer wants. Never a key of the operator.
    fn gone(noted: &[String], has: Option<&Entries>, wants: &Entries) -> Vec<String> {
        let gone = |key: &&String| {
            !labels::is_reserved(key)
                && !wants.contains_key(*key)
                && has.is_some_and(|has| has.contains_key(*key))
        };
        noted.iter().filter(gone).cloned().collect()
    }
}

/// The annotations that `extra` asks for, and the annotation that records its keys.
pub(super) fn annotations(extra: &AdditionalMetadata) -> Entries {
    let keys = Keys::of(extra);
    let mut all = labels::merged(Entries::new(), &extra.annotations);
    if !keys.labels.is_empty() || !keys.annotations.is_empty() {
        // Lists of strings always serialize.
        let note = serde_json::to_string(&keys).unwrap_or_default();
        all.insert(labels::ADDITIONAL_METADATA.to_owned(), note);
    }
    all
}

/// The object's labels and annotations that came from the spec, with the record of their keys.
pub(crate) fn tracked(live: &ObjectMeta) -> [Entries; 2] {
    let mut keys = Keys::noted(live);
    keys.annotations.push(labels::ADDITIONAL_METADATA.to_owned());
    [(&live.labels, keys.labels), (&live.annotations, keys.annotations)].map(|(has, keys)| {
        keys.into_iter()
            .filter_map(|key| has.as_ref()?.get(&key).cloned().map(|value| (key, value)))
            .collect()
    })
}

/// The merge patches that remove the labels, and the annotations, that have left the spec. An object whose record of keys is
/// missing or damaged keeps everything.
pub fn stale(
    live: &ObjectMeta,
    wanted_labels: &Entries,
    wanted_annotations: &Entries,
) -> [Map<String, Value>; 2] {
    let has_note = live.annotations.as_ref().is_some_and(|all| all.contains_key(labels::ADDITIONAL_METADATA));
    let keys = Keys::noted(live);
    let taken = |keys: Vec<String>| keys.into_iter().map(|key| (key, Value::Null)).collect::<Map<_, _>>();
    let mut annotations = taken(Keys::gone(&keys.annotations, live.annotations.as_ref(), wanted_annotations));
    if has_note && !wanted_annotations.contains_key(labels::ADDITIONAL_METADATA) {
        annotations.insert(labels::ADDITIONAL_METADATA.to_owned(), Value::Null);
    }
    [taken(Keys::gone(&keys.labels, live.labels.as_ref(), wanted_labels)), annotations]
}

/// Removes from `has` the keys that have left the spec. For an EtcdMember, whose own spec records the previous keys.
pub(super) fn remove_stale(has: &mut Entries, had: &Entries, wants: &Entries) {
    let keys: Vec<String> = had.keys().cloned().collect();
    for key in Keys::gone(&keys, Some(&*has), wants) {
        has.remove(&key);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn live(note: &str) -> ObjectMeta {
        serde_json::from_value(json!({
            "labels": {"team": "a", "others": "kept", labels::CLUSTER: "db"},
            "annotations": {"note": "a", "others": "kept", labels::ADDITIONAL_METADATA: note},
        }))
        .unwrap()
    }

    #[test]
    fn what_was_noted_and_is_wanted_no_more_goes_and_the_note_with_it() {
        let note = json!({"labels": ["gone", "team"], "annotations": ["note"]}).to_string();
        let [no_labels, no_annotations] = stale(&live(&note), &Entries::new(), &Entries::new());
        assert_eq!(Value::Object(no_labels), json!({"team": null}));
        assert_eq!(Value::Object(no_annotations), json!({"note": null, labels::ADDITIONAL_METADATA: null}));
        let wanted = Entries::from([("team".to_owned(), "b".to_owned())]);
        assert!(
            stale(&live(&note), &wanted, &Entries::new())[0].is_empty(),
            "it is wanted, with another value"
        );
    }

    #[test]
    fn a_note_that_was_damaged_or_forged_takes_nothing_of_the_operators_own_away() {
        let forged =
            json!({"labels": [labels::CLUSTER, labels::ROLE], "annotations": [labels::INITIAL_CLUSTER]});
        for note in [forged.to_string(), "{".to_owned(), "[]".to_owned(), String::new(), "null".to_owned()] {
            let [no_labels, no_annotations] = stale(&live(&note), &Entries::new(), &Entries::new());
            assert!(no_labels.is_empty(), "{note}: {no_labels:?}");
            let only_note = Map::from_iter([(labels::ADDITIONAL_METADATA.to_owned(), Value::Null)]);
            assert_eq!(no_annotations, only_note, "{note}");
        }
    }

    #[test]
    fn there_is_no_note_where_there_is_nothing_of_the_users() {
        assert_eq!(annotations(&AdditionalMetadata::default()), Entries::new());
        let reserved = Entries::from([(labels::ROLE.to_owned(), "voter".to_owned())]);
        let extra = AdditionalMetadata { labels: reserved, ..AdditionalMetadata::default() };
        assert_eq!(annotations(&extra), Entries::new());
    }
}
