//! What the plugin has gathered about one broken cluster on the testbed, as a file. `tests/e2e` includes this too.

use std::collections::BTreeMap;

use etcd_operator_api::{EtcdCluster, EtcdMember};
use etcd_operator_core::{
    etcd::{EtcdFailure, ListedMember, MemberList, MemberStatus},
    ids::{ClusterId, MemberId},
};
use etcd_operator_kubectl::{
    connect::{MemberProbe, Observation},
    doctor::Environment,
};
use k8s_openapi::api::core::v1::Pod;
use serde::{Deserialize, Serialize};

/// What the diagnosis must say.
#[derive(Serialize, Deserialize, Debug, Clone)]
pub(crate) struct Expected {
    /// A public thread in which this happened, as `owner/repository#number` on GitHub. Empty if there is none.
    pub(crate) source: String,
    /// The reason of the first finding.
    pub(crate) reason: String,
    /// Words of its cause.
    pub(crate) words: String,
    /// Whether the operator reports it, so that `kubectl get` and the alerts have that reason too.
    pub(crate) by_operator: bool,
    /// Whether the plugin finds it without the operator's conditions.
    pub(crate) by_plugin: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Recording {
    pub(crate) expected: Expected,
    cluster: EtcdCluster,
    members: Vec<EtcdMember>,
    pods: Vec<Pod>,
    /// The status, and why the member does not serve.
    probes: BTreeMap<String, (Option<Status>, Option<String>)>,
    /// The cluster ID, and the ID, name, peer URLs and learner flag of each member.
    list: Option<(u64, Vec<Listed>)>,
    environment: Environment,
}

type Listed = (u64, String, Vec<String>, bool);

#[derive(Serialize, Deserialize)]
struct Status {
    cluster: u64,
    member: u64,
    is_learner: bool,
    leader: Option<u64>,
    indexes: (u64, u64),
    sizes: (u64, u64),
    version: Option<String>,
    errors: Vec<String>,
}

impl Recording {
    pub(crate) fn new(expected: Expected, observed: Observation, environment: Environment) -> Self {
        let status = |it: MemberStatus| Status {
            cluster: it.cluster_id.0,
            member: it.member_id.0,
            is_learner: it.is_learner,
            leader: it.leader.map(|id| id.0),
            indexes: (it.raft_index, it.applied_index),
            sizes: (it.db_size, it.db_size_in_use),
            version: it.version.map(|version| version.to_string()),
            errors: it.errors,
        };
        let probe = |(name, it): (String, MemberProbe)| {
            (name, (it.status.ok().map(status), it.serves.err().map(|e| e.to_string())))
        };
        let listed = |m: ListedMember| {
            (m.id.0, m.name, m.peer_urls.iter().map(ToString::to_string).collect(), m.is_learner)
        };
        let Observation { cluster, members, pods, probes, list } = observed;
        let list = list.ok().map(|list| (list.cluster_id.0, list.members.into_iter().map(listed).collect()));
        Self {
            expected,
            cluster,
            members,
            pods,
            probes: probes.into_iter().map(probe).collect(),
            list,
            environment,
        }
    }

    pub(crate) fn replay(self) -> (Observation, Environment) {
        let status = |it: Status| MemberStatus {
            cluster_id: ClusterId(it.cluster),
            member_id: MemberId(it.member),
            is_learner: it.is_learner,
            leader: it.leader.map(MemberId),
            term: 1,
            raft_index: it.indexes.0,
            applied_index: it.indexes.1,
            revision: 1,
            db_size: it.sizes.0,
            db_size_in_use: it.sizes.1,
            version: it.version.and_then(|version| version.parse().ok()),
            storage_version: None,
            downgrade_to: None,
            errors: it.errors,
        };
        let silence = |why: &Option<String>| EtcdFailure::Unreachable(why.clone().unwrap_or_default());
        let probe = |(name, (answer, error)): (String, (Option<Status>, Option<String>))| {
            let serves = if error.is_some() { Err(silence(&error)) } else { Ok(()) };
            (name, MemberProbe { status: answer.map(status).ok_or(silence(&error)), serves })
        };
        let listed = |(id, name, urls, is_learner): Listed| {
            let peer_urls = urls.into_iter().map(Into::into).collect();
            ListedMember { id: MemberId(id), name, peer_urls, client_urls: Vec::new(), is_learner }
        };
        let Self { cluster, members, pods, probes, list, environment, .. } = self;
        let list = list.map(|(id, all)| MemberList {
            cluster_id: ClusterId(id),
            members: all.into_iter().map(listed).collect(),
        });
        let probes = probes.into_iter().map(probe).collect();
        (Observation { cluster, members, pods, probes, list: list.ok_or(silence(&None)) }, environment)
    }
}
