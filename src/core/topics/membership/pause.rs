//! Pausing and resuming a cluster. `replicas: 0` makes every member dormant: its Pod is deleted, and its EtcdMember and volume
//! stay. Raising `replicas` starts all members, and only then is the cluster scaled.
//!
//! Invariant: a pause changes no membership. So it needs no quorum, and to etcd it is a restart of all members. A join or a
//! removal that it interrupts continues afterwards. The intent is stored on the EtcdMember itself (`spec.dormant`), so no other
//! object and no stale cache can make the pause look like a removal.

use super::adoption;
use crate::{
    action::{ClusterAction, ClusterDecision, Wait, act},
    condition::ReasonMessage,
    etcd::quorum,
    lost::lost_volume,
    reason::Reason,
    running::STUCK,
    situation::{ClusterSituation, MemberFacts},
    state::MemberState,
    view::Presence,
};

/// The members that are paused and resumed. Members that a recovery has left behind are not touched.
fn own(s: &ClusterSituation) -> impl Iterator<Item = &MemberFacts> {
    s.members.iter().filter(|m| !s.is_kept(&m.member.name))
}

/// Makes the next member dormant.
pub(crate) fn park(s: &ClusterSituation) -> Option<ClusterDecision> {
    let MemberFacts { member, .. } = own(s).find(|m| !m.member.dormant).filter(|_| stops_members(s))?;
    Some(act(ClusterAction::ParkMember { name: member.name.clone(), uid: member.uid.clone() }))
}

/// Ends the decision while the spec or the recorded target asks for a pause, so that no member is added, replaced or removed.
pub(crate) fn hold(s: &ClusterSituation) -> Option<ClusterDecision> {
    let wait = match (s.cluster.replicas, s.wanted()?) {
        _ if is_paused(s) => return Some(ClusterDecision::Settled),
        (0, 0) if stops_members(s) => Wait::Other(Reason::PodTerminating),
        (0, 0) => Wait::Other(Reason::VolumeMissing),
        (0, _) | (_, 0) => Wait::InProgress,
        _ => return None,
    };
    Some(ClusterDecision::Wait(wait))
}

/// Resumes the next dormant member. Members with data start together, because they need each other for a quorum. A joining
/// member waits for them, because its etcd exits if no peer answers.
pub(crate) fn resume(s: &ClusterSituation) -> Option<ClusterDecision> {
    // The next status records the ID on the adopted volumes, and a later one the target.
    if !s.is_formed() && adoption::cluster_id(s).is_some() {
        return None;
    }
    let can_start = |m: &MemberFacts| m.member.seed || m.member.had_data() || s.serving() > 0;
    let dormant = s.members.iter().find(|m| m.member.dormant && can_start(m))?;
    let (name, uid) = (dormant.member.name.clone(), dormant.member.uid.clone());
    Some(act(ClusterAction::WakeMember { name, uid }))
}

/// Whether both the spec and the recorded target ask for a pause.
pub fn scales_to_zero(s: &ClusterSituation) -> bool {
    s.wanted() == Some(0) && s.cluster.replicas == 0
}

/// Whether the members are to stop. A deleted PVC exists only as long as its Pod does, so all keep running while the quorum may
/// need such a PVC.
pub(crate) fn stops_members(s: &ClusterSituation) -> bool {
    let holds_its_pvc = |m: &MemberFacts| {
        let runs = m.pod.present().is_some_and(|pod| !pod.deleting && !pod.ended && pod.node.is_some());
        runs && s.is_listed(m) && lost_volume(m) == Some(Reason::VolumeTerminating)
    };
    scales_to_zero(s) && (!own(s).any(holds_its_pvc) || can_resume(s))
}

/// Whether the members that still have their data are a quorum, even if a promotion or a removal has just been applied.
pub(crate) fn can_resume(s: &ClusterSituation) -> bool {
    let is_intact =
        |m: &MemberFacts| m.member.stays() && lost_volume(m).is_none() && m.state != MemberState::Lost;
    let listed = || own(s).filter(|m| s.is_listed(m));
    s.is_quorum(is_intact) && listed().filter(|m| is_intact(m)).count() >= quorum(listed().count())
}

/// Whether every member is dormant for a pause. Their Pods may still be there.
pub(crate) fn is_parked(s: &ClusterSituation) -> bool {
    stops_members(s) && own(s).next().is_some() && own(s).all(|m| m.member.dormant)
}

/// Whether every member is stopped, so that the cluster has no clients.
pub(crate) fn is_stopped(s: &ClusterSituation) -> bool {
    own(s).next().is_some() && own(s).all(MemberFacts::is_stopped)
}

/// Whether the pause is complete: no Pod is left, and none is wanted.
pub fn is_paused(s: &ClusterSituation) -> bool {
    match s.is_formed() {
        true => is_parked(s) && own(s).all(|m| m.pod == Presence::Absent),
        false => scales_to_zero(s) && s.members.is_empty(),
    }
}

/// The members stop for a pause, or start after one.
#[derive(Clone, Copy)]
pub(crate) enum Transition {
    Stopping,
    Starting,
}

impl Transition {
    pub(crate) fn notice(self) -> ReasonMessage {
        match self {
            Self::Stopping => (Reason::Dormant, "the members stop, because replicas is 0".into()),
            Self::Starting => {
                (Reason::MemberWoken, "the members start with the data of the paused cluster".into())
            }
        }
    }
}

/// None if the members neither stop nor start, or if their start is late.
pub(crate) fn transition(s: &ClusterSituation) -> Option<Transition> {
    own(s).next().filter(|_| s.is_formed())?;
    if s.cluster.replicas == 0 {
        return own(s).any(|m| m.member.dormant).then_some(Transition::Stopping);
    }
    let is_late = own(s).any(|m| m.pod.present().is_some_and(|pod| s.now.since(pod.created) >= STUCK));
    let starts = s.serving() < s.voters().count().max(1);
    (s.cluster.was_scaled_to_zero && starts && !is_late).then_some(Transition::Starting)
}

/// Says where the data of a paused cluster is.
pub(crate) fn message(s: &ClusterSituation) -> String {
    if own(s).next().is_none() {
        return "created with replicas 0, so there is no member and no data yet. Set replicas to start"
            .into();
    }
    if own(s).all(|m| m.member.memory) {
        return "scaled to zero. The members kept their data in memory, so the data is gone. Delete the EtcdCluster"
            .into();
    }
    let has_volume = |m: &&MemberFacts| !m.member.memory && s.is_listed(m) && lost_volume(m).is_none();
    let pvcs: Vec<String> = own(s).filter(has_volume).map(|m| format!("data-{}", m.member.name)).collect();
    if pvcs.is_empty() {
        return "scaled to zero. No member has its PVC any more. See the condition Degraded".into();
    }
    format!(
        "scaled to zero. The data is kept on PVC {}. Raise replicas to start the cluster",
        pvcs.join(", ")
    )
}
