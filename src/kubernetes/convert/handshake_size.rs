//! Decides which limits on the size of a TLS handshake apply to a cluster's Secrets. Only a Secret of the spec is refused.
//! A copy stays valid, because members run with it.

use std::collections::BTreeMap;

use etcd_operator_api::EtcdCluster;
use etcd_operator_core::{patches::RECEIVES_LONG_CHAINS, version::EtcdVersion};
use etcd_operator_pki::{self as pki, TLS_CRT};

use crate::access::secret_state::SecretData;

/// Checks the server's chain, which the operator, its helper Pods and the plugin receive.
pub(super) fn check_server_chain(secret: &SecretData) -> Result<(), String> {
    pki::check_chain_size(&secret.get(TLS_CRT).unwrap_or_default())
}

/// Checks the peers' chain, which only etcd receives. A peer asks for no session ticket, which would have to hold the chain.
pub(super) fn check_peer_chain(cluster: &EtcdCluster, secret: &SecretData) -> Result<(), String> {
    let running = cluster.status.iter().flat_map(|status| &status.running_version);
    let versions = running.flat_map(|all| all.split(',')).chain([cluster.spec.version.as_str()]);
    let oldest = versions.filter_map(|version| version.trim().parse::<EtcdVersion>().ok()).min();
    if oldest.and_then(|oldest| RECEIVES_LONG_CHAINS.missing_in(oldest)).is_none() {
        return Ok(());
    }
    check_server_chain(secret)
        .map_err(|why| format!("{why}, or upgrade etcd to {RECEIVES_LONG_CHAINS} first"))
}

/// Checks the CAs that a port with mTLS is to trust. During a rotation it also trusts the `mounted` ones.
pub(super) fn check_cas(wanted: &[pki::Ca], mounted: &[pki::Ca]) -> Result<(), String> {
    pki::check_ca_list_size(wanted).map_err(|why| format!("{why}. Remove the CAs that are not needed"))?;
    // A smaller bundle is the only remedy for members that have too many CAs already.
    if pki::check_ca_list_size(mounted).is_err() {
        return Ok(());
    }
    let both = BTreeMap::from_iter(wanted.iter().chain(mounted).map(|ca| (&ca.id, ca)));
    pki::check_ca_list_size(both.into_values()).map_err(|why| {
        format!("{why}. That includes the members' current CAs, which they trust during a rotation. Replace fewer CAs at a time")
    })
}
