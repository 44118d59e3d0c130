//! Which version members are to run: whether etcd supports a change, whether all members can follow it, and whether a snapshot
//! must be taken first. While a change is held back, replaced members get the version of the others.

use std::time::Duration;

use crate::{
    action::{ClusterAction, ClusterDecision, Part, Wait},
    condition::ReasonMessage,
    disk::SNAPSHOT_COUNT_3_5,
    ids::MemberName,
    patches::{RUNS_BESIDE_NEXT_MINOR, SYNCS_MEMBER_STORES},
    reason::Reason,
    running::{all_serve, is_up_to_date, known},
    situation::{ClusterSituation, MemberFacts},
    spec::Blueprint,
    time::Time,
    topics::rollout::{downgrade, log_padding},
    version::EtcdVersion,
    view::{PodView, PreUpgradeSnapshot, SnapshotState},
};

/// The shortest time for which a stored snapshot is recent. The first update follows a snapshot within a few reconciles.
const ALWAYS_RECENT: Duration = Duration::from_secs(60);

const WAIT_FOR_SNAPSHOT: ClusterDecision = ClusterDecision::Wait(Wait::Other(Reason::SnapshotBeforeUpgrade));

/// The version that a member last reported, or else the version in its spec.
fn running(m: &MemberFacts) -> Option<EtcdVersion> {
    m.member.recorded.version.or(m.member.blueprint.version)
}

/// Gives `next` its version. Returns why that differs from the spec.
pub(crate) fn apply(s: &ClusterSituation, next: &mut Blueprint) -> Option<ReasonMessage> {
    let recorded = version_without_snapshot(s).or(s.target()?.version);
    if let Some((good, rollback)) = s.rollback() {
        next.version = way_back(s, good, Some(&rollback.member));
        return None;
    }
    let (version, why) = match (refused(s), awaits_voters(s)) {
        (Some(refusal), _) => (recorded, refusal),
        (None, Some((has, wait))) => (Some(has), wait),
        (None, None) if awaits_window(s).is_some() => {
            next.version = recorded;
            return None;
        }
        (None, None) => (recorded, progress(s)?),
    };
    next.version = version;
    Some(why)
}

/// The spec's version, if it waits for the maintenance window. So do its snapshot and its padding. A correction does not wait,
/// nor does a version that may cure a failed member.
pub(crate) fn awaits_window(s: &ClusterSituation) -> Option<EtcdVersion> {
    let recorded = s.target().filter(|_| s.is_outside_window())?.version?;
    let is_urgent = s.staying().any(|m| m.has_failed() || m.member.blueprint.version != Some(recorded));
    s.cluster.blueprint.version.filter(|wanted| *wanted != recorded && !is_urgent)
}

/// The version that members can go back to. That is the version of `good`, until all serve with another minor or have started a
/// newer one, after which etcd raises its cluster version.
///
/// `failed` is the member that causes a rollback. Any other member's new Pod may start at any moment.
pub(super) fn way_back(
    s: &ClusterSituation,
    good: &Blueprint,
    failed: Option<&MemberName>,
) -> Option<EtcdVersion> {
    let minor = good.version?.minor_release();
    let is_newer = |version: &EtcdVersion| version.minor_release() > minor;
    let answered = s.voters().filter_map(|m| m.member.recorded.version).find(is_newer);
    // The last member may have run unseen, in a Pod that is gone. Only a serving member shows that it has not.
    let is_unseen = answered.is_some() && s.voters().all(|m| known(s, m) && !m.probe.serves());
    let moved_to = |m: &MemberFacts| {
        let may_start =
            failed.is_some_and(|failed| m.member.name != *failed) && downgrade::may_run(m) > Some(minor);
        let has_run = is_up_to_date(m) && m.pod.present().is_some_and(PodView::has_run);
        let has_started = may_start || has_run || is_unseen || running(m).as_ref().is_some_and(is_newer);
        let is_lowered = |version: &EtcdVersion| *version < minor && has_run && m.probe.serves();
        m.member.blueprint.version.filter(|version| (is_newer(version) && has_started) || is_lowered(version))
    };
    if !stores_newer(s, minor) && s.voters().any(|m| moved_to(m).is_none()) {
        return good.version;
    }
    answered.or_else(|| s.voters().find_map(moved_to)).or(good.version)
}

