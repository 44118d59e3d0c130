//! Reads a manifest as the type that the API has for its kind.

use k8s_openapi::serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

/// As the API's type. Proves that it has no field that the API does not know: what was read must come back when it is
/// written.
pub fn typed<T: DeserializeOwned + Serialize>(what: &str, raw: &Value) -> T {
    let typed: T = serde_json::from_value(raw.clone()).unwrap_or_else(|e| panic!("{what}: {e}"));
    let again = serde_json::to_value(&typed).expect("an API type is JSON");
    assert!(contains(&again, raw), "{what} has a field that the API does not know:\n{raw:#}\n{again:#}");
    typed
}

fn contains(all: &Value, some: &Value) -> bool {
    match (all, some) {
        (Value::Object(all), Value::Object(some)) => {
            // Null is the same as nothing.
            some.iter().all(|(k, v)| v.is_null() || all.get(k).is_some_and(|other| contains(other, v)))
        }
        (Value::Array(all), Value::Array(some)) => {
            all.len() == some.len() && all.iter().zip(some).all(|(a, s)| contains(a, s))
        }
        (all, some) => all == some,
    }
}
