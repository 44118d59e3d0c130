//! The checker of `make chaos` passes an honest cluster, and catches a split brain and a stale read.

use std::process::Command;
use std::time::Duration;

use etcd_operator_core::etcd::Probe;
use etcd_operator_testbed::eventually;
use tempfile::TempDir;

use super::checker::{Checker, Verdict};
use super::server::{Server, version};
use super::tools::tool;

const PATIENCE: Duration = Duration::from_secs(120);
/// Longer than the checker waits for an answer.
const OUTAGE: Duration = Duration::from_millis(1500);

/// A checker with short pieces, and its folder.
fn checker(members: &[&Server]) -> (Checker, TempDir) {
    let folder = tempfile::tempdir().unwrap();
    let mut checker = Checker::start(&tool("robustness"), folder.path(), &["--piece=1s".to_owned()]);
    checker.members(&members.iter().map(|member| member.client.to_string()).collect::<Vec<_>>());
    (checker, folder)
}

/// Waits until a piece fails, or so many pieces have passed.
async fn after(checker: &mut Checker, pieces: u64) -> Verdict {
    let checked = async || {
        let verdict = checker.verdict();
        if !verdict.passed() || verdict.pieces >= pieces { Ok(verdict) } else { Err(verdict.to_string()) }
    };
    eventually("a verdict", PATIENCE, checked).await.unwrap()
}

#[tokio::test]
async fn an_honest_history_passes_with_outages_unknown_writes_an_upgrade_and_another_writer() {
    let mut members = ["a", "b", "c"].map(|name| Server::new(version("3.6"), name, &[]));
    let all = members.each_ref().map(Server::itself).join(",");
    for member in &mut members {
        member.spawn("new", &all);
    }
    members[0].until("serves", Probe::serves).await;
    let (mut checker, _folder) = checker(&members.each_ref());
    let mut other = members[0].raw().await;
    let writer = tokio::spawn(async move {
        loop {
            // It fails during an outage.
            let _ = other.put("other", "", None).await;
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
    });

    let mut verdict = after(&mut checker, 1).await;
    // Whether an outage hits a write or a read of a client is chance.
    while verdict.passed() && verdict.unknown == 0 {
        assert!(verdict.pieces < 30, "{verdict}");
        members[1..].iter_mut().for_each(Server::kill);
        tokio::time::sleep(OUTAGE).await;
        members[1..].iter_mut().for_each(|member| member.restart_as(version("3.7")));
        members[1].until("serves", Probe::serves).await;
        let pieces = checker.verdict().pieces;
        verdict = after(&mut checker, pieces + 2).await;
    }
    members[0].raw().await.defragment().await.unwrap();

    let verdict = checker.finish().await;
    writer.abort();
    println!("{verdict}");
    assert!(verdict.passed(), "{verdict}");
    assert!(verdict.operations > verdict.writes && verdict.events > 0 && verdict.unknown > 0, "{verdict}");
}

/// Runs a second etcd with these flags on a copy of a member's data, so both have the same cluster ID. Checks that the
/// history passes until clients reach the copy, and is then found not to be linearizable.
async fn is_caught_with_a_copy(flags: &[&str]) -> Server {
    let mut member = Server::seed(version("3.6"), &[]).await;
    let (mut checker, folder) = checker(&[&member]);
    after(&mut checker, 1).await;
    member.kill();
    let mut copy = Server::new(version("3.6"), "a", flags);
    assert!(Command::new("cp").arg("-r").arg(member.data()).arg(copy.data()).status().unwrap().success());
    for server in [&mut member, &mut copy] {
        server.restart_as(version("3.6"));
    }
    copy.until("answers", |probe| probe.status().is_some()).await;
    let pieces = checker.verdict().pieces;
    let before = after(&mut checker, pieces + 1).await;
    assert!(before.passed(), "{before}");

    checker.members(&[member.client.to_string(), copy.client.to_string()]);
    let verdict = after(&mut checker, before.pieces + 5).await;
    println!("{verdict}");
    assert_eq!(verdict.name, "violated", "{verdict}");
    assert!(verdict.why.contains("linearization: Failure: illegal"), "{verdict}");
    let kept = folder.path().read_dir().unwrap().flatten();
    assert_eq!(kept.filter(|entry| entry.path().join("history.html").exists()).count(), 1);
    assert_eq!(checker.finish().await.name, "violated");
    copy
}

#[tokio::test]
async fn a_split_brain_is_caught() {
    is_caught_with_a_copy(&[]).await;
}

#[tokio::test]
async fn a_member_that_starts_alone_in_the_middle_of_a_piece_is_caught() {
    let (program, folder) = (tool("robustness"), tempfile::tempdir().unwrap());
    let (first, mut late) = (Server::seed(version("3.6"), &[]).await, Server::new(version("3.6"), "b", &[]));
    let mut checker = Checker::start(&program, folder.path(), &["--piece=1h".to_owned()]);
    checker.members(&[first.client.to_string(), late.client.to_string()]);
    let has_writes = async |server: &Server| {
        let revision = server.raw().await.get("any", None).await.unwrap().header().unwrap().revision();
        if revision > 20 { Ok(()) } else { Err(revision.to_string()) }
    };
    eventually("writes to the first member", PATIENCE, async || has_writes(&first).await).await.unwrap();
    late.spawn("new", &late.itself());
    late.until("serves", Probe::serves).await;
    eventually("writes to the late member", PATIENCE, async || has_writes(&late).await).await.unwrap();
    let verdict = checker.finish().await;
    assert_eq!(verdict.name, "violated", "{verdict}");
}

#[tokio::test]
async fn a_stale_read_is_caught() {
    // The copy refuses every write, so only its reads can be wrong.
    let copy = is_caught_with_a_copy(&["--quota-backend-bytes=1"]).await;
    let refused = copy.raw().await.put("any", "", None).await.unwrap_err();
    assert!(refused.to_string().contains("database space exceeded"), "{refused}");
}

#[tokio::test]
async fn a_checker_that_cannot_check_is_undecided() {
    let (program, folder) = (tool("robustness"), tempfile::tempdir().unwrap());
    for flag in ["--no-such-flag".to_owned(), format!("--tls={}", folder.path().display())] {
        let verdict = Checker::start(&program, folder.path(), &[flag]).finish().await;
        assert_eq!(verdict.name, "undecided", "{verdict}");
    }
}
