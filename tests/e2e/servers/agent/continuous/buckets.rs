//! Buckets as companies run them. Where the testbed's store lacks a feature, a server in front of it gives the answers of S3.

use std::{
    fs,
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Instant,
};

use etcd_operator_task::MountedCredentials;

use super::*;
use crate::agent::{
    bucket::Store,
    front::{ARCHIVED, Front},
    support::{fill_with, restores, shell},
};

/// The folder `prod` behind a server that refuses the requests for which `refuses` holds.
async fn behind(
    store: &Store,
    status: u16,
    body: &'static [u8],
    refuses: impl Fn(&str) -> bool + Send + Sync + 'static,
) -> Place {
    let front =
        Front::start(store.store.address(), move |head| refuses(head).then(|| (status, body.to_vec()))).await;
    store.at("prod").with_endpoint(&front.url)
}

/// Records the keys a to d in the segments 1 to 4, with the snapshot `1` after b.
async fn recorded(place: &Place) -> Server {
    let (server, mut recorder) = begin(place).await;
    for key in ["a", "b", "c", "d"] {
        recorder.reaches(put(&server, key, "1").await).await;
        if key == "b" {
            save_base(&server, place, "1");
        }
    }
    server
}

fn expire(place: &Place) -> Result<String, String> {
    super::expire(place, Some("1"), keep_from(3, &now()))
}

