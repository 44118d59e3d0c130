//! The links between members, as etcd's metrics show them.
//!
//! `etcd_network_active_peers` falls at once when a peer refuses a connection, but stays up for minutes when packets are
//! dropped: etcd's streams have no read timeout. etcd's peer prober notices both, because it dials every 4 s. No metric holds
//! its result. But each check adds a sample to the round-trip histogram, and the next check follows after 30 s if the peer was
//! healthy and after 5 s if it was not. So the rate of samples is the result.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    history::HeapUsage,
    ids::MemberId,
    time::Time,
    wal::{WalLatency, WalSyncs},
};

/// The time between two checks of a healthy peer.
const HEALTHY_PERIOD: u64 = 30;
/// The time between two checks of an unhealthy peer, with a second for a busy process.
const UNHEALTHY_PERIOD: u64 = 6;
/// A check reports a probe that may have begun this long before it.
const PROBE_AGE: Duration = Duration::from_secs(10);
/// etcd has one prober for raft messages and one for snapshots. Both add to the same histogram.
const PROBERS: u64 = 2;

/// How often the links of an idle cluster are read. A dead link then shows within about a minute.
pub const IDLE_INTERVAL: Duration = Duration::from_secs(15);

/// One reading of a member's metrics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PeerMetrics {
    /// The peers to which the last connection attempt succeeded.
    pub active: BTreeSet<MemberId>,
    /// The number of the prober's checks of each peer.
    pub checks: BTreeMap<MemberId, u64>,
    /// The peers to which the member is sending a raft snapshot.
    pub receiving: BTreeSet<MemberId>,
    /// The revision of its last compaction, or 0.
    pub compacted: u64,
    /// Its heap.
    pub heap: Option<HeapUsage>,
    /// The syncs of the WAL.
    pub wal: Option<WalSyncs>,
}

/// What is known about the link to one peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum LinkState {
    /// The peer is not active, or the prober keeps failing.
    Down,
    /// The peer is active, but a check of the prober has failed.
    Suspect,
    /// The peer is active. The prober's result is not known yet.
    Active,
    /// The peer is active, and the prober has passed.
    Confirmed,
}

/// The link from a member to one peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Link {
    /// Its state.
    pub state: LinkState,
    /// The first reading since which the link has been down, or not down.
    pub since: Time,
    /// Whether the prober keeps failing.
    fails: bool,
    /// When the prober last passed, if etcd calls the peer inactive all the same. A late timeout of a dial to a restarted
    /// peer's old address leaves it so for good.
    overruled: Option<Time>,
    /// The reading from which checks are counted, and the count at that time.
    window: (Time, u64),
    /// The reading in which the count last changed, and that count.
    last_check: (Time, u64),
}

impl Link {
    fn new(active: bool, checks: u64, now: Time) -> Self {
        let state = if active { LinkState::Active } else { LinkState::Down };
        Self {
            state,
            since: now,
            fails: false,
            overruled: None,
            window: (now, checks),
            last_check: (now, checks),
        }
    }

    /// Whether the link does not work.
    pub fn is_down(&self) -> bool {
        self.state == LinkState::Down
    }

    /// Whether the prober has passed a check that began after `since`, by the reading at `now`.
    pub(crate) fn has_passed(&self, since: Time, now: Time) -> bool {
        let checked = self.last_check.0;
        !self.is_down()
            && checked.since(since) >= PROBE_AGE
            && now.since(checked).as_secs() >= UNHEALTHY_PERIOD
    }

    /// The link to a peer that serves since `began`. A check of its previous process overrules nothing.
    pub(crate) fn since_start(self, began: Time) -> Self {
        let is_outdated = self.overruled.is_some_and(|passed| passed.since(began) < PROBE_AGE);
        if is_outdated { Self { state: LinkState::Down, ..self } } else { self }
    }

    fn after(self, active: bool, checks: u64, now: Time) -> Self {
        // A new process counts from zero.
        if checks < self.last_check.1 {
            return Self::new(active, checks, now);
        }
        let last_check = if checks == self.last_check.1 { self.last_check } else { (now, checks) };
        let (seconds, added) = (now.since(self.window.0).as_secs(), checks - self.window.1);
        let quiet = now.since(last_check.0).as_secs() >= UNHEALTHY_PERIOD;
        let disproved =
            self.overruled.is_some() || (self.is_down() && last_check.0.since(self.since) >= PROBE_AGE);
        let overruled = (quiet && disproved).then_some(last_check.0).or(self.overruled).filter(|_| !active);
        let active = active || overruled.is_some();
        let passed = quiet || added < seconds / UNHEALTHY_PERIOD;
        let failed = added.saturating_sub(PROBERS * (seconds / HEALTHY_PERIOD + 1));
        // One failed check may be a lost packet.
        let fails = active && !passed && (self.fails || failed > 1);
        let state = match self.state {
            _ if !active || fails => LinkState::Down,
            _ if passed => LinkState::Confirmed,
            _ if failed > 0 => LinkState::Suspect,
            LinkState::Down => LinkState::Active,
            unchanged => unchanged,
        };
        let since = if (state == LinkState::Down) == self.is_down() { self.since } else { now };
        let window = if passed || state == LinkState::Down { (now, checks) } else { self.window };
        Self { state, since, fails, overruled, window, last_check }
    }
}

