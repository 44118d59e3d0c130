//! What a guard remembers between reconciles, and how it turns its observations into evidence.

use std::{collections::BTreeMap, time::Duration};

use super::judge::{AmbiguousCall, Change, Evidence};
use crate::{
    backoff::Backoff,
    disk,
    etcd::{MemberList, Probe},
    ids::{MemberId, MemberName, PeerUrl, Uid},
    observed::{ObservedCluster, ObservedMember},
    running::{is_idle, weighed},
    time::{Time, timeouts},
    view::{PodView, Presence},
    volume::is_volume_doomed,
};

/// How long a grant is valid: the restart must begin within this time.
pub const GRANT_TTL: Duration = Duration::from_secs(2);

/// How long a change has to use the leadership transfer that was made for it. Its requester asks again at once.
const TURN: Duration = Duration::from_secs(5);

/// The state of one guard. It is lost when the guard restarts.
#[derive(Debug, Clone)]
pub struct GuardMemory {
    /// A call that may still be applied.
    pub ambiguous_call: Option<AmbiguousCall>,
    /// The restart that was granted last.
    pub granted: Option<Grant>,
    /// The members on unschedulable nodes.
    pub unschedulable: Vec<Uid>,
    /// See [`crate::situation::ClusterSituation::slow_writes`].
    pub slow_writes: bool,
    transfers: Backoff,
    transfer_not_before: Time,
    /// The member from which leadership was transferred last, and when.
    transferred: Option<(PeerUrl, Time)>,
    began: Time,
}

/// A granted restart. The member counts as not serving as long as the grant may still delete its Pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    member: MemberId,
    pod: Uid,
    at: Time,
}

/// What one reconcile of the guard has read from etcd.
#[derive(Debug)]
pub struct Observation<'a> {
    /// When the reconcile began, before the list was requested. See [`Evidence::now`].
    pub began: Time,
    /// The member list, read linearizably in this reconcile.
    pub list: &'a MemberList,
    /// See [`Evidence::probes`].
    pub probes: &'a BTreeMap<MemberId, Probe>,
    /// See [`Evidence::second_probe`].
    pub second_probe: Option<&'a Probe>,
}

impl GuardMemory {
    /// The state of a guard that starts now. `fresh` means that no call of a previous operator process can be in flight: the
    /// cluster has no recorded ID yet, and without one no guard makes a call.
    pub fn new(now: Time, fresh: bool) -> Self {
        let ambiguous_call = (!fresh).then(|| AmbiguousCall::of_previous_process(now));
        let transfers = Backoff::new(Duration::from_secs(1), Duration::from_secs(120));
        Self {
            ambiguous_call,
            granted: None,
            unschedulable: Vec::new(),
            slow_writes: false,
            transfers,
            transfer_not_before: Time(0),
            transferred: None,
            began: now,
        }
    }

    /// How long a granted restart may still delete its Pod: the requester begins within [`GRANT_TTL`], and then makes one call to
    /// the API server.
    fn restart_time(&self) -> Duration {
        GRANT_TTL + timeouts::write(self.slow_writes) + Duration::from_secs(1)
    }

    /// Whether a restart that a previous operator process granted may still delete a Pod. Nothing is judged meanwhile.
    pub fn waits_for_previous_restart(&self, cached: &ObservedCluster, now: Time) -> bool {
        let shuts_down =
            |m: &ObservedMember| !m.member.stays() && m.pod.present().is_some_and(|pod| pod.ready);
        let permitted = cached.members.iter().any(|m| m.member.permit.is_some() || shuts_down(m));
        permitted && self.ambiguous_call.is_some() && now.since(self.began) < self.restart_time()
    }

