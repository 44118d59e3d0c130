//! The status updates that the runtime makes for every kind: it reports refused writes, and keeps `observedGeneration` of a
//! finished object current.

use etcd_operator_api::{conditions, readiness::Readiness};
use etcd_operator_core::{ids::Uid, reason::Reason, reconcile::Refusal, time::Time};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt as _;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::ControllerContext;
use crate::{
    cache::{Kind, Stored},
    client::{error::ApiFailure, patch::diff_of},
    convert::time::to_api,
};

/// What the statuses of all kinds have in common.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct CommonStatus {
    phase: Option<String>,
    observed_generation: Option<i64>,
    conditions: Vec<Condition>,
}

impl CommonStatus {
    fn of(object: &impl Serialize) -> Self {
        let status =
            serde_json::to_value(object).ok().and_then(|mut object| Some(object.get_mut("status")?.take()));
        status.and_then(|status| serde_json::from_value(status).ok()).unwrap_or_default()
    }

    fn is_finished(&self) -> bool {
        matches!(self.phase.as_deref(), Some("Complete" | "Failed"))
    }
}

/// Reports on one object.
pub(super) struct Reporter<'a> {
    context: &'a ControllerContext,
    uid: &'a Uid,
    refusal: Refusal,
    began: Instant,
}

impl Drop for Reporter<'_> {
    fn drop(&mut self) {
        self.context.stores.set_refusal(self.uid, None);
    }
}

/// Whether an actor writes the status of this kind.
fn has_actor<K: Stored>() -> bool {
    matches!(K::KIND, Kind::Cluster | Kind::Member)
}

impl<'a> Reporter<'a> {
    pub(super) fn new(context: &'a ControllerContext, uid: &'a Uid) -> Self {
        Self { context, uid, refusal: Refusal::default(), began: Instant::now() }
    }

    pub(super) fn succeeded(&mut self) {
        self.refusal.clear();
        self.context.stores.set_refusal(self.uid, None);
    }

    /// A monotonic time, so that a step of the wall clock reports nothing.
    fn now(&self) -> Time {
        Time(0) + self.began.elapsed()
    }

    pub(super) fn failed(&mut self, failure: &ApiFailure) {
        self.refusal.failed(failure, self.now());
    }

    /// Reports the failures once they have lasted.
    pub(super) async fn report<K: Stored>(&mut self, object: &K) {
        let Some(message) = self.refusal.message(self.now()).map(str::to_owned) else { return };
        // An Event too, because the refused write may be the status write.
        if let Some(message) = self.refusal.take_unpublished(self.now()) {
            self.context.events.publish(object, Reason::ObjectRefused, message);
        }
        if has_actor::<K>() {
            let cluster = object.namespace().zip(object.cluster_name().map(str::to_owned));
            self.context.stores.set_refusal(self.uid, cluster.map(|cluster| (cluster, message)));
        } else if let Err(failure) = self.write(object, &CommonStatus::of(object), Some(&message)).await {
            tracing::debug!(%failure, "cannot report a refused write");
        }
    }

    /// No reconciler writes the status of a finished object, but the spec can still be edited.
    pub(super) async fn refresh<K: Stored>(&self, object: &K) -> Result<(), ApiFailure> {
        if has_actor::<K>() {
            return Ok(());
        }
        let status = CommonStatus::of(object);
        // An object that an earlier release or the Go operator has finished stays as it is.
        if status.is_finished() && status.observed_generation.is_some() {
            self.write(object, &status, None).await?;
        }
        Ok(())
    }

    async fn write<K: Stored>(
        &self,
        object: &K,
        before: &CommonStatus,
        refused: Option<&str>,
    ) -> Result<(), ApiFailure> {
        let (mut status, generation, now) =
            (before.clone(), object.meta().generation, &to_api(self.context.now()));
        let CommonStatus { conditions, observed_generation, .. } = &mut status;
        if let Some(message) = refused.filter(|_| !before.is_finished()) {
            let reason = Reason::ObjectRefused;
            conditions::upsert(conditions, conditions::READY, false.into(), reason, message, generation, now);
        }
        let readiness = Readiness { conditions, observed_generation, generation, now };
        match refused.filter(|_| before.is_finished()) {
            Some(message) => readiness.still_trying(message),
            None => readiness.follow_ready(before.phase.as_deref() == Some("Failed")),
        }
        let patch = diff_of(Some(before), &status).map_err(|error| ApiFailure::Other(error.to_string()))?;
        let Some(patch) = patch else { return Ok(()) };
        self.context.patch_status(object, patch).await
    }
}
