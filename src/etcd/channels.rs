//! The process-wide pool of gRPC channels for reads and membership changes, one per member Pod. A channel connects on its first call.

use std::{
    collections::HashMap,
    fmt,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use etcd_operator_core::{etcd::EtcdFailure, ids::Uid, observed::Endpoint};
use tokio::time::Instant;

use crate::{
    dial::{Dialer, Lazy},
    tls::TlsConfig,
};

/// Minimum time between searches for idle channels.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum age of a TLS channel. Only a handshake shows which certificate a member presents, and there is no signal when the
/// kubelet has updated the member's files.
const REDIAL_AFTER: Duration = Duration::from_secs(300);

/// The read channels, by Pod UID: Pod IPs are reused, and so are member DNS names when a Pod is
/// re-created, so neither says whose connection it is.
///
/// A channel is dropped when the Pod at its name or address is another one, when its cluster is idle
/// ([`Channels::forget`]), when the certificates changed, when another needs its place ([`Channels::with_idle_limit`]), when a call
/// over it was not answered, and when it was not used for [`crate::Deadlines::idle`]. A call that is under way keeps its
/// connection. The lock is held for map operations only.
pub struct Channels {
    table: Mutex<Table>,
    max_idle: usize,
    closed: Box<dyn Fn() + Send + Sync>,
}

impl fmt::Debug for Channels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Channels({})", self.len())
    }
}

struct Table {
    entries: HashMap<Uid, Entry>,
    swept: Instant,
}

struct Entry {
    address: SocketAddr,
    server_name: String,
    tls: Option<Arc<TlsConfig>>,
    channel: Lazy,
    made: Instant,
    used: Instant,
}

impl Default for Channels {
    fn default() -> Self {
        Self::new()
    }
}

impl Channels {
    /// An empty pool without a limit.
    pub fn new() -> Self {
        Self::with_idle_limit(usize::MAX, || {})
    }

    /// A pool of at most `max_idle` plaintext channels. One more evicts the least recently used, and `closed` is called. TLS
    /// channels are not evicted: a handshake is expensive, and the certificates may be gone or expired by the next probe.
    pub fn with_idle_limit(max_idle: usize, closed: impl Fn() + Send + Sync + 'static) -> Self {
        let table = Mutex::new(Table { entries: HashMap::new(), swept: Instant::now() });
        Self { table, max_idle, closed: Box::new(closed) }
    }

    /// The channel to this target's Pod, created if there is none.
    pub(crate) fn get(&self, dialer: &Dialer, target: &Endpoint) -> Result<Lazy, EtcdFailure> {
        let (now, tls) = (Instant::now(), dialer.tls(target));
        let mut table = self.lock();
        if now.duration_since(table.swept) >= SWEEP_INTERVAL.min(dialer.deadlines().idle) {
            let idle = dialer.deadlines().idle;
            table.entries.retain(|_, e| now.duration_since(e.used) < idle);
            table.swept = now;
        }
        if let Some(entry) = table.entries.get_mut(&target.pod_uid)
            && entry.address == target.address
            && entry.server_name == target.server_name
            // Keep a working connection while the certificates are unavailable.
            && !tls.as_ref().is_ok_and(|tls| entry.tls != *tls)
        {
            if let Ok(Some(tls)) = &tls
                && now.duration_since(entry.made) >= REDIAL_AFTER
            {
                // Calls in flight keep the old connection until they finish.
                entry.channel = dialer.lazy(target, Some(tls.as_ref()))?;
                entry.made = now;
            }
            entry.used = now;
            return Ok(entry.channel.clone());
        }
        let tls = tls?;
        let is_plain = tls.is_none();
        let channel = dialer.lazy(target, tls.as_deref())?;
        // A new Pod: channels to its name or address are stale.
        table.entries.retain(|_, e| e.server_name != target.server_name && e.address != target.address);
        table.entries.insert(
            target.pod_uid.clone(),
            Entry {
                address: target.address,
                server_name: target.server_name.clone(),
                tls,
                channel: channel.clone(),
                made: now,
                used: now,
            },
        );
        let plain = || table.entries.iter().filter(|(_, e)| e.tls.is_none());
        if is_plain
            && plain().count() > self.max_idle
            && let Some(oldest) = plain().min_by_key(|(_, e)| e.used).map(|(uid, _)| uid.clone())
        {
            table.entries.remove(&oldest);
            (self.closed)();
        }
        Ok(channel)
    }

