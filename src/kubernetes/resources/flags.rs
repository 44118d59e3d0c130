//! Builds etcd's command line, and lists the flags of each etcd version.
//!
//! etcd exits on a flag that it does not know. Every flag is therefore checked against [`KNOWN`] for the version of *that
//! member*, which differs from the cluster's during an upgrade.

use etcd_operator_api::{EtcdMember, EtcdOptions, Flag, labels, names};
use etcd_operator_core::{
    certificates::{PeerCheck, Port},
    disk::{DEFAULT_QUOTA, PodBudget},
    patches::{HEALTH_ENDPOINTS, STOPS_GRPC_ON_DEFRAG},
    stage::Stage,
    version::EtcdVersion,
};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::{address, literal, spec_diff::mounts};

/// Where the data volume is mounted.
pub const DATA_DIR: &str = "/var/lib/etcd";
/// Where the Secret of the client port's certificate is mounted.
pub const CLIENT_TLS_DIR: &str = "/etc/etcd/tls/client";
/// Where the Secret of the peer port's certificate is mounted.
pub const PEER_TLS_DIR: &str = "/etc/etcd/tls/peer";
/// Where the Secret with the CRL is mounted.
pub(super) const CRL_DIR: &str = "/etc/etcd/tls/crl";
/// The flag with the CRL of the client port. All of [`MINORS`] have it.
pub(super) const CRL_FLAG: &str = "client-crl-file";
/// The variable that carries `--initial-cluster`. No `ETCD_` prefix: etcd reads those as flags.
pub const JOIN_CLUSTER: &str = "JOIN_CLUSTER";
/// The variable that carries `--initial-cluster-state`.
pub const JOIN_STATE: &str = "JOIN_STATE";

/// The flag with the quota, as it begins an argument.
pub(crate) const QUOTA_FLAG: &str = "--quota-backend-bytes=";

/// Why the command line cannot be built.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FlagError {
    #[error("EtcdMember {member}: {source}")]
    BadVersion { member: String, source: etcd_operator_core::version::BadVersion },
    /// A version outside of [`KNOWN`].
    #[error(
        "EtcdMember {member}: this build knows the flags of etcd 3.5.11 to 3.7, not of {version}. Set a \
         version in that range or run a newer build of the operator"
    )]
    UnknownVersion { member: String, version: EtcdVersion },
    #[error("EtcdMember {member}: etcd {version} has no flag --{flag}")]
    UnknownFlag { member: String, version: EtcdVersion, flag: &'static str },
}

/// The minors of etcd 3 whose flags are known.
pub const MINORS: std::ops::RangeInclusive<u32> = 5..=7;

const fn always(name: &'static str) -> Flag {
    Flag { name, since: 5, until: 7 }
}

/// Every flag that the operator can write beside those of [`EtcdOptions`]. Read from `embed/config.go` of 3.5.35, 3.6.16 and 3.7.3,
/// and each started with the real binary by `tests/flags.rs`. What 3.5 calls `experimental-*` lost
/// that prefix in 3.6 and its old name in 3.7; a row for such a flag carries both names, as two rows.
pub const KNOWN: &[Flag] = &[
    always("name"),
    always("data-dir"),
    always("listen-peer-urls"),
    always("listen-client-urls"),
    always("advertise-client-urls"),
    always("initial-advertise-peer-urls"),
    always("initial-cluster"),
    always("initial-cluster-token"),
    always("initial-cluster-state"),
    always("listen-metrics-urls"),
    // 3.6 still takes the old names, and refuses some together with the new ones.
    Flag { name: "experimental-initial-corrupt-check", since: 5, until: 6 },
    Flag { name: "experimental-corrupt-check-time", since: 5, until: 6 },
    Flag { name: "experimental-compact-hash-check-enabled", since: 5, until: 6 },
    Flag { name: "experimental-stop-grpc-service-on-defrag", since: 5, until: 6 },
    Flag { name: "feature-gates", since: 6, until: 7 },
    Flag { name: "corrupt-check-time", since: 6, until: 7 },
    always("cert-file"),
    always("key-file"),
    always("client-cert-auth"),
    always("trusted-ca-file"),
    always("peer-cert-file"),
    always("peer-key-file"),
    always("peer-trusted-ca-file"),
    always("peer-client-cert-auth"),
    always("peer-cert-allowed-hostname"),
    always("peer-auto-tls"),
    always("force-new-cluster"),
];

fn fits(flag: &Flag, version: EtcdVersion) -> bool {
    (flag.since..=flag.until).contains(&version.minor)
}

struct CommandLine<'a> {
    member: &'a str,
    version: EtcdVersion,
    args: Vec<String>,
}

