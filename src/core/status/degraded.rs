//! The condition Degraded: the cluster delivers less than intended.

use super::{
    Fact, ReasonMessage, StatusInput, adopting, all_members_lost, certificates_missing, clients_refused,
    cut_off, locked_out_before_it_formed, migrating, no_quorum_by_pod_readiness, paused, pauses_or_resumes,
    recovering, stopped_for_restore,
    stuck::stuck,
    trouble::{alarm, isolated, trouble},
    unknown, voter_count_message,
};
use crate::{
    condition::{Condition, ConditionStatus},
    evidence::placement,
    health,
    reason::Reason,
    running::known,
    situation::MemberFacts,
    topics::{auth::root_password, membership::adoption, resources::pdb, rollout::drift, tls::cert_manager},
    view::{ObjectState, PdbState, Presence},
};

const FACTS: &[(ConditionStatus, Fact)] = &[
    (ConditionStatus::Unknown, migrating),
    (ConditionStatus::True, halted_by_problem),
    (ConditionStatus::True, certificates_unusable),
    (ConditionStatus::True, operator_fault),
    (ConditionStatus::True, object_refused),
    (ConditionStatus::True, foreign_object),
    (ConditionStatus::True, foreign_pdb),
    (ConditionStatus::True, kind_not_installed),
    (ConditionStatus::True, stopped_for_restore),
    (ConditionStatus::True, recovering),
    (ConditionStatus::True, all_voters_deleted),
    (ConditionStatus::True, clients_refused),
    (ConditionStatus::True, member_in_trouble),
    (ConditionStatus::False, paused),
    (ConditionStatus::False, pauses_or_resumes),
    (ConditionStatus::True, too_few_adopted),
    (ConditionStatus::Unknown, adopting),
    (ConditionStatus::True, locked_out_before_it_formed),
    (ConditionStatus::True, seed_stuck),
    (ConditionStatus::True, no_password_before_it_formed),
    (ConditionStatus::False, not_formed),
    (ConditionStatus::True, all_members_lost),
    (ConditionStatus::True, defragmenting),
    (ConditionStatus::True, voters_down),
    (ConditionStatus::True, link_broken),
    (ConditionStatus::True, eviction_refused),
    (ConditionStatus::True, login_in_trouble),
    (ConditionStatus::True, login_slow),
    (ConditionStatus::True, no_quorum_by_pod_readiness),
    (ConditionStatus::Unknown, cut_off),
    (ConditionStatus::Unknown, unknown),
    (ConditionStatus::True, member_stuck),
    (ConditionStatus::True, too_few_voters),
    (ConditionStatus::True, former_cluster),
    (ConditionStatus::False, healthy),
];

/// An alarm stops all writes, so it comes before every other fact, and hides none.
pub(super) fn condition(case: &StatusInput<'_>) -> Condition {
    let mut other = case.condition(FACTS);
    if other.status == ConditionStatus::True {
        other.message += &drift::pods_to_delete(case.s).unwrap_or_default();
    }
    let Some((reason, mut message)) = alarm(case.s) else { return other };
    if other.status == ConditionStatus::True {
        message = format!("{message}. Also: {}", other.message);
    }
    Condition { status: ConditionStatus::True, reason, message }
}

/// What keeps the operator from creating the cluster's objects.
pub(super) fn obstacle(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    [operator_fault, object_refused, foreign_object, kind_not_installed].iter().find_map(|fact| fact(case))
}

fn link_broken(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let links = case.record.broken_links.iter().filter(|link| health::has_both_ends(case.s, link));
    let links: Vec<String> = links.map(|link| format!("from {} to {}", link.from, link.to)).collect();
    let message = || {
        format!(
            "connections between voters fail: {}. Losing the leader may cost the quorum, so evictions are refused, except for one follower on a cordoned node if every failing connection involves that follower. Check the network on port 2380, DNS, and the SANs of the peer certificate",
            links.join(", ")
        )
    };
    (!links.is_empty()).then(|| (Reason::PeerUnreachable, message()))
}

fn halted_by_problem(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    case.halt.clone().filter(|(reason, _)| *reason != Reason::ReconcilePaused)
}

/// A Secret that has not been read yet is no problem.
fn certificates_unusable(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    certificates_missing(case).filter(|(reason, _)| reason.is_warning())
}

fn operator_fault(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    case.s.fault.clone().map(|fault| (Reason::OperatorFault, fault))
}

fn object_refused(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    case.s.refused.clone().map(|message| (Reason::ObjectRefused, message))
}

fn eviction_refused(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    pdb::lasting_refusal(case.s).filter(|_| case.halt.is_none())
}

fn foreign_object(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let (object, _) = case.s.objects.iter().find(|(_, state)| **state == ObjectState::Foreign)?;
    let message = format!(
        "{} exists and does not belong to this cluster. The operator leaves it alone. Rename it, or delete it if nothing else uses it",
        object.of(&case.s.cluster.name)
    );
    Some((Reason::ForeignObject, message))
}

