//! The decisions for an EtcdSnapshot, and its status. The first check that applies decides.
//!
//! A Pod takes the snapshot, and the kubelet counts its attempts. Nothing else is remembered, so a restarted operator
//! continues where the previous process stopped.

use std::time::Duration;

use crate::{
    reason::Reason,
    time::{
        Time,
        timeouts::{HELPER_SLOW, HELPER_START},
    },
    view::PodFailure,
};

/// Attempts before a snapshot has failed. The kubelet backs off for up to five minutes between them: a quarter of an hour in
/// all, which outlasts a restart of the object store or of the cluster.
const MAX_ATTEMPTS: u32 = 8;
/// How long a Pod may outlast its deletion timestamp. A kubelet needs seconds. Before Kubernetes deletes the Pod, it has
/// already waited five minutes for the node.
const OVERDUE: Duration = Duration::from_secs(300);

/// The name of the file of the snapshot `name`. zstd and age each remove their own extension.
pub fn file_name(name: &str, compressed: bool, encrypted: bool) -> String {
    format!("{name}.db{}{}", if compressed { ".zst" } else { "" }, if encrypted { ".age" } else { "" })
}

/// The observed state of an EtcdSnapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotView {
    /// Whether its phase is final.
    pub ended: bool,
    /// Its cluster.
    pub cluster: ClusterState,
    /// The Pod that takes it.
    pub pod: Option<AgentView>,
    /// Whether the operator knows the image of the agent.
    pub image_known: bool,
    /// Whether it is to be stored on the volume of a member.
    pub into_member: bool,
    /// Whether the agent writes to etcd.
    pub writes_keys: bool,
    /// Whether a backup tool has created the object again.
    pub from_backup: bool,
    /// When it expires if it is blocked. None if it discards no writes.
    pub expires: Option<Time>,
}

/// Whether a cluster has data that can be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterState {
    /// There is no EtcdCluster of that name.
    Absent,
    /// It has not formed.
    Forming,
    /// It has no Pods.
    Paused,
    /// It has formed.
    Formed,
}

/// A helper Pod, judged by the agent's container alone: an injected sidecar may run for ever.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AgentView {
    /// Whether it will not be started again.
    pub ended: bool,
    /// Whether its container runs at this moment.
    pub running: bool,
    /// How often its container has exited.
    pub attempts: u32,
    /// The termination message of its last exit.
    pub last_failure: Option<TerminationMessage>,
    /// Whether that message says that the agent got no snapshot from etcd.
    pub cut_off: bool,
    /// Whether that message says that the restore expired before it could begin.
    pub expired: bool,
    /// What keeps it from running.
    pub trouble: Option<PodFailure>,
    /// Its deletion timestamp. None if it is not being deleted.
    pub deleting: Option<Time>,
    /// Whether it was force-deleted. Only a finalizer can hold it then.
    pub forced: bool,
    /// None once its container has started.
    pub pending: Option<Pending>,
    /// Whether the spec of the EtcdCluster has changed since the Pod was created.
    pub outdated: bool,
}

/// A helper Pod whose container has never started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pending {
    /// When the Pod was created.
    pub since: Time,
    /// What its status shows it to wait for.
    pub waits_for: String,
}

impl AgentView {
    /// When the operator stops waiting for a terminating Pod. On a dead node the Pod stays unchanged, even Running, until
    /// the node is back or its Node is deleted. So no watch event comes.
    pub fn given_up(&self) -> Option<Time> {
        self.deleting.map(|due| due + OVERDUE)
    }

    /// Whether the next attempt runs with the cluster's label. The Go operator's snapshot Pod has it, and NetworkPolicies select it.
    /// But it also puts the Pod under the members' egress rules and into the headless Service, so only every other attempt tries it.
    pub fn tries_cluster_label(&self) -> bool {
        self.cut_off && self.attempts % 2 == 1
    }

