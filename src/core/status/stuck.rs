//! Finds a member that does not come up although its Pod shows no problem, and the likely cause.

use std::time::Duration;

use super::{ReasonMessage, leader};
use crate::{
    evidence::placement,
    reason::Reason,
    running::time_to_load,
    situation::{ClusterSituation, MemberFacts},
    termination_message::is_volume_full,
    topics::{
        recovery::{expiry, fencing},
        resources::pdb,
        window,
    },
    view::{PodView, PvcView},
    volume::provisioning_left,
};

/// A member joins within seconds. DNS and the kubelet's backoff can add some tens.
const STUCK_AFTER: Duration = Duration::from_secs(60);

/// The seeds and learners that have a Pod, each with the time since its last progress.
fn waiting(s: &ClusterSituation) -> impl Iterator<Item = (&MemberFacts, &PodView, Duration)> {
    let joins = |m: &&MemberFacts| (!s.is_formed() || !s.is_voter(m)) && !s.is_left_behind(&m.member.name);
    s.staying().filter(joins).filter_map(|m| {
        let pod =
            m.pod.present().filter(|pod| pod.trouble.is_none() && pod.restore.is_none() && !pod.deleting)?;
        Some((m, pod, s.now.since(m.no_progress_since?)))
    })
}

/// The time until a member or its restart counts as stuck, or until an evacuation, a rollout, an expiry or a fence is due. No
/// watch event marks that moment.
pub fn stuck_in(s: &ClusterSituation) -> Option<Duration> {
    let others = [
        pdb::reported_in(s),
        placement::due_in(s),
        window::opens_in(s),
        expiry::due_in(s),
        fencing::due_in(s),
    ];
    waiting(s)
        .filter_map(|(_, _, waited)| STUCK_AFTER.checked_sub(waited))
        .chain(s.members.iter().chain(s.staged.as_deref()).filter_map(|m| provisioning_left(m, s.now)))
        .chain(others.into_iter().flatten())
        .min()
}

/// A member that has made no progress for [`STUCK_AFTER`]. The reason is a warning unless the cause usually passes.
pub(super) fn stuck(s: &ClusterSituation) -> Option<ReasonMessage> {
    let (m, pod, waited) = waiting(s).find(|(_, _, waited)| *waited >= STUCK_AFTER)?;
    let formed = s.is_formed();
    let (reason, cause) = if has_not_started(m, pod) {
        (Reason::InProgress, unbound(m).unwrap_or_else(|| NOT_STARTED.to_owned()))
    } else if formed {
        of_learner(s, m, waited)
    } else {
        (Reason::MemberStuck, of_seed(m, pod).to_owned())
    };
    let exit =
        pod.last_exit.as_ref().map(|message| format!(". Its last exit: {message}")).unwrap_or_default();
    let (role, name) = (if formed { "learner" } else { "the first member" }, &m.member.name);
    Some((reason, format!("{role} {name} has made no progress for over a minute: {cause}{exit}")))
}

fn has_not_started(m: &MemberFacts, pod: &PodView) -> bool {
    !pod.started && m.probe.status().is_none()
}

/// Whether the member that is [`stuck`] waits for its PVC to be bound.
pub(super) fn is_stuck_on_volume(s: &ClusterSituation) -> bool {
    let stuck = waiting(s).find(|(_, _, waited)| *waited >= STUCK_AFTER);
    stuck.is_some_and(|(m, pod, _)| has_not_started(m, pod) && unbound_pvc(m).is_some())
}

const NOT_STARTED: &str = "etcd has not started in its Pod. See the Pod's events: a volume may not be attached, or the image not pulled yet";

/// The member's PVC, if it is not bound.
pub(crate) fn unbound_pvc(m: &MemberFacts) -> Option<&PvcView> {
    m.pvc.present().filter(|pvc| pvc.capacity.is_none())
}

