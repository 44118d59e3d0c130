//! [`ClusterReport`]: the health of a cluster and its members, derived from an observation. It is what `-o json` prints, so
//! field names and enum values are a released interface.

use etcd_operator_api::{EtcdCluster, EtcdMember, Reason, conditions, labels, pods::is_ready};
use etcd_operator_core::{
    etcd::{MemberStatus, quorum},
    ids::MemberId,
};
use k8s_openapi::{api::core::v1::Pod, apimachinery::pkg::apis::meta::v1::Condition};
use kube::ResourceExt as _;
use serde::Serialize;

use crate::connect::{GlobalFlags, MemberProbe, Observation};

#[derive(Serialize, Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Health {
    /// Every wanted member serves, and no alarm is raised.
    Healthy,
    /// A quorum serves, but a wanted member does not, or an alarm is raised.
    Degraded,
    /// etcd accepts no writes.
    NoQuorum,
    /// Scaled to zero.
    Paused,
    /// The members are unreachable from here.
    Unknown,
}

#[derive(Serialize, Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Serves {
    /// A linearizable read through the member succeeds.
    Yes,
    No,
    /// The member is unreachable from here, but its Pod is Ready.
    Unknown,
}

#[derive(Serialize, Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Leader,
    Voter,
    Learner,
    /// Has not joined yet.
    Joining,
    /// Has no Pod, because the cluster is scaled to zero.
    Paused,
}

#[derive(Serialize, Debug, Clone, PartialEq)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ClusterReport {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) health: Health,
    /// Whether the members are unreachable from here, so that the health is what the operator reports.
    pub(crate) is_reported: bool,
    /// Voters that serve. None if the members are unreachable from here.
    pub(crate) serving: Option<usize>,
    /// From the spec.
    pub(crate) replicas: i32,
    /// From the spec.
    pub(crate) version: String,
    /// etcd's cluster ID.
    pub(crate) cluster_id: Option<String>,
    pub(crate) conditions: Vec<ConditionReport>,
    /// Oldest first.
    pub(crate) members: Vec<MemberReport>,
}

#[derive(Serialize, Debug, Clone, PartialEq)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ConditionReport {
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) status: String,
    pub(crate) reason: String,
    pub(crate) message: String,
}

#[derive(Serialize, Debug, Clone, PartialEq)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MemberReport {
    /// Name of its EtcdMember and of its Pod.
    pub(crate) name: String,
    /// etcd's member ID, 16 hex digits.
    pub(crate) id: Option<String>,
    pub(crate) role: Role,
    pub(crate) serves: Serves,
    /// Why the member does not serve.
    pub(crate) trouble: Option<String>,
    /// State of the Pod.
    pub(crate) pod: String,
    pub(crate) node: Option<String>,
    pub(crate) restarts: i32,
    pub(crate) etcd: Option<EtcdReport>,
    #[serde(skip)]
    pub(crate) version: Option<String>,
}

/// A member's response to Status.
#[derive(Serialize, Debug, Clone, PartialEq)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EtcdReport {
    pub(crate) version: String,
    /// In bytes.
    pub(crate) db_size: u64,
    pub(crate) db_size_in_use: u64,
    pub(crate) term: u64,
    /// The last committed entry that the member knows.
    pub(crate) raft_index: u64,
    /// Entries that the member has yet to apply, compared with the most advanced member.
    pub(crate) behind: u64,
    /// Alarms and other errors, as etcd reports them.
    pub(crate) errors: Vec<String>,
}

