//! When the operator halts all changes to a cluster until a user acts. The checks are ordered by the harm that continuing
//! would do.

use crate::{
    condition::ReasonMessage,
    etcd::ListedMember,
    ids::ClusterId,
    reason::Reason,
    situation::{ClusterSituation, MemberFacts, ObservedList},
    topics::membership::{adoption, bootstrap},
};

const CHECKS: &[fn(&ClusterSituation) -> Option<ReasonMessage>] = &[
    paused,
    spec_refused,
    two_seeds,
    former_members,
    bootstrap::foreign_cluster_at_seed,
    foreign_cluster,
    foreign_member,
    unexplained_member,
];

/// Why all changes are halted. None if they are not.
pub fn halt_reason(s: &ClusterSituation) -> Option<ReasonMessage> {
    halts(s).next()
}

/// Every reason for a halt.
pub(crate) fn halts(s: &ClusterSituation) -> impl Iterator<Item = ReasonMessage> {
    CHECKS.iter().filter_map(|check| check(s))
}

/// Whether anything but a refused spec halts the cluster.
pub(crate) fn is_halted_anyway(s: &ClusterSituation) -> bool {
    halts(s).any(|(reason, _)| reason != Reason::InvalidSpec)
}

fn paused(s: &ClusterSituation) -> Option<ReasonMessage> {
    let message = "reconciliation is paused by the annotation reconcile-paused. The operator only renews certificates. Remove the annotation to continue";
    let is_new = s.is_formed() && s.cluster.recorded.drift.is_none();
    let migration =
        if is_new { ". If etcd-migrate has set it, let that finish or run it again instead" } else { "" };
    s.cluster.paused.then(|| (Reason::ReconcilePaused, format!("{message}{migration}")))
}

fn spec_refused(s: &ClusterSituation) -> Option<ReasonMessage> {
    let refused = &s.cluster.refused;
    let all: Vec<String> = refused.iter().map(|r| format!("{}: {}", r.field, r.why)).collect();
    (!all.is_empty()).then(|| (Reason::InvalidSpec, all.join(". ")))
}

fn two_seeds(s: &ClusterSituation) -> Option<ReasonMessage> {
    let duplicate = &bootstrap::duplicate_seed(s)?.member.name;
    let message = format!(
        "two EtcdMembers were created as the first member. The operator deletes {duplicate}, then continues with the other"
    );
    Some((Reason::AnotherMemberFirst, message))
}

/// Until they are adopted, these members are invisible to all decisions and to the record of outdated members.
fn former_members(s: &ClusterSituation) -> Option<ReasonMessage> {
    adoption::halt(s).map(|(notice, _)| notice)
}

fn foreign_cluster(s: &ClusterSituation) -> Option<ReasonMessage> {
    let (recorded, list) = (s.cluster.recorded.cluster_id?, s.list.list()?);
    let message = || {
        format!(
            "the voters report cluster ID {}, but {recorded} is recorded. All changes have stopped. Find out which cluster runs there",
            list.cluster_id
        )
    };
    (list.cluster_id != recorded).then(|| (Reason::ForeignClusterID, message()))
}

fn foreign_member(s: &ClusterSituation) -> Option<ReasonMessage> {
    let recorded = s.cluster.recorded.cluster_id?;
    s.members.iter().find_map(|m| listed_as_another(s, m).or_else(|| answers_as_another(m, recorded)))
}

/// The peer URL of a removed member was added again, by hand or by a call that landed late. That is another etcd member, and
/// the operator must not act on it.
fn listed_as_another(s: &ClusterSituation, m: &MemberFacts) -> Option<ReasonMessage> {
    let (listed, id, name) =
        (s.list.at(&m.member.peer_url)?.id, m.member.recorded.member_id?, &m.member.name);
    let message = || {
        format!(
            "etcd lists member ID {listed} at the peer URL of member {name}, but {id} is recorded. All changes have stopped. Remove the listed member with `kubectl etcd run {} -- etcdctl member remove {listed}`. A removed member can never rejoin with its data",
            s.cluster.name
        )
    };
    (listed != id).then(|| (Reason::MemberIdMismatch, message()))
}

fn answers_as_another(m: &MemberFacts, recorded: ClusterId) -> Option<ReasonMessage> {
    let (status, name) = (m.probe.status()?, &m.member.name);
    if status.cluster_id != recorded {
        let message = format!(
            "member {name} reports cluster ID {}, but {recorded} is recorded. All changes have stopped. Find out which cluster runs there",
            status.cluster_id
        );
        return Some((Reason::ForeignClusterID, message));
    }
    let id = m.member.recorded.member_id.filter(|id| *id != status.member_id)?;
    let message = format!(
        "member {name} reports member ID {}, but {id} is recorded. All changes have stopped. Find out whose data the Pod runs on",
        status.member_id
    );
    Some((Reason::MemberIdMismatch, message))
}

/// A member of etcd's list that no EtcdMember accounts for.
fn unknown_member(s: &ClusterSituation) -> Option<&ListedMember> {
    s.cluster.recorded.cluster_id?;
    let list = s.list.list()?;
    list.members.iter().find(|l| !s.members.iter().any(|m| l.is_at(&m.member.peer_url)))
}

/// Whether the EtcdMembers were read live from the API server after the member list was read.
fn confirmed(s: &ClusterSituation) -> bool {
    match (&s.list, s.members_confirmed) {
        (ObservedList::Known { at, .. }, Some(read)) => read >= *at,
        _ => false,
    }
}

/// Whether etcd lists a member that is not in the cache, and no live read has confirmed that yet.
pub fn is_unexplained(s: &ClusterSituation) -> bool {
    unknown_member(s).is_some() && !confirmed(s)
}

fn unexplained_member(s: &ClusterSituation) -> Option<ReasonMessage> {
    let unknown_member = unknown_member(s).filter(|_| confirmed(s))?;
    let urls: Vec<&str> = unknown_member.peer_urls.iter().map(|u| u.as_str()).collect();
    // Any etcd client with write access can set the name and the URLs. Long ones must not push the advice out of the
    // message.
    let brief = |text: &str| text.chars().take(300).collect::<String>();
    let message = format!(
        "etcd lists {} {} (name {:?}) at {}, but no EtcdMember accounts for it. All changes have stopped. If that member is not needed, remove it with `kubectl etcd run {} -- etcdctl member remove {}`. A removed member can never rejoin with its data",
        if unknown_member.is_learner { "learner" } else { "voter" },
        unknown_member.id,
        brief(&unknown_member.name),
        brief(&urls.join(" ")),
        s.cluster.name,
        unknown_member.id,
    );
    Some((Reason::UnexplainedMember, message))
}