    /// The evidence that [`super::judge`] needs for `change`.
    pub fn evidence<'a>(
        &'a self,
        change: &Change,
        etcd: &Observation<'a>,
        cached: &ObservedCluster,
    ) -> Evidence<'a> {
        let affected = cached.members.iter().find(|m| m.member.peer_url.meets(change.peer_url()));
        let stability = |m: &ObservedMember| {
            let stability = m.member.stability(&m.pod, self.unschedulable.contains(&m.member.uid));
            Some((etcd.list.at(&m.member.peer_url)?.id, stability))
        };
        Evidence {
            now: etcd.began,
            cluster_id: cached.cluster.present().and_then(|cluster| cluster.recorded.cluster_id),
            list: etcd.list,
            probes: etcd.probes,
            second_probe: etcd.second_probe,
            loses_data: affected.is_some_and(is_doomed),
            has_room: cached.members.iter().all(|m| has_room(m, etcd)),
            broken_links: broken_links(cached),
            restarting: self.restarting(cached, etcd.began),
            ambiguous_call: self.ambiguous_call.as_ref(),
            transfer_not_before: self.transfer_not_before,
            stability: cached.members.iter().filter_map(stability).collect(),
            transferred_for_other: self
                .transferred
                .as_ref()
                .is_some_and(|(from, at)| !from.meets(change.peer_url()) && etcd.began < *at + TURN),
        }
    }

    /// Records that leadership is transferred for this change.
    pub fn transfers_for(&mut self, change: &Change, now: Time) {
        self.transferred = Some((change.peer_url().clone(), now));
    }

    /// Records a leadership transfer that etcd did not confirm, which delays the next.
    pub fn transfer_failed(&mut self, now: Time) {
        self.transfer_not_before = now + self.transfers.failed(now);
    }

    /// Records the start of a defragmentation. It blocks all other changes until it finishes or times out.
    pub fn defragments(&mut self, change: Change, now: Time) {
        self.ambiguous_call = Some(AmbiguousCall { change: Some(change), until: now + timeouts::DEFRAGMENT });
    }

    /// Records the end of a defragmentation. After an ambiguous result the member may still be defragmenting. It does not
    /// serve then, which blocks every change that needs it. A request that is still in flight arrives before the ambiguous
    /// call expires.
    pub fn defragmented(&mut self, ambiguous: bool, now: Time) {
        self.ambiguous_call = ambiguous.then(|| AmbiguousCall::of_previous_process(now));
    }

    /// Records that the requester may delete this Pod now.
    pub fn grant(&mut self, member: MemberId, pod: Uid, now: Time) {
        self.granted = Some(Grant { member, pod, at: now });
    }

    /// The member whose restart was granted, if the grant could still delete its Pod when the reconcile began. The member's
    /// probe may be that old.
    fn restarting(&self, cached: &ObservedCluster, began: Time) -> Option<MemberId> {
        let grant = self.granted.as_ref()?;
        let there = cached.members.iter().any(|m| m.pod.present().is_some_and(|pod| pod.uid == grant.pod));
        (there && began < grant.at + self.restart_time()).then_some(grant.member)
    }
}

fn has_room(m: &ObservedMember, etcd: &Observation<'_>) -> bool {
    let probe = m.member.recorded.member_id.and_then(|id| etcd.probes.get(&id));
    let status = probe.filter(|probe| probe.serves()).and_then(Probe::status);
    status.is_none_or(|status| status.db_size <= disk::room(m.member.quota_in(&m.pod)))
}

/// Whether the member's data is lost or about to be, according to the cache.
fn is_doomed(m: &ObservedMember) -> bool {
    let pod_goes = m.pod.present().is_none_or(|pod| pod.deleting || pod.ended);
    if m.member.memory { pod_goes } else { is_volume_doomed(&m.pvc, &m.member.recorded) }
}

fn broken_links(cached: &ObservedCluster) -> Vec<(MemberId, MemberId)> {
    let id =
        |name: &MemberName| cached.members.iter().find(|m| m.member.name == *name)?.member.recorded.member_id;
    let links = cached.cluster.present().into_iter().flat_map(|cluster| &cluster.recorded.broken_links);
    links.filter_map(|link| id(&link.from).zip(id(&link.to))).collect()
}

/// The probe of the listed member `id`, weighed against its Pod. `answer` is None if there was no endpoint to probe.
pub fn weigh(id: MemberId, answer: Option<Probe>, pod: &Presence<PodView>, now: Time) -> Probe {
    // An answer from another member at this address does not count.
    let itself = |probe: &Probe| probe.status().is_none_or(|status| status.member_id == id);
    match (pod, answer.filter(itself)) {
        // Without a running Pod, no probe is needed.
        _ if is_idle(pod) => Probe::Silent { at: now },
        (Presence::Present(pod), Some(probe)) => weighed(probe, pod),
        _ => Probe::Unknown { since: now },
    }
}

/// The priority of a request, lowest first: remove a dead member or move the leader, promote a learner, add or update a member, remove or
/// restart a healthy member, defragment.
pub fn rank(change: &Change, probes: &BTreeMap<MemberId, Probe>, list: &MemberList) -> u8 {
    match change {
        Change::Remove { peer_url, .. } => {
            let dead = list.at(peer_url).and_then(|m| probes.get(&m.id)).is_none_or(Probe::is_cut_off);
            if dead { 0 } else { 3 }
        }
        Change::MoveLeader { .. } => 0,
        Change::Promote { .. } => 1,
        Change::Add { .. } | Change::Update { .. } => 2,
        Change::Restart { .. } => 3,
        Change::Defragment { .. } => 4,
    }
}
