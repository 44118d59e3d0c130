//! Where the expansion of the members' volumes stands. [`super::plan`] starts it, one volume at a time.

use std::time::Duration;

use crate::{
    action::{ClusterAction, ClusterDecision, Part},
    reason::Reason,
    situation::{ClusterSituation, MemberFacts},
    spec::Blueprint,
};

/// Whether the member's volume is to grow.
pub(super) fn is_smaller(target: &Blueprint, m: &MemberFacts) -> bool {
    !m.member.memory && m.member.blueprint.size < target.size
}

/// Whether the member's volume is being expanded.
pub(super) fn is_growing(m: &MemberFacts) -> bool {
    let wants = m.member.blueprint.size;
    m.pvc.present().is_some_and(|pvc| pvc.ours && pvc.capacity.is_some() && pvc.capacity < wants)
        && !m.member.memory
}

/// Whether the target waits for an expansion that is under way. A refused one is for Degraded to report.
pub(crate) fn is_under_way(s: &ClusterSituation) -> bool {
    s.staying().any(|m| is_growing(m) && m.cannot_grow.is_none() && !m.member.dormant)
}

/// Whether the cluster's present step belongs to an expansion: a larger size, or a restart so that a file system grows.
pub(crate) fn is_step(s: &ClusterSituation, next: &ClusterDecision) -> bool {
    let permit = match next {
        ClusterDecision::Act(ClusterAction::UpdateMember { part: Part::Size, .. }) => return true,
        ClusterDecision::Act(ClusterAction::UpdateMember { permit, .. }) => permit.as_ref(),
        _ => s.restarting().and_then(|m| m.member.permit.as_ref()),
    };
    permit.is_some_and(|permit| permit.reason == Reason::VolumeGrows)
}

/// Which volume is being expanded.
pub(crate) fn message(s: &ClusterSituation) -> Option<String> {
    let m = s.staying().find(|m| is_growing(m))?;
    let needs_pod = !s.cluster.is_rolling_update && m.pvc.present()?.resize_pending.is_some();
    let advice = if needs_pod {
        "With OnDelete, delete its Pod if that lasts"
    } else {
        "See its events. If it cannot grow, delete its EtcdMember, and the volume is replaced"
    };
    Some(format!("PVC data-{} has not grown yet. Volumes grow one at a time. {advice}", m.member.name))
}

/// Drivers that resize online briefly report the resize as pending. After this long the resize needs a new Pod. The kubelet
/// checks its volumes every few seconds.
const ONLINE_RESIZE_TIMEOUT: Duration = Duration::from_secs(120);

/// Whether the volume was expanded and its file system needs a new Pod to follow.
pub(super) fn wants_restart(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let since = m.pvc.present().filter(|pvc| pvc.ours).and_then(|pvc| pvc.resize_pending);
    since.is_some_and(|since| {
        s.now.since(since) >= ONLINE_RESIZE_TIMEOUT && m.pod.present().is_some_and(|pod| pod.created < since)
    })
}
