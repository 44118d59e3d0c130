//! The access that is in force: what running members ask of clients and peers. It lags behind the spec, for as long as the user
//! likes with OnDelete.

use crate::{
    certificates::{MemberTls, Port},
    situation::{ClusterSituation, MemberFacts},
    stage::Stage,
};

/// The weakest of what the members do.
pub(crate) struct EffectiveAccess<'a> {
    /// Whether etcd asks for a login.
    pub auth: bool,
    /// Whether a member takes clients without TLS.
    pub plain_clients: bool,
    /// Whether all members ask clients for a certificate.
    pub mutual: bool,
    /// Whether a member takes peers without TLS.
    pub plain_peers: bool,
    /// The JWT key of each member whose Pod records one.
    pub jwt_keys: Vec<(&'a MemberFacts, &'a str)>,
}

pub(crate) fn effective_access(s: &ClusterSituation) -> EffectiveAccess<'_> {
    // A Pod may still be in the stage before that of its member.
    let before = || s.cluster.recorded.tls_pass.iter().map(|pass| &pass.from);
    let any =
        |has: fn(&MemberTls) -> bool| s.staying().map(|m| &m.member.blueprint.tls).chain(before()).any(has);
    let plain_clients = any(|tls| tls.stage(Port::Client) != Stage::Tls);
    EffectiveAccess {
        auth: s.cluster.root.as_ref().is_some_and(|root| root.was_enabled),
        plain_clients,
        mutual: !s.members.is_empty() && !plain_clients && !any(|tls| !tls.mutual),
        plain_peers: any(|tls| matches!(tls.stage(Port::Peer), Stage::Plain | Stage::ListensPlain)),
        jwt_keys: s.staying().filter_map(|m| Some((m, m.pod.present()?.jwt_key.as_deref()?))).collect(),
    }
}
