//! Converts a cluster's TLS Secrets into core's values, and builds the copies that members mount.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use etcd_operator_api::{EtcdCluster, EtcdClusterTls, EtcdMember, labels, names};
use etcd_operator_core::{
    certificates::{CertificateKind, Certificates, Copy, Port, PortView, Source, TlsView},
    stage::Stage,
};
use etcd_operator_pki::{self as pki, CA_CRT, Leaf, Purpose, TLS_CRT, TLS_KEY};
use k8s_openapi::{api::core::v1::Secret, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use kube::ResourceExt as _;

use crate::{
    access::secret_state::{GetSecret, SecretData, SecretState},
    client::owner_refs::controller_uid,
    convert::{
        default_peer::{self, by_name},
        handshake_size,
        peer_sans::{self, SanMatch},
        self_signed,
        x509::{self, Packed, fingerprints},
    },
    resources::{
        BuildError, PodSettings,
        certificate::dns_names,
        owners::{is_of, is_of_cluster},
        secret,
    },
};

/// The Secrets that the certificates of a port may be in: that of the spec, and the two copies.
struct Sources {
    port: Port,
    secret: String,
    /// A Secret whose CAs are trusted too. cert-manager writes only the issuing CA into each Secret, and clients may have
    /// another CA.
    clients: Option<String>,
    copies: [String; 2],
}

fn sources(cluster: &EtcdCluster) -> Vec<Sources> {
    let name = cluster.name_any();
    let none = EtcdClusterTls::default();
    let tls = cluster.spec.tls.as_ref().unwrap_or(&none);
    let of = |port, secret: Option<String>, certificate: String| {
        let clients = tls.issuer(CertificateKind::OperatorClient).filter(|_| port == Port::Client);
        let clients = clients.and_then(|_| tls.operator_secret(&name));
        Some(Sources { port, secret: secret?, clients, copies: names::certificate_copies(&certificate) })
    };
    let client = of(Port::Client, tls.server_secret(&name), names::server_certificate(&name));
    let certificate = names::peer_certificate(&name);
    let default = || default_peer::may_apply(cluster).then(|| names::signed_secret(&certificate));
    let peer = of(Port::Peer, tls.peer_secret(&name).or_else(default), certificate);
    client.into_iter().chain(peer).collect()
}

/// The Secrets that the spec gives for TLS, and their copies.
pub(crate) fn secret_names(cluster: &EtcdCluster) -> impl Iterator<Item = String> {
    let of_ports = sources(cluster).into_iter().flat_map(|port| port.copies.into_iter().chain([port.secret]));
    of_ports.chain(operator_secret(cluster))
}

/// Every Secret that these members mount.
pub(crate) fn mounted<'a>(members: impl IntoIterator<Item = &'a EtcdMember>) -> BTreeSet<String> {
    let tls = members.into_iter().filter_map(|member| member.spec.tls.as_ref());
    let secrets = tls.flat_map(|tls| [&tls.client_server_secret_ref, &tls.peer_secret_ref]).flatten();
    secrets.map(|secret| secret.name.clone()).collect()
}

/// The names of a cluster's copies.
pub(crate) fn copy_names(cluster: &EtcdCluster) -> Vec<String> {
    sources(cluster).into_iter().flat_map(|port| port.copies).collect()
}

/// The Secret with the operator's client certificate. None without mTLS.
pub(crate) fn operator_secret(cluster: &EtcdCluster) -> Option<String> {
    let secret = cluster.spec.tls.as_ref()?.operator_secret(&cluster.name_any())?;
    // The Go operator treats an empty name as none. That must not lock out the clients of a running cluster, nor turn off
    // its mTLS.
    let status = cluster.status.as_ref().filter(|status| status.cluster_id.is_some());
    let mutual =
        status.and_then(|status| status.observed.as_ref()?.tls.as_ref()).is_some_and(|tls| tls.client_mtls);
    let open = status.is_some() && !mutual;
    (!(secret.is_empty() && open)).then_some(secret)
}