/// Whether all members have started this minor before. Their data may need it, so nothing holds it back.
pub(super) fn has_run(s: &ClusterSituation, version: Option<EtcdVersion>) -> bool {
    let good = s.cluster.recorded.last_good.as_ref().and_then(|good| good.blueprint.version);
    good.zip(version).is_some_and(|(good, version)| good.minor == version.minor)
}

/// Whether a voter reports data that this minor cannot read.
fn stores_newer(s: &ClusterSituation, minor: EtcdVersion) -> bool {
    s.voters().any(|m| m.probe.status().is_some_and(|status| status.storage_version > Some(minor)))
}

/// Whether all voters serve and no learner is stuck. A learner that is just joining does not count, or each would call for
/// another snapshot.
fn can_begin(s: &ClusterSituation) -> Option<bool> {
    if s.has_stalled_joiner() { Some(false) } else { all_serve(s) }
}

/// The version that members keep, if the step to another minor has not begun and a voter does not serve. Its log could be
/// neither padded nor migrated, and the rest of the spec may be its cure.
fn awaits_voters(s: &ClusterSituation) -> Option<(EtcdVersion, ReasonMessage)> {
    let (wanted, recorded) = (s.cluster.blueprint.version?, s.target()?.version?);
    let versions = || {
        s.members.iter().filter(|m| !s.is_replaced(&m.member.name)).filter_map(|m| m.member.blueprint.version)
    };
    let has_begun =
        versions().chain(s.members.iter().filter_map(running)).any(|has| has.minor == wanted.minor)
            || has_run(s, Some(wanted));
    let accepted = log_padding::accepts(s, can_begin(s), recorded.minor == wanted.minor);
    let has = if recorded.minor == wanted.minor { versions().max()? } else { recorded };
    let message = || {
        format!(
            "etcd stays at {has}. The change to {wanted} begins when all voters serve. Other changes continue"
        )
    };
    (!has_begun && !accepted && s.is_formed()).then(|| (has, (Reason::UpgradeHeldBack, message())))
}

/// Why a version is refused.
#[derive(Debug, thiserror::Error)]
enum VersionRefusal<'a> {
    #[error("etcd {oldest} cannot be upgraded to {wanted}: etcd moves one minor at a time. Set version to a {}.{} release first", .oldest.major, .oldest.minor + 1)]
    UpgradeSkipsMinor { oldest: EtcdVersion, wanted: EtcdVersion },
    #[error("etcd {newest} cannot be downgraded to {wanted}: etcd moves one minor at a time. Bring all members to a 3.{} release first", .newest.minor - 1)]
    DowngradeSkipsMinor { newest: EtcdVersion, wanted: EtcdVersion },
    #[error("etcd {newest} cannot be downgraded to {wanted}: only {least} and newer can run beside 3.{}. Set version to {least} or a newer 3.{}", .newest.minor, .least.minor)]
    DowngradeToOldPatch { newest: EtcdVersion, wanted: EtcdVersion, least: EtcdVersion },
    #[error(transparent)]
    DowngradeUnconfirmed(downgrade::Unconfirmed),
    #[error(
        "member {name} runs etcd {oldest}. Before {SYNCS_MEMBER_STORES}, an upgrade to 3.6 can bring removed members back. Set version to {least} or a newer 3.5 first"
    )]
    MayReviveMembers { name: &'a MemberName, oldest: EtcdVersion, least: EtcdVersion },
    #[error("member {name} runs etcd {oldest}. etcd supports an upgrade to 3.{} only from {least} or newer. Set version to {least} or a newer 3.{} first", .wanted.minor, .least.minor)]
    UpgradeFromOldPatch { name: &'a MemberName, oldest: EtcdVersion, wanted: EtcdVersion, least: EtcdVersion },
    #[error(
        "members have a snapshotCount of {count}, and etcd {wanted} can crash on the older entries of a raft log that long. Set options.snapshotCount to {SNAPSHOT_COUNT_3_5} or less. The upgrade begins when all members have that setting"
    )]
    LogTooLong { count: u64, wanted: EtcdVersion },
}

