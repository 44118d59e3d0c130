//! Restores of writes that had more protection than the snapshot before them.

use super::*;
use crate::agent::support::{changed, restores, volume};

/// A folder whose snapshot is from a cluster without TLS. The next write is recorded with these variables.
async fn record_a_write_with(folder: &Folder, variables: &[(&'static str, &str)]) -> Server {
    let plain = with(volume(&folder.0, ""), "CLUSTER_CLIENT_TLS", "None");
    let (server, mut recorder) = begin(&plain).await;
    recorder.reaches(put(&server, "/public", "1").await).await;
    recorder.kill().await;
    let mut recorder = Recorder::start(&[&server], &changed(volume(&folder.0, ""), variables));
    recorder.reaches(put(&server, "/secret", "1").await).await;
    server
}

/// Restores into a cluster with this client TLS.
fn restore_into(
    folder: &Folder,
    target: &str,
    tls: &str,
    more: &[(&'static str, &str)],
) -> Result<String, String> {
    let own = [("RESTORE_TARGET", target), ("RESTORE_CLIENT_TLS", tls)];
    restores(&changed(volume(&folder.0, ""), &[&own, more].concat()))
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_under_mtls_do_not_reach_a_plaintext_cluster_although_their_snapshot_had_no_tls() {
    let folder = Folder::new();
    record_a_write_with(&folder, &[("CLUSTER_CLIENT_TLS", "Mutual")]).await;
    for tls in ["None", "Server"] {
        let refused = restore_into(&folder, "latest", tls, &[]).unwrap_err();
        assert!(refused.contains("is from a cluster with") && refused.contains("TLS"), "{refused}");
    }
    restore_into(&folder, "latest", "Mutual", &[]).unwrap();
    restore_into(&folder, "2", "None", &[]).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_under_authentication_need_a_login_although_their_snapshot_had_none() {
    let folder = Folder::new();
    record_a_write_with(&folder, &[("CLUSTER_CLIENT_TLS", "None"), ("CLUSTER_AUTH", "true")]).await;
    let refused = restore_into(&folder, "latest", "Mutual", &[]).unwrap_err();
    assert!(refused.contains("is from a cluster with authentication"), "{refused}");
    restore_into(&folder, "latest", "None", &[("ETCD_USERNAME", "root")]).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn segments_that_do_not_say_count_as_mtls_until_a_later_snapshot_says_otherwise() {
    let folder = Folder::new();
    let server = record_a_write_with(&folder, &[]).await;
    let refused = restore_into(&folder, "3", "None", &[]).unwrap_err();
    assert!(
        refused.contains("newer than its recorded spec") && refused.contains("allowPlaintext"),
        "{refused}"
    );
    put(&server, "/later", "1").await;
    save_base(&server, &with(volume(&folder.0, ""), "CLUSTER_CLIENT_TLS", "None"), "1");
    restore_into(&folder, "3", "None", &[]).unwrap();
}
