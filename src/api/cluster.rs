//! EtcdCluster: the spec, its defaults and its CEL rules.
//!
//! Every immutable field has two rules at its parent: one compares presence, and one compares the value. A rule on the field
//! itself does not run when the field is absent on either side, so removing and adding it would bypass the rule.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Affinity, LocalObjectReference, PodSecurityContext, ResourceRequirements, Toleration,
    TopologySpreadConstraint,
};
use kube::{CustomResource, KubeSchema};
use serde::{Deserialize, Serialize};

use crate::{
    AdditionalMetadata, AuthSpec, BootstrapSpec, ClientService, ClientSpec, EtcdClusterStatus,
    EtcdClusterTls, EtcdOptions, Evacuation, HelperPods, ObservedClusterSpec, RestoreInPlace, SnapshotBefore,
    StorageSpec, UpdateStrategy, UpdateStrategyType,
};

/// Desired state of the cluster.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
#[kube(
    group = "etcd-operator.cozystack.io",
    version = "v1alpha2",
    kind = "EtcdCluster",
    plural = "etcdclusters",
    singular = "etcdcluster",
    namespaced,
    status = "EtcdClusterStatus",
    derive = "PartialEq",
    shortname = "etcdc",
    category = "etcd",
    doc = "One etcd cluster, kept alive by the operator through etcd's own membership API.",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.readyMembers",
        label_selector_path = ".status.selector"
    ),
    printcolumn(name = "Version", type_ = "string", json_path = ".spec.version"),
    printcolumn(name = "Replicas", type_ = "integer", json_path = ".spec.replicas"),
    printcolumn(name = "Ready", type_ = "integer", json_path = ".status.readyMembers"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(
        name = "Available",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Available")].status"#
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Available")].reason"#
    ),
    printcolumn(
        name = "Progress",
        type_ = "string",
        priority = 1,
        json_path = r#".status.conditions[?(@.type=="Progressing")].reason"#
    ),
    printcolumn(name = "Leader", type_ = "string", priority = 1, json_path = ".status.leader"),
    printcolumn(name = "DB Size", type_ = "integer", priority = 1, json_path = ".status.dbSizeBytes"),
    printcolumn(
        name = "Client Certificate Until",
        type_ = "string",
        priority = 1,
        json_path = ".status.certificates.clientExpires"
    ),
    printcolumn(
        name = "Peer Certificate Until",
        type_ = "string",
        priority = 1,
        json_path = ".status.certificates.peerExpires"
    ),
    printcolumn(name = "Cluster ID", type_ = "string", priority = 1, json_path = ".status.clusterID"),
    printcolumn(name = "Running", type_ = "string", json_path = ".status.runningVersion"),
    printcolumn(name = "Problem", type_ = "string", json_path = ".status.problem"),
    validation = (
        "size(self.metadata.name) <= 56",
        "metadata.name may have at most 56 characters, because the Service <name>-client may have 63"
    ),
    validation = (
        "!self.metadata.name.contains('.')",
        "metadata.name must not contain a dot, because Services and Pod host names carry it"
    ),
    validation = (
        "!has(self.spec.auth) || !has(oldSelf.spec.auth) || !has(self.spec.auth.rootCredentialsSecretRef) || !has(oldSelf.spec.auth.rootCredentialsSecretRef) || self.spec.auth.rootCredentialsSecretRef == oldSelf.spec.auth.rootCredentialsSecretRef || size(oldSelf.spec.auth.rootCredentialsSecretRef.name) > 253 || !oldSelf.spec.auth.rootCredentialsSecretRef.name.matches('^[a-z0-9]+((-+|[.])[a-z0-9]+)*$') || (has(oldSelf.status) && has(oldSelf.status.conditions) && oldSelf.status.conditions.exists(c, c.reason == 'AuthCredentialsUnusable'))",
        "auth cannot be changed to another rootCredentialsSecretRef, unless the name is invalid or the status says AuthCredentialsUnusable. Change the password in the Secret instead"
    )
)]
#[x_kube(
    validation = Rule::new("!(has(self.replicas) && self.replicas == 0 && has(self.storage) && has(self.storage.medium) && self.storage.medium == 'Memory')")
        .message("replicas 0 cannot be combined with storage.medium Memory: pausing would throw the data away. Keep replicas at 1 or more. Deleting the cluster destroys the data too"),
    validation = Rule::new("!(has(self.storage) && has(self.storage.medium) && self.storage.medium == 'Memory') || (has(self.storage.size) && quantity(string(self.storage.size)).isGreaterThan(quantity('0')))")
        .message("storage.size must be greater than 0 with storage.medium Memory: it is the limit of the tmpfs"),
    validation = Rule::new("!(has(oldSelf.auth) && has(oldSelf.auth.enabled) && oldSelf.auth.enabled) || (has(self.auth) && has(self.auth.enabled) && self.auth.enabled)")
        .message("auth cannot be turned off. Copy the keys to a new cluster with etcdctl make-mirror"),
    validation = Rule::new("(has(oldSelf.auth) && has(oldSelf.auth.enabled) && oldSelf.auth.enabled) || !(has(self.auth) && has(self.auth.enabled) && self.auth.enabled) || !(has(oldSelf.tls) && has(oldSelf.tls.client) && (has(oldSelf.tls.client.selfSigned) || has(oldSelf.tls.client.operatorClientSecretRef) || (has(oldSelf.tls.client.certManager) && has(oldSelf.tls.client.certManager.operatorClientIssuerRef)))) || (has(self.tls) && has(self.tls.client) && (has(self.tls.client.selfSigned) || has(self.tls.client.operatorClientSecretRef) || (has(self.tls.client.certManager) && has(self.tls.client.certManager.operatorClientIssuerRef))))")
        .message("one edit cannot turn auth on and mTLS off, because etcd would let every client in meanwhile. Turn auth on, and wait for status.authEnabled"),
    validation = Rule::new("!has(self.auth) || has(self.auth.enabled) || !(has(self.auth.users) || has(self.auth.roles))")
        .message("auth.users and auth.roles need auth.enabled. Set it to false to give clients their passwords first"),
    validation = Rule::new("!(has(self.auth) && has(self.auth.enabled) && self.auth.enabled) || (has(self.tls) && has(self.tls.client)) || (has(self.auth.allowPlaintext) && self.auth.allowPlaintext)")
        .message("auth.enabled needs tls.client, or auth.allowPlaintext to send passwords unencrypted"),
    validation = Rule::new("!has(self.clientService) || !((has(self.clientService.dnsNames) && size(self.clientService.dnsNames) > 0) || (has(self.clientService.ipAddresses) && size(self.clientService.ipAddresses) > 0)) || (has(self.tls) && has(self.tls.client) && !has(self.tls.client.serverSecretRef))")
        .message("clientService.dnsNames and ipAddresses need selfSigned or certManager in tls.client. With your own Secret, put the names into its certificate"),
    validation = Rule::new("!has(self.clientService) || (has(self.clientService.type) && self.clientService.type == 'LoadBalancer') || !(has(self.clientService.loadBalancerClass) || (has(self.clientService.loadBalancerSourceRanges) && size(self.clientService.loadBalancerSourceRanges) > 0))")
        .message("clientService.loadBalancerClass and loadBalancerSourceRanges need the type LoadBalancer"),
    validation = Rule::new("!has(self.clientService) || !has(self.clientService.ipFamilies) || size(self.clientService.ipFamilies) < 2 || (has(self.clientService.ipFamilyPolicy) && self.clientService.ipFamilyPolicy != 'SingleStack')")
        .message("two clientService.ipFamilies need the ipFamilyPolicy PreferDualStack or RequireDualStack"),
    validation = Rule::new("!has(self.tls) || !has(self.tls.client) || !has(self.tls.client.certManager) || !has(self.clients) || size(self.clients) == 0 || !has(self.tls.client.certManager.operatorClientIssuerRef) || !self.tls.client.certManager.operatorClientIssuerRef.kind.contains('Cluster')")
        .message("clients needs an issuer of this namespace in operatorClientIssuerRef. A ClusterIssuer would sign the names of other clusters' users"),
    validation = Rule::new("!has(self.tls) || !has(self.tls.client) || !has(self.tls.client.certManager) || !has(self.clientService) || !((has(self.clientService.dnsNames) && size(self.clientService.dnsNames) > 0) || (has(self.clientService.ipAddresses) && size(self.clientService.ipAddresses) > 0)) || !self.tls.client.certManager.serverIssuerRef.kind.contains('Cluster')")
        .message("clientService cannot ask a ClusterIssuer for names, which may be those of other servers. Add them to the Certificate <cluster>-server"),
    validation = Rule::new("(has(self.options) && has(self.options.jwt)) == (has(oldSelf.options) && has(oldSelf.options.jwt)) && (!has(self.options) || !has(self.options.jwt) || (self.options.jwt.secretRef == oldSelf.options.jwt.secretRef && self.options.jwt.signMethod == oldSelf.options.jwt.signMethod))")
        .message("options.jwt cannot be added, removed or given another key, because members would refuse each other's tokens. Restore a snapshot into a new cluster"),
    validation = Rule::new("!has(self.clients) || !(has(self.auth) && has(self.auth.enabled) && self.auth.enabled) || self.clients.all(c, !has(c.httpGateway) || !c.httpGateway || (has(self.auth.users) && self.auth.users.exists(u, u.name == c.name && has(u.passwordSecretRef))))")
        .message("a client with httpGateway logs in by password. Give it an entry with a passwordSecretRef in auth.users"),
    validation = Rule::new("!has(self.options) || !has(self.options.cipherSuites) || size(self.options.cipherSuites) == 0 || !has(self.tls) || !has(self.tls.client) || !has(self.tls.client.selfSigned) || 'TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256' in self.options.cipherSuites")
        .message("with selfSigned, options.cipherSuites needs TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, because the server's key is ECDSA"),
    validation = Rule::new("!has(self.options) || !has(self.options.jwt) || self.options.jwt.signMethod != 'EdDSA' || !(self.version.startsWith('3.5.') || self.version.startsWith('v3.5.'))")
        .message("the signMethod EdDSA needs etcd 3.6 or newer"),
    validation = Rule::new("has(self.bootstrap) == has(oldSelf.bootstrap)")
        .message("bootstrap cannot be added to or removed from an existing cluster: it is read once, when the cluster begins"),
    validation = Rule::new("!has(self.bootstrap) || !has(oldSelf.bootstrap) || self.bootstrap == oldSelf.bootstrap")
        .message("bootstrap cannot be changed on an existing cluster: it is read once, when the cluster begins"),
    validation = Rule::new("!has(self.restoreInPlace) || !(has(self.storage) && has(self.storage.medium) && self.storage.medium == 'Memory')")
        .message("restoreInPlace cannot be combined with storage.medium Memory: stopping the members would lose their data. Restore into a new cluster on volumes"),
    validation = Rule::new("!(has(self.bootstrap) && has(self.bootstrap.restore)) || !(has(self.storage) && has(self.storage.medium) && self.storage.medium == 'Memory')")
        .message("bootstrap.restore cannot be combined with storage.medium Memory: each restart of the first Pod would restore again. Use a volume")
)]
pub struct EtcdClusterSpec {
    /// Number of members. Use an odd number. etcd advises 7 at most. 0 scales it to zero: its Pods are deleted and its data
    /// is kept.
    #[serde(default = "default_replicas")]
    #[schemars(range(min = 0))]
    pub replicas: i32,

