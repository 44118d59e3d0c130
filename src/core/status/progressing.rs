//! The condition Progressing: a change is in progress and within its deadline.
//!
//! Without a deadline, the target was already reached. Degraded reports whatever has failed since.
//!
//! The first sentence of a message names the step, briefly and without advice. The plugin shows the rest only if the step is late.

use super::{
    Fact, ReasonMessage, StatusInput, adopting, all_members_lost, bootstrap_failed, certificates_missing,
    cut_off, degraded, is_auth_enabled, locked_out_before_it_formed, not_probed, paused, recovering,
    stuck::stuck, trouble::trouble, voter_count_message,
};
use crate::{
    action::{ClusterAction, ClusterDecision, Wait},
    condition::ConditionStatus,
    reason::Reason,
    record::RestoreStage,
    running::ready,
    situation::MemberFacts,
    topics::{
        auth::root_password,
        recovery::{from_snapshot, restore_in_place},
        rollout::{downgrade, drift, plan, rollback, upgrade, volume_expansion, volume_replacement},
        rollout_limit,
        tls::{mtls_removal, rotation, transition},
        window,
    },
    view::Presence,
};

pub(super) const FACTS: &[(ConditionStatus, Fact)] = &[
    (ConditionStatus::False, halted),
    (ConditionStatus::False, storage_waits_for_resume),
    (ConditionStatus::False, paused),
    (ConditionStatus::False, certificates_missing),
    (ConditionStatus::False, locked_out_before_it_formed),
    (ConditionStatus::True, adopting),
    (ConditionStatus::False, bootstrap_failed),
    (ConditionStatus::True, creation_queued),
    (ConditionStatus::True, forming),
    (ConditionStatus::False, restore_held_back),
    (ConditionStatus::True, restoring_in_place),
    (ConditionStatus::True, recovering),
    (ConditionStatus::False, refused),
    (ConditionStatus::False, restore_expired),
    (ConditionStatus::True, pre_upgrade_snapshot),
    (ConditionStatus::False, outside_window),
    (ConditionStatus::True, tls_changes),
    (ConditionStatus::Unknown, held_until_probed),
    (ConditionStatus::True, measuring),
    (ConditionStatus::False, held),
    (ConditionStatus::False, tls_waits),
    (ConditionStatus::True, retaining),
    (ConditionStatus::True, configuring_service),
    (ConditionStatus::False, settled),
    (ConditionStatus::False, nothing_left),
    (ConditionStatus::False, no_password),
    (ConditionStatus::Unknown, pdb_follows),
    (ConditionStatus::Unknown, not_probed_since_start),
    (ConditionStatus::False, only_unhealthy),
    (ConditionStatus::True, queued),
    (ConditionStatus::True, rolling),
    (ConditionStatus::False, overdue),
    (ConditionStatus::True, replacing),
    (ConditionStatus::True, working),
];

fn halted(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    case.halt.clone()
}

fn creation_queued(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let waits = case.next == ClusterDecision::Wait(Wait::CreationQueued);
    let message = "many other clusters are being created. This one starts when its turn comes";
    waits.then(|| (Reason::CreationQueued, message.into()))
}

fn forming(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    if case.record.cluster_id.is_none() && case.s.members.iter().any(from_snapshot::is_under_way) {
        return Some((Reason::Restoring, "the snapshot is being restored into the first member".into()));
    }
    let message = || {
        let cause = trouble(case.s).or_else(|| stuck(case.s)).or_else(|| degraded::obstacle(case));
        cause.map_or_else(|| "the first member is starting".to_owned(), |(_, message)| message)
    };
    case.record.cluster_id.is_none().then(|| (Reason::WaitingForSeed, message()))
}

fn restore_held_back(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    restore_in_place::progress(case.s, case.record).filter(|(reason, _)| *reason == Reason::RestoreHeldBack)
}

fn restoring_in_place(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let (reason, message) = restore_in_place::progress(case.s, case.record)?;
    let grows = case.record.in_place.as_ref()?.stage == RestoreStage::Growing && case.s.staged.is_none();
    Some((
        reason,
        if grows { format!("the restored cluster grows: {}", progress_message(case)) } else { message },
    ))
}

