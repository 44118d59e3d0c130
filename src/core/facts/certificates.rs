//! TLS certificates and CAs, reduced to what decisions need: who signed a certificate, and which CAs a member trusts.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    ids::{MemberName, Uid},
    stage::Stage,
    time::Time,
};

/// A port of a member that may speak TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Port {
    /// For clients, 2379.
    Client,
    /// For other members, 2380. Always mTLS.
    Peer,
}

impl Port {
    /// Both.
    pub const ALL: [Port; 2] = [Port::Client, Port::Peer];

    /// Its name under `spec.tls`.
    pub fn name(self) -> &'static str {
        match self {
            Port::Client => "client",
            Port::Peer => "peer",
        }
    }
}

/// Which certificate of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum CertificateKind {
    /// The client port's certificate.
    Server,
    /// The client certificate that the operator presents.
    OperatorClient,
    /// The peer port's certificate.
    Peer,
}

impl CertificateKind {
    /// The name of cert-manager's Certificate in this cluster.
    pub fn name(self, cluster: &str) -> String {
        match self {
            Self::Server => format!("{cluster}-server"),
            Self::OperatorClient => format!("{cluster}-operator-client"),
            Self::Peer => format!("{cluster}-peer"),
        }
    }
}

/// A CA certificate.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Ca {
    /// Its fingerprint.
    pub id: String,
    /// Its subject, for messages.
    pub subject: String,
    /// When it becomes valid. Many are backdated, by minutes or an hour.
    pub from: Time,
    /// When it expires.
    pub until: Time,
}

/// The content of one TLS Secret: a certificate and the trusted CAs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Certificates {
    /// Fingerprint of the certificate and its intermediate CAs.
    pub id: String,
    /// Its DNS SANs, as the certificate spells them.
    pub names: BTreeSet<String>,
    /// Whether the certificate may be used for client authentication.
    pub client_auth: bool,
    /// When it becomes valid.
    pub from: Time,
    /// When it expires.
    pub until: Time,
    /// The CAs that the certificate chains to, among those in any Secret of this port.
    pub signed_by: BTreeSet<Ca>,
    /// The trusted CAs. etcd loads them only at startup, but reloads the certificate at each handshake.
    pub trusts: BTreeSet<Ca>,
}

impl Certificates {
    /// Whether the certificate itself is valid now.
    pub fn is_valid(&self, now: Time) -> bool {
        (self.from..self.until).contains(&now)
    }

    /// When members with this Secret begin to reject each other: when the certificate expires, or the last trusted CA that
    /// it chains to.
    pub fn expires(&self) -> Time {
        let vouched = self.signed_by.intersection(&self.trusts).map(|ca| ca.until).max();
        self.until.min(vouched.unwrap_or_default())
    }

    /// Whether every handshake with this Secret fails now.
    pub fn has_expired(&self, now: Time) -> bool {
        self.expires() <= now
    }

    /// Whether a SAN matches this host. A wildcard stands for one label.
    pub fn covers(&self, host: &str) -> bool {
        let has = |name: &str| self.names.iter().any(|san| san.eq_ignore_ascii_case(name));
        has(host) || host.split_once('.').is_some_and(|(_, parent)| has(&format!("*.{parent}")))
    }

    /// The SANs that `next` drops. Case matters only if a wildcard gains capitals: etcd then no longer matches it with a peer.
    pub fn dropped_by<'a>(&'a self, next: &'a Self) -> impl Iterator<Item = &'a str> {
        self.names.difference(&next.names).map(String::as_str).filter(|san| {
            let exact = san.starts_with('*') && !san.contains(char::is_uppercase);
            exact || !next.names.iter().any(|name| name.eq_ignore_ascii_case(san))
        })
    }

    /// Whether a member with this Secret accepts the certificate in `other`.
    pub fn accepts(&self, other: &Self, now: Time) -> bool {
        other.is_valid(now) && self.trusts.intersection(&other.signed_by).any(|ca| ca.until > now)
    }
}

