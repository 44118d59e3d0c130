//! Decides what is done about etcd's alarm NOSPACE, and what is reported about it. Does no I/O.
//!
//! etcd raises the alarm when a database file reaches its quota, and takes no writes until the alarm is ended by hand. Free
//! pages in the file count, so neither deleted keys nor a compaction end it. The operator gives the free pages back and ends
//! the alarm. It never compacts: only the user knows who still needs the history, and what is compacted cannot be had back.
//! etcd's own compaction goes on under the alarm.

use crate::{
    condition::Told,
    etcd::MemberStatus,
    reason::Reason,
    rollout,
    situation::{ClusterSituation, MemberFacts},
};

const ALARM: &str = "NOSPACE";

/// What helps next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relief<'a> {
    /// To defragment this member.
    Defragment(&'a MemberFacts),
    /// To have the members count their free pages again. They count when they commit, and under the alarm nothing commits after
    /// a compaction, so a database that was emptied still looks full.
    Recount,
    /// To end the alarm: every database has room again.
    EndAlarm,
}

/// Bytes up to which a database has room: a tenth stays free, or the next writes would raise the alarm again.
pub fn room(m: &MemberFacts) -> u64 {
    m.member.blueprint.quota / 10 * 9
}

/// Every listed member with its answer. None if one has not answered since the alarm was raised: before, its database had room.
fn databases(s: &ClusterSituation) -> Option<Vec<(&MemberFacts, &MemberStatus)>> {
    let listed = s.members.iter().filter(|m| s.is_listed(m));
    listed.map(|m| Some((m, m.look.status().filter(|status| status.has_alarm(ALARM))?))).collect()
}

/// What helps next against the alarm. None if there is none, or if not all is known yet.
pub fn relief(s: &ClusterSituation) -> Option<Relief<'_>> {
    // A new quota counts once every member has it.
    let rolls = s.restarting().is_some() || (s.cluster.rolls && !rollout::is_over(s));
    if !s.has_alarm(ALARM) || rolls {
        return None;
    }
    let databases = databases(s)?;
    if databases.iter().any(|(m, status)| status.db_size_in_use > room(m)) {
        return Some(Relief::Recount);
    }
    let leader = s.leader();
    let full = databases.iter().filter(|(m, status)| status.db_size > room(m));
    let next = full.min_by_key(|(m, status)| (Some(status.member_id) == leader, m.member.name.clone()));
    Some(next.map_or(Relief::EndAlarm, |(m, _)| Relief::Defragment(m)))
}

/// Bytes of the smallest volume, while a database is near its quota. A larger quota costs a restart, so a volume that has grown
/// is not used before that. None while a volume is unknown.
pub(crate) fn room_to_fill(s: &ClusterSituation) -> Option<u64> {
    near_quota(s)?;
    let volume = |m: &MemberFacts| {
        let size = m.member.blueprint.size;
        if m.member.memory { size } else { size.min(m.pvc.present()?.capacity) }
    };
    s.staying().map(volume).min()?
}

/// The smallest quota of which a database takes more than 80 %.
fn near_quota(s: &ClusterSituation) -> Option<u64> {
    let sizes = s.members.iter().filter_map(|m| Some((m.member.blueprint.quota, m.look.status()?.db_size)));
    sizes.filter(|&(quota, size)| quota > 0 && size / 4 > quota / 5).map(|(quota, _)| quota).min()
}

/// The warning before the alarm. It names no member and no size, which change all the time.
pub(crate) fn pressure(s: &ClusterSituation) -> Option<Told> {
    let quota = near_quota(s)?;
    let words = format!(
        "a database takes more than 80 % of its quota of {} MiB. At the quota etcd takes no writes. Raise \
         options.quotaBackendBytes, or delete keys, compact and defragment",
        quota >> 20
    );
    (!s.has_alarm(ALARM)).then_some((Reason::DatabaseNearQuota, words))
}

/// What is reported about the alarm. None if there is none.
pub(crate) fn words(s: &ClusterSituation) -> Option<String> {
    let answers = s.members.iter().filter_map(|m| Some((m, m.look.status()?)));
    let (m, status) = answers.max_by_key(|(_, status)| status.db_size).filter(|_| s.has_alarm(ALARM))?;
    let mib = |bytes: u64| bytes >> 20;
    let waits = match (&s.snapshot, relief(s)) {
        (Some(name), Some(Relief::Defragment(_) | Relief::Recount)) => {
            format!(". It starts when EtcdSnapshot {name} has been taken or is deleted")
        }
        _ => String::new(),
    };
    Some(format!(
        "etcd has raised the alarm NOSPACE and takes no writes: the database of member {} takes {} MiB of a quota of {} MiB, and {} MiB \
         are in use. The operator gives back what is free, and ends the alarm when every database is below 90 % of the quota{waits}. \
         To make room, raise options.quotaBackendBytes, or delete keys and compact",
        m.member.name,
        mib(status.db_size),
        mib(m.member.blueprint.quota),
        mib(status.db_size_in_use),
    ))
}
