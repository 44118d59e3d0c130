//! Which members must leave their nodes, and whether the voters are spread as well as the nodes allow.

use std::time::Duration;

use crate::{
    condition::ReasonMessage,
    etcd::quorum,
    evidence::{crowding, volume_drift::is_to_be_replaced},
    nodes::{NodeView, Successor},
    reason::Reason,
    running::STUCK,
    situation::{ClusterSituation, MemberFacts},
    time::Time,
    view::PodFailure,
};

/// A new Node looks deleted until its watch has caught up with that of the Pods.
const WATCH_LAG: Duration = Duration::from_secs(5);

type Domain = fn(&NodeView) -> Option<&String>;

pub(crate) fn node<'a>(s: &'a ClusterSituation, m: &MemberFacts) -> Option<&'a NodeView> {
    s.nodes.of_members.get(&m.member.uid)
}

/// How many voters the cluster can lose.
fn spare(s: &ClusterSituation) -> usize {
    s.cluster.replicas.saturating_sub(quorum(s.cluster.replicas))
}

/// A node or zone with several members, whose loss would cost the quorum.
fn crowded(s: &ClusterSituation, domain: Domain) -> Option<&String> {
    let all = || s.staying().filter_map(|m| domain(node(s, m)?));
    all().find(|one| all().filter(|other| other == one).count() > spare(s).max(1))
}

/// The most members that stay on one node.
fn most_on_a_node(s: &ClusterSituation) -> usize {
    let nodes = || s.staying().filter_map(|m| node(s, m));
    nodes().map(|one| nodes().filter(|other| other.name == one.name).count()).max().unwrap_or(1)
}

/// Whether a node is free for a successor. It shares one only if members do so already, and never makes the quorum depend on it.
fn has_room(s: &ClusterSituation) -> bool {
    let most = most_on_a_node(s);
    let per_node = if most > spare(s).max(1) { s.cluster.replicas } else { most };
    s.nodes.usable_nodes * per_node
        > s.staying().filter(|m| node(s, m).is_some() && !is_retired(s, m)).count()
}

/// Whether the member's node takes no Pods, and members leave such nodes.
pub(crate) fn is_retired(s: &ClusterSituation, m: &MemberFacts) -> bool {
    s.cluster.evacuate_after.is_some() && s.unschedulable_since.contains_key(&m.member.uid)
}

/// Whether the member is to leave its node as soon as a successor has another.
pub(crate) fn is_due(s: &ClusterSituation, m: &MemberFacts) -> bool {
    due(s, m).is_some_and(|due| due <= s.now)
}

fn leaves(s: &ClusterSituation, m: &MemberFacts) -> bool {
    !m.member.stays() || is_to_be_replaced(s, m) || is_due(s, m) || crowding::awaits_successor(s, m)
}

/// Where the Pod of a new member must go. None if it replaces no member that still exists.
pub(crate) fn successor(s: &ClusterSituation, m: &MemberFacts) -> Option<Successor> {
    let others = || s.members.iter().chain(&s.waiting).filter(|other| other.member.name != m.member.name);
    let leaving = || others().filter(|other| leaves(s, other));
    (!s.is_voter(m) && leaving().next().is_some()).then(|| {
        let evacuates = leaving().any(|other| is_retired(s, other));
        let name = |m: &MemberFacts| m.member.name.clone();
        Successor {
            staying: others().filter(|other| !leaves(s, other)).map(name).collect(),
            leaving: leaving().map(name).collect(),
            needs_own_node: evacuates && !(most_on_a_node(s) > 1 && has_room(s)),
        }
    })
}

/// The member whose node this waiting member has taken, although it needs a node of its own. The scheduler allows that while the
/// member restarts, because it counts only Pods.
pub(crate) fn crowds<'a>(s: &'a ClusterSituation, m: &MemberFacts) -> Option<&'a MemberFacts> {
    let taken = m.pod.present()?.node.as_ref()?;
    let is_there = |other: &&MemberFacts| node(s, other).is_some_and(|node| node.name == *taken);
    let other = s.members.iter().filter(is_there).find(|other| !leaves(s, other))?;
    successor(s, m)?.needs_own_node.then_some(other)
}

/// Whether the Pod of a waiting member has a node. A ResourceQuota may admit that Pod only once the old member is gone.
fn has_successor(s: &ClusterSituation) -> bool {
    s.waiting.iter().filter(|m| m.member.stays() && crowds(s, m).is_none()).any(|m| match m.pod.present() {
        Some(pod) => pod.node.is_some() && !pod.deleting,
        None => m.refused.is_some() && has_room(s),
    })
}

