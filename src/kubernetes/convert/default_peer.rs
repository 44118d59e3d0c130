//! Whether a cluster without `tls.peer` has self-signed peer certificates.
//!
//! A cluster gets them together with client TLS: when it is created, also over retained volumes, and when `tls.client` is added. A
//! cluster that already runs with client TLS keeps its peer port, so neither a takeover nor an operator upgrade restarts it. The
//! decision is `defaultPeer` in the members' TLS settings, which the status, the EtcdMembers and the PVCs all record.

use std::sync::Arc;

use etcd_operator_api::{EtcdCluster, EtcdMember, EtcdMemberTls, labels};
use etcd_operator_core::{
    certificates::Port,
    former::{FormerMember, Ownership},
    stage::Stage,
};
use kube::ResourceExt as _;

use crate::resources::spec_diff::mounts;

fn is_marked(tls: Option<&EtcdMemberTls>) -> bool {
    tls.is_some_and(|tls| tls.default_peer.is_some())
}

fn target(cluster: &EtcdCluster) -> Option<&EtcdMemberTls> {
    cluster.status.as_ref()?.observed.as_ref()?.tls.as_ref()
}

fn is_in_status(cluster: &EtcdCluster) -> bool {
    is_marked(target(cluster))
}

fn is_formed(cluster: &EtcdCluster) -> bool {
    cluster.status.as_ref().is_some_and(|status| status.cluster_id.is_some())
}

/// Whether the default may apply, by the spec and the status alone. The operator then reads the Secrets that it needs.
pub(crate) fn may_apply(cluster: &EtcdCluster) -> bool {
    let tls = cluster.spec.tls.as_ref();
    let is_undecided = !is_formed(cluster) || mounts(target(cluster)).stage(Port::Client) != Stage::Tls;
    tls.is_none_or(|tls| tls.peer.is_none())
        && (is_in_status(cluster) || (is_undecided && tls.is_some_and(|tls| tls.client.is_some())))
}

/// Whether the default applies. `clients_use` is what the clients are known to use.
pub(crate) fn applies(
    cluster: &EtcdCluster,
    members: &[Arc<EtcdMember>],
    former: &[FormerMember],
    clients_use: Option<Stage>,
) -> bool {
    // A volume without a record is taken to have what the spec asks for.
    let is_bare = |f: &FormerMember| f.cluster_id.is_none() && [f.member, f.pod] == [Ownership::Absent; 2];
    let is_new = !is_formed(cluster) && members.is_empty() && former.iter().all(is_bare);
    let has_it = (is_formed(cluster) && is_in_status(cluster))
        || members.iter().any(|m| is_marked(m.spec.tls.as_ref()));
    may_apply(cluster)
        && (is_new || has_it || is_due(cluster, members, clients_use))
        && !turned_off(cluster).contains(&Port::Peer)
}

/// Whether members with plain peers are about to close their client port, or to start after their adoption.
fn is_due(cluster: &EtcdCluster, members: &[Arc<EtcdMember>], clients_use: Option<Stage>) -> bool {
    let has_target = cluster.status.as_ref().is_some_and(|status| status.observed.is_some());
    let is_due = |member: &Arc<EtcdMember>| match mounts(member.spec.tls.as_ref()).stages() {
        [Stage::Plain, Stage::Plain] => true,
        [Stage::Both, Stage::Plain] => member.spec.dormant || clients_use == Some(Stage::Tls),
        [_, Stage::Plain] => member.spec.dormant && !has_target,
        _ => false,
    };
    is_formed(cluster) && !members.is_empty() && members.iter().all(is_due)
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
