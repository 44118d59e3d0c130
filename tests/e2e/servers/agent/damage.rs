//! Snapshots that must not be restored.

use std::fs;

use super::{
    server::{Server, has, version},
    support::{Folder, PASSWORD, USERNAME, fill, restore, save, shell, volume},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_that_cannot_be_restored_is_refused_by_name_and_a_corrected_one_is_taken() {
    let (folder, server) = (Folder::new(), Server::seed(version("3.6"), &[]).await);
    fill(&server, 50).await;
    let place = volume(&folder.0, "one.db");
    save(&server, &volume(&folder.0, ""), "one", "uid-1").unwrap();
    let file = folder.0.join("one.db");
    let good = fs::read(&file).unwrap();
    let mut flipped = good.clone();
    flipped[good.len() / 2] ^= 1;
    let page = b"<html>502 Bad Gateway</html>".to_vec();
    let restored = Server::new(version("3.6"), "b", &[]);
    for (content, why) in [
        (vec![], "it is empty"),
        (page, "it is a web page"),
        (good[..good.len() / 2].to_vec(), "it was cut short"),
        (flipped, "does not match the hash"),
    ] {
        fs::write(&file, content).unwrap();
        let refused = restore(&restored, version("3.6"), &place).unwrap_err();
        assert!(refused.contains("one.db") && refused.contains(why), "{why}: {refused}");
        assert_eq!(fs::read_dir(restored.data()).unwrap().count(), 0, "something is left behind");
    }
    fs::remove_file(&file).unwrap();
    assert!(restore(&restored, version("3.6"), &place).unwrap_err().contains("there is no snapshot at"));
    fs::write(&file, good).unwrap();
    if has("3.5") {
        let older = restore(&restored, version("3.5"), &place).unwrap_err();
        assert!(older.contains("is from etcd 3.6") && older.contains("3.6 or newer"), "{older}");
    }
    restore(&restored, version("3.6"), &place).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_with_authentication_on_is_restored_only_into_a_cluster_that_can_be_managed() {
    let (folder, server) = (Folder::new(), Server::seed(version("3.6"), &[]).await);
    let mut client = server.raw().await;
    client.user_add("root", "secret", None).await.unwrap();
    client.user_grant_role("root", "root").await.unwrap();
    client.auth_enable().await.unwrap();
    let place = volume(&folder.0, "").with(USERNAME, "root").with(PASSWORD, "secret");
    save(&server, &place, "one", "uid-1").unwrap();
    let restored = Server::new(version("3.6"), "b", &[]);
    let place = volume(&folder.0, "one.db");
    let refused = restore(&restored, version("3.6"), &place).unwrap_err();
    assert!(refused.contains("auth.enabled"), "{refused}");
    restore(&restored, version("3.6"), &place.with(USERNAME, "root")).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_that_changes_on_its_volume_during_the_restore_is_refused() {
    let (folder, server) = (Folder::new(), Server::seed(version("3.6"), &[]).await);
    for name in ["one", "two"] {
        fill(&server, 5).await;
        save(&server, &volume(&folder.0, ""), name, name).unwrap();
    }
    let (restored, etcdutl) = (Server::new(version("3.6"), "b", &[]), folder.0.join("etcdutl"));
    let place = volume(&folder.0, "source").with("ETCDUTL_PATH", etcdutl.to_str().unwrap());
    for (change, causes) in [
        ("cp two.db new; mv new source", &["changed while it was read"][..]),
        ("echo damage | dd of=source seek=1 conv=notrunc", &["expected sha256", "does not match the hash"]),
    ] {
        let (at, real) = (folder.0.display(), server.beside("etcdutl"));
        let script = format!("#!/bin/sh\ncd {at}\ncase $4 in --data*) {change};; esac\nexec {real:?} \"$@\"");
        shell(&folder.0, &format!("echo '{script}' >etcdutl; chmod +x etcdutl; cp one.db source"));
        let refused = restore(&restored, version("3.6"), &place).unwrap_err();
        assert!(causes.iter().any(|cause| refused.contains(cause)), "{change}: {refused}");
        assert_eq!(fs::read_dir(restored.data()).unwrap().count(), 0, "something is left behind");
        assert!(folder.0.join("source").exists());
    }
}
