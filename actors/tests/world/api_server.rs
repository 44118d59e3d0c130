//! The Kubernetes crate's fake API server, with what a running operator needs: generations, graceful deletion, evictions,
//! and watches that may lag. `tests/fields` uses it too.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use http::{Method, Request, Response};
use k8s_openapi::jiff::Timestamp;
use kube::client::Body;
use serde_json::{Value, json};
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until, timeout},
};

use super::{
    fake_api::{Admission, FakeApi},
    shared::Shared,
};

/// Less than the timeout that the operator asks for.
const WATCH_TIME: Duration = Duration::from_secs(45);

/// By path.
pub(crate) type Objects = BTreeMap<String, Arc<Value>>;

/// An object as a write left it.
#[derive(Clone)]
pub(crate) struct Change {
    pub(crate) path: String,
    pub(crate) object: Arc<Value>,
    pub(crate) is_gone: bool,
    version: u64,
    /// When watches deliver it.
    due: Instant,
}

#[derive(Default)]
pub(crate) struct Storage {
    pub(crate) objects: Objects,
    pub(crate) changes: Vec<Change>,
    /// How long watch events take, by the plural of their kind.
    pub(crate) watch_delays: BTreeMap<&'static str, Duration>,
    /// Wakes the watches of a kind, by its plural.
    watches: BTreeMap<String, Arc<Notify>>,
}

/// Clones share everything.
#[derive(Clone)]
pub(crate) struct ApiServer {
    fake: FakeApi,
    client: kube::Client,
    storage: Arc<Mutex<Storage>>,
}

impl ApiServer {
    /// `admit` sees each write first. Each change is news for `world`.
    pub(crate) fn new(world: Arc<Shared>, mut admit: Box<Admission>) -> Self {
        let (fake, storage) = (FakeApi::default(), Arc::<Mutex<Storage>>::default());
        let server = Self { client: fake.client(), fake: fake.clone(), storage: storage.clone() };
        fake.admit_with(Box::new(move |path, old, new| {
            admit(path, old, new)?;
            if new["kind"] != "Event" {
                let now = Timestamp::from_second((world.now().0 / 1_000).cast_signed()).unwrap();
                set_server_fields(path, old, new, now);
                storage.lock().unwrap().record(path, new);
                world.news.notify_one();
            }
            Ok(())
        }));
        server
    }

    pub(crate) fn storage(&self) -> MutexGuard<'_, Storage> {
        self.storage.lock().unwrap()
    }

    pub(crate) fn get(&self, path: &str) -> Option<Arc<Value>> {
        self.storage().objects.get(path).cloned()
    }

    /// A write by the user or by Kubernetes itself. An error is the API server's refusal.
    pub(crate) fn write(&self, method: Method, path: &str, body: Value) -> Result<(), String> {
        let (code, answer) = self.fake.call(method, path, body);
        if code < 300 { Ok(()) } else { Err(answer.to_string()) }
    }

    /// A request of the operator.
    pub(crate) async fn serve(&self, mut request: Request<Body>) -> Result<Response<Body>, kube::Error> {
        let uri = request.uri().clone();
        if is_watch(&request) {
            let since = uri.query().unwrap().split('&').find_map(|it| it.strip_prefix("resourceVersion="));
            let events = self.next_events(uri.path(), since.unwrap().parse().unwrap());
            let events = timeout(WATCH_TIME, events).await.unwrap_or_default();
            return Ok(Response::new(Body::from(events.into_bytes())));
        }
        if let Some(pod) = uri.path().strip_suffix("/eviction") {
            let eviction: Value =
                serde_json::from_slice(&request.into_body().collect_bytes().await?).unwrap();
            let options = Body::from(eviction["deleteOptions"].to_string().into_bytes());
            request = Request::delete(pod).body(options).unwrap();
        }
        self.client.send(request).await
    }

    /// A watch ends after its first events, and the client starts the next one.
    async fn next_events(&self, collection: &str, since: u64) -> String {
        let plural = collection.rsplit('/').next().unwrap();
        let changed = self.storage().watches.entry(plural.to_owned()).or_default().clone();
        let pending = || {
            let changes = &self.storage().changes;
            let newer = &changes[changes.partition_point(|change| change.version <= since)..];
            let is_watched = |change: &&Change| {
                plural_of(&change.path) == plural
                    && (!collection.contains("/namespaces/") || change.path.starts_with(collection))
            };
            Vec::from_iter(newer.iter().filter(is_watched).cloned())
        };
        loop {
            match pending().first() {
                Some(first) => break sleep_until(first.due).await,
                None => changed.notified().await,
            }
        }
        let event = |change: Change| {
            let kind = if change.is_gone { "DELETED" } else { "MODIFIED" };
            format!("{{\"type\":\"{kind}\",\"object\":{}}}\n", change.object)
        };
        pending().into_iter().take_while(|change| change.due <= Instant::now()).map(event).collect()
    }
}

impl Storage {
    fn record(&mut self, path: &str, object: &Value) {
        let (meta, plural) = (&object["metadata"], plural_of(path));
        let change = Change {
            path: path.to_owned(),
            object: Arc::new(object.clone()),
            is_gone: !meta["deletionGracePeriodSeconds"].is_null() && meta["finalizers"][0].is_null(),
            version: meta["resourceVersion"].as_str().unwrap().parse().unwrap(),
            due: Instant::now() + self.watch_delays.get(plural).copied().unwrap_or_default(),
        };
        if change.is_gone {
            self.objects.remove(path);
        } else {
            self.objects.insert(path.to_owned(), change.object.clone());
        }
        self.changes.push(change);
        if let Some(watches) = self.watches.get(plural) {
            watches.notify_waiters();
        }
    }
}

pub(crate) fn is_watch(request: &Request<Body>) -> bool {
    request.uri().query().is_some_and(|query| query.contains("watch=true"))
}

/// The plural of the kind, from the path of an object.
pub(crate) fn plural_of(path: &str) -> &str {
    path.rsplit('/').nth(1).unwrap()
}

fn set_server_fields(path: &str, old: Option<&Value>, new: &mut Value, now: Timestamp) {
    let before = old.map_or(&Value::Null, |old| &old["metadata"]);
    let is_edited = old.is_none_or(|old| old["spec"] != new["spec"]);
    if plural_of(path) == "persistentvolumeclaims" && new["spec"]["storageClassName"].is_null() {
        new["spec"]["storageClassName"] = json!("standard");
    }
    let meta = &mut new["metadata"];
    meta["generation"] = json!(before["generation"].as_u64().unwrap_or_default() + u64::from(is_edited));
    if old.is_none() {
        meta["namespace"] = json!(path.rsplit('/').nth(2));
        meta["creationTimestamp"] = json!(now.to_string());
        // Keeps a Pod until its process has ended, and a PVC while a Pod uses it.
        if ["pods", "persistentvolumeclaims"].contains(&plural_of(path)) {
            meta["finalizers"] = json!(["kubernetes"]);
        }
    }
    if !meta["deletionTimestamp"].is_null() {
        meta["deletionTimestamp"] =
            before.get("deletionTimestamp").cloned().unwrap_or(json!(now.to_string()));
    }
}
