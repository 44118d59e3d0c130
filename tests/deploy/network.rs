//! The NetworkPolicies, evaluated as Kubernetes specifies them against the labels of the Pods that the operator builds.

use etcd_operator_api::names::{CLIENT_PORT, METRICS_PORT, PEER_PORT, RECORDER_PORT};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::{Selector, SelectorExt as _};
use serde_json::{Value, json};

const TENANT: &str = "tenant";
const HOME: &str = "etcd-operator-system";

/// A Pod by its namespace and labels. An address outside the cluster has no namespace.
type End = (&'static str, Value);

/// Policies, each with the namespace that it is applied in.
struct Network(Vec<(&'static str, Value)>);

fn selects(selector: &Value, labels: &Value) -> bool {
    let selector: LabelSelector = serde_json::from_value(selector.clone()).expect("a selector");
    let labels = serde_json::from_value(labels.clone()).expect("labels");
    Selector::try_from(selector).expect("a valid selector").matches(&labels)
}

/// Whether a list that means "all" when it is absent or empty has such an item.
fn all_or(list: &Value, test: impl Fn(&Value) -> bool) -> bool {
    list.as_array().is_none_or(|list| list.is_empty() || list.iter().any(test))
}

impl Network {
    /// Both namespaces deny these directions, and have these files applied.
    fn denying(directions: &[&str], files: &[(&'static str, &str)]) -> Self {
        let deny = json!({"podSelector": {}, "policyTypes": directions});
        let mut policies = vec![(TENANT, deny.clone()), (HOME, deny)];
        for (namespace, text) in files {
            let documents = serde_saphyr::from_multiple::<Value>(text).expect("YAML");
            policies.extend(documents.iter().map(|policy| (*namespace, policy["spec"].clone())));
        }
        Self(policies)
    }

    fn allows(&self, from: &End, to: &End, protocol: &str, port: u16) -> bool {
        let port_fits = |p: &Value| p["port"] == port && p["protocol"].as_str().unwrap_or("TCP") == protocol;
        [("Egress", "to", from, to), ("Ingress", "from", to, from)].into_iter().all(
            |(direction, key, own, other)| {
                let is_peer = |peer: &Value| {
                    if !peer["ipBlock"].is_null() {
                        return other.0.is_empty();
                    }
                    let in_namespace = peer.get("namespaceSelector").map_or(other.0 == own.0, |selector| {
                        !other.0.is_empty()
                            && selects(selector, &json!({"kubernetes.io/metadata.name": other.0}))
                    });
                    in_namespace && peer.get("podSelector").is_none_or(|selector| selects(selector, &other.1))
                };
                let isolating = self.0.iter().filter(|(namespace, spec)| {
                    let has_type = all_or(&spec["policyTypes"], |kind| kind == direction);
                    *namespace == own.0 && has_type && selects(&spec["podSelector"], &own.1)
                });
                let rules: Vec<&Value> = isolating.map(|(_, spec)| &spec[direction.to_lowercase()]).collect();
                let mut each = rules.iter().filter_map(|rules| rules.as_array()).flatten();
                rules.is_empty()
                    || each.any(|rule| all_or(&rule[key], is_peer) && all_or(&rule["ports"], port_fits))
            },
        )
    }
}

const CLUSTERS: (&str, &str) = (TENANT, include_str!("../../deploy/policies/network.yaml"));
const CLIENTS: (&str, &str) = (TENANT, include_str!("../../deploy/policies/network-clients.yaml"));
const OPERATOR: (&str, &str) = (HOME, include_str!("../../deploy/policies/network-operator.yaml"));

#[test]
fn where_both_directions_are_denied_the_policies_allow_what_is_needed_and_no_more() {
    let network = Network::denying(&["Ingress", "Egress"], &[CLUSTERS, CLIENTS, OPERATOR]);
    // Without the rules for clients, which select every Pod and would hide a gap.
    let bare = Network::denying(&["Ingress", "Egress"], &[CLUSTERS, OPERATOR]);
    let objects = super::built::objects();
    let pod = |name: &str| (TENANT, objects[name]["metadata"]["labels"].clone());
    let deployment: Value = super::object("Deployment", "etcd-operator");
    let operator = (HOME, deployment["spec"]["template"]["metadata"]["labels"].clone());
    let (member, client, outside) = (pod("member"), (TENANT, json!({"app": "a"})), ("", json!({})));
    let (prometheus, dns) = (("monitoring", json!({})), ("kube-system", json!({"k8s-app": "kube-dns"})));

    for (name, _) in objects.iter().filter(|(_, object)| object["kind"] == "Pod") {
        let pod = pod(name);
        // A cache on the node is outside.
        for (server, protocol) in [(&dns, "UDP"), (&dns, "TCP"), (&outside, "UDP")] {
            assert!(bare.allows(&pod, server, protocol, 53), "{name} to DNS");
        }
        assert!(bare.allows(&pod, &outside, "TCP", 443), "{name} to S3");
        assert!(bare.allows(&pod, &("minio", json!({})), "TCP", 9000), "{name} to MinIO");
        assert!(bare.allows(&pod, &member, "TCP", CLIENT_PORT), "{name} to etcd");
        assert!(!network.allows(&pod, &outside, "TCP", 22), "{name} to anything");
    }
    assert!(bare.allows(&member, &member, "TCP", PEER_PORT));
    assert!(bare.allows(&operator, &member, "TCP", CLIENT_PORT));
    assert!(bare.allows(&operator, &pod("snapshot"), "TCP", RECORDER_PORT));
    assert!(bare.allows(&operator, &outside, "TCP", 6443));
    assert!(bare.allows(&prometheus, &member, "TCP", METRICS_PORT));
    assert!(
        bare.allows(&prometheus, &operator, "TCP", 8080) && bare.allows(&prometheus, &operator, "TCP", 8443)
    );
    assert!(network.allows(&client, &member, "TCP", CLIENT_PORT) && network.allows(&client, &dns, "UDP", 53));

    for (name, from) in [("client", &client), ("snapshot", &pod("snapshot")), ("operator", &operator)] {
        assert!(!network.allows(from, &member, "TCP", PEER_PORT), "{name} to the peer port");
    }
    assert!(!network.allows(&("other", member.1.clone()), &member, "TCP", CLIENT_PORT));
    assert!(!network.allows(&client, &outside, "TCP", 443));
    assert!(!network.allows(&client, &operator, "TCP", 8080));
}

#[test]
fn where_only_ingress_is_denied_the_policies_of_clusters_cut_no_other_pod_off() {
    let network = Network::denying(&["Ingress"], &[CLUSTERS]);
    let client = (TENANT, json!({"app": "a"}));
    let member = (TENANT, super::built::objects()["member"]["metadata"]["labels"].clone());
    assert!(network.allows(&client, &member, "TCP", CLIENT_PORT));
    assert!(network.allows(&client, &("", json!({})), "TCP", 5432));
}
