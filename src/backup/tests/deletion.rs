//! The agent deletes snapshots on a volume.

use std::fs;

use etcd_operator_test_support::agent::{Folder, agent, delete, files, volume, with};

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
    let mut place = with(volume(&folder.0, ""), "SNAPSHOT_DEST_KIND", "pvc");
    for (name, value) in
        [("SNAPSHOT_NEWEST", "new"), ("SNAPSHOT_NEWEST_UID", "uid-2"), ("SNAPSHOT_NEWEST_SIZE", "3")]
    {
        place = with(place, name, value);
    }
    let write = |name: &str, content: &str| fs::write(folder.0.join(name), content).unwrap();
    write("old.db", "old");
    write("old.db.uid", "uid-1");
    for (content, uid, fault) in [("", "uid-2", "size"), ("new", "uid-3", "replaced"), ("new", "uid-2", "")] {
        write("new.db", content);
        write("new.db.uid", uid);
        assert_eq!(agent("find-snapshot", &[place.clone()]).status.success(), fault.is_empty(), "{fault}");
        let said = delete(&place, "old", "uid-1", "new").err().unwrap_or_default();
        assert!(said.contains(fault) && folder.0.join("old.db").exists() != fault.is_empty(), "{said}");
    }
}
