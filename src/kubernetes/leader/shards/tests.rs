//! Replicas that share a Lease, against an API server in memory, on paused time.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use etcd_operator_core::time::timeouts;
use futures::future::join_all;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use serde_json::json;
use tokio::{task::JoinSet, time::sleep};

use super::*;
use crate::{
    fake_api::{FakeApi, Fault},
    leader::{lease::LeaseLoop, settings::LeaseSettings},
};

const PATH: &str = "/apis/coordination.k8s.io/v1/namespaces/operator/leases/l";
/// How long the work on a shard takes to stop: longer than two renewals.
const STOPPING: Duration = Duration::from_secs(7);

fn shards(count: u32) -> Shards {
    Shards::new(NonZeroU32::new(count).unwrap())
}

/// A process. Dropping it kills it.
struct Replica {
    lease: Arc<LeaseLoop>,
    shards: Shards,
    /// Every right that it was ever given.
    rights: Arc<Mutex<Vec<(u32, Ownership)>>>,
    work: JoinSet<()>,
}

impl Replica {
    fn start(api: &FakeApi, identity: &str, count: u32) -> Self {
        let shards = shards(count);
        let settings = LeaseSettings {
            namespace: "operator".into(),
            name: "l".into(),
            identity: identity.into(),
            shards: shards.clone(),
            ..Default::default()
        };
        let lease = Arc::new(LeaseLoop::start(api.client(), settings));
        let mut replica = Self { lease, shards, rights: Arc::default(), work: JoinSet::new() };
        for index in 0..count {
            let (lease, shards, rights) =
                (replica.lease.clone(), replica.shards.clone(), replica.rights.clone());
            replica.work.spawn(async move {
                let tenure = lease.acquired().await;
                loop {
                    let shard = shards.take(index, &tenure).await;
                    rights.lock().unwrap().push((index, shard.ownership().clone()));
                    shard.revoked().await;
                    sleep(STOPPING).await;
                    shard.release();
                }
            });
        }
        replica
    }

    fn owns_for(&self, time: Duration) -> BTreeSet<u32> {
        let rights = self.rights.lock().unwrap();
        rights.iter().filter(|(_, right)| right.valid_for(time)).map(|(index, _)| *index).collect()
    }

    async fn stop(mut self) {
        self.work.shutdown().await;
        let _ = Arc::into_inner(self.lease).unwrap().release().await;
    }
}

/// Lets time pass, and fails if a cluster has two owners at any moment. Returns how many shards each has in the end.
async fn pass(seconds: u64, replicas: &[Replica]) -> Vec<usize> {
    for _ in 0..seconds * 10 {
        sleep(Duration::from_millis(100)).await;
        let (mut owners, mut counts) = (BTreeMap::new(), BTreeSet::new());
        for (n, replica) in replicas.iter().enumerate() {
            for shard in replica.owns_for(Duration::ZERO) {
                assert_eq!(owners.insert(shard, n), None, "replica {n} has shard {shard} too");
                counts.insert(replica.shards.count());
            }
        }
        assert!(counts.len() < 2, "replicas with {counts:?} shards work at once");
    }
    replicas.iter().map(|replica| replica.owns_for(Duration::ZERO).len()).collect()
}

/// Three replicas with two shards each.
async fn three(api: &FakeApi) -> Vec<Replica> {
    let replicas = Vec::from(["a", "b", "c"].map(|identity| Replica::start(api, identity, 6)));
    assert_eq!(pass(30, &replicas).await, [2, 2, 2]);
    replicas
}

#[test]
fn clusters_spread_evenly_in_one_namespace_and_in_many() {
    let (four, mut count) = (shards(4), [[0; 4]; 2]);
    for i in 0..10_000 {
        count[0][four.of("ns", &format!("db-{i}")) as usize] += 1;
        count[1][four.of(&format!("tenant-{i}"), "etcd") as usize] += 1;
    }
    assert!(count.as_flattened().iter().all(|c| (2_300..2_700).contains(c)), "{count:?}");
}

#[test]
fn the_shard_of_a_cluster_is_the_same_in_every_build() {
    let pinned: Vec<u32> = (0..12).map(|i| shards(7).of("ns", &format!("db-{i}"))).collect();
    assert_eq!(pinned, [0, 4, 1, 5, 5, 2, 2, 5, 0, 2, 1, 6]);
}

#[tokio::test(start_paused = true)]
async fn with_one_shard_the_lease_has_one_holder_and_no_table() {
    let api = FakeApi::default();
    let replicas = ["a", "b"].map(|identity| Replica::start(&api, identity, 1));
    assert_eq!(pass(60, &replicas).await, [1, 0]);
    let lease = api.get(PATH).unwrap();
    assert_eq!(lease["metadata"]["annotations"], json!({"etcd-operator.cozystack.io/watches": "a="}));
    assert_eq!(
        (&lease["spec"]["holderIdentity"], &lease["spec"]["leaseTransitions"]),
        (&json!("a"), &json!(0))
    );
}

#[tokio::test(start_paused = true)]
async fn the_shards_of_a_killed_replica_are_taken_over_when_its_time_is_up_and_no_others_move() {
    let mut replicas = three(&FakeApi::default()).await;
    let before = replicas[1].rights.lock().unwrap().clone();
    replicas.pop();
    assert_eq!(pass(11, &replicas).await, [2, 2], "its calls may still be under way");
    assert_eq!(pass(13, &replicas).await, [3, 3]);
    assert_eq!(before.iter().filter(|(_, right)| right.valid_for(Duration::ZERO)).count(), 2);
}

