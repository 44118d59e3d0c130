//! etcd's downgrade API, called as core decides from what the real servers report.

#[allow(dead_code, reason = "these tests need few of the fixtures")]
#[path = "../../../../src/core/tests/decisions/fixtures.rs"]
mod fixtures;

use std::time::Duration;

use etcd_client::GetOptions;
use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision},
    etcd::{Downgrade, EtcdFailure, Probe, Refusal},
    situation::{ClusterSituation, ObservedList},
    topics::rollout::downgrade,
    version::EtcdVersion,
};
use etcd_operator_etcd::EtcdMaintenance as _;
use etcd_operator_testbed::eventually;

use super::server::{Server, etcd, patiently, version};

const PATIENCE: Duration = Duration::from_secs(60);
const STEPS: [(&str, &str); 2] = [("3.6", "3.5"), ("3.7", "3.6")];

fn minor(minor: &str) -> EtcdVersion {
    format!("{minor}.0").parse().unwrap()
}

async fn three(of: &str) -> [Server; 3] {
    let mut servers = ["a", "b", "c"].map(|name| Server::new(version(of), name, &[]));
    let all = servers.each_ref().map(Server::itself).join(",");
    for server in &mut servers {
        server.spawn("new", &all);
    }
    for server in &mut servers {
        server.until("serves", Probe::serves).await;
    }
    servers
}

/// What a new operator process sees of these servers if the spec asks for `to`.
async fn situation(servers: &[Server], to: &str) -> ClusterSituation {
    let reader = etcd().into_reader();
    let mut members = Vec::new();
    for (n, server) in (0..).zip(servers) {
        let mut m = fixtures::voter(n);
        (m.probe, m.member.peer_url) = (reader.probe(&server.target()).await, server.peer_url.clone());
        m.member.blueprint.version = m.probe.status().and_then(|status| status.version);
        members.push(m);
    }
    let mut s = fixtures::cluster(servers.len(), members);
    let list = patiently(async || reader.list(&[servers[0].target()]).await, |_| true).await;
    s.list = ObservedList::Known { at: s.now, list };
    (s.cluster.blueprint.version, s.cluster.allowed_downgrade) = (version(to).parse().ok(), Some(minor(to)));
    s.cluster.recorded.target.as_mut().unwrap().blueprint = s.cluster.blueprint.clone();
    s
}

async fn call(server: &Server, call: Downgrade) -> Result<(), EtcdFailure> {
    let list = etcd().into_reader().list(&[server.target()]).await?;
    etcd().downgrade(&server.in_list(&list), call).await
}

/// Makes the calls that core decides on until it lets the rollout go on, and returns them.
async fn reconcile(servers: &[Server], to: &str) -> Vec<Downgrade> {
    let mut calls = Vec::new();
    eventually("the rollout may go on", PATIENCE, async || {
        let s = situation(servers, to).await;
        let Some(decision) = downgrade::cancel(&s).or_else(|| downgrade::prepare(&s)) else { return Ok(()) };
        if let ClusterDecision::Act(ClusterAction::Downgrade(next)) = decision {
            call(&servers[0], next).await.map_err(|failure| failure.to_string())?;
            calls.push(next);
        }
        Err(format!("{decision:?}: {:?}", s.members.iter().map(|m| &m.probe).collect::<Vec<_>>()))
    })
    .await
    .unwrap();
    calls.dedup();
    calls
}

async fn restart(servers: &mut [Server], n: usize, to: &str) {
    servers[n].restart_as(version(to));
    for server in servers {
        server.until("serves", Probe::serves).await;
    }
}

async fn put(server: &Server, key: &str) {
    server.raw().await.put(key, "value", None).await.unwrap();
}

async fn keys(server: &Server) -> i64 {
    server.raw().await.get("", Some(GetOptions::new().with_all_keys())).await.unwrap().count()
}

/// Adds a learner of the minor `of` to the cluster of `voter`. Returns it, not started, and its `--initial-cluster`.
async fn add_learner(voter: &Server, of: &str) -> (Server, String) {
    let (reader, mut writer) = etcd().into_ports();
    let voters = [voter.in_list(&reader.list(&[voter.target()]).await.unwrap())];
    let new = Server::new(version(of), "new", &[]);
    let too_early = |failure: &EtcdFailure| *failure == EtcdFailure::Refused(Refusal::UnhealthyCluster);
    let added = patiently(async || writer.add_learner(&voters, &new.peer_url).await, too_early).await;
    let initial_cluster = added.list.initial_cluster(&"new".into(), &new.peer_url);
    (new, initial_cluster)
}

