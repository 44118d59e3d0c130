//! The cluster's PodDisruptionBudget: its `minAvailable`, when that may change, and when one more Pod may get the voter
//! label. Also when a restart waits for its status.
//!
//! Kubernetes counts the Ready Pods with the label `role=voter`, and allows evictions down to `minAvailable`. With `u`
//! unlabelled voters, evictions leave `minAvailable + u` voters, and that must always be a quorum. This gives the order:
//!
//! - `minAvailable` rises before one more Pod is labelled.
//! - A Pod loses its label before its member is removed from etcd, unless it is one of two voters or [shares its node](super::shutdown).
//! - `minAvailable` falls after that, and only while no member is joining or leaving.
//!
//! No member is created while the cached PDB differs from the wanted one. So a new member never meets a `minAvailable` that
//! has fallen unnoticed.

use std::time::Duration;

use crate::{
    action::{ClusterAction, ClusterDecision, Wait},
    condition::{Condition, ConditionStatus, ReasonMessage},
    etcd::quorum,
    evidence::lost_copy,
    health,
    ids::{MemberName, PeerUrl},
    reason::Reason,
    record::ClusterRecord,
    running::known,
    situation::{ClusterSituation, MemberFacts},
    topics::{leadership, membership::pause::is_parked},
    view::{PdbState, PodView},
};

/// Up to this many voters, losing one is losing the quorum.
const NONE_TO_SPARE: usize = 2;

/// Whether the PDB for this many voters allows no eviction at all.
pub fn blocks_every_eviction(voters: usize) -> bool {
    voters <= NONE_TO_SPARE
}

/// Whether the PDB allows no eviction even if all of these voters serve, as in a cluster that has yet to grow.
pub(crate) fn allows_no_restart(s: &ClusterSituation, voters: usize) -> bool {
    // `minAvailable` does not fall while a member joins, however long that takes.
    let stays_high = matches!(s.pdb, PdbState::Present { min_available, .. } if min_available >= voters)
        && s.has_stalled_joiner();
    blocks_every_eviction(voters)
        || stays_high
        || s.wanted().is_some_and(|wanted| voters <= quorum(wanted))
        || !s.cluster.recorded.broken_links.is_empty()
}

/// The next change to the PDB. None if the PDB is right, or must be left alone.
pub(crate) fn decide(s: &ClusterSituation) -> Option<ClusterDecision> {
    // Without a recorded cluster ID no Pod has the label.
    s.cluster.recorded.cluster_id?;
    let state = match s.pdb {
        PdbState::Unknown => return Some(ClusterDecision::Wait(Wait::NotKnownYet)),
        // A foreign PDB is reported, and is no reason to stop managing etcd.
        PdbState::Foreign => return None,
        PdbState::Absent => None,
        PdbState::Present { min_available, right } => Some((min_available, right)),
    };
    if no_pod_wanted(s) {
        return state.map(|_| ClusterDecision::Act(ClusterAction::DeletePdb));
    }
    let voters = covered(s, s.wanted().unwrap_or(0), None);
    // Only etcd can tell how many voters an adopted cluster has.
    if voters == 0 || (s.list.list().is_none() && s.members.iter().any(MemberFacts::is_unconfirmed)) {
        return None;
    }
    let wanted = if hidden_weakness(s).is_some() { voters } else { quorum(voters) };
    let (minimum, right) = match state {
        None => (wanted, false),
        Some((current, right)) if current > wanted && !membership_is_stable(s) => (current, right),
        Some((current, right)) => (wanted, right && current == wanted),
    };
    let blocks = blocks_every_eviction(voters);
    (!right).then_some(ClusterDecision::Act(ClusterAction::PutPdb { min_available: minimum, blocks }))
}

/// Whether the operator's PDB allows an eviction once it covers all voters, and they are Ready.
pub(crate) fn can_spare_one(s: &ClusterSituation) -> bool {
    let (voters, PdbState::Present { min_available, right: true }) = (s.voters().count(), s.pdb) else {
        return false;
    };
    min_available.max(quorum(voters)) < voters && hidden_weakness(s).is_none()
}

/// Whether `minAvailable` has yet to rise for a new voter.
pub(crate) fn is_below_quorum(s: &ClusterSituation) -> bool {
    matches!(s.pdb, PdbState::Present { min_available, .. } if min_available < quorum(s.voters().count()))
}

/// Whether the operator's PDB may allow an eviction.
pub(crate) fn is_open(s: &ClusterSituation) -> bool {
    matches!(s.pdb, PdbState::Present { min_available, .. } if min_available < s.voters().count())
}

