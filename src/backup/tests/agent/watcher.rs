//! A client that lists and then watches, as a Kubernetes API server does, across a restore.

use std::time::Duration;

use etcd_client::{Client, GetOptions, WatchOptions, WatchResponse};
use etcd_operator_core::etcd::Look;

use crate::{
    server::{Server, version},
    support::{Folder, fill, restore, save, volume},
};

/// The first news after the revision `seen`.
async fn news(client: &mut Client, seen: i64) -> WatchResponse {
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
#[ignore = "needs the testbed's binaries"]
async fn a_watcher_that_saw_a_later_revision_hears_compacted_and_recovers_by_a_list() {
    let (folder, server) = (Folder::new(), Server::seed(version("3.6"), &[]).await);
    fill(&server, 5).await;
    save(&server, &volume(&folder.0, ""), "one", "uid-1").unwrap();
    let (seen, _) = fill(&server, 20).await;

    let mut restored = Server::new(version("3.6"), "b", &[]);
    restore(&restored, version("3.6"), &volume(&folder.0, "one.db")).unwrap();
    restored.spawn("new", &restored.itself());
    restored.until("serves", Look::serves).await;
    let mut client = restored.raw().await;
    let ended = news(&mut client, seen).await;
    assert!(ended.canceled() && ended.compact_revision() > seen, "{ended:?}");

    let list = client.get("/registry/", Some(GetOptions::new().with_prefix())).await.unwrap();
    assert_eq!(list.count(), 5);
    client.put("/registry/new", "1", None).await.unwrap();
    let next = news(&mut client, list.header().unwrap().revision()).await;
    assert_eq!(next.events()[0].kv().unwrap().key(), b"/registry/new");
}
