//! The command line of `kubectl etcd restore`.

use std::path::PathBuf;

use clap::{ArgGroup, Args};

use super::{
    ClusterArg, WaitArgs,
    backup::{FolderArgs, KeyArgs},
    keys::{EtcdArgs, MatchArgs},
};

/// The arguments of `restore`.
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("place").required(true).multiple(true).args(["prefix", "patterns", "in_place", "into"])))]
pub struct RestoreArgs {
    /// The cluster that was backed up.
    #[command(flatten)]
    pub arg: ClusterArg,
    /// Make the keys that begin with this what they were, while etcd serves
    #[arg(long, allow_hyphen_values = true, value_parser = prefix)]
    pub prefix: Option<String>,
    /// The keys, with or without --prefix.
    #[command(flatten)]
    pub matching: MatchArgs,
    /// With --prefix or --match: take the keys from this snapshot file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["in_place", "into", "snapshot", "schedule", "identity_secret"])]
    pub from: Option<PathBuf>,
    /// The private keys for --from.
    #[command(flatten)]
    pub keys: KeyArgs,
    /// With --prefix or --match: also write values that a Kubernetes API server has encrypted with a key that no live object of their kind has
    #[arg(long, conflicts_with_all = ["in_place", "into"])]
    pub allow_old_encryption_key: bool,
    /// With --prefix or --match: only bring back keys that are absent
    #[arg(long, conflicts_with_all = ["in_place", "into"])]
    pub only_missing: bool,
    /// Replace the cluster's data. Its Services and certificates stay
    #[arg(long, conflicts_with_all = ["into", "prefix", "patterns", "identity"])]
    pub in_place: bool,
    /// Create a new cluster with this name, and the spec of the one that was backed up. CLUSTER may then be s3://BUCKET/KEY, azure://ACCOUNT/CONTAINER/KEY or gs://BUCKET/KEY
    #[arg(long, value_name = "[NAMESPACE/]NAME", conflicts_with_all = ["prefix", "patterns", "identity"])]
    pub into: Option<String>,
    /// With --into: the number of members
    #[arg(long, value_name = "NUMBER", conflicts_with_all = ["in_place", "prefix", "patterns"], value_parser = clap::value_parser!(i32).range(1..))]
    pub replicas: Option<i32>,
    /// With --into: Secret with the password that root gets. In another namespace, the default is a generated one
    #[arg(long, value_name = "SECRET", conflicts_with_all = ["in_place", "prefix", "patterns"])]
    pub root_secret: Option<String>,
    /// With --into: Secret with the store's credentials, in the new cluster's namespace. Default: that of the schedule, or workload identity
    #[arg(long, value_name = "NAME", conflicts_with_all = ["in_place", "prefix", "patterns"])]
    pub secret: Option<String>,
    /// How the store is read.
    #[command(flatten)]
    pub options: FolderArgs,
    /// latest, a revision, or a time such as "2026-12-18 03:00 UTC" or "10m ago". Without a continuous backup, the last snapshot before it
    #[arg(long, value_name = "POINT", default_value = "latest", allow_hyphen_values = true)]
    pub at: String,
    /// Restore this EtcdSnapshot
    #[arg(long, value_name = "NAME", conflicts_with = "at")]
    pub snapshot: Option<String>,
    /// Use only the store of this EtcdSnapshotSchedule
    #[arg(long, value_name = "NAME")]
    pub schedule: Option<String>,
    /// Secret with the private keys of age. Default: the schedule's encryption.secretRef
    #[arg(long, value_name = "SECRET")]
    pub identity_secret: Option<String>,
    /// Serve the data without TLS, even if the cluster that was backed up had TLS or its spec is not known
    #[arg(long)]
    pub plaintext: bool,
    /// Do not save the current data first. Needed without a quorum
    #[arg(long, conflicts_with = "into")]
    pub skip_snapshot: bool,
    /// Stop the old members first, if there is no room for one more. etcd is then down for the whole restore
    #[arg(long, conflicts_with_all = ["into", "prefix", "patterns"])]
    pub stop_first: bool,
    /// Print the manifest instead of applying it. With --prefix or --match, the keys are still counted
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub yes: bool,
    /// The limit.
    #[command(flatten)]
    pub wait: WaitArgs,
    /// An etcd without an EtcdCluster.
    #[command(flatten)]
    pub etcd: EtcdArgs,
}

/// The longest `spec.prefix` of an EtcdPrefixRestore, in characters.
const LONGEST_PREFIX: usize = 256;

fn prefix(text: &str) -> Result<String, String> {
    match text.chars().count() {
        0 => Err("it is empty. To restore all keys, use --in-place".to_owned()),
        length if length > LONGEST_PREFIX => {
            Err(format!("it has over {LONGEST_PREFIX} characters. Write its beginning"))
        }
        _ if text.contains(char::is_control) => Err("it has a control character. Use --match".to_owned()),
        _ => Ok(text.to_owned()),
    }
}
