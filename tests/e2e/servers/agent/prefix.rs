//! The keys of one prefix, saved and put back beside those of others.

mod undo;

use std::{collections::BTreeMap, fs};

use etcd_client::{Client, GetOptions, PutOptions};
use etcd_operator_etcd::{ClusterAccess, Entry};
use etcd_operator_task::{
    Artifact, Cause, ClientTlsMode, Content, ExistingKeys, Origin, RestorePrefix, Snapshot, Task,
};
use sha2::{Digest, Sha256};

use super::{
    server::{Server, minors, version},
    support::{self, Folder, PASSWORD, Place, origin, prefix_request, read_artifact, restore_prefix, volume},
};

/// A difference from the usual task.
type Change<'a> = &'a dyn Fn(&mut RestorePrefix);

const REPLACE: Change<'_> = &|task| task.existing_keys = ExistingKeys::Replace;
const SMALL_REQUESTS: Change<'_> = &|task| task.limits.request = 65_536;

/// Another source in the same folder.
fn from_file(name: &str) -> impl Fn(&mut RestorePrefix) {
    move |task| *task.source.as_mut().unwrap().store.path_mut() = name.into()
}

/// An etcd that tenants share, and a folder for the file `one.db`.
struct Shared {
    server: Server,
    client: Client,
    folder: Folder,
    /// What the agent logs in with. Empty if it does not.
    password: &'static str,
}

impl Shared {
    async fn start(minor: &str, flags: &[&str]) -> Self {
        let server = Server::seed(version(minor), flags).await;
        Self { client: server.raw().await, server, folder: Folder::new(), password: "" }
    }

    async fn put(&self, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) {
        self.client.kv_client().put(key, value, None).await.unwrap();
    }

    async fn fill(&self, prefix: &str, keys: usize, size: usize) {
        for n in 0..keys {
            self.put(format!("{prefix}{n:04}"), vec![n as u8; size]).await;
        }
    }

