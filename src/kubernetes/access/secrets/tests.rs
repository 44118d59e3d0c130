use std::time::Duration;

use serde_json::json;

use super::*;
use crate::fake_api::{FakeApi, Fault, RecordedRequest};

fn cluster(name: &str) -> ClusterKey {
    ClusterKey { namespace: "ns".into(), name: name.into(), uid: name.into() }
}

fn put(api: &FakeApi, name: &str, password: &str) {
    let text = |text: &str| k8s_openapi::ByteString(text.into());
    let data = json!({ "password": text(password), "notes": text("for people") });
    api.put(
        &format!("/api/v1/namespaces/ns/secrets/{name}"),
        json!({"metadata": {"name": name, "namespace": "ns"}, "data": data}),
    );
}

fn secrets(api: &FakeApi) -> (Secrets, Stores) {
    let stores = Stores::start(api.client(), &["ns".into()]);
    (Secrets::new(api.client(), CallLimiter::new(9, || {}), &["ns".into()], stores.clone()), stores)
}

fn named(names: &[&str]) -> BTreeSet<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

fn is_of_secrets(seen: &RecordedRequest) -> bool {
    seen.path.contains("/secrets")
}

async fn password(secrets: &Secrets, name: &str) -> Option<String> {
    tokio::time::sleep(Duration::from_secs(60)).await;
    match secrets.get("ns", name) {
        SecretState::Present(content) => content.text("password"),
        _ => None,
    }
}

#[tokio::test(start_paused = true)]
async fn no_request_for_a_secret_is_made_until_a_cluster_names_one() {
    let api = FakeApi::default();
    let (secrets, _stores) = secrets(&api);
    secrets.subscribe(&cluster("plain"), named(&[]));
    tokio::time::sleep(Duration::from_secs(300)).await;
    assert!(!api.take_log().iter().any(is_of_secrets));
}

#[tokio::test(start_paused = true)]
async fn only_the_content_of_named_secrets_is_asked_for() {
    let api = FakeApi::default();
    put(&api, "mine", "a");
    put(&api, "other", "b");
    let (secrets, _stores) = secrets(&api);
    secrets.subscribe(&cluster("c"), named(&["mine"]));
    assert_eq!(password(&secrets, "mine").await.as_deref(), Some("a"));
    assert!(matches!(secrets.get("ns", "other"), SecretState::Unknown));
    for seen in api.take_log().iter().filter(|seen| is_of_secrets(seen)) {
        assert!(seen.path.ends_with("/mine") || seen.path.ends_with("/secrets"), "{seen:?}");
    }
    secrets.subscribe(&cluster("c"), named(&[]));
    assert!(matches!(secrets.get("ns", "mine"), SecretState::Unknown), "it is forgotten");
}

#[tokio::test(start_paused = true)]
async fn a_cluster_is_told_when_its_secret_comes_changes_and_goes() {
    let api = FakeApi::default();
    let (secrets, stores) = secrets(&api);
    secrets.subscribe(&cluster("c"), named(&["one"]));
    // The fake's watch shows nothing, so this stands in for it.
    let wakes = async |version: Option<&str>| {
        secrets.shared.record_version(&("ns".into(), "one".into()), version.map(str::to_owned));
        let news = tokio::time::timeout(Duration::from_secs(9), stores.queue().next()).await.unwrap();
        assert!(news.iter().all(|touched| touched.cluster.as_deref() == Some("c")), "{news:?}");
    };
    wakes(None).await;
    assert!(matches!(secrets.get("ns", "one"), SecretState::Absent));
    for text in ["one", "two"] {
        put(&api, "one", text);
        wakes(Some(text)).await;
        assert_eq!(password(&secrets, "one").await.as_deref(), Some(text));
    }
    api.with(|objects| objects.clear());
    wakes(None).await;
    assert!(matches!(secrets.get("ns", "one"), SecretState::Absent));
}

