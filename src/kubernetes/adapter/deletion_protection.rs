//! Checks whether the API server enforces `spec.deletionProtection`, with one metadata watch for admission policies and one
//! for their bindings. The watches start with the first cluster that sets the field, and nothing waits for them.

use std::{
    collections::BTreeMap,
    mem,
    sync::{Arc, Mutex, OnceLock, PoisonError},
};

use etcd_operator_api::{EtcdCluster, labels};
use etcd_operator_core::view::Presence;
use futures::{StreamExt as _, pin_mut};
use k8s_openapi::api::admissionregistration::v1::{
    ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding,
};
use kube::{
    Api, Client, Resource, ResourceExt as _,
    core::PartialObjectMeta,
    runtime::watcher::{self, Event, watcher},
};
use tokio::task::JoinSet;

use crate::{
    cache::{Stores, WATCH_BACKOFF, is_list_refused, retry_delay},
    client::{WATCH_SECONDS, supervisor::TaskSupervisor},
    ports::ClusterKey,
};

const NOT_INSTALLED: &str = "deletionProtection is not enforced, because one of its ValidatingAdmissionPolicies or bindings is missing. Install the chart with deletionProtection.enabled, or apply deploy/kustomize/deletion-protection";
const NOT_SERVED: &str = "deletionProtection is not enforced, because the API server has no ValidatingAdmissionPolicies. They need Kubernetes 1.30";
const FORBIDDEN: &str = "deletionProtection may not be enforced: the operator has no right to list and watch ValidatingAdmissionPolicies and their bindings. Apply the roles of this release and deploy/kustomize/deletion-protection";

/// The value of the label [`labels::PROTECTS`], by the name of the object.
type ProtectsLabels = BTreeMap<String, String>;

/// The result of the watches of policies and of bindings, or the warning why a watch fails. None until the first answer.
type Answers = [Option<Result<ProtectsLabels, &'static str>>; 2];

/// Dropping it stops the watches.
#[derive(Default)]
pub(super) struct DeletionProtection {
    answers: Arc<Mutex<Answers>>,
    watches: OnceLock<JoinSet<()>>,
}

impl DeletionProtection {
    /// Starts the watches, if this is the first cluster that sets `deletionProtection`.
    pub(super) fn subscribe(&self, cluster: &EtcdCluster, client: &Client, stores: &Stores) {
        if !cluster.spec.is_deletion_protected() {
            return;
        }
        self.watches.get_or_init(|| {
            let watch = |at| Watch { answers: self.answers.clone(), at, stores: stores.clone() };
            let mut watches = JoinSet::new();
            watches.spawn(watch(0).supervised::<ValidatingAdmissionPolicy>(client.clone()));
            watches.spawn(watch(1).supervised::<ValidatingAdmissionPolicyBinding>(client.clone()));
            watches
        });
    }

    /// The warning for a cluster whose `deletionProtection` is not enforced.
    pub(super) fn warning(&self, cluster: &EtcdCluster) -> Presence<&'static str> {
        if !cluster.spec.is_deletion_protected() {
            return Presence::Absent;
        }
        match &*self.answers.lock().unwrap_or_else(PoisonError::into_inner) {
            [Some(Err(warning)), _] | [_, Some(Err(warning))] => Presence::Present(*warning),
            [Some(Ok(policies)), Some(Ok(bindings))] => {
                let is_bound = |what: &&str| {
                    policies.iter().any(|(name, protects)| protects == what && bindings.contains_key(name))
                };
                let is_enforced = labels::PROTECTS_VALUES.iter().all(is_bound);
                if is_enforced { Presence::Absent } else { Presence::Present(NOT_INSTALLED) }
            }
            _ => Presence::Unknown,
        }
    }
}

/// ValidatingAdmissionPolicy or its binding.
trait WatchedKind: Resource<DynamicType = ()> + Clone + std::fmt::Debug + Send + 'static {}
impl WatchedKind for ValidatingAdmissionPolicy {}
impl WatchedKind for ValidatingAdmissionPolicyBinding {}

#[derive(Clone)]
struct Watch {
    answers: Arc<Mutex<Answers>>,
    /// This watch's index in the answers.
    at: usize,
    stores: Stores,
}

impl Watch {
    async fn supervised<K: WatchedKind>(self, client: Client) {
        let task = format!("watch of {}", K::plural(&()));
        let start = || self.clone().run::<K>(client.clone());
        self.stores.supervisor().run(TaskSupervisor::CACHE, task, start).await;
    }

    async fn run<K: WatchedKind>(self, client: Client) {
        let config = watcher::Config::default().timeout(WATCH_SECONDS).labels(labels::PROTECTS);
        let events = watcher(Api::<PartialObjectMeta<K>>::all(client), config);
        pin_mut!(events);
        let entry = |object: PartialObjectMeta<K>| {
            (object.name_any(), object.labels().get(labels::PROTECTS).cloned().unwrap_or_default())
        };
        let (mut found, mut backoff) = (ProtectsLabels::new(), WATCH_BACKOFF);
        while let Some(event) = events.next().await {
            match event {
                Ok(Event::Init) => {
                    found.clear();
                    continue;
                }
                Ok(Event::InitApply(object)) => {
                    found.extend([entry(object)]);
                    continue;
                }
                Ok(Event::InitDone) => backoff = WATCH_BACKOFF,
                Ok(Event::Apply(object)) => found.extend([entry(object)]),
                Ok(Event::Delete(object)) => drop(found.remove(&object.name_any())),
                Err(error) => {
                    if is_list_refused(&error, 404) {
                        self.answer(Err(NOT_SERVED));
                    } else if is_list_refused(&error, 403) {
                        self.answer(Err(FORBIDDEN));
                    } else {
                        tracing::warn!(kind = %K::kind(&()), %error, "a watch failed and is retried");
                    }
                    tokio::time::sleep(retry_delay(&mut backoff, &error)).await;
                    continue;
                }
            }
            self.answer(Ok(found.clone()));
        }
    }

    /// Stores the answer. If it has changed, wakes the clusters that set the field.
    fn answer(&self, answer: Result<ProtectsLabels, &'static str>) {
        let answer = Some(answer);
        let mut answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        if answers.get_mut(self.at).is_none_or(|last| mem::replace(last, answer.clone()) == answer) {
            return;
        }
        drop(answers);
        for cluster in self.stores.all::<EtcdCluster>().filter(|c| c.spec.is_deletion_protected()) {
            self.stores.notify(&ClusterKey {
                namespace: cluster.namespace().unwrap_or_default(),
                name: cluster.name_any(),
                uid: cluster.uid().unwrap_or_default().into(),
            });
        }
    }
}
