//! The parts of a period that lie before or after the continuous backup. They are gaps too: no output may call them empty.

use etcd_operator_api::{EtcdCluster, EtcdSnapshotSchedule, conditions};
use etcd_operator_backup::{
    STORED_WITHIN,
    history::{Gap, Query},
};
use etcd_operator_core::{
    kinds::windows::{Point, Target},
    time::Time,
};

use crate::connect::{Kubernetes, read_revision};

/// What Kubernetes tells about the writes after a backup. Nothing for a folder.
#[derive(Default)]
pub(super) struct Present<'a> {
    pub(super) cluster: Option<(&'a Kubernetes, EtcdCluster)>,
    /// Why the schedule is not ready.
    pub(super) trouble: Option<String>,
}

/// The reason and message of the schedule's condition, unless it is ready.
pub(super) fn describe_trouble(schedule: &EtcdSnapshotSchedule) -> Option<String> {
    let ready = conditions::find(&schedule.status.as_ref()?.conditions, conditions::READY)?;
    (ready.status != "True").then(|| format!("The schedule reports {}: {}", ready.reason, ready.message))
}

/// The part of the period before the backup's `first` point. A cluster has revision 1 until its first write.
pub(super) fn find_before(query: &Query, first: Point) -> Option<Gap> {
    let from = match query.since {
        Target::Time(time) if time < first.time => Point { revision: 1, time },
        Target::Revision(revision) if revision <= first.revision => Point { revision: revision - 1, ..first },
        _ => return None,
    };
    let why = format!("the backup begins after revision {}, so earlier writes are not known", first.revision);
    (first.revision > 1).then_some(Gap { from, to: first, why })
}

impl Present<'_> {
    /// The part of the period after the backup's `last` point. A recorder that works is always seconds behind, so those seconds
    /// are a gap only if the output `is_empty` otherwise.
    pub(super) async fn find_after(
        &self,
        query: &Query,
        last: Point,
        now: Time,
        is_empty: bool,
    ) -> Option<Gap> {
        let time = match query.until {
            Target::Time(time) if time <= last.time => return None,
            Target::Revision(revision) if revision <= last.revision => return None,
            Target::Time(time) => time.min(now),
            Target::Revision(_) | Target::Latest => now,
        };
        if !is_empty && self.trouble.is_none() && now.since(last.time) < STORED_WITHIN {
            return None;
        }
        let current = match &self.cluster {
            Some((kubernetes, cluster)) => read_revision(kubernetes, cluster).await,
            None => None,
        };
        let mut why = match current {
            Some(current) if current == last.revision => return None,
            Some(current) => {
                format!("the backup ends at revision {}, and etcd is at revision {current}", last.revision)
            }
            None => format!("the backup ends at revision {}, so later writes are not known", last.revision),
        };
        why.extend(self.trouble.iter().map(|trouble| format!(". {trouble}")));
        let to = Point { revision: current.unwrap_or(last.revision), time: time.max(last.time) };
        Some(Gap { from: last, to, why })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAST: Point = Point { revision: 7, time: Time(100_000) };

    fn query(since: Target, until: Target) -> Query {
        Query { prefix: Vec::new(), since, until }
    }

    #[tokio::test]
    async fn the_time_after_a_backup_is_a_gap_unless_its_recorder_keeps_up_and_there_are_other_rows() {
        let open = query(Target::Revision(1), Target::Latest);
        let lagging = Present { cluster: None, trouble: Some("BackupLagging".to_owned()) };
        let gap = lagging.find_after(&open, LAST, Time(103_000), false).await.unwrap();
        assert!(gap.why.ends_with("BackupLagging") && (gap.from, gap.to.time) == (LAST, Time(103_000)));
        for (now, is_empty, is_gap) in
            [(103_000, true, true), (103_000, false, false), (200_000, false, true)]
        {
            assert_eq!(
                Present::default().find_after(&open, LAST, Time(now), is_empty).await.is_some(),
                is_gap
            );
        }
        let closed = query(Target::Revision(1), Target::Revision(7));
        assert!(lagging.find_after(&closed, LAST, Time(200_000), true).await.is_none());
    }

    #[test]
    fn the_time_before_a_backup_is_a_gap_unless_the_cluster_had_no_write_yet() {
        let is_gap = |since, first| find_before(&query(since, Target::Latest), first).is_some();
        assert!(is_gap(Target::Time(Time(0)), LAST) && is_gap(Target::Revision(7), LAST));
        assert!(!is_gap(Target::Time(LAST.time), LAST) && !is_gap(Target::Revision(8), LAST));
        assert!(!is_gap(Target::Time(Time(0)), Point { revision: 1, ..LAST }));
    }
}
