//! `kubectl etcd remove-member`: a member with an EtcdMember is replaced by the operator. Any other member is removed from
//! etcd directly. So is every member with --without-operator, provided that no operator runs.

use etcd_operator_api::EtcdMember;
use etcd_operator_core::{
    etcd::ListedMember,
    ids::{MemberId, PeerUrl},
};
use etcd_operator_etcd::{EtcdReads as _, EtcdWrites as _};
use kube::ResourceExt as _;

use super::{Failure, Kubernetes, OperatorState, Screen, Selection, replace_member, required_pod};
use crate::args::RemoveMemberArgs;

pub(super) async fn run(
    kubernetes: &Kubernetes,
    args: &RemoveMemberArgs,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let id: MemberId = args.id.parse().map_err(|e| Failure::refused(format!("{e}")))?;
    required_pod(kubernetes, "remove-member")?;
    let selection = Selection::of(kubernetes, None).await?;
    let target = [selection.connection.with_ids(selection.pod_endpoint()?).await?];
    let list = selection.connection.etcd.list(&target).await?;
    let Some(listed) = list.by_id(id) else {
        return Err(Failure::refused(format!("etcd lists no member {:x}. See kubectl etcd members", id.0)));
    };
    // Read after the list: the operator creates the EtcdMember before it adds the member to etcd.
    let members = match &selection.cluster {
        Some(cluster) => kubernetes.members(cluster).await?,
        None => Vec::new(),
    };
    let question = match members
        .iter()
        .find(|member| is_member(member, listed))
        .map(|member| member.name_any())
    {
        Some(name) if !args.without_operator => {
            return replace_member::run_to_end(kubernetes, &name, args.limit.timeout, screen).await;
        }
        Some(name) => {
            may_bypass(&OperatorState::read(kubernetes).await?).map_err(Failure::refused)?;
            format!("No operator is running. Remove {name} from etcd permanently, without a replacement?")
        }
        None => format!(
            "Member {:x} at {} has no EtcdMember, so the operator does not manage it. Remove it from etcd permanently?",
            id.0,
            listed.peer_urls.iter().map(PeerUrl::as_str).collect::<Vec<_>>().join(",")
        ),
    };
    if !args.yes {
        screen.confirm(&question)?;
    }
    selection.connection.etcd.remove(&target, id).await?;
    Ok(())
}

/// The peer URL counts only until an ID is recorded. Another ID at that URL was added by hand, and stops the operator.
fn is_member(member: &EtcdMember, listed: &ListedMember) -> bool {
    match member.status_or_default().member_id.and_then(|id| id.parse::<MemberId>().ok()) {
        Some(recorded) => recorded == listed.id,
        None => listed.peer_urls.iter().any(|url| url.host_label() == member.name_any()),
    }
}

/// The plugin may change the membership itself only if the operator is known to be down.
fn may_bypass(operator: &OperatorState) -> Result<(), &'static str> {
    match operator {
        OperatorState::Down(_) => Ok(()),
        OperatorState::Running | OperatorState::Unknown => Err(
            "an operator is running, and it replaces members safely. Nothing was changed. Leave out --without-operator",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_was_added_again_by_hand_is_not_the_one_of_its_etcd_member() {
        let observed = crate::fixtures::healthy();
        let (mut member, mut listed) =
            (observed.members[0].clone(), observed.list.unwrap().members.remove(0));
        assert!(is_member(&member, &listed));
        listed.id = MemberId(0xbad);
        assert!(!is_member(&member, &listed));
        member.status = None;
        assert!(is_member(&member, &listed));
    }

    #[test]
    fn an_operator_that_may_be_running_is_not_bypassed() {
        assert_eq!(may_bypass(&OperatorState::Down(Some(600))), Ok(()));
        assert!(may_bypass(&OperatorState::Running).is_err() && may_bypass(&OperatorState::Unknown).is_err());
    }
}
