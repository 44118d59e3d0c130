//! Asks the API server whether it would admit a member's next Pod, while the present one still runs.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use etcd_operator_core::{
    api::{ActionResult, Outcome},
    ids::{MemberName, Uid},
    time::timeouts,
};
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::{LimitRange, Pod, PodSpec, ResourceQuota};
use tokio::time::Instant;

use super::{Kubernetes, has_uid};
use crate::{
    client::error::ApiFailure,
    convert::resource_quota::{self, Restart},
    ports::MemberKey,
    resources::pre_stop,
    util::lock,
};

/// Longer than from a dry run until the next Pod exists, with a grace period of 30 s.
const RESERVED_FOR: Duration = Duration::from_secs(60);
/// The same while the dry run, the eviction and the create may each be slow.
const RESERVED_FOR_SLOW_WRITES: Duration =
    RESERVED_FOR.saturating_add(timeouts::SLOW_WRITE.saturating_mul(3));

/// The restarts that have passed a dry run, or are in one, by the member's UID. One edit of many clusters must not promise the
/// same room in a ResourceQuota to each.
#[derive(Default)]
pub(super) struct Reservations(Mutex<BTreeMap<Uid, Arc<Reservation>>>);

struct Reservation {
    member: MemberKey,
    running: Uid,
    next: Option<PodSpec>,
    at: Instant,
}

impl Reservations {
    /// Returns those of the other clusters in the namespace. Within a cluster, the guard orders restarts.
    fn add(&self, own: Reservation, slow_writes: bool) -> Vec<Arc<Reservation>> {
        let mut all = lock(&self.0);
        let time = if slow_writes { RESERVED_FOR_SLOW_WRITES } else { RESERVED_FOR };
        all.retain(|_, other| other.at.elapsed() < time);
        let cluster = &own.member.cluster;
        let competes = |other: &&Arc<Reservation>| {
            other.member.cluster.namespace == cluster.namespace && other.member.cluster.uid != cluster.uid
        };
        let others = all.values().filter(competes).cloned().collect();
        all.insert(own.member.uid.clone(), Arc::new(own));
        others
    }
}

impl Kubernetes {
    /// Done if `next` could be created once the Pod `running` and those of `leaving` are gone. Otherwise the refusal.
    pub(super) async fn dry_run_pod(
        &self,
        key: &MemberKey,
        running: Uid,
        next: &Pod,
        leaving: &[MemberName],
    ) -> ActionResult {
        let own = Reservation { member: key.clone(), running, next: next.spec.clone(), at: Instant::now() };
        let others = self.0.reservations.add(own, self.0.writer.ownership().has_slow_writes());
        let dry_run = |pod: Pod| async move { self.0.writer.dry_run(&pod).await.map(drop) };
        let verdict = match pre_stop::or_without(next, dry_run).await {
            Ok(()) if others.is_empty() => Ok(None),
            Ok(()) => match self.exceeded_quota(key, next, leaving, &others, "").await {
                Err(ApiFailure::Forbidden(_)) => Ok(None),
                verdict => verdict,
            },
            // Quotas come last in admission, so nothing else objects to the Pod.
            Err(ApiFailure::Forbidden(refusal)) if resource_quota::named_in(&refusal).is_some() => {
                match self.exceeded_quota(key, next, leaving, &others, &refusal).await {
                    Err(ApiFailure::Forbidden(why)) => Ok(Some(format!("{refusal}. {why}"))),
                    verdict => verdict,
                }
            }
            Err(ApiFailure::Ambiguous(why)) if why.contains("failed calling webhook") => Ok(Some(why)),
            Err(failure) => Err(failure),
        };
        if verdict != Ok(None) {
            lock(&self.0.reservations.0).remove(&key.uid);
        }
        verdict?.map_or(Ok(Outcome::Done), |why| Err(ApiFailure::Forbidden(why)))
    }

    async fn exceeded_quota(
        &self,
        key: &MemberKey,
        next: &Pod,
        leaving: &[MemberName],
        others: &[Arc<Reservation>],
        refusal: &str,
    ) -> Result<Option<String>, ApiFailure> {
        let (reader, namespace) = (&self.0.reader, &key.cluster.namespace);
        let mut quotas = reader.list_all::<ResourceQuota>(namespace).await?;
        quotas.extend(resource_quota::named_in(refusal));
        if quotas.is_empty() {
            return Ok(None);
        }
        let reads: Vec<_> = leaving.iter().map(|name| reader.whole_pod(namespace, name.as_str())).collect();
        let other_reads: Vec<_> =
            others.iter().map(|other| reader.whole_pod(namespace, other.member.name.as_str())).collect();
        let (ranges, running, leaving, other_pods) = tokio::try_join!(
            reader.list_all::<LimitRange>(namespace),
            reader.whole_pod(namespace, key.name.as_str()),
            try_join_all(reads),
            try_join_all(other_reads),
        )?;
        let mut restarts =
            Vec::from_iter(leaving.iter().map(|pod| Restart { running: spec(pod.as_ref()), next: None }));
        for (other, pod) in others.iter().zip(&other_pods) {
            // A new Pod is counted already.
            if pod.as_ref().is_none_or(|pod| has_uid(pod, &other.running)) {
                restarts.push(Restart { running: spec(pod.as_ref()), next: other.next.as_ref() });
            }
        }
        let own = Restart { running: spec(running.as_ref()), next: next.spec.as_ref() };
        Ok(resource_quota::exceeded(&quotas, &ranges, &own, &restarts, refusal))
    }
}

fn spec(pod: Option<&Pod>) -> Option<&PodSpec> {
    pod?.spec.as_ref()
}
