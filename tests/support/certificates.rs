//! CAs like those of users, and the certificates that they sign.

use std::time::{Duration, UNIX_EPOCH};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};

/// An authority, and how long its certificates live. None is for ever.
pub struct Ca(CertifiedIssuer<'static, KeyPair>, Option<Duration>);

/// A certificate and its key, PEM.
pub struct Pair {
    pub certificate: String,
    pub key: String,
}

impl Ca {
    /// A new one, with a key of its own.
    pub fn new(name: &str) -> Self {
        Self::with(name, CertificateParams::default())
    }

    /// The same, but the CA's own certificate expires after `life`.
    pub fn expiring(name: &str, life: Duration) -> Self {
        let mut params = CertificateParams::default();
        params.not_after = date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed().unwrap() + life;
        Self::with(name, params)
    }

    fn with(name: &str, mut params: CertificateParams) -> Self {
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(
            CertifiedIssuer::self_signed(
                params,
                KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
            )
            .unwrap(),
            None,
        )
    }

    /// Sets the life of the certificates that it signs from now on.
    pub fn shorten(&mut self, life: Duration) {
        self.1 = Some(life);
    }

    /// Its private key, PEM.
    pub fn key(&self) -> String {
        self.0.key().serialize_pem()
    }

    /// Its certificate, PEM.
    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// A certificate for these names and addresses, good for servers and clients.
    pub fn sign(&self, names: &[&str]) -> Pair {
        self.sign_for("anyone", names)
    }

    /// The same with a common name, which etcd takes for the user.
    pub fn sign_for(&self, user: &str, names: &[&str]) -> Pair {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params.distinguished_name.push(DnType::CommonName, user);
        if let Some(life) = self.1 {
            let now = Duration::from_secs(UNIX_EPOCH.elapsed().unwrap().as_secs());
            params.not_before = date_time_ymd(1970, 1, 1) + now;
            params.not_after = params.not_before + life;
        }
        let certificate = params.signed_by(&key, &self.0).unwrap().pem();
        Pair { certificate, key: key.serialize_pem() }
    }
}
