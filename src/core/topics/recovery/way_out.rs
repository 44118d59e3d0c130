//! What a user can do once too few voters have their data for a quorum.

use super::quorum_loss::{is_lost, is_unreadable};
use crate::{
    situation::{ClusterSituation, MemberFacts},
    volume::{is_memory_lost, is_volume_doomed},
};

/// The advice for a cluster that does not serve. None if the missing members may still bring the quorum back, or only a
/// member that does not vote has data.
pub(crate) fn advice(s: &ClusterSituation) -> Option<String> {
    // A PVC that is being deleted lasts as long as its Pod.
    let has_data = |m: &MemberFacts| match m.pvc.present() {
        Some(pvc) if pvc.deleting && !is_unreadable(m) => m.pod.present().is_some(),
        _ => !is_lost(m) && !is_memory_lost(&m.member, &m.pod, &s.list),
    };
    let is_fleeting = |m: &MemberFacts| m.member.memory || is_lost(m);
    if s.serving() > 0 || s.voters().next().is_none() || s.is_quorum(has_data) {
        return None;
    }
    let cluster = &s.cluster.name;
    let restore = format!(
        "restore a backup with `kubectl etcd restore {cluster} --in-place --skip-snapshot`, which loses all writes since the backup"
    );
    let has_files = |m: &&MemberFacts| {
        is_unreadable(m) && !m.member.memory && !is_volume_doomed(&m.pvc, &m.member.recorded)
    };
    let step = match (
        s.voters().filter(|m| has_data(m)).min_by_key(|m| is_fleeting(m)),
        s.voters().find(has_files),
    ) {
        (Some(m), _) if is_fleeting(m) => format!(
            "Save the data with `kubectl etcd snapshot save {0}.db --pod {0}`, because deleting that Pod destroys it. Then restore that snapshot into a new cluster",
            m.member.name
        ),
        (Some(_), _) => format!(
            "Recover from one member with `kubectl etcd recover {cluster}` or the annotation etcd-operator.cozystack.io/recover-from. That loses the writes that only the other members had"
        ),
        (None, Some(m)) => format!(
            "If the database file of {0} is whole, recover from it with `kubectl etcd recover {cluster} --from {0} --force`. Otherwise {restore}",
            m.member.name
        ),
        // Such as a volume that an earlier recovery has kept. It may be newer than any backup.
        (None, None) if s.members.iter().any(|m| m.member.had_data() && has_data(m)) => return None,
        (None, None) if s.voters().any(|m| m.member.memory) => {
            "No voter has data, so restore a backup into a new cluster".to_owned()
        }
        (None, None) => format!("No voter has data, so {restore}"),
    };
    Some(format!("Too few voters have their data, so waiting does not bring the quorum back. {step}"))
}