    /// etcd version, such as 3.6.18 or v3.6.18.
    #[serde(deserialize_with = "crate::values::version")]
    #[schemars(with = "String", regex(pattern = crate::values::VERSION))]
    pub version: String,

    /// Storage for each member's data directory.
    #[serde(default)]
    pub storage: StorageSpec,

    /// Seconds after which an unfinished change is reported as stuck. The operator keeps retrying.
    #[serde(default = "default_progress_deadline")]
    #[schemars(range(min = 1))]
    pub progress_deadline_seconds: i32,

    /// TLS for the client and peer ports. Absent means plaintext. TLS can be turned on and off while the cluster runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<EtcdClusterTls>,

    /// etcd's authentication and RBAC. It can be turned on while the cluster runs, but not off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth: Option<AuthSpec>,

    /// Applications that connect. Each gets a Secret `<cluster>-client-<name>` with the endpoints and its credentials. With
    /// selfSigned, removing a client revokes its certificates and restarts each member once. No other change restarts a member.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub clients: Vec<ClientSpec>,

    /// Settings of the Service `<cluster>-client`, and more names for the server's certificate. A change restarts no member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_service: Option<ClientService>,

    /// Initial data of the cluster. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap: Option<BootstrapSpec>,

    /// Replaces all data of this cluster with a snapshot, once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_in_place: Option<RestoreInPlace>,

