//! The one quota and the one `--snapshot-count` of all members.
//!
//! etcd's quota is per member, but its alarm stops the writes of the whole cluster. So the quota falls only while the data is
//! known to fit, and goes up again if the data outgrows it before the last member has it. A new cluster derives both settings
//! from its volumes. An existing cluster without them is not restarted: it gets the count with its next rollout, and each new
//! Pod gets a quota from `pod_budget`.

use std::borrow::Cow;

use super::log_padding;
use crate::{
    condition::ReasonMessage,
    disk::{self, DEFAULT_QUOTA, MIB, UNPURGED, room},
    reason::Reason,
    record::Derived,
    running::largest_database,
    situation::{ClusterSituation, MemberFacts},
    spec::Blueprint,
};

/// Whether a database takes more than 80 % of the quota.
pub(crate) fn is_near(size: u64, quota: u64) -> bool {
    size / 4 > quota / 5
}

/// The size of the member's volume in bytes. None while the PVC is unbound.
pub(crate) fn volume(m: &MemberFacts) -> Option<u64> {
    if m.member.memory { m.member.blueprint.size } else { m.pvc.present()?.capacity }
}

/// The size of the volume in the member's next Pod. A file system grows when it is mounted, at the latest.
pub(super) fn next_volume(m: &MemberFacts) -> Option<u64> {
    match m.pvc.present() {
        Some(pvc) if m.is_down() || pvc.resize_pending.is_some() => pvc.requested.max(pvc.capacity),
        None if m.is_down() => m.member.blueprint.size,
        _ => volume(m),
    }
}

/// The quota for volumes of this size, with the WAL of `b`.
fn quota_for(size: Option<u64>, b: &Blueprint) -> Option<u64> {
    disk::quota_for(size?, b.wal.unwrap_or(disk::wal_for(size?)))
}

fn snapshot_count_for(b: &Blueprint) -> Option<u64> {
    Some(disk::snapshot_count_for(b.size?, b.quota, b.wal_bytes(), b.max_request))
}

/// The derived settings of a cluster that has not formed.
pub(crate) fn of_new_cluster(s: &ClusterSituation) -> Derived {
    let (spec, had) = (&s.cluster.blueprint, s.cluster.recorded.derived);
    // The cluster was begun without derived settings, as by another operator.
    if s.target().is_some() && had.snapshot_count.is_none() {
        return had;
    }
    let quota = if s.cluster.restores {
        s.staying().find_map(|seed| of_restored(s, seed))
    } else {
        quota_for(spec.size, spec).filter(|quota| *quota < DEFAULT_QUOTA)
    };
    let with_quota = Blueprint { quota: asked_quota(s, quota), ..spec.clone() };
    Derived { quota, snapshot_count: snapshot_count_for(&with_quota) }
}

/// The derived quota for the volume onto which a snapshot is restored. The member gets it once the data is known to fit. None
/// in a cluster that derives nothing.
pub(crate) fn for_restore(s: &ClusterSituation, m: &MemberFacts) -> Option<u64> {
    let derives = s.cluster.recorded.derived != Derived::default() && !s.cluster.has_quota;
    quota_for(m.member.blueprint.size, &m.member.blueprint).filter(|quota| derives && *quota < DEFAULT_QUOTA)
}

/// The derived quota, if the member has got it for its restored data.
pub(crate) fn of_restored(s: &ClusterSituation, m: &MemberFacts) -> Option<u64> {
    for_restore(s, m).filter(|quota| *quota == m.member.blueprint.quota)
}

/// The derived settings of a cluster that adopts its members. It takes their largest quota, because a database may have grown
/// to it.
pub(crate) fn of_members(s: &ClusterSituation) -> Derived {
    let (spec, members) = (&s.cluster.blueprint, || s.members.iter().map(|m| &m.member.blueprint));
    let quota =
        members().map(|has| has.quota).max().filter(|quota| *quota != DEFAULT_QUOTA && !s.cluster.has_quota);
    let count =
        members().filter_map(|has| has.snapshot_count).max().filter(|_| spec.snapshot_count.is_none());
    Derived { quota, snapshot_count: count }
}

/// The derived settings beside volumes of `next`. `shrunk` is whether the last larger volume has just been replaced.
///
/// A larger quota costs a restart, so an expanded volume is not used before a database needs the room.
pub(crate) fn derived(s: &ClusterSituation, next: &Blueprint, shrunk: bool) -> Derived {
    let had = s.cluster.recorded.derived;
    let (quota, data) = (had.quota.unwrap_or(DEFAULT_QUOTA), largest_database(s).map(|(_, bytes)| bytes));
    let quota = if shrunk {
        quota_for(next.size, next)
            .filter(|lower| *lower < quota && data.is_some_and(|data| data <= room(*lower)))
    } else if data.is_some_and(|data| is_near(data, quota)) {
        let smallest = s.staying().map(|m| m.member.blueprint.size.min(next_volume(m))).min().flatten();
        let size = smallest.min(next.size);
        // A small volume whose quota leaves room for etcd's default WAL keeps that quota, because only a shorter WAL would raise it.
        let is_as_derived =
            |size: u64| size < disk::ROOMY_VOLUME && quota == disk::held(size, disk::DEFAULT_WAL);
        quota_for(size, next).filter(|higher| *higher > quota && !size.is_some_and(is_as_derived))
    } else {
        None
    };
    let snapshot_count = had.snapshot_count.or_else(|| count_with_rollout(s, next));
    Derived { quota: quota.or(had.quota), snapshot_count }
}

