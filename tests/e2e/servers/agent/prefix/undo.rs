//! Restores of a prefix beside its clients: with lost Pods, compactions, a full database and raised revisions.

use std::time::Duration;

use etcd_client::{AlarmAction, AlarmOptions, AlarmType, DeleteOptions, WatchOptions};
use etcd_operator_core::etcd::Probe;
use serde_json::json;

use super::*;

const KEEP: Change<'_> = &|task| task.existing_keys = ExistingKeys::Keep;
const SNAPSHOT: Change<'_> = &|task| from_file("whole.db")(task);
/// A file that the attempt cannot read. It ends there, like one whose Pod is lost during the download.
const UNREACHABLE: Change<'_> = &|task| from_file("late.db")(task);

impl Shared {
    fn save_whole(&self, name: &str) {
        support::save(&self.server, &volume(&self.folder.0, ""), name, name).unwrap();
    }

    async fn delete(&self, prefix: &str) {
        self.client.kv_client().delete(prefix, Some(DeleteOptions::new().with_prefix())).await.unwrap();
    }

    async fn compact(&self) {
        self.put("tick", "").await;
        self.client.kv_client().compact(self.revision().await, None).await.unwrap();
    }

    /// The keys under `/a/`, as `key=value`.
    async fn show(&self) -> String {
        let all = self.under("/a/").await.into_iter();
        Vec::from_iter(all.map(|(key, value)| format!("{}={}", key.escape_ascii(), value.escape_ascii())))
            .join(" ")
    }

    /// One whose backups have the keys `a`, `b` and `c`. Since then `c` was deleted by mistake.
    async fn after_a_mistake() -> Self {
        let etcd = Self::start("3.6", &[]).await;
        for key in ["/a/a", "/a/b", "/a/c"] {
            etcd.put(key, "old").await;
        }
        etcd.save("/a/").unwrap();
        etcd.save_whole("whole");
        etcd.delete("/a/c").await;
        etcd
    }

    async fn set_no_space(&self, action: AlarmAction) {
        let mut client = self.client.maintenance_client();
        let mut options = AlarmOptions::new();
        options.with_member(client.status().await.unwrap().header().unwrap().member_id());
        client.alarm(action, AlarmType::Nospace, Some(options)).await.unwrap();
    }