/// The field may stay for weeks, so it gives way to every refused edit. SpecWarnings keeps reporting the expiry.
fn restore_expired(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let is_refused = || held(case).or_else(|| tls_waits(case)).is_some_and(|(reason, _)| reason.is_warning());
    restore_in_place::expired(case.record).filter(|_| !is_refused())
}

fn held_for(case: &StatusInput<'_>, reasons: &[Reason]) -> Option<ReasonMessage> {
    case.held.iter().find(|(reason, _)| reasons.contains(reason)).cloned()
}

fn is_held_for(case: &StatusInput<'_>, reasons: &[Reason]) -> bool {
    case.held.iter().any(|(reason, _)| reasons.contains(reason))
}

/// A part of the spec that a user must correct, or that waits for a user.
fn refused(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let probed = ready(case.s).is_some() || upgrade::waits_for(case.s).is_some();
    held_for(case, &[Reason::RolledBack, Reason::VersionStepRefused])
        .or_else(|| Some((Reason::VersionStepRefused, downgrade::refused(case.s)?)))
        .or_else(|| held_for(case, &[Reason::UpgradeHeldBack]).filter(|_| probed))
}

fn pre_upgrade_snapshot(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    held_for(case, &[Reason::SnapshotBeforeUpgrade])
}

fn storage_waits_for_resume(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let waits = is_held_for(case, &[Reason::StorageChanged]) || volume_replacement::has_members_left(case.s);
    let (reason, message) = paused(case).filter(|_| waits)?;
    Some((reason, format!("{message}. The storage change starts afterwards")))
}

/// Right after the operator starts, the previous condition may still be true.
fn held_until_probed(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let is_refused = is_held_for(case, &[Reason::StorageChangeRefused, Reason::QuotaChangeRefused]);
    (!case.held.is_empty() && !is_refused && ready(case.s).is_none()).then(not_probed)
}

/// A script that waits for the edit must not take this moment for its end.
fn measuring(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    held_for(case, &[Reason::InProgress]).map(|(_, message)| (Reason::SpecChanged, message))
}

fn held(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let messages: Vec<&str> = case.held.iter().map(|(_, message)| message.as_str()).collect();
    let (reason, _) = case.held.iter().min_by_key(|(reason, _)| !reason.is_warning())?;
    // The other parts of the spec go ahead, and one of them may be the cure of an outage.
    let message = messages.join(". ");
    Some((*reason, if case.s.takes_writes() { message } else { with_held_step(case, message) }))
}

/// Adds the check that holds the next update of a member back.
fn with_held_step(case: &StatusInput<'_>, message: String) -> String {
    plan::held(case.s).map_or_else(|| message.clone(), |held| format!("{message}. Also, {held}"))
}

/// Whether the recorded target already matches the spec.
fn is_target_current(case: &StatusInput<'_>) -> bool {
    case.record.target == case.s.cluster.recorded.target
}

fn outside_window(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let rests = (is_target_current(case) && case.next == ClusterDecision::Settled) || is_only_unhealthy(case);
    window::message(case.s).filter(|_| rests && case.held.is_empty())
}

fn tls_changes(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let pass = case.record.tls_pass.as_ref().filter(|_| !case.is_overdue() && !case.s.members.is_empty())?;
    let message = transition::message(&pass.from, &case.record.target.as_ref()?.blueprint.tls);
    let by_hand = if case.s.cluster.is_rolling_update {
        ""
    } else {
        ". With OnDelete, delete each Pod in turn. A member in memory loses its copy of the data"
    };
    Some((Reason::TlsChanging, format!("{}. In this rollout, {message}{by_hand}", progress_message(case))))
}

/// Until then, the cluster must not look safe to delete.
fn retaining(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let object = case.s.cluster.unretained.as_ref().filter(|_| is_settled(case))?;
    let message =
        format!("the owner of {object} is being removed. Until then, it would be deleted with the cluster");
    Some((Reason::InProgress, message))
}

