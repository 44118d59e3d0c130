//! The messages for a member with a problem in its Pod, volume or data, and what happens next.

use std::borrow::Cow;

use super::{
    ReasonMessage,
    stuck::{is_stuck_on_volume, unbound, volume_full},
};
use crate::{
    etcd::Alarm,
    health::{injected_unready_for, unready_injected},
    lost::{fatal_exit, lost_volume},
    lost_node::is_lost,
    reason::Reason,
    running::{STUCK, may_have_quorum},
    situation::{ClusterSituation, MemberFacts},
    termination_message::reaches_no_peer,
    topics::{
        maintenance::{corruption, nospace},
        membership::{adoption, pause},
        recovery::{from_snapshot, way_out},
        resources::dry_run,
    },
    view::{PodFailure, Presence},
    volume::{is_foreign, is_memory_lost, provisioning_left},
};

/// More consecutive Pods than this without an answer are no accident. The first two come within a second.
const MANY_PODS: u32 = 3;

/// The problem of the first member that has one in its Pod or volume. A refused restart comes first, because it may be what
/// holds back the cure.
pub(super) fn trouble(s: &ClusterSituation) -> Option<ReasonMessage> {
    if let Some(message) = s.members.iter().find_map(|m| dry_run::message(s, m)) {
        return Some((Reason::ObjectRefused, message));
    }
    s.staying().find_map(|m| trouble_of(s, m))
}

/// The problem in this member's Pod or volume.
pub(crate) fn trouble_of(s: &ClusterSituation, m: &MemberFacts) -> Option<ReasonMessage> {
    let name = &m.member.name;
    if let Some(message) = volume_trouble(s, m).or_else(|| data_trouble(s, m)) {
        return Some(message);
    }
    // A user may have expanded the volume meanwhile.
    let large = m.pvc.present().is_some_and(|pvc| pvc.requested >= m.member.blueprint.size);
    if let Some(message) = m.cannot_grow.as_ref().filter(|_| !large) {
        return Some((Reason::VolumeCannotGrow, format!("PVC data-{name} cannot grow: {message}")));
    }
    if let Some(message) = &m.refused {
        return Some((Reason::ObjectRefused, format!("member {name}: {message}")));
    }
    if let Some(message) = from_snapshot::stalled(m, s.now) {
        return Some((Reason::PodCannotStart, message));
    }
    if let Some(problem) = volume_full(s, m) {
        return Some(problem);
    }
    // A Pod that reports its own problem is more informative.
    let silent = m.pod.present().is_none_or(|pod| pod.trouble.is_none());
    if let Some(why) = unready_injected(m).filter(|_| silent && injected_unready_for(s, m) >= STUCK) {
        return Some((Reason::PodCannotStart, format!("member {name}: {why}")));
    }
    if silent && m.failed_pods.pods > MANY_PODS {
        let message = format!(
            "Pod {name} was created {} times and etcd never started. Retrying with a growing delay. See the Pod's events",
            m.failed_pods.pods
        );
        return Some((Reason::PodEnded, message));
    }
    match &m.pod {
        Presence::Present(pod) if !pod.ours && !pod.deleting => Some((
            Reason::ForeignObject,
            format!(
                "Pod {name} exists and does not belong to this member. The operator leaves it alone. Find out what runs in it. Deleting the Pod frees the name, and destroys data that is not on a PVC"
            ),
        )),
        Presence::Present(_) if provisioning_left(m, s.now).is_some() => None,
        Presence::Present(pod) => {
            pod.trouble.as_ref().map(|trouble| (trouble.reason(), pod_message(m, trouble)))
        }
        Presence::Unknown | Presence::Absent => None,
    }
}

/// The message if the member has no leader although others serve.
pub(crate) fn isolated(s: &ClusterSituation, m: &MemberFacts) -> Option<String> {
    let is_alone = s.serving() > 0 && m.probe.status().is_some_and(|status| status.leader.is_none());
    let name = &m.member.name;
    is_alone.then(|| {
        format!(
            "member {name} runs but has no leader, so it cannot reach the other members. Its data is safe"
        )
    })
}

/// The cause behind the failure of the member's Pod, if the member's other facts show it.
pub(crate) fn pod_cause(m: &MemberFacts) -> Option<ReasonMessage> {
    let name = &m.member.name;
    match m.pod.present()?.trouble.as_ref()? {
        PodFailure::Unschedulable(why) if why.pvc_unbound => Some((Reason::VolumeNotBound, unbound(m)?)),
        PodFailure::CrashLooping(exit) if reaches_no_peer(&exit.message) && !m.member.had_data() => {
            Some((Reason::CannotJoin, format!("member {name} has no data yet, and reaches no other member")))
        }
        _ => None,
    }
}

/// See [`super::Report::cause`]. `degraded` is the reason of the condition Degraded.
pub(super) fn cause(s: &ClusterSituation, degraded: Reason) -> Option<Reason> {
    let mut failing = s.staying().filter(|m| m.trouble().is_some());
    if let Some((m, (reason, _))) = failing.find_map(|m| Some((m, trouble_of(s, m)?))) {
        let is_of_pod = m.trouble().is_some_and(|failure| failure.reason() == reason);
        return pod_cause(m).filter(|_| is_of_pod).map(|(cause, _)| cause);
    }
    if degraded == Reason::MembersUnhealthy && s.voters().any(|m| isolated(s, m).is_some()) {
        return Some(Reason::PeerUnreachable);
    }
    (is_stuck_on_volume(s) && trouble(s).is_none()).then_some(Reason::VolumeNotBound)
}

