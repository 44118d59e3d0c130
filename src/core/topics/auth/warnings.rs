//! Warnings about ways around authentication and mTLS, by the access that is in force.

use crate::{condition::ReasonMessage, evidence::access, reason::Reason, situation::ClusterSituation};

pub(crate) fn all(s: &ClusterSituation) -> impl Iterator<Item = ReasonMessage> {
    let (access, tls) = (access::effective_access(s), &s.cluster.tls);
    let is_warned = s.cluster.warnings.iter().any(|warning| warning.reason == Reason::PasswordsUnencrypted);
    let passwords = (access.auth && access.plain_clients && tls.client.is_some() && !is_warned).then(|| {
        let message = "passwords and tokens may cross the network unencrypted, also root's, until all members take only TLS. Change the passwords afterwards";
        (Reason::PasswordsUnencrypted, message.to_owned())
    });
    let checks_clients = s.cluster.root.is_some() || tls.mutual || access.mutual;
    let peers = (checks_clients && access.plain_peers).then(|| {
        let remedy = if tls.peer.is_some() { "That ends when all members have tls.peer" } else { "Set tls.peer to {selfSigned: {}}" };
        let message = format!(
            "the peer port has no TLS, so any Pod that reaches port 2380 can bypass mTLS and authentication. {remedy}"
        );
        (Reason::PeersUnverified, message)
    });
    passwords.into_iter().chain(peers)
}