/// The links from one member to its peers.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Peers {
    /// Boxed, because a node of the tree has room for eleven.
    links: BTreeMap<MemberId, Box<Link>>,
    /// See [`PeerMetrics::receiving`].
    pub receiving: BTreeSet<MemberId>,
    /// How long the member takes to sync its WAL.
    pub wal: Option<WalLatency>,
    first: Time,
    /// The last reading.
    pub at: Time,
}

impl Peers {
    /// The links after this reading.
    pub fn read(before: Option<&Peers>, metrics: &PeerMetrics, now: Time) -> Self {
        let known = before.iter().flat_map(|before| before.links.keys());
        let link = |id: &MemberId| {
            let (active, checks) =
                (metrics.active.contains(id), metrics.checks.get(id).copied().unwrap_or(0));
            let before = before.and_then(|before| before.links.get(id));
            (
                *id,
                before.map_or(Link::new(active, checks, now), |link| link.after(active, checks, now)).into(),
            )
        };
        let links = known.chain(&metrics.active).chain(metrics.checks.keys()).map(link).collect();
        let first = before.map_or(now, |before| before.first);
        let wal = metrics.wal.map(|syncs| WalLatency::read(before.and_then(|before| before.wal), syncs, now));
        Self { links, receiving: metrics.receiving.clone(), wal, first, at: now }
    }

    /// The link to this peer. etcd has no metrics for a peer that was never active.
    pub fn to(&self, peer: MemberId) -> Link {
        self.links.get(&peer).map_or(Link::new(false, 0, self.first), |link| **link)
    }

    /// Whether the member has synced its WAL lately.
    pub(crate) fn has_writes(&self) -> bool {
        self.wal.is_some_and(|wal| wal.mean.is_some())
    }

    /// Whether a link has gone down, come up or become suspect between the two readings, writes have begun or ended, or the disk
    /// is slow.
    pub fn differs(&self, later: &Peers) -> bool {
        let news = |link: Link| (link.is_down(), link.state == LinkState::Suspect);
        later.links.iter().any(|(id, link)| news(self.to(*id)) != news(**link))
            || self.has_writes() != later.has_writes()
            || later.wal.is_some_and(|wal| wal.slow_for().is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first reading, in seconds, that shows the link in this state. The link is dead during `dead`, but only for the
    /// prober that dials anew. The probers check first at `phases`.
    fn first(state: LinkState, every: u64, phases: [u64; 2], dead: std::ops::Range<u64>) -> Option<u64> {
        let (mut due, mut checks, mut peers) = (phases, 0, None);
        (0..600).find(|second| {
            for (prober, due) in due.iter_mut().enumerate().filter(|(_, due)| **due == *second) {
                checks += 1;
                *due += if prober == 0 && dead.contains(second) { 5 } else { 30 };
            }
            if second % every > 0 {
                return false;
            }
            let metrics = PeerMetrics {
                active: [MemberId(1)].into(),
                checks: [(MemberId(1), checks)].into(),
                ..PeerMetrics::default()
            };
            let read = Peers::read(peers.as_ref(), &metrics, Time(second * 1_000));
            let found =
                read.to(MemberId(1)).state == state && (state == LinkState::Down || *second >= dead.end);
            peers = Some(read);
            found
        })
    }

    fn phases() -> impl Iterator<Item = [u64; 2]> {
        (0..30).flat_map(|one| (0..30).step_by(3).map(move |other| [one, other]))
    }

    #[test]
    fn a_dead_link_shows_within_65_seconds_although_the_peer_stays_active() {
        for (every, phases) in phases().flat_map(|phases| [(2, phases), (IDLE_INTERVAL.as_secs(), phases)]) {
            for from in [100, 107] {
                let found = first(LinkState::Down, every, phases, from..600);
                assert!(found.is_some_and(|at| at <= from + 65), "{every} {phases:?} {from}: {found:?}");
            }
        }
    }

    #[test]
    fn a_healthy_link_is_never_down_nor_is_one_that_fails_a_single_check() {
        for (every, phases) in
            phases().flat_map(|phases| [1, 2, 15, 29, 31, 200].map(|every| (every, phases)))
        {
            let check = phases[0] + 120;
            for dead in [0..0, check..check + 1] {
                assert_eq!(first(LinkState::Down, every, phases, dead), None, "{every} {phases:?}");
            }
        }
    }

    #[test]
    fn a_link_that_works_again_is_confirmed_within_20_seconds() {
        for phases in phases() {
            let found = first(LinkState::Confirmed, 2, phases, 100..200);
            assert!(found.is_some_and(|at| at <= 220), "{phases:?}: {found:?}");
        }
    }
}