fn pod_message(m: &MemberFacts, trouble: &PodFailure) -> String {
    let (name, said) = (&m.member.name, trouble.message());
    match pod_cause(m) {
        Some((_, cause)) => format!("{cause}. Pod {name}: {said}"),
        None => format!("Pod {name}: {said}"),
    }
}

/// What happens next to a member whose data is lost.
fn next_step(s: &ClusterSituation, m: &MemberFacts) -> Cow<'static, str> {
    if pause::transition(s).is_some() && pause::can_resume(s) && !s.has_quorum() {
        return "The other members have the data. The member is replaced once they serve again".into();
    }
    if adoption::awaits_quorum(s) {
        return "Put back a PVC that has the data. If there is none, restore a snapshot, or delete this EtcdCluster and its PVCs to begin without the former data".into();
    }
    if !s.is_formed() {
        return if lost_volume(m).is_some() {
            "The cluster has not formed and has no data yet, so the member is replaced"
        } else {
            "The cluster has not formed and has no data yet. Delete this EtcdMember to start again"
        }
        .into();
    }
    if s.has_alarm(Alarm::Corrupt) {
        return "No member is replaced while etcd has the CORRUPT alarm".into();
    }
    if s.cluster.replicas == 0 && m.probe.serves() {
        return "No member is replaced while replicas is 0. Raise replicas, wait for the replacement, then set replicas to 0".into();
    }
    // A member that still serves is replaced before it is removed, so it does not matter whether it is counted.
    if m.probe.serves() || may_have_quorum(s) {
        if s.replacement_held {
            return "The limit --max-concurrent-replacements allows no more replacements now, so the member waits. To replace it now, delete this EtcdMember. That deletes its volume too".into();
        }
        "The member is replaced".into()
    } else {
        let advice = way_out::advice(s).unwrap_or_else(|| format!(
            "Bring back the missing members. If they are gone for good, recover from one member with `kubectl etcd recover {}` or the annotation etcd-operator.cozystack.io/recover-from, which loses the writes that only the other members had. If no member has data, restore a snapshot with restoreInPlace or bootstrap.restore, which loses all writes since that backup",
            s.cluster.name
        ));
        format!("There is no quorum, so no member is replaced. {advice}").into()
    }
}

/// The problem of a member whose data is gone, unreadable or unreachable.
fn data_trouble(s: &ClusterSituation, m: &MemberFacts) -> Option<ReasonMessage> {
    let (name, next_step) = (&m.member.name, next_step(s, m));
    if is_memory_lost(&m.member, &m.pod, &s.list) {
        let message =
            format!("member {name} kept its data in its Pod's memory, and that Pod is gone. {next_step}");
        return Some((Reason::MemoryLost, message));
    }
    if is_lost(s, m) {
        let message = match m.node_deleted {
            Some(_) => format!(
                "the Node of member {name} is deleted, and no other node can mount its volume. {next_step}"
            ),
            None => format!(
                "the node of member {name} has been gone for longer than --replace-lost-node-after. {next_step}"
            ),
        };
        return Some((Reason::NodeLost, message));
    }
    let exit_message = m.pod.present().and_then(|pod| pod.trouble.as_ref()).map_or("", |t| t.message());
    let reason = fatal_exit(m)?;
    let message = match reason {
        Reason::DataDirectoryEmpty => {
            format!("the data directory of member {name} is empty, but it had data before. {next_step}")
        }
        Reason::DataDamaged => {
            format!("etcd cannot read the data of member {name} ({exit_message}). {next_step}")
        }
        _ => return None,
    };
    Some((reason, message))
}

fn volume_trouble(s: &ClusterSituation, m: &MemberFacts) -> Option<ReasonMessage> {
    if m.member.memory {
        return None;
    }
    let (name, next_step) = (&m.member.name, next_step(s, m));
    let recorded = &m.member.recorded;
    match (&m.pvc, &recorded.pvc_uid) {
        (Presence::Present(pvc), _) if is_foreign(pvc, &m.member.recorded) => Some((
            Reason::ForeignObject,
            format!(
                "PVC data-{name} exists and does not belong to this member. The operator leaves it alone. Save what it holds. Deleting the PVC frees the name, and destroys its data"
            ),
        )),
        (Presence::Present(pvc), Some(uid)) if pvc.uid != *uid => Some((
            Reason::VolumeReplaced,
            format!(
                "PVC data-{name} is not the volume recorded for member {name} (UID {uid}). The member will not start on it. {next_step}"
            ),
        )),
        (Presence::Present(pvc), _) if pvc.deleting => Some((
            Reason::VolumeTerminating,
            format!(
                "PVC data-{name} is being deleted and lasts only as long as Pod {name}. Do not delete that Pod. {next_step}"
            ),
        )),
        (Presence::Absent, uid) if uid.is_some() || m.member.adopted => Some((
            Reason::VolumeMissing,
            format!("PVC data-{name} is gone, and with it the data of member {name}. {next_step}"),
        )),
        _ => None,
    }
}

/// An alarm that some member reports.
pub(crate) fn alarm(s: &ClusterSituation) -> Option<ReasonMessage> {
    if let Some(message) = corruption::message(s) {
        return Some((Reason::CorruptAlarm, message));
    }
    nospace::message(s).map(|message| (Reason::NoSpaceAlarm, message))
}
