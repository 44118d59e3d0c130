//! Publishes Kubernetes Events.
//!
//! Events are best effort and never delay an actor. The queue is bounded, and Events that do not fit are dropped and
//! counted. One task sends them slowly enough not to compete with the operator's work. The operator never reads Events.

use std::{collections::HashMap, fmt, sync::Arc, time::Duration};

use etcd_operator_api::conditions::{cut, qualify};
use etcd_operator_core::{condition::punctuate, reason::Reason, time::timeouts};
use k8s_openapi::api::core::v1::ObjectReference;
use kube::{
    Client, Resource,
    runtime::events::{Event, EventType, Recorder, Reporter},
};
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{sleep, timeout},
};

/// The reporting controller of each Event.
const CONTROLLER: &str = "etcd-operator";
/// The start of a large fleet queues a few Events for each cluster.
const QUEUE_SIZE: usize = 1_000;
/// At most 20 Events a second.
const MIN_INTERVAL: Duration = Duration::from_millis(50);
/// An Event that lands late does no harm.
const WRITE_TIMEOUT: Duration = timeouts::SLOW_WRITE;
/// Events sent through kube's recorders before these are replaced. A recorder keeps a 3 kB copy of each Event to
/// aggregate repeats, has no limit, and never shrinks.
const REMEMBERED: usize = 400;
/// The API server's limit.
const MAX_NOTE_BYTES: usize = 1_024;

/// Clones share one queue and one task, which stops when the last clone is dropped.
#[derive(Clone)]
pub struct Events {
    queue: mpsc::Sender<(Event, ObjectReference)>,
    dropped: Arc<dyn Fn() + Send + Sync>,
    /// Aborts the task when the last clone is dropped.
    _task: Arc<JoinSet<()>>,
}

impl fmt::Debug for Events {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Events({} free)", self.queue.capacity())
    }
}

impl Events {
    /// Starts the task that sends Events. `instance` is the name of this process's Pod or host.
    pub fn start(client: Client, instance: String) -> Self {
        Self::start_counting(client, instance, || {})
    }

    /// As [`Events::start`]. `dropped` is called for each Event that does not fit into the queue or cannot be written.
    pub fn start_counting(
        client: Client,
        instance: String,
        dropped: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        let client = super::for_slow_writes(&client);
        let reporter = Reporter { controller: CONTROLLER.to_owned(), instance: Some(instance) };
        let (queue, mut queued) = mpsc::channel::<(Event, ObjectReference)>(QUEUE_SIZE);
        let dropped: Arc<dyn Fn() + Send + Sync> = Arc::new(dropped);
        let failed = dropped.clone();
        let mut task = JoinSet::new();
        task.spawn(async move {
            loop {
                // A recorder takes an Event with another note for a repeat, and gives the old note the new time.
                let mut by_note = HashMap::new();
                for _ in 0..REMEMBERED {
                    let Some((event, object)) = queued.recv().await else { return };
                    etcd_operator_failpoints::delay("event").await;
                    let recorder = by_note
                        .entry(event.note.clone())
                        .or_insert_with(|| Recorder::new(client.clone(), reporter.clone()));
                    let outcome = timeout(WRITE_TIMEOUT, recorder.publish(&event, &object)).await;
                    if !matches!(outcome, Ok(Ok(()))) {
                        failed();
                        tracing::debug!(reason = event.reason, ?outcome, "cannot write an Event");
                    }
                    sleep(MIN_INTERVAL).await;
                }
            }
        });
        Self { queue, dropped, _task: Arc::new(task) }
    }

    /// Queues an Event on `object` and returns at once.
    ///
    /// `note` must not contain secrets. A note that is too long is truncated.
    pub fn publish<K: Resource<DynamicType = ()>>(
        &self,
        object: &K,
        reason: Reason,
        note: impl Into<String>,
    ) {
        self.publish_for(object.object_ref(&()), reason, note);
    }

    /// Like [`Events::publish`], for a caller that has only a reference to the object.
    pub fn publish_for(&self, object: ObjectReference, reason: Reason, note: impl Into<String>) {
        self.publish_related(object, reason, None, note.into());
    }

