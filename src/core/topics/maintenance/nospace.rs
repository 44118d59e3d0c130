//! What the operator does and reports about etcd's NOSPACE alarm.
//!
//! etcd raises the alarm when a database file reaches its quota, and refuses writes until the alarm is disarmed. Free pages
//! count towards the file size, so neither deleting keys nor compacting is enough. The operator defragments and disarms the
//! alarm. It never compacts: only the user knows which clients still need the history, and a compaction cannot be undone.
//! etcd's auto-compaction continues during the alarm.

use crate::{
    condition::ReasonMessage,
    disk::{self, MIB},
    etcd::MemberStatus,
    evidence::volume_drift::keeps_quota,
    reason::Reason,
    situation::{ClusterSituation, MemberFacts},
    topics::rollout::rolling_update,
};

const ALARM: &str = "NOSPACE";

/// The next step against the alarm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NospaceStep<'a> {
    /// Defragment this member.
    Defragment(&'a MemberFacts),
    /// Make the members count their free pages again. They count at each commit, and during the alarm nothing commits after
    /// a compaction. So an emptied database still looks full.
    Recount,
    /// Disarm the alarm: every database has room again.
    EndAlarm,
}

/// The size in bytes up to which a database has room. A tenth of the quota stays free, or the next writes would raise the
/// alarm again.
pub fn room(m: &MemberFacts) -> u64 {
    m.member.blueprint.quota / 10 * 9
}

/// The size of the member's volume in bytes. None while the PVC is unbound.
fn volume(m: &MemberFacts) -> Option<u64> {
    if m.member.memory { m.member.blueprint.size } else { m.pvc.present()?.capacity }
}

/// Why a defragmentation would fill the member's volume: etcd copies all data in use to a second file. None if the copy
/// fits, or if that is unknown.
///
/// etcd does not report its disk usage, so this is an estimate from the PVC's capacity.
pub(crate) fn no_room_to_defragment(m: &MemberFacts) -> Option<String> {
    let (status, volume, wal) = (m.probe.status()?, volume(m)?, m.member.blueprint.wal);
    let (file, copy) = (status.db_size, status.db_size_in_use);
    // Local provisioners enforce no capacity. That shows when a volume holds more than it could.
    let enforced = file.saturating_add(disk::FIRST_WAL) <= volume;
    // A copy below one WAL file is within the error of the estimate, and may be the only way out of the alarm.
    let needed = file.saturating_add(copy).saturating_add(wal);
    (enforced && copy > disk::UNPURGED && needed > volume).then(|| {
        format!(
            "its volume of {} MiB has no room for a copy of the {} MiB in use beside the database file ({} MiB) and etcd's WAL (up to {} MiB). Raise storage.size to {}Mi or more",
            volume / MIB,
            copy / MIB,
            file / MIB,
            wal / MIB,
            (needed.div_ceil(MIB) * 10).div_ceil(9),
        )
    })
}

/// What must be raised for this member's database to grow.
fn to_raise(m: &MemberFacts) -> String {
    let (quota, wal) = (m.member.blueprint.quota, m.member.blueprint.wal);
    if volume(m).is_some_and(|volume| disk::held(volume, wal) <= quota) {
        return format!(
            "storage.size above {}Mi and options.quotaBackendBytes with it",
            disk::needed_mib(quota, wal)
        );
    }
    "options.quotaBackendBytes".to_owned()
}

/// Every listed member with its status. None if a member has not been probed since the alarm was raised: its size would be
/// outdated.
fn databases(s: &ClusterSituation) -> Option<Vec<(&MemberFacts, &MemberStatus)>> {
    let listed = s.members.iter().filter(|m| s.is_listed(m));
    listed.map(|m| Some((m, m.probe.status().filter(|status| status.has_alarm(ALARM))?))).collect()
}

