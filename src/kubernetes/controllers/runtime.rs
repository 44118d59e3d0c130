//! The runtime of the controllers, for the kinds that have no actor. A [`Controller`] runs one task for each object, which
//! calls the kind's [`Reconciler`] until nothing is left to do. A task that panics is restarted with backoff, like an actor.

mod report;

use std::{
    collections::{BTreeMap, BTreeSet},
    future::Future,
    sync::{Arc, Mutex},
    time::Duration,
};

use etcd_operator_api::conditions;
use etcd_operator_core::{backoff::Backoff, ids::Uid, reason::Reason, reconcile::REPORT_AFTER, time::Time};
use etcd_operator_failpoints::Failpoint;
use futures::FutureExt as _;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{Resource as _, ResourceExt};
use report::Reporter;
use serde::Serialize;
use serde_json::Value;
use tokio::{
    sync::Notify,
    task::AbortHandle,
    time::{sleep, timeout},
};

use crate::{
    access::{
        reader::Reader,
        scope::Scope,
        writer::{Target, Writer},
    },
    cache::{Kind, Stored, Stores, WatchEvent},
    client::{error::ApiFailure, events::Events, patch::diff_of, supervisor::TaskSupervisor},
    util::lock,
};

/// Backoff after a failed reconcile.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), MAX_BACKOFF);
const MAX_BACKOFF: Duration = Duration::from_secs(300);

/// Returns the current time.
pub type Clock = Arc<dyn Fn() -> Time + Send + Sync>;

/// The dependencies of every reconciler.
#[derive(Clone)]
pub struct ControllerContext {
    /// The cache.
    pub stores: Stores,
    /// Live reads from the API server.
    pub reader: Reader,
    /// Writes to the API server.
    pub writer: Writer,
    /// Publishes Kubernetes Events.
    pub events: Events,
    /// The operator's image, which contains the snapshot agent.
    pub image: Option<String>,
    /// The wall time of the process's one clock. Reconcilers never read the system clock themselves.
    pub clock: Clock,
}

impl ControllerContext {
    pub(crate) fn now(&self) -> Time {
        (self.clock)()
    }

    pub(crate) async fn patch_status<K: Stored>(&self, object: &K, patch: Value) -> Result<(), ApiFailure> {
        self.writer.patch_status::<K>(Failpoint::OtherStatus, &Target::of(object)?, patch).await.map(drop)
    }

    /// Patches the object's status if it has changed, and publishes an Event if the Ready condition has changed. `before`
    /// are the current conditions.
    pub(crate) async fn update_status<K: Stored, S: Serialize>(
        &self,
        object: &K,
        old: Option<&S>,
        new: &S,
        before: &[Condition],
        reason: Reason,
        message: String,
    ) -> Result<(), ApiFailure> {
        let patch = diff_of(old, new).map_err(|error| ApiFailure::Other(error.to_string()))?;
        let Some(patch) = patch else { return Ok(()) };
        self.patch_status(object, patch).await?;
        let before = conditions::find(before, conditions::READY);
        if before.is_none_or(|before| before.reason != reason.as_str() || before.message != message) {
            let (namespace, name, kind) = (object.namespace(), object.name_any(), K::KIND);
            tracing::info!(namespace, name, ?kind, %reason, "{message}");
            self.events.publish(object, reason, message);
        }
        Ok(())
    }
}

/// Longest requeue delay of an object that waits for a point in time.
const MAX_REQUEUE: Duration = Duration::from_secs(3_600);

impl Requeue {
    /// Requeues at `due`, or after [`MAX_REQUEUE`] if that is sooner. A `due` in the past is ignored, because the object
    /// then waits for something else.
    pub(crate) fn at(due: Option<Time>, now: Time) -> Self {
        let time = due.map(|due| due.since(now)).filter(|time| !time.is_zero());
        Self::After(time.map_or(MAX_REQUEUE, |time| time.min(MAX_REQUEUE)))
    }
}

