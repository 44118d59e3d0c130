//! Converts between core's values and an EtcdDefrag's spec and status.

use etcd_operator_api::{
    DefragOutcome, DefragPhase, DefragRule, EtcdDefrag, EtcdDefragStatus, MemberDefragStatus, MemberRole,
    bytes, conditions, labels, readiness::Readiness,
};
use etcd_operator_core::{
    kinds::defrag::{DefragView, MemberDefrag, MemberOutcome, Phase, Progress, Rule},
    reason::Reason,
};
use k8s_openapi::apimachinery::pkg::{api::resource::Quantity, apis::meta::v1::Time};
use kube::ResourceExt;

use crate::convert::set_ready;

/// The default of `quotaUsageAbove`, unless the rule sets `freeSpaceAbove`.
const QUOTA_USAGE: u64 = 80;

/// Whether the EtcdDefrag's phase is final. Later changes to its spec are ignored.
pub(crate) fn has_ended(defrag: &EtcdDefrag) -> bool {
    let Some(status) = &defrag.status else { return false };
    matches!(status.phase, Some(DefragPhase::Complete | DefragPhase::Failed))
}

/// Core's view of an EtcdDefrag.
pub(crate) fn view(defrag: &EtcdDefrag) -> DefragView {
    DefragView {
        name: defrag.name_any(),
        uid: defrag.uid().unwrap_or_default().into(),
        rule: rule(defrag.spec.rule.as_ref()),
        is_forced: defrag.annotations().get(labels::FORCE_DEFRAG).is_some_and(|value| value == "true"),
        status: progress(defrag.status.as_ref()),
    }
}

fn rule(rule: Option<&DefragRule>) -> Result<Rule, String> {
    let rule = rule.cloned().unwrap_or_default();
    if rule.all {
        return Ok(Rule { min_free_space: Some(0), percent: 100, min_reclaim: Some(0) });
    }
    let amount = |field: &str, quantity: &Option<Quantity>| match quantity {
        None => Ok(None),
        Some(quantity) => bytes(quantity)
            .and_then(|bytes| u64::try_from(bytes).ok())
            .filter(|bytes| *bytes > 0)
            .map(Some)
            .ok_or_else(|| format!("rule.{field} is not a size: {}. Write for example 100Mi", quantity.0)),
    };
    let free = amount("freeSpaceAbove", &rule.free_space_above)?;
    let percent = match &rule.quota_usage_above {
        None if free.is_none() => QUOTA_USAGE,
        // No database is that large.
        None => u64::MAX,
        Some(text) => text
            .strip_suffix('%')
            .and_then(|number| number.parse().ok())
            .filter(|percent| (1..=100).contains(percent))
            .ok_or_else(|| format!("rule.quotaUsageAbove is not between 1% and 100%: {text}"))?,
    };
    let min_reclaim = amount("minReclaim", &rule.min_reclaim)?;
    Ok(Rule { min_free_space: free.map(|free| free.saturating_add(1)), percent, min_reclaim })
}

pub(crate) fn progress(status: Option<&EtcdDefragStatus>) -> Progress {
    let Some(status) = status else { return Progress::default() };
    let ready = conditions::find(&status.conditions, conditions::READY);
    Progress {
        phase: match status.phase {
            None | Some(DefragPhase::Pending) => Phase::Pending,
            Some(DefragPhase::Running) => Phase::Running,
            Some(DefragPhase::Complete) => Phase::Complete,
            Some(DefragPhase::Failed) => Phase::Failed,
        },
        reason: ready.and_then(|ready| ready.reason.parse().ok()),
        message: ready.map(|ready| ready.message.clone()).unwrap_or_default(),
        members: status.members.iter().map(member_progress).collect(),
    }
}

fn member_progress(member: &MemberDefragStatus) -> MemberDefrag {
    let size = |bytes: Option<i64>| bytes.and_then(|bytes| u64::try_from(bytes).ok());
    let before = size(member.db_size_before).unwrap_or_default();
    MemberDefrag {
        name: member.name.as_str().into(),
        was_leader: member.role == Some(MemberRole::Leader),
        outcome: match member.outcome {
            None | Some(DefragOutcome::Pending) => None,
            Some(DefragOutcome::Skipped) => Some(MemberOutcome::Skipped { size: before }),
            Some(DefragOutcome::Defragmented) => {
                Some(MemberOutcome::Defragmented { before, after: size(member.db_size_after) })
            }
            Some(DefragOutcome::Failed) => Some(MemberOutcome::Failed { before, why: String::new() }),
        },
    }
}

/// The EtcdDefrag's status after this progress.
pub(crate) fn status(defrag: &EtcdDefrag, progress: &Progress, now: &Time) -> EtcdDefragStatus {
    let mut status = defrag.status.clone().unwrap_or_default();
    status.phase = Some(match progress.phase {
        Phase::Pending => DefragPhase::Pending,
        Phase::Running => DefragPhase::Running,
        Phase::Complete => DefragPhase::Complete,
        Phase::Failed => DefragPhase::Failed,
    });
    if !progress.members.is_empty() {
        status.started_at.get_or_insert_with(|| now.clone());
    }
    if matches!(progress.phase, Phase::Complete | Phase::Failed) {
        status.completed_at.get_or_insert_with(|| now.clone());
    }
    let done = |entry: &&MemberDefrag| matches!(entry.outcome, Some(MemberOutcome::Defragmented { .. }));
    status.defragmented = i32::try_from(progress.members.iter().filter(done).count()).unwrap_or(i32::MAX);
    let finished =
        |name: &str| status.members.iter().find(|m| m.name == name).and_then(|m| m.finished_at.clone());
    status.members =
        progress.members.iter().map(|entry| member(entry, finished(entry.name.as_str()), now)).collect();
    if let Some(reason) = progress.reason {
        let (conditions, observed_generation) = (&mut status.conditions, &mut status.observed_generation);
        let readiness =
            Readiness { conditions, observed_generation, generation: defrag.metadata.generation, now };
        let (ready, failed) = (progress.phase == Phase::Complete, progress.phase == Phase::Failed);
        set_ready(readiness, ready, failed, reason, &progress.message);
    }
    status
}

fn member(entry: &MemberDefrag, finished_at: Option<Time>, now: &Time) -> MemberDefragStatus {
    let (outcome, reason, before, after) = match &entry.outcome {
        None => (DefragOutcome::Pending, None, None, None),
        Some(MemberOutcome::Skipped { size }) => {
            (DefragOutcome::Skipped, Some(Reason::LittleToReclaim), Some(*size), None)
        }
        Some(MemberOutcome::Defragmented { before, after }) => {
            (DefragOutcome::Defragmented, Some(Reason::Defragmented), Some(*before), *after)
        }
        Some(MemberOutcome::Failed { before, .. }) => {
            (DefragOutcome::Failed, Some(Reason::DefragFailed), Some(*before), None)
        }
    };
    let ended = entry.outcome.is_some();
    let size = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    MemberDefragStatus {
        name: entry.name.to_string(),
        role: ended.then_some(if entry.was_leader { MemberRole::Leader } else { MemberRole::Follower }),
        outcome: Some(outcome),
        reason: reason.map(|reason| reason.to_string()),
        db_size_before: before.map(size),
        db_size_after: after.map(size),
        reclaimed_bytes: before.zip(after).map(|(before, after)| size(before.saturating_sub(after))),
        finished_at: ended.then(|| finished_at.unwrap_or_else(|| now.clone())),
    }
}

#[cfg(test)]
mod tests;
