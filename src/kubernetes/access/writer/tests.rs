//! The writer against an API server in memory.

use std::time::Duration;

use k8s_openapi::{api::core::v1::Pod, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use serde_json::json;

use super::*;
use crate::{
    fake_api::{FakeApi, Fault},
    leader::{lease::LeaseLoop, settings::LeaseSettings},
};

const POD: &str = "/api/v1/namespaces/ns/pods/p";

fn pod() -> Pod {
    Pod {
        metadata: ObjectMeta { namespace: Some("ns".into()), name: Some("p".into()), ..Default::default() },
        ..Default::default()
    }
}

fn calls() -> CallLimiter {
    CallLimiter::new(1, || {})
}

fn open(api: &FakeApi) -> Writer {
    Writer::new(api.client(), Ownership::without_lease(), calls())
}

async fn created(writer: &Writer) -> Pod {
    match writer.create(Failpoint::CreatePod, &pod()).await.unwrap() {
        Created::New(pod) => pod,
        Created::Exists => panic!("it exists"),
    }
}

#[tokio::test]
async fn a_second_create_of_the_same_name_is_a_value() {
    let api = FakeApi::default();
    let writer = open(&api);
    created(&writer).await;
    assert_eq!(writer.create(Failpoint::CreatePod, &pod()).await, Ok(Created::Exists));
}

#[tokio::test]
async fn a_patch_of_an_object_that_changed_is_refused() {
    let api = FakeApi::default();
    let writer = open(&api);
    let read = Target::of(&created(&writer).await).unwrap();
    let patch = json!({"metadata": {"labels": {"a": "b"}}});
    let patched = writer.patch::<Pod>(Failpoint::PatchPod, &read, patch.clone()).await.unwrap();
    assert_eq!(patched.metadata.labels.as_ref().unwrap()["a"], "b");
    let stale = writer.patch::<Pod>(Failpoint::PatchPod, &read, patch).await;
    assert!(matches!(stale, Err(ApiFailure::Conflict(_))), "{stale:?}");
}

#[tokio::test]
async fn a_delete_hits_only_the_object_and_version_that_was_read() {
    let api = FakeApi::default();
    let writer = open(&api);
    let read = Target::of(&created(&writer).await).unwrap();
    for wrong in [
        Target { uid: "other".into(), ..read.clone() },
        Target { resource_version: "0".into(), ..read.clone() },
    ] {
        let refused = writer.delete::<Pod>(Failpoint::DeletePod, &wrong).await;
        assert!(matches!(refused, Err(ApiFailure::Conflict(_))), "{refused:?}");
        assert!(api.get(POD).is_some());
    }
    assert_eq!(writer.delete::<Pod>(Failpoint::DeletePod, &read).await, Ok(Deleted::Requested));
    assert_eq!(writer.delete::<Pod>(Failpoint::DeletePod, &read).await, Ok(Deleted::Gone));
}

#[tokio::test(start_paused = true)]
async fn a_write_without_an_answer_is_ambiguous_and_is_not_repeated() {
    let api = FakeApi::default();
    let writer = open(&api);
    for fault in [Fault::LoseReply, Fault::ApplyThen(504), Fault::ApplyThen(500), Fault::ApplyThen(503)] {
        api.with(std::collections::BTreeMap::clear);
        api.take_log();
        api.faults(move |_| fault);
        let outcome = writer.create(Failpoint::CreatePod, &pod()).await;
        assert!(matches!(outcome, Err(ApiFailure::Ambiguous(_))), "{fault:?}: {outcome:?}");
        assert_eq!(api.take_log().len(), 1, "{fault:?}");
        assert!(api.get(POD).is_some(), "the test means it to have landed");
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_sent_once_ownership_ends_sooner_than_the_call_may_take() {
    let api = FakeApi::default();
    let settings =
        LeaseSettings { namespace: "o".into(), name: "l".into(), identity: "a".into(), ..Default::default() };
    let seat = LeaseLoop::start(api.client(), settings);
    let writer = Writer::new(api.client(), seat.acquired().await, calls());
    let read = Target::of(&created(&writer).await).unwrap();

    api.faults(|seen| if seen.path.contains("leases") { Fault::Hang } else { Fault::None });
    tokio::time::sleep(Duration::from_secs(8)).await;
    api.take_log();
    assert!(seat.ownership().is_some(), "the Lease itself has not run out yet");
    assert_eq!(writer.delete::<Pod>(Failpoint::DeletePod, &read).await, Err(ApiFailure::NotOwner));
    assert_eq!(writer.create(Failpoint::CreatePod, &pod()).await, Err(ApiFailure::NotOwner));
    let patch = json!({"metadata": {"labels": {"a": "b"}}});
    assert_eq!(writer.patch::<Pod>(Failpoint::PatchPod, &read, patch).await, Err(ApiFailure::NotOwner));
    let sent = api.take_log();
    assert!(sent.iter().all(|r| r.path.contains("leases")), "{sent:?}");
}

const MEMBER: &str = "/apis/etcd-operator.cozystack.io/v1alpha2/namespaces/ns/etcdmembers/m";

fn member() -> EtcdMember {
    serde_json::from_value(json!({
        "apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdMember",
        "metadata": {"namespace": "ns", "name": "m", "finalizers": ["a/b", MEMBER_FINALIZER, "c/d"]},
        "spec": {"clusterName": "c", "version": "3.6.16", "storage": {}, "initialCluster": "", "clusterToken": "t"},
    }))
    .unwrap()
}

#[tokio::test]
async fn our_finalizer_is_taken_off_and_nobody_elses() {
    let api = FakeApi::default();
    let writer = open(&api);
    let Created::New(read) = writer.create(Failpoint::CreateMember, &member()).await.unwrap() else {
        panic!("it exists")
    };
    assert_eq!(writer.release_member(&read).await, Ok(Deleted::Requested));
    assert_eq!(api.get(MEMBER).unwrap()["metadata"]["finalizers"], json!(["a/b", "c/d"]));
    api.take_log();
    let again: EtcdMember = serde_json::from_value(api.get(MEMBER).unwrap()).unwrap();
    assert_eq!(writer.release_member(&again).await, Ok(Deleted::Requested));
    assert!(api.take_log().is_empty(), "there was nothing to take off");
}

#[tokio::test]
async fn a_finalizer_that_came_meanwhile_is_not_lost() {
    let api = FakeApi::default();
    let writer = open(&api);
    let Created::New(read) = writer.create(Failpoint::CreateMember, &member()).await.unwrap() else {
        panic!("it exists")
    };
    let mut edited = api.get(MEMBER).unwrap();
    edited["metadata"]["finalizers"] = json!(["a/b", MEMBER_FINALIZER, "c/d", "late/one"]);
    api.put(MEMBER, edited.clone());
    let raced = writer.release_member(&read).await;
    assert!(matches!(raced, Err(ApiFailure::Conflict(_))), "{raced:?}");
    assert_eq!(api.get(MEMBER).unwrap()["metadata"]["finalizers"], edited["metadata"]["finalizers"]);
}

#[tokio::test]
async fn a_status_patch_carries_the_version_and_only_what_changed() {
    let api = FakeApi::default();
    let writer = open(&api);
    let Created::New(read) = writer.create(Failpoint::CreateMember, &member()).await.unwrap() else {
        panic!("it exists")
    };
    api.take_log();
    let mut status = read.status_or_default();
    status.member_id = Some("00000000000000ab".into());
    let change = crate::client::patch::diff_of(read.status.as_ref(), &status).unwrap().unwrap();
    writer
        .patch_status::<EtcdMember>(Failpoint::MemberStatus, &Target::of(&read).unwrap(), change)
        .await
        .unwrap();
    let sent = api.take_log().remove(0);
    assert!(sent.path.ends_with("/status"), "{}", sent.path);
    assert_eq!(sent.body["metadata"]["resourceVersion"], json!(read.metadata.resource_version));
    assert_eq!(sent.body["status"]["memberID"], "00000000000000ab");
    assert_eq!(sent.body["spec"], Value::Null);
}

#[tokio::test]
async fn an_object_that_was_never_read_cannot_be_written_to() {
    assert!(Target::of(&pod()).is_err());
}

/// Writes behind a webhook that hangs and fails open.
mod webhook {
    use std::num::NonZeroU32;

    use tokio::time::sleep;

    use super::*;
    use crate::leader::{settings::DURATION, shards::Shards, slow_writes::REMEMBERED};

    const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/o/leases/l";
    const LONGEST: Duration = Duration::from_secs(33);

    fn start(api: &FakeApi, identity: &str, shards: &Shards) -> LeaseLoop {
        let (namespace, name, shards) = ("o".into(), "l".into(), shards.clone());
        let settings = LeaseSettings { namespace, name, identity: identity.into(), shards, watches: vec![] };
        LeaseLoop::start(api.client(), settings)
    }

    fn hang(api: &FakeApi, resource: &'static str, time: Duration) {
        api.faults(move |request| {
            let is_hit = request.method != http::Method::GET && request.path.contains(resource);
            if is_hit { Fault::Webhook(time) } else { Fault::None }
        });
    }

    async fn times_out(writer: &Writer) {
        let first = writer.create(Failpoint::CreatePod, &pod()).await;
        assert!(matches!(first, Err(ApiFailure::Ambiguous(_))), "{first:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn the_second_attempt_gets_through_and_the_lease_is_long_only_while_writes_are_slow() {
        let api = FakeApi::default();
        let lease = start(&api, "a", &Shards::default());
        let writer = Writer::new(api.client(), lease.acquired().await, calls());
        let seconds = || api.get(LEASE).unwrap()["spec"]["leaseDurationSeconds"].clone();
        hang(&api, "pods", LONGEST);
        assert!(!writer.ownership().has_slow_writes());
        times_out(&writer).await;
        let pod = created(&writer).await;
        assert_eq!((seconds(), writer.ownership().has_slow_writes()), (json!(40), true));
        let deleted = writer.delete::<Pod>(Failpoint::DeletePod, &Target::of(&pod).unwrap()).await;
        assert_eq!(deleted, Ok(Deleted::Requested));

        sleep(REMEMBERED).await;
        assert_eq!((seconds(), writer.ownership().has_slow_writes()), (json!(15), false));
        assert!(!writer.ownership().valid_for(DURATION));
        assert!(writer.dry_run(&self::pod()).await.unwrap().is_some(), "a dry run needs one attempt");
        created(&writer).await;
    }

    #[tokio::test(start_paused = true)]
    async fn no_successor_begins_before_a_slow_create_has_landed() {
        for count in [1, 2] {
            for (end, successor) in [("crash", "b"), ("crash", "a"), ("exit", "b"), ("handover", "b")] {
                if (count, end) == (1, "handover") {
                    continue;
                }
                let api = FakeApi::default();
                let [first, second] = [0; 2].map(|_| Shards::new(NonZeroU32::new(count).unwrap()));
                let lease = start(&api, "a", &first);
                let shard = first.take(count - 1, &lease.acquired().await).await;
                let writer = Writer::new(api.client(), shard.ownership().clone(), calls());
                hang(&api, "pods", LONGEST);
                times_out(&writer).await;
                timeout(Duration::from_secs(1), created(&writer)).await.unwrap_err();
                let _running = match end {
                    "crash" => {
                        drop(lease);
                        None
                    }
                    "exit" => {
                        shard.release();
                        lease.release().await.unwrap();
                        None
                    }
                    _ => {
                        shard.release();
                        Some(lease)
                    }
                };
                let (began, next) = (Instant::now(), start(&api, successor, &second));
                second.take(count - 1, &next.acquired().await).await;
                assert!(api.get(POD).is_some(), "{count} shards, {end}, {successor}: the Pod may still land");
                assert!(began.elapsed() < Duration::from_secs(50), "{:?}", began.elapsed());
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_lease_is_released_at_once_if_every_slow_write_was_answered() {
        let api = FakeApi::default();
        let lease = start(&api, "a", &Shards::default());
        let writer = Writer::new(api.client(), lease.acquired().await, calls());
        hang(&api, "pods", LONGEST);
        times_out(&writer).await;
        created(&writer).await;
        lease.release().await.unwrap();
        timeout(Duration::from_secs(1), start(&api, "b", &Shards::default()).acquired()).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_webhook_that_also_holds_up_the_lease_stops_no_write() {
        for seconds in [4, 10, 33] {
            let api = FakeApi::default();
            hang(&api, "/", Duration::from_secs(seconds));
            let lease = start(&api, "a", &Shards::default());
            let ownership = timeout(Duration::from_secs(60), lease.acquired()).await.unwrap();
            let writer = Writer::new(api.client(), ownership, calls());
            let _ = writer.create(Failpoint::CreatePod, &pod()).await;
            for _ in 0..10 {
                writer.create(Failpoint::CreatePod, &pod()).await.unwrap();
            }
            api.faults(|_| Fault::None);
            sleep(REMEMBERED + LONGEST).await;
            assert_eq!(api.get(LEASE).unwrap()["spec"]["leaseDurationSeconds"], 15);
            assert!(writer.ownership().valid_for(timeouts::API_CALL));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn without_a_lease_a_new_process_waits_for_what_the_previous_one_may_have_sent() {
        let ownership = Ownership::without_lease().after_unknown_process();
        sleep(timeouts::SLOW_WRITE).await;
        assert!(ownership.has_slow_writes());
        sleep(Duration::from_secs(1)).await;
        assert!(!ownership.has_slow_writes());
    }
}