/// The metadata of a member's Pod, with the versions of the copies that the member reads. The kubelet updates mounted Secrets
/// when their Pod changes, and otherwise only every 60 to 90 s. A member that reads the user's own Secrets gets no annotation.
pub(crate) fn with_versions(mut pod: ObjectMeta, member: &EtcdMember, get: impl GetSecret) -> ObjectMeta {
    let version = |name: &String| {
        let SecretState::Present(copy) = get(name) else { return None };
        let copy = copy.metadata();
        let ours = is_of(&copy, &member.spec.cluster_name, controller_uid(&member.metadata)?);
        copy.resource_version.filter(|_| ours)
    };
    let versions: Option<Vec<String>> = mounted([member]).iter().map(version).collect();
    if let Some(versions) = versions.filter(|versions| !versions.is_empty()) {
        pod.annotations
            .get_or_insert_default()
            .insert(labels::CERTIFICATE_VERSIONS.to_owned(), versions.join(","));
    }
    pod
}

/// The names of the copies for the client port. None if the spec has no TLS there.
pub(crate) fn client_copy_names(cluster: &EtcdCluster) -> Option<[String; 2]> {
    sources(cluster).into_iter().find(|sources| sources.port == Port::Client).map(|sources| sources.copies)
}

/// The checked content of a cluster's TLS Secrets.
#[derive(Default)]
pub(crate) struct Checked {
    client: Option<CheckedPort>,
    peer: Option<CheckedPort>,
    operator: Option<(String, CheckedSecret)>,
}

struct CheckedPort {
    secret: String,
    source: CheckedSecret,
    copies: [(String, Option<Packed>); 2],
}

/// None until the Secret is read. An error says why it is unusable.
type CheckedSecret = Result<Option<Packed>, String>;

fn source(checked: &CheckedSecret) -> Source {
    match checked {
        Ok(None) => Source::Unknown,
        Ok(Some(packed)) => Source::Usable(packed.unpack()),
        Err(message) => Source::Unusable(message.clone()),
    }
}

/// Parses the Secrets and verifies their chains. The cluster comes without its labels and annotations.
pub(crate) fn check(cluster: &EtcdCluster, get: impl GetSecret) -> Checked {
    let mut checked = Checked::default();
    for sources in sources(cluster) {
        let port = Some(port(cluster, &sources, &get));
        match sources.port {
            Port::Client => (checked.client, checked.operator) = (port, operator(cluster, &sources, &get)),
            Port::Peer => checked.peer = port,
        }
    }
    checked
}

#[cfg(test)]
pub(crate) fn view(cluster: &EtcdCluster, get: impl GetSecret) -> TlsView {
    let metadata = ObjectMeta { labels: None, annotations: None, ..cluster.metadata.clone() };
    view_of(cluster, &check(&EtcdCluster { metadata, ..cluster.clone() }, get), false)
}

/// The TLS state that the spec asks for, with the certificates in its Secrets. `peer_is_default` is what
/// [`default_peer::applies`] says.
pub(crate) fn view_of(cluster: &EtcdCluster, checked: &Checked, peer_is_default: bool) -> TlsView {
    let port = |port: &CheckedPort| PortView {
        secret: port.secret.clone(),
        source: source(&port.source),
        copies: port
            .copies
            .each_ref()
            .map(|(name, copy)| (name.clone(), copy.as_ref().map(Packed::unpack)))
            .into(),
        ..PortView::default()
    };
    let mut view = TlsView {
        mutual: operator_secret(cluster).is_some(),
        client: checked.client.as_ref().map(port),
        peer: checked
            .peer
            .as_ref()
            .filter(|_| peer_is_default || !default_peer::may_apply(cluster))
            .map(port),
        peer_is_default,
        peers_by_address: cluster
            .spec
            .options
            .as_ref()
            .is_some_and(|it| it.verify_peers_by_name == Some(false)),
        may_turn_off: default_peer::turned_off(cluster),
        operator: checked.operator.as_ref().map(|(secret, checked)| (secret.clone(), source(checked))),
        ..TlsView::default()
    };
    let auto = cluster.annotations().get(labels::PEER_AUTO_TLS).is_some_and(|value| value == "true");
    view.peer_auto = auto && view.peer.is_none();
    view.distrusted = fingerprints(cluster, labels::DISTRUST_CA);
    view.forced = fingerprints(cluster, labels::FORCE_CERTIFICATE);
    view.clients_use = clients_use(cluster);
    view
}

