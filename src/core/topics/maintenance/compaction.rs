//! The warning about a history that nothing compacts.

use crate::{
    condition::ReasonMessage,
    disk::MIB,
    etcd::Alarm,
    reason::Reason,
    running::{is_up_to_date, largest_database},
    situation::{ClusterSituation, MemberFacts},
};

/// Hours, and their words. An exact estimate would change the status with every reading.
const WITHIN: [(u64, &str); 5] =
    [(1, "an hour"), (6, "six hours"), (24, "a day"), (7 * 24, "a week"), (30 * 24, "30 days")];

/// None if the members have been told how to compact, or if the quota is far away.
pub(crate) fn warning(s: &ClusterSituation) -> Option<ReasonMessage> {
    let has_arrived = |m: &MemberFacts| m.member.blueprint.pod == s.cluster.blueprint.pod && is_up_to_date(m);
    let compacts = s.cluster.has_retention && s.voters().all(has_arrived);
    let growth = s.history_growth.filter(|_| !compacts && !s.has_alarm(Alarm::NoSpace))?;
    let (m, _) = largest_database(s)?;
    let hours =
        m.quota().saturating_sub(m.probe.status()?.db_size_in_use).saturating_mul(24).checked_div(growth)?;
    let (_, within) = WITHIN.iter().find(|(limit, _)| hours < *limit)?;
    let advice = match s.cluster.has_retention {
        true => "The spec has not reached all members: see the condition Progressing",
        false => "Set options.autoCompactionRetention, for example to 1h, which destroys older revisions",
    };
    let message = format!(
        "nothing compacts this cluster. At the present rate, old revisions fill its quota of {} MiB within {within}, and then etcd takes no writes. {advice}. `kubectl etcd usage {}` shows which keys grow",
        m.quota() / MIB,
        s.cluster.name
    );
    Some((Reason::HistoryNotCompacted, message))
}