impl ClusterReport {
    pub(crate) fn of(observed: &Observation) -> Self {
        let status = observed.cluster.status_or_default();
        let members: Vec<MemberReport> = observed.members.iter().map(|m| member(m, observed)).collect();
        let serving = members.iter().filter(|m| m.serves == Serves::Yes).count();
        let health = health(&observed.cluster, voters(observed), &members);
        Self {
            namespace: observed.cluster.namespace().unwrap_or_default(),
            name: observed.cluster.name_any(),
            health,
            is_reported: false,
            serving: (health != Health::Unknown).then_some(serving),
            replicas: observed.cluster.spec.replicas,
            version: observed.cluster.spec.version.clone(),
            cluster_id: status.cluster_id,
            conditions: status.conditions.iter().map(condition).collect(),
            members,
        }
    }

    /// For a user who cannot reach the members, as a tenant cannot: a member serves if both its Pod and its EtcdMember are Ready.
    pub(crate) fn or_as_reported(mut self, observed: &Observation) -> Self {
        let status = observed.cluster.status_or_default();
        if self.health != Health::Unknown || !conditions::is_true(&status.conditions, conditions::AVAILABLE) {
            return self;
        }
        let mut members = self.members.clone();
        for (m, object) in
            members.iter_mut().zip(&observed.members).filter(|(m, _)| m.serves == Serves::Unknown)
        {
            let recorded = object.status_or_default();
            if conditions::is_true(&recorded.conditions, conditions::READY) {
                (m.serves, m.version) = (Serves::Yes, recorded.version);
                m.role = if status.leader.as_ref() == Some(&m.name) { Role::Leader } else { Role::Voter };
            }
        }
        let serving = members.iter().filter(|m| m.serves == Serves::Yes).count();
        if serving > 0 {
            self.health = health(&observed.cluster, voters(observed), &members);
            if conditions::is_true(&status.conditions, conditions::DEGRADED) {
                self.health = Health::Degraded;
            }
            (self.serving, self.members, self.is_reported) = (Some(serving), members, true);
        }
        self
    }

