//! `spec.clientService`: how clients reach the cluster.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The values of a Service's `trafficDistribution`.
pub const TRAFFIC_DISTRIBUTIONS: [&str; 3] = ["PreferClose", "PreferSameZone", "PreferSameNode"];

/// Settings of the Service `<cluster>-client`.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct ClientService {
    /// Type of the Service. NodePort and LoadBalancer expose the cluster outside Kubernetes. They take effect only with mTLS,
    /// auth or allowUnauthenticated.
    #[serde(rename = "type", default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<ServiceType>,

    /// Allows exposing a cluster that has neither mTLS nor auth. Any client that reaches the Service can then read and write all
    /// keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_unauthenticated: bool,

    /// Annotations of the Service, such as those of a cloud's load balancer.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schema::metadata_entries")]
    pub annotations: BTreeMap<String, String>,

    /// With type LoadBalancer: the controller that provides it. Kubernetes changes it only if you delete the Service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 317))]
    pub load_balancer_class: Option<String>,

    /// With type LoadBalancer: the networks that may connect, such as 10.0.0.0/8, if the cloud supports that.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), inner(length(max = 64)))]
    #[schemars(extend("x-kubernetes-validations" = [{
        "rule": "self.all(range, range.contains('/'))",
        "message": "each range needs a prefix length. For one address, write 192.0.2.1/32",
    }]))]
    pub load_balancer_source_ranges: Vec<String>,

    /// Which members a client prefers: PreferClose, PreferSameZone or PreferSameNode, as far as Kubernetes supports them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = TRAFFIC_DISTRIBUTIONS))]
    pub traffic_distribution: Option<String>,

    /// Whether the Service has addresses of one IP family or of both.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["SingleStack", "PreferDualStack", "RequireDualStack"]))]
    pub ip_family_policy: Option<String>,

    /// IPv4, IPv6 or both. Kubernetes changes the first family only if you delete the Service.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 2), inner(regex(pattern = crate::patterns::IP_FAMILY)))]
    pub ip_families: Vec<String>,

    /// More DNS names for the server's certificate. Needs selfSigned or certManager in tls.client.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(max = 253), regex(pattern = crate::patterns::DNS_NAME)))]
    pub dns_names: Vec<String>,

    /// More IP addresses for the server's certificate. Needs selfSigned or certManager in tls.client.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(max = 45), regex(pattern = crate::patterns::IP_ADDRESS)))]
    pub ip_addresses: Vec<String>,
}

/// The type of a Service.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServiceType {
    /// Reachable inside Kubernetes.
    #[serde(rename = "ClusterIP")]
    ClusterIp,
    /// Also on a port of every node.
    NodePort,
    /// Also through a load balancer.
    LoadBalancer,
}