    /// Requests and limits of the etcd container. Absent means requests of 100m CPU and 128Mi memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,

    /// Labels and annotations for every object that the operator creates for this cluster. Of its Secrets, only those of
    /// clients get the annotations.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub additional_metadata: Option<AdditionalMetadata>,

    /// Affinity of the members' Pods. Pods also prefer nodes and zones that have no other member of the cluster, unless a
    /// podAntiAffinity selects the members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub affinity: Option<Affinity>,

    /// Topology spread constraints of the members' Pods. They replace the default preference for different zones. One with the
    /// topologyKey kubernetes.io/hostname replaces that for different nodes too, and with a maxSkew above 1 no voter is moved.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub topology_spread_constraints: Vec<TopologySpreadConstraint>,

    /// etcd tuning flags.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub options: Option<EtcdOptions>,

    /// Repository of the etcd image, among those that the operator's administrator allows. Absent means the operator's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::image_repository")]
    pub image_repository: Option<String>,

    /// Text that follows `v<version>` in the tag of the etcd image, such as -fips.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::image_tag_suffix")]
    pub image_tag_suffix: Option<String>,

    /// Pull secrets for the images of members and helper Pods.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "crate::schema::local_object_references")]
    pub image_pull_secrets: Vec<LocalObjectReference>,

