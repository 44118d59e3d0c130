//! How etcd reads `--initial-cluster`. The operator's join flags and `docs/restore.md` depend on this.

use std::fs;

use etcd_operator_core::etcd::Probe;

use super::server::{Server, etcd, version};

/// A joined member restarts with `existing` and itself alone in the list. Over its data that is
/// ignored; without its data it must not come up, neither as a second cluster nor under its old ID.
async fn existing_with_itself_alone(version: &str) {
    let mut a = Server::seed(version, &[]).await;
    let (reader, mut writer) = etcd().into_ports();
    let before = reader.list(&[a.target()]).await.unwrap();
    let mut b = Server::new(version, "b", &[]);
    let added = writer.add_learner(&[a.in_list(&before)], &b.peer_url).await.unwrap();
    b.spawn("existing", &added.list.initial_cluster(&"b".into(), &b.peer_url));
    b.until("answers", |look| look.status().is_some_and(|s| s.leader.is_some())).await;
    let list = reader.list(&[a.target()]).await.unwrap();
    assert_eq!(list.members.len(), 2);

    for server in [&mut a, &mut b] {
        server.kill();
        server.spawn("existing", &server.itself());
    }
    a.until("serves again", Probe::serves).await;
    let look = b.until("answers again", |look| look.status().is_some_and(|s| s.leader.is_some())).await;
    assert_eq!(look.status().map(|s| (s.cluster_id, s.member_id)), Some((list.cluster_id, b.id(&list))));
    assert_eq!(reader.list(&[a.target()]).await.unwrap(), list, "the list over data is etcd's own");

    b.kill();
    fs::remove_dir_all(b.data()).unwrap();
    b.spawn("existing", &b.itself());
    let status = b.end().await;
    assert!(!status.success(), "an emptied volume must not come up: {status}\n{}", b.log());
}

#[tokio::test]
async fn etcd_3_5_ignores_existing_with_itself_alone_over_data_and_dies_without() {
    existing_with_itself_alone(version("3.5")).await;
}

#[tokio::test]
async fn etcd_3_6_ignores_existing_with_itself_alone_over_data_and_dies_without() {
    existing_with_itself_alone(version("3.6")).await;
}

#[tokio::test]
async fn etcd_3_7_ignores_existing_with_itself_alone_over_data_and_dies_without() {
    existing_with_itself_alone(version("3.7")).await;
}

/// A snapshot that is restored with a member's name, peer URL and cluster token has that member's IDs, so a member that the
/// operator has recorded can go on with it.
async fn a_restored_snapshot(version: &str) {
    let old = Server::seed(version, &["--initial-cluster-token=old"]).await;
    old.raw().await.put("key", "value", None).await.unwrap();
    let file = old.data().join("snapshot.db");
    let file = file.to_str().unwrap();
    old.tool("etcdctl", &[&format!("--endpoints={}", old.client), "snapshot", "save", file]);

    let mut new = Server::seed(version, &["--initial-cluster-token=new"]).await;
    let ids = |look: Probe| look.status().map(|status| (status.cluster_id, status.member_id));
    let recorded = ids(new.until("serves", Probe::serves).await);
    new.kill();
    fs::remove_dir_all(new.data()).unwrap();
    let args = [
        "snapshot",
        "restore",
        file,
        &format!("--data-dir={}", new.data().display()),
        &format!("--name={}", new.name),
        &format!("--initial-cluster={}", new.itself()),
        &format!("--initial-advertise-peer-urls={}", new.peer_url),
        "--initial-cluster-token=new",
        "--bump-revision=1000000000",
        "--mark-compacted",
    ];
    new.tool("etcdutl", &args);
    new.spawn("existing", &new.itself());
    assert_eq!(ids(new.until("serves again", Probe::serves).await), recorded);
    let read = new.raw().await.get("key", None).await.unwrap();
    assert_eq!(read.kvs()[0].value_str().unwrap(), "value");
    assert!(read.header().unwrap().revision() > 1_000_000_000);
}

#[tokio::test]
async fn a_snapshot_restored_by_etcd_3_5_has_the_ids_that_are_recorded() {
    a_restored_snapshot(version("3.5")).await;
}

#[tokio::test]
async fn a_snapshot_restored_by_etcd_3_6_has_the_ids_that_are_recorded() {
    a_restored_snapshot(version("3.6")).await;
}

#[tokio::test]
async fn a_snapshot_restored_by_etcd_3_7_has_the_ids_that_are_recorded() {
    a_restored_snapshot(version("3.7")).await;
}
