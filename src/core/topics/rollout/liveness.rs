//! Replaces a Pod whose liveness probe would kill a long defragmentation. Only the Pods of earlier releases have such a probe.

use crate::{
    disk,
    running::predates_spec,
    situation::{ClusterSituation, MemberFacts},
};

/// Whether the member is to be restarted before it is defragmented.
pub(crate) fn wants_restart(s: &ClusterSituation, m: &MemberFacts) -> bool {
    // With OnDelete, only the user brings a new spec to a Pod.
    let updates =
        m.pod.present().is_some_and(|pod| predates_spec(m, pod) || pod.made_from < m.member.pod_generation);
    let may_restart = (s.cluster.is_rolling_update || !updates) && !m.member.memory && !m.defragmenting;
    may_restart
        && s.to_defragment.contains(&m.member.name)
        && m.pod.present().is_some_and(|pod| pod.probe_reads_database)
        && m.probe.status().is_some_and(|status| disk::defragmentation_outlasts_probe(status.db_size_in_use))
}
