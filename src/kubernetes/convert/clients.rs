//! Reads and builds the Secrets of `spec.clients`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use etcd_operator_api::{EtcdCluster, names};
use etcd_operator_core::{
    certificates::{CertificateKind, Certificates, Port, Signed, Source},
    clients::{ClientContent, ClientSecret, ClientView, Issuance, NewCertificate},
    view::ObjectState,
};
use etcd_operator_pki::{self as pki, CA_CRT, Purpose, TLS_CRT, TLS_KEY, Validity};
use kube::ResourceExt as _;

use crate::{
    access::secret_state::{GetSecret, SecretData, SecretState},
    convert::{self_signed, tls, users, x509},
    resources::{
        BuildError,
        certificate::{self, Certificate},
        owned,
        owners::is_of_cluster,
        secret::{ENDPOINTS, PASSWORD, USERNAME},
    },
};

/// Values by key. None removes the key, and other keys stay as they are.
pub(crate) type Data = BTreeMap<&'static str, Option<String>>;

/// The clients of the spec, and those that the status still records.
pub(super) fn all(cluster: &EtcdCluster) -> BTreeSet<&String> {
    let recorded = cluster.status.iter().flat_map(|status| &status.clients);
    // A retained Secret may be of a client that a later EtcdCluster has never listed.
    let signed = cluster.status.iter().flat_map(|status| &status.client_certificates).map(|one| &one.client);
    cluster.spec.clients.iter().map(|client| &client.name).chain(recorded).chain(signed).collect()
}

/// The Secrets that clients mount.
pub(crate) fn secret_names(cluster: &EtcdCluster) -> impl Iterator<Item = String> {
    all(cluster).into_iter().map(|client| names::client_secret(&cluster.name_any(), client))
}

/// The clients' Certificates, if cert-manager issues any.
pub(crate) fn certificate_names(cluster: &EtcdCluster) -> impl Iterator<Item = String> {
    let issues =
        cluster.spec.tls.as_ref().is_some_and(|tls| tls.issuer(CertificateKind::OperatorClient).is_some());
    all(cluster)
        .into_iter()
        .filter(move |_| issues)
        .map(|client| names::client_certificate(&cluster.name_any(), client))
}

/// The CAs in all TLS Secrets of the cluster.
fn known_cas(cluster: &EtcdCluster, get: impl GetSecret) -> Vec<pki::Ca> {
    let secrets = tls::secret_names(cluster)
        .chain(self_signed::secret_names(cluster))
        .filter_map(|name| get(&name).present());
    let all = secrets.flat_map(|secret| x509::trusted(&secret).unwrap_or_default());
    BTreeMap::from_iter(all.map(|ca| (ca.id.clone(), ca))).into_values().collect()
}

fn leaf(content: &SecretData, known: &[pki::Ca]) -> Option<Certificates> {
    let leaf = x509::leaf(content, Purpose { server: false, client: true }, &[]).ok()?;
    Some(x509::certificates(&leaf, known, &[]))
}

/// None without a certificate.
fn has_common_name(content: &SecretData) -> Option<bool> {
    let leaf = x509::leaf(content, Purpose::default(), &[]).ok()?;
    Some(!leaf.names.iter().any(|name| name.ends_with(".invalid")))
}

/// The endpoints, user and password. While a user's Secret is unusable, etcd keeps the password, and so does the client.
fn login(cluster: &EtcdCluster, client: &str, https: bool, get: impl GetSecret) -> Data {
    let (service, namespace) =
        (names::client_service(&cluster.name_any()), cluster.namespace().unwrap_or_default());
    let scheme = if https { "https" } else { "http" };
    let mut data = Data::from([(
        ENDPOINTS,
        Some(format!("{scheme}://{service}.{namespace}.svc:{}", names::CLIENT_PORT)),
    )]);
    if let Some(password) = users::password(cluster, client, get) {
        data.extend([(USERNAME, Some(client.to_owned())), (PASSWORD, Some(password.text))]);
    } else if !certificate::has_password(cluster, client) {
        data.extend([(USERNAME, None), (PASSWORD, None)]);
    }
    data
}