/// The reason and message for a refused version.
pub fn refused(s: &ClusterSituation) -> Option<ReasonMessage> {
    refusal(s).map(|refusal| (Reason::VersionStepRefused, refusal.to_string()))
}

/// Why the spec's version is refused. None if it is allowed or unchanged.
///
/// etcd allows any move between patches, and one minor at a time. Its cluster version is that of its oldest member, and no
/// member starts below that without a downgrade.
fn refusal(s: &ClusterSituation) -> Option<VersionRefusal<'_>> {
    let target = s.cluster.recorded.target.as_ref()?;
    let wanted = s.cluster.blueprint.version?;
    if target.blueprint.version == Some(wanted) || !s.is_formed() {
        return None;
    }
    let members = s.members.iter().filter(|m| !s.is_replaced(&m.member.name));
    let all: Vec<(&MemberFacts, EtcdVersion)> = members.filter_map(|m| Some((m, running(m)?))).collect();
    let oldest = all.iter().map(|(_, version)| *version).min()?;
    let (has, wants) = ((oldest.major, oldest.minor), (wanted.major, wanted.minor));
    // Only a serving member shows that etcd has not raised its cluster version. A single member that is down has nothing to lose by an attempt.
    let has_newer_run = target.blueprint.version.is_some_and(|has| has.minor > wanted.minor)
        && has_run(s, target.blueprint.version);
    let may_be_raised = has_newer_run && all.len() > 1 && s.serving() == 0;
    // The last member that starts a newer minor raises the cluster version before it has answered.
    let is_raised = stores_newer(s, wanted.minor_release())
        || may_be_raised
        || all.iter().all(|(m, _)| downgrade::may_run(m) > Some(wanted.minor_release()));
    if has.0 != wants.0 || wants.1 > has.1 + 1 {
        Some(VersionRefusal::UpgradeSkipsMinor { oldest, wanted })
    } else if wants < has || is_raised {
        let configured = all.iter().filter_map(|(m, _)| m.member.blueprint.version);
        let newest = all.iter().map(|(_, version)| *version).chain(configured).max()?;
        downgrade_refused(s, newest, wanted)
    } else if wants > has {
        let has_begun = all.iter().any(|(_, version)| version.minor == wanted.minor);
        upgrade_refused(&all, wanted, has_begun).or_else(|| log_too_long(&all, wanted).filter(|_| !has_begun))
    } else {
        None
    }
}

fn downgrade_refused(
    s: &ClusterSituation,
    newest: EtcdVersion,
    wanted: EtcdVersion,
) -> Option<VersionRefusal<'static>> {
    if wanted.minor + 1 < newest.minor {
        return Some(VersionRefusal::DowngradeSkipsMinor { newest, wanted });
    }
    // A downgrade that fails halfway is rolled back by an upgrade.
    if let Some(least) = RUNS_BESIDE_NEXT_MINOR.missing_in(wanted) {
        return Some(VersionRefusal::DowngradeToOldPatch { newest, wanted, least });
    }
    downgrade::unconfirmed(&s.cluster, newest, wanted).map(VersionRefusal::DowngradeUnconfirmed)
}

