//! One member is defragmented at a time, nothing else changes meanwhile, and the NOSPACE alarm is disarmed afterwards.

use etcd_operator_api::{API_VERSION, labels, names};
use etcd_operator_kubernetes::client::error::ApiFailure;
use serde_json::{Value, json};

use crate::world::{Fault, Kind, Outcome, World, items, secs, text};

fn ask(world: &World, name: &str) {
    ask_with(world, name, json!({"all": true}));
}

fn ask_with(world: &World, name: &str, rule: Value) {
    world.create(Kind::Defrag, name, json!({"spec": {"clusterRef": {"name": "c"}, "rule": rule}}));
}

/// Every member's database takes and uses so many bytes.
fn fill(world: &World, size: u64, in_use: u64) {
    let ids: Vec<_> = world.list("c").unwrap().members.iter().map(|m| m.id).collect();
    world.at(|s| s.etcd.sizes = ids.into_iter().map(|id| (id, (size, in_use))).collect());
}

/// Every member's quota is 1,000,000 bytes. With a retention of zero, the operator does not defragment before the alarm.
async fn with_quota(replicas: usize) -> World {
    let options = json!({"quotaBackendBytes": 1_000_000, "autoCompactionRetention": "0"});
    World::with_formed_spec(replicas, json!({"options": options})).await
}

fn phase(world: &World, name: &str) -> String {
    text(&world.get(Kind::Defrag, name).unwrap()["status"]["phase"]).to_owned()
}

/// The members that were defragmented, in order.
fn defragmented(world: &World) -> Vec<String> {
    let calls = world.calls().into_iter().filter(|call| call.verb == "Defragment");
    calls.map(|call| call.member).collect()
}

#[tokio::test(start_paused = true)]
async fn followers_are_defragmented_first_and_the_leader_last_after_it_has_handed_over() {
    let world = World::with_formed(3).await;
    fill(&world, 5_000, 1_000);
    let leader = world.leader("c");
    ask(&world, "first");
    ask(&world, "second");
    world.until("both are complete", secs(300), |w| phase(w, "second") == "Complete").await;
    let order = defragmented(&world);
    assert_eq!((order.len(), order[2].as_str()), (6, leader.as_str()), "{order:?}");
    assert_ne!(world.leader("c"), leader);
    assert_eq!(phase(&world, "first"), "Complete");
    let first = world.get(Kind::Defrag, "first").unwrap();
    let turns = items(&first["status"]["members"]);
    let was_leader = turns.iter().filter(|turn| turn["role"] == "leader").map(|turn| text(&turn["name"]));
    assert_eq!(Vec::from_iter(was_leader), [leader]);
    let shrank = |turn: &Value| {
        turn["outcome"] == "Defragmented" && turn["dbSizeBefore"] == 5_000 && turn["dbSizeAfter"] == 1_000
    };
    assert!(turns.iter().all(shrank), "{turns:?}");
}

fn excluded(world: &World) -> Option<String> {
    world.get(Kind::Service, "c-client")?["spec"]["selector"][labels::SERVES_FOR].as_str().map(str::to_owned)
}

#[tokio::test(start_paused = true)]
async fn each_member_leaves_the_client_service_before_its_defragmentation_and_comes_back() {
    let world = World::with_formed(3).await;
    world.run_for(secs(120)).await;
    world.fault(&["Defragment"], 3, Fault::Slow(secs(30)));
    // The last probes of the idle cluster show nothing to reclaim.
    fill(&world, 5_000, 1_000);
    ask_with(&world, "first", json!({"freeSpaceAbove": "2999"}));
    let mut last = None;
    for done in 0..3 {
        world.until("the next is out", secs(60), |w| ![&None, &last].contains(&&excluded(w))).await;
        last = excluded(&world);
        world.run_for(secs(1)).await;
        assert_eq!(defragmented(&world).len(), done, "kube-proxy gets no time");
        world.run_for(secs(20)).await;
        assert_eq!([defragmented(&world).pop(), excluded(&world)], [last.clone(), last.clone()]);
    }
    world.until("all are back", secs(30), |w| phase(w, "first") == "Complete" && excluded(w).is_none()).await;
}

