//! Leader election: one operator is active, and the standby continues its work.

use std::time::Duration;

use etcd_operator_testbed::{OperatorProcess, eventually};
use k8s_openapi::api::coordination::v1::Lease;

use crate::support::api_relay::ApiRelay;
use crate::support::converged::converged;
use crate::support::frozen::Frozen;
use crate::support::writer::Writer;
use crate::support::{LIMIT, Scene, etcd, membership_log};

/// The Lease lasts 15 s from its last renewal; the rest is for the successor's next look at it.
const TAKEOVER: Duration = Duration::from_secs(45);
const FIRST: (&str, &str) = ("POD_UID", "00000000-0000-4000-8000-00000000000a");
const SECOND: (&str, &str) = ("POD_UID", "00000000-0000-4000-8000-00000000000b");

/// The outcome of a change that was sent and not answered yet, in the operator's log.
const SENT: &str = "\"outcome\":\"sent\"";

const LEASE: &str = "aa20b3a9.etcd-operator.cozystack.io";

fn holder(lease: &Lease) -> Option<&str> {
    lease.spec.as_ref()?.holder_identity.as_deref()
}

async fn held_by(scene: &Scene, who: &str, limit: Duration) {
    scene
        .wait_within(LEASE, &format!("{who} holds the Lease"), limit, |lease| holder(lease) == Some(who))
        .await;
}

/// A cluster of one with a client, just told to grow to three, and the first of two operators, behind link `number`.
async fn growing(namespace: &str, number: u8) -> (Scene, ApiRelay, Writer, OperatorProcess) {
    let mut scene = Scene::without_operator(namespace).await;
    let link = ApiRelay::open(&scene.testbed, scene.namespace.name(), number).await;
    scene.start(&[FIRST, link.variable()]).await;
    held_by(&scene, FIRST.1, TAKEOVER).await;
    let second = scene.another(&[SECOND]);
    scene.cluster("db", 1).await;
    converged(&scene, "db", 1, LIMIT).await;
    let writer = Writer::start(&scene, "db").await;
    let first = scene.operator.replace(second).unwrap();
    scene.scale("db", 3).await;
    (scene, link, writer, first)
}

/// Ends the test once the cluster has grown to three, with each change made once and nothing lost.
async fn whole(scene: Scene, writer: Writer) {
    converged(&scene, "db", 3, LIMIT).await;
    scene.already_count([3, 3, 3, 2]).await;
    writer.finish(&scene).await;
    let counts = membership_log::check(&scene, &[]);
    assert_eq!((counts["member-add"], counts["member-promote"]), (2, 2), "{counts:?}");
    scene.finish().await;
}

/// Until the cluster has two voters, on the way to three.
async fn two_voters(scene: &Scene) {
    eventually("two voters", LIMIT, async || {
        let list = etcd::list(scene, "db").await?;
        if list.counts().0 >= 2 { Ok(()) } else { Err(format!("{list:?}")) }
    })
    .await
    .unwrap();
}

