//! Whether a member's data still exists: on the recorded PVC and no other, or in the memory of the one Pod that has it.

use std::time::Duration;

use crate::{
    etcd::ListedMember,
    record::MemberRecord,
    situation::{MemberFacts, ObservedList},
    time::Time,
    view::{MemberView, PodView, Presence, PvcView},
};

/// How much longer it is normal that the member's Pod waits for its new volume. None if it does not, or has waited too long.
pub(crate) fn provisioning_left(m: &MemberFacts, now: Time) -> Option<Duration> {
    let until = m.pod.present()?.trouble.as_ref()?.normal_until(m.member.created)?;
    (now < until).then(|| until.since(now))
}

/// Whether the PVC with a member's data is gone, being deleted, or replaced by another PVC.
pub fn is_volume_doomed(pvc: &Presence<PvcView>, recorded: &MemberRecord) -> bool {
    match (pvc, &recorded.pvc_uid) {
        (Presence::Present(pvc), Some(uid)) => pvc.deleting || pvc.uid != *uid,
        (Presence::Absent, Some(_)) => true,
        (Presence::Unknown, _) | (_, None) => false,
    }
}

/// Whether this PVC is not the member's. The recorded PVC counts even without an owner reference, which users remove to keep
/// a volume.
pub(crate) fn is_foreign(pvc: &PvcView, recorded: &MemberRecord) -> bool {
    !pvc.ours && recorded.pvc_uid.as_ref() != Some(&pvc.uid)
}

/// Whether a member in memory has lost its data: its Pod is gone, has terminated, or is not the recorded one. A Pod that
/// terminated before the member had joined had no data.
pub fn is_memory_lost(member: &MemberView, pod: &Presence<PodView>, list: &ObservedList) -> bool {
    let recorded = &member.recorded;
    let joined = list.at(&member.peer_url).is_some_and(ListedMember::started);
    if !member.memory || !(member.had_data() || joined) {
        return false;
    }
    match pod {
        Presence::Unknown => false,
        Presence::Absent => true,
        Presence::Present(pod) => {
            pod.ended || recorded.pod_uid.as_ref().is_some_and(|uid| !pod.ours || pod.uid != *uid)
        }
    }
}

/// Whether the process in this Pod can hold the member's data. A previous operator process may have created a second
/// Pod for a member in memory. That Pod is empty. If it is the first member's, it even forms a new cluster with the
/// same IDs.
pub fn may_hold_data(member: &MemberView, pod: &PodView) -> bool {
    !member.memory || member.recorded.pod_uid.as_ref().is_none_or(|uid| *uid == pod.uid)
}