#[tokio::test(start_paused = true)]
async fn a_secret_stays_known_while_the_api_server_fails_and_a_missing_permission_is_reported() {
    let api = FakeApi::default();
    put(&api, "one", "one");
    let (secrets, _stores) = secrets(&api);
    api.faults(|seen| if is_of_secrets(seen) { Fault::Refuse(403) } else { Fault::None });
    secrets.subscribe(&cluster("c"), named(&["one"]));
    assert_eq!(password(&secrets, "one").await, None);
    assert!(matches!(secrets.get("ns", "one"), SecretState::Refused(_)));
    api.faults(|_| Fault::None);
    assert_eq!(password(&secrets, "one").await.as_deref(), Some("one"));
    put(&api, "one", "two");
    api.faults(|_| Fault::Refuse(500));
    secrets.shared.record_version(&("ns".into(), "one".into()), Some("two".into()));
    assert_eq!(password(&secrets, "one").await.as_deref(), Some("one"));
}

#[tokio::test(start_paused = true)]
async fn a_name_that_no_secret_can_have_is_refused_at_once_and_enters_no_url() {
    let api = FakeApi::default();
    let (secrets, _stores) = secrets(&api);
    let long = "a".repeat(254);
    let bad =
        ["", "?", "?watch=1", "a#b", "../pods/a", "%61", "a b", " a", "a\n", "A", "a_b", "a..b", "a-", &long];
    secrets.subscribe(&cluster("c"), named(&bad));
    for name in bad {
        let message = if name.is_empty() { "its name is empty" } else { "its name is not valid" };
        assert!(
            matches!(secrets.get("ns", name), SecretState::Refused(why) if why.to_string().starts_with(message)),
            "{name:?}"
        );
    }
    tokio::time::sleep(Duration::from_secs(300)).await;
    assert!(!api.take_log().iter().any(|seen| seen.path.contains("/secrets/")));
    assert!(bad.iter().all(|name| matches!(secrets.get("ns", name), SecretState::Refused(_))));
}