/// Waits until this operator has said that it sends this change, and returns at that very moment.
async fn sends(operator: &OperatorProcess, change: &str) {
    let change = format!("\"change\":\"{change}\"");
    let is_it = |line: &str| line.contains(&change) && line.contains(SENT);
    let sent = async {
        while !operator.log().unwrap().lines().any(is_it) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(LIMIT, sent).await.unwrap_or_else(|_| panic!("no {change} was sent"));
}

fn sent(log: &str) -> usize {
    log.lines().filter(|l| l.contains("\"etcd_operator::membership\"") && l.contains(SENT)).count()
}

fn writes(log: &str) -> usize {
    log.lines().filter(|l| l.contains("\"etcd_operator::membership\"")).count()
}

// It stands still from the moment at which it sends a change until its successor has done all there was to do.
#[tokio::test]
async fn an_operator_that_wakes_after_its_lease_ran_out_in_the_middle_of_a_change_does_nothing_and_ends() {
    let (scene, link, writer, mut first) = growing("froze", 2).await;
    sends(&first, "member-promote").await;
    let frozen = Frozen::operator(&first);
    held_by(&scene, SECOND.1, 2 * TAKEOVER).await;
    converged(&scene, "db", 3, LIMIT).await;

    let (before, woken) = (sent(&first.log().unwrap()), scene.testbed.audit_log().mark().unwrap());
    drop(frozen);
    let status = first.wait(LIMIT).await.unwrap();
    assert!(!status.success(), "an operator that lost its Lease ends, to be started anew");
    assert_eq!(sent(&first.log().unwrap()), before, "it sent a change after it woke");
    let namespace = scene.namespace.name();
    let late = scene.testbed.audit_log().since(woken).unwrap().of_source(link.source());
    // A write that was on its way when it froze arrives now, and the API server refuses it: the object is another one.
    // Only the Event about what it had done before is still told.
    let late = late.filter(|r| r.namespace == namespace && r.code < 400 && r.resource != "events");
    // Only a create cannot be refused so. Its successor lets go of a member that it made too many, before etcd knows it.
    let late = late.filter(|r| (r.verb.as_str(), r.resource.as_str()) != ("create", "etcdmembers"));
    assert_eq!(late.writes(), 0, "it wrote after it woke: {:?}", late.counts());

    eventually("no object too many", LIMIT, async || {
        let count = scene.count().await;
        if count == [3, 3, 3, 2] { Ok(()) } else { Err(format!("{count:?} members, Pods, PVCs, Services")) }
    })
    .await
    .unwrap();
    whole(scene, writer).await;
}

// It could still reach etcd, and must not.
#[tokio::test]
async fn an_operator_cut_off_from_the_api_server_stops_in_time_and_its_successor_goes_on() {
    let (scene, link, writer, mut first) = growing("alone", 3).await;
    two_voters(&scene).await;
    link.cut();
    let status = first.wait(LIMIT).await.unwrap();
    assert!(!status.success(), "an operator that lost its Lease ends, to be started anew");
    let log = first.log().unwrap();
    let (_, after) = log.split_once("this process no longer holds the Lease").expect("it knows why it ends");
    assert_eq!(sent(after), 0, "it sent a change after its Lease was over: {after}");

    held_by(&scene, SECOND.1, TAKEOVER).await;
    whole(scene, writer).await;
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn an_operator_that_ends_when_asked_hands_its_lease_over_at_once() {
        let mut scene = Scene::without_operator("hand").await;
        scene.start(&[FIRST]).await;
        held_by(&scene, FIRST.1, TAKEOVER).await;
        let second = scene.another(&[SECOND]);
        let first = scene.operator.replace(second).unwrap();
        assert!(first.stop().await.unwrap().success());
        scene.already(LEASE, "the Lease is not left to expire", |lease| holder(lease) != Some(FIRST.1)).await;
        held_by(&scene, SECOND.1, TAKEOVER).await;
        scene.finish().await;
    }
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn the_second_operator_waits_and_takes_over_when_the_first_is_killed_in_the_middle_of_a_growth() {
        let mut scene = Scene::without_operator("two").await;
        scene.start(&[FIRST]).await;
        held_by(&scene, FIRST.1, TAKEOVER).await;
        let second = scene.another(&[SECOND]);
        scene.cluster("db", 1).await;
        converged(&scene, "db", 1, LIMIT).await;
        let writer = Writer::start(&scene, "db").await;
        scene.scale("db", 3).await;
        two_voters(&scene).await;
        assert_eq!(writes(&second.log().unwrap()), 0, "it acts without the Lease");

        let mut first = scene.operator.replace(second).unwrap();
        first.kill().await.unwrap();
        held_by(&scene, SECOND.1, TAKEOVER).await;
        whole(scene, writer).await;
    }

    #[tokio::test]
    async fn a_restarted_container_resumes_its_own_lease() {
        let mut scene = Scene::without_operator("same").await;
        scene.start(&[FIRST]).await;
        held_by(&scene, FIRST.1, TAKEOVER).await;
        scene.cluster("db", 1).await;
        converged(&scene, "db", 1, LIMIT).await;
        scene.operator().restart_with(&[FIRST]).await.unwrap();
        scene.scale("db", 2).await;
        converged(&scene, "db", 2, LIMIT).await;
        held_by(&scene, FIRST.1, TAKEOVER).await;
        membership_log::check(&scene, &[]);
        scene.finish().await;
    }
}
