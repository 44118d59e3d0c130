//! Whether a cluster without `tls.peer` has self-signed peer certificates.
//!
//! A new cluster with client TLS gets them. Any other cluster keeps what its members have. The decision is `defaultPeer` in the
//! members' TLS settings, which the status, the EtcdMembers and the PVCs all record.

use etcd_operator_api::{EtcdCluster, EtcdMember, EtcdMemberTls, labels};
use etcd_operator_core::certificates::Port;
use kube::ResourceExt as _;

fn is_marked(tls: Option<&EtcdMemberTls>) -> bool {
    tls.is_some_and(|tls| tls.default_peer.is_some())
}

fn is_in_status(cluster: &EtcdCluster) -> bool {
    is_marked(cluster.status.as_ref().and_then(|status| status.observed.as_ref()?.tls.as_ref()))
}

fn is_formed(cluster: &EtcdCluster) -> bool {
    cluster.status.as_ref().is_some_and(|status| status.cluster_id.is_some())
}

/// Whether the default may apply, by the spec and the status alone. The operator then reads the Secrets that it needs.
pub(crate) fn may_apply(cluster: &EtcdCluster) -> bool {
    let tls = cluster.spec.tls.as_ref();
    let is_undecided =
        !is_formed(cluster) || cluster.status.as_ref().is_some_and(|status| status.observed.is_none());
    tls.is_none_or(|tls| tls.peer.is_none())
        && (is_in_status(cluster) || (is_undecided && tls.is_some_and(|tls| tls.client.is_some())))
}

/// Whether the default applies. `has_former` says that objects of a former cluster may be adopted.
pub(crate) fn applies<'a>(
    cluster: &EtcdCluster,
    members: impl IntoIterator<Item = &'a EtcdMember>,
    has_former: bool,
) -> bool {
    let mut members = members.into_iter().peekable();
    let is_new = !is_formed(cluster) && !has_former && members.peek().is_none();
    let has_it =
        (is_formed(cluster) && is_in_status(cluster)) || members.any(|m| is_marked(m.spec.tls.as_ref()));
    may_apply(cluster) && (is_new || has_it) && !turned_off(cluster).contains(&Port::Peer)
}

/// Whether the members of the target verify peers by name.
pub(crate) fn by_name(cluster: &EtcdCluster) -> bool {
    let asked = cluster.spec.options.as_ref().and_then(|options| options.verify_peers_by_name);
    asked.unwrap_or_else(|| is_in_status(cluster))
}

/// The ports that the user allows to lose TLS.
pub(crate) fn turned_off(cluster: &EtcdCluster) -> Vec<Port> {
    let named = cluster.annotations().get(labels::TURN_OFF_TLS).map_or("", String::as_str);
    let in_spec = cluster.spec.tls.as_ref().and_then(|tls| tls.peer.as_ref()?.plaintext.as_ref()).is_some();
    let is_off = |port: &Port| {
        (*port == Port::Peer && in_spec) || named.split(',').any(|name| name.trim() == port.name())
    };
    Port::ALL.into_iter().filter(is_off).collect()
}
