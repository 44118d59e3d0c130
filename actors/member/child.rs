//! The supervisor's end of a running member actor: it takes the actor's reports, and sends its inputs.

use std::sync::Arc;

use etcd_operator_core::{
    ids::Uid, memory::ClusterMemory, observed::ObservedCluster, reconcile::MemberFeed, time::Time,
};
use ractor::ActorRef;

use crate::messages::MemberMsg;

/// A message to an actor that has exited is lost. Its successor starts with an input of its own.
pub(crate) struct MemberChild {
    pub actor: ActorRef<MemberMsg>,
    pub uid: Uid,
    pub feed: MemberFeed,
}

impl MemberChild {
    pub(crate) fn new(actor: ActorRef<MemberMsg>, uid: Uid) -> Self {
        Self { actor, uid, feed: MemberFeed::default() }
    }

    /// Sends the input, if the actor has asked for it or it has changed.
    pub(crate) fn send_input(
        &mut self,
        memory: &mut ClusterMemory,
        cached: &Arc<ObservedCluster>,
        now: Time,
    ) {
        if let Some(input) = self.feed.next(&self.uid, memory, cached, now) {
            let _ = self.actor.cast(MemberMsg::Input(input));
        }
    }

    pub(crate) fn send_live_situation(
        &self,
        memory: &mut ClusterMemory,
        live: &Arc<ObservedCluster>,
        now: Time,
    ) {
        let _ = self.actor.cast(MemberMsg::Confirm(Box::new(memory.member(live, &self.uid, now))));
    }
}
