//! Labels, annotations and the finalizer. Selectors, adoption and the kubelet rely on them.

use std::collections::BTreeMap;

/// Prefix of every key that is the operator's own. Users cannot set such keys through
/// `additionalMetadata`.
pub const PREFIX: &str = "etcd-operator.cozystack.io/";

/// Always [`NAME_VALUE`].
pub const NAME: &str = "app.kubernetes.io/name";
/// Value of [`NAME`].
pub const NAME_VALUE: &str = "etcd";
/// Name of the EtcdCluster.
pub const INSTANCE: &str = "app.kubernetes.io/instance";
/// Always [`MANAGED_BY_VALUE`].
pub const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
/// Value of [`MANAGED_BY`]. The same as the Go operator's, so that its objects are found.
pub const MANAGED_BY_VALUE: &str = "etcd-operator";
/// Name of the EtcdMember, on a member's objects.
pub const COMPONENT: &str = "app.kubernetes.io/component";
/// Name of the EtcdCluster. What selectors use.
pub const CLUSTER: &str = "etcd-operator.cozystack.io/cluster";
/// [`ROLE_VOTER`], on a voter's Pod only. A learner's Pod has no such label.
pub const ROLE: &str = "etcd-operator.cozystack.io/role";
/// Value of [`ROLE`].
pub const ROLE_VOTER: &str = "voter";
/// With several shards, on a cluster's EtcdMembers, Pods, PVCs, Services, PDB and Certificates: its shard and the number of
/// shards, such as "2-of-6". The watches of other shards exclude it.
pub const SHARD: &str = "etcd-operator.cozystack.io/shard";
/// In the selector of a client Service until authentication is on. No Pod has this label, so the Service has no endpoints.
pub const AWAITS_AUTH: &str = "etcd-operator.cozystack.io/awaits-auth";
/// In the selector of a client Service, and on the Pods of the other voters: the member that is being defragmented. It stays on
/// the Pods afterwards.
pub const SERVES_FOR: &str = "etcd-operator.cozystack.io/serves-for";
/// On a helper Pod, in place of [`CLUSTER`]: name of the EtcdCluster. No Service and no PDB selects by it.
pub const HELPER_OF: &str = "etcd-operator.cozystack.io/helper-of";
/// On a Secret: name of the EtcdCluster that may give its password to a user. The operator never sets it.
pub const PASSWORD_FOR: &str = "etcd-operator.cozystack.io/password-for";
/// On the admission policies and bindings that enforce `spec.deletionProtection`: one of [`PROTECTS_VALUES`].
pub const PROTECTS: &str = "etcd-operator.cozystack.io/protects";
/// Values of [`PROTECTS`]. The field needs a policy with each.
pub const PROTECTS_VALUES: [&str; 2] = ["clusters", "namespaces"];

/// Kubernetes' well-known topology key for a node.
pub const HOSTNAME: &str = "kubernetes.io/hostname";
/// Kubernetes' well-known topology key for a zone. Since 1.35 a Pod gets this label too, when it is bound.
pub const ZONE: &str = "topology.kubernetes.io/zone";

/// Velero's own label on each object that it restores.
pub const VELERO_RESTORE: &str = "velero.io/restore-name";
/// Velero's own label: "true" keeps an object out of backups.
pub const VELERO_EXCLUDE: &str = "velero.io/exclude-from-backup";
/// The cluster autoscaler's own annotation. Without it, the autoscaler keeps every node with a Pod of a custom kind.
pub const SAFE_TO_EVICT: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict";

/// Finalizer of an EtcdMember: the member is removed from etcd before the object is deleted.
pub const MEMBER_FINALIZER: &str = "etcd-operator.cozystack.io/member-cleanup";