fn tls_waits(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let settled = is_target_current(case) && case.next == ClusterDecision::Settled;
    let idle = settled || (is_only_unhealthy(case) && ready(case.s).is_some());
    if !idle {
        return None;
    }
    mtls_removal::waits(case.s).or_else(|| transition::waits(case.s, || rotation::problem(case.s)))
}

/// A tool that waits for Ready expects the Service of the spec. Degraded reports a write that keeps failing.
fn configuring_service(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let cluster = &case.s.cluster;
    // This very status may end the wait.
    let enables_auth = is_auth_enabled(case.s) && cluster.root.as_ref().is_some_and(|root| !root.was_enabled);
    let is_next = cluster.client_service_waits && (enables_auth || *case.record != cluster.recorded);
    let is_due = (cluster.client_service_differs || is_next) && case.s.refused.is_none();
    (is_due && is_settled(case))
        .then(|| (Reason::InProgress, "applying spec.clientService to the client Service".into()))
}

fn is_settled(case: &StatusInput<'_>) -> bool {
    // The deadline stays while a volume grows.
    is_target_current(case)
        && case.next == ClusterDecision::Settled
        && case.record.progress_deadline.is_none()
}

fn settled(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    is_settled(case).then(|| (Reason::Reconciled, settled_message(case)))
}

/// Everything else is done, but authentication cannot be turned on.
fn no_password(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let waits = matches!(
        case.next,
        ClusterDecision::Wait(Wait::AuthCredentialsUnusable | Wait::AuthCredentialsRejected)
    );
    waits.then(|| root_password::problem(case.s)).flatten()
}

fn settled_message(case: &StatusInput<'_>) -> String {
    if let Some(message) = volume_replacement::message(case.s).or_else(|| volume_expansion::message(case.s)) {
        return message;
    }
    if let Some(m) = case.s.removed.first() {
        return format!(
            "the cluster matches its spec. The Pod of the removed member {} is still terminating. If its node is gone for good, delete the Node",
            m.member.name
        );
    }
    let target = case.s.cluster.recorded.target.as_ref();
    let outdated = target.map(|target| drift::outdated(case.s, &target.blueprint)).unwrap_or_default();
    if outdated.is_empty() {
        return "the cluster matches its spec".into();
    }
    let outdated: Vec<&str> = outdated.iter().map(|m| m.member.name.as_str()).collect();
    format!(
        "these members run an older spec: {}. The operator does not restart these members until the next edit. They already differed when the operator took the cluster over. A requested restart keeps their older spec",
        outdated.join(" ")
    )
}

fn nothing_left(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let over = matches!(
        case.next,
        ClusterDecision::Wait(Wait::AllMembersLost) | ClusterDecision::Act(ClusterAction::DeletePdb)
    );
    if is_target_current(case) && over { all_members_lost(case) } else { None }
}

/// The PDB follows from a change that was already reported, and is done by the next reconcile.
fn pdb_follows(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let pdb =
        matches!(case.next, ClusterDecision::Act(ClusterAction::PutPdb { .. } | ClusterAction::DeletePdb));
    let follows = is_target_current(case) && pdb && case.record.progress_deadline.is_none();
    follows.then(|| (Reason::InProgress, "the PodDisruptionBudget is being updated".into()))
}

fn is_only_unhealthy(case: &StatusInput<'_>) -> bool {
    let unhealthy = case.next == ClusterDecision::Wait(Wait::MembersUnhealthy);
    is_target_current(case) && unhealthy && case.record.progress_deadline.is_none()
}

/// Right after the operator starts, no member has been probed, and the previous condition may still be true.
fn not_probed_since_start(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    (is_only_unhealthy(case) && ready(case.s).is_none()).then(not_probed)
}

