//! The findings that need no operator: from a cluster's objects, one probe of each member, and the objects around them.

use std::{collections::BTreeMap, time::Duration};

use super::{BackupView, Finding, Rank, Severity, failing_backups};
use crate::{
    etcd::quorum,
    ids::MemberName,
    reason::Reason,
    running::{Running, STUCK, may_have_quorum},
    situation::{ClusterSituation, MemberFacts},
    status::{alarm, awaits_start, isolated, not_started, pod_cause, trouble_of, unbound_pvc},
    time::Time,
    topics::{halt::halts, maintenance::nospace, membership::pause, recovery::quorum_loss},
    view::{ObjectState, Owned, PodView, Presence, ServiceKind},
};

/// An operator sees an edit within a second, or within its Lease's duration if another replica takes over.
const UNOBSERVED: Duration = Duration::from_secs(30);
/// cert-manager renews a 90-day certificate 30 days before it expires, so with 14 days left something is wrong.
const EXPIRES_SOON: Duration = Duration::from_secs(14 * 86_400);
/// A smaller database is not worth a defragmentation.
const MIN_DEFRAG_SIZE: u64 = 100_000_000;
/// etcd sends a whole snapshot to a member that is further behind (`--experimental-snapshot-catchup-entries`).
const FAR_BEHIND: u64 = 5_000;

/// Whether the cluster's status is kept up to date.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum OperatorState {
    /// Nothing says otherwise.
    #[default]
    Running,
    /// No operator renews a Lease. Has the evidence.
    Down(String),
}

/// A certificate that members use.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Expiry {
    /// When it expires.
    pub at: Time,
    /// Which one it is.
    pub certificate: String,
}

/// What an observer knows beside the situation. What it may not read stays empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Surroundings {
    /// Whether an operator runs.
    pub operator: OperatorState,
    /// `status.problem`, which may name the cause behind a condition.
    pub problem: Option<Reason>,
    /// When the spec was edited, if the status does not describe that generation.
    pub unobserved_since: Option<Time>,
    /// The members whose node is not Ready or is gone, each with a sentence about it.
    pub nodes_down: BTreeMap<MemberName, String>,
    /// The members whose PVC has lost its PersistentVolume.
    pub volumes_lost: Vec<MemberName>,
    /// The last Warning Event of a member's PVC or Pod that its status does not show.
    pub warnings: BTreeMap<MemberName, String>,
    /// The last error that a member has logged before it crashed. The kubelet keeps too little of the log for that.
    pub logged: BTreeMap<MemberName, String>,
    /// Why the observer's probe of a member has failed.
    pub probe_errors: BTreeMap<MemberName, String>,
    /// The certificate that expires first.
    pub expiry: Option<Expiry>,
    /// The schedules, and the newest snapshot outside of them. None if they cannot be read.
    pub backups: Option<Vec<BackupView>>,
    /// When the last snapshot of each schedule becomes stale, by [`BackupView::object`].
    pub stale_at: BTreeMap<String, Time>,
    /// The PVCs of this cluster's name that no member uses.
    pub retained: Vec<String>,
}

/// What keeps members from serving, by a cause that is known.
pub(super) fn faults(s: &ClusterSituation, around: &Surroundings) -> Vec<Finding> {
    let expired = around.expiry.as_ref().filter(|expiry| expiry.at <= s.now).map(|expiry| {
        let message = format!("{} expired on {}", expiry.certificate, expiry.at.date());
        Finding::new(Rank::Fault, Severity::Outage, Reason::CertificateExpired, message)
    });
    expired.into_iter().chain(expected(s).filter_map(|m| fault(s, m, around))).chain(services(s)).collect()
}

/// The members that should run.
fn expected(s: &ClusterSituation) -> impl Iterator<Item = &MemberFacts> {
    let restores = s.cluster.recorded.in_place.as_ref().is_some_and(|r| r.stage.stops_members());
    let is_stopped = restores || quorum_loss::active(s).is_some();
    let runs = move |m: &&MemberFacts| !is_stopped && !m.member.dormant && !s.is_left_behind(&m.member.name);
    s.members.iter().filter(|m| m.member.stays() || s.is_voter(m)).filter(runs).chain(s.staged.as_deref())
}

