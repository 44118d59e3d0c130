//! Connects to the etcd in a Pod by port-forward, with the certificates and the password that the user may read.
//!
//! The member's own DNS name is verified, as in the operator, so certificates need no SAN for `localhost`.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    time::Duration,
};

use etcd_operator_api::{EtcdCluster, EtcdMember, names};
use etcd_operator_core::{
    etcd::EtcdFailure,
    ids::{ClusterId, MemberId},
    observed::{Endpoint, Expected},
    time::Time,
};
use etcd_operator_etcd::{
    Channels, Deadlines, Dialer, Etcd, EtcdReads as _, Keys, Route, Stream, TlsConfig, Tunnel,
};
use etcd_operator_kubernetes::client::error::chain;
use futures::future::join_all;
use k8s_openapi::api::core::v1::{Container, Pod, Secret};
use kube::{Api, ResourceExt as _, client::UpgradeConnectionError};

use super::login::{Login, User};
use super::{Kubernetes, request};
use crate::failure::Failure;

/// For one read, including its port-forward. The user may be far from the API server.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// An etcd client for a set of Pods.
pub struct EtcdConnection {
    /// The client.
    pub etcd: Etcd,
    /// By Pod name, for running Pods.
    pub targets: BTreeMap<String, Endpoint>,
    /// For the connections of other programs.
    pub(crate) tunnel: Tunnel,
    /// None for plain HTTP.
    pub(crate) tls: Option<TlsConfig>,
    /// Name and password.
    pub(crate) login: Option<(String, String)>,
    /// Why the password that the cluster names could not be read.
    pub(crate) credentials_error: Option<Failure>,
}

impl EtcdConnection {
    /// The Pods must belong to one cluster and one namespace. Connects on the first request.
    ///
    /// # Errors
    /// If a required Secret cannot be read or lacks a key.
    pub async fn open(
        kubernetes: &Kubernetes,
        cluster: Option<&EtcdCluster>,
        members: &[EtcdMember],
        pods: &[Pod],
    ) -> Result<Self, Failure> {
        let namespace = pods.first().and_then(|pod| pod.namespace()).unwrap_or_default();
        let tls = async {
            let Some(server) = common_server_tls(pods) else { return Ok(None) };
            certificates(&kubernetes.api(&namespace), &server, cluster).await.map(Some)
        };
        let (tls, user) = futures::join!(tls, User::find(kubernetes, cluster));
        let tls = tls?;
        let deadlines = Deadlines {
            connect: READ_TIMEOUT,
            read: READ_TIMEOUT,
            membership: READ_TIMEOUT * 2,
            ..Deadlines::default()
        };
        let tunnel = tunnel(kubernetes.api(&namespace));
        let dialer = Dialer::new(deadlines, Arc::new(tls.clone().map(Arc::new))).through(tunnel.clone());
        let channels = Arc::new(Channels::new());
        let etcd = || Etcd::new(channels.clone(), dialer.clone(), Arc::new(|| Time(0)));
        let targets = pods.iter().filter_map(|pod| Some((pod.name_any(), target(pod, cluster, members)?)));
        let targets: BTreeMap<String, Endpoint> = targets.collect();
        let (user, credentials_error) = match user {
            Ok(user) => (user, None),
            // Many requests work without a password.
            Err(failure) if kubernetes.flags.credentials_secret.is_none() => (None, Some(failure)),
            Err(failure) => return Err(failure),
        };
        let login = user.as_ref().map(|user| (user.name.clone(), user.password.clone()));
        let etcd = match user {
            Some(user) => {
                let login = Login::new(user, etcd(), targets.values().cloned().collect());
                etcd().with_credentials(Arc::new(login))
            }
            None => etcd(),
        };
        Ok(Self { etcd, targets, tunnel, tls, login, credentials_error })
    }

    /// Connects to a voter, to read and write keys.
    pub(crate) async fn open_keys(&self) -> Result<Keys, EtcdFailure> {
        let routes =
            self.targets.values().map(|target| Route::through(&self.tunnel, target, self.tls.as_ref()));
        Keys::connect(&routes.collect::<Result<Vec<_>, _>>()?, self.login.as_ref()).await
    }

