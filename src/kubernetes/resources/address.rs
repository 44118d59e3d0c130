//! A member's URLs and data directory, computed from its EtcdMember alone. The URLs identify the member in etcd's member
//! list, so only their scheme may ever change.

use std::sync::Arc;

use etcd_operator_api::{
    EtcdCluster, EtcdMember, StorageMedium, labels,
    names::{self, Scheme},
};
use etcd_operator_core::{certificates::Port, stage::Stage};
use k8s_openapi::api::core::v1::{Pod, Volume, VolumeMount};
use sha1::{Digest as _, Sha1};

use crate::resources::{secret, spec_diff::mounts};

/// The root of a volume, as [`data_dir`] and `status.dataDir` name it. No directory has this name.
const ROOT: &str = ".";

/// The argument that tells etcd where its data is.
pub(crate) const DATA_DIR_FLAG: &str = "--data-dir=";

/// The headless Service that a member's DNS name is under: the cluster's, or what an adopted
/// member's annotation says. A value that cannot be a Service's name is not used; the peer URL then
/// differs from the one in etcd's list, and the member is reported instead of started.
pub(crate) fn service(member: &EtcdMember) -> String {
    let annotations = member.metadata.annotations.as_ref();
    annotations
        .and_then(|a| a.get(labels::HEADLESS_SERVICE_NAME))
        .filter(|name| names::is_dns_label(name))
        .cloned()
        .unwrap_or_else(|| names::headless_service(&member.spec.cluster_name))
}

/// The directory inside the volume that holds the member's data. `None` means the root. The status records the directory
/// once etcd has answered from it. Until then an adopted member's annotation counts, which others may edit or remove.
pub(crate) fn data_dir_subpath(member: &EtcdMember) -> Option<&str> {
    let recorded = member.status.as_ref().and_then(|status| status.data_dir.as_ref());
    let noted = || member.metadata.annotations.as_ref()?.get(labels::DATA_DIR_SUBPATH);
    labels::data_dir_subpath(recorded.or_else(noted)?)
}

/// The directory of the volume in which etcd in this Pod has its data, [`ROOT`] for the root. None if that is not one
/// directory at the top of the member's volume. Other operators mount the volume elsewhere.
pub(crate) fn data_dir(pod: &Pod) -> Option<String> {
    let spec = pod.spec.as_ref()?;
    let claim = names::pvc(pod.metadata.name.as_deref()?);
    let is_data = |v: &&Volume| v.persistent_volume_claim.as_ref().is_some_and(|c| c.claim_name == claim);
    let volume = spec.volumes.iter().flatten().find(is_data)?;
    let container = spec.containers.iter().find(|c| c.name == names::CONTAINER)?;
    let whole = |m: &&VolumeMount| m.name == volume.name && m.sub_path.as_deref().is_none_or(str::is_empty);
    let mount = container.volume_mounts.iter().flatten().find(whole)?;
    let path = container.args.iter().flatten().find_map(|arg| arg.strip_prefix(DATA_DIR_FLAG))?;
    match path.strip_prefix(mount.mount_path.trim_end_matches('/'))?.trim_end_matches('/') {
        "" => Some(ROOT.to_owned()),
        below => labels::data_dir_subpath(below.strip_prefix('/')?).map(str::to_owned),
    }
}

/// The UID of what holds the member's data, its PVC or its Pod, once that is recorded.
pub(crate) fn data_uid(member: &EtcdMember) -> Option<&str> {
    let of_status = || {
        let status = member.status.as_ref()?;
        if member.spec.storage.medium == StorageMedium::Memory {
            status.pod_uid.as_ref()
        } else {
            status.pvc_uid.as_ref()
        }
    };
    let adopted = member.metadata.annotations.as_ref().and_then(|all| all.get(labels::ADOPTED));
    adopted.or_else(of_status).map(String::as_str).filter(|uid| !uid.is_empty())
}

/// The member's TLS stage on this port.
pub(crate) fn stage(member: &EtcdMember, port: Port) -> Stage {
    mounts(member.spec.tls.as_ref()).stage(port)
}

/// One URL for each scheme that the member advertises for this port, joined by commas.
pub(crate) fn urls(member: &EtcdMember, port: Port, url: impl Fn(Scheme) -> String) -> String {
    match stage(member, port) {
        Stage::Plain => url(Scheme::Http),
        Stage::Both | Stage::ListensPlain | Stage::ListensTls => {
            [Scheme::Http, Scheme::Https].map(url).join(",")
        }
        Stage::Tls | Stage::Unverified | Stage::Auto => url(Scheme::Https),
    }
}

