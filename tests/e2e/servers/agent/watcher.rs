//! A client that lists and then watches, as a Kubernetes API server does, across a restore.

use std::time::Duration;

use etcd_client::{Client, CompactionOptions, GetOptions, WatchOptions, WatchResponse};
use etcd_operator_core::etcd::Probe;

use super::{
    server::{Server, version},
    support::{Folder, fill, restore, save, volume},
};

/// The first news after the revision `seen`.
pub(crate) async fn news(client: &mut Client, seen: i64) -> WatchResponse {
    let options = WatchOptions::new().with_prefix().with_start_revision(seen + 1);
    let mut watch = client.watch("/registry/", Some(options)).await.unwrap();
    loop {
        let next = tokio::time::timeout(Duration::from_secs(60), watch.message()).await;
        let next = next.expect("the watcher hears nothing").unwrap().unwrap();
        if next.canceled() || !next.events().is_empty() {
            return next;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watcher_that_saw_a_later_revision_hears_compacted_and_recovers_by_a_list() {
    let (folder, server) = (Folder::new(), Server::seed(version("3.6"), &[]).await);
    fill(&server, 5).await;
    save(&server, &volume(&folder.0, ""), "one", "uid-1").unwrap();
    let (seen, _) = fill(&server, 20).await;

    let mut restored = Server::new(version("3.6"), "b", &[]);
    restore(&restored, version("3.6"), &volume(&folder.0, "one.db")).unwrap();
    restored.spawn("new", &restored.itself());
    restored.until("serves", Probe::serves).await;
    let mut client = restored.raw().await;
    let ended = news(&mut client, seen).await;
    assert!(ended.canceled() && ended.compact_revision() > seen, "{ended:?}");

    let list = client.get("/registry/", Some(GetOptions::new().with_prefix())).await.unwrap();
    assert_eq!(list.count(), 5);
    client.put("/registry/new", "1", None).await.unwrap();
    let next = news(&mut client, list.header().unwrap().revision()).await;
    assert_eq!(next.events()[0].kv().unwrap().key(), b"/registry/new");
}

/// A running etcd with the data of `file`, and its revision.
async fn started(folder: &Folder, file: &str) -> (Server, i64) {
    let mut restored = Server::new(version("3.6"), "b", &[]);
    restore(&restored, version("3.6"), &volume(&folder.0, file)).unwrap();
    restored.spawn("new", &restored.itself());
    restored.until("serves", Probe::serves).await;
    let revision = restored.raw().await.get("leased", None).await.unwrap().header().unwrap().revision();
    (restored, revision)
}

#[tokio::test(flavor = "multi_thread")]
async fn each_restore_begins_above_all_that_clients_saw_after_an_earlier_one() {
    let (folder, server) = (Folder::new(), Server::seed(version("3.6"), &[]).await);
    fill(&server, 500).await;
    save(&server, &volume(&folder.0, ""), "old", "uid-1").unwrap();
    let mut seen = 0;
    // The same file twice, one of a restored cluster, and the old one again.
    for (n, file) in ["old.db", "old.db", "1.db", "old.db"].into_iter().enumerate() {
        let (restored, revision) = started(&folder, file).await;
        assert!(revision > seen, "{file}: {revision} after {seen}");
        let ended = news(&mut restored.raw().await, seen.max(1)).await;
        assert!(ended.canceled() && ended.compact_revision() == revision, "{file}: {ended:?}");
        (seen, _) = fill(&restored, 50).await;
        save(&restored, &volume(&folder.0, ""), &n.to_string(), "uid-2").unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn data_that_is_ahead_of_the_clock_goes_on_above_its_own_revision() {
    let (folder, server) = (Folder::new(), Server::seed(version("3.6"), &[]).await);
    save(&server, &volume(&folder.0, ""), "empty", "uid-1").unwrap();
    let mut ahead = Server::new(version("3.6"), "b", &[]);
    let (file, data) = (folder.0.join("empty.db"), ahead.data());
    let bump = format!("--bump-revision={}", 1_i64 << 60);
    let (file, data) = (file.to_str().unwrap(), data.to_str().unwrap());
    ahead.tool("etcdutl", &["snapshot", "restore", file, "--data-dir", data, &bump, "--mark-compacted"]);
    ahead.spawn("new", &ahead.itself());
    ahead.until("serves", Probe::serves).await;
    let (own, _) = fill(&ahead, 1).await;
    ahead.raw().await.compact(own, Some(CompactionOptions::new().with_physical())).await.unwrap();
    save(&ahead, &volume(&folder.0, ""), "ahead", "uid-2").unwrap();
    let (first, second) = (started(&folder, "ahead.db").await.1, started(&folder, "ahead.db").await.1);
    assert!(own < first && first + 1_000 < second, "{own} {first} {second}");
}
