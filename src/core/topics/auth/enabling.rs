//! Turning authentication on in a cluster that serves clients: first TLS, then the users, and only then authentication. So
//! no password crosses a plain connection, and no client with credentials is locked out.

use crate::{
    condition::ConditionStatus,
    former::Ownership,
    login::Login,
    running::is_up_to_date,
    situation::{ClusterSituation, MemberFacts},
    topics::{clients, membership::pause},
    view::Presence,
};

/// A failed login shows that authentication is on too. Clients must not depend on the operator's password.
pub(super) fn is_off(s: &ClusterSituation) -> bool {
    s.cluster.root.as_ref().is_some_and(|root| !root.was_enabled) && s.login == Login::Unknown
}

/// Whether no client can be connected: the cluster has yet to start, or is stopped.
pub(super) fn has_no_clients(s: &ClusterSituation) -> bool {
    let is_new = !s.is_formed() && s.members.iter().all(|m| m.pod == Presence::Absent);
    (is_new || pause::is_stopped(s)) && s.former.iter().all(|f| f.pod != Ownership::Orphan)
}

/// Whether authentication is yet to be turned on in a cluster that has let no client in since its members started.
pub(crate) fn is_pending(s: &ClusterSituation) -> bool {
    is_off(s) && (has_no_clients(s) || s.cluster.recorded.auth_pending)
}

/// Whether authentication is yet to be turned on, and clients may be connected. Without clients, the Service is closed meanwhile.
pub(super) fn is_under_way(s: &ClusterSituation) -> bool {
    is_off(s) && !s.cluster.recorded.auth_pending
}

/// Whether an EtcdMember lacks the client TLS of the spec.
fn moves_to_tls(s: &ClusterSituation) -> bool {
    let has_it = |m: &MemberFacts| {
        let tls = &m.member.blueprint.tls;
        tls.client.is_some() && !tls.also_plain && (tls.mutual || !s.cluster.tls.mutual)
    };
    s.cluster.tls.client.is_some() && !s.staying().all(has_it)
}

/// Whether a running member may lack the client TLS of the spec.
pub(super) fn awaits_tls(s: &ClusterSituation) -> bool {
    let lags = || s.cluster.tls.client.is_some() && !s.staying().all(|m| is_up_to_date(m) || m.is_down());
    is_off(s) && (moves_to_tls(s) || lags())
}

/// Why authentication is not turned on yet.
pub(super) fn waits(s: &ClusterSituation) -> Option<&'static str> {
    if awaits_tls(s) {
        return Some(
            "authentication stays off until all members take only the client TLS of the spec. If clients are moving to TLS, set the annotation etcd-operator.cozystack.io/clients-use=tls once all clients use TLS",
        );
    }
    if is_under_way(s) && clients::condition(s).is_some_and(|ready| ready.status != ConditionStatus::True) {
        return Some(
            "authentication stays off until each client has its credentials. See the condition ClientsReady",
        );
    }
    let lacks_users = s.cluster.users.is_some() && !s.cluster.root.as_ref()?.users_ready;
    (lacks_users && is_under_way(s)).then_some(
        "authentication stays off until etcd has all users of the spec. See the condition UsersReady",
    )
}
