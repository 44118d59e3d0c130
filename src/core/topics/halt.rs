//! When the operator halts all changes to a cluster until a user acts. The checks are ordered by the harm that continuing
//! would do.

use crate::{
    condition::ReasonMessage,
    etcd::ListedMember,
    ids::{ClusterId, MemberId, MemberName},
    reason::Reason,
    situation::{ClusterSituation, MemberFacts, ObservedList},
    topics::membership::{adoption, bootstrap},
};

/// Why all changes are halted.
pub(crate) enum Halt<'a> {
    Paused,
    SpecRefused,
    DuplicateSeed(&'a MemberName),
    FormerMembers(ReasonMessage),
    ForeignSeed { name: &'a MemberName, answered: ClusterId, expected: ClusterId },
    ForeignVoters { answered: ClusterId, recorded: ClusterId },
    ForeignMember { name: &'a MemberName, answered: ClusterId, recorded: ClusterId },
    ListedAsAnother { name: &'a MemberName, listed: MemberId, recorded: MemberId },
    AnswersAsAnother { name: &'a MemberName, answered: MemberId, recorded: MemberId },
    Unexplained(&'a ListedMember),
    CrdsOutdated { field: &'a str },
}

impl Halt<'_> {
    pub(crate) fn reason(&self) -> Reason {
        match self {
            Self::Paused => Reason::ReconcilePaused,
            Self::SpecRefused => Reason::InvalidSpec,
            Self::DuplicateSeed(_) => Reason::AnotherMemberFirst,
            Self::FormerMembers((reason, _)) => *reason,
            Self::ForeignSeed { .. } | Self::ForeignVoters { .. } | Self::ForeignMember { .. } => {
                Reason::ForeignClusterID
            }
            Self::ListedAsAnother { .. } | Self::AnswersAsAnother { .. } => Reason::MemberIdMismatch,
            Self::Unexplained(_) => Reason::UnexplainedMember,
            Self::CrdsOutdated { .. } => Reason::CrdsOutdated,
        }
    }

    pub(crate) fn notice(self, s: &ClusterSituation) -> ReasonMessage {
        let reason = self.reason();
        let message = match self {
            Self::Paused => paused_message(s),
            Self::SpecRefused => {
                let all: Vec<String> =
                    s.cluster.refused.iter().map(|r| format!("{}: {}", r.field, r.why)).collect();
                all.join(". ")
            }
            Self::DuplicateSeed(duplicate) => format!(
                "two EtcdMembers were created as the first member. The operator deletes {duplicate}, then continues with the other"
            ),
            Self::FormerMembers((_, message)) => message,
            Self::ForeignSeed { name, answered, expected } => format!(
                "the first member {name} reports cluster ID {answered}, but {expected} is expected. All changes have stopped. Find out which cluster runs at its address"
            ),
            Self::ForeignVoters { answered, recorded } => format!(
                "the voters report cluster ID {answered}, but {recorded} is recorded. All changes have stopped. Find out which cluster runs there"
            ),
            Self::ForeignMember { name, answered, recorded } => format!(
                "member {name} reports cluster ID {answered}, but {recorded} is recorded. All changes have stopped. Find out which cluster runs there"
            ),
            Self::ListedAsAnother { name, listed, recorded } => format!(
                "etcd lists member ID {listed} at the peer URL of member {name}, but {recorded} is recorded. All changes have stopped. Remove the listed member with `kubectl etcd run {} -- etcdctl member remove {listed}`. A removed member can never rejoin with its data",
                s.cluster.name
            ),
            Self::AnswersAsAnother { name, answered, recorded } => format!(
                "member {name} reports member ID {answered}, but {recorded} is recorded. All changes have stopped. Find out whose data the Pod runs on"
            ),
            Self::Unexplained(listed) => unexplained_message(s, listed),
            Self::CrdsOutdated { field } => format!(
                "the API server drops {field}, because the CRDs are older than the operator. All changes and repairs have stopped, except that missing Pods are recreated outside a recovery. Apply the CRDs of the operator's release, which are in deploy/crds. Reconciliation then resumes within a minute"
            ),
        };
        (reason, message)
    }
}

const CHECKS: &[fn(&ClusterSituation) -> Option<Halt<'_>>] = &[
    paused,
    spec_refused,
    two_seeds,
    former_members,
    foreign_cluster_at_seed,
    foreign_cluster,
    foreign_member,
    unexplained_member,
    crds_outdated,
];

/// The reason and message of the first halt. None if changes are not halted.
pub fn halt_reason(s: &ClusterSituation) -> Option<ReasonMessage> {
    halts(s).next().map(|halt| halt.notice(s))
}

/// Every halt that holds.
pub(crate) fn halts(s: &ClusterSituation) -> impl Iterator<Item = Halt<'_>> {
    CHECKS.iter().filter_map(|check| check(s))
}

pub(crate) fn is_halted(s: &ClusterSituation) -> bool {
    halts(s).next().is_some()
}

/// Whether anything but a refused spec halts the cluster.
pub(crate) fn is_halted_anyway(s: &ClusterSituation) -> bool {
    halts(s).any(|halt| !matches!(halt, Halt::SpecRefused))
}

/// Whether a halt ends when a user removes a member from etcd. No watch event reports that.
pub fn awaits_member_removal(s: &ClusterSituation) -> bool {
    foreign_member(s).is_some() || unexplained_member(s).is_some()
}

fn paused(s: &ClusterSituation) -> Option<Halt<'_>> {
    s.cluster.paused.then_some(Halt::Paused)
}

fn paused_message(s: &ClusterSituation) -> String {
    let message = "reconciliation is paused by the annotation reconcile-paused. The operator only renews certificates and compacts history. Remove the annotation to continue";
    let is_new = s.is_formed() && s.cluster.recorded.drift.is_none();
    let migration =
        if is_new { ". If etcd-migrate has set it, let that finish or run it again instead" } else { "" };
    format!("{message}{migration}")
}

fn spec_refused(s: &ClusterSituation) -> Option<Halt<'_>> {
    (!s.cluster.refused.is_empty()).then_some(Halt::SpecRefused)
}

/// Later decisions rely on what a status records, so none is safe while a part of the status is lost.
fn crds_outdated(s: &ClusterSituation) -> Option<Halt<'_>> {
    s.cluster.dropped_field.as_deref().map(|field| Halt::CrdsOutdated { field })
}

fn two_seeds(s: &ClusterSituation) -> Option<Halt<'_>> {
    bootstrap::duplicate_seed(s).map(|duplicate| Halt::DuplicateSeed(&duplicate.member.name))
}

