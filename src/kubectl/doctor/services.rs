//! Findings about Services and the labels that they select by. A port-forward needs neither, so etcd may respond to the
//! plugin and to no client.

use std::collections::BTreeMap;

use etcd_operator_api::{labels, names};
use k8s_openapi::api::core::v1::{Pod, Service};
use kube::ResourceExt as _;

use super::{Environment, Finding, Severity};
use crate::connect::Observation;

const ADVICE: &str = "The operator repairs this within seconds. If it persists, check that the operator is running, and what else edits the object";

pub(super) fn findings(observed: &Observation, environment: &Environment) -> Vec<Finding> {
    let cluster = observed.cluster.name_any();
    // The Pod of a restore has a member's name, and is behind no Service on purpose.
    let members = observed.pods.iter().filter(|pod| !pod.labels().contains_key(labels::HELPER_OF));
    let bare = members.filter(|pod| pod.labels().get(labels::CLUSTER) != Some(&cluster));
    let mut findings: Vec<Finding> = bare
        .map(|pod| {
            let why = format!("The Pod has lost the label {}", labels::CLUSTER);
            Finding::new(Severity::Warning, format!("No Service selects {}", pod.name_any()), why, ADVICE)
        })
        .collect();
    let Some(services) = environment.services.as_ref().filter(|_| !observed.pods.is_empty()) else {
        return findings;
    };
    for (name, port, severity, what) in [
        (names::client_service(&cluster), names::CLIENT_PORT, Severity::Outage, "Clients cannot connect"),
        (
            names::headless_service(&cluster),
            names::PEER_PORT,
            Severity::Warning,
            "Members may not find each other",
        ),
    ] {
        let why = match services.iter().find(|service| service.name_any() == name) {
            None => format!("Service {name} does not exist"),
            Some(service) if is_right(service, &cluster, port, &observed.pods) => continue,
            Some(_) => format!("Service {name} does not route to port {port} of the members"),
        };
        findings.push(Finding::new(severity, what, why, ADVICE));
    }
    findings
}

fn is_right(service: &Service, cluster: &str, port: u16, pods: &[Pod]) -> bool {
    let selectors = [labels::cluster_selector(cluster), labels::voter_selector(cluster)];
    service.spec.as_ref().is_some_and(|spec| {
        // The condition Available explains a Service that waits for authentication.
        let is_ours = |selector: &BTreeMap<String, String>| {
            let mut selector = selector.clone();
            // A defragmentation leaves out one member.
            selector.retain(|key, member| {
                key != labels::SERVES_FOR || !pods.iter().any(|pod| pod.labels().get(key) == Some(member))
            });
            selectors.contains(&selector) || selector.contains_key(labels::AWAITS_AUTH)
        };
        spec.selector.as_ref().is_some_and(is_ours)
            && spec.ports.iter().flatten().any(|has| has.port == i32::from(port))
    })
}
