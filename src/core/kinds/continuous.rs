//! The decisions for a schedule's continuous backup: its recorder Pod, the snapshots that it needs, and its status.

use std::time::Duration;

use crate::{
    api::exceeds_quota,
    kinds::{
        file_check::Listing,
        snapshot::{AgentView, TerminationMessage},
        windows::{Base, Span},
    },
    reason::Reason,
    time::Time,
    view::PodFailure,
};

/// How often the operator asks for a report if the recorder signals no change. It has no credentials for the API server.
const POLL: Duration = Duration::from_secs(30);
/// How often the status of a healthy recorder is written. Its figures change all the time.
const REFRESH: Duration = Duration::from_secs(300);
/// The lag above which a backup is reported, whatever its recorder says. Twice the longest interval between segments.
pub const MAX_LAG: Duration = Duration::from_secs(120);
/// How long a new Pod may take to its first report, and by how much clocks may differ.
const GRACE: Duration = Duration::from_secs(60);
/// Unscheduled snapshots in an hour up to which a gap gets one at once. A cluster that causes gap after gap is busy enough.
const FOR_GAPS: usize = 12;
/// The same for changes of the spec, and of users and roles, which some clients make for each session.
const FOR_USERS: usize = 6;
/// How long a replaced recorder may take to fill the gap before its successor's first segment.
const DRAIN: Duration = Duration::from_secs(600);

/// A Pod that records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecorderPod {
    /// When it was created.
    pub begun: Time,
    /// Whether a new Pod would have the same spec. False if none is wanted.
    pub current: bool,
    /// Its state.
    pub agent: AgentView,
    /// Whether it was created before the last recovery or restore. It must not record what follows.
    pub former: bool,
    /// None if it does not answer.
    pub report: Option<RecorderReport>,
}

impl RecorderPod {
    /// The span that it adds to, if the store has all but its last seconds.
    fn caught_up(&self) -> Option<&Span> {
        self.report.as_ref().filter(|report| !report.behind && report.problem.is_none())?.recorded.last()
    }

    /// Whether its spool, which outlives a container, may hold writes that it can still store.
    fn may_hold_writes(&self) -> bool {
        let agent = &self.agent;
        (agent.running || agent.attempts > 0) && !agent.ended && self.caught_up().is_none()
    }

    /// Whether this Pod has stored the writes of `old` too, or `old` has had its time with a store that works.
    fn relieves(&self, old: &Self, now: Time) -> bool {
        // A NetworkPolicy may keep all reports away.
        let unheard = self.agent.running && self.report.is_none() && old.report.is_none();
        let since = self.caught_up().map(|span| span.from.time).or(unheard.then_some(self.begun));
        // The old Pod may have the room that this one needs.
        let lacks_node = matches!(&self.agent.trouble, Some(PodFailure::Unschedulable(why)) if why.node_full)
            && now >= self.begun + GRACE;
        lacks_node || since.is_some_and(|since| now >= since + DRAIN)
    }
}

/// What happens to the Pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecorderStep {
    /// Create one.
    Create,
    /// Delete the one with this index.
    Delete(usize),
}

/// The index of the Pod that stays.
pub fn recorder(pods: &[RecorderPod], now: Time) -> Option<usize> {
    pods.iter().position(|RecorderPod { current, agent, .. }| {
        // One that has run may have a spool, and an equal Pod would fail like it.
        let is_stuck = agent.attempts == 0 && agent.needs_recreation(now);
        *current && !agent.ended && agent.deleting.is_none() && !is_stuck
    })
}

/// The next step, if any.
pub fn step(wanted: bool, pods: &[RecorderPod], now: Time) -> Option<RecorderStep> {
    let stays = recorder(pods, now);
    // The successor starts beside such a Pod, because its spec may be the cure. The store takes each segment only once.
    let drains = |pod: &RecorderPod| {
        let is_relieved = stays.is_some_and(|at| pods[at].relieves(pod, now));
        wanted && !pod.current && !pod.former && pod.may_hold_writes() && !is_relieved
    };
    let goes =
        |pod: &RecorderPod| (pod.agent.deleting.is_none() && !drains(pod)) || pod.agent.needs_force(now);
    if let Some((at, _)) = pods.iter().enumerate().find(|(at, pod)| Some(*at) != stays && goes(pod)) {
        return Some(RecorderStep::Delete(at));
    }
    // The old Pod stores its last segment. One on a lost node is not awaited beyond its grace period.
    let flushes = pods.iter().any(|pod| pod.agent.running && pod.agent.deleting.is_some_and(|due| now < due));
    (wanted && stays.is_none() && !flushes).then_some(RecorderStep::Create)
}

