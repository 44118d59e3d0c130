//! An API server in memory, for tests: objects by path, label selectors, resourceVersions, preconditions,
//! finalizers, merge patches; and faults on demand. It validates nothing by itself. `actors/tests` and
//! `tests/fields` run the operator on it.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use http::{Method, Request, Response, StatusCode};
use k8s_openapi::jiff::{SignedDuration, Timestamp, fmt::rfc2822::DateTimePrinter};
use kube::client::Body;
use serde_json::{Value, json};

/// What happens to a request.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Fault {
    /// It is carried out and answered.
    None,
    /// It is carried out, and answered after this time.
    Slow(Duration),
    /// It is carried out, and never answered.
    LoseReply,
    /// It is never carried out and never answered.
    Hang,
    /// It is not carried out and is answered with this code.
    Refuse(u16),
    /// It is carried out and answered with this code.
    ApplyThen(u16),
    /// It is carried out after this time, even if the client has left, unless its own timeout is shorter.
    Webhook(Duration),
}

type Faults = Box<dyn FnMut(&RecordedRequest) -> Fault + Send>;

/// Gets the path, the stored object and the object to store, which it may change or refuse.
pub(crate) type Admission = dyn FnMut(&str, Option<&Value>, &mut Value) -> Result<(), String> + Send;

#[derive(Debug, Clone)]
pub(crate) struct RecordedRequest {
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) query: String,
    pub(crate) body: Value,
}

#[derive(Default)]
struct Inner {
    objects: BTreeMap<String, Value>,
    version: u64,
    log: Vec<RecordedRequest>,
    faults: Option<Faults>,
    admission: Option<Box<Admission>>,
    /// Objects that were given to readers.
    read: usize,
    /// Seconds by which its clock is ahead of ours.
    ahead: i64,
    /// Requests without an answer, now and at the worst moment.
    open: usize,
    most_open: usize,
}

/// A request that has no answer yet, and whose caller has not gone.
struct Open(FakeApi);

impl Open {
    fn new(api: &FakeApi) -> Self {
        let mut inner = api.inner();
        inner.open += 1;
        inner.most_open = inner.most_open.max(inner.open);
        Self(api.clone())
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.0.inner().open -= 1;
    }
}

/// The API server. Clones share its objects.
#[derive(Clone, Default)]
pub(crate) struct FakeApi(Arc<Mutex<Inner>>);

impl FakeApi {
    pub(crate) fn client(&self) -> kube::Client {
        let this = self.clone();
        let service = tower::service_fn(move |request| this.clone().serve(request));
        kube::Client::new(service, "default")
    }

    pub(crate) fn with<T>(&self, f: impl FnOnce(&mut BTreeMap<String, Value>) -> T) -> T {
        f(&mut self.inner().objects)
    }

    /// Puts an object there as another writer would, with a new resourceVersion.
    pub(crate) fn put(&self, path: &str, mut object: Value) {
        let mut inner = self.inner();
        inner.version += 1;
        object["metadata"]["resourceVersion"] = json!(inner.version.to_string());
        inner.objects.insert(path.to_owned(), object);
    }

    pub(crate) fn get(&self, path: &str) -> Option<Value> {
        self.inner().objects.get(path).cloned()
    }

    pub(crate) fn faults(&self, faults: impl FnMut(&RecordedRequest) -> Fault + Send + 'static) {
        self.inner().faults = Some(Box::new(faults));
    }

    /// Carries out a request at once, without faults and without logging it. Returns the code and the body of the answer.
    #[allow(dead_code, reason = "only for the tests that run the operator")]
    pub(crate) fn call(&self, method: Method, path: &str, body: Value) -> (u16, Value) {
        self.inner().carry_out(&RecordedRequest { method, path: path.to_owned(), query: String::new(), body })
    }

    pub(crate) fn admit_with(&self, admission: Box<Admission>) {
        self.inner().admission = Some(admission);
    }

    /// Sets its clock, in seconds after ours.
    pub(crate) fn set_clock(&self, ahead: i64) {
        self.inner().ahead = ahead;
    }

    /// All requests since the last call.
    pub(crate) fn take_log(&self) -> Vec<RecordedRequest> {
        std::mem::take(&mut self.inner().log)
    }

    /// How many objects were given to readers since the last call.
    pub(crate) fn take_read(&self) -> usize {
        std::mem::take(&mut self.inner().read)
    }

    /// The most requests that were ever open at once.
    pub(crate) fn most_at_once(&self) -> usize {
        self.inner().most_open
    }