/// On an EtcdMember: name of the headless Service that its DNS name is under, where that is not the cluster's
/// (an adopted member).
pub const HEADLESS_SERVICE_NAME: &str = "etcd-operator.cozystack.io/headless-service-name";
/// On an EtcdMember: the host in its peer URL, where that is a shorter or longer form of its DNS name (an adopted member).
pub const PEER_HOST: &str = "etcd-operator.cozystack.io/peer-host";
/// On an EtcdMember: directory inside the volume that holds the data (an adopted member), until `status.dataDir` has it.
/// Read it through [`data_dir_subpath`].
pub const DATA_DIR_SUBPATH: &str = "etcd-operator.cozystack.io/data-dir-subpath";
/// On an adopted EtcdMember: the UID of the PVC or Pod that holds its data. Empty until that object is found. It takes
/// precedence over the status, which a backup tool may restore with the UIDs of objects that are gone.
pub const ADOPTED: &str = "etcd-operator.cozystack.io/adopted";
/// On a PVC: a [`crate::VolumeRecord`].
pub const MEMBER: &str = "etcd-operator.cozystack.io/member";
/// On a PVC: "true" if its cluster has continued without it, as after a recovery. Such a PVC is never adopted.
pub const LEFT_BEHIND: &str = "etcd-operator.cozystack.io/left-behind";
/// On an adopted EtcdCluster: "true" means that members run with `--peer-auto-tls`.
pub const PEER_AUTO_TLS: &str = "etcd-operator.cozystack.io/peer-auto-tls";
/// On an EtcdCluster: the Go operator's form of `spec.clientService.trafficDistribution`, which takes precedence.
pub const TRAFFIC_DISTRIBUTION: &str = "etcd-operator.cozystack.io/client-service-traffic-distribution";
/// On an EtcdCluster: "tls" or "plain", the protocol that all its clients use. It lets a change of client TLS close the port
/// to the other protocol.
pub const CLIENTS_USE: &str = "etcd-operator.cozystack.io/clients-use";
/// On an EtcdCluster: "client", "peer" or "client,peer". Only these ports lose TLS when it is removed from the spec.
pub const TURN_OFF_TLS: &str = "etcd-operator.cozystack.io/turn-off-tls";
/// On an EtcdCluster: fingerprints of former client CAs, with commas between them. Members stop trusting these now.
pub const DISTRUST_CA: &str = "etcd-operator.cozystack.io/distrust-ca";
/// On an EtcdCluster: fingerprints of certificates that are held back, with commas between them. These go to all members.
pub const FORCE_CERTIFICATE: &str = "etcd-operator.cozystack.io/force-certificate";
/// On an EtcdCluster: each new value ends the warning that mTLS was removed from the spec.
pub const ACKNOWLEDGE_MTLS_OFF: &str = "etcd-operator.cozystack.io/acknowledge-mtls-off";
/// On an EtcdCluster: the minor, such as "3.5", to which `spec.version` may be lowered.
pub const ALLOW_DOWNGRADE_TO: &str = "etcd-operator.cozystack.io/allow-downgrade-to";
/// On an EtcdCluster: any value but "false" forbids a new, empty cluster. The operator waits for volumes that it can adopt.
pub const ADOPT_ONLY: &str = "etcd-operator.cozystack.io/adopt-only";
/// On an EtcdCluster: "true" stops every action on the cluster. Its status is still updated.
pub const RECONCILE_PAUSED: &str = "etcd-operator.cozystack.io/reconcile-paused";

/// On an EtcdCluster that has lost its quorum for good: the name of the EtcdMember to recover from. The words `force` and
/// `allow-old-revision` may follow, or any other word that makes it a new request. Each value acts at most once.
pub const RECOVER_FROM: &str = "etcd-operator.cozystack.io/recover-from";

/// On the first EtcdMember of a restore in place: the lowest revision that its data may begin with.
pub const RESTORE_REVISION: &str = "etcd-operator.cozystack.io/restore-revision";

/// On an EtcdMember whose volume was filled from a backup: the file, revision and time of that data.
pub const RESTORED: &str = "etcd-operator.cozystack.io/restored";

/// On an EtcdCluster: each new value restarts every member once, like `kubectl rollout restart`. On an EtcdMember: the value
/// that it was last restarted for, or that was set when it was created.
pub const RESTARTED_AT: &str = "etcd-operator.cozystack.io/restarted-at";

