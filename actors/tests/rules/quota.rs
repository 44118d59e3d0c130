//! A quota falls only on sizes that were read after the edit.

use serde_json::json;

use crate::world::{World, secs};

/// The databases of an idle cluster grow to this size just before its quota falls to 100,000 bytes.
async fn lowered_after_growth(size: u64) -> World {
    let world = World::with_formed_spec(3, json!({"options": {"quotaBackendBytes": 1_000_000}})).await;
    world.run_for(secs(300)).await;
    world.at(|s| s.etcd.sizes = s.etcd.instances[0].members.iter().map(|m| (m.id, (size, size))).collect());
    world.edit_spec("c", json!({"options": {"quotaBackendBytes": 100_000}}));
    world
}

fn has_updated(world: &World) -> bool {
    world.done().iter().any(|done| done.verb == "UpdateMember")
}

#[tokio::test(start_paused = true)]
async fn a_quota_below_data_that_has_just_grown_reaches_no_member() {
    let world = lowered_after_growth(200_000).await;
    let is_refused = |w: &World| w.status("c").unwrap().progressing.reason.as_str() == "QuotaChangeRefused";
    world.until("it is refused", secs(2), is_refused).await;
    world.run_for(secs(60)).await;
    assert!(!has_updated(&world));
}

#[tokio::test(start_paused = true)]
async fn a_lower_quota_that_fits_waits_for_no_timer() {
    lowered_after_growth(30_000).await.until("a member gets it", secs(1), has_updated).await;
}

#[tokio::test(start_paused = true)]
async fn a_refused_quota_goes_ahead_whichever_member_is_defragmented_last() {
    for last in 0..3 {
        let world = lowered_after_growth(200_000).await;
        for n in 1..=3 {
            world.run_for(secs(120)).await;
            assert!(!has_updated(&world));
            world.at(|s| s.etcd.sizes.remove(&s.etcd.instances[0].members[(last + n) % 3].id));
        }
        world.until("a member gets it", secs(60), has_updated).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_history_has_filled_cures_itself_unless_its_retention_is_zero() {
    for (retention, stays_full) in [(None, false), (Some("1h"), false), (Some("0"), true), (Some("0s"), true)]
    {
        let options = json!({"quotaBackendBytes": 1_000_000, "autoCompactionRetention": retention});
        let world = World::with_formed_spec(3, json!({"options": options})).await;
        world.run_for(secs(300)).await;
        world.at(|s| {
            s.etcd.sizes = s.etcd.instances[0].members.iter().map(|m| (m.id, (1_000_000, 990_000))).collect();
            (s.etcd.revision, s.etcd.no_space) = (824, true);
        });
        world.run_for(secs(60)).await;
        assert_eq!(world.at(|s| s.etcd.no_space), stays_full, "{retention:?}");
    }
}
