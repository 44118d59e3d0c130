//! Pausing and resuming a cluster. `replicas: 0` leaves one dormant member: its Pod is deleted, and its EtcdMember and
//! volume stay.
//!
//! Invariant: the last member is never deleted. The intent is stored on the EtcdMember itself (`spec.dormant`), so no other
//! object and no stale cache can make the pause look like a removal.

use crate::{
    action::{ClusterAction, ClusterDecision, Wait, act},
    condition::ReasonMessage,
    reason::Reason,
    running::STUCK,
    situation::{ClusterSituation, MemberFacts, ObservedList},
    view::Presence,
    volume::is_volume_doomed,
};

/// The members that are paused and resumed. Members that a recovery has left behind are not touched.
fn own(s: &ClusterSituation) -> impl Iterator<Item = &MemberFacts> {
    s.members.iter().filter(|m| !s.is_kept(&m.member.name))
}

/// The next step towards pausing or resuming. None while more than one member is left, or if there is nothing to do.
pub(crate) fn pause(s: &ClusterSituation) -> Option<ClusterDecision> {
    // An EtcdMember that a previous operator process created late is removed through etcd, like any other.
    let own: Vec<&MemberFacts> = own(s).collect();
    if s.wanted()? > 0 || own.len() > 1 {
        return resume(s);
    }
    let [last] = own.as_slice() else { return None };
    if last.member.dormant {
        let terminating = ClusterDecision::Wait(Wait::Other(Reason::PodTerminating));
        return Some(if last.pod == Presence::Absent { ClusterDecision::Settled } else { terminating });
    }
    // A deleted PVC exists only as long as its Pod does.
    if is_volume_doomed(&last.pvc, &last.member.recorded) {
        return Some(ClusterDecision::Wait(Wait::Other(Reason::VolumeMissing)));
    }
    if !is_the_cluster(s, last) {
        return Some(ClusterDecision::Wait(Wait::NotKnownYet));
    }
    let (name, uid) = (last.member.name.clone(), last.member.uid.clone());
    Some(act(ClusterAction::ParkMember { name, uid }))
}

/// Resumes the next dormant member.
pub(crate) fn resume(s: &ClusterSituation) -> Option<ClusterDecision> {
    let dormant = s.members.iter().find(|m| m.member.dormant)?;
    let (name, uid) = (dormant.member.name.clone(), dormant.member.uid.clone());
    Some(act(ClusterAction::WakeMember { name, uid }))
}

/// Whether this member is the whole cluster: etcd lists no other, or it is a recorded voter that is down and no list is
/// available.
fn is_the_cluster(s: &ClusterSituation, last: &MemberFacts) -> bool {
    match &s.list {
        ObservedList::Known { list, .. } => {
            list.members.len() == 1 && list.at(&last.member.peer_url).is_some_and(|m| !m.is_learner)
        }
        ObservedList::Unknown { .. } => {
            let recorded = &last.member.recorded;
            // Without a list, a member that seems removed may still be a learner.
            let is_last = s.removed.is_empty() && !last.member.adopted;
            is_last && last.is_down() && recorded.member_id.is_some() && recorded.is_voter
        }
    }
}

/// Whether both the spec and the recorded target ask for a pause.
pub fn scales_to_zero(s: &ClusterSituation) -> bool {
    s.wanted() == Some(0) && s.cluster.replicas == 0
}

/// Whether the pause is complete: no Pod is left, and none is wanted.
pub fn is_paused(s: &ClusterSituation) -> bool {
    let sleeps = |m: &MemberFacts| m.member.dormant && matches!(m.pod, Presence::Absent);
    let asleep =
        if s.is_formed() { own(s).next().is_some() && own(s).all(sleeps) } else { s.members.is_empty() };
    scales_to_zero(s) && asleep
}

/// The message while the last member stops for a pause, or starts after one and is not late.
pub(crate) fn transition(s: &ClusterSituation) -> Option<ReasonMessage> {
    let last = own(s).next().filter(|_| s.is_formed())?;
    let name = &last.member.name;
    if s.cluster.replicas == 0 {
        let stops = own(s).all(|m| m.member.dormant);
        return stops.then(|| (Reason::Dormant, format!("member {name} stops, because replicas is 0")));
    }
    let is_late = own(s).any(|m| m.pod.present().is_some_and(|pod| s.now.since(pod.created) >= STUCK));
    (s.cluster.was_scaled_to_zero && s.serving() == 0 && !is_late)
        .then(|| (Reason::MemberWoken, format!("member {name} starts with the data of the paused cluster")))
}

/// Says where the data of a paused cluster is.
pub(crate) fn message(s: &ClusterSituation) -> String {
    match own(s).next() {
        Some(m) if m.member.memory => format!(
            "scaled to zero. Member {} kept its data in memory, so the data is gone. Delete the EtcdCluster",
            m.member.name
        ),
        Some(m) => format!(
            "scaled to zero. The data is kept on PVC data-{} of member {}. Raise replicas to start the cluster",
            m.member.name, m.member.name
        ),
        None => {
            "created with replicas 0, so there is no member and no data yet. Set replicas to start".into()
        }
    }
}
