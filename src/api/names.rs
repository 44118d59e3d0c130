//! The names of all objects, and the addresses that follow from them.
//!
//! They must never change: the peer URLs and volumes of running clusters are found by them.

use k8s_openapi::jiff::Timestamp;

/// Port on which members serve clients.
pub const CLIENT_PORT: u16 = 2379;
/// Port on which members talk to each other.
pub const PEER_PORT: u16 = 2380;
/// Port of /metrics, /health, /readyz and /livez. Plain HTTP, always on.
pub const METRICS_PORT: u16 = 2381;
/// The container that runs etcd.
pub const CONTAINER: &str = "etcd";
/// The container that fills a new member's volume with a snapshot.
pub const RESTORE_CONTAINER: &str = "restore";
/// The init container that installs the agent binary for the restore container.
pub const INSTALL_CONTAINER: &str = "install-tools";
/// The init container after which the kubelet publishes the IP of a member's Pod.
pub const PUBLISH_CONTAINER: &str = "publish-ip";
/// The init container in which the Pod of a waiting member waits.
pub const WAIT_CONTAINER: &str = "wait-to-join";
/// The container that takes a snapshot.
pub const SNAPSHOT_CONTAINER: &str = "snapshot-agent";
/// The volume with the data, in the Pod.
pub const DATA_VOLUME: &str = "data";
/// ServiceAccount of Pods that reach S3 without a Secret. The name is fixed, so that a spec cannot borrow another account.
pub const BACKUP_ACCOUNT: &str = "etcd-operator-backup";

/// Longest name of a cluster: `<cluster>-client` is a Service, and Services may have 63 characters.
/// A member's name (`<cluster>-` and 5 more) is its Pod's hostname and fits too.
pub const MAX_CLUSTER_NAME: usize = 56;

/// Characters of a member's suffix: those that Kubernetes itself uses for generated names. No vowels and none
/// that are easily confused.
pub const SUFFIX_ALPHABET: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";
/// Characters in a member's suffix. 27^5 is 14 million, and a name is never used twice.
pub const SUFFIX_LEN: usize = 5;

/// Whether the operator creates this container. Any other is injected.
#[must_use]
pub fn is_own_container(name: &str) -> bool {
    let init = [INSTALL_CONTAINER, PUBLISH_CONTAINER, RESTORE_CONTAINER, WAIT_CONTAINER];
    [CONTAINER, SNAPSHOT_CONTAINER].contains(&name) || init.contains(&name)
}

/// Why a name cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The name is too long for the objects that are named after the cluster.
    #[error(
        "the cluster's name has {len} characters, but at most {MAX_CLUSTER_NAME} are allowed, because the Service <name>-client may have 63. Create the cluster under a shorter name"
    )]
    TooLong {
        /// Its length.
        len: usize,
    },
    /// The name cannot be the name of a Service.
    #[error(
        "the cluster's name {name:?} cannot be used for a Service and for host names: it must consist of a-z, 0-9 and '-', without dots. Create the cluster under another name"
    )]
    NotALabel {
        /// The name.
        name: String,
    },
    /// A suffix that was not made by [`suffix`].
    #[error("the suffix {suffix:?} is not {SUFFIX_LEN} characters of the suffix alphabet")]
    BadSuffix {
        /// The suffix.
        suffix: String,
    },
}

/// Checks that every name derived from a cluster's name can exist.
///
/// A name that begins with a digit passes: Kubernetes 1.36 and newer take it for a Service. Older ones refuse the
/// Service itself, with their own error.
///
/// # Errors
/// [`NameError::TooLong`] or [`NameError::NotALabel`]. The CRD refuses the same; this is for objects that
/// were stored under an older CRD.
pub fn check_cluster_name(cluster: &str) -> Result<(), NameError> {
    if cluster.len() > MAX_CLUSTER_NAME {
        return Err(NameError::TooLong { len: cluster.len() });
    }
    let plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
    let hyphen_outside = cluster.starts_with('-') || cluster.ends_with('-');
    if !cluster.is_empty() && cluster.bytes().all(plain) && !hyphen_outside {
        Ok(())
    } else {
        Err(NameError::NotALabel { name: cluster.to_owned() })
    }
}

/// Makes a suffix from five random numbers. The caller brings the randomness, so that a test can repeat it.
///
/// ```
/// assert_eq!(etcd_operator_api::names::suffix([0, 1, 26, 27, 255]), "bc9bq");
/// ```
#[must_use]
pub fn suffix(random: [u8; SUFFIX_LEN]) -> String {
    // 256 is no multiple of 27, so some letters are likelier by one part in ten. That costs nothing
    // here: a suffix need not be secret, only unused.
    random.iter().map(|&r| char::from(SUFFIX_ALPHABET[usize::from(r) % SUFFIX_ALPHABET.len()])).collect()
}