/// The Secret that the spec names for a port.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Source {
    /// It has not been read yet.
    #[default]
    Unknown,
    /// etcd would not work with the Secret. The message names it.
    Unusable(String),
    /// etcd would work with the Secret once the certificate is valid.
    Usable(Certificates),
}

/// What writes the Secret that the spec names, and renews it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Issuer {
    /// The user, or a tool of the user's.
    #[default]
    User,
    /// cert-manager, through a Certificate that the operator creates.
    CertManager {
        /// Name of the Certificate.
        certificate: String,
        /// cert-manager's message, if it has not issued the certificate yet.
        trouble: Option<String>,
    },
    /// The operator itself.
    Operator(Signing),
}

/// How far the operator puts notBefore behind the API server's time, for verifiers whose clock is behind.
pub const BACKDATED: Duration = Duration::from_secs(5 * 60);

/// The state of a Secret that holds a self-signed CA, or a certificate from that CA.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Signed<T> {
    /// It has not been read yet.
    #[default]
    Unknown,
    /// The Secret does not exist, or its content is unusable.
    Absent,
    /// The Secret with this name exists and does not belong to the cluster.
    Foreign(String),
    /// The Secret's content.
    Present(T),
}

/// The self-signed CA and certificates of a port.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Signing {
    /// Name of the Secret with the CA.
    pub secret: String,
    /// The lifetime of a certificate.
    pub lifetime: Duration,
    /// The CA.
    pub ca: Signed<Signer>,
    /// The certificates.
    pub certificates: BTreeMap<CertificateKind, Signed<Certificates>>,
}

impl Signing {
    /// How long a process keeps working with the files that it has read: a certificate's lifetime on the peer port, and by
    /// default 405 days on the client port. Many applications read their files only at start.
    pub fn reload_period(&self) -> Duration {
        let has_clients = self.certificates.contains_key(&CertificateKind::OperatorClient);
        if has_clients { self.lifetime * 9 / 2 } else { self.lifetime }
    }

    /// The lifetime of a certificate for an entry of `spec.clients`. It can be long, because the CRL can revoke it.
    pub fn client_lifetime(&self) -> Duration {
        2 * self.reload_period()
    }
}

/// The CAs whose private keys the operator has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Signer {
    /// The CA that signs now.
    pub now: CaValidity,
    /// The next CA, which is already trusted and signs later.
    pub next: Option<CaValidity>,
    /// The CA bundle: both CAs, and for a while the previous one.
    pub trusts: BTreeSet<Ca>,
    /// Whether the annotation `distrust-ca` names the previous CA.
    pub distrusts_previous: bool,
}

/// The validity period of a CA.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CaValidity {
    /// Its fingerprint.
    pub id: String,
    /// When it becomes valid.
    pub from: Time,
    /// When it expires.
    pub until: Time,
}

/// The next step in issuing self-signed certificates or rotating their CA.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum IssuanceStep {
    /// Create the first CA of a port.
    FirstCa,
    /// Create the next CA, which is trusted from now on and signs later.
    NextCa,
    /// Sign with the next CA from now on. The previous CA stays trusted.
    Succession,
    /// Trust only the signing CA from now on.
    Retirement,
    /// Issue this certificate.
    Certificate(CertificateKind),
}

/// The certificates of a port.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PortView {
    /// Name of the Secret that the spec names.
    pub secret: String,
    /// What writes that Secret.
    pub issuer: Issuer,
    /// The Secret's content.
    pub source: Source,
    /// The operator's two copies of the Secret, which members mount. None for a copy that is missing or damaged.
    pub copies: BTreeMap<String, Option<Certificates>>,
    /// The names of the Services through which clients reach the port.
    pub hosts: Vec<String>,
}

impl PortView {
    /// The content of the copy with this name.
    pub fn copy(&self, name: &str) -> Option<&Certificates> {
        self.copies.get(name)?.as_ref()
    }

