//! Clients leave a member before it stops.

use crate::{
    action::{MemberAction, MemberDecision, wait_soon},
    evidence::{crowding, placement},
    guard::Change,
    health,
    lost::lost_volume,
    reason::Reason,
    situation::{ClusterSituation, MemberFacts, MemberSituation, RemovalCheck, Shutdown},
    topics::resources::pdb,
};

/// A member that is removed while it runs fails its requests and drops its connections. On SIGTERM it finishes them and sends
/// its clients elsewhere. So it is evicted first, if the PDB can spare it and it could start again.
pub fn method(s: &ClusterSituation, m: &MemberFacts) -> Shutdown {
    let pod = m.pod.present().filter(|pod| !m.member.stays() && pod.ours && pod.ready && pod.voter_label);
    let Some(pod) = pod.filter(|_| s.is_voter(m) && m.probe.serves()) else { return Shutdown::Skip };
    let has_node = placement::node(s, m).is_some_and(|node| !node.unschedulable);
    let can_return = has_node && !m.member.memory && lost_volume(m).is_none();
    // An eviction that keeps being refused must not hold up the removal.
    let is_recent = |at| s.now.since(at) < pdb::REPORT_AFTER;
    let is_early = s.voters().filter_map(|m| m.serving_since).chain(m.member.deleting).any(is_recent);
    // Until its removal it still counts for the quorum, which must not depend on settings that may yet fail.
    let is_needed = s.voters().any(|m| health::is_young(s, m, s.cluster.min_ready));
    // Its successor may serve before the PDB has followed the promotion.
    let is_rising = pdb::is_below_quorum(s);
    if is_needed || !(can_return && is_early && pdb::can_spare_one(s)) {
        // The drain of a shared node may just have evicted the other voter. The quorum of an even number of voters is one more than
        // the next quorum, so a PDB that has risen can count the removed member.
        match crowding::neighbours(s, m) > 0 && s.voters().count().is_multiple_of(2) {
            true if is_rising => Shutdown::Wait,
            true => Shutdown::KeepLabel,
            false => Shutdown::Skip,
        }
    } else if is_rising || pod.deleting || pdb::refuses_eviction(s, m) {
        Shutdown::Wait
    } else {
        Shutdown::Evict
    }
}

/// The next step before the member's removal.
pub(crate) fn decide(s: &MemberSituation) -> Option<MemberDecision> {
    let pod = s.facts.pod.present().filter(|_| s.departure == RemovalCheck::Go)?;
    let (pod_uid, peer_url) = (pod.uid.clone(), s.facts.member.peer_url.clone());
    Some(match s.shutdown {
        Shutdown::Skip | Shutdown::KeepLabel => return None,
        Shutdown::Wait => wait_soon(Reason::MemberLeaving),
        Shutdown::Evict if s.granted => {
            MemberDecision::Act(MemberAction::EvictPod { pod_uid, why: Reason::MemberLeaving })
        }
        Shutdown::Evict => MemberDecision::Ask(Change::Restart { peer_url, pod_uid }),
    })
}
