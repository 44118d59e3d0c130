//! Snapshots in a real object store, plain and with TLS by a CA of its own.

use std::fs;

use etcd_operator_task::variables::{AWS_KEY_ID, AWS_SECRET_KEY, STORE_CA};
use etcd_operator_testbed::ObjectStore;

use super::{
    server::{Server, version},
    support::{Folder, Place, bucket, check, delete, fill_with, restore, save},
};

/// An object store, and how the agent is told of it.
pub(crate) struct Store {
    pub(crate) store: ObjectStore,
    /// In PEM. Empty without TLS.
    pub(crate) ca: String,
    _folder: Folder,
}

/// The bucket of the testbed's store at this URL, with its keys.
pub(crate) fn signed(endpoint: &str) -> Place {
    bucket(endpoint, ObjectStore::BUCKET)
        .with(AWS_KEY_ID, ObjectStore::KEY)
        .with(AWS_SECRET_KEY, ObjectStore::SECRET)
}

impl Store {
    pub(crate) async fn start(tls: bool) -> Self {
        let folder = Folder::new();
        let mut ca = String::new();
        let (certificate, key) = (folder.0.join("crt"), folder.0.join("key"));
        if tls {
            // Its own CA, as `openssl req -x509` makes it.
            let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
            params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
            let pair = rcgen::KeyPair::generate().unwrap();
            ca = params.self_signed(&pair).unwrap().pem();
            fs::write(&certificate, &ca).unwrap();
            fs::write(&key, pair.serialize_pem()).unwrap();
        }
        let files = tls.then_some((&*certificate, &*key));
        let store = ObjectStore::start([127, 0, 0, 1].into(), &folder.0, files).await.unwrap();
        Self { store, ca, _folder: folder }
    }

    pub(crate) fn at(&self, key: &str) -> Place {
        signed(&self.store.endpoint()).at(key).with(STORE_CA, &self.ca)
    }
}

async fn there_and_back(tls: bool) {
    let store = Store::start(tls).await;
    let server = Server::seed(version("3.6"), &["--quota-backend-bytes=100000000"]).await;
    // More than a part of an upload.
    let written = fill_with(&server, 120, 100_000).await;
    let said = save(&server, &store.at("prod/db"), "one", "uid-1").unwrap();
    assert!(said.starts_with("snapshot uploaded: uri=\"s3://backups/prod/db/one.db\" size="), "{said}");
    let content = fs::read(store.store.file("prod/db/one.db")).unwrap();
    assert!(content.len() > 8 << 20, "it was sent in one part");
    assert_eq!(save(&server, &store.at("prod/db/"), "one", "uid-1").unwrap(), said, "its answer was lost");
    let refused = save(&server, &store.at("prod/db"), "one", "uid-2").unwrap_err();
    assert!(refused.contains("does not belong to this EtcdSnapshot"), "{refused}");
    assert!(refused.contains("Give each cluster its own folder"), "{refused}");
    assert!(fs::read(store.store.file("prod/db/one.db")).unwrap() == content, "it was replaced");
    let restored = Server::new(version("3.6"), "b", &[]);
    restore(&restored, version("3.6"), &store.at("prod/db/one.db")).unwrap();
    check(restored, 120, written).await;

    let gone = |name, uid, newest| delete(&store.at("prod/db"), name, uid, newest);
    save(&server, &store.at("prod/db"), "two", "uid-2").unwrap();
    assert!(gone("one", "uid-1", "three").unwrap_err().contains("prod/db/three.db, is missing"));
    assert!(gone("one", "uid-2", "two").unwrap_err().contains("does not belong"));
    assert!(store.store.file("prod/db/one.db").exists());
    gone("one", "uid-1", "two").unwrap();
    assert!(!store.store.file("prod/db/one.db").exists() && store.store.file("prod/db/two.db").exists());
    gone("one", "uid-1", "two").unwrap();

    let wrong = store.at("").with(AWS_SECRET_KEY, "guessed");
    let failed = save(&server, &wrong, "two", "uid-3").unwrap_err();
    assert!(failed.contains("s3://backups/two.db") && !failed.contains("guessed"), "{failed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_goes_to_an_object_store_and_back_and_replaces_nothing() {
    there_and_back(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_with_tls_by_a_private_ca() {
    there_and_back(true).await;
}
