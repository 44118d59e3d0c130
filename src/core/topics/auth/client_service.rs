//! Keeps the client Service of a cluster with `spec.auth` closed, selecting no Pod, until authentication is on.
//!
//! Invariant: a Service is closed only when it is created, or while its cluster has no member and none to adopt. So the
//! Service never loses an endpoint. The Service itself records that it is closed, so a lost status neither opens nor closes
//! it.

use crate::{
    action::{ClusterAction, ClusterDecision, act},
    condition::ReasonMessage,
    login::Login,
    reason::Reason,
    situation::ClusterSituation,
    topics::auth::{enabling, root_password},
    view::{ObjectState, Owned, ServiceKind},
};

const CLIENT: Owned = Owned::Service(ServiceKind::Client);

/// Closes or opens the Service.
pub(crate) fn decide(s: &ClusterSituation) -> Option<ClusterDecision> {
    // A failed login counts too: it shows that authentication is on, and clients must not depend on the operator's password.
    let awaits_auth =
        s.cluster.root.as_ref().is_some_and(|root| !root.was_enabled) && s.login == Login::Unknown;
    let is_empty = !s.is_formed() && s.members.is_empty() && s.former.is_empty();
    let action = match s.objects.get(&CLIENT)? {
        // Its clients were let in until now, and the change to TLS may take days.
        ObjectState::Absent if s.is_formed() && enabling::moves_to_tls(s) => return None,
        ObjectState::Absent if awaits_auth => ClusterAction::CloseService { exists: false },
        // Left by a former cluster of this name.
        ObjectState::Right | ObjectState::Drifted if awaits_auth && is_empty => {
            ClusterAction::CloseService { exists: true }
        }
        ObjectState::Closed if !awaits_auth => ClusterAction::OpenService,
        _ => return None,
    };
    Some(act(action))
}

/// Why the Service has no endpoints. None if it is not closed.
pub(crate) fn closed(s: &ClusterSituation) -> Option<ReasonMessage> {
    if s.objects.get(&CLIENT) != Some(&ObjectState::Closed) {
        return None;
    }
    let message = format!("{} has no endpoints until authentication is on", CLIENT.of(&s.cluster.name));
    Some(match root_password::unusable(s) {
        Some((reason, why)) => (reason, format!("{why}. {message}")),
        None => (Reason::AuthPending, message),
    })
}
