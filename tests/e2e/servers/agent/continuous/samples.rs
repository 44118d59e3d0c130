//! The sample files of each format version, which every later build must open.

use super::*;
use crate::agent::{
    server::version,
    support::{restores, volume},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_in_format_1_is_restored() {
    let place = volume(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures").as_ref(), "backups-v1");
    for (target, keys) in [("2", "a"), ("3", "a b"), ("4", "a b c d"), ("5", "c d")] {
        assert_eq!(keys_at(&place, target).await.unwrap(), keys, "revision {target}");
    }
    let server = restored(version("3.7"), &place, "latest").await.unwrap();
    let mut etcd = server.raw().await;
    let all = read(&etcd, 0).await.unwrap();
    assert_eq!(all[..2], [(b"c".into(), b"2".into(), 4, 6, 2, 0), (b"d".into(), b"1".into(), 4, 4, 1, 0)]);
    assert_eq!(etcd.lease_time_to_live(all[2].5, None).await.unwrap().granted_ttl(), 1_234);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_in_format_1_with_the_revision_of_users_is_restored() {
    let place =
        volume(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures").as_ref(), "backups-v1-users");
    let said = restores(&with(with(place, "RESTORE_TARGET", "latest"), "ETCD_USERNAME", "root")).unwrap();
    assert!(said.starts_with("revision 3 ") && said.contains("Later changes of users"), "{said}");
}
