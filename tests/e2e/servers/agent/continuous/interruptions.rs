//! What happens to a continuous backup when its recorder, its store or its cluster is away for a while.

use std::fs;

use rustix::process::{Pid, Signal, kill_process};
use tokio::net::TcpListener;

use super::*;
use crate::agent::{
    bucket::Store,
    proxy::{Proxy, Step},
    server::version,
    support::{shell, volume},
};

async fn compact(server: &Server, revision: i64) {
    server.raw().await.compact(revision, None).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_gives_the_state_before_later_writes_and_sigterm_loses_nothing() {
    let folder = Folder::new();
    let place = volume(&folder.0, "");
    let (server, mut recorder) = begin_with(&place, |task| task.interval_seconds = 60).await;
    let before = now();
    put(&server, "a", "1").await;
    // Marks are a second apart.
    tokio::time::sleep(Duration::from_secs(4)).await;
    let between = now();
    put(&server, "b", "1").await;
    tokio::time::sleep(Duration::from_secs(4)).await;
    kill_process(Pid::from_raw(recorder.process.id().unwrap().cast_signed()).unwrap(), Signal::TERM).unwrap();
    assert!(recorder.process.wait().await.unwrap().success());
    for (target, keys) in [(&*before, ""), (&between, "a"), ("latest", "a b")] {
        assert_eq!(keys_at(&place, target).await.unwrap(), keys);
    }
    for outside in [&now(), "2020-01-01T00:00:00Z"] {
        assert!(keys_at(&place, outside).await.unwrap_err().contains("It has revisions 1 to 3"));
    }

    put(&server, "c", "1").await;
    tokio::time::sleep(Duration::from_secs(6)).await;
    let unmarked = now();
    Recorder::start(&[&server], &place).reaches(4).await;
    assert!(keys_at(&place, &unmarked).await.unwrap_err().contains("has no times for revisions 3 to 4"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compaction_while_the_recorder_is_down_leaves_a_gap_that_no_restore_hides() {
    let folder = Folder::new();
    let place = volume(&folder.0, "");
    let (server, mut recorder) = begin(&place).await;
    recorder.reaches(put(&server, "a", "1").await).await;
    recorder.kill().await;
    put(&server, "b", "1").await;
    compact(&server, put(&server, "c", "1").await).await;
    assert_eq!(recorder.reaches(4).await.recorded.len(), 2);
    let refused = keys_at(&place, "latest").await.unwrap_err();
    assert!(refused.contains("To accept their loss, restore revision 2"), "{refused}");
    save_base(&server, &place, "1");
    recorder.reaches(put(&server, "d", "1").await).await;
    assert_eq!(keys_at(&place, "latest").await.unwrap(), "a b c d");
    assert_eq!(keys_at(&place, "2").await.unwrap(), "a");
    assert!(keys_at(&place, "3").await.unwrap_err().contains("does not have revision 3"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_or_silent_store_shows_as_lag_and_loses_nothing_even_if_etcd_compacts_and_the_recorder_restarts()
 {
    let mut store = Store::start(false).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let place = store.at("prod").with_endpoint(&format!("http://{}", listener.local_addr().unwrap()));
    let proxy = Proxy::start(listener, store.store.address());
    let (server, mut recorder) = begin(&place).await;

    store.store.fill_up().unwrap();
    let noise: String = (0..20_000).map(|_| rand::random_range('a'..='z')).collect();
    let revision = put(&server, "a", &noise).await;
    let report = recorder.until("the failure is reported", |report| report.problem.is_some()).await;
    assert!(
        report.problem.as_ref().unwrap().contains("cannot write s3://backups/prod/segments/"),
        "{report:?}"
    );
    assert!(stored(&report) < revision && report.lag_milliseconds > 0, "{report:?}");
    compact(&server, put(&server, "b", "1").await).await;
    recorder.kill().await;
    assert!(fs::read_dir(&recorder.spool.0).unwrap().count() > 0);

    // The store takes the segment, and its answer never comes.
    store.store.restart().await.unwrap();
    let held = proxy.hold_at(Step::Answer("PUT /"));
    recorder.restart_if_ended();
    let held = held.await.unwrap();
    assert!(stored(&recorder.until("it answers", |_| true).await) < revision);
    drop(held);
    let report = recorder.reaches(put(&server, "c", "1").await).await;
    assert!(report.problem.is_none() && report.recorded.len() == 1, "{report:?}");
    assert_eq!(keys_at(&place, "latest").await.unwrap(), "a b c");
}

#[tokio::test(flavor = "multi_thread")]
async fn two_recorders_write_one_chain() {
    let store = Store::start(false).await;
    let place = store.at("prod");
    let (server, mut first) = begin(&place).await;
    let mut second = Recorder::start(&[&server], &place);
    for n in 0..30 {
        put(&server, "a", &n.to_string()).await;
        tokio::time::sleep(Duration::from_millis(150)).await;
    }
    first.kill().await;
    assert_eq!(second.reaches(put(&server, "b", "1").await).await.recorded.len(), 1);
    let copy = restored(version("3.6"), &place, "latest").await.unwrap();
    assert!(read(&copy.raw().await, 0).await.unwrap() == read(&server.raw().await, 0).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_is_never_continued_with_the_writes_of_a_cluster_that_was_rolled_back() {
    let folder = Folder::new();
    let place = volume(&folder.0, "");
    let (mut server, mut recorder) = begin(&place).await;
    put(&server, "a", "1").await;
    recorder.reaches(put(&server, "b", "1").await).await;
    save_base(&server, &place, "1");
    // The same cluster ID, and the same revisions once more.
    server.kill();
    shell(server.dir(), &format!("rm -r {}", server.data().display()));
    server.spawn("new", &server.itself());
    recorder.until("a new chain", |report| report.recorded.len() == 2).await;
    for key in ["x", "y", "z"] {
        recorder.reaches(put(&server, key, "1").await).await;
    }
    assert!(keys_at(&place, "4").await.unwrap_err().contains("have different writes at revision 3"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revision_larger_than_a_segment_is_restored_whole() {
    let folder = Folder::new();
    let place = volume(&folder.0, "");
    let (server, mut recorder) = begin(&place).await;
    // Their deletion is one revision of 5 MB, and a segment is full at 4 MiB.
    for n in 0..50 {
        put(&server, &format!("big/{n}/{}", "k".repeat(100_000)), "1").await;
    }
    let prefix = etcd_client::DeleteOptions::new().with_prefix();
    server.raw().await.delete("big/", Some(prefix)).await.unwrap();
    recorder.reaches(put(&server, "a", "1").await).await;
    assert_eq!(keys_at(&place, "latest").await.unwrap(), "a");
    assert_eq!(keys_at(&place, "51").await.unwrap().split(' ').count(), 50);
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_enabling_authentication_nor_a_token_that_expires_ends_the_watch() {
    let folder = Folder::new();
    let jwt =
        format!("--auth-token=jwt,sign-method=HS256,priv-key={},ttl=3s", crate::agent::support::key("old"));
    let server = Server::seed(version("3.6"), &[&jwt, "--bcrypt-cost=4"]).await;
    let mut etcd = server.raw().await;
    etcd.user_add("root", "secret", None).await.unwrap();
    etcd.user_grant_role("root", "root").await.unwrap();
    let mut recorder = Recorder::start(&[&server], &volume(&folder.0, "").with(PASSWORD, "secret"));
    recorder.reaches(1).await;
    etcd.auth_enable().await.unwrap();
    for _ in 0..60 {
        assert_eq!(recorder.report().await.unwrap().problem, None);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    server
        .tool("etcdctl", &[&format!("--endpoints={}", server.client), "--user=root:secret", "put", "a", "1"]);
    recorder.reaches(2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recorder_that_was_away_does_not_join_the_writes_before_and_after_a_rollback() {
    let folder = Folder::new();
    let place = volume(&folder.0, "");
    let (mut server, mut recorder) = begin(&place).await;
    recorder.reaches(put(&server, "a", "1").await).await;
    recorder.kill().await;
    server.kill();
    shell(server.dir(), &format!("rm -r {}", server.data().display()));
    server.spawn("new", &server.itself());
    server.until("serves", Probe::serves).await;
    put(&server, "x", "1").await;
    let last = put(&server, "y", "1").await;
    let report = Recorder::start(&[&server], &place).reaches(last).await;
    assert_eq!(report.recorded.len(), 2);
    assert!(keys_at(&place, "latest").await.unwrap_err().contains("no snapshot precedes"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revision_is_that_of_the_newest_cluster_that_had_it() {
    let folder = Folder::new();
    let place = volume(&folder.0, "");
    let (server, mut recorder) = begin(&place).await;
    recorder.reaches(put(&server, "old", "1").await).await;
    recorder.kill().await;
    let again = Server::seed(version("3.6"), &[]).await;
    put(&again, "new", "1").await;
    save_base(&again, &place, "1");
    assert_eq!(keys_at(&place, "2").await.unwrap(), "new");
}
