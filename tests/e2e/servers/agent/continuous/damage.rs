//! Segments that are cut, altered, missing, reordered or of another history: a clear error, and never wrong data.

use std::{fs, path::PathBuf};

use sha2::{Digest, Sha256};

use super::*;
use crate::agent::{
    server::version,
    support::{packed_for, restores, save, shell, verify, volume},
};

/// A backup in which the segments 1 to 4 have the revisions 2 to 5, with the keys a to d. The snapshot `0` is before them, and
/// `3` after c.
async fn recorded(folder: &Folder) -> Place {
    let (server, place) =
        (Server::seed(version("3.6"), &[]).await, packed_for(volume(&folder.0, "prod"), &["old"]));
    let mut recorder = Recorder::start(&[&server], &place);
    recorder.reaches(1).await;
    save_base(&server, &place, "0");
    for key in ["a", "b", "c", "d"] {
        recorder.reaches(put(&server, key, "1").await).await;
        if key == "c" {
            save_base(&server, &place, "3");
        }
    }
    place
}

fn chain(folder: &Folder) -> PathBuf {
    fs::read_dir(folder.0.join("prod/segments")).unwrap().next().unwrap().unwrap().path()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_segment_is_named_and_what_lies_before_it_is_still_restored() {
    let folder = Folder::new();
    let place = recorded(&folder).await;
    shell(&folder.0, "rm prod/3.db.zst.age; cp -a prod good");
    let (two, three, four) = ("000000000002", "000000000003", "000000000004");
    for (script, segment, cause) in [
        (format!("truncate -s -5 {three}"), three, "Revisions up to 3 do not need it"),
        (format!("truncate -s 30 {three}"), three, "cut short"),
        (format!("sed -i 's/age-encryption/age-decryption/' {three}"), three, "cut short or damaged"),
        (format!("rm {three}"), three, "it is missing"),
        (format!("mv {three} x; mv {four} {three}; mv x {four}"), three, "another segment under this name"),
        (format!("echo >{four}"), four, "it is not a segment"),
        (format!("sed -i '1s/v1/v2/' {four}"), four, "newer format"),
    ] {
        shell(&chain(&folder), &script);
        let refused = keys_at(&place, "latest").await.unwrap_err();
        assert!(
            refused.contains(&format!("{segment} cannot be restored")) && refused.contains(cause),
            "{script}: {refused}"
        );
        assert!(keys_at(&place, "5").await.is_err(), "{script}");
        assert_eq!(keys_at(&place, "3").await.unwrap(), "a b", "{script}");
        shell(&folder.0, "rm -r prod; cp -a good prod");
    }

    // Whole in itself, but not what its successor follows.
    let path = chain(&folder).join(two);
    let mut other = fs::read(&path).unwrap();
    other.truncate(other.len() - 32);
    other.insert(b"etcd-segment v1\n{".len(), b' ');
    other.extend(Sha256::digest(&other));
    fs::write(&path, other).unwrap();
    assert!(keys_at(&place, "latest").await.unwrap_err().contains("one of the two was replaced"));

    let wrong = keys_at(&place.with_keys(key("new")), "2").await.unwrap_err();
    assert!(wrong.contains("encrypted for another key"), "{wrong}");
    let ahead = keys_at(&place, "6").await.unwrap_err();
    assert!(ahead.contains("does not have revision 6. It has revisions 1 to 5"), "{ahead}");
    let opened = format!("tail -n +3 {four} | head -c -32 | age -d -i {} | zstd -d | tr -cd a-z", key("old"));
    assert_eq!(shell(&chain(&folder), &opened), "d", "standard tools open a segment");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sample_restore_fails_if_the_segments_do_not_give_the_clusters_hash() {
    let folder = Folder::new();
    let place = recorded(&folder).await.with_keys(key("old"));
    let sample = || verify("3.6", &place, "3", |task| task.previous_file = Some(place.file("0")));
    assert!(sample().unwrap().contains("with the hash that the cluster computed"));
    shell(&folder.0, r#"sed -i 's/"hash": [0-9]*/"hash": 1/' prod/catalog/3.db.zst.age.json"#);
    assert!(sample().unwrap_err().contains("do not give the hash"));
    shell(&chain(&folder), "rm 000000000002");
    assert!(sample().unwrap_err().contains("000000000002 cannot be restored"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_snapshot_is_made_up_for_by_the_one_before_and_retention_keeps_what_the_next_one_needs() {
    let folder = Folder::new();
    let place = recorded(&folder).await;
    shell(&folder.0, "cp prod/3.db.zst.age good; sed -i 's/X25519/X25518/' prod/3.db.zst.age");
    assert_eq!(keys_at(&place, "latest").await.unwrap(), "a b c d");
    let said = restores(&place.to("latest").with_keys(key("old"))).unwrap();
    assert!(said.contains("A newer snapshot was skipped") && said.contains("3.db.zst.age"), "{said}");
    shell(&folder.0, "cp good prod/3.db.zst.age");

    let entry: Value = serde_json::from_str(&shell(&folder.0, "cat prod/catalog/3.*")).unwrap();
    let taken = entry["takenAt"].as_str().unwrap();
    let expire =
        |keep_from| expire(&place, Some("3"), KeepFrom { file: place.file("3"), ..keep_from }).unwrap();
    assert!(expire(KeepFrom { timeline: "other".into(), ..keep_from(4, taken) }).contains("and 0 segments"));
    // As after the cluster has gone back: the snapshot has a higher revision than the segments that came after it.
    assert!(expire(keep_from(9, "2000-01-01T00:00:00Z")).contains("and 0 segments"));
    assert!(expire(keep_from(4, taken)).contains("and 4 segments"));
    assert_eq!(keys_at(&place, "4").await.unwrap(), "a b c");
    assert_eq!(keys_at(&place, "latest").await.unwrap(), "a b c d");
    assert!(keys_at(&place, "3").await.unwrap_err().contains("It has revisions 4 to 5"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_end_counts_for_its_own_cluster_until_a_snapshot_follows_whatever_other_chains_there_are() {
    let folder = Folder::new();
    let place = volume(&folder.0, "prod");
    let (server, other) = (Server::seed(version("3.6"), &[]).await, Server::seed(version("3.6"), &[]).await);
    let mut recorder = Recorder::start(&[&server], &place);
    recorder.reaches(1).await;
    save_base(&server, &place, "0");
    recorder.reaches(put(&server, "a", "1").await).await;
    recorder.kill().await;
    shell(&chain(&folder), "echo >000000000001");
    let theirs = place.with_origin(origin("ns/other"));
    Recorder::start_with(&[&other], &theirs, |task| task.timeline = "u".into()).reaches(1).await;

    save(&other, &theirs, "theirs", "theirs").unwrap();
    assert!(!keys_at(&place.of("other"), "9").await.unwrap_err().contains("cannot be restored"));
    let refused = keys_at(&place.of("db"), "latest").await.unwrap_err();
    assert!(refused.contains("000000000001 cannot be restored"), "{refused}");

    shell(&folder.0, "touch -d '1 minute ago' prod/segments/*-t/*");
    save_base(&server, &place, "1");
    assert_eq!(keys_at(&place.of("db"), "latest").await.unwrap(), "a");
    Recorder::start(&[&server], &place).reaches(2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_segment_without_writes_holds_up_no_later_revision() {
    let (folder, server) = (Folder::new(), Server::seed(version("3.6"), &[]).await);
    let place = volume(&folder.0, "prod");
    let mut recorder = Recorder::start(&[&server], &place);
    recorder.reaches(1).await;
    save_base(&server, &place, "0");
    recorder.reaches(put(&server, "a", "1").await).await;
    recorder.kill().await;
    // A recorder that is stopped seals its marks.
    let mut then = String::new();
    for _ in 0..2 {
        let mut idle = Recorder::start(&[&server], &place);
        idle.reaches(2).await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        then = shell(&folder.0, "date -u -d '1 second ago' +%FT%T.%3NZ");
        shell(&folder.0, &format!("kill {}", idle.process.id().unwrap()));
        idle.process.wait().await.unwrap();
    }
    let empty = "000000000003";
    assert!(shell(&chain(&folder), &format!("head -2 {empty}")).contains(r#""after":2,"last":2"#));
    Recorder::start(&[&server], &place).reaches(put(&server, "b", "1").await).await;

    for script in ["truncate -s -5", "truncate -s 30", "rm"] {
        shell(&chain(&folder), &format!("{script} {empty}"));
        assert_eq!(keys_at(&place, "latest").await.unwrap(), "a b", "{script}");
        assert_eq!(keys_at(&place, "2").await.unwrap(), "a", "{script}");
        assert_eq!(keys_at(&place, then.trim()).await.unwrap(), "a", "{script}");
    }
}