    /// Whether the Pod is to be force-deleted.
    pub fn needs_force(&self, now: Time) -> bool {
        !self.forced && self.given_up().is_some_and(|at| at <= now)
    }

    /// What keeps the Pod from running. The kubelet reports a volume that does not attach only in Events, so a slow start
    /// counts too.
    pub fn obstacle(&self, now: Time) -> Option<PodFailure> {
        self.lasting_trouble(now).cloned().or_else(|| {
            Some(PodFailure::CannotStart(format!(
                "the Pod has not started within {} minutes: it waits for {}. See the Pod's events",
                HELPER_SLOW.as_secs() / 60,
                self.slow_start(now)?.waits_for
            )))
        })
    }

    fn lasting_trouble(&self, now: Time) -> Option<&PodFailure> {
        self.trouble.as_ref().filter(|_| self.normal_until().is_none_or(|until| until <= now))
    }

    fn slow_start(&self, now: Time) -> Option<&Pending> {
        self.pending.as_ref().filter(|pending| now >= pending.since + HELPER_SLOW)
    }

    fn normal_until(&self) -> Option<Time> {
        self.trouble.as_ref()?.normal_until(self.pending.as_ref()?.since)
    }

    /// Whether the Pod fails, and was built before a spec change that may fix it.
    pub fn misses_correction(&self, now: Time) -> bool {
        let fails = matches!(self.last_failure, Some(TerminationMessage::Failed(_)))
            || self.lasting_trouble(now).is_some()
            || self.slow_start(now).is_some();
        self.outdated && fails && !self.running
    }

    /// Whether the Pod is to be created again from the current spec.
    pub fn needs_recreation(&self, now: Time) -> bool {
        let late = self.pending.as_ref().is_some_and(|pending| now >= pending.since + HELPER_START);
        self.deleting.is_none() && (late || self.misses_correction(now))
    }

    /// When to reconcile again without a watch event. None if no deadline lies ahead.
    pub fn due(&self, now: Time) -> Option<Time> {
        let start = self.pending.iter().flat_map(|p| [p.since + HELPER_SLOW, p.since + HELPER_START]);
        start.chain(self.normal_until()).chain(self.given_up()).filter(|due| *due > now).min()
    }
}

/// The agent's termination message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TerminationMessage {
    /// The snapshot is stored and verified.
    Stored,
    /// The attempt failed. Another may succeed.
    Failed(String),
    /// The attempt failed, and every further attempt would.
    Refused(String),
}

/// The phase in the status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Not begun.
    Pending,
    /// Being taken.
    Started,
    /// Stored. Final.
    Complete,
    /// Given up. Final.
    Failed,
}

/// The cause behind the status. EtcdSnapshot and EtcdPrefixRestore each have their own messages for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cause {
    /// There is no EtcdCluster of that name.
    NoCluster,
    /// The cluster has not formed.
    Forming,
    /// The cluster is paused.
    Paused,
    /// The volume for the file is that of a member.
    VolumeOfMember,
    /// A restore has come back with its namespace. It would replace newer keys.
    FromBackup,
    /// The operator does not know the image of the agent.
    ImageUnknown,
    /// The Pod is starting.
    Starting,
    /// The Pod cannot run.
    Trouble(PodFailure),
    /// The agent runs.
    Running,
    /// An attempt failed with this message, and another follows.
    Retried(String),
    /// The agent has done its work.
    Succeeded,
    /// The agent failed with this message, and every further attempt would.
    Refused(String),
    /// The agent found the restore expired, and says so in this message.
    ExpiredInAgent(String),
    /// The last attempt has failed.
    OutOfAttempts {
        /// The agent's last message.
        why: String,
        /// Whether the node of the Pod is lost as well.
        node_lost: bool,
    },
    /// The node of the Pod does not answer.
    NodeLost,
    /// It would discard writes, and this has blocked it for too long.
    Expired(Box<Cause>),
    /// The API server refuses the Pod with this message.
    PodRefused(String),
}

