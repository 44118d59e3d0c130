//! What is different when a snapshot replaces the data of an existing cluster.

use etcd_operator_core::etcd::Look;

use crate::{
    server::{Server, version},
    support::{Folder, fill, restore, save, volume},
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the testbed's binaries"]
async fn a_snapshot_begins_at_the_revision_that_is_asked_for_and_never_turns_authentication_off() {
    let (folder, server) = (Folder::new(), Server::seed(version("3.6"), &[]).await);
    fill(&server, 5).await;
    save(&server, &volume(&folder.0, ""), "one", "uid-1").unwrap();
    for least in [1_800_000_000_000_000_i64, 1_800_001_000_000_000] {
        let mut restored = Server::new(version("3.6"), "b", &[]);
        let mut place = volume(&folder.0, "one.db");
        place.extend([("RESTORE_REVISION", least.to_string()), ("ETCD_USERNAME", "root".to_owned())]);
        let refused = restore(&restored, version("3.6"), &place).unwrap_err();
        assert!(refused.contains("without authentication"), "{refused}");
        place.pop();
        restore(&restored, version("3.6"), &place).unwrap();
        restored.spawn("existing", &restored.itself());
        restored.until("serves", Look::serves).await;
        let found = restored.raw().await.get("leased", None).await.unwrap();
        assert_eq!((found.count(), found.header().unwrap().revision()), (1, least));
    }
}
