//! Reads and builds the Secrets of self-signed CAs and certificates, including each step of a CA rotation.
//!
//! Each port has a Secret with its CA, which no Pod mounts, and one Secret for each certificate. The remaining code treats
//! those like Secrets from cert-manager or the user.

use std::collections::BTreeMap;

use etcd_operator_api::{EtcdCluster, labels, names};
pub(crate) use etcd_operator_core::certificates::BACKDATED;
use etcd_operator_core::{
    certificates::{CaValidity, CertificateKind, IssuanceStep, Port, Signed, Signer, Signing},
    topics::tls::self_signed::{self, CA_VALIDITY_FACTOR},
};
use etcd_operator_pki::{self as pki, CA_CRT, Issued, Purpose, Request, TLS_CRT, TLS_KEY, Validity};
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;

use crate::{
    access::secret_state::{GetSecret, SecretData, SecretState},
    convert::{
        default_peer,
        x509::{self, fingerprints, seconds},
    },
    resources::{
        self, BuildError, Owner, PodSettings,
        certificate::{self, hosts},
        owners::is_of_cluster,
        secret::NEXT_CA,
    },
};

/// The certificates of a port that the operator signs. None if it signs none there.
pub(crate) fn signed(cluster: &EtcdCluster, port: Port) -> Option<&'static [CertificateKind]> {
    let tls = cluster.spec.tls.as_ref();
    match port {
        Port::Client => {
            tls?.client.as_ref()?.self_signed.as_ref()?;
            Some(&[CertificateKind::Server, CertificateKind::OperatorClient])
        }
        Port::Peer => {
            let is_asked = tls.and_then(|tls| tls.peer.as_ref()?.self_signed.as_ref()).is_some();
            (is_asked || default_peer::may_apply(cluster)).then_some(&[CertificateKind::Peer])
        }
    }
}

fn ca_secret_name(cluster: &str, port: Port) -> String {
    names::ca_secret(&match port {
        Port::Client => names::server_certificate(cluster),
        Port::Peer => names::peer_certificate(cluster),
    })
}

fn secret(cluster: &str, of: CertificateKind) -> String {
    names::signed_secret(&certificate::name(of, cluster))
}

/// The Secrets that the operator signs into.
pub(crate) fn secret_names(cluster: &EtcdCluster) -> impl Iterator<Item = String> {
    let name = cluster.name_any();
    let of_port = move |port| {
        let certificates = signed(cluster, port)?.iter().map(|of| secret(&name, *of));
        Some(certificates.chain([ca_secret_name(&name, port)]).collect::<Vec<_>>())
    };
    Port::ALL.into_iter().filter_map(of_port).flatten()
}

/// The state of a port's self-signed CA and certificates. None if the port is not self-signed.
pub(crate) fn view(
    cluster: &EtcdCluster,
    port: Port,
    settings: &PodSettings,
    get: impl GetSecret,
) -> Option<Signing> {
    let (name, certificates) = (cluster.name_any(), signed(cluster, port)?);
    let ca_secret = ca_secret_name(&name, port);
    let ca = read_own(cluster, ca_secret.clone(), &get, signer);
    let trusted = match &ca {
        Signed::Present((_, trusted)) => trusted.clone(),
        _ => Vec::new(),
    };
    let certificates = certificates.iter().map(|of| {
        let hosts = hosts(cluster, *of, &settings.cluster_domain);
        let read = |content: &SecretData| {
            // DNS SANs must match in case too, as in etcd's check of a peer.
            let mut names = hosts.iter().filter(|host| host.parse::<std::net::IpAddr>().is_err());
            let leaf = x509::leaf(content, purpose(*of), &hosts).ok();
            let leaf = leaf.filter(|leaf| names.all(|name| leaf.names.contains(name)))?;
            Some(x509::certificates(&leaf, &trusted, &x509::trusted(content).ok()?))
        };
        (*of, read_own(cluster, secret(&name, *of), &get, read))
    });
    let certificates = certificates.collect();
    let ca = match ca {
        Signed::Unknown => Signed::Unknown,
        Signed::Absent => Signed::Absent,
        Signed::Foreign(name) => Signed::Foreign(name),
        Signed::Present((signer, _)) => {
            let named = fingerprints(cluster, labels::DISTRUST_CA);
            let distrusts_previous =
                trusted.iter().any(|ca| ca.id != signer.now.id && named.contains(&ca.id));
            Signed::Present(Signer { distrusts_previous, ..signer })
        }
    };
    Some(Signing { secret: ca_secret, lifetime: settings.certificate_lifetime, ca, certificates })
}

/// One of the operator's own Secrets, parsed by `read`. A damaged Secret counts as absent, so it is written again.
pub(super) fn read_own<T>(
    cluster: &EtcdCluster,
    name: String,
    get: impl GetSecret,
    read: impl Fn(&SecretData) -> Option<T>,
) -> Signed<T> {
    match get(&name) {
        SecretState::Unknown | SecretState::Refused(_) => Signed::Unknown,
        SecretState::Absent => Signed::Absent,
        SecretState::Present(content) if is_of_cluster(&content.metadata(), cluster) => {
            read(&content).map_or(Signed::Absent, Signed::Present)
        }
        SecretState::Present(_) => Signed::Foreign(name),
    }
}

