//! Which JWT key is in force.
//!
//! etcd knows one key, and reads it at its start. So members mount a copy, which takes a new key only when all of them are about to
//! start anew. Until the last has, they refuse each other's tokens, and a client that changes its member logs in again.

use crate::{
    action::{ClusterAction, ClusterDecision, unless_held},
    certificates::Signed,
    condition::ReasonMessage,
    evidence::{access, lost_copy},
    jwt::JwtView,
    login::{PasswordId, SpecPassword},
    reason::Reason,
    situation::{ClusterSituation, MemberFacts},
    topics::rollout::drift,
    view::Presence,
};

/// The spec's key, if it is usable and the copy has another or none.
fn new_key(view: &JwtView) -> Option<PasswordId> {
    match (&view.wanted, &view.copy) {
        (SpecPassword::Usable(id), Signed::Absent) => Some(*id),
        (SpecPassword::Usable(id), Signed::Present(copy)) if copy.id != *id => Some(*id),
        _ => None,
    }
}

/// Writes a copy that is missing, also during a halt.
pub(crate) fn restore(s: &ClusterSituation) -> Option<ClusterDecision> {
    let view = s.cluster.jwt.as_ref().filter(|view| view.copy == Signed::Absent)?;
    unless_held(s, ClusterAction::PutJwtKey(new_key(view)?))
}

/// Puts a new key into the copy.
pub(crate) fn replace(s: &ClusterSituation) -> Option<ClusterDecision> {
    let key = new_key(s.cluster.jwt.as_ref()?)?;
    let is_stopped = |m: &MemberFacts| match &m.pod {
        Presence::Present(pod) => pod.deleting || !pod.running,
        known => *known == Presence::Absent,
    };
    // A learner takes no login, so one with a key that no voter has could never be promoted.
    let restarts = |m: &MemberFacts| drift::is_restart_requested(s, m) && s.is_voter(m) && !m.member.memory;
    let all_restart = s.wanted() == Some(s.staying().count()) && s.staying().all(restarts);
    unless_held(s, ClusterAction::PutJwtKey(key)).filter(|_| all_restart || s.members.iter().all(is_stopped))
}

pub(crate) fn warning(s: &ClusterSituation) -> Option<ReasonMessage> {
    let view = s.cluster.jwt.as_ref()?;
    let remedy = || {
        match s.members.iter().any(|m| m.member.memory) {
        true => "Members in memory cannot change their key. Put the former key back, or copy the data to a new cluster".to_owned(),
        false => format!("Run kubectl etcd restart {}", s.cluster.name),
    }
    };
    Some(match (&view.wanted, &view.copy) {
        (SpecPassword::Unusable(why), _) => {
            let effect = match lost_copy::lacks_jwt_key(s) {
                true => "No member can start, so the operator restarts none",
                false => "Members keep their key",
            };
            (Reason::JwtKeyUnusable, format!("{why}. {effect}. Correct the Secret"))
        }
        (_, Signed::Foreign(name)) => (
            Reason::ForeignObject,
            format!(
                "Secret {name} does not belong to this cluster, so members read the JWT key unchecked. Give that Secret another name"
            ),
        ),
        (_, Signed::Present(_)) if new_key(view).is_some() => (
            Reason::JwtKeyNotInForce,
            format!(
                "Secret {} has a new JWT key, and members still use the former one. {}",
                view.secret,
                remedy()
            ),
        ),
        (_, Signed::Present(copy)) => {
            let stays = |m: &MemberFacts| !drift::is_restart_requested(s, m) && m.member.permit.is_none();
            let (m, _) =
                access::in_force(s).jwt_keys.into_iter().find(|(m, tag)| *tag != copy.tag && stays(m))?;
            let message = format!(
                "member {} has started with a former JWT key, so members may refuse each other's tokens. {}",
                m.member.name,
                remedy()
            );
            (Reason::JwtKeyNotInForce, message)
        }
        _ => return None,
    })
}
