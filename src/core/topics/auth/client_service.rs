//! Keeps the client Service of a cluster with `spec.auth` closed, selecting no Pod, until authentication is on.
//!
//! Invariant: a Service is closed only while no client can be connected, and stays so until authentication is on. The status records that, because anyone may
//! delete the Service. If the status is lost, the Service stays as it is, and the cluster counts as one with clients.

use crate::{
    action::{ClusterAction, ClusterDecision, act},
    condition::ReasonMessage,
    reason::Reason,
    situation::ClusterSituation,
    topics::auth::{
        enabling::{self, has_no_clients, is_pending},
        root_password,
    },
    view::{ObjectState, Owned, ServiceKind},
};

const CLIENT: Owned = Owned::Service(ServiceKind::Client);

/// Closes or opens the Service.
pub(crate) fn decide(s: &ClusterSituation) -> Option<ClusterDecision> {
    let action = match s.objects.get(&CLIENT)? {
        ObjectState::Absent if is_pending(s) => ClusterAction::CloseService { exists: false },
        // That of a stopped cluster, or of a former cluster of this name.
        ObjectState::UpToDate | ObjectState::Drifted if is_pending(s) && has_no_clients(s) => {
            ClusterAction::CloseService { exists: true }
        }
        ObjectState::Closed if !enabling::is_off(s) => ClusterAction::OpenService,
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
