//! What goes wrong in an upgrade of etcd unless its log is padded first, and that padding prevents it.

use etcd_operator_core::{disk::SNAPSHOT_COUNT, etcd::Probe, version::EtcdVersion};
use etcd_operator_etcd::EtcdMaintenance as _;

use super::server::{Server, etcd, patiently, version};

async fn pad(server: &Server) {
    let list = etcd().into_reader().list(&[server.target()]).await.unwrap();
    etcd().pad_log(&[server.in_list(&list)], SNAPSHOT_COUNT + 1).await.unwrap();
}

/// Grows a cluster of 3.5 from one voter to two at the end of a long log, and starts the first one twice on 3.6. Returns how
/// many voters its raft then counts.
async fn voters_after_the_upgrade(padded: bool) -> usize {
    let mut a = Server::seed(version("3.5"), &[]).await;
    pad(&a).await;
    // etcd replays a megabyte at a time, and takes snapshots in between.
    for _ in 0..3 {
        a.raw().await.put("large", vec![0; 1 << 20], None).await.unwrap();
    }
    let _b = join(&a, "3.5", &[]).await;
    if padded {
        pad(&a).await;
    }
    voters_after_two_starts(&mut a, "3.6").await
}

/// Adds a second voter, by way of a learner.
async fn join(a: &Server, minor: &str, flags: &[&str]) -> Server {
    let (reader, mut writer) = etcd().into_ports();
    let voters = [a.in_list(&reader.list(&[a.target()]).await.unwrap())];
    let mut b = Server::new(version(minor), "b", flags);
    let added = writer.add_learner(&voters, &b.peer_url).await.unwrap();
    b.spawn("existing", &added.list.initial_cluster(&"b".into(), &b.peer_url));
    b.until("answers", |look| look.status().is_some()).await;
    patiently(async || writer.promote(&voters, added.member_id).await, |_| true).await;
    b.until("serves", Probe::serves).await;
    b
}

/// How many voters the server's raft counts after it has started twice on this minor.
async fn voters_after_two_starts(server: &mut Server, minor: &str) -> usize {
    for _ in 0..2 {
        server.restart_as(version(minor));
        server.until("answers", |look| look.status().is_some()).await;
    }
    let log = server.log();
    let (_, last) = log.rsplit_once("switched to configuration voters=(").unwrap();
    last.split_once(')').unwrap().0.split(' ').count()
}

/// With its first raft snapshot the leader drops the first entry of its log, although it keeps 5,000 for slow followers. So a
/// learner replays only a log that is too short for a snapshot of its own.
async fn a_learner_gets_a_snapshot(minor: &str) {
    let flags = ["--snapshot-count=170"];
    let a = Server::seed(version(minor), &flags).await;
    let mut client = a.raw().await;
    for _ in 0..200 {
        client.put("large", vec![0; 25_000], None).await.unwrap();
    }
    let mut b = join(&a, minor, &flags).await;
    assert!(b.log().contains("received and saved database snapshot"), "{}", b.log());
    assert_eq!(voters_after_two_starts(&mut b, minor).await, 2);
}

#[tokio::test]
async fn a_learner_of_3_5_replays_no_log_beyond_the_snapshot_count_and_needs_no_padding() {
    a_learner_gets_a_snapshot("3.5").await;
}

#[tokio::test]
async fn a_learner_of_3_6_replays_no_log_beyond_the_snapshot_count_and_needs_no_padding() {
    a_learner_gets_a_snapshot("3.6").await;
}

#[tokio::test]
async fn a_learner_of_3_7_replays_no_log_beyond_the_snapshot_count_and_needs_no_padding() {
    a_learner_gets_a_snapshot("3.7").await;
}

#[tokio::test]
async fn etcd_3_6_forgets_a_voter_that_joined_under_3_5() {
    assert_eq!(voters_after_the_upgrade(false).await, 1);
}

#[tokio::test]
async fn etcd_3_6_knows_every_voter_if_the_log_was_padded() {
    assert_eq!(voters_after_the_upgrade(true).await, 2);
}

#[tokio::test]
async fn an_early_etcd_3_7_starts_on_a_log_from_3_5_only_after_padding_which_changes_no_revision() {
    let mut a = Server::seed(version("3.5"), &[]).await;
    a.restart_as(version("3.6"));
    a.until_logged("cluster version is updated\",\"cluster-version\":\"3.6").await;
    // 3.7.5 reads such a log. The shard oldest-servers has a patch that does not.
    if version("3.7").parse::<EtcdVersion>().unwrap().patch < 5 {
        a.restart_as(version("3.7"));
        assert!(!a.end().await.success());
        a.restart_as(version("3.6"));
    }
    a.until("serves", Probe::serves).await;
    pad(&a).await;
    a.restart_as(version("3.7"));
    a.until("serves on 3.7", Probe::serves).await;
    assert_eq!(a.raw().await.get("any", None).await.unwrap().header().unwrap().revision(), 1);
}