/// When the member is to leave its node.
fn due(s: &ClusterSituation, m: &MemberFacts) -> Option<Time> {
    let after = s.cluster.evacuate_after.filter(|_| s.cluster.replicas > 0 && m.member.stays())?;
    Some(*s.unschedulable_since.get(&m.member.uid)? + after.max(WATCH_LAG))
}

/// The time until the next member is to leave its node. No watch event marks that moment.
pub(crate) fn due_in(s: &ClusterSituation) -> Option<Duration> {
    s.members.iter().filter_map(|m| due(s, m)).filter(|due| *due > s.now).min().map(|due| due.since(s.now))
}

/// Whether the member is to be replaced now. One that serves waits until the cluster is whole. One whose volume can follow it to
/// another node gets a Pod there, and is not replaced.
pub(crate) fn is_evacuated(s: &ClusterSituation, m: &MemberFacts) -> bool {
    if !is_due(s, m) || !has_successor(s) {
        return false;
    }
    let is_stranded = m.stranded.is_some_and(|since| s.now.since(since) >= STUCK);
    if is_stranded || matches!(m.trouble(), Some(PodFailure::Unschedulable(_))) {
        return true;
    }
    let works = |m: &MemberFacts| {
        m.probe.serves() && !s.is_restarting(m) && m.pod.present().is_some_and(|pod| !pod.deleting)
    };
    s.wanted() == Some(s.members.len()) && s.members.iter().all(works) && s.takes_writes()
}

/// The members that are to leave their nodes, or else a quorum that needlessly depends on one node or zone, and that
/// no move of a voter will cure.
pub(crate) fn warning(s: &ClusterSituation) -> Option<ReasonMessage> {
    if s.cluster.evacuate_after.is_some() && s.nodes.of_members.is_empty() && s.serving() > 0 {
        let message =
            "evacuation has no effect while the operator cannot list and watch Nodes. Check its RBAC";
        return Some((Reason::NodesUnknown, message.into()));
    }
    let leaves =
        |m: &MemberFacts| due(s, m).and(node(s, m)).map(|node| format!("{} on {}", m.member.name, node.name));
    let leaving: Vec<String> = s.members.iter().filter_map(leaves).collect();
    if !leaving.is_empty() {
        let message = format!(
            "these members are on cordoned, tainted or deleted nodes, and move after evacuation.afterSeconds: {}{}",
            leaving.join(", "),
            if has_room(s) {
                ""
            } else {
                ". No other node is free for them. Add one, unless an autoscaler does"
            }
        );
        return Some((Reason::NodeUnschedulable, message));
    }
    let replicas = Some(s.cluster.replicas).filter(|n| [s.members.len(), s.voters().count()] == [*n; 2])?;
    if crowding::is_curable(s) {
        return None;
    }
    let domains: [(&str, Domain, usize); 2] = [
        ("node", |node| Some(&node.name), s.nodes.usable_nodes),
        ("zone", |node| node.zone.as_ref(), s.nodes.usable_zones),
    ];
    domains.into_iter().filter(|(_, _, usable)| usable * spare(s) >= replicas).find_map(|(kind, domain, _)| {
        let message = format!(
            "losing {kind} {} would cost the quorum, although there are enough other {kind}s. {}To move a voter away, delete the voter's EtcdMember. Its volume is deleted once its successor votes",
            crowded(s, domain)?,
            not_moved(s).unwrap_or_default()
        );
        Some((Reason::SingleFailureDomain, message))
    })
}

/// A sentence that says why no voter moves to a free node.
fn not_moved(s: &ClusterSituation) -> Option<String> {
    let node = s.nodes.free.first()?;
    let tried = s.cluster.recorded.voter_move.as_deref().is_some_and(|last| last.tried.contains(node));
    let why = match tried {
        true => format!(
            "The operator has tried to move one, but the scheduler did not choose node {node}. Make room there. "
        ),
        false if !s.cluster.is_rolling_update => "With OnDelete, the operator moves no voter. ".into(),
        false if s.nodes.volumes.is_empty() && !s.members.iter().any(|m| m.member.memory) => {
            "The operator moves no voter while it cannot get PersistentVolumes. Check its RBAC. ".into()
        }
        false => return None,
    };
    Some(why)
}