/// What the annotation `clients-use` says.
pub(crate) fn clients_use(cluster: &EtcdCluster) -> Option<Stage> {
    match cluster.annotations().get(labels::CLIENTS_USE)?.as_str() {
        "tls" => Some(Stage::Tls),
        "plain" => Some(Stage::Plain),
        _ => None,
    }
}

/// Adds what depends on the cluster domain.
pub(crate) fn in_domain(view: &mut TlsView, cluster: &EtcdCluster, settings: &PodSettings) {
    let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
    // The flag or resolv.conf may be wrong. A SAN in either domain counts as working, so the operator does not overwrite it.
    let mut domains = BTreeSet::from([settings.cluster_domain.as_str()]);
    domains.extend(settings.resolver_domain.as_deref());
    if let Some(client) = &mut view.client {
        let hosts = |domain: &&str| dns_names(CertificateKind::Server, &name, &namespace, domain);
        client.hosts = domains.iter().flat_map(hosts).collect();
        client.hosts.retain(|host| host != "localhost");
    }
    let Some(peer) = &view.peer else { return };
    let source = if let Source::Usable(source) = &peer.source { Some(source) } else { None };
    let may_work = |san: &String| {
        let found = |domain| peer_sans::check(std::slice::from_ref(san), &name, &namespace, domain);
        // A SAN that matches only if any domain counts is for another cluster domain.
        domains.iter().any(|domain| found(Some(*domain)) == SanMatch::Yes) || found(None) == SanMatch::Maybe
    };
    let is_found = |one: &&Certificates| by_name(cluster) || one.names.iter().any(may_work);
    view.peer_in_dns =
        peer.copies.values().flatten().chain(source).filter(is_found).map(|one| one.id.clone()).collect();
}

/// Whether the cluster has one member, so that no peer connects to it.
fn is_alone(cluster: &EtcdCluster) -> bool {
    cluster.spec.replicas == 1 && cluster.status.as_ref().is_none_or(|status| status.ready_members <= 1)
}

fn check_peer_sans(cluster: &EtcdCluster, read: &ParsedSecret, domain: Option<&str>) -> SanMatch {
    peer_sans::check(&read.leaf.names, &cluster.name_any(), &cluster.namespace().unwrap_or_default(), domain)
}

/// The operator's client certificate. None until the CAs that members trust are known.
fn operator(
    cluster: &EtcdCluster,
    sources: &Sources,
    get: &impl GetSecret,
) -> Option<(String, CheckedSecret)> {
    let secret = &operator_secret(cluster)?;
    let mut trusted = Vec::new();
    for name in sources.copies.iter().chain([&sources.secret]).chain(&sources.clients) {
        if let Ok(found) = content(name, get(name)) {
            trusted.extend(x509::trusted(&*found?).unwrap_or_default());
        }
    }
    let leaf = content(secret, get(secret)).transpose()?.and_then(|own| {
        let purpose = Purpose { server: false, client: true };
        let mut leaf = x509::wanted_leaf(&own, purpose, &[])
            .map_err(|problems| format!("Secret {secret}: {}", problems.join("; ")))?;
        leaf.check_size_as_client(&trusted).map_err(|why| format!("Secret {secret}: {why}"))?;
        leaf.valid = leaf.verify(&trusted).map_err(|why| {
            let server = &sources.secret;
            format!("{CA_CRT} in Secret {server} does not verify {TLS_CRT} in Secret {secret}: {why}")
        })?;
        Ok(leaf)
    });
    let source = leaf.map(|leaf| Some(Packed::new(&leaf, &trusted, &trusted)));
    (!trusted.is_empty()).then(|| (secret.clone(), source))
}

/// A TLS Secret that has what etcd needs.
struct ParsedSecret {
    leaf: Leaf,
    trusts: Vec<pki::Ca>,
}

