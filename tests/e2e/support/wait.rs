//! Assertions on Kubernetes objects. The operator promises no order between its writes to different objects, so a test waits
//! for each object that it asserts on.

use std::fmt::Debug;
use std::time::Duration;

use etcd_operator_testbed::{eventually, object};
use k8s_openapi::NamespaceResourceScope;
use kube::Resource;
use kube::api::ListParams;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{SETTLE, Scene};

/// A kind of object that a namespace holds.
pub trait Kind:
    Resource<DynamicType = (), Scope = NamespaceResourceScope>
    + Clone
    + Debug
    + Send
    + Serialize
    + DeserializeOwned
    + 'static
{
}

impl<K> Kind for K where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + Debug
        + Send
        + Serialize
        + DeserializeOwned
        + 'static
{
}

impl Scene {
    /// Waits until the object `name` passes `test`, at most for [`SETTLE`]. Returns the version that passed.
    pub async fn wait<K: Kind>(&self, name: &str, what: &str, test: impl Fn(&K) -> bool) -> K {
        self.wait_within(name, what, SETTLE, test).await
    }

    /// As [`Scene::wait`], at most for `limit`.
    pub async fn wait_within<K: Kind>(
        &self,
        name: &str,
        what: &str,
        limit: Duration,
        test: impl Fn(&K) -> bool,
    ) -> K {
        let passes = |found: Option<&K>| match found {
            Some(found) if test(found) => Ok(found.clone()),
            Some(found) => Err(show(found)),
            None => Err(format!("there is no {} {name}", K::kind(&()))),
        };
        object(self.api(), name, what, limit, passes).await.unwrap()
    }

    /// Waits until there is no object `name`, at most for [`SETTLE`].
    pub async fn wait_gone<K: Kind>(&self, name: &str) {
        let is_gone = |found: Option<&K>| found.map_or(Ok(()), |found| Err(show(found)));
        let what = format!("{} {name} is gone", K::kind(&()));
        object(self.api(), name, &what, SETTLE, is_gone).await.unwrap();
    }

    /// Waits until the namespace's objects of a kind pass `test` together, at most for [`SETTLE`]. Returns them, by name.
    pub async fn wait_all<K: Kind>(&self, what: &str, test: impl Fn(&[K]) -> bool) -> Vec<K> {
        eventually(what, SETTLE, async || self.all_pass(&test).await).await.unwrap()
    }

    /// Asserts on the object `name` without a wait. Only for what must not have changed, or must have happened first by a
    /// guarantee of ARCHITECTURE.md.
    pub async fn already<K: Kind>(&self, name: &str, what: &str, test: impl Fn(&K) -> bool) -> K {
        let found = self.api::<K>().get(name).await.unwrap_or_else(|error| panic!("{what}: {error}"));
        assert!(test(&found), "{what}: {}", show(&found));
        found
    }

    /// As [`Scene::already`], for the namespace's objects of a kind. This also asserts that an object is absent.
    pub async fn already_all<K: Kind>(&self, what: &str, test: impl Fn(&[K]) -> bool) -> Vec<K> {
        self.all_pass(&test).await.unwrap_or_else(|seen| panic!("{what}: {seen}"))
    }

    /// Waits until the namespace has so many EtcdMembers, Pods, PVCs and Services, at most for [`SETTLE`].
    pub async fn wait_count(&self, wanted: [usize; 4]) {
        let what = format!("{wanted:?} EtcdMembers, Pods, PVCs and Services");
        eventually(&what, SETTLE, async || {
            let found = self.count().await;
            if found == wanted { Ok(()) } else { Err(format!("{found:?}")) }
        })
        .await
        .unwrap();
    }

    /// As [`Scene::wait_count`], without a wait: see [`Scene::already`].
    pub async fn already_count(&self, wanted: [usize; 4]) {
        assert_eq!(self.count().await, wanted, "EtcdMembers, Pods, PVCs and Services");
    }

    async fn all_pass<K: Kind>(&self, test: impl Fn(&[K]) -> bool) -> Result<Vec<K>, String> {
        let all =
            self.api::<K>().list(&ListParams::default()).await.map_err(|error| error.to_string())?.items;
        if test(&all) {
            Ok(all)
        } else {
            Err(format!("[{}]", Vec::from_iter(all.iter().map(show)).join(", ")))
        }
    }
}

/// The object for the message of a failed test. Of a Secret's data, only the keys.
fn show<K: Kind>(found: &K) -> String {
    let mut found = found.clone();
    found.meta_mut().managed_fields = None;
    let mut json = serde_json::to_value(found).unwrap();
    if K::kind(&()) == "Secret" {
        json["data"] = json["data"].as_object().into_iter().flat_map(|data| data.keys().cloned()).collect();
    }
    json.to_string()
}
