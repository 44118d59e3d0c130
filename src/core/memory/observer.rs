//! The situation for an observer beside the operator, such as the plugin. It remembers nothing, and probes each member once.

use std::sync::Arc;

use super::ClusterMemory;
use crate::{
    etcd::{MemberList, Probe},
    guard::GuardReport,
    ids::MemberName,
    observed::ObservedCluster,
    situation::{ClusterSituation, ObservedList},
    time::Time,
};

/// None if `observed` has no EtcdCluster.
pub fn observe_once(
    observed: ObservedCluster,
    list: Option<MemberList>,
    probe: impl Fn(&MemberName) -> Option<Probe>,
    now: Time,
) -> Option<Arc<ClusterSituation>> {
    let mut memory = ClusterMemory::new(now, None);
    if let Some(list) = list {
        memory.on_guard_report(GuardReport::List(ObservedList::Known { at: now, list }));
    }
    memory.members_read(now);
    for m in &observed.members {
        if let Some((pod, probe)) = m.pod.present().zip(probe(&m.member.name)) {
            memory.member_mut(&m.member.uid).probed(pod.uid.clone(), probe);
        }
    }
    memory.situation(&Arc::new(observed), now)
}
