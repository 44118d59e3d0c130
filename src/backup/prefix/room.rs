//! Whether the database has room for a restore. History does not count, because the operator compacts it near the quota.

use std::time::Duration;

use etcd_operator_core::kinds::prefix_restore::footprint;
use etcd_operator_etcd::Keys;
use tokio::time::{Instant, sleep};

use super::request::Request;
use crate::failure::{Failure, etcd_failure};

/// Bytes that are written between two measurements, and so are in flight at most. The writes of all other clients wait behind them.
const WINDOW: u64 = 1 << 20;
/// etcd updates a database's size when it commits, which it does this often.
const COMMIT_INTERVAL: Duration = Duration::from_millis(100);
/// More bytes than a restore writes in that time.
const UNCOMMITTED: u64 = 32 << 20;
/// How long an attempt waits for a compaction.
const PATIENCE: Duration = Duration::from_secs(120);

/// Bytes by which a restore makes the database grow.
#[derive(Clone, Copy, Default)]
pub(super) struct Growth {
    /// Of the live keys.
    pub(super) live: u64,
    /// With the history that the restore leaves.
    pub(super) total: u64,
}

fn mib(bytes: u64) -> u64 {
    bytes.div_ceil(1 << 20)
}

/// Why the restore could not finish. None if it has room.
pub(super) async fn find_lack(
    request: &Request,
    etcd: &Keys,
    growth: Growth,
) -> Result<Option<String>, Failure> {
    let (room, in_use) = (request.limits.room(), etcd.bytes_in_use().await.map_err(etcd_failure)?);
    let needed = if request.keeps_history { growth.total } else { growth.live };
    if growth.total == 0 || in_use + needed <= room {
        return Ok(None);
    }
    let (taken, by, remedy) = if request.keeps_history {
        (in_use, "the keys with their history, which the operator does not compact,", "Compact the history")
    } else {
        (measure_live_keys(etcd, in_use).await?, "the live keys", "Delete keys")
    };
    Ok((taken + needed > room).then(|| {
        format!(
            "the restore needs {} MiB and {by} take {} MiB, but a restore fills the database only up to {} MiB. {remedy}, \
             or raise the quota: options.quotaBackendBytes and storage.size",
            mib(needed),
            mib(taken),
            room >> 20
        )
    }))
}

/// Bytes of all live keys, but at most `in_use`. etcd reports no such size, so this reads every key.
async fn measure_live_keys(etcd: &Keys, in_use: u64) -> Result<u64, Failure> {
    let (mut bytes, mut scan) = (0, etcd.scan("").await.map_err(etcd_failure)?);
    while bytes < in_use
        && let Some(page) = etcd.page_across_compactions(&mut scan).await.map_err(etcd_failure)?
    {
        bytes += page.iter().map(|entry| footprint(entry.key.len(), entry.value.len())).sum::<u64>();
    }
    Ok(bytes.min(in_use))
}

/// Waits until the database has room for `growth` bytes. Returns how many bytes may be written before the next call, at least `growth`.
pub(super) async fn wait_for(request: &Request, etcd: &Keys, growth: u64) -> Result<u64, Failure> {
    let (room, deadline) = (request.limits.room(), Instant::now() + PATIENCE);
    let mut margin = UNCOMMITTED;
    loop {
        let in_use = etcd.bytes_in_use().await.map_err(etcd_failure)?;
        if in_use + growth + margin <= room {
            return Ok((room - in_use).min(WINDOW).max(growth));
        }
        if Instant::now() >= deadline {
            return Err(Failure::Transient(format!(
                "the database has {} MiB in use, and a restore fills it only up to {} MiB. No compaction has made room. \
                 Raise options.quotaBackendBytes and storage.size",
                mib(in_use),
                room >> 20
            )));
        }
        sleep(COMMIT_INTERVAL).await;
        margin = 0;
    }
}
