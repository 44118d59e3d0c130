//! Owns a member's addresses, from its own object alone: they are its identity in etcd's list and
//! must come out the same for its whole life. No I/O.

use etcd_operator_api::{
    EtcdMember, labels,
    names::{self, Scheme},
};
use k8s_openapi::api::core::v1::{Pod, Volume, VolumeMount};
use sha1::{Digest as _, Sha1};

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
        .filter(|name| is_dns_label(name))
        .cloned()
        .unwrap_or_else(|| names::headless_service(&member.spec.cluster_name))
}

fn is_dns_label(name: &str) -> bool {
    let plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
    (1..=63).contains(&name.len())
        && name.bytes().all(plain)
        && !name.starts_with('-')
        && !name.ends_with('-')
}

/// The directory inside the volume that holds the member's data; none is the root. Where its process has answered counts.
/// Until then it is what an adopted member's annotation says, which others may edit or remove.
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

/// Whether the client port speaks TLS.
pub(crate) fn client_scheme(member: &EtcdMember) -> Scheme {
    let tls = member.spec.tls.as_ref().is_some_and(|tls| tls.client_server_secret_ref.is_some());
    if tls { Scheme::Https } else { Scheme::Http }
}

/// Whether the peer port speaks TLS.
pub(crate) fn peer_scheme(member: &EtcdMember) -> Scheme {
    let tls = member.spec.tls.as_ref().is_some_and(|tls| tls.peer_secret_ref.is_some() || tls.peer_auto_tls);
    if tls { Scheme::Https } else { Scheme::Http }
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

/// The member's peer URL: a name, never an address.
pub fn peer_url(member: &EtcdMember) -> String {
    let (name, namespace) = name_and_namespace(member);
    match peer_host(member) {
        Some(host) => format!("{}://{host}:{}", peer_scheme(member).as_str(), names::PEER_PORT),
        None => names::peer_url(peer_scheme(member), name, &service(member), namespace),
    }
}

/// The host by which etcd knows an adopted member. Only its own DNS name counts: cut after the Service or the namespace, or with
/// the cluster's domain.
fn peer_host(member: &EtcdMember) -> Option<&str> {
    let host = member.metadata.annotations.as_ref()?.get(labels::PEER_HOST)?;
    let is_own = host.split('.').zip(dns_name(member).split('.')).all(|(has, wants)| has == wants);
    (is_own && host.contains('.') && host.split('.').all(is_dns_label)).then_some(host.as_str())
}

/// The cluster ID that etcd computes when this member forms a cluster alone (`--initial-cluster-state=new` with
/// itself in the list). The member ID is the first eight bytes of SHA-1 over its peer URL and the cluster token, the
/// cluster ID the same over the member ID (etcd's `server/etcdserver/api/membership`, unchanged from 3.5 to 3.7).
pub fn founds(member: &EtcdMember) -> u64 {
    let first_eight = |bytes: &[u8]| {
        let digest = Sha1::digest(bytes);
        digest.iter().take(8).fold(0, |id, byte| id << 8 | u64::from(*byte))
    };
    let member_id = first_eight(format!("{}{}", peer_url(member), member.spec.cluster_token).as_bytes());
    first_eight(&member_id.to_be_bytes())
}

/// The member's client URL, as it advertises it.
pub fn client_url(member: &EtcdMember) -> String {
    let (name, namespace) = name_and_namespace(member);
    names::client_url(client_scheme(member), name, &service(member), namespace)
}
