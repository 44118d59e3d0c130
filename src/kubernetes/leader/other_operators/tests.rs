//! Operators in several namespaces against one API server in memory, on paused time.

use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use tokio::{task::JoinHandle, time::timeout};

use super::*;
use crate::fake_api::{FakeApi, Fault};

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces";

/// An operator on its way to its work, or at it.
struct Operator {
    task: JoinHandle<(LeaseLoop, Ownership)>,
    reported: Arc<Mutex<Vec<OtherOperators>>>,
}

/// Lets the account of this namespace's Pods write in these namespaces; "" means all.
fn grant(api: &FakeApi, namespace: &str, namespaces: &[&str]) {
    let path = format!("/rights/system:serviceaccount:{namespace}:operator");
    api.put(&path, json!({ "namespaces": namespaces }));
}

/// Puts a Pod there.
fn run_pod(api: &FakeApi, namespace: &str) {
    let pod = json!({"metadata": {"namespace": namespace, "name": "o"},
        "spec": {"containers": [], "serviceAccountName": "operator"}});
    api.put(&format!("/api/v1/namespaces/{namespace}/pods/o"), pod);
}

impl Operator {
    fn start(api: &FakeApi, namespace: &str, watches: &[&str]) -> Self {
        Self::replica(api, namespace, watches, format!("of-{namespace}"), 1)
    }

    fn replica(api: &FakeApi, namespace: &str, watches: &[&str], identity: String, shards: u32) -> Self {
        let settings = LeaseSettings {
            namespace: namespace.into(),
            name: "l".into(),
            identity,
            watches: watches.iter().map(|name| (*name).to_owned()).collect(),
            shards: crate::leader::shards::Shards::new(shards.try_into().unwrap()),
        };
        run_pod(api, namespace);
        grant(api, namespace, &[""]);
        let (client, reported) = (api.client(), Arc::<Mutex<Vec<OtherOperators>>>::default());
        let hears = reported.clone();
        let task = tokio::spawn(async move {
            let mut lease = None;
            let report = move |found: &OtherOperators| hears.lock().unwrap().push(found.clone());
            let owns = acquire_exclusive(&client, &settings, &mut lease, report).await;
            (lease.unwrap(), owns)
        });
        Self { task, reported }
    }

    fn is_leading(&self) -> bool {
        self.task.is_finished()
    }

    /// Waits until it works; its end is then that of what is returned.
    async fn at_work(self, limit: u64) -> (LeaseLoop, Ownership) {
        let reported = self.reported.clone();
        let begun = timeout(Duration::from_secs(limit), self.task).await;
        begun.unwrap_or_else(|_| panic!("it waits: {:?}", reported.lock().unwrap())).unwrap()
    }

    /// What stands in its way, as it has told last.
    fn last(&self) -> OtherOperators {
        self.reported.lock().unwrap().last().cloned().unwrap_or(OtherOperators::None)
    }
}

async fn seconds(n: u64) {
    sleep(Duration::from_secs(n)).await;
}

fn left_behind(renewed: &str) -> Value {
    json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "l", "namespace": "old"},
        "spec": {"holderIdentity": "etcd-operator-7d9_x", "leaseDurationSeconds": 15, "renewTime": renewed}})
}

fn go_pod(image: &str, args: &[&str], watches: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"labels": {"control-plane": "controller-manager"}, "name": "p", "namespace": "old"},
        "spec": {"serviceAccountName": "operator", "containers": [{"name": "manager", "image": image, "command": ["/manager"], "args": args,
            "env": [{"name": "OPERATOR_IMAGE", "value": image}, {"name": "WATCH_NAMESPACE", "value": watches}]}]},
        "status": {"phase": "Running"}})
}

const GO: &str = "ghcr.io/cozystack/etcd-operator:v0.5.4";
const POD: &str = "/api/v1/namespaces/old/pods/p";

#[tokio::test(start_paused = true)]
async fn without_another_operator_the_work_begins_at_once() {
    let api = FakeApi::default();
    let began = Instant::now();
    Operator::start(&api, "a", &[]).at_work(1).await;
    assert!(began.elapsed() < Duration::from_millis(100), "{:?}", began.elapsed());
    let lists: Vec<_> =
        api.take_log().into_iter().filter(|observed| !observed.path.contains("/namespaces/")).collect();
    assert_eq!(lists.len(), 2, "{lists:?}");
}

