//! Whether a member is lost and must be replaced. Evidence decides that, not a timeout.
//!
//! The evidence must be unambiguous: the data is gone, belongs to another member or is unreadable, or etcd has removed the
//! member. Problems that a user must fix (memory, images, nodes, flags) are reported and never "healed". The replacement
//! would fail the same way, and one by one all members would be lost. That includes a node that is only not Ready, unless
//! the user has opted in ([`crate::lost_node`]).

use crate::{
    disk::room,
    etcd::Alarm,
    evidence::{crowding, placement::is_evacuated},
    lost_node::is_lost,
    reason::Reason,
    running::{is_up, is_up_to_date, runs_elsewhere},
    situation::{ClusterSituation, MemberFacts},
    termination_message::Cause,
    view::{PodFailure, PodView, Presence},
    volume::{is_foreign, is_memory_lost, is_volume_doomed},
};

/// Consecutive crashes without a known cause after which a member is replaced. The count starts again once etcd was up. With
/// the kubelet's backoff (10, 20, 40 s), five take about a minute and a half.
pub const MANY_RESTARTS: u32 = 5;

/// Why a member is lost, if it is.
pub fn lost(s: &ClusterSituation, m: &MemberFacts) -> Option<Reason> {
    let list = s.list.list()?;
    let unlisted = list.at(&m.member.peer_url).is_none();
    // A seed is listed from the start. Only a joining member is ever not listed yet.
    if unlisted && (m.member.seed || m.member.adopted || !m.member.initial_cluster.is_empty()) {
        return Some(Reason::RemovedFromEtcd);
    }
    let going = m.pod.present().is_some_and(|pod| pod.deleting);
    if is_memory_lost(&m.member, &m.pod, &s.list) || (m.member.memory && going && m.is_down()) {
        return Some(Reason::MemoryLost);
    }
    let fatal_exit = || fatal_exit(m).filter(|why| is_proof(s, m, *why));
    lost_volume(m)
        .or_else(fatal_exit)
        .or_else(|| is_lost(s, m).then_some(Reason::NodeLost))
        .or_else(|| is_full_learner(s, m).then_some(Reason::NoSpaceAlarm))
        .or_else(|| is_evacuated(s, m).then_some(Reason::NodeUnschedulable))
        .or_else(|| crowding::is_evacuated(s, m).then_some(Reason::VoterMoves))
}

/// Whether only this learner's database raises the alarm. etcd does not defragment a learner, and it may not be promoted soon.
fn is_full_learner(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let is_full = |of: &MemberFacts| of.probe.status().is_some_and(|status| status.db_size > room(m.quota()));
    s.has_alarm(Alarm::NoSpace) && !s.is_voter(m) && is_full(m) && !s.voters().any(is_full)
}

/// Crashes prove that a voter's data is bad only if etcd runs with the same spec elsewhere. Otherwise the spec may be the
/// cause, and each replacement would crash too and cost a volume. A learner has no data that others lack. But if the
/// database does not fit into a learner's memory, its replacements would copy it for ever.
///
/// While the container runs again, the termination message is about an earlier process. The new one may have joined, and be
/// silent because it is loading the leader's snapshot. If it crashes too, a new message comes soon enough.
fn is_proof(s: &ClusterSituation, m: &MemberFacts, why: Reason) -> bool {
    // After a rollback it has crashed with two specs, and the others may all have the newer one.
    let went_back = s.rollback().is_some_and(|(good, rollback)| {
        rollback.member == m.member.name && !good.differs_reversibly(&m.member.blueprint)
    });
    // After OnDelete, no Pod may ever have had either of them.
    let has_run_one = || s.voters().any(|other| is_up(other) && is_up_to_date(other));
    let spec_works = || is_up_to_date(m) && ((went_back && has_run_one()) || runs_elsewhere(s, m));
    let runs_again = m.pod.present().is_some_and(|pod| pod.running && pod.trouble.is_some());
    !runs_again
        && match why {
            Reason::PodCrashLooping => !s.is_voter(m) || spec_works(),
            Reason::PodOutOfMemory => s.is_voter(m) && spec_works(),
            _ => true,
        }
}

/// How the member's volume is lost, if it is.
pub(crate) fn lost_volume(m: &MemberFacts) -> Option<Reason> {
    // An adopted member may never have found its PVC, or only one that a recovery has left behind.
    let marked = m.pvc.present().is_some_and(|pvc| pvc.left_behind && is_foreign(pvc, &m.member.recorded));
    if m.member.adopted && marked {
        return Some(Reason::VolumeMissing);
    }
    let unfound = m.pvc == Presence::Absent || m.pvc.present().is_some_and(|pvc| pvc.deleting);
    if m.member.memory || !(is_volume_doomed(&m.pvc, &m.member.recorded) || (m.member.adopted && unfound)) {
        return None;
    }
    Some(match &m.pvc {
        Presence::Present(pvc) if m.member.recorded.pvc_uid.as_ref().is_none_or(|uid| *uid == pvc.uid) => {
            Reason::VolumeTerminating
        }
        Presence::Present(_) => Reason::VolumeReplaced,
        Presence::Unknown | Presence::Absent => Reason::VolumeMissing,
    })
}

/// The number of consecutive crashes without becoming Ready that this operator process has observed.
pub(crate) fn crashes(m: &MemberFacts, pod: &PodView) -> u32 {
    let last_up = m.last_up.as_ref().filter(|up| up.pod_uid == pod.uid);
    last_up.map_or(0, |up| pod.restarts.saturating_sub(up.restarts))
}

/// The reason, if the way etcd exits shows that it will never run on this data again.
pub(crate) fn fatal_exit(m: &MemberFacts) -> Option<Reason> {
    let pod = m.pod.present().filter(|pod| pod.ours && !pod.deleting)?;
    if !m.is_down() {
        return None;
    }
    match pod.trouble.as_ref()? {
        PodFailure::CrashLooping(exit) => match exit.cause {
            // Before its first answer, the member may just not have reached its peers, or have started with an outdated
            // list.
            Cause::EmptyDataDirectory => m.member.had_data().then_some(Reason::DataDirectoryEmpty),
            Cause::Damaged => Some(Reason::DataDamaged),
            Cause::Unknown => (crashes(m, pod) >= MANY_RESTARTS).then_some(Reason::PodCrashLooping),
            Cause::Inconsistent | Cause::Configuration => None,
        },
        // The tmpfs outlives the container, so the memory is full again at each start.
        PodFailure::OutOfMemory => {
            (m.member.memory && crashes(m, pod) >= MANY_RESTARTS).then_some(Reason::PodOutOfMemory)
        }
        PodFailure::Unschedulable(_)
        | PodFailure::ImagePull(_)
        | PodFailure::ImageNotFound(_)
        | PodFailure::CannotStart(_)
        | PodFailure::Misconfigured(_)
        | PodFailure::Restore(_)
        | PodFailure::Unrestorable(_) => None,
    }
}