fn fault(s: &ClusterSituation, m: &MemberFacts, around: &Surroundings) -> Option<Finding> {
    let name = &m.member.name;
    let lost =
        || format!("the PersistentVolume of PVC data-{name} is gone, or its claimRef names another UID");
    // The age of a joiner's Pod includes the wait for its turn, and the operator reports a joiner that is stuck.
    let has_waited = |pod: &PodView| {
        pod.ip.is_some() && s.is_formed() && !m.member.had_data() && around.operator == OperatorState::Running
    };
    let is_late = m.pod.present().is_some_and(|pod| s.now.since(pod.created) >= STUCK && !has_waited(pod))
        || around.warnings.contains_key(name);
    let (reason, mut message) = (around.nodes_down.get(name).map(|why| (Reason::NodeNotReady, why.clone())))
        .or_else(|| around.volumes_lost.contains(name).then(|| (Reason::VolumeMissing, lost())))
        .or_else(|| trouble_of(s, m))
        .or_else(|| Some((Reason::PeerUnreachable, isolated(s, m).filter(|_| s.is_voter(m))?)))
        .or_else(|| Some((Reason::MemberNotStarted, not_started(m).filter(|_| is_late)?)))?;
    // The source's volume may be the cause, which RestoreHeldBack says.
    if reason == Reason::PodUnschedulable
        && s.member(name).is_none()
        && around.operator == OperatorState::Running
    {
        return None;
    }
    if let Some(warning) = around.warnings.get(name).filter(|_| awaits_start(m)) {
        message = format!("{message}. Kubernetes says: {warning}");
    }
    if let Some(error) = around.logged.get(name).filter(|_| reason == Reason::PodCrashLooping) {
        message = format!("{message}. Before that, its log says: {error}");
    }
    let cause = match reason {
        Reason::PodUnschedulable | Reason::PodCrashLooping => pod_cause(m).map(|(cause, _)| cause),
        Reason::MemberNotStarted => unbound_pvc(m).map(|_| Reason::VolumeNotBound),
        _ => None,
    };
    Some(Finding::new(Rank::Fault, Severity::Warning, cause.unwrap_or(reason), message).about(name))
}

/// A port-forward needs neither Services nor labels, so etcd may answer the observer and no client.
fn services(s: &ClusterSituation) -> Vec<Finding> {
    let broken = |severity, message| Finding::new(Rank::Fault, severity, Reason::ServiceBroken, message);
    let pods = || s.members.iter().filter_map(|m| Some((&m.member.name, m.pod.present()?)));
    let of_service = |(kind, severity)| {
        let service = Owned::Service(kind);
        let fault = match s.objects.get(&service).filter(|_| pods().next().is_some())? {
            ObjectState::Absent => "does not exist",
            ObjectState::Drifted => "has another selector or other ports than it needs",
            _ => return None,
        };
        Some((severity, format!("{} {fault}", service.of(&s.cluster.name))))
    };
    let kinds = [(ServiceKind::Client, Severity::Outage), (ServiceKind::Headless, Severity::Warning)];
    // The Pod of a restore is behind no Service on purpose.
    let bare = pods().filter(|(_, pod)| pod.ours && !pod.labels_correct && pod.restore.is_none());
    let bare = bare
        .map(|(name, _)| (Severity::Warning, format!("Pod {name} has lost a label that Services select by")));
    let (severities, messages): (Vec<_>, Vec<_>) =
        kinds.into_iter().filter_map(of_service).chain(bare).unzip();
    severities.into_iter().max().map(|severity| broken(severity, messages.join(". "))).into_iter().collect()
}

/// All other findings. A condition with the same reason goes before them.
pub(super) fn others(s: &ClusterSituation, around: &Surroundings) -> Vec<Finding> {
    let warn = |rank, (reason, message)| Finding::new(rank, Severity::Warning, reason, message);
    let mut all = Vec::from_iter(
        alarm(s).map(|(reason, message)| Finding::new(Rank::Fault, Severity::Outage, reason, message)),
    );
    // An observer may be older than the operator, and know fewer versions.
    let own = halts(s).map(|halt| halt.notice(s)).filter(|(reason, _)| *reason != Reason::InvalidSpec);
    // It reads the EtcdMembers before etcd's list, so the operator may have added a learner in between.
    let members = s.members.iter().filter(|m| !s.is_left_behind(&m.member.name)).count();
    let grows = around.operator == OperatorState::Running && members < s.cluster.replicas;
    for (reason, message) in own.filter(|(reason, _)| !(grows && *reason == Reason::UnexplainedMember)) {
        let severity = if reason == Reason::ForeignClusterID { Severity::Outage } else { Severity::Warning };
        all.push(Finding::new(Rank::Halt, severity, reason, message));
    }
    all.extend(operator(s, around).map(|cause| warn(Rank::Halt, cause)));
    all.extend(no_quorum(s));
    all.extend(expected(s).filter_map(|m| symptom(s, m, around)));
    let backups = around.backups.as_deref();
    let asides = [
        backups.and_then(failing_backups).map(|message| (Reason::BackupFailing, message)),
        stale_backup(s, around).map(|message| (Reason::StaleBackup, message)),
        nospace::pressure(s),
        expires_soon(s, around),
        crowded(s),
    ];
    all.extend(asides.into_iter().flatten().map(|cause| warn(Rank::Aside, cause)));
    all.extend(
        hints(s, around).map(|(reason, message)| Finding::new(Rank::Aside, Severity::Hint, reason, message)),
    );
    all
}

