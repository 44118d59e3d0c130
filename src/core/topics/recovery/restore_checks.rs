//! What keeps a restore in place from going on, and whether it may stop the old members.

use std::time::Duration;

use super::{expiry::Progress, from_snapshot};
use crate::{
    api::exceeds_quota,
    certificates::Port,
    evidence::{lost_copy, placement},
    ids::MemberName,
    lost::lost_volume,
    record::{InPlace, RestoreStage},
    running::has_ended,
    situation::{ClusterSituation, MemberFacts},
    time::timeouts::HELPER_SLOW,
    view::{PodFailure, PodView, Presence, Restore, SnapshotState},
    volume::provisioning_left,
};

/// How long an old Pod may be Terminating while the restore keeps the other members stopped: twice its grace period.
const TERMINATION: Duration = Duration::from_secs(60);

/// The members that may have a Pod.
pub(super) fn with_pods(s: &ClusterSituation) -> Vec<&str> {
    let all = s.members.iter().filter(|m| !matches!(m.pod, Presence::Absent));
    all.map(|m| m.member.name.as_str()).collect()
}

/// Whether the new member needs nothing but the end of the old Pods, and nothing is known against the later stages.
pub(super) fn may_stop_members(s: &ClusterSituation) -> bool {
    let stop_first = s.cluster.in_place.as_ref().is_some_and(|request| request.stop_first);
    let is_ready = |m: &MemberFacts| !m.member.restores || (stop_first && lacks_room(m));
    s.staged.as_deref().is_some_and(is_ready) && later_obstacle(s).is_none()
}

/// What would block the restore once the old members are stopped.
#[derive(Debug, thiserror::Error)]
enum LaterObstacle<'a> {
    #[error(
        "member {0} does not answer, so its Pod may never stop. If its node is down, make sure that the machine is off, then delete its Node"
    )]
    SilentMember(&'a MemberName),
    #[error(
        "Pod {0} is Terminating, and the new member cannot start until that Pod is gone. If its node is down, make sure that the machine is off, then delete its Node. Otherwise check the Pod's finalizers"
    )]
    TerminatingPod(&'a MemberName),
    #[error(
        "Pod {0} cannot stop, because its node is not Ready. Bring the node back, or make sure that the machine is off, then delete its Node"
    )]
    NodeDown(&'a MemberName),
    #[error("the new member cannot start without Secret {0}")]
    SecretLost(&'a str),
    #[error("the new member cannot start without the key of options.jwt")]
    JwtKeyMissing,
}

/// A cluster that does not serve has nothing to lose, so it waits only for a Pod that fencing would wait for too.
fn later_obstacle(s: &ClusterSituation) -> Option<LaterObstacle<'_>> {
    let counts =
        |obstacle: &LaterObstacle<'_>| s.serving() > 0 || !matches!(obstacle, LaterObstacle::SilentMember(_));
    let staged = s.staged.as_ref()?;
    let of_pod = s.members.iter().filter_map(|m| pod_obstacle(s, m)).find(counts);
    if of_pod.is_some() || s.serving() == 0 {
        return of_pod;
    }
    let lost = Port::ALL.iter().find_map(|port| {
        let (view, secret) = (s.cluster.tls.port(*port)?, staged.member.blueprint.tls.port(*port));
        secret.filter(|_| lost_copy::is_lost(view, secret))
    });
    lost.map(|secret| LaterObstacle::SecretLost(secret))
        .or_else(|| lost_copy::lacks_jwt_key(s).then_some(LaterObstacle::JwtKeyMissing))
}

/// Why this old member's Pod may never be gone.
fn pod_obstacle<'a>(s: &ClusterSituation, m: &'a MemberFacts) -> Option<LaterObstacle<'a>> {
    let (name, pod) = (&m.member.name, m.pod.present()?);
    let is_node_down =
        placement::node(s, m).is_some_and(|node| node.down && pod.node.as_ref() == Some(&node.name));
    if pod.deleting {
        Some(LaterObstacle::TerminatingPod(name))
    } else if is_node_down && !pod.ended {
        Some(LaterObstacle::NodeDown(name))
    } else {
        let should_answer = !has_ended(pod) && pod.started && !pod.crashes();
        (should_answer && m.probe.is_silent()).then_some(LaterObstacle::SilentMember(name))
    }
}

/// An old member whose Pod is stuck Terminating, while the stopped members could form a quorum without that member. Only in
/// the stage in which the new member's etcd has never run.
fn needless_outage<'a>(s: &'a ClusterSituation, r: &InPlace) -> Option<&'a MemberName> {
    let is_terminating = |m: &MemberFacts| m.pod.present().is_some_and(|pod| pod.deleting);
    let is_stuck = |m: &MemberFacts| {
        is_terminating(m) && m.no_progress_since.is_some_and(|since| s.now.since(since) >= TERMINATION)
    };
    let stuck = s.members.iter().find(|m| r.stage == RestoreStage::Fencing && is_stuck(m))?;
    s.is_quorum(|m| !is_terminating(m) && lost_volume(m).is_none()).then_some(&stuck.member.name)
}

