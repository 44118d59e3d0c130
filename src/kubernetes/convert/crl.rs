//! Reads and builds the Secret with the CRL of the client port, and gives it to Pods.
//!
//! etcd refuses every client while it cannot read or parse the file. So a Pod gets the flag only with a CRL that the operator
//! has checked, and no Pod is told to refresh any other.

use etcd_operator_api::{ClientCertificateStatus, EtcdCluster, EtcdMember, labels, names};
use etcd_operator_core::{
    certificates::{ClientCertificate, CrlView, Port, Signed, last_revocation},
    time::Time,
};
use etcd_operator_pki::{Leaf, Purpose};
use k8s_openapi::{
    api::core::v1::{Pod, Secret},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kube::ResourceExt as _;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{
    access::secret_state::{GetSecret, SecretData},
    convert::{
        clients, self_signed,
        time::{from_api, to_api},
        tls, x509,
    },
    resources::{
        self, BuildError, digest,
        secret::{CRL, CRL_RECORD},
    },
};

/// The JSON under [`CRL_RECORD`]. This is a stored format: add optional fields only.
#[derive(Serialize, Deserialize)]
struct Record {
    certificates: Vec<ClientCertificateStatus>,
    /// See [`checksum`].
    checksum: String,
}

pub(crate) fn from_status(all: &[ClientCertificateStatus]) -> Vec<ClientCertificate> {
    let one = |one: &ClientCertificateStatus| ClientCertificate {
        client: one.client.clone(),
        serial: one.serial.clone(),
        until: from_api(&one.until),
        revoked: one.revoked_at.as_ref().map(from_api),
    };
    all.iter().map(one).collect()
}

pub(crate) fn to_status(all: &[ClientCertificate]) -> Vec<ClientCertificateStatus> {
    let one = |one: &ClientCertificate| ClientCertificateStatus {
        client: one.client.clone(),
        serial: one.serial.clone(),
        until: to_api(one.until),
        revoked_at: one.revoked.map(to_api),
    };
    all.iter().map(one).collect()
}

/// Whether the operator signs for clients, or has. Certificates stay valid for a while after the spec has left `selfSigned`.
fn has_signed(cluster: &EtcdCluster) -> bool {
    cluster.status.as_ref().is_some_and(|status| !status.client_certificates.is_empty())
        || self_signed::signed(cluster, Port::Client).is_some()
}

/// The Secret's name, if the cluster needs it or may have retained it: adopted members still trust the CA of a former
/// EtcdCluster, whatever the spec names now.
pub(crate) fn secret_name(cluster: &EtcdCluster) -> Option<String> {
    let tls = cluster.status.as_ref().and_then(|status| status.observed.as_ref()?.tls.as_ref());
    (has_signed(cluster) || tls.is_some_and(|tls| tls.client_mtls))
        .then(|| names::crl_secret(&cluster.name_any()))
}

/// The serial numbers that are revoked, each with its time in seconds since 1970.
fn revoked(all: &[ClientCertificate]) -> Vec<(&str, u64)> {
    all.iter().filter_map(|one| Some((one.serial.as_str(), one.revoked?.0 / 1000))).collect()
}

/// Ties a CRL to its record. It finds every damage, also one that only etcd's parser would stumble on.
fn checksum(crl: &[u8], all: &[ClientCertificate]) -> String {
    digest(&json!([crl, revoked(all)]).to_string())
}

/// The recorded certificates, and the checksum if the CRL matches it.
fn read(content: &SecretData) -> Option<(Vec<ClientCertificate>, Option<String>)> {
    let record: Record = serde_json::from_slice(&content.get(CRL_RECORD)?).ok()?;
    let all = from_status(&record.certificates);
    let is_intact = content.get(CRL).is_some_and(|crl| checksum(&crl, &all) == record.checksum);
    Some((all, is_intact.then_some(record.checksum)))
}

/// The recorded certificates and the checksum, if members can use the CRL.
fn published(cluster: &EtcdCluster, get: impl GetSecret) -> Option<(Vec<ClientCertificate>, String)> {
    let (all, checksum) = read(&*get(&secret_name(cluster)?).owned_by(cluster)?)?;
    Some((all, checksum?))
}

pub(crate) fn certificate(client: &str, leaf: &Leaf) -> ClientCertificate {
    let (serial, until) = (leaf.serial(), x509::seconds(leaf.valid.end));
    ClientCertificate { client: client.to_owned(), serial, until, revoked: None }
}

/// The certificates in the clients' Secrets that the operator has signed for a client. A user may have put any other there,
/// and to revoke that of the server or the operator would cause an outage.
fn in_use(cluster: &EtcdCluster, get: impl GetSecret) -> Vec<ClientCertificate> {
    let leaf = |secret: &str| x509::leaf(&*get(secret).owned_by(cluster)?, Purpose::default(), &[]).ok();
    let clients = clients::all(cluster);
    if clients.is_empty() {
        return Vec::new();
    }
    let cas = self_signed::client_cas(cluster, &get);
    let own = Vec::from_iter(tls::secret_names(cluster).filter_map(|secret| Some(leaf(&secret)?.serial())));
    let of = |client: &String| {
        let leaf = leaf(&names::client_secret(&cluster.name_any(), client))?;
        Some(certificate(client, &leaf))
            .filter(|one| !own.contains(&one.serial) && !leaf.signed_by(&cas).is_empty())
    };
    clients.into_iter().filter_map(of).collect()
}

pub(crate) fn view(cluster: &EtcdCluster, get: impl GetSecret) -> Option<CrlView> {
    let secret = secret_name(cluster)?;
    let (stored, is_intact) = match self_signed::read_own(cluster, secret.clone(), &get, read) {
        Signed::Unknown => (Signed::Unknown, false),
        Signed::Absent | Signed::Foreign(_) if !has_signed(cluster) => return None,
        Signed::Absent => (Signed::Absent, false),
        Signed::Foreign(name) => (Signed::Foreign(name), false),
        Signed::Present((all, checksum)) => (Signed::Present(all), checksum.is_some()),
    };
    Some(CrlView { secret, stored, is_intact, in_use: in_use(cluster, get) })
}

/// The certificates in the Secret's record. None if there is no usable CRL.
pub(crate) fn recorded(cluster: &EtcdCluster, get: impl GetSecret) -> Option<Vec<ClientCertificate>> {
    published(cluster, get).map(|(all, _)| all)
}

/// The Secret with this record. The CRL stays as it is unless the revocations differ, so that no Pod is patched in vain.
pub(crate) fn secret(
    cluster: &EtcdCluster,
    all: &[ClientCertificate],
    now: u64,
    get: impl GetSecret,
) -> Result<Secret, BuildError> {
    let name = names::crl_secret(&cluster.name_any());
    let is_same = published(cluster, &get).is_some_and(|(had, _)| revoked(&had) == revoked(all));
    let crl = match get(&name).present().filter(|_| is_same).and_then(|had| Some(had.get(CRL)?.into_owned()))
    {
        Some(crl) => crl,
        None => self_signed::sign_crl(cluster, &revoked(all), now, &get)?,
    };
    let record = json!(Record { certificates: to_status(all), checksum: checksum(&crl, all) });
    resources::secret::opaque(cluster, name, vec![(CRL, crl), (CRL_RECORD, record.to_string().into_bytes())])
}

/// Gives a new Pod the CRL. While there is none, the Pod starts without it.
pub(crate) fn mount(pod: &mut Pod, member: &EtcdMember, cluster: &EtcdCluster, get: impl GetSecret) {
    let is_mutual = member.spec.tls.as_ref().is_some_and(|tls| tls.client_mtls);
    let Some((all, checksum)) = published(cluster, get).filter(|_| is_mutual) else { return };
    if resources::mount_crl(pod, names::crl_secret(&cluster.name_any())) {
        let last = last_revocation(&all).unwrap_or_default().0 / 1000;
        let annotations = [(labels::CRL_VERSION, checksum), (labels::LAST_REVOCATION, last.to_string())];
        pod.annotations_mut().extend(annotations.map(|(key, value)| (key.to_owned(), value)));
    }
}

/// What [`mount`] has noted on this Pod.
pub(crate) fn last_revocation_of(pod: &Pod) -> Option<Time> {
    pod.annotations().get(labels::LAST_REVOCATION)?.parse().ok().map(x509::seconds)
}

/// Adds the version of the CRL to the metadata that this Pod is to have. The kubelet updates mounted Secrets when their Pod
/// changes, and otherwise only every 60 to 90 s.
pub(crate) fn with_version(
    mut wanted: ObjectMeta,
    pod: &Pod,
    cluster: &EtcdCluster,
    get: impl GetSecret,
) -> ObjectMeta {
    if let Some((_, checksum)) = last_revocation_of(pod).and_then(|_| published(cluster, get)) {
        wanted.annotations.get_or_insert_default().insert(labels::CRL_VERSION.to_owned(), checksum);
    }
    wanted
}
