//! `spec.tls`, `spec.auth` and a member's TLS settings, with their CEL rules. They hold only references to Secrets.

use etcd_operator_core::certificates::CertificateKind;
use k8s_openapi::api::core::v1::LocalObjectReference;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{AuthRole, AuthUser, names};

/// TLS on the client port (2379) and on the peer port (2380).
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
pub struct EtcdClusterTls {
    /// TLS on the client port. Absent means plaintext.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<ClientTls>,

    /// TLS on the peer port. Always mTLS. Absent means selfSigned if the cluster was created with tls.client or got it later, and else plaintext.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer: Option<PeerTls>,
}

impl EtcdClusterTls {
    /// The Secret with the server certificate. None if the client port is plain.
    #[must_use]
    pub fn server_secret(&self, cluster: &str) -> Option<String> {
        let client = self.client.as_ref()?;
        let own = || issued_secret(&names::server_certificate(cluster), client.self_signed.as_ref());
        Some(client.server_secret_ref.as_ref().map_or_else(own, |secret| secret.name.clone()))
    }

    /// The issuer of this certificate. None if the spec asks cert-manager for none.
    #[must_use]
    pub fn issuer(&self, of: CertificateKind) -> Option<&IssuerReference> {
        let client = self.client.as_ref().and_then(|client| client.cert_manager.as_ref());
        let peer = self.peer.as_ref().and_then(|peer| peer.cert_manager.as_ref());
        match of {
            CertificateKind::Server => client.map(|issued| &issued.server_issuer_ref),
            CertificateKind::OperatorClient => client?.operator_client_issuer_ref.as_ref(),
            CertificateKind::Peer => peer.map(|issued| &issued.issuer_ref),
        }
    }

    /// The Secret with the certificate that the operator presents. None if clients need none.
    #[must_use]
    pub fn operator_secret(&self, cluster: &str) -> Option<String> {
        let client = self.client.as_ref()?;
        let signed = client.self_signed.as_ref();
        let issued = signed.is_some() || self.issuer(CertificateKind::OperatorClient).is_some();
        let issued = issued.then(|| issued_secret(&names::operator_client_certificate(cluster), signed));
        client.operator_client_secret_ref.as_ref().map(|secret| secret.name.clone()).or(issued)
    }

    /// The Secret with the peer certificate. None if the spec names no source for one.
    #[must_use]
    pub fn peer_secret(&self, cluster: &str) -> Option<String> {
        let peer = self.peer.as_ref().filter(|peer| peer.plaintext.is_none())?;
        let own = || issued_secret(&names::peer_certificate(cluster), peer.self_signed.as_ref());
        Some(peer.secret_ref.as_ref().map_or_else(own, |secret| secret.name.clone()))
    }
}

/// The Secret that this certificate is issued into, by the operator or by cert-manager.
fn issued_secret(certificate: &str, signed: Option<&SelfSigned>) -> String {
    match signed {
        Some(SelfSigned {}) => names::signed_secret(certificate),
        None => names::certificate_secret(certificate),
    }
}

/// TLS on the client port, with certificates from your own Secrets, from cert-manager, or from a self-signed CA.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("[has(self.serverSecretRef), has(self.certManager), has(self.selfSigned)].filter(set, set).size() == 1")
        .message("tls.client needs exactly one of serverSecretRef, certManager and selfSigned"),
    validation = Rule::new("!has(self.certManager) || !has(self.operatorClientSecretRef)")
        .message("tls.client.operatorClientSecretRef cannot be combined with certManager: set certManager.operatorClientIssuerRef instead"),
    validation = Rule::new("!has(self.selfSigned) || !has(self.operatorClientSecretRef)")
        .message("tls.client.operatorClientSecretRef cannot be combined with selfSigned, which is mutual by itself")
)]
pub struct ClientTls {
    /// Secret with the server's tls.crt, tls.key and ca.crt. With mTLS, the certificate also needs the clientAuth usage, and
    /// ca.crt must have the CAs of both server and clients, because etcd presents the certificate to itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::local_object_reference")]
    pub server_secret_ref: Option<LocalObjectReference>,

    /// Secret with the tls.crt and tls.key of the operator's client certificate. Setting it turns mTLS on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::local_object_reference")]
    pub operator_client_secret_ref: Option<LocalObjectReference>,

    /// Let cert-manager issue the certificates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cert_manager: Option<ClientCertManagerTls>,

    /// Let the operator issue the certificates from a self-signed CA for this cluster. This turns mTLS on. List
    /// applications in spec.clients to give them certificates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub self_signed: Option<SelfSigned>,
}

/// Certificates that the operator issues and renews from a self-signed CA. This object has no fields.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
pub struct SelfSigned {}

/// Certificates of the client port, issued by cert-manager.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct ClientCertManagerTls {
    /// Issuer of the server certificate, which is stored in Secret `<cluster>-server-tls`.
    pub server_issuer_ref: IssuerReference,

    /// Issuer of the operator's client certificate, which is stored in Secret `<cluster>-operator-client-tls`. Setting it
    /// turns mTLS on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operator_client_issuer_ref: Option<IssuerReference>,
}

/// TLS between members. Always mTLS.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("[has(self.secretRef), has(self.certManager), has(self.selfSigned), has(self.plaintext)].filter(set, set).size() == 1")
    .message("tls.peer needs exactly one of secretRef, certManager, selfSigned and plaintext"))]