/// Name of a new member: `<cluster>-<suffix>`.
///
/// # Errors
/// [`NameError`] if the cluster's name or the suffix does not fit. Whether the name was used before is for the
/// caller to know.
///
/// ```
/// use etcd_operator_api::names;
/// assert_eq!(names::member("db", "x7k2p").unwrap(), "db-x7k2p");
/// ```
pub fn member(cluster: &str, suffix: &str) -> Result<String, NameError> {
    check_cluster_name(cluster)?;
    if suffix.len() != SUFFIX_LEN || !suffix.bytes().all(|b| SUFFIX_ALPHABET.contains(&b)) {
        return Err(NameError::BadSuffix { suffix: suffix.to_owned() });
    }
    Ok(format!("{cluster}-{suffix}"))
}

/// Name of the Pod that takes a snapshot: the EtcdSnapshot's, cut so that the Pod's host name holds it all, and the
/// beginning of its UID. So there is never a second Pod beside the first.
///
/// ```
/// let uid = "0d14dce4-5312-474c-aa96-ba6c327c1ff8";
/// assert_eq!(etcd_operator_api::names::snapshot_pod("nightly.db", uid), "nightly.db-0d14dce4");
/// ```
#[must_use]
pub fn snapshot_pod(snapshot: &str, uid: &str) -> String {
    let cut = snapshot.get(..63 - 1 - 8).unwrap_or(snapshot);
    format!("{}-{}", cut.trim_end_matches(['.', '-']), uid.get(..8).unwrap_or(uid))
}

/// Name of the Pod that checks that a snapshot's file exists, before an older snapshot in another location is deleted.
#[must_use]
pub fn finding_pod(snapshot: &str, uid: &str) -> String {
    snapshot_pod(&format!("find-{snapshot}"), uid)
}

/// Name of the Pod of a schedule's hourly check for the file of this snapshot.
#[must_use]
pub fn checking_pod(snapshot: &str, uid: &str) -> String {
    snapshot_pod(&format!("check-{snapshot}"), uid)
}

/// The port at which a recorder reports to the operator.
pub const RECORDER_PORT: u16 = 2382;

/// Name of a schedule's recorder Pod. `suffix` differs for each, because an earlier Pod may linger on a lost node.
#[must_use]
pub fn recorder_pod(schedule: &str, suffix: u32) -> String {
    snapshot_pod(&format!("record-{schedule}"), &format!("{suffix:08x}"))
}

/// Name of the Pod of a snapshot's sample restore.
#[must_use]
pub fn verification_pod(snapshot: &str, uid: &str) -> String {
    snapshot_pod(&format!("verify-{snapshot}"), uid)
}

/// Name of the EtcdSnapshot that a schedule makes for a time: the schedule's and that time in UTC, to the minute. So there is
/// never a second one for the same time, whatever the clock did meanwhile.
///
/// ```
/// let due = "2026-12-18T03:00:00Z".parse().unwrap();
/// assert_eq!(etcd_operator_api::names::scheduled_snapshot("nightly", due), "nightly-20261218-0300");
/// ```
#[must_use]
pub fn scheduled_snapshot(schedule: &str, due: Timestamp) -> String {
    // Only `@every` has times within a minute.
    let format = if due.as_second() % 60 == 0 { "%Y%m%d-%H%M" } else { "%Y%m%d-%H%M%S" };
    format!("{schedule}-{}", due.strftime(format))
}

/// Name of the EtcdDefrag that a policy makes for a cluster: the policy's, when the window began in UTC, and the cluster's.
///
/// ```
/// let window = "2026-12-18T03:00:00Z".parse().unwrap();
/// assert_eq!(etcd_operator_api::names::scheduled_defrag("weekly", window, "db"), "weekly-20261218-0300-db");
/// ```
#[must_use]
pub fn scheduled_defrag(policy: &str, window: Timestamp, cluster: &str) -> String {
    format!("{}-{cluster}", scheduled_snapshot(policy, window))
}