#[tokio::test(start_paused = true)]
async fn the_client_service_selects_all_voters_again_when_another_fails_or_the_operator_has_restarted() {
    for restarts in [false, true] {
        let mut world = World::with_formed(3).await;
        world.fault(&["Defragment"], 1, Fault::Slow(secs(240)));
        ask(&world, "long");
        world.until("it is under way", secs(60), |w| defragmented(w).len() == 1).await;
        let member = excluded(&world).unwrap();
        if restarts {
            world.kill_operator().await;
            world.delete(Kind::Defrag, "long");
            world.start_operator().await;
        } else {
            world.hold(world.members("c").iter().find(|other| **other != member).unwrap());
        }
        world.until("it is back", secs(20), |w| excluded(w).is_none()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn no_pod_is_relabelled_while_the_service_cannot_take_the_last_member_back() {
    let world = World::with_formed(3).await;
    ask(&world, "first");
    world.until("one is out", secs(60), |w| excluded(w).is_some()).await;
    let before = world.at(|s| s.journal.begun.len());
    world.fault(&["ExcludeFromService"], u32::MAX, Fault::Api(ApiFailure::TooManyCalls));
    world.until("it is complete", secs(60), |w| phase(w, "first") == "Complete").await;
    world.clear_faults();
    world.until("it is back", secs(70), |w| excluded(w).is_none()).await;
    assert!(world.at(|s| {
        s.journal.begun[before..].iter().all(|w| w.verb != "ExcludeFromService" || w.member.is_empty())
    }));
}

#[tokio::test(start_paused = true)]
async fn a_single_member_and_a_service_that_cannot_be_changed_do_not_stop_a_defragmentation() {
    for members in [1, 3] {
        let world = World::with_formed(members).await;
        if members > 1 {
            world.fault(&["Defragment"], 1, Fault::Slow(secs(25)));
            world.fault(
                &["ExcludeFromService"],
                u32::MAX,
                Fault::Api(ApiFailure::Forbidden("policy".into())),
            );
        }
        ask(&world, "first");
        let is_done = |w: &World| {
            assert_eq!(excluded(w), None);
            assert_ne!(w.degraded("c"), "ObjectRefused");
            phase(w, "first") == "Complete"
        };
        world.until("it is complete", secs(60), is_done).await;
    }
}

// The fake etcd fails the test if a membership call begins beside another call.
#[tokio::test(start_paused = true)]
async fn a_growth_waits_for_a_defragmentation_of_minutes_and_a_member_that_joins_meanwhile_is_defragmented_too()
 {
    let world = World::with_formed(3).await;
    world.fault(&["Defragment"], 1, Fault::Slow(secs(240)));
    ask(&world, "long");
    world.until("the first is under way", secs(60), |w| defragmented(w).len() == 1).await;
    world.scale("c", 5);
    world.run_for(secs(200)).await;
    assert_eq!(world.list("c").unwrap().members.len(), 3);
    world.until_settled("c", 5, secs(600)).await;
    world.until("it is complete", secs(300), |w| phase(w, "long") == "Complete").await;
    // The last one may join before or after the defragmentation ends.
    let done = defragmented(&world);
    assert!(world.members("c")[..4].iter().all(|member| done.contains(member)), "{done:?}");
}

#[tokio::test(start_paused = true)]
async fn a_failure_leaves_the_members_after_it_alone() {
    let world = World::with_formed(3).await;
    world.fault(&["Defragment"], 1, Fault::LostRequest(secs(5)));
    ask(&world, "unlucky");
    world.until("it has failed", secs(60), |w| phase(w, "unlucky") == "Failed").await;
    world.run_for(secs(120)).await;
    assert_eq!(defragmented(&world).len(), 1);
    assert!(world.calls().iter().any(|c| c.verb == "Defragment" && c.outcome == Outcome::Ambiguous));
}

#[tokio::test(start_paused = true)]
async fn an_operator_that_starts_anew_goes_on_where_the_former_one_was() {
    let mut world = World::with_formed(3).await;
    ask(&world, "long");
    world.fault(&["Defragment"], 3, Fault::Slow(secs(30)));
    world.until("two had their turn", secs(120), |w| defragmented(w).len() == 3).await;
    world.kill_operator().await;
    world.run_for(secs(5)).await;
    world.start_operator().await;
    world.until("it is complete", secs(300), |w| phase(w, "long") == "Complete").await;
    let order = defragmented(&world);
    assert_eq!((order.len(), &order[2]), (4, &order[3]), "only the one that was under way is done again");
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outage {
    Operator,
    Member,
    Network,
}

/// Lets an outage of a minute begin while the `nth` call of `verb` is under way.
async fn interrupt(verb: &'static str, nth: u8, outage: Outage) {
    let case = format!("{outage:?} at {verb} {nth}");
    let mut world = World::with_formed(3).await;
    let members = world.members("c");
    fill(&world, 5_000, 1_000);
    world.fault(&[verb], u32::from(nth - 1), Fault::Slow(secs(1)));
    let end = match outage {
        Outage::Operator => Fault::Slow(secs(5)),
        Outage::Member => Fault::LostRequest(secs(5)),
        Outage::Network => Fault::LostAnswer(secs(5)),
    };
    world.fault(&[verb], 1, end);
    ask(&world, "first");
    let call = |w: &World| w.calls().into_iter().filter(|call| call.verb == verb).nth(usize::from(nth - 1));
    world.until(&case, secs(120), |w| call(w).is_some()).await;
    let (member, begun) = (call(&world).map(|call| call.member).unwrap(), defragmented(&world));
    match outage {
        Outage::Operator => world.kill_operator().await,
        Outage::Member => world.hold(&member),
        Outage::Network => world.cut_off("c", true),
    }
    world.run_for(secs(60)).await;
    assert_eq!(defragmented(&world), begun, "{case}: it went on");
    match outage {
        Outage::Operator => world.start_operator().await,
        Outage::Member => world.release(&member),
        Outage::Network => world.cut_off("c", false),
    }

    // Without etcd's answer it must not be Complete.
    let fails = verb == "Defragment" && outage != Outage::Operator;
    let expected = if fails { "Failed" } else { "Complete" };
    world.until(&case, secs(300), |w| phase(w, "first") == expected).await;
    if fails {
        ask(&world, "second");
        world.until(&case, secs(300), |w| phase(w, "second") == "Complete").await;
    }
    assert!(world.at(|s| s.etcd.sizes.values().all(|(size, _)| *size == 1_000)), "{case}: one was left out");
    world.until_settled("c", 3, secs(120)).await;
    assert_eq!(world.members("c"), members, "{case}");
    world.kill_operator().await;
}

#[tokio::test(start_paused = true)]
async fn free_space_is_given_back_and_the_alarm_ended_whenever_the_databases_have_room() {
    let world = with_quota(3).await;
    let ended = |w: &World| w.done().iter().filter(|done| done.verb == "EndAlarm").count();
    // Nothing can be given back, so only a person can help.
    fill(&world, 1_000_000, 950_000);
    world.at(|s| s.etcd.no_space = true);
    world.run_for(secs(120)).await;
    assert_eq!((defragmented(&world).len(), ended(&world)), (0, 0));
    assert_eq!(world.degraded("c"), "NoSpaceAlarm");
    let recounts = world.done().iter().filter(|done| done.verb == "Recount").count();
    assert!((18..=24).contains(&recounts), "{recounts} in two minutes, not one every five seconds");
    let quota = r#"cluster_db_quota_bytes{namespace="ns",etcd_cluster="c"} 1000000"#;
    assert!(world.metrics().contains(quota), "{}", world.metrics());
    // Keys were deleted and their history compacted.
    fill(&world, 1_000_000, 400_000);
    world.until("the alarm is over", secs(120), |w| !w.at(|s| s.etcd.no_space)).await;
    assert_eq!(defragmented(&world).len(), 3);
    world.run_for(secs(20)).await;
    assert_eq!(ended(&world), 1);
    fill(&world, 1_000_000, 400_000);
    world.at(|s| s.etcd.no_space = true);
    world.until("it is ended again", secs(120), |w| ended(w) == 2).await;
    fill(&world, 1_000_000, 950_000);
    world.at(|s| s.etcd.no_space = true);
    world.run_for(secs(120)).await;
    world.edit_spec("c", json!({"options": {"quotaBackendBytes": 2_000_000}}));
    world.until("a larger quota ends it", secs(120), |w| ended(w) == 3).await;
    for pod in world.all(Kind::Pod) {
        let flags = items(&pod["spec"]["containers"][0]["args"]);
        assert!(flags.contains(&json!("--quota-backend-bytes=2000000")), "{flags:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_cluster_with_a_member_down_takes_writes_within_a_minute_of_a_compaction() {
    let world = with_quota(3).await;
    let absent = world.members("c").into_iter().find(|name| *name != world.leader("c")).unwrap();
    let refusal = etcd_operator_kubernetes::client::error::ApiFailure::Forbidden("exceeded quota".into());
    world.fault(&["CreatePod"], u32::MAX, Fault::Api(refusal));
    world.delete_pod(&absent);
    fill(&world, 1_000_000, 950_000);
    world.at(|s| s.etcd.no_space = true);
    world.until("the alarm is reported", secs(120), |w| w.degraded("c") == "NoSpaceAlarm").await;
    fill(&world, 1_000_000, 400_000);
    world.until("the alarm is over", secs(60), |w| !w.at(|s| s.etcd.no_space)).await;
    assert_eq!(world.standing("c").serving, 2);
}

/// Creates an EtcdSnapshot whose agent is running.
fn start_snapshot(world: &World, name: &str) {
    let spec = json!({"clusterRef": {"name": "c"}, "destination": {"gcs": {"bucket": "a"}}});
    world.create(Kind::Snapshot, name, json!({"spec": spec, "status": {"phase": "Started"}}));
    let owner = json!({"apiVersion": API_VERSION, "kind": "EtcdSnapshot", "name": name, "controller": true,
        "uid": world.get(Kind::Snapshot, name).unwrap()["metadata"]["uid"]});
    let metadata =
        json!({"ownerReferences": [owner], "labels": {labels::MANAGED_BY: labels::MANAGED_BY_VALUE}});
    let agent = json!({"name": names::SNAPSHOT_CONTAINER, "state": {"running": {}}});
    world.create(Kind::Pod, name, json!({"metadata": metadata, "status": {"containerStatuses": [agent]}}));
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_starts_over_once_before_it_fills_a_follower() {
    let world = World::with_formed_spec(3, json!({"options": {"quotaBackendBytes": 1_000_000}})).await;
    fill(&world, 700_000, 600_000);
    start_snapshot(&world, "nightly");
    let interruptions = || world.done().iter().filter(|done| done.verb == "InterruptSnapshot").count();
    for (in_use, expected) in [(700_000, 0), (900_000, 0), (980_000, 1), (985_000, 1)] {
        world.at(|s| {
            let etcd = &s.etcd.instances[0];
            let follower = etcd.members.iter().map(|m| m.id).find(|id| Some(*id) != etcd.leader).unwrap();
            s.etcd.sizes.insert(follower, (in_use, in_use));
            s.etcd.revision += 1;
        });
        world.run_for(secs(30)).await;
        assert_eq!(interruptions(), expected, "{in_use}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_gives_way_to_the_cure_of_a_full_database() {
    let world = with_quota(3).await;
    fill(&world, 1_000_000, 400_000);
    start_snapshot(&world, "nightly");
    world.at(|s| s.etcd.no_space = true);
    world.until("the alarm is over", secs(60), |w| !w.at(|s| s.etcd.no_space)).await;
    let first = |verb: &str| world.done().iter().position(|done| done.verb == verb).unwrap();
    assert!(first("InterruptSnapshot") < first("Defragment"));
}

#[tokio::test(start_paused = true)]
async fn a_member_with_other_data_is_named_and_left_alone_and_comparing_ends_with_the_alarm() {
    let world = World::with_formed(3).await;
    let compared = |w: &World| w.done().iter().filter(|done| done.verb == "Compare").count();
    world.run_for(secs(600)).await;
    assert_eq!(compared(&world), 0, "etcd compares its members by itself");
    let members = world.members("c");
    world.at(|s| {
        let follower = s.etcd.instances[0].members.iter().find(|m| Some(m.id) != s.etcd.instances[0].leader);
        s.etcd.corrupt = follower.map(|m| m.id);
    });
    world.run_for(secs(590)).await;
    assert_eq!((compared(&world), world.degraded("c")), (2, "CorruptAlarm"));
    assert_eq!(world.members("c"), members);
    world.at(|s| s.etcd.corrupt = None);
    // Until the members have been looked at again.
    world.run_for(secs(60)).await;
    let ended = compared(&world);
    world.run_for(secs(600)).await;
    assert_eq!(compared(&world), ended);
}

#[tokio::test(start_paused = true)]
async fn a_service_with_a_local_traffic_policy_leaves_out_nobody() {
    let world = World::with_formed(3).await;
    world.patch(Kind::Service, "c-client", json!({"spec": {"internalTrafficPolicy": "Local"}}));
    world.run_for(secs(1)).await;
    ask(&world, "first");
    world.until("it is complete", secs(60), |w| phase(w, "first") == "Complete").await;
    assert!(world.at(|s| s.journal.begun.iter().all(|w| w.verb != "ExcludeFromService")));
}

mod slow {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_outage_at_any_step_of_a_defragmentation_loses_no_member_and_is_never_taken_for_success() {
        for (verb, nth) in [("Defragment", 1), ("Defragment", 2), ("MoveLeader", 1), ("Defragment", 3)] {
            for outage in [Outage::Operator, Outage::Member, Outage::Network] {
                interrupt(verb, nth, outage).await;
            }
        }
    }

    // Each attempt costs the reads of a cluster with one voter.
    #[tokio::test(start_paused = true)]
    async fn a_defragmentation_that_fails_under_the_alarm_is_reported_and_tried_ever_more_rarely() {
        let world = with_quota(1).await;
        fill(&world, 1_000_000, 800_000);
        world.at(|s| s.etcd.no_space = true);
        world.fault(&["Defragment"], 99, Fault::LostRequest(secs(120)));
        world.run_for(secs(4 * 3_600)).await;
        let tried = defragmented(&world).len();
        assert!((3..=5).contains(&tried), "{tried} times in four hours");
        let told = world.at(|s| s.journal.told.iter().filter(|told| told.contains("DefragFailed")).count());
        assert_eq!(told, tried);
        fill(&world, 1_000_000, 300_000);
        world.until("it is tried with less data", secs(120), |w| defragmented(w).len() > tried).await;
    }
}