    async fn continue_from(&self, file: &str) -> Self {
        let mut server = Server::new(version("3.6"), "b", &[]);
        support::restore(&server, version("3.6"), &volume(&self.folder.0, file)).unwrap();
        server.spawn("new", &server.itself());
        server.until("serves", Probe::serves).await;
        let folder = Folder::new();
        support::shell(&self.folder.0, &format!("cp *.db {}", folder.0.display()));
        Self { client: server.raw().await, server, folder, password: "" }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_that_is_lost_before_its_first_key_overwrites_no_later_write() {
    for source in ["whole.db", "one.db"] {
        let etcd = Shared::after_a_mistake().await;
        fails(etcd.restore("r", "/a/", &[REPLACE, UNREACHABLE]), &["late.db"]);
        etcd.put("/a/a", "later").await;
        etcd.put("/a/new", "later").await;
        etcd.delete("/a/b").await;
        let outcome = etcd.restore("r", "/a/", &[REPLACE, &from_file(source)]);
        assert_eq!(etcd.show().await, "a=later c=old new=later", "{source:?}");
        // Only the file of a prefix promises an exact match.
        assert_eq!(outcome.is_ok(), source == "whole.db", "{outcome:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_key_that_returns_changes_or_goes_has_a_revision_of_its_own() {
    for source in ["whole.db", "one.db"] {
        let mut etcd = Shared::start("3.6", &[]).await;
        etcd.fill("/a/gone", 200, 10).await;
        etcd.fill("/a/changed", 40, 10).await;
        etcd.save("/a/").unwrap();
        etcd.save_whole("whole");
        let saved = etcd.under("/a/").await;
        etcd.delete("/a/gone").await;
        etcd.fill("/a/changed", 40, 11).await;
        etcd.fill("/a/new", 40, 10).await;
        let options = WatchOptions::new().with_prefix().with_start_revision(etcd.revision().await + 1);
        etcd.restore("r", "/a/", &[REPLACE, &from_file(source)]).unwrap();
        assert!(etcd.under("/a/").await == saved);

        let (mut watch, mut revisions) = (etcd.client.watch("/a/", Some(options)).await.unwrap(), Vec::new());
        while revisions.len() < 280 {
            let answer = watch.message().await.unwrap().unwrap();
            revisions.extend(answer.events().iter().map(|event| event.kv().unwrap().mod_revision()));
        }
        assert!(revisions.is_sorted_by(|a, b| a < b), "{source:?}: {revisions:?}");
        assert!(etcd.under("etcd-operator.").await.is_empty(), "the record stays");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_that_is_nested_100_000_deep_returns_whole() {
    let etcd = Shared::start("3.6", &[]).await;
    let deep = "[".repeat(100_000) + &"]".repeat(100_000);
    let value = format!(r#"{{"spec":{deep},"metadata":{{"deletionTimestamp":"2027-01-01T00:00:00Z"}}}}"#);
    etcd.put("/a/deep", value).await;
    etcd.save_whole("whole");
    let saved = etcd.under("/a/").await;
    etcd.delete("/a/deep").await;
    let changes = etcd.restore("r", "/a/", &[REPLACE, SNAPSHOT]).unwrap().changes.unwrap();
    assert!(etcd.under("/a/").await == saved);
    assert_eq!((changes.returned, changes.terminating), (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_has_returned_and_was_deleted_again_does_not_return_twice() {
    let etcd = Shared::with_small_requests().await;
    etcd.interrupt("r", "/b/", &[KEEP]).await;
    etcd.delete("/b/0000").await;
    etcd.compact().await;
    let changes = etcd.restore("r", "/b/", &[KEEP, SMALL_REQUESTS]).unwrap().changes.unwrap();
    assert_eq!((etcd.under("/b/").await.len(), changes.returned), (153, 154));
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_compaction_a_restore_goes_on_unless_it_could_undo_a_later_deletion() {
    let etcd = Shared::after_a_mistake().await;
    for uid in ["first", "second"] {
        fails(etcd.restore(uid, "/a/", &[REPLACE, UNREACHABLE]), &["late.db"]);
        etcd.put("/a/a", uid).await;
        if uid == "first" {
            etcd.delete("/a/b").await;
        }
        etcd.compact().await;
        let outcome = etcd.restore(uid, "/a/", &[REPLACE, SNAPSHOT]);
        if uid == "first" {
            fails(outcome, &["status: 0", "has compacted revision", "Nothing was changed"]);
            assert_eq!(etcd.show().await, "a=first");
        } else {
            outcome.unwrap();
            assert_eq!(etcd.show().await, "a=second b=old c=old");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_live_keys_count_against_the_room_and_a_compaction_makes_it() {
    const QUOTA: i64 = 40 << 20;
    let etcd = Shared::start("3.6", &[&format!("--quota-backend-bytes={QUOTA}")]).await;
    etcd.fill("/a/", 800, 10_000).await;
    etcd.save_whole("whole");
    let saved = etcd.under("/a/").await;
    etcd.delete("/a/").await;
    let mut maintenance = etcd.client.maintenance_client();
    let mut count_in_use = async || {
        // Makes etcd commit.
        maintenance.hash().await.unwrap();
        maintenance.status().await.unwrap().raft_used_db_size()
    };
    while count_in_use().await < QUOTA / 100 * 78 {
        etcd.fill("/busy/", 20, 30_000).await;
    }
    let limit: Change<'_> = &|task| task.limits.database = QUOTA.cast_unsigned();
    let never_compacted: [Change<'_>; 4] = [KEEP, SNAPSHOT, limit, &|task| task.keeps_history = true];
    fails(etcd.restore("kept", "/a/", &never_compacted), &["does not compact", "Nothing was changed"]);

    // As the operator does it.
    let compact = async {
        loop {
            if count_in_use().await >= QUOTA / 100 * 80 {
                etcd.compact().await;
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    };
    let (place, task) = (etcd.place(""), etcd.request("r", "/a/", &[KEEP, SNAPSHOT, limit]));
    let restore = tokio::task::spawn_blocking(move || read_artifact(&restore_prefix(&place, task)));
    tokio::select! {
        outcome = restore => drop(outcome.unwrap().unwrap()),
        () = compact => {}
    }
    assert!(etcd.under("/a/").await == saved);
    etcd.put("/other/key", "still writes").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_meets_nospace_resumes_afterwards_and_keeps_the_deletion_that_made_room() {
    let etcd = Shared::after_a_mistake().await;
    fails(etcd.restore("r", "/a/", &[REPLACE, UNREACHABLE]), &["late.db"]);
    etcd.set_no_space(AlarmAction::Activate).await;
    fails(etcd.restore("r", "/a/", &[REPLACE, SNAPSHOT]), &["status: 1"]);
    etcd.delete("/a/b").await;
    etcd.set_no_space(AlarmAction::Deactivate).await;
    etcd.restore("r", "/a/", &[REPLACE, SNAPSHOT]).unwrap();
    assert_eq!(etcd.show().await, "a=old c=old");
}

#[tokio::test(flavor = "multi_thread")]
async fn after_its_cluster_got_raised_revisions_a_restore_goes_on_only_with_its_progress() {
    let etcd = Shared::after_a_mistake().await;
    etcd.save_whole("before");
    fails(etcd.restore("r", "/a/", &[REPLACE, UNREACHABLE]), &["late.db"]);
    etcd.save_whole("during");
    for (file, expected) in [("before.db", "a=later b=old"), ("during.db", "a=later b=old c=old")] {
        let etcd = etcd.continue_from(file).await;
        etcd.put("/a/a", "later").await;
        let outcome = etcd.restore("r", "/a/", &[REPLACE, SNAPSHOT, &|task| task.data_replaced = 101]);
        assert_eq!(etcd.show().await, expected, "{outcome:?}");
        assert_eq!(
            outcome.is_err_and(|why| why.contains("restored in place or recovered")),
            file == "before.db"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_progress_of_a_release_without_lanes_is_resumed() {
    let etcd = Shared::start("3.6", &[]).await;
    let keys = ["1", "2", "3"];
    for key in keys {
        etcd.put(format!("/a/{key}"), "x").await;
    }
    let checksum = etcd.save("/a/").unwrap().checksum;
    let pairs = keys.map(|key| format!("\x0a\x04/m/{key}\x2a\x01x")).concat();
    let changes = json!({"returned": 1, "changed": 0, "deleted": 0, "unchanged": 0, "writtenMeanwhile": 0,
        "leaseEnded": 0, "terminating": 0, "revisionBefore": 4});
    let progress = json!({"begun": 4, "target": null, "content": format!("{:x}", Sha256::digest(pairs)), "done": 1, "changes": changes});
    for (uid, mut record, existing, first) in [
        ("m", json!({"stage": "merging", "progress": progress}), KEEP, "x"),
        ("w", json!({"stage": "writing", "written": 1}), REPLACE, "x"),
        ("c", json!({"stage": "clearing"}), REPLACE, "not deleted yet"),
    ] {
        let prefix = format!("/{uid}/");
        (record["prefix"], record["created"], record["checksum"]) =
            (json!(prefix), json!(100), json!(checksum));
        etcd.put(format!("{prefix}1"), first).await;
        etcd.put(format!("etcd-operator.prefix-restore.{uid}"), record.to_string()).await;
        let changes = etcd.restore(uid, &prefix, &[existing]).unwrap().changes.unwrap();
        assert_eq!(changes.returned, if uid == "c" { 2 } else { 3 }, "{uid}");
        assert_eq!(etcd.under(&prefix).await, etcd.under("/a/").await, "{uid}");
    }
}
