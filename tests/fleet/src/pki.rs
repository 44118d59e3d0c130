//! The TLS Secrets of each cluster, as cert-manager writes them: a CA for clients, a CA for peers, and three certificates.
//! Each has a key of its own.

use std::collections::HashMap;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use etcd_operator_testbed::{Context as _, Error, Result};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::{SignedDuration, Timestamp, tz::TimeZone};
use kube::core::ObjectMeta;
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, CertifiedIssuer, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose, date_time_ymd,
};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use serde_json::{Value, json};
use tokio_rustls::TlsAcceptor;

use crate::keys::{Key, Primes};

/// The name of a cluster, and its namespace.
pub(crate) type Place = (String, String);

const KEYS_PER_CLUSTER: usize = 5;
/// cert-manager's default lifetime.
const DAYS: i64 = 90;

/// See the module.
pub(crate) struct Pki {
    /// The key for a serial number.
    keys: Box<dyn Fn(usize) -> Result<Key> + Send + Sync>,
    serial: AtomicUsize,
    servers: Mutex<HashMap<Place, ServerConfig>>,
}

type Ca = CertifiedIssuer<'static, KeyPair>;

/// `spec.tls` of the cluster with this name.
pub(crate) fn spec(name: &str) -> Value {
    let secret = |role: &str| json!({"name": secret_name(name, role)});
    json!({"client": {"serverSecretRef": secret("server"), "operatorClientSecretRef": secret("client")},
        "peer": {"secretRef": secret("peer")}})
}

fn secret_name(cluster: &str, role: &str) -> String {
    format!("{cluster}-etcd-{role}")
}

impl Pki {
    /// For so many clusters, with a cache in this directory.
    pub(crate) fn open(directory: &Path, clusters: usize) -> Result<Self> {
        let primes = Primes::open(directory, KEYS_PER_CLUSTER * clusters + 1)?;
        Ok(Self::of(move |serial| primes.key(serial)))
    }

    fn of(keys: impl Fn(usize) -> Result<Key> + Send + Sync + 'static) -> Self {
        Self { keys: Box::new(keys), serial: AtomicUsize::new(1), servers: Mutex::default() }
    }

    /// With ECDSA keys, which need no cache.
    #[cfg(test)]
    pub(crate) fn quick() -> Self {
        let key = |pair: KeyPair| Key { pem: pair.serialize_pem(), pair };
        Self::of(move |_| Ok(key(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())))
    }

    /// Issues the Secrets of a cluster: server, operator client, peer. Blocks for five signatures.
    pub(crate) fn issue(&self, place: &Place) -> Result<[Secret; 3]> {
        use ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
        let (name, namespace) = place;
        let domain = format!("{name}.{namespace}.svc");
        let peers = vec![format!("*.{domain}"), format!("*.{domain}.cluster.local"), domain];
        let clients = [format!("{name}-client.{namespace}.svc"), "localhost".to_owned()];
        let servers = [&peers[..], &clients].concat();
        let (ca, peer_ca) = (self.ca(&format!("{name}-ca"))?, self.ca(&format!("{name}-peer-ca"))?);
        let (server, certificate, key) =
            self.leaf(place, "server", &ca, servers, &[ServerAuth, ClientAuth])?;
        let config = server_config(&ca, &certificate, &key)?;
        self.servers.lock().unwrap_or_else(PoisonError::into_inner).insert(place.clone(), config);
        let (client, ..) = self.leaf(place, "client", &ca, Vec::new(), &[ClientAuth])?;
        let (peer, ..) = self.leaf(place, "peer", &peer_ca, peers, &[ServerAuth, ClientAuth])?;
        Ok([server, client, peer])
    }

    /// The TLS server of one etcd process of this cluster.
    pub(crate) fn acceptor(&self, place: &Place) -> Result<TlsAcceptor> {
        let config = self.servers.lock().unwrap_or_else(PoisonError::into_inner).get(place).cloned();
        let mut config = config.ok_or_else(|| Error::new(format!("{} has no certificates", place.0)))?;
        // Go sends one stateless ticket for each handshake. Only the process that sent a ticket accepts it.
        config.ticketer = rustls::crypto::ring::Ticketer::new().context("generating a ticket key")?;
        config.send_tls13_tickets = 1;
        Ok(Arc::new(config).into())
    }

    fn params(&self, subject: &str, sans: Vec<String>) -> Result<(CertificateParams, Key)> {
        let serial = self.serial.fetch_add(1, Ordering::Relaxed);
        let day = |days: i64| {
            let at = (Timestamp::now() + SignedDuration::from_hours(24 * days)).to_zoned(TimeZone::UTC);
            date_time_ymd(at.year().into(), at.month().cast_unsigned(), at.day().cast_unsigned())
        };
        let mut params = CertificateParams::new(sans).context("reading SANs")?;
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, subject);
        params.serial_number = Some((serial as u64).into());
        (params.not_before, params.not_after) = (day(-1), day(DAYS));
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
        Ok((params, (self.keys)(serial)?))
    }

    fn ca(&self, subject: &str) -> Result<Ca> {
        let (mut params, key) = self.params(subject, Vec::new())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages.push(KeyUsagePurpose::KeyCertSign);
        CertifiedIssuer::self_signed(params, key.pair).context("signing a CA certificate")
    }

    fn leaf(
        &self,
        (cluster, namespace): &Place,
        role: &str,
        ca: &Ca,
        sans: Vec<String>,
        usages: &[ExtendedKeyUsagePurpose],
    ) -> Result<(Secret, Certificate, Key)> {
        let name = secret_name(cluster, role);
        let (mut params, key) = self.params(&name, sans)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.extended_key_usages = usages.to_vec();
        params.use_authority_key_identifier_extension = true;
        let certificate = params.signed_by(&key.pair, ca).context("signing a certificate")?;
        let data = [("ca.crt", ca.pem()), ("tls.crt", certificate.pem()), ("tls.key", key.pem.clone())];
        let secret = Secret {
            metadata: ObjectMeta {
                name: Some(name),
                namespace: Some(namespace.clone()),
                ..ObjectMeta::default()
            },
            type_: Some("kubernetes.io/tls".to_owned()),
            data: Some(data.map(|(key, text)| (key.to_owned(), ByteString(text.into_bytes()))).into()),
            ..Secret::default()
        };
        Ok((secret, certificate, key))
    }
}

/// Requires a client certificate from this CA, as `--client-cert-auth` does.
fn server_config(ca: &Ca, certificate: &Certificate, key: &Key) -> Result<ServerConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(ca.der().clone()).context("trusting a CA")?;
    #[expect(deprecated, reason = "the build has one crypto provider, so rustls cannot take a wrong one")]
    let verifier = WebPkiClientVerifier::builder(roots.into()).build().context("trusting a CA")?;
    let key = PrivatePkcs8KeyDer::from(key.pair.serialize_der()).into();
    #[expect(deprecated, reason = "the build has one crypto provider, so rustls cannot take a wrong one")]
    let builder = ServerConfig::builder().with_client_cert_verifier(verifier);
    let mut config =
        builder.with_single_cert(vec![certificate.der().clone()], key).context("loading a key")?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}
