//! The endpoints of the members whose Pods may hold their data.

use crate::{
    etcd::MemberList,
    ids::{ClusterId, MemberId},
    observed::{Endpoint, Expected, ObservedCluster, ObservedMember},
    view::JoinInstruction,
    volume::may_hold_data,
};

/// The endpoint of this member. None unless it owns a running Pod.
pub fn endpoint(m: &ObservedMember, cluster_id: Option<ClusterId>) -> Option<Endpoint> {
    let pod = m.pod.present().filter(|pod| pod.instruction != Some(JoinInstruction::Wait) || pod.has_run());
    let pod = pod.filter(|pod| pod.ours && !pod.ended && may_hold_data(&m.member, pod))?;
    let expected = Expected { cluster_id, member_id: m.member.recorded.member_id };
    Some(Endpoint::new(m.member.name.clone(), pod.uid.clone(), pod.ip?, m.member.peer_url.host(), expected))
}

/// The endpoints of all members. Recorded voters come first, because a learner refuses a linearizable MemberList.
pub fn endpoints(observed: &ObservedCluster) -> Vec<Endpoint> {
    let cluster_id = observed.cluster.present().and_then(|cluster| cluster.recorded.cluster_id);
    let mut members: Vec<&ObservedMember> = observed.members.iter().collect();
    members.sort_by_key(|m| (!m.member.recorded.is_voter, !m.member.recorded.ready));
    members.into_iter().filter_map(|m| endpoint(m, cluster_id)).collect()
}

/// The endpoint of the member that etcd lists under this ID. It is matched by peer URL, and must answer with that ID.
pub fn listed(list: &MemberList, id: MemberId, observed: &ObservedCluster) -> Option<Endpoint> {
    let listed = list.by_id(id)?;
    let member = observed.members.iter().find(|m| listed.is_at(&m.member.peer_url))?;
    let mut endpoint = endpoint(member, Some(list.cluster_id))?;
    endpoint.expected.member_id = Some(id);
    Some(endpoint)
}