/// Name of the EtcdSnapshot that is taken before a change of version: the cluster's, and since when that waits, in UTC. So an
/// operator that restarts finds it, and an older one is never taken for it.
///
/// ```
/// let since = "2026-12-18T03:00:07Z".parse().unwrap();
/// assert_eq!(etcd_operator_api::names::upgrade_snapshot("db", since), "db-before-upgrade-20261218-030007");
/// ```
#[must_use]
pub fn upgrade_snapshot(cluster: &str, since: Timestamp) -> String {
    format!("{cluster}-before-upgrade-{}", since.strftime("%Y%m%d-%H%M%S"))
}

/// Name of the PersistentVolumeClaim of a member.
#[must_use]
pub fn pvc(member: &str) -> String {
    format!("data-{member}")
}

/// The member whose PVC has this name.
#[must_use]
pub fn member_of_pvc(pvc: &str) -> Option<&str> {
    pvc.strip_prefix("data-")
}

/// Name of the headless Service, under which members have their DNS names.
#[must_use]
pub fn headless_service(cluster: &str) -> String {
    cluster.to_owned()
}

/// Name of the Service for clients.
#[must_use]
pub fn client_service(cluster: &str) -> String {
    format!("{cluster}-client")
}

/// The Secret of an entry of `spec.clients`.
#[must_use]
pub fn client_secret(cluster: &str, client: &str) -> String {
    format!("{cluster}-client-{}", client_in_names(client))
}

/// A client's name as a part of an object's name. etcd allows more in a user's name than a DNS label does. Such a name gets a hash,
/// so that `a_b` and `a-b` have different Secrets.
#[must_use]
pub fn client_in_names(client: &str) -> String {
    let label = client.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let label = label.trim_end_matches('-');
    // FNV-1a.
    let hash =
        client.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    if label == client { client.to_owned() } else { format!("{label}.{hash:08x}") }
}

/// The cert-manager Certificate of an entry of `spec.clients`. Its Secret must not have the name of another client's.
#[must_use]
pub fn client_certificate(cluster: &str, client: &str) -> String {
    format!("{cluster}-app-{}", client_in_names(client))
}

/// Name of the PodDisruptionBudget.
#[must_use]
pub fn disruption_budget(cluster: &str) -> String {
    cluster.to_owned()
}

/// Name of the Certificate for the client port.
#[must_use]
pub fn server_certificate(cluster: &str) -> String {
    format!("{cluster}-server")
}

/// Name of the Certificate that the operator presents.
#[must_use]
pub fn operator_client_certificate(cluster: &str) -> String {
    format!("{cluster}-operator-client")
}

/// Name of the Certificate for the peer port.
#[must_use]
pub fn peer_certificate(cluster: &str) -> String {
    format!("{cluster}-peer")
}

/// Name of the Secret that a Certificate is stored in.
///
/// ```
/// use etcd_operator_api::names;
/// assert_eq!(names::certificate_secret(&names::server_certificate("db")), "db-server-tls");
/// ```
#[must_use]
pub fn certificate_secret(certificate: &str) -> String {
    format!("{certificate}-tls")
}

/// Names of the two Secrets from which members read a certificate. The operator writes them; the Secret that the spec names
/// is only copied from.
///
/// ```
/// use etcd_operator_api::names;
/// assert_eq!(names::certificate_copies(&names::peer_certificate("db")), ["db-peer-copy-a", "db-peer-copy-b"]);
/// ```
#[must_use]
pub fn certificate_copies(certificate: &str) -> [String; 2] {
    ["a", "b"].map(|copy| format!("{certificate}-copy-{copy}"))
}

/// Name of the Secret with a certificate that the operator has signed. It is not that of a Certificate, so that a cluster can
/// change from one to the other.
///
/// ```
/// use etcd_operator_api::names;
/// assert_eq!(names::signed_secret(&names::peer_certificate("db")), "db-peer-signed");
/// ```
#[must_use]
pub fn signed_secret(certificate: &str) -> String {
    format!("{certificate}-signed")
}

/// Name of the Secret with the self-signed CA that issues this certificate.
///
/// ```
/// use etcd_operator_api::names;
/// assert_eq!(names::ca_secret(&names::peer_certificate("db")), "db-peer-ca");
/// ```
#[must_use]
pub fn ca_secret(certificate: &str) -> String {
    format!("{certificate}-ca")
}

/// Name of the Secret with the CRL of the client port.
#[must_use]
pub fn crl_secret(cluster: &str) -> String {
    format!("{}-crl", server_certificate(cluster))
}

/// Name of the Secret with the keys `username` and `password` that the operator generates if `auth` names no Secret for root.
/// A restore gives root that password, so a restored cluster needs no Secret of the cluster that was backed up.
#[must_use]
pub fn generated_root_password(cluster: &str) -> String {
    format!("{cluster}-root-password")
}