    /// The keys without the prefix, and their values.
    async fn under(&self, prefix: &str) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let mut client = self.client.kv_client().max_decoding_message_size(1 << 30);
        let all = client.get(prefix, Some(GetOptions::new().with_prefix())).await.unwrap();
        all.kvs().iter().map(|pair| (pair.key()[prefix.len()..].to_vec(), pair.value().to_vec())).collect()
    }

    async fn pair(&self, key: &str) -> etcd_client::KeyValue {
        self.client.kv_client().get(key, None).await.unwrap().take_kvs().remove(0)
    }

    async fn revision(&self) -> i64 {
        self.client.kv_client().get("any", None).await.unwrap().header().unwrap().revision()
    }

    fn place(&self, path: &str) -> Place {
        volume(&self.folder.0, path).with(PASSWORD, self.password)
    }

    fn save(&self, prefix: &str) -> Result<Artifact, String> {
        self.save_with(prefix, |_| {})
    }

    fn save_with(&self, prefix: &str, change: impl FnOnce(&mut Snapshot)) -> Result<Artifact, String> {
        let (place, content) = (self.place(""), Content::Prefix(prefix.into()));
        let mut task = Snapshot { content, ..place.snapshot(self.server.client, "one", "s") };
        change(&mut task);
        read_artifact(&place.run(&Task::Snapshot(task)))
    }

    fn restore(&self, uid: &str, prefix: &str, more: &[Change<'_>]) -> Result<Artifact, String> {
        read_artifact(&restore_prefix(&self.place(""), self.request(uid, prefix, more)))
    }

    fn request(&self, uid: &str, prefix: &str, more: &[Change<'_>]) -> RestorePrefix {
        let mut task = prefix_request(&self.server, &self.place("one.db"), uid, prefix);
        more.iter().for_each(|change| change(&mut task));
        task
    }

    /// One with a file that [`Self::interrupt`] leaves half restored.
    async fn with_small_requests() -> Self {
        let etcd = Self::start("3.6", &["--max-request-bytes=65536"]).await;
        etcd.fill("/a/", 150, 10).await;
        etcd.fill("/a/large", 4, 65_400).await;
        etcd.save("/a/").unwrap();
        etcd
    }

    /// The agent does not know the limit, so etcd takes the small keys and refuses a large key together with the progress.
    async fn interrupt(&self, uid: &str, prefix: &str, more: &[Change<'_>]) {
        fails(self.restore(uid, prefix, more), &["status: 1", "request is too large"]);
        // It follows the transactions that were still in flight.
        self.put("tick", "").await;
        assert!((1..154).contains(&self.under(prefix).await.len()));
    }
}

#[track_caller]
fn fails(outcome: Result<Artifact, String>, words: &[&str]) {
    let why = outcome.unwrap_err();
    assert!(words.iter().all(|word| why.contains(*word)), "{words:?}: {why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_comes_back_once_with_its_leases_and_its_neighbours_are_not_touched() {
    for minor in minors() {
        let mut etcd = Shared::start(minor, &["--max-txn-ops=8"]).await;
        let few: Change<'_> = &|task| task.limits.operations = 8;
        let neighbours = ["/a", "/a.", "/a0", "/ab/key"];
        for key in neighbours {
            etcd.put(key, "theirs").await;
        }
        etcd.fill("/a/", 40, 100).await;
        etcd.put("/a/", "").await;
        etcd.put(b"/a/\xff\0".to_vec(), "binary").await;
        let lease = etcd.client.lease_grant(3_600, None).await.unwrap().id();
        for key in ["/a/-first", "/a/last"] {
            etcd.client.put(key, "leased", Some(PutOptions::new().with_lease(lease))).await.unwrap();
        }
        let (saved, revision) = (etcd.under("/a/").await, etcd.revision().await);
        fails(etcd.save("/a"), &["ends with a slash"]);
        fails(etcd.save("/typo/"), &["no key under /typo/"]);
        let artifact = etcd.save("/a/").unwrap();
        assert_eq!((artifact.keys, artifact.revision), (Some(44), Some(revision)));
        etcd.put("/a/0001", "changed").await;
        etcd.put("/a/later", "new").await;
        assert_eq!(etcd.save("/a/").unwrap().checksum, artifact.checksum, "its answer was lost");
        fails(etcd.save_with("/a/", |task| task.uid = "other".into()), &["does not belong"]);

        fails(etcd.restore("r1", "/a/", &[few]), &["status: 0", "45 keys under /a/", "Nothing was changed"]);
        assert_eq!(etcd.revision().await, revision + 2);
        etcd.restore("r2", "/copy/", &[few]).unwrap();
        etcd.restore("r3", "/a/", &[few, REPLACE]).unwrap();
        assert!(etcd.under("etcd-operator.").await.is_empty());
        assert_eq!(etcd.under("/copy/").await, saved);
        assert_eq!(etcd.under("/a/").await, saved);
        for key in neighbours {
            assert!(etcd.pair(key).await.mod_revision() < revision, "{key}");
        }
        let own = etcd.pair("/copy/last").await.lease();
        assert_eq!(etcd.pair("/copy/-first").await.lease(), own);
        assert!(![0, lease, etcd.pair("/a/last").await.lease()].contains(&own));
        assert_eq!(etcd.client.lease_time_to_live(own, None).await.unwrap().granted_ttl(), 3_600);

        // As after a Pod that was lost with its result.
        etcd.put("/a/later", "new").await;
        fs::remove_file(etcd.folder.0.join("one.db")).unwrap();
        let before = etcd.revision().await;
        assert_eq!(etcd.restore("r3", "/a/", &[few, REPLACE]).unwrap().changes, None);
        assert_eq!(etcd.revision().await, before);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_file_is_refused_by_name_before_any_write_and_a_good_one_starts_no_member() {
    let etcd = Shared::start("3.6", &[]).await;
    etcd.fill("/a/", 200, 100).await;
    let artifact = etcd.save("/a/").unwrap();
    let file = etcd.folder.0.join("one.db");
    let good = fs::read(&file).unwrap();
    let (body, hash) = good.split_at(good.len() - 32);
    assert_eq!(Sha256::digest(body)[..], *hash);
    assert_eq!(artifact.checksum, format!("sha256:{:x}", Sha256::digest(&good)));
    // The documented format, up to the first value.
    let numbers = |all: &[u64]| all.iter().flat_map(|n| n.to_be_bytes()).collect::<Vec<u8>>();
    let head = [b"etcd-prefix-keys v1\n".to_vec(), numbers(&[201, 200, 3]), b"/a/".to_vec()].concat();
    assert!(good.starts_with(&[head, numbers(&[0, 0, 7]), b"/a/0000".to_vec(), numbers(&[100])].concat()));

    let member = Server::new(version("3.6"), "b", &[]);
    let refused = support::restore(&member, version("3.6"), &volume(&etcd.folder.0, "one.db")).unwrap_err();
    assert!(refused.contains("one.db") && refused.contains("keys of one prefix"), "{refused}");
    let flipped = |at: usize| {
        let mut all = good.clone();
        all[at] ^= 1;
        all
    };
    for (content, why) in [
        (vec![], "it is empty"),
        (b"<html>502 Bad Gateway</html>".to_vec(), "it is a web page"),
        (body.to_vec(), "cut short"),
        (flipped(body.len() - 1), "does not match the hash"),
        (good.repeat(2), "does not match the hash"),
        // The length of the prefix, and its letter.
        (flipped(36), "larger than etcd allows"),
        (flipped(45), "outside of its prefix"),
    ] {
        fs::write(&file, content).unwrap();
        fails(etcd.restore("r", "/a/", &[REPLACE]), &["one.db", why]);
    }
    assert_eq!(etcd.revision().await, 202, "only the start is recorded");
    assert_ne!(
        etcd.pair("etcd-operator.prefix-restore.r").await.lease(),
        0,
        "the record would stay for ever"
    );

    fs::write(etcd.folder.0.join("good"), good).unwrap();
    support::shell(&etcd.folder.0, "gzip <good | head -c -1 >one.db");
    fails(etcd.restore("r", "/a/", &[REPLACE]), &["cut short", "Nothing was changed"]);
    for program in ["gzip", "zstd", "zip"] {
        support::shell(&etcd.folder.0, &format!("{program} <good >one.db"));
        let prefix = format!("/{program}/");
        etcd.restore(program, &prefix, &[]).unwrap();
        assert!(etcd.under(&prefix).await == etcd.under("/a/").await, "{program}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_restore_is_finished_by_the_next_try_unless_a_later_one_took_over() {
    let etcd = Shared::with_small_requests().await;
    etcd.interrupt("b", "/b/", &[]).await;
    etcd.interrupt("bc", "/bc/", &[REPLACE]).await;
    for (uid, prefix, existing) in [("b", "/b/", ExistingKeys::Refuse), ("bc", "/bc/", ExistingKeys::Replace)]
    {
        let before = etcd.revision().await;
        let full: [Change<'_>; 2] = [SMALL_REQUESTS, &|task| task.limits.database = 1_000];
        fails(etcd.restore(uid, prefix, &full), &["status: 1", "quotaBackendBytes"]);
        etcd.restore(uid, prefix, &[SMALL_REQUESTS, &|task| task.existing_keys = existing]).unwrap();
        assert!(etcd.under(prefix).await == etcd.under("/a/").await, "{prefix}");
        assert!(etcd.pair(&format!("{prefix}0000")).await.mod_revision() <= before, "it began again");
    }
    etcd.interrupt("old", "/c/inner/", &[REPLACE]).await;
    etcd.restore("new", "/c/", &[SMALL_REQUESTS, REPLACE]).unwrap();
    fails(etcd.restore("old", "/c/inner/", &[SMALL_REQUESTS, REPLACE]), &["status: 0", "taken over"]);
    assert!(etcd.under("/c/").await == etcd.under("/a/").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_whose_keys_or_file_changed_meanwhile_is_never_complete() {
    let mut etcd = Shared::with_small_requests().await;
    for (uid, prefix) in [("b", "/b/"), ("c", "/c/"), ("d", "/d/")] {
        etcd.interrupt(uid, prefix, &[]).await;
    }
    etcd.put("/b/0140", "a client's").await;
    fails(etcd.restore("b", "/b/", &[SMALL_REQUESTS]), &["a client changed keys", "only a part"]);
    assert_eq!(etcd.pair("/b/0140").await.value(), b"a client's");
    etcd.client.delete("/c/0000", None).await.unwrap();
    fails(etcd.restore("c", "/c/", &[SMALL_REQUESTS]), &["a client changed keys"]);
    etcd.save_with("/a/", |task| task.name = "two".into()).unwrap();
    fails(etcd.restore("d", "/d/", &[SMALL_REQUESTS, &from_file("two.db")]), &["has changed since"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_git_creates_again_overwrites_no_live_key() {
    let etcd = Shared::start("3.6", &[]).await;
    etcd.put("/a/k", "saved").await;
    etcd.save("/a/").unwrap();
    let restore = |uid, name: &str| etcd.restore(uid, "/a/", &[REPLACE, &|task| task.name = name.into()]);
    restore("1", "back").unwrap();
    etcd.put("/a/k", "live").await;
    fails(restore("2", "back"), &["choose another name", "Nothing was changed"]);
    assert_eq!(etcd.pair("/a/k").await.value(), b"live");
    restore("3", "back-again").unwrap();
    assert_eq!(etcd.pair("/a/k").await.value(), b"saved");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_starts_late_does_not_undo_a_newer_one() {
    let etcd = Shared::start("3.6", &[]).await;
    etcd.fill("/a/", 3, 10).await;
    etcd.save("/a/").unwrap();
    etcd.restore("second", "/a/", &[REPLACE, &|task| task.keeps_record = true]).unwrap();
    etcd.put("/a/later", "acknowledged").await;
    let before = etcd.revision().await;
    let older: [Change<'_>; 2] = [REPLACE, &|task| task.created = 99];
    fails(etcd.restore("first", "/a/", &older), &["status: 0", "a newer", "Nothing was changed"]);
    assert_eq!(etcd.revision().await, before + 1, "only the start is recorded");
    etcd.restore("elsewhere", "/b/", &older).unwrap();
    etcd.restore("third", "/a/", &[REPLACE, &|task| task.created = 101]).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_restore_does_not_begin_and_one_that_has_begun_is_finished() {
    let etcd = Shared::with_small_requests().await;
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs().cast_signed();
    let past: Change<'_> = &|task| task.expires = Some(now - 10);
    let future: Change<'_> = &|task| task.expires = Some(now + 3_600);
    etcd.put("/b/later", "acknowledged").await;
    let before = etcd.revision().await;
    let late = [SMALL_REQUESTS, REPLACE, past];
    let attempt = restore_prefix(&etcd.place(""), etcd.request("late", "/b/", &late));
    fails(read_artifact(&attempt), &["status: 0", "expired", "Nothing was changed"]);
    assert_eq!(attempt.cause(), Some(Cause::Expired));
    assert_eq!(etcd.revision().await, before);

    etcd.interrupt("begun", "/b/", &[REPLACE, future]).await;
    etcd.restore("begun", "/b/", &late).unwrap();
    assert!(etcd.under("/b/").await == etcd.under("/a/").await);
    etcd.restore("begun", "/b/", &late).expect("its answer was lost");
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_are_refused_before_the_cluster_reaches_its_quota() {
    let etcd = Shared::start("3.6", &["--quota-backend-bytes=4000000"]).await;
    // The size that wastes most of a page.
    etcd.fill("/a/", 200, 2_050).await;
    etcd.save("/a/").unwrap();
    for n in 0..10 {
        // Makes etcd commit, so that it reports the size that its file has.
        etcd.client.maintenance_client().hash().await.unwrap();
        let before = etcd.revision().await;
        let outcome =
            etcd.restore(&n.to_string(), &format!("/{n}/"), &[&|task| task.limits.database = 4_000_000]);
        if let Err(why) = outcome {
            assert!(n > 0 && why.contains("quotaBackendBytes"), "{n}: {why}");
            assert!(why.contains("Nothing was changed") && etcd.revision().await == before, "{why}");
            etcd.put("/other/key", "still writes").await;
            return;
        }
    }
    panic!("ten copies cannot fit");
}

#[tokio::test(flavor = "multi_thread")]
async fn values_at_the_request_limit_come_back_with_authentication_on() {
    let mut etcd = Shared::start("3.6", &["--max-request-bytes=65536", "--bcrypt-cost=4"]).await;
    etcd.fill("/a/", 3, 65_536 - 64 - 2 * 7).await;
    etcd.client.user_add("root", "secret", None).await.unwrap();
    etcd.client.user_grant_role("root", "root").await.unwrap();
    etcd.client.auth_enable().await.unwrap();
    etcd.password = "secret";
    etcd.save("/a/").unwrap();
    let without_login =
        restore_prefix(&volume(&etcd.folder.0, ""), etcd.request("r", "/b/", &[SMALL_REQUESTS]));
    fails(read_artifact(&without_login), &["authentication failed"]);
    fails(etcd.restore("r", "/longer/", &[SMALL_REQUESTS]), &["maxRequestBytes", "Nothing was changed"]);
    etcd.restore("r", "/b/", &[SMALL_REQUESTS]).unwrap();
    let endpoint = format!("--endpoints={}", etcd.server.client);
    etcd.server.tool("etcdctl", &[&endpoint, "--user=root:secret", "auth", "disable"]);
    assert!(etcd.under("/b/").await == etcd.under("/a/").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_has_every_key_of_one_revision_in_bounded_pages_or_fails_after_a_compaction() {
    let mut etcd = Shared::start("3.6", &[]).await;
    let urls = vec![format!("http://{}", etcd.server.client)];
    let keys = ClusterAccess { urls, cluster_id: None, tls: None, user: None }.keys().await.unwrap();
    let entry = |key: Vec<u8>| Entry { key, ..Entry::default() };
    let mut fence = entry(b"fence".to_vec());
    // Enough keys that the range is narrowed, also at the bytes 0 and 0xFF.
    for first in [0, b'm', 0xFF] {
        for second in 244..=0xFF_u8 {
            let batch: Vec<Entry> = (0..100_u8).map(|n| entry(vec![b'a', b'/', first, second, n])).collect();
            fence.revision = keys.commit(&fence, &batch).await.unwrap().unwrap();
        }
    }
    fence.revision -= 1;
    assert_eq!(keys.commit(&fence, &[]).await.unwrap(), None, "an old fence holds");
    // More than one answer may have, right after small values.
    etcd.fill("a/n", 16, 1_500_000).await;
    let expected: Vec<_> = etcd.under("a/").await.into_iter().collect();
    let (mut scan, mut late) = (keys.scan("a/").await.unwrap(), keys.scan("a/").await.unwrap());
    keys.page(&mut late).await.unwrap();
    let mut read = Vec::new();
    while let Some(page) = keys.page(&mut scan).await.unwrap() {
        assert!(page.iter().map(|entry| entry.value.len()).sum::<usize>() < 11 << 20);
        read.extend(page.into_iter().map(|entry| (entry.key[2..].to_vec(), entry.value)));
        etcd.put("a/z", "written meanwhile").await;
    }
    assert!(read == expected, "{} of {} keys", read.len(), expected.len());
    let now = etcd.revision().await;
    etcd.client.compact(now, None).await.unwrap();
    let Err(failure) = keys.page(&mut late).await else { panic!("it went on at another revision") };
    assert!(failure.to_string().contains("compacted"), "{failure}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_stored_file_of_format_1_is_restored() {
    let mut etcd = Shared::start("3.6", &[]).await;
    let sample =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/stored/809b855/backups/prefix.db");
    fs::copy(sample, etcd.folder.0.join("one.db")).unwrap();
    etcd.restore("r", "/a/", &[]).unwrap();
    assert_eq!(
        etcd.under("/a/").await,
        BTreeMap::from([("1", "one"), ("2", "two")].map(|(k, v)| (k.into(), v.into())))
    );
    let lease = etcd.pair("/a/2").await.lease();
    assert_eq!(etcd.client.lease_time_to_live(lease, None).await.unwrap().granted_ttl(), 1_234);
}

#[tokio::test(flavor = "multi_thread")]
async fn protected_keys_do_not_reach_a_prefix_of_a_cluster_that_protects_less() {
    let mut etcd = Shared::start("3.6", &["--bcrypt-cost=4"]).await;
    etcd.put("/a/secret", "1").await;
    let protected = Origin { client_tls: ClientTlsMode::Mutual, ..origin("ns/db") };
    etcd.save_with("/a/", |task| task.origin = Some(protected)).unwrap();
    let plain: Change<'_> = &|task| task.source.as_mut().unwrap().client_tls = Some(ClientTlsMode::None);
    let mutual: Change<'_> = &|task| task.source.as_mut().unwrap().client_tls = Some(ClientTlsMode::Mutual);
    fails(etcd.restore("r", "/b/", &[plain]), &["is from a cluster with TLS"]);
    etcd.restore("r", "/b/", &[mutual]).unwrap();

    etcd.client.user_add("root", "secret", None).await.unwrap();
    etcd.client.user_grant_role("root", "root").await.unwrap();
    etcd.client.auth_enable().await.unwrap();
    support::save(&etcd.server, &etcd.place("").with(PASSWORD, "secret"), "whole", "w").unwrap();
    let open = Shared { folder: etcd.folder, ..Shared::start("3.6", &[]).await };
    let snapshot: Change<'_> = &from_file("whole.db");
    fails(open.restore("r", "/a/", &[snapshot, mutual]), &["is from a cluster with authentication"]);
    open.restore("r", "/a/", &[snapshot]).unwrap();
}
