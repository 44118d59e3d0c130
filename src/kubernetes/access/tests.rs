//! What one namespace can make the operator hold in memory.

use std::{
    convert::Infallible,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use etcd_operator_api::{EtcdCluster, GROUP};
use futures::{StreamExt as _, stream};
use http::{Request, Response, header::ACCEPT};
use http_body::Frame;
use http_body_util::StreamBody;
use kube::{Client, client::Body};
use serde_json::json;
use tokio::time::sleep;

use crate::{
    access::{secret_state::SecretState, secrets::Secrets},
    cache::Stores,
    client::{events::Events, keys::ClusterKey, limit::CallLimiter, page_size},
    fake_api::FakeApi,
};

/// The memory limit that the operator is shipped with.
const LIMIT: usize = 512 << 20;
/// Ten times a busy namespace, which has 10 objects of a kind and 100 Secrets.
const OBJECTS: usize = 100;
const SECRETS: usize = 1_000;
/// Twelve kinds, and the metadata of Secrets.
const WATCHES: usize = 13;

/// A spec that decodes as every kind.
const SPEC: &str = r#""version":"3.6.16","clusterName":"c","storage":{},"initialCluster":"","clusterToken":"t",
    "clusterRef":{"name":"c"},"destination":{},"source":{},"prefix":"/a/","schedule":"@daily","containers":[],
    "secretName":"s","issuerRef":{"name":"i"}"#;

fn many(count: usize, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(",")
}

/// Object `n` of a list. The last one is a usual one in another namespace. The others are as large as the API server takes
/// or as the stores keep, in long texts or in small values.
fn item(plural: &str, n: usize, last: bool) -> String {
    let note = |bytes| format!(r#""annotations":{{"a":"{}"}},"#, "x".repeat(bytes));
    let (metadata, spec) = match (plural, n) {
        _ if last => (String::new(), String::new()),
        ("secrets", 0..10) => {
            (format!(r#""labels":{{{}}},"#, many(100_000, |n| format!(r#""{n}":"""#))), String::new())
        }
        ("secrets", _) => (note(255 << 10), String::new()),
        (_, 0..2) => {
            (String::new(), format!(r#","tolerations":[{}]"#, r#"{"key":""},"#.repeat(130_000) + "{}"))
        }
        (_, 2..20) => (String::new(), format!(r#","priorityClassName":"{}""#, "x".repeat(1_400_000))),
        ("pods", 20..60) => {
            let volumes = many(2_200, |n| format!(r#"{{"name":"{n}","emptyDir":{{}}}}"#));
            (String::new(), format!(r#","volumes":[{volumes}]"#))
        }
        _ => (note(200 << 10), String::new()),
    };
    let namespace = if last { "quiet" } else { "flood" };
    format!(
        r#"{{"metadata":{{{metadata}"name":"o{n}","namespace":"{namespace}","resourceVersion":"1","uid":"{plural}{n}"}},"spec":{{{SPEC}{spec}}}}}"#
    )
}

/// An API server that makes each object as it is read, so that it takes no memory itself.
fn answer(request: &Request<Body>, watches: &AtomicUsize) -> stream::BoxStream<'static, String> {
    let (path, query) = (request.uri().path(), request.uri().query().unwrap_or_default());
    let number = |key: &str| query.split('&').find_map(|part| part.strip_prefix(key)?.parse::<usize>().ok());
    let last = path.rsplit('/').next().unwrap().to_owned();
    if query.contains("watch=true") {
        watches.fetch_add(1, Ordering::Relaxed);
        return stream::pending().boxed();
    }
    if path.contains("/secrets/") {
        let password = "eHh4".repeat(if path.contains("/quiet/") { 1 } else { 80 << 10 });
        let secret = format!(
            r#"{{"metadata":{{"name":"{last}","resourceVersion":"1"}},"data":{{"password":"{password}"}}}}"#
        );
        return stream::iter([secret]).boxed();
    }
    let of_secrets = last == "secrets";
    assert!(!of_secrets || request.headers()[ACCEPT].to_str().unwrap().contains("PartialObjectMetadata"));
    let all = 1 + if of_secrets { SECRETS } else { OBJECTS };
    let from = number("continue=").unwrap_or(0);
    let to = all.min(from + number("limit=").unwrap_or(all));
    let next = if to < all { to.to_string() } else { String::new() };
    let head = format!(r#"{{"metadata":{{"resourceVersion":"1","continue":"{next}"}},"items":["#);
    let items = (from..to).map(move |n| item(&last, n, n + 1 == all) + if n + 1 < to { "," } else { "]}" });
    stream::iter([head].into_iter().chain(items)).boxed()
}

fn cluster(namespace: &str) -> ClusterKey {
    ClusterKey { namespace: namespace.into(), name: "c".into(), uid: namespace.into() }
}

async fn flood() {
    let watches = Arc::new(AtomicUsize::new(0));
    let seen = watches.clone();
    let server = tower::service_fn(move |request: Request<Body>| {
        let frames = answer(&request, &seen).map(|text| Ok::<_, Infallible>(Frame::data(Bytes::from(text))));
        async { Ok::<_, Infallible>(Response::new(StreamBody::new(frames))) }
    });
    let client = page_size::bounded(Client::new(server, "default"));
    let stores = Stores::start_with(client.clone(), &[], None, Some(LIMIT), Default::default());
    let secrets = Secrets::new(client, CallLimiter::new(50, || {}), &[], stores.clone());
    let names = || (0..SECRETS).map(|n| format!("o{n}"));
    let quiet = format!("o{SECRETS}");
    secrets.subscribe(&cluster("flood"), names().collect());
    secrets.subscribe(&cluster("quiet"), [quiet.clone()].into());
    while watches.load(Ordering::Relaxed) < WATCHES
        || names().any(|name| matches!(secrets.get("flood", &name), SecretState::Unknown))
        || !matches!(secrets.get("quiet", &quiet), SecretState::Present(_))
    {
        assert_eq!(stores.watch_errors(), Vec::<String>::new());
        sleep(Duration::from_millis(200)).await;
    }
    assert!(stores.get::<EtcdCluster>("quiet", &format!("o{OBJECTS}")).is_some());
    let unreadable = stores.unreadable();
    assert!(unreadable.iter().all(|(_, why)| why.contains("larger than")), "{unreadable:?}");
    assert_eq!(unreadable.len(), 20 * (WATCHES - 1), "no page is left out");
    let full = |name: String| matches!(secrets.get("flood", &name), SecretState::Refused(why) if why.to_string().contains("256 MiB"));
    assert!(names().any(full));
}

#[tokio::test(start_paused = true)]
async fn a_full_namespace_is_told_so_and_is_read_again_when_it_has_room() {
    let api = FakeApi::default();
    let path = |namespace: &str, n: usize| {
        format!("/apis/{GROUP}/v1alpha2/namespaces/{namespace}/etcdclusters/c{n}")
    };
    let object = |namespace: &str, n: usize, version: &str| {
        json!({"metadata": {"namespace": namespace, "name": format!("c{n}"), "uid": format!("{namespace}{n}"),
            "resourceVersion": "99"}, "spec": {"version": version}})
    };
    for (namespace, n) in (10..50).map(|n| ("full", n)).chain([("other", 10)]) {
        api.put(&path(namespace, n), object(namespace, n, "3.6.16"));
    }
    let events = Events::start(api.client(), "i".into());
    let stores = Stores::start_with(api.client(), &[], Some(events), Some(2 << 20), Default::default());
    let secrets = Secrets::new(api.client(), CallLimiter::new(9, || {}), &[], stores.clone());
    stores.ready().await;
    let data = json!({"password": "eHh4".repeat(20_000)});
    api.put(
        "/api/v1/namespaces/full/secrets/s",
        json!({"metadata": {"namespace": "full", "name": "s"}, "data": data}),
    );
    secrets.subscribe(&cluster("full"), ["s".to_owned()].into());
    sleep(Duration::from_secs(9)).await;
    let kept = |namespace| stores.in_namespace::<EtcdCluster>(namespace).len();
    assert!((20..30).contains(&kept("full")) && kept("other") == 1, "{}", kept("full"));
    assert!(
        matches!(secrets.get("full", "s"), SecretState::Refused(why) if why.to_string().contains("memory limit"))
    );
    let told: Vec<_> = api.take_log().into_iter().filter(|seen| seen.path.ends_with("/events")).collect();
    assert_eq!(told.len(), 1);
    assert!(told[0].body["note"].as_str().unwrap().contains("namespace full take 1 MiB"), "{told:?}");

    // What is kept still changes, and what the operator writes is still kept.
    for n in [10, 49] {
        let written: EtcdCluster = serde_json::from_value(object("full", n, "3.6.17")).unwrap();
        stores.record_write(written, tokio::time::Instant::now());
        assert_eq!(stores.get::<EtcdCluster>("full", &format!("c{n}")).unwrap().spec.version, "3.6.17");
    }

    api.with(|objects| (10..30).for_each(|n| drop(objects.remove(&path("full", n)))));
    (10..30).for_each(|n| stores.record_delete::<EtcdCluster>("full", &format!("c{n}"), &format!("full{n}")));
    sleep(Duration::from_secs(9)).await;
    assert_eq!(kept("full"), 20);
    assert!(matches!(secrets.get("full", "s"), SecretState::Present(_)));
}

mod slow {
    use super::*;

    #[test]
    #[allow(clippy::print_stdout, reason = "the peak is for a person to read")]
    fn a_namespace_of_ten_times_the_usual_size_fits_into_the_memory_limit() {
        const CHILD: &str = "FLOOD_UNDER_A_LIMIT";
        if std::env::var_os(CHILD).is_some() {
            let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
            runtime.unwrap().block_on(flood());
            let status = std::fs::read_to_string("/proc/self/status").unwrap();
            return println!("{}", status.lines().find(|line| line.starts_with("VmHWM")).unwrap());
        }
        let output = Command::new("sh")
            .args(["-c", &format!(r#"ulimit -c 0 && ulimit -d {} && exec "$@""#, LIMIT >> 10), "sh"])
            .arg(std::env::current_exe().unwrap())
            .args(["access::tests::slow::a_namespace_of_ten_times", "--nocapture"])
            .env(CHILD, "1")
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && said.contains("VmHWM"), "{}: {said}", output.status);
        println!("{said}");
    }
}