/// Whether the peer port listens with TLS.
pub(crate) fn peer_scheme(member: &EtcdMember) -> Scheme {
    if matches!(stage(member, Port::Peer), Stage::Plain | Stage::ListensPlain) {
        Scheme::Http
    } else {
        Scheme::Https
    }
}

/// Whether the operator and its agent connect to this member with TLS. During a TLS transition its Pod may be in either of
/// two stages, so the result is what both stages accept. A spec that has lost its TLS must not
/// expose the password.
pub(crate) fn connects_with_tls(cluster: &EtcdCluster, member: Option<&EtcdMember>) -> bool {
    let status = cluster.status.as_ref();
    let from = status.and_then(|status| status.tls_pass.as_ref()).map(|pass| &pass.from);
    let to = status.and_then(|status| status.observed.as_ref()).filter(|_| from.is_some()).map(|to| &to.tls);
    let all = [member.map(|member| &member.spec.tls), from, to].into_iter().flatten();
    let only = all.map(|tls| mounts(tls.as_ref()).stage(Port::Client)).find(|stage| *stage != Stage::Both);
    let asked = cluster.spec.tls.as_ref().is_some_and(|tls| tls.client.is_some());
    only.map_or(asked, |stage| stage == Stage::Tls) || (!asked && password_needs_tls(cluster))
}

/// Whether root's password is held back, because authentication waits until these members have TLS.
pub(crate) fn withholds_password(cluster: &EtcdCluster, members: &[Arc<EtcdMember>]) -> bool {
    password_needs_tls(cluster)
        && cluster.status.as_ref().is_none_or(|status| !status.auth_enabled)
        && members.iter().any(|member| !connects_with_tls(cluster, Some(member)))
}

/// Whether the cluster has a root password that must not cross a plain connection.
fn password_needs_tls(cluster: &EtcdCluster) -> bool {
    secret::root_secret_name(cluster).is_some()
        && cluster.spec.auth.as_ref().is_some_and(|auth| !auth.allow_plaintext)
}

fn name_and_namespace(member: &EtcdMember) -> (&str, &str) {
    let name = member.metadata.name.as_deref().unwrap_or_default();
    (name, member.metadata.namespace.as_deref().unwrap_or_default())
}

/// The member's DNS name, `<member>.<service>.<namespace>.svc`, which its certificate must carry.
/// It ends at `.svc`, so that it resolves under any cluster domain.
pub fn dns_name(member: &EtcdMember) -> String {
    let (name, namespace) = name_and_namespace(member);
    names::host(name, &service(member), namespace)
}

/// The member's peer URL, with a DNS name and never an IP. Two URLs while peer TLS is being turned on or off.
pub fn peer_url(member: &EtcdMember) -> String {
    let (name, namespace) = name_and_namespace(member);
    urls(member, Port::Peer, |scheme| match peer_host(member) {
        Some(host) => format!("{}://{host}:{}", scheme.as_str(), names::PEER_PORT),
        None => names::peer_url(scheme, name, &service(member), namespace),
    })
}

/// The host by which etcd knows an adopted member. Only its own DNS name counts: cut after the Service or the namespace, or with
/// the cluster's domain.
fn peer_host(member: &EtcdMember) -> Option<&str> {
    let host = member.metadata.annotations.as_ref()?.get(labels::PEER_HOST)?;
    let is_own = host.split('.').zip(dns_name(member).split('.')).all(|(has, wants)| has == wants);
    (is_own && host.contains('.') && host.split('.').all(names::is_dns_label)).then_some(host.as_str())
}

/// The cluster ID that etcd computes when this member forms a cluster alone (`--initial-cluster-state=new` with
/// itself in the list). The member ID is the first eight bytes of SHA-1 over its peer URL and the cluster token, the
/// cluster ID the same over the member ID (etcd's `server/etcdserver/api/membership`, unchanged from 3.5 to 3.7).
pub fn seed_cluster_id(member: &EtcdMember) -> u64 {
    let first_eight = |bytes: &[u8]| {
        let digest = Sha1::digest(bytes);
        digest.iter().take(8).fold(0, |id, byte| id << 8 | u64::from(*byte))
    };
    let urls = peer_url(member).replace(',', "");
    let member_id = first_eight(format!("{urls}{}", member.spec.cluster_token).as_bytes());
    first_eight(&member_id.to_be_bytes())
}

/// The member's advertised client URL. Two URLs while client TLS is being turned on or off.
pub fn client_url(member: &EtcdMember) -> String {
    let (name, namespace) = name_and_namespace(member);
    urls(member, Port::Client, |scheme| names::client_url(scheme, name, &service(member), namespace))
}