#[tokio::test(start_paused = true)]
async fn the_newcomer_in_another_namespace_waits_and_begins_by_itself_when_the_first_stops() {
    let api = FakeApi::default();
    let (first, owns) = Operator::start(&api, "a", &[]).at_work(1).await;
    let second = Operator::start(&api, "b", &[]);
    seconds(600).await;
    assert!(!second.is_leading() && owns.valid_for(Duration::from_secs(10)));
    let OtherOperators::Running(text) = second.last() else { panic!("{:?}", second.last()) };
    assert!(text.starts_with("An operator in namespace a works on the same clusters."), "{text}");
    // It is killed, so its Lease has to run out.
    drop(first);
    second.at_work(60).await;
}

#[tokio::test(start_paused = true)]
async fn an_operator_in_another_namespace_waits_as_long_as_any_replica_has_shards() {
    let api = FakeApi::default();
    let replica = |identity: &str| Operator::replica(&api, "a", &[], identity.to_owned(), 4).at_work(1);
    let ((first, _), (second, owns)) = (replica("first").await, replica("second").await);
    let other = Operator::start(&api, "b", &[]);
    drop(first);
    seconds(300).await;
    assert!(!other.is_leading() && owns.valid_for(Duration::from_secs(10)));
    drop(second);
    other.at_work(60).await;
}