    /// PriorityClass of the members' Pods. It decides which Pods are preempted when nodes are full.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::priority_class")]
    pub priority_class_name: Option<String>,

    /// Tolerations of the members' Pods.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tolerations: Vec<Toleration>,

    /// Node selector of the members' Pods.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub node_selector: BTreeMap<String, String>,

    /// Security context of the Pods of members and of helper Pods, as in a Pod. Absent means user, group and fsGroup 65532.
    /// `{}` leaves the IDs to the platform, as OpenShift requires. Unless you set them, seccompProfile is RuntimeDefault, and
    /// runAsNonRoot is true for every user but 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_security_context: Option<PodSecurityContext>,

    /// Resources and proxy of the Pods that take, restore, verify and delete snapshots. A change restarts no member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub helper_pods: Option<HelperPods>,

    /// How spec changes are rolled out to running members. Absent means RollingUpdate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub update_strategy: Option<UpdateStrategy>,

    /// Replaces a member whose node stays cordoned, tainted or deleted with one on another node. Absent means off, and `{}`
    /// turns it on. The operator needs the permission to watch Nodes. A change restarts no member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evacuation: Option<Evacuation>,

    /// Whether the operator moves the leadership away from a leader that has a dead link to a voter, or a much slower disk
    /// than its followers. Absent means true. A change restarts no member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_leader_transfer: Option<bool>,

    /// If true, the API server refuses to delete this EtcdCluster and its namespace. It needs the admission policies that come
    /// with the operator, and Kubernetes 1.30. It does not stop the deletion of the CRD. A change restarts no member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion_protection: Option<bool>,
}

/// Three: the smallest cluster that survives the loss of a member.
pub(crate) fn default_replicas() -> i32 {
    3
}

/// Ten minutes, the Go operator's value.
pub(crate) fn default_progress_deadline() -> i32 {
    600
}

