//! The cache against an in-memory API server, whose watches stay silent, and against synthetic events.

use std::{
    collections::HashSet,
    io::{BufRead as _, BufReader, Write as _},
    net::TcpListener,
    sync::{Arc, mpsc},
    time::Duration,
};

use etcd_operator_api::EtcdSnapshot;
use futures::stream;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{store::Source, *};
use crate::fake_api::{FakeApi, Fault};

const GROUP: &str = "/apis/etcd-operator.cozystack.io/v1alpha2";

fn cluster(namespace: &str, name: &str) -> Value {
    json!({"apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdCluster",
        "metadata": {"namespace": namespace, "name": name, "uid": format!("uid-of-{name}")},
        "spec": {"version": "3.6.16"}})
}

fn member(name: &str, cluster: &str, owner: &str) -> Value {
    json!({"apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdMember",
        "metadata": {"namespace": "ns", "name": name, "uid": format!("uid-of-{name}"), "resourceVersion": "1",
            "ownerReferences": [{"apiVersion": "x", "kind": "EtcdCluster", "name": cluster, "uid": owner,
                "controller": true}]},
        "spec": {"clusterName": cluster, "version": "3.6.16", "storage": {}, "initialCluster": "",
            "clusterToken": "t"}})
}

fn pod(name: &str, member: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"namespace": "ns", "name": name, "uid": format!("pod-{name}"), "resourceVersion": "1",
            "managedFields": [{"manager": "m"}],
            "annotations": {"kubectl.kubernetes.io/last-applied-configuration": "{}", "kept": "yes"},
            "ownerReferences": [{"apiVersion": "x", "kind": "EtcdMember", "name": member,
                "uid": format!("uid-of-{member}"), "controller": true}]},
        "spec": {"nodeName": "n", "containers": [{"name": "etcd", "image": "i", "env": [{"name": "A", "value": "secret"}]}],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data-x"}},
                {"name": "tls", "secret": {"secretName": "s"}}]},
        "status": {"phase": "Running", "podIP": "10.0.0.1", "hostIP": "1.2.3.4",
            "containerStatuses": [
                {"name": "etcd", "image": "i", "imageID": "i", "ready": true, "restartCount": 0},
                {"name": "injected", "image": "i", "imageID": "i", "ready": true, "restartCount": 0}]}})
}

/// Stores without watches, to which a test feeds events.
struct Bench {
    stores: Stores,
}

impl Bench {
    fn new(watches: usize) -> Self {
        let shared = Arc::new(Shared::default().expecting(watches, 1));
        Self { stores: Stores { shared, watches: Arc::new(JoinSet::new()) } }
    }

    async fn feed<K: Stored>(&self, number: usize, scope: Option<&str>, events: Vec<watcher::Event<Value>>) {
        let shared = self.stores.shared.clone();
        let watch = Watch { shared, scope: scope.map(str::to_owned), number, kind: PhantomData };
        let typed = |value: Value| serde_json::from_value::<Decoded<K>>(value).unwrap();
        let events = events.into_iter().map(move |event| {
            Ok(match event {
                watcher::Event::Init => watcher::Event::Init,
                watcher::Event::InitDone => watcher::Event::InitDone,
                watcher::Event::InitApply(v) => watcher::Event::InitApply(typed(v)),
                watcher::Event::Apply(v) => watcher::Event::Apply(typed(v)),
                watcher::Event::Delete(v) => watcher::Event::Delete(typed(v)),
            })
        });
        watch.follow(stream::iter(events)).await;
    }

    async fn members(&self, events: Vec<watcher::Event<Value>>) {
        self.feed::<EtcdMember>(0, None, events).await;
    }
}

fn names(members: &[Arc<EtcdMember>]) -> Vec<&str> {
    members.iter().filter_map(|m| m.metadata.name.as_deref()).collect()
}

use watcher::Event::{Apply, Delete, Init, InitApply, InitDone};

impl Stores {
    /// The errors of the watches that are failing now.
    pub(crate) fn watch_errors(&self) -> Vec<String> {
        self.shared.sync.lock().unwrap().errors.values().cloned().collect()
    }