    /// The name and content of the other copy.
    pub fn other(&self, name: &str) -> Option<(&String, Option<&Certificates>)> {
        self.copies.iter().find(|(other, _)| *other != name).map(|(other, copy)| (other, copy.as_ref()))
    }
}

/// A certificate that failed on its canary, the first member that got it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rejection {
    /// The certificate's port.
    pub port: Port,
    /// Its fingerprint.
    pub id: String,
    /// The canary.
    pub member: MemberName,
    /// Whether the member ran and could not connect to its peers. Otherwise it did not serve.
    pub by_peers: bool,
    /// When the certificate is retried.
    pub retry: Time,
}

/// The replacement of certificates that no longer work.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repair {
    /// The affected ports.
    pub ports: Vec<Port>,
    /// Whether clients or peers are refused. Otherwise only the operator is.
    pub outage: bool,
    /// The Pods that ran before the copies were written. None until they are.
    pub pods: Option<Vec<StalePod>>,
}

/// A Pod in which etcd has loaded CAs that its Secret no longer has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StalePod {
    /// Its name.
    pub name: MemberName,
    /// Its UID.
    pub uid: Uid,
    /// Whether it was Ready.
    pub ready: bool,
    /// How often its container had restarted.
    pub restarts: u32,
}

/// A CA that has signed a certificate of the client port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientCa {
    /// Its fingerprint.
    pub id: String,
    /// Its subject.
    pub subject: String,
    /// When the last known certificate from this CA expires. A former CA is trusted until then.
    pub until: Time,
    /// Whether the Secrets no longer have it.
    pub former: bool,
}

/// `spec.tls`, with the current content of its Secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsView {
    /// The client port. None if it is plain.
    pub client: Option<PortView>,
    /// Whether clients must present a certificate (mTLS).
    pub mutual: bool,
    /// Name and content of the Secret with the operator's client certificate. The operator trusts the CAs in every Secret of
    /// the client port.
    pub operator: Option<(String, Source)>,
    /// The peer port. None if it is plain, or if members make their own certificates.
    pub peer: Option<PortView>,
    /// Whether `peer` stands in for an absent `tls.peer`.
    pub peer_is_default: bool,
    /// Whether the spec has `verifyPeersByName: false`.
    pub peers_by_address: bool,
    /// The CRL of the client port. None if the operator signs no certificates there, and knows of none that it has signed.
    pub crl: Option<Box<CrlView>>,
    /// Whether members make their own certificates for the peer port, as in some migrated clusters.
    pub peer_auto: bool,
    /// The annotation `clients-use`: whether all clients use plaintext or TLS, according to the user.
    pub clients_use: Option<Stage>,
    /// The ports that may lose TLS, by the annotation `turn-off-tls` or by `tls.peer.plaintext`.
    pub may_turn_off: Vec<Port>,
    /// Fingerprints of the peer certificates with a SAN that may resolve to members, if `--cluster-domain` or the operator's
    /// resolv.conf is right.
    pub peer_in_dns: Vec<String>,
    /// Fingerprints of former client CAs whose trust ends now (annotation `distrust-ca`).
    pub distrusted: Vec<String>,
    /// Fingerprints of certificates that go to all members unchecked (annotation `force-certificate`).
    pub forced: Vec<String>,
}

impl TlsView {
    /// The certificates of this port.
    pub fn port(&self, port: Port) -> Option<&PortView> {
        match port {
            Port::Client => self.client.as_ref(),
            Port::Peer => self.peer.as_ref(),
        }
    }
}

/// A member's TLS settings: the Secrets that it mounts, and the stage of each port.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct MemberTls {
    /// The Secret for the client port. None if it is plain.
    pub client: Option<String>,
    /// Whether clients must present a certificate (mTLS).
    pub mutual: bool,
    /// The Secret for the peer port.
    pub peer: Option<String>,
    /// Whether the member makes its own certificate for the peer port.
    pub peer_auto: bool,
    /// Whether the client port takes plain connections beside TLS.
    pub also_plain: bool,
    /// The stage of the peer port, if it has a Secret and is not at [`Stage::Tls`].
    pub peer_stage: Option<Stage>,
    /// How the member verifies peers, if the cluster gets peer TLS by default. Members and their volumes record this, so it
    /// outlasts the status and the EtcdCluster. It is set from the moment the default is chosen, while peers are still plain.
    pub default_peer: Option<PeerCheck>,
}

