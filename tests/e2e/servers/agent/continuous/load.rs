//! Transactions and backlogs that would make a watch harm its member.

use etcd_client::{DeleteOptions, Txn, TxnOp};

use super::*;
use crate::agent::support::volume;

/// Creates keys of this length, and deletes them at once while a recorder runs. Returns the number of chains.
async fn delete_range(place: &Place, batches: usize, keys: usize, length: usize) -> usize {
    let server = Server::seed(version("3.6"), &["--max-txn-ops=10000"]).await;
    let mut etcd = server.raw().await;
    for batch in 0..batches {
        let puts = (0..keys).map(|n| TxnOp::put(format!("k{batch}/{n}/{}", "k".repeat(length)), "", None));
        etcd.txn(Txn::new().and_then(Vec::from_iter(puts))).await.unwrap();
    }
    let mut recorder = Recorder::start(&[&server], place);
    recorder.reaches(1).await;
    save_base(&server, place, "0");
    etcd.delete("k", Some(DeleteOptions::new().with_prefix())).await.unwrap();
    recorder.reaches(put(&server, "a", "1").await).await.recorded.len()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_delete_of_100000_keys_is_recorded() {
    let folder = Folder::new();
    assert_eq!(delete_range(&volume(&folder.0, ""), 20, 5_000, 14).await, 1);
    assert_eq!(keys_at(&volume(&folder.0, ""), "latest").await.unwrap(), "a");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revision_that_the_recorder_cannot_hold_is_a_gap() {
    let folder = Folder::new();
    assert_eq!(delete_range(&volume(&folder.0, ""), 30, 1, 1_000_000).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_backlog_is_read_and_a_large_one_is_never_asked_for() {
    let folder = Folder::new();
    let (server, mut recorder) = begin(&volume(&folder.0, "")).await;
    // Each 1,000 revisions fit into a message.
    for (writes, expected) in [(200, 1), (2_000, 2)] {
        recorder.kill().await;
        let mut etcd = server.raw().await;
        for _ in 0..writes {
            etcd.put("a", vec![0; 20_000], None).await.unwrap();
        }
        assert_eq!(recorder.reaches(put(&server, "a", "1").await).await.recorded.len(), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recorder_that_cannot_follow_signals_it() {
    let folder = Folder::new();
    let (mut server, mut recorder) = begin(&volume(&folder.0, "")).await;
    let address = recorder.address;
    let changed = async || {
        let (mut stream, mut answer) = (TcpStream::connect(address).await.unwrap(), String::new());
        stream.write_all(b"GET /changed HTTP/1.1\r\n\r\n").await.unwrap();
        stream.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 204"), "{answer}");
    };
    changed().await;
    server.kill();
    changed().await;
    assert!(recorder.report().await.unwrap().behind);
}