    /// Objects of all kinds that do not decode, with the error.
    pub(crate) fn unreadable(&self) -> Vec<(Key, String)> {
        self.shared.stores.unreadable()
    }
}

#[tokio::test]
async fn members_are_found_by_the_uid_of_their_cluster_through_every_change() {
    let bench = Bench::new(1);
    bench.members(vec![Init, InitApply(member("b", "c", "one")), InitApply(member("a", "c", "one"))]).await;
    bench.members(vec![Apply(member("z", "c", "two"))]).await;
    assert_eq!(names(&bench.stores.members_of("ns", &"one".into())), ["a", "b"]);
    assert_eq!(names(&bench.stores.members_of("ns", &"two".into())), ["z"]);
    assert_eq!(bench.stores.owners("ns", "c"), BTreeSet::from(["one".into(), "two".into()]));

    let mut moved = member("a", "c", "two");
    moved["metadata"]["resourceVersion"] = json!("2");
    bench.members(vec![Apply(moved), Delete(member("z", "c", "two"))]).await;
    assert_eq!(names(&bench.stores.members_of("ns", &"one".into())), ["b"]);
    assert_eq!(names(&bench.stores.members_of("ns", &"two".into())), ["a"]);
}

#[tokio::test]
async fn a_member_that_names_another_cluster_does_not_give_its_owner_a_second_name() {
    let bench = Bench::new(1);
    let clusters = vec![Apply(cluster("ns", "c")), Apply(cluster("elsewhere", "d"))];
    bench.feed::<EtcdCluster>(0, None, clusters).await;
    bench.members(vec![Apply(member("a", "typo", "uid-of-c")), Apply(member("b", "d", "uid-of-d"))]).await;
    assert_eq!(bench.stores.owners("ns", "c"), BTreeSet::from(["uid-of-c".into()]));
    assert!(bench.stores.owners("ns", "typo").is_empty());
    assert!(bench.stores.owners("ns", "d").is_empty());
}

#[tokio::test]
async fn a_copy_of_a_member_in_another_namespace_is_no_member() {
    let (bench, mut copy) = (Bench::new(1), member("copy", "c", "uid-of-c"));
    copy["metadata"]["namespace"] = json!("elsewhere");
    bench.feed::<EtcdCluster>(0, None, vec![Apply(cluster("ns", "c"))]).await;
    bench.members(vec![Apply(member("a", "c", "uid-of-c")), Apply(copy)]).await;
    assert_eq!(names(&bench.stores.members_of("ns", &"uid-of-c".into())), ["a"]);
    let owner = bench.stores.get::<EtcdCluster>("ns", "c").unwrap();
    assert_eq!(names(&bench.stores.owned_by::<EtcdMember>(&*owner)), ["a"]);
}

// `kubectl delete --cascade=orphan` leaves members whom no EtcdCluster would let go.
#[tokio::test]
async fn members_that_nobody_owns_are_found_together_and_by_nobody_else() {
    let bench = Bench::new(1);
    let orphan = |name: &str, cluster: &str| {
        let mut orphan = member(name, cluster, "former");
        orphan["metadata"]["ownerReferences"] = json!(null);
        orphan["metadata"]["resourceVersion"] = json!("2");
        orphan
    };
    bench.members(vec![Apply(member("a", "c", "former")), Apply(member("b", "c", "now"))]).await;
    bench.members(vec![Apply(orphan("a", "c")), Apply(orphan("x", "c")), Apply(orphan("y", "d"))]).await;
    let owners: Vec<Uid> = bench.stores.owners("ns", "c").into_iter().collect();
    assert_eq!((owners.len(), owners.contains(&"now".into())), (2, true));
    let nobody = owners.iter().find(|uid| uid.as_str() != "now").unwrap();
    assert_eq!(names(&bench.stores.members_of("ns", nobody)), ["a", "x"]);
    bench.members(vec![Delete(orphan("a", "c")), Delete(orphan("x", "c"))]).await;
    assert_eq!(bench.stores.owners("ns", "c"), BTreeSet::from(["now".into()]));
}

