//! Rollouts wait for the PDB's status, and for each other. The fake world allows two of a namespace at once.

use std::cell::Cell;

use etcd_operator_api::labels;
use serde_json::json;

use crate::world::{Fields as _, Kind, World, millis, secs};

fn edit(world: &World, cluster: &str) {
    world.limit_memory(cluster, "1Gi");
}

fn set_pdb_refuses(world: &World, cluster: &str, refuses: bool) {
    world.patch(Kind::Budget, cluster, json!({"status": {"disruptionsAllowed": u8::from(!refuses)}}));
}

fn evictions(world: &World, cluster: &str) -> usize {
    world.at(|s| s.journal.count(cluster, "EvictPod"))
}

fn progressing(world: &World, cluster: &str) -> &'static str {
    world.status(cluster).unwrap().progressing.reason.as_str()
}

fn is_rolled(world: &World, cluster: &str) -> bool {
    evictions(world, cluster) == 3 && world.is_settled(cluster, 3)
}

async fn fleet(names: &[&str]) -> World {
    let world = World::new(1);
    names.iter().for_each(|name| world.create_cluster(name, 3));
    settled(world, names).await
}

/// The first letter of a cluster's name is its namespace. The limits are those of [`World::max_rollouts`].
async fn tenants(max_rollouts: (usize, usize), names: &[&str]) -> World {
    let mut world = World::new(1);
    world.max_rollouts = max_rollouts;
    names.iter().for_each(|name| world.create_cluster_in(&name[..1], name, 3));
    settled(world, names).await
}

/// Edits the clusters in this order. Their rollouts hang at their PDBs.
async fn hang(world: &World, names: &[&str]) {
    for name in names {
        set_pdb_refuses(world, name, true);
        edit(world, name);
        world.run_for(secs(1)).await;
    }
}

/// Edits all clusters at once. Returns the highest number of members that restarted at the same time.
async fn most_at_once(world: &World, names: &[&str]) -> usize {
    let most = Cell::new(0);
    names.iter().for_each(|name| edit(world, name));
    let done = |w: &World| {
        let rolling = w.all(Kind::Member).iter().filter(|m| m.annotation(labels::PERMIT).is_some()).count();
        most.set(most.get().max(rolling));
        names.iter().all(|name| is_rolled(w, name))
    };
    world.until("all have restarted", secs(200), done).await;
    most.get()
}

async fn settled(mut world: World, names: &[&str]) -> World {
    world.start_operator().await;
    for name in names {
        world.until_settled(name, 3, secs(120)).await;
    }
    // Every member has been healthy for minReadySeconds.
    world.run_for(secs(40)).await;
    world
}

/// The rollouts of `a` and `b` hang at their PDBs, and that of `c` waits for them.
async fn with_queue() -> World {
    let world = fleet(&["a", "b", "c"]).await;
    for name in ["a", "b"] {
        set_pdb_refuses(&world, name, true);
        edit(&world, name);
    }
    world.run_for(secs(1)).await;
    edit(&world, "c");
    world.until("c says that it waits", secs(2), |w| progressing(w, "c") == "RolloutQueued").await;
    world
}

#[tokio::test(start_paused = true)]
async fn a_restart_waits_for_the_pdb_says_so_and_follows_its_watch_event() {
    let world = fleet(&["c"]).await;
    set_pdb_refuses(&world, "c", true);
    edit(&world, "c");
    world.run_for(secs(14)).await;
    assert_eq!(world.degraded("c"), "Reconciled");
    world.until("it is told", secs(6), |w| w.degraded("c") == "ObjectRefused").await;
    world.run_for(secs(600)).await;
    assert_eq!(evictions(&world, "c"), 0);
    set_pdb_refuses(&world, "c", false);
    world.until("the Pod is evicted", millis(500), |w| evictions(w, "c") == 1).await;
    world.until("all have restarted", secs(120), |w| is_rolled(w, "c")).await;
    assert_eq!(world.degraded("c"), "Reconciled");
}