    /// The endpoint with its cluster ID and member ID. A write verifies both on its own connection.
    pub(crate) async fn with_ids(&self, target: &Endpoint) -> Result<Endpoint, EtcdFailure> {
        let status = self.etcd.status(target).await?;
        let mut target = target.clone();
        target.expected.cluster_id.get_or_insert(status.cluster_id);
        target.expected.member_id.get_or_insert(status.member_id);
        Ok(target)
    }
}

/// A port-forward to the Pod's client port.
fn tunnel(pods: Api<Pod>) -> Tunnel {
    Tunnel::new(move |target| {
        let pods = pods.clone();
        Box::pin(async move {
            let forwarded = pods.portforward(target.member.as_str(), &[names::CLIENT_PORT]).await;
            let stream = forwarded
                .map_err(|e| io::Error::other(port_forward_error(&e)))?
                .take_stream(names::CLIENT_PORT);
            let stream = stream.ok_or_else(|| io::Error::other("the port-forward has no stream"))?;
            Ok(Box::new(stream) as Box<dyn Stream>)
        })
    })
}

fn port_forward_error(error: &kube::Error) -> String {
    let forbidden = match error {
        kube::Error::Api(status) => status.code == 403,
        kube::Error::UpgradeConnection(UpgradeConnectionError::ProtocolSwitch(code)) => code.as_u16() == 403,
        _ => false,
    };
    match error {
        _ if forbidden => {
            "port-forward is forbidden. You need the RBAC verbs get and create on pods/portforward".to_owned()
        }
        kube::Error::Api(status) => format!("port-forward failed: {}", status.message),
        other => format!("port-forward failed: {}", chain(other)),
    }
}

/// The endpoint of a running Pod. The Pod's IP is never dialled; it only appears in messages.
fn target(pod: &Pod, cluster: Option<&EtcdCluster>, members: &[EtcdMember]) -> Option<Endpoint> {
    let name = pod.name_any();
    let status = pod.status.as_ref().filter(|s| s.phase.as_deref() == Some("Running"))?;
    let address = status.pod_ip.as_deref()?.parse().ok()?;
    let spec = pod.spec.as_ref()?;
    // A StatefulSet's Pod gets both fields too.
    let host = spec.hostname.as_deref().unwrap_or(&name);
    let service = spec.subdomain.as_deref().unwrap_or_default();
    let member = members.iter().find(|m| m.name_any() == name).and_then(|m| m.status.as_ref());
    let expected = Expected {
        cluster_id: cluster.and_then(|c| c.status.as_ref()?.cluster_id.as_deref()?.parse::<ClusterId>().ok()),
        member_id: member.and_then(|m| m.member_id.as_deref()?.parse::<MemberId>().ok()),
    };
    let server_name = names::host(host, service, &pod.namespace().unwrap_or_default());
    Some(Endpoint::new(name.into(), pod.uid().unwrap_or_default().into(), address, server_name, expected))
}

/// The TLS settings of a Pod's client port.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ServerTls {
    /// Secret with the server's certificate.
    pub(crate) secret: String,
    /// Whether clients need a certificate.
    pub(crate) mtls: bool,
}

/// None if the Pod's etcd speaks plain HTTP.
pub(crate) fn server_tls(pod: &Pod) -> Option<ServerTls> {
    let container = etcd(pod)?;
    let mtls = flag(container, "--client-cert-auth").is_some_and(|value| value != "false")
        || flag(container, "--trusted-ca-file").is_some();
    Some(ServerTls { secret: secret_with(pod, "--cert-file")?, mtls })
}

/// The settings that work for all of these Pods. The Pods differ while TLS or mTLS is being turned on or off.
fn common_server_tls(pods: &[Pod]) -> Option<ServerTls> {
    let also_plain = |pod: &Pod| {
        let urls = etcd(pod).and_then(|container| flag(container, "--listen-client-urls"));
        urls.is_some_and(|urls| urls.starts_with("http://0.0.0.0:"))
    };
    let (tls, plain): (Vec<&Pod>, Vec<&Pod>) = pods.iter().partition(|pod| server_tls(pod).is_some());
    if !plain.is_empty() && tls.iter().copied().all(also_plain) {
        return None;
    }
    tls.into_iter().filter_map(server_tls).min_by_key(|server| !server.mtls)
}

