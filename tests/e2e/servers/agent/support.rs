//! The agent's tasks, and a cluster whose data the agent saves and restores.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use etcd_client::{GetOptions, PutOptions};
pub(crate) use etcd_operator_task::variables::{PASSWORD, USERNAME};
use etcd_operator_task::{
    Artifact, Content, ExistingKeys, Limits, Member, Outcome, Packing, RestorePrefix, Restored, Snapshot,
    Task, Verify,
};
pub(crate) use etcd_operator_test_support::agent::*;

use super::server::{Server, binary, version};

/// The file with the private key `old` or `new` of age.
pub(crate) fn key(name: &str) -> String {
    format!("{}/../../tests/fixtures/age/{name}.txt", env!("CARGO_MANIFEST_DIR"))
}

/// The same destination, compressed and encrypted for these keys.
pub(crate) fn packed_for(place: Place, keys: &[&str]) -> Place {
    let public =
        |name: &&str| shell(Path::new("/"), &format!("age-keygen -y {}", key(name))).trim().to_owned();
    Place {
        packing: Packing { compressed: true, recipients: Some(keys.iter().map(public).collect()) },
        ..place
    }
}

/// Runs a script in `folder`, and returns what it wrote.
pub(crate) fn shell(folder: &Path, script: &str) -> String {
    let output = Command::new("bash").args(["-euo", "pipefail", "-c", script]).current_dir(folder).output();
    message(&output.unwrap()).unwrap_or_else(|why| panic!("{script}: {why}"))
}

/// Saves `server` under `name` for the EtcdSnapshot `uid`.
pub(crate) fn save(server: &Server, place: &Place, name: &str, uid: &str) -> Result<String, String> {
    place.run(&Task::Snapshot(place.snapshot(server.client, name, uid))).message()
}

/// The same for the keys under `/registry/`.
pub(crate) fn save_prefix(server: &Server, place: &Place, name: &str, uid: &str) -> Result<String, String> {
    let content = Content::Prefix("/registry/".into());
    place.run(&Task::Snapshot(Snapshot { content, ..place.snapshot(server.client, name, uid) })).message()
}

/// `server`, which does not run, with a directory for its data.
pub(crate) fn member(server: &Server) -> Member {
    fs::create_dir_all(server.data()).unwrap();
    let (name, peer_urls) = (server.name.clone(), server.peer_url.0.clone());
    Member {
        data_dir: server.data(),
        name,
        initial_cluster: server.itself(),
        token: "restored".into(),
        peer_urls,
    }
}

/// With the programs of etcd's image, unless the place names others.
pub(crate) fn in_image(place: &Place, version: &str) -> Place {
    let path = |name: &str| binary(version).with_file_name(name).display().to_string();
    let programs = vec![("ETCD_PATH", path("etcd")), ("ETCDUTL_PATH", path("etcdutl"))];
    Place { variables: [programs, place.variables.clone()].concat(), ..place.clone() }
}

fn attempt_restore(server: &Server, version: &str, place: &Place) -> Attempt {
    in_image(place, version).run(&Task::Restore(place.restore(member(server))))
}

/// Restores what is at `place` into the directory of `server`, which runs `version`.
pub(crate) fn restore(server: &Server, version: &str, place: &Place) -> Result<String, String> {
    attempt_restore(server, version, place).message()
}

/// The same for a new member of etcd 3.6, which is then thrown away.
pub(crate) fn restores(place: &Place) -> Result<String, String> {
    restore(&Server::new(version("3.6"), "b", &[]), version("3.6"), place)
}

/// Like [`restore`], which must succeed. Returns what the operator learns of it.
pub(crate) fn report_restore(server: &Server, version: &str, place: &Place) -> Restored {
    let attempt = attempt_restore(server, version, place);
    let Some(Outcome::Restored(restored)) = &attempt.outcome else { panic!("{attempt:?}") };
    assert_eq!(attempt.message().unwrap().trim_end(), restored.message);
    restored.clone()
}