#[tokio::test(flavor = "multi_thread")]
async fn archived_objects_fail_only_the_targets_that_need_them() {
    let store = Store::start(false).await;
    let server = recorded(&store.at("prod")).await;
    let azure: &[u8] = b"<Error><Code>BlobArchived</Code></Error>";
    for (status, body, names) in [
        (403, ARCHIVED, &["0000 ", "0001 ", "0002 "][..]),
        (409, azure, &["0001 "]),
        (403, ARCHIVED, &["/0.db "]),
    ] {
        let place = behind(&store, status, body, |head| {
            head.starts_with("GET /backups/prod/") && names.iter().any(|name| head.contains(name))
        })
        .await;
        assert_eq!(keys_at(&place, "latest").await.unwrap(), "a b c d", "{names:?}");
        let refused = keys_at(&place, "2").await.unwrap_err();
        assert!(refused.contains("archive tier") && !refused.contains("credentials"), "{refused}");
        let report = Recorder::start(&[&server], &place).reaches(put(&server, "d", "2").await).await;
        assert_eq!(report.recorded.len(), 1);
    }
    let retired = b"<Error><Code>KMS.DisabledException</Code></Error>";
    let place = behind(&store, 400, retired, |head| head.contains("/0.db.json ")).await;
    assert_eq!(keys_at(&place, "latest").await.unwrap(), "a b c d");
    assert!(keys_at(&place, "2").await.unwrap_err().contains("0.db.json: its KMS key is disabled"));
    let place = behind(&store, 403, ARCHIVED, |head| {
        head.starts_with("GET /backups/prod/") && head.contains("0001 ")
    })
    .await;
    assert!(expire(&place).unwrap().contains("and 3 segments"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_clock_is_not_blamed_on_the_credentials() {
    let store = Store::start(false).await;
    let place = behind(&store, 403, b"<Error><Code>RequestTimeTooSkewed</Code></Error>", |_| true).await;
    let why = restores(&place.at("prod/0.db")).unwrap_err();
    assert!(why.contains("clocks") && !why.contains("credentials"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_for_one_file_restore_it_but_an_outage_of_its_entry_skips_no_check() {
    let (store, server) = (Store::start(false).await, Server::seed(version("3.6"), &[]).await);
    save_base(&server, &store.at("prod"), "0");
    let file = |place: Place| place.at("prod/0.db").served_with(ClientTlsMode::None);
    let is_other = |head: &str| !head.contains("/0.db ");
    let place = behind(&store, 403, b"<Error><Code>AccessDenied</Code></Error>", is_other).await;
    restores(&file(place)).unwrap();
    let place = behind(&store, 400, b"<Error><Code>RequestTimeout</Code></Error>", is_other).await;
    assert!(restores(&file(place)).unwrap_err().contains("0.db.json"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_versioned_bucket_with_object_lock_takes_every_upload() {
    let store = Store::start(false).await;
    let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
        <Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>";
    let curl = "curl -sS --fail-with-body --noproxy '*' --aws-sigv4 aws:amz:us-east-1:s3 -u key:secret -X PUT -H x-amz-content-sha256:UNSIGNED-PAYLOAD";
    let (url, md5) = (store.store.endpoint(), format!("$(printf '{lock}' | openssl md5 -binary | base64)"));
    shell(Path::new("/"), &format!("{curl} {url}/locked -H x-amz-bucket-object-lock-enabled:true >&2"));
    shell(
        Path::new("/"),
        &format!("{curl} '{url}/locked?object-lock=' -H content-md5:{md5} -d '{lock}' >&2"),
    );
    // The header must be among the signed ones.
    let lacks = |head: &str| head.starts_with("PUT") && !head.contains("content-md5;");
    let place = behind(&store, 400, b"<Error><Code>InvalidRequest</Code></Error>", lacks).await;
    let place = place.with_s3(|s3| s3.bucket = "locked".into());
    let server = recorded(&place).await;
    expire(&place).unwrap();
    assert_eq!(keys_at(&place, "latest").await.unwrap(), "a b c d");
    assert!(keys_at(&place, "2").await.unwrap_err().contains("does not have revision 2"));
    // More than one part.
    fill_with(&server, 100, 100_000).await;
    save_base(&server, &place, "2");
    assert_eq!(keys_at(&place, "latest").await.unwrap().split(' ').count(), 105);
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_that_may_not_delete_work_beside_a_lifecycle_rule() {
    let store = Store::start(false).await;
    let place =
        behind(&store, 403, b"<Error><Code>AccessDenied</Code></Error>", |head| head.starts_with("DELETE"))
            .await;
    let server = recorded(&place).await;
    assert!(expire(&place).unwrap_err().contains("s3:DeleteObject"));
    shell(&store.store.file("prod"), "rm 0.db catalog/0.* segments/*/*00[012]");
    expire(&place).unwrap();
    Recorder::start(&[&server], &place).reaches(put(&server, "e", "1").await).await;
    assert_eq!(keys_at(&place, "latest").await.unwrap(), "a b c d e");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_outlasts_throttling_and_ignores_foreign_objects() {
    let store = Store::start(false).await;
    recorded(&store.at("prod")).await;
    let folder = store.store.file("prod");
    shell(
        &folder,
        "touch $'Icon\\r' segments/.DS_Store; cd segments/*/; mkdir ../other; touch 20261230 000000000009.bak ../other/7; cp -r . $PWD.bak; cp -r . \"../Copy of ${PWD##*/}\"",
    );
    fs::write(folder.join("Thumbs.db"), b"\xd0\xcf\x11\xe0").unwrap();
    let since = Arc::new(Mutex::new(None));
    let throttles =
        move |_: &str| since.lock().unwrap().get_or_insert_with(Instant::now).elapsed().as_secs() < 10;
    let place = behind(&store, 503, b"<Error><Code>SlowDown</Code></Error>", throttles).await;
    assert_eq!(keys_at(&place, "latest").await.unwrap(), "a b c d");
    expire(&place).unwrap();
    shell(&folder, "ls segments/*/20261230 segments/other/7");
}

#[tokio::test(flavor = "multi_thread")]
async fn two_recorders_share_a_chain_only_if_the_store_refuses_a_taken_name() {
    for (ignored, chains) in [(None, "1"), (Some("if-none-match"), "2")] {
        let (store, is_down) = (Store::start(false).await, Arc::new(AtomicBool::new(false)));
        let down = is_down.clone();
        let refuses = move |head: &str| {
            (head.starts_with("PUT") && down.load(Ordering::Relaxed)).then(|| (403, vec![]))
        };
        let front = Front::without(ignored, store.store.address(), refuses).await;
        let place = store.at("prod").with_endpoint(&front.url);
        let (server, mut old) = begin(&place).await;
        is_down.store(true, Ordering::Relaxed);
        put(&server, "a", "1").await;
        let mut new = Recorder::start(&[&server], &place);
        for recorder in [&mut old, &mut new] {
            recorder.until("a segment waits", |report| report.problem.is_some()).await;
        }
        let last = put(&server, "b", "1").await;
        is_down.store(false, Ordering::Relaxed);
        old.reaches(last).await;
        new.reaches(last).await;
        old.kill().await;
        // Its next container knows its chain.
        new.kill().await;
        save_base(&server, &place, "1");
        new.reaches(put(&server, "c", "1").await).await;
        assert_eq!(shell(&store.store.file("prod"), "ls segments | wc -l").trim(), chains);
        assert_eq!(keys_at(&place, "2").await.unwrap(), "a");
        assert_eq!(keys_at(&place, "latest").await.unwrap(), "a b c");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recorder_takes_up_new_keys_without_a_restart_and_stores_what_has_waited() {
    let (store, mount) = (Store::start(false).await, Folder::new());
    let mounted =
        MountedCredentials { folder: mount.0.clone(), variables: vec![variables::AWS_SECRET_KEY.into()] };
    // As if the Secret were deleted, which must not end the keys in use.
    let (server, mut recorder) = begin_with(&store.at("prod"), |task| task.credentials = Some(mounted)).await;
    let process = recorder.process.id();
    let mount_key = |key: &str| {
        shell(
            &mount.0,
            &format!("mkdir {key}; printf {key} >{key}/AWS_SECRET_ACCESS_KEY; ln -sfn {key} ..data"),
        );
    };
    mount_key("revoked");
    let last = put(&server, "a", "1").await;
    recorder.until("the keys are refused", |report| report.problem.is_some()).await;
    mount_key(etcd_operator_testbed::ObjectStore::SECRET);
    let report = recorder.reaches(last).await;
    assert_eq!((recorder.process.id(), report.recorded.len()), (process, 1));
    assert_eq!(keys_at(&store.at("prod"), "latest").await.unwrap(), "a");
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_that_are_revoked_during_a_restore_make_no_backup_look_unusable() {
    let (store, is_revoked) = (Store::start(false).await, AtomicBool::new(false));
    recorded(&store.at("prod")).await;
    let refuses = move |head: &str| {
        is_revoked.fetch_or(head.contains("/1.db.json "), Ordering::Relaxed);
        is_revoked.load(Ordering::Relaxed)
    };
    let place = behind(&store, 403, b"<Error><Code>ExpiredToken</Code></Error>", refuses).await;
    let refused = keys_at(&place, "latest").await.unwrap_err();
    assert!(refused.contains("cannot list") && refused.contains("markers-v1"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_segment_that_the_store_keeps_holds_up_no_other() {
    let store = Store::start(false).await;
    let is_held = |head: &str| head.starts_with("DELETE") && head.contains("/000000000000 ");
    let place = behind(&store, 403, b"<Error><Code>AccessDenied</Code></Error>", is_held).await;
    recorded(&place).await;
    assert!(expire(&place).unwrap().contains("and 2 segments"));
    assert_eq!(keys_at(&place, "latest").await.unwrap(), "a b c d");
}
