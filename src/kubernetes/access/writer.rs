//! The one path for every write to the API server.
//!
//! A write is sent only if this process holds the Lease of the cluster's shard for longer than the call may take. It is sent
//! once, with a timeout and a precondition on the object's version. Nothing is retried here. After a slow write, the next ones get
//! a [longer timeout](crate::leader::slow_writes).

use std::{fmt::Debug, future::Future};

use etcd_operator_api::{EtcdMember, labels::MEMBER_FINALIZER};
use etcd_operator_core::time::timeouts;
use etcd_operator_failpoints::{self as failpoints, Failpoint};
use k8s_openapi::{
    NamespaceResourceScope,
    api::core::v1::{Pod, Secret},
};
use kube::{
    Api, Client, Resource,
    api::{DeleteParams, EvictParams, Patch, PatchParams, PostParams, Preconditions, PropagationPolicy},
};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use crate::{
    cache::{Stored, Stores},
    client::{
        error::{ApiFailure, Call},
        for_slow_writes,
        limit::{CallLimiter, CallPermit},
    },
    leader::{lease::Ownership, ownership::WriteTimeout, slow_writes::SLOW},
};

/// The result of a create.
#[derive(Debug, Clone, PartialEq)]
pub enum Created<T> {
    /// The object as the API server stored it.
    New(T),
    /// An object with that name exists. The caller must check by UID whether it is the operator's.
    Exists,
}

/// The result of a delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Deleted {
    /// The API server accepted the request. Finalizers and a grace period may still hold the object.
    Requested,
    /// The object was already gone.
    Gone,
}

/// An object in the version that was read. A write fails if the object has changed or was replaced since.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its UID.
    pub uid: String,
    /// Its resourceVersion.
    pub resource_version: String,
}

impl Target {
    /// The object as it was read.
    ///
    /// # Errors
    /// If the object lacks a namespace, name, UID or resourceVersion, so did not come from the API server.
    pub fn of<K: Resource>(object: &K) -> Result<Self, ApiFailure> {
        let meta = object.meta();
        match (&meta.namespace, &meta.name, &meta.uid, &meta.resource_version) {
            (Some(namespace), Some(name), Some(uid), Some(resource_version)) => Ok(Self {
                namespace: namespace.clone(),
                name: name.clone(),
                uid: uid.clone(),
                resource_version: resource_version.clone(),
            }),
            _ => Err(ApiFailure::Other(format!(
                "object {:?} was never read from the API server, so it cannot be written to",
                meta.name
            ))),
        }
    }
}

/// Writes for the clusters of one shard, during one term as its leader.
#[derive(Debug, Clone)]
pub struct Writer {
    client: DebugClient,
    ownership: Ownership,
    calls: CallLimiter,
    stores: Option<Stores>,
}

/// kube's client does not implement `Debug`.
#[derive(Clone)]
struct DebugClient(Client);

impl Debug for DebugClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Client")
    }
}

impl Writer {
    /// A writer that works while `ownership` is valid. Each write waits for a slot in `calls`.
    pub fn new(client: Client, ownership: Ownership, calls: CallLimiter) -> Self {
        Self { client: DebugClient(client), ownership, calls, stores: None }
    }

    /// Stores the response to each write in this cache, so that the next decision sees it without waiting for the watch.
    #[must_use]
    pub fn with_cache(self, stores: Stores) -> Self {
        Self { stores: Some(stores), ..self }
    }

    /// The Lease ownership that this writer is bound to.
    pub fn ownership(&self) -> &Ownership {
        &self.ownership
    }