/// The schedules that report no failure, and whose last snapshot is too old. The data of a paused cluster does not change.
fn stale_backup(s: &ClusterSituation, around: &Surroundings) -> Option<String> {
    let message = |backup: &BackupView| {
        let object = &backup.object;
        let since = around.stale_at.get(object).filter(|at| **at <= s.now && s.cluster.replicas > 0)?.date();
        match backup.ready.as_ref()?.0 {
            Reason::ScheduleSuspended => Some(format!(
                "{object} is suspended, and its backup has been stale since {since}. Set its spec.suspend to false"
            )),
            Reason::ScheduleActive => Some(format!("the backup of {object} has been stale since {since}")),
            _ => None,
        }
    };
    let messages = Vec::from_iter(around.backups.iter().flatten().filter_map(message));
    (!messages.is_empty()).then(|| messages.join(". "))
}

fn operator(s: &ClusterSituation, around: &Surroundings) -> Option<(Reason, String)> {
    if let OperatorState::Down(why) = &around.operator {
        return Some((Reason::OperatorNotRunning, why.clone()));
    }
    let message = || format!("status.observedGeneration has not reached generation {}", s.cluster.generation);
    around
        .unobserved_since
        .filter(|at| s.now.since(*at) >= UNOBSERVED)
        .map(|_| (Reason::SpecNotObserved, message()))
}

fn no_quorum(s: &ClusterSituation) -> Option<Finding> {
    if s.serving() > 0 || may_have_quorum(s) || pause::is_paused(s) {
        return None;
    }
    let voters = s.voters().count();
    let (running, needed) = (s.voters().filter(|m| m.probe.status().is_some()).count(), quorum(voters));
    let (reason, message) = match s.cluster.recorded.in_place.as_ref() {
        Some(restore) if restore.stage.stops_members() => (
            Reason::RestoringInPlace,
            "the old members and the restored one never run at the same time".to_owned(),
        ),
        _ if voters == 0 || !s.is_formed() => (Reason::WaitingForSeed, "no member is a voter".to_owned()),
        _ if running >= needed => (
            Reason::QuorumLost,
            format!(
                "{running} of {voters} voters run, but elect no leader. Check the network between their Pods (port 2380), their disks and CPU limits"
            ),
        ),
        _ => (Reason::QuorumLost, format!("{running} of {voters} voters run, and a quorum needs {needed}")),
    };
    let (reason, message) = pause::transition(s).map_or((reason, message), pause::Transition::notice);
    Some(Finding::new(Rank::Symptom, Severity::Outage, reason, message))
}