pub struct PeerTls {
    /// Secret with tls.crt, tls.key and ca.crt. The certificate needs both serverAuth and clientAuth.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::local_object_reference")]
    pub secret_ref: Option<LocalObjectReference>,

    /// Let cert-manager issue the certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cert_manager: Option<PeerCertManagerTls>,

    /// Let the operator issue the certificate from a self-signed CA for this cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub self_signed: Option<SelfSigned>,

    /// No TLS between members, as when a service mesh protects the port. Any Pod that reaches port 2380 can then bypass mTLS
    /// and authentication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plaintext: Option<Plaintext>,
}

/// A port without TLS. This object has no fields.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
pub struct Plaintext {}

/// The peer certificate, issued by cert-manager.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct PeerCertManagerTls {
    /// Issuer of the peer certificate, which is stored in Secret `<cluster>-peer-tls`.
    pub issuer_ref: IssuerReference,
}

/// API group of cert-manager's own issuers.
const CERT_MANAGER: &str = "cert-manager.io";

/// A cert-manager issuer.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[x_kube(validation = Rule::new("(has(self.group) && self.group != 'cert-manager.io') || self.kind in ['Issuer', 'ClusterIssuer']")
    .message("issuerRef.kind must be Issuer or ClusterIssuer, unless group names an external issuer"))]
pub struct IssuerReference {
    /// Name of the issuer.
    #[schemars(length(min = 1))]
    pub name: String,

    /// Issuer (in the cluster's namespace) or ClusterIssuer. With group: a kind of that group.
    #[serde(default = "issuer")]
    pub kind: String,

    /// API group of an external issuer, such as awspca.cert-manager.io. Absent means cert-manager's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1))]
    pub group: Option<String>,
}

impl IssuerReference {
    /// Its API group.
    #[must_use]
    pub fn group(&self) -> &str {
        self.group.as_deref().unwrap_or(CERT_MANAGER)
    }
}

fn issuer() -> String {
    "Issuer".to_owned()
}

/// TLS settings of a member's Pod.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct EtcdMemberTls {
    /// Secret of the server certificate. Absent means a plain client port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::local_object_reference")]
    pub client_server_secret_ref: Option<LocalObjectReference>,

    /// Whether clients must present a certificate (mTLS).
    #[serde(default, rename = "clientMTLS", skip_serializing_if = "std::ops::Not::not")]
    pub client_mtls: bool,

    /// Secret of the peer certificate. Absent means a plain peer port, unless peerAutoTLS is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::local_object_reference")]
    pub peer_secret_ref: Option<LocalObjectReference>,

    /// `--peer-auto-tls`: encrypted between members, but not authenticated. Only on adopted clusters.
    #[serde(default, rename = "peerAutoTLS", skip_serializing_if = "std::ops::Not::not")]
    pub peer_auto_tls: bool,

    /// The client port also takes plain connections. Only while client TLS is turned on or off.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub client_also_plain: bool,

    /// How peerSecretRef is used while peer TLS is turned on or off. Absent means mTLS only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer_stage: Option<PeerStage>,

    /// Set if the cluster got peer TLS without tls.peer in its spec. Says how the member verifies peers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_peer: Option<PeerCheck>,
}

/// How a member verifies a peer's certificate.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerCheck {
    /// As with options.verifyPeersByName.
    ByName,
    /// etcd looks up the peer's address in DNS.
    ByAddress,
}

/// Stage of the peer port in a transition to or from TLS.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerStage {
    /// The member listens without TLS and can dial with it. It has an http and an https URL.
    ListensPlain,
    /// The member listens with TLS. It has an http and an https URL.
    #[serde(rename = "ListensTLS")]
    ListensTls,
    /// The member presents the certificate and verifies no peer, as with `--peer-auto-tls`.
    Unverified,
}

/// etcd's authentication and RBAC.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct AuthSpec {
    /// Turns authentication on. Needs tls.client or allowPlaintext.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub enabled: bool,

    /// Allows authentication without tls.client. Passwords and tokens then cross the network unencrypted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_plaintext: bool,

    /// Secret of type kubernetes.io/basic-auth. Its key `password` becomes the password of etcd's root user. Absent means
    /// that the operator generates the Secret `<cluster>-root-password`. One name can be replaced by another only while the
    /// operator cannot use the Secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::local_object_reference")]
    pub root_credentials_secret_ref: Option<LocalObjectReference>,

    /// Users other than root. A user that you remove from this list is deleted in etcd. To delete the last user, leave an
    /// empty list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub users: Option<Vec<AuthUser>>,

    /// Roles for these users. A role that you remove from this list is deleted in etcd.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub roles: Option<Vec<AuthRole>>,

    /// Also deletes users and roles that were added by hand, except root.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub prune: bool,
}

impl AuthSpec {
    /// The Secret with root's password in the cluster of this name: the one that the spec names, or the generated one. None if
    /// authentication is off.
    #[must_use]
    pub fn root_secret(&self, cluster: &str) -> Option<String> {
        let named = self.root_credentials_secret_ref.as_ref().map(|secret| secret.name.clone());
        self.enabled.then(|| named.unwrap_or_else(|| crate::names::generated_root_password(cluster)))
    }
}