impl EtcdClusterSpec {
    /// A spec with every default: three members of this version of etcd on 1Gi volumes.
    #[must_use]
    pub fn new(version: impl Into<String>) -> Self {
        Self {
            replicas: default_replicas(),
            version: crate::values::bare_version(&version.into()),
            storage: StorageSpec::default(),
            progress_deadline_seconds: default_progress_deadline(),
            tls: None,
            auth: None,
            clients: Vec::new(),
            client_service: None,
            bootstrap: None,
            restore_in_place: None,
            resources: None,
            additional_metadata: None,
            affinity: None,
            topology_spread_constraints: Vec::new(),
            options: None,
            image_repository: None,
            image_tag_suffix: None,
            image_pull_secrets: Vec::new(),
            priority_class_name: None,
            tolerations: Vec::new(),
            node_selector: BTreeMap::new(),
            pod_security_context: None,
            helper_pods: None,
            update_strategy: None,
            evacuation: None,
            auto_leader_transfer: None,
            deletion_protection: None,
        }
    }

    /// Whether `deletionProtection` is true.
    #[must_use]
    pub fn is_deletion_protected(&self) -> bool {
        self.deletion_protection == Some(true)
    }

    /// The entries of `auth.users`. Also while authentication is off, so that clients can get their passwords first.
    #[must_use]
    pub fn users(&self) -> &[crate::AuthUser] {
        self.auth.as_ref().and_then(|auth| auth.users.as_deref()).unwrap_or_default()
    }

    /// Whether the operator may restart members for a changed spec. It may unless the spec says OnDelete.
    #[must_use]
    pub fn rolls(&self) -> bool {
        self.update_strategy
            .as_ref()
            .is_none_or(|strategy| strategy.kind == UpdateStrategyType::RollingUpdate)
    }

    /// The snapshot that is taken before a change of version.
    #[must_use]
    pub fn snapshot_before(&self) -> Option<&SnapshotBefore> {
        self.update_strategy.as_ref()?.snapshot_before.as_ref()
    }
}

impl From<&EtcdClusterSpec> for ObservedClusterSpec {
    /// Without TLS, because the members' certificates are decided separately.
    fn from(spec: &EtcdClusterSpec) -> Self {
        Self {
            replicas: spec.replicas,
            version: spec.version.clone(),
            // `whenDeleted` is not part of the member template.
            storage: StorageSpec { when_deleted: None, ..spec.storage.clone() },
            resources: spec.resources.clone(),
            affinity: spec.affinity.clone(),
            topology_spread_constraints: spec.topology_spread_constraints.clone(),
            additional_metadata: spec.additional_metadata.clone(),
            options: spec.options.clone(),
            image_repository: spec.image_repository.clone(),
            image_tag_suffix: spec.image_tag_suffix.clone(),
            image_pull_secrets: spec.image_pull_secrets.clone(),
            priority_class_name: spec.priority_class_name.clone(),
            tolerations: spec.tolerations.clone(),
            node_selector: spec.node_selector.clone(),
            pod_security_context: spec.pod_security_context.clone(),
            tls: None,
        }
    }
}

impl EtcdCluster {
    /// Whether the annotation `reconcile-paused` is set. Not the same as `replicas: 0`.
    #[must_use]
    pub fn is_reconcile_paused(&self) -> bool {
        let value =
            self.metadata.annotations.as_ref().and_then(|all| all.get(crate::labels::RECONCILE_PAUSED));
        value.is_some_and(|value| value == "true")
    }

    /// The status, or an empty one when none was written yet.
    #[must_use]
    pub fn status_or_default(&self) -> EtcdClusterStatus {
        self.status.clone().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_on_delete_keeps_the_operator_from_rolling() {
        let rolls = |strategy: Value| {
            let spec = json!({"version": "3.6.18", "updateStrategy": strategy});
            serde_json::from_value::<EtcdClusterSpec>(spec).unwrap().rolls()
        };
        assert!(EtcdClusterSpec::new("3.6.18").rolls());
        assert!(rolls(json!({})));
        assert!(rolls(json!({"type": "RollingUpdate"})));
        assert!(!rolls(json!({"type": "OnDelete"})));
    }
}
