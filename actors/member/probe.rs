//! When a member is probed.

use std::time::Duration;

use etcd_operator_core::{
    ids::Uid,
    reconcile::{MemberInput, earliest},
    time::Time,
};
use etcd_operator_etcd::MemberReader;
use ractor::ActorRef;
use tokio::time::{Instant, sleep};

use crate::{messages::MemberMsg, tasks::Tasks};

/// More frequent probes would show nothing new.
pub(super) const MIN_PROBE_INTERVAL: Duration = Duration::from_millis(200);

/// The first probe of a joining member waits this long for etcd to listen. The kubelet reports a start up to a second late.
const START_WAIT: Duration = Duration::from_secs(2);
const START_POLL: Duration = Duration::from_millis(100);

/// The last probe that was started.
struct LastProbe {
    pod: Uid,
    /// See [`MemberInput::probe_triggers`].
    triggers: u64,
    at: Time,
}

/// Probes one member, one probe at a time.
#[derive(Default)]
pub(super) struct Prober {
    last: Option<LastProbe>,
    /// The number of signals when the running probe began, and its task.
    running: Option<(u64, Tasks)>,
}

impl Prober {
    /// Makes the next probe due, to see the member's state after a change.
    pub(super) fn probe_at_once(&mut self) {
        self.last = None;
    }

    /// Ends the running probe. Returns the number of signals when it began.
    pub(super) fn on_ended(&mut self) -> u64 {
        self.running.take().map_or(0, |(signals, _)| signals)
    }

    /// Probes the member if the last probe is older than `every`, or if one of its triggers has changed. Returns the delay
    /// until the next probe. None if a message comes first: the running probe's result, or an input with an endpoint.
    pub(super) fn step(
        &mut self,
        reader: &MemberReader,
        myself: &ActorRef<MemberMsg>,
        input: &MemberInput,
        every: Duration,
    ) -> Option<Duration> {
        let (facts, now, triggers) = (&input.situation.facts, input.situation.now, input.probe_triggers);
        let (endpoint, pod) =
            input.endpoint.as_ref().zip(facts.pod.present()).filter(|_| self.running.is_none())?;
        if let Some(last) = self.last.as_ref().filter(|last| last.pod == pod.uid) {
            let every = if last.triggers == triggers { every } else { MIN_PROBE_INTERVAL };
            if now.since(last.at) < earliest(every).max(MIN_PROBE_INTERVAL) {
                return Some(every);
            }
        }
        let is_joining = self.last.is_none() && !facts.member.had_data() && !pod.has_run();
        let wait_until = Instant::now() + if is_joining { START_WAIT } else { Duration::ZERO };
        self.last = Some(LastProbe { pod: pod.uid.clone(), triggers, at: now });
        let (reader, endpoint, pod_uid) = (reader.clone(), endpoint.clone(), pod.uid.clone());
        let is_awaited = input.situation.awaited;
        let probe = async move {
            let mut probe = reader.probe(&endpoint).await;
            while probe.is_silent() && Instant::now() < wait_until {
                sleep(START_POLL).await;
                probe = reader.probe(&endpoint).await;
            }
            // No link to a learner matters, unless a rollout tries its certificates.
            if probe.status().is_none_or(|status| status.is_learner && !is_awaited) {
                return (probe, None);
            }
            let peers = reader.peers(&endpoint).await.inspect_err(|failure| {
                tracing::warn!(%failure, "cannot read the member's metrics, so its links to its peers are not checked");
            });
            (probe, peers.ok().map(Box::new))
        };
        let done = move |(probe, peers)| MemberMsg::Probed(pod_uid, probe, peers);
        let (_, task) = self.running.insert((input.signals, Tasks::default()));
        task.run(myself, probe, done, MemberMsg::Panicked);
        None
    }
}