fn only_unhealthy(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let lacks_pod = |m: &&MemberFacts| m.pod == Presence::Absent && !m.member.dormant;
    let message = || {
        let Some(m) = case.s.staying().find(lacks_pod) else {
            return (Reason::Reconciled, "the members match the spec, but not all of them serve".into());
        };
        let message = format!("member {} has no Pod", m.member.name);
        match m.refused.as_ref().or(case.s.refused.as_ref()) {
            Some(why) => (Reason::ObjectRefused, format!("{message}. Cause: {why}")),
            None => (Reason::Reconciled, message),
        }
    };
    is_only_unhealthy(case).then(message)
}

fn queued(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let waits = case.next == ClusterDecision::Wait(Wait::RolloutQueued);
    waits.then(|| (Reason::RolloutQueued, progress_message(case)))
}

fn rolling(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let rolls = is_target_current(case) && case.next == ClusterDecision::Wait(Wait::RollingUpdate);
    (rolls && !case.is_overdue()).then(|| (Reason::RollingUpdate, progress_message(case)))
}

fn overdue(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let message =
        || format!("not finished within progressDeadlineSeconds, still trying: {}", progress_message(case));
    case.is_overdue().then(|| (Reason::DeadlineExceeded, message()))
}

fn replacing(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    match case.next {
        ClusterDecision::Wait(wait @ (Wait::MemberJoining | Wait::MemberLeaving))
            if is_target_current(case) && case.record.progress_deadline.is_none() =>
        {
            Some((wait.reason(), progress_message(case)))
        }
        _ => None,
    }
}

fn working(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    Some((Reason::SpecChanged, progress_message(case)))
}

/// What blocks the target, or how close it is. The text changes together with the number of ready members, so one write
/// updates both.
fn progress_message(case: &StatusInput<'_>) -> String {
    let volumes =
        volume_replacement::message(case.s).map(|message| format!(". {message}")).unwrap_or_default();
    format!("{}{volumes}{}", step(case), drift::pods_to_delete(case.s).unwrap_or_default())
}

fn step(case: &StatusInput<'_>) -> String {
    if case.next == ClusterDecision::Wait(Wait::RolloutQueued) {
        return rollout_limit::message();
    }
    if let Some(waits) = downgrade::waits_for(case.s) {
        return trouble(case.s).map_or_else(|| waits.clone(), |(_, why)| format!("{waits}. Cause: {why}"));
    }
    let locked_out = || root_password::locked_out(case.s).or_else(|| root_password::slow_login(case.s));
    if let Some((_, message)) =
        trouble(case.s).or_else(locked_out).or_else(|| cut_off(case)).or_else(|| stuck(case.s))
    {
        return with_held_step(case, message);
    }
    let waits = case.next == ClusterDecision::Wait(Wait::RollingUpdate) && case.s.restarting().is_none();
    let unproved = || rollback::unproved(case.s).map(|why| why.to_string());
    if let Some(message) = waits.then(|| plan::held(case.s).or_else(unproved)).flatten() {
        return message;
    }
    match case.s.restarting() {
        Some(m) => {
            let why = match m.member.permit.as_ref().map(|permit| permit.reason) {
                Some(Reason::ClientRemoved) => "to drop a removed client",
                Some(Reason::PermissionRevoked) => "to end the watches of a revoked permission",
                Some(Reason::RestartRequested) => "on request. The request is the annotation restarted-at",
                Some(Reason::CertificatesChanged) => "with other certificates",
                Some(Reason::VoterMoves) => "on another node. It shares its node with another voter",
                _ => "with the changed spec",
            };
            format!("member {} is being restarted {why}", m.member.name)
        }
        None if matches!(case.next, ClusterDecision::Act(ClusterAction::PadLog { .. })) => {
            "the operator pads etcd's raft log. Members can then replay it safely when they restart. If this takes minutes, see the operator's log".into()
        }
        None => volume_expansion::message(case.s)
            .filter(|_| case.next == ClusterDecision::Settled)
            .or_else(|| root_password::progress(case.s))
            .or_else(|| degraded::obstacle(case).map(|(_, message)| message))
            .or_else(|| plan::held(case.s))
            .unwrap_or_else(|| voter_count_message(case.s)),
    }
}