impl CommandLine<'_> {
    fn push(&mut self, flag: &'static str, value: impl AsRef<str>) -> Result<(), FlagError> {
        self.push_expanded(flag, &literal(value.as_ref()))
    }

    /// A flag in whose value the kubelet replaces variables.
    fn push_expanded(&mut self, flag: &'static str, value: &str) -> Result<(), FlagError> {
        let options = EtcdOptions::ALL.iter().flat_map(|option| option.flags);
        if !KNOWN.iter().chain(options).any(|row| row.name == flag && fits(row, self.version)) {
            return Err(FlagError::UnknownFlag {
                member: self.member.to_owned(),
                version: self.version,
                flag,
            });
        }
        self.args.push(format!("--{flag}={value}"));
        Ok(())
    }
}

/// The member's command line, without the program's name.
///
/// # Errors
/// For a version that this build has no flags for.
pub fn args(member: &EtcdMember) -> Result<Vec<String>, FlagError> {
    let mut line = start(member, ALL_INTERFACES)?;
    features(&mut line)?;
    options(&mut line, member)?;
    tls(&mut line, member)?;
    Ok(line.args)
}

/// The command line with which the survivor of a recovery starts once. It listens on loopback only, so that no client writes
/// data that could still be lost. The metrics port stays open for the probes.
///
/// # Errors
/// See [`args`].
pub fn recovery_args(member: &EtcdMember) -> Result<Vec<String>, FlagError> {
    let mut line = start(member, LOOPBACK)?;
    line.push("force-new-cluster", "true")?;
    // Without the checks for corruption, which would ask peers that are gone.
    options(&mut line, member)?;
    tls(&mut line, member)?;
    Ok(line.args)
}

/// The quota that etcd runs with in this Pod. None if the Pod does not configure etcd by arguments.
pub(crate) fn quota(pod: &Pod) -> Option<u64> {
    let container = pod.spec.as_ref()?.containers.iter().find(|c| c.name == names::CONTAINER)?;
    let args = container.args.as_ref()?;
    match args.iter().find_map(|arg| arg.strip_prefix(QUOTA_FLAG)) {
        Some(bytes) => bytes.parse().ok().map(|bytes| if bytes == 0 { DEFAULT_QUOTA } else { bytes }),
        // Another program's Pod may have the quota in a variable.
        None => pod.annotations().contains_key(labels::MEMBER_GENERATION).then_some(DEFAULT_QUOTA),
    }
}

/// Adds the flags that fit etcd to its volume. A Pod that runs no etcd stays as it is.
pub(crate) fn apply_budget(pod: &mut Pod, budget: PodBudget) {
    let etcd = pod.spec.iter_mut().flat_map(|spec| &mut spec.containers).find(|c| c.name == names::CONTAINER);
    let args = etcd.and_then(|etcd| etcd.args.as_mut());
    let Some(args) = args.filter(|args| args.iter().any(|arg| arg.starts_with("--data-dir="))) else {
        return;
    };
    for (flag, value) in [(QUOTA_FLAG, budget.quota), ("--max-wals=", budget.max_wals)] {
        if !args.iter().any(|arg| arg.starts_with(flag)) {
            args.extend(value.map(|value| format!("{flag}{value}")));
        }
    }
}

/// Every address of both families. Go's listener opens a wildcard of either family as one socket
/// for both where the kernel can, and `0.0.0.0` alone still works where IPv6 was disabled at boot,
/// which `[::]` does not. `tests/flags.rs` shows that an IPv6 client is served.
const ALL_INTERFACES: &str = "0.0.0.0";
/// Reachable only inside the Pod.
const LOOPBACK: &str = "127.0.0.1";

/// The flags for identity, addresses and joining. etcd listens for clients and peers on `host`.
fn start<'a>(member: &'a EtcdMember, host: &str) -> Result<CommandLine<'a>, FlagError> {
    let name = member.metadata.name.as_deref().unwrap_or_default();
    let version: EtcdVersion = member
        .spec
        .version
        .parse()
        .map_err(|source| FlagError::BadVersion { member: name.to_owned(), source })?;
    if version.major != 3
        || !MINORS.contains(&version.minor)
        || HEALTH_ENDPOINTS.missing_in(version).is_some()
    {
        return Err(FlagError::UnknownVersion { member: name.to_owned(), version });
    }
    let mut line = CommandLine { member: name, version, args: Vec::new() };
    line.push("name", name)?;
    line.push("data-dir", data_dir(member))?;
    line.push("listen-peer-urls", listen(address::peer_scheme(member), host, names::PEER_PORT))?;
    // etcd serves plain and TLS clients on one port. It cannot do that for peers.
    let clients = address::urls(member, Port::Client, |scheme| listen(scheme, host, names::CLIENT_PORT));
    line.push("listen-client-urls", clients)?;
    line.push("advertise-client-urls", address::client_url(member))?;
    line.push("initial-advertise-peer-urls", address::peer_url(member))?;
    // The kubelet fills these in at each start of the container, from the Pod's annotations.
    line.push_expanded("initial-cluster", &format!("$({JOIN_CLUSTER})"))?;
    line.push("initial-cluster-token", &member.spec.cluster_token)?;
    line.push_expanded("initial-cluster-state", &format!("$({JOIN_STATE})"))?;
    line.push("listen-metrics-urls", listen(names::Scheme::Http, ALL_INTERFACES, names::METRICS_PORT))?;
    Ok(line)
}

