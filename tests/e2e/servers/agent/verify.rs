//! Sample restores, with a real etcd on the restored data.

use std::{fs, process::Command};

use etcd_client::{AlarmAction, AlarmType};
use sha2::{Digest, Sha256};

use super::{
    server::{Server, minors, version},
    support::{Folder, PASSWORD, fill, save, verify, volume},
};

/// The checksum that the agent has reported, as the status has it.
fn checksum(said: &str) -> String {
    format!("sha256:{}", said.trim().rsplit_once("sha256=").unwrap().1)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_of_each_minor_version_with_authentication_passes_without_its_password() {
    for minor in minors() {
        let (folder, server) = (Folder::new(), Server::seed(version(minor), &[]).await);
        fill(&server, 20).await;
        let mut client = server.raw().await;
        client.user_add("root", "secret", None).await.unwrap();
        client.user_grant_role("root", "root").await.unwrap();
        client.auth_enable().await.unwrap();
        let login = volume(&folder.0, "prod").with(PASSWORD, "secret");
        let sum = checksum(&save(&server, &login, "one", "uid-1").unwrap());
        let file = folder.0.join("prod/one.db");
        let status =
            Command::new(server.beside("etcdutl")).args(["snapshot", "status"]).arg(file).output().unwrap();
        assert!(status.status.success(), "{minor}: {status:?}");

        let said =
            verify(minor, &volume(&folder.0, "prod"), "one", |task| task.checksum = Some(sum)).unwrap();
        assert!(said.contains("prod/one.db is verified"), "{minor}: {said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_with_a_right_hash_fails_if_it_was_replaced_or_etcd_cannot_serve_it() {
    let (folder, server) = (Folder::new(), Server::seed(version("3.6"), &[]).await);
    let place = volume(&folder.0, "");
    let fails = |name: &str, sum: Option<String>| {
        verify("3.6", &place, name, |task| task.checksum = sum).unwrap_err()
    };
    fill(&server, 20).await;
    let sum = checksum(&save(&server, &place, "one", "uid-1").unwrap());

    // As if the member's disk had damaged a record before etcd computed the hash.
    let file = folder.0.join("one.db");
    let mut content = fs::read(&file).unwrap();
    content.truncate(content.len() - 32);
    let record: &[u8] = b"\n\x10/registry/pods/7";
    while let Some(at) = content.windows(record.len()).position(|bytes| bytes == record) {
        content[at..at + 2].fill(0xff);
    }
    let hash = Sha256::digest(&content);
    content.extend_from_slice(&hash);
    fs::write(&file, &content).unwrap();
    let replaced = fails("one", Some(sum));
    assert!(replaced.contains("one.db was replaced"), "{replaced}");
    let damaged = fails("one", Some(format!("sha256:{:x}", Sha256::digest(&content))));
    assert!(damaged.contains("etcd does not start") && damaged.contains("unmarshal"), "{damaged}");
    assert!(!damaged.contains("/registry") && !damaged.contains("xxx"), "it shows data: {damaged}");

    server.raw().await.alarm(AlarmAction::Activate, AlarmType::Corrupt, None).await.unwrap();
    let saved = Command::new(server.beside("etcdctl"))
        .arg(format!("--endpoints={}", server.client))
        .args(["snapshot", "save"])
        .arg(folder.0.join("two.db"))
        .output()
        .unwrap();
    assert!(saved.status.success(), "{saved:?}");
    let alarmed = fails("two", None);
    assert!(alarmed.contains("two.db was taken under the alarm CORRUPT"), "{alarmed}");
}
