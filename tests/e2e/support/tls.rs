//! mTLS for the clusters of a test. [`on`] enables it, and `ETCD_OPERATOR_TEST_TLS=1` enables it for every test.
//! `ETCD_OPERATOR_TEST_AUTH=1` adds authentication. nextest runs each test in its own process, so the setting applies to all
//! clusters and clients of one test.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use etcd_client::{Certificate, ConnectOptions, Identity, TlsOptions};
use etcd_operator_api::EtcdCluster;
use etcd_operator_api::names::Scheme;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};

use super::certificates::{Ca, Pair};
use super::{LIMIT, Scene};

/// The authorities of a test, and its clients' certificate.
pub struct Tls {
    pub old: Ca,
    pub new: Ca,
    /// The folder with the clients' certificate and key.
    files: PathBuf,
    /// What clients trust.
    trusts: String,
    /// A name that every member's certificate has: clients dial addresses.
    host: String,
}

static TLS: OnceLock<Option<Tls>> = OnceLock::new();

/// Turns it on for this test.
pub fn on() -> &'static Tls {
    TLS.get_or_init(|| Some(Tls::new())).as_ref().expect("the first word decides")
}

static SUSPENDED: AtomicBool = AtomicBool::new(false);

/// Clusters and clients that begin from now on are plain although it is on, or have TLS again.
pub fn suspend(suspended: bool) {
    SUSPENDED.store(suspended, Ordering::Relaxed);
}

/// What this test has, if it is on.
fn tls() -> Option<&'static Tls> {
    if SUSPENDED.load(Ordering::Relaxed) {
        return None;
    }
    let asked = || with_auth() || std::env::var_os("ETCD_OPERATOR_TEST_TLS").is_some();
    TLS.get_or_init(|| asked().then(Tls::new)).as_ref()
}

/// Whether every cluster has authentication. The operator then logs in with a password. The test's clients are root by the
/// common name of their certificate.
pub fn with_auth() -> bool {
    std::env::var_os("ETCD_OPERATOR_TEST_AUTH").is_some()
}

/// What the URLs of members begin with.
pub fn scheme() -> Scheme {
    if tls().is_some() { Scheme::Https } else { Scheme::Http }
}

impl Tls {
    fn new() -> Self {
        let (old, new) = (Ca::new("old"), Ca::new("new"));
        let user = if with_auth() { "root" } else { "anyone" };
        let (client, trusts) = (old.sign_for(user, &[]), old.pem() + &new.pem());
        Self::with(old, new, client, trusts, "any.db.ns.svc".to_owned())
    }

    fn with(old: Ca, new: Ca, client: Pair, trusts: String, host: String) -> Self {
        let files = std::env::temp_dir().join(format!("etcd-operator-test-tls-{}", std::process::id()));
        std::fs::create_dir_all(&files).unwrap();
        let tls = Self { old, new, files, trusts, host };
        tls.present(&client);
        tls
    }

    /// Sets the certificate that clients present from their next connection on.
    pub fn present(&self, client: &Pair) {
        std::fs::write(self.files.join("tls.crt"), &client.certificate).unwrap();
        std::fs::write(self.files.join("tls.key"), &client.key).unwrap();
    }
}

/// Turns it on with what the operator has signed for clients of the cluster `name`, once it has.
pub async fn signed(scene: &Scene, name: &str) {
    from_secret(scene, name, &format!("{name}-operator-client-signed"), "").await;
}

/// The certificate and the authorities in a Secret, once it has them.
pub async fn read(scene: &Scene, secret: &str) -> (Pair, String) {
    let is_whole = |found: &Secret| {
        let has = |key: &str| found.data.as_ref().is_some_and(|data| data.contains_key(key));
        has("tls.crt") && has("tls.key") && has("ca.crt")
    };
    let found = scene.wait_within(secret, &format!("Secret {secret}"), LIMIT, is_whole).await.data.unwrap();
    let text = |key: &str| String::from_utf8(found[key].0.clone()).unwrap();
    (Pair { certificate: text("tls.crt"), key: text("tls.key") }, text("ca.crt"))
}

/// Turns it on with this Secret for clients of the cluster `name`. They trust the authorities in `more` too.
pub async fn from_secret(scene: &Scene, name: &str, secret: &str, more: &str) {
    let (client, trusts) = read(scene, secret).await;
    let host = format!("any.{name}.{}.svc", scene.namespace.name());
    let tls = Tls::with(Ca::new("unused"), Ca::new("unused"), client, trusts + more, host);
    assert!(TLS.set(Some(tls)).is_ok(), "the first word decides");
}

