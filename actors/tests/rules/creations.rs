//! New clusters wait for each other.

use crate::world::{World, secs};

fn progressing(world: &World, cluster: &str) -> &'static str {
    world.status(cluster).unwrap().progressing.reason.as_str()
}

/// `a` has the only place, and `b` waits.
async fn with_queue(max_creations: (usize, usize), first_is_stuck: bool) -> World {
    let mut world = World::new(1);
    world.max_creations = max_creations;
    world.create_cluster("a", 3);
    world.mute("a", first_is_stuck);
    world.start_operator().await;
    world.run_for(secs(1)).await;
    world.create_cluster("b", 3);
    world.run_for(secs(1)).await;
    assert_eq!(progressing(&world, "b"), "CreationQueued");
    world
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_starts_as_soon_as_another_has_its_voters() {
    let world = with_queue((1, 2), false).await;
    world.until("a has three members", secs(60), |w| w.members("a").len() == 3).await;
    assert!(world.members("b").is_empty());
    world.until_settled("a", 3, secs(60)).await;
    world.until("b has a seed", secs(1), |w| !w.members("b").is_empty()).await;
    world.until_settled("b", 3, secs(60)).await;
    world.check();
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_never_forms_frees_its_place_in_the_namespace() {
    let world = with_queue((2, 1), true).await;
    world.run_for(secs(170)).await;
    assert!(world.members("b").is_empty());
    world.until_settled("b", 3, secs(60)).await;
}
