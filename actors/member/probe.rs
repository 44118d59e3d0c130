//! When a member is probed, and who learns of the result.

use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    time::Duration,
};

use etcd_operator_core::{
    endpoint::endpoint, etcd::Probe, ids::Uid, links::PeerMetrics, observed::ObservedCluster,
    situation::MemberSituation, time::Time,
};
use ractor::ActorRef;
use tokio::time::{Instant, sleep};

use super::MemberArgs;
use crate::{
    clock::Clock,
    messages::{MemberMsg, SupervisorMsg},
    tasks::Tasks,
};

/// More frequent probes would show nothing new.
pub(super) const MIN_PROBE_INTERVAL: Duration = Duration::from_millis(200);

/// The first probe of a joining member waits this long for etcd to listen. The kubelet reports a start up to a second late.
const START_WAIT: Duration = Duration::from_secs(2);
const START_POLL: Duration = Duration::from_millis(40);

/// The last probe that was started.
struct LastProbe {
    pod: Uid,
    /// A hash of what calls for a new probe when it changes: see [`probe_triggers`].
    triggers: u64,
    at: Time,
}

/// Probes one member, one probe at a time.
#[derive(Default)]
pub(super) struct Prober {
    last: Option<LastProbe>,
    /// The number of signals when the running probe began, and its task.
    running: Option<(u64, Tasks)>,
    /// See [`MemberSituation::awaited`].
    is_awaited: bool,
}

impl Prober {
    /// Makes the next probe due, to see the member's state after a change.
    pub(super) fn probe_at_once(&mut self) {
        self.last = None;
    }

    /// Records a probe. Returns whether it differs from the last one.
    pub(super) fn on_probed(
        &mut self,
        MemberArgs { context, shared, supervisor, .. }: &MemberArgs,
        pod_uid: Uid,
        probe: Probe,
        peers: Option<Box<PeerMetrics>>,
    ) -> bool {
        let signals = self.running.take().map_or(0, |(signals, _)| signals);
        let (differs, has_news) = shared.with(|memory| {
            let differs = memory.probed(pod_uid.clone(), probe);
            let was_awaited = memory.probed_after(signals);
            let now = context.clock.now();
            (differs, peers.is_some_and(|peers| memory.read_peers(pod_uid, &peers, now)) || was_awaited)
        });
        // A decision that waits may depend on the age of an unchanged result.
        if differs || has_news || self.is_awaited {
            supervisor.wake();
        }
        differs
    }

    /// Probes the member if the last probe is older than `every`, or if one of its triggers has changed. Returns the requeue
    /// delay.
    pub(super) fn step(
        &mut self,
        args: &MemberArgs,
        myself: &ActorRef<MemberMsg>,
        observed: &ObservedCluster,
        s: &MemberSituation,
        every: Duration,
    ) -> Duration {
        let (uid, now) = (&args.key.uid, s.now);
        self.is_awaited = s.awaited;
        let Some(mine) = observed.members.iter().find(|m| m.member.uid == *uid) else { return every };
        let cluster_id = observed.cluster.present().and_then(|cluster| cluster.recorded.cluster_id);
        let (Some(endpoint), Some(pod)) = (endpoint(mine, cluster_id), mine.pod.present()) else {
            return every;
        };
        if self.running.is_some() {
            return every;
        }
        let signals = args.shared.with(|memory| memory.signals());
        let triggers = probe_triggers(observed, uid, signals);
        if let Some(last) = self.last.as_ref().filter(|last| last.pod == pod.uid) {
            let every = if last.triggers == triggers { every } else { MIN_PROBE_INTERVAL };
            if now.since(last.at) < Clock::earliest(every).max(MIN_PROBE_INTERVAL) {
                return every;
            }
        }
        let is_joining = self.last.is_none() && !mine.member.had_data() && !pod.has_run();
        let wait_until = Instant::now() + if is_joining { START_WAIT } else { Duration::ZERO };
        self.last = Some(LastProbe { pod: pod.uid.clone(), triggers, at: now });
        let (reader, pod_uid) = (args.reader.clone(), pod.uid.clone());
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
        let (_, task) = self.running.insert((signals, Tasks::default()));
        task.run(myself, probe, done, MemberMsg::Panicked);
        every
    }
}

/// Records the metrics that the supervisor has read while the cluster is idle. A change ends that state.
pub(super) fn on_peers(args: &MemberArgs, pod_uid: Uid, peers: &PeerMetrics) {
    if args.shared.with(|memory| memory.read_peers(pod_uid, peers, args.context.clock.now())) {
        let _ = args.supervisor.actor().cast(SupervisorMsg::Signal);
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