fn data_dir(member: &EtcdMember) -> String {
    match address::data_dir_subpath(member) {
        Some(subpath) => format!("{DATA_DIR}/{subpath}"),
        None => DATA_DIR.to_owned(),
    }
}

fn listen(scheme: names::Scheme, host: &str, port: u16) -> String {
    format!("{}://{host}:{port}", scheme.as_str())
}

/// How often the leader compares the whole database with every follower's. All of it is read each time:
/// etcd's documentation advises a couple of hours, and Kubermatic runs its etcds with 4.
const CORRUPT_CHECK_TIME: &str = "4h";

/// Enables every corruption check that this version has. A member compares its data with its peers before it serves, and
/// exits if the data differs. The leader compares the compacted revisions each minute, which is cheap, and periodically the
/// whole database, which covers keys that are never compacted. On a difference the leader raises the CORRUPT alarm.
///
/// During a defragmentation the member fails gRPC health checks, so clients that make them go to other members.
fn features(line: &mut CommandLine<'_>) -> Result<(), FlagError> {
    if line.version.minor == 5 {
        if STOPS_GRPC_ON_DEFRAG.missing_in(line.version).is_none() {
            line.push("experimental-stop-grpc-service-on-defrag", "true")?;
        }
        line.push("experimental-initial-corrupt-check", "true")?;
        line.push("experimental-compact-hash-check-enabled", "true")?;
        line.push("experimental-corrupt-check-time", CORRUPT_CHECK_TIME)
    } else {
        line.push(
            "feature-gates",
            "InitialCorruptCheck=true,CompactHashCheck=true,StopGRPCServiceOnDefrag=true",
        )?;
        line.push("corrupt-check-time", CORRUPT_CHECK_TIME)
    }
}

fn options(line: &mut CommandLine<'_>, member: &EtcdMember) -> Result<(), FlagError> {
    let mut options = member.spec.options.clone().unwrap_or_default();
    if verifies_by_name(member) {
        options.verify_peers_by_name = Some(true);
    }
    for (option, value) in options.set() {
        // Under the name that this version knows.
        let flag = option.flags.iter().find(|flag| fits(flag, line.version)).or(option.flags.first());
        line.push(flag.map_or(option.field, |flag| flag.name), value)?;
    }
    Ok(())
}

/// Whether the member verifies peers by name, and asks DNS nothing about their addresses.
pub(super) fn verifies_by_name(member: &EtcdMember) -> bool {
    member.spec.options.as_ref().is_some_and(|options| options.verify_peers_by_name == Some(true))
        || mounts(member.spec.tls.as_ref()).peer_check() == Some(PeerCheck::ByName)
}

fn tls(line: &mut CommandLine<'_>, member: &EtcdMember) -> Result<(), FlagError> {
    let Some(tls) = &member.spec.tls else { return Ok(()) };
    if tls.client_server_secret_ref.is_some() {
        line.push("cert-file", format!("{CLIENT_TLS_DIR}/tls.crt"))?;
        line.push("key-file", format!("{CLIENT_TLS_DIR}/tls.key"))?;
        if tls.client_mtls {
            line.push("client-cert-auth", "true")?;
            line.push("trusted-ca-file", format!("{CLIENT_TLS_DIR}/ca.crt"))?;
        }
    }
    if matches!(address::stage(member, Port::Peer), Stage::Auto | Stage::Unverified) {
        line.push("peer-auto-tls", "true")?;
    } else if tls.peer_secret_ref.is_some() {
        line.push("peer-cert-file", format!("{PEER_TLS_DIR}/tls.crt"))?;
        line.push("peer-key-file", format!("{PEER_TLS_DIR}/tls.key"))?;
        line.push("peer-trusted-ca-file", format!("{PEER_TLS_DIR}/ca.crt"))?;
        line.push("peer-client-cert-auth", "true")?;
        // The option's own flag only turns off the check of the peer's IP.
        if verifies_by_name(member) {
            line.push("peer-cert-allowed-hostname", address::dns_name(member))?;
        }
    }
    Ok(())
}