/// The count for a cluster that has derived none, if it needs one and an edit restarts its members anyway. A lower count needs
/// a padded log, so it cannot come with just any new Pod.
fn count_with_rollout(s: &ClusterSituation, next: &Blueprint) -> Option<u64> {
    let old = s.target().filter(|old| (&old.pod, old.version) != (&next.pod, next.version))?;
    let next =
        Blueprint { quota: old.quota.max(asked_quota(s, s.cluster.recorded.derived.quota)), ..next.clone() };
    let is_due = next.snapshot_count.is_none() && may_wal_overflow(&next, next.size?);
    snapshot_count_for(&next).filter(|_| is_due && log_padding::is_possible(s) == Some(true))
}

/// Whether neither the spec nor the operator has chosen the cluster's quota.
pub(super) fn is_unset(s: &ClusterSituation) -> bool {
    !s.cluster.has_quota
        && s.cluster.recorded.derived.quota.is_none()
        && s.target().is_some_and(|target| target.quota == DEFAULT_QUOTA)
}

fn asked_quota(s: &ClusterSituation, derived: Option<u64>) -> u64 {
    derived.filter(|_| !s.cluster.has_quota).unwrap_or(s.cluster.blueprint.quota)
}

/// Gives `next` its quota and its snapshot count. Returns why one differs from the spec.
pub(crate) fn apply(s: &ClusterSituation, derived: Derived, next: &mut Blueprint) -> Option<ReasonMessage> {
    let (quota, held) = quota(s, asked_quota(s, derived.quota));
    next.quota = quota;
    // The count must suit the Pods that are created now.
    let pods = of_new_pods(s, next);
    let fits = snapshot_count_for(&pods).max(count_at_rest(s, &pods));
    let fitted = || derived.snapshot_count.map(|most| fits.map_or(most, |fits| fits.min(most)));
    next.snapshot_count = s.cluster.blueprint.snapshot_count.or_else(fitted);
    held.or(hold_snapshot_count(s, next))
}

/// `blueprint`, or during a pause what is left of it.
fn of_new_pods<'a>(s: &'a ClusterSituation, blueprint: &'a Blueprint) -> Cow<'a, Blueprint> {
    s.rollback().map_or(Cow::Borrowed(blueprint), |_| s.cluster.recorded.unless_paused(blueprint))
}

/// The count that members on small volumes have, if it fits beside etcd's default WAL and nothing else restarts them.
fn count_at_rest(s: &ClusterSituation, next: &Blueprint) -> Option<u64> {
    let inputs = |b: &Blueprint| (b.size, b.quota, b.wal, b.max_request, b.version);
    let target =
        Some(of_new_pods(s, s.target()?)).filter(|has| inputs(has) == inputs(next) && has.pod == next.pod)?;
    let size = next.size.filter(|size| *size < disk::ROOMY_VOLUME)?;
    // A higher count was only held back until all voters serve.
    let fits =
        disk::snapshot_count_for(size, next.quota, next.wal.unwrap_or(disk::DEFAULT_WAL), next.max_request);
    target.snapshot_count.filter(|count| *count <= fits)
}

/// The highest quota that a member has or runs with.
pub(crate) fn highest(s: &ClusterSituation) -> u64 {
    let members = s.members.iter().filter(|m| !s.is_left_behind(&m.member.name));
    members.map(|m| m.member.blueprint.quota.max(m.quota())).max().unwrap_or(0)
}

/// The recorded quota, while some member still has a higher one.
pub(crate) fn falls_to(s: &ClusterSituation) -> Option<u64> {
    s.target().map(|target| target.quota).filter(|quota| *quota < highest(s))
}

/// Whether the quota falls, and the data has outgrown it or is being measured.
pub(crate) fn may_be_outgrown(s: &ClusterSituation) -> bool {
    falls_to(s).is_some_and(|quota| {
        s.sizes_outdated || largest_database(s).is_some_and(|(_, data)| data > room(quota))
    })
}

