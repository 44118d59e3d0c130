//! TLS: each member's own name on an IP that no certificate names.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use etcd_operator_core::{
    etcd::{EtcdFailure, Probe},
    ids::{MemberId, MemberName},
    time::Time,
};
use etcd_operator_etcd::{Certificates, Channels, Deadlines, Dialer, Etcd, TlsConfig};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use tonic::transport::{Certificate, Identity, ServerTlsConfig};

use crate::fake::{CLUSTER, Fake, etcd};

struct Pki(CertifiedIssuer<'static, KeyPair>);

impl Pki {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    fn ca(&self) -> String {
        self.0.pem()
    }

    fn leaf(&self, name: &str) -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let cert = CertificateParams::new([name.to_owned()]).unwrap().signed_by(&key, &self.0).unwrap();
        (cert.pem(), key.serialize_pem())
    }

    /// A member whose certificate has its own name alone.
    async fn member(&self, n: u64, mutual: bool) -> Fake {
        let (cert, key) = self.leaf(&format!("m-{n}.c.ns.svc"));
        let mut tls = ServerTlsConfig::new().identity(Identity::from_pem(cert, key));
        if mutual {
            tls = tls.client_ca_root(Certificate::from_pem(self.ca()));
        }
        Fake::start(CLUSTER, n, false, Some(tls)).await
    }

    fn client(&self, with_certificate: bool) -> Option<TlsConfig> {
        let identity = with_certificate.then(|| self.leaf("operator"));
        Some(TlsConfig::new(&self.ca(), identity.as_ref()))
    }
}

#[tokio::test]
async fn members_with_individual_certificates_are_each_verified_by_their_own_name() {
    let pki = Pki::new();
    let (reader, mut writer) = etcd(pki.client(true)).into_ports();
    for n in 1..=3 {
        let fake = pki.member(n, true).await;
        assert!(reader.probe(&fake.target()).await.serves(), "member {n}");
        writer.remove(&[fake.target()], MemberId(9)).await.unwrap();
        assert_eq!(fake.count("MemberRemove"), 1);
    }
}

#[tokio::test]
async fn a_certificate_of_another_name_is_our_trouble_and_not_the_members_silence() {
    let pki = Pki::new();
    let fake = pki.member(1, false).await;
    let mut target = fake.target();
    target.server_name = "m-2.c.ns.svc".into();
    let (reader, mut writer) = etcd(pki.client(false)).into_ports();
    assert!(matches!(reader.probe(&target).await, Probe::Unknown { .. }));
    let failure = writer.remove(&[target], MemberId(9)).await.unwrap_err();
    assert!(matches!(failure, EtcdFailure::Tls(_)), "{failure:?}");
    assert_eq!(fake.count("MemberRemove") + fake.count("Status"), 0);
}

#[tokio::test]
async fn an_untrusted_ca_is_our_trouble_too() {
    let fake = Pki::new().member(1, false).await;
    let failure = etcd(Pki::new().client(false)).into_reader().list(&[fake.target()]).await.unwrap_err();
    assert!(matches!(failure, EtcdFailure::Tls(_)), "{failure:?}");
}

#[tokio::test]
async fn a_missing_client_certificate_is_told_from_an_outage() {
    let pki = Pki::new();
    let fake = pki.member(1, true).await;
    let reader = etcd(pki.client(false)).into_reader();
    let failure = reader.list(&[fake.target()]).await.unwrap_err();
    assert!(matches!(failure, EtcdFailure::Tls(_)), "{failure:?}");
    assert!(matches!(reader.probe(&fake.target()).await, Probe::Unknown { .. }));
}

#[tokio::test]
async fn a_member_that_speaks_tls_where_we_do_not_is_not_taken_for_a_dead_one() {
    let fake = Pki::new().member(1, false).await;
    assert!(matches!(etcd(None).into_reader().probe(&fake.target()).await, Probe::Unknown { .. }));
}

#[tokio::test]
async fn a_connection_that_works_is_made_again_after_five_minutes_to_verify_the_certificate() {
    let pki = Pki::new();
    let fake = pki.member(1, false).await;
    // Nothing else ends the connection while the clock jumps.
    let hour = Duration::from_secs(3600);
    let deadlines = Deadlines { idle: hour, ..Deadlines::default() };
    let dialer = Dialer::new(deadlines, Arc::new(pki.client(false).map(Arc::new)));
    let reader = Etcd::new(Arc::new(Channels::new()), dialer, Arc::new(|| Time(7))).into_reader();
    for connections in [1, 1, 2, 2] {
        assert!(reader.probe(&fake.target()).await.serves());
        assert_eq!(fake.connections(), connections);
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(160)).await;
        tokio::time::resume();
    }
}

/// Certificates that change while the operator runs. None while their Secret is gone.
struct Renewed(Mutex<Option<TlsConfig>>);

impl Certificates for Renewed {
    fn tls_for(&self, _: &MemberName) -> Result<Option<Arc<TlsConfig>>, EtcdFailure> {
        let held = self.0.lock().unwrap().clone().ok_or(EtcdFailure::Tls("Secret s is gone".into()))?;
        Ok(Some(Arc::new(held)))
    }
}

#[tokio::test]
async fn certificates_are_asked_for_at_each_dial_and_a_lost_secret_ends_no_connection() {
    let pki = Pki::new();
    let fake = pki.member(1, true).await;
    let source = Arc::new(Renewed(Mutex::new(pki.client(false))));
    let dialer = Dialer::new(Deadlines::default(), source.clone());
    let (reader, mut writer) =
        Etcd::new(Arc::new(Channels::new()), dialer, Arc::new(|| Time(7))).into_ports();
    assert!(!reader.probe(&fake.target()).await.serves(), "it asks for a certificate");
    *source.0.lock().unwrap() = pki.client(true);
    assert!(reader.probe(&fake.target()).await.serves(), "the renewed certificate was not used");
    *source.0.lock().unwrap() = None;
    assert!(reader.probe(&fake.target()).await.serves(), "a connection that works was given up");
    let failure = writer.remove(&[fake.target()], MemberId(9)).await.unwrap_err();
    assert!(matches!(failure, EtcdFailure::Tls(_)), "{failure:?}");
}