#[tokio::test]
async fn a_relist_removes_what_was_deleted_and_queues_only_what_changed() {
    let bench = Bench::new(1);
    let (a, b) = (member("a", "c", "one"), member("b", "c", "one"));
    bench.members(vec![Init, InitApply(a.clone()), InitApply(b), InitDone]).await;
    bench.stores.queue().next().await;
    let mut new = member("d", "c", "one");
    new["metadata"]["resourceVersion"] = json!("9");
    bench.members(vec![Init, InitApply(a), InitApply(new), InitDone]).await;
    assert_eq!(names(&bench.stores.members_of("ns", &"one".into())), ["a", "d"]);
    let told: HashSet<String> = bench.stores.queue().next().await.into_iter().map(|t| t.name).collect();
    assert_eq!(told, HashSet::from(["b".to_owned(), "d".to_owned()]));
}

#[tokio::test]
async fn a_relist_of_one_namespace_leaves_the_others_alone() {
    let bench = Bench::new(2);
    let in_namespace = |namespace: &str| {
        let mut cluster = cluster(namespace, "c");
        cluster["metadata"]["uid"] = json!(namespace);
        cluster
    };
    let stores = &bench.stores;
    bench.feed::<EtcdCluster>(0, Some("a"), vec![Init, InitApply(in_namespace("a")), InitDone]).await;
    assert!(!stores.is_ready(), "one of two watches is not all");
    bench.feed::<EtcdCluster>(1, Some("b"), vec![Init, InitApply(in_namespace("b")), InitDone]).await;
    assert!(stores.is_ready());
    bench.feed::<EtcdCluster>(0, Some("a"), vec![Init, InitDone]).await;
    assert!(stores.get::<EtcdCluster>("a", "c").is_none());
    assert!(stores.get::<EtcdCluster>("b", "c").is_some());
}

#[tokio::test]
async fn a_namespace_has_none_of_the_objects_of_one_with_a_longer_name() {
    let bench = Bench::new(1);
    let all = [("a-b", "x"), ("a", "z"), ("ab", "x"), ("a", "y")];
    bench
        .feed::<EtcdCluster>(0, None, all.map(|(namespace, name)| Apply(cluster(namespace, name))).into())
        .await;
    let found = bench.stores.in_namespace::<EtcdCluster>("a");
    assert_eq!(Vec::from_iter(found.iter().filter_map(|c| c.metadata.name.as_deref())), ["y", "z"]);
}

#[tokio::test]
async fn an_object_that_does_not_decode_stops_no_other_and_recovers() {
    let bench = Bench::new(1);
    let mut bad = member("bad", "c", "one");
    bad["spec"]["replicas"] = json!("many");
    let events = vec![Init, InitApply(bad.clone()), InitApply(member("good", "c", "one")), InitDone];
    bench.members(events).await;
    assert!(bench.stores.is_ready());
    assert_eq!(names(&bench.stores.members_of("ns", &"one".into())), ["good"]);
    let unreadable = bench.stores.unreadable();
    assert_eq!((unreadable.len(), unreadable[0].0.1.as_str()), (1, "bad"));
    bench.stores.queue().next().await;

    bench.members(vec![Apply(bad)]).await;
    let silence = tokio::time::timeout(Duration::from_millis(10), bench.stores.queue().next()).await;
    assert!(silence.is_err(), "the same trouble is not news");

    bench.members(vec![Apply(member("bad", "c", "one"))]).await;
    assert_eq!(names(&bench.stores.members_of("ns", &"one".into())), ["bad", "good"]);
    assert_eq!(bench.stores.unreadable(), []);
}

#[tokio::test(start_paused = true)]
async fn an_object_that_does_not_decode_is_shown_once_at_the_object() {
    let api = FakeApi::default();
    let mut bad = member("bad", "c", "one");
    bad["spec"]["replicas"] = json!("many");
    api.put(&format!("{GROUP}/etcdmembers/bad"), bad);
    let events = crate::client::events::Events::start(api.client(), "i".into());
    let stores = Stores::start_with(api.client(), &[], Some(events), None, Default::default());
    stores.ready().await;
    sleep(Duration::from_secs(1)).await;
    let told: Vec<_> = api.take_log().into_iter().filter(|r| r.path.ends_with("/events")).collect();
    assert_eq!(told.len(), 1);
    assert_eq!(told[0].body["reason"], "UnreadableObject");
    assert_eq!(told[0].body["regarding"]["name"], "bad");
}

