//! Findings about members: those that do not serve, each with its root cause (node, volume, Pod or process), and those that
//! are at risk.

use std::collections::BTreeMap;

use etcd_operator_api::{Reason, StorageMedium, conditions, names};
use etcd_operator_core::{
    etcd::EtcdFailure,
    termination_message::{self, Cause},
};
use k8s_openapi::api::core::v1::{ContainerStatus, Node, PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;

use super::{Environment, Finding, Severity, environment::volume, member_fault_severity, restore_in_place};
use crate::report::{ClusterReport, Health, MemberReport, Role, Serves};
use crate::{connect::Observation, output::units::age};

/// The operator's reasons for the member problems that this file diagnoses.
const MEMBER_REASONS: &[Reason] = &[
    Reason::VolumeMissing,
    Reason::VolumeReplaced,
    Reason::VolumeTerminating,
    Reason::MemoryLost,
    Reason::DataDirectoryEmpty,
    Reason::DataDamaged,
    Reason::NodeLost,
    Reason::PodUnschedulable,
    Reason::ImagePullFailed,
    Reason::PodCrashLooping,
    Reason::PodOutOfMemory,
    Reason::PodCannotStart,
];

/// A finding for each member that does not serve.
pub(super) fn down(
    observed: &Observation,
    report: &ClusterReport,
    environment: &Environment,
) -> Vec<Finding> {
    let voter_down = report.members.iter().any(|m| m.etcd.is_none() && m.role == Role::Voter);
    let down = report.members.iter().filter(|m| match m.serves {
        Serves::Yes => false,
        _ if m.pod == Reason::WaitingToJoin.as_str() => false,
        // This member runs, and only waits for those that are down.
        Serves::No if m.etcd.is_some() && voter_down && report.health == Health::NoQuorum => false,
        Serves::No => m.role != Role::Paused && !(m.role == Role::Learner && m.etcd.is_some()),
        Serves::Unknown => true,
    });
    let finding = |m: &MemberReport| {
        let (why, advice) = cause(m, observed, environment, report.health != Health::NoQuorum);
        if m.serves == Serves::Unknown {
            let what =
                format!("{} is unreachable from here. Its Pod is Ready, so it probably serves", m.name);
            return Finding::new(Severity::Hint, what, m.trouble.clone().unwrap_or_default(), "");
        }
        let (what, severity) = if m.role == Role::Joining {
            (format!("{} has not joined yet", m.name), Severity::Warning)
        } else {
            (format!("{} does not serve", m.name), member_fault_severity(report))
        };
        Finding::new(severity, what, why, advice).covering(MEMBER_REASONS)
    };
    down.filter(|m| !restore_in_place::holds(observed, &m.name)).map(finding).collect()
}

/// Why a member does not serve, and what to do. Without a quorum no member can be replaced, and this one may hold the last
/// copy of the data.
fn cause(
    member: &MemberReport,
    observed: &Observation,
    environment: &Environment,
    quorum: bool,
) -> (String, String) {
    let name = &member.name;
    let diagnosis = |why: String, advice: &str| {
        (why, advice.replace("{}", name).replace("{cluster}", &observed.cluster.name_any()))
    };
    let pod = observed.pods.iter().find(|pod| pod.name_any() == *name);
    let in_memory = observed.cluster.spec.storage.medium == StorageMedium::Memory;
    let lost = match pod {
        _ if !in_memory => lost_volume(name, observed, environment),
        Some(_) => None,
        None => Some("The member's data was in the memory of its Pod, which is gone".to_owned()),
    };
    if let Some(why) = lost {
        return diagnosis(
            why,
            "The operator replaces the member while the others hold a quorum. If they do not, see kubectl etcd recover {cluster}, which \
             loses the writes that only the missing members had",
        );
    }
    let Some(pod) = pod else {
        return diagnosis(
            "The member has no Pod".to_owned(),
            "The operator creates the Pod, possibly after those of other members. If the Pod stays missing, see kubectl \
             etcd events {cluster}, and check that the operator is running",
        );
    };
    if let Some(why) = lost_node(pod, environment) {
        return diagnosis(
            why,
            if quorum {
                "Bring the node back. If the node is permanently lost, delete its Node object. If the member's volume was \
                 on that node, replace the member, which deletes its volume: kubectl etcd replace-member {}"
            } else {
                "Bring the node back. Keep the member's volume: its data may be needed"
            },
        );
    }
    if let Some(why) = unscheduled(pod) {
        return diagnosis(
            format!("The Pod is unschedulable: {why}"),
            "Free up capacity, or relax the scheduling constraints in the EtcdCluster",
        );
    }
    if let Some((why, advice)) = pod
        .status
        .iter()
        .flat_map(|s| s.init_container_statuses.iter().chain(&s.container_statuses).flatten())
        .find_map(|container| stuck(container, quorum))
    {
        return diagnosis(why, advice);
    }
    if pod.metadata.deletion_timestamp.is_some() {
        return diagnosis(
            "The Pod is terminating".to_owned(),
            "Wait. If the Pod stays in Terminating, check its node",
        );
    }
    let status = observed.probes.get(name).and_then(|probe| probe.status.as_ref().ok());
    if quorum && status.is_some_and(|status| status.leader.is_none()) {
        return diagnosis(
            "etcd is running but has no leader: it cannot reach the other members".to_owned(),
            "Check the network and the NetworkPolicies between their Pods (port 2380), and the peer certificates. The \
             member's data is safe, and it catches up automatically",
        );
    }
    let trouble = member.trouble.clone().unwrap_or_else(|| format!("The Pod's state is {}", member.pod));
    let mut containers = pod.status.iter().flat_map(|s| s.container_statuses.iter().flatten());
    let unresponsive = observed.probes.get(name).is_some_and(|probe| {
        matches!(probe.status, Err(EtcdFailure::Unreachable(_) | EtcdFailure::Ambiguous(_)))
    });
    if unresponsive
        && containers
            .any(|c| c.name == names::CONTAINER && c.state.as_ref().is_some_and(|s| s.running.is_some()))
    {
        return diagnosis(
            format!("etcd is running but does not respond. It is starting or hung: {trouble}"),
            "See kubectl logs {}, and the disk and CPU of its node. The kubelet restarts a hung process",
        );
    }
    diagnosis(trouble, "See kubectl logs {}, and kubectl etcd events {cluster}")
}

fn lost_volume(member: &str, observed: &Observation, environment: &Environment) -> Option<String> {
    if environment.unreadable.iter().any(|what| what.starts_with("volumes")) {
        return None;
    }
    let recorded = observed.members.iter().find(|m| m.name_any() == member)?.status_or_default();
    let Some(volume) = volume(environment, member) else {
        // A member that has not joined may have no PVC yet.
        let had_one = recorded.is_voter || recorded.pvc_uid.is_some();
        let why = || format!("The member's volume is gone: there is no PersistentVolumeClaim data-{member}");
        return had_one.then(why);
    };
    if recorded.pvc_uid.is_some() && recorded.pvc_uid != volume.uid() {
        return Some(format!("PersistentVolumeClaim data-{member} was replaced, so its data is gone"));
    }
    let phase = volume.status.as_ref().and_then(|s| s.phase.as_deref()).unwrap_or("Pending");
    (phase == "Lost")
        .then(|| format!("The member's volume is lost: the PersistentVolume of PersistentVolumeClaim data-{member} is gone, or its claimRef names another UID"))
}

fn node_of<'a>(pod: &Pod, environment: &'a Environment) -> Option<Result<&'a Node, String>> {
    let name = pod.spec.as_ref()?.node_name.clone()?;
    let found = environment.nodes.iter().find(|node| node.name_any() == name);
    if found.is_none() && !environment.nodes_readable {
        return None;
    }
    Some(found.ok_or(name))
}