    /// The same, with commands in the operator's messages that can be pasted.
    pub(crate) fn qualified(mut self, flags: &GlobalFlags) -> Self {
        for condition in &mut self.conditions {
            condition.message = flags.qualify(&self.namespace, &condition.message);
        }
        self
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = &MemberReport> {
        self.members.iter().filter(|m| matches!(m.role, Role::Leader | Role::Voter))
    }
}

/// The number of voters: from etcd's member list, or from the EtcdMembers if the list is unavailable.
fn voters(observed: &Observation) -> usize {
    match &observed.list {
        Ok(list) => list.voters().count(),
        Err(_) => observed.members.iter().filter(|m| m.status.as_ref().is_some_and(|s| s.is_voter)).count(),
    }
}

fn health(cluster: &EtcdCluster, voters: usize, members: &[MemberReport]) -> Health {
    let count = |serves| members.iter().filter(|m| m.serves == serves).count();
    let (serving, unknown) = (count(Serves::Yes), count(Serves::Unknown));
    let wanted = usize::try_from(cluster.spec.replicas).unwrap_or(0);
    if wanted == 0 && members.iter().all(|m| m.role == Role::Paused) {
        Health::Paused
    } else if serving > 0 {
        // A linearizable read succeeds only with a quorum, whatever the lists say.
        let waits = |m: &MemberReport| matches!(m.role, Role::Learner | Role::Joining | Role::Paused);
        let complete = serving >= wanted && members.iter().all(|m| m.serves == Serves::Yes || waits(m));
        if complete && alarm(members).is_none() { Health::Healthy } else { Health::Degraded }
    } else if unknown > 0 && unknown >= quorum(voters) {
        Health::Unknown
    } else {
        Health::NoQuorum
    }
}

/// The name of an alarm that a member reports. etcd writes `memberID:1 alarm:NOSPACE`.
pub(crate) fn alarm(members: &[MemberReport]) -> Option<&str> {
    let errors = members.iter().filter_map(|m| m.etcd.as_ref()).flat_map(|etcd| &etcd.errors);
    errors.flat_map(|error| error.split_whitespace()).find_map(|word| word.strip_prefix("alarm:"))
}

fn condition(condition: &Condition) -> ConditionReport {
    let Condition { type_, status, reason, message, .. } = condition.clone();
    ConditionReport { kind: type_, status, reason, message }
}

fn member(member: &EtcdMember, observed: &Observation) -> MemberReport {
    let name = member.name_any();
    let recorded = member.status_or_default();
    let pod = observed.pods.iter().find(|pod| pod.name_any() == name);
    let probe = observed.probes.get(&name);
    let status = probe.and_then(|v| v.status.as_ref().ok());
    let furthest =
        observed.probes.values().filter_map(|v| v.status.as_ref().ok()).map(|s| s.raft_index).max();
    MemberReport {
        id: status.map(|s| s.member_id.to_string()).or(recorded.member_id),
        role: role(member, status, recorded.is_voter),
        serves: serves(probe, pod),
        trouble: probe.and_then(MemberProbe::failure),
        pod: pod.map_or_else(|| "none".to_owned(), pod_state),
        node: pod.and_then(|p| p.spec.as_ref()?.node_name.clone()),
        restarts: pod.map_or(0, restarts),
        version: status.and_then(|s| s.version).map(|version| version.to_string()),
        etcd: status.map(|s| etcd_report(s, furthest.unwrap_or(0))),
        name,
    }
}

fn role(member: &EtcdMember, status: Option<&MemberStatus>, is_voter: bool) -> Role {
    match status {
        _ if member.spec.dormant => Role::Paused,
        Some(s) if s.is_learner => Role::Learner,
        Some(s) if s.leader == Some(s.member_id) => Role::Leader,
        Some(_) => Role::Voter,
        None if is_voter => Role::Voter,
        None => Role::Joining,
    }
}

/// A member that is unreachable from here is not reported as down while its Pod is Ready.
fn serves(probe: Option<&MemberProbe>, pod: Option<&Pod>) -> Serves {
    match probe {
        Some(MemberProbe { serves: Ok(()), .. }) => Serves::Yes,
        Some(MemberProbe { status: Err(_), .. }) if pod.is_some_and(is_ready) => Serves::Unknown,
        _ => Serves::No,
    }
}

fn etcd_report(status: &MemberStatus, furthest: u64) -> EtcdReport {
    EtcdReport {
        version: status.version.map_or_else(|| "?".to_owned(), |v| v.to_string()),
        db_size: status.db_size,
        db_size_in_use: status.db_size_in_use,
        term: status.term,
        raft_index: status.raft_index,
        behind: furthest.saturating_sub(status.applied_index),
        errors: status.errors.clone(),
    }
}

/// The Pod's phase, or the reason why a container is waiting.
fn pod_state(pod: &Pod) -> String {
    if pod.metadata.deletion_timestamp.is_some() {
        return "Terminating".to_owned();
    }
    let status = pod.status.clone().unwrap_or_default();
    let mut containers =
        status.init_container_statuses.into_iter().chain(status.container_statuses).flatten();
    let waiting = containers.find_map(|c| c.state?.waiting?.reason);
    let is_held = pod.annotations().get(labels::INITIAL_CLUSTER_STATE).is_some_and(String::is_empty);
    if is_held && waiting.as_deref() == Some("CreateContainerConfigError") {
        return Reason::WaitingToJoin.to_string();
    }
    waiting.or(status.phase).unwrap_or_else(|| "Pending".to_owned())
}

fn restarts(pod: &Pod) -> i32 {
    pod.status.iter().flat_map(|s| s.container_statuses.iter().flatten()).map(|c| c.restart_count).sum()
}

/// The name of the member with this ID, else the ID.
pub(crate) fn member_name(members: &[EtcdMember], id: MemberId) -> String {
    let is = |m: &&EtcdMember| m.status.as_ref().and_then(|s| s.member_id.clone()) == Some(id.to_string());
    members.iter().find(is).map_or_else(|| id.to_string(), |m| m.name_any())
}
