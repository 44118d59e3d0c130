//! Takes a member out of the client Service before an EtcdDefrag blocks it. Its readiness probe would take up to 21 s.
//!
//! The member keeps its voter label, so the PDB still covers it.

use std::time::Duration;

use super::defrag::{DefragAction, DefragDecision};
use crate::{
    etcd::Alarm,
    ids::{MemberName, Uid},
    situation::{ClusterSituation, MemberFacts},
    time::Time,
    view::{ObjectState, Owned, ServiceKind},
};

/// kube-proxy writes its rules once a second at most. It is also time enough for the probes that show whom a new EtcdDefrag
/// selects.
const LEAD: Duration = Duration::from_secs(2);

/// The member that the client Service should leave out.
#[derive(Debug, Clone, Default)]
pub struct Exclusion {
    member: Option<MemberName>,
    /// The EtcdDefrag that has asked for a member last.
    defrag: Option<Uid>,
    effective_at: Time,
}

impl Exclusion {
    /// Follows the decision. Returns how long its action has to wait, whether or not the Service can be changed.
    pub fn follow(&mut self, s: &ClusterSituation, next: &DefragDecision) -> Duration {
        let asked = match &next.action {
            Some(DefragAction::Defragment { member, of: Some(of), .. }) => Some((member, of)),
            _ => None,
        };
        // Nothing is asked while a status is being written.
        let member =
            asked.map(|(member, _)| member).or(self.member.as_ref().filter(|_| next.status.is_some()));
        let busy = s.members.iter().find(|m| m.defragmenting).map(|m| &m.member.name);
        let member = busy.or(member.filter(|member| s.to_defragment.contains(member)));
        let member = member.filter(|member| !s.has_alarm(Alarm::NoSpace) && others_serve(s, member)).cloned();
        let is_new = asked.is_some_and(|(_, of)| self.defrag.replace(of.clone()).as_ref() != Some(of));
        if is_new || (member.is_some() && member != self.member) {
            self.effective_at = s.now + LEAD;
        }
        self.member = member;
        asked.map_or(Duration::ZERO, |_| self.effective_at.since(s.now))
    }

    /// The member to leave out, or none, if that changes the Service. A foreign Service is left alone.
    pub fn change(&self, s: &ClusterSituation) -> Option<Option<MemberName>> {
        let state = s.objects.get(&Owned::Service(ServiceKind::Client));
        let member = self.member.as_ref().filter(|_| state == Some(&ObjectState::UpToDate));
        match &s.cluster.client_service_excludes {
            // Never from one member straight to the next: its Pods would be relabelled while the Service selects by that label.
            Some(excluded) => {
                (member != Some(excluded) && state != Some(&ObjectState::Foreign)).then_some(None)
            }
            None => member.cloned().map(Some),
        }
    }
}

/// Whether all other voters are in the Service. The exclusion ends otherwise, because it would leave out a new Pod too.
fn others_serve(s: &ClusterSituation, member: &MemberName) -> bool {
    let is_other = |m: &MemberFacts| m.member.name != *member;
    let is_endpoint = |m: &MemberFacts| m.pod.present().is_some_and(|pod| pod.is_ready_voter());
    !s.cluster.client_service_keeps_selector
        && s.is_quorum(is_other)
        && s.voters().filter(|m| is_other(m)).all(is_endpoint)
}
