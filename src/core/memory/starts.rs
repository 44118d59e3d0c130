//! Follows a member's Pods, to learn which were given up and whether etcd has crashed in them.

use std::{
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    time::Duration,
};

use crate::{
    ids::Uid, observed::ObservedMember, running::STUCK, starts::Starts, time::Time, view::PodFailure,
};

/// With so many Pods given up, the next one gets over four hours, or else `pendingTimeoutSeconds`.
const MOST_GIVEN_UP: usize = 4;
/// From the verdict on a Pod until its deletion is seen. Progress in this time comes too late to save the Pod.
const REPLACEMENT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Default)]
pub(super) struct StartsWatch {
    pub seen: Starts,
    /// The Pod that was observed last.
    pod: Option<WatchedPod>,
    /// See [`Starts::setup`].
    last_setup: Duration,
    serving_since: Option<Time>,
    /// A hash of the member's revision.
    revision: Option<u64>,
}

#[derive(Debug, Clone)]
struct WatchedPod {
    uid: Uid,
    made_from: u64,
    restarts: u32,
    has_ip: bool,
    /// How long it has waited, while it has an IP, shows no failure and etcd has not started.
    pull: Option<Duration>,
    /// Since when it has been seen without a node.
    unscheduled_since: Option<Time>,
    /// The hash of its revision, if it was seen with its member's spec. A new quota does not change that.
    revision: Option<u64>,
    /// When its present stage began, if it has a node and shows no failure.
    quiet_since: Option<Time>,
    /// When it was last known to have been in such a stage for a minute.
    hung: Option<Time>,
}

impl StartsWatch {
    /// Takes over the crash of a member that is gone. It counts if this member has the same settings.
    pub(super) fn inherit(&mut self, gone: &Self) {
        if self.revision == gone.revision && self.seen.crashed < gone.seen.crashed {
            (self.seen.crashed, self.seen.ran_out_of_memory) =
                (gone.seen.crashed, gone.seen.ran_out_of_memory);
        }
    }

    /// `stalled_since` is the time of the Pod's last progress.
    pub(super) fn observe(
        &mut self,
        observed: &ObservedMember,
        stalled_since: Option<Time>,
        serves: bool,
        is_outage: bool,
        now: Time,
    ) {
        let (member, pod) = (&observed.member, observed.pod.present().filter(|pod| !pod.deleting));
        let last = self.pod.take();
        let quiet_for =
            last.as_ref().and_then(|last| last.quiet_since).map_or(Duration::ZERO, |at| now.since(at));
        let hung = if quiet_for >= STUCK { Some(now) } else { last.as_ref().and_then(|last| last.hung) };
        let edited = member.pod_generation.max(member.metadata_generation);
        // Without a permit, the operator has not ended the Pod.
        let is_outdated =
            member.permit.is_some() && last.as_ref().is_some_and(|last| last.made_from < edited);
        let same = last.filter(|last| pod.is_some_and(|pod| pod.uid == last.uid));
        // etcd with too little memory serves for a moment.
        if self.serving_since.is_some_and(|since| now.since(since) >= STUCK) {
            (self.seen.given_up, self.seen.pull) = (Vec::new(), Duration::ZERO);
        }
        self.serving_since = serves.then(|| self.serving_since.unwrap_or(now));
        if is_outage
            && is_outdated
            && same.is_none()
            && hung.is_some_and(|at| now.since(at) <= REPLACEMENT)
            && self.seen.given_up.len() < MOST_GIVEN_UP
        {
            self.seen.given_up.push(now);
            self.seen.ever_given_up = self.seen.ever_given_up.saturating_add(1);
        }
        let revision = BuildHasherDefault::<DefaultHasher>::new().hash_one(member.blueprint.reversible());
        if self.revision.replace(revision).is_some_and(|before| before != revision) {
            (self.seen.revised, self.seen.crashed, self.seen.ran_out_of_memory) = (Some(now), None, false);
        }
        let Some(pod) = pod else { return };
        // A new member exits until its peers know it, and a leaving one once it is removed. A crash before this process began
        // counts as one that has just happened.
        let has_crashed = pod.restarts > same.as_ref().map_or(0, |last| last.restarts);
        let is_out_of_memory = pod.trouble == Some(PodFailure::OutOfMemory);
        let counts = (member.had_data() && member.stays()) || is_out_of_memory;
        let has_spec = pod.made_from >= member.pod_generation || pod.matches_spec;
        let of_pod = has_spec.then_some(revision).or_else(|| same.as_ref()?.revision);
        if has_crashed && counts && of_pod == Some(revision) {
            self.seen.crashed = Some(now);
            self.seen.ran_out_of_memory |= is_out_of_memory;
        }
        let unscheduled_since = same.as_ref().and_then(|last| last.unscheduled_since);
        if pod.node.is_some() && (same.is_none() || unscheduled_since.is_some()) {
            self.seen.node_wait = unscheduled_since.map_or(Duration::ZERO, |since| now.since(since));
        }
        // etcd may answer before the Pod's status shows its start, so the longest wait counts.
        let pull = same.as_ref().and_then(|last| Some(last.pull?.max(quiet_for)));
        let has_pulled = pod.is_blocked() || pod.has_run() || pod.restarts > 0;
        self.seen.pull = pull.filter(|_| has_pulled).unwrap_or(self.seen.pull);
        let hung = hung.filter(|_| same.is_some());
        let quiet_since = stalled_since.filter(|_| !pod.is_blocked());
        if pod.ip.is_some() && !same.as_ref().is_some_and(|last| last.has_ip) {
            let setup = same.map_or(Duration::ZERO, |_| quiet_for);
            (self.seen.setup, self.last_setup) = (setup.min(self.last_setup), setup);
        }
        self.pod = Some(WatchedPod {
            uid: pod.uid.clone(),
            made_from: pod.made_from,
            restarts: pod.restarts,
            has_ip: pod.ip.is_some(),
            pull: (pod.ip.is_some() && !has_pulled).then(|| pull.unwrap_or_default()),
            unscheduled_since: pod.node.is_none().then(|| unscheduled_since.unwrap_or(now)),
            revision: of_pod,
            quiet_since,
            hung,
        });
    }
}
