//! How long members take to join on a busy machine: from their turn until they vote.
//!
//! Run as `BENCH_ONLY=joins make bench-bringup`. `JOINS` sets their number (200), and `BUSY_LOOPS` the load (2).

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::{Duration, Instant};

use etcd_operator_api::{EtcdMember, labels};
use etcd_operator_testbed::{Context as _, Error, Result};
use futures::TryStreamExt as _;
use kube::ResourceExt as _;
use kube::runtime::{WatchStreamExt as _, watcher};
use tokio::process::Command;
use tokio::time::timeout;

use crate::support::report::{Table, median, worst};
use crate::support::{Clusters, LIMIT, Stage, number, say};

/// Clusters of five members that form at the same time.
const AT_ONCE: usize = 5;

pub(crate) async fn measure(stage: &Stage, table: &mut Table) -> Result<()> {
    let spin = |_| Command::new("sh").args(["-c", "while :; do :; done"]).kill_on_drop(true).spawn();
    let _loops: Vec<_> =
        (0..number("BUSY_LOOPS", 2)).map(spin).collect::<Result<_, _>>().context("starting a busy loop")?;
    let mut times = Vec::new();
    while times.len() < number("JOINS", 200) as usize {
        let clusters = Clusters::none(stage, "joins").await?;
        times.extend(timeout(LIMIT, form(&clusters)).await.context("waiting for the joins")??);
        clusters.clear().await?;
        say(&format!("{} joins, the slowest in {:.1?}", times.len(), worst(&times)));
    }
    table.time(format!("the slowest of {} joins", times.len()), 15.0, worst(&times));
    table.note(format!("the median join takes {:.1?}", median(&times)));
    Ok(())
}

/// Creates clusters, and returns the time of each join.
async fn form(clusters: &Clusters) -> Result<Vec<Duration>> {
    for n in 0..AT_ONCE {
        clusters.apply(&format!("db{n}"), 5).await?;
    }
    let mut members =
        pin!(watcher(clusters.api::<EtcdMember>(), watcher::Config::default()).applied_objects());
    let (mut turns, mut times) = (BTreeMap::new(), BTreeMap::new());
    while times.len() < 4 * AT_ONCE {
        let member = members.try_next().await.context("watching EtcdMembers")?;
        let member = member.ok_or_else(|| Error::new("the watch has ended"))?;
        if member.spec.bootstrap || member.annotations().contains_key(labels::WAITING) {
            continue;
        }
        let turn = turns.entry(member.name_any()).or_insert_with(Instant::now);
        if member.status_or_default().is_voter {
            times.entry(member.name_any()).or_insert_with(|| turn.elapsed());
        }
    }
    Ok(times.into_values().collect())
}
