//! Gives the guard's rule for the next leader what the plugin knows of a cluster. The plugin reads no nodes, so it does not know
//! of a drain.

use etcd_operator_api::{EtcdCluster, EtcdMember};
use etcd_operator_core::{
    etcd::MemberStatus,
    guard::{Follower, rank_transferees},
    ids::MemberId,
    view::Stability,
};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::{Selection, Voter};

impl Selection {
    /// Those of the serving `voters` that may take over from the leader, the best first.
    pub(crate) fn rank_transferees<'a>(&self, voters: &'a [Voter]) -> Vec<&'a Voter> {
        let followers = voters.iter().filter(|v| !v.leads).map(|v| (v.name.as_str(), &v.status));
        let ranked = rank(self.cluster.as_ref(), &self.members, &self.pods, followers);
        ranked.into_iter().filter_map(|id| voters.iter().find(|v| v.status.member_id == id)).collect()
    }
}

fn rank<'a>(
    cluster: Option<&EtcdCluster>,
    members: &[EtcdMember],
    pods: &[Pod],
    followers: impl Iterator<Item = (&'a str, &'a MemberStatus)>,
) -> Vec<MemberId> {
    let member = |name: &str| members.iter().find(|m| m.name_any() == name);
    let stability = |m: &EtcdMember| {
        if pods.iter().any(|pod| pod.name_any() == m.name_any() && pod.metadata.deletion_timestamp.is_some())
        {
            Stability::Terminating
        } else if m.metadata.deletion_timestamp.is_some() {
            Stability::Leaving
        } else {
            Stability::Staying
        }
    };
    let followers = Vec::from_iter(followers.map(|(name, status)| Follower {
        id: status.member_id,
        applied_index: status.applied_index,
        stability: member(name).map(stability),
    }));
    let id = |name: &str| member(name)?.status.as_ref()?.member_id.as_deref()?.parse::<MemberId>().ok();
    let links = cluster.and_then(|it| it.status.as_ref()).into_iter().flat_map(|it| &it.broken_links);
    let links = Vec::from_iter(links.filter_map(|link| id(&link.from).zip(id(&link.to))));
    let voters = members.iter().filter(|m| m.status.as_ref().is_some_and(|it| it.is_voter)).count();
    rank_transferees(&followers, voters, &links)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::{
        connect::Observation,
        fixtures::{MEMBERS, healthy},
    };

    fn ranked(Observation { cluster, members, pods, probes, .. }: &Observation) -> Vec<MemberId> {
        let followers = MEMBERS[1..].iter().map(|name| (*name, probes[*name].status.as_ref().unwrap()));
        rank(Some(cluster), members, pods, followers)
    }

    #[test]
    fn a_member_that_is_about_to_stop_takes_over_last() {
        let (mut observed, deleted) = (healthy(), from_value(json!("2026-01-01T00:00:00Z")).ok());
        assert_eq!(ranked(&observed), [3, 2].map(MemberId));
        observed.members[2].metadata.deletion_timestamp.clone_from(&deleted);
        assert_eq!(ranked(&observed), [2, 3].map(MemberId));
        observed.pods[1].metadata.deletion_timestamp = deleted;
        assert_eq!(ranked(&observed), [3, 2].map(MemberId));
    }

    #[test]
    fn followers_that_the_status_reports_as_apart_do_not_take_over() {
        let (mut observed, [_, one, other]) = (healthy(), MEMBERS);
        observed.cluster.status.as_mut().unwrap().broken_links =
            from_value(json!([{"from": one, "to": other}, {"from": other, "to": one}])).unwrap();
        assert!(ranked(&observed).is_empty());
    }
}