/// On a Pod: `--initial-cluster-state`, which the kubelet reads at each start of the container.
pub const INITIAL_CLUSTER_STATE: &str = "etcd-operator.cozystack.io/initial-cluster-state";
/// On a Pod: `--initial-cluster`, which the kubelet reads at each start of the container.
pub const INITIAL_CLUSTER: &str = "etcd-operator.cozystack.io/initial-cluster";
/// On a Pod: how often it was changed only to make the kubelet update the file that `wait-to-join` reads.
pub const JOIN_REMINDERS: &str = "etcd-operator.cozystack.io/join-reminders";
/// On every object with labels or annotations from `additionalMetadata`: their keys, as JSON, so that they can be removed
/// when the spec drops them. Not on an EtcdMember, whose spec has the keys.
pub const ADDITIONAL_METADATA: &str = "etcd-operator.cozystack.io/additional-metadata";
/// On the client Service: the fields and annotations that came from `spec.clientService`, as JSON.
pub const CLIENT_SERVICE: &str = "etcd-operator.cozystack.io/client-service";
/// On a client's Secret: when `ca.crt` last got another CA, in seconds since 1970.
pub const CA_ADDED_AT: &str = "etcd-operator.cozystack.io/ca-added-at";
/// On a Pod: the names of the Secrets with its certificates. The operator's cache keeps no Secret volumes.
pub const CERTIFICATES: &str = "etcd-operator.cozystack.io/certificates";
/// On a Pod: the versions of the Secrets with its certificates. A change makes the kubelet update the files at once.
pub const CERTIFICATE_VERSIONS: &str = "etcd-operator.cozystack.io/certificate-versions";
/// On a Pod: a hash of the CRL that it mounts. A change makes the kubelet update the file at once.
pub const CRL_VERSION: &str = "etcd-operator.cozystack.io/crl-version";
/// On a Pod that mounts the CRL: the last revocation when the Pod was created, in seconds since 1970, or 0.
pub const LAST_REVOCATION: &str = "etcd-operator.cozystack.io/last-revocation";
/// On a member's Pod: 16 bits of a hash of the JWT key that it was created with. More would let a reader guess a weak key.
pub const JWT_KEY: &str = "etcd-operator.cozystack.io/jwt-key";
/// On a PDB: the UID of an evicted Pod. A change makes Kubernetes update the status at once.
pub const LAST_EVICTION: &str = "etcd-operator.cozystack.io/last-eviction";
/// On a Pod: `metadata.generation` of the EtcdMember that it was created from.
pub const MEMBER_GENERATION: &str = "etcd-operator.cozystack.io/member-generation";
/// On a Pod: `<UID of its EtcdMember>/<hash of the spec that it was created from>`. A generation means nothing to another
/// EtcdMember that adopts the Pod.
pub const MEMBER_SPEC: &str = "etcd-operator.cozystack.io/member-spec";
/// On an EtcdMember: `metadata.generation` of the last spec change that needs a new Pod. A Pod created from an earlier
/// generation is outdated. Other spec changes raise `metadata.generation` too.
pub const POD_GENERATION: &str = "etcd-operator.cozystack.io/pod-generation";
/// On an EtcdMember: `metadata.generation` of the last change of `additionalMetadata`. Admission has not seen those labels and
/// annotations on a Pod that was created from an earlier generation.
pub const METADATA_GENERATION: &str = "etcd-operator.cozystack.io/metadata-generation";
/// On an EtcdMember: the permit to restart or defragment it, as `<reason>/<generation>/<Pod UID>`. It is written before the
/// guard is asked, and cleared when the member is a healthy voter again. Other members wait while a permit is open.
pub const PERMIT: &str = "etcd-operator.cozystack.io/permit";
/// On an EtcdMember: "true" if it is prepared but may not join yet. Only the operator sets it.
pub const WAITING: &str = "etcd-operator.cozystack.io/waiting";
/// In the value of [`WAITING`], before the digest of the spec that the member's trial Pod has.
pub const TRIAL_OF: &str = "trial-of-";

/// On an EtcdSnapshot: name of the EtcdSnapshotSchedule that made it and may delete it. Without this label it stays.
pub const SCHEDULE: &str = "etcd-operator.cozystack.io/schedule";
/// On an EtcdDefrag: "true" if members are defragmented even if their volumes may fill up, as `kubectl etcd defrag --force` asks.
pub const FORCE_DEFRAG: &str = "etcd-operator.cozystack.io/force-defrag";
/// On an EtcdDefrag: name of the EtcdDefragPolicy that made it.
pub const DEFRAG_POLICY: &str = "etcd-operator.cozystack.io/defrag-policy";
/// On an EtcdSnapshot that a schedule made, and on an EtcdDefrag that a policy made: the time that it was due.
pub const SCHEDULED_AT: &str = "etcd-operator.cozystack.io/scheduled-at";
/// On the same objects: a sequence number, one more than that of the previous object. A wrong clock cannot change their
/// order.
pub const SCHEDULED_NUMBER: &str = "etcd-operator.cozystack.io/scheduled-number";
/// On a helper Pod: `metadata.generation` of the EtcdCluster that it was made from.
pub const CLUSTER_GENERATION: &str = "etcd-operator.cozystack.io/cluster-generation";
/// On the Pod that checks that a snapshot's file exists: name of the EtcdSnapshot.
pub const FINDS: &str = "etcd-operator.cozystack.io/finds";
/// On the Pod of a schedule's hourly check for its newest file: name of the EtcdSnapshot.
pub const CHECKS: &str = "etcd-operator.cozystack.io/checks";
/// On a recorder Pod: a hash of its spec and labels, and the members whose addresses it has.
pub const RECORDS: &str = "etcd-operator.cozystack.io/records";
/// On an EtcdSnapshot of a schedule with a continuous backup: `verified` if a sample restore will need etcd's HashKV,
/// else `true`.
pub const CONTINUOUS: &str = "etcd-operator.cozystack.io/continuous";
/// On an EtcdSnapshot that a schedule has taken outside its times: `true`.
pub const UNSCHEDULED: &str = "etcd-operator.cozystack.io/unscheduled";
/// On the Pod of a sample restore: name of the EtcdSnapshot.
pub const VERIFIES: &str = "etcd-operator.cozystack.io/verifies";