/// Whether the restore Pod cannot run for lack of something that the old Pods take.
fn lacks_room(m: &MemberFacts) -> bool {
    let has_volume = m.member.memory || m.pvc.present().is_some();
    match (m.pod.present().filter(|pod| !pod.ended), &m.refused) {
        (Some(PodView { trouble: Some(PodFailure::Unschedulable(why)), .. }), _) => why.no_room,
        (Some(_), _) => false,
        (None, Some(why)) => has_volume && exceeds_quota(why),
        // The kubelet has refused the Pod.
        (None, None) => m.failed_pods.pods > 0,
    }
}

/// The observed problem of the current stage.
pub(super) fn problem(s: &ClusterSituation, r: &InPlace) -> Option<String> {
    let staged = s.staged.as_deref()?;
    let later = || later_obstacle(s).map(|obstacle| obstacle.to_string());
    match r.stage {
        RestoreStage::Preparing => of_member(s, r, staged).or_else(later),
        RestoreStage::Saving => {
            let of_member = || of_member(s, r, staged).filter(|_| !may_stop_members(s));
            of_snapshot(s, r).or_else(later).or_else(of_member)
        }
        RestoreStage::Starting => of_member(s, r, staged),
        _ => None,
    }
}

fn of_member(s: &ClusterSituation, r: &InPlace, m: &MemberFacts) -> Option<String> {
    let name = &r.member;
    let is_asked = s.cluster.in_place.as_ref().is_some_and(|request| request.stop_first);
    let advice = match lacks_room(m) && !is_asked && r.stage != RestoreStage::Starting {
        true => ". If there is no room beside the old members, set restoreInPlace.stopFirst",
        false => "",
    };
    match (m.trouble(), &m.refused) {
        _ if provisioning_left(m, s.now).is_some() => None,
        (Some(PodFailure::Unschedulable(cause)), _) if cause.names_volume => {
            let why = &cause.message;
            Some(format!(
                "Pod {name}: {why}. The Pod needs a node that suits a member and has the volumes of both the snapshot and the member"
            ))
        }
        (Some(trouble), _) => Some(format!("Pod {name}: {}{advice}", trouble.message())),
        (None, Some(why)) => Some(format!("member {name}: {why}{advice}")),
        (None, None) => from_snapshot::stalled(m, s.now),
    }
}

fn of_snapshot(s: &ClusterSituation, r: &InPlace) -> Option<String> {
    match s.cluster.in_place.as_ref()?.snapshot.as_ref()? {
        SnapshotState::Failed(why) | SnapshotState::Running(Some((_, why))) => Some(format!(
            "EtcdSnapshot {} of the current data is not stored: {why}. If you delete the EtcdSnapshot, the operator takes another. A cluster without a quorum cannot be saved: replace restoreInPlace.snapshotBefore with skipSnapshot: true, which gives up the current data without a copy",
            r.snapshot.as_ref()?
        )),
        SnapshotState::Running(None) | SnapshotState::Stored => None,
    }
}

/// Whether the data has just been restored or saved. No status may have been written while the finished Pod existed.
fn has_advanced(s: &ClusterSituation, r: &InPlace) -> bool {
    let is_restored = s.staged.as_deref().is_some_and(|m| {
        let is_done = m.pod.present().is_some_and(|pod| matches!(pod.restore, Some(Restore::Done(_))));
        (is_done && m.member.restores) || (r.restored.is_none() && m.member.restored.is_some())
    });
    let snapshot = s.cluster.in_place.as_ref().and_then(|request| request.snapshot.as_ref());
    let is_saved = r.stage == RestoreStage::Saving && snapshot == Some(&SnapshotState::Stored);
    is_restored || ((is_saved || r.stage == RestoreStage::Preparing) && may_stop_members(s))
}

/// A process that runs may take any time. Without one, a problem blocks the restore, and so does a long silence.
pub(super) fn progress(s: &ClusterSituation, r: &InPlace, step: impl FnOnce() -> String) -> Progress {
    if let Some(name) = needless_outage(s, r) {
        let obstacle = LaterObstacle::TerminatingPod(name);
        return Progress::Fails(format!("it kept a quorum of the old members stopped. Cause: {obstacle}"));
    }
    if has_advanced(s, r) {
        return Progress::Advanced;
    }
    let pod = s.staged.as_ref().and_then(|m| m.pod.present()).filter(|pod| !pod.deleting && !pod.ended);
    let is_saving = s.cluster.in_place.as_ref().is_some_and(|request| request.is_saving);
    let opens_database = pod.is_some_and(|pod| pod.restore.is_none() && pod.running && !pod.started);
    let since = pod.map_or(r.since, |pod| pod.created.max(r.since));
    match (r.stage, pod.and_then(|pod| pod.restore)) {
        (RestoreStage::Preparing | RestoreStage::Saving | RestoreStage::Starting, Some(Restore::Running)) => {
            pod.and_then(|pod| pod.restoring_since).map_or(Progress::Works, Progress::Runs)
        }
        (RestoreStage::Saving, _) if is_saving => Progress::Works,
        (RestoreStage::Starting, _) if opens_database => Progress::Works,
        _ => (problem(s, r).or_else(|| (s.now.since(since) >= HELPER_SLOW).then(step)))
            .map_or(Progress::Works, Progress::Blocked),
    }
}
