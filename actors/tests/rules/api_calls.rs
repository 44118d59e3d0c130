//! How many API calls a cluster's lifecycle costs. These tests count calls and never measure time.

use std::collections::BTreeMap;

use etcd_operator_api::labels;
use etcd_operator_kubernetes::client::error::ApiFailure;
use serde_json::json;

use crate::world::{Fault, Kind, World, secs};

/// The calls to the API server that were begun, by verb, whatever came of them.
fn begun(world: &World) -> BTreeMap<&'static str, usize> {
    world.at(|s| {
        let mut counts = BTreeMap::new();
        for call in &s.journal.begun {
            *counts.entry(call.verb).or_default() += 1;
        }
        counts
    })
}

#[tokio::test(start_paused = true)]
async fn a_bring_up_of_three_costs_one_write_for_each_transition() {
    let world = World::with_formed(3).await;
    world.run_for(secs(100)).await;
    let expected = BTreeMap::from([
        ("PutService", 2),
        // Its floor is that of three from the beginning.
        ("PutBudget", 1),
        ("CreateMember", 3),
        ("CreatePvc", 3),
        ("CreatePod", 3),
        ("AdmitMember", 2),
        ("RecordJoin", 2),
        // The target, the cluster ID, two voters, three voters.
        ("WriteStatus", 4),
        // The volume of each; the end of a wait, twice; a learner, twice; a voter, three times.
        ("WriteMemberStatus", 10),
        // The seed is told that it is formed and shown; the others are released, told and shown.
        ("PatchPod", 7),
        // Each PVC gets the record by which its member can be adopted.
        ("TidyMetadata", 3),
        // What a decision rests on besides the object that it writes: for the seed that no volume is there, for the
        // others that no EtcdMember is there yet, for the first Pod its volume.
        ("ReadCluster", 1),
        ("ReadMembers", 2),
        ("ReadVolume", 1),
    ]);
    assert_eq!(begun(&world), expected, "{:#?}", world.at(|s| s.journal.begun.clone()));
}

#[tokio::test(start_paused = true)]
async fn eleven_members_form_and_each_is_created_once() {
    let world = World::with_formed(11).await;
    assert_eq!((world.members("c").len(), world.available("c")), (11, "QuorumHealthy"));
    assert_eq!(begun(&world)["CreateMember"], 11);
}

#[tokio::test(start_paused = true)]
async fn a_label_that_cannot_be_set_does_not_keep_the_status_from_being_reported() {
    let world = World::with_formed(3).await;
    world.run_for(secs(100)).await;
    let members = world.members("c");
    world.fault(&["PatchPod"], u32::MAX, Fault::Api(ApiFailure::Forbidden("pods".into())));
    world.patch(Kind::Pod, &members[0], json!({"metadata": {"labels": {labels::ROLE: null}}}));
    world.hold(&members[1]);
    let took = world.until("it is told", secs(60), |w| w.available("c") == "QuorumAvailable").await;
    assert!(took <= secs(15), "{took:?}");
}