/// Reconciles the objects of one kind.
pub trait Reconciler: Send + Sync + 'static {
    /// The reconciled kind.
    type Object: Stored;

    /// The reconciler's dependencies.
    fn context(&self) -> &ControllerContext;

    /// The cache.
    fn stores(&self) -> &Stores {
        &self.context().stores
    }

    /// Decides from the object's current state, and takes one step.
    fn reconcile(&self, object: &Self::Object) -> impl Future<Output = Result<Requeue, ApiFailure>> + Send;

    /// Ends a [`Requeue::After`] early, for a change that no watch shows.
    fn changed(&self, _: &Self::Object) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }
}

/// When to reconcile an object again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Requeue {
    /// At once. The cache already shows this reconcile's write.
    Now,
    /// At the next watch event.
    OnChange,
    /// After this time, or at an earlier watch event. Resets the backoff.
    After(Duration),
    /// After the next backoff delay, whatever watch events arrive.
    Backoff,
    /// Nothing is left to do, and the task exits. A change of the object itself starts a new task.
    Never,
}

/// The controller of one kind: one task for each object, by UID. Dropping it aborts the tasks.
pub struct Controller<S> {
    reconciler: Arc<S>,
    scope: Arc<Scope>,
    tasks: Arc<Mutex<Tasks>>,
}

#[derive(Default)]
struct Tasks {
    by_uid: BTreeMap<Uid, Task>,
    by_topic: BTreeSet<(Topic, Uid)>,
}

/// What wakes a task, other than the objects that its object owns.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Topic {
    /// The namespace and name of its object.
    Object(String, String),
    /// The namespace and name of its cluster. An object that names no cluster may select any of its namespace.
    Cluster(String, Option<String>),
}

struct Task {
    topics: [Topic; 2],
    wake: Arc<Notify>,
    handle: AbortHandle,
}

impl Drop for Task {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

impl Tasks {
    fn insert(&mut self, uid: Uid, task: Task) {
        self.by_topic.extend(task.topics.iter().map(|topic| (topic.clone(), uid.clone())));
        self.by_uid.insert(uid, task);
    }

    fn remove(&mut self, uid: &Uid) {
        for topic in self.by_uid.remove(uid).iter().flat_map(|task| &task.topics) {
            self.by_topic.remove(&(topic.clone(), uid.clone()));
        }
    }

    fn wake(&self, topic: Topic) {
        let first = (topic, Uid::from(""));
        let uids = self.by_topic.range(&first..).take_while(|(topic, _)| *topic == first.0);
        uids.filter_map(|(_, uid)| self.by_uid.get(uid)).for_each(|task| task.wake.notify_one());
    }
}

impl<S: Reconciler> Controller<S> {
    /// A controller without tasks. Watch events start them.
    pub fn new(reconciler: S, scope: Scope) -> Self {
        Self { reconciler: Arc::new(reconciler), scope: Arc::new(scope), tasks: Arc::default() }
    }

    /// Wakes the tasks that the event concerns: a change of the object itself, of what it owns, of its cluster, or of a
    /// snapshot of that cluster.
    pub fn on_event(&mut self, event: &WatchEvent) {
        if event.kind == S::Object::KIND {
            return self.wake_or_spawn(&event.namespace, &event.name);
        }
        let tasks = lock(&self.tasks);
        if let Some(task) = event.owner_uid.as_ref().and_then(|uid| tasks.by_uid.get(uid)) {
            task.wake.notify_one();
        }
        if matches!(event.kind, Kind::Cluster | Kind::Snapshot) && event.cluster.is_some() {
            tasks.wake(Topic::Cluster(event.namespace.clone(), event.cluster.clone()));
        }
        if event.kind == Kind::Cluster {
            tasks.wake(Topic::Cluster(event.namespace.clone(), None));
        }
    }

