//! What is different when a snapshot replaces the data of an existing cluster.

use std::fs;

use etcd_client::{AlarmAction, AlarmType};
use etcd_operator_core::etcd::Probe;
use etcd_operator_task::{InPlace, variables};

use super::{
    server::{Server, has, minors, version},
    support::{Folder, PASSWORD, Place, USERNAME, fill, fill_with, restore, save, volume},
};

const LEAST: i64 = 1_800_000_000_000_000;

fn in_place(folder: &Folder, file: &str) -> Place {
    with_quota(folder, file, u64::MAX)
}

fn with_quota(folder: &Folder, file: &str, quota: u64) -> Place {
    Place { in_place: Some(InPlace { revision: LEAST.cast_unsigned(), quota }), ..volume(&folder.0, file) }
}

/// What the agent says of a restore into this minor version.
fn attempt(minor: &str, place: &Place) -> Result<String, String> {
    let restored = Server::new(version(minor), "b", &[]);
    let said = restore(&restored, version(minor), place);
    assert_eq!(fs::read_dir(restored.data()).unwrap().count(), usize::from(said.is_ok()), "{said:?}");
    said
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_begins_at_the_revision_that_is_asked_for_and_never_turns_authentication_off() {
    let (folder, server) = (Folder::new(), Server::seed(version("3.6"), &[]).await);
    fill(&server, 5).await;
    save(&server, &volume(&folder.0, ""), "one", "uid-1").unwrap();
    let place = in_place(&folder, "one.db");
    let refused = attempt("3.6", &place.with(USERNAME, "root")).unwrap_err();
    assert!(refused.contains("without authentication"), "{refused}");
    if has("3.5") {
        let refused = attempt("3.5", &place).unwrap_err();
        assert!(refused.contains("Set version 3.6 or newer"), "{refused}");
    }
    let mut restored = Server::new(version("3.6"), "b", &[]);
    restore(&restored, version("3.6"), &place).unwrap();
    restored.spawn("existing", &restored.itself());
    restored.until("serves", Probe::serves).await;
    let found = restored.raw().await.get("leased", None).await.unwrap();
    assert_eq!((found.count(), found.header().unwrap().revision()), (1, LEAST));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_from_under_the_alarm_corrupt_is_marked_and_starts_only_a_new_cluster() {
    for minor in minors() {
        let (folder, server) = (Folder::new(), Server::seed(version(minor), &[]).await);
        let place = volume(&folder.0, "");
        assert!(!save(&server, &place, "good", "uid-1").unwrap().contains("CORRUPT"));
        server.raw().await.alarm(AlarmAction::Activate, AlarmType::Corrupt, None).await.unwrap();
        // The second time as after a lost answer.
        for _ in 0..2 {
            assert!(save(&server, &place, "bad", "uid-2").unwrap().contains("alarm CORRUPT"), "{minor}");
        }
        let refused = attempt(minor, &in_place(&folder, "bad.db")).unwrap_err();
        assert!(refused.contains("bad.db was taken under the alarm CORRUPT"), "{minor}: {refused}");
        attempt(minor, &in_place(&folder, "good.db")).unwrap();
        attempt(minor, &volume(&folder.0, "bad.db")).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_is_refused_unless_the_operator_has_the_password_that_root_had() {
    let (folder, server) = (Folder::new(), Server::seed(version("3.6"), &[]).await);
    let mut client = server.raw().await;
    client.user_add("root", "then", None).await.unwrap();
    client.user_grant_role("root", "root").await.unwrap();
    client.auth_enable().await.unwrap();
    save(&server, &volume(&folder.0, "").with(PASSWORD, "then"), "one", "uid-1").unwrap();
    let place = in_place(&folder, "one.db").with(USERNAME, "root").with(PASSWORD, "n0w");
    let refused = attempt("3.6", &place).unwrap_err();
    assert!(refused.contains("root has another password") && !refused.contains("n0w"), "{refused}");
    for variable in [PASSWORD, variables::NEXT_PASSWORD, variables::SPEC_PASSWORD] {
        attempt("3.6", &place.with(variable, "then")).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_is_refused_if_its_keys_exceed_the_quota_but_not_for_its_history() {
    for minor in minors() {
        let (folder, server) = (Folder::new(), Server::seed(version(minor), &[]).await);
        // 2 MB of keys in 8 MB of history.
        for _ in 0..4 {
            fill_with(&server, 20, 100_000).await;
        }
        save(&server, &volume(&folder.0, ""), "one", "uid-1").unwrap();
        let under = |mib: u64| with_quota(&folder, "one.db", mib << 20);
        let refused = attempt(minor, &under(2)).unwrap_err();
        assert!(refused.contains("the quota is 2 MiB") && refused.contains("quotaBackendBytes"), "{refused}");
        attempt(minor, &under(4)).unwrap();
    }
}