fn quota(s: &ClusterSituation, asked: u64) -> (u64, Option<ReasonMessage>) {
    let highest = highest(s);
    if !s.is_formed() || asked >= highest {
        return (asked, None);
    }
    if let Some((m, data)) = largest_database(s).filter(|(_, data)| *data > room(asked)) {
        let message = format!(
            "members keep their quota of {} MiB: the database of member {} takes {} MiB, too much for a quota of {} MiB. Set options.quotaBackendBytes to {} or more. Or delete keys, compact (which destroys the history of all keys) and defragment: the change continues when the data fits",
            highest / MIB,
            m.member.name,
            data.div_ceil(MIB),
            asked / MIB,
            (data.div_ceil(MIB) * 10).div_ceil(9) * MIB,
        );
        return (highest, Some((Reason::QuotaChangeRefused, message)));
    }
    let recorded = s.target().map_or(highest, |target| target.quota);
    match s.members.iter().find(|m| s.is_listed(m) && m.probe.status().is_none()).filter(|_| asked < recorded)
    {
        None => (asked, None),
        Some(m) => {
            let message = format!(
                "the lower quota waits until member {} answers, because the size of its database must be checked first",
                m.member.name
            );
            (recorded, Some((Reason::SpecChanged, message)))
        }
    }
}

/// A lower count needs a padded log, and padding needs every voter. The rest of the spec must not wait for that.
fn hold_snapshot_count(s: &ClusterSituation, next: &mut Blueprint) -> Option<ReasonMessage> {
    let falls = |has: &Blueprint| log_padding::count_falls(has, next);
    let has = &s.staying().next().filter(|_| s.is_formed())?.member.blueprint;
    let accepted =
        log_padding::accepts(s, log_padding::is_possible(s), s.target().is_some_and(|target| !falls(target)));
    if accepted || !s.staying().all(|m| falls(&m.member.blueprint)) {
        return None;
    }
    next.snapshot_count = has.snapshot_count;
    Some((Reason::SpecChanged, "the lower snapshotCount waits until all voters serve".into()))
}

/// The warnings about volumes that the database or the WAL can fill.
pub(crate) fn warnings(s: &ClusterSituation, target: &Blueprint) -> Vec<ReasonMessage> {
    // Neither advice helps a spec whose WAL never fits.
    let reported = s.cluster.warnings.iter().any(|warning| warning.reason == Reason::QuotaExceedsStorage);
    let Some(size) = target.size.filter(|_| !reported) else { return Vec::new() };
    quota_exceeds(s, target, size).into_iter().chain(wal_exceeds(target, size)).collect()
}

fn quota_exceeds(s: &ClusterSituation, target: &Blueprint, size: u64) -> Option<ReasonMessage> {
    let (quota, held) = (target.quota.div_ceil(MIB), disk::held(size, target.wal_bytes()));
    // The derived quota follows when the last volume is replaced, or when the size of the restored data is known.
    let follows = s.cluster.recorded.volume_replacement.is_some() || (s.cluster.restores && !s.is_formed());
    let fits = |fitted: u64| s.largest_file.is_none_or(|file| file <= room(fitted));
    let comes_with_pods = is_unset(s) && quota_for(Some(size), target).is_some_and(fits);
    if quota <= held / MIB || (follows && !s.cluster.has_quota) || comes_with_pods {
        return None;
    }
    let lower = match held {
        0 => ", or lower options.maxWals and options.quotaBackendBytes".to_owned(),
        _ if largest_database(s).is_some_and(|(_, data)| data > room(held)) => String::new(),
        _ => format!(", or set options.quotaBackendBytes to {held} or less"),
    };
    let message = format!(
        "storage.size {}Mi does not hold a database at its quota ({quota} MiB), the copy that a defragmentation makes, and etcd's WAL (up to {} MiB). The disks of all members may fill up, and then etcd exits. Raise storage.size to {}Mi or more{lower}",
        size / MIB,
        (target.wal_bytes() + UNPURGED) / MIB,
        disk::needed_mib(target.quota, target.wal),
    );
    Some((Reason::QuotaExceedsStorage, message))
}

/// Whether large writes could fill a volume of this size with the WAL, and a lower snapshot count would help.
fn may_wal_overflow(target: &Blueprint, size: u64) -> bool {
    let count = log_padding::snapshot_count(target);
    snapshot_count_for(target).is_some_and(|fits| count > fits)
        && count.saturating_mul(target.max_request)
            > disk::room_for_entries(size, target.quota, target.wal_bytes())
}

fn wal_exceeds(target: &Blueprint, size: u64) -> Option<ReasonMessage> {
    let fits = snapshot_count_for(target).filter(|_| may_wal_overflow(target, size))?;
    let count = log_padding::snapshot_count(target);
    let room = disk::room_for_entries(size, target.quota, target.wal_bytes());
    let message = format!(
        "etcd keeps the last {count} writes in its WAL, and the volumes have {} MiB for them. Writes that average more than {} KiB fill the disks of all members, and then etcd exits. Set options.snapshotCount to {fits}, which restarts the members",
        room / MIB,
        room / count / 1024
    );
    Some((Reason::WalExceedsStorage, message))
}
