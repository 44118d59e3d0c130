//! The revision of the survivor of a recovery.

mod damaged_wal;

use std::{fs, process::Command};

use etcd_client::{AlarmAction, AlarmType, Compare, CompareOp, GetOptions, MemberAddOptions, Txn, TxnOp};
use etcd_operator_core::etcd::Probe;
use etcd_operator_task::{Cause, Outcome, RUN, RaiseRevision, Task, variables};
use etcd_operator_test_support::program;
use etcd_operator_testbed::eventually;

use super::{
    server::{Server, version},
    support::{Attempt, Folder, TERMINATION_LOG, check, fill, restore, save, shell, volume},
    watcher::news,
};

/// The agent for the data of `survivor`, which is stopped.
fn agent(survivor: &Server, cluster_id: Option<String>) -> Command {
    let metrics = etcd_operator_testbed::reserve_port([127, 0, 0, 1]).unwrap();
    let mut agent = Command::new(program("etcd-operator-agent"));
    agent
        .env(variables::TASK, Task::RaiseRevision(RaiseRevision { cluster_id }).encode())
        .env(TERMINATION_LOG, "/dev/null")
        .arg(RUN)
        .arg(survivor.beside("etcd"))
        .arg(format!("--name={}", survivor.name))
        .arg(format!("--data-dir={}", survivor.data().display()))
        .arg(format!("--listen-client-urls=http://{}", survivor.client))
        .arg(format!("--advertise-client-urls=http://{}", survivor.client))
        .arg(format!("--listen-peer-urls={}", survivor.peer_url))
        .arg(format!("--listen-metrics-urls=http://{metrics}"))
        .args(["--force-new-cluster=true", "--initial-cluster-state=existing"]);
    agent
}

/// Runs the agent, and returns what it said.
pub(super) fn raise(survivor: &Server) -> String {
    Attempt::run(agent(survivor, None)).message().unwrap()
}

fn revision(said: &str) -> i64 {
    said.trim().strip_prefix("the revision is raised to ").expect(said).parse().unwrap()
}

/// Starts another member of the cluster of `first`, which has only that one.
async fn join(first: &Server, minor: &str, name: &str, learner: bool) -> Server {
    let mut new = Server::new(version(minor), name, &[]);
    let options = learner.then(|| MemberAddOptions::new().with_is_learner());
    let add = async || {
        let added = first.raw().await.member_add([new.peer_url.0.clone()], options.clone()).await;
        added.map_err(|error| error.to_string())
    };
    // etcd adds no member in its first seconds.
    eventually("it is added", std::time::Duration::from_secs(60), add).await.unwrap();
    new.spawn("existing", &format!("{},{}", first.itself(), new.itself()));
    // After a raft snapshot, a learner that has not published itself proposes nothing until it has applied an entry. The operator
    // writes one too.
    let write_entries = async {
        let mut client = first.raw().await;
        loop {
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            let _ = client.delete("none", None).await;
        }
    };
    tokio::select! {
        _ = new.until("answers", |look| look.status().is_some()) => {}
        () = write_entries, if learner => {}
    }
    new
}

