//! Azure Blob Storage against Azurite, and Google Cloud Storage against fake-gcs-server.

use std::{
    net::SocketAddr,
    process::{Child, Command, Stdio},
    time::Duration,
};

use etcd_operator_e2e::tools::tool;
use etcd_operator_task::{
    Azure, Gcs, Store,
    variables::{AZURE_KEY, AZURE_TOKEN, GCS_ENDPOINT, GCS_KEY},
};
use etcd_operator_testbed::{eventually, reserve_port};
use serde_json::json;

use super::{
    continuous::{Recorder, put, read, restored, save_base},
    server::{Server, version},
    support::{Folder, Place, check, delete, fill_with, restore, save, shell},
};

/// The account of Azurite, with the key that its manual gives.
const ACCOUNT: (&str, &str) = (
    "devstoreaccount1",
    "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==",
);

struct Emulator(Child);

impl Emulator {
    async fn start(command: &mut Command, address: SocketAddr) -> Self {
        let process = command.stdout(Stdio::null()).spawn();
        let emulator = Self(process.unwrap_or_else(|error| panic!("{command:?}: {error}. Run hack/tools")));
        let listens =
            async || tokio::net::TcpStream::connect(address).await.map_err(|error| error.to_string());
        eventually("the emulator listens", Duration::from_secs(120), listens).await.unwrap();
        emulator
    }
}

impl Drop for Emulator {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

/// Everything that the agent does with a store. `uri` is that of the bucket.
async fn serves_as_a_store(store: &Place, uri: &str) {
    let (server, folder) = (Server::seed(version("3.6"), &[]).await, store.at("/prod//a b/"));
    // More than a part of an upload.
    let written = fill_with(&server, 100, 100_000).await;
    let said = save(&server, &folder, "one", "uid-1").unwrap();
    assert!(said.contains(&format!("uri=\"{uri}/prod/a b/one.db\"")), "{said}");
    assert_eq!(save(&server, &folder, "one", "uid-1").unwrap(), said, "its answer was lost");
    assert!(save(&server, &folder, "one", "uid-2").unwrap_err().contains("does not belong"));
    let member = Server::new(version("3.6"), "b", &[]);
    restore(&member, version("3.6"), &store.at("prod/a b/one.db")).unwrap();
    check(member, 100, written).await;

    let mut recorder = Recorder::start(&[&server], &folder);
    recorder.reaches(written.0).await;
    save_base(&server, &folder, "two");
    recorder.reaches(put(&server, "later", "1").await).await;
    let copy = restored(version("3.6"), &folder, "latest").await.unwrap();
    assert!(read(&copy.raw().await, 0).await.unwrap() == read(&server.raw().await, 0).await.unwrap());

    delete(&folder, "one", "uid-1", "two").unwrap();
    assert!(delete(&folder, "two", "two", "one").unwrap_err().contains("one.db, is missing"));
}

#[tokio::test(flavor = "multi_thread")]
async fn azure_takes_an_account_key_or_a_sas_token() {
    let (address, folder, azurite) = (reserve_port([127, 0, 0, 1]).unwrap(), Folder::new(), tool("azurite"));
    let mut command = Command::new("node");
    command.arg(azurite.join("node_modules/azurite/dist/src/blob/main.js")).current_dir(&folder.0);
    command.args(["--blobHost", "127.0.0.1", "--blobPort", &address.port().to_string()]);
    let _azurite =
        Emulator::start(command.args(["--disableTelemetry", "--inMemoryPersistence"]), address).await;
    let ((account, key), endpoint) = (ACCOUNT, format!("http://{address}/{}", ACCOUNT.0));
    // Azure's own SDK creates the container and signs the token.
    let script = format!(
        "const sdk = require('@azure/storage-blob');
        const container = new sdk.ContainerClient('{endpoint}/backups', new sdk.StorageSharedKeyCredential('{account}', '{key}'));
        const permissions = sdk.ContainerSASPermissions.parse('racwdl');
        container.create().then(() => container.generateSasUrl({{permissions, expiresOn: new Date(Date.now() + 36e5)}})).then(console.log);"
    );
    let made = Command::new("node").args(["-e", &script]).current_dir(&azurite).output().unwrap();
    let url = String::from_utf8_lossy(&made.stdout);
    let token = url.split_once('?').unwrap_or_else(|| panic!("{made:?}")).1;
    let container = |name: &str| {
        let (account, container, endpoint) = (account.into(), name.into(), Some(endpoint.clone()));
        Place::new(Store::Azure(Azure { account, container, endpoint, key: String::new() }))
    };
    let store = container("backups");
    serves_as_a_store(&store.with(AZURE_KEY, &format!("{key}\n")), "azure://devstoreaccount1/backups").await;

    let archive = |name: &str| {
        let script = format!(
            "const container = new (require('@azure/storage-blob').ContainerClient)('{}');
            (async () => {{ for await (const {{name}} of container.listBlobsFlat())
                if (name.endsWith('{name}')) await container.getBlobClient(name).setAccessTier('Archive'); }})();",
            url.trim()
        );
        assert!(Command::new("node").args(["-e", &script]).current_dir(&azurite).status().unwrap().success());
    };
    let folder = store.at("prod/a b").with(AZURE_KEY, key);
    archive("000000000000");
    restored(version("3.6"), &folder, "latest").await.unwrap();
    archive("two.db");
    let refused = restored(version("3.6"), &folder, "latest").await.err().unwrap();
    assert!(refused.contains("two.db: it is in an archive tier"), "{refused}");

    let server = Server::seed(version("3.6"), &[]).await;
    let by_token = store.with(AZURE_TOKEN, &format!("?{token}"));
    save_base(&server, &by_token, "three");
    restored(version("3.6"), &by_token, "latest").await.unwrap();
    let forged = store.with(AZURE_TOKEN, &token.replace("sig=", "sig=forged"));
    let refused = save(&server, &forged, "four", "uid-4").unwrap_err();
    assert!(refused.contains("Check the credentials") && !refused.contains("forged"), "{refused}");
    let missing = container("missing").with(AZURE_KEY, key).with_target(|target| target.allow_empty = true);
    let refused = restored(version("3.6"), &missing, "latest").await.err().unwrap();
    assert!(refused.contains("cannot list azure://"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn gcs_takes_the_key_of_a_service_account() {
    let address = reserve_port([127, 0, 0, 1]).unwrap();
    let _gcs = Emulator::start(Command::new(tool("fake-gcs")).arg(address.to_string()), address).await;
    let private = shell(&std::env::temp_dir(), "openssl genpkey -algorithm RSA 2>/dev/null");
    let key = json!({"type": "service_account", "private_key": private, "private_key_id": "1", "client_email": "a@example.com"});
    let store = Place::new(Store::Gcs(Gcs {
        bucket: "backups".into(),
        key: String::new(),
        has_workload_identity: false,
    }));
    let store =
        store.with(GCS_ENDPOINT, &format!("http://{address}")).with(GCS_KEY, &format!("\u{feff}{key:#}\r\n"));
    serves_as_a_store(&store, "gs://backups").await;
}