/// The value of [`RESTARTED_AT`], truncated because it is copied to each member. None if it is empty.
#[must_use]
pub fn restart(annotations: &BTreeMap<String, String>) -> Option<String> {
    request(annotations, RESTARTED_AT)
}

/// The value of [`ACKNOWLEDGE_MTLS_OFF`], truncated because it is copied to the status. None if it is empty.
#[must_use]
pub fn mtls_acknowledgement(annotations: &BTreeMap<String, String>) -> Option<String> {
    request(annotations, ACKNOWLEDGE_MTLS_OFF)
}

fn request(annotations: &BTreeMap<String, String>, key: &str) -> Option<String> {
    /// Longer than any timestamp.
    const LONGEST: usize = 64;
    let request = annotations.get(key).filter(|request| !request.is_empty());
    request.map(|request| request.chars().take(LONGEST).collect())
}

/// Labels of an object that belongs to the cluster as a whole.
#[must_use]
pub fn for_cluster(cluster: &str) -> BTreeMap<String, String> {
    [(NAME, NAME_VALUE), (INSTANCE, cluster), (MANAGED_BY, MANAGED_BY_VALUE), (CLUSTER, cluster)]
        .into_iter()
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}

/// Labels of an object that belongs to one member. The role is not among them: see [`ROLE`].
#[must_use]
pub fn for_member(cluster: &str, member: &str) -> BTreeMap<String, String> {
    let mut labels = for_cluster(cluster);
    labels.insert(COMPONENT.to_owned(), member.to_owned());
    labels
}

/// Labels of a helper Pod. It has each standard key that a member has, because admission policies ask for them. The values
/// differ, because Services select by them. No cluster has a dot in its name.
#[must_use]
pub fn for_helper(cluster: &str) -> BTreeMap<String, String> {
    let instance = format!("{cluster}.helper");
    [
        (NAME, "etcd-snapshot"),
        (INSTANCE, &instance),
        (COMPONENT, "helper"),
        (MANAGED_BY, MANAGED_BY_VALUE),
        (HELPER_OF, cluster),
    ]
    .into_iter()
    .map(|(key, value)| (key.to_owned(), value.to_owned()))
    .collect()
}

/// Selects every Pod of the cluster.
#[must_use]
pub fn cluster_selector(cluster: &str) -> BTreeMap<String, String> {
    BTreeMap::from([(CLUSTER.to_owned(), cluster.to_owned())])
}

/// Selects the Pods of the cluster's voters.
#[must_use]
pub fn voter_selector(cluster: &str) -> BTreeMap<String, String> {
    let mut selector = cluster_selector(cluster);
    selector.insert(ROLE.to_owned(), ROLE_VOTER.to_owned());
    selector
}

/// Selects the Pod of one member.
#[must_use]
pub fn member_selector(cluster: &str, member: &str) -> BTreeMap<String, String> {
    let mut selector = cluster_selector(cluster);
    selector.insert(COMPONENT.to_owned(), member.to_owned());
    selector
}

/// A selector as text, as /scale and list calls take it.
///
/// ```
/// use etcd_operator_api::labels;
/// assert_eq!(labels::as_text(&labels::cluster_selector("db")), "etcd-operator.cozystack.io/cluster=db");
/// ```
#[must_use]
pub fn as_text(selector: &BTreeMap<String, String>) -> String {
    selector.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
}

/// Whether a label can have this value. In a selector, any other text would be read as syntax.
#[must_use]
pub fn is_value(text: &str) -> bool {
    let plain = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_');
    text.len() <= 63 && text.bytes().all(plain) && text.trim_matches(['.', '-', '_']) == text
}