/// Why no voter can be spared although all Pods may be Ready.
fn hidden_weakness(s: &ClusterSituation) -> Option<&'static str> {
    if s.defrag_is_due || s.members.iter().any(|m| m.defragmenting) {
        return Some("a member is being defragmented");
    }
    if s.voters().any(|m| lost_copy::blocks_start(s, m)) {
        return Some("no member can start while the Secret with its certificates is missing");
    }
    if lost_copy::lacks_jwt_key(s) {
        return Some("no member can start without a JWT key");
    }
    let is_broken = health::broken_links(s).iter().any(|link| health::has_both_ends(s, link));
    if is_broken || leadership::bypasses_link(s) {
        return Some("a link between voters is broken");
    }
    (s.has_spare_voter() && health::is_connecting(s)).then_some("a voter has yet to connect to another")
}

/// The member that a drain may evict although the PDB allows no eviction: every broken link ends at it, and its node is cordoned.
/// A PDB cannot tell Pods apart, so that Pod loses the voter label. The other voters must be a healthy quorum, with the leader.
pub fn released(s: &ClusterSituation) -> Option<&MemberFacts> {
    let (links, voters) = (&s.cluster.recorded.broken_links, s.voters().count());
    let is_closed =
        matches!(s.pdb, PdbState::Present { min_available, right: true } if min_available >= voters);
    if links.is_empty() || !is_closed || blocks_every_eviction(voters) || s.restarting().is_some() {
        return None;
    }
    let ends_all =
        |m: &&MemberFacts| links.iter().all(|link| [&link.from, &link.to].contains(&&m.member.name));
    let cordoned =
        s.voters().filter(ends_all).filter_map(|m| Some((s.unschedulable_since.get(&m.member.uid)?, m)));
    let (_, m) = cordoned.filter(|(_, m)| !s.is_leader(m)).min_by_key(|(since, _)| **since)?;
    let works = |other: &MemberFacts| {
        let is_counted =
            other.member.name == m.member.name || other.pod.present().is_some_and(PodView::is_ready_voter);
        is_counted && other.probe.serves() && !other.defragmenting && !lost_copy::blocks_start(s, other)
    };
    s.voters().all(works).then_some(m)
}

/// Whether this member's Pod may get the voter label: `minAvailable` must be a quorum of the voters including this one. A
/// foreign PDB blocks nothing. Without a PDB only the first Pod is labelled, so that clients have an endpoint. This check
/// never removes a label.
pub fn covers_label(s: &ClusterSituation, name: &MemberName) -> bool {
    match s.pdb {
        PdbState::Foreign => true,
        PdbState::Unknown | PdbState::Absent => {
            !s.members.iter().any(|m| m.member.name != *name && labelled(m))
        }
        PdbState::Present { min_available, right } => {
            right && min_available >= quorum(covered(s, s.wanted().unwrap_or(0), Some(name)))
        }
    }
}

/// Whether the member's restart would be an eviction, and the API server would refuse it because of this PDB. False wherever
/// that is not certain: another rule applies to a Pod that is not Ready, and an edited PDB may select other Pods.
pub fn refuses_eviction(s: &ClusterSituation, m: &MemberFacts) -> bool {
    s.pdb_refuses
        && matches!(s.pdb, PdbState::Present { right: true, .. })
        && s.list.list().is_some_and(|list| !blocks_every_eviction(list.voters().count()))
        && m.pod.present().is_some_and(|pod| pod.is_ready_voter())
}

/// The member whose restart waits for nothing but the PDB's status.
pub(crate) fn awaited_by(s: &ClusterSituation) -> Option<&MemberFacts> {
    let m = s.restarting().filter(|m| refuses_eviction(s, m))?;
    let is_back = m.pod.present()?.fulfils(m.member.permit.as_ref()?);
    let all_serve = s.voters().all(|m| m.probe.serves() && !m.defragmenting) && !health::is_connecting(s);
    (!is_back && all_serve && !allows_no_restart(s, s.voters().count())).then_some(m)
}

/// How long a restart waits for the PDB's status before that is reported. As long as for any write that is refused.
pub(crate) const REPORT_AFTER: Duration = Duration::from_secs(15);

/// The time until [`lasting_refusal`] holds.
pub(crate) fn reported_in(s: &ClusterSituation) -> Option<Duration> {
    REPORT_AFTER.checked_sub(s.now.since(s.pdb_awaited_since?))
}

/// Why a restart does not begin, once that has lasted.
pub(crate) fn lasting_refusal(s: &ClusterSituation) -> Option<ReasonMessage> {
    s.pdb_awaited_since.filter(|since| s.now.since(*since) >= REPORT_AFTER)?;
    let (member, name) = (&awaited_by(s)?.member.name, &s.cluster.name);
    let message = format!(
        "member {member} cannot be evicted for its restart: PodDisruptionBudget {name} allows no disruption, although all voters serve. The operator waits. Check that all Pods are Ready, that no other PDB selects them, and that kube-controller-manager keeps up: `kubectl describe pdb`"
    );
    Some((Reason::ObjectRefused, message))
}