    /// Drops the channel to a Pod. The next read dials again.
    pub fn forget(&self, pod_uid: &Uid) {
        self.lock().entries.remove(pod_uid);
    }

    /// The number of channels.
    pub fn len(&self) -> usize {
        self.lock().entries.len()
    }

    /// Whether the pool is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    // The table is valid at every point at which a panic could leave it.
    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use etcd_operator_core::observed::Expected;

    use super::*;
    use crate::dial::Deadlines;

    fn target(n: u32, uid: &str) -> Endpoint {
        let [_, _, b, c] = n.to_be_bytes();
        Endpoint::new(
            format!("m-{n}").as_str().into(),
            uid.into(),
            [10, 0, b, c].into(),
            format!("m-{n}.c.ns.svc"),
            Expected::default(),
        )
    }

    #[tokio::test]
    async fn a_new_pod_of_the_same_member_ends_the_old_pods_channel() {
        let (channels, dialer) = (Channels::new(), Dialer::default());
        channels.get(&dialer, &target(1, "old")).unwrap();
        channels.get(&dialer, &target(1, "new")).unwrap();
        assert_eq!(channels.len(), 1);
    }

    #[tokio::test]
    async fn a_pod_that_inherits_an_address_does_not_inherit_the_channel() {
        let (channels, dialer) = (Channels::new(), Dialer::default());
        channels.get(&dialer, &target(1, "a")).unwrap();
        let mut heir = target(2, "b");
        heir.address = target(1, "a").address;
        channels.get(&dialer, &heir).unwrap();
        assert_eq!(channels.len(), 1);
    }

    #[tokio::test]
    async fn a_pod_that_is_gone_has_no_channel() {
        let (channels, dialer) = (Channels::new(), Dialer::default());
        channels.get(&dialer, &target(1, "a")).unwrap();
        channels.forget(&"a".into());
        assert!(channels.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn beyond_the_limit_the_channel_unused_for_longest_is_closed_and_counted_unless_it_has_tls() {
        let ca = etcd_operator_pki::issue_ca("ca", 0..1).unwrap().certificate;
        let tls = Arc::new(TlsConfig::new(&ca, None));
        for (certificates, surplus) in [(None, 8), (Some(tls), 0)] {
            let closed = Arc::new(AtomicUsize::new(0));
            let count = closed.clone();
            let channels = Channels::with_idle_limit(2, move || _ = count.fetch_add(1, Ordering::Relaxed));
            let dialer = Dialer::new(Deadlines::default(), Arc::new(certificates));
            // One stays in use, and is never made again.
            for n in (1..10).flat_map(|n| [0, n]) {
                tokio::time::advance(Duration::from_millis(1)).await;
                channels.get(&dialer, &target(n, &n.to_string())).unwrap();
            }
            assert_eq!((channels.len(), closed.load(Ordering::Relaxed)), (10 - surplus, surplus));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn unused_channels_go_and_used_ones_stay() {
        let (channels, dialer) = (Channels::new(), Dialer::default());
        let idle = Deadlines::default().idle;
        for n in 0..3000 {
            channels.get(&dialer, &target(n, &n.to_string())).unwrap();
        }
        tokio::time::advance(idle / 2).await;
        channels.get(&dialer, &target(0, "0")).unwrap();
        assert_eq!(channels.len(), 3000);
        tokio::time::advance(idle / 2).await;
        channels.get(&dialer, &target(1, "1")).unwrap();
        assert_eq!(channels.len(), 2, "only the two that were used lately");
    }
}
