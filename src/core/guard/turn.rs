//! What a guard remembers between its turns, and how it weighs what one turn has looked at.

use std::{collections::BTreeMap, time::Duration};

use super::judge::{Change, Doubt, Evidence};
use crate::{
    etcd::{Look, MemberList},
    ids::{MemberId, PeerUrl, Uid},
    running::{is_idle, weighed},
    seen::{SeenCluster, SeenMember},
    time::{Time, timeouts},
    view::{PodView, Presence},
    volume::is_volume_doomed,
};

/// A granted restart may end its Pod for this long: the asker begins within [`BEGIN`], and its call to the API server is over
/// after [`timeouts::API_CALL`].
const RESTART: Duration = Duration::from_secs(timeouts::API_CALL.as_secs() + 3);

/// How long a granted restart may be begun.
pub const BEGIN: Duration = Duration::from_secs(2);

/// What one life of a guard remembers.
#[derive(Debug, Clone)]
pub struct GuardMemory {
    /// A call whose outcome is open.
    pub doubt: Option<Doubt>,
    /// The restart that was granted last.
    pub granted: Option<Grant>,
    began: Time,
}

/// A restart that was granted: the member counts as not serving while its Pod may still end by it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    member: MemberId,
    pod: Uid,
    until: Time,
}

/// What one turn has looked at.
#[derive(Debug)]
pub struct Turn<'a> {
    /// When it began, before the list was asked for. See [`Evidence::now`].
    pub began: Time,
    /// The list, read linearizably in this turn.
    pub list: &'a MemberList,
    /// See [`Evidence::looks`].
    pub looks: &'a BTreeMap<MemberId, Look>,
    /// See [`Evidence::second_look`].
    pub second_look: Option<&'a Look>,
}

impl GuardMemory {
    /// A guard that begins now. `fresh` if nothing can be in flight from a previous operator process: the cluster has
    /// no recorded ID yet, and without one no guard makes any call.
    pub fn new(now: Time, fresh: bool) -> Self {
        Self { doubt: (!fresh).then(|| Doubt::former_life(now)), granted: None, began: now }
    }

    /// Whether a restart that a previous operator process granted may still end a Pod. Nothing is judged meanwhile.
    pub fn waits_for_a_former_restart(&self, seen: &SeenCluster, now: Time) -> bool {
        let permitted = seen.members.iter().any(|m| m.member.permit.is_some());
        permitted && self.doubt.is_some() && now.since(self.began) < RESTART
    }

    /// Everything that [`super::judge`] needs about `change` in this turn.
    pub fn evidence<'a>(&'a self, change: &Change, turn: &Turn<'a>, seen: &SeenCluster) -> Evidence<'a> {
        Evidence {
            now: turn.began,
            cluster_id: seen.cluster.present().and_then(|cluster| cluster.recorded.cluster_id),
            list: turn.list,
            looks: turn.looks,
            second_look: turn.second_look,
            doomed: is_doomed(change.peer_url(), seen),
            restarting: self.restarting(seen, turn.began),
            doubt: self.doubt.as_ref(),
        }
    }

    /// A defragmentation begins. It has the cluster for itself until it ends, for no longer than its call may take.
    pub fn defragments(&mut self, change: Change, now: Time) {
        self.doubt = Some(Doubt { change: Some(change), until: now + timeouts::DEFRAGMENT });
    }

    /// The defragmentation has ended. Without a clear answer its member may still be at it. It serves nothing then, which
    /// holds off every change that needs it; a call that is still on its way arrives before the doubt ends.
    pub fn defragmented(&mut self, in_doubt: bool, now: Time) {
        self.doubt = in_doubt.then(|| Doubt::former_life(now));
    }

    /// The asker may end this Pod, now.
    pub fn grant(&mut self, member: MemberId, pod: Uid, now: Time) {
        self.granted = Some(Grant { member, pod, until: now + RESTART });
    }

    /// The member whose restart was granted, if its Pod could still end by that when the turn began. What the turn has seen
    /// of it may be as old.
    fn restarting(&self, seen: &SeenCluster, began: Time) -> Option<MemberId> {
        let grant = self.granted.as_ref()?;
        let there = seen.members.iter().any(|m| m.pod.present().is_some_and(|pod| pod.uid == grant.pod));
        (there && began < grant.until).then_some(grant.member)
    }
}

/// Whether the data of the member at this peer URL is lost or about to be, as far as the stores show.
fn is_doomed(peer_url: &PeerUrl, seen: &SeenCluster) -> bool {
    let doomed = |m: &SeenMember| {
        let pod_goes = m.pod.present().is_none_or(|pod| pod.deleting || pod.ended);
        if m.member.memory { pod_goes } else { is_volume_doomed(&m.pvc, &m.member.recorded) }
    };
    seen.members.iter().find(|m| m.member.peer_url.meets(peer_url)).is_some_and(doomed)
}

/// What is known of the listed member `id` after its process was asked: `answer` is none if there was no member to ask.
pub fn weigh(id: MemberId, answer: Option<Look>, pod: &Presence<PodView>, now: Time) -> Look {
    // Another member at this address says nothing about the one that was meant.
    let itself = |look: &Look| look.status().is_none_or(|status| status.member_id == id);
    match (pod, answer.filter(itself)) {
        // A process without a Pod needs no question.
        _ if is_idle(pod) => Look::Silent { at: now },
        (Presence::Present(pod), Some(look)) => weighed(look, pod),
        _ => Look::Unknown { since: now },
    }
}

/// The order in which questions are judged: who is dead makes room first, then who is on the way
/// becomes a voter, then a new member joins, then a healthy one leaves.
pub fn rank(change: &Change, looks: &BTreeMap<MemberId, Look>, list: &MemberList) -> u8 {
    match change {
        Change::Remove { peer_url, .. } => {
            let dead = list.at(peer_url).and_then(|m| looks.get(&m.id)).is_none_or(Look::is_silent);
            if dead { 0 } else { 3 }
        }
        Change::Promote { .. } => 1,
        Change::Add { .. } | Change::Update { .. } => 2,
        Change::Restart { .. } => 3,
        Change::Defragment { .. } => 4,
    }
}