    fn inner(&self) -> std::sync::MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn serve(self, request: Request<Body>) -> Result<Response<Body>, Infallible> {
        let _open = Open::new(&self);
        let (parts, body) = request.into_parts();
        let bytes = body.collect_bytes().await.unwrap();
        let seen = RecordedRequest {
            method: parts.method,
            path: parts.uri.path().to_owned(),
            query: parts.uri.query().unwrap_or_default().to_owned(),
            body: serde_json::from_slice(&bytes).unwrap_or(Value::Null),
        };
        let fault = {
            let mut inner = self.inner();
            inner.log.push(seen.clone());
            inner.faults.as_mut().map_or(Fault::None, |f| f(&seen))
        };
        // A watch on which nothing happens until its time is over.
        if seen.query.contains("watch=true") {
            let seconds = seen.query.split('&').find_map(|part| part.strip_prefix("timeoutSeconds="));
            tokio::time::sleep(Duration::from_secs(seconds.unwrap().parse().unwrap())).await;
            return Ok(Response::new(Body::empty()));
        }
        let carry_out = || self.inner().carry_out(&seen);
        let answer = match fault {
            Fault::None => carry_out(),
            Fault::Slow(time) => {
                let answer = carry_out();
                tokio::time::sleep(time).await;
                answer
            }
            Fault::LoseReply => {
                carry_out();
                std::future::pending().await
            }
            Fault::Hang => std::future::pending().await,
            Fault::Webhook(time) => {
                let asked =
                    seen.query.split('&').find_map(|part| part.strip_prefix("timeout=")?.strip_suffix('s'));
                // What `client::client` would have added.
                let limit = Duration::from_secs(asked.map_or(10, |seconds| seconds.parse().unwrap()));
                let (this, seen) = (self.clone(), seen.clone());
                let admit = async move {
                    tokio::time::sleep(time.min(limit)).await;
                    if time < limit {
                        this.inner().carry_out(&seen)
                    } else {
                        failure(504, "Timeout", "too slow")
                    }
                };
                tokio::spawn(admit).await.unwrap()
            }
            Fault::Refuse(code) => failure(code, "", "refused by the test"),
            Fault::ApplyThen(code) => {
                carry_out();
                failure(code, "", "carried out, and the test says otherwise")
            }
        };
        let (code, body) = answer;
        let mut response = Response::new(Body::from(serde_json::to_vec(&body).unwrap()));
        *response.status_mut() = StatusCode::from_u16(code).unwrap();
        let now = Timestamp::now() + SignedDuration::from_secs(self.inner().ahead);
        let now = DateTimePrinter::new().timestamp_to_rfc9110_string(&now).unwrap();
        response.headers_mut().insert(http::header::DATE, now.parse().unwrap());
        Ok(response)
    }
}

fn failure(code: u16, reason: &str, message: &str) -> (u16, Value) {
    let status = json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code,
        "reason": reason, "message": message});
    (code, status)
}

impl Inner {
    fn carry_out(&mut self, seen: &RecordedRequest) -> (u16, Value) {
        let (path, is_status) = match seen.path.strip_suffix("/status") {
            Some(path) => (path.to_owned(), true),
            None => (seen.path.clone(), false),
        };
        if path.ends_with("/subjectaccessreviews") {
            return self.review(seen.body.clone());
        }
        if seen.method == Method::POST && seen.query.contains("dryRun=All") {
            let mut admitted = seen.body.clone();
            // As the webhook of the AWS Load Balancer Controller does.
            if admitted["spec"]["type"] == "LoadBalancer" {
                admitted["spec"]["loadBalancerClass"] = json!("service.k8s.aws/nlb");
            }
            return (201, admitted);
        }
        if seen.method == Method::POST {
            return self.create(&path, seen.body.clone());
        }
        let Some(current) = self.objects.get(&path).cloned() else {
            // A collection is what has no object of its own; its last segment is a plural.
            if seen.method == Method::GET && is_list(&path) {
                return self.list(&path, &seen.query);
            }
            return failure(404, "NotFound", &path);
        };
        match seen.method {
            Method::GET => {
                self.read += 1;
                (200, current)
            }
            Method::DELETE => self.delete(&path, current, &seen.body),
            _ => {
                let mut next = current.clone();
                if seen.method == Method::PUT {
                    next = seen.body.clone();
                } else if is_status {
                    json_patch::merge(&mut next["status"], &seen.body["status"]);
                } else {
                    json_patch::merge(&mut next, &seen.body);
                }
                let asked = &seen.body["metadata"]["resourceVersion"];
                if !asked.is_null() && *asked != current["metadata"]["resourceVersion"] {
                    return failure(409, "Conflict", "resourceVersion");
                }
                if seen.query.contains("dryRun=All") {
                    let admitted =
                        self.admission.as_mut().map(|admit| admit(&path, Some(&current), &mut next));
                    return admitted
                        .and_then(Result::err)
                        .map_or((200, next), |why| failure(422, "Invalid", &why));
                }
                self.store(&path, next)
            }
        }
    }