/// The clients. `certificates` are those of [`certificate_names`] that exist.
pub(crate) fn view(
    cluster: &EtcdCluster,
    certificates: &[Arc<Certificate>],
    get: impl GetSecret,
) -> Vec<ClientView> {
    let clients = all(cluster);
    let known = if clients.is_empty() { Vec::new() } else { known_cas(cluster, &get) };
    let one = |client: &String| {
        let name = names::client_secret(&cluster.name_any(), client);
        let listed = cluster.spec.clients.iter().find(|listed| listed.name == *client);
        let has_common_name = get(&name).owned_by(cluster).and_then(|content| has_common_name(&content));
        // The operator signs such a certificate again.
        let is_misnamed = self_signed::signed(cluster, Port::Client).is_some()
            && has_common_name == Some(certificate::name_without_cn(cluster, client).is_some());
        let secret = match get(&name) {
            SecretState::Unknown | SecretState::Refused(_) => Signed::Unknown,
            SecretState::Absent => Signed::Absent,
            SecretState::Present(content) if is_of_cluster(&content.metadata(), cluster) => {
                let https = content.text(ENDPOINTS).is_some_and(|url| url.starts_with("https:"));
                Signed::Present(ClientSecret {
                    https,
                    is_current: login(cluster, client, https, &get)
                        .iter()
                        .all(|(key, value)| content.text(key) == *value),
                    trusts: x509::trusted(&content).unwrap_or_default().iter().map(x509::ca).collect(),
                    ca_added: x509::seconds(content.ca_added_at),
                    certificate: leaf(&content, &known).filter(|_| !is_misnamed),
                })
            }
            SecretState::Present(_) => Signed::Foreign(format!("Secret {name}")),
        };
        ClientView {
            name: client.clone(),
            secret_name: name,
            is_listed: listed.is_some(),
            has_password: certificate::has_password(cluster, client),
            chooses_login: listed.is_some_and(|listed| listed.http_gateway || listed.common_name.is_some()),
            has_common_name: has_common_name == Some(true),
            secret,
            issuance: certificate::of_client(cluster, client).map(|wanted| {
                let live = certificates
                    .iter()
                    .map(Arc::as_ref)
                    .find(|live| live.metadata.name == wanted.metadata.name);
                issuance(cluster, live, &wanted, &get(&wanted.spec.secret_name), &known)
            }),
        }
    };
    clients.into_iter().map(one).collect()
}

fn issuance(
    cluster: &EtcdCluster,
    live: Option<&Certificate>,
    wanted: &Certificate,
    issued: &SecretState,
    known: &[pki::Ca],
) -> Issuance {
    let name = wanted.name_any();
    match (owned::state(live, wanted, &cluster.uid().unwrap_or_default()), issued) {
        (_, SecretState::Unknown | SecretState::Refused(_)) => Issuance::Requested(Source::Unknown),
        (_, SecretState::Present(content)) if !content.is_issuable => {
            Issuance::Foreign(format!("Secret {}", wanted.spec.secret_name))
        }
        (ObjectState::Foreign, _) => Issuance::Foreign(format!("Certificate {name}")),
        (ObjectState::UpToDate, _) => {
            Issuance::Requested(match issued.clone().present().and_then(|content| leaf(&content, known)) {
                Some(leaf) if leaf.signed_by.is_empty() => Source::Unusable(format!(
                    "Certificate {name} is from a CA that the members do not have. Run cmctl renew for the cluster's Certificates"
                )),
                Some(leaf) => Source::Usable(leaf),
                None => {
                    let why = certificate::trouble(live).map(|why| format!(": {why}")).unwrap_or_default();
                    Source::Unusable(format!("cert-manager has not issued Certificate {name} yet{why}"))
                }
            })
        }
        _ => Issuance::Due,
    }
}

/// The data for a client's Secret. A certificate that the operator signs is `valid` so long. None if a source has changed since
/// the decision.
pub(crate) fn data(
    cluster: &EtcdCluster,
    content: &ClientContent,
    valid: Validity,
    get: impl GetSecret,
) -> Result<Option<Data>, BuildError> {
    let data = login(cluster, &content.name, content.trusts.is_some(), &get);
    // The files stay when TLS is turned off, because running Pods still have the former endpoints.
    let Some(trusts) = &content.trusts else {
        return Ok(Some(data));
    };
    let known = known_cas(cluster, &get);
    let bundle: Option<String> =
        trusts.iter().map(|ca| Some(known.iter().find(|known| known.id == ca.id)?.pem())).collect();
    let pair = match &content.certificate {
        None => Some(Vec::new()),
        Some(NewCertificate::SignedBy(ca)) => {
            let signed = self_signed::sign_client(cluster, &content.name, ca, valid, &get).transpose()?;
            signed.map(|signed| vec![(TLS_CRT, Some(signed.certificate)), (TLS_KEY, Some(signed.key))])
        }
        Some(NewCertificate::Issued(id)) => {
            let name =
                names::certificate_secret(&names::client_certificate(&cluster.name_any(), &content.name));
            let issued =
                get(&name).present().filter(|issued| leaf(issued, &[]).is_some_and(|leaf| leaf.id == *id));
            issued.map(|issued| [TLS_CRT, TLS_KEY].map(|key| (key, issued.text(key))).into())
        }
    };
    Ok(bundle
        .zip(pair)
        .map(|(bundle, pair)| data.into_iter().chain([(CA_CRT, Some(bundle))]).chain(pair).collect()))
}
