//! GETs an object by name, after validating the name. kube does not escape a name in the URL, so `?` would list the whole
//! namespace and `../pods/x` would read another kind. Names come from specs, labels and annotations, so every GET goes
//! through here.

use std::fmt::Debug;

use kube::{Api, Resource, core::Status};
use serde::de::DeserializeOwned;

/// Whether this is a DNS subdomain, as the name of every namespace and of every kind that we read must be.
pub fn is_name(name: &str) -> bool {
    let is_label = |label: &str| {
        label.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
            && !label.is_empty()
            && label.trim_matches('-') == label
    };
    name.len() <= 253 && name.split('.').all(is_label)
}

/// [`Api::get`]. No request is sent for a name or a namespace that cannot exist.
///
/// # Errors
/// As [`Api::get`]. Such a name is not found.
pub async fn get<K: Resource + Clone + Debug + DeserializeOwned>(
    api: &Api<K>,
    name: &str,
) -> kube::Result<K> {
    match api.namespace().into_iter().chain([name]).find(|name| !is_name(name)) {
        Some(bad) => {
            let status = Status::failure(&format!("{bad:?} is not a valid name"), "NotFound");
            Err(kube::Error::Api(status.with_code(404).boxed()))
        }
        None => api.get(name).await,
    }
}

/// [`get`], with None for an object that is not found.
///
/// # Errors
/// As [`Api::get_opt`].
pub async fn find<K: Resource + Clone + Debug + DeserializeOwned>(
    api: &Api<K>,
    name: &str,
) -> kube::Result<Option<K>> {
    match get(api, name).await {
        Err(kube::Error::Api(status)) if status.is_not_found() => Ok(None),
        answer => answer.map(Some),
    }
}
