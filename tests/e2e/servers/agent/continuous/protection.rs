//! Restores of writes that had more protection than the snapshot before them.

use std::fs;

use etcd_operator_task::ClientTlsMode::Mutual;
use sha2::{Digest, Sha256};

use super::*;
use crate::agent::support::{files, restores, volume};

const PLAIN: ClientTlsMode = ClientTlsMode::None;

/// A folder whose snapshot is from a cluster without TLS. The next write is recorded with this protection.
async fn record_a_write_with(folder: &Folder, client_tls: ClientTlsMode, has_auth: bool) -> Server {
    let place = volume(&folder.0, "");
    let (server, mut recorder) = begin(&place).await;
    recorder.reaches(put(&server, "/public", "1").await).await;
    recorder.kill().await;
    let protected = place.with_origin(Origin { client_tls, has_auth, ..origin("ns/db") });
    let mut recorder = Recorder::start(&[&server], &protected);
    recorder.reaches(put(&server, "/secret", "1").await).await;
    recorder.kill().await;
    server
}

/// For a restore into a cluster with this client TLS.
fn source(folder: &Folder, target: &str, tls: ClientTlsMode) -> Place {
    volume(&folder.0, "").to(target).served_with(tls)
}

/// Makes the segments after this revision those of an earlier release, whose header has no client TLS.
fn forget_client_tls(folder: &Folder, revision: i64) {
    let segments = folder.0.join("segments");
    let (chain, mut previous) = (segments.join(&files(&segments)[0]), String::new());
    for name in files(&chain).into_iter().filter(|name| !name.starts_with('.')) {
        let file = fs::read(chain.join(&name)).unwrap();
        let parts = Vec::from_iter(file[..file.len() - 32].splitn(3, |byte| *byte == b'\n'));
        let mut header: Value = serde_json::from_slice(parts[1]).unwrap();
        if header["last"].as_i64() > Some(revision) {
            header.as_object_mut().unwrap().remove("clientTLS").unwrap();
        }
        header["previous"] = previous.into();
        let content = [parts[0], header.to_string().as_bytes(), parts[2]].join(&b'\n');
        let digest = Sha256::digest(&content);
        fs::write(chain.join(name), [&content[..], &digest[..]].concat()).unwrap();
        previous = format!("{digest:x}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_under_mtls_do_not_reach_a_plaintext_cluster_although_their_snapshot_had_no_tls() {
    let folder = Folder::new();
    record_a_write_with(&folder, Mutual, false).await;
    for tls in [PLAIN, ClientTlsMode::Server] {
        let refused = restores(&source(&folder, "latest", tls)).unwrap_err();
        assert!(refused.contains("is from a cluster with") && refused.contains("TLS"), "{refused}");
    }
    restores(&source(&folder, "latest", Mutual)).unwrap();
    restores(&source(&folder, "2", PLAIN)).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_under_authentication_need_a_login_although_their_snapshot_had_none() {
    let folder = Folder::new();
    record_a_write_with(&folder, PLAIN, true).await;
    let refused = restores(&source(&folder, "latest", Mutual)).unwrap_err();
    assert!(refused.contains("is from a cluster with authentication"), "{refused}");
    restores(&source(&folder, "latest", PLAIN).with(USERNAME, "root")).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn segments_that_do_not_say_count_as_mtls_until_a_later_snapshot_says_otherwise() {
    let folder = Folder::new();
    let server = record_a_write_with(&folder, PLAIN, false).await;
    forget_client_tls(&folder, 2);
    let refused = restores(&source(&folder, "3", PLAIN)).unwrap_err();
    assert!(
        refused.contains("newer than its recorded spec") && refused.contains("allowPlaintext"),
        "{refused}"
    );
    put(&server, "/later", "1").await;
    save_base(&server, &volume(&folder.0, ""), "1");
    restores(&source(&folder, "3", PLAIN)).unwrap();
}