#[tokio::test(start_paused = true)]
async fn a_restart_of_the_first_does_not_pass_its_work_to_the_newcomer() {
    let api = FakeApi::default();
    let (first, _) = Operator::start(&api, "a", &[]).at_work(1).await;
    let second = Operator::start(&api, "b", &[]);
    seconds(60).await;
    first.release().await.unwrap();
    seconds(10).await;
    let (_first, owns) = Operator::start(&api, "a", &[]).at_work(1).await;
    seconds(300).await;
    assert!(!second.is_leading() && owns.valid_for(Duration::from_secs(10)));
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_was_left_behind_is_waited_for_once_whatever_its_clock_said() {
    for renewed in ["1970-01-01T00:00:00.000000Z", "2099-01-01T00:00:00.000000Z"] {
        let api = FakeApi::default();
        api.put(&format!("{LEASES}/old/leases/l"), left_behind(renewed));
        run_pod(&api, "old");
        grant(&api, "old", &[""]);
        let operator = Operator::start(&api, "a", &[]);
        seconds(14).await;
        assert!(!operator.is_leading());
        let OtherOperators::Unknown(text) = operator.last() else { panic!("{:?}", operator.last()) };
        assert!(text.starts_with("An operator in namespace old may work on the same clusters."), "{text}");
        operator.at_work(7).await;
    }
}

#[tokio::test(start_paused = true)]
async fn operators_with_namespaces_of_their_own_work_side_by_side() {
    let api = FakeApi::default();
    let _first = Operator::start(&api, "a", &["x", "y"]).at_work(1).await;
    let _second = Operator::start(&api, "b", &["z"]).at_work(1).await;
    let overlaps = [Operator::start(&api, "c", &["y", "q"]), Operator::start(&api, "d", &[])];
    seconds(60).await;
    for operator in overlaps {
        assert!(matches!(operator.last(), OtherOperators::Running(_)), "{:?}", operator.last());
    }
}

#[tokio::test(start_paused = true)]
async fn the_go_operator_without_leader_election_is_waited_for_until_its_pod_is_gone() {
    let api = FakeApi::default();
    api.put(POD, go_pod(GO, &["--metrics-bind-address=:8080", "--leader-elect=false"], ""));
    grant(&api, "old", &[""]);
    let operator = Operator::start(&api, "a", &[]);
    seconds(60).await;
    let OtherOperators::Running(text) = operator.last() else { panic!("{:?}", operator.last()) };
    assert!(text.contains("Pod old/p") && text.contains("without --leader-elect"), "{text}");
    api.with(|objects| objects.remove(POD));
    operator.at_work(20).await;
}

#[tokio::test(start_paused = true)]
async fn pods_of_others_are_no_reason_to_wait() {
    let elects = go_pod(GO, &["--leader-elect", "--metrics-bind-address=:8080"], "");
    let elsewhere = go_pod(GO, &[], "x,z");
    let other = go_pod("ghcr.io/example/kafka-operator:v1", &[], "");
    let mut ended = go_pod(GO, &[], "");
    ended["status"]["phase"] = json!("Succeeded");
    for pod in [elects, elsewhere, other, ended] {
        let api = FakeApi::default();
        api.put(POD, pod);
        grant(&api, "old", &[""]);
        Operator::start(&api, "a", &["y"]).at_work(1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn what_the_go_operator_watches_is_read_from_its_pod() {
    for (theirs, waits) in [("x,z", false), ("y", true), ("", true)] {
        let api = FakeApi::default();
        api.put(POD, go_pod(GO, &["--leader-elect"], theirs));
        grant(&api, "old", &[""]);
        api.put(&format!("{LEASES}/old/leases/l"), left_behind("2026-01-01T00:00:00.000000Z"));
        let operator = Operator::start(&api, "a", &["y"]);
        seconds(1).await;
        assert_eq!(operator.is_leading(), !waits, "{theirs:?}: {:?}", operator.last());
    }
}

#[tokio::test(start_paused = true)]
async fn a_missing_permission_to_list_leases_does_not_stop_the_operator() {
    let api = FakeApi::default();
    api.faults(
        |observed| if observed.path.contains("/namespaces/") { Fault::None } else { Fault::Refuse(403) },
    );
    Operator::start(&api, "a", &[]).at_work(15).await;
}

#[tokio::test(start_paused = true)]
async fn an_api_server_that_has_not_read_its_roles_yet_does_not_hide_another_operator() {
    let api = FakeApi::default();
    let _first = Operator::start(&api, "a", &[]).at_work(1).await;
    let began = Instant::now();
    api.faults(move |observed| {
        let early = began.elapsed() < Duration::from_secs(6) && !observed.path.contains("/namespaces/");
        if early { Fault::Refuse(403) } else { Fault::None }
    });
    let second = Operator::start(&api, "b", &[]);
    seconds(60).await;
    assert!(!second.is_leading());
}

/// A tenant does what it can: a Lease that is renewed and promises years, and a Pod like the Go operator's.
async fn pretend(api: &FakeApi, times: usize) {
    api.put(POD, go_pod(GO, &[], ""));
    for n in 0..times {
        let mut lease = left_behind(&format!("2026-01-01T00:00:00.{n:06}Z"));
        lease["spec"]["leaseDurationSeconds"] = json!(2_000_000_000);
        api.put(&format!("{LEASES}/old/leases/l"), lease);
        seconds(2).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_tenant_that_pretends_to_be_an_operator_stops_nobody() {
    for rights in [&[][..], &["old"]] {
        let api = FakeApi::default();
        grant(&api, "old", rights);
        pretend(&api, 1).await;
        let (_lease, owns) = Operator::start(&api, "a", &[]).at_work(1).await;
        pretend(&api, 300).await;
        assert!(owns.valid_for(Duration::from_secs(10)), "{rights:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_operator_that_may_write_where_this_one_works_is_waited_for() {
    for (rights, waits) in [(&["y"][..], false), (&["y", "z"], true), (&[""], true)] {
        let api = FakeApi::default();
        grant(&api, "old", rights);
        pretend(&api, 1).await;
        let operator = Operator::start(&api, "a", &["y", "z"]);
        seconds(1).await;
        assert_eq!(operator.is_leading(), !waits, "{rights:?}: {:?}", operator.last());
    }
}

/// Refuses all lists of Pods, and gives this namespace the account that its Pod runs as.
fn without_pods(api: &FakeApi, namespace: &str) {
    api.faults(|observed| if observed.path.ends_with("/pods") { Fault::Refuse(403) } else { Fault::None });
    let account = json!({"metadata": {"name": "operator", "namespace": namespace}});
    api.put(&format!("/api/v1/namespaces/{namespace}/serviceaccounts/operator"), account);
}

#[tokio::test(start_paused = true)]
async fn an_operator_with_permissions_in_some_namespaces_is_waited_for_and_a_tenant_with_the_same_is_not() {
    for ours in [&["y", "z"][..], &[]] {
        for (theirs, everywhere, waits) in
            [(["x", "y"], &["leases"][..], true), (["x", "y"], &[], false), (["v", "w"], &["leases"], false)]
        {
            let api = FakeApi::default();
            let _first = Operator::start(&api, "a", &["x", "y"]).at_work(1).await;
            let rights = json!({"namespaces": theirs, "resources": everywhere});
            api.put("/rights/system:serviceaccount:a:operator", rights);
            if !ours.is_empty() {
                without_pods(&api, "a");
            }
            let second = Operator::start(&api, "b", ours);
            seconds(if waits { 60 } else { 1 }).await;
            assert_eq!(
                second.is_leading(),
                !waits,
                "{ours:?} {theirs:?} {everywhere:?}: {:?}",
                second.last()
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn without_permission_to_list_pods_the_go_operator_is_found_by_its_lease_and_a_tenant_is_ignored() {
    for (rights, waits) in [("", true), ("old", false)] {
        let api = FakeApi::default();
        without_pods(&api, "old");
        grant(&api, "old", &[rights]);
        pretend(&api, 1).await;
        let operator = Operator::start(&api, "a", &["y"]);
        pretend(&api, 30).await;
        assert_eq!(operator.is_leading(), !waits, "{rights:?}: {:?}", operator.last());
        assert_eq!(format!("{:?}", operator.last()).contains("list the Pods in old"), waits);
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_without_a_renewal_is_waited_for_a_minute_at_most() {
    let api = FakeApi::default();
    pretend(&api, 1).await;
    run_pod(&api, "old");
    api.with(|objects| objects.remove(POD));
    grant(&api, "old", &[""]);
    Operator::start(&api, "a", &[]).at_work(66).await;
}

#[tokio::test(start_paused = true)]
async fn without_permission_to_review_others_are_waited_for_and_stop_no_working_operator() {
    let api = FakeApi::default();
    api.faults(|observed| if observed.path.contains("reviews") { Fault::Refuse(403) } else { Fault::None });
    let (_lease, owns) = Operator::start(&api, "a", &[]).at_work(1).await;
    pretend(&api, 300).await;
    assert!(owns.valid_for(Duration::from_secs(10)));
    let second = Operator::start(&api, "b", &[]);
    seconds(60).await;
    assert!(matches!(second.last(), OtherOperators::Running(_)), "{:?}", second.last());
}

#[tokio::test(start_paused = true)]
async fn a_working_operator_yields_to_one_that_does_not_check_for_others() {
    for args in [&["--leader-elect"][..], &[]] {
        let api = FakeApi::default();
        let (_lease, owns) = Operator::start(&api, "a", &[]).at_work(1).await;
        grant(&api, "old", &[""]);
        api.put(POD, go_pod(GO, args, ""));
        for n in 0..200 {
            if !args.is_empty() {
                let renewed = format!("2026-01-01T00:00:00.{n:06}Z");
                api.put(&format!("{LEASES}/old/leases/l"), left_behind(&renewed));
            }
            seconds(2).await;
        }
        assert!(!owns.valid_for(Duration::ZERO), "{args:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_working_operator_checks_for_others_with_one_request_in_half_a_minute() {
    let api = FakeApi::default();
    let _first = Operator::start(&api, "a", &[]).at_work(1).await;
    api.take_log();
    seconds(605).await;
    let log = api.take_log();
    let checks: Vec<_> = log.iter().filter(|observed| !observed.path.contains("/leases/")).collect();
    assert_eq!(checks.len(), 20, "{checks:?}");
    assert!(checks.iter().all(|observed| observed.query.contains("limit=50")), "{checks:?}");
}

#[tokio::test(start_paused = true)]
async fn an_operator_in_the_go_operators_deployment_does_not_wait_for_itself_or_its_replicas() {
    // By its Pod's UID, or by its Pod's name where the manifest does not tell the UID.
    for identity in ["uid-1", "pod-1_0f"] {
        let api = FakeApi::default();
        grant(&api, "a", &[""]);
        for n in 1..3 {
            let mut pod = go_pod("example.org/etcd-operator:v1", &[], "");
            let identity = json!({"namespace": "a", "name": format!("pod-{n}"), "uid": format!("uid-{n}")});
            pod["metadata"].as_object_mut().unwrap().extend(identity.as_object().unwrap().clone());
            api.put(&format!("/api/v1/namespaces/a/pods/pod-{n}"), pod);
        }
        let settings = LeaseSettings {
            namespace: "a".into(),
            name: "l".into(),
            identity: identity.into(),
            watches: vec![],
            ..Default::default()
        };
        let (client, mut lease) = (api.client(), None);
        let begun =
            timeout(Duration::from_secs(1), acquire_exclusive(&client, &settings, &mut lease, |_| ())).await;
        assert!(begun.is_ok(), "{identity}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_version_in_the_same_namespace_does_not_stop_the_one_at_work() {
    let api = FakeApi::default();
    let (_lease, owns) = Operator::start(&api, "a", &[]).at_work(1).await;
    let mut pod = go_pod("example.org/etcd-operator:v2", &[], "");
    pod["metadata"]["namespace"] = json!("a");
    api.put("/api/v1/namespaces/a/pods/next", pod);
    seconds(700).await;
    assert!(owns.valid_for(Duration::from_secs(10)));
}

#[tokio::test(start_paused = true)]
async fn an_operator_that_is_stopped_during_the_check_can_release_its_lease() {
    let api = FakeApi::default();
    api.faults(|observed| if observed.path.contains("/namespaces/") { Fault::None } else { Fault::Hang });
    let settings =
        LeaseSettings { namespace: "a".into(), name: "l".into(), identity: "i".into(), ..Default::default() };
    let (client, mut lease) = (api.client(), None);
    let begun =
        timeout(Duration::from_secs(5), acquire_exclusive(&client, &settings, &mut lease, |_| ())).await;
    assert!(begun.is_err());
    let holder = || api.get(&format!("{LEASES}/a/leases/l")).unwrap()["spec"]["holderIdentity"].clone();
    assert_eq!(holder(), "i");
    lease.unwrap().release().await.unwrap();
    assert_eq!(holder(), "");
}

#[tokio::test(start_paused = true)]
async fn a_list_that_does_not_end_is_read_for_ten_pages() {
    let pages = Arc::new(Mutex::new(0));
    let count = pages.clone();
    let client = Client::new(
        tower::service_fn(move |_: http::Request<kube::client::Body>| {
            *count.lock().unwrap() += 1;
            let page =
                json!({"kind": "List", "apiVersion": "v1", "metadata": {"continue": "x"}, "items": []});
            let body = kube::client::Body::from(serde_json::to_vec(&page).unwrap());
            async { Ok::<_, std::convert::Infallible>(http::Response::new(body)) }
        }),
        "default",
    );
    let mut detector = Detector {
        client,
        settings: LeaseSettings::default(),
        is_leading: false,
        observed: BTreeMap::new(),
        refusals: BTreeMap::new(),
        ignored: BTreeSet::new(),
        reported: OtherOperators::None,
        report: |_: &OtherOperators| (),
    };
    assert_eq!(detector.by_pod().await, Ok(OtherOperators::None));
    assert_eq!(*pages.lock().unwrap(), PAGES);
}

mod slow {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn of_operators_that_start_at_once_one_works_and_never_two() {
        for round in 0..30 {
            let api = FakeApi::default();
            api.faults(|_| match rand::random_range(0..20) {
                0 => Fault::Refuse(503),
                1 => Fault::LoseReply,
                _ => Fault::Slow(Duration::from_millis(rand::random_range(0..2_000))),
            });
            let mut waiting: Vec<_> = ["a", "b", "c"].map(|ns| Operator::start(&api, ns, &[])).into();
            let mut working: Vec<(LeaseLoop, Ownership)> = Vec::new();
            // Chance decides how long the candidates yield to each other. A day is for an election that never ends.
            for second in 0.. {
                if second >= 600 && !working.is_empty() {
                    break;
                }
                assert!(second < 86_400, "round {round}: nobody works: {:?}", waiting[0].last());
                seconds(1).await;
                while let Some(ready) = waiting.iter().position(Operator::is_leading) {
                    working.push(waiting.remove(ready).at_work(0).await);
                }
                let valid = working.iter().filter(|(_, owns)| owns.valid_for(Duration::ZERO)).count();
                assert!(valid < 2, "round {round}: {valid} work at once");
            }
        }
    }
}
