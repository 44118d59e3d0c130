//! Finds in the continuous backup which keys clients have deleted since a restore began, after etcd has compacted that history.

use std::{ops::Range, time::Duration};

use etcd_operator_core::{ids::ClusterId, kinds::windows::Target};
use tokio::time::{Instant, sleep};

use crate::{
    catalog::plan::STORED_WITHIN,
    failure::Failure,
    history::{Item, Query, Recording},
    selection::Selection,
    settings::Settings,
};

/// Visits each selected key that was deleted after revision `after`, up to revision `until`. Returns whether the source's folder has
/// all those revisions of this cluster and recovery.
pub(super) async fn find(
    settings: &Settings,
    selection: &Selection,
    (cluster, recovery, Range { start: after, end: until }): (ClusterId, u64, Range<i64>),
    mut visit: impl FnMut(&[u8]),
) -> Result<bool, Failure> {
    let settings = Settings { cluster: Some(cluster.to_string()), ..settings.clone() };
    let query = Query {
        selection: selection.clone(),
        since: Target::Revision(after + 1),
        until: Target::Revision(until),
    };
    let deadline = Instant::now() + STORED_WITHIN;
    let history = loop {
        let mut history = match Recording::open(&settings, query.clone()).await {
            Err(Failure::Permanent(_)) => return Ok(false),
            history => history?,
        };
        // An earlier run has ended in a gap, or before a recovery.
        let span =
            history.keep_last_run().filter(|span| span.recovery == recovery && span.from.revision <= after);
        match span {
            Some(span) if span.to.revision >= until => break history,
            // The recorder stores the last writes within its interval.
            Some(_) if Instant::now() < deadline => sleep(Duration::from_secs(1)).await,
            _ => return Ok(false),
        }
    };
    let mut is_whole = true;
    let mut note = |item: Item| {
        match item {
            Item::Write(write) if write.value.is_none() => visit(&write.key),
            Item::Gap(_) => is_whole = false,
            Item::Write(_) | Item::Begin { .. } => {}
        }
        Ok::<(), Failure>(())
    };
    history.read(None, &mut note).await?;
    Ok(is_whole)
}