fn port(cluster: &EtcdCluster, sources: &Sources, get: &impl GetSecret) -> CheckedPort {
    let secret = sources.secret.clone();
    let copies = sources.copies.clone().map(|name| (get(&name), name));
    if copies.iter().any(|(copy, _)| matches!(copy, SecretState::Unknown)) {
        return CheckedPort { secret, source: Ok(None), copies: copies.map(|(_, name)| (name, None)) };
    }
    // A damaged Secret, or a foreign one with this name, does not count as a copy.
    let copy = |state: SecretState| {
        let content = state.owned_by(cluster)?;
        parsed(x509::leaf(&content, Purpose::default(), &[]), x509::trusted(&content)).ok()
    };
    let copies = copies.map(|(state, name)| (name, copy(state)));
    let source = wanted(cluster, sources, get(&secret)).and_then(|read| with_clients(read, sources, get));
    let source = source.and_then(|read| match read.as_ref().map(|read| read.leaf.verify(&read.trusts)) {
        Some(Err(why)) => Err(format!("{CA_CRT} in Secret {secret} does not verify {TLS_CRT}: {why}")),
        _ => Ok(read),
    });
    let source = source.and_then(|read| {
        let checked = read.iter().try_for_each(|read| check_ca_list(cluster, sources.port, read, &copies));
        checked.map(|()| read).map_err(|why| format!("Secret {secret}: {why}"))
    });
    let present = source.iter().flatten().chain(copies.iter().filter_map(|(_, copy)| copy.as_ref()));
    let all: BTreeMap<&String, &pki::Ca> =
        present.flat_map(|read| &read.trusts).map(|ca| (&ca.id, ca)).collect();
    let all: Vec<pki::Ca> = all.into_values().cloned().collect();
    let pack = |read: ParsedSecret| Packed::new(&read.leaf, &all, &read.trusts);
    let copies = copies.map(|(name, copy)| (name, copy.map(pack)));
    CheckedPort { secret, source: source.map(|read| read.map(pack)), copies }
}

/// Checks that a handshake has room for the CAs of a port. Without mTLS, etcd lists none.
fn check_ca_list(
    cluster: &EtcdCluster,
    port: Port,
    wanted: &ParsedSecret,
    copies: &[(String, Option<ParsedSecret>)],
) -> Result<(), String> {
    let has = cluster.status.as_ref().and_then(|status| status.observed.as_ref()?.tls.as_ref());
    if port == Port::Client && operator_secret(cluster).is_none() && !has.is_some_and(|tls| tls.client_mtls) {
        return Ok(());
    }
    let mounted =
        has.into_iter().flat_map(|tls| [&tls.client_server_secret_ref, &tls.peer_secret_ref]).flatten();
    let copy = |name: &str| copies.iter().find(|(copy, _)| copy == name)?.1.as_ref();
    let mounted = mounted.filter_map(|secret| copy(&secret.name)).next();
    handshake_size::check_cas(&wanted.trusts, mounted.map_or(&[], |copy| &copy.trusts))
}

/// A Secret's data. None until it is read.
fn content(secret: &str, state: SecretState) -> Result<Option<Arc<SecretData>>, String> {
    match state {
        SecretState::Unknown => Ok(None),
        SecretState::Absent => Err(format!("Secret {secret} does not exist")),
        SecretState::Refused(why) => Err(format!("Secret {secret} cannot be read: {why}")),
        SecretState::Present(content) => Ok(Some(content)),
    }
}

/// Adds the CAs of clients that have another issuer.
fn with_clients(
    read: Option<ParsedSecret>,
    sources: &Sources,
    get: &impl GetSecret,
) -> Result<Option<ParsedSecret>, String> {
    let Some(secret) = &sources.clients else { return Ok(read) };
    let Some(mut read) = read else { return Ok(None) };
    let Some(content) = content(secret, get(secret))? else { return Ok(None) };
    let more = x509::wanted_cas(&content).map_err(|problems| format!("Secret {secret}: {problems}"))?;
    let more = more.into_iter().filter(|one| read.trusts.iter().all(|known| known.id != one.id));
    let more: Vec<_> = more.collect();
    read.trusts.extend(more);
    Ok(Some(read))
}

