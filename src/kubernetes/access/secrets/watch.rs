//! The metadata watch that reports changes to referenced Secrets.
//!
//! It receives the metadata of every Secret, referenced or not. Labels, annotations and managedFields are skipped during
//! decoding.

use std::{borrow::Cow, collections::HashSet, sync::Weak};

use futures::StreamExt as _;
use k8s_openapi::{
    NamespaceResourceScope, api::core::v1::Secret, apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kube::{
    Api, Resource, ResourceExt as _,
    runtime::watcher::{self, Event, watcher},
};
use serde::{Deserialize, Deserializer};

use super::Shared;
use crate::{
    cache::{Key, WATCH_BACKOFF, key_of, retry_delay},
    client::{WATCH_SECONDS, decode::LARGEST_PAGE},
};

/// Namespace, name and resourceVersion of a Secret.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct SecretVersion {
    #[serde(deserialize_with = "lean")]
    metadata: ObjectMeta,
}

fn lean<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ObjectMeta, D::Error> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Lean {
        namespace: Option<String>,
        name: Option<String>,
        resource_version: Option<String>,
    }
    let Lean { namespace, name, resource_version } = Lean::deserialize(deserializer)?;
    Ok(ObjectMeta { namespace, name, resource_version, ..ObjectMeta::default() })
}

impl Resource for SecretVersion {
    type DynamicType = ();
    type Scope = NamespaceResourceScope;

    fn metadata_api() -> bool {
        true
    }

    fn kind(dt: &()) -> Cow<'_, str> {
        Secret::kind(dt)
    }

    fn group(dt: &()) -> Cow<'_, str> {
        Secret::group(dt)
    }

    fn version(dt: &()) -> Cow<'_, str> {
        Secret::version(dt)
    }

    fn plural(dt: &()) -> Cow<'_, str> {
        Secret::plural(dt)
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

/// Watches the Secrets in the namespace `scope`. None is all namespaces.
pub(super) async fn run(shared: Weak<Shared>, api: Api<SecretVersion>, scope: Option<String>) {
    let Some(mut freed) = shared.upgrade().map(|shared| shared.stores.memory_limit().freed()) else { return };
    let start = || {
        watcher(api.clone(), watcher::Config::default().timeout(WATCH_SECONDS).page_size(LARGEST_PAGE))
            .boxed()
    };
    let mut events = start();
    // The cached Secrets that the current list has not shown yet. They are noted when the first page has arrived: a Secret
    // that is subscribed to later is read after the list's snapshot, so the watch shows what happens to it.
    let mut unlisted: Option<HashSet<Key>> = None;
    let cached = |shared: &Shared| -> HashSet<Key> {
        shared.lock().keys().filter(|key| scope.as_ref().is_none_or(|scope| *scope == key.0)).collect()
    };
    let mut backoff = WATCH_BACKOFF;
    loop {
        let event = tokio::select! {
            Ok(()) = freed.changed() => {
                events = start();
                continue;
            }
            event = events.next() => event,
        };
        let (Some(event), Some(shared)) = (event, shared.upgrade()) else { return };
        match event {
            Ok(Event::Init) => unlisted = None,
            Ok(Event::InitApply(secret)) => {
                let key = key_of(&secret);
                shared.record_version(&key, secret.resource_version());
                unlisted.get_or_insert_with(|| cached(&shared)).remove(&key);
            }
            Ok(Event::InitDone) => {
                backoff = WATCH_BACKOFF;
                for key in unlisted.take().unwrap_or_else(|| cached(&shared)) {
                    shared.record_version(&key, None);
                }
            }
            Ok(Event::Apply(secret)) => shared.record_version(&key_of(&secret), secret.resource_version()),
            Ok(Event::Delete(secret)) => shared.record_version(&key_of(&secret), None),
            Err(error) => {
                tracing::warn!(scope, %error, "cannot watch the metadata of Secrets. Trying again");
                drop(shared);
                tokio::time::sleep(retry_delay(&mut backoff, &error)).await;
            }
        }
    }
}