/// The CA in a Secret and the CAs that it trusts. None if the CA's key is missing.
fn signer(content: &SecretData) -> Option<(Signer, Vec<pki::Ca>)> {
    let any = Purpose { server: false, client: false };
    let term = |[certificate, key]: [&str; 2]| {
        let (certificate, key) = (content.get(certificate), content.get(key));
        let found = pki::parse_mounted_ca_bundle(certificate.as_deref()).ok()?;
        // Only checks that certificate and key match.
        pki::parse_mounted_leaf(certificate.as_deref(), key.as_deref(), any, &[]).ok()?;
        let pki::Ca { id, valid, .. } = found.first()?;
        Some(CaValidity { id: id.clone(), from: seconds(valid.start), until: seconds(valid.end) })
    };
    let trusted = x509::trusted(content).ok()?;
    let (now, next) = (term([TLS_CRT, TLS_KEY])?, term(NEXT_CA));
    let signer =
        Signer { now, next, trusts: trusted.iter().map(x509::ca).collect(), distrusts_previous: false };
    trusted.iter().any(|known| known.id == signer.now.id).then_some((signer, trusted))
}

fn purpose(of: CertificateKind) -> Purpose {
    // etcd presents its server certificate to itself, and every member is a client of the others.
    Purpose { server: of != CertificateKind::OperatorClient, client: true }
}

/// The Secret after this signing step, at `at` seconds since 1970. None if the step is no longer due: a CA that was created
/// meanwhile must not be overwritten.
pub(crate) fn sign(
    cluster: &EtcdCluster,
    port: Port,
    signature: IssuanceStep,
    settings: &PodSettings,
    at: u64,
    get: impl GetSecret,
) -> Result<Option<Secret>, BuildError> {
    let Some(signing) = view(cluster, port, settings, &get) else { return Ok(None) };
    // Core has already decided that the members are ready for the step.
    if self_signed::next(&signing, seconds(at), |due| due == signature).is_none() {
        return Ok(None);
    }
    let (owner, lifetime) = (Owner::of(cluster)?, settings.certificate_lifetime.as_secs());
    let from = at.saturating_sub(BACKDATED.as_secs());
    let name = ca_secret_name(owner.name, port);
    let ca_name = ca_name(owner.name, port);
    let new = || {
        pki::issue_ca(&ca_name, from..at + lifetime * u64::from(CA_VALIDITY_FACTOR))
            .map_err(BuildError::Certificate)
    };
    let own = |name: &str| get(name).owned_by(cluster);
    let there = own(&name);
    let value = |key: &str| there.as_ref().and_then(|there| there.get(key)).unwrap_or_default().to_vec();
    let [next_certificate, next_key] = NEXT_CA;
    let (secret, data) = match signature {
        IssuanceStep::FirstCa => {
            let Issued { certificate, key } = new()?;
            // If there was a CA before, members and clients have its certificates and trust nothing else yet.
            let former = own(&secret(owner.name, certificate_of(port)));
            let former = former.filter(|former| x509::trusted(former).is_ok());
            let former = former.as_ref().and_then(|former| former.get(CA_CRT)).unwrap_or_default();
            let trusted = [certificate.as_bytes(), b"\n", &*former].concat();
            (name, ca_secret_data(trusted, [certificate.into(), key.into()], [vec![], vec![]]))
        }
        IssuanceStep::NextCa => {
            let Issued { certificate, key } = new()?;
            let trusted = [value(TLS_CRT), certificate.clone().into_bytes()].concat();
            (
                name,
                ca_secret_data(trusted, [value(TLS_CRT), value(TLS_KEY)], [certificate.into(), key.into()]),
            )
        }
        IssuanceStep::Succession => {
            let trusted = [value(next_certificate), value(TLS_CRT)].concat();
            (name, ca_secret_data(trusted, [value(next_certificate), value(next_key)], [vec![], vec![]]))
        }
        IssuanceStep::Retirement => {
            (name, ca_secret_data(value(TLS_CRT), [value(TLS_CRT), value(TLS_KEY)], [vec![], vec![]]))
        }
        IssuanceStep::Certificate(of) => {
            let Some((signer, _)) = there.as_ref().and_then(|there| signer(there)) else { return Ok(None) };
            let (certificate, key) = (value(TLS_CRT), value(TLS_KEY));
            // The operator may be wrong about the cluster domain, so it adds the resolver's and drops no name of a Service.
            let of_resolver = settings.resolver_domain.iter().flat_map(|domain| hosts(cluster, of, domain));
            let mut hosts = hosts(cluster, of, &settings.cluster_domain);
            let former = own(&secret(owner.name, of))
                .and_then(|former| x509::leaf(&former, Purpose::default(), &[]).ok());
            let namespace = cluster.namespace().unwrap_or_default();
            let services = certificate::dns_names(of, owner.name, &namespace, "");
            let is_service =
                |name: &String| services.iter().any(|own| own.ends_with('.') && name.starts_with(own));
            let former = former.into_iter().flat_map(|former| former.names).filter(is_service);
            for name in of_resolver.chain(former) {
                if !hosts.contains(&name) {
                    hosts.push(name);
                }
            }
            let request = Request {
                name: &certificate::common_name(of, owner.name),
                hosts: &hosts,
                purpose: purpose(of),
                valid: within(from..at + lifetime, &signer.now),
            };
            let by = pki::Signer { name: &ca_name, certificate: &certificate, key: &key };
            let name = secret(owner.name, of);
            let kept = own(&name).filter(|_| self_signed::only_bundle(&signing, of, seconds(at)));
            let [certificate, key] = match kept {
                Some(kept) => [TLS_CRT, TLS_KEY].map(|key| kept.get(key).unwrap_or_default().to_vec()),
                None => {
                    let Issued { certificate, key } =
                        pki::issue(by, &request).map_err(BuildError::Certificate)?;
                    [certificate.into(), key.into()]
                }
            };
            (name, [(CA_CRT, value(CA_CRT)), (TLS_CRT, certificate), (TLS_KEY, key)].into())
        }
    };
    if data.get(TLS_CRT).is_none_or(Vec::is_empty) {
        return Ok(None);
    }
    resources::secret::tls(cluster, secret, data.into_iter().collect()).map(Some)
}