fn upgrade_refused<'a>(
    all: &[(&'a MemberFacts, EtcdVersion)],
    wanted: EtcdVersion,
    has_begun: bool,
) -> Option<VersionRefusal<'a>> {
    let &(m, oldest) = all.iter().min_by_key(|(_, version)| *version)?;
    let (name, least) = (&m.member.name, RUNS_BESIDE_NEXT_MINOR.missing_in(oldest)?);
    if SYNCS_MEMBER_STORES.missing_in(oldest).is_some() {
        return Some(VersionRefusal::MayReviveMembers { name, oldest, least });
    }
    // An upgrade that began under older rules can be corrected and finished.
    (!has_begun).then_some(VersionRefusal::UpgradeFromOldPatch { name, oldest, wanted, least })
}

/// Padding has a limit, so that no spec makes the operator write without end.
fn log_too_long(all: &[(&MemberFacts, EtcdVersion)], wanted: EtcdVersion) -> Option<VersionRefusal<'static>> {
    let count = all.iter().filter_map(|(m, _)| m.member.blueprint.snapshot_count).max()?;
    (count > SNAPSHOT_COUNT_3_5).then_some(VersionRefusal::LogTooLong { count, wanted })
}

/// Whether this member has yet to serve with `version`. A wrong version may have broken the member, so a correction does not
/// wait for a snapshot. One was taken before the first member changed.
fn is_upgrading(m: &MemberFacts, version: EtcdVersion) -> bool {
    let ran_another = m.member.recorded.version.is_some_and(|ran| ran != version);
    m.member.blueprint.version != Some(version) || (ran_another && !m.probe.serves() && is_up_to_date(m))
}

/// The version that every member has and runs, while the target has another. None on the way back to the last good version.
fn version_before_target(s: &ClusterSituation) -> Option<EtcdVersion> {
    let good = s.cluster.recorded.last_good.as_ref().and_then(|good| good.blueprint.version);
    let target = s.followed().filter(|target| target.version != good)?.version;
    let has = s.members.first()?.member.blueprint.version;
    let is_untouched = |m: &MemberFacts| m.member.blueprint.version == has && running(m) == has;
    has.filter(|_| has != target && s.members.iter().all(is_untouched))
}

fn is_stored(save: &PreUpgradeSnapshot) -> bool {
    save.name.is_some() && save.state == SnapshotState::Stored
}

/// Whether the snapshot was asked for or stored within `progressDeadlineSeconds`. The time that a large snapshot takes does not
/// count, or no snapshot would ever be recent.
fn is_recent(s: &ClusterSituation) -> bool {
    let stored_at = s.cluster.pre_upgrade_snapshot.as_ref().and_then(|save| save.stored_at);
    let limit = Duration::from_secs(s.cluster.progress_deadline_seconds).max(ALWAYS_RECENT);
    s.cluster.recorded.upgrade_waits_since.max(stored_at).is_some_and(|at| s.now.since(at) < limit)
}

/// Replaces a decision that would give the first member the target's version without a recent snapshot. Only this wait asks
/// for another snapshot, so a rollout that is held takes none.
pub(crate) fn require_recent_snapshot(s: &ClusterSituation, decision: ClusterDecision) -> ClusterDecision {
    let gives_version = matches!(
        decision,
        ClusterDecision::Act(
            ClusterAction::UpdateMember { part: Part::Pod, .. }
                | ClusterAction::CreateMember { .. }
                | ClusterAction::AdmitMember { .. }
        )
    );
    let lacks_snapshot =
        s.cluster.pre_upgrade_snapshot.as_ref().is_some_and(|save| !(is_stored(save) && is_recent(s)));
    if gives_version && lacks_snapshot && version_before_target(s).is_some() {
        WAIT_FOR_SNAPSHOT
    } else {
        decision
    }
}