fn lost_node(pod: &Pod, environment: &Environment) -> Option<String> {
    let node = match node_of(pod, environment)? {
        Ok(node) => node,
        Err(name) => return Some(format!("Node {name} no longer exists")),
    };
    let ready = node
        .status
        .iter()
        .flat_map(|s| s.conditions.iter().flatten())
        .find(|c| c.type_ == conditions::READY)?;
    let since = ready.last_transition_time.as_ref().map(|t| age(environment.now - t.0.as_second()));
    let since = since.map(|since| format!(" for {since}")).unwrap_or_default();
    (ready.status != "True").then(|| format!("Node {} has not been Ready{since}", node.name_any()))
}

fn unscheduled(pod: &Pod) -> Option<String> {
    let mut conditions = pod.status.iter().flat_map(|s| s.conditions.iter().flatten());
    let waiting = conditions.find(|c| c.type_ == "PodScheduled" && c.status == "False")?;
    Some(waiting.message.clone().unwrap_or_default())
}

/// Why a container is not running.
fn stuck(container: &ContainerStatus, quorum: bool) -> Option<(String, &'static str)> {
    let last = container.last_state.as_ref().and_then(|s| s.terminated.as_ref());
    let terminated = container.state.as_ref().and_then(|s| s.terminated.as_ref()).or(last);
    if terminated.is_some_and(|e| e.reason.as_deref() == Some("OOMKilled")) {
        let why =
            format!("etcd ran out of memory (OOMKilled) and has restarted {} times", container.restart_count);
        return Some((why, "Raise resources.limits.memory in the EtcdCluster"));
    }
    // 128 + SIGKILL.
    if container.state.as_ref()?.terminated.as_ref().is_some_and(|end| end.exit_code == 137) {
        return Some((
            "etcd was killed (exit code 137)".to_owned(),
            "The kubelet restarts the container. If this repeats, see kubectl describe pod {}",
        ));
    }
    let waiting = container.state.as_ref()?.waiting.as_ref()?;
    let reason = waiting.reason.as_deref().unwrap_or("Waiting");
    if reason == "CrashLoopBackOff" {
        let message = terminated.and_then(|e| e.message.as_deref()).map(final_message).unwrap_or_default();
        return Some(crashes(&message, container.restart_count, quorum));
    }
    if reason == "ContainerCreating" || reason == "PodInitializing" {
        return Some((
            "The container is being created".to_owned(),
            "Wait. If this persists, see kubectl describe pod {}",
        ));
    }
    let message = waiting.message.as_deref().unwrap_or_default();
    let advice = if reason.contains("Image") || reason == "InvalidImageName" {
        "Correct the version, the image repository of the operator, or the pull secrets"
    } else {
        "Correct what the message names. Often it is a missing Secret"
    };
    Some((format!("The container cannot start: {reason}: {message}"), advice))
}

