//! Why a member is not ready, for the EtcdMember's status.

use super::ReasonMessage;
use crate::{reason::Reason, situation::MemberFacts};

/// The member's problem. None for a transient one, which is not worth a write. `reason` is what its actor waits for.
pub fn member_trouble(facts: &MemberFacts, reason: Option<Reason>) -> Option<ReasonMessage> {
    if let Some(trouble) = facts.pod.present().and_then(|p| p.trouble.as_ref()) {
        return Some((trouble.reason(), trouble.message().to_owned()));
    }
    let message = match reason? {
        Reason::ForeignObject => {
            "an object with this member's name exists and does not belong to it. The operator leaves it alone. Save what it holds before you delete it: deleting a PVC destroys its data"
        }
        Reason::VolumeMissing => {
            "the member's PVC is gone. The member is replaced if the others hold a quorum"
        }
        Reason::VolumeReplaced => {
            "the member's PVC is not the volume recorded for it. The member is replaced if the others hold a quorum"
        }
        Reason::MemoryLost => {
            "the member's data was in the memory of a Pod that is gone. The member is replaced if the others hold a quorum"
        }
        Reason::Paused => "the cluster is scaled to zero. The member's data is kept",
        Reason::WaitingToJoin if facts.member.trial.is_some() => {
            "this is a trial of an edit that was rolled back. The member never joins, and the operator deletes it"
        }
        Reason::WaitingToJoin => "etcd starts when the members before this one have joined",
        Reason::RemovedFromEtcd => "etcd no longer lists this member",
        Reason::PodEnded => {
            "etcd never starts in the member's Pods. Retrying with a growing delay. See the Pod's events"
        }
        Reason::ReplacementFirst => "the member's deletion waits until a replacement is a voter",
        _ => return None,
    };
    reason.map(|reason| (reason, message.to_owned()))
}
