//! Makes sure that the process's cache shows all writes of a shard's previous owner, such as a restart permit.
//!
//! The watches are nearly always up to date, and a relist would interrupt them for all shards. So the cache is compared with
//! lists of metadata, and lists again only if it differs.

use std::{collections::HashMap, sync::Arc, time::Duration};

use etcd_operator_core::time::timeouts;
use kube::{
    Api, Client, Resource as _,
    api::{ListParams, PartialObjectMeta},
};

use super::{
    Key, Kind, Scopes, Stored, Stores,
    division::Division,
    key_of,
    kinds::{KindCheck, for_all_kinds},
};
use crate::client::decode::{Decoded, LARGEST_PAGE};

/// How long a watch may lag behind a list.
const LAG: Duration = Duration::from_secs(1);

pub(super) struct CatchUp {
    pub(super) process: Stores,
    pub(super) client: Client,
    pub(super) scopes: Scopes,
    /// The acquired shards.
    pub(super) division: Arc<Division>,
}

/// What a list showed.
#[derive(Default)]
struct Listed {
    version: u64,
    /// UID and resourceVersion.
    objects: HashMap<Key, (String, u64)>,
}

impl KindCheck for CatchUp {
    /// Whether the cache of this kind is at least as new as a list that begins now.
    async fn holds<K: Stored>(&self) -> bool {
        if !K::OWN || self.process.is_served::<K>() == Some(false) {
            return true;
        }
        for scope in &self.scopes {
            let Some(listed) = self.list::<K>(scope.as_deref()).await else { return false };
            if !self.shows::<K>(scope.as_deref(), &listed) {
                tokio::time::sleep(LAG).await;
                if !self.shows::<K>(scope.as_deref(), &listed) {
                    return false;
                }
            }
        }
        true
    }
}

impl CatchUp {
    pub(super) async fn run(&self) {
        if !self.process.is_ready() {
            self.process.relist().await;
        } else if !for_all_kinds(self).await {
            tracing::info!(
                "cannot confirm that the cache is up to date for a new shard. Listing the operator's own kinds again"
            );
            self.process.relist().await;
        }
        self.process.ready().await;
    }

    /// `None` if a request fails. The relist then reports the error, and retries.
    async fn list<K: Stored>(&self, scope: Option<&str>) -> Option<Listed> {
        let api: Api<Decoded<PartialObjectMeta<K>>> = match scope {
            Some(namespace) => Api::namespaced(self.client.clone(), namespace),
            None => Api::all(self.client.clone()),
        };
        let mut params = ListParams::default().limit(LARGEST_PAGE);
        params.label_selector = self.division.selector();
        // Users write the other kinds, and may have copied any label.
        params.label_selector.take_if(|_| K::KIND != Kind::Member);
        let mut listed = Listed::default();
        loop {
            let page = tokio::time::timeout(timeouts::API_CALL, api.list(&params)).await.ok()?.ok()?;
            listed.version = page.metadata.resource_version?.parse().ok()?;
            for object in &page.items {
                let version = object.meta().resource_version.as_ref()?.parse().ok()?;
                listed.objects.insert(key_of(object), (object.meta().uid.clone()?, version));
            }
            params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
            if params.continue_token.is_none() {
                return Some(listed);
            }
        }
    }

    fn shows<K: Stored>(&self, scope: Option<&str>, listed: &Listed) -> bool {
        let store = self.process.shared.store::<K>();
        let has_all = listed.objects.iter().all(|((namespace, name), (uid, version))| {
            let head = store.head(namespace, name);
            head.is_some_and(|head| head.uid() == uid && head.version() >= Some(*version))
                || store.is_gone(uid)
        });
        let is_of_others = |namespace: &str, cluster: Option<&str>| {
            K::KIND == Kind::Member
                && cluster
                    .is_some_and(|cluster| !self.division.has(self.division.shards.of(namespace, cluster)))
        };
        has_all
            && store.heads().iter().all(|(key, head)| {
                listed.objects.contains_key(key)
                    || head.version() > Some(listed.version)
                    || scope.is_some_and(|namespace| namespace != key.0)
                    || is_of_others(&key.0, head.cluster())
            })
    }
}
