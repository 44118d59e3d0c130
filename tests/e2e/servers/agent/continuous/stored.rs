//! The sample files of each format version, which every later build must open.

use super::*;
use crate::agent::{
    server::version,
    support::{restores, shell, volume},
};

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures");

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_in_format_1_is_restored() {
    let place = volume(FIXTURES.as_ref(), "backups-v1");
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
    let place = volume(FIXTURES.as_ref(), "backups-v1-users");
    let said = restores(&with(with(place, "RESTORE_TARGET", "latest"), "ETCD_USERNAME", "root")).unwrap();
    assert!(said.starts_with("revision 3 ") && said.contains("Later changes of users"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_packed_and_encrypted_snapshot_files_are_restored() {
    for (file, first_value) in [
        ("809b855/backups/whole.db", "one"),
        ("6b6a3867/backups/packed.db.zst", "one"),
        ("6b6a3867/backups/encrypted.db.zst.age", "changed"),
    ] {
        let place = volume(FIXTURES.as_ref(), &format!("stored/{file}"));
        let server = restored(version("3.6"), &place, "").await.unwrap();
        let all = read(&server.raw().await, 0).await.unwrap();
        let pairs: Vec<[&[u8]; 2]> = all.iter().map(|pair| [&pair.0[..], &pair.1[..]]).collect();
        let expected = [["/a/1", first_value], ["/a/2", "two"], ["/b", "other"]];
        assert_eq!(pairs, expected.map(|pair| pair.map(str::as_bytes)), "{file}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_catalog_and_its_encrypted_segments_are_restored() {
    let place = volume(FIXTURES.as_ref(), "stored/6b6a3867/backups");
    for (target, keys) in [("6", "/a/1 /a/2"), ("latest", "/a/1 /a/2 /c")] {
        assert_eq!(keys_at(&place, target).await.unwrap(), keys, "{target}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_with_a_marker_and_optional_fields_is_restored_to_its_end() {
    let folder = Folder::new();
    let sample = format!("{FIXTURES}/stored/e0040595");
    shell(
        &folder.0,
        &format!("cp -r '{sample}/backups/.' . && tar -xf '{sample}/segments.tar.gz' -C segments/*"),
    );
    let place = with(with(volume(&folder.0, ""), "RESTORE_TARGET", "latest"), "ETCD_USERNAME", "root");
    let said = restores(&place).unwrap();
    assert!(said.starts_with("revision 1005 "), "{said}");
}