impl Cause {
    /// The phase that follows from it.
    pub fn phase(&self) -> Phase {
        match self {
            Cause::Forming | Cause::Paused | Cause::ImageUnknown | Cause::PodRefused(_) => Phase::Pending,
            Cause::Starting | Cause::Trouble(_) | Cause::Running | Cause::Retried(_) => Phase::Started,
            Cause::Succeeded => Phase::Complete,
            Cause::NoCluster
            | Cause::VolumeOfMember
            | Cause::FromBackup
            | Cause::Refused(_)
            | Cause::ExpiredInAgent(_)
            | Cause::OutOfAttempts { .. }
            | Cause::Expired(_)
            | Cause::NodeLost => Phase::Failed,
        }
    }

    /// This cause, or the expiry that it leads to. After a failed attempt the agent decides: only it knows whether it has begun.
    #[must_use]
    pub fn or_expired(self, snapshot: &SnapshotView, now: Time) -> Self {
        // A Pod that replaces an evicted one may need a moment to find a node.
        let pending = snapshot.pod.as_ref().and_then(|pod| pod.pending.as_ref());
        let is_stuck = pending.is_some_and(|pending| now >= pending.since + HELPER_SLOW);
        let is_blocked = self.phase() == Phase::Pending || (matches!(self, Cause::Trouble(_)) && is_stuck);
        let is_late = snapshot.expires.is_some_and(|at| at <= now);
        if is_blocked && is_late { Cause::Expired(Box::new(self)) } else { self }
    }
}

/// What happens next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SnapshotDecision {
    /// Write this status, and wait for a watch event.
    SetStatus(Cause),
    /// Create the Pod.
    CreatePod,
    /// Delete the Pod, by force if [`AgentView::needs_force`].
    DeletePod,
    /// Nothing is left to do.
    Done,
}

/// The next step.
pub fn next(snapshot: &SnapshotView, now: Time) -> SnapshotDecision {
    let pod = match &snapshot.pod {
        Some(pod) => pod,
        None if snapshot.ended => return SnapshotDecision::Done,
        None => return begin(snapshot),
    };
    if snapshot.ended {
        return SnapshotDecision::DeletePod;
    }
    let node_lost = pod.given_up().is_some_and(|at| at <= now);
    SnapshotDecision::SetStatus(match &pod.last_failure {
        Some(TerminationMessage::Stored) => Cause::Succeeded,
        Some(TerminationMessage::Refused(why)) if pod.expired => Cause::ExpiredInAgent(why.clone()),
        Some(TerminationMessage::Refused(why)) => Cause::Refused(why.clone()),
        // A running attempt may still succeed.
        Some(TerminationMessage::Failed(why)) if pod.attempts >= MAX_ATTEMPTS && !pod.running => {
            Cause::OutOfAttempts { why: why.clone(), node_lost }
        }
        _ if pod.pending.is_some() && pod.needs_force(now) => return SnapshotDecision::DeletePod,
        _ if node_lost => Cause::NodeLost,
        // The Pod was evicted, or does not start.
        _ if pod.ended || pod.needs_recreation(now) => return SnapshotDecision::DeletePod,
        Some(TerminationMessage::Failed(why)) => Cause::Retried(why.clone()),
        None => match pod.obstacle(now) {
            Some(trouble) => Cause::Trouble(trouble),
            None if pod.running => Cause::Running,
            None => Cause::Starting,
        },
    })
}

fn begin(snapshot: &SnapshotView) -> SnapshotDecision {
    SnapshotDecision::SetStatus(match snapshot.cluster {
        _ if snapshot.writes_keys && snapshot.from_backup => Cause::FromBackup,
        ClusterState::Absent => Cause::NoCluster,
        ClusterState::Forming => Cause::Forming,
        ClusterState::Paused => Cause::Paused,
        ClusterState::Formed if snapshot.into_member => Cause::VolumeOfMember,
        ClusterState::Formed if !snapshot.image_known => Cause::ImageUnknown,
        ClusterState::Formed => return SnapshotDecision::CreatePod,
    })
}

