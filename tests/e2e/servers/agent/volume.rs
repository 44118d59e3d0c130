//! Snapshots on a volume.

use std::fs;

use etcd_operator_task::{Cause, Task};

use super::{
    server::{Server, has, version},
    support::{Folder, check, fill, report_restore, restore, save, volume},
};

#[tokio::test(flavor = "multi_thread")]
async fn every_key_and_lease_of_each_minor_version_comes_back_into_the_same_and_the_next() {
    for (from, to) in
        [("3.5", "3.5"), ("3.5", "3.6"), ("3.6", "3.7")].into_iter().filter(|(from, _)| has(from))
    {
        let (folder, server) = (Folder::new(), Server::seed(version(from), &[]).await);
        let written = fill(&server, 50).await;
        let said = save(&server, &volume(&folder.0, "nightly"), "one", "uid-1").unwrap();
        let file = folder.0.join("nightly/one.db");
        let size = fs::metadata(&file).unwrap().len();
        let uri = format!("snapshot uploaded: uri=\"file://{}\" size={size} sha256=", file.display());
        assert!(said.starts_with(&uri), "{said}");
        let restored = Server::new(version(to), "b", &[]);
        let place = volume(&folder.0, "nightly/one.db");
        let bytes = report_restore(&restored, version(to), &place).database_bytes;
        assert_eq!(bytes, Some(fs::metadata(restored.data().join("member/snap/db")).unwrap().len()));
        // Again, as after a restart of its Pod: nothing is fetched.
        fs::remove_file(&file).unwrap();
        assert!(restore(&restored, version(to), &place).unwrap().contains("nothing is restored"));
        check(restored, 50, written).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_of_another_is_never_replaced_and_ones_own_is_found_again() {
    let (folder, server) = (Folder::new(), Server::seed(version("3.6"), &[]).await);
    let place = volume(&folder.0, "");
    let first = save(&server, &place, "one", "uid-1").unwrap();
    let content = fs::read(folder.0.join("one.db")).unwrap();
    fill(&server, 10).await;
    assert_eq!(save(&server, &place, "one", "uid-1").unwrap(), first, "its answer was lost");
    let refused = save(&server, &place, "one", "uid-2").unwrap_err();
    assert!(refused.contains("does not belong to this EtcdSnapshot"), "{refused}");
    // Somebody else's file, without a mark.
    fs::write(folder.0.join("mine.db"), "mine").unwrap();
    assert!(save(&server, &place, "mine", "uid-3").is_err());
    assert_eq!(fs::read(folder.0.join("mine.db")).unwrap(), b"mine");
    assert_eq!(fs::read(folder.0.join("one.db")).unwrap(), content);
    // Even a good snapshot is not ours because our mark is beside it.
    save(&server, &place, "two", "uid-4").unwrap();
    fs::copy(folder.0.join("one.db"), folder.0.join("two.db")).unwrap();
    assert!(save(&server, &place, "two", "uid-4").unwrap_err().contains("does not belong"));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_try_touches_the_file_of_another_and_no_other_cluster_is_saved() {
    let (folder, server) = (Folder::new(), Server::seed(version("3.6"), &[]).await);
    let place = volume(&folder.0, "");
    // What killed tries of this and of another EtcdSnapshot left behind: half a copy, and a mark without a file.
    fs::write(folder.0.join(".uid-1.5.part"), "half").unwrap();
    fs::write(folder.0.join(".uid-2.5.part"), "half").unwrap();
    fs::write(folder.0.join("one.db.uid"), "uid-1\nsha256:0\n").unwrap();
    let mut elsewhere = place.snapshot(server.client, "one", "uid-1");
    elsewhere.etcd.cluster_id = Some("abc".into());
    let refused = place.run(&Task::Snapshot(elsewhere)).message().unwrap_err();
    assert!(refused.contains("not to the expected one"), "{refused}");
    save(&server, &place, "one", "uid-1").unwrap();
    let mut left: Vec<_> = fs::read_dir(&folder.0).unwrap().map(|file| file.unwrap().file_name()).collect();
    left.sort();
    assert_eq!(left, [".uid-2.5.part", "catalog", "one.db", "one.db.uid"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_try_leaves_nothing_that_the_next_one_meets() {
    let (folder, mut server) = (Folder::new(), Server::seed(version("3.6"), &[]).await);
    let place = volume(&folder.0, "");
    server.kill();
    let failed = place.run(&Task::Snapshot(place.snapshot(server.client, "one", "uid-1")));
    assert!(failed.message().unwrap_err().contains("no connection"), "{failed:?}");
    assert_eq!(failed.cause(), Some(Cause::EtcdUnreadable));
    assert_eq!(fs::read_dir(&folder.0).unwrap().count(), 0);
    server.spawn("new", &server.itself());
    server.until("serves", etcd_operator_core::etcd::Probe::serves).await;
    save(&server, &place, "one", "uid-1").unwrap();
    // Room for all but the hash at the end: the write that fails is the last one.
    let size = fs::metadata(folder.0.join("one.db")).unwrap().len();
    let full = place.with("LIMIT", &(size / 1024).to_string());
    let failed = save(&server, &full, "two", "uid-2").unwrap_err();
    assert!(failed.contains("cannot write"), "{failed}");
    assert!(!folder.0.join("two.db").exists());
}
