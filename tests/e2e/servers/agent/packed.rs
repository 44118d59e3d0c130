//! Snapshots that gzip, zstd, zip and tar have packed, and copies of a member's database.

use std::fs;

use super::{
    bucket::Store,
    server::{Server, binary, version},
    support::{Folder, Place, check, fill, fill_with, restore, save, shell, verify, volume},
};

const KEYS: usize = 50;

/// A folder with the snapshot `one.db`, and what was written before it.
async fn saved() -> (Folder, (i64, i64)) {
    let (folder, server) = (Folder::new(), Server::seed(version("3.6"), &[]).await);
    let written = fill(&server, KEYS).await;
    save(&server, &volume(&folder.0, ""), "one", "uid-1").unwrap();
    (folder, written)
}

/// Lets `script` write the file `out`, whose name tells no format.
fn pack(folder: &Folder, script: &str) -> Place {
    shell(&folder.0, &format!("rm -rf out* d; mkdir d; {script}; [ -e out ] || mv out.zip out"));
    volume(&folder.0, "out")
}

fn restored(place: &Place) -> Result<Server, String> {
    let member = Server::new(version("3.6"), "b", &[]);
    let outcome = restore(&member, version("3.6"), &place.with("DATA", member.data().to_str().unwrap()));
    assert_eq!(fs::read_dir(member.data()).unwrap().count(), usize::from(outcome.is_ok()), "{outcome:?}");
    outcome.map(|_| member)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_packed_snapshot_is_restored_from_a_volume_and_from_a_bucket() {
    let (folder, written) = saved().await;
    let store = Store::start(false).await;
    // With it, a sample restore refuses any other content than that of one.db.
    let checksum = format!("sha256:{}", shell(&folder.0, "sha256sum one.db | cut -c-64").trim());
    let unpack = |place: &Place, script: &str| {
        let sample = verify("3.6", &place.at(""), "", |task| {
            (task.file, task.checksum) = ("out".into(), Some(checksum.clone()));
        });
        sample.and_then(|_| restored(place)).unwrap_or_else(|why| panic!("{script}: {why}"))
    };
    let mut last = None;
    for script in [
        "gzip -c one.db >out",
        "(head -c 9 one.db | gzip; gzip </dev/null; tail -c +10 one.db | gzip -1; head -c 700 /dev/zero) >out",
        "zstd -19 -c one.db >out",
        "cat one.db | zstd --long=28 --no-check >out",
        "(head -c 5000 one.db | zstd; printf '\\x5e\\x2a\\x4d\\x18\\2\\0\\0\\0ab'; tail -c +5001 one.db | zstd) >out",
        "pzstd -c one.db >out",
        "zip out.zip one.db",
        "zip -0 -fz out.zip one.db",
        // To a pipe, sizes come after the data. k3s and RKE2 write such entries too.
        "zip -fz- - one.db | cat >out",
        "zip -0 - one.db | cat >out",
        "zip -fz - one.db | cat >out",
        "zip -0 -fd -fz out.zip one.db",
        "cat one.db | zip | cat >out",
        "mkdir d/__MACOSX; echo fork >d/__MACOSX/._one.db; head -c 3M /dev/urandom >d/noise; \
         zip -r out.zip d one.db one.db.uid; echo nightly | zip -z out.zip",
        "gzip -c one.db >d/one.gz; zip -r out.zip d",
        "tar cf out one.db",
        "tar c --format=pax one.db.uid one.db | zstd >out",
        "cp one.db d; tar czf d/manifests.tar.gz one.db.uid; ln -s one.db d/latest; tar czf out d",
    ] {
        last = Some(unpack(&pack(&folder, script), script));
        // A zip archive is read with ranges. The other formats are one stream.
        if script.contains("out.zip") || script.contains("tar czf") {
            fs::copy(folder.0.join("out"), store.store.file("out")).unwrap();
            unpack(&store.at("out"), script);
        }
    }
    check(last.unwrap(), KEYS, written).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_packed_file_that_cannot_be_restored_is_refused_with_its_cause() {
    let (folder, _) = saved().await;
    for (script, why) in [
        ("gzip -c one.db | head -c -300 >out", "cut short: its gzip data"),
        ("gzip -c one.db | head -c -1 >out", "cut short: its gzip data"),
        ("zstd -c one.db | head -c -300 >out", "cut short: its zstd data"),
        ("zip - one.db | head -c -300 >out", "cut short: its zip data"),
        ("tar c one.db | head -c -20000 >out", "cut short: its tar data"),
        ("tar cz one.db | head -c -1 >out", "cut short: its gzip data"),
        ("head -c -4128 one.db | gzip >out", "it was cut short"),
        ("(gzip -c one.db | head -c -8; echo 1234567) >out", "its gzip data is damaged"),
        ("(zstd -c one.db | head -c -4; echo 123) >out", "its zstd data is damaged"),
        ("zip -0 - one.db | LC_ALL=C sed s/xxxx/xxxy/ >out", "its zip data is damaged"),
        ("cp one.db d; truncate -s +1M d/one.db; tar cS --format=pax d/one.db >out", "sparse pax format"),
        ("xz -c one.db >out", "packed with xz"),
        ("tar cj one.db >out", "packed with bzip2"),
        ("zip -Z bzip2 out.zip one.db", "one.db: it is packed with BZIP2"),
        ("zip -P secret out.zip one.db", "one.db: it is encrypted"),
        ("zip - one.db | gzip >out", "zip within another format"),
        ("zip out.zip one.db.uid", "no snapshot (one.db.uid: it is not an etcd database)"),
        ("gzip </dev/null >out", "its gzip data is empty"),
        ("cp one.db d/b.db; zip out.zip one.db d/b.db", "more than one snapshot: one.db and d/b.db"),
        ("cp one.db d/b.db; tar czf out one.db d/b.db", "more than one snapshot: one.db and d/b.db"),
    ] {
        let refused = restored(&pack(&folder, script)).err().expect(script);
        assert!(refused.contains("out cannot be restored") && refused.contains(why), "{script}: {refused}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_whose_unpacked_size_does_not_fit_is_refused_before_it_fills_the_volume() {
    let (folder, server) = (Folder::new(), Server::seed(version("3.6"), &[]).await);
    fill_with(&server, 5, 1 << 20).await;
    save(&server, &volume(&folder.0, ""), "one", "uid-1").unwrap();
    let size = fs::metadata(folder.0.join("one.db")).unwrap().len().div_ceil(1 << 20);
    let small = r#"unshare -rm sh -c 'mount -t tmpfs -o size=2m none "$DATA" && exec "$@"' -"#;
    for script in ["gzip -c one.db >out", "cat one.db | zstd >out", "zip out.zip one.db"] {
        let refused = restored(&pack(&folder, script).with("UNDER", small)).err().expect(script);
        let why = format!("out, {size} MiB: the volume at");
        assert!(refused.contains("unpacked size") && refused.contains(&why), "{script}: {refused}");
        assert!(refused.contains("has 2 MiB free"), "{script}: {refused}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_members_database_is_restored_only_on_request_and_only_if_it_is_consistent() {
    for minor in ["3.5", "3.6", "3.7"] {
        let (folder, mut server) = (Folder::new(), Server::seed(version(minor), &[]).await);
        let written = fill(&server, KEYS).await;
        // A snapshot makes etcd commit its last writes to the file.
        save(&server, &volume(&folder.0, ""), "one", "uid-1").unwrap();
        server.kill();
        shell(&folder.0, &format!("cp -r {}/member .", server.data().display()));
        let allowed = |place: Place| Place { allow_missing_hash: true, ..place };
        let member = Server::new(version(minor), "b", &[]);
        let refused = restore(&member, version(minor), &volume(&folder.0, "member/snap/db")).unwrap_err();
        assert!(refused.contains("allowMissingHash: true"), "{refused}");
        for (script, why) in [
            ("head -c 16384 member/snap/db >out", "it was cut short"),
            (
                "(head -c 8192 member/snap/db; tail -c +8193 member/snap/db | tr -c '' '\\0') >out",
                "fails the check",
            ),
            ("LC_ALL=C sed s/xxxx/xxxy/ one.db >out", "does not match the hash"),
        ] {
            let refused = restore(&member, version(minor), &allowed(pack(&folder, script))).unwrap_err();
            assert!(refused.contains(why), "{minor}, {script}: {refused}");
        }
        let place = match minor {
            "3.6" => pack(&folder, "tar czf out member/snap"),
            _ => volume(&folder.0, "member/snap/db"),
        };
        restore(&member, version(minor), &allowed(place)).unwrap();
        check(member, KEYS, written).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn etcdutl_and_etcd_are_found_in_path() {
    let (folder, _) = saved().await;
    let path = format!("/no/such/folder:{}", binary(version("3.6")).parent().unwrap().display());
    let place = volume(&folder.0, "").with_all(&[("ETCDUTL_PATH", ""), ("ETCD_PATH", ""), ("PATH", &path)]);
    verify("3.6", &place, "one", |_| {}).unwrap();
}