#[tokio::test]
async fn an_object_that_becomes_unreadable_does_not_look_deleted() {
    let bench = Bench::new(1);
    bench.members(vec![Init, InitApply(member("a", "c", "one")), InitDone]).await;
    let mut bad = member("a", "c", "one");
    bad["spec"]["replicas"] = json!("many");
    bench.members(vec![Apply(bad.clone())]).await;
    assert_eq!(names(&bench.stores.members_of("ns", &"one".into())), ["a"]);
    bench.members(vec![Init, InitApply(bad), InitDone]).await;
    assert_eq!(names(&bench.stores.members_of("ns", &"one".into())), ["a"], "after a relist too");
}

#[tokio::test]
async fn a_pod_is_kept_without_what_nobody_needs() {
    let bench = Bench::new(1);
    bench.feed::<Pod>(0, None, vec![Init, InitApply(pod("p", "m")), InitDone]).await;
    let kept = json!(*bench.stores.get::<Pod>("ns", "p").unwrap());
    assert_eq!(kept["metadata"]["managedFields"], Value::Null);
    assert_eq!(kept["metadata"]["annotations"], json!({"kept": "yes"}));
    assert_eq!(kept["spec"]["containers"], json!([{"name": "etcd", "image": "i"}]));
    assert_eq!(kept["spec"]["nodeName"], "n");
    assert_eq!(kept["spec"]["volumes"].as_array().unwrap().len(), 1);
    assert_eq!(kept["status"]["podIP"], "10.0.0.1");
    assert_eq!(kept["status"]["containerStatuses"].as_array().unwrap().len(), 1);
    assert!(!kept.to_string().contains("secret"));
}

