//! Notices that the API server drops fields of a status, because the CRDs are older than the operator. Core then halts the cluster.
//!
//! The operator may not read CRDs. So it repeats the write as a dry run until the API server keeps every field.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use etcd_operator_core::{
    api::{ActionResult, ApiFailure, Outcome},
    backoff::Backoff,
    ids::Uid,
    reason::Reason,
};
use etcd_operator_failpoints::Failpoint;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::{Inner, Kubernetes};
use crate::{
    access::writer::Target,
    cache::Stored,
    client::{patch, supervisor::TaskSupervisor},
    ports::{ClusterKey, KubeWrites as _},
    util::lock,
};

/// The longest delay between two dry runs. The first comes after a second, because the CRDs may be on their way.
const LONGEST_DELAY: Duration = Duration::from_secs(60);

/// The paths of the dropped fields, by the UIDs of the cluster and of the object.
#[derive(Default)]
pub(super) struct OutdatedCrds(Mutex<BTreeMap<Uid, BTreeMap<String, BTreeSet<String>>>>);

impl OutdatedCrds {
    /// A field that is dropped from an object of this cluster.
    pub(super) fn dropped_field(&self, cluster: &Uid) -> Option<String> {
        lock(&self.0).get(cluster)?.values().flatten().next().cloned()
    }

    /// Whether this change of a status sets only fields that are dropped. Writing it would be a loop.
    pub(super) fn drops_all<K: Stored>(&self, cluster: &Uid, object: &K, change: &Value) -> bool {
        let all = lock(&self.0);
        let dropped = all.get(cluster).and_then(|objects| objects.get(object.meta().uid.as_ref()?));
        dropped.is_some_and(|dropped| sets_only(change, &status_path::<K>(), dropped))
    }

    /// Returns whether these are the first dropped fields of the object.
    fn add(&self, cluster: &Uid, object: &str, dropped: Vec<String>) -> bool {
        let mut all = lock(&self.0);
        let known = all.entry(cluster.clone()).or_default().entry(object.to_owned()).or_default();
        let is_first = known.is_empty();
        known.extend(dropped);
        is_first
    }

    fn forget(&self, cluster: &Uid, object: &str) {
        let mut all = lock(&self.0);
        all.get_mut(cluster).and_then(|objects| objects.remove(object));
        all.retain(|_, objects| !objects.is_empty());
    }
}

impl Kubernetes {
    /// Patches the status of an object of this cluster, and notes the fields that the API server drops.
    pub(super) async fn patch_status<K: Stored>(
        self,
        failpoint: Failpoint,
        key: ClusterKey,
        live: Arc<K>,
        change: Value,
    ) -> ActionResult {
        let target = Target::of(&*live)?;
        let stored: K = self.0.writer.patch_status(failpoint, &target, change.clone()).await?;
        let dropped = dropped(&change, &stored);
        if !dropped.is_empty() && self.0.outdated_crds.add(&key.uid, &target.uid, dropped) {
            let message = format!(
                "the API server drops a part of {}. Apply the CRDs of the operator's release",
                status_path::<K>()
            );
            self.publish_event(&key, Reason::CrdsOutdated, None, message);
            self.0.stores.notify(&key);
            let task = format!("check of the CRD of {:?} {}/{}", K::KIND, key.namespace, live.name_any());
            let inner = Arc::downgrade(&self.0);
            let start = move || await_crd::<K>(inner.clone(), key.clone(), target.clone(), change.clone());
            tokio::spawn(self.0.stores.supervisor().run(TaskSupervisor::CACHE, task, start));
        }
        Ok(Outcome::Done)
    }
}

/// Ends the halt once the API server would keep all of `change`.
async fn await_crd<K: Stored>(inner: Weak<Inner>, key: ClusterKey, target: Target, change: Value) {
    let mut backoff = Backoff::new(Duration::from_secs(1), LONGEST_DELAY);
    loop {
        let delay = backoff.next_delay();
        tokio::time::sleep(delay).await;
        let Some(inner) = inner.upgrade() else { return };
        let is_over = match inner.writer.dry_run_status::<K>(&target, &change).await {
            Ok(kept) => dropped(&change, &kept).is_empty(),
            Err(ApiFailure::NotFound) => true,
            // The change may no longer fit the object, so the next real write must decide.
            Err(failure) => delay == LONGEST_DELAY && !failure.is_transient(),
        };
        if is_over {
            inner.outdated_crds.forget(&key.uid, &target.uid);
            return inner.stores.notify(&key);
        }
    }
}

fn status_path<K: Stored>() -> String {
    format!("{}.status", K::kind(&()))
}

/// The paths of the fields that `change` sets and the status of `stored` lacks.
fn dropped<K: Stored>(change: &Value, stored: &K) -> Vec<String> {
    patch::missing(change, &json!(stored)["status"], &status_path::<K>())
}

fn sets_only(change: &Value, path: &str, dropped: &BTreeSet<String>) -> bool {
    let is_dropped =
        |(field, value): (&String, &Value)| sets_only(value, &format!("{path}.{field}"), dropped);
    dropped.contains(path)
        || change.as_object().is_some_and(|fields| !fields.is_empty() && fields.iter().all(is_dropped))
}
