//! Snapshots that the agent compresses and encrypts, against the programs zstd and age.

use std::fs;

use etcd_operator_task::{Cause, Task};

use super::{
    bucket::Store,
    server::{Server, version},
    support::{
        Folder, check, delete, fill, in_image, key, member, packed_for, restore, restores, save, save_prefix,
        shell, volume,
    },
};

#[tokio::test(flavor = "multi_thread")]
async fn age_and_zstd_open_a_snapshot_with_any_of_its_keys() {
    let store = Store::start(false).await;
    let (folder, server) = (Folder::new(), Server::seed(version("3.6"), &[]).await);
    let written = fill(&server, 300).await;
    let place = packed_for(store.at("prod"), &["old", "new"]);
    let said = save(&server, &place, "one", "uid-1").unwrap();
    assert_eq!(save(&server, &place, "one", "uid-1").unwrap(), said, "its answer was lost");
    let file = store.store.file("prod/one.db.zst.age");
    let size = fs::metadata(&file).unwrap().len();
    assert!(size < 30_000 && said.contains(&format!("one.db.zst.age\" size={size} ")), "{said}");
    for name in ["old", "new"] {
        let sum =
            shell(&folder.0, &format!("age -d -i {} {} | zstd -d | sha256sum", key(name), file.display()));
        assert!(said.contains(&sum[..64]), "{said} {sum}");
    }
    let restored = Server::new(version("3.6"), "b", &[]);
    restore(&restored, version("3.6"), &store.at("prod/one.db.zst.age").with_keys(key("new"))).unwrap();
    check(restored, 300, written).await;

    // The destination has changed since.
    save(&server, &store.at("prod"), "two", "uid-2").unwrap();
    delete(&place, "one", "uid-1", "two").unwrap();
    assert!(!file.exists() && !store.store.file("prod/catalog/one.db.zst.age.json").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_or_wrong_key_and_a_damaged_file_are_named() {
    let (folder, server) = (Folder::new(), Server::seed(version("3.6"), &[]).await);
    fill(&server, 100).await;
    save(&server, &volume(&folder.0, ""), "one", "uid-1").unwrap();
    shell(
        &folder.0,
        &format!("age -e -i {} one.db >by-age; head -c -9 by-age >cut; mkdir empty", key("old")),
    );
    let with_keys = |file, keys: &str| volume(&folder.0, file).with_keys(keys);
    // A Secret is a folder of files.
    restores(&with_keys("by-age", key("old").trim_end_matches("old.txt"))).unwrap();
    for (place, cause) in [
        (volume(&folder.0, "by-age"), "no private key is given"),
        (
            with_keys("by-age", &folder.0.join("empty").display().to_string()),
            "Secret keys is missing or has no private key",
        ),
        (with_keys("by-age", &key("new")), "another key than those in Secret keys (age1"),
        (with_keys("cut", &key("old")), "its age data"),
    ] {
        let refused = restores(&place).unwrap_err();
        assert!(refused.contains(cause) && !refused.contains("AGE-SECRET"), "{refused}");
    }
    // The Secret may still be created.
    let (place, restored) = (with_keys("by-age", "/absent"), Server::new(version("3.6"), "b", &[]));
    fs::create_dir_all(restored.data()).unwrap();
    let attempt = in_image(&place, version("3.6")).run(&Task::Restore(place.restore(member(&restored))));
    assert!(attempt.message().unwrap_err().contains("has no private key"));
    assert_eq!((attempt.cause(), attempt.output.status.code()), (Some(Cause::Transient), Some(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_stored_in_clear_for_lack_of_a_good_recipient() {
    let (folder, server) = (Folder::new(), Server::seed(version("3.6"), &[]).await);
    for (recipients, cause) in [
        (vec![], "needs recipients"),
        (vec!["AGE-SECRET-KEY-1ABC".to_owned()], "recipient 1 is not a public key"),
    ] {
        let mut place = packed_for(volume(&folder.0, ""), &[]);
        place.packing.recipients = Some(recipients);
        let refused = save(&server, &place, "one", "uid-1").unwrap_err();
        assert!(refused.contains(cause) && !refused.contains("AGE-SECRET"), "{refused}");
        assert_eq!(fs::read_dir(&folder.0).unwrap().count(), 0);
    }
    fill(&server, 3).await;
    save_prefix(&server, &packed_for(volume(&folder.0, ""), &["old"]), "keys", "uid-1").unwrap();
    let opened = shell(&folder.0, &format!("age -d -i {} keys.db.zst.age | zstd -d", key("old")));
    assert!(opened.starts_with("etcd-prefix-keys v1\n"));
}