    /// The object `/rights/USER` lists the namespaces in which that user may do everything; "" means all. It also lists the
    /// resources that the user has in all of them.
    fn review(&self, mut review: Value) -> (u16, Value) {
        let rights = self.objects.get(&format!("/rights/{}", review["spec"]["user"].as_str().unwrap()));
        let namespace = &review["spec"]["resourceAttributes"]["namespace"];
        let granted = rights.and_then(|rights| rights["namespaces"].as_array()).into_iter().flatten();
        let everywhere = rights.and_then(|rights| rights["resources"].as_array());
        let allowed = granted.into_iter().any(|granted| granted == "" || granted == namespace)
            || everywhere.is_some_and(|all| all.contains(&review["spec"]["resourceAttributes"]["resource"]));
        review["status"] = json!({ "allowed": allowed });
        (201, review)
    }

    fn create(&mut self, path: &str, mut object: Value) -> (u16, Value) {
        let name = object["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        let path = format!("{path}/{name}");
        if self.objects.contains_key(&path) {
            return failure(409, "AlreadyExists", &path);
        }
        object["metadata"]["uid"] = json!(format!("uid-{}", self.version + 1));
        self.store(&path, object)
    }

    fn list(&mut self, path: &str, query: &str) -> (u16, Value) {
        let prefix = format!("{path}/");
        // Without a namespace in the path, those of every namespace.
        let (group, plural) = path.rsplit_once('/').unwrap();
        let (everywhere, plural) = (format!("{group}/namespaces/"), format!("/{plural}/"));
        let listed =
            |key: &str| key.starts_with(&prefix) || (key.starts_with(&everywhere) && key.contains(&plural));
        let codes =
            [("%2F", "/"), ("%3D", "="), ("%2C", ","), ("%28", "("), ("%29", ")"), ("%21", "!"), ("+", " ")];
        let query = codes.iter().fold(query.to_owned(), |query, (code, sign)| query.replace(code, sign));
        let selector = query.split('&').find_map(|part| part.strip_prefix("labelSelector="));
        let terms = selector.unwrap_or_default();
        // `a=b` or `!a`, then at most one `c notin (d,e)`.
        let (terms, excluded) = terms.split_once(" notin (").unwrap_or((terms, ""));
        let selected = |o: &&Value| {
            let labels = &o["metadata"]["labels"];
            terms.split(',').all(|term| match term.split_once('=') {
                Some((key, value)) => labels[key] == value,
                None if term.starts_with('!') => labels[term.trim_start_matches('!')].is_null(),
                None => !excluded.split_terminator([',', ')']).any(|value| labels[term] == value),
            })
        };
        let all = self.objects.iter().filter(|(key, _)| listed(key)).map(|(_, v)| v);
        let items: Vec<_> = all.filter(selected).collect();
        self.read += items.len();
        let list = json!({"kind": "List", "apiVersion": "v1", "items": items,
            "metadata": {"resourceVersion": self.version.to_string()}});
        (200, list)
    }

    fn delete(&mut self, path: &str, mut object: Value, options: &Value) -> (u16, Value) {
        for field in ["uid", "resourceVersion"] {
            let asked = &options["preconditions"][field];
            if !asked.is_null() && *asked != object["metadata"][field] {
                return failure(409, "Conflict", field);
            }
        }
        if object["metadata"]["finalizers"].as_array().is_some_and(|f| !f.is_empty()) {
            object["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        }
        object["metadata"]["deletionGracePeriodSeconds"] = json!(0);
        let (_, object) = self.store(path, object);
        if object["metadata"]["deletionTimestamp"].is_null() {
            self.objects.remove(path);
        }
        (200, object)
    }

    fn store(&mut self, path: &str, mut object: Value) -> (u16, Value) {
        self.version += 1;
        object["metadata"]["resourceVersion"] = json!(self.version.to_string());
        if let Some(admit) = &mut self.admission
            && let Err(why) = admit(path, self.objects.get(path), &mut object)
        {
            return failure(422, "Invalid", &why);
        }
        let metadata = &object["metadata"];
        let gone = !metadata["deletionTimestamp"].is_null()
            && metadata["finalizers"].as_array().is_none_or(|f| f.is_empty());
        if gone {
            self.objects.remove(path);
        } else {
            self.objects.insert(path.to_owned(), object.clone());
        }
        (200, object)
    }
}

/// Whether a path names a kind and no object of it.
fn is_list(path: &str) -> bool {
    match path.split_once("/namespaces/") {
        Some((_, rest)) => rest.split('/').count() == 2,
        None => path.ends_with('s'),
    }
}