    fn wake_or_spawn(&mut self, namespace: &str, name: &str) {
        let (mut tasks, object) = (lock(&self.tasks), Topic::Object(namespace.to_owned(), name.to_owned()));
        // The task of a deleted object exits when it wakes up.
        tasks.wake(object.clone());
        let Some(head) = self.reconciler.stores().head::<S::Object>(namespace, name) else { return };
        let uid = Uid::from(head.uid());
        if tasks.by_uid.contains_key(&uid) || !self.scope.is_of_shard(namespace, name, head.cluster()) {
            return;
        }
        let wake = Arc::new(Notify::new());
        let task = format!("controller of {} {namespace}/{name}", S::Object::kind(&()));
        let (reconciler, scope, all) =
            (self.reconciler.clone(), self.scope.clone(), Arc::downgrade(&self.tasks));
        let key = ObjectKey { namespace: namespace.to_owned(), name: name.to_owned(), uid: uid.clone() };
        let (supervisor, woken) = (reconciler.stores().supervisor(), wake.clone());
        let supervised = async move {
            loop {
                // Boxed, because at a start all tasks exist at once, and most end after one reconcile.
                let start = || Box::pin(run(&*reconciler, &scope, &key, &woken));
                supervisor.clone().run(TaskSupervisor::CONTROLLER, task.clone(), start).await;
                let Some(all) = all.upgrade() else { return };
                // Under the lock, so that an event either wakes this task or starts the next.
                let mut all = lock(&all);
                if woken.notified().now_or_never().is_none() {
                    return all.remove(&key.uid);
                }
            }
        };
        let handle = tokio::spawn(supervised).abort_handle();
        let cluster = Topic::Cluster(namespace.to_owned(), head.cluster().map(str::to_owned));
        tasks.insert(uid, Task { topics: [object, cluster], wake, handle });
    }
}

struct ObjectKey {
    namespace: String,
    name: String,
    uid: Uid,
}

/// Reconciles one object until nothing is left to do.
async fn run<S: Reconciler>(reconciler: &S, scope: &Scope, key: &ObjectKey, wake: &Notify) {
    let ObjectKey { namespace, name, uid } = key;
    let (mut backoff, mut reporter) = (BACKOFF, Reporter::new(reconciler.context(), uid));
    let find = || {
        let found = reconciler.stores().get::<S::Object>(namespace, name);
        found.filter(|s| s.uid().is_some_and(|now| now == uid.as_str()))
    };
    loop {
        let Some(object) = find() else { return };
        // The garbage collector deletes what the object owns.
        if object.meta().deletion_timestamp.is_some() {
            return;
        }
        // If the cluster is not selected, a change of its labels wakes this task.
        let result = if scope.has(&*object) {
            match reconciler.reconcile(&object).await {
                Ok(requeue @ (Requeue::Never | Requeue::After(_))) => {
                    reporter.refresh(&*object).await.map(|()| requeue)
                }
                other => other,
            }
        } else {
            Ok(Requeue::OnChange)
        };
        match &result {
            Ok(_) => reporter.succeeded(),
            Err(failure) => {
                reporter.failed(failure);
                reporter.report(&*object).await;
            }
        }
        match result {
            Ok(Requeue::Never) => return,
            Ok(Requeue::Now) => {}
            Ok(Requeue::After(time)) => {
                backoff = BACKOFF;
                tokio::select! {
                    _ = timeout(time, wake.notified()) => {}
                    () = reconciler.changed(&object) => {}
                }
            }
            Ok(Requeue::OnChange) => wake.notified().await,
            // The cache is about to show the other write. If it does not, the write is refused for another reason.
            Err(ApiFailure::Conflict(_) | ApiFailure::NotFound) => {
                let _ = timeout(REPORT_AFTER, wake.notified()).await;
            }
            Ok(Requeue::Backoff) | Err(_) => {
                let mut delay = backoff.next_delay();
                if let Err(failure) = result {
                    let kind = S::Object::KIND;
                    tracing::warn!(namespace, name, ?kind, %failure, "a reconcile failed. Retrying with backoff");
                    if failure.retry_after() > delay {
                        // Keep doubling from the delay that the API server asked for.
                        delay = failure.retry_after();
                        backoff = Backoff::new(delay.saturating_mul(2), MAX_BACKOFF);
                    }
                }
                sleep(delay.min(REPORT_AFTER)).await;
                // Report the failure without waiting for the end of a long backoff.
                if delay > REPORT_AFTER {
                    if let Some(object) = find() {
                        reporter.report(&*object).await;
                    }
                    sleep(delay - REPORT_AFTER).await;
                }
            }
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
