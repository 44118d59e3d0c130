//! The agent's environment, and a cluster whose data the agent saves and restores.

use std::{fs, path::Path, process::Command};

use etcd_client::{GetOptions, PutOptions};
pub(crate) use etcd_operator_test_support::agent::*;
use etcd_operator_testbed::layout;

use super::server::{Server, version};

/// The file with the private key `old` or `new` of age.
pub(crate) fn key(name: &str) -> String {
    format!("{}/../../tests/fixtures/age/{name}.txt", env!("CARGO_MANIFEST_DIR"))
}

/// The same destination, compressed and encrypted for these keys.
pub(crate) fn packed_for(place: Env, keys: &[&str]) -> Env {
    let public = keys.iter().map(|name| shell(Path::new("/"), &format!("age-keygen -y {}", key(name))));
    let kind = format!("{}+age", kind(&place));
    with(
        with(with(place, "SNAPSHOT_DEST_KIND", &kind), "COMPRESSION", "zstd"),
        "AGE_RECIPIENTS",
        &public.collect::<String>(),
    )
}

/// Runs a script in `folder`, and returns what it wrote.
pub(crate) fn shell(folder: &Path, script: &str) -> String {
    let output = Command::new("bash").args(["-euo", "pipefail", "-c", script]).current_dir(folder).output();
    message(&output.unwrap()).unwrap_or_else(|why| panic!("{script}: {why}"))
}

/// Saves `server` under `name` for the EtcdSnapshot `uid`.
pub(crate) fn save(server: &Server, place: &Env, name: &str, uid: &str) -> Result<String, String> {
    let etcd = vec![("ETCD_ENDPOINTS", format!("http://{}", server.client))];
    message(&agent("snapshot-agent", &[etcd, snapshot(place, name, uid), place.clone()]))
}

/// The same for the keys under `/registry/`.
pub(crate) fn save_prefix(server: &Server, place: &Env, name: &str, uid: &str) -> Result<String, String> {
    let keys = vec![
        ("ETCD_ENDPOINTS", format!("http://{}", server.client)),
        ("KEY_PREFIX", "/registry/".to_owned()),
    ];
    message(&agent("save-prefix", &[keys, snapshot(place, name, uid), place.clone()]))
}

/// Restores what is at `place` into the directory of `server`, which runs `version`.
pub(crate) fn restore(server: &Server, version: &str, place: &Env) -> Result<String, String> {
    fs::create_dir_all(server.data()).unwrap();
    let tool = layout::cache_dir().join(format!("etcd-{version}/etcdutl"));
    let what = vec![
        ("ETCDUTL_PATH", tool.display().to_string()),
        ("ETCD_PATH", tool.with_file_name("etcd").display().to_string()),
        ("ETCD_DATA_DIR", server.data().display().to_string()),
        ("ETCD_MEMBER_NAME", server.name.clone()),
        ("ETCD_INITIAL_CLUSTER", server.itself()),
        ("ETCD_INITIAL_CLUSTER_TOKEN", "restored".to_owned()),
        ("ETCD_PEER_URLS", server.peer_url.0.clone()),
    ];
    message(&agent("restore-agent", &[what, place.clone()]))
}

/// The same for a new member of etcd 3.6, which is then thrown away.
pub(crate) fn restores(place: &Env) -> Result<String, String> {
    restore(&Server::new(version("3.6"), "b", &[]), version("3.6"), place)
}

/// Makes a sample restore of the snapshot `name` with the programs, ports and directory of `scratch`, which does not run.
pub(crate) fn verify(scratch: &Server, place: &Env, name: &str, checksum: &str) -> Result<String, String> {
    fs::create_dir_all(scratch.data()).unwrap();
    let what = vec![
        ("SNAPSHOT_CHECKSUM", checksum.to_owned()),
        ("ETCD_PATH", scratch.beside("etcd").display().to_string()),
        ("ETCDUTL_PATH", scratch.beside("etcdutl").display().to_string()),
        ("ETCD_DATA_DIR", scratch.data().display().to_string()),
        ("ETCD_MEMBER_NAME", scratch.name.clone()),
        ("ETCD_INITIAL_CLUSTER", scratch.itself()),
        ("ETCD_INITIAL_CLUSTER_TOKEN", "sample".to_owned()),
        ("ETCD_PEER_URLS", scratch.peer_url.0.clone()),
        ("ETCD_CLIENT_PORT", scratch.client.port().to_string()),
        ("ETCD_USERNAME", "root".to_owned()),
    ];
    message(&agent("verify-snapshot", &[what, snapshot(place, name, ""), place.clone()]))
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