/// Name of the Secret in which the operator keeps the password of etcd's user root.
#[must_use]
pub fn root_password(cluster: &str) -> String {
    format!("{cluster}-root-password-copy")
}

/// The Secret with the key of `options.jwt` that is in force.
#[must_use]
pub fn jwt_key(cluster: &str) -> String {
    format!("{cluster}-jwt-key-copy")
}

/// `--initial-cluster-token` of a new cluster. The UID keeps two clusters that had the same name apart.
///
/// ```
/// assert_eq!(etcd_operator_api::names::cluster_token("ns", "db", "1-2-3"), "ns-db-1-2-3");
/// ```
#[must_use]
pub fn cluster_token(namespace: &str, cluster: &str, uid: &str) -> String {
    format!("{namespace}-{cluster}-{uid}")
}

/// Whether a port speaks TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Scheme {
    /// Plain.
    #[default]
    Http,
    /// TLS.
    Https,
}

impl Scheme {
    /// The scheme in a URL.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
        }
    }
}

/// DNS name of a member. `service` is [`headless_service`], or what an adopted member's annotation says. It does
/// not contain the cluster domain, so it resolves in clusters of any domain.
///
/// ```
/// assert_eq!(etcd_operator_api::names::host("db-x7k2p", "db", "ns"), "db-x7k2p.db.ns.svc");
/// ```
#[must_use]
pub fn host(member: &str, service: &str, namespace: &str) -> String {
    format!("{member}.{service}.{namespace}.svc")
}

/// Peer URL of a member. Members are matched by it, so a member's address must never change.
///
/// ```
/// use etcd_operator_api::names::{Scheme, peer_url};
/// assert_eq!(peer_url(Scheme::Http, "db-x7k2p", "db", "ns"), "http://db-x7k2p.db.ns.svc:2380");
/// ```
#[must_use]
pub fn peer_url(scheme: Scheme, member: &str, service: &str, namespace: &str) -> String {
    format!("{}://{}:{PEER_PORT}", scheme.as_str(), host(member, service, namespace))
}

/// Client URL of a member, as it advertises it.
///
/// ```
/// use etcd_operator_api::names::{Scheme, client_url};
/// assert_eq!(client_url(Scheme::Https, "db-x7k2p", "db", "ns"), "https://db-x7k2p.db.ns.svc:2379");
/// ```
#[must_use]
pub fn client_url(scheme: Scheme, member: &str, service: &str, namespace: &str) -> String {
    format!("{}://{}:{CLIENT_PORT}", scheme.as_str(), host(member, service, namespace))
}

/// Whether this is a DNS subdomain, as the name of every namespace and of every kind that we read must be.
#[must_use]
pub fn is_subdomain(name: &str) -> bool {
    name.len() <= 253 && name.split('.').all(has_label_syntax)
}

/// Whether this is a DNS label.
#[must_use]
pub fn is_dns_label(name: &str) -> bool {
    name.len() <= 63 && has_label_syntax(name)
}

fn has_label_syntax(label: &str) -> bool {
    label.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
        && !label.is_empty()
        && label.trim_matches('-') == label
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_cluster_name_of_56_fits_all_derived_names_and_one_of_57_does_not() {
        let fits = "a".repeat(MAX_CLUSTER_NAME);
        assert_eq!(check_cluster_name(&fits), Ok(()));
        assert!(client_service(&fits).len() <= 63);
        assert!(member(&fits, "bbbbb").unwrap().len() <= 63);
        assert_eq!(check_cluster_name(&format!("{fits}a")), Err(NameError::TooLong { len: 57 }));
    }

    #[test]
    fn names_that_no_service_can_have_are_refused_with_advice() {
        for bad in ["", "a.b", "a-", "-a", "A", "a_b"] {
            let error = check_cluster_name(bad).unwrap_err();
            assert!(error.to_string().contains("another name"), "{bad:?}: {error}");
        }
    }

    #[test]
    fn a_suffix_of_another_making_is_refused() {
        for bad in ["", "bbbb", "bbbbbb", "aaaaa", "BBBBB", "b.bbb"] {
            assert!(matches!(member("db", bad), Err(NameError::BadSuffix { .. })), "{bad:?}");
        }
    }

    proptest! {
        #[test]
        fn every_suffix_makes_a_name(random: [u8; SUFFIX_LEN]) {
            prop_assert!(member("db", &suffix(random)).is_ok());
        }
    }
}
