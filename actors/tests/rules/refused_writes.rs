//! A write that is refused for 30 seconds is reported in the status, and so is a learner that makes no progress.

use etcd_operator_api::labels;
use etcd_operator_core::etcd::Refusal;
use etcd_operator_kubernetes::client::error::ApiFailure;
use serde_json::json;

use crate::world::{Fault, Fields as _, Kind, World, secs};

const MESSAGE: &str = "not on Fridays";

/// Each way in which the API server can answer, with what the status must quote of it.
fn refusals() -> Vec<(ApiFailure, &'static str)> {
    let throttled = |retry_after| ApiFailure::Throttled { retry_after, message: MESSAGE.into() };
    let quoted = [
        ApiFailure::Forbidden,
        ApiFailure::Invalid,
        ApiFailure::Conflict,
        ApiFailure::Ambiguous,
        ApiFailure::Other,
    ];
    let quoted = quoted
        .map(|kind| kind(MESSAGE.into()))
        .into_iter()
        .chain([throttled(None), throttled(Some(secs(60)))]);
    quoted.map(|failure| (failure, MESSAGE)).chain([(ApiFailure::NotFound, "404")]).collect()
}

/// Refuses `verb` in every way while the cluster carries out `change`.
async fn is_reported(verb: &'static str, replicas: usize, change: impl Fn(&World)) {
    for (failure, quoted) in refusals() {
        let world = World::with_formed(3).await;
        world.run_for(secs(10)).await;
        let tries = |w: &World| w.at(|s| s.journal.begun.iter().filter(|call| call.verb == verb).count());
        let before = tries(&world);
        world.fault(&[verb], u32::MAX, Fault::Api(failure.clone()));
        change(&world);
        world.until(verb, secs(120), |w| tries(w) > before).await;
        for time in [30, 70] {
            world.run_for(secs(time)).await;
            let degraded = world.status("c").unwrap().degraded;
            assert!(degraded.message.contains(quoted), "{verb}, {failure:?}, after {time} s: {degraded:?}");
            assert_eq!(world.degraded("c"), "ObjectRefused");
        }
        world.clear_faults();
        world.until_settled("c", replicas, secs(600)).await;
        world.until("it is over", secs(120), |w| w.degraded("c") == "Reconciled").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_refusal_ends_when_the_write_is_no_longer_wanted() {
    let world = World::with_formed(1).await;
    world.fault(&["CreateMember"], u32::MAX, Fault::Api(ApiFailure::Forbidden(MESSAGE.into())));
    world.scale("c", 2);
    world.until("it is reported", secs(30), |w| w.degraded("c") == "ObjectRefused").await;
    world.pause("c", true);
    world.until("it is over", secs(120), |w| w.degraded("c") != "ObjectRefused").await;
}

#[tokio::test(start_paused = true)]
async fn a_write_that_has_landed_is_not_reported_while_the_member_waits_for_its_turn() {
    for verb in ["CreatePvc", "RecordJoin", "CreatePod", "WriteMemberStatus"] {
        let world = World::with_formed(1).await;
        world.fault(&["MemberAdd"], u32::MAX, Fault::Refuse(Refusal::UnhealthyCluster));
        world.fault(&[verb], u32::MAX, Fault::LostAnswer(secs(1)));
        world.scale("c", 2);
        for second in 0..60 {
            world.run_for(secs(1)).await;
            assert_ne!(world.degraded("c"), "ObjectRefused", "{verb}, after {second} s");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_status_is_reported_by_one_event() {
    let world = World::with_formed(1).await;
    world.fault(&["WriteStatus"], u32::MAX, Fault::Api(ApiFailure::Invalid(MESSAGE.into())));
    world.scale("c", 2);
    for time in [30, 600] {
        world.run_for(secs(time)).await;
        assert_eq!(
            world.at(|s| s.journal.told.iter().filter(|told| told.contains("ObjectRefused")).count()),
            1
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_learner_without_progress_is_named_after_a_minute() {
    let world = World::with_formed(1).await;
    world.scale("c", 2);
    world.until("the learner's EtcdMember", secs(60), |w| w.members("c").len() == 2).await;
    let learner = world.members("c").pop().unwrap();
    world.hold(&learner);
    world.until("its Pod", secs(60), |w| w.all(Kind::Pod).len() == 2).await;
    let named =
        |w: &World| w.status("c").unwrap().progressing.message.contains(&format!("learner {learner}"));
    let took = world.until("it is named", secs(70), named).await;
    assert!(took >= secs(55), "{took:?}");
    world.release(&learner);
    world.until_settled("c", 2, secs(180)).await;
}

#[tokio::test(start_paused = true)]
async fn conflicts_keep_no_foreign_pod_in_the_client_service_until_the_resync() {
    let world = World::with_formed(3).await;
    world.run_for(secs(60)).await;
    world.fault(&["RemoveVoterLabel"], 4, Fault::Api(ApiFailure::Conflict("the kubelet wrote".into())));
    let foreign = ["c-old-a", "c-old-b", "c-old-c"];
    for name in foreign {
        let labels = json!({labels::MANAGED_BY: labels::MANAGED_BY_VALUE, labels::CLUSTER: "c",
            labels::COMPONENT: name, labels::ROLE: labels::ROLE_VOTER});
        world.create(Kind::Pod, name, json!({"metadata": {"labels": labels}}));
    }
    let is_selected = |name: &&str| world.get(Kind::Pod, name).unwrap().label(labels::ROLE).is_some();
    world.until("none is selected", secs(1), |_| !foreign.iter().any(is_selected)).await;
}

mod slow {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_refused_write_of_a_growth_is_in_the_status_within_30_seconds() {
        for verb in [
            "PutBudget",
            "CreateMember",
            "CreatePvc",
            "RecordJoin",
            "CreatePod",
            "PatchPod",
            "WriteMemberStatus",
        ] {
            is_reported(verb, 4, |world| world.scale("c", 4)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_eviction_is_in_the_status_within_30_seconds() {
        let edit = |world: &World| {
            world.limit_memory("c", "1Gi");
        };
        is_reported("EvictPod", 3, edit).await;
    }
}