fn foreign_pdb(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let message = || {
        format!(
            "PodDisruptionBudget {} exists and does not belong to this cluster. The operator leaves it alone and does not limit evictions. Rename it, or delete it if its Pods need no PDB",
            case.s.cluster.name
        )
    };
    (case.s.pdb == PdbState::Foreign).then(|| (Reason::ForeignObject, message()))
}

fn kind_not_installed(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    if let Some(problem) = cert_manager::obstacle(case.s) {
        return Some(problem);
    }
    let (object, _) = case.s.objects.iter().find(|(_, state)| **state == ObjectState::NotInstalled)?;
    let message = format!(
        "{} cannot be created: the API server does not know its kind. Install what provides it. The operator then creates the object",
        object.of(&case.s.cluster.name)
    );
    Some((Reason::ObjectRefused, message))
}

/// Every voter is marked for deletion, one by one or all at once. That is probably a mistake, and only the replacements keep
/// the cluster alive. The volumes stay with their members, unless they are deleted too.
fn all_voters_deleted(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    if !case.s.is_formed() || case.s.voters().next().is_none() || case.s.voters().any(|m| m.member.stays()) {
        return None;
    }
    let doomed = |m: &&MemberFacts| match &m.pvc {
        Presence::Absent => !m.member.memory,
        Presence::Present(pvc) => pvc.deleting,
        Presence::Unknown => false,
    };
    let lost: Vec<String> =
        case.s.voters().filter(doomed).map(|m| format!("data-{}", m.member.name)).collect();
    // This is how the only member is evacuated.
    if lost.is_empty() && case.s.voters().all(|m| placement::is_retired(case.s, m)) {
        return None;
    }
    let lead = "all voters are marked for deletion. Each keeps running";
    let message = if lost.is_empty() {
        format!(
            "{lead}, with its volume, until its replacement is a voter. To remove the cluster, delete the EtcdCluster"
        )
    } else {
        format!(
            "{lead} until its replacement is a voter, but these PVCs are gone or being deleted: {}. Do not delete the Pods that still run",
            lost.join(" ")
        )
    };
    Some((Reason::LastMemberKept, message))
}

fn member_in_trouble(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    trouble(case.s)
}

fn too_few_adopted(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let (_, message) = adopting(case).filter(|_| adoption::fewer_than_quorum(case.s) || case.is_overdue())?;
    Some((Reason::QuorumLost, message))
}

fn former_cluster(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    adoption::foreign_members_message(case.s)
}

fn member_stuck(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    stuck(case.s).filter(|(reason, _)| reason.is_warning())
}

fn seed_stuck(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    member_stuck(case).filter(|_| case.record.cluster_id.is_none())
}

fn not_formed(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    healthy(case).filter(|_| !case.s.is_formed())
}

/// Only a slow defragmentation is reported. A fast one finishes before the next probe.
fn defragmenting(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let m = case.s.voters().find(|m| m.defragmenting && !m.probe.serves())?;
    let message =
        format!("member {} is being defragmented and answers nothing until that is done", m.member.name);
    Some((Reason::Defragmenting, message))
}

fn voters_down(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    // A member shuts down just before its removal.
    let is_surplus = |m: &MemberFacts| {
        !m.member.stays() && case.s.has_quorum() && case.s.serving() >= case.s.cluster.replicas
    };
    let down: Vec<&str> = case
        .s
        .voters()
        .filter(|m| known(case.s, m) && !m.probe.serves() && !is_surplus(m))
        .map(|m| m.member.name.as_str())
        .collect();
    match down.len() {
        0 => None,
        n if n == case.s.voters().count() => Some((Reason::QuorumLost, "no voter serves".into())),
        _ => {
            let cause = case.s.voters().find_map(|m| isolated(case.s, m)).map(|cause| format!(". {cause}"));
            Some((
                Reason::MembersUnhealthy,
                format!("not serving: {}{}", down.join(" "), cause.unwrap_or_default()),
            ))
        }
    }
}

fn login_in_trouble(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    root_password::problem(case.s)
}

fn no_password_before_it_formed(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    root_password::unusable(case.s).filter(|_| !case.s.is_formed())
}

fn login_slow(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    root_password::slow_login(case.s)
}

/// Until the progress deadline, Progressing reports this.
fn too_few_voters(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let wanted = case.record.target.as_ref().map_or(0, |target| target.replicas);
    let in_time = case.record.progress_deadline.is_some() && !case.is_overdue();
    if case.s.voters().count() >= wanted || in_time || case.s.list.list().is_none() {
        return None;
    }
    let joining = case.s.staying().filter(|m| !case.s.is_voter(m) && !case.s.is_replaced(&m.member.name));
    let joining: Vec<&str> = joining.map(|m| m.member.name.as_str()).collect();
    let who = if joining.is_empty() { "none yet".to_owned() } else { joining.join(" ") };
    Some((Reason::MembersUnhealthy, format!("{}. Joining: {who}", voter_count_message(case.s))))
}

fn healthy(_: &StatusInput<'_>) -> Option<ReasonMessage> {
    Some((Reason::Reconciled, "no existing member has a problem".into()))
}