#[tokio::test(start_paused = true)]
async fn no_more_clusters_restart_members_at_once_than_the_limit_allows() {
    let names = ["a", "b", "c", "d", "e"];
    assert_eq!(most_at_once(&fleet(&names).await, &names).await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_waiting_rollout_starts_as_soon_as_a_place_is_free() {
    let world = with_queue().await;
    world.run_for(secs(100)).await;
    assert_eq!(evictions(&world, "c"), 0);
    world.pause("a", true);
    world.until("c begins", millis(500), |w| evictions(w, "c") == 1).await;
}

#[tokio::test(start_paused = true)]
async fn rollouts_that_hang_do_not_starve_the_namespace() {
    let world = with_queue().await;
    let waited = world.until("c begins", secs(310), |w| evictions(w, "c") == 1).await;
    assert!(waited > secs(290), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn a_cluster_with_a_member_down_leaves_the_queue() {
    let world = with_queue().await;
    let down = world.members("c")[1].clone();
    world.hold(&down);
    let restarted = |w: &World| w.done().iter().any(|done| done.verb == "DeletePod" && done.member == down);
    world.until("it gets the new spec", secs(10), restarted).await;
}

#[tokio::test(start_paused = true)]
async fn the_queue_forms_again_after_an_operator_restart() {
    let mut world = with_queue().await;
    world.kill_operator().await;
    world.start_operator().await;
    world.run_for(secs(100)).await;
    assert_eq!((evictions(&world, "c"), progressing(&world, "c")), (0, "RolloutQueued"));
    set_pdb_refuses(&world, "a", false);
    world.until("c has restarted", secs(120), |w| is_rolled(w, "c")).await;
}

#[tokio::test(start_paused = true)]
async fn a_tenant_whose_rollout_hangs_holds_up_the_others_for_five_minutes() {
    let world = tenants((1, 2), &["a", "b"]).await;
    hang(&world, &["a"]).await;
    edit(&world, "b");
    world.until("b says that it waits", secs(2), |w| progressing(w, "b") == "RolloutQueued").await;
    assert!(world.status("b").unwrap().progressing.message.contains("--max-concurrent-rollouts"));
    let waited = world.until("b begins", secs(310), |w| evictions(w, "b") == 1).await;
    assert!(waited > secs(290), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn a_cluster_with_a_member_down_does_not_wait_for_other_namespaces() {
    let world = tenants((1, 2), &["a", "b"]).await;
    hang(&world, &["a"]).await;
    edit(&world, "b");
    world.until("b says that it waits", secs(2), |w| progressing(w, "b") == "RolloutQueued").await;
    let down = world.members("b")[1].clone();
    world.hold(&down);
    let restarted = |w: &World| w.done().iter().any(|done| done.verb == "DeletePod" && done.member == down);
    world.until("it gets the new spec", secs(10), restarted).await;
}

mod slow {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_change_of_many_namespaces_restarts_no_more_clusters_at_once_than_the_process_allows() {
        let names = ["a", "b", "c", "d", "e", "f", "g", "h", "i"];
        let world = tenants((3, 2), &names).await;
        assert_eq!(most_at_once(&world, &names).await, 3);
        world.check();
    }

    #[tokio::test(start_paused = true)]
    async fn the_wait_for_the_process_uses_up_neither_the_turn_in_the_namespace_nor_the_deadline() {
        let world = tenants((1, 1), &["a", "b", "c", "d1", "d2", "e"]).await;
        hang(&world, &["a", "b", "c"]).await;
        for name in ["d1", "d2"] {
            edit(&world, name);
            world.run_for(secs(1)).await;
        }
        world.run_for(secs(800)).await;
        assert_eq!((progressing(&world, "d1"), world.degraded("d1")), ("RolloutQueued", "Reconciled"));
        // If the turn of d1 in its namespace had run out, d2 would be ahead of e.
        edit(&world, "e");
        world.until("e begins", secs(250), |w| evictions(w, "e") == 1).await;
        assert_eq!((evictions(&world, "d1"), evictions(&world, "d2")), (3, 0));
        world.until("d2 has restarted", secs(200), |w| is_rolled(w, "d2")).await;
    }
}
