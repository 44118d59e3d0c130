//! `kubectl etcd history` on the encrypted backup of a real etcd.

use std::fs;

use etcd_client::DeleteOptions;
use serde_json::json;

use super::*;
use crate::agent::{
    bucket::Store,
    support::{message, packed_for, shell},
};

fn history(store: &Store, arguments: &str) -> Result<String, String> {
    let mut plugin = std::process::Command::new(program("kubectl-etcd"));
    plugin
        .arg("history")
        .arg(store.store.file("prod"))
        .args(["-i", &key("old")])
        .args(arguments.split_whitespace());
    message(&plugin.env_clear().output().unwrap())
}

/// These fields of each row.
fn rows(store: &Store, arguments: &str, fields: &str) -> Value {
    let rows: Vec<Value> =
        serde_json::from_str(&history(store, &format!("{arguments} -o json")).unwrap()).unwrap();
    rows.iter().map(|row| Value::from_iter(fields.split(' ').map(|field| row[field].clone()))).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_that_the_backup_lacks_are_a_gap_in_every_format_and_yaml_keeps_strings() {
    let store = Store::start(false).await;
    let (server, mut recorder) = begin(&packed_for(store.at("prod"), &["old"])).await;
    recorder.reaches(put(&server, "on", "1_000").await).await;
    recorder.kill().await;
    server.raw().await.delete("on", None).await.unwrap();

    assert_eq!(rows(&store, "--deletes", "type fromRevision"), json!([["gap", 2]]));
    assert!(history(&store, "--deletes -o yaml").unwrap().contains("type: gap"));
    let table = history(&store, "--deletes").unwrap();
    assert!(table.contains("GAP") && !table.contains("No deletions"), "{table}");
    assert!(history(&store, "--deletes --until 2").unwrap().starts_with("No deletions."));
    let yaml = history(&store, "--values -o yaml").unwrap().replace('\'', "\"");
    assert!(yaml.contains(r#"key: "on""#) && yaml.contains(r#"value: "1_000""#), "{yaml}");
}

#[tokio::test(flavor = "multi_thread")]
async fn it_shows_a_value_that_is_nested_100_000_deep() {
    let store = Store::start(false).await;
    let (server, mut recorder) = begin(&packed_for(store.at("prod"), &["old"])).await;
    let deep = "[".repeat(100_000) + &"]".repeat(100_000);
    put(&server, "deep", &format!(r#"{{"deletionTimestamp":{deep}}}"#)).await;
    server.raw().await.delete("deep", None).await.unwrap();
    recorder.reaches(3).await;
    for format in ["", "-o json", "-o yaml"] {
        assert!(history(&store, format!("--values {format}").trim()).unwrap().contains("[[[["), "{format}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn it_shows_each_write_and_its_undo_after_a_compaction_and_a_lost_segment_as_a_gap() {
    let store = Store::start(false).await;
    let (server, mut recorder) = begin(&packed_for(store.at("prod"), &["old"])).await;
    let mut client = server.raw().await;
    for n in 0..60 {
        put(&server, &format!("/orders/{n}"), "s3cret").await;
    }
    client.put(b"/bin/\xff\x1b".to_vec(), b"\xfe".to_vec(), None).await.unwrap();
    recorder.reaches(62).await;
    let segments = shell(&store.store.file("prod"), "ls -d $PWD/segments/*/*");
    client.delete("/orders/", Some(DeleteOptions::new().with_prefix())).await.unwrap();
    recorder.reaches(put(&server, "/orders/1", "again").await).await;
    client.compact(64, None).await.unwrap();

    let undo = "kubectl etcd -n ns undo db 63";
    let deletions = rows(&store, "--deletes", "prefix count fromRevision toRevision undo");
    assert_eq!(deletions, json!([["/orders/", 60, 63, 63, undo]]));
    let groups = json!([["put", 60, 2, 61], ["put", 1, 62, 62], ["delete", 60, 63, 63], ["put", 1, 64, 64]]);
    assert_eq!(rows(&store, "", "change count fromRevision toRevision"), groups);
    let writes = json!([["put", 61, null], ["delete", 63, null]]);
    assert_eq!(rows(&store, "/orders/59", "change revision value"), writes);
    assert_eq!(rows(&store, "/bin/ --values", "keyBase64 valueBase64"), json!([["L2Jpbi//Gw==", "/g=="]]));
    assert_eq!(rows(&store, "--each --since 61 --until 62", "revision"), json!([[61], [62]]));
    let table = history(&store, "").unwrap();
    assert!(table.contains(undo) && table.contains(r"/bin/\xff\x1b") && !table.contains("s3cret"), "{table}");
    assert!(history(&store, "--since 5 --until 3").unwrap_err().contains("is after --until"));

    // The last one with writes.
    let has_writes =
        |path: &&str| !String::from_utf8_lossy(&fs::read(path).unwrap()).contains(r#""bytes":0"#);
    fs::remove_file(segments.lines().rfind(has_writes).unwrap()).unwrap();
    let all = rows(&store, "", "type toRevision");
    assert!(all.as_array().unwrap().contains(&json!(["gap", 62])), "{all}");
    assert!(history(&store, "").unwrap().contains("before it: kubectl etcd -n ns restore db --at "));
    assert_eq!(rows(&store, "--deletes --since 63", "count").as_array().unwrap().last(), Some(&json!([60])));
}