/// The message if the member's PVC is not bound.
pub(super) fn unbound(m: &MemberFacts) -> Option<String> {
    let (pvc, name) = (unbound_pvc(m)?, &m.member.name);
    Some(match pvc.class.as_deref().filter(|class| !class.is_empty()) {
        Some(class) => format!(
            "PVC data-{name} has no volume yet. If that lasts, StorageClass {class} does not exist or its provisioner fails"
        ),
        None => format!(
            "PVC data-{name} has no volume yet, and no StorageClass. Set storage.storageClassName, or make one the default"
        ),
    })
}

/// Whether the member has a Pod in which no container has started.
pub(crate) fn awaits_start(m: &MemberFacts) -> bool {
    m.pod.present().is_some_and(|pod| !pod.has_run() && !pod.deleting && !pod.ended && pod.restore.is_none())
}

/// What a Pod that [`awaits_start`] may wait for.
pub(crate) fn not_started(m: &MemberFacts) -> Option<String> {
    awaits_start(m)
        .then(|| unbound(m).unwrap_or_else(|| format!("etcd has not started in Pod {}", m.member.name)))
}

const UNREACHABLE: &str = "etcd runs, but the operator cannot reach it. Check NetworkPolicies for port 2379, and with TLS the server certificate";

/// etcd answers no client before it has had a leader, so silence in a Pod that is not Ready means that there is none.
fn of_seed(m: &MemberFacts, pod: &PodView) -> &'static str {
    if pod.ready && m.probe.status().is_none() {
        return UNREACHABLE;
    }
    "etcd runs but elects no leader. Its first start was probably interrupted, or its disk hangs. See the Pod's log. The cluster has no data yet: delete this EtcdMember to start again"
}

fn of_learner(s: &ClusterSituation, m: &MemberFacts, waited: Duration) -> (Reason, String) {
    let leader = leader(s).and_then(|leader| leader.probe.status());
    // etcd lists the name once the learner has applied a write of its own.
    let announced = s.list.at(&m.member.peer_url).is_some_and(|listed| listed.started());
    let cause = match m.probe.status() {
        None if announced => UNREACHABLE.to_owned(),
        None if waited < time_to_load(s) * 2 => {
            return (
                Reason::AwaitingLearnerSync,
                "it is probably still copying the leader's database".into(),
            );
        }
        Some(own) if own.leader.is_some() && leader.is_some_and(|l| l.raft_index > own.applied_index) => {
            "it has a leader but applies no entries. Check its disk and its log".to_owned()
        }
        Some(own) if own.leader.is_some() => {
            "it is in sync, but its promotion does not succeed. See the operator's log".to_owned()
        }
        _ => format!(
            "etcd runs but gets no data from the leader. Check that DNS resolves {} and the other members, that port 2380 is open, and with TLS the peer certificate. See the Pod's log",
            m.member.peer_url.host()
        ),
    };
    (Reason::MemberStuck, cause)
}

/// etcd has exited on a full volume, runs again, and has not served since.
pub(super) fn volume_full(s: &ClusterSituation, m: &MemberFacts) -> Option<ReasonMessage> {
    let pod = m.pod.present().filter(|pod| pod.trouble.is_none() && !pod.ready && !m.probe.serves())?;
    let message = pod.last_exit.as_ref().filter(|message| is_volume_full(message))?;
    // The kubelet keeps the last exit for as long as the Pod exists.
    let served_since = m.last_up.as_ref().is_some_and(|up| up.restarts == pod.restarts);
    let formed = s.is_formed();
    let name = &m.member.name;
    let advice =
        if formed { "Raise storage.size" } else { "Create the EtcdCluster with a larger storage.size" };
    (!(m.member.recorded.is_voter && served_since)).then(|| {
        let message = format!(
            "etcd in Pod {name} exited on a full volume and has not served since: {message}. {advice}"
        );
        (Reason::VolumeFull, message)
    })
}