/// What is wrong with a voter whose Pod and volume name no cause.
fn symptom(s: &ClusterSituation, m: &MemberFacts, around: &Surroundings) -> Option<Finding> {
    let name = &m.member.name;
    let error = around.probe_errors.get(name).map_or("no answer", String::as_str);
    let found = |rank, severity, reason, message: String| {
        Some(Finding::new(rank, severity, reason, message).about(name))
    };
    let down = |message| found(Rank::Symptom, Severity::Warning, Reason::MemberNotServing, message);
    let furthest = s.members.iter().filter_map(|m| Some(m.probe.status()?.raft_index)).max().unwrap_or(0);
    let is_new = m.pod.present().is_none_or(|pod| pod.deleting || s.now.since(pod.created) < STUCK);
    let recorded = &m.member.recorded;
    let has_served_in = |pod: &PodView| recorded.ready && recorded.pod_uid.as_ref() == Some(&pod.uid);
    match (&m.pod, m.probe.status()) {
        _ if !s.is_voter(m) => None,
        (_, Some(status)) if m.probe.serves() => {
            let behind = Some(furthest.saturating_sub(status.applied_index)).filter(|n| *n > FAR_BEHIND)?;
            found(
                Rank::Aside,
                Severity::Warning,
                Reason::MemberLagging,
                format!("{name} is {behind} entries behind"),
            )
        }
        _ if m.running() == Running::Unknown => {
            found(Rank::Aside, Severity::Hint, Reason::MemberNotProbed, error.to_owned())
        }
        // The operator has planned this.
        _ if is_new && s.serving() > 0 && (s.is_restarting(m) || !m.member.stays()) => None,
        // It was promoted after its Pod was read.
        (Presence::Present(pod), _) if !pod.has_run() && !m.member.recorded.is_voter && !m.member.adopted => {
            None
        }
        // The operator has seen it serve before the kubelet has reported its start.
        (Presence::Present(pod), _) if !pod.has_run() && has_served_in(pod) => None,
        // The EtcdCluster may have been read just before it was scaled up.
        _ if is_new && (!s.is_formed() || s.cluster.replicas == 0 && s.cluster.was_scaled_to_zero) => None,
        _ if is_new && pause::transition(s).is_some() => None,
        // It only waits for the others.
        (_, Some(_)) if s.serving() == 0 => None,
        (Presence::Absent | Presence::Unknown, _) => down(format!("member {name} has no Pod")),
        (Presence::Present(pod), _) if pod.deleting => down(format!("Pod {name} is terminating")),
        (Presence::Present(pod), _) if pod.running => {
            down(format!("etcd runs in Pod {name}, but is starting or hung: {error}"))
        }
        (Presence::Present(_), _) => down(format!("etcd has not started in Pod {name}")),
    }
}

/// A running operator warns by itself, and knows which certificates are short-lived on purpose.
fn expires_soon(s: &ClusterSituation, around: &Surroundings) -> Option<(Reason, String)> {
    let expiry = around.expiry.as_ref().filter(|_| around.operator != OperatorState::Running)?;
    let message = || format!("{} expires on {}", expiry.certificate, expiry.at.date());
    (expiry.at > s.now && expiry.at.since(s.now) < EXPIRES_SOON)
        .then(|| (Reason::CertificateExpires, message()))
}

/// A node with so many voters that losing it loses the quorum.
fn crowded(s: &ClusterSituation) -> Option<(Reason, String)> {
    let nodes: Vec<&String> = s.voters().filter_map(|m| m.pod.present()?.node.as_ref()).collect();
    let count = |node: &String| nodes.iter().filter(|other| **other == node).count();
    let (node, all) = (nodes.iter().max_by_key(|node| count(node))?, s.voters().count());
    let message = || format!("{} of {all} voters run on node {node}", count(node));
    (all > 2 && all - count(node) < quorum(all)).then(|| (Reason::SingleFailureDomain, message()))
}

fn hints(s: &ClusterSituation, around: &Surroundings) -> impl Iterator<Item = (Reason, String)> {
    let fragmented = s.members.iter().find_map(|m| {
        let status = m
            .probe
            .status()
            .filter(|it| it.db_size > MIN_DEFRAG_SIZE && it.db_size_in_use * 2 < it.db_size)?;
        Some(format!(
            "member {} uses {} MiB of {} MiB",
            m.member.name,
            status.db_size_in_use >> 20,
            status.db_size >> 20
        ))
    });
    let leaving = s.members.iter().find(|m| !m.member.stays());
    let is_suspended = |backup: &BackupView| matches!(backup.ready, Some((Reason::ScheduleSuspended, _)));
    let unsaved =
        around.backups.as_ref().filter(|all| all.iter().all(is_suspended)).map(|all| match all.first() {
            Some(suspended) => format!("{} is suspended", suspended.object),
            None => "no EtcdSnapshotSchedule names the cluster".to_owned(),
        });
    let all = [
        (Reason::Paused, pause::is_paused(s).then(|| "spec.replicas is 0".to_owned())),
        (
            Reason::MemberLeaving,
            leaving.map(|m| format!("EtcdMember {} was deleted. Do not remove its finalizer", m.member.name)),
        ),
        (
            Reason::Defragmenting,
            s.cluster
                .client_service_excludes
                .as_ref()
                .map(|name| format!("the client Service leaves out {name}")),
        ),
        (Reason::DatabaseFragmented, fragmented),
        (
            Reason::VolumesRetained,
            (!around.retained.is_empty()).then(|| format!("PVC {}", around.retained.join(", "))),
        ),
        (Reason::NoBackup, unsaved.filter(|_| stale_backup(s, around).is_none())),
    ];
    all.into_iter().filter_map(|(reason, message)| Some((reason, message?)))
}