/// None if there is no alarm, or if a member's size is still unknown.
pub fn remedy(s: &ClusterSituation) -> Option<NospaceStep<'_>> {
    // A new quota counts once every member has it.
    let rolls = s.restarting().is_some() || (s.cluster.rolls && !rolling_update::is_over(s));
    if !s.has_alarm(ALARM) || rolls {
        return None;
    }
    let databases = databases(s)?;
    let no_room = |m: &MemberFacts, status: &MemberStatus| {
        status.db_size > room(m) && no_room_to_defragment(m).is_some()
    };
    if databases.iter().any(|(m, status)| status.db_size_in_use > room(m) || no_room(m, status)) {
        return Some(NospaceStep::Recount);
    }
    let leader = s.leader();
    let full = databases.iter().filter(|(m, status)| status.db_size > room(m));
    let next = full.min_by_key(|(m, status)| (Some(status.member_id) == leader, m.member.name.clone()));
    Some(next.map_or(NospaceStep::EndAlarm, |(m, _)| NospaceStep::Defragment(m)))
}

/// The size of the smallest volume in bytes, while a database is near its quota or volumes shrink. A larger quota costs a
/// restart, so an expanded volume is not used before that. Outside a shrink, every size must be known.
pub(crate) fn room_to_fill(s: &ClusterSituation) -> Option<u64> {
    let size = |m: &MemberFacts| m.member.blueprint.size.min(volume(m));
    let target = &s.cluster.recorded.target.as_ref()?.blueprint;
    // If a shrink is reverted, the quota must be back before the members stop keeping theirs. So an unbound PVC is skipped.
    if s.voters().any(|m| keeps_quota(s, &m.member.blueprint, target)) {
        return s.staying().filter_map(size).min();
    }
    near_quota(s)?;
    s.staying().map(size).min()?
}

/// Of the members whose database takes more than 80 % of the quota, the one with the smallest quota.
fn near_quota(s: &ClusterSituation) -> Option<&MemberFacts> {
    let quota = |m: &&MemberFacts| m.member.blueprint.quota;
    let near = |m: &&MemberFacts| {
        quota(m) > 0 && m.probe.status().is_some_and(|status| status.db_size / 4 > quota(m) / 5)
    };
    s.members.iter().filter(near).min_by_key(quota)
}

/// The warning before the alarm. It names no member and no size, because those change all the time.
pub(crate) fn pressure(s: &ClusterSituation) -> Option<ReasonMessage> {
    let m = near_quota(s)?;
    let message = format!(
        "a database takes more than 80 % of its quota of {} MiB. At the quota etcd takes no writes. Raise \
         {}, or delete keys, compact and defragment. A compaction destroys the history of all keys",
        m.member.blueprint.quota >> 20,
        to_raise(m),
    );
    (!s.has_alarm(ALARM)).then_some((Reason::DatabaseNearQuota, message))
}

/// The status message. None without the alarm.
pub(crate) fn message(s: &ClusterSituation) -> Option<String> {
    let answers = s.members.iter().filter_map(|m| Some((m, m.probe.status()?)));
    let fullest =
        answers.max_by_key(|(m, status)| i128::from(status.db_size) - i128::from(m.member.blueprint.quota));
    let (m, status) = fullest.filter(|_| s.has_alarm(ALARM))?;
    let mib = |bytes: u64| bytes >> 20;
    let full = |m: &&MemberFacts| {
        m.probe.status().is_some_and(|status| status.db_size > room(m) && status.db_size_in_use <= room(m))
    };
    let no_room =
        s.members.iter().filter(full).find_map(|m| Some((&m.member.name, no_room_to_defragment(m)?)));
    let no_room =
        no_room.map(|(name, why)| format!(". Member {name} is not defragmented: {why}")).unwrap_or_default();
    let waits = match (&s.snapshot, remedy(s)) {
        (Some(name), Some(NospaceStep::Defragment(_) | NospaceStep::Recount)) => {
            format!(". Defragmentation starts when EtcdSnapshot {name} has been taken or is deleted")
        }
        _ => String::new(),
    };
    Some(format!(
        "etcd has raised the NOSPACE alarm and takes no writes: the database of member {} takes {} MiB of a quota of {} MiB, and {} MiB \
         are in use. The operator defragments, and disarms the alarm when every database is below 90 % of the quota{waits}\
         {no_room}. To make room, raise {}, or delete keys and compact, which destroys the history of all keys",
        m.member.name,
        mib(status.db_size),
        mib(m.member.blueprint.quota),
        mib(status.db_size_in_use),
        to_raise(m),
    ))
}