/// Makes a sample restore of the snapshot `name` with this minor version of etcd. `change` completes the task.
pub(crate) fn verify(
    minor: &str,
    place: &Place,
    name: &str,
    change: impl FnOnce(&mut Verify),
) -> Result<String, String> {
    let scratch = Server::new(version(minor), "sample", &[]);
    let mut task = Verify {
        store: place.store.clone(),
        file: place.file(name),
        checksum: None,
        previous_file: None,
        private_keys: place.private_keys.clone(),
        member: member(&scratch),
        port: scratch.client.port(),
    };
    change(&mut task);
    in_image(place, version(minor)).with(USERNAME, "root").run(&Task::Verify(task)).message()
}

/// The task of an EtcdPrefixRestore with the defaults of its spec and of etcd. Its name is its UID.
pub(crate) fn prefix_request(server: &Server, place: &Place, uid: &str, prefix: &str) -> RestorePrefix {
    RestorePrefix {
        etcd: etcd(&[server.client]),
        recovery: 0,
        limits: Limits { database: 2 << 30, request: 1_572_864, operations: 128 },
        keeps_history: false,
        data_replaced: 0,
        keeps_record: false,
        source: Some(place.source()),
        cluster_id: None,
        revision: None,
        undo: None,
        patterns: Vec::new(),
        allows_old_encryption_key: false,
        scratch: PathBuf::new(),
        name: uid.into(),
        uid: uid.into(),
        created: 100,
        expires: None,
        prefix: prefix.into(),
        existing_keys: ExistingKeys::Refuse,
        keep_writes_after: None,
        is_dry_run: false,
    }
}

/// Each attempt has a new scratch folder, like a new Pod.
pub(crate) fn restore_prefix(place: &Place, task: RestorePrefix) -> Attempt {
    let scratch = Folder::new();
    place.run(&Task::RestorePrefix(RestorePrefix { scratch: scratch.0.clone(), ..task }))
}

/// The artifact of a prefix that was saved or restored, or the exit code and why there is none.
pub(crate) fn read_artifact(Attempt { output, outcome }: &Attempt) -> Result<Artifact, String> {
    let why = format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr));
    let artifact: Artifact = serde_json::from_slice(&output.stdout).map_err(|_| why)?;
    assert!(output.status.success(), "{output:?}");
    assert_eq!(*outcome, Some(Outcome::Stored(artifact.clone())));
    Ok(artifact)
}

/// Writes keys, one of them with a lease, and returns the revision and the lease.
pub(crate) async fn fill(server: &Server, keys: usize) -> (i64, i64) {
    fill_with(server, keys, 1_000).await
}

/// The same with values of this size.
pub(crate) async fn fill_with(server: &Server, keys: usize, bytes: usize) -> (i64, i64) {
    let mut client = server.raw().await;
    let lease = client.lease_grant(3_600, None).await.unwrap().id();
    for n in 0..keys {
        client.put(format!("/registry/pods/{n}"), vec![b'x'; bytes], None).await.unwrap();
    }
    let options = PutOptions::new().with_lease(lease);
    let last = client.put("leased", "1", Some(options)).await.unwrap();
    (last.header().unwrap().revision(), lease)
}

/// Starts what was restored, and checks that every key and the lease are there, under a later revision.
pub(crate) async fn check(mut restored: Server, keys: usize, (revision, lease): (i64, i64)) {
    restored.spawn("new", &restored.itself());
    restored.until("serves", etcd_operator_core::etcd::Probe::serves).await;
    let mut client = restored.raw().await;
    let all = client.get("", Some(GetOptions::new().with_all_keys().with_keys_only())).await.unwrap();
    assert_eq!(all.count(), keys as i64 + 1);
    let leased = client.get("leased", None).await.unwrap();
    assert_eq!((leased.kvs()[0].value(), leased.kvs()[0].lease()), (&b"1"[..], lease));
    let leases = client.leases().await.unwrap();
    assert_eq!(leases.leases().iter().map(|l| l.id()).collect::<Vec<_>>(), [lease]);
    // Whoever watched the old cluster learns that it must read everything again.
    let now = all.header().unwrap().revision();
    assert!(now >= revision + 1_000_000_000, "revision {now} after {revision}");
    let past = GetOptions::new().with_revision(revision + 5_000);
    let compacted = client.get("leased", Some(past)).await.unwrap_err();
    assert!(compacted.to_string().contains("compacted"), "{compacted}");
}