/// Why etcd keeps crashing, judged by its last log message, and what to do.
fn crashes(message: &str, times: i32, quorum: bool) -> (String, &'static str) {
    match termination_message::cause(message) {
        Cause::EmptyDataDirectory => (
            "The data directory is empty, although it had data before".to_owned(),
            if quorum {
                "The operator replaces the member. Find out what has emptied the volume"
            } else {
                "Bring the other members back. The operator then replaces this member"
            },
        ),
        Cause::Damaged => (
            format!("etcd cannot read its data: {message}"),
            if quorum {
                "The operator replaces the member. Check the disk of its node"
            } else {
                "Keep the member's volume, because its data may be needed. Bring the other members back first"
            },
        ),
        Cause::Inconsistent => (
            format!("The member's data differs from that of the other members: {message}"),
            "Find out which copy is right before you replace a member, which destroys its data: kubectl etcd run {cluster} -- etcdctl endpoint hashkv",
        ),
        Cause::Configuration => (
            format!("etcd cannot start: {message}"),
            "Correct what the message names. A replacement member would fail in the same way",
        ),
        Cause::Unknown => {
            let message =
                if message.is_empty() { String::new() } else { format!(". Last log message: {message}") };
            let advice = if quorum {
                "See kubectl logs {} --previous. If the data is corrupt, replace the member, which deletes its volume: kubectl etcd replace-member {}"
            } else {
                "See kubectl logs {} --previous. Keep the member's volume: its data may be needed"
            };
            (format!("etcd has crashed {times} times{message}"), advice)
        }
    }
}