/// Once it is set, the test's clients log in as root.
pub static PASSWORD: OnceLock<&str> = OnceLock::new();

/// A client's options, with its certificate and password if it needs them.
pub fn options(mut options: ConnectOptions) -> ConnectOptions {
    if let Some(password) = PASSWORD.get() {
        options = options.with_user("root", *password);
    }
    let Some(tls) = tls() else { return options };
    let file = |name: &str| std::fs::read(tls.files.join(name)).unwrap();
    options.with_tls(
        TlsOptions::new()
            // Any member: the certificate is a wildcard, and clients dial addresses.
            .domain_name(&tls.host)
            .ca_certificate(Certificate::from_pem(&tls.trusts))
            .identity(Identity::from_pem(file("tls.crt"), file("tls.key"))),
    )
}

/// The same for etcdctl, which cannot be told a name for an address.
pub fn etcdctl() -> Vec<String> {
    let user = Vec::from_iter(PASSWORD.get().map(|password| format!("--user=root:{password}")));
    let Some(tls) = tls() else { return user };
    let file = |name: &str| tls.files.join(name).display().to_string();
    let (certificate, key) = (file("tls.crt"), file("tls.key"));
    [user, vec!["--insecure-skip-tls-verify".into(), format!("--cert={certificate}"), format!("--key={key}")]]
        .concat()
}

/// The Secrets that a cluster names once it has TLS.
pub const SERVER: &str = "server";
pub const OPERATOR: &str = "operator";
pub const PEER: &str = "peer";
/// The Secret with the password of root, for all clusters of a test.
const ROOT: &str = "root-password";

/// `spec.tls` for the Secrets that [`issue`] makes.
pub fn own_secrets(cluster: &str) -> Value {
    let secret = |name: &str| json!({"name": format!("{cluster}-{name}")});
    json!({"client": {"serverSecretRef": secret(SERVER), "operatorClientSecretRef": secret(OPERATOR)},
        "peer": {"secretRef": secret(PEER)}})
}

/// The cluster with mutual TLS on both ports, if it is on.
pub fn spoken_by(cluster: &EtcdCluster) -> EtcdCluster {
    let mut cluster = cluster.clone();
    if tls().is_some() && cluster.spec.tls.is_none() {
        cluster.spec.tls = serde_json::from_value(own_secrets(&cluster.name_any())).unwrap();
    }
    if with_auth() && cluster.spec.auth.is_none() {
        let auth = json!({"enabled": true, "rootCredentialsSecretRef": {"name": ROOT}});
        cluster.spec.auth = serde_json::from_value(auth).unwrap();
    }
    cluster
}

/// Makes or replaces the Secrets of the cluster `name`, signed by this authority, which is the only one that they trust.
pub async fn issue(scene: &Scene, name: &str, ca: &Ca) {
    let members = format!("*.{name}.{}.svc", scene.namespace.name());
    let long = format!("{members}.cluster.local");
    let service = format!("{name}-client.{}.svc", scene.namespace.name());
    // The peers' first: the client port then shares one of their three rollouts.
    for (secret, names) in [
        (PEER, vec![&*members, &*long]),
        (SERVER, vec![&*members, &*service, "*.db.ns.svc"]),
        (OPERATOR, vec![]),
    ] {
        let pair = ca.sign(&names);
        let data = [("tls.crt", pair.certificate), ("tls.key", pair.key), ("ca.crt", ca.pem())];
        let data: BTreeMap<_, _> =
            data.into_iter().map(|(key, text)| (key, ByteString(text.into_bytes()))).collect();
        let object = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": format!("{name}-{secret}")},
            "type": "kubernetes.io/tls", "data": data});
        let params = PatchParams::apply("test").force();
        scene
            .api::<Secret>()
            .patch(&format!("{name}-{secret}"), &params, &Patch::Apply(object))
            .await
            .unwrap();
    }
}

/// The Secrets of a cluster that is about to be created, if it is on.
pub async fn issue_first(scene: &Scene, cluster: &EtcdCluster) {
    if let Some(tls) = tls() {
        issue(scene, &cluster.name_any(), &tls.old).await;
    }
    if with_auth() {
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": ROOT},
            "type": "kubernetes.io/basic-auth", "stringData": {"username": "root", "password": "any-passw0rd"}});
        scene.api::<Secret>().patch(ROOT, &PatchParams::apply("test"), &Patch::Apply(secret)).await.unwrap();
    }
}