/// Parses and checks the Secret that the spec references. None until it is read.
fn wanted(
    cluster: &EtcdCluster,
    sources: &Sources,
    state: SecretState,
) -> Result<Option<ParsedSecret>, String> {
    let secret = &sources.secret;
    let Some(content) = content(secret, state)? else { return Ok(None) };
    let ours = || is_of_cluster(&content.metadata(), cluster);
    if self_signed::signed(cluster, sources.port).is_some() && !ours() {
        return Err(format!("Secret {secret} does not belong to this cluster"));
    }
    let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
    let service = format!("{}.{namespace}.svc", names::headless_service(&name));
    // Every member is a client of the others.
    let purpose = Purpose { server: true, client: sources.port == Port::Peer };
    let mut sans = vec![format!("*.{service}")];
    let found = read(&content, purpose, &sans)
        // The client Service's name alone causes only a warning. It is listed too, so that one new certificate is enough.
        .or_else(|_| {
            let client_service = format!("{}.{namespace}.svc", names::client_service(&name));
            sans.extend((sources.port == Port::Client).then_some(client_service));
            read(&content, purpose, &sans)
        })
        .map_err(|problems| format!("Secret {secret}: {}", problems.join("; ")))?;
    match sources.port {
        Port::Client => handshake_size::check_server_chain(&content),
        Port::Peer => handshake_size::check_peer_chain(cluster, &content),
    }
    .map_err(|why| format!("Secret {secret}: {why}"))?;
    let checked = sources.port == Port::Peer && !by_name(cluster) && !is_alone(cluster);
    if checked && check_peer_sans(cluster, &found, None) == SanMatch::No {
        return Err(format!(
            "Secret {secret}: {TLS_CRT} needs the SAN {service} or the lower-case SAN *.{service}.<cluster domain>, because etcd looks up the address of each calling peer in DNS"
        ));
    }
    Ok(Some(found))
}

fn read(content: &SecretData, purpose: Purpose, names: &[String]) -> Result<ParsedSecret, Vec<String>> {
    parsed(x509::wanted_leaf(content, purpose, names), x509::wanted_cas(content))
}

fn parsed(
    leaf: Result<Leaf, Vec<String>>,
    trusts: Result<Vec<pki::Ca>, String>,
) -> Result<ParsedSecret, Vec<String>> {
    match (leaf, trusts) {
        (Ok(mut leaf), Ok(trusts)) => {
            if let Ok(valid) = leaf.verify(&trusts) {
                leaf.valid = valid;
            }
            Ok(ParsedSecret { leaf, trusts })
        }
        (leaf, trusts) => Err(leaf.err().into_iter().flatten().chain(trusts.err()).collect()),
    }
}

/// Builds a copy. None if one of its source Secrets has changed since the decision.
pub(crate) fn copy(
    cluster: &EtcdCluster,
    copy: &Copy,
    get: impl GetSecret,
) -> Result<Option<Secret>, BuildError> {
    let Some(sources) = sources(cluster).into_iter().find(|sources| sources.port == copy.port) else {
        return Ok(None);
    };
    let SecretState::Present(from) = get(&copy.certificate_of) else { return Ok(None) };
    let any = Purpose { server: false, client: false };
    if !x509::leaf(&from, any, &[]).is_ok_and(|leaf| leaf.id == copy.id) {
        return Ok(None);
    }
    let mut known = BTreeMap::new();
    for name in sources.copies.iter().chain([&sources.secret]).chain(&sources.clients) {
        if let SecretState::Present(content) = get(name) {
            let trusted = x509::trusted(&content).unwrap_or_default();
            known.extend(trusted.into_iter().map(|ca| (ca.id.clone(), ca.pem())));
        }
    }
    let bundle: Option<String> = copy.trusts.iter().map(|ca| known.get(&ca.id).map(String::as_str)).collect();
    let (Some(bundle), Some(certificate), Some(key)) = (bundle, from.get(TLS_CRT), from.get(TLS_KEY)) else {
        return Ok(None);
    };

    let data = [(CA_CRT, bundle.into_bytes()), (TLS_CRT, certificate.to_vec()), (TLS_KEY, key.to_vec())];
    secret::tls(cluster, copy.secret.clone(), data.into()).map(Some)
}

#[cfg(test)]
pub(crate) mod tests;