/// The reason and message for the status of an EtcdSnapshot.
pub fn explain(cause: &Cause) -> (Reason, String) {
    let report = |reason, message: &str| (reason, message.to_owned());
    match cause {
        Cause::Succeeded => report(Reason::SnapshotStored, "the snapshot is stored and verified"),
        Cause::Refused(why) | Cause::ExpiredInAgent(why) => report(Reason::SnapshotRefused, why),
        Cause::OutOfAttempts { why, .. } => {
            (Reason::SnapshotFailed, format!("{MAX_ATTEMPTS} attempts failed, the last one because {why}"))
        }
        Cause::NodeLost => report(
            Reason::SnapshotFailed,
            "the Pod that takes the snapshot has been terminating for more than 5 minutes: its node does not answer",
        ),
        Cause::Expired(cause) => explain(cause),
        Cause::PodRefused(why) => {
            (Reason::ObjectRefused, format!("the API server refuses the Pod: {why}. Trying again"))
        }
        Cause::Retried(why) => (Reason::SnapshotRetried, format!("{why}. The operator tries again")),
        Cause::Trouble(trouble) => (
            trouble.reason(),
            format!(
                "{}. The operator creates the Pod again after {} minutes, or when you edit the EtcdCluster",
                trouble.message().trim_end_matches('.'),
                HELPER_START.as_secs() / 60
            ),
        ),
        Cause::Running => report(Reason::SnapshotRunning, "the snapshot is being taken"),
        Cause::Starting => report(
            Reason::SnapshotStarting,
            "the Pod that takes the snapshot is starting. If this lasts, see the Pod's events",
        ),
        Cause::NoCluster => report(
            Reason::ClusterNotFound,
            "there is no EtcdCluster of the name in clusterRef. Create the EtcdSnapshot again with the right name",
        ),
        Cause::Forming => {
            report(Reason::NotFormed, "the cluster has not formed. The snapshot is taken once it has formed")
        }
        Cause::Paused => report(
            Reason::Paused,
            "the cluster is scaled to zero. The snapshot is taken after you raise replicas",
        ),
        Cause::FromBackup => report(
            Reason::PrefixRestoreFailed,
            "Velero has restored this EtcdPrefixRestore, so it does not run again. If the backup was taken while it ran, the prefix may be incomplete. To run it, create it without the label velero.io/restore-name",
        ),
        Cause::VolumeOfMember => report(
            Reason::SnapshotRefused,
            "the PersistentVolumeClaim in destination.pvc holds the data of a member. Create the EtcdSnapshot again with another PVC",
        ),
        Cause::ImageUnknown => report(
            Reason::OperatorImageUnknown,
            "the operator does not know its own image, which takes snapshots. Start the operator with --operator-image",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Time = Time(10_000_000);

    fn view(pod: Option<AgentView>) -> SnapshotView {
        SnapshotView {
            expires: None,
            ended: false,
            cluster: ClusterState::Formed,
            pod,
            image_known: true,
            into_member: false,
            writes_keys: false,
            from_backup: false,
        }
    }

    fn agent(attempts: u32, last_failure: Option<TerminationMessage>) -> AgentView {
        AgentView { attempts, last_failure, ..AgentView::default() }
    }

    fn reported(snapshot: &SnapshotView) -> (Phase, Reason) {
        match next(snapshot, NOW) {
            SnapshotDecision::SetStatus(cause) => (cause.phase(), explain(&cause).0),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_snapshot_goes_from_its_pod_to_complete_and_leaves_no_pod() {
        let mut seen = view(None);
        assert_eq!(next(&seen, NOW), SnapshotDecision::CreatePod);
        seen.pod = Some(agent(0, None));
        assert_eq!(reported(&seen), (Phase::Started, Reason::SnapshotStarting));
        seen.pod = Some(AgentView { running: true, ..agent(0, None) });
        assert_eq!(reported(&seen), (Phase::Started, Reason::SnapshotRunning));
        // Its Pod has ended, and that is no reason to begin again.
        seen.pod = Some(AgentView { ended: true, ..agent(1, Some(TerminationMessage::Stored)) });
        assert_eq!(reported(&seen), (Phase::Complete, Reason::SnapshotStored));
        seen.ended = true;
        assert_eq!(next(&seen, NOW), SnapshotDecision::DeletePod);
        seen.pod = None;
        assert_eq!(next(&seen, NOW), SnapshotDecision::Done);
    }

    #[test]
    fn a_failure_is_reported_at_once_and_is_final_when_no_attempt_can_help() {
        let failed =
            |attempts| view(Some(agent(attempts, Some(TerminationMessage::Failed("no route".into())))));
        let SnapshotDecision::SetStatus(cause) = next(&failed(1), NOW) else { panic!() };
        let (reason, message) = explain(&cause);
        assert_eq!((cause.phase(), reason), (Phase::Started, Reason::SnapshotRetried));
        assert!(message.starts_with("no route"), "{message}");
        assert_eq!(reported(&failed(MAX_ATTEMPTS)), (Phase::Failed, Reason::SnapshotFailed));
        let mut late = failed(MAX_ATTEMPTS);
        late.pod.as_mut().unwrap().running = true;
        assert_eq!(reported(&late), (Phase::Started, Reason::SnapshotRetried), "the last try is not over");
        let refused = agent(1, Some(TerminationMessage::Refused("taken".into())));
        assert_eq!(reported(&view(Some(refused))), (Phase::Failed, Reason::SnapshotRefused));
    }

    #[test]
    fn a_pod_that_its_node_threw_out_is_made_again() {
        let evicted = AgentView { ended: true, ..agent(0, None) };
        assert_eq!(next(&view(Some(evicted)), NOW), SnapshotDecision::DeletePod);
    }

    #[test]
    fn a_pod_whose_node_is_gone_is_given_up_after_five_minutes_unless_it_has_reported_its_result() {
        let since = |seconds: u64| Some(Time(NOW.0 - seconds * 1_000));
        let stuck = AgentView { running: true, deleting: since(299), ..agent(0, None) };
        assert_eq!(reported(&view(Some(stuck.clone()))), (Phase::Started, Reason::SnapshotRunning));
        let stuck = AgentView { deleting: since(300), ..stuck };
        assert_eq!(stuck.given_up(), Some(NOW));
        assert_eq!(reported(&view(Some(stuck.clone()))), (Phase::Failed, Reason::SnapshotFailed));
        let ended = AgentView { ended: true, running: false, ..stuck.clone() };
        assert_eq!(reported(&view(Some(ended))), (Phase::Failed, Reason::SnapshotFailed));
        let stored = AgentView { last_failure: Some(TerminationMessage::Stored), ..stuck };
        assert_eq!(reported(&view(Some(stored))), (Phase::Complete, Reason::SnapshotStored));
    }

    fn pending(seconds: u64) -> AgentView {
        let pending = Pending { since: Time(NOW.0 - seconds * 1_000), waits_for: "its volumes".into() };
        AgentView { pending: Some(pending), ..AgentView::default() }
    }

    #[test]
    fn a_pod_that_does_not_start_is_reported_after_two_minutes_and_created_again_after_ten() {
        assert_eq!(reported(&view(Some(pending(119)))), (Phase::Started, Reason::SnapshotStarting));
        let SnapshotDecision::SetStatus(cause) = next(&view(Some(pending(120))), NOW) else { panic!() };
        let (reason, message) = explain(&cause);
        assert!(reason == Reason::PodCannotStart && message.contains("waits for its volumes"), "{message}");
        assert_eq!(next(&view(Some(pending(600))), NOW), SnapshotDecision::DeletePod);
        for age in [119, 599] {
            assert_eq!(pending(age).due(NOW), Some(NOW + Duration::from_secs(1)), "no event would come");
        }
    }

    #[test]
    fn a_pod_that_waits_for_its_new_volume_is_reported_only_after_half_a_minute() {
        let unbound = "0/3 nodes are available: pod has unbound immediate PersistentVolumeClaims";
        let pod = |why: &str, age| AgentView {
            trouble: Some(PodFailure::Unschedulable(why.into())),
            ..pending(age)
        };
        assert_eq!(reported(&view(Some(pod(unbound, 29)))).1, Reason::SnapshotStarting);
        assert_eq!(pod(unbound, 29).due(NOW), Some(NOW + Duration::from_secs(1)), "no event would come");
        assert_eq!(reported(&view(Some(pod(unbound, 30)))).1, Reason::PodUnschedulable);
        assert_eq!(reported(&view(Some(pod("a taint", 0)))).1, Reason::PodUnschedulable);
    }

    #[test]
    fn an_edit_of_the_cluster_replaces_a_pod_in_trouble_and_no_other() {
        let no_node = AgentView { trouble: Some(PodFailure::Unschedulable("a taint".into())), ..pending(1) };
        let failed = agent(1, Some(TerminationMessage::Failed("no route".into())));
        for (pod, replaced) in [
            (no_node, true),
            (AgentView { running: true, ..failed.clone() }, false),
            (failed, true),
            (pending(1), false),
            (agent(1, Some(TerminationMessage::Stored)), false),
        ] {
            assert_ne!(next(&view(Some(pod.clone())), NOW), SnapshotDecision::DeletePod);
            let seen = view(Some(AgentView { outdated: true, ..pod }));
            assert_eq!(next(&seen, NOW) == SnapshotDecision::DeletePod, replaced, "{seen:?}");
        }
    }

    #[test]
    fn a_pod_that_never_started_on_a_lost_node_is_deleted_by_force_once() {
        let stuck = AgentView { deleting: Some(Time(NOW.0 - 300_000)), ..pending(900) };
        assert!(stuck.needs_force(NOW));
        assert_eq!(next(&view(Some(stuck.clone())), NOW), SnapshotDecision::DeletePod);
        let held = AgentView { forced: true, ..stuck };
        assert_eq!(reported(&view(Some(held))), (Phase::Failed, Reason::SnapshotFailed));
    }

    #[test]
    fn a_cluster_without_data_to_read_is_waited_for_and_one_that_is_not_there_is_not() {
        let mut seen = view(None);
        for (cluster, expected) in [
            (ClusterState::Forming, (Phase::Pending, Reason::NotFormed)),
            (ClusterState::Paused, (Phase::Pending, Reason::Paused)),
            (ClusterState::Absent, (Phase::Failed, Reason::ClusterNotFound)),
        ] {
            seen.cluster = cluster;
            assert_eq!(reported(&seen), expected);
        }
        seen = SnapshotView { image_known: false, ..view(None) };
        assert_eq!(reported(&seen), (Phase::Pending, Reason::OperatorImageUnknown));
    }

    #[test]
    fn only_a_restore_from_a_backup_is_refused_whatever_the_cluster_does() {
        for writes_keys in [false, true] {
            let seen = SnapshotView { writes_keys, from_backup: !writes_keys, ..view(None) };
            assert_eq!(begin(&seen), SnapshotDecision::CreatePod);
        }
        for cluster in [ClusterState::Forming, ClusterState::Formed] {
            let seen = SnapshotView { writes_keys: true, from_backup: true, cluster, ..view(None) };
            assert_eq!(reported(&seen).0, Phase::Failed);
        }
    }

    #[test]
    fn no_snapshot_is_written_into_the_data_of_a_member() {
        let seen = SnapshotView { into_member: true, ..view(None) };
        assert_eq!(reported(&seen), (Phase::Failed, Reason::SnapshotRefused));
    }
}
