//! What etcd says of its free space under the alarm NOSPACE.

use etcd_client::{DeleteOptions, GetOptions};
use etcd_operator_core::etcd::Look;
use etcd_operator_etcd::EtcdUpkeep as _;

use crate::server::{Server, etcd, version};

async fn recounted(server: &mut Server) -> u64 {
    // 3.5 lets go of the pages one commit later, and the compaction's own may still be due.
    for _ in 0..3 {
        etcd().recount(&[server.target()]).await;
    }
    let look = server.until("answers", |look: &Look| look.status().is_some()).await;
    look.status().unwrap().db_size_in_use
}

#[tokio::test]
async fn a_recount_shows_what_a_compaction_has_freed_and_drops_no_history_itself() {
    for minor in ["3.5", "3.6", "3.7"] {
        let mut server = Server::seed(version(minor), &["--quota-backend-bytes=4194304"]).await;
        let mut client = server.raw().await;
        let mut keys = 0;
        while client.put(format!("key-{keys}"), vec![0; 100_000], None).await.is_ok() {
            keys += 1;
        }
        let deleted = client.delete("key", Some(DeleteOptions::new().with_prefix())).await.unwrap();

        assert!(recounted(&mut server).await > 1 << 20, "{minor}");
        let first = client.get("key-0", Some(GetOptions::new().with_revision(2))).await.unwrap();
        assert_eq!(first.count(), 1, "{minor}");

        client.compact(deleted.header().unwrap().revision(), None).await.unwrap();
        server.until_logged("finished scheduled compaction").await;
        assert!(recounted(&mut server).await < 1 << 18, "{minor}");
    }
}