#[tokio::test]
async fn a_pod_without_its_labels_still_wakes_its_cluster() {
    let bench = Bench::new(2);
    bench.members(vec![Init, InitApply(member("m", "c", "one")), InitDone]).await;
    bench.stores.queue().next().await;
    bench.feed::<Pod>(1, None, vec![Init, InitApply(pod("m", "m")), InitDone]).await;
    let told = bench.stores.queue().next().await.into_iter().next().unwrap();
    assert_eq!((told.kind, told.cluster.as_deref()), (Kind::Pod, Some("c")));
    assert_eq!(told.owner_uid, Some("uid-of-m".into()));
    // Its label `managed-by` was taken off, which the watch shows as a deletion.
    bench.feed::<Pod>(1, None, vec![Delete(pod("m", "m"))]).await;
    assert_eq!(bench.stores.queue().next().await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_thousand_clusters_leave_nothing_behind_in_the_indexes() {
    let bench = Bench::new(1);
    let all: Vec<Value> =
        (0..1_000).map(|i| member(&format!("m{i}"), &format!("c{i}"), &format!("o{i}"))).collect();
    bench.members(all.iter().cloned().map(Apply).collect()).await;
    assert_eq!(bench.stores.members_of("ns", &"o7".into()).len(), 1);
    let mut gone: Vec<_> = all.into_iter().map(Delete).collect();
    let last = gone.split_off(999);
    bench.members(gone).await;
    // No answer to a write of ours is on its way any more.
    tokio::time::advance(Duration::from_secs(60)).await;
    bench.members(last).await;
    let kept = format!("{:?}", bench.stores.shared.store::<EtcdMember>());
    assert!(kept.len() < 600, "an index kept something: {kept}");
}

#[tokio::test(start_paused = true)]
async fn nothing_is_ready_before_the_last_store_is_filled() {
    for late in
        ["pods", "persistentvolumeclaims", "services", "poddisruptionbudgets", "etcdmembers", "etcdclusters"]
    {
        let api = FakeApi::default();
        api.put(&format!("{GROUP}/etcdclusters/x"), cluster("ns", "x"));
        api.faults(move |seen| {
            if seen.path.ends_with(late) { Fault::Slow(Duration::from_secs(30)) } else { Fault::None }
        });
        let stores = Stores::start(api.client(), &[]);
        let began = tokio::time::Instant::now();
        sleep(Duration::from_secs(29)).await;
        assert!(!stores.is_ready(), "{late}");
        stores.ready().await;
        assert!(began.elapsed() >= Duration::from_secs(30), "{late}");
        assert!(stores.get::<EtcdCluster>("ns", "x").is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn with_a_namespace_list_no_request_goes_to_any_other() {
    let api = FakeApi::default();
    let stores = Stores::start(api.client(), &["a".into(), "b".into()]);
    stores.ready().await;
    sleep(Duration::from_secs(1)).await;
    let log = api.take_log();
    assert!(!log.is_empty());
    for seen in &log {
        assert!(seen.path.contains("/namespaces/a/") || seen.path.contains("/namespaces/b/"), "{seen:?}");
    }
    let labelled =
        |seen: &&crate::fake_api::RecordedRequest| !seen.path.contains("etcd-operator.cozystack.io");
    for seen in log.iter().filter(labelled) {
        assert!(
            seen.query.contains("labelSelector=app.kubernetes.io%2Fmanaged-by%3Detcd-operator"),
            "{seen:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn refused_lists_are_repeated_ever_more_slowly_and_recover_by_themselves() {
    let api = FakeApi::default();
    api.faults(|_| Fault::Refuse(429));
    let stores = Stores::start(api.client(), &[]);
    sleep(Duration::from_secs(60)).await;
    api.take_log();
    sleep(Duration::from_secs(60)).await;
    let requests = api.take_log().len();
    assert!(requests <= 12 * 6, "{requests} requests of 12 watches in a minute");
    assert_eq!(stores.watch_errors().len(), 12);
    api.faults(|_| Fault::None);
    tokio::time::timeout(Duration::from_secs(120), stores.ready()).await.unwrap();
    // Kinds that the work does not need come later.
    sleep(Duration::from_secs(120)).await;
    assert_eq!(stores.watch_errors(), Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn a_crd_that_is_missing_is_named_with_its_remedy_and_the_work_begins_once_it_is_there() {
    let api = FakeApi::default();
    api.faults(|seen| if seen.path.ends_with("/etcdmembers") { Fault::Refuse(404) } else { Fault::None });
    let stores = Stores::start(api.client(), &["a".into(), "b".into()]);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(
        stores.waits_for().as_deref(),
        Some(
            "CustomResourceDefinition etcdmembers.etcd-operator.cozystack.io is not installed. Install it with \
             `kubectl apply --server-side -f deploy/crds`"
        )
    );
    api.faults(|_| Fault::None);
    tokio::time::timeout(Duration::from_secs(5), stores.ready()).await.unwrap();
    assert_eq!(stores.waits_for(), None);
}

#[tokio::test(start_paused = true)]
async fn a_kind_that_is_not_acted_on_keeps_no_work_from_beginning() {
    let api = FakeApi::default();
    let unused = [
        "/etcdsnapshots",
        "/etcdprefixrestores",
        "/etcddefrags",
        "/etcdsnapshotschedules",
        "/certificates",
        "/etcddefragpolicies",
    ];
    api.faults(move |seen| match unused.iter().any(|kind| seen.path.ends_with(kind)) {
        true => Fault::Refuse(404),
        false => Fault::None,
    });
    let stores = Stores::start(api.client(), &[]);
    tokio::time::timeout(Duration::from_secs(1), stores.ready()).await.unwrap();
    assert_eq!(stores.watch_errors().len(), unused.len(), "it is said all the same");
}

#[tokio::test(start_paused = true)]
async fn an_optional_kind_is_unknown_until_it_is_answered_and_missing_only_while_it_is() {
    let api = FakeApi::default();
    api.faults(|_| Fault::Refuse(404));
    let stores = Stores::start(api.client(), &[]);
    assert_eq!(stores.is_served::<EtcdSnapshot>(), None);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(stores.is_served::<EtcdSnapshot>(), Some(false));
    api.faults(|_| Fault::None);
    sleep(Duration::from_secs(60)).await;
    assert_eq!(stores.is_served::<EtcdSnapshot>(), Some(true));
}

/// An API server that answers lists, if at all, and never a watch. It tells of each request that it leaves unanswered.
fn falls_silent(answers_lists: bool) -> (kube::Config, mpsc::Receiver<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (unanswered, heard) = mpsc::channel();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let unanswered = unanswered.clone();
            std::thread::spawn(move || {
                let mut lines = BufReader::new(stream.try_clone().unwrap()).lines().map_while(Result::ok);
                while let Some(request) = lines.next() {
                    // None of these requests has a body: an empty line is the end.
                    lines.by_ref().find(String::is_empty);
                    if !answers_lists || request.contains("watch=true") {
                        let _ = unanswered.send(());
                        continue;
                    }
                    let list =
                        r#"{"kind":"List","apiVersion":"v1","metadata":{"resourceVersion":"1"},"items":[]}"#;
                    let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", list.len());
                    (&stream).write_all((head + list).as_bytes()).unwrap();
                }
            });
        }
    });
    (kube::Config::new(url.parse().unwrap()), heard)
}

// A node that dies without a word leaves its connections open.
#[tokio::test(start_paused = true)]
async fn an_api_server_that_falls_silent_is_noticed_within_about_a_minute() {
    for answers_lists in [false, true] {
        let (config, heard) = falls_silent(answers_lists);
        let client = crate::client::client(&crate::client::limited(config), Arc::new(|_| {})).await.unwrap();
        let stores = Stores::start(client, &[]);
        // The paused clock stands still while a blocking task runs, so that every request gets there.
        let all_are_sent = move || (0..9).for_each(|_| heard.recv_timeout(Duration::from_secs(30)).unwrap());
        tokio::task::spawn_blocking(all_are_sent).await.unwrap();
        let noticed = async {
            while stores.watch_errors().len() < 10 {
                sleep(Duration::from_secs(1)).await;
            }
        };
        let noticed = tokio::time::timeout(Duration::from_secs(70), noticed).await;
        assert!(noticed.is_ok(), "lists answered: {answers_lists}; noticed: {:?}", stores.watch_errors());
    }
}

#[tokio::test(start_paused = true)]
async fn ten_minutes_in_which_nothing_happens_cost_a_dozen_requests_for_each_kind_none_of_them_a_list() {
    let api = FakeApi::default();
    let stores = Stores::start(api.client(), &[]);
    stores.ready().await;
    sleep(Duration::from_secs(1)).await;
    api.take_log();
    sleep(Duration::from_secs(600)).await;
    let requests = api.take_log();
    assert!(requests.iter().all(|seen| seen.query.contains("watch=true")), "{requests:?}");
    assert!((9 * 12..=12 * 12).contains(&requests.len()), "{} requests for 12 kinds", requests.len());
}

#[test]
fn a_list_that_began_before_a_write_of_ours_does_not_take_its_answer_back() {
    let object = |name: &str, version: u64, more: Value| {
        let mut object = member(name, "c", "o");
        object["metadata"]["resourceVersion"] = json!(version.to_string());
        json_patch::merge(&mut object, &json!({ "metadata": more }));
        serde_json::from_value::<EtcdMember>(object).unwrap()
    };
    let store = store::Store::<EtcdMember>::default();
    let before = tokio::time::Instant::now();
    let _ = store.insert(&object("earlier", 3, json!({})), Source::Write(before));
    let mut list = store.begin_list();
    for (name, version, more) in [
        ("listed", 9, json!({})),
        ("created", 8, json!({})),
        ("deleted", 7, json!({"deletionTimestamp": "2026-01-01T00:00:00Z"})),
    ] {
        assert!(store.insert(&object(name, version, more), Source::Write(before)).is_ok());
    }
    list.shows(&object("listed", 5, json!({})));
    assert!(store.insert(&object("listed", 5, json!({})), Source::List(&list)).is_err(), "it is older");
    let gone: Vec<String> = store.missing_from(None, &list).into_iter().map(|key| key.1).collect();
    assert_eq!(gone.len(), 2, "{gone:?}");
    assert!(gone.contains(&"earlier".into()) && gone.contains(&"deleted".into()), "{gone:?}");
}
