//! `kubectl etcd doctor` names the cause of each fault of `make chaos`. A new kind of fault does not compile until it is here.

use std::time::Duration;

use etcd_operator_api::Reason;
use etcd_operator_core::etcd::EtcdFailure;
use etcd_operator_kubectl::{
    connect::Observation,
    doctor::{Environment, OperatorState, findings},
};
use serde_json::{from_value, json};

use super::{
    fault_kinds::{ClusterFault, Fault, OperatorFault, TimedFault, Victim},
    fixtures::{MEMBERS, crash, crashing, environment, healthy, node},
    spec::{BadEdit, Edit},
};

const HIT: &str = MEMBERS[2];

/// The operator has set a condition, by its place in the fixture.
fn set_condition(observed: &mut Observation, condition: usize, status: &str, reason: Reason) -> &'static str {
    let condition = &mut observed.cluster.status.as_mut().unwrap().conditions[condition];
    (condition.status, condition.reason) = (status.to_owned(), reason.to_string());
    reason.as_str()
}

fn keep_pods(observed: &mut Observation, n: usize) {
    observed.pods.truncate(n);
    observed.probes.retain(|name, _| MEMBERS[..n].contains(&name.as_str()));
}

fn silent(observed: &mut Observation, state: serde_json::Value) {
    let mut container = crashing("");
    (container["state"], container["lastState"]) = (state, json!({}));
    crash(observed, HIT, container);
}

/// Makes the fault, and returns the words that name its cause.
fn inject(fault: ClusterFault, observed: &mut Observation, environment: &mut Environment) -> &'static str {
    let now = from_value(json!("2026-01-01T00:59:00Z")).unwrap();
    match fault {
        ClusterFault::Scaled(_) | ClusterFault::ScaledTwice(..) | ClusterFault::Edited(_) => {
            set_condition(observed, 1, "True", Reason::SpecChanged)
        }
        ClusterFault::CaRotated { .. } => set_condition(observed, 1, "True", Reason::CertificatesChanged),
        ClusterFault::MemberDeleted(_) | ClusterFault::TwoMembersDeleted(_) => {
            observed.members[2].metadata.deletion_timestamp = now;
            "EtcdMember db-ccccc was deleted"
        }
        ClusterFault::PodDeleted(_) | ClusterFault::PodEvicted(_) | ClusterFault::AllPodsDeleted => {
            keep_pods(observed, if fault == ClusterFault::AllPodsDeleted { 0 } else { 2 });
            "has no Pod"
        }
        ClusterFault::ContainerKilled(_) => {
            silent(observed, json!({"terminated": {"exitCode": 137, "reason": "Error"}}));
            "PodCrashLooping"
        }
        ClusterFault::ServiceEdited { client } => {
            environment.services.as_mut().unwrap()[usize::from(client)].spec.as_mut().unwrap().selector =
                None;
            if client { "Service db-client has another selector" } else { "Service db has another selector" }
        }
        ClusterFault::ServiceDeleted { client } => {
            environment.services.as_mut().unwrap().remove(usize::from(client));
            if client { "Service db-client does not exist" } else { "Service db does not exist" }
        }
        ClusterFault::LabelsStripped(_) => {
            observed.pods[2].metadata.labels = None;
            "has lost a label"
        }
        ClusterFault::DataWiped(_) => {
            let message = r#"{"level":"fatal","msg":"discovery failed","error":"cannot fetch cluster info from peer urls"}"#;
            crash(observed, HIT, crashing(message));
            "DataDirectoryEmpty"
        }
        ClusterFault::VolumeDeleted(_) => {
            environment.volumes.as_mut().unwrap()[2].metadata.deletion_timestamp = now;
            "PVC data-db-ccccc is being deleted"
        }
        ClusterFault::VolumeLost(_) => {
            keep_pods(observed, 2);
            environment.volumes.as_mut().unwrap().truncate(2);
            "PVC data-db-ccccc is gone"
        }
    }
}