/// A certificate for an entry of `spec.clients`. None if the CA with the fingerprint `ca` no longer signs.
pub(crate) fn sign_client(
    cluster: &EtcdCluster,
    client: &str,
    ca: &str,
    valid: Validity,
    get: impl GetSecret,
) -> Option<Result<Issued, BuildError>> {
    let content = get(&ca_secret_name(&cluster.name_any(), Port::Client)).owned_by(cluster)?;
    let (signer, _) = signer(&content).filter(|(signer, _)| signer.now.id == ca)?;
    let (name, certificate, key) =
        (ca_name(&cluster.name_any(), Port::Client), content.get(TLS_CRT)?, content.get(TLS_KEY)?);
    let purpose = purpose(CertificateKind::OperatorClient);
    let host = certificate::name_without_cn(cluster, client);
    let request = Request {
        name: if host.is_some() { "" } else { client },
        hosts: host.as_slice(),
        purpose,
        valid: within(valid, &signer.now),
    };
    Some(
        pki::issue(pki::Signer { name: &name, certificate: &certificate, key: &key }, &request)
            .map_err(BuildError::Certificate),
    )
}

/// A CRL from the CA of the client port. etcd does not check its signature, so a new CA stands in if that CA is gone.
pub(crate) fn sign_crl(
    cluster: &EtcdCluster,
    revoked: &[(&str, u64)],
    now: u64,
    get: impl GetSecret,
) -> Result<Vec<u8>, BuildError> {
    let name = ca_name(&cluster.name_any(), Port::Client);
    let sign = |certificate: &[u8], key: &[u8]| {
        pki::issue_crl(pki::Signer { name: &name, certificate, key }, revoked, now)
    };
    let ca = get(&ca_secret_name(&cluster.name_any(), Port::Client)).owned_by(cluster);
    if let Some(crl) = ca.and_then(|ca| sign(&ca.get(TLS_CRT)?, &ca.get(TLS_KEY)?).ok()) {
        return Ok(crl);
    }
    let crl =
        pki::issue_ca(&name, now..now + 1).and_then(|ca| sign(ca.certificate.as_bytes(), ca.key.as_bytes()));
    crl.map_err(BuildError::Certificate)
}

/// The CAs that the operator has created for the client port, as far as they are still trusted.
pub(crate) fn client_cas(cluster: &EtcdCluster, get: impl GetSecret) -> Vec<pki::Ca> {
    let ca = get(&ca_secret_name(&cluster.name_any(), Port::Client)).owned_by(cluster);
    ca.and_then(|ca| x509::trusted(&ca).ok()).unwrap_or_default()
}

/// A common name has 64 characters at most, and pki adds a time.
fn ca_name(cluster: &str, port: Port) -> String {
    format!("{}-ca", certificate::common_name(certificate_of(port), cluster.get(..40).unwrap_or(cluster)))
}

fn certificate_of(port: Port) -> CertificateKind {
    if port == Port::Client { CertificateKind::Server } else { CertificateKind::Peer }
}

/// Clamps the validity to that of the CA.
fn within(valid: Validity, ca: &CaValidity) -> Validity {
    valid.start.max(ca.from.0 / 1000)..valid.end.min(ca.until.0 / 1000)
}

type Data = BTreeMap<&'static str, Vec<u8>>;

/// The data of a CA's Secret. Every key is always present, because a merge patch removes none.
fn ca_secret_data(
    trusted: Vec<u8>,
    [certificate, key]: [Vec<u8>; 2],
    [next, next_key]: [Vec<u8>; 2],
) -> Data {
    [(CA_CRT, trusted), (TLS_CRT, certificate), (TLS_KEY, key), (NEXT_CA[0], next), (NEXT_CA[1], next_key)]
        .into()
}

#[cfg(test)]
mod tests;
