//! The sample files of each format version, which every later build must open.

use etcd_operator_task::{ExistingKeys, RestorePrefix};

use super::*;
use crate::agent::{
    server::version,
    support::{read_artifact, report_restore, restore_prefix, restores, shell, volume},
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
    let member = Server::new(version("3.6"), "b", &[]);
    let restored = report_restore(&member, version("3.6"), &place.to("latest").with(USERNAME, "root"));
    assert!(restored.message.starts_with("revision 3 ") && restored.has_older_users, "{restored:?}");
    assert!(restored.message.contains("Later changes of users"), "{restored:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_packed_and_encrypted_snapshot_files_are_restored() {
    for (file, first_value) in [
        ("809b855/backups/whole.db", "one"),
        ("6b6a3867/backups/packed.db.zst", "one"),
        ("6b6a3867/backups/encrypted.db.zst.age", "changed"),
    ] {
        let place = volume(FIXTURES.as_ref(), &format!("stored/{file}"));
        let server = start_restored(version("3.6"), &place).await.unwrap();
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
    let place = volume(&folder.0, "").to("latest").with(USERNAME, "root");
    let said = restores(&place).unwrap();
    assert!(said.starts_with("revision 1005 "), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recorded_spec_keeps_its_data_from_a_cluster_without_mtls() {
    let place = volume(FIXTURES.as_ref(), "stored/ff226816/backups/one.db.zst");
    let refusal = restores(&place.served_with(ClientTlsMode::None)).unwrap_err();
    assert!(refusal.contains("allowPlaintext"), "{refusal}");
    restores(&place.served_with(ClientTlsMode::Mutual)).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_undo_ends_and_keeps_a_later_write() {
    let sample = format!("{FIXTURES}/stored/ff226816/undo");
    let server =
        start_restored(version("3.6"), &volume(sample.as_ref(), "interrupted.db.zst")).await.unwrap();
    // The progress names its source by this path.
    let place = volume("/proc/self/cwd".as_ref(), "before.db.zst");
    let place = place.with("UNDER", &format!("/usr/bin/env --chdir='{sample}'"));
    let task =
        RestorePrefix { existing_keys: ExistingKeys::Replace, ..undo::request(&server, &place, 1, "/a/") };
    read_artifact(&restore_prefix(&place, task)).unwrap();
    let mut all = read(&server.raw().await, 0).await.unwrap();
    all.retain(|pair| pair.0.starts_with(b"/a/"));
    assert_eq!(all.pop().unwrap().1, b"meanwhile");
    assert_eq!(all.iter().filter(|pair| pair.1 == b"v").count(), 499);
}