/// The old Pod that gives way after the API server has refused its successor like this.
pub fn gives_way(pods: &[RecorderPod], refusal: &str) -> Option<usize> {
    pods.iter().position(|pod| exceeds_quota(refusal) && !pod.current && pod.agent.deleting.is_none())
}

/// What a recorder says.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecorderReport {
    /// The revisions in the store. The recorder adds to the last span.
    pub recorded: Vec<Span>,
    /// How long ago the cluster was last known to have no other writes than those.
    pub lag: Duration,
    /// Whether that is longer than the recorder's interval explains.
    pub behind: bool,
    /// The revision of users and roles. 0 without authentication.
    pub auth_revision: u64,
    /// Why it cannot read from etcd or write to the store.
    pub problem: Option<String>,
    /// The schedule's snapshots in the store. None until they are listed.
    pub listing: Option<Listing>,
}

/// The status of a continuous backup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ContinuousRecord {
    /// What can be restored.
    pub windows: Vec<Span>,
    /// The age of the newest state that can be restored. An upper bound if the recorder does not report.
    pub lag: Duration,
    /// When that was so.
    pub observed: Time,
}

impl ContinuousRecord {
    /// The lag for a metric. It grows if the status is overdue.
    pub fn lag_at(&self, now: Time) -> Duration {
        self.lag + now.since(self.observed + REFRESH + GRACE)
    }

    /// The message about a window that ends earlier than it did in `old`. Retention moves only the start of a window.
    pub fn describe_cut(&self, old: &Self) -> Option<String> {
        // The status has whole seconds.
        let start = |window: &Span| (window.cluster, window.from.revision, window.from.time.0 / 1_000);
        old.windows.iter().find_map(|was| {
            let ends = self.windows.iter().filter(|window| start(window) == start(was));
            let (end, former) = (ends.map(|window| window.to.revision).max()?, was.to.revision);
            (end < former).then(|| {
                format!("segments are gone from the store, so a restorable window ends at revision {end} instead of {former}")
            })
        })
    }
}

/// The observed state of a continuous backup that should be running.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContinuousView {
    /// The Pod that stays.
    pub pod: Option<RecorderPod>,
    /// Its report, or why there is no report or no Pod. None if there is no Pod to ask yet.
    pub report: Option<Result<RecorderReport, String>>,
    /// The schedule's snapshots in the recorder's folder.
    pub bases: Vec<Base>,
    /// How many of them were created before the last recovery.
    pub former: usize,
    /// The revision of users and roles in the newest of them.
    pub auth_revision: u64,
    /// Whether the newest of them has recorded another spec than the cluster has now, and no rollout is under way.
    pub lacks_spec: bool,
    /// What the status says.
    pub record: Option<ContinuousRecord>,
}

impl ContinuousView {
    fn reported(&self) -> Option<(&RecorderReport, &Span)> {
        let report = self.report.as_ref()?.as_ref().ok()?;
        Some((report, report.recorded.last()?))
    }

    /// The snapshots that the recorder has found in the store.
    pub fn listing(&self) -> Option<&Listing> {
        self.report.as_ref()?.as_ref().ok()?.listing.as_ref()
    }

    /// The revision after which the segments have no gap.
    pub fn recorded_from(&self) -> Option<i64> {
        self.reported().map(|(_, span)| span.from.revision)
    }

    /// A snapshot may be ahead of the segments. The time matters only if a cluster was rolled back and reuses revisions.
    fn has_base(&self, span: &Span) -> bool {
        self.bases.iter().skip(self.former).any(|base| {
            base.cluster == Some(span.cluster)
                && base.point.revision >= span.from.revision
                && base.point.time + GRACE >= span.from.time
        })
    }

    /// Whether a snapshot is needed outside the schedule, and up to how many such snapshots in an hour it is taken at once.
    pub fn needs_snapshot(&self, now: Time) -> Option<usize> {
        let Some((report, span)) = self.reported().filter(|(report, _)| report.lag <= MAX_LAG) else {
            // A recorder that does not work must not leave the cluster without any backup.
            return (self.bases.len() <= self.former && !self.is_starting(now)).then_some(FOR_GAPS);
        };
        if !self.has_base(span) {
            return Some(FOR_GAPS);
        }
        (self.lacks_spec || self.lacks_users(report)).then_some(FOR_USERS)
    }

