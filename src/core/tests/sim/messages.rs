//! The messages between the supervisor and its children. Each mailbox keeps its order, and any message may lag.

use std::sync::Arc;

use etcd_operator_core::{
    guard::GuardReport,
    ids::Uid,
    observed::ObservedCluster,
    reconcile::{MemberInput, MemberReport},
    situation::MemberSituation,
};

use super::{actors::Operator, kube::M, world::World};

/// A message to the supervisor. A member's has the UID of its sender.
#[derive(Clone, Debug)]
pub(crate) enum Report {
    Guard(GuardReport),
    Member(M, Uid, Box<MemberReport>),
    MemberRead(M, Uid, Arc<ObservedCluster>),
}

/// A message to a member's actor, with the objects that it was built from, for the planted faults.
#[derive(Clone, Debug)]
pub(crate) enum ToMember {
    Input(Box<MemberInput>, Arc<ObservedCluster>),
    Confirm(Box<Option<MemberSituation>>, Arc<ObservedCluster>),
}

impl World {
    /// Whether a message is handled before anything else happens.
    pub(crate) fn is_prompt(&mut self) -> bool {
        self.fair || self.lag.percent(80)
    }
}

impl Operator {
    /// Sends a message to the supervisor. Returns whether the supervisor has learned anything by now.
    pub(crate) fn send(&mut self, w: &mut World, report: Report) -> bool {
        self.mailbox.push_back(report);
        self.receive(w)
    }

    /// The supervisor handles its messages, up to one that lags. Returns whether the guard had news.
    pub(crate) fn receive(&mut self, w: &mut World) -> bool {
        let mut has_news = false;
        while let Some(report) = self.mailbox.pop_front_if(|_| w.is_prompt()) {
            match report {
                Report::Guard(report) => has_news |= self.memory.on_guard_report(report),
                Report::Member(m, uid, report) => {
                    let Some(actor) = self.actors.get_mut(&m).filter(|it| it.uid == uid) else { continue };
                    actor.feed.on_report(*report, &uid, &mut self.memory);
                }
                Report::MemberRead(m, uid, live) => {
                    let Some(actor) = self.actors.get_mut(&m).filter(|it| it.uid == uid) else { continue };
                    let situation = Box::new(self.memory.member(&live, &uid, w.now));
                    actor.mailbox.push_back(ToMember::Confirm(situation, live));
                }
            }
        }
        has_news
    }

    /// Whether this member has read its objects from the API server, and has yet to act on them.
    pub(crate) fn is_confirming(&self, m: M) -> bool {
        let mut inbox = self.actors.get(&m).into_iter().flat_map(|actor| &actor.mailbox);
        self.mailbox.iter().any(|report| matches!(report, Report::MemberRead(of, ..) if *of == m))
            || inbox.any(|message| matches!(message, ToMember::Confirm(..)))
    }

    /// Sends this member its input, if it has asked for it or it has changed.
    pub(crate) fn send_input(&mut self, w: &World, m: M) {
        let seen = self.seen();
        let Some(actor) = self.actors.get_mut(&m) else { return };
        let input = actor.feed.next(&actor.uid, &mut self.memory, &seen, w.now);
        actor.mailbox.extend(input.map(|input| ToMember::Input(input, seen)));
    }
}
