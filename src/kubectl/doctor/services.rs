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
    findings.extend(services.iter().filter_map(exclusion));
    findings
}

fn exclusion(service: &Service) -> Option<Finding> {
    let (label, name) = (labels::SERVES_FOR, service.name_any());
    let member = service.spec.as_ref()?.selector.as_ref()?.get(label)?;
    Some(Finding::new(
        Severity::Hint,
        format!("Service {name} leaves out {member}"),
        "The operator does that while it defragments the member",
        format!("If no operator is running, remove {label} from the selector with kubectl edit service"),
    ))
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{environment, healthy};

    #[test]
    fn a_member_that_is_left_out_is_named_and_is_an_outage_only_if_no_pod_is_selected() {
        let (mut observed, mut environment) = (healthy(), environment());
        let label = [(labels::SERVES_FOR.to_owned(), "db-x".to_owned())];
        let service =
            environment.services.iter_mut().flatten().find(|s| s.name_any() == "db-client").unwrap();
        service.spec.as_mut().unwrap().selector.as_mut().unwrap().extend(label.clone());
        assert_eq!(findings(&observed, &environment)[0].severity, Severity::Outage);
        observed.pods[0].labels_mut().extend(label);
        let found = findings(&observed, &environment).into_iter().map(|finding| finding.what);
        assert_eq!(Vec::from_iter(found), ["Service db-client leaves out db-x"]);
    }
}
