//! An API server that lists [`Objects`], delivers the events that it is given, and stores nothing.

use std::{
    collections::HashMap,
    convert::Infallible,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};

use futures::{
    FutureExt as _, StreamExt as _,
    channel::mpsc::{UnboundedSender, unbounded},
    stream::{self, BoxStream},
};
use http::{Method, Request, Response, StatusCode};
use http_body_util::StreamBody;
use hyper::body::{Bytes, Frame};
use kube::client::Body;

use crate::objects::{NAMESPACE, Objects, annotated, number};

const CLUSTERS_PER_PAGE: usize = 100;

/// The only cluster that the operator may write to.
pub(crate) const URGENT: usize = 0;

pub(crate) struct Api {
    pub(crate) objects: Objects,
    watches: Mutex<HashMap<String, UnboundedSender<String>>>,
    version: AtomicU64,
    /// When the operator has created a PDB, and its other writes that a settled fleet does not need.
    pub(crate) writes: Mutex<(Option<Instant>, Vec<String>)>,
}

impl Api {
    pub(crate) fn new(objects: Objects) -> Arc<Self> {
        Arc::new(Self { objects, watches: Mutex::default(), version: 1.into(), writes: Mutex::default() })
    }

    pub(crate) fn client(self: Arc<Self>) -> kube::Client {
        let serve = move |request: Request<Body>| {
            let (status, body) = self.answer(request);
            let frames = body.map(|text| Ok::<_, Infallible>(Frame::data(Bytes::from(text))));
            std::future::ready(Response::builder().status(status).body(StreamBody::new(frames)))
        };
        kube::Client::new(tower::service_fn(serve), NAMESPACE)
    }

    /// The next version of the cluster's only object of this resource.
    pub(crate) fn changed(&self, cluster: usize, resource: &str) -> String {
        annotated(&self.objects.of(cluster, resource).concat(), self.version.fetch_add(1, Ordering::Relaxed))
    }

    pub(crate) fn notify(&self, resource: &str, event: &str, object: &str) {
        if let Some(watch) = self.watches.lock().unwrap_or_else(PoisonError::into_inner).get(resource) {
            let _ = watch.unbounded_send(format!("{{\"type\":\"{event}\",\"object\":{object}}}\n"));
        }
    }

    fn answer(&self, request: Request<Body>) -> (StatusCode, BoxStream<'static, String>) {
        let once = |status, text: String| (status, stream::iter([text]).boxed());
        let (request, body) = request.into_parts();
        let (path, query) = (request.uri.path(), request.uri.query().unwrap_or_default());
        let within = path.split_once(&format!("/{NAMESPACE}/")).map_or(path, |(_, within)| within);
        let (resource, object) = within.split_once('/').unwrap_or((within, ""));
        if query.contains("watch=true") {
            let (sender, events) = unbounded();
            self.watches.lock().unwrap_or_else(PoisonError::into_inner).insert(resource.to_owned(), sender);
            return (StatusCode::OK, events.boxed());
        }
        let found = match (request.method == Method::GET, number(object)) {
            (true, None) => Some(self.page(resource, query)),
            (true, Some(cluster)) => {
                let named = format!(r#""name":"{object}","namespace""#);
                self.objects.of(cluster, resource).into_iter().find(|it| it.contains(&named))
            }
            (false, cluster) => self.write(resource, cluster.unwrap_or(URGENT), body),
        };
        let absent = r#"{"kind":"Status","status":"Failure","reason":"NotFound","code":404}"#;
        found.map_or_else(|| once(StatusCode::NOT_FOUND, absent.into()), |it| once(StatusCode::OK, it))
    }

    fn page(&self, resource: &str, query: &str) -> String {
        let token = query.split('&').find_map(|part| part.strip_prefix("continue=")?.parse().ok());
        let from: usize = token.unwrap_or_default();
        let to = self.objects.clusters().min(from + CLUSTERS_PER_PAGE);
        let items = Vec::from_iter((from..to).flat_map(|cluster| self.objects.of(cluster, resource)));
        let next = if to < self.objects.clusters() { to.to_string() } else { String::new() };
        format!(
            r#"{{"metadata":{{"resourceVersion":"1","continue":"{next}"}},"items":[{}]}}"#,
            items.join(",")
        )
    }

    fn write(&self, resource: &str, cluster: usize, body: Body) -> Option<String> {
        let (created, others) = &mut *self.writes.lock().unwrap_or_else(PoisonError::into_inner);
        match (resource, cluster) {
            ("poddisruptionbudgets", URGENT) => {
                created.get_or_insert_with(Instant::now);
                let pdb = self.changed(cluster, resource);
                self.notify(resource, "ADDED", &pdb);
                return Some(pdb);
            }
            ("etcdclusters", URGENT) => return Some(self.changed(cluster, resource)),
            ("events", _) => {}
            _ => others.push(format!("{resource}: {:?}", body.collect_bytes().now_or_never())),
        }
        None
    }
}