    /// POST of an object.
    ///
    /// # Errors
    /// For all writes: [`ApiFailure::NotOwner`] if nothing was sent because the Lease is not held, [`ApiFailure::Ambiguous`]
    /// if the write may have been applied.
    pub async fn create<K: Stored + Serialize>(
        &self,
        failpoint: Failpoint,
        object: &K,
    ) -> Result<Created<K>, ApiFailure> {
        let Some(namespace) = &object.meta().namespace else {
            return Err(ApiFailure::Other(format!("{} without a namespace", K::kind(&()))));
        };
        // Boxed, so that the future has no room for a second object.
        let labelled = self.stores.as_ref().and_then(|stores| stores.with_shard_label(object)).map(Box::new);
        let object = labelled.as_deref().unwrap_or(object);
        let create = |api: Api<K>| async move { api.create(&PostParams::default(), object).await };
        match self.change(failpoint, namespace, create).await {
            Ok(created) => Ok(Created::New(created)),
            Err(ApiFailure::AlreadyExists) => Ok(Created::Exists),
            Err(failure) => Err(failure),
        }
    }

    /// The object as the API server would create it. None if only its name is taken, which is checked after admission.
    pub(crate) async fn dry_run<K: Stored + Serialize>(&self, object: &K) -> Result<Option<K>, ApiFailure> {
        let namespace = object.meta().namespace.as_deref().unwrap_or_default();
        let labelled = self.stores.as_ref().and_then(|stores| stores.with_shard_label(object)).map(Box::new);
        let params = PostParams { dry_run: true, ..PostParams::default() };
        let create =
            |api: Api<K>| async move { api.create(&params, labelled.as_deref().unwrap_or(object)).await };
        // It changes nothing, so the Lease need not outlast it.
        match self.call(self.calls.acquire().await?, true, namespace, create).await {
            Ok(admitted) => Ok(Some(admitted)),
            Err(ApiFailure::AlreadyExists) => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    /// PATCH of an object: a merge patch, from [`crate::client::patch`] or [`crate::resources::owned`].
    ///
    /// # Errors
    /// See [`Writer::create`].
    pub async fn patch<K: Stored>(
        &self,
        failpoint: Failpoint,
        target: &Target,
        patch: Value,
    ) -> Result<K, ApiFailure> {
        let patch = guarded(target, patch)?;
        let request = |api: Api<K>| async move {
            api.patch(&target.name, &PatchParams::default(), &Patch::Merge(patch)).await
        };
        self.change(failpoint, &target.namespace, request).await
    }

    /// PATCH of an object's status. `status` is the merge patch of the status alone, from [`crate::client::patch::diff_of`].
    ///
    /// # Errors
    /// See [`Writer::create`].
    pub async fn patch_status<K: Stored>(
        &self,
        failpoint: Failpoint,
        target: &Target,
        status: Value,
    ) -> Result<K, ApiFailure> {
        let patch = guarded(target, json!({ "status": status }))?;
        let request = |api: Api<K>| async move {
            api.patch_status(&target.name, &PatchParams::default(), &Patch::Merge(patch)).await
        };
        self.change(failpoint, &target.namespace, request).await
    }

    /// The object as this patch of its status would leave it, whatever its version is by now.
    pub(crate) async fn dry_run_status<K: Stored>(
        &self,
        target: &Target,
        status: &Value,
    ) -> Result<K, ApiFailure> {
        let (params, patch) = (PatchParams::default().dry_run(), Patch::Merge(json!({ "status": status })));
        let request = |api: Api<K>| async move { api.patch_status(&target.name, &params, &patch).await };
        self.call(self.calls.acquire().await?, true, &target.namespace, request).await
    }

    /// DELETE of an object in exactly this version. Finalizers and a grace period may keep it for a while.
    ///
    /// # Errors
    /// See [`Writer::create`].
    pub async fn delete<K: Stored>(
        &self,
        failpoint: Failpoint,
        target: &Target,
    ) -> Result<Deleted, ApiFailure> {
        self.delete_within::<K>(failpoint, target, None).await
    }

    /// DELETE with another grace period. With 0 a Pod is removed although its containers may still run, so never use that
    /// for a member's Pod.
    pub(crate) async fn delete_within<K: Stored>(
        &self,
        failpoint: Failpoint,
        target: &Target,
        grace_period_seconds: Option<u32>,
    ) -> Result<Deleted, ApiFailure> {
        let params = DeleteParams {
            grace_period_seconds,
            propagation_policy: Some(PropagationPolicy::Background),
            preconditions: Some(Preconditions {
                uid: Some(target.uid.clone()),
                resource_version: Some(target.resource_version.clone()),
            }),
            ..DeleteParams::default()
        };
        let sent = Instant::now();
        let delete = |api: Api<K>| async move { api.delete(&target.name, &params).await };
        match self.send(failpoint, &target.namespace, delete).await {
            Ok(answer) => {
                if let Some(stores) = &self.stores {
                    answer.map_left(|object| stores.record_write(object, sent)).map_right(|_| {
                        stores.record_delete::<K>(&target.namespace, &target.name, &target.uid)
                    });
                }
                Ok(Deleted::Requested)
            }
            Err(ApiFailure::NotFound) => Ok(Deleted::Gone),
            Err(failure) => Err(failure),
        }
    }

    /// POST of a Secret, or PATCH of its data if `target` is there.
    ///
    /// # Errors
    /// See [`Writer::create`].
    pub async fn put_secret(
        &self,
        target: Option<&Target>,
        secret: &Secret,
    ) -> Result<Created<Secret>, ApiFailure> {
        let namespace = secret.metadata.namespace.as_deref().unwrap_or_default();
        let create = |api: Api<Secret>| async move { api.create(&PostParams::default(), secret).await };
        let answer = match target {
            None => self.send(Failpoint::PutSecret, namespace, create).await,
            Some(target) => self.patch_secret(target, json!({ "data": secret.data })).await,
        };
        match answer {
            Ok(stored) => Ok(Created::New(stored)),
            Err(ApiFailure::AlreadyExists) => Ok(Created::Exists),
            Err(failure) => Err(failure),
        }
    }

    /// PATCH of a Secret.
    pub(crate) async fn patch_secret(&self, target: &Target, patch: Value) -> Result<Secret, ApiFailure> {
        let patch = Patch::Merge(guarded(target, patch)?);
        let request =
            |api: Api<Secret>| async move { api.patch(&target.name, &PatchParams::default(), &patch).await };
        self.send(Failpoint::PutSecret, &target.namespace, request).await
    }

    /// DELETE of a client's Secret.
    pub(crate) async fn delete_secret(&self, target: &Target) -> Result<(), ApiFailure> {
        let same = Preconditions { uid: Some(target.uid.clone()), resource_version: None };
        let params = DeleteParams::default().preconditions(same);
        let delete = |api: Api<Secret>| async move { api.delete(&target.name, &params).await };
        match self.send(Failpoint::DeleteClient, &target.namespace, delete).await {
            Ok(_) | Err(ApiFailure::NotFound) => Ok(()),
            Err(failure) => Err(failure),
        }
    }

    /// Removes the operator's finalizer from an EtcdMember. A merge patch replaces the whole list, so a concurrent change to
    /// the finalizers makes this a Conflict.
    ///
    /// # Errors
    /// See [`Writer::create`].
    pub async fn release_member(&self, member: &EtcdMember) -> Result<Deleted, ApiFailure> {
        let finalizers = member.metadata.finalizers.clone().unwrap_or_default();
        let kept: Vec<_> = finalizers.iter().filter(|f| *f != MEMBER_FINALIZER).collect();
        if kept.len() == finalizers.len() {
            return Ok(Deleted::Requested);
        }
        let patch = json!({ "metadata": { "finalizers": kept } });
        match self.patch::<EtcdMember>(Failpoint::ReleaseMember, &Target::of(member)?, patch).await {
            Ok(_) => Ok(Deleted::Requested),
            Err(ApiFailure::NotFound) => Ok(Deleted::Gone),
            Err(failure) => Err(failure),
        }
    }

    /// Evicts the Pod with exactly this UID. `grace` replaces its grace period, in seconds.
    ///
    /// # Errors
    /// See [`Writer::create`]. [`ApiFailure::Throttled`] (429) while the PDB allows no disruption.
    pub async fn evict_pod(&self, target: &Target, grace: Option<u32>) -> Result<Deleted, ApiFailure> {
        let preconditions = Some(Preconditions { uid: Some(target.uid.clone()), resource_version: None });
        let options = DeleteParams { preconditions, grace_period_seconds: grace, ..DeleteParams::default() };
        let params = EvictParams { delete_options: Some(options), ..EvictParams::default() };
        let evict = |api: Api<Pod>| async move { api.evict(&target.name, &params).await };
        match self.send(Failpoint::EvictPod, &target.namespace, evict).await {
            Ok(_) => Ok(Deleted::Requested),
            Err(ApiFailure::NotFound) => Ok(Deleted::Gone),
            Err(failure) => Err(crate::client::error::of_eviction(failure, &target.namespace)),
        }
    }

    /// Sends a write whose response is the updated object, and stores that in the cache.
    async fn change<K: Stored, F: Future<Output = Result<K, kube::Error>>>(
        &self,
        failpoint: Failpoint,
        namespace: &str,
        request: impl FnOnce(Api<K>) -> F,
    ) -> Result<K, ApiFailure> {
        let sent = Instant::now();
        let object = self.send(failpoint, namespace, request).await?;
        if let Some(stores) = &self.stores {
            stores.record_write(object.clone(), sent);
        }
        Ok(object)
    }

    /// Sends one write. The Lease is checked after the wait for a slot.
    async fn send<K: Namespaced, T, F: Future<Output = Result<T, kube::Error>>>(
        &self,
        failpoint: Failpoint,
        namespace: &str,
        request: impl FnOnce(Api<K>) -> F,
    ) -> Result<T, ApiFailure> {
        let permit = self.calls.acquire().await?;
        let timeout = self.ownership.begin_write().ok_or(ApiFailure::NotOwner)?;
        let _sent = failpoints::before(failpoint).await;
        let answer = self.call(permit, timeout != WriteTimeout::Usual, namespace, request).await;
        if !matches!(answer, Err(ApiFailure::Ambiguous(_))) {
            self.ownership.end_write(timeout);
        }
        if answer.is_ok() && failpoints::after(failpoint) {
            return Err(ApiFailure::Ambiguous("the reply was lost by a failpoint".into()));
        }
        if let Err(failure) = &answer {
            tracing::debug!(effect = failpoint.name(), %failure, "a write failed");
        }
        answer
    }

    /// Makes the call with the usual or the long timeout, and notices if it is slow.
    async fn call<K: Namespaced, T, F: Future<Output = Result<T, kube::Error>>>(
        &self,
        permit: CallPermit,
        is_long: bool,
        namespace: &str,
        request: impl FnOnce(Api<K>) -> F,
    ) -> Result<T, ApiFailure> {
        let client = if is_long { for_slow_writes(&self.client.0) } else { self.client.0.clone() };
        // Boxed, so that only a write with a slot needs memory for its call. In a fleet, thousands may be waiting.
        let mut answer = Box::pin(permit.run_within(
            timeouts::write(is_long),
            Call::Write,
            request(Api::namespaced(client, namespace)),
        ));
        if let Ok(answer) = timeout(SLOW, &mut answer).await {
            return answer;
        }
        self.ownership.expect_slow_writes();
        answer.await
    }
}

/// A kind whose objects are in namespaces.
trait Namespaced: Resource<DynamicType = (), Scope = NamespaceResourceScope> {}

impl<K: Resource<DynamicType = (), Scope = NamespaceResourceScope>> Namespaced for K {}

/// Adds the resourceVersion that was read. The API server then refuses the patch if the object has changed or was recreated,
/// because versions never repeat. The UID is left out: the API server would report a wrong UID as Invalid, not as Conflict.
fn guarded(target: &Target, mut patch: Value) -> Result<Value, ApiFailure> {
    let Value::Object(body) = &mut patch else {
        return Err(ApiFailure::Other("a patch must be a JSON object".into()));
    };
    let metadata = body.entry("metadata").or_insert_with(|| json!({}));
    metadata["resourceVersion"] = json!(target.resource_version);
    Ok(patch)
}

#[cfg(test)]
mod tests;