/// The most telling line at the end of etcd's log: the fatal message or the first line of a panic, else the last line.
fn final_message(text: &str) -> String {
    let parse = |line: &str, only_fatal: bool| {
        let line: serde_json::Value = serde_json::from_str(line).ok()?;
        let fatal = matches!(line["level"].as_str(), Some("fatal" | "panic"));
        let message = line["msg"].as_str().filter(|_| fatal || !only_fatal)?;
        Some(match line["error"].as_str() {
            Some(error) => format!("{message}: {error}"),
            None => message.to_owned(),
        })
    };
    let panic =
        |line: &str| line.strip_prefix("panic: ").or(line.strip_prefix("fatal error: ")).map(str::to_owned);
    let mut lines = text.lines().rev().filter(|line| !line.trim().is_empty());
    let fatal = lines.clone().find_map(|line| parse(line, true).or_else(|| panic(line)));
    fatal
        .or_else(|| lines.next().map(|line| parse(line, false).unwrap_or_else(|| line.to_owned())))
        .unwrap_or_default()
}

/// Members that serve now and may stop soon.
pub(super) fn at_risk(
    observed: &Observation,
    report: &ClusterReport,
    environment: &Environment,
) -> Vec<Finding> {
    let serving = |name: &str| report.members.iter().any(|m| m.name == name && m.serves == Serves::Yes);
    let pods: Vec<&Pod> = observed.pods.iter().filter(|pod| serving(&pod.name_any())).collect();
    let mut findings = Vec::new();
    for pod in &pods {
        let name = pod.name_any();
        if let Some(why) = lost_node(pod, environment) {
            let what = format!("{name} serves, but its node is unhealthy");
            findings.push(Finding::new(
                Severity::Warning,
                what,
                why,
                "Check the node before the Pod is evicted",
            ));
        }
        if volume(environment, &name).is_some_and(is_terminating) {
            let what = format!("The volume of {name} is being deleted");
            let why = "The PVC exists only as long as the Pod does";
            let advice = "Do not delete the Pod. The operator replaces the member while it still serves";
            findings.push(Finding::new(Severity::Warning, what, why, advice).covering(MEMBER_REASONS));
        }
    }
    for member in observed.members.iter().filter(|m| m.metadata.deletion_timestamp.is_some()) {
        findings.push(Finding::new(
            Severity::Hint,
            format!("{} is leaving the cluster", member.name_any()),
            "Its EtcdMember was deleted",
            "Nothing. The operator removes the member when that is safe. Do not remove the finalizer",
        ));
    }
    findings.extend(single_node_quorum(&pods));
    findings
}

fn is_terminating(volume: &PersistentVolumeClaim) -> bool {
    volume.metadata.deletion_timestamp.is_some()
}

/// A node with enough members that losing it loses the quorum.
fn single_node_quorum(pods: &[&Pod]) -> Option<Finding> {
    let mut nodes: BTreeMap<&str, usize> = BTreeMap::new();
    for node in pods.iter().filter_map(|pod| pod.spec.as_ref()?.node_name.as_deref()) {
        *nodes.entry(node).or_default() += 1;
    }
    let (node, count) = nodes.into_iter().max_by_key(|(_, count)| *count)?;
    let all = pods.len();
    (all > 2 && all - count < etcd_operator_core::etcd::quorum(all)).then(|| {
        Finding::new(
            Severity::Warning,
            format!("{count} of {all} members run on node {node}, so losing that node loses the quorum"),
            "The scheduler found no better node, or the EtcdCluster sets its own affinity",
            "Free up capacity on other nodes, then evict one of these Pods. Its volume must be usable there",
        )
    })
}
