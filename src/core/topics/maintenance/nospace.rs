//! What the operator does and reports about etcd's NOSPACE alarm.
//!
//! etcd raises the alarm when a database file reaches its quota, and refuses writes until the alarm is disarmed. Free pages
//! count towards the file size, so neither deleting keys nor compacting is enough. The operator lets its own
//! [compaction](super::compaction) finish, defragments, and disarms the alarm. etcd's auto-compaction continues during the alarm.

use crate::{
    condition::ReasonMessage,
    disk,
    etcd::{Alarm, MemberStatus},
    history::Compaction,
    reason::Reason,
    situation::{ClusterSituation, MemberFacts},
    topics::rollout::budget::{self, volume},
};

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

/// The size in bytes up to which the member's database has room. If history has filled it, less room is enough, because the
/// operator keeps compacting.
pub fn room(s: &ClusterSituation, m: &MemberFacts) -> u64 {
    let usual = disk::room(m.quota());
    let is_tight = m.probe.status().is_some_and(|status| status.db_size_in_use > usual);
    if is_tight && s.compaction == Compaction::Freed { m.quota() / 100 * 97 } else { usual }
}

/// Why a defragmentation would fill the member's volume: etcd copies all data in use to a second file. None if the copy
/// fits, or if that is unknown.
///
/// etcd does not report its disk usage, so this is an estimate from the PVC's capacity.
pub(crate) fn no_room_to_defragment(m: &MemberFacts) -> Option<disk::NoRoom> {
    let status = m.probe.status()?;
    disk::no_room_to_defragment(
        volume(m)?,
        m.member.blueprint.wal_bytes(),
        status.db_size,
        status.db_size_in_use,
    )
}

/// What must be raised for this member's database to grow.
fn to_raise(s: &ClusterSituation, m: &MemberFacts) -> String {
    let (quota, wal) = (m.quota(), m.member.blueprint.wal);
    if volume(m).is_none_or(|volume| disk::held(volume, m.member.blueprint.wal_bytes()) > quota) {
        return "options.quotaBackendBytes".to_owned();
    }
    let follows = !s.cluster.has_quota && quota < disk::DEFAULT_QUOTA;
    let with = if follows { "" } else { " and options.quotaBackendBytes with it" };
    let has = volume(m).unwrap_or_default().div_ceil(disk::MIB);
    format!("storage.size above {}Mi{with}", disk::needed_mib(quota, wal).max(has))
}

/// The serving voters with their statuses. None without a quorum, or if a status is from before the alarm. An absent member
/// is not waited for: if its database is full, it raises the alarm again when it is back.
fn databases(s: &ClusterSituation) -> Option<Vec<(&MemberFacts, &MemberStatus)>> {
    let serving = s.voters().filter(|m| m.probe.serves());
    let all = serving.map(|m| Some((m, m.probe.status().filter(|status| status.has_alarm(Alarm::NoSpace))?)));
    all.collect::<Option<_>>().filter(|_| s.has_quorum())
}

/// None if there is no alarm, or if the sizes are still unknown.
pub fn remedy(s: &ClusterSituation) -> Option<NospaceStep<'_>> {
    let databases = databases(s).filter(|_| s.compaction != Compaction::Running)?;
    let no_room = |m: &MemberFacts, status: &MemberStatus| {
        status.db_size > room(s, m) && no_room_to_defragment(m).is_some()
    };
    if databases.iter().any(|(m, status)| status.db_size_in_use > room(s, m) || no_room(m, status)) {
        return Some(NospaceStep::Recount);
    }
    let leader = s.leader();
    let full = databases.iter().filter(|(m, status)| status.db_size > room(s, m));
    let next = full.min_by_key(|(m, status)| (Some(status.member_id) == leader, m.member.name.clone()));
    Some(next.map_or(NospaceStep::EndAlarm, |(m, _)| NospaceStep::Defragment(m)))
}

/// Of the members whose database takes more than 80 % of the quota, the one with the smallest quota. None during the alarm, and
/// while the operator's compaction makes room.
pub(crate) fn near_quota(s: &ClusterSituation) -> Option<&MemberFacts> {
    // Where the operator compacts, a large file is normal: its free pages are used again.
    let is_stuck = matches!(s.compaction, Compaction::FullOfKeys | Compaction::Failing);
    let counts = (s.cluster.never_compacts || is_stuck) && !s.has_alarm(Alarm::NoSpace);
    let near = |m: &&MemberFacts| {
        m.quota() > 0 && m.probe.status().is_some_and(|status| budget::is_near(status.db_size, m.quota()))
    };
    s.members.iter().filter(near).min_by_key(|m| m.quota()).filter(|_| counts)
}

/// The warning before the alarm. It names no member and no size, because those change all the time.
pub(crate) fn pressure(s: &ClusterSituation) -> Option<ReasonMessage> {
    let m = near_quota(s)?;
    let message = format!(
        "a database takes more than 80 % of its quota of {} MiB. At the quota etcd takes no writes. Raise \
         {}, or delete keys, compact and defragment. A compaction destroys the history of all keys",
        m.quota() >> 20,
        to_raise(s, m),
    );
    Some((Reason::DatabaseNearQuota, message))
}

/// The status message. None without the alarm.
pub(crate) fn message(s: &ClusterSituation) -> Option<String> {
    let answers = s.members.iter().filter_map(|m| Some((m, m.probe.status()?)));
    let fullest = answers.max_by_key(|(m, status)| i128::from(status.db_size) - i128::from(m.quota()));
    let (m, status) = fullest.filter(|_| s.has_alarm(Alarm::NoSpace))?;
    let mib = |bytes: u64| bytes >> 20;
    let full = |m: &&MemberFacts| {
        m.probe
            .status()
            .is_some_and(|status| status.db_size > room(s, m) && status.db_size_in_use <= room(s, m))
    };
    let no_room =
        s.members.iter().filter(full).find_map(|m| Some((&m.member.name, no_room_to_defragment(m)?)));
    let no_room =
        no_room.map(|(name, why)| format!(". Member {name} is not defragmented: {why}")).unwrap_or_default();
    let compact = match s.cluster.never_compacts {
        true => " and compact, which destroys the history of all keys",
        false if s.compaction == Compaction::Failing => ". The operator cannot compact, and its log says why",
        false => ". The operator compacts the history",
    };
    Some(format!(
        "etcd has raised the NOSPACE alarm and takes no writes: the database of member {} takes {} MiB of a quota of {} MiB, and {} MiB \
         are in use. The operator defragments, and disarms the alarm when every database is below 90 % of the quota\
         {no_room}. To make room, raise {}, or delete keys{compact}",
        m.member.name,
        mib(status.db_size),
        mib(m.quota()),
        mib(status.db_size_in_use),
        to_raise(s, m),
    ))
}
