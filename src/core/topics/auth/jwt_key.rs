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
    // A learner takes no login, so one with a key that no voter has cannot be promoted. So the key waits until a voter that has
    // just worked is between two Pods.
    let is_first = |m: &MemberFacts| {
        let follows = |other: &MemberFacts| {
            other.member.name == m.member.name
                || (drift::is_restart_requested(s, other) && other.probe.serves())
        };
        s.is_voter(m)
            && m.member.permit.is_some()
            && is_stopped(m)
            && !m.is_stalled()
            && s.staying().all(follows)
    };
    let is_due = s.staying().any(is_first) || s.members.iter().all(is_stopped);
    unless_held(s, ClusterAction::PutJwtKey(key)).filter(|_| is_due)
}

/// A member that has started with another key than the copy has.
fn lagging(s: &ClusterSituation, tag: &str) -> Option<String> {
    let keys = access::effective_access(s).jwt_keys;
    let has_it = |is_voter: bool| keys.iter().find(|(m, own)| *own == tag && s.is_voter(m) == is_voter);
    let behind = || keys.iter().filter(|(_, own)| *own != tag).map(|(m, _)| m);
    if let (Some((joiner, _)), None, Some(voter)) =
        (has_it(false), has_it(true), behind().find(|m| s.is_voter(m)))
    {
        return Some(format!(
            "member {} cannot join, because no voter has its JWT key. Delete Pod {}, which pauses writes if the quorum needs it",
            joiner.member.name, voter.member.name
        ));
    }
    let m = behind().find(|m| !drift::is_restart_requested(s, m) && m.member.permit.is_none())?;
    Some(format!(
        "member {} has started with a former JWT key, so members may refuse each other's tokens. {}",
        m.member.name,
        remedy(s)
    ))
}

fn remedy(s: &ClusterSituation) -> String {
    if s.members.iter().any(|m| m.member.memory) {
        return "With storage.medium Memory, members cannot change their JWT key. Put the former key back, or copy the data to a new cluster".to_owned();
    }
    format!("Run `kubectl etcd restart {}` while all members serve", s.cluster.name)
}

pub(crate) fn warning(s: &ClusterSituation) -> Option<ReasonMessage> {
    let view = s.cluster.jwt.as_ref()?;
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
                "Secret {name} does not belong to this cluster, so members read a JWT key that the operator has not checked. Move that Secret to another name"
            ),
        ),
        (_, Signed::Present(_)) if new_key(view).is_some() => (
            Reason::JwtKeyNotInForce,
            format!(
                "Secret {} has a new JWT key, and members still use the former one. {}",
                view.secret,
                remedy(s)
            ),
        ),
        (_, Signed::Present(copy)) => (Reason::JwtKeyNotInForce, lagging(s, &copy.tag)?),
        _ => return None,
    })
}