/// The condition DisruptionsAllowed, once the cluster ID is recorded. `no_quorum` is whether Available says so.
pub(crate) fn condition(s: &ClusterSituation, record: &ClusterRecord, no_quorum: bool) -> Option<Condition> {
    record.cluster_id?;
    if s.members.is_empty() {
        return None;
    }
    let target = record.target.as_ref().map_or(0, |target| target.replicas);
    let serves = |m: &&MemberFacts| {
        m.pod.present().is_some_and(|pod| {
            !pod.deleting && (m.probe.serves() || (pod.ready && pod.voter_label && !known(s, m)))
        })
    };
    let (status, reason, message) = match covered(s, target, None) {
        _ if s.pdb == PdbState::Foreign => {
            let message = "another PodDisruptionBudget has this cluster's name. See the condition Degraded";
            (ConditionStatus::Unknown, Reason::ForeignObject, message)
        }
        _ if no_pod_wanted(s) => (
            ConditionStatus::True,
            Reason::Paused,
            "the cluster is scaled to zero, so it has no PodDisruptionBudget",
        ),
        0 => return None,
        n if blocks_every_eviction(n) => {
            let message = "with one or two voters, no Pod can be evicted without losing quorum. Node drains will block. Set \
                 spec.replicas to 3, or spec.evacuation to move members off drained nodes. Or accept an outage: delete the Pod, or drain with --disable-eviction";
            (ConditionStatus::False, Reason::BudgetBlocksDrain, message)
        }
        n if no_quorum || s.voters().filter(serves).count() <= quorum(n) || hidden_weakness(s).is_some() => {
            let why = hidden_weakness(s).unwrap_or("too few voters serve");
            let message =
                format!("no voter can be evicted without risking quorum, because {why}. Node drains wait");
            return Some(Condition {
                status: ConditionStatus::False,
                reason: Reason::BudgetExhausted,
                message,
            });
        }
        _ => (
            ConditionStatus::True,
            Reason::BudgetLeavesQuorum,
            "voters can be evicted while a quorum remains",
        ),
    };
    Some(Condition { status, reason, message: message.to_owned() })
}

/// Whether no member should have a Pod, or no member is left. Without etcd's list, an empty set of EtcdMembers may only mean
/// that they have not been read yet.
fn no_pod_wanted(s: &ClusterSituation) -> bool {
    is_parked(s) || (s.members.is_empty() && s.list.list().is_some())
}

/// The number of voters that the PDB must cover, or `target` if that is more. 0 if no voter is known. `also` counts as a
/// voter whatever the list says, because it is about to be labelled.
fn covered(s: &ClusterSituation, target: usize, also: Option<&MemberName>) -> usize {
    let counts = |m: &MemberFacts| votes(s, m) || Some(&m.member.name) == also;
    let known = s.members.iter().filter(|m| counts(m)).count();
    // A voter without an EtcdMember has no Pod of ours, but counts for the quorum.
    let unexplained = s.list.list().map_or(0, |list| {
        let ours = |url: &PeerUrl| s.members.iter().any(|m| m.member.peer_url.meets(url));
        list.voters().filter(|l| !l.peer_urls.iter().any(ours)).count()
    });
    if known + unexplained == 0 { 0 } else { target.max(known + unexplained) }
}

/// Whether the member is a voter by the list, or by its own status while an older list still shows a learner.
fn votes(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let listed = s.list.at(&m.member.peer_url).map(|listed| listed.id);
    s.is_voter(m) || m.probe.status().is_some_and(|own| !own.is_learner && listed == Some(own.member_id))
}

/// Whether no member is joining or leaving: every EtcdMember is a listed voter, or has been removed and unlabelled.
fn membership_is_stable(s: &ClusterSituation) -> bool {
    let votes = |m: &MemberFacts| s.list.at(&m.member.peer_url).is_some_and(|l| !l.is_learner);
    let gone = |m: &MemberFacts| {
        // One that never joined may still be added, unless a recovery or restore has left it behind.
        let never_joins = m.member.recorded.member_id.is_some() || s.is_left_behind(&m.member.name);
        let removed = never_joins && s.list.at(&m.member.peer_url).is_none();
        !m.member.stays() && removed && !labelled(m)
    };
    s.list.list().is_some() && s.members.iter().all(|m| votes(m) || gone(m))
}

fn labelled(m: &MemberFacts) -> bool {
    m.pod.present().is_some_and(|pod| pod.voter_label)
}