fn inject_timed(
    fault: TimedFault,
    observed: &mut Observation,
    environment: &mut Environment,
) -> &'static str {
    match fault {
        TimedFault::CutOff(..) => {
            let probe = observed.probes.get_mut(HIT).unwrap();
            probe.status.as_mut().unwrap().leader = None;
            probe.serves = Err(EtcdFailure::Ambiguous("no leader".to_owned()));
            "it cannot reach the other members"
        }
        TimedFault::LinkCut(..) => set_condition(observed, 2, "True", Reason::PeerUnreachable),
        TimedFault::Filled(_) => set_condition(observed, 0, "False", Reason::NoSpaceAlarm),
        TimedFault::BadlyEdited(_, BadEdit::Quota) => {
            set_condition(observed, 1, "False", Reason::QuotaChangeRefused)
        }
        TimedFault::BadlyEdited(..) => set_condition(observed, 1, "False", Reason::RolledBack),
        TimedFault::Frozen(..) => {
            silent(observed, json!({"running": {}}));
            "is starting or hung"
        }
        // A port-forward goes through the kubelet.
        TimedFault::NodeLost(_) | TimedFault::KubeletLost(_) => {
            silent(observed, json!({"running": {}}));
            environment.nodes.as_mut().unwrap()[2] = node("node-3", "Unknown");
            "Node node-3 has not been Ready"
        }
        TimedFault::Drained(_) => {
            observed.probes.remove(HIT);
            observed.pods[2].spec.as_mut().unwrap().node_name = None;
            observed.pods[2].status = from_value(json!({"phase": "Pending", "conditions": [
                {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "1 node(s) were unschedulable"}]}))
            .unwrap();
            "Pod db-ccccc: 1 node(s) were unschedulable"
        }
        TimedFault::Paused(_) => {
            keep_pods(observed, 0);
            observed.members.truncate(1);
            (observed.cluster.spec.replicas, observed.members[0].spec.dormant) = (0, true);
            observed.cluster.status.as_mut().unwrap().observed.as_mut().unwrap().replicas = 0;
            observed.list = Err(EtcdFailure::Unreachable("no member to ask".to_owned()));
            set_condition(observed, 0, "False", Reason::Paused)
        }
        TimedFault::OperatorCutOff => no_operator(environment),
        TimedFault::OperatorCutOffFromMembers => {
            set_condition(observed, 0, "Unknown", Reason::OperatorCutOff)
        }
    }
}

fn no_operator(environment: &mut Environment) -> &'static str {
    environment.operator = OperatorState::Down(Some(120));
    "No operator is running"
}

#[test]
fn the_cause_of_each_fault_of_the_chaos_run_is_named() {
    use {ClusterFault::*, TimedFault::*};
    let (who, time) = (Victim::Nth(2), Duration::ZERO);
    let of_members =
        [MemberDeleted, PodDeleted, PodEvicted, ContainerKilled, LabelsStripped, DataWiped, VolumeDeleted];
    let of_services =
        [false, true].map(|client| [ServiceEdited { client }, ServiceDeleted { client }]).concat();
    let others = [Scaled(5), Edited(Edit::Resources(1)), TwoMembersDeleted(0), AllPodsDeleted, VolumeLost(0)];
    let blows = of_members.map(|fault| fault(who)).into_iter().chain(of_services).chain(others);
    let blows = blows.chain([CaRotated { new: true }]);
    let lastings = [
        CutOff(0, who),
        LinkCut(0, who),
        Filled(0),
        BadlyEdited(0, BadEdit::Quota),
        BadlyEdited(0, BadEdit::Image),
        Frozen(0, who),
        NodeLost(2),
        KubeletLost(2),
        Drained(2),
        Paused(0),
        OperatorCutOff,
        OperatorCutOffFromMembers,
    ];
    let faults =
        blows.map(|fault| Fault::Cluster(0, fault)).chain(lastings.map(|fault| Fault::Timed(fault, time)));
    for fault in faults.chain([Fault::Operator(OperatorFault::Frozen(time))]) {
        let (mut observed, mut environment) = (healthy(), environment());
        let message = match fault {
            Fault::Cluster(_, it) => inject(it, &mut observed, &mut environment),
            Fault::Timed(it, _) => inject_timed(it, &mut observed, &mut environment),
            // All that shows of them is a Lease that is not renewed.
            Fault::Operator(_) => no_operator(&mut environment),
        };
        let output = json!(findings(&observed, &environment)).to_string();
        assert!(output.contains(message), "{}: {output}", fault.kind());
    }
}