/// Annotations that the cache strips from every object. `kubectl apply` stores a copy of the whole object in this one. The
/// operator could never see such an annotation as correct, so users cannot set it through `additionalMetadata` either.
pub const NOT_KEPT: [&str; 1] = ["kubectl.kubernetes.io/last-applied-configuration"];

/// The operator's own keys plus the user's. The operator's keys win, and a user's key that [`is_reserved`] is dropped,
/// because selectors and adoption rely on those.
#[must_use]
pub fn merged(own: BTreeMap<String, String>, extra: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut all: BTreeMap<String, String> =
        extra.iter().filter(|(key, _)| !is_reserved(key)).map(|(k, v)| (k.clone(), v.clone())).collect();
    all.extend(own);
    all
}

/// Whether a key is the operator's own, or one of [`NOT_KEPT`].
#[must_use]
pub fn is_reserved(key: &str) -> bool {
    key.starts_with(PREFIX) || NOT_KEPT.contains(&key)
}

/// Whether Services, watches, the PDB or `/scale` select objects by the label with this key.
#[must_use]
pub fn is_selected(key: &str) -> bool {
    key.starts_with(PREFIX) || [MANAGED_BY, COMPONENT].contains(&key)
}

/// The value of [`DATA_DIR_SUBPATH`] if it is one safe path component, else `None`, which means the volume's
/// root. It never lets a path leave the volume.
///
/// ```
/// use etcd_operator_api::labels::data_dir_subpath;
/// assert_eq!(data_dir_subpath("default.etcd"), Some("default.etcd"));
/// assert_eq!(data_dir_subpath("../other"), None);
/// ```
#[must_use]
pub fn data_dir_subpath(value: &str) -> Option<&str> {
    let plain = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_');
    let safe =
        !value.is_empty() && value.len() <= 255 && value != "." && value != ".." && value.bytes().all(plain);
    safe.then_some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_those_of_the_go_operator() {
        assert_eq!(
            as_text(&for_member("db", "db-x7k2p")),
            "app.kubernetes.io/component=db-x7k2p,app.kubernetes.io/instance=db,\
             app.kubernetes.io/managed-by=etcd-operator,app.kubernetes.io/name=etcd,\
             etcd-operator.cozystack.io/cluster=db"
        );
        assert_eq!(
            as_text(&voter_selector("db")),
            "etcd-operator.cozystack.io/cluster=db,etcd-operator.cozystack.io/role=voter"
        );
    }

    #[test]
    fn a_users_metadata_never_replaces_what_selectors_rely_on() {
        let extra: BTreeMap<String, String> =
            [(CLUSTER, "junk"), (ROLE, "junk"), (INSTANCE, "junk"), ("team", "a"), (INITIAL_CLUSTER, "junk")]
                .into_iter()
                .map(|(k, v)| (k.to_owned(), v.to_owned()))
                .collect();
        let labels = merged(for_cluster("db"), &extra);
        assert_eq!(labels[CLUSTER], "db");
        assert_eq!(labels[INSTANCE], "db");
        assert_eq!(labels["team"], "a");
        assert!(!labels.contains_key(ROLE), "a learner must not become a voter by a user's label");
        assert!(!labels.contains_key(INITIAL_CLUSTER));
    }

    #[test]
    fn what_the_operator_never_sees_on_an_object_is_never_put_there() {
        let extra =
            NOT_KEPT.into_iter().chain(["note"]).map(|key| (key.to_owned(), "{}".to_owned())).collect();
        assert_eq!(merged(BTreeMap::new(), &extra).into_keys().collect::<Vec<_>>(), ["note"]);
    }

    #[test]
    fn every_label_of_a_selector_is_selected_by() {
        let selectors = [cluster_selector("db"), voter_selector("db"), member_selector("db", "db-x7k2p")];
        let keys = selectors.into_iter().flat_map(BTreeMap::into_keys).chain([MANAGED_BY.to_owned()]);
        assert!(keys.into_iter().all(|key| is_selected(&key)));
        assert!(!is_selected(INSTANCE) && !is_selected("team"));
    }

    #[test]
    fn a_subpath_that_could_leave_the_volume_is_not_used() {
        for bad in ["", ".", "..", "a/b", "/a", "a\\b", "a\0", "a b", "ä"] {
            assert_eq!(data_dir_subpath(bad), None, "{bad:?}");
        }
    }
}
