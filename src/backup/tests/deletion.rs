//! The agent deletes snapshots on a volume.

use std::fs;

use etcd_operator_task::{Cause, Delete, Find, KeepFrom, Newest, Task};
use etcd_operator_test_support::agent::{Folder, delete, files, volume};
use serde_json::json;
use sha2::{Digest as _, Sha256};

#[test]
fn the_segments_of_a_former_cluster_go_with_its_snapshots_and_no_others() {
    let folder = Folder::new();
    let write = |path: &str, content: &[u8]| {
        let path = folder.0.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    };
    let [old, new, drill] = ["00000000000000aa", "00000000000000bb", "00000000000000cc"];
    let chain = |id: &str| format!("20260101T000000.000Z-{id}.0_nightly");
    // Each segment has ten revisions and lasts a minute.
    for (id, number) in [old, new, drill].into_iter().flat_map(|id| (0..4_u64).map(move |n| (id, n))) {
        let mark = |n: u64| (1_767_225_600_000 + n * 60_000, n * 10);
        let header = json!({"chain": chain(id), "number": number, "previous": "", "cluster": "ns/db", "clusterID": id,
            "recovery": 0, "after": number * 10, "last": number * 10 + 10, "marks": [mark(number), mark(number + 1)],
            "bytes": 0, "encrypted": false});
        let content = format!("etcd-segment v1\n{header}\n");
        write(
            &format!("segments/{}/{number:012}", chain(id)),
            &[content.as_bytes(), &Sha256::digest(&content)[..]].concat(),
        );
    }
    for (name, id) in [("first", old), ("second", old), ("new", new)] {
        let entry = json!({"version": 1, "uid": name, "recovery": 0, "takenAt": "2026-01-01T00:00:00Z", "clusterID": id});
        write(&format!("catalog/{name}.db.json"), entry.to_string().as_bytes());
        write(&format!("{name}.db"), b"");
        write(&format!("{name}.db.uid"), name.as_bytes());
    }
    let expire = |name: &str, next: &str, revision: i64, time: &str| {
        let (place, timeline) = (volume(&folder.0, ""), format!("{new}.0_nightly"));
        let keep_from = Some(KeepFrom { timeline, file: next.into(), revision, time: time.parse().unwrap() });
        place
            .run(&Task::Delete(Delete { keep_from, ..place.deletion(name, name, "new") }))
            .message()
            .unwrap();
        [old, new, drill]
            .map(|id| fs::read_dir(folder.0.join("segments").join(chain(id))).map_or(0, Iterator::count))
    };
    assert_eq!(expire("first", "second.db", 15, "2026-01-01T00:02:30Z"), [3, 4, 4]);
    // The new cluster has begun with revision 1 again.
    assert_eq!(expire("second", "new.db", 1, "2026-01-02T00:00:00Z"), [0, 4, 4]);
    assert_eq!(files(&folder.0.join("catalog")), ["new.db.json"]);
}

#[test]
fn a_deleted_snapshot_frees_its_space_although_its_agent_was_killed_while_the_file_had_two_names() {
    let folder = Folder::new();
    for name in ["old.db", "old.db.uid", ".uid-1.5.part", ".uid-2.5.part", "new.db"] {
        fs::write(folder.0.join(name), "uid-1").unwrap();
    }
    delete(&volume(&folder.0, ""), "old", "uid-1", "new").unwrap();
    assert_eq!(files(&folder.0), [".uid-2.5.part", "new.db"]);
}

#[test]
fn a_snapshot_is_deleted_only_with_the_uid_that_stored_it_and_while_a_newer_one_is_there() {
    let folder = Folder::new();
    let place = volume(&folder.0, "prod");
    fs::create_dir(folder.0.join("prod")).unwrap();
    let file = |name: &str| folder.0.join("prod").join(name);
    for (name, content) in [("old.db", "a"), ("old.db.uid", "uid-1\nsha256:0\n"), ("mine.db", "b")] {
        fs::write(file(name), content).unwrap();
    }
    let missing = delete(&place, "old", "uid-1", "new").unwrap_err();
    assert!(missing.contains("prod/new.db, is missing"), "{missing}");
    fs::write(file("new.db"), "c").unwrap();
    for (name, uid) in [("old", "uid-2"), ("mine", "uid-1")] {
        assert!(delete(&place, name, uid, "new").unwrap_err().contains("left as it is"), "{name}");
    }
    assert!(delete(&place, "../prod/old", "uid-1", "new").is_err());
    assert!(file("old.db").exists());
    delete(&place, "old", "uid-1", "new").unwrap();
    // As after a lost answer.
    delete(&place, "old", "uid-1", "new").unwrap();
    let mut left: Vec<_> = fs::read_dir(file("")).unwrap().map(|file| file.unwrap().file_name()).collect();
    left.sort();
    assert_eq!(left, ["mine.db", "new.db"]);
}

#[test]
fn a_newest_file_of_another_size_or_another_writer_does_not_count() {
    let folder = Folder::new();
    let place = volume(&folder.0, "");
    let newest = Newest { file: "new.db".into(), uid: Some("uid-2".into()), bytes: Some(3) };
    let write = |name: &str, content: &str| fs::write(folder.0.join(name), content).unwrap();
    write("old.db", "old");
    write("old.db.uid", "uid-1");
    for (content, uid, fault) in [("", "uid-2", "size"), ("new", "uid-3", "replaced"), ("new", "uid-2", "")] {
        write("new.db", content);
        write("new.db.uid", uid);
        for (is_loss_final, cause) in [(false, Cause::Transient), (true, Cause::Permanent)] {
            let find = Find { store: place.store.clone(), newest: newest.clone(), is_loss_final };
            let attempt = place.run(&Task::Find(find));
            assert_eq!(attempt.message().is_ok(), fault.is_empty(), "{fault}");
            assert_eq!(attempt.cause(), (!fault.is_empty()).then_some(cause), "{fault}");
        }
        let deletion = Delete { newest: Some(newest.clone()), ..place.deletion("old", "uid-1", "") };
        let said = place.run(&Task::Delete(deletion)).message().err().unwrap_or_default();
        assert!(said.contains(fault) && folder.0.join("old.db").exists() != fault.is_empty(), "{said}");
    }
}
