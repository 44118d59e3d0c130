//! How far the members are with the spec.

use std::collections::BTreeSet;

use crate::{
    evidence::revoked,
    evidence::volume_drift::is_to_be_replaced,
    running::{has_outdated_pod, has_settings},
    situation::{ClusterSituation, MemberFacts},
    topics::rollout::drift::is_restart_requested,
    version::EtcdVersion,
};

/// The versions that the voters have last reported, the oldest first.
pub fn running_versions(s: &ClusterSituation) -> Vec<EtcdVersion> {
    let version = |m: &MemberFacts| m.probe.status().and_then(|it| it.version).or(m.member.recorded.version);
    BTreeSet::from_iter(s.voters().filter_map(version)).into_iter().collect()
}

/// The number of voters that have the spec, and a Ready Pod.
pub fn updated_members(s: &ClusterSituation) -> usize {
    let is_ready = |m: &MemberFacts| m.pod.present().is_some_and(|pod| pod.ready && !pod.deleting);
    s.voters().filter(|m| m.member.stays() && is_ready(m) && is_updated(s, m)).count()
}

/// Whether no restart or replacement of the member is due for the spec, whether or not the operator has accepted that spec.
pub(super) fn is_updated(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let (has, spec) = (&m.member.blueprint, &s.cluster.blueprint);
    // Members that were taken over keep their settings until the next edit.
    let has_spec = s.followed().is_none_or(|target| {
        // Outside a rollout, other names of Secrets stand for the same certificates.
        let has_tls = has.tls == target.tls || s.cluster.recorded.progress_deadline.is_none();
        has_settings(m, target)
            && has_tls
            && (&has.pod, has.version) == (&spec.pod, spec.version)
            && !has_outdated_pod(m)
    });
    let is_due = is_restart_requested(s, m) || revoked::wants_restart(s, m);
    has_spec && !is_due && !s.is_restarting(m) && !is_to_be_replaced(s, m)
}
