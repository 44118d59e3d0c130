//! When a member is probed, and who learns of the result.

use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    time::Duration,
};

use etcd_operator_core::{
    endpoint::endpoint, etcd::Probe, ids::Uid, links::PeerMetrics, observed::ObservedCluster, time::Time,
};
use ractor::ActorRef;
use tokio::time::{Instant, sleep};

use super::{MIN_PROBE_INTERVAL, MemberState};
use crate::messages::MemberMsg;

/// The first probe of a joining member waits this long for etcd to listen. The kubelet reports a start up to a second late.
const START_WAIT: Duration = Duration::from_secs(2);
const START_POLL: Duration = Duration::from_millis(40);

/// The last probe that was started.
pub(super) struct LastProbe {
    pod: Uid,
    /// A hash of what calls for a new probe when it changes: see [`probe_triggers`].
    triggers: u64,
    at: Time,
}

impl MemberState {
    pub(super) fn on_probed(&mut self, pod_uid: Uid, probe: Probe, peers: Option<Box<PeerMetrics>>) {
        if self.args.shared.with(|memory| memory.probed(&self.args.key.uid, pod_uid.clone(), probe)) {
            self.requeue.changed();
            self.args.supervisor.wake();
        }
        let signals = self.probing.take().unwrap_or_default();
        let mut changed = self.args.shared.with(|memory| memory.probed_after(self.uid(), signals));
        if let Some(peers) = peers {
            let now = self.now();
            changed |= self.args.shared.with(|memory| memory.read_peers(self.uid(), pod_uid, &peers, now));
        }
        // A decision that waits may depend on the age of an unchanged result.
        if changed || self.awaited {
            self.args.supervisor.wake();
        }
    }

    /// Probes the member if the last probe is older than `every`, or if one of its triggers has changed. Returns the requeue
    /// delay.
    pub(super) fn probe_if_due(
        &mut self,
        myself: &ActorRef<MemberMsg>,
        observed: &ObservedCluster,
        every: Duration,
        now: Time,
    ) -> Duration {
        let Some(mine) = observed.members.iter().find(|m| m.member.uid == *self.uid()) else { return every };
        let cluster_id = observed.cluster.present().and_then(|cluster| cluster.recorded.cluster_id);
        let (Some(endpoint), Some(pod)) = (endpoint(mine, cluster_id), mine.pod.present()) else {
            return every;
        };
        if self.probing.is_some() {
            return every;
        }
        let signals = self.args.shared.with(|memory| memory.signals());
        let triggers = probe_triggers(observed, self.uid(), signals);
        if let Some(last) = self.last_probe.as_ref().filter(|last| last.pod == pod.uid) {
            let every = if last.triggers == triggers { every } else { MIN_PROBE_INTERVAL };
            // A timer may fire up to 20% early: see `Clock::jittered`.
            if now.since(last.at) < every.mul_f64(0.75).max(MIN_PROBE_INTERVAL) {
                return every;
            }
        }
        let is_joining = self.last_probe.is_none() && !mine.member.had_data() && !pod.has_run();
        let wait_until = Instant::now() + if is_joining { START_WAIT } else { Duration::ZERO };
        self.last_probe = Some(LastProbe { pod: pod.uid.clone(), triggers, at: now });
        self.probing = Some(signals);
        let (reader, pod_uid) = (self.args.reader.clone(), pod.uid.clone());
        let probe = async move {
            let mut probe = reader.probe(&endpoint).await;
            while probe.is_silent() && Instant::now() < wait_until {
                sleep(START_POLL).await;
                probe = reader.probe(&endpoint).await;
            }
            if probe.status().is_none() {
                return (probe, None);
            }
            let peers = reader.peers(&endpoint).await.inspect_err(|failure| {
                tracing::warn!(%failure, "cannot read the member's metrics, so its links to its peers are not checked");
            });
            (probe, peers.ok().map(Box::new))
        };
        let done = move |(probe, peers)| MemberMsg::Probed(pod_uid, probe, peers);
        self.tasks.run(myself, probe, done, MemberMsg::Panicked);
        every
    }
}

/// A hash of the member's own Pod, of whether each other Pod is up, and of the number of signals. A Pod that goes may take
/// the quorum with it.
fn probe_triggers(observed: &ObservedCluster, member: &Uid, signals: u64) -> u64 {
    let mut hasher = DefaultHasher::new();
    signals.hash(&mut hasher);
    for m in &observed.members {
        match m.member.uid == *member {
            true => m.pod.hash(&mut hasher),
            false => m.pod.present().map(|pod| (pod.ready, pod.deleting, pod.restarts)).hash(&mut hasher),
        }
    }
    hasher.finish()
}
