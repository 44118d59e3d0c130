//! `spec.clients`: the applications that get a Secret.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use crate::AdditionalMetadata;

/// An application that connects to the cluster.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[x_kube(validation = Rule::new("self.name != 'root'").message("a client cannot be named root, because etcd takes its name as the user"))]
// No colon, so that no Issuer signs a name of Kubernetes, such as system:kube-scheduler.
#[x_kube(validation = Rule::new("self.name.matches('^[a-zA-Z0-9][-a-zA-Z0-9_.@]*$')").message("a client's name has only letters, digits and -_.@, and begins with a letter or a digit"))]
#[x_kube(validation = Rule::new("!(has(self.httpGateway) && self.httpGateway && has(self.commonName) && self.commonName)").message("httpGateway excludes commonName: true, because etcd's gateway refuses a certificate with a CN"))]
pub struct ClientSpec {
    /// Name of the client, and without a password the common name (CN) of its certificate. With auth, it must be a name in auth.users.
    #[schemars(length(max = 63))]
    pub name: String,

    /// Whether the client uses etcd's HTTP gateway, as Patroni does. Its certificate then has no CN, which the gateway would
    /// refuse, and with auth it needs a password.
    #[serde(default, rename = "httpGateway", skip_serializing_if = "std::ops::Not::not")]
    pub http_gateway: bool,

    /// For a client whose user has a password: whether its certificate has the CN too, which logs in without that password.
    /// Absent means false, unless the client was listed before it had a password, or under an earlier release.
    #[serde(default, rename = "commonName", skip_serializing_if = "Option::is_none")]
    pub common_name: Option<bool>,

    /// Labels and annotations for this client's Secret, such as those of a tool that copies it to another namespace.
    #[serde(default, rename = "additionalMetadata", skip_serializing_if = "Option::is_none")]
    pub additional_metadata: Option<AdditionalMetadata>,
}
