//! Bootstrap from a snapshot. A Pod that runs no etcd restores the snapshot onto the first member's volume. Once that is
//! recorded, the member is like any other.

use crate::{
    action::{MemberAction, MemberDecision, delete_pod, wait},
    reason::Reason,
    situation::{ClusterSituation, MemberFacts, MemberSituation},
    time::{
        Time,
        timeouts::{HELPER_SLOW, HELPER_START},
    },
    view::{PodFailure, PodView, Restore},
};

/// Handles the restore Pod. The kubelet retries failed attempts. Success is recorded before the Pod is deleted, so that no
/// second restore follows and nothing depends on the snapshot any more.
pub(crate) fn fill(s: &MemberSituation) -> Option<MemberDecision> {
    let pod = s.facts.pod.present().filter(|pod| pod.ours && !pod.deleting)?;
    match pod.restore? {
        Restore::Waiting if needs_recreation(pod, s.now) => {
            let why = pod.trouble.as_ref().map_or(Reason::PodCannotStart, PodFailure::reason);
            Some(MemberDecision::Act(delete_pod(pod, why)))
        }
        Restore::Waiting | Restore::Running => Some(wait(Reason::Restoring)),
        Restore::Done(bytes) => {
            // The file of a cluster that the operator compacts is normally near its quota. A restore frees its history.
            let quota = s.restore_quota.filter(|quota| bytes.is_some_and(|bytes| bytes < *quota));
            s.facts.member.restores.then_some(MemberDecision::Act(MemberAction::RecordRestore { quota }))
        }
    }
}

/// Whether a Pod that does not run is to be recreated from the current spec. After a first failed attempt the Pod stays for
/// a second, or the status might never show the cause.
fn needs_recreation(pod: &PodView, now: Time) -> bool {
    let failed = matches!(
        pod.trouble,
        Some(PodFailure::Restore(_) | PodFailure::Unrestorable(_) | PodFailure::OutOfMemory)
    );
    now >= pod.created + HELPER_START && (!failed || pod.restarts > 0)
}

/// Why the restore makes no progress, if its Pod reports no error itself.
pub(crate) fn stalled(m: &MemberFacts, now: Time) -> Option<String> {
    let pod = m.pod.present().filter(|pod| pod.ours && pod.restore.is_some())?;
    let name = &m.member.name;
    if pod.deleting {
        // Never by force: two Pods could then write to the volume of the member.
        return m.stranded.filter(|since| now >= *since + HELPER_SLOW).map(|_| {
            format!("Pod {name} is terminating and its node does not answer. Make sure that the machine is off, then delete its Node")
        });
    }
    let never_ran = pod.restore == Some(Restore::Waiting) && pod.trouble.is_none() && pod.restarts == 0;
    (never_ran && now >= pod.created + HELPER_SLOW).then(|| {
        format!(
            "Pod {name} has not started within {} minutes: it waits for a volume, an image or an init container. The operator creates it again after {} minutes. See the Pod's events",
            HELPER_SLOW.as_secs() / 60,
            HELPER_START.as_secs() / 60
        )
    })
}

/// The reason under which the status reports a restore that no further attempt can complete. None if there is no such restore.
pub(crate) fn lasting_failure(s: &ClusterSituation) -> Option<Reason> {
    let has_failed = |m: &MemberFacts| {
        m.pod
            .present()
            .is_some_and(|pod| !pod.deleting && matches!(pod.trouble, Some(PodFailure::Unrestorable(_))))
    };
    if s.staged.as_deref().is_some_and(has_failed) {
        return Some(Reason::RestoreHeldBack);
    }
    s.members.iter().any(has_failed).then_some(Reason::RestoreFailed)
}

/// Whether the restore is running without errors right now.
pub(crate) fn is_under_way(m: &MemberFacts) -> bool {
    let runs =
        |pod: &PodView| pod.restore == Some(Restore::Running) && pod.trouble.is_none() && !pod.deleting;
    m.pod.present().is_some_and(runs)
}
