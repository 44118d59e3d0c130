//! Restores of the newest snapshot in a folder.

use std::fs;

use etcd_operator_task::{ClientTlsMode, Origin, variables};

use super::{
    bucket::Store,
    server::{Server, version},
    support::{
        Folder, Place, fill, key, origin, packed_for, restore, restores, save, save_prefix, shell, volume,
    },
};

/// What the restore says, and whether it has left data.
fn latest(place: &Place) -> Result<(String, bool), String> {
    let member = Server::new(version("3.6"), "b", &[]);
    let place = place.with_target(|target| target.allow_empty = true);
    restore(&member, version("3.6"), &place).map(|said| (said, member.data().join("member").exists()))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_newest_snapshot_of_one_cluster_is_chosen_with_or_without_an_entry() {
    let (folder, server) = (Folder::new(), Server::seed(version("3.6"), &[]).await);
    let (place, of) = (volume(&folder.0, ""), |name| volume(&folder.0, "").with_origin(origin(name)));
    let chooses = |place: &Place, file: &str| {
        let (said, has_data) = latest(place).unwrap();
        assert!(has_data && said.contains(&format!("/{file} (")), "{said}");
    };
    fill(&server, 3).await;
    // As an earlier release has stored it, beside the keys of a prefix.
    save(&server, &place, "z-plain", "uid-1").unwrap();
    save_prefix(&server, &place, "keys", "uid-2").unwrap();
    chooses(&place, "z-plain.db");
    fs::remove_dir_all(folder.0.join("catalog")).unwrap();
    chooses(&place, "z-plain.db");

    save(&server, &of("ns/db"), "b", "uid-3").unwrap();
    save(&server, &of("ns/db"), "a", "uid-4").unwrap();
    // As after a copy to another store.
    shell(&folder.0, "touch -d '1 hour' b.db");
    chooses(&place, "a.db");
    save(&server, &of("ns/other"), "c", "uid-5").unwrap();
    assert!(latest(&place).unwrap_err().contains("several clusters: ns/db, ns/other"));
    chooses(&place.of("db"), "a.db");
    shell(&folder.0, "rm c.db; mv z-plain.db nightly-20260101-0300.db; touch -d '1 hour' nightly-*");
    chooses(&place, "a.db");

    let by_time = place.to("2026-01-01T03:00:00Z");
    let said = restores(&by_time).unwrap();
    assert!(said.contains("/nightly-20260101-0300.db ("), "{said}");

    // An older snapshot, or one of another cluster, is never taken in silence.
    let third = place.of("third");
    assert!(latest(&third).unwrap_err().contains("its cluster is not sure"));
    shell(&folder.0, "mv nightly-* copied.db");
    assert!(latest(&place).unwrap_err().contains("seems to end with copied.db"));
    shell(&folder.0, "rm copied.db; truncate -s 5000 a.db");
    assert!(latest(&place).unwrap_err().contains("cut short or replaced"));
    shell(&folder.0, "rm a.db keys.db");
    assert!(latest(&third).unwrap_err().contains("no snapshot to choose for that cluster"));
}

#[tokio::test(flavor = "multi_thread")]
async fn of_one_cluster_the_highest_revision_is_the_newest_whatever_its_date() {
    let (folder, server) = (Folder::new(), Server::seed(version("3.6"), &[]).await);
    let place = volume(&folder.0, "");
    for name in ["older", "newer"] {
        fill(&server, 1).await;
        save(&server, &place, name, name).unwrap();
    }
    for (name, date) in [("older", "2100"), ("older", "2002"), ("newer", "2001")] {
        let entry = format!("catalog/{name}.db.json");
        shell(&folder.0, &format!(r#"sed -i 's/"takenAt": "..../"takenAt": "{date}/' {entry}"#));
        let said = latest(&place).unwrap().0;
        assert!(said.contains("/newer.db ("), "{name} from {date}: {said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_entry_records_the_spec_and_keeps_protected_data_out_of_a_plaintext_cluster() {
    let (folder, store, server) =
        (Folder::new(), Store::start(false).await, Server::seed(version("3.6"), &[]).await);
    let spec = r#"{"clients":[{"name":"payroll"}],"version":"3.6.18"}"#;
    let mutual = Origin { client_tls: ClientTlsMode::Mutual, ..origin("ns/db") };
    let recording = |place: Place| place.with_origin(mutual.clone()).with(variables::CLUSTER_SPEC, spec);
    for (place, file) in [
        (volume(&folder.0, "prod"), volume(&folder.0, "prod/a.db")),
        (store.at("prod"), store.at("prod/a.db")),
    ] {
        save(&server, &recording(place.clone()), "a", "uid-1").unwrap();
        for source in [file, place.to("latest")] {
            let refused = restores(&source.served_with(ClientTlsMode::None)).unwrap_err();
            assert!(refused.contains("is from a cluster with TLS"), "{refused}");
            restores(&source).unwrap();
        }
    }
    assert_eq!(shell(&folder.0, "jq -cS .clusterSpec prod/catalog/a.db.json").trim(), spec);
    save(&server, &recording(packed_for(volume(&folder.0, "prod"), &["old"])), "b", "uid-2").unwrap();
    assert!(!shell(&folder.0, "cat prod/catalog/b.*").contains("payroll"));
    let open = format!("jq -r .encryptedClusterSpec prod/catalog/b.* | base64 -d | age -d -i {}", key("old"));
    assert_eq!(shell(&folder.0, &open).trim(), spec);

    shell(&folder.0, "truncate -s 50 prod/catalog/a.db.json");
    let refused = restores(&volume(&folder.0, "prod/a.db").served_with(ClientTlsMode::None)).unwrap_err();
    assert!(refused.contains("is damaged") && refused.contains("allowPlaintext"), "{refused}");

    // A file without an entry says nothing of its cluster.
    shell(&folder.0, "rm -r prod/catalog");
    restores(&volume(&folder.0, "prod/a.db").served_with(ClientTlsMode::None)).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_folder_that_was_read_and_has_nothing_is_empty() {
    let mut store = Store::start(false).await;
    let (said, has_data) = latest(&store.at("prod")).unwrap();
    assert!(said.contains("starts empty") && !has_data, "{said}");
    let strict = store.at("prod").to("latest");
    let refused = restores(&strict).unwrap_err();
    assert!(refused.contains("s3://backups/prod/ has no snapshot"), "{refused}");
    let prod = store.at("prod");
    for wrong in
        [prod.with_s3(|s3| s3.bucket = "missing".into()), prod.with(variables::AWS_SECRET_KEY, "guessed")]
    {
        let refused = latest(&wrong).unwrap_err();
        assert!(refused.contains("cannot list s3://"), "{refused}");
    }
    fs::create_dir(store.store.file("k3s")).unwrap();
    fs::write(store.store.file("k3s/etcd-snapshot-1.zip"), "PK").unwrap();
    assert!(latest(&store.at("k3s")).unwrap_err().contains("but it has etcd-snapshot-1.zip"));
    assert!(latest(&store.at("")).unwrap_err().contains("but it has k3s/"));
    assert!(latest(&store.at("k3s/etcd-snapshot-1.zip")).unwrap_err().contains("is a file, not a folder"));
    store.store.kill().await.unwrap();
    assert!(latest(&store.at("prod")).unwrap_err().contains("cannot list s3://"));
}