async fn promote(voter: &Server, learner: &mut Server) {
    learner.until("answers", |look| look.status().is_some()).await;
    let (reader, mut writer) = etcd().into_ports();
    let list = reader.list(&[voter.target()]).await.unwrap();
    patiently(async || writer.promote(&[voter.in_list(&list)], learner.id(&list)).await, |_| true).await;
    learner.until("serves", Probe::serves).await;
}

#[tokio::test]
async fn three_members_go_from_3_7_to_3_5_one_at_a_time_and_keep_every_key() {
    let mut servers = three("3.7").await;
    put(&servers[0], "before").await;
    for to in ["3.6", "3.5"] {
        assert_eq!(reconcile(&servers, to).await.last(), Some(&Downgrade::Enable(minor(to))));
        for n in 0..3 {
            assert_eq!(reconcile(&servers, to).await, []);
            restart(&mut servers, n, to).await;
            put(&servers[n], &format!("{to}/{n}")).await;
        }
    }
    for server in &mut servers {
        let look = server.until("serves", Probe::serves).await;
        assert_eq!(look.status().unwrap().version, version("3.5").parse().ok());
        assert_eq!(keys(server).await, 7);
    }
    // The log of the newer minors keeps no later member out.
    let (mut new, initial_cluster) = add_learner(&servers[0], "3.5").await;
    for _ in 0..2 {
        call(&servers[0], Downgrade::Cancel).await.unwrap();
    }
    new.spawn("existing", &initial_cluster);
    promote(&servers[0], &mut new).await;
    assert_eq!(keys(&new).await, 7);
}

#[tokio::test]
async fn etcd_refuses_two_minors_and_a_repeated_call_succeeds() {
    let server = [Server::seed(version("3.7"), &[]).await];
    call(&server[0], Downgrade::Cancel).await.unwrap();
    reconcile(&server, "3.6").await;
    call(&server[0], Downgrade::Enable(minor("3.6"))).await.unwrap();
    reconcile(&server, "3.7").await;
    let [mut server] = server;
    let is_new = |look: &Probe| look.status().is_some_and(|s| s.storage_version == Some(minor("3.7")));
    server.until("has the storage of 3.7 again", is_new).await;
    let refused = EtcdFailure::Refused(Refusal::Other("invalid downgrade target version".into()));
    assert_eq!(call(&server, Downgrade::Enable(minor("3.5"))).await, Err(refused));
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn a_new_member_joins_midway_only_because_the_downgrade_is_cancelled_for_it() {
        for (from, to) in STEPS {
            let mut servers = vec![Server::seed(version(from), &[]).await];
            put(&servers[0], "before").await;
            assert_eq!(reconcile(&servers, to).await, [Downgrade::Enable(minor(to))]);
            let (mut new, initial_cluster) = add_learner(&servers[0], to).await;
            new.spawn("existing", &initial_cluster);
            assert!(!new.end().await.success());
            assert!(new.log().contains("incompatible with current running cluster"), "{}", new.log());

            servers.push(new);
            assert_eq!(reconcile(&servers, to).await, [Downgrade::Cancel]);
            // A new leader decides on the cluster version at once, and the silent learner keeps it low.
            restart(&mut servers[..1], 0, from).await;
            let [old, new] = &mut servers[..] else { panic!("two servers") };
            new.spawn("existing", &initial_cluster);
            promote(old, new).await;
            assert_eq!(reconcile(&servers, to).await, []);
            restart(&mut servers, 0, to).await;
            assert_eq!((keys(&servers[0]).await, keys(&servers[1]).await), (1, 1));
        }
    }

    #[tokio::test]
    async fn a_downgrade_that_is_taken_back_midway_is_cancelled_and_can_begin_again() {
        for (from, to) in STEPS {
            let mut servers = three(from).await;
            reconcile(&servers, to).await;
            restart(&mut servers, 1, to).await;
            put(&servers[1], "midway").await;
            assert_eq!(reconcile(&servers, from).await, [Downgrade::Cancel]);
            restart(&mut servers, 1, from).await;
            assert_eq!(keys(&servers[1]).await, 1);
            // Only after every storage has the newer format again.
            assert_eq!(reconcile(&servers, to).await, [Downgrade::Enable(minor(to))]);
        }
    }
}