fn etcd(pod: &Pod) -> Option<&Container> {
    pod.spec.as_ref()?.containers.iter().find(|c| c.name == names::CONTAINER)
}

/// The Secret that holds the file of this etcd flag.
pub fn secret_with(pod: &Pod, name: &str) -> Option<String> {
    let container = etcd(pod)?;
    let file = flag(container, name)?;
    let mounts = container.volume_mounts.iter().flatten().filter(|m| file.starts_with(&m.mount_path));
    let volume = &mounts.max_by_key(|m| m.mount_path.len())?.name;
    let volume = pod.spec.as_ref()?.volumes.iter().flatten().find(|v| v.name == *volume)?;
    volume.secret.as_ref()?.secret_name.clone()
}

/// The value of an etcd flag, or of its environment variable.
fn flag<'a>(container: &'a Container, name: &str) -> Option<&'a str> {
    let variable = format!("ETCD_{}", name.trim_start_matches('-').to_uppercase().replace('-', "_"));
    let set = container.env.iter().flatten().rfind(|set| set.name == variable);
    argument(container, name).or_else(|| set?.value.as_deref().filter(|value| !value.is_empty()))
}

/// The value of a flag; empty for a flag without one.
fn argument<'a>(container: &'a Container, name: &str) -> Option<&'a str> {
    let words: Vec<&str> =
        container.command.iter().chain(&container.args).flatten().map(String::as_str).collect();
    let at = words
        .iter()
        .position(|w| w.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('=')))?;
    match words[at].split_once('=') {
        Some((_, value)) => Some(value),
        None => Some(words.get(at + 1).copied().filter(|next| !next.starts_with("--")).unwrap_or_default()),
    }
}

/// The Secrets that may hold a CA or a client certificate, best first: the operator's client certificate, then the server's.
/// The operator's copy, which the Pod mounts, may be the only one that still has a previous CA.
fn secret_candidates(server: &ServerTls, cluster: Option<&EtcdCluster>) -> Vec<String> {
    let name = cluster.map(|cluster| cluster.name_any()).unwrap_or_default();
    let tls = cluster.and_then(|cluster| cluster.spec.tls.as_ref());
    let named = tls.into_iter().flat_map(|tls| [tls.operator_secret(&name), tls.server_secret(&name)]);
    let mut all: Vec<String> = Vec::new();
    for secret in named.flatten().chain([server.secret.clone()]) {
        if !all.contains(&secret) {
            all.push(secret);
        }
    }
    all
}

async fn certificates(
    secrets: &Api<Secret>,
    server: &ServerTls,
    cluster: Option<&EtcdCluster>,
) -> Result<TlsConfig, Failure> {
    let read = async |name: String| request(format!("reading Secret {name}"), secrets.get(&name)).await;
    tls(server, join_all(secret_candidates(server, cluster).into_iter().map(read)).await)
}

/// Trusts the CAs of all the Secrets, because their issuers may differ. The server's own key is used only if no other key
/// can be read.
fn tls(wanted: &ServerTls, read: Vec<Result<Secret, Failure>>) -> Result<TlsConfig, Failure> {
    let text = |secret: &Secret, key: &str| {
        let value = secret.data.as_ref()?.get(key)?;
        Some(String::from_utf8_lossy(&value.0).into_owned()).filter(|text| !text.trim().is_empty())
    };
    let pair = |secret: &Secret| Some((text(secret, "tls.crt")?, text(secret, "tls.key")?));
    let found = || read.iter().flatten();
    let ca: BTreeSet<String> = found().filter_map(|secret| text(secret, "ca.crt")).collect();
    let identity = found().find_map(pair).filter(|_| wanted.mtls);
    if !ca.is_empty() && identity.is_some() == wanted.mtls {
        return Ok(TlsConfig::new(&ca.into_iter().collect::<Vec<_>>().join("\n"), identity.as_ref()));
    }
    // A failure to read one Secret explains more than a key missing from another.
    let lacks = if ca.is_empty() { "ca.crt" } else { "tls.crt or tls.key" };
    let none = || {
        Failure::refused(format!(
            "cannot connect to etcd: it uses TLS, and Secret {} has no {lacks}",
            wanted.secret
        ))
    };
    Err(read.into_iter().find_map(Result::err).unwrap_or_else(none))
}

#[cfg(test)]
mod tests;