async fn recovers(minor: &str, flags: &[&str]) {
    let mut survivor = Server::seed(version(minor), flags).await;
    let mut lost = join(&survivor, minor, "b", false).await;
    lost.until("serves", Probe::serves).await;
    let (_, lease) = fill(&survivor, 300).await;
    // The database is put back to this moment, so what follows is only in the log, as the last writes before a crash are.
    let database = survivor.data().join("member/snap/db");
    let mut client = survivor.raw().await;
    client.compact(-1, Some(etcd_client::CompactionOptions::new().with_physical())).await.unwrap_err();
    let before = fs::read(&database).unwrap();
    let first = client.put("lock", "1", None).await.unwrap().header().unwrap().revision();
    let unchanged = Compare::mod_revision("lock", CompareOp::Equal, first);
    let swap = Txn::new().when([unchanged]).and_then([TxnOp::put("lock", "2", None)]);
    assert!(client.txn(swap).await.unwrap().succeeded());
    // The log records a commit only with the next entry.
    client.put("last", "1", None).await.unwrap();
    let old = client.status().await.unwrap().header().unwrap().clone();
    survivor.kill();
    lost.kill();
    if flags.is_empty() {
        fs::write(&database, before).unwrap();
    }
    // The lost leader has shown a client more.
    let seen = old.revision() + 1_000;

    // The second time as after a Pod that was evicted.
    let (once, raised) = (revision(&raise(&survivor)), revision(&raise(&survivor)));
    assert!(seen < once && once < raised, "{seen} {once} {raised}");
    survivor.tool("etcdutl", &["snapshot", "status", database.to_str().unwrap()]);
    survivor.spawn("existing", &survivor.itself());
    survivor.until("serves", Probe::serves).await;
    let mut client = survivor.raw().await;
    let lock = client.get("lock", None).await.unwrap();
    let now = lock.header().unwrap();
    assert_eq!(
        (now.revision(), now.cluster_id(), now.member_id()),
        (raised, old.cluster_id(), old.member_id())
    );
    assert_eq!((lock.kvs()[0].value(), lock.kvs()[0].mod_revision()), (&b"2"[..], first + 1));
    assert_eq!(client.get("leased", None).await.unwrap().kvs()[0].lease(), lease);
    if minor != "3.5" || !etcd_operator_testbed::layout::oldest() {
        survivor
            .until_logged(&format!("finished scheduled compaction\",\"compact-revision\":{raised}"))
            .await;
    }
    let ended = news(&mut client, seen).await;
    assert!(ended.canceled() && ended.compact_revision() == raised, "{ended:?}");

    // A new member counts the same revisions.
    let new = join(&survivor, minor, "c", true).await;
    client.put("after", "1", None).await.unwrap();
    let all = || Some(GetOptions::new().with_all_keys().with_serializable());
    let wanted = client.get("", all()).await.unwrap();
    let caught_up = async || {
        let has = new.raw().await.get("", all()).await.map_err(|error| error.to_string())?;
        if has.count() == wanted.count() { Ok(has) } else { Err(format!("{} keys", has.count())) }
    };
    let has = eventually("it has all keys", std::time::Duration::from_secs(60), caught_up).await.unwrap();
    assert_eq!(has.header().unwrap().revision(), raised + 1);
    assert_eq!(format!("{:?}", has.kvs()), format!("{:?}", wanted.kvs()));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_alarm_holds_the_recovery_up_and_an_etcd_that_fails_does() {
    let mut survivor = Server::seed(version("3.6"), &[]).await;
    for alarm in [AlarmType::Nospace, AlarmType::Corrupt] {
        survivor.raw().await.alarm(AlarmAction::Activate, alarm, None).await.unwrap();
    }
    survivor.kill();
    assert!(revision(&raise(&survivor)) > 1_000_000_000);
    fs::remove_dir_all(survivor.data()).unwrap();
    let Attempt { output, outcome } = Attempt::run(agent(&survivor, None));
    let Some(Outcome::Failed(error)) = outcome else { panic!("{output:?}") };
    assert_eq!((output.status.code(), error.cause), (Some(1), Cause::Transient));
    assert!(error.message.starts_with("etcd exited before it was ready: discovery failed"), "{error:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains(&error.message), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_raises_the_revision_although_etcdutl_3_5_has_no_flag_for_it() {
    let (folder, server) = (Folder::new(), Server::seed(version("3.5"), &[]).await);
    let written = fill(&server, 3).await;
    save(&server, &volume(&folder.0, ""), "a", "uid").unwrap();
    // As in the early releases of 3.5.
    let tool = folder.0.join("etcdutl");
    let script =
        format!("#!/bin/sh\n[ \"$3\" = --help ] || exec {} \"$@\"\n", server.beside("etcdutl").display());
    fs::write(folder.0.join("script"), script).unwrap();
    shell(&folder.0, "install script etcdutl");
    let restored = Server::new(version("3.5"), "b", &[]);
    let source = volume(&folder.0, "a.db").with("ETCDUTL_PATH", &tool.display().to_string());
    restore(&restored, version("3.5"), &source).unwrap();
    check(restored, 3, written).await;
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_survivor_keeps_every_write_tells_watchers_to_start_over_and_agrees_with_a_new_member() {
        for minor in ["3.5", "3.6", "3.7"] {
            recovers(minor, &[]).await;
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn so_does_a_survivor_that_has_raft_snapshots() {
        for minor in ["3.5", "3.7"] {
            recovers(minor, &["--snapshot-count=100"]).await;
        }
    }
}