    /// Like [`Events::publish`], with a related object. Repeated Events are aggregated only if their note and their related
    /// object are the same.
    pub(crate) fn publish_related(
        &self,
        object: ObjectReference,
        reason: Reason,
        related: Option<ObjectReference>,
        note: String,
    ) {
        let type_ = if reason.is_warning() { EventType::Warning } else { EventType::Normal };
        let note = object.namespace.as_ref().map(|namespace| qualify(&note, namespace, "")).unwrap_or(note);
        let event = Event {
            type_,
            reason: reason.as_str().to_owned(),
            note: Some(cut(punctuate(&note), MAX_NOTE_BYTES)),
            // The API server requires an action.
            action: "Reconcile".to_owned(),
            secondary: related,
        };
        if self.queue.try_send((event, object)).is_err() {
            (self.dropped)();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use k8s_openapi::{api::core::v1::Pod, apimachinery::pkg::apis::meta::v1::ObjectMeta};

    use super::*;
    use crate::fake_api::{FakeApi, Fault};

    fn pod(name: &str) -> Pod {
        let metadata =
            ObjectMeta { namespace: Some("ns".into()), name: Some(name.into()), ..Default::default() };
        Pod { metadata, ..Default::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn an_event_names_its_object_its_reason_and_how_grave_it_is() {
        let api = FakeApi::default();
        let events = Events::start(api.client(), "pod-a".into());
        events.publish(&pod("p"), Reason::VolumeMissing, "the claim is gone. See `kubectl get pvc`");
        sleep(Duration::from_secs(1)).await;
        let sent = api.take_log().remove(0);
        assert_eq!(sent.path, "/apis/events.k8s.io/v1/namespaces/ns/events");
        assert_eq!(sent.body["reason"], "VolumeMissing");
        assert_eq!(sent.body["type"], "Warning");
        assert_eq!(sent.body["note"], "the claim is gone. See `kubectl get -n ns pvc`");
        assert_eq!(sent.body["regarding"]["name"], "p");
        assert_eq!(sent.body["reportingController"], "etcd-operator");
    }

    #[tokio::test(start_paused = true)]
    async fn what_repeats_is_counted_in_one_event() {
        let api = FakeApi::default();
        let events = Events::start(api.client(), "pod-a".into());
        for _ in 0..5 {
            events.publish(&pod("p"), Reason::ScalingDown, "shrinking");
        }
        sleep(Duration::from_secs(5)).await;
        let created = api.take_log().iter().filter(|r| r.method == http::Method::POST).count();
        assert_eq!(created, 1);
    }

    #[tokio::test(start_paused = true)]
    async fn an_event_with_another_note_is_no_repeat() {
        let api = FakeApi::default();
        let events = Events::start(api.client(), "pod-a".into());
        for note in ["preparing", "fencing", "preparing"] {
            events.publish(&pod("p"), Reason::RestoringInPlace, note);
        }
        sleep(Duration::from_secs(5)).await;
        let sent = api.take_log();
        let sent = Vec::from_iter(sent.iter().map(|r| (r.method.as_str(), r.body["note"].as_str().unwrap())));
        assert_eq!(sent, [("POST", "preparing"), ("POST", "fencing"), ("PATCH", "preparing")]);
    }

    #[tokio::test(start_paused = true)]
    async fn notes_that_keep_changing_cause_at_most_twenty_writes_a_second() {
        let api = FakeApi::default();
        let events = Events::start(api.client(), "pod-a".into());
        for n in 0..QUEUE_SIZE {
            events.publish(&pod("p"), Reason::ScalingDown, format!("note {n}"));
        }
        sleep(Duration::from_millis(9_990)).await;
        let writes = api.take_log().len();
        assert!((100..=200).contains(&writes), "{writes}");
    }

    #[tokio::test(start_paused = true)]
    async fn only_so_many_events_are_remembered() {
        let api = FakeApi::default();
        let events = Events::start(api.client(), "pod-a".into());
        for _ in 0..=REMEMBERED {
            events.publish(&pod("p"), Reason::ScalingDown, "shrinking");
        }
        sleep(Duration::from_secs(60)).await;
        let created = api.take_log().iter().filter(|r| r.method == http::Method::POST).count();
        assert_eq!(created, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn an_api_server_that_hangs_costs_events_and_no_time() {
        let api = FakeApi::default();
        api.faults(|_| Fault::Hang);
        let dropped = Arc::new(AtomicUsize::new(0));
        let count = dropped.clone();
        let events = Events::start_counting(api.client(), "pod-a".into(), move || {
            count.fetch_add(1, Ordering::Relaxed);
        });
        let began = tokio::time::Instant::now();
        for i in 0..3 * QUEUE_SIZE {
            events.publish(&pod(&format!("p{i}")), Reason::PodCreated, "made");
        }
        assert_eq!(began.elapsed(), Duration::ZERO);
        assert_eq!(dropped.load(Ordering::Relaxed), 2 * QUEUE_SIZE, "those that do not fit");
        sleep(WRITE_TIMEOUT + Duration::from_secs(1)).await;
        assert_eq!(dropped.load(Ordering::Relaxed), 2 * QUEUE_SIZE + 1, "and the first write");
    }
}
