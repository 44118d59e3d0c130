//! Settings as people type them, HTTP proxies, and stores and volumes that cannot "create only if absent".

use std::fs;

use etcd_operator_task::{
    Trust,
    variables::{AWS_KEY_ID, AWS_SECRET_KEY, AWS_SESSION_TOKEN, STORE_CA},
};
use etcd_operator_testbed::ObjectStore;

use super::{
    bucket::Store,
    front::Front,
    server::{Server, version},
    support::{Folder, delete, restores, save, volume},
};

#[tokio::test(flavor = "multi_thread")]
async fn secrets_endpoints_and_buckets_work_as_people_type_them() {
    let (plain, tls) = (Store::start(false).await, Store::start(true).await);
    let server = Server::seed(version("3.6"), &[]).await;
    let [usual, secure] = [&plain, &tls].map(|store| store.at("").with_s3(|s3| s3.force_path_style = false));
    let (id, secret, port) = (AWS_KEY_ID, AWS_SECRET_KEY, plain.store.address().port());
    let in_bucket = |name: &str| usual.with_s3(|s3| s3.bucket = name.into());
    let in_region = usual.with_s3(|s3| s3.region = Some(" us-east-1\n".into()));
    let mut cases = vec![
        (
            &plain,
            usual.with_all(&[
                (id, "key\n"),
                (secret, "secret\n"),
                (AWS_SESSION_TOKEN, "\n"),
                (STORE_CA, "\n"),
            ]),
        ),
        (&plain, in_region.with_all(&[(id, "\u{feff}key\r\n"), (secret, " secret \r\n")])),
        (&tls, secure.with(STORE_CA, &format!("\n  {}", tls.ca.replace('\n', " \r\n  ")))),
        (&plain, usual.clone()),
        (&plain, usual.with_endpoint(&format!(" HTTP://LocalHost:{port}//\n"))),
        (&tls, secure.with_endpoint(&tls.store.address().to_string())),
        (&plain, in_bucket(" backups\n")),
        (&plain, in_bucket("s3://backups/")),
        (&plain, in_bucket("Backups")),
    ];
    if std::path::Path::new("/proc/net/if_inet6").exists() {
        cases.push((&plain, usual.with_endpoint(&format!("http://[::ffff:127.0.0.1]:{port}"))));
    }
    for (n, (store, place)) in cases.into_iter().enumerate() {
        let said =
            save(&server, &place, &n.to_string(), "uid-1").unwrap_or_else(|why| panic!("{place:?}: {why}"));
        assert!(said.contains(&format!("uri=\"s3://backups/{n}.db\"")), "{said}");
        assert!(store.store.file(&format!("{n}.db")).exists(), "{place:?}");
        delete(&place, &n.to_string(), "uid-1", "").unwrap();
        assert!(!store.store.file(&format!("{n}.db")).exists(), "{place:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_private_ca_is_trusted_from_its_file_and_verification_can_be_skipped() {
    let (store, folder) = (Store::start(true).await, Folder::new());
    let place = store.at("").with(STORE_CA, "");
    let reach = |trust| delete(&place.with_s3(|s3| s3.trust = trust), "one", "uid-1", "");
    let file = folder.0.join("ca.crt");
    let from_file = || reach(Trust::CaFile(file.clone()));
    assert!(from_file().unwrap_err().contains("s3.caSecretRef names does not exist"));
    fs::write(&file, "0\u{82}").unwrap();
    assert!(from_file().unwrap_err().contains("no certificate in PEM"));
    let other = etcd_operator_test_support::certificates::Ca::new("other").pem();
    fs::write(&file, &other).unwrap();
    assert!(from_file().unwrap_err().contains("no trusted CA"));
    // Larger than a variable may be, as a system's bundle is, and cut off.
    let bundle = format!("\u{feff}{}{}{}", other.repeat(400), store.ca, &other[..100]);
    fs::write(&file, bundle.replace('\n', "\r\n")).unwrap();
    from_file().unwrap();
    reach(Trust::AnyCertificate).unwrap();
    assert!(reach(Trust::Usual).unwrap_err().contains("no trusted CA"));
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
        let said = restores(&store.at(key).with_endpoint(&aws.url)).unwrap();
        assert!(said.contains(&format!("s3://backups/{key} is restored")), "{said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_that_cannot_work_is_named_and_no_secret_is_shown() {
    let store = Store::start(false).await;
    let (address, long) = (store.store.address(), "ü".repeat(12_000));
    let place = store.at("");
    let in_bucket = |name: &str| place.with_s3(|s3| s3.bucket = name.into());
    for (wrong, why) in [
        (place.with(AWS_KEY_ID, "key\nhunter2"), "AWS_ACCESS_KEY_ID is not one line"),
        (place.with(AWS_SESSION_TOKEN, "a\rhunter2"), "AWS_SESSION_TOKEN is not one line"),
        (place.with(AWS_SECRET_KEY, "\n"), "AWS_SECRET_ACCESS_KEY is empty"),
        (place.with(STORE_CA, "-----BEGIN CERTIFICATE-----\n!\n"), "ca.crt in the credentials Secret"),
        (place.with_s3(|s3| s3.region = Some("us\neast".into())), "s3.region"),
        (place.with_endpoint("http://"), "s3.endpoint"),
        (place.with_endpoint(" "), "s3.endpoint"),
        (place.with_endpoint("http://me:hunter2@127.0.0.1:99999"), "invalid port"),
        (place.with_endpoint("http://[::1"), "invalid IPv6"),
        (place.with_endpoint(&format!("http://{address}/?a=b")), "has a query"),
        (place.with_endpoint(&format!("ftp://{address}")), "another scheme"),
        (place.with_endpoint("s3://backups"), "names the bucket"),
        (place.with_endpoint(&address.to_string()), "begin s3.endpoint with http://"),
        (in_bucket("my backups"), "s3.bucket"),
        (in_bucket(".."), "s3.bucket"),
        (in_bucket("https://backups"), "s3.bucket"),
        (place.at("a/../../b"), "must not have \"..\""),
        (place.at("s3://other/a"), "names the bucket \"other\""),
        (place.at(&long), "too long"),
        (
            place.with("HTTPS_PROXY", "socks5://me:hunter2@127.0.0.1"),
            "HTTPS_PROXY is not the URL of an HTTP proxy",
        ),
    ] {
        let said = delete(&wrong, "one", "uid-1", "").unwrap_err();
        assert!(
            said.contains(why) && !said.contains("hunter2") && !said.contains("crashed"),
            "{why}: {said}"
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
            save(&server, &store.at("").with_all(changes), &n.to_string(), "uid-1").unwrap();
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
        let place = store.at("").with_endpoint(&front.url);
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
    let place = volume(&folder.0, "prod").with("UNDER", &under);
    let first = save(&server, &place, "one", "uid-1").unwrap();
    let calls = fs::read_to_string(log).unwrap();
    assert!(calls.contains("EINVAL (Invalid argument) (INJECTED)"), "renameat2 was not refused");
    assert_eq!(fs::read_dir(folder.0.join("prod")).unwrap().count(), 3);
    assert_eq!(save(&server, &place, "one", "uid-1").unwrap(), first);
    assert!(save(&server, &place, "one", "uid-2").unwrap_err().contains("does not belong"));
    restores(&volume(&folder.0, "prod/one.db")).unwrap();
}
