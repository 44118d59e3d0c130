//! An object that is missing from the cache may exist, so absence is confirmed by a live read. Unknown state never leads
//! to a write.

use etcd_operator_kubernetes::client::error::ApiFailure;
use serde_json::Value;

use crate::world::{Fault, Kind, World, millis, secs};

#[tokio::test(start_paused = true)]
async fn a_cache_that_shows_no_members_creates_none_when_a_live_list_shows_three() {
    let mut world = World::with_formed(3).await;
    world.kill_operator().await;
    let stale = |object: &mut Value| {
        // Not even the record of the cluster is believed to be there.
        if object["kind"] == "EtcdCluster" {
            object["status"]["clusterID"].take();
        }
        object["kind"] != "EtcdMember"
    };
    world.at(|s| s.faults.stale_lists = Some(stale));
    let before = world.done().len();
    world.start_operator().await;
    world.run_for(secs(300)).await;
    assert_eq!(world.members("c").len(), 3);
    let made: Vec<_> = world.done().split_off(before);
    assert!(made.iter().all(|d| !d.verb.starts_with("Create")), "{made:?}");
}

#[tokio::test(start_paused = true)]
async fn a_member_watch_that_is_20_s_behind_makes_exactly_two_new_members() {
    for restarted in [false, true] {
        let mut world = World::with_formed(1).await;
        world.delay_watch(Kind::Member, secs(20));
        world.scale("c", 3);
        if restarted {
            let begun = |w: &World| w.at(|s| s.journal.count("c", "CreateMember")) == 2;
            world.until("the first create", secs(60), begun).await;
            world.kill_operator().await;
            world.start_operator().await;
        }
        world.until_settled("c", 3, secs(900)).await;
        assert_eq!(world.at(|s| s.journal.count("c", "CreateMember")), 3, "restarted: {restarted}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_create_of_a_member_whose_answer_was_lost_is_repeated_under_the_same_name() {
    for fault in [
        Fault::LostAnswer(secs(2)),
        Fault::LostRequest(secs(2)),
        Fault::Late { answer: secs(1), lands: secs(5) },
        Fault::Late { answer: secs(1), lands: millis(1_500) },
    ] {
        let world = World::with_formed(1).await;
        world.delay_watch(Kind::Member, secs(3));
        world.fault(&["CreateMember"], 1, fault.clone());
        world.scale("c", 2);
        world.until_settled("c", 2, secs(300)).await;
        world.run_for(secs(60)).await;
        assert!(world.is_settled("c", 2), "{fault:?}");
        let mut names: Vec<String> = world.at(|s| {
            let begun = s.journal.begun.iter().filter(|b| b.verb == "CreateMember");
            begun.map(|b| b.member.clone()).collect()
        });
        names.dedup();
        // The seed's and the second's, and no third.
        assert_eq!(names.len(), 2, "{fault:?}: {names:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cache_that_has_not_synced_leads_to_no_effect() {
    for kind in Kind::OF_CLUSTER {
        let mut world = World::new(1);
        world.create_cluster("c", 3);
        world.run_for(secs(1)).await;
        world.withhold_list(Some(kind));
        world.start_operator().await;
        world.run_for(secs(30)).await;
        let done = world.done();
        assert!(done.is_empty(), "{kind:?}: {done:?}");
        world.withhold_list(None);
        world.touch_all();
        world.until_settled("c", 3, secs(120)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_restarted_operator_whose_cache_has_not_synced_touches_nothing_that_runs() {
    for kind in Kind::OF_CLUSTER {
        let mut world = World::with_formed(3).await;
        world.kill_operator().await;
        let before = world.done().len();
        world.withhold_list(Some(kind));
        world.start_operator().await;
        world.run_for(secs(120)).await;
        let made: Vec<_> = world.done().split_off(before);
        assert!(made.is_empty(), "{kind:?}: {made:?}");
        world.withhold_list(None);
        world.touch_all();
        world.until_settled("c", 3, secs(60)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_cannot_be_read_live_lets_no_member_go() {
    let mut world = World::with_formed(3).await;
    world.kill_operator().await;
    world.at(|s| s.faults.stale_lists = Some(|object| object["kind"] != "EtcdCluster"));
    world.fault(&["ReadCluster"], u32::MAX, Fault::Api(ApiFailure::Forbidden("etcdclusters".into())));
    let before = world.done().len();
    world.start_operator().await;
    world.run_for(secs(600)).await;
    assert_eq!(world.done().len(), before);
    let reads = world.at(|s| s.journal.begun.iter().filter(|b| b.verb == "ReadCluster").count());
    // A refusal is retried every ten seconds, so that its alarm ends soon after it.
    assert!(reads <= 60, "{reads} reads in ten minutes");
    // Neither does a store that is wrong about it.
    world.clear_faults();
    world.run_for(secs(600)).await;
    assert_eq!(world.done().len(), before);
    let reads = world.at(|s| s.journal.begun.iter().filter(|b| b.verb == "ReadCluster").count());
    assert!(reads <= 20 + 160, "{reads} reads in twenty minutes");
}

#[tokio::test(start_paused = true)]
async fn a_member_whose_volume_was_replaced_is_not_started_on_it_and_is_itself_replaced() {
    let world = World::with_formed(3).await;
    let member = world.members("c")[2].clone();
    world.replace_volume(&member);
    world.run_for(secs(600)).await;
    assert!(world.get(Kind::Pod, &member).is_none());
    let members = world.members("c");
    assert!(members.len() == 3 && !members.contains(&member), "{members:?}");
    assert_eq!(world.degraded("c"), "Reconciled");
}