/// How a member verifies a peer's certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum PeerCheck {
    /// The certificate needs the members' DNS name.
    ByName,
    /// DNS must connect the certificate with the peer's address.
    ByAddress,
}

impl MemberTls {
    /// The stage of this port.
    pub fn stage(&self, port: Port) -> Stage {
        match (port, self.port(port)) {
            (Port::Peer, None) if self.peer_auto => Stage::Auto,
            (_, None) => Stage::Plain,
            (Port::Client, Some(_)) if self.also_plain => Stage::Both,
            (Port::Client, Some(_)) => Stage::Tls,
            (Port::Peer, Some(_)) => self.peer_stage.unwrap_or(Stage::Tls),
        }
    }

    /// The stages of both ports.
    pub fn stages(&self) -> [Stage; 2] {
        Port::ALL.map(|port| self.stage(port))
    }

    /// [`Self::default_peer`], once the member has peer certificates.
    pub fn peer_check(&self) -> Option<PeerCheck> {
        self.default_peer.filter(|_| self.peer.is_some())
    }

    /// Whether a port is in a transition to or from TLS.
    pub fn is_transitioning(&self) -> bool {
        self.also_plain || self.peer_stage.is_some()
    }

    /// Sets the stage of a port. `secret` is ignored if the stage needs none.
    pub fn set(&mut self, port: Port, stage: Stage, secret: Option<String>) {
        let secret = secret.filter(|_| stage.has_certificates());
        match port {
            Port::Client => (self.client, self.also_plain) = (secret, stage == Stage::Both),
            Port::Peer => {
                self.peer_stage = (secret.is_some() && stage != Stage::Tls).then_some(stage);
                (self.peer, self.peer_auto) = (secret, stage == Stage::Auto);
            }
        }
    }

    /// The Secret for this port.
    pub fn port(&self, port: Port) -> Option<&String> {
        match port {
            Port::Client => self.client.as_ref(),
            Port::Peer => self.peer.as_ref(),
        }
    }
}

/// The desired content of one of the operator's copies of a TLS Secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Copy {
    /// The port.
    pub port: Port,
    /// Name of the Secret to write.
    pub secret: String,
    /// The Secret that has the certificate and its key.
    pub certificate_of: String,
    /// Fingerprint of that certificate. The decision holds for no other certificate.
    pub id: String,
    /// The CAs to trust.
    pub trusts: BTreeSet<Ca>,
}

/// A certificate that the operator has signed for a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientCertificate {
    /// The client.
    pub client: String,
    /// Its serial number.
    pub serial: String,
    /// When it expires.
    pub until: Time,
    /// When it was revoked, in whole seconds. Each removal has a later time than the one before.
    pub revoked: Option<Time>,
}

/// The Secret with the CRL, and the certificates that it must know.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CrlView {
    /// Name of the Secret.
    pub secret: String,
    /// The certificates that the Secret records.
    pub stored: Signed<Vec<ClientCertificate>>,
    /// Whether the CRL is the one that the operator wrote for that record.
    pub is_intact: bool,
    /// The certificates that are in the clients' Secrets now.
    pub in_use: Vec<ClientCertificate>,
}

impl CrlView {
    /// The record that members' CRL agrees with. None if there is no usable CRL.
    pub fn published(&self) -> Option<&[ClientCertificate]> {
        match &self.stored {
            Signed::Present(stored) if self.is_intact => Some(stored),
            _ => None,
        }
    }
}

/// The time of the last revocation among these certificates.
pub fn last_revocation(certificates: &[ClientCertificate]) -> Option<Time> {
    certificates.iter().filter_map(|certificate| certificate.revoked).max()
}