    /// A watch does not show users, and no call returns their password hashes. So only a snapshot stores them.
    fn lacks_users(&self, report: &RecorderReport) -> bool {
        report.auth_revision > self.auth_revision
    }

    /// Whether a new Pod is on its way.
    fn is_starting(&self, now: Time) -> bool {
        let fresh = |pod: &RecorderPod| now < pod.begun + GRACE && pod.agent.last_failure.is_none();
        self.reported().is_none() && self.pod.as_ref().map_or(self.report.is_none(), fresh)
    }

    /// When to ask the recorder again.
    pub fn due(&self, now: Time) -> Time {
        now + if self.is_starting(now) { POLL / 10 } else { POLL }
    }

    /// The status to write.
    pub fn status(&self, now: Time) -> ContinuousRecord {
        let old = self.record.clone().unwrap_or(ContinuousRecord { observed: now, ..Default::default() });
        let mut new =
            ContinuousRecord { lag: old.lag + now.since(old.observed), observed: now, ..old.clone() };
        if let Some((report, span)) = self.reported() {
            new.windows = report.recorded.iter().filter_map(|span| span.window(&self.bases)).collect();
            if self.has_base(span) {
                new.lag = report.lag;
            }
        }
        let starts = |record: &ContinuousRecord| -> Vec<i64> {
            record.windows.iter().map(|window| window.from.revision).collect()
        };
        let calm = self.is_starting(now) || old.lag.max(new.lag) <= MAX_LAG;
        // Half, because a timer may fire early, and the status has whole seconds.
        let lasts = if calm { REFRESH } else { POLL / 2 };
        let is_same = starts(&old) == starts(&new) && new.describe_cut(&old).is_none();
        if is_same && now < old.observed + lasts { old } else { new }
    }

    /// The reason and message for the schedule's condition, unless writes are being recorded and can be restored.
    pub fn trouble(&self, now: Time) -> Option<(Reason, String)> {
        let lagging =
            |why: &str| Some((Reason::BackupLagging, format!("new writes are not in the backup: {why}")));
        let starting = || (Reason::RecorderStarting, "the continuous backup is starting".to_owned());
        let is_new = self.record.as_ref().is_none_or(|record| record.windows.is_empty());
        if self.is_starting(now) {
            // The first refresh without a report may fall into an ordinary replacement.
            let overdue = self.record.as_ref().is_some_and(|record| record.lag > REFRESH + MAX_LAG);
            return if overdue && !is_new {
                lagging("no recorder Pod has reported yet. If this lasts, check the Events of its Pods")
            } else {
                Some(starting())
            };
        }
        let Some((report, span)) = self.reported() else { return lagging(&self.why_silent(now)) };
        if report.behind || report.lag > MAX_LAG {
            return lagging(
                report.problem.as_deref().unwrap_or("the recorder does not keep up with the cluster"),
            );
        }
        let gap = format!(
            "the recorded revisions have a gap before revision {}. Later ones can be restored from the next snapshot on",
            span.from.revision
        );
        if !self.has_base(span) {
            // A new destination has no snapshot yet, nor has the data after a recovery or a restore in place.
            return Some(if is_new || self.bases.len() <= self.former {
                starting()
            } else {
                (Reason::BackupGap, gap)
            });
        }
        lagging("users or roles have changed. The operator takes a snapshot, which stores them")
            .filter(|_| self.lacks_users(report))
    }

    fn why_silent(&self, now: Time) -> String {
        let agent = self.pod.as_ref().map(|pod| &pod.agent).filter(|agent| !agent.running);
        let exit = agent.and_then(|agent| match &agent.last_failure {
            Some(TerminationMessage::Failed(why) | TerminationMessage::Refused(why)) => Some(why.clone()),
            _ => Some(agent.obstacle(now)?.message().to_owned()),
        });
        let said = match &self.report {
            Some(Ok(report)) => report.problem.clone(),
            Some(Err(why)) => Some(why.clone()),
            None => None,
        };
        exit.or(said).unwrap_or_else(|| "the recorder has stored nothing yet".to_owned())
    }
}

#[cfg(test)]
mod tests;