/// The version that the target goes back to, so that repairs and other edits do not wait for another snapshot. While that
/// snapshot goes well, the target keeps the new version, and with it the padding and the turn in the rollout queue.
fn version_without_snapshot(s: &ClusterSituation) -> Option<EtcdVersion> {
    let save =
        s.cluster.pre_upgrade_snapshot.as_ref().filter(|save| save.name.is_some() && !is_stored(save))?;
    let goes_well =
        save.state == SnapshotState::Running(None) && !is_overdue(s) && all_serve(s) != Some(false);
    version_before_target(s).filter(|_| !goes_well)
}

/// The version change that waits for a snapshot, from and to. None if there is none, or if a change is under way.
fn change(s: &ClusterSituation) -> Option<(&PreUpgradeSnapshot, EtcdVersion, EtcdVersion)> {
    let save = s.cluster.pre_upgrade_snapshot.as_ref()?;
    let before_another_snapshot = version_before_target(s).filter(|_| save.name.is_some());
    let (from, to) = (before_another_snapshot.or(s.target()?.version)?, s.cluster.blueprint.version?);
    // Mixed versions that another operator has left are no change under way.
    let under_way = s.followed().is_some() && s.staying().any(|m| is_upgrading(m, from));
    let is_held = || {
        s.rollback().is_some()
            || refusal(s).is_some()
            || awaits_window(s).is_some()
            || (can_begin(s) == Some(false) && awaits_voters(s).is_some())
    };
    (from != to && s.is_formed() && !under_way && !is_stored(save) && !is_held()).then_some((save, from, to))
}

/// The snapshot that a version change waits for.
pub fn waits_for(s: &ClusterSituation) -> Option<&PreUpgradeSnapshot> {
    change(s).map(|(save, ..)| save)
}

/// Since when a version change has waited for its snapshot, which is named after that time. A recent snapshot counts until a
/// member has the version, so a voter that pauses before then causes no second one.
pub fn waits_since(s: &ClusterSituation, next: &ClusterDecision) -> Option<Time> {
    let recorded = s.cluster.recorded.upgrade_waits_since;
    if waits_for(s).is_some() {
        return recorded.or(Some(s.now));
    }
    let is_pending = || s.members.iter().all(|m| m.member.blueprint.version != s.cluster.blueprint.version);
    recorded.filter(|_| is_pending() && is_recent(s)).or((*next == WAIT_FOR_SNAPSHOT).then_some(s.now))
}

fn is_overdue(s: &ClusterSituation) -> bool {
    let deadline = Duration::from_secs(s.cluster.progress_deadline_seconds);
    s.cluster.recorded.upgrade_waits_since.is_some_and(|since| s.now.since(since) >= deadline)
}

/// The status message while a version change waits for its snapshot.
pub fn progress(s: &ClusterSituation) -> Option<(Reason, String)> {
    let (save, from, to) = change(s)?;
    let name = save.name.as_deref().unwrap_or_default();
    Some(match &save.state {
        SnapshotState::Failed(why) | SnapshotState::Running(Some((_, why))) => (
            Reason::UpgradeHeldBack,
            format!(
                "etcd stays at {from}, because the snapshot before the change to {to} is not stored. EtcdSnapshot {name}: {why}. Correct the cause and delete that EtcdSnapshot, so that the operator takes another. Or remove updateStrategy.snapshotBefore to continue without a backup"
            ),
        ),
        SnapshotState::Running(None) if is_overdue(s) => (
            Reason::UpgradeHeldBack,
            format!(
                "etcd stays at {from}: EtcdSnapshot {name}, which comes before the change to {to}, is not stored within progressDeadlineSeconds. See `kubectl describe etcdsnapshot {name}`, and the Events of this EtcdCluster. Or remove updateStrategy.snapshotBefore to continue without a backup"
            ),
        ),
        SnapshotState::Running(None) | SnapshotState::Stored => (
            Reason::SnapshotBeforeUpgrade,
            format!("a snapshot is taken before etcd goes from {from} to {to}"),
        ),
    })
}