#[tokio::test(start_paused = true)]
async fn the_shards_of_a_replica_that_ends_in_order_are_taken_over_at_the_next_renewal() {
    let mut replicas = three(&FakeApi::default()).await;
    replicas.remove(0).stop().await;
    assert_eq!(pass(4, &replicas).await, [3, 3]);
}

#[tokio::test(start_paused = true)]
async fn a_restarted_container_has_its_shards_again_at_once() {
    let api = FakeApi::default();
    let mut replicas = three(&api).await;
    let before = replicas.pop().unwrap().owns_for(Duration::ZERO);
    replicas.push(Replica::start(&api, "c", 6));
    pass(1, &replicas).await;
    assert_eq!(replicas[2].owns_for(Duration::ZERO), before);
}

// With a count of one it follows client-go's rules, as the Go operator does.
#[tokio::test(start_paused = true)]
async fn a_replica_with_another_count_waits_until_the_last_of_the_others_has_left() {
    for count in [1, 4] {
        let api = FakeApi::default();
        let mut replicas = three(&api).await;
        replicas.push(Replica::start(&api, "new", count));
        replicas.remove(0);
        assert_eq!(pass(60, &replicas).await, [3, 3, 0]);
        replicas.remove(0).stop().await;
        assert_eq!(pass(60, &replicas).await, [6, 0]);
        replicas.remove(0).stop().await;
        assert_eq!(pass(3, &replicas).await, [count as usize]);
        replicas.push(Replica::start(&api, "old", 6));
        assert_eq!(pass(60, &replicas).await, [count as usize, 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn replicas_that_end_at_the_same_moment_leave_the_lease_free() {
    let api = FakeApi::default();
    let replicas = three(&api).await;
    api.faults(|_| Fault::Slow(Duration::from_millis(20)));
    join_all(replicas.into_iter().map(Replica::stop)).await;
    assert_eq!(api.get(PATH).unwrap()["spec"]["holderIdentity"], "");
}

#[tokio::test(start_paused = true)]
async fn each_renewal_differs_from_the_one_before_in_more_than_its_time() {
    let api = FakeApi::default();
    let _replicas = three(&api).await;
    let by_version: BTreeMap<String, i64> = (api.take_log().iter())
        .filter_map(|seen| {
            let version = seen.body["metadata"]["resourceVersion"].as_str()?.to_owned();
            Some((version, seen.body["spec"]["leaseTransitions"].as_i64()?))
        })
        .collect();
    assert!(by_version.len() > 20);
    assert_eq!(by_version.values().collect::<BTreeSet<_>>().len(), by_version.len());
}

#[tokio::test(start_paused = true)]
async fn a_table_that_cannot_be_read_stops_all_replicas_and_is_replaced_when_the_lease_has_expired() {
    let api = FakeApi::default();
    let replicas = three(&api).await;
    let mut lease = api.get(PATH).unwrap();
    lease["metadata"]["annotations"]["etcd-operator.cozystack.io/shards"] = json!("?");
    api.put(PATH, lease);
    assert_eq!(pass(4, &replicas).await, [0, 0, 0]);
    drop(replicas);
    let restarted = [Replica::start(&api, "a", 6)];
    assert_eq!(pass(14, &restarted).await, [0]);
    assert_eq!(pass(6, &restarted).await, [6]);
}

#[tokio::test(start_paused = true)]
async fn eight_replicas_on_a_slow_api_server_always_have_time_for_a_write() {
    let api = FakeApi::default();
    api.faults(|_| Fault::Slow(Duration::from_millis(100)));
    let replicas: Vec<_> = (0..8).map(|n| Replica::start(&api, &n.to_string(), 16)).collect();
    assert_eq!(pass(60, &replicas).await, [2; 8]);
    for _ in 0..120 {
        pass(1, &replicas).await;
        assert!(replicas.iter().all(|replica| replica.owns_for(timeouts::API_CALL).len() == 2));
    }
}

mod slow {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn no_cluster_ever_has_two_owners_whatever_the_api_server_and_the_replicas_do() {
        let seed: u64 = rand::random();
        println!("seed {seed}");
        let (api, mut dice, mut faults) =
            (FakeApi::default(), StdRng::seed_from_u64(seed), StdRng::seed_from_u64(!seed));
        api.faults(move |_| match faults.random_range(0..20) {
            0 | 1 => Fault::Slow(Duration::from_millis(faults.random_range(0..4_000))),
            2 => Fault::LoseReply,
            3 => Fault::Hang,
            4 => Fault::ApplyThen(504),
            5 => Fault::Refuse(429),
            _ => Fault::None,
        });
        let (mut replicas, mut side_by_side) = (Vec::new(), 0);
        for round in 0..400 {
            replicas.push(Replica::start(&api, &round.to_string(), [5, 3, 1, 8][round / 25 % 4]));
            if replicas.len() > 4 {
                let leaves = replicas.remove(dice.random_range(0..3));
                if dice.random() {
                    tokio::spawn(leaves.stop());
                }
            }
            let owned = pass(dice.random_range(1..30), &replicas).await;
            side_by_side += usize::from(owned.iter().filter(|n| **n > 0).count() > 1);
        }
        assert!(
            side_by_side > 40,
            "only {side_by_side} rounds had several replicas at work, which proves little"
        );
    }
}