#[tokio::test(start_paused = true)]
async fn a_read_that_keeps_failing_is_reported_and_still_repeated() {
    for fault in [Fault::Refuse(500), Fault::Refuse(429), Fault::Refuse(400), Fault::Hang] {
        let api = FakeApi::default();
        put(&api, "one", "one");
        let (secrets, _stores) = secrets(&api);
        api.faults(move |seen| if is_of_secrets(seen) { fault } else { Fault::None });
        secrets.subscribe(&cluster("c"), named(&["one"]));
        tokio::time::sleep(REPORT_FAILURE_AFTER / 2).await;
        assert!(matches!(secrets.get("ns", "one"), SecretState::Unknown), "{fault:?} may pass");
        tokio::time::sleep(Duration::from_secs(60)).await;
        let first = secrets.get("ns", "one");
        assert!(matches!(first, SecretState::Refused(_)), "{fault:?}: {first:?}");
        api.faults(|seen| if is_of_secrets(seen) { Fault::Refuse(503) } else { Fault::None });
        tokio::time::sleep(Duration::from_secs(200)).await;
        assert!(secrets.get("ns", "one").is(&first), "the status is not written again");
        api.faults(|_| Fault::None);
        assert_eq!(password(&secrets, "one").await.as_deref(), Some("one"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_is_repeated_only_if_the_watch_has_shown_another_version_meanwhile() {
    for (text, reads) in [("old", 1), ("new", 2)] {
        let api = FakeApi::default();
        put(&api, "one", "old");
        let slow = Duration::from_secs(2);
        api.faults(move |seen| if seen.path.ends_with("/one") { Fault::Slow(slow) } else { Fault::None });
        let (secrets, _stores) = secrets(&api);
        secrets.subscribe(&cluster("c"), named(&["one"]));
        tokio::time::sleep(slow / 2).await;
        if text == "new" {
            put(&api, "one", text);
        }
        let stored = api.get("/api/v1/namespaces/ns/secrets/one").unwrap();
        let version = stored["metadata"]["resourceVersion"].as_str().map(str::to_owned);
        secrets.shared.record_version(&("ns".into(), "one".into()), version);
        assert_eq!(password(&secrets, "one").await.as_deref(), Some(text));
        assert_eq!(api.take_log().iter().filter(|seen| seen.path.ends_with("/one")).count(), reads);
    }
}

// Tenants write Secrets of 1 MiB, and all that clusters name are in memory at once.
#[tokio::test(start_paused = true)]
async fn only_what_is_used_is_kept_and_a_value_that_is_too_large_is_refused_in_words() {
    let api = FakeApi::default();
    put(&api, "one", &"x".repeat(256 << 10));
    let (secrets, _stores) = secrets(&api);
    secrets.subscribe(&cluster("c"), named(&["one"]));
    assert_eq!(password(&secrets, "one").await.map(|text| text.len()), Some(256 << 10));
    let SecretState::Present(content) = secrets.get("ns", "one") else { panic!() };
    assert_eq!(content.get("notes"), None);

    let change = async |version: Option<&str>| {
        secrets.shared.record_version(&("ns".into(), "one".into()), version.map(str::to_owned));
        tokio::time::sleep(Duration::from_secs(60)).await;
        secrets.get("ns", "one")
    };
    put(&api, "one", &"x".repeat((256 << 10) + 1));
    let SecretState::Refused(why) = change(Some("large")).await else { panic!("it is kept") };
    let why = why.to_string();
    assert!(why.contains("password") && why.contains("256 KiB") && !why.contains("xx"), "{why}");
    api.with(|objects| objects.clear());
    assert!(matches!(change(None).await, SecretState::Absent), "it was deleted since");
}

fn count(api: &FakeApi, is: impl Fn(&RecordedRequest) -> bool) -> usize {
    api.take_log().iter().filter(|seen| is(seen)).count()
}

#[tokio::test(start_paused = true)]
async fn shards_share_one_watch_and_a_released_shard_leaves_nothing_behind() {
    let api = FakeApi::default();
    put(&api, "own", "old");
    put(&api, "both", "both");
    let (secrets, _stores) = secrets(&api);
    let (first, second) = (secrets.for_shard(), secrets.for_shard());
    first.subscribe(&cluster("a"), named(&["own", "both"]));
    second.subscribe(&cluster("b"), named(&["both"]));
    assert_eq!(password(&first, "own").await.as_deref(), Some("old"));
    assert_eq!(secrets.shared.lock().watches.len(), 1);
    assert_eq!(count(&api, |seen| seen.path.ends_with("/both")), 1);

    first.forget_all();
    first.subscribe(&cluster("a"), named(&["own"]));
    assert!(matches!(first.get("ns", "own"), SecretState::Unknown));
    assert_eq!(password(&second, "both").await.as_deref(), Some("both"));
    assert_eq!(count(&api, |seen| seen.path.ends_with("/own")), 0);

    // Another replica has written it, and the fake's watch shows nothing.
    put(&api, "own", "new");
    let third = secrets.for_shard();
    third.subscribe(&cluster("a"), named(&["own"]));
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(third.get("ns", "own").present().unwrap().text("password").as_deref(), Some("new"));

    second.forget_all();
    third.forget_all();
    let state = secrets.shared.lock();
    assert!(state.secrets.is_empty() && state.watches.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_cluster_waits_for_its_first_reads_only_and_not_for_long() {
    let api = FakeApi::default();
    put(&api, "one", "one");
    let (secrets, _stores) = secrets(&api);
    let [plain, read, stuck] = ["plain", "read", "stuck"].map(cluster);
    api.faults(|seen| if seen.path.ends_with("/hangs") { Fault::Hang } else { Fault::None });
    secrets.subscribe(&plain, named(&[]));
    secrets.subscribe(&read, named(&["one", "absent"]));
    secrets.subscribe(&stuck, named(&["one", "hangs"]));
    let loading = || [&plain, &read, &stuck].map(|cluster| secrets.is_loading(cluster));
    assert_eq!(loading(), [false, true, true]);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(loading(), [false, false, true]);

    // Their actors are running, and must keep their view.
    secrets.subscribe(&plain, named(&["hangs"]));
    secrets.subscribe(&read, named(&["hangs"]));
    assert_eq!(loading(), [false, false, true]);
    tokio::time::sleep(REPORT_FAILURE_AFTER).await;
    assert_eq!(loading(), [false; 3]);
}

#[test]
fn no_content_shows_in_a_log() {
    let secret: Secret =
        serde_json::from_value(json!({"metadata": {"name": "s"}, "stringData": {"password": "s3cret"},
        "data": {"password": "czNjcmV0"}}))
        .unwrap();
    let record_version = format!("{:?}", SecretState::of(secret));
    assert_eq!(record_version, "Present(Secret(s))");
}
