//! How etcd reports free space under a NOSPACE alarm, and how it reclaims the space.

use std::time::Duration;

use etcd_client::{AlarmAction, AlarmOptions, AlarmType, DeleteOptions, GetOptions};
use etcd_operator_core::etcd::{EtcdFailure, Probe};
use etcd_operator_core::{disk, etcd::Alarm};
use etcd_operator_etcd::EtcdMaintenance;
use etcd_operator_testbed::eventually;

use super::server::{Server, etcd, minors, version};

async fn recounted(server: &mut Server) -> u64 {
    etcd().recount_free_pages(&[server.target()]).await;
    let look = server.until("answers", |look: &Probe| look.status().is_some()).await;
    look.status().unwrap().db_size_in_use
}

#[tokio::test]
async fn a_recount_shows_what_a_compaction_has_freed_and_drops_no_history_itself() {
    for minor in minors() {
        let mut server = Server::seed(version(minor), &["--quota-backend-bytes=4194304"]).await;
        let mut client = server.raw().await;
        let mut keys = 0;
        while client.put(format!("key-{keys}"), vec![0; 100_000], None).await.is_ok() {
            keys += 1;
        }
        let deleted = client.delete("key", Some(DeleteOptions::new().with_prefix())).await.unwrap();

        // 3.5 would show freed pages only some commits later.
        for _ in 0..3 {
            assert!(recounted(&mut server).await > 1 << 20, "{minor}");
        }
        let first = client.get("key-0", Some(GetOptions::new().with_revision(2))).await.unwrap();
        assert_eq!(first.count(), 1, "{minor}");

        client.compact(deleted.header().unwrap().revision(), None).await.unwrap();
        server.until_logged("finished scheduled compaction").await;
        // 3.5 closes its read transactions in the background, and frees their pages some commits after that. The operator
        // repeats the recount too. Nothing else commits during the alarm.
        eventually(&format!("free pages in {minor}"), Duration::from_secs(10), async || {
            let in_use = recounted(&mut server).await;
            (in_use < 1 << 18).then_some(()).ok_or(format!("{in_use} bytes in use"))
        })
        .await
        .unwrap();
    }
}

#[tokio::test]
async fn the_alarm_of_a_member_that_is_gone_is_seen_and_ended() {
    let mut server = Server::seed(version("3.6"), &[]).await;
    let voters = [server.in_list(&etcd().into_reader().list(&[server.target()]).await.unwrap())];
    let (mut client, mut gone) = (server.raw().await, AlarmOptions::new());
    gone.with_member(42);
    client.alarm(AlarmAction::Activate, AlarmType::Nospace, Some(gone)).await.unwrap();
    client.put("a", "1", None).await.unwrap_err();
    server
        .until("shows the alarm", |look: &Probe| look.status().is_some_and(|s| s.has_alarm(Alarm::NoSpace)))
        .await;
    etcd().disarm_nospace(&voters).await.unwrap();
    client.put("a", "1", None).await.unwrap();
}

/// Whether the file is there that a defragmentation copies the database into.
fn has_copy(server: &Server) -> bool {
    let mut files = std::fs::read_dir(server.data().join("member/snap")).unwrap();
    files.any(|file| file.unwrap().file_name().to_string_lossy().starts_with("db.tmp"))
}

#[tokio::test]
async fn a_member_that_is_killed_during_its_defragmentation_keeps_every_key_and_the_next_one_succeeds() {
    let limit = Duration::from_secs(60);
    for minor in minors() {
        let mut server = Server::seed(version(minor), &[]).await;
        let target = server.in_list(&etcd().into_reader().list(&[server.target()]).await.unwrap());
        let (mut client, adapter) = (server.raw().await, etcd());
        for n in 0..16 {
            client.put(format!("key-{n}"), vec![0; 1_000_000], None).await.unwrap();
        }
        // etcd cannot replace its file while a snapshot is read, and this one is larger than all buffers on its way.
        let mut unread = client.snapshot().await.unwrap();
        unread.message().await.unwrap();
        let killed = async {
            let copies = async || if has_copy(&server) { Ok(()) } else { Err("no copy".to_owned()) };
            eventually("the defragmentation has begun", limit, copies).await.unwrap();
            server.kill();
        };
        let (answer, ()) = tokio::join!(EtcdMaintenance::defragment(&adapter, &target, limit), killed);
        assert!(matches!(answer, Err(EtcdFailure::Ambiguous(_))), "{minor}: {answer:?}");

        server.restart_as(version(minor));
        server.until("serves", Probe::serves).await;
        assert_eq!(has_copy(&server), minor == "3.7", "docs/space.md says which etcd keeps the copy");
        EtcdMaintenance::defragment(&adapter, &target, limit).await.unwrap();
        let all = GetOptions::new().with_prefix().with_count_only();
        assert_eq!(server.raw().await.get("key", Some(all)).await.unwrap().count(), 16, "{minor}");
    }
}

/// Bytes that the files below a directory take on the disk, preallocated ones included.
fn on_disk(path: &std::path::Path) -> u64 {
    let own = std::os::unix::fs::MetadataExt::blocks(&path.metadata().unwrap()) * 512;
    own + path.read_dir().into_iter().flatten().map(|entry| on_disk(&entry.unwrap().path())).sum::<u64>()
}

#[tokio::test]
async fn the_derived_quota_stops_writes_while_the_default_volume_has_room_for_a_defragmentation() {
    let volume = 1 << 30;
    let quota = disk::quota_for(volume, etcd_operator_api::EtcdOptions::wal_bytes(None, volume)).unwrap();
    let quota = format!("--quota-backend-bytes={quota}");
    for minor in minors() {
        let server = Server::seed(version(minor), &[&quota]).await;
        let (mut client, mut keys) = (server.raw().await, 0);
        let refusal = loop {
            keys += 1;
            if let Err(error) = client.put(format!("key-{keys}"), vec![1; 1_500_000], None).await {
                break error.to_string();
            }
        };
        assert!(refusal.contains("database space exceeded"), "{minor}: {refusal}");
        let (all, copy) = (on_disk(&server.data()), on_disk(&server.data().join("member/snap")));
        assert!(keys > 100 && all + copy < volume / 10 * 9, "{minor}: {keys} keys, {all} + {copy} bytes");
    }
}
