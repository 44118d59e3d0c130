//! Settings as people type them, HTTP proxies, and stores and volumes that cannot "create only if absent".

use std::fs;

use etcd_operator_testbed::ObjectStore;

use super::{
    bucket::Store,
    front::Front,
    server::{Server, version},
    support::{Folder, changed, delete, restores, save, volume, with},
};

#[tokio::test(flavor = "multi_thread")]
async fn secrets_endpoints_and_buckets_work_as_people_type_them() {
    let (plain, tls) = (Store::start(false).await, Store::start(true).await);
    let server = Server::seed(version("3.6"), &[]).await;
    let ca = &tls.at("").into_iter().find(|(name, _)| *name == "S3_CA").unwrap().1;
    let (id, secret) = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY");
    let cases: [(&Store, &[(&str, &str)]); 10] = [
        (&plain, &[(id, "key\n"), (secret, "secret\n"), ("AWS_SESSION_TOKEN", "\n"), ("S3_CA", "\n")]),
        (&plain, &[(id, "\u{feff}key\r\n"), (secret, " secret \r\n"), ("S3_REGION", " us-east-1\n")]),
        (&tls, &[("S3_CA", &format!("\n  {}", ca.replace('\n', " \r\n  ")))]),
        (&plain, &[]),
        (&plain, &[("S3_ENDPOINT", &format!(" HTTP://LocalHost:{}//\n", plain.store.address().port()))]),
        (&plain, &[("S3_ENDPOINT", &format!("http://[::ffff:127.0.0.1]:{}", plain.store.address().port()))]),
        (&tls, &[("S3_ENDPOINT", &tls.store.address().to_string())]),
        (&plain, &[("S3_BUCKET", " backups\n")]),
        (&plain, &[("S3_BUCKET", "s3://backups/")]),
        (&plain, &[("S3_BUCKET", "Backups")]),
    ];
    for (n, (store, changes)) in cases.into_iter().enumerate() {
        let has_ipv6 = std::path::Path::new("/proc/net/if_inet6").exists();
        if !has_ipv6 && changes.iter().any(|(_, value)| value.contains('[')) {
            continue;
        }
        let place = changed(with(store.at(""), "S3_FORCE_PATH_STYLE", "false"), changes);
        let said =
            save(&server, &place, &n.to_string(), "uid-1").unwrap_or_else(|why| panic!("{changes:?}: {why}"));
        assert!(said.contains(&format!("uri=\"s3://backups/{n}.db\"")), "{said}");
        assert!(store.store.file(&format!("{n}.db")).exists(), "{changes:?}");
        delete(&place, &n.to_string(), "uid-1", "").unwrap();
        assert!(!store.store.file(&format!("{n}.db")).exists(), "{changes:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_private_ca_is_trusted_from_its_file_and_verification_can_be_skipped() {
    let (store, folder) = (Store::start(true).await, Folder::new());
    let (ca, place): (Vec<_>, Vec<_>) = store.at("").into_iter().partition(|(name, _)| *name == "S3_CA");
    let reach = |name, value: &str| delete(&with(place.clone(), name, value), "one", "uid-1", "");
    let file = folder.0.join("ca.crt");
    let from_file = || reach("S3_CA_FILE", file.to_str().unwrap());
    assert!(from_file().unwrap_err().contains("s3.caSecretRef names does not exist"));
    fs::write(&file, "0\u{82}").unwrap();
    assert!(from_file().unwrap_err().contains("no certificate in PEM"));
    let other = etcd_operator_test_support::certificates::Ca::new("other").pem();
    fs::write(&file, &other).unwrap();
    assert!(from_file().unwrap_err().contains("no trusted CA"));
    // Larger than a variable may be, as a system's bundle is, and cut off.
    let bundle = format!("\u{feff}{}{}{}", other.repeat(400), ca[0].1, &other[..100]);
    fs::write(&file, bundle.replace('\n', "\r\n")).unwrap();
    from_file().unwrap();
    reach("S3_INSECURE_SKIP_TLS_VERIFY", "true").unwrap();
    assert!(reach("S3_INSECURE_SKIP_TLS_VERIFY", "false").unwrap_err().contains("no trusted CA"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_is_restored_by_the_key_in_its_uri_and_by_the_key_that_was_typed() {
    let store = Store::start(false).await;
    let server = Server::seed(version("3.6"), &[]).await;
    for (typed, stored) in [
        // Cozystack's.
        ("tenant-a/etcd/", "tenant-a/etcd"),
        ("/a//b/", "a/b"),
        ("./c\n", "c"),
        ("s3://backups/d/", "d"),
        (" e f+g%20h/ü?#&=~* /", " e f+g%20h/ü?#&=~* "),
    ] {
        let said = save(&server, &store.at(typed), "one", "uid-1").unwrap();
        let key = format!("{stored}/one.db");
        assert!(said.contains(&format!("uri=\"s3://backups/{key}\"")), "{said}");
        assert!(store.store.file(&key).exists(), "{typed:?}");
        restores(&store.at(&key)).unwrap();
        restores(&store.at(&format!("{}/one.db\n", typed.trim_end()))).unwrap();
    }

    // AWS keeps every slash of a key, and the Go operator sends them. The testbed's store has files, and cannot.
    let content = fs::read(store.store.file("c/one.db")).unwrap();
    let aws = Front::start(store.store.address(), move |head| {
        let stored = [" /backups//prod/one.db ", " /backups/a//b%20c/one.db ", " /backups//one.db "];
        Some(if stored.iter().any(|path| head.contains(path)) {
            (200, content.clone())
        } else {
            (404, vec![])
        })
    })
    .await;
    for key in ["/prod/one.db", "a//b c/one.db", "/one.db"] {
        let said = restores(&with(store.at(key), "S3_ENDPOINT", &aws.url)).unwrap();
        assert!(said.contains(&format!("s3://backups/{key} is restored")), "{said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_that_cannot_work_is_named_and_no_secret_is_shown() {
    let store = Store::start(false).await;
    let (address, long) = (store.store.address(), "ü".repeat(12_000));
    for (name, value, why) in [
        ("AWS_ACCESS_KEY_ID", "key\nhunter2", "AWS_ACCESS_KEY_ID is not one line"),
        ("AWS_SESSION_TOKEN", "a\rhunter2", "AWS_SESSION_TOKEN is not one line"),
        ("AWS_SECRET_ACCESS_KEY", "\n", "AWS_SECRET_ACCESS_KEY is empty"),
        ("S3_CA", "-----BEGIN CERTIFICATE-----\n!\n", "ca.crt in the credentials Secret"),
        ("S3_REGION", "us\neast", "s3.region"),
        ("S3_ENDPOINT", "http://", "s3.endpoint"),
        ("S3_ENDPOINT", " ", "s3.endpoint"),
        ("S3_ENDPOINT", "http://me:hunter2@127.0.0.1:99999", "invalid port"),
        ("S3_ENDPOINT", "http://[::1", "invalid IPv6"),
        ("S3_ENDPOINT", &format!("http://{address}/?a=b"), "has a query"),
        ("S3_ENDPOINT", &format!("ftp://{address}"), "another scheme"),
        ("S3_ENDPOINT", "s3://backups", "names the bucket"),
        ("S3_ENDPOINT", &address.to_string(), "begin s3.endpoint with http://"),
        ("S3_BUCKET", "my backups", "s3.bucket"),
        ("S3_BUCKET", "..", "s3.bucket"),
        ("S3_BUCKET", "https://backups", "s3.bucket"),
        ("S3_KEY", "a/../../b", "must not have \"..\""),
        ("S3_KEY", "s3://other/a", "names the bucket \"other\""),
        ("S3_KEY", &long, "too long"),
        ("HTTPS_PROXY", "socks5://me:hunter2@127.0.0.1", "HTTPS_PROXY is not the URL of an HTTP proxy"),
    ] {
        let said = delete(&with(store.at(""), name, value), "one", "uid-1", "").unwrap_err();
        assert!(
            said.contains(why) && !said.contains("hunter2") && !said.contains("crashed"),
            "{name}: {said}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_store_is_reached_through_the_proxy_and_etcd_never() {
    let server = Server::seed(version("3.6"), &[]).await;
    for (tls, upper, lower) in [(false, "HTTP_PROXY", "http_proxy"), (true, "HTTPS_PROXY", "https_proxy")] {
        let store = Store::start(tls).await;
        let proxy = Front::start(store.store.address(), |_| None).await;
        let (url, address) = (proxy.url.as_str(), store.store.address().to_string());
        let other = if tls { "HTTP_PROXY" } else { "HTTPS_PROXY" };
        let login = format!("{}\n", url.replace("http://", "me:pw@"));
        let cases: [(&[(&str, &str)], bool); 5] = [
            (&[(upper, url), (other, url), ("NO_PROXY", "example.com")], true),
            (&[(upper, ""), (lower, &login)], true),
            (&[(other, url)], false),
            (&[(upper, url), ("NO_PROXY", "*")], false),
            (&[(lower, url), ("no_proxy", ".svc, 127.0.0.0/8")], false),
        ];
        for (n, (changes, used)) in cases.into_iter().enumerate() {
            save(&server, &changed(store.at(""), changes), &n.to_string(), "uid-1").unwrap();
            let seen = proxy.seen();
            assert_eq!(!seen.is_empty(), used, "{changes:?}");
            assert!(seen.iter().all(|head| head.contains(&address)), "{seen:?}");
            // The Base64 of me:pw.
            assert!(seen.iter().all(|head| head.contains("Basic bWU6cHc=") == (n == 1)), "{seen:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_without_conditional_writes_gets_the_snapshot_unless_the_name_was_taken_meanwhile() {
    let store = Store::start(false).await;
    let server = Server::seed(version("3.6"), &[]).await;
    for status in [501, 400] {
        let (name, taken) = (format!("one-{status}"), store.store.file(&format!("taken-{status}.db")));
        let file = taken.clone();
        let front = Front::start(store.store.address(), move |head| {
            let conditional = head.contains("if-none-match");
            if conditional && head.contains(&format!("/{}/taken", ObjectStore::BUCKET)) {
                fs::write(&file, "theirs").unwrap();
            }
            conditional.then(|| (status, b"<Error><Code>NotImplemented</Code></Error>".to_vec()))
        })
        .await;
        let place = with(store.at(""), "S3_ENDPOINT", &front.url);
        save(&server, &place, &name, "uid-1").unwrap();
        assert!(front.seen().iter().any(|head| head.contains("if-none-match")));
        restores(&store.at(&format!("{name}.db"))).unwrap();
        save(&server, &place, &format!("taken-{status}"), "uid-1").unwrap_err();
        assert_eq!(fs::read(taken).unwrap(), b"theirs");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_without_hard_links_and_renameat2_gets_the_snapshot() {
    let (folder, server) = (Folder::new(), Server::seed(version("3.6"), &[]).await);
    let log = folder.0.join("calls");
    // As a mount of a bucket answers.
    let under = format!(
        "strace -f -o {} -e inject=link,linkat,statfs:error=ENOSYS -e inject=renameat2:error=EINVAL",
        log.display()
    );
    let place = with(volume(&folder.0, "prod"), "UNDER", &under);
    let first = save(&server, &place, "one", "uid-1").unwrap();
    let calls = fs::read_to_string(log).unwrap();
    assert!(calls.contains("EINVAL (Invalid argument) (INJECTED)"), "renameat2 was not refused");
    assert_eq!(fs::read_dir(folder.0.join("prod")).unwrap().count(), 3);
    assert_eq!(save(&server, &place, "one", "uid-1").unwrap(), first);
    assert!(save(&server, &place, "one", "uid-2").unwrap_err().contains("does not belong"));
    restores(&volume(&folder.0, "prod/one.db")).unwrap();
}
