//! Creates and repairs the objects that a cluster owns, other than its members and its PDB. The headless Service gives every
//! member its DNS name, and the client Service routes to voters.

use crate::{
    action::{ClusterAction, ClusterDecision, Wait, act, unless_held},
    reason::Reason,
    situation::{ClusterSituation, MemberFacts},
    view::{ObjectState, Owned, Presence, ServiceKind},
};

pub(crate) fn decide(s: &ClusterSituation) -> Option<ClusterDecision> {
    Owned::OF_CLUSTER.iter().find_map(|object| one(s, *object))
}

/// No member depends on `spec.clientService`, so a setting that the API server refuses blocks nothing.
pub(crate) fn configure_service(s: &ClusterSituation) -> Option<ClusterDecision> {
    (s.cluster.client_service_differs && !s.cluster.paused)
        .then(|| unless_held(s, ClusterAction::ConfigureService))
        .flatten()
}

fn one(s: &ClusterSituation, object: Owned) -> Option<ClusterDecision> {
    match s.objects.get(&object).copied().unwrap_or(ObjectState::Unknown) {
        ObjectState::Unknown => Some(ClusterDecision::Wait(Wait::NotKnownYet)),
        ObjectState::Absent => Some(act(ClusterAction::Create(object))),
        // The repaired selector would drop those voters.
        ObjectState::Drifted if object == Owned::Service(ServiceKind::Client) && is_voter_unlabelled(s) => {
            None
        }
        ObjectState::Drifted => Some(act(ClusterAction::Repair(object))),
        // A foreign headless Service would give the members wrong DNS names or none. Any other foreign object harms no
        // running member, so it is only reported.
        ObjectState::Foreign if object == Owned::Service(ServiceKind::Headless) && s.members.is_empty() => {
            Some(ClusterDecision::Wait(Wait::Other(Reason::ForeignObject)))
        }
        ObjectState::Closed
        | ObjectState::Foreign
        | ObjectState::NotInstalled
        | ObjectState::SecretTaken
        | ObjectState::UpToDate => None,
    }
}

/// Whether a Ready voter lacks the label that the client Service selects by, as in a cluster that was just taken over.
fn is_voter_unlabelled(s: &ClusterSituation) -> bool {
    let serves_unlabelled =
        |m: &MemberFacts| m.pod.present().is_some_and(|pod| pod.ready && !pod.voter_label);
    // Before the cluster ID is recorded no client may be served.
    s.is_formed() && s.members.iter().any(|m| s.is_voter(m) && serves_unlabelled(m))
}

/// Whether the client Service exists and selects a Ready Pod. What has not been read yet counts as present, so that Ready does
/// not change when the operator restarts.
pub(crate) fn has_endpoint(s: &ClusterSituation) -> bool {
    let service = s.objects.get(&Owned::Service(ServiceKind::Client));
    // A Service that is not repaired yet still has the selector of the previous operator.
    let has_other_selector = service == Some(&ObjectState::Drifted);
    let is_endpoint = |m: &MemberFacts| match &m.pod {
        Presence::Present(pod) => pod.ready && !pod.deleting && (pod.voter_label || has_other_selector),
        Presence::Unknown => true,
        Presence::Absent => false,
    };
    let is_selected = |m: &&MemberFacts| s.cluster.client_service_excludes.as_ref() != Some(&m.member.name);
    service != Some(&ObjectState::Absent) && s.members.iter().filter(is_selected).any(is_endpoint)
}

/// The cluster is not settled until the client Service selects every voter.
pub(crate) fn wait_for_voter_label(s: &ClusterSituation) -> Option<ClusterDecision> {
    s.staying().any(lacks_voter_label).then_some(ClusterDecision::Wait(Wait::InProgress))
}

fn lacks_voter_label(m: &MemberFacts) -> bool {
    m.pod.present().is_some_and(|pod| !pod.voter_label)
}

/// Whether a voter serves and its member actor is about to label it. A status written now would be outdated a moment later.
pub fn voter_label_pending(s: &ClusterSituation) -> bool {
    let pending =
        |m: &MemberFacts| s.is_voter(m) && m.probe.serves() && m.member.stays() && lacks_voter_label(m);
    s.is_formed() && s.members.iter().any(pending)
}