/// Until they are adopted, these members are invisible to all decisions and to the record of outdated members.
fn former_members(s: &ClusterSituation) -> Option<Halt<'_>> {
    adoption::halt(s).map(|(notice, _)| Halt::FormerMembers(notice))
}

/// Halts an unformed cluster if the seed's address reports another cluster ID than the seed would get. Pod addresses are
/// reused, and a recorded cluster ID is never questioned again.
fn foreign_cluster_at_seed(s: &ClusterSituation) -> Option<Halt<'_>> {
    let seed = s.staying().find(|m| m.member.seed && !s.is_formed())?;
    let (answered, expected) = (seed.probe.status()?.cluster_id, seed.member.seed_cluster_id);
    (answered != expected).then_some(Halt::ForeignSeed { name: &seed.member.name, answered, expected })
}

fn foreign_cluster(s: &ClusterSituation) -> Option<Halt<'_>> {
    let (recorded, answered) = (s.cluster.recorded.cluster_id?, s.list.list()?.cluster_id);
    (answered != recorded).then_some(Halt::ForeignVoters { answered, recorded })
}

fn foreign_member(s: &ClusterSituation) -> Option<Halt<'_>> {
    let recorded = s.cluster.recorded.cluster_id?;
    s.members.iter().find_map(|m| listed_as_another(s, m).or_else(|| answers_as_another(m, recorded)))
}

/// The peer URL of a removed member was added again, by hand or by a call that landed late. That is another etcd member, and
/// the operator must not act on it.
fn listed_as_another<'a>(s: &ClusterSituation, m: &'a MemberFacts) -> Option<Halt<'a>> {
    let (listed, recorded) = (s.list.at(&m.member.peer_url)?.id, m.member.recorded.member_id?);
    (listed != recorded).then_some(Halt::ListedAsAnother { name: &m.member.name, listed, recorded })
}

fn answers_as_another(m: &MemberFacts, cluster: ClusterId) -> Option<Halt<'_>> {
    let (status, name) = (m.probe.status()?, &m.member.name);
    if status.cluster_id != cluster {
        return Some(Halt::ForeignMember { name, answered: status.cluster_id, recorded: cluster });
    }
    let recorded = m.member.recorded.member_id.filter(|id| *id != status.member_id)?;
    Some(Halt::AnswersAsAnother { name, answered: status.member_id, recorded })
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

fn unexplained_member(s: &ClusterSituation) -> Option<Halt<'_>> {
    unknown_member(s).filter(|_| confirmed(s)).map(Halt::Unexplained)
}

fn unexplained_message(s: &ClusterSituation, listed: &ListedMember) -> String {
    let urls: Vec<&str> = listed.peer_urls.iter().map(|u| u.as_str()).collect();
    // Any etcd client with write access can set the name and the URLs. Long ones must not push the advice out of the
    // message.
    let brief = |text: &str| text.chars().take(300).collect::<String>();
    format!(
        "etcd lists {} {} (name {:?}) at {}, but no EtcdMember accounts for it. All changes have stopped. If that member is not needed, remove it with `kubectl etcd run {} -- etcdctl member remove {}`. A removed member can never rejoin with its data",
        if listed.is_learner { "learner" } else { "voter" },
        listed.id,
        brief(&listed.name),
        brief(&urls.join(" ")),
        s.cluster.name,
        listed.id,
    )
}
