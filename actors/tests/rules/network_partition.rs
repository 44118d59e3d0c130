//! Only the operator is cut off from the Pods, by a NetworkPolicy or a node without a Pod network. The API server is
//! reachable, the members serve their clients, and the Pods are Ready.

use crate::world::{Fields as _, Kind, World, secs};

/// Pods that were ended, in their order.
fn ended(world: &World) -> Vec<String> {
    world
        .done()
        .into_iter()
        .filter(|done| matches!(done.verb, "DeletePod" | "EvictPod"))
        .map(|done| done.member)
        .collect()
}

#[tokio::test(start_paused = true)]
async fn a_spec_edited_while_the_operator_is_cut_off_ends_no_pod_and_rolls_one_by_one_when_it_is_back() {
    let world = World::with_formed(3).await;
    world.run_for(secs(100)).await;
    let members = world.members("c");
    let writes = |w: &World| w.at(|s| s.journal.count("c", "WriteMemberStatus"));
    let before = writes(&world);
    world.cut_off("c", true);
    world.run_for(secs(10)).await;
    world.limit_memory("c", "1Gi");
    world.until("it is told", secs(120), |w| w.available("c") == "OperatorCutOff").await;
    world.run_for(secs(3_600)).await;
    assert_eq!(ended(&world), [""; 0]);
    assert_eq!(writes(&world), before, "each EtcdMember says what it said before");
    world.cut_off("c", false);
    world
        .until("all have the edited spec", secs(300), |w| {
            assert!(w.standing("c").serving >= 2, "{:?}", w.standing("c"));
            let edited = w.all(Kind::Member).iter().all(|m| m.memory_limit() == "1Gi");
            edited && w.is_settled("c", 3)
        })
        .await;
    let mut ended = ended(&world);
    ended.sort();
    assert_eq!(ended, members, "each once");
}
